//! Shows whether a read is stuck on the disk, without a clock or a shared write on the read path.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use thread_local::ThreadLocal;

/// The reads of one thread. It has its own cache line.
#[derive(Default)]
#[repr(align(64))]
struct Slot {
    /// Grows when the thread enters or leaves the engine. It is odd in between.
    steps: AtomicU64,
    /// The value of `steps` at the last sample, and the number of samples for which it has had it.
    sampled: AtomicU64,
    unchanged: AtomicU64,
}

/// The progress of all threads that read from one engine.
#[derive(Default)]
pub(super) struct ReadProgress(ThreadLocal<Slot>);

impl ReadProgress {
    /// Runs one call into the engine.
    pub fn track<T>(&self, call: impl FnOnce() -> T) -> T {
        let steps = &self.0.get_or_default().steps;
        let entered = (steps.load(Relaxed) + 1) | 1;
        steps.store(entered, Relaxed);
        let result = call();
        steps.store(entered + 1, Relaxed);
        result
    }

    /// See [`Store::sample_reads`](kv_core::store::Store::sample_reads).
    pub fn sample(&self) -> u64 {
        let sample = |slot: &Slot| {
            let steps = slot.steps.load(Relaxed);
            let is_stuck = slot.sampled.swap(steps, Relaxed) == steps && steps % 2 == 1;
            let unchanged = if is_stuck {
                slot.unchanged.load(Relaxed) + 1
            } else {
                0
            };
            slot.unchanged.store(unchanged, Relaxed);
            unchanged
        };
        self.0.iter().map(sample).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_the_samples_within_one_call() {
        let progress = ReadProgress::default();
        for _ in 0..2 {
            let samples = progress.track(|| [(); 3].map(|()| progress.sample()));
            assert_eq!(samples, [0, 1, 2]);
        }
        assert_eq!([progress.sample(), progress.sample()], [0, 0]);
    }
}
