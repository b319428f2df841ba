//! Follows the probes between this node and its peers, and chooses a relay for each broken link.
//!
//! In each *round*, a node sends a numbered probe to every peer, which echoes the number in its own
//! next probe. A missing echo reveals a failure in either direction. Silence is counted in rounds,
//! so a node that was paused itself suspects no peer. TCP turns packet loss into delays, so the
//! round trips are measured too.
//!
//! In a large cluster, a healthy link skips most rounds, and its ends take turns to request an
//! echo. A link that is in doubt skips none, as in SWIM (Das et al., 2002), and news go to all
//! peers in the next round. Detection thus takes no longer than in a small cluster.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Assessment, REPORTED_AFTER_US};
use crate::clock::ClusterClock;
use crate::ids::NodeId;
use crate::store::backlog::Pressure;
use crate::wire::health::{ClockReading, Measures, Probe};

/// The interval between rounds, in µs.
const ROUND_US: u64 = 400_000;
/// A node sends about this many probes per round on links that are not in doubt.
const PROBES_PER_ROUND: u64 = 16;
/// An echo arrives within this many rounds, because the peer sends it in its own next round.
const ECHO_ROUNDS: u64 = 2;
/// A link is silent if more rounds than this have no echo. On a healthy link, up to two have none.
const UNANSWERED_MAX: u64 = 3;
/// A round trip is late from this long on, in µs. Linux retransmits after at least 200 ms.
const LATE_US: u64 = 150_000;
/// A link is unreliable from this many [failures](Link::failures) on.
pub(super) const UNRELIABLE_FAILURES: u32 = 4;
/// A node is isolated if no link has had an echo for this many rounds.
const ISOLATED_ROUNDS: u64 = 12;

#[derive(Debug, Default)]
struct Link {
    /// The peer's latest probe, and the round in which it arrived.
    probe: Option<(Probe, u64)>,
    /// The latest round that the peer has echoed.
    echoed: u64,
    /// The latest round up to which no echo is missing.
    answered: u64,
    /// The latest round in which an echo was requested, and the next one in which one is due.
    requested: u64,
    due: u64,
    /// Whether the next round must request an echo, or send one.
    is_in_doubt: bool,
    owes_echo: bool,
    /// The latest round in which the peer's host has refused a connection.
    refused: u64,
    /// Bit n is set if the link was silent n requests ago.
    silences: u64,
    /// The same for late round trips.
    late: u32,
    /// When the latest probe arrived, in monotonic µs.
    arrived_us: u64,
    relayed_since_us: Option<u64>,
}

impl Link {
    fn is_silent(&self, round: u64) -> bool {
        round - self.answered > UNANSWERED_MAX
    }

    /// How often the link has fallen silent in the last 64 requests, or turned late in the last 32.
    fn failures(&self) -> u32 {
        let spells = |rounds: u64| (rounds & !(rounds >> 1)).count_ones();
        spells(self.silences) + spells(self.late.into())
    }

    fn is_bad(&self, round: u64) -> bool {
        self.is_silent(round) || self.failures() >= UNRELIABLE_FAILURES
    }

    /// The peer's latest probe, unless it is outdated.
    fn recent(&self, round: u64) -> Option<&Probe> {
        let (probe, arrived) = self.probe.as_ref()?;
        (round - arrived <= UNANSWERED_MAX || !self.is_silent(round)).then_some(probe)
    }

    /// Decides whether `round` requests an echo. A healthy link skips `skipped` rounds.
    fn advance(&mut self, round: u64, skipped: u64) {
        let is_waiting = self.echoed < self.requested;
        if !is_waiting {
            self.answered = self.answered.max(round - 1);
        }
        let is_overdue = is_waiting && round >= self.requested + ECHO_ROUNDS;
        let is_in_doubt = std::mem::take(&mut self.is_in_doubt) || self.is_silent(round);
        if round >= self.due || is_overdue || is_in_doubt {
            // The peer's request comes first next time, so both ends measure the round trip.
            let turn = ECHO_ROUNDS.min(skipped);
            (self.requested, self.due) = (round, round + 1 + skipped + turn);
            self.late <<= 1;
            self.silences = self.silences << 1 | u64::from(self.is_silent(round));
        } else if self.owes_echo {
            self.due = round + skipped;
        }
    }
}

/// What all peers must learn as soon as it changes.
#[derive(Debug, Default, PartialEq)]
struct News {
    is_avoided: bool,
    is_on_probation: bool,
    engine_pressure: u32,
    bad_links: Vec<u64>,
}

/// The links from this node to its peers.
#[derive(Debug)]
pub(super) struct Links {
    /// The upper half is the node's incarnation, so rounds grow across restarts.
    round: u64,
    next_round_us: u64,
    /// When the current round and the few before it began, in monotonic µs.
    began_us: VecDeque<u64>,
    links: BTreeMap<NodeId, Link>,
    announced: News,
    node: NodeId,
}

impl Links {
    pub fn new(node: NodeId, incarnation: u64) -> Links {
        Links {
            round: incarnation << 32,
            next_round_us: 0,
            began_us: VecDeque::new(),
            links: BTreeMap::new(),
            announced: News::default(),
            node,
        }
    }

    /// Records a probe, and passes its reading on to `clock`.
    pub fn on_probe(&mut self, from: NodeId, probe: Probe, clock: &ClusterClock, now_us: u64) {
        let Some(link) = self.links.get_mut(&from) else {
            return;
        };
        let known = link.probe.as_ref().map_or(0, |(known, _)| known.round);
        if probe.round <= known {
            return;
        }
        if probe.round >> 32 != known >> 32 {
            // The peer has restarted, which explains its silence.
            (link.silences, link.late) = (0, 0);
        }
        let mut trip_us = None;
        if let Some(age) = self.round.checked_sub(probe.echo) {
            link.echoed = link.echoed.max(probe.echo);
            link.answered = link.answered.max(probe.echo);
            let began_us = usize::try_from(age)
                .ok()
                .and_then(|it| self.began_us.get(it));
            trip_us = began_us.map(|it| now_us.saturating_sub(it.saturating_add(probe.held_us)));
            link.late |= u32::from(trip_us >= Some(LATE_US));
        }
        clock.observe(from, probe.clock, trip_us, now_us);
        link.owes_echo |= probe.wants_echo;
        let before = link.probe.as_ref().map_or(&[][..], |it| &it.0.bad_links);
        let bad = probe.bad_links.iter().filter(|it| !before.contains(it));
        let bad: Vec<NodeId> = bad.map(|it| NodeId(*it)).collect();
        (link.probe, link.arrived_us) = (Some((probe, self.round)), now_us);
        // This node may be asked to pass frames on to those nodes.
        for node in bad {
            self.doubt(if node == self.node { from } else { node });
        }
    }

    /// Makes the next round request an echo from `peer`.
    pub fn doubt(&mut self, peer: NodeId) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.is_in_doubt = true;
        }
    }

    /// Records that `peer` uses a relay. The skipped rounds then count as unanswered, so that the
    /// responses take a relay too.
    pub fn on_relayed(&mut self, peer: NodeId) {
        if let Some(link) = self.links.get_mut(&peer).filter(|it| it.echoed > 0) {
            link.answered = link.echoed;
            (link.requested, link.is_in_doubt) = (link.requested.max(self.round), true);
        }
    }

    pub fn on_refused(&mut self, peer: NodeId) {
        if let Some(link) = self.links.get_mut(&peer) {
            (link.refused, link.is_in_doubt) = (self.round, true);
        }
    }

    /// Begins a round with the current peers if one is due, and returns whether it was.
    pub fn advance(&mut self, peers: impl FnOnce() -> BTreeSet<NodeId>, now_us: u64) -> bool {
        if now_us < self.next_round_us {
            return false;
        }
        let peers = peers();
        self.next_round_us = now_us + ROUND_US;
        let skipped = (peers.len() as u64).saturating_sub(1) / PROBES_PER_ROUND;
        self.links.retain(|peer, _| peers.contains(peer));
        self.round += 1;
        self.began_us.push_front(now_us);
        self.began_us.truncate(2 * UNANSWERED_MAX as usize);
        for peer in peers {
            let link = self.links.entry(peer).or_insert_with(|| Link {
                answered: self.round,
                ..Link::default()
            });
            link.advance(self.round, skipped);
        }
        true
    }

    /// Returns the probes of the current round.
    pub fn probes(
        &mut self,
        measures: Measures,
        is_avoided: bool,
        is_on_probation: bool,
        clock: ClockReading,
        now_us: u64,
    ) -> impl Iterator<Item = (NodeId, Probe)> {
        let bad = self.links.iter().filter(|(_, it)| it.is_bad(self.round));
        let bad_links: Vec<u64> = bad.map(|(peer, _)| peer.0).collect();
        let news = News {
            is_avoided,
            is_on_probation,
            engine_pressure: measures.engine_pressure,
            bad_links: bad_links.clone(),
        };
        let (round, has_news) = (self.round, news != self.announced);
        self.announced = news;
        self.links.iter_mut().filter_map(move |(peer, link)| {
            let wants_echo = link.requested == round;
            if !(std::mem::take(&mut link.owes_echo) || wants_echo || has_news) {
                return None;
            }
            let probe = Probe {
                round,
                wants_echo,
                echo: link.probe.as_ref().map_or(0, |(probe, _)| probe.round),
                held_us: now_us.saturating_sub(link.arrived_us),
                measures,
                is_avoided,
                is_on_probation,
                bad_links: bad_links.clone(),
                clock,
            };
            Some((*peer, probe))
        })
    }

    /// Returns the measures that peers have sent recently.
    pub fn measures(&self) -> impl Iterator<Item = Measures> {
        let probes = self.links.values().filter_map(|it| it.recent(self.round));
        probes.map(|probe| probe.measures)
    }

    /// The number of recent failures that most links have had at least. Those of a single link
    /// could be the fault of either end.
    pub fn typical_failures(&self) -> u32 {
        let mut failures: Vec<u32> = self.links.values().map(Link::failures).collect();
        failures.sort_unstable_by(|a, b| b.cmp(a));
        let median = failures.get((failures.len() / 2).max(1));
        median.copied().unwrap_or(0)
    }

    /// Returns a peer that has good links to this node and to `to`.
    fn relay_to(&self, to: NodeId) -> Option<NodeId> {
        let good = self.links.iter().filter(|(_, it)| !it.is_bad(self.round));
        let probes = good.filter_map(|(peer, link)| Some((*peer, link.recent(self.round)?)));
        let candidates = probes.filter(|(_, probe)| !probe.bad_links.contains(&to.0));
        // The relays for different peers differ, which spreads the work.
        let best = candidates.min_by_key(|(peer, probe)| (probe.is_avoided, peer.0 ^ to.0));
        best.map(|(peer, _)| peer)
    }

    /// Returns the part of the assessment that concerns the peers.
    pub fn assess(&mut self, now_us: u64) -> Assessment {
        let round = self.round;
        let bad = self.links.iter().filter(|(_, link)| link.is_bad(round));
        let is_cut_off = |link: &Link| round - link.answered.max(link.refused) > ISOLATED_ROUNDS;
        let mut found = Assessment {
            relays: { bad.filter_map(|(peer, _)| Some((*peer, self.relay_to(*peer)?))) }.collect(),
            is_isolated: self.links.len() > 1 && self.links.values().all(is_cut_off),
            ..Assessment::default()
        };
        for (peer, link) in &mut self.links {
            if let Some(probe) = link.recent(round).filter(|probe| probe.is_avoided) {
                found.avoided.insert(*peer);
                found
                    .on_probation
                    .extend(probe.is_on_probation.then_some(*peer));
            }
            let percent = link.recent(round).map(|it| it.measures.engine_pressure);
            if let Some(percent) = percent.filter(|percent| *percent > 0) {
                found.peer_pressures.insert(*peer, Pressure(percent));
            }
            if !found.relays.contains_key(peer) {
                link.relayed_since_us = None;
                found
                    .unreachable
                    .extend(link.is_silent(round).then_some(*peer));
            } else if now_us >= *link.relayed_since_us.get_or_insert(now_us) + REPORTED_AFTER_US
                // An overloaded peer also responds late.
                && link.silences != 0
            {
                found.broken_links.insert(*peer);
            }
        }
        found
    }
}
