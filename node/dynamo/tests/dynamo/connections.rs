//! HTTP behaviour: malformed requests, checksums and connection limits. dynalite's tests recorded
//! the expected responses from DynamoDB.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http::{Method, Request};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kv_dynamo::{Config, Metrics, serve};
use kv_frontend::{Limits, Sizes};
use kv_grpc as grpc;
use kv_proto::kv::kv_client::KvClient;
use kv_proto::kv::{GetRequest, Item, PutRequest, ScanRequest, Value, value};
use prometheus_client::registry::Registry;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, advance, pause, resume, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::support::{ANY_SIGNATURE, Server, target};
use kv_fake_database::Memory;

/// A timeout that is far longer than any of these tests takes.
const LONG: Duration = Duration::from_secs(20);

#[tokio::test]
async fn malformed_requests_get_dynamodb_errors() {
    let server = Server::start().await;
    let no_operation = "<UnknownOperationException/>\n";
    let json_type = ("content-type", "application/json");
    for (method, headers, body) in [
        (Method::OPTIONS, vec![], ""),
        (Method::PUT, vec![], ""),
        (Method::DELETE, vec![], ""),
        (Method::POST, vec![], "hi"),
        (Method::POST, vec![("content-type", "whatever")], "hi"),
        (
            Method::POST,
            vec![("content-type", "application/x-amz-json-1.1")],
            "hi",
        ),
    ] {
        let response = server.raw(method.clone(), "/", &headers, body).await;
        assert_eq!(
            (response.status, response.text.as_str()),
            (404, no_operation),
            "{method} {headers:?}"
        );
        assert_eq!(response.header("x-amz-crc32"), "3552371480");
    }
    let list = ("x-amz-target", "DynamoDB_20120810.ListTables");
    let unknown = "com.amazon.coral.service#UnknownOperationException";
    let missing = "com.amazon.coral.service#MissingAuthenticationTokenException";
    let incomplete = "com.amazon.coral.service#IncompleteSignatureException";
    for (headers, path, body, kind, crc) in [
        (
            vec![json_type],
            "/",
            "hi",
            "com.amazon.coral.service#SerializationException",
            "3948637019",
        ),
        (vec![], "/", "", unknown, "1368724161"),
        (vec![json_type], "/", "{}", unknown, "1368724161"),
        (
            vec![("x-amz-target", "whatever")],
            "/",
            "",
            unknown,
            "1368724161",
        ),
        (
            vec![("x-amz-target", "DynamoDB_20120810.ListTable")],
            "/",
            "",
            unknown,
            "1368724161",
        ),
        (vec![list], "/", "", missing, "2088342776"),
        (
            vec![list, ("authorization", "AWS4")],
            "/",
            "",
            missing,
            "2088342776",
        ),
        (
            vec![list, ("authorization", "X")],
            "/?X-Amz-Algorithm",
            "",
            "com.amazon.coral.service#InvalidSignatureException",
            "2139606068",
        ),
        (
            vec![list, ("authorization", "AWS4-")],
            "/",
            "",
            incomplete,
            "1828866742",
        ),
        (
            vec![
                list,
                ("authorization", "AWS4- Signature=b,Credential=a"),
                ("date", "a"),
            ],
            "/",
            "",
            incomplete,
            "1159703774",
        ),
        (
            vec![list],
            "/?X-Amz-Algorithm",
            "",
            incomplete,
            "2900502663",
        ),
        (
            vec![list],
            "/?X-Amz-Algorithm=a&X-Amz-Credential=b&X-Amz-Signature=c&X-Amz-Date=d",
            "",
            incomplete,
            "3712057481",
        ),
    ] {
        let response = server.raw(Method::POST, path, &headers, body).await;
        assert_eq!(response.status, 400, "{headers:?} {path}");
        assert_eq!(response.json()["__type"], kind, "{headers:?} {path}");
        assert_eq!(response.header("x-amz-crc32"), crc, "{}", response.text);
        assert_eq!(response.header("content-type"), "application/json");
        let id = response.header("x-amzn-requestid");
        assert!(
            id.len() == 52
                && id
                    .bytes()
                    .all(|b| b.is_ascii_uppercase() || b.is_ascii_digit()),
            "{id}"
        );
    }
}

#[tokio::test]
async fn health_and_cors() {
    let server = Server::start_with(Config {
        cors_origins: vec!["whatever".into()],
        ..Config::default()
    })
    .await;
    for path in ["/", "/ping"] {
        let health = server.raw(Method::GET, path, &[], "").await;
        assert_eq!(health.status, 200, "{path}");
        assert_eq!(health.text, "healthy: dynamodb.us-east-1.amazonaws.com ");
        assert_eq!(health.header("x-amz-crc32"), "3128867991");
    }
    let headers = [
        ("origin", "whatever"),
        ("access-control-request-headers", "a, b, c"),
        ("access-control-request-method", "d"),
    ];
    let cors = server.raw(Method::OPTIONS, "/", &headers, "").await;
    assert_eq!((cors.status, cors.text.as_str()), (200, ""));
    for (name, value) in [
        ("access-control-allow-origin", "*"),
        ("access-control-allow-headers", "a, b, c"),
        ("access-control-allow-methods", "d"),
        ("access-control-max-age", "172800"),
        ("content-length", "0"),
    ] {
        assert_eq!(cors.header(name), value, "{name}");
    }
}

#[tokio::test]
async fn responses_have_a_content_type_and_a_checksum() {
    let server = Server::start().await;
    let response = server.call_text("ListTables", "{}").await;
    assert_eq!(
        response.header("content-type"),
        "application/x-amz-json-1.0"
    );
    assert_eq!(
        response.header("x-amz-crc32"),
        crc32fast::hash(response.text.as_bytes()).to_string()
    );
}

#[tokio::test]
async fn requests_are_counted_by_operation_and_error() {
    let server = Server::start().await;
    server.call("ListTables", json!({})).await;
    server.call_err("ListTables", json!({"Limit": 0})).await;
    server.call_err("Nothing", json!({})).await;
    let metrics = server.metrics();
    for line in [
        "dynamo_requests_total{operation=\"ListTables\"} 2",
        "dynamo_request_duration_seconds_count{operation=\"ListTables\"} 2",
        "dynamo_errors_total{operation=\"ListTables\",error=\"ValidationException\"} 1",
        "dynamo_errors_total{operation=\"none\",error=\"UnknownOperationException\"} 1",
        "dynamo_in_flight 0",
    ] {
        assert!(
            metrics.lines().any(|found| found == line),
            "{line} is not in\n{metrics}"
        );
    }
}

#[tokio::test]
async fn limits_bodies_to_16_mib() {
    let server = Server::start().await;
    let largest = "a".repeat(16 * 1024 * 1024);
    assert_eq!(
        server.raw(Method::POST, "/", &[], &largest).await.status,
        404
    );
    assert_eq!(
        server
            .raw(Method::POST, "/", &[], &format!("{largest}a"))
            .await
            .status,
        413
    );
}

/// Limits with small pools, and a function that reads one of their metrics.
fn small_limits() -> (Arc<Limits>, impl Fn(&str, &str) -> usize) {
    let limits = Arc::new(Limits::new(Sizes {
        unauthenticated_bytes: 2 << 20,
        transfers_bytes: 1 << 20,
        requests_bytes: 8 << 20,
        ..Sizes::default()
    }));
    let mut registry = Registry::default();
    limits.register(&mut registry);
    let metric = move |name: &str, budget: &str| {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("written");
        let prefix = format!("{name}{{budget=\"{budget}\"}} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.expect("a metric").parse().expect("a number")
    };
    (limits, metric)
}

async fn start_with_limits(limits: Arc<Limits>) -> Server {
    let config = Config {
        limits,
        ..Config::default()
    };
    let server = Server::start_with(config).await;
    server.hash_table().await;
    server
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Sends an HTTP/1.1 request and reads the start of its response.
async fn exchange(stream: &mut TcpStream, operation: &str, body: &str) -> String {
    stream
        .write_all(request_text(operation, body).as_bytes())
        .await
        .expect("sent");
    let mut response = Vec::with_capacity(4096);
    stream.read_buf(&mut response).await.expect("a response");
    String::from_utf8(response).expect("UTF-8")
}

#[tokio::test]
async fn bodies_that_are_held_back_do_not_starve_other_clients() {
    for budget in ["unauthenticated", "transfers"] {
        let (limits, metric) = small_limits();
        let server = start_with_limits(limits).await;
        let address = server.url.trim_start_matches("http://");
        let mut established = TcpStream::connect(address).await.expect("connected");
        assert!(
            exchange(&mut established, "ListTables", "{}")
                .await
                .contains("200 OK")
        );

        let request = request_text("ListTables", &" ".repeat(60_000));
        let mut holders = Vec::new();
        for _ in 0..100 {
            let mut holder = TcpStream::connect(address).await.expect("connected");
            if budget == "transfers" {
                exchange(&mut holder, "ListTables", "{}").await;
            }
            // An evicted connection may be closed before everything is sent.
            let _ = holder
                .write_all(&request.as_bytes()[..request.len() - 1])
                .await;
            holders.push(holder);
        }
        eventually(budget, async || {
            metric("client_evictions_total", budget) > 50
        })
        .await;
        let limit = metric("client_memory_limit_bytes", budget);
        assert!(metric("client_memory_bytes", budget) <= limit);

        let mut new = TcpStream::connect(address).await.expect("connected");
        for stream in [&mut established, &mut new] {
            assert!(
                exchange(stream, "ListTables", "{}")
                    .await
                    .contains("200 OK")
            );
            // A large body evicts only holders that have stalled for a second.
            let large = format!("{{}}{}", " ".repeat(300_000));
            eventually(budget, async || {
                exchange(stream, "ListTables", &large)
                    .await
                    .contains("200 OK")
            })
            .await;
        }
        drop(holders);
        eventually(budget, async || metric("client_memory_bytes", budget) == 0).await;
    }
}

#[tokio::test]
async fn a_signed_body_without_memory_still_authenticates_its_connection() {
    let limits = Limits::new(Sizes {
        unauthenticated_bytes: 256 << 10,
        ..Sizes::default()
    });
    let server = start_with_limits(Arc::new(limits)).await;
    let address = server.url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.expect("connected");
    let large = format!("{{}}{}", " ".repeat(300_000));
    assert!(
        exchange(&mut stream, "ListTables", &large)
            .await
            .contains("ThrottlingException")
    );
    assert!(
        exchange(&mut stream, "ListTables", &large)
            .await
            .contains("200 OK")
    );
}

#[tokio::test]
async fn http2_streams_without_bodies_close_their_connection() {
    let (limits, metric) = small_limits();
    let server = start_with_limits(limits.clone()).await;
    let config = grpc::Config {
        limits,
        ..grpc::Config::default()
    };
    let (grpc, _stop) = start_grpc(&server, config).await;
    let mut kv = KvClient::new(channel(&grpc, None).await);
    kv.put(put(10)).await.expect("a put");
    for address in [server.url.trim_start_matches("http://"), &grpc] {
        let stream = TcpStream::connect(address).await.expect("connected");
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.expect("HTTP/2");
        let request = || {
            let body = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>());
            let request = Request::post(format!("http://{address}/ringkv.kv.v1.Kv/Put"));
            request.body(body).expect("a request")
        };
        let _calls: Vec<_> = (0..256).map(|_| sender.send_request(request())).collect();
        let _ = timeout(LONG, connection)
            .await
            .expect("the connection is closed");
        kv.put(put(10))
            .await
            .expect("an authenticated connection stays open");
        server.call("ListTables", json!({})).await;
    }
    eventually("release", async || {
        metric("client_memory_bytes", "unauthenticated") == 0
    })
    .await;
}

#[tokio::test]
async fn a_grpc_message_is_limited_by_its_decoded_size() {
    let server = Server::start().await;
    let (address, _stop) = start_grpc(&server, grpc::Config::default()).await;
    let message = b"\x0a\x00".repeat(300_000);
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let request = Request::post(format!("http://{address}/ringkv.kv.v1.Kv/TransactWrite"));
    let request = request
        .body(Full::new(Bytes::from(body)))
        .expect("a request");
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let response = client.request(request).await.expect("a response");
    let status = tonic::Status::from_header_map(response.headers()).expect("a status");
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    assert!(status.message().contains("MiB per request"), "{status:?}");
}

#[tokio::test]
async fn unread_responses_are_evicted_for_newer_ones() {
    let (limits, metric) = small_limits();
    let server = start_with_limits(limits).await;
    large_items(&server, 2).await;
    let scan = signed(&server, "Scan", r#"{"TableName": "hash"}"#);
    let unread = stalled_client()
        .request(scan)
        .await
        .expect("the head of a response");
    assert!(metric("client_memory_bytes", "transfers") > 700_000);
    server.call("ListTables", json!({})).await;

    let key = json!({"TableName": "hash", "Key": {"a": {"S": "0"}}}).to_string();
    eventually("a read", async || {
        let response = server.call_text("GetItem", &key).await;
        assert!(response.status == 200 || response.text.contains("ThrottlingException"));
        response.status == 200
    })
    .await;
    assert_eq!(metric("client_evictions_total", "transfers"), 1);
    assert!(unread.into_body().collect().await.is_err());
}

#[tokio::test]
async fn the_response_to_a_write_is_never_replaced_with_a_throttling_error() {
    let (limits, _) = small_limits();
    let server = start_with_limits(limits).await;
    large_items(&server, 2).await;
    let scan = signed(&server, "Scan", r#"{"TableName": "hash"}"#);
    let _unread = stalled_client()
        .request(scan)
        .await
        .expect("the head of a response");
    let delete = json!({"TableName": "hash", "Key": {"a": {"S": "0"}}, "ReturnValues": "ALL_OLD"});
    assert_eq!(
        server.call("DeleteItem", delete).await["Attributes"]["a"]["S"],
        "0"
    );
}

#[tokio::test]
async fn closes_connections_with_unread_responses() {
    let unread_timeout = Duration::from_millis(100);
    let config = Config {
        unread_timeout,
        ..Config::default()
    };
    let server = Server::start_with(config).await;
    server.hash_table().await;
    large_items(&server, 3).await;
    // Each response is a megabyte, so only a few fit into the socket buffers.
    let address = server.url.trim_start_matches("http://");
    let mut client = TcpStream::connect(address).await.expect("connected");
    let scan = request_text("Scan", r#"{"TableName": "hash"}"#);
    let sent = client.write_all(scan.repeat(32).as_bytes()).await;
    sent.expect("sent");
    let deadline = Instant::now() + LONG;
    // Empty lines are allowed between requests. Writing one fails once the connection is closed.
    while client.write_all(b"\r\n").await.is_ok() {
        assert!(
            Instant::now() < deadline,
            "the HTTP/1.1 connection was not closed"
        );
        sleep(Duration::from_millis(10)).await;
    }

    // This HTTP/2 client responds to pings, but never opens its flow control window.
    let list = signed(&server, "ListTables", "{}");
    let response = stalled_client()
        .request(list)
        .await
        .expect("the head of a response");
    let ended = timeout(LONG, response.into_body().collect()).await;
    assert!(ended.expect("the HTTP/2 connection is closed").is_err());

    let config = grpc::Config {
        unread_timeout,
        ..grpc::Config::default()
    };
    let (address, _stop) = start_grpc(&server, config).await;
    let mut stalled_client = KvClient::new(channel(&address, Some(0)).await);
    let ended = timeout(LONG, stalled_client.get(get("0"))).await;
    assert!(ended.expect("the gRPC connection is closed").is_err());
}

#[tokio::test]
async fn an_unread_scan_does_not_block_other_calls() {
    let server = Server::start().await;
    server.hash_table().await;
    large_items(&server, 16).await;
    let config = grpc::Config {
        in_flight_max: 1,
        ..grpc::Config::default()
    };
    let (address, _stop) = start_grpc(&server, config).await;
    let mut kv = KvClient::new(channel(&address, Some(65_535)).await);
    let scan = ScanRequest {
        table: "hash".into(),
        ..Default::default()
    };
    let mut pages = kv.scan(scan).await.expect("a stream").into_inner();
    let deadline = Instant::now() + LONG;
    while let Err(status) = kv.get(get("0")).await {
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
        assert!(
            Instant::now() < deadline,
            "the scan still blocks other calls"
        );
    }
    let mut items = 0;
    while let Some(page) = pages.message().await.expect("a page") {
        items += page.items.len();
    }
    assert_eq!(items, 16);
}

/// On a socket that is not listening, every `accept` fails with an unexpected error.
#[tokio::test]
async fn survives_accept_errors() {
    let flags = SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None);
    let socket = std::net::TcpListener::from(socket.expect("a socket"));
    let listener = TcpListener::from_std(socket).expect("registered");
    let metrics = Arc::new(Metrics::new(&mut Registry::default()));
    let (database, stop) = (Arc::new(Memory::default()), CancellationToken::new());
    let config = Config::default();
    let mut serving = pin!(serve(listener, database, config, metrics, stop.clone()));
    let ended = timeout(Duration::from_millis(100), &mut serving).await;
    assert!(ended.is_err(), "the server stopped");
    stop.cancel();
    serving.await;
}

#[tokio::test]
async fn too_many_requests_at_once_are_throttled() {
    let server = Server::start_with(Config {
        in_flight_max: 0,
        ..Config::default()
    })
    .await;
    let error = server.call_err("ListTables", json!({})).await;
    assert_eq!(error.0, "ThrottlingException");
}

#[tokio::test]
async fn closes_idle_connections() {
    let config = Config {
        idle_timeout: Duration::from_millis(50),
        ..Config::default()
    };
    let server = Server::start_with(config).await;
    let address = server.url.trim_start_matches("http://").to_owned();
    for prefix in [
        &b""[..],
        b"PRI * HTTP/2.0\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\n",
    ] {
        assert!(is_disconnected(&address, prefix).await, "{prefix:?}");
    }

    let config = grpc::Config {
        opening_timeout: Duration::from_millis(50),
        ..grpc::Config::default()
    };
    let (address, _stop) = start_grpc(&server, config).await;
    for prefix in [&b""[..], b"PRI * HTTP/2.0\r\n"] {
        assert!(is_disconnected(&address, prefix).await, "gRPC: {prefix:?}");
    }
}

#[tokio::test]
async fn closes_old_http1_connections_after_a_response() {
    let config = Config {
        connection_age: Duration::ZERO,
        ..Config::default()
    };
    let server = Server::start_with(config).await;
    let address = server.url.trim_start_matches("http://");
    // A pipelined request is not served, which the client learns from `Connection: close`.
    let mut client = TcpStream::connect(address).await.expect("connected");
    let requests = request_text("ListTables", "{}").repeat(2);
    client.write_all(requests.as_bytes()).await.expect("sent");
    let mut responses = String::new();
    let ended = timeout(LONG, client.read_to_string(&mut responses)).await;
    ended
        .expect("the HTTP/1.1 connection is closed")
        .expect("complete responses");
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 1, "{responses}");
    assert!(responses.contains("connection: close\r\n"), "{responses}");

    // An HTTP/2 response cannot tell the client to stop sending, so the connection stays open.
    let stream = TcpStream::connect(address).await.expect("connected");
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut client, connection) = handshake.expect("HTTP/2");
    tokio::spawn(connection);
    for _ in 0..10 {
        let request = signed(&server, "ListTables", "{}");
        let response = client.send_request(request).await;
        assert_eq!(response.expect("the connection stays open").status(), 200);
    }
}

/// If the connection were closed during calls, a tonic client would fail its next call.
#[tokio::test]
async fn grpc_connections_have_no_maximum_age() {
    let server = Server::start().await;
    server.hash_table().await;
    large_items(&server, 16).await;
    let (address, _stop) = start_grpc(&server, grpc::Config::default()).await;
    let mut kv = KvClient::new(channel(&address, Some(65_535)).await);
    let scan = ScanRequest {
        table: "hash".into(),
        ..Default::default()
    };
    let mut pages = kv.scan(scan).await.expect("a stream").into_inner();
    pause();
    advance(Duration::from_secs(3600)).await;
    resume();
    for _ in 0..10 {
        kv.get(get("0")).await.expect("the connection stays open");
    }
    let mut items = 0;
    while let Some(page) = pages.message().await.expect("a page") {
        items += page.items.len();
    }
    assert_eq!(items, 16);
}

/// Starts the gRPC API on a free port with the same database. It stops when the guard is dropped.
pub async fn start_grpc(server: &Server, config: grpc::Config) -> (String, DropGuard) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let metrics = Arc::new(Metrics::new(&mut Registry::default()));
    let stop = CancellationToken::new();
    let database = server.database.clone();
    tokio::spawn(grpc::serve(
        listener,
        database,
        config,
        metrics,
        stop.clone(),
    ));
    (address, stop.drop_guard())
}

/// Connects a gRPC channel with a stream window of `window` bytes, or the default if `None`.
pub async fn channel(address: &str, window: Option<u32>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let endpoint = endpoint.initial_stream_window_size(window);
    endpoint.connect().await.expect("connects")
}

/// Returns an HTTP/2 client that receives response headers, but never accepts a body.
fn stalled_client() -> Client<HttpConnector, Full<Bytes>> {
    Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(0)
        .build_http()
}

/// Returns the HTTP/1.1 text of a request.
fn request_text(operation: &str, body: &str) -> String {
    format!(
        "POST / HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-amz-json-1.0\r\nX-Amz-Target: {}\r\n\
         X-Amz-Date: 20300101T000000Z\r\nAuthorization: {ANY_SIGNATURE}\r\nContent-Length: {}\r\n\r\n{body}",
        target(operation),
        body.len()
    )
}

fn signed(server: &Server, operation: &str, body: &str) -> Request<Full<Bytes>> {
    Request::post(&server.url)
        .header("content-type", "application/x-amz-json-1.0")
        .header("x-amz-target", target(operation))
        .header("x-amz-date", "20300101T000000Z")
        .header("authorization", ANY_SIGNATURE)
        .body(Full::from(body.to_owned()))
        .expect("a request")
}

/// Puts `count` items of 350 KB into `hash`, with keys starting at `0`.
async fn large_items(server: &Server, count: usize) {
    for key in 0..count {
        let item = json!({"a": {"S": key.to_string()}, "x": {"S": "x".repeat(350_000)}});
        let put = json!({"TableName": "hash", "Item": item});
        server.call("PutItem", put).await;
    }
}

fn text(text: String) -> Value {
    Value {
        kind: Some(value::Kind::S(text)),
    }
}

/// Returns a request that puts the item `k` with a value of `bytes` bytes.
fn put(bytes: usize) -> PutRequest {
    PutRequest {
        table: "hash".into(),
        item: Some(Item {
            attributes: [
                ("a".to_owned(), text("k".into())),
                ("x".to_owned(), text("x".repeat(bytes))),
            ]
            .into(),
        }),
        ..Default::default()
    }
}

pub fn get(key: &str) -> GetRequest {
    GetRequest {
        table: "hash".into(),
        key: Some(Item {
            attributes: [("a".to_owned(), text(key.into()))].into(),
        }),
        ..Default::default()
    }
}

/// Returns whether the server closes the connection of a client that sends only `prefix`.
async fn is_disconnected(address: &str, prefix: &[u8]) -> bool {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(prefix).await.expect("sent");
    let mut rest = Vec::new();
    let ended = stream.read_to_end(&mut rest);
    tokio::time::timeout(Duration::from_secs(10), ended)
        .await
        .is_ok()
}

#[tokio::test]
async fn both_versions_of_http_are_served_on_one_port() {
    let server = Server::start().await;
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let request = signed(&server, "DescribeEndpoints", "{}");
    let response = client.request(request).await.expect("a response");
    assert_eq!(response.version(), http::Version::HTTP_2);
    let body = response
        .into_body()
        .collect()
        .await
        .expect("a body")
        .to_bytes();
    let reply: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
    let address = server.url.trim_start_matches("http://");
    assert_eq!(reply["Endpoints"][0]["Address"], address);
}
