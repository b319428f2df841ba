//! Classic bugs, brought back one at a time to prove that the simulation catches them.
//!
//! Without the feature `mutants` every question is answered by a constant `false` and the code behind it is not compiled in.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A bug that can be switched on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u32)]
        pub enum Mutant { $($(#[$doc])* $name,)* }

        impl Mutant {
            /// All of them.
            pub const ALL: &[Mutant] = &[$(Mutant::$name,)*];
        }
    };
}

mutants! {
    /// Answers a write when it is proposed.
    AcknowledgesBeforeMajority,
    /// Never looks at the clock when it serves under its lease.
    ServesAfterLease,
    /// Evaluates writes as soon as it is leader, before it has applied an entry of its own term.
    EvaluatesBeforeOwnTerm,
    /// Proposes and applies what a leader evaluated that is one no longer.
    CommitsDeposedCommand,
    /// Grants votes right after a restart.
    VotesWithinLeaseAfterRestart,
    /// Sends as a snapshot's index the one of the moment when sending ends.
    SnapshotIndexApartFromData,
    /// Truncates the log up to the applied index.
    TruncatesAboveFlushed,
    /// Keeps nothing of what is written while a snapshot is on its way.
    KeepsNoTail,
    /// Serves under its lease again after a transfer was aborted.
    LeaseAfterAbortedTransfer,
    /// Commits what a majority has, though a follower that lacks it reads by a loan.
    CommitsPastLoans,
    /// Hands over while followers read by loans.
    HandsOverWithLoans,
    /// Forgets request ids at once.
    ForgetsRequestIds,
    /// Takes no more writes as long as it remembers too many requests, though only a write makes it forget them.
    StaysFullOfRequests,
    /// Takes deadlines from its wall clock, whatever a partition says of its time.
    DeadlinesOfWallClock,
    /// Applies entries of global indexes without looking at their versions.
    AppliesOlderEntries,
    /// A partition that is split off inherits no reader of the change log: indexes begin anew there.
    CursorsResetAtSplit,
    /// Purges tombstones of global indexes at once.
    PurgesTombstonesEarly,
    /// Deletes an expired item whatever was written since it was seen.
    ExpiresNewerItems,
    /// Shows an item as it is though a transaction that has prepared it may have committed.
    ReadsPastIntents,
    /// Commits a transaction whose intents others may have aborted.
    CommitsWithoutRecord,
    /// Lets a plain write change an item that a transaction has prepared.
    WritesPastIntents,
    /// A partition that is split off knows nothing of what transactions have prepared in its range.
    IntentsLostAtSplit,
    /// Gives the id of a new replica to the next one as well.
    ReplicaIdUsedAgain,
    /// A newcomer votes before the one that it replaces is demoted.
    FourVoters,
    /// The one that is replaced goes before the newcomer votes.
    RemovesBeforeJoint,
    /// Keeps its lease from proposing a split until it is applied.
    LeaseKeptOverSplit,
    /// A partition that is split off remembers no requests.
    RequestIdsLostAtSplit,
    /// Closes a stream's shard at a split where it was trimmed last, instead of behind its last change.
    StreamShardClosedEarly,
    /// Takes writes for a deleted table though its stream has ended.
    WritesBehindTheLastStream,
    /// Replaying a split begins the log of the partition that it made anew.
    SplitReplayedOverChild,
    /// A replica that voted before its parent was split here forgets its vote.
    ChildForgetsVote,
    /// Says with a snapshot the range and index of the moment when sending ends, where the range has changed meanwhile.
    SnapshotAcrossRangeChange,
    /// Reads each page of a metadata snapshot from the current state instead of the pinned one.
    PagesFromLiveMetadata,
    /// Gives a permit to restart though a group would be without its quorum.
    PermitBelowQuorum,
    /// A new metadata leader knows nothing of the permit that an earlier one gave.
    PermitForgotten,
    /// Leaves writes out of the change log while an index is filled, as if the fill were yet to come to them.
    LogsNothingWhileFilling,
    /// Logs no old items for indexes, also where an entry moves.
    LogsNoOldItems,
    /// Takes a partition's items for entered in a new index after their first page.
    FillsOnePage,
    /// Cuts changes from the log without purging the tombstones that they made.
    SweepsPastTombstones,
    /// Lets a new index read the change log while a transaction has prepared a row without its old item.
    NamesReadersBesideIntents,
    /// Lets the share of background work fall below the guaranteed share.
    BackgroundStarves,
    /// Runs background work at full speed while it delays clients.
    BackgroundIgnoresContention,
}

/// Whether this build has them at all.
pub const COMPILED_IN: bool = cfg!(feature = "mutants");

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    thread_local! {
        static ACTIVE: Cell<Option<super::Mutant>> = const { Cell::new(None) };
    }

    /// Switches a bug on for this thread, or all off.
    pub fn activate(mutant: Option<super::Mutant>) {
        ACTIVE.set(mutant);
    }

    pub(crate) fn active(mutant: super::Mutant) -> bool {
        ACTIVE.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub use switch::activate;
#[cfg(feature = "mutants")]
pub(crate) use switch::active;

/// Whether the bug is switched on; always false in what is shipped.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn active(_: Mutant) -> bool {
    false
}
