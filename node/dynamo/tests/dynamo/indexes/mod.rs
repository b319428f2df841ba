//! Secondary indexes: their `definitions`, `capacity`, `reads` and `writes`.

mod capacity;
mod definitions;
mod reads;
mod writes;

use std::sync::atomic::Ordering;

use kv_api::Error;
use kv_api::tables::TableStatus;
use serde_json::{Value, json};

use crate::support::{Server, create};

fn keys(hash: &str, range: Option<&str>) -> Value {
    let mut schema = vec![json!({"AttributeName": hash, "KeyType": "HASH"})];
    schema.extend(range.map(|name| json!({"AttributeName": name, "KeyType": "RANGE"})));
    Value::Array(schema)
}

fn index(name: &str, hash: &str, range: Option<&str>, projection: Value) -> Value {
    json!({"IndexName": name, "KeySchema": keys(hash, range), "Projection": projection})
}

fn all() -> Value {
    json!({"ProjectionType": "ALL"})
}

/// Returns the definition of `t_indexed`, with the key (a, b), local indexes on c (ALL) and d
/// (KEYS_ONLY), and global indexes on c (INCLUDE e) and (d, c) (ALL).
fn table() -> Value {
    let mut table = create(
        "t_indexed",
        &[("a", "S"), ("b", "S"), ("c", "S"), ("d", "S")],
    );
    table["KeySchema"] = keys("a", Some("b"));
    table["LocalSecondaryIndexes"] = json!([
        index("by_c", "a", Some("c"), all()),
        index(
            "by_d",
            "a",
            Some("d"),
            json!({"ProjectionType": "KEYS_ONLY"})
        ),
    ]);
    table["GlobalSecondaryIndexes"] = json!([
        index(
            "of_c",
            "c",
            None,
            json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["e"]})
        ),
        index("of_d", "d", Some("c"), all()),
    ]);
    table
}

async fn populated_server() -> Server {
    let server = Server::start().await;
    server.call("CreateTable", table()).await;
    for (b, c, d) in [
        ("1", "z", "p"),
        ("2", "y", "p"),
        ("3", "x", "q"),
        ("4", "", ""),
    ] {
        let mut item = json!({"a": {"S": "k"}, "b": {"S": b}, "e": {"S": "e"}, "f": {"S": "f"}});
        if !c.is_empty() {
            item["c"] = json!({"S": c});
            item["d"] = json!({"S": d});
        }
        let put = json!({"TableName": "t_indexed", "Item": item});
        server.call("PutItem", put).await;
    }
    server
}

fn query(index: &str, key: &str, value: &str) -> Value {
    json!({
        "TableName": "t_indexed", "IndexName": index, "KeyConditionExpression": format!("{key} = :v"),
        "ExpressionAttributeValues": {":v": {"S": value}},
    })
}

fn with(mut request: Value, more: Value) -> Value {
    for (name, value) in more.as_object().expect("members") {
        request[name] = value.clone();
    }
    request
}

fn column(response: &Value, name: &str) -> Vec<String> {
    let items = response["Items"].as_array().expect("items").iter();
    items
        .map(|item| item[name]["S"].as_str().unwrap_or("-").to_owned())
        .collect()
}
