//! Batches and their unprocessed keys.

use std::collections::HashMap;

use aws_sdk_dynamodb::types::{DeleteRequest, KeysAndAttributes, PutRequest, WriteRequest};

use crate::support::{Item, client, get, key, ranges, rejected, s, table, with};

fn write(item: Item) -> WriteRequest {
    let put = PutRequest::builder().set_item(Some(item));
    let put = put.build().expect("whole");
    WriteRequest::builder().put_request(put).build()
}

#[tokio::test]
async fn what_a_batch_leaves_is_asked_for_again() {
    let client = client();
    let table = table(&client, "batches").await;
    for chunk in [0..20, 20..40, 40..60] {
        let filled = |r| with(key("a", r), [("filler", s("x".repeat(300_000)))]);
        let writes: Vec<WriteRequest> = chunk.map(|r| write(filled(r))).collect();
        let mut left = HashMap::from([(table.clone(), writes)]);
        while !left.is_empty() {
            let batch = client.batch_write_item().set_request_items(Some(left));
            let answer = batch.send().await.expect("written");
            left = answer.unprocessed_items.unwrap_or_default();
        }
    }
    // A response has at most 16 MiB.
    let wanted = KeysAndAttributes::builder()
        .set_keys(Some((0..60).map(|r| key("a", r)).collect()))
        .consistent_read(true)
        .projection_expression("#r, filler")
        .expression_attribute_names("#r", "r");
    let mut left = HashMap::from([(table.clone(), wanted.build().expect("whole"))]);
    let (mut found, mut rounds) = (Vec::new(), 0);
    while !left.is_empty() {
        let batch = client.batch_get_item().set_request_items(Some(left));
        let answer = batch.send().await.expect("read");
        found.extend(answer.responses.unwrap_or_default().remove(&table));
        left = answer.unprocessed_keys.unwrap_or_default();
        if let Some(again) = left.get(&table) {
            assert_eq!(again.projection_expression(), Some("#r, filler"));
            assert_eq!(again.consistent_read(), Some(true));
        }
        rounds += 1;
    }
    let mut found = ranges(&found.concat());
    found.sort_unstable();
    assert_eq!(found, (0..60).collect::<Vec<_>>());
    assert_eq!(rounds, 2);
    let delete = DeleteRequest::builder().set_key(Some(key("a", 0)));
    let delete = delete.build().expect("whole");
    let delete = WriteRequest::builder().delete_request(delete).build();
    let both = vec![delete, write(key("b", 0))];
    let batch = client.batch_write_item().request_items(&table, both);
    batch.send().await.expect("written");
    assert_eq!(get(&client, &table, key("a", 0)).await, None);
    assert_eq!(get(&client, &table, key("b", 0)).await, Some(key("b", 0)));
}

#[tokio::test]
async fn invalid_batches_are_rejected() {
    let client = client();
    let table = table(&client, "rejected-batches").await;
    for (writes, message) in [
        (
            vec![write(key("a", 1)), write(key("a", 1))],
            "Provided list of item keys contains duplicates",
        ),
        (
            (0..26).map(|r| write(key("a", r))).collect(),
            "length less than or equal to 25",
        ),
    ] {
        let batch = client.batch_write_item().request_items(&table, writes);
        rejected(batch.send().await, "ValidationException", message);
    }
    let keys = KeysAndAttributes::builder().keys(key("a", 1));
    let nowhere = client
        .batch_get_item()
        .request_items("no-such-table", keys.build().expect("whole"));
    let error = rejected(nowhere.send().await, "ResourceNotFoundException", "");
    assert!(error.into_service_error().is_resource_not_found_exception());
}
