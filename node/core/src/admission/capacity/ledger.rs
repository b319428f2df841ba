//! The usage of the whole cluster, which the metadata leader adds up from the nodes' reports. It is
//! kept only in memory, so an election loses the minute in progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::quotas::ACTIVE_US;
use super::{SECOND_US, seconds};
use crate::api::capacity::Direction;
use crate::meta::MetaState;
use crate::time::Now;
use crate::wire::capacity::{UnitUsage, UsageReport};

/// The period over which the current rates are averaged, in µs.
const RATE_WINDOW_US: u64 = 10 * SECOND_US;
const MINUTE_MS: u64 = 60_000;

/// A table or a global index, and a direction.
pub type MeterId = (u64, Direction);

/// The usage in one minute of the leader's wall clock.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClosedMinute {
    /// Minutes since the Unix epoch.
    pub minute: u64,
    /// The seconds of the minute in which this leader has counted.
    pub seconds: f64,
    /// Only the meters that were used.
    pub usage: BTreeMap<MeterId, UnitUsage>,
}

/// The usage in the last complete window of about ten seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsageRates {
    /// The length of the window.
    pub seconds: f64,
    pub usage: BTreeMap<MeterId, UnitUsage>,
}

/// The usage that one leader has counted.
#[derive(Debug, Default)]
pub struct UsageLedger {
    /// When the window began in monotonic µs, and its usage.
    window: (Option<u64>, BTreeMap<MeterId, UnitUsage>),
    rates: Arc<UsageRates>,
    /// The number of the open minute, when it began in monotonic µs, and its usage.
    minute: (Option<(u64, u64)>, BTreeMap<MeterId, UnitUsage>),
    closed: Option<Arc<ClosedMinute>>,
    /// When each active table was last reported, in monotonic µs.
    used_at_us: BTreeMap<u64, u64>,
}

impl UsageLedger {
    /// Adds a node's reports. Those of unknown tables are dropped, which bounds the memory.
    pub fn record(&mut self, state: &MetaState, reports: &[UsageReport], now_us: u64) {
        for report in reports {
            let Some(table) = state.table_of_keyspace(report.keyspace) else {
                continue;
            };
            self.used_at_us.insert(table.id, now_us);
            for sums in [&mut self.window.1, &mut self.minute.1] {
                let sum = sums.entry((report.keyspace, report.direction()));
                sum.or_default().add(&report.usage);
            }
        }
    }

    /// The number of tables that have had requests in the last few seconds.
    pub fn active_tables(&self) -> u32 {
        self.used_at_us.len() as u32
    }

    /// Ends the window if it is due. Returns the meters that have begun to throttle in it.
    pub fn close_window(&mut self, now_us: u64) -> Vec<(MeterId, UnitUsage)> {
        self.used_at_us
            .retain(|_, used_at_us| now_us < *used_at_us + ACTIVE_US);
        let elapsed_us = now_us - *self.window.0.get_or_insert(now_us);
        if elapsed_us < RATE_WINDOW_US {
            return Vec::new();
        }
        let (_, usage) = std::mem::replace(&mut self.window, (Some(now_us), BTreeMap::new()));
        let throttles = |usage: Option<&UnitUsage>| usage.is_some_and(|u| u.throttled_requests > 0);
        let began = usage
            .iter()
            .filter(|(id, usage)| throttles(Some(usage)) && !throttles(self.rates.usage.get(id)))
            .map(|(id, usage)| (*id, *usage))
            .collect();
        let seconds = seconds(elapsed_us);
        self.rates = Arc::new(UsageRates { seconds, usage });
        began
    }

    /// Ends and returns the open minute, if the wall clock has left it.
    pub fn close_minute(&mut self, now: Now) -> Option<Arc<ClosedMinute>> {
        let current = (now.wall_ms / MINUTE_MS, now.mono_us);
        let (minute, began_us) = *self.minute.0.get_or_insert(current);
        if minute == current.0 {
            return None;
        }
        let (_, usage) = std::mem::replace(&mut self.minute, (Some(current), BTreeMap::new()));
        self.closed = Some(Arc::new(ClosedMinute {
            minute,
            seconds: seconds(now.mono_us - began_us),
            usage,
        }));
        self.closed.clone()
    }

    pub fn rates(&self) -> Arc<UsageRates> {
        self.rates.clone()
    }

    pub fn last_minute(&self) -> Option<Arc<ClosedMinute>> {
        self.closed.clone()
    }
}
