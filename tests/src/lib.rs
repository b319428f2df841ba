//! Support code for whole-cluster tests and benchmarks.
//!
//! - [`sim`]: the deterministic cluster simulator. Start here.
//! - [`ideal_balance`]: the best possible balance, as a baseline for benchmarks.

pub mod ideal_balance;
pub mod sim;

/// The allocator is set here for all programs, because tests are not optimized and the simulator
/// spends a fifth of its time allocating. kv-node uses the same allocator, so the benchmark's
/// constant handler differs from it only in the work per request.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
