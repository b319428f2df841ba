//! The replicated state of a partition of a global table: its peers, the progress of their scans,
//! and the horizon. See `docs/architecture/regions.md`.
//!
//! Invariants:
//! - The epoch, the horizon and the position of a scan never decrease.
//! - An epoch is applied only when all its feeds consume the change log. Each write is therefore
//!   either in the rows that a scan of the epoch reads, or in the feed.
//! - A write is applied only if the state at that time admits its sender.

use bytes::Bytes;
use prost::Message;

use super::Partition;
use super::command::ReplicaState;
use super::consumers::{Consumer, ConsumerKind};
use crate::meta::regions::{GlobalTable, Link, MemberState};
use crate::mutants::{Mutant, active};
use crate::time::HlcTimestamp;

/// The longest time for which an expired item waits for the horizon, in seconds.
const EXPIRY_WAIT_MAX_S: u64 = 3600;

/// The replication state of a partition. A split's child inherits it.
#[derive(Clone, PartialEq, Message)]
pub struct RegionState {
    /// The [`GlobalTable::epoch`] that `member`, `read_only` and `peers` are from.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(fixed64, tag = "2")]
    pub member: u64,
    /// Whether local writes are rejected, because the replica is joining or leaving.
    #[prost(bool, tag = "3")]
    pub read_only: bool,
    #[prost(message, repeated, tag = "4")]
    pub peers: Vec<PeerState>,
    /// See [`GlobalTable::horizon`].
    #[prost(uint64, tag = "5")]
    pub horizon: u64,
    /// No tombstone has a greater clock.
    #[prost(uint64, tag = "6")]
    pub last_tombstone: u64,
    /// All tombstones up to this clock are purged.
    #[prost(uint64, tag = "7")]
    pub purged_to: u64,
    /// No tombstone with a greater clock has been purged.
    #[prost(uint64, tag = "8")]
    pub last_purged: u64,
    /// The size of the tombstones that were written since the horizon last advanced, in bytes.
    #[prost(uint64, tag = "9")]
    pub tombstone_bytes: u64,
}

/// Another member, and how far the partition's rows have been scanned for it.
#[derive(Clone, PartialEq, Message)]
pub struct PeerState {
    #[prost(message, required, tag = "1")]
    pub link: Link,
    /// The first row that the scan has not sent. The scan is complete at the partition's end.
    #[prost(bytes = "bytes", tag = "2")]
    pub scanned_to: Bytes,
    /// The first row that the running comparison has not covered.
    #[prost(bytes = "bytes", tag = "3")]
    pub compared_to: Bytes,
    /// When the last comparison ended, by the partition's HLC, in ms since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub compared_ms: u64,
}

/// The part of a [`ConsumerUpdate`](super::consumers::ConsumerUpdate) that concerns regions.
#[derive(Clone, PartialEq, Message)]
pub struct RegionUpdate {
    /// A new epoch. Only its first four fields are set.
    #[prost(message, optional, tag = "1")]
    pub epoch: Option<RegionState>,
    #[prost(uint64, tag = "2")]
    pub horizon: u64,
    #[prost(uint64, tag = "3")]
    pub purged_to: u64,
    /// New checkpoints of feeds. Those of feeds that no longer exist are ignored.
    #[prost(message, repeated, tag = "4")]
    pub checkpoints: Vec<Consumer>,
    /// New positions. Each counts only for the scan or the comparison that it names.
    #[prost(message, repeated, tag = "5")]
    pub peers: Vec<PeerState>,
}

impl RegionState {
    /// Returns the state that a table's current epoch calls for.
    pub fn of(global: &GlobalTable) -> RegionState {
        let peers = global.links.iter().map(|link| PeerState {
            link: *link,
            ..Default::default()
        });
        RegionState {
            epoch: global.epoch,
            member: global.member,
            read_only: global.own_state() != MemberState::Active,
            peers: peers.collect(),
            ..Default::default()
        }
    }

    pub fn peer(&self, member: u64) -> Option<&PeerState> {
        self.peers.iter().find(|peer| peer.link.member == member)
    }

    fn adopt(&mut self, mut next: RegionState, now_ms: u64) {
        for peer in &mut next.peers {
            let known = self.peer(peer.link.member);
            peer.compared_ms = known.map_or(now_ms, |known| known.compared_ms);
            if let Some(known) = known.filter(|known| known.link.scan == peer.link.scan) {
                peer.scanned_to = known.scanned_to.clone();
                peer.compared_to = known.compared_to.clone();
            }
        }
        (self.epoch, self.member) = (next.epoch, next.member);
        (self.read_only, self.peers) = (next.read_only, next.peers);
    }

    fn advance(&mut self, progress: PeerState, end: &Bytes, now_ms: u64) {
        let mut peers = self.peers.iter_mut();
        let Some(peer) = peers.find(|peer| peer.link.member == progress.link.member) else {
            return;
        };
        if peer.link.scan == progress.link.scan && progress.scanned_to > peer.scanned_to {
            peer.scanned_to = progress.scanned_to;
        }
        if peer.compared_ms != progress.compared_ms {
            return;
        }
        if progress.compared_to >= end {
            peer.compared_to = Bytes::new();
            peer.compared_ms = now_ms.max(peer.compared_ms + 1);
        } else if progress.compared_to > peer.compared_to {
            peer.compared_to = progress.compared_to;
        }
    }
}

impl ReplicaState {
    /// Returns the change log consumer of a link, unless the link is suspended.
    pub fn feed_of(&self, link: &Link) -> Option<&Consumer> {
        let mut consumers = self.consumers.iter();
        consumers.find(|c| c.id == link.feed && c.kind() == ConsumerKind::Region)
    }

    /// Whether the partition can apply the epoch of `next` now.
    pub fn can_adopt(&self, next: &RegionState) -> bool {
        let has_feed = |peer: &PeerState| peer.link.feed == 0 || self.feed_of(&peer.link).is_some();
        self.regions.as_ref().map_or(0, |r| r.epoch) < next.epoch && next.peers.iter().all(has_feed)
    }

    /// Returns the clock up to which tombstones may be purged.
    pub fn purge_bound(&self) -> u64 {
        if active(Mutant::PurgesByAge) {
            self.timestamp
                .saturating_sub(HlcTimestamp::from_wall(1_000).0)
        } else {
            self.regions.as_ref().map_or(0, |regions| regions.horizon)
        }
    }

    /// Returns the time before which items count as expired, in seconds. A global table waits for
    /// the horizon, so that an item whose TTL another region has extended in time does not vanish
    /// until the extension arrives.
    ///
    /// The wait is limited, or expired items would fill the disks while a peer is down. The limit
    /// applies once the node has run for as long (`uptime_s`), so that a region that was down
    /// itself can first catch up.
    pub fn expiry_bound_s(&self, now_s: u64, uptime_s: u64) -> u64 {
        let Some(regions) = self.regions.as_ref().filter(|r| !r.peers.is_empty()) else {
            return now_s;
        };
        let horizon_s = now_s.min(HlcTimestamp(regions.horizon).wall_ms() / 1000);
        if uptime_s >= EXPIRY_WAIT_MAX_S {
            horizon_s.max(now_s.saturating_sub(EXPIRY_WAIT_MAX_S))
        } else {
            horizon_s
        }
    }

    /// Returns the replication state of a split's child, and leaves it half of the tombstones.
    pub(super) fn split_regions(&mut self) -> Option<Box<RegionState>> {
        self.regions.as_mut()?.tombstone_bytes /= 2;
        self.regions.clone()
    }

    pub(super) fn apply_region_update(&mut self, update: RegionUpdate) {
        let now_ms = HlcTimestamp(self.timestamp).wall_ms();
        if let Some(next) = update.epoch.filter(|next| self.can_adopt(next)) {
            self.regions.get_or_insert_default().adopt(next, now_ms);
        }
        let Some(regions) = &mut self.regions else {
            return;
        };
        if update.horizon > regions.horizon {
            (regions.horizon, regions.tombstone_bytes) = (update.horizon, 0);
        }
        regions.purged_to = regions.purged_to.max(update.purged_to);
        for progress in update.peers {
            regions.advance(progress, &self.end, now_ms);
        }
        for moved in update.checkpoints {
            let feed = self.consumers.iter_mut().find(|c| c.id == moved.id);
            if let Some(feed) = feed.filter(|feed| moved.checkpoint > feed.checkpoint) {
                (feed.checkpoint, feed.logged_bytes) = (moved.checkpoint, moved.logged_bytes);
            }
        }
    }
}

impl Partition {
    /// Whether every local write must be logged, because a feed exists or is about to.
    pub(super) fn feeds_regions(&self) -> bool {
        let mut consumers = self.state.consumers.iter();
        consumers.any(|consumer| consumer.kind() == ConsumerKind::Region)
            || (self.definition.as_ref()).is_some_and(|d| d.record.region_feeds().next().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_waits_for_the_horizon_for_a_limited_time() {
        let state = |peers| ReplicaState {
            regions: Some(Box::new(RegionState {
                horizon: HlcTimestamp::from_wall(5_000).0,
                peers,
                ..Default::default()
            })),
            ..Default::default()
        };
        let global = state(vec![PeerState::default()]);
        let wait_s = EXPIRY_WAIT_MAX_S;
        assert_eq!(global.expiry_bound_s(3, wait_s), 3);
        assert_eq!(global.expiry_bound_s(wait_s, wait_s), 5);
        assert_eq!(global.expiry_bound_s(wait_s + 900, wait_s), 900);
        // This region may be the one that was down.
        assert_eq!(global.expiry_bound_s(wait_s + 900, wait_s - 1), 5);
        assert_eq!(state(Vec::new()).expiry_bound_s(1_000_000, 0), 1_000_000);
    }
}
