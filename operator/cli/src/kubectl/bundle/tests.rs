//! Tests of `support-bundle` against a fake API server.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use hyper::{StatusCode, Uri};
use serde_json::{Value, json};

use super::*;
use crate::kubectl::tests::{error_response, text_server};

/// Stands for a secret or an item, wherever one can occur.
const PLANTED: &str = "PLANTED";

fn metadata(name: &str, labels: Value) -> Value {
    json!({
        "name": name, "labels": labels, "managedFields": [{"manager": PLANTED}],
        "annotations": {
            "kubectl.kubernetes.io/last-applied-configuration": PLANTED,
            "ringkv.dev/started-with": PLANTED,
            "ringkv.dev/cluster-id": "c-1",
        },
    })
}

fn sidecar() -> Value {
    let headers = json!([{"name": "Authorization", "value": PLANTED}]);
    json!({
        "name": "agent", "command": [PLANTED], "args": [PLANTED],
        "env": [{"name": "TOKEN", "value": PLANTED}, {"name": "RUST_LOG", "value": "info,h2=warn"}],
        "livenessProbe": {"httpGet": {"path": "/?PLANTED", "httpHeaders": headers}},
    })
}

fn pod(name: &str, component: &str, container: &str, mut status: Value) -> Value {
    status["name"] = container.into();
    let volume = json!({"name": "keys", "csi": {"volumeAttributes": {"key": PLANTED}}});
    json!({
        "metadata": metadata(name, json!({"app.kubernetes.io/component": component})),
        "spec": {
            "containers": [{"name": container, "image": "ringkv:1"}],
            "initContainers": [sidecar()],
            "volumes": [volume],
        },
        "status": {"containerStatuses": [status]},
    })
}

fn event(kind: &str, name: &str, path: &str, message: &str) -> Value {
    json!({
        "metadata": {"name": format!("{name}.{}", path.len())}, "reason": "Unhealthy",
        "involvedObject": {"kind": kind, "name": name, "fieldPath": path}, "message": message,
    })
}

/// Returns the objects of a cluster with an unparsable spec, whose nodes run, crash and are
/// pending. It has a cache and a pipeline, and its operator is in the namespace `ops`.
fn objects(path: &str, query: &str) -> Vec<Value> {
    let named = |name: &str| metadata(name, json!({}));
    let running = || json!({"state": {"running": {}}});
    let operator = |namespace: &str, watched: &str| {
        let container = json!({"env": [{"name": "WATCH_NAMESPACES", "value": watched}]});
        json!({
            "metadata": {"name": "ringkv-operator", "namespace": namespace},
            "spec": {"template": {"spec": {"containers": [container]}}},
        })
    };
    let (_, path) = path.split_once("/v1").expect("a version");
    match path.trim_start_matches("alpha1") {
        "/namespaces/there/kvclusters" => vec![json!({
            "metadata": named("rides"),
            "spec": {"nodes": "three", "unknown": PLANTED, "pod": {"sidecars": [sidecar()]}},
            "status": {"plan": {"step": r#"spec.pod.env changed from [{"value":"PLANTED"}]"#}},
        })],
        "/namespaces/there/kvtables" => vec![
            json!({"metadata": named("bookings"), "spec": {"clusterName": "rides"}}),
            json!({"metadata": named(PLANTED), "spec": {"clusterName": "trips"}}),
        ],
        "/namespaces/there/kvpipelines" => vec![json!({
            "metadata": named("feed"),
            "spec": {
                "clusterName": "rides", "filterValues": {"name": PLANTED},
                "sink": {"webhook": {"url": "https://hooks.example/PLANTED"}},
            },
            "status": {"conditions": [{"message": "cannot deliver to the sink: PLANTED"}]},
        })],
        "/namespaces/there/secrets" => {
            vec![json!({"metadata": named("rides-1"), "data": {"key": PLANTED}})]
        }
        "/namespaces/there/pods" if query.contains("cached-cluster") => {
            vec![pod("fast-a", "cache", "node", running())]
        }
        "/namespaces/there/pods" if query.contains("feed") => {
            vec![pod("feed-pipeline-a", "pipeline", "worker", running())]
        }
        "/namespaces/there/pods" if query.contains("continue=") => {
            vec![pod("rides-3-0", "node", "node", json!({}))]
        }
        "/namespaces/there/pods" => {
            let crashed = json!({"lastState": {"terminated": {"message": PLANTED}}});
            vec![
                pod("rides-1-0", "node", "node", running()),
                pod("rides-2-0", "node", "node", crashed),
            ]
        }
        "/namespaces/there/events" => vec![
            event("Pod", "rides-1-0", "spec.containers{node}", "probe: 503"),
            event("Pod", "rides-1-0", "spec.initContainers{agent}", PLANTED),
            event("Pod", "application", "", PLANTED),
            event("KvPipeline", "feed", "", "cannot update an item: PLANTED"),
        ],
        "/storageclasses" => vec![json!({
            "metadata": named("fast"), "provisioner": "csi.example", "parameters": {"key": PLANTED},
        })],
        "/deployments" => vec![operator("ops", "here,there"), operator("other", "here")],
        "/namespaces/ops/pods" => vec![pod("operator-a", "", "operator", running())],
        _ => Vec::new(),
    }
}

fn respond(method: &str, uri: &Uri, _: Value) -> Option<(StatusCode, String)> {
    assert_eq!(method, "GET", "{uri}");
    let (path, query) = (uri.path(), uri.query().unwrap_or_default());
    let (status, body) = match path.rsplit('/').next() {
        Some("version") => (StatusCode::OK, json!({"gitVersion": "v1.34.0"})),
        Some("rides-identity") => error_response(StatusCode::NOT_FOUND, "NotFound"),
        Some("portforward") => error_response(StatusCode::FORBIDDEN, "Forbidden"),
        Some("log") => {
            assert!(!query.contains("agent"), "{uri}");
            let line = json!({"level": "INFO", "target": "kv_node", "message": query});
            return Some((StatusCode::OK, format!("{line}\n{PLANTED}\n")));
        }
        _ => {
            let items = objects(path, query);
            let has_more = items.iter().any(|it| it["metadata"]["name"] == "rides-2-0");
            let metadata = json!({"continue": if has_more { "next" } else { "" }});
            let list = json!({"metadata": metadata, "items": items});
            (StatusCode::OK, list)
        }
    };
    Some((status, body.to_string()))
}

fn forbidden() -> Option<(StatusCode, String)> {
    let (status, body) = error_response(StatusCode::FORBIDDEN, "Forbidden");
    Some((status, body.to_string()))
}

fn arguments(file: &Path) -> Arguments {
    Arguments {
        name: None,
        file: Some(file.to_owned()),
        since: Duration::from_secs(600),
        log_bytes: 10_000,
        operator_namespace: None,
    }
}

/// Returns the files of an archive by their paths below its root.
fn unpack(file: &Path) -> BTreeMap<String, String> {
    let file = std::fs::File::open(file).expect("an archive");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let mut files = BTreeMap::new();
    for entry in archive.entries().expect("entries") {
        let (mut entry, mut text) = (entry.expect("an entry"), String::new());
        entry.read_to_string(&mut text).expect("text");
        let path = entry.path().expect("a path").display().to_string();
        let (_, path) = path.split_once('/').expect("a root");
        files.insert(path.to_owned(), text);
    }
    files
}

fn assert_has(files: &BTreeMap<String, String>, path: &str, expected: &str) {
    let text = files.get(path);
    let text = text.unwrap_or_else(|| panic!("no {path} in {:#?}", files.keys()));
    assert!(text.contains(expected), "no {expected} in {path}:\n{text}");
}

#[tokio::test]
async fn collects_a_broken_cluster_without_secrets_or_items() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bundle.tar.gz");
    let summary = write(&text_server(respond), None, &arguments(&file)).await;
    let summary = summary.expect("an archive");
    assert!(summary.contains("7 steps failed"), "{summary}");
    let mode = file.metadata().expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let files = unpack(&file);
    for (path, text) in &files {
        assert!(!text.contains(PLANTED), "{path}:\n{text}");
        assert!(!text.contains("managedFields"), "{path}:\n{text}");
        assert!(!text.contains("operator/other"), "{path}:\n{text}");
    }
    for (path, expected) in [
        ("versions.txt", "Kubernetes: v1.34.0"),
        ("versions.txt", "ops/operator-a: ringkv:1"),
        ("cluster/kvclusters.yaml", "ringkv.dev/cluster-id: c-1"),
        ("cluster/kvclusters.yaml", "spec.pod.env changed from"),
        ("cluster/kvtables.yaml", "name: bookings"),
        ("cluster/kvpipelines.yaml", "https://hooks.example/"),
        ("cluster/kvpipelines.yaml", "cannot deliver to the sink"),
        ("cluster/secrets.yaml", "name: rides-1"),
        ("cluster/pods.yaml", "name: TOKEN"),
        ("cluster/pods.yaml", "info,h2=warn"),
        ("cluster/pods.yaml", "name: rides-3-0"),
        ("cluster/events.yaml", "probe: 503"),
        ("cluster/events.yaml", "cannot update an item"),
        ("cluster/pods/rides-1-0/log.txt", "sinceSeconds=600"),
        ("cluster/pods/rides-1-0/log.txt", "tailLines=100"),
        ("cluster/pods/rides-2-0/previous-log.txt", "previous=true"),
        ("cluster/pods/fast-a/log.txt", "container=node"),
        ("cluster/pods/feed-pipeline-a/log.txt", "container=worker"),
        ("operator/ops/pods/operator-a/log.txt", "container=operator"),
        ("kubernetes/storageclasses.yaml", "csi.example"),
        ("errors.txt", "Secret rides-identity does not exist"),
        ("errors.txt", "rides-1-0/metrics.txt: no permission"),
        ("errors.txt", "rides-3-0/metrics.txt: the container is not"),
    ] {
        assert_has(&files, path, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn continues_after_requests_that_hang() {
    let server = text_server(|method, uri, body| match uri.path() {
        path if path.contains("/rides-1-0/") || path.ends_with("/nodes") => None,
        _ => respond(method, uri, body),
    });
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bundle.tar.gz");
    let written = write(&server, None, &arguments(&file)).await;
    written.expect("an archive");
    let files = unpack(&file);
    assert_has(&files, "errors.txt", "rides-1-0/metrics.txt: timed out");
    assert_has(&files, "errors.txt", "rides-1-0/log.txt: cannot get");
    assert_has(&files, "errors.txt", "nodes.yaml: cannot list nodes");
    assert_has(&files, "cluster/pods/fast-a/log.txt", "container=node");
}

#[tokio::test]
async fn names_missing_permissions_and_still_succeeds() {
    let server = text_server(|_, _, _| forbidden());
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bundle.tar.gz");
    let mut arguments = arguments(&file);
    arguments.operator_namespace = Some("chosen".to_owned());
    let summary = write(&server, Some("rides"), &arguments).await;
    assert!(summary.expect("an archive").ends_with(" more\n"));
    let files = unpack(&file);
    for expected in [
        "no permission to list statefulsets.apps in namespace there",
        "no permission to list pods in namespace chosen",
        "no permission to list nodes cluster-wide",
        "no permission to get secrets/rides-identity",
    ] {
        assert_has(&files, "errors.txt", expected);
    }
}

#[tokio::test]
async fn never_overwrites_a_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bundle.tar.gz");
    let rival = file.clone();
    // The file appears while the first archive is being written, and before the second starts.
    let server = text_server(move |_, uri, _| {
        if uri.path() == "/version" {
            let created = std::fs::File::create_new(&rival);
            created.expect("no partial archive, and no second collection");
        }
        forbidden()
    });
    for _ in 0..2 {
        let error = write(&server, Some("rides"), &arguments(&file)).await;
        assert!(matches!(error, Err(Error::FileExists(_))), "{error:?}");
        assert_eq!(std::fs::read(&file).expect("a file"), b"");
        assert_eq!(dir.path().read_dir().expect("a directory").count(), 1);
    }
}
