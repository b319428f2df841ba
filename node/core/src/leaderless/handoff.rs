//! Delivers the hints of one partition to its members.
//!
//! Invariant: a hint is deleted only after all members of one epoch have merged it. No hint is
//! delivered during a move, because a replica that is being filled has no horizon yet that would
//! reject the hint's obsolete versions.

use std::sync::Arc;

use bytes::Bytes;

use super::gateway::Shared;
use super::peers::{call_on, event, nodes_of};
use super::repair::{may_begin_page, scan};
use crate::admission::background::Work;
use crate::context::Context;
use crate::context::io::Lane;
use crate::events::{Event, Kind, Reason};
use crate::ids::{NodeId, RequestId};
use crate::meta::records::GroupRecord;
use crate::time::Now;
use crate::wire::quorum::{CallId, ReplicaCall, ReplicaResponse, RowList};

/// A handoff ends if a step takes longer than this, in µs. The next one starts over.
const TIMEOUT_US: u64 = 2_000_000;

#[derive(Debug)]
enum Stage {
    Scan,
    /// The members are merging these hints.
    Deliver(RowList),
    Delete,
    /// Waits for the background scheduler.
    Pause,
}

/// One pass over the hints of a partition.
#[derive(Debug)]
pub struct Handoff {
    pub id: RequestId,
    group: Arc<GroupRecord>,
    /// The nodes that get the hints. If a member is missing, the hints are kept.
    receivers: Vec<NodeId>,
    stage: Stage,
    step: u32,
    awaited: Vec<NodeId>,
    /// The start of the next page, or `None` after the last one.
    next: Option<Bytes>,
    /// The end of the step, in monotonic µs.
    until_us: u64,
    /// The number of hints that all members have merged.
    delivered: usize,
    /// Whether the receivers have merged every page.
    pub is_complete: bool,
}

/// The replicas of a partition that are likely to respond.
pub fn reachable(cx: &Context, shared: &Shared, group: &GroupRecord) -> Vec<NodeId> {
    let new = nodes_of(&group.target).filter(|node| group.replica_on(*node).is_none());
    let nodes = nodes_of(&group.members).chain(new);
    nodes
        .filter(|it| !shared.liveness.is_down(cx, *it))
        .collect()
}

impl Handoff {
    pub fn start(cx: &mut Context, group: Arc<GroupRecord>, receivers: Vec<NodeId>) -> Handoff {
        let mut handoff = Handoff {
            id: cx.request_id(),
            next: Some(group.start.clone()),
            group,
            receivers,
            stage: Stage::Scan,
            step: 0,
            awaited: Vec::new(),
            until_us: 0,
            delivered: 0,
            is_complete: false,
        };
        handoff.next_page(cx);
        handoff
    }

    /// Ends a pause if the scheduler allows that. Returns whether the handoff is still running.
    pub fn tick(&mut self, cx: &mut Context) -> bool {
        if matches!(self.stage, Stage::Pause) {
            self.next_page(cx);
        }
        matches!(self.stage, Stage::Pause) || self.has_page_in_flight(cx.now)
    }

    pub fn has_page_in_flight(&self, now: Now) -> bool {
        !matches!(self.stage, Stage::Pause) && now.mono_us < self.until_us
    }

    fn ask(&mut self, cx: &mut Context, stage: Stage, nodes: Vec<NodeId>, request: &ReplicaCall) {
        (self.stage, self.step) = (stage, self.step + 1);
        self.until_us = cx.now.mono_us + TIMEOUT_US;
        let id = CallId {
            operation: self.id,
            step: self.step,
        };
        for node in &nodes {
            call_on(cx, Lane::Bulk, *node, &self.group, id, request.clone());
        }
        self.awaited = nodes;
    }

    fn next_page(&mut self, cx: &mut Context) {
        let Some(start) = self.next.take().filter(|it| *it < self.group.end) else {
            if self.delivered > 0 {
                let (kind, me) = (Kind::HintsDelivered, cx.config.node);
                let event = event(&cx.view, kind, Reason::Completed, &self.group, me);
                let detail = Some(format!("items: {}", self.delivered));
                cx.emit(Event { detail, ..event });
            }
            (self.until_us, self.is_complete) = (0, true);
            return;
        };
        if !may_begin_page(cx, Work::Handoff, &self.group) {
            (self.stage, self.next) = (Stage::Pause, Some(start));
            return;
        }
        let request = ReplicaCall::ScanHints(scan(&cx.config, start, self.group.end.clone()));
        self.ask(cx, Stage::Scan, vec![cx.config.node], &request);
    }

    pub fn on_response(&mut self, cx: &mut Context, from: NodeId, response: ReplicaResponse) {
        if response.call.step != self.step || !self.awaited.contains(&from) {
            return;
        }
        if response.rejection.is_some() {
            self.until_us = 0;
            return;
        }
        self.awaited.retain(|node| *node != from);
        if !self.awaited.is_empty() {
            return;
        }
        let has_all = nodes_of(&self.group.members).all(|it| self.receivers.contains(&it));
        match std::mem::replace(&mut self.stage, Stage::Scan) {
            Stage::Scan if !response.rows.is_empty() => {
                self.next = response.last.map(|last| [&last[..], &[0]].concat().into());
                let rows = RowList {
                    rows: response.rows,
                };
                let request = ReplicaCall::Merge(rows.clone());
                self.ask(cx, Stage::Deliver(rows), self.receivers.clone(), &request);
            }
            Stage::Deliver(rows) if has_all => {
                self.delivered += rows.rows.len();
                let request = ReplicaCall::DeleteHints(rows);
                self.ask(cx, Stage::Delete, vec![cx.config.node], &request);
            }
            Stage::Scan | Stage::Deliver(_) | Stage::Delete | Stage::Pause => self.next_page(cx),
        }
    }
}
