//! Detects the start and the end of throttling. It polls the counters of admission control, so
//! requests do no extra work.

use std::time::{Duration, Instant};

use kv_core::admission::Throttle;
use kv_core::events::{Event, Kind, Reason};

/// Throttling has ended when no request was throttled for this long. Clients back off, so shorter
/// gaps are common during an overload.
const QUIET: Duration = Duration::from_secs(10);

/// A period in which requests are throttled for one reason.
#[derive(Debug)]
struct Episode {
    started_at: Instant,
    last_throttled_at: Instant,
    requests: u64,
}

impl Episode {
    fn end(self, throttle: Throttle) -> Event {
        // The first poll covers the second before it.
        let seconds = (self.last_throttled_at - self.started_at).as_secs() + 1;
        let detail = format!("{} requests were throttled in {seconds} s", self.requests);
        Event {
            detail: Some(detail),
            ..Event::new(Kind::ThrottlingEnded, Reason::Throttled(throttle))
        }
    }
}

/// For each reason: the last value of its counter, and the episode in progress.
#[derive(Debug, Default)]
pub struct ThrottlingWatch([(u64, Option<Episode>); Throttle::ALL.len()]);

impl ThrottlingWatch {
    /// Returns the events since the last call. `throttled` returns the counter of a reason.
    pub fn update(&mut self, throttled: impl Fn(Throttle) -> u64, now: Instant) -> Vec<Event> {
        let mut events = Vec::new();
        for (throttle, (seen, episode)) in Throttle::ALL.into_iter().zip(&mut self.0) {
            let total = throttled(throttle);
            let requests = total - std::mem::replace(seen, total);
            if requests > 0 {
                let episode = episode.get_or_insert_with(|| {
                    events.push(Event {
                        detail: Some(throttle.message().to_owned()),
                        ..Event::new(Kind::ThrottlingStarted, Reason::Throttled(throttle))
                    });
                    Episode {
                        started_at: now,
                        last_throttled_at: now,
                        requests: 0,
                    }
                });
                episode.last_throttled_at = now;
                episode.requests += requests;
            } else if let Some(ended) = episode.take_if(|e| now >= e.last_throttled_at + QUIET) {
                events.push(ended.end(throttle));
            }
        }
        events
    }

    /// Ends the episodes in progress, and returns their events.
    pub fn end_all(&mut self) -> Vec<Event> {
        let episodes = Throttle::ALL.into_iter().zip(&mut self.0);
        episodes
            .filter_map(|(throttle, (_, episode))| Some(episode.take()?.end(throttle)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_ends_an_episode_once() {
        let mut watch = ThrottlingWatch::default();
        watch.update(
            |reason| u64::from(reason == Throttle::HotItem),
            Instant::now(),
        );
        let ended = watch.end_all();
        assert_eq!((ended.len(), ended[0].kind), (1, Kind::ThrottlingEnded));
        assert_eq!(ended[0].reason.name(), "hot_item");
        assert!(watch.end_all().is_empty());
    }

    #[test]
    fn reports_one_episode_despite_short_gaps() {
        let (mut watch, start) = (ThrottlingWatch::default(), Instant::now());
        let mut update = |second, total: u64| {
            let throttled = |reason| total * u64::from(reason == Throttle::HotItem);
            watch.update(throttled, start + Duration::from_secs(second))
        };
        assert_eq!(update(0, 0), []);
        let started = update(1, 5);
        assert_eq!(
            (started.len(), started[0].kind),
            (1, Kind::ThrottlingStarted)
        );
        assert_eq!(started[0].reason.name(), "hot_item");
        for (second, total) in [(2, 5), (8, 12), (17, 12)] {
            assert_eq!(update(second, total), []);
        }
        let ended = update(18, 12);
        assert_eq!((ended.len(), ended[0].kind), (1, Kind::ThrottlingEnded));
        let detail = ended[0].detail.as_deref();
        assert_eq!(detail, Some("12 requests were throttled in 8 s"));
        assert_eq!(update(19, 13)[0].kind, Kind::ThrottlingStarted);
    }
}
