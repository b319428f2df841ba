//! The clients of the global table. All regions write to the same few items at a time, so conflicts
//! are common. Each item is written for a few seconds only, so no later write hides a lost one.

use bytes::Bytes;
use kv_core::api::{Action, Operation, Write};
use kv_core::reactor::io::TransactWrite;
use kv_core::reactor::{Input, Request};
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::{AttributeValue, Item};

use super::{Globe, NAMES, SECOND, TABLE, WRITES_END_US};
use crate::node::REACTORS;
use crate::workload::{ACCOUNT, EXPIRY, caller, number};

/// The number of items in a run, and of those that receive writes at any one time.
const ITEMS: u64 = 120;
const ACTIVE_ITEMS: u64 = 4;
/// The probability of a write per region and step, per thousand.
const WRITE_PERMILLE: u64 = 50;
/// The share of the writes that go to items that no other region writes, per thousand.
const PRIVATE_PERMILLE: u64 = 250;
/// The longest timeout of a transaction, in µs. Many time out, and leave their intents behind.
const TRANSACTION_US: u64 = 60_000;

impl Globe {
    pub(super) fn write(&mut self) {
        for index in 0..NAMES.len() {
            if self.at_us < WRITES_END_US && self.random.chance(WRITE_PERMILLE) {
                self.write_to(index);
            }
        }
    }

    pub(super) fn write_to(&mut self, index: usize) {
        let Some(node) = self.regions[index].pick_node(&mut self.random) else {
            return;
        };
        let at = self.regions[index].world.node(node);
        let (view, now) = (at.view.clone(), at.now(self.at_us));
        let Some(table) = view.state.table_named(ACCOUNT, TABLE) else {
            return;
        };
        let first = self.at_us * ITEMS / WRITES_END_US + self.random.below(ACTIVE_ITEMS);
        // With a slow clock, only the writes to a region's own items have that region's timestamps.
        let is_private = self.random.chance(PRIVATE_PERMILLE);
        let first = first + u64::from(is_private) * 2 * ITEMS * (index as u64 + 1);
        let write = self.random_write(table.id, first, now.wall_ms / 1000);
        let input = if self.random.chance(120) {
            Input::TransactWrite(TransactWrite {
                token: 0,
                caller: caller(),
                client_token: None,
                digest: Bytes::new(),
                writes: vec![
                    write,
                    self.random_write(table.id, first + 1, now.wall_ms / 1000),
                ],
                deadline_us: now.mono_us + self.random.below(TRANSACTION_US),
            })
        } else {
            Input::Request(Request {
                token: 0,
                caller: caller(),
                operation: Operation::Write(write),
                deadline_us: now.mono_us + 2 * SECOND,
            })
        };
        let reactor = self.random.below(u64::from(REACTORS)) as u32;
        self.regions[index].world.deliver(node, reactor, input);
    }

    fn random_write(&mut self, table: u64, name: u64, now_s: u64) -> Write {
        let name = name.to_string();
        let hash = partition_key(&[Part::S(&name)]);
        let key: Item = [("pk".to_owned(), AttributeValue::S(name))].into();
        let mut item = key.clone();
        item.insert("tag1".to_owned(), number(self.random.below(3)));
        item.insert("value".to_owned(), number(self.random.below(1 << 40)));
        if self.random.chance(100) {
            item.insert(EXPIRY.to_owned(), number(now_s + self.random.below(4)));
        }
        Write {
            table,
            row: row_key(table, token(&hash), &hash, ITEM_INDEX, &[]).into(),
            key: item::encode(&key),
            action: Some(if self.random.chance(300) {
                Action::Delete(true)
            } else {
                Action::Put(item::encode(&item))
            }),
            ..Default::default()
        }
    }
}
