//! Adds tokens to nodes, each at the position that brings loads and shares closest to the targets.
//!
//! A new token moves data only to its owner ([`crate::placement`]), so no data moves between other
//! nodes.

use super::change::{Change, Optimum};
use super::layout::{Amount, Layout};
use crate::Token;
use crate::circle::WithToken;
use crate::placement::Circle;

/// The approximate number of arcs that are evaluated for one token. Larger rings use a sample that
/// rotates with each round.
const CANDIDATES_MAX: usize = 768;
/// The maximum number of preceding arcs whose lists are compared when a token is evaluated.
const AFFECTED_MAX: usize = 512;
/// After this many consecutive lists that already contain the node, the earlier lists are assumed
/// to contain it too.
const UNCHANGED_MAX: usize = 8;

/// Adds tokens in `rounds` rounds of about equal size. `growing` lists each node with its number of
/// new tokens.
pub(crate) fn insert(layout: &mut Layout, growing: &[(u32, usize)], rounds: usize) {
    let start = layout.amounts.clone();
    let goal = layout.targets.clone();
    for round in 0..rounds {
        // Advance the targets in proportion to the tokens added, so that the first token does not
        // take the node's whole load.
        let progress = ratio(round + 1, rounds);
        let between = |from: f64, to: f64| (from + (to - from) * progress).max(to * f64::EPSILON);
        let targets: Vec<Amount> = start
            .iter()
            .zip(&goal)
            .map(|(start, goal)| Amount {
                load: between(start.load, goal.load),
                share: between(start.share, goal.share),
            })
            .collect();
        let mut added = Vec::new();
        for (offset, &(node, count)) in growing.iter().enumerate() {
            let wanted = count * (round + 1) / rounds - count * round / rounds;
            pick(
                layout,
                &targets,
                node,
                wanted,
                round + offset * rounds,
                &mut added,
            );
        }
        let mut tokens: Vec<(Token, u32)> = layout.owned_tokens().collect();
        tokens.extend(added.iter().map(|&(_, token, node)| (token, node)));
        layout.set_tokens(tokens);
    }
}

/// Picks the best arcs for `wanted` new tokens of a node and updates the amounts. `added` lists the
/// arcs that are already taken.
fn pick(
    layout: &mut Layout,
    targets: &[Amount],
    node: u32,
    wanted: usize,
    offset: usize,
    added: &mut Vec<(usize, Token, u32)>,
) {
    let count = layout.tokens.len();
    let stride = (count / CANDIDATES_MAX).max(1);
    let mut change = Change::default();
    let mut candidates: Vec<(Optimum, usize)> = (0..count.div_ceil(stride))
        .map(|index| (index * stride + offset % stride) % count)
        .filter_map(|arc| Some((evaluate(layout, targets, node, arc, &mut change)?, arc)))
        .collect();
    candidates.sort_by(|(a, a_arc), (b, b_arc)| b.gain.total_cmp(&a.gain).then(a_arc.cmp(b_arc)));
    let mut left = wanted;
    for (_, arc) in candidates {
        if left == 0 {
            break;
        }
        if added.iter().any(|&(taken, _, _)| taken == arc) {
            continue;
        }
        // Evaluate the arc again, because the tokens added since then change the result.
        let Some(optimum) = evaluate(layout, targets, node, arc, &mut change) else {
            continue;
        };
        change.apply(&mut layout.amounts, optimum.length);
        added.push((
            arc,
            layout.tokens[layout.before(arc)].advanced_by(optimum.length),
            node,
        ));
        left -= 1;
    }
}

/// Returns the best position for a token of `node` within an arc, and its gain. Returns `None` if
/// the arc is too short.
fn evaluate(
    layout: &Layout,
    targets: &[Amount],
    node: u32,
    arc: usize,
    change: &mut Change,
) -> Option<Optimum> {
    let (length, margin) = (layout.length(arc), layout.length_min());
    if length < 2.0 * margin {
        return None;
    }
    collect(layout, node, arc, change);
    Some(change.optimum(layout, targets, (margin, length - margin), 0.0))
}

/// Stores the effect of a new token of `node` within `arc` in `change`. The free length is the part
/// of the arc before the token.
pub(crate) fn collect(layout: &Layout, node: u32, arc: usize, change: &mut Change) {
    change.clear();
    let first = layout.owners.owner(arc, 0);
    for_affected(layout, node, arc, |affected, list| {
        if affected == arc {
            change.relist_free(layout.list(arc), list, (first, node));
        } else {
            change.relist(layout.list(affected), list, layout.length(affected));
        }
    });
}

/// Calls `visit` with each arc whose list a new token of `node` within `arc` changes, and with the
/// new list. It visits the part of `arc` before the token first, then goes counterclockwise.
pub(crate) fn for_affected(
    layout: &Layout,
    node: u32,
    arc: usize,
    mut visit: impl FnMut(usize, &[u32]),
) {
    let circle = WithToken {
        base: &layout.owners,
        at: arc,
        node,
    };
    let list = |arc: usize| layout.topology.place(&circle, arc, layout.replicas);
    visit(arc, list(arc).as_slice());
    let (mut before, mut unchanged) = (layout.before(arc), 0);
    for _ in 0..AFFECTED_MAX.min(layout.tokens.len() - 1) {
        // Stop at an earlier token of the node, or when the walk ends before it reaches the new
        // token. The same then holds for all earlier arcs.
        if layout.owners.owner(before, 0) == node {
            break;
        }
        let after = list(before);
        unchanged = if layout.list(before).contains(&node) {
            unchanged + 1
        } else {
            0
        };
        if !after.contains(node) || unchanged > UNCHANGED_MAX {
            break;
        }
        visit(before, after.as_slice());
        before = layout.before(before);
    }
}

#[expect(clippy::cast_precision_loss, reason = "small counts")]
fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole as f64
}
