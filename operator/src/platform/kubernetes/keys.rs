//! Reads the access keys, and decides which pairs a node accepts.
//!
//! ```text
//! {A} ── the Secret changes to B; rolling restart ──► {B, A} ── next spec change ──► {B}
//! ```
//!
//! A node reads its keys at startup. A digest of them is recorded with its revision, so changed
//! keys make the node outdated, as a changed spec does. The previous pair stays valid, so that no
//! client is rejected while some nodes lack the new pair.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::error::{Class, Error};
use super::objects::{self, NodeRef};
use super::observer::SECRET_CACHE_TTL;
use super::{Observer, certificates, names, pod_state};
use crate::model::Auth;
use crate::platform::node_config::{AccessKey, NodeConfig};

/// The default account. It owns the tables of clients without keys or without an explicit account.
pub const ACCOUNT: &str = crate::admin_client::backups::ACCOUNT_DEFAULT;
/// The maximum number of key pairs that a node accepts, including the current one.
const PAIRS_MAX: usize = 4;

/// The length of the digest, which only has to distinguish key pairs.
const DIGEST_CHARS: usize = 16;

/// The result of the last read of the credentials Secret.
#[derive(Debug)]
pub(super) struct Seen {
    at: Instant,
    /// `None` without authentication, or if the keys are unavailable.
    digest: Option<String>,
    /// Whether the generated Secret was deleted or has the wrong owner.
    needs_repair: bool,
}

/// Returns a digest of the keys. It is visible on pods, so it is salted against guessing. The salt
/// is stored in the identity Secret.
fn digest(salt: &str, keys: &[AccessKey]) -> String {
    let mut hash = Sha256::new();
    hash.update(salt);
    for AccessKey {
        id,
        secret,
        account,
    } in keys
    {
        for text in [id, secret, account] {
            hash.update([0_u8]);
            hash.update(text);
        }
    }
    let mut text = hex::encode(hash.finalize());
    text.truncate(DIGEST_CHARS);
    text
}

/// Whether a result of [`Observer::revision_of`] shows that the node's keys have changed.
pub(super) fn are_outdated(started_revision: &str) -> bool {
    started_revision.contains('.')
}

/// Reads the key pair of a credentials Secret. Returns `None` if a part is missing or empty.
pub(super) fn access_key(secret: &Secret) -> Option<AccessKey> {
    let text = |key: &str| {
        let text = certificates::text(Some(secret), key)?.trim().to_owned();
        (!text.is_empty()).then_some(text)
    };
    Some(AccessKey {
        id: text("AWS_ACCESS_KEY_ID")?,
        secret: text("AWS_SECRET_ACCESS_KEY")?,
        account: text("account").unwrap_or_else(|| ACCOUNT.to_owned()),
    })
}

impl Observer {
    /// Reads the access keys of a bootstrapped cluster, if the cached copy has expired.
    pub(super) async fn read_keys(&mut self) -> Result<(), Error> {
        let is_fresh = |seen: &Seen| seen.at.elapsed() < SECRET_CACHE_TTL;
        if !self.is_formed() || self.keys.as_ref().is_some_and(is_fresh) {
            return Ok(());
        }
        let Some(name) = self.credentials_name() else {
            return self.cache_keys(&[], false);
        };
        let secret = match self.read_credentials(&name).await {
            Err(error) if error.class() == Class::Rejected => return self.cache_keys(&[], false),
            result => result?,
        };
        let is_wrong = |secret: &Secret| self.with_desired_owner(secret).is_some();
        let needs_repair =
            self.desired.auth == Auth::Generated && secret.as_ref().is_none_or(is_wrong);
        // Running nodes keep their keys if the Secret is unusable. The next start reports it.
        let key = secret.and_then(|secret| access_key(&secret));
        self.cache_keys(key.as_slice(), needs_repair)
    }

    /// Gets the Secret with the access keys, which the spec may name.
    pub(super) async fn read_credentials(&self, name: &str) -> Result<Option<Secret>, Error> {
        match self.desired.auth {
            Auth::Named(_) => self.reader.user_secret(name).await,
            Auth::Generated | Auth::Open => self.reader.secret(name).await,
        }
    }

    /// Caches the digest of the current keys.
    pub(super) fn cache_keys(
        &mut self,
        keys: &[AccessKey],
        needs_repair: bool,
    ) -> Result<(), Error> {
        let salt = self.own()?.salt.as_deref();
        self.keys = Some(Seen {
            at: Instant::now(),
            digest: salt
                .filter(|_| !keys.is_empty())
                .map(|salt| digest(salt, keys)),
            needs_repair,
        });
        Ok(())
    }

    pub(super) fn credentials_need_repair(&self) -> bool {
        self.keys.as_ref().is_some_and(|seen| seen.needs_repair)
    }

    /// Returns the name of the Secret with the access keys, or `None` without authentication.
    pub(super) fn credentials_name(&self) -> Option<String> {
        match &self.desired.auth {
            Auth::Open => None,
            Auth::Generated => Some(names::credentials(&self.desired.name)),
            Auth::Named(name) => Some(name.clone()),
        }
    }

    /// Returns a corrected copy of the generated Secret if its owner is wrong. Credentials are
    /// retained or deleted together with the volumes.
    pub(super) fn with_desired_owner(&self, secret: &Secret) -> Option<Secret> {
        let meta = objects::retained_meta(&self.desired, secret.name_any(), self.is_formed());
        let owners = meta.owner_references.as_deref().unwrap_or_default();
        if !names::has_same_owner_labels(&meta, &secret.metadata)
            || owners == secret.owner_references()
        {
            return None;
        }
        let mut secret = secret.clone();
        secret.metadata.owner_references = meta.owner_references;
        Some(secret)
    }

    fn digest_of_keys(&self) -> Option<&str> {
        self.keys.as_ref()?.digest.as_deref()
    }

    /// Returns the value to record for a starting node: its revision and the digest of its keys.
    pub(super) fn revision_tag(&self, revision: &str) -> String {
        match self.digest_of_keys() {
            Some(digest) => format!("{revision}.{digest}"),
            None => revision.to_owned(),
        }
    }

    /// Extracts the revision from a recorded value. If the keys have changed, the result matches no
    /// spec.
    pub(super) fn revision_of(&self, revision_tag: &str) -> String {
        match revision_tag.split_once('.') {
            Some((revision, keys)) if self.digest_of_keys().is_none_or(|now| now == keys) => {
                revision.to_owned()
            }
            _ => revision_tag.to_owned(),
        }
    }

    /// Returns the keys that a node accepts after its next start: the current ones, and those that
    /// it already accepts. The old keys are dropped when a spec change restarts the node and all
    /// nodes have the current keys.
    pub(super) fn accepted(
        &self,
        member: &NodeRef,
        revision: &str,
        existing: Option<&Secret>,
        now: Vec<AccessKey>,
    ) -> Vec<AccessKey> {
        let pods = self.all(&self.caches.pods);
        let all_know = pods.iter().all(|pod| {
            let revision_tag = pod_state::revision(pod);
            let known = revision_tag
                .as_ref()
                .and_then(|revision_tag| revision_tag.split_once('.'));
            known.map(|(_, keys)| keys) == self.digest_of_keys()
        });
        let own = self.cached(&self.caches.pods, &names::pod(&member.name));
        let runs_as = own.and_then(|pod| pod_state::revision(&pod));
        let is_changed =
            runs_as.is_some_and(|revision_tag| self.revision_of(&revision_tag) != revision);
        let config = certificates::text(existing, "node.json");
        let before = config.and_then(|text| serde_json::from_str::<NodeConfig>(&text).ok());
        let Some(before) = before.filter(|_| !(now.is_empty() || all_know && is_changed)) else {
            return now;
        };
        let mut accepted = now;
        for key in before.auth.access_keys {
            if accepted.iter().all(|other| other.id != key.id) {
                accepted.push(key);
            }
        }
        accepted.truncate(PAIRS_MAX);
        accepted
    }
}
