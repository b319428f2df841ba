//! The backup configuration of a local cluster. A Secret is a directory with one file per entry, as
//! it is when Kubernetes mounts it.

use std::collections::BTreeMap;

use super::Error;
use super::dir::{Dir, read_file, remove_if_exists, write_file};
use crate::crd::backup::BackupLocation;
use crate::error_chain::chain;
use crate::model::backup::{BackupConfigState, BackupPolicy};
use crate::platform::backup_config::{self, ConfigFile, ENTRIES, Secrets};

/// Reads the Secrets of a location.
///
/// # Errors
/// A file is unreadable.
pub fn secrets(dir: &Dir, location: &BackupLocation) -> Result<Secrets, Error> {
    let mut secrets = Secrets::default();
    for name in location.secret_names() {
        let secret = dir.secrets().join(name);
        if !secret.is_dir() {
            continue;
        }
        let mut entries = BTreeMap::new();
        for entry in ENTRIES {
            if let Some(text) = read_file(&secret.join(entry))? {
                entries.insert(entry.to_owned(), text.into_bytes());
            }
        }
        secrets.0.insert(name.clone(), entries);
    }
    Ok(secrets)
}

/// Explains an unusable Secret in the terms of the local platform.
#[must_use]
pub fn describe(dir: &Dir, error: &backup_config::Error) -> String {
    format!(
        "{error} (a local Secret is a directory in {}, with one file per entry)",
        dir.secrets().display()
    )
}

fn desired(dir: &Dir, policy: &BackupPolicy) -> Result<ConfigFile, String> {
    let secrets = secrets(dir, &policy.location).map_err(|error| chain(&error))?;
    // Only the owner of the directory can see the revision, so it needs no salt.
    backup_config::build(policy, &secrets, "").map_err(|error| describe(dir, &error))
}

/// Compares the stored configuration with the desired one.
pub(super) fn observe(dir: &Dir, policy: Option<&BackupPolicy>) -> BackupConfigState {
    let path = dir.backup_config();
    let desired = policy.map(|policy| desired(dir, policy));
    let is_outdated = match &desired {
        None => path.exists(),
        Some(Ok(file)) => read_file(&path).ok().flatten().as_ref() != Some(&file.json),
        Some(Err(_)) => false,
    };
    BackupConfigState {
        revision: desired.map(|desired| desired.map(|file| file.revision)),
        is_outdated,
    }
}

/// Writes or deletes the configuration. If a Secret is unusable, the previous one stays in effect.
pub(super) fn apply(dir: &Dir, policy: Option<&BackupPolicy>) -> Result<(), Error> {
    match policy.map(|policy| desired(dir, policy)) {
        None => remove_if_exists(&dir.backup_config()),
        Some(Ok(file)) => write_file(&dir.backup_config(), file.json.as_bytes()),
        Some(Err(_)) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn follows_the_secret_and_keeps_the_file_while_it_is_unusable() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = Dir::open(temporary.path()).expect("opened");
        let policy = BackupPolicy {
            location: BackupLocation {
                url: "s3://bucket".into(),
                secret_name: Some("s3".into()),
                ..BackupLocation::default()
            },
            claim_name: None,
            interval: Duration::from_secs(30),
            max_backlog_percent: 10,
            transfer_urls: Vec::new(),
        };
        let reconcile = |policy| {
            let was_outdated = observe(&dir, policy).is_outdated;
            apply(&dir, policy).expect("applied");
            assert!(!observe(&dir, policy).is_outdated);
            (was_outdated, fs::read_to_string(dir.backup_config()).ok())
        };
        assert_eq!(reconcile(Some(&policy)), (false, None));
        let secret = dir.secrets().join("s3");
        fs::create_dir_all(&secret).expect("created");
        fs::write(secret.join("AWS_ACCESS_KEY_ID"), "id").expect("written");
        for key in ["first", "second"] {
            fs::write(secret.join("AWS_SECRET_ACCESS_KEY"), key).expect("written");
            let (was_outdated, stored) = reconcile(Some(&policy));
            assert!(was_outdated && stored.expect("a file").contains(key));
        }
        fs::remove_dir_all(&secret).expect("deleted");
        assert!(reconcile(Some(&policy)).1.expect("kept").contains("second"));
        let problem = observe(&dir, Some(&policy)).revision.expect("observed");
        assert!(problem.expect_err("missing").contains("does not exist"));
        assert_eq!(reconcile(None), (true, None));
    }
}
