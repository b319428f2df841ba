//! The Secret `<cluster>-identity`, which holds the cluster's identity and its CAs. It outlives
//! every node, and also outlives the `KvCluster` if the volumes are retained.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kv_proto::client::ClientTls;
use serde::{Deserialize, Serialize};

use super::desired::Desired;
use super::error::Error;
use super::{names, objects};
use crate::model::tls::{Ca, Policy, Trust};
use crate::model::{CopyState, RotationStep};
use crate::mutants::{Mutant, active};
use crate::platform::authorities::Authorities;
use crate::platform::identity::{FORMAT, IdentityFile};
use crate::platform::pki::{Pair, Subject};
use crate::platform::trust_secret::Export;

const IDENTITY: &str = "cluster.json";
const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const NEXT_CA_CERT: &str = "next-ca.crt";
const NEXT_CA_KEY: &str = "next-ca.key";
const ROTATION: &str = "rotation.json";
const OPERATOR_CERT: &str = "operator.crt";
const OPERATOR_KEY: &str = "operator.key";
const SALT: &str = "salt";
const NAMESPACE: &str = "namespace";
/// The UID of the Secret itself. A restore keeps this entry, but gives the Secret another UID.
const OWN_UID: &str = "uid";

/// The parsed content of the identity Secret.
#[derive(Clone, Debug)]
pub struct IdentitySecret {
    /// The Secret as it was read. The next write starts from it.
    secret: Secret,
    /// The identity, in the format of the local platform's file.
    pub file: IdentityFile,
    /// The UID of the `KvCluster` that owns the identity.
    pub owner_uid: String,
    authorities: Authorities,
    operator: Pair,
    /// The summary of the CAs for the planner.
    pub trust: Trust,
    /// A random, constant salt that protects digests of secrets against guessing.
    pub salt: String,
    /// The namespace for which the identity was created.
    namespace: String,
}

/// The progress of a CA rotation.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rotation {
    is_next_supplied: bool,
    is_issuing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    rotated_for: Option<String>,
}

/// Builds the Secret of a new identity.
///
/// # Errors
/// The certificates could not be generated.
pub fn make(desired: &Desired, cluster_id: &str, offered: Option<&Pair>) -> Result<Secret, Error> {
    let failed = |source| Error::Certificate {
        cluster_id: cluster_id.to_owned(),
        source,
    };
    let authorities = Authorities::new(cluster_id, &desired.tls, offered).map_err(failed)?;
    let operator = authorities
        .issue(cluster_id, Subject::Operator, &desired.tls)
        .map_err(failed)?;
    let file = IdentityFile {
        format: FORMAT,
        cluster_id: cluster_id.to_owned(),
        name: desired.name.clone(),
        is_formed: false,
        initial_members: BTreeSet::new(),
        copied_from: Vec::new(),
    };
    let mut secret = Secret {
        metadata: objects::retained_meta(desired, names::identity(&desired.name), file.is_formed),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    };
    secret.annotations_mut().extend([
        (names::CLUSTER_ID.to_owned(), cluster_id.to_owned()),
        (names::CLUSTER_UID.to_owned(), desired.uid.clone()),
    ]);
    let data = secret.data.get_or_insert_default();
    write_certificates(data, &authorities, &operator)?;
    write_file(data, &file)?;
    let salt = uuid::Uuid::new_v4().to_string();
    data.insert(SALT.to_owned(), ByteString(salt.into_bytes()));
    let namespace = desired.namespace.clone().into_bytes();
    data.insert(NAMESPACE.to_owned(), ByteString(namespace));
    Ok(secret)
}

fn write_certificates(
    data: &mut BTreeMap<String, ByteString>,
    authorities: &Authorities,
    operator: &Pair,
) -> Result<(), Error> {
    let Authorities {
        current,
        next,
        is_next_supplied,
        is_issuing,
        rotated_for,
    } = authorities.clone();
    let rotation = Rotation {
        is_next_supplied,
        is_issuing,
        rotated_for,
    };
    let rotation = serde_json::to_string(&rotation).map_err(|source| Error::Json {
        kind: "Secret",
        source,
    })?;
    let mut put = |name: &str, text: Option<String>| match text {
        Some(text) => data.insert(name.to_owned(), ByteString(text.into_bytes())),
        None => data.remove(name),
    };
    let (next_cert, next_key) = next.map(|Pair { cert, key }| (cert, key)).unzip();
    put(CA_CERT, Some(current.cert));
    put(CA_KEY, Some(current.key));
    put(NEXT_CA_CERT, next_cert);
    put(NEXT_CA_KEY, next_key);
    put(ROTATION, Some(rotation));
    put(OPERATOR_CERT, Some(operator.cert.clone()));
    put(OPERATOR_KEY, Some(operator.key.clone()));
    Ok(())
}

fn write_file(data: &mut BTreeMap<String, ByteString>, file: &IdentityFile) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(file).map_err(|source| Error::Json {
        kind: "Secret",
        source,
    })?;
    data.insert(IDENTITY.to_owned(), ByteString(text));
    Ok(())
}

fn record_uid(secret: &mut Secret) {
    if let Some(uid) = secret.uid() {
        let data = secret.data.get_or_insert_default();
        data.insert(OWN_UID.to_owned(), ByteString(uid.into_bytes()));
    }
}

impl IdentitySecret {
    /// Parses a Secret.
    ///
    /// # Errors
    /// The Secret is damaged, or a newer operator wrote it.
    pub fn read(secret: Secret) -> Result<Self, Error> {
        let name = secret.name_any();
        let damaged = |what: String| Error::Damaged {
            kind: "Secret",
            name: name.clone(),
            remedy: "restore it from a backup",
            what,
        };
        let text = |key: &str| {
            let bytes = secret.data.as_ref().and_then(|data| data.get(key));
            let bytes = bytes.ok_or_else(|| damaged(format!("{key} is missing")))?;
            String::from_utf8(bytes.0.clone())
                .map_err(|_| damaged(format!("{key} is not UTF-8 text")))
        };
        let file: serde_json::Value = serde_json::from_str(&text(IDENTITY)?)
            .map_err(|error| damaged(format!("{IDENTITY}: {error}")))?;
        let format = file.get("format").and_then(serde_json::Value::as_u64);
        let format = format.and_then(|format| u32::try_from(format).ok());
        if let Some(found) = format.filter(|&found| found > FORMAT) {
            return Err(Error::Newer {
                name,
                found,
                known: FORMAT,
            });
        }
        let file = serde_json::from_value(file)
            .map_err(|error| damaged(format!("{IDENTITY}: {error}")))?;
        let pair = |cert, key| -> Result<Pair, Error> {
            Ok(Pair {
                cert: text(cert)?,
                key: text(key)?,
            })
        };
        let has = |key: &str| {
            secret
                .data
                .as_ref()
                .is_some_and(|data| data.contains_key(key))
        };
        let next = has(NEXT_CA_CERT).then(|| pair(NEXT_CA_CERT, NEXT_CA_KEY));
        let Rotation {
            is_next_supplied,
            is_issuing,
            rotated_for,
        } = serde_json::from_str(&text(ROTATION)?)
            .map_err(|error| damaged(format!("{ROTATION}: {error}")))?;
        let authorities = Authorities {
            current: pair(CA_CERT, CA_KEY)?,
            next: next.transpose()?,
            is_next_supplied,
            is_issuing,
            rotated_for,
        };
        let operator = pair(OPERATOR_CERT, OPERATOR_KEY)?;
        let salt = text(SALT)?;
        let namespace = text(NAMESPACE)?;
        let trust = authorities.trust(&operator);
        let trust = trust.map_err(|error| damaged(format!("{CA_CERT}: {error}")))?;
        let owner_uid = names::annotation(&secret.metadata, names::CLUSTER_UID);
        Ok(Self {
            owner_uid: owner_uid.unwrap_or_default().to_owned(),
            file,
            authorities,
            operator,
            trust,
            salt,
            namespace,
            secret,
        })
    }

    /// Returns the operator's client certificate and the trusted CAs.
    #[must_use]
    pub fn operator(&self) -> ClientTls {
        ClientTls {
            ca: self.authorities.bundle().into_bytes(),
            certificate: self.operator.cert.clone().into_bytes(),
            key: self.operator.key.clone().into_bytes(),
        }
    }

    /// Returns the public parts that other regions need to trust this cluster as `region`.
    #[must_use]
    pub fn export(&self, region: &str) -> Export {
        Export {
            region: region.to_owned(),
            cluster_id: self.file.cluster_id.clone(),
            ca_bundle: self.authorities.bundle(),
        }
    }

    /// Returns the CAs.
    #[must_use]
    pub const fn authorities(&self) -> &Authorities {
        &self.authorities
    }

    /// Returns a marker of the trusted CAs and the issuing CA. It changes with each rotation step.
    #[must_use]
    pub fn issuer_marker(&self) -> String {
        let Trust {
            current,
            next,
            is_issuing,
            ..
        } = &self.trust;
        let short = |ca: &Ca| ca.fingerprint.chars().take(16).collect::<String>();
        let next = next.as_ref().map(short).unwrap_or_default();
        format!("{}.{next}.{is_issuing}", short(current))
    }

    /// Returns the Secret after a rotation step, or `None` if the step changes nothing. The result
    /// keeps the resource version that was read.
    ///
    /// # Errors
    /// The certificates could not be generated.
    pub fn after_rotation_step(
        &self,
        step: &RotationStep,
        desired: &Desired,
        offered: Option<&Pair>,
    ) -> Result<Option<Secret>, Error> {
        let cluster_id = &self.file.cluster_id;
        let failed = |source| Error::Certificate {
            cluster_id: cluster_id.clone(),
            source,
        };
        let before = &self.authorities;
        let authorities = match step {
            RotationStep::TrustNext => before
                .with_next(cluster_id, &desired.tls, offered)
                .map_err(failed)?,
            RotationStep::IssueByNext => before.issuing_by_next(),
            RotationStep::DropNext => before.without_next(),
            RotationStep::DropOld => before.without_old(),
            RotationStep::RenewOperator | RotationStep::Distribute(_) => before.clone(),
        };
        let now = Timestamp::now().as_second();
        let operator = if authorities.is_up_to_date(&self.operator, &desired.tls, now) {
            self.operator.clone()
        } else {
            let issued = authorities.issue(cluster_id, Subject::Operator, &desired.tls);
            issued.map_err(failed)?
        };
        if (&authorities, &operator) == (before, &self.operator) {
            return Ok(None);
        }
        let mut secret = self.secret.clone();
        let data = secret.data.get_or_insert_default();
        write_certificates(data, &authorities, &operator)?;
        Ok(Some(secret))
    }

    /// Issues a certificate for a node.
    ///
    /// # Errors
    /// The CA's certificate or key is invalid.
    pub fn issue(&self, id: u64, name: &str, policy: &Policy) -> Result<Pair, Error> {
        let cluster_id = &self.file.cluster_id;
        let subject = Subject::Node(id, name);
        let issued = self.authorities.issue(cluster_id, subject, policy);
        issued.map_err(|source| Error::Certificate {
            cluster_id: cluster_id.clone(),
            source,
        })
    }

    /// Returns the Secret with the cluster marked as bootstrapped. The result keeps the resource
    /// version that was read.
    ///
    /// # Errors
    /// The identity could not be serialized, which does not happen in practice.
    pub fn formed(
        &self,
        desired: &Desired,
        initial_members: BTreeSet<u64>,
    ) -> Result<Secret, Error> {
        let file = IdentityFile {
            is_formed: true,
            initial_members,
            ..self.file.clone()
        };
        let mut secret = self.secret.clone();
        let meta = objects::retained_meta(desired, names::identity(&desired.name), true);
        secret.metadata.owner_references = meta.owner_references;
        write_file(secret.data.get_or_insert_default(), &file)?;
        record_uid(&mut secret);
        Ok(secret)
    }

    /// Returns a copy without server-set metadata, from which a deleted Secret can be recreated.
    #[must_use]
    pub fn for_recreation(&self) -> Secret {
        let mut secret = self.secret.clone();
        secret.metadata = ObjectMeta {
            name: secret.metadata.name,
            namespace: secret.metadata.namespace,
            labels: secret.metadata.labels,
            annotations: secret.metadata.annotations,
            owner_references: secret.metadata.owner_references,
            ..ObjectMeta::default()
        };
        secret
    }

    /// Returns the Secret of a new cluster with a new CA. The result keeps the resource version
    /// that was read, so that it replaces this Secret.
    ///
    /// # Errors
    /// The certificates could not be generated.
    pub fn reinitialized(
        &self,
        desired: &Desired,
        cluster_id: &str,
        offered: Option<&Pair>,
    ) -> Result<Secret, Error> {
        let mut secret = make(desired, cluster_id, offered)?;
        secret.metadata.resource_version = self.secret.metadata.resource_version.clone();
        secret.metadata.uid = self.secret.uid();
        Ok(secret)
    }

    /// Returns the namespace of the original, if the Secret was copied from another one.
    #[must_use]
    pub fn copied_from_namespace(&self) -> Option<&str> {
        let own = self.secret.metadata.namespace.as_deref();
        Some(self.namespace.as_str()).filter(|it| Some(*it) != own)
    }

    /// Returns the Secret's UID, if the Secret was restored from a backup.
    fn restored_uid(&self) -> Option<String> {
        let recorded = self.secret.data.as_ref()?.get(OWN_UID)?;
        let uid = self.secret.uid().filter(|uid| uid.as_bytes() != recorded.0);
        uid.filter(|_| !active(Mutant::AdoptsRestoredVolumes))
    }

    /// Returns the state of the copy, if the Secret belongs to an original that may still exist.
    /// The cluster must not use the Secret then.
    ///
    /// A restored spec can have any value that the original's had. Only `replaceOriginal` names
    /// something that the restore has changed, so only that field lets a copy keep its identity.
    #[must_use]
    pub fn copy_state(&self, desired: &Desired) -> Option<CopyState> {
        let is_named = desired.adopt.as_ref() == Some(&self.file.cluster_id);
        if let Some(namespace) = self.copied_from_namespace() {
            let unadopted = CopyState::FromNamespace(namespace.to_owned());
            return Some(if is_named {
                CopyState::Adopting
            } else {
                unadopted
            });
        }
        let restored = self.restored_uid();
        let is_confirmed = restored.is_some() && restored == desired.replaces_original;
        if self.owner_uid == desired.uid || (is_named && is_confirmed) {
            return None;
        }
        if is_named && desired.adopts_as_copy {
            return Some(CopyState::Adopting);
        }
        restored.map(|confirmation| CopyState::Restored { confirmation })
    }

    /// Returns the Secret of an adopted copy, with a new ID and a new CA. The result keeps the
    /// resource version that was read, so that it replaces this Secret.
    ///
    /// # Errors
    /// The certificates could not be generated.
    pub fn for_copy(&self, desired: &Desired, offered: Option<&Pair>) -> Result<Secret, Error> {
        let file = self.file.for_copy();
        let mut secret = self.reinitialized(desired, &file.cluster_id, offered)?;
        let meta = objects::retained_meta(desired, names::identity(&desired.name), file.is_formed);
        secret.metadata.owner_references = meta.owner_references;
        write_file(secret.data.get_or_insert_default(), &file)?;
        record_uid(&mut secret);
        Ok(secret)
    }

    /// Returns the Secret with the UIDs and the owner references that the current `KvCluster`
    /// requires, or `None` if it already has them.
    #[must_use]
    pub fn adopted(&self, desired: &Desired) -> Option<Secret> {
        let meta =
            objects::retained_meta(desired, names::identity(&desired.name), self.file.is_formed);
        let mut secret = self.secret.clone();
        secret.metadata.owner_references = meta.owner_references;
        secret
            .annotations_mut()
            .insert(names::CLUSTER_UID.to_owned(), desired.uid.clone());
        if self.file.is_formed {
            record_uid(&mut secret);
        }
        let is_same = secret.metadata.owner_references.clone().unwrap_or_default()
            == self
                .secret
                .metadata
                .owner_references
                .clone()
                .unwrap_or_default()
            && self.owner_uid == desired.uid
            && secret.data == self.secret.data;
        (!is_same).then_some(secret)
    }
}

#[cfg(test)]
mod tests {
    use kv_crd::{KvCluster, KvClusterSpec};

    use super::*;

    fn desired(uid: &str) -> Desired {
        let spec = KvClusterSpec {
            nodes: 3,
            ..KvClusterSpec::default()
        };
        let mut object = KvCluster::new("rides", spec);
        object.metadata.namespace = Some("there".into());
        object.metadata.uid = Some(uid.into());
        Desired::of(&object, "image")
    }

    #[test]
    fn round_trips_through_a_secret() {
        let desired = desired("uid-1");
        let stored =
            IdentitySecret::read(make(&desired, "c-1", None).expect("created")).expect("read");
        assert_eq!(
            (stored.file.cluster_id.as_str(), stored.owner_uid.as_str()),
            ("c-1", "uid-1")
        );
        assert!(!stored.file.is_formed);
        assert!(stored.issue(1, "rides-1", &desired.tls).is_ok());
        assert!(
            stored.adopted(&desired).is_none(),
            "the owner is already correct"
        );
        let owners = |secret: &Secret| secret.metadata.owner_references.clone();
        assert!(
            owners(&stored.secret).is_some(),
            "before bootstrap, it is deleted with its KvCluster"
        );
        let formed = stored.formed(&desired, [1, 2].into()).expect("created");
        assert_eq!(owners(&formed), None, "the Retain policy keeps it");
        let formed = IdentitySecret::read(formed).expect("read");
        assert!(formed.file.is_formed && formed.file.initial_members == [1, 2].into());
        assert!(
            formed.adopted(&desired).is_none(),
            "the owner is already correct"
        );
        assert_eq!(
            formed.authorities(),
            stored.authorities(),
            "bootstrap keeps the CA"
        );
    }

    #[test]
    fn adoption_keeps_the_identity_and_the_ca() {
        let stored = IdentitySecret::read(make(&desired("uid-1"), "c-1", None).expect("created"))
            .expect("read");
        let adopted = stored.adopted(&desired("uid-2")).expect("it differs");
        let adopted = IdentitySecret::read(adopted).expect("read");
        assert_eq!(adopted.owner_uid, "uid-2");
        let both = |stored: &IdentitySecret| (stored.authorities().clone(), stored.file.clone());
        assert_eq!(both(&adopted), both(&stored));
    }

    /// Returns the Secret of the bootstrapped cluster `c-1` after `change`.
    fn retained(change: impl FnOnce(&mut ObjectMeta)) -> IdentitySecret {
        let desired = desired("uid-1");
        let mut secret = make(&desired, "c-1", None).expect("created");
        secret.metadata.uid = Some("secret-1".into());
        let stored = IdentitySecret::read(secret).expect("read");
        let mut secret = stored.formed(&desired, [1].into()).expect("created");
        change(&mut secret.metadata);
        IdentitySecret::read(secret).expect("read")
    }

    fn adopting(as_copy: bool, replaces: Option<&str>) -> Desired {
        let mut desired = desired("uid-2");
        desired.adopt = Some("c-1".into());
        desired.adopts_as_copy = as_copy;
        desired.replaces_original = replaces.map(str::to_owned);
        desired
    }

    #[test]
    fn retained_volumes_are_a_copy_only_if_the_spec_says_so() {
        let stored = retained(|_| ());
        assert_eq!(stored.copy_state(&desired("uid-2")), None);
        assert_eq!(stored.copy_state(&adopting(false, None)), None);
        let declared = stored.copy_state(&adopting(true, None));
        assert_eq!(declared, Some(CopyState::Adopting));
    }

    #[test]
    fn restored_volumes_keep_their_identity_only_with_a_fresh_confirmation() {
        let stored = retained(|meta| meta.uid = Some("secret-2".into()));
        let blocked = Some(CopyState::Restored {
            confirmation: "secret-2".into(),
        });
        for (desired, expected) in [
            (desired("uid-2"), &blocked),
            (adopting(false, None), &blocked),
            (adopting(false, Some("secret-1")), &blocked),
            (adopting(true, Some("secret-1")), &Some(CopyState::Adopting)),
            (adopting(true, Some("secret-2")), &None),
            // Only the Secret was lost, and its `KvCluster` still exists.
            (desired("uid-1"), &None),
        ] {
            assert_eq!(&stored.copy_state(&desired), expected, "{desired:?}");
        }
        let adopted = stored.adopted(&desired("uid-1")).expect("a new UID");
        let adopted = IdentitySecret::read(adopted).expect("read");
        assert_eq!(adopted.copy_state(&desired("uid-2")), None);
    }

    #[test]
    fn volumes_from_another_namespace_always_get_a_new_identity() {
        let stored = retained(|meta| {
            meta.uid = Some("secret-2".into());
            meta.namespace = Some("staging".into());
        });
        let unadopted = CopyState::FromNamespace("there".into());
        assert_eq!(stored.copy_state(&desired("uid-2")), Some(unadopted));
        let desired = adopting(false, Some("secret-2"));
        assert_eq!(stored.copy_state(&desired), Some(CopyState::Adopting));
        let copy = stored.for_copy(&desired, None).expect("created");
        let copy = IdentitySecret::read(copy).expect("read");
        assert_eq!(copy.copy_state(&desired), None);
        assert!(copy.adopted(&desired).is_none());
        assert_ne!(copy.authorities(), stored.authorities());
        assert_eq!(copy.file.copied_from, ["c-1"]);
    }

    #[test]
    fn stores_each_rotation_step() {
        let desired = desired("uid-1");
        let secret = make(&desired, "c-1", None).expect("created");
        let mut stored = IdentitySecret::read(secret).expect("read");
        let first = stored.trust.clone();
        assert_eq!(first.operator_issuer, first.current.fingerprint);
        let deliver = RotationStep::Distribute(BTreeSet::new());
        for idle in [RotationStep::RenewOperator, RotationStep::DropOld, deliver] {
            let after = stored
                .after_rotation_step(&idle, &desired, None)
                .expect("created");
            assert!(after.is_none(), "{idle:?} has nothing to do");
        }
        let mut marks = BTreeSet::from([stored.issuer_marker()]);
        for step in [
            RotationStep::TrustNext,
            RotationStep::IssueByNext,
            RotationStep::DropOld,
        ] {
            let after = stored
                .after_rotation_step(&step, &desired, None)
                .expect("created");
            stored = IdentitySecret::read(after.expect("one more step")).expect("read");
            marks.insert(stored.issuer_marker());
            let again = stored
                .after_rotation_step(&step, &desired, None)
                .expect("created");
            assert!(again.is_none(), "{step:?} was done");
        }
        assert_eq!(marks.len(), 4, "each step has its own marker");
        let Trust {
            current,
            next,
            operator_issuer,
            ..
        } = &stored.trust;
        assert_ne!(*current, first.current);
        assert_eq!((next, operator_issuer), (&None, &current.fingerprint));
    }

    #[test]
    fn remembers_that_the_next_ca_was_supplied_and_drops_it() {
        let desired = desired("uid-1");
        let first = make(&desired, "c-1", None).expect("created");
        let first = IdentitySecret::read(first).expect("read");
        let other = Authorities::new("c-2", &desired.tls, None).expect("created");
        let take = |stored: &IdentitySecret, step| {
            let after = stored.after_rotation_step(&step, &desired, Some(&other.current));
            IdentitySecret::read(after.expect("created").expect("a change")).expect("read")
        };
        let both = take(&first, RotationStep::TrustNext);
        assert!(both.trust.is_next_supplied);
        assert_eq!(take(&both, RotationStep::DropNext).trust, first.trust);
    }

    #[test]
    fn distinguishes_newer_from_damaged_secrets() {
        let mut secret = make(&desired("uid-1"), "c-1", None).expect("created");
        let data = secret.data.get_or_insert_default();
        data.insert(IDENTITY.into(), ByteString(b"{\"format\": 99}".to_vec()));
        assert!(matches!(
            IdentitySecret::read(secret.clone()),
            Err(Error::Newer { found: 99, .. })
        ));
        let data = secret.data.get_or_insert_default();
        data.insert(IDENTITY.into(), ByteString(b"{".to_vec()));
        assert!(matches!(
            IdentitySecret::read(secret.clone()),
            Err(Error::Damaged { .. })
        ));
        secret.data.get_or_insert_default().remove(IDENTITY);
        let error = IdentitySecret::read(secret).expect_err("incomplete");
        assert!(
            error.to_string().contains("cluster.json is missing"),
            "{error}"
        );
    }

    #[test]
    fn no_entry_is_replaced_with_a_default() {
        for (key, planted) in [
            (ROTATION, Some("{}")),
            (ROTATION, None),
            (SALT, None),
            (NAMESPACE, None),
        ] {
            let mut secret = make(&desired("uid-1"), "c-1", None).expect("created");
            let data = secret.data.get_or_insert_default();
            data.remove(key);
            data.extend(planted.map(|text| (key.to_owned(), ByteString(text.into()))));
            let error = IdentitySecret::read(secret).expect_err("damaged");
            assert!(error.to_string().contains(key), "{error}");
        }
    }
}
