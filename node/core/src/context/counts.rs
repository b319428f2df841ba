//! The event counters of a reactor.

use crate::partition::Counters;

/// A reactor's event counters. They feed the metrics, and let the simulator prove that a run
/// exercised a code path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub elections: u64,
    pub snapshots_sent: u64,
    pub snapshots_installed: u64,
    /// Appends that were sent from a snapshot catch-up log, because their entries had been
    /// truncated from the Raft log.
    pub catch_up_pages_sent: u64,
    /// The current size of the catch-up logs, in bytes.
    pub catch_up_log_bytes: u64,
    /// Pages of metadata snapshots, and of single large revisions, that were received and that
    /// another page followed.
    pub meta_snapshot_pages: u64,
    pub meta_history_pages: u64,
    pub truncations: u64,
    pub not_applied: u64,
    pub duplicate_requests: u64,
    /// Writes rejected for clock skew: their deadline did not fit the partition's HLC.
    pub clock_skew_rejections: u64,
    /// Writes rejected because the partition's dedup table was full.
    pub dedup_table_full: u64,
    /// Writes that were proposed behind another write to the same row, in the same entry.
    pub chained_writes: u64,
    pub expired_leases: u64,
    pub read_indexes: u64,
    /// Follower leases that were granted or renewed.
    pub follower_leases: u64,
    pub votes_held: u64,
    /// Heartbeats and heartbeat responses of quiesced groups that bypassed Raft.
    pub heartbeats: u64,
    pub applied: u64,
    pub flushes: u64,
    pub stale_routes: u64,
    /// Attempts of eventually consistent reads that were sent to another node of this node's zone,
    /// and to a node of another zone.
    pub same_zone_reads: u64,
    pub cross_zone_reads: u64,
    pub bad_frames: u64,
    /// Frames that were passed on between two other nodes.
    pub relayed_frames: u64,
    /// Forwarded requests that the network delivered a second time.
    pub replays: u64,
    /// Acknowledged requests that carried global index entries.
    pub index_entries: u64,
    /// Acknowledged requests to purge global index tombstones.
    pub tombstones_purged: u64,
    /// Items that expired and were deleted.
    pub expired_items: u64,
    /// The age of the oldest change that a global index may lack, as of the last tick, in ms.
    pub index_lag_ms: u64,
    /// Transactions that this reactor's coordinator committed.
    pub transactions_committed: u64,
    /// Transactions that this reactor's coordinator aborted.
    pub transactions_aborted: u64,
    /// Intents that were resolved because their coordinator was late or had failed.
    pub intents_resolved: u64,
    /// Committed transaction records that their coordinators had not closed.
    pub orphans_found: u64,
    /// Membership changes that were proposed.
    pub member_changes: u64,
    /// Replicas that were destroyed because a membership change removed them.
    pub replicas_removed: u64,
    /// Leader transfers that the scheduler requested to balance load.
    pub load_leader_transfers: u64,
    /// Partitions for which a new placement token was proposed, because the nodes' data was uneven.
    pub placement_token_changes: u64,
    /// Splits that replicas applied.
    pub splits: u64,
    /// Vote requests that were buffered because their replica did not exist yet.
    pub early_votes: u64,
    /// Split children that already existed as uninitialized replicas when the parent split.
    pub children_existing: u64,
    /// Split children whose log was found on the disk when the parent's log was replayed.
    pub children_replayed: u64,
    /// Split children that were discarded because they had already left their group.
    pub children_discarded: u64,
    /// Snapshots that were rejected because another replica held some of their rows.
    pub snapshots_overlapping: u64,
    /// Applied commands that used a field of the next cluster version. The following two counters
    /// do the same for metadata views and node reports.
    #[cfg(feature = "next")]
    pub next_commands: u64,
    #[cfg(feature = "next")]
    pub next_records: u64,
    #[cfg(feature = "next")]
    pub next_reports: u64,
    /// The size of the rows that scrubs have read, in bytes.
    pub scrubbed_bytes: u64,
    /// The time that the reactor was busy in the last second, in µs.
    pub busy_us: u64,
}

impl Counts {
    /// Adds the counters of a partition.
    pub(crate) fn add(&mut self, counters: Counters) {
        let Counters {
            not_applied,
            duplicates,
            clock_skew_rejections,
            dedup_table_full,
            chained_writes,
        } = counters;
        self.not_applied += not_applied;
        self.duplicate_requests += duplicates;
        self.clock_skew_rejections += clock_skew_rejections;
        self.dedup_table_full += dedup_table_full;
        self.chained_writes += chained_writes;
    }
}
