//! The backup configuration of a node, and the buckets that it allows.
//!
//! The metadata names a location by a string, which has one of three forms:
//!
//! | Form | Meaning |
//! | --- | --- |
//! | A URL | The cluster's location, now or earlier. It is reached with the current credentials. |
//! | JSON | The source of a restore from another cluster, with its own credentials and keys. |
//! | `built-in` | The directory `backups` of `kv-node dev`. |

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_backup::encryption::{EncryptedBucket, Keyring, Keys};
use kv_backup::{Error, Result};
use kv_bucket::{Access, AccessKey, Bucket, BucketUrl, Demands};
use kv_proto::admin::{EncryptionKey, Location, NodeBackupStatus};
use kv_proto::backup_config::BackupConfig;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::keys::{LocationKeys, OwnKeys, keyring_of};
use super::objects::{LastWrite, Objects};

const BUILT_IN: &str = "built-in";
const BUILT_IN_INTERVAL_MS: u64 = 1000;
const BUILT_IN_BACKLOG_PERCENT: u32 = 10;
/// The number of open buckets at which all are closed.
const OPEN_MAX: usize = 32;
/// The shortest time for which a failed upload is reported.
const WRITE_ERROR_MIN: Duration = Duration::from_secs(10);

/// Where the configuration comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// The file that the operator writes. Without one, the cluster has no location.
    File(Option<PathBuf>),
    /// The directories of `kv-node dev`. Each subdirectory of `buckets` stands in for an S3 bucket.
    BuiltIn { backups: PathBuf, buckets: PathBuf },
}

#[derive(Default)]
struct State {
    config: Option<Arc<BackupConfig>>,
    /// Why the file could not be loaded. The previous configuration stays in effect.
    file_error: Option<String>,
    /// The result of the last probe with the current configuration.
    probe: Option<std::result::Result<(), String>>,
    open: HashMap<String, Bucket>,
}

/// The current configuration and its open buckets.
pub struct Locations {
    source: Source,
    state: Mutex<State>,
    last_write: Arc<LastWrite>,
    pub(super) keys: Arc<OwnKeys>,
}

/// The name of a location that has its own credentials.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Foreign {
    /// The location without its encryption keys.
    #[serde(flatten)]
    location: Location,
    /// The keys as JSON, encrypted with the metadata key, in hexadecimal. The metadata is on every
    /// volume and in its snapshots, which must not suffice to read the backups.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    encrypted_keys: String,
}

/// The part of an S3 bucket that an export or an import may use.
pub(super) struct Place {
    /// Names are complete keys.
    pub bucket: Bucket,
    /// The allowed folder. It is empty if the whole bucket is allowed.
    pub folder: String,
    /// The folder of the backups, if they are in the same bucket.
    pub excluded: Option<String>,
}

pub(super) fn access_of(location: &Location) -> Access {
    let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    Access {
        endpoint: given(&location.endpoint),
        region: given(&location.region),
        // A Secret that was created from files often has line breaks at the ends of its values.
        key: location.credentials.as_ref().map(|key| AccessKey {
            id: key.access_key_id.trim().to_owned(),
            secret: key.secret_access_key.trim().to_owned(),
            session_token: given(&key.session_token),
        }),
        ca_pem: given(&location.ca_pem),
        demands: Demands::default(),
    }
}

/// Returns the name of the location in a configuration.
pub(super) fn name_of(config: &BackupConfig) -> String {
    config.location.url.trim_end_matches('/').to_owned()
}

/// Returns the configuration, if there is one, and the keys of its location.
fn read_config(path: &Path) -> std::result::Result<(Option<BackupConfig>, Keyring), String> {
    let file = path.display();
    let config: BackupConfig = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok((None, Keyring::default())),
        Err(error) => return Err(format!("cannot read {file}: {error}")),
        // The parser's message may quote a credential.
        Ok(text) => serde_json::from_slice(&text).map_err(|error| {
            format!(
                "{file} is not a valid backup configuration (line {})",
                error.line()
            )
        })?,
    };
    let keys = keyring_of(&config.location.encryption_keys);
    let keys = keys.map_err(|error| format!("{file} is not valid: {error}"))?;
    Ok((Some(config), keys))
}

impl Locations {
    pub(super) fn load(source: Source) -> Locations {
        let built_in = matches!(source, Source::BuiltIn { .. }).then(|| BackupConfig {
            location: Location {
                url: BUILT_IN.to_owned(),
                ..Location::default()
            },
            interval_ms: BUILT_IN_INTERVAL_MS,
            max_backlog_percent: BUILT_IN_BACKLOG_PERCENT,
            ..BackupConfig::default()
        });
        let locations = Locations {
            source,
            state: Mutex::new(State {
                config: built_in.map(Arc::new),
                ..State::default()
            }),
            last_write: Arc::default(),
            keys: Arc::default(),
        };
        locations.reload();
        locations
    }

    /// Reads the configuration file again.
    pub(super) fn reload(&self) {
        let Source::File(Some(path)) = &self.source else {
            return;
        };
        let read = read_config(path);
        let mut state = self.state.lock();
        match read {
            Ok((config, _)) if config.as_ref() == state.config.as_deref() => {
                state.file_error = None;
            }
            Ok((config, keys)) => {
                let url = config
                    .as_ref()
                    .map_or("none", |config| &config.location.url);
                tracing::info!(location = url, "loaded the backup configuration");
                self.last_write.clear();
                self.keys.configure(config.as_ref().map(name_of), keys);
                *state = State {
                    config: config.map(Arc::new),
                    ..State::default()
                };
            }
            Err(error) => {
                if state.file_error.as_ref() != Some(&error) {
                    tracing::warn!(error, "keeping the previous backup configuration");
                }
                state.file_error = Some(error);
            }
        }
    }

    pub(super) fn config(&self) -> Option<Arc<BackupConfig>> {
        self.state.lock().config.clone()
    }

    pub(super) fn is_built_in(&self) -> bool {
        matches!(self.source, Source::BuiltIn { .. })
    }

    /// Returns the name of the location for new backups.
    pub fn own(&self) -> Option<String> {
        self.config().as_deref().map(name_of)
    }

    /// Returns the name of a location that has its own credentials. The name contains them, so it
    /// must appear in no log and no response.
    ///
    /// # Errors
    /// Fails if the location has encryption keys, and they are invalid or cannot be protected.
    pub fn foreign(&self, location: &Location) -> Result<String> {
        let mut foreign = Foreign {
            location: location.clone(),
            encrypted_keys: String::new(),
        };
        let keys = std::mem::take(&mut foreign.location.encryption_keys);
        if !keys.is_empty() {
            keyring_of(&keys)?;
            let json = serde_json::json!(keys).to_string();
            let metadata_keys = self.metadata_keys()?;
            let key = metadata_keys.newest().ok_or(Error::NoLocation)?;
            foreign.encrypted_keys = hex::encode(key.encrypt(&location.url, json.as_bytes())?);
        }
        Ok(serde_json::json!(foreign).to_string())
    }

    /// Returns a keyring that holds the metadata key.
    fn metadata_keys(&self) -> Result<Keyring> {
        let config = self.config().ok_or(Error::NoLocation)?;
        let key = config.metadata_key.clone().ok_or_else(|| {
            Error::Key("the nodes' backup configuration has no metadata key".to_owned())
        })?;
        keyring_of(&[key])
    }

    /// Returns a foreign location with its encryption keys.
    fn reveal(&self, foreign: Foreign) -> Result<Location> {
        let mut location = foreign.location;
        if !foreign.encrypted_keys.is_empty() {
            let metadata_keys = self.metadata_keys()?;
            let encrypted = hex::decode(&foreign.encrypted_keys).unwrap_or_default();
            let json = metadata_keys.decrypt(&location.url, encrypted.into()).ok();
            let keys: Option<Vec<EncryptionKey>> =
                json.and_then(|json| serde_json::from_slice(&json).ok());
            location.encryption_keys = keys.ok_or_else(|| {
                let message = "the nodes' metadata key has changed since the restore began: \
                    cancel the restore, and start it again";
                Error::Key(message.to_owned())
            })?;
        }
        Ok(location)
    }

    /// Returns whether `name` is that of `location`, with the same credentials and keys.
    pub fn is_named(&self, name: &str, location: &Location) -> bool {
        let foreign = serde_json::from_str::<Foreign>(name);
        foreign.is_ok_and(|it| self.reveal(it).is_ok_and(|named| named == *location))
    }

    /// Returns whether the name of a foreign location has the URL of `location`.
    pub fn has_url(name: &str, location: &Location) -> bool {
        serde_json::from_str::<Location>(name).is_ok_and(|named| named.url == location.url)
    }

    /// Opens the location with this name, without encryption.
    pub(super) fn open(&self, name: &str) -> Result<Bucket> {
        if let (BUILT_IN, Source::BuiltIn { backups, .. }) = (name, &self.source) {
            return Ok(Bucket::local(backups.clone(), true));
        }
        let config = {
            let state = self.state.lock();
            if let Some(bucket) = state.open.get(name) {
                return Ok(bucket.clone());
            }
            state.config.clone()
        };
        let location = serde_json::from_str(name).or_else(|_| match &config {
            Some(config) => Ok(Location {
                url: name.to_owned(),
                ..config.location.clone()
            }),
            None => Err(Error::NoLocation),
        })?;
        let url = location.url.parse();
        let opened = url.and_then(|url| Bucket::open(&url, &access_of(&location)));
        let bucket = opened.map_err(|error| Error::Bucket(error.to_string()))?;
        let mut state = self.state.lock();
        if state.open.len() >= OPEN_MAX {
            state.open.clear();
        }
        // The credentials may have been rotated in the meantime.
        if state.config == config {
            state.open.insert(name.to_owned(), bucket.clone());
        }
        Ok(bucket)
    }

    /// Opens a location for the workers. Failed uploads to the cluster's own location are reported
    /// in the status.
    pub(super) fn objects(&self, name: &str) -> Result<Arc<dyn kv_backup::Bucket>> {
        let is_own = self.own().is_some_and(|own| own == name);
        let last_write = is_own.then(|| self.last_write.clone());
        let objects = Arc::new(Objects::new(self.open(name)?, last_write));
        let keys: Arc<dyn Keys> = match serde_json::from_str::<Foreign>(name) {
            Ok(foreign) => Arc::new(keyring_of(&self.reveal(foreign)?.encryption_keys)?),
            Err(_) if self.is_built_in() => Arc::new(Keyring::default()),
            Err(_) => Arc::new(LocationKeys {
                keys: self.keys.clone(),
                location: name.to_owned(),
            }),
        };
        Ok(Arc::new(EncryptedBucket::new(objects, keys)))
    }

    /// Opens the bucket of an export or an import, whose keys begin with `prefix`. `{account}` in a
    /// transfer URL stands for `account`, which keeps the accounts of a cluster apart.
    ///
    /// # Errors
    /// Fails permanently unless `transferUrls` allow the place. Without this check, any client
    /// could use the cluster's credentials, for example to read the backups.
    pub(super) fn transfer(
        &self,
        account: &str,
        bucket: &str,
        prefix: &str,
        demands: Demands,
    ) -> Result<Place> {
        let denied = |message| Error::Failed {
            code: "S3AccessDenied",
            message,
        };
        let url = format!("s3://{bucket}/{prefix}").parse::<BucketUrl>();
        let url = url.map_err(|error| denied(error.to_string()))?;
        if url.bucket() != Some(bucket) {
            return Err(denied(format!("{bucket:?} is not the name of a bucket")));
        }
        let has_demands = demands != Demands::default();
        if let Source::BuiltIn { buckets, .. } = &self.source {
            if has_demands {
                tracing::warn!(
                    bucket,
                    "a directory stands in for the bucket, so its owner is not checked and its objects are not encrypted"
                );
            }
            return Ok(Place {
                bucket: Bucket::local(buckets.join(bucket), true),
                folder: String::new(),
                excluded: None,
            });
        }
        let config = self.config().ok_or(Error::NoLocation)?;
        let backups = config.location.url.parse::<BucketUrl>().ok();
        let backups = backups.filter(|backups| backups.bucket() == url.bucket());
        if backups
            .as_ref()
            .is_some_and(|backups| backups.contains(&url))
        {
            return Err(denied(format!(
                "{url} is inside the cluster's backup location: use another bucket or prefix"
            )));
        }
        let allowed = config
            .transfer_urls
            .iter()
            .flat_map(|text| text.replace("{account}", account).parse::<BucketUrl>());
        let allowed = allowed.filter(|allowed| allowed.contains(&url));
        let widest = allowed.min_by_key(|allowed| allowed.path().len());
        let widest = widest.ok_or_else(|| {
            denied(format!(
                "the cluster does not allow exports and imports at {url}: add it to spec.backup.transferUrls"
            ))
        })?;
        let root = format!("s3://{bucket}");
        let bucket = if has_demands {
            let access = Access {
                demands,
                ..access_of(&config.location)
            };
            let opened = root.parse().and_then(|root| Bucket::open(&root, &access));
            opened.map_err(|error| denied(error.to_string()))?
        } else {
            self.open(&root)?
        };
        Ok(Place {
            bucket,
            folder: widest.path().to_owned(),
            excluded: backups.map(|backups| backups.path().to_owned()),
        })
    }

    /// Records the result of a probe, unless the configuration has changed since it began.
    pub(super) fn probed(&self, config: &BackupConfig, result: std::result::Result<(), String>) {
        let mut state = self.state.lock();
        if state.config.as_deref() != Some(config) {
            return;
        }
        let location = &config.location.url;
        match (
            state.probe.as_ref().is_some_and(|last| last.is_err()),
            &result,
        ) {
            (false, Err(error)) => {
                tracing::warn!(location, error, "the backup location is failing")
            }
            (true, Ok(())) => tracing::info!(location, "the backup location works again"),
            _ => {}
        }
        self.keys.probed(result.clone().err());
        state.probe = Some(result);
    }

    /// Returns whether the node can use its location, or `None` if it has no configuration.
    pub fn status(&self) -> Option<NodeBackupStatus> {
        let state = self.state.lock();
        if state.config.is_none() && state.file_error.is_none() {
            return None;
        }
        let config = state.config.clone().unwrap_or_default();
        // A full bucket may accept the small probe, and still reject every backup.
        let recent = WRITE_ERROR_MIN.max(2 * Duration::from_millis(config.interval_ms));
        let error = (state.file_error.clone())
            .or_else(|| state.probe.clone()?.err())
            .or_else(|| self.last_write.error_within(recent));
        Some(NodeBackupStatus {
            config_revision: config.revision.clone(),
            probed: state.probe.is_some(),
            error: error.unwrap_or_default(),
            encryption_key: self.keys.status().active,
            missing_key: self.keys.missing().unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"{"revision": "1", "intervalMs": 1000, "maxBacklogPercent": 10,
        "metadataKey": {"number": 1,
            "secret": "1111111111111111111111111111111111111111111111111111111111111111"},
        "transferUrls": ["s3://exchange/rides", "s3://shared", "s3://teams/{account}"],
        "location": {"url": "s3://shared/backups/", "endpoint": "http://127.0.0.1:1",
                     "credentials": {"accessKeyId": "id", "secretAccessKey": "secret"}}}"#;

    fn load(dir: &tempfile::TempDir) -> (PathBuf, Locations) {
        let path = dir.path().join("backup.json");
        std::fs::write(&path, CONFIG).unwrap();
        (path.clone(), Locations::load(Source::File(Some(path))))
    }

    #[test]
    fn transfers_stay_inside_their_urls_and_outside_the_backups() {
        let (_, locations) = load(&tempfile::tempdir().unwrap());
        let transfer = |bucket, prefix| locations.transfer("1", bucket, prefix, Demands::default());
        let place = transfer("exchange", "rides/2026").unwrap();
        assert_eq!((&*place.folder, place.excluded), ("rides", None));
        let place = transfer("shared", "").unwrap();
        assert_eq!(place.excluded.as_deref(), Some("backups"));
        assert_eq!(transfer("teams", "1/x").unwrap().folder, "1");
        for (bucket, prefix) in [
            ("exchange", ""),
            ("exchange", "rides-2"),
            ("exchange", "rides/../other"),
            ("exchange/rides", ""),
            ("other", "rides"),
            ("teams", "2/x"),
            ("teams", "12"),
            ("shared", "backups/x"),
        ] {
            let error = transfer(bucket, prefix).err();
            assert!(error.is_some_and(|e| e.is_permanent()), "{bucket} {prefix}");
        }
    }

    #[test]
    fn the_name_of_a_foreign_location_hides_its_keys() {
        let dir = tempfile::tempdir().unwrap();
        let (path, locations) = load(&dir);
        let with_key = |secret: String| Location {
            url: "s3://other".to_owned(),
            encryption_keys: vec![EncryptionKey { number: 1, secret }],
            ..Location::default()
        };
        let (secret, other) = ("ab".repeat(32), with_key("cd".repeat(32)));
        let location = with_key(secret.clone());
        let name = locations.foreign(&location).unwrap();
        assert!(!name.contains(&secret) && !name.contains(&hex::encode(&secret)));
        assert!(locations.is_named(&name, &location) && !locations.is_named(&name, &other));
        assert!(Locations::has_url(&name, &other));
        assert!(locations.foreign(&with_key("short".to_owned())).is_err());
        std::fs::write(&path, CONFIG.replace("1111", "2222")).unwrap();
        locations.reload();
        assert!(!locations.is_named(&name, &location));
    }

    #[test]
    fn an_invalid_file_is_reported_without_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let (path, locations) = load(&dir);
        std::fs::write(&path, r#"{"intervalMs": "hidden"}"#).unwrap();
        locations.reload();
        assert_eq!(locations.own().as_deref(), Some("s3://shared/backups"));
        let error = locations.status().unwrap().error;
        assert!(error.contains("backup.json") && !error.contains("hidden"));
        std::fs::remove_file(&path).unwrap();
        locations.reload();
        assert!(locations.own().is_none() && locations.status().is_none());
    }
}
