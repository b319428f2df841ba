//! Reads one shard, or one segment of a snapshot, page by page.
//!
//! - `shard` and `segment`: one attempt to read a page of each.
//! - [`pace`]: the read limit of a scan.

pub mod pace;
mod segment;
mod shard;

use kv_pipeline_spec::status::State;
use kv_probes::causes::describe;
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};

pub use shard::RETENTION_MS;

use self::segment::SegmentReader;
use self::shard::ShardReader;
use crate::client;
use crate::context::Context;
use crate::lease::{Interruption, PageEnd};
use crate::problems::Problem;
use crate::record::Record;
use crate::sequence::Sequence;
use crate::store::{Checkpoint, Control};

const RECORDS_MAX: u32 = 1000;

/// Records, and the position after them.
pub struct Page {
    pub records: Vec<Record>,
    pub end: PageEnd,
    /// Held by an unusually large page, so that only one of them is in memory.
    _large: Option<OwnedSemaphorePermit>,
}

/// Why a page was not read.
enum Error {
    Expired,
    Client(client::Error),
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        Error::Client(error)
    }
}

enum Kind<'a> {
    Shard(ShardReader<'a>),
    Segment(SegmentReader<'a>),
}

/// A position in a shard or a segment.
pub struct Reader<'a> {
    context: &'a Context,
    kind: Kind<'a>,
    records_max: u32,
}

impl<'a> Reader<'a> {
    /// Starts after a checkpoint.
    pub fn new(context: &'a Context, control: &'a Control, checkpoint: &Checkpoint) -> Self {
        let kind = match checkpoint.segment.clone() {
            Some(segment) => {
                let count = checkpoint.position.number();
                Kind::Segment(SegmentReader::new(context, control, segment, count))
            }
            None => Kind::Shard(ShardReader::new(context, control, checkpoint)),
        };
        Reader {
            context,
            kind,
            records_max: RECORDS_MAX,
        }
    }

    /// Lowers the number of records in a page.
    pub fn limit_pages(&mut self, records: usize) {
        self.records_max = records.clamp(1, RECORDS_MAX as usize) as u32;
    }

    /// Reads the page after a position, or else after the last page, without moving on. Returns its
    /// records and its end, or `None` if there is no such page or it cannot be read at once.
    pub async fn peek(&self, after: Option<Sequence>) -> Option<(Vec<Record>, Sequence)> {
        let _permit = self.context.pages.try_acquire().ok()?;
        match &self.kind {
            Kind::Shard(reader) => reader.peek(after).await,
            Kind::Segment(reader) if after.is_none() => reader.peek().await,
            Kind::Segment(_) => None,
        }
    }

    /// Continues after `position`. Only aggregations do that, and they have no segments.
    pub fn seek(&mut self, position: Sequence) {
        if let Kind::Shard(reader) = &mut self.kind {
            reader.seek(position);
        }
    }

    /// Moves to the end of a shard if its service reports no progress, because any number of empty
    /// pages can lie between a checkpoint and the next change. That also skips unread records. The
    /// reader expires if it loses this position.
    pub async fn skip_empty_pages(&mut self) -> Result<(), Problem> {
        let Kind::Shard(reader) = &mut self.kind else {
            return Ok(());
        };
        Ok(reader.skip_empty_pages().await?)
    }

    /// Returns the next page, which may be empty. Keep the permit as long as the records.
    pub async fn next(&mut self) -> Result<(Page, Option<SemaphorePermit<'a>>), Interruption> {
        match &self.kind {
            Kind::Shard(reader) => reader.wait().await,
            Kind::Segment(reader) => reader.wait().await,
        }
        let context = self.context;
        let mut backoff = context.problems.backoff();
        loop {
            let permit = context.pages.acquire().await.ok();
            let outcome = match &mut self.kind {
                Kind::Shard(reader) => reader.read(self.records_max).await,
                Kind::Segment(reader) => reader.read(self.records_max).await,
            };
            let problem = match outcome {
                Ok(page) => return Ok((page, permit)),
                Err(Error::Expired) => return Err(Interruption::Expired),
                Err(Error::Client(error)) if error.is_not_found() => {
                    Problem::new(State::SourceUnavailable, describe(&error))
                }
                Err(Error::Client(error)) => error.into(),
            };
            drop(permit);
            backoff.wait(problem).await;
        }
    }
}
