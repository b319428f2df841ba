//! Tests of `KvAccessKey`s, and of the Secrets that a spec names.

use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kv_access::Config;
use kv_crd::access::{ALLOW_USE, KEYS_MAX};
use kv_operator_core::platform::access::LEDGER_NAME;
use kv_operator_sim::api::kinds;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Fixture, NAMESPACE, key};

const SOON: Duration = Duration::from_secs(3);

impl Fixture {
    fn entry(&self, secret: &str, entry: &str) -> Option<String> {
        let found = self.server.store().get(&key(&kinds::SECRET, secret))?;
        let secret: Secret = serde_json::from_value((*found).clone()).expect("a Secret");
        String::from_utf8(secret.data?.remove(entry)?.0).ok()
    }

    fn config(&self) -> Config {
        let json = self.entry("rides-access-config", "access.json");
        serde_json::from_str(&json.expect("written")).expect("JSON")
    }

    /// Returns the IDs that the nodes accept for a declared key.
    fn accepted(&self, name: &str) -> Vec<String> {
        let users = self.config().users.into_iter();
        let pairs = users
            .filter(|user| user.name == name)
            .flat_map(|user| user.keys);
        pairs.map(|pair| pair.id).collect()
    }

    fn declare(&self, name: &str, mut spec: Value) {
        spec["clusterName"] = "rides".into();
        spec["role"] = "ReadOnly".into();
        self.put(&kinds::ACCESS_KEY, name, json!({"spec": spec}));
    }

    fn reason(&self, name: &str) -> Value {
        let found = self.server.store().get(&key(&kinds::ACCESS_KEY, name));
        found.expect("present")["status"]["conditions"][0]["reason"].clone()
    }

    pub(super) fn remove(&self, kind: &'static kinds::Kind, name: &str) {
        let key = key(kind, name);
        let deleted = (self.server).change(|store| store.delete(&key, &Value::Null, None));
        deleted.expect("deleted");
    }
}

fn secret_with_keys() -> Value {
    let text = ByteString(b"private".to_vec());
    json!({"data": {"AWS_ACCESS_KEY_ID": text, "AWS_SECRET_ACCESS_KEY": text}})
}

#[tokio::test(start_paused = true)]
async fn a_key_is_created_rotated_and_revoked_within_seconds() {
    let mut fixture = Fixture::start();
    fixture.declare("app", json!({}));
    sleep(SOON).await;
    assert_eq!(fixture.reason("app"), "ClusterMissing");
    fixture.apply("rides", &json!({"nodes": 1, "clientTls": {}}));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.reason("app"), "KeyPending", "no node runs");
    let id = |fixture: &Fixture| fixture.entry("app", "AWS_ACCESS_KEY_ID").expect("written");
    let first = id(&fixture);
    assert_eq!(fixture.accepted("app"), [first.as_str()]);
    let url = fixture.entry("app", "AWS_ENDPOINT_URL_DYNAMODB");
    assert_eq!(url.as_deref(), Some("https://rides.there.svc:8000"));
    assert!(fixture.entry("rides-client-ca", "ca.crt").is_some());

    fixture.remove(&kinds::SECRET, "rides-access-config");
    fixture.restart();
    sleep(SOON).await;
    assert_eq!(fixture.accepted("app"), [first.as_str()], "it is recovered");

    fixture.counter.take_written();
    fixture.declare("app", json!({"rotatedAt": "now"}));
    sleep(SOON).await;
    assert_eq!(fixture.accepted("app"), [id(&fixture), first]);
    fixture.remove(&kinds::ACCESS_KEY, "app");
    sleep(SOON).await;
    assert_eq!(fixture.accepted("app"), Vec::<String>::new());
    assert!(!fixture.counter.take_written().contains("statefulsets"));
}

#[tokio::test(start_paused = true)]
async fn a_key_neither_overwrites_a_secret_nor_displaces_another_key() {
    let fixture = Fixture::start();
    fixture.put(&kinds::SECRET, "theirs", secret_with_keys());
    fixture.apply("rides", &json!({"nodes": 1}));
    sleep(SOON).await;
    let taken = ["theirs", "rides-identity", "rides-credentials"];
    let data = || {
        let store = fixture.server.store();
        taken.map(|name| store.get(&key(&kinds::SECRET, name)).expect("present")["data"].clone())
    };
    let before = data();
    for index in 0..KEYS_MAX {
        let spec = json!({"secretName": taken[index % taken.len()]});
        fixture.declare(&format!("key-{index}"), spec);
    }
    sleep(SOON).await;
    fixture.declare("another", json!({}));
    sleep(Duration::from_secs(20)).await;
    for name in ["key-0", "key-1", "key-2", "another"] {
        assert_eq!(fixture.reason(name), "KeyRejected", "{name}");
    }
    let ready = fixture.condition(&kinds::ACCESS_KEY, "key-1", "Ready");
    let message = ready["message"].as_str().expect("a message");
    assert!(message.contains("destroys its contents"), "{message}");
    assert_eq!(data(), before);
    assert_eq!(fixture.accepted("another"), Vec::<String>::new());
    assert!(!fixture.accepted("key-0").contains(&"private".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_secret_without_the_label_is_never_used() {
    let named = json!({"secretName": "rides-credentials"});
    for (field, value) in [
        // The name of the cluster alone selects this Secret.
        ("auth", json!({"mode": "Generated"})),
        (
            "auth",
            json!({"mode": "Secret", "secretName": "rides-credentials"}),
        ),
        ("tls", named.clone()),
        ("clientTls", named),
        (
            "pod",
            json!({"imagePullSecrets": [{"name": "rides-credentials"}]}),
        ),
        (
            "backup",
            json!({"location": {"url": "s3://b", "secretName": "rides-credentials"}}),
        ),
    ] {
        let fixture = Fixture::start();
        fixture.put(&kinds::SECRET, "rides-credentials", secret_with_keys());
        let mut spec = json!({"nodes": 1, "auth": {"mode": "None"}});
        spec[field] = value;
        fixture.apply("rides", &spec);
        sleep(Duration::from_secs(20)).await;
        let conditions = fixture.status("rides").conditions;
        let mut messages = conditions.iter().map(|condition| &condition.message);
        let is_reported = messages.any(|message| message.contains(ALLOW_USE));
        assert!(is_reported, "{spec}: {conditions:?}");
        for (secret, entry) in [
            ("rides-access-config", "access.json"),
            ("rides-backup-config", "backup.json"),
        ] {
            let copy = fixture.entry(secret, entry).unwrap_or_default();
            assert!(!copy.contains("private"), "{spec}");
        }
        let sets = fixture.server.store().list(&kinds::SET, Some(NAMESPACE));
        let mut sets = sets.iter().map(|(_, set)| set.to_string());
        assert!(!sets.any(|set| set.contains("rides-credentials")), "{spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_starts_once_its_secret_has_the_label() {
    let fixture = Fixture::start();
    let mut secret = secret_with_keys();
    fixture.put(&kinds::SECRET, "keys", secret.clone());
    let auth = json!({"mode": "Secret", "secretName": "keys"});
    fixture.apply("rides", &json!({"nodes": 1, "auth": auth}));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(fixture.entry("rides-1", "node.json"), None);
    secret["metadata"]["labels"][ALLOW_USE] = "true".into();
    fixture.put(&kinds::SECRET, "keys", secret);
    sleep(Duration::from_secs(70)).await;
    assert_eq!(fixture.accepted("private"), ["private"]);
    assert!(fixture.entry("rides-1", "node.json").is_some());
}

#[tokio::test(start_paused = true)]
async fn the_secret_of_a_key_gets_the_label_only_if_the_key_has_it() {
    let fixture = Fixture::start();
    fixture.apply("rides", &json!({"nodes": 1}));
    fixture.declare("app", json!({}));
    sleep(Duration::from_secs(60)).await;
    let label = || {
        let found = fixture.server.store().get(&key(&kinds::SECRET, "app"));
        found.expect("written")["metadata"]["labels"][ALLOW_USE].clone()
    };
    assert_eq!(label(), Value::Null);
    let spec = json!({"clusterName": "rides", "role": "ReadOnly"});
    let labelled = json!({"metadata": {"labels": {ALLOW_USE: "true"}}, "spec": spec});
    fixture.put(&kinds::ACCESS_KEY, "app", labelled);
    sleep(SOON).await;
    assert_eq!(label(), "true");
}

#[tokio::test(start_paused = true)]
async fn keys_change_during_a_pause_and_a_hibernation() {
    let fixture = Fixture::start();
    fixture.apply("rides", &json!({"nodes": 1}));
    fixture.declare("app", json!({}));
    sleep(Duration::from_secs(60)).await;
    fixture.apply("rides", &json!({"nodes": 1, "paused": true}));
    sleep(SOON).await;
    fixture.remove(&kinds::SERVICE, "rides");
    fixture.remove(&kinds::ACCESS_KEY, "app");
    fixture.declare("successor", json!({}));
    sleep(SOON).await;
    assert_eq!(fixture.accepted("app"), Vec::<String>::new());
    let published = fixture.entry("successor", "AWS_ACCESS_KEY_ID");
    assert_eq!(fixture.accepted("successor"), [published.expect("written")]);
    let service = fixture.server.store().get(&key(&kinds::SERVICE, "rides"));
    assert!(service.is_none(), "nothing else is repaired");

    fixture.apply("rides", &json!({"nodes": 1, "hibernate": true}));
    fixture.declare("new", json!({}));
    fixture.remove(&kinds::ACCESS_KEY, "successor");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.accepted("successor"), Vec::<String>::new());
    assert_eq!(fixture.reason("new"), "KeyActive");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_revoked_while_its_cluster_cannot_be_reconciled() {
    let faults: [fn(&Fixture); 3] = [
        |fixture| fixture.apply("rides", &json!({"nodes": 1, "drainSeconds": -1})),
        |fixture| fixture.remove(&kinds::SECRET, "rides-identity"),
        |fixture| {
            fixture.remove(&kinds::SECRET, "rides-identity");
            fixture.put(&kinds::SECRET, "rides-identity", secret_with_keys());
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut fixture = Fixture::start();
        fixture.apply("rides", &json!({"nodes": 1}));
        fixture.declare("app", json!({}));
        fixture.declare("kept", json!({}));
        sleep(Duration::from_secs(60)).await;
        let kept = fixture.accepted("kept");
        let set = fixture.server.store().get(&key(&kinds::SET, "rides-1"));
        let pod = set.expect("present")["spec"]["template"].clone();
        fixture.put(&kinds::POD, "rides-1-0", pod);
        fault(&fixture);
        fixture.restart();
        sleep(SOON).await;
        assert_eq!(fixture.accepted("app").len(), 1, "{number}");
        fixture.remove(&kinds::ACCESS_KEY, "app");
        sleep(SOON).await;
        assert_eq!(fixture.accepted("app"), Vec::<String>::new(), "{number}");
        assert_eq!(fixture.accepted("kept"), kept, "{number}");
    }
}

/// Returns a fixture whose key `app` is ready. No node ever runs, so that takes a hibernation.
async fn with_ready_key() -> Fixture {
    let fixture = Fixture::start();
    fixture.apply("rides", &json!({"nodes": 1}));
    sleep(Duration::from_secs(20)).await;
    fixture.apply("rides", &json!({"nodes": 1, "hibernate": true}));
    fixture.declare("app", json!({}));
    sleep(Duration::from_secs(120)).await;
    assert_eq!(fixture.reason("app"), "KeyActive");
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_key_is_not_ready_during_an_outage() {
    let fixture = with_ready_key().await;
    fixture.apply("rides", &json!({"nodes": 1}));
    sleep(Duration::from_secs(50)).await;
    assert_eq!(fixture.reason("app"), "KeyActive");
    sleep(Duration::from_secs(25)).await;
    assert_eq!(fixture.reason("app"), "ClusterNotReady");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_not_ready_while_its_cluster_cannot_be_reconciled() {
    let mut fixture = with_ready_key().await;
    let id = fixture.entry("app", "AWS_ACCESS_KEY_ID").expect("written");
    let assert_reported = |fixture: &Fixture, cause: &str| {
        let found = fixture.condition(&kinds::ACCESS_KEY, "app", "Reconciling");
        assert_eq!(found["reason"], "ClusterNotReady");
        assert!(found["message"].to_string().contains(cause), "{found}");
        let key = fixture.object(&kinds::ACCESS_KEY, "app");
        assert_eq!(key["status"]["accessKeyId"], id.as_str());
    };
    fixture.apply(
        "rides",
        &json!({"nodes": 1, "hibernate": true, "drainSeconds": -1}),
    );
    sleep(SOON).await;
    assert_reported(&fixture, "drainSeconds");

    fixture.apply("rides", &json!({"nodes": 1, "hibernate": true}));
    sleep(SOON).await;
    assert_eq!(fixture.reason("app"), "KeyActive");

    let garbage = json!({"data": {"cluster.json": ByteString(b"garbage".to_vec())}});
    fixture.merge_into((&kinds::SECRET, "rides-identity"), "", &garbage);
    fixture.restart();
    sleep(SOON).await;
    assert_reported(&fixture, "rides-identity is damaged");
}

#[tokio::test(start_paused = true)]
async fn a_recreated_key_adopts_its_orphaned_secret_and_replaces_the_revoked_pair() {
    let fixture = with_ready_key().await;
    let revoked = fixture.entry("app", "AWS_ACCESS_KEY_ID").expect("written");
    // This is the effect of `kubectl delete --cascade=orphan`.
    let orphan = json!({"metadata": {"ownerReferences": null}});
    fixture.merge_into((&kinds::SECRET, "app"), "", &orphan);
    fixture.remove(&kinds::ACCESS_KEY, "app");
    sleep(SOON).await;
    fixture.declare("app", json!({}));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.reason("app"), "KeyActive");
    let [secret, key] = [&kinds::SECRET, &kinds::ACCESS_KEY].map(|it| fixture.object(it, "app"));
    let owner = &secret["metadata"]["ownerReferences"][0];
    assert_eq!(owner["uid"], key["metadata"]["uid"]);
    let current = fixture.entry("app", "AWS_ACCESS_KEY_ID").expect("written");
    assert_ne!(current, revoked);
    assert_eq!(fixture.accepted("app"), [current]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_of_the_cluster_is_reported() {
    for (object, field, key) in [
        ((&kinds::CLUSTER, "rides"), "annotations", "operations"),
        ((&kinds::CLAIM, "data-rides-1"), "annotations", "spec-bytes"),
        ((&kinds::CLAIM, "data-rides-1"), "labels", "node-id"),
        ((&kinds::SET, "rides-1"), "labels", "node-id"),
    ] {
        let fixture = with_ready_key().await;
        let key = format!("ringkv.dev/{key}");
        fixture.merge_into(object, "", &json!({"metadata": {field: {&key: "x"}}}));
        sleep(Duration::from_secs(60)).await;
        let degraded = fixture.condition(&kinds::CLUSTER, "rides", "Degraded");
        assert!(degraded["message"].to_string().contains(&key), "{degraded}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_ledger_is_restored_from_memory_or_else_from_the_keys() {
    let mut fixture = with_ready_key().await;
    let (name, accepted) = ("rides-access-config", fixture.accepted("app"));
    let ledger = fixture.entry(name, LEDGER_NAME);
    let planted = json!({"data": {LEDGER_NAME: ByteString(b"{".to_vec())}});
    fixture.merge_into((&kinds::SECRET, name), "", &planted);
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(fixture.entry(name, LEDGER_NAME), ledger);

    fixture.merge_into((&kinds::SECRET, name), "", &planted);
    fixture.restart();
    sleep(Duration::from_secs(120)).await;
    assert!(format!("{:?}", fixture.entry(name, LEDGER_NAME)).contains("app"));
    assert_eq!(fixture.accepted("app"), accepted);
}
