//! Runs the conformance suite against the model of the API server.
//! `tests/kubernetes/test_api_server_model.py` runs it against a real one.

use std::sync::Arc;

use kv_operator_sim::api::{NoFaults, Server, Store};
use kv_operator_sim::suite::{self, TestNamespace};

#[tokio::test(start_paused = true)]
async fn the_model_passes_the_suite() {
    let server = Server::default();
    let client = server.client(Arc::new(NoFaults));
    // Create some history and compact it, so that version 1 is too old to watch.
    server.change(|store| {
        let key = kv_operator_sim::api::Key {
            kind: &kv_operator_sim::api::kinds::CONFIG_MAP,
            namespace: "elsewhere".to_owned(),
            name: "past".to_owned(),
        };
        for count in 0..3 {
            let writer = kv_operator_sim::api::Writer {
                manager: "past".to_owned(),
                subresource: String::new(),
            };
            let value = serde_json::json!({"data": {"count": count.to_string()}});
            store.apply(&key, value, &writer, true).expect("applied");
        }
    });
    server.change(Store::compact);
    let target = TestNamespace::new(client, "there");
    let passed = suite::all(&target)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(passed.len(), 14, "{passed:?}");
    suite::watch_rejects_a_compacted_version(&target)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}
