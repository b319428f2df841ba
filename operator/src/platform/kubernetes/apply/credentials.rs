//! Creates and repairs the Secret `<cluster>-credentials`, which holds the generated access keys.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::KubernetesPlatform;
use crate::model::Auth;
use crate::platform::kubernetes::error::{Class, Error};
use crate::platform::kubernetes::keys::{ACCOUNT, access_key};
use crate::platform::kubernetes::{certificates, objects};
use crate::platform::node_config::{AccessKey, NodeConfig};

/// The prefix of generated access key IDs.
const ID_PREFIX: &str = "RKV";

impl KubernetesPlatform {
    /// Recreates the generated Secret or corrects its owner.
    pub(super) async fn repair_credentials(&mut self) -> Result<(), Error> {
        match self.access_keys().await {
            // Running nodes keep their keys. The next start of a node reports the error.
            Err(error) if error.class() == Class::Rejected => self.observer.cache_keys(&[], false),
            result => result.map(|_| ()),
        }
    }

    /// Returns the current access keys, and generates them if the spec names no Secret.
    ///
    /// # Errors
    /// A request failed, or the Secret is missing or incomplete.
    pub(super) async fn access_keys(&mut self) -> Result<Vec<AccessKey>, Error> {
        let keys = match self.observer.credentials_name() {
            Some(name) => vec![self.ensure_access_key(name).await?],
            None => Vec::new(),
        };
        self.observer.cache_keys(&keys, false)?;
        Ok(keys)
    }

    async fn ensure_access_key(&self, name: String) -> Result<AccessKey, Error> {
        let is_generated = self.observer.desired.auth == Auth::Generated;
        let secret = match self.observer.read_credentials(&name).await? {
            Some(secret) if is_generated => self.correct_owner(secret).await?,
            Some(secret) => secret,
            None if is_generated => self.create_credentials(&name).await?,
            None => {
                return Err(Error::Credentials {
                    name,
                    what: "does not exist",
                });
            }
        };
        access_key(&secret).ok_or(Error::Credentials {
            name,
            what: "has a missing or empty entry",
        })
    }

    async fn correct_owner(&self, secret: Secret) -> Result<Secret, Error> {
        let Some(corrected) = self.observer.with_desired_owner(&secret) else {
            return Ok(secret);
        };
        match self.writer.replace(&corrected).await {
            // The copy was stale. The next read finds the wrong owner again.
            Err(error) if error.class() == Class::Conflict => Ok(secret),
            result => result,
        }
    }

    /// Returns the generated key pair with which a node was started, if there is one.
    async fn pair_of_a_node(&self) -> Result<Option<AccessKey>, Error> {
        for member in self.observer.members().into_values() {
            let secret = self.observer.reader.secret(&member.name).await?;
            let config = certificates::text(secret.as_ref(), "node.json");
            let config = config.and_then(|text| serde_json::from_str::<NodeConfig>(&text).ok());
            let first = config.and_then(|config| config.auth.access_keys.into_iter().next());
            // A pair that an administrator supplied must not be copied into the generated Secret.
            if let Some(first) = first.filter(|first| first.id.starts_with(ID_PREFIX)) {
                return Ok(Some(first));
            }
        }
        Ok(None)
    }

    /// Creates the Secret, with names and formats that a pod can use as environment variables for
    /// an AWS SDK. If nodes already use a generated pair, the Secret was deleted, and that pair is
    /// restored so that clients keep working.
    async fn create_credentials(&self, name: &str) -> Result<Secret, Error> {
        let random = |chars: usize| -> String {
            const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
            (0..chars)
                .map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]))
                .collect()
        };
        let AccessKey {
            id,
            secret,
            account,
        } = match self.pair_of_a_node().await? {
            Some(pair) => pair,
            None => AccessKey {
                id: format!("{ID_PREFIX}{}", random(17)),
                secret: random(40),
                account: ACCOUNT.to_owned(),
            },
        };
        let pair = [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret)];
        // The default account is omitted, because every entry becomes an environment variable.
        let account = Some(("account", account)).filter(|(_, account)| account != ACCOUNT);
        let data = pair.into_iter().chain(account);
        let data = data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
        let secret = Secret {
            metadata: objects::retained_meta(
                &self.observer.desired,
                name.to_owned(),
                self.observer.is_formed(),
            ),
            data: Some(data.collect()),
            type_: Some("Opaque".to_owned()),
            ..Secret::default()
        };
        if let Some(created) = self.writer.create(&secret).await? {
            return Ok(created);
        }
        // The Secret was created concurrently. If it is gone again, the next attempt creates it.
        self.observer
            .reader
            .secret(name)
            .await?
            .ok_or_else(|| Error::Changed {
                name: name.to_owned(),
            })
    }
}
