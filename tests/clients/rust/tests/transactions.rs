//! Transactions: all or nothing, with typed reasons.

use aws_sdk_dynamodb::operation::transact_write_items::TransactWriteItemsError;
use aws_sdk_dynamodb::types::{
    ConditionCheck, Delete, Get, Put, ReturnValuesOnConditionCheckFailure, TransactGetItem,
    TransactWriteItem, Update,
};

use crate::support::{Item, client, get, item, key, n, put, rejected, table, with};

fn put_action(table: &str, item: Item) -> TransactWriteItem {
    let put = Put::builder().table_name(table).set_item(Some(item));
    let put = put.build().expect("whole");
    TransactWriteItem::builder().put(put).build()
}

fn add(table: &str, key: Item, amount: i32) -> TransactWriteItem {
    let update = Update::builder()
        .table_name(table)
        .set_key(Some(key))
        .update_expression("ADD v :v")
        .expression_attribute_values(":v", n(amount));
    let update = update.build().expect("whole");
    TransactWriteItem::builder().update(update).build()
}

/// A transaction with all four kinds of action. Its check holds if `v` has the expected value.
fn actions(table: &str, expected: i32) -> Vec<TransactWriteItem> {
    let check = ConditionCheck::builder()
        .table_name(table)
        .set_key(Some(key("check", 1)))
        .condition_expression("v = :v")
        .expression_attribute_values(":v", n(expected))
        .return_values_on_condition_check_failure(ReturnValuesOnConditionCheckFailure::AllOld);
    let check = check.build().expect("whole");
    let delete = Delete::builder()
        .table_name(table)
        .set_key(Some(key("gone", 1)))
        .condition_expression("attribute_exists(p)");
    let delete = delete.build().expect("whole");
    vec![
        TransactWriteItem::builder().condition_check(check).build(),
        put_action(table, key("put", 1)),
        add(table, key("update", 1), 1),
        TransactWriteItem::builder().delete(delete).build(),
    ]
}

#[tokio::test]
async fn transactions_write_all_or_nothing_and_say_why() {
    let client = client();
    let table = table(&client, "transactions").await;
    let there = with(key("check", 1), [("v", n(1))]);
    put(&client, &table, there.clone()).await;
    put(&client, &table, key("gone", 1)).await;
    let write = |expected| {
        let actions = Some(actions(&table, expected));
        let write = client.transact_write_items();
        write.set_transact_items(actions).send()
    };
    let error = rejected(
        write(2).await,
        "TransactionCanceledException",
        "[ConditionalCheckFailed, None, None, None]",
    );
    let TransactWriteItemsError::TransactionCanceledException(canceled) =
        error.into_service_error()
    else {
        panic!("another error");
    };
    let reasons = canceled.cancellation_reasons();
    assert_eq!(reasons.len(), 4);
    assert_eq!(reasons[0].code(), Some("ConditionalCheckFailed"));
    let message = "The conditional request failed";
    assert_eq!(reasons[0].message(), Some(message));
    assert_eq!(reasons[0].item(), Some(&there));
    assert_eq!(reasons[1].code(), Some("None"));
    assert_eq!(reasons[1].message(), None);
    assert_eq!(get(&client, &table, key("put", 1)).await, None);

    write(1).await.expect("written");
    let read = |key: Item, projection: Option<&str>| {
        let get = Get::builder().table_name(&table).set_key(Some(key));
        let get = get.set_projection_expression(projection.map(str::to_owned));
        let get = get.build().expect("whole");
        TransactGetItem::builder().get(get).build()
    };
    let gets = client
        .transact_get_items()
        .transact_items(read(key("put", 1), None))
        .transact_items(read(key("gone", 1), None))
        .transact_items(read(key("update", 1), Some("v")));
    let found = gets.send().await.expect("read");
    let found: Vec<Item> = found
        .responses()
        .iter()
        .map(|one| one.item().cloned().unwrap_or_default())
        .collect();
    assert_eq!(found, [key("put", 1), item([]), item([("v", n(1))])]);
}

#[tokio::test]
async fn a_token_makes_a_transaction_once() {
    let client = client();
    let table = table(&client, "tokens").await;
    let write = |amount| {
        let write = client
            .transact_write_items()
            .client_request_token("token-1");
        let write = write.transact_items(add(&table, key("a", 1), amount));
        write.send()
    };
    for _ in 0..3 {
        write(1).await.expect("written");
    }
    let found = get(&client, &table, key("a", 1)).await.expect("there");
    assert_eq!(found["v"], n(1));
    let other = write(2).await;
    let error = rejected(other, "IdempotentParameterMismatchException", "");
    let error = error.into_service_error();
    assert!(error.is_idempotent_parameter_mismatch_exception());
}

#[tokio::test]
async fn invalid_transactions_are_rejected() {
    let client = client();
    let table = table(&client, "rejected-transactions").await;
    let one = || put_action(&table, key("a", 1));
    let many: Vec<TransactWriteItem> = (0..101).map(|r| put_action(&table, key("a", r))).collect();
    for (actions, message) in [
        (
            vec![one(), one()],
            "Transaction request cannot include multiple operations on one item",
        ),
        (many, "Member must have length less than or equal to 100"),
    ] {
        let write = client.transact_write_items();
        let write = write.set_transact_items(Some(actions));
        rejected(write.send().await, "ValidationException", message);
    }
    assert_eq!(get(&client, &table, key("a", 1)).await, None);
}
