//! `Query` and `Scan`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::Server;

/// Returns the sort keys of the items in a response.
fn sorts(response: &Value) -> Vec<i64> {
    let items = response["Items"].as_array().expect("items");
    items
        .iter()
        .map(|item| {
            item["b"]["N"]
                .as_str()
                .expect("b")
                .parse()
                .expect("a number")
        })
        .collect()
}

async fn populated_server() -> Server {
    let server = Server::start().await;
    server.range_table().await;
    for hash in ["x", "y", "z", "w"] {
        for sort in -3..=6 {
            let item = json!({"a": {"S": hash}, "b": {"N": sort.to_string()}, "even": {"BOOL": sort % 2 == 0}});
            server
                .call("PutItem", json!({"TableName": "range", "Item": item}))
                .await;
        }
    }
    server
}

fn query(condition: &str, values: Value) -> Value {
    let mut values = values;
    values[":x"] = json!({"S": "x"});
    json!({
        "TableName": "range",
        "KeyConditionExpression": format!("a = :x{condition}"),
        "ExpressionAttributeValues": values,
    })
}

#[tokio::test]
async fn queries_find_ranges_of_sort_keys_in_order() {
    let server = populated_server().await;
    let number = |n: i64| json!({"N": n.to_string()});
    for (condition, values, expected) in [
        ("", json!({}), (-3..=6).collect::<Vec<_>>()),
        (" AND b = :l", json!({":l": number(2)}), vec![2]),
        (" AND b < :l", json!({":l": number(-1)}), vec![-3, -2]),
        (" AND b <= :l", json!({":l": number(-1)}), vec![-3, -2, -1]),
        (" AND b > :l", json!({":l": number(4)}), vec![5, 6]),
        (" AND :l <= b", json!({":l": number(4)}), vec![4, 5, 6]),
        (
            " AND b BETWEEN :l AND :h",
            json!({":l": number(-1), ":h": number(1)}),
            vec![-1, 0, 1],
        ),
    ] {
        let response = server.call("Query", query(condition, values.clone())).await;
        assert_eq!(sorts(&response), expected, "{condition}");
        let mut backwards = query(condition, values);
        backwards["ScanIndexForward"] = json!(false);
        let mut reversed = sorts(&server.call("Query", backwards).await);
        reversed.reverse();
        assert_eq!(reversed, expected, "{condition} backwards");
    }
}

#[tokio::test]
async fn queries_resume_from_the_last_key() {
    let server = populated_server().await;
    for forward in [true, false] {
        let mut request = query("", json!({}));
        request["Limit"] = json!(4);
        request["ScanIndexForward"] = json!(forward);
        let mut found = Vec::new();
        let mut pages = 0;
        loop {
            let response = server.call("Query", request.clone()).await;
            found.extend(sorts(&response));
            pages += 1;
            assert_eq!(response["Count"], response["ScannedCount"]);
            if response["LastEvaluatedKey"].is_null() {
                break;
            }
            let last = found.last().expect("an item").to_string();
            assert_eq!(
                response["LastEvaluatedKey"],
                json!({"a": {"S": "x"}, "b": {"N": last}})
            );
            request["ExclusiveStartKey"] = response["LastEvaluatedKey"].clone();
        }
        if !forward {
            found.reverse();
        }
        assert_eq!(
            (found, pages),
            ((-3..=6).collect(), 3),
            "forward: {forward}"
        );
    }
    let mut outside = query("", json!({}));
    outside["ExclusiveStartKey"] = json!({"a": {"S": "y"}, "b": {"N": "1"}});
    let message =
        "The provided starting key is outside query boundaries based on provided conditions";
    server.assert_invalid("Query", outside, message).await;
    let mut beside = query(" AND b > :l", json!({":l": {"N": "3"}}));
    beside["ExclusiveStartKey"] = json!({"a": {"S": "x"}, "b": {"N": "1"}});
    let message = "The provided starting key does not match the range key predicate";
    server.assert_invalid("Query", beside, message).await;
}

/// Nothing can follow an inclusive bound, so the page has no `LastEvaluatedKey`, and a query may
/// not start after the bound (aws/aws-sdk-ruby issue 2456).
#[tokio::test]
async fn a_page_that_reaches_an_inclusive_bound_is_the_last() {
    let server = populated_server().await;
    let number = |n: i64| json!({"N": n.to_string()});
    let build_request = |condition: &str, values: &Value, forward: bool| {
        let mut request = query(condition, values.clone());
        request["ScanIndexForward"] = json!(forward);
        request
    };
    let two = json!({":l": number(1), ":h": number(2)});
    let (low, high) = (json!({":l": number(5)}), json!({":l": number(-2)}));
    for (condition, values, forward, bound) in [
        (" AND b BETWEEN :l AND :h", &two, true, 2),
        (" AND b BETWEEN :l AND :h", &two, false, 1),
        (" AND b >= :l", &low, false, 5),
        (" AND b <= :l", &high, true, -2),
    ] {
        let mut request = build_request(condition, values, forward);
        request["Limit"] = json!(2);
        let response = server.call("Query", request.clone()).await;
        assert_eq!(
            (response["Count"].clone(), sorts(&response).last()),
            (json!(2), Some(&bound))
        );
        assert!(
            response["LastEvaluatedKey"].is_null(),
            "{condition}: {response}"
        );
        request["ExclusiveStartKey"] = json!({"a": {"S": "x"}, "b": number(bound)});
        let message = "The provided starting key does not match the range key predicate";
        server.assert_invalid("Query", request, message).await;
    }
    // An exclusive bound or an equality still yields a LastEvaluatedKey.
    for (condition, values, forward) in [
        (" AND b < :l", json!({":l": number(-1)}), true),
        (" AND b > :l", json!({":l": number(4)}), false),
        (" AND b = :l", json!({":l": number(1)}), true),
    ] {
        let mut request = build_request(condition, &values, forward);
        request["Limit"] = json!(if condition.contains('=') { 1 } else { 2 });
        let response = server.call("Query", request.clone()).await;
        let last = response["LastEvaluatedKey"].clone();
        assert!(last.is_object(), "{condition}: {response}");
        request["ExclusiveStartKey"] = last;
        assert_eq!(server.call("Query", request).await["Count"], 0);
    }
}

#[tokio::test]
async fn select_errors_differ_between_scan_and_query() {
    let server = populated_server().await;
    let message = "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES";
    let mut request = query("", json!({}));
    request["Select"] = json!("SPECIFIC_ATTRIBUTES");
    let counted = format!("1 validation error detected: {message}");
    server
        .assert_invalid("Query", request.clone(), &counted)
        .await;
    let scan = json!({"TableName": request["TableName"], "Select": "SPECIFIC_ATTRIBUTES"});
    server.assert_invalid("Scan", scan, message).await;
}

#[tokio::test]
async fn scanned_count_includes_filtered_items() {
    let server = populated_server().await;
    let mut request = query("", json!({":t": {"BOOL": true}}));
    request["FilterExpression"] = json!("even = :t");
    request["ProjectionExpression"] = json!("b");
    let response = server.call("Query", request.clone()).await;
    assert_eq!(response["Count"], 5);
    assert_eq!(response["ScannedCount"], 10);
    assert_eq!(response["Items"][0], json!({"b": {"N": "-2"}}));
    request["Select"] = json!("COUNT");
    let message = "1 validation error detected: Cannot specify the ProjectionExpression when choosing to get only the Count";
    server
        .assert_invalid("Query", request.clone(), message)
        .await;
    request
        .as_object_mut()
        .expect("an object")
        .remove("ProjectionExpression");
    request["ReturnConsumedCapacity"] = json!("TOTAL");
    let counted = server.call("Query", request.clone()).await;
    assert_eq!(
        counted,
        json!({
            "Count": 5,
            "ScannedCount": 10,
            "ConsumedCapacity": {"CapacityUnits": 0.5, "TableName": "range"},
        })
    );
    request["FilterExpression"] = json!("b = :t");
    let message =
        "Filter Expression can only contain non-primary key attributes: Primary key attribute: b";
    server.assert_invalid("Query", request, message).await;
}

/// See `ConsumedCapacity` in DynamoDB's API reference.
#[tokio::test]
async fn consumed_capacity_repeats_the_table_arn() {
    let server = populated_server().await;
    let arn = "arn:aws:dynamodb:eu-test-1:000000000000:table/range";
    for (operation, mut request) in [("Query", query("", json!({}))), ("Scan", json!({}))] {
        request["TableName"] = json!(arn);
        request["ReturnConsumedCapacity"] = json!("TOTAL");
        let response = server.call(operation, request).await;
        assert_eq!(
            response["ConsumedCapacity"]["TableName"], arn,
            "{operation}"
        );
    }
}

/// Returns the hash and sort keys of the items on all pages of a scan.
async fn scan(server: &Server, mut request: Value) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    loop {
        let response = server.call("Scan", request.clone()).await;
        for item in response["Items"].as_array().expect("items") {
            let text = |value: &Value| value.as_str().expect("a string").to_owned();
            assert!(
                found.insert((text(&item["a"]["S"]), text(&item["b"]["N"]))),
                "twice: {item}"
            );
        }
        if response["LastEvaluatedKey"].is_null() {
            return found;
        }
        request["ExclusiveStartKey"] = response["LastEvaluatedKey"].clone();
    }
}

#[tokio::test]
async fn scans_find_everything_once() {
    let server = populated_server().await;
    for limit in [1, 3, 7, 40, 100] {
        let found = scan(&server, json!({"TableName": "range", "Limit": limit})).await;
        assert_eq!(found.len(), 40, "limit {limit}");
    }
    for total in [2, 3, 7] {
        let mut union = BTreeSet::new();
        for segment in 0..total {
            let request = json!({"TableName": "range", "Segment": segment, "TotalSegments": total, "Limit": 3});
            for key in scan(&server, request).await {
                assert!(
                    union.insert(key.clone()),
                    "{key:?} is in two of {total} segments"
                );
            }
        }
        assert_eq!(union.len(), 40, "{total} segments");
    }
}

#[tokio::test]
async fn a_page_ends_after_a_mebibyte() {
    let server = Server::start().await;
    server.range_table().await;
    for sort in 0..4 {
        let item =
            json!({"a": {"S": "x"}, "b": {"N": sort.to_string()}, "v": {"S": "v".repeat(390_000)}});
        server
            .call("PutItem", json!({"TableName": "range", "Item": item}))
            .await;
    }
    let response = server.call("Query", query("", json!({}))).await;
    assert_eq!(response["Count"], 3);
    assert_eq!(response["LastEvaluatedKey"]["b"], json!({"N": "2"}));
}
