//! The table definition that a partition's leader takes from the metadata: indexes, streams and
//! TTL.
//!
//! Local indexes are fixed when a table is created, so every leader knows them before it serves a
//! write. The leader computes their entries and puts them into the command, so replicas only apply
//! rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_model::encoding::key::RowKey;
use kv_model::encoding::{Error as EncodingError, item};
use kv_model::index::{self, Entry, EntryContent, IndexSchema, Place};
use kv_model::schema::TableSchema;
use kv_model::value::item_size;
use kv_model::vector::{DIMENSION_BYTES, VectorSchema};

use super::command::RowChange;
use super::counts::{self, Count};
use super::encode_record;
use crate::api::{Action, Error, IndexCapacity};
use crate::meta::records::{Table, TableState};
use crate::time::HlcTimestamp;

/// The number of bytes that one write capacity unit covers.
const WRITE_UNIT_BYTES: u64 = 1024;
/// The minimum billed size of a write to a vector index, in bytes
/// (paritysuite/dynamodb-conformance, `vectorSearch/consumedCapacity`, 2026).
const VECTOR_WRITE_BYTES_MIN: u64 = 1024;

/// A table's metadata record with its parsed key and index schemas.
#[derive(Clone, Debug)]
pub struct TableDefinition {
    /// Shared with the metadata, because tags and policies can make a record large.
    pub record: Arc<Table>,
    pub schema: TableSchema,
    pub local: Vec<IndexSchema>,
    /// The global indexes that are not being deleted.
    pub global: Vec<IndexSchema>,
}

impl TableDefinition {
    pub fn of(record: impl Into<Arc<Table>>) -> TableDefinition {
        let record: Arc<Table> = record.into();
        let kept = record
            .indexes
            .iter()
            .filter(|index| index.state() != TableState::Deleting);
        let (local, global) = kept
            .map(|index| index.schema())
            .partition(IndexSchema::is_local);
        TableDefinition {
            schema: record.schema(),
            local,
            global,
            record,
        }
    }

    /// Returns whether the table has consumers of its change log.
    pub fn has_consumers(&self) -> bool {
        self.record.change_log_consumers().next().is_some()
    }

    /// Returns the global index that is stored in `keyspace`.
    pub fn index(&self, keyspace: u64) -> Option<&IndexSchema> {
        let place = Place::Global(keyspace);
        self.global.iter().find(|index| index.place == place)
    }

    /// Validates a new item against the table's indexes.
    ///
    /// # Errors
    /// Returns [`Error::Validation`] with DynamoDB's error message for this kind of write.
    pub fn check(&self, new: Option<&Bytes>, action: Option<&Action>) -> Result<(), Error> {
        let Some(new) = new else { return Ok(()) };
        let indexes = self.local.iter().chain(&self.global);
        match index::first_violation(&self.schema, indexes, new) {
            None => Ok(()),
            Some(reason) => Err(Error::Validation(match action {
                Some(Action::Update(_)) => reason.update_message(),
                _ => reason.to_string(),
            })),
        }
    }

    /// Returns the local index rows that a write changes, and adds the count changes to `counts`.
    ///
    /// # Errors
    /// Fails if the row key or an item cannot be decoded.
    pub fn local_entries(
        &self,
        row: &[u8],
        old: Option<&Bytes>,
        new: Option<&Bytes>,
        timestamp: HlcTimestamp,
        counts: &mut Vec<Count>,
    ) -> Result<Vec<RowChange>, EncodingError> {
        let mut changes = Vec::new();
        for index in &self.local {
            let (before, after) = self.entries(index, row, old, new)?;
            if let Place::Local(number) = index.place {
                let number = u32::from(number);
                let change = Count::of_change(number, size(&before)?, size(&after)?);
                counts::add(counts, change.as_slice());
            }
            if let Some(before) = &before
                && after.as_ref().is_none_or(|after| after.row != before.row)
            {
                changes.push(RowChange {
                    row: before.row.clone().into(),
                    record: None,
                });
            }
            if let Some(after) = after
                && before.as_ref() != Some(&after)
            {
                changes.push(RowChange {
                    record: Some(encode_record(timestamp, &after.item)),
                    row: after.row.into(),
                });
            }
        }
        Ok(changes)
    }

    /// Returns an item's entry in `index` before and after a write.
    ///
    /// # Errors
    /// Fails if the row key or an item cannot be decoded.
    pub fn entries(
        &self,
        index: &IndexSchema,
        row: &[u8],
        old: Option<&Bytes>,
        new: Option<&Bytes>,
    ) -> Result<(Option<Entry>, Option<Entry>), EncodingError> {
        let base = RowKey::parse(row)?;
        let entry = |item: Option<&Bytes>| {
            item.map(|item| index.entry(&self.schema, &base, item))
                .transpose()
                .map(Option::flatten)
        };
        Ok((entry(old)?, entry(new)?))
    }

    /// Returns the billed size of an item in bytes. An indexed vector counts four bytes per
    /// dimension, regardless of its numbers (paritysuite/dynamodb-conformance,
    /// `vectorSearch/consumedCapacity`, October 2026).
    ///
    /// # Errors
    /// Fails if the item cannot be decoded.
    pub fn billed_size(&self, item: Option<&Bytes>, size: u64) -> Result<u64, EncodingError> {
        let Some(item) = item else { return Ok(size) };
        let mut vectors: Vec<&VectorSchema> = Vec::new();
        for vector in self.global.iter().filter_map(|index| index.vector.as_ref()) {
            if !vectors
                .iter()
                .any(|known| known.attribute == vector.attribute)
            {
                vectors.push(vector);
            }
        }
        let mut billed = size;
        for vector in vectors {
            let Some(value) = item::get(item, &vector.attribute)? else {
                continue;
            };
            if vector.read(&value).is_ok() {
                let alone = [(vector.attribute.clone(), value)].into();
                let stored = item_size(&alone).saturating_sub(vector.attribute.len()) as u64;
                billed =
                    billed.saturating_sub(stored) + u64::from(vector.dimensions) * DIMENSION_BYTES;
            }
        }
        Ok(billed)
    }

    /// Returns the capacity that a write consumes in each index that it changes.
    ///
    /// # Errors
    /// Fails if an item cannot be decoded.
    pub fn index_capacity(
        &self,
        old: Option<&Bytes>,
        new: Option<&Bytes>,
    ) -> Result<Vec<IndexCapacity>, EncodingError> {
        let mut uses = BTreeMap::new();
        for index in self.local.iter().chain(&self.global) {
            let content = |item: Option<&Bytes>| match item {
                Some(item) => index.entry_content(&self.schema, item),
                None => Ok(None),
            };
            let (before, after) = (content(old)?, content(new)?);
            let cost: fn(u64) -> u64 = match index.vector {
                Some(_) => |size| size.max(VECTOR_WRITE_BYTES_MIN),
                None => |size| size.div_ceil(WRITE_UNIT_BYTES).max(1),
            };
            let bytes = |entry: &Option<EntryContent>| match entry {
                Some(entry) => item::size(&entry.item),
                None => Ok(0),
            };
            let (size_before, size_after) = (bytes(&before)? as u64, bytes(&after)? as u64);
            let cost = match (&before, &after) {
                (None, None) => continue,
                (Some(before), Some(after)) if before == after => continue,
                (Some(before), Some(after)) if before.key != after.key => {
                    cost(size_before) + cost(size_after)
                }
                // A vector index bills only the new entry.
                (_, Some(_)) if index.vector.is_some() => cost(size_after),
                _ => cost(size_before.max(size_after)),
            };
            let (units, vector_bytes) = match index.vector {
                Some(_) => (0, cost),
                None => (cost, 0),
            };
            uses.insert(
                index.name.clone(),
                IndexCapacity {
                    index: index.name.clone(),
                    local: index.is_local(),
                    units,
                    vector_bytes,
                },
            );
        }
        Ok(uses.into_values().collect())
    }
}

/// Returns the size of an entry in bytes, by DynamoDB's item size rules.
fn size(entry: &Option<Entry>) -> Result<Option<u64>, EncodingError> {
    let size = entry.as_ref().map(|entry| item::size(&entry.item));
    Ok(size.transpose()?.map(|size| size as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::{Index, KeyAttribute, ProjectionKind, Vector};
    use kv_model::encoding::key::{self, ITEM_INDEX, Part};
    use kv_model::value::{AttributeValue, Item};

    /// Returns a table with two vector indexes on `embedding`: one projects all attributes, the
    /// other only the keys.
    fn definition() -> TableDefinition {
        let hash = KeyAttribute {
            name: "pk".into(),
            kind: "S".into(),
        };
        let index = |name: &str, id, projection: ProjectionKind| Index {
            name: name.into(),
            id,
            hash: vec![hash.clone()],
            projection: projection as i32,
            state: TableState::Active as i32,
            vector: Some(Vector {
                attribute: "embedding".into(),
                dimensions: 3,
                ..Default::default()
            }),
            ..Default::default()
        };
        TableDefinition::of(Table {
            id: 1,
            hash: hash.clone(),
            indexes: vec![
                index("all", 2, ProjectionKind::All),
                index("keys", 3, ProjectionKind::KeysOnly),
            ],
            ..Default::default()
        })
    }

    fn item(vector: Option<[&str; 3]>, note: &str) -> Bytes {
        let text = |text: &str| AttributeValue::S(text.into());
        let mut item = Item::from([("pk".into(), text("k")), ("note".into(), text(note))]);
        if let Some(vector) = vector {
            let numbers = vector.map(|n| AttributeValue::N(n.parse().expect("valid number")));
            item.insert("embedding".into(), AttributeValue::L(numbers.to_vec()));
        }
        item::encode(&item)
    }

    fn row() -> Vec<u8> {
        let partition = key::partition_key(&[Part::S("k")]);
        key::row_key(1, key::token(&partition), &partition, ITEM_INDEX, &[])
    }

    fn bytes(old: Option<&Bytes>, new: Option<&Bytes>) -> Vec<(String, u64)> {
        let uses = definition().index_capacity(old, new).expect("valid items");
        assert!(uses.iter().all(|one| one.units == 0 && !one.local));
        uses.into_iter()
            .map(|one| (one.index, one.vector_bytes))
            .collect()
    }

    #[test]
    fn bills_only_changed_indexes() {
        let long = "x".repeat(2000);
        let (plain, with_vector) = (item(None, "a"), item(Some(["1", "0", "0.5"]), "a"));
        assert_eq!(bytes(None, Some(&plain)), []);
        let both = |all| vec![("all".to_owned(), all), ("keys".to_owned(), 1024)];
        assert_eq!(bytes(None, Some(&with_vector)), both(1024));
        // The vector's name, four bytes per dimension, then `pk` and `note` with their values.
        let large = item(Some(["1", "0", "0.5"]), &long);
        assert_eq!(bytes(None, Some(&large)), both(9 + 12 + 3 + 4 + 2000));
        // The keys-only entry is unchanged, and so is the vector in both indexes.
        assert_eq!(bytes(Some(&with_vector), Some(&large)).len(), 1);
        assert_eq!(bytes(Some(&with_vector), Some(&with_vector)), []);
        assert_eq!(bytes(Some(&with_vector), Some(&plain)), both(1024));
    }

    #[test]
    fn bills_two_writes_only_if_the_index_key_changes() {
        let key = |name: &str, kind: &str| KeyAttribute {
            name: name.into(),
            kind: kind.into(),
        };
        let definition = TableDefinition::of(Table {
            id: 1,
            hash: key("pk", "S"),
            indexes: vec![Index {
                name: "by-rank".into(),
                id: 2,
                hash: vec![key("rank", "N")],
                projection: ProjectionKind::All as i32,
                state: TableState::Active as i32,
                ..Default::default()
            }],
            ..Default::default()
        });
        let ranked = |rank: &str, note: &str| {
            let mut ranked = item::decode(&item(None, note)).expect("valid item");
            let rank = AttributeValue::N(rank.parse().expect("valid number"));
            ranked.insert("rank".into(), rank);
            item::encode(&ranked)
        };
        let units = |new: Bytes| {
            let uses = definition.index_capacity(Some(&ranked("10", "a")), Some(&new));
            let uses = uses.expect("valid items");
            uses.iter().map(|one| one.units).sum::<u64>()
        };
        assert_eq!(units(ranked("10", "a")), 0);
        assert_eq!(units(ranked("1.0e1", "b")), 1);
        assert_eq!(units(ranked("11", "a")), 2);
        assert_eq!(units(item(None, "a")), 1);
    }

    #[test]
    fn bills_four_bytes_per_dimension() {
        let wide = "12345678901234567890123456789012345678";
        let (wide, plain) = (item(Some([wide; 3]), "n"), item(None, "n"));
        let size = |item: &Bytes| item::size(item).expect("valid item") as u64;
        let billed = |item: &Bytes| definition().billed_size(Some(item), size(item));
        assert_eq!(billed(&plain), Ok(size(&plain)));
        assert_eq!(billed(&wide), Ok(size(&plain) + 9 + 12));
        assert!(size(&wide) > size(&plain) + 9 + 60);
    }

    #[test]
    fn item_without_vector_has_no_entry() {
        let definition = definition();
        let (plain, with_vector) = (item(None, "a"), item(Some(["1", "0", "0"]), "a"));
        let entries = |old, new| {
            let index = definition.index(2).expect("index exists");
            definition
                .entries(index, &row(), old, new)
                .expect("valid items")
        };
        assert!(matches!(
            entries(Some(&with_vector), Some(&plain)),
            (Some(_), None)
        ));
        assert!(matches!(
            entries(Some(&plain), Some(&with_vector)),
            (None, Some(_))
        ));
        let checked = definition.check(Some(&with_vector), None);
        assert_eq!(checked, Ok(()));
        let mut wrong = item::decode(&with_vector).expect("valid item");
        wrong.insert("embedding".into(), AttributeValue::Bool(true));
        let checked = definition.check(Some(&item::encode(&wrong)), None);
        assert!(
            matches!(checked, Err(Error::Validation(message)) if message.ends_with("IndexName: all"))
        );
    }
}
