//! The metrics of replication between regions.
//!
//! Only the metadata leader exports the gauges of the peers. Each node counts the rows that it has
//! handled.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kv_core::regions::{PeerState, RegionStatus};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use crate::runtime::mailbox::Mailboxes;

const INTERVAL: Duration = Duration::from_secs(1);

type Labels = [(&'static str, String); 1];
type Gauges = Family<Labels, Gauge<f64, AtomicU64>>;
type Counters = Family<Labels, Counter>;

/// Handles of the metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    up: Gauges,
    diverged: Gauges,
    lag: Gauges,
    backlog: Gauges,
    clock_offset: Gauges,
    removal: Gauges,
    horizon_age: Gauge<f64, AtomicU64>,
    catching_up: Gauge,
    received_rows: Counters,
    conflicts: Counters,
    divergent_items: Counters,
    matched_items: Counters,
    pub(super) failed_handshakes: Counter,
}

/// Returns the state of the peers, or `None` if this node is not the metadata leader.
pub async fn status(mailboxes: &Mailboxes) -> Option<RegionStatus> {
    let found = mailboxes.inspect(|reactor| reactor.region_status()).await;
    found.into_iter().flatten().next()
}

/// Adds the regions that have a replica but are not configured, because their automatic removal
/// needs an alert too. A peer has supplied their names, and label values are not escaped.
fn add_reported(peers: &mut Vec<String>, status: Option<&RegionStatus>) {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    for peer in status.iter().flat_map(|status| &status.peers) {
        if !peers.contains(&peer.name) && peer.name.bytes().all(is_plain) {
            peers.push(peer.name.clone());
        }
    }
}

fn labels(peer: &str) -> Labels {
    [("peer", peer.to_owned())]
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "region_up",
            "Whether a peer region answers heartbeats, on the metadata leader",
            self.up.clone(),
        );
        registry.register(
            "region_rolled_back",
            "Whether this region or a peer has started from older volumes, on the metadata leader",
            self.diverged.clone(),
        );
        registry.register_with_unit(
            "region_lag",
            "Age of the oldest write that a peer region has not acknowledged, on the metadata leader",
            Unit::Seconds,
            self.lag.clone(),
        );
        registry.register_with_unit(
            "region_backlog",
            "Size of the changes that are retained for a peer region, on the metadata leader",
            Unit::Bytes,
            self.backlog.clone(),
        );
        registry.register_with_unit(
            "region_clock_offset",
            "Clock of a peer region minus that of this region, on the metadata leader",
            Unit::Seconds,
            self.clock_offset.clone(),
        );
        registry.register_with_unit(
            "region_removal",
            "Progress towards the automatic removal of a peer region, which happens at 1, on the metadata leader",
            Unit::Other("ratio".to_owned()),
            self.removal.clone(),
        );
        registry.register_with_unit(
            "region_horizon_age",
            "Time since the point up to which all regions have all writes, on the metadata leader",
            Unit::Seconds,
            self.horizon_age.clone(),
        );
        registry.register(
            "region_catching_up",
            "Whether this node rejects requests for global tables because its region has had an outage",
            self.catching_up.clone(),
        );
        registry.register(
            "region_received_rows",
            "Items and tombstones that a peer region has sent",
            self.received_rows.clone(),
        );
        registry.register(
            "region_conflicts",
            "Writes that lost against a concurrent write in another region",
            self.conflicts.clone(),
        );
        registry.register(
            "region_divergent_items",
            "Items that the periodic comparison with a peer region found to differ, and repaired",
            self.divergent_items.clone(),
        );
        registry.register(
            "region_matched_items",
            "Items that the periodic comparison with a peer region found to be equal",
            self.matched_items.clone(),
        );
        registry.register(
            "region_failed_handshakes",
            "Connections to the port for regions that failed the TLS handshake",
            self.failed_handshakes.clone(),
        );
    }

    /// Copies the core's values periodically. Never returns.
    pub(super) async fn follow(&self, mailboxes: &Mailboxes) {
        let mut exported = Vec::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let state = mailboxes.view.load().state.clone();
            let (gate, now_us) = (&mailboxes.health.region_gate, mailboxes.clock.mono_us());
            let is_blocked = |table: &u64| gate.blocks(&state, *table, now_us);
            (self.catching_up).set(state.tables.keys().any(is_blocked).into());
            let regions = &state.regions;
            if regions.peers.is_empty() && exported.is_empty() {
                continue;
            }
            let mut peers: Vec<String> =
                regions.peers.iter().map(|peer| peer.name.clone()).collect();
            let status = status(mailboxes).await;
            add_reported(&mut peers, status.as_ref());
            // Clearing the families instead would let a scrape miss the series of current peers.
            for peer in exported.iter().filter(|peer| !peers.contains(peer)) {
                for family in self.counters() {
                    family.remove(&labels(peer));
                }
            }
            for peer in exported
                .iter()
                .filter(|peer| status.is_none() || !peers.contains(peer))
            {
                for family in self.gauges() {
                    family.remove(&labels(peer));
                }
            }
            self.set_status(status.as_ref(), &peers);
            self.count(mailboxes, &peers).await;
            exported = peers;
        }
    }

    fn gauges(&self) -> [&Gauges; 6] {
        [
            &self.up,
            &self.diverged,
            &self.lag,
            &self.backlog,
            &self.clock_offset,
            &self.removal,
        ]
    }

    fn counters(&self) -> [&Counters; 4] {
        [
            &self.received_rows,
            &self.conflicts,
            &self.divergent_items,
            &self.matched_items,
        ]
    }

    fn set_status(&self, status: Option<&RegionStatus>, peers: &[String]) {
        self.horizon_age
            .set(status.map_or(0.0, |status| seconds(status.horizon_age_ms)));
        let all = status.iter().flat_map(|status| &status.peers);
        for peer in all.filter(|peer| peers.contains(&peer.name)) {
            let values = [
                f64::from(u8::from(peer.state == PeerState::Up)),
                f64::from(u8::from(peer.state == PeerState::Diverged)),
                seconds(peer.lag_ms),
                peer.backlog_bytes as f64,
                peer.clock_offset_ms as f64 / 1000.0,
                peer.removal_ratio,
            ];
            for (family, value) in self.gauges().into_iter().zip(values) {
                family.get_or_create(&labels(&peer.name)).set(value);
            }
        }
    }

    async fn count(&self, mailboxes: &Mailboxes, peers: &[String]) {
        let reactors: Vec<BTreeMap<_, _>> = mailboxes
            .inspect(|reactor| reactor.region_counts().clone())
            .await;
        for peer in peers {
            let mut totals = [0; 4];
            for counts in reactors.iter().filter_map(|counts| counts.get(peer)) {
                totals[0] += counts.rows_received;
                totals[1] += counts.conflicts;
                totals[2] += counts.divergent_items;
                totals[3] += counts.matched_items;
            }
            for (family, total) in self.counters().into_iter().zip(totals) {
                // The total is too low if a stalled reactor did not respond.
                let counter = family.get_or_create(&labels(peer));
                counter.inc_by(total.saturating_sub(counter.get()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_core::regions::PeerStatus;

    use super::*;

    #[test]
    fn exports_unconfigured_regions_with_plain_names() {
        let reported = ["west", "north", "a\"b"].map(|name| PeerStatus {
            name: name.to_owned(),
            ..PeerStatus::default()
        });
        let status = RegionStatus {
            peers: reported.into(),
            horizon_age_ms: 0,
        };
        let mut peers = vec!["west".to_owned()];
        add_reported(&mut peers, Some(&status));
        assert_eq!(peers, ["west", "north"]);
    }
}
