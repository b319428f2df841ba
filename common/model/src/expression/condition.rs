//! Conditions and filters: parsing and evaluation.

use std::cmp::Ordering;
use std::fmt;

use memchr::memmem;

use super::ast::{AttributeType, Comparator, Expr, Operand};
use super::error::{Error, Reason};
use super::path::Path;
use super::placeholders::Placeholders;
use super::resolve::resolve_condition;
use super::work::{TooExpensive, Work};
use super::{Kind, Limits, MAX_BYTES, Source, grammar, lexer, print};
use crate::number::Number;
use crate::value::{AttributeValue, Item};

/// A parsed `ConditionExpression` or `FilterExpression`.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    expr: Expr,
}

/// Parses a condition. `kind` must be [`Kind::Condition`] or [`Kind::Filter`], and appears in error
/// messages.
///
/// # Errors
/// Returns [`Error::Invalid`] if the expression is invalid.
pub fn parse_condition(
    kind: Kind,
    text: &str,
    placeholders: &mut Placeholders,
) -> Result<Condition, Error> {
    let expr = parse_expr(kind, text, placeholders);
    expr.map(|expr| Condition { expr })
        .map_err(|reason| Error::Invalid { kind, reason })
}

pub(super) fn parse_expr(
    kind: Kind,
    text: &str,
    placeholders: &mut Placeholders,
) -> Result<Expr, Reason> {
    let limits = placeholders.limits();
    check_size(text, limits)?;
    let tokens = lexer::tokenize(text, kind);
    let syntax = grammar::parse_condition(text, &tokens, kind, limits)?;
    resolve_condition(&syntax, placeholders)
}

/// Rejects empty and oversized expressions.
pub(super) fn check_size(text: &str, limits: Limits) -> Result<(), Reason> {
    if text.trim_ascii().is_empty() {
        return Err(Reason::Empty);
    }
    if limits.are_exceeded(text.len(), MAX_BYTES) {
        Err(Reason::TooLarge)
    } else {
        Ok(())
    }
}

impl Condition {
    /// Creates a condition from a syntax tree.
    pub fn new(expr: Expr) -> Self {
        Condition { expr }
    }

    pub fn expr(&self) -> &Expr {
        &self.expr
    }

    /// Returns whether `item` satisfies the condition. A missing item has no attributes.
    pub fn matches(&self, item: Option<&Item>) -> bool {
        self.matches_within(item, &Work::for_item(usize::MAX)) == Ok(true)
    }

    /// Like [`Condition::matches`], for a condition that a client wrote.
    ///
    /// # Errors
    /// [`TooExpensive`] if the evaluation exceeds `work`.
    pub fn matches_within(&self, item: Option<&Item>, work: &Work) -> Result<bool, TooExpensive> {
        const EMPTY: &Item = &Item::new();
        let holds = holds(&self.expr, item.unwrap_or(EMPTY), work);
        work.check().map(|()| holds)
    }

    /// Returns whether the expression would also be valid with any other placeholder values of the
    /// same types. This is always true for updates.
    pub fn validity_depends_only_on_types(&self) -> bool {
        self.expr.validity_depends_only_on_types()
    }

    /// Returns all document paths, in source order.
    pub fn paths(&self) -> Vec<&Path> {
        let mut paths = Vec::new();
        self.expr.visit_paths(&mut |path| paths.push(path));
        paths
    }

    /// Rejects a `Query` filter that refers to one of the key attributes in `keys`.
    ///
    /// # Errors
    /// Returns [`Error::FilterOnKey`] for the first of `keys` that the condition refers to.
    pub fn check_no_key_attributes(&self, keys: &[&str]) -> Result<(), Error> {
        let paths = self.paths();
        match keys
            .iter()
            .find(|key| paths.iter().any(|path| path.head() == **key))
        {
            Some(key) => Err(Error::FilterOnKey {
                attribute: (*key).to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Prints the condition with generated placeholders. The result parses to an equal condition.
    pub fn to_source(&self) -> Source {
        print::condition(&self.expr)
    }
}

/// Prints the text of [`Condition::to_source`].
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_source().text)
    }
}

/// An evaluated operand: borrowed from the item or the request, or computed by `size`.
enum Evaluated<'v> {
    Borrowed(&'v AttributeValue),
    Size(AttributeValue),
}

impl Evaluated<'_> {
    fn get(&self) -> &AttributeValue {
        match self {
            Evaluated::Borrowed(value) => value,
            Evaluated::Size(size) => size,
        }
    }
}

fn evaluate<'v>(operand: &'v Operand, item: &'v Item, work: &Work) -> Option<Evaluated<'v>> {
    match operand {
        Operand::Path(path) => path.get(item).map(Evaluated::Borrowed),
        Operand::Value(value) => Some(Evaluated::Borrowed(value)),
        Operand::Size(_) if work.check().is_err() => None,
        Operand::Size(inner) => {
            let size = size(evaluate(inner, item, work)?.get(), work)?;
            Some(Evaluated::Size(AttributeValue::N(Number::from(size))))
        }
    }
}

/// Returns the result of the `size` function: UTF-16 code units for a string (as in DynamoDB and
/// DynamoDB Local 2.6), bytes for a binary, and elements for a set, list or map. Other types have
/// no size.
fn size(value: &AttributeValue, work: &Work) -> Option<u64> {
    let size = match value {
        // Decoding is about eight times as slow as comparing.
        AttributeValue::S(text) if !text.is_ascii() => work
            .spend(8 * text.len())
            .then(|| text.encode_utf16().count())?,
        AttributeValue::S(text) => work.spend(text.len()).then_some(text.len())?,
        AttributeValue::B(bytes) => bytes.len(),
        AttributeValue::M(members) => members.len(),
        AttributeValue::L(elements) => elements.len(),
        AttributeValue::Ss(set) => set.len(),
        AttributeValue::Ns(set) => set.len(),
        AttributeValue::Bs(set) => set.len(),
        AttributeValue::N(_) | AttributeValue::Bool(_) | AttributeValue::Null => return None,
    };
    u64::try_from(size).ok()
}

fn holds(expr: &Expr, item: &Item, work: &Work) -> bool {
    match expr {
        _ if work.check().is_err() => false,
        Expr::And(terms) => terms.iter().all(|term| holds(term, item, work)),
        Expr::Or(terms) => terms.iter().any(|term| holds(term, item, work)),
        Expr::Not(inner) => !holds(inner, item, work),
        Expr::Compare {
            comparator,
            left,
            right,
        } => {
            match (evaluate(left, item, work), evaluate(right, item, work)) {
                (Some(left), Some(right)) => compare(*comparator, left.get(), right.get(), work),
                // A missing operand is unequal to everything, including another missing operand.
                _ => *comparator == Comparator::NotEqual,
            }
        }
        Expr::Between {
            operand,
            lower,
            upper,
        } => {
            let values = (
                evaluate(operand, item, work),
                evaluate(lower, item, work),
                evaluate(upper, item, work),
            );
            let (Some(value), Some(lower), Some(upper)) = values else {
                return false;
            };
            compare(Comparator::GreaterOrEqual, value.get(), lower.get(), work)
                && compare(Comparator::LessOrEqual, value.get(), upper.get(), work)
        }
        Expr::In { operand, list } => evaluate(operand, item, work).is_some_and(|value| {
            let mut elements = list
                .iter()
                .filter_map(|element| evaluate(element, item, work));
            elements.any(|element| work.equal(element.get(), value.get()))
        }),
        Expr::AttributeExists(path) => path.get(item).is_some(),
        Expr::AttributeNotExists(path) => path.get(item).is_none(),
        Expr::AttributeType { operand, expected } => evaluate(operand, item, work)
            .is_some_and(|value| AttributeType::of(value.get()) == *expected),
        Expr::BeginsWith { operand, prefix } => {
            match (evaluate(operand, item, work), evaluate(prefix, item, work)) {
                (Some(value), Some(prefix)) => {
                    work.spend(text_bytes(value.get()).min(text_bytes(prefix.get())))
                        && begins_with(value.get(), prefix.get())
                }
                _ => false,
            }
        }
        Expr::Contains { container, element } => {
            match (
                evaluate(container, item, work),
                evaluate(element, item, work),
            ) {
                (Some(container), Some(element)) => contains(container.get(), element.get(), work),
                _ => false,
            }
        }
    }
}

/// Compares two values of the same ordered type. Strings and binaries compare bytewise.
pub(super) fn order(left: &AttributeValue, right: &AttributeValue) -> Option<Ordering> {
    match (left, right) {
        (AttributeValue::S(left), AttributeValue::S(right)) => Some(left.cmp(right)),
        (AttributeValue::N(left), AttributeValue::N(right)) => Some(left.cmp(right)),
        (AttributeValue::B(left), AttributeValue::B(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

/// Evaluates a comparison. Values of different types are unequal and unordered.
fn compare(
    comparator: Comparator,
    left: &AttributeValue,
    right: &AttributeValue,
    work: &Work,
) -> bool {
    match comparator {
        Comparator::Equal => work.equal(left, right),
        Comparator::NotEqual => !work.equal(left, right),
        _ if !work.spend(text_bytes(left).min(text_bytes(right))) => false,
        Comparator::Less => order(left, right).is_some_and(Ordering::is_lt),
        Comparator::LessOrEqual => order(left, right).is_some_and(Ordering::is_le),
        Comparator::Greater => order(left, right).is_some_and(Ordering::is_gt),
        Comparator::GreaterOrEqual => order(left, right).is_some_and(Ordering::is_ge),
    }
}

pub(super) fn begins_with(value: &AttributeValue, prefix: &AttributeValue) -> bool {
    match (value, prefix) {
        (AttributeValue::S(text), AttributeValue::S(prefix)) => text.starts_with(prefix.as_str()),
        (AttributeValue::B(bytes), AttributeValue::B(prefix)) => bytes.starts_with(prefix),
        _ => false,
    }
}

/// The length of a string or a binary. Other values have none.
fn text_bytes(value: &AttributeValue) -> usize {
    match value {
        AttributeValue::S(text) => text.len(),
        AttributeValue::B(bytes) => bytes.len(),
        _ => 0,
    }
}

/// Returns whether `element` is a substring, set member or list element of `container`.
fn contains(container: &AttributeValue, element: &AttributeValue, work: &Work) -> bool {
    match (container, element) {
        _ if !work.spend(text_bytes(container)) => false,
        (AttributeValue::L(list), element) => list.iter().any(|other| work.equal(other, element)),
        (AttributeValue::S(text), AttributeValue::S(part)) => {
            memmem::find(text.as_bytes(), part.as_bytes()).is_some()
        }
        (AttributeValue::B(bytes), AttributeValue::B(part)) => memmem::find(bytes, part).is_some(),
        (AttributeValue::Ss(set), AttributeValue::S(member)) => set.binary_search(member).is_ok(),
        (AttributeValue::Ns(set), AttributeValue::N(member)) => set.binary_search(member).is_ok(),
        (AttributeValue::Bs(set), AttributeValue::B(member)) => set.binary_search(member).is_ok(),
        _ => false,
    }
}
