//! The best possible balance that the zones allow, which benchmarks use as their baseline.
//!
//! For example, if nodes are in zones a, b and c, and zone c has a single node, then that node
//! holds a replica of every partition under any placement.

use std::collections::BTreeMap;

use kv_ring::{Error, NodeId, NodeSpec};

/// The number of replicas of each partition.
const REPLICATION_FACTOR: usize = 3;

/// The zone of each node, by node ID.
pub type Zones = BTreeMap<u64, String>;

/// Returns the fraction of all data that each node holds under the most even placement, by node ID.
///
/// # Errors
/// Returns an error if the zone names are invalid.
pub fn loads(zones: &Zones) -> Result<BTreeMap<u64, f64>, Error> {
    let specs = zones.iter().map(|(id, zone)| NodeSpec {
        id: NodeId(*id),
        zone: zone.as_str().into(),
        host: id.to_string().as_str().into(),
        weight: 1,
    });
    let loads = kv_ring::ideal_loads(&specs.collect::<Vec<_>>(), REPLICATION_FACTOR)?;
    Ok(loads.into_iter().map(|(id, load)| (id.0, load)).collect())
}

/// Returns the least amount of data that must be copied to change the nodes from `before` to
/// `after`, as a multiple of the size of all data.
///
/// # Errors
/// Returns an error if the zone names are invalid.
pub fn to_copy(before: &Zones, after: &Zones) -> Result<f64, Error> {
    let had = loads(before)?;
    let more = loads(after)?.into_iter().map(|(id, load)| {
        let had = had.get(&id).copied().unwrap_or(0.0);
        (load - had).max(0.0)
    });
    Ok(more.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_two_nodes_moves_a_third_of_the_replicas() {
        let nodes = |zones: &[&str]| (1..).zip(zones.iter().map(|z| (*z).to_owned())).collect();
        let three: Zones = nodes(&["a", "b", "c"]);
        let five: Zones = nodes(&["a", "b", "c", "a", "b"]);
        for (before, after) in [(&three, &five), (&five, &three)] {
            let copied = to_copy(before, after).unwrap();
            assert!((copied - 1.0).abs() < 1e-6, "{copied}");
        }
        assert!((loads(&five).unwrap()[&3] - 1.0).abs() < 1e-6);
    }
}
