//! Decides how much of a write goes into the change log, based on what its consumers need.
//!
//! | Effect on the entries of the global indexes | Logged |
//! | --- | --- |
//! | No entry changes. | Nothing |
//! | Each entry is new, changes in place, or does not exist. | The new item |
//! | An entry is removed or moves, or some change while others do not. | Both items |
//!
//! A stream needs the images of its view type for every write that changes the item. Other regions
//! need the new item of every local write. An archive needs every new item, and the old item until
//! its first scan is complete.

use bytes::Bytes;

use super::command::{ChangeSummary, RowWrite};
use super::consumers::{Consumer, ConsumerKind};
use super::{Partition, TableDefinition};
use crate::mutants::{Mutant, active};

/// Where a write comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Local,
    Transaction,
    OtherRegion,
}

impl RowWrite {
    /// Whether a consumer could need more of this write than the change log gets.
    pub(super) fn is_partly_logged(&self) -> bool {
        self.unlogged || self.summary.is_some()
    }
}

impl Partition {
    /// Removes from `write` what no consumer needs. `old` and `new` are its encoded items.
    ///
    /// Every consumer that exists when the write is applied is known now: it is in the replica
    /// state if an earlier leader registered it, or in the table definition if this leader does. An
    /// index that is registered later gets the item from its backfill.
    pub(super) fn reduce_logging(
        &self,
        write: &mut RowWrite,
        old: Option<&Bytes>,
        new: Option<&Bytes>,
        source: Source,
    ) {
        let Some(definition) = self.definition().filter(|it| self.may_log_less(it, source)) else {
            return;
        };
        let record = &definition.record;
        let (mut changes_indexes, mut needs_old) = (false, false);
        for index in &definition.global {
            let Ok((before, after)) = definition.entries(index, &write.row, old, new) else {
                return;
            };
            let is_same = before == after;
            changes_indexes |= !is_same;
            // Without the old item, an unchanged entry would be rewritten and an obsolete entry
            // would not be deleted.
            needs_old |= before
                .is_some_and(|before| is_same || after.is_none_or(|after| after.row != before.row));
        }
        changes_indexes &= !(active(Mutant::LogsNothingDuringBackfill)
            && record.indexes.iter().any(|index| index.backfilling));
        needs_old &= changes_indexes && !active(Mutant::LogsNoOldItems);
        let is_sent = source != Source::OtherRegion || active(Mutant::EchoesReplicated);
        let mut needs_new =
            changes_indexes || !record.archives().is_empty() || is_sent && self.feeds_regions();
        write.unlogged = !needs_new;
        let changes_item = old != new;
        for stream in record.streams.iter().filter(|_| changes_item) {
            let mut consumers = self.state.consumers.iter();
            if !consumers.any(|it| it.id == stream.id && !it.end_position.is_empty()) {
                write.unlogged = false;
                needs_new |= stream.view().has_new_image();
                needs_old |= stream.view().has_old_image() && !active(Mutant::StreamLacksOldImage);
            }
        }
        let omits_old = write.old.take_if(|_| !needs_old).is_some();
        write.omits_new = new.is_some() && !needs_new;
        write.summary = (omits_old || write.omits_new).then_some(ChangeSummary {
            had_item: old.is_some(),
            has_item: new.is_some(),
            changes_item,
            changes_indexes,
        });
    }

    /// Whether `definition` tells what all consumers need.
    fn may_log_less(&self, definition: &TableDefinition, source: Source) -> bool {
        let (record, consumers) = (&definition.record, &self.state.consumers);
        let is_known = |consumer: &Consumer| match consumer.kind() {
            ConsumerKind::Index => definition.index(consumer.id).is_some(),
            ConsumerKind::TombstoneGc | ConsumerKind::Region => true,
            ConsumerKind::Stream => record.streams.iter().any(|it| it.id == consumer.id),
            ConsumerKind::Archive => record.archives().iter().any(|it| it.id == consumer.id),
        };
        // A new consumer waits for the intents that are partly logged, so no more may follow.
        let is_registered = |(id, _)| consumers.iter().any(|consumer| consumer.id == id);
        (source != Source::Transaction || record.change_log_consumers().all(is_registered))
            && self.state.named_consumers.is_empty()
            && record.archives().iter().all(|it| !it.needs_old_images)
            && consumers.iter().all(is_known)
    }
}

#[cfg(test)]
mod tests {
    use kv_model::encoding::item;
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};
    use kv_model::value::AttributeValue;

    use super::*;
    use crate::api::tables::StreamView;
    use crate::api::{Action, Write};
    use crate::meta::records::{Index, KeyAttribute, ProjectionKind, Stream, Table};
    use crate::partition::command::{CommandKind, ReplicaState};
    use crate::partition::consumers::TOMBSTONE_GC_ID;
    use crate::partition::encode_record;
    use crate::time::HlcTimestamp;
    use crate::wire::Forward;

    #[derive(Debug, PartialEq)]
    enum Needed {
        Nothing,
        Key,
        Old,
        New,
        OldAndNew,
    }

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
        match (write.unlogged, write.old, write.omits_new) {
            (true, None, _) => Needed::Nothing,
            (false, None, true) => Needed::Key,
            (false, Some(_), true) => Needed::Old,
            (false, None, false) => Needed::New,
            (false, Some(_), false) => Needed::OldAndNew,
            (true, Some(_), _) => panic!("an unlogged write carries an old item"),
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
    }

    #[test]
    fn stream_gets_only_the_images_of_its_view() {
        for (view, needed) in [
            (StreamView::KeysOnly, Needed::Key),
            (StreamView::OldImage, Needed::Old),
            (StreamView::NewImage, Needed::New),
            (StreamView::NewAndOldImages, Needed::OldAndNew),
        ] {
            let mut table = table(&[("indexed", ProjectionKind::KeysOnly)]);
            table.streams.push(Stream {
                id: 20,
                view: view as i32,
                ..Default::default()
            });
            assert_eq!(logged(&table, &OWN, put("other")), needed);
            assert_eq!(logged(&table, &OWN, put("")), Needed::Nothing);
            assert_eq!(logged(&table, &OWN, put("indexed")), Needed::OldAndNew);
        }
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
