//! The HTTP source: `POST /events` with a JSON array of objects.
//!
//! A post is aggregated in memory and stored as one item of the journal before it is acknowledged.
//! The item's key is the `Idempotency-Key`, so a repeated post stores nothing.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use kv_pipeline_spec::status::State;
use kv_probes::causes::describe;
use kv_probes::http::{Connection, Handler, Limit, Settings};
use serde_json::json;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::aggregate::{PAYLOAD, PAYLOAD_BYTES_MAX, summarize_post};
use crate::client;
use crate::client::items::{If, item, number, string, text_in};
use crate::clock::now_ms;
use crate::context::Context;
use crate::tables::EXPIRES_AT;
use crate::worker::Worker;

const BODY_BYTES_MAX: usize = 1 << 20;
const EVENTS_MAX: usize = 10_000;
const KEY_BYTES_MAX: usize = 255;
/// How long an `Idempotency-Key` is remembered: a day, and an hour for wrong clocks.
const KEY_SECONDS: u64 = 25 * 3600;
/// How long a connection may stay open without an authenticated request.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTIONS_MAX: usize = 1000;
/// The number of posts that are read and processed at a time.
const POSTS_MAX: usize = 32;
/// The parts of these two limits that one address may use, so that it cannot lock the others out.
const CLIENT_CONNECTIONS_MAX: usize = CONNECTIONS_MAX * 3 / 4;
const CLIENT_POSTS_MAX: usize = POSTS_MAX * 3 / 4;
const BUFFER_BYTES: usize = 16 << 10;
/// The time for a request's headers, including the idle time before it.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The status and the message of an error response.
struct Rejection(StatusCode, String);

fn bad_request(message: impl Into<String>) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, message.into())
}

fn too_large(limit: &str) -> Rejection {
    Rejection(
        StatusCode::PAYLOAD_TOO_LARGE,
        format!("{limit}; post fewer events at a time"),
    )
}

/// The cause goes only to the log, because clients must not learn about the cluster.
fn unavailable(cause: &str) -> Rejection {
    tracing::debug!(cause, "cannot accept a post");
    let message = "the pipeline cannot store events now; retry with the same Idempotency-Key";
    Rejection(StatusCode::SERVICE_UNAVAILABLE, message.into())
}

/// Serves the endpoint until the future is dropped.
pub async fn serve(listener: TcpListener, worker: Arc<Worker>) {
    let settings = Settings {
        name: "events",
        connections: Limit::Wait(CONNECTIONS_MAX),
        header_timeout: Some(HEADER_TIMEOUT),
        unauthenticated_timeout: Some(AUTHENTICATION_TIMEOUT),
        protocol: |http| http.max_buf_size(BUFFER_BYTES),
    };
    let posts = Arc::new(Semaphore::new(POSTS_MAX));
    // Each connection holds a clone of its producer.
    let mut producers: HashMap<IpAddr, Arc<Producer>> = HashMap::new();
    kv_probes::http::serve(listener, settings, |address| {
        producers.retain(|_, producer| Arc::strong_count(producer) > 1);
        let producer = producers.entry(address.ip()).or_insert_with(|| {
            Arc::new(Producer {
                worker: worker.clone(),
                posts: [Arc::new(Semaphore::new(CLIENT_POSTS_MAX)), posts.clone()],
            })
        });
        (Arc::strong_count(producer) <= CLIENT_CONNECTIONS_MAX).then(|| producer.clone())
    })
    .await;
}

/// The state that the connections from one address share.
struct Producer {
    worker: Arc<Worker>,
    /// The limits on the posts of this address, and on those of all addresses.
    posts: [Arc<Semaphore>; 2],
}

impl Handler for Producer {
    async fn respond(
        &self,
        request: Request<Incoming>,
        from: &Connection,
    ) -> Response<Full<Bytes>> {
        respond(accept(&self.worker, &self.posts, from, request).await)
    }
}

fn respond(outcome: Result<serde_json::Value, Rejection>) -> Response<Full<Bytes>> {
    let (status, body) = match outcome {
        Ok(body) => (StatusCode::OK, body),
        Err(Rejection(status, message)) => (status, json!({"message": message})),
    };
    let mut response = Response::new(Full::new(format!("{body}\n").into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

async fn accept(
    worker: &Worker,
    [own_posts, all_posts]: &[Arc<Semaphore>; 2],
    connection: &Connection,
    request: Request<Incoming>,
) -> Result<serde_json::Value, Rejection> {
    if (request.method(), request.uri().path()) != (&Method::POST, "/events") {
        return Err(Rejection(
            StatusCode::NOT_FOUND,
            "this port serves POST /events".into(),
        ));
    }
    authenticate(&worker.context, request.headers())?;
    connection.authenticate();
    let key = match request
        .headers()
        .get("idempotency-key")
        .map(HeaderValue::to_str)
    {
        None => uuid::Uuid::new_v4().to_string(),
        Some(Ok(key)) if (1..=KEY_BYTES_MAX).contains(&key.len()) => key.to_owned(),
        Some(_) => {
            return Err(bad_request(
                "Idempotency-Key must have 1 to 255 ASCII characters",
            ));
        }
    };
    let permits = async { (own_posts.acquire().await, all_posts.acquire().await) };
    let _permits = timeout(BODY_TIMEOUT, permits)
        .await
        .map_err(|_| unavailable("too many posts"))?;
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect();
    let body = match timeout(BODY_TIMEOUT, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            return Err(too_large("the body exceeds 1 MiB"));
        }
        _ => {
            return Err(Rejection(
                StatusCode::REQUEST_TIMEOUT,
                "the body is incomplete".into(),
            ));
        }
    };
    // The journal is the only copy of an event, so it takes none that may expire unread.
    let status = worker.status();
    if !worker.is_set_up()
        || worker.context.is_journal_closed.load(Ordering::Relaxed)
        || status.state == State::DataLost
        || status.is_behind()
    {
        return Err(unavailable("the pipeline is not ready, or is far behind"));
    }
    store(&worker.context, &key, &body).await
}

fn authenticate(context: &Context, headers: &HeaderMap) -> Result<(), Rejection> {
    if !context.secret.is_set() {
        return Ok(());
    }
    let token = context
        .secret
        .required("token")
        .map_err(|error| unavailable(&describe(&error)))?;
    let sent = headers
        .get(AUTHORIZATION)
        .map_or(&b""[..], HeaderValue::as_bytes);
    if bool::from(sent.ct_eq(format!("Bearer {token}").as_bytes())) {
        Ok(())
    } else {
        Err(Rejection(
            StatusCode::UNAUTHORIZED,
            "send the header Authorization: Bearer TOKEN".into(),
        ))
    }
}

/// The payload of a post, and the numbers of its events.
struct Summary {
    json: String,
    events: usize,
    filtered: usize,
    invalid: usize,
}

fn summarize(context: &Context, key: &str, body: &[u8]) -> Result<Summary, Rejection> {
    let events: Vec<&RawValue> = serde_json::from_slice(body).map_err(|error| {
        bad_request(format!("the body must be a JSON array of events: {error}"))
    })?;
    if events.len() > EVENTS_MAX {
        return Err(too_large("the body has more than 10000 events"));
    }
    let aggregation = context
        .pipeline
        .aggregation()
        .ok_or_else(|| unavailable("no aggregation"))?;
    let (payload, filtered) =
        summarize_post(&context.pipeline, aggregation, key, &events, now_ms());
    let json = serde_json::to_string(&payload).map_err(|error| unavailable(&describe(&error)))?;
    if json.len() > PAYLOAD_BYTES_MAX {
        return Err(too_large(
            "the totals and the invalid events exceed 380 KiB",
        ));
    }
    Ok(Summary {
        json,
        events: events.len(),
        filtered,
        invalid: payload.invalid.len(),
    })
}

async fn store(context: &Context, key: &str, body: &[u8]) -> Result<serde_json::Value, Rejection> {
    let (client, journal) = (&context.client, &context.tables.inputs[0]);
    let failed = |error: client::Error| unavailable(&describe(&error));
    let digest = hex::encode(Sha256::digest(body));
    let summary = summarize(context, key, body);
    if let Ok(Summary {
        json,
        events,
        filtered,
        invalid,
    }) = &summary
    {
        let entry = item([
            ("id", string(key)),
            ("digest", string(&digest)),
            (PAYLOAD, string(json)),
            (EXPIRES_AT, number(now_ms() / 1000 + KEY_SECONDS)),
        ]);
        if client
            .put(journal, &entry, If::Lacks("id"))
            .await
            .map_err(failed)?
        {
            context.metrics.filtered.inc_by(*filtered as u64);
            context
                .metrics
                .aggregated
                .inc_by((events - filtered - invalid) as u64);
            return Ok(json!({"duplicate": false, "events": events, "invalid": invalid}));
        }
    }
    // A retry can be too large although the first post was not, because its events are now late.
    match client
        .get(journal, &item([("id", string(key))]))
        .await
        .map_err(failed)?
    {
        Some(entry) if text_in(&entry, "digest") == Some(&digest) => Ok(json!({"duplicate": true})),
        Some(_) => Err(Rejection(
            StatusCode::UNPROCESSABLE_ENTITY,
            "this Idempotency-Key was used for another body".into(),
        )),
        None => Err(summary
            .err()
            .unwrap_or_else(|| unavailable("the journal entry has expired"))),
    }
}
