//! Reads the pages of one segment of a snapshot, and turns their items into records.

use std::sync::atomic::Ordering;

use super::pace::Pace;
use super::{Error, Page};
use crate::client;
use crate::client::scan::{Scanned, Segment};
use crate::clock::now_ms;
use crate::context::Context;
use crate::lease::PageEnd;
use crate::record::{Record, Snapshot};
use crate::sequence::Sequence;
use crate::store::Control;

/// The number of items from which a probe is chosen.
const PEEKED_ITEMS: u32 = 8;

pub struct SegmentReader<'a> {
    context: &'a Context,
    control: &'a Control,
    /// `None` after the last item.
    segment: Option<Segment>,
    /// The number of items so far. It is the sequence number of the last one, and is therefore
    /// below those of the stream.
    count: u128,
    pace: Pace,
}

impl<'a> SegmentReader<'a> {
    pub fn new(context: &'a Context, control: &'a Control, segment: Segment, count: u128) -> Self {
        SegmentReader {
            context,
            control,
            segment: Some(segment),
            count,
            pace: Pace::default(),
        }
    }

    async fn scan(&self, segment: &Segment, limit: u32) -> Result<Scanned, client::Error> {
        let source = self.context.source(self.control.reversed);
        let page = source.client.scan_segment(&source.table, segment, limit);
        page.await
    }

    fn records_of(&self, page: &mut Scanned) -> Result<Vec<Record>, client::Error> {
        let snapshot = Snapshot {
            arn: &self.control.streams[0],
            generation: &self.control.generation,
            key_names: &self.control.key_names,
            time_ms: now_ms(),
        };
        let items = page.items.drain(..).zip(self.count + 1..);
        let records = items.map(|(item, number)| snapshot.record(item.get(), number.into()));
        Ok(records.collect::<Result<_, _>>()?)
    }

    /// Returns the next items or, at the end of the segment, the first items of the table. No
    /// change is delivered before the snapshot ends, so one bad item would otherwise wait forever.
    pub async fn peek(&self) -> Option<(Vec<Record>, Sequence)> {
        let segment = self.segment.clone().unwrap_or(Segment::new(0, 1));
        let mut page = self.scan(&segment, PEEKED_ITEMS).await.ok()?;
        let records = self.records_of(&mut page).ok()?;
        let end = records.last()?.sequence;
        Some((records, end))
    }

    /// Waits until the next page is due.
    pub async fn wait(&self) {
        self.pace.wait().await;
    }

    pub async fn read(&mut self, limit: u32) -> Result<Page, Error> {
        let segments = self.context.segments.load(Ordering::Relaxed).max(1);
        let rate = self.context.pipeline.read_limit;
        let rate = rate.map(|limit| limit / segments as f64);
        let (mut records, mut large) = (Vec::new(), None);
        if let Some(segment) = &self.segment {
            let limit = self.pace.begin(rate, limit);
            let mut page = self.scan(segment, limit).await?;
            records = self.records_of(&mut page)?;
            self.pace.charge(rate, page.units, records.len());
            self.context.metrics.scanned.inc_by(records.len() as u64);
            (self.segment, large) = (page.next, page.large);
            self.count += records.len() as u128;
        }
        // With a limit, an empty page ends the segment after the last read has been paid for. The
        // checkpoint keeps its cursor until then.
        let is_last = self.segment.is_none() && (rate.is_none() || self.pace.is_due());
        let end = PageEnd {
            position: self.count.into(),
            segment: self.segment.clone(),
            is_last,
            ..PageEnd::default()
        };
        Ok(Page {
            records,
            end,
            _large: large,
        })
    }
}
