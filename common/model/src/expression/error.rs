//! Expression errors, with DynamoDB's error messages.
//!
//! [`Error`] and [`ApplyError`] display as the message of DynamoDB's `ValidationException`. Some
//! operations add the prefix `1 validation error detected: `. That is left to the operation.

use std::fmt;
use std::ops::Range;

use super::Kind;
use super::path::Path;

/// An error in a request's expressions or placeholders that does not depend on the stored item.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// A single expression is invalid.
    #[error("Invalid {kind}: {reason}")]
    Invalid { kind: Kind, reason: Reason },

    /// `ExpressionAttributeNames` or `ExpressionAttributeValues` is present but empty.
    #[error("{map} must not be empty")]
    EmptyMap { map: PlaceholderMap },
    /// A placeholder is not `#` or `:` followed by letters, digits and underscores.
    #[error("{map} contains invalid key: Syntax error; key: \"{key}\"")]
    InvalidKey { map: PlaceholderMap, key: String },
    /// A placeholder is too long. DynamoDB reports the size only for name placeholders.
    #[error(
        "{map} contains invalid key: The expression attribute map contains a key that is too long;{}",
        match map {
            PlaceholderMap::Names => format!(" size of key: {size}"),
            PlaceholderMap::Values => String::new(),
        }
    )]
    KeyTooLong { map: PlaceholderMap, size: usize },
    /// A name placeholder maps to the empty string.
    #[error("ExpressionAttributeNames contains invalid value: Empty attribute name for key {key}")]
    EmptyName { key: String },
    /// No expression in the request uses these placeholders. `keys` is sorted.
    #[error("Value provided in {map} unused in expressions: keys: {{{}}}", keys.join(", "))]
    Unused {
        map: PlaceholderMap,
        keys: Vec<String>,
    },

    /// The operator is not allowed in a key condition.
    #[error("Invalid operator used in KeyConditionExpression: {operator}")]
    KeyOperator { operator: &'static str },
    /// The key attribute is not the operator's first operand.
    #[error(
        "Invalid condition in KeyConditionExpression: {operator} operator must have the key attribute as its first operand"
    )]
    KeyNotFirst { operator: &'static str },
    #[error("KeyConditionExpressions cannot contain nested operations")]
    KeyNestedOperation,
    #[error(
        "Invalid condition in KeyConditionExpression: Multiple attribute names used in one condition"
    )]
    KeyMultipleAttributes,
    #[error(
        "Invalid KeyConditionExpression: KeyConditionExpressions cannot have conditions on nested attributes"
    )]
    KeyNestedAttribute,
    #[error("Invalid condition in KeyConditionExpression: No key attribute specified")]
    KeyNoAttribute,
    #[error(
        "The number of query conditions ({conditions}) exceeds the number of key attributes defined in the schema ({keys})"
    )]
    TooManyKeyConditions { conditions: usize, keys: usize },
    #[error("Query condition missed key schema element: {attribute}")]
    MissingKeyCondition { attribute: String },
    #[error("Attempted conditional constraint is not an indexable operation")]
    NotIndexable,
    /// A condition on an index with several sort key attributes lacks an equality on an earlier
    /// one. Recorded from DynamoDB by paritysuite/dynamodb-conformance, October 2026.
    #[error(
        "RANGE key attributes {missing} must have equality conditions specified in the query because a condition is present on key attribute {tested}"
    )]
    MissingKeyEquality { missing: String, tested: String },
    #[error("Query key condition not supported")]
    KeyConditionNotSupported,
    #[error(
        "One or more parameter values were invalid: Condition parameter type does not match schema type"
    )]
    KeyConditionType,

    /// A `Query` filter refers to a key attribute of the queried table or index.
    #[error(
        "Filter Expression can only contain non-primary key attributes: Primary key attribute: {attribute}"
    )]
    FilterOnKey { attribute: String },
    /// An update modifies a key attribute.
    #[error(
        "One or more parameter values were invalid: Cannot update attribute {attribute}. This attribute is part of the key"
    )]
    UpdateOfKey { attribute: String },
    /// A nested path starts at a key attribute, which is always a scalar.
    #[error(
        "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: {role}: {attribute}"
    )]
    PathIntoKey { role: KeyRole, attribute: String },
}

/// The kind of key that an [`Error::PathIntoKey`] refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRole {
    Table,
    Index,
}

impl fmt::Display for KeyRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            KeyRole::Table => "Key",
            KeyRole::Index => "IndexKey",
        })
    }
}

/// One of the two placeholder maps of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlaceholderMap {
    Names,
    Values,
}

impl fmt::Display for PlaceholderMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PlaceholderMap::Names => "ExpressionAttributeNames",
            PlaceholderMap::Values => "ExpressionAttributeValues",
        })
    }
}

/// The reason why an expression is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Reason {
    #[error("The expression can not be empty;")]
    Empty,
    /// The expression is longer than [`super::MAX_BYTES`].
    #[error("Expression size has exceeded the maximum allowed size;")]
    TooLarge,
    #[error("The expression exceeds 2 MB after its attribute names are substituted")]
    NamesTooLarge,
    /// A syntax error. `near` spans the offending token and the tokens on either side of it.
    #[error("Syntax error; token: \"{token}\", near: \"{near}\"")]
    Syntax {
        token: String,
        near: String,
        /// The byte range of the offending token. It is empty at the end of the input.
        span: Range<usize>,
    },
    /// The expression has more than [`super::MAX_OPERATORS`] operators and functions.
    #[error("The expression contains too many operators; operator count: {count}")]
    TooManyOperators { count: usize },
    /// Parentheses and function calls nest deeper than [`super::MAX_DEPTH`]. DynamoDB has no such
    /// error. The limit bounds the parser's stack usage.
    #[error("The expression is nested too deeply; maximum depth: {max}")]
    TooDeep { max: usize },
    #[error("The expression has redundant parentheses;")]
    RedundantParentheses,
    #[error("Invalid function name; function: {name}")]
    UnknownFunction { name: String },
    #[error("The function is not allowed in {place} expression; function: {name}")]
    FunctionNotAllowed {
        place: &'static str,
        name: &'static str,
    },
    #[error("The function is not allowed to be used this way in an expression; function: {name}")]
    FunctionMisused { name: &'static str },
    #[error("Attribute name is a reserved keyword; reserved keyword: {word}")]
    Reserved { word: String },
    #[error("List index is not within the allowable range; index: [{index}]")]
    IndexOutOfRange { index: String },
    #[error(
        "An expression attribute name used in the document path is not defined; attribute name: {name}"
    )]
    UndefinedName { name: String },
    #[error(
        "An expression attribute value used in expression is not defined; attribute value: {name}"
    )]
    UndefinedValue { name: String },
    #[error(
        "Incorrect number of operands for operator or function; operator or function: {operator}, number of operands: {count}"
    )]
    OperandCount {
        operator: &'static str,
        count: usize,
    },
    #[error("The IN operator is provided with too many operands; number of operands: {count}")]
    TooManyInOperands { count: usize },
    #[error(
        "The first operand must be distinct from the remaining operands for this operator or function; operator: {operator}, first operand: {path}"
    )]
    NotDistinct { operator: &'static str, path: Path },
    #[error(
        "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {found}"
    )]
    OperandType {
        operator: &'static str,
        found: &'static str,
    },
    /// The operand of `ADD` is not a set or number, or the operand of `DELETE` is not a set.
    #[error(
        "Incorrect operand type for operator or function; operator: {operator}, operand type: {found}, typeSet: ALLOWED_FOR_{operator}_OPERAND"
    )]
    ActionOperandType {
        operator: &'static str,
        found: &'static str,
    },
    #[error("Operator or function requires a document path; operator or function: {operator}")]
    PathRequired { operator: &'static str },
    #[error(
        "Invalid attribute type name found; type: {name}, valid types: {{S,SS,N,NS,B,BS,BOOL,NULL,L,M}}"
    )]
    UnknownType { name: String },
    #[error(
        "The BETWEEN operator requires same data type for lower and upper bounds; lower bound operand: AttributeValue: {{{lower}}}, upper bound operand: AttributeValue: {{{upper}}}"
    )]
    BetweenTypes { lower: String, upper: String },
    #[error(
        "The BETWEEN operator requires upper bound to be greater than or equal to lower bound; lower bound operand: AttributeValue: {{{lower}}}, upper bound operand: AttributeValue: {{{upper}}}"
    )]
    BetweenOrder { lower: String, upper: String },
    #[error("The \"{section}\" section can only be used once in an update expression;")]
    RepeatedSection { section: &'static str },
    #[error(
        "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: {one}, path two: {two}"
    )]
    Overlap { one: Path, two: Path },
    #[error(
        "Two document paths conflict with each other; must remove or rewrite one of these paths; path one: {one}, path two: {two}"
    )]
    Conflict { one: Path, two: Path },
    /// A path has more than [`super::MAX_PATH_LEVELS`] names and indexes.
    #[error("The document path has too many nesting levels; nesting levels: {levels}")]
    TooDeepPath { levels: usize },
    #[error("KeyConditionExpressions must only contain one condition per key")]
    RepeatedKey,
}

/// The reason why an update cannot be applied to an item. The item is left unchanged.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ApplyError {
    #[error("The document path provided in the update expression is invalid for update")]
    InvalidPath,
    #[error("An operand in the update expression has an incorrect data type")]
    OperandType,
    #[error("The provided expression refers to an attribute that does not exist in the item")]
    MissingAttribute,
    #[error("Item size to update has exceeded the maximum allowed size")]
    ItemTooLarge,
    /// A sum or difference cannot be represented as a DynamoDB number.
    #[error(transparent)]
    Number(#[from] crate::number::Error),
}
