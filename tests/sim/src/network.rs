//! The network between nodes. It delays, drops, duplicates and reorders frames, and can cut a link
//! in one direction.
//!
//! It carries the same bytes as a real network, and drops frames silently.

use std::collections::{BTreeMap, BTreeSet};

use super::random::Random;

/// The first retransmission timeout of Linux, in µs. It doubles with each further loss.
const RETRANSMISSION_US: u64 = 200_000;

/// The current loss, duplication and latency of the network.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    pub loss_permille: u64,
    pub duplicates_permille: u64,
    /// The share of frames that take up to `late_us` instead of `delay_us`, per thousand.
    pub late_permille: u64,
    pub delay_us: u64,
    pub late_us: u64,
}

impl NetworkConditions {
    pub const NORMAL: NetworkConditions = NetworkConditions {
        loss_permille: 0,
        duplicates_permille: 0,
        late_permille: 2,
        delay_us: 900,
        late_us: 30_000,
    };
}

/// The links between all pairs of nodes.
#[derive(Debug)]
pub struct Network {
    pub conditions: NetworkConditions,
    /// The pairs of nodes, as (from, to), between which no frame passes, even through a relay.
    cut: BTreeSet<(u64, u64)>,
    /// The direct links that pass no frame.
    pub broken: BTreeSet<(u64, u64)>,
    /// The direct links that lose packets, with their loss per thousand. As in TCP, the frame and
    /// those behind it wait for a retransmission.
    pub lossy: BTreeMap<(u64, u64), u64>,
    /// The links that hold their frames back, and the simulated time at which they release them.
    held: BTreeMap<(u64, u64), u64>,
    pub lost: u64,
    pub duplicated: u64,
}

impl Default for Network {
    fn default() -> Self {
        Network {
            conditions: NetworkConditions::NORMAL,
            cut: BTreeSet::new(),
            broken: BTreeSet::new(),
            lossy: BTreeMap::new(),
            held: BTreeMap::new(),
            lost: 0,
            duplicated: 0,
        }
    }
}

impl Network {
    pub fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    pub fn restore(&mut self, from: u64, to: u64) {
        self.cut.remove(&(from, to));
        self.broken.remove(&(from, to));
    }

    /// Holds back the frames of a link until `until_us`, as a full buffer would.
    pub fn hold(&mut self, from: u64, to: u64, until_us: u64) {
        self.held.insert((from, to), until_us);
    }

    pub fn restore_all(&mut self) {
        self.cut.clear();
        self.broken.clear();
        self.lossy.clear();
        self.held.clear();
        self.conditions = NetworkConditions::NORMAL;
    }

    pub fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Holds a lossy link back until a packet has passed. The frames that wait leave together.
    fn lose_packets(&mut self, from: u64, to: u64, at_us: u64, random: &mut Random) {
        let Some(loss_permille) = self.lossy.get(&(from, to)) else {
            return;
        };
        let until_us = self.held.entry((from, to)).or_default();
        if *until_us <= at_us {
            let losses = (0..4).take_while(|_| random.chance(*loss_permille));
            *until_us = at_us + losses.map(|n| RETRANSMISSION_US << n).sum::<u64>();
        }
    }

    /// Returns the delays in µs after which a frame arrives: none if it is lost, and two if it is
    /// duplicated.
    pub fn delays(
        &mut self,
        from: u64,
        to: u64,
        at_us: u64,
        random: &mut Random,
    ) -> [Option<u64>; 2] {
        let conditions = self.conditions;
        if self.is_cut(from, to)
            || self.broken.contains(&(from, to))
            || random.chance(conditions.loss_permille)
        {
            self.lost += 1;
            return [None, None];
        }
        self.lose_packets(from, to, at_us, random);
        let held_us = self
            .held
            .get(&(from, to))
            .map_or(0, |until| until.saturating_sub(at_us));
        let mut delay = || {
            let most = if random.chance(conditions.late_permille) {
                conditions.late_us
            } else {
                conditions.delay_us
            };
            held_us + 50 + random.below(most)
        };
        let first = delay();
        if random.chance(conditions.duplicates_permille) {
            self.duplicated += 1;
            let most = conditions.late_us;
            return [Some(first), Some(50 + random.below(most))];
        }
        [Some(first), None]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_one_direction_only() {
        let mut network = Network::default();
        let mut random = Random::new(1);
        network.cut(1, 2);
        assert_eq!(network.delays(1, 2, 0, &mut random), [None, None]);
        assert!(network.delays(2, 1, 0, &mut random)[0].is_some());
        network.restore_all();
        assert!(network.delays(1, 2, 0, &mut random)[0].is_some());
        assert_eq!(network.lost, 1);
    }
}
