//! Connects the local replica of the metadata group to the reactor: its bootstrap, its requests and
//! reports, and the control loops of its leader.

use prost::Message as _;
use raft::eraftpb::HardState;

use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{Lane, Output};
use crate::context::replicas::{Replica, StateMachine};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::meta::wire::{MetaRejection, MetaRequest, MetaResponse, MetaWatch, NodeReport, Outcome};
use crate::meta_client::MetadataClient;
use crate::meta_replica::{Metadata, Timing};
use crate::partition::ReplyTo;
use crate::partition::command::{ReplicaLocation, ReplicaState, replica_key, replica_ranges};
use crate::store::{Batch, ColumnFamily, LogWrite};
use crate::wire::{PeerMessage, Target};

/// Bootstraps a cluster. The local metadata replica makes the whole state durable before it
/// sends any message.
pub fn bootstrap(cx: &mut Context, state: MetaState) {
    if cx.replicas.contains_key(&GroupId::META) || cx.config.reactor != 0 {
        return;
    }
    let Some(group) = state.groups.get(&GroupId::META.0) else {
        return;
    };
    let Some(replica_id) = group.replica_on(cx.config.node) else {
        return;
    };
    cx.config.health.clock.bootstrap(cx.now);
    let replica = ReplicaState {
        group: GroupId::META.0,
        replica: replica_id.0,
        range_version: 1,
        member_version: 1,
        locations: group.members.iter().map(ReplicaLocation::from).collect(),
        voters: group.members.iter().map(|m| m.replica).collect(),
        applied_index: 1,
        applied_term: 1,
        ..Default::default()
    };
    let mut batch = Batch::default();
    for row in state.rows() {
        if let Some(value) = row.value {
            batch.put(ColumnFamily::Meta, row.key, value);
        }
    }
    batch.put(
        ColumnFamily::State,
        replica_key(GroupId::META, replica_id),
        replica.encode_to_vec(),
    );
    cx.outbox.push(Output::Install {
        group: GroupId::META,
        stage: 0,
        clear: replica_ranges(&replica),
        batch,
    });
    start_metadata_replica(cx, replica, state, false);
    let hard_state = HardState {
        term: 1,
        commit: 1,
        ..Default::default()
    };
    if let Some(replica) = cx.replicas.get_mut(&GroupId::META) {
        // Create the log only after the state is durable. A log without its state would mean
        // that the metadata group is lost.
        replica.installing = Some(LogWrite {
            replica: replica_id,
            reset: Some((1, 1)),
            hard_state: Some(hard_state),
            ..Default::default()
        });
        // A replica does not campaign during an installation. A sole voter would lose an
        // election timeout that way, and it has no peer to wait for.
        if replica.group.voters().len() == 1 {
            replica.group.campaign(cx.now);
        }
        replica.group.await_installation();
    }
}

pub(super) fn start_metadata_replica(
    cx: &mut Context,
    replica: ReplicaState,
    state: MetaState,
    restarted: bool,
) {
    let locations = replica
        .locations
        .iter()
        .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
        .collect();
    let hard_state = HardState {
        term: replica.applied_term,
        commit: replica.applied_index,
        ..Default::default()
    };
    let at = (replica.applied_index, replica.applied_term);
    let log = GroupLog::new(at, Vec::new(), hard_state, replica.conf_state(), at);
    let replica_id = ReplicaId(replica.replica);
    cx.add_replica(
        GroupId::META,
        replica_id,
        log,
        locations,
        restarted,
        metadata_machine(&cx.config, replica, state),
    );
}

pub(super) fn metadata_machine(
    config: &Config,
    replica: ReplicaState,
    state: MetaState,
) -> StateMachine {
    let metadata = Metadata::new(replica, state).with_page_bytes(config.tuning.meta_page_bytes);
    StateMachine::Metadata(Box::new(metadata))
}

pub fn on_meta_request(
    cx: &mut Context,
    meta_client: &MetadataClient,
    request: MetaRequest,
    to: ReplyTo,
) {
    if cx
        .replicas
        .get(&GroupId::META)
        .and_then(Replica::metadata)
        .is_none()
    {
        let outcome = Outcome {
            rejection: MetaRejection::NotLeader as i32,
            ..Default::default()
        };
        let leader = meta_client.leader_hint.map_or(0, |n| n.0);
        let reply = MetaResponse {
            id: request.id,
            outcome,
            leader,
        };
        return cx.send(
            to.node,
            Target::Reactor(to.reactor),
            Lane::Small,
            PeerMessage::MetaResponse(reply),
        );
    }
    let now = cx.now;
    cx.with_metadata(|metadata, group, sends| metadata.on_request(group, request, to, now, sends));
}

/// Passes a node's watch request to the metadata replica, unless its bootstrap is not durable yet.
///
/// A node that has received the metadata reports that it belongs to a cluster, so the operator does
/// not repeat the bootstrap. If a crash then lost the only replica, the cluster would never form.
pub fn on_meta_watch(cx: &mut Context, from: NodeId, watch: &MetaWatch) {
    let replica = cx.replicas.get(&GroupId::META);
    if replica.is_some_and(|it| it.installing.is_some() && it.state().applied_index == 1) {
        return;
    }
    let now = cx.now;
    cx.with_metadata(|metadata, group, sends| metadata.on_watch(group, from, 0, watch, now, sends));
}

/// Passes a node's report to the metadata replica.
pub fn on_node_report(cx: &mut Context, from: NodeId, report: NodeReport) {
    let now = cx.now;
    let timing = timing(cx);
    #[cfg(feature = "next")]
    {
        cx.counts.next_reports += u64::from(report.version > 0);
    }
    cx.with_metadata(|metadata, group, _| {
        let pending = !report.leads.is_empty() || !report.consumers.is_empty();
        metadata.on_consumers_ready(&report.consumers);
        metadata.on_stored_deletions(from, &report.stored_deletions);
        metadata.on_report(group, report, now);
        if pending {
            metadata.housekeeping(group, false, &timing);
        }
    });
}

/// Drops what has timed out in the metadata replica, whether it leads or not.
pub fn expire_metadata_state(cx: &mut Context) {
    let replica = cx.replicas.get_mut(&GroupId::META);
    if let Some(StateMachine::Metadata(metadata)) = replica.map(|r| &mut r.machine) {
        metadata.expire(cx.now);
    }
}

/// Runs the control loops of the metadata leader. They do nothing on a follower.
pub fn run_control_loops(cx: &mut Context) {
    let (now, tuning, timing) = (cx.now, cx.config.tuning, timing(cx));
    let (mut transfers, mut placement_token_changes) = (Vec::new(), 0);
    cx.with_metadata(|metadata, group, _| {
        metadata.housekeeping(group, true, &timing);
        // New placement tokens come first, because they hold back the moves of `schedule`.
        placement_token_changes = metadata.rebalance_tokens(group, tuning.balance_delay_us, now);
        metadata.schedule(group, now);
        metadata.tick_throughput(group, now);
        metadata.tick_scrub(group, tuning.scrub_interval_ms, now);
        transfers = metadata.balance_load(group, f64::from(tuning.hot_requests), now);
    });
    cx.counts.placement_token_changes += placement_token_changes;
    cx.emit_metadata_events();
    for (to, transfer) in transfers {
        let target = Target::Group(GroupId(transfer.group));
        cx.send(
            to,
            target,
            Lane::Small,
            PeerMessage::TransferLeader(transfer),
        );
    }
}

fn timing(cx: &Context) -> Timing {
    Timing {
        now: cx.now,
        trusted_ms: cx.trusted_ms(),
        phases: cx.config.tuning.index_phases,
        stream_ms: cx.config.tuning.stream_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::io::Input;
    use crate::meta::records::{Node, NodeState};
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::Now;

    /// Whether the reactor responds to a watch request of another node.
    fn responds_to_watch(reactor: &mut Reactor) -> bool {
        reactor.cx.outbox.outputs.clear();
        on_meta_watch(&mut reactor.cx, NodeId(2), &MetaWatch::default());
        !reactor.cx.outbox.outputs.is_empty()
    }

    #[test]
    fn sends_the_first_metadata_only_once_it_is_durable() {
        let (config, now) = (fixtures::config(), Now::default());
        let mut reactor = Reactor::start(config, &MemoryStore::default(), &[], now).unwrap();
        let nodes = (1..=3).map(|id| Node {
            id,
            state: NodeState::Up as i32,
            ..Default::default()
        });
        let state = MetaState::bootstrap("test".to_owned(), nodes.collect(), 3, 0);
        reactor.step([Input::Bootstrap(Box::new(state))], now);
        assert!(!responds_to_watch(&mut reactor));

        reactor.step([Input::Installed(GroupId::META)], now);
        assert!(responds_to_watch(&mut reactor));
    }
}
