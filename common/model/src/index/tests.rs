//! Tests for index entries and for the validation of indexed attributes.

use super::*;
use crate::schema::KeyKind;
use crate::vector::{Distance, SearchElement};

fn key(name: &str, kind: KeyKind) -> KeyAttribute {
    KeyAttribute {
        name: name.into(),
        kind,
    }
}

fn table() -> TableSchema {
    TableSchema {
        hash: key("a", KeyKind::S),
        range: Some(key("b", KeyKind::N)),
    }
}

fn index(place: Place, projection: Projection) -> IndexSchema {
    IndexSchema {
        name: "by_c".into(),
        place,
        hash: vec![key(
            if matches!(place, Place::Local(_)) {
                "a"
            } else {
                "d"
            },
            KeyKind::S,
        )],
        range: vec![key("c", KeyKind::S)],
        projection,
        vector: None,
    }
}

fn item_of(pairs: &[(&str, AttributeValue)]) -> Item {
    pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value.clone()))
        .collect()
}

fn s(text: &str) -> AttributeValue {
    AttributeValue::S(text.into())
}

fn full_item() -> Item {
    item_of(&[
        ("a", s("k")),
        ("b", AttributeValue::N("7".parse().unwrap())),
        ("c", s("x")),
        ("d", s("y")),
        ("e", s("z")),
    ])
}

#[test]
fn entry_keys_round_trip() {
    let schema = table();
    let row = schema.extract_key(&full_item()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    for place in [Place::Local(2), Place::Global(40)] {
        let index = index(place, Projection::KeysOnly);
        let entry = index
            .entry(&schema, &base, &item::encode(&full_item()))
            .unwrap()
            .unwrap();
        let key = index.key_of_row(&schema, &entry.row).unwrap();
        assert_eq!(index.row_of_key(9, &schema, &key).unwrap(), entry.row);
        let projected = item::decode(&entry.item).unwrap();
        assert!(!projected.contains_key("e") && projected.contains_key("c"));
        if place == Place::Local(2) {
            assert_eq!(IndexSchema::base_row(&entry.row).unwrap(), row);
            assert_eq!(key.len(), 3);
        } else {
            assert_eq!(key.len(), 4);
        }
    }
}

#[test]
fn skips_missing_keys_and_rejects_invalid_keys() {
    let schema = table();
    let row = schema.extract_key(&full_item()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    let index = index(Place::Global(3), Projection::All);
    let mut sparse = full_item();
    sparse.remove("c");
    let sparse = item::encode(&sparse);
    assert_eq!(index.entry(&schema, &base, &sparse).unwrap(), None);
    assert_eq!(index.check(&sparse), Ok(()));
    for (value, message) in [
        (
            AttributeValue::Bool(true),
            "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: BOOL IndexName: by_c",
        ),
        (
            s(""),
            "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: by_c, IndexKey: c",
        ),
        (
            s(&"x".repeat(1025)),
            "One or more parameter values were invalid: Size limit exceeded for Index Key c Actual Size: 1025 bytes Max Size: 1024 bytes IndexName: by_c",
        ),
    ] {
        let mut invalid = full_item();
        invalid.insert("c".into(), value);
        assert_eq!(
            index
                .check(&item::encode(&invalid))
                .unwrap_err()
                .to_string(),
            message
        );
    }
}

#[test]
fn reports_first_violation_by_index_name() {
    let mut indexes = [
        index(Place::Local(1), Projection::All),
        index(Place::Global(3), Projection::All),
    ];
    indexes[0].name = "lsi".into();
    indexes[1].name = "gsi".into();
    let mut invalid = full_item();
    invalid.insert("c".into(), AttributeValue::Null);
    let violation = first_violation(&table(), &indexes, &item::encode(&invalid)).unwrap();
    assert_eq!(
        violation.to_string(),
        "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: NULL IndexName: gsi"
    );
    assert_eq!(
        violation.update_message(),
        "The update expression attempted to update the secondary index key to unsupported type"
    );
    invalid.insert("c".into(), s(&"x".repeat(1025)));
    let violation = first_violation(&table(), &indexes, &item::encode(&invalid)).unwrap();
    assert_eq!(
        violation.update_message(),
        "The update expression attempted to update the secondary index key beyond allowed size limits"
    );
    assert_eq!(
        first_violation(&table(), &indexes, &item::encode(&full_item())),
        None
    );
}

#[test]
fn projects_keys_and_included_attributes() {
    let schema = table();
    let index = index(Place::Global(3), Projection::Include(vec!["e".into()]));
    for (name, projected) in [
        ("a", true),
        ("b", true),
        ("c", true),
        ("d", true),
        ("e", true),
        ("f", false),
    ] {
        assert_eq!(index.projects(&schema, name), projected, "{name}");
    }
}

fn vector_index(hash: bool, projection: Projection) -> IndexSchema {
    let mut search = vec![SearchElement {
        key: key("e", KeyKind::S),
        hash: false,
    }];
    if hash {
        search.push(SearchElement {
            key: key("d", KeyKind::S),
            hash: true,
        });
    }
    IndexSchema {
        name: "vix".into(),
        place: Place::Global(40),
        hash: vec![key(if hash { "d" } else { "a" }, KeyKind::S)],
        range: Vec::new(),
        projection,
        vector: Some(VectorSchema {
            attribute: "v".into(),
            dimensions: 2,
            distance: Distance::Cosine,
            search,
        }),
    }
}

fn item_with_vector(numbers: &[&str]) -> Item {
    let numbers = numbers.iter().map(|n| n.parse().expect("a number"));
    let mut item = full_item();
    let list = numbers.map(AttributeValue::N).collect();
    item.insert("v".into(), AttributeValue::L(list));
    item
}

#[test]
fn vector_entries_store_floats() {
    let schema = table();
    let row = schema.extract_key(&full_item()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    let item = item::encode(&item_with_vector(&["0.1", "16777217"]));
    for (hash, projection, names) in [
        (false, Projection::All, "abcdev"),
        (true, Projection::KeysOnly, "abdev"),
        (true, Projection::Include(vec!["c".into()]), "abcdev"),
    ] {
        let index = vector_index(hash, projection);
        let entry = index.entry(&schema, &base, &item).unwrap().unwrap();
        let projected = item::decode(&entry.item).unwrap();
        assert_eq!(projected.keys().cloned().collect::<String>(), names);
        assert_eq!(projected["v"], vector::store(&[0.1, 16_777_216.0]));
        let partition = RowKey::parse(&entry.row).unwrap().partition_key;
        let hash_key = if hash { "y" } else { "k" };
        assert_eq!(partition, key::partition_key(&[Part::S(hash_key)]));
    }
    // An item has no entry if it lacks the vector or the hash attribute, or if it has an invalid
    // vector that predates the index.
    let mut no_hash = item_with_vector(&["1", "0"]);
    no_hash.remove("d");
    for unindexed in [full_item(), no_hash, item_with_vector(&["1", "0", "0"])] {
        let entry =
            vector_index(true, Projection::All).entry(&schema, &base, &item::encode(&unindexed));
        assert_eq!(entry.unwrap(), None);
    }
}

#[test]
fn rejects_malformed_vectors() {
    let message = |item: &Item| {
        let result = vector_index(true, Projection::All).check(&item::encode(item));
        result.unwrap_err().to_string()
    };
    assert_eq!(
        message(&item_with_vector(&["1", "0", "0"])),
        "One or more parameter values were invalid. Invalid size for parameter v, Expected: 2, Actual: 3 IndexName: vix"
    );
    assert_eq!(
        message(&item_with_vector(&["1", "1e39"])),
        "One or more parameter values were invalid. Invalid value for parameter v[1], Value: 1000000000000000000000000000000000000000 is outside valid range [-3.4028235E38, 3.4028235E38]. IndexName: vix"
    );
    let mut invalid = full_item();
    invalid.insert("v".into(), s("no vector"));
    assert_eq!(
        message(&invalid),
        "One or more parameter values were invalid. Invalid type for parameter v, Expected: 32-bit floating point number list IndexName: vix"
    );
    invalid.insert(
        "v".into(),
        AttributeValue::L(vec![s("x"), AttributeValue::Null]),
    );
    assert_eq!(
        message(&invalid),
        "One or more parameter values were invalid. Invalid type for parameter v[0], Expected: 32-bit floating point number, Actual: S. IndexName: vix"
    );
    let mut other = item_with_vector(&["1", "0"]);
    other.insert("e".into(), AttributeValue::Bool(true));
    assert_eq!(
        message(&other),
        "One or more parameter values were invalid. Attribute 'e' type mismatch. Expected: S, Actual: BOOL. IndexName: vix"
    );
    other.insert("e".into(), s(""));
    other.insert("d".into(), s(""));
    assert!(message(&other).contains("empty string value. IndexName: vix, IndexKey: d"));
}
