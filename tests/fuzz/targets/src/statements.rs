//! The target for PartiQL. The expressions of the planned requests must pass the expression
//! targets.

use serde::Serialize;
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
    let options = RequestOptions {
        limit: Some(3),
        ..RequestOptions::default()
    };
    let request = match statement {
        Statement::Select(select) => {
            if let Some(request) = plan::get(select, &keys, &options) {
                check_request(&request);
            }
            match plan::read_plan(select, &keys) {
                Ok(ReadPlan::Queries(values)) => {
                    for value in values {
                        check_request(&plan::query(select, &keys, value.as_deref(), &options));
                    }
                    return;
                }
                Ok(ReadPlan::Scan) => return check_request(&plan::scan(select, &options)),
                Err(_) => return,
            }
        }
        Statement::Insert { table, item } => plan::insert(table, item, &keys, &options),
        Statement::Update {
            table,
            changes,
            condition,
            ..
        } => plan::update(table, changes, condition, &keys, &options),
        Statement::Delete {
            table, condition, ..
        } => plan::delete(table, condition, &keys, &options),
    };
    if let Ok(request) = request {
        check_request(&request);
    }
}

fn check_request(request: &impl Serialize) {
    let parsed = serde_json::to_value(request).expect("a request has a JSON form");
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
