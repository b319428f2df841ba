//! The objects and the history of their changes. Each write increments the resource version, unless
//! it changes nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::fields::{Manager, Managers};
use super::kinds::{self, Kind};
use super::rejection::Rejection;
use crate::clock;

/// The number of changes in the history. A watch that resumes from an older version must list
/// again.
const HISTORY_MAX: usize = 4096;

/// The finalizer that keeps a claim while a pod uses it.
const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: &'static Kind,
    pub namespace: String,
    pub name: String,
}

/// The field manager and the subresource of a write.
#[derive(Clone, Debug)]
pub struct Writer {
    pub manager: String,
    /// Empty, or `status`.
    pub subresource: String,
}

impl Writer {
    fn manager(&self, operation: &'static str) -> Manager {
        Manager {
            name: self.manager.clone(),
            operation,
            subresource: self.subresource.clone(),
        }
    }
}

#[derive(Clone, Debug)]
struct Stored {
    value: Arc<Value>,
    managers: Managers,
}

/// One change to an object.
#[derive(Clone, Debug)]
pub struct Change {
    pub version: u64,
    pub key: Key,
    /// The previous state, or `None` if the object was created.
    pub before: Option<Arc<Value>>,
    /// The new state, or the last state if the object was deleted.
    pub after: Arc<Value>,
    pub is_gone: bool,
    pub at: Instant,
}

/// The requested version is older than the history.
#[derive(Clone, Copy, Debug)]
pub struct Compacted;

/// The objects of one server.
#[derive(Debug, Default)]
pub struct Store {
    version: u64,
    uids: u64,
    objects: BTreeMap<Key, Stored>,
    history: VecDeque<Change>,
    /// Changes up to this version are no longer in the history.
    compacted: u64,
    /// Status fields that the installed CRDs lack, because they are older than the operator.
    pub undeclared: Vec<&'static str>,
}

type WriteResult = Result<Arc<Value>, Rejection>;

impl Store {
    pub const fn version(&self) -> u64 {
        self.version
    }

    pub fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.objects
            .get(key)
            .map(|stored| Arc::clone(&stored.value))
    }

    fn existing(&self, key: &Key) -> Result<&Stored, Rejection> {
        self.objects
            .get(key)
            .ok_or_else(|| Rejection::not_found(key.kind.plural, &key.name))
    }

    /// Returns the objects of a kind, in one namespace or in all.
    pub fn list(&self, kind: &Kind, namespace: Option<&str>) -> Vec<(Key, Arc<Value>)> {
        let matching = self.objects.iter().filter(|(key, _)| {
            key.kind == kind && namespace.is_none_or(|namespace| key.namespace == namespace)
        });
        matching
            .map(|(key, stored)| (key.clone(), Arc::clone(&stored.value)))
            .collect()
    }

    /// Returns the first change of a kind after a version.
    ///
    /// # Errors
    /// The version has been compacted.
    pub fn after(&self, version: u64, kind: &Kind) -> Result<Option<&Change>, Compacted> {
        if version < self.compacted {
            return Err(Compacted);
        }
        let at = self
            .history
            .partition_point(|change| change.version <= version);
        Ok(self
            .history
            .range(at..)
            .find(|change| change.key.kind == kind))
    }

    /// Discards the history.
    pub fn compact(&mut self) {
        self.compacted = self.version;
        self.history.clear();
    }

    pub fn create(&mut self, key: &Key, mut value: Value, writer: &Writer) -> WriteResult {
        if self.objects.contains_key(key) {
            let message = format!("{} \"{}\" already exists", key.kind.plural, key.name);
            return Err(Rejection::new(409, "AlreadyExists", message));
        }
        if !value["metadata"]["resourceVersion"].is_null() {
            return Err(Rejection::invalid(
                "resourceVersion should not be set on objects to be created",
            ));
        }
        if key.kind.has_status {
            take(&mut value, "status");
        }
        let mut managers = Managers::default();
        managers.record_update(&Value::Null, &value, &writer.manager("Update"));
        self.commit(key, value, managers)
    }

    /// Replaces an object. If `value` has a resource version, it must match.
    pub fn replace(&mut self, key: &Key, mut value: Value, writer: &Writer) -> WriteResult {
        let stored = self.existing(key)?.clone();
        check_written(key, &stored.value, &value["metadata"])?;
        restore_protected_fields(key, &stored.value, &mut value, &writer.subresource);
        let mut managers = stored.managers;
        managers.record_update(&stored.value, &value, &writer.manager("Update"));
        self.commit(key, value, managers)
    }

    /// Applies a JSON merge patch (RFC 7386).
    pub fn merge(&mut self, key: &Key, patch: &Value, writer: &Writer) -> WriteResult {
        let stored = self.existing(key)?;
        check_written(key, &stored.value, &patch["metadata"])?;
        // Fast path: most patches change nothing, because the simulated controllers keep rewriting
        // the status of pods and `StatefulSet`s.
        if is_no_op(&stored.value, patch) {
            return Ok(Arc::clone(&stored.value));
        }
        let stored = stored.clone();
        let mut value = (*stored.value).clone();
        merge(&mut value, patch);
        if writer.subresource == "status" {
            for name in &self.undeclared {
                take(&mut value["status"], name);
            }
        }
        restore_protected_fields(key, &stored.value, &mut value, &writer.subresource);
        let mut managers = stored.managers;
        managers.record_update(&stored.value, &value, &writer.manager("Update"));
        self.commit(key, value, managers)
    }

    /// Server-side apply.
    pub fn apply(
        &mut self,
        key: &Key,
        mut wanted: Value,
        writer: &Writer,
        force: bool,
    ) -> WriteResult {
        let manager = writer.manager("Apply");
        let stored = self.objects.get(key).cloned();
        let is_status = writer.subresource == "status";
        if let Some(stored) = &stored {
            check_written(key, &stored.value, &wanted["metadata"])?;
        } else if is_status {
            return Err(Rejection::not_found(key.kind.plural, &key.name));
        } else if !wanted["metadata"]["uid"].is_null() {
            let why = "uid mismatch: the provided object specified a uid, and no existing object was found";
            return Err(Rejection::conflict(key.kind.plural, &key.name, why));
        }
        if is_status {
            let mut undeclared = self.undeclared.iter();
            if let Some(name) = undeclared.find(|name| !wanted["status"][**name].is_null()) {
                let why = format!(
                    "failed to create typed patch object ({}/{}; {}, Kind={}): .status.{name}: field not declared in schema",
                    key.namespace, key.name, key.kind.api_version, key.kind.kind
                );
                return Err(Rejection::new(500, "InternalError", why));
            }
            wanted = json!({"status": wanted["status"]});
        } else if key.kind.has_status {
            take(&mut wanted, "status");
        }
        let (mut live, mut managers) = match stored {
            Some(stored) => ((*stored.value).clone(), stored.managers),
            None => (json!({"metadata": {}}), Managers::default()),
        };
        managers
            .apply(&mut live, &wanted, manager, force)
            .map_err(|conflicts| {
                let details: Vec<String> = conflicts
                    .iter()
                    .map(|(path, owner)| format!("conflict with \"{owner}\": .{}", path.join(".")))
                    .collect();
                let count = details.len();
                let message = format!(
                    "Apply failed with {count} conflict(s): {}",
                    details.join(", ")
                );
                Rejection::new(409, "Conflict", message)
            })?;
        self.commit(key, live, managers)
    }

    /// Deletes an object, or only marks it if it has finalizers or a grace period.
    pub fn delete(
        &mut self,
        key: &Key,
        options: &Value,
        grace_seconds: Option<u64>,
    ) -> WriteResult {
        let stored = self.existing(key)?.clone();
        let preconditions = &options["preconditions"];
        check(key, &stored.value, preconditions)?;
        let meta = &stored.value["metadata"];
        let is_deferred = has_finalizers(meta) || grace_seconds.is_some_and(|seconds| seconds > 0);
        if !is_deferred {
            return Ok(self.remove_object(key, &stored));
        }
        if !meta["deletionTimestamp"].is_null() {
            return Ok(stored.value);
        }
        let mut value = (*stored.value).clone();
        // The timestamp is the end of the grace period, not the time of the request.
        let grace = grace_seconds.unwrap_or(0);
        value["metadata"]["deletionTimestamp"] = Value::from(clock::text_after(grace));
        value["metadata"]["deletionGracePeriodSeconds"] = Value::from(grace);
        self.commit(key, value, stored.managers)
    }

    /// Removes a pod whose processes have exited.
    pub fn finish(&mut self, key: &Key) {
        if let Some(stored) = self.objects.get(key).cloned() {
            self.remove_object(key, &stored);
        }
    }

    fn remove_object(&mut self, key: &Key, stored: &Stored) -> Arc<Value> {
        self.objects.remove(key);
        self.version += 1;
        let mut last = (*stored.value).clone();
        last["metadata"]["resourceVersion"] = Value::from(self.version.to_string());
        let last = Arc::new(last);
        self.record(
            key,
            Some(Arc::clone(&stored.value)),
            Arc::clone(&last),
            true,
        );
        last
    }

    fn commit(&mut self, key: &Key, mut value: Value, managers: Managers) -> WriteResult {
        let before = self.get(key);
        admit(key, before.as_deref(), &value)?;
        value["apiVersion"] = Value::from(key.kind.api_version);
        value["kind"] = Value::from(key.kind.kind);
        let managed_fields = managers.to_json(key.kind.api_version);
        let meta = &mut value["metadata"];
        meta["name"] = Value::from(key.name.clone());
        meta["namespace"] = Value::from(key.namespace.clone());
        meta["managedFields"] = managed_fields;
        match &before {
            None => {
                self.uids += 1;
                meta["uid"] = Value::from(format!("uid-{}", self.uids));
                meta["creationTimestamp"] = Value::from(clock::text());
                if key.kind.has_generation {
                    meta["generation"] = Value::from(1);
                }
                // Admission adds this finalizer, so that a claim is not removed while a pod uses
                // it.
                if key.kind == &kinds::CLAIM {
                    meta["finalizers"] = json!([CLAIM_FINALIZER]);
                }
            }
            Some(before) => {
                for name in ["uid", "creationTimestamp", "resourceVersion", "generation"] {
                    match before["metadata"].get(name) {
                        Some(kept) => meta[name] = kept.clone(),
                        None => take(meta, name),
                    }
                }
                if key.kind.has_generation && spec_of(before) != spec_of(&value) {
                    let generation = before["metadata"]["generation"].as_u64().unwrap_or(0);
                    value["metadata"]["generation"] = Value::from(generation + 1);
                }
                if *before.as_ref() == value {
                    return Ok(Arc::clone(before));
                }
            }
        }
        let meta = &value["metadata"];
        if !meta["deletionTimestamp"].is_null() && !has_finalizers(meta) && key.kind != &kinds::POD
        {
            let value = Arc::new(value);
            let last = Stored { value, managers };
            return Ok(self.remove_object(key, &last));
        }
        self.version += 1;
        value["metadata"]["resourceVersion"] = Value::from(self.version.to_string());
        let value = Arc::new(value);
        let stored = Stored {
            value: Arc::clone(&value),
            managers,
        };
        self.objects.insert(key.clone(), stored);
        self.record(key, before, Arc::clone(&value), false);
        Ok(value)
    }

    fn record(&mut self, key: &Key, before: Option<Arc<Value>>, after: Arc<Value>, is_gone: bool) {
        self.history.push_back(Change {
            version: self.version,
            key: key.clone(),
            before,
            after,
            is_gone,
            at: Instant::now(),
        });
        while self.history.len() > HISTORY_MAX {
            self.compacted = self
                .history
                .pop_front()
                .map_or(self.compacted, |old| old.version);
        }
    }
}

/// Checks the UID and resource version preconditions.
fn check(key: &Key, existing: &Value, expected: &Value) -> Result<(), Rejection> {
    for name in ["uid", "resourceVersion"] {
        let (expected, found) = (&expected[name], &existing["metadata"][name]);
        if !expected.is_null() && expected != found {
            let why = format!(
                "Precondition failed: {name} in precondition: {expected}, {name} in object meta: {found}"
            );
            return Err(Rejection::conflict(key.kind.plural, &key.name, &why));
        }
    }
    Ok(())
}

/// Like [`check`], but for the metadata of a written object. A different resource version is a
/// conflict, and a different UID is an invalid change of an immutable field.
fn check_written(key: &Key, existing: &Value, expected: &Value) -> Result<(), Rejection> {
    let version = serde_json::json!({"resourceVersion": expected["resourceVersion"]});
    check(key, existing, &version)?;
    let (expected, found) = (&expected["uid"], &existing["metadata"]["uid"]);
    if !expected.is_null() && expected != found {
        let why = format!("metadata.uid: Invalid value: {expected}: field is immutable");
        return Err(Rejection::invalid(why));
    }
    Ok(())
}

/// Restores the fields that a write cannot change: everything but the status in a status write, and
/// the status in any other write.
fn restore_protected_fields(key: &Key, existing: &Value, value: &mut Value, subresource: &str) {
    if subresource == "status" {
        let status = value["status"].take();
        *value = existing.clone();
        value["status"] = status;
    } else if key.kind.has_status {
        match existing.get("status") {
            Some(status) => value["status"] = status.clone(),
            None => take(value, "status"),
        }
    }
    for name in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
        match existing["metadata"].get(name) {
            Some(kept) => value["metadata"][name] = kept.clone(),
            None => take(&mut value["metadata"], name),
        }
    }
}

fn take(value: &mut Value, name: &str) {
    if let Some(map) = value.as_object_mut() {
        map.remove(name);
    }
}

fn spec_of(value: &Value) -> Vec<(&String, &Value)> {
    let all = value.as_object().into_iter().flatten();
    all.filter(|(name, _)| !["metadata", "status", "apiVersion", "kind"].contains(&name.as_str()))
        .collect()
}

fn has_finalizers(meta: &Value) -> bool {
    meta["finalizers"]
        .as_array()
        .is_some_and(|list| !list.is_empty())
}

/// Whether [`merge`] would leave the value unchanged.
fn is_no_op(value: &Value, patch: &Value) -> bool {
    let Value::Object(patch) = patch else {
        return value == patch;
    };
    value.as_object().is_some_and(|map| {
        { patch.iter() }.all(|(name, wanted)| match map.get(name) {
            Some(existing) => !wanted.is_null() && is_no_op(existing, wanted),
            None => wanted.is_null(),
        })
    })
}

fn merge(value: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        value.clone_from(patch);
        return;
    };
    if !value.is_object() {
        *value = json!({});
    }
    let map = value.as_object_mut().expect("just set to an object");
    for (name, patch) in patch {
        if patch.is_null() {
            map.remove(name);
        } else {
            merge(map.entry(name.clone()).or_insert(Value::Null), patch);
        }
    }
}

/// Rejects changes to the immutable fields that the operator might try to change.
fn admit(key: &Key, before: Option<&Value>, value: &Value) -> Result<(), Rejection> {
    let Some(before) = before else {
        return Ok(());
    };
    let immutable: &[&str] = match key.kind.plural {
        "statefulsets" => &[
            "/spec/serviceName",
            "/spec/selector",
            "/spec/podManagementPolicy",
        ],
        "persistentvolumeclaims" => &["/spec/accessModes", "/spec/storageClassName"],
        "secrets" => &["/type"],
        _ => &[],
    };
    for pointer in immutable {
        if before.pointer(pointer) != value.pointer(pointer) {
            let message = format!(
                "{} \"{}\" is invalid: {pointer}: field is immutable",
                key.kind.plural, key.name
            );
            return Err(Rejection::invalid(message));
        }
    }
    Ok(())
}
