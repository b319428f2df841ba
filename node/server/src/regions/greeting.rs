//! Greetings check the connections to peers, and carry the trust in a cluster through a CA
//! rotation.
//!
//! ```text
//! metadata leader ── Greeting { its CAs } ──► any node of the peer ─► stores them in its metadata
//!                 ◄─ Welcome { fingerprints of the CAs that the peer trusts }
//! ```
//!
//! A rotation first adds the new CA to the bundle. The operator lets that CA issue certificates
//! once the peers have reported it. The last announcement removes the old CA from their trust.
//!
//! Other nodes greet without CAs, because nodes load a new bundle at different times. A node
//! reconnects if its greeting fails, since it may have reached a node that is cut off from its
//! own cluster.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kv_api::Catalog;
use kv_core::meta::regions::{LearnCa, RegionChange, RegionHistory};
use parking_lot::Mutex;
use prost::Message;
use rustls::pki_types::CertificateDer;

use super::Regions;
use super::peers::trust_of;
use crate::region_transport::{Error, Method, Rejection, Trust, fingerprint, parse_bundle};

const INTERVAL: Duration = Duration::from_secs(3);
/// How long the receiver waits for its metadata leader.
const METADATA_TIMEOUT: Duration = Duration::from_secs(4);
/// The sender waits longer, so that its next announcement does not overtake this one.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of both messages, in bytes.
const BYTES_MAX: usize = 24 << 10;

/// The request of the method `greet` between regions.
#[derive(Clone, PartialEq, Message)]
struct Greeting {
    /// The CAs of the sender's cluster in PEM, or empty if the sender does not announce them.
    #[prost(string, tag = "1")]
    ca_bundle: String,
    #[prost(message, optional, tag = "2")]
    history: Option<RegionHistory>,
}

/// The response to a [`Greeting`].
#[derive(Clone, PartialEq, Message)]
struct Welcome {
    /// The SHA-256, in hex, of each CA that the receiver trusts for the sender's cluster.
    #[prost(string, repeated, tag = "1")]
    trusted_cas: Vec<String>,
}

/// The CAs of this cluster that each peer has last reported to trust.
#[derive(Debug, Default)]
pub struct TrustReports(Mutex<HashMap<String, Vec<String>>>);

impl TrustReports {
    /// Returns the fingerprints that the peer has reported to this node, if any.
    pub fn of(&self, peer: &str) -> Vec<String> {
        self.0.lock().get(peer).cloned().unwrap_or_default()
    }

    pub(super) fn forget(&self, peer: &str) {
        self.0.lock().remove(peer);
    }
}

impl Regions {
    /// Greets a peer periodically. Logs a wrong configuration once.
    pub(super) async fn keep_greeting(self: Arc<Self>, peer: String) {
        let mut logged = false;
        loop {
            match self.greet(&peer).await {
                Ok(welcome) => {
                    logged = false;
                    self.trust_reports
                        .0
                        .lock()
                        .insert(peer.clone(), welcome.trusted_cas);
                }
                Err(error) if error.is_misconfiguration() => {
                    if !std::mem::replace(&mut logged, true) {
                        tracing::warn!(region = peer, %error, "cannot connect to a region");
                    }
                }
                Err(error) => {
                    tracing::debug!(region = peer, %error, "a region did not answer a greeting");
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn greet(&self, peer: &str) -> Result<Welcome, Error> {
        let mut greeting = Greeting::default();
        let view = self.mailboxes.view();
        if view.meta_leader == Some(self.mailboxes.node) {
            greeting.history = view.state.regions.history_for(peer);
            greeting.ca_bundle = to_pem(&self.network.credentials().cas);
        }
        let body = greeting.encode_to_vec().into();
        let response = self
            .network
            .call(peer, Method::Greet, body, TIMEOUT)
            .await?;
        decode(response).map_err(Error::Rejected)
    }

    /// Handles the greeting of the peer `from`.
    pub(super) async fn welcome(&self, from: &str, body: Bytes) -> Result<Bytes, Rejection> {
        let Greeting { ca_bundle, history } = decode(body)?;
        let deadline = Instant::now() + METADATA_TIMEOUT;
        let failed = |error: kv_api::Error| Rejection::Failed(error.to_string());
        let authenticated = self.current_trust(from)?;
        self.router.catch_up(deadline).await.map_err(failed)?;
        let mut trust = self.current_trust(from)?;
        // If the trust has just changed, the sender may no longer be entitled to replace it.
        // Neither is a copy of the peer, which could lock the original out.
        if !ca_bundle.is_empty()
            && trust == authenticated
            && self.check_sender(from, history).is_ok()
        {
            let announced = parse_bundle(ca_bundle.as_bytes());
            let announced = announced.and_then(|cas| Trust::new(trust.cluster_id(), cas));
            let announced = announced.map_err(|error| Rejection::Invalid(error.to_string()))?;
            if announced != trust {
                let learn = RegionChange::LearnCa(LearnCa {
                    region: from.to_owned(),
                    cluster_id: trust.cluster_id().to_owned(),
                    ca: to_pem(announced.cas()),
                });
                self.router
                    .change_and_wait(learn.into(), deadline)
                    .await
                    .map_err(failed)?;
                trust = self.current_trust(from)?;
                tracing::info!(
                    region = from,
                    cas = trust.cas().len(),
                    "stored the new CAs of a region"
                );
            }
        }
        let trusted_cas = trust.cas().iter().map(fingerprint).collect();
        Ok(Welcome { trusted_cas }.encode_to_vec().into())
    }

    fn current_trust(&self, peer: &str) -> Result<Trust, Rejection> {
        let view = self.mailboxes.view.load();
        let unknown = || Rejection::Invalid(format!("region {peer} is no longer a peer"));
        let peer = view.state.regions.peer(peer).ok_or_else(unknown)?;
        trust_of(peer).map_err(|error| Rejection::Failed(error.to_string()))
    }
}

fn decode<M: Message + Default>(body: Bytes) -> Result<M, Rejection> {
    let message = (body.len() <= BYTES_MAX).then(|| M::decode(body).ok());
    let malformed = || Rejection::Invalid("the greeting is malformed or too large".into());
    message.flatten().ok_or_else(malformed)
}

/// Encodes certificates as in RFC 7468. The original file is not sent, because it may also contain
/// a key.
fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    let mut pem = String::new();
    for certificate in certificates {
        pem.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(48) {
            STANDARD.encode_string(line, &mut pem);
            pem.push('\n');
        }
        pem.push_str("-----END CERTIFICATE-----\n");
    }
    pem
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::testing::Authority;

    #[test]
    fn announces_only_the_certificates_of_a_bundle() {
        let cas = Authority::new().pem() + &Authority::new().pem();
        let (_, key) = Authority::new().issue(&kv_proto::identity::Identity::operator("c"));
        let parsed = parse_bundle((key + &cas).as_bytes()).unwrap();
        assert_eq!(to_pem(&parsed), cas);
    }

    #[test]
    fn rejects_large_messages_before_decoding() {
        let welcome = |cas: usize| Welcome {
            trusted_cas: vec![String::new(); cas],
        };
        assert_eq!(decode(welcome(2).encode_to_vec().into()), Ok(welcome(2)));
        assert!(decode::<Welcome>(welcome(BYTES_MAX).encode_to_vec().into()).is_err());
    }
}
