//! Parses HTTP requests, executes them on the store, and builds the responses.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::rejection::Rejection;
use super::selector::Selector;
use super::store::Writer;
use super::{Call, Delivery, Interceptor, Server, kinds, render, watch};

/// Longer than the timeout of any client.
const HANG_DURATION: Duration = Duration::from_secs(60);

type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

pub fn client(server: Server, interceptor: Arc<dyn Interceptor>) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let (server, interceptor) = (server.clone(), Arc::clone(&interceptor));
        async move { handle(server, interceptor, request).await }
    });
    Client::new(service, "default")
}

/// A parsed request.
struct ApiRequest {
    call: Call,
    all_namespaces: bool,
    query: BTreeMap<String, String>,
    is_partial: bool,
    body: Value,
}

impl ApiRequest {
    fn of(request: &http::request::Parts, body: &[u8]) -> Option<Self> {
        let path = request.uri.path().trim_matches('/');
        let (api_version, rest) = match path.strip_prefix("api/v1/") {
            Some(rest) => ("v1".to_owned(), rest),
            None => {
                let mut parts = path.strip_prefix("apis/")?.splitn(3, '/');
                let (group, version) = (parts.next()?, parts.next()?);
                (format!("{group}/{version}"), parts.next()?)
            }
        };
        let mut parts = rest.split('/');
        let first = parts.next()?;
        let (namespace, plural) = if first == "namespaces" {
            (Some(parts.next()?), parts.next()?)
        } else {
            (None, first)
        };
        let name = parts.next().unwrap_or_default().to_owned();
        let subresource = parts.next().unwrap_or_default().to_owned();
        let query: BTreeMap<String, String> = request
            .uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.to_owned(), decoded(value)))
            .collect();
        let header = |name: http::HeaderName| {
            let value = request.headers.get(name);
            value
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let content_type = header(http::header::CONTENT_TYPE);
        let is_watch = query.get("watch").is_some_and(|watch| watch == "true");
        let verb = match request.method.as_str() {
            "GET" if is_watch => "watch",
            "GET" if name.is_empty() => "list",
            "GET" => "get",
            "POST" if subresource == "eviction" => "evict",
            "POST" => "create",
            "PUT" => "replace",
            "PATCH" if content_type.starts_with("application/apply-patch") => "apply",
            "PATCH" => "merge",
            "DELETE" => "delete",
            _ => return None,
        };
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let named = body["metadata"]["name"].as_str().unwrap_or_default();
        Some(Self {
            call: Call {
                verb,
                kind: kinds::find(&api_version, plural)?,
                namespace: namespace.unwrap_or_default().to_owned(),
                name: if verb == "create" {
                    named.to_owned()
                } else {
                    name
                },
                subresource,
            },
            all_namespaces: namespace.is_none(),
            is_partial: header(http::header::ACCEPT).contains("as=PartialObjectMetadata"),
            query,
            body,
        })
    }

    fn namespace(&self) -> Option<&str> {
        (!self.all_namespaces).then_some(self.call.namespace.as_str())
    }

    fn text(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }
}

fn decoded(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let hex = after.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        let byte = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok());
        match (first, byte) {
            (b'%', Some(byte)) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            (b'+', _) => {
                bytes.push(b' ');
                rest = after;
            }
            _ => {
                bytes.push(first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Serves clients in other processes over TCP, until the future is dropped.
pub async fn serve(server: Server, interceptor: Arc<dyn Interceptor>, listener: TcpListener) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            continue;
        };
        let (server, interceptor) = (server.clone(), Arc::clone(&interceptor));
        tokio::spawn(async move {
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                handle(server.clone(), Arc::clone(&interceptor), request)
            });
            // A client that has disconnected needs no response.
            let _ = http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn handle<B>(
    server: Server,
    interceptor: Arc<dyn Interceptor>,
    request: Request<B>,
) -> Result<HttpResponse, tower::BoxError>
where
    B: hyper::body::Body<Error: Into<tower::BoxError>>,
{
    let (head, body) = request.into_parts();
    let body = body.collect().await;
    let body = body.map_err(Into::<tower::BoxError>::into)?.to_bytes();
    let Some(parsed) = ApiRequest::of(&head, &body) else {
        return Ok(respond(&Err(Rejection::not_found("path", head.uri.path()))));
    };
    tokio::time::sleep(interceptor.latency()).await;
    let delivery = interceptor.delivery(&parsed.call);
    match delivery {
        Delivery::Rejected(rejection) => return Ok(respond(&Err(rejection))),
        Delivery::Hangs => {
            tokio::time::sleep(HANG_DURATION).await;
            return Err("the connection was lost".into());
        }
        Delivery::Done | Delivery::ResponseLost => {}
    }
    if parsed.call.verb == "watch" {
        return Ok(start_watch(server, interceptor, &parsed));
    }
    let (before, after) = server.change(|store| {
        let before = store.get(&parsed.call.key());
        let after = execute(store, &parsed);
        (before, after)
    });
    if parsed.call.is_write() {
        interceptor.done(&parsed.call, before.as_deref(), &after);
    }
    tokio::time::sleep(interceptor.latency()).await;
    if delivery == Delivery::ResponseLost {
        return Err("the connection was lost".into());
    }
    let result_body = after.map(|object| match parsed.call.verb {
        "list" => object,
        "evict" => Arc::new(json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Success", "code": 201,
        })),
        _ => Arc::new(render(&object, parsed.is_partial)),
    });
    Ok(respond(&result_body))
}

fn execute(store: &mut super::Store, parsed: &ApiRequest) -> Result<Arc<Value>, Rejection> {
    let ApiRequest { call, body, .. } = parsed;
    let key = call.key();
    let manager = match parsed.text("fieldManager") {
        "" => "unknown",
        named => named,
    };
    let writer = Writer {
        manager: manager.to_owned(),
        subresource: call.subresource.clone(),
    };
    match call.verb {
        "get" => store
            .get(&key)
            .ok_or_else(|| Rejection::not_found(call.kind.plural, &call.name)),
        "list" => Ok(Arc::new(list(store, parsed))),
        "create" => store.create(&key, body.clone(), &writer),
        "replace" => store.replace(&key, body.clone(), &writer),
        "merge" => store.merge(&key, body, &writer),
        "apply" => store.apply(&key, body.clone(), &writer, parsed.text("force") == "true"),
        "delete" => store.delete(&key, body, grace(store, &key, body)),
        "evict" => {
            may_evict(store, &key)?;
            let options = &body["deleteOptions"];
            store.delete(&key, options, grace(store, &key, options))
        }
        verb => Err(Rejection::new(405, "MethodNotAllowed", verb)),
    }
}

/// Returns the grace period of a deletion: that of the request, or else that of the pod. Other
/// kinds have none.
fn grace(store: &super::Store, key: &super::Key, options: &Value) -> Option<u64> {
    if key.kind != &kinds::POD {
        return None;
    }
    let requested = options["gracePeriodSeconds"].as_u64();
    let pod = store.get(key);
    let own = pod.and_then(|pod| pod["spec"]["terminationGracePeriodSeconds"].as_u64());
    requested.or(own).or(Some(30))
}

/// Checks the disruption budgets that select the pod. A pod that is not ready can always be
/// evicted.
fn may_evict(store: &super::Store, key: &super::Key) -> Result<(), Rejection> {
    let Some(pod) = store.get(key) else {
        return Ok(());
    };
    let pods = store.list(&kinds::POD, Some(&key.namespace));
    for (_, budget) in store.list(&kinds::BUDGET, Some(&key.namespace)) {
        let selects = |pod: &Value| {
            let labels = budget["spec"]["selector"]["matchLabels"].as_object();
            labels.is_some_and(|labels| {
                labels
                    .iter()
                    .all(|(name, value)| pod["metadata"]["labels"].get(name) == Some(value))
            })
        };
        if !selects(&pod) || !is_ready(&pod) {
            continue;
        }
        let healthy = pods
            .iter()
            .filter(|(_, pod)| selects(pod) && is_ready(pod))
            .count() as u64;
        let needed = budget["spec"]["minAvailable"].as_u64().unwrap_or(0);
        if healthy <= needed {
            let message = "Cannot evict pod as it would violate the pod's disruption budget.";
            return Err(Rejection::new(429, "TooManyRequests", message));
        }
    }
    Ok(())
}

/// Whether a pod is ready and not terminating.
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions
            .into_iter()
            .flatten()
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn list(store: &super::Store, parsed: &ApiRequest) -> Value {
    let kind = parsed.call.kind;
    let selector = Selector::parse(parsed.text("labelSelector"));
    let all = store.list(kind, parsed.namespace());
    let chosen = all.iter().filter(|(_, object)| selector.matches(object));
    let items: Vec<Value> = chosen
        .map(|(_, object)| render(object, parsed.is_partial))
        .collect();
    json!({
        "apiVersion": kind.api_version, "kind": format!("{}List", kind.kind),
        "metadata": {"resourceVersion": store.version().to_string()}, "items": items,
    })
}

fn start_watch(
    server: Server,
    interceptor: Arc<dyn Interceptor>,
    parsed: &ApiRequest,
) -> HttpResponse {
    let version = parsed.text("resourceVersion").parse();
    let version = version.unwrap_or_else(|_| server.store().version());
    let ends = Instant::now() + interceptor.watch_lifetime();
    let lines = watch::lines(watch::Watch {
        server,
        interceptor,
        kind: parsed.call.kind,
        namespace: parsed.namespace().map(str::to_owned),
        selector: Selector::parse(parsed.text("labelSelector")),
        is_partial: parsed.is_partial,
        has_bookmarks: parsed.text("allowWatchBookmarks") == "true",
        version,
        ends,
    });
    Response::new(StreamBody::new(lines).boxed_unsync())
}

fn respond(result: &Result<Arc<Value>, Rejection>) -> HttpResponse {
    let (code, text) = match result {
        Ok(value) => (200, value.to_string()),
        Err(rejection) => (rejection.code, rejection.status().to_string()),
    };
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    if let Ok(code) = http::StatusCode::from_u16(code) {
        *response.status_mut() = code;
    }
    response
}
