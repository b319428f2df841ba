//! Divides a node's bandwidth for replica moves among its reactors. Usually only a few of them send
//! at a time, and a reactor that sends alone gets all of it.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// The reactors of a node that are sending snapshots for moves.
#[derive(Debug, Default)]
pub struct SnapshotBandwidth {
    senders: Mutex<BTreeSet<u32>>,
}

impl SnapshotBandwidth {
    /// A reactor's share of the node's `limit`, in bytes per second. `sends` says whether it has
    /// anything to send. An idle reactor gets the share that it would have if all reactors started
    /// at once.
    pub fn part(&self, limit: u64, reactor: u32, reactors: u32, sends: bool) -> u64 {
        let mut senders = self.senders.lock();
        let among = if sends {
            senders.insert(reactor);
            senders.len() as u64
        } else {
            senders.remove(&reactor);
            u64::from(reactors)
        };
        limit.div_ceil(among)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divides_limit_among_sending_reactors() {
        let bandwidth = SnapshotBandwidth::default();
        let part = |reactor, sends| bandwidth.part(1600, reactor, 16, sends);
        assert_eq!(part(3, false), 100);
        assert_eq!(part(3, true), 1600);
        assert_eq!(part(4, true), 800);
        assert_eq!(part(3, true), 800);
        assert_eq!(part(5, false), 100);
        assert_eq!(part(4, false), 100);
        assert_eq!(part(3, true), 1600);
        assert_eq!(bandwidth.part(0, 3, 16, true), 0, "no limit");
    }
}
