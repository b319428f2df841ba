//! The clients of the leaderless tables.
//!
//! Each table has a few items that are in use at a time. Items are often deleted at the end of that
//! time, so that tombstones are purged. Even items are written only with contexts, many of which
//! are outdated. Odd items also get writes without a context, as from the DynamoDB API.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::api::leaderless::{Causality, QuorumOptions};
use kv_core::api::{Action, Error, Get, Operation, Page, Response, Write as ApiWrite};
use kv_core::leaderless::page_of;
use kv_core::meta::state::{table_end, table_start};
use kv_core::reactor::{Input, Request};
use kv_core::read;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::AttributeValue;

use super::history::{Fate, Item, TAG, Write, tag_of};
use super::{Leaderless, TABLES};
use crate::invariants::Result;
use crate::node::REACTORS;
use crate::workload::{ACCOUNT, caller};
use crate::world::World;

/// The number of items of each table.
const ITEMS: u64 = 24;
/// The time after which the clients move on by one item, in µs.
const ITEM_US: u64 = 700_000;
/// The number of items that are in use at a time.
const ACTIVE_ITEMS: u64 = 3;
/// The number of contexts that clients keep for each item.
const CONTEXTS_MAX: usize = 3;
/// Pads the items, so that partitions split by size.
const PADDING: usize = 150;

/// A context, and the puts that it covers.
#[derive(Clone, Debug)]
pub struct Seen(Bytes, BTreeSet<u64>);

#[derive(Debug)]
pub enum Call {
    Get(Bytes),
    Page(Box<Page>),
    Write(Bytes),
}

pub fn row_of(table: u64, number: u64) -> Bytes {
    let key = partition_key(&[Part::S(&number.to_string())]);
    row_key(table, token(&key), &key, ITEM_INDEX, &[]).into()
}

fn options(context: Bytes) -> Option<Box<QuorumOptions>> {
    Some(Box::new(QuorumOptions {
        context,
        ..QuorumOptions::default()
    }))
}

impl World {
    /// Starts one random operation.
    pub(super) fn begin_quorum_operation(&mut self) {
        let (at_us, nodes) = (self.at_us, self.nodes.len() as u64);
        let random = &mut self.quorum().random;
        let (node, table) = (1 + random.below(nodes), random.below(TABLES.len() as u64));
        let (age, kind) = (random.below(ACTIVE_ITEMS), random.below(100));
        let (pick, is_blind) = (random.next_u64() as usize, random.chance(400));
        let number = (at_us / ITEM_US + ITEMS - age) % ITEMS;
        let Some(row) = self.quorum_row(node, table as usize, number) else {
            return;
        };
        let is_ending = age == ACTIVE_ITEMS - 1 && !(at_us / ITEM_US).is_multiple_of(3);
        let contexts = self.quorum().contexts.get(&row).map_or(&[][..], |it| it);
        let seen = if is_ending {
            contexts.last().cloned()
        } else {
            contexts.get(pick % contexts.len().max(1)).cloned()
        };
        match (kind, seen) {
            (0..5, _) => self.read_quorum_page(node, &row, pick),
            (50.., _) if is_blind && number % 2 == 1 => {
                self.write_quorum_item(node, &row, is_ending || kind >= 90, None);
            }
            (50.., seen @ Some(_)) => {
                self.write_quorum_item(node, &row, is_ending || kind >= 90, seen);
            }
            _ => self.read_quorum_item(node, &row),
        }
    }

    /// Returns the row of an item, if the node is running and knows the table.
    pub(super) fn quorum_row(&mut self, node: u64, table: usize, number: u64) -> Option<Bytes> {
        let (name, quorum) = TABLES[table];
        let node = self.node(node);
        let table = node.view.state.table_named(ACCOUNT, name);
        let row = row_of(table.filter(|_| node.is_running())?.id, number);
        let items = &mut self.quorum().items;
        items.entry(row.clone()).or_insert(Item::new(quorum));
        Some(row)
    }

    pub(super) fn read_quorum_item(&mut self, node: u64, row: &Bytes) {
        let get = Get {
            table: table_of(row),
            row: row.clone(),
            quorum: options(Bytes::new()),
            ..Get::default()
        };
        self.send_quorum_call(node, Call::Get(row.clone()), Operation::Get(get));
    }

    fn read_quorum_page(&mut self, node: u64, row: &Bytes, pick: usize) {
        let (table, reverse) = (table_of(row), pick.is_multiple_of(2));
        let page = Page {
            table,
            start: if reverse {
                table_start(table)
            } else {
                row.clone()
            },
            end: if reverse {
                [&row[..], &[0]].concat().into()
            } else {
                table_end(table)
            },
            reverse,
            max_bytes: 300 + pick as u64 % 3000,
            ..Page::default()
        };
        self.send_quorum_call(
            node,
            Call::Page(Box::new(page.clone())),
            Operation::Page(page),
        );
    }

    pub(super) fn write_quorum_item(
        &mut self,
        node: u64,
        row: &Bytes,
        is_delete: bool,
        seen: Option<Seen>,
    ) {
        let (sequence, lost) = (self.sequence, self.lost_nodes());
        let state = self.quorum();
        let tag = state.last_token + 1;
        let Some(history) = state.items.get_mut(row) else {
            return;
        };
        let replaces = match &seen {
            Some(Seen(_, tags)) => tags.clone(),
            None if history.quorum.overlaps() && lost < history.quorum.w => {
                history.acknowledged(sequence).map(|(tag, _)| tag).collect()
            }
            None => BTreeSet::new(),
        };
        let write = Write {
            is_delete,
            began: sequence,
            seen: seen.as_ref().map(|Seen(_, tags)| tags.clone()),
            replaces,
            ..Write::default()
        };
        history.writes.insert(tag, write);
        let attributes = [(TAG, tag.to_string()), ("padding", "x".repeat(PADDING))];
        let attributes = attributes.map(|(name, text)| (name.to_owned(), AttributeValue::S(text)));
        let write = ApiWrite {
            table: table_of(row),
            row: row.clone(),
            action: Some(if is_delete {
                Action::Delete(true)
            } else {
                Action::Put(item::encode(&attributes.into()))
            }),
            quorum: seen.and_then(|Seen(context, _)| options(context)),
            ..ApiWrite::default()
        };
        self.send_quorum_call(node, Call::Write(row.clone()), Operation::Write(write));
    }

    fn send_quorum_call(&mut self, node: u64, call: Call, operation: Operation) {
        let (sequence, at_us) = (self.sequence, self.at_us);
        let state = self.quorum();
        state.last_token += 1;
        let token = state.last_token;
        let timeout_us = state.random.between(300_000, 2_500_000);
        let reactor = state.random.below(u64::from(REACTORS)) as u32;
        self.trace.note(at_us, &[91, node, token], || {
            format!("a client asks node {node} ({token}): {operation:?}")
        });
        self.quorum().calls.insert(token, (call, sequence));
        let request = Request {
            token,
            caller: caller(),
            operation,
            deadline_us: self.node(node).clock.mono_us(at_us) + timeout_us,
        };
        self.deliver(node, reactor, Input::Request(request));
    }
}

fn table_of(row: &[u8]) -> u64 {
    row.first_chunk().map_or(0, |id| u64::from_be_bytes(*id))
}

impl Leaderless {
    /// Records and checks the response to a call.
    pub(super) fn on_reply(
        &mut self,
        token: u64,
        result: std::result::Result<Response, Error>,
        (sequence, lost): (u64, u32),
    ) -> Result {
        let Some((call, began)) = self.calls.remove(&token) else {
            return Ok(());
        };
        let is_checked = |item: &&Item| item.quorum.overlaps() && lost < item.quorum.w;
        match (call, result) {
            (Call::Write(row), result) => self.on_written(token, &row, result, (sequence, lost)),
            (_, Err(Error::Unavailable(_) | Error::Throttled(_))) => Ok(()),
            (Call::Get(row), Ok(Response::Get(got))) => {
                let Causality { context, siblings } = *got.causality.unwrap_or_default();
                let items = siblings.iter().filter_map(|it| it.item.as_deref());
                let tags: BTreeSet<u64> = items.map(tag_of).collect();
                self.tally.reads_with_siblings += u64::from(siblings.len() > 1);
                if let Some(item) = self.items.get(&row).filter(is_checked) {
                    item.check_fresh(&tags, began)?;
                    item.check_complete(&tags, began)?;
                    item.check_shown(got.item.as_deref().map(tag_of), began)?;
                    let items = self.items.entry(row.clone());
                    items.and_modify(|item| item.on_read(&tags, sequence));
                }
                self.remember(row, Seen(context, tags));
                Ok(())
            }
            (Call::Page(page), Ok(Response::Rows(rows))) => {
                let paged = page_of(&rows, &page, |rows| read::page(rows, &page));
                let paged = paged.map_err(|error| error.to_string())?;
                let tags: Vec<u64> = paged.items.iter().map(|item| tag_of(item)).collect();
                let rows = match (page.reverse, paged.last, paged.resume_at) {
                    (true, last, boundary) => last.or(boundary).unwrap_or(page.start)..page.end,
                    (false, Some(last), _) => page.start..Bytes::from([&last[..], &[0]].concat()),
                    (false, None, boundary) => page.start..boundary.unwrap_or(page.end),
                };
                let covered = self.items.range(rows).map(|(_, item)| item);
                covered.filter(is_checked).try_for_each(|item| {
                    let shown = tags.iter().find(|tag| item.writes.contains_key(*tag));
                    item.check_shown(shown.copied(), began)
                })
            }
            (call, result) => Err(format!("{call:?} had the result {result:?}")),
        }
    }

    fn on_written(
        &mut self,
        tag: u64,
        row: &Bytes,
        result: std::result::Result<Response, Error>,
        (sequence, lost): (u64, u32),
    ) -> Result {
        let item = self.items.get_mut(row).ok_or("the item is unknown")?;
        let write = item.writes.get_mut(&tag).ok_or("the write is unknown")?;
        match result {
            Ok(Response::Write(written)) => {
                write.fate = Fate::Acknowledged(sequence);
                let tags = (!write.is_delete).then_some(tag).into_iter().collect();
                item.check_quorums(&super::history::members_of(&self.view, row), lost)?;
                self.acknowledged.insert(table_of(row), sequence);
                if let Some(causality) = written.causality {
                    self.remember(row.clone(), Seen(causality.context, tags));
                }
            }
            Err(Error::OutcomeUnknown(_)) => {}
            Err(_) if write.dots.is_empty() => write.fate = Fate::Rejected,
            other => return Err(format!("write {tag} is stored, but returned {other:?}")),
        }
        Ok(())
    }

    fn remember(&mut self, row: Bytes, seen: Seen) {
        let contexts = self.contexts.entry(row).or_default();
        contexts.push(seen);
        contexts.drain(..contexts.len().saturating_sub(CONTEXTS_MAX));
    }
}
