//! The limits of a node, and the decisions that enforce them.
//!
//! Queues are limited per partition, so that one hot partition cannot take all of a node. Memory
//! is limited per node, because a node may hold thousands of partitions.

use std::sync::atomic::{AtomicU64, Ordering};

use super::capacity::Quotas;
use super::{Charge, Throttle, Usage};

/// The maximum number of requests in flight in one reactor's gateway.
const GATEWAY_REQUESTS_MAX: usize = 20_000;
/// The maximum number of transactions that one reactor coordinates.
pub const TRANSACTIONS_MAX: usize = 4_000;
/// The items that one reactor's read transactions may hold, in bytes. One read of 100 items of
/// 400 KB fits.
pub const TRANSACTION_READ_BYTES_MAX: usize = 48 << 20;
/// The maximum number of requests in flight at a partition's leader.
pub const PARTITION_REQUESTS_MAX: usize = 16_384;
/// The default for the maximum number of request IDs in a partition's dedup table.
pub const DEDUP_ENTRIES_MAX: usize = 400_000;
/// The maximum number of writes that may wait for one row.
const ROW_QUEUE_MAX: usize = 1024;
/// The maximum number of index writes that may wait for rows in one partition.
const INDEX_QUEUE_MAX: usize = 512;
/// The maximum number and total size, in bytes, of the intents in one partition.
const INTENTS_MAX: usize = 20_000;
const INTENT_BYTES_MAX: usize = 64 << 20;
/// The size of an index's backlog, in bytes, above which writes to its table are throttled.
const INDEX_BACKLOG_MAX: u64 = 64 << 20;

/// A node with less memory than this, in bytes, has the same budgets as a node with this much.
const MEMORY_MIN: u64 = 512 << 20;

/// The conditions of a node that determine which requests its leaders admit.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionState {
    /// The disk is low on space, so client writes are rejected.
    pub reject_writes: bool,
    /// The disk is so full that replicas also drop the log entries that their leaders send. To
    /// Raft, this looks like message loss.
    pub reject_entries: bool,
    /// The backlog of the engines that must store a write throttles it. This depends on the
    /// partition, so only the result of `Context::admission_of` has it set.
    pub is_engine_behind: bool,
    /// The maximum number of request IDs in a partition's dedup table.
    pub dedup_entries_max: usize,
}

impl Default for AdmissionState {
    fn default() -> AdmissionState {
        AdmissionState {
            reject_writes: false,
            reject_entries: false,
            is_engine_behind: false,
            dedup_entries_max: DEDUP_ENTRIES_MAX,
        }
    }
}

/// A kind of memory that has a node-wide budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryKind {
    /// Writes from their admission at the leader until they are applied.
    Writes,
    /// The dedup tables of all local replicas, including the items that writes have returned.
    Dedup,
    /// The intents of all local replicas.
    Intents,
    /// Large responses that wait for the front end.
    Responses,
    /// Frames, requests and results of reads that wait for a reactor.
    Mailboxes,
}

impl MemoryKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [MemoryKind; 5] = [
        MemoryKind::Writes,
        MemoryKind::Dedup,
        MemoryKind::Intents,
        MemoryKind::Responses,
        MemoryKind::Mailboxes,
    ];

    /// The label of this kind in metrics.
    pub fn name(self) -> &'static str {
        match self {
            MemoryKind::Writes => "writes",
            MemoryKind::Dedup => "dedup",
            MemoryKind::Intents => "intents",
            MemoryKind::Responses => "responses",
            MemoryKind::Mailboxes => "mailboxes",
        }
    }

    /// The class of an object of this kind that has `bytes` bytes.
    pub fn class_of(self, bytes: usize) -> SizeClass {
        let small_bytes_max = match self {
            // A larger outcome contains an item.
            MemoryKind::Dedup => 256,
            MemoryKind::Responses => 0,
            _ => 32 << 10,
        };
        if bytes > small_bytes_max {
            SizeClass::Large
        } else {
            SizeClass::Small
        }
    }
}

/// Small and large objects each have half of a budget, so that neither can starve the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeClass {
    Small,
    Large,
}

/// The memory of a write, from its admission until it is applied.
#[derive(Debug, Default)]
pub struct WriteMemory {
    in_flight: Charge,
    /// What the replicas will retain. Without this reservation, all writes in flight would be
    /// admitted to the same free memory.
    retained: [Charge; 2],
}

/// A write that has arrived at its leader, and the load of its partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteLoad {
    /// The encoded size of the request, in bytes.
    pub bytes: usize,
    /// Whether applying the write frees disk space.
    pub frees_space: bool,
    /// The number of writes that already wait for the same row.
    pub row_queue: usize,
    /// The bytes of changes that the slowest global index still lacks.
    pub index_backlog: u64,
    pub is_dedup_table_full: bool,
    /// The number of the partition's intents and their size in bytes, if the write creates one.
    pub intents: Option<(usize, usize)>,
}

/// A write that has been evaluated. Only now is its size known, because a small update can change
/// and return a large item.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProposalLoad {
    /// The memory that the write needs until it is applied, in bytes.
    pub bytes: usize,
    /// The size of the outcome that the dedup table will keep, in bytes.
    pub outcome_bytes: usize,
    /// The size of the intent that the write creates, in bytes, or 0.
    pub intent_bytes: usize,
    /// Whether a follower has recently reported that it is short of memory.
    pub has_backpressure: bool,
}

/// A batch of index entries or transaction records that has arrived at its leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct EntriesLoad {
    /// The encoded size of the request, in bytes.
    pub bytes: usize,
    pub is_backfill: bool,
    /// Whether the request closes or deletes transaction records.
    pub has_records: bool,
    /// The number of requests that already wait for rows.
    pub queue: usize,
}

/// The admission controller of a node. All its reactors share it.
#[derive(Debug)]
pub struct Controller {
    memory: usize,
    /// By kind and size class.
    usage: [[Usage; 2]; MemoryKind::ALL.len()],
    throttled: [AtomicU64; Throttle::ALL.len()],
    /// The capacity of the tables.
    pub quotas: Quotas,
    pub volume: super::volume::Volume,
}

impl Default for Controller {
    fn default() -> Controller {
        Controller::new(MEMORY_MIN)
    }
}

impl Controller {
    /// Creates the controller of a process that may use `memory` bytes.
    pub fn new(memory: u64) -> Controller {
        Controller {
            memory: usize::try_from(memory.max(MEMORY_MIN)).unwrap_or(usize::MAX),
            usage: Default::default(),
            throttled: Default::default(),
            quotas: Quotas::default(),
            volume: Default::default(),
        }
    }

    // ---- Decisions ----

    /// Admits a request to a gateway that has `in_flight` others.
    pub fn admit_to_gateway(&self, in_flight: usize) -> Result<(), Throttle> {
        self.throttle_if(in_flight >= GATEWAY_REQUESTS_MAX, Throttle::NodeQueue)
    }

    /// Admits a transaction to a coordinator that has `running` others.
    pub fn admit_transaction(&self, running: usize) -> Result<(), Throttle> {
        self.throttle_if(running >= TRANSACTIONS_MAX, Throttle::NodeTransactions)
    }

    /// Lets a read transaction continue, if those of its coordinator hold `bytes` bytes together.
    pub fn admit_transaction_reads(&self, bytes: usize) -> Result<(), Throttle> {
        self.throttle_if(bytes > TRANSACTION_READ_BYTES_MAX, Throttle::ReadMemory)
    }

    /// Admits a request to a leader that has `in_flight` others.
    pub fn admit_to_partition(&self, in_flight: usize) -> Result<(), Throttle> {
        let is_full = in_flight >= PARTITION_REQUESTS_MAX;
        self.throttle_if(is_full, Throttle::PartitionQueue)
    }

    /// Admits a write or a prepare. The charge covers the request and a log entry of the same size.
    pub fn admit_write(
        &self,
        node: AdmissionState,
        write: WriteLoad,
    ) -> Result<WriteMemory, Throttle> {
        let lacks_space = node.reject_writes && (node.reject_entries || !write.frees_space);
        self.throttle_if(lacks_space, Throttle::LowDiskSpace)?;
        self.throttle_if(node.is_engine_behind, Throttle::EngineBacklog)?;
        let is_behind = write.index_backlog > INDEX_BACKLOG_MAX;
        self.throttle_if(is_behind, Throttle::IndexBacklog)?;
        self.throttle_if(write.is_dedup_table_full, Throttle::DedupTable)?;
        let (intents, intent_bytes) = write.intents.unwrap_or_default();
        let is_full = intents >= INTENTS_MAX || intent_bytes >= INTENT_BYTES_MAX;
        self.throttle_if(is_full, Throttle::Intents)?;
        self.throttle_if(write.row_queue >= ROW_QUEUE_MAX, Throttle::HotItem)?;
        let in_flight = self.reserve(MemoryKind::Writes, 2 * write.bytes, Throttle::WriteMemory)?;
        Ok(WriteMemory {
            in_flight,
            retained: Default::default(),
        })
    }

    /// Whether a write from another region may be admitted to a leader that has `in_flight` other
    /// requests. It gets only half of each limit, so that a catch-up throttles no client. The
    /// receiver retries it, so a refusal does not count as throttling.
    pub fn has_room_for_replication(&self, in_flight: usize, write: WriteLoad) -> bool {
        let kind = MemoryKind::Writes;
        in_flight < PARTITION_REQUESTS_MAX / 2
            && write.row_queue < ROW_QUEUE_MAX / 2
            && write.index_backlog <= INDEX_BACKLOG_MAX / 2
            && self.usage(kind, kind.class_of(2 * write.bytes)).bytes() < self.limit_bytes(kind) / 4
    }

    /// Whether the outcome of a write, of `bytes` bytes, is large and would be throttled by
    /// [`Self::admit_proposal`]. `is_limited` is set if the partition accepts no large outcomes.
    pub fn refuses_large_outcome(&self, bytes: usize, is_limited: bool) -> bool {
        let kind = MemoryKind::Dedup;
        kind.class_of(bytes) == SizeClass::Large
            && (is_limited || self.is_full(kind, SizeClass::Large))
    }

    /// Admits the proposal of a write, and adjusts the memory that [`Self::admit_write`] returned.
    pub fn admit_proposal(
        &self,
        write: ProposalLoad,
        memory: &mut WriteMemory,
    ) -> Result<(), Throttle> {
        let retained = [
            (
                MemoryKind::Dedup,
                write.outcome_bytes,
                Throttle::DedupMemory,
            ),
            (
                MemoryKind::Intents,
                write.intent_bytes,
                Throttle::IntentMemory,
            ),
        ];
        for ((kind, bytes, reason), charge) in retained.into_iter().zip(&mut memory.retained) {
            let class = kind.class_of(bytes);
            let is_large = class == SizeClass::Large;
            let is_full = self.is_full(kind, class) || is_large && write.has_backpressure;
            self.throttle_if(bytes > 0 && is_full, reason)?;
            if is_large {
                *charge = self.charge(kind, bytes);
            }
        }
        // The charge at admission covers a write whose log entry is about as large as its request.
        let growth = write.bytes.saturating_sub(memory.in_flight.bytes());
        if MemoryKind::Writes.class_of(growth) == SizeClass::Large {
            memory.in_flight =
                self.reserve(MemoryKind::Writes, write.bytes, Throttle::WriteMemory)?;
        } else {
            memory.in_flight.set(write.bytes);
        }
        Ok(())
    }

    /// Admits a batch of entries. The charge covers the request and its log entry.
    pub fn admit_entries(
        &self,
        node: AdmissionState,
        entries: EntriesLoad,
    ) -> Result<Charge, Throttle> {
        // Index updates are accepted on low space, because the client writes that cause them are
        // already being rejected.
        let lacks_space =
            node.reject_writes && entries.is_backfill || node.reject_entries && entries.has_records;
        self.throttle_if(lacks_space, Throttle::LowDiskSpace)?;
        // The records belong to transactions that were already admitted.
        let is_engine_behind = node.is_engine_behind && !entries.has_records;
        self.throttle_if(is_engine_behind, Throttle::EngineBacklog)?;
        self.throttle_if(entries.queue >= INDEX_QUEUE_MAX, Throttle::IndexQueue)?;
        // Index updates go before client writes, which would only add to their backlog.
        let (kind, bytes) = (MemoryKind::Writes, 2 * entries.bytes);
        let used = self.usage(kind, kind.class_of(bytes)).bytes();
        self.throttle_if(
            used >= self.limit_bytes(kind) / 4 * 3,
            Throttle::WriteMemory,
        )?;
        Ok(self.charge(kind, bytes))
    }

    /// Admits a large response of `bytes` bytes to the queue for the front end. The response to an
    /// applied write cannot be withdrawn, so it must be [charged](Self::charge) instead.
    pub fn admit_response(&self, bytes: usize) -> Result<Charge, Throttle> {
        let kind = MemoryKind::Responses;
        let is_full = self.used_bytes(kind) >= self.limit_bytes(kind);
        self.throttle_if(is_full, Throttle::ReadMemory)?;
        Ok(self.charge(kind, bytes))
    }

    /// Charges `bytes` bytes if their class has memory left. A failure does not count as
    /// throttling, because the caller can drop the object and get it again later.
    pub fn try_charge(&self, kind: MemoryKind, bytes: usize) -> Option<Charge> {
        (!self.is_full(kind, kind.class_of(bytes))).then(|| self.charge(kind, bytes))
    }

    /// Whether replicas retain so much that leaders on other nodes must throttle large writes too.
    pub fn needs_backpressure(&self) -> bool {
        let kinds = [MemoryKind::Dedup, MemoryKind::Intents];
        kinds
            .into_iter()
            .any(|kind| self.is_full(kind, SizeClass::Large))
    }

    /// Whether large outcomes take half of the memory that they may take.
    pub fn has_many_large_outcomes(&self) -> bool {
        let kind = MemoryKind::Dedup;
        self.usage(kind, SizeClass::Large).bytes() >= self.limit_bytes(kind) / 4
    }

    /// Whether expired outcomes must be evicted at once, because writes are throttled for them.
    pub fn needs_dedup_eviction(&self) -> bool {
        self.needs_backpressure() || self.is_full(MemoryKind::Dedup, SizeClass::Small)
    }

    /// The memory for the pages and index updates of one of `reactors` changefeed workers, in
    /// bytes.
    pub fn changefeed_bytes_max(&self, reactors: u32) -> usize {
        (self.memory / 32 / reactors.max(1) as usize).max(4 << 20)
    }

    /// The most bytes that one of `reactors` reactors appends to its logs between two flushes. The
    /// entries stay in memory until then.
    pub fn unflushed_log_bytes_max(&self, reactors: u32) -> usize {
        self.memory / 8 / reactors.max(1) as usize
    }

    /// Counts and returns a rejection by a bounded queue, such as Raft's uncommitted entries.
    pub fn reject(&self, reason: Throttle) -> Throttle {
        self.throttled[reason as usize].fetch_add(1, Ordering::Relaxed);
        reason
    }

    fn throttle_if(&self, condition: bool, reason: Throttle) -> Result<(), Throttle> {
        if condition {
            Err(self.reject(reason))
        } else {
            Ok(())
        }
    }

    fn reserve(
        &self,
        kind: MemoryKind,
        bytes: usize,
        reason: Throttle,
    ) -> Result<Charge, Throttle> {
        self.try_charge(kind, bytes)
            .ok_or_else(|| self.reject(reason))
    }

    fn is_full(&self, kind: MemoryKind, class: SizeClass) -> bool {
        self.usage(kind, class).bytes() >= self.limit_bytes(kind) / 2
    }

    // ---- Accounting ----

    /// Charges an object that is already in memory, whether or not it fits.
    pub fn charge(&self, kind: MemoryKind, bytes: usize) -> Charge {
        self.usage(kind, kind.class_of(bytes)).charge(bytes)
    }

    /// The memory of one class of objects, for owners that hold many of them.
    pub fn usage(&self, kind: MemoryKind, class: SizeClass) -> &Usage {
        &self.usage[kind as usize][class as usize]
    }

    /// The memory that is charged to a budget, in bytes.
    pub fn used_bytes(&self, kind: MemoryKind) -> usize {
        self.usage[kind as usize].iter().map(Usage::bytes).sum()
    }

    /// The size of a budget, in bytes.
    pub fn limit_bytes(&self, kind: MemoryKind) -> usize {
        match kind {
            MemoryKind::Responses => self.memory / 16,
            // Half of this holds the largest transaction: 4 MB of new items, their old versions
            // and their entries in five local indexes.
            _ => self.memory / 8,
        }
    }

    /// The number of requests that have been throttled for `reason`.
    pub fn throttled(&self, reason: Throttle) -> u64 {
        self.throttled[reason as usize].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ITEM_BYTES: usize = 400_000;

    fn write(controller: &Controller, bytes: usize) -> Result<WriteMemory, Throttle> {
        let write = WriteLoad {
            bytes,
            ..Default::default()
        };
        controller.admit_write(AdmissionState::default(), write)
    }

    #[test]
    fn reasons_and_kinds_are_listed_in_order() {
        assert!((0..).zip(Throttle::ALL).all(|(at, t)| t as u8 == at));
        assert!((0..).zip(MemoryKind::ALL).all(|(at, k)| k as u8 == at));
    }

    #[test]
    fn large_writes_leave_memory_to_index_updates_and_small_writes() {
        let controller = Controller::default();
        let used_mib = || controller.used_bytes(MemoryKind::Writes) >> 20;
        let writes = |bytes| {
            let admitted = (0..10_000).map_while(|_| write(&controller, bytes).ok());
            admitted.collect::<Vec<_>>()
        };
        let large = writes(ITEM_BYTES);
        assert_eq!(used_mib(), 32);
        let entries = EntriesLoad {
            bytes: ITEM_BYTES,
            ..Default::default()
        };
        let admit = |_| {
            controller
                .admit_entries(AdmissionState::default(), entries)
                .ok()
        };
        let updates: Vec<Charge> = (0..10_000).map_while(admit).collect();
        assert_eq!(used_mib(), 48);
        let small = writes(10_000);
        assert_eq!(used_mib(), 80);
        assert_eq!(controller.throttled(Throttle::WriteMemory), 3);
        drop((large, updates, small));
        assert_eq!(controller.used_bytes(MemoryKind::Writes), 0);
    }

    #[test]
    fn proposals_are_throttled_by_what_they_add() {
        let small = ProposalLoad {
            bytes: 1000,
            outcome_bytes: 30,
            ..Default::default()
        };
        let [changes, returns, prepares] = [
            (ITEM_BYTES, 30, 0),
            (1000, 20_000, 0),
            (ITEM_BYTES, 30, ITEM_BYTES),
        ]
        .map(|(bytes, outcome_bytes, intent_bytes)| ProposalLoad {
            bytes,
            outcome_bytes,
            intent_bytes,
            has_backpressure: false,
        });
        for (kind, large, reason) in [
            (MemoryKind::Writes, changes, Throttle::WriteMemory),
            (MemoryKind::Dedup, returns, Throttle::DedupMemory),
            (MemoryKind::Intents, prepares, Throttle::IntentMemory),
        ] {
            let controller = Controller::default();
            let propose = |load| {
                let mut memory = write(&controller, 100)?;
                controller
                    .admit_proposal(load, &mut memory)
                    .map(|()| memory)
            };
            // Nothing has been applied yet, so only the reservations can stop these writes.
            let pending: Vec<_> = (0..100_000).map_while(|_| propose(large).ok()).collect();
            assert!((40..100_000).contains(&pending.len()));
            let propose = |load| propose(load).map(drop);
            assert_eq!((propose(small), propose(large)), (Ok(()), Err(reason)));
            assert_eq!(controller.needs_backpressure(), kind != MemoryKind::Writes);
        }
    }

    #[test]
    fn full_intent_budget_admits_the_writes_that_resolve_intents() {
        let controller = Controller::default();
        let _intents = [SizeClass::Small, SizeClass::Large]
            .map(|class| controller.usage(MemoryKind::Intents, class).charge(1 << 30));
        let abort = ProposalLoad {
            bytes: 1000,
            outcome_bytes: 30,
            intent_bytes: 0,
            has_backpressure: true,
        };
        let result = controller.admit_proposal(abort, &mut WriteMemory::default());
        assert_eq!(result, Ok(()));
    }

    #[test]
    fn engine_backlog_throttles_all_but_the_records_of_transactions() {
        let (controller, reason) = (Controller::default(), Some(Throttle::EngineBacklog));
        let node = AdmissionState {
            is_engine_behind: true,
            ..AdmissionState::default()
        };
        let write = controller.admit_write(node, WriteLoad::default());
        let entries = [false, true].map(|has_records| {
            let entries = EntriesLoad {
                has_records,
                ..Default::default()
            };
            controller.admit_entries(node, entries).err()
        });
        assert_eq!((write.err(), entries), (reason, [reason, None]));
    }

    #[test]
    fn row_queue_is_bounded() {
        let write = |row_queue| WriteLoad {
            row_queue,
            ..Default::default()
        };
        let controller = Controller::default();
        let admit = |queue| controller.admit_write(AdmissionState::default(), write(queue));
        assert!(admit(ROW_QUEUE_MAX - 1).is_ok());
        assert_eq!(admit(ROW_QUEUE_MAX).err(), Some(Throttle::HotItem));
    }
}
