//! Defining, updating and describing indexes and TTL.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn tables_with_indexes_are_described() {
    let server = populated_server().await;
    let described = server
        .call("DescribeTable", json!({"TableName": "t_indexed"}))
        .await;
    let table = &described["Table"];
    assert_eq!(table["AttributeDefinitions"].as_array().unwrap().len(), 4);
    let local = &table["LocalSecondaryIndexes"][1];
    assert_eq!(local["IndexName"], "by_d");
    assert_eq!(local["Projection"], json!({"ProjectionType": "KEYS_ONLY"}));
    assert!(local.get("IndexStatus").is_none());
    let warm =
        json!({"ReadUnitsPerSecond": 12_000, "WriteUnitsPerSecond": 4000, "Status": "ACTIVE"});
    assert_eq!(table["WarmThroughput"], warm);
    assert!(local.get("WarmThroughput").is_none());
    let global = &table["GlobalSecondaryIndexes"][0];
    assert_eq!(global["WarmThroughput"], warm);
    assert_eq!(global["IndexStatus"], "ACTIVE");
    assert_eq!(global["Projection"]["NonKeyAttributes"], json!(["e"]));
    let arn = global["IndexArn"].as_str().unwrap();
    assert!(arn.ends_with(":table/t_indexed/index/of_c"), "{arn}");
}

/// DynamoDB sorts the projected attributes of a global index (ack-api-quirks, DDB-TABLE-125).
/// Terraform replaces a table if a local index reports them in a different order than it sent.
#[tokio::test]
async fn only_local_indexes_keep_the_projection_order() {
    let server = Server::start().await;
    let included = json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["z", "e", "m"]});
    let mut table = table();
    table["LocalSecondaryIndexes"] = json!([
        index("by_c", "a", Some("c"), included.clone()),
        index("by_d", "a", Some("d"), all()),
    ]);
    table["GlobalSecondaryIndexes"] = json!([index("of_c", "c", None, included)]);
    server.call("CreateTable", table).await;
    let described = server.call("DescribeTable", json!({"TableName": "t_indexed"}));
    let described = &described.await["Table"];
    for (member, names) in [
        ("LocalSecondaryIndexes", json!(["z", "e", "m"])),
        ("GlobalSecondaryIndexes", json!(["e", "m", "z"])),
    ] {
        let projection = &described[member][0]["Projection"];
        assert_eq!(projection["NonKeyAttributes"], names, "{member}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_indexes() {
    let server = Server::start().await;
    let local = |one: Value| with(table(), json!({"LocalSecondaryIndexes": [one]}));
    let global = |one: Value| with(table(), json!({"GlobalSecondaryIndexes": [one]}));
    for (request, message) in [
        (
            local(index("by_c", "a", None, all())),
            "One or more parameter values were invalid: Index KeySchema does not have a range key for index: by_c",
        ),
        (
            local(index("by_c", "b", Some("c"), all())),
            "One or more parameter values were invalid: Index KeySchema does not have the same leading hash key as table KeySchema for index: by_c. index hash key: b, table hash key: a",
        ),
        (
            local(index("by_c", "a", Some("x"), all())),
            "One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [a, x], AttributeDefinitions: [a, b, c, d]",
        ),
        (
            global(index("of_c", "c", None, json!({}))),
            "One or more parameter values were invalid: Unknown ProjectionType: null",
        ),
        (
            global(index(
                "of_c",
                "c",
                None,
                json!({"ProjectionType": "ALL", "NonKeyAttributes": ["e"]}),
            )),
            "One or more parameter values were invalid: ProjectionType is ALL, but NonKeyAttributes is specified",
        ),
        (
            global(index("by_c", "c", None, all())),
            "One or more parameter values were invalid: Duplicate index name: by_c",
        ),
    ] {
        server.assert_invalid("CreateTable", request, message).await;
    }
}

/// The messages are from a catalogue of DynamoDB's messages of October 2026.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_multi_attribute_keys() {
    let server = Server::start().await;
    let names = ["a", "b", "c", "d", "e", "f"];
    for (parts, message) in [
        (
            "aH bR cH",
            "One or more parameter values were invalid: All HASH key attributes must precede RANGE key attributes in the KeySchema",
        ),
        (
            "aH bH cH dH eH",
            "One or more parameter values were invalid: The KeySchema exceeds the maximum allowed number of HASH key attributes",
        ),
        (
            "aH bR cR dR eR fR",
            "One or more parameter values were invalid: The KeySchema exceeds the maximum allowed number of RANGE key attributes",
        ),
        (
            "aH bR aR",
            "The KeySchema contains multiple key attributes with the same name",
        ),
        (
            "aH aR",
            "Both the Hash Key and the Range Key element in the KeySchema have the same name",
        ),
        (
            "aR bH",
            "Invalid KeySchema: The first KeySchemaElement is not a HASH key type",
        ),
    ] {
        let elements = parts.split(' ').map(|part| {
            let (name, role) = part.split_at(1);
            let role = if role == "H" { "HASH" } else { "RANGE" };
            json!({"AttributeName": name, "KeyType": role})
        });
        let elements: Vec<Value> = elements.collect();
        let mut request = create("many", &names.map(|name| (name, "S")));
        request["KeySchema"] = keys("a", None);
        request["GlobalSecondaryIndexes"] =
            json!([{"IndexName": "of_many", "Projection": all(), "KeySchema": elements}]);
        server.assert_invalid("CreateTable", request, message).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_index_updates() {
    let server = populated_server().await;
    for (change, message) in [
        (
            json!({"Delete": {"IndexName": "by_c"}}),
            "Cannot delete an index that is not a GlobalSecondaryIndex: by_c",
        ),
        (
            json!({"Create": index("of_b", "b", None, all())}),
            "One or more parameter values were invalid: AttributeDefinitions is not specified for index: of_b",
        ),
        (
            json!({"Create": index("of_b", "b", None, all()), "Delete": {"IndexName": "of_c"}}),
            "One or more parameter values were invalid: Only one global secondary index action is allowed per GlobalSecondaryIndexUpdate object",
        ),
    ] {
        let update = json!({"TableName": "t_indexed", "GlobalSecondaryIndexUpdates": [change]});
        server.assert_invalid("UpdateTable", update, message).await;
    }
    for (range, message) in [
        (
            Some("b"),
            "Invalid KeySchema: Some index key attribute have no definition",
        ),
        (
            None,
            "One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [x], AttributeDefinitions: [b]",
        ),
    ] {
        let update = json!({
            "TableName": "t_indexed", "AttributeDefinitions": [{"AttributeName": "b", "AttributeType": "S"}],
            "GlobalSecondaryIndexUpdates": [{"Create": index("of_x", "x", range, all())}],
        });
        server.assert_invalid("UpdateTable", update, message).await;
    }
    let update = json!({"TableName": "t_indexed", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "nosuch"}}]});
    let (name, _) = server.call_err("UpdateTable", update).await;
    assert_eq!(name, "ResourceNotFoundException");
}

/// Recorded from DynamoDB in October 2026 (ack-api-quirks, DDB-TABLE-149, -161, -165, -444).
#[tokio::test]
async fn an_index_can_be_deleted_only_once() {
    let server = Server::start().await;
    server.call("CreateTable", table()).await;
    let delete = json!({"TableName": "t_indexed", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "of_d"}}]});
    for (status, message) in [
        (
            TableStatus::Creating,
            "Index creation is in resource allocation phase. Retry deletion during backfilling phase or when the index is active.",
        ),
        (TableStatus::Deleting, "Index is being deleted."),
    ] {
        server.database.change_elsewhere("t_indexed", |table| {
            table.status = TableStatus::Updating;
            let index = table.indexes.last_mut().expect("of_d");
            (index.status, index.allocating) = (status, status == TableStatus::Creating);
        });
        let message = format!(
            "Attempt to change a resource which is still in use: {message} Table: t_indexed Index: of_d"
        );
        let error = server.call_err("UpdateTable", delete.clone()).await;
        assert_eq!(error, ("ResourceInUseException".into(), message));
    }
    server.database.change_elsewhere("t_indexed", |table| {
        table.status = TableStatus::Active;
        let index = table.indexes.last_mut().expect("of_d");
        index.status = TableStatus::Active;
    });
    // The test database deletes the index immediately, but the response still lists it.
    let response = server.call("UpdateTable", delete.clone()).await;
    let reported = &response["TableDescription"];
    assert_eq!(reported["TableStatus"], "UPDATING");
    let indexes = reported["GlobalSecondaryIndexes"]
        .as_array()
        .expect("indexes");
    let status = |index: &Value| (index["IndexName"].clone(), index["IndexStatus"].clone());
    let expected = [("of_c", "ACTIVE"), ("of_d", "DELETING")];
    let expected = expected.map(|(name, status)| (json!(name), json!(status)));
    assert_eq!(indexes.iter().map(status).collect::<Vec<_>>(), expected);
    let message = "Requested resource not found: Index of_d for table t_indexed";
    let error = server.call_err("UpdateTable", delete).await;
    assert_eq!(error, ("ResourceNotFoundException".into(), message.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn enables_and_disables_ttl() {
    let server = Server::start().await;
    server.hash_table().await;
    let update = |attribute: &str, enabled: bool| json!({"TableName": "hash", "TimeToLiveSpecification": {"AttributeName": attribute, "Enabled": enabled}});
    server
        .assert_invalid(
            "UpdateTimeToLive",
            update("at", false),
            "TimeToLive is already disabled",
        )
        .await;
    server.call("UpdateTimeToLive", update("at", true)).await;
    server
        .assert_invalid(
            "UpdateTimeToLive",
            update("at", true),
            "TimeToLive is already enabled",
        )
        .await;
    let described = server
        .call("DescribeTimeToLive", json!({"TableName": "hash"}))
        .await;
    assert_eq!(
        described["TimeToLiveDescription"],
        json!({"TimeToLiveStatus": "ENABLED", "AttributeName": "at"})
    );
    server.call("UpdateTimeToLive", update("at", false)).await;
}
