//! Request counters and latency histograms per operation.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_access::Role;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Registry, Unit};
use thread_local::ThreadLocal;

use super::operations::OperationKind;

/// The upper bounds of the latency buckets, in seconds.
pub const LATENCY_BOUNDS: [f64; 14] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 10.0,
];

/// A histogram of latencies in which each thread has its own counts. The library's histogram would
/// make all requests take one lock.
#[derive(Clone, Debug, Default)]
struct Latencies(Arc<ThreadLocal<ThreadLatencies>>);

/// The latencies of one thread. They have their own cache lines.
#[derive(Debug, Default)]
#[repr(align(64))]
struct ThreadLatencies {
    /// By bucket. The last one has no upper bound.
    counts: [AtomicU64; LATENCY_BOUNDS.len() + 1],
    sum_ns: AtomicU64,
}

impl Latencies {
    fn count_in(&self, bucket: usize) -> u64 {
        let threads = self.0.iter();
        threads.map(|it| it.counts[bucket].load(Relaxed)).sum()
    }

    fn observe(&self, latency: Duration) {
        let (own, seconds) = (self.0.get_or_default(), latency.as_secs_f64());
        own.counts[LATENCY_BOUNDS.partition_point(|bound| *bound < seconds)].fetch_add(1, Relaxed);
        own.sum_ns.fetch_add(latency.as_nanos() as u64, Relaxed);
    }
}

impl TypedMetric for Latencies {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Latencies {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let count_in = |bucket| self.count_in(bucket);
        let bounds = LATENCY_BOUNDS.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip((0..).map(count_in)).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum_ns: f64 = self.0.iter().map(|it| it.sum_ns.load(Relaxed) as f64).sum();
        // The sum of no floats is negative zero.
        encoder.encode_histogram::<NoLabelSet>(sum_ns.abs() / 1e9, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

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
    /// Indexed by [`OperationKind`], which avoids a label lookup per request.
    operations: Vec<(Counter, Latencies)>,
    errors: Family<ErrorLabels, Counter>,
    pub connections: Gauge,
    in_flight: Gauge,
    /// The sums of some of the `errors`, which cannot be read back. See [`Totals`].
    throttled: Counter,
    failed: Counter,
}

/// The number of requests in each bucket of [`LATENCY_BOUNDS`], and above the last bound.
type Buckets = [u64; LATENCY_BOUNDS.len() + 1];

/// The completed requests of one or more APIs, including those that returned an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Totals {
    /// Operations that read items.
    pub reads: Buckets,
    /// Operations that write items.
    pub writes: Buckets,
    /// PartiQL, streams, and operations on tables.
    pub other: Buckets,
    pub throttled: u64,
    /// Requests that failed with a server error.
    pub failed: u64,
}

impl Totals {
    /// Returns the totals since the process has started.
    pub fn of<'a>(apis: impl IntoIterator<Item = &'a Metrics>) -> Totals {
        let mut totals = Totals::default();
        for api in apis {
            totals.throttled += api.throttled.get();
            totals.failed += api.failed.get();
            for (operation, (_, latencies)) in OperationKind::ALL.iter().zip(&api.operations) {
                let buckets = match operation.role() {
                    Role::ReadOnly if operation.only_reads_items() => &mut totals.reads,
                    Role::ReadWrite => &mut totals.writes,
                    Role::ReadOnly | Role::Admin => &mut totals.other,
                };
                for (bucket, count) in buckets.iter_mut().enumerate() {
                    *count += latencies.count_in(bucket);
                }
            }
        }
        totals
    }

    /// Returns the requests that `earlier` does not include.
    pub fn since(&self, earlier: &Totals) -> Totals {
        let difference = |now: &Buckets, before: &Buckets| {
            std::array::from_fn(|bucket| now[bucket].saturating_sub(before[bucket]))
        };
        Totals {
            reads: difference(&self.reads, &earlier.reads),
            writes: difference(&self.writes, &earlier.writes),
            other: difference(&self.other, &earlier.other),
            throttled: self.throttled.saturating_sub(earlier.throttled),
            failed: self.failed.saturating_sub(earlier.failed),
        }
    }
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
        let latency = Family::<OperationLabel, Latencies>::default();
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
        let operations = OperationKind::ALL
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
            throttled: Counter::default(),
            failed: Counter::default(),
        }
    }

    /// Counts a request as in flight until the returned guard is dropped. Returns `None` if
    /// `in_flight_max` others are. A semaphore would take a lock for each release.
    pub fn try_serve(&self, in_flight_max: usize) -> Option<Serving<'_>> {
        let add = |others: i64| ((others as usize) < in_flight_max).then_some(others + 1);
        let added = self.in_flight.inner().fetch_update(Relaxed, Relaxed, add);
        added.ok().map(|_| Serving(&self.in_flight))
    }

    /// Records a completed request and its latency.
    pub fn served(&self, operation: OperationKind, elapsed: Duration) {
        if let Some((count, latency)) = self.operations.get(operation as usize) {
            count.inc();
            latency.observe(elapsed);
        }
    }

    /// Counts an error. `operation` is `None` if the request did not name a known operation.
    pub fn failed(&self, operation: Option<OperationKind>, error: &'static str) {
        let operation = operation.map_or("none", OperationKind::name);
        match error {
            "ThrottlingException" | "ProvisionedThroughputExceededException" => {
                _ = self.throttled.inc()
            }
            "InternalServerError" | "ServiceUnavailableException" => _ = self.failed.inc(),
            _ => {}
        }
        self.errors
            .get_or_create(&ErrorLabels { operation, error })
            .inc();
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::histogram::Histogram;
    use prometheus_client::registry::Metric;

    use super::*;

    fn text_of(metric: impl Metric) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register("latency", "", metric);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn the_latencies_of_all_threads_form_one_histogram() {
        let (latencies, expected) = (Latencies::default(), Histogram::new(LATENCY_BOUNDS));
        assert_eq!(text_of(latencies.clone()), text_of(expected.clone()));
        for latency in [0, 250, 375, 20_000].map(Duration::from_millis) {
            latencies.observe(latency);
            std::thread::scope(|scope| {
                scope.spawn(|| latencies.observe(latency));
            });
            (0..2).for_each(|_| expected.observe(latency.as_secs_f64()));
        }
        assert_eq!(text_of(latencies), text_of(expected));
    }
}
