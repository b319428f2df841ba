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
//! with the digest in lower-case hex. Temporary credentials also send their session token in
//! `x-amz-security-token`.
//!
//! The signature is verified before any of the message is read, and the digest before the message
//! is decoded. An eavesdropper can repeat the same call for five minutes, but cannot change it. Use
//! TLS on networks that you do not trust.

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kv_access::audit::{self, Reason, Record};
use kv_access::{Access, Key};
use kv_frontend::Client;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use tonic::Status;

use super::Config;
use super::status::CallError;
use kv_dynamo::{Error, Ids, Metrics, WallClock, account_of, check_transport};

/// The first word of the `authorization` metadata.
pub const SCHEME: &str = "RINGKV-HMAC-SHA256";
/// The metadata with the session token of temporary credentials.
const SESSION_TOKEN: &str = "x-amz-security-token";

/// The largest accepted difference between the clocks of the client and the cluster, in seconds.
const SKEW_MAX: u64 = 5 * 60;

type Digest = [u8; 32];

/// The authenticated caller. The gate adds it to the extensions of each request.
#[derive(Clone, Debug)]
pub(super) struct Principal {
    /// The name in resource policies. Without access keys, it is the claimed access key ID.
    pub user: String,
    /// The key that signed the call, or `None` if all calls are accepted.
    pub key: Option<Arc<Key>>,
    /// The account whose tables the caller uses.
    pub account: String,
}

/// Verifies signatures against the configured access keys.
#[derive(Debug)]
pub(super) struct Authority {
    access: Arc<Access>,
    default_account: String,
    /// See `Config::isolated_region`.
    isolated_region: Option<String>,
    clock: Arc<WallClock>,
    metrics: Arc<Metrics>,
    ids: Ids,
}

impl Authority {
    pub(super) fn new(config: &Config, metrics: Arc<Metrics>) -> Self {
        Authority {
            access: config.access.clone(),
            default_account: config.default_account.clone(),
            isolated_region: config.isolated_region.clone(),
            clock: config.clock.clone(),
            metrics,
            ids: Ids::new(),
        }
    }

    /// Identifies the caller when no keys are configured. The claimed access key is trusted.
    fn unverified(&self, claim: Option<Claim<'_>>) -> Result<Principal, Error> {
        let access_key = claim.map_or("", |claim| claim.credential);
        let account = match &self.isolated_region {
            Some(region) if !access_key.is_empty() => {
                account_of(&self.default_account, access_key, region)?
            }
            _ => self.default_account.clone(),
        };
        Ok(Principal {
            user: access_key.to_owned(),
            key: None,
            account,
        })
    }

    /// Verifies a call of `method`, such as `Get`. Returns the caller and, if keys are configured,
    /// the digest that the message must have.
    ///
    /// # Errors
    /// DynamoDB's authentication errors.
    pub(super) fn authenticate(
        &self,
        client: &Client,
        headers: &HeaderMap,
        method: &str,
    ) -> Result<(Principal, Option<Digest>), Error> {
        check_transport(&self.access, client)?;
        self.verify(
            headers,
            method,
            u64::try_from(self.clock.now()).unwrap_or(0),
        )
    }

    /// `now` is in seconds since 1970.
    fn verify(
        &self,
        headers: &HeaderMap,
        method: &str,
        now: u64,
    ) -> Result<(Principal, Option<Digest>), Error> {
        let value = headers.get(AUTHORIZATION);
        let claim = value.and_then(|value| Claim::parse(value.to_str().ok()?));
        let current = self.access.current();
        if !current.requires_keys {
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
        let token = headers.get(SESSION_TOKEN).and_then(|it| it.to_str().ok());
        let key = current.find(claim.credential, token, now.cast_signed())?;
        let expected = signature(&key.secret, method, claim.seconds, &claim.digest);
        if !bool::from(expected.ct_eq(&claim.signature)) {
            return Err(Error::InvalidSignature(
                "The signature does not match the method, date and digest. Check the secret key."
                    .into(),
            ));
        }
        let principal = Principal {
            user: key.user.clone(),
            key: Some(key.clone()),
            account: key.account.clone(),
        };
        Ok((principal, Some(claim.digest)))
    }

    /// Counts a rejected call and returns its status.
    pub(super) fn reject(&self, error: Error) -> Status {
        self.status(error, self.ids.next().as_str())
    }

    /// Like [`Authority::reject`], for a call that failed to authenticate. It is also written to
    /// the audit log.
    pub(super) fn deny(&self, error: Error, client: &Client, headers: &HeaderMap) -> Status {
        let id = self.ids.next();
        let request = audit::Request {
            api: "grpc",
            operation: None,
            client: client.address,
            id: id.as_str(),
        };
        let value = headers.get(AUTHORIZATION);
        let claim = value.and_then(|value| Claim::parse(value.to_str().ok()?));
        self.access.audit.write(&Record {
            claimed_key_id: claim.map(|claim| claim.credential),
            ..request.record(Reason::Unauthenticated, error.name())
        });
        self.status(error, id.as_str())
    }

    fn status(&self, error: Error, request_id: &str) -> Status {
        self.metrics.failed(None, error.name());
        CallError::from(error).status(request_id, false)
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

/// Checks that `message` is the one that was signed.
///
/// # Errors
/// [`Error::InvalidSignature`].
pub(super) fn check_digest(message: &[u8], signed: &Digest) -> Result<(), Error> {
    if Digest::from(Sha256::digest(message)) == *signed {
        return Ok(());
    }
    Err(Error::InvalidSignature(
        "The request message does not match the signed digest. Sign exactly the bytes that are sent."
            .into(),
    ))
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn verify(value: Option<&str>) -> Result<(Principal, Option<Digest>), Error> {
        let user = kv_access::config::User::admin("me", "s3cret", "123456789012");
        let access = Access::new(&kv_access::Config::with_users(vec![user]));
        let config = Config {
            access: Arc::new(access.expect("valid")),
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
        assert_eq!(verify(None).err(), Some(Error::MissingAuthenticationToken));
    }
}
