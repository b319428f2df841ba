//! Reads the logs, the metrics and the admin view of a pod.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1;
use kube::api::LogParams;
use kv_operator_core::admin_client::dial::{Dial, Transport, connect};
use kv_operator_core::error_chain::chain;
use kv_operator_core::platform::kubernetes::names::{self, port};
use kv_proto::admin::{
    GetClusterRequest, GetIdentityRequest, GetNodeStatusRequest, GetProgressRequest,
    GetRegionsRequest, GetTopRequest, TopKind,
};
use kv_proto::client::ClientTls;
use serde_json::Value;
use tokio::io::DuplexStream;

use super::archive::Entry;
use super::{Arguments, Server, redact};
use crate::kubectl::forward::Forward;
use crate::kubectl::server::TIMEOUT;

/// The containers that run ringkv's programs. The output of other containers can contain anything,
/// so it cannot be redacted.
pub const CONTAINERS: [&str; 3] = [names::CONTAINER, names::PIPELINE_CONTAINER, "operator"];
/// The timeout for downloading one log.
const LOG_TIMEOUT: Duration = Duration::from_secs(120);
/// No JSON line with a timestamp, a level, a target and a message is shorter.
const LINE_BYTES_MIN: usize = 100;
/// The content of a longer log line is withheld.
const LINE_BYTES_MAX: u64 = 64 << 10;
const METRICS_BYTES_MAX: usize = 16 << 20;
/// The number of the busiest partitions that are listed.
const PARTITIONS_MAX: u32 = 1_000;

/// A pod of a node, a proxy, a pipeline's worker or the operator.
#[derive(Clone)]
pub struct Pod {
    /// The client for the pod's namespace.
    pub server: Server,
    /// The name of the pod.
    pub name: String,
    /// The image of ringkv's container.
    pub image: String,
    /// Whether the pod runs a node.
    pub is_node: bool,
    /// The pod's directory in the archive.
    directory: String,
    container: String,
    is_running: bool,
    has_log: bool,
    has_previous_log: bool,
}

impl Pod {
    /// Reads a pod's object. `parent` is the directory of its namespace in the archive.
    pub fn new(server: &Server, parent: &str, object: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let component = &object["metadata"]["labels"][names::COMPONENT];
        let [node, worker, operator] = CONTAINERS;
        let container = match component.as_str() {
            Some("node" | "cache") => node,
            Some("pipeline") => worker,
            _ => operator,
        };
        let find = |list: &Value| {
            let mut all = list.as_array().into_iter().flatten();
            let found = all.find(|one| one["name"] == container);
            found.cloned().unwrap_or_default()
        };
        let status = find(&object["status"]["containerStatuses"]);
        let is_running = status["state"]["running"].is_object();
        let has_previous_log = status["lastState"]["terminated"].is_object();
        let name = text(&object["metadata"]["name"]);
        Self {
            server: server.clone(),
            directory: format!("{parent}/pods/{name}"),
            name,
            image: text(&find(&object["spec"]["containers"])["image"]),
            is_node: component == "node",
            container: container.to_owned(),
            is_running,
            // The log of a container that waits for its restart is the previous one.
            has_log: is_running || status["state"]["terminated"].is_object(),
            has_previous_log,
        }
    }

    fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.directory)
    }

    /// Awaits `request`, which connects through `forward`. The API server's error, if there is one,
    /// explains a failure best.
    async fn forwarded<T>(
        &self,
        forward: &Forward,
        request: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        if !self.is_running {
            return Err("the container is not running".to_owned());
        }
        let result = within(TIMEOUT, request).await;
        result.map_err(|cause| match forward.failure() {
            Some(failure) => {
                let server = &self.server;
                chain(&server.api_error("get and create", "pods/portforward", failure))
            }
            None => cause,
        })
    }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(limit, work).await;
    result.unwrap_or_else(|_| Err(format!("timed out after {} s", limit.as_secs())))
}

/// Collects the metrics. They need no redaction, because no label holds a key or a secret.
pub async fn metrics(pod: &Pod) -> Vec<Entry> {
    let forward = Forward::new(pod.server.api());
    let request = async {
        let stream = forward.dial(format!("{}:{}", pod.name, port::METRICS));
        let stream = stream.await.map_err(|error| chain(&error))?;
        scrape(stream).await.map_err(|error| chain(&*error))
    };
    let page = pod.forwarded(&forward, request).await;
    vec![Entry::new(pod.path("metrics.txt"), page)]
}

async fn scrape(stream: DuplexStream) -> Result<Vec<u8>, tower::BoxError> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await?;
    // The task ends when the sender and the response are dropped.
    tokio::spawn(connection);
    let request = hyper::Request::get("/metrics").header(HOST, "localhost");
    let request = request.body(Empty::<Bytes>::new())?;
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("the response has status {}", response.status()).into());
    }
    let body = Limited::new(response.into_body(), METRICS_BYTES_MAX);
    Ok(body.collect().await?.to_bytes().into())
}

/// Collects a node's own view of itself and of the cluster. The calls that return keys or items,
/// such as the busiest keys and the conflicts, are never made.
pub async fn admin_view(pod: &Pod, tls: &ClientTls) -> Vec<Entry> {
    let forward = Forward::new(pod.server.api());
    let transport = Transport::Over(Arc::new(forward.clone()));
    let address = format!("{}:{}", pod.name, port::PEER);
    let request = async {
        let client = connect(&address, tls, &transport).await;
        client.map_err(|error| chain(&error))
    };
    let client = match pod.forwarded(&forward, request).await {
        Ok(client) => client,
        Err(cause) => return vec![Entry::failure(pod.path("admin"), cause)],
    };
    let [mut first, mut second, mut third, mut fourth] = std::array::from_fn(|_| client.clone());
    let (identity, status, cluster, progress) = tokio::join!(
        call(first.get_identity(GetIdentityRequest {})),
        call(second.get_node_status(GetNodeStatusRequest {})),
        call(third.get_cluster(GetClusterRequest {})),
        call(fourth.get_progress(GetProgressRequest {})),
    );
    let is_leader = matches!(
        (&identity, &cluster),
        (Ok(identity), Ok(cluster)) if identity.node_id == cluster.meta_leader
    );
    let mut entries = vec![
        admin_entry(pod, "identity", identity),
        admin_entry(pod, "status", status),
        admin_entry(pod, "cluster", cluster),
        admin_entry(pod, "progress", progress),
    ];
    // Only the metadata leader knows the load and the state of the peer regions.
    if is_leader {
        let request = GetTopRequest {
            kind: TopKind::Partitions.into(),
            limit: PARTITIONS_MAX,
            ..GetTopRequest::default()
        };
        let (partitions, regions) = tokio::join!(
            call(first.get_top(request)),
            call(second.get_regions(GetRegionsRequest {})),
        );
        entries.push(admin_entry(pod, "partitions", partitions));
        entries.push(admin_entry(pod, "regions", regions));
    }
    entries
}

async fn call<T>(
    request: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, String> {
    let response = async {
        let response = request.await.map(tonic::Response::into_inner);
        response.map_err(|status| format!("{:?}: {}", status.code(), status.message()))
    };
    within(TIMEOUT, response).await
}

fn admin_entry(pod: &Pod, name: &str, response: Result<impl Debug, String>) -> Entry {
    let content = response.map(|response| redact::response(&response).into_bytes());
    Entry::new(pod.path(&format!("admin/{name}.txt")), content)
}

/// Collects the log of ringkv's container, and the log from before its last restart.
pub async fn logs(pod: &Pod, arguments: &Arguments) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (file, exists, previous) in [
        ("log.txt", pod.has_log, false),
        ("previous-log.txt", pod.has_previous_log, true),
    ] {
        if !exists {
            continue;
        }
        let seconds = i64::try_from(arguments.since.as_secs()).ok();
        let params = LogParams {
            container: Some(pod.container.clone()),
            previous,
            since_seconds: seconds.filter(|_| !previous),
            // The API server's own byte limit would keep the oldest lines.
            tail_lines: i64::try_from(arguments.log_bytes / LINE_BYTES_MIN).ok(),
            ..LogParams::default()
        };
        let mut tail = Tail::new(arguments.log_bytes);
        let download = async {
            let api = pod.server.api::<v1::Pod>();
            let request = api.log_stream(&pod.name, &params);
            let stream = pod.server.call("get", "pods/log", request).await;
            let stream = stream.map_err(|error| chain(&error))?;
            tail.read(stream).await.map_err(|error| chain(&error))
        };
        let result = within(LOG_TIMEOUT, download).await;
        // The part of a log that arrived before a failure is still useful.
        if result.is_ok() || !tail.bytes.is_empty() {
            entries.push(Entry::file(pod.path(file), tail.bytes));
        }
        if let Err(cause) = result {
            entries.push(Entry::failure(pod.path(file), cause));
        }
    }
    entries
}

/// The newest redacted lines of a log.
struct Tail {
    bytes: VecDeque<u8>,
    bytes_max: usize,
}

impl Tail {
    fn new(bytes_max: usize) -> Self {
        let bytes = VecDeque::new();
        Self { bytes, bytes_max }
    }

    async fn read(&mut self, stream: impl AsyncBufRead) -> io::Result<()> {
        let mut stream = pin!(stream);
        let mut line = Vec::new();
        let mut is_continued = false;
        loop {
            line.clear();
            let mut limited = stream.as_mut().take(LINE_BYTES_MAX);
            if limited.read_until(b'\n', &mut line).await? == 0 {
                return Ok(());
            }
            // The start of a long line is not valid JSON, so it is withheld. The rest is skipped.
            if !is_continued && let Some(line) = redact::log_line(&String::from_utf8_lossy(&line)) {
                self.push(&line);
            }
            is_continued = !line.ends_with(b"\n");
        }
    }

    fn push(&mut self, line: &str) {
        if line.len() >= self.bytes_max {
            return;
        }
        while self.bytes.len() + line.len() >= self.bytes_max {
            while self.bytes.pop_front().is_some_and(|byte| byte != b'\n') {}
        }
        self.bytes.extend(line.as_bytes());
        self.bytes.push_back(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::{LINE_BYTES_MAX, Tail, scrape};

    #[tokio::test]
    async fn keeps_the_newest_whole_lines_and_withholds_a_long_one() {
        let mut log: String = (0..100).map(|at| format!("kv-node: {at}\n")).collect();
        log += &"x".repeat(LINE_BYTES_MAX as usize);
        log += "kv-node: the rest of the long line\nkv-node: last";
        let mut tail = Tail::new(55);
        tail.read(log.as_bytes()).await.expect("read");
        assert_eq!(
            String::from_utf8(tail.bytes.into()).expect("text"),
            "kv-node: 98\nkv-node: 99\n<redacted>\nkv-node: last\n"
        );
    }

    #[tokio::test]
    async fn scrapes_metrics_but_no_error_page() {
        for (status, expected) in [("200 OK", Some(&b"up 1"[..])), ("503 Busy", None)] {
            let (here, mut there) = tokio::io::duplex(4096);
            let serve = async {
                let mut request = [0; 4096];
                let length = there.read(&mut request).await.expect("a request");
                assert!(request[..length].starts_with(b"GET /metrics HTTP/1.1"));
                let response = format!("HTTP/1.1 {status}\r\ncontent-length: 4\r\n\r\nup 1");
                there.write_all(response.as_bytes()).await.expect("written");
            };
            let (page, ()) = tokio::join!(scrape(here), serve);
            assert_eq!(page.ok().as_deref(), expected);
        }
    }
}
