//! Shows whether a read is stuck on the disk, without a clock or a shared write on the read path.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use thread_local::ThreadLocal;

/// A disk whose long reads deliver this many bytes within about ten samples is busy, and not sick.
const BUSY_BYTES: u64 = 8 << 20;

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
pub(super) struct ReadProgress {
    slots: ThreadLocal<Slot>,
    /// The bytes that were recently returned by calls that a sample has seen in progress.
    delivered_bytes: AtomicU64,
}

/// A call into the engine.
#[must_use]
pub(super) struct Call<'a>(&'a ReadProgress, &'a Slot);

impl Call<'_> {
    /// Ends the call, which has returned `bytes` bytes.
    pub fn leave(self, bytes: usize) {
        let Call(progress, slot) = self;
        let steps = slot.steps.load(Relaxed);
        if slot.sampled.load(Relaxed) == steps {
            progress.delivered_bytes.fetch_add(bytes as u64, Relaxed);
        }
        slot.steps.store(steps + 1, Relaxed);
    }
}

impl ReadProgress {
    /// Begins a call into the engine.
    pub fn enter(&self) -> Call<'_> {
        let slot = self.slots.get_or_default();
        slot.steps
            .store((slot.steps.load(Relaxed) + 1) | 1, Relaxed);
        Call(self, slot)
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
        let longest = self.slots.iter().map(sample).max().unwrap_or(0);
        let delivered = self.delivered_bytes.load(Relaxed);
        self.delivered_bytes.fetch_sub(delivered / 10, Relaxed);
        if delivered < BUSY_BYTES { longest } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_the_samples_within_one_call() {
        let progress = ReadProgress::default();
        for _ in 0..2 {
            let call = progress.enter();
            let samples = [(); 3].map(|()| progress.sample());
            call.leave(1000);
            assert_eq!(samples, [0, 1, 2]);
        }
        assert_eq!([progress.sample(), progress.sample()], [0, 0]);
    }

    #[test]
    fn saturated_disk_is_not_stuck_while_it_delivers() {
        let progress = ReadProgress::default();
        let call = progress.enter();
        progress.sample();
        call.leave(2 * BUSY_BYTES as usize);
        let _stuck = progress.enter();
        let samples = [(); 10].map(|()| progress.sample());
        assert_eq!((samples[5], samples[9]), (0, 9));
    }
}
