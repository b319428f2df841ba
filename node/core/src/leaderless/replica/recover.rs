//! Recovers the journals and their replicas from the engine and the logs.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;

use super::Replicas;
use super::journal::{
    JOURNAL_KEY, Journal, JournalEntry, JournalState, LEAF_KEY, REPLICA_KEY, STATE_PREFIX,
    state_key,
};
use super::ranges::{LocalReplica, LocalReplicaState};
use super::tree::{Tree, TreeLeaf};
use crate::context::Context;
use crate::context::io::{Fatal, Output};
use crate::ids::GroupId;
use crate::meta::leaderless::leaf_of;
use crate::replica::recover::Error;
use crate::store::{Batch, ColumnFamily, KeyRange, Op, Reader, RecoveredLog, root_of_log};

/// The rows that one journal has in [`ColumnFamily::State`].
type StateRows = BTreeMap<Bytes, Bytes>;

impl Replicas {
    /// Recovers the journals that this reactor owns. `logs` may include Raft logs.
    pub fn recover(
        &mut self,
        cx: &mut Context,
        store: &dyn Reader,
        logs: &[RecoveredLog],
    ) -> Result<(), Error> {
        let mut stored = read_state(cx, store)?;
        for log in logs {
            let Some(root) = root_of_log(log.replica).filter(|root| cx.owns(GroupId(*root))) else {
                continue;
            };
            let mut rows = stored.remove(&root).unwrap_or_default();
            let flushed = journal_state(root, &rows)?.map(|state| state.index);
            let replayed = replay(log, &mut rows)?;
            let state = journal_state(root, &rows)?;
            let last = log.base.0 + log.entries.len() as u64;
            let is_closed = state.is_none() && !replayed.is_empty();
            if !is_closed && !(log.base.0..=last).contains(&flushed.unwrap_or(0)) {
                inconsistent(cx, root);
                continue;
            }
            let mut journal = Journal::new(root, state.unwrap_or_default(), cx.now);
            journal.replicas = replicas_of(root, journal.state.table, &rows)?;
            (journal.state.index, journal.truncated) = (last, log.base.0);
            (journal.is_closed, journal.clean_from) = (is_closed, last + 1);
            journal.replayed = replayed;
            self.journals.insert(root, journal);
            self.busy.insert(root);
        }
        for root in stored.into_keys() {
            inconsistent(cx, root);
        }
        Ok(())
    }
}

fn inconsistent(cx: &mut Context, root: u64) {
    let why = format!("the journal of leaderless partition {root} does not continue its data");
    cx.outbox.push(Output::Fatal(Fatal::Inconsistent(why)));
}

/// Reads the state of this reactor's journals, by root partition.
fn read_state(cx: &Context, store: &dyn Reader) -> Result<BTreeMap<u64, StateRows>, Error> {
    let range = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(&[STATE_PREFIX]),
        end: Bytes::from_static(&[STATE_PREFIX + 1]),
    };
    let mut all: BTreeMap<u64, StateRows> = BTreeMap::new();
    store.scan(&range, false, &mut |key, value| {
        let root = key[1..].first_chunk().map(|id| u64::from_be_bytes(*id));
        if let Some(root) = root.filter(|root| cx.owns(GroupId(*root))) {
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            all.entry(root).or_default().insert(key, value);
        }
        true
    })?;
    Ok(all)
}

fn journal_state(root: u64, rows: &StateRows) -> Result<Option<JournalState>, Error> {
    let row = rows.get(&state_key(root, JOURNAL_KEY, &[]));
    Ok(row.cloned().map(JournalState::decode).transpose()?)
}

/// Decodes a log's entries, and applies their changes of the journal's state to `rows`.
fn replay(log: &RecoveredLog, rows: &mut StateRows) -> Result<Vec<Batch>, Error> {
    let mut batches = Vec::with_capacity(log.entries.len());
    for entry in &log.entries {
        let mut batch = Batch::default();
        for write in JournalEntry::decode(entry.data.clone())?.writes {
            let is_state = write.is_state;
            write.add_to(&mut batch);
            match batch.ops.last().filter(|_| is_state) {
                Some(Op::Put { key, value, .. }) => drop(rows.insert(key.clone(), value.clone())),
                Some(Op::Delete { key, .. }) => drop(rows.remove(key)),
                Some(Op::DeleteRange(range)) => {
                    rows.retain(|key, _| *key < range.start || *key >= range.end);
                }
                None => {}
            }
        }
        batches.push(batch);
    }
    Ok(batches)
}

fn replicas_of(
    root: u64,
    table: u64,
    rows: &StateRows,
) -> Result<BTreeMap<Bytes, LocalReplica>, Error> {
    let of_kind = |kind| rows.range(state_key(root, kind, &[])..state_key(root, kind + 1, &[]));
    let mut tree = Tree::default();
    for (key, value) in of_kind(LEAF_KEY) {
        let number = key.last_chunk().map_or(0, |end| u32::from_be_bytes(*end));
        tree.replace(number, TreeLeaf::default(), TreeLeaf::decode(&value[..])?);
    }
    let mut replicas = BTreeMap::new();
    for (_, value) in of_kind(REPLICA_KEY).rev() {
        let state = LocalReplicaState::decode(&value[..])?;
        let tree = tree.split_off(leaf_of(table, &state.start));
        replicas.insert(state.start.clone(), LocalReplica { state, tree });
    }
    Ok(replicas)
}
