//! The network between regions. Like the runtime, it gives each request a response or an error
//! within the timeout. A request may also arrive a second time, many seconds later.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::reactor::Input;
use kv_core::regions::REQUEST_TIMEOUT_US;
use kv_core::regions::wire::{self, Request, Response, RowBatch};
use kv_model::encoding::record::Record;
use kv_model::encoding::version::Version;

use super::script::{Cut, Script, Traffic};
use super::versions::name_of;
use super::{Globe, LINKS_HEAL_US, NAMES, Place, SECOND, STEP_US};
use crate::node::REACTORS;

/// The longest delay in one direction, in µs.
const DELAY_US: u64 = 120_000;
/// The longest delay of a duplicate, in µs. It is long enough for a tombstone to be purged.
const DUPLICATE_US: u64 = 25 * SECOND;
/// The token of a duplicate, whose response is dropped.
const DUPLICATE: u64 = 0;

#[derive(Debug)]
enum Message {
    Request {
        call: u64,
        from: usize,
        to: usize,
        payload: Bytes,
    },
    Response {
        call: u64,
        result: Result<Bytes, String>,
    },
}

#[derive(Debug)]
pub struct Links {
    pub cuts: Vec<Cut>,
    /// By time of arrival and order of sending.
    messages: BTreeMap<(u64, u64), Message>,
    /// The requests without a result: their region, their reactor and their token.
    calls: BTreeMap<u64, (usize, Place, u64)>,
    /// The batches of the requests without a result.
    batches: BTreeMap<u64, RowBatch>,
    /// The versions that were acknowledged but never delivered, with their destination and key.
    lost: BTreeSet<(usize, Bytes, Version)>,
    next: u64,
    last_duplicate_us: u64,
    now_us: u64,
}

impl Links {
    pub fn new(script: &Script) -> Links {
        Links {
            cuts: script.cuts.clone(),
            messages: BTreeMap::new(),
            calls: BTreeMap::new(),
            batches: BTreeMap::new(),
            lost: BTreeSet::new(),
            next: 0,
            last_duplicate_us: 0,
            now_us: 0,
        }
    }

    pub fn is_free_of_duplicates(&self) -> bool {
        self.now_us > self.last_duplicate_us + SECOND
    }

    /// Drops the responses to the open requests of a region.
    pub fn forget_calls_of(&mut self, index: usize) {
        self.calls.retain(|_, (from, ..)| *from != index);
    }

    fn push(&mut self, after_us: u64, message: Message) {
        self.next += 1;
        self.messages
            .insert((self.now_us + after_us, self.next), message);
    }

    fn fail(&mut self, after_us: u64, call: u64, why: &str) {
        let result = Err(why.to_owned());
        self.push(after_us, Message::Response { call, result });
    }

    fn is_cut(&self, from: usize, to: usize, request: &Request) -> bool {
        self.cuts.iter().any(|cut| {
            let is_affected = match cut.traffic {
                Traffic::All => true,
                Traffic::Heartbeats => matches!(request, Request::Status(_)),
                Traffic::Rows => matches!(request, Request::Rows(_)),
            };
            is_affected
                && (cut.from, cut.to) == (from, to)
                && (cut.start_us..cut.end_us).contains(&self.now_us)
        })
    }
}

fn records(batch: &RowBatch) -> impl Iterator<Item = Record<'_>> {
    let rows = batch.rows.iter();
    rows.map(|row| Record::parse(&row.value).expect("a batch holds records"))
}

impl Globe {
    fn delay_us(&mut self) -> u64 {
        self.random.between(STEP_US, DELAY_US)
    }

    pub(super) fn send_request(
        &mut self,
        from: usize,
        place: Place,
        token: u64,
        region: &str,
        payload: Bytes,
    ) -> Result<(), String> {
        let to = NAMES.iter().position(|name| *name == region);
        let to = to.ok_or_else(|| format!("a request is for the unknown region {region}"))?;
        let (request, _) =
            wire::decode_request(payload.clone()).map_err(|failure| failure.message)?;
        let batch = match &request {
            Request::Rows(batch) => Some(batch),
            _ => None,
        };
        let feed = batch.filter(|batch| !batch.is_scan);
        // Otherwise the traffic would grow with the square of the number of regions.
        if feed.is_some_and(|feed| records(feed).any(|r| r.version().member != feed.address.from)) {
            return Err(format!("a feed of {} echoes another region", NAMES[from]));
        }
        self.links.next += 1;
        let (call, delay_us) = (self.links.next, self.delay_us());
        self.links.calls.insert(call, (from, place, token));
        self.links
            .batches
            .extend(batch.map(|batch| (call, batch.clone())));
        self.links.fail(REQUEST_TIMEOUT_US, call, "timed out");
        let has_faults = self.at_us < LINKS_HEAL_US;
        let message = |call| Message::Request {
            call,
            from,
            to,
            payload: payload.clone(),
        };
        // A comparison restores a missing item, so it cannot repair a lost delete.
        let can_lose = feed.is_some_and(|feed| records(feed).all(|record| !record.tombstone));
        if self.links.is_cut(from, to, &request) {
            if self.random.chance(850) {
                self.links.fail(delay_us, call, "connection refused");
            }
        } else if has_faults && can_lose && self.script.loses_batches && self.random.chance(100) {
            let rows = feed
                .into_iter()
                .flat_map(|feed| feed.rows.iter().zip(records(feed)));
            let versions = rows.map(|(row, record)| (to, row.key.clone(), record.version()));
            self.links.lost.extend(versions);
            let result = Ok(wire::encode_response(Response::Done(0)));
            self.links
                .push(delay_us, Message::Response { call, result });
        } else {
            self.links.push(delay_us, message(call));
            if has_faults && batch.is_some() && self.random.chance(100) {
                let after_us = self.random.below(DUPLICATE_US);
                let last_us = self.links.last_duplicate_us.max(self.at_us + after_us);
                self.links.last_duplicate_us = last_us;
                self.links.push(after_us, message(DUPLICATE));
            }
        }
        Ok(())
    }

    /// Checks that a region acknowledges only versions that it has, or has superseded.
    fn check_acknowledged(&self, index: usize, batch: &RowBatch) -> Result<(), String> {
        let region = &self.regions[index];
        let global = region.global().filter(|g| g.member == batch.address.to);
        let Some((table, global)) = region.table().zip(global) else {
            return Ok(());
        };
        for (row, record) in batch.rows.iter().zip(records(batch)) {
            let rank = record.rank();
            // The horizon passes a lost version. Only a repair can then write it to an absent row,
            // and its expiry finds nothing to delete there.
            let was_lost = (self.links.lost).contains(&(index, row.key.clone(), rank.version));
            if was_lost && batch.repair_horizon == 0 && rank.version.clock <= global.horizon {
                continue;
            }
            let latest = self.versions.latest(index, table.id, &row.key);
            if latest.map_or(rank.version.clock > global.horizon, |latest| latest < rank) {
                let (name, item) = (NAMES[index], name_of(&row.key));
                return Err(format!("region {name} has dropped {rank:?} of {item}"));
            }
        }
        Ok(())
    }

    pub(super) fn send_response(
        &mut self,
        index: usize,
        call: u64,
        payload: Bytes,
    ) -> Result<(), String> {
        if let Some(batch) = self.links.batches.get(&call)
            && !self.is_rolled_back
            && wire::decode_response(payload.clone()).is_ok()
        {
            self.check_acknowledged(index, batch)?;
        }
        let result = if self.at_us < LINKS_HEAL_US && self.random.chance(10) {
            Err("connection reset".to_owned())
        } else {
            Ok(payload)
        };
        let delay_us = self.delay_us();
        self.links
            .push(delay_us, Message::Response { call, result });
        Ok(())
    }

    pub(super) fn deliver_messages(&mut self) {
        self.links.now_us = self.at_us;
        while let Some(entry) = self.links.messages.first_entry()
            && entry.key().0 <= self.at_us
        {
            match entry.remove() {
                Message::Request {
                    call,
                    from,
                    to,
                    payload,
                } => self.deliver_request(call, from, to, payload),
                Message::Response { call, result } => {
                    self.links.batches.remove(&call);
                    if let Some((from, place, token)) = self.links.calls.remove(&call) {
                        self.regions[from].deliver(place, Input::RegionResponse { token, result });
                    }
                }
            }
        }
    }

    /// Delivers a request as a load balancer would: to any node that seems to be running.
    fn deliver_request(&mut self, call: u64, from: usize, to: usize, payload: Bytes) {
        let region = &mut self.regions[to];
        let Some(node) = (0..4).find_map(|_| region.pick_node(&mut self.random)) else {
            return self.links.fail(STEP_US, call, "connection refused");
        };
        let input = Input::RegionRequest {
            token: call,
            region: NAMES[from].to_owned(),
            payload,
        };
        let reactor = self.random.below(u64::from(REACTORS)) as u32;
        region.world.deliver(node, reactor, input);
    }
}
