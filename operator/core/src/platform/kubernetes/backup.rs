//! Reads the Secrets that a backup location names, and observes the Secret
//! `<cluster>-backup-config`, which every node mounts.
//!
//! The nodes do not mount the user's Secrets, because naming another Secret would then change the
//! pod template. With a copy, a location can be added or changed without a restart.

use k8s_openapi::api::core::v1::Secret;
use kv_crd::backup::{BackupStore, CLAIM_DIR};
use tokio::time::Instant;

use super::api::Reader;
use super::error::{Class, Error};
use super::observer::SECRET_CACHE_TTL;
use super::{Observer, certificates, names};
use crate::model::backup::{BackupConfigState, BackupPolicy};
use crate::platform::backup_config::{self, ConfigFile, FILE_NAME, Secrets};

/// Reads the Secrets of a location.
///
/// # Errors
/// A request failed or timed out.
pub async fn secrets(reader: &Reader, store: &BackupStore) -> Result<Secrets, Error> {
    let mut secrets = Secrets::default();
    for name in store.secret_names() {
        if let Some(secret) = reader.user_secret(name).await? {
            let entries = secret.data.unwrap_or_default().into_iter();
            let entries = entries.map(|(key, data)| (key, data.0));
            secrets.0.insert(name.clone(), entries.collect());
        }
    }
    Ok(secrets)
}

/// The result of the last read.
#[derive(Debug)]
pub(super) struct Seen {
    at: Instant,
    /// The desired configuration, or the reason why there is none.
    pub desired: Result<ConfigFile, String>,
    /// Whether the Secret differs from a usable desired configuration.
    pub is_outdated: bool,
}

/// Returns the configuration that a Secret holds.
pub(super) fn stored(secret: Option<&Secret>) -> Option<String> {
    certificates::text(secret, FILE_NAME)
}

/// Rejects a directory that is not shared. A cluster of one node could otherwise keep its backups
/// on the volume that they are meant to protect.
fn unshared_directory(policy: &BackupPolicy) -> Option<String> {
    let path = std::path::Path::new(policy.location.url.strip_prefix("file://")?);
    let is_inside = path.starts_with(CLAIM_DIR) && !path.iter().any(|part| part == "..");
    (policy.claim_name.is_none() || !is_inside).then(|| {
        format!(
            "the nodes do not share the directory {}; set spec.backup.claimName, and use the URL \
             file://{CLAIM_DIR}",
            path.display()
        )
    })
}

impl Observer {
    /// Reads the Secrets if the cluster has a backup location and the cached result has expired.
    /// Other clusters cost no request.
    pub(super) async fn read_backup_config(&mut self) -> Result<(), Error> {
        let (Some(policy), Ok(identity)) = (&self.desired.backup, self.own()) else {
            self.backup = None;
            return Ok(());
        };
        if self
            .backup
            .as_ref()
            .is_some_and(|seen| seen.at.elapsed() < SECRET_CACHE_TTL)
        {
            return Ok(());
        }
        let salt = &identity.salt;
        let desired = match secrets(&self.reader, &policy.store()).await {
            Ok(secrets) => backup_config::build(policy, &secrets, salt).map_err(|e| e.to_string()),
            Err(error) if error.class() == Class::Rejected => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        let obstacle = self.isolation().or_else(|| unshared_directory(policy));
        let desired = obstacle.map_or(desired, Err);
        let name = names::backup_config(&self.desired.name);
        let existing = self.reader.secret(&name).await?;
        // The Secret of an earlier `KvCluster` of this name is about to be garbage collected.
        let is_owned = |secret: &&Secret| {
            let mut owners = secret.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.uid == self.desired.uid)
        };
        let stored = stored(existing.as_ref().filter(is_owned));
        self.backup = Some(Seen {
            at: Instant::now(),
            is_outdated: desired
                .as_ref()
                .is_ok_and(|file| stored.as_ref() != Some(&file.json)),
            desired,
        });
        Ok(())
    }

    pub(super) fn backup_config_state(&self) -> BackupConfigState {
        let seen = self.backup.as_ref();
        BackupConfigState {
            revision: seen.map(|seen| seen.desired.clone().map(|file| file.revision)),
            is_outdated: seen.is_some_and(|seen| seen.is_outdated),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kv_crd::backup::BackupLocation;

    use super::*;

    #[test]
    fn a_directory_must_be_on_the_shared_claim() {
        for (url, claim_name, is_accepted) in [
            ("s3://bucket", None, true),
            ("file:///backups", Some("shared"), true),
            ("file:///backups/rides", Some("shared"), true),
            ("file:///backups", None, false),
            ("file:///backups-2", Some("shared"), false),
            ("file:///backups/../data", Some("shared"), false),
        ] {
            let policy = BackupPolicy {
                location: BackupLocation {
                    url: url.into(),
                    ..BackupLocation::default()
                },
                encryption: None,
                claim_name: claim_name.map(str::to_owned),
                interval: Duration::from_secs(30),
                verify_interval: None,
                max_backlog_percent: 10,
                transfer_urls: Vec::new(),
            };
            assert_eq!(unshared_directory(&policy).is_none(), is_accepted, "{url}");
        }
    }
}
