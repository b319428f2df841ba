//! Tests of one round on node 1, with scripted responses.

use super::*;
use crate::leaderless::replica::TreeLeaf;
use crate::meta::records::Member;
use crate::meta::state::{table_end, table_start};
use crate::meta::{MetaState, View};
use crate::reactor::fixtures::config;
use crate::scheduler::fixtures::cluster;
use crate::time::Now;

const TABLE: u64 = 1;

struct Harness {
    cx: Context,
    shared: Shared,
    replica: LocalReplica,
    round: Round,
}

fn members(nodes: &[u64]) -> Vec<Member> {
    let member = |node: &u64| Member {
        node: *node,
        replica: 10 + node,
        ..Member::default()
    };
    nodes.iter().map(member).collect()
}

fn registered_cluster() -> MetaState {
    let mut state = cluster(3);
    for node in 1..=3 {
        state.nodes.get_mut(&node).unwrap().incarnation = 1;
    }
    state
}

impl Harness {
    fn start(replica: LocalReplica, nodes: &[u64], target: &[u64]) -> Harness {
        Harness::start_in(registered_cluster(), replica, nodes, target)
    }

    fn start_in(state: MetaState, replica: LocalReplica, nodes: &[u64], target: &[u64]) -> Harness {
        let mut cx = Context::new(config(), Now::default());
        cx.view = Arc::new(View::default().next(state, None));
        let group = Arc::new(GroupRecord {
            id: 7,
            root: 7,
            table: TABLE,
            start: table_start(TABLE),
            end: table_end(TABLE),
            members: members(nodes),
            target: members(target),
            ..GroupRecord::default()
        });
        let mut shared = Shared::default();
        let mut env = Env {
            cx: &mut cx,
            shared: &mut shared,
            replica: &replica,
        };
        let round = Round::start(&mut env, group, Memory::default());
        Harness {
            cx,
            shared,
            replica,
            round,
        }
    }

    /// Responds to the request in flight, which must belong to `stage`.
    fn respond(&mut self, stage: Stage, hashes: Vec<u64>, watermarks: Option<Watermarks>) {
        assert_eq!(self.round.stage, stage);
        let response = ReplicaResponse {
            call: CallId {
                operation: self.round.id,
                step: self.round.step,
            },
            hashes,
            watermarks,
            ..ReplicaResponse::default()
        };
        let mut env = Env {
            cx: &mut self.cx,
            shared: &mut self.shared,
            replica: &self.replica,
        };
        let from = self.round.request.0;
        self.round.on_response(&mut env, from, response);
    }

    fn has_stopped(&self) -> bool {
        let mut outputs = self.cx.outbox.outputs.iter();
        outputs.any(|it| matches!(it, Output::Fatal(Fatal::DiskRolledBack(_))))
    }
}

const SOURCE: Watermarks = Watermarks {
    clock: 30,
    pulled: 20,
    horizon: 10,
};

#[test]
fn a_member_behind_the_horizon_stops_its_node() {
    for (pulled, stops) in [(9, true), (10, false)] {
        let mut replica = LocalReplica::default();
        replica.state.pulled = pulled;
        let mut harness = Harness::start(replica, &[1, 2], &[]);
        harness.respond(Stage::Promise, vec![0], None);
        harness.respond(Stage::Promise, vec![0], Some(SOURCE));
        assert_eq!(harness.has_stopped(), stops);
    }
}

/// The other members may advance their horizons up to the source's `pulled`.
#[test]
fn a_new_replica_adopts_all_watermarks_of_its_source() {
    let mut harness = Harness::start(LocalReplica::default(), &[2, 3], &[1, 3]);
    harness.respond(Stage::Promise, vec![0], Some(SOURCE));
    assert!(!harness.has_stopped());
    assert_eq!(harness.round.request.1, ReplicaCall::Advance(SOURCE));
}

#[test]
fn a_new_replica_does_not_wait_for_a_node_that_has_never_registered() {
    let mut state = registered_cluster();
    state.nodes.get_mut(&2).unwrap().incarnation = 0;
    let harness = Harness::start_in(state, LocalReplica::default(), &[2, 3], &[1, 3]);
    assert_eq!(harness.round.sources, [NodeId(3)]);
}

#[test]
fn a_large_leaf_is_read_only_if_it_differs_in_every_sample() {
    let mut replica = LocalReplica::default();
    for number in [3, 5] {
        let leaf = TreeLeaf {
            hash: 1,
            bytes: 64 << 20,
            ..TreeLeaf::default()
        };
        replica.tree.replace(number, TreeLeaf::default(), leaf);
    }
    let mut harness = Harness::start(replica, &[1, 2], &[]);
    harness.respond(Stage::Promise, vec![0], None);
    harness.respond(Stage::Promise, vec![9], None);
    harness.respond(Stage::Blocks, vec![9], None);
    for third_leaf in [2, 1, 4] {
        harness.respond(Stage::Leaves(0), vec![0, 0, 0, third_leaf, 0, 8], None);
    }
    let round = &harness.round;
    assert_eq!(round.stage, Stage::Own);
    assert_eq!(round.spans, [rows_of(&round.group, 5..6)]);
}

#[test]
fn a_page_waits_for_the_scheduler_unless_the_partition_is_under_replicated() {
    for (nodes, waits) in [(&[2, 3, 4][..], true), (&[2, 3], false)] {
        let mut state = cluster(4);
        for node in 1..=4 {
            state.nodes.get_mut(&node).unwrap().incarnation = 1;
        }
        let target = [&[1], &nodes[1..]].concat();
        let mut harness = Harness::start_in(state, LocalReplica::default(), nodes, &target);
        let scheduler = &mut harness.cx.admission.background;
        scheduler.tick(u64::MAX, 0, || true);
        scheduler.advance(1, |work| 100 * u32::from(work == Work::Repair));
        harness.respond(Stage::Promise, vec![9], None);
        harness.respond(Stage::Blocks, vec![9], None);
        harness.respond(Stage::Leaves(0), vec![9], None);
        assert_eq!(harness.round.stage, Stage::Own);
        assert_eq!(harness.round.has_page_in_flight(), !waits);
    }
}
