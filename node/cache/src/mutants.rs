//! Deliberate bugs, which prove that the simulation detects them. They exist only in this crate's
//! tests.

/// A bug that a test can switch on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A slow fill overwrites an invalidation.
    StoresInvalidatedFill,
    /// The slow response to a write overwrites an invalidation.
    StoresInvalidatedWrite,
    /// An absent item stays cached after an insert.
    KeepsAbsentItem,
    /// A query stays cached after a change to its partition key.
    KeepsQuery,
    /// A scan stays cached after a change to its partition.
    KeepsScan,
    /// A replica that has lost its quorum confirms that a cursor is current.
    ConfirmsWithoutBarrier,
    /// A replica that lags behind the barrier confirms that a cursor is current.
    ConfirmsLaggingCursor,
    /// The parent of a split confirms the range that it has given away.
    IgnoresSplit,
    /// Changes that a node has not recorded are skipped.
    IgnoresGap,
    /// A hit is served although the table's policy may have changed.
    IgnoresStaleDefinition,
    /// A fill that overlaps a write through the same proxy is stored.
    StoresFillAcrossOwnWrite,
    /// A read waits for a fill that has been invalidated.
    JoinsInvalidatedFill,
}

#[cfg(test)]
thread_local! {
    pub static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

/// Returns whether this thread's test has switched `mutant` on.
#[cfg(test)]
pub fn active(mutant: Mutant) -> bool {
    ACTIVE.get() == Some(mutant)
}

#[cfg(not(test))]
pub const fn active(_: Mutant) -> bool {
    false
}
