//! The capacity state of a node, and its exchange with the metadata leader.
//!
//! The threads that serve clients make [reservations](Reservation). The first reactor sends the
//! requests for tokens and delivers the grants. A node has one request outstanding, and accepts
//! only the response to its latest one.
//!
//! While nothing limits a table, its requests only have to be counted. Each thread then counts in
//! its own copy of the table's state, and every tick merges the copies into their originals. That
//! includes the requests in progress, which then end in the original.
//!
//! Locks are taken in this order: the exchange, a thread's copies, the map of tables, a copy, a
//! table, the set of due tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::{Mutex, RwLock};
use thread_local::ThreadLocal;

use super::SECOND_US;
use super::fairness::{Backlog, Fairness, TableQueue, UNLIMITED, WINDOW_US};
use super::meters::{MeterReading, Meters};
use super::reservation::{Admission, Demand, Progress, Reservation};
use crate::meta::MetaState;
use crate::wire::capacity::{CapacityRequest, CapacityResponse};

/// A request without a response is replaced after this long, in µs.
const RESPONSE_TIMEOUT_US: u64 = 500_000;
/// A request takes no further tables once it has this many reports. It then has about 300 KiB.
const REPORTS_MAX: usize = 4096;
/// A table counts as active for this long after its last request, in µs.
pub(super) const ACTIVE_US: u64 = 5 * SECOND_US;
/// Without a leader, usage is kept for this long, in µs. More would appear as a peak in the minute
/// in which it is reported.
const UNREPORTED_US: u64 = 5 * SECOND_US;
/// The counters of a table are dropped after this long without requests, in µs.
const IDLE_US: u64 = 3600 * SECOND_US;

#[derive(Debug, Default)]
pub(super) struct TableState {
    pub meters: Meters,
    pub queue: TableQueue,
    /// The part of the node's [`Backlog`] that belongs to this table.
    pub backlog: u32,
    pub used_at_us: u64,
    /// The node's state of the table, if this is one thread's copy. No request waits in a copy.
    pub original: Option<SharedTable>,
    /// Whether this is a copy that has been merged into its original.
    is_merged: bool,
}

pub(super) type SharedTable = Arc<Mutex<TableState>>;

/// Calls `act` with the state that now counts the requests that have begun in `table`.
pub(super) fn with_state<T>(table: &SharedTable, act: impl FnOnce(&mut TableState) -> T) -> T {
    let mut state = table.lock();
    match &state.original {
        Some(original) if state.is_merged => act(&mut original.lock()),
        _ => act(&mut state),
    }
}

/// Adds what a copy has counted to its original. No further request may begin in the copy.
fn merge(copy: &SharedTable) {
    let mut copy = copy.lock();
    copy.is_merged = true;
    if let Some(original) = &copy.original {
        let mut original = original.lock();
        original.meters.merge(&copy.meters);
        original.queue.merge(&copy.queue);
        original.used_at_us = original.used_at_us.max(copy.used_at_us);
    }
}

/// The copies that one thread has made since the last tick, by table. It has its own cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Copies(Mutex<BTreeMap<u64, SharedTable>>);

/// The state that only the first reactor uses.
#[derive(Debug, Default)]
struct Exchange {
    sequence: u64,
    /// When the latest request was sent, and its tables, until it has a response.
    outstanding: Option<(u64, Vec<u64>)>,
    /// Since when requests have been lost. Usage is not sent until a leader responds again.
    cut_off_at_us: Option<u64>,
    rolled_at_us: u64,
    /// The number of active tables on this node, and in the cluster as of the last response.
    active_tables: [u32; 2],
    fairness: Fairness,
    window_began_us: u64,
}

/// The capacity state of a node. All its threads share it.
#[derive(Debug)]
pub struct Quotas {
    /// The tables that have had requests, by id.
    tables: RwLock<BTreeMap<u64, SharedTable>>,
    copies: ThreadLocal<Copies>,
    /// The tables that the next request includes.
    due: Mutex<BTreeSet<u64>>,
    /// Whether [`Quotas::next_request`] may have work, so that most steps need no lock.
    has_work: AtomicBool,
    /// The slots that each table may use.
    slots: AtomicU32,
    pub(super) backlog: Backlog,
    exchange: Mutex<Exchange>,
}

impl Default for Quotas {
    fn default() -> Quotas {
        Quotas {
            tables: RwLock::default(),
            copies: ThreadLocal::new(),
            due: Mutex::default(),
            has_work: AtomicBool::new(false),
            slots: AtomicU32::new(UNLIMITED),
            backlog: Backlog::default(),
            exchange: Mutex::default(),
        }
    }
}

impl Quotas {
    /// Begins the admission of a request. Returns `None` if the table does not exist.
    pub fn reserve(
        &self,
        state: &MetaState,
        demand: Demand,
        now_us: u64,
    ) -> Option<(Reservation<'_>, Admission)> {
        let record = state.table_of_keyspace(demand.keyspace)?;
        // This lock keeps a copy from being merged until the request has begun in it.
        let mut copies = self.copies.get_or_default().0.lock();
        let may_copy = self.slots() == UNLIMITED;
        let table = match copies.get(&record.id) {
            Some(copy) if may_copy && copy.lock().meters.is_current(state) => copy.clone(),
            _ => self.original(record.id),
        };
        let mut locked = table.lock();
        locked.meters.refresh(state, record);
        locked.used_at_us = now_us;
        let (progress, admission) = Progress::open(self, record.id, &mut locked, demand, now_us);
        let needs_copy = may_copy && locked.original.is_none() && !locked.meters.has_limits();
        let copy = needs_copy.then(|| TableState {
            meters: locked.meters.empty_copy(),
            queue: locked.queue.empty_copy(),
            original: Some(table.clone()),
            ..TableState::default()
        });
        drop(locked);
        if let Some(copy) = copy
            && let Some(outdated) = copies.insert(record.id, Arc::new(Mutex::new(copy)))
        {
            merge(&outdated);
        }
        Some((Reservation { table, progress }, admission))
    }

    fn original(&self, table: u64) -> SharedTable {
        let known = self.tables.read().get(&table).cloned();
        known.unwrap_or_else(|| self.tables.write().entry(table).or_default().clone())
    }

    fn merge_copies(&self) {
        for copies in &self.copies {
            let taken = std::mem::take(&mut *copies.0.lock());
            taken.values().for_each(merge);
        }
    }

    /// The slots that each table may use.
    pub(super) fn slots(&self) -> u32 {
        self.slots.load(Ordering::Relaxed)
    }

    /// The limit on each table's requests in progress, if the node is overloaded.
    pub fn concurrency_limit(&self) -> Option<u32> {
        Some(self.slots()).filter(|slots| *slots != UNLIMITED)
    }

    /// Includes a table in the next request if one of its leases has just asked for a grant, and
    /// returns whether that is so.
    pub(super) fn note_asks(&self, table: u64, state: &mut TableState) -> bool {
        let has_asked = std::mem::take(&mut state.meters.has_asked);
        if has_asked {
            self.mark_due([table]);
        }
        has_asked
    }

    fn mark_due(&self, tables: impl IntoIterator<Item = u64>) {
        self.due.lock().extend(tables);
        self.has_work.store(true, Ordering::Release);
    }

    /// Does the periodic work. `delay_us` is how late the tick is, and `reactors` is the number of
    /// reactors of the node.
    pub fn tick(&self, state: &MetaState, delay_us: u64, reactors: u32, now_us: u64) {
        let exchange = &mut *self.exchange.lock();
        self.merge_copies();
        let is_lost = |(sent_us, _): &mut (u64, _)| now_us >= *sent_us + RESPONSE_TIMEOUT_US;
        if let Some((_, tables)) = exchange.outstanding.take_if(is_lost) {
            exchange.cut_off_at_us.get_or_insert(now_us);
            self.mark_due(tables);
        }
        if now_us >= exchange.rolled_at_us + SECOND_US {
            let elapsed_us = now_us - std::mem::replace(&mut exchange.rolled_at_us, now_us);
            let drops_usage = exchange
                .cut_off_at_us
                .is_some_and(|at| now_us > at + UNREPORTED_US);
            exchange.active_tables[0] = self.roll(state, elapsed_us, drops_usage, now_us);
        }
        exchange.fairness.on_tick(delay_us);
        if now_us >= exchange.window_began_us + WINDOW_US {
            exchange.window_began_us = now_us;
            let tables = self.tables.read();
            for table in tables.values() {
                let queue = &mut table.lock().queue;
                exchange.fairness.collect(queue, reactors);
            }
            let has_neighbours = exchange.active_tables.iter().any(|tables| *tables > 1);
            let slots = exchange.fairness.adjust(has_neighbours, reactors);
            if self.slots.swap(slots, Ordering::Relaxed).min(slots) != UNLIMITED {
                let tables = tables.values();
                tables.for_each(|table| table.lock().queue.advance(slots));
            }
        }
    }

    /// Begins the periodic request, and drops the tables that are gone or idle. Returns the number
    /// of active tables.
    fn roll(&self, state: &MetaState, elapsed_us: u64, drops_usage: bool, now_us: u64) -> u32 {
        let (mut active_tables, mut unused) = (0, Vec::new());
        for (id, table) in self.tables.read().iter() {
            let mut locked = table.lock();
            let idle_us = now_us.saturating_sub(locked.used_at_us);
            active_tables += u32::from(idle_us < ACTIVE_US);
            let record = state.tables.get(id);
            record.inspect(|record| locked.meters.refresh(state, record));
            if drops_usage {
                locked.meters.drop_usage();
            }
            // A request may have seen a newer view than the reactor has.
            let is_gone = record.is_none() && *id < state.cluster.next_table;
            if !is_gone && locked.meters.roll(elapsed_us, now_us) {
                self.mark_due([*id]);
            } else if is_gone || idle_us > IDLE_US {
                unused.push(*id);
            }
        }
        if !unused.is_empty() {
            let mut tables = self.tables.write();
            for id in unused {
                // Reservations and copies hold the other references.
                if tables.get(&id).is_some_and(|t| Arc::strong_count(t) == 1) {
                    tables.remove(&id);
                }
            }
        }
        active_tables
    }

    /// Returns the request to send to the metadata leader now, if any. If no leader is known, the
    /// caller drops it.
    pub fn next_request(&self, incarnation: u64, now_us: u64) -> Option<CapacityRequest> {
        if !self.has_work.load(Ordering::Relaxed) || !self.has_work.swap(false, Ordering::Acquire) {
            return None;
        }
        let mut exchange = self.exchange.lock();
        if exchange.outstanding.is_some() {
            return None;
        }
        let (mut request, mut included) = (CapacityRequest::default(), Vec::new());
        while request.leases.len() + request.usage.len() < REPORTS_MAX {
            let Some(id) = self.due.lock().pop_first() else {
                break;
            };
            if let Some(table) = self.tables.read().get(&id) {
                let meters = &mut table.lock().meters;
                meters.report(&mut request, exchange.cut_off_at_us.is_none(), now_us);
                included.push(id);
            }
        }
        if included.is_empty() {
            return None;
        }
        exchange.sequence += 1;
        exchange.outstanding = Some((now_us, included));
        (request.incarnation, request.sequence) = (incarnation, exchange.sequence);
        Some(request)
    }

    /// Takes the grants of a response, unless it is repeated or belongs to an earlier request.
    pub fn on_response(
        &self,
        state: &MetaState,
        incarnation: u64,
        response: &CapacityResponse,
        now_us: u64,
    ) {
        let mut exchange = self.exchange.lock();
        if (response.incarnation, response.sequence) != (incarnation, exchange.sequence) {
            return;
        }
        if exchange.outstanding.take().is_none() {
            return;
        }
        exchange.cut_off_at_us = None;
        exchange.active_tables[1] = response.active_tables;
        let tables = self.tables.read();
        for grant in &response.grants {
            let record = state.table_of_keyspace(grant.bucket.keyspace);
            if let Some(table) = record.and_then(|record| tables.get(&record.id)) {
                let meters = &mut table.lock().meters;
                meters.on_grant(grant, response.term, now_us);
            }
        }
        // Tables may have become due while the request was outstanding.
        self.has_work.store(true, Ordering::Release);
    }

    /// Returns up to `limit` of the meters that have counted anything, oldest table first.
    pub fn readings(&self, limit: usize) -> Vec<MeterReading> {
        self.merge_copies();
        let mut readings = Vec::new();
        for table in self.tables.read().values() {
            let room = limit - readings.len();
            readings.extend(table.lock().meters.readings().take(room));
        }
        readings
    }
}
