//! Engine reads for threads that must stay responsive: reactors, which send heartbeats, and tokio
//! workers, which handle frames and requests.
//!
//! - Data in memory is read inline.
//! - Other data is also read inline while the thread has spent little time on reads. A read from
//!   the page cache takes no longer than waking another thread.
//! - Once the thread has used its time budget, the read fails with `NotCached`. The caller repeats
//!   it on a blocking thread, concurrently with other reads.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_core::api::{Answer, Operation, Page};
use kv_core::partition::ReadResult;
use kv_core::read;
use kv_core::store::{KeyRange, Keyspace, Reader, Result, Store, Visitor};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

/// In each window, a thread spends at most the budget plus one read on inline reads. That is far
/// below the election timeout.
const SPAN: Duration = Duration::from_millis(100);
const READING_MAX: Duration = Duration::from_millis(50);

thread_local! {
    /// The start of this thread's current window, and the time that it has spent reading since.
    static READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// A reader for threads that must not block on the disk for long. It returns
/// [`NotCached`](kv_core::store::Error::NotCached) once the thread has used its time budget.
pub struct Prompt<'s> {
    all: &'s dyn Reader,
    cached: &'s dyn Reader,
}

impl<'s> Prompt<'s> {
    pub fn of(store: &'s dyn Store) -> Prompt<'s> {
        Prompt {
            all: store,
            cached: store.cached(),
        }
    }
}

impl Reader for Prompt<'_> {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> Result<Option<Bytes>> {
        let now = Instant::now();
        let counted = READING.get().filter(|(since, _)| now < *since + SPAN);
        let (since, reading) = counted.unwrap_or((now, Duration::ZERO));
        if reading >= READING_MAX {
            return self.cached.get(keyspace, key);
        }
        let found = self.all.get(keyspace, key);
        READING.set(Some((since, reading + now.elapsed())));
        found
    }

    /// Scans only cached data, because a scan may touch many blocks.
    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        self.cached.scan(range, reverse, visit)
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
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> Result<Option<Bytes>> {
        let row = self.store.get(keyspace, key)?;
        self.before_decoding(row.as_deref().unwrap_or_default());
        Ok(row)
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        self.store.scan(range, reverse, &mut |key, row| {
            self.before_decoding(row);
            let goes_on = visit(key, row);
            self.decoding.set(None);
            goes_on
        })
    }
}

/// The size of the stored data in a result, in bytes.
pub fn bytes_of(result: &ReadResult) -> usize {
    let length = |record: &Option<Bytes>| record.as_ref().map_or(0, Bytes::len);
    match result {
        ReadResult::Record(record) => length(record),
        ReadResult::Records(records) => records.iter().map(length).sum(),
        ReadResult::Answer(answer) => answer.encoded_len(),
        ReadResult::Failed(_) | ReadResult::Invalid(_) => 0,
    }
}

/// Executes a read for a reactor. If `raw` is set, a `Get` returns the stored record without
/// decoding it.
pub fn answer(reader: &dyn Reader, operation: &Operation, raw: bool) -> Result<ReadResult> {
    Ok(match operation {
        Operation::Get(get) if raw => ReadResult::Record(reader.get(Keyspace::Data, &get.row)?),
        Operation::Get(get) => ReadResult::Answer(Answer::Got(read::get(reader, get)?)),
        Operation::Page(page) => match read::page(reader, page) {
            Ok(paged) => ReadResult::Answer(Answer::Paged(paged)),
            Err(read::Error::Request(error)) => ReadResult::Invalid(error.to_string()),
            Err(read::Error::Store(error)) => return Err(error),
        },
        Operation::Entries(entries) => {
            let found = entries.entries.iter();
            let found = found.map(|entry| reader.get(Keyspace::Data, &entry.row));
            ReadResult::Records(found.collect::<Result<_>>()?)
        }
        Operation::Rows(rows) => ReadResult::Answer(Answer::Rows(read::rows(reader, rows)?)),
        Operation::Write(_) | Operation::Prepare(_) | Operation::Finish(_) => {
            ReadResult::Failed("a write is not read".into())
        }
    })
}

#[cfg(test)]
mod tests {
    use kv_core::store::Error;

    use super::*;

    /// A reader whose point reads each take the given time.
    struct Disk(Duration);

    impl Reader for Disk {
        fn get(&self, _: Keyspace, _: &[u8]) -> Result<Option<Bytes>> {
            std::thread::sleep(self.0);
            Ok(None)
        }

        fn scan(&self, _: &KeyRange, _: bool, _: &mut Visitor<'_>) -> Result<()> {
            panic!("nobody knows how long that takes")
        }
    }

    struct Nothing;

    impl Reader for Nothing {
        fn get(&self, _: Keyspace, _: &[u8]) -> Result<Option<Bytes>> {
            Err(Error::NotCached)
        }

        fn scan(&self, _: &KeyRange, _: bool, _: &mut Visitor<'_>) -> Result<()> {
            Err(Error::NotCached)
        }
    }

    #[test]
    fn a_thread_that_others_wait_for_waits_little_for_disks() {
        let disk = Disk(READING_MAX);
        let prompt = Prompt {
            all: &disk,
            cached: &Nothing,
        };
        let read = || prompt.get(Keyspace::Data, b"k");
        assert!(read().is_ok());
        let (since, reading) = READING.get().unwrap();
        assert!(reading >= READING_MAX);
        // Move the window far into the future, so that it cannot expire during the test.
        READING.set(Some((since + SPAN * 1000, reading)));
        assert!(matches!(read(), Err(Error::NotCached)));
        READING.set(Some((since - SPAN, reading)));
        assert!(read().is_ok(), "it has time again");
        let range = KeyRange {
            keyspace: Keyspace::Data,
            start: Bytes::new(),
            end: Bytes::new(),
        };
        let scanned = prompt.scan(&range, false, &mut |_, _| true);
        assert!(matches!(scanned, Err(Error::NotCached)));
    }
}
