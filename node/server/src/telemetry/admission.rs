//! Metrics of admission control.

use std::fmt;
use std::sync::Arc;

use kv_core::admission::{Controller, MemoryKind, Throttle};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};

/// Registers metrics that read their values from `controller` at each scrape.
pub fn register(controller: &Arc<Controller>, registry: &mut Registry) {
    registry.register(
        "throttled_requests",
        "Requests and index updates that admission control has throttled, by reason",
        Throttled(controller.clone()),
    );
    registry.register_with_unit(
        "partition_memory",
        "Memory that the partitions use for writes, transactions and responses",
        Unit::Bytes,
        ByBudget(controller.clone(), Controller::used_bytes),
    );
    registry.register_with_unit(
        "partition_memory_limit",
        "Memory that the partitions may use before they throttle requests",
        Unit::Bytes,
        ByBudget(controller.clone(), Controller::limit_bytes),
    );
}

#[derive(Debug)]
struct Throttled(Arc<Controller>);

impl EncodeMetric for Throttled {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        Throttle::ALL.into_iter().try_for_each(|reason| {
            let labels = [("reason", reason.name())];
            let mut series = encoder.encode_family(&labels)?;
            series.encode_counter::<NoLabelSet, _, u64>(&self.0.throttled(reason), None)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

#[derive(Debug)]
struct ByBudget(Arc<Controller>, fn(&Controller, MemoryKind) -> usize);

impl EncodeMetric for ByBudget {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        MemoryKind::ALL.into_iter().try_for_each(|kind| {
            let (labels, bytes) = ([("budget", kind.name())], self.1(&self.0, kind) as i64);
            encoder.encode_family(&labels)?.encode_gauge(&bytes)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
