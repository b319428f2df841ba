//! The backfill scenario: global indexes are created and deleted on a table that receives writes,
//! under all faults.
//!
//! The table has no stream with both images, so its change log omits all or part of the writes that
//! change no index entry. Attributes have few distinct values, so such writes are common.
//!
//! Each item is written for a few seconds and rarely afterwards, so that no later write repairs a
//! missed index entry. Some writes are transactions, and many of those time out and leave intents
//! behind. In half of the runs, the table has no index at times.

use bytes::Bytes;
use kv_core::api::tables::StreamView;
use kv_core::api::{Action, Operation, Write};
use kv_core::meta::records::{Index, KeyAttribute, ProjectionKind, Table, TableState};
use kv_core::meta::wire::{Change, IndexChange, UpdateTable};
use kv_core::reactor::io::TransactWrite;
use kv_core::reactor::{Input, Request};
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::{AttributeValue, Item};

use super::invariants::{Result, built_indexes, tombstones};
use super::schedule::FAULTS_END_US;
use super::workload::{ACCOUNT, caller, number};
use super::world::{Event, QUIET_US, World};
use super::{RUN_US, bootstrap};

const SECOND: u64 = 1_000_000;
const TABLE: &str = "backfilled";
pub const BEGINS_US: u64 = 2 * SECOND;
/// The size of a backfill page: two or three items. A backfill therefore takes many steps, between
/// which its partition may split, move or lose its leader.
pub const PAGE_BYTES: u64 = 200;
/// The number of items in a run.
const ITEMS: u64 = 60;
/// The number of items that receive writes at any one time.
const ACTIVE_ITEMS: u64 = 6;
/// The longest pause between two writes, in µs.
const PAUSE_US: u64 = 120_000;
/// The maximum number of indexes at a time. Each adds partitions, whose moves must finish before
/// the run ends.
const INDEXES_MAX: u64 = 2;
/// The longest timeout of a transaction, in µs. A transaction takes about this long.
const TRANSACTION_US: u64 = 40_000;
/// The time after which no index is created and no transaction begins, in µs. Every index must be
/// built by the end of the run.
const LAST_US: u64 = FAULTS_END_US + 4 * SECOND;

impl World {
    /// Picks a random node. If it is running, returns its ID and its view of the table.
    fn backfill_client(&mut self) -> Option<(u64, Option<Table>)> {
        let id = 1 + self.random.below(self.plan.nodes);
        let node = &self.nodes[id as usize - 1];
        let table = node.view.state.table_named(ACCOUNT, TABLE).cloned();
        (node.is_running() && self.bootstrapped).then_some((id, table))
    }

    /// Puts or deletes an item, and schedules the next write. The result is ignored.
    pub(super) fn write_backfill_table(&mut self) {
        if self.at_us > RUN_US - QUIET_US {
            return;
        }
        let next = self.at_us + self.random.below(PAUSE_US);
        self.push(next, Event::BackfillWrite);
        let Some((node, Some(table))) = self.backfill_client() else {
            return;
        };
        let number = self.at_us * ITEMS / RUN_US + self.random.below(ACTIVE_ITEMS);
        let is_transaction = self.at_us < LAST_US && self.random.chance(200);
        self.write_item(node, &table, number, is_transaction);
    }

    fn write_item(&mut self, node: u64, table: &Table, number: u64, is_transaction: bool) {
        let name = number.to_string();
        let hash = partition_key(&[Part::S(&name)]);
        let key: Item = [("pk".to_owned(), AttributeValue::S(name))].into();
        let action = if self.random.chance(100) {
            Action::Delete(true)
        } else {
            Action::Put(self.random_item(key.clone()))
        };
        let write = Write {
            table: table.id,
            row: row_key(table.id, token(&hash), &hash, ITEM_INDEX, &[]).into(),
            key: item::encode(&key),
            action: Some(action),
            ..Default::default()
        };
        let now_us = self.nodes[node as usize - 1].clock.mono_us(self.at_us);
        // As in the ledger workload, a small dedup table would block transactions from finishing.
        let input = if is_transaction && self.plan.dedup_entries_max == 0 {
            Input::TransactWrite(TransactWrite {
                token: 0,
                caller: caller(),
                client_token: None,
                digest: Bytes::new(),
                writes: vec![write],
                deadline_us: now_us + self.random.below(TRANSACTION_US),
            })
        } else {
            Input::Request(Request {
                token: 0,
                caller: caller(),
                operation: Operation::Write(write),
                deadline_us: now_us + 2 * SECOND,
            })
        };
        self.deliver(node, 0, input);
    }

    fn random_item(&mut self, mut item: Item) -> Bytes {
        for name in ["a", "b", "c"] {
            if self.random.chance(750) {
                item.insert(name.to_owned(), number(self.random.below(2)));
            }
        }
        item::encode(&item)
    }

    /// Creates the table, or adds or deletes an index, and schedules the next change.
    pub(super) fn change_backfill_indexes(&mut self) {
        if self.at_us > LAST_US {
            return;
        }
        let next = self.at_us + self.random.below(3 * SECOND);
        self.push(next, Event::BackfillIndexes);
        let Some((node, table)) = self.backfill_client() else {
            return;
        };
        let Some(table) = table else {
            let mut change = bootstrap::create_table(TABLE, u64::MAX, 1);
            if let Change::CreateTable(table) = &mut change {
                let views = [
                    StreamView::KeysOnly,
                    StreamView::OldImage,
                    StreamView::NewImage,
                ];
                let view = views.get(self.random.below(5) as usize).copied();
                (table.stream, table.indexes) = (view.map(bootstrap::stream), Vec::new());
            }
            return self.send_meta_request(node, 0, change);
        };
        if table.indexes.is_empty() {
            // Write items that no other client still writes, so that their intents remain while the
            // first index is created.
            for number in 0..self.at_us * ITEMS / RUN_US {
                self.write_item(node, &table, number, true);
            }
        }
        let mut change = IndexChange::default();
        let indexes_max = 1 + self.seed % INDEXES_MAX;
        if (table.indexes.len() as u64) < indexes_max {
            change.create = Some(self.random_index());
        } else if self.random.chance(300) {
            let deleted = self.random.below(indexes_max) as usize;
            change.delete = table.indexes[deleted].name.clone();
        } else {
            return;
        }
        let update = UpdateTable {
            table: bootstrap::table_name(TABLE),
            index: Some(change),
            ..Default::default()
        };
        self.send_meta_request(node, 0, Change::UpdateTable(update));
    }

    fn random_index(&mut self) -> Index {
        let (key, projection, include) = match self.random.below(4) {
            0 => ("a", ProjectionKind::All, None),
            1 => ("a", ProjectionKind::Include, Some("b".to_owned())),
            2 => ("a", ProjectionKind::KeysOnly, None),
            _ => ("b", ProjectionKind::KeysOnly, None),
        };
        Index {
            name: format!("by-{key}-{}", self.at_us),
            hash: vec![KeyAttribute {
                name: key.to_owned(),
                kind: "N".to_owned(),
            }],
            projection: projection as i32,
            include: Vec::from_iter(include),
            ..Default::default()
        }
    }

    /// Checks at the end of a run that every index is built and correct.
    pub(super) fn check_backfills(&mut self) -> Result {
        let views = self.nodes.iter().map(|node| &node.view);
        let newest = views.max_by_key(|view| view.revision());
        let Some(table) = newest.and_then(|view| view.state.table_named(ACCOUNT, TABLE)) else {
            return Ok(());
        };
        let (reactors, mut entries) = (self.reactors(), 0);
        for index in &table.indexes {
            if index.state() != TableState::Active {
                return Err(format!("index {} is still {:?}", index.name, index.state()));
            }
            entries += built_indexes::check(&reactors, table, index)?;
        }
        tombstones::check(&reactors, table)?;
        self.entries_built += entries;
        Ok(())
    }
}
