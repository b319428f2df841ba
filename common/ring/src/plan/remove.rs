//! Removes tokens from a node, choosing those whose removal brings loads and shares closest to the
//! targets.
//!
//! Removing a token moves data only away from its owner ([`crate::placement`]).

use super::change::Change;
use super::layout::Layout;
use crate::Token;
use crate::circle::WithoutToken;
use crate::placement::Circle;

/// The maximum number of preceding arcs whose lists are compared when a token is evaluated.
const AFFECTED_MAX: usize = 512;
/// The maximum number of rounds. If there are more tokens to remove, a round removes several.
const ROUNDS_MAX: usize = 64;

/// Removes `count` tokens from `node` and returns them.
pub(crate) fn remove(layout: &mut Layout, node: u32, count: usize) -> Vec<Token> {
    let (mut left, mut freed) = (count, Vec::new());
    for round in 0..ROUNDS_MAX {
        if left == 0 {
            break;
        }
        let wanted = left.div_ceil(ROUNDS_MAX - round);
        let mut change = Change::default();
        let mut candidates: Vec<(f64, usize)> = (0..layout.tokens.len())
            .filter(|&token| layout.owners.owner(token, 0) == node)
            .map(|token| (evaluate(layout, token, &mut change), token))
            .collect();
        candidates.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
        let removed: Vec<usize> = candidates
            .iter()
            .take(wanted)
            .map(|&(_, token)| token)
            .collect();
        freed.extend(removed.iter().map(|&token| layout.tokens[token]));
        let kept = layout
            .owned_tokens()
            .enumerate()
            .filter(|(token, _)| !removed.contains(token));
        let tokens: Vec<(Token, u32)> = kept.map(|(_, owned)| owned).collect();
        layout.set_tokens(tokens);
        left -= wanted.min(left);
    }
    freed
}

/// Returns how much closer the layout is to its targets without `token`.
fn evaluate(layout: &Layout, token: usize, change: &mut Change) -> f64 {
    let circle = WithoutToken {
        base: &layout.owners,
        at: token,
    };
    let node = layout.owners.owner(token, 0);
    change.clear();
    change.reshare(
        node,
        layout.owners.owner(layout.after(token), 0),
        layout.length(token),
    );
    let mut arc = token;
    for _ in 0..AFFECTED_MAX.min(layout.tokens.len()) {
        let is_earlier_token = arc != token && layout.owners.owner(arc, 0) == node;
        if !layout.list(arc).contains(&node) || is_earlier_token {
            break;
        }
        let after = layout.topology.place(&circle, arc, layout.replicas);
        change.relist(layout.list(arc), after.as_slice(), layout.length(arc));
        arc = layout.before(arc);
    }
    change
        .optimum(layout, &layout.targets, (0.0, 0.0), 0.0)
        .gain
}
