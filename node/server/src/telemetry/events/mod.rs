//! Logs and counts the [events](kv_core::events) of a node.
//!
//! - `summarizer`: limits the number of lines in a burst.
//! - `throttling`: derives events from the counters of admission control.

mod summarizer;
mod throttling;

use std::time::Instant;

use kv_core::admission::Controller;
use kv_core::events::{Event, Kind};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tracing::Level;

use self::summarizer::{Summarizer, Summary};
use self::throttling::ThrottlingWatch;

/// The `event` field of a line that replaces the rest of a burst.
const SUMMARY_EVENT: &str = "events_summarized";

/// Like `tracing::event!`, which accepts only a constant level.
macro_rules! log_at {
    ($level:expr, $($fields:tt)+) => {
        match $level {
            Level::WARN => tracing::warn!($($fields)+),
            Level::INFO => tracing::info!($($fields)+),
            _ => tracing::debug!($($fields)+),
        }
    };
}

/// The event log of a node, which all its reactors share.
#[derive(Debug, Default)]
pub struct EventLog {
    counts: Family<[(&'static str, &'static str); 2], Counter>,
    summarizer: Mutex<Summarizer>,
    throttling: Mutex<ThrottlingWatch>,
}

impl EventLog {
    pub fn register(&self, registry: &mut Registry) {
        // `increase` misses the first event of a series that does not start at 0.
        for kind in Kind::ALL {
            for reason in kind.reasons() {
                self.count(kind.name(), reason.name(), 0);
            }
        }
        registry.register(
            "events",
            "Events that this node has logged or summarized, such as elections and splits",
            self.counts.clone(),
        );
    }

    /// Counts an event and logs it. In a burst, it is logged only at the debug level.
    pub fn record(&self, event: &Event) {
        debug_assert!(event.kind.reasons().contains(&event.reason), "{event:?}");
        self.count(event.kind.name(), event.reason.name(), 1);
        let is_logged = self.summarizer.lock().admit(event, Instant::now());
        if is_logged {
            log_event(level_of(event.kind), event)
        } else {
            log_event(Level::DEBUG, event)
        }
    }

    /// Logs changes in throttling, and the summaries that are due. Call it about once per second.
    pub fn tick(&self, admission: &Controller) {
        let now = Instant::now();
        let throttled = |reason| admission.throttled(reason);
        let events = self.throttling.lock().update(throttled, now);
        events.iter().for_each(|event| self.record(event));
        let summaries = self.summarizer.lock().take_due(now);
        summaries.iter().for_each(log_summary);
    }

    /// Logs the end of throttling, and the remaining summaries. Call it before the process exits.
    pub fn flush(&self) {
        let events = self.throttling.lock().end_all();
        events.iter().for_each(|event| self.record(event));
        let summaries = self.summarizer.lock().take_all();
        summaries.iter().for_each(log_summary);
    }

    fn count(&self, event: &'static str, reason: &'static str, count: u64) {
        let labels = [("event", event), ("reason", reason)];
        self.counts.get_or_create(&labels).inc_by(count);
    }
}

fn level_of(kind: Kind) -> Level {
    if kind.is_warning() {
        Level::WARN
    } else {
        Level::INFO
    }
}

fn log_event(level: Level, event: &Event) {
    let Event {
        kind,
        reason,
        table,
        partition,
        new_partition,
        node,
        previous_node,
        term,
        detail,
        region,
    } = event;
    let (table, node, previous) = (table.as_ref(), node.as_ref(), previous_node.as_ref());
    log_at!(
        level,
        event = kind.name(),
        reason = reason.name(),
        account = table.and_then(|name| name.account.as_deref()),
        table = table.map(|name| name.table.as_str()),
        index = table.and_then(|name| name.index.as_deref()),
        partition = partition.map(|id| id.0),
        new_partition = new_partition.map(|id| id.0),
        node = node.and_then(|node| node.name.as_deref()),
        node_id = node.map(|node| node.id),
        previous_node = previous.and_then(|node| node.name.as_deref()),
        previous_node_id = previous.map(|node| node.id),
        term = *term,
        region = region.as_deref(),
        detail = detail.as_deref(),
        "{}",
        kind.message()
    );
}

fn log_summary(summary: &Summary) {
    log_at!(
        level_of(summary.kind),
        event = SUMMARY_EVENT,
        summarized_event = summary.kind.name(),
        reason = summary.reason.name(),
        count = summary.count,
        partitions = summary.partitions(),
        "more events of this kind occurred than were logged"
    );
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use kv_core::events::Reason;

    use super::*;
    use crate::telemetry::Metrics;

    #[test]
    fn reference_lists_exactly_the_events_and_reasons_that_exist() {
        /// Returns the text before the next backtick.
        fn name(text: &str) -> &str {
            text.split('`').next().unwrap_or_default()
        }
        let page = include_str!("../../../../../docs/reference/log-events.md");
        let mut documented = BTreeMap::new();
        for section in page.split("\n### `").skip(1) {
            let reasons: BTreeSet<&str> = section.split("\n| `").skip(1).map(name).collect();
            assert!(documented.insert(name(section), reasons).is_none());
        }
        // This section refers to the other one for its reasons.
        documented
            .insert("throttling_ended", documented["throttling_started"].clone())
            .expect("throttling_ended is documented");

        let reasons = |kind: Kind| kind.reasons().into_iter().map(Reason::name).collect();
        let mut existing = BTreeMap::from(Kind::ALL.map(|kind| (kind.name(), reasons(kind))));
        existing.insert(SUMMARY_EVENT, BTreeSet::new());
        assert_eq!(documented, existing, "update docs/reference/log-events.md");
    }

    #[test]
    fn counts_every_event_of_a_burst() {
        let (log, metrics) = (EventLog::default(), Metrics::default());
        metrics.register(|registry| log.register(registry));
        for _ in 0..1000 {
            log.record(&Event::new(Kind::LeaderElected, Reason::Split));
        }
        let text = metrics.text().expect("encodes");
        for series in [
            "ringkv_events_total{event=\"leader_elected\",reason=\"split\"} 1000\n",
            "ringkv_events_total{event=\"node_down\",reason=\"unreachable\"} 0\n",
        ] {
            assert!(text.contains(series), "{text}");
        }
    }
}
