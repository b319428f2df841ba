//! Defining, updating and describing indexes and TTL.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn tables_with_indexes_are_described() {
    let server = filled().await;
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
async fn only_a_local_index_shows_what_it_projects_in_the_order_of_the_request() {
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
async fn bad_indexes_are_refused() {
    let server = Server::start().await;
    let local = |one: Value| with(table(), json!({"LocalSecondaryIndexes": [one]}));
    let global = |one: Value| with(table(), json!({"GlobalSecondaryIndexes": [one]}));
    for (request, words) in [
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
        server.invalid("CreateTable", request, words).await;
    }
}

/// The messages are from a catalogue of DynamoDB's messages of October 2026.
#[tokio::test(flavor = "multi_thread")]
async fn bad_keys_of_several_attributes_are_refused() {
    let server = Server::start().await;
    let names = ["a", "b", "c", "d", "e", "f"];
    for (parts, words) in [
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
        server.invalid("CreateTable", request, words).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_indexes_are_refused_in_the_services_words() {
    let server = filled().await;
    for (change, words) in [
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
        server.invalid("UpdateTable", update, words).await;
    }
    for (range, words) in [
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
        server.invalid("UpdateTable", update, words).await;
    }
    let update = json!({"TableName": "t_indexed", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "nosuch"}}]});
    let (name, _) = server.refused("UpdateTable", update).await;
    assert_eq!(name, "ResourceNotFoundException");
}

/// Recorded from DynamoDB in October 2026 (ack-api-quirks, DDB-TABLE-149, -161, -165, -444).
#[tokio::test]
async fn an_index_goes_once() {
    let server = Server::start().await;
    server.call("CreateTable", table()).await;
    let delete = json!({"TableName": "t_indexed", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "of_d"}}]});
    for (status, words) in [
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
        let words = format!(
            "Attempt to change a resource which is still in use: {words} Table: t_indexed Index: of_d"
        );
        let refused = server.refused("UpdateTable", delete.clone()).await;
        assert_eq!(refused, ("ResourceInUseException".into(), words));
    }
    server.database.change_elsewhere("t_indexed", |table| {
        table.status = TableStatus::Active;
        let index = table.indexes.last_mut().expect("of_d");
        index.status = TableStatus::Active;
    });
    // The test database deletes the index immediately, but the response still lists it.
    let answer = server.call("UpdateTable", delete.clone()).await;
    let told = &answer["TableDescription"];
    assert_eq!(told["TableStatus"], "UPDATING");
    let indexes = told["GlobalSecondaryIndexes"].as_array().expect("indexes");
    let status = |index: &Value| (index["IndexName"].clone(), index["IndexStatus"].clone());
    let expected = [("of_c", "ACTIVE"), ("of_d", "DELETING")];
    let expected = expected.map(|(name, status)| (json!(name), json!(status)));
    assert_eq!(indexes.iter().map(status).collect::<Vec<_>>(), expected);
    let words = "Requested resource not found: Index of_d for table t_indexed";
    let refused = server.refused("UpdateTable", delete).await;
    assert_eq!(refused, ("ResourceNotFoundException".into(), words.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_is_switched_by_its_attribute() {
    let server = Server::start().await;
    server.hash_table().await;
    let update = |attribute: &str, enabled: bool| json!({"TableName": "hash", "TimeToLiveSpecification": {"AttributeName": attribute, "Enabled": enabled}});
    server
        .invalid(
            "UpdateTimeToLive",
            update("at", false),
            "TimeToLive is already disabled",
        )
        .await;
    server.call("UpdateTimeToLive", update("at", true)).await;
    server
        .invalid(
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
