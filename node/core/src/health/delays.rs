//! Measures how long this node waits for its disk and its CPU, and compares that with its peers.

use std::collections::{BTreeMap, VecDeque};

use super::Symptom;
use super::links::UNRELIABLE_FAILURES;
use crate::store::backlog::Pressure;
use crate::time::TICK_US;
use crate::wire::health::{Measure, Measures};

/// A peer is faster if its delay is at most this fraction of this node's.
const FASTER_DIVISOR: u64 = 4;
/// The typical delay of the disk is the median of this many ticks in which it was in use.
const DISK_SAMPLES: usize = 30;
/// A sample of the disk is dropped at this age, so that an idle node recovers, in µs.
const SAMPLE_AGE_MAX_US: u64 = 10_000_000;
/// The typical delay of a reactor is the mean of this many ticks.
const REACTOR_SAMPLES: usize = 10;
/// A tick counts as at most this late, so that one pause is no symptom, in µs.
const LATENESS_MAX_US: u64 = 500_000;

/// The values from which a resource is slow.
struct Limits {
    typical_us: u64,
    stall_us: u64,
    /// Up to this load, the node cannot have saturated the resource itself.
    light_load: u64,
}

impl Limits {
    /// A peer with much less work says nothing about a node that is merely busy.
    fn is_comparable(&self, own: Measure, peer: Measure) -> bool {
        own.load <= self.light_load || peer.load >= own.load / 2
    }
}

const SYNCS: Limits = Limits {
    typical_us: 50_000,
    stall_us: 500_000,
    light_load: 256 << 10,
};
/// Reads are sampled only once per tick.
const READS: Limits = Limits {
    typical_us: 2 * TICK_US,
    stall_us: 1_000_000,
    light_load: 0,
};
const REACTORS: Limits = Limits {
    typical_us: 100_000,
    stall_us: 1_000_000,
    light_load: 100_000,
};

/// The longest delay in each of the latest ticks in which the disk was in use, with its time.
#[derive(Debug, Default)]
struct Samples(VecDeque<(u64, u64)>);

impl Samples {
    /// Adds the sample of a tick, if it has one, and returns the median. Missing samples are 0.
    fn median(&mut self, sample_us: Option<u64>, now_us: u64) -> u64 {
        self.0.extend(sample_us.map(|delay_us| (now_us, delay_us)));
        self.0
            .retain(|(at_us, _)| now_us < at_us + SAMPLE_AGE_MAX_US);
        self.0.drain(..self.0.len().saturating_sub(DISK_SAMPLES));
        let mut delays: Vec<u64> = self.0.iter().map(|(_, delay_us)| *delay_us).collect();
        delays.sort_unstable_by(|a, b| b.cmp(a));
        delays.get(DISK_SAMPLES / 2).copied().unwrap_or(0)
    }
}

#[derive(Debug, Default)]
struct Ticks {
    last_us: u64,
    lateness_us: VecDeque<u64>,
}

/// The measurements of a node. Times are in monotonic µs.
#[derive(Debug, Default)]
pub(super) struct Delays {
    append_began_us: Option<u64>,
    /// The longest synced append since the last sample.
    longest_sync_us: Option<u64>,
    /// The bytes that were appended in about the last second.
    recent_bytes: u64,
    syncs: Samples,
    reads: Samples,
    reactors: BTreeMap<u32, Ticks>,
    cpu_us: u64,
}

impl Delays {
    pub fn begin_append(&mut self, now_us: u64) {
        self.append_began_us = Some(now_us);
    }

    pub fn end_append(&mut self, bytes: usize, is_synced: bool, now_us: u64) {
        let began_us = self.append_began_us.take().filter(|_| is_synced);
        let took_us = began_us.map(|began_us| now_us.saturating_sub(began_us));
        self.longest_sync_us = self.longest_sync_us.max(took_us);
        self.recent_bytes += bytes as u64;
    }

    pub fn on_reactor_tick(&mut self, reactor: u32, cpu_us: u64, now_us: u64) {
        self.cpu_us = cpu_us;
        let ticks = self.reactors.entry(reactor).or_default();
        let last_us = std::mem::replace(&mut ticks.last_us, now_us);
        if last_us > 0 {
            let late_us = now_us.saturating_sub(last_us + TICK_US);
            ticks.lateness_us.push_front(late_us.min(LATENESS_MAX_US));
            ticks.lateness_us.truncate(REACTOR_SAMPLES);
        }
    }

    /// Ends a tick, and returns the current measures.
    pub fn sample(&mut self, read_us: u64, now_us: u64) -> Measures {
        let append_us = self.append_began_us.map(|at| now_us.saturating_sub(at));
        let sync_us = self.longest_sync_us.take().max(append_us);
        self.recent_bytes -= self.recent_bytes.div_ceil(1_000_000 / TICK_US);
        let over_reactors =
            |of: &dyn Fn(&Ticks) -> u64| self.reactors.values().map(of).max().unwrap_or(0);
        Measures {
            syncs: Measure {
                typical_us: self.syncs.median(sync_us, now_us),
                stall_us: append_us.unwrap_or(0),
                load: self.recent_bytes,
            },
            reads: Measure {
                typical_us: self.reads.median(Some(read_us), now_us),
                stall_us: read_us,
                load: 0,
            },
            reactors: Measure {
                typical_us: over_reactors(&|ticks| ticks.lateness_us.iter().sum())
                    / REACTOR_SAMPLES as u64,
                stall_us: over_reactors(&|ticks| now_us.saturating_sub(ticks.last_us + TICK_US)),
                load: self.cpu_us,
            },
            link_failures: 0,
            engine_pressure: 0,
        }
    }
}

/// Returns the first symptom that this node has and that most of its peers lack.
pub(super) fn diagnose(own: &Measures, peers: &[Measures]) -> Option<Symptom> {
    let is_outlier = |of: fn(&Measures) -> Measure, limits: &Limits| {
        let own = of(own);
        let comparable = peers
            .iter()
            .map(of)
            .filter(|it| limits.is_comparable(own, *it));
        (own.typical_us >= limits.typical_us || own.stall_us >= limits.stall_us)
            && is_majority(comparable.map(|it| it.delay_us() <= own.delay_us() / FASTER_DIVISOR))
    };
    Symptom::ALL.into_iter().find(|symptom| match symptom {
        Symptom::SlowSyncs => is_outlier(|it| it.syncs, &SYNCS),
        Symptom::SlowReads => is_outlier(|it| it.reads, &READS),
        Symptom::SlowReactor => is_outlier(|it| it.reactors, &REACTORS),
        Symptom::UnreliableNetwork => {
            let is_comparable = |it: &&Measures| REACTORS.is_comparable(own.reactors, it.reactors);
            let comparable = peers.iter().filter(is_comparable);
            let few = u64::from(own.link_failures) / FASTER_DIVISOR;
            own.link_failures >= UNRELIABLE_FAILURES
                && is_majority(comparable.map(|it| u64::from(it.link_failures) <= few))
        }
    })
}

/// Whether this node's engine throttles all writes, while those of most peers throttle none.
pub(super) fn has_lagging_engine(own: &Measures, peers: &[Measures]) -> bool {
    Pressure(own.engine_pressure) >= Pressure::FULL
        && is_majority(peers.iter().map(|peer| peer.engine_pressure == 0))
}

fn is_majority(votes: impl Iterator<Item = bool>) -> bool {
    let margin: i64 = votes.map(|vote| if vote { 1 } else { -1 }).sum();
    margin > 0
}
