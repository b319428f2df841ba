//! Shifts tokens between their neighbours until the nodes reach their targets.
//!
//! Shifting a token within its two arcs changes neither the order of the tokens nor any preference
//! list. A piece of one arc goes to the other, which affects only the nodes in which the two lists
//! differ. Loads are therefore linear in the arc lengths, and the distance from the targets is a
//! convex parabola in each shift. Moving each token in turn to its own minimum (coordinate descent)
//! converges.
//!
//! Moved data is counted against the placement before the plan ([`Reference`]), so a piece that
//! must move anyway can go to a different node at no cost. Under a move budget, moving data has a
//! price that falls with each pass, so the shifts with the most gain per byte happen first.

use super::change::Change;
use super::layout::{Layout, NO_NODE};
use super::reference::{Reference, missing};
use crate::Token;
use crate::placement::Circle;

/// The limit on the data that a plan may move.
pub(crate) struct Budget<'a> {
    pub reference: &'a Reference,
    /// The maximum data placed on nodes that did not hold it, as a fraction of one replica of all
    /// data.
    pub moved_max: f64,
}

/// The maximum number of passes over all tokens.
const PASSES: usize = 24;
/// A price below this counts as low. It is about the gain from evening out two nodes that differ by
/// 1%.
const PRICE_LOW: f64 = 0.02;
/// Nodes within this fraction of their targets are not adjusted.
const TOLERANCE: f64 = 0.002;
/// The search stops after a pass that gains less than this fraction of the total gain.
const GAIN_MIN: f64 = 0.001;

/// Shifts the tokens that are `movable`.
pub(crate) fn relax(
    layout: &mut Layout,
    budget: Option<&Budget<'_>>,
    movable: impl Fn(&Layout, usize) -> bool,
) {
    if layout.tokens.len() < 2 {
        return;
    }
    let mut moved = budget.map_or(0.0, |budget| budget.reference.moved(layout));
    let mut price = budget.map_or(0.0, |_| steepest(layout, &movable));
    let mut total = 0.0;
    for _ in 0..PASSES {
        price /= 2.0;
        let mut gained = 0.0;
        let is_off = off_target(layout);
        for token in 0..layout.tokens.len() {
            if !movable(layout, token) {
                continue;
            }
            let next = layout.after(token);
            if !lists_any(layout, token, &is_off) && !lists_any(layout, next, &is_off) {
                continue;
            }
            let change = shift(layout, token, next);
            let pricing = budget.map(|budget| Pricing {
                budget,
                moved,
                price,
            });
            let steps = [
                clockwise(layout, token, next, pricing.as_ref()),
                counterclockwise(layout, token, next, pricing.as_ref()),
            ];
            let best = steps.iter().map(|step| {
                (
                    change.optimum(layout, &layout.targets, step.range, step.price),
                    step.moves,
                )
            });
            let Some((optimum, moves)) = best.max_by(|a, b| a.0.gain.total_cmp(&b.0.gain)) else {
                continue;
            };
            if optimum.gain <= 0.0 || optimum.length.abs() < layout.length_min() / 64.0 {
                continue;
            }
            let at = &mut layout.tokens[token];
            *at = if optimum.length >= 0.0 {
                at.advanced_by(optimum.length)
            } else {
                at.moved_back_by(-optimum.length)
            };
            change.apply(&mut layout.amounts, optimum.length);
            moved += optimum.length.abs() * moves;
            gained += optimum.gain;
        }
        total += gained;
        // A pass at a high price gains little, which does not mean that later passes will.
        if price < PRICE_LOW && gained <= total * GAIN_MIN {
            break;
        }
    }
}

/// The remaining move budget and the current price of moving data.
struct Pricing<'a> {
    budget: &'a Budget<'a>,
    moved: f64,
    price: f64,
}

/// A direction in which a token may shift.
struct Step {
    /// The range of the shift. Positive values are clockwise.
    range: (f64, f64),
    /// The cost per unit of length.
    price: f64,
    /// The data moved per unit of absolute length.
    moves: f64,
}

impl Pricing<'_> {
    /// Returns the maximum length that can go from list `from` to list `to`, and the data moved per
    /// unit of length.
    fn bound(
        &self,
        room: f64,
        (holders, reach): (&[u32], f64),
        from: &[u32],
        to: &[u32],
    ) -> (f64, f64) {
        let moves = missing(to, holders) - missing(from, holders);
        let left = (self.budget.moved_max - self.moved).max(0.0);
        let affordable = if moves > 0.0 {
            left / moves
        } else {
            f64::INFINITY
        };
        (room.min(reach).min(affordable), moves)
    }
}

fn clockwise(layout: &Layout, token: usize, next: usize, pricing: Option<&Pricing<'_>>) -> Step {
    let (at, limit) = (
        layout.tokens[token],
        layout.tokens.get(token + 1).copied().unwrap_or(Token::MAX),
    );
    let room = room(layout, at, limit);
    let Some(pricing) = pricing else {
        return Step {
            range: (0.0, room),
            price: 0.0,
            moves: 0.0,
        };
    };
    let (room, moves) = pricing.bound(
        room,
        pricing.budget.reference.ahead(at),
        layout.list(next),
        layout.list(token),
    );
    Step {
        range: (0.0, room),
        price: pricing.price * moves,
        moves,
    }
}

fn counterclockwise(
    layout: &Layout,
    token: usize,
    next: usize,
    pricing: Option<&Pricing<'_>>,
) -> Step {
    let (at, limit) = (
        layout.tokens[token],
        if token == 0 {
            Token::MIN
        } else {
            layout.tokens[token - 1]
        },
    );
    let room = room(layout, limit, at);
    let Some(pricing) = pricing else {
        return Step {
            range: (-room, 0.0),
            price: 0.0,
            moves: 0.0,
        };
    };
    let (room, moves) = pricing.bound(
        room,
        pricing.budget.reference.behind(at),
        layout.list(token),
        layout.list(next),
    );
    Step {
        range: (-room, 0.0),
        price: -pricing.price * moves,
        moves,
    }
}

/// Returns how far a token can shift between two positions. The interval must not wrap around 0.
fn room(layout: &Layout, from: Token, to: Token) -> f64 {
    if from == to {
        0.0
    } else {
        (to.fraction_since(from) - layout.length_min()).max(0.0)
    }
}

/// Returns the effect of shifting `token` clockwise, which grows its arc and shrinks the next one.
fn shift(layout: &Layout, token: usize, next: usize) -> Change {
    let mut change = Change::default();
    let firsts = (layout.owners.owner(next, 0), layout.owners.owner(token, 0));
    change.relist_free(layout.list(next), layout.list(token), firsts);
    change
}

/// Returns, for each node, whether it misses its target by more than the tolerance.
fn off_target(layout: &Layout) -> Vec<bool> {
    let is_off = |actual: f64, target: f64| (actual - target).abs() > target * TOLERANCE;
    let both = layout.amounts.iter().zip(&layout.targets);
    both.map(|(actual, target)| {
        is_off(actual.load, target.load) || is_off(actual.share, target.share)
    })
    .collect()
}

/// Returns whether the arc lists any of the nodes that are marked in `nodes`.
fn lists_any(layout: &Layout, arc: usize, nodes: &[bool]) -> bool {
    layout
        .list(arc)
        .iter()
        .any(|&node| node != NO_NODE && nodes[node as usize])
}

/// Returns the greatest gain per unit of length that a small shift of any movable token gives.
fn steepest(layout: &Layout, movable: &impl Fn(&Layout, usize) -> bool) -> f64 {
    let step = layout.length_min();
    let slopes = (0..layout.tokens.len())
        .filter(|&token| movable(layout, token))
        .map(|token| {
            let change = shift(layout, token, layout.after(token));
            change
                .optimum(layout, &layout.targets, (-step, step), 0.0)
                .gain
                / step
        });
    slopes.fold(0.0, f64::max)
}
