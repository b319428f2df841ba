//! The kinds of events and their reasons. Their names appear in logs and metrics, and never change.

use crate::admission::Throttle;

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    LeaderElected,
    LeaderTransferred,
    PartitionSplit,
    ReplicaAdded,
    ReplicaRemoved,
    SnapshotInstalled,
    SnapshotRefused,
    CatchUpLogDropped,
    NodeUp,
    NodeDown,
    NodeFailed,
    NodeDraining,
    NodeRemoved,
    NodeUnregistered,
    NodeUnconfirmed,
    NodeUnhealthy,
    NodeRecovered,
    LinkBroken,
    LinkRestored,
    ClockStepped,
    NodeDamaged,
    ScrubStarted,
    ScrubFinished,
    DataInconsistent,
    BackupDamaged,
    TableCreated,
    TableDeleted,
    IndexBuildStarted,
    IndexBuildFinished,
    IndexDeleted,
    RegionUp,
    RegionDown,
    RegionSuspended,
    RegionRemoved,
    CatchUpStarted,
    CatchUpEnded,
    TableReplicaAdded,
    TableReplicaRemoved,
    JobStarted,
    JobFinished,
    JobFailed,
    RecoveryInterrupted,
    TimelineForked,
    ThrottlingStarted,
    ThrottlingEnded,
    CapacityExceeded,
    CapacityScaled,
    RaftWarning,
    RepairStalled,
    RepairResumed,
    HintsDelivered,
}

/// Why it happened. [`Kind::reasons`] lists the reasons that each kind can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Cancelled,
    Completed,
    Error,
    FellBehind,
    FirstElection,
    Joined,
    LeaderBalancing,
    LeaderUnreachable,
    LeaderZones,
    Load,
    LowDiskSpace,
    MembershipChange,
    MostClocks,
    NewReplica,
    NodeDown,
    NodeDraining,
    NodeFailed,
    Outage,
    OwnClock,
    Reachable,
    Rebalance,
    Reelected,
    RepairDelayExpired,
    Requested,
    Restart,
    Shutdown,
    Size,
    SlowReactor,
    SlowReads,
    SlowSyncs,
    Split,
    Timeout,
    Transfer,
    UnderReplicated,
    Unhealthy,
    Unknown,
    Unreachable,
    UnreliableNetwork,
    Warning,
    Throttled(Throttle),
}

impl Kind {
    pub const ALL: [Kind; 51] = [
        Kind::LeaderElected,
        Kind::LeaderTransferred,
        Kind::PartitionSplit,
        Kind::ReplicaAdded,
        Kind::ReplicaRemoved,
        Kind::SnapshotInstalled,
        Kind::SnapshotRefused,
        Kind::CatchUpLogDropped,
        Kind::NodeUp,
        Kind::NodeDown,
        Kind::NodeFailed,
        Kind::NodeDraining,
        Kind::NodeRemoved,
        Kind::NodeUnregistered,
        Kind::NodeUnconfirmed,
        Kind::NodeUnhealthy,
        Kind::NodeRecovered,
        Kind::LinkBroken,
        Kind::LinkRestored,
        Kind::ClockStepped,
        Kind::NodeDamaged,
        Kind::ScrubStarted,
        Kind::ScrubFinished,
        Kind::DataInconsistent,
        Kind::BackupDamaged,
        Kind::TableCreated,
        Kind::TableDeleted,
        Kind::IndexBuildStarted,
        Kind::IndexBuildFinished,
        Kind::IndexDeleted,
        Kind::RegionUp,
        Kind::RegionDown,
        Kind::RegionSuspended,
        Kind::RegionRemoved,
        Kind::CatchUpStarted,
        Kind::CatchUpEnded,
        Kind::TableReplicaAdded,
        Kind::TableReplicaRemoved,
        Kind::JobStarted,
        Kind::JobFinished,
        Kind::JobFailed,
        Kind::RecoveryInterrupted,
        Kind::TimelineForked,
        Kind::ThrottlingStarted,
        Kind::ThrottlingEnded,
        Kind::CapacityExceeded,
        Kind::CapacityScaled,
        Kind::RaftWarning,
        Kind::RepairStalled,
        Kind::RepairResumed,
        Kind::HintsDelivered,
    ];

    /// The value of the `event` field and label.
    pub fn name(self) -> &'static str {
        match self {
            Kind::LeaderElected => "leader_elected",
            Kind::LeaderTransferred => "leader_transferred",
            Kind::PartitionSplit => "partition_split",
            Kind::ReplicaAdded => "replica_added",
            Kind::ReplicaRemoved => "replica_removed",
            Kind::SnapshotInstalled => "snapshot_installed",
            Kind::SnapshotRefused => "snapshot_refused",
            Kind::CatchUpLogDropped => "catch_up_log_dropped",
            Kind::NodeUp => "node_up",
            Kind::NodeDown => "node_down",
            Kind::NodeFailed => "node_failed",
            Kind::NodeDraining => "node_draining",
            Kind::NodeRemoved => "node_removed",
            Kind::NodeUnregistered => "node_unregistered",
            Kind::NodeUnconfirmed => "node_unconfirmed",
            Kind::NodeUnhealthy => "node_unhealthy",
            Kind::NodeRecovered => "node_recovered",
            Kind::LinkBroken => "link_broken",
            Kind::LinkRestored => "link_restored",
            Kind::ClockStepped => "clock_stepped",
            Kind::NodeDamaged => "node_damaged",
            Kind::ScrubStarted => "scrub_started",
            Kind::ScrubFinished => "scrub_finished",
            Kind::DataInconsistent => "data_inconsistent",
            Kind::BackupDamaged => "backup_damaged",
            Kind::TableCreated => "table_created",
            Kind::TableDeleted => "table_deleted",
            Kind::IndexBuildStarted => "index_build_started",
            Kind::IndexBuildFinished => "index_build_finished",
            Kind::IndexDeleted => "index_deleted",
            Kind::RegionUp => "region_up",
            Kind::RegionDown => "region_down",
            Kind::RegionSuspended => "region_suspended",
            Kind::RegionRemoved => "region_removed",
            Kind::CatchUpStarted => "region_catch_up_started",
            Kind::CatchUpEnded => "region_catch_up_ended",
            Kind::TableReplicaAdded => "table_replica_added",
            Kind::TableReplicaRemoved => "table_replica_removed",
            Kind::JobStarted => "job_started",
            Kind::JobFinished => "job_finished",
            Kind::JobFailed => "job_failed",
            Kind::RecoveryInterrupted => "recovery_interrupted",
            Kind::TimelineForked => "timeline_forked",
            Kind::ThrottlingStarted => "throttling_started",
            Kind::ThrottlingEnded => "throttling_ended",
            Kind::CapacityExceeded => "capacity_exceeded",
            Kind::CapacityScaled => "capacity_scaled",
            Kind::RaftWarning => "raft_warning",
            Kind::RepairStalled => "repair_stalled",
            Kind::RepairResumed => "repair_resumed",
            Kind::HintsDelivered => "hints_delivered",
        }
    }

    /// The message of the log line.
    pub fn message(self) -> &'static str {
        match self {
            Kind::LeaderElected => "a partition elected a leader",
            Kind::LeaderTransferred => "a partition's leadership was transferred",
            Kind::PartitionSplit => "a partition was split",
            Kind::ReplicaAdded => "a replica was added to a partition",
            Kind::ReplicaRemoved => "a replica was removed from a partition",
            Kind::SnapshotInstalled => "a replica installed a snapshot",
            Kind::SnapshotRefused => "a snapshot does not fit on the volume",
            Kind::CatchUpLogDropped => "a replica dropped entries that another one lacks",
            Kind::NodeUp => "a node is up",
            Kind::NodeDown => "a node is down",
            Kind::NodeFailed => "a node was marked failed",
            Kind::NodeDraining => "a node is being drained",
            Kind::NodeRemoved => "a node was removed",
            Kind::NodeUnregistered => "this node cannot register, and serves from its stored view",
            Kind::NodeUnconfirmed => "this node cannot register, and waits for more peers",
            Kind::NodeUnhealthy => "this node is much slower than its peers",
            Kind::NodeRecovered => "this node is as fast as its peers again",
            Kind::LinkBroken => "the link to a node is broken; another node relays its messages",
            Kind::LinkRestored => "the link to a node works again",
            Kind::ClockStepped => "a wall clock has left the cluster time, and is ignored",
            Kind::NodeDamaged => {
                "this node's data is damaged; it keeps voting until it is replaced"
            }
            Kind::ScrubStarted => "a scrub has started",
            Kind::ScrubFinished => "a scrub has finished",
            Kind::DataInconsistent => {
                "replicas or an index differ, or a stored record cannot be decoded"
            }
            Kind::BackupDamaged => {
                "an object of a backup or a recovery window is missing or corrupt"
            }
            Kind::TableCreated => "a table was created",
            Kind::TableDeleted => "a table was deleted",
            Kind::IndexBuildStarted => "an index build started",
            Kind::IndexBuildFinished => "an index build finished",
            Kind::IndexDeleted => "an index was deleted",
            Kind::RegionUp => "a region is reachable again",
            Kind::RegionDown => "a region is unreachable",
            Kind::RegionSuspended => "changes are no longer retained for a region",
            Kind::RegionRemoved => "a lost region is removed from all tables",
            Kind::CatchUpStarted => "global tables wait for the backlogs of other regions",
            Kind::CatchUpEnded => "global tables are served again",
            Kind::TableReplicaAdded => "a replica of a global table was added",
            Kind::TableReplicaRemoved => "a replica of a global table was removed",
            Kind::JobStarted => "a backup, restore, export or import started",
            Kind::JobFinished => "a backup, restore, export or import finished",
            Kind::JobFailed => "a backup, restore, export or import failed",
            Kind::RecoveryInterrupted => "a table's point-in-time recovery was interrupted",
            Kind::TimelineForked => "the cluster was rolled back or copied, and began a timeline",
            Kind::ThrottlingStarted => "the node started to throttle requests",
            Kind::ThrottlingEnded => "the node stopped throttling requests",
            Kind::CapacityExceeded => "a table or index started to exceed its capacity",
            Kind::CapacityScaled => "auto scaling changed the provisioned units",
            Kind::RaftWarning => "Raft reported a problem",
            Kind::RepairStalled => "a leaderless replica cannot compare its items with another",
            Kind::RepairResumed => "a leaderless replica has caught up with the others",
            Kind::HintsDelivered => "a node delivered its hints for a partition",
        }
    }

    /// Whether the event indicates a problem.
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Kind::NodeDown
                | Kind::NodeFailed
                | Kind::SnapshotRefused
                | Kind::CatchUpLogDropped
                | Kind::NodeUnregistered
                | Kind::NodeUnconfirmed
                | Kind::NodeUnhealthy
                | Kind::LinkBroken
                | Kind::ClockStepped
                | Kind::NodeDamaged
                | Kind::DataInconsistent
                | Kind::BackupDamaged
                | Kind::RegionDown
                | Kind::RegionSuspended
                | Kind::RegionRemoved
                | Kind::CatchUpStarted
                | Kind::JobFailed
                | Kind::RecoveryInterrupted
                | Kind::TimelineForked
                | Kind::ThrottlingStarted
                | Kind::CapacityExceeded
                | Kind::RaftWarning
                | Kind::RepairStalled
        )
    }

    /// The reasons that an event of this kind can have.
    pub fn reasons(self) -> Vec<Reason> {
        match self {
            Kind::LeaderElected => vec![
                Reason::FirstElection,
                Reason::Split,
                Reason::LeaderUnreachable,
                Reason::Transfer,
                Reason::Reelected,
                Reason::Restart,
            ],
            Kind::LeaderTransferred => vec![
                Reason::Shutdown,
                Reason::LowDiskSpace,
                Reason::Unhealthy,
                Reason::MembershipChange,
                Reason::LeaderBalancing,
                Reason::Load,
                Reason::LeaderZones,
                Reason::Restart,
                Reason::NodeDraining,
                Reason::NodeDown,
            ],
            Kind::PartitionSplit => vec![
                Reason::Size,
                Reason::Load,
                Reason::Requested,
                Reason::Unknown,
            ],
            Kind::ReplicaAdded => vec![
                Reason::NodeFailed,
                Reason::NodeDraining,
                Reason::NodeDown,
                Reason::UnderReplicated,
                Reason::Rebalance,
            ],
            Kind::ReplicaRemoved => vec![
                Reason::NodeFailed,
                Reason::NodeDraining,
                Reason::NodeDown,
                Reason::Rebalance,
            ],
            Kind::SnapshotInstalled => vec![Reason::NewReplica, Reason::FellBehind],
            Kind::NodeUp => vec![Reason::Joined, Reason::Restart, Reason::Reachable],
            Kind::NodeUnregistered | Kind::NodeUnconfirmed => vec![Reason::LeaderUnreachable],
            Kind::NodeDown => vec![Reason::Unreachable, Reason::Restart],
            Kind::NodeUnhealthy | Kind::NodeRecovered => vec![
                Reason::SlowSyncs,
                Reason::SlowReads,
                Reason::SlowReactor,
                Reason::UnreliableNetwork,
            ],
            Kind::NodeFailed => vec![Reason::RepairDelayExpired, Reason::Requested],
            Kind::NodeDraining
            | Kind::NodeRemoved
            | Kind::TableCreated
            | Kind::TableDeleted
            | Kind::IndexBuildStarted
            | Kind::IndexDeleted => vec![Reason::Requested],
            Kind::IndexBuildFinished => vec![Reason::Completed, Reason::Cancelled],
            Kind::ThrottlingStarted | Kind::ThrottlingEnded => {
                Throttle::ALL.map(Reason::Throttled).to_vec()
            }
            Kind::ClockStepped => vec![Reason::OwnClock, Reason::MostClocks],
            Kind::HintsDelivered => vec![Reason::Completed],
            Kind::RegionUp | Kind::RepairResumed | Kind::LinkRestored => vec![Reason::Reachable],
            Kind::RegionDown | Kind::RepairStalled | Kind::LinkBroken => vec![Reason::Unreachable],
            Kind::SnapshotRefused => vec![Reason::LowDiskSpace],
            Kind::CatchUpLogDropped | Kind::RegionSuspended => {
                vec![Reason::Size, Reason::LowDiskSpace]
            }
            Kind::RegionRemoved => vec![Reason::Unreachable, Reason::Size],
            Kind::CatchUpStarted => vec![Reason::Outage],
            Kind::CatchUpEnded => vec![Reason::Completed, Reason::Unreachable, Reason::Timeout],
            Kind::TableReplicaAdded => vec![Reason::Requested, Reason::Completed],
            Kind::TableReplicaRemoved => vec![Reason::Requested, Reason::MembershipChange],
            Kind::JobStarted => vec![Reason::Requested],
            Kind::JobFinished => vec![Reason::Completed, Reason::Cancelled],
            Kind::JobFailed
            | Kind::RecoveryInterrupted
            | Kind::NodeDamaged
            | Kind::DataInconsistent
            | Kind::BackupDamaged => vec![Reason::Error],
            Kind::ScrubStarted => vec![Reason::Requested],
            Kind::ScrubFinished => vec![Reason::Completed, Reason::Unreachable],
            Kind::TimelineForked => vec![Reason::FellBehind],
            Kind::CapacityExceeded | Kind::CapacityScaled => vec![Reason::Load],
            Kind::RaftWarning => vec![Reason::Warning, Reason::Error],
        }
    }
}

impl Reason {
    /// The value of the `reason` field and label.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Cancelled => "cancelled",
            Reason::Completed => "completed",
            Reason::Error => "error",
            Reason::FellBehind => "fell_behind",
            Reason::FirstElection => "first_election",
            Reason::Joined => "joined",
            Reason::LeaderBalancing => "leader_balancing",
            Reason::LeaderUnreachable => "leader_unreachable",
            Reason::LeaderZones => "leader_zones",
            Reason::Load => "load",
            Reason::LowDiskSpace => "low_disk_space",
            Reason::MembershipChange => "membership_change",
            Reason::MostClocks => "most_clocks",
            Reason::NewReplica => "new_replica",
            Reason::NodeDown => "node_down",
            Reason::NodeDraining => "node_draining",
            Reason::NodeFailed => "node_failed",
            Reason::Outage => "outage",
            Reason::OwnClock => "own_clock",
            Reason::Reachable => "reachable",
            Reason::Rebalance => "rebalance",
            Reason::Reelected => "reelected",
            Reason::RepairDelayExpired => "repair_delay_expired",
            Reason::Requested => "requested",
            Reason::Restart => "restart",
            Reason::Shutdown => "shutdown",
            Reason::Size => "size",
            Reason::SlowReactor => "slow_reactor",
            Reason::SlowReads => "slow_reads",
            Reason::SlowSyncs => "slow_syncs",
            Reason::Split => "split",
            Reason::Timeout => "timeout",
            Reason::Transfer => "transfer",
            Reason::UnderReplicated => "under_replicated",
            Reason::Unhealthy => "unhealthy",
            Reason::Unknown => "unknown",
            Reason::Unreachable => "unreachable",
            Reason::UnreliableNetwork => "unreliable_network",
            Reason::Warning => "warning",
            Reason::Throttled(throttle) => throttle.name(),
        }
    }
}
