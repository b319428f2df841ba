//! Exact vector searches, in which each partition scores its own entries.
//!
//! ```text
//!   Search ─► Page with a VectorQuery ─► replica: scan, filter, Nearest ─► Search
//! ```
//!
//! Replicas and the searching node keep their best entries in the same [`Nearest`]. Its order is
//! total, so the result depends neither on where pages end nor on the order of their responses.

use std::collections::BinaryHeap;
use std::ops::Range;

use bytes::Bytes;
use kv_model::encoding::{self, item};
use kv_model::vector::{Distance, Scorer};
use prost::Message;

use crate::{Error, Page, PageResponse};

/// The maximum number of results of a search.
pub const TOP_K_MAX: u32 = 100;
/// The maximum [`Page::max_bytes`] of a search. It bounds the time and the memory of a page.
pub const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Makes a page return only the entries whose vectors are nearest to a given one.
#[derive(Clone, PartialEq, Message)]
pub struct VectorQuery {
    /// The attribute that holds the packed vector of an entry.
    #[prost(string, tag = "1")]
    pub attribute: String,
    /// The search vector, as little-endian 32-bit floats.
    #[prost(bytes = "bytes", tag = "2")]
    pub vector: Bytes,
    /// `COSINE`, `EUCLIDEAN` or `DOT_PRODUCT`.
    #[prost(string, tag = "3")]
    pub distance: String,
    #[prost(uint32, tag = "4")]
    pub top_k: u32,
    /// Omits entries with a greater rank, because earlier pages have found `top_k` better ones.
    #[prost(float, optional, tag = "5")]
    pub rank_max: Option<f32>,
}

/// A scored entry, ordered from nearest to farthest. Ties are broken by content.
#[derive(Debug)]
pub struct Candidate {
    rank: f32,
    pub score: f32,
    /// The encoded entry.
    pub item: Bytes,
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let by_rank = self.rank.total_cmp(&other.rank);
        by_rank.then_with(|| self.item.cmp(&other.item))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate {}

/// The nearest entries among those offered so far.
#[derive(Debug)]
pub struct Nearest {
    query: VectorQuery,
    scorer: Scorer,
    heap: BinaryHeap<Candidate>,
}

impl Nearest {
    /// Validates a query, which may have come from another node.
    ///
    /// # Errors
    /// [`Error::Validation`] if the distance, the vector or `top_k` is invalid.
    pub fn new(query: &VectorQuery) -> Result<Nearest, Error> {
        let scorer = Distance::from_name(&query.distance)
            .and_then(|distance| Scorer::new(distance, &query.vector))
            .filter(|_| (1..=TOP_K_MAX).contains(&query.top_k));
        let invalid = "the distance, the vector or TopK of a vector search is invalid";
        Ok(Nearest {
            scorer: scorer.ok_or_else(|| Error::Validation(invalid.into()))?,
            query: query.clone(),
            heap: BinaryHeap::new(),
        })
    }

    /// Copies an encoded entry if it is among the nearest so far, and returns whether it is. An
    /// entry without a vector of the query's length never is.
    ///
    /// # Errors
    /// Fails if the entry is malformed.
    pub fn offer(&mut self, entry: &[u8]) -> Result<bool, encoding::Error> {
        let vector = item::get_binary(entry, &self.query.attribute)?;
        let Some(score) = vector.and_then(|vector| self.scorer.score(vector)) else {
            return Ok(false);
        };
        let rank = self.scorer.distance().rank(score);
        let is_beaten = |worst: &Candidate| (rank, entry) >= (worst.rank, &worst.item[..]);
        if self.query.rank_max.is_some_and(|max| rank > max) || self.worst().is_some_and(is_beaten)
        {
            return Ok(false);
        }
        if self.worst().is_some() {
            self.heap.pop();
        }
        let item = Bytes::copy_from_slice(entry);
        self.heap.push(Candidate { rank, score, item });
        Ok(true)
    }

    /// The entry that a new one must beat, or `None` while there is room.
    fn worst(&self) -> Option<&Candidate> {
        let is_full = self.heap.len() >= self.query.top_k as usize;
        self.heap.peek().filter(|_| is_full)
    }

    /// The total size of the encoded entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.heap.iter().map(|candidate| candidate.item.len()).sum()
    }

    /// Returns the entries, nearest first.
    pub fn into_sorted(self) -> Vec<Candidate> {
        self.heap.into_sorted_vec()
    }
}

/// Divides a range into pages, of which several may be in flight, and merges their responses.
///
/// Invariant: each row of the range has been scanned, is in one page in flight, or waits for one.
/// Ranges consist of row keys and name no partition, so this holds through splits and moves.
#[derive(Debug)]
pub struct Search {
    /// The settings of every page. Its range has the rows of the partitions that are not begun.
    page: Page,
    /// The remaining rows of partitions that are begun. There are never more of these than there
    /// were pages in flight at once.
    waiting: Vec<Range<Bytes>>,
    pub nearest: Nearest,
    /// The total size of the scanned entries, in bytes by DynamoDB's rules.
    pub scanned_bytes: u64,
}

impl Search {
    /// Starts a search of the range of `page`, which must ascend and have an end.
    ///
    /// # Errors
    /// As [`Nearest::new`].
    pub fn new(page: Page, query: &VectorQuery) -> Result<Search, Error> {
        Ok(Search {
            page,
            waiting: Vec::new(),
            nearest: Nearest::new(query)?,
            scanned_bytes: 0,
        })
    }

    /// Whether [`Search::next_page`] has a page. If not, and none is in flight, the search is done.
    pub fn has_next_page(&self) -> bool {
        !self.waiting.is_empty() || self.page.start < self.page.end
    }

    /// Returns the next page to read. `partition_end` returns the end of the partition that holds a
    /// row. An outdated or missing end only lets fewer pages be in flight.
    pub fn next_page(
        &mut self,
        partition_end: impl FnOnce(&[u8]) -> Option<Bytes>,
    ) -> Option<Page> {
        if !self.has_next_page() {
            return None;
        }
        let rows = self.waiting.pop().unwrap_or_else(|| {
            let Page { start, end, .. } = &mut self.page;
            let boundary = partition_end(start).filter(|row| *start < *row && *row < *end);
            let boundary = boundary.unwrap_or_else(|| end.clone());
            std::mem::replace(start, boundary.clone())..boundary
        });
        let query = VectorQuery {
            rank_max: self.nearest.worst().map(|worst| worst.rank),
            ..self.nearest.query.clone()
        };
        Some(Page {
            start: rows.start,
            end: rows.end,
            nearest: Some(Box::new(query)),
            ..self.page.clone()
        })
    }

    /// Takes back the rows of a page that has not scanned them.
    pub fn put_back(&mut self, rows: Range<Bytes>) {
        if !rows.is_empty() {
            self.waiting.push(rows);
        }
    }

    /// Merges the response to the page that had these rows.
    ///
    /// # Errors
    /// Fails if an entry is malformed.
    pub fn on_response(
        &mut self,
        rows: Range<Bytes>,
        response: PageResponse,
    ) -> Result<(), encoding::Error> {
        self.scanned_bytes += response.bytes;
        for entry in &response.items {
            self.nearest.offer(entry)?;
        }
        let after_last = response.last.map(|last| [&last[..], &[0]].concat().into());
        if let Some(start) = after_last.or(response.resume_at) {
            self.put_back(start..rows.end);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kv_model::value::{AttributeValue, Item};
    use kv_model::vector::{DIMENSIONS_MAX, pack, store};

    use super::*;

    /// Returns a query for the two entries that are nearest to 0.
    fn query() -> VectorQuery {
        VectorQuery {
            attribute: "v".into(),
            vector: pack(&[0.0]),
            distance: Distance::Euclidean.name().into(),
            top_k: 2,
            rank_max: None,
        }
    }

    fn entry(name: &str, position: f32) -> Bytes {
        let name = ("pk".to_owned(), AttributeValue::S(name.into()));
        item::encode(&Item::from([name, ("v".to_owned(), store(&[position]))]))
    }

    fn items(nearest: Nearest) -> Vec<Bytes> {
        nearest
            .into_sorted()
            .into_iter()
            .map(|it| it.item)
            .collect()
    }

    #[test]
    fn rejects_invalid_queries() {
        let is_valid = |change: fn(&mut VectorQuery)| {
            let mut query = query();
            change(&mut query);
            Nearest::new(&query).is_ok()
        };
        assert!(is_valid(|it| it.top_k = TOP_K_MAX));
        assert!(!is_valid(|it| it.top_k = TOP_K_MAX + 1));
        assert!(!is_valid(|it| it.top_k = 0));
        assert!(!is_valid(|it| it.distance.clear()));
        assert!(!is_valid(|it| it.vector.clear()));
        assert!(!is_valid(|it| it.vector = vec![0; 5].into()));
        assert!(!is_valid(|it| it.vector = pack(&[f32::INFINITY])));
        const LONGEST: usize = DIMENSIONS_MAX as usize;
        assert!(is_valid(|it| it.vector = pack(&[1.0; LONGEST])));
        assert!(!is_valid(|it| it.vector = pack(&[1.0; LONGEST + 1])));
    }

    #[test]
    fn ties_do_not_depend_on_the_order_of_entries() {
        let mut entries = [("a", 1.0), ("b", -1.0), ("c", 0.0), ("d", 2.0), ("e", 1.0)];
        for _ in 0..entries.len() {
            entries.rotate_left(1);
            let mut nearest = Nearest::new(&query()).unwrap();
            for (name, position) in entries {
                nearest.offer(&entry(name, position)).unwrap();
            }
            assert_eq!(items(nearest), [entry("c", 0.0), entry("a", 1.0)]);
        }
    }

    fn search() -> Search {
        let page = Page {
            start: "a".into(),
            end: "z".into(),
            ..Page::default()
        };
        Search::new(page, &query()).unwrap()
    }

    #[test]
    fn later_pages_return_only_entries_that_can_still_win() {
        let mut search = search();
        let response = PageResponse {
            items: vec![entry("b", 1.0), entry("c", 2.0)],
            last: Some("c".into()),
            ..PageResponse::default()
        };
        let first = search.next_page(|_| None).unwrap();
        search
            .on_response(first.start..first.end, response)
            .unwrap();
        let query = search.next_page(|_| None).unwrap().nearest.unwrap();
        let mut replica = Nearest::new(&query).unwrap();
        assert_eq!(replica.offer(&entry("d", 3.0)), Ok(false));
        assert_eq!(replica.offer(&entry("a", 2.0)), Ok(true), "it wins the tie");
    }

    #[test]
    fn pages_cover_the_range_once() {
        let mut search = search();
        let next = |search: &mut Search, partition_end: &'static str| {
            let page = search.next_page(|_| Some(partition_end.into()))?;
            Some(page.start..page.end)
        };
        let rows = |start: &'static str, end: &'static str| Bytes::from(start)..Bytes::from(end);
        assert_eq!(next(&mut search, "m"), Some(rows("a", "m")));
        assert_eq!(next(&mut search, "zz"), Some(rows("m", "z")));
        assert_eq!(next(&mut search, ""), None);
        let (mut full, mut split) = (PageResponse::default(), PageResponse::default());
        (full.last, split.resume_at) = (Some("c".into()), Some("p".into()));
        search.on_response(rows("a", "m"), full).unwrap();
        assert_eq!(next(&mut search, ""), Some(rows("c\0", "m")));
        search.on_response(rows("m", "z"), split).unwrap();
        assert_eq!(next(&mut search, ""), Some(rows("p", "z")));
        let ended = search.on_response(rows("p", "z"), PageResponse::default());
        assert!(ended.is_ok() && !search.has_next_page());
    }
}
