//! Divides the connections and the memory of the listener equally among the peers, so that one
//! peer cannot keep the others out.

use std::collections::HashMap;

use kv_core::admission::{Charge, Usage};
use parking_lot::Mutex;

/// One limited resource, and how much of it each peer holds.
#[derive(Debug)]
pub(super) struct Shares {
    total: usize,
    /// By region name. Only peers that hold something stay listed.
    held: Mutex<HashMap<String, Usage>>,
}

impl Shares {
    pub(super) fn new(total: usize) -> Shares {
        Shares {
            total,
            held: Mutex::default(),
        }
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Takes `amount` from the share of `peer`, which is one of `peers`, until the result is
    /// dropped. A peer that holds nothing may exceed its share, so that any valid request fits.
    pub(super) fn take(&self, peer: &str, peers: usize, amount: usize) -> Option<Charge> {
        let mut held = self.held.lock();
        held.retain(|_, usage| usage.bytes() > 0);
        let usage = held.entry(peer.to_owned()).or_default();
        let fits = usage.bytes() == 0 || usage.bytes() + amount <= self.total / peers.max(1);
        fits.then(|| usage.charge(amount))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_uses_up_its_share_leaves_the_others_theirs() {
        let shares = Shares::new(10);
        let take = |peer| -> Vec<_> { std::iter::from_fn(|| shares.take(peer, 2, 1)).collect() };
        let (north, west) = (take("north"), take("west"));
        assert_eq!((north.len(), west.len()), (5, 5));
        drop(north);
        let large = shares.take("north", 2, 8);
        assert!(large.is_some() && take("north").is_empty());
    }
}
