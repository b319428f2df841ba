//! Nodes that are down for a moment while nobody knows whether any would run as it is made now.
//!
//! What doesn't run is started as it is wanted now, so that a corrected spec takes hold at once. But while another node that was made so doesn't run, a
//! second one that takes the same template may cost a quorum: one that Kubernetes brings back by itself is left to that, and comes back as it was.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kv_ring::NodeId;

use super::KubernetesPlatform;
use crate::crd::condition::Reason;
use crate::model::Phase;
use crate::platform::kubernetes::inventory::running_as;
use crate::platform::kubernetes::objects::{self, NodeRef};
use crate::platform::kubernetes::{api, names, pod_state};

impl KubernetesPlatform {
    /// Whether a node that doesn't run is left to come back as it was, rather than be started as this revision.
    pub(super) fn is_left_alone(&self, id: NodeId, revision: &str) -> bool {
        let mut members = self.observer.members();
        let Some(own) = members.remove(&id) else {
            return false;
        };
        let group = own.group.clone();
        self.comes_back(id, own)
            && members.iter().any(|(&id, member)| {
                let revision = (member.group == group).then_some(revision);
                self.is_canary(id, member, revision)
            })
    }

    /// Whether Kubernetes brings a node back that ran before: its pod was taken away, or its process ended after it had run for a while. One that ends
    /// soon after each start, or again and again, or can't be started, has nothing to come back to.
    fn comes_back(&self, id: NodeId, member: NodeRef) -> bool {
        let set = self
            .observer
            .cached(&self.observer.caches.stateful_sets, &member.name);
        let pod = self
            .observer
            .cached(&self.observer.caches.pods, &member.name_of_pod());
        let trouble = self.observer.object(id, member).0.trouble;
        running_as(set.as_deref()).0 > 0
            && pod.is_none_or(|pod| pod_state::comes_back(&pod))
            && trouble.is_none_or(|trouble| trouble.reason != Reason::CannotStart)
    }

    /// Whether a node should run, is made as it would be now, and has not shown yet that it runs so. Its revision counts where it is known: in the
    /// group of the node that is to start.
    fn is_canary(&self, id: NodeId, member: &NodeRef, revision: Option<&str>) -> bool {
        let set = self
            .observer
            .cached(&self.observer.caches.stateful_sets, &member.name);
        let object = self.observer.object(id, member.clone()).0;
        if running_as(set.as_deref()).0 == 0 || self.observer.finds_no_room(&object) {
            return false;
        }
        // What was written just now no watch need show yet.
        let given = self.set_up.get(&id);
        if given.is_some_and(|(_, at)| at.elapsed() < api::SENT_KEPT) {
            return true;
        }
        if object.phase == Phase::Running {
            return false;
        }
        let digest = objects::template_digest(
            &self.observer.desired,
            member,
            self.observer.desired.drain_seconds,
        );
        let is_new = |meta: &ObjectMeta| {
            let noted = names::annotation(meta, names::REVISION).unwrap_or_default();
            names::annotation(meta, names::TEMPLATE) == Some(&digest)
                && revision.is_none_or(|revision| self.observer.revision_of(noted) == revision)
        };
        let pod = self
            .observer
            .cached(&self.observer.caches.pods, &member.name_of_pod());
        let of_pod = pod.as_ref().map(|pod| &pod.metadata);
        let template = set.as_ref().map(|set| &set.spec.template);
        let of_set = template.and_then(|template| template.metadata.as_ref());
        of_pod.into_iter().chain(of_set).any(is_new)
    }
}
