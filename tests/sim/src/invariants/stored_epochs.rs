//! A node never returns to an earlier epoch of a leaderless partition, even after a crash.

use kv_core::ids::GroupId;
use kv_core::meta::View;

/// Compares a node's view with the previous one that a process has published on the same disk.
pub fn check(node: u64, old: &View, new: &View) -> Result<(), String> {
    if old.revision() <= new.revision() {
        return Ok(());
    }
    for group in old.leaderless.iter() {
        let epoch = new.group(GroupId(group.id)).map(|it| it.quorum_epoch());
        if epoch < Some(group.quorum_epoch()) {
            let id = group.id;
            return Err(format!("node {node} forgot an epoch of partition {id}"));
        }
    }
    Ok(())
}
