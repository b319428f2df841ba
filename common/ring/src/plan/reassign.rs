//! Reassigns the tokens of leaving nodes to other nodes.
//!
//! If a token is simply removed, its data goes to the next node on the ring. Where zones alternate,
//! shifting tokens cannot even that out. The leaving node's data must move anyway, so reassigning a
//! token in place chooses its destination at little cost.

use super::change::Change;
use super::insert::{collect, for_affected};
use super::layout::Layout;
use super::relax::Budget;
use crate::Token;

/// The maximum number of recipients per round. The most underloaded nodes are chosen.
const RECIPIENTS_MAX: usize = 8;
/// The cost of moving a unit of length, in units of distance. It corresponds to nodes that miss
/// their targets by 10%.
const PRICE: f64 = 0.2;

/// Reassigns some of the `freed` tokens to underloaded nodes. `tokens_max` limits each node's total
/// number of tokens.
pub(crate) fn reassign_tokens(
    layout: &mut Layout,
    freed: &[Token],
    budget: &Budget<'_>,
    tokens_max: &[usize],
    rounds: usize,
) {
    let mut freed = freed.to_vec();
    let mut moved = budget.reference.moved(layout);
    for round in 0..rounds {
        let recipients = recipients(layout, tokens_max);
        let mut candidates: Vec<Candidate> = freed
            .iter()
            .flat_map(|&token| recipients.iter().map(move |&node| (token, node)))
            .filter_map(|(token, node)| evaluate(layout, budget, token, node))
            .collect();
        candidates.sort_by(|a, b| {
            b.gain
                .total_cmp(&a.gain)
                .then((a.token, a.node).cmp(&(b.token, b.node)))
        });
        let wanted = freed.len().div_ceil(rounds - round);
        let (mut taken, mut arcs) = (Vec::new(), Vec::new());
        for candidate in candidates {
            let is_near = arcs
                .iter()
                .any(|&arc: &usize| arc.abs_diff(candidate.arc) <= 2 * layout.replicas);
            if taken.len() == wanted || is_near || moved + candidate.moves > budget.moved_max {
                continue;
            }
            moved += candidate.moves;
            arcs.push(candidate.arc);
            taken.push((candidate.token, candidate.node));
        }
        if taken.is_empty() {
            break;
        }
        freed.retain(|token| taken.iter().all(|(other, _)| other != token));
        let tokens = layout.owned_tokens().chain(taken).collect();
        layout.set_tokens(tokens);
        moved = budget.reference.moved(layout);
    }
}

struct Candidate {
    token: Token,
    node: u32,
    arc: usize,
    gain: f64,
    moves: f64,
}

/// Returns the nodes that are furthest below their target load and may get another token.
fn recipients(layout: &Layout, tokens_max: &[usize]) -> Vec<u32> {
    let mut counts = vec![0; layout.topology.nodes()];
    layout
        .owners
        .as_slice()
        .iter()
        .for_each(|&node| counts[node as usize] += 1);
    let filled = layout
        .amounts
        .iter()
        .zip(&layout.targets)
        .map(|(actual, target)| actual.load / target.load);
    let mut recipients: Vec<(f64, u32)> = filled
        .zip(0..)
        .filter(|&(filled, node)| filled < 1.0 && counts[node as usize] < tokens_max[node as usize])
        .collect();
    recipients.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
    recipients.truncate(RECIPIENTS_MAX);
    recipients.into_iter().map(|(_, node)| node).collect()
}

/// Evaluates giving a freed token to a node. Returns `None` if that brings no gain.
fn evaluate(layout: &Layout, budget: &Budget<'_>, token: Token, node: u32) -> Option<Candidate> {
    let arc = layout.arc(token);
    let length = token.fraction_since(layout.tokens[layout.before(arc)]);
    let mut change = Change::default();
    collect(layout, node, arc, &mut change);
    let mut moves = 0.0;
    for_affected(layout, node, arc, |affected, list| {
        let (end, length) = if affected == arc {
            (token, length)
        } else {
            (layout.tokens[affected], layout.length(affected))
        };
        moves += budget
            .reference
            .moves(end, length, layout.list(affected), list);
    });
    let gain = change
        .optimum(layout, &layout.targets, (length, length), 0.0)
        .gain
        - PRICE * moves.max(0.0);
    (gain > 0.0).then_some(Candidate {
        token,
        node,
        arc,
        gain,
        moves,
    })
}
