//! A node's counters and leases for one table and its global indexes.

use smallvec::SmallVec;

use super::lease::{Lease, Supply};
use super::limits::{Limit, equal_share, limits_of};
use super::reservation::{Demand, Shape};
use crate::api::capacity::{Direction, Exceeded, LimitKind};
use crate::meta::MetaState;
use crate::meta::records::Table;
use crate::wire::capacity::{BucketId, CapacityRequest, Grant, UnitUsage, UsageReport};

/// The weight of the latest request in the average cost.
const COST_WEIGHT: f64 = 0.2;

/// The units that a request is charged, by keyspace. The keyspace that it addresses is first.
pub(super) type Charges = SmallVec<[(u64, f64); 3]>;

/// What a node has counted for one direction of a table or a global index.
#[derive(Clone, Debug, PartialEq)]
pub struct MeterReading {
    pub account: String,
    pub table: String,
    pub index: Option<String>,
    pub direction: Direction,
    /// The usage since the node began to count it.
    pub total: UnitUsage,
    /// The requests that were served although they exceeded a limit that is not enforced.
    pub unenforced_requests: u64,
    pub limits: [Option<Limit>; 2],
}

/// One direction of a table or a global index.
#[derive(Debug)]
struct Meter {
    keyspace: u64,
    index: Option<String>,
    direction: Direction,
    limits: [Option<Limit>; 2],
    /// The lease for each limit. It exists only while the limit is in use.
    leases: [Option<Box<Lease>>; 2],
    /// The average cost of an item, of a page of a query, and of a page of a scan.
    average: [f64; 3],
    /// Whether this meter has changed each average.
    has_samples: [bool; 3],
    total: UnitUsage,
    unreported: UnitUsage,
    unenforced_requests: u64,
}

impl Meter {
    fn new(keyspace: u64, index: Option<String>, direction: Direction) -> Meter {
        Meter {
            keyspace,
            index,
            direction,
            limits: [None, None],
            leases: [None, None],
            average: [0.0; 3],
            has_samples: [false; 3],
            total: UnitUsage::default(),
            unreported: UnitUsage::default(),
            unenforced_requests: 0,
        }
    }

    fn leases(&mut self, share: f64, now_us: u64) -> impl Iterator<Item = &mut Box<Lease>> {
        let slots = self.limits.iter().zip(&mut self.leases);
        slots.filter_map(move |(limit, lease)| {
            let limit = (*limit)?;
            Some(lease.get_or_insert_with(|| Box::new(Lease::new(limit, share, now_us))))
        })
    }

    fn count(&mut self, usage: UnitUsage) {
        self.total.add(&usage);
        self.unreported.add(&usage);
    }
}

/// The first limit that lacks tokens for a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortage {
    keyspace: u64,
    kind: LimitKind,
    units: f64,
    pub supply: Supply,
}

/// The meters of a table.
#[derive(Debug, Default)]
pub(super) struct Meters {
    /// The metadata revision that the limits come from.
    revision: u64,
    account: String,
    name: String,
    meters: Vec<Meter>,
    equal_share: f64,
    /// Whether a lease has asked for a grant since this flag was last taken.
    pub has_asked: bool,
}

impl Meters {
    /// Adopts the indexes and the limits of a newer metadata revision.
    pub fn refresh(&mut self, state: &MetaState, table: &Table) {
        if self.is_current(state) {
            return;
        }
        self.revision = state.revision();
        self.account.clone_from(&table.account);
        self.name.clone_from(&table.name);
        let indexes = table.indexes.iter();
        let indexes = indexes.filter(|index| !index.local && index.vector.is_none());
        let keyspaces = indexes.map(|index| (index.id, Some(&index.name)));
        let mut old = std::mem::take(&mut self.meters);
        for (keyspace, index) in std::iter::once((table.id, None)).chain(keyspaces) {
            for direction in Direction::ALL {
                let is_same = |m: &Meter| (m.keyspace, m.direction) == (keyspace, direction);
                let known = old.iter().position(is_same).map(|at| old.swap_remove(at));
                let mut meter =
                    known.unwrap_or_else(|| Meter::new(keyspace, index.cloned(), direction));
                meter.limits = limits_of(state, keyspace, direction);
                for (limit, slot) in meter.limits.iter().zip(&mut meter.leases) {
                    match (limit, slot.as_mut()) {
                        // Debt from a time without enforcement must not hold up requests.
                        (Some(limit), Some(lease))
                            if limit.is_enforced == lease.limit.is_enforced =>
                        {
                            lease.limit = *limit
                        }
                        _ => *slot = None,
                    }
                }
                self.meters.push(meter);
            }
        }
        if self.has_limits() {
            self.equal_share = equal_share(state);
        }
    }

    /// Whether the limits come from this metadata revision or a newer one.
    pub fn is_current(&self, state: &MetaState) -> bool {
        state.revision() <= self.revision
    }

    /// Whether the table or one of its indexes has a limit, enforced or not.
    pub fn has_limits(&self) -> bool {
        self.meters.iter().any(|m| m.limits != [None, None])
    }

    /// Returns meters that estimate costs as these do, but have no limits and no usage.
    pub fn empty_copy(&self) -> Meters {
        let copy = |meter: &Meter| Meter {
            average: meter.average,
            ..Meter::new(meter.keyspace, meter.index.clone(), meter.direction)
        };
        Meters {
            revision: self.revision,
            meters: self.meters.iter().map(copy).collect(),
            ..Meters::default()
        }
    }

    /// Adds the usage of a [copy](Self::empty_copy), and adopts the averages that it has changed.
    pub fn merge(&mut self, copy: &Meters) {
        for other in &copy.meters {
            let Some(meter) = self.find(other.keyspace, other.direction) else {
                continue;
            };
            meter.count(other.total);
            for at in (0..other.average.len()).filter(|at| other.has_samples[*at]) {
                meter.average[at] = other.average[at];
            }
        }
    }

    fn find(&mut self, keyspace: u64, direction: Direction) -> Option<&mut Meter> {
        let mut meters = self.meters.iter_mut();
        meters.find(|meter| meter.keyspace == keyspace && meter.direction == direction)
    }

    /// Estimates the cost of a request, and counts it toward the demand. A write is also charged to
    /// the global indexes, by what recent writes have cost there.
    pub fn offer(&mut self, demand: &Demand, now_us: u64) -> Charges {
        let mut charges = Charges::new();
        if demand.shape == Shape::Stream {
            return charges;
        }
        for meter in &mut self.meters {
            let is_addressed = meter.keyspace == demand.keyspace;
            let is_charged = is_addressed || demand.direction == Direction::Write;
            if meter.direction != demand.direction || !is_charged {
                continue;
            }
            let mut average = meter.average[demand.shape.average_at()] * f64::from(demand.items);
            // After one large item, a batch of small ones would otherwise be throttled.
            if demand.shape == Shape::Put {
                average = average.min(demand.units_min);
            }
            let units = average.max(if is_addressed { demand.units_min } else { 0.0 });
            let leases = meter.leases(self.equal_share, now_us);
            leases.for_each(|lease| lease.offer(units));
            charges.push((meter.keyspace, units));
        }
        charges
    }

    /// Returns the enforced limit and the unenforced limit that lack tokens, if any. A bucket that
    /// is known to be empty takes precedence.
    pub fn shortages(
        &mut self,
        direction: Direction,
        charges: &Charges,
        on_credit: bool,
        now_us: u64,
    ) -> [Option<Shortage>; 2] {
        let (mut shortages, share): ([Option<Shortage>; 2], _) = ([None; 2], self.equal_share);
        let mut has_asked = false;
        for &(keyspace, units) in charges {
            let meter = self.find(keyspace, direction).into_iter();
            for lease in meter.flat_map(|meter| meter.leases(share, now_us)) {
                let supply = lease.supply(units, on_credit, now_us);
                if supply == Supply::Available {
                    continue;
                }
                has_asked |= lease.ask_if_low(now_us);
                let first = &mut shortages[usize::from(!lease.limit.is_enforced)];
                if first
                    .is_none_or(|first| first.supply == Supply::Unknown && supply != first.supply)
                {
                    *first = Some(Shortage {
                        keyspace,
                        kind: lease.limit.kind,
                        units,
                        supply,
                    });
                }
            }
        }
        self.has_asked |= has_asked;
        shortages
    }

    /// Takes `units` from the leases of a keyspace, of which `unoffered` have yet to be counted as
    /// demand. If `skips_unenforced` is set, limits that are not enforced are left alone, because
    /// they would have rejected the request.
    pub fn charge(
        &mut self,
        (keyspace, direction): (u64, Direction),
        (units, unoffered): (f64, f64),
        skips_unenforced: bool,
        now_us: u64,
    ) {
        let (share, mut has_asked) = (self.equal_share, false);
        let meter = self.find(keyspace, direction).into_iter();
        for lease in meter.flat_map(|meter| meter.leases(share, now_us)) {
            lease.offer(unoffered);
            if lease.limit.is_enforced || !skips_unenforced {
                lease.charge(units);
                has_asked |= lease.ask_if_low(now_us);
            }
        }
        self.has_asked |= has_asked;
    }

    /// Counts a request that a limit rejects, and describes that limit.
    pub fn reject(&mut self, direction: Direction, shortage: Shortage) -> Exceeded {
        let index = self.find(shortage.keyspace, direction).and_then(|meter| {
            meter.count(UnitUsage {
                consumed: 0.0,
                throttled: shortage.units,
                throttled_requests: 1,
            });
            meter.index.clone()
        });
        Exceeded {
            kind: shortage.kind,
            direction,
            account: self.account.clone(),
            table: self.name.clone(),
            index,
        }
    }

    /// Counts a request that a limit would reject if it were enforced.
    pub fn excuse(&mut self, direction: Direction, shortage: Shortage) {
        if let Some(meter) = self.find(shortage.keyspace, direction) {
            meter.unenforced_requests += 1;
        }
    }

    /// Counts the units that a request has consumed in a keyspace, and returns them. `cost` gets
    /// the name of the index, if the keyspace is one. Only a request that `succeeded` shows what
    /// others will cost.
    pub fn consume(
        &mut self,
        keyspace: u64,
        demand: &Demand,
        succeeded: bool,
        cost: impl FnOnce(Option<&str>) -> f64,
    ) -> f64 {
        let Some(meter) = self.find(keyspace, demand.direction) else {
            return 0.0;
        };
        let consumed = cost(meter.index.as_deref());
        meter.count(UnitUsage {
            consumed,
            ..UnitUsage::default()
        });
        if succeeded {
            meter.has_samples[demand.shape.average_at()] = true;
            let average = &mut meter.average[demand.shape.average_at()];
            *average += (consumed / f64::from(demand.items.max(1)) - *average) * COST_WEIGHT;
        }
        consumed
    }

    /// Begins the periodic request. Returns whether there is anything to report.
    pub fn roll(&mut self, elapsed_us: u64, now_us: u64) -> bool {
        let mut has_news = false;
        for meter in &mut self.meters {
            has_news |= meter.unreported != UnitUsage::default();
            for lease in meter.leases.iter_mut().flatten() {
                lease.roll(elapsed_us, now_us);
                has_news = true;
            }
        }
        has_news
    }

    /// Drops the usage that has not been reported.
    pub fn drop_usage(&mut self) {
        for meter in &mut self.meters {
            meter.unreported = UnitUsage::default();
        }
    }

    /// Adds the leases that wait for a grant to `request`, and the usage if `with_usage` is set.
    pub fn report(&mut self, request: &mut CapacityRequest, with_usage: bool, now_us: u64) {
        for meter in &mut self.meters {
            let (keyspace, direction) = (meter.keyspace, meter.direction as i32);
            for (at, lease) in meter.leases.iter_mut().enumerate() {
                let bucket = BucketId {
                    keyspace,
                    direction,
                    is_table_limit: at == 1,
                };
                let report = lease.as_mut().and_then(|l| l.report(bucket, now_us));
                request.leases.extend(report);
            }
            if with_usage && meter.unreported != UnitUsage::default() {
                request.usage.push(UsageReport {
                    keyspace,
                    direction,
                    usage: std::mem::take(&mut meter.unreported),
                });
            }
        }
    }

    pub fn on_grant(&mut self, grant: &Grant, term: u64, now_us: u64) {
        if let Some(meter) = self.find(grant.bucket.keyspace, grant.bucket.direction()) {
            let slot = &mut meter.leases[usize::from(grant.bucket.is_table_limit)];
            slot.take_if(|lease| !lease.on_grant(grant, term, now_us));
        }
    }

    /// Returns the meters that have counted anything.
    pub fn readings(&self) -> impl Iterator<Item = MeterReading> {
        let used = self.meters.iter();
        let used = used.filter(|meter| meter.total != UnitUsage::default());
        used.map(|meter| MeterReading {
            account: self.account.clone(),
            table: self.name.clone(),
            index: meter.index.clone(),
            direction: meter.direction,
            total: meter.total,
            unenforced_requests: meter.unenforced_requests,
            limits: meter.limits,
        })
    }
}
