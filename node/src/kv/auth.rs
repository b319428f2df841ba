//! Authenticates gRPC calls when access keys are configured.
//!
//! A call carries this metadata:
//!
//! ```text
//! authorization: RINGKV-HMAC-SHA256 Credential=ID,Date=SECONDS,Digest=HEX,Signature=HEX
//! ```
//!
//! `Digest` is the SHA-256 of the serialized request message, without gRPC's five-byte prefix.
//! `Signature` is the HMAC-SHA256 of `ringkv.kv.v1\nMETHOD\nSECONDS\nDIGEST` under the secret key,
//! with the digest in lower-case hex.
//!
//! The signature is verified before any of the message is read, and the digest before the message
//! is decoded. An eavesdropper can repeat the same call for five minutes, but cannot change it. Use
//! TLS on networks that you do not trust.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Context, Poll};

use bytes::Bytes;
use futures::future::Either;
use hmac::{Hmac, KeyInit, Mac};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use hyper::body::Frame;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::Config;
use super::status::Refusal;
use crate::dynamo::{AccessKey, Error, Ids, Metrics, WallClock, account_of};

/// The first word of the `authorization` metadata.
pub const SCHEME: &str = "RINGKV-HMAC-SHA256";

/// The largest accepted difference between the clocks of the client and the cluster, in seconds.
const SKEW_MAX: u64 = 5 * 60;

/// A gRPC message starts with a compression flag and a big-endian 32-bit length.
const PREFIX_BYTES: usize = 5;

type Digest = [u8; 32];

/// The authenticated caller. [`Authenticated`] adds it to the extensions of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Principal {
    pub access_key: String,
    /// The account whose tables the caller uses.
    pub account: String,
}

/// Verifies signatures against the configured access keys.
#[derive(Debug)]
pub(super) struct Authority {
    keys: HashMap<String, AccessKey>,
    default_account: String,
    /// See [`Config::apart`].
    apart: Option<String>,
    clock: Arc<WallClock>,
    metrics: Arc<Metrics>,
    ids: Ids,
}

impl Authority {
    pub(super) fn new(config: &Config, metrics: Arc<Metrics>) -> Self {
        let keys = config.keys.iter();
        Authority {
            keys: keys.map(|key| (key.id.clone(), key.clone())).collect(),
            default_account: config.default_account.clone(),
            apart: config.apart.clone(),
            clock: config.clock.clone(),
            metrics,
            ids: Ids::new(),
        }
    }

    /// Identifies the caller when no keys are configured. Any claim is believed.
    fn unverified(&self, claim: Option<Claim<'_>>) -> Result<Principal, Error> {
        let access_key = claim.map_or("", |claim| claim.credential);
        let account = match &self.apart {
            Some(region) if !access_key.is_empty() => {
                account_of(&self.default_account, access_key, region)?
            }
            _ => self.default_account.clone(),
        };
        Ok(Principal {
            access_key: access_key.to_owned(),
            account,
        })
    }

    /// Verifies a call of `method`, such as `Get`, at `now` (seconds since 1970). Returns the
    /// caller and, if keys are configured, the digest that the message must have.
    ///
    /// # Errors
    /// DynamoDB's authentication errors.
    fn verify(
        &self,
        headers: &HeaderMap,
        method: &str,
        now: u64,
    ) -> Result<(Principal, Option<Digest>), Error> {
        let value = headers.get(AUTHORIZATION);
        let claim = value.and_then(|value| Claim::parse(value.to_str().ok()?));
        if self.keys.is_empty() {
            return Ok((self.unverified(claim)?, None));
        }
        value.ok_or(Error::MissingAuthenticationToken)?;
        let claim = claim.ok_or_else(|| {
            Error::IncompleteSignature(format!(
                "The authorization metadata must have this form: \
                 {SCHEME} Credential=ID,Date=SECONDS,Digest=HEX,Signature=HEX"
            ))
        })?;
        if claim.seconds.abs_diff(now) > SKEW_MAX {
            return Err(Error::InvalidSignature(format!(
                "Signature expired or not yet current: its date is {}, the current time is {now}, \
                 and they may differ by at most {SKEW_MAX} seconds",
                claim.seconds
            )));
        }
        let key = self
            .keys
            .get(claim.credential)
            .ok_or(Error::UnrecognizedClient)?;
        let expected = signature(&key.secret, method, claim.seconds, &claim.digest);
        if !bool::from(expected.ct_eq(&claim.signature)) {
            return Err(Error::InvalidSignature(
                "The signature does not match the method, date and digest. Check the secret key."
                    .into(),
            ));
        }
        let principal = Principal {
            access_key: key.id.clone(),
            account: key.account.clone(),
        };
        Ok((principal, Some(claim.digest)))
    }

    /// Counts a rejected call and returns its status.
    fn reject(&self, error: Error) -> Status {
        self.metrics.failed(None, error.name());
        Refusal::Api(error).status(self.ids.next().as_str(), false)
    }
}

/// The parsed `authorization` metadata.
#[derive(Debug)]
struct Claim<'m> {
    credential: &'m str,
    seconds: u64,
    digest: Digest,
    signature: Digest,
}

impl<'m> Claim<'m> {
    fn parse(text: &'m str) -> Option<Self> {
        let mut parts = text.strip_prefix(SCHEME)?.strip_prefix(' ')?.split(',');
        let mut part = |name: &str| -> Option<&'m str> {
            parts.next()?.trim().strip_prefix(name)?.strip_prefix('=')
        };
        Some(Claim {
            credential: part("Credential")?,
            seconds: part("Date")?.parse().ok()?,
            digest: hex::FromHex::from_hex(part("Digest")?).ok()?,
            signature: hex::FromHex::from_hex(part("Signature")?).ok()?,
        })
    }
}

/// Returns the `authorization` metadata for a call of `method`, such as `Get`, at `seconds` since
/// 1970. `message` must be exactly the serialized request that the client sends.
pub fn authorization(id: &str, secret: &str, method: &str, seconds: u64, message: &[u8]) -> String {
    let digest = Sha256::digest(message).into();
    let signature = hex::encode(signature(secret, method, seconds, &digest));
    let digest = hex::encode(digest);
    format!("{SCHEME} Credential={id},Date={seconds},Digest={digest},Signature={signature}")
}

fn signature(secret: &str, method: &str, seconds: u64, digest: &Digest) -> Digest {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes())
        .expect("HMAC accepts keys of every length (RFC 2104)");
    let digest = hex::encode(digest);
    mac.update(format!("ringkv.kv.v1\n{method}\n{seconds}\n{digest}").as_bytes());
    mac.finalize().into_bytes().into()
}

/// A service that passes only authenticated calls to `inner`.
#[derive(Clone, Debug)]
pub(super) struct Authenticated<S> {
    pub inner: S,
    pub authority: Arc<Authority>,
}

impl<S: NamedService> NamedService for Authenticated<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Authenticated<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<S::Response, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let authority = &self.authority;
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let now = u64::try_from(authority.clock.now()).unwrap_or(0);
        let (principal, digest) = match authority.verify(request.headers(), method, now) {
            Ok(verified) => verified,
            Err(error) => return Either::Right(ready(Ok(authority.reject(error).into_http()))),
        };
        request.extensions_mut().insert(principal);
        if let Some(digest) = digest {
            request = request.map(|body| {
                Body::new(SignedBody {
                    body,
                    check: DigestCheck::new(digest),
                    authority: authority.clone(),
                })
            });
        }
        Either::Left(self.inner.call(request))
    }
}

/// A request body that fails instead of yielding the last bytes of a message with the wrong digest.
/// The decoder waits for a complete message, so it never sees such a message.
struct SignedBody {
    body: Body,
    check: DigestCheck,
    authority: Arc<Authority>,
}

impl hyper::body::Body for SignedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = task::ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
            && let Err(error) = self.check.update(data)
        {
            return Poll::Ready(Some(Err(self.authority.reject(error))));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Checks that a body consists of one gRPC message with the expected digest.
struct DigestCheck {
    expected: Digest,
    /// The bytes of the prefix that have arrived.
    prefix: Vec<u8>,
    /// The number of bytes that have arrived after the prefix.
    received: u64,
    hasher: Sha256,
}

impl DigestCheck {
    fn new(expected: Digest) -> Self {
        DigestCheck {
            expected,
            prefix: Vec::with_capacity(PREFIX_BYTES),
            received: 0,
            hasher: Sha256::new(),
        }
    }

    /// Processes the next bytes of the body.
    ///
    /// # Errors
    /// [`Error::InvalidSignature`] if the bytes complete a message with another digest, or if they
    /// continue after the message.
    fn update(&mut self, data: &[u8]) -> Result<(), Error> {
        let (prefix, data) = data.split_at(data.len().min(PREFIX_BYTES - self.prefix.len()));
        self.prefix.extend_from_slice(prefix);
        let [_, a, b, c, d] = self.prefix[..] else {
            return Ok(());
        };
        let length = u64::from(u32::from_be_bytes([a, b, c, d]));
        self.received += data.len() as u64;
        self.hasher.update(data);
        let matches = || Digest::from(self.hasher.clone().finalize()) == self.expected;
        if self.received < length || self.received == length && matches() {
            return Ok(());
        }
        Err(Error::InvalidSignature(
            "The request message does not match the signed digest. Sign exactly the bytes that are \
             sent, and send one message per call."
                .into(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn verify(value: Option<&str>) -> Result<(Principal, Option<Digest>), Error> {
        let config = Config {
            keys: vec![AccessKey {
                id: "me".into(),
                secret: "s3cret".into(),
                account: "123456789012".into(),
            }],
            ..Config::default()
        };
        let mut headers = HeaderMap::new();
        if let Some(value) = value {
            headers.insert(AUTHORIZATION, value.parse().expect("ASCII"));
        }
        let metrics = Arc::new(Metrics::new(&mut Registry::default()));
        Authority::new(&config, metrics).verify(&headers, "Get", NOW)
    }

    #[test]
    fn a_signature_is_valid_for_one_method_and_message_for_five_minutes() {
        let sign = |id, secret, method, seconds| authorization(id, secret, method, seconds, b"a");
        let good = sign("me", "s3cret", "Get", NOW - 299);
        let (principal, digest) = verify(Some(&good)).expect("a valid signature");
        assert_eq!(principal.account, "123456789012");
        assert_eq!(digest, Some(Sha256::digest(b"a").into()));

        let hex_digest = |message| hex::encode(Sha256::digest(message));
        let other_digest = good.replace(&hex_digest(b"a"), &hex_digest(b"b"));
        let invalid = "InvalidSignatureException";
        let incomplete = "IncompleteSignatureException";
        let unknown = "UnrecognizedClientException";
        for (bad, name) in [
            (sign("me", "s3cret", "Get", NOW - 301), invalid),
            (sign("me", "s3cret", "Get", NOW + 301), invalid),
            (sign("me", "s3cret", "Put", NOW), invalid),
            (sign("me", "other", "Get", NOW), invalid),
            (other_digest, invalid),
            (sign("you", "s3cret", "Get", NOW), unknown),
            ("Bearer x".into(), incomplete),
            (good.replace("Digest=", "Other="), incomplete),
        ] {
            assert_eq!(verify(Some(&bad)).expect_err(&bad).name(), name, "{bad}");
        }
        assert_eq!(verify(None), Err(Error::MissingAuthenticationToken));
    }

    #[test]
    fn only_the_signed_message_passes_however_the_body_is_fragmented() {
        let passes = |signed: &[u8], body: &[u8], frame_bytes| {
            let mut check = DigestCheck::new(Sha256::digest(signed).into());
            body.chunks(frame_bytes)
                .all(|data| check.update(data).is_ok())
        };
        for frame_bytes in 1..20 {
            assert!(passes(b"abc", b"\0\0\0\0\x03abc", frame_bytes));
            assert!(passes(b"", b"\0\0\0\0\0", frame_bytes));
            for body in [
                &b"\0\0\0\0\x03abd"[..],
                // A shorter length would make the decoder see only a part of the signed message.
                b"\0\0\0\0\x02abc",
                b"\0\0\0\0\0",
                b"\0\0\0\0\x03abc\0\0\0\0\x01x",
            ] {
                assert!(!passes(b"abc", body, frame_bytes), "{body:?}");
            }
        }
    }
}
