//! Keeps `spec.commonMetadata` on an object.
//!
//! An object records the keys that it got from that field. Only those keys are ever changed or
//! removed, so the entries of more specific fields and of other tools stay.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kv_crd::CommonMetadata;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{names, records};

type Entries = Option<BTreeMap<String, String>>;

/// Keys that are never added. Kubernetes sets them on pods, they request a restart, or they would
/// let Argo CD prune retained volumes.
const IGNORED: [&str; 6] = [
    "apps.kubernetes.io/pod-index",
    "controller-revision-hash",
    "pod-template-hash",
    "statefulset.kubernetes.io/pod-name",
    names::RESTARTED_AT,
    names::INSTANCE,
];

/// The value of the annotation [`names::COMMON_KEYS`].
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Keys {
    labels: BTreeSet<String>,
    annotations: BTreeSet<String>,
}

/// Adds, changes and removes the common entries of `meta`. If their record cannot be decoded, it
/// changes nothing, so that a label never blocks the lease or a backup.
pub fn update(meta: &mut ObjectMeta, common: &CommonMetadata) {
    let before: Keys = match records::annotation("object", meta, names::COMMON_KEYS) {
        Ok(recorded) => recorded.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "cannot update the common metadata");
            return;
        }
    };
    if let Some(annotations) = &mut meta.annotations {
        annotations.remove(names::COMMON_KEYS);
    }
    let keys = Keys {
        labels: replace(&mut meta.labels, &before.labels, &common.labels),
        annotations: replace(
            &mut meta.annotations,
            &before.annotations,
            &common.annotations,
        ),
    };
    if keys != Keys::default() {
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(names::COMMON_KEYS.to_owned(), json!(keys).to_string());
    }
}

/// Removes the keys in `before`, and adds the common entries whose keys are free. Returns those.
fn replace(entries: &mut Entries, before: &BTreeSet<String>, common: &Entries) -> BTreeSet<String> {
    if let Some(entries) = entries {
        entries.retain(|key, _| !before.contains(key));
    }
    let mut added = BTreeSet::new();
    for (key, value) in common.iter().flatten() {
        let entries = entries.get_or_insert_default();
        if !entries.contains_key(key) && !IGNORED.contains(&key.as_str()) {
            entries.insert(key.clone(), value.clone());
            added.insert(key.clone());
        }
    }
    added
}

/// Returns the merge patch that updates the common entries of exactly this version of an object,
/// and gives it `owner` if it has none. Returns `None` if there is nothing to change.
#[must_use]
pub fn patch(
    meta: &ObjectMeta,
    common: &CommonMetadata,
    owner: Option<&OwnerReference>,
) -> Option<Value> {
    let owner = owner.filter(|_| meta.owner_references.as_ref().is_none_or(Vec::is_empty));
    let is_unused = *common == CommonMetadata::default()
        && names::annotation(meta, names::COMMON_KEYS).is_none();
    if meta.deletion_timestamp.is_some() || (is_unused && owner.is_none()) {
        return None;
    }
    let mut wanted = meta.clone();
    update(&mut wanted, common);
    let mut changes = Map::new();
    for (field, before, after) in [
        ("labels", &meta.labels, &wanted.labels),
        ("annotations", &meta.annotations, &wanted.annotations),
    ] {
        let value = |entries: &Entries, key: &str| entries.as_ref()?.get(key).cloned();
        let keys = before.iter().chain(after).flat_map(BTreeMap::keys);
        let changed: Map<String, Value> = keys
            .filter(|key| value(before, key) != value(after, key))
            .map(|key| (key.clone(), json!(value(after, key))))
            .collect();
        if !changed.is_empty() {
            changes.insert(field.to_owned(), changed.into());
        }
    }
    if let Some(owner) = owner {
        changes.insert("ownerReferences".to_owned(), json!([owner]));
    }
    if changes.is_empty() {
        return None;
    }
    changes.insert("resourceVersion".to_owned(), json!(meta.resource_version));
    Some(json!({"metadata": changes}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn common(labels: &Value) -> CommonMetadata {
        serde_json::from_value(json!({"labels": labels})).expect("metadata")
    }

    #[test]
    fn changes_only_the_keys_that_it_added() {
        let own = json!({"labels": {"tier": "own"}, "resourceVersion": "7"});
        let mut meta: ObjectMeta = serde_json::from_value(own).expect("metadata");
        let first = common(&json!({"team": "a", "tier": "common", "old": "x", IGNORED[1]: "z"}));
        update(&mut meta, &first);
        let expected = json!({"team": "a", "tier": "own", "old": "x"});
        assert_eq!(json!(meta.labels), expected);
        assert_eq!(patch(&meta, &first, None), None);

        let second = patch(&meta, &common(&json!({"team": "b"})), None).expect("a patch");
        let expected = json!({"team": "b", "old": null});
        assert_eq!(second["metadata"]["labels"], expected);
        let last = patch(&meta, &CommonMetadata::default(), None);
        let expected = json!({"metadata": {
            "labels": {"team": null, "old": null},
            "annotations": {names::COMMON_KEYS: null},
            "resourceVersion": "7",
        }});
        assert_eq!(last, Some(expected));
    }

    #[test]
    fn does_not_replace_a_damaged_record() {
        let planted = json!({"annotations": {names::COMMON_KEYS: "{"}});
        let meta: ObjectMeta = serde_json::from_value(planted).expect("metadata");
        assert_eq!(patch(&meta, &common(&json!({"team": "a"})), None), None);
    }
}
