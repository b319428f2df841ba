//! Keeps clients away from global tables after an outage of this region, until the peers have
//! delivered the writes that it has missed.
//!
//! ```text
//!                     ┌── another node's gate is open
//!   start ─► closed ──┼── metadata leader: each peer has delivered, or is unreachable ──► open
//!              ▲      └── the timeout has passed                                           │
//!              └────────────── the region has not worked for `OUTAGE_US` ◄─────────────────┘
//! ```
//! Each node has a [gate](crate::health::RegionGate), which its reactor 0 extends while the region
//! works. Nothing is stored: the region has had an outage exactly if no node's gate is open.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Operation, RequestClass};
use crate::context::Context;
use crate::context::io::Lane;
use crate::events::{Event, Kind, Reason};
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::meta::records::{GroupRecord, Table};
use crate::meta::regions::{GateLease, GlobalTable};
use crate::meta_client::MetadataClient;
use crate::wire::{Forward, PeerMessage, Target};

/// An interruption of this length is an outage, in µs. It outlasts an election.
const OUTAGE_US: u64 = 5_000_000;
/// A peer is no longer awaited once its heartbeats have failed for this long, in µs.
const UNREACHABLE_US: u64 = 5_000_000;

/// What the heartbeats to a peer have shown during a wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Delivery {
    #[default]
    Pending,
    Failing {
        since_us: u64,
    },
    Unreachable,
    Complete,
}

/// A node's wait since the region has begun to work again.
#[derive(Debug)]
struct Wait {
    /// Identifies this return of the region to its peers. It is never 0.
    id: u64,
    since_us: u64,
    /// By peer. Only the metadata leader has any.
    deliveries: BTreeMap<String, Delivery>,
    is_logged: bool,
}

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    wait: Option<Wait>,
    /// When this node last knew a metadata leader, in monotonic µs.
    led_at_us: u64,
}

impl CatchUp {
    /// Extends, inherits or opens the node's gate. Call it on reactor 0.
    pub fn tick(&mut self, cx: &mut Context, meta_client: &MetadataClient) {
        let (state, now_us) = (cx.view.state.clone(), cx.now.mono_us);
        if state.is_loaded() && state.regions.name.is_empty() {
            return;
        }
        let health = cx.config.health.clone();
        let gate = &health.region_gate;
        // The peers' backlogs have grown in another outage, so their responses no longer count.
        if now_us >= self.led_at_us + OUTAGE_US {
            self.wait = None;
        }
        let has_leader = !meta_client.is_leader_silent(cx);
        if has_leader {
            self.led_at_us = now_us;
        }
        let is_disabled = state.regions.catch_up_max_us() == 0;
        if gate.is_open(now_us) {
            self.wait = None;
            if has_leader || is_disabled || has_majority(cx) {
                gate.open_until(now_us + OUTAGE_US);
            }
            return;
        }
        // Before its registration, the node may have an old view.
        if has_leader && cx.registration.is_complete {
            self.wait.get_or_insert_with(|| Wait {
                id: cx.config.nonce.wrapping_add(now_us).max(1),
                since_us: now_us,
                deliveries: BTreeMap::new(),
                is_logged: false,
            });
        }
        if self.wait.as_mut().is_some_and(|wait| wait.is_over(cx)) || is_disabled {
            self.wait = None;
            gate.open_until(now_us + OUTAGE_US);
        } else {
            ask_other_nodes(cx);
        }
    }

    /// The id for the heartbeats, or 0 if this node does not wait.
    pub fn return_id(&self) -> u64 {
        self.wait.as_ref().map_or(0, |wait| wait.id)
    }

    /// Whether the gate is closed until this peer has delivered its backlog.
    pub fn awaits(&self, state: &MetaState, region: &str) -> bool {
        let wait = self.wait.as_ref();
        wait.is_some_and(|wait| wait.awaited(state).any(|name| name == region))
    }

    /// Notes the result of a heartbeat: the return for which the peer has delivered its backlog, or
    /// `None` if it has failed.
    pub fn on_heartbeat(&mut self, region: &str, delivered: Option<u64>, now_us: u64) {
        let Some(wait) = &mut self.wait else {
            return;
        };
        let delivery = wait.deliveries.entry(region.to_owned()).or_default();
        *delivery = match (*delivery, delivered) {
            (Delivery::Complete, _) => Delivery::Complete,
            (_, Some(id)) if id == wait.id => Delivery::Complete,
            (_, Some(_)) => Delivery::Pending,
            (Delivery::Pending, None) => Delivery::Failing { since_us: now_us },
            (Delivery::Failing { since_us }, None) if now_us >= since_us + UNREACHABLE_US => {
                Delivery::Unreachable
            }
            (unchanged, None) => unchanged,
        };
    }
}

impl Wait {
    /// Returns the peers that share a table, and may still deliver.
    fn awaited<'a>(&'a self, state: &'a MetaState) -> impl Iterator<Item = &'a str> {
        let peers = state.regions.peers.iter().map(|peer| &peer.name[..]);
        peers.filter(move |region| {
            let delivery = self.deliveries.get(*region);
            let mut globals = state.tables.values().filter_map(Table::live_global);
            !matches!(delivery, Some(Delivery::Complete | Delivery::Unreachable))
                && globals.any(|global| global.peer_in(region).is_some())
        })
    }

    /// Decides whether the gate opens, and logs the wait if this node leads the metadata.
    fn is_over(&mut self, cx: &mut Context) -> bool {
        let state = cx.view.state.clone();
        let has_expired = cx.now.mono_us - self.since_us >= state.regions.catch_up_max_us();
        if !cx.replicas.leads(GroupId::META) {
            self.deliveries.clear();
            // The timeout is the leader's to decide, but elections must not prolong it for ever.
            let limit_us = state.regions.catch_up_max_us().saturating_add(OUTAGE_US);
            return cx.now.mono_us - self.since_us >= limit_us;
        }
        let awaited = self.awaited(&state).collect::<Vec<_>>().join(", ");
        let is_over = awaited.is_empty() || has_expired;
        let is_unreachable = |(_, delivery): &(_, &Delivery)| **delivery == Delivery::Unreachable;
        let unreachable = self.deliveries.iter().filter(is_unreachable);
        let unreachable: Vec<&str> = unreachable.map(|(name, _)| &name[..]).collect();
        let (kind, reason, regions) = match (self.is_logged, is_over) {
            (false, false) => (Kind::CatchUpStarted, Reason::Outage, awaited),
            (true, true) if !awaited.is_empty() => (Kind::CatchUpEnded, Reason::Timeout, awaited),
            (true, true) if unreachable.is_empty() => {
                (Kind::CatchUpEnded, Reason::Completed, awaited)
            }
            (true, true) => {
                let regions = unreachable.join(", ");
                (Kind::CatchUpEnded, Reason::Unreachable, regions)
            }
            _ => return is_over,
        };
        self.is_logged = true;
        cx.emit(Event {
            detail: Some(regions).filter(|regions| !regions.is_empty()),
            ..Event::new(kind, reason)
        });
        is_over
    }
}

/// Whether a partition must not evaluate a client's write yet. The router has admitted the write,
/// but maybe before the outage, or with a view in which the table is not global.
///
/// An expiry needs no gate, because it loses to every write that this region has missed.
pub(crate) fn is_behind_gate(cx: &Context, group: GroupId, forward: &Forward) -> bool {
    let replica = cx.replicas.get(&group);
    let regions = replica.and_then(|replica| replica.state().regions.as_ref());
    let is_from_client = || {
        let caller = forward.caller.as_ref();
        caller.is_none_or(|caller| caller.class() == RequestClass::Foreground)
    };
    regions.is_some_and(|regions| !regions.peers.is_empty())
        && !cx.config.health.region_gate.is_open(cx.now.mono_us)
        && matches!(forward.operation, Some(Operation::Write(_) | Operation::Prepare(_)))
        && is_from_client()
        // A follower still names its leader.
        && cx.replicas.leads(group)
}

/// Whether this node may exchange rows with other regions. A start may follow a rollback, and only
/// its registration tells the region's history of it. But a gate that a node has inherited shows
/// that the region has kept running.
pub(super) fn may_replicate(cx: &Context) -> bool {
    let is_disabled = cx.view.state.regions.catch_up_max_us() == 0;
    let gate = &cx.config.health.region_gate;
    cx.registration.is_complete || !is_disabled && gate.is_open(cx.now.mono_us)
}

/// Whether this node reaches a majority of some partition of a global table. That partition serves
/// clients and accepts the rows of peers, even without the metadata.
fn has_majority(cx: &Context) -> bool {
    let state = &cx.view.state;
    let is_shared = |table: &&Table| table.live_global().is_some_and(GlobalTable::has_peers);
    let is_reached = |group: &GroupRecord| {
        let nodes = group.members.iter().map(|member| NodeId(member.node));
        let reached = nodes.filter(|node| !cx.health.unreachable.contains(node));
        2 * reached.count() > group.members.len()
    };
    let tables = state.tables.values().filter(is_shared);
    let mut groups = tables.flat_map(|table| state.groups_of(table.id));
    groups.any(is_reached)
}

/// Asks the replicas of the metadata, and one further node in turn, whether their gates are open.
fn ask_other_nodes(cx: &mut Context) {
    let nodes = &cx.view.state.nodes;
    let mut asked: BTreeSet<NodeId> = cx.view.meta_replicas();
    match nodes.keys().nth(cx.ticks as usize % nodes.len().max(1)) {
        Some(node) => asked.extend(Some(NodeId(*node)).filter(|id| !cx.view.is_removed(*id))),
        None => asked.extend(&cx.config.seeds),
    }
    asked.remove(&cx.config.node);
    let request = GateLease {
        nonce: cx.config.nonce,
        asked_at_us: cx.now.mono_us,
        left_us: 0,
    };
    for to in asked {
        let request = PeerMessage::GateRequest(request);
        cx.send(to, Target::Group(GroupId::META), Lane::Small, request);
    }
}

pub(crate) fn on_gate_request(cx: &mut Context, from: NodeId, request: GateLease) {
    let left_us = cx.config.health.region_gate.left_us(cx.now.mono_us);
    if left_us > 0 {
        let response = PeerMessage::GateResponse(GateLease { left_us, ..request });
        cx.send(from, Target::Group(GroupId::META), Lane::Small, response);
    }
}

/// Inherits another node's gate. The time counts from the request, so a late response opens
/// nothing, and nodes cannot keep each other's gates open during an outage.
pub(crate) fn on_gate_response(cx: &Context, response: GateLease) {
    if response.nonce == cx.config.nonce {
        let until_us = response.asked_at_us.min(cx.now.mono_us) + response.left_us.min(OUTAGE_US);
        cx.config.health.region_gate.open_until(until_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::Member;
    use crate::meta::regions::{MemberState, TableMember};
    use crate::reactor::fixtures::config;
    use crate::time::{Now, TICK_US};

    /// A node without a metadata leader, whose one global table is on the nodes 1 to 3.
    fn without_metadata(unreachable: &[u64]) -> Context {
        let member = |id| TableMember {
            id,
            state: MemberState::Active as i32,
            ..Default::default()
        };
        let table = Table {
            id: 7,
            global: Some(Box::new(GlobalTable {
                members: vec![member(0), member(1)],
                ..Default::default()
            })),
            ..Default::default()
        };
        let replica = |node| Member {
            node,
            ..Default::default()
        };
        let group = GroupRecord {
            id: 5,
            table: 7,
            members: [1, 2, 3].map(replica).into(),
            ..Default::default()
        };
        let mut state = MetaState::default();
        std::sync::Arc::make_mut(&mut state.regions).name = "east".into();
        state.tables.insert(7, table);
        // This partition never has a majority.
        let lost = GroupRecord {
            id: 6,
            start: vec![1].into(),
            members: [1, 8, 9].map(replica).into(),
            ..group.clone()
        };
        state.groups.insert(5, group);
        state.groups.insert(6, lost);
        let mut cx = Context::new(config(), Now::default());
        cx.now.mono_us = 100 * OUTAGE_US;
        cx.view = cx.view.next(state, None).into();
        let health = std::sync::Arc::make_mut(&mut cx.health);
        health.unreachable = unreachable.iter().copied().map(NodeId).collect();
        health.unreachable.extend([8, 9].map(NodeId));
        cx
    }

    /// Ticks for twice the length of an outage, and returns whether the table is served then.
    fn serves_later(cx: &mut Context) -> bool {
        let mut catch_up = CatchUp::default();
        for _ in 0..2 * OUTAGE_US / TICK_US {
            cx.now.mono_us += TICK_US;
            catch_up.tick(cx, &MetadataClient::default());
        }
        let gate = &cx.config.health.region_gate;
        assert!(!gate.blocks(&cx.view.state, 8, cx.now.mono_us));
        !gate.blocks(&cx.view.state, 7, cx.now.mono_us)
    }

    #[test]
    fn without_the_metadata_only_a_fresh_lease_and_a_majority_keep_the_gate_open() {
        assert!(!serves_later(&mut without_metadata(&[])));
        for (unreachable, age_us, is_earlier_start, serves) in [
            (&[3][..], 0, false, true),
            (&[2, 3], 0, false, false),
            (&[], OUTAGE_US, false, false),
            (&[], 0, true, false),
        ] {
            let cx = &mut without_metadata(unreachable);
            let response = GateLease {
                nonce: cx.config.nonce ^ u64::from(is_earlier_start),
                asked_at_us: cx.now.mono_us - age_us,
                left_us: u64::MAX,
            };
            on_gate_response(cx, response);
            assert_eq!(serves_later(cx), serves, "{unreachable:?} {response:?}");
        }
    }
}
