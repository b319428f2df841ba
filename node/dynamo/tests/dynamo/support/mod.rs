//! A test server on a free port, with a client and helpers that create tables.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kv_access::Access;
use kv_access::config::User;
use kv_dynamo::{Config, Metrics, serve};
use kv_fake_database::Memory;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A signature that is accepted when no keys are configured.
pub const ANY_SIGNATURE: &str = "AWS4-HMAC-SHA256 Credential=any/20300101/eu-test-1/dynamodb/aws4_request, SignedHeaders=host, Signature=00";

pub struct Server {
    pub url: String,
    pub database: Arc<Memory>,
    registry: Registry,
    client: Client<HttpConnector, Full<Bytes>>,
    _stop: DropGuard,
}

/// An HTTP response.
#[derive(Debug)]
pub struct TestResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub text: String,
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).expect("a JSON response")
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("ASCII"))
    }
}

impl Server {
    pub async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    pub async fn start_with(config: Config) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let database = Arc::new(Memory::default());
        let mut registry = Registry::default();
        let metrics = Arc::new(Metrics::new(&mut registry));
        let stop = CancellationToken::new();
        tokio::spawn(serve(
            listener,
            database.clone(),
            config,
            metrics,
            stop.clone(),
        ));
        let client = Client::builder(TokioExecutor::new()).build_http();
        Server {
            url,
            database,
            registry,
            client,
            _stop: stop.drop_guard(),
        }
    }

    /// Returns the metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("written");
        text
    }

    /// Sends a request unchanged.
    pub async fn send(&self, request: Request<Full<Bytes>>) -> TestResponse {
        let response = self.client.request(request).await.expect("a response");
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.expect("a whole response").to_bytes();
        TestResponse {
            status: parts.status.as_u16(),
            headers: parts.headers,
            text: String::from_utf8(bytes.to_vec()).expect("UTF-8"),
        }
    }

    /// Sends a request with these headers and this body.
    pub async fn raw(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> TestResponse {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = Full::new(Bytes::copy_from_slice(body.as_bytes()));
        self.send(request.body(body).expect("a request")).await
    }

    /// Calls an operation with a raw body.
    pub async fn call_text(&self, operation: &str, body: &str) -> TestResponse {
        let target = target(operation);
        let headers = [
            ("content-type", "application/x-amz-json-1.0"),
            ("x-amz-target", target.as_str()),
            ("x-amz-date", "20300101T000000Z"),
            ("authorization", ANY_SIGNATURE),
        ];
        self.raw(Method::POST, "/", &headers, body).await
    }

    /// Calls an operation and expects it to succeed.
    pub async fn call(&self, operation: &str, body: Value) -> Value {
        let response = self.call_text(operation, &body.to_string()).await;
        assert_eq!(response.status, 200, "{operation}: {}", response.text);
        response.json()
    }

    /// Calls an operation and expects it to fail. Returns the exception's name and message.
    pub async fn call_err(&self, operation: &str, body: Value) -> (String, String) {
        let response = self.call_text(operation, &body.to_string()).await;
        assert_ne!(
            response.status, 200,
            "{operation} {body}: {}",
            response.text
        );
        let json = response.json();
        let kind = json["__type"].as_str().expect("a type").to_owned();
        let message = json["message"]
            .as_str()
            .or(json["Message"].as_str())
            .unwrap_or_default();
        (
            kind.rsplit('#').next().expect("a name").to_owned(),
            message.to_owned(),
        )
    }

    /// Expects a `ValidationException` with this message.
    pub async fn assert_invalid(&self, operation: &str, body: Value, message: &str) {
        let error = self.call_err(operation, body).await;
        assert_eq!(
            error,
            ("ValidationException".into(), message.into()),
            "{operation}"
        );
    }

    /// Expects the error for a stored `object` that cannot be decoded.
    pub async fn assert_undecodable(&self, operation: &str, body: Value, object: &str) {
        let (name, message) = self.call_err(operation, body).await;
        assert_eq!(name, "InternalServerError", "{operation}: {message}");
        let start = format!("A stored {object} cannot be decoded");
        assert!(message.starts_with(&start), "{operation}: {message}");
    }

    /// Creates the table `hash`, with the string key `a`.
    pub async fn hash_table(&self) {
        self.call("CreateTable", create("hash", &[("a", "S")]))
            .await;
    }

    /// Creates the table `range`, with the string hash key `a` and the number range key `b`.
    pub async fn range_table(&self) {
        self.call("CreateTable", create("range", &[("a", "S"), ("b", "N")]))
            .await;
    }
}

/// Returns an access control that accepts these users, or any signature if there are none.
pub fn access(users: Vec<User>) -> Arc<Access> {
    Arc::new(Access::new(&kv_access::Config::with_users(users)).expect("valid users"))
}

/// Returns the `X-Amz-Target` header of an operation.
pub fn target(operation: &str) -> String {
    let service = match operation {
        "ListStreams" | "DescribeStream" | "GetShardIterator" | "GetRecords" => {
            "DynamoDBStreams_20120810"
        }
        _ => "DynamoDB_20120810",
    };
    format!("{service}.{operation}")
}

/// Returns the body of a `CreateTable` request.
pub fn create(name: &str, keys: &[(&str, &str)]) -> Value {
    let definitions: Vec<Value> = keys
        .iter()
        .map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind}))
        .collect();
    let schema: Vec<Value> = keys
        .iter()
        .zip(["HASH", "RANGE"])
        .map(|((name, _), role)| json!({"AttributeName": name, "KeyType": role}))
        .collect();
    json!({
        "TableName": name,
        "AttributeDefinitions": definitions,
        "KeySchema": schema,
        "BillingMode": "PAY_PER_REQUEST",
    })
}
