//! One client request, from its admission until its cost is known.
//!
//! ```text
//!   Quotas::reserve ─► poll: tokens ─► poll: a slot ─► the request runs ─► finish or drop
//!                        │ 50 ms         │ 1 s
//!                        └───────────────┴─► rejected, and charged nothing
//! ```

use std::task::Waker;

use super::fairness::{Entry, QUEUE_WAIT_US, UNLIMITED, backlog_of, slots_of};
use super::lease::Supply;
use super::meters::Charges;
use super::quotas::{Quotas, SharedTable, TableState, with_state};
use crate::api::capacity::{Direction, Exceeded};

/// How long a request waits for the leader to grant tokens, in µs.
const TOKEN_WAIT_US: u64 = 50_000;
/// The shortest time after which a request checks for tokens again, in µs.
const TOKEN_POLL_US: u64 = 1_000;

/// The kinds of requests whose costs are estimated separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Items,
    /// A put, whose own size says more about its cost than the requests before it.
    Put,
    Query,
    Scan,
    /// A read of the table's stream. It takes a slot, but uses no capacity.
    Stream,
}

impl Shape {
    /// The position of the average cost that requests of this kind contribute to.
    pub(super) fn average_at(self) -> usize {
        match self {
            Shape::Items | Shape::Put | Shape::Stream => 0,
            Shape::Query => 1,
            Shape::Scan => 2,
        }
    }
}

/// What is known about a request before it runs.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The table or the global index that the request addresses.
    pub keyspace: u64,
    pub direction: Direction,
    pub shape: Shape,
    /// The number of items, which is above 1 only for a transaction.
    pub items: u32,
    /// The least that the request can cost, in capacity units.
    pub units_min: f64,
}

/// What is known about the work of a request that has failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Failure {
    /// It has not run, and costs nothing.
    NotRun,
    /// It has changed nothing, and costs these units.
    Measured(f64),
    /// It has changed nothing. It costs its estimate, or these units if they are more.
    AtLeast(f64),
    /// It may have been applied, so it also costs its estimates in the global indexes.
    Unknown,
}

/// Why a request was not admitted. It has had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejected {
    Limit(Exceeded),
    /// The cluster is overloaded, and the table has more requests than its share.
    Overload,
}

/// The result of [`Reservation::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The request may run. If `must_yield` is set, it must first let other ready tasks run, so
    /// that its table's queue also covers the wait for a CPU.
    Admitted {
        must_yield: bool,
    },
    /// Poll again at this time, in monotonic µs, or when the waker is called.
    Wait {
        until_us: u64,
    },
    Rejected(Rejected),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NeedsTokens,
    /// The estimate is charged, and the request has this number in its table's queue.
    Queued(u64),
    Running,
    /// It is admitted, but has given up its slots while it waits for another table.
    Paused,
    Ended,
}

/// A request's share of the capacity of its table. If an admitted reservation is dropped, the
/// request may have run, so its estimated cost stays charged.
#[derive(Debug)]
pub struct Reservation<'q> {
    pub(super) table: SharedTable,
    pub(super) progress: Progress<'q>,
}

/// The part of a reservation that changes while its table is locked.
#[derive(Debug)]
pub(super) struct Progress<'q> {
    quotas: &'q Quotas,
    table: u64,
    demand: Demand,
    charges: Charges,
    slots: u32,
    stage: Stage,
    /// When the stage began, in monotonic µs.
    since_us: u64,
    /// A limit that is not enforced would have rejected the request.
    is_excused: bool,
    needs_reactor: bool,
}

impl Reservation<'_> {
    /// Tries again to admit a request that had to wait. After [`Quotas::reserve`], call this at
    /// once to register the waker.
    pub fn poll(&mut self, now_us: u64, waker: &Waker) -> Admission {
        with_state(&self.table, |state| {
            self.progress.advance(state, now_us, waker)
        })
    }

    /// Whether the first reactor must be woken, so that it asks the leader for tokens now. Returns
    /// true only once for each such need.
    pub fn take_needs_reactor(&mut self) -> bool {
        std::mem::take(&mut self.progress.needs_reactor)
    }

    /// Replaces the estimate with the cost of a request that has succeeded: `units` in the keyspace
    /// that it addressed, and for a write, `index_units` in each global index.
    pub fn finish(mut self, units: f64, index_units: impl Fn(&str) -> f64, now_us: u64) {
        let is_write = self.progress.demand.direction == Direction::Write;
        self.settle(true, now_us, |index, _| match index {
            Some(index) if is_write => index_units(index),
            _ => units,
        });
    }

    /// Replaces the estimate with the cost of a request that has failed.
    pub fn fail(mut self, failure: Failure, now_us: u64) {
        let is_write = self.progress.demand.direction == Direction::Write;
        self.settle(false, now_us, |index, estimate| match failure {
            Failure::NotRun => 0.0,
            Failure::Unknown => estimate,
            _ if is_write && index.is_some() => 0.0,
            Failure::Measured(units) => units,
            Failure::AtLeast(units) => units.max(estimate),
        });
    }

    /// Gives up the slots of an admitted transaction that has to wait for another table, so that a
    /// busy table does not hold up the requests of this one.
    pub fn pause(&mut self) {
        if self.progress.stage == Stage::Running {
            self.progress.stage = Stage::Paused;
            let (slots, limit) = (self.progress.slots, self.progress.quotas.slots());
            with_state(&self.table, |state| state.queue.leave(None, slots, limit));
        }
    }

    /// Records that a transaction starts now, because all its tables have admitted it. If it was
    /// paused, it takes its slots without waiting again.
    pub fn resume(&mut self, now_us: u64) {
        if self.progress.stage == Stage::Paused {
            self.progress.stage = Stage::Running;
            with_state(&self.table, |state| state.queue.start(self.progress.slots));
        }
        self.progress.since_us = now_us;
    }

    /// Debt that arises here is reported at the next tick, or when it holds up another request.
    fn settle(&mut self, succeeded: bool, now_us: u64, cost: impl Fn(Option<&str>, f64) -> f64) {
        let progress = &mut self.progress;
        with_state(&self.table, |state| {
            progress.end(state, succeeded, now_us, cost);
            progress.quotas.note_asks(progress.table, state);
        });
    }
}

impl<'q> Progress<'q> {
    /// Estimates the cost of a request, and makes the first attempt to admit it.
    pub(super) fn open(
        quotas: &'q Quotas,
        table: u64,
        state: &mut TableState,
        demand: Demand,
        now_us: u64,
    ) -> (Progress<'q>, Admission) {
        let charges = state.meters.offer(&demand, now_us);
        let mut progress = Progress {
            quotas,
            table,
            demand,
            slots: slots_of(charges.first().map_or(0.0, |(_, units)| *units)),
            charges,
            stage: Stage::NeedsTokens,
            since_us: now_us,
            is_excused: false,
            needs_reactor: false,
        };
        let admission = progress.advance(state, now_us, Waker::noop());
        (progress, admission)
    }

    fn advance(&mut self, state: &mut TableState, now_us: u64, waker: &Waker) -> Admission {
        let admission = match self.stage {
            Stage::NeedsTokens => match self.take_tokens(state, now_us) {
                Ok(()) => self.take_slots(state, now_us, waker),
                Err(admission) => admission,
            },
            Stage::Queued(number) if state.queue.is_waiting(number, waker) => {
                let until_us = self.since_us + QUEUE_WAIT_US;
                if now_us < until_us {
                    Admission::Wait { until_us }
                } else {
                    self.reject_overload(state, now_us)
                }
            }
            Stage::Queued(_) => {
                self.leave_backlog(state);
                self.start(state, now_us)
            }
            Stage::Running => self.start(state, now_us),
            Stage::Paused => Admission::Admitted { must_yield: false },
            Stage::Ended => Admission::Rejected(Rejected::Overload),
        };
        self.needs_reactor |= self.quotas.note_asks(self.table, state);
        admission
    }

    fn take_tokens(&mut self, state: &mut TableState, now_us: u64) -> Result<(), Admission> {
        let (meters, direction) = (&mut state.meters, self.demand.direction);
        let waited_us = now_us.saturating_sub(self.since_us);
        // A late grant does not show that a limit is exceeded.
        let on_credit = waited_us >= TOKEN_WAIT_US;
        let [enforced, unenforced] = meters.shortages(direction, &self.charges, on_credit, now_us);
        if let Some(shortage) = enforced {
            if shortage.supply == Supply::Unknown && !on_credit {
                let next_us = (2 * waited_us).clamp(TOKEN_POLL_US, TOKEN_WAIT_US);
                let until_us = self.since_us + next_us;
                return Err(Admission::Wait { until_us });
            }
            self.stage = Stage::Ended;
            let exceeded = meters.reject(direction, shortage);
            return Err(Admission::Rejected(Rejected::Limit(exceeded)));
        }
        if let Some(shortage) = unenforced.filter(|s| s.supply == Supply::Exhausted) {
            meters.excuse(direction, shortage);
            self.is_excused = true;
        }
        for &(keyspace, units) in &self.charges {
            meters.charge((keyspace, direction), (units, 0.0), self.is_excused, now_us);
        }
        Ok(())
    }

    fn take_slots(&mut self, state: &mut TableState, now_us: u64, waker: &Waker) -> Admission {
        let backlog = backlog_of(&self.demand);
        let has_room = || self.quotas.backlog.admits(backlog, state.backlog);
        // The limit may have begun since the copy was chosen.
        let limit = match state.original {
            Some(_) => UNLIMITED,
            None => self.quotas.slots(),
        };
        match state.queue.enter(self.slots, limit, has_room, waker) {
            Entry::Running => self.start(state, now_us),
            Entry::Waiting(number) => {
                state.backlog += backlog;
                self.quotas.backlog.add(backlog);
                (self.stage, self.since_us) = (Stage::Queued(number), now_us);
                let until_us = now_us + QUEUE_WAIT_US;
                Admission::Wait { until_us }
            }
            Entry::Full => self.reject_overload(state, now_us),
        }
    }

    fn leave_backlog(&self, state: &mut TableState) {
        let backlog = backlog_of(&self.demand);
        state.backlog -= backlog;
        self.quotas.backlog.remove(backlog);
    }

    fn start(&mut self, state: &TableState, now_us: u64) -> Admission {
        (self.stage, self.since_us) = (Stage::Running, now_us);
        let must_yield = state.queue.is_busy && self.quotas.slots() != UNLIMITED;
        Admission::Admitted { must_yield }
    }

    fn reject_overload(&mut self, state: &mut TableState, now_us: u64) -> Admission {
        self.end(state, false, now_us, |_, _| 0.0);
        Admission::Rejected(Rejected::Overload)
    }

    /// Releases the slots and corrects the charges. `cost` gets an index's name and the estimate.
    fn end(
        &mut self,
        state: &mut TableState,
        succeeded: bool,
        now_us: u64,
        cost: impl Fn(Option<&str>, f64) -> f64,
    ) {
        let (direction, limit) = (self.demand.direction, self.quotas.slots());
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Queued(number) => {
                self.leave_backlog(state);
                state.queue.leave(Some(number), self.slots, limit);
            }
            Stage::Running => {
                let latency_us = now_us.saturating_sub(self.since_us);
                let queue = &mut state.queue;
                queue.record(direction, self.slots, succeeded, latency_us);
                queue.leave(None, self.slots, limit);
            }
            Stage::NeedsTokens | Stage::Paused | Stage::Ended => {}
        }
        for &(keyspace, estimate) in &self.charges {
            let meters = &mut state.meters;
            let cost = |index: Option<&str>| cost(index, estimate);
            let error = meters.consume(keyspace, &self.demand, succeeded, cost) - estimate;
            if error != 0.0 {
                meters.charge(
                    (keyspace, direction),
                    (error, error),
                    self.is_excused,
                    now_us,
                );
            }
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let part = match self.progress.stage {
            Stage::Queued(_) | Stage::Paused => 0.0,
            Stage::Running => 1.0,
            Stage::NeedsTokens | Stage::Ended => return,
        };
        // There is no clock here, but a table that is busy enough to matter has a recent time.
        let now_us = with_state(&self.table, |state| state.used_at_us);
        self.settle(false, now_us, |_, estimate| estimate * part);
    }
}
