//! PartiQL statements, which are translated to the existing DynamoDB operations.
//!
//! ```text
//!   text ─► lex, parse ─► syntax tree ─► analyze, bind the `?` parameters ─► Statement ─►
//!   plan, with the table's keys ─► a typed Query, Scan, PutItem, UpdateItem or DeleteItem
//! ```
//!
//! The operation's own checks and limits then apply. A statement never does more work than that
//! operation would: it scans a table only if the condition does not fix the partition key. The
//! language is described in AWS's "PartiQL for DynamoDB" reference.
//!
//! - `lexer`, `reserved` and `parser`: from text to a syntax tree.
//! - `analyzer`: from the syntax tree to a [`Statement`].
//! - `checks` and [`limits`]: validation that does not depend on the table.
//! - [`plan`] and `writer`: from a statement to a typed request and its expressions.
//! - `json`: helpers for DynamoDB JSON.

mod analyzer;
mod checks;
mod json;
mod lexer;
pub mod limits;
mod parser;
pub mod plan;
mod reserved;
mod writer;

use lexer::Location;
use parser::tree::{Kind, Node};

use super::error::Error;

/// The maximum nesting depth of a statement. It is enough for an item with the 32 levels that
/// DynamoDB allows.
const DEPTH_MAX: usize = 36;
/// The maximum number of values in one `IN`.
const IN_MAX: usize = 100;

/// A statement with its parameters bound.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    Select(Select),
    Insert {
        table: String,
        /// The attributes of the new item: names, and values in DynamoDB JSON.
        item: Vec<(String, String)>,
    },
    Update {
        table: String,
        changes: Vec<Change>,
        condition: Condition,
        /// The equivalent value of `ReturnValues`.
        returning: Option<&'static str>,
    },
    Delete {
        table: String,
        condition: Condition,
        returning: Option<&'static str>,
    },
}

impl Statement {
    /// Returns the name of the table that the statement accesses.
    pub fn table(&self) -> &str {
        match self {
            Statement::Select(select) => &select.table,
            Statement::Insert { table, .. }
            | Statement::Update { table, .. }
            | Statement::Delete { table, .. } => table,
        }
    }

    pub fn is_read(&self) -> bool {
        matches!(self, Statement::Select(_))
    }

    /// Returns the name of the simplest operation that implements this kind of statement.
    pub fn action(&self) -> &'static str {
        match self {
            Statement::Select(_) => "GetItem",
            Statement::Insert { .. } => "PutItem",
            Statement::Update { .. } => "UpdateItem",
            Statement::Delete { .. } => "DeleteItem",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Select {
    pub table: String,
    pub index: Option<String>,
    /// The projection, or `None` for `*`.
    pub paths: Option<Vec<Path>>,
    pub condition: Option<Condition>,
    /// The `ORDER BY` attributes, each with whether it is descending.
    pub order: Vec<(String, bool)>,
    /// An error to return only after the table and index have been validated.
    pub deferred_error: Option<Error>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Name(String),
    Index(u32),
}

/// A document path. Its first step is an attribute name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path(pub Vec<Step>);

impl Path {
    /// Returns the attribute name, if the path has no further steps.
    fn as_attribute(&self) -> Option<&str> {
        match &self.0[..] {
            [Step::Name(name)] => Some(name),
            _ => None,
        }
    }

    /// Returns the name under which `SELECT` returns the value: the path's last name and any
    /// indexes after it.
    pub fn shown(&self) -> String {
        let last = self
            .0
            .iter()
            .rposition(|step| matches!(step, Step::Name(_)));
        let steps = &self.0[last.unwrap_or(0)..];
        let text = |step: &Step| match step {
            Step::Name(name) => name.clone(),
            Step::Index(index) => format!("[{index}]"),
        };
        steps.iter().map(text).collect()
    }

    /// Returns the name of the top-level attribute.
    fn head(&self) -> &str {
        match self.0.first() {
            Some(Step::Name(name)) => name,
            _ => "",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Operand {
    Path(Path),
    /// A value in DynamoDB JSON.
    Value(String),
    Size(Path),
    /// `if_not_exists`, which is allowed only in `SET`.
    Default(Path, Box<Operand>),
    /// `list_append`, which is allowed only in `SET`.
    Append(Box<Operand>, Box<Operand>),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    Compare(Operand, &'static str, Operand),
    Between(Operand, Operand, Operand),
    In(Operand, Vec<Operand>),
    /// A call of `begins_with`, `contains` or `attribute_type`.
    Call(&'static str, Path, Operand),
    Missing(Path),
}

/// One action of an `UPDATE`.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Set(Path, Source),
    Remove(Path),
    /// `set_add`, with its set in DynamoDB JSON.
    SetAdd(Path, String),
    /// `set_delete`, with its set in DynamoDB JSON.
    SetDelete(Path, String),
}

/// The right-hand side of a `SET` action.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    Operand(Operand),
    Sum(Operand, char, Operand),
}

/// The prefix of all syntax error messages.
pub const MALFORMED: &str = "Statement wasn't well formed, can't be processed: ";

fn malformed(what: impl std::fmt::Display) -> Error {
    Error::validation(format!("{MALFORMED}{what}"))
}

fn unrecognized(function: &str, at: Location) -> Error {
    Error::validation(format!("Unrecognized function: {function} at {at}"))
}

/// Parses a statement and binds its `parameters`, which are in DynamoDB JSON.
///
/// # Errors
/// Returns [`Error::Validation`] for the first error in the statement's text, then in the
/// parameters in order, then in how they are used. Returns a serialization error if a parameter has
/// the wrong JSON type.
pub fn parse(text: &str, parameters: &[&str]) -> Result<Statement, Error> {
    let (node, parameter_count) = parser::parse(lexer::lex(text)?)?;
    analyze(&node, parameter_count, parameters)
}

/// Like [`parse`], for a statement in a transaction, which may be wrapped in `EXISTS(…)`. Returns
/// the inner statement and whether it was wrapped.
///
/// # Errors
/// The same as for [`parse`].
pub fn parse_in_transaction(text: &str, parameters: &[&str]) -> Result<(Statement, bool), Error> {
    let (node, parameter_count) = parser::parse(lexer::lex(text)?)?;
    let inner = match &node.kind {
        Kind::Call(name, arguments) if name == "exists" => match &arguments[..] {
            [only] => Some(only),
            _ => None,
        },
        _ => None,
    };
    let statement = analyze(inner.unwrap_or(&node), parameter_count, parameters)?;
    Ok((statement, inner.is_some()))
}

/// Returns the error for an `IN` with too many operands.
fn too_many_operands(operands: usize) -> Error {
    Error::validation(format!(
        "The IN operator is provided with too many operands; number of operands: {operands}"
    ))
}

/// Analyzes and validates a syntax tree that contains `parameter_count` parameters.
fn analyze(node: &Node, parameter_count: usize, parameters: &[&str]) -> Result<Statement, Error> {
    let statement = analyzer::statement(node, parameters)?;
    if parameter_count != parameters.len() {
        return Err(analyzer::parameter_count_error());
    }
    parameters
        .iter()
        .try_for_each(|json| check_parameter(json))?;
    checks::check(&statement)?;
    Ok(statement)
}

/// Validates a parameter in DynamoDB JSON.
///
/// # Errors
/// Returns the first error in the parameter.
pub fn check_parameter(json: &str) -> Result<(), Error> {
    json::read(json).map(drop)
}

#[cfg(test)]
mod tests;
