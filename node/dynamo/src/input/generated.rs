//! Input schemas of the control plane operations. Do not edit: `make generate` writes this file
//! with `scripts/generate_inputs.py`.

use super::{ATTRIBUTE_VALUE, Member, Rule, Shape, Structure, patterns};

/// Inputs by operation, sorted.
pub static ALL: &[(&str, &Structure)] = &[
    ("CancelBulkOperation", &CANCEL_BULK_OPERATION_INPUT),
    ("CreateBackup", &CREATE_BACKUP_INPUT),
    ("CreateGlobalTable", &CREATE_GLOBAL_TABLE_INPUT),
    ("CreateTable", &CREATE_TABLE_INPUT),
    ("DeleteBackup", &DELETE_BACKUP_INPUT),
    ("DeleteResourcePolicy", &DELETE_RESOURCE_POLICY_INPUT),
    ("DescribeBackup", &DESCRIBE_BACKUP_INPUT),
    ("DescribeBulkOperation", &DESCRIBE_BULK_OPERATION_INPUT),
    (
        "DescribeContributorInsights",
        &DESCRIBE_CONTRIBUTOR_INSIGHTS_INPUT,
    ),
    ("DescribeExport", &DESCRIBE_EXPORT_INPUT),
    ("DescribeGlobalTable", &DESCRIBE_GLOBAL_TABLE_INPUT),
    (
        "DescribeGlobalTableSettings",
        &DESCRIBE_GLOBAL_TABLE_SETTINGS_INPUT,
    ),
    ("DescribeImport", &DESCRIBE_IMPORT_INPUT),
    (
        "DescribeKinesisStreamingDestination",
        &DESCRIBE_KINESIS_STREAMING_DESTINATION_INPUT,
    ),
    (
        "DescribeTableReplicaAutoScaling",
        &DESCRIBE_TABLE_REPLICA_AUTO_SCALING_INPUT,
    ),
    (
        "DisableKinesisStreamingDestination",
        &KINESIS_STREAMING_DESTINATION_INPUT,
    ),
    (
        "EnableKinesisStreamingDestination",
        &KINESIS_STREAMING_DESTINATION_INPUT,
    ),
    (
        "ExportTableToPointInTime",
        &EXPORT_TABLE_TO_POINT_IN_TIME_INPUT,
    ),
    ("GetResourcePolicy", &GET_RESOURCE_POLICY_INPUT),
    ("ImportTable", &IMPORT_TABLE_INPUT),
    ("ListBackups", &LIST_BACKUPS_INPUT),
    ("ListBulkOperations", &LIST_BULK_OPERATIONS_INPUT),
    ("ListContributorInsights", &LIST_CONTRIBUTOR_INSIGHTS_INPUT),
    ("ListExports", &LIST_EXPORTS_INPUT),
    ("ListGlobalTables", &LIST_GLOBAL_TABLES_INPUT),
    ("ListImports", &LIST_IMPORTS_INPUT),
    ("PutResourcePolicy", &PUT_RESOURCE_POLICY_INPUT),
    ("RestoreTableFromBackup", &RESTORE_TABLE_FROM_BACKUP_INPUT),
    (
        "RestoreTableToPointInTime",
        &RESTORE_TABLE_TO_POINT_IN_TIME_INPUT,
    ),
    ("SearchVectors", &SEARCH_VECTORS_INPUT),
    ("StartBulkPutItems", &START_BULK_PUT_ITEMS_INPUT),
    ("TagResource", &TAG_RESOURCE_INPUT),
    ("UntagResource", &UNTAG_RESOURCE_INPUT),
    ("UpdateContinuousBackups", &UPDATE_CONTINUOUS_BACKUPS_INPUT),
    (
        "UpdateContributorInsights",
        &UPDATE_CONTRIBUTOR_INSIGHTS_INPUT,
    ),
    ("UpdateGlobalTable", &UPDATE_GLOBAL_TABLE_INPUT),
    (
        "UpdateGlobalTableSettings",
        &UPDATE_GLOBAL_TABLE_SETTINGS_INPUT,
    ),
    (
        "UpdateKinesisStreamingDestination",
        &UPDATE_KINESIS_STREAMING_DESTINATION_INPUT,
    ),
    ("UpdateTable", &UPDATE_TABLE_INPUT),
    (
        "UpdateTableReplicaAutoScaling",
        &UPDATE_TABLE_REPLICA_AUTO_SCALING_INPUT,
    ),
];

pub static CANCEL_BULK_OPERATION_INPUT: Structure = Structure::new(
    "CancelBulkOperationInput",
    &[Member::new(
        "BulkOperationArn",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
    )],
);
pub static CREATE_BACKUP_INPUT: Structure = Structure::new(
    "CreateBackupInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "BackupName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
    ],
);
pub static REPLICA: Structure =
    Structure::new("Replica", &[Member::new("RegionName", Shape::String, &[])]);
static EACH_OF_REPLICA_LIST: Member = Member::new("", Shape::Structure(&REPLICA), &[]);
pub static CREATE_GLOBAL_TABLE_INPUT: Structure = Structure::new(
    "CreateGlobalTableInput",
    &[
        Member::new(
            "GlobalTableName",
            Shape::String,
            &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
        ),
        Member::new(
            "ReplicationGroup",
            Shape::List(&EACH_OF_REPLICA_LIST),
            &[Rule::NotNull],
        ),
    ],
);
pub static ATTRIBUTE_DEFINITION: Structure = Structure::new(
    "AttributeDefinition",
    &[
        Member::new(
            "AttributeType",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["B", "N", "S"])],
        ),
        Member::new(
            "AttributeName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(255)],
        ),
    ],
);
static EACH_OF_ATTRIBUTE_DEFINITIONS: Member =
    Member::new("", Shape::Structure(&ATTRIBUTE_DEFINITION), &[]);
pub static PROVISIONED_THROUGHPUT: Structure = Structure::new(
    "ProvisionedThroughput",
    &[
        Member::new(
            "WriteCapacityUnits",
            Shape::Long,
            &[Rule::NotNull, Rule::Min(1)],
        ),
        Member::new(
            "ReadCapacityUnits",
            Shape::Long,
            &[Rule::NotNull, Rule::Min(1)],
        ),
    ],
);
pub static KEY_SCHEMA_ELEMENT: Structure = Structure::new(
    "KeySchemaElement",
    &[
        Member::new(
            "AttributeName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(255)],
        ),
        Member::new(
            "KeyType",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["HASH", "RANGE"])],
        ),
    ],
);
static EACH_OF_KEY_SCHEMA: Member = Member::new("", Shape::Structure(&KEY_SCHEMA_ELEMENT), &[]);
static EACH_OF_NON_KEY_ATTRIBUTE_NAME_LIST: Member = Member::new(
    "",
    Shape::String,
    &[Rule::MinLength(1), Rule::MaxLength(255)],
);
pub static PROJECTION: Structure = Structure::new(
    "Projection",
    &[
        Member::new(
            "ProjectionType",
            Shape::String,
            &[Rule::Enum(&["ALL", "INCLUDE", "KEYS_ONLY"])],
        ),
        Member::new(
            "NonKeyAttributes",
            Shape::List(&EACH_OF_NON_KEY_ATTRIBUTE_NAME_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(20)],
        ),
    ],
);
pub static ON_DEMAND_THROUGHPUT: Structure = Structure::new(
    "OnDemandThroughput",
    &[
        Member::new("MaxReadRequestUnits", Shape::Long, &[]),
        Member::new("MaxWriteRequestUnits", Shape::Long, &[]),
    ],
);
pub static WARM_THROUGHPUT: Structure = Structure::new(
    "WarmThroughput",
    &[
        Member::new("ReadUnitsPerSecond", Shape::Long, &[]),
        Member::new("WriteUnitsPerSecond", Shape::Long, &[]),
    ],
);
pub static GLOBAL_SECONDARY_INDEX: Structure = Structure::new(
    "GlobalSecondaryIndex",
    &[
        Member::new(
            "Projection",
            Shape::Structure(&PROJECTION),
            &[Rule::NotNull],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "KeySchema",
            Shape::List(&EACH_OF_KEY_SCHEMA),
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(8)],
        ),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new("WarmThroughput", Shape::Structure(&WARM_THROUGHPUT), &[]),
    ],
);
static EACH_OF_GLOBAL_SECONDARY_INDEX_LIST: Member =
    Member::new("", Shape::Structure(&GLOBAL_SECONDARY_INDEX), &[]);
pub static LOCAL_SECONDARY_INDEX: Structure = Structure::new(
    "LocalSecondaryIndex",
    &[
        Member::new(
            "Projection",
            Shape::Structure(&PROJECTION),
            &[Rule::NotNull],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "KeySchema",
            Shape::List(&EACH_OF_KEY_SCHEMA),
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(2)],
        ),
    ],
);
static EACH_OF_LOCAL_SECONDARY_INDEX_LIST: Member =
    Member::new("", Shape::Structure(&LOCAL_SECONDARY_INDEX), &[]);
pub static STREAM_SPECIFICATION: Structure = Structure::new(
    "StreamSpecification",
    &[
        Member::new("StreamEnabled", Shape::Boolean, &[Rule::NotNull]),
        Member::new(
            "StreamViewType",
            Shape::String,
            &[Rule::Enum(&[
                "OLD_IMAGE",
                "KEYS_ONLY",
                "NEW_AND_OLD_IMAGES",
                "NEW_IMAGE",
            ])],
        ),
    ],
);
pub static SSE_SPECIFICATION: Structure = Structure::new(
    "SSESpecification",
    &[
        Member::new("Enabled", Shape::Boolean, &[]),
        Member::new("SSEType", Shape::String, &[Rule::Enum(&["AES256", "KMS"])]),
        Member::new("KMSMasterKeyId", Shape::String, &[Rule::MinLength(1)]),
    ],
);
pub static TAG: Structure = Structure::new(
    "Tag",
    &[
        Member::new("Key", Shape::String, &[]),
        Member::new("Value", Shape::String, &[]),
    ],
);
static EACH_OF_TAG_LIST: Member = Member::new("", Shape::Structure(&TAG), &[]);
pub static VECTOR_ATTRIBUTE_DEFINITION: Structure = Structure::new(
    "VectorAttributeDefinition",
    &[Member::new(
        "AttributeName",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(255)],
    )],
);
pub static SEARCH_SCHEMA_ELEMENT: Structure = Structure::new(
    "SearchSchemaElement",
    &[
        Member::new(
            "AttributeName",
            Shape::String,
            &[Rule::NotNull, Rule::MaxLength(65535)],
        ),
        Member::new(
            "SearchSchemaElementType",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["HASH", "INLINE_FILTER"])],
        ),
    ],
);
static EACH_OF_SEARCH_SCHEMA: Member =
    Member::new("", Shape::Structure(&SEARCH_SCHEMA_ELEMENT), &[]);
pub static VECTOR_INDEX: Structure = Structure::new(
    "VectorIndex",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "VectorAttribute",
            Shape::Structure(&VECTOR_ATTRIBUTE_DEFINITION),
            &[Rule::NotNull],
        ),
        Member::new(
            "SearchSchema",
            Shape::List(&EACH_OF_SEARCH_SCHEMA),
            &[Rule::MinLength(1)],
        ),
        Member::new(
            "Projection",
            Shape::Structure(&PROJECTION),
            &[Rule::NotNull],
        ),
        Member::new("Dimensions", Shape::Long, &[Rule::NotNull, Rule::Min(1)]),
        Member::new(
            "DistanceFunction",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Enum(&["COSINE", "DOT_PRODUCT", "EUCLIDEAN"]),
            ],
        ),
    ],
);
static EACH_OF_VECTOR_INDEX_LIST: Member = Member::new("", Shape::Structure(&VECTOR_INDEX), &[]);
pub static CREATE_TABLE_INPUT: Structure = Structure::new(
    "CreateTableInput",
    &[
        Member::new(
            "AttributeDefinitions",
            Shape::List(&EACH_OF_ATTRIBUTE_DEFINITIONS),
            &[Rule::NotNull],
        ),
        Member::new(
            "TableName",
            Shape::String,
            &[
                Rule::Required,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "BillingMode",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "KeySchema",
            Shape::List(&EACH_OF_KEY_SCHEMA),
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(2)],
        ),
        Member::new(
            "GlobalSecondaryIndexes",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "LocalSecondaryIndexes",
            Shape::List(&EACH_OF_LOCAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "StreamSpecification",
            Shape::Structure(&STREAM_SPECIFICATION),
            &[],
        ),
        Member::new(
            "SSESpecification",
            Shape::Structure(&SSE_SPECIFICATION),
            &[],
        ),
        Member::new("Tags", Shape::List(&EACH_OF_TAG_LIST), &[]),
        Member::new("TableClass", Shape::String, &[]),
        Member::new("DeletionProtectionEnabled", Shape::Boolean, &[]),
        Member::new("WarmThroughput", Shape::Structure(&WARM_THROUGHPUT), &[]),
        Member::new("ResourcePolicy", Shape::String, &[]),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new(
            "GlobalTableSourceArn",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "GlobalTableSettingsReplicationMode",
            Shape::String,
            &[Rule::Enum(&[
                "ENABLED",
                "DISABLED",
                "ENABLED_WITH_OVERRIDES",
            ])],
        ),
        Member::new(
            "VectorIndexes",
            Shape::List(&EACH_OF_VECTOR_INDEX_LIST),
            &[],
        ),
    ],
);
pub static DELETE_BACKUP_INPUT: Structure = Structure::new(
    "DeleteBackupInput",
    &[Member::new(
        "BackupArn",
        Shape::String,
        &[Rule::NotNull, Rule::MaxLength(1024)],
    )],
);
pub static DELETE_RESOURCE_POLICY_INPUT: Structure = Structure::new(
    "DeleteResourcePolicyInput",
    &[
        Member::new(
            "ResourceArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
        ),
        Member::new(
            "ExpectedRevisionId",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(255)],
        ),
    ],
);
pub static DESCRIBE_BACKUP_INPUT: Structure = Structure::new(
    "DescribeBackupInput",
    &[Member::new(
        "BackupArn",
        Shape::String,
        &[Rule::NotNull, Rule::MaxLength(1024)],
    )],
);
pub static DESCRIBE_BULK_OPERATION_INPUT: Structure = Structure::new(
    "DescribeBulkOperationInput",
    &[Member::new(
        "BulkOperationArn",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
    )],
);
pub static DESCRIBE_CONTRIBUTOR_INSIGHTS_INPUT: Structure = Structure::new(
    "DescribeContributorInsightsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[Rule::NameLength("IndexName"), Rule::Pattern],
        ),
    ],
);
pub static DESCRIBE_EXPORT_INPUT: Structure = Structure::new(
    "DescribeExportInput",
    &[Member::new(
        "ExportArn",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
    )],
);
pub static DESCRIBE_GLOBAL_TABLE_INPUT: Structure = Structure::new(
    "DescribeGlobalTableInput",
    &[Member::new(
        "GlobalTableName",
        Shape::String,
        &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
    )],
);
pub static DESCRIBE_GLOBAL_TABLE_SETTINGS_INPUT: Structure = Structure::new(
    "DescribeGlobalTableSettingsInput",
    &[Member::new(
        "GlobalTableName",
        Shape::String,
        &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
    )],
);
pub static DESCRIBE_IMPORT_INPUT: Structure = Structure::new(
    "DescribeImportInput",
    &[Member::new(
        "ImportArn",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
    )],
);
pub static DESCRIBE_KINESIS_STREAMING_DESTINATION_INPUT: Structure = Structure::new(
    "DescribeKinesisStreamingDestinationInput",
    &[Member::new(
        "TableName",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
    )],
);
pub static DESCRIBE_TABLE_REPLICA_AUTO_SCALING_INPUT: Structure = Structure::new(
    "DescribeTableReplicaAutoScalingInput",
    &[Member::new(
        "TableName",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
    )],
);
pub static ENABLE_KINESIS_STREAMING_CONFIGURATION: Structure = Structure::new(
    "EnableKinesisStreamingConfiguration",
    &[Member::new(
        "ApproximateCreationDateTimePrecision",
        Shape::String,
        &[Rule::Enum(&["MILLISECOND", "MICROSECOND"])],
    )],
);
pub static KINESIS_STREAMING_DESTINATION_INPUT: Structure = Structure::new(
    "KinesisStreamingDestinationInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "StreamArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
        ),
        Member::new(
            "EnableKinesisStreamingConfiguration",
            Shape::Structure(&ENABLE_KINESIS_STREAMING_CONFIGURATION),
            &[],
        ),
    ],
);
pub static INCREMENTAL_EXPORT_SPECIFICATION: Structure = Structure::new(
    "IncrementalExportSpecification",
    &[
        Member::new("ExportFromTime", Shape::Double, &[]),
        Member::new("ExportToTime", Shape::Double, &[]),
        Member::new(
            "ExportViewType",
            Shape::String,
            &[Rule::Enum(&["NEW_IMAGE", "NEW_AND_OLD_IMAGES"])],
        ),
    ],
);
static EACH_OF_EXPRESSION_ATTRIBUTE_NAME_MAP: Member =
    Member::new("", Shape::String, &[Rule::MaxLength(65535)]);
static EACH_OF_EXPRESSION_ATTRIBUTE_VALUE_MAP: Member =
    Member::new("", Shape::Structure(&ATTRIBUTE_VALUE), &[]);
pub static FILTER_SPECIFICATION: Structure = Structure::new(
    "FilterSpecification",
    &[
        Member::new("FilterExpression", Shape::String, &[]),
        Member::new("ProjectionExpression", Shape::String, &[]),
        Member::new("KeyConditionExpression", Shape::String, &[]),
        Member::new(
            "ExpressionAttributeNames",
            Shape::Map(
                &EACH_OF_EXPRESSION_ATTRIBUTE_NAME_MAP,
                "com.amazonaws.dynamodb.v20120810.AttributeName",
            ),
            &[],
        ),
        Member::new(
            "ExpressionAttributeValues",
            Shape::Map(
                &EACH_OF_EXPRESSION_ATTRIBUTE_VALUE_MAP,
                "com.amazonaws.dynamodb.v20120810.AttributeValue",
            ),
            &[],
        ),
    ],
);
pub static EXPORT_TABLE_TO_POINT_IN_TIME_INPUT: Structure = Structure::new(
    "ExportTableToPointInTimeInput",
    &[
        Member::new(
            "TableArn",
            Shape::String,
            &[Rule::NotNull, Rule::MaxLength(1024)],
        ),
        Member::new("ExportTime", Shape::Double, &[]),
        Member::new(
            "ClientToken",
            Shape::String,
            &[Rule::Matches(r"^[^\$]+$", patterns::no_dollar)],
        ),
        Member::new(
            "S3Bucket",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Matches(r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$", patterns::bucket),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "S3BucketOwner",
            Shape::String,
            &[Rule::Matches(r"[0-9]{12}", patterns::account)],
        ),
        Member::new("S3Prefix", Shape::String, &[Rule::MaxLength(1024)]),
        Member::new(
            "S3SseAlgorithm",
            Shape::String,
            &[Rule::Enum(&["AES256", "KMS"])],
        ),
        Member::new(
            "S3SseKmsKeyId",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(2048)],
        ),
        Member::new(
            "ExportFormat",
            Shape::String,
            &[Rule::Enum(&["DYNAMODB_JSON", "ION"])],
        ),
        Member::new(
            "ExportType",
            Shape::String,
            &[Rule::Enum(&["FULL_EXPORT", "INCREMENTAL_EXPORT"])],
        ),
        Member::new(
            "IncrementalExportSpecification",
            Shape::Structure(&INCREMENTAL_EXPORT_SPECIFICATION),
            &[],
        ),
        Member::new(
            "FilterSpecification",
            Shape::Structure(&FILTER_SPECIFICATION),
            &[],
        ),
    ],
);
pub static GET_RESOURCE_POLICY_INPUT: Structure = Structure::new(
    "GetResourcePolicyInput",
    &[Member::new(
        "ResourceArn",
        Shape::String,
        &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
    )],
);
pub static S3_BUCKET_SOURCE: Structure = Structure::new(
    "S3BucketSource",
    &[
        Member::new(
            "S3BucketOwner",
            Shape::String,
            &[Rule::Matches(r"[0-9]{12}", patterns::account)],
        ),
        Member::new(
            "S3Bucket",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Matches(r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$", patterns::bucket),
                Rule::MaxLength(255),
            ],
        ),
        Member::new("S3KeyPrefix", Shape::String, &[Rule::MaxLength(1024)]),
    ],
);
static EACH_OF_CSV_HEADER_LIST: Member = Member::new(
    "",
    Shape::String,
    &[
        Rule::Matches(r"[\x20-\x21\x23-\x2B\x2D-\x7E]*", patterns::header),
        Rule::MinLength(1),
        Rule::MaxLength(65536),
    ],
);
pub static CSV_OPTIONS: Structure = Structure::new(
    "CsvOptions",
    &[
        Member::new(
            "Delimiter",
            Shape::String,
            &[
                Rule::Matches(r"[,;:|\t ]", patterns::delimiter),
                Rule::MinLength(1),
                Rule::MaxLength(1),
            ],
        ),
        Member::new(
            "HeaderList",
            Shape::List(&EACH_OF_CSV_HEADER_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(255)],
        ),
    ],
);
pub static INPUT_FORMAT_OPTIONS: Structure = Structure::new(
    "InputFormatOptions",
    &[Member::new("Csv", Shape::Structure(&CSV_OPTIONS), &[])],
);
pub static TABLE_CREATION_PARAMETERS: Structure = Structure::new(
    "TableCreationParameters",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "AttributeDefinitions",
            Shape::List(&EACH_OF_ATTRIBUTE_DEFINITIONS),
            &[Rule::NotNull],
        ),
        Member::new(
            "KeySchema",
            Shape::List(&EACH_OF_KEY_SCHEMA),
            &[Rule::NotNull, Rule::MinLength(1)],
        ),
        Member::new(
            "BillingMode",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new(
            "SSESpecification",
            Shape::Structure(&SSE_SPECIFICATION),
            &[],
        ),
        Member::new(
            "GlobalSecondaryIndexes",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "VectorIndexes",
            Shape::List(&EACH_OF_VECTOR_INDEX_LIST),
            &[],
        ),
    ],
);
pub static IMPORT_TABLE_INPUT: Structure = Structure::new(
    "ImportTableInput",
    &[
        Member::new(
            "ClientToken",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Matches(r"^[^\$]+$", patterns::no_dollar),
            ],
        ),
        Member::new(
            "S3BucketSource",
            Shape::Structure(&S3_BUCKET_SOURCE),
            &[Rule::NotNull],
        ),
        Member::new(
            "InputFormat",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["DYNAMODB_JSON", "ION", "CSV"])],
        ),
        Member::new(
            "InputFormatOptions",
            Shape::Structure(&INPUT_FORMAT_OPTIONS),
            &[],
        ),
        Member::new(
            "InputCompressionType",
            Shape::String,
            &[Rule::Enum(&["ZSTD", "NONE", "GZIP"])],
        ),
        Member::new(
            "TableCreationParameters",
            Shape::Structure(&TABLE_CREATION_PARAMETERS),
            &[Rule::NotNull],
        ),
    ],
);
pub static LIST_BACKUPS_INPUT: Structure = Structure::new(
    "ListBackupsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new("Limit", Shape::Integer, &[Rule::Min(1), Rule::Max(100)]),
        Member::new("TimeRangeLowerBound", Shape::Double, &[]),
        Member::new("TimeRangeUpperBound", Shape::Double, &[]),
        Member::new(
            "ExclusiveStartBackupArn",
            Shape::String,
            &[Rule::MinLength(37), Rule::MaxLength(1024)],
        ),
        Member::new(
            "BackupType",
            Shape::String,
            &[Rule::Enum(&["USER", "SYSTEM", "AWS_BACKUP", "ALL"])],
        ),
    ],
);
pub static LIST_BULK_OPERATIONS_INPUT: Structure = Structure::new(
    "ListBulkOperationsInput",
    &[
        Member::new("MaxResults", Shape::Integer, &[Rule::Min(1), Rule::Max(25)]),
        Member::new(
            "NextToken",
            Shape::String,
            &[
                Rule::Matches(r"([0-9a-f]{16})+", patterns::token),
                Rule::MinLength(1),
                Rule::MaxLength(1024),
            ],
        ),
    ],
);
pub static LIST_CONTRIBUTOR_INSIGHTS_INPUT: Structure = Structure::new(
    "ListContributorInsightsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new("NextToken", Shape::String, &[]),
        Member::new("MaxResults", Shape::Integer, &[Rule::Max(100)]),
    ],
);
pub static LIST_EXPORTS_INPUT: Structure = Structure::new(
    "ListExportsInput",
    &[
        Member::new(
            "TableArn",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new("MaxResults", Shape::Integer, &[Rule::Min(1), Rule::Max(25)]),
        Member::new("NextToken", Shape::String, &[]),
    ],
);
pub static LIST_GLOBAL_TABLES_INPUT: Structure = Structure::new(
    "ListGlobalTablesInput",
    &[
        Member::new(
            "ExclusiveStartGlobalTableName",
            Shape::String,
            &[Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)],
        ),
        Member::new("Limit", Shape::Integer, &[Rule::Min(1)]),
        Member::new("RegionName", Shape::String, &[]),
    ],
);
pub static LIST_IMPORTS_INPUT: Structure = Structure::new(
    "ListImportsInput",
    &[
        Member::new(
            "TableArn",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new("PageSize", Shape::Integer, &[Rule::Min(1), Rule::Max(25)]),
        Member::new(
            "NextToken",
            Shape::String,
            &[
                Rule::Matches(r"([0-9a-f]{16})+", patterns::token),
                Rule::MinLength(112),
                Rule::MaxLength(1024),
            ],
        ),
    ],
);
pub static PUT_RESOURCE_POLICY_INPUT: Structure = Structure::new(
    "PutResourcePolicyInput",
    &[
        Member::new(
            "ResourceArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
        ),
        Member::new("Policy", Shape::String, &[Rule::NotNull]),
        Member::new(
            "ExpectedRevisionId",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(255)],
        ),
        Member::new("ConfirmRemoveSelfResourceAccess", Shape::Boolean, &[]),
    ],
);
pub static RESTORE_TABLE_FROM_BACKUP_INPUT: Structure = Structure::new(
    "RestoreTableFromBackupInput",
    &[
        Member::new(
            "TargetTableName",
            Shape::String,
            &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
        ),
        Member::new(
            "BackupArn",
            Shape::String,
            &[Rule::NotNull, Rule::MaxLength(1024)],
        ),
        Member::new(
            "BillingModeOverride",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "GlobalSecondaryIndexOverride",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "LocalSecondaryIndexOverride",
            Shape::List(&EACH_OF_LOCAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "ProvisionedThroughputOverride",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "OnDemandThroughputOverride",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new(
            "SSESpecificationOverride",
            Shape::Structure(&SSE_SPECIFICATION),
            &[],
        ),
        Member::new(
            "VectorIndexOverride",
            Shape::List(&EACH_OF_VECTOR_INDEX_LIST),
            &[],
        ),
    ],
);
pub static RESTORE_TABLE_TO_POINT_IN_TIME_INPUT: Structure = Structure::new(
    "RestoreTableToPointInTimeInput",
    &[
        Member::new(
            "SourceTableArn",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "SourceTableName",
            Shape::String,
            &[Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)],
        ),
        Member::new(
            "TargetTableName",
            Shape::String,
            &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
        ),
        Member::new("UseLatestRestorableTime", Shape::Boolean, &[]),
        Member::new("RestoreDateTime", Shape::Double, &[]),
        Member::new(
            "BillingModeOverride",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "GlobalSecondaryIndexOverride",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "LocalSecondaryIndexOverride",
            Shape::List(&EACH_OF_LOCAL_SECONDARY_INDEX_LIST),
            &[],
        ),
        Member::new(
            "ProvisionedThroughputOverride",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "OnDemandThroughputOverride",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new(
            "SSESpecificationOverride",
            Shape::Structure(&SSE_SPECIFICATION),
            &[],
        ),
        Member::new(
            "VectorIndexOverride",
            Shape::List(&EACH_OF_VECTOR_INDEX_LIST),
            &[],
        ),
    ],
);
static EACH_OF_SEARCH_VECTOR_LIST: Member =
    Member::new("", Shape::Structure(&ATTRIBUTE_VALUE), &[]);
pub static SEARCH_VECTORS_INPUT: Structure = Structure::new(
    "SearchVectorsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ReturnConsumedCapacity",
            Shape::String,
            &[Rule::Enum(&["INDEXES", "TOTAL", "NONE"])],
        ),
        Member::new(
            "ExpressionAttributeNames",
            Shape::Map(
                &EACH_OF_EXPRESSION_ATTRIBUTE_NAME_MAP,
                "com.amazonaws.dynamodb.v20120810.AttributeName",
            ),
            &[],
        ),
        Member::new(
            "ExpressionAttributeValues",
            Shape::Map(
                &EACH_OF_EXPRESSION_ATTRIBUTE_VALUE_MAP,
                "com.amazonaws.dynamodb.v20120810.AttributeValue",
            ),
            &[],
        ),
        Member::new("ProjectionExpression", Shape::String, &[]),
        Member::new(
            "SearchVector",
            Shape::List(&EACH_OF_SEARCH_VECTOR_LIST),
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(4096)],
        ),
        Member::new("SearchConditionExpression", Shape::String, &[]),
        Member::new("TopK", Shape::Integer, &[Rule::NotNull, Rule::Min(1)]),
    ],
);
pub static INPUT_S3_CONFIGURATION: Structure = Structure::new(
    "InputS3Configuration",
    &[
        Member::new(
            "S3BucketOwner",
            Shape::String,
            &[Rule::Matches(r"[0-9]{12}", patterns::account)],
        ),
        Member::new(
            "S3Bucket",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Matches(r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$", patterns::bucket),
                Rule::MaxLength(255),
            ],
        ),
        Member::new("S3KeyPrefix", Shape::String, &[Rule::MaxLength(1024)]),
        Member::new(
            "InputFormat",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["DYNAMODB_JSON", "ION"])],
        ),
        Member::new(
            "InputCompressionType",
            Shape::String,
            &[Rule::Enum(&["ZSTD", "NONE", "GZIP"])],
        ),
    ],
);
static EACH_OF_OUTPUT_TYPE_LIST: Member = Member::new(
    "",
    Shape::String,
    &[Rule::Enum(&["ERROR", "CONDITION_CHECK_FAILURE"])],
);
pub static OUTPUT_S3_CONFIGURATION: Structure = Structure::new(
    "OutputS3Configuration",
    &[
        Member::new(
            "S3BucketOwner",
            Shape::String,
            &[Rule::Matches(r"[0-9]{12}", patterns::account)],
        ),
        Member::new(
            "S3Bucket",
            Shape::String,
            &[
                Rule::Matches(r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$", patterns::bucket),
                Rule::MaxLength(255),
            ],
        ),
        Member::new("S3KeyPrefix", Shape::String, &[Rule::MaxLength(1024)]),
        Member::new(
            "S3SseAlgorithm",
            Shape::String,
            &[Rule::Enum(&["AES256", "KMS"])],
        ),
        Member::new(
            "S3SseKmsKeyId",
            Shape::String,
            &[Rule::MinLength(1), Rule::MaxLength(2048)],
        ),
        Member::new(
            "OutputType",
            Shape::List(&EACH_OF_OUTPUT_TYPE_LIST),
            &[Rule::NotNull],
        ),
    ],
);
pub static START_BULK_PUT_ITEMS_INPUT: Structure = Structure::new(
    "StartBulkPutItemsInput",
    &[
        Member::new(
            "ClientToken",
            Shape::String,
            &[Rule::Matches(r"^[^\$]+$", patterns::no_dollar)],
        ),
        Member::new(
            "InputS3Configuration",
            Shape::Structure(&INPUT_S3_CONFIGURATION),
            &[Rule::NotNull],
        ),
        Member::new(
            "OutputS3Configuration",
            Shape::Structure(&OUTPUT_S3_CONFIGURATION),
            &[Rule::NotNull],
        ),
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new("MaxWriteRequestUnits", Shape::Long, &[Rule::Min(1024)]),
        Member::new(
            "PerformanceTier",
            Shape::String,
            &[Rule::Enum(&["STANDARD", "ACCELERATED"])],
        ),
    ],
);
pub static TAG_RESOURCE_INPUT: Structure = Structure::new(
    "TagResourceInput",
    &[
        Member::new(
            "ResourceArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
        ),
        Member::new("Tags", Shape::List(&EACH_OF_TAG_LIST), &[Rule::NotNull]),
    ],
);
static EACH_OF_TAG_KEY_LIST: Member = Member::new("", Shape::String, &[]);
pub static UNTAG_RESOURCE_INPUT: Structure = Structure::new(
    "UntagResourceInput",
    &[
        Member::new(
            "ResourceArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1283)],
        ),
        Member::new(
            "TagKeys",
            Shape::List(&EACH_OF_TAG_KEY_LIST),
            &[Rule::NotNull],
        ),
    ],
);
pub static POINT_IN_TIME_RECOVERY_SPECIFICATION: Structure = Structure::new(
    "PointInTimeRecoverySpecification",
    &[
        Member::new(
            "PointInTimeRecoveryEnabled",
            Shape::Boolean,
            &[Rule::NotNull],
        ),
        Member::new(
            "RecoveryPeriodInDays",
            Shape::Integer,
            &[Rule::Min(1), Rule::Max(35)],
        ),
    ],
);
pub static UPDATE_CONTINUOUS_BACKUPS_INPUT: Structure = Structure::new(
    "UpdateContinuousBackupsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "PointInTimeRecoverySpecification",
            Shape::Structure(&POINT_IN_TIME_RECOVERY_SPECIFICATION),
            &[Rule::NotNull],
        ),
    ],
);
pub static UPDATE_CONTRIBUTOR_INSIGHTS_INPUT: Structure = Structure::new(
    "UpdateContributorInsightsInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[Rule::NameLength("IndexName"), Rule::Pattern],
        ),
        Member::new(
            "ContributorInsightsAction",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["ENABLE", "DISABLE"])],
        ),
        Member::new(
            "ContributorInsightsMode",
            Shape::String,
            &[Rule::Enum(&[
                "THROTTLED_KEYS",
                "ACCESSED_AND_THROTTLED_KEYS",
            ])],
        ),
    ],
);
pub static CREATE_REPLICA_ACTION: Structure = Structure::new(
    "CreateReplicaAction",
    &[Member::new("RegionName", Shape::String, &[Rule::NotNull])],
);
pub static DELETE_REPLICA_ACTION: Structure = Structure::new(
    "DeleteReplicaAction",
    &[Member::new("RegionName", Shape::String, &[Rule::NotNull])],
);
pub static REPLICA_UPDATE: Structure = Structure::new(
    "ReplicaUpdate",
    &[
        Member::new("Create", Shape::Structure(&CREATE_REPLICA_ACTION), &[]),
        Member::new("Delete", Shape::Structure(&DELETE_REPLICA_ACTION), &[]),
    ],
);
static EACH_OF_REPLICA_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&REPLICA_UPDATE), &[]);
pub static UPDATE_GLOBAL_TABLE_INPUT: Structure = Structure::new(
    "UpdateGlobalTableInput",
    &[
        Member::new(
            "GlobalTableName",
            Shape::String,
            &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
        ),
        Member::new(
            "ReplicaUpdates",
            Shape::List(&EACH_OF_REPLICA_UPDATE_LIST),
            &[Rule::NotNull],
        ),
    ],
);
pub static AUTO_SCALING_TARGET_TRACKING_SCALING_POLICY_CONFIGURATION_UPDATE: Structure =
    Structure::new(
        "AutoScalingTargetTrackingScalingPolicyConfigurationUpdate",
        &[
            Member::new("DisableScaleIn", Shape::Boolean, &[]),
            Member::new("ScaleInCooldown", Shape::Integer, &[]),
            Member::new("ScaleOutCooldown", Shape::Integer, &[]),
            Member::new("TargetValue", Shape::Double, &[Rule::NotNull]),
        ],
    );
pub static AUTO_SCALING_POLICY_UPDATE: Structure = Structure::new(
    "AutoScalingPolicyUpdate",
    &[
        Member::new(
            "PolicyName",
            Shape::String,
            &[
                Rule::Matches(r"\p{Print}+", patterns::printable),
                Rule::MinLength(1),
                Rule::MaxLength(256),
            ],
        ),
        Member::new(
            "TargetTrackingScalingPolicyConfiguration",
            Shape::Structure(&AUTO_SCALING_TARGET_TRACKING_SCALING_POLICY_CONFIGURATION_UPDATE),
            &[Rule::NotNull],
        ),
    ],
);
pub static AUTO_SCALING_SETTINGS_UPDATE: Structure = Structure::new(
    "AutoScalingSettingsUpdate",
    &[
        Member::new("MinimumUnits", Shape::Long, &[Rule::Min(1)]),
        Member::new("MaximumUnits", Shape::Long, &[Rule::Min(1)]),
        Member::new("AutoScalingDisabled", Shape::Boolean, &[]),
        Member::new(
            "AutoScalingRoleArn",
            Shape::String,
            &[
                Rule::Matches(
                    r"[\u0020-\uD7FF\uE000-\uFFFD\uD800\uDC00-\uDBFF\uDFFF\r\n\t]*",
                    patterns::characters,
                ),
                Rule::MinLength(1),
                Rule::MaxLength(1600),
            ],
        ),
        Member::new(
            "ScalingPolicyUpdate",
            Shape::Structure(&AUTO_SCALING_POLICY_UPDATE),
            &[],
        ),
    ],
);
pub static GLOBAL_TABLE_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE: Structure = Structure::new(
    "GlobalTableGlobalSecondaryIndexSettingsUpdate",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ProvisionedWriteCapacityUnits",
            Shape::Long,
            &[Rule::Min(1)],
        ),
        Member::new(
            "ProvisionedWriteCapacityAutoScalingSettingsUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
    ],
);
static EACH_OF_GLOBAL_TABLE_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE_LIST: Member = Member::new(
    "",
    Shape::Structure(&GLOBAL_TABLE_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE),
    &[],
);
pub static REPLICA_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE: Structure = Structure::new(
    "ReplicaGlobalSecondaryIndexSettingsUpdate",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new("ProvisionedReadCapacityUnits", Shape::Long, &[Rule::Min(1)]),
        Member::new(
            "ProvisionedReadCapacityAutoScalingSettingsUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
    ],
);
static EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE_LIST: Member = Member::new(
    "",
    Shape::Structure(&REPLICA_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE),
    &[],
);
pub static REPLICA_SETTINGS_UPDATE: Structure = Structure::new(
    "ReplicaSettingsUpdate",
    &[
        Member::new("RegionName", Shape::String, &[Rule::NotNull]),
        Member::new(
            "ReplicaProvisionedReadCapacityUnits",
            Shape::Long,
            &[Rule::Min(1)],
        ),
        Member::new(
            "ReplicaProvisionedReadCapacityAutoScalingSettingsUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
        Member::new(
            "ReplicaGlobalSecondaryIndexSettingsUpdate",
            Shape::List(&EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(20)],
        ),
        Member::new(
            "ReplicaTableClass",
            Shape::String,
            &[Rule::Enum(&["STANDARD", "STANDARD_INFREQUENT_ACCESS"])],
        ),
    ],
);
static EACH_OF_REPLICA_SETTINGS_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&REPLICA_SETTINGS_UPDATE), &[]);
pub static UPDATE_GLOBAL_TABLE_SETTINGS_INPUT: Structure = Structure::new(
    "UpdateGlobalTableSettingsInput",
    &[
        Member::new(
            "GlobalTableName",
            Shape::String,
            &[Rule::NotNull, Rule::NameLength("TableName"), Rule::Pattern],
        ),
        Member::new(
            "GlobalTableBillingMode",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "GlobalTableProvisionedWriteCapacityUnits",
            Shape::Long,
            &[Rule::Min(1)],
        ),
        Member::new(
            "GlobalTableProvisionedWriteCapacityAutoScalingSettingsUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
        Member::new(
            "GlobalTableGlobalSecondaryIndexSettingsUpdate",
            Shape::List(&EACH_OF_GLOBAL_TABLE_GLOBAL_SECONDARY_INDEX_SETTINGS_UPDATE_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(20)],
        ),
        Member::new(
            "ReplicaSettingsUpdate",
            Shape::List(&EACH_OF_REPLICA_SETTINGS_UPDATE_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(50)],
        ),
    ],
);
pub static UPDATE_KINESIS_STREAMING_CONFIGURATION: Structure = Structure::new(
    "UpdateKinesisStreamingConfiguration",
    &[Member::new(
        "ApproximateCreationDateTimePrecision",
        Shape::String,
        &[Rule::Enum(&["MILLISECOND", "MICROSECOND"])],
    )],
);
pub static UPDATE_KINESIS_STREAMING_DESTINATION_INPUT: Structure = Structure::new(
    "UpdateKinesisStreamingDestinationInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "StreamArn",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(37), Rule::MaxLength(1024)],
        ),
        Member::new(
            "UpdateKinesisStreamingConfiguration",
            Shape::Structure(&UPDATE_KINESIS_STREAMING_CONFIGURATION),
            &[],
        ),
    ],
);
pub static UPDATE_GLOBAL_SECONDARY_INDEX_ACTION: Structure = Structure::new(
    "UpdateGlobalSecondaryIndexAction",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new("WarmThroughput", Shape::Structure(&WARM_THROUGHPUT), &[]),
    ],
);
pub static CREATE_GLOBAL_SECONDARY_INDEX_ACTION: Structure = Structure::new(
    "CreateGlobalSecondaryIndexAction",
    &[
        Member::new(
            "Projection",
            Shape::Structure(&PROJECTION),
            &[Rule::NotNull],
        ),
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "KeySchema",
            Shape::List(&EACH_OF_KEY_SCHEMA),
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(8)],
        ),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new("WarmThroughput", Shape::Structure(&WARM_THROUGHPUT), &[]),
    ],
);
pub static DELETE_GLOBAL_SECONDARY_INDEX_ACTION: Structure = Structure::new(
    "DeleteGlobalSecondaryIndexAction",
    &[Member::new(
        "IndexName",
        Shape::String,
        &[
            Rule::NotNull,
            Rule::Pattern,
            Rule::MinLength(3),
            Rule::MaxLength(255),
        ],
    )],
);
pub static GLOBAL_SECONDARY_INDEX_UPDATE: Structure = Structure::new(
    "GlobalSecondaryIndexUpdate",
    &[
        Member::new(
            "Update",
            Shape::Structure(&UPDATE_GLOBAL_SECONDARY_INDEX_ACTION),
            &[],
        ),
        Member::new(
            "Create",
            Shape::Structure(&CREATE_GLOBAL_SECONDARY_INDEX_ACTION),
            &[],
        ),
        Member::new(
            "Delete",
            Shape::Structure(&DELETE_GLOBAL_SECONDARY_INDEX_ACTION),
            &[],
        ),
    ],
);
static EACH_OF_GLOBAL_SECONDARY_INDEX_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&GLOBAL_SECONDARY_INDEX_UPDATE), &[]);
pub static PROVISIONED_THROUGHPUT_OVERRIDE: Structure = Structure::new(
    "ProvisionedThroughputOverride",
    &[Member::new(
        "ReadCapacityUnits",
        Shape::Long,
        &[Rule::Min(1)],
    )],
);
pub static ON_DEMAND_THROUGHPUT_OVERRIDE: Structure = Structure::new(
    "OnDemandThroughputOverride",
    &[Member::new("MaxReadRequestUnits", Shape::Long, &[])],
);
pub static REPLICA_GLOBAL_SECONDARY_INDEX: Structure = Structure::new(
    "ReplicaGlobalSecondaryIndex",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "ProvisionedThroughputOverride",
            Shape::Structure(&PROVISIONED_THROUGHPUT_OVERRIDE),
            &[],
        ),
        Member::new(
            "OnDemandThroughputOverride",
            Shape::Structure(&ON_DEMAND_THROUGHPUT_OVERRIDE),
            &[],
        ),
    ],
);
static EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_LIST: Member =
    Member::new("", Shape::Structure(&REPLICA_GLOBAL_SECONDARY_INDEX), &[]);
pub static CREATE_REPLICATION_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "CreateReplicationGroupMemberAction",
    &[
        Member::new("RegionName", Shape::String, &[]),
        Member::new("KMSMasterKeyId", Shape::String, &[]),
        Member::new(
            "ProvisionedThroughputOverride",
            Shape::Structure(&PROVISIONED_THROUGHPUT_OVERRIDE),
            &[],
        ),
        Member::new(
            "OnDemandThroughputOverride",
            Shape::Structure(&ON_DEMAND_THROUGHPUT_OVERRIDE),
            &[],
        ),
        Member::new(
            "GlobalSecondaryIndexes",
            Shape::List(&EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_LIST),
            &[Rule::MinLength(1)],
        ),
        Member::new(
            "TableClassOverride",
            Shape::String,
            &[Rule::Enum(&["STANDARD", "STANDARD_INFREQUENT_ACCESS"])],
        ),
    ],
);
pub static UPDATE_REPLICATION_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "UpdateReplicationGroupMemberAction",
    &[
        Member::new("RegionName", Shape::String, &[Rule::NotNull]),
        Member::new("KMSMasterKeyId", Shape::String, &[]),
        Member::new(
            "ProvisionedThroughputOverride",
            Shape::Structure(&PROVISIONED_THROUGHPUT_OVERRIDE),
            &[],
        ),
        Member::new(
            "OnDemandThroughputOverride",
            Shape::Structure(&ON_DEMAND_THROUGHPUT_OVERRIDE),
            &[],
        ),
        Member::new(
            "GlobalSecondaryIndexes",
            Shape::List(&EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_LIST),
            &[Rule::MinLength(1)],
        ),
        Member::new(
            "TableClassOverride",
            Shape::String,
            &[Rule::Enum(&["STANDARD", "STANDARD_INFREQUENT_ACCESS"])],
        ),
    ],
);
pub static DELETE_REPLICATION_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "DeleteReplicationGroupMemberAction",
    &[Member::new("RegionName", Shape::String, &[Rule::NotNull])],
);
pub static DISASSOCIATE_REPLICATION_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "DisassociateReplicationGroupMemberAction",
    &[
        Member::new("RegionName", Shape::String, &[Rule::NotNull]),
        Member::new(
            "DisassociationMode",
            Shape::String,
            &[Rule::NotNull, Rule::Enum(&["WAIT_FOR_REPLICATION"])],
        ),
    ],
);
pub static REPLICATION_GROUP_UPDATE: Structure = Structure::new(
    "ReplicationGroupUpdate",
    &[
        Member::new(
            "Create",
            Shape::Structure(&CREATE_REPLICATION_GROUP_MEMBER_ACTION),
            &[],
        ),
        Member::new(
            "Update",
            Shape::Structure(&UPDATE_REPLICATION_GROUP_MEMBER_ACTION),
            &[],
        ),
        Member::new(
            "Delete",
            Shape::Structure(&DELETE_REPLICATION_GROUP_MEMBER_ACTION),
            &[],
        ),
        Member::new(
            "Disassociate",
            Shape::Structure(&DISASSOCIATE_REPLICATION_GROUP_MEMBER_ACTION),
            &[],
        ),
    ],
);
static EACH_OF_REPLICATION_GROUP_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&REPLICATION_GROUP_UPDATE), &[]);
pub static CREATE_GLOBAL_TABLE_WITNESS_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "CreateGlobalTableWitnessGroupMemberAction",
    &[Member::new("RegionName", Shape::String, &[Rule::NotNull])],
);
pub static DELETE_GLOBAL_TABLE_WITNESS_GROUP_MEMBER_ACTION: Structure = Structure::new(
    "DeleteGlobalTableWitnessGroupMemberAction",
    &[Member::new("RegionName", Shape::String, &[Rule::NotNull])],
);
pub static GLOBAL_TABLE_WITNESS_GROUP_UPDATE: Structure = Structure::new(
    "GlobalTableWitnessGroupUpdate",
    &[
        Member::new(
            "Create",
            Shape::Structure(&CREATE_GLOBAL_TABLE_WITNESS_GROUP_MEMBER_ACTION),
            &[],
        ),
        Member::new(
            "Delete",
            Shape::Structure(&DELETE_GLOBAL_TABLE_WITNESS_GROUP_MEMBER_ACTION),
            &[],
        ),
    ],
);
static EACH_OF_GLOBAL_TABLE_WITNESS_GROUP_UPDATE_LIST: Member = Member::new(
    "",
    Shape::Structure(&GLOBAL_TABLE_WITNESS_GROUP_UPDATE),
    &[],
);
pub static CREATE_VECTOR_INDEX_ACTION: Structure = Structure::new(
    "CreateVectorIndexAction",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Pattern,
                Rule::MinLength(3),
                Rule::MaxLength(255),
            ],
        ),
        Member::new(
            "VectorAttribute",
            Shape::Structure(&VECTOR_ATTRIBUTE_DEFINITION),
            &[Rule::NotNull],
        ),
        Member::new(
            "SearchSchema",
            Shape::List(&EACH_OF_SEARCH_SCHEMA),
            &[Rule::MinLength(1)],
        ),
        Member::new(
            "Projection",
            Shape::Structure(&PROJECTION),
            &[Rule::NotNull],
        ),
        Member::new("Dimensions", Shape::Long, &[Rule::NotNull, Rule::Min(1)]),
        Member::new(
            "DistanceFunction",
            Shape::String,
            &[
                Rule::NotNull,
                Rule::Enum(&["COSINE", "DOT_PRODUCT", "EUCLIDEAN"]),
            ],
        ),
    ],
);
pub static DELETE_VECTOR_INDEX_ACTION: Structure = Structure::new(
    "DeleteVectorIndexAction",
    &[Member::new(
        "IndexName",
        Shape::String,
        &[
            Rule::NotNull,
            Rule::Pattern,
            Rule::MinLength(3),
            Rule::MaxLength(255),
        ],
    )],
);
pub static VECTOR_INDEX_UPDATE: Structure = Structure::new(
    "VectorIndexUpdate",
    &[
        Member::new("Create", Shape::Structure(&CREATE_VECTOR_INDEX_ACTION), &[]),
        Member::new("Delete", Shape::Structure(&DELETE_VECTOR_INDEX_ACTION), &[]),
    ],
);
static EACH_OF_VECTOR_INDEX_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&VECTOR_INDEX_UPDATE), &[]);
pub static UPDATE_TABLE_INPUT: Structure = Structure::new(
    "UpdateTableInput",
    &[
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::Required, Rule::TableNameLength, Rule::Pattern],
        ),
        Member::new(
            "BillingMode",
            Shape::String,
            &[Rule::Enum(&["PROVISIONED", "PAY_PER_REQUEST"])],
        ),
        Member::new(
            "ProvisionedThroughput",
            Shape::Structure(&PROVISIONED_THROUGHPUT),
            &[],
        ),
        Member::new(
            "GlobalSecondaryIndexUpdates",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_UPDATE_LIST),
            &[],
        ),
        Member::new(
            "AttributeDefinitions",
            Shape::List(&EACH_OF_ATTRIBUTE_DEFINITIONS),
            &[],
        ),
        Member::new(
            "StreamSpecification",
            Shape::Structure(&STREAM_SPECIFICATION),
            &[],
        ),
        Member::new(
            "SSESpecification",
            Shape::Structure(&SSE_SPECIFICATION),
            &[],
        ),
        Member::new(
            "ReplicaUpdates",
            Shape::List(&EACH_OF_REPLICATION_GROUP_UPDATE_LIST),
            &[Rule::MinLength(1)],
        ),
        Member::new("TableClass", Shape::String, &[]),
        Member::new("DeletionProtectionEnabled", Shape::Boolean, &[]),
        Member::new(
            "MultiRegionConsistency",
            Shape::String,
            &[Rule::Enum(&["EVENTUAL", "STRONG"])],
        ),
        Member::new(
            "GlobalTableWitnessUpdates",
            Shape::List(&EACH_OF_GLOBAL_TABLE_WITNESS_GROUP_UPDATE_LIST),
            &[Rule::MinLength(1), Rule::MaxLength(1)],
        ),
        Member::new(
            "OnDemandThroughput",
            Shape::Structure(&ON_DEMAND_THROUGHPUT),
            &[],
        ),
        Member::new("WarmThroughput", Shape::Structure(&WARM_THROUGHPUT), &[]),
        Member::new(
            "GlobalTableSettingsReplicationMode",
            Shape::String,
            &[Rule::Enum(&[
                "ENABLED",
                "DISABLED",
                "ENABLED_WITH_OVERRIDES",
            ])],
        ),
        Member::new("DisassociationProtectionEnabled", Shape::Boolean, &[]),
        Member::new(
            "VectorIndexUpdates",
            Shape::List(&EACH_OF_VECTOR_INDEX_UPDATE_LIST),
            &[],
        ),
    ],
);
pub static GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE: Structure = Structure::new(
    "GlobalSecondaryIndexAutoScalingUpdate",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)],
        ),
        Member::new(
            "ProvisionedWriteCapacityAutoScalingUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
    ],
);
static EACH_OF_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE_LIST: Member = Member::new(
    "",
    Shape::Structure(&GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE),
    &[],
);
pub static REPLICA_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE: Structure = Structure::new(
    "ReplicaGlobalSecondaryIndexAutoScalingUpdate",
    &[
        Member::new(
            "IndexName",
            Shape::String,
            &[Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)],
        ),
        Member::new(
            "ProvisionedReadCapacityAutoScalingUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
    ],
);
static EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE_LIST: Member = Member::new(
    "",
    Shape::Structure(&REPLICA_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE),
    &[],
);
pub static REPLICA_AUTO_SCALING_UPDATE: Structure = Structure::new(
    "ReplicaAutoScalingUpdate",
    &[
        Member::new("RegionName", Shape::String, &[Rule::NotNull]),
        Member::new(
            "ReplicaGlobalSecondaryIndexUpdates",
            Shape::List(&EACH_OF_REPLICA_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE_LIST),
            &[],
        ),
        Member::new(
            "ReplicaProvisionedReadCapacityAutoScalingUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
    ],
);
static EACH_OF_REPLICA_AUTO_SCALING_UPDATE_LIST: Member =
    Member::new("", Shape::Structure(&REPLICA_AUTO_SCALING_UPDATE), &[]);
pub static UPDATE_TABLE_REPLICA_AUTO_SCALING_INPUT: Structure = Structure::new(
    "UpdateTableReplicaAutoScalingInput",
    &[
        Member::new(
            "GlobalSecondaryIndexUpdates",
            Shape::List(&EACH_OF_GLOBAL_SECONDARY_INDEX_AUTO_SCALING_UPDATE_LIST),
            &[Rule::MinLength(1)],
        ),
        Member::new(
            "TableName",
            Shape::String,
            &[Rule::NotNull, Rule::MinLength(1), Rule::MaxLength(1024)],
        ),
        Member::new(
            "ProvisionedWriteCapacityAutoScalingUpdate",
            Shape::Structure(&AUTO_SCALING_SETTINGS_UPDATE),
            &[],
        ),
        Member::new(
            "ReplicaUpdates",
            Shape::List(&EACH_OF_REPLICA_AUTO_SCALING_UPDATE_LIST),
            &[Rule::MinLength(1)],
        ),
    ],
);
