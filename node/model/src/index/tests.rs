//! The entries that items have in indexes, and the items that an index refuses.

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

fn full() -> Item {
    item_of(&[
        ("a", s("k")),
        ("b", AttributeValue::N("7".parse().unwrap())),
        ("c", s("x")),
        ("d", s("y")),
        ("e", s("z")),
    ])
}

#[test]
fn entries_lead_back_to_their_item_and_key() {
    let schema = table();
    let row = schema.extract_key(&full()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    for place in [Place::Local(2), Place::Global(40)] {
        let index = index(place, Projection::KeysOnly);
        let entry = index
            .entry(&schema, &base, &item::encode(&full()))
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
fn items_without_the_key_have_no_entry_and_wrong_ones_are_refused() {
    let schema = table();
    let row = schema.extract_key(&full()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    let index = index(Place::Global(3), Projection::All);
    let mut sparse = full();
    sparse.remove("c");
    let sparse = item::encode(&sparse);
    assert_eq!(index.entry(&schema, &base, &sparse).unwrap(), None);
    assert_eq!(index.check(&sparse), Ok(()));
    for (value, words) in [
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
        let mut wrong = full();
        wrong.insert("c".into(), value);
        assert_eq!(
            index.check(&item::encode(&wrong)).unwrap_err().to_string(),
            words
        );
    }
}

#[test]
fn the_first_index_by_name_refuses() {
    let mut indexes = [
        index(Place::Local(1), Projection::All),
        index(Place::Global(3), Projection::All),
    ];
    indexes[0].name = "lsi".into();
    indexes[1].name = "gsi".into();
    let mut wrong = full();
    wrong.insert("c".into(), AttributeValue::Null);
    let refusal = first_refusal(&table(), &indexes, &item::encode(&wrong)).unwrap();
    assert_eq!(
        refusal.to_string(),
        "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: NULL IndexName: gsi"
    );
    assert_eq!(
        refusal.in_update(),
        "The update expression attempted to update the secondary index key to unsupported type"
    );
    wrong.insert("c".into(), s(&"x".repeat(1025)));
    let refusal = first_refusal(&table(), &indexes, &item::encode(&wrong)).unwrap();
    assert_eq!(
        refusal.in_update(),
        "The update expression attempted to update the secondary index key beyond allowed size limits"
    );
    assert_eq!(
        first_refusal(&table(), &indexes, &item::encode(&full())),
        None
    );
}

#[test]
fn projections_hold_what_they_name() {
    let schema = table();
    let index = index(Place::Global(3), Projection::Include(vec!["e".into()]));
    for (name, held) in [
        ("a", true),
        ("b", true),
        ("c", true),
        ("d", true),
        ("e", true),
        ("f", false),
    ] {
        assert_eq!(index.projects(&schema, name), held, "{name}");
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

fn embedded(numbers: &[&str]) -> Item {
    let numbers = numbers.iter().map(|n| n.parse().expect("a number"));
    let mut item = full();
    let list = numbers.map(AttributeValue::N).collect();
    item.insert("v".into(), AttributeValue::L(list));
    item
}

#[test]
fn entries_of_a_vector_index_hold_its_floats() {
    let schema = table();
    let row = schema.extract_key(&full()).unwrap().row(9);
    let base = RowKey::parse(&row).unwrap();
    let item = item::encode(&embedded(&["0.1", "16777217"]));
    for (hash, projection, names) in [
        (false, Projection::All, "abcdev"),
        (true, Projection::KeysOnly, "abdev"),
        (true, Projection::Include(vec!["c".into()]), "abcdev"),
    ] {
        let index = vector_index(hash, projection);
        let entry = index.entry(&schema, &base, &item).unwrap().unwrap();
        let held = item::decode(&entry.item).unwrap();
        assert_eq!(held.keys().cloned().collect::<String>(), names);
        assert_eq!(held["v"], vector::store(&[0.1, 16_777_216.0]));
        let partition = RowKey::parse(&entry.row).unwrap().partition_key;
        let of = if hash { "y" } else { "k" };
        assert_eq!(partition, key::partition_key(&[Part::S(of)]));
    }
    // Without a vector, without the hash attribute, or with a vector from before the index that is none of it.
    let mut no_hash = embedded(&["1", "0"]);
    no_hash.remove("d");
    for left_out in [full(), no_hash, embedded(&["1", "0", "0"])] {
        let entry =
            vector_index(true, Projection::All).entry(&schema, &base, &item::encode(&left_out));
        assert_eq!(entry.unwrap(), None);
    }
}

#[test]
fn malformed_vectors_are_refused_in_the_words_of_the_service() {
    let words = |item: &Item| {
        let refused = vector_index(true, Projection::All).check(&item::encode(item));
        refused.unwrap_err().to_string()
    };
    assert_eq!(
        words(&embedded(&["1", "0", "0"])),
        "One or more parameter values were invalid. Invalid size for parameter v, Expected: 2, Actual: 3 IndexName: vix"
    );
    assert_eq!(
        words(&embedded(&["1", "1e39"])),
        "One or more parameter values were invalid. Invalid value for parameter v[1], Value: 1000000000000000000000000000000000000000 is outside valid range [-3.4028235E38, 3.4028235E38]. IndexName: vix"
    );
    let mut wrong = full();
    wrong.insert("v".into(), s("no vector"));
    assert_eq!(
        words(&wrong),
        "One or more parameter values were invalid. Invalid type for parameter v, Expected: 32-bit floating point number list IndexName: vix"
    );
    wrong.insert(
        "v".into(),
        AttributeValue::L(vec![s("x"), AttributeValue::Null]),
    );
    assert_eq!(
        words(&wrong),
        "One or more parameter values were invalid. Invalid type for parameter v[0], Expected: 32-bit floating point number, Actual: S. IndexName: vix"
    );
    let mut other = embedded(&["1", "0"]);
    other.insert("e".into(), AttributeValue::Bool(true));
    assert_eq!(
        words(&other),
        "One or more parameter values were invalid. Attribute 'e' type mismatch. Expected: S, Actual: BOOL. IndexName: vix"
    );
    other.insert("e".into(), s(""));
    other.insert("d".into(), s(""));
    assert!(words(&other).contains("empty string value. IndexName: vix, IndexKey: d"));
}
