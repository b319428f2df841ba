//! Estimates the wall clocks of other nodes from their frames, to detect that this node's clock is
//! ahead.

use std::collections::BTreeMap;

use super::Context;
use crate::ids::NodeId;
use crate::time::CLOCK_AHEAD_MS;

/// How long an estimate of a peer's wall clock is kept, in µs.
const CLOCK_KEPT_US: u64 = 60_000_000;
/// A tighter upper bound replaces an estimate immediately. Any upper bound replaces one that is
/// this old, in µs.
const CLOCK_OLD_US: u64 = 3_000_000;

/// What the reactor knows of the wall clocks of other nodes.
#[derive(Debug, Default)]
pub struct PeerClocks {
    /// The clocks of the nodes that were heard from recently.
    pub by_node: BTreeMap<NodeId, PeerClock>,
    /// How far the median of those clocks and this node's is ahead of the monotonic clock, in ms.
    median_ahead_ms: Option<i64>,
}

/// An estimate of a peer's wall clock.
#[derive(Clone, Copy, Debug)]
pub struct PeerClock {
    /// How far the peer's wall clock is ahead of this node's monotonic clock. This is an upper
    /// bound if `is_upper_bound` is set, and a lower bound otherwise.
    pub ahead_ms: i64,
    pub is_upper_bound: bool,
    /// When the estimate was made, in monotonic µs.
    pub at_us: u64,
}

impl Context {
    /// Updates the estimate of a peer's wall clock from a frame.
    ///
    /// `echo` is when this node sent the message to which the frame responds, or 0 if it is not a
    /// response. It bounds the time that the frame spent in transit and in queues, which gives an
    /// upper bound for the clock. Leaders receive responses. A node that leads nothing uses the
    /// fastest frame as a lower bound, so it detects skew before it is given leaders.
    pub fn note_clock(&mut self, from: NodeId, wall_ms: u64, echo: u64) {
        if from == self.config.node || wall_ms == 0 {
            return;
        }
        let at_us = self.now.mono_us;
        let is_upper_bound = echo > 0;
        let passed_ms = if is_upper_bound {
            at_us.saturating_sub(echo) / 1000
        } else {
            0
        };
        let ahead_ms = (wall_ms + passed_ms) as i64 - (at_us / 1000) as i64;
        let is_better = |known: &PeerClock| match (known.is_upper_bound, is_upper_bound) {
            (true, true) => ahead_ms <= known.ahead_ms || at_us > known.at_us + CLOCK_OLD_US,
            (false, false) => ahead_ms > known.ahead_ms,
            (_, is_upper_bound) => is_upper_bound,
        };
        if self.clocks.by_node.get(&from).is_none_or(is_better) {
            let clock = PeerClock {
                ahead_ms,
                is_upper_bound,
                at_us,
            };
            self.clocks.by_node.insert(from, clock);
            self.compare_clocks();
        }
    }

    /// Checks whether this node's clock is far ahead of the median. Such a leader must not assign
    /// HLC timestamps, because its writes would win every last-writer-wins conflict indefinitely.
    /// Old estimates are dropped, because the peer's clock may have been corrected since.
    pub fn compare_clocks(&mut self) {
        let now_us = self.now.mono_us;
        self.clocks
            .by_node
            .retain(|_, clock| now_us < clock.at_us + CLOCK_KEPT_US);
        let others = self.clock_offsets().map(|(_, ahead_ms)| ahead_ms);
        let mut offsets: Vec<i64> = others.chain([0]).collect();
        offsets.sort_unstable();
        self.admission.state.clock_ahead = offsets[offsets.len() / 2] < -(CLOCK_AHEAD_MS as i64);
        let median_ms = self.own_ahead_ms() + offsets[(offsets.len() - 1) / 2];
        self.clocks.median_ahead_ms = (offsets.len() > 1).then_some(median_ms);
        if self.config.reactor == 0 {
            self.config
                .admission
                .set_median_clock_ms(self.clocks.median_ahead_ms);
        }
    }

    /// The wall clock in ms, limited to a little more than the median of the known clocks, or
    /// `None` if no peer was heard recently. The limit follows the monotonic clock, so it applies
    /// from the moment of a jump.
    pub fn confirmed_wall_ms(&self) -> Option<u64> {
        let of_node = || self.config.admission.median_clock_ms();
        let ahead_ms = self.clocks.median_ahead_ms.or_else(of_node)?;
        let median_ms = (self.now.mono_us / 1000).saturating_add_signed(ahead_ms);
        Some(self.now.wall_ms.min(median_ms + CLOCK_AHEAD_MS))
    }

    /// How far this node's wall clock is ahead of its monotonic clock, in ms.
    fn own_ahead_ms(&self) -> i64 {
        self.now.wall_ms as i64 - (self.now.mono_us / 1000) as i64
    }

    /// How far the wall clock of each recently heard node is ahead of this node's, in ms.
    pub fn clock_offsets(&self) -> impl Iterator<Item = (NodeId, i64)> {
        let own_ms = self.own_ahead_ms();
        let clocks = self.clocks.by_node.iter();
        clocks.map(move |(node, clock)| (*node, clock.ahead_ms - own_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::fixtures::config;
    use crate::time::Now;

    #[test]
    fn only_peers_confirm_a_jump_of_the_wall_clock() {
        let (wall_ms, year_ms) = (1_700_000_000_000, 365 * 86_400_000);
        let mono_us = 5_000_000;
        let mut cx = Context::new(config(), Now { mono_us, wall_ms });
        assert_eq!(cx.confirmed_wall_ms(), None);
        cx.note_clock(NodeId(2), wall_ms, 0);
        assert_eq!(cx.confirmed_wall_ms(), Some(wall_ms));

        let mut other = Context::new(config(), cx.now);
        other.config.admission = cx.config.admission.clone();
        assert_eq!(
            other.confirmed_wall_ms(),
            Some(wall_ms),
            "it has heard no peer itself"
        );

        cx.now.wall_ms += year_ms;
        assert_eq!(cx.confirmed_wall_ms(), Some(wall_ms + CLOCK_AHEAD_MS));
        cx.compare_clocks();
        assert_eq!(cx.confirmed_wall_ms(), Some(wall_ms + CLOCK_AHEAD_MS));
        cx.note_clock(NodeId(2), wall_ms + year_ms, 0);
        assert_eq!(cx.confirmed_wall_ms(), Some(wall_ms + year_ms));
    }
}
