//! Compares the source of a copy with its target, also while both are being written.
//!
//! It scans each table, and looks the keys up in the other one. An item that differs is only a
//! suspect, because its change may be on its way. It is read again after the lag has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use kv_model::{AttributeValue, Item};
use kv_pipeline_spec::status::State;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::{POLL, describe, require_copy, say};
use crate::client::items::KEYS_MAX;
use crate::client::scan::{Segment, UNIT_BYTES};
use crate::clock::now_ms;
use crate::context::{Context, Side};
use crate::problems::Problem;
use crate::reader::pace::Pace;
use crate::record::{decode, encode};
use crate::store::Control;
use crate::worker::read_view;
use crate::{client, tables};

/// The number of segments that are scanned at a time.
const SEGMENTS: u32 = 8;
const PAGE_ITEMS: u32 = 1000;
/// The number of suspects that are collected before they are read again.
const SUSPECTS_MAX: usize = 5000;
/// The comparison ends at this number of items that differ or cannot be compared.
const DIFFERENCES_MAX: usize = 1000;
/// How often a suspect is read again.
const ROUNDS_MAX: usize = 8;
/// The age that a report of the lag can have.
const REPORT_AGE: Duration = Duration::from_secs(2);
const LAG_WAIT_MAX: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How an item of the target differs from that of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Difference {
    Missing,
    Extra,
    Different,
}

/// What is needed of an item to compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Summary {
    digest: [u8; 32],
    /// Whether TTL may delete the item at any time.
    is_expired: bool,
}

fn difference(source: Option<Summary>, target: Option<Summary>) -> Option<Difference> {
    match (source, target) {
        (Some(source), Some(target)) => {
            (source.digest != target.digest).then_some(Difference::Different)
        }
        (Some(source), None) => (!source.is_expired).then_some(Difference::Missing),
        (None, Some(target)) => (!target.is_expired).then_some(Difference::Extra),
        (None, None) => None,
    }
}

/// A suspect's source and copy in the last round in which the source seemed unchanged.
#[derive(Default)]
struct Evidence(Option<[Option<Summary>; 2]>);

impl Evidence {
    /// Records a round, and returns whether it repeats the same difference. One round proves
    /// nothing, because the source may have changed and changed back between its two reads.
    fn confirm(&mut self, [before, copy, after]: [Option<Summary>; 3]) -> bool {
        before == after && self.0.replace([after, copy]) == Some([after, copy])
    }
}

/// The result of a comparison.
#[derive(Default)]
pub struct Report {
    /// The number of items in the source and in the target.
    scanned: [u64; 2],
    /// By the JSON of their keys.
    differences: BTreeMap<String, Difference>,
    /// The keys of the items that differed whenever they were read, but kept changing.
    changing: BTreeSet<String>,
    /// Why the pipeline may not have delivered some of the differences yet.
    delay: Option<String>,
}

impl Report {
    pub fn has_differences(&self) -> bool {
        !self.differences.is_empty()
    }

    /// Returns whether every item was compared, and is equal.
    pub fn is_equal(&self) -> bool {
        !self.has_differences() && self.changing.is_empty()
    }

    fn is_full(&self) -> bool {
        self.differences.len() + self.changing.len() >= DIFFERENCES_MAX
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts = [0; 3];
        for (key, difference) in &self.differences {
            let index = *difference as usize;
            counts[index] += 1;
            writeln!(f, "{:<11}{key}", ["missing", "extra", "different"][index])?;
        }
        for key in &self.changing {
            writeln!(f, "{:<11}{key}", "changing")?;
        }
        let ([source, target], [missing, extra, different]) = (self.scanned, counts);
        writeln!(
            f,
            "Read {source} items of the source and {target} of the target."
        )?;
        if self.is_equal() {
            if source != target {
                writeln!(
                    f,
                    "The counts differ because items changed or expired during the scans."
                )?;
            }
            return write!(f, "Found no differences.");
        }
        if self.is_full() {
            writeln!(f, "The comparison has stopped early, so there may be more.")?;
        }
        if let Some(delay) = &self.delay {
            writeln!(
                f,
                "Some changes may not have been delivered, because {delay}."
            )?;
        }
        if !self.has_differences() {
            let count = self.changing.len();
            return write!(
                f,
                "Inconclusive: {count} of the items changed too often to be compared."
            );
        }
        write!(
            f,
            "Found differences: {missing} missing in the target, {extra} extra, {different} \
            different."
        )
    }
}

struct Comparison<'a> {
    context: &'a Context,
    /// The source and the target.
    sides: [&'a Side; 2],
    /// The read limit of each side.
    rates: [Option<f64>; 2],
    key_names: Vec<String>,
    ttl_attribute: Option<String>,
    /// Whether a change can still be on its way.
    is_live: bool,
    /// The JSON of the keys.
    suspects: Mutex<BTreeSet<String>>,
    report: Mutex<Report>,
}

/// Compares both tables. Unless `is_live`, the pipeline must have stopped.
///
/// # Errors
/// Also fails during the snapshot. Differences are no error.
pub async fn run(context: &Context, is_live: bool) -> Result<Report, Problem> {
    require_copy(context)?;
    let control = Control::read(context).await?;
    if control.is_some()
        && let Some(snapshot) = read_view(context).await?.0.status(now_ms()).snapshot
    {
        let message = format!("the snapshot is not complete ({snapshot}); wait for it");
        return Err(Problem::new(State::SnapshotRunning, message));
    }
    let is_reversed = control.as_ref().is_some_and(|control| control.reversed);
    let sides @ [source, target] = [context.source(is_reversed), context.target(is_reversed)];
    let (original, copy) = (
        describe("source", source).await?,
        describe("target", target).await?,
    );
    if original.key() != copy.key() {
        let message = format!("{source} and {target} have different keys");
        return Err(Problem::misconfigured(message));
    }
    let mut rates = [None; 2];
    rates[usize::from(is_reversed)] = context.pipeline.read_limit;
    let comparison = Comparison {
        context,
        sides,
        rates,
        key_names: original.key_names(),
        ttl_attribute: tables::ttl_attribute(&source.client, &source.table).await?,
        is_live: is_live && control.is_some(),
        suspects: Mutex::default(),
        report: Mutex::default(),
    };
    say(&format!("Comparing {source} with {target}."));
    tokio::select! {
        outcome = comparison.run() => outcome?,
        () = comparison.show_progress() => {}
    }
    Ok(comparison.report.into_inner())
}

impl Comparison<'_> {
    async fn run(&self) -> Result<(), Problem> {
        for side in 0..self.sides.len() {
            let segments = (0..SEGMENTS).map(|index| Segment::new(index, SEGMENTS));
            try_join_all(segments.map(|segment| self.scan(side, segment))).await?;
        }
        self.settle(0).await
    }

    async fn show_progress(&self) {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let [source, target] = self.report.lock().scanned;
            say(&format!(
                "So far: {source} items of the source and {target} of the target."
            ));
        }
    }

    fn is_over(&self) -> bool {
        self.report.lock().is_full()
    }

    /// Returns the summary of an item, and the capacity units of reading it alone.
    fn summarize(&self, item: &Item) -> (Summary, usize) {
        let expiry = self.ttl_attribute.as_ref().and_then(|name| item.get(name));
        let seconds: Option<f64> = match expiry {
            Some(AttributeValue::N(number)) => number.to_string().parse().ok(),
            _ => None,
        };
        // DynamoDB keeps an item whose time is more than five years ago.
        let age = seconds.map(|seconds| now_ms() as f64 / 1000.0 - seconds);
        let summary = Summary {
            digest: Sha256::digest(encode(item)).into(),
            is_expired: age.is_some_and(|age| (0.0..5.0 * 365.0 * 86_400.0).contains(&age)),
        };
        let units = kv_model::value::item_size(item).div_ceil(UNIT_BYTES);
        (summary, units)
    }

    /// Reads the items of these keys from one side, at a share of its read limit.
    async fn look_up(
        &self,
        side: usize,
        keys: &[Item],
        share: f64,
    ) -> Result<Vec<Option<Summary>>, client::Error> {
        let (Side { client, table }, mut pace) = (self.sides[side], Pace::default());
        let (rate, mut summaries) = (self.rates[side].map(|rate| rate * share), Vec::new());
        let mut rest = keys;
        while !rest.is_empty() {
            let count = pace.begin(rate, KEYS_MAX as u32) as usize;
            let (batch, later) = rest.split_at(count.min(rest.len()));
            let mut units = 0;
            for item in client.get_many(table, batch).await? {
                let found = item.map(|item| self.summarize(&item));
                units += found.map_or(1, |(_, units)| units);
                summaries.push(found.map(|(summary, _)| summary));
            }
            pace.charge(rate, units as f64, batch.len());
            pace.wait().await;
            rest = later;
        }
        Ok(summaries)
    }

    /// Scans a segment of one side, and collects the suspects among its items.
    async fn scan(&self, side: usize, first: Segment) -> Result<(), Problem> {
        let (Side { client, table }, share) = (self.sides[side], 1.0 / f64::from(SEGMENTS));
        let (rate, mut pace) = (self.rates[side].map(|rate| rate * share), Pace::default());
        let mut rest = Some(first);
        while let Some(segment) = rest.take().filter(|_| !self.is_over()) {
            pace.wait().await;
            let limit = pace.begin(rate, PAGE_ITEMS);
            let page = client.scan_segment(table, &segment, limit).await?;
            pace.charge(rate, page.units, page.items.len());
            self.report.lock().scanned[side] += page.items.len() as u64;
            let (mut keys, mut summaries) = (Vec::new(), Vec::new());
            for item in page.items {
                let mut item = decode(item.get()).map_err(client::Error::from)?;
                summaries.push(self.summarize(&item).0);
                item.retain(|name, _| self.key_names.contains(name));
                keys.push(item);
            }
            rest = page.next;
            drop(page.large);
            let others = self.look_up(1 - side, &keys, share).await?;
            for ((key, own), other) in keys.iter().zip(summaries).zip(others) {
                // The scan of the source has compared the items that both sides have.
                if difference(Some(own), other).is_some() && (side == 0 || other.is_none()) {
                    self.suspects.lock().insert(encode(key));
                }
            }
            self.settle(SUSPECTS_MAX).await?;
        }
        Ok(())
    }

    /// Reads the suspects again, if there are more than `count`, and reports those that stay.
    async fn settle(&self, count: usize) -> Result<(), Problem> {
        if self.suspects.lock().len() <= count || self.is_over() {
            return Ok(());
        }
        let suspects = std::mem::take(&mut *self.suspects.lock());
        let mut left: Vec<_> = suspects
            .into_iter()
            .map(|key| (key, Evidence::default()))
            .collect();
        for _ in 0..ROUNDS_MAX {
            let keys: Result<Vec<Item>, _> = left.iter().map(|(key, _)| decode(key)).collect();
            let keys = keys.map_err(client::Error::from)?;
            let before = self.look_up(0, &keys, 1.0).await?;
            let delay = self.wait_for_lag().await?;
            let copies = self.look_up(1, &keys, 1.0).await?;
            let after = self.look_up(0, &keys, 1.0).await?;
            let mut report = self.report.lock();
            report.delay = delay.or(report.delay.take());
            for (at, (key, mut evidence)) in std::mem::take(&mut left).into_iter().enumerate() {
                let found = difference(before[at], copies[at]);
                let Some(found) = found.and(difference(after[at], copies[at])) else {
                    continue;
                };
                if !evidence.confirm([before[at], copies[at], after[at]]) {
                    left.push((key, evidence));
                } else if !report.is_full() {
                    report.differences.insert(key, found);
                }
            }
            if left.is_empty() {
                return Ok(());
            }
        }
        let mut report = self.report.lock();
        for (key, _) in left {
            if !report.is_full() {
                report.changing.insert(key);
            }
        }
        Ok(())
    }

    /// Waits until the pipeline has delivered the changes up to now. Returns why it has not, if it
    /// has not.
    async fn wait_for_lag(&self) -> Result<Option<String>, Problem> {
        let started = Instant::now();
        if !self.is_live {
            return Ok(None);
        }
        loop {
            let status = read_view(self.context).await?.0.status(now_ms());
            let (lag, waited) = (status.lag_seconds, started.elapsed());
            match status.state {
                State::CutOver => return Ok(Some("the pipeline has been cut over".into())),
                State::Running if waited >= Duration::from_secs(lag) + REPORT_AGE => {
                    return Ok(None);
                }
                State::Running if waited < LAG_WAIT_MAX => tokio::time::sleep(POLL).await,
                State::Running => return Ok(Some(format!("the lag is {lag} seconds"))),
                state => return Ok(Some(format!("the pipeline's state is {}", state.name()))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_is_extra_only_once_its_copy_stops_changing() {
        let mut evidence = Evidence::default();
        let confirmed = [1, 2, 3, 3].map(|version| {
            let copy = Summary {
                digest: [version; 32],
                is_expired: false,
            };
            evidence.confirm([None, Some(copy), None])
        });
        assert_eq!(confirmed, [false, false, false, true]);
    }

    #[test]
    fn an_expired_item_may_be_missing_on_either_side() {
        let item = |digest, is_expired| {
            let digest = [digest; 32];
            Some(Summary { digest, is_expired })
        };
        for (source, target, expected) in [
            (item(1, false), item(1, false), None),
            (item(1, false), None, Some(Difference::Missing)),
            (None, item(1, false), Some(Difference::Extra)),
            (item(1, true), item(2, false), Some(Difference::Different)),
            (item(1, true), None, None),
            (None, item(1, true), None),
        ] {
            assert_eq!(difference(source, target), expected);
        }
    }
}
