//! Limits the number of log lines in a burst of events.
//!
//! The first event of a kind and reason opens a window. The window's first events are logged, and
//! the rest are summarized when it ends. Rare events are therefore never hidden by frequent ones.
//! Memory is bounded, because there is at most one window per kind and reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kv_core::events::{Event, Kind, Reason};

const WINDOW: Duration = Duration::from_secs(10);
/// The number of events in a window that are logged individually.
const LINES_MAX: u64 = 50;
/// The number of partitions that a summary lists.
const PARTITIONS_MAX: usize = 4096;

/// The events of one window that were not logged.
#[derive(Debug)]
pub struct Summary {
    pub kind: Kind,
    pub reason: Reason,
    pub count: u64,
    partitions: BTreeSet<u64>,
    is_truncated: bool,
}

impl Summary {
    fn add(&mut self, event: &Event) {
        self.count += 1;
        match event.partition {
            Some(id) if self.partitions.len() < PARTITIONS_MAX => _ = self.partitions.insert(id.0),
            Some(id) => self.is_truncated |= !self.partitions.contains(&id.0),
            None => {}
        }
    }

    /// Lists the events' partitions, as in `2-9,14`. The list ends with `...` if some are missing.
    pub fn partitions(&self) -> Option<String> {
        let ids: Vec<u64> = self.partitions.iter().copied().collect();
        let runs = ids.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        let rest = self.is_truncated.then(|| "...".to_owned());
        let parts: Vec<String> = runs.chain(rest).collect();
        (!parts.is_empty()).then(|| parts.join(","))
    }
}

#[derive(Debug)]
struct Window {
    ends_at: Instant,
    logged: u64,
    summary: Summary,
}

/// The open windows, by the names of their kind and reason.
#[derive(Debug, Default)]
pub struct Summarizer(BTreeMap<(&'static str, &'static str), Window>);

impl Summarizer {
    /// Returns whether to log the event. If not, it becomes part of a summary.
    pub fn admit(&mut self, event: &Event, now: Instant) -> bool {
        let key = (event.kind.name(), event.reason.name());
        let window = self.0.entry(key).or_insert_with(|| Window {
            ends_at: now + WINDOW,
            logged: 0,
            summary: Summary {
                kind: event.kind,
                reason: event.reason,
                count: 0,
                partitions: BTreeSet::new(),
                is_truncated: false,
            },
        });
        let is_logged = window.logged < LINES_MAX;
        if is_logged {
            window.logged += 1;
        } else {
            window.summary.add(event)
        }
        is_logged
    }

    /// Closes the windows that have ended, and returns their summaries.
    pub fn take_due(&mut self, now: Instant) -> Vec<Summary> {
        self.take(|window| window.ends_at <= now)
    }

    /// Closes all windows, and returns their summaries.
    pub fn take_all(&mut self) -> Vec<Summary> {
        self.take(|_| true)
    }

    fn take(&mut self, is_due: impl Fn(&Window) -> bool) -> Vec<Summary> {
        let windows = self.0.extract_if(.., |_, window| is_due(window));
        let summaries = windows.map(|(_, window)| window.summary);
        summaries.filter(|summary| summary.count > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use kv_core::ids::GroupId;

    use super::*;

    /// Offers an election for each partition, and returns how many are logged.
    fn elect(summarizer: &mut Summarizer, ids: impl IntoIterator<Item = u64>, now: Instant) -> u64 {
        let events = ids.into_iter().map(|id| Event {
            partition: Some(GroupId(id)),
            ..Event::new(Kind::LeaderElected, Reason::LeaderUnreachable)
        });
        events.filter(|event| summarizer.admit(event, now)).count() as u64
    }

    #[test]
    fn logs_a_few_events_without_a_summary() {
        let (mut summarizer, now) = (Summarizer::default(), Instant::now());
        assert_eq!(elect(&mut summarizer, 0..LINES_MAX, now), LINES_MAX);
        assert!(summarizer.take_due(now + WINDOW).is_empty());
        assert!(summarizer.0.is_empty());
    }

    #[test]
    fn summarizes_the_rest_of_a_burst_when_its_window_ends() {
        let (mut summarizer, now) = (Summarizer::default(), Instant::now());
        elect(&mut summarizer, 0..LINES_MAX, now);
        assert_eq!(elect(&mut summarizer, [14, 3, 2, 4, 3, 7, 8], now), 0);
        assert!(summarizer.take_due(now + WINDOW / 2).is_empty());
        let summaries = summarizer.take_due(now + WINDOW);
        assert_eq!((summaries.len(), summaries[0].count), (1, 7));
        assert_eq!(summaries[0].partitions().as_deref(), Some("2-4,7-8,14"));
        assert_eq!(elect(&mut summarizer, [1], now + WINDOW), 1);
    }

    #[test]
    fn burst_does_not_hide_other_events() {
        let (mut summarizer, now) = (Summarizer::default(), Instant::now());
        elect(&mut summarizer, 0..1000, now);
        assert!(summarizer.admit(&Event::new(Kind::LeaderElected, Reason::Split), now));
        assert!(summarizer.admit(&Event::new(Kind::NodeDown, Reason::Unreachable), now));
    }

    #[test]
    fn bounds_the_partitions_but_keeps_the_count_exact() {
        let (mut summarizer, now) = (Summarizer::default(), Instant::now());
        let logged = elect(&mut summarizer, 0..100_000, now);
        let summaries = summarizer.take_all();
        assert_eq!(logged + summaries[0].count, 100_000);
        assert_eq!(summaries[0].partitions.len(), PARTITIONS_MAX);
        assert_eq!(summaries[0].partitions().as_deref(), Some("50-4145,..."));
    }
}
