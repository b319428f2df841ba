//! Holds the current snapshot, and replaces it when its file changes.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use super::metrics::Metrics;
use super::{Config, CredentialError, Error, Grant, Key, Role, Snapshot, Transport, audit};

/// How often the file is read. Kubernetes replaces it through a symbolic link, which makes
/// notifications and modification times unreliable.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum size of the file, in bytes. A Secret holds at most 1 MiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The access control of a process. All of its listeners share one value.
pub struct Access {
    current: ArcSwap<Snapshot>,
    file: Option<WatchedFile>,
    metrics: Metrics,
    pub audit: audit::Log,
}

struct WatchedFile {
    path: PathBuf,
    /// The contents that are in effect.
    loaded: Mutex<Vec<u8>>,
    /// Why the latest contents are not in effect.
    problem: Mutex<Option<String>>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

impl Default for Access {
    /// Accepts any signature, without TLS.
    fn default() -> Access {
        Access::new(&Config::with_users(Vec::new())).expect("an open configuration is valid")
    }
}

impl Access {
    /// Creates an access control without a file.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: &Config) -> Result<Access, Error> {
        Ok(Access::with(Snapshot::new(config)?, None))
    }

    /// Loads a file. [`Access::run`] follows its changes.
    ///
    /// # Errors
    /// The file is missing or invalid.
    pub fn open(path: &Path) -> Result<Access, Error> {
        let contents = read(path)?;
        let snapshot = Snapshot::parse(&contents)?;
        let file = WatchedFile {
            path: path.to_owned(),
            loaded: Mutex::new(contents),
            problem: Mutex::default(),
        };
        Ok(Access::with(snapshot, Some(file)))
    }

    fn with(snapshot: Snapshot, file: Option<WatchedFile>) -> Access {
        let metrics = Metrics::default();
        metrics.loaded(&snapshot);
        warn_about_accounts(&snapshot);
        Access {
            current: ArcSwap::from_pointee(snapshot),
            file,
            metrics,
            audit: audit::Log::default(),
        }
    }

    /// Returns the configuration that is in effect. Do not hold it across an `await`.
    pub fn current(&self) -> Guard<Arc<Snapshot>> {
        self.current.load()
    }

    /// Puts a configuration into effect for all requests that begin from now on.
    pub fn replace(&self, snapshot: Snapshot) {
        self.metrics.loaded(&snapshot);
        warn_about_accounts(&snapshot);
        self.current.store(Arc::new(snapshot));
    }

    /// Returns the grant at `now`, in Unix seconds, of a caller that was authenticated earlier.
    /// `key` is `None` for a caller that needed no key.
    ///
    /// # Errors
    /// The key has been revoked, or its session has expired.
    pub fn grant_of(&self, key: Option<&Key>, now: i64) -> Result<Grant, CredentialError> {
        let current = self.current();
        if !current.requires_keys {
            return Ok(Grant::unlimited(Role::Admin));
        }
        let before = key.ok_or(CredentialError::Unknown)?;
        let token = before.session.as_ref().map(|it| it.token.as_str());
        let found = current.find(&before.id, token, now)?;
        if found.secret == before.secret && found.account == before.account {
            Ok(found.grant.clone())
        } else {
            Err(CredentialError::Unknown)
        }
    }

    /// Returns why the file is not in effect, if it is not.
    pub fn problem(&self) -> Option<String> {
        self.file.as_ref()?.problem.lock().clone()
    }

    /// Counts a new client connection.
    pub fn count_connection(&self, transport: Transport) {
        self.metrics.connected(transport);
    }

    /// Registers the metrics, including those of the audit log.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
        self.audit.register(registry);
    }

    /// Follows the file, and writes the summaries of the audit log. It never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.audit.tick(Instant::now());
            if self.file.is_some() {
                let access = self.clone();
                // This fails only while the runtime shuts down.
                let _ = tokio::task::spawn_blocking(move || access.reload()).await;
            }
        }
    }

    /// Reads the file again. If it is unusable, the previous configuration stays in effect.
    fn reload(&self) {
        let Some(file) = &self.file else { return };
        let result = read(&file.path).and_then(|contents| {
            let mut loaded = file.loaded.lock();
            if contents != *loaded {
                let snapshot = Snapshot::parse(&contents)?;
                let (revision, keys) = (snapshot.revision.clone(), snapshot.keys.len());
                self.replace(snapshot);
                *loaded = contents;
                tracing::info!(revision, keys, "loaded the access configuration");
            }
            Ok(())
        });
        let problem = result.err();
        let problem = problem.map(|error| format!("{} {error}", file.path.display()));
        self.metrics.is_rejected.set(problem.is_some().into());
        let before = std::mem::replace(&mut *file.problem.lock(), problem.clone());
        if let Some(problem) = problem.filter(|problem| Some(problem) != before.as_ref()) {
            tracing::warn!(problem, "keeping the previous access configuration");
        }
    }
}

/// This is only a warning. Tables are looked up by account, so an account with tables must keep its
/// name.
fn warn_about_accounts(snapshot: &Snapshot) {
    let keys = snapshot.keys.values();
    for key in keys.filter(|key| !is_aws_style_account(&key.account)) {
        tracing::warn!(
            key = key.id,
            account = key.account,
            "some clients (the Kinesis adapter) reject ARNs whose account is not 12 digits: change the key's account, unless it already has tables"
        );
    }
}

fn is_aws_style_account(account: &str) -> bool {
    account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit())
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut contents = Vec::new();
    let file = File::open(path)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut contents)?;
    if contents.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::User;

    fn write(path: &Path, user: User) {
        let json = serde_json::to_vec(&Config::with_users(vec![user])).expect("JSON");
        std::fs::write(path, json).expect("written");
    }

    #[test]
    fn follows_its_file_and_keeps_the_last_valid_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("access.json");
        assert!(matches!(Access::open(&path), Err(Error::Read(_))));
        write(&path, User::admin("first", "secret", "1"));
        let access = Access::open(&path).expect("loaded");
        let accepts = |id| access.current().key(id).is_some();

        std::fs::write(&path, "{\"users\": [").expect("written");
        access.reload();
        assert!(accepts("first") && access.problem().is_some());
        std::fs::remove_file(&path).expect("removed");
        access.reload();
        assert!(accepts("first") && access.current().requires_keys);
        assert_eq!(access.metrics.is_rejected.get(), 1);

        write(&path, User::admin("second", "secret", "1"));
        access.reload();
        assert!(accepts("second") && !accepts("first"));
        assert_eq!(access.problem(), None);
    }

    #[test]
    fn recognizes_aws_style_accounts() {
        let accounts = ["123456789012", "12345678901", "team-of-ride"];
        assert_eq!(accounts.map(is_aws_style_account), [true, false, false]);
    }

    #[test]
    fn an_earlier_caller_gets_the_current_grant() {
        let user = User::admin("id", "secret", "1");
        let access = Access::default();
        assert!(access.grant_of(None, 0).is_ok());
        let set = |user| {
            let config = Config::with_users(vec![user]);
            access.replace(Snapshot::new(&config).expect("valid"));
        };
        set(user.clone());
        assert_eq!(access.grant_of(None, 0), Err(CredentialError::Unknown));
        let key = access.current().key("id").cloned();
        let role = || {
            access
                .grant_of(key.as_deref(), 0)
                .ok()
                .map(|grant| grant.role)
        };
        set(User {
            role: Role::ReadOnly,
            ..user
        });
        assert_eq!(role(), Some(Role::ReadOnly));
        set(User::admin("id", "other", "1"));
        assert_eq!(role(), None);
    }
}
