//! The health thread, which drives the [monitor](kv_core::health). It never touches the disk and
//! never waits for a reactor.

use std::sync::atomic::Ordering;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError};
use kv_core::health::MonitorAction;
use kv_core::reactor::Lane;
use kv_core::store::Store;
use kv_core::time::TICK_US;

use super::mailbox::Mailboxes;
use super::{FatalError, Network, OnFatal};

/// Ticks the monitor until the sender of `stop` is dropped.
pub fn run(
    store: &dyn Store,
    network: &dyn Network,
    stop: &Receiver<()>,
    mailboxes: &Mailboxes,
    fatal: &OnFatal,
) {
    while stop.recv_timeout(Duration::from_micros(TICK_US)) == Err(RecvTimeoutError::Timeout) {
        let (view, read_us) = (mailboxes.view(), store.sample_reads() * TICK_US);
        let mut probes = Vec::new();
        for action in mailboxes.health.tick(&view, read_us, mailboxes.clock.now()) {
            match action {
                MonitorAction::Send(to, frame) => probes.push((to, Lane::Small, frame)),
                MonitorAction::Event(event) => mailboxes.events.record(&event),
                MonitorAction::Exit(why) => fatal(FatalError::Storage(why)),
            }
        }
        if !probes.is_empty() {
            network.send_all(probes);
        }
        let cannot_serve = mailboxes.why_not_serving().is_some();
        mailboxes
            .cannot_serve
            .store(cannot_serve, Ordering::Relaxed);
    }
}
