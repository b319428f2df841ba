//! Siblings, contexts and quorums of a leaderless table with one replica.

use bytes::Bytes;
use kv_access::Role;
use kv_access::config::User;
use kv_proto::admin::TableOperation;
use kv_proto::kv::*;
use tonic::{Code, Request, Status};

use crate::support::{Server, item, key, strong, text};
use crate::tables::{ACCOUNT, control_table, wait_active};
use crate::{now, with_authorization};

async fn start() -> Server {
    start_for(Vec::new()).await
}

async fn start_for(users: Vec<User>) -> Server {
    let server = Server::start_for(users).await;
    let new = serde_json::json!({
        "TableName": "carts",
        "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}],
        "BillingMode": "PAY_PER_REQUEST",
        "Tags": [
            {"Key": "ringkv:replication", "Value": "leaderless"},
            {"Key": "ringkv:n", "Value": "1"},
        ],
    });
    let (status, body) = control_table(&server, ACCOUNT, TableOperation::CreateTable, &new).await;
    assert_eq!(status, 200, "{body}");
    wait_active(&server, &serde_json::json!({"TableName": "carts"})).await;
    server
}

fn cart(value: &str) -> Option<Item> {
    Some(item(&[("a", text("k")), ("v", text(value))]))
}

fn put_request(value: &str, context: &Bytes) -> PutRequest {
    PutRequest {
        table: "carts".into(),
        item: cart(value),
        context: context.clone(),
        ..Default::default()
    }
}

/// Returns the context of the response.
async fn put(server: &mut Server, request: PutRequest) -> Result<Bytes, Status> {
    Ok(server.kv.put(request).await?.into_inner().context)
}

async fn get(server: &mut Server) -> GetResponse {
    let request = GetRequest {
        table: "carts".into(),
        key: Some(key("k")),
        ..Default::default()
    };
    server.kv.get(request).await.expect("got").into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_context_replaces_exactly_the_siblings_that_it_has_seen() {
    let server = &mut start().await;
    let first = put(server, put_request("first", &Bytes::new())).await;
    let first = first.expect("put");
    let left = put(server, put_request("left", &first)).await;
    assert!(!left.expect("put").is_empty());
    let delete = DeleteRequest {
        table: "carts".into(),
        key: Some(key("k")),
        context: first.clone(),
        ..Default::default()
    };
    server.kv.delete(delete).await.expect("deleted");
    let right = put(server, put_request("right", &first)).await;
    assert!(right.expect("put").is_empty(), "there are other siblings");

    let got = get(server).await;
    let siblings: Vec<Option<Item>> = got.siblings.into_iter().map(|it| it.item).collect();
    assert_eq!(siblings, [cart("right"), None, cart("left")]);
    assert_eq!(got.item, cart("right"));

    let merged = put(server, put_request("merged", &got.context)).await;
    merged.expect("put");
    let got = get(server).await;
    assert_eq!((got.item, got.siblings), (cart("merged"), Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sibling_limit_rejects_a_write_and_drops_nothing() {
    let server = &mut start().await;
    let stale = get(server).await.context;
    for n in 0..16 {
        let written = put(server, put_request(&n.to_string(), &stale)).await;
        written.expect("below the limit");
    }
    let error = put(server, put_request("one more", &stale)).await;
    assert!(error.expect_err("at the limit").message().contains("16"));
    let got = get(server).await;
    assert_eq!(got.siblings.len(), 16);
    let merged = put(server, put_request("merged", &got.context)).await;
    merged.expect("a merge is always possible");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn capacity_includes_siblings_and_replaced_versions() {
    let server = &mut start().await;
    let stale = get(server).await.context;
    for _ in 0..2 {
        let written = put(server, put_request(&"x".repeat(8000), &stale)).await;
        written.expect("put");
    }
    let read = GetRequest {
        table: "carts".into(),
        key: Some(key("k")),
        return_consumed: true,
        ..Default::default()
    };
    let got = server.kv.get(read).await.expect("got").into_inner();
    // 16 KB cost half a unit per 4 KB.
    assert_eq!(got.consumed.expect("it was requested").units, 2.0);
    let delete = DeleteRequest {
        table: "carts".into(),
        key: Some(key("k")),
        context: got.context,
        return_consumed: true,
        ..Default::default()
    };
    let deleted = server.kv.delete(delete).await.expect("deleted");
    let consumed = deleted.into_inner().consumed;
    assert_eq!(consumed.expect("it was requested").units, 8.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_what_the_table_cannot_honor() {
    let server = &mut start().await;
    let plain = || put_request("v", &Bytes::new());
    let level = consistency::Level::Quorum(Quorum { r: 0, w: 2 });
    let with_level = |consistency| PutRequest {
        consistency: Some(consistency),
        ..plain()
    };
    let conditional = PutRequest {
        condition: "attribute_not_exists(a)".into(),
        ..plain()
    };
    let cases = [
        (with_level(strong()), "strong consistency"),
        (with_level(Consistency { level: Some(level) }), "carts"),
        (conditional, "conditions"),
        (put_request("v", &vec![7; 40].into()), "context"),
    ];
    for (request, text) in cases {
        let error = put(server, request).await.expect_err(text);
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        assert!(error.message().contains(text), "{error}");
    }
    assert_eq!(get(server).await.item, None);
}

fn signed<M: prost::Message>(id: &str, method: &str, message: M) -> Request<M> {
    let value = kv_grpc::authorization(id, "s3cret", method, now(), &message.encode_to_vec());
    with_authorization(message, &value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_with_contexts_obey_roles_and_table_limits() {
    let user = |id: &str, role, table: &str| User {
        role,
        tables: Some(vec![table.to_owned()]),
        ..User::admin(id, "s3cret", ACCOUNT)
    };
    let users = vec![
        user("writer", Role::ReadWrite, "carts"),
        user("reader", Role::ReadOnly, "carts"),
        user("stranger", Role::Admin, "others"),
    ];
    let mut server = start_for(users).await;
    let first = signed("writer", "Put", put_request("first", &Bytes::new()));
    let context = server
        .kv
        .put(first)
        .await
        .expect("put")
        .into_inner()
        .context;
    for id in ["reader", "stranger"] {
        let denied = server
            .kv
            .put(signed(id, "Put", put_request(id, &context)))
            .await;
        assert_eq!(denied.expect_err(id).code(), Code::PermissionDenied);
    }
    let read = GetRequest {
        table: "carts".into(),
        key: Some(key("k")),
        ..Default::default()
    };
    let denied = server.kv.get(signed("stranger", "Get", read.clone())).await;
    assert_eq!(denied.expect_err("denied").code(), Code::PermissionDenied);
    let got = server.kv.get(signed("reader", "Get", read)).await;
    assert_eq!(got.expect("got").into_inner().item, cart("first"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_the_name_of_the_operator_obeys_policies() {
    let mut server = start_for(vec![User::admin("kv-operator", "s3cret", ACCOUNT)]).await;
    let request = || signed("kv-operator", "Put", put_request("a", &Bytes::new()));
    server.kv.put(request()).await.expect("put");
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/carts";
    let deny = serde_json::json!({"Effect": "Deny", "Principal": "*", "Action": "dynamodb:PutItem", "Resource": arn});
    let policy = serde_json::json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
    let body = serde_json::json!({"ResourceArn": arn, "Policy": policy});
    let (status, reply) =
        control_table(&server, ACCOUNT, TableOperation::PutResourcePolicy, &body).await;
    assert_eq!(status, 200, "{reply}");
    let denied = server.kv.put(request()).await;
    assert_eq!(denied.expect_err("denied").code(), Code::PermissionDenied);
}
