//! Table-level DynamoDB operations, sent as DynamoDB JSON through the admin service.

use kv_crd::table_settings_rules::OWNER_TAG;
use kv_crd::{
    AutoScaling, BillingMode, KeyType, PointInTimeRecovery, ReplicaStatus, ScalingPolicy,
    TableBilling, TableKey, TableKeys, TableReplication, TableState,
};
use kv_proto::admin::{self, ControlTableRequest, ControlTableResponse, TableOperation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{AdminClients, client, table_settings};
use crate::model::table::ObservedSettings;
use crate::plan::table::{Change, Declared, ObservedTable};
use crate::plan::table_settings::Comparison;

const NOT_FOUND: &str = "ResourceNotFoundException";
const NO_POLICY: &str = "PolicyNotFoundException";
const IN_USE: &str = "ResourceInUseException";
/// The JSON member that holds the capacity units of a table or an index.
const UNITS: &str = "ProvisionedThroughput";
/// The JSON member that holds the changes of replicas.
const REPLICAS: &str = "ReplicaUpdates";

/// The reason why a table operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The call to the nodes failed.
    #[error(transparent)]
    Nodes(#[from] client::Error),
    /// The DynamoDB API rejected the request with an error that is not retryable.
    #[error("{operation:?} was rejected: {kind}: {message}")]
    Rejected {
        /// The operation.
        operation: TableOperation,
        /// The name of the exception.
        kind: String,
        /// The API's error message.
        message: String,
    },
    /// The DynamoDB API returned a retryable error.
    #[error("{operation:?} failed: {kind}: {message}")]
    Transient {
        /// The operation.
        operation: TableOperation,
        /// The name of the exception.
        kind: String,
        /// The API's error message.
        message: String,
    },
    /// The response could not be parsed.
    #[error(
        "cannot parse the response to {operation:?}; check that the operator and the nodes run \
        compatible versions"
    )]
    Unreadable {
        /// The operation.
        operation: TableOperation,
        /// The parser's error.
        source: serde_json::Error,
    },
}

impl Error {
    /// Whether a retry will fail until the spec or the table changes.
    #[must_use]
    pub const fn is_rejection(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }

    /// Treats "not found" as transient, for a table that existed a moment ago. The next reconcile
    /// observes the deletion.
    fn not_found_as_transient(self) -> Self {
        match self {
            Self::Rejected {
                operation,
                kind,
                message,
            } if kind == NOT_FOUND => Self::Transient {
                operation,
                kind,
                message,
            },
            other => other,
        }
    }

    fn is(&self, exception: &str) -> bool {
        matches!(self, Self::Rejected { kind, .. } if kind == exception)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Described {
    table: Table,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Table {
    table_id: String,
    table_arn: String,
    table_status: TableState,
    attribute_definitions: Vec<Attribute>,
    key_schema: Vec<Element>,
    #[serde(default)]
    billing_mode_summary: Option<Summary>,
    provisioned_throughput: Throughput,
    #[serde(default)]
    global_secondary_indexes: Vec<Index>,
    #[serde(default)]
    deletion_protection_enabled: bool,
    #[serde(default)]
    replicas: Vec<Replica>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Replica {
    region_name: String,
    replica_status: TableState,
}

/// The provisioned units of a global secondary index.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    index_name: String,
    provisioned_throughput: Throughput,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute {
    attribute_name: String,
    attribute_type: Code,
}

#[derive(Clone, Copy, Deserialize)]
enum Code {
    S,
    N,
    B,
}

impl From<Code> for KeyType {
    fn from(code: Code) -> Self {
        match code {
            Code::S => Self::String,
            Code::N => Self::Number,
            Code::B => Self::Binary,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Element {
    attribute_name: String,
    key_type: Role,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
enum Role {
    Hash,
    Range,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    billing_mode: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Throughput {
    read_capacity_units: i64,
    write_capacity_units: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagged {
    tags: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expiring {
    time_to_live_description: Expiry,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expiry {
    #[serde(default)]
    attribute_name: Option<String>,
    time_to_live_status: String,
}

/// Reads the days of recovery from a response to `DescribeContinuousBackups`. 0 means disabled.
fn recovery_days(response: &Value) -> i32 {
    let recovery = &response["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
    if recovery["PointInTimeRecoveryStatus"] != "ENABLED" {
        return 0;
    }
    let days = recovery["RecoveryPeriodInDays"].as_i64();
    let days = days.and_then(|days| i32::try_from(days).ok());
    days.unwrap_or(PointInTimeRecovery::DAYS_MAX)
}

impl Table {
    fn found(self) -> ObservedTable {
        let of = |role: Role| {
            let element = self
                .key_schema
                .iter()
                .find(|element| element.key_type == role)?;
            let name = &element.attribute_name;
            let defined = self
                .attribute_definitions
                .iter()
                .find(|defined| defined.attribute_name == *name)?;
            Some(TableKey {
                name: name.clone(),
                type_: defined.attribute_type.into(),
            })
        };
        let is_on_demand = self
            .billing_mode_summary
            .is_some_and(|summary| summary.billing_mode == "PAY_PER_REQUEST");
        let units = |units| (!is_on_demand).then_some(units);
        ObservedTable {
            keys: TableKeys {
                partition: of(Role::Hash).unwrap_or_default(),
                sort: of(Role::Range),
            },
            state: self.table_status,
            billing: TableBilling {
                mode: if is_on_demand {
                    BillingMode::PayPerRequest
                } else {
                    BillingMode::Provisioned
                },
                read_units: units(self.provisioned_throughput.read_capacity_units),
                write_units: units(self.provisioned_throughput.write_capacity_units),
                auto_scaling: None,
            },
            deletion_protection: self.deletion_protection_enabled,
            owner: None,
            time_to_live: None,
            replicas: { self.replicas.into_iter() }
                .map(|replica| ReplicaStatus {
                    region: replica.region_name,
                    status: replica.replica_status,
                })
                .collect(),
            recovery_days: 0,
            settings: ObservedSettings::default(),
            replication: TableReplication::default(),
            id: self.table_id,
            arn: self.table_arn,
        }
    }
}

/// A client for the tables of one account in one cluster.
#[derive(Debug)]
pub struct Tables<'c> {
    /// The connections to the cluster's nodes.
    pub clients: &'c mut AdminClients,
    /// The admin addresses to try, in order.
    pub addresses: &'c [String],
    /// The account that owns the tables.
    pub account: &'static str,
}

impl Tables<'_> {
    async fn call<T: DeserializeOwned>(
        &mut self,
        operation: TableOperation,
        body: Value,
    ) -> Result<T, Error> {
        let request = ControlTableRequest {
            account: self.account.to_owned(),
            operation: operation.into(),
            body: body.to_string().into_bytes().into(),
        };
        let reply = self.clients.control_table(self.addresses, request).await?;
        read(operation, &reply)
    }

    /// Describes a table, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// No node responded, or the API returned an error.
    pub async fn observe(&mut self, declared: &Declared) -> Result<Option<ObservedTable>, Error> {
        let name = json!({"TableName": declared.name});
        let response: Value = match self.call(TableOperation::DescribeTable, name.clone()).await {
            Err(error) if error.is(NOT_FOUND) => return Ok(None),
            described => described?,
        };
        let described = Described::deserialize(&response).map_err(|source| Error::Unreadable {
            operation: TableOperation::DescribeTable,
            source,
        })?;
        let mut found = described.table.found();
        found.settings = table_settings::observed(&response["Table"]);
        let own = declared.region.as_ref();
        found.replicas.retain(|it| Some(&it.region) != own);
        if !matches!(found.state, TableState::Active | TableState::Updating) {
            return Ok(Some(found));
        }
        let arn = json!({"ResourceArn": found.arn});
        let tagged = self
            .call(TableOperation::ListTagsOfResource, arn.clone())
            .await;
        let tagged: Tagged = tagged.map_err(Error::not_found_as_transient)?;
        found.replication = TableReplication::from_tags(|key| {
            let tag = tagged.tags.iter().find(|tag| tag.key == key);
            tag.map(|tag| tag.value.as_str())
        });
        let tags = tagged.tags.into_iter();
        found.settings.tags = tags.map(|Tag { key, value }| (key, value)).collect();
        found.owner = found.settings.tags.remove(OWNER_TAG);
        if Comparison::new(&declared.settings, &found.settings, &found.id).manages_policy() {
            found.settings.policy_revision =
                match self.call(TableOperation::GetResourcePolicy, arn).await {
                    Err(error) if error.is(NO_POLICY) => None,
                    result => revision(&result.map_err(Error::not_found_as_transient)?),
                };
        }
        if declared.recovery_days.is_some() {
            // A cluster without a backup location may reject the call. Enabling recovery then
            // reports the reason, while the table stays ready.
            match self
                .call(TableOperation::DescribeContinuousBackups, name.clone())
                .await
            {
                Ok(response) => found.recovery_days = recovery_days(&response),
                Err(error) if error.is_rejection() => {}
                Err(error) => return Err(error),
            }
        }
        if declared.manages_expiry(&found.id) {
            let expiring = self.call(TableOperation::DescribeTimeToLive, name).await;
            let expiring: Expiring = expiring.map_err(Error::not_found_as_transient)?;
            let expiry = expiring.time_to_live_description;
            found.time_to_live = expiry
                .attribute_name
                .filter(|_| expiry.time_to_live_status.starts_with("ENABL"));
        }
        Ok(Some(found))
    }

    /// Creates a table with the owner tag. If it already exists, the call succeeds and the next
    /// reconcile observes it.
    ///
    /// # Errors
    /// No node responded, or the API returned an error.
    pub async fn create(&mut self, declared: &Declared) -> Result<(), Error> {
        ignore_exception(
            self.call(TableOperation::CreateTable, create_request(declared))
                .await,
            IN_USE,
        )
    }

    /// Changes a setting of the table `found`. If the table is busy with another update, the call
    /// succeeds and the next reconcile retries. Returns the revision of a policy that it wrote.
    ///
    /// # Errors
    /// No node responded, or the API returned an error.
    pub async fn change(
        &mut self,
        name: &str,
        found: &ObservedTable,
        change: &Change,
    ) -> Result<Option<String>, Error> {
        let (operation, mut body) = update_request(name, found, change);
        if body.get(UNITS).is_some() {
            let result = self.call(TableOperation::DescribeTable, json!({"TableName": name}));
            let described: Described = result.await.map_err(Error::not_found_as_transient)?;
            add_index_units(&mut body, &described.table.global_secondary_indexes);
        }
        // For a replica, this exception may mean that the other region has a table of that name.
        if body.get(REPLICAS).is_some() {
            return self.call::<Value>(operation, body).await.map(|_| None);
        }
        match self.call(operation, body).await {
            Err(error) if error.is(IN_USE) => Ok(None),
            result => Ok(revision(&result?)),
        }
    }

    /// Replaces the auto scaling of a table, and returns whether it was different.
    ///
    /// # Errors
    /// No node responded, or the table no longer exists.
    pub async fn scale(&mut self, name: &str, scaling: AutoScaling) -> Result<bool, Error> {
        let policy = |policy: ScalingPolicy| admin::ScalingPolicy {
            min: policy.min.unsigned_abs(),
            max: policy.max.unsigned_abs(),
            target_percent: policy.target_percent().unsigned_abs(),
        };
        let request = admin::SetAutoScalingRequest {
            account: self.account.to_owned(),
            table: name.to_owned(),
            read: scaling.read.map(policy),
            write: scaling.write.map(policy),
        };
        let reply = self.clients.set_auto_scaling(self.addresses, request);
        Ok(reply.await?.changed)
    }

    /// Deletes a table. The call succeeds if the table does not exist.
    ///
    /// # Errors
    /// No node responded, or the API returned an error.
    pub async fn delete(&mut self, name: &str) -> Result<(), Error> {
        let result = self
            .call(TableOperation::DeleteTable, json!({"TableName": name}))
            .await;
        ignore_exception(result, NOT_FOUND)
    }
}

fn revision(response: &Value) -> Option<String> {
    response["RevisionId"].as_str().map(str::to_owned)
}

fn ignore_exception(result: Result<Value, Error>, expected: &str) -> Result<(), Error> {
    match result {
        Err(error) if error.is(expected) => Ok(()),
        result => result.map(|_| ()),
    }
}

fn create_request(declared: &Declared) -> Value {
    let keys = &declared.keys;
    let keys = std::iter::once((&keys.partition, "HASH"))
        .chain(keys.sort.iter().map(|sort| (sort, "RANGE")));
    let (mut schema, mut attributes) = (Vec::new(), Vec::new());
    for (key, role) in keys {
        schema.push(json!({"AttributeName": key.name, "KeyType": role}));
        attributes.push(json!({"AttributeName": key.name, "AttributeType": key.type_.code()}));
    }
    let mut tags = vec![json!({"Key": OWNER_TAG, "Value": declared.owner})];
    tags.extend(declared.replication.into_iter().flat_map(replication_tags));
    let mut body = json!({
        "TableName": declared.name,
        "KeySchema": schema,
        "AttributeDefinitions": attributes,
        "Tags": tags,
        "DeletionProtectionEnabled": declared.deletion_protection.unwrap_or(false),
    });
    let billing = declared.billing.unwrap_or_default();
    let billing = billing.applied_to(&TableBilling::default());
    add_billing(&mut body, billing);
    table_settings::add_to_creation(&mut body, &declared.settings, billing);
    body
}

fn replication_tags(replication: TableReplication) -> Vec<Value> {
    let tags = replication.tags().into_iter();
    tags.map(|(key, value)| json!({"Key": key, "Value": value}))
        .collect()
}

fn add_billing(body: &mut Value, billing: TableBilling) {
    match billing.mode {
        BillingMode::PayPerRequest => body["BillingMode"] = "PAY_PER_REQUEST".into(),
        BillingMode::Provisioned => {
            body["BillingMode"] = "PROVISIONED".into();
            body[UNITS] = json!({
                "ReadCapacityUnits": billing.read_units,
                "WriteCapacityUnits": billing.write_units,
            });
        }
    }
}

/// Gives the table's capacity units to indexes that have none. The API rejects the update
/// otherwise.
fn add_index_units(body: &mut Value, indexes: &[Index]) {
    let units = body[UNITS].clone();
    let without = indexes
        .iter()
        .filter(|index| index.provisioned_throughput.read_capacity_units == 0);
    let updates: Vec<Value> = without
        .map(|index| json!({"Update": {"IndexName": index.index_name, UNITS: units}}))
        .collect();
    if !updates.is_empty() {
        body["GlobalSecondaryIndexUpdates"] = updates.into();
    }
}

fn update_request(name: &str, found: &ObservedTable, change: &Change) -> (TableOperation, Value) {
    let expiry = |attribute: &str, is_on: bool| {
        json!({
            "TableName": name,
            "TimeToLiveSpecification": {"AttributeName": attribute, "Enabled": is_on},
        })
    };
    let replica = |update: Value| {
        (
            TableOperation::UpdateTable,
            json!({"TableName": name, REPLICAS: [update]}),
        )
    };
    match change {
        Change::Billing(billing) => {
            let mut body = json!({"TableName": name});
            add_billing(&mut body, *billing);
            (TableOperation::UpdateTable, body)
        }
        Change::Recovery(days) => {
            let mut recovery = json!({"PointInTimeRecoveryEnabled": *days > 0});
            if *days > 0 {
                recovery["RecoveryPeriodInDays"] = json!(days);
            }
            let body = json!({"TableName": name, "PointInTimeRecoverySpecification": recovery});
            (TableOperation::UpdateContinuousBackups, body)
        }
        Change::Setting(change) => table_settings::request(name, found, change),
        Change::Replication(arn, replication) => {
            let body = json!({"ResourceArn": arn, "Tags": replication_tags(*replication)});
            (TableOperation::TagResource, body)
        }
        Change::Protection(is_on) => (
            TableOperation::UpdateTable,
            json!({"TableName": name, "DeletionProtectionEnabled": is_on}),
        ),
        Change::StopExpiry(attribute) => {
            (TableOperation::UpdateTimeToLive, expiry(attribute, false))
        }
        Change::StartExpiry(attribute) => {
            (TableOperation::UpdateTimeToLive, expiry(attribute, true))
        }
        Change::AddReplica(region) => replica(json!({"Create": {"RegionName": region}})),
        Change::DetachReplica(region) => replica(json!({"Disassociate": {
            "RegionName": region,
            "DisassociationMode": "WAIT_FOR_REPLICATION",
        }})),
        Change::DeleteReplica(region) => replica(json!({"Delete": {"RegionName": region}})),
    }
}

fn read<T: DeserializeOwned>(
    operation: TableOperation,
    reply: &ControlTableResponse,
) -> Result<T, Error> {
    let unreadable = |source| Error::Unreadable { operation, source };
    if reply.status == 200 {
        // `TagResource` and `UntagResource` have no response body.
        let body: &[u8] = if reply.body.is_empty() {
            b"{}"
        } else {
            &reply.body
        };
        return serde_json::from_slice(body).map_err(unreadable);
    }
    let body: Value = serde_json::from_slice(&reply.body).map_err(unreadable)?;
    let text = |name: &str| body.get(name).and_then(Value::as_str);
    let full = text("__type").unwrap_or_default();
    let kind = full.rsplit('#').next().unwrap_or(full).to_owned();
    let message = text("message").or_else(|| text("Message"));
    let message = message.unwrap_or_default().to_owned();
    let is_transient =
        reply.status >= 500 || ["ThrottlingException", "LimitExceededException"].contains(&&*kind);
    Err(if is_transient {
        Error::Transient {
            operation,
            kind,
            message,
        }
    } else {
        Error::Rejected {
            operation,
            kind,
            message,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(status: u32, body: &Value) -> ControlTableResponse {
        ControlTableResponse {
            status,
            body: body.to_string().into_bytes().into(),
        }
    }

    #[test]
    fn parses_a_table_description() {
        let mut body = json!({"Table": {
            "AttributeDefinitions": [
                {"AttributeName": "other", "AttributeType": "B"},
                {"AttributeName": "sk", "AttributeType": "N"},
                {"AttributeName": "pk", "AttributeType": "S"},
            ],
            "TableName": "orders",
            "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
            "TableStatus": "ACTIVE",
            "ProvisionedThroughput": {"NumberOfDecreasesToday": 0, "ReadCapacityUnits": 5, "WriteCapacityUnits": 6},
            "TableArn": "arn:aws:dynamodb:us-east-1:000000000000:table/orders",
            "TableId": "id-1",
            "DeletionProtectionEnabled": true,
        }});
        let described: Described =
            read(TableOperation::DescribeTable, &reply(200, &body)).expect("read");
        let found = described.table.found();
        assert_eq!(
            (
                found.keys.partition.name.as_str(),
                found.keys.partition.type_
            ),
            ("pk", KeyType::String)
        );
        assert_eq!(found.keys.sort.expect("a sort key").type_, KeyType::Number);
        assert_eq!(
            (found.state, found.deletion_protection),
            (TableState::Active, true)
        );
        assert_eq!(
            (found.billing.mode, found.billing.read_units),
            (BillingMode::Provisioned, Some(5))
        );
        body["Table"]["BillingModeSummary"] = json!({"BillingMode": "PAY_PER_REQUEST"});
        let described: Described =
            read(TableOperation::DescribeTable, &reply(200, &body)).expect("read");
        assert_eq!(described.table.found().billing, TableBilling::default());
    }

    #[test]
    fn classifies_errors() {
        let error = |status, kind: &str| {
            let body = json!({"__type": format!("com.amazonaws.dynamodb.v20120810#{kind}"), "message": "why"});
            read::<Value>(TableOperation::CreateTable, &reply(status, &body))
                .expect_err("no success")
        };
        assert!(error(400, NOT_FOUND).is(NOT_FOUND));
        let rejected = error(400, "ValidationException");
        assert!(rejected.is_rejection());
        assert_eq!(
            rejected.to_string(),
            "CreateTable was rejected: ValidationException: why"
        );
        assert!(!error(400, "ThrottlingException").is_rejection());
        assert!(!error(503, "ServiceUnavailableException").is_rejection());
        assert!(ignore_exception(Err(error(400, IN_USE)), IN_USE).is_ok());
        assert!(ignore_exception(Err(rejected), IN_USE).is_err());
    }

    #[test]
    fn creates_a_tagged_on_demand_table_by_default() {
        let mut declared = Declared {
            rejected: Vec::new(),
            peers: Vec::new(),
            replication: None,
            name: "orders".into(),
            keys: TableKeys {
                partition: TableKey {
                    name: "pk".into(),
                    type_: KeyType::String,
                },
                sort: None,
            },
            billing: None,
            time_to_live: None,
            deletion_protection: None,
            replicas: None,
            region: None,
            listed_before: Vec::new(),
            was_global: false,
            deletes_data: false,
            recovery_days: None,
            settings: crate::model::table::DeclaredSettings::default(),
            owner: "uid-1".into(),
        };
        let body = create_request(&declared);
        assert_eq!(body["BillingMode"], "PAY_PER_REQUEST");
        assert_eq!(body["Tags"], json!([{"Key": OWNER_TAG, "Value": "uid-1"}]));
        assert_eq!(body["AttributeDefinitions"][0]["AttributeType"], "S");
        assert!(body.get("ProvisionedThroughput").is_none());
        declared.billing = Some(TableBilling {
            mode: BillingMode::Provisioned,
            read_units: Some(5),
            write_units: Some(6),
            auto_scaling: None,
        });
        let body = create_request(&declared);
        assert_eq!(body["ProvisionedThroughput"]["WriteCapacityUnits"], 6);
    }

    #[test]
    fn indexes_without_units_inherit_them() {
        let billing = TableBilling {
            mode: BillingMode::Provisioned,
            read_units: Some(5),
            write_units: Some(6),
            auto_scaling: None,
        };
        let mut body = json!({});
        add_billing(&mut body, billing);
        let index = |name: &str, units: i64| Index {
            index_name: name.into(),
            provisioned_throughput: Throughput {
                read_capacity_units: units,
                write_capacity_units: units,
            },
        };
        add_index_units(&mut body, &[index("paid", 1)]);
        assert_eq!(body.get("GlobalSecondaryIndexUpdates"), None);
        add_index_units(&mut body, &[index("paid", 1), index("by_day", 0)]);
        let units = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 6});
        assert_eq!(
            body["GlobalSecondaryIndexUpdates"],
            json!([{"Update": {"IndexName": "by_day", "ProvisionedThroughput": units}}])
        );
    }

    /// `DescribeTable` has the same members for these settings as `CreateTable`.
    #[test]
    fn reads_back_the_indexes_and_limits_that_it_writes() {
        let key = |name: &str| json!({"name": name, "type": "Number"});
        let spec = json!({
            "clusterName": "rides",
            "keys": {"partition": key("id"), "sort": key("at")},
            "localIndexes": [{"name": "local", "sort": key("fare"), "projection": {"type": "KeysOnly"}}],
            "globalIndexes": [{
                "name": "global",
                "keys": {"partition": key("city"), "additionalPartition": [key("day")], "sort": key("at")},
                "projection": {"type": "Include", "attributes": ["b", "a"]},
                "maxThroughput": {"readUnits": 7},
            }],
            "vectorIndexes": [{
                "name": "vector", "attribute": "v", "dimensions": 3, "distance": "DotProduct",
                "partition": key("city"), "filters": [key("z"), key("day")],
            }],
            "stream": "NewImage",
            "tags": {"team": "a"},
            "maxThroughput": {"writeUnits": 9},
        });
        let spec = serde_json::from_value(spec).expect("a spec");
        let declared = Declared::of(&kv_crd::KvTable::new("orders", spec));
        let body = create_request(&declared);
        assert_eq!(
            body["AttributeDefinitions"].as_array().map(Vec::len),
            Some(6)
        );
        assert_eq!(body["Tags"][1], json!({"Key": "team", "Value": "a"}));
        let index = &body["GlobalSecondaryIndexes"][0];
        assert_eq!(
            index["KeySchema"][1],
            json!({"AttributeName": "day", "KeyType": "HASH"})
        );
        assert_eq!(
            index["OnDemandThroughput"],
            json!({"MaxReadRequestUnits": 7})
        );
        let found = table_settings::observed(&body);
        let settings = declared.settings;
        assert_eq!(
            (Some(found.stream), Some(found.max)),
            (settings.stream, settings.max)
        );
        let indexes: Vec<_> = found.indexes.into_iter().map(|(index, _)| index).collect();
        assert_eq!(indexes, settings.indexes);
    }
}
