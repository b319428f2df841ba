//! The four calls of the
//! [Lambda Runtime API](https://docs.aws.amazon.com/lambda/latest/dg/runtimes-api.html), a call
//! with which `redrive` invokes a handler, and the liveness probes of the handlers.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use kv_pipeline_spec::lambda::PROBE_PATH;
use kv_probes::http::{Connection, Handler, Limit, Settings};
use serde_json::Value;
use tokio::net::TcpListener;

use super::PAYLOAD_BYTES_MAX;
use super::pool::Pool;
use crate::sink::Failure;

/// The path of Lambda's `Invoke`.
pub const INVOKE_PATH: &str = "/2015-03-31/functions/function/invocations";
const RUNTIME_PATH: &str = "/2018-06-01/runtime/";
const CONNECTIONS_MAX: usize = 64;
const ERROR_TYPE_CHARS_MAX: usize = 100;

type Reply = Response<Full<Bytes>>;

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Reply {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

/// Serves the Runtime API of one handler, or else the probes of all handlers.
pub async fn serve(listener: TcpListener, pool: Arc<Pool>, handler: Option<usize>) {
    let settings = Settings {
        name: "lambda",
        connections: Limit::CloseOldest(CONNECTIONS_MAX),
        // A handler waits without a limit.
        header_timeout: None,
        unauthenticated_timeout: None,
        // Runtimes expect the capitals that Lambda sends.
        protocol: |http| http.title_case_headers(true),
    };
    let server = Arc::new(Server { pool, handler });
    kv_probes::http::serve(listener, settings, |_| Some(server.clone())).await;
}

struct Server {
    pool: Arc<Pool>,
    handler: Option<usize>,
}

impl Handler for Server {
    async fn respond(&self, request: Request<Incoming>, _: &Connection) -> Reply {
        match self.handler {
            Some(index) => respond(&self.pool, index, request).await,
            None => probe(&self.pool, request),
        }
    }
}

fn probe(pool: &Pool, request: Request<Incoming>) -> Reply {
    let index = request.uri().path().strip_prefix(PROBE_PATH);
    match index.and_then(|index| index.parse().ok()) {
        Some(index) if pool.take_restart(index) => {
            tracing::warn!(handler = index, "restarting a handler after a timeout");
            reply(StatusCode::SERVICE_UNAVAILABLE, "the handler timed out")
        }
        Some(_) => reply(StatusCode::OK, "ok"),
        None => reply(StatusCode::NOT_FOUND, ""),
    }
}

/// Returns the type of an exception. Its message may quote an item, so only the log has it.
fn error_type(body: Option<&Bytes>) -> String {
    let error: Option<Value> = body.and_then(|body| serde_json::from_slice(body).ok());
    let kind = error.as_ref().and_then(|error| error["errorType"].as_str());
    let kind = kind.unwrap_or("an error");
    kind.chars().take(ERROR_TYPE_CHARS_MAX).collect()
}

async fn respond(pool: &Pool, index: usize, request: Request<Incoming>) -> Reply {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, PAYLOAD_BYTES_MAX).collect().await;
    let body = body.ok().map(|body| body.to_bytes());
    let path = head.uri.path();
    // A browser on this host must not be able to invoke the handler, or to take its events.
    if head.headers.contains_key("origin") || head.headers.contains_key("sec-fetch-site") {
        return reply(StatusCode::FORBIDDEN, "");
    }
    if head.method == Method::POST && path == INVOKE_PATH {
        return invoke(pool, body).await;
    }
    let call = path.strip_prefix(RUNTIME_PATH).unwrap_or_default();
    let is_accepted = match (head.method, &call.split('/').collect::<Vec<_>>()[..]) {
        (Method::GET, ["invocation", "next"]) => return next(pool, index).await,
        (Method::POST, ["invocation", id, "response"]) => {
            let too_large = || "the handler's response is incomplete or exceeds 6 MiB".to_owned();
            pool.finish(index, id, body.ok_or_else(too_large))
        }
        (Method::POST, ["invocation", id, "error"]) => {
            let message = format!("the handler failed with {}", error_type(body.as_ref()));
            pool.finish(index, id, Err(message))
        }
        (Method::POST, ["init", "error"]) => {
            let kind = error_type(body.as_ref());
            pool.fail_to_start(index, format!("the handler failed to start with {kind}"));
            true
        }
        _ => return reply(StatusCode::NOT_FOUND, ""),
    };
    if is_accepted {
        return reply(StatusCode::ACCEPTED, r#"{"status":"OK"}"#);
    }
    let error = r#"{"errorMessage":"Invalid request ID","errorType":"InvalidRequestID"}"#;
    reply(StatusCode::BAD_REQUEST, error)
}

async fn next(pool: &Pool, index: usize) -> Reply {
    let Some(invocation) = pool.next(index).await else {
        let message = "another handler uses this address; give each handler its own port";
        return reply(StatusCode::CONFLICT, message);
    };
    let response = Response::builder()
        .header("content-type", "application/json")
        .header("lambda-runtime-aws-request-id", invocation.id)
        .header("lambda-runtime-deadline-ms", invocation.deadline_ms)
        .header("lambda-runtime-invoked-function-arn", &pool.arn)
        .body(Full::new(invocation.event));
    response.unwrap_or_else(|_| reply(StatusCode::INTERNAL_SERVER_ERROR, ""))
}

async fn invoke(pool: &Pool, event: Option<Bytes>) -> Reply {
    let Some(event) = event else {
        return reply(StatusCode::BAD_GATEWAY, "the event exceeds 6 MiB");
    };
    match pool.invoke(event).await {
        Ok(response) => reply(StatusCode::OK, response),
        Err(Failure::Failed(message)) => reply(StatusCode::BAD_GATEWAY, message),
        Err(failure) => reply(StatusCode::SERVICE_UNAVAILABLE, failure.to_string()),
    }
}
