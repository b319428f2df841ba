//! Query and Scan with paginators, on tables and indexes.

use std::collections::BTreeSet;

use aws_sdk_dynamodb::types::{
    AttributeValue, GlobalSecondaryIndex, LocalSecondaryIndex, Projection, ProjectionType,
    ScalarAttributeType, Select,
};

use crate::support::{
    Item, attribute, client, eventually, key, keys, n, put, ranges, rejected, s, table, table_with,
    with,
};

#[tokio::test]
async fn queries_are_read_in_pages() {
    let client = client();
    let table = table(&client, "pages").await;
    for r in 0..25 {
        let even = AttributeValue::Bool(r % 2 == 0);
        let more = [("filler", s("x".repeat(100_000))), ("even", even)];
        put(&client, &table, with(key("a", r), more)).await;
    }
    let query = || {
        client
            .query()
            .table_name(&table)
            .key_condition_expression("p = :p")
            .expression_attribute_values(":p", s("a"))
            .consistent_read(true)
    };
    // A page ends at 1 MiB, or at the requested number of items.
    for (query, count) in [(query(), 3), (query().limit(10), 3)] {
        let mut pages = query.into_paginator().send();
        let (mut items, mut seen) = (Vec::new(), 0);
        while let Some(page) = pages.next().await {
            items.extend(page.expect("a page").items.unwrap_or_default());
            seen += 1;
        }
        assert_eq!(ranges(&items), (0..25).collect::<Vec<_>>());
        assert_eq!(seen, count);
    }
    let even = query()
        .limit(7)
        .scan_index_forward(false)
        .filter_expression("even = :e")
        .expression_attribute_values(":e", AttributeValue::Bool(true));
    let items = even.into_paginator().items().send();
    let items: Result<Vec<Item>, _> = items.try_collect().await;
    let wanted: Vec<usize> = (0..25).rev().filter(|r| r % 2 == 0).collect();
    assert_eq!(ranges(&items.expect("all")), wanted);
    let rest = query().set_exclusive_start_key(Some(key("a", 22)));
    let rest = rest.send().await.expect("the rest");
    assert_eq!(ranges(rest.items()), [23, 24]);
    let counted = query().select(Select::Count).limit(5).send().await;
    let counted = counted.expect("counted");
    assert_eq!((counted.count(), counted.items().len()), (5, 0));
    assert_eq!(counted.last_evaluated_key, Some(key("a", 4)));
}

#[tokio::test]
async fn segments_of_a_scan_have_each_item_once() {
    let client = client();
    let table = table(&client, "segments").await;
    for p in 0..60 {
        for r in 0..2 {
            put(&client, &table, key(&format!("hash-{p}"), r)).await;
        }
    }
    let mut found = Vec::new();
    for segment in 0..4 {
        let scan = client.scan().table_name(&table).limit(9);
        let scan = scan.segment(segment).total_segments(4);
        let items = scan.into_paginator().items().send();
        let items: Result<Vec<Item>, _> = items.try_collect().await;
        found.extend(items.expect("a segment"));
    }
    let distinct: BTreeSet<String> = found
        .iter()
        .map(|item| format!("{:?} {:?}", item["p"], item["r"]))
        .collect();
    assert_eq!((found.len(), distinct.len()), (120, 120));
}

#[tokio::test]
async fn indexes_are_read_by_their_keys() {
    let client = client();
    let all = || Projection::builder().projection_type(ProjectionType::All);
    let notes = Projection::builder()
        .projection_type(ProjectionType::Include)
        .non_key_attributes("note");
    let global = GlobalSecondaryIndex::builder()
        .index_name("by-colour")
        .set_key_schema(Some(keys("colour", "weight")))
        .projection(notes.build());
    let local = LocalSecondaryIndex::builder()
        .index_name("by-weight")
        .set_key_schema(Some(keys("p", "weight")))
        .projection(all().build());
    let (global, local) = (
        global.build().expect("whole"),
        local.build().expect("whole"),
    );
    let table = table_with(&client, "indexes", |table| {
        table
            .attribute_definitions(attribute("colour", ScalarAttributeType::S))
            .attribute_definitions(attribute("weight", ScalarAttributeType::N))
            .global_secondary_indexes(global)
            .local_secondary_indexes(local)
    })
    .await;
    for r in 0..6 {
        let colour = ["red", "blue"][r % 2];
        let more = [
            ("colour", s(colour)),
            ("weight", n(100 - r)),
            ("note", s("n")),
            ("hidden", s("h")),
        ];
        put(&client, &table, with(key("a", r), more)).await;
    }
    let red = || {
        client
            .query()
            .table_name(&table)
            .index_name("by-colour")
            .key_condition_expression("colour = :c")
            .expression_attribute_values(":c", s("red"))
    };
    let items = eventually("the index has all", async || {
        let found = red()
            .send()
            .await
            .expect("a page")
            .items
            .unwrap_or_default();
        (found.len() == 3).then_some(found)
    })
    .await;
    assert_eq!(ranges(&items), [4, 2, 0]);
    let more = [("colour", s("red")), ("weight", n(96)), ("note", s("n"))];
    assert_eq!(items[0], with(key("a", 4), more));
    let strong = red().consistent_read(true).send().await;
    rejected(
        strong,
        "ValidationException",
        "Consistent reads are not supported on global secondary indexes",
    );
    let local = client
        .query()
        .table_name(&table)
        .index_name("by-weight")
        .key_condition_expression("p = :p AND weight BETWEEN :x AND :y")
        .expression_attribute_values(":p", s("a"))
        .expression_attribute_values(":x", n(96))
        .expression_attribute_values(":y", n(98))
        .consistent_read(true);
    assert_eq!(
        ranges(local.send().await.expect("a page").items()),
        [4, 3, 2]
    );
}
