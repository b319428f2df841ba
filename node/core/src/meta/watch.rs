//! The watch protocol, by which nodes without a metadata replica follow the metadata.
//!
//! ```text
//!   watcher (Download)                        any metadata replica (Source)
//!   MetaWatch{revision} ────────────────────► the history reaches back that far: the changed rows
//!                                             otherwise: all rows of a pinned snapshot
//!   adds the page to a private copy ◄──────── MetaEvents{revision, offset, rows, partial}
//!   MetaWatch{revision, cursor} ────────────► the next page, until one is not partial
//!   publishes the copy, and asks again if the replica has a later revision
//! ```
//! A transfer is the list of rows that leads to one revision. That list is the same on every
//! replica, so a watcher can resume a transfer at any replica that still has it. The watcher asks
//! for one page at a time, which limits what is in flight.
//!
//! Invariant: a watcher publishes only complete revisions.

use std::collections::{BTreeMap, VecDeque};

use super::state::MetaState;
use super::wire::{Cursor, MetaEvents, MetaWatch, Row};
use crate::mutants::{Mutant, active};
use crate::stored::Undecodable;

/// The default size of a page, in bytes. A page ends with the row that reaches this size.
pub const PAGE_BYTES: usize = 512 << 10;
/// The size of the history, in pages.
const HISTORY_PAGES: usize = 32;
/// Approximate memory of a row beyond its key and value, in bytes.
const ROW_OVERHEAD_BYTES: usize = 64;
/// The maximum number of pinned snapshots. Each keeps the records alive that have changed since.
const SNAPSHOTS_MAX: usize = 4;
/// A snapshot that no watcher has read for this long is released, in µs.
const SNAPSHOT_IDLE_US: u64 = 10_000_000;

fn row_bytes(row: &Row) -> usize {
    ROW_OVERHEAD_BYTES + row.key.len() + row.value.as_ref().map_or(0, |value| value.len())
}

/// The rows that one revision changed.
#[derive(Debug)]
struct Revision {
    number: u64,
    rows: Vec<Row>,
    bytes: usize,
}

#[derive(Debug)]
struct Snapshot {
    state: MetaState,
    read_at_us: u64,
}

/// The side of a metadata replica: recent changes, and the snapshots that watchers are reading.
#[derive(Debug)]
pub struct Source {
    page_bytes: usize,
    /// Consecutive revisions up to the current one.
    history: VecDeque<Revision>,
    history_bytes: usize,
    /// By revision.
    snapshots: BTreeMap<u64, Snapshot>,
}

impl Default for Source {
    fn default() -> Self {
        Source::new(PAGE_BYTES)
    }
}

impl Source {
    /// `page_bytes` must be positive.
    pub fn new(page_bytes: usize) -> Source {
        Source {
            page_bytes,
            history: VecDeque::new(),
            history_bytes: 0,
            snapshots: BTreeMap::new(),
        }
    }

    /// Records the rows that a revision changed, and drops the oldest revisions if necessary.
    pub fn push(&mut self, number: u64, rows: Vec<Row>) {
        let bytes = rows.iter().map(row_bytes).sum();
        self.history_bytes += bytes;
        self.history.push_back(Revision {
            number,
            rows,
            bytes,
        });
        while self.history_bytes > HISTORY_PAGES * self.page_bytes
            && let Some(oldest) = self.history.pop_front()
        {
            self.history_bytes -= oldest.bytes;
        }
    }

    /// Forgets everything. The state was replaced, so the history no longer leads to it.
    pub fn clear(&mut self) {
        *self = Source::new(self.page_bytes);
    }

    /// Releases the snapshots that watchers have finished or abandoned.
    pub fn release_idle(&mut self, now_us: u64) {
        self.snapshots
            .retain(|_, snapshot| now_us < snapshot.read_at_us + SNAPSHOT_IDLE_US);
    }

    /// Returns the next page for a watcher. If the watcher's transfer cannot be resumed here, the
    /// page starts another one. A watcher that is up to date, or ahead, gets no rows.
    pub fn page(&mut self, watch: &MetaWatch, state: &MetaState, now_us: u64) -> MetaEvents {
        let base = watch.revision;
        let resumed = watch
            .cursor
            .and_then(|cursor| self.read(base, cursor, state, now_us));
        let page = resumed.or_else(|| {
            let cursor = self.start(base, state, now_us)?;
            Some(MetaEvents {
                replaces: watch.cursor,
                ..self.read(base, cursor, state, now_us)?
            })
        });
        let nothing = MetaEvents {
            base,
            revision: base,
            ..Default::default()
        };
        MetaEvents {
            latest: state.revision(),
            ..page.unwrap_or(nothing)
        }
    }

    /// Returns the revisions after `base`, or `None` if the history does not have the first.
    fn history_after(&self, base: u64) -> Option<impl Iterator<Item = &Revision>> {
        let skipped = base
            .checked_add(1)?
            .checked_sub(self.history.front()?.number)?;
        let skipped = usize::try_from(skipped).ok()?;
        (skipped < self.history.len()).then(|| self.history.range(skipped..))
    }

    /// Chooses the transfer for a watcher at `base`. Returns `None` if it needs none.
    fn start(&mut self, base: u64, state: &MetaState, now_us: u64) -> Option<Cursor> {
        if base >= state.revision() {
            return None;
        }
        let mut bytes = 0;
        let fits = |revision: &&Revision| {
            bytes += revision.bytes;
            bytes <= self.page_bytes
        };
        let by_history = self.history_after(base).map(|revisions| {
            let last = revisions.take_while(fits).last();
            last.map_or(base + 1, |revision| revision.number)
        });
        Some(Cursor {
            snapshot: by_history.is_none(),
            revision: by_history.unwrap_or_else(|| self.pin(base, state, now_us)),
            offset: 0,
        })
    }

    /// Returns the revision of a pinned snapshot that is later than `base`.
    fn pin(&mut self, base: u64, state: &MetaState, now_us: u64) -> u64 {
        let is_full = self.snapshots.len() >= SNAPSHOTS_MAX;
        // Sharing a snapshot keeps new watchers from evicting one that others have half read.
        if let Some(&newest) = self.snapshots.keys().next_back()
            && newest > base
            && (is_full || newest == state.revision() || self.history_after(newest).is_some())
        {
            return newest;
        }
        if is_full {
            let snapshots = self.snapshots.iter();
            let idlest = snapshots.min_by_key(|(_, snapshot)| snapshot.read_at_us);
            let idlest = idlest.map(|(revision, _)| *revision);
            self.snapshots
                .retain(|revision, _| Some(*revision) != idlest);
        }
        let snapshot = Snapshot {
            state: state.clone(),
            read_at_us: now_us,
        };
        self.snapshots.insert(state.revision(), snapshot);
        state.revision()
    }

    /// Returns the page at a cursor, or `None` if this replica does not have the transfer.
    fn read(
        &mut self,
        base: u64,
        cursor: Cursor,
        state: &MetaState,
        now_us: u64,
    ) -> Option<MetaEvents> {
        if cursor.revision > state.revision() {
            return None;
        }
        let offset = usize::try_from(cursor.offset).ok()?;
        let (rows, partial) = if cursor.snapshot {
            let snapshot = self.snapshots.get_mut(&cursor.revision)?;
            snapshot.read_at_us = now_us;
            let state = if active(Mutant::PagesFromLiveMetadata) {
                state
            } else {
                &snapshot.state
            };
            take_page(state.rows_from(offset), self.page_bytes)
        } else {
            let revisions = self.history_after(base)?;
            let revisions = revisions.take_while(|revision| revision.number <= cursor.revision);
            let rows = revisions.flat_map(|revision| &revision.rows);
            take_page(rows.skip(offset).cloned(), self.page_bytes)
        };
        Some(MetaEvents {
            base,
            revision: cursor.revision,
            snapshot: cursor.snapshot,
            offset: cursor.offset,
            rows,
            partial,
            ..Default::default()
        })
    }
}

/// Returns the rows of one page, and whether more rows follow.
pub(crate) fn take_page(rows: impl Iterator<Item = Row>, page_bytes: usize) -> (Vec<Row>, bool) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows {
        if bytes >= page_bytes {
            return (page, true);
        }
        bytes += row_bytes(&row);
        page.push(row);
    }
    (page, false)
}

/// What a page did to a [`Download`].
#[derive(Debug, PartialEq)]
pub enum Received {
    /// The page was a duplicate, out of order or empty.
    Ignored,
    /// The transfer has more pages.
    Partial,
    /// The metadata at the transfer's revision.
    Complete(Box<MetaState>),
}

#[derive(Debug)]
struct Transfer {
    /// The revision that the transfer started from.
    base: u64,
    cursor: Cursor,
    state: MetaState,
}

/// The side of a watcher: the transfer that it has received a part of, if any.
#[derive(Debug, Default)]
pub struct Download {
    transfer: Option<Transfer>,
}

impl Download {
    pub fn is_active(&self) -> bool {
        self.transfer.is_some()
    }

    /// Returns the request of a watcher that has published `current`.
    pub fn request(&mut self, current: &MetaState) -> MetaWatch {
        self.drop_if_obsolete(current);
        MetaWatch {
            revision: current.revision(),
            cursor: self.transfer.as_ref().map(|transfer| transfer.cursor),
        }
    }

    /// The node's own metadata replica may publish revisions during a transfer.
    fn drop_if_obsolete(&mut self, current: &MetaState) {
        self.transfer.take_if(|transfer| {
            if transfer.cursor.snapshot {
                transfer.cursor.revision <= current.revision()
            } else {
                transfer.base != current.revision()
            }
        });
    }

    /// Adds a page. `current` is the last complete state. Tables that `known` has too are shared
    /// with it.
    ///
    /// # Errors
    /// Fails if a row cannot be decoded. The whole transfer is then dropped.
    pub fn receive(
        &mut self,
        current: &MetaState,
        known: &MetaState,
        page: &MetaEvents,
    ) -> Result<Received, Undecodable> {
        self.drop_if_obsolete(current);
        if page.revision <= current.revision() || !page.snapshot && page.base != current.revision()
        {
            return Ok(Received::Ignored);
        }
        let at = Cursor {
            snapshot: page.snapshot,
            revision: page.revision,
            offset: page.offset,
        };
        let expected = self.transfer.as_ref().map(|transfer| transfer.cursor);
        // Late responses to earlier requests must not restart a transfer that makes progress.
        let starts = page.offset == 0 && (expected.is_none() || expected == page.replaces);
        let mut transfer = match self.transfer.take_if(|_| starts || expected == Some(at)) {
            Some(transfer) if !starts => transfer,
            None if !starts => return Ok(Received::Ignored),
            _ => Transfer {
                base: current.revision(),
                cursor: at,
                state: if page.snapshot {
                    MetaState::default()
                } else {
                    current.clone()
                },
            },
        };
        for row in &page.rows {
            transfer.state.put_row(&row.key, row.value.clone())?;
            transfer.state.share_table(&row.key, known);
        }
        Ok(if page.partial {
            transfer.cursor.offset += page.rows.len() as u64;
            self.transfer = Some(transfer);
            Received::Partial
        } else if transfer.state.revision() == page.revision {
            Received::Complete(Box::new(transfer.state))
        } else {
            Received::Ignored
        })
    }
}

#[cfg(test)]
mod tests;
