//! The encryption keys of a node's backup location.
//!
//! Invariant: a node changes its location only with keys that a probe has *accepted*, by comparing
//! them with the location's [register](kv_backup::encryption::register). If a new configuration is
//! rejected, the node goes on with the keys that it has accepted before.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_backup::encryption::register::Active;
use kv_backup::encryption::{KEY_BYTES, Key, Keyring, Keys};
use kv_backup::{Error, Result};
use kv_proto::admin::EncryptionKey;
use kv_proto::backup_config::parse_keys;
use parking_lot::Mutex;

/// How long a read that lacked its key is reported. The workers retry it much sooner.
const MISSING_REPORTED: Duration = Duration::from_secs(120);

/// Decodes the keys of a location.
///
/// # Errors
/// [`Error::Key`], which does not quote the key.
pub(super) fn keyring_of(keys: &[EncryptionKey]) -> Result<Keyring> {
    let decode = |key: &EncryptionKey| {
        let mut secret = [0; KEY_BYTES];
        match hex::decode_to_slice(&key.secret, &mut secret) {
            Ok(()) => Ok(Key::new(key.number, secret)),
            Err(_) => Err(Error::Key(format!(
                "key {} does not consist of 64 hexadecimal digits",
                key.number
            ))),
        }
    };
    let keys: Result<Vec<Key>> = keys.iter().map(decode).collect();
    keys.map(Keyring::new)
}

/// Reads the keys in a directory that has a file for each entry of their Secret.
///
/// # Errors
/// Fails if a file is unreadable or is no key.
pub(super) fn read_keys(dir: &Path) -> std::result::Result<Keyring, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", dir.display());
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|error| failed(&error))? {
        let entry = entry.map_err(|error| failed(&error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // A mounted Secret also has hidden directories.
        if !name.starts_with('.') {
            let content = std::fs::read(entry.path()).map_err(|error| failed(&error))?;
            entries.push((name, content));
        }
    }
    let entries = entries.iter().map(|(name, it)| (name.as_str(), &it[..]));
    let keys = parse_keys(entries).map_err(|error| failed(&error))?;
    keyring_of(&keys).map_err(|error| failed(&error))
}

/// Keys that agree with a location.
pub(super) struct Accepted {
    pub location: String,
    pub cluster_id: String,
    pub keys: Keyring,
    /// `None` if the location is not encrypted.
    pub active: Option<Active>,
}

impl Accepted {
    fn active_number(&self) -> Option<u32> {
        self.active.as_ref().map(|active| active.key.number())
    }
}

#[derive(Default)]
struct State {
    /// The location in the configuration.
    own: Option<String>,
    configured: Keyring,
    accepted: Option<Accepted>,
    /// Why the last probe has failed.
    failure: Option<String>,
    /// The last read of the cluster's own objects that lacked its key.
    missing: Option<(Instant, String)>,
    /// When this process last saw a key go, in ms since the Unix epoch. The register records only
    /// the first removal of a key, by the first node.
    removed_ms: u64,
}

impl State {
    fn accepted_for(&self, location: &str) -> Option<&Accepted> {
        self.accepted.as_ref().filter(|it| it.location == location)
    }

    fn missing(&self) -> Option<&String> {
        let (at, error) = self.missing.as_ref()?;
        (at.elapsed() < MISSING_REPORTED).then_some(error)
    }
}

/// What a node reports about its keys, and tells its workers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeyStatus {
    /// The number of the key that encrypts new objects, or 0.
    pub active: u32,
    /// See [`kv_backup::Settings::key_rotated_ms`].
    pub rotated_ms: u64,
    /// See [`kv_backup::Settings::key_removed_ms`].
    pub removed_ms: u64,
}

/// The keys of the cluster's own location.
#[derive(Default)]
pub(super) struct OwnKeys(Mutex<State>);

impl OwnKeys {
    /// Takes over a new configuration.
    pub fn configure(&self, own: Option<String>, keys: Keyring) {
        let mut state = self.0.lock();
        (state.own, state.configured, state.failure) = (own, keys, None);
    }

    /// Records the error of a probe, if it has failed.
    pub fn probed(&self, failure: Option<String>) {
        self.0.lock().failure = failure;
    }

    /// Starts to use keys. `now_ms` counts from the Unix epoch.
    pub fn accept(&self, new: Accepted, now_ms: u64) {
        let mut state = self.0.lock();
        let old = state.accepted.take();
        let old = old.filter(|old| old.location == new.location);
        if let Some(key) = new.active_number()
            && old.as_ref().and_then(Accepted::active_number) != Some(key)
        {
            tracing::info!(key, "new backup objects are encrypted with this key");
        }
        if old.as_ref().is_some_and(|it| !new.keys.includes(&it.keys)) {
            tracing::info!("a backup key was removed, so all backups are verified again");
            state.removed_ms = now_ms;
        }
        // The key that was missing may be back.
        if old.is_none_or(|old| !old.keys.includes(&new.keys)) {
            state.missing = None;
        }
        state.accepted = Some(new);
    }

    pub fn status(&self) -> KeyStatus {
        let state = self.0.lock();
        let accepted = state.own.as_ref().and_then(|own| state.accepted_for(own));
        let active = accepted.and_then(|accepted| accepted.active.as_ref());
        KeyStatus {
            active: active.map_or(0, |active| active.key.number()),
            rotated_ms: active.map_or(0, |active| active.rotated_ms),
            removed_ms: active.map_or(0, |active| active.removed_ms.max(state.removed_ms)),
        }
    }

    /// Returns the error of a recent read of the cluster's own objects that lacked its key.
    pub fn missing(&self) -> Option<String> {
        self.0.lock().missing().cloned()
    }
}

/// The keys for the cluster's location or an earlier one. They follow the configuration, because a
/// task keeps its bucket for hours.
pub(super) struct LocationKeys {
    pub keys: Arc<OwnKeys>,
    pub location: String,
}

impl Keys for LocationKeys {
    fn for_writing(&self) -> Result<Option<Key>> {
        let state = self.keys.0.lock();
        // The current keys say nothing about whether another location is encrypted.
        if state.own.as_ref() != Some(&self.location) {
            return Err(Error::Changed("the backup location has changed"));
        }
        match (state.accepted_for(&self.location), &state.failure) {
            (Some(accepted), _) => Ok(accepted.active.as_ref().map(|it| it.key.clone())),
            (None, Some(failure)) => Err(Error::Bucket(failure.clone())),
            (None, None) => Err(Error::Changed(
                "the node has not tested the backup location yet",
            )),
        }
    }

    fn decrypt(&self, name: &str, object: Bytes) -> Result<Bytes> {
        let (keys, is_own) = {
            let state = self.keys.0.lock();
            match state.accepted_for(&self.location) {
                Some(it) => (it.keys.clone(), name.starts_with(&it.cluster_id)),
                None => (state.configured.clone(), false),
            }
        };
        let result = keys.decrypt(name, object);
        if is_own && let Err(Error::Key(error)) = &result {
            let mut state = self.keys.0.lock();
            if state.missing().is_none() {
                tracing::warn!(error = error.as_str(), "cannot decrypt a backup");
            }
            state.missing = Some((Instant::now(), error.clone()));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring(numbers: &[u8]) -> Keyring {
        let keys = numbers.iter();
        let keys = keys.map(|number| Key::new(u32::from(*number), [*number; KEY_BYTES]));
        Keyring::new(keys.collect())
    }

    fn accepted(numbers: &[u8]) -> Accepted {
        let keys = keyring(numbers);
        let active = keys.newest().cloned();
        Accepted {
            location: "s3://b".to_owned(),
            cluster_id: "own".to_owned(),
            active: active.map(|key| Active {
                key,
                rotated_ms: 0,
                removed_ms: 0,
            }),
            keys,
        }
    }

    fn configured() -> LocationKeys {
        let (keys, location) = (Arc::new(OwnKeys::default()), "s3://b".to_owned());
        keys.configure(Some(location.clone()), keyring(&[1]));
        LocationKeys { keys, location }
    }

    #[test]
    fn only_accepted_keys_write_and_only_to_their_location() {
        let own = configured();
        let written = || own.for_writing().map(|key| key.map(|key| key.number()));
        assert!(matches!(written(), Err(Error::Changed(_))));
        own.keys.probed(Some("rejected".to_owned()));
        assert_eq!(written(), Err(Error::Bucket("rejected".to_owned())));
        own.keys.accept(accepted(&[1]), 5);
        own.keys.configure(Some("s3://b".to_owned()), keyring(&[]));
        assert_eq!(written(), Ok(Some(1)));
        own.keys.configure(Some("s3://c".to_owned()), keyring(&[]));
        assert!(matches!(written(), Err(Error::Changed(_))));
        assert_eq!(own.keys.status(), KeyStatus::default());
    }

    #[test]
    fn a_removed_key_is_reported_until_it_is_back() {
        let own = configured();
        let read = |name: &str| {
            let object = Key::new(1, [1; KEY_BYTES]).encrypt(name, b"text").unwrap();
            own.decrypt(name, object).is_ok()
        };
        own.keys.accept(accepted(&[1]), 5);
        own.keys.accept(accepted(&[1, 2]), 6);
        assert_eq!(own.keys.status().removed_ms, 0);
        own.keys.accept(accepted(&[2]), 7);
        assert_eq!(own.keys.status().removed_ms, 7);
        assert!(!read("other/object") && own.keys.missing().is_none());
        assert!(!read("own/object"));
        own.keys.accept(accepted(&[2]), 8);
        assert!(own.keys.missing().unwrap().contains("key 1"));
        own.keys.accept(accepted(&[1, 2]), 9);
        assert!(read("own/object") && own.keys.missing().is_none());
    }
}
