//! Converts the indexes and the optional settings of a table to and from DynamoDB JSON.

use kv_crd::table_settings::{
    Distance, Encryption, IndexStatus, ProjectionType, StreamView, TableClass, Throughput,
};
use kv_crd::{KeyType, TableBilling, TableKey, TableState};
use kv_proto::admin::TableOperation;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::model::table::{DeclaredSettings, Index, IndexKind, IndexSchema, ObservedSettings};
use crate::plan::table::ObservedTable;
use crate::plan::table_settings::SettingChange;

/// The name of a JSON member that holds units, and the names of its two members.
type Units = (&'static str, [&'static str; 2]);
const PROVISIONED: Units = (
    "ProvisionedThroughput",
    ["ReadCapacityUnits", "WriteCapacityUnits"],
);
const MAX: Units = (
    "OnDemandThroughput",
    ["MaxReadRequestUnits", "MaxWriteRequestUnits"],
);
const WARM: Units = (
    "WarmThroughput",
    ["ReadUnitsPerSecond", "WriteUnitsPerSecond"],
);
/// The value that removes an on-demand limit.
const UNLIMITED: i64 = -1;

const LOCAL: &str = "LocalSecondaryIndexes";
const GLOBAL: &str = "GlobalSecondaryIndexes";
const VECTOR: &str = "VectorIndexes";

const VIEWS: [(StreamView, &str); 4] = [
    (StreamView::KeysOnly, "KEYS_ONLY"),
    (StreamView::NewImage, "NEW_IMAGE"),
    (StreamView::OldImage, "OLD_IMAGE"),
    (StreamView::NewAndOldImages, "NEW_AND_OLD_IMAGES"),
];
const PROJECTIONS: [(ProjectionType, &str); 3] = [
    (ProjectionType::All, "ALL"),
    (ProjectionType::KeysOnly, "KEYS_ONLY"),
    (ProjectionType::Include, "INCLUDE"),
];
const DISTANCES: [(Distance, &str); 3] = [
    (Distance::Cosine, "COSINE"),
    (Distance::Euclidean, "EUCLIDEAN"),
    (Distance::DotProduct, "DOT_PRODUCT"),
];
const CLASSES: [(TableClass, &str); 2] = [
    (TableClass::Standard, "STANDARD"),
    (
        TableClass::StandardInfrequentAccess,
        "STANDARD_INFREQUENT_ACCESS",
    ),
];
const KEY_TYPES: [(KeyType, &str); 3] = [
    (KeyType::String, "S"),
    (KeyType::Number, "N"),
    (KeyType::Binary, "B"),
];

fn code<T: PartialEq>(all: &[(T, &'static str)], value: &T) -> Option<&'static str> {
    all.iter()
        .find(|(one, _)| one == value)
        .map(|(_, code)| *code)
}

fn decode<T: Copy + Default>(all: &[(T, &str)], code: &Value) -> T {
    let found = all.iter().find(|(_, one)| code == one);
    found.map_or_else(T::default, |(value, _)| *value)
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn read_units(parent: &Value, (member, names): Units) -> Throughput {
    let [read_units, write_units] =
        names.map(|name| parent[member][name].as_i64().filter(|units| *units > 0));
    Throughput {
        read_units,
        write_units,
    }
}

/// Writes the units that are given. Without any, the member is omitted.
fn write_units(parent: &mut Value, (member, names): Units, units: [Option<i64>; 2]) {
    let given = names.into_iter().zip(units);
    let given = given.filter_map(|(name, units)| Some((name.to_owned(), units?.into())));
    let given: Map<String, Value> = given.collect();
    if !given.is_empty() {
        parent[member] = given.into();
    }
}

fn push(parent: &mut Value, member: &str, value: Value) {
    match &mut parent[member] {
        Value::Array(all) => all.push(value),
        absent => *absent = json!([value]),
    }
}

/// Reads the settings from a `TableDescription`, which lacks the tags and the policy.
pub(super) fn observed(table: &Value) -> ObservedSettings {
    let stream = decode(&VIEWS, &table["StreamSpecification"]["StreamViewType"]);
    let indexes = [LOCAL, GLOBAL, VECTOR].into_iter().flat_map(|member| {
        let all = list(&table[member]).iter();
        all.map(move |index| observed_index(table, member, index))
    });
    ObservedSettings {
        indexes: indexes.collect(),
        stream,
        stream_arn: text(&table["LatestStreamArn"]).filter(|_| stream != StreamView::Disabled),
        max: read_units(table, MAX),
        warm: read_units(table, WARM),
        class: decode(&CLASSES, &table["TableClassSummary"]["TableClass"]),
        kms_key_arn: text(&table["SSEDescription"]["KMSMasterKeyArn"]),
        ..ObservedSettings::default()
    }
}

/// Returns the member that lists the keys of an index, the member for the role of a key, and the
/// role of the keys that are not part of the partition key.
fn key_members(kind: &IndexKind) -> [&'static str; 3] {
    match kind {
        IndexKind::Vector { .. } => ["SearchSchema", "SearchSchemaElementType", "INLINE_FILTER"],
        IndexKind::Local | IndexKind::Global => ["KeySchema", "KeyType", "RANGE"],
    }
}

fn observed_index(table: &Value, member: &str, index: &Value) -> (Index, IndexStatus) {
    let kind = match member {
        LOCAL => IndexKind::Local,
        GLOBAL => IndexKind::Global,
        _ => IndexKind::Vector {
            attribute: text(&index["VectorAttribute"]["AttributeName"]).unwrap_or_default(),
            dimensions: { index["Dimensions"].as_i64() }
                .and_then(|number| i32::try_from(number).ok())
                .unwrap_or_default(),
            distance: decode(&DISTANCES, &index["DistanceFunction"]),
        },
    };
    let [schema, role, other] = key_members(&kind);
    let keys = |wanted: &str| -> Vec<TableKey> {
        let all = list(&index[schema])
            .iter()
            .filter(|key| key[role] == wanted);
        all.map(|key| observed_key(table, &key["AttributeName"]))
            .collect()
    };
    let mut sort = keys(other);
    if member == VECTOR {
        sort.sort_by(|one, other| one.name.cmp(&other.name));
    }
    let name = text(&index["IndexName"]).unwrap_or_default();
    let status = IndexStatus {
        name: name.clone(),
        arn: text(&index["IndexArn"]).unwrap_or_default(),
        status: match index.get("IndexStatus") {
            // A local index has no status of its own.
            None => TableState::Active,
            // The planner waits for an index whose status is unknown.
            Some(status) => TableState::deserialize(status).unwrap_or(TableState::Updating),
        },
    };
    let included = list(&index["Projection"]["NonKeyAttributes"]).iter();
    let index = Index {
        name,
        schema: IndexSchema {
            kind,
            partition: keys("HASH"),
            sort,
            projection: decode(&PROJECTIONS, &index["Projection"]["ProjectionType"]),
            included: included.filter_map(text).collect(),
        },
        provisioned: read_units(index, PROVISIONED),
        max: read_units(index, MAX),
        warm: read_units(index, WARM),
    };
    (index, status)
}

fn observed_key(table: &Value, name: &Value) -> TableKey {
    let mut definitions = list(&table["AttributeDefinitions"]).iter();
    let definition = definitions.find(|one| one["AttributeName"] == *name);
    TableKey {
        name: text(name).unwrap_or_default(),
        type_: definition.map_or_else(KeyType::default, |one| {
            decode(&KEY_TYPES, &one["AttributeType"])
        }),
    }
}

/// Adds the settings to a `CreateTable` request for a table with this billing.
pub(super) fn add_to_creation(
    body: &mut Value,
    settings: &DeclaredSettings,
    billing: TableBilling,
) {
    for index in &settings.indexes {
        let member = match index.schema.kind {
            IndexKind::Local => LOCAL,
            IndexKind::Global => GLOBAL,
            IndexKind::Vector { .. } => VECTOR,
        };
        let description = describe_index(body, index, billing);
        push(body, member, description);
    }
    for (key, value) in &settings.tags {
        push(body, "Tags", json!({"Key": key, "Value": value}));
    }
    if let Some(view) = settings.stream.filter(|view| *view != StreamView::Disabled) {
        body["StreamSpecification"] = stream(view);
    }
    if let Some(policy) = &settings.policy {
        body["ResourcePolicy"] = json!(policy);
    }
    if let Some(class) = settings.class {
        body["TableClass"] = json!(code(&CLASSES, &class));
    }
    if let Some(wanted) = settings.encryption.as_ref().filter(|it| it.enabled) {
        body["SSESpecification"] = encryption(wanted);
    }
    write_units(body, MAX, settings.max.unwrap_or_default().units());
    write_units(body, WARM, settings.warm.units());
}

/// Returns the description of a new index, and defines its attributes in the request `body`.
fn describe_index(body: &mut Value, index: &Index, billing: TableBilling) -> Value {
    let schema = &index.schema;
    let projection = json!({"ProjectionType": code(&PROJECTIONS, &schema.projection)});
    let mut description = json!({"IndexName": index.name, "Projection": projection});
    for name in &schema.included {
        push(
            &mut description["Projection"],
            "NonKeyAttributes",
            json!(name),
        );
    }
    let [member, role, other] = key_members(&schema.kind);
    let partition = schema.partition.iter().map(|key| (key, "HASH"));
    for (key, value) in partition.chain(schema.sort.iter().map(|key| (key, other))) {
        push(
            &mut description,
            member,
            json!({"AttributeName": key.name, role: value}),
        );
        let definition = json!({"AttributeName": key.name, "AttributeType": key.type_.code()});
        if !list(&body["AttributeDefinitions"]).contains(&definition) {
            push(body, "AttributeDefinitions", definition);
        }
    }
    match &schema.kind {
        IndexKind::Local => {}
        IndexKind::Global => {
            let [read, write] = index.provisioned.units();
            let units = [read.or(billing.read_units), write.or(billing.write_units)];
            write_units(&mut description, PROVISIONED, units);
            write_units(&mut description, MAX, index.max.units());
            write_units(&mut description, WARM, index.warm.units());
        }
        IndexKind::Vector {
            attribute,
            dimensions,
            distance,
        } => {
            description["VectorAttribute"] = json!({"AttributeName": attribute});
            description["Dimensions"] = json!(dimensions);
            description["DistanceFunction"] = json!(code(&DISTANCES, distance));
        }
    }
    description
}

fn stream(view: StreamView) -> Value {
    match code(&VIEWS, &view) {
        Some(view) => json!({"StreamEnabled": true, "StreamViewType": view}),
        None => json!({"StreamEnabled": false}),
    }
}

fn encryption(wanted: &Encryption) -> Value {
    match &wanted.kms_key_id {
        Some(key) => json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": key}),
        None => json!({"Enabled": wanted.enabled}),
    }
}

/// Returns the operation and the request for a change of the table `found`.
pub(super) fn request(
    name: &str,
    found: &ObservedTable,
    change: &SettingChange,
) -> (TableOperation, Value) {
    let mut body = json!({"TableName": name});
    let updates = |index: &Index| match index.schema.kind {
        IndexKind::Vector { .. } => "VectorIndexUpdates",
        IndexKind::Local | IndexKind::Global => "GlobalSecondaryIndexUpdates",
    };
    match change {
        SettingChange::Tag(tags) => {
            let tags = tags
                .iter()
                .map(|(key, value)| json!({"Key": key, "Value": value}));
            let tags: Vec<Value> = tags.collect();
            return (
                TableOperation::TagResource,
                json!({"ResourceArn": found.arn, "Tags": tags}),
            );
        }
        SettingChange::Untag(keys) => {
            return (
                TableOperation::UntagResource,
                json!({"ResourceArn": found.arn, "TagKeys": keys}),
            );
        }
        SettingChange::Policy(Some(policy)) => {
            return (
                TableOperation::PutResourcePolicy,
                json!({"ResourceArn": found.arn, "Policy": policy}),
            );
        }
        SettingChange::Policy(None) => {
            return (
                TableOperation::DeleteResourcePolicy,
                json!({"ResourceArn": found.arn}),
            );
        }
        SettingChange::Stream(view) => body["StreamSpecification"] = stream(*view),
        SettingChange::CreateIndex(index) => {
            let description = describe_index(&mut body, index, found.billing);
            push(&mut body, updates(index), json!({"Create": description}));
        }
        SettingChange::DeleteIndex(index) => {
            push(
                &mut body,
                updates(index),
                json!({"Delete": {"IndexName": index.name}}),
            );
        }
        SettingChange::Provisioned(index, units) => {
            set_units(&mut body, Some(index), PROVISIONED, units.units());
        }
        SettingChange::Max(index, units) => {
            let units = units.units().map(|units| units.or(Some(UNLIMITED)));
            set_units(&mut body, index.as_ref(), MAX, units);
        }
        SettingChange::Warm(index, units) => {
            set_units(&mut body, index.as_ref(), WARM, units.units())
        }
        SettingChange::Class(class) => body["TableClass"] = json!(code(&CLASSES, class)),
        SettingChange::Encryption(wanted) => body["SSESpecification"] = encryption(wanted),
    }
    (TableOperation::UpdateTable, body)
}

/// Sets units of a global index, or else of the table, in an `UpdateTable` request.
fn set_units(body: &mut Value, index: Option<&String>, members: Units, units: [Option<i64>; 2]) {
    let Some(index) = index else {
        return write_units(body, members, units);
    };
    let mut update = json!({"IndexName": index});
    write_units(&mut update, members, units);
    push(
        body,
        "GlobalSecondaryIndexUpdates",
        json!({"Update": update}),
    );
}
