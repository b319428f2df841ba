//! The local replicas of leaderless tables. They only respond to requests, and never start any.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `serve` | Checks and executes requests. |
//! | `rows` | The changes of a row. |
//! | `ranges` | Creates, splits and deletes replicas. |
//! | `journal`, `recover` | The write-ahead log, and recovery from it. |
//! | `tree` | The Merkle tree. |

mod journal;
mod ranges;
mod recover;
mod rows;
mod salvage;
mod serve;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use self::journal::{Journal, state_range};
pub use self::ranges::LocalReplica;
pub(crate) use self::recover::applied_entries;
use self::rows::data_range;
pub use self::rows::{expires_items, hint_key, is_first_member, row_of_hint};
pub(crate) use self::salvage::{journaled_writes, stored_ranges};
use self::serve::{Job, PendingRead};
pub use self::tree::FANOUT;
#[cfg(test)]
pub use self::tree::TreeLeaf;
use crate::admission::Usage;
use crate::context::Context;
use crate::context::io::Lane;
use crate::context::log_batch::LogBatch;
use crate::ids::NodeId;
use crate::meta::state::{table_end, table_start};
use crate::store::KeyRange;
use crate::wire::quorum::{CallId, ReplicaResponse};
use crate::wire::{PeerMessage, Target};

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
struct Requester {
    node: NodeId,
    reactor: u32,
    call: CallId,
    lane: Lane,
}

fn respond(cx: &mut Context, to: Requester, mut response: ReplicaResponse) {
    response.call = to.call;
    let message = PeerMessage::ReplicaResponse(response);
    cx.send(to.node, Target::Reactor(to.reactor), to.lane, message);
}

/// The replicas and the hints of one reactor.
#[derive(Debug, Default)]
pub struct Replicas {
    /// By root partition.
    journals: BTreeMap<u64, Journal>,
    /// The journals that may have changes to append or to apply.
    busy: BTreeSet<u64>,
    /// The requests that wait for the engine.
    jobs: BTreeMap<u64, Job>,
    last_job: u64,
    /// The memory that the running scans may return.
    scan_memory: Usage,
    /// By read ID.
    reads: BTreeMap<u64, PendingRead>,
    /// The running flush, and the index of each journal that it makes durable.
    flush: Option<(u64, Vec<(u64, u64)>)>,
    /// The size of the node's volume, in bytes.
    pub volume_bytes: u64,
}

impl Replicas {
    pub fn is_empty(&self) -> bool {
        self.journals.is_empty()
    }

    /// The number of requests that wait for the engine.
    pub fn in_flight(&self) -> usize {
        self.jobs.len()
    }

    /// Appends the changes of this step to the journals.
    pub fn end_step(&mut self, log: &mut LogBatch) {
        for root in &self.busy {
            if let Some(journal) = self.journals.get_mut(root) {
                journal.append(log);
            }
        }
    }

    pub fn on_appended(&mut self, cx: &mut Context, number: u64) {
        self.busy.retain(|root| {
            let journal = self.journals.get_mut(root);
            journal.is_some_and(|it| it.on_appended(cx, number) || it.has_changes())
        });
    }

    /// Notes the flush that is running. Call it in the step in which the flush begins.
    pub fn on_flush(&mut self, number: u64) {
        if self.flush.as_ref().is_none_or(|(it, _)| *it != number) {
            let applied = self.journals.values().map(|it| (it.root, it.applied));
            self.flush = Some((number, applied.collect()));
        }
    }

    pub fn on_flushed(&mut self, log: &mut LogBatch, number: u64) {
        let flush = self.flush.take_if(|(running, _)| *running == number);
        for (root, index) in flush.into_iter().flat_map(|(_, applied)| applied) {
            let journal = self.journals.get_mut(&root);
            if journal.is_some_and(|journal| journal.truncate(log, index)) {
                self.journals.remove(&root);
            }
        }
    }

    /// The root partitions for which this reactor holds hints, each with their size in bytes.
    pub fn hints(&self) -> impl Iterator<Item = (u64, u64)> {
        let sizes = self
            .journals
            .values()
            .map(|it| (it.root, it.state.hint_bytes));
        sizes.filter(|(_, bytes)| *bytes > 0)
    }

    /// The ranges of the engine in which this reactor may have rows.
    pub fn owned_ranges(&self) -> Vec<KeyRange> {
        let mut owned = Vec::new();
        for journal in self.journals.values().filter(|it| !it.is_closed) {
            let table = journal.state.table;
            owned.push(state_range(journal.root));
            if journal.state.hint_bytes > 0 {
                let (start, end) = (table_start(table), table_end(table));
                owned.push(data_range(hint_key(&start), hint_key(&end)));
            }
            let states = journal.replicas.values().map(|replica| &replica.state);
            owned.extend(states.map(|it| data_range(it.start.clone(), it.end.clone())));
        }
        owned
    }
}
