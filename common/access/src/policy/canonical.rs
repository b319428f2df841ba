//! DynamoDB's canonical form of a policy: no whitespace, members in a fixed order, and
//! single-element lists replaced by their element (ack-api-quirks, DDB-TABLE-208 and DDB-TABLE-351
//! to -355).

use serde_json::{Map, Value};

use super::document::is_account;

/// The default version of a policy.
const VERSION: &str = "2008-10-17";
/// The members of a statement, in canonical order.
const STATEMENT_MEMBERS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];

/// Returns the form in which a policy is stored. Two policies are the same if these forms are
/// equal. A missing version is not filled in, because DynamoDB distinguishes such a policy from one
/// with the version of 2008 (DDB-TABLE-354).
pub fn canonical(document: &str) -> String {
    normalize(document, None)
}

/// Returns the form that is returned to clients, which always has a version.
pub fn shown(document: &str) -> String {
    normalize(document, Some(VERSION))
}

/// Normalizes a document. Text that is not a JSON object is returned unchanged.
fn normalize(document: &str, version: Option<&str>) -> String {
    let Ok(Value::Object(mut members)) = serde_json::from_str(document) else {
        return document.to_owned();
    };
    if let Some(version) = version {
        members.entry("Version").or_insert_with(|| version.into());
    }
    let statements = match members.remove("Statement") {
        Some(Value::Array(all)) => all,
        one => one.into_iter().collect(),
    };
    let statements: Vec<String> = statements.into_iter().map(statement).collect();
    let mut parts = in_order(&members, &["Version", "Id"]);
    parts.push(format!("\"Statement\":[{}]", statements.join(",")));
    format!("{{{}}}", parts.join(","))
}

fn statement(value: Value) -> String {
    let mut members = match value {
        Value::Object(members) => members,
        other => return other.to_string(),
    };
    for (name, value) in &mut members {
        match name.as_str() {
            "Effect" => {
                let allows = value
                    .as_str()
                    .is_some_and(|effect| effect.eq_ignore_ascii_case("Allow"));
                *value = Value::from(if allows { "Allow" } else { "Deny" });
            }
            "Principal" | "NotPrincipal" => values_of(value).for_each(normalize_principals),
            "Condition" => values_of(value).flat_map(values_of).for_each(unwrap_single),
            _ => unwrap_single(value),
        }
    }
    format!("{{{}}}", in_order(&members, &STATEMENT_MEMBERS).join(","))
}

/// Serializes the members that are present, in the given order.
fn in_order(members: &Map<String, Value>, order: &[&str]) -> Vec<String> {
    let present = order.iter().filter_map(|name| {
        let value = members.get(*name)?;
        Some(format!("\"{name}\":{value}"))
    });
    present.collect()
}

/// Iterates over the values of an object. Yields nothing for other JSON types.
fn values_of(value: &mut Value) -> impl Iterator<Item = &mut Value> {
    value.as_object_mut().into_iter().flat_map(Map::values_mut)
}

/// Replaces account IDs with their root ARNs, and removes duplicates. Only principals are
/// deduplicated (DDB-TABLE-352, -353).
fn normalize_principals(principals: &mut Value) {
    let sent = match principals.take() {
        Value::Array(all) => all,
        one => vec![one],
    };
    let mut all = Vec::with_capacity(sent.len());
    for one in sent {
        let one = match one {
            Value::String(id) if is_account(&id) => Value::from(format!("arn:aws:iam::{id}:root")),
            other => other,
        };
        if !all.contains(&one) {
            all.push(one);
        }
    }
    *principals = Value::Array(all);
    unwrap_single(principals);
}

/// Replaces a single-element list with its element.
fn unwrap_single(value: &mut Value) {
    if let Value::Array(all) = value
        && all.len() == 1
        && let Some(one) = all.pop()
    {
        *value = one;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANONICAL: &str = r#"{"Version":"2012-10-17","Id":"x","Statement":[{"Sid":"one","Effect":"Allow","Principal":{"AWS":"arn:aws:iam::111111111111:root"},"Action":"dynamodb:GetItem","Resource":"*","Condition":{"StringEquals":{"aws:PrincipalAccount":"1"}}}]}"#;

    #[test]
    fn equivalent_policies_have_same_canonical_form() {
        for same in [
            CANONICAL,
            r#"{
                "Statement": {
                    "Condition": {"StringEquals": {"aws:PrincipalAccount": ["1"]}},
                    "Resource": ["*"],
                    "Action": ["dynamodb:GetItem"],
                    "Principal": {"AWS": ["111111111111", "arn:aws:iam::111111111111:root"]},
                    "Effect": "allow",
                    "Sid": "\u006fne"
                },
                "Id": "x",
                "Version": "2012-10-17"
            }"#,
        ] {
            assert_eq!(canonical(same), CANONICAL);
            assert_eq!(shown(same), CANONICAL);
        }
    }

    #[test]
    fn longer_lists_keep_order_and_duplicates() {
        let text = r#"{"Version":"2008-10-17","Statement":[{"Effect":"Deny","NotPrincipal":{"AWS":["arn:aws:iam::222222222222:root","arn:aws:iam::111111111111:user/x"]},"NotAction":["dynamodb:query","dynamodb:GetItem","dynamodb:GetItem"],"NotResource":["b","a"]},{"Effect":"Deny","Principal":"*","Action":"*","Resource":"*"}]}"#;
        assert_eq!(canonical(text), text);
    }

    #[test]
    fn default_version_is_returned_but_not_stored() {
        let sent = r#"{"Statement":[{"Effect":"Deny"}]}"#;
        assert_eq!(canonical(sent), sent);
        assert_eq!(
            shown(sent),
            r#"{"Version":"2008-10-17","Statement":[{"Effect":"Deny"}]}"#
        );
    }
}
