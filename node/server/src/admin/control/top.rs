//! The busiest partitions, keys and nodes, from the reports that partition leaders send to the
//! metadata leader.

use std::collections::BTreeMap;

use kv_core::admission::capacity::UsageRates;
use kv_core::ids::GroupId;
use kv_core::meta::View;
use kv_core::meta::records::{GroupRecord, NodeState, Table};
use kv_core::meta::wire::Heat;
use kv_core::reactor::SchedulerStatus;
use kv_model::encoding::key::{RowKey, decode_tuple};
use kv_model::json::{write_item, write_value};
use kv_model::value::{AttributeValue, Item};
use kv_proto::admin::{GetTopRequest, GetTopResponse, HotKey, TopKind, TopNode, TopPartition};

use super::{capacity, splits};
use crate::admin::ControlError;

/// The default number of rows in a response.
const ROWS_DEFAULT: u32 = 20;
const ROWS_MAX: u32 = 1000;
/// A row key begins with the table id and the token. These are the offsets at which they end.
const TABLE_END: usize = 8;
const TOKEN_END: usize = 24;
/// The maximum number of hot keys in a `GetCluster` response.
const HOT_KEYS_MAX: usize = 16;

/// Builds the `GetTop` response on the metadata leader.
///
/// # Errors
/// Fails if the kind or the table is unknown.
pub fn respond(
    view: &View,
    scheduler_status: &SchedulerStatus,
    rates: &UsageRates,
    request: &GetTopRequest,
) -> Result<GetTopResponse, ControlError> {
    let limit = match request.limit {
        0 => ROWS_DEFAULT,
        limit => limit.min(ROWS_MAX),
    } as usize;
    let mut reply = GetTopResponse::default();
    match request.kind() {
        TopKind::Partitions => {
            reply.partitions =
                partitions(view, scheduler_status, limit, table_filter(view, request)?)
        }
        TopKind::Keys => reply.keys = keys(view, scheduler_status, limit),
        TopKind::Nodes => reply.nodes = nodes(view, scheduler_status),
        TopKind::Tables => {
            reply.tables = capacity::top_tables(&view.state, rates);
            reply.tables.truncate(limit);
        }
        TopKind::Unspecified => {
            return Err(ControlError::Invalid {
                field: "kind",
                problem: "must be one of partitions, keys, nodes, tables",
            });
        }
    }
    Ok(reply)
}

fn request_rate(heat: &Heat) -> f64 {
    heat.reads_per_second + heat.writes_per_second
}

/// Returns each group's id, leader node, load and size in bytes, busiest first.
fn busiest(scheduler_status: &SchedulerStatus) -> Vec<(GroupId, u64, &Heat, u64)> {
    let mut all: Vec<_> = scheduler_status
        .heats
        .iter()
        .map(|(group, (node, heat, bytes))| (GroupId(*group), *node, heat, *bytes))
        .collect();
    all.sort_by(|a, b| {
        request_rate(b.2)
            .total_cmp(&request_rate(a.2))
            .then(a.0.cmp(&b.0))
    });
    all
}

/// Returns the name of a keyspace: `table`, or `table/index` for a global index.
fn name_of(view: &View, keyspace: u64) -> String {
    let Some(table) = view.state.table_of_keyspace(keyspace) else {
        return String::new();
    };
    let mut indexes = table.indexes.iter().filter(|index| !index.local);
    match indexes.find(|index| index.id == keyspace) {
        Some(index) => format!("{}/{}", table.name, index.name),
        None => table.name.clone(),
    }
}

/// Returns the id of the table that the request filters by, if any.
fn table_filter(view: &View, request: &GetTopRequest) -> Result<Option<u64>, ControlError> {
    if request.table.is_empty() {
        return Ok(None);
    }
    match view.state.table_named(&request.account, &request.table) {
        Some(table) => Ok(Some(table.id)),
        None => Err(splits::no_table(&request.account, &request.table)),
    }
}

fn partitions(
    view: &View,
    scheduler_status: &SchedulerStatus,
    limit: usize,
    table_filter: Option<u64>,
) -> Vec<TopPartition> {
    let is_selected =
        |group: &&GroupRecord| group.table > 0 && table_filter.is_none_or(|id| group.table == id);
    let reports = busiest(scheduler_status).into_iter().filter_map(|report| {
        let group = view.group(report.0).filter(is_selected)?;
        Some((group, report))
    });
    reports
        .take(limit)
        .map(|(group, (_, leader, heat, bytes))| TopPartition {
            group: group.id,
            table: name_of(view, group.table),
            start: format_boundary(view, group.table, &group.start),
            end: format_boundary(view, group.table, &group.end),
            leader,
            reads_per_second: heat.reads_per_second,
            writes_per_second: heat.writes_per_second,
            bytes_per_second: heat.bytes_per_second,
            cpu: cpu_of(scheduler_status, leader, heat),
            bytes,
        })
        .collect()
}

/// Estimates a partition's CPU usage in cores. CPU time is measured per node, and divided among the
/// partitions that the node leads by request rate.
fn cpu_of(scheduler_status: &SchedulerStatus, node: u64, heat: &Heat) -> f64 {
    let all = scheduler_status
        .heats
        .values()
        .filter(|(leader, ..)| *leader == node);
    let all: f64 = all.map(|(_, heat, _)| request_rate(heat)).sum();
    let cores = scheduler_status.cpu_us.get(&node).copied().unwrap_or(0) as f64 / 1e6;
    if all > 0.0 {
        cores * request_rate(heat) / all
    } else {
        0.0
    }
}

fn keys(view: &View, scheduler_status: &SchedulerStatus, limit: usize) -> Vec<HotKey> {
    let mut keys: Vec<HotKey> = busiest(scheduler_status)
        .into_iter()
        .filter(|(_, _, heat, _)| !heat.top.is_empty())
        .filter_map(|(group, _, heat, _)| {
            let table = view.group(group)?.table;
            let rate = request_rate(heat) * heat.top_share;
            Some(HotKey {
                key: format_key(view, table, &heat.top)?,
                ..hot_key(view, table, &heat.top, rate)
            })
        })
        .collect();
    keys.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second));
    keys.truncate(limit);
    keys
}

fn nodes(view: &View, scheduler_status: &SchedulerStatus) -> Vec<TopNode> {
    let mut replicas: BTreeMap<u64, u64> = BTreeMap::new();
    let mut bytes: BTreeMap<u64, u64> = BTreeMap::new();
    for group in view.state.groups.values().filter(|group| group.table > 0) {
        let size = scheduler_status
            .heats
            .get(&group.id)
            .map_or(0, |report| report.2);
        for member in &group.members {
            *replicas.entry(member.node).or_default() += 1;
            *bytes.entry(member.node).or_default() += size;
        }
    }
    let of = |map: &BTreeMap<u64, u64>, node: u64| map.get(&node).copied().unwrap_or(0);
    view.state
        .nodes
        .values()
        .filter(|node| node.state() != NodeState::Removed)
        .map(|node| {
            let led = scheduler_status
                .heats
                .values()
                .filter(|report| report.0 == node.id);
            let (mut reads, mut writes) = (0.0, 0.0);
            for (_, heat, _) in led {
                reads += heat.reads_per_second;
                writes += heat.writes_per_second;
            }
            TopNode {
                node_id: node.id,
                name: node.name.clone(),
                reads_per_second: reads,
                writes_per_second: writes,
                cpu: of(&scheduler_status.cpu_us, node.id) as f64 / 1e6,
                leaders: of(&scheduler_status.leaders, node.id),
                replicas: of(&replicas, node.id),
                bytes: of(&bytes, node.id),
            }
        })
        .collect()
}

/// Returns the keys whose load no split can spread. Only their hashes are included.
pub fn hot_keys(view: &View, scheduler_status: &SchedulerStatus) -> Vec<HotKey> {
    let keys = scheduler_status.hot_keys.iter().filter_map(|(group, row)| {
        let table = view.group(GroupId(*group))?.table;
        let (_, heat, _) = scheduler_status.heats.get(group)?;
        Some(hot_key(
            view,
            table,
            row,
            request_rate(heat) * heat.hot_share,
        ))
    });
    keys.take(HOT_KEYS_MAX).collect()
}

fn hot_key(view: &View, table: u64, row: &[u8], rate: f64) -> HotKey {
    HotKey {
        table: name_of(view, table),
        key_hash: row
            .get(TABLE_END..TOKEN_END)
            .map(hex::encode)
            .unwrap_or_default(),
        requests_per_second: rate,
        key: String::new(),
    }
}

/// Formats a partition boundary as a key, or as a token if it lies between keys.
pub fn format_boundary(view: &View, table: u64, row: &[u8]) -> String {
    format_key(view, table, row).unwrap_or_else(|| {
        let token = row.get(TABLE_END..row.len().min(TOKEN_END));
        token.map(hex::encode).unwrap_or_default()
    })
}

/// Formats a row key as DynamoDB JSON: an item for a table, or an array of key parts for an index.
fn format_key(view: &View, keyspace: u64, row: &[u8]) -> Option<String> {
    let key = RowKey::parse(row).ok()?;
    let mut parts = decode_tuple(key.partition_key).ok()?;
    parts.extend(decode_tuple(key.sort_key).ok()?);
    let table = view.state.table_of_keyspace(keyspace)?;
    let mut out = Vec::new();
    if table.id == keyspace {
        write_item(&key_item(table, parts), &mut out)
    } else {
        out.push(b'[');
        for (number, part) in parts.iter().enumerate() {
            if number > 0 {
                out.push(b',');
            }
            write_value(part, &mut out);
        }
        out.push(b']');
    }
    String::from_utf8(out).ok()
}

fn key_item(table: &Table, parts: Vec<AttributeValue>) -> Item {
    let schema = table.schema();
    let names = std::iter::once(schema.hash.name).chain(schema.range.map(|range| range.name));
    names.zip(parts).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_core::meta::MetaState;
    use kv_core::meta::records::{KeyAttribute, Record};
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};

    use super::*;

    fn row(name: &str) -> Bytes {
        let hash = partition_key(&[Part::S(name)]);
        row_key(3, token(&hash), &hash, ITEM_INDEX, &[]).into()
    }

    fn view() -> View {
        let mut state = MetaState::default();
        let table = Table {
            id: 3,
            account: "a".into(),
            name: "rides".into(),
            hash: KeyAttribute {
                name: "id".into(),
                ..Default::default()
            },
            ..Default::default()
        };
        let table = Record::Table(table);
        state
            .put_row(&table.key().encode(), Some(table.encode()))
            .unwrap();
        for (id, table) in [(7, 3), (8, 3), (9, 4)] {
            let group = GroupRecord {
                id,
                table,
                end: row("x"),
                ..Default::default()
            };
            state.groups.insert(id, group);
        }
        View::default().next(state, None)
    }

    fn scheduler_status() -> SchedulerStatus {
        let heat = |rate| Heat {
            reads_per_second: rate,
            top: row("x"),
            top_share: 0.5,
            hot: row("x"),
            hot_share: 0.6,
            ..Default::default()
        };
        SchedulerStatus {
            heats: [
                (7, (1, heat(10.0), 5)),
                (8, (1, heat(30.0), 6)),
                (9, (2, heat(0.0), 7)),
            ]
            .into(),
            cpu_us: [(1, 400_000)].into(),
            hot_keys: [(8, row("x"))].into(),
            ..Default::default()
        }
    }

    fn get_top(kind: TopKind, limit: u32) -> Result<GetTopResponse, ControlError> {
        let kind = kind.into();
        let request = GetTopRequest {
            kind,
            limit,
            ..Default::default()
        };
        respond(
            &view(),
            &scheduler_status(),
            &UsageRates::default(),
            &request,
        )
    }

    #[test]
    fn lists_the_busiest_first() {
        let reply = get_top(TopKind::Partitions, 1).unwrap();
        let [top] = &reply.partitions[..] else {
            panic!("{reply:?}")
        };
        assert_eq!((top.group, &*top.table, top.bytes), (8, "rides", 6));
        assert!((top.cpu - 0.3).abs() < 1e-9);
        assert_eq!(top.end, r#"{"id":{"S":"x"}}"#);
        let keys = get_top(TopKind::Keys, 0).unwrap().keys;
        assert_eq!(keys.len(), 2);
        assert_eq!(keys[0].key, r#"{"id":{"S":"x"}}"#);
        assert!((keys[0].requests_per_second - 15.0).abs() < 1e-9);
        assert!(matches!(
            get_top(TopKind::Unspecified, 0),
            Err(ControlError::Invalid { field: "kind", .. })
        ));
    }

    #[test]
    fn filters_partitions_by_table() {
        let of = |account: &str, table: &str| -> Result<Vec<u64>, ControlError> {
            let request = GetTopRequest {
                kind: TopKind::Partitions.into(),
                account: account.into(),
                table: table.into(),
                ..Default::default()
            };
            let rows = respond(
                &view(),
                &scheduler_status(),
                &UsageRates::default(),
                &request,
            )?
            .partitions;
            Ok(rows.iter().map(|row| row.group).collect())
        };
        assert_eq!(of("", ""), Ok(vec![8, 7, 9]));
        assert_eq!(of("a", "rides"), Ok(vec![8, 7]));
        assert_eq!(of("b", "rides"), Err(splits::no_table("b", "rides")));
    }

    #[test]
    fn hot_keys_have_only_the_hash() {
        let keys = hot_keys(&view(), &scheduler_status());
        let [key] = &keys[..] else { panic!("{keys:?}") };
        assert_eq!(key.key_hash, hex::encode(&row("x")[8..24]));
        assert_eq!(key.key, "");
    }

    #[test]
    fn omits_removed_nodes() {
        let mut state = kv_core::meta::MetaState::default();
        for (id, node_state) in [(1, NodeState::Down), (2, NodeState::Removed)] {
            let node = kv_core::meta::records::Node {
                id,
                state: node_state.into(),
                ..Default::default()
            };
            state.nodes.insert(id, node);
        }
        let listed = nodes(&View::default().next(state, None), &scheduler_status());
        assert_eq!(
            listed.iter().map(|node| node.node_id).collect::<Vec<_>>(),
            [1]
        );
    }
}
