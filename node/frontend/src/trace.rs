//! Exports traces to OpenTelemetry (OTLP over gRPC). Without an endpoint, each call costs only one
//! check.
//!
//! ```text
//!  front end ─► request span, with ids derived from the request id ─┐
//!  leader's node ─► hop span, a child of the request span ──────────┴─► batches ─► collector
//! ```
//!
//! Every forwarded request carries its request id (`Caller::trace`). Trace and span
//! ids are derived from its digest, so the spans of all nodes are linked without another field on
//! the wire. If the client sent a W3C `traceparent`, it follows the id and takes precedence.

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use opentelemetry::trace::{
    Span, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId,
    TraceState, Tracer, TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SdkTracer, SdkTracerProvider};
use sha2::{Digest, Sha256};

static EXPORT: OnceLock<Export> = OnceLock::new();

struct Export {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

/// An error from setting up trace export.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    #[error("{endpoint} is not a valid OTLP endpoint; a valid example is http://127.0.0.1:4317")]
    Endpoint {
        endpoint: String,
        source: opentelemetry_otlp::ExporterBuildError,
    },
    #[error("trace export is already initialized")]
    AlreadyInitialized,
}

/// Starts exporting to `endpoint` on the caller's tokio runtime. The `OTEL_*` environment variables
/// configure sampling, headers and batching.
pub fn export_traces(endpoint: &str, node: &str) -> Result<(), TraceError> {
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint)
        .build()
        .map_err(|source| TraceError::Endpoint {
            endpoint: endpoint.to_owned(),
            source,
        })?;
    let resource = Resource::builder()
        .with_service_name("kv-node")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
        .build();
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_id_generator(Ids::default())
        .with_resource(resource)
        .build();
    let tracer = provider.tracer("kv-node");
    EXPORT
        .set(Export { provider, tracer })
        .map_err(|_| TraceError::AlreadyInitialized)
}

/// Exports the pending spans. It blocks, so do not call it on a tokio worker.
pub fn flush_traces() {
    if let Some(export) = EXPORT.get() {
        if let Err(error) = export.provider.force_flush() {
            tracing::warn!(%error, "cannot export the remaining spans");
        }
    }
}

/// Returns whether traces are exported.
pub fn is_exported() -> bool {
    EXPORT.get().is_some()
}

/// Builds `Caller::trace`: the request id, followed by the client's `traceparent`
/// if that is valid.
pub fn trace_of(request_id: &str, traceparent: Option<&str>) -> String {
    match traceparent.filter(|text| parse(text).is_some()) {
        Some(traceparent) => format!("{request_id} {traceparent}"),
        None => request_id.to_owned(),
    }
}

/// Returns the request id from a `Caller::trace` value.
pub fn id_of(trace: &str) -> &str {
    trace.split_once(' ').map_or(trace, |(id, _)| id)
}

/// Records the span of a request that this node has just completed in the time `took`.
pub fn request(
    trace: &str,
    api: &'static str,
    operation: &'static str,
    took: Duration,
    error: Option<&'static str>,
) {
    let Some(export) = EXPORT.get() else { return };
    let now = SystemTime::now();
    let client = trace
        .split_once(' ')
        .and_then(|(_, traceparent)| parse(traceparent));
    let parent = match client {
        Some(client) => Context::new().with_remote_span_context(client),
        None => Context::new(),
    };
    let mut attributes = vec![
        KeyValue::new("rpc.system", api),
        KeyValue::new("rpc.method", operation),
        KeyValue::new("ringkv.request_id", id_of(trace).to_owned()),
    ];
    attributes.extend(error.map(|error| KeyValue::new("error.type", error)));
    let builder = SpanBuilder::from_name(operation)
        .with_kind(SpanKind::Server)
        .with_start_time(now.checked_sub(took).unwrap_or(now))
        .with_attributes(attributes);
    NEXT.set(Some(ids_of(id_of(trace))));
    let mut span = export.tracer.build_with_context(builder, &parent);
    NEXT.set(None);
    if let Some(error) = error {
        span.set_status(Status::error(error));
    }
    span.end_with_timestamp(now);
}

/// Records the span of a request that the node `from` has forwarded to a partition on this node.
pub fn forwarded(trace: &str, from: u64, partition: u64) {
    let Some(export) = EXPORT.get() else { return };
    let (mut trace_id, span_id) = ids_of(id_of(trace));
    if let Some(client) = trace.split_once(' ').and_then(|(_, text)| parse(text)) {
        trace_id = client.trace_id();
    }
    let parent = context(trace_id, span_id);
    let builder = SpanBuilder::from_name(Cow::Borrowed("forwarded"))
        .with_kind(SpanKind::Consumer)
        .with_attributes([
            KeyValue::new("ringkv.request_id", id_of(trace).to_owned()),
            KeyValue::new("ringkv.from_node", from.to_string()),
            KeyValue::new("ringkv.partition", partition.to_string()),
        ]);
    let parent = Context::new().with_remote_span_context(parent);
    export.tracer.build_with_context(builder, &parent).end();
}

fn context(trace: TraceId, span: SpanId) -> SpanContext {
    SpanContext::new(
        trace,
        span,
        TraceFlags::SAMPLED,
        true,
        TraceState::default(),
    )
}

/// Parses `00-TRACE-SPAN-FLAGS` (W3C Trace Context).
fn parse(traceparent: &str) -> Option<SpanContext> {
    let mut parts = traceparent.split('-');
    let (version, trace, span, flags) =
        (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    if (version.len(), trace.len(), span.len(), flags.len()) != (2, 32, 16, 2) || version == "ff" {
        return None;
    }
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?);
    let context = SpanContext::new(
        TraceId::from_hex(trace).ok()?,
        SpanId::from_hex(span).ok()?,
        flags,
        true,
        TraceState::default(),
    );
    context.is_valid().then_some(context)
}

/// Derives the trace id and the span id from a request id.
fn ids_of(request_id: &str) -> (TraceId, SpanId) {
    let digest: [u8; 32] = Sha256::digest(request_id.as_bytes()).into();
    let (mut trace, mut span) = ([0; 16], [0; 8]);
    trace.copy_from_slice(&digest[..16]);
    span.copy_from_slice(&digest[16..24]);
    (TraceId::from_bytes(trace), SpanId::from_bytes(span))
}

thread_local! {
    /// The ids for the next span that this thread creates.
    static NEXT: Cell<Option<(TraceId, SpanId)>> = const { Cell::new(None) };
}

#[derive(Debug, Default)]
struct Ids(RandomIdGenerator);

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        NEXT.get()
            .map_or_else(|| self.0.new_trace_id(), |(trace, _)| trace)
    }

    fn new_span_id(&self) -> SpanId {
        NEXT.get()
            .map_or_else(|| self.0.new_span_id(), |(_, span)| span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_invalid_traceparents() {
        let good = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert_eq!(trace_of("ID", Some(good)), format!("ID {good}"));
        assert_eq!(id_of(&trace_of("ID", Some(good))), "ID");
        for bad in [
            "",
            "x",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
        ] {
            assert_eq!(trace_of("ID", Some(bad)), "ID", "{bad:?}");
        }
    }

    #[test]
    fn ids_are_derived_from_the_request_id() {
        assert_eq!(ids_of("A"), ids_of("A"));
        assert_ne!(ids_of("A"), ids_of("B"));
    }
}
