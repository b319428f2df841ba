//! A simulated node: real reactors with a simulated disk and clock.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::health::Monitor;
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::reactor::{
    Config, IndexPhases, Input, LeaderlessTuning, Output, RangeReservations, Reactor, RecoverError,
    RegionTuning, SnapshotBandwidth, Tuning,
};
use kv_core::store::{ColumnFamily, KeyRange, LogStore as _, RecoveredLog, Snapshot, Store as _};
use kv_core::time::TICK_US;

use super::clock::Clock;
use super::disk::Disk;
use super::random::Random;
use super::schedule::Plan;
use super::world::engine::EngineThread;

/// The number of reactors per node.
pub const REACTORS: u32 = 2;
/// Sizes of metadata pages, by node. They are small, so that snapshots and single revisions take
/// several pages, and they differ, so that transfers resume on replicas with other page sizes.
const META_PAGE_BYTES: [usize; 3] = [700, 1_500, 4_000];
/// The size of a snapshot chunk. It is small, so that a snapshot has many chunks.
const CHUNK_BYTES: usize = 3_000;
/// The requests per second from which a partition counts as hot.
const HOT_REQUESTS: u32 = 4;
/// The steady period that rebalancing waits for. It is short enough to fit between two faults.
const STEADY_US: u64 = 1_500_000;
/// The time for which a node accepts no replicas after it was low on space. Even the longest
/// backoff ends before the run does.
const LOW_SPACE_US: u64 = 600_000;
/// The lifetime of index tombstones. It is twice the maximum flight time of an index write, and
/// short enough for tombstone GC to occur in a run.
const TOMBSTONE_MS: u64 = 8_000;
/// The retention of streams. It barely exceeds how far back a client reads, so that change logs are
/// truncated in a run.
const STREAM_VISIBLE_MS: u64 = 5_000;
/// The wait after a step of the clocks, in µs. A sixth of it exceeds the duration of any step.
const CLOCK_WAIT_US: u64 = 90_000_000;
/// The interval between TTL scans.
const EXPIRE_US: u64 = 100_000;
/// The phases of a vector index build. Each is long enough for a fault to occur in it.
const VECTOR_PHASES: IndexPhases = IndexPhases {
    allocation_us: 200_000,
    backfill_us: 400_000,
};
/// Replication between regions. Scans take several pages, and comparisons occur in a run.
const REGIONS: RegionTuning = RegionTuning {
    interval_us: 500_000,
    silence_us: 4_000_000,
    compare_interval_ms: 15_000,
    page_bytes: 600,
};

/// Leaderless tables. Tombstones are purged within seconds, and a page holds few rows.
const LEADERLESS: LeaderlessTuning = LeaderlessTuning {
    repair_interval_us: 700_000,
    tombstone_ms: 1_000,
    page_bytes: 600,
};

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    Off,
    Running,
    /// The process is stopped by a signal or starved of CPU. It does nothing, but its clocks keep
    /// running.
    Suspended,
    /// The node's identity is retired or lost, so it never restarts.
    Gone,
}

/// A reactor with its pending inputs and outputs.
#[derive(Debug)]
pub struct ReactorSlot {
    pub reactor: Reactor,
    pub inbox: Vec<Input>,
    /// The outputs of the last step that have not been executed. The next step waits for them.
    pub outputs: VecDeque<Output>,
    pub wake_at: Option<u64>,
    last_tick: u64,
}

/// A snapshot of the engine that is being sent.
struct Transfer {
    snapshot: Box<dyn Snapshot>,
    ranges: Vec<KeyRange>,
    /// The index of the range and the key at which the next chunk starts.
    at: (usize, Bytes),
}

/// A simulated node.
pub struct Node {
    pub id: u64,
    pub disk: Disk,
    pub clock: Clock,
    pub process: Process,
    /// Increases at each start and crash. Events for another generation are dropped.
    pub generation: u64,
    pub slots: Vec<ReactorSlot>,
    /// The metadata view that the front ends use.
    pub view: Arc<View>,
    /// The health monitor of the latest start.
    pub health: Arc<Monitor>,
    transfers: BTreeMap<u64, Transfer>,
    pub(crate) engine: EngineThread,
    /// The number of outputs after which the node crashes in the middle of a step.
    pub crash_after: Option<u64>,
    /// Whether the node is transferring its leaders in order to shut down.
    pub is_stopping: bool,
    /// Until when the network drops the node's requests to register, in simulated µs. To the node,
    /// the metadata then has no quorum.
    pub unregistered_until_us: u64,
    /// Whether a bit of the log was flipped. If so, the next start must fail.
    pub flipped: bool,
    pub flush_log_bytes: usize,
    pub dedup_entries_max: usize,
    backfill_page_bytes: u64,
    scrub_interval_ms: u64,
    probation_us: u64,
    /// How long a reactor waits for a CPU whenever it wakes up, in microseconds.
    pub cpu_wait_us: u64,
}

/// The reason why a node failed to start.
#[derive(Debug)]
pub enum StartError {
    /// The Raft log is corrupt.
    Corrupt(String),
    Core(RecoverError),
}

impl Node {
    pub fn new(id: u64, clock: Clock, plan: &Plan) -> Node {
        Node {
            id,
            disk: Disk::default(),
            clock,
            process: Process::Off,
            generation: 0,
            slots: Vec::new(),
            view: Arc::default(),
            health: Arc::new(Monitor::new(NodeId(id), 0, Vec::new(), plan.probation_us)),
            transfers: BTreeMap::new(),
            engine: EngineThread::default(),
            crash_after: None,
            is_stopping: false,
            unregistered_until_us: 0,
            flipped: false,
            flush_log_bytes: plan.flush_log_bytes,
            dedup_entries_max: plan.dedup_entries_max,
            backfill_page_bytes: plan.backfill_page_bytes,
            scrub_interval_ms: plan.scrub_interval_ms,
            probation_us: plan.probation_us,
            cpu_wait_us: 0,
        }
    }

    pub fn is_running(&self) -> bool {
        self.process == Process::Running
    }

    /// Starts the process from its disk, with `seeds` as the nodes to contact first. Returns the
    /// recovered logs.
    pub fn start(
        &mut self,
        seeds: RangeInclusive<u64>,
        at_us: u64,
        random: &mut Random,
    ) -> Result<Vec<RecoveredLog>, StartError> {
        let logs = self
            .disk
            .log
            .recover()
            .map_err(|error| StartError::Corrupt(error.to_string()))?;
        self.disk.begin_start(random);
        self.generation += 1;
        self.is_stopping = false;
        self.process = Process::Running;
        self.view = Arc::default();
        let now = self.clock.now(at_us);
        let reservations =
            RangeReservations::recovered(&self.disk.store, &logs).map_err(StartError::Core)?;
        let reservations = Arc::new(reservations);
        let admission = Arc::new(kv_core::admission::Controller::default());
        let snapshot_bandwidth = Arc::new(SnapshotBandwidth::default());
        let (flushes, has_synced_writes) = (Arc::default(), Arc::default());
        self.engine = EngineThread::default();
        let (node, peers) = (NodeId(self.id), seeds.clone().map(NodeId).collect());
        self.health = Arc::new(Monitor::new(
            node,
            self.disk.incarnation,
            peers,
            self.probation_us,
        ));
        if let Some(detail) = &self.disk.damage {
            self.health.on_damage(detail);
        }
        for reactor in 0..REACTORS {
            let config = Config {
                node: NodeId(self.id),
                reactor,
                reactors: REACTORS,
                seed: random.next_u64(),
                incarnation: self.disk.incarnation,
                nonce: self.disk.nonce,
                version: self.disk.version,
                replicas_max: 0,
                seeds: seeds.clone().map(NodeId).collect(),
                buffer_scale: 1,
                tuning: self.tuning(),
                reservations: reservations.clone(),
                snapshot_bandwidth: snapshot_bandwidth.clone(),
                flushes: Arc::clone(&flushes),
                admission: admission.clone(),
                health: self.health.clone(),
                has_synced_writes: Arc::clone(&has_synced_writes),
            };
            let reactor =
                Reactor::start(config, &self.disk.store, &logs, now).map_err(StartError::Core)?;
            self.slots.push(ReactorSlot {
                reactor,
                inbox: Vec::new(),
                outputs: VecDeque::new(),
                wake_at: None,
                last_tick: now.mono_us,
            });
        }
        Ok(logs)
    }

    /// Returns the monotonic clock and the cluster time.
    pub fn now(&self, at_us: u64) -> kv_core::time::Now {
        self.health.clock.now(self.clock.now(at_us))
    }

    /// Limits that are low enough for a short run to reach them. A limit of 0 in the plan selects
    /// the default.
    fn tuning(&self) -> Tuning {
        let default = Tuning::default();
        Tuning {
            flush_log_bytes: self.flush_log_bytes,
            meta_page_bytes: META_PAGE_BYTES[self.id as usize % META_PAGE_BYTES.len()],
            ttl_interval_us: EXPIRE_US,
            tombstone_ms: TOMBSTONE_MS,
            stream_ms: STREAM_VISIBLE_MS,
            backfill_page_bytes: match self.backfill_page_bytes {
                0 => default.backfill_page_bytes,
                bytes => bytes,
            },
            scrub_interval_ms: match self.scrub_interval_ms {
                0 => u64::MAX,
                ms => ms,
            },
            scrub_step_bytes: 2_000,
            clock_wait_us: CLOCK_WAIT_US,
            index_phases: VECTOR_PHASES,
            hot_requests: HOT_REQUESTS,
            dedup_entries_max: match self.dedup_entries_max {
                0 => default.dedup_entries_max,
                entries => entries,
            },
            balance_delay_us: STEADY_US,
            probation_us: self.probation_us,
            low_space_backoff_us: LOW_SPACE_US,
            regions: REGIONS,
            leaderless: LEADERLESS,
        }
    }

    /// Kills the process and discards unsynced data.
    pub fn crash(&mut self, random: &mut Random) {
        self.generation += 1;
        self.process = Process::Off;
        self.slots.clear();
        self.transfers.clear();
        self.crash_after = None;
        self.view = Arc::default();
        self.disk.crash(random);
    }

    /// Takes the inputs for a reactor's next step, including a tick if one is due. Missed ticks are
    /// skipped.
    pub fn take_inputs(&mut self, reactor: u32, at_us: u64) -> Vec<Input> {
        let mono_us = self.clock.mono_us(at_us);
        let slot = &mut self.slots[reactor as usize];
        let mut inputs = std::mem::take(&mut slot.inbox);
        if mono_us >= slot.last_tick + TICK_US {
            slot.last_tick = mono_us;
            inputs.push(Input::Tick);
        }
        inputs
    }

    /// Whether the node is sending a snapshot of a partition of `table`.
    pub fn sends_snapshot_of(&self, table: u64) -> bool {
        let mut ranges = self.transfers.values().flat_map(|t| &t.ranges);
        ranges.any(|r| {
            r.column_family == ColumnFamily::Data && r.start.starts_with(&table.to_be_bytes())
        })
    }

    pub fn open_snapshot(
        &mut self,
        transfer: u64,
        ranges: Vec<KeyRange>,
    ) -> kv_core::store::Result<()> {
        let snapshot = self.disk.store.snapshot()?;
        self.transfers.insert(
            transfer,
            Transfer {
                snapshot,
                ranges,
                at: (0, Bytes::new()),
            },
        );
        Ok(())
    }

    pub fn close_snapshot(&mut self, transfer: u64) {
        self.transfers.remove(&transfer);
    }

    /// Reads the next chunk of an open snapshot.
    pub fn read_snapshot(
        &mut self,
        transfer: u64,
        max_bytes: usize,
    ) -> kv_core::store::Result<Option<Input>> {
        let Some(open) = self.transfers.get_mut(&transfer) else {
            return Ok(None);
        };
        let max_bytes = max_bytes.min(CHUNK_BYTES);
        let mut pairs: Vec<(ColumnFamily, Bytes, Bytes)> = Vec::new();
        let mut bytes = 0;
        let mut full = false;
        while !full && open.at.0 < open.ranges.len() {
            let mut range = open.ranges[open.at.0].clone();
            if !open.at.1.is_empty() {
                range.start = open.at.1.clone();
            }
            open.snapshot.scan(&range, false, &mut |key, value| {
                bytes += key.len() + value.len();
                pairs.push((
                    range.column_family,
                    Bytes::copy_from_slice(key),
                    Bytes::copy_from_slice(value),
                ));
                full = bytes >= max_bytes;
                !full
            })?;
            open.at = match pairs.last() {
                // Continue at the smallest key after the last one.
                Some((_, key, _)) if full => (open.at.0, [key, &[0][..]].concat().into()),
                _ => (open.at.0 + 1, Bytes::new()),
            };
        }
        Ok(Some(Input::SnapshotPiece {
            transfer,
            pairs,
            done: !full,
        }))
    }
}
