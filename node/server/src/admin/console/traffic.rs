//! The requests that this node has served in the last minutes.

use std::collections::VecDeque;
use std::sync::Arc;

use kv_core::time::Now;
use kv_dynamo::{Metrics, Totals};
use serde::Serialize;

/// Steps are aligned to the wall clock, so that the steps of all nodes can be added.
const STEP_MS: u64 = 5_000;
const STEPS_MAX: usize = 60;

/// The requests that ended in one step.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Step {
    /// The end of the step, as Unix time.
    time_ms: u64,
    seconds: f64,
    #[serde(flatten)]
    requests: Totals,
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// The start of the current step, and the totals at that time.
    start: Option<(Now, Totals)>,
    steps: VecDeque<Step>,
}

impl Traffic {
    /// Ends the current step if its time is over.
    pub(super) fn record(&mut self, now: Now, apis: &[Arc<Metrics>]) {
        let is_current = |(at, _): &(Now, Totals)| at.wall_ms / STEP_MS == now.wall_ms / STEP_MS;
        if self.start.as_ref().is_some_and(is_current) {
            return;
        }
        let totals = Totals::of(apis.iter().map(AsRef::as_ref));
        let Some((start, before)) = self.start.replace((now, totals.clone())) else {
            return;
        };
        let time_ms = now.wall_ms / STEP_MS * STEP_MS;
        // The wall clock may have been set back.
        self.steps.retain(|step| step.time_ms < time_ms);
        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
        }
        self.steps.push_back(Step {
            time_ms,
            seconds: now.mono_us.saturating_sub(start.mono_us).max(1) as f64 / 1e6,
            requests: totals.since(&before),
        });
    }

    /// Returns up to `count` of the latest steps, oldest first.
    pub(super) fn latest(&self, count: usize) -> Vec<Step> {
        let older = self.steps.len().saturating_sub(count);
        self.steps.iter().skip(older).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kv_dynamo::OperationKind;

    use super::*;

    #[test]
    fn keeps_the_requests_of_the_latest_steps() {
        let apis = [Arc::new(Metrics::new(&mut Default::default()))];
        let mut traffic = Traffic::default();
        for second in 0..=1000 {
            let (wall_ms, mono_us) = (second * 1000, second * 1_000_000);
            traffic.record(Now { wall_ms, mono_us }, &apis);
            apis[0].served(OperationKind::PutItem, Duration::from_millis(2));
            apis[0].failed(None, "ThrottlingException");
        }
        let steps = traffic.latest(usize::MAX);
        assert_eq!(steps.len(), STEPS_MAX);
        let last = &steps[STEPS_MAX - 1];
        assert_eq!((last.time_ms, last.seconds), (1_000_000, 5.0));
        assert_eq!((last.requests.writes[4], last.requests.throttled), (5, 5));
        assert_eq!(last.requests.reads.iter().sum::<u64>(), 0);
    }
}
