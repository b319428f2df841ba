//! Stores the certificates of a local cluster in files. [`kv_operator_core::platform::pki`]
//! generates them.
//!
//! `authorities.json` lists the CAs ([`Authorities`]). `ca.crt`, which the nodes read, is derived
//! from it.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kv_operator_core::admin_client::TlsPaths;
use kv_operator_core::model::RotationStep;
use kv_operator_core::model::tls::{Policy, Trust};
use kv_operator_core::platform::authorities::Authorities;
use kv_operator_core::platform::pki::{self, Pair, Subject};
use serde::{Deserialize, Serialize};

use super::Error;
use super::dir::{Dir, NodeDir, create_dir, read_file, write_file};

/// The newest supported format version of `authorities.json`.
const FORMAT: u32 = 1;

/// The content of `authorities.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    format: u32,
    authorities: Authorities,
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Returns the path of the trusted CA bundle.
#[must_use]
pub fn ca_path(dir: &Dir) -> PathBuf {
    dir.tls().join("ca.crt")
}

/// Returns the paths of the operator's TLS files.
#[must_use]
pub fn operator_paths(dir: &Dir) -> TlsPaths {
    let tls = dir.tls();
    TlsPaths {
        ca: ca_path(dir),
        cert: tls.join("operator.crt"),
        key: tls.join("operator.key"),
    }
}

fn authorities_path(dir: &Dir) -> PathBuf {
    dir.tls().join("authorities.json")
}

/// Returns the paths of all TLS files except those of the nodes.
pub(super) fn files(dir: &Dir) -> [PathBuf; 4] {
    let TlsPaths { ca, cert, key } = operator_paths(dir);
    [ca, cert, key, authorities_path(dir)]
}

/// Reads the CAs. Returns `None` if there are none.
pub(super) fn read(dir: &Dir) -> Result<Option<Authorities>, Error> {
    let path = authorities_path(dir);
    let Some(text) = read_file(&path)? else {
        return Ok(None);
    };
    let corrupt = |source| Error::Corrupt {
        path: path.clone(),
        source,
    };
    let Format { format } = serde_json::from_str(&text).map_err(corrupt)?;
    if format > FORMAT {
        return Err(Error::UnsupportedFormat {
            path,
            found: format,
            supported: FORMAT,
        });
    }
    let Stored { authorities, .. } = serde_json::from_str(&text).map_err(corrupt)?;
    Ok(Some(authorities))
}

/// Stores the CAs, and then publishes them to the nodes.
fn store(dir: &Dir, authorities: &Authorities) -> Result<(), Error> {
    let path = authorities_path(dir);
    let stored = Stored {
        format: FORMAT,
        authorities: authorities.clone(),
    };
    let text = serde_json::to_string_pretty(&stored).map_err(|source| Error::Corrupt {
        path: path.clone(),
        source,
    })?;
    create_dir(&dir.tls())?;
    write_if_changed(&path, &text)?;
    publish(dir, authorities)
}

fn publish(dir: &Dir, authorities: &Authorities) -> Result<(), Error> {
    write_if_changed(&ca_path(dir), &authorities.bundle())
}

fn write_if_changed(path: &Path, text: &str) -> Result<(), Error> {
    if read_file(path)?.is_some_and(|existing| existing == text) {
        return Ok(());
    }
    write_file(path, text.as_bytes())
}

fn read_pair(cert: &Path, key: &Path) -> Result<Option<Pair>, Error> {
    let (cert, key) = (read_file(cert)?, read_file(key)?);
    Ok(cert.zip(key).map(|(cert, key)| Pair { cert, key }))
}

/// Returns the state of the CAs and of the operator's certificate, or `None` if there is no CA.
///
/// # Errors
/// Fails if a file is unreadable or corrupt.
pub fn trust(dir: &Dir) -> Result<Option<Trust>, Error> {
    let Some(authorities) = read(dir)? else {
        return Ok(None);
    };
    let operator = operator_paths(dir);
    // Treat a missing certificate like an invalid one, so that it is reissued.
    let operator = read_pair(&operator.cert, &operator.key)?.unwrap_or_else(|| Pair {
        cert: String::new(),
        key: String::new(),
    });
    let trust = authorities.trust(&operator);
    trust.map(Some).map_err(failed(&ca_path(dir)))
}

fn failed(path: &Path) -> impl Fn(pki::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Certificate {
        path: path.clone(),
        source,
    }
}

/// Issues the certificates of one cluster.
struct Issuer<'a> {
    authorities: Authorities,
    cluster_id: &'a str,
    policy: &'a Policy,
    now: i64,
}

impl<'a> Issuer<'a> {
    fn new(authorities: Authorities, cluster_id: &'a str, policy: &'a Policy) -> Self {
        Self {
            authorities,
            cluster_id,
            policy,
            now: Timestamp::now().as_second(),
        }
    }

    /// Issues a certificate unless the existing one is still valid and current.
    fn issue(&self, subject: Subject<'_>, cert_path: &Path, key_path: &Path) -> Result<(), Error> {
        let existing = read_pair(cert_path, key_path)?;
        if existing.is_some_and(|pair| self.authorities.is_up_to_date(&pair, self.policy, self.now))
        {
            return Ok(());
        }
        let issued = self
            .authorities
            .issue(self.cluster_id, subject, self.policy);
        let Pair { cert, key } = issued.map_err(failed(cert_path))?;
        write_file(key_path, key.as_bytes())?;
        write_file(cert_path, cert.as_bytes())
    }

    fn issue_operator(&self, dir: &Dir) -> Result<(), Error> {
        let TlsPaths { ca: _, cert, key } = operator_paths(dir);
        self.issue(Subject::Operator, &cert, &key)
    }

    fn issue_node(&self, (id, name, node): (u64, &str, NodeDir)) -> Result<(), Error> {
        create_dir(node.root())?;
        self.issue(Subject::Node(id, name), &node.cert(), &node.key())
    }
}

/// Issues all certificates that are missing or outdated. Returns whether it created the CA.
///
/// # Errors
/// Fails on an I/O error, or if a node's name is not a valid DNS name.
pub fn ensure_all<'a>(
    dir: &Dir,
    cluster_id: &str,
    policy: &Policy,
    nodes: impl Iterator<Item = (u64, &'a str, NodeDir)>,
) -> Result<bool, Error> {
    let (authorities, is_new) = match read(dir)? {
        Some(authorities) => {
            publish(dir, &authorities)?;
            (authorities, false)
        }
        None => {
            let created =
                Authorities::new(cluster_id, policy, None).map_err(failed(&ca_path(dir)))?;
            store(dir, &created)?;
            (created, true)
        }
    };
    let issuer = Issuer::new(authorities, cluster_id, policy);
    issuer.issue_operator(dir)?;
    for node in nodes {
        issuer.issue_node(node)?;
    }
    Ok(is_new)
}

/// Issues a proxy's certificate if it is missing or outdated. Returns false if there is no CA yet.
pub(super) fn ensure_proxy(
    dir: &Dir,
    cluster_id: &str,
    policy: &Policy,
    proxy: &NodeDir,
) -> Result<bool, Error> {
    let Some(authorities) = read(dir)? else {
        return Ok(false);
    };
    create_dir(proxy.root())?;
    let issuer = Issuer::new(authorities, cluster_id, policy);
    issuer.issue(Subject::Proxy, &proxy.cert(), &proxy.key())?;
    Ok(true)
}

/// Executes one step of a rotation. `nodes` are the nodes that the step issues certificates to. If
/// the CAs were deleted, they are recreated, and running nodes keep their loaded certificates until
/// they receive new ones.
///
/// # Errors
/// Fails like [`ensure_all`].
pub fn apply_step<'a>(
    dir: &Dir,
    cluster_id: &str,
    policy: &Policy,
    step: &RotationStep,
    nodes: impl Iterator<Item = (u64, &'a str, NodeDir)>,
) -> Result<(), Error> {
    let Some(authorities) = read(dir)? else {
        return ensure_all(dir, cluster_id, policy, nodes).map(drop);
    };
    let after = match step {
        RotationStep::TrustNext => authorities
            .with_next(cluster_id, policy, None)
            .map_err(failed(&ca_path(dir)))?,
        RotationStep::IssueByNext => authorities.issuing_by_next(),
        RotationStep::DropNext => authorities.without_next(),
        RotationStep::DropOld => authorities.without_old(),
        RotationStep::RenewOperator | RotationStep::Distribute(_) => authorities.clone(),
    };
    if after != authorities {
        store(dir, &after)?;
    }
    // The operator may have died between storing and publishing.
    publish(dir, &after)?;
    let issuer = Issuer::new(after, cluster_id, policy);
    match step {
        RotationStep::IssueByNext | RotationStep::RenewOperator => issuer.issue_operator(dir),
        RotationStep::Distribute(_) => { nodes }.try_for_each(|node| issuer.issue_node(node)),
        RotationStep::TrustNext | RotationStep::DropNext | RotationStep::DropOld => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn creates_certificates_once_with_private_keys() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let nodes = || [(1, "rides-1", dir.node("rides-1"))].into_iter();
        assert!(ensure_all(&dir, "c-1", &Policy::default(), nodes()).expect("created"));
        let read = |path: &Path| std::fs::read(path).expect("read");
        let node = dir.node("rides-1");
        let first = [read(&ca_path(&dir)), read(&node.cert()), read(&node.key())];
        assert!(!ensure_all(&dir, "c-1", &Policy::default(), nodes()).expect("unchanged"));
        assert_eq!(
            first,
            [read(&ca_path(&dir)), read(&node.cert()), read(&node.key())]
        );
        for key in [node.key(), operator_paths(&dir).key, authorities_path(&dir)] {
            let mode = std::fs::metadata(&key)
                .expect("exists")
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o600, "{}", key.display());
        }
    }

    #[test]
    fn recreates_a_deleted_ca() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let policy = Policy::default();
        let nodes = || [(1, "rides-1", dir.node("rides-1"))].into_iter();
        ensure_all(&dir, "c-1", &policy, nodes()).expect("created");
        let node = || read_pair(&dir.node("rides-1").cert(), &dir.node("rides-1").key());
        let old = node().expect("read");
        std::fs::remove_dir_all(dir.tls()).expect("removed");
        let give = RotationStep::Distribute([kv_ring::NodeId(1)].into());
        apply_step(&dir, "c-1", &policy, &give, nodes()).expect("done");
        let trust = trust(&dir).expect("read").expect("exists");
        assert_eq!(trust.operator_issuer, trust.current.fingerprint);
        assert_ne!(node().expect("read"), old, "the new CA issued it");
    }

    #[test]
    fn rotation_resumes_after_a_crash_between_files() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let policy = Policy::default();
        let nodes = || [(1, "rides-1", dir.node("rides-1"))].into_iter();
        ensure_all(&dir, "c-1", &policy, nodes()).expect("created");
        let first = trust(&dir).expect("read").expect("exists");
        assert_eq!(first.operator_issuer, first.current.fingerprint);

        let give = RotationStep::Distribute([kv_ring::NodeId(1)].into());
        let step =
            |step: &RotationStep| apply_step(&dir, "c-1", &policy, step, nodes()).expect("done");
        let node = || read_pair(&dir.node("rides-1").cert(), &dir.node("rides-1").key());
        let old = node().expect("read");
        step(&RotationStep::TrustNext);
        // Simulate a crash before the bundle was published.
        std::fs::write(ca_path(&dir), "").expect("written");
        step(&give);
        let bundle = std::fs::read_to_string(ca_path(&dir)).expect("read");
        assert_eq!(bundle.matches("BEGIN").count(), 2);
        assert_eq!(node().expect("read"), old, "the old CA still issues");

        step(&RotationStep::IssueByNext);
        let rotated = trust(&dir).expect("read").expect("exists");
        let next = rotated.next.expect("the next CA").fingerprint;
        assert_eq!(rotated.operator_issuer, next);
        // Simulate a crash between writing a key and its certificate.
        std::fs::write(dir.node("rides-1").key(), "").expect("written");
        step(&give);
        assert_ne!(node().expect("read"), old);

        step(&RotationStep::DropOld);
        step(&RotationStep::DropOld);
        let last = trust(&dir).expect("read").expect("exists");
        assert_eq!((last.current.fingerprint, last.next), (next, None));
    }
}
