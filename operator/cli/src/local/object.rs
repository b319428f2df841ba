//! `status.json`: the `KvCluster` as an API server would store it, with the applied spec, its
//! generation and the status. The file is written only when it changes.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kv_crd::{KvCluster, KvClusterStatus};
use kv_local::Error;
use kv_local::dir::{Dir, read_json, write_file};

/// Stores the `KvCluster` of one directory.
#[derive(Debug)]
pub struct Store {
    dir: Dir,
    object: Option<KvCluster>,
}

impl Store {
    /// Opens the store and reads the object, if there is one.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub fn open(dir: Dir) -> Result<Self, Error> {
        let object = read_json(&dir.status())?;
        Ok(Self { dir, object })
    }

    /// Returns the object, if one was ever applied.
    #[must_use]
    pub const fn get(&self) -> Option<&KvCluster> {
        self.object.as_ref()
    }

    /// Stores a validated object. Returns whether its spec changed, which increments the
    /// generation.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn apply(&mut self, new: KvCluster, now: Timestamp) -> Result<bool, Error> {
        let mut next = new;
        let old = self.object.as_ref();
        let changed = old.is_none_or(|old| old.spec != next.spec);
        let generation = old.and_then(|old| old.metadata.generation).unwrap_or(0);
        next.metadata.generation = Some(generation + i64::from(changed));
        next.metadata.creation_timestamp = old
            .and_then(|old| old.metadata.creation_timestamp.clone())
            .or(Some(Time(seconds(now))));
        next.status = old.and_then(|old| old.status.clone());
        self.put(next)?;
        Ok(changed)
    }

    /// Stores a new status.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn set_status(&mut self, status: KvClusterStatus) -> Result<(), Error> {
        let Some(old) = &self.object else {
            return Ok(());
        };
        let mut next = old.clone();
        next.status = Some(status);
        self.put(next)
    }

    fn put(&mut self, next: KvCluster) -> Result<(), Error> {
        if self.object.as_ref() == Some(&next) {
            return Ok(());
        }
        let path = self.dir.status();
        let corrupt = |source| Error::Corrupt {
            path: path.clone(),
            source,
        };
        let text = serde_json::to_vec_pretty(&next).map_err(corrupt)?;
        write_file(&path, &text)?;
        self.object = Some(next);
        Ok(())
    }
}

/// Truncates a time to whole seconds. Kubernetes timestamps are serialized in seconds, so a more
/// precise time would change when it is read back.
#[must_use]
pub fn seconds(now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use kv_crd::manifest;

    use super::*;

    fn cluster(spec: &str) -> KvCluster {
        let head = "apiVersion: ringkv.dev/v1alpha1\nkind: KvCluster\nmetadata: {name: rides}\n";
        manifest::parse(&format!("{head}spec: {spec}\n"), None).expect("valid")
    }

    #[test]
    fn generation_follows_the_spec_and_survives_a_restart() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let mut store = Store::open(dir.clone()).expect("empty");
        let now = Timestamp::from_second(1_700_000_000).expect("in range");
        assert!(store.apply(cluster("{nodes: 3}"), now).expect("applied"));
        let status = KvClusterStatus {
            nodes_up: 3,
            ..KvClusterStatus::default()
        };
        store.set_status(status.clone()).expect("stored");
        let mut store = Store::open(dir).expect("read");
        assert!(!store.apply(cluster("{nodes: 3}"), now).expect("applied"));
        assert!(
            store
                .apply(cluster("{nodes: 3, auth: {mode: None}}"), now)
                .expect("applied")
        );
        let object = store.get().expect("an object");
        assert_eq!(
            (object.metadata.generation, object.status.as_ref()),
            (Some(2), Some(&status))
        );
    }
}
