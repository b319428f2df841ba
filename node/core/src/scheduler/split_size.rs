//! The size above which a partition is split.
//!
//! A table or global index splits early while it has few partitions per node, so that it spreads
//! over all nodes long before its partitions reach the maximum size. The phases follow those of
//! YugabyteDB's automatic tablet splitting.

use crate::meta::MetaState;
use crate::meta::records::NodeState;

/// The default maximum size of a partition, in bytes.
const BYTES_MAX: u64 = 10 << 30;
/// The low and the high phase: with fewer partitions per node than the first number, a partition
/// splits above the second number of bytes.
const PHASES: [(usize, u64); 2] = [(2, 128 << 20), (8, 1 << 30)];

/// The split thresholds of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct SplitSize {
    /// The nodes that hold data.
    nodes: usize,
    /// The configured maximum size of a partition, in bytes.
    pub bytes_max: u64,
}

impl SplitSize {
    pub fn of(state: &MetaState) -> SplitSize {
        let settings = state.cluster.settings.as_ref();
        let nodes = state.nodes.values().filter(|node| {
            !node.tokens.is_empty()
                && !matches!(node.state(), NodeState::Draining | NodeState::Removed)
        });
        SplitSize {
            nodes: nodes.count(),
            bytes_max: match settings.map_or(0, |settings| settings.partition_bytes_max) {
                0 => BYTES_MAX,
                set => set,
            },
        }
    }

    /// The threshold in bytes for a table or global index with this many partitions.
    pub fn bytes(self, partitions: usize) -> u64 {
        let mut phases = PHASES.into_iter();
        let phase = phases.find(|(per_node, _)| partitions < per_node * self.nodes);
        phase.map_or(self.bytes_max, |(_, bytes)| bytes.min(self.bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::Settings;
    use crate::scheduler::fixtures::cluster;

    const MIB: u64 = 1 << 20;

    #[test]
    fn threshold_rises_with_partitions_per_node() {
        for (partition_bytes_max, expected) in [
            (0, [128, 128, 1024, 1024, 10_240]),
            (512 * MIB, [128, 128, 512, 512, 512]),
            (MIB, [1; 5]),
            (50_000 * MIB, [128, 128, 1024, 1024, 50_000]),
        ] {
            let mut state = cluster(6);
            state.cluster.settings = Some(Settings {
                partition_bytes_max,
                ..Default::default()
            });
            let size = SplitSize::of(&state);
            let found = [4, 11, 12, 47, 48].map(|partitions| size.bytes(partitions) / MIB);
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn ignores_draining_nodes() {
        let mut state = cluster(6);
        let node = state.nodes.get_mut(&6).unwrap();
        node.set_state(NodeState::Draining);
        assert_eq!(SplitSize::of(&state).bytes(10), 1024 * MIB);
    }
}
