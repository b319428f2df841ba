//! Keeps the transport's peers equal to those in the metadata.
//!
//! The metadata is on disk, so a region starts and knows whom to trust without its peers and
//! without the operator.

use std::collections::HashMap;
use std::sync::Arc;

use kv_core::meta::regions::Peer;
use tokio::task::{AbortHandle, JoinSet};

use super::Regions;
use crate::region_transport::{InvalidBundle, PeerConfig, Trust, parse_bundle};

/// Returns the trust in a peer. The CAs that the peer has announced replace the configured ones.
pub(super) fn trust_of(peer: &Peer) -> Result<Trust, InvalidBundle> {
    let bundle = if peer.learned_ca.is_empty() {
        &peer.ca_bundle
    } else {
        &peer.learned_ca
    };
    Trust::new(&peer.cluster_id, parse_bundle(bundle.as_bytes())?)
}

fn config_of(peer: &Peer) -> Option<PeerConfig> {
    let trust = trust_of(peer).inspect_err(|error| {
        tracing::warn!(region = peer.name, %error, "cannot use the CAs of a region; export its trust Secret again");
    });
    Some(PeerConfig {
        name: peer.name.clone(),
        endpoints: peer.endpoints.clone(),
        trust: trust.ok()?,
    })
}

impl Regions {
    /// Applies each change of the peers, and runs one task per peer that greets it.
    pub(super) async fn follow_metadata(self: &Arc<Self>) {
        let mut revisions = self.mailboxes.revision.subscribe();
        let mut applied = Arc::default();
        // Dropping the set stops its tasks.
        let mut tasks = JoinSet::new();
        let mut greeters = HashMap::<String, AbortHandle>::new();
        loop {
            let regions = self.mailboxes.view.load().state.regions.clone();
            if regions != applied {
                let peers = regions.peers.iter().filter_map(config_of);
                self.network.configure(&regions.name, peers.collect());
                for (name, task) in greeters.extract_if(|name, _| regions.peer(name).is_none()) {
                    task.abort();
                    self.trust_reports.forget(&name);
                }
                while tasks.try_join_next().is_some() {}
                for name in regions.peers.iter().map(|peer| &peer.name) {
                    let greet = || tasks.spawn(self.clone().keep_greeting(name.clone()));
                    greeters.entry(name.clone()).or_insert_with(greet);
                }
                applied = regions;
            }
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }
}
