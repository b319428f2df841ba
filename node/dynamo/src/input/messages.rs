//! DynamoDB's error messages for input that does not match the schema, and the rendering of values
//! in them.

use serde_json::Value;

use super::Shape;
use crate::error::shortened;

/// The message for a value that should be a collection nested in another collection.
pub const CAST: &str = "class sun.reflect.generics.reflectiveObjects.ParameterizedTypeImpl cannot be cast to class java.lang.Class (sun.reflect.generics.reflectiveObjects.ParameterizedTypeImpl and java.lang.Class are in module java.base of loader 'bootstrap')";
pub const UNEXPECTED_STRUCTURE: &str = "Start of structure or map found where not expected";
pub const UNEXPECTED_FIELD: &str = "Unexpected field type";
pub const UNEXPECTED_VALUE: &str = "Unexpected value type in payload";
pub const UNEXPECTED_TOKEN: &str = "Unexpected token received from parser";
pub const NOT_BASE64: &str = "only base-64-encoded strings are convertible to bytes";
pub const BAD_BASE64: &str = "Invalid last non-pad Base64 character dectected";
pub const NULL: &str = "Member must not be null";
pub const PATTERN: &str = "[a-zA-Z0-9_.-]+";
pub const KEYS: &str = "Map keys must satisfy constraint: [Member must have length less than or equal to 255, Member must have length greater than or equal to 3, Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+]";

/// The maximum size of a rendered value in bytes. Clients can send up to 16 MiB.
const RENDERED_MAX: usize = 2048;

/// Renders a value as DynamoDB does in constraint violations: as Java prints it, with structures
/// named. Recorded by paritysuite/dynamodb-conformance
/// (`error-messages/{createTable,batchWriteItem}`) and by moto's tests against DynamoDB.
pub fn render(value: Option<&Value>, shape: Shape) -> String {
    match value {
        None | Some(Value::Null) => "null".into(),
        Some(value) => {
            let mut out = String::from("'");
            render_into(value, Some(shape), &mut out);
            out.push('\'');
            out
        }
    }
}

/// Renders a value as compact JSON.
pub fn render_json(value: Option<&Value>) -> String {
    let Some(value) = value else {
        return "null".into();
    };
    let mut text = value.to_string();
    if text.len() > RENDERED_MAX {
        let mut end = RENDERED_MAX;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str("...");
    }
    format!("'{text}'")
}

/// Returns a member's Java field name, which starts with a lowercase letter.
pub fn java_name(name: &str) -> String {
    let (first, rest) = name.split_at(1);
    format!("{}{rest}", first.to_ascii_lowercase())
}

fn render_into(value: &Value, shape: Option<Shape>, out: &mut String) {
    match (value, shape) {
        (Value::Null, _) => out.push_str("null"),
        (Value::String(text), _) => out.push_str(&shortened(text, 2 * RENDERED_MAX)),
        (Value::Bool(_) | Value::Number(_), _) => out.push_str(&value.to_string()),
        (Value::Array(elements), shape) => {
            let inner = match shape {
                Some(Shape::List(member)) => Some(member.shape),
                _ => None,
            };
            out.push('[');
            render_all_into(elements.iter().map(|element| (None, element, inner)), out);
            out.push(']');
        }
        (Value::Object(sent), Some(Shape::Structure(structure))) => {
            let members = structure.members.iter().filter_map(|member| {
                let value = sent.get(member.name).filter(|value| !value.is_null())?;
                Some((Some(java_name(member.name)), value, Some(member.shape)))
            });
            out.push_str(structure.name);
            out.push('(');
            render_all_into(members, out);
            out.push(')');
        }
        (Value::Object(members), shape) => {
            let inner = match shape {
                Some(Shape::Map(member, _)) => Some(member.shape),
                _ => None,
            };
            let members = members.iter();
            let members = members.map(|(name, member)| (Some(name.clone()), member, inner));
            out.push('{');
            render_all_into(members, out);
            out.push('}');
        }
    }
}

/// Renders comma-separated values until the size limit is reached.
fn render_all_into<'v>(
    values: impl Iterator<Item = (Option<String>, &'v Value, Option<Shape>)>,
    out: &mut String,
) {
    for (i, (name, value, shape)) in values.enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        if out.len() > RENDERED_MAX {
            out.push_str("...");
            break;
        }
        if let Some(name) = name {
            out.push_str(&shortened(&name, 2 * RENDERED_MAX));
            out.push('=');
        }
        render_into(value, shape, out);
    }
}
