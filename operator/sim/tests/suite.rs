//! The model of the API server does what the real one does: `tests/kubernetes/test_server_suite.py` asks that.

use std::sync::Arc;

use kv_operator_sim::api::{Open, Server, Store};
use kv_operator_sim::suite::{self, Place};

#[tokio::test(start_paused = true)]
async fn the_model_passes_the_suite() {
    let server = Server::default();
    let client = server.client(Arc::new(Open));
    // A real one has a past, too.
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
    let place = Place::new(client, "there");
    let passed = suite::all(&place)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(passed.len(), 14, "{passed:?}");
    suite::a_watch_from_too_long_ago_is_refused(&place)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}
