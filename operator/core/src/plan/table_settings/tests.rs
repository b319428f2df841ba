use kv_crd::table_settings::IndexStatus;
use kv_crd::{KvTable, TableBilling, TableReplication};

use super::*;
use crate::plan::table::{Change, Declared, ObservedTable, TableStep};

const BY_DAY: &str =
    "globalIndexes: [{name: by_day, keys: {partition: {name: day, type: String}}}]";
const BY_CITY: &str =
    "globalIndexes: [{name: by_city, keys: {partition: {name: city, type: String}}}]";

fn declared(fields: &str) -> Declared {
    let keys = "{partition: {name: id, type: String}, sort: {name: at, type: Number}}";
    let spec = format!("{{clusterName: rides, keys: {keys}, {fields}}}");
    let spec = serde_yaml::from_str(&spec).expect("a spec");
    Declared::of(&KvTable::new("orders", spec))
}

/// Returns a table that has the indexes of these fields, all in one status.
fn table(fields: &str, status: TableState) -> ObservedTable {
    let declared = declared(fields);
    let with_status = |index: Index| {
        let status = IndexStatus {
            name: index.name.clone(),
            arn: String::new(),
            status,
        };
        (index, status)
    };
    ObservedTable {
        id: "id-1".into(),
        arn: "arn".into(),
        state: TableState::Active,
        keys: declared.keys,
        billing: TableBilling::default(),
        deletion_protection: false,
        owner: None,
        time_to_live: None,
        replicas: Vec::new(),
        recovery_days: 0,
        replication: TableReplication::default(),
        settings: ObservedSettings {
            indexes: declared
                .settings
                .indexes
                .into_iter()
                .map(with_status)
                .collect(),
            ..ObservedSettings::default()
        },
    }
}

/// Returns the declaration `now` of a `KvTable` that has declared `before` for this table.
fn changed(before: &str, now: &str, found: &ObservedTable) -> Declared {
    let before = declared(before).settings;
    let managed = Comparison::new(&before, &found.settings, &found.id).managed();
    let mut now = declared(now);
    now.settings.managed = Some((found.id.clone(), managed));
    now
}

fn next(declared: &Declared, found: &ObservedTable) -> String {
    match declared.step(Some(found)) {
        TableStep::Change(Change::Setting(change)) => change.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn deletes_only_an_index_that_it_has_declared_for_this_table() {
    let mut found = table(BY_DAY, TableState::Active);
    assert_eq!(next(&declared(""), &found), "Done");
    let dropped = changed(BY_DAY, "", &found);
    assert_eq!(
        next(&dropped, &found),
        "index by_day to absent (deleting it)"
    );
    let other_keys = BY_DAY.replace("String", "Number");
    assert!(next(&declared(&other_keys), &found).contains("other keys"));
    assert_eq!(next(&changed(&other_keys, "", &found), &found), "Done");
    found.id = "id-2".into();
    assert_eq!(next(&dropped, &found), "Done");
}

#[test]
fn changes_one_index_at_a_time_but_cancels_a_build() {
    assert_eq!(
        next(&declared(BY_DAY), &table("", TableState::Active)),
        "index by_day to present"
    );
    let mut building = table(BY_DAY, TableState::Creating);
    for state in [TableState::Active, TableState::Updating] {
        building.state = state;
        assert_eq!(next(&declared(BY_DAY), &building), "Wait");
        assert_eq!(next(&declared(BY_CITY), &building), "Wait");
        assert_eq!(
            next(&declared("tags: {team: a}"), &building),
            "the tags team"
        );
        let replaced = changed(BY_DAY, BY_CITY, &building);
        assert_eq!(
            next(&replaced, &building),
            "index by_day to absent (deleting it)"
        );
    }
}

#[test]
fn cannot_add_a_local_index() {
    let local = "localIndexes: [{name: by_fare, sort: {name: fare, type: Number}}]";
    assert_eq!(
        next(&declared(local), &table(local, TableState::Active)),
        "Done"
    );
    assert!(
        next(&declared(local), &table("", TableState::Active))
            .contains("local indexes cannot change")
    );
}

#[test]
fn removes_only_settings_that_it_has_declared() {
    let mut found = table("", TableState::Active);
    found.settings.stream = StreamView::KeysOnly;
    found.settings.tags = [("team".into(), "a".into()), ("theirs".into(), "b".into())].into();
    found.settings.policy_revision = Some("1".into());
    found.settings.max.read_units = Some(5);
    assert_eq!(next(&declared(""), &found), "Done");
    for (before, expected) in [
        ("stream: KeysOnly", "the stream to Disabled"),
        ("tags: {team: a}", "the tags team to absent"),
        ("resourcePolicy: '{}'", "the resource policy to absent"),
        (
            "maxThroughput: {readUnits: 5}",
            "the limit to unlimited read and unlimited write units",
        ),
    ] {
        assert_eq!(next(&changed(before, "", &found), &found), expected);
    }
}

#[test]
fn ends_a_stream_before_it_starts_another() {
    let (wanted, mut found) = (declared("stream: NewImage"), table("", TableState::Active));
    assert_eq!(next(&wanted, &found), "the stream to NewImage");
    found.settings.stream = StreamView::KeysOnly;
    assert_eq!(next(&wanted, &found), "the stream to Disabled");
}

#[test]
fn writes_the_policy_again_if_its_revision_changes() {
    let (mut wanted, mut found) = (
        declared("resourcePolicy: '{}'"),
        table("", TableState::Active),
    );
    wanted.settings.policy_revision = Some("1".into());
    for (revision, expected) in [
        (None, "the resource policy"),
        (Some("1"), "Done"),
        (Some("2"), "the resource policy"),
    ] {
        found.settings.policy_revision = revision.map(str::to_owned);
        assert_eq!(next(&wanted, &found), expected);
    }
}

#[test]
fn only_the_first_region_changes_what_all_regions_share() {
    let fields = format!("replicas: [east, west], stream: KeysOnly, {BY_DAY}");
    let mut wanted = declared(&fields);
    wanted.region = Some("east".into());
    assert_eq!(
        next(&wanted, &table("", TableState::Active)),
        "the stream to KeysOnly"
    );
    wanted.region = Some("west".into());
    assert!(next(&wanted, &table("", TableState::Active)).starts_with("ReplicasDiffer"));
}

#[test]
fn never_lowers_the_warm_throughput() {
    let mut found = table("", TableState::Active);
    (
        found.settings.warm.read_units,
        found.settings.warm.write_units,
    ) = (Some(10), Some(10));
    assert_eq!(
        next(&declared("warmThroughput: {readUnits: 10}"), &found),
        "Done"
    );
    assert_eq!(
        next(
            &declared("warmThroughput: {readUnits: 5, writeUnits: 20}"),
            &found
        ),
        "the warm throughput to unchanged read and 20 write units"
    );
}

#[test]
fn compares_a_key_with_its_arn() {
    let arn = "arn:aws:kms:r:0:key/abc";
    for (key, expected) in [
        (None, true),
        (Some("abc"), true),
        (Some(arn), true),
        (Some("bc"), false),
    ] {
        let wanted = Encryption {
            enabled: true,
            kms_key_id: key.map(str::to_owned),
        };
        assert_eq!(has_key(&wanted, Some(arn)), expected, "{key:?}");
        assert!(!has_key(&wanted, None));
    }
    assert!(!has_key(&Encryption::default(), Some(arn)));
}
