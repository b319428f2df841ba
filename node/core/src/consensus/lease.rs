//! The leader lease: a period in which no other leader can be elected (Raft thesis §6.4.1, using
//! the sender's clock).
//!
//! Each heartbeat and append carries the leader's monotonic clock at the time of sending. A
//! follower echoes the greatest value that it has received in its responses. A voter that echoes
//! `s` reset its election timer after `s`, so it grants no vote before `s + LEASE_US`. With this
//! promise from a majority (both majorities in a joint configuration), the leader may serve reads
//! locally.
//!
//! After the first `MsgTimeoutNow` of a term, there is no lease for the rest of the term. That
//! message lets its receiver campaign despite all promises, however late it arrives (raft-rs #234).

use std::collections::BTreeMap;

use raft::eraftpb::ConfState;
use smallvec::SmallVec;

use crate::ids::ReplicaId;
use crate::mutants::{Mutant, active};
use crate::time::LEASE_US;

/// The voters' promises to a leader in one term.
#[derive(Debug, Default)]
pub struct Lease {
    term: u64,
    echoes: BTreeMap<ReplicaId, u64>,
    revoked: bool,
}

impl Lease {
    /// Starts a term without any promises.
    pub fn begin(&mut self, term: u64) {
        *self = Lease {
            term,
            ..Lease::default()
        };
    }

    /// Revokes the lease for the rest of the term.
    pub fn revoke(&mut self) {
        self.revoked = true;
    }

    /// Called when a leader transfer ends without a new leader. The lease stays revoked.
    pub fn transfer_aborted(&mut self) {
        if active(Mutant::LeaseAfterAbortedTransfer) {
            self.revoked = false;
        }
    }

    pub fn echo(&mut self, term: u64, from: ReplicaId, sent_at: u64) {
        if term == self.term && sent_at > 0 {
            let known = self.echoes.entry(from).or_default();
            *known = (*known).max(sent_at);
        }
    }

    /// Returns the end of the lease in this node's monotonic µs, or 0 if there is no lease. The
    /// lease of a sole voter never ends.
    pub fn until(&self, me: ReplicaId, voters: &ConfState) -> u64 {
        if self.revoked {
            return 0;
        }
        let incoming = self.majority_until(me, &voters.voters);
        if voters.voters_outgoing.is_empty() {
            incoming
        } else {
            incoming.min(self.majority_until(me, &voters.voters_outgoing))
        }
    }

    fn majority_until(&self, me: ReplicaId, voters: &[u64]) -> u64 {
        let bound = |voter: u64| match self.echoes.get(&ReplicaId(voter)) {
            _ if voter == me.0 => u64::MAX,
            Some(sent_at) => sent_at + LEASE_US,
            None => 0,
        };
        // This runs on every step of a group, so avoid allocating for the usual few voters.
        let mut bounds: SmallVec<[u64; 8]> = voters.iter().copied().map(bound).collect();
        bounds.sort_unstable_by(|a, b| b.cmp(a));
        bounds.get(bounds.len() / 2).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(ids: &[u64], outgoing: &[u64]) -> ConfState {
        ConfState {
            voters: ids.to_vec(),
            voters_outgoing: outgoing.to_vec(),
            ..Default::default()
        }
    }

    #[test]
    fn requires_both_majorities_of_a_joint_configuration() {
        let me = ReplicaId(1);
        let mut lease = Lease::default();
        lease.begin(4);
        assert_eq!(lease.until(me, &voters(&[1], &[])), u64::MAX);
        assert_eq!(lease.until(me, &voters(&[1, 2, 3], &[])), 0);
        lease.echo(4, ReplicaId(2), 100);
        assert_eq!(lease.until(me, &voters(&[1, 2, 3], &[])), 100 + LEASE_US);
        assert_eq!(lease.until(me, &voters(&[1, 2, 3], &[1, 4, 5])), 0);
        assert_eq!(lease.until(me, &voters(&[1, 2, 3, 4, 5], &[])), 0);
        lease.echo(3, ReplicaId(3), 900);
        assert_eq!(
            lease.until(me, &voters(&[1, 2, 3], &[])),
            100 + LEASE_US,
            "an echo from another term is ignored"
        );
        lease.revoke();
        assert_eq!(lease.until(me, &voters(&[1], &[])), 0);
        lease.begin(5);
        assert_eq!(lease.until(me, &voters(&[1], &[])), u64::MAX);
    }
}
