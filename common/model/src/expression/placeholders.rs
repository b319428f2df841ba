//! The `#names` and `:values` of one request, shared by its expressions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::{Error, PlaceholderMap, Reason};
use super::lexer::is_word_byte;
use super::{Limits, MAX_SUBSTITUTION_BYTES};
use crate::value::AttributeValue;

/// The maximum length of a placeholder in bytes, including its `#` or `:`.
const PLACEHOLDER_LEN_MAX: usize = 255;

/// The placeholders of a request, their usage, and the limits that apply to its expressions.
///
/// Parse all expressions of a request with the same `Placeholders`, then call [`check_all_used`].
///
/// [`check_all_used`]: Placeholders::check_all_used
#[derive(Clone, Debug, Default)]
pub struct Placeholders {
    names: Vec<Entry<Arc<str>>>,
    values: Vec<Entry<Arc<AttributeValue>>>,
    limits: Limits,
    /// The total length of the names that have been substituted, in bytes.
    substituted_bytes: usize,
}

/// One placeholder. Entries are sorted by `key`, which includes the `#` or `:`.
#[derive(Clone, Debug)]
struct Entry<T> {
    key: String,
    value: T,
    used: bool,
}

impl Placeholders {
    /// Validates the placeholder maps of a request. Pass `None` for an absent map, because an empty
    /// map is an error. The attribute values are assumed to be valid.
    ///
    /// # Errors
    /// [`Error::EmptyMap`], [`Error::InvalidKey`], [`Error::KeyTooLong`], [`Error::EmptyName`].
    pub fn new(
        names: Option<BTreeMap<String, String>>,
        values: Option<BTreeMap<String, AttributeValue>>,
    ) -> Result<Self, Error> {
        let names: Vec<Entry<Arc<str>>> = match names {
            Some(map) => entries(map, PlaceholderMap::Names, b'#', Arc::from)?,
            None => Vec::new(),
        };
        if let Some(empty) = names.iter().find(|entry| entry.value.is_empty()) {
            return Err(Error::EmptyName {
                key: empty.key.clone(),
            });
        }
        let values = match values {
            Some(map) => entries(map, PlaceholderMap::Values, b':', Arc::new)?,
            None => Vec::new(),
        };
        Ok(Placeholders {
            names,
            values,
            limits: Limits::DynamoDb,
            substituted_bytes: 0,
        })
    }

    /// Sets the limits for the expressions that are parsed with these placeholders.
    #[must_use]
    pub fn limited_by(self, limits: Limits) -> Self {
        Placeholders { limits, ..self }
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    /// Rejects placeholders that none of the expressions parsed so far has used.
    ///
    /// # Errors
    /// Returns [`Error::Unused`]. Names are checked before values.
    pub fn check_all_used(&self) -> Result<(), Error> {
        check_used(&self.names, PlaceholderMap::Names)?;
        check_used(&self.values, PlaceholderMap::Values)
    }

    /// Looks up a name placeholder, including its `#`, and marks it as used.
    pub(super) fn name(&mut self, placeholder: &str) -> Result<&Arc<str>, Reason> {
        let name = lookup(&mut self.names, placeholder).ok_or_else(|| Reason::UndefinedName {
            name: placeholder.to_owned(),
        })?;
        self.substituted_bytes += name.len();
        if self.substituted_bytes > MAX_SUBSTITUTION_BYTES {
            return Err(Reason::NamesTooLarge);
        }
        Ok(name)
    }

    /// Looks up a value placeholder, including its `:`, and marks it as used.
    pub(super) fn value(&mut self, placeholder: &str) -> Result<&Arc<AttributeValue>, Reason> {
        match lookup(&mut self.values, placeholder) {
            Some(value) => Ok(value),
            None => Err(Reason::UndefinedValue {
                name: placeholder.to_owned(),
            }),
        }
    }
}

fn entries<T, E>(
    map: BTreeMap<String, T>,
    which: PlaceholderMap,
    sigil: u8,
    wrap: fn(T) -> E,
) -> Result<Vec<Entry<E>>, Error> {
    if map.is_empty() {
        return Err(Error::EmptyMap { map: which });
    }
    if let Some(key) = map.keys().find(|key| !is_placeholder(key, sigil)) {
        let key = key.clone();
        return Err(Error::InvalidKey { map: which, key });
    }
    if let Some(key) = map.keys().find(|key| key.len() > PLACEHOLDER_LEN_MAX) {
        let size = key.len();
        return Err(Error::KeyTooLong { map: which, size });
    }
    let entry = |(key, value)| Entry {
        key,
        value: wrap(value),
        used: false,
    };
    Ok(map.into_iter().map(entry).collect())
}

fn is_placeholder(key: &str, sigil: u8) -> bool {
    match key.as_bytes() {
        [first, rest @ ..] => {
            *first == sigil && !rest.is_empty() && rest.iter().all(|b| is_word_byte(*b))
        }
        [] => false,
    }
}

fn lookup<'e, T>(entries: &'e mut [Entry<T>], placeholder: &str) -> Option<&'e T> {
    let found = entries
        .binary_search_by(|entry| entry.key.as_str().cmp(placeholder))
        .ok()?;
    let entry = entries.get_mut(found)?;
    entry.used = true;
    Some(&entry.value)
}

fn check_used<T>(entries: &[Entry<T>], map: PlaceholderMap) -> Result<(), Error> {
    let unused = entries.iter().filter(|entry| !entry.used);
    let keys: Vec<String> = unused.map(|entry| entry.key.clone()).collect();
    if keys.is_empty() {
        Ok(())
    } else {
        Err(Error::Unused { map, keys })
    }
}
