//! DynamoDB's expressions: conditions, filters, key conditions, updates and projections.
//!
//! ```text
//!  text ──lexer──▶ tokens ──grammar──▶ syntax tree ──resolve──▶ Condition, Update, …
//!                                          ▲
//!                         Placeholders ────┘   (#names and :values of the request)
//! ```
//!
//! - Parsing: `lexer`, `grammar`, `syntax` (the syntax tree), `function`, `names` and `reserved`
//!   (checks on names), `placeholders`, and `resolve` (substitution and operand checks).
//! - Expression kinds: `condition` with `ast` and `work`, `key_condition`, `projection`, and
//!   `update` with `apply` and `statement_size`.
//! - [`legacy`]: the parameters that predate expressions.
//! - Shared: `path` (document paths), `print` (trees to text) and `error`.
//!
//! Checks run in DynamoDB's order, so that a request with several errors gets the same error
//! message. Size, syntax, redundant parentheses, function names and reserved words come first. Each
//! condition is then checked for placeholders and for the number, distinctness and types of its
//! operands. An update is checked for repeated sections, placeholders, clashing paths and types. A
//! parsed expression contains no placeholders. Evaluating it cannot fail, except that an update may
//! not be applicable to the item, and that a condition may exceed its [`Work`].
//!
//! The length, the number of operators, the number of `IN` operands and the nesting depth are
//! bounded, and no input causes a panic. The first three are DynamoDB's [`Limits`] on expressions
//! that clients write. An expression that was printed from a tree may exceed them.
//!
//! The error messages were recorded from DynamoDB by the tests of dynalite and Alternator. Where
//! they have changed since, they follow the public conformance suites of 2026.

mod apply;
mod ast;
mod condition;
mod error;
mod function;
mod grammar;
mod key_condition;
pub mod legacy;
mod lexer;
mod names;
mod path;
mod placeholders;
mod print;
mod projection;
mod reserved;
mod resolve;
mod statement_size;
mod syntax;
mod update;
mod work;

use std::collections::BTreeMap;
use std::fmt;

pub use ast::{AttributeType, Comparator, Expr, Operand};
pub use condition::{Condition, parse_condition};
pub use error::{ApplyError, Error, KeyRole, PlaceholderMap, Reason};
pub use key_condition::{
    KeyClauses, KeyCondition, KeyExpression, MultiKeyCondition, RangeCondition, parse_key_condition,
};
pub use path::{Path, Step, check_scalar_keys};
pub use placeholders::Placeholders;
pub use projection::{Projection, parse_projection};
pub use reserved::WORDS as RESERVED_WORDS;
pub use update::{Action, Update, UpdateOperand, UpdateValue, parse_update};
pub use work::{TooExpensive, Work};

use crate::value::AttributeValue;

/// The maximum length of an expression in bytes, before placeholders are substituted.
pub const MAX_BYTES: usize = 4096;
/// The maximum number of operators and functions in an expression. `IN` counts as one, and the `=`
/// of `SET` does not count.
pub const MAX_OPERATORS: usize = 300;
/// The maximum number of operands in an `IN` list.
pub const MAX_IN_OPERANDS: usize = 100;
/// The largest total size of the names and values of an expression, in bytes (DynamoDB developer
/// guide, "Constraints in Amazon DynamoDB"). It also limits the length of an expression's names
/// when each use is counted, because sorting and comparing paths takes time for each use.
pub const MAX_SUBSTITUTION_BYTES: usize = 2 << 20;
/// The maximum number of names and indexes in a document path.
pub const MAX_PATH_LEVELS: usize = 32;
/// The maximum nesting depth of parentheses and function calls. DynamoDB has no such limit, but
/// [`MAX_OPERATORS`] limits a chain like `a < b AND (c < d OR (…))` to 150 levels.
pub const MAX_DEPTH: usize = 160;

/// Whether [`MAX_BYTES`], [`MAX_OPERATORS`] and [`MAX_IN_OPERANDS`] are enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Limits {
    /// DynamoDB's limits apply, because a client wrote the expression.
    #[default]
    DynamoDb,
    /// No limits apply. The expression was generated, for example from `AttributeUpdates` or a
    /// PartiQL statement, or was validated by the node that sent it.
    None,
}

impl Limits {
    fn are_exceeded(self, count: usize, max: usize) -> bool {
        self == Limits::DynamoDb && count > max
    }
}

/// The request parameter that an expression comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Condition,
    Filter,
    KeyCondition,
    Update,
    Projection,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Condition => "ConditionExpression",
            Kind::Filter => "FilterExpression",
            Kind::KeyCondition => "KeyConditionExpression",
            Kind::Update => "UpdateExpression",
            Kind::Projection => "ProjectionExpression",
        })
    }
}

/// The text of an expression and the placeholders of its request. Expressions are sent between
/// nodes in this form. The maps may contain placeholders that only other expressions use.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Source {
    pub text: String,
    pub names: BTreeMap<String, String>,
    pub values: BTreeMap<String, AttributeValue>,
}

impl Source {
    /// Returns the placeholders for parsing [`Source::text`], with [`Limits::None`].
    ///
    /// # Errors
    /// Returns the errors of [`Placeholders::new`] for invalid keys and empty names.
    pub fn placeholders(&self) -> Result<Placeholders, Error> {
        let names = (!self.names.is_empty()).then(|| self.names.clone());
        let values = (!self.values.is_empty()).then(|| self.values.clone());
        Ok(Placeholders::new(names, values)?.limited_by(Limits::None))
    }
}
