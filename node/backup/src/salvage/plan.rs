//! Chooses the volumes from which each key range is read, and judges how current the result is.
//!
//! An acknowledged entry is in the logs of a majority, and the log with the greatest term and index
//! among any majority has all such entries (Ongaro and Ousterhout, "In Search of an Understandable
//! Consensus Algorithm", 2014, section 5.4.1).

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::api::leaderless::Replication;
use kv_core::meta::records::{GroupRecord, Role};
use kv_core::meta::state::table_end;
use kv_core::salvage::SurvivingReplica;

use super::volume::Volume;
use crate::partitions::row_of;

/// How current a range is. The worse, the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quality {
    Complete,
    /// It may lack the writes after this HLC timestamp, which is 0 if it is not known.
    Stale(u64),
    /// No volume can read it.
    Missing,
}

/// A range in which no volume has a boundary of a replica or of a gap.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Piece {
    pub start: Bytes,
    pub end: Bytes,
    /// The positions of the volumes to read. Only leaderless tables have several.
    pub sources: Vec<usize>,
    pub quality: Quality,
}

/// Adds the replicas whose states a volume has lost, if the metadata places them on its node. They
/// rank below all others.
pub(super) fn assume_replicas(volumes: &mut [Volume], groups: &[GroupRecord]) {
    for volume in volumes.iter_mut().filter(|it| it.facts.replicas.is_empty()) {
        let is_voter = |group: &&GroupRecord| {
            let mut members = group.members.iter();
            members.any(|it| it.node == volume.header.node && it.role() == Role::Voter)
        };
        let has_rows = !volume.facts.chunk_ends.is_empty();
        let own = groups.iter().filter(|it| has_rows && it.start < it.end);
        let replicas = own.filter(is_voter).map(|group| SurvivingReplica {
            start: group.start.clone(),
            end: group.end.clone(),
            ..SurvivingReplica::default()
        });
        volume.facts.replicas = replicas.collect();
        volume.facts.replicas.sort_by(|a, b| a.start.cmp(&b.start));
    }
}

/// Divides a table into pieces, in key order. `leaderless` is its replication, if it has no Raft
/// groups.
pub(super) fn pieces(
    volumes: &[Volume],
    table: u64,
    leaderless: Option<Replication>,
) -> Vec<Piece> {
    let (first, last) = (row_of(table, &[]), table_end(table));
    let mut bounds = BTreeSet::from([&first, &last]);
    for facts in volumes.iter().map(|volume| &volume.facts) {
        let from = facts.replicas.partition_point(|it| it.end <= first);
        let replicas = facts.replicas[from..]
            .iter()
            .take_while(|it| it.start < last);
        let replicas = replicas.flat_map(|it| [&it.start, &it.end]);
        let gaps = facts.gaps.iter().flat_map(|it| [&it.start, &it.end]);
        bounds.extend(
            replicas
                .chain(gaps)
                .filter(|key| (&first..&last).contains(key)),
        );
    }
    let ranges = bounds.iter().zip(bounds.iter().skip(1));
    let pieces = ranges.map(|(start, end)| {
        let (sources, quality) = choose(volumes, start, leaderless);
        Piece {
            start: (*start).clone(),
            end: (*end).clone(),
            sources,
            quality,
        }
    });
    pieces.collect()
}

/// Returns the volumes from which a row is read, and how current it is.
pub(super) fn choose(
    volumes: &[Volume],
    row: &[u8],
    leaderless: Option<Replication>,
) -> (Vec<usize>, Quality) {
    let holders = volumes.iter().enumerate();
    let holders = holders.filter_map(|(at, volume)| Some((at, volume.replica_at(row)?)));
    let is_readable = |at: usize| volumes[at].is_readable(row);
    let trusted = holders.clone();
    let trusted = trusted.filter(|(at, it)| it.has_log && !volumes[*at].header.is_distrusted);
    let node = |(at, _): (usize, _)| volumes[at].header.node;
    if let Some(replication) = leaderless {
        let nodes: BTreeSet<u64> = trusted.filter(|it| is_readable(it.0)).map(node).collect();
        // A sloppy quorum may consist of other nodes, whose hints may be lost.
        let overlaps = nodes.len() + replication.w as usize > replication.n as usize;
        let quality = match holders.clone().any(|(at, _)| is_readable(at)) {
            true if overlaps && !replication.sloppy_quorum => Quality::Complete,
            true => Quality::Stale(0),
            false => Quality::Missing,
        };
        return (holders.map(|(at, _)| at).collect(), quality);
    }
    let position = |replica: &SurvivingReplica| (replica.term, replica.index);
    let Some((at, best)) = holders
        .clone()
        .max_by_key(|it| (is_readable(it.0), position(it.1)))
    else {
        return (Vec::new(), Quality::Missing);
    };
    let nodes: BTreeSet<u64> = trusted.map(node).collect();
    let has_majority =
        |voters: &[u64]| 2 * voters.iter().filter(|it| nodes.contains(it)).count() > voters.len();
    let is_complete = holders.clone().all(|it| position(it.1) <= position(best))
        && has_majority(&best.voters)
        && (best.outgoing.is_empty() || has_majority(&best.outgoing));
    let quality = match is_readable(at) {
        true if is_complete => Quality::Complete,
        true => Quality::Stale(best.timestamp),
        false => Quality::Missing,
    };
    (vec![at], quality)
}
