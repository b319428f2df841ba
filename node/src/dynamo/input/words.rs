//! The service's words for input that is not of the operation's shape.

use serde_json::Value;

use super::Shape;
use crate::dynamo::error::shortened;

/// What the service says where a parameterized collection, itself an element of a collection, is something else.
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

/// Longest rendering of a value in a message, bytes, for what clients send can be 16 MiB.
const RENDERED_MAX: usize = 2048;

/// A value as the service shows it in violations of constraints: as Java prints it, structures by name (recorded by
/// paritysuite/dynamodb-conformance, `error-messages/{createTable,batchWriteItem}`, and by moto's tests against the service).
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

/// A value as JSON without blanks.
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

/// The name of a member as Java has it.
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
            all_into(elements.iter().map(|element| (None, element, inner)), out);
            out.push(']');
        }
        (Value::Object(sent), Some(Shape::Structure(structure))) => {
            let members = structure.members.iter().filter_map(|member| {
                let value = sent.get(member.name).filter(|value| !value.is_null())?;
                Some((Some(java_name(member.name)), value, Some(member.shape)))
            });
            out.push_str(structure.name);
            out.push('(');
            all_into(members, out);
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
            all_into(members, out);
            out.push('}');
        }
    }
}

/// Shows values side by side, as far as there is room.
fn all_into<'v>(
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
