//! Tells a node from a copy of it.
//!
//! A copy has the original's certificate, ID and disk, but it does not receive the connections to
//! the original's address. Before a process is admitted for the first time, the receiver therefore
//! connects to the node's address, and asks which process listens there.

use std::collections::HashMap;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use kv_core::ids::NodeId;
use kv_proto::identity::Identity;
use kv_proto::peer::IdentifyRequest;
use kv_proto::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Shared;
use super::connect::dial;
use super::link::channel_over;
use super::rejection::Rejection;

/// It is shorter than the time for which the peer waits for its Welcome.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// The address of each peer, and the process that was last found there.
#[derive(Debug, Default)]
pub(super) struct Processes {
    peers: Mutex<HashMap<NodeId, Known>>,
}

#[derive(Clone, Debug)]
struct Known {
    address: String,
    nonce: Option<u64>,
}

impl Processes {
    pub(super) fn set_addresses(&self, addresses: &HashMap<NodeId, String>) {
        let mut peers = self.peers.lock();
        peers.retain(|node, known| addresses.get(node) == Some(&known.address));
        for (node, address) in addresses {
            peers.entry(*node).or_insert_with(|| Known {
                address: address.clone(),
                nonce: None,
            });
        }
    }
}

/// Checks that the process with `nonce` listens at the address of `node`. A node without a known
/// address is joining, and passes.
pub(super) async fn verify(shared: &Shared, node: NodeId, nonce: u64) -> Result<(), Rejection> {
    let known = shared.processes.peers.lock().get(&node).cloned();
    let Some(Known { address, .. }) = known.filter(|known| known.nonce != Some(nonce)) else {
        return Ok(());
    };
    let found = timeout(IDENTIFY_TIMEOUT, nonce_at(shared, node, &address)).await;
    match found {
        Ok(Some(found)) if found == nonce => {
            let mut peers = shared.processes.peers.lock();
            if let Some(known) = peers.get_mut(&node).filter(|it| it.address == address) {
                known.nonce = Some(nonce);
            }
            Ok(())
        }
        Ok(Some(_)) => Err(Rejection::Copy { node, address }),
        Ok(None) | Err(_) => Err(Rejection::Unreachable { node, address }),
    }
}

/// Returns the nonce of the process that serves as `node` at `address`, if one responds.
async fn nonce_at(shared: &Shared, node: NodeId, address: &str) -> Option<u64> {
    let expected = Identity::node(shared.cluster_id.clone(), node.0);
    let config = shared.tls.current().client.clone();
    let stream = dial(address, config, &expected).await.ok()?;
    let channel = channel_over(TokioIo::new(stream)).await.ok()?;
    let response = PeerClient::new(channel).identify(IdentifyRequest {}).await;
    Some(response.ok()?.into_inner().nonce)
}
