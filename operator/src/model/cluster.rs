//! The validated spec of a cluster.

use std::time::Duration;

use kv_proto::admin::{Node, Settings};
use kv_ring::NodeId;

use super::tls::Policy;
use super::windows::Window;
use crate::model::Workload;

/// The group of all nodes where the spec has none.
pub const GROUP_DEFAULT: &str = "default";

/// The weight of a node whose group says none.
pub const WEIGHT_DEFAULT: u32 = 1;

/// A valid cluster, defaults filled in.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// How many nodes it should have, at least 1.
    pub nodes: u32,
    /// At least one.
    pub zones: Vec<String>,
    /// Whether the spec names them. Else they only say where new nodes come, and who is there stays wherever it is.
    pub names_zones: bool,
    /// At least one; their counts add up to `nodes`.
    pub groups: Vec<Group>,
    /// What the data plane is told, the number of copies (`1..=nodes`) among it.
    pub settings: Settings,
    /// For how long a node that is told to stop serves on.
    pub drain_seconds: u32,
    /// How long a node may be gone until it is replaced.
    pub repair_after: Duration,
    /// Whether a planned restart may cost a group its quorum.
    pub allow_unavailable: bool,
    /// Whether disks of nodes that left are deleted.
    pub deletes_disks: bool,
    /// How large disks may become by themselves.
    pub disk_limit_bytes: Option<u64>,
    /// How long a newer version must run everywhere before it is used.
    pub soak: Duration,
    /// How long certificates last, and when they are turned.
    pub tls: Policy,
    /// When planned work that disrupts may begin; none: at any time.
    pub windows: Vec<Window>,
    /// The settings for pods, volumes and Services.
    pub workload: Workload,
}

/// Nodes of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// How many nodes.
    pub count: u32,
    /// How much each bears, at least 1.
    pub weight: u32,
    /// Where they all are; `None`: spread over the zones.
    pub zone: Option<String>,
    /// Digest of all that takes a restart to change.
    pub revision: String,
}

impl Cluster {
    /// Copies of each item, `1..=nodes`.
    #[must_use]
    pub const fn replication_factor(&self) -> u32 {
        self.settings.replication_factor
    }

    /// The group of a name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Whether nodes are wanted in a zone.
    #[must_use]
    pub fn has_zone(&self, zone: &str) -> bool {
        let mut of_groups = self.groups.iter().filter_map(|group| group.zone.as_ref());
        self.zones.iter().any(|ours| ours == zone) || of_groups.any(|ours| ours == zone)
    }

    /// Whether a node may leave though replicas share a zone then: its own is given up. Once the spec names no zones any more replicas are held to none
    /// while nodes of before are in some.
    #[must_use]
    pub fn leaves_zone(&self, members: &[Node], id: u64) -> bool {
        let is_in_removed_zone = |member: &Node| {
            let has_place = member.state != "Removed" && !member.zone.is_empty();
            has_place && !self.has_zone(&member.zone)
        };
        let mut counted = members
            .iter()
            .filter(|member| member.id == id || !self.names_zones);
        counted.any(is_in_removed_zone)
    }
}

/// What a spec means where it says nothing: this differs by where nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// The zones.
    pub zones: &'static [&'static str],
    /// Whether the API is open to all; else access keys are made.
    pub is_open: bool,
}

/// A node that should be there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredMember {
    /// Its id, from 1.
    pub id: NodeId,
    /// `<cluster>-<id>`.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Name of its group.
    pub group: String,
}
