//! `conflicts`: lists the versions of a table's items that lost to a concurrent write in another
//! region.

use jiff::Timestamp;
use kv_proto::admin::{Conflict, ListConflictsRequest, ListConflictsResponse};
use serde_json::{Value, json};

use super::show::{Format, columns, serialize};
use super::{Error, ObservedCluster};

/// The maximum length of a key or an item in a table's cell, in characters.
const CELL_CHARS_MAX: usize = 80;

/// Formats the most recent conflicts that this region has seen.
///
/// # Errors
/// Fails if no node responds or the table does not exist.
pub async fn conflicts(
    cluster: &mut ObservedCluster,
    request: ListConflictsRequest,
    format: Format,
) -> Result<String, Error> {
    let name = request.table.clone();
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.conflicts(&addresses, request).await;
    let action = format!("list the conflicts of table {name}");
    let reply = reply.map_err(|error| Error::request(&action, &error))?;
    serialize(&value(&reply), format, |_| table(&name, &reply))
}

fn value(reply: &ListConflictsResponse) -> Value {
    // A deletion has no item, which becomes `null`.
    let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let conflict = |conflict: &Conflict| {
        json!({
            "key": parsed(&conflict.key_json),
            "detectedAt": time(conflict.detected_ms),
            "loser": {
                "region": conflict.loser_region,
                "writtenAt": time(conflict.loser_written_ms),
                "item": parsed(&conflict.loser_item_json),
            },
            "winner": {
                "region": conflict.winner_region,
                "writtenAt": time(conflict.winner_written_ms),
            },
        })
    };
    let conflicts: Vec<Value> = reply.conflicts.iter().map(conflict).collect();
    json!({"conflicts": conflicts, "truncated": reply.truncated})
}

fn table(name: &str, reply: &ListConflictsResponse) -> String {
    if reply.conflicts.is_empty() {
        return format!("this region has recorded no conflicts in table {name} in the last day\n");
    }
    let mut rows = vec![["WRITTEN", "LOSER", "WINNER", "KEY", "LOST VERSION"].map(String::from)];
    rows.extend(reply.conflicts.iter().map(|conflict| {
        [
            time(conflict.loser_written_ms),
            cell(&conflict.loser_region, "(removed)"),
            cell(&conflict.winner_region, "(removed)"),
            cell(&conflict.key_json, "-"),
            cell(&conflict.loser_item_json, "(delete)"),
        ]
    }));
    let more = if reply.truncated {
        "there are older conflicts; raise --limit to see them\n"
    } else {
        ""
    };
    columns(&rows) + more
}

/// Shortens a text, and replaces control characters, which clients could aim at the terminal.
fn cell(text: &str, if_empty: &str) -> String {
    if text.is_empty() {
        return if_empty.to_owned();
    }
    let mut chars = text.chars().map(|c| if c.is_control() { '?' } else { c });
    let shown: String = chars.by_ref().take(CELL_CHARS_MAX).collect();
    shown + chars.next().map_or("", |_| "...")
}

fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok();
    let time = time.and_then(|unix_ms| Timestamp::from_millisecond(unix_ms).ok());
    time.map_or_else(|| unix_ms.to_string(), |time| format!("{time:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_items_only_in_a_table() {
        let item = json!({"note": {"S": format!("\u{9b}{}", "x".repeat(200))}});
        let lost = |loser_item_json| Conflict {
            key_json: r#"{"id":{"S":"1"}}"#.into(),
            loser_region: "west".into(),
            loser_written_ms: 1_700_000_000_100,
            loser_item_json,
            winner_region: "east".into(),
            ..Conflict::default()
        };
        let reply = ListConflictsResponse {
            conflicts: vec![lost(String::new()), lost(item.to_string())],
            truncated: true,
        };
        let text = table("rides", &reply);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1],
            r#"2023-11-14T22:13:20.100Z  west   east    {"id":{"S":"1"}}  (delete)"#
        );
        assert!(lines[2].ends_with("xx...") && lines[2].contains("\"?x"));
        assert!(lines[3].contains("--limit"));
        let conflicts = &value(&reply)["conflicts"];
        assert_eq!(conflicts[0]["loser"]["item"], Value::Null);
        assert_eq!(conflicts[1]["loser"]["item"], item);
    }
}
