//! Vector indexes: definitions, searches, capacity and errors. paritysuite/dynamodb-conformance
//! recorded the error messages from DynamoDB in 2026.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::support::{Server, create};

fn vector(numbers: &[f64]) -> Value {
    let numbers = numbers.iter().map(|n| json!({"N": n.to_string()}));
    Value::Array(numbers.collect())
}

fn index(name: &str, more: Value) -> Value {
    let mut index = json!({
        "IndexName": name, "VectorAttribute": {"AttributeName": "embedding"}, "Dimensions": 3,
        "DistanceFunction": "COSINE", "Projection": {"ProjectionType": "ALL"},
    });
    merge(&mut index, more);
    index
}

fn merge(whole: &mut Value, more: Value) {
    for (name, value) in more.as_object().expect("members") {
        whole[name] = value.clone();
    }
}

/// Returns a table definition with these vector indexes. `searched` adds `tenant` and `category`.
fn table(name: &str, searched: bool, indexes: &[Value]) -> Value {
    let attributes: &[(&str, &str)] = if searched {
        &[("pk", "S"), ("tenant", "S"), ("category", "S")]
    } else {
        &[("pk", "S")]
    };
    let mut table = create(name, attributes);
    table["KeySchema"] = json!([{"AttributeName": "pk", "KeyType": "HASH"}]);
    table["VectorIndexes"] = Value::Array(indexes.to_vec());
    table
}

fn searched() -> Value {
    json!({"SearchSchema": [
        {"AttributeName": "tenant", "SearchSchemaElementType": "HASH"},
        {"AttributeName": "category", "SearchSchemaElementType": "INLINE_FILTER"},
    ]})
}

async fn put(server: &Server, pk: &str, numbers: &[f64], more: Value) {
    let mut item = json!({"pk": {"S": pk}, "embedding": {"L": vector(numbers)}});
    merge(&mut item, more);
    let body = json!({"TableName": "t_vectors", "Item": item});
    server.call("PutItem", body).await;
}

/// Starts a server with one index per distance function, one with a search schema, and the items of
/// the conformance suite's fixture.
async fn populated_server() -> Server {
    let server = Server::start().await;
    let indexes = [
        index("cosine", json!({})),
        index("euclidean", json!({"DistanceFunction": "EUCLIDEAN"})),
        index("dot", json!({"DistanceFunction": "DOT_PRODUCT"})),
        index("schema", searched()),
    ];
    server
        .call("CreateTable", table("t_vectors", true, &indexes))
        .await;
    for (pk, numbers, tenant, category) in [
        ("a", [1.0, 0.0, 0.0], "t1", "c1"),
        ("b", [0.0, 1.0, 0.0], "t1", "c2"),
        ("c", [-1.0, 0.0, 0.0], "t2", "c1"),
        ("d", [0.6, 0.8, 0.0], "t1", "c1"),
    ] {
        let more =
            json!({"tenant": {"S": tenant}, "category": {"S": category}, "label": {"S": pk}});
        put(&server, pk, &numbers, more).await;
    }
    server
}

fn search(index: &str, more: Value) -> Value {
    let mut search = json!({
        "TableName": "t_vectors", "IndexName": index, "SearchVector": vector(&[1.0, 0.0, 0.0]), "TopK": 10,
    });
    merge(&mut search, more);
    search
}

/// Returns the keys and scores of a search's results.
async fn found(server: &Server, search: Value) -> Vec<(String, f64)> {
    let response = server.call("SearchVectors", search).await;
    let results = response["SearchResults"]
        .as_array()
        .expect("results")
        .iter();
    results
        .map(|result| {
            let pk = result["Item"]["pk"]["S"].as_str().expect("a key");
            (pk.to_owned(), result["Score"].as_f64().expect("a score"))
        })
        .collect()
}

fn keys(found: &[(String, f64)]) -> String {
    found.iter().map(|(pk, _)| pk.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn describes_vector_indexes() {
    let server = populated_server().await;
    let described = server
        .call("DescribeTable", json!({"TableName": "t_vectors"}))
        .await;
    let table = &described["Table"];
    assert_eq!(table.get("GlobalSecondaryIndexes"), None);
    assert_eq!(table["AttributeDefinitions"].as_array().unwrap().len(), 3);
    let schema = &table["VectorIndexes"][3];
    assert_eq!(schema["SearchSchema"], searched()["SearchSchema"]);
    let first = &table["VectorIndexes"][0];
    let arn = first["IndexArn"].as_str().unwrap();
    assert!(arn.ends_with(":table/t_vectors/index/cosine"), "{arn}");
    let mut reported = first.clone();
    reported.as_object_mut().unwrap().remove("IndexArn");
    let mut request = index("cosine", json!({"IndexStatus": "ACTIVE"}));
    merge(&mut request, json!({"ItemCount": 0, "IndexSizeBytes": 0}));
    assert_eq!(reported, request);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nearest_come_first_by_each_distance() {
    let server = populated_server().await;
    for (index, order, scores) in [
        ("cosine", "adbc", [0.0, 0.4, 1.0, 2.0]),
        ("euclidean", "adbc", [0.0, 0.8f64.sqrt(), 2f64.sqrt(), 2.0]),
        ("dot", "adbc", [1.0, 0.6, 0.0, -1.0]),
    ] {
        let found = found(&server, search(index, json!({}))).await;
        assert_eq!(keys(&found), order, "{index}");
        for ((_, score), wanted) in found.iter().zip(scores) {
            assert!(
                (score - wanted).abs() < 5e-7,
                "{index}: {score}, not {wanted}"
            );
        }
    }
    let two = found(&server, search("cosine", json!({"TopK": 2}))).await;
    assert_eq!(keys(&two), "ad");
    let response = server
        .call("SearchVectors", search("cosine", json!({"TopK": 1})))
        .await;
    assert_eq!(response.as_object().unwrap().len(), 1, "{response}");
    let item = &response["SearchResults"][0]["Item"];
    assert_eq!(item.get("embedding"), None, "{item}");
    assert_eq!(item["label"]["S"], "a");
}

/// Both partitions of the index have several pages, and most scores tie.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pages_equal_a_serial_scan() {
    const ITEMS: usize = 60;
    const PADDING_BYTES: usize = 100_000;
    let server = Server::start().await;
    let indexes = [index("dot", json!({"DistanceFunction": "DOT_PRODUCT"}))];
    server
        .call("CreateTable", table("t_vectors", false, &indexes))
        .await;
    let padding = json!({"x": {"S": "x".repeat(PADDING_BYTES)}});
    for n in 0..ITEMS {
        let numbers = [(n % 10) as f64, 0.0, 0.0];
        put(&server, &format!("{n:02}"), &numbers, padding.clone()).await;
    }
    let more = json!({"TopK": 8, "ProjectionExpression": "pk", "ReturnConsumedCapacity": "TOTAL"});
    let search = search("dot", more);
    let concurrent = server.call("SearchVectors", search.clone()).await;
    assert!(server.database.concurrent_pages.load(Ordering::Relaxed) > 0);
    let bytes = concurrent["ConsumedCapacity"]["VectorSearchRequestBytes"].as_f64();
    assert_eq!(bytes.expect("a size") as usize / PADDING_BYTES, ITEMS);
    let nearest = found(&server, search.clone()).await;
    assert_eq!(keys(&nearest), "0919293949590818");
    // A search that is throttled for its concurrency reads one page at a time.
    server.database.throttles.store(true, Ordering::Relaxed);
    assert_eq!(server.call("SearchVectors", search).await, concurrent);
}

#[tokio::test(flavor = "multi_thread")]
async fn projected_vectors_are_those_of_the_index() {
    let server = populated_server().await;
    put(&server, "f", &[0.1, 16_777_217.0, 1.0], json!({})).await;
    let wanted = json!({"ProjectionExpression": "pk, embedding", "SearchVector": vector(&[0.1, 16_777_217.0, 1.0])});
    let response = server.call("SearchVectors", search("cosine", wanted)).await;
    let nearest = &response["SearchResults"][0]["Item"];
    let floats = json!([{"N": "0.1"}, {"N": "16777216"}, {"N": "1"}]);
    assert_eq!(
        *nearest,
        json!({"pk": {"S": "f"}, "embedding": {"L": floats}})
    );
    let kept = json!({"TableName": "t_vectors", "Key": {"pk": {"S": "f"}}});
    let kept = server.call("GetItem", kept).await;
    assert_eq!(kept["Item"]["embedding"]["L"][1]["N"], "16777217");
}

/// An index that no item could satisfy must be rejected.
#[tokio::test(flavor = "multi_thread")]
async fn an_attribute_cannot_be_both_a_vector_and_a_key() {
    let server = populated_server().await;
    let key = |name: &str| json!([{"AttributeName": name, "KeyType": "HASH"}]);
    let global = json!({
        "IndexName": "by_embedding", "KeySchema": key("embedding"), "Projection": {"ProjectionType": "ALL"},
    });
    let by_vector = json!({
        "TableName": "t_vectors",
        "AttributeDefinitions": [{"AttributeName": "embedding", "AttributeType": "S"}],
        "GlobalSecondaryIndexUpdates": [{"Create": global}],
    });
    let by_key = index("of_pk", json!({"VectorAttribute": {"AttributeName": "pk"}}));
    let of_key = json!({"TableName": "t_vectors", "VectorIndexUpdates": [{"Create": by_key}]});
    for (update, name) in [(by_vector, "embedding"), (of_key, "pk")] {
        let (_, reported) = server.call_err("UpdateTable", update).await;
        let message = format!("Conflicting attribute definition for '{name}'");
        assert!(reported.contains(&message), "{reported}");
    }
    put(&server, "e", &[1.0, 0.1, 0.0], json!({})).await;
}

/// The error must not repeat a long table name for each violation.
#[tokio::test(flavor = "multi_thread")]
async fn errors_do_not_repeat_a_long_name() {
    let server = Server::start().await;
    let writes: Vec<Value> = (0..300).map(|_| json!({"PutRequest": {}})).collect();
    let name = "n".repeat(1 << 20);
    let (_, reported) = server
        .call_err("BatchWriteItem", json!({"RequestItems": {name: writes}}))
        .await;
    assert!(reported.len() < 2 << 20, "{} bytes", reported.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_narrow_a_search() {
    let server = populated_server().await;
    let of = |text: &str, values: Value| {
        search(
            "schema",
            json!({"SearchConditionExpression": text, "ExpressionAttributeValues": values}),
        )
    };
    let tenant = of("tenant = :t", json!({":t": {"S": "t1"}}));
    assert_eq!(keys(&found(&server, tenant).await), "adb");
    let both = of(
        "category = :c AND :t = tenant",
        json!({":t": {"S": "t1"}, ":c": {"S": "c1"}}),
    );
    assert_eq!(keys(&found(&server, both).await), "ad");
    let grouped = of(
        "(tenant = :t AND category = :c) AND category = :c",
        json!({":t": {"S": "t1"}, ":c": {"S": "c1"}}),
    );
    assert_eq!(keys(&found(&server, grouped).await), "ad");
    let unknown = of("tenant = :t", json!({":t": {"S": "t9"}}));
    assert_eq!(found(&server, unknown).await, []);
    // An item without the HASH attribute of the search schema is only in the other indexes.
    put(&server, "e", &[1.0, 0.1, 0.0], json!({})).await;
    let plain = search("cosine", json!({}));
    assert_eq!(keys(&found(&server, plain.clone()).await), "aedbc");
    let tenant = of("tenant = :t", json!({":t": {"S": "t1"}}));
    assert_eq!(keys(&found(&server, tenant).await), "adb");
    let removed = json!({
        "TableName": "t_vectors", "Key": {"pk": {"S": "a"}}, "UpdateExpression": "REMOVE embedding",
    });
    server.call("UpdateItem", removed).await;
    assert_eq!(keys(&found(&server, plain).await), "edbc");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_searches() {
    let server = populated_server().await;
    let conditioned = |text: &str| json!({"SearchConditionExpression": text, "ExpressionAttributeValues": {":t": {"S": "t1"}}});
    for (index, more, message) in [
        (
            "cosine",
            json!({"TopK": 101}),
            "Provided TopK value '101' is out of valid range. The value must be between 1 and 100 inclusive",
        ),
        (
            "schema",
            json!({}),
            "SearchConditionExpression must be provided when SearchSchema has a HASH key",
        ),
        (
            "schema",
            conditioned("category = :t"),
            "SearchConditionExpression must be provided when SearchSchema has a HASH key",
        ),
        (
            "schema",
            conditioned("tenant < :t"),
            "Invalid SearchConditionExpression: Invalid comparator used in SearchConditionExpression",
        ),
        (
            "schema",
            conditioned("tenant IN (:t)"),
            "Invalid SearchConditionExpression: Invalid operator used in SearchConditionExpression",
        ),
        (
            "cosine",
            json!({"SearchVector": vector(&[1.0, 0.0])}),
            "Input search vector dimension 2 does not match vector index dimension 3",
        ),
        (
            "cosine",
            conditioned("tenant = :t"),
            "SearchConditionExpression must not contain any attributes that is not in SearchSchema. Invalid attribute: tenant",
        ),
        (
            "cosine",
            json!({"SearchVector": [{"L": vector(&[1.0, 0.0, 0.0])}]}),
            "Search vector contains invalid values. All values in the search vector must be a 32-bit floating-point number attribute",
        ),
        (
            "nowhere",
            json!({}),
            "The table does not have the specified index: nowhere",
        ),
    ] {
        server
            .assert_invalid("SearchVectors", search(index, more), message)
            .await;
    }
    let absent = server
        .call_err(
            "SearchVectors",
            search("cosine", json!({"TableName": "none"})),
        )
        .await;
    assert_eq!(absent.0, "ResourceNotFoundException");
    let zero = server
        .call_err("SearchVectors", search("cosine", json!({"TopK": 0})))
        .await;
    assert!(zero.1.contains("greater than or equal to 1"), "{zero:?}");
    for (member, expected) in [
        ("TableName", "a string"),
        ("IndexName", "a string"),
        ("SearchVector", "a sequence"),
        ("TopK", "i32"),
    ] {
        let mut body = search("cosine", json!({}));
        body[member] = Value::Null;
        let (name, message) = server.call_err("SearchVectors", body.clone()).await;
        assert_eq!(name, "SerializationException", "{member}");
        let start = format!("invalid type: null, expected {expected} at line 1 column ");
        assert!(message.starts_with(&start), "{message}");
        body.as_object_mut().unwrap().remove(member);
        let (name, message) = server.call_err("SearchVectors", body).await;
        assert_eq!(name, "ValidationException", "{member}");
        let start = format!("missing field `{member}` at line 1 column ");
        assert!(message.starts_with(&start), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vector_index_is_not_queried() {
    let server = populated_server().await;
    let of = json!({"TableName": "t_vectors", "IndexName": "cosine"});
    let mut query = of.clone();
    merge(
        &mut query,
        json!({"KeyConditionExpression": "pk = :v", "ExpressionAttributeValues": {":v": {"S": "a"}}}),
    );
    let no_query = "Query operation not supported on this index type.";
    server.assert_invalid("Query", query, no_query).await;
    let no_scan = "Scan operation not supported on this index type";
    server.assert_invalid("Scan", of.clone(), no_scan).await;
    for rest in ["", " WHERE pk = 'a'"] {
        let statement = format!("SELECT * FROM \"t_vectors\".\"cosine\"{rest}");
        server
            .assert_invalid("ExecuteStatement", json!({"Statement": statement}), no_scan)
            .await;
    }
    let own = json!({"Statement": "SELECT * FROM \"t_vectors\" WHERE pk = 'a'"});
    let own = server.call("ExecuteStatement", own).await;
    assert_eq!(own["Items"][0]["embedding"]["L"][0]["N"], "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_write_operations_reject_malformed_vectors() {
    let server = populated_server().await;
    let message = "One or more parameter values were invalid. Invalid size for parameter embedding, Expected: 3, Actual: 2 IndexName: cosine";
    let short = json!({"pk": {"S": "x"}, "embedding": {"L": vector(&[1.0, 0.0])}});
    let put = json!({"TableName": "t_vectors", "Item": short});
    server.assert_invalid("PutItem", put.clone(), message).await;
    let update = json!({
        "TableName": "t_vectors", "Key": {"pk": {"S": "a"}}, "UpdateExpression": "REMOVE embedding[0]",
    });
    server.assert_invalid("UpdateItem", update, message).await;
    let statement =
        json!({"Statement": "INSERT INTO \"t_vectors\" VALUE {'pk': 'x', 'embedding': [1, 0]}"});
    server
        .assert_invalid("ExecuteStatement", statement, message)
        .await;
    let batch = json!({"RequestItems": {"t_vectors": [{"PutRequest": {"Item": short}}]}});
    server
        .assert_invalid("BatchWriteItem", batch, message)
        .await;
    let absent = json!({"TableName": "t_vectors", "Key": {"pk": {"S": "x"}}});
    assert_eq!(server.call("GetItem", absent).await, json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_vector_indexes() {
    let server = Server::start().await;
    let provisioned = |indexes: &[Value]| {
        let mut table = table("t_invalid", false, indexes);
        table.as_object_mut().unwrap().remove("BillingMode");
        table["ProvisionedThroughput"] = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 5});
        table
    };
    let invalid = "One or more parameter values were invalid: ";
    let many: Vec<Value> = (0..6)
        .map(|n| index(&format!("vix{n}"), json!({})))
        .collect();
    let other = index("other", json!({"Dimensions": 4}));
    for (table, message) in [
        (
            provisioned(&[index("vix", json!({}))]),
            "Vector indexes are only supported for PAY_PER_REQUEST tables",
        ),
        (
            table("t_invalid", false, &[index("vix", searched())]),
            "One element in SearchSchema is not defined in attribute definitions",
        ),
        (
            table(
                "t_invalid",
                false,
                &[index("vix", json!({"Dimensions": 4097}))],
            ),
            "Number of dimensions must be between 1 and 4096 inclusive.",
        ),
        (
            table("t_invalid", false, &many),
            "VectorIndex count exceeds the per-table limit of 5",
        ),
        (
            table("t_invalid", false, &[index("vix", json!({})), other]),
            "Conflicting attribute definition for 'embedding'. All VectorIndexes on the same vector attribute must use the same dimensions.",
        ),
        (
            table(
                "t_invalid",
                false,
                &[index("vix", json!({})), index("vix", json!({}))],
            ),
            "Duplicate index name: vix",
        ),
        (
            table(
                "t_invalid",
                false,
                &[index(
                    "vix",
                    json!({"VectorAttribute": {"AttributeName": "pk"}}),
                )],
            ),
            "Conflicting attribute definition for 'pk'. A vector attribute can't be a key attribute.",
        ),
    ] {
        server
            .assert_invalid("CreateTable", table, &format!("{invalid}{message}"))
            .await;
    }
    for (more, message) in [
        (json!({"Dimensions": 0}), "greater than or equal to 1"),
        (
            json!({"IndexName": "ab"}),
            "length greater than or equal to 3",
        ),
    ] {
        let created = table("t_invalid", false, &[index("vix", more)]);
        let (_, reported) = server.call_err("CreateTable", created).await;
        assert!(reported.contains(message), "{reported}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creates_and_deletes_one_index_at_a_time() {
    let server = populated_server().await;
    let update = |updates: Value| json!({"TableName": "t_vectors", "VectorIndexUpdates": updates});
    let create = |name: &str, more: Value| json!({"Create": index(name, more)});
    let two = json!([create("one", json!({})), create("two", json!({}))]);
    let error = server.call_err("UpdateTable", update(two)).await;
    let message = "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table";
    assert_eq!(error, ("LimitExceededException".into(), message.into()));
    server
        .assert_invalid(
            "UpdateTable",
            update(json!([create("other", json!({"Dimensions": 4}))])),
            "One or more parameter values were invalid: Conflicting attribute definition for 'embedding'. All VectorIndexes on the same vector attribute must use the same dimensions.",
        )
        .await;
    // The search schema uses attributes that the table already defines.
    server
        .call("UpdateTable", update(json!([create("fifth", searched())])))
        .await;
    let sixth = update(json!([create("sixth", json!({}))]));
    let error = server.call_err("UpdateTable", sixth).await;
    assert_eq!(error.0, "LimitExceededException", "{error:?}");
    let provisioned = json!({
        "TableName": "t_vectors", "BillingMode": "PROVISIONED",
        "ProvisionedThroughput": {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5},
    });
    server
        .assert_invalid(
            "UpdateTable",
            provisioned,
            "One or more parameter values were invalid: Vector indexes are only supported for PAY_PER_REQUEST tables",
        )
        .await;
    let delete = |name: &str| update(json!([{"Delete": {"IndexName": name}}]));
    server.call("UpdateTable", delete("cosine")).await;
    server
        .assert_invalid(
            "SearchVectors",
            search("cosine", json!({})),
            "The table does not have the specified index: cosine",
        )
        .await;
    let error = server.call_err("UpdateTable", delete("cosine")).await;
    assert_eq!(error.0, "ResourceNotFoundException", "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_is_charged_by_scanned_bytes() {
    let server = populated_server().await;
    let mut reported = Vec::new();
    for report in ["TOTAL", "INDEXES"] {
        let search = search("cosine", json!({"ReturnConsumedCapacity": report}));
        let response = server.call("SearchVectors", search).await;
        reported.push(response["ConsumedCapacity"].clone());
    }
    assert_eq!(reported[0], reported[1]);
    assert_eq!(reported[0].as_object().unwrap().len(), 1);
    assert!(reported[0]["VectorSearchRequestBytes"].as_f64().unwrap() >= 1024.0);
    let none = search("cosine", json!({"ReturnConsumedCapacity": "NONE"}));
    let none = server.call("SearchVectors", none).await;
    assert_eq!(none.get("ConsumedCapacity"), None);
}
