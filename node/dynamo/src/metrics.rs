//! Request counters and latency histograms per operation.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::operations::Operation;

/// The upper bounds of the latency buckets, in seconds.
const BUCKETS: [f64; 14] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 10.0,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabel {
    operation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    operation: &'static str,
    error: &'static str,
}

/// Handles for all API metrics. They are cheap to use from any task.
#[derive(Debug)]
pub struct Metrics {
    /// Indexed by [`Operation`], which avoids a label lookup per request.
    operations: Vec<(Counter, Histogram)>,
    errors: Family<ErrorLabels, Counter>,
    pub connections: Gauge,
    in_flight: Gauge,
}

/// Decrements the in-flight gauge when dropped.
#[derive(Debug)]
pub struct Serving<'m>(&'m Gauge);

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    /// Registers the metrics of the DynamoDB API (`dynamo_…`).
    pub fn new(registry: &mut Registry) -> Self {
        let metrics = Self::of(registry.sub_registry_with_prefix("dynamo"), "DynamoDB API");
        registry.register(
            "dynamo_errors",
            "DynamoDB API requests that returned an error",
            metrics.errors.clone(),
        );
        metrics
    }

    /// Registers the metrics of the gRPC API (`kv_…`), labelled with the equivalent DynamoDB
    /// operations.
    pub fn grpc(registry: &mut Registry) -> Self {
        let metrics = Self::of(registry.sub_registry_with_prefix("kv"), "gRPC API");
        registry.register(
            "kv_errors",
            "gRPC API requests that returned an error",
            metrics.errors.clone(),
        );
        metrics
    }

    /// Registers all metrics except `errors`. That one has no series until the first error, so
    /// `scripts/generate_reference.py` reads its help from a literal in the caller.
    fn of(registry: &mut Registry, api: &str) -> Self {
        let requests = Family::<OperationLabel, Counter>::default();
        let latency =
            Family::<OperationLabel, Histogram>::new_with_constructor(|| Histogram::new(BUCKETS));
        let errors = Family::<ErrorLabels, Counter>::default();
        let connections = Gauge::default();
        let in_flight = Gauge::default();
        registry.register(
            "requests",
            format!("Completed {api} requests"),
            requests.clone(),
        );
        registry.register_with_unit(
            "request_duration",
            format!("Time from the last byte of a {api} request to its response"),
            Unit::Seconds,
            latency.clone(),
        );
        registry.register(
            "connections",
            format!("Open client connections to the {api}"),
            connections.clone(),
        );
        registry.register(
            "in_flight",
            format!("{api} requests in progress"),
            in_flight.clone(),
        );
        let operations = Operation::ALL
            .iter()
            .map(|operation| {
                let label = OperationLabel {
                    operation: operation.name(),
                };
                (
                    requests.get_or_create_owned(&label),
                    latency.get_or_create_owned(&label),
                )
            })
            .collect();
        Metrics {
            operations,
            errors,
            connections,
            in_flight,
        }
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub fn serving(&self) -> Serving<'_> {
        self.in_flight.inc();
        Serving(&self.in_flight)
    }

    /// Records a completed request and its latency.
    pub fn served(&self, operation: Operation, elapsed: Duration) {
        if let Some((count, latency)) = self.operations.get(operation as usize) {
            count.inc();
            latency.observe(elapsed.as_secs_f64());
        }
    }

    /// Counts an error. `operation` is `None` if the request did not name a known operation.
    pub fn failed(&self, operation: Option<Operation>, error: &'static str) {
        let operation = operation.map_or("none", Operation::name);
        self.errors
            .get_or_create(&ErrorLabels { operation, error })
            .inc();
    }
}
