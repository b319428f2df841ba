//! The target for DynamoDB JSON. A parsed item must round-trip through JSON and the storage
//! encoding.

use kv_model::encoding::item as encoding;
use kv_model::json::{Checked, write_item};
use kv_model::value::{check_item, item_size};
use kv_model::{AttributeValue, Item};

pub fn item(bytes: &[u8]) {
    let _ = serde_json::from_slice::<Checked<AttributeValue>>(bytes);
    let Ok(Checked(Ok(item))) = serde_json::from_slice::<Checked<Item>>(bytes) else {
        return;
    };
    let _ = check_item(&item);
    check_round_trips(&item);
}

/// Checks that the JSON, the storage encoding and the size of an item are consistent.
pub fn check_round_trips(item: &Item) {
    let mut json = Vec::new();
    write_item(item, &mut json);
    let round_tripped =
        serde_json::from_slice::<Checked<Item>>(&json).expect("the output is valid JSON");
    assert_eq!(round_tripped.0.as_ref(), Ok(item));
    let encoded = encoding::encode(item);
    assert_eq!(encoding::decode(&encoded).as_ref(), Ok(item));
    assert_eq!(encoding::size(&encoded), Ok(item_size(item)));
    let mut from_bytes = Vec::new();
    encoding::write_json(&encoded, &mut from_bytes).expect("an encoded item converts to JSON");
    assert_eq!(from_bytes, json);
    for (name, value) in item.iter().take(8) {
        assert_eq!(
            encoding::get(&encoded, name).as_ref(),
            Ok(&Some(value.clone()))
        );
    }
}
