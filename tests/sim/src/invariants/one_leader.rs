//! Election Safety: a group has at most one leader per term (Raft §5.2).

use std::collections::BTreeMap;

use kv_core::ids::{GroupId, ReplicaId};

use super::{Observation, Result};

#[derive(Debug, Default)]
pub struct OneLeader {
    leaders: BTreeMap<(GroupId, u64), ReplicaId>,
}

impl OneLeader {
    pub fn check(&mut self, seen: Observation<'_>) -> Result {
        let Observation { group, .. } = seen;
        if !group.is_leader() {
            return Ok(());
        }
        let known = *self
            .leaders
            .entry((group.id, group.term()))
            .or_insert(group.replica);
        if known != group.replica {
            return Err(format!(
                "term {} of group {} has two leaders: replicas {known} and {}",
                group.term(),
                group.id,
                group.replica
            ));
        }
        Ok(())
    }
}
