//! Signs requests with AWS Signature Version 4, as the SDKs do, and gRPC calls.

use hmac::{Hmac, KeyInit, Mac};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderMap, HeaderName, HeaderValue};
use jiff::Timestamp;
use sha2::{Digest, Sha256};

/// The access key of all nodes. They listen only on the loopback interface.
pub const ACCESS_KEY: &str = "bench";
pub const SECRET_KEY: &str = "bench-secret";

const JSON: &str = "application/x-amz-json-1.0";
const SIGNED_HEADERS: &str = "content-type;host;x-amz-date;x-amz-target";
/// The credential scope after its date.
const SCOPE: [&str; 3] = ["us-east-1", "dynamodb", "aws4_request"];

/// Signs the requests of one connection. It keeps what changes only once per second.
#[derive(Debug, Default)]
pub struct Signer {
    second: i64,
    time: String,
    scope: String,
    key: [u8; 32],
}

impl Signer {
    /// Returns the headers of a request.
    pub fn headers(&mut self, operation: &str, body: &[u8]) -> anyhow::Result<HeaderMap> {
        self.set_time(Timestamp::now());
        let Signer { time, scope, .. } = &*self;
        let target = match operation {
            "DescribeStream" | "GetShardIterator" | "GetRecords" => {
                format!("DynamoDBStreams_20120810.{operation}")
            }
            _ => format!("DynamoDB_20120810.{operation}"),
        };
        let canonical = format!(
            "POST\n/\n\ncontent-type:{JSON}\nhost:localhost\nx-amz-date:{time}\n\
             x-amz-target:{target}\n\n{SIGNED_HEADERS}\n{}",
            hex::encode(Sha256::digest(body))
        );
        let digest = hex::encode(Sha256::digest(canonical.as_bytes()));
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{digest}");
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={SIGNED_HEADERS}, \
             Signature={}",
            hex::encode(hmac(&self.key, &text))
        );
        let name = HeaderName::from_static;
        Ok(HeaderMap::from_iter([
            (HOST, HeaderValue::from_static("localhost")),
            (CONTENT_TYPE, HeaderValue::from_static(JSON)),
            (name("x-amz-date"), HeaderValue::from_str(time)?),
            (name("x-amz-target"), HeaderValue::try_from(target)?),
            (AUTHORIZATION, HeaderValue::try_from(authorization)?),
        ]))
    }

    fn set_time(&mut self, now: Timestamp) {
        if now.as_second() == self.second {
            return;
        }
        self.second = now.as_second();
        self.time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let date = &self.time[..8];
        self.scope = format!("{date}/{}", SCOPE.join("/"));
        let first = hmac(format!("AWS4{SECRET_KEY}").as_bytes(), date);
        self.key = SCOPE.iter().fold(first, |key, part| hmac(&key, part));
    }
}

/// Returns the `authorization` metadata of a gRPC call, as docs/reference/grpc.md defines it.
pub fn grpc_authorization(method: &str, message: &[u8]) -> anyhow::Result<HeaderValue> {
    let date = Timestamp::now().as_second();
    let digest = hex::encode(Sha256::digest(message));
    let text = format!("ringkv.kv.v1\n{method}\n{date}\n{digest}");
    let signature = hex::encode(hmac(SECRET_KEY.as_bytes(), &text));
    Ok(HeaderValue::try_from(format!(
        "RINGKV-HMAC-SHA256 Credential={ACCESS_KEY},Date={date},Digest={digest},Signature={signature}"
    ))?)
}

fn hmac(key: &[u8], text: &str) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().into()
}
