//! Parses one value of a body into a tree, to show it in an error message. A tree is a hundred
//! times as large as its text, so its depth and its number of values are limited.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::fields::Text;
use super::violations::{Step, StepName};

/// The maximum depth of the tree. The limit of `serde_json` is 128.
const DEPTH_MAX: usize = 100;
/// An error message cannot show more values than this.
const VALUES_MAX: usize = 2048;
/// Replaces values below the maximum depth.
const ELLIPSIS: &str = "...";

/// Returns the value at `path` in a JSON text, if there is one.
pub fn value_at(mut text: &[u8], path: &[Step]) -> Option<Value> {
    for step in path {
        let mut deserializer = serde_json::Deserializer::from_slice(text);
        let child = deserializer.deserialize_any(Child(&step.name)).ok()??;
        text = child.get().as_bytes();
    }
    let root = Branch {
        levels: DEPTH_MAX,
        values_left: &Cell::new(VALUES_MAX),
    };
    root.deserialize(&mut serde_json::Deserializer::from_slice(text))
        .ok()
}

/// Finds the raw JSON of one element or member. For duplicate members, the last one wins.
struct Child<'s>(&'s StepName);

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let (mut found, mut index) = (None, 0);
        while let Some(element) = list.next_element()? {
            if matches!(self.0, StepName::Element(wanted) if *wanted == index) {
                found = Some(element);
            }
            index += 1;
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = map.next_entry::<Text<'de>, _>()? {
            match self.0 {
                StepName::Field(wanted) if *name == **wanted => found = Some(value),
                StepName::Key(wanted) if *name == **wanted => found = Some(value),
                _ => {}
            }
        }
        Ok(found)
    }
}

/// Deserializes a value to a depth of at most `levels`.
struct Branch<'c> {
    levels: usize,
    values_left: &'c Cell<usize>,
}

impl<'c> Branch<'c> {
    /// Returns the seed for the next child, or `None` if the tree has reached its limit of values.
    fn child_seed(&self) -> Option<Branch<'c>> {
        self.values_left.set(self.values_left.get().checked_sub(1)?);
        Some(Branch {
            levels: self.levels - 1,
            values_left: self.values_left,
        })
    }
}

impl<'de> DeserializeSeed<'de> for Branch<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.levels == 0 {
            // `IgnoredAny` skips the value without recursion.
            deserializer.deserialize_ignored_any(IgnoredAny)?;
            return Ok(Value::from(ELLIPSIS));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Branch<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(child) = self.child_seed() {
            match list.next_element_seed(child)? {
                Some(element) => elements.push(element),
                None => return Ok(Value::Array(elements)),
            }
        }
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Value::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            match self.child_seed() {
                Some(child) => drop(members.insert(name, map.next_value_seed(child)?)),
                None => map.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(Value::Object(members))
    }
}
