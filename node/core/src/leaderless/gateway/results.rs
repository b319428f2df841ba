//! Merges the responses of replicas, and builds the responses for clients. These are pure
//! functions.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::item;
use kv_model::encoding::record::Record;
use prost::Message as _;

use crate::api::change_log::Consumer;
use crate::api::counts::Count;
use crate::api::leaderless::{Causality, ItemVersion};
use crate::api::{ChangeLogState, Entry, Error, GetResponse, Row, RowsResponse};
use crate::ids::{NodeId, RequestId};
use crate::leaderless::siblings::{Dot, DotVector, Sibling, SiblingSet, plain_record};
use crate::meta::View;
use crate::meta::records::GroupRecord;
use crate::time::{HlcTimestamp, Now};
use crate::wire::quorum::ReplicaResponse;

/// The dot of every restored item. No replica has this actor, and every horizon covers the clock,
/// so a delayed loader cannot bring back a deleted item.
const LOADED: Dot = Dot { actor: 0, clock: 1 };

/// The merged responses to a read.
#[derive(Debug, Default)]
pub(super) struct Merged {
    pub rows: BTreeMap<Bytes, SiblingSet>,
    /// The last row that all responses cover, if one of them ended before the end of the range.
    pub last: Option<Bytes>,
    /// The rows that some replica lacks, in their merged state.
    pub repairs: Vec<Row>,
    /// The nodes that lack none of them.
    pub current: Vec<NodeId>,
}

/// Merges the rows up to the nearest last key, beyond which some replica has said nothing.
pub(super) fn merge(responses: &[(NodeId, ReplicaResponse)], reverse: bool) -> Option<Merged> {
    let ends = responses.iter().filter_map(|(_, it)| it.last.as_ref());
    let last = if reverse { ends.max() } else { ends.min() };
    let is_covered = |row: &&Row| {
        last.is_none_or(|last| {
            if reverse {
                row.key >= *last
            } else {
                row.key <= *last
            }
        })
    };
    let mut merged = Merged {
        last: last.cloned(),
        ..Merged::default()
    };
    let mut by_node = Vec::with_capacity(responses.len());
    for (node, response) in responses {
        let mut own = BTreeMap::new();
        for row in response.rows.iter().filter(is_covered) {
            let set = SiblingSet::from_record(&row.value)?;
            merged.rows.entry(row.key.clone()).or_default().merge(&set);
            own.insert(&row.key, set);
        }
        by_node.push((*node, own, true));
    }
    for (key, set) in merged.rows.iter().filter(|(_, it)| !it.siblings.is_empty()) {
        let mut is_everywhere = true;
        for (_, own, is_current) in &mut by_node {
            let has_it = own.get(key).is_some_and(|own| own.has_same_siblings(set));
            *is_current &= has_it;
            is_everywhere &= has_it;
        }
        if !is_everywhere {
            let (key, value) = (key.clone(), set.to_record());
            merged.repairs.push(Row { key, value });
        }
    }
    let current = by_node.into_iter().filter(|(.., is_current)| *is_current);
    merged.current = current.map(|(node, ..)| node).collect();
    Some(merged)
}

pub(super) fn causality(set: &SiblingSet, with_siblings: bool) -> Box<Causality> {
    let version = |sibling: &Sibling| ItemVersion {
        item: sibling.item.clone(),
        timestamp: sibling.timestamp,
    };
    Box::new(Causality {
        context: set.context().encode_to_vec().into(),
        siblings: if with_siblings {
            set.distinct().into_iter().map(version).collect()
        } else {
            Vec::new()
        },
    })
}

pub(super) fn get_response(set: &SiblingSet, is_causal: bool) -> GetResponse {
    GetResponse {
        item: set.item().cloned(),
        version: set.latest().map_or(0, |latest| latest.timestamp),
        causality: is_causal.then(|| causality(set, true)),
    }
}

/// Converts each row to an ordinary record of its latest sibling.
pub(super) fn rows_response(merged: &Merged, state: ChangeLogState) -> RowsResponse {
    let row = |(key, set): (&Bytes, &SiblingSet)| {
        let (item, mut value) = (set.item(), Vec::new());
        let record = Record {
            tombstone: item.is_none(),
            ..plain_record(item.map(|item| &item[..]))
        };
        record.encode_into(&mut value);
        let (key, value) = (key.clone(), value.into());
        Row { key, value }
    };
    RowsResponse {
        rows: merged.rows.iter().map(row).collect(),
        last: merged.last.clone(),
        next_expiry_s: None,
        log: Some(state),
    }
}

/// Whether the responses to a count come from replicas with the same rows.
pub(super) fn have_equal_trees(responses: &[(NodeId, ReplicaResponse)]) -> bool {
    let mut pairs = responses.windows(2);
    pairs.all(|pair| pair[0].1.hashes == pair[1].1.hashes)
}

/// Adds the greatest of the replicas' counts to a partition's state.
pub(super) fn count_response(
    responses: &[(NodeId, ReplicaResponse)],
    mut state: ChangeLogState,
) -> RowsResponse {
    let counts = responses.iter().map(|(_, it)| (it.count, it.bytes));
    let (items, bytes) = counts.max().unwrap_or_default();
    state.counts.push(Count {
        index: 0,
        items: items as i64,
        bytes: bytes as i64,
    });
    RowsResponse {
        log: Some(state),
        ..RowsResponse::default()
    }
}

/// Describes a partition to the workers of a backup. Its change log is empty and always archived,
/// so a backup consists of its scan.
pub(super) fn partition_state(view: &View, group: &GroupRecord, now: Now) -> ChangeLogState {
    let timestamp = HlcTimestamp::from_wall(now.wall_ms).0;
    let table = view.state.tables.get(&group.table);
    let archives = table.into_iter().flat_map(|table| table.archives());
    let consumers = archives.map(|listed| {
        let archive = view.state.archives.get(&listed.id);
        Consumer {
            id: listed.id,
            resolved: timestamp.max(archive.map_or(0, |archive| archive.wanted)),
            ..Consumer::default()
        }
    });
    ChangeLogState {
        range_version: group.range_version,
        consumers: consumers.collect(),
        start: group.start.clone(),
        end: group.end.clone(),
        timestamp,
        resolved: timestamp,
        ..ChangeLogState::default()
    }
}

/// Converts an item of a restore to a row.
pub(super) fn loaded_row(entry: &Entry) -> Result<Row, Error> {
    let invalid = |error| Error::Validation(format!("cannot decode item: {error}"));
    let item = Record::parse(&entry.record).map_err(invalid)?.payload;
    let sibling = Sibling {
        dot: LOADED,
        timestamp: LOADED.clock,
        request: RequestId::default(),
        size: item::size(item).map_err(invalid)? as u64,
        item: Some(entry.record.slice_ref(item)),
    };
    let mut set = SiblingSet::default();
    set.write(&DotVector::default(), sibling);
    Ok(Row {
        key: entry.row.clone(),
        value: set.to_record(),
    })
}
