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
//! Undeclared settings are ignored.

use crate::crd::{BillingMode, KvTable, TableBilling, TableKey, TableKeys, TableOrigin};
use kube::ResourceExt;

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
    /// The UID of the `KvTable`, which is the value of the owner tag.
    pub owner: String,
}

/// The status of a table in the DynamoDB API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The table is being created.
    Creating,
    /// The table is serving.
    Active,
    /// The table is serving while it is being updated.
    Updating,
    /// The table is being deleted.
    Deleting,
}

/// A table as the nodes describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTable {
    /// The ID of the table.
    pub id: String,
    /// The ARN of the table.
    pub arn: String,
    /// The status of the table.
    pub state: State,
    /// The primary key.
    pub keys: TableKeys,
    /// The billing settings.
    pub billing: TableBilling,
    /// Whether deletion protection is enabled.
    pub deletion_protection: bool,
    /// The value of the owner tag, if any. Tags are unavailable while a table is being created or
    /// deleted.
    pub owner: Option<String>,
    /// The TTL attribute. It is observed only if one is declared.
    pub time_to_live: Option<String>,
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the billing mode and the provisioned throughput.
    Billing(TableBilling),
    /// Enables or disables deletion protection.
    Protection(bool),
    /// Disables TTL on this attribute. The API requires that before TTL is enabled on another one.
    StopExpiry(String),
    /// Enables TTL on this attribute.
    StartExpiry(String),
}

/// The next step for a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the table.
    Create,
    /// Reconcile again soon.
    Wait,
    /// Leave the table unchanged, for the given reason.
    Drifted(String),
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
    /// Reconcile again soon.
    Wait,
    /// Remove the finalizer, because the `KvTable` owns no table.
    Release,
}

impl Declared {
    /// Reads the declaration from a `KvTable`.
    #[must_use]
    pub fn of(object: &KvTable) -> Self {
        let spec = &object.spec;
        Self {
            name: object.table_name(),
            keys: spec.keys.clone(),
            billing: spec.billing,
            time_to_live: spec.time_to_live.clone(),
            deletion_protection: spec.deletion_protection,
            owner: object.uid().unwrap_or_default(),
        }
    }

    /// Whether the table was created for this `KvTable`.
    #[must_use]
    pub fn is_owned(&self, found: &ObservedTable) -> bool {
        !self.owner.is_empty() && found.owner.as_ref() == Some(&self.owner)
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
    pub fn step(&self, found: Option<&ObservedTable>) -> Step {
        let Some(found) = found else {
            return Step::Create;
        };
        if found.state == State::Deleting {
            return Step::Wait;
        }
        if found.keys != self.keys {
            return Step::Drifted(format!(
                "table {} has {}, but spec.keys declares {}; delete the table, or recreate the \
                 KvTable with matching keys or another tableName",
                self.name,
                describe_keys(&found.keys),
                describe_keys(&self.keys)
            ));
        }
        match (found.state, self.difference(found)) {
            (State::Active, Some(change)) => Step::Change(change),
            (State::Active | State::Updating, None) => Step::Done,
            _ => Step::Wait,
        }
    }

    /// Returns the change for the first declared setting that differs.
    fn difference(&self, found: &ObservedTable) -> Option<Change> {
        if let Some(wanted) = self.deletion_protection
            && wanted != found.deletion_protection
        {
            return Some(Change::Protection(wanted));
        }
        if let Some(wanted) = self
            .billing
            .map(|billing| billing.applied_to(&found.billing))
            && wanted != found.billing
        {
            return Some(Change::Billing(wanted));
        }
        match (&self.time_to_live, &found.time_to_live) {
            (Some(wanted), Some(existing)) if wanted != existing => {
                Some(Change::StopExpiry(existing.clone()))
            }
            (Some(wanted), None) => Some(Change::StartExpiry(wanted.clone())),
            _ => None,
        }
    }

    /// Returns the next step after the `KvTable` was deleted.
    #[must_use]
    pub fn finalize(&self, found: Option<&ObservedTable>) -> Finalization {
        let Some(found) = found else {
            return Finalization::Release;
        };
        match found.state {
            // The owner tag is visible only once the table has been created.
            State::Creating => Finalization::Wait,
            // Wait for the deletion, so that a new `KvTable` of the same name finds no table.
            State::Deleting if found.keys == self.keys => Finalization::Wait,
            State::Active | State::Updating if self.is_owned(found) => {
                if found.deletion_protection && self.deletion_protection == Some(false) {
                    Finalization::Unprotect
                } else {
                    Finalization::Delete
                }
            }
            State::Active | State::Updating | State::Deleting => Finalization::Release,
        }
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
            Self::Protection(true) => f.write_str("deletion protection to on"),
            Self::Protection(false) => f.write_str("deletion protection to off"),
            Self::StopExpiry(attribute) => {
                write!(f, "the TTL on attribute {attribute} to off")
            }
            Self::StartExpiry(attribute) => write!(f, "the TTL attribute to {attribute}"),
        }
    }
}

impl State {
    /// Returns the name in the DynamoDB API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Creating => "CREATING",
            Self::Active => "ACTIVE",
            Self::Updating => "UPDATING",
            Self::Deleting => "DELETING",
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
    use super::*;
    use crate::crd::KeyType;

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
            name: "orders".into(),
            keys: TableKeys {
                partition: key("pk", KeyType::String),
                sort: None,
            },
            billing: None,
            time_to_live: None,
            deletion_protection: None,
            owner: "uid-1".into(),
        }
    }

    fn found(state: State, owner: Option<&str>) -> ObservedTable {
        ObservedTable {
            id: "id-1".into(),
            arn: "arn".into(),
            state,
            keys: declared().keys,
            billing: TableBilling::default(),
            deletion_protection: false,
            owner: owner.map(String::from),
            time_to_live: None,
        }
    }

    #[test]
    fn creates_a_missing_table_and_adopts_a_matching_one() {
        let wanted = declared();
        assert_eq!(wanted.step(None), Step::Create);
        for (owner, origin) in [
            (Some("uid-1"), TableOrigin::Created),
            (Some("uid-0"), TableOrigin::Adopted),
            (None, TableOrigin::Adopted),
        ] {
            let existing = found(State::Active, owner);
            assert_eq!(wanted.step(Some(&existing)), Step::Done);
            assert_eq!(wanted.origin(&existing), origin, "{owner:?}");
        }
        // A `KvTable` without a UID owns no table.
        let without_uid = Declared {
            owner: String::new(),
            ..declared()
        };
        assert!(!without_uid.is_owned(&found(State::Active, Some(""))));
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
            for state in [State::Creating, State::Active, State::Updating] {
                let existing = ObservedTable {
                    keys: TableKeys {
                        partition: partition.clone(),
                        sort: sort.clone(),
                    },
                    ..found(state, Some("uid-1"))
                };
                let Step::Drifted(why) = wanted.step(Some(&existing)) else {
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
        let mut existing = found(State::Active, None);
        existing.time_to_live = Some("old".into());
        let mut done = Vec::new();
        while let Step::Change(change) = wanted.step(Some(&existing)) {
            match &change {
                Change::Billing(billing) => existing.billing = *billing,
                Change::Protection(on) => existing.deletion_protection = *on,
                Change::StopExpiry(_) => existing.time_to_live = None,
                Change::StartExpiry(name) => existing.time_to_live = Some(name.clone()),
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
        assert_eq!(wanted.step(Some(&existing)), Step::Done);
        // Undeclared settings are ignored.
        assert_eq!(declared().step(Some(&existing)), Step::Done);
    }

    #[test]
    fn waits_while_the_table_is_changing() {
        let wanted = Declared {
            deletion_protection: Some(true),
            ..declared()
        };
        for state in [State::Creating, State::Updating, State::Deleting] {
            let existing = found(state, Some("uid-1"));
            assert_eq!(wanted.step(Some(&existing)), Step::Wait, "{state:?}");
        }
        let serving = found(State::Updating, None);
        assert_eq!(declared().step(Some(&serving)), Step::Done);
        let creating = found(State::Creating, None);
        assert_eq!(declared().step(Some(&creating)), Step::Wait);
    }

    #[test]
    fn deletes_only_an_owned_table() {
        let wanted = declared();
        for (existing, end) in [
            (None, Finalization::Release),
            (Some(found(State::Creating, None)), Finalization::Wait),
            (Some(found(State::Deleting, None)), Finalization::Wait),
            (Some(found(State::Active, None)), Finalization::Release),
            (
                Some(found(State::Active, Some("uid-0"))),
                Finalization::Release,
            ),
            (
                Some(found(State::Active, Some("uid-1"))),
                Finalization::Delete,
            ),
            (
                Some(found(State::Updating, Some("uid-1"))),
                Finalization::Delete,
            ),
        ] {
            assert_eq!(wanted.finalize(existing.as_ref()), end, "{existing:?}");
        }
        // A protected table is deleted only once the spec disables the protection.
        let mut safe = found(State::Active, Some("uid-1"));
        safe.deletion_protection = true;
        assert_eq!(
            wanted.finalize(Some(&safe)),
            Finalization::Delete,
            "the API rejects it"
        );
        let open = Declared {
            deletion_protection: Some(false),
            ..declared()
        };
        assert_eq!(open.finalize(Some(&safe)), Finalization::Unprotect);
        let mut other = found(State::Deleting, None);
        other.keys.partition.name = "id".into();
        assert_eq!(wanted.finalize(Some(&other)), Finalization::Release);
    }
}
