//! Access keys on the gRPC API.

use jiff::Timestamp;
use kv_access::Role;
use kv_access::audit::Reason;
use kv_proto::kv::kv_client::KvClient;
use kv_proto::kv::{Item, PutRequest, ScanRequest, Value, value};
use prost::Message;
use serde_json::json;
use tokio_util::sync::DropGuard;
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::{Fixture, user};
use crate::auth::GOOD;
use crate::connections::{channel, start_grpc};

fn signed<M: Message>(id: &str, method: &str, message: M) -> Request<M> {
    let seconds = Timestamp::now().as_second().unsigned_abs();
    let bytes = message.encode_to_vec();
    let signature = kv_grpc::authorization(id, GOOD.secret, method, seconds, &bytes);
    let mut request = Request::new(message);
    let signature = signature.parse().expect("ASCII");
    request.metadata_mut().insert("authorization", signature);
    request
}

fn put(table: &str) -> PutRequest {
    let value = Value {
        kind: Some(value::Kind::S("x".into())),
    };
    PutRequest {
        table: table.into(),
        item: Some(Item {
            attributes: [("a".to_owned(), value)].into(),
        }),
        ..PutRequest::default()
    }
}

async fn connect(fixture: &Fixture, window: Option<u32>) -> (KvClient<Channel>, DropGuard) {
    let config = kv_grpc::Config {
        access: fixture.access.clone(),
        ..kv_grpc::Config::default()
    };
    let (address, stop) = start_grpc(&fixture.server, config).await;
    (KvClient::new(channel(&address, window).await), stop)
}

#[tokio::test]
async fn enforces_roles_and_table_limits() {
    let fixture = Fixture::start().await;
    let (mut kv, _stop) = connect(&fixture, None).await;
    for (id, table, expected) in [
        ("WRITER", "foreign", None),
        ("TENANT", "hash", None),
        ("TENANT", "foreign", Some(Code::PermissionDenied)),
        ("READER", "hash", Some(Code::PermissionDenied)),
        ("UNKNOWN", "hash", Some(Code::Unauthenticated)),
    ] {
        let result = kv.put(signed(id, "Put", put(table))).await;
        assert_eq!(result.err().map(|status| status.code()), expected, "{id}");
    }
    let audit = &fixture.access.audit;
    assert_eq!(audit.count(Reason::Denied), 2);
    assert_eq!(audit.count(Reason::Unauthenticated), 1);
}

#[tokio::test]
async fn a_scan_ends_when_its_key_is_revoked() {
    let fixture = Fixture::start().await;
    // This is far more than the buffers between the server and the client hold.
    for key in 0..30 {
        let item = json!({"a": {"S": key.to_string()}, "x": {"S": "x".repeat(350_000)}});
        let put = json!({"TableName": "hash", "Item": item});
        fixture.ok("ADMIN", "PutItem", &put).await;
    }
    let (mut kv, _stop) = connect(&fixture, Some(65_535)).await;
    let scan = ScanRequest {
        table: "hash".into(),
        ..ScanRequest::default()
    };
    let pages = kv.scan(signed("READER", "Scan", scan)).await;
    let mut pages = pages.expect("accepted").into_inner();
    pages.message().await.expect("allowed").expect("a page");
    fixture.set_users(vec![user("ADMIN", Role::Admin, None)]);
    let status = loop {
        match pages.message().await {
            Ok(page) => assert!(page.is_some(), "the scan reached the end of the table"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::Unauthenticated, "{status:?}");
}
