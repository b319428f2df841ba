//! The target for PartiQL. The planned requests must be valid JSON, and their expressions must pass
//! the expression targets.

use serde_json::Value;

use kv_dynamo::partiql::plan::{self, Keys, ReadPlan, RequestOptions};
use kv_dynamo::partiql::{Statement, parse};

/// The maximum statement length that request validation accepts, in characters.
const STATEMENT_LEN_MAX: usize = 8192;

pub fn statement(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if text.chars().count() > STATEMENT_LEN_MAX {
        return;
    }
    let all = ["{\"N\":\"7\"}", "{\"S\":\"x\"}", "{\"SS\":[\"a\"]}"];
    for count in 0..=all.len() {
        if let Ok(statement) = parse(text, &all[..count]) {
            check_plan(&statement);
        }
    }
}

fn check_plan(statement: &Statement) {
    let keys = Keys {
        hash: vec!["pk".into()],
        range: vec!["sk".into()],
    };
    let wish = RequestOptions {
        limit: Some(3),
        ..RequestOptions::default()
    };
    let body = match statement {
        Statement::Select(select) => {
            if let Some(body) = plan::get(select, &keys, &wish) {
                check_request(&body);
            }
            match plan::read_plan(select, &keys) {
                Ok(ReadPlan::Queries(values)) => {
                    for value in values {
                        check_request(&plan::query(select, &keys, value.as_deref(), &wish));
                    }
                    return;
                }
                Ok(ReadPlan::Scan) => Ok(plan::scan(select, &wish)),
                Err(_) => return,
            }
        }
        Statement::Insert { table, item } => plan::insert(table, item, &keys, &wish),
        Statement::Update {
            table,
            changes,
            condition,
            returning,
        } => plan::update(table, changes, condition, *returning, &keys, &wish),
        Statement::Delete {
            table,
            condition,
            returning,
        } => plan::delete(table, condition, *returning, &keys, &wish),
    };
    if let Ok(body) = body {
        check_request(&body);
    }
}

fn check_request(body: &str) {
    let parsed: Result<Value, _> = serde_json::from_str(body);
    let parsed = parsed.unwrap_or_else(|error| panic!("{body}: {error}"));
    for (member, run) in [
        (
            "ConditionExpression",
            crate::expressions::condition as fn(&[u8]),
        ),
        ("FilterExpression", crate::expressions::condition),
        ("KeyConditionExpression", crate::expressions::key_condition),
        ("UpdateExpression", crate::expressions::update),
    ] {
        if let Some(text) = parsed.get(member).and_then(Value::as_str) {
            run(text.as_bytes());
        }
    }
}
