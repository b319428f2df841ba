//! The value conversions of the gRPC API, included from the kv-node sources.

#[path = "../../../../node/src/grpc/values.rs"]
mod values;

/// Converts a protobuf item to DynamoDB JSON.
pub fn to_json(item: &kv_proto::kv::Item) -> Vec<u8> {
    let mut out = Vec::new();
    values::write_item(item, &mut out);
    out
}

/// Converts an item to its protobuf message.
pub fn to_message(item: kv_model::Item) -> kv_proto::kv::Item {
    prost::Message::decode(values::serialize(&item)).expect("a valid message")
}
