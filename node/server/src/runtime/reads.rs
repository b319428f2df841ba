//! Engine reads for threads that must stay responsive: reactors, which send heartbeats, and tokio
//! workers, which handle frames and requests.
//!
//! - Data in memory is read inline.
//! - Other data is also read inline while the thread has spent little time on reads. A read from
//!   the page cache takes no longer than waking another thread.
//! - Once the thread has used its time budget, the read fails with `NotCached`. The caller repeats
//!   it on a blocking thread, concurrently with other reads.
//! - A page is read inline only if it is a short query of cached items ([`short_query`]).

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_core::api::{Page, PageResponse};
use kv_core::partition::ReadResult;
use kv_core::read;
use kv_core::store::{ColumnFamily, Error, KeyRange, Reader, Result, Store, Visitor};
use kv_model::encoding::key::have_same_token;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

/// In each window, a thread spends at most the budget plus one read on inline reads. That is far
/// below the election timeout.
const BUDGET_WINDOW: Duration = Duration::from_millis(100);
const READ_BUDGET: Duration = Duration::from_millis(50);
/// A short query reads at most this many bytes, which takes about a millisecond at worst.
const SHORT_QUERY_BYTES_MAX: usize = 256 << 10;
/// Visiting a row takes about as long as copying this many bytes.
const ROW_COST_BYTES: usize = 512;

thread_local! {
    /// The start of this thread's current window, and the time that it has spent reading since.
    static READ_TIME: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// A reader for threads that must not block on the disk for long. It returns
/// [`NotCached`](Error::NotCached) once the thread has used its time budget.
pub struct InlineReader<'s> {
    all: &'s dyn Reader,
    cached: &'s dyn Reader,
}

impl<'s> InlineReader<'s> {
    pub fn new(store: &'s dyn Store) -> InlineReader<'s> {
        InlineReader {
            all: store,
            cached: store.cached(),
        }
    }
}

impl Reader for InlineReader<'_> {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let now = Instant::now();
        let window = READ_TIME
            .get()
            .filter(|(since, _)| now < *since + BUDGET_WINDOW);
        let (since, spent) = window.unwrap_or((now, Duration::ZERO));
        if spent >= READ_BUDGET {
            return self.cached.get(column_family, key);
        }
        let found = self.all.get(column_family, key);
        READ_TIME.set(Some((since, spent + now.elapsed())));
        found
    }

    /// Scans only cached data, because a scan may touch many blocks.
    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        self.cached.scan(range, reverse, visit)
    }
}

/// Reads the page of a query from `cached` on the calling thread. For a short query, a switch of
/// threads is a large part of the cost.
///
/// # Errors
/// Returns [`Error::NotCached`] if the page must be read on a thread that may block. Other errors
/// are those of [`read::page`].
pub fn short_query(
    cached: &dyn Reader,
    page: &Page,
) -> std::result::Result<PageResponse, read::Error> {
    // Expressions and fetches take time that the size of the rows does not bound. A count does not
    // wait in the `RenderQueue`, so nothing would limit how many of them are runnable.
    let only_copies =
        page.filter.is_none() && page.projection.is_none() && !page.fetch && !page.count_only;
    if only_copies && have_same_token(&page.start, &page.end) {
        read::page(&ShortScans(cached), page)
    } else {
        Err(Error::NotCached.into())
    }
}

/// A reader whose scans fail with [`Error::NotCached`] beyond [`SHORT_QUERY_BYTES_MAX`].
struct ShortScans<'a>(&'a dyn Reader);

impl Reader for ShortScans<'_> {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(column_family, key)
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        let mut bytes = 0;
        self.0.scan(range, reverse, &mut |key, row| {
            bytes += ROW_COST_BYTES + key.len() + row.len();
            bytes <= SHORT_QUERY_BYTES_MAX && visit(key, row)
        })?;
        if bytes <= SHORT_QUERY_BYTES_MAX {
            Ok(())
        } else {
            Err(Error::NotCached)
        }
    }
}

/// Limits the memory of the pages that are being read. Each page has a thread, and may decode a
/// large expression and large items.
#[derive(Debug)]
pub struct PageMemory {
    /// One permit per MiB.
    permits: Arc<Semaphore>,
    total_mib: usize,
    /// A thread holds one of these while it decodes a large item, which can take 20 MB.
    decoders: Vec<Mutex<()>>,
    next_decoder: AtomicUsize,
}

impl PageMemory {
    /// The items of a page, and one decoded item of at most [`Self::SMALL_ROW_BYTES`].
    const PAGE_MIB: usize = 3;
    const SMALL_ROW_BYTES: usize = 16 << 10;
    /// A parsed expression is at most this many times as large as its encoding.
    const EXPRESSION_FACTOR: usize = 64;

    /// Returns the limit for a process that may use `memory` bytes.
    pub fn new(memory: u64) -> PageMemory {
        let total_mib = ((memory / 16) >> 20).clamp(48, 4096) as usize;
        let decoders = (memory >> 29).clamp(1, 64);
        PageMemory {
            permits: Arc::new(Semaphore::new(total_mib)),
            total_mib,
            decoders: (0..decoders).map(|_| Mutex::new(())).collect(),
            next_decoder: AtomicUsize::new(0),
        }
    }

    /// Waits for the memory to read `page`. Returns `None` at the deadline.
    pub async fn reserve(&self, page: &Page, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let expression_mib = (page.expression_bytes() * Self::EXPRESSION_FACTOR) >> 20;
        let mib = (Self::PAGE_MIB + expression_mib).min(self.total_mib);
        let permit = self.permits.clone().acquire_many_owned(mib as u32);
        timeout_at(deadline.into(), permit).await.ok()?.ok()
    }

    /// Returns the reader for `page`. It may block, so use it only on a thread of its own.
    pub fn reader<'a>(&'a self, store: &'a dyn Reader, page: &Page) -> PageReader<'a> {
        let decoder = (page.filter.is_some() || page.projection.is_some()).then(|| {
            let next = self.next_decoder.fetch_add(1, Ordering::Relaxed);
            &self.decoders[next % self.decoders.len()]
        });
        PageReader {
            store,
            decoder,
            decoding: Cell::new(None),
        }
    }
}

/// A reader that holds a decoder's lock from reading a large row until that row has been visited.
pub struct PageReader<'a> {
    store: &'a dyn Reader,
    decoder: Option<&'a Mutex<()>>,
    decoding: Cell<Option<MutexGuard<'a, ()>>>,
}

impl PageReader<'_> {
    fn before_decoding(&self, row: &[u8]) {
        if row.len() > PageMemory::SMALL_ROW_BYTES {
            let held = self.decoding.take();
            self.decoding
                .set(held.or_else(|| self.decoder.map(Mutex::lock)));
        }
    }
}

impl Reader for PageReader<'_> {
    /// A page fetches the item behind the entry of a local index while it visits that entry.
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let row = self.store.get(column_family, key)?;
        self.before_decoding(row.as_deref().unwrap_or_default());
        Ok(row)
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        self.store.scan(range, reverse, &mut |key, row| {
            self.before_decoding(row);
            let should_continue = visit(key, row);
            self.decoding.set(None);
            should_continue
        })
    }
}

/// The size of the stored data in a result, in bytes.
pub fn bytes_of(result: &ReadResult) -> usize {
    let length = |record: &Option<Bytes>| record.as_ref().map_or(0, Bytes::len);
    match result {
        ReadResult::Record(record) => length(record),
        ReadResult::Records(records) => size_of_val(&records[..]),
        ReadResult::Response(response) => response.encoded_len(),
        ReadResult::Failed(_) | ReadResult::Invalid(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use kv_core::store::Batch;
    use kv_core::store::memory::MemoryStore;
    use kv_model::encoding::item;
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token, tuple};
    use kv_model::encoding::record::Record;
    use kv_model::value::Item;

    use super::*;

    /// A reader whose point reads each take the given time.
    struct SlowDisk(Duration);

    impl Reader for SlowDisk {
        fn get(&self, _: ColumnFamily, _: &[u8]) -> Result<Option<Bytes>> {
            std::thread::sleep(self.0);
            Ok(None)
        }

        fn scan(&self, _: &KeyRange, _: bool, _: &mut Visitor<'_>) -> Result<()> {
            panic!("scans must not reach the disk")
        }
    }

    struct EmptyCache;

    impl Reader for EmptyCache {
        fn get(&self, _: ColumnFamily, _: &[u8]) -> Result<Option<Bytes>> {
            Err(Error::NotCached)
        }

        fn scan(&self, _: &KeyRange, _: bool, _: &mut Visitor<'_>) -> Result<()> {
            Err(Error::NotCached)
        }
    }

    #[test]
    fn only_short_cached_queries_are_read_inline() {
        let partition = partition_key(&[Part::S("k")]);
        let row = |n: usize| {
            let sort = tuple(&[Part::S(&format!("{n:04}"))]);
            Bytes::from(row_key(1, token(&partition), &partition, ITEM_INDEX, &sort))
        };
        let mut record = Vec::new();
        Record::new(1, &item::encode(&Item::new())).encode_into(&mut record);
        let (store, mut batch) = (MemoryStore::default(), Batch::default());
        for n in 0..1000 {
            batch.put(ColumnFamily::Data, row(n), record.clone());
        }
        store.write(&batch).unwrap();
        let query = |end: Bytes| Page {
            table: 1,
            start: row(0),
            end,
            max_bytes: 1 << 20,
            ..Page::default()
        };
        let short = query(row(100));
        assert_eq!(short_query(&store, &short).unwrap().items.len(), 100);
        let must_block = |cached: &dyn Reader, page: &Page| {
            let read = short_query(cached, page);
            matches!(read, Err(read::Error::Store(Error::NotCached)))
        };
        assert!(must_block(&EmptyCache, &short));
        assert!(must_block(&store, &query(row(1000))), "too many rows");
        let scan = Page {
            limit: 1,
            ..query(Bytes::new())
        };
        assert!(must_block(&store, &scan));
        let filtered = Page {
            filter: Some(Default::default()),
            ..short
        };
        assert!(must_block(&store, &filtered));
    }

    #[test]
    fn inline_reads_stop_when_the_budget_is_used() {
        let disk = SlowDisk(READ_BUDGET);
        let inline = InlineReader {
            all: &disk,
            cached: &EmptyCache,
        };
        let read = || inline.get(ColumnFamily::Data, b"k");
        assert!(read().is_ok());
        let (since, spent) = READ_TIME.get().unwrap();
        assert!(spent >= READ_BUDGET);
        // Move the window far into the future, so that it cannot expire during the test.
        READ_TIME.set(Some((since + BUDGET_WINDOW * 1000, spent)));
        assert!(matches!(read(), Err(Error::NotCached)));
        READ_TIME.set(Some((since - BUDGET_WINDOW, spent)));
        assert!(read().is_ok(), "a new window resets the budget");
        let range = KeyRange {
            column_family: ColumnFamily::Data,
            start: Bytes::new(),
            end: Bytes::new(),
        };
        let scanned = inline.scan(&range, false, &mut |_, _| true);
        assert!(matches!(scanned, Err(Error::NotCached)));
    }
}
