//! Event counters of one or more runs. They show that the simulator exercised the behavior that it
//! claims to cover.

use kv_core::reactor::Counts as Core;

use super::ledger;
use super::workload::Tally;

macro_rules! counts {
    ($($name:ident),* $(,)?) => {
        /// The number of events of each kind.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Counts { $(pub $name: u64,)* }

        impl Counts {
            pub fn add(&mut self, other: &Counts) {
                $(self.$name += other.$name;)*
            }

            /// Returns the name and value of every counter.
            pub fn list(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

counts! {
    events, writes_acknowledged, conditions_failed, outcomes_unknown, unavailable, strong_reads, local_reads, direct_reads, eventual_reads,
    elections, snapshots_sent, snapshots_installed, catch_up_pages_sent, truncations, not_applied, duplicate_ids, expired_leases, read_indexes, follower_leases, votes_held, heartbeats,
    flushes, stale_routes, crashes, crashes_between_outputs, restarts, unregistered_starts, suspensions, torn_tails, disks_lost, rollbacks_detected, copies_beside_original, bit_flips_detected, corrupt_blocks_detected,
    disks_full, waits_for_space, frames_lost, frames_duplicated, transfers, late_transfers, graceful_stops, leaders_isolated, lease_voters_restarted,
    tables_created, tables_deleted, seen_emptied, index_entries, tombstones_purged, expired_items, drains, drains_undone, member_changes,
    replicas_removed, load_leader_transfers, placement_token_changes, replays, transactions_committed, transactions_aborted, transactions_cancelled, transactions_in_conflict,
    transactions_unknown, transactions_repeated, transactional_reads, intents_resolved, orphans_found,
    splits_requested, splits, early_votes, children_existing, children_replayed, children_discarded, snapshots_overlapping,
    splits_of_stuck_leaders, splits_with_lost_responses, splits_of_absent_followers, splits_over_snapshots, splits_by_size,
    restart_locks_requested, restart_locks_granted, restart_locks_shared, restart_locks_rejected, restarts_under_lock, clock_skew_rejections, dedup_table_full,
    health_events, relayed_frames, same_zone_reads, cross_zone_reads,
    meta_snapshot_pages, meta_history_pages, barriers, batched_writes, chained_writes,
    joined, joins_undone, removed, replaced, replication_factor_changes, reductions_to_one_replica, marked_failed, overdue,
}

impl Counts {
    /// Adds the counters that a reactor has accumulated since it started.
    pub fn add_core(&mut self, core: &Core) {
        let Core {
            elections,
            snapshots_sent,
            snapshots_installed,
            catch_up_pages_sent,
            catch_up_log_bytes: _,
            relayed_frames,
            scrubbed_bytes: _,
            meta_snapshot_pages,
            meta_history_pages,
            truncations,
            not_applied,
            duplicate_requests,
            clock_skew_rejections,
            dedup_table_full,
            chained_writes,
            expired_leases,
            read_indexes,
            follower_leases,
            votes_held,
            heartbeats,
            applied: _,
            flushes,
            stale_routes,
            same_zone_reads,
            cross_zone_reads,
            bad_frames: _,
            replays,
            index_entries,
            expired_items,
            member_changes,
            replicas_removed,
            load_leader_transfers,
            placement_token_changes,
            splits,
            early_votes,
            children_existing,
            children_replayed,
            children_discarded,
            snapshots_overlapping,
            tombstones_purged,
            index_lag_ms: _,
            busy_us: _,
            transactions_committed,
            transactions_aborted,
            intents_resolved,
            orphans_found,
        } = core;
        self.transactions_committed += transactions_committed;
        self.transactions_aborted += transactions_aborted;
        self.intents_resolved += intents_resolved;
        self.orphans_found += orphans_found;
        self.tombstones_purged += tombstones_purged;
        self.expired_items += expired_items;
        self.relayed_frames += relayed_frames;
        self.elections += elections;
        self.index_entries += index_entries;
        self.snapshots_sent += snapshots_sent;
        self.snapshots_installed += snapshots_installed;
        self.catch_up_pages_sent += catch_up_pages_sent;
        self.meta_snapshot_pages += meta_snapshot_pages;
        self.meta_history_pages += meta_history_pages;
        self.truncations += truncations;
        self.not_applied += not_applied;
        self.duplicate_ids += duplicate_requests;
        self.clock_skew_rejections += clock_skew_rejections;
        self.dedup_table_full += dedup_table_full;
        self.chained_writes += chained_writes;
        self.expired_leases += expired_leases;
        self.read_indexes += read_indexes;
        self.follower_leases += follower_leases;
        self.votes_held += votes_held;
        self.heartbeats += heartbeats;
        self.flushes += flushes;
        self.stale_routes += stale_routes;
        self.same_zone_reads += same_zone_reads;
        self.cross_zone_reads += cross_zone_reads;
        self.replays += replays;
        self.member_changes += member_changes;
        self.replicas_removed += replicas_removed;
        self.load_leader_transfers += load_leader_transfers;
        self.placement_token_changes += placement_token_changes;
        self.splits += splits;
        self.early_votes += early_votes;
        self.children_existing += children_existing;
        self.children_replayed += children_replayed;
        self.children_discarded += children_discarded;
        self.snapshots_overlapping += snapshots_overlapping;
    }

    pub fn add_ledger(&mut self, tally: &ledger::Tally) {
        let ledger::Tally {
            committed: _,
            cancelled,
            conflicts,
            unknown,
            repeated,
            reads,
        } = tally;
        self.transactions_cancelled += cancelled;
        self.transactions_in_conflict += conflicts;
        self.transactions_unknown += unknown;
        self.transactions_repeated += repeated;
        self.transactional_reads += reads;
    }

    pub fn add_tally(&mut self, tally: &Tally) {
        let Tally {
            writes,
            conditions_failed,
            unknown,
            unavailable,
            reads,
            local_reads,
            eventual_reads,
        } = tally;
        self.writes_acknowledged += writes;
        self.conditions_failed += conditions_failed;
        self.outcomes_unknown += unknown;
        self.unavailable += unavailable;
        self.strong_reads += reads;
        self.local_reads += local_reads;
        self.eventual_reads += eventual_reads;
    }
}
