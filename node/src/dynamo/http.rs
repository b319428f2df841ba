//! From an HTTP request to an operation, and from its answer to an HTTP response.
//!
//! The order in which odd requests are refused is the service's: method and content type (404, an HTML-ish body),
//! JSON, operation, signature. Except for oversized bodies and forbidden web origins,
//! every response has an `x-amzn-RequestId`, and the CRC-32 of its body.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, Request, Response, StatusCode, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use kv_core::api::{Caller, RequestClass};

use super::error::Error;
use super::operations::{Context, Operation};
use super::{Metrics, Server, cors, gzip, input, request_id};
use crate::database::Database;
use crate::frontend::Client;
use crate::frontend::body::{self, Body};
use crate::telemetry::trace;

/// The largest body of a request, in bytes.
const BODY_BYTES_MAX: usize = 16 << 20;
const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
const CRC32: HeaderName = HeaderName::from_static("x-amz-crc32");
const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const JSON_1_0: HeaderValue = HeaderValue::from_static("application/x-amz-json-1.0");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Room that an answer begins with; most need no more.
const ANSWER_BYTES: usize = 512;
/// A response is charged by its length, so its buffer must not be much larger.
const SLACK_BYTES_MAX: usize = 16 << 10;
const UNKNOWN: &str = "<UnknownOperationException/>\n";

/// Answers one request of a client. Never fails: what goes wrong is an answer too.
pub async fn handle<D: Database>(
    server: Arc<Server<D>>,
    client: Arc<Client>,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (parts, body) = request.into_parts();
    if !cors::allows(&server.config, &parts.headers) {
        return bare(StatusCode::FORBIDDEN, cors::FORBIDDEN.into());
    }
    let timeout = server.config.body_timeout;
    let read = body::read(&client, &parts, body, BODY_BYTES_MAX, timeout).await;
    let id = server.ids.next();
    let mut response = match read {
        Ok(body) => answer(&server, &client, &parts, body, &id).await,
        Err(body::Error::Discarded { digest }) => {
            let now = server.config.clock.now();
            if server
                .authority
                .verify_digest(&parts, || digest, now)
                .is_ok()
            {
                client.authenticate(parts.version);
            }
            throttled(&server.metrics)
        }
        Err(body::Error::Evicted) => throttled(&server.metrics),
        Err(body::Error::TooLarge) => return too_large(parts.version),
        Err(body::Error::Lost) => return bare(StatusCode::REQUEST_TIMEOUT, Bytes::new()),
    };
    let headers = response.headers_mut();
    headers.insert(REQUEST_ID, id.header());
    headers.insert(header::SERVER, HeaderValue::from_static("Server"));
    if let Some(date) = server.config.clock.date() {
        headers.insert(header::DATE, date);
    }
    let is_last = client.is_older_than(server.config.connection_age)
        || server.config.is_stopping.load(Ordering::Relaxed);
    // HTTP/2 says so with a frame of its own, once the listener ends and no sooner: many clients fail what they send while it is on its way.
    if is_last && parts.version <= Version::HTTP_11 {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    cors::expose(&parts.headers, headers);
    response
}

async fn answer<D: Database>(
    server: &Server<D>,
    client: &Arc<Client>,
    parts: &Parts,
    body: Body,
    id: &request_id::RequestId,
) -> Response<Full<Bytes>> {
    match parts.method {
        Method::OPTIONS if parts.headers.contains_key(header::ORIGIN) => preflight(&parts.headers),
        Method::GET | Method::HEAD if matches!(parts.uri.path(), "/" | "/ping") => {
            let text = format!("healthy: dynamodb.{}.amazonaws.com ", server.config.region);
            bare(StatusCode::OK, text.into())
        }
        Method::POST => post(server, client, parts, body, id).await,
        _ => bare(
            StatusCode::NOT_FOUND,
            Bytes::from_static(UNKNOWN.as_bytes()),
        ),
    }
}

/// The response to a request for whose body or result there is no memory.
fn throttled(metrics: &Metrics) -> Response<Full<Bytes>> {
    let error = Error::throttled();
    metrics.failed(None, error.name());
    let mut out = Vec::new();
    error.write(&mut out);
    let mut response = bare(error.status(), out.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, JSON_1_0);
    response
}

async fn post<D: Database>(
    server: &Server<D>,
    client: &Arc<Client>,
    parts: &Parts,
    body: Body,
    id: &request_id::RequestId,
) -> Response<Full<Bytes>> {
    let content_type = media_type(&parts.headers);
    let answer_type = if content_type == "application/x-amz-json-1.0" {
        JSON_1_0
    } else {
        JSON
    };
    if !body.bytes.is_empty()
        && !matches!(
            content_type,
            "application/json" | "application/x-amz-json-1.0"
        )
    {
        return bare(
            StatusCode::NOT_FOUND,
            Bytes::from_static(UNKNOWN.as_bytes()),
        );
    }
    let started = Instant::now();
    let target = parts
        .headers
        .get(TARGET)
        .map(HeaderValue::as_bytes)
        .unwrap_or_default();
    let operation = Operation::of_target(target);
    let mut out = Vec::with_capacity(ANSWER_BYTES);
    let known = operation.as_ref().ok().copied();
    let result = serve(
        server, client, parts, body, operation, started, id, &mut out,
    )
    .await;
    if let Some(operation) = known {
        let took = started.elapsed();
        server.metrics.served(operation, took);
        if trace::is_exported() {
            let error = result.as_ref().err().map(Error::name);
            let trace = trace::trace_of(id.as_str(), traceparent(&parts.headers));
            trace::request(&trace, "dynamodb", operation.name(), took, error);
        }
    }
    // A response can be replaced with a throttling error only if the request has changed nothing.
    let may_throttle = result.is_ok() && known.is_some_and(Operation::only_reads_items);
    let status = match result {
        Ok(()) => StatusCode::OK,
        Err(error) => {
            server.metrics.failed(known, error.name());
            tracing::debug!(request = id.as_str(), error = error.name(), message = %error, "request refused");
            out.clear();
            // A read that was given up leaves a large one.
            out.shrink_to(ANSWER_BYTES);
            error.write(&mut out);
            error.status()
        }
    };
    let coding = gzip::wanted(&parts.headers, out.len());
    if let Some(coding) = coding {
        out = coding.compress(&out);
    }
    if out.capacity() - out.len() > SLACK_BYTES_MAX {
        out.shrink_to_fit();
    }
    let held = match may_throttle {
        true => client.try_hold(out.into()),
        false => Ok(client.hold(out.into())),
    };
    let Ok(out) = held else {
        return throttled(&server.metrics);
    };
    let mut response = bare(status, out);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, answer_type);
    if let Some(coding) = coding {
        headers.insert(
            header::CONTENT_ENCODING,
            HeaderValue::from_static(coding.name()),
        );
    }
    response
}

/// Runs an operation; its answer goes to `out`.
async fn serve<D: Database>(
    server: &Server<D>,
    client: &Client,
    parts: &Parts,
    body: Body,
    operation: Result<Operation, Error>,
    started: Instant,
    id: &request_id::RequestId,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (sent, upload) = (&*body.bytes, body.charge);
    let is_packed = gzip::is_packed(&parts.headers);
    // A running operation checks its body itself; a refused request's must be JSON first. What is compressed is not looked into before it is known who
    // sent it: a few bytes can be work for all processors.
    let refuse = |error: Error| match is_packed || is_json(sent) {
        true => error,
        false => Error::Serialization(None),
    };
    let operation = operation.map_err(refuse)?;
    let principal = server
        .authority
        .verify(parts, sent, server.config.clock.now())
        .map_err(refuse)?;
    client.authenticate(parts.version);
    let Ok(_permit) = server.in_flight.try_acquire() else {
        return Err(Error::throttled());
    };
    let _serving = server.metrics.serving();
    let memory = server.config.limits.reserve();
    let unpacked;
    let plain: &[u8] = match is_packed {
        true => {
            unpacked = gzip::inflate(&parts.headers, sent, &memory, BODY_BYTES_MAX).await?;
            &unpacked
        }
        false => sent,
    };
    let context = Context {
        database: &server.database,
        operation,
        // Without keys whoever asks is the account itself.
        is_root: server.config.keys.is_empty(),
        caller: Caller {
            principal: principal.access_key,
            account: principal.account,
            class: RequestClass::Foreground.into(),
            trace: trace::trace_of(id.as_str(), traceparent(&parts.headers)),
        },
        region: &principal.region,
        endpoint: parts
            .headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok())
            // HTTP/2 has it there.
            .or_else(|| parts.uri.authority().map(Authority::as_str)),
        deadline: started + server.config.deadline,
        memory: &memory,
    };
    let body = input::strip_bom(plain);
    if body.is_empty() {
        return Err(Error::Serialization(None));
    }
    context.admit(body).await?;
    drop(upload);
    let ran = operation.run(&context, body, out).await;
    // Refused before anything was done.
    if ran != Err(Error::Serialization(None)) {
        return ran;
    }
    memory.try_grow(2 * body.len())?;
    let Some(repaired) = input::replace_lone_surrogates(body) else {
        return ran;
    };
    out.clear();
    operation.run(&context, &repaired, out).await
}

/// The client's own trace (W3C Trace Context).
fn traceparent(headers: &HeaderMap) -> Option<&str> {
    headers.get("traceparent")?.to_str().ok()
}

/// No body counts as JSON, as the service has it.
fn is_json(body: &[u8]) -> bool {
    let body = input::strip_bom(body);
    body.is_empty() || serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok()
}

fn media_type(headers: &HeaderMap) -> &str {
    let value = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    value
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
}

fn too_large(version: Version) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
    if version == Version::HTTP_11 {
        response.headers_mut().insert(
            header::TRANSFER_ENCODING,
            HeaderValue::from_static("chunked"),
        );
    }
    response
}

/// A response with its checksum.
fn bare(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let crc = crc32fast::hash(&body);
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CRC32, HeaderValue::from(crc));
    response
}

/// Answers the preflight request of an allowed origin. It may use any method and any header.
fn preflight(request: &HeaderMap) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    let headers = response.headers_mut();
    for (asked, answer) in [
        (
            header::ACCESS_CONTROL_REQUEST_HEADERS,
            header::ACCESS_CONTROL_ALLOW_HEADERS,
        ),
        (
            header::ACCESS_CONTROL_REQUEST_METHOD,
            header::ACCESS_CONTROL_ALLOW_METHODS,
        ),
    ] {
        if let Some(value) = request.get(asked) {
            headers.insert(answer, value.clone());
        }
    }
    headers.insert(
        header::ACCESS_CONTROL_MAX_AGE,
        HeaderValue::from_static("172800"),
    );
    response
}
