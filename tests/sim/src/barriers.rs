//! Metadata barriers, which table descriptions rely on: a barrier returns a revision that includes
//! every change that was acknowledged before the barrier was requested (linearizability).

use kv_core::meta::wire::{Change, MetaRejection, Outcome};
use kv_core::reactor::MetaError;

use super::world::World;

/// The high half of a barrier's token. The low half is the lowest revision that it may return.
const BARRIER: u64 = 0xba << 32;

impl World {
    pub(super) fn request_barriers(&mut self) {
        for node in self.ids() {
            if self.node(node).is_running() {
                let token = BARRIER | self.acknowledged_revision;
                self.send_meta_request(node, token, Change::Barrier(true));
            }
        }
    }

    /// Records a response of the metadata group, and checks it if it is for a barrier.
    pub(super) fn check_barrier(&mut self, token: u64, result: &Result<Outcome, MetaError>) {
        let Ok(outcome) = result else {
            return;
        };
        if outcome.rejection() != MetaRejection::None {
            return;
        }
        let revision = outcome.revision;
        self.acknowledged_revision = self.acknowledged_revision.max(revision);
        if token >> 32 == BARRIER >> 32 {
            self.counts.barriers += 1;
            let lowest = token & !BARRIER;
            if revision < lowest {
                self.fail(format!(
                    "a barrier returned revision {revision} after {lowest} was acknowledged"
                ));
            }
        }
    }
}
