//! The operator's table requests, which use the DynamoDB API on the tables that clients see.

use kv_node::admin::Control;
use kv_proto::admin::{ControlTableRequest, TableOperation};
use kv_proto::kv::GetRequest;
use serde_json::{Value, json};

use crate::support::{Server, key};

pub const ACCOUNT: &str = "000000000000";

fn request(account: &str, operation: TableOperation, body: &Value) -> ControlTableRequest {
    ControlTableRequest {
        account: account.into(),
        operation: operation.into(),
        body: body.to_string().into_bytes().into(),
    }
}

pub async fn control_table(
    server: &Server,
    account: &str,
    operation: TableOperation,
    body: &Value,
) -> (u32, Value) {
    let request = request(account, operation, body);
    let reply = server.control.control_table(request).await;
    let reply = reply.expect("a response");
    // Some operations, such as `TagResource`, respond with an empty body.
    let body = match &*reply.body {
        [] => Value::Null,
        body => serde_json::from_slice(body).expect("JSON"),
    };
    (reply.status, body)
}

pub async fn wait_active(server: &Server, name: &Value) -> Value {
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    loop {
        let (status, found) =
            control_table(server, ACCOUNT, TableOperation::DescribeTable, name).await;
        if status == 200 && found["Table"]["TableStatus"] == "ACTIVE" {
            return found["Table"].clone();
        }
        assert!(tokio::time::Instant::now() < deadline, "{found}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operator_and_clients_see_the_same_tables() {
    let mut server = Server::start(&[]).await;
    let found = wait_active(&server, &json!({"TableName": "hash"})).await;
    assert_eq!(
        found["TableArn"],
        "arn:aws:dynamodb:us-east-1:000000000000:table/hash"
    );
    let tag = json!({"Key": "ringkv.dev/kvtable", "Value": "uid-1"});
    let new = json!({
        "TableName": "orders",
        "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}],
        "BillingMode": "PAY_PER_REQUEST",
        "DeletionProtectionEnabled": false,
        "Tags": [tag],
    });
    let (status, _) = control_table(&server, ACCOUNT, TableOperation::CreateTable, &new).await;
    assert_eq!(status, 200);
    let (status, again) = control_table(&server, ACCOUNT, TableOperation::CreateTable, &new).await;
    assert_eq!(status, 400);
    let kind = again["__type"].as_str().unwrap_or_default();
    assert!(kind.ends_with("#ResourceInUseException"), "{again}");
    let name = json!({"TableName": "orders"});
    let created = wait_active(&server, &name).await;
    let arn = json!({"ResourceArn": created["TableArn"]});
    let (status, tagged) =
        control_table(&server, ACCOUNT, TableOperation::ListTagsOfResource, &arn).await;
    assert_eq!((status, &tagged["Tags"][0]), (200, &tag));
    let read = GetRequest {
        table: "orders".into(),
        key: Some(key("k")),
        ..Default::default()
    };
    server.kv.get(read).await.expect("a client sees it");

    let (status, elsewhere) = control_table(
        &server,
        "123456789012",
        TableOperation::DescribeTable,
        &name,
    )
    .await;
    assert_eq!(status, 400);
    let kind = elsewhere["__type"].as_str().unwrap_or_default();
    assert!(kind.ends_with("#ResourceNotFoundException"), "{elsewhere}");
    let (status, _) = control_table(&server, ACCOUNT, TableOperation::DeleteTable, &name).await;
    assert_eq!(status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_denies_everything_does_not_lock_the_operator_out() {
    let server = Server::start(&[]).await;
    let name = json!({"TableName": "hash"});
    let arn = wait_active(&server, &name).await["TableArn"].clone();
    let deny = json!({"Effect": "Deny", "Principal": "*", "Action": "dynamodb:*", "Resource": arn});
    let policy = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
    let put =
        json!({"ResourceArn": arn, "Policy": policy, "ConfirmRemoveSelfResourceAccess": true});
    let (status, reply) =
        control_table(&server, ACCOUNT, TableOperation::PutResourcePolicy, &put).await;
    assert_eq!(status, 200, "{reply}");

    wait_active(&server, &name).await;
    let tag = json!({"ResourceArn": arn, "Tags": [{"Key": "team", "Value": "rides"}]});
    let (status, reply) = control_table(&server, ACCOUNT, TableOperation::TagResource, &tag).await;
    assert_eq!(status, 200, "{reply}");
}
