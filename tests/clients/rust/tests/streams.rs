//! The DynamoDB Streams client.

use aws_sdk_dynamodb::types::{StreamSpecification, StreamViewType};
use aws_sdk_dynamodbstreams::types::{
    AttributeValue, OperationType, Record, Shard, ShardIteratorType,
};

use crate::support::{
    client, eventually, exists, key, n, put, rejected, streams_client, table_with, with,
};

/// Lists the shards of a stream, one per page.
async fn shards(client: &aws_sdk_dynamodbstreams::Client, arn: &str) -> Vec<Shard> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = client.describe_stream().stream_arn(arn).limit(1);
        let page = page.set_exclusive_start_shard_id(after).send().await;
        let page = page.expect("a page").stream_description.expect("a stream");
        all.extend(page.shards.unwrap_or_default());
        after = page.last_evaluated_shard_id;
        if after.is_none() {
            return all;
        }
    }
}

/// Reads the wanted number of records from the start of all shards, two per page.
async fn records(client: &aws_sdk_dynamodbstreams::Client, arn: &str, count: usize) -> Vec<Record> {
    let mut iterators = Vec::new();
    for shard in shards(client, arn).await {
        let iterator = client
            .get_shard_iterator()
            .stream_arn(arn)
            .set_shard_id(shard.shard_id)
            .shard_iterator_type(ShardIteratorType::TrimHorizon);
        let iterator = iterator.send().await.expect("an iterator");
        iterators.push(iterator.shard_iterator.expect("an iterator"));
    }
    let mut all = Vec::new();
    eventually("all records", async || {
        for iterator in std::mem::take(&mut iterators) {
            let page = client.get_records().shard_iterator(iterator).limit(2);
            let page = page.send().await.expect("a page");
            all.extend(page.records.unwrap_or_default());
            iterators.extend(page.next_shard_iterator);
        }
        (all.len() >= count).then_some(())
    })
    .await;
    all
}

#[tokio::test]
async fn a_stream_tells_what_changed() {
    let (client, streams) = (client(), streams_client());
    let name = table_with(&client, "streams", |table| {
        let stream = StreamSpecification::builder()
            .stream_enabled(true)
            .stream_view_type(StreamViewType::NewAndOldImages);
        table.stream_specification(stream.build().expect("whole"))
    })
    .await;
    let arn = exists(&name).await.latest_stream_arn.expect("a stream");
    let listed = streams.list_streams().table_name(&name).send().await;
    let listed = listed.expect("listed");
    assert_eq!(listed.streams()[0].stream_arn(), Some(&*arn));

    put(&client, &name, with(key("a", 1), [("v", n(1))])).await;
    // A write without a change has no record.
    put(&client, &name, with(key("a", 1), [("v", n(1))])).await;
    put(&client, &name, with(key("a", 1), [("v", n(2))])).await;
    let delete = client.delete_item().table_name(&name);
    let delete = delete.set_key(Some(key("a", 1)));
    delete.send().await.expect("deleted");
    let found = records(&streams, &arn, 3).await;
    let told: Vec<_> = found
        .iter()
        .map(|record| {
            let change = record.dynamodb().expect("a change");
            let p = AttributeValue::S("a".into());
            assert_eq!(change.keys().and_then(|keys| keys.get("p")), Some(&p));
            let value = |image: Option<&std::collections::HashMap<String, AttributeValue>>| {
                image.map(|image| image["v"].as_n().expect("a number").clone())
            };
            let (old, new) = (value(change.old_image()), value(change.new_image()));
            (record.event_name().cloned(), old, new)
        })
        .collect();
    let value = |text: &str| Some(text.to_owned());
    let wanted = [
        (Some(OperationType::Insert), None, value("1")),
        (Some(OperationType::Modify), value("1"), value("2")),
        (Some(OperationType::Remove), value("2"), None),
    ];
    assert_eq!(told, wanted);

    let bad = streams.get_records().shard_iterator("nothing like it");
    rejected(
        bad.send().await,
        "ValidationException",
        "Invalid ShardIterator",
    );
    let other = streams.describe_stream().stream_arn(format!("{arn}0"));
    let error = rejected(other.send().await, "ResourceNotFoundException", "");
    assert!(error.into_service_error().is_resource_not_found_exception());
}
