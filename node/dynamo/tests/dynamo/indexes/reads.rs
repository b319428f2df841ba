//! Queries and scans of indexes.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn local_indexes_sort_project_and_fetch() {
    let server = populated_server().await;
    let found = server
        .call(
            "Query",
            with(query("by_c", "a", "k"), json!({"ConsistentRead": true})),
        )
        .await;
    assert_eq!(column(&found, "b"), ["3", "2", "1"]);
    let found = server.call("Query", query("by_d", "a", "k")).await;
    assert_eq!(column(&found, "b"), ["1", "2", "3"]);
    assert_eq!(column(&found, "e"), ["-", "-", "-"]);
    for fetched in [
        json!({"Select": "ALL_ATTRIBUTES"}),
        json!({"ProjectionExpression": "e"}),
    ] {
        let found = server
            .call("Query", with(query("by_d", "a", "k"), fetched))
            .await;
        assert_eq!(column(&found, "e"), ["e", "e", "e"]);
    }
    let counted = json!({"Select": "ALL_ATTRIBUTES", "ReturnConsumedCapacity": "INDEXES"});
    let found = server
        .call("Query", with(query("by_d", "a", "k"), counted))
        .await;
    assert_eq!(
        found["ConsumedCapacity"],
        json!({
            "CapacityUnits": 2.0, "TableName": "t_indexed", "Table": {"CapacityUnits": 1.5},
            "LocalSecondaryIndexes": {"by_d": {"CapacityUnits": 0.5}},
        })
    );
}

/// Otherwise, a page of small index entries could fetch gigabytes of items.
#[tokio::test(flavor = "multi_thread")]
async fn fetched_items_count_towards_the_page_size() {
    let server = populated_server().await;
    for batch in 0..12 {
        let put = |n| json!({"PutRequest": {"Item": {"a": {"S": "many"}, "b": {"S": format!("{batch}-{n}")}, "d": {"S": "d"}}}});
        let puts: Vec<Value> = (0..25).map(put).collect();
        let puts = json!({"RequestItems": {"t_indexed": puts}});
        server.call("BatchWriteItem", puts).await;
    }
    let entries = query("by_d", "a", "many");
    let fetched = with(entries.clone(), json!({"Select": "ALL_ATTRIBUTES"}));
    assert_eq!(server.call("Query", entries).await["Count"], 300);
    let first = server.call("Query", fetched.clone()).await;
    let count = first["Count"].as_u64().expect("a number");
    assert!((250..=256).contains(&count), "{count} of 4 KiB each");
    let start = json!({"ExclusiveStartKey": first["LastEvaluatedKey"]});
    let rest = server.call("Query", with(fetched, start)).await;
    assert_eq!(rest["Count"], 300 - count);
}

#[tokio::test(flavor = "multi_thread")]
async fn index_pagination_uses_index_and_table_keys() {
    let server = populated_server().await;
    for (index, key, value, members) in [("by_c", "a", "k", 3), ("of_d", "d", "p", 4)] {
        let mut seen = Vec::new();
        let mut request = with(query(index, key, value), json!({"Limit": 1}));
        loop {
            let page = server.call("Query", request.clone()).await;
            seen.extend(column(&page, "b"));
            let Some(last) = page.get("LastEvaluatedKey") else {
                break;
            };
            assert_eq!(last.as_object().unwrap().len(), members, "{last}");
            request["ExclusiveStartKey"] = last.clone();
        }
        let whole = server.call("Query", query(index, key, value)).await;
        assert_eq!(seen, column(&whole, "b"), "{index}");
    }
    let scanned = json!({"TableName": "t_indexed", "IndexName": "of_c"});
    let mut found = column(&server.call("Scan", scanned).await, "b");
    found.sort();
    assert_eq!(found, ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_reads_that_an_index_cannot_serve() {
    let server = populated_server().await;
    for (more, message) in [
        (
            json!({"ConsistentRead": true}),
            "Consistent reads are not supported on global secondary indexes",
        ),
        (
            json!({"Select": "ALL_ATTRIBUTES"}),
            "One or more parameter values were invalid: Select type ALL_ATTRIBUTES is not supported for global secondary index of_c because its projection type is not ALL",
        ),
        (
            json!({"ProjectionExpression": "e, f"}),
            "One or more parameter values were invalid: Global secondary index of_c does not project [f]",
        ),
        (
            json!({"FilterExpression": "f = :v"}),
            "One or more parameter values were invalid: Secondary index of_c does not project one or more filter attributes: [f]",
        ),
        (
            json!({"IndexName": "nope"}),
            "The table does not have the specified index: nope",
        ),
    ] {
        server
            .assert_invalid("Query", with(query("of_c", "c", "z"), more), message)
            .await;
    }
    // The filter is rejected even if the items are fetched from the table.
    let message = "One or more parameter values were invalid: Secondary index by_d does not project one or more filter attributes: [f]";
    for fetched in [
        json!({"Select": "ALL_ATTRIBUTES"}),
        json!({"ProjectionExpression": "f"}),
    ] {
        let filtered = with(fetched, json!({"FilterExpression": "f = :v"}));
        let found = with(query("by_d", "a", "k"), filtered);
        server.assert_invalid("Query", found, message).await;
    }
    let wrong = |value: Value| json!({"TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "9"}, "c": value}});
    server
        .assert_invalid(
            "PutItem",
            wrong(json!({"N": "1"})),
            "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: N IndexName: by_c",
        )
        .await;
    server
        .assert_invalid(
            "PutItem",
            wrong(json!({"S": ""})),
            "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: by_c, IndexKey: c",
        )
        .await;
}

/// A scan accepts such a filter, as in DynamoDB Local 2.6.
#[tokio::test(flavor = "multi_thread")]
async fn scan_filters_treat_unprojected_attributes_as_absent() {
    let server = populated_server().await;
    for (index, select, count) in [
        ("of_c", "ALL_PROJECTED_ATTRIBUTES", 0),
        ("by_d", "ALL_PROJECTED_ATTRIBUTES", 0),
        // This fetches the whole items.
        ("by_d", "ALL_ATTRIBUTES", 3),
    ] {
        let scan = json!({
            "TableName": "t_indexed", "IndexName": index, "Select": select, "FilterExpression": "attribute_exists(f)",
        });
        let found = server.call("Scan", scan).await;
        assert_eq!(found["Count"], count, "{index} {select}");
        assert_eq!(found["ScannedCount"], 3, "{index} {select}");
    }
}

/// This applies to the keys of the table and of all indexes, whichever is read.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_nested_paths_into_keys() {
    let server = populated_server().await;
    let item = json!({"a": {"S": "k"}, "b": {"S": "1"}});
    let keyed = json!({"TableName": "t_indexed", "Key": item});
    let put = json!({"TableName": "t_indexed", "Item": item});
    let query = json!({
        "TableName": "t_indexed", "KeyConditionExpression": "a = :k", "ExpressionAttributeValues": {":k": {"S": "k"}},
    });
    let scan = json!({"TableName": "t_indexed"});
    let batch =
        json!({"RequestItems": {"t_indexed": {"Keys": [item], "ProjectionExpression": "d[1]"}}});
    let condition = json!({"ConditionExpression": "attribute_not_exists(d.x)"});
    let filter = json!({"FilterExpression": "c.x <> e"});
    let projection = json!({"ProjectionExpression": "e, c.x"});
    for (operation, request, key) in [
        (
            "GetItem",
            with(keyed.clone(), projection.clone()),
            "IndexKey: c",
        ),
        (
            "GetItem",
            with(keyed.clone(), json!({"ProjectionExpression": "c.x, b[0]"})),
            "Key: b",
        ),
        ("BatchGetItem", batch, "IndexKey: d"),
        ("PutItem", with(put, condition.clone()), "IndexKey: d"),
        (
            "DeleteItem",
            with(keyed.clone(), condition.clone()),
            "IndexKey: d",
        ),
        ("UpdateItem", with(keyed.clone(), condition), "IndexKey: d"),
        (
            "UpdateItem",
            with(keyed.clone(), json!({"UpdateExpression": "SET e = d.x"})),
            "IndexKey: d",
        ),
        (
            "UpdateItem",
            with(keyed, json!({"UpdateExpression": "SET e = a.x"})),
            "Key: a",
        ),
        ("Query", with(query.clone(), filter.clone()), "IndexKey: c"),
        ("Query", with(query, projection.clone()), "IndexKey: c"),
        ("Scan", with(scan.clone(), filter), "IndexKey: c"),
        ("Scan", with(scan, projection), "IndexKey: c"),
    ] {
        let message = format!(
            "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: {key}"
        );
        server.assert_invalid(operation, request, &message).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_multi_attribute_keys() {
    let server = Server::start().await;
    let mut request = create(
        "many",
        &[("a", "S"), ("h", "S"), ("i", "S"), ("r", "S"), ("s", "S")],
    );
    request["KeySchema"] = keys("a", None);
    let element = |name: &str, role: &str| json!({"AttributeName": name, "KeyType": role});
    request["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "of_many", "Projection": all(),
        "KeySchema": [element("h", "HASH"), element("i", "HASH"), element("r", "RANGE"), element("s", "RANGE")],
    }]);
    server.call("CreateTable", request).await;
    for (a, i, r, s) in [
        ("1", "x", "m", "a"),
        ("2", "x", "m", "b"),
        ("3", "x", "n", "a"),
        ("4", "y", "m", "a"),
    ] {
        let item =
            json!({"a": {"S": a}, "h": {"S": "k"}, "i": {"S": i}, "r": {"S": r}, "s": {"S": s}});
        server
            .call("PutItem", json!({"TableName": "many", "Item": item}))
            .await;
    }
    let query = |condition: &str| {
        json!({
            "TableName": "many", "IndexName": "of_many", "KeyConditionExpression": condition,
            "ExpressionAttributeValues": {":k": {"S": "k"}, ":x": {"S": "x"}, ":m": {"S": "m"}, ":b": {"S": "b"}},
        })
    };
    let narrow = |condition: &str, unused: &[&str]| {
        let mut request = query(condition);
        for name in unused {
            request["ExpressionAttributeValues"]
                .as_object_mut()
                .unwrap()
                .remove(*name);
        }
        request
    };
    for (request, expected) in [
        (
            narrow("h = :k AND i = :x", &[":m", ":b"]),
            vec!["1", "2", "3"],
        ),
        (
            narrow("h = :k AND i = :x AND r = :m", &[":b"]),
            vec!["1", "2"],
        ),
        (query("h = :k AND i = :x AND r = :m AND s >= :b"), vec!["2"]),
        (narrow("h = :k AND i = :x AND r > :m", &[":b"]), vec!["3"]),
    ] {
        let found = server.call("Query", request.clone()).await;
        assert_eq!(column(&found, "a"), expected, "{request}");
    }
    for (request, message) in [
        (
            narrow("h = :k", &[":x", ":m", ":b"]),
            "Query condition missed key schema element: i",
        ),
        (
            narrow("h = :k AND i = :x AND s = :b", &[":m"]),
            "RANGE key attributes r must have equality conditions specified in the query because a condition is present on key attribute s",
        ),
    ] {
        server.assert_invalid("Query", request, message).await;
    }
    // Taken from moto's test, which passes against DynamoDB.
    let conditions = |tests: &[(&str, &str, &str)]| {
        let tests = tests.iter().map(|(name, operator, value)| {
            let test =
                json!({"ComparisonOperator": operator, "AttributeValueList": [{"S": value}]});
            ((*name).to_owned(), test)
        });
        Value::Object(tests.collect())
    };
    let equal = conditions(&[("h", "EQ", "k"), ("i", "EQ", "x"), ("r", "EQ", "m")]);
    let greater = conditions(&[
        ("h", "EQ", "k"),
        ("i", "EQ", "x"),
        ("r", "EQ", "m"),
        ("s", "GT", "a"),
    ]);
    for (conditions, expected) in [(&equal, vec!["1", "2"]), (&greater, vec!["2"])] {
        let request =
            json!({"TableName": "many", "IndexName": "of_many", "KeyConditions": conditions});
        let found = server.call("Query", request).await;
        assert_eq!(column(&found, "a"), expected);
    }
    let message = "Conditions can be of length 1 or 2 only";
    let of_table = json!({"TableName": "many", "KeyConditions": equal});
    server.assert_invalid("Query", of_table, message).await;
}
