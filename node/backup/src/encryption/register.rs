//! Records in a location which keys a cluster uses there, and decides which one encrypts.
//!
//! ```text
//!   <cluster>/keys/used/<number>-<fingerprint>-<ms>      empty; the key encrypts from then on
//!   <cluster>/keys/loaded/<number>-<fingerprint>-<node>  empty; the node has an unused key
//!   <cluster>/keys/removed/<number>-<fingerprint>-<ms>   empty; a node first lacked a used key
//! ```
//! Invariant: a key is recorded before it encrypts. The record is in the location, so it outlives
//! every configuration, and reveals a key that was replaced or an encryption that was switched off.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Key, Keyring};
use crate::format::{self, Names};
use crate::{Bucket, Error, Result};

/// The maximum number of records that are read.
const RECORDS_MAX: usize = 100_000;
/// The directories of a timeline that hold backups and recovery windows.
const DATA_DIRECTORIES: [&str; 3] = ["catalog", "pitr", "backups"];

/// The keys of one cluster in a location.
pub struct Register<'a> {
    /// The location, without encryption.
    pub bucket: &'a dyn Bucket,
    pub cluster_id: &'a str,
    /// The directory of the cluster's timeline.
    pub timeline: &'a str,
    /// The current time, in ms since the Unix epoch.
    pub now_ms: u64,
}

/// The key that encrypts new objects.
#[derive(Clone)]
pub struct Active {
    pub key: Key,
    /// When it took over from another key, in ms since the Unix epoch. 0 if it is the first one.
    pub rotated_ms: u64,
    /// When a node last found that another key was gone, in ms since the Unix epoch, or 0.
    pub removed_ms: u64,
}

/// The number and the fingerprint of a key.
type Identity = (u64, u64);

fn identity(key: &Key) -> Identity {
    (u64::from(key.number), key.fingerprint)
}

struct Record {
    key: Identity,
    /// A time or a node's ID.
    value: u64,
}

impl Record {
    fn is_of(&self, key: &Key) -> bool {
        self.key == identity(key)
    }
}

impl Register<'_> {
    fn prefix(&self, kind: &str) -> String {
        format!("{}/keys/{kind}/", self.cluster_id)
    }

    async fn read(&self, kind: &str) -> Result<Vec<Record>> {
        let mut names = Names::new(self.bucket, self.prefix(kind), String::new());
        let mut records = Vec::new();
        for _ in 0..RECORDS_MAX {
            let Some(name) = names.next().await? else {
                return Ok(records);
            };
            if let Some([number, fingerprint, value]) = format::numbers(&name) {
                let key = (number, fingerprint);
                records.push(Record { key, value });
            }
        }
        let prefix = self.prefix(kind);
        Err(Error::Bucket(format!("{prefix} has too many objects")))
    }

    async fn write(&self, kind: &str, (number, fingerprint): Identity, value: u64) -> Result<()> {
        let prefix = self.prefix(kind);
        let name = format!("{prefix}{number:016x}-{fingerprint:016x}-{value:016x}");
        self.bucket.put(&name, Bytes::new()).await
    }

    async fn has_plaintext(&self) -> Result<bool> {
        for directory in DATA_DIRECTORIES {
            let prefix = format!("{}/{directory}/", self.timeline);
            let first = self.bucket.list(&prefix, "", 1).await?.pop();
            let Some(name) = first else { continue };
            match self.bucket.get(&name).await {
                Ok(object) if format::is_sealed(&object) => return Ok(true),
                Err(error) if !error.is_permanent() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }

    /// Records each used key that is not among `keys`, and returns the time of the last such
    /// record. A node that was down during a removal has no other way to learn of it.
    async fn record_removals(&self, used: &[Record], keys: &Keyring) -> Result<u64> {
        let is_gone = |record: &&Record| !keys.0.iter().any(|key| record.is_of(key));
        let gone: BTreeSet<Identity> = used.iter().filter(is_gone).map(|it| it.key).collect();
        if gone.is_empty() {
            return Ok(0);
        }
        let (removed, mut last_ms) = (self.read("removed").await?, 0);
        for key in gone {
            let times = removed.iter().filter(|it| it.key == key).map(|it| it.value);
            let recorded_ms = times.max();
            if recorded_ms.is_none() {
                self.write("removed", key, self.now_ms).await?;
            }
            last_ms = last_ms.max(recorded_ms.unwrap_or(self.now_ms));
        }
        Ok(last_ms)
    }

    /// Returns the newest of the keys that is recorded, or `None` if there are no keys. If none is
    /// recorded, there is no other key to go on with, so the newest is recorded at once.
    ///
    /// # Errors
    /// [`Error::Key`] if the keys contradict what the location holds, or [`Error::Bucket`].
    pub async fn check(&self, keys: &Keyring) -> Result<Option<Active>> {
        let used = self.read("used").await?;
        let Some(newest) = keys.newest() else {
            if used.is_empty() {
                return Ok(None);
            }
            return Err(Error::Key(
                "the cluster's backups in this location are encrypted: set \
                 spec.backup.encryption again, or use a new location"
                    .to_owned(),
            ));
        };
        let is_used = |key: &Key| used.iter().any(|record| record.is_of(key));
        let is_taken = |key: &Key| used.iter().any(|it| it.key.0 == u64::from(key.number));
        if let Some(key) = keys.0.iter().find(|key| is_taken(key) && !is_used(key)) {
            return Err(Error::Key(format!(
                "key {} is not the key that has encrypted backups under that number: put the \
                 earlier key back, and add this one under a new number",
                key.number
            )));
        }
        let is_copy =
            |key: &Key| key.fingerprint == newest.fingerprint && key.number < newest.number;
        if let Some(older) = keys.0.iter().find(|key| is_copy(key)) {
            return Err(Error::Key(format!(
                "key {} is the same as key {}, so it rotates nothing: generate a new one",
                newest.number, older.number
            )));
        }
        let key = match keys.0.iter().rfind(|key| is_used(key)) {
            Some(key) => key,
            None => {
                if used.is_empty() && self.has_plaintext().await? {
                    return Err(Error::Key(
                        "the cluster has backups in this location that are not encrypted: use a \
                         new location with spec.backup.encryption"
                            .to_owned(),
                    ));
                }
                self.write("used", identity(newest), self.now_ms).await?;
                newest
            }
        };
        let own = used.iter().filter(|record| record.is_of(key));
        let since_ms = own.map(|record| record.value).min().unwrap_or(self.now_ms);
        let is_first = used.iter().all(|record| record.is_of(key));
        Ok(Some(Active {
            key: key.clone(),
            rotated_ms: if is_first { 0 } else { since_ms },
            removed_ms: self.record_removals(&used, keys).await?,
        }))
    }

    /// Announces that a node can decrypt with a key that is not in use yet.
    ///
    /// # Errors
    /// [`Error::Bucket`].
    pub async fn announce(&self, key: &Key, node: u64) -> Result<()> {
        self.write("loaded", identity(key), node).await
    }

    /// Records a key as used if all `nodes` have announced it.
    ///
    /// # Errors
    /// [`Error::Bucket`].
    pub async fn activate(&self, key: &Key, nodes: &[u64]) -> Result<()> {
        let loaded = self.read("loaded").await?;
        let has_it = |node: &u64| loaded.iter().any(|it| it.is_of(key) && it.value == *node);
        if nodes.iter().all(has_it) {
            self.write("used", identity(key), self.now_ms).await?;
            format::delete_until(self.bucket, self.prefix("loaded"), "").await?;
        }
        Ok(())
    }
}
