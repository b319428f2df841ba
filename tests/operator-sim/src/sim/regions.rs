//! Peer regions in a run: their Secrets exist from the start, and the list of peers changes between
//! the other events. The restart invariant then also checks that this restarts no node.

use std::time::Duration;

use k8s_openapi::ByteString;
use kv_crd::{KvCluster, PeerState};
use kv_operator_core::platform::pki::Authority;
use kv_operator_core::platform::trust_secret::Export;
use serde_json::{Value, json};

use super::scenario::{change, kubectl};
use super::state::{Shared, key};
use crate::api::kinds;

const PEERS: [&str; 3] = ["north", "south", "west"];

/// Creates the Secret of each possible peer, as `regions export` prints it.
pub fn create_secrets(shared: &Shared) {
    for (index, region) in PEERS.into_iter().enumerate() {
        let cluster_id = format!("00000000-0000-0000-0000-00000000000{index}");
        let (_, ca) = Authority::generate(&cluster_id, Duration::from_hours(1)).expect("a CA");
        let export = Export {
            region: region.to_owned(),
            cluster_id,
            ca_bundle: ca.cert,
        };
        let mut secret = export.to_secret(region.to_owned());
        let entries = secret.string_data.take().into_iter().flatten();
        let entries = entries.map(|(key, text)| (key, ByteString(text.into_bytes())));
        secret.data = Some(entries.collect());
        let key = key(&kinds::SECRET, region);
        let created =
            { &shared.server }.change(|store| store.create(&key, json!(secret), &kubectl()));
        if let Err(rejection) = created {
            shared.get().fail(rejection.message);
        }
    }
}

/// Returns `spec.regions` with a random choice of peers and endpoints.
pub fn draw(shared: &Shared) -> Value {
    let mut state = shared.get();
    let mut peers = Vec::new();
    for region in PEERS {
        let endpoint = format!("{region}:{}", 7_002 + u16::from(state.chance(0.3)));
        if state.chance(0.6) {
            peers.push(json!({"name": region, "endpoint": endpoint, "secretName": region}));
        }
    }
    json!({"name": "east", "peers": peers})
}

/// Changes the peers in the spec.
pub fn change_peers(shared: &Shared) {
    let is_done = change(shared, &json!({"regions": draw(shared)}));
    shared.get().counts.peers_changed += u64::from(is_done);
}

/// Describes how the peers in the metadata or in the status differ from the spec.
pub fn divergence(shared: &Shared, cluster: &KvCluster) -> Option<String> {
    let peers = cluster.spec.regions.as_ref()?.peers.iter().flatten();
    let wanted: Vec<_> = { peers.clone() }
        .map(|peer| (peer.name.clone(), Vec::from_iter(peer.endpoint.clone())))
        .collect();
    let stored = shared.get().model.regions.peers.clone().into_iter();
    let stored: Vec<_> = stored.map(|(name, peer)| (name, peer.endpoints)).collect();
    let shown = &cluster.status.as_ref()?.regions;
    let up = shown.iter().filter(|peer| peer.state == PeerState::Up);
    let is_shown = up.map(|peer| &peer.name).eq(peers.map(|peer| &peer.name));
    let service = { shared.server.store() }.get(&key(&kinds::SERVICE, "rides-regions"));
    (stored != wanted || !is_shown || service.is_none())
        .then(|| format!("the peers are {stored:?} with the status {shown:?}, not {wanted:?}"))
}
