//! Turns a copy of a cluster into a cluster of its own. See `docs/architecture/copies.md`.

use std::collections::BTreeMap;

use super::records::{Address, Node, Record};
use super::state::{Edit, Result};

/// Gives the cluster a new ID, and removes everything that it shares with the original. Repeating
/// the command changes nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AdoptCopy {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The new peer address of each node, by ID. A node that is not listed has no address
    /// afterwards.
    #[prost(btree_map = "uint64, string", tag = "2")]
    pub peer_addresses: BTreeMap<u64, String>,
}

impl Edit<'_> {
    pub(super) fn adopt_copy(&mut self, adopt: &AdoptCopy) -> Result<u64> {
        if self.state.cluster.cluster_id == adopt.cluster_id {
            return Ok(0);
        }
        self.forget_backups()?;
        self.leave_regions();
        let nodes: Vec<Node> = self.state.nodes.values().cloned().collect();
        for node in nodes {
            let address = adopt.peer_addresses.get(&node.id).map(|address| Address {
                network: "peer".to_owned(),
                address: address.clone(),
            });
            let addresses = address.into_iter().collect();
            self.set(Record::Node(Node { addresses, ..node }));
        }
        let mut cluster = self.state.cluster.clone();
        cluster.cluster_id.clone_from(&adopt.cluster_id);
        cluster.timeline = None;
        self.set(Record::Cluster(cluster));
        Ok(0)
    }
}
