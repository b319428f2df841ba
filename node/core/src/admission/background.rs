//! The scheduler for background work. Each reactor has one.
//!
//! ```text
//!   late ticks, slow client writes ─► share of time (guaranteed share ..= 100%)
//!                                       │ refills
//!                                       ▼
//!   a step is in flight ── drains ──► one token bucket per kind of work ─► may a step start?
//! ```
//!
//! Background work runs in bounded steps, such as one page of an index build. A step lasts until
//! other nodes have acknowledged it, so its duration also reflects their load. At a share of 25%, a
//! kind of work has steps in flight for a quarter of the time, and so runs at about a quarter of
//! the speed that it would reach without the scheduler.
//!
//! The share follows scheduling delay, as CockroachDB's elastic CPU limit does. Each kind of work
//! has its own share, as ScyllaDB's scheduling groups do, so that one kind cannot starve another.
//!
//! To add a kind of work, add a variant to [`Work`], report its steps to [`Scheduler::advance`],
//! and ask [`Scheduler::admits`] before each step. Retry a rejected step on the next tick.

use crate::time::TICK_US;

/// The guaranteed share if the cluster settings have none, in percent.
const GUARANTEED_PERCENT_DEFAULT: u32 = 25;
/// A tick that is later than this had to wait for a CPU. Timers alone cause up to 2 ms.
const TICK_DELAY_MAX_US: u64 = 5_000;
/// Client writes that take longer than this on average have to wait for a disk or a replica.
const WRITE_LATENCY_MAX_US: u64 = 20_000;
/// The share falls by the first number of percentage points in a contended tick, and rises by the
/// second in any other. It is therefore stable when one tick in six is contended.
const DECREASE_PERCENT: u32 = 10;
const INCREASE_PERCENT: u32 = 2;
/// A bucket holds the refill of this period. Paused work resumes on a tick, and must not lose the
/// time that it has waited for that tick.
const BURST_US: u64 = 3 * TICK_US;
/// Debt is forgiven after this time. Otherwise, one step that waits for a failed node would stop
/// all work of its kind, and the receivers of paused snapshots would time out.
const PAUSE_MAX_US: u64 = 1_000_000;

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Adds existing items to a new global index.
    IndexBuild,
    /// Finds and deletes expired items.
    Expiry,
    /// Sends snapshots to replicas that move to another node.
    Rebalance,
    /// Scans the rows of a global table, to send, compare or purge them.
    RegionScan,
    /// Compares, copies and sweeps the rows of leaderless replicas.
    Repair,
    /// Delivers the hints of leaderless tables.
    Handoff,
}

impl Work {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Work; 6] = [
        Work::IndexBuild,
        Work::Expiry,
        Work::Rebalance,
        Work::RegionScan,
        Work::Repair,
        Work::Handoff,
    ];
}

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// Time that the work may still use, in hundredths of a microsecond. Negative values are debt.
    balance: i64,
    /// When the bucket was last free of debt, in monotonic microseconds.
    solvent_at_us: u64,
}

/// Decides when background work may run.
#[derive(Debug)]
pub struct Scheduler {
    share_percent: u32,
    buckets: [Bucket; Work::ALL.len()],
    now_us: u64,
    /// The number and the total latency of the client writes since the last tick.
    writes: u64,
    write_latency_us: u64,
}

impl Scheduler {
    /// Creates a scheduler with a full share. `now_us` is monotonic time.
    pub fn new(now_us: u64) -> Scheduler {
        Scheduler {
            share_percent: 100,
            buckets: Default::default(),
            now_us,
            writes: 0,
            write_latency_us: 0,
        }
    }

    /// The percentage of time that each kind of work may currently use.
    pub fn share_percent(&self) -> u32 {
        self.share_percent
    }

    /// Whether a step of `work` may start now.
    pub fn admits(&self, work: Work) -> bool {
        self.buckets[work as usize].balance >= 0
    }

    /// Accounts for the time since the last call. `busy_percent` is 100 if a kind of work had a
    /// step in flight during that time, and 0 if it had none. Work that keeps several steps in a
    /// pipeline reports how full the pipeline was, since a half-empty one runs at half the speed.
    pub fn advance(&mut self, now_us: u64, busy_percent: impl Fn(Work) -> u32) {
        let elapsed_us = now_us.saturating_sub(self.now_us) as i64;
        self.now_us = now_us;
        let share = i64::from(self.share_percent);
        for (work, bucket) in Work::ALL.into_iter().zip(&mut self.buckets) {
            let used = i64::from(busy_percent(work));
            let balance = bucket.balance + elapsed_us * (share - used);
            bucket.balance = balance.min(BURST_US as i64 * share);
            if bucket.balance >= 0 {
                bucket.solvent_at_us = now_us;
            }
        }
    }

    /// Records the time from the arrival of a client's write until it was applied.
    pub fn record_write(&mut self, latency_us: u64) {
        self.writes += 1;
        self.write_latency_us += latency_us;
    }

    /// Adjusts the share. Call this on every tick, before resuming paused work.
    ///
    /// `delay_us` is how late the tick is. `guaranteed_percent` is the cluster setting, in which 0
    /// selects the default. `has_served_reads` is called only for a late tick, because it visits
    /// every replica. Without clients, a late tick delays no request and does not count.
    pub fn tick(
        &mut self,
        delay_us: u64,
        guaranteed_percent: u32,
        has_served_reads: impl FnOnce() -> bool,
    ) {
        let writes = std::mem::take(&mut self.writes);
        let latency_us = std::mem::take(&mut self.write_latency_us);
        let is_contended = latency_us > writes * WRITE_LATENCY_MAX_US
            || delay_us > TICK_DELAY_MAX_US && (has_served_reads() || writes > 0);
        let share = if is_contended {
            self.share_percent.saturating_sub(DECREASE_PERCENT)
        } else {
            self.share_percent + INCREASE_PERCENT
        };
        let guaranteed = match guaranteed_percent {
            0 => GUARANTEED_PERCENT_DEFAULT,
            percent => percent,
        };
        self.share_percent = share.max(guaranteed).min(100);
        for bucket in &mut self.buckets {
            if self.now_us >= bucket.solvent_at_us + PAUSE_MAX_US {
                (bucket.balance, bucket.solvent_at_us) = (0, self.now_us);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE_US: u64 = TICK_DELAY_MAX_US + 1;

    #[test]
    fn share_falls_only_under_contention() {
        for (delay_us, reads, write_us, guaranteed, expected) in [
            (0, true, Some(WRITE_LATENCY_MAX_US), 0, 100),
            (LATE_US, false, None, 0, 100),
            (LATE_US, true, None, 0, 25),
            (LATE_US, false, Some(1), 7, 7),
            (0, false, Some(WRITE_LATENCY_MAX_US + 1), 60, 60),
            (LATE_US, true, None, u32::MAX, 100),
        ] {
            let mut scheduler = Scheduler::new(0);
            for _ in 0..10 {
                write_us.inspect(|us| scheduler.record_write(*us));
                scheduler.tick(delay_us, guaranteed, || reads);
            }
            assert_eq!(scheduler.share_percent(), expected);
            (0..50).for_each(|_| scheduler.tick(0, guaranteed, || true));
            assert_eq!(scheduler.share_percent(), 100, "the share recovers");
        }
    }

    /// Runs steps of `step_us` under contention for 100 seconds, beside a rebalancing step that
    /// never ends. Returns the percentage of time that the steps took.
    fn percent_used(guaranteed: u32, step_us: u64) -> u64 {
        let mut scheduler = Scheduler::new(0);
        let (mut step_ends_us, mut used_ms) = (0, 0);
        for now_us in (1_000..=100_000_000).step_by(1_000) {
            let was_running = now_us <= step_ends_us;
            used_ms += u64::from(was_running);
            scheduler.advance(now_us, |work| {
                100 * u32::from(was_running || work == Work::Rebalance)
            });
            let is_tick = now_us % TICK_US == 0;
            if is_tick {
                scheduler.tick(LATE_US, guaranteed, || true);
            }
            let may_start = now_us == step_ends_us || is_tick && now_us > step_ends_us;
            if may_start && scheduler.admits(Work::IndexBuild) {
                step_ends_us = now_us + step_us;
            }
        }
        used_ms / 1_000
    }

    #[test]
    fn guarantees_share_for_any_step_length() {
        for guaranteed in [1, 10, 25, 50, 99, 100] {
            let least = u64::from(guaranteed) - 1;
            for step_us in [1_000, 7_000] {
                let used = percent_used(guaranteed, step_us);
                assert!((least..least + 3).contains(&used), "{used} of {guaranteed}");
            }
            for step_us in [130_000, 900_000, 4_000_000] {
                let used = percent_used(guaranteed, step_us);
                assert!(used >= least, "{used} of {guaranteed} at {step_us}");
            }
        }
    }

    #[test]
    fn stuck_step_pauses_work_for_bounded_time() {
        let mut scheduler = Scheduler::new(0);
        let admitted = (1..=100).filter(|tick| {
            scheduler.advance(tick * TICK_US, |_| 100);
            scheduler.tick(LATE_US, 1, || true);
            scheduler.admits(Work::Rebalance)
        });
        assert_eq!(admitted.count() as u64, 100 * TICK_US / PAUSE_MAX_US);
    }
}
