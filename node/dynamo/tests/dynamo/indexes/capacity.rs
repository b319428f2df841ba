//! The provisioned throughput, on-demand limits and warm throughput of indexes.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_index_throughput() {
    let server = Server::start().await;
    let units = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    let table = |name: &str| create(name, &[("a", "S")]);
    server.call("CreateTable", table("paid_by_request")).await;
    let billed = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units});
    server
        .call("CreateTable", with(table("provisioned"), billed))
        .await;
    let with_units = with(
        index("of_a", "a", None, all()),
        json!({"ProvisionedThroughput": units}),
    );
    let warm = with(
        index("of_a", "a", None, all()),
        json!({"WarmThroughput": {"ReadUnitsPerSecond": 1}}),
    );
    let added = |table: &str, index: &Value| {
        json!({
            "TableName": table, "AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}],
            "GlobalSecondaryIndexUpdates": [{"Create": index}],
        })
    };
    let created = |index: &Value| with(table("new"), json!({"GlobalSecondaryIndexes": [index]}));
    for (operation, request, message) in [
        (
            "UpdateTable",
            added("paid_by_request", &with_units),
            "One or more parameter values were invalid: Neither ReadCapacityUnits nor WriteCapacityUnits can be specified for index: of_a when BillingMode is PAY_PER_REQUEST",
        ),
        (
            "UpdateTable",
            added("provisioned", &index("of_a", "a", None, all())),
            "One or more parameter values were invalid: Both ReadCapacityUnits and WriteCapacityUnits must be specified for index: of_a",
        ),
        (
            "CreateTable",
            created(&with_units),
            "One or more parameter values were invalid: ProvisionedThroughput should not be specified for index: of_a when BillingMode is PAY_PER_REQUEST",
        ),
        (
            "CreateTable",
            created(&warm),
            "One or more parameter values were invalid: Requested ReadUnitsPerSecond for WarmThroughput for index of_a is lower than initial throughput for OnDemand. See: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/on-demand-capacity-mode.html#on-demand-capacity-mode-initial",
        ),
    ] {
        server.assert_invalid(operation, request, message).await;
    }
    let ghost = json!({"Update": {"IndexName": "ghost", "ProvisionedThroughput": units}});
    let ghost = json!({"TableName": "provisioned", "GlobalSecondaryIndexUpdates": [ghost]});
    assert_eq!(
        server.call_err("UpdateTable", ghost).await,
        (
            "ResourceNotFoundException".into(),
            "Requested resource not found: Index ghost for table provisioned".into()
        )
    );
}

#[tokio::test]
async fn index_throughput_follows_the_billing_mode() {
    let server = Server::start().await;
    let units = |read: u64| json!({"ReadCapacityUnits": read, "WriteCapacityUnits": 1});
    let mut table = create("billed", &[("a", "S")]);
    table["GlobalSecondaryIndexes"] = json!([
        index("one", "a", None, all()),
        index("two", "a", None, all())
    ]);
    server.call("CreateTable", table).await;
    let of = |name: &str, read: u64| json!({"Update": {"IndexName": name, "ProvisionedThroughput": units(read)}});
    let update =
        |updates: Value| json!({"TableName": "billed", "GlobalSecondaryIndexUpdates": updates});
    let provisioned = |updates: Value| {
        let billed = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units(5)});
        with(update(updates), billed)
    };
    let table_alone = json!({
        "TableName": "billed", "BillingMode": "PROVISIONED", "ProvisionedThroughput": units(5),
    });
    for (request, message) in [
        (
            table_alone,
            "One or more parameter values were invalid: ProvisionedThroughput must be specified for index: one,two",
        ),
        (
            provisioned(json!([of("one", 2)])),
            "One or more parameter values were invalid: ProvisionedThroughput must be specified for index: two",
        ),
        (
            update(json!([of("one", 2)])),
            "One or more parameter values were invalid: The only Updates for index: one when TableThroughputMode is PAY_PER_REQUEST can be to OnDemandThroughput, WarmThroughput",
        ),
    ] {
        server.assert_invalid("UpdateTable", request, message).await;
    }
    let shown = async |request: Value| {
        server.call("UpdateTable", request).await;
        let changed = server.call("DescribeTable", json!({"TableName": "billed"}));
        let indexes = changed.await["Table"]["GlobalSecondaryIndexes"].clone();
        let indexes = indexes.as_array().expect("indexes").iter();
        let reads =
            indexes.map(|index| index["ProvisionedThroughput"]["ReadCapacityUnits"].clone());
        Value::from_iter(reads)
    };
    let both = provisioned(json!([of("one", 2), of("two", 3)]));
    assert_eq!(shown(both).await, json!([2, 3]));
    let same = server.call_err("UpdateTable", update(json!([of("one", 2)])));
    let (_, message) = same.await;
    assert!(
        message.starts_with("The provisioned throughput for the index one will not change. The requested value equals the current value."),
        "{message}"
    );
    // An update in the same request as an index creation is applied too.
    let third = with(
        index("three", "a", None, all()),
        json!({"ProvisionedThroughput": units(4)}),
    );
    let added = with(
        update(json!([{"Create": third}, of("one", 7)])),
        json!({"AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}]}),
    );
    assert_eq!(shown(added).await, json!([7, 3, 4]));
    let by_request = json!({"TableName": "billed", "BillingMode": "PAY_PER_REQUEST"});
    assert_eq!(shown(by_request).await, json!([0, 0, 0]));
}

#[tokio::test]
async fn provisioned_billing_clears_on_demand_limits() {
    let server = Server::start().await;
    let bounded = |bounds: Value| json!({"IndexName": "of_a", "OnDemandThroughput": bounds});
    let mut table = create("bounded", &[("a", "S")]);
    table["OnDemandThroughput"] = json!({"MaxReadRequestUnits": 500});
    table["GlobalSecondaryIndexes"] = json!([with(
        index("of_a", "a", None, all()),
        bounded(json!({"MaxReadRequestUnits": 200})),
    )]);
    let shown = |response: &Value| {
        let table = &response["TableDescription"];
        let index = &table["GlobalSecondaryIndexes"][0];
        [
            table["OnDemandThroughput"]["MaxReadRequestUnits"].clone(),
            index["OnDemandThroughput"].clone(),
        ]
    };
    let created = server.call("CreateTable", table).await;
    assert_eq!(
        shown(&created),
        [json!(500), json!({"MaxReadRequestUnits": 200})]
    );
    let update = |change: Value| json!({"TableName": "bounded", "GlobalSecondaryIndexUpdates": [{"Update": change}]});
    let message = "One or more parameter values were invalid: Requested MaxWriteRequestUnits for OnDemandThroughput for index : of_a is outside of valid range";
    let none = bounded(json!({"MaxWriteRequestUnits": 0}));
    server
        .assert_invalid("UpdateTable", update(none), message)
        .await;
    let more = bounded(json!({"MaxWriteRequestUnits": 300}));
    let changed = server.call("UpdateTable", update(more)).await;
    let both = json!({"MaxReadRequestUnits": 200, "MaxWriteRequestUnits": 300});
    assert_eq!(shown(&changed), [json!(500), both]);
    let units = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    let provisioned = with(
        update(json!({"IndexName": "of_a", "ProvisionedThroughput": units})),
        json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units}),
    );
    let by_request = json!({"TableName": "bounded", "BillingMode": "PAY_PER_REQUEST"});
    for request in [provisioned, by_request] {
        let changed = server.call("UpdateTable", request).await;
        assert_eq!(shown(&changed), [Value::Null, Value::Null]);
    }
}

#[tokio::test]
async fn stores_the_warm_throughput_of_indexes() {
    let server = Server::start().await;
    let warm = |units: u64| json!({"ReadUnitsPerSecond": units, "WriteUnitsPerSecond": 5000});
    let indexed = |name: &str, units: u64| {
        json!({
            "IndexName": name, "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"}, "WarmThroughput": warm(units),
        })
    };
    let mut table = create("warm", &[("a", "S")]);
    table["GlobalSecondaryIndexes"] = json!([indexed("first", 15_000)]);
    let created = server.call("CreateTable", table).await;
    let index = &created["TableDescription"]["GlobalSecondaryIndexes"][0];
    assert_eq!(
        index.get("WarmThroughput"),
        None,
        "not reported at creation"
    );
    let shown = async |number: usize| {
        let table = server.call("DescribeTable", json!({"TableName": "warm"}));
        table.await["Table"]["GlobalSecondaryIndexes"][number]["WarmThroughput"].clone()
    };
    let expected = |units: u64| {
        let mut shown = warm(units);
        shown["Status"] = json!("ACTIVE");
        shown
    };
    assert_eq!(shown(0).await, expected(15_000));
    let added = json!({
        "TableName": "warm", "AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}],
        "GlobalSecondaryIndexUpdates": [{"Create": indexed("second", 16_000)}],
    });
    server.call("UpdateTable", added).await;
    assert_eq!(shown(0).await, expected(15_000));
    assert_eq!(shown(1).await, expected(16_000));
}
