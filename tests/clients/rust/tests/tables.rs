//! Tables: waiters, pagination, indexes that are added later, and time to live.

use std::collections::BTreeSet;

use aws_sdk_dynamodb::types::{
    CreateGlobalSecondaryIndexAction, GlobalSecondaryIndexUpdate, IndexStatus, Projection,
    ProjectionType, ScalarAttributeType, TableStatus, TimeToLiveSpecification, TimeToLiveStatus,
};

use crate::support::{
    attribute, client, eventually, exists, is_gone, key, keys, put, ranges, rejected, s, table,
    with,
};

#[tokio::test]
async fn waiters_see_tables_come_and_go() {
    let client = client();
    let name = table(&client, "waiters").await;
    let described = exists(&name).await;
    assert_eq!(described.table_status(), Some(&TableStatus::Active));
    assert_eq!(described.key_schema(), keys("p", "r"));
    let again = client
        .create_table()
        .table_name(&name)
        .attribute_definitions(attribute("p", ScalarAttributeType::S))
        .attribute_definitions(attribute("r", ScalarAttributeType::N))
        .set_key_schema(Some(keys("p", "r")))
        .billing_mode(aws_sdk_dynamodb::types::BillingMode::PayPerRequest);
    let error = rejected(again.send().await, "ResourceInUseException", "");
    assert!(error.into_service_error().is_resource_in_use_exception());
    let deleted = client.delete_table().table_name(&name).send().await;
    let deleted = deleted.expect("deleted").table_description.expect("told");
    assert_eq!(deleted.table_status(), Some(&TableStatus::Deleting));
    is_gone(&name).await;
    let gone = client.describe_table().table_name(&name).send().await;
    let error = rejected(
        gone,
        "ResourceNotFoundException",
        "Requested resource not found: Table: waiters not found",
    );
    assert!(error.into_service_error().is_resource_not_found_exception());
}

#[tokio::test]
async fn tables_are_listed_in_pages() {
    let client = client();
    let mut made = BTreeSet::new();
    for n in 0..5 {
        made.insert(table(&client, &format!("listed-{n}")).await);
    }
    let mut pages = client.list_tables().limit(2).into_paginator().send();
    let mut found = Vec::new();
    while let Some(page) = pages.next().await {
        let names = page.expect("a page").table_names.unwrap_or_default();
        assert!(names.len() <= 2, "{names:?}");
        found.extend(names);
    }
    assert!(found.is_sorted(), "{found:?}");
    assert!(
        made.is_subset(&found.iter().cloned().collect()),
        "{found:?}"
    );
}

#[tokio::test]
async fn an_index_is_added_to_a_table_that_has_items() {
    let client = client();
    let name = table(&client, "later").await;
    for r in 0..20 {
        let colour = ["red", "blue"][r % 2];
        put(&client, &name, with(key("a", r), [("colour", s(colour))])).await;
    }
    let only_keys = Projection::builder().projection_type(ProjectionType::KeysOnly);
    let create = CreateGlobalSecondaryIndexAction::builder()
        .index_name("colours")
        .set_key_schema(Some(keys("colour", "r")))
        .projection(only_keys.build());
    let create = create.build().expect("whole");
    let update = GlobalSecondaryIndexUpdate::builder().create(create).build();
    let updated = client
        .update_table()
        .table_name(&name)
        .attribute_definitions(attribute("p", ScalarAttributeType::S))
        .attribute_definitions(attribute("r", ScalarAttributeType::N))
        .attribute_definitions(attribute("colour", ScalarAttributeType::S))
        .global_secondary_index_updates(update);
    updated.send().await.expect("updated");
    eventually("the index is active", async || {
        let described = client.describe_table().table_name(&name).send().await;
        let described = described.expect("described").table.expect("a table");
        let index = &described.global_secondary_indexes()[0];
        (index.index_status() == Some(&IndexStatus::Active)).then_some(())
    })
    .await;
    let red = client
        .query()
        .table_name(&name)
        .index_name("colours")
        .key_condition_expression("colour = :c")
        .expression_attribute_values(":c", s("red"));
    let red = red.send().await.expect("a page");
    assert_eq!(ranges(red.items()), (0..20).step_by(2).collect::<Vec<_>>());
}

#[tokio::test]
async fn time_to_live_is_turned_on_once() {
    let client = client();
    let name = table(&client, "ttl").await;
    let describe = || client.describe_time_to_live().table_name(&name).send();
    let found = describe().await.expect("described");
    let found = found.time_to_live_description.expect("told");
    assert_eq!(
        found.time_to_live_status(),
        Some(&TimeToLiveStatus::Disabled)
    );
    let turn_on = || {
        let on = TimeToLiveSpecification::builder();
        let on = on.attribute_name("until").enabled(true);
        let update = client.update_time_to_live().table_name(&name);
        let update = update.time_to_live_specification(on.build().expect("whole"));
        update.send()
    };
    turn_on().await.expect("updated");
    let found = describe().await.expect("described");
    let found = found.time_to_live_description.expect("told");
    assert_eq!(found.attribute_name(), Some("until"));
    rejected(turn_on().await, "ValidationException", "TimeToLive");
}
