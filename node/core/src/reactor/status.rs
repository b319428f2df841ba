//! The state of a reactor, for metrics, the cluster's status and invariant checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Reactor;
use crate::admission::background::Work;
use crate::consensus::RaftGroup;
use crate::context::counts::Counts;
use crate::context::replicas::Replica;
use crate::ids::GroupId;
use crate::leaderless;
use crate::meta::View;
use crate::meta::wire::Heat;

use crate::meta_replica::{IndexBuild, SchedulerStatus};
use crate::partition::command::ReplicaState;
use crate::regions::{PeerCounts, RegionStatus};
use crate::store::KeyRange;

impl Reactor {
    /// The event counters.
    pub fn counts(&self) -> &Counts {
        &self.cx.counts
    }

    /// Whether a global index may lack writes to the partitions of `table` that this reactor leads.
    pub fn has_index_lag(&self, table: u64) -> bool {
        let mut groups = self.cx.view.state.groups_of(table);
        groups.any(|group| {
            self.changefeed
                .has_index_lag(&self.cx.replicas, group.group())
        })
    }

    /// The current metadata view.
    pub fn view(&self) -> &Arc<View> {
        &self.cx.view
    }

    /// Whether this start of the node is registered in the metadata. Replicas are created and
    /// removed only then.
    pub fn is_ready(&self) -> bool {
        self.cx.registration.is_complete
    }

    /// Counts the local partition replicas: (all, leaders, replicas without a leader).
    pub fn replica_counts(&self) -> (u64, u64, u64) {
        let (replicas, sets) = (&self.cx.replicas, &self.cx.due.tick_sets);
        let led = sets.led.len();
        // A quiesced group has a leader.
        let awake = sets.awake.iter().filter(|id| **id != GroupId::META);
        let without_leader = awake
            .filter_map(|id| replicas.get(id))
            .filter(|r| r.group.lacks_leader(self.cx.now))
            .count();
        let partitions = replicas.len() - usize::from(replicas.contains_key(&GroupId::META));
        let all = partitions + self.leaderless.serving().count();
        (all as u64, led as u64, without_leader as u64)
    }

    /// Whether this node has known no metadata leader for longer than an election takes. The view
    /// still names the last one then. Only reactor 0 can tell, so the others return `false`.
    pub fn lacks_meta_leader(&self) -> bool {
        self.cx.config.reactor == 0 && self.meta_client.lacks_leader(&self.cx)
    }

    /// The scheduler's status of all groups, or `None` unless this reactor leads the metadata.
    pub fn scheduler_status(&self) -> Option<SchedulerStatus> {
        let metadata = self.cx.replicas.get(&GroupId::META)?.metadata()?;
        metadata.scheduler_status(self.cx.now)
    }

    /// The load of each partition that has requests, or `None` unless this reactor leads the
    /// metadata.
    pub fn busy_partitions(&self) -> Option<Vec<(GroupId, Heat)>> {
        let metadata = self.cx.replicas.get(&GroupId::META)?.metadata()?;
        metadata.busy_partitions(self.cx.now)
    }

    /// The state of the peers, or `None` unless this reactor leads the metadata of a region.
    pub fn region_status(&self) -> Option<RegionStatus> {
        self.regions.status(&self.cx)
    }

    /// What this reactor has received from each peer, by region.
    pub fn region_counts(&self) -> &BTreeMap<String, PeerCounts> {
        self.regions.counts()
    }

    /// The counters and gauges of the local leaderless replicas.
    pub fn leaderless_status(&self) -> leaderless::Status {
        self.leaderless.status(&self.cx)
    }

    /// The ranges of the engine that hold leaderless replicas and hints, for invariant checks.
    pub fn leaderless_ranges(&self) -> Vec<KeyRange> {
        self.leaderless.replicas.owned_ranges()
    }

    /// The progress of all index builds. The list is empty unless this reactor leads the metadata.
    pub fn index_builds(&self) -> Vec<IndexBuild> {
        let metadata = self
            .cx
            .replicas
            .get(&GroupId::META)
            .and_then(Replica::metadata);
        metadata.map_or_else(Vec::new, |metadata| metadata.index_builds())
    }

    /// The number of groups that would stall if this node stopped now: those that it leads and that
    /// have other voters, and those for which it may hold a follower lease.
    pub fn dependent_groups(&self) -> u64 {
        let groups = self.cx.replicas.values().map(|replica| &replica.group);
        groups
            .filter(|g| {
                g.is_leader() && g.voters().len() > 1 || g.may_hold_follower_lease(self.cx.now)
            })
            .count() as u64
    }

    /// Compares the state that is updated change by change with a full rebuild, for invariant
    /// checks.
    ///
    /// # Errors
    /// Describes the first difference.
    pub fn check_incremental_state(&self) -> Result<(), String> {
        let cx = &self.cx;
        if !cx.view.has_current_indexes() {
            let revision = cx.view.revision();
            return Err(format!("the view of revision {revision} has wrong indexes"));
        }
        let is_missed = |id: &GroupId| {
            !self.lifecycle.is_reconciled(cx, *id) && !cx.due.unreconciled.contains(id)
        };
        if cx.registration.is_complete
            && let Some(id) = self.lifecycle.all_groups(cx).into_iter().find(is_missed)
        {
            return Err(format!("no view would reconcile the replica of group {id}"));
        }
        // Before its first step, a reactor has not driven its groups.
        if cx.due.dirty.is_empty() {
            cx.check_tick_sets()?;
        }
        Ok(())
    }

    /// The Raft state and the applied state of each replica, for invariant checks.
    pub fn inspect(&self) -> impl Iterator<Item = (&RaftGroup, &ReplicaState)> {
        self.cx.replicas.values().map(|r| (&r.group, r.state()))
    }

    /// The local replicas of partitions, for the simulator's invariants.
    pub fn partitions(&self) -> impl Iterator<Item = (&RaftGroup, &crate::partition::Partition)> {
        let replicas = self.cx.replicas.values();
        replicas.filter_map(|r| Some((&r.group, r.partition()?)))
    }

    /// Until when each local partition may serve strong reads under its lease, in monotonic µs, or
    /// 0 if it has no lease.
    pub fn leases(&self) -> impl Iterator<Item = (&ReplicaState, u64)> {
        self.cx.replicas.values().filter_map(|r| {
            let partition = r.partition()?;
            let until = if partition.is_serving() {
                partition.lease_until(&r.group)
            } else {
                0
            };
            Some((&*partition.state, until))
        })
    }

    /// The quantities that must stay bounded: (log bytes, dedup table entries, requests in flight).
    pub fn memory(&self) -> (usize, usize, usize) {
        let (mut log, mut dedup_entry) = (0, 0);
        let mut load = self.cx.gateway.len() + self.coordinator.len();
        load += self.leaderless.gateway.in_flight() + self.leaderless.replicas.in_flight();
        for replica in self.cx.replicas.values() {
            log += replica.group.log().bytes();
            if let Some(partition) = replica.partition() {
                dedup_entry += partition.state.requests().len();
                load += partition.in_flight();
            }
        }
        (log, dedup_entry, load)
    }

    /// By archive: the bytes of changes that the local replicas retain until they are uploaded.
    pub fn archive_backlogs(&self) -> BTreeMap<u64, u64> {
        let mut backlogs = BTreeMap::new();
        let partitions = self.cx.replicas.values().filter_map(Replica::partition);
        for (archive, bytes) in partitions.flat_map(|partition| partition.archive_backlogs()) {
            *backlogs.entry(archive).or_default() += bytes;
        }
        backlogs
    }

    /// The percentage of time that each kind of background work may currently use.
    pub fn background_share_percent(&self) -> u32 {
        self.cx.admission.background.share_percent()
    }

    /// How much of its time a kind of background work is using now, in percent. See
    /// [`Scheduler::advance`](crate::admission::background::Scheduler::advance).
    pub fn background_busy_percent(&self, work: Work) -> u32 {
        match work {
            Work::IndexBuild | Work::Expiry => 100 * u32::from(self.changefeed.is_running(work)),
            Work::Rebalance => self.snapshots.senders.busy_percent(),
            Work::RegionScan => 100 * u32::from(self.regions.is_scanning()),
            Work::Repair => 100 * u32::from(self.leaderless.is_repairing()),
            Work::Handoff => 100 * u32::from(self.leaderless.is_handing_off(&self.cx)),
        }
    }
}
