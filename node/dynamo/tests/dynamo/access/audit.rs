//! The lines of the audit log.

use std::io;
use std::sync::Once;

use kv_access::Role;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{Fixture, arn, user};

/// The log of all tests in this process.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOG.lock().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn capture_log() {
    static ONCE: Once = Once::new();
    let format = tracing_subscriber::fmt().json().flatten_event(true);
    ONCE.call_once(|| format.with_writer(|| Writer).init());
}

/// Returns the lines about one access key ID.
fn lines(key_id: &str) -> Vec<Value> {
    let text = String::from_utf8(LOG.lock().clone()).expect("UTF-8");
    let lines = text.lines().map(serde_json::from_str::<Value>);
    let lines = lines.map(|line| line.expect("JSON"));
    lines.filter(|line| line["key_id"] == key_id).collect()
}

#[tokio::test]
async fn records_management_operations_and_denials_but_no_item_requests() {
    capture_log();
    let fixture = Fixture::start().await;
    let id = "AUDITED";
    fixture.set_users(vec![user(id, Role::Admin, Some(&["hash"]))]);
    fixture.ok(id, "Scan", &json!({"TableName": "hash"})).await;
    let tags = json!([{"Key": "k", "Value": "v"}]);
    let tag = json!({"ResourceArn": arn("hash"), "Tags": tags, "TableName": "decoy"});
    fixture.ok(id, "TagResource", &tag).await;
    let foreign = json!({"TableName": "foreign"});
    fixture.denied(id, "DeleteTable", &foreign).await;
    let batch = json!({"Statements": [{"Statement": "DELETE FROM \"foreign\" WHERE a = 'x'"}]});
    fixture.ok(id, "BatchExecuteStatement", &batch).await;
    fixture.set_users(vec![user("OTHER", Role::Admin, None)]);
    fixture.call(id, "Scan", &foreign).await;

    let lines = lines(id);
    let found = lines.iter().map(|line| {
        assert_eq!(line["event"], "audit");
        let client = line["client"].as_str().expect("an address");
        assert!(client.starts_with("127.0.0.1:"), "{client}");
        ["reason", "operation", "outcome", "user", "resource"].map(|name| line[name].clone())
    });
    let expected = json!([
        [
            "management",
            "TagResource",
            "Success",
            "audited",
            arn("hash")
        ],
        [
            "denied",
            "DeleteTable",
            "AccessDeniedException",
            "audited",
            "foreign"
        ],
        [
            "denied",
            "BatchExecuteStatement",
            "Success",
            "audited",
            "foreign"
        ],
        [
            "unauthenticated",
            "Scan",
            "UnrecognizedClientException",
            null,
            null
        ],
    ]);
    assert_eq!(json!(found.collect::<Vec<_>>()), expected);
}

#[tokio::test]
async fn summarizes_a_flood_of_denials() {
    capture_log();
    let fixture = Fixture::start().await;
    fixture.set_users(vec![user("FLOOD", Role::ReadOnly, None)]);
    let put = json!({"TableName": "hash"});
    for _ in 0..25 {
        fixture.denied("FLOOD", "PutItem", &put).await;
    }
    fixture.access.audit.flush();
    let lines = lines("FLOOD");
    assert_eq!(lines.len(), 11);
    assert_eq!(lines[0]["resource"], "hash");
    assert_eq!(lines[10]["event"], "audit_suppressed");
    assert_eq!(lines[10]["count"], 15);
}
