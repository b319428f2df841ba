//! `status.regions`, the `RegionsReady` condition, and the peers' share of `Degraded`. A peer never
//! affects `Ready`, because each region serves on its own.

use std::collections::{BTreeMap, BTreeSet};

use kv_crd::condition::{self, ConditionType, ConditionUpdate, MESSAGE_CHARS_MAX, Reason};
use kv_crd::{KvClusterStatus, PeerState, PeerStatus};
use kv_proto::admin::RegionStatus;

use super::inputs::{Inputs, keep};
use super::progress::two_digits;
use crate::model::regions::peer_state;
use crate::plan::regions::{PeerProblem, other_name};

/// The reasons of a condition that does not hold, most serious first.
const PROBLEMS: [Reason; 6] = [
    Reason::RegionCatchingUp,
    Reason::RegionRolledBack,
    Reason::RegionMisconfigured,
    Reason::RegionInUse,
    Reason::RegionUnreachable,
    Reason::RegionConnecting,
];

/// The part of a status that describes the peers.
pub(super) struct RegionsReport {
    pub peers: Vec<PeerStatus>,
    pub ready: ConditionUpdate,
}

impl RegionsReport {
    /// Returns the report, or `None` if the spec has no regions.
    pub(super) fn of(inputs: &Inputs<'_>, before: &KvClusterStatus) -> Option<Self> {
        let regions = inputs.cluster.regions.as_ref()?;
        let view = inputs.observed.view();
        let Some(known) = &view.regions else {
            // The metadata leader may be changing, which says nothing about the peers.
            let kept = Self::kept(inputs, before).filter(|_| view.cluster.is_some());
            return Some(kept.unwrap_or_else(|| Self::unknown(regions.peers.keys(), before)));
        };
        let stored = known.peers.iter().map(|peer| &peer.name);
        let names: BTreeSet<&String> = regions.peers.keys().chain(stored).collect();
        let (peers, reasons): (Vec<_>, Vec<_>) = { names.into_iter() }
            .map(|name| {
                let reported = known.peers.iter().find(|peer| peer.name == *name);
                peer_status(name, reported, inputs.plan.nodes().peer_problems.get(name))
            })
            .unzip();
        let worst = PROBLEMS
            .into_iter()
            .find(|&reason| reasons.contains(&Some(reason)));
        let type_ = ConditionType::RegionsReady;
        let ready = match (other_name(regions, known), worst) {
            (Some(name), _) => {
                let message = format!(
                    "this cluster is the region {name}, and cannot be renamed; remove \
                     spec.regions.peers, set spec.regions.name: {name}, and list the peers again"
                );
                ConditionUpdate::no(type_, Reason::RegionMisconfigured, message)
            }
            (None, Some(reason)) => ConditionUpdate::no(type_, reason, list(&peers)),
            (None, None) => ConditionUpdate::yes(type_, Reason::AllRegionsUp, ""),
        };
        Some(Self { peers, ready })
    }

    /// Returns the previous report if it describes the current spec.
    fn kept(inputs: &Inputs<'_>, before: &KvClusterStatus) -> Option<Self> {
        let type_ = ConditionType::RegionsReady;
        let generation = condition::find(&before.conditions, type_)?.observed_generation;
        let reasons = [&PROBLEMS[..], &[Reason::AllRegionsUp]].concat();
        let ready = keep(&before.conditions, type_, &reasons)?;
        (generation == inputs.object.metadata.generation).then(|| Self {
            peers: before.regions.clone(),
            ready,
        })
    }

    /// A peer with replicas stays listed, because that keeps `spec.regions` from being removed.
    fn unknown<'a>(names: impl Iterator<Item = &'a String>, before: &'a KvClusterStatus) -> Self {
        let mut tables: BTreeMap<&String, u64> = names.map(|name| (name, 0)).collect();
        let in_use = before.regions.iter().filter(|peer| peer.tables > 0);
        tables.extend(in_use.map(|peer| (&peer.name, peer.tables)));
        let unknown = |(name, tables): (&String, u64)| PeerStatus {
            name: name.clone(),
            tables,
            state: PeerState::Unknown,
            ..PeerStatus::default()
        };
        Self {
            peers: tables.into_iter().map(unknown).collect(),
            ready: ConditionUpdate::no(
                ConditionType::RegionsReady,
                Reason::RegionConnecting,
                "the nodes have not reported their peers yet",
            ),
        }
    }

    /// Returns the `Degraded` condition for a peer that needs attention. A peer that is down counts
    /// only if it has replicas, so that regions can be created in any order.
    pub(super) fn degraded(&self) -> Option<ConditionUpdate> {
        let misses_writes = |peer: &PeerStatus| peer.tables > 0 && is_down(peer.state);
        let is_degraded = match self.ready.reason {
            Reason::RegionCatchingUp
            | Reason::RegionRolledBack
            | Reason::RegionMisconfigured
            | Reason::RegionInUse => true,
            Reason::RegionUnreachable => self.peers.iter().any(misses_writes),
            _ => false,
        };
        let (reason, message) = (self.ready.reason, &self.ready.message);
        is_degraded.then(|| ConditionUpdate::yes(ConditionType::Degraded, reason, message))
    }
}

fn is_down(state: PeerState) -> bool {
    matches!(
        state,
        PeerState::Down | PeerState::Suspended | PeerState::Diverged
    )
}

/// Returns the status of a peer, and the reason why it is not ready.
fn peer_status(
    name: &str,
    reported: Option<&RegionStatus>,
    problem: Option<&PeerProblem>,
) -> (PeerStatus, Option<Reason>) {
    let absent = RegionStatus::default();
    let state = match (reported, problem) {
        (Some(reported), _) => peer_state(reported),
        (None, Some(_)) => PeerState::Unconfigured,
        (None, None) => PeerState::Connecting,
    };
    let reported = reported.unwrap_or(&absent);
    let (reason, message) = match problem {
        _ if reported.is_awaited => {
            let message = "this peer has not yet delivered the writes that the local region missed \
                           in its outage, so global tables are not served; \
                           spec.regions.catchUpTimeout: 0s ends the wait, but updates of stale \
                           items then overwrite newer ones";
            (Some(Reason::RegionCatchingUp), Some(message.to_owned()))
        }
        Some(problem) => (Some(problem.reason), Some(problem.message.clone())),
        None if state == PeerState::Up => (None, None),
        None if state == PeerState::Diverged => {
            (Some(Reason::RegionRolledBack), Some(outage(reported)))
        }
        None if is_down(state) => (Some(Reason::RegionUnreachable), Some(outage(reported))),
        None => (
            Some(Reason::RegionConnecting),
            Some("it has not responded yet".to_owned()),
        ),
    };
    let status = PeerStatus {
        name: name.to_owned(),
        state,
        tables: reported.table_count,
        lag_seconds: two_digits(reported.lag_ms / 1_000),
        silent_seconds: is_down(state).then(|| two_digits(reported.silent_ms / 1_000)),
        message: message.map(|text| text.chars().take(MESSAGE_CHARS_MAX).collect()),
    };
    (status, reason)
}

/// Describes why a peer is down. The errors of the nodes already include the next step.
fn outage(peer: &RegionStatus) -> String {
    let message = match (peer.error.as_str(), peer_state(peer)) {
        ("", PeerState::Suspended) => {
            "replication is suspended; check the disk space in both regions"
        }
        ("", _) => "it does not respond; check its cluster and the network",
        (error, _) => error,
    };
    message.to_owned()
}

fn list(peers: &[PeerStatus]) -> String {
    let line =
        |peer: &PeerStatus| Some(format!("region {}: {}", peer.name, peer.message.as_ref()?));
    peers.iter().filter_map(line).collect::<Vec<_>>().join(". ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_in_an_unknown_state_is_not_ready() {
        let reported = RegionStatus {
            state: 99,
            ..RegionStatus::default()
        };
        let (status, reason) = peer_status("west", Some(&reported), None);
        assert_eq!(status.state, PeerState::Unknown);
        assert!(reason.is_some());
    }
}
