//! Three nodes become six while clients write. Whenever the metadata leader then reports that no
//! move is left, the nodes of each zone must differ by at most one replica.

use kv_core::meta::MetaState;
use kv_core::meta::records::NodeState;
use kv_core::scheduler::plan;

use super::invariants::Result;
use super::schedule::{Fault, OperatorRequest, Plan, Scenario};
use super::world::World;

const SECOND: u64 = 1_000_000;
const NODES_BEFORE: u64 = 3;
const NODES_AFTER: u64 = 6;

pub fn plan() -> Plan {
    Plan {
        nodes: NODES_BEFORE,
        scenario: Scenario::ScaleOut,
        flush_log_bytes: 20_000,
        dedup_entries_max: 0,
        backfill_page_bytes: 0,
        background_share_percent: 0,
        repair_after_ms: 0,
        ahead_ms: 0,
        has_proxies: false,
        scrub_interval_ms: 0,
        drift_ppm: vec![0; NODES_BEFORE as usize],
        faults: vec![(0, Fault::Heal)],
        operator_requests: vec![(10 * SECOND, OperatorRequest::Nodes(NODES_AFTER))],
    }
}

impl World {
    /// Each new or deleted table makes balancing due again. A scale-out can therefore be expected
    /// to end only after the tables have stopped changing.
    pub(super) fn has_stopped_changing_tables(&self) -> bool {
        self.plan.scenario == Scenario::ScaleOut && self.at_us > 25 * SECOND
    }

    /// Checks the balance if the cluster's status says that the scale-out is complete.
    pub(super) fn check_scale_out(&mut self) {
        if self.plan.scenario != Scenario::ScaleOut {
            return;
        }
        let mut running = self.nodes.iter().filter(|node| node.is_running());
        let Some((view, scheduler_status)) = running.find_map(|node| {
            let scheduler_status = node
                .slots
                .iter()
                .find_map(|slot| slot.reactor.scheduler_status())?;
            Some((node.view.clone(), scheduler_status))
        }) else {
            return;
        };
        let state = &view.state;
        let nodes = state.nodes.values();
        let ready = nodes.filter(|node| node.state() == NodeState::Up && !node.tokens.is_empty());
        let misplaced = state
            .ring()
            .map_or(1, |ring| plan::pending_count(state, &ring));
        if ready.count() as u64 == NODES_AFTER && scheduler_status.moves_left(state, misplaced) == 0
        {
            self.was_balanced = true;
            self.check(zones_are_even(state));
        }
    }
}

fn zones_are_even(state: &MetaState) -> Result {
    let members = || state.groups.values().flat_map(|group| &group.members);
    let replicas = |node| members().filter(|member| member.node == node).count();
    for a in state.nodes.values() {
        for b in state.nodes.values().filter(|b| b.zone == a.zone) {
            let (more, fewer) = (replicas(a.id), replicas(b.id));
            if more > fewer + 1 {
                return Err(format!(
                    "no move is left, but node {} has {more} replicas and node {} has {fewer}",
                    a.id, b.id
                ));
            }
        }
    }
    Ok(())
}
