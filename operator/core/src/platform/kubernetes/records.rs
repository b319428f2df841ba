//! Decodes the state that the operator stores in annotations and Secrets. A record that cannot be
//! decoded fails the reconcile, because a plan that is based on a default could undo earlier work.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde::de::DeserializeOwned;

use super::certificates::text;
use super::inventory::member_of;
use super::{Error, Observer, metadata, names};
use crate::model::RestartSettings;
use crate::platform::access::{FILE_NAME, LEDGER_NAME, Stored};

/// Decodes an annotation that holds JSON, if the object has it.
pub fn annotation<T: DeserializeOwned>(
    kind: &'static str,
    meta: &ObjectMeta,
    key: &str,
) -> Result<Option<T>, Error> {
    let decoded = names::annotation(meta, key).map(serde_json::from_str);
    decoded.transpose().map_err(|error| Error::Damaged {
        kind,
        name: meta.name.clone().unwrap_or_default(),
        what: format!("annotation {key}: {error}"),
        remedy: "correct or remove the annotation",
    })
}

/// Decodes the Secret `<cluster>-access-config`.
pub fn access_files(secret: &Secret) -> Result<Stored, Error> {
    let entry = |key| text(Some(secret), key).unwrap_or_default();
    Stored::read(&entry(LEDGER_NAME), entry(FILE_NAME))
        .map_err(|error| damaged_access(secret, LEDGER_NAME, &error))
}

/// Returns the error for an entry of that Secret.
pub fn damaged_access(secret: &Secret, entry: &str, error: &serde_json::Error) -> Error {
    Error::Damaged {
        kind: "Secret",
        name: secret.name_any(),
        what: format!("{entry}: {error}"),
        remedy: "delete it, and the operator rebuilds it from the Secrets of the keys",
    }
}

impl Observer {
    /// Checks the labels and annotations from which [`Observer::inventory`] is built.
    pub(super) fn check_records(&self) -> Result<(), Error> {
        for pod in self.all(&self.caches.pods) {
            annotation::<RestartSettings>("Pod", &pod.metadata, names::STARTED_WITH)?;
            annotation::<metadata::Keys>("Pod", &pod.metadata, names::COMMON_KEYS)?;
        }
        for set in self.all(&self.caches.stateful_sets) {
            annotation::<metadata::Keys>("StatefulSet", &set.metadata, names::COMMON_KEYS)?;
            check_node_labels("StatefulSet", &set.metadata)?;
        }
        for volume in self.all(&self.caches.volumes) {
            let (kind, meta) = ("PersistentVolumeClaim", &volume.metadata);
            if names::label(meta, names::RETIRED).is_none() {
                annotation::<u64>(kind, meta, names::SPEC_BYTES)?;
                check_node_labels(kind, meta)?;
            }
        }
        Ok(())
    }
}

/// Without these labels, a node would be missing from the inventory, and its data would seem lost.
fn check_node_labels(kind: &'static str, meta: &ObjectMeta) -> Result<(), Error> {
    if names::label(meta, names::COMPONENT) != Some("node") || member_of(meta, "").is_some() {
        return Ok(());
    }
    let labels = [names::NODE_ID, names::ZONE, names::GROUP].join(", ");
    Err(Error::Damaged {
        kind,
        name: meta.name.clone().unwrap_or_default(),
        what: format!("one of the labels {labels} is missing or invalid"),
        remedy: "copy the label from another object of the node",
    })
}
