//! What commands that talk to a running cluster share: whom to ask, and which node a person means.

use jiff::Timestamp;
use kv_proto::admin::Node;
use kv_ring::NodeId;

use super::Error;
use crate::admin_client::AdminClients;
use crate::model::operations::OperationRequests;
use crate::model::{Cluster, ClusterView, Inventory};
use crate::plan::World;

/// A running cluster as seen by one command.
#[derive(Debug)]
pub struct Seen {
    /// Where it is, for a message.
    pub place: String,
    /// What to do if nobody answers, for a message.
    pub advice: String,
    /// What the platform has of it.
    pub inventory: Inventory,
    /// What the nodes say.
    pub view: ClusterView,
    /// Clients of its nodes.
    pub clients: AdminClients,
}

impl Seen {
    /// Admin services of nodes that know of the cluster. The leader of its metadata comes first: few are tried, and it alone knows how
    /// partitions are.
    ///
    /// # Errors
    /// No node answers.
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
            return Err(self.nobody());
        }
        Ok(addresses)
    }

    /// The admin service of a node.
    #[must_use]
    pub fn address(&self, id: u64) -> Option<String> {
        let object = self.inventory.nodes.get(&NodeId(id))?;
        Some(object.addresses.peer.clone())
    }

    /// What a plan is made of for this spec and these orders.
    #[must_use]
    pub fn world<'a>(
        &'a self,
        cluster: &'a Cluster,
        operations: &'a OperationRequests,
    ) -> World<'a> {
        World {
            cluster,
            inventory: &self.inventory,
            view: &self.view,
            operations,
            now_ms: u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0),
            fresh_id: "",
            soaking: None,
        }
    }

    /// Nobody knows what was asked.
    #[must_use]
    pub fn nobody(&self) -> Error {
        Error::NobodyAnswers {
            place: self.place.clone(),
            advice: self.advice.clone(),
        }
    }

    /// Nodes that are not removed, by the metadata.
    pub fn members(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.view.cluster.iter().flat_map(|known| &known.nodes);
        nodes.filter(|node| node.state != "Removed")
    }

    /// The node that a person means by its name or id.
    ///
    /// # Errors
    /// There is none.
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

    /// The name of a node.
    #[must_use]
    pub fn name(&self, id: u64) -> String {
        let object = self.inventory.nodes.get(&NodeId(id));
        object.map_or_else(|| format!("node {id}"), |object| object.name.clone())
    }
}

#[cfg(test)]
pub mod example {
    //! A cluster for the tests of commands.

    use kv_proto::admin::{GetClusterReply, GetIdentityReply};
    use kv_ring::Token;

    use super::*;
    use crate::admin_client::TlsSource;
    use crate::model::{Addresses, ClusterIdentity, Disk, NodeObject, NodeView, Phase};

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
            trouble: None,
            is_retired: false,
        }
    }

    /// One of these nodes, of which nobody says anything.
    pub fn silent(nodes: impl IntoIterator<Item = NodeObject>) -> Seen {
        let identity = ClusterIdentity {
            cluster_id: "c-1".into(),
            is_formed: true,
            initial_members: [].into(),
        };
        Seen {
            place: "there".into(),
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

    /// Four nodes that bear three copies, two of them in zone a; the last leads the metadata.
    pub fn four() -> Seen {
        let zones = (1..).zip(["a", "b", "c", "a"]);
        let node = |((id, zone), token): ((u64, &str), Token)| Node {
            id,
            name: format!("rides-{id}"),
            zone: zone.into(),
            host: format!("host-{id}"),
            weight: 1,
            state: "Up".into(),
            tokens: vec![token.to_string()],
            incarnation: 1,
            ..Node::default()
        };
        let known = GetClusterReply {
            nodes: { zones.clone() }
                .zip(Token::evenly_spaced(4))
                .map(node)
                .collect(),
            replication_factor: 3,
            meta_leader: 4,
            ..GetClusterReply::default()
        };
        let answer = NodeView {
            identity: GetIdentityReply {
                joined: true,
                ..GetIdentityReply::default()
            },
            ..NodeView::default()
        };
        let objects = zones.map(|(id, zone)| object(id, zone, Phase::Running, Disk::Used));
        Seen {
            view: ClusterView {
                nodes: (1..=4).map(|id| (NodeId(id), answer.clone())).collect(),
                cluster: Some(known),
                progress: None,
            },
            ..silent(objects)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Few nodes are tried for a call.
    #[test]
    fn the_leader_of_the_metadata_is_asked_first() {
        let mut seen = example::four();
        let expected = ["there:4", "there:1", "there:2", "there:3"];
        assert_eq!(seen.addresses().expect("they answer"), expected);
        seen.view.nodes.clear();
        assert!(matches!(seen.addresses(), Err(Error::NobodyAnswers { .. })));
    }
}
