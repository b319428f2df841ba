//! Operations on tables.

use kv_api::tables::{Table, TableStatus, Tag, TtlSettings};
use serde_json::{Value, json};

use crate::support::{Server, create};
use kv_fake_database::CREATED_MS;

#[tokio::test]
async fn creates_describes_and_deletes_a_table() {
    let server = Server::start().await;
    let created = server
        .call("CreateTable", create("range", &[("a", "S"), ("b", "N")]))
        .await;
    let created = &created["TableDescription"];
    assert_eq!(created["TableName"], "range");
    assert_eq!(
        created["TableStatus"], "CREATING",
        "even if creation has finished"
    );
    assert_eq!(
        created["TableArn"],
        "arn:aws:dynamodb:eu-test-1:000000000000:table/range"
    );
    assert_eq!(
        created["KeySchema"][1],
        json!({"AttributeName": "b", "KeyType": "RANGE"})
    );
    assert_eq!(
        created["AttributeDefinitions"][1],
        json!({"AttributeName": "b", "AttributeType": "N"})
    );
    assert_eq!(
        created["BillingModeSummary"]["BillingMode"],
        "PAY_PER_REQUEST"
    );
    assert_eq!(created["CreationDateTime"], 1_700_000_000.5);

    let by_arn = json!({"TableName": created["TableArn"]});
    let described = server.call("DescribeTable", by_arn).await;
    assert_eq!(described["Table"]["TableStatus"], "ACTIVE");
    assert_eq!(described["Table"]["DeletionProtectionEnabled"], false);

    let again = server
        .call_err("CreateTable", create("range", &[("a", "S")]))
        .await;
    assert_eq!(
        again,
        (
            "ResourceInUseException".into(),
            "Table already exists: range".into()
        )
    );

    let deleted = server
        .call("DeleteTable", json!({"TableName": "range"}))
        .await;
    let deleted = &deleted["TableDescription"];
    assert_eq!(deleted["TableStatus"], "DELETING");
    assert_eq!(deleted["TableArn"], created["TableArn"]);
    for member in ["CreationDateTime", "KeySchema", "AttributeDefinitions"] {
        assert_eq!(deleted.get(member), None, "{member}");
    }
    for operation in ["DescribeTable", "DeleteTable", "DescribeTimeToLive"] {
        let error = server
            .call_err(operation, json!({"TableName": "range"}))
            .await;
        let message = "Requested resource not found: Table: range not found";
        assert_eq!(
            error,
            ("ResourceNotFoundException".into(), message.into()),
            "{operation}"
        );
    }
}

#[tokio::test]
async fn tables_are_listed_in_pages() {
    let server = Server::start().await;
    for name in ["ccc", "aaa", "bbb"] {
        server
            .call("CreateTable", create(name, &[("a", "S")]))
            .await;
    }
    let all = server.call("ListTables", json!({})).await;
    assert_eq!(all, json!({"TableNames": ["aaa", "bbb", "ccc"]}));
    let first = server.call("ListTables", json!({"Limit": 2})).await;
    assert_eq!(
        first,
        json!({"TableNames": ["aaa", "bbb"], "LastEvaluatedTableName": "bbb"})
    );
    let rest = json!({"Limit": 2, "ExclusiveStartTableName": "bbb"});
    assert_eq!(
        server.call("ListTables", rest).await,
        json!({"TableNames": ["ccc"]})
    );
}

#[tokio::test]
async fn billing_and_protection_change() {
    let server = Server::start().await;
    let mut input = create("prov", &[("a", "S")]);
    input["BillingMode"] = json!("PROVISIONED");
    input["ProvisionedThroughput"] = json!({"ReadCapacityUnits": 3, "WriteCapacityUnits": 4});
    server.call("CreateTable", input).await;
    let same = json!({"TableName": "prov", "ProvisionedThroughput": {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}});
    let (_, message) = server.call_err("UpdateTable", same).await;
    assert!(
        message.starts_with("The provisioned throughput for the table will not change."),
        "{message}"
    );
    let both = json!({"TableName": "prov", "BillingMode": "PAY_PER_REQUEST", "DeletionProtectionEnabled": true});
    let message = "One or more parameter values were invalid: DeletionProtection modification must be the only operation in the request";
    server.assert_invalid("UpdateTable", both, message).await;
    let protected = json!({"TableName": "prov", "DeletionProtectionEnabled": true});
    server.call("UpdateTable", protected).await;
    let on_demand = json!({"TableName": "prov", "BillingMode": "PAY_PER_REQUEST"});
    let changed = server.call("UpdateTable", on_demand).await;
    assert_eq!(
        changed["TableDescription"]["BillingModeSummary"],
        json!({"BillingMode": "PAY_PER_REQUEST"}),
        "the time of the change is omitted"
    );
    let elsewhere = "arn:aws:dynamodb:elsewhere:000000000000:table/prov";
    let message = format!("1 validation error detected: Invalid AWS region in '{elsewhere}'");
    let deleted = json!({"TableName": elsewhere});
    server
        .assert_invalid("DeleteTable", deleted, &message)
        .await;
    assert_eq!(changed["TableDescription"]["TableStatus"], "UPDATING");
    let described = server.call("DescribeTable", json!({"TableName": "prov"}));
    let described = described.await;
    let provisioned = json!({"TableName": "prov", "BillingMode": "PROVISIONED", "ProvisionedThroughput": {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}});
    let since = &described["Table"]["BillingModeSummary"]["LastUpdateToPayPerRequestDateTime"];
    let changed_back = server.call("UpdateTable", provisioned).await;
    assert_eq!(
        changed_back["TableDescription"]["BillingModeSummary"],
        json!({"BillingMode": "PROVISIONED", "LastUpdateToPayPerRequestDateTime": since})
    );
    let described = server.call("DescribeTable", json!({"TableName": "prov"}));
    assert_eq!(
        described.await["Table"]["BillingModeSummary"],
        json!({"BillingMode": "PROVISIONED", "LastUpdateToPayPerRequestDateTime": since})
    );
    let message = "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.";
    server
        .assert_invalid("DeleteTable", json!({"TableName": "prov"}), message)
        .await;
    server
        .call(
            "UpdateTable",
            json!({"TableName": "prov", "DeletionProtectionEnabled": false}),
        )
        .await;
    server
        .call("DeleteTable", json!({"TableName": "prov"}))
        .await;
}

/// The messages are from a catalogue of DynamoDB's messages of October 2026. The first is also in
/// paritysuite/dynamodb-conformance.
#[tokio::test]
async fn rejects_invalid_stream_specifications() {
    let server = Server::start().await;
    server.hash_table().await;
    let invalid = |message: &str| format!("One or more parameter values were invalid: {message}");
    for (stream, creating, updating) in [
        (
            json!({"StreamEnabled": false, "StreamViewType": "NEW_IMAGE"}),
            "Table is being created with a stream disabled, UpdateViewType should not be specified",
            "If stream is being disabled, then UpdateViewType must not be specified",
        ),
        (
            json!({"StreamEnabled": true}),
            "Table is being created with a stream enabled, UpdateViewType is required",
            "If stream is being enabled then UpdateViewType is required",
        ),
    ] {
        let mut table = create("streamed", &[("a", "S")]);
        table["StreamSpecification"] = stream.clone();
        server
            .assert_invalid("CreateTable", table, &invalid(creating))
            .await;
        let update = json!({"TableName": "hash", "StreamSpecification": stream});
        server
            .assert_invalid("UpdateTable", update, &invalid(updating))
            .await;
    }
    let end = json!({"TableName": "hash", "StreamSpecification": {"StreamEnabled": false}});
    let message = "Table has no stream to disable: TableName: hash";
    server
        .assert_invalid("UpdateTable", end.clone(), message)
        .await;
    let units = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    let both = with(end, json!({"ProvisionedThroughput": units}));
    let message = invalid("You cannot modify stream status while updating table IOPS");
    server.assert_invalid("UpdateTable", both, &message).await;
    let message = "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates, SSESpecification, ReplicaUpdates, MultiAccountReplicaReady, ReplicaTransitRoleArn, MultiRegionConsistency, DeletionProtectionEnabled, OnDemandThroughput, WarmThroughput or TableClass is required";
    server
        .assert_invalid("UpdateTable", json!({"TableName": "hash"}), message)
        .await;
}

#[tokio::test]
async fn describes_disabled_features() {
    let server = Server::start().await;
    server.hash_table().await;
    let ttl = server
        .call("DescribeTimeToLive", json!({"TableName": "hash"}))
        .await;
    assert_eq!(
        ttl,
        json!({"TimeToLiveDescription": {"TimeToLiveStatus": "DISABLED"}})
    );
    let backups = server
        .call("DescribeContinuousBackups", json!({"TableName": "hash"}))
        .await;
    assert_eq!(
        backups["ContinuousBackupsDescription"],
        json!({
            "ContinuousBackupsStatus": "ENABLED",
            "PointInTimeRecoveryDescription": {"PointInTimeRecoveryStatus": "DISABLED"},
        })
    );
    let arn = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";
    let tags = server
        .call("ListTagsOfResource", json!({"ResourceArn": arn}))
        .await;
    assert_eq!(tags, json!({"Tags": []}));
    let limits = server.call("DescribeLimits", json!({})).await;
    assert_eq!(limits["TableMaxReadCapacityUnits"], 40_000);
    let endpoints = server.call("DescribeEndpoints", json!({})).await;
    let address = server.url.trim_start_matches("http://");
    assert_eq!(endpoints["Endpoints"][0]["Address"], address);
}

#[tokio::test]
async fn rejects_invalid_key_schemas() {
    let server = Server::start().await;
    let throughput = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    let table = |definitions: &[&str], keys: &[(&str, &str)]| {
        let definitions: Vec<_> = definitions
            .iter()
            .map(|name| json!({"AttributeName": name, "AttributeType": "S"}))
            .collect();
        let keys: Vec<_> = keys
            .iter()
            .map(|(name, role)| json!({"AttributeName": name, "KeyType": role}))
            .collect();
        json!({"TableName": "abc", "AttributeDefinitions": definitions, "KeySchema": keys, "ProvisionedThroughput": throughput})
    };
    for (input, message) in [
        (
            table(&[], &[("a", "HASH"), ("a", "HASH")]),
            "Invalid KeySchema: Some index key attribute have no definition",
        ),
        (
            table(&[], &[("a", "HASH")]),
            "One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [a], AttributeDefinitions: []",
        ),
        (
            json!({
                "TableName": "abc", "AttributeDefinitions": [], "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}],
                "BillingMode": "PAY_PER_REQUEST",
            }),
            "Invalid KeySchema: Some index key attribute have no definition",
        ),
        (
            table(&["b"], &[("a", "HASH")]),
            "One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [a], AttributeDefinitions: [b]",
        ),
        (
            table(&["a", "b"], &[("a", "HASH"), ("a", "HASH")]),
            "Both the Hash Key and the Range Key element in the KeySchema have the same name",
        ),
        (
            table(&["a", "b"], &[("a", "HASH"), ("b", "HASH")]),
            "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type",
        ),
        (
            table(&["a", "b"], &[("a", "RANGE"), ("b", "HASH")]),
            "Invalid KeySchema: The first KeySchemaElement is not a HASH key type",
        ),
        (
            table(&["a", "b"], &[("a", "HASH")]),
            "One or more parameter values were invalid: Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        ),
    ] {
        server.assert_invalid("CreateTable", input, message).await;
    }
}

#[tokio::test]
async fn validates_class_and_throughput() {
    let server = Server::start().await;
    let invalid = |what: &str| format!("One or more parameter values were invalid: {what}");
    let new = |more: Value| with(create("abc", &[("a", "S")]), more);
    let units = json!({"ReadCapacityUnits": 30, "WriteCapacityUnits": 40});
    let provisioned = |more: Value| {
        let billed = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units});
        with(new(billed), more)
    };
    let class = "Invalid table-class parameter provided. Please try again with a valid table-class value: [STANDARD, STANDARD_INFREQUENT_ACCESS].";
    let initial = "is lower than initial throughput for OnDemand. See: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/on-demand-capacity-mode.html#on-demand-capacity-mode-initial";
    for (request, message) in [
        (new(json!({"TableClass": "standard"})), class.to_owned()),
        (
            new(
                json!({"WarmThroughput": {"ReadUnitsPerSecond": 11_999, "WriteUnitsPerSecond": 4000}}),
            ),
            invalid(&format!(
                "Requested ReadUnitsPerSecond for WarmThroughput for table {initial}"
            )),
        ),
        (
            new(json!({"WarmThroughput": {"WriteUnitsPerSecond": -1}})),
            invalid(&format!(
                "Requested WriteUnitsPerSecond for WarmThroughput for table {initial}"
            )),
        ),
        (
            provisioned(json!({"WarmThroughput": {"WriteUnitsPerSecond": 39}})),
            invalid(
                "Requested WriteUnitsPerSecond for WarmThroughput for table is lower than WriteCapacityUnits of ProvisionedThroughput",
            ),
        ),
        (
            provisioned(json!({"OnDemandThroughput": {"MaxReadRequestUnits": 5}})),
            invalid(
                "MaxReadRequestUnits for OnDemandThroughput cannot be specified when table BillingMode is PROVISIONED.",
            ),
        ),
        (
            new(json!({"OnDemandThroughput": {"MaxReadRequestUnits": 0}})),
            invalid(
                "Requested MaxReadRequestUnits for OnDemandThroughput for table is outside of valid range",
            ),
        ),
    ] {
        server
            .assert_invalid("CreateTable", request, &message)
            .await;
    }
    let warm = json!({"TableClass": "STANDARD", "WarmThroughput": {"ReadUnitsPerSecond": 13_000}});
    let created = server.call("CreateTable", new(warm)).await;
    let created = &created["TableDescription"];
    assert_eq!(
        created["TableClassSummary"],
        json!({"TableClass": "STANDARD"})
    );
    assert_eq!(
        created["WarmThroughput"],
        json!({"ReadUnitsPerSecond": 13_000, "WriteUnitsPerSecond": 4000, "Status": "UPDATING"})
    );
    let update = |more: Value| with(json!({"TableName": "abc"}), more);
    for (request, message) in [
        (update(json!({"TableClass": "standard"})), class.to_owned()),
        (
            update(json!({"WarmThroughput": {"ReadUnitsPerSecond": 12_999}})),
            invalid("Requested ReadUnitsPerSecond for WarmThroughput for table is lower than current WarmThroughput, decreasing WarmThroughput is not supported"),
        ),
        (
            update(json!({"WarmThroughput": {"ReadUnitsPerSecond": 14_000}, "TableClass": "STANDARD"})),
            invalid("TableClass modification must be the only operation in the request"),
        ),
        (
            update(json!({"OnDemandThroughput": {"MaxWriteRequestUnits": -2}})),
            invalid("Requested MaxWriteRequestUnits for OnDemandThroughput for table is outside of valid range"),
        ),
        (
            update(json!({"ReplicaUpdates": [{"Create": {"RegionName": "eu-test-1"}}]})),
            "Cannot add or delete the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or UpdateTable as required.".to_owned(),
        ),
    ] {
        server.assert_invalid("UpdateTable", request, &message).await;
    }
    let cool = provisioned(json!({"TableName": "cool"}));
    let cool = server.call("CreateTable", cool).await;
    assert_eq!(cool["TableDescription"].get("WarmThroughput"), None);
    let warm = async |name: &str| {
        let table = server.call("DescribeTable", json!({"TableName": name}));
        table.await["Table"]["WarmThroughput"].clone()
    };
    assert_eq!(
        warm("cool").await,
        json!({"ReadUnitsPerSecond": 30, "WriteUnitsPerSecond": 40, "Status": "ACTIVE"})
    );
    let warmer = update(json!({"WarmThroughput": {"WriteUnitsPerSecond": 5000}}));
    let warmer = server.call("UpdateTable", warmer).await;
    assert_eq!(
        warmer["TableDescription"]["WarmThroughput"],
        json!({"ReadUnitsPerSecond": 13_000, "WriteUnitsPerSecond": 4000, "Status": "UPDATING"})
    );
    assert_eq!(
        warm("abc").await,
        json!({"ReadUnitsPerSecond": 13_000, "WriteUnitsPerSecond": 5000, "Status": "ACTIVE"})
    );
}

/// Recorded from DynamoDB in October 2026 (ack-api-quirks, DDB-TABLE-058, -060, -061).
#[tokio::test]
async fn tracks_provisioned_throughput_history() {
    let server = Server::start().await;
    let units =
        |read: u64, write: u64| json!({"ReadCapacityUnits": read, "WriteCapacityUnits": write});
    let mut table = create("units", &[("a", "S")]);
    table["BillingMode"] = json!("PROVISIONED");
    table["ProvisionedThroughput"] = units(5, 5);
    server.call("CreateTable", table).await;
    let mut before = units(5, 5);
    for (request, lowered, warm) in [
        ((10, 5), 0, (10, 5)),
        ((2, 5), 1, (10, 5)),
        ((1, 9), 2, (10, 9)),
    ] {
        let request = units(request.0, request.1);
        let update = json!({"TableName": "units", "ProvisionedThroughput": request});
        let changed = server.call("UpdateTable", update).await;
        let changed = &changed["TableDescription"];
        assert_eq!(changed["TableStatus"], "UPDATING");
        let reported = &changed["ProvisionedThroughput"];
        assert_eq!(reported["ReadCapacityUnits"], before["ReadCapacityUnits"]);
        assert_eq!(reported["WriteCapacityUnits"], before["WriteCapacityUnits"]);
        let described = server.call("DescribeTable", json!({"TableName": "units"}));
        let described = &described.await["Table"];
        assert_eq!(described["TableStatus"], "ACTIVE");
        let reported = &described["ProvisionedThroughput"];
        assert_eq!(reported["ReadCapacityUnits"], request["ReadCapacityUnits"]);
        assert_eq!(
            reported["WriteCapacityUnits"],
            request["WriteCapacityUnits"]
        );
        assert_eq!(reported["NumberOfDecreasesToday"], lowered);
        assert!(reported["LastIncreaseDateTime"].is_number(), "{reported}");
        assert_eq!(reported["LastDecreaseDateTime"].is_number(), lowered > 0);
        let (read, write) = warm;
        let kept =
            json!({"ReadUnitsPerSecond": read, "WriteUnitsPerSecond": write, "Status": "ACTIVE"});
        assert_eq!(described["WarmThroughput"], kept, "it never decreases");
        before = request;
    }
}

/// Recorded in ack-api-quirks, DDB-TABLE-174, -359, -382, -433.
#[tokio::test]
async fn validates_combinations_of_table_updates() {
    let server = Server::start().await;
    server.hash_table().await;
    let units = json!({"ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}});
    let class = json!({"TableClass": "STANDARD"});
    let protected = json!({"DeletionProtectionEnabled": false});
    let key = json!({"SSESpecification": {"Enabled": true}});
    let warm = json!({"WarmThroughput": {"ReadUnitsPerSecond": 13_000}});
    let bounds = json!({"OnDemandThroughput": {"MaxReadRequestUnits": 5}});
    let stream =
        json!({"StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"}});
    let by_request = json!({"BillingMode": "PAY_PER_REQUEST"});
    let new = json!({
        "AttributeDefinitions": [{"AttributeName": "b", "AttributeType": "S"}],
        "GlobalSecondaryIndexUpdates": [{"Create": {
            "IndexName": "of_b", "KeySchema": [{"AttributeName": "b", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"},
        }}],
    });
    for (changes, message) in [
        (
            [&class, &key],
            "Server-Side Encryption modification must be the only operation in the request",
        ),
        (
            [&protected, &class],
            "TableClass modification must be the only operation in the request",
        ),
        (
            [&warm, &protected],
            "DeletionProtection modification must be the only operation in the request",
        ),
        (
            [&warm, &by_request],
            "WarmThroughput must be the only operation in the request",
        ),
        (
            [&warm, &new],
            "Create global secondary index cannot be specified when updating WarmThroughput",
        ),
        (
            [&bounds, &stream],
            "OnDemandThroughput can only be combined with BillingMode in an UpdateTable request",
        ),
        (
            [&stream, &units],
            "You cannot modify stream status while updating table IOPS",
        ),
        (
            [&new, &units],
            "You cannot create or delete index while updating table IOPS",
        ),
        (
            [&new, &stream],
            "You cannot create or delete index while changing stream status",
        ),
        (
            [&protected, &json!({"GlobalSecondaryIndexUpdates": []})],
            "List of GlobalSecondaryIndexUpdates is empty",
        ),
    ] {
        let request = with(
            with(json!({"TableName": "hash"}), changes[0].clone()),
            changes[1].clone(),
        );
        let message = format!("One or more parameter values were invalid: {message}");
        server
            .assert_invalid("UpdateTable", request, &message)
            .await;
    }
    for changes in [[&by_request, &stream], [&by_request, &bounds]] {
        let request = with(
            with(json!({"TableName": "hash"}), changes[0].clone()),
            changes[1].clone(),
        );
        server.call("UpdateTable", request).await;
    }
}

fn with(mut request: Value, more: Value) -> Value {
    let more = more.as_object().cloned().unwrap_or_default();
    request.as_object_mut().unwrap().extend(more);
    request
}

/// A client's next request can reach a node that has not yet seen the previous change.
#[tokio::test]
async fn stale_metadata_causes_no_rejection() {
    type Change = fn(&mut Table);
    let server = Server::start().await;
    let mut table = create("hash", &[("a", "S")]);
    table["StreamSpecification"] = json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"});
    table["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "of_a", "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"},
    }]);
    let created = server.call("CreateTable", table).await;
    let created = &created["TableDescription"];
    let (arn, stream) = (&created["TableArn"], &created["LatestStreamArn"]);
    let allow = json!({"Statement": {
        "Effect": "Allow", "Principal": {"AWS": "222222222222"}, "Action": "dynamodb:GetRecords", "Resource": stream,
    }});
    let no_stream: Change = |table| table.streams[0].created_ms = 1;
    let stream_begins: Change = |table| table.streams[0].created_ms = CREATED_MS;
    let cases: [(&str, Value, Change, Change); 8] = [
        (
            "UpdateTable",
            json!({"TableName": "hash", "BillingMode": "PAY_PER_REQUEST"}),
            |table| table.status = TableStatus::Updating,
            |table| table.status = TableStatus::Active,
        ),
        (
            "UpdateTimeToLive",
            json!({"TableName": "hash", "TimeToLiveSpecification": {"AttributeName": "at", "Enabled": false}}),
            |table| table.ttl = None,
            |table| {
                table.ttl = Some(TtlSettings {
                    attribute: "at".into(),
                    enabled: true,
                    changed_ms: CREATED_MS,
                });
            },
        ),
        (
            "TagResource",
            json!({"ResourceArn": arn, "Tags": [{"Key": "one", "Value": "more"}]}),
            |table| {
                let tag = |number: u32| Tag {
                    key: number.to_string(),
                    value: String::new(),
                };
                table.settings.tags = (0..50).map(tag).collect();
            },
            |table| table.settings.tags.clear(),
        ),
        (
            "UpdateContributorInsights",
            json!({"TableName": "hash", "IndexName": "of_a", "ContributorInsightsAction": "ENABLE"}),
            |table| table.indexes[0].schema.name = "other".into(),
            |table| table.indexes[0].schema.name = "of_a".into(),
        ),
        (
            "DescribeStream",
            json!({"StreamArn": stream}),
            no_stream,
            stream_begins,
        ),
        (
            "PutResourcePolicy",
            json!({"ResourceArn": stream, "Policy": allow.to_string()}),
            no_stream,
            stream_begins,
        ),
        (
            "DeleteResourcePolicy",
            json!({"ResourceArn": stream}),
            no_stream,
            stream_begins,
        ),
        (
            "DeleteTable",
            json!({"TableName": "hash"}),
            |table| table.deletion_protection = true,
            |table| table.deletion_protection = false,
        ),
    ];
    for (operation, request, before, now) in cases {
        server.database.change_elsewhere("hash", before);
        server.database.change_elsewhere("hash", now);
        let response = server.call_text(operation, &request.to_string()).await;
        assert_eq!(response.status, 200, "{operation}: {}", response.text);
    }
}

#[tokio::test]
async fn descriptions_reflect_changes_by_other_nodes_while_there_is_a_metadata_leader() {
    let server = Server::start().await;
    server.hash_table().await;
    let name = json!({"TableName": "hash"});
    let arn = server.call("DescribeTable", name.clone()).await["Table"]["TableArn"].clone();
    let cases: [(_, _, _, fn(&mut Table)); 3] = [
        (
            "DescribeTable",
            name.clone(),
            r#""DeletionProtectionEnabled":true"#,
            |table| table.deletion_protection = true,
        ),
        ("DescribeTimeToLive", name, "expires", |table| {
            table.ttl = Some(TtlSettings {
                attribute: "expires".into(),
                enabled: true,
                changed_ms: CREATED_MS,
            });
        }),
        (
            "ListTagsOfResource",
            json!({"ResourceArn": arn}),
            "team",
            |table| {
                let (key, value) = ("team".into(), String::new());
                table.settings.tags = vec![Tag { key, value }];
            },
        ),
    ];
    for (operation, request, new_text, change) in cases {
        server.database.change_elsewhere("hash", change);
        for has_leader in [false, true] {
            let lacks_leader = &server.database.lacks_metadata_leader;
            lacks_leader.store(!has_leader, std::sync::atomic::Ordering::Relaxed);
            let response = server.call(operation, request.clone()).await.to_string();
            assert_eq!(
                response.contains(new_text),
                has_leader,
                "{operation}: {response}"
            );
        }
    }
}

#[tokio::test]
async fn a_lagging_node_does_not_describe_tables() {
    let server = Server::start().await;
    server.hash_table().await;
    let lags = &server.database.lags_behind_metadata;
    lags.store(true, std::sync::atomic::Ordering::Relaxed);
    let response = server
        .call_text("DescribeTable", r#"{"TableName":"hash"}"#)
        .await;
    assert_eq!(response.status, 503, "{}", response.text);
}
