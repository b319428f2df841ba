//! The peer regions in the cluster metadata. No data is replicated: a test sets the state of each
//! peer, and a peer for which it sets none is up and has no replicas.

use std::collections::{BTreeMap, BTreeSet};

use kv_proto::admin::{
    GetRegionsResponse, RegionPeer, RegionSettings, RegionState, RegionStatus, RegionTable,
    RemoveRegionRequest,
};
use serde::{Deserialize, Serialize};

use crate::rejected;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Regions {
    /// The name of the own region, once it is configured.
    pub name: Option<String>,
    pub remove_peer_after_ms: u64,
    pub compare_interval_ms: u64,
    pub catch_up_timeout_ms: Option<u64>,
    pub peers: BTreeMap<String, Region>,
    /// The peers that do not respond.
    pub down: BTreeSet<String>,
    /// The peers that have a replica of the table `rides`.
    pub members: BTreeSet<String>,
}

/// The configuration of a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Region {
    pub endpoints: Vec<String>,
    pub cluster_id: String,
    pub ca_bundle: String,
}

impl Regions {
    pub fn configure(&mut self, settings: RegionSettings) -> Result<(), tonic::Status> {
        if self
            .name
            .as_ref()
            .is_some_and(|name| *name != settings.name)
        {
            return Err(rejected("the name of a region cannot change"));
        }
        for member in &self.members {
            let stored = self.peers.get(member).map(|peer| &peer.cluster_id);
            let new = settings.peers.iter().find(|peer| peer.name == *member);
            if stored != new.map(|peer| &peer.cluster_id) {
                return Err(rejected(format!("region {member} has replicas")));
            }
        }
        let peers = settings.peers.into_iter().map(|peer| {
            let region = Region {
                endpoints: peer.endpoints,
                cluster_id: peer.cluster_id,
                ca_bundle: peer.ca_bundle,
            };
            (peer.name, region)
        });
        self.peers = peers.collect();
        self.name = Some(settings.name);
        self.remove_peer_after_ms = settings.remove_peer_after_ms;
        self.compare_interval_ms = settings.compare_interval_ms;
        self.catch_up_timeout_ms = settings.catch_up_timeout_ms;
        Ok(())
    }

    pub fn remove(&mut self, request: &RemoveRegionRequest) -> Result<(), tonic::Status> {
        if self.down.contains(&request.name) && !request.force {
            return Err(rejected(format!("region {} is down", request.name)));
        }
        self.members.remove(&request.name);
        Ok(())
    }

    pub fn reply(&self) -> GetRegionsResponse {
        let config = |(name, peer): (&String, &Region)| RegionPeer {
            name: name.clone(),
            endpoints: peer.endpoints.clone(),
            cluster_id: peer.cluster_id.clone(),
            ca_bundle: peer.ca_bundle.clone(),
        };
        let status = |name: &String| {
            let (state, error) = if self.down.contains(name) {
                (RegionState::Down, "connection refused")
            } else {
                (RegionState::Up, "")
            };
            let table = self.members.contains(name).then(|| RegionTable {
                name: "rides".into(),
                ..RegionTable::default()
            });
            RegionStatus {
                name: name.clone(),
                state: state.into(),
                error: error.into(),
                table_count: table.is_some().into(),
                tables: table.into_iter().collect(),
                ..RegionStatus::default()
            }
        };
        GetRegionsResponse {
            settings: self.name.clone().map(|name| RegionSettings {
                name,
                peers: self.peers.iter().map(config).collect(),
                remove_peer_after_ms: self.remove_peer_after_ms,
                compare_interval_ms: self.compare_interval_ms,
                catch_up_timeout_ms: self.catch_up_timeout_ms,
            }),
            peers: self.peers.keys().map(status).collect(),
        }
    }
}
