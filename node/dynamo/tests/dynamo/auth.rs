//! SigV4 authentication. The tests sign requests independently, following "Create a signed AWS API
//! request" in the IAM user guide.

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use http::Method;
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use kv_access::config::User;
use kv_dynamo::{Config, WallClock};
use kv_grpc as grpc;
use kv_proto::kv::kv_client::KvClient;
use prost::Message as _;
use sha2::{Digest, Sha256};
use tonic::Code;

use crate::connections::{channel, get, start_grpc};
use crate::support::{ANY_SIGNATURE, Server, TestResponse, access, target};

const BODY: &str = "{}";

/// The inputs of a signature. Each test changes one of them.
pub struct Signing {
    pub id: &'static str,
    pub secret: &'static str,
    pub region: &'static str,
    pub service: &'static str,
    /// How far the client's clock is ahead, in seconds.
    pub ahead: i64,
    /// The body that is signed, which may differ from the one that is sent.
    pub body: &'static str,
    /// The `SignedHeaders` parameter.
    pub headers: &'static str,
}

pub const GOOD: Signing = Signing {
    id: "AKID",
    secret: "secret",
    region: "eu-test-1",
    service: "dynamodb",
    ahead: 0,
    body: BODY,
    headers: "host;x-amz-date;x-amz-target",
};

fn hmac(key: &[u8], data: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("any length");
    mac.update(data.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

fn sha(data: &str) -> String {
    hex::encode(Sha256::digest(data.as_bytes()))
}

impl Signing {
    fn date(&self) -> String {
        let now = Timestamp::now().as_second() + self.ahead;
        Timestamp::from_second(now)
            .expect("a date")
            .strftime("%Y%m%dT%H%M%SZ")
            .to_string()
    }

    fn scope(&self, date: &str) -> String {
        format!(
            "{}/{}/{}/aws4_request",
            &date[..8],
            self.region,
            self.service
        )
    }

    fn signature(&self, date: &str, canonical: &str) -> String {
        let to_sign = format!(
            "AWS4-HMAC-SHA256\n{date}\n{}\n{}",
            self.scope(date),
            sha(canonical)
        );
        let key = hmac(format!("AWS4{}", self.secret).as_bytes(), &date[..8]);
        let key = hmac(
            &hmac(&hmac(&key, self.region), self.service),
            "aws4_request",
        );
        hex::encode(hmac(&key, &to_sign))
    }

    /// Sends a `ListTables` request with the signature in the `Authorization` header.
    async fn send(&self, server: &Server) -> TestResponse {
        self.send_to(server, "DynamoDB_20120810.ListTables", self.body, BODY)
            .await
    }

    /// Calls an operation.
    pub async fn call(&self, server: &Server, operation: &str, body: &str) -> TestResponse {
        self.send_to(server, &target(operation), body, body).await
    }

    /// Sends the body `sent` with the signature of `signed_body`.
    async fn send_to(
        &self,
        server: &Server,
        target: &str,
        signed_body: &str,
        sent: &str,
    ) -> TestResponse {
        let host = server.url.trim_start_matches("http://");
        let date = self.date();
        let signed = self.headers;
        let lines = signed.split(';').map(|name| match name {
            "host" => format!("host:{host}\n"),
            "x-amz-date" => format!("x-amz-date:{date}\n"),
            "x-amz-target" => format!("x-amz-target:{target}\n"),
            absent => format!("{absent}:\n"),
        });
        let lines: String = lines.collect();
        let canonical = format!("POST\n/\n\n{lines}\n{signed}\n{}", sha(signed_body));
        let signature = self.signature(&date, &canonical);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={signed}, Signature={signature}",
            self.id,
            self.scope(&date)
        );
        let headers = [
            ("content-type", "application/x-amz-json-1.0"),
            ("x-amz-target", target),
            ("x-amz-date", &date),
            ("authorization", &authorization),
        ];
        server.raw(Method::POST, "/", &headers, sent).await
    }
}

fn keys() -> Vec<User> {
    vec![User::admin("AKID", "secret", "123456789012")]
}

async fn server_with_keys() -> Server {
    Server::start_with(Config {
        access: access(keys()),
        ..Config::default()
    })
    .await
}

#[tokio::test]
async fn accepts_valid_signatures() {
    let server = server_with_keys().await;
    // An offset of 0 comes twice. The second request finds the derived key in the cache.
    for ahead in [0, -600, 600, 0] {
        let response = Signing { ahead, ..GOOD }.send(&server).await;
        assert_eq!(response.status, 200, "{ahead} s: {}", response.text);
    }
}

#[tokio::test]
async fn rejects_invalid_signatures() {
    let server = server_with_keys().await;
    let invalid = "InvalidSignatureException";
    for (signing, kind, expected_message) in [
        (
            Signing {
                secret: "other",
                ..GOOD
            },
            invalid,
            "The request signature we calculated does not match the signature you provided.",
        ),
        (
            Signing {
                body: "{ }",
                ..GOOD
            },
            invalid,
            "The request signature we calculated does not match",
        ),
        (
            Signing {
                id: "nobody",
                ..GOOD
            },
            "UnrecognizedClientException",
            "The security token included in the request is invalid.",
        ),
        (
            Signing {
                ahead: -1000,
                ..GOOD
            },
            invalid,
            "Signature expired: ",
        ),
        (
            Signing {
                ahead: 1000,
                ..GOOD
            },
            invalid,
            "Signature not yet current: ",
        ),
        (
            Signing {
                service: "s3",
                ..GOOD
            },
            invalid,
            "Credential should be scoped to correct service: 'dynamodb'. ",
        ),
        (
            Signing {
                region: "no.region",
                ..GOOD
            },
            invalid,
            "Credential should be scoped to a valid region. ",
        ),
    ] {
        let response = signing.send(&server).await;
        assert_eq!(response.status, 400, "{}", response.text);
        let json = response.json();
        assert_eq!(json["__type"], format!("com.amazon.coral.service#{kind}"));
        let message = json["message"].as_str().expect("a message");
        assert!(message.starts_with(expected_message), "{message}");
    }
}

#[tokio::test]
async fn checks_signature_dates_against_the_cluster_clock() {
    const AHEAD: i64 = 3600;
    let clock: Arc<WallClock> = Arc::default();
    clock.update_from_peers([AHEAD * 1000; 2]);
    let config = Config {
        access: access(keys()),
        clock: clock.clone(),
        ..Config::default()
    };
    let server = Server::start_with(config).await;
    let right = Signing {
        ahead: AHEAD,
        ..GOOD
    };
    let response = right.send(&server).await;
    assert_eq!(response.status, 200, "{}", response.text);
    let error = GOOD.send(&server).await;
    assert!(error.text.contains("expired"), "{}", error.text);
    // The client can correct its clock from the Date header.
    let reported = rfc2822::parse(error.header("date")).expect("a date");
    let ahead = reported.timestamp().as_second() - Timestamp::now().as_second();
    assert!((AHEAD - 20..=AHEAD + 1).contains(&ahead), "{ahead} s");

    let config = grpc::Config {
        access: access(keys()),
        clock,
        ..grpc::Config::default()
    };
    let (address, _stop) = start_grpc(&server, config).await;
    let mut kv = KvClient::new(channel(&address, None).await);
    for (ahead, code) in [(AHEAD, Code::NotFound), (0, Code::Unauthenticated)] {
        let seconds = (Timestamp::now().as_second() + ahead).unsigned_abs();
        let signature =
            grpc::authorization("AKID", "secret", "Get", seconds, &get("k").encode_to_vec());
        let mut call = tonic::Request::new(get("k"));
        let signature = signature.parse().expect("ASCII");
        call.metadata_mut().insert("authorization", signature);
        let error = kv.get(call).await.expect_err("there is no table");
        assert_eq!(error.code(), code, "{error:?}");
    }
}

#[tokio::test]
async fn authenticates_before_decompressing() {
    let server = server_with_keys().await;
    let headers = [
        ("content-type", "application/x-amz-json-1.0"),
        ("x-amz-target", "DynamoDB_20120810.ListTables"),
        ("content-encoding", "gzip"),
    ];
    let response = server.raw(Method::POST, "/", &headers, "no gzip").await;
    let kind = "com.amazon.coral.service#MissingAuthenticationTokenException";
    assert_eq!(response.json()["__type"], kind);
}

#[tokio::test]
async fn accepts_signatures_in_the_query_string() {
    let server = server_with_keys().await;
    let host = server.url.trim_start_matches("http://");
    let date = GOOD.date();
    let credential = format!("{}/{}", GOOD.id, GOOD.scope(&date)).replace('/', "%2F");
    let query = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={date}&X-Amz-Expires=60&X-Amz-SignedHeaders=host%3Bx-amz-target"
    );
    let signed = format!("host:{host}\nx-amz-target:{}\n", target("ListTables"));
    let canonical = format!(
        "POST\n/\n{query}\n{signed}\nhost;x-amz-target\n{}",
        sha(BODY)
    );
    let signature = GOOD.signature(&date, &canonical);
    let headers = [
        ("content-type", "application/x-amz-json-1.0"),
        ("x-amz-target", "DynamoDB_20120810.ListTables"),
    ];
    for (signature, status) in [(signature.as_str(), 200), ("00", 400)] {
        let path = format!("/?{query}&X-Amz-Signature={signature}");
        let response = server.raw(Method::POST, &path, &headers, BODY).await;
        assert_eq!(response.status, status, "{}", response.text);
    }
}

#[tokio::test]
async fn the_host_and_the_operation_must_be_signed_exactly_once() {
    let server = server_with_keys().await;
    for (headers, message) in [
        ("x-amz-date;x-amz-target", "'Host' must be"),
        ("host;x-amz-date", "'X-Amz-Target' must be"),
        ("host;x-amz-date;x-amz-target;x-amz-target", "only once"),
        ("a;host;x-amz-date;x-amz-target;A", "only once"),
    ] {
        let response = Signing { headers, ..GOOD }.send(&server).await;
        assert_eq!(response.status, 400, "{headers}");
        assert!(
            response.text.contains(message),
            "{headers}: {}",
            response.text
        );
    }
}

#[tokio::test]
async fn a_wrong_signature_gets_a_short_error_however_large_the_signed_headers_are() {
    let server = server_with_keys().await;
    let date = GOOD.date();
    let large = "x".repeat(30_000);
    for repetitions in [1, 10_000] {
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential=AKID/{}, SignedHeaders={}host;x-amz-target, Signature=00",
            GOOD.scope(&date),
            "a;".repeat(repetitions),
        );
        let headers = [
            ("content-type", "application/x-amz-json-1.0"),
            ("x-amz-target", "DynamoDB_20120810.ListTables"),
            ("x-amz-date", &date),
            ("authorization", &authorization),
            ("a", &large),
        ];
        let response = server.raw(Method::POST, "/", &headers, BODY).await;
        assert!(response.text.contains("SignatureException"));
        assert!(response.text.len() < 5_000, "{} bytes", response.text.len());
    }
}

#[tokio::test]
async fn a_web_origin_must_be_listed_unless_requests_are_signed() {
    let listed = |origin: &str| vec![origin.to_owned()];
    for (keys, cors_origins, status) in [
        (vec![], vec![], 403),
        (vec![], listed("http://app.test:3000"), 403),
        (vec![], listed("http://app.test"), 200),
        (vec![], listed("*"), 200),
        (keys(), vec![], 200),
        (keys(), listed("http://other.test"), 403),
    ] {
        let case = format!("{} keys, {cors_origins:?}", keys.len());
        let has_keys = !keys.is_empty();
        let server = Server::start_with(Config {
            access: access(keys),
            cors_origins,
            ..Config::default()
        })
        .await;
        let origin = ("origin", "http://app.test");
        let preflight = server.raw(Method::OPTIONS, "/", &[origin], "").await;
        assert_eq!(preflight.status, status, "{case}");
        let is_granted = preflight.header("access-control-allow-origin") == "*";
        assert_eq!(is_granted, status == 200, "{case}");

        // After DNS rebinding, a browser sends no preflight request.
        let headers = [
            origin,
            ("content-type", "application/x-amz-json-1.0"),
            ("x-amz-target", "DynamoDB_20120810.ListTables"),
            ("x-amz-date", "20300101T000000Z"),
            ("authorization", ANY_SIGNATURE),
        ];
        let response = server.raw(Method::POST, "/", &headers, BODY).await;
        let expected = if has_keys && status == 200 {
            400
        } else {
            status
        };
        assert_eq!(response.status, expected, "{case}: {}", response.text);
    }
}
