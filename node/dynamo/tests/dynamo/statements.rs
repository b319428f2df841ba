//! PartiQL statements.

use serde_json::{Value, json};

use crate::support::{Server, create};

async fn run(server: &Server, statement: &str, parameters: Value) -> Value {
    let mut body = json!({"Statement": statement});
    if parameters != json!([]) {
        body["Parameters"] = parameters;
    }
    server.call("ExecuteStatement", body).await
}

async fn populated_server() -> Server {
    let server = Server::start().await;
    server.range_table().await;
    for (hash, range, n) in [("p", "1", 1), ("p", "2", 2), ("p", "3", 3), ("q", "1", 4)] {
        let statement = format!(
            "INSERT INTO \"range\" VALUE {{'a': '{hash}', 'b': {range}, 'n': {n}, 'm': {{'x': [{n}, 'y']}}}}"
        );
        assert_eq!(
            run(&server, &statement, json!([])).await,
            json!({"Items": []})
        );
    }
    server
}

fn numbers(response: &Value) -> Vec<&str> {
    let items = response["Items"].as_array().expect("items");
    items
        .iter()
        .map(|item| item["n"]["N"].as_str().expect("a number"))
        .collect()
}

#[tokio::test]
async fn selects_return_matching_items() {
    let server = populated_server().await;
    for (statement, expected) in [
        ("SELECT * FROM \"range\" WHERE a = 'p'", vec!["1", "2", "3"]),
        (
            "SELECT n FROM \"range\" WHERE a = 'p' ORDER BY b DESC",
            vec!["3", "2", "1"],
        ),
        (
            "SELECT n FROM \"range\" WHERE a = 'p' AND b > 1 AND n < 3",
            vec!["2"],
        ),
        (
            "SELECT n FROM \"range\" WHERE a = 'p' AND b <> 2",
            vec!["1", "3"],
        ),
        (
            "SELECT n FROM \"range\" WHERE a IN ['q', 'p'] AND b = 1",
            vec!["4", "1"],
        ),
        (
            "SELECT n FROM \"range\" WHERE a IN ['p', 'q'] ORDER BY a DESC",
            vec!["4", "1", "2", "3"],
        ),
        (
            "SELECT n FROM \"range\" WHERE (a = 'q' OR a = 'p') AND b = 1",
            vec!["4", "1"],
        ),
        ("SELECT n FROM \"range\" WHERE n BETWEEN 4 AND 9", vec!["4"]),
        ("SELECT n FROM \"range\" WHERE m.x[0] = 2", vec!["2"]),
        (
            "SELECT n FROM \"range\" WHERE z IS MISSING AND contains(a, 'q')",
            vec!["4"],
        ),
    ] {
        let response = run(&server, statement, json!([])).await;
        assert_eq!(numbers(&response), expected, "{statement}");
    }
    let inner = run(
        &server,
        "SELECT m.x[1], a FROM \"range\" WHERE a = ? AND b = ?",
        json!([{"S": "p"}, {"N": "1"}]),
    );
    assert_eq!(
        inner.await,
        json!({"Items": [{"a": {"S": "p"}, "x[1]": {"S": "y"}}]})
    );
}

#[tokio::test]
async fn next_tokens_resume_only_their_own_statement() {
    let server = populated_server().await;
    for statement in [
        "SELECT n FROM \"range\" WHERE a = 'p'",
        "SELECT n FROM \"range\" WHERE a IN ('p', 'q')",
        "SELECT n FROM \"range\"",
    ] {
        let whole = run(&server, statement, json!([])).await;
        let mut seen = Vec::new();
        let mut body = json!({"Statement": statement, "Limit": 1});
        loop {
            let page = server.call("ExecuteStatement", body.clone()).await;
            seen.extend(page["Items"].as_array().expect("items").clone());
            match &page["NextToken"] {
                Value::Null => break,
                token => body["NextToken"] = token.clone(),
            }
            assert!(seen.len() < 10, "{statement} has no end");
        }
        assert_eq!(Value::from(seen), whole["Items"], "{statement}");
        if body["NextToken"] != Value::Null {
            body["Statement"] = json!("SELECT * FROM \"range\"");
            server
                .assert_invalid("ExecuteStatement", body, "NextToken does not match request")
                .await;
        }
    }
}

/// Clients in some languages serialize the members of a map in a different order each time.
#[tokio::test]
async fn next_tokens_ignore_parameter_formatting() {
    let server = populated_server().await;
    let (mut token, mut seen) = (String::new(), Vec::new());
    for parameter in [
        r#"{"M":{"x":{"N":"1"},"y":{"N":"2"}}}"#,
        r#"{"M": {"y": {"N": "2.0"}, "x": {"N": "1"}}}"#,
    ] {
        let statement = r#""SELECT n FROM \"range\" WHERE a = 'p' AND m <> ?""#;
        let body =
            format!(r#"{{"Statement":{statement},"Parameters":[{parameter}],"Limit":1{token}}}"#);
        let page = server.call_text("ExecuteStatement", &body).await.json();
        seen.extend(numbers(&page).into_iter().map(str::to_owned));
        token = format!(r#","NextToken":{}"#, page["NextToken"]);
    }
    assert_eq!(seen, ["1", "2"]);
}

#[tokio::test]
async fn sort_key_conditions_bound_the_scanned_range() {
    let server = populated_server().await;
    for (bounds, expected) in [
        ("b >= 1 AND b < 3", vec![vec!["2"], vec!["1"], vec![]]),
        ("b < 9 AND b <= 2 AND b > 1", vec![vec!["2"], vec![]]),
        ("b > 2 AND b < 2", vec![vec![]]),
    ] {
        let statement =
            format!("SELECT n FROM \"range\" WHERE a = 'p' AND {bounds} ORDER BY b DESC");
        let mut body = json!({"Statement": statement, "Limit": 1});
        let mut pages = Vec::new();
        while pages.len() < 5 {
            let page = server.call("ExecuteStatement", body.clone()).await;
            let found = numbers(&page).into_iter().map(str::to_owned);
            pages.push(found.collect::<Vec<_>>());
            match &page["NextToken"] {
                Value::Null => break,
                token => body["NextToken"] = token.clone(),
            }
        }
        assert_eq!(pages, expected, "{bounds}");
    }
}

/// `Limit` and the 1 MiB page size apply to the scanned items of all queries of the statement.
#[tokio::test]
async fn a_page_ends_in_the_middle_of_a_list_of_keys() {
    let server = populated_server().await;
    for range in [2, 3] {
        let statement = format!("INSERT INTO \"range\" VALUE {{'a': 'q', 'b': {range}, 'n': 4}}");
        run(&server, &statement, json!([])).await;
    }
    let mut body = json!({
        "Statement": "SELECT n FROM \"range\" WHERE a IN ('p', 'q') AND n = 4",
        "Limit": 4,
    });
    let first = server.call("ExecuteStatement", body.clone()).await;
    assert_eq!(numbers(&first), ["4"]);
    body["NextToken"] = first["NextToken"].clone();
    let second = server.call("ExecuteStatement", body).await;
    assert_eq!(numbers(&second), ["4", "4"]);
    assert_eq!(second["NextToken"], Value::Null);

    let keys: Vec<String> = (0..8).map(|key| key.to_string()).collect();
    for key in &keys {
        let item = json!({"a": {"S": key}, "b": {"N": "1"}, "v": {"S": "v".repeat(400_000)}});
        let put = json!({"TableName": "range", "Item": item});
        server.call("PutItem", put).await;
    }
    let listed = keys.join("', '");
    let mut body = json!({"Statement": format!("SELECT a FROM \"range\" WHERE a IN ('{listed}')")});
    let (mut pages, mut seen) = (Vec::new(), Vec::new());
    while pages.len() < 10 {
        let page = server.call("ExecuteStatement", body.clone()).await;
        let items = page["Items"].as_array().expect("items").clone();
        pages.push(items.len());
        seen.extend(items.iter().map(|item| item["a"]["S"].clone()));
        match &page["NextToken"] {
            Value::Null => break,
            token => body["NextToken"] = token.clone(),
        }
    }
    assert_eq!(pages, [3, 3, 2]);
    assert_eq!(Value::from(seen), json!(keys));
}

#[tokio::test]
async fn writes_change_one_existing_item() {
    let server = populated_server().await;
    let changed = run(
        &server,
        "UPDATE \"range\" SET n = n + 10 SET s = ? REMOVE m WHERE a = 'p' AND b = 1 AND n = 1 RETURNING ALL NEW *",
        json!([{"SS": ["x"]}]),
    );
    assert_eq!(
        changed.await,
        json!({"Items": [{"a": {"S": "p"}, "b": {"N": "1"}, "n": {"N": "11"}, "s": {"SS": ["x"]}}]})
    );
    // The part of a condition beside the key may be enclosed in parentheses.
    for (condition, expected) in [
        ("(n = 1 OR n = 11)", vec!["11"]),
        ("(n = 1 OR NOT (n = 2 AND (n = 3 OR n = 4)))", vec!["11"]),
        ("n = 11 AND (n = 1 OR n > 2)", vec!["11"]),
    ] {
        let statement = format!(
            "UPDATE \"range\" SET t = 1 WHERE a = 'p' AND b = 1 AND {condition} RETURNING ALL OLD *"
        );
        let changed = run(&server, &statement, json!([])).await;
        assert_eq!(numbers(&changed), expected, "{condition}");
    }
    for (statement, exception) in [
        (
            "UPDATE \"range\" SET n = 1 WHERE a = 'none' AND b = 1",
            "ConditionalCheckFailedException",
        ),
        (
            "INSERT INTO \"range\" VALUE {'a': 'p', 'b': 1}",
            "DuplicateItemException",
        ),
    ] {
        let body = json!({"Statement": statement});
        let (kind, _) = server.call_err("ExecuteStatement", body).await;
        assert!(kind.ends_with(exception), "{statement}: {kind}");
    }
    let deleted = run(
        &server,
        "DELETE FROM \"range\" WHERE a = 'p' AND b = 2 RETURNING ALL OLD *",
        json!([]),
    );
    assert_eq!(numbers(&deleted.await), ["2"]);
    let nothing = run(
        &server,
        "DELETE FROM \"range\" WHERE a = 'p' AND b = 2",
        json!([]),
    );
    assert_eq!(nothing.await, json!({"Items": []}));
    let never = run(
        &server,
        "DELETE FROM \"range\" WHERE a = 'none' AND b = 2 AND n = 1",
        json!([]),
    );
    assert_eq!(never.await, json!({"Items": []}));
    let (kind, _) = server
        .call_err(
            "ExecuteStatement",
            json!({"Statement": "DELETE FROM \"range\" WHERE a = 'p' AND b = 3 AND n = 1"}),
        )
        .await;
    assert_eq!(kind, "ConditionalCheckFailedException");
    for (statement, message) in [
        (
            "DELETE FROM \"range\" WHERE a = 'p'",
            "Where clause does not contain a mandatory equality on all key attributes",
        ),
        (
            "SELECT * FROM \"range\" WHERE a = ?",
            "Number of parameters in request and statement don't match.",
        ),
        (
            "SELECT * FROM \"range\" ORDER BY b",
            "Must have WHERE clause in the statement when using ORDER BY clause.",
        ),
        (
            "DELETE FROM \"range\"",
            "Where clause does not contain a mandatory equality on all key attributes",
        ),
        (
            "SELECT * FROM \"range\" WHERE b = 1 ORDER BY b",
            "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause.",
        ),
    ] {
        server
            .assert_invalid("ExecuteStatement", json!({"Statement": statement}), message)
            .await;
    }
}

#[tokio::test]
async fn validates_expressions_before_the_table() {
    let server = populated_server().await;
    for (rest, expected_message) in [
        (
            "SET n = n + 'a' WHERE a = 'p' AND b = 1",
            "Incorrect operand type for operator or function; operator or function: +, operand type: S",
        ),
        (
            "SET n = 1 WHERE a = 'p' AND b = 1 AND n = n",
            "The first operand must be distinct from the remaining operands for this operator or function; operator: =, first operand: [n]",
        ),
    ] {
        for table in ["range", "nowhere"] {
            let one = json!({"Statement": format!("UPDATE \"{table}\" {rest}")});
            server
                .assert_invalid("ExecuteStatement", one.clone(), expected_message)
                .await;
            // The statement itself is invalid, so a batch response names no table, and a
            // transaction error names the statement's index.
            let batch = server
                .call("BatchExecuteStatement", json!({"Statements": [one]}))
                .await;
            assert_eq!(
                batch,
                json!({"Responses": [{"Error": {"Code": "ValidationError", "Message": expected_message}}]})
            );
            let two = json!({"TransactStatements": [{"Statement": "DELETE FROM \"range\" WHERE a = 'p' AND b = 2"}, one]});
            let placed = format!("Validation failed in TransactStatements[1]: {expected_message}");
            server
                .assert_invalid("ExecuteTransaction", two, &placed)
                .await;
        }
    }
    // A syntax error does not name the statement's index.
    let broken = json!({"TransactStatements": [{"Statement": "DELETE FROM"}]});
    let (_, message) = server.call_err("ExecuteTransaction", broken).await;
    assert!(message.starts_with("Statement wasn't"), "{message}");
}

#[tokio::test]
async fn rejects_duplicate_items_in_a_batch() {
    let server = populated_server().await;
    for (one, other) in [
        (
            "SELECT n FROM \"range\" WHERE a = 'p' AND b = 1",
            "SELECT * FROM \"range\" WHERE b = 1.0 AND a = 'p'",
        ),
        (
            "DELETE FROM \"range\" WHERE a = 'p' AND b = 1",
            "INSERT INTO \"range\" VALUE {'a': 'p', 'b': 1}",
        ),
    ] {
        let batch = json!({"Statements": [{"Statement": one}, {"Statement": other}]});
        let message = "Provided list of item keys contains duplicates";
        server
            .assert_invalid("BatchExecuteStatement", batch, message)
            .await;
    }
    let whole = run(&server, "SELECT n FROM \"range\"", json!([])).await;
    assert_eq!(numbers(&whole).len(), 4);
}

#[tokio::test]
async fn a_batch_has_one_response_per_statement() {
    let server = populated_server().await;
    let batch = |statements: &[&str]| {
        let all: Vec<Value> = statements
            .iter()
            .map(|text| json!({"Statement": text}))
            .collect();
        json!({ "Statements": all })
    };
    let read = batch(&[
        "SELECT n FROM \"range\" WHERE a = 'p' AND b = 1",
        "SELECT * FROM \"range\" WHERE a = 'none' AND b = 1",
        "SELECT * FROM \"range\" WHERE a = 'p'",
        "SELECT * FROM nowhere WHERE a = 'p'",
    ]);
    assert_eq!(
        server.call("BatchExecuteStatement", read).await,
        json!({"Responses": [
            {"TableName": "range", "Item": {"n": {"N": "1"}}},
            {"TableName": "range"},
            {"Error": {
                "Code": "ValidationError",
                "Message": "Select statements within BatchExecuteStatement must specify the primary key in the where clause.",
            }},
            {"TableName": "nowhere", "Error": {
                "Code": "ResourceNotFound",
                "Message": "Requested resource not found",
            }},
        ]})
    );
    let write = batch(&[
        "INSERT INTO \"range\" VALUE {'a': 'p', 'b': 1}",
        "DELETE FROM \"range\" WHERE a = 'p' AND b = 2",
    ]);
    let response = server.call("BatchExecuteStatement", write).await;
    assert_eq!(response["Responses"][0]["Error"]["Code"], "DuplicateItem");
    assert_eq!(response["Responses"][0]["TableName"], "range");
    assert_eq!(response["Responses"][1], json!({"TableName": "range"}));
    let unplanned = batch(&["DELETE FROM \"range\" WHERE a = 'p'"]);
    assert_eq!(
        server.call("BatchExecuteStatement", unplanned).await,
        json!({"Responses": [{"Error": {
            "Code": "ValidationError",
            "Message": "Where clause does not contain a mandatory equality on all key attributes",
        }}]})
    );
    let mixed = batch(&[
        "SELECT * FROM \"range\" WHERE a = 'p' AND b = 1",
        "DELETE FROM \"range\" WHERE a = 'p' AND b = 1",
    ]);
    server
        .assert_invalid(
            "BatchExecuteStatement",
            mixed,
            "Batch statements must be either all reads or all writes",
        )
        .await;
}

/// As for conditional writes (developer guide, "DynamoDB read and write operations").
#[tokio::test]
async fn a_failed_write_is_charged_by_the_existing_item() {
    let server = populated_server().await;
    let large = json!({"a": {"S": "large"}, "b": {"N": "1"}, "v": {"S": "v".repeat(1500)}});
    let put = json!({"TableName": "range", "Item": large});
    server.call("PutItem", put).await;
    let used = |units: f64| json!({"TableName": "range", "CapacityUnits": units});
    let nothing = "DELETE FROM \"range\" WHERE a = 'none' AND b = 1 AND n = 1";
    let alone = json!({"Statement": nothing, "ReturnConsumedCapacity": "TOTAL"});
    assert_eq!(
        server.call("ExecuteStatement", alone).await,
        json!({"Items": [], "ConsumedCapacity": used(1.0)})
    );
    let batch = json!({"Statements": [
        {"Statement": "INSERT INTO \"range\" VALUE {'a': 'large', 'b': 1}"},
        {"Statement": "UPDATE \"range\" SET n = 1 WHERE a = 'p' AND b = 1 AND n = 5"},
        {"Statement": nothing},
        // This statement is rejected before it writes, so it costs nothing.
        {"Statement": "DELETE FROM \"range\" WHERE a = 'p'"},
    ], "ReturnConsumedCapacity": "TOTAL"});
    let response = server.call("BatchExecuteStatement", batch).await;
    assert_eq!(response["ConsumedCapacity"], json!([used(4.0)]));
}

#[tokio::test]
async fn rejects_invalid_index_reads() {
    let server = Server::start().await;
    let global = |name: &str, keys: Value| json!({"IndexName": name, "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}});
    let mut table = create("indexed", &[("a", "S"), ("b", "S")]);
    table["KeySchema"] = json!([{"AttributeName": "a", "KeyType": "HASH"}]);
    table["GlobalSecondaryIndexes"] = json!([
        global("one", json!([{"AttributeName": "b", "KeyType": "HASH"}])),
        global(
            "many",
            json!([{"AttributeName": "a", "KeyType": "HASH"}, {"AttributeName": "b", "KeyType": "HASH"}])
        ),
    ]);
    server.call("CreateTable", table).await;
    let many = "PartiQL statements cannot be executed on tables with multi-attribute HASH keys or multi-attribute RANGE keys.";
    for (statement, consistent, message) in [
        (
            "SELECT * FROM indexed.none",
            true,
            "The table does not have the specified index",
        ),
        (
            "SELECT * FROM indexed.one WHERE b = 'x'",
            true,
            "Strongly consistent read is not supported on Global Secondary Indexes",
        ),
        ("SELECT COUNT(*) FROM indexed.many", false, many),
        ("SELECT * FROM indexed.many WHERE a = 5", false, many),
        (
            "SELECT COUNT(*) FROM indexed",
            false,
            "Unexpected path component at 1:8:5",
        ),
    ] {
        let body = json!({"Statement": statement, "ConsistentRead": consistent});
        server
            .assert_invalid("ExecuteStatement", body, message)
            .await;
    }
    for (statement, message) in [
        (
            "SELECT * FROM indexed.one WHERE b = 'x'",
            "Validation failed in TransactStatements[0]: Reads on indices are not supported within transactions.",
        ),
        (
            "EXISTS(SELECT * FROM indexed WHERE a = 'x')",
            "Validation failed in TransactStatements[0]: EXISTS() must contain a single item read with additional condition",
        ),
    ] {
        let body = json!({"TransactStatements": [{"Statement": statement}]});
        server
            .assert_invalid("ExecuteTransaction", body, message)
            .await;
    }
}

#[tokio::test]
async fn validates_parameters_before_the_table() {
    let server = Server::start().await;
    let message = "The parameter cannot be converted to a numeric value: 1e99999999999";
    let wrong = json!({"Statement": "SELECT * FROM nowhere WHERE a = ?", "Parameters": [{"N": "1e99999999999"}]});
    server
        .assert_invalid("ExecuteStatement", wrong.clone(), message)
        .await;
    let transaction = json!({"TransactStatements": [wrong]});
    server
        .assert_invalid("ExecuteTransaction", transaction, message)
        .await;
    let batch = json!({"Statements": [wrong]});
    assert_eq!(
        server.call("BatchExecuteStatement", batch).await,
        json!({"Responses": [{"Error": {"Code": "ValidationError", "Message": message}}]})
    );
    let compared = json!({
        "Statement": "SELECT * FROM nowhere WHERE a = 'x' AND n < ?",
        "Parameters": [{"BOOL": true}],
    });
    server
        .assert_invalid(
            "ExecuteStatement",
            compared,
            "Incorrect operand type for operator or function; operator or function: <, operand type: BOOL",
        )
        .await;
}

/// A statement is limited by its length and by the operators in its condition. The limits of
/// expressions do not apply to those that are generated from it.
#[tokio::test]
async fn statements_ignore_expression_size_limits() {
    let server = populated_server().await;
    let each = |count: usize, text: fn(usize) -> String, by: &str| {
        let all: Vec<String> = (0..count).map(text).collect();
        all.join(by)
    };
    let set = each(400, |n| format!("SET x{n} = {n}"), " ");
    let update = format!("UPDATE \"range\" {set} WHERE a = 'p' AND b = 1");
    assert_eq!(run(&server, &update, json!([])).await, json!({"Items": []}));
    let attributes = each(400, |n| format!("x{n}"), ", ");
    let whole = format!("SELECT {attributes} FROM \"range\" WHERE a = 'p' AND b = 1");
    let batch = json!({"Statements": [{"Statement": whole}]});
    let response = server.call("BatchExecuteStatement", batch).await;
    assert_eq!(
        response["Responses"][0]["Item"]["x399"],
        json!({"N": "399"})
    );

    // With the key conditions, 147 terms make 299 operators, and 148 make 301.
    let tests = |count| each(count, |n| format!("z.a.b.c.d = {n}"), " OR ");
    let holds = |count| format!("a = 'p' AND b = 1 AND (n = 1 OR {})", tests(count));
    let few = "SELECT n FROM \"range\" WHERE a IN ('p', 'q') AND b = 1 AND (n = 1 OR ";
    let select = format!("{few}{})", tests(147));
    assert_eq!(numbers(&run(&server, &select, json!([])).await), ["1"]);
    let delete = |count| {
        format!(
            "DELETE FROM \"range\" WHERE {} RETURNING ALL OLD *",
            holds(count)
        )
    };
    let message = "The expression contains too many operators; operator count: 301";
    for statement in [delete(148), format!("{few}{})", tests(148))] {
        server
            .assert_invalid("ExecuteStatement", json!({"Statement": statement}), message)
            .await;
    }
    let transaction = |count| {
        json!({"TransactStatements": [
            {"Statement": update.replace("b = 1", "b = 2")},
            {"Statement": format!("EXISTS(SELECT * FROM \"range\" WHERE {})", holds(count))},
        ]})
    };
    server.call("ExecuteTransaction", transaction(147)).await;
    let message = format!("Validation failed in TransactStatements[1]: {message}");
    server
        .assert_invalid("ExecuteTransaction", transaction(148), &message)
        .await;
    assert_eq!(numbers(&run(&server, &delete(147), json!([])).await), ["1"]);
}

/// See `IN` in DynamoDB's PartiQL reference.
#[tokio::test]
async fn a_list_of_partition_keys_comes_in_pages_of_ten() {
    let server = Server::start().await;
    server.hash_table().await;
    let keys: Vec<String> = (10..22).map(|key| format!("'{key}'")).collect();
    for key in 10..22 {
        let item = json!({"TableName": "hash", "Item": {"a": {"S": key.to_string()}}});
        server.call("PutItem", item).await;
    }
    let statement = format!("SELECT * FROM hash WHERE a IN [{}]", keys.join(", "));
    let mut body = json!({"Statement": statement});
    for (count, is_last) in [(10, false), (2, true)] {
        let page = server.call("ExecuteStatement", body.clone()).await;
        assert_eq!(page["Items"].as_array().map(Vec::len), Some(count));
        assert_eq!(page["NextToken"].is_null(), is_last);
        body["NextToken"] = page["NextToken"].clone();
    }
}
