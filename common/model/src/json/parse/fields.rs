//! Visitors for the fields of an `AttributeValue`, one per type.

use std::fmt;
use std::marker::PhantomData;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::{FirstError, Found, MapSeed, ValueListSeed, reject};
use crate::json::{Error, Scalar, TypeError};
use crate::number::Number;
use crate::value::{AttributeValue, Error as Invalid};

/// A type tag, such as `S` or `BOOL`.
#[derive(Clone, Copy)]
pub(super) enum Tag {
    S,
    N,
    B,
    Bool,
    Null,
    M,
    L,
    Ss,
    Ns,
    Bs,
}

/// Reads a type tag. Returns `None` for an unknown field, which DynamoDB ignores.
pub(super) struct TagSeed;

impl<'de> DeserializeSeed<'de> for TagSeed {
    type Value = Option<Tag>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for TagSeed {
    type Value = Option<Tag>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a type name")
    }

    #[inline(always)]
    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(Some(match name {
            "S" => Tag::S,
            "N" => Tag::N,
            "B" => Tag::B,
            "BOOL" => Tag::Bool,
            "NULL" => Tag::Null,
            "M" => Tag::M,
            "L" => Tag::L,
            "SS" => Tag::Ss,
            "NS" => Tag::Ns,
            "BS" => Tag::Bs,
            _ => return Ok(None),
        }))
    }
}

impl Tag {
    /// Reads the value of this field into `out`. Returns whether it was valid and not null.
    pub(super) fn read<'de, A: MapAccess<'de>>(
        self,
        map: &mut A,
        errors: &mut FirstError,
        level: usize,
        out: &mut AttributeValue,
    ) -> Result<bool, A::Error> {
        let level = level + 1;
        let value = match self {
            Self::S => return text(map, errors, |text| *out = AttributeValue::S(text)),
            Self::N => return text(map, errors, |number| *out = AttributeValue::N(number)),
            Self::B => return text(map, errors, |bytes| *out = AttributeValue::B(bytes)),
            Self::Bool => map
                .next_value_seed(BoolSeed { errors })?
                .map(AttributeValue::Bool),
            Self::Null => match map.next_value_seed(BoolSeed {
                errors: &mut *errors,
            })? {
                Some(true) => Some(AttributeValue::Null),
                Some(false) => {
                    errors.record(Invalid::NullNotTrue);
                    None
                }
                None => None,
            },
            Self::M => map
                .next_value_seed(MapSeed { errors, level })?
                .map(AttributeValue::map),
            Self::L => map
                .next_value_seed(ValueListSeed { errors, level })?
                .map(AttributeValue::L),
            Self::Ss => set(map, errors, AttributeValue::string_set)?,
            Self::Ns => set(map, errors, AttributeValue::number_set)?,
            Self::Bs => set(map, errors, AttributeValue::binary_set)?,
        };
        Ok(value.map(|value| *out = value).is_some())
    }
}

/// Parses a JSON string and passes the result to `store`. Returns whether there was a result.
fn text<'de, A: MapAccess<'de>, T: FromText>(
    map: &mut A,
    errors: &mut FirstError,
    store: impl FnOnce(T),
) -> Result<bool, A::Error> {
    let read = map.next_value_seed(TextSeed::new(errors, store))?;
    Ok(read.is_some())
}

/// Reads the members of a set and builds it with `make`.
fn set<'de, A: MapAccess<'de>, T: FromText>(
    map: &mut A,
    errors: &mut FirstError,
    make: fn(Vec<T>) -> Result<AttributeValue, Invalid>,
) -> Result<Option<AttributeValue>, A::Error> {
    let Some(members) = map.next_value_seed(TextListSeed::new(&mut *errors))? else {
        return Ok(None);
    };
    Ok(make(members).map_err(|error| errors.record(error)).ok())
}

/// A type that is represented as a JSON string.
trait FromText: Sized {
    /// The Java class that DynamoDB's error messages name for this type.
    const CLASS: &'static str = "class java.lang.String";
    /// The error for a null set member.
    const NULL_IN_SET: Invalid;

    /// Parses `text` and passes the result to `store`.
    fn read(text: &str, store: impl FnOnce(Self)) -> Result<(), Error>;

    /// Returns DynamoDB's error for a scalar that is not a string.
    fn not_text(found: Scalar) -> TypeError {
        TypeError::Text(found)
    }
}

impl FromText for String {
    const NULL_IN_SET: Invalid = Invalid::NullInStringSet;

    #[inline]
    fn read(text: &str, store: impl FnOnce(Self)) -> Result<(), Error> {
        store(text.to_owned());
        Ok(())
    }
}

impl FromText for Number {
    const NULL_IN_SET: Invalid = Invalid::NullInNumberSet;

    #[inline]
    fn read(text: &str, store: impl FnOnce(Self)) -> Result<(), Error> {
        match Number::parse_digits(text) {
            Some(number) => store(number),
            None => store(text.parse().map_err(Invalid::Number)?),
        }
        Ok(())
    }
}

impl FromText for Bytes {
    const CLASS: &'static str = "class java.nio.ByteBuffer";
    const NULL_IN_SET: Invalid = Invalid::NullInBinarySet;

    fn read(text: &str, store: impl FnOnce(Self)) -> Result<(), Error> {
        if !text.len().is_multiple_of(4) {
            return Err(TypeError::Base64Length(text.len()).into());
        }
        let decoded = STANDARD.decode(text).map_err(|error| match error {
            base64::DecodeError::InvalidByte(at, byte) if byte != b'=' => {
                let start = text.floor_char_boundary(at);
                TypeError::Base64Character(text[start..].chars().next().unwrap_or_default())
            }
            _ => TypeError::Base64Last,
        })?;
        store(decoded.into());
        Ok(())
    }

    fn not_text(_: Scalar) -> TypeError {
        TypeError::Bytes
    }
}

/// Returns DynamoDB's error for an unexpected token in place of a list.
pub(super) fn not_a_list(found: Found) -> TypeError {
    match found {
        Found::Map => TypeError::Map,
        Found::Scalar(_) | Found::List => TypeError::Field,
    }
}

/// Reads a JSON string as text, a number or base64.
struct TextSeed<'p, T, K> {
    errors: &'p mut FirstError,
    store: K,
    read: PhantomData<T>,
}

impl<'p, T: FromText, K: FnOnce(T)> TextSeed<'p, T, K> {
    fn new(errors: &'p mut FirstError, store: K) -> Self {
        let read = PhantomData;
        Self {
            errors,
            store,
            read,
        }
    }

    fn mismatch(self, found: Found) {
        self.errors.record(match found {
            Found::Scalar(scalar) => T::not_text(scalar),
            Found::List => TypeError::List(T::CLASS),
            Found::Map => TypeError::Map,
        });
    }
}

impl<'de, T: FromText, K: FnOnce(T)> DeserializeSeed<'de> for TextSeed<'_, T, K> {
    type Value = Option<()>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, T: FromText, K: FnOnce(T)> Visitor<'de> for TextSeed<'_, T, K> {
    type Value = Option<()>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    #[inline]
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(T::read(text, self.store)
            .map_err(|error| self.errors.record(error))
            .ok())
    }

    reject!(boolean, number, list, map, null);
}

/// Reads a boolean. Like DynamoDB, it also accepts strings such as `"true"`, `"no"` and `"1"`.
struct BoolSeed<'p> {
    errors: &'p mut FirstError,
}

impl BoolSeed<'_> {
    fn mismatch(self, found: Found) {
        self.errors.record(match found {
            Found::Scalar(scalar) => TypeError::Flag(scalar),
            Found::List => TypeError::List("class java.lang.Boolean"),
            Found::Map => TypeError::Map,
        });
    }
}

impl<'de> DeserializeSeed<'de> for BoolSeed<'_> {
    type Value = Option<bool>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for BoolSeed<'_> {
    type Value = Option<bool>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a boolean")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        let is = |words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
        if is(["true", "yes", "1"]) {
            return Ok(Some(true));
        }
        if is(["false", "no", "0"]) {
            return Ok(Some(false));
        }
        self.errors.record(TypeError::FlagText);
        Ok(None)
    }

    reject!(number, list, map, null);
}

/// Reads the members of a set.
struct TextListSeed<'p, T> {
    errors: &'p mut FirstError,
    read: PhantomData<T>,
}

impl<'p, T> TextListSeed<'p, T> {
    fn new(errors: &'p mut FirstError) -> Self {
        let read = PhantomData;
        Self { errors, read }
    }

    fn mismatch(self, found: Found) {
        self.errors.record(not_a_list(found));
    }
}

impl<'de, T: FromText> DeserializeSeed<'de> for TextListSeed<'_, T> {
    type Value = Option<Vec<T>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, T: FromText> Visitor<'de> for TextListSeed<'_, T> {
    type Value = Option<Vec<T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of strings")
    }

    /// Returns `None` if a member is invalid, which makes the check for duplicates unnecessary.
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        let mut all_valid = true;
        loop {
            let seed = TextSeed::new(&mut *self.errors, |member| members.push(member));
            match list.next_element_seed(seed)? {
                Some(Some(())) => {}
                Some(None) => {
                    // If the member was invalid rather than null, its earlier error takes
                    // precedence.
                    self.errors.record(T::NULL_IN_SET);
                    all_valid = false;
                }
                None => break,
            }
        }
        Ok(all_valid.then_some(members))
    }

    reject!(boolean, number, text, map, null);
}
