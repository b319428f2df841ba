//! The end of some runs: one region has an outage while the clients of all regions keep writing,
//! and its backlog is held up after it returns (`docs/architecture/regions.md`).
//!
//! Invariants:
//! - The region acknowledges no write before it has every write that it has missed.
//! - Its peers never stop serving.
//! - A rolling restart does not make the region wait again.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::version::Rank;

use super::script::{Cut, Traffic};
use super::versions::name_of;
use super::{Globe, NAMES, SECOND, STEP_US};
use crate::invariants::Result;

/// It is long enough for a surviving node to notice, in µs.
const OUTAGE_US: u64 = 12 * SECOND;
/// For how long no rows reach the region after its return, in µs.
const HELD_UP_US: u64 = 6 * SECOND;
/// The time after that within which the region must serve, in µs.
const CATCH_UP_US: u64 = 20 * SECOND;
/// A region that serves acknowledges a write at least this often, in µs.
const GAP_US: u64 = 4 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    AllCrash,
    AllFreeze,
    OneSurvives,
}

impl Globe {
    /// Runs an outage after the regions have converged. `choice` selects its kind.
    pub(super) fn run_outage(&mut self, choice: u64) -> Result {
        let first = self.random.below(NAMES.len() as u64) as usize;
        let mut indexes = (first..).take(NAMES.len()).map(|at| at % NAMES.len());
        let Some(index) = indexes.find(|index| !self.peers_of(*index).is_empty()) else {
            return Ok(());
        };
        let kinds = [Outage::AllCrash, Outage::AllFreeze, Outage::OneSurvives];
        let outage = kinds[choice as usize % kinds.len()];
        let (name, before, began_us) = (NAMES[index], self.ranks_of_peers(index), self.at_us);
        for region in &mut self.regions {
            region.written_at_us = began_us;
        }

        let is_replicated =
            (self.regions[index].view.state.groups.values()).all(|group| group.members.len() > 1);
        let world = &mut self.regions[index].world;
        let mut nodes: Vec<u64> = world.ids().collect();
        nodes.retain(|node| world.node(*node).is_running());
        // The survivor must not be the majority of a partition.
        let survivors = usize::from(outage == Outage::OneSurvives && is_replicated);
        for &node in &nodes[survivors..] {
            match outage {
                Outage::AllFreeze => world.suspend(node),
                Outage::AllCrash | Outage::OneSurvives => world.crash(node),
            }
        }
        self.run_with_healthy_peers(index, OUTAGE_US)?;
        // The simulated operator restarts the nodes that it has added, which ends the outage.
        let world = &mut self.regions[index].world;
        if (nodes[survivors..].iter()).any(|node| world.node(*node).is_running()) {
            return Ok(());
        }

        let mut missed = self.ranks_of_peers(index);
        missed.retain(|key, rank| !rank.is_expired && before.get(key) != Some(rank));
        self.hold_up_rows(index, HELD_UP_US);
        for &node in &nodes {
            self.regions[index].world.resume(node);
            self.regions[index].world.start(node);
        }
        let limit_us = self.at_us + HELD_UP_US + CATCH_UP_US;
        while self.regions[index].written_at_us == began_us {
            if self.at_us >= limit_us {
                return Err(format!("region {name} does not serve after {outage:?}"));
            }
            self.run_with_healthy_peers(index, STEP_US)?;
        }
        let table = self.regions[index].table().map_or(0, |table| table.id);
        for (key, rank) in missed {
            if self.versions.latest(index, table, &key) < Some(rank) {
                let item = name_of(&key);
                return Err(format!(
                    "after {outage:?}, region {name} serves without {rank:?} of {item}"
                ));
            }
        }

        // A wait that began now would not end.
        self.hold_up_rows(index, 100 * SECOND);
        for node in nodes {
            self.run_with_healthy_peers(index, 2 * SECOND)?;
            self.regions[index].world.crash(node);
            self.regions[index].world.start(node);
        }
        self.run_with_healthy_peers(index, 2 * GAP_US)?;
        self.check_serves(index)
    }

    fn peers_of(&self, index: usize) -> Vec<usize> {
        let global = self.regions[index].global();
        let is_peer = |other: &usize| global.is_some_and(|it| it.peer_in(NAMES[*other]).is_some());
        (0..NAMES.len()).filter(is_peer).collect()
    }

    /// Returns the greatest rank of each item that the peers of a region have applied.
    fn ranks_of_peers(&self, index: usize) -> BTreeMap<Bytes, Rank> {
        let mut ranks = BTreeMap::new();
        for peer in self.peers_of(index) {
            let table = self.regions[peer].table().map_or(0, |table| table.id);
            for (key, (rank, _)) in self.versions.applied(peer, table) {
                let known = ranks.entry(key.clone()).or_insert(*rank);
                *known = (*rank).max(*known);
            }
        }
        ranks
    }

    fn hold_up_rows(&mut self, to: usize, for_us: u64) {
        for from in self.peers_of(to) {
            self.links.cuts.push(Cut {
                from,
                to,
                traffic: Traffic::Rows,
                start_us: self.at_us,
                end_us: self.at_us + for_us,
            });
        }
    }

    fn run_with_healthy_peers(&mut self, index: usize, for_us: u64) -> Result {
        for _ in 0..for_us / STEP_US {
            self.at_us += STEP_US;
            (0..NAMES.len()).try_for_each(|index| self.advance(index))?;
            self.deliver_messages();
            if self.at_us.is_multiple_of(SECOND / 5) {
                (0..NAMES.len()).for_each(|index| self.write_to(index));
            }
            (self.peers_of(index).into_iter()).try_for_each(|peer| self.check_serves(peer))?;
        }
        Ok(())
    }

    fn check_serves(&self, index: usize) -> Result {
        if self.regions[index].written_at_us + GAP_US < self.at_us {
            return Err(format!(
                "region {} has stopped serving without an outage",
                NAMES[index]
            ));
        }
        Ok(())
    }
}
