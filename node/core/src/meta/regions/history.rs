//! Lets two regions notice that one of them has started from older volumes, or is a copy.
//!
//! ```text
//!   original   a1 ─ a2 ─ a3 ─ a4 ─ a5      the peer has seen a4
//!   rollback             └─── b4 ─ b5      its history has only a1 to a3, and b4 to b5
//! ```
//! While two regions share a table, each advances a counter in its metadata, and stores the latest
//! *mark* that it has seen at the other's address. A mark also names the process that has written
//! it, so a region that counts on from an older state never reaches a mark that it has lost.
//!
//! Invariant: a region executes a peer's request only if each side's history contains the mark that
//! the other has seen.

use prost::Message;

use super::{Peer, Regions};
use crate::mutants::{Mutant, active};

/// The maximum number of eras in a history. Beyond it, the last era continues.
const ERAS_MAX: usize = 32;
/// The number of marks by which a request or a node's view may lag behind the metadata leader.
const LAG_MAX: u64 = 3;

/// A point in the history of a region.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RegionMark {
    /// The nonce of the metadata leader's process.
    #[prost(fixed64, tag = "1")]
    pub writer: u64,
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// The marks of this region that a peer may have seen, and the mark that it has seen of the peer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RegionHistory {
    /// The last mark of each era, in order. An era is a run of marks with the same writer.
    #[prost(message, repeated, tag = "1")]
    pub eras: Vec<RegionMark>,
    /// The marks up to this count are no longer listed, because the peer has seen a later one.
    #[prost(uint64, tag = "2")]
    pub floor: u64,
    /// The latest mark that the peer has shown at its configured address.
    #[prost(message, optional, tag = "3")]
    pub seen: Option<RegionMark>,
    /// Whether a node has started since the last mark, as all nodes do after a rollback.
    #[prost(bool, tag = "4")]
    pub has_restarted: bool,
}

/// Advances this region's history for each listed peer.
#[derive(Clone, PartialEq, Message)]
pub struct AdvanceHistories {
    /// See [`RegionMark::writer`].
    #[prost(fixed64, tag = "1")]
    pub writer: u64,
    #[prost(message, repeated, tag = "2")]
    pub peers: Vec<PeerMarks>,
}

/// What the last heartbeat of a peer has shown.
#[derive(Clone, PartialEq, Message)]
pub struct PeerMarks {
    #[prost(string, tag = "1")]
    pub region: String,
    /// The peer's latest mark.
    #[prost(message, optional, tag = "2")]
    pub shown: Option<RegionMark>,
    /// The mark of this region that the peer has stored.
    #[prost(message, optional, tag = "3")]
    pub acknowledged: Option<RegionMark>,
}

/// Stores a mark that has arrived with a request, because the heartbeats to its sender fail.
#[derive(Clone, PartialEq, Message)]
pub struct SeeMark {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(message, required, tag = "2")]
    pub mark: RegionMark,
}

/// Why the request of a peer must not be executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    #[error(
        "the region {outdated} has started from older volumes or is a copy: {witness} has seen a \
         later state of it, so they exchange no data. To seed it again, run `regions remove \
         {outdated} --force` in {witness}, delete its tables in {outdated}, and add the replicas \
         again"
    )]
    Diverged { outdated: String, witness: String },
    #[error(
        "the region {receiver} has not yet reached the current metadata leader of {sender} at the \
         configured address: check spec.regions.peers in {receiver} if this persists"
    )]
    Unverified { sender: String, receiver: String },
}

impl RegionHistory {
    pub fn latest(&self) -> Option<RegionMark> {
        self.eras.last().copied()
    }

    fn has_passed(&self, mark: RegionMark) -> bool {
        let is_in = |era: &RegionMark| era.writer == mark.writer && mark.count <= era.count;
        // A peer that knows only a dropped mark is outdated itself, which its own history shows.
        mark.count <= self.floor || self.eras.iter().any(is_in)
    }

    /// Whether `mark` may be a part of this history that is not known here yet, but may also have
    /// been lost in a rollback. The next mark decides that.
    fn is_in_doubt(&self, mark: RegionMark) -> bool {
        self.has_restarted && !self.has_passed(mark)
    }

    /// Whether the region that has this history has passed through `mark`, or is about to.
    fn contains(&self, mark: RegionMark) -> bool {
        let is_about_to = |last: RegionMark| {
            last.writer == mark.writer && mark.count <= last.count.saturating_add(LAG_MAX)
        };
        self.has_passed(mark) || self.latest().is_some_and(is_about_to)
    }

    /// Whether `mark` is well past the seen one, and from the same process. Only the peer at the
    /// configured address can have written it then.
    pub fn lags_behind(&self, mark: RegionMark) -> bool {
        let is_past = |seen: RegionMark| mark.count > seen.count.saturating_add(1);
        (self.seen).is_some_and(|seen| seen.writer == mark.writer && is_past(seen))
    }

    pub(super) fn advance(&mut self, writer: u64, marks: &PeerMarks) {
        // The era before the acknowledged one stays, for the peer's nodes whose views lag.
        let acknowledged = marks.acknowledged.map_or(0, |mark| mark.count);
        while self.eras.len() > 2 && self.eras[1].count < acknowledged {
            self.floor = self.eras.remove(0).count;
        }
        let count = self.latest().map_or(0, |mark| mark.count) + 1;
        let is_full = self.eras.len() >= ERAS_MAX;
        match self.eras.last_mut() {
            Some(last) if last.writer == writer || is_full => last.count = count,
            _ => self.eras.push(RegionMark { writer, count }),
        }
        self.has_restarted = false;
        let seen = self.seen.map_or(0, |mark| mark.count);
        if let Some(shown) = marks.shown.filter(|shown| shown.count > seen) {
            self.seen = Some(shown);
        }
    }
}

impl Regions {
    /// Returns the history that accompanies each request to `peer`.
    pub fn history_for(&self, peer: &str) -> Option<RegionHistory> {
        self.peer(peer)?.history.clone()
    }

    /// Checks that this region and the sender of a request with the history `theirs` have only
    /// moved forward since they last heard of each other.
    ///
    /// # Errors
    /// Fails if either region has lost a state that the other has seen.
    pub fn check_history(&self, peer: &Peer, theirs: &RegionHistory) -> Result<(), HistoryError> {
        if active(Mutant::TrustsRolledBackRegion) {
            return Ok(());
        }
        let none = RegionHistory::default();
        let ours = peer.history.as_ref().unwrap_or(&none);
        let sides = [
            (ours, &self.name, theirs, &peer.name),
            (theirs, &peer.name, ours, &self.name),
        ];
        for (history, name, other, other_name) in sides {
            if other.seen.is_some_and(|seen| !history.contains(seen)) {
                return Err(HistoryError::Diverged {
                    outdated: name.clone(),
                    witness: other_name.clone(),
                });
            }
        }
        Ok(())
    }

    /// Like [`Self::check_history`], for a request that changes something. Its sender must also be
    /// the cluster at the peer's address, and not a copy that runs while the original is down.
    ///
    /// # Errors
    /// Also fails, for about a second, after the sender has elected a metadata leader.
    pub fn check_sender(&self, peer: &Peer, theirs: &RegionHistory) -> Result<(), HistoryError> {
        self.check_history(peer, theirs)?;
        let none = RegionHistory::default();
        let ours = peer.history.as_ref().unwrap_or(&none);
        let has_same_writer =
            |seen: RegionMark| theirs.latest().is_some_and(|it| it.writer == seen.writer);
        let is_in_doubt = ours.seen.is_some_and(|seen| theirs.is_in_doubt(seen))
            || theirs.seen.is_some_and(|seen| ours.is_in_doubt(seen));
        if ours.seen.is_none_or(has_same_writer) && !is_in_doubt {
            return Ok(());
        }
        Err(self.unverified(peer))
    }

    /// Like [`Self::check_sender`], for a request with items. Before the regions share a table, a
    /// copy cannot be told from its original, so items wait for the peer's first mark.
    ///
    /// # Errors
    /// Also fails, for about a second, after the regions have begun to share a table.
    pub fn check_items(&self, peer: &Peer, theirs: &RegionHistory) -> Result<(), HistoryError> {
        self.check_sender(peer, theirs)?;
        let seen = peer.history.as_ref().and_then(|history| history.seen);
        seen.map(drop).ok_or_else(|| self.unverified(peer))
    }

    fn unverified(&self, peer: &Peer) -> HistoryError {
        HistoryError::Unverified {
            sender: peer.name.clone(),
            receiver: self.name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets `own` advance under the leader `writer`, after a heartbeat to `peer` if there is one.
    fn advance(own: &mut RegionHistory, writer: u64, peer: Option<&RegionHistory>) {
        let marks = PeerMarks {
            region: String::new(),
            shown: peer.and_then(RegionHistory::latest),
            acknowledged: peer.and_then(|peer| peer.seen),
        };
        own.advance(writer, &marks);
    }

    fn exchange(east: &mut RegionHistory, writer: u64, west: &mut RegionHistory, rounds: u64) {
        for _ in 0..rounds {
            advance(east, writer, Some(west));
            advance(west, 1000, Some(east));
        }
    }

    /// Returns the result of a write from `east` to `west`.
    fn send(east: &RegionHistory, west: &RegionHistory) -> Result<(), HistoryError> {
        let peer = Peer {
            name: "east".into(),
            history: Some(west.clone()),
            ..Peer::default()
        };
        let regions = Regions {
            name: "west".into(),
            ..Regions::default()
        };
        regions.check_sender(&peer, east)
    }

    fn outdated(result: Result<(), HistoryError>) -> Option<String> {
        match result {
            Err(HistoryError::Diverged { outdated, .. }) => Some(outdated),
            _ => None,
        }
    }

    #[test]
    fn elections_and_outages_raise_no_alarm() {
        let (mut east, mut west) = Default::default();
        for writer in 1..100 {
            exchange(&mut east, writer, &mut west, 2);
            assert_eq!(send(&east, &west), Ok(()));
            assert!(east.eras.len() <= 3);
        }
        for writer in 100..200 {
            advance(&mut east, writer, None);
            assert_eq!(outdated(send(&east, &west)), None);
        }
        assert_eq!(east.eras.len(), ERAS_MAX);
        exchange(&mut east, 200, &mut west, 3);
        assert_eq!(send(&east, &west), Ok(()));
    }

    #[test]
    fn a_region_that_was_rolled_back_never_catches_up_with_its_lost_marks() {
        let (mut east, mut west) = Default::default();
        exchange(&mut east, 1, &mut west, 5);
        let mut restored = east.clone();
        exchange(&mut east, 1, &mut west, 1);
        for writer in 2..100 {
            advance(&mut restored, writer, None);
            assert_eq!(outdated(send(&restored, &west)).unwrap(), "east");
        }
    }

    #[test]
    fn a_region_that_was_rolled_back_exchanges_nothing_before_its_first_mark() {
        let (mut east, mut west) = Default::default();
        exchange(&mut east, 1, &mut west, 5);
        let mut older = east.clone();
        exchange(&mut east, 1, &mut west, LAG_MAX);
        assert_eq!((send(&older, &west), send(&west, &older)), (Ok(()), Ok(())));
        (older.has_restarted, east.has_restarted) = (true, true);
        assert!(send(&older, &west).is_err() && send(&west, &older).is_err());
        assert_eq!((send(&east, &west), send(&west, &east)), (Ok(()), Ok(())));
    }

    #[test]
    fn the_receiver_is_named_if_it_is_the_outdated_one() {
        let (mut east, mut west) = Default::default();
        exchange(&mut east, 1, &mut west, 5);
        let mut restored = west.clone();
        (2..10).for_each(|writer| exchange(&mut east, writer, &mut west, 2));
        advance(&mut restored, 1001, None);
        assert_eq!(outdated(send(&east, &restored)).unwrap(), "west");
    }

    #[test]
    fn a_copy_cannot_write_while_the_original_is_down() {
        let (mut east, mut west) = Default::default();
        exchange(&mut east, 1, &mut west, 5);
        let mut copy = east.clone();
        advance(&mut copy, 2, Some(&west));
        let result = send(&copy, &west);
        assert!(matches!(result, Err(HistoryError::Unverified { .. })));
        exchange(&mut east, 3, &mut west, 1);
        assert_eq!(send(&east, &west), Ok(()));
        assert_eq!(outdated(send(&copy, &west)).unwrap(), "east");
    }
}
