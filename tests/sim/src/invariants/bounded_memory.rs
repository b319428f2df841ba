//! The memory that a reactor uses for logs and requests is bounded.

use kv_core::reactor::Reactor;

use super::Result;

/// The limit on Raft log bytes in memory. Flushes keep the actual size at a fraction of this.
const LOG_BYTES_MAX: usize = 8 << 20;
/// The limit on requests in flight, and on entries of the dedup table. The workload's request rate
/// times the longest timeout is far lower.
const REQUESTS_MAX: usize = 20_000;

/// The highest values observed.
#[derive(Debug, Default)]
pub struct BoundedMemory {
    peak: (usize, usize, usize),
}

impl BoundedMemory {
    pub fn check(&mut self, reactor: &Reactor) -> Result {
        let (log, dedup_entries, in_flight) = reactor.memory();
        self.peak = (
            self.peak.0.max(log),
            self.peak.1.max(dedup_entries),
            self.peak.2.max(in_flight),
        );
        if log > LOG_BYTES_MAX || dedup_entries > REQUESTS_MAX || in_flight > REQUESTS_MAX {
            return Err(format!(
                "memory grows without bound: {log} bytes of log, {dedup_entries} dedup entries, {in_flight} requests in flight"
            ));
        }
        Ok(())
    }
}
