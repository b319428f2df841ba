//! Metrics of the health monitor. They are read at each scrape, so they stay current while the
//! reactors are blocked.

use std::fmt;
use std::sync::Arc;

use kv_core::health::{Assessment, Monitor, Symptom};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};

pub fn register(monitor: &Arc<Monitor>, registry: &mut Registry) {
    let gauge = |encode: Encode| Gauge(monitor.clone(), encode);
    registry.register(
        "node_unhealthy",
        "1 if this node is much slower than its peers in this way, and otherwise 0",
        gauge(|health, mut encoder| {
            Symptom::ALL.into_iter().try_for_each(|symptom| {
                let labels = [("reason", symptom.reason().name())];
                let value = i64::from(health.symptom == Some(symptom));
                encoder.encode_family(&labels)?.encode_gauge(&value)
            })
        }),
    );
    registry.register_with_unit(
        "disk_stall",
        "Age of the oldest log append or engine read that is in progress",
        Unit::Seconds,
        gauge(|health, mut encoder| {
            let measures = &health.measures;
            for (operation, measure) in [("append", measures.syncs), ("read", measures.reads)] {
                let (labels, seconds) = ([("operation", operation)], measure.stall_us as f64 / 1e6);
                encoder.encode_family(&labels)?.encode_gauge(&seconds)?;
            }
            Ok(())
        }),
    );
    registry.register(
        "node_damaged",
        "1 if this node has found corrupt data or differs from the other replicas, and otherwise 0",
        gauge(|health, mut encoder| encoder.encode_gauge(&i64::from(health.damage.is_some()))),
    );
    registry.register(
        "broken_links",
        "Peers that this node reaches only through another node",
        gauge(|health, mut encoder| encoder.encode_gauge(&(health.broken_links.len() as i64))),
    );
}

type Encode = fn(&Assessment, MetricEncoder<'_>) -> fmt::Result;

#[derive(Debug)]
struct Gauge(Arc<Monitor>, Encode);

impl EncodeMetric for Gauge {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        self.1(&self.0.assessment(), encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
