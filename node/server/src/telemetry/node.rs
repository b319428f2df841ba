//! Exports the core's counters as Prometheus metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::reactor::Counts;
use kv_core::store::Space;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::background::BackgroundMetrics;
use super::quorum::QuorumMetrics;
use crate::runtime::mailbox::DirectReadCounts;

type IntGauge = Gauge<u64, AtomicU64>;
type Seconds = Gauge<f64, AtomicU64>;
/// A counter whose value is copied from the core, which counts from 0 at each start.
type CopiedCounter = Counter<u64, AtomicU64>;

/// The core's metrics, updated about once per second.
#[derive(Clone, Debug, Default)]
pub struct NodeMetrics {
    elections: CopiedCounter,
    applied: CopiedCounter,
    flushes: CopiedCounter,
    snapshots_sent: CopiedCounter,
    snapshots_installed: CopiedCounter,
    truncations: CopiedCounter,
    read_indexes: CopiedCounter,
    chained_writes: CopiedCounter,
    expired_leases: CopiedCounter,
    follower_leases: CopiedCounter,
    stale_routes: CopiedCounter,
    direct_reads: CopiedCounter,
    same_zone_reads: CopiedCounter,
    cross_zone_reads: CopiedCounter,
    bad_frames: CopiedCounter,
    replays: CopiedCounter,
    scrubbed_bytes: CopiedCounter,
    index_entries: CopiedCounter,
    expired_items: CopiedCounter,
    transactions_committed: CopiedCounter,
    transactions_aborted: CopiedCounter,
    intents_resolved: CopiedCounter,
    index_lag: Seconds,
    clock_offset: Seconds,
    reactor_busy: Gauge<f64, AtomicU64>,
    replicas: IntGauge,
    leaders: IntGauge,
    leaderless: IntGauge,
    log_memory: IntGauge,
    catch_up_logs: IntGauge,
    dedup_entries: IntGauge,
    requests_in_flight: IntGauge,
    disk_free: IntGauge,
    disk_size: IntGauge,
    queued_events: IntGauge,
    suspects: IntGauge,
    starts: IntGauge,
    registered: IntGauge,
    pub background: BackgroundMetrics,
    pub quorum: QuorumMetrics,
    #[cfg(feature = "next")]
    next: Next,
}

/// Counts how often the test features of the next version were observed.
#[cfg(feature = "next")]
#[derive(Clone, Debug, Default)]
struct Next {
    commands: CopiedCounter,
    records: CopiedCounter,
    reports: CopiedCounter,
}

#[cfg(feature = "next")]
impl Next {
    fn register(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            (
                "next_commands",
                "Applied metadata commands that name their proposer",
                &self.commands,
            ),
            (
                "next_records",
                "Metadata views whose cluster record names the node that changed it",
                &self.records,
            ),
            (
                "next_reports",
                "Reports to the metadata leader that state the version in which their node writes",
                &self.reports,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }
}

/// One reactor's counters, `(replicas, leaders, leaderless partitions)` and `(log bytes, dedup
/// table entries, requests in flight)`.
pub type Report = (Counts, (u64, u64, u64), (usize, usize, usize));

impl NodeMetrics {
    pub fn register(&self, registry: &mut Registry) {
        self.register_counters(registry);
        self.register_gauges(registry);
        self.background.register(registry);
        self.quorum.register(registry);
        #[cfg(feature = "next")]
        self.next.register(registry);
    }

    fn register_counters(&self, registry: &mut Registry) {
        let mut count = |name: &str, help: &str, counter: &CopiedCounter| {
            registry.register(name, help, counter.clone())
        };
        count(
            "raft_elections",
            "Elections won by replicas of this node",
            &self.elections,
        );
        count(
            "raft_entries_applied",
            "Raft log entries applied by replicas on this node",
            &self.applied,
        );
        count(
            "raft_snapshots_sent",
            "Snapshots that this node started to send to other nodes",
            &self.snapshots_sent,
        );
        count(
            "raft_snapshots_installed",
            "Snapshots that this node received and installed",
            &self.snapshots_installed,
        );
        count(
            "raft_log_truncations",
            "Raft log truncations",
            &self.truncations,
        );
        count(
            "chained_writes",
            "Writes that shared a log entry with an earlier write to the same item. A high rate indicates a hot item",
            &self.chained_writes,
        );
        count(
            "raft_read_indexes",
            "Strongly consistent reads that needed a quorum round trip (ReadIndex) instead of a lease",
            &self.read_indexes,
        );
        count(
            "raft_follower_leases",
            "Leases that leaders on this node granted or renewed so that followers can serve strongly consistent reads (ten per second per such follower)",
            &self.follower_leases,
        );
        count(
            "raft_expired_leases",
            "Times that a leader on this node lost its lease",
            &self.expired_leases,
        );
        count(
            "stale_routes",
            "Forwarded requests rejected because the sender's partition metadata was outdated",
            &self.stale_routes,
        );
        count(
            "direct_reads",
            "Reads that this node forwarded, and that the other node served without its reactor",
            &self.direct_reads,
        );
        count(
            "same_zone_reads",
            "Eventually consistent reads of Raft tables that this node forwarded to another node in its zone",
            &self.same_zone_reads,
        );
        count(
            "cross_zone_reads",
            "Eventually consistent reads of Raft tables that this node forwarded to another zone, because no replica in its own zone could serve them",
            &self.cross_zone_reads,
        );
        count(
            "bad_frames",
            "Frames from peers that could not be decoded",
            &self.bad_frames,
        );
        count(
            "replays",
            "Forwarded requests that were received more than once",
            &self.replays,
        );
        count(
            "scrub_read_bytes",
            "Size of the rows that scrubs have read on this node",
            &self.scrubbed_bytes,
        );
        count(
            "storage_flushes",
            "Requested flushes of the storage engine",
            &self.flushes,
        );
        count(
            "index_requests",
            "Acknowledged requests that write global index entries",
            &self.index_entries,
        );
        count(
            "expired_items",
            "Items that expired and were deleted",
            &self.expired_items,
        );
        count(
            "transactions_committed",
            "Transactions committed by coordinators on this node",
            &self.transactions_committed,
        );
        count(
            "transactions_aborted",
            "Transactions aborted by coordinators on this node because of conditions, conflicts or timeouts",
            &self.transactions_aborted,
        );
        count(
            "intents_resolved",
            "Uncommitted transaction writes (intents) resolved by leaders on this node because their coordinator was late or had failed",
            &self.intents_resolved,
        );
    }

    fn register_gauges(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "index_lag",
            "Age of the oldest change that a global index may lack, over the partitions that this node leads",
            Unit::Seconds,
            self.index_lag.clone(),
        );
        registry.register_with_unit(
            "clock_offset",
            "Median wall clock time of the nodes minus this node's; positive if this node's clock is behind",
            Unit::Seconds,
            self.clock_offset.clone(),
        );
        registry.register(
            "reactor_busy_ratio",
            "Share of the last second in which the busiest reactor was working",
            self.reactor_busy.clone(),
        );
        let mut register_gauge =
            |name: &str, help: &str, gauge: &IntGauge| registry.register(name, help, gauge.clone());
        register_gauge(
            "partition_replicas",
            "Partitions with a replica on this node",
            &self.replicas,
        );
        register_gauge(
            "partition_leaders",
            "Partitions that this node leads",
            &self.leaders,
        );
        register_gauge(
            "partitions_leaderless",
            "Partitions on this node whose leader is unknown",
            &self.leaderless,
        );
        register_gauge(
            "dedup_entries",
            "Ids of applied requests that are kept for deduplication",
            &self.dedup_entries,
        );
        register_gauge(
            "core_requests_in_flight",
            "Requests and transactions that this node is routing, coordinating or executing",
            &self.requests_in_flight,
        );
        register_gauge(
            "reactor_queue_events",
            "Events waiting for the reactors (the event loops, one per core)",
            &self.queued_events,
        );
        register_gauge(
            "gossip_suspects",
            "Nodes that gossip suspects to be down",
            &self.suspects,
        );
        register_gauge(
            "starts",
            "Number of times that this node has started with its data directory",
            &self.starts,
        );
        register_gauge(
            "node_registered",
            "1 if the cluster metadata has registered this start of the node, and otherwise 0",
            &self.registered,
        );
        let mut bytes = |name: &str, help: &str, gauge: &IntGauge| {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone())
        };
        bytes(
            "raft_log_memory",
            "Memory used by Raft log entries",
            &self.log_memory,
        );
        bytes(
            "raft_catch_up_log",
            "Entries on the volume that are retained for replicas that are absent or being copied",
            &self.catch_up_logs,
        );
        bytes(
            "disk_free",
            "Free space of the data directory's file system",
            &self.disk_free,
        );
        bytes(
            "disk_size",
            "Size of the data directory's file system",
            &self.disk_size,
        );
    }

    pub fn set_queued_events(&self, events: usize) {
        self.queued_events.set(events as u64);
    }

    pub fn set_suspects(&self, nodes: usize) {
        self.suspects.set(nodes as u64);
    }

    pub fn set_clock_offset(&self, ms: i64) {
        self.clock_offset.set(ms as f64 / 1000.0);
    }

    pub fn set_starts(&self, times: u64) {
        self.starts.set(times);
    }

    pub fn set_registered(&self, is_registered: bool) {
        self.registered.set(u64::from(is_registered));
    }

    pub fn update(&self, reports: &[Report], direct: &DirectReadCounts, space: Option<Space>) {
        let sum = |pick: &dyn Fn(&Report) -> u64| reports.iter().map(pick).sum::<u64>();
        set_counter(&self.elections, sum(&|r| r.0.elections));
        set_counter(&self.index_entries, sum(&|r| r.0.index_entries));
        set_counter(&self.expired_items, sum(&|r| r.0.expired_items));
        set_counter(
            &self.transactions_committed,
            sum(&|r| r.0.transactions_committed),
        );
        set_counter(
            &self.transactions_aborted,
            sum(&|r| r.0.transactions_aborted),
        );
        set_counter(&self.intents_resolved, sum(&|r| r.0.intents_resolved));
        let lag = reports.iter().map(|r| r.0.index_lag_ms).max();
        self.index_lag.set(lag.unwrap_or(0) as f64 / 1000.0);
        let busy_us = reports.iter().map(|r| r.0.busy_us).max();
        self.reactor_busy.set(busy_us.unwrap_or(0) as f64 / 1e6);
        set_counter(&self.applied, sum(&|r| r.0.applied));
        // The reactors share their flushes, so each of them counts nearly all.
        let flushes = reports.iter().map(|r| r.0.flushes).max();
        set_counter(&self.flushes, flushes.unwrap_or(0));
        set_counter(&self.snapshots_sent, sum(&|r| r.0.snapshots_sent));
        set_counter(&self.snapshots_installed, sum(&|r| r.0.snapshots_installed));
        set_counter(&self.truncations, sum(&|r| r.0.truncations));
        set_counter(&self.chained_writes, sum(&|r| r.0.chained_writes));
        set_counter(&self.read_indexes, sum(&|r| r.0.read_indexes));
        set_counter(&self.follower_leases, sum(&|r| r.0.follower_leases));
        set_counter(&self.expired_leases, sum(&|r| r.0.expired_leases));
        set_counter(&self.stale_routes, sum(&|r| r.0.stale_routes));
        let [strong, same_zone, cross_zone] =
            [&direct.strong, &direct.same_zone, &direct.cross_zone]
                .map(|count| count.load(Ordering::Relaxed));
        set_counter(&self.direct_reads, strong + same_zone + cross_zone);
        set_counter(
            &self.same_zone_reads,
            same_zone + sum(&|r| r.0.same_zone_reads),
        );
        set_counter(
            &self.cross_zone_reads,
            cross_zone + sum(&|r| r.0.cross_zone_reads),
        );
        set_counter(&self.bad_frames, sum(&|r| r.0.bad_frames));
        set_counter(&self.replays, sum(&|r| r.0.replays));
        set_counter(&self.scrubbed_bytes, sum(&|r| r.0.scrubbed_bytes));
        #[cfg(feature = "next")]
        {
            set_counter(&self.next.commands, sum(&|r| r.0.next_commands));
            set_counter(&self.next.records, sum(&|r| r.0.next_records));
            set_counter(&self.next.reports, sum(&|r| r.0.next_reports));
        }
        self.replicas.set(sum(&|r| r.1.0));
        self.leaders.set(sum(&|r| r.1.1));
        self.leaderless.set(sum(&|r| r.1.2));
        self.catch_up_logs.set(sum(&|r| r.0.catch_up_log_bytes));
        self.log_memory.set(sum(&|r| r.2.0 as u64));
        self.dedup_entries.set(sum(&|r| r.2.1 as u64));
        self.requests_in_flight.set(sum(&|r| r.2.2 as u64));
        if let Some(space) = space {
            self.disk_free.set(space.free);
            self.disk_size.set(space.total);
        }
    }
}

fn set_counter(counter: &CopiedCounter, value: u64) {
    counter.inner().store(value, Ordering::Relaxed);
}
