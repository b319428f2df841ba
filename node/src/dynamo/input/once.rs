//! Reads a body and holds it against its table in the same pass, where that is simple: so it is with nearly all requests of one item.
//!
//! ```text
//!   member ─► string, boolean: its rules ────────► the request's field
//!          ├► map of values or names ────────────► the request's field, which reads all of it
//!          └► anything else, null, a broken rule ► given up: [`check`](super::check) reads the body anew, and has the words
//! ```
//! Invariant: a body that is read here, and whose values are without a mistake, would pass that check.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, Visitor,
};

use super::check::keeps;
use super::{ATTRIBUTE_VALUE, Member, Rule, Shape, Structure, Text};

/// The request in `body`; nothing if it has to be checked first. Values are left to `T`, which has them as [`Checked`](kv_model::json::Checked) or
/// [`Values`](super::Values): if one of them is wrong, the body has to be checked after all, for another mistake may come before it.
pub fn read_once<'b, T: Deserialize<'b>>(input: &'static Structure, body: &'b [u8]) -> Option<T> {
    // All at once: far less work than string by string.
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

fn given_up<E: Error>() -> E {
    E::custom("to be checked first")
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
            lacking: self.input.needed,
            order: 0,
        }))
    }
}

/// The members of a body on their way into a request.
struct Members<A> {
    map: A,
    all: &'static [Member],
    /// Of the whole body.
    bytes: usize,
    /// A bit for each of `all` that must yet come.
    lacking: u32,
    /// Whose value comes next.
    order: usize,
}

impl<A> Members<A> {
    /// Whether an element of a map that can be read at all is right.
    fn is_free(&self, element: &Member) -> bool {
        let is_kept =
            |rule: &Rule| matches!(rule.told().0, Rule::MaxLength(max) if *max >= self.bytes);
        match element.shape {
            Shape::Structure(structure) => std::ptr::eq(structure, &ATTRIBUTE_VALUE),
            Shape::String => element.rules.iter().all(is_kept),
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
            return match self.lacking {
                0 => Ok(None),
                _ => Err(given_up()),
            };
        };
        let order = self.all.iter().position(|member| member.name == name);
        self.order = order.ok_or_else(given_up::<A::Error>)?;
        self.lacking &= !(1 << self.order);
        seed.deserialize(BorrowedStrDeserializer::new(name))
            .map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        let Member { shape, rules, .. } = self.all[self.order];
        match shape {
            Shape::String => match self.map.next_value::<Text<'de>>()?.0 {
                text if !rules.is_empty() && !keeps(&text, rules) => Err(given_up()),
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
                if matches!(rules, [] | [Rule::NotNull]) && self.is_free(element) =>
            {
                self.map.next_value_seed(NotNull(seed))
            }
            _ => Err(given_up()),
        }
    }
}

/// Reads a value that is not null.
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

/// A value that is there. It can be neither skipped nor kept as text: nobody would have looked at it then.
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
        Err(given_up())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: V,
    ) -> Result<V::Value, D::Error> {
        Err(given_up())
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

    /// The request, if nothing in it asks for a check.
    fn read<'b>(input: &'static Structure, body: &'b str) -> Option<Request<'b>> {
        let request: Request<'_> = read_once(input, body.as_bytes())?;
        let values = request.expression_attribute_values.iter();
        let is_right = request.key.iter().all(|key| key.0.is_ok())
            && values.flat_map(|all| &all.0).all(|(_, one)| one.0.is_ok());
        is_right.then_some(request)
    }

    const LEAST: [&str; 2] = [r#""TableName":"abc""#, r#""Key":{"a":{"S":"b"}}"#];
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
    fn what_clients_send_is_read_once() {
        for member in PLAIN {
            let body = body(&[LEAST[0], member, LEAST[1]]);
            assert!(read(&UPDATE_ITEM, &body).is_some(), "{body}");
        }
        let body = body(&[LEAST[0], LEAST[1], r#""ConsistentRead":true"#]);
        assert!(read(&GET_ITEM, &body).is_some());
        assert!(read(&GET_ITEM, &format!("{body}}}")).is_none());
    }

    #[test]
    fn a_name_that_may_be_too_long_is_checked() {
        let name = "a".repeat(65_536);
        let names = format!(r##""ExpressionAttributeNames":{{"#a":"{name}"}}"##);
        assert!(read(&UPDATE_ITEM, &body(&[LEAST[0], LEAST[1], &names])).is_none());
    }

    #[test]
    fn values_that_nobody_would_look_at_are_checked() {
        #[derive(Deserialize)]
        struct Skips {}
        #[derive(Deserialize)]
        struct Keeps<'a> {
            #[serde(rename = "TableName")]
            _name: &'a str,
            #[serde(rename = "Key", borrow)]
            _key: &'a serde_json::value::RawValue,
        }
        let body = body(&LEAST);
        assert!(read_once::<Skips>(&GET_ITEM, body.as_bytes()).is_none());
        assert!(read_once::<Keeps<'_>>(&GET_ITEM, body.as_bytes()).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn what_is_read_once_passes_the_check_and_is_the_same(
            least in prop::sample::subsequence(&LEAST[..], 1..=2),
            more in prop::collection::vec(prop::sample::select([PLAIN, OTHER].concat()), 0..3),
        ) {
            let body = body(&[least, more].concat());
            for input in [&UPDATE_ITEM, &GET_ITEM] {
                if let Some(request) = read(input, &body) {
                    prop_assert_eq!(check(input, body.as_bytes()), Ok(()), "{}", &body);
                    prop_assert_eq!(request, serde_json::from_str(&body).unwrap());
                }
            }
        }
    }
}
