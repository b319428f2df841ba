//! An applied request is in its partition's dedup table, below a floor in that table, or past its
//! deadline. That also holds for the child of a split.

use std::collections::BTreeMap;

use kv_core::ids::{GroupId, RequestId};
use kv_core::reactor::Reactor;
use kv_core::time::HlcTimestamp;

use super::Result;

#[derive(Debug, Default)]
pub struct AppliedRequests {
    /// The requests that a replica has had in its table, with the applied index at that time and
    /// their deadline.
    seen: BTreeMap<GroupId, BTreeMap<RequestId, (u64, HlcTimestamp)>>,
}

impl AppliedRequests {
    pub fn check(&mut self, reactor: &Reactor) -> Result {
        for (group, partition) in reactor.partitions() {
            let (state, table) = (&partition.state, partition.state.requests());
            if group.is_installing() || !group.is_initialized() || state.emptied {
                continue;
            }
            let time = HlcTimestamp(state.timestamp);
            let sources = [
                (group.id, state.applied_index),
                (GroupId(state.parent), state.split_index),
            ];
            for (source, last_index) in sources {
                for (id, (index, deadline)) in self.seen.get(&source).into_iter().flatten() {
                    if *index <= last_index && *deadline >= time && table.get(id, time).is_none() {
                        return Err(format!(
                            "replica {} of group {} would apply request {id:?} again",
                            group.replica, group.id
                        ));
                    }
                }
            }
            let seen = self.seen.entry(group.id).or_default();
            for (id, deadline) in table.deadlines() {
                seen.entry(id).or_insert((state.applied_index, deadline));
            }
        }
        Ok(())
    }
}
