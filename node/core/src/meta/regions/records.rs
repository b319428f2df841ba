//! The stored records of regions and global tables. Fields may only be added.

use prost::Message;

use super::{RegionHistory, SchemaRegister};
use crate::api::regions::{Replica, ReplicaStatus};
use crate::meta::records::Table;

/// The maximum number of peers of a cluster.
pub const PEERS_MAX: usize = 8;
/// The maximum number of members that a table may ever have had. Removed members are remembered.
pub const MEMBERS_MAX: usize = 256;
/// The name of the table of recent conflicts, which is in the account of the transaction records.
pub const CONFLICTS_TABLE: &str = "\u{1}conflicts";
/// The default for how long a peer may be silent before it is removed, in ms.
const REMOVE_AFTER_MS: u64 = 168 * 3600 * 1000;
/// The default for how long a region waits for the backlogs of its peers, in ms.
const CATCH_UP_TIMEOUT_MS: u64 = 15 * 60 * 1000;

/// The region of this cluster, and the regions with which it can share tables.
#[derive(Clone, PartialEq, Message)]
pub struct Regions {
    /// The name of this region. Empty until it is configured, and immutable afterwards.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub peers: Vec<Peer>,
    /// A peer that is silent for this long is removed from all tables, in ms. 0 means 168 hours.
    #[prost(uint64, tag = "3")]
    pub remove_after_ms: u64,
    /// The interval between comparisons with each peer, in ms. 0 means 24 hours.
    #[prost(uint64, tag = "4")]
    pub compare_interval_ms: u64,
    /// The longest wait for the peers' backlogs after an outage, in ms. `None` means 15 minutes.
    #[prost(uint64, optional, tag = "5")]
    pub catch_up_timeout_ms: Option<u64>,
}

/// Another region. The core uses only its name and its silence. The runtime needs the rest.
#[derive(Clone, PartialEq, Message)]
pub struct Peer {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Each is a `host:port`.
    #[prost(string, repeated, tag = "2")]
    pub endpoints: Vec<String>,
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    /// The configured CA certificates, in PEM.
    #[prost(string, tag = "4")]
    pub ca_bundle: String,
    /// The CA certificates that the peer has announced since, in PEM, or empty.
    #[prost(string, tag = "5")]
    pub learned_ca: String,
    /// For how long metadata leaders have tried in vain to reach the peer, in ms. The time during
    /// which this cluster was down does not count.
    #[prost(uint64, tag = "6")]
    pub silent_ms: u64,
    /// `None` until the two regions have shared a table.
    #[prost(message, optional, tag = "7")]
    pub history: Option<RegionHistory>,
    /// The id of the peer's latest return from an outage, or 0.
    #[prost(fixed64, tag = "8")]
    pub return_id: u64,
}

impl Regions {
    pub fn peer(&self, name: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.name == name)
    }

    /// Returns how long a peer may be silent before it is removed, in ms.
    pub fn silence_max_ms(&self) -> u64 {
        match self.remove_after_ms {
            0 => REMOVE_AFTER_MS,
            set => set,
        }
    }

    /// Returns the longest wait for the peers' backlogs after an outage, in µs.
    pub fn catch_up_max_us(&self) -> u64 {
        let timeout_ms = self.catch_up_timeout_ms.unwrap_or(CATCH_UP_TIMEOUT_MS);
        timeout_ms.saturating_mul(1000)
    }
}

/// The state of a member. It only increases, so two lists of members merge by taking the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MemberState {
    /// The member receives the table's items, and rejects clients.
    Joining = 0,
    Active = 1,
    /// The member rejects writes and sends its last changes. It then keeps its items.
    Disassociating = 2,
    /// Like `Disassociating`, but the member then deletes its table.
    Deleting = 3,
    Removed = 4,
}

/// One replica of a global table. A region that joins again becomes a new member.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TableMember {
    /// 0 for the table that existed first, and random for the others.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub region: String,
    #[prost(enumeration = "MemberState", tag = "3")]
    pub state: i32,
}

/// How this region sends a table's changes to another member.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Link {
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// The id of the change log consumer, allocated from the table ids. 0 while suspended.
    #[prost(uint64, tag = "2")]
    pub feed: u64,
    /// The epoch at which the latest scan was requested. 0 in an update requests another one.
    #[prost(uint64, tag = "3")]
    pub scan: u64,
    /// Whether the scan sends all rows, and not only those above the horizon.
    #[prost(bool, tag = "4")]
    pub is_full: bool,
    /// Whether the scan must wait, because not all members know the joining member yet.
    #[prost(bool, tag = "5")]
    pub is_pending: bool,
    /// Whether no changes are retained for the member.
    #[prost(bool, tag = "6")]
    pub is_suspended: bool,
    /// Whether the member's last writes were passed on to the others during its current outage.
    #[prost(bool, tag = "7")]
    pub is_relayed: bool,
    /// Whether the scan that follows a suspension is still running.
    #[prost(bool, tag = "8")]
    pub is_catching_up: bool,
    /// The [`Peer::return_id`] for which the member awaits its backlog, or 0. A new value begins an
    /// epoch, and the backlog consists of the changes before that.
    #[prost(fixed64, tag = "9")]
    pub awaited_return: u64,
}

/// The replication state of a table. A table keeps it after it has lost its last peer, because its
/// items still have version vectors.
#[derive(Clone, PartialEq, Message)]
pub struct GlobalTable {
    /// The UUID of the table that existed first. It is the same in all regions.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The id of this region's member.
    #[prost(fixed64, tag = "2")]
    pub member: u64,
    /// All members, including this one and the removed ones, in ascending order of id.
    #[prost(message, repeated, tag = "3")]
    pub members: Vec<TableMember>,
    /// One link for each other member that is not removed.
    #[prost(message, repeated, tag = "4")]
    pub links: Vec<Link>,
    /// In ascending order of name.
    #[prost(message, repeated, tag = "5")]
    pub registers: Vec<SchemaRegister>,
    /// Increases with each change to `members` or `links`. It is local to this region.
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    /// The resolved timestamp: all of `members` have this region's writes up to it. It is 0 from a
    /// change of `members` until the scans for that change are complete.
    #[prost(uint64, tag = "7")]
    pub resolved: u64,
    /// Every member has every version up to this timestamp, and no new write is at or below it.
    #[prost(uint64, tag = "8")]
    pub horizon: u64,
    /// The removed members that must not learn of their removal yet, because a peer does not know
    /// of it. That peer would still accept a removal of this region from them.
    #[prost(fixed64, repeated, tag = "9")]
    pub unannounced: Vec<u64>,
    /// Increases with each change to this record.
    #[prost(uint64, tag = "10")]
    pub revision: u64,
}

impl TableMember {
    pub fn is_live(&self) -> bool {
        self.state() != MemberState::Removed
    }

    fn status(&self) -> ReplicaStatus {
        match self.state() {
            MemberState::Joining => ReplicaStatus::Creating,
            MemberState::Active => ReplicaStatus::Active,
            _ => ReplicaStatus::Deleting,
        }
    }
}

impl GlobalTable {
    pub fn find(&self, id: u64) -> Option<&TableMember> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the state of a member. An unknown member counts as removed.
    pub fn state_of(&self, id: u64) -> MemberState {
        self.find(id).map_or(MemberState::Removed, |m| m.state())
    }

    pub fn own_state(&self) -> MemberState {
        self.state_of(self.member)
    }

    /// Returns the other members that are not removed.
    pub fn peers(&self) -> impl Iterator<Item = &TableMember> {
        let members = self.members.iter();
        members.filter(|member| member.id != self.member && member.is_live())
    }

    pub fn peer_in(&self, region: &str) -> Option<&TableMember> {
        self.peers().find(|member| member.region == region)
    }

    pub fn has_peers(&self) -> bool {
        self.peers().next().is_some()
    }
}

impl Table {
    /// Returns the replication state, unless the table never had a replica or is being deleted.
    pub fn live_global(&self) -> Option<&GlobalTable> {
        let is_deleted = self.is_closed();
        self.global.as_deref().filter(|_| !is_deleted)
    }

    /// Returns the replicas in other regions, in order of region.
    pub fn replicas(&self) -> Vec<Replica> {
        let peers = self.live_global().into_iter().flat_map(GlobalTable::peers);
        let replicas = peers.map(|member| Replica {
            region: member.region.clone(),
            status: member.status(),
        });
        let mut replicas: Vec<Replica> = replicas.collect();
        replicas.sort_by(|a, b| a.region.cmp(&b.region));
        replicas
    }

    /// Returns the status of this region's replica, or `None` if the table is regional.
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        let global = self.live_global()?;
        let status = global.find(global.member)?.status();
        (global.has_peers() || status != ReplicaStatus::Active).then_some(status)
    }

    /// Whether the table is deleted as soon as the other regions have its last changes.
    pub fn is_leaving_for_deletion(&self) -> bool {
        let global = self.live_global();
        global.is_some_and(|global| global.own_state() == MemberState::Deleting)
    }

    /// Returns the ids of the change log consumers that send to other regions.
    pub fn region_feeds(&self) -> impl Iterator<Item = u64> {
        let links = self.live_global().into_iter().flat_map(|g| &g.links);
        links.map(|link| link.feed).filter(|feed| *feed > 0)
    }
}
