//! Finds the metadata leader, and sends it changes until they have an outcome.

use std::collections::BTreeSet;

use super::MetadataClient;
use crate::context::Context;
use crate::context::io::{Fatal, Lane, MetaError, Output};
use crate::context::outbox::Outbox;
use crate::ids::{GroupId, NodeId, RequestId};
use crate::meta::View;
use crate::meta::wire::{Change, MetaRejection, MetaRequest, MetaResponse, Outcome, Register};
use crate::time::Now;
use crate::version::NEWEST;
use crate::wire::{PeerMessage, Target};

/// The maximum number of metadata changes that a reactor may have in flight.
const META_PENDING_MAX: usize = 1024;
/// A metadata replica is considered stale once it has not heard from its leader for this long, in
/// µs.
const META_SILENT_US: u64 = 2_000_000;
/// A node reports that the metadata has no leader after it has known none for this long, in µs.
/// This outlasts an election, and a watcher's search for a replica that responds.
const LEADER_LOST_US: u64 = 10_000_000;
/// The known leader is in doubt after this long without a confirmation, in µs. A watcher gets one
/// per second.
const LEADER_SILENT_US: u64 = 1_500_000;
const META_RETRY_US: u64 = 200_000;
const META_TIMEOUT_US: u64 = 1_000_000;
/// The largest change of the metadata, in bytes. It must fit into one frame and one log entry.
const CHANGE_BYTES_MAX: usize = 8 << 20;

/// Who gets the outcome of a change, and under which token.
#[derive(Clone, Copy, Debug)]
enum Recipient {
    None,
    Runtime(u64),
    Regions(u64),
}

/// A metadata change that this reactor has requested and that has no outcome yet.
#[derive(Debug)]
pub(super) struct PendingMetaRequest {
    recipient: Recipient,
    request: MetaRequest,
    deadline_us: u64,
    next_at: u64,
    tries: u32,
}

impl MetadataClient {
    /// Requests a metadata change. If `token` is set, an [`Output::MetaResponse`] reports the
    /// outcome.
    pub fn request_change(
        &mut self,
        cx: &mut Context,
        token: Option<u64>,
        change: Change,
        deadline_us: u64,
    ) {
        let recipient = token.map_or(Recipient::None, Recipient::Runtime);
        self.request(cx, recipient, change, deadline_us);
    }

    /// Like [`Self::request_change`], but adds the outcome to [`Self::region_outcomes`].
    pub fn request_for_regions(
        &mut self,
        cx: &mut Context,
        token: u64,
        change: Change,
        deadline_us: u64,
    ) {
        self.request(cx, Recipient::Regions(token), change, deadline_us);
    }

    fn deliver(&mut self, outbox: &mut Outbox, to: Recipient, result: Result<Outcome, MetaError>) {
        match to {
            Recipient::None => {}
            Recipient::Runtime(token) => outbox.push(Output::MetaResponse { token, result }),
            Recipient::Regions(token) => self.region_outcomes.push_back((token, result)),
        }
    }

    fn request(
        &mut self,
        cx: &mut Context,
        recipient: Recipient,
        change: Change,
        deadline_us: u64,
    ) {
        if self.pending.len() >= META_PENDING_MAX {
            return self.deliver(&mut cx.outbox, recipient, Err(MetaError::Unavailable));
        }
        let bytes = change.encoded_len();
        if bytes > CHANGE_BYTES_MAX {
            let outcome = Outcome {
                rejection: MetaRejection::Invalid as i32,
                message: format!(
                    "the metadata change has {bytes} bytes, but the limit is {CHANGE_BYTES_MAX}; \
                     split it into several smaller changes"
                ),
                ..Default::default()
            };
            return self.deliver(&mut cx.outbox, recipient, Ok(outcome));
        }
        let id = cx.request_id();
        let request = MetaRequest {
            id,
            reply_reactor: cx.config.reactor,
            change: Some(change),
            ..Default::default()
        };
        self.pending.insert(
            id,
            PendingMetaRequest {
                recipient,
                request,
                deadline_us,
                next_at: 0,
                tries: self.expired_tries,
            },
        );
        self.send_request(cx, id);
    }

    fn send_request(&mut self, cx: &mut Context, id: RequestId) {
        let target = self.target(cx, self.pending.get(&id).map_or(0, |p| p.tries));
        let now = cx.now.mono_us;
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        pending.tries = pending.tries.wrapping_add(1);
        pending.next_at = now + META_TIMEOUT_US;
        let is_registration = matches!(pending.request.change, Some(Change::Register(_)));
        if is_registration && target.is_some_and(|to| !cx.is_confirmed_by(to)) {
            // The next tick tries again, with this node or with another one.
            pending.next_at = now;
            return;
        }
        let request = pending.request.clone();
        if let Some(to) = target {
            cx.send(
                to,
                Target::Group(GroupId::META),
                Lane::Small,
                PeerMessage::MetaRequest(request),
            );
        }
    }

    pub fn on_response(&mut self, cx: &mut Context, reply: MetaResponse) {
        let Some(pending) = self.pending.get_mut(&reply.id) else {
            return;
        };
        let rejection = reply.outcome.rejection();
        if rejection == MetaRejection::NotLeader {
            let leader = Some(NodeId(reply.leader)).filter(|n| n.0 > 0);
            let is_new_leader = leader.is_some() && leader != self.leader_hint;
            pending.next_at = if is_new_leader {
                0
            } else {
                cx.now.mono_us + META_RETRY_US
            };
            self.leader_hint = leader;
            if is_new_leader {
                self.send_request(cx, reply.id);
            }
            return;
        }
        let done = self.pending.remove(&reply.id).expect("it was found above");
        self.expired_tries = 0;
        if let Some(Change::Register(_)) = done.request.change {
            self.registering = false;
            match rejection {
                MetaRejection::RolledBack => cx.outbox.push(Output::Fatal(Fatal::DiskRolledBack(
                    reply.outcome.message.clone(),
                ))),
                MetaRejection::UnknownNode => cx
                    .outbox
                    .outputs
                    .push(Output::Fatal(Fatal::Removed(reply.outcome.message.clone()))),
                MetaRejection::OldBuild => cx.outbox.push(Output::Fatal(Fatal::OldBuild(
                    reply.outcome.message.clone(),
                ))),
                _ => {}
            }
        }
        self.deliver(&mut cx.outbox, done.recipient, Ok(reply.outcome));
    }

    /// Fails the requests whose deadline has passed, and resends those that are due.
    pub fn retry_requests(&mut self, cx: &mut Context) {
        let now = cx.now.mono_us;
        let expired: Vec<_> = self
            .pending
            .iter()
            .filter(|(_, p)| p.deadline_us <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in expired {
            let Some(pending) = self.pending.remove(&id) else {
                continue;
            };
            self.expired_tries = pending.tries;
            if matches!(pending.request.change, Some(Change::Register(_))) {
                self.registering = false;
            }
            self.deliver(
                &mut cx.outbox,
                pending.recipient,
                Err(MetaError::Unavailable),
            );
        }
        let due: Vec<_> = self
            .pending
            .iter()
            .filter(|(_, p)| p.next_at <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.send_request(cx, id);
        }
    }

    /// Registers this start of the node, unless that is done or in progress.
    pub fn register(&mut self, cx: &mut Context) {
        if !cx.registration.is_complete
            && !self.registering
            && (cx.view.state.is_loaded() || !cx.config.seeds.is_empty())
        {
            self.registering = true;
            let (node, incarnation, nonce) =
                (cx.config.node.0, cx.config.incarnation, cx.config.nonce);
            let deadline = cx.now.mono_us + 5 * META_TIMEOUT_US;
            self.request_change(
                cx,
                None,
                Change::Register(Register {
                    node,
                    incarnation,
                    nonce,
                    version_max: NEWEST,
                    replicas_max: cx.config.replicas_max,
                    damage: cx.config.health.damage().unwrap_or_default().to_owned(),
                }),
                deadline,
            );
        }
    }

    /// The node to which a metadata request is sent: the presumed leader, but on every third
    /// attempt one of the other candidates in turn.
    pub(super) fn target(&self, cx: &Context, tries: u32) -> Option<NodeId> {
        let me = cx.config.node;
        // Reactor 0 hosts the node's metadata replica, if there is one. While that replica is
        // stale, asking this node is pointless, even if it was the leader once.
        let is_stale = cx.config.reactor == 0 && !has_live_metadata_replica(cx);
        // Peers respond to the probes of a node only after its first registration.
        let is_unreachable =
            |node: &NodeId| cx.registration.is_complete && cx.health.unreachable.contains(node);
        let may_respond = |node: &NodeId| (*node != me || !is_stale) && !is_unreachable(node);
        let hint = self.leader_hint.filter(may_respond);
        let rotation = match hint {
            Some(leader) if tries % 3 != 2 => return Some(leader),
            Some(_) => tries / 3,
            None => tries,
        };
        let mut known = cx.view.meta_replicas();
        // All voters of a stored view may have been replaced since.
        if known.is_empty() || !cx.registration.is_complete {
            known.extend(&cx.config.seeds);
        }
        let mut known: Vec<NodeId> = known.into_iter().collect();
        if known.iter().any(may_respond) {
            known.retain(may_respond);
        }
        // Different nodes start with different candidates.
        let rotation = rotation as usize + me.0 as usize;
        (!known.is_empty()).then(|| known[rotation % known.len()])
    }

    /// The metadata leader according to the local replica, or else the hint. A late response from a
    /// node that knew no leader clears the hint, and that must not make a leader forget itself. A
    /// stale replica may name an old leader forever, so the hint goes first then.
    pub fn meta_leader(&self, cx: &Context) -> Option<NodeId> {
        let here = cx.replicas.get(&GroupId::META);
        let known = here.and_then(|replica| replica.group.leader());
        let known = known.map(|(_, node)| node);
        if has_live_metadata_replica(cx) {
            known
        } else {
            self.leader_hint.or(known)
        }
    }

    /// Records that the metadata has a leader now.
    pub fn note_leader(&mut self, now: Now) {
        self.leader_known_at_us = now.mono_us;
    }

    /// Whether the metadata has had no known leader for `LEADER_LOST_US`.
    pub fn lacks_leader(&self, cx: &Context) -> bool {
        !has_live_metadata_replica(cx) && cx.now.mono_us >= self.leader_known_at_us + LEADER_LOST_US
    }

    /// Whether no replica has named a leader lately. Only reactor 0 can tell.
    pub fn is_leader_silent(&self, cx: &Context) -> bool {
        !has_live_metadata_replica(cx)
            && cx.now.mono_us >= self.leader_known_at_us + LEADER_SILENT_US
    }

    /// The nodes that get the reports about partitions: the metadata leader, or all candidates
    /// while it is in doubt.
    pub fn report_receivers(&self, view: &View) -> BTreeSet<NodeId> {
        match view.meta_leader {
            Some(leader) if !view.is_meta_leader_silent => [leader].into(),
            _ => self.leader_candidates(view),
        }
    }

    /// The nodes that may lead the metadata. The hint is included because a leader that is not yet
    /// in the metadata group's record learns of that membership change only from its own report.
    pub fn leader_candidates(&self, view: &View) -> BTreeSet<NodeId> {
        let mut listeners = view.meta_replicas();
        listeners.extend(self.leader_hint);
        listeners
    }
}

/// Whether views come from a local metadata replica. A replica that hears from no leader may
/// have been removed from the group, and would never be notified. A follower whose disk has stalled
/// applies nothing.
pub fn has_live_metadata_replica(cx: &Context) -> bool {
    cx.replicas.get(&GroupId::META).is_some_and(|r| {
        cx.now.mono_us
            < r.group
                .last_leader_contact(cx.now)
                .saturating_add(META_SILENT_US)
            && r.group.leader().is_some()
            && (r.group.is_leader() || !cx.health.is_stalled())
            && r.metadata().is_some_and(|m| m.state.is_loaded())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::fixtures::config;
    use crate::time::Now;

    #[test]
    fn requests_with_short_deadlines_move_on_from_a_silent_leader() {
        let mut cx = Context::new(config(), Now::default());
        (cx.config.reactor, cx.config.seeds) = (1, vec![NodeId(2), NodeId(3), NodeId(4)]);
        let mut client = MetadataClient {
            leader_hint: Some(NodeId(2)),
            ..MetadataClient::default()
        };
        for _ in 0..9 {
            let deadline_us = cx.now.mono_us + META_TIMEOUT_US;
            client.request_change(&mut cx, None, Change::Barrier(true), deadline_us);
            cx.now.mono_us = deadline_us;
            client.retry_requests(&mut cx);
        }
        let receiver = |output: &Output| match output {
            Output::Send { to, .. } => Some(to.0),
            _ => None,
        };
        let asked: BTreeSet<u64> = cx.outbox.outputs.iter().filter_map(receiver).collect();
        assert_eq!(asked, BTreeSet::from([2, 3, 4]));
    }
}
