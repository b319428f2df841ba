//! Reads the CA that `spec.tls.secretName` supplies, and builds the files of a node's Secret.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use tokio::time::Instant;

use super::desired::Desired;
use super::identity::IdentitySecret;
use super::objects::NodeRef;
use super::observer::IDENTITY_KEPT;
use super::{Error, Observer};
use crate::model::tls::Offered;
use crate::platform::pki;

/// Returns an entry of a Secret as UTF-8 text.
pub(super) fn text(secret: Option<&Secret>, key: &str) -> Option<String> {
    let data = secret?.data.as_ref()?.get(key)?;
    String::from_utf8(data.0.clone()).ok()
}

/// Returns the files of a node's Secret: its configuration, the trusted CAs and its certificate. A
/// certificate that is still good is kept.
///
/// # Errors
/// The CA is damaged.
pub(super) fn files(
    kept: &IdentitySecret,
    there: Option<&Secret>,
    member: &NodeRef,
    desired: &Desired,
    config: String,
) -> Result<BTreeMap<String, ByteString>, Error> {
    let pair = text(there, "tls.crt").zip(text(there, "tls.key"));
    let pair = pair.map(|(cert, key)| pki::Pair { cert, key });
    let now = Timestamp::now().as_second();
    let good = pair.filter(|pair| kept.authorities().is_good(pair, &desired.tls, now));
    let pair = match good {
        Some(pair) => pair,
        None => kept.issue(member.id, &member.name, &desired.tls)?,
    };
    let files = [
        ("node.json", config),
        ("ca.crt", kept.authorities().bundle()),
        ("tls.crt", pair.cert),
        ("tls.key", pair.key),
    ];
    let files = files.map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes())));
    Ok(files.into())
}

/// The supplied CA as it was last read.
#[derive(Debug)]
pub(super) struct Offer {
    secret_name: String,
    read: Instant,
    pair: Result<pki::Pair, String>,
}

/// Returns the CA in a Secret, or the reason why it is unusable.
fn parse_ca(name: &str, secret: Option<&Secret>) -> Result<pki::Pair, String> {
    let Some(secret) = secret else {
        return Err(format!("the Secret {name} of spec.tls does not exist"));
    };
    let file = |key: &str| {
        text(Some(secret), key).ok_or_else(|| format!("the Secret {name} has no text in {key}"))
    };
    let now = Timestamp::now().as_second();
    pki::offered(&file("ca.crt")?, &file("ca.key")?, now)
        .map_err(|why| format!("the Secret {name} {why}"))
}

impl Observer {
    /// Reads the supplied CA, if the spec names a Secret and the cached copy has expired.
    ///
    /// # Errors
    /// The request failed or timed out.
    pub(super) async fn read_offer(&mut self) -> Result<(), Error> {
        let Some(name) = self.desired.tls.secret_name.clone() else {
            self.offer = None;
            return Ok(());
        };
        let is_fresh =
            |offer: &Offer| offer.secret_name == name && offer.read.elapsed() < IDENTITY_KEPT;
        if !self.offer.as_ref().is_some_and(is_fresh) {
            let secret = self.reader.secret(&name).await?;
            self.offer = Some(Offer {
                pair: parse_ca(&name, secret.as_ref()),
                secret_name: name,
                read: Instant::now(),
            });
        }
        Ok(())
    }

    /// Returns the supplied CA if it is usable.
    pub(super) fn offered_pair(&self) -> Option<&pki::Pair> {
        self.offer.as_ref()?.pair.as_ref().ok()
    }

    /// Returns the state of the supplied CA for the planner.
    pub(super) fn offered(&self) -> Option<Offered> {
        let offer = self.offer.as_ref()?;
        let fingerprint = |pair: &pki::Pair| match pki::facts(&pair.cert) {
            Ok(facts) => Offered::Valid(facts.fingerprint),
            Err(error) => Offered::Rejected(error.to_string()),
        };
        let refused = |why: &String| Offered::Rejected(why.clone());
        Some(offer.pair.as_ref().map_or_else(refused, fingerprint))
    }
}
