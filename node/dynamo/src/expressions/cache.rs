//! A cache of recently validated expressions. Applications typically reuse a few expressions with
//! different values.
//!
//! The cache key contains everything that parsing depends on: the limits, the expression texts, the
//! attribute names, and the value placeholders with their types. It contains no values and no table
//! metadata, so entries never become stale. The cache is thread-local and needs no lock. It holds
//! up to [`ENTRIES_MAX`] keys of at most [`KEY_BYTES_MAX`] bytes, plus their attribute names.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::sync::Arc;

use kv_model::expression::{AttributeType, Limits};
use lru::LruCache;

use super::{RawExpressions, Uses};

const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const KEY_BYTES_MAX: usize = 2048;
/// The initial capacity of a key. Most keys fit into it.
const KEY_BYTES_INITIAL: usize = 384;
/// Terminates each string in a key. Neither this byte nor the next constant occurs in UTF-8.
const END: u8 = 0xff;
/// Terminates each section of a key.
const PART: u8 = 0xfe;

/// The top-level attributes that the expressions write, or read through a nested path.
pub type Touched = Arc<[String]>;

/// The cached result of parsing.
#[derive(Clone, Debug)]
pub struct CacheEntry {
    pub touched: Touched,
    /// The placeholder usage of the update and of the condition, in that order.
    pub uses: [Uses; 2],
}

thread_local! {
    static CACHE: RefCell<LruCache<CacheKey, CacheEntry>> =
        RefCell::new(LruCache::new(ENTRIES_MAX));
}

/// A cache key. It is equal for requests that differ only in their values.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct CacheKey(Vec<u8>);

impl CacheKey {
    /// Builds the key. Returns `None` if it would be too large or if a value is invalid.
    pub fn of(sent: &RawExpressions<'_>, limits: Limits) -> Option<CacheKey> {
        let mut cache_key = CacheKey(Vec::with_capacity(KEY_BYTES_INITIAL));
        // An empty map differs from an absent one.
        let maps = [sent.names.is_some(), sent.values.is_some()];
        cache_key.0.push(limits as u8);
        cache_key.0.extend(maps.map(u8::from));
        for text in [sent.update, sent.condition] {
            if let Some(text) = text {
                cache_key.add(text)?;
            }
            cache_key.0.push(PART);
        }
        for (placeholder, name) in sent.names.iter().flat_map(|names| &names.0) {
            cache_key.add(placeholder)?;
            cache_key.add(name)?;
        }
        cache_key.0.push(PART);
        for (placeholder, value) in sent.values.iter().flat_map(|values| &values.0) {
            cache_key.add(placeholder)?;
            cache_key
                .0
                .push(AttributeType::of(value.0.as_ref().ok()?) as u8);
        }
        Some(cache_key)
    }

    fn add(&mut self, text: &str) -> Option<()> {
        (self.0.len() + text.len() < KEY_BYTES_MAX).then(|| {
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(END);
        })
    }

    /// Returns the cached entry, which exists only if the expressions are known to be valid.
    pub fn lookup(&self) -> Option<CacheEntry> {
        CACHE.with_borrow_mut(|cached| cached.get(self).cloned())
    }

    /// Records that the expressions are valid for all values of these types.
    pub fn insert(self, cached: CacheEntry) {
        CACHE.with_borrow_mut(|all| all.put(self, cached));
    }
}
