//! The fast path, which parses and validates a simple body in one pass. Nearly all single-item
//! requests qualify.
//!
//! ```text
//!   member ─► string or boolean: check its rules ─► the request's field
//!          ├► map of values or names ─────────────► the request's field, which parses all of it
//!          └► anything else, null, or a violation ► fall back to `check`, which reports the error
//! ```
//!
//! Measured with Callgrind, this saves 3,800 instructions of a `GetItem` (5.5% of the request), and
//! 7,600 of a `PutItem` of 1 KB (4.1%).
//!
//! Invariant: a body that is accepted here, and whose attribute values are valid, would also pass
//! [`check`](super::check()).

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, Visitor,
};

use super::check::satisfies;
use super::{ATTRIBUTE_VALUE, Member, Rule, Shape, Structure, Text};

/// Parses `body`, or returns `None` if it needs full validation.
///
/// Attribute values are left to `T`, which holds them as [`Checked`](kv_model::json::Checked) or
/// [`Values`](super::Values). If one of them is invalid, the caller must still run full validation,
/// because another error may take precedence.
pub fn read_once<'b, T: Deserialize<'b>>(input: &'static Structure, body: &'b [u8]) -> Option<T> {
    // Validating UTF-8 once is much faster than doing it for each string.
    let text = std::str::from_utf8(body).ok()?;
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let visitor = Body {
        input,
        bytes: body.len(),
        request: PhantomData,
    };
    let request = deserializer.deserialize_map(visitor).ok()?;
    deserializer.end().ok()?;
    Some(request)
}

fn fallback<E: Error>() -> E {
    E::custom("needs full validation")
}

struct Body<T> {
    input: &'static Structure,
    bytes: usize,
    request: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Body<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a request")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(Members {
            map,
            all: self.input.members,
            bytes: self.bytes,
            missing: self.input.required,
            order: 0,
        }))
    }
}

/// Validates the members of a body while they are deserialized into a request.
struct Members<A> {
    map: A,
    all: &'static [Member],
    /// The size of the whole body.
    bytes: usize,
    /// A bit mask of the required members that have not been seen yet.
    missing: u32,
    /// The index of the member whose value comes next.
    order: usize,
}

impl<A> Members<A> {
    /// Returns whether every map element that parses is also valid.
    fn is_always_valid(&self, element: &Member) -> bool {
        let is_satisfied =
            |rule: &Rule| matches!(rule.with_form().0, Rule::MaxLength(max) if *max >= self.bytes);
        match element.shape {
            Shape::Structure(structure) => std::ptr::eq(structure, &ATTRIBUTE_VALUE),
            Shape::String => element.rules.iter().all(is_satisfied),
            _ => false,
        }
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Members<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Some(name) = self.map.next_key::<&'de str>()? else {
            return match self.missing {
                0 => Ok(None),
                _ => Err(fallback()),
            };
        };
        let order = self.all.iter().position(|member| member.name == name);
        self.order = order.ok_or_else(fallback::<A::Error>)?;
        self.missing &= !(1 << self.order);
        seed.deserialize(BorrowedStrDeserializer::new(name))
            .map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        let Member { name, shape, rules } = self.all[self.order];
        match shape {
            Shape::String => match self.map.next_value::<Text<'de>>()?.0 {
                text if !rules.is_empty() && !satisfies(name, &text, rules) => Err(fallback()),
                Cow::Borrowed(text) => {
                    seed.deserialize(Present(BorrowedStrDeserializer::new(text)))
                }
                Cow::Owned(text) => seed.deserialize(Present(text.into_deserializer())),
            },
            Shape::Boolean => {
                let flag: bool = self.map.next_value()?;
                seed.deserialize(Present(flag.into_deserializer()))
            }
            Shape::Map(element, _)
                if matches!(rules, [] | [Rule::NotNull]) && self.is_always_valid(element) =>
            {
                self.map.next_value_seed(NotNull(seed))
            }
            _ => Err(fallback()),
        }
    }
}

/// Deserializes a value, and fails on null.
struct NotNull<S>(S);

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for NotNull<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for NotNull<S> {
    type Value = S::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Present(deserializer))
    }
}

/// A non-null value. It cannot be skipped or kept as raw JSON, because it would then not be
/// validated.
struct Present<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Present<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_some(self)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, D::Error> {
        Err(fallback())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: V,
    ) -> Result<V::Value, D::Error> {
        Err(fallback())
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct
        enum identifier
    }
}

#[cfg(test)]
mod tests {
    use kv_model::json::Checked;
    use kv_model::value::Item;
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::super::{Bool, GET_ITEM, Names, UPDATE_ITEM, Values, check};
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Request<'a> {
        #[serde(borrow)]
        table_name: Option<Text<'a>>,
        key: Option<Checked<Item>>,
        consistent_read: Option<Bool>,
        #[serde(borrow)]
        return_values: Option<Text<'a>>,
        expression_attribute_names: Option<Names>,
        #[serde(borrow)]
        expression_attribute_values: Option<Values<'a>>,
    }

    /// Returns the request, unless it needs full validation.
    fn read<'b>(input: &'static Structure, body: &'b str) -> Option<Request<'b>> {
        let request: Request<'_> = read_once(input, body.as_bytes())?;
        let values = request.expression_attribute_values.iter();
        let is_valid = request.key.iter().all(|key| key.0.is_ok())
            && values.flat_map(|all| &all.0).all(|(_, one)| one.0.is_ok());
        is_valid.then_some(request)
    }

    const MINIMAL: [&str; 2] = [r#""TableName":"abc""#, r#""Key":{"a":{"S":"b"}}"#];
    const PLAIN: &[&str] = &[
        r#""ReturnValues":"ALL_NEW""#,
        r#""ReturnValues" : "ALL_\u004fLD""#,
        r##""ExpressionAttributeNames":{"#a":"b","#c":null}"##,
        r#""ExpressionAttributeValues":{":b":{"L":[{"BOOL":"yes"}]},":a":{"N":"x"},":a":{"B":"YQ=="}}"#,
    ];
    const OTHER: &[&str] = &[
        r#""TableName":"ab""#,
        r#""TableName":"""#,
        r#""TableName":null"#,
        r#""TableName":"arn:aws:dynamodb:r:1:table/abc/index/i""#,
        r#""Key":null"#,
        r#""Key":[]"#,
        r#""Key":{"a":{"S":1}}"#,
        r#""ConsistentRead":true"#,
        r#""ConsistentRead":"perhaps""#,
        r#""ReturnValues":"ALL""#,
        r#""ReturnValues":7"#,
        r#""ReturnConsumedCapacity":"SOME""#,
        r#""Expected":{"a":{"ComparisonOperator":"IS"}}"#,
        r#""AttributesToGet":[]"#,
        r##""ExpressionAttributeNames":{"#a":1}"##,
        r#""ExpressionAttributeValues":{":a":{"B":"YQ"},":a":{"N":"1"}}"#,
        r#""ExpressionAttributeValues":{":a":{"SS":[true]}}"#,
        r#""Other":1"#,
    ];

    fn body(members: &[&str]) -> String {
        format!("{{{}}}", members.join(","))
    }

    #[test]
    fn typical_requests_take_fast_path() {
        for member in PLAIN {
            let body = body(&[MINIMAL[0], member, MINIMAL[1]]);
            assert!(read(&UPDATE_ITEM, &body).is_some(), "{body}");
        }
        let body = body(&[MINIMAL[0], MINIMAL[1], r#""ConsistentRead":true"#]);
        assert!(read(&GET_ITEM, &body).is_some());
        assert!(read(&GET_ITEM, &format!("{body}}}")).is_none());
    }

    #[test]
    fn possibly_oversized_name_falls_back() {
        let name = "a".repeat(65_536);
        let names = format!(r##""ExpressionAttributeNames":{{"#a":"{name}"}}"##);
        assert!(read(&UPDATE_ITEM, &body(&[MINIMAL[0], MINIMAL[1], &names])).is_none());
    }

    #[test]
    fn skipped_or_raw_values_fall_back() {
        #[derive(Deserialize)]
        struct Skips {}
        #[derive(Deserialize)]
        struct Keeps<'a> {
            #[serde(rename = "TableName")]
            _name: &'a str,
            #[serde(rename = "Key", borrow)]
            _key: &'a serde_json::value::RawValue,
        }
        let body = body(&MINIMAL);
        assert!(read_once::<Skips>(&GET_ITEM, body.as_bytes()).is_none());
        assert!(read_once::<Keeps<'_>>(&GET_ITEM, body.as_bytes()).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn fast_path_agrees_with_full_validation(
            minimal in prop::sample::subsequence(&MINIMAL[..], 1..=2),
            more in prop::collection::vec(prop::sample::select([PLAIN, OTHER].concat()), 0..3),
        ) {
            let body = body(&[minimal, more].concat());
            for input in [&UPDATE_ITEM, &GET_ITEM] {
                if let Some(request) = read(input, &body) {
                    prop_assert_eq!(check(input, body.as_bytes()), Ok(()), "{}", &body);
                    prop_assert_eq!(request, serde_json::from_str(&body).unwrap());
                }
            }
        }
    }
}
