//! Detects forwarded requests that the network delivers a second time.
//!
//! A rejected request leaves no trace, and its client is told that it had no effect. If the same
//! frame arrived again later and succeeded, that response would be wrong. Each sender therefore
//! numbers the requests that it forwards, and the receiver accepts each number once. This is the
//! sliding window of RFC 4303 §3.4.3, which accepts late arrivals within the window and drops older
//! ones.

use std::collections::BTreeMap;

use crate::ids::NodeId;

/// How many sequence numbers below the greatest are still accepted.
const WINDOW: u64 = 1024;
const WORDS: usize = (WINDOW / 64) as usize;
/// The maximum number of sending reactors that are tracked: those of 512 nodes with 64 each. Their
/// windows take about 5 MiB. Beyond that, the window of the oldest node is evicted.
const SENDERS_MAX: usize = 512 * 64;

#[derive(Debug)]
struct Window {
    /// The sender's incarnation.
    incarnation: u64,
    greatest: u64,
    /// Bit `n % WINDOW` is set if number `n` has arrived.
    seen: [u64; WORDS],
}

impl Window {
    fn new(incarnation: u64) -> Window {
        Window {
            incarnation,
            greatest: 0,
            seen: [0; WORDS],
        }
    }

    fn bit(number: u64) -> (usize, u64) {
        ((number / 64) as usize % WORDS, 1 << (number % 64))
    }

    fn admit(&mut self, number: u64) -> bool {
        if number > self.greatest {
            let passed = (self.greatest + 1..=number).rev().take(WINDOW as usize);
            for skipped in passed {
                let (word, bit) = Self::bit(skipped);
                self.seen[word] &= !bit;
            }
            self.greatest = number;
        } else if self.greatest - number >= WINDOW {
            return false;
        }
        let (word, bit) = Self::bit(number);
        let fresh = self.seen[word] & bit == 0;
        self.seen[word] |= bit;
        fresh
    }
}

/// The sequence numbers received from each sending reactor.
#[derive(Debug, Default)]
pub struct ReplayFilter {
    windows: BTreeMap<(NodeId, u32), Window>,
}

impl ReplayFilter {
    /// Whether request `number` from this reactor and incarnation arrives for the first time.
    /// Requests from an earlier incarnation are rejected, because no client waits for them.
    pub fn admit(&mut self, from: NodeId, reactor: u32, incarnation: u64, number: u64) -> bool {
        if self.windows.len() >= SENDERS_MAX && !self.windows.contains_key(&(from, reactor)) {
            self.windows.pop_first();
        }
        let window = self
            .windows
            .entry((from, reactor))
            .or_insert_with(|| Window::new(incarnation));
        if window.incarnation < incarnation {
            *window = Window::new(incarnation);
        }
        window.incarnation == incarnation && window.admit(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_each_number_once_within_window() {
        let mut replays = ReplayFilter::default();
        let mut admit = |number| replays.admit(NodeId(2), 1, 7, number);
        assert!(admit(1) && admit(3) && admit(2));
        assert!(!admit(1) && !admit(2) && !admit(3));
        assert!(admit(WINDOW + 2), "skipped numbers remain acceptable");
        assert!(admit(4) && !admit(4));
        assert!(!admit(3) && !admit(2), "seen, and too old");
        assert!(admit(10 * WINDOW));
        assert!(admit(10 * WINDOW - 1) && !admit(10 * WINDOW - WINDOW));
    }

    #[test]
    fn tracks_every_reactor_of_a_large_cluster() {
        let mut replays = ReplayFilter::default();
        let senders = || (1..=100).flat_map(|node| (0..64).map(move |it| (NodeId(node), it)));
        assert!(senders().all(|(node, reactor)| replays.admit(node, reactor, 7, 1)));
        assert!(!senders().any(|(node, reactor)| replays.admit(node, reactor, 7, 1)));
    }

    #[test]
    fn separates_senders_and_incarnations() {
        let mut replays = ReplayFilter::default();
        assert!(replays.admit(NodeId(2), 0, 7, 5));
        assert!(replays.admit(NodeId(2), 1, 7, 5) && replays.admit(NodeId(3), 0, 7, 5));
        assert!(
            replays.admit(NodeId(2), 0, 8, 5),
            "a new incarnation resets the window"
        );
        assert!(
            !replays.admit(NodeId(2), 0, 7, 6),
            "an earlier incarnation is rejected"
        );
    }
}
