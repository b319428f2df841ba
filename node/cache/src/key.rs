//! The keys and values of cache entries.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::proxy::CachedPage;
use kv_api::{GetResponse, Page};
use prost::Message as _;

/// The bytes at the start of a row key that hold its keyspace and the token of its partition key.
const COLLECTION_BYTES: usize = 24;

/// The keyspace and the token of a partition key. Table ids are never reused, so a table that is
/// created again starts with an empty cache.
pub(crate) type Collection = [u8; COLLECTION_BYTES];

pub(crate) fn collection_of(row: &[u8]) -> Collection {
    let mut collection = [0; COLLECTION_BYTES];
    let length = row.len().min(COLLECTION_BYTES);
    collection[..length].copy_from_slice(&row[..length]);
    collection
}

/// What an entry holds, which determines the changes that invalidate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// An item, or its absence. A change to its row invalidates it.
    Item,
    /// A page within one partition key. A change under that key invalidates it.
    Query,
    /// Any other page. A change to one of its partitions invalidates it.
    Scan,
}

impl Kind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Kind; 3] = [Kind::Item, Kind::Query, Kind::Scan];

    /// The label of this kind in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Item => "item",
            Kind::Query => "query",
            Kind::Scan => "scan",
        }
    }

    pub fn of_page(page: &Page) -> Kind {
        match page.start.get(..COLLECTION_BYTES) {
            Some(collection) if page.end.starts_with(collection) => Kind::Query,
            _ => Kind::Scan,
        }
    }
}

/// Identifies a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub kind: Kind,
    /// The row of an item. For a page, the collection of its first row followed by the whole
    /// encoded request, so that the queries of a partition key sort together.
    pub bytes: Bytes,
}

impl Key {
    pub fn item(row: Bytes) -> Key {
        Key {
            kind: Kind::Item,
            bytes: row,
        }
    }

    pub fn page(page: &Page) -> Key {
        let mut bytes = Vec::with_capacity(COLLECTION_BYTES + page.encoded_len());
        bytes.extend_from_slice(&collection_of(&page.start));
        // Encoding fails only if the buffer cannot grow.
        let _ = page.encode(&mut bytes);
        Key {
            kind: Kind::of_page(page),
            bytes: bytes.into(),
        }
    }

    /// Returns the request of a page's key, or `None` for an item's key.
    pub fn to_page(&self) -> Option<Page> {
        let request = self.bytes.get(COLLECTION_BYTES..);
        Page::decode(request.filter(|_| self.kind != Kind::Item)?).ok()
    }

    /// Returns the id of the table or the global index.
    pub fn keyspace(&self) -> u64 {
        self.bytes
            .first_chunk()
            .map_or(0, |id| u64::from_be_bytes(*id))
    }

    /// Returns a copy that does not keep a larger buffer alive.
    pub(crate) fn detached(&self) -> Key {
        Key {
            kind: self.kind,
            bytes: Bytes::copy_from_slice(&self.bytes),
        }
    }
}

/// The result of a read.
#[derive(Clone, Debug)]
pub enum Value {
    Item(GetResponse),
    Page(Arc<CachedPage>),
}

impl Value {
    /// Copies an item, so that it does not keep a larger network buffer alive.
    pub fn item(mut got: GetResponse) -> Value {
        got.item = got.item.map(|item| Bytes::copy_from_slice(&item));
        Value::Item(got)
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Value::Item(got) => got.item.as_ref().map_or(0, Bytes::len),
            Value::Page(page) => page.bytes(),
        }
    }

    /// Returns whether this is the content that a change with `version` has written.
    ///
    /// Versions are compared only for equality. The cache therefore does not depend on how
    /// transactions and other regions order them.
    pub(crate) fn has_version(&self, version: u64) -> bool {
        matches!(self, Value::Item(got) if version != 0 && got.version == version)
    }
}
