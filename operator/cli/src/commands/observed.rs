//! The observed state of a running cluster, with lookups of nodes and their admin addresses.

use jiff::Timestamp;
use kv_operator_core::admin_client::AdminClients;
use kv_operator_core::model::operations::OperationRequests;
use kv_operator_core::model::{Cluster, ClusterView, Inventory};
use kv_operator_core::plan::PlanInput;
use kv_proto::admin::{MembershipState, Node};
use kv_ring::NodeId;

use super::Error;

/// A running cluster, as observed by one command.
#[derive(Debug)]
pub struct ObservedCluster {
    /// The location of the cluster, for error messages.
    pub location: String,
    /// The next step to suggest if no node responds.
    pub advice: String,
    /// The cluster's objects on the platform.
    pub inventory: Inventory,
    /// The state that the nodes report.
    pub view: ClusterView,
    /// Admin clients for the nodes.
    pub clients: AdminClients,
}

impl ObservedCluster {
    /// Returns the admin addresses of the nodes that have joined the cluster. The metadata leader
    /// comes first, because a call tries only a few nodes and only the leader knows the health of
    /// the partitions.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub fn addresses(&self) -> Result<Vec<String>, Error> {
        let nodes = self.view.nodes.iter();
        let joined = nodes.filter(|(_, node)| node.identity.joined);
        let mut joined: Vec<u64> = joined.map(|(id, _)| id.0).collect();
        let leader = self.view.cluster.as_ref().map(|known| known.meta_leader);
        joined.sort_by_key(|&id| Some(id) != leader);
        let addresses: Vec<String> = { joined.into_iter() }
            .filter_map(|id| self.address(id))
            .collect();
        if addresses.is_empty() {
            return Err(self.unreachable_error());
        }
        Ok(addresses)
    }

    /// Returns the admin address of a node.
    #[must_use]
    pub fn address(&self, id: u64) -> Option<String> {
        let object = self.inventory.nodes.get(&NodeId(id))?;
        Some(object.addresses.peer.clone())
    }

    /// Returns the planner's input for this spec and these operation requests.
    #[must_use]
    pub fn world<'a>(
        &'a self,
        cluster: &'a Cluster,
        operations: &'a OperationRequests,
    ) -> PlanInput<'a> {
        PlanInput {
            cluster,
            inventory: &self.inventory,
            view: &self.view,
            operations,
            now_ms: u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0),
            fresh_id: "",
            soaking: None,
        }
    }

    /// Returns the error to report when no node responds.
    #[must_use]
    pub fn unreachable_error(&self) -> Error {
        Error::Unreachable {
            location: self.location.clone(),
            advice: self.advice.clone(),
        }
    }

    /// Returns the nodes in the cluster metadata that have not been removed.
    pub fn members(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.view.cluster.iter().flat_map(|known| &known.nodes);
        nodes.filter(|node| node.state() != MembershipState::Removed)
    }

    /// Finds a node by its name or ID.
    ///
    /// # Errors
    /// Fails if no node responds or there is no such node.
    pub fn node(&self, text: &str) -> Result<&Node, Error> {
        self.addresses()?;
        let found = self
            .members()
            .find(|node| node.name == text || node.id.to_string() == text);
        found.ok_or_else(|| Error::NoNode {
            name: text.to_owned(),
            nodes: self.members().map(|node| node.name.clone()).collect(),
        })
    }

    /// Returns the name of a node.
    #[must_use]
    pub fn name(&self, id: u64) -> String {
        let object = self.inventory.nodes.get(&NodeId(id));
        object.map_or_else(|| format!("node {id}"), |object| object.name.clone())
    }
}

#[cfg(test)]
pub mod example {
    //! Example clusters for the tests of the commands.

    use kv_operator_core::admin_client::TlsSource;
    use kv_operator_core::model::{Addresses, ClusterIdentity, Disk, NodeObject, NodeView, Phase};
    use kv_proto::admin::{GetClusterResponse, GetIdentityResponse};
    use kv_ring::Token;

    use super::*;

    pub fn object(id: u64, zone: &str, phase: Phase, disk: Disk) -> NodeObject {
        NodeObject {
            id: NodeId(id),
            name: format!("rides-{id}"),
            zone: zone.into(),
            group: "default".into(),
            started_revision: None,
            host: String::new(),
            addresses: Addresses {
                peer: format!("there:{id}"),
                ..Addresses::default()
            },
            phase,
            disk,
            pid: None,
            runs_for: None,
            not_running_reason: None,
            is_retired: false,
        }
    }

    /// Returns a cluster of these nodes, none of which responds.
    pub fn unreachable_cluster(nodes: impl IntoIterator<Item = NodeObject>) -> ObservedCluster {
        let identity = ClusterIdentity {
            cluster_id: "c-1".into(),
            is_formed: true,
            initial_members: [].into(),
        };
        ObservedCluster {
            location: "there".into(),
            advice: "wait".into(),
            inventory: Inventory {
                identity: Some(identity),
                nodes: nodes.into_iter().map(|node| (node.id, node)).collect(),
                ..Inventory::default()
            },
            view: ClusterView::default(),
            clients: AdminClients::with(TlsSource::Nothing),
        }
    }

    /// Returns a cluster of four nodes with replication factor 3. Nodes 1 and 4 are in zone a, and
    /// node 4 is the metadata leader.
    pub fn four_nodes() -> ObservedCluster {
        let zones = (1..).zip(["a", "b", "c", "a"]);
        let node = |((id, zone), token): ((u64, &str), Token)| Node {
            id,
            name: format!("rides-{id}"),
            zone: zone.into(),
            host: format!("host-{id}"),
            weight: 1,
            state: MembershipState::Up.into(),
            tokens: vec![token.to_string()],
            incarnation: 1,
            ..Node::default()
        };
        let known = GetClusterResponse {
            nodes: { zones.clone() }
                .zip(Token::evenly_spaced(4))
                .map(node)
                .collect(),
            replication_factor: 3,
            meta_leader: 4,
            ..GetClusterResponse::default()
        };
        let node_view = NodeView {
            identity: GetIdentityResponse {
                joined: true,
                ..GetIdentityResponse::default()
            },
            ..NodeView::default()
        };
        let objects = zones.map(|(id, zone)| object(id, zone, Phase::Running, Disk::Used));
        ObservedCluster {
            view: ClusterView {
                nodes: (1..=4).map(|id| (NodeId(id), node_view.clone())).collect(),
                cluster: Some(known),
                progress: None,
                ..ClusterView::default()
            },
            ..unreachable_cluster(objects)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order matters because a call tries only a few nodes.
    #[test]
    fn lists_the_metadata_leader_first() {
        let mut observed = example::four_nodes();
        let expected = ["there:4", "there:1", "there:2", "there:3"];
        assert_eq!(observed.addresses().expect("the nodes respond"), expected);
        observed.view.nodes.clear();
        assert!(matches!(
            observed.addresses(),
            Err(Error::Unreachable { .. })
        ));
    }
}
