//! Formats and redacts the responses of the admin API.

use std::fmt::{Debug, Write as _};

use super::messages::{text, urls};
use super::{Names, REDACTED};

/// The string fields that hold a name, an address, a fingerprint or a constant. The boundaries of
/// partitions, hot keys and tokens are not among them, because they are keys or hashes of keys.
static PLAIN: Names = Names::new(
    "access_revision account ca_fingerprint ca_fingerprints cache certificate_fingerprint
     certificate_issuer cluster_id config_revision dynamo_address endpoints host index kv_address
     leader_zones name only_copies_table parent peer_address table timeline
     trusted_ca_fingerprints unavailable unused_key_examples version zone",
);

/// The string fields that hold a message.
static MESSAGES: Names =
    Names::new("access_error damage error inconsistencies not_ready_reason reason symptom");

/// Formats a response with one field per line.
///
/// The generated types have no other reflection than `Debug`. Its alternate form puts each string
/// on one line, after the name of its field or below it.
pub fn response(response: &impl Debug) -> String {
    let mut redacted = String::new();
    let dump = format!("{response:#?}");
    let mut field = "";
    for line in dump.lines() {
        let (start, quoted) = line.split_once('"').unwrap_or((line, ""));
        if let Some((name, _)) = start.split_once(':') {
            field = name.trim();
        }
        let string = quoted.rsplit_once('"').map_or("", |(string, _)| string);
        let string = match string {
            "" => {
                // Writing to a String does not fail.
                let _ = writeln!(redacted, "{line}");
                continue;
            }
            _ if PLAIN.contains(field) => urls(string),
            _ if MESSAGES.contains(field) => text(string),
            _ => REDACTED.to_owned(),
        };
        let _ = writeln!(redacted, "{start}\"{string}\",");
    }
    redacted
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::{GetClusterResponse, GetTopResponse, HotKey, Node, TopPartition};

    use super::*;

    #[test]
    fn withholds_keys_and_their_hashes() {
        let hot = HotKey {
            table: "bookings".into(),
            key_hash: "alice".into(),
            key: "name: \"alice\"\nname: alice".into(),
            requests_per_second: 7.0,
        };
        let node = Node {
            name: "rides-1".into(),
            tokens: vec!["alice".into()],
            damage: format!("corrupt data in {}: truncated", "616c696365".repeat(4)),
            ..Node::default()
        };
        let cluster = GetClusterResponse {
            nodes: vec![node],
            hot_keys: vec![hot],
            unavailable: vec!["table trips".into()],
            ..GetClusterResponse::default()
        };
        let partition = TopPartition {
            start: r#"{"id":{"S":"alice"}}"#.into(),
            end: "alice".into(),
            ..TopPartition::default()
        };
        let top = GetTopResponse {
            partitions: vec![partition],
            ..GetTopResponse::default()
        };
        let text = response(&cluster) + &response(&top);
        assert!(!text.contains("alice"), "{text}");
        for kept in [
            "name: \"rides-1\",",
            "damage: \"corrupt data in <redacted>: truncated\",",
            "table: \"bookings\",",
            "requests_per_second: 7.0,",
            "\"table trips\",",
        ] {
            assert!(text.contains(kept), "{kept}: {text}");
        }
    }
}
