//! Keeps a table that overloads the cluster from delaying the other tables.
//!
//! All tables share the queues of a node: the scheduler's run queue, the mailboxes and the log. A
//! request is delayed by whatever is in them, so the only way to protect a light table is to keep
//! them short. Under overload, a node therefore limits the requests that each table has in
//! progress. The limit is the same for all tables, so only the busiest ones reach it. Their other
//! requests wait in a queue of their own, and are throttled if that takes too long.
//!
//! The limit follows the latency by multiplicative decrease and gradual increase, like a TCP
//! congestion window. There is no limit while only one table in the cluster has requests.
//!
//! Requests that get no response say nothing about the queues, because they may wait for a
//! partition without a quorum. They must not keep the table's other partitions from being served.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;

use super::reservation::Demand;
use crate::api::capacity::Direction;

/// The length of a measurement window, in µs.
pub(super) const WINDOW_US: u64 = 200_000;
/// The value of the limit while there is none.
pub(super) const UNLIMITED: u32 = u32::MAX;
/// How long a request may wait in its table's queue, in µs.
pub(super) const QUEUE_WAIT_US: u64 = 1_000_000;
/// The most requests that may wait on a node. It is a quarter of what a front end serves at once.
const BACKLOG_MAX: u32 = 1024;
/// A waiting write counts once more for each time that it sends this many KiB. The waiting writes
/// of a node therefore hold at most 32 MiB, which is a quarter of the smallest budget for requests.
const KIB_PER_BACKLOG: f64 = 32.0;
/// A request has spent most of its time in queues if it takes longer than this, in µs, and more
/// than twice as long as the fastest one of its kind.
const SLOW_US: u64 = 15_000;
/// A tick that is later than this, in µs, shows that the node lacks CPU time.
const LATE_US: u64 = 10_000;
/// The lowest limit, per reactor.
const SLOTS_MIN: u32 = 16;
/// The limit while the requests of a table get no response. It is a quarter of what a front end
/// serves at once, so that other tables still find room there.
const SLOTS_STALLED: u32 = 1024;
/// A request that fails after this long, in µs, counts as one without a response.
const NO_RESPONSE_US: u64 = 1_000_000;
/// A request takes one more slot for each time that it costs this many units.
const UNITS_PER_SLOT: f64 = 16.0;
/// The overloaded windows in a row after which the limit starts. An election causes fewer.
const START_WINDOWS: u32 = 3;
/// The windows without overload after which a limit that no table reaches is removed.
const END_WINDOWS: u32 = 10;

/// What a table's requests have experienced in one window.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    /// The most slots that were in use at once.
    peak: u32,
    /// By direction: the requests that have ended, and the slow ones among them.
    done: [u32; 2],
    slow: [u32; 2],
    /// The sum of their slots times their latency, in µs.
    slot_us: u64,
}

/// The requests of one table on one node.
#[derive(Debug, Default)]
pub(super) struct TableQueue {
    /// The slots of the requests in progress.
    used: u32,
    /// The slots and the waker of each waiting request, in order of arrival.
    waiting: BTreeMap<u64, (u32, Waker)>,
    next_number: u64,
    window: Window,
    /// The lowest latency of a successful request in µs, by direction and size.
    fastest_us: [[Option<u64>; 4]; 2],
    /// Whether the table has finished many requests in the last window.
    pub is_busy: bool,
}

/// The waiting requests of all tables on a node, as counted by [`backlog_of`].
#[derive(Debug, Default)]
pub(super) struct Backlog(AtomicU32);

impl Backlog {
    /// Whether a table that already has `own` may add `more`. A table gets no more than remains
    /// free, so the longest queues are rejected first (Choudhury and Hahne, "Dynamic Queue Length
    /// Thresholds for Shared-Memory Packet Switches", 1998).
    pub fn admits(&self, more: u32, own: u32) -> bool {
        self.0.load(Ordering::Relaxed) + own + more <= BACKLOG_MAX
    }

    pub fn add(&self, backlog: u32) {
        self.0.fetch_add(backlog, Ordering::Relaxed);
    }

    pub fn remove(&self, backlog: u32) {
        self.0.fetch_sub(backlog, Ordering::Relaxed);
    }
}

/// What a waiting request counts as. The least cost of a put is its size in KiB.
pub(super) fn backlog_of(demand: &Demand) -> u32 {
    1 + (demand.units_min / KIB_PER_BACKLOG).min(512.0) as u32
}

/// The result of [`TableQueue::enter`].
pub(super) enum Entry {
    Running,
    Waiting(u64),
    Full,
}

/// The slots of a request with an estimated cost of `units`.
pub(super) fn slots_of(units: f64) -> u32 {
    1 + (units / UNITS_PER_SLOT).min(1024.0) as u32
}

impl TableQueue {
    /// Returns a queue without requests that judges latencies as this one does.
    pub fn empty_copy(&self) -> TableQueue {
        TableQueue {
            fastest_us: self.fastest_us,
            ..TableQueue::default()
        }
    }

    /// Takes over the requests in progress and the measurements of a [copy](Self::empty_copy).
    pub fn merge(&mut self, copy: &TableQueue) {
        self.used += copy.used;
        let (own, other) = (&mut self.window, &copy.window);
        // The peaks of the threads need not coincide, so their sum could show a false overload.
        own.peak = own.peak.max(other.peak).max(self.used);
        own.done = [0, 1].map(|at| own.done[at] + other.done[at]);
        own.slow = [0, 1].map(|at| own.slow[at] + other.slow[at]);
        own.slot_us += other.slot_us;
        let fastest = self.fastest_us.as_flattened_mut().iter_mut();
        for (own, other) in fastest.zip(copy.fastest_us.as_flattened()) {
            *own = own.iter().chain(other).min().copied();
        }
    }

    pub fn enter(
        &mut self,
        slots: u32,
        limit: u32,
        has_room: impl FnOnce() -> bool,
        waker: &Waker,
    ) -> Entry {
        if self.used < limit && self.waiting.is_empty() {
            self.start(slots);
            return Entry::Running;
        }
        if !has_room() {
            return Entry::Full;
        }
        self.next_number += 1;
        self.waiting
            .insert(self.next_number, (slots, waker.clone()));
        Entry::Waiting(self.next_number)
    }

    /// Takes slots, even if that exceeds the limit.
    pub fn start(&mut self, slots: u32) {
        self.used += slots;
        self.window.peak = self.window.peak.max(self.used);
    }

    /// Whether a request is still waiting. If it is, `waker` replaces its waker. If it is not, it
    /// has been given its slots.
    pub fn is_waiting(&mut self, number: u64, waker: &Waker) -> bool {
        let entry = self.waiting.get_mut(&number);
        entry.map(|(_, old)| old.clone_from(waker)).is_some()
    }

    /// Removes a request that is waiting under `number`, or else releases its slots.
    pub fn leave(&mut self, number: Option<u64>, slots: u32, limit: u32) {
        if number.is_none_or(|number| self.waiting.remove(&number).is_none()) {
            self.used -= slots;
            self.advance(limit);
        }
    }

    /// Starts the waiting requests for which there is room.
    pub fn advance(&mut self, limit: u32) {
        while self.used < limit
            && let Some((_, (slots, waker))) = self.waiting.pop_first()
        {
            self.start(slots);
            waker.wake();
        }
    }

    /// Records the latency of a request that has run, without the time in this queue.
    pub fn record(&mut self, direction: Direction, slots: u32, succeeded: bool, latency_us: u64) {
        if !succeeded && latency_us >= NO_RESPONSE_US {
            return;
        }
        let fastest = &mut self.fastest_us[direction as usize][slots.ilog2().min(3) as usize];
        if succeeded {
            *fastest = Some(latency_us.min(fastest.unwrap_or(u64::MAX)));
        }
        let slow_us = SLOW_US.max(2 * fastest.unwrap_or(0));
        self.window.done[direction as usize] += 1;
        self.window.slow[direction as usize] += u32::from(latency_us > slow_us);
        self.window.slot_us += u64::from(slots) * latency_us;
    }
}

/// The controller of a node's limit.
#[derive(Debug)]
pub(super) struct Fairness {
    limit: u32,
    /// The number of consecutive windows with and without overload.
    overloaded_windows: u32,
    normal_windows: u32,
    /// The window in progress: the largest delay of a tick, and the results of the tables so far.
    delay_us: u64,
    peak: u32,
    is_overloaded: bool,
    is_stalled: bool,
}

impl Default for Fairness {
    fn default() -> Fairness {
        Fairness {
            limit: UNLIMITED,
            overloaded_windows: 0,
            normal_windows: 0,
            delay_us: u64::MAX,
            peak: 0,
            is_overloaded: false,
            is_stalled: false,
        }
    }
}

impl Fairness {
    /// Records how late a tick was. One punctual tick in a window shows that the CPUs keep up.
    pub fn on_tick(&mut self, delay_us: u64) {
        self.delay_us = self.delay_us.min(delay_us);
    }

    /// Ends the window of one table. Call it for every table, and then call [`Self::adjust`].
    pub fn collect(&mut self, queue: &mut TableQueue, reactors: u32) {
        let fresh = Window {
            peak: queue.used,
            ..Window::default()
        };
        let window = std::mem::replace(&mut queue.window, fresh);
        let (peak, done, slow) = (window.peak, window.done, window.slow);
        let floor = SLOTS_MIN * reactors;
        // A table with few requests in progress is not the cause if they are slow. The peak
        // includes requests that get no response, and the average does not.
        let has_many = peak >= floor && window.slot_us / WINDOW_US >= u64::from(floor / 4);
        let is_slow = (0..2).any(|at| 2 * slow[at] > done[at]);
        let is_queueing = has_many && is_slow;
        self.is_stalled |= peak >= floor && done == [0, 0];
        // A local read runs without a pause, so it waits before it gets here and is never slow.
        queue.is_busy = done[0] + done[1] >= 8 * floor;
        self.is_overloaded |= is_queueing || queue.is_busy && self.delay_us > LATE_US;
        self.peak = self.peak.max(peak);
    }

    /// Ends a window, and returns the limit for the next one.
    pub fn adjust(&mut self, has_neighbours: bool, reactors: u32) -> u32 {
        let (peak, is_overloaded) = (self.peak, self.is_overloaded);
        let is_stalled = std::mem::take(&mut self.is_stalled);
        (self.delay_us, self.peak, self.is_overloaded) = (u64::MAX, 0, false);
        (self.overloaded_windows, self.normal_windows) = if is_overloaded || is_stalled {
            (self.overloaded_windows.saturating_add(1), 0)
        } else {
            (0, self.normal_windows.saturating_add(1))
        };
        let is_unused = self.normal_windows >= END_WINDOWS && self.limit / 2 > peak;
        let is_early = self.limit == UNLIMITED && self.overloaded_windows < START_WINDOWS;
        let floor = SLOTS_MIN * reactors;
        let raised = self.limit.saturating_add(self.limit / 10 + 1);
        self.limit = if !has_neighbours || is_unused || is_early {
            UNLIMITED
        } else if is_overloaded {
            (self.limit.min(peak) / 3 * 2).max(floor)
        } else if is_stalled {
            raised.min(SLOTS_STALLED.max(floor))
        } else {
            raised
        };
        self.limit
    }
}
