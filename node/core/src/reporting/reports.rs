//! The periodic reports about the node and the groups that it leads, and the reports about tables
//! that are being created or updated.

use std::collections::BTreeSet;

use super::Reporter;
use crate::admission::volume::Purpose;
use crate::changefeed::checkpoints::ready_consumers;
use crate::changefeed::index::backfill::backfill_reports;
use crate::context::Context;
use crate::context::io::Lane;
use crate::context::replicas::Replica;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::records::TableState;
use crate::meta::wire::{ConsumerReport, DiskMark, GroupReport, NodeReport};
use crate::meta::{MetaState, View};
use crate::meta_client::MetadataClient;
use crate::partition::membership::{highest_replica, members};
use crate::replica::snapshot::Snapshots;
use crate::wire::{PeerMessage, Target};

/// Partitions in one report about tables that are being created or updated.
const PARTITIONS_PER_REPORT: usize = 1024;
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

impl Reporter {
    /// Returns whether the view names another metadata leader than in the last tick. That leader
    /// cannot schedule before it has the reports.
    pub fn follow_meta_leader(&mut self, view: &View) -> bool {
        std::mem::replace(&mut self.meta_leader, view.meta_leader) != view.meta_leader
    }

    /// Reports to every node that may lead the metadata that this node is alive, so that no leader
    /// takes it for down. Only the known leader gets the state of the groups that this reactor
    /// leads.
    pub fn report(
        &mut self,
        cx: &mut Context,
        snapshots: &Snapshots,
        meta_client: &MetadataClient,
        mut marks: Vec<DiskMark>,
    ) {
        if !cx.registration.is_complete {
            return;
        }
        let ids = [&GroupId::META]
            .into_iter()
            .chain(cx.due.tick_sets.led.keys());
        let replicas = ids.filter_map(|id| cx.replicas.get(id));
        let led = replicas.filter(|r| r.group.is_leader());
        let groups: Vec<GroupReport> = led.map(|r| self.report_of(cx, snapshots, r)).collect();
        for group in &groups {
            self.note_heat_reported(GroupId(group.group));
        }
        let others =
            &meta_client.leader_candidates(&cx.view) - &meta_client.report_receivers(&cx.view);
        self.send_report_to(cx, others, &[], &marks);
        for page in report_pages(&groups) {
            self.send_report(cx, meta_client, page, &std::mem::take(&mut marks));
        }
    }

    /// Reports the moving groups whose membership is ahead of their record, so that the scheduler
    /// can reuse their slots without waiting for the next periodic report.
    pub fn report_moves(
        &mut self,
        cx: &mut Context,
        snapshots: &Snapshots,
        meta_client: &MetadataClient,
    ) {
        let ahead = cx.view.moving.iter().filter_map(|id| {
            let replica = cx.replicas.get(id).filter(|r| r.group.is_leader())?;
            let is_ahead = replica.state().member_version > cx.view.group(*id)?.member_version;
            is_ahead.then(|| self.report_of(cx, snapshots, replica))
        });
        let groups: Vec<GroupReport> = ahead.collect();
        if cx.registration.is_complete && !groups.is_empty() {
            for page in report_pages(&groups) {
                self.send_report(cx, meta_client, page, &[]);
            }
        }
    }

    /// Immediately reports the state of one group that this reactor leads.
    pub fn report_group(
        &mut self,
        cx: &mut Context,
        snapshots: &Snapshots,
        meta_client: &MetadataClient,
        id: GroupId,
    ) {
        let Some(replica) = cx.replicas.get(&id).filter(|_| cx.registration.is_complete) else {
            return;
        };
        let report = self.report_of(cx, snapshots, replica);
        self.send_report(cx, meta_client, &[report], &[]);
    }

    fn report_of(&self, cx: &Context, snapshots: &Snapshots, replica: &Replica) -> GroupReport {
        let (group, state) = (&replica.group, replica.state());
        let members = members(state);
        let (moved_bytes, moving_bytes) = snapshots.senders.moved_bytes(group.id);
        let healthy = members
            .iter()
            .map(|m| m.replica)
            .filter(|id| group.is_caught_up(ReplicaId(*id), cx.now))
            .collect();
        let is_running = |it: &_| cx.view.state.running_scrub().map(|s| s.pass) == Some(*it);
        let mut scrub = state.scrub.clone().filter(|it| is_running(&it.pass));
        if let Some(cursor) = scrub.as_mut().and_then(|it| it.cursor.as_mut()) {
            cursor.key.clear();
        }
        GroupReport {
            scrub,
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
            heat: self.heat_of(cx, group.id),
            highest_replica: highest_replica(state),
            backfills: replica.partition().map_or_else(Vec::new, backfill_reports),
        }
    }

    fn send_report(
        &mut self,
        cx: &mut Context,
        meta_client: &MetadataClient,
        groups: &[GroupReport],
        marks: &[DiskMark],
    ) {
        let receivers = meta_client.report_receivers(&cx.view);
        self.send_report_to(cx, receivers, groups, marks);
    }

    fn send_report_to(
        &mut self,
        cx: &mut Context,
        receivers: BTreeSet<NodeId>,
        groups: &[GroupReport],
        marks: &[DiskMark],
    ) {
        let (volume, now_us) = (&cx.config.admission.volume, cx.now.mono_us);
        let low_space = cx.admission.low_space_backoff.is_in_effect(now_us)
            || volume.has_refused(Purpose::Growth, now_us);
        let full = low_space && cx.admission.full_disk_backoff.is_in_effect(now_us)
            || volume.has_refused(Purpose::Repair, now_us);
        let is_avoided = cx.health.avoided.contains(&cx.config.node);
        let node = cx.view.node(cx.config.node);
        let is_news = cx.config.reactor == 0 && node.is_some_and(|node| node.damage.is_none());
        let damage = cx.health.damage.clone().filter(|_| is_news);
        for to in receivers {
            let report = NodeReport {
                damage: damage.as_deref().unwrap_or_default().to_owned(),
                node: cx.config.node.0,
                incarnation: cx.config.incarnation,
                reactor: cx.config.reactor,
                reactors: cx.config.reactors,
                groups: groups.to_vec(),
                marks: marks.to_vec(),
                cpu_us: self.cpu_us,
                cores: self.cores,
                busy_us: cx.counts.busy_us,
                evicts_leaders: cx.is_shutting_down
                    || cx.admission.state.reject_writes
                    || is_avoided,
                is_unhealthy: cx.health.counts_as_down(),
                broken_links: cx.health.broken_links.iter().map(|peer| peer.0).collect(),
                low_space,
                full,
                #[cfg(feature = "next")]
                version: written(cx, crate::version::Feature::ReportedVersion),
                ..Default::default()
            };
            cx.send(
                to,
                Target::Group(GroupId::META),
                Lane::Small,
                PeerMessage::NodeReport(report),
            );
        }
    }
}

/// The cluster version that this reactor writes, or 0 if `feature` may not be written yet.
#[cfg(feature = "next")]
fn written(cx: &Context, feature: crate::version::Feature) -> u32 {
    if cx.view.may_write(feature) {
        cx.outbox.version
    } else {
        0
    }
}

/// Reports to the metadata leader which partitions of new tables are led here, and which new
/// change log consumers are ready.
pub fn report_pending_tables(cx: &mut Context, meta_client: &MetadataClient) {
    let pending = cx.view.pending_tables.iter();
    let leads: Vec<u64> = pending
        .filter_map(|table| cx.view.state.tables.get(table))
        .filter(|t| matches!(t.state(), TableState::Creating))
        .flat_map(|t| {
            let indexes = t.indexes.iter().filter(|index| !index.local);
            indexes.map(|index| index.id).chain([t.id])
        })
        .flat_map(|keyspace| cx.view.state.groups_of(keyspace))
        .map(|g| g.id)
        .filter(|id| {
            cx.replicas
                .get(&GroupId(*id))
                .and_then(Replica::partition)
                .is_some_and(|p| p.is_serving())
        })
        .collect();
    let consumers = ready_consumers(cx);
    send_readiness(cx, meta_client, leads, consumers);
}

/// Reports the leaderless tables whose replicas on this node will never serve again, because
/// `stored`, the view on the disk, has their deletion.
pub fn report_stored_deletions(cx: &mut Context, meta_client: &MetadataClient, stored: &MetaState) {
    let pending = cx.view.pending_tables.iter();
    let tables = pending.filter_map(|id| stored.tables.get(id));
    let deleted = tables.filter(|table| table.leaderless.is_some() && table.is_closed());
    let report = NodeReport {
        stored_deletions: deleted.map(|table| table.id).collect(),
        ..Default::default()
    };
    if !report.stored_deletions.is_empty() {
        send_to_candidates(cx, meta_client, &report);
    }
}

pub fn report_new_leader(cx: &mut Context, meta_client: &MetadataClient, id: GroupId) {
    let pending = cx
        .view
        .group(id)
        .and_then(|g| cx.view.state.table_of_keyspace(g.table))
        .is_some_and(|t| t.state() == TableState::Creating);
    if pending {
        send_readiness(cx, meta_client, vec![id.0], Vec::new());
    }
}

fn send_readiness(
    cx: &mut Context,
    meta_client: &MetadataClient,
    leads: Vec<u64>,
    consumers: Vec<ConsumerReport>,
) {
    let leads = leads.chunks(PARTITIONS_PER_REPORT).map(|leads| NodeReport {
        leads: leads.to_vec(),
        ..Default::default()
    });
    let consumers = consumers
        .chunks(PARTITIONS_PER_REPORT)
        .map(|consumers| NodeReport {
            consumers: consumers.to_vec(),
            ..Default::default()
        });
    for report in leads.chain(consumers) {
        send_to_candidates(cx, meta_client, &report);
    }
}

/// Sends to every node that may lead the metadata, so the report arrives even if the leader is
/// not known here.
fn send_to_candidates(cx: &mut Context, meta_client: &MetadataClient, report: &NodeReport) {
    for to in meta_client.leader_candidates(&cx.view) {
        let report = PeerMessage::NodeReport(report.clone());
        cx.send(to, Target::Group(GroupId::META), Lane::Small, report);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::context::io::Output;
    use crate::meta::records::{GroupRecord, Member};
    use crate::meta::{MetaState, View};
    use crate::reactor::fixtures;
    use crate::wire::{self, Frame};

    /// Removes the outputs, and returns the reports among them with their receivers.
    fn take_reports(cx: &mut Context) -> Vec<(NodeId, NodeReport)> {
        let mut reports = Vec::new();
        for output in std::mem::take(&mut cx.outbox.outputs) {
            if let Output::Send { to, frame, .. } = output
                && let Ok(Frame::Message(kind)) = wire::decode(&frame, |_| true)
                && let PeerMessage::NodeReport(report) = kind
            {
                reports.push((to, report));
            }
        }
        reports
    }

    #[test]
    fn only_a_confirmed_leader_gets_the_groups() {
        let mut state = MetaState::default();
        let voter = |node| Member {
            node,
            ..Default::default()
        };
        let metadata = GroupRecord {
            id: GroupId::META.0,
            members: [2, 3, 4].map(voter).into(),
            ..Default::default()
        };
        state.groups.insert(metadata.id, metadata);
        let view = View::default().next(state, None);
        let mut reactor = fixtures::sole_leader_of(5..7);
        // Returns the number of groups that each of the voters gets.
        let mut report = |leader: Option<u64>, is_silent| {
            let cx = &mut reactor.cx;
            cx.view = Arc::new(view.with_meta_leader(leader.map(NodeId), is_silent));
            // Only the call with a silent leader repeats the previous leader.
            assert_eq!(reactor.reporter.follow_meta_leader(&cx.view), !is_silent);
            let (snapshots, meta_client) = (&reactor.snapshots, &reactor.meta_client);
            reactor.reporter.report(cx, snapshots, meta_client, vec![]);
            let mut groups = [None; 3];
            for (to, report) in take_reports(cx) {
                groups[to.0 as usize - 2] = Some(report.groups.len());
            }
            groups
        };
        assert_eq!(report(Some(3), false), [0, 2, 0].map(Some));
        assert_eq!(report(Some(3), true), [Some(2); 3]);
        assert_eq!(report(Some(4), false), [0, 0, 2].map(Some));
        assert_eq!(report(None, false), [Some(2); 3]);
    }

    #[test]
    fn an_avoided_node_asks_the_scheduler_for_no_leaders() {
        let mut reactor = fixtures::sole_leader_of(5..6);
        let (cx, reporter) = (&mut reactor.cx, &mut reactor.reporter);
        for (avoided, expected) in [(2, false), (1, true)] {
            Arc::make_mut(&mut cx.health).avoided = [NodeId(avoided)].into();
            reporter.send_report_to(cx, [NodeId(3)].into(), &[], &[]);
            assert_eq!(take_reports(cx)[0].1.evicts_leaders, expected);
        }
    }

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
