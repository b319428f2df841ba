//! The thread that measures the engine's backlog. A measurement takes a lock of the engine, so
//! neither a reactor nor the health thread may do it.
//!
//! It runs on a timer, because a backlog shrinks through compactions. Throttled nodes do not flush.

use std::time::Duration;

use flume::{Receiver, RecvTimeoutError};
use kv_core::health::Monitor;
use kv_core::store::Store;
use kv_core::time::TICK_US;

/// Measures once per tick, until the sender of `stop` is dropped.
pub fn run(store: &dyn Store, monitor: &Monitor, stop: &Receiver<()>) {
    loop {
        monitor.on_engine_backlog(store.sample_backlog());
        if stop.recv_timeout(Duration::from_micros(TICK_US)) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}
