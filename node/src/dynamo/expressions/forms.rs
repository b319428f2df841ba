//! A cache of recently validated expressions. Applications typically reuse a few expressions with
//! different values.
//!
//! The cache key contains everything that parsing depends on: the limits, the expression texts, the
//! attribute names, and the value placeholders with their types. It contains no values and no table
//! metadata, so entries never become stale. The cache is thread-local and needs no lock. It holds
//! up to [`FORMS_MAX`] keys of at most [`FORM_BYTES_MAX`] bytes, plus the attribute names that they
//! use.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::sync::Arc;

use kv_model::expression::{AttributeType, Limits};
use lru::LruCache;

use super::{Sent, Uses};

const FORMS_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const FORM_BYTES_MAX: usize = 2048;
/// The initial capacity of a key. Most keys fit into it.
const FORM_BYTES_USUAL: usize = 384;
/// Terminates each string in a key. Neither this byte nor the next constant occurs in UTF-8.
const END: u8 = 0xff;
/// Terminates each section of a key.
const PART: u8 = 0xfe;

/// The top-level attributes that the expressions write, or read through a nested path.
pub type Touched = Arc<[String]>;

/// The cached result of parsing.
#[derive(Clone, Debug)]
pub struct Known {
    pub touched: Touched,
    /// The placeholder usage of the update and of the condition, in that order.
    pub uses: [Uses; 2],
}

thread_local! {
    static KNOWN: RefCell<LruCache<Form, Known>> = RefCell::new(LruCache::new(FORMS_MAX));
}

/// A cache key. It is equal for requests that differ only in their values.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Form(Vec<u8>);

impl Form {
    /// Builds the key. Returns `None` if it would be too large or if a value is invalid.
    pub fn of(sent: &Sent<'_>, limits: Limits) -> Option<Form> {
        let mut form = Form(Vec::with_capacity(FORM_BYTES_USUAL));
        // An empty map differs from an absent one.
        let maps = [sent.names.is_some(), sent.values.is_some()];
        form.0.push(limits as u8);
        form.0.extend(maps.map(u8::from));
        for text in [sent.update, sent.condition] {
            if let Some(text) = text {
                form.add(text)?;
            }
            form.0.push(PART);
        }
        for (placeholder, name) in sent.names.iter().flat_map(|names| &names.0) {
            form.add(placeholder)?;
            form.add(name)?;
        }
        form.0.push(PART);
        for (placeholder, value) in sent.values.iter().flat_map(|values| &values.0) {
            form.add(placeholder)?;
            form.0.push(AttributeType::of(value.0.as_ref().ok()?) as u8);
        }
        Some(form)
    }

    fn add(&mut self, text: &str) -> Option<()> {
        (self.0.len() + text.len() < FORM_BYTES_MAX).then(|| {
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(END);
        })
    }

    /// Returns the cached entry, which exists only if the expressions are known to be valid.
    pub fn known(&self) -> Option<Known> {
        KNOWN.with_borrow_mut(|known| known.get(self).cloned())
    }

    /// Records that the expressions are valid for all values of these types.
    pub fn remember(self, known: Known) {
        KNOWN.with_borrow_mut(|all| all.put(self, known));
    }
}
