//! Items: every type, returned values, conditions and their typed errors, capacity.

use aws_sdk_dynamodb::operation::RequestId;
use aws_sdk_dynamodb::operation::put_item::PutItemError;
use aws_sdk_dynamodb::operation::update_item::UpdateItemError;
use aws_sdk_dynamodb::primitives::Blob;
use aws_sdk_dynamodb::types::{
    AttributeValue, ReturnConsumedCapacity, ReturnValue, ReturnValuesOnConditionCheckFailure,
};

use crate::support::{client, get, item, key, n, put, rejected, s, table, with};

#[tokio::test]
async fn values_of_every_type_come_back_as_they_went() {
    let client = client();
    let table = table(&client, "values").await;
    let all = with(
        key("a", 1),
        [
            ("s", s("text \"quoted\" \u{1f980}")),
            ("n", n("-1.5")),
            ("b", AttributeValue::B(Blob::new([0, 255]))),
            ("bool", AttributeValue::Bool(false)),
            ("null", AttributeValue::Null(true)),
            ("m", AttributeValue::M(item([("in", s(""))]))),
            ("l", AttributeValue::L(vec![n(1), s("x")])),
            ("ss", AttributeValue::Ss(vec!["a".into(), "b".into()])),
            ("ns", AttributeValue::Ns(vec!["1".into(), "2".into()])),
            (
                "bs",
                AttributeValue::Bs(vec![Blob::new([1]), Blob::new([2])]),
            ),
        ],
    );
    put(&client, &table, all.clone()).await;
    assert_eq!(get(&client, &table, key("a", 1)).await, Some(all));
    assert_eq!(get(&client, &table, key("a", 2)).await, None);
    let part = client
        .get_item()
        .table_name(&table)
        .set_key(Some(key("a", 1)));
    let part = part.projection_expression("m.#in, l[1]");
    let part = part.expression_attribute_names("#in", "in");
    let part = part.send().await.expect("answered").item.expect("there");
    let inner = AttributeValue::M(item([("in", s(""))]));
    let wanted = item([("m", inner), ("l", AttributeValue::L(vec![s("x")]))]);
    assert_eq!(part, wanted);
}

#[tokio::test]
async fn old_and_new_values_are_returned() {
    let client = client();
    let table = table(&client, "returned").await;
    let old = with(key("a", 1), [("v", n(1)), ("w", s("x"))]);
    put(&client, &table, old.clone()).await;
    for (values, wanted) in [
        (ReturnValue::None, None),
        (
            ReturnValue::AllOld,
            Some(with(key("a", 1), [("v", n(2)), ("w", s("x"))])),
        ),
        (ReturnValue::UpdatedOld, Some(item([("v", n(3))]))),
        (ReturnValue::UpdatedNew, Some(item([("v", n(5))]))),
        (
            ReturnValue::AllNew,
            Some(with(key("a", 1), [("v", n(6)), ("w", s("x"))])),
        ),
    ] {
        let update = client
            .update_item()
            .table_name(&table)
            .set_key(Some(key("a", 1)));
        let update = update.update_expression("ADD v :one");
        let update = update.expression_attribute_values(":one", n(1));
        let answer = update.return_values(values.clone()).send().await;
        assert_eq!(answer.expect("updated").attributes, wanted, "{values:?}");
    }
    let delete = client
        .delete_item()
        .table_name(&table)
        .set_key(Some(key("a", 1)));
    let deleted = delete.return_values(ReturnValue::AllOld).send().await;
    let wanted = with(key("a", 1), [("v", n(6)), ("w", s("x"))]);
    assert_eq!(deleted.expect("deleted").attributes, Some(wanted));
    assert_eq!(get(&client, &table, key("a", 1)).await, None);
}

#[tokio::test]
async fn a_failed_condition_is_an_error_of_its_own_with_the_item() {
    let client = client();
    let table = table(&client, "conditions").await;
    let there = with(key("a", 1), [("v", n(1))]);
    put(&client, &table, there.clone()).await;
    let failed = client
        .put_item()
        .table_name(&table)
        .set_item(Some(key("a", 1)))
        .condition_expression("attribute_not_exists(p)")
        .return_values_on_condition_check_failure(ReturnValuesOnConditionCheckFailure::AllOld)
        .send()
        .await;
    let name = "ConditionalCheckFailedException";
    let error = rejected(failed, name, "The conditional request failed");
    let response = error.raw_response().expect("an answer");
    assert_eq!(response.status().as_u16(), 400);
    assert!(error.request_id().is_some_and(|id| !id.is_empty()));
    match error.into_service_error() {
        PutItemError::ConditionalCheckFailedException(failed) => {
            assert_eq!(failed.item, Some(there.clone()));
        }
        other => panic!("{other:?}"),
    }
    let failed = client
        .update_item()
        .table_name(&table)
        .set_key(Some(key("a", 1)))
        .update_expression("SET v = :two")
        .condition_expression("v = :two")
        .expression_attribute_values(":two", n(2))
        .send()
        .await;
    match rejected(failed, name, "").into_service_error() {
        UpdateItemError::ConditionalCheckFailedException(failed) => assert_eq!(failed.item, None),
        other => panic!("{other:?}"),
    }
    assert_eq!(get(&client, &table, key("a", 1)).await, Some(there));
    let nowhere = client.get_item().table_name("nowhere");
    let nowhere = nowhere.set_key(Some(key("a", 1))).send().await;
    let error = rejected(nowhere, "ResourceNotFoundException", "not found");
    assert!(error.into_service_error().is_resource_not_found_exception());
}

#[tokio::test]
async fn answers_tell_their_request_and_capacity() {
    let client = client();
    let table = table(&client, "capacity").await;
    let put = client
        .put_item()
        .table_name(&table)
        .set_item(Some(key("a", 1)))
        .return_consumed_capacity(ReturnConsumedCapacity::Total);
    let answer = put.send().await.expect("put");
    assert!(answer.request_id().is_some_and(|id| !id.is_empty()));
    let used = answer.consumed_capacity.expect("asked for");
    assert_eq!(
        (used.table_name(), used.capacity_units()),
        (Some(&*table), Some(1.0))
    );
    for (consistent, units) in [(false, 0.5), (true, 1.0)] {
        let get = client
            .get_item()
            .table_name(&table)
            .set_key(Some(key("a", 1)))
            .consistent_read(consistent)
            .return_consumed_capacity(ReturnConsumedCapacity::Indexes);
        let used = get.send().await.expect("got").consumed_capacity;
        let used = used.expect("asked for");
        assert_eq!(used.capacity_units(), Some(units));
        assert_eq!(
            used.table().and_then(|table| table.capacity_units()),
            Some(units)
        );
    }
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let client = client();
    let table = table(&client, "invalid").await;
    let no_range = client.put_item().table_name(&table).item("p", s("a"));
    rejected(
        no_range.send().await,
        "ValidationException",
        "Missing the key r in the item",
    );
    for (expression, message) in [
        (
            "SET #unknown = :v",
            "An expression attribute name used in the document path is not defined; attribute name: #unknown",
        ),
        (
            "SET v = :none",
            "An expression attribute value used in expression is not defined; attribute value: :none",
        ),
        (
            "SET p = :v",
            "Cannot update attribute p. This attribute is part of the key",
        ),
        (
            "SET size = :v",
            "Attribute name is a reserved keyword; reserved keyword: size",
        ),
        ("SET", "Syntax error"),
    ] {
        let update = client
            .update_item()
            .table_name(&table)
            .set_key(Some(key("a", 1)))
            .update_expression(expression)
            .expression_attribute_values(":v", n(1));
        rejected(update.send().await, "ValidationException", message);
    }
    assert_eq!(get(&client, &table, key("a", 1)).await, None);
}
