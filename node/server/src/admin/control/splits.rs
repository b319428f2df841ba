//! Chooses the partition and the split key for a manual split.

use bytes::Bytes;
use kv_core::meta::View;
use kv_core::meta::records::{GroupRecord, Table};
use kv_core::meta::wire::BeginSplit;
use kv_core::store::{self, ColumnFamily, KeyRange, Store};
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::json::Checked;
use kv_model::schema::TableSchema;
use kv_model::value::Item;
use kv_proto::admin::SplitRequest;

use crate::admin::ControlError;

/// Large enough for the longest DynamoDB key, however its JSON is escaped.
const KEY_JSON_LEN_MAX: usize = 64 << 10;

/// Returns the error for a table that does not exist.
pub fn no_table(account: &str, table: &str) -> ControlError {
    ControlError::InvalidArgument(format!(
        "account {account} has no table named {table}; check the table name and --account"
    ))
}

fn no_partition(request: &SplitRequest) -> ControlError {
    let table = &request.table;
    ControlError::InvalidArgument(match request.group {
        0 => format!("table {table} has no partition to split; retry when the table is active"),
        id => format!(
            "table {table} has no partition {id}; list its partitions with `top partitions`, or \
             omit --partition"
        ),
    })
}

/// Builds the metadata command for a manual split.
///
/// # Errors
/// Fails if the table, partition or key is invalid, or if the split needs a sample and this node
/// has no replica of the partition.
pub fn plan(
    view: &View,
    store: &dyn Store,
    local_node: u64,
    request: &SplitRequest,
) -> Result<BeginSplit, ControlError> {
    let table = view.state.table_named(&request.account, &request.table);
    let table = table.ok_or_else(|| no_table(&request.account, &request.table))?;
    if request.key_json.len() > KEY_JSON_LEN_MAX {
        return Err(ControlError::InvalidArgument(
            "the split key is longer than 64 KiB; pass a shorter key to --at".to_owned(),
        ));
    }
    let at = if request.key_json.is_empty() {
        None
    } else {
        Some(first_row(table, &request.key_json)?)
    };
    let group = match (request.group, &at) {
        (0, Some(at)) => view.route(at).map(|route| &*route.group),
        (0, None) => largest(view, store, table, local_node)?,
        (group, _) => view.group(kv_core::ids::GroupId(group)),
    };
    let group = group
        .filter(|group| group.table == table.id)
        .ok_or_else(|| no_partition(request))?;
    let at = match at {
        Some(at) => at,
        None => sample_split_key(view, store, group, local_node)?,
    };
    Ok(BeginSplit {
        group: group.id,
        at,
        range_version: group.range_version,
        member_version: group.member_version,
        manual: true,
        ..Default::default()
    })
}

/// Returns the first row key for a primary key, or for a partition key alone.
fn first_row(table: &Table, json: &str) -> Result<Bytes, ControlError> {
    let invalid = || {
        let attributes = std::iter::once(&table.hash).chain(&table.range);
        let attributes: Vec<String> = attributes
            .map(|attribute| format!("{} ({})", attribute.name, attribute.kind))
            .collect();
        ControlError::InvalidKey(attributes.join(", "))
    };
    let parsed: Checked<Item> = serde_json::from_str(json).map_err(|_| invalid())?;
    let key = parsed.into_result().map_err(|_| invalid())?;
    let schema = table.schema();
    if schema.range.is_some() && key.len() == 1 {
        let hash_only = TableSchema {
            range: None,
            ..schema
        };
        hash_only.validate_key(&key).map_err(|_| invalid())?;
        let value = key.get(&hash_only.hash.name).and_then(Part::new);
        let part = value.ok_or_else(invalid)?;
        let hash = partition_key(&[part]);
        let row = row_key(table.id, token(&hash), &hash, ITEM_INDEX, &[]);
        // Cut before the index id, so that the entries of local indexes also sort after the split
        // key.
        return Ok(Bytes::from(row).slice(..24 + hash.len()));
    }
    match schema.validate_key(&key) {
        Ok(key) => Ok(key.row(table.id).into()),
        Err(_) => Err(invalid()),
    }
}

fn data_range(group: &GroupRecord) -> KeyRange {
    KeyRange {
        column_family: ColumnFamily::Data,
        start: group.start.clone(),
        end: group.end.clone(),
    }
}

fn has_local_replica(group: &GroupRecord, local_node: u64) -> bool {
    group.members.iter().any(|member| member.node == local_node)
}

fn sample_error(error: store::Error) -> ControlError {
    ControlError::Rejected(format!("cannot sample the partition: {error}"))
}

/// Returns the table's largest partition. Partitions without a replica on this node count as empty,
/// so the result is exact only on a node that has all of them.
fn largest<'a>(
    view: &'a View,
    store: &dyn Store,
    table: &Table,
    local_node: u64,
) -> Result<Option<&'a GroupRecord>, ControlError> {
    let mut largest = None;
    for group in view.state.groups_of(table.id) {
        let bytes = if has_local_replica(group, local_node) {
            store
                .approximate_bytes(&data_range(group))
                .map_err(sample_error)?
        } else {
            0
        };
        if largest.is_none_or(|(most, _)| bytes > most) {
            largest = Some((bytes, group));
        }
    }
    Ok(largest.map(|(_, group)| group))
}

/// Returns a row key that divides the partition roughly in half.
fn sample_split_key(
    view: &View,
    store: &dyn Store,
    group: &GroupRecord,
    local_node: u64,
) -> Result<Bytes, ControlError> {
    if !has_local_replica(group, local_node) {
        let leader = view
            .read_delegate(group.group())
            .and_then(|read_delegate| read_delegate.leader());
        let first = group.members.first().filter(|_| group.is_leaderless());
        let leader = leader.or(first.map(|member| kv_core::ids::NodeId(member.node)));
        return Err(ControlError::NoLocalReplica { node: leader });
    }
    let rows = store
        .split_sample(&data_range(group), 15)
        .map_err(sample_error)?;
    // Try the samples from the middle outwards, until one leaves rows on both sides.
    let mut rows: Vec<(usize, &Bytes)> = rows.iter().enumerate().collect();
    let middle = rows.len() / 2;
    rows.sort_by_key(|(i, _)| i.abs_diff(middle));
    rows.into_iter()
        .find_map(|(_, row)| view.state.split_point(group, row))
        .ok_or_else(|| {
            ControlError::Rejected(format!(
                "partition {} has too few keys to choose a split point by sampling: specify a key",
                group.id
            ))
        })
}

#[cfg(test)]
mod tests {
    use kv_core::meta::MetaState;
    use kv_core::meta::records::{KeyAttribute, Member, TableState};
    use kv_core::meta::state::{table_end, table_start};
    use kv_core::store::Batch;
    use kv_core::store::memory::MemoryStore;

    use super::*;

    fn attribute(name: &str) -> KeyAttribute {
        KeyAttribute {
            name: name.into(),
            kind: "S".into(),
        }
    }

    /// Returns a view of one table with a single partition on node 1.
    fn view() -> View {
        let table = Table {
            id: 3,
            account: "a".into(),
            name: "t".into(),
            hash: attribute("pk"),
            range: Some(attribute("sk")),
            state: TableState::Active as i32,
            ..Default::default()
        };
        let group = GroupRecord {
            id: 7,
            table: 3,
            start: table_start(3),
            end: table_end(3),
            range_version: 1,
            member_version: 1,
            members: vec![Member {
                node: 1,
                replica: 1,
                role: 0,
            }],
            ..Default::default()
        };
        let mut state = MetaState::default();
        for record in [
            kv_core::meta::records::Record::Table(table),
            kv_core::meta::records::Record::Group(group),
        ] {
            state
                .put_row(&record.key().encode(), Some(record.encode()))
                .unwrap();
        }
        View::default().next(state, None)
    }

    fn request(key: &str) -> SplitRequest {
        SplitRequest {
            account: "a".into(),
            table: "t".into(),
            key_json: key.into(),
            ..Default::default()
        }
    }

    #[test]
    fn rejects_a_partition_key_that_no_item_can_have() {
        let long = format!(r#"{{"pk":{{"S":"{}"}}}}"#, "x".repeat(2049));
        for key in [r#"{"pk":{"S":""}}"#, r#"{"pk":{"N":"1"}}"#, &long] {
            let planned = plan(&view(), &MemoryStore::default(), 1, &request(key));
            assert!(matches!(planned, Err(ControlError::InvalidKey(_))), "{key}");
        }
    }

    #[test]
    fn splits_at_the_given_key() {
        let (view, store) = (view(), MemoryStore::default());
        let whole = plan(
            &view,
            &store,
            1,
            &request(r#"{"pk":{"S":"x"},"sk":{"S":"m"}}"#),
        );
        let whole = whole.unwrap();
        let collection = plan(&view, &store, 1, &request(r#"{"pk":{"S":"x"}}"#)).unwrap();
        assert!(collection.at < whole.at && whole.at.starts_with(&collection.at));
        assert_eq!((whole.group, whole.range_version), (7, 1));
    }

    #[test]
    fn rejects_invalid_keys_and_unknown_tables() {
        let (view, store) = (view(), MemoryStore::default());
        for bad in [
            "x",
            "{}",
            r#"{"pk":{"N":"1"},"sk":{"S":"m"}}"#,
            r#"{"k":{"S":"1"}}"#,
        ] {
            let error = plan(&view, &store, 1, &request(bad)).unwrap_err();
            let expected = ControlError::InvalidKey("pk (S), sk (S)".into());
            assert_eq!(error, expected, "{bad}");
        }
        let unknown_table = SplitRequest {
            table: "other".into(),
            ..request("")
        };
        let error = plan(&view, &store, 1, &unknown_table).unwrap_err();
        assert_eq!(
            error.to_string(),
            "account a has no table named other; check the table name and --account"
        );
        let unknown_partition = SplitRequest {
            group: 9,
            ..request("")
        };
        let error = plan(&view, &store, 1, &unknown_partition).unwrap_err();
        let message = error.to_string();
        assert!(
            message.starts_with("table t has no partition 9; "),
            "{message}"
        );
    }

    #[test]
    fn sampling_halves_a_local_partition() {
        let (view, store) = (view(), MemoryStore::default());
        let empty = plan(&view, &store, 1, &request("")).unwrap_err();
        assert!(matches!(empty, ControlError::Rejected(_)));
        let mut batch = Batch::default();
        for n in 0..100 {
            let hash = partition_key(&[Part::S(&format!("k{n}"))]);
            let row = row_key(3, token(&hash), &hash, ITEM_INDEX, &[]);
            batch.put(ColumnFamily::Data, row, "v".repeat(100));
        }
        store.write(&batch).unwrap();
        let split = plan(&view, &store, 1, &request("")).unwrap();
        let left = KeyRange {
            column_family: ColumnFamily::Data,
            start: table_start(3),
            end: split.at,
        };
        let (left, all) = (
            store.approximate_bytes(&left).unwrap(),
            store
                .approximate_bytes(&data_range(view.group(kv_core::ids::GroupId(7)).unwrap()))
                .unwrap(),
        );
        assert!(left * 3 > all && left * 3 < all * 2, "{left} of {all}");
        let elsewhere = plan(&view, &store, 2, &request("")).unwrap_err();
        assert!(matches!(elsewhere, ControlError::NoLocalReplica { .. }));
    }
}
