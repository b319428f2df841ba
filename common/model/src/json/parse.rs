//! Serde visitors that read DynamoDB JSON and continue after errors.
//!
//! Each grammar rule has a visitor. A visitor returns `None` for `null`, which DynamoDB treats as
//! an absent field, and for invalid input, which it records in [`FirstError`].
//!
//! Values are written directly to their destination. Returning them would copy them in each visitor
//! right after they were stored, which stalls the CPU.

mod fields;

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Error, Scalar, TypeError};
use crate::value::{AttributeValue, DEPTH_MAX, Error as Invalid, Item};
use fields::TagSeed;

const MAP_TYPE: &str =
    "java.util.Map<java.lang.String, com.amazonaws.dynamodb.v20120810.AttributeValue>";
const VALUE_TYPE: &str = "class com.amazonaws.dynamodb.v20120810.AttributeValue";

/// Reads one value.
pub(super) fn value<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Result<AttributeValue, Error>, D::Error> {
    let mut errors = FirstError::default();
    let mut value = AttributeValue::Null;
    let seed = ValueSeed {
        errors: &mut errors,
        level: 1,
        out: &mut value,
    };
    seed.deserialize(deserializer)?;
    Ok(errors.result(value))
}

/// Reads an item or a key, which is a map of values.
pub(super) fn item<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Result<Item, Error>, D::Error> {
    let mut errors = FirstError::default();
    let seed = MapSeed {
        errors: &mut errors,
        level: 1,
    };
    let mut item = Item::new();
    // If a name occurs twice, the last value counts.
    item.extend(seed.deserialize(deserializer)?.into_iter().flatten());
    Ok(errors.result(item))
}

/// The first type mismatch, or else the first invalid value. Boxed because errors are rare.
#[derive(Default)]
pub(super) struct FirstError(Option<Box<Error>>);

impl FirstError {
    #[cold]
    pub(super) fn record(&mut self, error: impl Into<Error>) {
        let error = error.into();
        if let (None, _) | (Some(Error::Validation(_)), Error::Serialization(_)) =
            (self.0.as_deref(), &error)
        {
            self.0 = Some(Box::new(error));
        }
    }

    fn result<T>(self, value: T) -> Result<T, Error> {
        match self.0 {
            Some(error) => Err(*error),
            None => Ok(value),
        }
    }
}

/// An unexpected token.
#[derive(Clone, Copy)]
pub(super) enum Found {
    Scalar(Scalar),
    List,
    Map,
}

/// Generates visitor methods that record a type mismatch, consume the token and return `None`. For
/// `null`, no error is recorded.
macro_rules! reject {
    ($($token:ident),*) => { $(reject!(@$token);)* };
    (@boolean) => {
        fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
            let scalar = if value { $crate::json::Scalar::True } else { $crate::json::Scalar::False };
            self.mismatch($crate::json::parse::Found::Scalar(scalar));
            Ok(None)
        }
    };
    (@number) => {
        fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
            self.mismatch($crate::json::parse::Found::Scalar($crate::json::Scalar::Number));
            Ok(None)
        }
        fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
            self.mismatch($crate::json::parse::Found::Scalar($crate::json::Scalar::Number));
            Ok(None)
        }
        fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
            self.mismatch($crate::json::parse::Found::Scalar($crate::json::Scalar::Decimal));
            Ok(None)
        }
    };
    (@text) => {
        fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
            self.mismatch($crate::json::parse::Found::Scalar($crate::json::Scalar::String));
            Ok(None)
        }
    };
    (@list) => {
        fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            self.mismatch($crate::json::parse::Found::List);
            while list.next_element::<serde::de::IgnoredAny>()?.is_some() {}
            Ok(None)
        }
    };
    (@map) => {
        fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            self.mismatch($crate::json::parse::Found::Map);
            while map.next_entry::<serde::de::IgnoredAny, serde::de::IgnoredAny>()?.is_some() {}
            Ok(None)
        }
    };
    (@null) => {
        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }
    };
}
use reject;

/// Reads an `AttributeValue`, such as `{"S":"…"}`.
pub(super) struct ValueSeed<'p> {
    pub(super) errors: &'p mut FirstError,
    /// The nesting level, which is 1 for a top-level attribute.
    pub(super) level: usize,
    /// Receives the value if the visitor returns `Some`.
    pub(super) out: &'p mut AttributeValue,
}

impl ValueSeed<'_> {
    fn mismatch(self, found: Found) {
        self.errors.record(match found {
            Found::List => TypeError::List(VALUE_TYPE),
            Found::Scalar(_) | Found::Map => TypeError::Value,
        });
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Option<()>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        if self.level > DEPTH_MAX {
            self.errors.record(Invalid::TooDeep);
            deserializer.deserialize_ignored_any(IgnoredAny)?;
            return Ok(None);
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Option<()>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an AttributeValue")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut tags = 0u32;
        while let Some(tag) = map.next_key_seed(TagSeed)? {
            let Some(tag) = tag else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            // An error in the field is recorded first, so it takes precedence over those below.
            if tag.read(&mut map, self.errors, self.level, self.out)? {
                tags |= 1 << tag as u32;
            }
        }
        match tags.count_ones() {
            0 => self.errors.record(Invalid::NoType),
            1 => {}
            _ => self.errors.record(Invalid::ManyTypes),
        }
        Ok((tags != 0).then_some(()))
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        self.errors.record(Invalid::NoType);
        Ok(None)
    }

    reject!(boolean, number, text, list);
}

/// Reads the members of an item, a key or an `M`, in input order.
pub(super) struct MapSeed<'p> {
    pub(super) errors: &'p mut FirstError,
    /// The nesting level of the member values.
    pub(super) level: usize,
}

impl MapSeed<'_> {
    fn mismatch(self, found: Found) {
        self.errors.record(match found {
            Found::List => TypeError::List(MAP_TYPE),
            Found::Scalar(_) | Found::Map => TypeError::Field,
        });
    }
}

impl<'de> DeserializeSeed<'de> for MapSeed<'_> {
    type Value = Option<Vec<(String, AttributeValue)>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for MapSeed<'_> {
    type Value = Option<Vec<(String, AttributeValue)>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of AttributeValues")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(name) = map.next_key::<String>()? {
            let mut value = AttributeValue::Null;
            let seed = ValueSeed {
                errors: &mut *self.errors,
                level: self.level,
                out: &mut value,
            };
            if map.next_value_seed(seed)?.is_some() {
                members.push((name, value));
            }
        }
        Ok(Some(members))
    }

    reject!(boolean, number, text, list, null);
}

/// Reads the elements of an `L`.
pub(super) struct ValueListSeed<'p> {
    pub(super) errors: &'p mut FirstError,
    /// The nesting level of the elements.
    pub(super) level: usize,
}

impl ValueListSeed<'_> {
    fn mismatch(self, found: Found) {
        self.errors.record(fields::not_a_list(found));
    }
}

impl<'de> DeserializeSeed<'de> for ValueListSeed<'_> {
    type Value = Option<Vec<AttributeValue>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueListSeed<'_> {
    type Value = Option<Vec<AttributeValue>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of AttributeValues")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut values = Vec::new();
        loop {
            let mut value = AttributeValue::Null;
            let seed = ValueSeed {
                errors: &mut *self.errors,
                level: self.level,
                out: &mut value,
            };
            match list.next_element_seed(seed)? {
                Some(Some(())) => values.push(value),
                Some(None) => {}
                None => {
                    values.shrink_to_fit();
                    return Ok(Some(values));
                }
            }
        }
    }

    reject!(boolean, number, text, map, null);
}
