//! Plans the list of peer regions in the cluster metadata.
//!
//! Invariant: a peer that shares a table with this region keeps its stored configuration until it
//! has been removed from all tables, even if the spec drops it or gives it another cluster ID. A
//! peer whose Secret or `KvCluster` is unusable also keeps it, so that a deleted Secret does not
//! stop replication.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_crd::condition::Reason;
use kv_proto::admin::{GetRegionsResponse, RegionPeer, RegionSettings, RegionStatus};

use super::{Activity, Plan, PlanInput, Step};
use crate::model::regions::{Regions, ResolvedPeers};
use crate::model::tls::{Policy, Trust};

/// How long a silent peer delays a CA rotation in any case: one hour.
const ROTATION_WAITS_MS: u64 = 3_600_000;
/// How long before the old CA expires a rotation stops waiting for a silent peer that has replicas.
/// For a short-lived CA, it is a tenth of the validity instead.
const EXPIRY_MARGIN: Duration = Duration::from_hours(168);

/// The reason why a peer's configuration differs from the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerProblem {
    /// [`Reason::RegionMisconfigured`] or [`Reason::RegionInUse`].
    pub reason: Reason,
    /// The cause and the next step.
    pub message: String,
}

/// Plans the next step, if the spec has regions and the nodes have reported theirs.
pub(super) fn configure(input: &PlanInput<'_>, plan: &mut Plan) {
    let (Some(regions), Some(resolved), Some(known), Some(identity)) = (
        &input.cluster.regions,
        &input.inventory.peers,
        &input.view.regions,
        &input.inventory.identity,
    ) else {
        return;
    };
    if other_name(regions, known).is_some() {
        return;
    }
    let (wanted, problems) = settings(regions, resolved, known, &identity.cluster_id);
    plan.peer_problems = problems;
    if known.settings.as_ref() != Some(&wanted) {
        plan.steps.push(Step::ConfigureRegions(wanted));
        let configuring = Activity::Configuring;
        plan.activity = Some(
            plan.activity
                .map_or(configuring, |was| was.min(configuring)),
        );
    }
}

/// Returns the name that the nodes have stored for their region, if the spec has another one. They
/// reject all settings with that other name.
#[must_use]
pub fn other_name<'a>(regions: &Regions, known: &'a GetRegionsResponse) -> Option<&'a str> {
    let stored = &known.settings.as_ref()?.name;
    (*stored != regions.name).then_some(stored.as_str())
}

/// Returns the settings to store, and the problems by region name.
fn settings(
    regions: &Regions,
    resolved: &ResolvedPeers,
    known: &GetRegionsResponse,
    own_id: &str,
) -> (RegionSettings, BTreeMap<String, PeerProblem>) {
    let stored = known.settings.iter().flat_map(|settings| &settings.peers);
    let mut peers: BTreeMap<&str, &RegionPeer> =
        stored.map(|peer| (peer.name.as_str(), peer)).collect();
    let is_in_use = |name: &str| {
        let mut all = known.peers.iter();
        all.any(|peer| peer.name == name && peer.table_count > 0)
    };
    let mut problems = BTreeMap::new();
    let mut report = |name: &str, reason, message| {
        problems.insert(name.to_owned(), PeerProblem { reason, message });
    };
    peers.retain(|name, _| regions.peers.contains_key(*name) || is_in_use(name));
    let dropped = peers
        .keys()
        .filter(|name| !regions.peers.contains_key(**name));
    for name in dropped {
        let message = format!(
            "the spec no longer lists it, but it still has replicas of tables; list it again, or \
             run the `regions remove {name}` command"
        );
        report(name, Reason::RegionInUse, message);
    }
    for (name, lookup) in resolved {
        let peer = match lookup {
            Ok(peer) => peer,
            Err(why) => {
                report(name, Reason::RegionMisconfigured, why.clone());
                continue;
            }
        };
        let id = &peer.cluster_id;
        let is_duplicate = |other: &&&RegionPeer| other.name != *name && other.cluster_id == *id;
        let duplicate = peers.values().find(is_duplicate).map(|other| &other.name);
        let replaced = peers.get(name.as_str()).map(|stored| &stored.cluster_id);
        if let Some(owner) = duplicate.or((id == own_id).then_some(&regions.name)) {
            let message = format!(
                "its cluster ID {id} is that of region {owner}; export the Secret from the right \
                 cluster"
            );
            report(name, Reason::RegionMisconfigured, message);
        } else if let Some(old) = replaced.filter(|old| *old != id && is_in_use(name)) {
            let message = format!(
                "it is now cluster {id}, but cluster {old} still has replicas of tables; if that \
                 cluster is lost, run the `regions remove {name} --force` command"
            );
            report(name, Reason::RegionInUse, message);
        } else {
            peers.insert(name, peer);
        }
    }
    let settings = RegionSettings {
        name: regions.name.clone(),
        peers: peers.into_values().cloned().collect(),
        remove_peer_after_ms: regions.remove_peer_after.as_secs().saturating_mul(1_000),
        compare_interval_ms: regions.compare_interval.as_secs().saturating_mul(1_000),
        catch_up_timeout_ms: { regions.catch_up_timeout }
            .map(|timeout| timeout.as_secs().saturating_mul(1_000)),
    };
    (settings, problems)
}

/// Returns the peers that are in contact and report that they trust a CA of this region.
pub(super) fn trusting(known: Option<&GetRegionsResponse>, fingerprint: &String) -> Vec<String> {
    let peers = known.iter().flat_map(|known| &known.peers);
    let trusting = peers.filter(|peer| {
        peer.silent_ms < ROTATION_WAITS_MS && peer.trusted_ca_fingerprints.contains(fingerprint)
    });
    let names = trusting.map(|peer| format!("region {}", peer.name));
    names.collect()
}

/// Returns the reason why the next CA must not issue certificates yet: a peer would reject them.
/// `known` is `None` if the nodes did not report their peers. `now` is in Unix seconds.
///
/// A peer that misses a rotation cannot catch up by itself. The rotation therefore waits for a peer
/// with replicas until it returns or is removed, unless the old CA is about to expire.
pub(super) fn delays_rotation(
    known: Option<&GetRegionsResponse>,
    trust: &Trust,
    policy: &Policy,
    now: i64,
) -> Option<String> {
    let next = &trust.next.as_ref()?.fingerprint;
    let Some(known) = known else {
        return Some(
            "CA rotation is waiting for the nodes to report their peer regions".to_owned(),
        );
    };
    let left = u64::try_from(trust.current.expires.saturating_sub(now)).unwrap_or(0);
    let has_time = Duration::from_secs(left) > EXPIRY_MARGIN.min(policy.ca_duration / 10);
    let is_behind = |peer: &&RegionStatus| {
        let is_awaited = peer.silent_ms < ROTATION_WAITS_MS || (peer.table_count > 0 && has_time);
        is_awaited && !peer.trusted_ca_fingerprints.contains(next)
    };
    let behind = known.peers.iter().filter(is_behind);
    let names: Vec<&str> = behind.map(|peer| peer.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "CA rotation is waiting for region {} to trust the new CA or be removed",
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::regions::PeerSource;
    use crate::model::tls::Ca;

    fn peer(name: &str, cluster_id: &str) -> RegionPeer {
        RegionPeer {
            name: name.into(),
            cluster_id: cluster_id.into(),
            ..RegionPeer::default()
        }
    }

    /// Plans the peer `west`, which is stored with the cluster ID `old`. Returns the cluster ID to
    /// store for it, and its problem.
    fn planned(
        lookup: Option<Result<&str, &str>>,
        table_count: u64,
    ) -> (Option<String>, Option<Reason>) {
        let lookup = lookup.map(|lookup| lookup.map(|id| peer("west", id)).map_err(String::from));
        let mut resolved = ResolvedPeers::from([("north".into(), Ok(peer("north", "n")))]);
        resolved.extend(lookup.map(|lookup| ("west".to_owned(), lookup)));
        let source = PeerSource::Exported {
            endpoint: String::new(),
            secret_name: String::new(),
        };
        let regions = Regions {
            name: "east".into(),
            service: kv_crd::Service::default(),
            remove_peer_after: Duration::from_secs(60),
            compare_interval: Duration::from_secs(90),
            catch_up_timeout: Some(Duration::ZERO),
            peers: { resolved.keys() }
                .map(|name| (name.clone(), source.clone()))
                .collect(),
        };
        let known = GetRegionsResponse {
            settings: Some(RegionSettings {
                peers: vec![peer("west", "old")],
                ..RegionSettings::default()
            }),
            peers: vec![RegionStatus {
                name: "west".into(),
                table_count,
                ..RegionStatus::default()
            }],
        };
        let (mut wanted, mut problems) = settings(&regions, &resolved, &known, "own");
        assert_eq!(wanted.remove_peer_after_ms, 60_000);
        assert_eq!(wanted.compare_interval_ms, 90_000);
        assert_eq!(wanted.catch_up_timeout_ms, Some(0));
        assert_eq!(wanted.peers.remove(0), peer("north", "n"));
        let reason = problems.remove("west").map(|problem| problem.reason);
        assert!(problems.is_empty(), "{problems:?}");
        (wanted.peers.pop().map(|peer| peer.cluster_id), reason)
    }

    #[test]
    fn keeps_a_peer_that_has_replicas_or_cannot_be_looked_up() {
        use Reason::{RegionInUse, RegionMisconfigured};
        for (lookup, tables, id, reason) in [
            (Some(Ok("old")), 1, Some("old"), None),
            (Some(Ok("new")), 0, Some("new"), None),
            (Some(Ok("new")), 1, Some("old"), Some(RegionInUse)),
            (None, 0, None, None),
            (None, 1, Some("old"), Some(RegionInUse)),
            (Some(Err("gone")), 0, Some("old"), Some(RegionMisconfigured)),
            (Some(Ok("own")), 0, Some("old"), Some(RegionMisconfigured)),
            (Some(Ok("n")), 0, Some("old"), Some(RegionMisconfigured)),
        ] {
            let expected = (id.map(String::from), reason);
            assert_eq!(planned(lookup, tables), expected, "{lookup:?}, {tables}");
        }
    }

    #[test]
    fn a_rotation_waits_for_a_silent_peer_with_replicas_until_the_ca_nearly_expires() {
        const DAY: i64 = 86_400;
        let ca = |fingerprint: &str| Ca {
            fingerprint: fingerprint.into(),
            expires: 100 * DAY,
        };
        let trust = Trust {
            current: ca("old"),
            next: Some(ca("new")),
            ..Trust::default()
        };
        let (policy, long) = (Policy::default(), ROTATION_WAITS_MS);
        for (trusted, silent_ms, table_count, day, waits) in [
            ("new", 0, 1, 0, false),
            ("old", 0, 0, 0, true),
            ("old", long, 0, 0, false),
            ("old", long, 1, 92, true),
            ("old", long, 1, 93, false),
            ("old", long - 1, 1, 93, true),
        ] {
            let known = GetRegionsResponse {
                settings: None,
                peers: vec![RegionStatus {
                    silent_ms,
                    table_count,
                    trusted_ca_fingerprints: vec![trusted.into()],
                    ..RegionStatus::default()
                }],
            };
            let why = delays_rotation(Some(&known), &trust, &policy, day * DAY);
            assert_eq!(why.is_some(), waits, "{known:?} on day {day}");
        }
        assert!(delays_rotation(None, &trust, &policy, 0).is_some());
    }
}
