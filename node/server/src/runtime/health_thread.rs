//! The health thread, which drives the [monitor](kv_core::health). It never touches the disk and
//! never waits for a reactor.

use std::sync::atomic::Ordering;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError};
use kv_core::clock::Status;
use kv_core::events::{Event, Kind, Reason};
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
    let mut clocks = Status::default();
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
        let before = std::mem::replace(&mut clocks, mailboxes.health.clock.status());
        for (reason, was_ms, is_ms) in [
            (Reason::OwnClock, before.skew_ms, clocks.skew_ms),
            (
                Reason::MostClocks,
                before.step_ms as i64,
                clocks.step_ms as i64,
            ),
        ] {
            if was_ms == 0 && is_ms != 0 {
                let mut event = Event::new(Kind::ClockStepped, reason);
                event.detail = Some(format!("the difference is {is_ms:+} ms"));
                mailboxes
                    .events
                    .record(&event.with_node(&view.state, mailboxes.node.0));
            }
        }
        let cannot_serve = mailboxes.why_not_serving().is_some();
        mailboxes
            .cannot_serve
            .store(cannot_serve, Ordering::Relaxed);
    }
}
