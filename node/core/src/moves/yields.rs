//! How much moves, and the building of indexes, give way to requests: pure, from what writes took at the partitions led here, and the time.
//!
//! While there is neither, the latency of writes is learned; while something moves, moves are halved as often as writes take twice as long, and
//! go on a little faster otherwise. They never stand still: what was begun ends. An index is built by the same rule, but begins slowly where
//! writes are served, and is in no hurry: it takes no more than what they leave, but for a little that it always gets.
//!
//! Reads pass the shard by, and mostly wait where no node sees it: for a core. So what they take is not known, and where there are any an index
//! gets a small share at most, the smaller the more is read. Reads do not slow moves down.

/// All of the pace, in parts.
pub const WHOLE: u32 = 128;
/// Pause between two looks, µs.
const LOOK_US: u64 = 500_000;
/// After a move what it leaves behind is still at work for so long: flushes, compactions, leaders that go round, µs.
const CALM_US: u64 = 5_000_000;
/// What writes may take whatever they took before, µs: a few syncs of a disk with something to do.
const FLOOR_US: u64 = 10_000;
/// The same on a node that has not seen a calm time yet, µs.
const UNKNOWN_US: u64 = 50_000;
/// Of what writes take in calm times, what they may take while something moves.
const PERCENT: u64 = 200;
/// Fewer writes say nothing.
const WRITES_MIN: u32 = 20;
/// Bytes a second of a node from which on moves are slowed where they have no limit.
const UNLIMITED: u64 = 32 << 20;
/// Bytes a second of a node that moves may always send, or their limit if that is less. What is written while a snapshot is on its way is kept for
/// its receiver, and there is an end to that.
const BYTES_MIN: u64 = 8 << 20;
/// All that the building of indexes may take of a shard's time, in parts.
const BUILD_WHOLE: u32 = 1024;
/// What it begins with where requests are served.
const BUILD_FIRST: u32 = BUILD_WHOLE / 32;
/// What it gets however long writes take: on a disk that is slow anyhow it would never end otherwise.
const BUILD_LEAST: u32 = BUILD_FIRST / 2;
/// From so many reads a second of a shard on it gets no more than it begins with.
const READS_MIN: f64 = 10.0;
/// From so many on it gets as much less as there are more: they queue up behind each of its steps, and take the longer to get through.
const READS_MANY: f64 = 50.0;
/// What it gets however much is read. Steps of over 6 ms get more: no pause is longer than 0.8 s.
const BUILD_BESIDE_READS: u32 = BUILD_WHOLE / 128;
/// It grows by one part in so many with each look at which nobody suffers.
const BUILD_GROWS: u32 = 16;
/// The same as [`PERCENT`] and [`FLOOR_US`] while an index is built.
const BUILD_PERCENT: u64 = 150;
const BUILD_FLOOR_US: u64 = 5_000;
/// It pauses for no longer, µs; with less than [`BUILD_FIRST`] for so much longer as it has less.
const BUILD_PAUSE_US: u64 = 200_000;
/// Half octaves from [`LEAST_LOG`] on: a minute is within.
const BUCKETS: usize = 42;
/// All below 2⁶ µs is one.
const LEAST_LOG: u32 = 6;

/// Kept by a shard.
#[derive(Debug)]
pub struct Yield {
    /// Writes of the last seconds by what they took; half is forgotten with each look.
    writes: [u32; BUCKETS],
    looked_at: u64,
    /// From when on it counts as calm, monotonic µs.
    calm_from: u64,
    /// 99 of 100 writes took no longer in calm times, µs; 0: not known.
    usual_us: u64,
    /// 1..=[`WHOLE`].
    share: u32,
    /// [`BUILD_BESIDE_READS`]..=[`BUILD_WHOLE`].
    build: u32,
}

/// What is done in the cluster beside requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beside {
    /// Some replica is on its way.
    pub moves: bool,
    /// Some index is built over items that were there before it.
    pub builds: bool,
}

impl Default for Yield {
    fn default() -> Yield {
        Yield {
            writes: [0; BUCKETS],
            looked_at: 0,
            calm_from: 0,
            usual_us: 0,
            share: WHOLE,
            build: BUILD_WHOLE,
        }
    }
}

fn bucket(us: u64) -> usize {
    let us = us.max(1 << LEAST_LOG);
    let log = us.ilog2();
    let upper_half = (us >> (log - 1)) & 1;
    let number = 2 * (log - LEAST_LOG) as usize + upper_half as usize;
    number.min(BUCKETS - 1)
}

/// Where a bucket ends, µs.
fn end_of(bucket: usize) -> u64 {
    let start = 1u64 << (LEAST_LOG as usize + bucket / 2);
    match bucket % 2 {
        0 => start + start / 2,
        _ => 2 * start,
    }
}

impl Yield {
    /// A write was applied so long after it had come, µs.
    pub fn note(&mut self, took_us: u64) {
        let count = &mut self.writes[bucket(took_us)];
        *count = count.saturating_add(1);
    }

    pub fn is_due(&self, now_us: u64) -> bool {
        now_us >= self.looked_at + LOOK_US
    }

    /// Looks at the writes since the last time, and at the small reads a second that the replicas here serve.
    pub fn look(&mut self, beside: Beside, reads: f64, now_us: u64) {
        self.looked_at = now_us;
        if beside.moves || beside.builds {
            self.calm_from = now_us + CALM_US;
        }
        let now_take = self.take_p99();
        let is_calm = now_us >= self.calm_from;
        if let Some(us) = now_take.filter(|_| is_calm) {
            self.usual_us = match self.usual_us {
                0 => us,
                usual => (7 * usual + us) / 8,
            };
        }
        let suffers =
            !is_calm && now_take.is_some_and(|us| us > self.bearable_us(PERCENT, FLOOR_US));
        self.share = match suffers {
            true => (self.share / 2).max(1),
            false => (self.share + 1).min(WHOLE),
        };
        self.build = match now_take {
            None => (self.build * 2).min(BUILD_WHOLE),
            Some(_) if !beside.builds => BUILD_FIRST,
            Some(us) if us > self.bearable_us(BUILD_PERCENT, BUILD_FLOOR_US) => {
                (self.build / 2).max(BUILD_LEAST)
            }
            Some(_) => (self.build + (self.build / BUILD_GROWS).max(1)).min(BUILD_WHOLE),
        };
        if reads >= READS_MIN {
            let most = (f64::from(BUILD_FIRST) * READS_MANY / reads) as u32;
            self.build = self.build.min(most.clamp(BUILD_BESIDE_READS, BUILD_FIRST));
        }
    }

    /// Whether the building of indexes leaves room for requests now.
    pub fn gives_way(&self) -> bool {
        self.build < BUILD_WHOLE
    }

    /// How long the building of indexes pauses after a step that took so long, µs.
    pub fn pause_us(&self, took_us: u64) -> u64 {
        let (build, rest) = (u64::from(self.build), u64::from(BUILD_WHOLE - self.build));
        let most_us = BUILD_PAUSE_US * u64::from(BUILD_FIRST.max(self.build)) / build;
        (took_us.min(most_us) * rest / build).min(most_us)
    }

    /// What writes may take: so many hundredths of what they take in calm times, or `floor_us`.
    fn bearable_us(&self, percent: u64, floor_us: u64) -> u64 {
        match self.usual_us {
            0 => UNKNOWN_US,
            usual => (usual * percent / 100).max(floor_us),
        }
    }

    /// What 99 of 100 recent writes took at most, µs, if there were enough.
    fn take_p99(&mut self) -> Option<u64> {
        let all = self
            .writes
            .iter()
            .fold(0u32, |sum, n| sum.saturating_add(*n));
        let mut left = all / 100;
        let mut p99 = 0;
        for (number, count) in self.writes.iter().enumerate().rev() {
            if *count > left {
                p99 = end_of(number);
                break;
            }
            left -= count;
        }
        for count in &mut self.writes {
            *count -= count.div_ceil(2);
        }
        (all >= WRITES_MIN).then_some(p99)
    }

    /// Parts of [`WHOLE`] by which moves are held back; 0: not at all.
    pub fn held_back(&self) -> u32 {
        WHOLE - self.share
    }

    /// Bytes a second that moves may send now under a limit of the node; 0: no limit.
    pub fn limit(&self, limit: u64) -> u64 {
        if self.share == WHOLE {
            return limit;
        }
        let all = match limit {
            0 => UNLIMITED,
            limit => limit,
        };
        let share = u128::from(all) * u128::from(self.share) / u128::from(WHOLE);
        (share as u64).max(all.min(BYTES_MIN))
    }
}

/// Moves that a node may be part of at once, of so many, where moves are held back by so many parts: one always.
pub fn moves(all: u32, held_back: u32) -> u32 {
    let share = u64::from(WHOLE.saturating_sub(held_back));
    let moves = u64::from(all) * share / u64::from(WHOLE);
    (moves as u32).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: Beside = Beside {
        moves: false,
        builds: false,
    };
    const MOVES: Beside = Beside {
        moves: true,
        builds: false,
    };
    const BUILDS: Beside = Beside {
        moves: false,
        builds: true,
    };

    /// Looks for so many seconds at writes that take so long.
    fn run(pace: &mut Yield, beside: Beside, us: u64, seconds: u64) {
        for _ in 0..seconds * 2 {
            for _ in 0..100 {
                pace.note(us);
            }
            let at = pace.looked_at + LOOK_US;
            assert!(pace.is_due(at) && !pace.is_due(at - 1));
            pace.look(beside, 0.0, at);
        }
    }

    #[test]
    fn an_index_is_built_by_what_requests_leave() {
        let mut pace = Yield::default();
        assert_eq!(pace.pause_us(20_000), 0, "nobody is there to suffer");
        run(&mut pace, CALM, 8_000, 20);
        let first = pace.pause_us(1_000);
        assert_eq!(first, 31_000, "it begins slowly");
        assert_eq!(pace.pause_us(20_000), BUILD_PAUSE_US);
        run(&mut pace, BUILDS, 9_000, 20);
        let grown = pace.pause_us(1_000);
        assert!((1_000..first / 4).contains(&grown), "{grown}");
        run(&mut pace, BUILDS, 25_000, 1);
        let halved = pace.pause_us(1_000);
        assert!((2 * grown..6 * grown).contains(&halved), "{halved}");
        run(&mut pace, BUILDS, 25_000, 60);
        assert_eq!(pace.pause_us(1_000), 63_000, "slower than it began");
        assert_eq!(pace.pause_us(20_000), 400_000, "never for good");
        for _ in 0..20 {
            let at = pace.looked_at + LOOK_US;
            pace.look(BUILDS, 0.0, at);
        }
        assert_eq!(pace.pause_us(20_000), 0);
    }

    #[test]
    fn an_index_gives_way_to_reads_from_its_first_step_on() {
        let mut pace = Yield::default();
        let mut pause_us = |beside, reads| {
            for _ in 0..20 {
                let at = pace.looked_at + LOOK_US;
                pace.look(beside, reads, at);
            }
            assert_eq!(pace.held_back(), 0);
            pace.pause_us(1_000)
        };
        assert_eq!(pause_us(CALM, READS_MIN), 31_000);
        assert_eq!(pause_us(BUILDS, READS_MIN), 31_000);
        assert_eq!(pause_us(BUILDS, READS_MANY), 31_000);
        assert_eq!(pause_us(BUILDS, 2.0 * READS_MANY), 63_000);
        assert_eq!(pause_us(BUILDS, 4.0 * READS_MANY), 127_000);
        assert_eq!(pause_us(BUILDS, f64::INFINITY), 127_000, "never for good");
        assert_eq!(pause_us(BUILDS, READS_MIN / 2.0), 0);
    }

    #[test]
    fn moves_give_way_while_writes_take_longer_than_in_calm_times_and_come_back() {
        let mut pace = Yield::default();
        run(&mut pace, CALM, 12_000, 20);
        assert_eq!(pace.held_back(), 0);
        run(&mut pace, MOVES, 14_000, 5);
        assert_eq!(pace.held_back(), 0, "as long as it is usual");
        run(&mut pace, MOVES, 80_000, 2);
        assert_eq!(pace.held_back(), WHOLE - WHOLE / 16);
        run(&mut pace, MOVES, 80_000, 60);
        assert_eq!(pace.held_back(), WHOLE - 1, "never all");
        run(&mut pace, MOVES, 14_000, 10);
        let some = pace.held_back();
        assert!((WHOLE / 2..WHOLE - 1).contains(&some), "{some}: slowly");
        run(&mut pace, MOVES, 14_000, 60);
        assert_eq!(pace.held_back(), 0);
    }

    #[test]
    fn one_slow_write_of_a_hundred_is_seen_and_one_of_a_thousand_is_not() {
        for (fast, slows) in [(90, true), (999, false)] {
            let mut pace = Yield::default();
            run(&mut pace, CALM, 1000, 20);
            pace.writes = [0; BUCKETS];
            (0..fast).for_each(|_| pace.note(1000));
            pace.note(500_000);
            let at = pace.looked_at + LOOK_US;
            pace.look(MOVES, 0.0, at);
            assert_eq!(pace.held_back() > 0, slows, "1 of {fast}");
        }
    }

    #[test]
    fn without_requests_or_on_a_fast_disk_moves_run_as_they_may() {
        let mut pace = Yield::default();
        run(&mut pace, CALM, 200, 20);
        run(&mut pace, MOVES, 5_000, 20);
        assert_eq!(pace.held_back(), 0, "25 times as long, and nobody suffers");
        run(&mut pace, MOVES, 900_000, 5);
        assert!(pace.held_back() > 0);
        for _ in 0..200 {
            let at = pace.looked_at + LOOK_US;
            pace.look(MOVES, 0.0, at);
        }
        assert_eq!(pace.held_back(), 0, "nobody is there to suffer");
    }

    #[test]
    fn a_limit_is_shared_out_and_has_a_floor() {
        let mut pace = Yield::default();
        assert_eq!((pace.limit(0), pace.limit(1000)), (0, 1000));
        pace.share = WHOLE / 4;
        assert_eq!(pace.limit(0), UNLIMITED / 4);
        assert_eq!(pace.limit(64 << 20), 16 << 20);
        pace.share = 1;
        assert_eq!(pace.limit(1 << 20), 1 << 20);
        assert_eq!(pace.limit(1000), 1000);
        assert_eq!(pace.limit(u64::MAX), u64::MAX / 128);
        assert_eq!((moves(8, 0), moves(8, WHOLE / 2), moves(2, 127)), (8, 4, 1));
    }

    #[test]
    fn buckets_hold_what_they_end_above() {
        for us in [0, 1, 64, 95, 96, 127, 128, 1000, 50_000, 3_000_000] {
            let number = bucket(us);
            assert!(us < end_of(number), "{us}");
            assert!(number == 0 || us >= end_of(number - 1), "{us}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }
}
