//! The core workloads of the Yahoo! Cloud Serving Benchmark, and their key distributions (Cooper et
//! al., "Benchmarking Cloud Serving Systems with YCSB", 2010).

use rand::Rng;

/// The exponent of YCSB's Zipfian distribution.
const ZIPF_EXPONENT: f64 = 0.99;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    /// Replaces one field of a record.
    Update,
    Insert,
    /// Reads up to 100 records, starting after a key.
    Scan,
    ReadModifyWrite,
}

/// A mix of two operations.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub name: &'static str,
    first: Operation,
    first_percent: u32,
    second: Operation,
    /// Whether the newest records are the most popular ones.
    prefers_latest: bool,
}

impl Workload {
    pub const A: Workload = Workload::of("A", Operation::Read, 50, Operation::Update);
    pub const B: Workload = Workload::of("B", Operation::Read, 95, Operation::Update);
    pub const C: Workload = Workload::of("C", Operation::Read, 100, Operation::Read);
    pub const D: Workload = Workload {
        prefers_latest: true,
        ..Workload::of("D", Operation::Read, 95, Operation::Insert)
    };
    pub const E: Workload = Workload::of("E", Operation::Scan, 95, Operation::Insert);
    pub const F: Workload = Workload::of("F", Operation::Read, 50, Operation::ReadModifyWrite);
    pub const ALL: [Workload; 6] = [Self::A, Self::B, Self::C, Self::D, Self::E, Self::F];

    const fn of(name: &'static str, first: Operation, percent: u32, second: Operation) -> Self {
        Workload {
            name,
            first,
            first_percent: percent,
            second,
            prefers_latest: false,
        }
    }

    pub fn operation(&self, random: &mut impl Rng) -> Operation {
        if random.random_ratio(self.first_percent, 100) {
            self.first
        } else {
            self.second
        }
    }

    /// Selects one of the keys `0..records`, of which the last is the newest.
    pub fn key(&self, keys: &Keys, records: u64, random: &mut impl Rng) -> u64 {
        let rank = keys.rank(records, random);
        if self.prefers_latest {
            records - 1 - rank
        } else {
            rank
        }
    }
}

/// A distribution of keys. The nodes hash the keys, so popular keys are not stored together.
#[derive(Debug)]
pub enum Keys {
    Uniform,
    /// Holds the cumulative weight of each rank.
    Zipfian(Vec<f64>),
}

impl Keys {
    /// Returns the Zipfian distribution over `records` ranks. `records` must not be 0.
    pub fn zipfian(records: u64) -> Keys {
        let weights = (1..=records).scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-ZIPF_EXPONENT);
            Some(*sum)
        });
        Keys::Zipfian(weights.collect())
    }

    pub fn name(&self) -> &'static str {
        match self {
            Keys::Uniform => "uniform",
            Keys::Zipfian(_) => "Zipfian",
        }
    }

    /// Returns a rank below `records`. Rank 0 is the most popular one.
    pub fn rank(&self, records: u64, random: &mut impl Rng) -> u64 {
        match self {
            Keys::Uniform => random.random_range(0..records),
            Keys::Zipfian(sums) => {
                let sums = &sums[..sums.len().min(records as usize)];
                let point = random.random_range(0.0..sums[sums.len() - 1]);
                sums.partition_point(|sum| *sum < point) as u64
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    const DRAWS: u32 = 100_000;

    /// Returns the fraction of the draws for which `is_hit` is true.
    fn share(mut is_hit: impl FnMut(&mut SmallRng) -> bool) -> f64 {
        let mut random = SmallRng::seed_from_u64(1);
        (0..DRAWS).filter(|_| is_hit(&mut random)).count() as f64 / f64::from(DRAWS)
    }

    fn assert_near(found: f64, expected: f64) {
        assert!((found / expected - 1.0).abs() < 0.06, "{found}");
    }

    #[test]
    fn keys_follow_their_distribution() {
        // The weights of 1,000 ranks add up to 7.729.
        let (zipfian, c, d) = (Keys::zipfian(1000), Workload::C, Workload::D);
        assert_near(share(|r| c.key(&zipfian, 1000, r) == 0), 1.0 / 7.729);
        assert_near(share(|r| c.key(&zipfian, 1000, r) == 1), 0.5035 / 7.729);
        assert_near(share(|r| d.key(&zipfian, 1200, r) == 1199), 1.0 / 7.729);
        assert_near(share(|r| c.key(&Keys::Uniform, 1000, r) < 100), 0.1);
    }

    #[test]
    fn workloads_have_their_share_of_reads() {
        let reads = [0.5, 0.95, 1.0, 0.95, 0.0, 0.5];
        for (workload, expected) in Workload::ALL.iter().zip(reads) {
            let found = share(|random| workload.operation(random) == Operation::Read);
            assert!((found - expected).abs() < 0.01, "{workload:?}: {found}");
        }
    }
}
