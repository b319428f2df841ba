//! The single-item workload: the requests of clients and the recording of their results.
//!
//! There are few items, so that clients contend for them. Every write returns the old or new value,
//! which the checker relies on. Each client has one operation in flight. If its node crashes, or
//! its deadline passes after it was proposed, the operation stays open until the end of the
//! history.
//!
//! Some clients are pinned to one node and only issue reads that this node can serve locally, so
//! they keep reading from a leader that is cut off. A partition may also receive no writes for a
//! while, so that a follower that was disconnected misses no entries and can be elected.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::api::{
    self, Action, Consistency, Error, Expression, Get, IdempotencyKey, Operation, Response,
    ReturnValues, Write,
};
use kv_core::ids::GroupId;
use kv_core::meta::View;
use kv_core::reactor::BELOW_FLOOR;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::{AttributeValue, Number};

use super::history::{Call, Item, NEVER, Op, Outcome};
use super::random::Random;
use super::schedule::FAULTS_END_US;

/// The initial number of partitions of the checked table.
pub const PARTITIONS: u32 = 3;
const KEYS_PER_PARTITION: usize = 2;
pub const ACCOUNT: &str = "simulation";
pub const TABLE: &str = "checked";
/// The TTL attribute of the churn table.
pub const EXPIRY: &str = "at";
/// A table that is created and deleted repeatedly.
pub const CHURN: &str = "churn";

/// The client of the operations in a burst. It starts no operation when one of them ends.
pub const BURST_CLIENT: usize = usize::MAX;

/// An item that clients contend for.
#[derive(Clone, Debug)]
pub struct Key {
    pub name: String,
    /// The row key without the table ID.
    tail: Bytes,
    pub partition: usize,
}

impl Key {
    pub fn row(&self, table: u64) -> Bytes {
        [&table.to_be_bytes()[..], &self.tail].concat().into()
    }
}

/// The path that an operation takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A request to a gateway.
    Request,
    /// A local read through the read delegate, which bypasses the reactor.
    Local,
    /// An eventually consistent read.
    Eventual,
}

/// An operation in flight.
#[derive(Clone, Debug)]
pub struct Open {
    pub client: usize,
    pub key: usize,
    pub op: Op,
    pub mode: Mode,
    pub invoked: u64,
    pub node: u64,
    /// Set if the client acts as a proxy, which can send a write through a second node.
    pub idempotency_key: Option<IdempotencyKey>,
}

/// The number of operations with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub writes: u64,
    pub conditions_failed: u64,
    pub unknown: u64,
    pub unavailable: u64,
    pub reads: u64,
    pub local_reads: u64,
    pub eventual_reads: u64,
}

/// The result of a completed operation, as the invariants need it.
#[derive(Debug)]
pub enum Ended {
    /// A write of this version was acknowledged.
    Acknowledged {
        key: usize,
        version: u64,
    },
    Read {
        key: usize,
    },
    Nothing,
    /// The response is invalid for this request.
    Wrong(String),
}

#[derive(Debug)]
pub struct Workload {
    random: Random,
    pub keys: Vec<Key>,
    pub clients: usize,
    /// The number of initial nodes. One client is pinned to each.
    nodes: u64,
    /// Whether each partition receives no writes until `phase_ends_us`.
    quiet: [bool; PARTITIONS as usize],
    phase_ends_us: u64,
    pub histories: Vec<Vec<Call>>,
    pub eventual: Vec<(usize, Item, u64)>,
    pub open: BTreeMap<u64, Open>,
    next_token: u64,
    next_tag: u64,
    /// The last tag that a client saw, by key. Conditions use it so that they sometimes hold.
    last_tag: Vec<u64>,
    pub tally: Tally,
    /// The acknowledged versions and their row keys, by group.
    pub acknowledged: BTreeMap<GroupId, BTreeMap<u64, Bytes>>,
}

impl Workload {
    pub fn new(nodes: u64, mut random: Random) -> Workload {
        let keys = keys();
        let clients = (nodes + 4 + random.below(5)) as usize;
        Workload {
            random,
            clients,
            nodes,
            quiet: Default::default(),
            phase_ends_us: 0,
            histories: vec![Vec::new(); keys.len()],
            eventual: Vec::new(),
            open: BTreeMap::new(),
            next_token: 0,
            next_tag: 0,
            last_tag: vec![0; keys.len()],
            tally: Tally::default(),
            acknowledged: BTreeMap::new(),
            keys,
        }
    }

    /// Returns the node that a client is pinned to, if any.
    pub fn pinned_node(&self, client: usize) -> Option<u64> {
        let index = client as u64;
        (index < self.nodes).then(|| index + 1)
    }

    /// Iterates over all keys, starting at a random one.
    pub fn keys_from_random_start(&mut self) -> impl Iterator<Item = usize> + use<> {
        let keys = self.keys.len();
        let first = self.random.below(keys as u64) as usize;
        (first..keys).chain(0..first)
    }

    /// Begins a pinned client's local read, and returns its request token.
    pub fn begin_read(&mut self, client: usize, key: usize, node: u64, invoked: u64) -> u64 {
        let (op, mode) = (Op::Read, Mode::Local);
        self.next_token += 1;
        self.open.insert(
            self.next_token,
            Open {
                client,
                key,
                op,
                mode,
                invoked,
                node,
                idempotency_key: None,
            },
        );
        self.next_token
    }

    /// Chooses every few seconds which partitions receive no writes.
    pub fn update_quiet_partitions(&mut self, at_us: u64) {
        if at_us < self.phase_ends_us {
            return;
        }
        self.phase_ends_us = at_us + self.random.between(2_000_000, 6_000_000);
        for quiet in &mut self.quiet {
            *quiet = at_us < FAULTS_END_US && self.random.chance(300);
        }
    }

    /// Begins a random operation of a client on a node.
    pub fn begin(&mut self, client: usize, node: u64, invoked: u64) -> (u64, Open) {
        let key = self.random.below(self.keys.len() as u64) as usize;
        self.begin_on(key, client, node, invoked)
    }

    /// Begins a random operation on the item `key`.
    pub fn begin_on(&mut self, key: usize, client: usize, node: u64, invoked: u64) -> (u64, Open) {
        self.next_tag += 1;
        let tag = self.next_tag;
        let op = match self.random.below(100) {
            _ if self.quiet[self.keys[key].partition] => Op::Read,
            0..14 => Op::Put { tag },
            14..24 => Op::PutIfAbsent { tag },
            24..36 => Op::PutIfTag {
                tag,
                expected: self.last_tag[key],
            },
            36..58 => Op::Add {
                delta: 1 + self.random.below(1 << 20),
            },
            58..64 => Op::Delete,
            _ => Op::Read,
        };
        let mode = match op {
            Op::Read => *self
                .random
                .pick(&[Mode::Request, Mode::Local, Mode::Local, Mode::Eventual])
                .unwrap_or(&Mode::Request),
            _ => Mode::Request,
        };
        self.next_token += 1;
        let open = Open {
            client,
            key,
            op,
            mode,
            invoked,
            node,
            idempotency_key: None,
        };
        self.open.insert(self.next_token, open.clone());
        (self.next_token, open)
    }

    pub fn row(&self, key: usize, table: u64) -> Bytes {
        self.keys[key].row(table)
    }

    /// Builds the request for a gateway.
    pub fn operation(&self, open: &Open, table: u64) -> Operation {
        let row = self.row(open.key, table);
        let name = AttributeValue::S(self.keys[open.key].name.clone());
        let key = encode([("pk", name.clone())]);
        let put = |tag: u64| {
            Action::Put(encode([
                ("pk", name.clone()),
                ("tag1", number(tag)),
                ("count1", number(0)),
            ]))
        };
        let expression = |text: &str, values: Bytes| Expression {
            text: text.to_owned(),
            names: BTreeMap::new(),
            values,
        };
        let (action, condition, returns) = match open.op {
            Op::Read => {
                let consistency = if open.mode == Mode::Eventual {
                    Consistency::Eventual
                } else {
                    Consistency::Strong
                };
                return Operation::Get(Get {
                    table,
                    row,
                    consistency: consistency as i32,
                    ..Default::default()
                });
            }
            Op::Put { tag } => (put(tag), None, ReturnValues::AllOld),
            Op::PutIfAbsent { tag } => (
                put(tag),
                Some(expression("attribute_not_exists(pk)", Bytes::new())),
                ReturnValues::AllOld,
            ),
            Op::PutIfTag { tag, expected } => (
                put(tag),
                Some(expression(
                    "tag1 = :tag",
                    encode([(":tag", number(expected))]),
                )),
                ReturnValues::AllOld,
            ),
            Op::Add { delta } => (
                Action::Update(expression(
                    "ADD count1 :delta",
                    encode([(":delta", number(delta))]),
                )),
                None,
                ReturnValues::AllNew,
            ),
            Op::Delete => (Action::Delete(true), None, ReturnValues::AllOld),
        };
        Operation::Write(Write {
            table,
            row,
            key,
            condition,
            returns: returns as i32,
            return_on_failure: true,
            action: Some(action),
            ..Default::default()
        })
    }

    /// Records the result of a local read.
    pub fn on_local_read(&mut self, token: u64, found: Option<&[u8]>, now: u64) -> Ended {
        let Some(open) = self.open.remove(&token) else {
            return Ended::Nothing;
        };
        match decode(found) {
            Ok(seen) => self.ended_read(&open, seen, now),
            Err(error) => Ended::Wrong(error),
        }
    }

    /// Records the response of a gateway.
    pub fn on_reply(
        &mut self,
        token: u64,
        result: Result<Response, Error>,
        view: &View,
        table: u64,
        now: u64,
    ) -> Ended {
        let Some(open) = self.open.remove(&token) else {
            return Ended::Nothing;
        };
        let seen = |item: &Option<Bytes>| decode(item.as_deref());
        let outcome = match (&result, open.op) {
            (Ok(Response::Get(got)), Op::Read) => {
                return match seen(&got.item) {
                    Ok(seen) => self.ended_read(&open, seen, now),
                    Err(error) => Ended::Wrong(error),
                };
            }
            (Ok(Response::Write(written)), Op::Add { .. }) => {
                seen(&written.attributes).map(Outcome::After)
            }
            (Ok(Response::Write(written)), op) if op != Op::Read => {
                seen(&written.attributes).map(Outcome::Before)
            }
            (
                Err(Error::ConditionFailed { item }),
                Op::PutIfAbsent { .. } | Op::PutIfTag { .. },
            ) => seen(item).map(Outcome::ConditionFailed),
            (Err(Error::OutcomeUnknown(why)), op) if op != Op::Read && why != BELOW_FLOOR => {
                Ok(Outcome::Unknown)
            }
            (Err(Error::Unavailable(_) | Error::Throttled(_) | Error::ThrottledBy(_)), _) => {
                self.tally.unavailable += 1;
                return Ended::Nothing;
            }
            _ => Err(format!(
                "{:?} got the unexpected response {result:?}",
                open.op
            )),
        };
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => return Ended::Wrong(error),
        };
        self.ended_write(&open, outcome, now);
        match result {
            Ok(Response::Write(written)) => {
                let row = self.row(open.key, table);
                if let Some(route) = view.route(&row) {
                    self.acknowledged
                        .entry(route.group.group())
                        .or_default()
                        .insert(written.version, row);
                }
                Ended::Acknowledged {
                    key: open.key,
                    version: written.version,
                }
            }
            _ => Ended::Nothing,
        }
    }

    fn ended_read(&mut self, open: &Open, seen: Item, now: u64) -> Ended {
        self.note_tag(open.key, seen);
        if open.mode == Mode::Eventual {
            self.tally.eventual_reads += 1;
            self.eventual.push((open.key, seen, now));
            return Ended::Nothing;
        }
        self.tally.reads += 1;
        self.tally.local_reads += u64::from(open.mode == Mode::Local);
        self.histories[open.key].push(Call {
            op: Op::Read,
            outcome: Outcome::Before(seen),
            invoked: open.invoked,
            returned: now,
        });
        Ended::Read { key: open.key }
    }

    fn ended_write(&mut self, open: &Open, outcome: Outcome, now: u64) {
        let returned = if outcome == Outcome::Unknown {
            NEVER
        } else {
            now
        };
        match outcome {
            Outcome::Unknown => self.tally.unknown += 1,
            Outcome::ConditionFailed(item) => {
                self.tally.conditions_failed += 1;
                self.note_tag(open.key, item);
            }
            Outcome::After(item) => {
                self.tally.writes += 1;
                self.note_tag(open.key, item);
            }
            Outcome::Before(_) => {
                self.tally.writes += 1;
                self.note_tag(open.key, open.op.apply(None).flatten());
            }
        }
        self.histories[open.key].push(Call {
            op: open.op,
            outcome,
            invoked: open.invoked,
            returned,
        });
    }

    fn note_tag(&mut self, key: usize, item: Item) {
        if let Some((tag, _)) = item {
            self.last_tag[key] = tag;
        }
    }

    /// Abandons an operation that will get no response, and returns its client.
    pub fn abandon(&mut self, token: u64) -> Option<usize> {
        let open = self.open.remove(&token)?;
        if open.op != Op::Read {
            self.ended_write(&open, Outcome::Unknown, NEVER);
        }
        Some(open.client)
    }

    /// Returns writes for the churn table, whose results are not checked. The first puts an expired
    /// item. Half of the time, a second one replaces it with an item that never expires.
    pub fn churn_writes(&mut self, table: u64, now_s: u64) -> Vec<Operation> {
        self.next_tag += 1;
        let row = self.row(self.next_tag as usize % self.keys.len(), table);
        let pk = || ("pk", number(self.next_tag));
        // The item has expired according to every clock, however skewed.
        let expired = encode([pk(), (EXPIRY, number(now_s.saturating_sub(10_000)))]);
        let mut items = vec![expired];
        match self.next_tag % 4 {
            0 => items.push(encode([pk()])),
            2 => items.push(encode([pk(), (EXPIRY, number(crate::clock::FAR_FUTURE_S))])),
            _ => {}
        }
        let writes = items.into_iter().map(|item| {
            Operation::Write(Write {
                table,
                row: row.clone(),
                key: item.clone(),
                action: Some(Action::Put(item)),
                ..Default::default()
            })
        });
        writes.collect()
    }
}

/// Returns a write to the item whose partition key is `name`. `action` receives the item's key.
pub fn write_to(table: u64, name: String, action: impl FnOnce(kv_model::Item) -> Action) -> Write {
    let hash = partition_key(&[Part::S(&name)]);
    let key: kv_model::Item = [("pk".to_owned(), AttributeValue::S(name))].into();
    Write {
        table,
        row: row_key(table, token(&hash), &hash, ITEM_INDEX, &[]).into(),
        key: item::encode(&key),
        action: Some(action(key)),
        ..Default::default()
    }
}

pub fn caller() -> api::Caller {
    api::Caller {
        principal: "client".to_owned(),
        account: ACCOUNT.to_owned(),
        ..Default::default()
    }
}

pub(super) fn number(value: u64) -> AttributeValue {
    AttributeValue::N(Number::from(value))
}

fn encode<const N: usize>(attributes: [(&str, AttributeValue); N]) -> Bytes {
    item::encode(
        &attributes
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    )
}

fn decode(bytes: Option<&[u8]>) -> Result<Item, String> {
    let Some(bytes) = bytes else { return Ok(None) };
    let item = item::decode(bytes).map_err(|error| error.to_string())?;
    let count = |name: &str| match item.get(name) {
        Some(AttributeValue::N(number)) => number
            .to_string()
            .parse::<u64>()
            .map_err(|error| error.to_string()),
        None => Ok(0),
        Some(other) => Err(format!("{name} is {other:?}")),
    };
    Ok(Some((count("tag1")?, count("count1")?)))
}

/// Generates keys whose tokens are spread evenly over the partitions.
pub fn keys() -> Vec<Key> {
    let mut keys: Vec<Key> = Vec::new();
    let mut n = 0;
    while keys.len() < PARTITIONS as usize * KEYS_PER_PARTITION {
        n += 1;
        let name = format!("item-{n}");
        let encoded = partition_key(&[Part::S(&name)]);
        let token = token(&encoded);
        let partition = (token / (u128::MAX / u128::from(PARTITIONS) + 1)) as usize;
        if keys.iter().filter(|k| k.partition == partition).count() < KEYS_PER_PARTITION {
            let tail = row_key(0, token, &encoded, ITEM_INDEX, &[])[8..]
                .to_vec()
                .into();
            keys.push(Key {
                name,
                tail,
                partition,
            });
        }
    }
    keys
}
