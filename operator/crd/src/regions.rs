//! `spec.regions` and `status.regions` of a `KvCluster`, and the validation rules for them.

use kv_rules::check::{
    at, custom, duration_from, each, exactly_one, has, items, matches, size, unique_names,
};
use kv_rules::{Rules, names, rule, transition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::Service;

/// The region of this cluster, and the other regions with which it can share tables.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Regions {
    /// Name of this cluster's region, such as `us-east-1`: a DNS label of at most 32 characters
    /// that starts with a letter. The nodes keep the first name that they get. A mistake can be
    /// corrected while the spec lists no peers. Required.
    #[schemars(length(max = 32))]
    pub name: String,
    /// Service `<cluster>-regions`, through which the peers reach this cluster on port 7002.
    /// Kubernetes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
    /// How long a peer may be unreachable before it is removed from all global tables, such as
    /// `72h`. The removal cannot be undone. The peer keeps its data, but the writes that it has not
    /// sent reach no other region. Minimum: 1m. Default: 168h (one week).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub remove_peer_after: Option<String>,
    /// Time from the end of one comparison of this region's items with a peer to the start of the
    /// next, such as `12h`. A comparison reads all global tables in both regions, and repairs
    /// differences. Minimum: 1m. Default: 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub compare_interval: Option<String>,
    /// After an outage of this region, the longest time for which it rejects requests for the
    /// items of global tables while it catches up with its peers, such as `1h`. A change also
    /// applies to a wait in progress. With `0s`, the region serves stale items at once, and an
    /// update of such an item overwrites the newer version in all regions. Default: 15m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub catch_up_timeout: Option<String>,
    /// Other regions, at most 8. Each must also list this region. A change restarts no nodes.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub peers: Option<Vec<Peer>>,
}

/// Another region. Set either `clusterRef`, or both `endpoint` and `secretName`.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Peer {
    /// Name of the region, as set in `spec.regions.name` of its cluster. Required.
    #[schemars(length(max = 32))]
    pub name: String,
    /// `KvCluster` of the region, if the same operator manages it. The operator finds its address
    /// and its CA, provided that its spec has a `clusterRef` to this cluster. Default: unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// Address of the region's Service `<cluster>-regions` as `host:port`, such as
    /// `eu.example.com:7002`. Required with `secretName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 259))]
    pub endpoint: Option<String>,
    /// Name of a Secret in this cluster's namespace that holds the region's cluster ID and CA, as
    /// printed by `kubectl ringkv regions export`. The local platform reads the file
    /// `secrets/<name>.yaml` in the cluster's directory. Required with `endpoint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub secret_name: Option<String>,
}

/// Reference to another `KvCluster`.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterRef {
    /// Name of the `KvCluster`. Required.
    #[schemars(length(max = 40))]
    pub name: String,
    /// Namespace of the `KvCluster`. Kubernetes only. Default: the namespace of this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub namespace: Option<String>,
}

/// Status of one peer region.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PeerStatus {
    /// Name of the region.
    pub name: String,
    /// State of the region. `Up`: connected. `Connecting`: not reached yet. `Down`: unreachable.
    /// `Suspended`: no changes are retained for it, and it catches up by a scan. `Diverged`: it
    /// or this region has started from older volumes. `Unconfigured`: its address or its CA is
    /// unknown. `Unknown`: the nodes of this cluster have not reported.
    pub state: PeerState,
    /// Number of tables that have a replica in the region.
    pub tables: u64,
    /// Age of the oldest write that the region has not acknowledged, in seconds, rounded down.
    pub lag_seconds: u64,
    /// How long the region has been unreachable, in seconds, rounded down. Omitted while it is up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_seconds: Option<u64>,
    /// Description of the region's problem. Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// State of a peer region.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
pub enum PeerState {
    /// The region is connected.
    Up,
    /// The region has not been reached yet.
    Connecting,
    /// The region is unreachable.
    Down,
    /// No changes are retained for the region.
    Suspended,
    /// One of the two regions has started from older volumes.
    Diverged,
    /// The region's address or CA is unknown.
    Unconfigured,
    /// The nodes have not reported a state that the operator knows.
    #[default]
    Unknown,
}

impl std::fmt::Display for PeerState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}

/// Whether the text is a valid name for a region.
#[must_use]
pub fn is_region_name(name: &str) -> bool {
    names::region().accepts(name)
}

const ENDPOINT: &str = "([-a-zA-Z0-9.]+|\\[[0-9a-fA-F:.]+\\]):\
    ([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])";

/// The rules of `spec.regions`.
pub static RULES: Rules = Rules::new(|| {
    let of_peers = |check| at("peers", each(check));
    let is_other_region = custom("$it.name != self.regions.name", |it, spec| {
        it["name"] != spec["regions"]["name"]
    });
    let local_or = |field| exactly_one([has("clusterRef"), has(field)]);
    vec![
        rule(
            "regions",
            at("name", names::region()) & of_peers(at("name", names::region())),
            "the names of regions must be at most 32 lowercase letters, digits or '-', starting \
             with a letter and not ending with '-'",
        ),
        rule(
            "regions",
            at("peers", size(..=8)),
            "peers must list at most 8 regions",
        ),
        rule(
            "regions",
            at("peers", each(is_other_region) & unique_names()),
            "peers must have unique names that differ from the name of this region",
        ),
        rule(
            "regions",
            of_peers(local_or("endpoint") & local_or("secretName")),
            "each peer needs either clusterRef, or both endpoint and secretName",
        ),
        rule(
            "regions",
            of_peers(at("endpoint", matches(ENDPOINT))),
            "endpoint must be a host and a port, such as eu.example.com:7002",
        ),
        // The names become parts of request paths and file paths.
        rule(
            "regions",
            of_peers(
                at("secretName", names::object())
                    & at("clusterRef.name", names::resource())
                    & at("clusterRef.namespace", names::dns_label()),
            ),
            "secretName and clusterRef must hold valid names of Kubernetes objects",
        ),
        rule(
            "regions",
            at("removePeerAfter", duration_from("1m")),
            "removePeerAfter must be a duration of at least 1m, such as 72h",
        ),
        rule(
            "regions",
            at("compareInterval", duration_from("1m")),
            "compareInterval must be a duration of at least 1m, such as 12h",
        ),
        rule(
            "regions",
            at("catchUpTimeout", duration_from("0s")),
            "catchUpTimeout must be a duration, such as 15m or 0s",
        ),
        // The name cannot be immutable, because the nodes may never have accepted it.
        transition(
            "regions",
            "!has(oldSelf.regions) || !has(oldSelf.regions.peers) || \
             size(oldSelf.regions.peers) == 0 || \
             (has(self.regions) && self.regions.name == oldSelf.regions.name)",
            |new, old| {
                let (new, old) = (&new["regions"], &old["regions"]);
                items(&old["peers"]).is_empty() || new["name"] == old["name"]
            },
            "name cannot be changed or removed while the spec lists peers; to stop replicating, \
             or to correct a name that the nodes have not accepted, remove the peers first, and \
             wait until status.regions is empty",
        )
        // A peer that the spec has dropped still replicates while it has replicas.
        .with_status(
            "$rule && (has(self.spec.regions) || !has(oldSelf.spec.regions) || \
             !has(oldSelf.status) || !has(oldSelf.status.regions) || \
             size(oldSelf.status.regions) == 0)",
        ),
    ]
});
