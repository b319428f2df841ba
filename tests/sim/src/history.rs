//! The history of one item: the operations of clients and their results, ordered by simulator
//! event.

/// The value of an item: the tag of the put that wrote it, and the sum of the adds since then.
/// `None` if the item does not exist.
pub type Item = Option<(u64, u64)>;

/// A client's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// Replaces the item with (`tag`, 0). Tags are unique.
    Put {
        tag: u64,
    },
    /// Like `Put`, but only if the item does not exist.
    PutIfAbsent {
        tag: u64,
    },
    /// Like `Put`, but only if the item has the tag `expected`. An item that an `Add` created has
    /// no tag.
    PutIfTag {
        tag: u64,
        expected: u64,
    },
    /// Adds to the item's count. If the item does not exist, creates it as (0, `delta`).
    Add {
        delta: u64,
    },
    Delete,
    Read,
}

/// The result that a client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded and returned the old value.
    Before(Item),
    /// The operation succeeded and returned the new value.
    After(Item),
    /// The condition failed on this value.
    ConditionFailed(Item),
    /// The operation may have taken effect, may take effect later, or may never do so.
    Unknown,
}

/// The return time of a call that never returned.
pub const NEVER: u64 = u64::MAX;

/// One operation on one item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub op: Op,
    pub outcome: Outcome,
    /// The event number of the invocation. A call precedes another if its `returned` is lower than
    /// the other's `invoked`.
    pub invoked: u64,
    pub returned: u64,
}

impl Op {
    /// Returns the value after applying the operation to `item`, or `None` if its condition fails.
    pub fn apply(self, item: Item) -> Option<Item> {
        match self {
            Op::Put { tag } => Some(Some((tag, 0))),
            Op::PutIfAbsent { tag } => item.is_none().then_some(Some((tag, 0))),
            Op::PutIfTag { tag, expected } => item
                .is_some_and(|(t, _)| t == expected && t > 0)
                .then_some(Some((tag, 0))),
            Op::Add { delta } => {
                let (tag, count) = item.unwrap_or((0, 0));
                Some(Some((tag, count + delta)))
            }
            Op::Delete => Some(None),
            Op::Read => Some(item),
        }
    }
}

impl Call {
    /// Returns the value after the call, or `None` if the outcome contradicts the previous value
    /// `item`. A call with an unknown outcome is assumed to take effect.
    pub fn step(&self, item: Item) -> Option<Item> {
        let after = self.op.apply(item);
        match self.outcome {
            Outcome::Before(seen) => after.filter(|_| seen == item),
            Outcome::After(seen) => after.filter(|after| seen == *after),
            Outcome::ConditionFailed(seen) => (after.is_none() && seen == item).then_some(item),
            Outcome::Unknown => after,
        }
    }

    /// Returns the value that a definite call observed before it took effect.
    pub fn observed(&self) -> Item {
        match (self.outcome, self.op) {
            (Outcome::Before(item) | Outcome::ConditionFailed(item), _) => item,
            (Outcome::After(Some((tag, count))), Op::Add { delta }) if tag > 0 || count > delta => {
                Some((tag, count.saturating_sub(delta)))
            }
            (Outcome::After(_) | Outcome::Unknown, _) => None,
        }
    }

    pub fn is_definite(&self) -> bool {
        self.outcome != Outcome::Unknown
    }
}
