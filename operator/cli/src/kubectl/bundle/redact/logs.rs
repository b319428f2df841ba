//! Redacts the log lines of nodes, proxies, pipeline workers and the operator.

use serde_json::{Map, Value};

use super::messages::{text, urls, without_cause};
use super::{Names, REDACTED};

/// The fields that hold a name, an address, a time or a constant. The fields that identify an
/// access key are not among them.
static PLAIN: Names = Names::new(
    "account address api bucket ca certificate client cluster dir event identity import index kind
     level link location mode name namespace node nodes object operation original other_resource
     outcome partitions peer position previous_node region request_id resource revision
     shard stage state summarized_event table target timestamp worker",
);

/// The fields that hold a message.
static MESSAGES: Names =
    Names::new("backtrace cause detail error loss message problem reason rejection why");

/// The modules whose error messages can quote an item.
static QUOTING_ITEMS: Names = Names::new("kv_node::backup::import kv_node::proxy::write_back");

/// The starts of the lines that a process writes as plain text when it ends.
const LAST_WORDS: [&str; 5] = [
    "kv-node: ",
    "kv-operator: ",
    "thread '",
    "fatal runtime error: ",
    "memory allocation of ",
];

/// Redacts a line. Returns `None` for the levels `DEBUG` and `TRACE`, which quote requests.
pub fn log_line(line: &str) -> Option<String> {
    let line = line.trim_end();
    let Ok(mut all) = serde_json::from_str::<Map<String, Value>>(line) else {
        return Some(plain_line(line));
    };
    let string = |name: &str| all.get(name).and_then(Value::as_str).unwrap_or_default();
    if !["INFO", "WARN", "ERROR"].contains(&string("level")) {
        return None;
    }
    let origin = Origin {
        target: string("target").to_owned(),
        event: string("event").to_owned(),
    };
    if !origin.target.starts_with("kv_") {
        // A library can log anything. kube logs the whole response that it cannot parse.
        all.retain(|name, _| ["timestamp", "level", "target"].contains(&name.as_str()));
        all.insert("message".to_owned(), REDACTED.into());
    }
    let mut all = Value::Object(all);
    origin.field("", &mut all);
    Some(all.to_string())
}

fn plain_line(line: &str) -> String {
    if let Some(message) = line.strip_prefix("kv-pipeline: ") {
        format!("kv-pipeline: {}", without_cause(message))
    } else if LAST_WORDS.iter().any(|start| line.starts_with(start)) {
        text(line)
    } else {
        REDACTED.to_owned()
    }
}

/// The module that wrote a line, and the line's event, if it has one.
struct Origin {
    target: String,
    event: String,
}

impl Origin {
    fn field(&self, name: &str, value: &mut Value) {
        match value {
            Value::Object(all) => all.iter_mut().for_each(|(name, one)| self.field(name, one)),
            Value::Array(all) => all.iter_mut().for_each(|one| self.field(name, one)),
            Value::String(string) => *string = self.string(name, string),
            _ => {}
        }
    }

    fn string(&self, name: &str, value: &str) -> String {
        let is_pipeline = self.target.starts_with("kv_pipeline");
        match name {
            // The reason why a record became a dead letter.
            "reason" if is_pipeline => REDACTED.to_owned(),
            "error" if QUOTING_ITEMS.contains(&self.target) => REDACTED.to_owned(),
            // A denial names the access key.
            "detail" if self.event == "audit" => REDACTED.to_owned(),
            // raft-rs appends whole messages with their entries, and an import quotes a record.
            "detail" if self.event == "raft_warning" || value.starts_with("import ") => {
                without_cause(value)
            }
            _ if MESSAGES.contains(name) && is_pipeline => without_cause(value),
            _ if MESSAGES.contains(name) => text(value),
            _ if PLAIN.contains(name) => urls(value),
            _ => REDACTED.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn withholds_the_fields_that_can_quote_items_or_keys() {
        for (target, fields) in [
            ("kv_node::new", json!({"unknown": "alice"})),
            ("kv_node::backup::import", json!({"error": "alice"})),
            ("kv_node::proxy::write_back", json!({"error": "alice"})),
            (
                "kv_node::telemetry::events",
                json!({"event": "job_failed", "detail": "import 7: the header alice"}),
            ),
            (
                "kv_node::telemetry::events",
                json!({"event": "raft_warning", "detail": "ignored, entry: alice"}),
            ),
            (
                "kv_access::audit",
                json!({"event": "audit", "key_id": "alice", "user": "alice", "detail": "alice"}),
            ),
            (
                "kv_pipeline::sink::batches",
                json!({"id": "alice", "reason": "alice"}),
            ),
            (
                "kv_pipeline::problems",
                json!({"error": "cannot deliver to the sink: alice", "key": "alice"}),
            ),
            ("kube_client", json!({"fields": {"message": "alice"}})),
        ] {
            let mut line = fields;
            (line["level"], line["target"]) = ("WARN".into(), target.into());
            let redacted = log_line(&line.to_string()).expect("a line");
            assert!(!redacted.contains("alice"), "{redacted}");
            assert!(redacted.contains(target), "{redacted}");
        }
    }

    #[test]
    fn keeps_an_ordinary_line_unless_it_is_for_debugging() {
        let mut line = json!({
            "level": "WARN", "target": "kv_operator_core::controller",
            "fields": {"message": "reconcile failed; retrying", "error": "cannot apply: denied"},
            "span": {"cluster": "rides", "generation": 2},
        });
        assert_eq!(log_line(&line.to_string()), Some(line.to_string()));
        line["level"] = "DEBUG".into();
        assert_eq!(log_line(&line.to_string()), None);
    }

    #[test]
    fn keeps_only_known_plain_lines() {
        let panic = "thread 'main' (7) panicked at src/a.rs:1:2:";
        for (line, expected) in [
            (panic, panic),
            ("called `unwrap()` on alice", "<redacted>"),
            (
                "kv-pipeline: the manifest is invalid: alice",
                "kv-pipeline: the manifest is invalid: <redacted>",
            ),
        ] {
            assert_eq!(log_line(&format!("{line}\n")).as_deref(), Some(expected));
        }
    }
}
