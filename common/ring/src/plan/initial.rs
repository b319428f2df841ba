//! The order of a new cluster's tokens, and their positions before they are shifted.
//!
//! Zones alternate as evenly as their token counts allow. Within a zone, each node's tokens are
//! also spread evenly over the ring, but each token is jittered within its interval. A node
//! therefore has different neighbours at each token, and its data spreads over many nodes when it
//! leaves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::{NodeSpec, Token, Zone};

/// Returns evenly spaced tokens with their owners, in an order that interleaves zones and nodes.
/// `counts` has the number of tokens of each node.
pub(crate) fn order(nodes: &[NodeSpec], counts: &[usize]) -> Vec<(Token, u32)> {
    let mut zones: BTreeMap<&Zone, Vec<(u64, u32)>> = BTreeMap::new();
    for ((node, &count), index) in nodes.iter().zip(counts).zip(0..) {
        let intervals =
            (0..count as u64).map(|interval| (jittered(node.id.0, interval, count as u64), index));
        zones.entry(&node.zone).or_default().extend(intervals);
    }
    let zones: Vec<Vec<(u64, u32)>> = zones
        .into_values()
        .map(|mut tokens| {
            tokens.sort_unstable();
            tokens
        })
        .collect();
    let slots = interleave(&zones.iter().map(Vec::len).collect::<Vec<_>>());
    let positions = Token::evenly_spaced(u32::try_from(slots.len()).unwrap_or(u32::MAX));
    positions
        .into_iter()
        .zip(slots)
        .map(|(position, (zone, index))| (position, zones[zone][index].1))
        .collect()
}

/// Interleaves sequences of the given lengths as evenly as possible. Returns the sequence and the
/// entry for each slot. The j-th of k entries is due in the window from j / k to (j + 1) / k. Among
/// the entries whose window has begun, the one whose window ends first is next (Baruah et al.,
/// *Proportionate progress*, 1996).
fn interleave(lengths: &[usize]) -> Vec<(usize, usize)> {
    let total: usize = lengths.iter().sum();
    let slot = |entry: usize, length: usize| (entry * total).div_ceil(length);
    let mut later: BinaryHeap<Reverse<(usize, usize, usize)>> = (0..lengths.len())
        .map(|sequence| Reverse((0, sequence, 0)))
        .collect();
    let mut due: BinaryHeap<Reverse<(usize, usize, usize)>> = BinaryHeap::new();
    let mut slots = Vec::with_capacity(total);
    while slots.len() < total {
        while let Some(&Reverse((begins, sequence, entry))) = later.peek() {
            // If no entry is due yet, take the one whose window begins first.
            if begins > slots.len() && !due.is_empty() {
                break;
            }
            later.pop();
            due.push(Reverse((
                slot(entry + 1, lengths[sequence]),
                sequence,
                entry,
            )));
        }
        let Some(Reverse((_, sequence, entry))) = due.pop() else {
            break;
        };
        slots.push((sequence, entry));
        if entry + 1 < lengths[sequence] {
            later.push(Reverse((
                (entry + 1) * total / lengths[sequence],
                sequence,
                entry + 1,
            )));
        }
    }
    slots
}

/// Returns a pseudorandom point in the given one of `count` equal intervals of `0..2^64`.
fn jittered(id: u64, interval: u64, count: u64) -> u64 {
    let length = u64::MAX / count;
    interval * length + mix(id ^ mix(interval)) % length
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood 2014).
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
