//! Writes the rows that peers send, and computes the digests that they compare.
//!
//! Any node accepts a batch and routes each row through its gateway, so regions split their tables
//! independently. Only a limited number of rows is in the gateway at a time, so that a peer that
//! catches up does not fill the queues that clients need.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::conflicts::ConflictLog;
use super::jobs::{is_compared, items_of, successor};
use super::validate::is_valid_row;
use super::wire::{Digest, Failure, RangeDigest, Response, RowBatch, local_row};
use super::{RESPONSE_TIMEOUT_US, caller, next_token, peer_bytes_max, respond};
use crate::admission::{Charge, Usage};
use crate::api::regions::Replicate;
use crate::api::{
    self, Action, Consistency, Error, Operation, RowSource, Rows, RowsResponse, Write,
};
use crate::context::Context;
use crate::context::io::Request;
use crate::context::outbox::Outbox;
use crate::gateway::Requester;
use crate::meta::state::table_end;
use crate::partition::replicated::Findings;
use crate::stored::{self, Undecodable};

/// The maximum number and size, in bytes, of the operations that a reactor has in its gateway.
const IN_FLIGHT_MAX: usize = 1024;
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// The memory of a queued row beyond its encoding, in bytes.
const ROW_OVERHEAD_BYTES: usize = 512;
/// A range that takes more reads than this counts as different.
const DIGEST_READS_MAX: u32 = 64;

/// What a reactor has received from one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerCounts {
    /// Versions that were concurrent with the stored one. One that loses counts again if it is sent
    /// again.
    pub conflicts: u64,
    /// Items that a comparison has repaired.
    pub divergent_items: u64,
    /// Items in the ranges that a comparison has found to be equal.
    pub matched_items: u64,
    pub rows_received: u64,
}

/// A peer's request without a response.
#[derive(Debug)]
struct Incoming {
    token: u64,
    region: String,
    table: u64,
    deadline_us: u64,
    /// The number of operations that have not succeeded yet.
    left: usize,
    comparison: Option<Comparison>,
    _memory: Charge,
}

#[derive(Debug)]
struct Comparison {
    range: RangeDigest,
    end: Bytes,
    digest: Digest,
    /// The number of items in the digest.
    items: u64,
    reads: u32,
}

/// An operation, and the number of its request.
type Step = (u64, Operation);

#[derive(Debug, Default)]
pub(super) struct Receiver {
    /// By number, and so in the order of their deadlines.
    requests: BTreeMap<u64, Incoming>,
    /// The memory of the requests, by region.
    memory: BTreeMap<String, Usage>,
    /// The steps of feeds, and then those of scans.
    queues: [VecDeque<Step>; 2],
    /// The steps that are repeated at the next tick, such as writes to rows with an intent.
    retries: Vec<Step>,
    in_flight: BTreeMap<u64, (Step, Charge)>,
    in_flight_bytes: Usage,
    conflicts: ConflictLog,
    pub counts: BTreeMap<String, PeerCounts>,
}

impl Receiver {
    pub fn is_waiting(&self, token: u64) -> bool {
        self.in_flight.contains_key(&token)
    }

    pub fn tick(&mut self, cx: &mut Context) {
        while let Some((&number, request)) = self.requests.first_key_value()
            && request.deadline_us <= cx.now.mono_us
        {
            self.finish(
                &mut cx.outbox,
                number,
                Response::Failure(Failure::refusal()),
            );
        }
        for queue in &mut self.queues {
            queue.retain(|(number, _)| self.requests.contains_key(number));
        }
        self.queues[0].extend(self.retries.drain(..));
        self.pump(cx);
    }

    fn admit(
        &mut self,
        cx: &mut Context,
        token: u64,
        region: String,
        table: u64,
        left: usize,
        bytes: usize,
    ) -> Result<u64, Failure> {
        let bytes = bytes + left * ROW_OVERHEAD_BYTES;
        let memory = self.memory.entry(region.clone()).or_default();
        if memory.bytes() >= peer_bytes_max(cx) {
            return Err(Failure::busy());
        }
        let number = next_token(&mut cx.outbox);
        let request = Incoming {
            token,
            region,
            table,
            deadline_us: cx.now.mono_us + RESPONSE_TIMEOUT_US,
            left,
            comparison: None,
            _memory: memory.charge(bytes),
        };
        self.requests.insert(number, request);
        Ok(number)
    }

    pub fn on_rows(
        &mut self,
        cx: &mut Context,
        token: u64,
        region: String,
        batch: RowBatch,
        bytes: usize,
    ) -> Result<(), Failure> {
        let table = batch.address.authorize(&cx.view.state, &region)?;

        // Scans leave half of the memory to feeds.
        let used = self.memory.get(&region).map_or(0, Usage::bytes);
        if batch.is_scan && used >= peer_bytes_max(cx) / 2 {
            return Err(Failure::busy());
        }
        let is_valid = |row: &api::Row| {
            is_valid_row(table, &local_row(0, &row.key), &row.value, cx.now.wall_ms)
        };
        if batch.rows.is_empty() || !batch.rows.iter().all(is_valid) {
            return Err(Failure::new("a batch has a malformed row"));
        }
        let table = table.id;
        let number = self.admit(cx, token, region, table, batch.rows.len(), bytes)?;
        let writes = batch.rows.into_iter().map(|row| Write {
            table,
            row: local_row(table, &row.key),
            action: Some(Action::Replicate(Replicate {
                sender: batch.address.from,
                record: Some(row.value),
                repair_horizon: batch.repair_horizon,
            })),
            ..Default::default()
        });
        let steps = writes.map(|write| (number, Operation::Write(write)));
        self.queues[usize::from(batch.is_scan)].extend(steps);
        self.pump(cx);
        Ok(())
    }

    pub fn on_compare(
        &mut self,
        cx: &mut Context,
        token: u64,
        region: String,
        range: RangeDigest,
        bytes: usize,
    ) -> Result<(), Failure> {
        let table = range.address.authorize(&cx.view.state, &region)?.id;
        let bytes = bytes + cx.config.tuning.regions.page_bytes as usize;
        let number = self.admit(cx, token, region, table, 1, bytes)?;
        let start = local_row(table, &range.start);
        let end = if range.end.is_empty() {
            table_end(table)
        } else {
            local_row(table, &range.end)
        };
        if let Some(request) = self.requests.get_mut(&number) {
            request.comparison = Some(Comparison {
                range,
                end,
                digest: Digest::default(),
                items: 0,
                reads: 0,
            });
        }
        self.continue_comparison(cx, number, start);
        self.pump(cx);
        Ok(())
    }

    /// Reads a compared range from `start` on, or responds if nothing is left. A split during the
    /// reads can at worst make equal ranges differ.
    fn continue_comparison(&mut self, cx: &mut Context, number: u64, start: Bytes) {
        let request = self.requests.get_mut(&number);
        let Some(comparison) = request.and_then(|request| request.comparison.as_mut()) else {
            return;
        };
        comparison.reads += 1;
        let route = cx.view.route(&start);
        match route.filter(|_| start < comparison.end && comparison.reads <= DIGEST_READS_MAX) {
            Some(route) => {
                let rows = Rows {
                    group: route.group.id,
                    source: RowSource::Data as i32,
                    start,
                    end: (&comparison.end).min(&route.group.end).clone(),
                    max_bytes: cx.config.tuning.regions.page_bytes,
                    consistency: Consistency::Strong as i32,
                    ..Default::default()
                };
                self.queues[1].push_back((number, Operation::Rows(rows)));
            }
            None if start >= comparison.end && comparison.digest.0 == comparison.range.digest => {
                let items = comparison.items;
                if let Some(request) = self.requests.get(&number) {
                    let counts = self.counts.entry(request.region.clone()).or_default();
                    counts.matched_items += items;
                }
                self.finish(&mut cx.outbox, number, Response::Done(0));
            }
            None => self.finish(&mut cx.outbox, number, Response::Differs(true)),
        }
    }

    fn on_page(&mut self, cx: &mut Context, number: u64, asked: &Rows, page: &RowsResponse) {
        let items = match items_of(&page.rows) {
            Ok(items) => items,
            Err(error) => return self.fail(cx, number, &error),
        };
        let request = self.requests.get_mut(&number);
        let Some(comparison) = request.and_then(|request| request.comparison.as_mut()) else {
            return;
        };
        for (row, record) in items {
            if is_compared(&record, comparison.range.horizon) {
                comparison.digest.add_item(&row.key, record.version());
                comparison.items += 1;
            }
        }
        let next = page.last.as_deref().map_or(asked.end.clone(), successor);
        self.continue_comparison(cx, number, next);
    }

    /// Passes queued steps to the gateway, up to the limits.
    fn pump(&mut self, cx: &mut Context) {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && self.in_flight_bytes.bytes() < IN_FLIGHT_BYTES_MAX
            && let Some(step) = self.queues.iter_mut().find_map(VecDeque::pop_front)
        {
            let Some(deadline_us) = self.requests.get(&step.0).map(|r| r.deadline_us) else {
                continue;
            };
            let token = next_token(&mut cx.outbox);
            let request = Request {
                token,
                caller: caller(),
                operation: step.1.clone(),
                deadline_us,
            };
            match cx.start_request(Requester::Regions, request, None) {
                Some(result) => self.on_result(cx, step, result),
                None => {
                    let memory = self.in_flight_bytes.charge(step.1.encoded_len());
                    self.in_flight.insert(token, (step, memory));
                }
            }
        }
    }

    pub fn on_response(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<api::Response, Error>,
    ) {
        if let Some((step, memory)) = self.in_flight.remove(&token) {
            drop(memory);
            self.on_result(cx, step, result);
            self.pump(cx);
        }
    }

    fn on_result(&mut self, cx: &mut Context, step: Step, result: Result<api::Response, Error>) {
        let number = step.0;
        match (&step.1, result) {
            (Operation::Rows(asked), Ok(api::Response::Rows(page))) => {
                self.on_page(cx, number, asked, &page);
            }
            (Operation::Write(write), Ok(api::Response::Write(written))) => {
                // A write without findings omits them.
                let findings = written.attributes.unwrap_or_default();
                match stored::message("the findings of a replicated write", findings) {
                    Ok(findings) => self.on_written(cx, number, &write.row, &findings),
                    Err(error) => self.fail(cx, number, &error),
                }
            }
            (_, Err(error @ (Error::Validation(_) | Error::TableNotFound(_)))) => {
                let failure = Failure::new(error.to_string());
                self.finish(&mut cx.outbox, number, Response::Failure(failure));
            }
            _ => self.retries.push(step),
        }
    }

    fn on_written(&mut self, cx: &mut Context, number: u64, row: &Bytes, findings: &Findings) {
        let Some(request) = self.requests.get_mut(&number) else {
            return;
        };
        if !self.counts.contains_key(&request.region) {
            (self.counts).insert(request.region.clone(), PeerCounts::default());
        }
        if let Some(counts) = self.counts.get_mut(&request.region) {
            counts.rows_received += 1;
            counts.conflicts += u64::from(findings.loser.is_some());
            counts.divergent_items += u64::from(findings.was_divergent);
        }
        self.conflicts.record(cx, request.table, row, findings);
        request.left -= 1;
        if request.left == 0 {
            self.finish(&mut cx.outbox, number, Response::Done(0));
        }
    }

    /// Fails a request because of a partition's response, which may have come from another node.
    fn fail(&mut self, cx: &mut Context, number: u64, error: &Undecodable) {
        if let Some(request) = self.requests.get(&number) {
            cx.report_undecodable(request.table, error);
        }
        self.finish(
            &mut cx.outbox,
            number,
            Response::Failure(Failure::new(error.to_string())),
        );
    }

    fn finish(&mut self, outbox: &mut Outbox, number: u64, response: Response) {
        if let Some(request) = self.requests.remove(&number) {
            respond(outbox, request.token, response);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::io::Output;
    use crate::reactor::fixtures::{config, has_reported_undecodable};
    use crate::regions::wire::decode_response;
    use crate::stored::fixtures::{GARBAGE, bad_rows, item_row};
    use crate::time::Now;

    /// Whether a peer's request fails, and is reported, if a partition responds like this.
    fn fails(operation: Operation, response: api::Response) -> bool {
        let (cx, mut receiver) = (
            &mut Context::new(config(), Now::default()),
            Receiver::default(),
        );
        let number = receiver.admit(cx, 1, "west".into(), 1, 1, 0).unwrap();
        receiver.on_result(cx, (number, operation), Ok(response));
        let has_failed = cx.outbox.outputs.iter().any(|output| {
            matches!(output, Output::RegionResponse { payload, .. }
                if decode_response(payload.clone()).is_err())
        });
        has_failed && has_reported_undecodable(cx)
    }

    #[test]
    fn undecodable_row_fails_a_comparison() {
        let fails_on = |row| {
            let page = RowsResponse {
                rows: vec![row],
                ..Default::default()
            };
            fails(Operation::Rows(Rows::default()), api::Response::Rows(page))
        };
        assert!(!fails_on(item_row()) && bad_rows().into_iter().all(fails_on));
    }

    #[test]
    fn undecodable_findings_fail_a_batch() {
        let fails_on = |attributes| {
            let written = api::WriteResponse {
                attributes,
                ..Default::default()
            };
            fails(
                Operation::Write(Write::default()),
                api::Response::Write(written),
            )
        };
        assert!(!fails_on(None) && fails_on(Some(GARBAGE)));
    }
}
