//! How hard the partitions are driven that are led here, told to the metadata's leader, which may want them led elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Shard;
use crate::api::{Answer, Operation};
use crate::heat::{Rates, Shape, divides};
use crate::ids::{GroupId, ReplicaId};
use crate::meta::wire::Heat;
use crate::partition::{Partition, ReadResult};
use crate::ticket::Ticket;
use crate::wire::{Forward, Lead};

/// Ticks between two halvings of what samples hold.
const DECAY_TICKS: u64 = 10;
/// A partition with fewer small requests a second, or as much in larger ones, is never too much for its node, unless set.
const HOT_REQUESTS: u32 = 500;
/// A load that has grown by so much since it was told is told at once: by this factor, and by as much as is worth a look.
const GROWN: f64 = 1.5;
/// A cut is told once it has divided the load for so long, µs. Where rows are written in their order, or scanned, the load has left it behind by then.
const STEADY_US: u64 = 1_500_000;
/// With fewer requests a second a partition is looked at every so many ticks.
const IDLE_REQUESTS: f64 = 1.0;
const IDLE_TICKS: u64 = 2;
/// Partitions told of at once in one tick.
const TOLD_MAX: usize = 16;

#[derive(Debug, Default)]
struct Led {
    term: u64,
    ticket: Arc<Ticket>,
    rates: Rates,
    told: f64,
    /// Where the load was to be cut at a moment, µs.
    cut: Option<(Bytes, u64)>,
    /// The cut before it still divided the load then.
    is_steady: bool,
}

/// What is known of partitions led here.
#[derive(Debug, Default)]
pub(super) struct Heats {
    led: BTreeMap<GroupId, Led>,
}

impl Shard {
    /// A request that this node's replica is asked to serve.
    pub(super) fn meter(&self, group: GroupId, forward: &Forward) {
        let leads = |id| self.replicas.get(&id).is_some_and(|r| r.group.is_leader());
        let Some(ticket) = self.view.ticket(group).filter(|_| leads(group)) else {
            return;
        };
        let meter = &ticket.meter;
        match &forward.operation {
            Some(operation @ (Operation::Write(_) | Operation::Prepare(_))) => {
                if let Some(write) = operation.write() {
                    meter.write(&write.row, prost::Message::encoded_len(write));
                }
            }
            Some(Operation::Entries(entries)) => {
                for entry in &entries.entries {
                    meter.write(&entry.row, entry.record.len());
                }
            }
            Some(Operation::Get(get)) => meter.read(&get.row, 0),
            Some(Operation::Page(page)) => meter.read(&page.start, 0),
            Some(Operation::Finish(_) | Operation::Rows(_)) | None => {}
        }
    }

    /// A read that was metered when it came has been made.
    pub(super) fn meter_found(&self, group: GroupId, result: &ReadResult) {
        let bytes = match result {
            ReadResult::Answer(Answer::Got(got)) => got.item.as_ref().map_or(0, |item| item.len()),
            ReadResult::Answer(Answer::Paged(paged)) => paged.bytes as usize,
            _ => return,
        };
        if let Some(ticket) = self.view.ticket(group) {
            ticket.meter.found(bytes);
        }
    }

    /// Requests a second, small ones, from which on a partition may be too much for its node.
    pub(super) fn hot_requests(&self) -> f64 {
        f64::from(match self.config.hot_requests {
            0 => HOT_REQUESTS,
            set => set,
        })
    }

    /// Requests a second from which on a partition's load is looked at row by row.
    fn look_at(&self) -> f64 {
        self.hot_requests() / 5.0
    }

    /// Other partitions may be led here than before, or in other terms.
    pub(super) fn follow_led(&mut self) {
        let mut known = std::mem::take(&mut self.heats.led);
        for (id, replica) in &self.replicas {
            let leads = replica.group.is_leader() && replica.partition().is_some();
            let Some(ticket) = self.view.ticket(*id).filter(|_| leads) else {
                continue;
            };
            let term = replica.group.term();
            let led = known.remove(id).filter(|led| led.term == term);
            let led = led.unwrap_or_else(|| Led {
                term,
                ticket: ticket.clone(),
                rates: Rates::new(&ticket.meter, self.now.mono_us),
                ..Led::default()
            });
            self.heats.led.insert(*id, led);
        }
    }

    pub(super) fn tick_heat(&mut self) {
        let now = self.now.mono_us;
        let look_at = self.look_at();
        let mut grown = Vec::new();
        let mut led = std::mem::take(&mut self.heats.led);
        let all = self.ticks.is_multiple_of(IDLE_TICKS);
        for (id, known) in &mut led {
            if !all && known.rates.cost() < IDLE_REQUESTS {
                continue;
            }
            known.rates.update(&known.ticket.meter, now);
            if self.ticks.is_multiple_of(DECAY_TICKS) {
                known.ticket.meter.decay();
            }
            let has_grown = known.rates.cost() > known.told * GROWN + look_at;
            let is_looked_at = known.rates.cost() >= look_at;
            let is_new = self.look_for_cut(*id, known, is_looked_at);
            if (has_grown || is_new) && grown.len() < TOLD_MAX {
                grown.push(*id);
            }
        }
        self.heats.led = led;
        for id in grown {
            self.report_group(id);
            self.told_heat(id);
        }
    }

    /// Looks where the load halves, and whether the last cut still divides it; returns whether that is news.
    fn look_for_cut(&self, id: GroupId, led: &mut Led, is_looked_at: bool) -> bool {
        let was_steady = led.is_steady;
        if !is_looked_at {
            (led.cut, led.is_steady) = (None, false);
            return false;
        }
        let now = self.now.mono_us;
        let is_due = |(_, at): &(Bytes, u64)| now >= at + STEADY_US;
        if led.cut.as_ref().is_none_or(is_due)
            && let Some((rows, shape)) = self.shape_of(id)
        {
            let cut = led.cut.take();
            led.is_steady = cut.is_some_and(|(cut, _)| divides(&rows, &cut));
            led.cut = shape.cut.map(|cut| (cut, now));
        }
        led.is_steady && !was_steady
    }

    /// The metadata's leader has been told of a group.
    pub(super) fn told_heat(&mut self, id: GroupId) {
        if let Some(led) = self.heats.led.get_mut(&id) {
            led.told = led.rates.cost();
        }
    }

    /// What is to be told of a group led here.
    pub(super) fn heat_of(&self, id: GroupId) -> Option<Heat> {
        let led = self.heats.led.get(&id)?;
        let rates = led.rates;
        let mut heat = Heat {
            reads_per_second: rates.reads,
            writes_per_second: rates.writes,
            bytes_per_second: rates.bytes,
            ..Default::default()
        };
        if rates.cost() >= self.look_at() {
            let (_, shape) = self.shape_of(id).unwrap_or_default();
            heat.cut = shape.cut.filter(|_| led.is_steady).unwrap_or_default();
            heat.third = shape.third.filter(|_| led.is_steady).unwrap_or_default();
            (heat.top, heat.top_share) = shape.top.unwrap_or_default();
            (heat.hot, heat.hot_share) = shape.hot.unwrap_or_default();
        }
        Some(heat)
    }

    /// The rows that are asked for most, and what that says.
    fn shape_of(&self, id: GroupId) -> Option<(Vec<(Bytes, u64)>, Shape)> {
        let rows = self.view.ticket(id)?.meter.rows();
        let record = self.view.group(id)?;
        let state = &self.view.state;
        let shape = Shape::of(&rows, |row| state.split_point(record, row));
        Some((rows, shape))
    }

    /// The metadata's leader wants this group to be led elsewhere.
    pub(super) fn on_lead(&mut self, lead: &Lead) {
        let (id, to) = (GroupId(lead.group), ReplicaId(lead.replica));
        let now = self.now;
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let is_splitting = replica.partition().is_some_and(Partition::is_splitting);
        let group = &replica.group;
        let may = group.is_leader()
            && group.term() == lead.term
            && !group.is_changing()
            && group.voters().contains(&to.0)
            && group.is_close(to, now)
            && !is_splitting
            // What is kept for a copy that is being made is here alone: it would begin again.
            && !self.tails.hold(id);
        if may {
            self.counts.leads_moved += 1;
            replica.group.transfer(to);
            self.dirty.insert(id);
        }
    }
}
