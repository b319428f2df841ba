//! `regions`, `regions export` and `regions remove`: show the peer regions, print the Secret by
//! which they trust this region, and remove one of them from all tables.

use std::fmt::Write as _;
use std::time::Duration;

use kv_crd::{KvCluster, PeerState};
use kv_operator_core::model::regions::peer_state;
use kv_operator_core::platform::trust_secret::Export;
use kv_proto::admin::{GetRegionsResponse, RegionStatus, RemoveRegionRequest};
use serde::Serialize;
use tokio::time::Instant;

use super::show::{Format, columns, serialize, size};
use super::{Error, ObservedCluster};

/// How long `regions remove` waits for the removal, which continues without it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of tables that a message names.
const TABLES_MAX: usize = 5;

/// The output of `regions`.
#[derive(Debug, Serialize)]
struct Listing {
    region: String,
    peers: Vec<Row>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    name: String,
    state: PeerState,
    tables: u64,
    lag_ms: u64,
    backlog_bytes: u64,
    silent_ms: u64,
    clock_offset_ms: i64,
    cluster_id: String,
    endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

/// Returns the name of a cluster's own region.
///
/// # Errors
/// Fails if the spec has no regions.
pub fn own_region(object: &KvCluster) -> Result<&str, Error> {
    let regions = object.spec.regions.as_ref();
    regions
        .map(|regions| regions.name.as_str())
        .ok_or_else(|| Error::NoRegions {
            cluster: object.metadata.name.clone().unwrap_or_default(),
        })
}

/// Formats the Secret that peers need. Its name defaults to `<region>-trust`.
///
/// # Errors
/// Fails if the Secret cannot be serialized.
pub fn export(export: &Export, name: Option<String>) -> Result<String, Error> {
    let name = name.unwrap_or_else(|| format!("{}-trust", export.region));
    serde_yaml::to_string(&export.to_secret(name)).map_err(Error::Yaml)
}

/// Formats the current state of each peer.
///
/// # Errors
/// Fails if the spec has no regions or no node responds.
pub async fn list(
    cluster: &mut ObservedCluster,
    object: &KvCluster,
    format: Format,
) -> Result<String, Error> {
    let region = own_region(object)?.to_owned();
    let peers = rows(object, fetch(cluster).await?);
    serialize(&Listing { region, peers }, format, table)
}

/// Removes a peer from all tables, waits until that is done, and returns the message to print.
///
/// # Errors
/// Fails if there is no such peer, the cluster rejects the removal, or it takes too long.
pub async fn remove(
    cluster: &mut ObservedCluster,
    object: &KvCluster,
    name: String,
    force: bool,
) -> Result<String, Error> {
    own_region(object)?;
    let known = fetch(cluster).await?.peers;
    let Some(before) = known.iter().find(|peer| peer.name == name) else {
        let peers = known.into_iter().map(|peer| peer.name).collect();
        return Err(Error::NoRegion { name, peers });
    };
    let action = format!("remove region {name}");
    let request = RemoveRegionRequest {
        name: name.clone(),
        force,
    };
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.remove_region(&addresses, request).await;
    reply.map_err(|error| Error::request(&action, &error))?;
    let is_member = |peer: &RegionStatus| peer.name == name && peer.table_count > 0;
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    // The removal has been accepted, so a failed poll, as during an election, is repeated.
    while { fetch(cluster).await }.map_or(true, |known| known.peers.iter().any(is_member)) {
        if Instant::now() >= deadline {
            return Err(Error::Request {
                action: format!("confirm the removal of region {name}"),
                message: "it is still in progress; follow it with the `regions` command, and \
                          check that no KvTable lists the region in spec.replicas"
                    .to_owned(),
                is_invalid: false,
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(format!(
        "{}; you can now delete it from spec.regions.peers\n",
        removed(before)
    ))
}

fn removed(peer: &RegionStatus) -> String {
    let shown = peer.tables.iter().take(TABLES_MAX);
    let shown: Vec<&str> = shown.map(|table| table.name.as_str()).collect();
    let (name, names) = (&peer.name, shown.join(", "));
    match (peer.table_count, peer.table_count > shown.len() as u64) {
        (0, _) => format!("region {name} has no replicas"),
        (1, _) => format!("removed region {name} from table {names}"),
        (_, false) => format!("removed region {name} from tables {names}"),
        (count, true) => format!("removed region {name} from {count} tables"),
    }
}

async fn fetch(cluster: &mut ObservedCluster) -> Result<GetRegionsResponse, Error> {
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.regions(&addresses).await;
    reply.map_err(|error| Error::request("list the regions", &error))
}

/// Combines the nodes' report with the status, which has the problems that only the operator knows.
fn rows(object: &KvCluster, known: GetRegionsResponse) -> Vec<Row> {
    let stored = known.settings.unwrap_or_default().peers;
    let status = object.status.iter().flat_map(|status| &status.regions);
    let row = |peer: RegionStatus| {
        let config = stored.iter().find(|config| config.name == peer.name);
        let config = config.cloned().unwrap_or_default();
        let state = peer_state(&peer);
        // The status may be older than the report, so its message must be about the same state.
        let written = { status.clone() }.find(|it| it.name == peer.name && it.state == state);
        let error = (!peer.error.is_empty()).then_some(peer.error);
        Row {
            message: written.and_then(|it| it.message.clone()).or(error),
            name: peer.name,
            state,
            tables: peer.table_count,
            lag_ms: peer.lag_ms,
            backlog_bytes: peer.backlog_bytes,
            silent_ms: peer.silent_ms,
            clock_offset_ms: peer.clock_offset_ms,
            cluster_id: config.cluster_id,
            endpoints: config.endpoints,
        }
    };
    let mut rows: Vec<Row> = known.peers.into_iter().map(row).collect();
    let missing = status.filter(|peer| stored.iter().all(|config| config.name != peer.name));
    rows.extend(missing.map(|peer| Row {
        name: peer.name.clone(),
        state: PeerState::Unconfigured,
        message: peer.message.clone(),
        ..Row::default()
    }));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

fn table(listing: &Listing) -> String {
    let Listing { region, peers } = listing;
    if peers.is_empty() {
        return format!("region {region} has no peers\n");
    }
    let head = [
        "PEER", "STATE", "TABLES", "LAG", "BACKLOG", "SILENT", "ENDPOINT",
    ];
    let mut rows = vec![head.map(String::from)];
    rows.extend(peers.iter().map(|peer| {
        let endpoint = match &peer.endpoints[..] {
            [] => "-".to_owned(),
            [only] => only.clone(),
            [first, rest @ ..] => format!("{first} and {} more", rest.len()),
        };
        [
            peer.name.clone(),
            peer.state.to_string(),
            peer.tables.to_string(),
            duration(peer.lag_ms),
            size(peer.backlog_bytes),
            match peer.silent_ms {
                0 => "-".to_owned(),
                silent_ms => duration(silent_ms),
            },
            endpoint,
        ]
    }));
    let mut text = format!("region {region}\n{}", columns(&rows));
    for peer in peers {
        if let Some(message) = &peer.message {
            // Writing to a String does not fail.
            let _ = writeln!(text, "{}: {message}", peer.name);
        }
    }
    text
}

fn duration(ms: u64) -> String {
    match ms {
        0..10_000 => format!("{ms} ms"),
        10_000..600_000 => format!("{} s", ms / 1_000),
        600_000..36_000_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

#[cfg(test)]
mod tests {
    use kv_crd::{KvClusterSpec, KvClusterStatus, PeerStatus};
    use kv_proto::admin::{RegionPeer, RegionSettings, RegionState};

    use super::*;

    #[test]
    fn lists_reported_and_unconfigured_peers_with_their_problems() {
        let written = |name: &str, state: PeerState, message: &str| PeerStatus {
            name: name.into(),
            state,
            message: Some(message.into()),
            ..PeerStatus::default()
        };
        let mut object = KvCluster::new("rides", KvClusterSpec::default());
        object.status = Some(KvClusterStatus {
            regions: vec![
                written(
                    "north",
                    PeerState::Unconfigured,
                    "the Secret does not exist",
                ),
                written("west", PeerState::Connecting, "an outdated message"),
            ],
            ..KvClusterStatus::default()
        });
        let known = GetRegionsResponse {
            settings: Some(RegionSettings {
                peers: vec![RegionPeer {
                    name: "west".into(),
                    endpoints: vec!["w:7002".into()],
                    ..RegionPeer::default()
                }],
                ..RegionSettings::default()
            }),
            peers: vec![RegionStatus {
                name: "west".into(),
                state: RegionState::Down.into(),
                error: "connection refused".into(),
                table_count: 2,
                lag_ms: 61_500,
                silent_ms: 900_000,
                backlog_bytes: 2_048,
                ..RegionStatus::default()
            }],
        };
        let listing = Listing {
            region: "east".into(),
            peers: rows(&object, known),
        };
        let expected = "\
region east
PEER   STATE         TABLES  LAG   BACKLOG   SILENT  ENDPOINT
north  Unconfigured  0       0 ms  0 B       -       -
west   Down          2       61 s  2.00 KiB  15 min  w:7002
north: the Secret does not exist
west: connection refused
";
        assert_eq!(table(&listing), expected);
    }
}
