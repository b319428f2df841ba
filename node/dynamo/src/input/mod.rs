//! The input schema of each operation, and the validation of request bodies against it.
//!
//! ```text
//!   body ─► check (streaming; allocates only on failure) ─► typed request ─► operation
//!     │       └─► SerializationException, or `N validation errors detected: …`
//!     └─► fast path for simple, valid single-item requests: validated while parsed (`once`)
//! ```
//!
//! Shapes and constraints follow DynamoDB's API model (botocore `data/dynamodb/2012-08-10`).
//! Members are listed in the order in which DynamoDB reports violations, as recorded in dynalite's
//! tests. DynamoDB has been moving to a newer validation layer since June 2026. Where later
//! recordings (paritysuite/dynamodb-conformance, and moto's tests against DynamoDB) disagree with
//! dynalite's, the later ones win: see [`Rule::Newer`] and [`Echo`].
//!
//! - `items`, `statements`, `streams`, `tables`, `transactions`: hand-written schemas.
//! - `generated`: schemas generated from the API model, and `patterns`: their regular expressions.
//! - `check`: full validation, and `once`: the fast path.
//! - `typed`: validation of requests that were not parsed from JSON.
//! - `violations`, `messages`, `tree`: the construction of error messages.
//! - `fields`: types for request members.
//! - `lenient`: non-standard JSON that DynamoDB accepts.

mod check;
mod fields;
mod generated;
mod items;
mod lenient;
mod messages;
mod once;
mod patterns;
mod statements;
mod streams;
mod tables;
mod transactions;
mod tree;
mod typed;
mod violations;

use super::error::Error;

pub use check::{account_of_arn, check, table_name_of};
pub use fields::{Attributes, Bool, Int, Names, Pairs, Text, Values};
pub use generated::{CREATE_TABLE_INPUT as CREATE_TABLE, UPDATE_TABLE_INPUT as UPDATE_TABLE};
pub use items::{
    BATCH_GET_ITEM, BATCH_WRITE_ITEM, DELETE_ITEM, GET_ITEM, PUT_ITEM, QUERY, SCAN, UPDATE_ITEM,
};
pub use lenient::{read_last, replace_lone_surrogates, strip_bom};
pub use once::read_once;
pub use statements::{BATCH_EXECUTE_STATEMENT, EXECUTE_STATEMENT};
pub use streams::{DESCRIBE_STREAM, GET_RECORDS, GET_SHARD_ITERATOR, LIST_STREAMS};
pub use tables::{LIST_TABLES, NOTHING, RESOURCE_ARN, TABLE_NAME_ONLY, UPDATE_TIME_TO_LIVE};
pub use transactions::{EXECUTE_TRANSACTION, TRANSACT_GET_ITEMS, TRANSACT_WRITE_ITEMS};
pub(crate) use typed::{check_typed, inspect, to_json};

/// Returns the generated input schema of an operation.
///
/// # Errors
/// Returns [`Error::UnknownOperation`] if the operation has no generated schema.
pub fn of_generated(operation: &str) -> Result<&'static Structure, Error> {
    let found = generated::ALL.binary_search_by(|(name, _)| (*name).cmp(operation));
    found
        .map(|at| generated::ALL[at].1)
        .map_err(|_| Error::UnknownOperation)
}

/// The expected type of a JSON value.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    String,
    Boolean,
    Integer,
    Long,
    /// A floating-point number or a timestamp.
    Double,
    Blob,
    List(&'static Member),
    /// A map with string keys. The second field is the Java class of the values, which appears in
    /// DynamoDB's error messages.
    Map(&'static Member, &'static str),
    Structure(&'static Structure),
}

/// The schema of a structure, with its name in the API model.
#[derive(Debug)]
pub struct Structure {
    pub name: &'static str,
    /// At most 32 members, because they are tracked in a bit mask.
    pub members: &'static [Member],
    /// Whether no member at any depth has a rule.
    pub unconstrained: bool,
    /// A bit mask of the required `members`.
    required: u32,
}

/// A member of a structure, or the unnamed element of a list or map.
#[derive(Debug)]
pub struct Member {
    pub name: &'static str,
    pub shape: Shape,
    pub rules: &'static [Rule],
}

/// A constraint on one value.
#[derive(Clone, Copy, Debug)]
pub enum Rule {
    NotNull,
    /// Like [`Rule::NotNull`], but takes precedence over all other violations and has its own
    /// message.
    Required,
    /// The table name must have 3 to 255 characters. Violations are reported at this rule's
    /// position.
    TableNameLength,
    /// The name must have 3 to 255 characters. A violation takes precedence like
    /// [`Rule::Required`], and its message uses the given member name.
    NameLength(&'static str),
    Min(i64),
    Max(i64),
    MinLength(usize),
    MaxLength(usize),
    /// The value must match `[a-zA-Z0-9_.-]+`.
    Pattern,
    /// The value must match another pattern, given as its text and a function that implements it.
    Matches(&'static str, fn(&str) -> bool),
    Enum(&'static [&'static str]),
    /// Each key of the map must be a table name.
    TableNameKeys(Echo),
    /// Each value of the map must be a list whose length is within these inclusive bounds.
    ValueLengths(usize, usize),
    /// A rule that DynamoDB's newer validation layer checks. That layer appeared in June 2026
    /// (recorded by paritysuite/dynamodb-conformance, `error-messages` and `validation-ordering`,
    /// October 2026).
    ///
    /// A violation is reported alone, either without the value or with the given message. If a
    /// required member of the request is missing, it is instead reported with the other violations,
    /// in the older format.
    Newer(&'static Rule, Option<&'static str>),
}

/// How a map with invalid table names as keys is reported (from the same recordings as
/// [`Rule::Newer`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    /// As JSON, before all other violations. Used by `BatchGetItem`.
    Json,
    /// As Java prints it, and only if there is no other violation. Used by `BatchWriteItem`.
    Java,
}

impl Member {
    const fn new(name: &'static str, shape: Shape, rules: &'static [Rule]) -> Self {
        Member { name, shape, rules }
    }

    const fn unconstrained(name: &'static str, shape: Shape) -> Self {
        Member {
            name,
            shape,
            rules: &[],
        }
    }

    const fn is_required(&self) -> bool {
        let mut rules = self.rules;
        while let [rule, others @ ..] = rules {
            if matches!(rule, Rule::NotNull | Rule::Required) {
                return true;
            }
            rules = others;
        }
        false
    }
}

impl Structure {
    const fn new(name: &'static str, members: &'static [Member]) -> Self {
        let (mut required, mut order) = (0, 0);
        while order < members.len() {
            required |= (members[order].is_required() as u32) << order;
            order += 1;
        }
        Structure {
            name,
            members,
            unconstrained: false,
            required,
        }
    }
}

/// The schema of an attribute value. Its constraints are checked by the data model.
static ATTRIBUTE_VALUE: Structure = Structure {
    name: "AttributeValue",
    unconstrained: true,
    required: 0,
    members: &[
        Member::unconstrained("S", Shape::String),
        Member::unconstrained("N", Shape::String),
        Member::unconstrained("B", Shape::Blob),
        Member::unconstrained("M", Shape::Map(&VALUE, ATTRIBUTE_VALUE_CLASS)),
        Member::unconstrained("L", Shape::List(&VALUE)),
        Member::unconstrained("BOOL", Shape::Boolean),
        Member::unconstrained("NULL", Shape::Boolean),
        Member::unconstrained("SS", Shape::List(&TEXT)),
        Member::unconstrained("NS", Shape::List(&TEXT)),
        Member::unconstrained("BS", Shape::List(&BLOB)),
    ],
};

const ATTRIBUTE_VALUE_CLASS: &str = "com.amazonaws.dynamodb.v20120810.AttributeValue";
const STRING_CLASS: &str = "java.lang.String";

static VALUE: Member = Member::unconstrained("", Shape::Structure(&ATTRIBUTE_VALUE));
static TEXT: Member = Member::unconstrained("", Shape::String);
/// An attribute name.
static ATTRIBUTE_NAME: Member = Member::new("", Shape::String, &[Rule::MaxLength(65_535)]);
static BLOB: Member = Member::unconstrained("", Shape::Blob);

const ATTRIBUTE_MAP: Shape = Shape::Map(&VALUE, ATTRIBUTE_VALUE_CLASS);
/// A value of `ExpressionAttributeNames`. The message was recorded in ExtendDB issue 365.
static EXPRESSION_ATTRIBUTE_NAME: Member = Member::new(
    "",
    Shape::String,
    &[Rule::Newer(
        &Rule::MaxLength(65_535),
        Some(
            "1 validation error detected: Attribute name is too large, must be less than 65536 bytes",
        ),
    )],
);
const NAME_MAP: Shape = Shape::Map(&EXPRESSION_ATTRIBUTE_NAME, STRING_CLASS);

const NOT_NULL: &[Rule] = &[Rule::NotNull];
/// The constraints on table and index names.
const NAME: &[Rule] = &[Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)];
const REQUIRED_NAME: &[Rule] = &[
    Rule::NotNull,
    Rule::Pattern,
    Rule::MinLength(3),
    Rule::MaxLength(255),
];
const TABLE_NAME: Member = Member::new("TableName", Shape::String, REQUIRED_NAME);
/// The table name of a single-item write. The newer validation layer reports an empty name.
const WRITTEN_TABLE: Member = Member::new(
    "TableName",
    Shape::String,
    &[
        Rule::NotNull,
        Rule::Newer(&Rule::MinLength(1), None),
        Rule::Pattern,
        Rule::MinLength(3),
        Rule::MaxLength(255),
    ],
);
const RETURN_CONSUMED_CAPACITY: Member = Member::new(
    "ReturnConsumedCapacity",
    Shape::String,
    &[Rule::Enum(&["INDEXES", "TOTAL", "NONE"])],
);
const RETURN_ITEM_COLLECTION_METRICS: Member = Member::new(
    "ReturnItemCollectionMetrics",
    Shape::String,
    &[Rule::Enum(&["SIZE", "NONE"])],
);
