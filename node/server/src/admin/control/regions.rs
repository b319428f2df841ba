//! The admin operations on regions: their configuration, state, removal and conflicts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use kv_api::Catalog;
use kv_api::global_tables::GlobalTables;
use kv_api::regions::{Conflict, ReplicaChange, ReplicaStatus};
use kv_core::api::{Caller, Error, RequestClass};
use kv_core::meta::View;
use kv_core::meta::regions::{PEERS_MAX, Peer, RegionChange, Regions};
use kv_core::regions::{PeerState, PeerStatus};
use kv_model::encoding::item;
use kv_proto::admin::{
    self, ConfigureRegionsRequest, GetRegionsResponse, ListConflictsRequest, ListConflictsResponse,
    RegionPeer, RegionSettings, RegionState, RegionTable, RemoveRegionRequest, ReplicaState,
};
use kv_proto::identity::Identity;

use super::NodeControl;
use super::tables::PRINCIPAL;
use crate::admin::ControlError;
use crate::region_transport::{Trust, parse_bundle};
use crate::router::Router;

const NAME_LEN_MAX: usize = 32;
const ENDPOINTS_MAX: usize = 16;
/// A DNS name, a colon and a port.
const ENDPOINT_LEN_MAX: usize = 259;
const CA_BUNDLE_LEN_MAX: usize = 16 << 10;
const TABLES_LISTED_MAX: usize = 100;
/// The JSON after which a list of conflicts ends, in bytes.
const CONFLICT_JSON_BYTES_MAX: usize = 4 << 20;
/// The number of tables whose removal from a peer is requested at the same time.
const REMOVALS_MAX: usize = 16;
/// Shorter than the operator's timeout of five seconds, so that it receives the error.
const DEADLINE: Duration = Duration::from_secs(4);

impl NodeControl {
    pub(super) async fn set_regions(
        &self,
        request: ConfigureRegionsRequest,
    ) -> Result<(), ControlError> {
        let regions = validate(request.settings.unwrap_or_default(), &self.cluster_id)?;
        self.apply(RegionChange::Configure(regions).into())
            .await
            .map(drop)
    }

    pub(super) async fn describe_regions(&self) -> Result<GetRegionsResponse, ControlError> {
        let view = self.joined()?;
        let regions = &view.state.regions;
        if regions.name.is_empty() {
            return Ok(GetRegionsResponse::default());
        }
        let status = crate::regions::status(&self.mailboxes).await;
        let leader = view.meta_leader;
        let status = status.ok_or(ControlError::NotLeader { leader })?;
        let peers = status.peers.into_iter();
        Ok(GetRegionsResponse {
            settings: Some(settings_of(regions)),
            peers: peers.map(|peer| self.describe_peer(&view, peer)).collect(),
        })
    }

    fn describe_peer(&self, view: &View, peer: PeerStatus) -> admin::RegionStatus {
        let mut tables = tables_of(view, &peer.name);
        let table_count = tables.len() as u64;
        tables.truncate(TABLES_LISTED_MAX);
        let state = match peer.state {
            PeerState::Connecting => RegionState::Connecting,
            PeerState::Up => RegionState::Up,
            PeerState::Down => RegionState::Down,
            PeerState::Suspended => RegionState::Suspended,
            PeerState::Diverged => RegionState::Diverged,
        };
        admin::RegionStatus {
            trusted_ca_fingerprints: self.trust_reports.of(&peer.name),
            name: peer.name,
            state: state.into(),
            error: peer.error,
            silent_ms: peer.silent_ms,
            lag_ms: peer.lag_ms,
            backlog_bytes: peer.backlog_bytes,
            clock_offset_ms: peer.clock_offset_ms,
            table_count,
            tables,
            is_awaited: peer.is_awaited,
        }
    }

    pub(super) async fn remove_peer(
        &self,
        request: RemoveRegionRequest,
    ) -> Result<(), ControlError> {
        let RemoveRegionRequest { name, force } = request;
        let view = self.joined()?;
        if force || view.state.regions.peer(&name).is_none() {
            return self
                .apply(RegionChange::RemovePeer(name).into())
                .await
                .map(drop);
        }
        let mut tables = tables_of(&view, &name);
        tables.retain(|table| table.status() != ReplicaState::Deleting);
        let peers = self.describe_regions().await?.peers;
        let is_up =
            |peer: &admin::RegionStatus| peer.name == name && peer.state() == RegionState::Up;
        if !tables.is_empty() && !peers.iter().any(is_up) {
            return Err(ControlError::Rejected(format!(
                "region {name} is not up, so its last writes cannot be delivered; wait for it to return, or pass --force if it is lost"
            )));
        }
        let (router, deadline) = (self.router()?, Instant::now() + DEADLINE);
        let removals = stream::iter(tables).map(|table| {
            let (router, change) = (router.clone(), ReplicaChange::Disassociate(name.clone()));
            async move {
                let caller = operator(table.account);
                let changed = router.change_replicas(&caller, &table.name, change, deadline);
                changed.await.map(drop).map_err(control_error)
            }
        });
        let results: Vec<_> = removals.buffer_unordered(REMOVALS_MAX).collect().await;
        results.into_iter().collect()
    }

    pub(super) async fn read_conflicts(
        &self,
        request: ListConflictsRequest,
    ) -> Result<ListConflictsResponse, ControlError> {
        self.joined()?;
        let (router, deadline) = (self.router()?, Instant::now() + DEADLINE);
        let table = router
            .table(&request.account, &request.table, deadline)
            .await;
        let table = table.map_err(control_error)?;
        let caller = operator(request.account);
        let found = router
            .conflicts(&caller, &table, request.limit, deadline)
            .await;
        let found = found.map_err(control_error)?;
        let mut response = ListConflictsResponse {
            conflicts: Vec::new(),
            truncated: found.is_truncated,
        };
        let mut bytes = 0;
        for conflict in found.latest.into_iter().map(conflict_of) {
            let conflict = conflict.map_err(|error| ControlError::Rejected(error.to_string()))?;
            bytes += conflict.key_json.len() + conflict.loser_item_json.len();
            if bytes > CONFLICT_JSON_BYTES_MAX && !response.conflicts.is_empty() {
                response.truncated = true;
                break;
            }
            response.conflicts.push(conflict);
        }
        Ok(response)
    }

    fn router(&self) -> Result<Arc<Router>, ControlError> {
        self.database.get().cloned().ok_or(ControlError::NotJoined)
    }
}

fn operator(account: String) -> Caller {
    Caller {
        principal: PRINCIPAL.to_owned(),
        account,
        class: RequestClass::Foreground.into(),
        ..Caller::default()
    }
}

fn control_error(error: Error) -> ControlError {
    match error {
        Error::Unavailable(_) | Error::OutcomeUnknown(_) => ControlError::Timeout,
        other => ControlError::Rejected(other.to_string()),
    }
}

/// Returns the tables that have a replica in the region `peer`.
fn tables_of(view: &View, peer: &str) -> Vec<RegionTable> {
    let shared = view.state.tables.values().filter_map(|table| {
        let replica = table
            .replicas()
            .into_iter()
            .find(|replica| replica.region == peer)?;
        let status = match replica.status {
            ReplicaStatus::Creating => ReplicaState::Creating,
            ReplicaStatus::Active => ReplicaState::Active,
            ReplicaStatus::Deleting => ReplicaState::Deleting,
        };
        Some(RegionTable {
            account: table.account.clone(),
            name: table.name.clone(),
            status: status.into(),
        })
    });
    shared.collect()
}

fn conflict_of(conflict: Conflict) -> Result<admin::Conflict, kv_model::encoding::Error> {
    let json = |encoded: Bytes| {
        let mut out = Vec::new();
        item::write_json(&encoded, &mut out).map(|()| String::from_utf8_lossy(&out).into_owned())
    };
    Ok(admin::Conflict {
        key_json: json(conflict.key)?,
        detected_ms: conflict.detected_ms,
        loser_region: conflict.loser_region,
        loser_written_ms: conflict.loser_written_ms,
        loser_item_json: conflict.loser_item.map_or(Ok(String::new()), json)?,
        winner_region: conflict.winner_region,
        winner_written_ms: conflict.winner_written_ms,
    })
}

fn settings_of(regions: &Regions) -> RegionSettings {
    let peers = regions.peers.iter().map(|peer| RegionPeer {
        name: peer.name.clone(),
        endpoints: peer.endpoints.clone(),
        cluster_id: peer.cluster_id.clone(),
        ca_bundle: peer.ca_bundle.clone(),
    });
    RegionSettings {
        name: regions.name.clone(),
        peers: peers.collect(),
        remove_peer_after_ms: regions.remove_after_ms,
        compare_interval_ms: regions.compare_interval_ms,
        catch_up_timeout_ms: regions.catch_up_timeout_ms,
    }
}

fn check(is_valid: bool, field: &'static str, problem: &'static str) -> Result<(), ControlError> {
    is_valid
        .then_some(())
        .ok_or(ControlError::Invalid { field, problem })
}

/// Names appear in HTTP headers, ARNs and metric labels.
fn check_name(name: &str, field: &'static str) -> Result<(), ControlError> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(is_plain);
    check(
        is_valid,
        field,
        "must have 1 to 32 lowercase letters, digits or hyphens",
    )
}

/// Validates the settings of the cluster `cluster_id`, and converts them to their stored form.
fn validate(settings: RegionSettings, cluster_id: &str) -> Result<Regions, ControlError> {
    check_name(&settings.name, "name")?;
    check(
        settings.peers.len() <= PEERS_MAX,
        "peers",
        "must list at most 8 regions",
    )?;
    let mut peers: Vec<Peer> = Vec::new();
    for peer in settings.peers {
        check_peer(&peer)?;
        let is_new =
            peer.name != settings.name && peers.iter().all(|other| other.name != peer.name);
        check(
            is_new,
            "peers.name",
            "must differ from the names of this region and of the other peers",
        )?;
        let is_new = peer.cluster_id != cluster_id
            && peers
                .iter()
                .all(|other| other.cluster_id != peer.cluster_id);
        check(
            is_new,
            "peers.cluster_id",
            "must differ from the ids of this cluster and of the other peers",
        )?;
        peers.push(Peer {
            name: peer.name,
            endpoints: peer.endpoints,
            cluster_id: peer.cluster_id,
            ca_bundle: peer.ca_bundle,
            ..Peer::default()
        });
    }
    Ok(Regions {
        name: settings.name,
        peers,
        remove_after_ms: settings.remove_peer_after_ms,
        compare_interval_ms: settings.compare_interval_ms,
        catch_up_timeout_ms: settings.catch_up_timeout_ms,
    })
}

fn check_peer(peer: &RegionPeer) -> Result<(), ControlError> {
    check_name(&peer.name, "peers.name")?;
    let is_address = |endpoint: &String| {
        let parts = endpoint.rsplit_once(':');
        endpoint.len() <= ENDPOINT_LEN_MAX
            && parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    let endpoints = &peer.endpoints;
    let is_valid =
        (1..=ENDPOINTS_MAX).contains(&endpoints.len()) && endpoints.iter().all(is_address);
    check(
        is_valid,
        "peers.endpoints",
        "must be 1 to 16 addresses of the form host:port",
    )?;
    let identity = Identity::operator(peer.cluster_id.clone());
    let is_valid = identity.to_string().parse() == Ok(identity);
    check(
        is_valid,
        "peers.cluster_id",
        "must have 1 to 64 letters, digits or hyphens",
    )?;
    let is_valid = peer.ca_bundle.len() <= CA_BUNDLE_LEN_MAX
        && parse_bundle(peer.ca_bundle.as_bytes())
            .is_ok_and(|cas| Trust::new(&peer.cluster_id, cas).is_ok());
    check(
        is_valid,
        "peers.ca_bundle",
        "must be CA certificates in PEM, of at most 16 KiB",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::testing::Authority;

    #[test]
    fn stores_valid_settings_unchanged_and_names_an_invalid_field() {
        let peer = |name: &str| RegionPeer {
            name: name.into(),
            endpoints: vec!["[::1]:7002".into(), "example.com:7002".into()],
            cluster_id: format!("id-{name}"),
            ca_bundle: Authority::new().pem(),
        };
        let valid = RegionSettings {
            name: "east".into(),
            peers: vec![peer("north"), peer("west")],
            remove_peer_after_ms: 0,
            compare_interval_ms: 60_000,
            catch_up_timeout_ms: Some(0),
        };
        assert_eq!(settings_of(&validate(valid.clone(), "own").unwrap()), valid);
        type Damage = fn(&mut RegionPeer);
        let cases: [(Damage, &str); 9] = [
            (|peer| peer.name = "east".into(), "peers.name"),
            (|peer| peer.name = "north".into(), "peers.name"),
            (|peer| peer.name = "We\"st".into(), "peers.name"),
            (|peer| peer.endpoints.clear(), "peers.endpoints"),
            (|peer| peer.endpoints.push("host".into()), "peers.endpoints"),
            (|peer| peer.cluster_id = "own".into(), "peers.cluster_id"),
            (
                |peer| peer.cluster_id = "id-north".into(),
                "peers.cluster_id",
            ),
            (|peer| peer.cluster_id = "a/b".into(), "peers.cluster_id"),
            (|peer| peer.ca_bundle = "garbage".into(), "peers.ca_bundle"),
        ];
        for (damage, expected) in cases {
            let mut settings = valid.clone();
            damage(&mut settings.peers[1]);
            let error = validate(settings, "own").unwrap_err();
            assert!(
                matches!(error, ControlError::Invalid { field, .. } if field == expected),
                "{expected}: {error}"
            );
        }
    }
}
