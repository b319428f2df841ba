//! Plans the next step for a `KvTable` from its declaration and the observed table.
//!
//! ```text
//!                 ┌ not found ──────────► Create, with the owner tag
//!  DescribeTable ─┤ CREATING, DELETING ─► Wait
//!                 │ different keys ─────► Drifted: the table is never changed
//!                 └ same keys ──────────► Change, one setting at a time ─► Done
//! ```
//!
//! A table is *owned* if its tag holds the UID of the `KvTable`. The DynamoDB API creates a table
//! and its tags atomically, so ownership is clear even if the response is lost. Any other table
//! with the same keys is *adopted*: its declared settings are applied, but it is never deleted.
//! If a deleted `KvTable` leaves another one that declares its table, the table is handed over.
//! Undeclared settings are ignored. Replicas in other regions are changed last, and a region that
//! is no longer declared loses its data only if the `KvTable` may delete the table itself.
//!
//! The same manifest can be applied in all regions of a global table. If its list of replicas names
//! the cluster's own region, only the first region of the list *manages* the table: it creates it,
//! and changes its replicas, TTL, indexes and stream. The others wait for their replica, and adopt
//! it.

use kube::ResourceExt;
use kv_crd::table_settings::Managed;
use kv_crd::{
    BillingMode, KvTable, ReplicaStatus, TableBilling, TableKey, TableKeys, TableOrigin,
    TableReplication, TableState,
};

use super::table_settings::{Comparison, SettingChange};
use crate::model::table::{DeclaredSettings, ObservedSettings};
use crate::plural::plural;

/// The name of the TTL setting in `status.managed`.
const TIME_TO_LIVE: &str = "timeToLive";

/// The table that a `KvTable` declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declared {
    /// The name of the table.
    pub name: String,
    /// The primary key.
    pub keys: TableKeys,
    /// The billing settings, if declared.
    pub billing: Option<TableBilling>,
    /// The TTL attribute, if declared.
    pub time_to_live: Option<String>,
    /// Deletion protection, if declared.
    pub deletion_protection: Option<bool>,
    /// The regions that hold a replica, if declared.
    pub replicas: Option<Vec<String>>,
    /// The cluster's own region.
    pub region: Option<String>,
    /// The cluster's peer regions.
    pub peers: Vec<String>,
    /// The regions that the `KvTable` has listed before. Only their replicas may be removed.
    pub listed_before: Vec<String>,
    /// Whether the table had replicas when it last served.
    pub was_global: bool,
    /// Whether the deletion policy is `Delete`.
    pub deletes_data: bool,
    /// The days of point-in-time recovery, if declared. 0 means disabled.
    pub recovery_days: Option<i32>,
    /// The indexes and the optional settings.
    pub settings: DeclaredSettings,
    /// The UID of the `KvTable`, which is the value of the owner tag.
    pub owner: String,
    /// The replication settings, if declared.
    pub replication: Option<TableReplication>,
    /// The changes that the nodes have just rejected. They do not hold back the others.
    pub rejected: Vec<Change>,
}

/// A table as the nodes describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTable {
    /// The ID of the table.
    pub id: String,
    /// The ARN of the table.
    pub arn: String,
    /// The status of the table.
    pub state: TableState,
    /// The primary key.
    pub keys: TableKeys,
    /// The billing settings.
    pub billing: TableBilling,
    /// Whether deletion protection is enabled.
    pub deletion_protection: bool,
    /// The value of the owner tag, if any. Tags are unavailable while a table is being created or
    /// deleted.
    pub owner: Option<String>,
    /// The TTL attribute. It is observed only if one is or was declared.
    pub time_to_live: Option<String>,
    /// The replicas in other regions.
    pub replicas: Vec<ReplicaStatus>,
    /// The days of point-in-time recovery, or 0 if it is disabled or not declared.
    pub recovery_days: i32,
    /// The indexes and the optional settings.
    pub settings: ObservedSettings,
    /// The replication settings. Like the owner, they come from the tags.
    pub replication: TableReplication,
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the billing mode and the provisioned throughput.
    Billing(TableBilling),
    /// Sets the days of point-in-time recovery. 0 disables it.
    Recovery(i32),
    /// Enables or disables deletion protection.
    Protection(bool),
    /// Disables TTL on this attribute. The API requires that before TTL is enabled on another one.
    StopExpiry(String),
    /// Enables TTL on this attribute.
    StartExpiry(String),
    /// Creates a replica in this region.
    AddReplica(String),
    /// Stops replicating with this region, which keeps its copy as a regional table.
    DetachReplica(String),
    /// Stops replicating with this region, and deletes its copy.
    DeleteReplica(String),
    /// Changes an index or an optional setting.
    Setting(SettingChange),
    /// Sets the replication settings of the table with this ARN.
    Replication(String, TableReplication),
}

/// The next step for a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableStep {
    /// Create the table.
    Create,
    /// Reconcile again soon.
    Wait,
    /// Leave the table unchanged, for the given reason.
    Drifted(String),
    /// Do not create the missing table, for the given reason.
    AwaitReplica(String),
    /// The replicas differ as described, but this `KvTable` may not change them.
    ReplicasDiffer(String),
    /// An index differs as described, and no request can change that.
    IndexDiffers(String),
    /// Change a setting.
    Change(Change),
    /// The table matches its declaration.
    Done,
}

/// The next step for a deleted `KvTable` whose deletion policy is `Delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finalization {
    /// Delete the table.
    Delete,
    /// Disable deletion protection first, as the spec now declares.
    Unprotect,
    /// Make the `KvTable` that also declares the table its owner.
    HandOver,
    /// Reconcile again soon.
    Wait,
    /// Remove the finalizer, because the `KvTable` has no table to delete.
    Release,
}

impl Declared {
    /// Reads the declaration from a `KvTable`.
    #[must_use]
    pub fn of(object: &KvTable) -> Self {
        let (spec, status) = (&object.spec, object.status.as_ref());
        Self {
            name: object.table_name(),
            keys: spec.keys.clone(),
            billing: spec.billing,
            time_to_live: spec.time_to_live.clone(),
            deletion_protection: spec.deletion_protection,
            replicas: spec.replicas.clone(),
            region: None,
            peers: Vec::new(),
            listed_before: status.map_or_else(Vec::new, |it| it.declared_regions.clone()),
            was_global: status.is_some_and(|it| it.global == Some(true)),
            deletes_data: object.is_deleting_table(),
            recovery_days: spec.point_in_time_recovery.map(|recovery| recovery.days()),
            settings: DeclaredSettings {
                managed: status.and_then(|it| it.table_id.clone().zip(it.managed.clone())),
                ..DeclaredSettings::of(spec)
            },
            owner: object.uid().unwrap_or_default(),
            replication: spec.replication,
            rejected: Vec::new(),
        }
    }

    /// Whether the table was created for this `KvTable`.
    #[must_use]
    pub fn is_owned(&self, found: &ObservedTable) -> bool {
        !self.owner.is_empty() && found.owner.as_ref() == Some(&self.owner)
    }

    /// Whether the spec declares TTL, or has declared it for the table with this ID.
    #[must_use]
    pub fn manages_expiry(&self, id: &str) -> bool {
        let before = self.settings.managed.as_ref().filter(|(of, _)| of == id);
        let mut fields = before.into_iter().flat_map(|(_, it)| &it.fields);
        self.time_to_live.is_some() || fields.any(|field| field == TIME_TO_LIVE)
    }

    /// Returns the next value of `status.managed`.
    #[must_use]
    pub fn managed(&self, found: &ObservedTable) -> Managed {
        let mut managed = Comparison::new(&self.settings, &found.settings, &found.id).managed();
        if found.time_to_live.is_some() && self.manages_expiry(&found.id) {
            managed.fields.push(TIME_TO_LIVE.to_owned());
        }
        managed
    }

    /// Returns the origin of a table that has the declared keys.
    #[must_use]
    pub fn origin(&self, found: &ObservedTable) -> TableOrigin {
        if self.is_owned(found) {
            TableOrigin::Created
        } else {
            TableOrigin::Adopted
        }
    }

    /// Returns the next step.
    #[must_use]
    pub fn step(&self, found: Option<&ObservedTable>) -> TableStep {
        let Some(found) = found else {
            return self
                .why_not_create()
                .map_or(TableStep::Create, TableStep::AwaitReplica);
        };
        if found.state == TableState::Deleting {
            return TableStep::Wait;
        }
        if found.keys != self.keys {
            return TableStep::Drifted(format!(
                "table {} has {}, but spec.keys declares {}; recreate the KvTable with matching \
                 keys or another tableName, or delete the table, which destroys its items",
                self.name,
                describe_keys(&found.keys),
                describe_keys(&self.keys)
            ));
        }
        if found.state == TableState::Creating {
            return TableStep::Wait;
        }
        let settings = Comparison::new(&self.settings, &found.settings, &found.id);
        let mut changes = self.differences(found, &settings);
        changes.retain(|change| !self.rejected.contains(change));
        if let Some(change) = changes.iter().find(|change| accepts(found, change)) {
            return TableStep::Change(change.clone());
        }
        let building = found.settings.changing_index();
        let is_building = building.is_some_and(|index| {
            self.settings.index(&index.name).is_some()
                || settings.managed().indexes.contains(&index.name)
        });
        match self.replica_step(found) {
            // A replica that is stuck keeps the table updating, so its removal cannot wait.
            TableStep::Change(Change::AddReplica(_)) if building.is_some() => TableStep::Wait,
            TableStep::Change(change) if !self.rejected.contains(&change) => {
                TableStep::Change(change)
            }
            _ if is_building || !changes.is_empty() => TableStep::Wait,
            TableStep::Change(_) => TableStep::Done,
            other => settings.conflict().map_or(other, TableStep::IndexDiffers),
        }
    }

    /// Returns the changes for all declared settings that differ, in the order in which to make
    /// them. A dropped vector index must go before the billing mode can change, and the limits
    /// depend on that mode.
    fn differences(&self, found: &ObservedTable, settings: &Comparison<'_>) -> Vec<Change> {
        // Indexes and the stream follow the table to all regions, whose specs differ during a
        // rollout.
        let (deletions, additions) = match self.why_not_manage() {
            None => (settings.index_deletions(), settings.additions()),
            Some(_) => (Vec::new(), Vec::new()),
        };
        let [protection, billing, expiry, replication, recovery] = self.basic_changes(found);
        let first = settings.access_changes().into_iter().chain(deletions);
        let later = settings.throughput_changes().into_iter().chain(additions);
        let changes = protection.into_iter().chain(first.map(Change::Setting));
        let changes = changes.chain(billing).chain(expiry).chain(replication);
        let changes = changes.chain(later.map(Change::Setting));
        changes.chain(recovery).collect()
    }

    /// Returns the reason why the table is left to another region, if it is.
    fn why_not_manage(&self) -> Option<String> {
        let (wanted, own) = (self.replicas.as_ref()?, self.region.as_ref()?);
        if wanted.contains(own) {
            let first = wanted.first().filter(|first| *first != own)?;
            return Some(format!(
                "the KvTable in {first}, the first region of spec.replicas, creates the table and \
                 changes its replicas; check it there"
            ));
        }
        self.listed_before.contains(own).then(|| {
            format!(
                "spec.replicas no longer lists this cluster's region {own}; list it again, or \
                 delete this KvTable, which with deletionPolicy Delete destroys this region's copy"
            )
        })
    }

    /// Returns the reason for not creating a missing table, if there is one. A regional table would
    /// accept writes that reach no other region, and would keep a replica from being added.
    fn why_not_create(&self) -> Option<String> {
        let wants_replicas = self.replicas.as_ref().is_some_and(|all| !all.is_empty());
        if wants_replicas && self.region.is_none() {
            return Some("spec.replicas needs spec.regions in the KvCluster; add it".to_owned());
        }
        self.why_not_manage().or_else(|| {
            let why = "its replica in this region was deleted; add the replica from another \
                       region, or recreate this KvTable to get an empty table";
            self.was_global.then(|| why.to_owned())
        })
    }

    /// Returns the next step for the replicas. A removal does not wait for other replicas, because
    /// the removed region may be the one that keeps them from becoming active.
    fn replica_step(&self, found: &ObservedTable) -> TableStep {
        let Some(wanted) = &self.replicas else {
            return TableStep::Done;
        };
        let why_not_manage = self.why_not_manage();
        let surplus: Vec<&String> = (found.replicas.iter())
            .filter(|replica| {
                !wanted.contains(&replica.region) && replica.status != TableState::Deleting
            })
            .map(|replica| &replica.region)
            .collect();
        let mut candidates = surplus.iter().copied();
        let dropped = candidates.find(|region| self.listed_before.contains(region));
        let is_missing = |region: &&String| {
            Some(*region) != self.region.as_ref()
                && found.replicas.iter().all(|it| it.region != **region)
        };
        if let (Some(region), None) = (dropped, &why_not_manage) {
            // A misspelled region looks like a removal and an addition. Only the latter would fail.
            let mut missing = wanted.iter().filter(is_missing);
            if let Some(unknown) = missing.find(|region| !self.peers.contains(region)) {
                return TableStep::ReplicasDiffer(format!(
                    "spec.replicas lists {unknown}, which is not a peer of the cluster; the \
                     replica in {region} is not removed until that is corrected"
                ));
            }
            return TableStep::Change(if self.deletes_data && self.is_owned(found) {
                Change::DeleteReplica(region.clone())
            } else {
                Change::DetachReplica(region.clone())
            });
        }
        let is_changing = |replica: &ReplicaStatus| {
            matches!(replica.status, TableState::Creating | TableState::Deleting)
        };
        let missing = wanted.iter().find(is_missing);
        match (missing, surplus.first(), why_not_manage) {
            _ if found.replicas.iter().any(is_changing) => TableStep::Wait,
            (Some(_), _, _) if found.state != TableState::Active => TableStep::Wait,
            (Some(region), _, None) => TableStep::Change(Change::AddReplica(region.clone())),
            (Some(region), _, Some(why)) => {
                TableStep::ReplicasDiffer(format!("the table has no replica in {region}: {why}"))
            }
            (None, Some(region), why) => TableStep::ReplicasDiffer(format!(
                "the table has a replica in {region}, which spec.replicas does not list: {}",
                why.as_deref()
                    .unwrap_or("list it, or remove it with UpdateTable, which destroys that copy")
            )),
            (None, None, _) => TableStep::Done,
        }
    }

    /// Returns the changes of deletion protection, billing, TTL, replication and recovery.
    fn basic_changes(&self, found: &ObservedTable) -> [Option<Change>; 5] {
        let protection = { self.deletion_protection }
            .filter(|wanted| *wanted != found.deletion_protection)
            .map(Change::Protection);
        let billing = { self.billing.map(|it| it.applied_to(&found.billing)) }
            .filter(|wanted| *wanted != found.billing)
            .map(Change::Billing);
        let expiry = match (&self.time_to_live, &found.time_to_live) {
            // TTL follows the table to all regions, whose specs differ during a rollout.
            _ if self.why_not_manage().is_some() => None,
            (Some(wanted), Some(existing)) if wanted != existing => {
                Some(Change::StopExpiry(existing.clone()))
            }
            (Some(wanted), None) => Some(Change::StartExpiry(wanted.clone())),
            (None, Some(existing)) if self.manages_expiry(&found.id) => {
                Some(Change::StopExpiry(existing.clone()))
            }
            _ => None,
        };
        let days = self
            .recovery_days
            .filter(|days| *days != found.recovery_days);
        // The nodes reject another mode or number of replicas, with the reason.
        let replication = { self.replication }
            .filter(|wanted| wanted.tags() != found.replication.tags())
            .map(|wanted| Change::Replication(found.arn.clone(), wanted));
        [
            protection,
            billing,
            expiry,
            replication,
            days.map(Change::Recovery),
        ]
    }

    /// Returns the next step after the `KvTable` was deleted. `successor` is another `KvTable` that
    /// declares the same table.
    #[must_use]
    pub fn finalize(
        &self,
        found: Option<&ObservedTable>,
        successor: Option<&Self>,
    ) -> Finalization {
        let Some(found) = found else {
            return Finalization::Release;
        };
        match found.state {
            // Another region has created this table as a replica, and may never finish it.
            TableState::Creating if !found.replicas.is_empty() => Finalization::Release,
            // The owner tag is visible only once the table has been created.
            TableState::Creating => Finalization::Wait,
            // Wait for the deletion, so that a new `KvTable` of the same name finds no table.
            TableState::Deleting if found.keys == self.keys => Finalization::Wait,
            TableState::Active | TableState::Updating if self.is_owned(found) => {
                if let Some(successor) = successor {
                    // A successor that does not fit is told to recreate itself. As the owner, it
                    // would then delete the table.
                    let settings = Comparison::new(&successor.settings, &found.settings, &found.id);
                    if successor.keys == found.keys && settings.conflict().is_none() {
                        Finalization::HandOver
                    } else {
                        Finalization::Release
                    }
                } else if found.deletion_protection && self.deletion_protection == Some(false) {
                    Finalization::Unprotect
                } else {
                    Finalization::Delete
                }
            }
            TableState::Active | TableState::Updating | TableState::Deleting => {
                Finalization::Release
            }
        }
    }
}

/// Whether a serving table accepts a change now. Only one index can change at a time, but the build
/// of an index can be cancelled.
fn accepts(found: &ObservedTable, change: &Change) -> bool {
    use SettingChange::{CreateIndex, DeleteIndex, Policy, Tag, Untag};
    match (change, found.settings.changing_index()) {
        (Change::Protection(_) | Change::Setting(Policy(_) | Tag(_) | Untag(_)), _) => true,
        (Change::Setting(DeleteIndex(index)), Some(changing)) => changing.name == index.name,
        (Change::Setting(CreateIndex(_)), Some(_)) => false,
        _ => found.state == TableState::Active,
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Billing(TableBilling {
                mode: BillingMode::PayPerRequest,
                ..
            }) => f.write_str("billing to PayPerRequest"),
            Self::Billing(billing) => write!(
                f,
                "billing to Provisioned with {} read and {} write units",
                billing.read_units.unwrap_or_default(),
                billing.write_units.unwrap_or_default()
            ),
            Self::Setting(change) => write!(f, "{change}"),
            Self::Replication(_, replication) => write!(f, "replication to {replication}"),
            Self::Recovery(0) => f.write_str("point-in-time recovery to off"),
            Self::Recovery(days) => write!(
                f,
                "point-in-time recovery to {}",
                plural(days, "day", "days")
            ),
            Self::Protection(true) => f.write_str("deletion protection to on"),
            Self::Protection(false) => f.write_str("deletion protection to off"),
            Self::StopExpiry(attribute) => {
                write!(f, "the TTL on attribute {attribute} to off")
            }
            Self::StartExpiry(attribute) => write!(f, "the TTL attribute to {attribute}"),
            Self::AddReplica(region) => write!(f, "replication with {region} to on"),
            Self::DetachReplica(region) => {
                write!(f, "replication with {region} to off (keeping its copy)")
            }
            Self::DeleteReplica(region) => {
                write!(f, "replication with {region} to off (deleting its copy)")
            }
        }
    }
}

fn describe_keys(keys: &TableKeys) -> String {
    let key = |key: &TableKey| format!("{} ({})", key.name, key.type_.code());
    let partition = key(&keys.partition);
    match &keys.sort {
        Some(sort) => format!("partition key {partition} and sort key {}", key(sort)),
        None => format!("partition key {partition} and no sort key"),
    }
}

#[cfg(test)]
mod tests {
    use kv_crd::KeyType;

    use super::*;

    fn key(name: &str, type_: KeyType) -> TableKey {
        TableKey {
            name: name.into(),
            type_,
        }
    }

    fn provisioned(read: i64, write: i64) -> TableBilling {
        TableBilling {
            mode: BillingMode::Provisioned,
            read_units: Some(read),
            write_units: Some(write),
            auto_scaling: None,
        }
    }

    fn declared() -> Declared {
        Declared {
            rejected: Vec::new(),
            replication: None,
            name: "orders".into(),
            keys: TableKeys {
                partition: key("pk", KeyType::String),
                sort: None,
            },
            billing: None,
            time_to_live: None,
            deletion_protection: None,
            replicas: None,
            region: Some("east".into()),
            peers: vec!["west".into(), "north".into()],
            listed_before: vec!["west".into()],
            was_global: false,
            deletes_data: false,
            recovery_days: None,
            settings: DeclaredSettings::default(),
            owner: "uid-1".into(),
        }
    }

    fn found(state: TableState, owner: Option<&str>) -> ObservedTable {
        ObservedTable {
            replication: TableReplication::default(),
            id: "id-1".into(),
            arn: "arn".into(),
            state,
            keys: declared().keys,
            billing: TableBilling::default(),
            deletion_protection: false,
            owner: owner.map(String::from),
            replicas: Vec::new(),
            time_to_live: None,
            recovery_days: 0,
            settings: ObservedSettings::default(),
        }
    }

    #[test]
    fn changes_recovery_only_if_it_is_declared() {
        for (wanted, days, expected) in [
            (None, 7, TableStep::Done),
            (Some(7), 7, TableStep::Done),
            (Some(35), 0, TableStep::Change(Change::Recovery(35))),
            (Some(0), 7, TableStep::Change(Change::Recovery(0))),
        ] {
            let (mut declared, mut found) = (declared(), found(TableState::Active, None));
            (declared.recovery_days, found.recovery_days) = (wanted, days);
            assert_eq!(declared.step(Some(&found)), expected);
        }
    }

    #[test]
    fn a_rejected_change_does_not_hold_back_the_later_ones() {
        let mut wanted = Declared {
            billing: Some(provisioned(5, 5)),
            time_to_live: Some("expires".into()),
            recovery_days: Some(7),
            replicas: Some(vec!["west".into()]),
            ..declared()
        };
        let existing = found(TableState::Active, None);
        while let TableStep::Change(change) = wanted.step(Some(&existing)) {
            assert!(!wanted.rejected.contains(&change), "{change}");
            wanted.rejected.push(change);
        }
        assert_eq!(wanted.rejected.len(), 4, "{:?}", wanted.rejected);
        assert_eq!(wanted.step(Some(&existing)), TableStep::Done);
    }

    #[test]
    fn creates_a_missing_table_and_adopts_a_matching_one() {
        let wanted = declared();
        assert_eq!(wanted.step(None), TableStep::Create);
        for (owner, origin) in [
            (Some("uid-1"), TableOrigin::Created),
            (Some("uid-0"), TableOrigin::Adopted),
            (None, TableOrigin::Adopted),
        ] {
            let existing = found(TableState::Active, owner);
            assert_eq!(wanted.step(Some(&existing)), TableStep::Done);
            assert_eq!(wanted.origin(&existing), origin, "{owner:?}");
        }
        // A `KvTable` without a UID owns no table.
        let without_uid = Declared {
            owner: String::new(),
            ..declared()
        };
        assert!(!without_uid.is_owned(&found(TableState::Active, Some(""))));
    }

    #[test]
    fn a_pending_setting_does_not_block_the_removal_of_a_stuck_replica() {
        let existing = ObservedTable {
            replicas: vec![ReplicaStatus {
                region: "west".into(),
                status: TableState::Creating,
            }],
            ..found(TableState::Updating, None)
        };
        let step = |replicas| {
            let wanted = Declared {
                replicas,
                billing: Some(provisioned(5, 5)),
                ..declared()
            };
            wanted.step(Some(&existing))
        };
        let removal = TableStep::Change(Change::DetachReplica("west".into()));
        assert_eq!(step(Some(Vec::new())), removal);
        assert_eq!(step(Some(vec!["west".into()])), TableStep::Wait);
        assert_eq!(step(None), TableStep::Wait);
    }

    #[test]
    fn reports_different_keys_and_changes_nothing() {
        let wanted = Declared {
            billing: Some(provisioned(5, 5)),
            ..declared()
        };
        let others = [
            (key("id", KeyType::String), None),
            (key("pk", KeyType::Number), None),
            (key("pk", KeyType::String), Some(key("sk", KeyType::String))),
        ];
        for (partition, sort) in others {
            for state in [
                TableState::Creating,
                TableState::Active,
                TableState::Updating,
            ] {
                let existing = ObservedTable {
                    keys: TableKeys {
                        partition: partition.clone(),
                        sort: sort.clone(),
                    },
                    ..found(state, Some("uid-1"))
                };
                let TableStep::Drifted(why) = wanted.step(Some(&existing)) else {
                    panic!("no drift reported for {existing:?}");
                };
                assert!(why.contains("pk (S) and no sort key"), "{why}");
                assert!(why.contains(&describe_keys(&existing.keys)), "{why}");
            }
        }
    }

    #[test]
    fn changes_declared_settings_one_at_a_time() {
        let wanted = Declared {
            billing: Some(provisioned(5, 6)),
            time_to_live: Some("until".into()),
            deletion_protection: Some(true),
            ..declared()
        };
        let mut existing = found(TableState::Active, None);
        existing.time_to_live = Some("old".into());
        let mut done = Vec::new();
        while let TableStep::Change(change) = wanted.step(Some(&existing)) {
            match &change {
                Change::Billing(billing) => existing.billing = *billing,
                Change::Recovery(days) => existing.recovery_days = *days,
                Change::Protection(on) => existing.deletion_protection = *on,
                Change::StopExpiry(_) => existing.time_to_live = None,
                Change::StartExpiry(name) => existing.time_to_live = Some(name.clone()),
                other => panic!("no replicas are declared: {other}"),
            }
            done.push(change.to_string());
            assert!(done.len() <= 4, "the changes do not converge: {done:?}");
        }
        assert_eq!(
            done,
            [
                "deletion protection to on",
                "billing to Provisioned with 5 read and 6 write units",
                "the TTL on attribute old to off",
                "the TTL attribute to until"
            ]
        );
        assert_eq!(wanted.step(Some(&existing)), TableStep::Done);
        // Undeclared settings are ignored.
        assert_eq!(declared().step(Some(&existing)), TableStep::Done);
        // A TTL that the spec has dropped stops deleting items.
        let mut reverted = declared();
        reverted.settings.managed = Some((existing.id.clone(), wanted.managed(&existing)));
        let stop = TableStep::Change(Change::StopExpiry("until".into()));
        assert_eq!(reverted.step(Some(&existing)), stop);
    }

    #[test]
    fn changes_one_replica_at_a_time_and_deletes_only_with_the_policy() {
        let step = |wanted: &[&str], existing: &[(&str, TableState)], deletes_data, owner| {
            let wanted = Declared {
                replicas: Some(wanted.iter().map(|&region| region.to_owned()).collect()),
                deletes_data,
                ..declared()
            };
            let replica = |&(region, status): &(&str, TableState)| ReplicaStatus {
                region: region.into(),
                status,
            };
            let existing = ObservedTable {
                replicas: existing.iter().map(replica).collect(),
                ..found(TableState::Active, Some(owner))
            };
            assert_eq!(
                declared().step(Some(&existing)),
                TableStep::Done,
                "undeclared"
            );
            wanted.step(Some(&existing))
        };
        let west = |change: fn(String) -> Change| TableStep::Change(change("west".into()));
        let (active, creating) = (
            [("west", TableState::Active)],
            [("west", TableState::Creating)],
        );
        for (wanted, existing, expected) in [
            (&["east", "west"][..], &[][..], west(Change::AddReplica)),
            (&["west", "north"], &creating, TableStep::Wait),
            (&["east", "west"], &active, TableStep::Done),
            (&["north"], &creating, west(Change::DetachReplica)),
            (&[], &[("west", TableState::Deleting)], TableStep::Wait),
        ] {
            assert_eq!(step(wanted, existing, false, "uid-1"), expected);
        }
        let misspelled = step(&["east", "wset"], &active, true, "uid-1");
        assert!(matches!(misspelled, TableStep::ReplicasDiffer(why) if why.contains("wset")));
        assert_eq!(
            step(&[], &active, true, "uid-1"),
            west(Change::DeleteReplica)
        );
        assert_eq!(
            step(&[], &active, true, "uid-0"),
            west(Change::DetachReplica)
        );
    }

    /// Returns the declaration in `region` of a manifest that has had the list `before`.
    #[test]
    fn quorums_change_only_if_their_values_differ() {
        let leaderless = |w| TableReplication {
            mode: kv_crd::ReplicationMode::Leaderless,
            w,
            ..TableReplication::default()
        };
        let existing = ObservedTable {
            replication: leaderless(Some(2)),
            ..found(TableState::Active, None)
        };
        let step = |w| {
            let wanted = Declared {
                replication: Some(leaderless(w)),
                ..declared()
            };
            wanted.step(Some(&existing))
        };
        assert_eq!(step(None), TableStep::Done);
        let change = Change::Replication(existing.arn.clone(), leaderless(Some(1)));
        assert_eq!(step(Some(1)), TableStep::Change(change));
    }

    fn shared(region: &str, before: &[&str], now: &[&str]) -> Declared {
        let names = |all: &[&str]| -> Vec<String> { all.iter().map(|&it| it.to_owned()).collect() };
        Declared {
            region: Some(region.into()),
            listed_before: names(before),
            replicas: Some(names(now)),
            ..declared()
        }
    }

    fn with_replicas(regions: &[&str]) -> ObservedTable {
        let replica = |&region: &&str| ReplicaStatus {
            region: region.into(),
            status: TableState::Active,
        };
        ObservedTable {
            replicas: regions.iter().map(replica).collect(),
            ..found(TableState::Active, None)
        }
    }

    #[test]
    fn only_the_first_region_of_a_shared_manifest_creates_the_table_and_sets_its_ttl() {
        let of = |region: &str| Declared {
            time_to_live: Some("until".into()),
            ..shared(region, &[], &["east", "west"])
        };
        assert_eq!(of("east").step(None), TableStep::Create);
        let step = of("west").step(None);
        assert!(matches!(&step, TableStep::AwaitReplica(why) if why.contains("east")));
        assert_eq!(
            of("east").step(Some(&with_replicas(&["west"]))),
            TableStep::Change(Change::StartExpiry("until".into()))
        );
        assert_eq!(
            of("west").step(Some(&with_replicas(&["east"]))),
            TableStep::Done
        );
        let without_region = Declared {
            region: None,
            ..of("west")
        };
        assert!(matches!(
            without_region.step(None),
            TableStep::AwaitReplica(_)
        ));
    }

    #[test]
    fn every_region_of_a_shared_manifest_sets_its_own_recovery() {
        let west = Declared {
            recovery_days: Some(7),
            ..shared("west", &[], &["east", "west"])
        };
        let step = west.step(Some(&with_replicas(&["east"])));
        assert_eq!(step, TableStep::Change(Change::Recovery(7)));
    }

    #[test]
    fn lists_that_differ_during_a_rollout_remove_no_replica_by_accident() {
        let (two, three) = (&["east", "west"][..], &["east", "west", "north"][..]);
        for (wanted, existing) in [
            // Another region's newer list has added north.
            (shared("east", two, two), &["west", "north"][..]),
            (shared("west", two, two), &["east", "north"][..]),
            // Only the first region removes and adds replicas.
            (shared("west", three, two), &["east", "north"][..]),
            (shared("west", three, three), &["east"][..]),
            // A region that has left the list does not take over.
            (shared("west", two, &["east", "north"]), &[][..]),
            (shared("west", two, &[]), &["east"][..]),
        ] {
            let step = wanted.step(Some(&with_replicas(existing)));
            assert!(matches!(step, TableStep::ReplicasDiffer(_)), "{wanted:?}");
        }
        assert_eq!(
            shared("east", three, two).step(Some(&with_replicas(&["west", "north"]))),
            TableStep::Change(Change::DetachReplica("north".into()))
        );
        assert_eq!(
            shared("west", two, &["west"]).step(Some(&with_replicas(&["east"]))),
            TableStep::Change(Change::DetachReplica("east".into()))
        );
    }

    #[test]
    fn a_deleted_replica_is_not_replaced_by_a_regional_table() {
        let wanted = Declared {
            was_global: true,
            ..declared()
        };
        assert!(matches!(wanted.step(None), TableStep::AwaitReplica(_)));
    }

    #[test]
    fn a_joining_replica_does_not_hold_the_finalizer() {
        let joining = ObservedTable {
            state: TableState::Creating,
            ..with_replicas(&["west"])
        };
        assert_eq!(
            declared().finalize(Some(&joining), None),
            Finalization::Release
        );
    }

    #[test]
    fn protects_a_table_before_any_other_change_and_while_it_is_updated() {
        let mut wanted = declared();
        wanted.deletion_protection = Some(true);
        wanted.settings.policy = Some("a policy that the nodes reject".into());
        for state in [TableState::Active, TableState::Updating] {
            let step = wanted.step(Some(&found(state, None)));
            assert_eq!(
                step,
                TableStep::Change(Change::Protection(true)),
                "{state:?}"
            );
        }
    }

    #[test]
    fn waits_while_the_table_is_changing() {
        let wanted = Declared {
            billing: Some(provisioned(5, 5)),
            ..declared()
        };
        for state in [
            TableState::Creating,
            TableState::Updating,
            TableState::Deleting,
        ] {
            let existing = found(state, Some("uid-1"));
            assert_eq!(wanted.step(Some(&existing)), TableStep::Wait, "{state:?}");
        }
        let serving = found(TableState::Updating, None);
        assert_eq!(declared().step(Some(&serving)), TableStep::Done);
        let creating = found(TableState::Creating, None);
        assert_eq!(declared().step(Some(&creating)), TableStep::Wait);
    }

    #[test]
    fn deletes_only_an_owned_table() {
        let wanted = declared();
        for (existing, end) in [
            (None, Finalization::Release),
            (Some(found(TableState::Creating, None)), Finalization::Wait),
            (Some(found(TableState::Deleting, None)), Finalization::Wait),
            (Some(found(TableState::Active, None)), Finalization::Release),
            (
                Some(found(TableState::Active, Some("uid-0"))),
                Finalization::Release,
            ),
            (
                Some(found(TableState::Active, Some("uid-1"))),
                Finalization::Delete,
            ),
            (
                Some(found(TableState::Updating, Some("uid-1"))),
                Finalization::Delete,
            ),
        ] {
            assert_eq!(
                wanted.finalize(existing.as_ref(), None),
                end,
                "{existing:?}"
            );
        }
        // A protected table is deleted only once the spec disables the protection.
        let mut safe = found(TableState::Active, Some("uid-1"));
        safe.deletion_protection = true;
        assert_eq!(
            wanted.finalize(Some(&safe), None),
            Finalization::Delete,
            "the API rejects it"
        );
        let open = Declared {
            deletion_protection: Some(false),
            ..declared()
        };
        assert_eq!(open.finalize(Some(&safe), None), Finalization::Unprotect);
        let mut other = found(TableState::Deleting, None);
        other.keys.partition.name = "id".into();
        assert_eq!(wanted.finalize(Some(&other), None), Finalization::Release);
    }

    #[test]
    fn never_deletes_a_table_that_another_object_declares() {
        let owned = found(TableState::Active, Some("uid-1"));
        let mut successor = Declared {
            owner: "uid-2".into(),
            ..declared()
        };
        let end = |successor: &Declared| declared().finalize(Some(&owned), Some(successor));
        assert_eq!(end(&successor), Finalization::HandOver);
        successor.keys.partition.name = "id".into();
        assert_eq!(end(&successor), Finalization::Release);
    }
}
