//! Types for request members that borrow from the body and are as lenient as DynamoDB.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use kv_model::json::{self, Checked};
use kv_model::value::{AttributeValue, Item};
use serde::Serialize;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::value::RawValue;

/// A string that borrows from the body unless it contains escapes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Text<'a>(pub Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<String> for Text<'_> {
    fn from(text: String) -> Self {
        Text(Cow::Owned(text))
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Self {
        Text(Cow::Borrowed(text))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor;

        impl<'de> Visitor<'de> for TextVisitor {
            type Value = Text<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Text<'de>, E> {
                Ok(Text(Cow::Borrowed(value)))
            }

            fn visit_str<E>(self, value: &str) -> Result<Text<'de>, E> {
                Ok(Text(Cow::Owned(value.to_owned())))
            }

            fn visit_string<E>(self, value: String) -> Result<Text<'de>, E> {
                Ok(Text(Cow::Owned(value)))
            }
        }

        deserializer.deserialize_str(TextVisitor)
    }
}

/// An item or a key. An invalid value is reported when the operation reaches it, because other
/// errors may take precedence.
#[derive(Debug)]
pub enum Attributes<'a> {
    /// DynamoDB JSON, as it was sent.
    Json(&'a RawValue),
    Parsed(Checked<Item>),
}

impl Attributes<'_> {
    /// Deserializes the attributes together with their request, which saves a pass over them.
    pub(crate) fn parse_now<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Ok(Some(Attributes::Parsed(Checked::deserialize(
            deserializer,
        )?)))
    }

    /// Returns the JSON, if the attributes are held in that form.
    pub(crate) fn json(&self) -> Option<&RawValue> {
        match self {
            Attributes::Json(json) => Some(json),
            Attributes::Parsed(_) => None,
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Attributes<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer).map(Attributes::Json)
    }
}

/// A JSON object as a list of pairs, in document order.
#[derive(Debug)]
pub struct Pairs<'a, T>(pub Vec<(Text<'a>, T)>);

impl<T> Default for Pairs<'_, T> {
    fn default() -> Self {
        Pairs(Vec::new())
    }
}

impl<'de: 'a, 'a, T: Deserialize<'de>> Deserialize<'de> for Pairs<'a, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PairsVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for PairsVisitor<T> {
            type Value = Vec<(Text<'de>, T)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry()? {
                    pairs.push(pair);
                }
                Ok(pairs)
            }
        }

        let pairs = deserializer.deserialize_map(PairsVisitor(PhantomData))?;
        Ok(Pairs(pairs))
    }
}

/// `ExpressionAttributeNames`: attribute names by placeholder. Null entries are omitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Names(pub BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Names {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NamesVisitor;

        impl<'de> Visitor<'de> for NamesVisitor {
            type Value = Names;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of names")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Names, A::Error> {
                let mut names = BTreeMap::new();
                while let Some((placeholder, name)) = map.next_entry::<String, Option<String>>()? {
                    match name {
                        Some(name) => names.insert(placeholder, name),
                        None => names.remove(&placeholder),
                    };
                }
                Ok(Names(names))
            }
        }

        deserializer.deserialize_map(NamesVisitor)
    }
}

/// `ExpressionAttributeValues`, sorted by placeholder, each with its value or its error. For a
/// duplicate placeholder the last entry wins, unless an earlier one has a serialization error.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Values<'a>(pub Vec<(Text<'a>, Checked<AttributeValue>)>);

/// The placeholders must be distinct.
impl FromIterator<(String, Checked<AttributeValue>)> for Values<'_> {
    fn from_iter<I: IntoIterator<Item = (String, Checked<AttributeValue>)>>(all: I) -> Self {
        let all = all
            .into_iter()
            .map(|(name, value)| (Text::from(name), value));
        let mut values: Vec<_> = all.collect();
        values.sort_by(|(one, _), (other, _)| one.cmp(other));
        Values(values)
    }
}

/// Most requests have at most this many values.
const TYPICAL_VALUE_COUNT: usize = 8;

impl<'de: 'a, 'a> Deserialize<'de> for Values<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ValuesVisitor;

        impl<'de> Visitor<'de> for ValuesVisitor {
            type Value = Values<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Values<'de>, A::Error> {
                let mut values: Vec<(Text<'de>, Checked<_>)> =
                    Vec::with_capacity(TYPICAL_VALUE_COUNT);
                while let Some(entry) = map.next_entry()? {
                    values.push(entry);
                }
                values.sort_by(|(one, _), (other, _)| one.bytes().cmp(other.bytes()));
                values.dedup_by(|(placeholder, later), (before, kept)| {
                    let is_duplicate = placeholder == before;
                    if is_duplicate && !matches!(kept.0, Err(json::Error::Serialization(_))) {
                        std::mem::swap(later, kept);
                    }
                    is_duplicate
                });
                Ok(Values(values))
            }
        }

        deserializer.deserialize_map(ValuesVisitor)
    }
}

/// A boolean, or a string that DynamoDB accepts as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Bool(pub bool);

/// Parses a string where a boolean is expected.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    let any = |words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match () {
        () if any(["true", "1", "yes"]) => Some(true),
        () if any(["false", "0", "no"]) => Some(false),
        () => None,
    }
}

impl<'de> Deserialize<'de> for Bool {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BoolVisitor;

        impl Visitor<'_> for BoolVisitor {
            type Value = Bool;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a boolean")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Bool, E> {
                Ok(Bool(value))
            }

            fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<Bool, E> {
                parse_bool(value)
                    .map(Bool)
                    .ok_or_else(|| E::custom("not a boolean"))
            }
        }

        deserializer.deserialize_any(BoolVisitor)
    }
}

/// An integer. A fractional part is truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Int(pub i64);

impl<'de> Deserialize<'de> for Int {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = serde_json::Number::deserialize(deserializer)?;
        number
            .as_i64()
            .or_else(|| number.as_f64().map(truncate))
            .map(Int)
            .ok_or_else(|| D::Error::custom("not a number"))
    }
}

/// Rounds toward zero, and saturates at the limits of `i64`.
pub(super) fn truncate(number: f64) -> i64 {
    number as i64
}
