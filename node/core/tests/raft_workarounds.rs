//! Reproduces the bugs of raft-rs that [`RaftGroup`] works around.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::consensus::{GroupLog, RaftGroup, Ready, Tick};
use kv_core::ids::{GroupId, NodeId, ReplicaId};
use kv_core::time::{ELECTION_TICKS_MAX, Now};
use kv_core::wire::RaftMessage;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Message};

const NOW: Now = Now {
    mono_us: 0,
    wall_ms: 0,
};

/// Returns a voter and a learner.
fn replicas() -> [RaftGroup; 2] {
    [1, 2].map(ReplicaId).map(|id| {
        let conf = ConfState::from(([1], [2]));
        let log = GroupLog::new((0, 0), Vec::new(), Default::default(), conf, (0, 0));
        RaftGroup::new(GroupId(5), id, log, BTreeMap::new(), 7, false, NOW).unwrap()
    })
}

/// Syncs and applies all entries. Returns the messages and the confirmed reads.
fn drain(group: &mut RaftGroup) -> Ready {
    let mut all = Ready::default();
    while let Some(work) = group.ready(1) {
        all.messages.extend(work.messages);
        all.messages.extend(group.persisted(1));
        all.reads.extend(work.reads);
        if let Some(last) = work.committed.last() {
            group.applied(last.index, last.term);
        }
    }
    all
}

fn deliver(group: &mut RaftGroup, messages: Vec<Message>) {
    for message in messages {
        let from = NodeId(message.from);
        let incoming = RaftMessage {
            group: group.id,
            sent_at: 0,
            echo: 0,
            message,
        };
        group.step(from, incoming, NOW);
    }
}

fn respond(group: &mut RaftGroup, messages: Vec<Message>) -> Vec<Message> {
    deliver(group, messages);
    drain(group).messages
}

fn settle(leader: &mut RaftGroup, follower: &mut RaftGroup, mut messages: Vec<Message>) {
    while !messages.is_empty() {
        messages = respond(leader, respond(follower, messages));
    }
}

fn propose(leader: &mut RaftGroup) -> Vec<Message> {
    leader.propose(Bytes::new()).unwrap();
    drain(leader).messages
}

fn elected() -> [RaftGroup; 2] {
    let [mut leader, mut learner] = replicas();
    leader.campaign(NOW);
    let appends = drain(&mut leader).messages;
    settle(&mut leader, &mut learner, appends);
    [leader, learner]
}

/// Returns a leader that is a learner, and the sole voter, as when a single replica has moved.
fn demoted() -> [RaftGroup; 2] {
    let mut groups = elected();
    for (change_type, node_id) in [
        (ConfChangeType::AddNode, 2),
        (ConfChangeType::AddLearnerNode, 1),
    ] {
        let mut change = ConfChangeV2::default();
        change.changes.push(ConfChangeSingle {
            change_type,
            node_id,
            ..Default::default()
        });
        for group in &mut groups {
            let members = group.members().clone();
            group.apply_conf_change(&change, members).unwrap();
        }
    }
    groups
}

#[test]
fn late_rejection_keeps_next_index_above_match_index() {
    let [mut leader, mut follower] = elected();
    let [second, third, fourth] = [(); 3].map(|()| propose(&mut leader));
    let late = respond(&mut follower, third);
    settle(&mut leader, &mut follower, second);
    // The follower lacks the third entry, so the leader begins to probe.
    deliver(&mut leader, respond(&mut follower, fourth));
    deliver(&mut leader, late);
    let progress = leader.progress(follower.replica).unwrap();
    assert_eq!((progress.matched, progress.next_idx), (2, 3));
    let probes = drain(&mut leader).messages;
    settle(&mut leader, &mut follower, probes);
    assert_eq!(follower.last_index(), 4);
}

#[test]
fn demoted_leader_confirms_reads_with_the_sole_voter() {
    let [mut old, mut new] = demoted();
    old.read_index(7);
    let heartbeats = drain(&mut old).messages;
    deliver(&mut old, respond(&mut new, heartbeats));
    let confirmed = drain(&mut old).reads;

    old.transfer_leader(new.replica);
    respond(&mut new, drain(&mut old).messages);
    propose(&mut new);
    assert!(old.is_leader() && old.committed() < new.committed());
    old.read_index(8);
    assert_eq!(drain(&mut old).reads, [], "the read would be stale");
    assert_eq!(confirmed, [(7, 1)]);
}

#[test]
fn sole_voter_campaigns_only_with_a_durable_log() {
    let [mut old, mut new] = demoted();
    let wins = |group: &mut RaftGroup| {
        for number in 0..ELECTION_TICKS_MAX as u64 {
            group.tick_or_quiesce(Tick { number, now: NOW }, false);
        }
        group.is_leader()
    };
    deliver(&mut new, propose(&mut old));
    assert!(!wins(&mut new));
    drain(&mut new);
    assert!(wins(&mut new));
}

#[test]
fn learner_does_not_campaign() {
    let [_, mut learner] = replicas();
    learner.campaign(NOW);
    assert_eq!(drain(&mut learner).messages, []);
}
