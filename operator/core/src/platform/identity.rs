//! The identity of a cluster, which is generated once and outlives every node. Both platforms store
//! it as `cluster.json`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The newest supported format version of `cluster.json`.
pub const FORMAT: u32 = 1;
const ORIGINALS_MAX: usize = 8;

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityFile {
    /// The format version of this file.
    pub format: u32,
    /// The cluster's ID, a UUID that never changes.
    pub cluster_id: String,
    /// The cluster's `metadata.name`.
    pub name: String,
    /// Whether nodes may hold data. It is set before the `Bootstrap` call.
    pub is_formed: bool,
    /// The initial members in the `Bootstrap` call. Empty before that call.
    pub initial_members: BTreeSet<u64>,
    /// If the cluster is an adopted copy, the ID of its original, then that of the original's
    /// original, and so on. A volume has an earlier ID until its node has started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copied_from: Vec<String>,
}

impl IdentityFile {
    /// Returns the identity that a copy of this cluster gets when it is adopted.
    #[must_use]
    pub fn for_copy(&self) -> Self {
        let originals = std::iter::once(&self.cluster_id).chain(&self.copied_from);
        Self {
            cluster_id: uuid::Uuid::new_v4().to_string(),
            copied_from: originals.take(ORIGINALS_MAX).cloned().collect(),
            ..self.clone()
        }
    }

    /// Returns why the cluster must not use its bucket, its peer regions or a pipeline's sink, if
    /// it is a copy. `connected` is the value of `spec.storage.connectCopy`. It must be the copy's
    /// own ID, so that a copy of the copy does not inherit the permission.
    #[must_use]
    pub fn isolation(&self, connected: Option<&str>) -> Option<String> {
        let (original, id) = (self.copied_from.first()?, &self.cluster_id);
        (connected != Some(id.as_str())).then(|| {
            format!(
                "this cluster is a copy of cluster {original}; check that its backup location, \
                 peer regions and pipelines are meant for it, and then set \
                 spec.storage.connectCopy: {id}"
            )
        })
    }
}
