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
        probation_us: SECOND,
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

#[cfg(test)]
mod tests {
    use kv_core::meta::wire::{Change, NodeChange, NodeEvent};

    use super::*;
    use crate::{Options, traffic};

    const DRAINED: u64 = 4;
    const MOVES_PER_SECOND_MIN: u64 = 40;

    #[test]
    fn small_replicas_move_in_bulk() {
        let plan = Plan {
            // Truncated logs make the moves need snapshots.
            flush_log_bytes: 20_000,
            ..traffic::plan(5)
        };
        let options = Options {
            seed: 1,
            with_text: false,
        };
        let mut world = World::with_plan(options, plan);
        let table = world.create_traffic_table(400).unwrap();
        world.write_steadily(table, SECOND);
        // The leaders measure their partitions meanwhile.
        world.run_until(world.at_us + 8 * SECOND);
        let left = |world: &World| {
            let groups = world.nodes[0].view.state.groups_of(table);
            let members = groups.flat_map(|group| &group.members);
            members.filter(|member| member.node == DRAINED).count() as u64
        };
        let moves = left(&world);
        assert!(moves > 100, "{moves}");
        let drain = NodeChange {
            node: DRAINED,
            event: NodeEvent::Drain as i32,
            ..Default::default()
        };
        world.send_meta_request(1, 0, Change::NodeChange(drain));
        world.run_until(world.at_us + moves * SECOND / MOVES_PER_SECOND_MIN);
        assert_eq!(world.failure, None);
        assert_eq!(left(&world), 0, "of {moves} replicas");
        let counts = world.outcome().counts;
        assert!(counts.snapshots_installed > moves / 10, "{counts:?}");
    }
}
