//! Commands that change nodes, the ring, group membership, the restart lock and settings. See
//! `docs/architecture/scheduler.md`.

use std::collections::BTreeSet;

use super::records::{GroupRecord, Member, Node, NodeState, Record, RestartLock, Role};
use super::state::{Edit, MetaState, Result, reject};
use super::wire::{
    AcquireRestartLock, ApplyReports, ChangeRing, Configure, GroupReport, MetaRejection,
    NodeChange, NodeEvent, ReleaseRestartLock, SetTargets,
};
use crate::mutants::{Mutant, active};
use crate::version;

impl MetaState {
    /// Checks that the other nodes can hold this node's replicas. There must be enough nodes and,
    /// unless `leaves_zone` is set, no fewer zones for the replicas than before.
    fn check_can_leave(&self, node: &Node, leaves_zone: bool) -> Result<()> {
        let stays =
            |n: &&Node| n.id != node.id && matches!(n.state(), NodeState::Up | NodeState::Down);
        let rf = self.cluster.replication_factor as usize;
        let zones = |nodes: &mut dyn Iterator<Item = &Node>| {
            nodes
                .map(|n| n.zone.clone())
                .collect::<BTreeSet<_>>()
                .len()
                .min(rf)
        };
        let left = self.nodes.values().filter(stays).count();
        if left < rf {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "without node {} there would be {left} nodes for {rf} replicas: add a node first, or lower the replication factor",
                    node.id
                ),
            );
        }
        self.check_leaderless_fit(node.id, left)?;
        let all = |n: &&Node| n.id == node.id || stays(n);
        let before = zones(&mut self.nodes.values().filter(all));
        let after = zones(&mut self.nodes.values().filter(stays));
        if after < before && !leaves_zone && !node.tokens.is_empty() {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "without node {} replicas would share a zone: add a node in zone {} first",
                    node.id, node.zone
                ),
            );
        }
        Ok(())
    }

    /// Whether the other nodes could take over if this node were marked failed.
    pub fn can_mark_failed(&self, node: &Node) -> bool {
        self.check_can_leave(node, false).is_ok()
    }

    /// Whether this node has a voter of a group that has no quorum of live nodes. If so, it may
    /// hold the only replica of some data.
    pub fn is_needed_for_quorum(&self, node: u64) -> bool {
        let is_live = |m: &&Member| {
            let node = self.nodes.get(&m.node);
            node.is_some_and(|n| n.state() != NodeState::Removed && n.down_since_ms == 0)
        };
        self.groups.values().any(|group| {
            let voters = || group.members.iter().filter(|m| m.role() == Role::Voter);
            voters().any(|m| m.node == node)
                && voters().filter(is_live).count() <= voters().count() / 2
        })
    }
}

impl Edit<'_> {
    fn node(&self, id: u64) -> Result<Node> {
        match self.state.nodes.get(&id) {
            Some(node) if node.state() != NodeState::Removed => Ok(node.clone()),
            _ => reject(
                MetaRejection::UnknownNode,
                format!("node {id} is unknown, or was removed"),
            ),
        }
    }

    pub(super) fn describe_node(&mut self, new: &Node) -> Result<u64> {
        let mut node = self.node(new.id)?;
        let before = node.clone();
        node.zone.clone_from(&new.zone);
        node.host.clone_from(&new.host);
        node.addresses.clone_from(&new.addresses);
        if new.weight > 0 {
            node.weight = new.weight;
        }
        if node != before {
            let mut after = self.state.clone();
            after.nodes.insert(node.id, node.clone());
            if let Err(error) = after.ring() {
                return reject(MetaRejection::Invalid, error.to_string());
            }
            self.set(Record::Node(node));
        }
        Ok(new.id)
    }

    pub(super) fn change_ring(&mut self, change: &ChangeRing) -> Result<u64> {
        let epoch = self.state.cluster.ring_epoch;
        if change.expected_epoch != epoch {
            return reject(
                MetaRejection::Stale,
                format!(
                    "the change was planned at ring epoch {}, but the current epoch is {epoch}: plan it again",
                    change.expected_epoch
                ),
            );
        }
        let mut after = self.state.clone();
        for new in &change.nodes {
            let mut node = self.node(new.node)?;
            if new.tokens.iter().any(|t| t.len() != 16) {
                return reject(MetaRejection::Invalid, "a token must be 16 bytes long");
            }
            node.tokens.clone_from(&new.tokens);
            if new.weight > 0 {
                node.weight = new.weight;
            }
            after.nodes.insert(node.id, node);
        }
        if let Err(error) = after.ring() {
            return reject(MetaRejection::Invalid, error.to_string());
        }
        for new in &change.placements {
            match after.groups.get_mut(&new.group) {
                Some(group) if group.table > 0 && new.placement_token.len() == 16 => {
                    group.placement_token = new.placement_token.clone();
                }
                _ => {
                    return reject(
                        MetaRejection::Invalid,
                        format!(
                            "partition {} does not exist, or its placement token is not 16 bytes long",
                            new.group
                        ),
                    );
                }
            }
        }
        for new in &change.nodes {
            let node = after.nodes[&new.node].clone();
            self.set(Record::Node(node));
        }
        for new in &change.placements {
            let group = after.groups[&new.group].clone();
            self.set(Record::Group(group));
        }
        let mut cluster = self.state.cluster.clone();
        cluster.ring_epoch += 1;
        self.set(Record::Cluster(cluster));
        Ok(epoch + 1)
    }

    pub(super) fn change_node(&mut self, change: &NodeChange) -> Result<u64> {
        let mut node = self.node(change.node)?;
        match (change.event(), node.state()) {
            (NodeEvent::Unreachable, NodeState::Up) => {
                node.set_state(NodeState::Down);
                node.down_since_ms = change.at_ms;
            }
            (NodeEvent::Unreachable, NodeState::Draining) if node.down_since_ms == 0 => {
                node.down_since_ms = change.at_ms;
            }
            (NodeEvent::Unreachable, _) if node.overdue => node.overdue = false,
            (NodeEvent::Reachable, NodeState::Down) => {
                node.set_state(NodeState::Up);
                node.clear_downtime();
            }
            (NodeEvent::Reachable, _) if node.down_since_ms > 0 && !node.failed => {
                node.clear_downtime()
            }
            (NodeEvent::Overdue, _) if node.down_since_ms > 0 => node.overdue = true,
            (NodeEvent::HintsDelivered, NodeState::Draining) => node.hints_delivered = true,
            (NodeEvent::Drain, NodeState::Joining | NodeState::Up | NodeState::Down) => {
                self.state.check_can_leave(&node, change.leaves_zone)?;
                node.set_state(NodeState::Draining);
            }
            (NodeEvent::MarkFailed, state) if !node.failed => {
                if state != NodeState::Draining {
                    self.state.check_can_leave(&node, change.leaves_zone)?;
                }
                node.set_state(NodeState::Draining);
                node.failed = true;
                node.down_since_ms = node.down_since_ms.max(1);
            }
            (NodeEvent::UndoDrain, NodeState::Draining) if !node.failed => {
                node.hints_delivered = false;
                let down = node.down_since_ms > 0;
                node.set_state(if down { NodeState::Down } else { NodeState::Up });
            }
            (NodeEvent::UndoDrain, NodeState::Draining) => {
                return reject(
                    MetaRejection::FailedPrecondition,
                    format!(
                        "node {} was marked failed, so its drain cannot be undone",
                        node.id
                    ),
                );
            }
            (NodeEvent::Remove, state) => {
                self.check_removable(&node, state)?;
                node.set_state(NodeState::Removed);
                node.tokens.clear();
                let mut cluster = self.state.cluster.clone();
                cluster.ring_epoch += 1;
                self.set(Record::Cluster(cluster));
            }
            _ => return Ok(node.id),
        }
        let id = node.id;
        self.set(Record::Node(node));
        Ok(id)
    }

    fn check_removable(&self, node: &Node, state: NodeState) -> Result<()> {
        if !matches!(state, NodeState::Draining | NodeState::Joining) {
            return reject(
                MetaRejection::FailedPrecondition,
                format!("node {} is not draining: drain it first", node.id),
            );
        }
        let holds = |g: &&GroupRecord| g.members.iter().chain(&g.target).any(|m| m.node == node.id);
        let groups = self.state.groups.values().filter(holds).count();
        if groups > 0 {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "node {} still holds {groups} replicas: wait until its drain has finished",
                    node.id
                ),
            );
        }
        if self.state.awaits_hints_of(node) {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "node {} may hold hints of a leaderless table: keep it running until it has delivered them",
                    node.id
                ),
            );
        }
        Ok(())
    }

    pub(super) fn configure(&mut self, new: &Configure) -> Result<u64> {
        let mut cluster = self.state.cluster.clone();
        if new.replication_factor > 0 {
            let rf = new.replication_factor as usize;
            let nodes = self.state.nodes.values();
            let node_count = nodes
                .filter(|n| matches!(n.state(), NodeState::Up | NodeState::Down))
                .count();
            if rf > kv_ring::MAX_REPLICAS
                || rf > node_count && rf > cluster.replication_factor as usize
            {
                return reject(
                    MetaRejection::FailedPrecondition,
                    format!("replication factor {rf} needs {rf} nodes, but there are {node_count}"),
                );
            }
            cluster.replication_factor = new.replication_factor;
        }
        cluster.settings.clone_from(&new.settings);
        if cluster != self.state.cluster {
            self.set(Record::Cluster(cluster));
        }
        Ok(0)
    }

    pub(super) fn set_targets(&mut self, change: &SetTargets) -> Result<u64> {
        let mut set = 0;
        for requested in &change.targets {
            let Some(group) = self.state.groups.get(&requested.group) else {
                continue;
            };
            let distinct: BTreeSet<u64> = requested.nodes.iter().copied().collect();
            if group.member_version != requested.member_version
                || group.valid_split().is_some()
                || distinct.len() != requested.nodes.len()
                || distinct.is_empty()
            {
                continue;
            }
            let mut group = group.clone();
            let mut cluster = self.state.cluster.clone();
            // Do not reuse the id of a learner outside the current target. Its move may have been
            // cancelled, and its node then ignores that id.
            let voters = group.members.iter().filter(|m| m.role() == Role::Voter);
            let known: Vec<Member> = voters.chain(&group.target).copied().collect();
            let target: Vec<Member> = requested
                .nodes
                .iter()
                .map(|&node| {
                    let replica = match known.iter().find(|m| m.node == node) {
                        Some(member) => member.replica,
                        None => {
                            let id = cluster.next_replica;
                            cluster.next_replica += u64::from(!active(Mutant::ReplicaIdReused));
                            id
                        }
                    };
                    Member {
                        node,
                        replica,
                        role: Role::Voter as i32,
                    }
                })
                .collect();
            let target = if matches_target(&group.members, &target) {
                Vec::new()
            } else {
                target
            };
            group.member_version += u64::from(group.is_leaderless() && group.target != target);
            group.target = target;
            set += 1;
            self.set(Record::Cluster(cluster));
            self.set(Record::Group(group));
        }
        Ok(set)
    }

    pub(super) fn apply_reports(&mut self, follow: &ApplyReports) -> Result<u64> {
        for report in &follow.groups {
            self.complete_split(report);
            let Some(group) = self.state.groups.get(&report.group) else {
                continue;
            };
            if report.range_version != group.range_version
                || !is_ahead(group, report)
                || report.members.is_empty()
            {
                continue;
            }
            let mut group = group.clone();
            update_members(&mut group, report);
            self.set(Record::Group(group));
        }
        Ok(0)
    }

    pub(super) fn acquire_restart_lock(&mut self, request: &AcquireRestartLock) -> Result<u64> {
        let node = self.node(request.restart_lock.node)?;
        let mut locks = self.state.cluster.restart_locks.clone();
        locks.retain(|lock| {
            let is_renewed =
                (lock.node, lock.incarnation) == (node.id, request.restart_lock.incarnation);
            let is_held =
                lock.expires_ms > request.now_ms || request.other_holders.contains(&lock.node);
            is_held && !is_renewed
        });
        // A command that was applied after the leader's check may have added a holder, or may have
        // put two holders into one group.
        let is_check_stale = request.revision != self.state.revision();
        if let Some(holder) = { locks.iter() }.find(|lock| is_check_stale || lock.node == node.id) {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "node {} holds the restart lock: {}",
                    holder.node, holder.reason
                ),
            );
        }
        if node.incarnation != request.restart_lock.incarnation {
            return reject(
                MetaRejection::Stale,
                format!(
                    "node {} has restarted in the meantime: its incarnation is now {}",
                    node.id, node.incarnation
                ),
            );
        }
        locks.push(request.restart_lock.clone());
        self.set_restart_locks(locks);
        Ok(node.id)
    }

    pub(super) fn release_restart_lock(&mut self, request: &ReleaseRestartLock) -> Result<u64> {
        let mut locks = self.state.cluster.restart_locks.clone();
        locks.retain(|lock| (lock.node, lock.incarnation) != (request.node, request.incarnation));
        self.set_restart_locks(locks);
        Ok(request.node)
    }

    fn set_restart_locks(&mut self, locks: Vec<RestartLock>) {
        let mut cluster = self.state.cluster.clone();
        if cluster.restart_locks != locks {
            cluster.restart_locks = locks;
            self.set(Record::Cluster(cluster));
        }
    }

    pub(super) fn raise_version(&mut self, version: u32) -> Result<u64> {
        let mut cluster = self.state.cluster.clone();
        if version > cluster.cluster_version + 1 {
            return reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "cluster versions cannot be skipped: raise the cluster to version {} first",
                    cluster.cluster_version + 1
                ),
            );
        }
        if version == cluster.cluster_version + 1 {
            self.check_version_supported(version)?;
            cluster.cluster_version = version;
            self.set(Record::Cluster(cluster));
        }
        Ok(u64::from(version))
    }

    /// Checks that every node that has ever started can write a version. A node that has not
    /// started holds no data, and is checked when it registers.
    fn check_version_supported(&self, version: u32) -> Result<()> {
        let is_too_old = |n: &&Node| {
            n.state() != NodeState::Removed
                && n.incarnation > 0
                && n.version_max.max(version::FIRST) < version
        };
        match self.state.nodes.values().find(is_too_old) {
            Some(node) => reject(
                MetaRejection::FailedPrecondition,
                format!(
                    "node {} can write version {} at most: upgrade or remove it first",
                    node.id,
                    node.version_max.max(version::FIRST)
                ),
            ),
            None => Ok(()),
        }
    }
}

/// Whether a report is newer than the group's record: it has a higher member version, or the change
/// that produced the recorded version has completed.
pub(super) fn is_ahead(group: &GroupRecord, report: &GroupReport) -> bool {
    let has_completed = || {
        !report.joint && !group.target.is_empty() && matches_target(&report.members, &group.target)
    };
    report.member_version > group.member_version
        || report.member_version == group.member_version && has_completed()
}

/// Updates a group's record from a newer report of its membership.
fn update_members(group: &mut GroupRecord, report: &GroupReport) {
    // A target is unreachable if it includes a replica that has left.
    let has_left = |m: &Member| !report.members.iter().any(|now| now.replica == m.replica);
    let includes_removed = group.target.iter().any(|wanted| {
        let was_member = || group.members.iter().any(|m| m.replica == wanted.replica);
        has_left(wanted) && (wanted.replica <= report.highest_replica || was_member())
    });
    // It is also unreachable if another replica already votes on one of its nodes, which the
    // metadata did not know at planning time. This holds even if the group has added the target
    // replica.
    let is_taken = group.target.iter().any(|wanted| {
        let mut voters = report.members.iter().filter(|m| m.role() == Role::Voter);
        voters.any(|voter| voter.node == wanted.node && voter.replica != wanted.replica)
    });
    if includes_removed || is_taken {
        group.target.clear();
    }
    group.members.clone_from(&report.members);
    group.member_version = report.member_version;
    // The split was planned for another membership, so the group no longer accepts it.
    if group.valid_split().is_none() {
        group.split = None;
    }
    if !report.joint && matches_target(&group.members, &group.target) {
        group.target.clear();
    }
}

/// Whether the members are exactly the target replicas, and all are voters.
fn matches_target(members: &[Member], target: &[Member]) -> bool {
    let voters: BTreeSet<u64> = target.iter().map(|m| m.replica).collect();
    members.len() == voters.len()
        && members
            .iter()
            .all(|m| m.role() == Role::Voter && voters.contains(&m.replica))
}

#[cfg(test)]
mod tests {
    use super::super::records::NodeState;
    use super::super::wire::{
        ApplyReports, Change, GroupTarget, MetaRejection, NodeChange, NodeEvent, Outcome, Register,
        ReserveNode,
    };
    use super::*;
    use crate::meta::fixtures::apply;

    fn cluster(nodes: u64) -> MetaState {
        let nodes = (1..=nodes).map(|id| Node {
            id,
            zone: format!("z{id}"),
            host: format!("h{id}"),
            weight: 1,
            tokens: vec![bytes::Bytes::copy_from_slice(&u128::from(id).to_be_bytes())],
            ..Default::default()
        });
        MetaState::bootstrap("c".into(), nodes.collect(), 1, 1)
    }

    fn register(state: &mut MetaState, node: u64, incarnation: u64, version_max: u32) -> Outcome {
        let start = Register {
            node,
            incarnation,
            nonce: incarnation,
            version_max,
            ..Register::default()
        };
        apply(state, Change::Register(start))
    }

    fn raise(state: &mut MetaState, version: u32) -> MetaRejection {
        apply(state, Change::RaiseVersion(version)).rejection()
    }

    #[test]
    fn rejects_a_description_that_makes_the_ring_invalid() {
        let mut state = cluster(3);
        for (host, weight) in [("", 1), ("h", u32::MAX)] {
            let node = Node {
                host: host.into(),
                weight,
                ..state.nodes[&1].clone()
            };
            let outcome = apply(&mut state, Change::DescribeNode(node));
            assert_eq!(outcome.rejection(), MetaRejection::Invalid);
        }
        assert!(state.ring().is_ok());
    }

    #[test]
    fn raises_the_version_once_all_nodes_support_it() {
        let mut state = cluster(3);
        for node in 1..=3 {
            register(&mut state, node, 1, 2);
        }
        register(&mut state, 3, 2, 0);
        let rejected = apply(&mut state, Change::RaiseVersion(2));
        assert_eq!(rejected.rejection(), MetaRejection::FailedPrecondition);
        assert!(rejected.message.contains("node 3 can write version 1"));
        // A node that is down still counts, because it may return with its old build.
        let silent = NodeChange {
            node: 3,
            event: NodeEvent::Unreachable as i32,
            at_ms: 1,
            leaves_zone: false,
        };
        apply(&mut state, Change::NodeChange(silent));
        assert_eq!(raise(&mut state, 2), MetaRejection::FailedPrecondition);
        register(&mut state, 3, 3, 2);
        assert_eq!(
            raise(&mut state, 3),
            MetaRejection::FailedPrecondition,
            "version 2 is skipped"
        );
        assert_eq!(raise(&mut state, 2), MetaRejection::None);
        assert_eq!(state.cluster.cluster_version, 2);
        assert_eq!(
            raise(&mut state, 2),
            MetaRejection::None,
            "the command is idempotent"
        );
        assert_eq!(raise(&mut state, 1), MetaRejection::None);
        assert_eq!(
            state.cluster.cluster_version, 2,
            "the version never decreases"
        );
    }

    #[test]
    fn removed_and_unstarted_nodes_do_not_block_a_version() {
        let mut state = cluster(3);
        for node in 1..=3 {
            register(&mut state, node, 1, 1 + u32::from(node < 3));
        }
        assert_eq!(raise(&mut state, 2), MetaRejection::FailedPrecondition);
        let mut gone = state.nodes[&3].clone();
        gone.set_state(NodeState::Removed);
        let row = Record::Node(gone);
        let taken = state.put_row(&row.key().encode(), Some(row.encode()));
        assert!(taken.is_ok());
        let name = "c-4".to_owned();
        let reserved = apply(&mut state, Change::ReserveNode(ReserveNode { name })).value;
        assert_eq!(raise(&mut state, 2), MetaRejection::None);
        let rejected = register(&mut state, reserved, 1, 1);
        assert_eq!(rejected.rejection(), MetaRejection::OldBuild);
        assert!(rejected.message.contains("can write version 1 at most"));
        assert_eq!(state.nodes[&reserved].incarnation, 0);
        assert_eq!(
            register(&mut state, 1, 2, 0).rejection(),
            MetaRejection::OldBuild
        );
        assert_eq!(
            register(&mut state, 1, 2, 2).rejection(),
            MetaRejection::None
        );
    }

    fn change(state: &mut MetaState, node: u64, event: NodeEvent, leaves_zone: bool) -> Outcome {
        let change = NodeChange {
            node,
            event: event as i32,
            at_ms: 1,
            leaves_zone,
        };
        apply(state, Change::NodeChange(change))
    }

    #[test]
    fn failed_node_rejoins_only_to_restore_a_quorum() {
        let mut state = cluster(5);
        state.cluster.replication_factor = 3;
        for node in 1..=5 {
            register(&mut state, node, 1, 1);
        }
        let member = |node| Member {
            node,
            replica: node,
            role: Role::Voter as i32,
        };
        for (id, nodes) in [(10, [1, 2, 3]), (11, [1, 4, 5])] {
            let members = nodes.map(member).to_vec();
            let group = GroupRecord {
                id,
                members,
                ..Default::default()
            };
            state.groups.insert(id, group);
        }
        for node in [4, 5] {
            change(&mut state, node, NodeEvent::Unreachable, false);
            let lost = change(&mut state, node, NodeEvent::MarkFailed, true);
            assert_eq!(lost.rejection(), MetaRejection::None, "{}", lost.message);
        }
        assert_eq!(
            register(&mut state, 4, 2, 1).rejection(),
            MetaRejection::None
        );
        assert_eq!(
            (state.nodes[&4].failed, state.nodes[&4].state()),
            (false, NodeState::Draining),
            "the node keeps draining"
        );
        // Two of three replicas are back, so the third can be rebuilt.
        let rejected = register(&mut state, 5, 2, 1);
        assert_eq!(rejected.rejection(), MetaRejection::UnknownNode);
        change(&mut state, 4, NodeEvent::Unreachable, false);
        assert_eq!(
            register(&mut state, 5, 2, 1).rejection(),
            MetaRejection::None
        );
    }

    #[test]
    fn draining_the_last_node_of_a_zone_requires_leaves_zone() {
        let mut state = cluster(3);
        state.cluster.replication_factor = 2;
        for node in 1..=3 {
            register(&mut state, node, 1, 1);
        }
        // Replicas need not share a zone while two zones remain.
        assert_eq!(
            change(&mut state, 3, NodeEvent::Drain, false).rejection(),
            MetaRejection::None
        );
        change(&mut state, 3, NodeEvent::UndoDrain, false);
        state.nodes.get_mut(&2).unwrap().zone = "z1".into();
        let rejected = change(&mut state, 3, NodeEvent::Drain, false);
        assert!(rejected.message.contains("add a node in zone z3 first"));
        assert_eq!(
            change(&mut state, 3, NodeEvent::Drain, true).rejection(),
            MetaRejection::None
        );
        change(&mut state, 3, NodeEvent::UndoDrain, false);
        // A node without tokens, such as one with a mistyped zone, holds no data yet.
        state.nodes.get_mut(&3).unwrap().tokens.clear();
        assert_eq!(
            change(&mut state, 3, NodeEvent::Drain, false).rejection(),
            MetaRejection::None
        );
    }

    #[test]
    fn drops_an_unreachable_target() {
        let member = |node, replica| Member {
            node,
            replica,
            role: Role::Voter as i32,
        };
        let planned = |target: Vec<Member>| GroupRecord {
            id: 5,
            members: vec![member(1, 11), member(2, 12), member(3, 13)],
            member_version: 1,
            target,
            ..Default::default()
        };
        let report = GroupReport {
            group: 5,
            members: vec![member(1, 11), member(2, 12), member(4, 14)],
            member_version: 4,
            ..Default::default()
        };
        let mut late = planned(vec![member(1, 11), member(2, 12), member(4, 15)]);
        update_members(&mut late, &report);
        assert_eq!((late.target, late.member_version), (vec![], 4));
        // The leader has already added the replica as a learner, but can never promote it.
        let mut stuck = planned(vec![member(1, 11), member(2, 12), member(4, 15)]);
        let mut both = report.clone();
        both.members.push(Member {
            role: Role::Learner as i32,
            ..member(4, 15)
        });
        update_members(&mut stuck, &both);
        assert_eq!(stuck.target, vec![]);
        let elsewhere = vec![member(1, 11), member(4, 14), member(5, 15)];
        let mut good = planned(elsewhere.clone());
        update_members(&mut good, &report);
        assert_eq!(good.target, elsewhere);
        // Replica 15 was added and removed between two reports.
        let gone = GroupReport {
            member_version: 6,
            highest_replica: 15,
            ..report
        };
        update_members(&mut good, &gone);
        assert_eq!(good.target, vec![]);
    }

    #[test]
    fn clears_the_target_after_the_joint_configuration() {
        let mut state = cluster(2);
        let mut group = state.groups[&1].clone();
        let member = |replica| Member {
            node: replica,
            replica,
            role: Role::Voter as i32,
        };
        group.target = vec![member(1), member(2)];
        state.groups.insert(1, group.clone());
        // A newly elected leader treats any unapplied entry as a possible membership change.
        let first = GroupReport {
            group: 1,
            range_version: group.range_version,
            member_version: group.member_version + 1,
            members: group.target.clone(),
            joint: true,
            ..Default::default()
        };
        let over = GroupReport {
            joint: false,
            ..first.clone()
        };
        for (report, left) in [(first, 2), (over.clone(), 0)] {
            assert!(state.is_newer_report(&report));
            let groups = vec![report];
            apply(&mut state, Change::ApplyReports(ApplyReports { groups }));
            assert_eq!(state.groups[&1].target.len(), left);
        }
        assert!(!state.is_newer_report(&over));
    }

    #[test]
    fn does_not_reuse_the_id_of_a_cancelled_learner() {
        let mut state = cluster(4);
        let mut group = state.groups[&1].clone();
        let cancelled = state.cluster.next_replica - 1;
        group.target.clear();
        group.members = vec![
            Member {
                node: 1,
                replica: 1,
                role: Role::Voter as i32,
            },
            Member {
                node: 4,
                replica: cancelled,
                role: Role::Learner as i32,
            },
        ];
        let change = SetTargets {
            targets: vec![GroupTarget {
                group: 1,
                member_version: group.member_version,
                nodes: vec![1, 4],
            }],
        };
        state.groups.insert(1, group);
        apply(&mut state, Change::SetTargets(change));
        let wanted: Vec<u64> = state.groups[&1].target.iter().map(|m| m.replica).collect();
        assert_eq!(wanted, [1, cancelled + 1]);
    }

    #[test]
    fn unreported_version_defaults_to_the_first() {
        let mut state = cluster(1);
        register(&mut state, 1, 1, 0);
        assert_eq!(state.nodes[&1].version_max, 1);
        assert_eq!(raise(&mut state, 2), MetaRejection::FailedPrecondition);
    }

    #[cfg(feature = "next")]
    #[test]
    fn writes_new_fields_only_after_the_version_is_raised() {
        use crate::ids::RequestId;
        use crate::meta::wire::MetaRequest;

        let mut state = cluster(1);
        register(&mut state, 1, 1, 2);
        let signed = |state: &mut MetaState, number| {
            let request = MetaRequest {
                id: RequestId { origin: 9, number },
                proposed_by: 7,
                change: Some(Change::ReserveNode(ReserveNode {
                    name: format!("c-{number}"),
                })),
                ..Default::default()
            };
            state.apply(&request);
            state.cluster.changed_by
        };
        assert_eq!(signed(&mut state, 10), 0);
        assert_eq!(raise(&mut state, 2), MetaRejection::None);
        assert_eq!(signed(&mut state, 11), 7);
    }
}
