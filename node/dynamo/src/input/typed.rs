//! Validates a typed request against its operation's schema, and estimates its memory.
//!
//! ```text
//!   request ─► inspect ─► valid ──────────────────────────────► operation
//!                 └─────► in doubt ─► to_json ─► check ─► DynamoDB's error message
//! ```
//!
//! [`inspect`] visits the members of a request through its `Serialize` implementation, so it needs
//! no code per operation and cannot miss a member. Only [`check`] words errors, so every API
//! reports the same ones.
//!
//! Invariant: the JSON of a request that is accepted here would also pass [`check`].

use std::fmt;

use kv_model::json::{Checked, write_item, write_value};
use serde::ser::{
    self, Impossible, Serialize, SerializeMap, SerializeSeq, SerializeStruct, Serializer,
};
use serde_json::value::RawValue;

use super::check::{check, satisfies, satisfies_length, satisfies_number};
use super::{Attributes, Member, NAME, Pairs, Rule, Shape, Structure, Values};
use crate::error::Error;
use crate::memory;

/// The result of [`inspect`].
#[derive(Clone, Copy, Debug)]
pub struct Inspection {
    /// Whether the request is known to be valid. If not, it needs full validation.
    pub is_valid: bool,
    /// An upper bound of the memory that the operation keeps for the request, in bytes.
    pub bytes: usize,
}

/// Compares `request` with `input`, and estimates its memory.
pub fn inspect(input: &'static Structure, request: &impl Serialize) -> Inspection {
    let mut found = Inspection {
        is_valid: true,
        bytes: memory::REQUEST_BYTES,
    };
    let root = Node::new("", Some(Shape::Structure(input)), &[], &mut found);
    let is_complete = request.serialize(root).is_ok();
    found.is_valid &= is_complete;
    found
}

/// Returns the JSON body of a typed request. An invalid item or value becomes `{}`.
///
/// # Errors
/// [`Error::Internal`] if the request cannot be serialized.
pub fn to_json(request: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(request).map_err(|error| Error::Internal(error.to_string()))
}

/// Checks `request` against `input`.
///
/// # Errors
/// The error of [`check`] for the equivalent body.
pub fn check_typed(input: &'static Structure, request: &impl Serialize) -> Result<(), Error> {
    if inspect(input, request).is_valid {
        Ok(())
    } else {
        check(input, &to_json(request)?)
    }
}

// The schema does not constrain attribute values. `Node` is not a human-readable format, so they
// pass it only their memory estimate, as a `u64`.

impl Serialize for Attributes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Attributes::Json(json) => json.serialize(serializer),
            Attributes::Parsed(item) if serializer.is_human_readable() => {
                Json(item, write_item).serialize(serializer)
            }
            Attributes::Parsed(item) => serializer.serialize_u64(memory::of_item(item) as u64),
        }
    }
}

impl Serialize for Values<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_u64(memory::of_values(self) as u64);
        }
        let all = self.0.iter();
        serializer.collect_map(all.map(|(name, value)| (name, Json(value, write_value))))
    }
}

impl<T: Serialize> Serialize for Pairs<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// An item or a value, with the function that writes its JSON.
struct Json<'v, T>(&'v Checked<T>, fn(&T, &mut Vec<u8>));

impl<T> Serialize for Json<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Json(Checked(value), write) = self;
        let mut json = Vec::new();
        match value {
            Ok(value) => write(value, &mut json),
            Err(_) => json.extend_from_slice(b"{}"),
        }
        let json: &RawValue = serde_json::from_slice(&json).map_err(ser::Error::custom)?;
        json.serialize(serializer)
    }
}

/// A value to compare with its part of the schema.
struct Node<'f> {
    /// The name of the member. Empty for an element.
    name: &'static str,
    /// `None` if the schema has no such value.
    shape: Option<Shape>,
    rules: &'static [Rule],
    /// The number of elements so far.
    count: usize,
    /// A bit mask of the members that are present so far.
    seen: u32,
    found: &'f mut Inspection,
}

/// The outcome of visiting a value: `None` if it is absent, and otherwise its number of elements.
type Visited = Result<Option<usize>, fmt::Error>;

impl<'f> Node<'f> {
    fn new(
        name: &'static str,
        shape: Option<Shape>,
        rules: &'static [Rule],
        found: &'f mut Inspection,
    ) -> Self {
        Node {
            name,
            shape,
            rules,
            count: 0,
            seen: 0,
            found,
        }
    }

    fn child(&mut self, member: Option<&'static Member>) -> Node<'_> {
        match member {
            Some(member) => Node::new(member.name, Some(member.shape), member.rules, self.found),
            None => Node::new("", None, &[], self.found),
        }
    }

    fn finish(self, is_valid: bool, bytes: usize) -> Visited {
        self.found.is_valid &= is_valid;
        self.found.bytes += bytes;
        Ok(Some(self.count))
    }

    fn finish_collection(self, has_shape: bool) -> Visited {
        let is_valid = has_shape && satisfies_length(self.count, self.rules);
        let bytes = memory::ENTRY_BYTES * (1 + self.count);
        self.finish(is_valid, bytes)
    }
}

/// Implements the methods for types that no request contains.
macro_rules! unsupported {
    ($($method:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$result, fmt::Error> {
            Err(fmt::Error)
        }
    )*};
}

impl Serializer for Node<'_> {
    type Ok = Option<usize>;
    type Error = fmt::Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeTuple = Impossible<Self::Ok, fmt::Error>;
    type SerializeTupleStruct = Impossible<Self::Ok, fmt::Error>;
    type SerializeTupleVariant = Impossible<Self::Ok, fmt::Error>;
    type SerializeStructVariant = Impossible<Self::Ok, fmt::Error>;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bool(self, _: bool) -> Visited {
        let is_valid = matches!(self.shape, Some(Shape::Boolean));
        self.finish(is_valid, 0)
    }

    fn serialize_i64(self, value: i64) -> Visited {
        let is_number = matches!(self.shape, Some(Shape::Integer | Shape::Long));
        let is_valid = is_number && satisfies_number(value, self.rules);
        self.finish(is_valid, 0)
    }

    /// Visits a map of attribute values that needs `bytes` of memory.
    fn serialize_u64(self, bytes: u64) -> Visited {
        let is_map = matches!(self.shape, Some(Shape::Map(..)));
        let is_valid = is_map && matches!(self.rules, [] | [Rule::NotNull]);
        self.finish(is_valid, bytes as usize)
    }

    fn serialize_str(self, text: &str) -> Visited {
        let is_valid =
            matches!(self.shape, Some(Shape::String)) && satisfies(self.name, text, self.rules);
        let bytes = memory::of_member(self.name, text);
        self.finish(is_valid, bytes)
    }

    fn serialize_none(self) -> Visited {
        Ok(None)
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Visited {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(self, _: &str, value: &T) -> Visited {
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, fmt::Error> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, fmt::Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, fmt::Error> {
        Ok(self)
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: &T,
    ) -> Visited {
        Err(fmt::Error)
    }

    unsupported! {
        serialize_i8(i8) -> Self::Ok;
        serialize_i16(i16) -> Self::Ok;
        serialize_i32(i32) -> Self::Ok;
        serialize_u8(u8) -> Self::Ok;
        serialize_u16(u16) -> Self::Ok;
        serialize_u32(u32) -> Self::Ok;
        serialize_f32(f32) -> Self::Ok;
        serialize_f64(f64) -> Self::Ok;
        serialize_char(char) -> Self::Ok;
        serialize_bytes(&[u8]) -> Self::Ok;
        serialize_unit() -> Self::Ok;
        serialize_unit_struct(&str) -> Self::Ok;
        serialize_unit_variant(&str, u32, &str) -> Self::Ok;
        serialize_tuple(usize) -> Self::SerializeTuple;
        serialize_tuple_struct(&str, usize) -> Self::SerializeTupleStruct;
        serialize_tuple_variant(&str, u32, &str, usize) -> Self::SerializeTupleVariant;
        serialize_struct_variant(&str, u32, &str, usize) -> Self::SerializeStructVariant;
    }
}

impl SerializeSeq for Node<'_> {
    type Ok = Option<usize>;
    type Error = fmt::Error;

    fn serialize_element<T: ?Sized + Serialize>(&mut self, value: &T) -> fmt::Result {
        let member = match self.shape {
            Some(Shape::List(member)) => Some(member),
            _ => None,
        };
        self.count += 1;
        value.serialize(self.child(member)).map(drop)
    }

    fn end(self) -> Visited {
        let has_shape = matches!(self.shape, Some(Shape::List(_)));
        self.finish_collection(has_shape)
    }
}

impl SerializeMap for Node<'_> {
    type Ok = Option<usize>;
    type Error = fmt::Error;

    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> fmt::Result {
        let is_table = |rule: &Rule| matches!(rule, Rule::TableNameKeys(_));
        let rules = if self.rules.iter().any(is_table) {
            NAME
        } else {
            &[]
        };
        key.serialize(Node::new("", Some(Shape::String), rules, self.found))
            .map(drop)
    }

    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> fmt::Result {
        let member = match self.shape {
            Some(Shape::Map(member, _)) => Some(member),
            _ => None,
        };
        self.count += 1;
        let length = value.serialize(self.child(member))?;
        for rule in self.rules {
            if let Rule::ValueLengths(min, max) = rule {
                self.found.is_valid &= length.is_none_or(|length| (*min..=*max).contains(&length));
            }
        }
        Ok(())
    }

    fn end(self) -> Visited {
        let has_shape = matches!(self.shape, Some(Shape::Map(..)));
        self.finish_collection(has_shape)
    }
}

impl SerializeStruct for Node<'_> {
    type Ok = Option<usize>;
    type Error = fmt::Error;

    fn serialize_field<T: ?Sized + Serialize>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> fmt::Result {
        let members = match self.shape {
            Some(Shape::Structure(structure)) => structure.members,
            _ => &[],
        };
        let order = members.iter().position(|member| member.name == name);
        let visited = value.serialize(self.child(order.map(|order| &members[order])))?;
        if let (Some(order), Some(_)) = (order, visited) {
            self.seen |= 1 << order;
        }
        Ok(())
    }

    fn end(self) -> Visited {
        let is_valid = match self.shape {
            Some(Shape::Structure(structure)) => structure.required & !self.seen == 0,
            _ => false,
        };
        self.finish(is_valid, memory::ENTRY_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{BATCH_GET_ITEM, GET_ITEM, SCAN, TRANSACT_WRITE_ITEMS};
    use crate::requests::{BatchGetItem, GetItem, Scan, TransactWriteItems};

    /// Replaces JSON attributes with parsed ones, as other APIs provide them.
    fn parse(attributes: &mut Attributes<'_>) {
        if let Some(json) = attributes.json() {
            *attributes = Attributes::Parsed(serde_json::from_str(json.get()).unwrap());
        }
    }

    /// Asserts that a request gets the same result as its body, and that a valid one needs no JSON.
    fn assert_same(input: &'static Structure, request: &impl Serialize, body: &str) {
        let expected = check(input, body.as_bytes());
        assert_eq!(inspect(input, request).is_valid, expected.is_ok(), "{body}");
        assert_eq!(check_typed(input, request), expected, "{body}");
    }

    const KEY: &str = r#"{"a":{"S":"x"}}"#;

    #[test]
    fn members_are_checked_like_those_of_a_body() {
        let long = "n".repeat(65_536);
        for members in [
            format!(r#""TableName":"abc","Key":{KEY}"#),
            format!(r#""TableName":"a!","Key":{KEY}"#),
            r#""TableName":"abc""#.to_owned(),
            format!(r#""TableName":"abc","Key":{KEY},"ReturnConsumedCapacity":"x""#),
            format!(
                r##""TableName":"abc","Key":{KEY},"ExpressionAttributeNames":{{"#a":"{long}"}}"##
            ),
        ] {
            let body = format!("{{{members}}}");
            let request: GetItem<'_> = serde_json::from_str(&body).unwrap();
            assert_same(&GET_ITEM, &request, &body);
        }
        for members in [r#""Limit":1"#, r#""Limit":0"#, r#""Segment":1000000"#] {
            let body = format!(r#"{{"TableName":"abc",{members}}}"#);
            let request: Scan<'_> = serde_json::from_str(&body).unwrap();
            assert_same(&SCAN, &request, &body);
        }
    }

    #[test]
    fn collections_are_checked_like_those_of_a_body() {
        for (table, count) in [("abc", 1), ("abc", 0), ("abc", 101), ("a!", 1)] {
            let keys = vec![KEY; count].join(",");
            let body = format!(r#"{{"RequestItems":{{"{table}":{{"Keys":[{keys}]}}}}}}"#);
            let mut request: BatchGetItem<'_> = serde_json::from_str(&body).unwrap();
            request.request_items.0[0].1.keys.iter_mut().for_each(parse);
            assert_same(&BATCH_GET_ITEM, &request, &body);
        }
        for (kind, count) in [("Delete", 1), ("Delete", 0), ("Delete", 101), ("Update", 1)] {
            let write = format!(r#"{{"{kind}":{{"TableName":"abc","Key":{KEY}}}}}"#);
            let body = format!(r#"{{"TransactItems":[{}]}}"#, vec![write; count].join(","));
            let mut request: TransactWriteItems<'_> = serde_json::from_str(&body).unwrap();
            for write in &mut request.transact_items {
                let action = write.delete.as_mut().or(write.update.as_mut()).unwrap();
                action.key.iter_mut().for_each(parse);
            }
            assert_same(&TRANSACT_WRITE_ITEMS, &request, &body);
        }
    }

    #[test]
    fn the_estimate_is_close_to_that_of_the_body() {
        let list = vec![r#"{"M":{"a":{"N":"1"}}}"#; 1000].join(",");
        let text = "x".repeat(100_000);
        let paths = vec!["a"; 1000].join(",");
        for members in [
            format!(r#""Key":{{"a":{{"L":[{list}]}}}}"#),
            format!(r#""Key":{{"a":{{"S":"{text}"}}}}"#),
            format!(r#""Key":{KEY},"ProjectionExpression":"{paths}""#),
        ] {
            let body = format!(r#"{{"TableName":"abc",{members}}}"#);
            let request: GetItem<'_> = serde_json::from_str(&body).unwrap();
            let of_body = memory::estimate(crate::OperationKind::GetItem, body.as_bytes());
            let typed = inspect(&GET_ITEM, &request).bytes;
            assert!(
                (of_body..2 * of_body).contains(&typed),
                "{typed} for {of_body}"
            );
        }
    }
}
