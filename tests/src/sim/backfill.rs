//! Global indexes come and go on a table that is written to, under all faults.
//!
//! The table has no stream, so writes that change no entry are left out of its change log; attributes have so few values that many are.
//! Each item is written for some seconds and then hardly ever again: no later write mends an entry that was missed.
//! Some writes are transactions, many with so little time that their intents are left behind; in half of the runs the table is at times without any index.

use bytes::Bytes;
use kv_core::api::{Action, Operation, Write};
use kv_core::meta::records::{Index, KeyAttribute, ProjectionKind, Table, TableState};
use kv_core::meta::wire::{Change, IndexChange, UpdateTable};
use kv_core::shard::io::Transact;
use kv_core::shard::{Input, Request};
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::{AttributeValue, Item};

use super::invariants::{Result, built_indexes, tombstones};
use super::schedule::FAULTS_END_US;
use super::workload::{ACCOUNT, caller, number};
use super::world::{QUIET_US, What, World};
use super::{RUN_US, bootstrap};

const SECOND: u64 = 1_000_000;
const TABLE: &str = "backfilled";
pub const BEGINS_US: u64 = 2 * SECOND;
/// Two or three items: a fill has many steps, between which its partition may split, move or lose its leader.
pub const PAGE_BYTES: u64 = 200;
/// Items of a run, and how many of them are being written at a time.
const ITEMS: u64 = 60;
const AT_A_TIME: u64 = 6;
/// The longest pause between two writes, µs.
const PAUSE_US: u64 = 120_000;
/// Indexes at a time: each has partitions, whose moves must end with the run.
const INDEXES_MAX: u64 = 2;
/// A transaction has so long at most, µs: about what it takes.
const TRANSACTION_US: u64 = 40_000;
/// The last index is asked for, and the last transaction begins, by then; the index must be built by the end, µs.
const LAST_US: u64 = FAULTS_END_US + 4 * SECOND;

impl World {
    /// Some node that runs, and the table as it knows it.
    fn backfill_client(&mut self) -> Option<(u64, Option<Table>)> {
        let id = 1 + self.random.below(self.plan.nodes);
        let node = &self.nodes[id as usize - 1];
        let table = node.view.state.table_named(ACCOUNT, TABLE).cloned();
        (node.is_running() && self.bootstrapped).then_some((id, table))
    }

    /// Puts or deletes an item, and comes again. Whether that is done does not matter.
    pub(super) fn write_beside_backfill(&mut self) {
        if self.at_us > RUN_US - QUIET_US {
            return;
        }
        let next = self.at_us + self.random.below(PAUSE_US);
        self.push(next, What::BackfillWrite);
        let Some((node, Some(table))) = self.backfill_client() else {
            return;
        };
        let number = self.at_us * ITEMS / RUN_US + self.random.below(AT_A_TIME);
        let is_transaction = self.at_us < LAST_US && self.random.chance(200);
        self.write_item(node, &table, number, is_transaction);
    }

    fn write_item(&mut self, node: u64, table: &Table, number: u64, is_transaction: bool) {
        let name = number.to_string();
        let hash = partition_key(&[Part::S(&name)]);
        let key: Item = [("pk".to_owned(), AttributeValue::S(name))].into();
        let action = match self.random.chance(100) {
            true => Action::Delete(true),
            false => Action::Put(self.some_item(key.clone())),
        };
        let write = Write {
            table: table.id,
            row: row_key(table.id, token(&hash), &hash, ITEM_INDEX, &[]).into(),
            key: item::encode(&key),
            action: Some(action),
            ..Default::default()
        };
        let now_us = self.nodes[node as usize - 1].clock.mono_us(self.at_us);
        // As with the ledger: where few requests are remembered the ends of transactions would wait.
        let input = match is_transaction && self.plan.requests_max == 0 {
            true => Input::Transact(Transact {
                token: 0,
                caller: caller(),
                client_token: None,
                digest: Bytes::new(),
                writes: vec![write],
                deadline_us: now_us + self.random.below(TRANSACTION_US),
            }),
            false => Input::Request(Request {
                token: 0,
                caller: caller(),
                operation: Operation::Write(write),
                deadline_us: now_us + 2 * SECOND,
            }),
        };
        self.feed(node, 0, input);
    }

    fn some_item(&mut self, mut item: Item) -> Bytes {
        for name in ["a", "b", "c"] {
            if self.random.chance(750) {
                item.insert(name.to_owned(), number(self.random.below(2)));
            }
        }
        item::encode(&item)
    }

    /// Makes the table, adds an index to it or deletes one, and comes again.
    pub(super) fn tend_backfill(&mut self) {
        if self.at_us > LAST_US {
            return;
        }
        let next = self.at_us + self.random.below(3 * SECOND);
        self.push(next, What::BackfillIndexes);
        let Some((node, table)) = self.backfill_client() else {
            return;
        };
        let Some(table) = table else {
            let mut change = bootstrap::create_table(TABLE, u64::MAX, 1);
            if let Change::CreateTable(table) = &mut change {
                (table.stream, table.indexes) = (None, Vec::new());
            }
            return self.ask_meta(node, 0, change);
        };
        if table.indexes.is_empty() {
            // Items that nobody else writes any more keep their intents while the first index comes.
            for number in 0..self.at_us * ITEMS / RUN_US {
                self.write_item(node, &table, number, true);
            }
        }
        let mut change = IndexChange::default();
        let most = 1 + self.seed % INDEXES_MAX;
        if (table.indexes.len() as u64) < most {
            change.create = Some(self.some_index());
        } else if self.random.chance(300) {
            let going = self.random.below(most) as usize;
            change.delete = table.indexes[going].name.clone();
        } else {
            return;
        }
        let update = UpdateTable {
            table: bootstrap::table_name(TABLE),
            index: Some(change),
            ..Default::default()
        };
        self.ask_meta(node, 0, Change::UpdateTable(update));
    }

    fn some_index(&mut self) -> Index {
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

    /// At the end of a run: all that was begun is built, and right.
    pub(super) fn backfills_match(&mut self) -> Result {
        let views = self.nodes.iter().map(|node| &node.view);
        let newest = views.max_by_key(|view| view.revision());
        let Some(table) = newest.and_then(|view| view.state.table_named(ACCOUNT, TABLE)) else {
            return Ok(());
        };
        let (shards, mut entries) = (self.shards(), 0);
        for index in &table.indexes {
            if index.state() != TableState::Active {
                return Err(format!("index {} is still {:?}", index.name, index.state()));
            }
            entries += built_indexes::check(&shards, table, index)?;
        }
        tombstones::check(&shards, table)?;
        self.entries_built += entries;
        Ok(())
    }
}
