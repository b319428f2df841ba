//! No membership change costs a group its quorum (docs/architecture/scheduler.md, "Moving a
//! replica", step 3). A run permanently loses at most one node, and none while the replication
//! factor is 1. So if a group has no leader once all other nodes are up, a change must have made it
//! depend on dead nodes.
//!
//! This is checked at the end of a run and not for each change. A leader knows only which nodes
//! were alive recently, and other replicas may commit its change much later.

use std::collections::BTreeSet;

use kv_core::ids::GroupId;
use kv_core::meta::MetaState;

use super::Result;

/// Checks that every group is in `led`, the set of groups that have a leader.
pub fn check(state: &MetaState, led: &BTreeSet<GroupId>) -> Result {
    let mut groups = state.groups.values();
    match groups.find(|group| !led.contains(&group.group())) {
        Some(group) => {
            let nodes: Vec<u64> = group.members.iter().map(|m| m.node).collect();
            let id = group.id;
            Err(format!(
                "group {id} has no leader, with members on the nodes {nodes:?}"
            ))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use kv_core::meta::records::GroupRecord;

    use super::*;

    #[test]
    fn detects_leaderless_group() {
        let mut state = MetaState::default();
        for id in [1, 4] {
            let group = GroupRecord {
                id,
                ..Default::default()
            };
            state.groups.insert(id, group);
        }
        let led = |ids: &[u64]| ids.iter().copied().map(GroupId).collect();
        check(&state, &led(&[1, 4, 5])).unwrap();
        assert!(check(&state, &led(&[1, 5])).is_err());
    }
}
