//! Evaluates how a candidate change to the layout affects its distance from the targets.
//!
//! The distance is the weighted sum of the squared errors of each node's load and share: Σ (load −
//! target)² / target + ⅒ Σ (share − target)² / target. A change with one free length x adds a + b·x
//! to the loads and shares of some nodes, so the distance is a parabola in x with a closed-form
//! minimum.

use super::layout::{Amount, Layout};

/// The weight of share errors relative to load errors. Stored data matters more than which node is
/// first in a list.
const SHARE_WEIGHT: f64 = 0.1;

#[derive(Clone, Copy, Debug, Default)]
struct Line {
    node: u32,
    fixed: Amount,
    slope: Amount,
}

/// A candidate change: each node's gain as a linear function of one free length.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    lines: Vec<Line>,
}

/// The optimal free length of a change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Optimum {
    pub length: f64,
    /// The decrease in distance. Negative if the distance grows.
    pub gain: f64,
}

impl Change {
    pub fn clear(&mut self) {
        self.lines.clear();
    }

    fn line(&mut self, node: u32) -> &mut Line {
        let index = self
            .lines
            .iter()
            .position(|line| line.node == node)
            .unwrap_or_else(|| {
                self.lines.push(Line {
                    node,
                    ..Line::default()
                });
                self.lines.len() - 1
            });
        &mut self.lines[index]
    }

    /// Moves an arc of fixed length from the nodes of list `from` to those of list `to`.
    pub fn relist(&mut self, from: &[u32], to: &[u32], length: f64) {
        difference(to, from).for_each(|node| self.line(node).fixed.load += length);
        difference(from, to).for_each(|node| self.line(node).fixed.load -= length);
    }

    /// Moves a piece of the free length from list `from` to list `to`, and its share from node
    /// `old_first` to node `new_first`.
    pub fn relist_free(&mut self, from: &[u32], to: &[u32], (old_first, new_first): (u32, u32)) {
        difference(to, from).for_each(|node| self.line(node).slope.load += 1.0);
        difference(from, to).for_each(|node| self.line(node).slope.load -= 1.0);
        self.line(new_first).slope.share += 1.0;
        self.line(old_first).slope.share -= 1.0;
    }

    /// Moves a fixed length of share from node `from` to node `to`.
    pub fn reshare(&mut self, from: u32, to: u32, length: f64) {
        self.line(to).fixed.share += length;
        self.line(from).fixed.share -= length;
    }

    /// Returns the length in `[low, high]` that brings the layout closest to `targets`, if each
    /// unit of length costs `price`.
    pub fn optimum(
        &self,
        layout: &Layout,
        targets: &[Amount],
        (low, high): (f64, f64),
        price: f64,
    ) -> Optimum {
        let (mut constant, mut linear, mut square) = (0.0, price, 0.0);
        let mut add = |actual: f64, target: f64, fixed: f64, slope: f64, weight: f64| {
            let error = actual - target;
            constant += (2.0 * error + fixed) * fixed * weight / target;
            linear += 2.0 * (error + fixed) * slope * weight / target;
            square += slope * slope * weight / target;
        };
        for Line { node, fixed, slope } in &self.lines {
            let (actual, target) = (layout.amounts[*node as usize], targets[*node as usize]);
            add(actual.load, target.load, fixed.load, slope.load, 1.0);
            add(
                actual.share,
                target.share,
                fixed.share,
                slope.share,
                SHARE_WEIGHT,
            );
        }
        let best = if square > 0.0 {
            -linear / (2.0 * square)
        } else {
            low
        };
        let length = best.clamp(low, high);
        Optimum {
            length,
            gain: -(constant + linear * length + square * length * length),
        }
    }

    /// Applies the change to `amounts` with the given free length.
    pub fn apply(&self, amounts: &mut [Amount], length: f64) {
        for Line { node, fixed, slope } in &self.lines {
            let amount = &mut amounts[*node as usize];
            amount.load += fixed.load + slope.load * length;
            amount.share += fixed.share + slope.share * length;
        }
    }
}

/// The nodes of `a` that are not in `b`.
fn difference<'a>(a: &'a [u32], b: &'a [u32]) -> impl Iterator<Item = u32> + 'a {
    a.iter()
        .copied()
        .filter(move |node| *node != super::layout::NO_NODE && !b.contains(node))
}
