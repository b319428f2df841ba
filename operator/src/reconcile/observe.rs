//! Second stage: what is there, as the platform and the nodes see it.

use crate::admin_client::{ObserveNodes, Targets};
use crate::model::{ClusterView, Inventory, NodeObject, Phase};
use crate::platform::Observe;

/// What is there.
#[derive(Clone, Debug)]
pub struct Observed {
    inventory: Inventory,
    view: ClusterView,
}

impl Observed {
    /// As the platform sees it.
    #[must_use]
    pub const fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// As the nodes see it.
    #[must_use]
    pub const fn view(&self) -> &ClusterView {
        &self.view
    }
}

/// Looks.
///
/// # Errors
/// What the platform says. Nodes that do not answer are no error.
pub async fn observe<P: Observe, D: ObserveNodes>(
    platform: &mut P,
    dataplane: &mut D,
) -> Result<Observed, P::Error> {
    let inventory = platform.observe().await?;
    if let Some(certificates) = platform.certificates() {
        dataplane.set_certificates(certificates);
    }
    let mut targets = Targets::default();
    if let Some(identity) = &inventory.identity {
        targets.cluster_id.clone_from(&identity.cluster_id);
        let may_answer =
            |node: &&NodeObject| !matches!(node.phase, Phase::Absent | Phase::Starting);
        let alive = inventory.nodes.values().filter(may_answer);
        targets.addresses = alive
            .map(|node| (node.id, node.addresses.peer.clone()))
            .collect();
    }
    let view = dataplane.observe(&targets).await;
    Ok(Observed { inventory, view })
}
