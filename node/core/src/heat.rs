//! Measures the load of a partition on the nodes that serve its requests.
//!
//! ```text
//!   local reads, requests at the leader ─► Meter (counters and a sample of rows)
//!                                       ─► Rates (decayed) ─► report to the metadata leader
//! ```
//! The sample tracks the most requested rows with the Space-Saving algorithm (Metwally et al.,
//! "Efficient Computation of Frequent and Top-k Elements in Data Streams", 2005). Its weights are
//! halved once per second. Under uniform load the sampled rows are roughly random, so the sample
//! also shows which split key halves the load.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use kv_model::encoding::key::collection_start;
use parking_lot::Mutex;

/// The number of rows in the sample. Under uniform load, the split key is then off by about 5%. A
/// larger error would leave one half overloaded.
const ROWS_MAX: usize = 96;
/// One in this many requests is sampled.
const SAMPLE_INTERVAL: u64 = 8;
/// The time constant of the rates' exponential decay, in µs.
const DECAY_US: u64 = 1_000_000;
/// The minimum share of the load on each side of a split, in percent.
const PART_MIN_PERCENT: u64 = 10;
/// A partition key is hot if its share of the load exceeds this, in percent.
const HOT_PERCENT: u64 = 50;

/// Reading or writing this many bytes costs as much as one small request.
const REQUEST_BYTES: f64 = 8192.0;

/// Returns the cost of requests and their bytes, in units of one small request.
pub fn cost(requests: f64, bytes: f64) -> f64 {
    requests + bytes / REQUEST_BYTES
}

/// The request counters of one partition on one node. Any thread updates them, and the reactor that
/// owns the replica reads them.
#[derive(Debug, Default)]
pub struct Meter {
    reads: AtomicU64,
    writes: AtomicU64,
    bytes: AtomicU64,
    /// Whether this replica has served a read since [`Meter::take_served`] was last called.
    served: AtomicBool,
    rows: Mutex<TopRows>,
}

impl Meter {
    /// Counts a read of a row, or of a range that starts at the row.
    pub fn record_read(&self, row: &[u8], bytes: usize) {
        let number = self.reads.fetch_add(1, Ordering::Relaxed);
        self.served.store(true, Ordering::Relaxed);
        self.add_read_bytes(bytes);
        self.sample(number, row);
    }

    /// Counts a write of a row.
    pub fn record_write(&self, row: &[u8], bytes: usize) {
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.sample(number, row);
    }

    /// Adds the result size of a read that was already counted.
    pub fn add_read_bytes(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Whether this replica has served a read since the previous call.
    pub fn take_served(&self) -> bool {
        self.served.swap(false, Ordering::Relaxed)
    }

    fn sample(&self, number: u64, row: &[u8]) {
        // Drop the sample if the lock is held, so that no request blocks on it.
        if number.is_multiple_of(SAMPLE_INTERVAL)
            && let Some(mut rows) = self.rows.try_lock()
        {
            // With a weight of 1, the next halving would drop every row that was sampled once, and
            // the remaining rows would seem to have all the load.
            rows.add(row, SAMPLE_INTERVAL);
        }
    }

    /// Returns and resets the reads that a follower has served since the previous call.
    pub fn take_reads(&self) -> ReadStats {
        let sampled = std::mem::take(&mut self.rows.lock().rows).into_iter();
        let (rows, weights) = sampled.map(|(row, weight)| (row, weight as u32)).unzip();
        ReadStats {
            count: self.reads.swap(0, Ordering::Relaxed) as u32,
            bytes: self.bytes.swap(0, Ordering::Relaxed),
            rows,
            weights,
        }
    }

    /// Adds the reads that a follower has served to the leader's counters.
    pub fn add_reads(&self, reads: &ReadStats) {
        self.reads.fetch_add(reads.count.into(), Ordering::Relaxed);
        self.bytes.fetch_add(reads.bytes, Ordering::Relaxed);
        let mut rows = self.rows.lock();
        for (row, weight) in reads.rows.iter().zip(&reads.weights).take(ROWS_MAX) {
            rows.add(row, u64::from(*weight));
        }
    }

    fn totals(&self) -> [u64; 3] {
        [&self.reads, &self.writes, &self.bytes].map(|total| total.load(Ordering::Relaxed))
    }

    /// Halves the weights of the sampled rows.
    pub fn decay(&self) {
        self.rows.lock().halve();
    }

    /// Starts to count the requests on each side of a candidate split key, or stops if there is
    /// none. Returns whether the previous candidate has divided the requests since it was set.
    ///
    /// The sampled rows cannot tell that, because they remember a hot key for seconds after the
    /// load has moved to another one.
    pub fn try_split_key(&self, at: Option<Bytes>) -> bool {
        let next = at.map(|at| Candidate { at, sides: [0; 2] });
        let tried = std::mem::replace(&mut self.rows.lock().candidate, next);
        tried.is_some_and(|Candidate { sides, .. }| is_divided(sides[0], sides[1]))
    }

    /// Returns the sampled rows and their weights, sorted by row key.
    pub fn rows(&self) -> Vec<(Bytes, u64)> {
        let mut rows = self.rows.lock().rows.clone();
        rows.sort();
        rows
    }
}

/// The read counts that a follower's [`Meter`] sends to its leader's.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadStats {
    #[prost(uint32, tag = "1")]
    pub count: u32,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The sampled rows. `weights` has one element for each.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub rows: Vec<Bytes>,
    #[prost(uint32, repeated, tag = "4")]
    pub weights: Vec<u32>,
}

/// The most frequently sampled rows and their weights.
#[derive(Debug, Default)]
struct TopRows {
    rows: Vec<(Bytes, u64)>,
    candidate: Option<Candidate>,
}

/// A split key, and the weights that were sampled to its left and to its right since it was chosen.
#[derive(Debug)]
struct Candidate {
    at: Bytes,
    sides: [u64; 2],
}

impl TopRows {
    fn add(&mut self, row: &[u8], weight: u64) {
        if let Some(Candidate { at, sides }) = &mut self.candidate {
            sides[usize::from(*row >= at[..])] += weight;
        }
        if let Some((_, count)) = self.rows.iter_mut().find(|(known, _)| *known == row) {
            *count += weight;
            return;
        }
        let row = Bytes::copy_from_slice(row);
        if self.rows.len() < ROWS_MAX {
            return self.rows.push((row, weight));
        }
        if let Some(least) = self.rows.iter_mut().min_by_key(|(_, count)| *count) {
            *least = (row, least.1 + weight);
        }
    }

    fn halve(&mut self) {
        self.rows.iter_mut().for_each(|(_, count)| *count /= 2);
        self.rows.retain(|(_, count)| *count > 0);
    }
}

/// Exponentially decayed rates, per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    last_totals: [u64; 3],
    at_us: u64,
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
}

impl Rates {
    /// Starts with zero rates, ignoring what the meter has counted so far.
    pub fn new(meter: &Meter, now_us: u64) -> Rates {
        Rates {
            last_totals: meter.totals(),
            at_us: now_us,
            ..Rates::default()
        }
    }

    pub fn update(&mut self, meter: &Meter, now_us: u64) {
        let elapsed_us = now_us.saturating_sub(self.at_us);
        if elapsed_us == 0 {
            return;
        }
        let totals = meter.totals();
        let weight = elapsed_us as f64 / (elapsed_us + DECAY_US) as f64;
        let rates = [&mut self.reads, &mut self.writes, &mut self.bytes];
        for ((rate, last), total) in rates.into_iter().zip(self.last_totals).zip(totals) {
            let now = total.saturating_sub(last) as f64 * 1e6 / elapsed_us as f64;
            *rate += (now - *rate) * weight;
        }
        (self.last_totals, self.at_us) = (totals, now_us);
    }

    /// Returns the load, in small requests per second.
    pub fn cost(&self) -> f64 {
        cost(self.reads + self.writes, self.bytes)
    }
}

/// The distribution of load over a partition's rows: its best split keys and its hot spots.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadDistribution {
    /// The split key that best halves the load: the first row of the right part.
    pub split_key: Option<Bytes>,
    /// The split key that gives the right part about a third of the load.
    pub third_split_key: Option<Bytes>,
    /// The busiest row and its share of the load, even if the row is not hot.
    pub top: Option<(Bytes, f64)>,
    /// If a partition key is hot, one of its rows and the key's share of the load.
    pub hot: Option<(Bytes, f64)>,
}

/// Whether each side of a split has at least the minimum share of the load.
fn is_divided(left: u64, right: u64) -> bool {
    let least = left.min(right);
    least > 0 && least * 100 >= (left + right) * PART_MIN_PERCENT
}

impl LoadDistribution {
    /// Analyzes a sample. `unit` maps a row to the first row of the indivisible range that contains
    /// it, or to `None` if that range starts the partition.
    pub fn from_sample(
        rows: &[(Bytes, u64)],
        unit: impl Fn(&Bytes) -> Option<Bytes>,
    ) -> LoadDistribution {
        let total: u64 = rows.iter().map(|(_, weight)| weight).sum();
        let top = rows.iter().max_by_key(|(_, weight)| *weight);
        let top = top.map(|(row, weight)| (row.clone(), *weight as f64 / total as f64));
        let mut units: BTreeMap<Option<Bytes>, u64> = BTreeMap::new();
        for (row, weight) in rows {
            *units.entry(unit(row)).or_default() += weight;
        }
        // Candidate split keys, each with the load to its right.
        let mut candidates: Vec<(Bytes, u64)> = Vec::new();
        let mut left = 0;
        for (unit, weight) in units {
            // Rows without a split key (`None`) sort first. They are at the start of the partition.
            let divides = is_divided(left, total - left);
            candidates.extend(unit.filter(|_| divides).map(|at| (at, total - left)));
            left += weight;
        }
        let best_split_key = |parts: u64| {
            let deviation = |(_, right): &&(Bytes, u64)| (right * parts).abs_diff(total);
            candidates
                .iter()
                .min_by_key(deviation)
                .map(|(at, _)| at.clone())
        };
        LoadDistribution {
            split_key: best_split_key(2),
            third_split_key: best_split_key(3),
            top,
            hot: hot_key(rows, total),
        }
    }
}

fn hot_key(rows: &[(Bytes, u64)], total: u64) -> Option<(Bytes, f64)> {
    let mut keys: BTreeMap<&[u8], (u64, &Bytes)> = BTreeMap::new();
    for (row, weight) in rows {
        keys.entry(collection_start(row)).or_insert((0, row)).0 += weight;
    }
    let (weight, row) = keys.into_values().max_by_key(|(weight, _)| *weight)?;
    let is_hot = weight * 100 > total * HOT_PERCENT;
    is_hot.then(|| (row.clone(), weight as f64 / total as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(n: u32) -> Bytes {
        Bytes::from(format!("row-{n:04}"))
    }

    fn shape(meter: &Meter) -> LoadDistribution {
        LoadDistribution::from_sample(&meter.rows(), |row| Some(row.clone()))
    }

    #[test]
    fn marks_only_the_serving_replica_as_served() {
        let (leader, follower) = (Meter::default(), Meter::default());
        follower.record_read(b"a", 10);
        leader.add_reads(&follower.take_reads());
        leader.record_write(b"a", 1000);
        assert!(!leader.take_served() && follower.take_served());
        assert!(!follower.take_served());
    }

    #[test]
    fn counts_follower_reads_once_at_the_leader() {
        let (follower, leader) = (Meter::default(), Meter::default());
        (0..80).for_each(|_| follower.record_read(&row(1), 10));
        leader.add_reads(&follower.take_reads());
        leader.add_reads(&follower.take_reads());
        assert_eq!(leader.totals(), [80, 0, 800]);
        assert_eq!(leader.rows(), [(row(1), 80)]);
    }

    #[test]
    fn rates_converge_and_decay() {
        let meter = Meter::default();
        let mut rates = Rates::new(&meter, 0);
        for tick in 1..=100 {
            for n in 0..50 {
                meter.record_read(&row(n), 100);
            }
            rates.update(&meter, tick * 100_000);
        }
        assert!((rates.reads - 500.0).abs() < 1.0, "{rates:?}");
        assert!((rates.bytes - 50_000.0).abs() < 100.0, "{rates:?}");
        for tick in 101..=200 {
            rates.update(&meter, tick * 100_000);
        }
        assert!(rates.cost() < 1.0, "{rates:?}");
    }

    #[test]
    fn splits_uniform_load_in_the_middle() {
        let meter = Meter::default();
        // The stride is coprime to the sampling interval, so that all rows are sampled.
        for n in 0..80_000_u32 {
            meter.record_read(&row(n.wrapping_mul(619) % 1000), 1);
        }
        let shape = shape(&meter);
        let cut = shape.split_key.clone().unwrap();
        assert!(row(400) < cut && cut < row(600), "{cut:?}");
        let third = shape.third_split_key.clone().unwrap();
        assert!(row(570) < third && third < row(770), "{third:?}");
        assert_eq!(shape.hot, None);
        assert!(meter.rows().len() <= ROWS_MAX);
    }

    #[test]
    fn detects_a_hot_key() {
        let rows = [(row(1), 5), (row(2), 90), (row(3), 5)];
        let shape = LoadDistribution::from_sample(&rows, |row| Some(row.clone()));
        assert_eq!((shape.split_key, shape.hot), (None, Some((row(2), 0.9))));
        let rows = [(row(1), 30), (row(2), 60), (row(3), 10)];
        let shape = LoadDistribution::from_sample(&rows, |row| Some(row.clone()));
        assert_eq!(
            (shape.split_key, shape.top.unwrap().0),
            (Some(row(2)), row(2))
        );
        assert_eq!(
            LoadDistribution::from_sample(&[], |row| Some(row.clone())),
            LoadDistribution::default()
        );
    }

    #[test]
    fn sums_the_rows_of_a_hot_partition_key() {
        use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};
        let row = |key: &str, sort: u8| {
            let key = partition_key(&[Part::S(key)]);
            Bytes::from(row_key(1, 1 << 127, &key, ITEM_INDEX, &[sort]))
        };
        let mut rows: Vec<(Bytes, u64)> = (0..20).map(|sort| (row("a", sort), 1)).collect();
        rows.push((row("b", 0), 5));
        let shape = LoadDistribution::from_sample(&rows, |row| Some(row.clone()));
        assert_eq!(shape.top, Some((row("b", 0), 0.2)));
        assert_eq!(shape.hot, Some((row("a", 0), 0.8)));
    }

    #[test]
    fn split_key_stays_valid_only_for_stationary_load() {
        let stays_valid = |row_at: fn(u32) -> u32| {
            let meter = Meter::default();
            let write_rows = |numbers: std::ops::Range<u32>| {
                for number in numbers {
                    meter.record_write(&row(row_at(number)), 1);
                    // Simulate 1,000 requests per second.
                    if number % 1000 == 999 {
                        meter.decay();
                    }
                }
            };
            write_rows(0..1000);
            let cut = shape(&meter).split_key.unwrap();
            assert!(!meter.try_split_key(Some(cut)));
            write_rows(1000..2500);
            meter.try_split_key(None)
        };
        assert!(stays_valid(|n| n.wrapping_mul(619) % 1000));
        // Sequential writes or a scan.
        assert!(!stays_valid(|n| n));
        assert!(!stays_valid(|n| 9000 - n));
        // A hot key that is succeeded by another.
        assert!(!stays_valid(|n| u32::from(n >= 800)));
    }

    #[test]
    fn keeps_indivisible_ranges_whole() {
        let rows = [(row(1), 30), (row(2), 30), (row(3), 40)];
        // Rows 2 and 3 are indivisible, and row 1 starts the partition.
        let unit = |r: &Bytes| (*r != row(1)).then(|| row(2));
        assert_eq!(
            LoadDistribution::from_sample(&rows, unit).split_key,
            Some(row(2))
        );
        let unit = |_: &Bytes| Some(row(0));
        assert_eq!(LoadDistribution::from_sample(&rows, unit).split_key, None);
    }

    #[test]
    fn a_halving_does_not_inflate_the_share_of_the_busiest_row() {
        let meter = Meter::default();
        for number in 0..480u64 {
            let sample = number / SAMPLE_INTERVAL;
            let row = if sample.is_multiple_of(10) { 0 } else { sample };
            meter.record_write(&row.to_be_bytes(), 0);
        }
        meter.decay();
        let distribution = LoadDistribution::from_sample(&meter.rows(), |row| Some(row.clone()));
        assert_eq!(distribution.top.map(|(_, share)| share), Some(0.1));
        assert!(distribution.split_key.is_some());
    }
}
