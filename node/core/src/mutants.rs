//! Deliberate bugs, enabled one at a time to prove that the simulator catches them.
//!
//! A mutant belongs here if its bug loses data, returns wrong data or costs a quorum. Unit tests
//! cover the bugs of scheduling and speed.
//!
//! Without the `mutants` feature, every check is a constant `false` and the compiler removes the
//! faulty code.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A bug that can be enabled.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u32)]
        pub enum Mutant { $($(#[$doc])* $name,)* }

        impl Mutant {
            /// All mutants.
            pub const ALL: &[Mutant] = &[$(Mutant::$name,)*];
        }
    };
}

mutants! {
    /// Acknowledges a write as soon as it is proposed.
    AcknowledgesBeforeMajority,
    /// Serves lease reads without checking whether the lease has expired.
    ServesAfterLease,
    /// Evaluates writes on becoming leader, before applying an entry of its own term.
    EvaluatesBeforeOwnTerm,
    /// Proposes and applies a command that was evaluated by a deposed leader.
    CommitsDeposedCommand,
    /// Grants votes right after a restart.
    VotesWithinLeaseAfterRestart,
    /// Treats an attempt that was abandoned for a new leader as if it had no effect.
    AbandonedAttemptIsCertain,
    /// Treats a write that a proxy has already sent to another node like a new one.
    ProxyRetryIsCertain,
    /// Takes the leader's checksum for the right one.
    ScrubTrustsLeader,
    /// Counts a replica that does not respond to a scrub as correct.
    ScrubTrustsSilence,
    /// Votes and registers without asking any peer whether the disk is an old copy.
    SkipsStartCheck,
    /// Sends its marks only to the metadata voters.
    MarksOnlyAtVoters,
    /// Serves a peer's strongly consistent read like an eventually consistent one.
    DirectReadNeedsNoLease,
    /// Logs the changes of a transaction in one partition under the same key.
    FinishesShareChangeKey,
    /// Keeps the first entry for a row when it combines index updates, and not the newest.
    CombinedUpdateKeepsFirstEntry,
    /// Serves without a registration on the word of peers that were down.
    TrustsAbsentPeers,
    /// Frees the name of a table whose partitions may not know of its deletion.
    DeletesWithoutPartitions,
    /// Acts on a new epoch of a leaderless partition before its view is on the disk.
    PublishesUnstoredEpoch,
    /// Replicates with a region that has started from older disks.
    TrustsRolledBackRegion,
    /// Serves global tables right after an outage of the region.
    ServesBeforeCatchUp,
    /// Tells a returning region that it has its backlog, without waiting for the feeds.
    ReportsBacklogDelivered,
    /// Labels a snapshot with the index at the end of the transfer instead of its data's index.
    SnapshotIndexMismatch,
    /// Combines the engine writes before and after the point at which a snapshot is opened.
    WriteMovesAcrossSnapshot,
    /// Truncates the log up to the applied index.
    TruncatesAboveFlushed,
    /// Counts a flush for the entries that were applied after it began.
    SharedFlushCountsForLaterIndexes,
    /// Confirms small installs by a flush that began before they were written.
    ConfirmsInstallByEarlierFlush,
    /// Confirms a small install that failed on a full disk together with the others.
    ConfirmsFailedInstall,
    /// Resumes lease reads after an aborted leader transfer.
    LeaseAfterAbortedTransfer,
    /// Commits an entry on a majority although a follower that lacks it holds a follower lease.
    CommitsPastFollowerLeases,
    /// Transfers leadership while followers hold follower leases.
    TransfersWithFollowerLeases,
    /// Forgets request ids immediately.
    ForgetsRequestIds,
    /// Records only the first request id of an entry with several writes.
    BatchKeepsOneRequestId,
    /// Stores all changes of an entry under one key of the change log.
    BatchSharesChangeKey,
    /// Returns a failed condition of a chain before the writes that it has seen are committed.
    ChainRejectsEarly,
    /// Evaluates all writes of a chain against the result of the first one.
    ChainIgnoresPredecessor,
    /// Releases the latch of a chain with the first response.
    ChainReleasesLatchEarly,
    /// Sends a floor that is above a pending write.
    FloorPassesPendingWrite,
    /// Keeps a floor only until the deadline of the write that carried it.
    FloorExpiresEarly,
    /// A split's child does not inherit the floors.
    FloorsLostAtSplit,
    /// A restarted gateway uses its old origin, and thereby its old floor.
    RestartKeepsOrigin,
    /// Rejects writes while the deduplication table is full, although only a write prunes it.
    DedupTableStaysFull,
    /// Applies global index entries without comparing their versions.
    AppliesOlderEntries,
    /// The page of a vector search continues after the last row that it kept instead of scanned.
    SearchResumesAtBestRow,
    /// A page that has ended at the boundary of a new split counts as the end of its range.
    PageEndsAtSplit,
    /// A split's child inherits no change log consumers, so its indexes start over.
    CheckpointsResetAtSplit,
    /// Purges global index tombstones immediately.
    PurgesTombstonesEarly,
    /// Uses the node's own wall clock as the cluster time.
    TrustsOwnClock,
    /// Accepts a step of the majority's clocks without waiting.
    FollowsClockSteps,
    /// Deletes an expired item even if it was written after the TTL scan read it.
    ExpiresNewerItems,
    /// Returns the stored item although the transaction that prepared it may have committed.
    ReadsPastIntents,
    /// Commits a transaction whose intents other nodes may have aborted.
    CommitsWithoutRecord,
    /// Lets a plain write change an item that a transaction has prepared.
    WritesPastIntents,
    /// A split's child does not inherit the intents in its range.
    IntentsLostAtSplit,
    /// Reuses the id of a new replica for the next one.
    ReplicaIdReused,
    /// Promotes a learner before the voter that it replaces is demoted.
    FourVoters,
    /// Removes a voter before the learner that replaces it is promoted.
    RemovesBeforeJoint,
    /// Keeps the lease between proposing a split and applying it.
    LeaseKeptOverSplit,
    /// A split's child does not inherit the request ids.
    RequestIdsLostAtSplit,
    /// At a split, closes a stream shard at its trim point instead of after its last change.
    StreamShardClosedEarly,
    /// Accepts writes to a deleted table after its stream has ended.
    WritesAfterStreamEnd,
    /// Replaying a split resets the log of its child.
    SplitReplayedOverChild,
    /// A child replica that voted before its parent was split on this node forgets its vote.
    ChildForgetsVote,
    /// Labels a snapshot with the range and index at the end of the transfer, although the range
    /// has changed in the meantime.
    SnapshotAcrossRangeChange,
    /// Reads each page of a metadata snapshot from the current state instead of the pinned one.
    PagesFromLiveMetadata,
    /// Gives a partition a new definition of its table only when the partition is driven.
    IdlePartitionMissesDefinition,
    /// Grants the restart lock although a group would lose its quorum.
    RestartLockBelowQuorum,
    /// A new metadata leader ignores the restart lock that its predecessor granted.
    RestartLockForgotten,
    /// The quorum check for the restart lock counts the other holders as up.
    RestartLockIgnoresHolders,
    /// Omits writes from the change log during a backfill, as if the backfill had not reached their
    /// rows yet.
    LogsNothingDuringBackfill,
    /// Logs no old item images for indexes, even if an entry's key changes.
    LogsNoOldItems,
    /// Marks a partition's backfill as complete after the first page.
    BackfillsOnePage,
    /// Truncates the change log without purging the index tombstones that its changes created.
    TruncatesPastTombstones,
    /// Adds a new index as a change log consumer while an intent without an old item image exists.
    AddsConsumerDespiteIntents,
    /// Keeps the stored version if another region's version has the same clock.
    TieKeepsLocal,
    /// Sends replicated changes on to the other regions.
    EchoesReplicated,
    /// Gives a local write its own timestamp, even if the version that it replaces is greater.
    StampsBelowRemote,
    /// Stores no tombstone if a replicated delete finds no item.
    SkipsDeleteOfAbsent,
    /// Purges the tombstones of a global table after a fixed time instead of at the horizon.
    PurgesByAge,
    /// Accepts a late version below the horizon for a row that is absent.
    AcceptsBelowHorizon,
    /// Leaves the child of a split out of a table's resolved timestamp.
    HorizonWithoutChild,
    /// Does not exchange the last writes of a removed region between the others.
    NoScanAfterRemoval,
    /// Sends a table to a new replica before all other regions know that replica.
    BackfillsBeforeAllFeeds,
    /// Lets a new replica accept writes while its clock is below another region's horizon.
    ServesBelowHorizon,
    /// Applies a replicated write to a row that a transaction has prepared.
    ReplicatesPastIntent,
    /// Throttles writes for the backlog of another region, as for that of an index.
    RegionFeedThrottles,
    /// Orders a delete by TTL by its own time, so that it beats the writes that it has not seen.
    ExpiryWinsByTime,
    /// Commits an intent at the partition's current time if its coordinator did not finish it.
    RecoveryInventsCommitTimestamp,
    /// Computes a partition's resolved timestamp without regard to its intents.
    ResolvesPastIntents,
    /// Advances the checkpoint of an archive before the changes are uploaded.
    AdvancesBeforeUpload,
    /// Writes the checkpoint of a table although a split's child is missing from it.
    CheckpointMissesChild,
    /// Replays the puts of an archived log, but not its deletes.
    ReplayMissesDeletes,
    /// Uploads no old images during the first scan of an archive.
    ArchivesNoOldImages,
    /// Accepts the items of a restore after the table has become active.
    AcceptsLateLoads,
    /// Deletes the scan from which the earliest times of a recovery window are restored.
    ExpiresAnchorScan,
    /// Stays in a timeline although the bucket has the claims of another history.
    IgnoresOtherHistory,
    /// Deletes the objects of a backup that belongs to a timeline that the cluster has left.
    DeletesInheritedObjects,
    /// A replica returns a new dot before it has synced it.
    SendsDotBeforeSync,
    /// Numbers dots per row, so that the numbers start again after a purge.
    CounterRestartsAfterPurge,
    /// A write replaces siblings only if it has seen all of them, as with plain version vectors.
    VectorsWithoutDots,
    /// A write that starts again reads a new context.
    RetryRereadsContext,
    /// The response to a write has a context although other siblings remain.
    ReplyCoversUnseen,
    /// Counts hints towards a strict quorum.
    HintCountsInStrictQuorum,
    /// Purges the tombstones of a leaderless table after a fixed time instead of at the horizon.
    PurgesRowsByAge,
    /// An absent row accepts dots below the horizon.
    AcceptsDotsBelowHorizon,
    /// Purges a row whose latest sibling is a tombstone, although another one is an item.
    PurgesTombstoneBesideValue,
    /// Advances the horizon after a member has left, although hints may hold its dots.
    HorizonPassesHints,
    /// Delivers hints to a replica that is being filled.
    LearnerTakesHints,
    /// Needs a quorum only among the old members during a move.
    MovesWithoutJointQuorum,
    /// A replica accepts requests of an earlier epoch after a new replica has copied from it.
    CopiesBeforeEpoch,
    /// A replica leaves its tombstones out of a page, before the pages are merged.
    FiltersBeforeMerge,
    /// A follower's catch-up log has the indexes and terms of its entries, but not their commands.
    CatchUpLogLosesCommands,
    /// Truncates the Raft log behind the catch-up log, without waiting for a flush.
    CatchUpLogCountsAsFlush,
    /// Leaves the old item out of the change log, although the stream shows it.
    StreamLacksOldImage,
    /// An index takes a change that has only the old item, for a stream, as a delete.
    IndexReadsPartialChange,
    /// TTL does not notice the items that are written after its scan.
    ExpiryIgnoresWrites,
}

/// Whether this build includes the mutants.
pub const COMPILED_IN: bool = cfg!(feature = "mutants");

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    thread_local! {
        static ACTIVE: Cell<Option<super::Mutant>> = const { Cell::new(None) };
    }

    /// Enables one mutant for this thread. `None` disables all of them.
    pub fn activate(mutant: Option<super::Mutant>) {
        ACTIVE.set(mutant);
    }

    /// Whether the mutant is enabled.
    pub fn active(mutant: super::Mutant) -> bool {
        ACTIVE.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub use switch::activate;
#[cfg(feature = "mutants")]
pub use switch::active;

/// Whether the mutant is enabled. Always false in release artifacts.
#[cfg(not(feature = "mutants"))]
pub const fn active(_: Mutant) -> bool {
    false
}
