//! Nodes whose `StatefulSet` makes no pod, for one since a quota is used up or a service account is missing. Whose pod is refused only the controller
//! knows. It tries again later and later, up to 16 min after a person has corrected what is wrong; any change of the `StatefulSet` has it try at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kv_ring::NodeId;

use super::objects::NodeRef;
use super::{Observer, pod_state};

/// How soon a controller is asked to try again.
const ASKED_EVERY: SignedDuration = SignedDuration::from_secs(30);
/// How late at most.
const ASKED_EVERY_MAX: SignedDuration = SignedDuration::from_mins(5);
/// In between after this part of the time for which there has been no pod.
const PART: i32 = 8;

/// A node without a pod.
#[derive(Clone, Debug)]
pub(super) struct FailedCreate {
    /// Its `StatefulSet`.
    pub name: String,
    pub since: Timestamp,
    /// When the controller was asked last to try again.
    pub asked: Timestamp,
}

impl FailedCreate {
    /// In how long the controller is to be asked again.
    fn due_in(&self, now: Timestamp) -> SignedDuration {
        let pause = self.asked.duration_since(self.since) / PART;
        pause.clamp(ASKED_EVERY, ASKED_EVERY_MAX) - now.duration_since(self.asked)
    }
}

impl Observer {
    /// Takes note of who has no pod.
    pub(super) fn note_failed_creates(&mut self, members: &BTreeMap<NodeId, NodeRef>) {
        let has_no_pod = |member: &NodeRef| {
            let set = self.cached(&self.caches.stateful_sets, &member.name);
            let pod = self.cached(&self.caches.pods, &member.name_of_pod());
            pod.is_none() && set.is_some_and(|set| pod_state::lacks_pod(&set))
        };
        let new = |member: &NodeRef| FailedCreate {
            name: member.name.clone(),
            since: self.now,
            asked: self.now,
        };
        let noted = members.iter().filter(|(_, member)| has_no_pod(member));
        let noted = noted.map(|(id, member)| {
            let before = self.failed_create.get(id).cloned();
            (*id, before.unwrap_or_else(|| new(member)))
        });
        self.failed_create = noted.collect();
    }

    /// Returns the nodes for which another attempt to create the pod is due.
    pub(super) fn pod_retries_due(&self) -> BTreeSet<NodeId> {
        let failed_create = self.failed_create.iter();
        let due = failed_create.filter(|(_, node)| !node.due_in(self.now).is_positive());
        due.map(|(&id, _)| id).collect()
    }

    /// Whether it is to be told before long that a node gets no pod.
    #[must_use]
    pub fn waits_for_pods(&self) -> bool {
        let mut failed_create = self.failed_create.values();
        failed_create
            .any(|node| self.now.duration_since(node.since) <= pod_state::FAILED_CREATE_AFTER)
    }

    /// In how long a controller is to be asked again to make a pod, if one is.
    #[must_use]
    pub fn next_pod_retry_in(&self) -> Option<Duration> {
        let due = self
            .failed_create
            .values()
            .map(|node| node.due_in(self.now));
        let next = due.min()?.max(SignedDuration::ZERO);
        Some(next.unsigned_abs())
    }
}
