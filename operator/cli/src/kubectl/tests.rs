//! Tests of the plugin against a fake API server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, StatusCode, Uri};
use kube::Client;
use kube::client::Body;
use kv_crd::KvCluster;
use kv_operator_core::admin_client::{AdminClients, TlsSource};
use kv_operator_core::exit::Exit;
use kv_operator_core::model::operations::OperationRequests;
use kv_operator_core::model::{
    ClusterIdentity, ClusterView, Disk, Inventory, NodeObject, NodeView, Phase,
};
use kv_operator_core::platform::kubernetes::{DEFAULTS, names};
use kv_proto::admin::{GetClusterResponse, GetIdentityResponse, Node};
use kv_ring::NodeId;
use serde_json::{Value, json};

use super::handlers::stale_status_warning;
use super::observe::{ANY, observe};
use super::select::find;
use super::server::Server;
use super::{Error, operations};
use crate::commands::ObservedCluster;
use crate::commands::operation::{self, Operation, PreparedOperation};

/// Returns a fake API server. `respond` receives each request's method, path and body.
fn server(
    respond: impl Fn(&str, &str, Value) -> (StatusCode, Value) + Clone + Send + 'static,
) -> Server {
    text_server(move |method, uri, body| {
        let (status, body) = respond(method, uri.path(), body);
        Some((status, body.to_string()))
    })
}

/// Like [`server`], but `respond` also receives the query, and returns any text. If it returns
/// `None`, the request hangs.
pub(super) fn text_server(
    respond: impl Fn(&str, &Uri, Value) -> Option<(StatusCode, String)> + Clone + Send + 'static,
) -> Server {
    let service = tower::service_fn(move |request: Request<Body>| {
        let respond = respond.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let Some((status, body)) = respond(head.method.as_str(), &head.uri, body) else {
                return std::future::pending().await;
            };
            let mut response = Response::new(Full::new(Bytes::from(body)));
            *response.status_mut() = status;
            Ok::<_, tower::BoxError>(response)
        }
    });
    Server {
        client: Client::new(service, "there"),
        namespace: "there".to_owned(),
    }
}

pub(super) fn error_response(code: StatusCode, reason: &str) -> (StatusCode, Value) {
    let status = json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(),
        "reason": reason, "message": format!("the server says {reason}"), "metadata": {}
    });
    (code, status)
}

fn object(version: u64, operations: Option<&str>) -> Value {
    let annotations: BTreeMap<&str, &str> = operations
        .map(|text| (names::OPERATIONS, text))
        .into_iter()
        .collect();
    json!({
        "apiVersion": "ringkv.dev/v1alpha1", "kind": "KvCluster", "spec": {"nodes": 3},
        "metadata": {
            "name": "rides", "namespace": "there", "uid": "uid-1",
            "resourceVersion": version.to_string(), "annotations": annotations
        }
    })
}

fn cluster(value: Value) -> KvCluster {
    serde_json::from_value(value).expect("a KvCluster")
}

fn prepared(observed: &ObservedCluster, requested: Operation) -> PreparedOperation {
    let object = cluster(object(1, None));
    let defaults = DEFAULTS;
    let prepared = operation::operation(
        observed,
        &object,
        defaults,
        &OperationRequests::default(),
        requested,
    );
    prepared
        .map_err(|error| error.to_string())
        .expect("a valid operation")
}

fn reinitialized() -> PreparedOperation {
    let identity = ClusterIdentity {
        cluster_id: "c-1".into(),
        is_formed: true,
        initial_members: [].into(),
    };
    let observed = ObservedCluster {
        location: "there".into(),
        advice: "wait".into(),
        inventory: Inventory {
            identity: Some(identity),
            ..Inventory::default()
        },
        view: ClusterView::default(),
        clients: AdminClients::with(TlsSource::Nothing),
    };
    prepared(&observed, Operation::Reinitialize("c-1".into()))
}

/// Returns a request to drain one of two nodes.
fn drained() -> PreparedOperation {
    let name = |id: u64| format!("rides-{id}");
    let node = |id| Node {
        id,
        name: name(id),
        ..Node::default()
    };
    let known = GetClusterResponse {
        nodes: vec![node(1), node(9)],
        ..GetClusterResponse::default()
    };
    let node_view = NodeView {
        identity: GetIdentityResponse {
            joined: true,
            ..GetIdentityResponse::default()
        },
        ..NodeView::default()
    };
    let object = NodeObject {
        id: NodeId(1),
        name: name(1),
        zone: "a".into(),
        group: "default".into(),
        started_revision: None,
        host: String::new(),
        addresses: names::addresses("there", "rides", &name(1)),
        phase: Phase::Running,
        disk: Disk::Used,
        pid: None,
        runs_for: None,
        not_running_reason: None,
        is_retired: false,
    };
    let observed = ObservedCluster {
        location: "there".into(),
        advice: "wait".into(),
        inventory: Inventory {
            nodes: [(object.id, object)].into(),
            ..Inventory::default()
        },
        view: ClusterView {
            nodes: [(NodeId(1), node_view)].into(),
            cluster: Some(known),
            progress: None,
            ..ClusterView::default()
        },
        clients: AdminClients::with(TlsSource::Nothing),
    };
    prepared(&observed, Operation::Drain(name(1)))
}

#[tokio::test]
async fn preserves_concurrent_requests() {
    let read = cluster(object(1, None));
    // Another user has drained a node since the object was read.
    let stored = Arc::new(Mutex::new((2, Some(r#"{"drain": [9]}"#.to_owned()))));
    let shared = Arc::clone(&stored);
    let server = server(move |method, path, body| {
        assert!(
            path.ends_with("/namespaces/there/kvclusters/rides"),
            "{path}"
        );
        let mut stored = shared.lock().expect("no panic");
        let meta = &body["metadata"];
        if method == "PATCH" {
            let version = stored.0.to_string();
            if meta["resourceVersion"].as_str() != Some(version.as_str()) {
                return error_response(StatusCode::CONFLICT, "Conflict");
            }
            let text = meta["annotations"][names::OPERATIONS].as_str();
            *stored = (stored.0 + 1, text.map(str::to_owned));
        }
        (StatusCode::OK, object(stored.0, stored.1.as_deref()))
    });
    let prepared = drained();
    operations::write(&server, read, &prepared)
        .await
        .expect("written");
    let (version, text) = stored.lock().expect("no panic").clone();
    let after = operations::read(&cluster(object(version, text.as_deref()))).expect("readable");
    assert_eq!((version, after.drain), (3, [1, 9].into()));
}

#[tokio::test]
async fn fails_after_repeated_conflicts() {
    let server = server(|method, _, _| match method {
        "PATCH" => error_response(StatusCode::CONFLICT, "Conflict"),
        _ => (StatusCode::OK, object(7, None)),
    });
    let read = cluster(object(1, None));
    let error = operations::write(&server, read, &reinitialized()).await;
    let error = error.expect_err("every patch conflicts");
    assert_eq!(error.exit(), Exit::TemporaryFailure, "{error}");
}

#[tokio::test]
async fn names_the_missing_secret_permission() {
    let server = server(|_, path, _| {
        assert!(path.ends_with("/secrets/rides-identity"), "{path}");
        error_response(StatusCode::FORBIDDEN, "Forbidden")
    });
    let error = observe(&server, &cluster(object(1, None)), ANY).await;
    let error = error.expect_err("forbidden");
    assert_eq!(error.exit(), Exit::NoPermission);
    let text = error.to_string();
    assert!(
        text.contains("must allow get on secrets/rides-identity"),
        "{text}"
    );
}

#[tokio::test]
async fn reports_a_missing_identity_or_crd() {
    let nothing = server(|_, _, _| error_response(StatusCode::NOT_FOUND, "NotFound"));
    let error = observe(&nothing, &cluster(object(1, None)), ANY).await;
    assert!(matches!(error, Err(Error::NotCreated { .. })), "{error:?}");
    let error = find(&nothing, Some("rides")).await;
    assert!(matches!(error, Err(Error::NotInstalled)), "{error:?}");
    let error = find(&nothing, None).await;
    assert!(matches!(error, Err(Error::NotInstalled)), "{error:?}");
}

#[tokio::test]
async fn lists_available_clusters_for_an_unknown_name() {
    let server = server(|_, path, _| {
        if path.ends_with("/kvclusters") {
            let list = json!({
                "apiVersion": "ringkv.dev/v1alpha1", "kind": "KvClusterList", "metadata": {},
                "items": [object(1, None)]
            });
            return (StatusCode::OK, list);
        }
        error_response(StatusCode::NOT_FOUND, "NotFound")
    });
    let error = find(&server, Some("ride")).await.expect_err("a typo");
    assert_eq!(
        error.to_string(),
        "KvCluster ride not found in namespace there; available clusters: rides"
    );
    let found = find(&server, None).await.expect("the only one");
    assert_eq!(found.metadata.name.as_deref(), Some("rides"));
}

#[tokio::test]
async fn unready_pods_reveal_a_stale_status() {
    let pod = |id: u64, ready: &str, since: &str| {
        let condition = json!({"type": "Ready", "status": ready, "lastTransitionTime": since});
        json!({"metadata": {"name": format!("rides-{id}-0")}, "status": {"conditions": [condition]}})
    };
    let long_ago = "2026-01-01T00:00:00Z";
    // Pod 2 has only just become unready, so the operator may still record that. Pod 4 is missing.
    let just_now = jiff::Timestamp::now().to_string();
    let pods = json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [
        pod(1, "False", long_ago), pod(2, "False", &just_now), pod(3, "True", long_ago), pod(5, "Unknown", long_ago)
    ]});
    let node = |id: u64| {
        let state = if id == 5 { "Down" } else { "Up" };
        json!({"name": format!("rides-{id}"), "id": id, "zone": "a", "state": state, "share": 0.2, "leaders": 1, "partitions": 1})
    };
    let mut value = object(1, None);
    let nodes = [1, 2, 3, 4, 5].map(node);
    value["status"] = json!({"nodes": nodes});
    let rides = cluster(value);
    let with_pods = server(move |_, path, _| {
        assert!(path.ends_with("/namespaces/there/pods"), "{path}");
        (StatusCode::OK, pods.clone())
    });
    let warning = stale_status_warning(&with_pods, &rides).await;
    assert_eq!(
        warning.as_deref(),
        Some(
            "warning: the status is stale, because rides-1, rides-4 are not Ready; check that the operator is running"
        )
    );
    let forbidden = server(|_, _, _| error_response(StatusCode::FORBIDDEN, "Forbidden"));
    assert_eq!(stale_status_warning(&forbidden, &rides).await, None);
}
