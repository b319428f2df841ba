//! Metrics of the capacity that tables and global indexes consume on this node.
//!
//! The labels are names of tables and indexes, which the API restricts to letters, digits, `_`, `.`
//! and `-`. Accounts can have any name, so their special characters are replaced.

use std::fmt;
use std::sync::Arc;

use kv_core::admission::Controller;
use kv_core::admission::capacity::MeterReading;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The most combinations of table, index and direction that are exported.
const METERS_MAX: usize = 2000;

/// Registers metrics that read their values from `controller` at each scrape.
pub fn register(controller: &Arc<Controller>, registry: &mut Registry) {
    let metric = |measure| Metric(controller.clone(), measure);
    registry.register(
        "capacity_consumed_units",
        "Capacity units that the requests to this node have consumed",
        metric(Measure::Consumed),
    );
    registry.register(
        "capacity_limit_units",
        "Capacity units per second that a table or index may consume in the whole cluster",
        metric(Measure::Limit),
    );
    registry.register(
        "capacity_throttled",
        "Requests that exceeded a capacity limit, including those served because it is not enforced",
        metric(Measure::Throttled),
    );
    registry.register(
        "capacity_table_concurrency_limit",
        "Requests that each table may have in progress under overload, or 0 if there is no limit",
        metric(Measure::Concurrency),
    );
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    Consumed,
    Limit,
    Throttled,
    Concurrency,
}

#[derive(Debug)]
struct Metric(Arc<Controller>, Measure);

impl Metric {
    fn encode_meter(&self, meter: &MeterReading, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        let is_special = |c: char| c == '"' || c == '\\' || c.is_control();
        let account = meter.account.replace(is_special, "_");
        let labels = |more: &[(&'static str, &'static str)]| {
            let mut labels = vec![
                ("account", account.as_str()),
                ("table", meter.table.as_str()),
                ("index", meter.index.as_deref().unwrap_or_default()),
                ("direction", meter.direction.name()),
            ];
            labels.extend(more.iter().copied());
            labels
        };
        let enforced = |is_enforced| ("enforced", if is_enforced { "true" } else { "false" });
        match self.1 {
            Measure::Consumed => encoder
                .encode_family(&labels(&[]))?
                .encode_counter::<NoLabelSet, _, f64>(&meter.total.consumed, None),
            Measure::Limit => meter.limits.iter().flatten().try_for_each(|limit| {
                let labels = labels(&[("limit", limit.kind.name()), enforced(limit.is_enforced)]);
                encoder.encode_family(&labels)?.encode_gauge(&limit.rate)
            }),
            Measure::Throttled => {
                let counts = [
                    (true, meter.total.throttled_requests),
                    (false, meter.unenforced_requests),
                ];
                counts.into_iter().try_for_each(|(is_enforced, count)| {
                    encoder
                        .encode_family(&labels(&[enforced(is_enforced)]))?
                        .encode_counter::<NoLabelSet, _, u64>(&count, None)
                })
            }
            Measure::Concurrency => Ok(()),
        }
    }
}

impl EncodeMetric for Metric {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let quotas = &self.0.quotas;
        if self.1 == Measure::Concurrency {
            return encoder.encode_gauge(&i64::from(quotas.concurrency_limit().unwrap_or(0)));
        }
        let meters = quotas.readings(METERS_MAX);
        meters
            .iter()
            .try_for_each(|meter| self.encode_meter(meter, &mut encoder))
    }

    fn metric_type(&self) -> MetricType {
        match self.1 {
            Measure::Consumed | Measure::Throttled => MetricType::Counter,
            Measure::Limit | Measure::Concurrency => MetricType::Gauge,
        }
    }
}
