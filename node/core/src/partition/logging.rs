//! Decides how much of a write goes into the change log, based on what its consumers need.
//!
//! | Effect on the entries of the global indexes | Logged |
//! | --- | --- |
//! | No entry changes. | Nothing |
//! | Each entry is new, changes in place, or does not exist. | The new item |
//! | An entry is removed or moves, or some change while others do not. | Both items |
//!
//! A stream may expose either item, so both are always logged if the table has a stream. Other
//! regions need at least the new item of every local write. An archive needs every new item, and
//! the old item until its first scan is complete.

use bytes::Bytes;

use super::Partition;
use super::consumers::{Consumer, ConsumerKind};
use crate::mutants::{Mutant, active};

/// The parts of a write that the consumers of the change log need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needed {
    Nothing,
    /// Only the new item. The consumers behave the same whether or not an old item existed.
    New,
    OldAndNew,
}

impl Partition {
    /// Returns what the consumers need of this write. Every consumer that exists when the write is
    /// applied is known now: it is in the replica state if an earlier leader registered it, or in
    /// the table definition if this leader does. An index that is registered later gets the item
    /// from its backfill.
    pub(super) fn consumers_need(
        &self,
        row: &[u8],
        old: Option<&Bytes>,
        new: Option<&Bytes>,
        is_local: bool,
    ) -> Needed {
        let Some(definition) = &self.definition else {
            return Needed::OldAndNew;
        };
        let archives = definition.record.archives();
        let is_known = |consumer: &Consumer| match consumer.kind() {
            ConsumerKind::Index => definition.index(consumer.id).is_some(),
            ConsumerKind::TombstoneGc | ConsumerKind::Region => true,
            ConsumerKind::Stream => false,
            ConsumerKind::Archive => archives.iter().any(|archive| archive.id == consumer.id),
        };
        let needs_less = self.state.named_consumers.is_empty()
            && definition.record.streams.is_empty()
            && archives.iter().all(|archive| !archive.needs_old_images)
            && self.state.consumers.iter().all(is_known);
        if !needs_less {
            return Needed::OldAndNew;
        }
        if active(Mutant::LogsNothingDuringBackfill)
            && definition.record.indexes.iter().any(|i| i.backfilling)
        {
            return Needed::Nothing;
        }
        let mut changes = !archives.is_empty() || (is_local && self.feeds_regions());
        let mut needs_old = false;
        for index in &definition.global {
            let Ok((before, after)) = definition.entries(index, row, old, new) else {
                return Needed::OldAndNew;
            };
            let is_same = before == after;
            changes |= !is_same;
            // Without the old item, an unchanged entry would be rewritten and an obsolete entry
            // would not be deleted.
            needs_old |= before
                .is_some_and(|before| is_same || after.is_none_or(|after| after.row != before.row));
        }
        match (changes, needs_old && !active(Mutant::LogsNoOldItems)) {
            (false, _) => Needed::Nothing,
            (true, false) => Needed::New,
            (true, true) => Needed::OldAndNew,
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_model::encoding::item;
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};
    use kv_model::value::AttributeValue;

    use super::*;
    use crate::api::{Action, Write};
    use crate::meta::records::{Index, KeyAttribute, ProjectionKind, Stream, Table};
    use crate::partition::command::{CommandKind, ReplicaState};
    use crate::partition::consumers::TOMBSTONE_GC_ID;
    use crate::partition::encode_record;
    use crate::time::HlcTimestamp;
    use crate::wire::Forward;

    const OWN: [(u64, ConsumerKind); 2] = [
        (9, ConsumerKind::Index),
        (TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
    ];

    /// Returns a table with one global index per pair of key attribute and projection.
    fn table(indexes: &[(&str, ProjectionKind)]) -> Table {
        let key = |name: &str| KeyAttribute {
            name: name.into(),
            kind: "S".into(),
        };
        let index = |(id, (name, projection)): (u64, &(&str, ProjectionKind))| Index {
            id,
            hash: vec![key(name)],
            projection: *projection as i32,
            ..Default::default()
        };
        Table {
            id: 1,
            hash: key("pk"),
            indexes: (9..).zip(indexes).map(index).collect(),
            ..Default::default()
        }
    }

    fn item(changed: &str) -> Bytes {
        let value = |name| AttributeValue::S(if name == changed { "b" } else { "a" }.into());
        let all = ["pk", "indexed", "other"].map(|name| (name.to_owned(), value(name)));
        item::encode(&all.into())
    }

    fn put(changed: &str) -> Action {
        Action::Put(item(changed))
    }

    /// Returns what a leader with these consumers logs for a write to an existing item.
    fn logged(table: &Table, consumers: &[(u64, ConsumerKind)], action: Action) -> Needed {
        let consumer = |(id, kind): &(u64, ConsumerKind)| Consumer {
            id: *id,
            kind: *kind as i32,
            ..Default::default()
        };
        let mut partition = Partition::new(ReplicaState {
            table: 1,
            consumers: consumers.iter().map(consumer).collect(),
            ..Default::default()
        });
        partition.update_definition(Some(&table.clone().into()), 1);
        let write = Write {
            row: row_key(1, 7, &partition_key(&[Part::S("a")]), ITEM_INDEX, &[]).into(),
            action: Some(action),
            ..Default::default()
        };
        let forward = Forward {
            deadline: HlcTimestamp::from_wall(3).0,
            ..Default::default()
        };
        let old = Some(encode_record(HlcTimestamp::from_wall(1), &item("")));
        let decided =
            partition.evaluate_write(&forward, &write, old, 1, HlcTimestamp::from_wall(2));
        let Some(CommandKind::Write(write)) = decided.expect("the write is accepted").0.kind else {
            panic!("expected a write command");
        };
        match (write.unlogged, write.old) {
            (true, None) => Needed::Nothing,
            (false, None) => Needed::New,
            (false, Some(_)) => Needed::OldAndNew,
            (true, Some(_)) => panic!("an unlogged write carries an old item"),
        }
    }

    #[test]
    fn omits_write_that_no_consumer_needs() {
        let keys = table(&[("indexed", ProjectionKind::KeysOnly)]);
        assert_eq!(logged(&keys, &OWN, put("other")), Needed::Nothing);
        assert_eq!(logged(&keys, &OWN, put("indexed")), Needed::OldAndNew);
        // The command that registers the consumer may not have been applied yet.
        assert_eq!(logged(&keys, &[], put("indexed")), Needed::OldAndNew);
        // An earlier leader had newer metadata.
        for kind in [ConsumerKind::Index, ConsumerKind::Stream] {
            let consumers = [OWN[0], (10, kind)];
            assert_eq!(logged(&keys, &consumers, put("other")), Needed::OldAndNew);
        }
        let streamed = Table {
            streams: vec![Stream::default()],
            ..keys
        };
        assert_eq!(logged(&streamed, &OWN, put("other")), Needed::OldAndNew);
    }

    #[test]
    fn omits_old_item_that_no_index_needs() {
        let whole = ("indexed", ProjectionKind::All);
        let one = table(&[whole]);
        assert_eq!(logged(&one, &OWN, put("other")), Needed::New);
        for action in [put("indexed"), Action::Delete(true)] {
            assert_eq!(logged(&one, &OWN, action), Needed::OldAndNew);
        }
        let beside = |second| logged(&table(&[whole, second]), &OWN, put("other"));
        assert_eq!(beside(("absent", ProjectionKind::All)), Needed::New);
        assert_eq!(beside(("other", ProjectionKind::All)), Needed::OldAndNew);
        assert_eq!(
            beside(("indexed", ProjectionKind::KeysOnly)),
            Needed::OldAndNew
        );
    }
}
