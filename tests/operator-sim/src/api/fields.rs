//! Field ownership for server-side apply. A field is a path to a value that is not a non-empty map.
//! Unlike a real server, the model has no schemas and treats every list as atomic. That suffices
//! because the operator shares no list with another manager.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

/// The keys from the root of an object to a value.
pub type Path = Vec<String>;

/// A field manager, with its operation (`Apply` or `Update`) and its subresource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Manager {
    pub name: String,
    pub operation: &'static str,
    pub subresource: String,
}

/// The fields that each manager owns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Managers(BTreeMap<Manager, BTreeSet<Path>>);

/// The metadata fields that the server sets and that no manager owns.
const SYSTEM: [&str; 11] = [
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
    "selfLink",
    "generateName",
];

/// Returns the fields of an object that a manager can own.
pub fn leaves(object: &Value) -> BTreeMap<Path, &Value> {
    let mut found = BTreeMap::new();
    let mut path = Vec::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if name == "apiVersion" || name == "kind" {
            continue;
        }
        path.push(name.clone());
        walk(value, &mut path, &mut found);
        path.pop();
    }
    found.retain(|path, _| {
        !(path[0] == "metadata" && SYSTEM.contains(&path.get(1).map_or("", String::as_str)))
    });
    found
}

fn walk<'a>(value: &'a Value, path: &mut Path, found: &mut BTreeMap<Path, &'a Value>) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (name, value) in map {
                path.push(name.clone());
                walk(value, path, found);
                path.pop();
            }
        }
        Value::Null => {}
        other => {
            found.insert(path.clone(), other);
        }
    }
}

pub fn get<'a>(object: &'a Value, path: &[String]) -> Option<&'a Value> {
    path.iter().try_fold(object, |at, name| at.get(name))
}

fn set(object: &mut Value, path: &[String], value: Value) {
    let mut at = object;
    for name in path {
        if !at.is_object() {
            *at = Value::Object(Map::new());
        }
        at = at
            .as_object_mut()
            .expect("just set to an object")
            .entry(name.clone())
            .or_insert(Value::Null);
    }
    *at = value;
}

fn remove(object: &mut Value, path: &[String]) {
    let Some((last, parents)) = path.split_last() else {
        return;
    };
    let parent = parents.iter().try_fold(object, |at, name| at.get_mut(name));
    if let Some(map) = parent.and_then(Value::as_object_mut) {
        map.remove(last);
    }
}

impl Managers {
    /// Applies a manager's configuration to a live object. Without `force`, it fails with the
    /// conflicting fields and their owners.
    pub fn apply(
        &mut self,
        live: &mut Value,
        wanted: &Value,
        manager: Manager,
        force: bool,
    ) -> Result<(), Vec<(Path, String)>> {
        let wanted = leaves(wanted);
        let mut conflicts = Vec::new();
        for (path, value) in &wanted {
            if get(live, path).is_none_or(|existing| existing == *value) {
                continue;
            }
            let owners = self
                .0
                .iter()
                .filter(|(other, fields)| **other != manager && fields.contains(path));
            conflicts.extend(owners.map(|(other, _)| (path.clone(), other.name.clone())));
        }
        if !conflicts.is_empty() && !force {
            return Err(conflicts);
        }
        for (path, _) in conflicts {
            for (other, fields) in &mut self.0 {
                if *other != manager {
                    fields.remove(&path);
                }
            }
        }
        let fields: BTreeSet<Path> = wanted.keys().cloned().collect();
        let before = self
            .0
            .insert(manager.clone(), fields.clone())
            .unwrap_or_default();
        for path in before.difference(&fields) {
            let is_shared = self
                .0
                .iter()
                .any(|(other, fields)| *other != manager && fields.contains(path));
            if !is_shared {
                remove(live, path);
            }
        }
        for (path, value) in wanted {
            set(live, &path, value.clone());
        }
        self.remove_empty();
        Ok(())
    }

    /// Records the fields that a manager changed with a request other than an apply.
    pub fn record_update(&mut self, before: &Value, after: &Value, manager: &Manager) {
        let (before, after) = (leaves(before), leaves(after));
        let changed: Vec<&Path> = { after.iter() }
            .filter(|(path, value)| before.get(*path) != Some(value))
            .map(|(path, _)| path)
            .collect();
        for fields in self.0.values_mut() {
            fields.retain(|path| after.contains_key(path) && !changed.contains(&path));
        }
        if !changed.is_empty() {
            let own = self.0.entry(manager.clone()).or_default();
            own.extend(changed.into_iter().cloned());
        }
        self.remove_empty();
    }

    fn remove_empty(&mut self) {
        self.0.retain(|_, fields| !fields.is_empty());
    }

    /// Returns the value of `metadata.managedFields`.
    pub fn to_json(&self, api_version: &str) -> Value {
        let entries = self.0.iter().map(|(manager, fields)| {
            let mut tree = Value::Object(Map::new());
            for path in fields {
                let named: Path = path.iter().map(|name| format!("f:{name}")).collect();
                set(&mut tree, &named, json!({}));
            }
            let mut entry = json!({
                "manager": manager.name, "operation": manager.operation, "apiVersion": api_version,
                "fieldsType": "FieldsV1", "fieldsV1": tree,
            });
            if !manager.subresource.is_empty() {
                entry["subresource"] = Value::from(manager.subresource.clone());
            }
            entry
        });
        entries.collect()
    }
}
