//! Moves the groups that this reactor leads towards their target replicas, and transfers their
//! leadership on request.

use super::snapshot::Snapshots;
use crate::context::Context;
use crate::events::Reason;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::records::Member;
use crate::partition::Partition;
use crate::partition::membership::{can_add_learner, context};
use crate::scheduler::step::{Step, next_step};
use crate::wire::TransferLeader;

/// Takes the next step towards the target replicas in each group that this reactor leads. This
/// begins the moves of a tick together, and repeats the steps that were dropped.
pub fn drive_members(cx: &mut Context) {
    let view = cx.view.clone();
    for id in &view.moving {
        if cx.replicas.leads(*id) {
            drive_group_members(cx, *id);
        }
    }
}

/// Takes a group's next step, if it is moving. Call this whenever the group has been driven, so
/// that a step follows the previous one without waiting for a tick.
pub fn continue_move(cx: &mut Context, id: GroupId) {
    if !cx.view.moving.is_empty() && cx.replicas.leads(id) {
        drive_group_members(cx, id);
    }
}

fn drive_group_members(cx: &mut Context, id: GroupId) {
    let record = cx.view.state.groups.get(&id.0);
    let Some(record) = record.filter(|record| !record.target.is_empty()) else {
        return;
    };
    let Some(replica) = cx.replicas.get_mut(&id) else {
        return;
    };
    let now = cx.now;
    let member_version = replica.state().member_version;
    // A split that is pending for the current epoch goes first, if it is possible.
    let split = record.split.as_ref();
    let splits =
        |partition: &Partition| split.is_some_and(|split| partition.state.can_split(split));
    if replica.partition().is_some_and(splits) {
        return;
    }
    let targets = record.target.iter();
    let addable: Vec<u64> = targets
        .filter(|member| can_add_learner(replica.state(), member))
        .map(|member| member.replica)
        .collect();
    let group = &mut replica.group;
    if record.member_version > member_version
        || group.is_changing_membership()
        || !group.may_propose()
        // A new leader changes the membership only after it has committed an entry of its own.
        || group.log().applied().1 != group.term()
    {
        return;
    }
    let conf = group.log().conf_state().clone();
    let is_caught_up = |replica: ReplicaId| group.is_caught_up(replica, now);
    let is_addable = |member: &Member| addable.contains(&member.replica);
    match next_step(
        &conf,
        &record.target,
        group.replica,
        is_addable,
        is_caught_up,
    ) {
        Step::Wait => return,
        Step::TransferLeader(among) => {
            match group.best_successor_among(&among, |node| cx.health.standing(node), now) {
                Some(to) => {
                    let reason = Some(Reason::MembershipChange);
                    replica.leaders.transfer(group, to, reason);
                }
                None => return,
            }
        }
        Step::Change(change) => {
            // If the proposal is dropped, the next tick tries again.
            if group
                .propose_conf_change(context(&record.target), change)
                .is_some()
            {
                cx.counts.member_changes += 1;
            }
        }
    }
    // A step without any effect must not drive the group again, or it would repeat forever.
    if group.has_ready() || group.is_transferring_leader() {
        cx.due.dirty.insert(id);
    }
}

/// Handles the metadata leader's request for a leader transfer.
pub fn on_transfer_request(cx: &mut Context, snapshots: &Snapshots, transfer: &TransferLeader) {
    let (id, to) = (GroupId(transfer.group), ReplicaId(transfer.replica));
    // The metadata leader reports this transfer, unless it is due to the state of this node.
    let reason = cx.leader_eviction_reason();
    let now = cx.now;
    let Some(replica) = cx.replicas.get_mut(&id) else {
        return;
    };
    let is_splitting = replica.partition().is_some_and(Partition::is_splitting);
    let group = &replica.group;
    // Probes tell of an unhealthy node up to a second before its report reaches the scheduler.
    let is_avoided = group
        .node_of_replica(to)
        .is_some_and(|node| cx.health.avoided.contains(&node));
    let may = group.is_leader()
        && !is_avoided
        && group.term() == transfer.term
        && !group.is_changing_membership()
        && group.voters().contains(&to.0)
        && group.is_caught_up(to, now)
        && !is_splitting
        // A transfer would restart the snapshot.
        && !snapshots.catch_up_logs.has_copy(id);
    if may {
        cx.counts.load_leader_transfers += 1;
        replica.leaders.transfer(&mut replica.group, to, reason);
        cx.due.dirty.insert(id);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ids::NodeId;
    use crate::reactor::fixtures;

    #[test]
    fn ignores_a_request_to_transfer_to_an_avoided_node() {
        let id = GroupId(5);
        let mut reactor = fixtures::leader_of_three(id);
        let cx = &mut reactor.cx;
        Arc::make_mut(&mut cx.health).avoided.insert(NodeId(2));
        for (replica, expected) in [(2, false), (3, true)] {
            let transfer = TransferLeader {
                group: id.0,
                term: 1,
                replica,
            };
            on_transfer_request(cx, &reactor.snapshots, &transfer);
            assert_eq!(cx.replicas[&id].group.is_transferring_leader(), expected);
        }
    }
}
