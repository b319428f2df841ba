//! Measures the load of the partitions that this reactor leads, and reports it to the metadata
//! leader. The scheduler may respond with a leader transfer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Reporter;
use crate::api::{Operation, Response};
use crate::context::Context;
use crate::context::config::Config;
use crate::context::tick_sets::poll_ticks;
use crate::heat::{LoadDistribution, Rates};
use crate::ids::GroupId;
use crate::lease_read::ReadDelegate;
use crate::meta::View;
use crate::meta::wire::Heat;
use crate::meta_client::MetadataClient;
use crate::partition::ReadResult;
use crate::replica::snapshot::Snapshots;
use crate::wire::Forward;

/// Ticks between halvings of the counts in the row samples.
const DECAY_TICKS: u64 = 10;
/// Load is reported immediately once it exceeds the last reported load times this factor, plus the
/// sampling threshold.
const GROWTH_FACTOR: f64 = 1.5;
/// A split key is reported once it has divided the load for this long, in µs. Sequential writes and
/// scans have moved past the key by then.
const STEADY_US: u64 = 1_500_000;
/// A partition with fewer requests per second is updated only every `IDLE_TICKS` ticks, or less
/// often on a reactor that leads many.
const IDLE_REQUESTS: f64 = 1.0;
const IDLE_TICKS: u64 = 2;
/// The maximum number of immediate reports per tick.
const REPORTS_PER_TICK_MAX: usize = 16;

#[derive(Debug, Default)]
struct LedPartition {
    term: u64,
    delegate: Arc<ReadDelegate>,
    rates: Rates,
    reported: f64,
    /// When the candidate split key was chosen, in µs, if there is one.
    candidate_at_us: Option<u64>,
    /// Whether the previous candidate divided the load until then.
    is_steady: bool,
}

/// The load of the partitions that this reactor leads.
#[derive(Debug, Default)]
pub(super) struct HeatTracker {
    led: BTreeMap<GroupId, LedPartition>,
}

impl HeatTracker {
    /// Tracks a partition that is led in `term`, or stops tracking it if that is `None`.
    pub(super) fn set_led(&mut self, cx: &Context, id: GroupId, term: Option<u64>) {
        let known = self.led.remove(&id);
        let Some((term, delegate)) = term.zip(cx.view.read_delegate(id)) else {
            return;
        };
        let led = known.filter(|led| led.term == term);
        let led = led.unwrap_or_else(|| LedPartition {
            term,
            delegate: delegate.clone(),
            rates: Rates::new(&delegate.meter, cx.now.mono_us),
            ..LedPartition::default()
        });
        self.led.insert(id, led);
    }
}

impl Reporter {
    pub fn tick_heat(
        &mut self,
        cx: &mut Context,
        snapshots: &Snapshots,
        meta_client: &MetadataClient,
    ) {
        let now = cx.now.mono_us;
        let sampling_threshold = sampling_threshold(&cx.config);
        let mut grown = Vec::new();
        let mut led = std::mem::take(&mut self.heats.led);
        let idle_ticks = IDLE_TICKS.max(poll_ticks(led.len()));
        let all = cx.ticks.is_multiple_of(idle_ticks) || cx.ticks.is_multiple_of(DECAY_TICKS);
        for (id, known) in &mut led {
            if !all && known.rates.cost() < IDLE_REQUESTS {
                continue;
            }
            known.rates.update(&known.delegate.meter, now);
            if cx.ticks.is_multiple_of(DECAY_TICKS) {
                known.delegate.meter.decay();
            }
            let has_grown =
                known.rates.cost() > known.reported * GROWTH_FACTOR + sampling_threshold;
            let is_sampled = known.rates.cost() >= sampling_threshold;
            let is_new = update_split_key(cx, *id, known, is_sampled);
            if (has_grown || is_new) && grown.len() < REPORTS_PER_TICK_MAX {
                grown.push(*id);
            }
        }
        self.heats.led = led;
        for id in grown {
            self.report_group(cx, snapshots, meta_client, id);
            self.note_heat_reported(id);
        }
    }

    /// Notes that a group's load was reported to the metadata leader.
    pub(super) fn note_heat_reported(&mut self, id: GroupId) {
        if let Some(led) = self.heats.led.get_mut(&id) {
            led.reported = led.rates.cost();
        }
    }

    /// The load to report for a group that this reactor leads.
    pub(super) fn heat_of(&self, cx: &Context, id: GroupId) -> Option<Heat> {
        let led = self.heats.led.get(&id)?;
        let rates = led.rates;
        let mut heat = Heat {
            reads_per_second: rates.reads,
            writes_per_second: rates.writes,
            bytes_per_second: rates.bytes,
            ..Default::default()
        };
        if rates.cost() >= sampling_threshold(&cx.config) {
            let shape = shape_of(&cx.view, id).unwrap_or_default();
            heat.split_key = shape
                .split_key
                .filter(|_| led.is_steady)
                .unwrap_or_default();
            heat.third_split_key = shape
                .third_split_key
                .filter(|_| led.is_steady)
                .unwrap_or_default();
            (heat.top, heat.top_share) = shape.top.unwrap_or_default();
            (heat.hot, heat.hot_share) = shape.hot.unwrap_or_default();
        }
        Some(heat)
    }
}

/// Records a request to a local leader.
pub fn meter(cx: &Context, group: GroupId, forward: &Forward) {
    let leads = |id| cx.replicas.get(&id).is_some_and(|r| r.group.is_leader());
    let Some(delegate) = cx.view.read_delegate(group).filter(|_| leads(group)) else {
        return;
    };
    let meter = &delegate.meter;
    match &forward.operation {
        Some(operation @ (Operation::Write(_) | Operation::Prepare(_))) => {
            if let Some(write) = operation.write() {
                meter.record_write(&write.row, prost::Message::encoded_len(write));
            }
        }
        Some(Operation::Entries(entries)) => {
            for entry in &entries.entries {
                meter.record_write(&entry.row, entry.record.len());
            }
        }
        Some(Operation::Get(get)) => meter.record_read(&get.row, 0),
        Some(Operation::Page(page)) => meter.record_read(&page.start, 0),
        Some(Operation::Finish(_) | Operation::Rows(_) | Operation::Archive(_)) | None => {}
    }
}

/// Records the bytes returned by a read, which was counted when it arrived.
pub fn meter_read_result(view: &View, group: GroupId, result: &ReadResult) {
    let bytes = match result {
        ReadResult::Response(Response::Get(got)) => got.item.as_ref().map_or(0, |item| item.len()),
        ReadResult::Response(Response::Page(paged)) => paged.bytes as usize,
        _ => return,
    };
    if let Some(delegate) = view.read_delegate(group) {
        delegate.meter.add_read_bytes(bytes);
    }
}

/// The rate of requests per second at which a partition's load is analyzed row by row.
fn sampling_threshold(config: &Config) -> f64 {
    f64::from(config.tuning.hot_requests) / 5.0
}

/// Finds the key that halves the load, and checks whether the previous one still divides it.
/// Returns whether the split key has just become stable.
fn update_split_key(cx: &Context, id: GroupId, led: &mut LedPartition, is_sampled: bool) -> bool {
    let was_steady = led.is_steady;
    if !is_sampled {
        if led.candidate_at_us.take().is_some() {
            led.delegate.meter.try_split_key(None);
        }
        led.is_steady = false;
        return false;
    }
    let now = cx.now.mono_us;
    if led.candidate_at_us.is_none_or(|at| now >= at + STEADY_US)
        && let Some(shape) = shape_of(&cx.view, id)
    {
        // An earlier term may have left a candidate in the meter.
        let was_tried = led.candidate_at_us.is_some();
        led.candidate_at_us = shape.split_key.as_ref().map(|_| now);
        led.is_steady = led.delegate.meter.try_split_key(shape.split_key) && was_tried;
    }
    led.is_steady && !was_steady
}

/// The distribution of load that the most requested rows imply.
fn shape_of(view: &View, id: GroupId) -> Option<LoadDistribution> {
    let rows = view.read_delegate(id)?.meter.rows();
    let record = view.group(id)?;
    let state = &view.state;
    let unit = |row: &Bytes| state.split_point(record, row);
    Some(LoadDistribution::from_sample(&rows, unit))
}
