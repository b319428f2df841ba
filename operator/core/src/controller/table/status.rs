//! Computes the status and the events of a `KvTable`. It is pure.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType};
use kv_crd::condition::{ConditionType, ConditionUpdate, Reason, find};
use kv_crd::table_settings::Managed;
use kv_crd::{
    IndexBuildStatus, KvCluster, KvTable, KvTableStatus, PeerState, TableOrigin, TableState,
};

use crate::model::event::{self as action, Kind};
use crate::plan::table::{Declared, ObservedTable};
use crate::platform::kubernetes::ACCOUNT;

/// The result of observing a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The table was not observed, for the given reason.
    Nothing(Reason, String),
    /// The table exists, and may differ from its declaration.
    Table(ObservedTable, Option<Difference>),
    /// The table does not exist, or its creation has only just been requested.
    Absent,
    /// The table does not exist, and is not created for the given reason.
    Awaited(String),
    /// The table cannot be observed, because its cluster hibernates.
    Hibernated,
}

/// A difference from the declaration that the reconcile did not remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The key schema differs, as described.
    Keys(String),
    /// A setting differs and cannot be changed, for this reason.
    Setting(String),
    /// The replicas differ as described, and another region may yet change them.
    Replicas(String),
    /// The table is still changing, so it cannot be compared yet.
    Pending,
}

/// Computes the new status.
#[must_use]
pub fn status(
    object: &KvTable,
    before: &KvTableStatus,
    seen: Seen,
    now: Timestamp,
) -> KvTableStatus {
    let mut declared = Declared::of(object);
    // The object may not show the last status write yet.
    declared.settings.managed = before.table_id.clone().zip(before.managed.clone());
    let mut status = KvTableStatus {
        observed_generation: object.metadata.generation,
        table_name: Some(declared.name.clone()),
        ..before.clone()
    };
    let ready =
        |reason, message: String| ConditionUpdate::no(ConditionType::Ready, reason, message);
    // As for the cluster, `Hibernated` takes the place of `Ready`.
    let replaced = match seen {
        Seen::Hibernated => ConditionType::Ready,
        _ => ConditionType::Hibernated,
    };
    status
        .conditions
        .retain(|one| one.type_ != replaced.to_string());
    let updates = match seen {
        Seen::Hibernated => {
            let why = format!("KvCluster {} hibernates", object.spec.cluster_name);
            vec![ConditionUpdate::yes(
                ConditionType::Hibernated,
                Reason::Hibernated,
                why,
            )]
        }
        // The fields that describe the table keep their last known values.
        Seen::Nothing(reason, why) => vec![ready(reason, why)],
        Seen::Awaited(why) => {
            forget_table(&mut status);
            let why = format!("table {} waits to be created: {why}", declared.name);
            vec![ready(Reason::TableCreating, why)]
        }
        Seen::Absent => {
            forget_table(&mut status);
            let why = format!("table {} is being created", declared.name);
            vec![ready(Reason::TableCreating, why)]
        }
        Seen::Table(found, difference) => {
            let is_ours = !matches!(difference, Some(Difference::Keys(_)));
            let is_new = status.table_id.as_ref() != Some(&found.id);
            if matches!(found.state, TableState::Active | TableState::Updating) || is_new {
                let is_known =
                    is_ours && matches!(found.state, TableState::Active | TableState::Updating);
                status.origin = is_known.then(|| declared.origin(&found));
                let managed = Some(declared.managed(&found));
                status.managed = managed.filter(|it| is_known && *it != Managed::default());
            }
            status.stream_arn.clone_from(&found.settings.stream_arn);
            let indexes = found.settings.indexes.iter();
            status.indexes = indexes.map(|(_, status)| status.clone()).collect();
            status.table_status = Some(found.state);
            status.replicas.clone_from(&found.replicas);
            // A replica loses its peers while it is deleted.
            if found.state != TableState::Deleting {
                status.global = (!found.replicas.is_empty()).then_some(true);
            }
            let updates = of_table(&declared, &found, difference);
            (status.table_id, status.table_arn) = (Some(found.id), Some(found.arn));
            updates
        }
    };
    for update in updates {
        replace(&mut status.conditions, update, object, now);
    }
    status
}

fn forget_table(status: &mut KvTableStatus) {
    (status.table_status, status.table_id) = (None, None);
    (status.table_arn, status.origin) = (None, None);
    (status.stream_arn, status.managed) = (None, None);
    status.indexes.clear();
    status.replicas.clear();
}

/// Returns the condition `Reconciling` or `Stalled`, unless the table matches its spec.
#[must_use]
pub fn summary(seen: &Seen) -> Option<ConditionUpdate> {
    use ConditionType::{Reconciling, Stalled};
    let (type_, reason, message) = match seen {
        Seen::Hibernated | Seen::Table(_, None) => return None,
        Seen::Nothing(
            reason @ (Reason::InvalidSpec | Reason::DuplicateTable | Reason::RequestRejected),
            why,
        ) => (Stalled, *reason, why.clone()),
        Seen::Nothing(reason, why) => (Reconciling, *reason, why.clone()),
        Seen::Awaited(why) => (Reconciling, Reason::TableCreating, why.clone()),
        Seen::Absent => (Reconciling, Reason::TableCreating, String::new()),
        Seen::Table(found, Some(difference)) => match difference {
            Difference::Keys(why) => (Stalled, Reason::KeySchemaMismatch, why.clone()),
            Difference::Setting(why) => (Stalled, Reason::SettingsMismatch, why.clone()),
            Difference::Replicas(why) => (Reconciling, Reason::SettingsMismatch, why.clone()),
            Difference::Pending => match (found.state, found.settings.changing_index()) {
                (TableState::Creating, _) => (Reconciling, Reason::TableCreating, String::new()),
                (TableState::Deleting, _) => (Reconciling, Reason::TableDeleting, String::new()),
                (TableState::Active | TableState::Updating, index) => {
                    let why = index.map(|it| format!("index {} is {}", it.name, it.status));
                    (Reconciling, Reason::TableUpdating, why.unwrap_or_default())
                }
            },
        },
    };
    Some(ConditionUpdate::yes(type_, reason, message))
}

/// Returns the next value of `status.declared_regions`. A region that the spec has dropped stays
/// while it has a replica, or if it is the cluster's own.
#[must_use]
pub fn declared_regions(
    object: &KvTable,
    status: &KvTableStatus,
    cluster: Option<&KvCluster>,
) -> Vec<String> {
    let Some(listed) = &object.spec.replicas else {
        return Vec::new();
    };
    let Some(cluster) = cluster else {
        return status.declared_regions.clone();
    };
    let own = cluster.spec.regions.as_ref().map(|regions| &regions.name);
    let holds_table = |region: &&String| {
        Some(*region) == own || status.replicas.iter().any(|it| it.region == **region)
    };
    let kept = status.declared_regions.iter().filter(holds_table);
    let mut regions: Vec<String> = kept.chain(listed).cloned().collect();
    regions.sort();
    regions.dedup();
    regions
}

/// Describes the deletion of a table, and names the regions that it waits for.
#[must_use]
pub fn deletion(object: &KvTable, cluster: Option<&KvCluster>) -> String {
    let status = cluster.and_then(|cluster| cluster.status.as_ref());
    let has_replica = |region: &str| {
        let mut replicas = object.status.iter().flat_map(|status| &status.replicas);
        replicas.any(|replica| replica.region == region)
    };
    let peers = status.into_iter().flat_map(|status| &status.regions);
    let awaited: Vec<String> = peers
        .filter(|peer| peer.state != PeerState::Up && has_replica(&peer.name))
        .map(|peer| format!("{} ({})", peer.name, peer.state))
        .collect();
    let why = format!("table {} is being deleted", object.table_name());
    if awaited.is_empty() {
        return why;
    }
    format!(
        "{why}, but must first deliver its writes to {}; restore the connection, or remove a lost \
         region with `kubectl ringkv regions remove --force`",
        awaited.join(" and ")
    )
}

/// The index builds of a table, taken from the status of its cluster.
#[must_use]
pub fn index_builds(object: &KvTable, cluster: Option<&KvCluster>) -> Vec<IndexBuildStatus> {
    let name = object.table_name();
    let status = cluster.and_then(|cluster| cluster.status.as_ref());
    let builds = status.into_iter().flat_map(|status| &status.index_builds);
    let own = builds.filter(|build| build.account == ACCOUNT && build.table == name);
    own.cloned().collect()
}

fn of_table(
    declared: &Declared,
    found: &ObservedTable,
    difference: Option<Difference>,
) -> Vec<ConditionUpdate> {
    let name = &declared.name;
    let (drifted, ready) = (ConditionType::Drifted, ConditionType::Ready);
    let as_declared = ConditionUpdate::no(drifted, Reason::AsDeclared, "");
    match (found.state, difference) {
        (_, Some(Difference::Keys(why))) => vec![
            ConditionUpdate::no(ready, Reason::KeySchemaMismatch, why.clone()),
            ConditionUpdate::yes(drifted, Reason::KeySchemaMismatch, why),
        ],
        (TableState::Deleting, _) => vec![ConditionUpdate::no(
            ready,
            Reason::TableDeleting,
            format!("table {name} is being deleted"),
        )],
        (TableState::Creating, _) => vec![ConditionUpdate::no(
            ready,
            Reason::TableCreating,
            format!("table {name} is being created"),
        )],
        // The table serves requests although a setting differs.
        (
            TableState::Active | TableState::Updating,
            Some(Difference::Setting(why) | Difference::Replicas(why)),
        ) => vec![
            ConditionUpdate::yes(ready, Reason::TableActive, ""),
            ConditionUpdate::yes(drifted, Reason::SettingsMismatch, why),
        ],
        (TableState::Active | TableState::Updating, None) => {
            vec![
                ConditionUpdate::yes(ready, Reason::TableActive, ""),
                as_declared,
            ]
        }
        (TableState::Active | TableState::Updating, Some(Difference::Pending)) => {
            vec![ConditionUpdate::yes(ready, Reason::TableActive, "")]
        }
    }
}

/// Replaces the condition of the same type, or adds it.
fn replace(
    conditions: &mut Vec<Condition>,
    update: ConditionUpdate,
    object: &KvTable,
    now: Timestamp,
) {
    let generation = object.metadata.generation.unwrap_or(1);
    let condition = update.into_condition(conditions, generation, now);
    match conditions
        .iter_mut()
        .find(|other| other.type_ == condition.type_)
    {
        Some(there) => *there = condition,
        None => conditions.push(condition),
    }
}

/// Returns the action that the status shows for the first time: a creation or an adoption.
#[must_use]
pub fn origin(before: &KvTableStatus, after: &KvTableStatus) -> Option<action::Event> {
    let name = after.table_name.as_deref().unwrap_or_default();
    let is_known = before.table_id == after.table_id && before.origin == after.origin;
    let ready = find(&before.conditions, ConditionType::Ready);
    let was_duplicate = ready.is_some_and(|it| it.reason == Reason::DuplicateTable.to_string());
    Some(match after.origin.filter(|_| !is_known)? {
        TableOrigin::Created if was_duplicate => action::Event::new(
            Kind::TableAdopted,
            format!("took over table {name}"),
            "the KvTable that owned it was deleted",
        ),
        TableOrigin::Created => action::Event::new(
            Kind::TableCreated,
            format!("created table {name}"),
            "the KvTable declares it and it did not exist",
        ),
        TableOrigin::Adopted => action::Event::new(
            Kind::TableAdopted,
            format!("adopted existing table {name}"),
            "it has the declared keys",
        ),
    })
}

/// Returns events for changed conditions.
#[must_use]
pub fn events(before: &KvTableStatus, after: &KvTableStatus) -> Vec<Event> {
    let types = [ConditionType::Drifted, ConditionType::Ready].into_iter();
    types
        .filter_map(|type_| transition(before, after, type_))
        .collect()
}

fn transition(
    before: &KvTableStatus,
    after: &KvTableStatus,
    type_: ConditionType,
) -> Option<Event> {
    let now = find(&after.conditions, type_)?;
    let was = find(&before.conditions, type_);
    if was.is_some_and(|was| (&was.status, &was.reason) == (&now.status, &now.reason)) {
        return None;
    }
    let holds = now.status == "True";
    let (kind, is_published) = match type_ {
        // The absence of drift is reported only after drift was.
        ConditionType::Drifted if holds => (EventType::Warning, true),
        ConditionType::Drifted => (EventType::Normal, was.is_some()),
        // `origin` reports creation and adoption, and `Drifted` reports different keys.
        _ if holds || now.reason == Reason::KeySchemaMismatch.to_string() => {
            (EventType::Normal, false)
        }
        _ if is_trouble(&now.reason) => (EventType::Warning, true),
        _ => (
            EventType::Normal,
            now.reason == Reason::ClusterNotReady.to_string(),
        ),
    };
    let note = if now.message.is_empty() {
        format!("{} is {}", now.type_, now.status)
    } else {
        now.message.clone()
    };
    is_published.then(|| event(kind, &now.reason, note))
}

fn is_trouble(reason: &str) -> bool {
    [
        Reason::ClusterMissing,
        Reason::DuplicateTable,
        Reason::InvalidSpec,
        Reason::NodesUnreachable,
        Reason::RequestRejected,
    ]
    .iter()
    .any(|not_running_reason| not_running_reason.to_string() == reason)
}

/// Creates an event for a `KvTable`.
fn event(type_: EventType, reason: &str, note: String) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note),
        action: "Reconcile".to_owned(),
        secondary: None,
    }
}

#[cfg(test)]
mod tests {
    use kv_crd::{KvClusterSpec, KvTableSpec, PeerStatus, ReplicaStatus, TableBilling, TableKeys};

    use super::*;

    fn object() -> KvTable {
        let mut object = KvTable::new("orders", KvTableSpec::default());
        object.metadata.uid = Some("uid-1".into());
        object.metadata.generation = Some(3);
        object
    }

    fn found(state: TableState, owner: Option<&str>) -> ObservedTable {
        ObservedTable {
            replication: kv_crd::TableReplication::default(),
            replicas: Vec::new(),
            id: "id-1".into(),
            arn: "arn".into(),
            state,
            keys: TableKeys::default(),
            billing: TableBilling::default(),
            deletion_protection: false,
            owner: owner.map(String::from),
            time_to_live: None,
            recovery_days: 0,
            settings: crate::model::table::ObservedSettings::default(),
        }
    }

    fn after(before: &KvTableStatus, seen: Seen) -> (KvTableStatus, Vec<String>) {
        let after = status(&object(), before, seen, Timestamp::UNIX_EPOCH);
        let origin =
            origin(before, &after).map(|event| event.kind().kubernetes_reason().to_owned());
        let conditions = events(before, &after).into_iter().map(|event| event.reason);
        (after, origin.into_iter().chain(conditions).collect())
    }

    fn reasons(status: &KvTableStatus) -> Vec<(String, String)> {
        let of = |one: &Condition| (one.status.clone(), one.reason.clone());
        status.conditions.iter().map(of).collect()
    }

    #[test]
    fn reports_creation_once() {
        let waiting = Seen::Nothing(Reason::ClusterNotReady, "why".into());
        let (first, events) = after(&KvTableStatus::default(), waiting);
        assert_eq!(events, ["ClusterNotReady"]);
        let creating = found(TableState::Creating, None);
        let (second, events) = after(&first, Seen::Table(creating, None));
        assert_eq!((events, second.origin), (vec![], None));
        let active = found(TableState::Active, Some("uid-1"));
        let (third, events) = after(&second, Seen::Table(active.clone(), None));
        assert_eq!(events, ["TableCreated"]);
        assert_eq!(third.origin, Some(TableOrigin::Created));
        assert_eq!(
            (third.observed_generation, third.table_status),
            (Some(3), Some(TableState::Active))
        );
        let (fourth, events) = after(&third, Seen::Table(active, None));
        assert_eq!((events, &fourth), (vec![], &third), "nothing new");
    }

    #[test]
    fn reports_drift_and_its_end() {
        let other = found(TableState::Active, None);
        let drifted = Seen::Table(other.clone(), Some(Difference::Keys("why".into())));
        let (first, events) = after(&KvTableStatus::default(), drifted);
        assert_eq!(events, ["KeySchemaMismatch"]);
        assert_eq!(first.origin, None, "the table is not adopted");
        assert_eq!(
            reasons(&first),
            [
                ("False".into(), "KeySchemaMismatch".into()),
                ("True".into(), "KeySchemaMismatch".into())
            ]
        );
        let (second, events) = after(&first, Seen::Table(other.clone(), None));
        assert_eq!(events, ["TableAdopted", "AsDeclared"]);
        let rejected = Seen::Table(other, Some(Difference::Setting("why".into())));
        let (third, events) = after(&second, rejected);
        assert_eq!(events, ["SettingsMismatch"]);
        assert_eq!(
            reasons(&third)[0],
            ("True".into(), "TableActive".into()),
            "the table still serves"
        );
    }

    #[test]
    fn clears_an_absent_table_but_keeps_an_unreachable_one() {
        let active = found(TableState::Active, Some("uid-1"));
        let (there, _) = after(&KvTableStatus::default(), Seen::Table(active, None));
        let silent = Seen::Nothing(Reason::NodesUnreachable, "why".into());
        let (unseen, events) = after(&there, silent);
        assert_eq!(
            (events, &unseen.table_id),
            (vec!["NodesUnreachable".to_owned()], &there.table_id)
        );
        let (gone, _) = after(&unseen, Seen::Absent);
        assert_eq!((gone.table_id, gone.origin), (None, None));
    }

    fn replica(region: &str) -> ReplicaStatus {
        ReplicaStatus {
            region: region.into(),
            status: TableState::Active,
        }
    }

    #[test]
    fn remembers_that_a_deleted_table_had_replicas() {
        let global = ObservedTable {
            replicas: vec![replica("west")],
            ..found(TableState::Active, None)
        };
        let (there, _) = after(&KvTableStatus::default(), Seen::Table(global, None));
        let (leaving, _) = after(&there, Seen::Table(found(TableState::Deleting, None), None));
        let (gone, _) = after(&leaving, Seen::Awaited("why".into()));
        assert_eq!((gone.global, gone.table_id), (Some(true), None));
        let (regional, _) = after(&there, Seen::Table(found(TableState::Active, None), None));
        assert_eq!(regional.global, None);
    }

    #[test]
    fn remembers_a_dropped_region_while_it_holds_the_table() {
        let spec = serde_json::json!({"nodes": 1, "regions": {"name": "east"}});
        let cluster = KvCluster::new("cluster", serde_json::from_value(spec).unwrap());
        let mut table = object();
        table.spec.replicas = Some(vec!["new".into()]);
        let status = KvTableStatus {
            declared_regions: vec!["east".into(), "gone".into(), "west".into()],
            replicas: vec![replica("west"), replica("unlisted")],
            ..KvTableStatus::default()
        };
        assert_eq!(
            declared_regions(&table, &status, Some(&cluster)),
            ["east", "new", "west"]
        );
        assert!(declared_regions(&object(), &status, Some(&cluster)).is_empty());
    }

    #[test]
    fn a_deletion_names_the_regions_that_it_waits_for() {
        let peer = |name: &str, state: PeerState| PeerStatus {
            name: name.into(),
            state,
            tables: 1,
            lag_seconds: 0,
            silent_seconds: None,
            message: None,
        };
        let mut cluster = KvCluster::new("cluster", KvClusterSpec::default());
        cluster.status.get_or_insert_default().regions = vec![
            peer("west", PeerState::Down),
            peer("north", PeerState::Up),
            peer("south", PeerState::Down),
        ];
        let mut table = object();
        assert_eq!(
            deletion(&table, Some(&cluster)),
            "table orders is being deleted"
        );
        table.status.get_or_insert_default().replicas = vec![replica("west"), replica("north")];
        let why = deletion(&table, Some(&cluster));
        assert!(why.contains("its writes to west (Down);"), "{why}");
    }

    #[test]
    fn a_table_shows_only_its_own_index_builds() {
        let table = KvTable::new("rides", kv_crd::KvTableSpec::default());
        let build = |account: &str, table: &str| IndexBuildStatus {
            account: account.to_owned(),
            table: table.to_owned(),
            percent_done: 40,
            ..IndexBuildStatus::default()
        };
        let own = build(ACCOUNT, "rides");
        let mut cluster = KvCluster::new("cluster", KvClusterSpec::default());
        cluster.status.get_or_insert_default().index_builds = vec![
            build(ACCOUNT, "other"),
            own.clone(),
            build("other", "rides"),
        ];
        assert_eq!(index_builds(&table, Some(&cluster)), [own]);
        assert_eq!(index_builds(&table, None), []);
    }

    #[test]
    fn deployment_tools_wait_until_the_table_matches_its_spec() {
        let table = |difference| Seen::Table(found(TableState::Active, None), difference);
        let (reconciling, stalled) = (
            Some(ConditionType::Reconciling),
            Some(ConditionType::Stalled),
        );
        for (seen, expected) in [
            (
                Seen::Nothing(Reason::ClusterMissing, String::new()),
                reconciling,
            ),
            (
                Seen::Nothing(Reason::RequestRejected, String::new()),
                stalled,
            ),
            (table(Some(Difference::Pending)), reconciling),
            (table(Some(Difference::Setting(String::new()))), stalled),
            (table(None), None),
            (Seen::Hibernated, None),
        ] {
            assert_eq!(
                summary(&seen).map(|update| update.type_),
                expected,
                "{seen:?}"
            );
        }
    }

    #[test]
    fn hibernated_takes_the_place_of_ready() {
        let active = || Seen::Table(found(TableState::Active, None), None);
        let (serving, _) = after(&KvTableStatus::default(), active());
        let (asleep, _) = after(&serving, Seen::Hibernated);
        let has = |status: &KvTableStatus, type_| find(&status.conditions, type_).is_some();
        assert!(has(&asleep, ConditionType::Hibernated) && !has(&asleep, ConditionType::Ready));
        let (awake, _) = after(&asleep, active());
        assert!(!has(&awake, ConditionType::Hibernated) && has(&awake, ConditionType::Ready));
    }
}
