//! Group membership: moves led groups towards their target replicas, reports to the metadata
//! leader, and destroys removed replicas.

use std::collections::BTreeSet;

use super::Reactor;
use super::changefeed::backfill_reports;
use super::io::{Lane, Output};
use super::ready::Replica;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::records::Member;
use crate::meta::wire::{GroupReport, NodeReport};
use crate::partition::Partition;
use crate::partition::command::{replica_key, replica_ranges};
use crate::scheduler::membership::{can_add_learner, context, highest_replica, members};
use crate::scheduler::step::{Step, next_step};
use crate::store::{Batch, Keyspace};
use crate::wire::{PeerMessage, Target};

/// A report ends with the group that reaches this size, in bytes. The report of one group contains
/// up to six keys, so the number of groups says little about the size.
const REPORT_BYTES: usize = 256 << 10;

/// Divides the groups among reports. There is always one, because a report is also a heartbeat.
fn report_pages(groups: &[GroupReport]) -> Vec<&[GroupReport]> {
    let (mut pages, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, group) in groups.iter().enumerate() {
        if bytes >= REPORT_BYTES {
            pages.push(&groups[start..at]);
            (start, bytes) = (at, 0);
        }
        bytes += prost::Message::encoded_len(group);
    }
    pages.push(&groups[start..]);
    pages
}

impl Reactor {
    /// Takes the next step towards the target replicas in each group that this reactor leads.
    pub(super) fn drive_members(&mut self) {
        let view = self.view.clone();
        for id in &view.moving {
            if self.leads(*id) {
                self.drive_group_members(*id);
            }
        }
    }

    fn drive_group_members(&mut self, id: GroupId) {
        let Some(record) = self.view.state.groups.get(&id.0) else {
            return;
        };
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let now = self.now;
        let member_version = replica.state().member_version;
        // A split that is pending for the current epoch goes first, if it is possible.
        let split = record.split.as_ref();
        let splits = |partition: &Partition| split.is_some_and(|split| partition.can_split(split));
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
        {
            return;
        }
        let conf = group.log().conf_state().clone();
        let close = |replica: ReplicaId| group.is_caught_up(replica, now);
        let can_add_learner = |member: &Member| addable.contains(&member.replica);
        match next_step(&conf, &record.target, group.replica, can_add_learner, close) {
            Step::Wait => return,
            Step::TransferLeader(among) => match group.best_successor_among(&among, now) {
                Some(to) => group.transfer_leader(to),
                None => return,
            },
            Step::Change(change) => {
                // If the proposal is dropped, the next tick tries again.
                if group
                    .propose_conf_change(context(&record.target), change)
                    .is_some()
                {
                    self.counts.member_changes += 1;
                }
            }
        }
        self.dirty.insert(id);
    }

    /// Destroys the replicas that were removed from their groups.
    pub(super) fn destroy_removed_replicas(&mut self) {
        if !self.registered {
            return;
        }
        let view = self.view.clone();
        let removed: Vec<GroupId> = self
            .replicas
            .iter()
            .filter(|(id, replica)| {
                let Some(record) = view.group(**id) else {
                    return false;
                };
                let replica_id = replica.group.replica.0;
                let named = record.members.iter().chain(&record.target);
                // A leader may contact its learner before the view lists it. A view that predates
                // the replica id says nothing about that replica.
                replica_id < view.state.cluster.next_replica
                    && record.member_version >= replica.state().member_version
                    && !replica.group.is_installing()
                    && named.clone().count() > 0
                    && !named.clone().any(|m| m.replica == replica_id)
            })
            .map(|(id, _)| *id)
            .collect();
        let leftover_states: Vec<GroupId> = self
            .leftover_states
            .iter()
            .filter(|(id, state)| {
                view.group(**id).is_some_and(|record| {
                    let mut named = record.members.iter().chain(&record.target);
                    record.member_version >= state.member_version
                        && !named.any(|m| m.replica == state.replica)
                })
            })
            .map(|(id, _)| *id)
            .collect();
        for id in leftover_states {
            self.delete_leftover_state(id);
        }
        for id in removed {
            if self.is_needed_for_split_replay(id) {
                continue;
            }
            self.counts.replicas_removed += 1;
            self.destroy_replica(id);
        }
    }

    /// Deletes what an interrupted removal left in the engine.
    pub(super) fn delete_leftover_state(&mut self, id: GroupId) {
        let Some(state) = self.leftover_states.remove(&id) else {
            return;
        };
        let mut batch = Batch::default();
        if state.applied_index > 0 {
            replica_ranges(&state)
                .into_iter()
                .for_each(|range| batch.delete_range(range));
        }
        batch.delete(Keyspace::State, replica_key(id, ReplicaId(state.replica)));
        self.out.push(Output::Write(batch));
        self.queue_range_release(ReplicaId(state.replica));
    }

    /// Reports to the metadata leader that this node is alive, with the state of the groups that
    /// this reactor leads.
    pub(super) fn report(&mut self) {
        if !self.registered {
            return;
        }
        let led = self.replicas.values().filter(|r| r.group.is_leader());
        let groups: Vec<GroupReport> = led.map(|r| self.report_of(r)).collect();
        for group in &groups {
            self.note_heat_reported(GroupId(group.group));
        }
        for page in report_pages(&groups) {
            self.send_report(page);
        }
    }

    /// Immediately reports the state of one group that this reactor leads.
    pub(super) fn report_group(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get(&id).filter(|_| self.registered) else {
            return;
        };
        let report = self.report_of(replica);
        self.send_report(&[report]);
    }

    /// The nodes that may lead the metadata. The hint is included because a leader that is not yet
    /// in the metadata group's record learns of that membership change only from its own report.
    pub(super) fn meta_leader_candidates(&self) -> BTreeSet<NodeId> {
        let mut listeners = self.view.meta_replicas();
        listeners.extend(self.meta_hint);
        listeners
    }

    fn report_of(&self, replica: &Replica) -> GroupReport {
        let (group, state) = (&replica.group, replica.state());
        let members = members(state);
        let (moved_bytes, moving_bytes) = self.senders.moved_bytes(group.id);
        let healthy = members
            .iter()
            .map(|m| m.replica)
            .filter(|id| group.is_caught_up(ReplicaId(*id), self.now))
            .collect();
        GroupReport {
            group: group.id.0,
            range_version: state.range_version,
            member_version: state.member_version,
            members,
            joint: group.is_changing_membership(),
            healthy,
            start: state.start.clone(),
            end: state.end.clone(),
            term: group.term(),
            bytes: self.sizes.bytes(group.id),
            measured: self.sizes.knows(group.id),
            moved_bytes,
            moving_bytes,
            heat: self.heat_of(group.id),
            highest_replica: highest_replica(state),
            backfills: replica.partition().map_or_else(Vec::new, backfill_reports),
        }
    }

    /// Sends to every node that may lead the metadata, so the report arrives even if the leader is
    /// not known here.
    fn send_report(&mut self, groups: &[GroupReport]) {
        let low_space = self.low_space_backoff.is_in_effect(self.now.mono_us);
        for to in self.meta_leader_candidates() {
            let report = NodeReport {
                node: self.config.node.0,
                incarnation: self.config.incarnation,
                reactor: self.config.reactor,
                reactors: self.config.reactors,
                groups: groups.to_vec(),
                cpu_us: self.cpu_us,
                evicts_leaders: self.is_shutting_down
                    || self.admission.reject_writes
                    || self.admission.clock_ahead,
                low_space,
                full: low_space && self.full_disk_backoff.is_in_effect(self.now.mono_us),
                #[cfg(feature = "next")]
                version: self.written(crate::version::Feature::ReportedVersion),
                ..Default::default()
            };
            self.send(
                to,
                Target::Group(GroupId::META),
                Lane::Small,
                PeerMessage::NodeReport(report),
            );
        }
    }

    /// The cluster version that this reactor writes, or 0 if `feature` may not be written yet.
    #[cfg(feature = "next")]
    fn written(&self, feature: crate::version::Feature) -> u32 {
        match self.view.may_write(feature) {
            true => self.version,
            false => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_divided_by_size() {
        assert_eq!(report_pages(&[]), [&[]]);
        let group = GroupReport {
            start: vec![0; REPORT_BYTES / 4].into(),
            ..Default::default()
        };
        let groups = vec![group; 9];
        let sizes: Vec<usize> = report_pages(&groups).iter().map(|p| p.len()).collect();
        assert_eq!(sizes, [4, 4, 1]);
    }
}
