//! Input schemas of the older table operations. Those of `CreateTable` and `UpdateTable` are
//! generated.

use super::{Member, NAME, NOT_NULL, Rule, Shape, Structure};

/// The table name, as the older table operations validate it.
const TABLE_NAME_FIRST: Member = Member::new(
    "TableName",
    Shape::String,
    &[Rule::Required, Rule::TableNameLength, Rule::Pattern],
);

pub static LIST_TABLES: Structure = Structure::new(
    "ListTablesInput",
    &[
        Member::new("ExclusiveStartTableName", Shape::String, NAME),
        Member::new("Limit", Shape::Integer, &[Rule::Min(1), Rule::Max(100)]),
    ],
);

/// The input of `DescribeTable`, `DeleteTable`, `DescribeTimeToLive` and
/// `DescribeContinuousBackups`.
pub static TABLE_NAME_ONLY: Structure = Structure::new("TableInput", &[TABLE_NAME_FIRST]);

static TIME_TO_LIVE: Structure = Structure::new(
    "TimeToLiveSpecification",
    &[
        Member::new(
            "AttributeName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(255)],
        ),
        Member::new("Enabled", Shape::Boolean, NOT_NULL),
    ],
);

pub static UPDATE_TIME_TO_LIVE: Structure = Structure::new(
    "UpdateTimeToLiveInput",
    &[
        TABLE_NAME_FIRST,
        Member::new(
            "TimeToLiveSpecification",
            Shape::Structure(&TIME_TO_LIVE),
            NOT_NULL,
        ),
    ],
);

/// The input of `ListTagsOfResource`.
pub static RESOURCE_ARN: Structure = Structure::new(
    "ListTagsOfResourceInput",
    &[
        Member::new(
            "ResourceArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
        ),
        Member::unconstrained("NextToken", Shape::String),
    ],
);

/// The empty input of `DescribeLimits` and `DescribeEndpoints`.
pub static NOTHING: Structure = Structure {
    name: "Input",
    members: &[],
    unconstrained: true,
    required: 0,
};
