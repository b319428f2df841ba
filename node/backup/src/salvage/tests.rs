use bytes::Bytes;
use kv_core::api::leaderless::Replication;
use kv_core::meta::state::table_end;
use kv_core::salvage::SurvivingReplica;

use super::plan::{self, Quality};
use super::volume::{Facts, Header, Span, Volume};
use crate::partitions::row_of;

pub(super) const TABLE: u64 = 7;

/// Returns the row key of a letter. The empty string is the end of the table.
pub(super) fn row(key: &str) -> Bytes {
    match key {
        "" => table_end(TABLE),
        "^" => row_of(TABLE, &[]),
        _ => row_of(TABLE, key.as_bytes()),
    }
}

/// Returns a volume with replicas of these ranges, terms and indexes. The voters are nodes 1 to 3.
pub(super) fn volume(node: u64, replicas: &[(&str, &str, u64, u64)]) -> Volume {
    let replicas = replicas
        .iter()
        .map(|&(start, end, term, index)| SurvivingReplica {
            start: row(start),
            end: row(end),
            term,
            index,
            timestamp: index,
            voters: vec![1, 2, 3],
            outgoing: Vec::new(),
            has_log: true,
        });
    Volume {
        header: Header {
            node,
            ..Header::default()
        },
        facts: Facts {
            replicas: replicas.collect(),
            ..Facts::default()
        },
        ..Volume::default()
    }
}

fn with_gap(mut volume: Volume, start: &str, end: &str) -> Volume {
    let (start, end) = (row(start), row(end));
    volume.facts.gaps.push(Span { start, end });
    volume
}

fn planned(volumes: &[Volume]) -> Vec<(Vec<usize>, Quality)> {
    let pieces = plan::pieces(volumes, TABLE, None).into_iter();
    pieces.map(|piece| (piece.sources, piece.quality)).collect()
}

#[test]
fn a_range_is_complete_only_with_a_majority_of_its_voters() {
    let whole = |node, term, index| volume(node, &[("^", "", term, index)]);
    assert_eq!(planned(&[whole(1, 2, 9)]), [(vec![0], Quality::Stale(9))]);
    // The greater term wins over the longer log.
    assert_eq!(
        planned(&[whole(1, 2, 9), whole(2, 3, 5)]),
        [(vec![1], Quality::Complete)]
    );
    let [copy, learner, mut retired, mut joint] = [
        whole(1, 2, 8),
        whole(4, 2, 8),
        whole(2, 2, 8),
        whole(2, 2, 10),
    ];
    retired.header.is_distrusted = true;
    joint.facts.replicas[0].outgoing = vec![1, 3, 4];
    for other in [copy, learner, retired, joint] {
        let quality = planned(&[whole(1, 2, 9), other])[0].1;
        assert!(matches!(quality, Quality::Stale(_)), "{quality:?}");
    }
}

#[test]
fn a_split_child_is_later_than_its_parent_before_the_split() {
    let parent = volume(1, &[("^", "", 2, 5)]);
    let halves = volume(2, &[("^", "m", 2, 6), ("m", "t", 2, 8)]);
    let expected = [
        (vec![1], Quality::Complete),
        (vec![1], Quality::Complete),
        (vec![0], Quality::Stale(5)),
    ];
    assert_eq!(planned(&[parent, halves]), expected);
}

#[test]
fn a_gap_is_filled_from_another_volume() {
    let latest = with_gap(volume(1, &[("^", "", 2, 9)]), "c", "g");
    let behind = with_gap(volume(2, &[("^", "", 2, 8)]), "e", "k");
    let complete = || (vec![0], Quality::Complete);
    let expected = [
        complete(),
        (vec![1], Quality::Stale(8)),
        (vec![0], Quality::Missing),
        complete(),
        complete(),
    ];
    assert_eq!(planned(&[latest, behind]), expected);
}

#[test]
fn a_leaderless_range_needs_a_replica_of_every_write_quorum() {
    let volumes = [1, 2].map(|node| volume(node, &[("^", "", 0, 0)]));
    let quality = |count: usize, w, sloppy_quorum| {
        let replication = Replication {
            n: 3,
            r: 2,
            w,
            sloppy_quorum,
        };
        plan::choose(&volumes[..count], &row("a"), Some(replication)).1
    };
    assert_eq!(
        [quality(2, 2, false), quality(1, 3, false)],
        [Quality::Complete; 2]
    );
    assert_eq!(
        [quality(1, 2, false), quality(2, 2, true)],
        [Quality::Stale(0); 2]
    );
    assert_eq!(quality(0, 3, false), Quality::Missing);
}
