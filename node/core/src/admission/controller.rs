//! The limits of a node, and the decisions that enforce them.
//!
//! Queues are limited per partition, so that one hot partition cannot take all of a node. Memory
//! is limited per node, because a node may hold thousands of partitions.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{Charge, Throttle, Usage};

/// The maximum number of requests in flight in one reactor's gateway.
const GATEWAY_REQUESTS_MAX: usize = 20_000;
/// The maximum number of transactions that one reactor coordinates.
pub const TRANSACTIONS_MAX: usize = 4_000;
/// The maximum number of requests in flight at a partition's leader.
pub const PARTITION_REQUESTS_MAX: usize = 16_384;
/// The maximum number of writes that may wait for one row.
const ROW_QUEUE_MAX: usize = 1024;
/// The maximum number of index writes that may wait for rows in one partition.
const INDEX_QUEUE_MAX: usize = 512;
/// The maximum number and total size, in bytes, of the intents in one partition.
const INTENTS_MAX: usize = 20_000;
const INTENT_BYTES_MAX: usize = 64 << 20;
/// The size of an index's backlog, in bytes, above which writes to its table are throttled.
const INDEX_BACKLOG_MAX: u64 = 64 << 20;

/// Writes and intents above this size, in bytes, leave a quarter of their budget to smaller ones.
const SMALL_BYTES: usize = 32 << 10;
/// A write's outcome above this size, in bytes, contains an item. Such outcomes leave a quarter of
/// their budget to the others.
const SMALL_OUTCOME_BYTES: usize = 256;
/// A node with less memory than this, in bytes, has the same budgets as a node with this much.
const MEMORY_MIN: u64 = 512 << 20;

/// The conditions of a node that determine which requests its leaders admit.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionState {
    /// The disk is low on space, so client writes are rejected.
    pub reject_writes: bool,
    /// The disk is so full that replicas also drop the log entries that their leaders send. To
    /// Raft, this looks like message loss.
    pub reject_entries: bool,
    /// This node's wall clock is far ahead of its peers' clocks.
    pub clock_ahead: bool,
    /// The maximum number of request IDs in a partition's dedup table. 0 selects the default.
    pub dedup_entries_max: usize,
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
}

impl MemoryKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [MemoryKind; 4] = [
        MemoryKind::Writes,
        MemoryKind::Dedup,
        MemoryKind::Intents,
        MemoryKind::Responses,
    ];

    /// The label of this kind in metrics.
    pub fn name(self) -> &'static str {
        match self {
            MemoryKind::Writes => "writes",
            MemoryKind::Dedup => "dedup",
            MemoryKind::Intents => "intents",
            MemoryKind::Responses => "responses",
        }
    }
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
    usage: [Usage; MemoryKind::ALL.len()],
    throttled: [AtomicU64; Throttle::ALL.len()],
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

    /// Admits a request to a leader that has `in_flight` others.
    pub fn admit_to_partition(&self, in_flight: usize) -> Result<(), Throttle> {
        let is_full = in_flight >= PARTITION_REQUESTS_MAX;
        self.throttle_if(is_full, Throttle::PartitionQueue)
    }

    /// Admits a write or a prepare. The charge covers the request and a log entry of the same size.
    pub fn admit_write(&self, node: AdmissionState, write: WriteLoad) -> Result<Charge, Throttle> {
        let lacks_space = node.reject_writes && (node.reject_entries || !write.frees_space);
        self.throttle_if(lacks_space, Throttle::LowDiskSpace)?;
        let is_behind = write.index_backlog > INDEX_BACKLOG_MAX;
        self.throttle_if(is_behind, Throttle::IndexBacklog)?;
        self.throttle_if(write.is_dedup_table_full, Throttle::DedupTable)?;
        let (intents, intent_bytes) = write.intents.unwrap_or_default();
        let is_full = intents >= INTENTS_MAX || intent_bytes >= INTENT_BYTES_MAX;
        self.throttle_if(is_full, Throttle::Intents)?;
        self.throttle_if(write.row_queue >= ROW_QUEUE_MAX, Throttle::HotItem)?;
        let bytes = 2 * write.bytes;
        let is_full = self.is_full(MemoryKind::Writes, bytes > SMALL_BYTES);
        self.throttle_if(is_full, Throttle::WriteMemory)?;
        Ok(self.charge(MemoryKind::Writes, bytes))
    }

    /// Admits the proposal of a write, and grows the charge that [`Self::admit_write`] returned.
    pub fn admit_proposal(&self, write: ProposalLoad, charge: &mut Charge) -> Result<(), Throttle> {
        let is_full = |kind, is_large: bool| {
            self.is_full(kind, is_large) || is_large && write.has_backpressure
        };
        let returns_item = write.outcome_bytes > SMALL_OUTCOME_BYTES;
        let lacks_memory = is_full(MemoryKind::Dedup, returns_item);
        self.throttle_if(lacks_memory, Throttle::DedupMemory)?;
        let lacks_memory = write.intent_bytes > 0
            && is_full(MemoryKind::Intents, write.intent_bytes > SMALL_BYTES);
        self.throttle_if(lacks_memory, Throttle::IntentMemory)?;
        let grows = write.bytes > charge.bytes() + SMALL_BYTES;
        let lacks_memory = grows && self.is_full(MemoryKind::Writes, true);
        self.throttle_if(lacks_memory, Throttle::WriteMemory)?;
        charge.set(write.bytes);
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
        self.throttle_if(entries.queue >= INDEX_QUEUE_MAX, Throttle::IndexQueue)?;
        // Index updates go before large client writes, which would only add to their backlog.
        let bytes = 2 * entries.bytes;
        let is_full = self.is_full(MemoryKind::Writes, false)
            || bytes > SMALL_BYTES && self.used_percent(MemoryKind::Writes) >= 90;
        self.throttle_if(is_full, Throttle::WriteMemory)?;
        Ok(self.charge(MemoryKind::Writes, bytes))
    }

    /// Admits a large response of `bytes` bytes to the queue for the front end. The response to an
    /// applied write cannot be withdrawn, so it must be [charged](Self::charge) instead.
    pub fn admit_response(&self, bytes: usize) -> Result<Charge, Throttle> {
        let is_full = self.is_full(MemoryKind::Responses, false);
        self.throttle_if(is_full, Throttle::ReadMemory)?;
        Ok(self.charge(MemoryKind::Responses, bytes))
    }

    /// Like [`Self::admit_response`], for a response that is cheap to read again. It leaves a
    /// quarter of the budget to the others, and does not count as throttled.
    pub fn try_keep_response(&self, bytes: usize) -> Option<Charge> {
        (!self.is_full(MemoryKind::Responses, true))
            .then(|| self.charge(MemoryKind::Responses, bytes))
    }

    /// Whether replicas retain so much that leaders on other nodes must throttle large writes too.
    pub fn needs_backpressure(&self) -> bool {
        self.is_full(MemoryKind::Dedup, true) || self.is_full(MemoryKind::Intents, true)
    }

    /// The memory for the pages and index updates of one of `reactors` changefeed workers, in
    /// bytes.
    pub fn changefeed_bytes_max(&self, reactors: u32) -> usize {
        (self.memory / 32 / reactors.max(1) as usize).max(4 << 20)
    }

    /// Counts and returns a rejection by a bounded queue, such as Raft's uncommitted entries.
    pub fn reject(&self, reason: Throttle) -> Throttle {
        self.throttled[reason as usize].fetch_add(1, Ordering::Relaxed);
        reason
    }

    fn throttle_if(&self, condition: bool, reason: Throttle) -> Result<(), Throttle> {
        match condition {
            true => Err(self.reject(reason)),
            false => Ok(()),
        }
    }

    fn is_full(&self, kind: MemoryKind, is_large: bool) -> bool {
        self.used_percent(kind) >= if is_large { 75 } else { 100 }
    }

    fn used_percent(&self, kind: MemoryKind) -> usize {
        self.used_bytes(kind) / (self.limit_bytes(kind) / 100)
    }

    // ---- Accounting ----

    /// Charges memory that is already in use, whether or not it fits.
    pub fn charge(&self, kind: MemoryKind, bytes: usize) -> Charge {
        self.usage[kind as usize].charge(bytes)
    }

    /// The memory that is charged to a budget, in bytes.
    pub fn used_bytes(&self, kind: MemoryKind) -> usize {
        self.usage[kind as usize].bytes()
    }

    /// The size of a budget, in bytes.
    pub fn limit_bytes(&self, kind: MemoryKind) -> usize {
        match kind {
            MemoryKind::Writes | MemoryKind::Dedup => self.memory / 8,
            MemoryKind::Intents | MemoryKind::Responses => self.memory / 16,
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

    fn write(controller: &Controller, bytes: usize) -> Result<Charge, Throttle> {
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
        let large = std::iter::from_fn(|| write(&controller, ITEM_BYTES).ok());
        let mut charges: Vec<Charge> = large.take(1000).collect();
        assert_eq!(controller.used_percent(MemoryKind::Writes), 75);
        let entries = EntriesLoad {
            bytes: ITEM_BYTES,
            ..Default::default()
        };
        let admit = || controller.admit_entries(AdmissionState::default(), entries);
        charges.extend(std::iter::from_fn(|| admit().ok()).take(1000));
        assert_eq!(controller.used_percent(MemoryKind::Writes), 90);
        charges.extend(std::iter::from_fn(|| write(&controller, 10_000).ok()).take(1000));
        assert_eq!(controller.used_percent(MemoryKind::Writes), 100);
        assert_eq!(controller.throttled(Throttle::WriteMemory), 3);
        drop(charges);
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
            (2000, 1000, 0),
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
            let propose = |load| controller.admit_proposal(load, &mut write(&controller, 100)?);
            assert_eq!(propose(large), Ok(()));
            let _others = controller.charge(kind, controller.limit_bytes(kind) / 5 * 4);
            assert_eq!((propose(small), propose(large)), (Ok(()), Err(reason)));
            assert_eq!(controller.needs_backpressure(), kind != MemoryKind::Writes);
        }
    }

    #[test]
    fn full_intent_budget_admits_the_writes_that_resolve_intents() {
        let controller = Controller::default();
        let _intents = controller.charge(MemoryKind::Intents, 1 << 30);
        let abort = ProposalLoad {
            bytes: 1000,
            outcome_bytes: 30,
            intent_bytes: 0,
            has_backpressure: true,
        };
        let result = controller.admit_proposal(abort, &mut Charge::default());
        assert_eq!(result, Ok(()));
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
