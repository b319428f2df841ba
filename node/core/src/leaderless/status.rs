//! What a reactor reports about its leaderless replicas: to the metadata leader, and in metrics.

use std::collections::BTreeMap;

use super::Leaderless;
use super::replica::is_first_member;
use crate::context::Context;
use crate::context::io::Lane;
use crate::ids::GroupId;
use crate::meta::capacity::ReplicaCounts;
use crate::meta::leaderless::leaf_start;
use crate::meta::records::{GroupRecord, TableState};
use crate::meta::wire::{BeginSplit, Change, NodeReport, ReplicaReport};
use crate::meta_client::MetadataClient;
use crate::scheduler::split_size::SplitSize;
use crate::time::HlcTimestamp;
use crate::wire::{PeerMessage, Target};

/// The maximum number of replicas in one report.
const REPLICAS_PER_REPORT: usize = 4096;
/// The timeout of a split request, in µs.
const SPLIT_TIMEOUT_US: u64 = 1_000_000;

/// The counters of one reactor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The requests that did not reach their quorum before their deadline.
    pub failures: u64,
    /// The writes that reached their quorum only with hints.
    pub sloppy_writes: u64,
    /// The rows that reads have written back.
    pub read_repairs: u64,
    /// The rows that anti-entropy has changed in local replicas.
    pub repaired_rows: u64,
    /// The size of the messages of this reactor's anti-entropy, in both directions, in bytes.
    pub repair_bytes: u64,
}

/// The state of one reactor's leaderless replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub counts: Counts,
    /// The number of rows with the siblings of more than one write.
    pub conflicts: u64,
    pub hint_bytes: u64,
    /// The age of the oldest horizon, in ms.
    pub horizon_age_ms: u64,
}

impl Leaderless {
    pub(crate) fn status(&self, cx: &Context) -> Status {
        let mut status = Status {
            counts: self.shared.counts,
            hint_bytes: self.replicas.hints().map(|(_, bytes)| bytes).sum(),
            ..Status::default()
        };
        for group in self.background.groups() {
            let table = cx.view.state.tables.get(&group.table);
            let Some((replica, table)) = self.replicas.of(group).zip(table) else {
                continue;
            };
            status.conflicts += u64::from(replica.tree.root().conflicts);
            if group.replica_on(cx.config.node).is_some() && !table.is_loading() {
                let since_ms = HlcTimestamp(replica.state.horizon).wall_ms();
                let age_ms = cx
                    .now
                    .wall_ms
                    .saturating_sub(since_ms.max(table.created_ms));
                status.horizon_age_ms = status.horizon_age_ms.max(age_ms);
            }
        }
        status
    }

    /// The partitions whose local replicas serve requests.
    pub(crate) fn serving(&self) -> impl Iterator<Item = &GroupRecord> {
        let groups = self.background.groups().map(|group| &**group);
        groups.filter(|group| self.replicas.of(group).is_some())
    }

    /// Reports the replicas to the metadata leader. Unless `is_due`, it does so only while one of
    /// their tables is being created.
    pub(super) fn report(&self, cx: &mut Context, meta_client: &MetadataClient, is_due: bool) {
        let (me, view) = (cx.config.node, cx.view.clone());
        let is_new = |table: &u64| {
            let table = view.state.tables.get(table);
            table.is_some_and(|it| it.leaderless.is_some() && it.state() == TableState::Creating)
        };
        if !is_due && !view.pending_tables.iter().any(is_new) {
            return;
        }
        let reports = self.background.groups().filter_map(|group| {
            let replica = group
                .replica_on(me)
                .or_else(|| group.target_replica_on(me))?;
            Some(ReplicaReport {
                group: group.id,
                replica: replica.0,
                bytes: self.replicas.of(group)?.tree.root().stored_bytes(),
                scrub_pass: cx.leaderless_scrub_pass,
            })
        });
        let reports: Vec<ReplicaReport> = reports.collect();
        let pages = reports.chunks(REPLICAS_PER_REPORT).map(|page| {
            let groups = page.iter().map(|report| report.group);
            let is_of_new = |id: &u64| view.group(GroupId(*id)).is_some_and(|it| is_new(&it.table));
            NodeReport {
                leads: groups.filter(is_of_new).collect(),
                replicas: page.to_vec(),
                ..NodeReport::default()
            }
        });
        // A request that began before the drain may still store a hint.
        let is_hintless = self.replicas.hints().next().is_none() && self.replicas.in_flight() == 0;
        let is_awaited = view
            .node(me)
            .is_some_and(|it| view.state.awaits_hints_of(it));
        let hints = (is_awaited && is_hintless).then(|| NodeReport {
            hintless_node: me.0,
            hintless_revision: view.revision(),
            reactor: cx.config.reactor,
            reactors: cx.config.reactors,
            ..NodeReport::default()
        });
        for report in pages.chain(hints) {
            for to in meta_client.report_receivers(&cx.view) {
                let report = PeerMessage::NodeReport(report.clone());
                cx.send(to, Target::Group(GroupId::META), Lane::Small, report);
            }
        }
    }

    /// Requests the split of one partition that is too large, by the rules for all partitions.
    pub(super) fn request_split(&self, cx: &mut Context, meta_client: &mut MetadataClient) {
        let view = cx.view.clone();
        let (state, size) = (&view.state, SplitSize::of(&view.state));
        if state
            .cluster
            .settings
            .as_ref()
            .is_some_and(|it| it.split_paused)
        {
            return;
        }
        let mut partitions: BTreeMap<u64, usize> = BTreeMap::new();
        for group in view.leaderless.iter() {
            *partitions.entry(group.table).or_default() += 1;
        }
        let mut counts = None;
        let split = self.background.groups().find_map(|group| {
            let tree = &self.replicas.of(group)?.tree;
            let bytes = tree.root().stored_bytes();
            if bytes <= size.bytes(*partitions.get(&group.table)?)
                || !group.target.is_empty()
                || !is_first_member(cx, group)
            {
                return None;
            }
            let counts = counts.get_or_insert_with(|| ReplicaCounts::of(state));
            (bytes > size.bytes_max || counts.allows_early_split(state, group)).then_some(
                BeginSplit {
                    group: group.id,
                    at: leaf_start(group.table, tree.middle()?),
                    range_version: group.range_version,
                    member_version: group.member_version,
                    ..BeginSplit::default()
                },
            )
        });
        if let Some(split) = split {
            let deadline_us = cx.now.mono_us + SPLIT_TIMEOUT_US;
            meta_client.request_change(cx, None, Change::BeginSplit(split), deadline_us);
        }
    }
}
