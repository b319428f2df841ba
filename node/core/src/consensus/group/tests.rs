use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::EntryType;

use super::*;

fn append(to: u64, index: u64, entries: &[u64]) -> Message {
    let mut message = Message {
        to,
        index,
        term: 3,
        log_term: 2,
        ..Default::default()
    };
    message.set_msg_type(MessageType::MsgAppend);
    message.entries = entries
        .iter()
        .map(|&index| Entry {
            index,
            term: 2,
            ..Default::default()
        })
        .collect::<Vec<_>>()
        .into();
    message
}

#[test]
fn lease_promise_survives_a_later_term() {
    let conf = ConfState {
        voters: vec![1, 2, 3],
        ..Default::default()
    };
    let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
    let at = |mono_us| Now {
        mono_us,
        wall_ms: 0,
    };
    let (id, replica) = (GroupId(5), ReplicaId(1));
    let mut group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, at(0)).unwrap();
    let mut receive = |from: u64, kind, term, context: &'static [u8], mono_us| {
        let mut message = Message {
            from,
            to: 1,
            term,
            reject: true,
            context: Bytes::from_static(context),
            ..Default::default()
        };
        message.set_msg_type(kind);
        let incoming = RaftMessage {
            group: id,
            sent_at: 1,
            echo: 0,
            message,
        };
        group.step(NodeId(from), incoming, at(mono_us));
        (group.term(), group.hard_state().vote)
    };
    let second = 1_000_000;
    assert_eq!(
        receive(2, MessageType::MsgHeartbeat, 5, b"", second),
        (5, 0)
    );
    let rejection = MessageType::MsgRequestPreVoteResponse;
    assert_eq!(receive(3, rejection, 6, b"", second + 1), (6, 0));
    let vote = MessageType::MsgRequestVote;
    let end = second + LEASE_US + DRIFT_US;
    assert_eq!(receive(3, vote, 7, b"", end - 1), (6, 0));
    // The leader transfers its leadership, so it has given up its lease.
    assert_eq!(receive(2, vote, 7, CAMPAIGN_TRANSFER, end - 1), (7, 2));
    assert_eq!(receive(3, vote, 8, b"", end), (8, 3));
}

#[test]
fn only_members_report_a_missing_leader_after_a_delay() {
    let at = |mono_us| Now {
        mono_us,
        wall_ms: 0,
    };
    let (id, replica) = (GroupId(5), ReplicaId(1));
    let group_of = |voters| {
        let conf = ConfState {
            voters,
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, at(0)).unwrap()
    };
    let receive = |group: &mut RaftGroup, kind, term| {
        let mut message = Message {
            from: 2,
            to: 1,
            term,
            context: Bytes::from_static(CAMPAIGN_TRANSFER),
            ..Default::default()
        };
        message.set_msg_type(kind);
        let incoming = RaftMessage {
            group: id,
            sent_at: 1,
            echo: 0,
            message,
        };
        group.step(NodeId(2), incoming, at(1));
    };
    assert!(!group_of(vec![]).lacks_leader(at(1)), "uninitialized");
    assert!(!group_of(vec![2, 3, 4]).lacks_leader(at(1)), "removed");
    let (mut follower, mut leader) = (group_of(vec![1, 2, 3]), group_of(vec![1]));
    assert!(follower.lacks_leader(at(1)), "never had a leader");
    receive(&mut follower, MessageType::MsgHeartbeat, 1);
    leader.campaign(at(0));
    for mut group in [follower, leader] {
        receive(&mut group, MessageType::MsgRequestVote, 2);
        assert_eq!((group.term(), group.leader()), (2, None));
        assert!(!group.lacks_leader(at(PEER_TIMEOUT_US)));
        assert!(group.lacks_leader(at(PEER_TIMEOUT_US + 1)));
    }
}

#[test]
fn drops_membership_changes_proposed_by_peers() {
    let conf = ConfState {
        voters: vec![1],
        ..Default::default()
    };
    let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
    let (id, replica, now) = (GroupId(5), ReplicaId(1), Now::default());
    let mut group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, now).unwrap();
    group.campaign(now);
    assert!(group.is_leader());
    let mut propose = |kind| {
        let before = group.last_index();
        let mut entry = Entry::default();
        entry.set_entry_type(kind);
        let mut message = Message {
            from: 2,
            to: 1,
            entries: vec![entry].into(),
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        let incoming = RaftMessage {
            group: id,
            sent_at: 0,
            echo: 0,
            message,
        };
        group.step(NodeId(2), incoming, now);
        group.last_index() - before
    };
    assert_eq!(propose(EntryType::EntryNormal), 1);
    assert_eq!(propose(EntryType::EntryConfChangeV2), 0);
    assert_eq!(propose(EntryType::EntryConfChange), 0);
}

#[test]
fn detects_lost_log_entries() {
    let entry = |index| Entry {
        index,
        term: 2,
        ..Default::default()
    };
    let state = HardState {
        term: 2,
        ..Default::default()
    };
    let conf = ConfState {
        voters: vec![1, 2, 3],
        ..Default::default()
    };
    let log = GroupLog::new((0, 0), vec![entry(1), entry(2)], state, conf, (0, 0));
    let (id, replica, now) = (GroupId(5), ReplicaId(1), Now::default());
    let group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, true, now).unwrap();
    // The term and commit index of a heartbeat. A heartbeat of an earlier term proves nothing.
    for (term, commit, is_lost) in [(2, 2, false), (2, 3, true), (3, 3, true), (1, 3, false)] {
        let mut heartbeat = Message {
            term,
            commit,
            ..Default::default()
        };
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        assert_eq!(group.has_lost_entries(&heartbeat), is_lost, "{heartbeat:?}");
    }
}

#[test]
fn merges_only_contiguous_appends() {
    let merged = merge_appends(vec![
        append(1, 9, &[]),
        append(2, 4, &[5, 6]),
        append(1, 9, &[10]),
        append(1, 10, &[11]),
        append(2, 6, &[7]),
    ]);
    assert_eq!(
        merged,
        vec![append(1, 9, &[10, 11]), append(2, 4, &[5, 6, 7])]
    );
    // After a rejection: entry 9 must not be added to an append that starts after index 9.
    let apart = vec![append(1, 9, &[]), append(1, 8, &[9])];
    assert_eq!(merge_appends(apart.clone()), apart);
}

#[test]
fn releases_the_buffer_of_a_large_append() {
    let conf = ConfState::from(([1], []));
    let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
    let (id, replica, now) = (GroupId(5), ReplicaId(1), Now::default());
    let mut group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, now).unwrap();
    group.campaign(now);
    for _ in 0..1000 {
        group.propose(Bytes::new()).unwrap();
    }
    group.ready(1).unwrap();
    assert!(group.raw.raft.raft_log.unstable.entries.capacity() < 100);
}
