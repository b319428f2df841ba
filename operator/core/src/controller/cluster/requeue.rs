//! Decides how soon a cluster is reconciled again. A watch event triggers a reconcile sooner.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use kube::ResourceExt;
use kv_crd::condition::{self, ConditionType, Reason};
use kv_crd::{KvCluster, PeerState};
use kv_ring::NodeId;
use tokio::time::Instant;

use crate::controller::driver::BACKOFF_MAX;
use crate::model::Phase;
use crate::platform::kubernetes::KubernetesPlatform;
use crate::platform::kubernetes::api::CACHE_LAG_MAX;
use crate::reconcile::Outcome;

/// The interval while a change is in progress.
const BUSY: Duration = Duration::from_millis(250);
/// The interval once a change has been in progress for [`SLOW_AFTER`].
const SLOW: Duration = Duration::from_secs(1);
const SLOW_AFTER: Duration = Duration::from_secs(120);
/// While no node responds, the interval is the time since the last change divided by this.
const UNCHANGED_DIVISOR: u32 = 8;
/// The interval of a ready cluster with nothing to do.
const STEADY: Duration = Duration::from_secs(10);
/// The interval of a ready cluster while a peer region is not up.
const CONNECTING: Duration = Duration::from_secs(3);
/// The minimum interval while all objects exist and no node runs. A jitter of up to the same
/// length keeps clusters that were created or first observed together from waking together.
const DORMANT: Duration = Duration::from_mins(30);

/// The state from which the requeue interval of one cluster is computed.
#[derive(Debug, Default)]
pub struct Requeue {
    busy_since: Option<Instant>,
    unchanged: Option<Unchanged>,
}

/// The state that is visible without a response from any node, and since when it has held.
#[derive(Debug)]
struct Unchanged {
    since: Instant,
    /// The number of attempted writes.
    writes: u64,
    phases: Vec<(NodeId, Phase)>,
}

impl Requeue {
    /// Returns the interval after a successful reconcile.
    pub fn after(
        &mut self,
        outcome: &Outcome,
        platform: &KubernetesPlatform,
        object: &KvCluster,
    ) -> Duration {
        let nodes = outcome.observed.inventory().nodes.values();
        let phases: Vec<_> = nodes.map(|node| (node.id, node.phase)).collect();
        let has_pod = phases
            .iter()
            .any(|(_, phase)| matches!(phase, Phase::Running | Phase::Starting));
        let unchanged = self.unchanged_for(platform.writes(), phases);
        // A cluster that serves without some of its nodes is watched as closely as an unready one.
        let ready = condition::find(&outcome.status.conditions, ConditionType::Ready);
        let is_ready = ready.is_some_and(|ready| ready.reason == Reason::Serving.to_string());

        let interval = if is_ready && !outcome.is_busy && !outcome.is_budget_tight {
            self.busy_since = None;
            STEADY
        } else if !outcome.observed.view().nodes.is_empty() {
            let since = self.busy_since.get_or_insert_with(Instant::now);
            if since.elapsed() < SLOW_AFTER {
                BUSY
            } else {
                SLOW
            }
        } else if has_pod || outcome.is_stuck || platform.observer().waits_for_pods() {
            // No watch reports a node's first response, an administrator's fix, or a timeout.
            (unchanged / UNCHANGED_DIVISOR).clamp(BUSY, BACKOFF_MAX)
        } else if unchanged < CACHE_LAG_MAX {
            // A recent write is assumed to have taken effect. Check that once the assumption ends.
            unchanged.max(BUSY)
        } else {
            dormant(object)
        };
        // No watch reports that a peer has responded.
        let interval = if is_ready && is_connecting(outcome) {
            interval.min(CONNECTING)
        } else {
            interval
        };
        // Nor does one report that a node has loaded new keys.
        let observed = &outcome.observed;
        let is_delivering = observed.inventory().access.is_changing(observed.view());
        let interval = if is_delivering && !outcome.is_stuck {
            interval.min(SLOW)
        } else {
            interval
        };
        let pod_retry = platform.observer().next_pod_retry_in();
        pod_retry.map_or(interval, |retry| interval.min(retry.max(BUSY)))
    }

    fn unchanged_for(&mut self, writes: u64, phases: Vec<(NodeId, Phase)>) -> Duration {
        if let Some(unchanged) = &self.unchanged
            && unchanged.writes == writes
            && unchanged.phases == phases
        {
            return unchanged.since.elapsed();
        }
        self.unchanged = Some(Unchanged {
            since: Instant::now(),
            writes,
            phases,
        });
        Duration::ZERO
    }
}

fn is_connecting(outcome: &Outcome) -> bool {
    outcome
        .status
        .regions
        .iter()
        .any(|peer| peer.state != PeerState::Up)
}

/// Returns between one and two times [`DORMANT`], depending on the cluster's name.
fn dormant(object: &KvCluster) -> Duration {
    let mut hasher = DefaultHasher::new();
    (object.namespace(), object.name_any()).hash(&mut hasher);
    DORMANT + Duration::from_secs(hasher.finish() % DORMANT.as_secs())
}
