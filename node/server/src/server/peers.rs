//! Connects the runtime to the transport and to gossip.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::records::NodeState;
use kv_core::reactor::{Fatal, Lane as CoreLane};
use kv_probes::causes::describe;

use super::failure::{Failure, terminate};
use crate::admin::control::NodeControl;
use crate::exit::ExitStatus;
use crate::runtime::direct_reads::DirectReads;
use crate::runtime::mailbox::Mailboxes;
use crate::runtime::{FatalError, Network, OnFatal};
use crate::transport::{
    Admission, Gossip, GossipConfig, Hint, Inbound, Lane, LinkEvent, LinkKind, Reason, Transport,
};

const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the core's frames through the transport.
pub(super) struct Peers {
    pub(super) transport: OnceLock<Arc<Transport>>,
    pub(super) node: NodeId,
    /// The addresses in the configuration.
    pub(super) seeds: HashMap<NodeId, String>,
    pub(super) addresses: parking_lot::Mutex<HashMap<NodeId, String>>,
}

impl Network for Peers {
    fn send_all(&self, frames: Vec<(NodeId, CoreLane, Bytes)>) {
        let lane = |lane| match lane {
            CoreLane::Small => Lane::Small,
            CoreLane::Bulk => Lane::Bulk,
        };
        if let Some(transport) = self.transport.get() {
            // Frames that cannot be sent are dropped, as on a lossy network. The core retransmits
            // where necessary.
            let frames = frames.into_iter();
            transport.send_all(frames.map(|(to, on, frame)| (to, lane(on), frame)));
        }
    }

    fn set_peers(&self, view: &View) {
        let members = view.state.nodes.keys().map(|id| NodeId(*id));
        let members = members.filter(|id| *id != self.node && !view.is_removed(*id));
        let members = members.filter_map(|id| Some((id, view.address(id, "peer")?)));
        // A stored view can be older than all nodes that still exist.
        let seeds = self.seeds.iter().map(|(id, address)| (*id, &**address));
        let newer = seeds.filter(|(id, _)| view.node(*id).is_none());
        let addresses = members.chain(newer).map(|(id, it)| (id, it.to_owned()));
        let addresses: HashMap<NodeId, String> = addresses.collect();
        let mut known = self.addresses.lock();
        if *known == addresses || addresses.is_empty() {
            return;
        }
        *known = addresses.clone();
        if let Some(transport) = self.transport.get() {
            transport.set_peers(addresses);
        }
    }
}

/// Admits peers and delivers their frames to the reactors.
pub(super) struct PeerInbound {
    pub(super) mailboxes: Arc<Mailboxes>,
    pub(super) direct_reads: Arc<DirectReads>,
    pub(super) fatal: OnFatal,
}

impl Inbound for PeerInbound {
    fn deliver(&self, from: NodeId, _: Lane, payloads: Vec<Bytes>) {
        self.direct_reads.deliver(from, payloads);
    }

    fn peer_state(&self, from: NodeId, incarnation: u64) -> Admission {
        let view = self.mailboxes.view.load();
        match view.node(from) {
            Some(node) if node.state() == NodeState::Removed => Admission::Removed,
            Some(node) if incarnation < node.incarnation => Admission::LowerIncarnation {
                known: node.incarnation,
            },
            _ => Admission::Ok,
        }
    }

    fn link_event(&self, peer: NodeId, _: LinkKind, event: LinkEvent) {
        let (peer, node) = (peer.0, self.mailboxes.node.0);
        let message = match event {
            // The cluster version never decreases, so no peer will accept this build again.
            LinkEvent::Rejected(Reason::OldBuild) => format!(
                "node {peer} reports a cluster version above {}, the highest that this build supports: run a newer build on this node",
                kv_core::version::NEWEST
            ),
            LinkEvent::Rejected(Reason::Copy) => format!(
                "node {peer} has found another process at the address of node {node}, so this one runs on a copy of its disk: stop it, or adopt the copy as a cluster of its own"
            ),
            LinkEvent::Rejected(Reason::LowerIncarnation) => {
                let why = format!("node {peer} knows of a later start of node {node}");
                return (self.fatal)(FatalError::Core(Fatal::DiskRolledBack(why)));
            }
            LinkEvent::Refused => return self.mailboxes.health.on_refused(NodeId(peer)),
            _ => return,
        };
        terminate(&Failure::new(ExitStatus::WrongIdentity, message));
    }
}

/// Starts gossip. A failure is only logged: without gossip, requests are just slightly slower while
/// other nodes are down.
pub(super) async fn start_gossip(control: &NodeControl, transport: &Arc<Transport>) {
    let config = GossipConfig {
        cluster_id: control.cluster_id.clone(),
        node_id: control.node,
        incarnation: control.incarnation,
        interval: GOSSIP_INTERVAL,
    };
    match Gossip::start(config, transport.clone()).await {
        Ok(gossip) => {
            gossip.publish(Hint::Version, env!("CARGO_PKG_VERSION"));
            let _ = control.gossip.set(gossip);
        }
        Err(error) => tracing::warn!(
            error = describe(&error),
            "continuing without gossip; failed nodes may be detected later"
        ),
    }
}
