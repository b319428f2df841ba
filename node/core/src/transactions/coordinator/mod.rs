//! The coordinator for the transactions that this reactor receives. It also queries transaction
//! records for partitions that encounter intents.
//!
//! ```text
//!   prepare ─► all prepared ─► commit ─► committed ─► finish ─► respond, close the record
//!      │                         ├ outcome unknown ─► try to abort ─► committed or aborted
//!      └ rejected ─► read record ┴─► already committed? ─► finish as aborted ─► respond
//! ```
//!
//! After the first rejection the attempt can never commit, so prepared items are released without
//! waiting for the other responses.
//!
//! The coordinator keeps nothing on disk. If it fails, the record determines the outcome. The
//! leaders of the items' partitions resolve their intents from it, and the leader of the record's
//! partition completes a committed transaction.
//!
//! # Modules
//! - `writes`, `reads`: write transactions and read transactions.
//! - `record_queries`: queries of a record on behalf of an intent.
//! - `closing`: closes the records of completed transactions.
//! - `orphans`: completes the transactions of failed coordinators.

mod closing;
mod orphans;
mod reads;
mod record_queries;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut as _, Bytes, BytesMut};

use self::closing::Closing;
use super::record::{ItemLocation, Record};
use crate::api::{Attempt, Caller, Error, Get, GetResponse, Operation, Response, WriteResponse};
use crate::consensus::RaftGroup;
use crate::context::Context;
use crate::context::io::{Request, TransactError, TransactResult};
use crate::context::partitions::RecordQuery;
use crate::gateway::Requester;
use crate::ids::GroupId;
use crate::partition::{Effects, Partition};
use crate::time::{HlcTimestamp, Now};

/// The timeout of the prepare phase, in µs.
const PREPARE_TIMEOUT_US: u64 = 4_000_000;
/// The maximum number of rounds that a read transaction runs to find two with the same versions.
const READ_ROUNDS: u32 = 8;
/// The delay before a throttled request is retried, in µs.
const RETRY_US: u64 = 50_000;
/// The timeout of a query for a record, in µs.
const QUERY_TIMEOUT_US: u64 = 2_000_000;
/// The timeout of cleanup requests that no client waits for, in µs.
const CLEANUP_TIMEOUT_US: u64 = 10_000_000;
/// Ticks between scans for orphaned records.
const ORPHAN_SCAN_TICKS: u64 = 50;

/// Why the key of a [`WriteTransaction`]'s attempt can always be decoded.
const OWN_KEY: &str = "this coordinator has encoded the key of the record";

/// The purpose of a request that the coordinator has sent. The numbers identify the transaction and
/// the item.
#[derive(Clone, Debug)]
enum Purpose {
    Prepare(u64, usize),
    Commit(u64),
    /// Aborts the attempt, unless the record says that it has committed.
    Abort(u64),
    ReadRecord(u64),
    Finish(u64, usize),
    /// Closes records. No client waits for this. Holds the records that may be retried.
    Close(Vec<Closing>),
    Read(u64, usize),
    Query(RecordQuery),
    Touch(RecordQuery),
    ScanOrphans(GroupId),
}

#[derive(Debug)]
struct WriteTransaction {
    /// The client's request token, or `None` if the transaction is completed without a client.
    token: Option<u64>,
    caller: Caller,
    has_client_token: bool,
    digest: Bytes,
    attempt: Attempt,
    locations: Vec<ItemLocation>,
    /// The start time, in monotonic µs.
    started: u64,
    deadline_us: u64,
    /// Whether the transaction commits, once that is decided.
    commit: bool,
    /// The result of each item's prepare.
    prepared: Vec<Option<Result<WriteResponse, Error>>>,
    /// The number of prepares without a response.
    left: usize,
    /// The items that were told to abort.
    aborted: BTreeSet<usize>,
    /// The number of finish requests without a response.
    finishing: usize,
    /// Whether all finish requests have been sent.
    ending: bool,
    /// Whether an item could not be finished in time.
    unfinished: bool,
    committed: HlcTimestamp,
    /// The version of the transaction's writes: the greatest of its prepare timestamps.
    commit_timestamp: HlcTimestamp,
    /// The version of the record that the commit wrote, if it is known.
    version: Option<u64>,
    /// The record of another attempt with the same client token. That attempt is completed after
    /// this one has aborted.
    earlier_commit: Option<Record>,
    /// The request, for as long as another attempt may follow this one.
    request: Option<crate::context::io::TransactWrite>,
    /// See [`Record::sizes`].
    sizes: Vec<u64>,
    /// The final response to the client.
    result: Option<Result<TransactResult, TransactError>>,
}

#[derive(Debug)]
struct ReadTransaction {
    token: u64,
    caller: Caller,
    gets: Vec<Get>,
    deadline_us: u64,
    left: usize,
    rounds: u32,
    /// The versions found by the previous round.
    before: Option<Vec<u64>>,
    /// The versions found by the current round.
    versions: Vec<Result<u64, Error>>,
    /// The items as they were read, except those that have changed since.
    items: Vec<Option<GetResponse>>,
    bytes: usize,
}

/// The transactions of one reactor.
#[derive(Debug, Default)]
pub struct Coordinator {
    next: u64,
    next_token: u64,
    running: BTreeMap<u64, WriteTransaction>,
    reading: BTreeMap<u64, ReadTransaction>,
    /// The bytes of the items that all read transactions hold.
    read_bytes: usize,
    sends: BTreeMap<u64, Purpose>,
    /// The requests to retry, ordered by their due time in monotonic µs.
    retries: BTreeMap<(u64, u64), (Purpose, Operation, u64)>,
    orphan_cursors: BTreeMap<GroupId, Bytes>,
    /// Records that are closed at the next tick.
    closing: Vec<Closing>,
}

impl Coordinator {
    /// The number of transactions in flight.
    pub fn len(&self) -> usize {
        self.running.len() + self.reading.len()
    }
}

impl Coordinator {
    fn send(
        &mut self,
        cx: &mut Context,
        purpose: Purpose,
        caller: Caller,
        operation: Operation,
        deadline_us: u64,
        expires: Option<HlcTimestamp>,
    ) {
        self.next_token += 1;
        let token = self.next_token;
        self.sends.insert(token, purpose);
        let request = Request {
            token,
            caller,
            operation,
            deadline_us,
        };
        if let Some(result) = cx.start_request(Requester::Coordinator, request, expires) {
            self.on_response(cx, token, result);
        }
    }

    fn attempt_id(&mut self, cx: &Context) -> Bytes {
        self.next += 1;
        let mut id = BytesMut::with_capacity(32);
        id.put_u64(HlcTimestamp::from_wall(cx.now.wall_ms).0);
        id.put_u64(cx.config.node.0);
        id.put_u64(u64::from(cx.config.reactor) << 32 | cx.config.incarnation & 0xffff_ffff);
        id.put_u64(self.next);
        id.freeze()
    }

    pub fn tick(&mut self, cx: &mut Context) {
        while let Some(entry) = self.retries.first_entry() {
            if entry.key().0 > cx.now.mono_us {
                break;
            }
            let (purpose, operation, deadline_us) = entry.remove();
            self.send(cx, purpose, Caller::default(), operation, deadline_us, None);
        }
        self.close_records(cx);
        for id in cx.due.tick_sets.intents.clone() {
            self.call_partition(cx, id, |partition, _, now, fx| {
                partition.abort_expired_intents(now, fx)
            });
        }
        if cx.ticks.is_multiple_of(ORPHAN_SCAN_TICKS) {
            self.scan_orphans(cx);
        }
    }

    pub fn on_response(&mut self, cx: &mut Context, token: u64, result: Result<Response, Error>) {
        let Some(purpose) = self.sends.remove(&token) else {
            return;
        };
        let written = |result: Result<Response, Error>| match result {
            Ok(Response::Write(written)) => Ok(written),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(error),
        };
        let got = |result: Result<Response, Error>| match result {
            Ok(Response::Get(got)) => Ok(got),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(error),
        };
        match purpose {
            Purpose::Prepare(number, at) => self.on_prepared(cx, number, at, written(result)),
            Purpose::Commit(number) => self.on_committed(cx, number, written(result)),
            Purpose::Abort(number) => self.on_abort_response(cx, number, written(result)),
            Purpose::ReadRecord(number) => {
                self.on_record_read(cx, number, got(result).map(|got| got.item))
            }
            Purpose::Finish(number, at) => self.on_finished(cx, number, at, written(result)),
            Purpose::Read(number, at) => self.on_transaction_read(cx, number, at, got(result)),
            Purpose::Query(query) => self.on_record_queried(cx, query, result),
            Purpose::Touch(query) => self.on_touched(cx, query, result),
            Purpose::ScanOrphans(group) => self.on_orphans_scanned(cx, group, result),
            Purpose::Close(closing) => self.on_closed(closing, &result),
        }
    }

    /// Runs `act` on a partition, and queries the transaction records that it asks for.
    fn call_partition(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        act: impl FnOnce(&mut Partition, &mut RaftGroup, Now, &mut Effects),
    ) {
        if let Some(fx) = cx.run_on_partition(id, act) {
            cx.emit_effects(id, fx, |cx, query| self.query_record(cx, query));
        }
    }
}

/// Parses a record of `table`, or reports it. It may have come from another node.
fn parse_record(cx: &mut Context, table: u64, item: &[u8]) -> Option<Record> {
    let record = Record::parse(item);
    record
        .map_err(|error| cx.report_undecodable(table, &error))
        .ok()
}

fn unexpected() -> Error {
    Error::OutcomeUnknown("the partition returned an unexpected response".into())
}
