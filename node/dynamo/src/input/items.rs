//! Input schemas of the item operations. They include the legacy parameters, so that errors in
//! those are reported in DynamoDB's order.

use super::{
    ATTRIBUTE_MAP, ATTRIBUTE_NAME, ATTRIBUTE_VALUE, Echo, Member, NAME, NAME_MAP, NOT_NULL,
    RETURN_CONSUMED_CAPACITY, RETURN_ITEM_COLLECTION_METRICS, Rule, Shape, Structure, TABLE_NAME,
    VALUE, WRITTEN_TABLE,
};

const COMPARISON: Rule = Rule::Enum(&[
    "IN",
    "NULL",
    "BETWEEN",
    "LT",
    "NOT_CONTAINS",
    "EQ",
    "GT",
    "NOT_NULL",
    "NE",
    "LE",
    "BEGINS_WITH",
    "GE",
    "CONTAINS",
]);

static EXPECTED_VALUE: Structure = Structure::new(
    "ExpectedAttributeValue",
    &[
        Member::unconstrained("AttributeValueList", Shape::List(&VALUE)),
        Member::new("ComparisonOperator", Shape::String, &[COMPARISON]),
        Member::unconstrained("Exists", Shape::Boolean),
        Member::unconstrained("Value", Shape::Structure(&ATTRIBUTE_VALUE)),
    ],
);
static EXPECTED_MEMBER: Member = Member::unconstrained("", Shape::Structure(&EXPECTED_VALUE));
const EXPECTED: Member = Member::unconstrained(
    "Expected",
    Shape::Map(
        &EXPECTED_MEMBER,
        "com.amazonaws.dynamodb.v20120810.ExpectedAttributeValue",
    ),
);

static CONDITION: Structure = Structure::new(
    "Condition",
    &[
        Member::unconstrained("AttributeValueList", Shape::List(&VALUE)),
        Member::new(
            "ComparisonOperator",
            Shape::String,
            &[Rule::NotNull, COMPARISON],
        ),
    ],
);
static CONDITION_MEMBER: Member = Member::unconstrained("", Shape::Structure(&CONDITION));
const CONDITION_MAP: Shape = Shape::Map(
    &CONDITION_MEMBER,
    "com.amazonaws.dynamodb.v20120810.Condition",
);

static UPDATE: Structure = Structure::new(
    "AttributeValueUpdate",
    &[
        Member::new(
            "Action",
            Shape::String,
            &[Rule::Enum(&["ADD", "DELETE", "PUT"])],
        ),
        Member::unconstrained("Value", Shape::Structure(&ATTRIBUTE_VALUE)),
    ],
);
static UPDATE_MEMBER: Member = Member::unconstrained("", Shape::Structure(&UPDATE));

const CONDITIONAL_OPERATOR_ENUM: Rule = Rule::Enum(&["OR", "AND"]);
const CONDITIONAL_OPERATOR: Member = Member::new(
    "ConditionalOperator",
    Shape::String,
    &[CONDITIONAL_OPERATOR_ENUM],
);
/// The message really says `ALL` in DynamoDB.
const CONDITIONAL_OPERATOR_OF_QUERY: Member = Member::new(
    "ConditionalOperator",
    Shape::String,
    &[Rule::Newer(
        &CONDITIONAL_OPERATOR_ENUM,
        Some("Failed to satisfy constraint: Member must satisfy enum value set: [ALL, OR]"),
    )],
);
const RETURN_VALUES_ENUM: Rule =
    Rule::Enum(&["ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW"]);
const RETURN_VALUES: Member = Member::new("ReturnValues", Shape::String, &[RETURN_VALUES_ENUM]);
/// The message really says `UPDATE_NEW` in DynamoDB.
const RETURN_VALUES_OF_UPDATE: Member = Member::new(
    "ReturnValues",
    Shape::String,
    &[Rule::Newer(
        &RETURN_VALUES_ENUM,
        Some(
            "1 validation error detected: Failed to satisfy constraint: Member must satisfy enum value set: [ALL_OLD, UPDATED_OLD, ALL_NEW, UPDATE_NEW, NONE]",
        ),
    )],
);
pub(super) const RETURN_ON_FAILURE: Member = Member::new(
    "ReturnValuesOnConditionCheckFailure",
    Shape::String,
    &[Rule::Enum(&["ALL_OLD", "NONE"])],
);
pub(super) const KEY: Member = Member::new("Key", ATTRIBUTE_MAP, NOT_NULL);
const ATTRIBUTES_TO_GET: Member = Member::new(
    "AttributesToGet",
    Shape::List(&ATTRIBUTE_NAME),
    &[Rule::MinLength(1), Rule::MaxLength(255)],
);
pub(super) const CONDITION_EXPRESSION: Member =
    Member::unconstrained("ConditionExpression", Shape::String);
const FILTER_EXPRESSION: Member = Member::unconstrained("FilterExpression", Shape::String);
pub(super) const PROJECTION_EXPRESSION: Member =
    Member::unconstrained("ProjectionExpression", Shape::String);
pub(super) const NAMES: Member = Member::unconstrained("ExpressionAttributeNames", NAME_MAP);
pub(super) const VALUES: Member = Member::unconstrained("ExpressionAttributeValues", ATTRIBUTE_MAP);
const CONSISTENT_READ: Member = Member::unconstrained("ConsistentRead", Shape::Boolean);
const SELECT: Member = Member::new(
    "Select",
    Shape::String,
    &[Rule::Enum(&[
        "SPECIFIC_ATTRIBUTES",
        "COUNT",
        "ALL_ATTRIBUTES",
        "ALL_PROJECTED_ATTRIBUTES",
    ])],
);
const LIMIT: Member = Member::new("Limit", Shape::Integer, &[Rule::Min(1)]);
/// `Scan` still uses the older message in 28 of 33 regions (October 2026).
const LIMIT_OF_QUERY: Member =
    Member::new("Limit", Shape::Integer, &[Rule::Newer(&Rule::Min(1), None)]);
const INDEX_NAME: Member = Member::new("IndexName", Shape::String, NAME);
const EXCLUSIVE_START_KEY: Member = Member::unconstrained("ExclusiveStartKey", ATTRIBUTE_MAP);

pub static PUT_ITEM: Structure = Structure::new(
    "PutItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        WRITTEN_TABLE,
        Member::new("Item", ATTRIBUTE_MAP, NOT_NULL),
        CONDITIONAL_OPERATOR,
        EXPECTED,
        RETURN_VALUES,
        RETURN_ITEM_COLLECTION_METRICS,
        RETURN_ON_FAILURE,
        CONDITION_EXPRESSION,
        VALUES,
        NAMES,
    ],
);

pub static GET_ITEM: Structure = Structure::new(
    "GetItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        ATTRIBUTES_TO_GET,
        TABLE_NAME,
        KEY,
        CONSISTENT_READ,
        PROJECTION_EXPRESSION,
        NAMES,
    ],
);

pub static UPDATE_ITEM: Structure = Structure::new(
    "UpdateItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        WRITTEN_TABLE,
        RETURN_ITEM_COLLECTION_METRICS,
        RETURN_VALUES_OF_UPDATE,
        CONDITIONAL_OPERATOR,
        KEY,
        RETURN_ON_FAILURE,
        EXPECTED,
        Member::unconstrained(
            "AttributeUpdates",
            Shape::Map(
                &UPDATE_MEMBER,
                "com.amazonaws.dynamodb.v20120810.AttributeValueUpdate",
            ),
        ),
        CONDITION_EXPRESSION,
        Member::unconstrained("UpdateExpression", Shape::String),
        VALUES,
        NAMES,
    ],
);

pub static DELETE_ITEM: Structure = Structure::new(
    "DeleteItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        WRITTEN_TABLE,
        RETURN_VALUES,
        RETURN_ITEM_COLLECTION_METRICS,
        KEY,
        CONDITIONAL_OPERATOR,
        RETURN_ON_FAILURE,
        EXPECTED,
        CONDITION_EXPRESSION,
        VALUES,
        NAMES,
    ],
);

static KEY_OF_LIST: Member = Member::unconstrained("", ATTRIBUTE_MAP);
static KEYS_AND_ATTRIBUTES: Structure = Structure::new(
    "KeysAndAttributes",
    &[
        Member::new(
            "Keys",
            Shape::List(&KEY_OF_LIST),
            &[
                Rule::NotNull,
                Rule::Newer(&Rule::MinLength(1), None),
                Rule::Newer(&Rule::MaxLength(100), None),
            ],
        ),
        ATTRIBUTES_TO_GET,
        CONSISTENT_READ,
        PROJECTION_EXPRESSION,
        NAMES,
    ],
);
static KEYS_OF_TABLE: Member = Member::unconstrained("", Shape::Structure(&KEYS_AND_ATTRIBUTES));

pub static BATCH_GET_ITEM: Structure = Structure::new(
    "BatchGetItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        Member::new(
            "RequestItems",
            Shape::Map(
                &KEYS_OF_TABLE,
                "com.amazonaws.dynamodb.v20120810.KeysAndAttributes",
            ),
            &[
                Rule::NotNull,
                Rule::Newer(&Rule::MinLength(1), None),
                Rule::TableNameKeys(Echo::Json),
            ],
        ),
    ],
);

static DELETE_REQUEST: Structure = Structure::new("DeleteRequest", &[KEY]);
static PUT_REQUEST: Structure = Structure::new(
    "PutRequest",
    &[Member::new("Item", ATTRIBUTE_MAP, NOT_NULL)],
);
static WRITE_REQUEST: Structure = Structure::new(
    "WriteRequest",
    &[
        Member::unconstrained("DeleteRequest", Shape::Structure(&DELETE_REQUEST)),
        Member::unconstrained("PutRequest", Shape::Structure(&PUT_REQUEST)),
    ],
);
static WRITE_OF_LIST: Member = Member::unconstrained("", Shape::Structure(&WRITE_REQUEST));
static WRITES_OF_TABLE: Member = Member::unconstrained("", Shape::List(&WRITE_OF_LIST));

pub static BATCH_WRITE_ITEM: Structure = Structure::new(
    "BatchWriteItemInput",
    &[
        RETURN_CONSUMED_CAPACITY,
        RETURN_ITEM_COLLECTION_METRICS,
        Member::new(
            "RequestItems",
            Shape::Map(
                &WRITES_OF_TABLE,
                "java.util.List<com.amazonaws.dynamodb.v20120810.WriteRequest>",
            ),
            &[
                Rule::NotNull,
                Rule::Newer(&Rule::MinLength(1), None),
                Rule::TableNameKeys(Echo::Java),
                Rule::ValueLengths(1, 25),
            ],
        ),
    ],
);

pub static QUERY: Structure = Structure::new(
    "QueryInput",
    &[
        SELECT,
        INDEX_NAME,
        RETURN_CONSUMED_CAPACITY,
        Member::unconstrained("QueryFilter", CONDITION_MAP),
        TABLE_NAME,
        CONDITIONAL_OPERATOR_OF_QUERY,
        ATTRIBUTES_TO_GET,
        LIMIT_OF_QUERY,
        Member::unconstrained("KeyConditions", CONDITION_MAP),
        EXCLUSIVE_START_KEY,
        CONSISTENT_READ,
        Member::unconstrained("ScanIndexForward", Shape::Boolean),
        Member::unconstrained("KeyConditionExpression", Shape::String),
        FILTER_EXPRESSION,
        PROJECTION_EXPRESSION,
        VALUES,
        NAMES,
    ],
);

pub static SCAN: Structure = Structure::new(
    "ScanInput",
    &[
        SELECT,
        INDEX_NAME,
        RETURN_CONSUMED_CAPACITY,
        Member::new(
            "TotalSegments",
            Shape::Integer,
            &[Rule::Min(1), Rule::Max(1_000_000)],
        ),
        Member::unconstrained("ScanFilter", CONDITION_MAP),
        TABLE_NAME,
        CONDITIONAL_OPERATOR,
        ATTRIBUTES_TO_GET,
        LIMIT,
        Member::new(
            "Segment",
            Shape::Integer,
            &[Rule::Min(0), Rule::Max(999_999)],
        ),
        EXCLUSIVE_START_KEY,
        CONSISTENT_READ,
        FILTER_EXPRESSION,
        PROJECTION_EXPRESSION,
        VALUES,
        NAMES,
    ],
);
