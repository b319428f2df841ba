//! Key conditions, which select the items that a `Query` reads.
//!
//! Key conditions use a small subset of the condition grammar. DynamoDB validates them in three
//! stages, with other checks of the request in between, so there are three types:
//!
//! 1. [`KeyExpression`] is a valid expression.
//! 2. [`KeyClauses`] is a conjunction of conditions on single attributes.
//! 3. [`KeyCondition`] matches the key schema of the table or index.

use std::sync::Arc;

use super::ast::{Comparator, Expr, Operand};
use super::condition::{Condition, begins_with, order, parse_expr};
use super::error::{Error, Reason};
use super::path::Path;
use super::placeholders::Placeholders;
use super::{Kind, Source, print};
use crate::encoding::key::{Part, SortCondition};
use crate::schema::KeyAttribute;
use crate::value::AttributeValue;

/// A `KeyConditionExpression` that has been parsed, but not yet validated as a key condition.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyExpression {
    expr: Expr,
}

/// Parses a key condition.
///
/// # Errors
/// Returns [`Error::Invalid`] if the expression is invalid.
pub fn parse_key_condition(
    text: &str,
    placeholders: &mut Placeholders,
) -> Result<KeyExpression, Error> {
    let kind = Kind::KeyCondition;
    let expr = parse_expr(kind, text, placeholders);
    expr.map(|expr| KeyExpression { expr })
        .map_err(|reason| Error::Invalid { kind, reason })
}

/// Conditions that compare top-level attributes with constants, at most one per attribute.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyClauses {
    clauses: Vec<(String, RangeCondition)>,
    /// Attributes whose condition uses an operator that key conditions do not support.
    not_indexable: Vec<String>,
}

/// A condition on one key attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum RangeCondition {
    Equal(AttributeValue),
    Less(AttributeValue),
    LessOrEqual(AttributeValue),
    Greater(AttributeValue),
    GreaterOrEqual(AttributeValue),
    /// The lower and upper bound, both inclusive.
    Between(AttributeValue, AttributeValue),
    BeginsWith(AttributeValue),
}

/// A key condition that matches the key schema of a table or index.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyCondition {
    /// The value of the hash key.
    pub hash: AttributeValue,
    /// The condition on the range key. `None` selects all items with the hash key.
    pub range: Option<RangeCondition>,
}

/// A key condition for an index with multi-attribute keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MultiKeyCondition {
    /// The values of the hash key attributes.
    pub hash: Vec<AttributeValue>,
    /// The values of the leading range key attributes, which have equality conditions.
    pub equal: Vec<AttributeValue>,
    /// The condition on the next range key attribute.
    pub range: Option<RangeCondition>,
}

impl KeyExpression {
    /// Splits the expression into one condition per attribute.
    ///
    /// # Errors
    /// Fails on an operator or operand that key conditions do not support, a nested attribute, or
    /// two conditions on one attribute.
    pub fn clauses(self) -> Result<KeyClauses, Error> {
        let mut clauses = Vec::with_capacity(2);
        collect(self.expr, &mut clauses)?;
        Ok(KeyClauses {
            clauses,
            not_indexable: Vec::new(),
        })
    }

    /// Prints the condition with generated placeholders. The result parses to an equal condition.
    pub fn to_source(&self) -> Source {
        print::condition(&self.expr)
    }
}

impl Condition {
    /// Returns the conditions on `key` that every matching item must satisfy. Only terms that would
    /// be valid in a key condition are included.
    pub fn conditions_on(&self, key: &KeyAttribute) -> Vec<RangeCondition> {
        let terms = match self.expr() {
            Expr::And(terms) => &terms[..],
            only => std::slice::from_ref(only),
        };
        let conditions = terms.iter().filter_map(|term| {
            let expression = KeyExpression { expr: term.clone() };
            expression.clauses().ok()?.take(key).ok()?
        });
        conditions.collect()
    }
}

fn collect(expr: Expr, clauses: &mut Vec<(String, RangeCondition)>) -> Result<(), Error> {
    let (attribute, condition) = match expr {
        Expr::And(terms) => {
            return terms
                .into_iter()
                .try_for_each(|term| collect(term, clauses));
        }
        Expr::Compare {
            comparator,
            left,
            right,
        } => comparison(comparator, left, right)?,
        Expr::Between {
            operand,
            lower,
            upper,
        } => between(operand, lower, upper)?,
        Expr::BeginsWith { operand, prefix } => {
            let path = first_operand("begins_with", operand)?;
            let prefix = constant(&path, prefix)?;
            (attribute(path)?, RangeCondition::BeginsWith(prefix))
        }
        Expr::Or(_) => return Err(Error::KeyOperator { operator: "OR" }),
        Expr::Not(_) => return Err(Error::KeyOperator { operator: "NOT" }),
        Expr::In { .. } => return Err(Error::KeyOperator { operator: "IN" }),
        Expr::AttributeExists(_) => {
            return Err(Error::KeyOperator {
                operator: "attribute_exists",
            });
        }
        Expr::AttributeNotExists(_) => {
            return Err(Error::KeyOperator {
                operator: "attribute_not_exists",
            });
        }
        Expr::AttributeType { .. } => {
            return Err(Error::KeyOperator {
                operator: "attribute_type",
            });
        }
        Expr::Contains { .. } => {
            return Err(Error::KeyOperator {
                operator: "contains",
            });
        }
    };
    if clauses.iter().any(|(earlier, _)| *earlier == attribute) {
        return Err(Error::Invalid {
            kind: Kind::KeyCondition,
            reason: Reason::RepeatedKey,
        });
    }
    clauses.push((attribute, condition));
    Ok(())
}

fn comparison(
    comparator: Comparator,
    left: Operand,
    right: Operand,
) -> Result<(String, RangeCondition), Error> {
    if comparator == Comparator::NotEqual {
        return Err(Error::KeyOperator {
            operator: comparator.symbol(),
        });
    }
    let (comparator, path, value) = match (left, right) {
        (Operand::Size(_), _) => return Err(Error::KeyNestedOperation),
        (Operand::Value(_), Operand::Value(_)) => return Err(Error::KeyNoAttribute),
        (Operand::Value(_), Operand::Size(_)) => return Err(Error::KeyNestedOperation),
        (Operand::Value(value), Operand::Path(path)) => (
            comparator.flipped(),
            attribute(path)?,
            Arc::unwrap_or_clone(value),
        ),
        (Operand::Path(path), right) => {
            let value = constant(&path, right)?;
            (comparator, attribute(path)?, value)
        }
    };
    let condition = match comparator {
        Comparator::Equal | Comparator::NotEqual => RangeCondition::Equal(value),
        Comparator::Less => RangeCondition::Less(value),
        Comparator::LessOrEqual => RangeCondition::LessOrEqual(value),
        Comparator::Greater => RangeCondition::Greater(value),
        Comparator::GreaterOrEqual => RangeCondition::GreaterOrEqual(value),
    };
    Ok((path, condition))
}

fn between(
    operand: Operand,
    lower: Operand,
    upper: Operand,
) -> Result<(String, RangeCondition), Error> {
    let path = first_operand("BETWEEN", operand)?;
    let lower = constant(&path, lower)?;
    let upper = constant(&path, upper)?;
    Ok((attribute(path)?, RangeCondition::Between(lower, upper)))
}

fn first_operand(operator: &'static str, operand: Operand) -> Result<Path, Error> {
    match operand {
        Operand::Path(path) => Ok(path),
        Operand::Value(_) | Operand::Size(_) => Err(Error::KeyNotFirst { operator }),
    }
}

/// Returns the constant that the attribute at `path` is compared with.
fn constant(path: &Path, operand: Operand) -> Result<AttributeValue, Error> {
    if path.is_nested() {
        return Err(Error::KeyNestedAttribute);
    }
    match operand {
        Operand::Value(value) => Ok(Arc::unwrap_or_clone(value)),
        Operand::Path(_) => Err(Error::KeyMultipleAttributes),
        Operand::Size(_) => Err(Error::KeyNestedOperation),
    }
}

fn attribute(path: Path) -> Result<String, Error> {
    if path.is_nested() {
        Err(Error::KeyNestedAttribute)
    } else {
        Ok(path.head().to_owned())
    }
}

impl KeyClauses {
    /// Creates clauses from the legacy `KeyConditions` parameter. Each attribute must occur only
    /// once. `not_indexable` lists the attributes with unsupported operators, which are reported
    /// when the clauses are bound to a key schema.
    pub fn from_conditions(
        clauses: Vec<(String, RangeCondition)>,
        not_indexable: Vec<String>,
    ) -> Self {
        KeyClauses {
            clauses,
            not_indexable,
        }
    }

    /// Returns the error for a key attribute that has no usable condition.
    fn missing(&self, key: &KeyAttribute) -> Error {
        if self.not_indexable.contains(&key.name) {
            Error::NotIndexable
        } else {
            Error::MissingKeyCondition {
                attribute: key.name.clone(),
            }
        }
    }

    /// Returns the number of conditions.
    pub fn count(&self) -> usize {
        self.clauses.len() + self.not_indexable.len()
    }

    /// Matches the clauses against a key schema with a hash key and an optional range key.
    ///
    /// # Errors
    /// Fails if the hash key has no equality condition, a condition refers to a non-key attribute,
    /// or a value has the wrong type.
    pub fn bind(
        mut self,
        hash: &KeyAttribute,
        range: Option<&KeyAttribute>,
    ) -> Result<KeyCondition, Error> {
        let conditions = self.count();
        if conditions > 2 {
            let keys = 1 + usize::from(range.is_some());
            return Err(Error::TooManyKeyConditions { conditions, keys });
        }
        if conditions == 2 && range.is_none() {
            return Err(Error::KeyConditionNotSupported);
        }
        let hash = match self.take(hash)?.ok_or_else(|| self.missing(hash))? {
            RangeCondition::Equal(value) => value,
            _ => return Err(Error::KeyConditionNotSupported),
        };
        let range = match range {
            Some(key) if conditions == 2 => Some(self.take(key)?.ok_or_else(|| self.missing(key))?),
            _ => None,
        };
        if self.not_indexable.is_empty() {
            Ok(KeyCondition { hash, range })
        } else {
            Err(Error::NotIndexable)
        }
    }

    /// Matches the clauses against a multi-attribute key schema. A valid condition has equalities
    /// on all hash attributes and on a prefix of the range attributes, and optionally any condition
    /// on the next range attribute.
    ///
    /// # Errors
    /// Fails if a hash attribute has no equality condition, a condition on a range attribute lacks
    /// an equality on an earlier one, a condition refers to a non-key attribute, or a value has the
    /// wrong type.
    pub fn bind_multi(
        mut self,
        hash: &[KeyAttribute],
        range: &[KeyAttribute],
    ) -> Result<MultiKeyCondition, Error> {
        let mut bound = MultiKeyCondition::default();
        for key in hash {
            match self.take(key)?.ok_or_else(|| self.missing(key))? {
                RangeCondition::Equal(value) => bound.hash.push(value),
                _ => return Err(Error::KeyConditionNotSupported),
            }
        }
        let mut is_equality_prefix = true;
        for key in range {
            match self.take(key)? {
                None if self.not_indexable.contains(&key.name) => return Err(Error::NotIndexable),
                None => is_equality_prefix = false,
                Some(_) if !is_equality_prefix => {
                    return Err(Error::MissingKeyEquality {
                        missing: range[bound.equal.len()].name.clone(),
                        tested: key.name.clone(),
                    });
                }
                Some(RangeCondition::Equal(value)) => bound.equal.push(value),
                Some(condition) => {
                    bound.range = Some(condition);
                    is_equality_prefix = false;
                }
            }
        }
        if self.count() == 0 {
            Ok(bound)
        } else {
            Err(Error::KeyConditionNotSupported)
        }
    }

    /// Removes and returns the condition on `key`, and checks its operand types.
    fn take(&mut self, key: &KeyAttribute) -> Result<Option<RangeCondition>, Error> {
        let Some(found) = self
            .clauses
            .iter()
            .position(|(attribute, _)| *attribute == key.name)
        else {
            return Ok(None);
        };
        let (_, condition) = self.clauses.swap_remove(found);
        if condition
            .operands()
            .any(|value| value.type_name() != key.kind.name())
        {
            return Err(Error::KeyConditionType);
        }
        Ok(Some(condition))
    }
}

impl RangeCondition {
    /// Returns the one or two operands of the condition.
    pub fn operands(&self) -> impl Iterator<Item = &AttributeValue> {
        let (first, second) = match self {
            RangeCondition::Equal(value)
            | RangeCondition::Less(value)
            | RangeCondition::LessOrEqual(value)
            | RangeCondition::Greater(value)
            | RangeCondition::GreaterOrEqual(value)
            | RangeCondition::BeginsWith(value) => (value, None),
            RangeCondition::Between(lower, upper) => (lower, Some(upper)),
        };
        std::iter::once(first).chain(second)
    }

    /// Returns the inclusive bound at which a scan ends, if there is one: the upper bound, or the
    /// lower bound if `reverse` is set.
    pub fn last_included(&self, reverse: bool) -> Option<&AttributeValue> {
        match (self, reverse) {
            (RangeCondition::LessOrEqual(value) | RangeCondition::Between(_, value), false)
            | (RangeCondition::GreaterOrEqual(value) | RangeCondition::Between(value, _), true) => {
                Some(value)
            }
            _ => None,
        }
    }

    /// Converts the condition to one on encoded sort keys. Returns `None` if an operand does not
    /// have a key type, which [`KeyClauses::bind`] rejects.
    pub fn on_sort_keys(&self) -> Option<SortCondition<'_>> {
        Some(match self {
            RangeCondition::Equal(value) => SortCondition::Equal(Part::new(value)?),
            RangeCondition::Less(value) => SortCondition::Less(Part::new(value)?),
            RangeCondition::LessOrEqual(value) => SortCondition::LessOrEqual(Part::new(value)?),
            RangeCondition::Greater(value) => SortCondition::Greater(Part::new(value)?),
            RangeCondition::GreaterOrEqual(value) => {
                SortCondition::GreaterOrEqual(Part::new(value)?)
            }
            RangeCondition::Between(lower, upper) => {
                SortCondition::Between(Part::new(lower)?, Part::new(upper)?)
            }
            RangeCondition::BeginsWith(prefix) => SortCondition::BeginsWith(Part::new(prefix)?),
        })
    }

    /// Returns whether `value` satisfies the condition.
    pub fn matches(&self, value: &AttributeValue) -> bool {
        match self {
            RangeCondition::Equal(other) => value == other,
            RangeCondition::Less(other) => order(value, other).is_some_and(|o| o.is_lt()),
            RangeCondition::LessOrEqual(other) => order(value, other).is_some_and(|o| o.is_le()),
            RangeCondition::Greater(other) => order(value, other).is_some_and(|o| o.is_gt()),
            RangeCondition::GreaterOrEqual(other) => order(value, other).is_some_and(|o| o.is_ge()),
            RangeCondition::Between(lower, upper) => {
                order(value, lower).is_some_and(|o| o.is_ge())
                    && order(value, upper).is_some_and(|o| o.is_le())
            }
            RangeCondition::BeginsWith(prefix) => begins_with(value, prefix),
        }
    }
}
