//! The parent's side of a split.

use crate::context::Context;
use crate::ids::GroupId;
use crate::partition::split::SplitInit;
use crate::replica::lifecycle::Lifecycle;
use crate::store::LogWrite;

/// Proposes the pending splits of the groups that this reactor leads.
pub fn drive_splits(cx: &mut Context) {
    let view = cx.view.clone();
    for id in view.splitting.iter().copied() {
        let split = view.group(id).and_then(|group| group.split.as_ref());
        let Some(split) = split.filter(|_| cx.replicas.leads(id)) else {
            continue;
        };
        cx.propose(id, |partition, group, now| {
            partition.propose_split(group, split, now);
        });
    }
}

impl Lifecycle {
    /// Called after a replica has applied splits and their engine batch has been emitted.
    pub fn on_splits_applied(
        &mut self,
        cx: &mut Context,
        parent: GroupId,
        split_inits: Vec<SplitInit>,
    ) {
        let Some(replica) = cx.replicas.get_mut(&parent) else {
            return;
        };
        let replica_id = replica.group.replica;
        for split_init in &split_inits {
            cx.counts.splits += 1;
            cx.config
                .reservations
                .split(replica_id, replica.state(), Some(&split_init.state));
            self.splitting
                .unflushed
                .insert(parent, split_init.state.split_index);
        }
        cx.log.push_for(
            parent,
            LogWrite {
                replica: replica_id,
                hard_state: Some(replica.group.commit_state()),
                ..Default::default()
            },
        );
        let waiting = self
            .splitting
            .split_inits
            .entry(cx.log.next_number())
            .or_default();
        waiting.extend(split_inits);
    }

    /// Returns the children that waited for the appends up to this number, which are now durable.
    pub fn take_due_children(&mut self, append: u64) -> Vec<SplitInit> {
        let later = self.splitting.split_inits.split_off(&(append + 1));
        let due = std::mem::replace(&mut self.splitting.split_inits, later);
        due.into_values().flatten().collect()
    }

    /// Whether a replica's log is still needed to replay its splits. If so, requests a flush.
    pub fn is_needed_for_split_replay(&mut self, id: GroupId) -> bool {
        let needed = self.splitting.unflushed.contains_key(&id);
        if needed {
            self.splitting.waits_for_flush = true;
        }
        needed
    }

    /// Called when the engine has made these applied indexes durable. Returns whether the view
    /// must be applied again, because a replica was waiting to be destroyed.
    #[must_use]
    pub fn splits_flushed(&mut self, applied: &[(GroupId, u64)]) -> bool {
        for (group, index) in applied {
            let flushed = self.splitting.unflushed.get(group);
            if flushed.is_some_and(|split| split <= index) {
                self.splitting.unflushed.remove(group);
            }
        }
        std::mem::take(&mut self.splitting.waits_for_flush)
    }

    /// Whether a replica cannot be destroyed until the next flush.
    pub fn waits_for_flush(&self) -> bool {
        self.splitting.waits_for_flush
    }
}
