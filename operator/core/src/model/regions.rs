//! The validated `spec.regions`, and what a platform has found out about each peer.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_crd::{KvCluster, PeerState, Service, duration};
use kv_proto::admin::{RegionPeer, RegionState, RegionStatus};

/// The default of `spec.regions.removePeerAfter`: one week.
const REMOVE_PEER_AFTER_DEFAULT: Duration = Duration::from_hours(168);
/// The default of `spec.regions.compareInterval`.
const COMPARE_INTERVAL_DEFAULT: Duration = Duration::from_hours(24);

/// The region of a cluster and its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    /// The name of the cluster's own region.
    pub name: String,
    /// Settings of the Service through which peers connect.
    pub service: Service,
    /// How long a peer may be silent before it is removed from all tables.
    pub remove_peer_after: Duration,
    /// The time between comparisons of the items with each peer.
    pub compare_interval: Duration,
    /// The longest wait for the peers' backlogs after an outage, or `None` for the nodes' default.
    pub catch_up_timeout: Option<Duration>,
    /// The peers by region name.
    pub peers: BTreeMap<String, PeerSource>,
}

/// Where a peer's address, cluster ID and CAs come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerSource {
    /// Another cluster of the same operator.
    Cluster(ClusterName),
    /// An address and the output of `regions export`.
    Exported {
        /// The `host:port` of the peer.
        endpoint: String,
        /// The name of the Secret with the peer's cluster ID and CAs.
        secret_name: String,
    },
}

/// The full name of a `KvCluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterName {
    /// The namespace, which is empty if a local manifest names none.
    pub namespace: String,
    /// The name within the namespace.
    pub name: String,
}

/// The address, cluster ID and CAs of each peer in the spec, or the reason why they are unknown.
pub type ResolvedPeers = BTreeMap<String, Result<RegionPeer, String>>;

impl Regions {
    /// Reads the regions of an object. A peer that admission would have rejected is skipped.
    #[must_use]
    pub fn of(object: &KvCluster) -> Option<Self> {
        let regions = object.spec.regions.clone()?;
        let own_namespace = object.metadata.namespace.clone().unwrap_or_default();
        let peers = regions.peers.into_iter().flatten().filter_map(|peer| {
            let source = match peer.cluster_ref {
                Some(cluster) => PeerSource::Cluster(ClusterName {
                    namespace: cluster.namespace.unwrap_or_else(|| own_namespace.clone()),
                    name: cluster.name,
                }),
                None => PeerSource::Exported {
                    endpoint: peer.endpoint?,
                    secret_name: peer.secret_name?,
                },
            };
            Some((peer.name, source))
        });
        let after = regions.remove_peer_after.as_deref().and_then(duration);
        let interval = regions.compare_interval.as_deref().and_then(duration);
        Some(Self {
            name: regions.name,
            service: regions.service.unwrap_or_default(),
            remove_peer_after: after.unwrap_or(REMOVE_PEER_AFTER_DEFAULT),
            compare_interval: interval.unwrap_or(COMPARE_INTERVAL_DEFAULT),
            catch_up_timeout: regions.catch_up_timeout.as_deref().and_then(duration),
            peers: peers.collect(),
        })
    }

    /// Whether `other` agrees to be the peer `region` of the cluster `own`, to which these regions
    /// belong. Without that consent, anyone who can create a `KvCluster` could make the operator
    /// read the identity of a cluster in another namespace.
    #[must_use]
    pub fn is_named_by(&self, own: &ClusterName, region: &str, other: &KvCluster) -> bool {
        let back = PeerSource::Cluster(own.clone());
        Self::of(other)
            .is_some_and(|other| other.name == region && other.peers.get(&self.name) == Some(&back))
    }

    /// Returns the message for a `clusterRef` whose cluster is missing or does not consent. It is
    /// the same in both cases, so that it reveals nothing about another namespace.
    #[must_use]
    pub fn not_named_by(&self, own: &ClusterName, region: &str, other: &ClusterName) -> String {
        format!(
            "KvCluster {} does not exist or does not name this cluster; it needs \
             spec.regions.name: {region} and a peer {} with a clusterRef to {}",
            other.relative_to(own),
            self.name,
            own.relative_to(other)
        )
    }
}

impl ClusterName {
    /// Formats the name, with its namespace if that differs from the namespace of `other`.
    fn relative_to(&self, other: &Self) -> String {
        if self.namespace == other.namespace {
            self.name.clone()
        } else {
            format!("{}/{}", self.namespace, self.name)
        }
    }
}

/// Returns the state of a peer that the nodes report.
#[must_use]
pub fn peer_state(reported: &RegionStatus) -> PeerState {
    match reported.state() {
        RegionState::Connecting => PeerState::Connecting,
        RegionState::Up => PeerState::Up,
        RegionState::Down => PeerState::Down,
        RegionState::Suspended => PeerState::Suspended,
        RegionState::Diverged => PeerState::Diverged,
        RegionState::Unspecified => PeerState::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(namespace: &str, regions: &str) -> KvCluster {
        let spec = format!("{{nodes: 3, regions: {regions}}}");
        let mut object = KvCluster::new("rides", serde_yaml::from_str(&spec).expect("a spec"));
        object.metadata.namespace = Some(namespace.into());
        object
    }

    #[test]
    fn a_peer_must_name_this_region_and_this_cluster() {
        let east = Regions::of(&cluster("a", "{name: east}")).expect("regions");
        assert_eq!(east.remove_peer_after.as_secs(), 7 * 86_400);
        assert_eq!(east.compare_interval.as_secs(), 86_400);
        let own = ClusterName {
            namespace: "a".into(),
            name: "rides".into(),
        };
        let back = "clusterRef: {name: rides, namespace: a}";
        for (region, peer, source, consents) in [
            ("west", "east", back, true),
            ("north", "east", back, false),
            ("west", "south", back, false),
            ("west", "east", "clusterRef: {name: rides}", false),
            ("west", "east", "clusterRef: {name: x, namespace: a}", false),
            ("west", "east", "endpoint: 'a:1', secretName: s", false),
        ] {
            let regions = format!("{{name: {region}, peers: [{{name: {peer}, {source}}}]}}");
            let other = cluster("b", &regions);
            let found = east.is_named_by(&own, "west", &other);
            assert_eq!(found, consents, "{regions}");
        }
    }
}
