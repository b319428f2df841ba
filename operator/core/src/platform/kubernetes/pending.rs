//! Finds pods that differ from the pods that the operator would create now.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kv_ring::NodeId;

use super::objects::NodeRef;
use super::{Observer, names, objects};
use crate::model::{Inventory, NodeObject, Stale};

impl Observer {
    /// Returns the nodes whose pods were created from another template and are not terminating.
    pub(super) fn stale_pods(&mut self, inventory: &Inventory) -> BTreeMap<NodeId, Stale> {
        self.digests
            .retain(|id, _| inventory.nodes.contains_key(id));
        let stale = inventory.nodes.values().filter_map(|node| {
            let pod = self.cached(&self.caches.pods, &names::pod(&node.name));
            let pod = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())?;
            let digest = self.digest(node);
            Some((node.id, staleness(&pod, &digest, &self.desired.image)?))
        });
        stale.collect()
    }

    /// Whether a node's pod has an image other than the desired one. A matching template digest
    /// implies the same image, even if admission rewrote it.
    pub(super) fn runs_other_image(&mut self, node: &NodeObject) -> bool {
        let pod = self.cached(&self.caches.pods, &names::pod(&node.name));
        let Some(pod) = pod.filter(|pod| image(pod).is_some_and(|runs| runs != self.desired.image))
        else {
            return false;
        };
        names::annotation(&pod.metadata, names::TEMPLATE) != Some(&self.digest(node))
    }

    /// Returns the digest of a node's desired template. It is cached because it is expensive to
    /// compute.
    fn digest(&mut self, node: &NodeObject) -> String {
        let desired = &self.desired;
        let digest = self.digests.entry(node.id).or_insert_with(|| {
            let member = NodeRef {
                id: node.id.0,
                name: node.name.clone(),
                zone: node.zone.clone(),
                group: node.group.clone(),
            };
            objects::template_digest(desired, &member, desired.drain_seconds)
        });
        digest.clone()
    }
}

/// Returns the image that the operator chose for a pod. Admission may rewrite the container's.
fn image(pod: &Pod) -> Option<&str> {
    names::annotation(&pod.metadata, names::IMAGE)
}

/// Compares a pod with the desired template digest and image.
fn staleness(pod: &Pod, digest: &str, image: &str) -> Option<Stale> {
    if names::annotation(&pod.metadata, names::TEMPLATE) == Some(digest) {
        None
    } else if self::image(pod) == Some(image) {
        Some(Stale::Template)
    } else {
        Some(Stale::Image)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn compares_the_template_first_and_ignores_images_rewritten_by_admission() {
        let annotated = json!({names::TEMPLATE: "then", names::IMAGE: "new"});
        for (annotations, image, expected) in [
            (json!({names::TEMPLATE: "now"}), "new", None),
            (json!({names::TEMPLATE: "now"}), "mirror/new", None),
            (json!({names::TEMPLATE: "then"}), "old", Some(Stale::Image)),
            (annotated, "mirror/new", Some(Stale::Template)),
        ] {
            let containers =
                json!([{"name": "mesh", "image": "new"}, {"name": "node", "image": image}]);
            let pod = json!({"metadata": {"annotations": annotations}, "spec": {"containers": containers}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            let found = staleness(&pod, "now", "new");
            assert_eq!(found, expected, "{annotations} {image}");
        }
    }
}
