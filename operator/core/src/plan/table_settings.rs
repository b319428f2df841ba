//! Plans the changes of a table's indexes and optional settings.
//!
//! Invariant: the operator removes an index, a tag, the stream, the policy or the limit only if the
//! `KvTable` has declared it for this very table. `status.managed` records that. A lost status
//! therefore deletes nothing, and what clients add through the API stays.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kv_crd::TableState;
use kv_crd::table_settings::{Encryption, Managed, StreamView, TableClass, Throughput};

use crate::model::table::{DeclaredSettings, Index, IndexKind, ObservedSettings};

const STREAM: &str = "stream";
const POLICY: &str = "resourcePolicy";
const MAX: &str = "maxThroughput";
/// The alias of the AWS managed key, which the nodes replace with an ID.
const MANAGED_KEY: &str = "alias/aws/dynamodb";

/// A change that takes one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingChange {
    /// Adds or overwrites these tags.
    Tag(BTreeMap<String, String>),
    /// Deletes the tags with these keys.
    Untag(Vec<String>),
    /// Replaces the resource policy, or deletes it.
    Policy(Option<String>),
    /// Starts a stream, or ends it.
    Stream(StreamView),
    /// Creates a global or vector index.
    CreateIndex(Index),
    /// Deletes a global or vector index.
    DeleteIndex(Index),
    /// Sets the provisioned units of a global index.
    Provisioned(String, Throughput),
    /// Sets the on-demand limit of a global index, or of the table.
    Max(Option<String>, Throughput),
    /// Raises the warm throughput of a global index, or of the table.
    Warm(Option<String>, Throughput),
    /// Sets the class of the table.
    Class(TableClass),
    /// Sets the reported KMS key.
    Encryption(Encryption),
}

/// The declared and the observed settings of one table.
#[derive(Debug)]
pub struct Comparison<'a> {
    declared: &'a DeclaredSettings,
    found: &'a ObservedSettings,
    managed: Managed,
}

impl<'a> Comparison<'a> {
    /// Compares the settings of the table with this ID.
    #[must_use]
    pub fn new(declared: &'a DeclaredSettings, found: &'a ObservedSettings, id: &str) -> Self {
        let managed = declared.managed.as_ref().filter(|(of, _)| of == id);
        let managed = managed.map(|(_, managed)| managed.clone());
        Self {
            declared,
            found,
            managed: managed.unwrap_or_default(),
        }
    }

    fn was_declared(&self, field: &str) -> bool {
        self.managed.fields.iter().any(|one| one == field)
    }

    /// Whether the resource policy must be observed.
    #[must_use]
    pub fn manages_policy(&self) -> bool {
        self.declared.policy.is_some() || self.was_declared(POLICY)
    }

    /// Returns the next value of `status.managed`. An index of a declared name but another schema
    /// belongs to someone else.
    #[must_use]
    pub fn managed(&self) -> Managed {
        let (declared, found) = (self.declared, self.found);
        let is_managed = |index: &&Index| {
            let wanted = declared.index(&index.name);
            index.schema.kind != IndexKind::Local
                && (self.managed.indexes.contains(&index.name)
                    || wanted.is_some_and(|wanted| wanted.schema == index.schema))
        };
        let indexes = found.indexes.iter().map(|(index, _)| index);
        let indexes = indexes.filter(is_managed).map(|index| index.name.clone());
        let is_tag =
            |key: &&String| declared.tags.contains_key(*key) || self.managed.tags.contains(key);
        let fields = [
            (
                STREAM,
                declared.stream.is_some(),
                found.stream != StreamView::Disabled,
            ),
            (
                POLICY,
                declared.policy.is_some(),
                found.policy_revision.is_some(),
            ),
            (
                MAX,
                declared.max.is_some(),
                found.max != Throughput::default(),
            ),
        ];
        let fields = fields.into_iter().filter(|(name, is_declared, exists)| {
            *exists && (*is_declared || self.was_declared(name))
        });
        Managed {
            indexes: indexes.collect::<BTreeSet<_>>().into_iter().collect(),
            tags: found.tags.keys().filter(is_tag).cloned().collect(),
            fields: fields.map(|(name, ..)| name.to_owned()).collect(),
        }
    }

    /// Returns the changes of the policy and the tags, which a table accepts at any time.
    #[must_use]
    pub fn access_changes(&self) -> Vec<SettingChange> {
        let (declared, found) = (self.declared, self.found);
        let mut changes = Vec::new();
        let is_policy_due = match &declared.policy {
            Some(_) => {
                found.policy_revision.is_none() || found.policy_revision != declared.policy_revision
            }
            None => self.was_declared(POLICY) && found.policy_revision.is_some(),
        };
        if is_policy_due {
            changes.push(SettingChange::Policy(declared.policy.clone()));
        }
        // Removals come first, because the number of tags is limited.
        let mut dropped = self.managed.tags.clone();
        dropped.retain(|key| found.tags.contains_key(key) && !declared.tags.contains_key(key));
        if !dropped.is_empty() {
            changes.push(SettingChange::Untag(dropped));
        }
        let mut tags = declared.tags.clone();
        tags.retain(|key, value| found.tags.get(key) != Some(value));
        if !tags.is_empty() {
            changes.push(SettingChange::Tag(tags));
        }
        changes
    }

    /// Returns the deletions of the indexes that the spec has dropped.
    #[must_use]
    pub fn index_deletions(&self) -> Vec<SettingChange> {
        let dropped = self.found.indexes.iter().filter(|(index, status)| {
            self.managed.indexes.contains(&index.name)
                && self.declared.index(&index.name).is_none()
                && status.status != TableState::Deleting
        });
        let deletions = dropped.map(|(index, _)| SettingChange::DeleteIndex(index.clone()));
        deletions.collect()
    }

    /// Returns the change of the stream and the creations of indexes. Like deletions of indexes,
    /// they reach all regions of a global table.
    #[must_use]
    pub fn additions(&self) -> Vec<SettingChange> {
        let dropped = self.was_declared(STREAM).then_some(StreamView::Disabled);
        let stream = self.declared.stream.or(dropped);
        // A stream must end before another one starts.
        let stream = stream
            .filter(|view| *view != self.found.stream)
            .map(|view| {
                SettingChange::Stream(match self.found.stream {
                    StreamView::Disabled => view,
                    _ => StreamView::Disabled,
                })
            });
        let missing = self.declared.indexes.iter().filter(|index| {
            index.schema.kind != IndexKind::Local && self.found.index(&index.name).is_none()
        });
        let creations = missing.cloned().map(SettingChange::CreateIndex);
        stream.into_iter().chain(creations).collect()
    }

    /// Returns the changes of the throughput, the class and the KMS key.
    #[must_use]
    pub fn throughput_changes(&self) -> Vec<SettingChange> {
        let (declared, found) = (self.declared, self.found);
        let dropped = self.was_declared(MAX).then(Throughput::default);
        let max = declared.max.or(dropped).filter(|max| *max != found.max);
        let mut changes = Vec::from_iter(max.map(|max| SettingChange::Max(None, max)));
        let warm = raised(declared.warm, found.warm);
        changes.extend(warm.map(|warm| SettingChange::Warm(None, warm)));
        for wanted in &declared.indexes {
            let existing = found.index(&wanted.name);
            let Some((index, _)) = existing.filter(|(index, _)| index.schema == wanted.schema)
            else {
                continue;
            };
            let name = || wanted.name.clone();
            if ![Throughput::default(), index.provisioned].contains(&wanted.provisioned) {
                changes.push(SettingChange::Provisioned(name(), wanted.provisioned));
            }
            if wanted.max != index.max {
                changes.push(SettingChange::Max(Some(name()), wanted.max));
            }
            let warm = raised(wanted.warm, index.warm);
            changes.extend(warm.map(|warm| SettingChange::Warm(Some(name()), warm)));
        }
        let class = declared.class.filter(|class| *class != found.class);
        changes.extend(class.map(SettingChange::Class));
        let encryption = declared.encryption.clone();
        let encryption = encryption.filter(|it| !has_key(it, found.kms_key_arn.as_deref()));
        changes.extend(encryption.map(SettingChange::Encryption));
        changes
    }

    /// Describes a declared index that no request can bring about.
    #[must_use]
    pub fn conflict(&self) -> Option<String> {
        self.declared.indexes.iter().find_map(|wanted| {
            let name = &wanted.name;
            let is_local = wanted.schema.kind == IndexKind::Local;
            match self.found.index(name) {
                Some((index, _)) if index.schema == wanted.schema => None,
                _ if is_local => Some(format!(
                    "the table does not have the local index {name} as declared, and local indexes \
                     cannot change; set deletionPolicy: Retain, and then recreate the KvTable with \
                     the indexes that the table has"
                )),
                // It is created again once it is gone.
                Some((_, status)) if status.status == TableState::Deleting => None,
                Some(_) => Some(format!(
                    "index {name} has other keys or another projection than declared, and these \
                     cannot change; declare the new index under another name"
                )),
                None => None,
            }
        })
    }
}

/// Returns the wanted units that exceed the current ones, or `None` if none do.
fn raised(wanted: Throughput, current: Throughput) -> Option<Throughput> {
    let higher = |wanted: Option<i64>, current| wanted.filter(|_| wanted > current);
    let raised = Throughput {
        read_units: higher(wanted.read_units, current.read_units),
        write_units: higher(wanted.write_units, current.write_units),
    };
    (raised != Throughput::default()).then_some(raised)
}

/// Whether a table that reports this key has the wanted encryption. Without a named key, any does.
fn has_key(wanted: &Encryption, arn: Option<&str>) -> bool {
    let key = wanted
        .kms_key_id
        .as_deref()
        .filter(|key| *key != MANAGED_KEY);
    match (arn, key) {
        (Some(arn), Some(key)) => {
            let rest = arn.strip_suffix(key);
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with([':', '/']))
        }
        (arn, _) => arn.is_some() == wanted.enabled,
    }
}

/// Formats the change to follow the word "set".
impl fmt::Display for SettingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |index: &Option<String>| match index {
            Some(index) => format!(" of index {index}"),
            None => String::new(),
        };
        let units = |throughput: &Throughput, absent: &str| {
            let text = |units: Option<i64>| units.map_or(absent.to_owned(), |it| it.to_string());
            let [read, write] = throughput.units().map(text);
            format!("{read} read and {write} write units")
        };
        match self {
            Self::Tag(tags) => {
                let keys: Vec<&str> = tags.keys().map(String::as_str).collect();
                write!(f, "the tags {}", keys.join(", "))
            }
            Self::Untag(keys) => write!(f, "the tags {} to absent", keys.join(", ")),
            Self::Policy(Some(_)) => f.write_str("the resource policy"),
            Self::Policy(None) => f.write_str("the resource policy to absent"),
            Self::Stream(view) => write!(f, "the stream to {view:?}"),
            Self::CreateIndex(index) => write!(f, "index {} to present", index.name),
            Self::DeleteIndex(index) => write!(f, "index {} to absent (deleting it)", index.name),
            Self::Provisioned(index, it) => write!(f, "index {index} to {}", units(it, "no")),
            Self::Max(index, it) => {
                write!(f, "the limit{} to {}", of(index), units(it, "unlimited"))
            }
            Self::Warm(index, it) => {
                let units = units(it, "unchanged");
                write!(f, "the warm throughput{} to {units}", of(index))
            }
            Self::Class(class) => write!(f, "the class to {class:?}"),
            Self::Encryption(_) => f.write_str("the reported KMS key"),
        }
    }
}

#[cfg(test)]
mod tests;
