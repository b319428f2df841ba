//! Authenticates a call and reserves its memory before tonic decodes it, and charges its response
//! until it has been sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use kv_proto::kv::server::kv_server::KvServer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service as _;

use super::auth::{Authority, check_digest};
use super::service::{OnlyReads, Service};
use super::status::CallError;
use super::{MESSAGE_BYTES_MAX, memory};
use kv_dynamo::Error;
use kv_frontend::{Client, Limits, PoolCharge, body};

/// The path of a call of the `Kv` service, without its method.
const KV_PATH: &str = "/ringkv.kv.v1.Kv/";
/// A gRPC message starts with a compression flag and a big-endian 32-bit length.
const PREFIX_BYTES: usize = 5;
/// The buffers and the task of a call of the health or the reflection service, in bytes.
const PUBLIC_CALL_BYTES: usize = 80 << 10;
/// The most that a client may send in such a call, in bytes. Each frame counts 64 bytes more.
const PUBLIC_BODY_BYTES_MAX: usize = 32 << 10;

pub(super) struct Gate {
    pub kv: KvServer<Service>,
    /// The services that need no authentication.
    pub public: Routes,
    pub authority: Authority,
    pub limits: Arc<Limits>,
    pub message_timeout: Duration,
}

impl Gate {
    pub async fn handle(
        self: Arc<Self>,
        client: Arc<Client>,
        request: Request<Incoming>,
    ) -> Response<ChargedBody> {
        let mut call = None;
        let response = if request.uri().path().starts_with(KV_PATH) {
            self.call_kv(&client, request).await
        } else {
            self.call_public(call.insert(client.response_charge()), request)
                .await
        };
        let response = response.unwrap_or_else(|error| self.authority.reject(error).into_http());
        let may_throttle = response.extensions().get::<OnlyReads>().is_some();
        response.map(|body| ChargedBody {
            body,
            client,
            may_throttle,
            _call: call,
        })
    }

    async fn call_public(
        &self,
        charge: &mut PoolCharge,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        charge
            .try_grow(PUBLIC_CALL_BYTES)
            .map_err(|_| Error::throttled())?;
        let Ok(response) = self.public.clone().call(request.map(buffered)).await;
        Ok(response)
    }

    async fn call_kv(
        &self,
        client: &Arc<Client>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Error> {
        let (mut parts, body) = request.into_parts();
        let method = &parts.uri.path()[KV_PATH.len()..];
        let deny = |error| {
            self.authority
                .deny(error, client, &parts.headers)
                .into_http()
        };
        let (principal, digest) = match self.authority.authenticate(client, &parts.headers, method)
        {
            Ok(verified) => verified,
            Err(error) => return Ok(deny(error)),
        };
        if digest.is_some() {
            client.authenticate(parts.version);
        }
        let bytes_max = PREFIX_BYTES + MESSAGE_BYTES_MAX;
        let read = body::read(client, &parts, body, bytes_max, self.message_timeout).await;
        // Without keys, a complete message is all that a client needs to show.
        if matches!(read, Ok(_) | Err(body::Error::Discarded { .. })) {
            client.authenticate(parts.version);
        }
        let body = match read {
            Ok(body) => body,
            Err(body::Error::Discarded { .. } | body::Error::Evicted) => {
                return Err(Error::throttled());
            }
            Err(body::Error::TooLarge) => {
                let message = format!("A message must not exceed {MESSAGE_BYTES_MAX} bytes.");
                return Ok(Status::out_of_range(message).into_http());
            }
            Err(body::Error::Lost) => {
                let message = "The message did not arrive in time.";
                return Ok(Status::deadline_exceeded(message).into_http());
            }
        };
        let message = only_message(&body.bytes)?;
        if let Some(Err(error)) = digest.map(|digest| check_digest(message, &digest)) {
            return Ok(deny(error));
        }
        let memory = self.limits.reserve();
        memory.grow(memory::estimate(method, message)?).await?;
        drop(body.charge);
        parts.extensions.insert(principal);
        parts.extensions.insert(memory);
        parts.extensions.insert(client.clone());
        let request = Request::from_parts(parts, Full::new(body.bytes));
        let Ok(response) = self.kv.clone().call(request).await;
        Ok(response)
    }
}

/// Reads a streaming body as it arrives, whether or not the service wants it yet. Unread frames
/// would keep the connection's read buffers alive, which are many times as large.
fn buffered(mut body: Incoming) -> Body {
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut bytes = 0;
        loop {
            let frame = tokio::select! {
                frame = body.frame() => frame,
                () = sender.closed() => return,
            };
            let Some(Ok(Ok(data))) = frame.map(|frame| frame.map(Frame::into_data)) else {
                return;
            };
            bytes += data.len() + 64;
            if bytes > PUBLIC_BODY_BYTES_MAX {
                let _ = sender.send(Err(Status::resource_exhausted("The call is too long.")));
                return;
            }
            let _ = sender.send(Ok(Frame::data(Bytes::copy_from_slice(&data))));
        }
    });
    Body::new(StreamBody::new(UnboundedReceiverStream::new(receiver)))
}

/// Returns the one message of a request body, without its prefix.
fn only_message(body: &[u8]) -> Result<&[u8], Error> {
    match body.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], message))
            if u32::from_be_bytes(*length) as usize == message.len() =>
        {
            Ok(message)
        }
        _ => Err(Error::validation(
            "A call must carry exactly one uncompressed message.",
        )),
    }
}

/// A response body whose frames are charged to its client.
pub(super) struct ChargedBody {
    body: Body,
    client: Arc<Client>,
    /// The call has changed nothing, so it may end with a throttling error if memory is short.
    may_throttle: bool,
    _call: Option<PoolCharge>,
}

impl hyper::body::Body for ChargedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| match frame?.into_data() {
            Ok(data) if self.may_throttle => {
                self.client.try_hold(data).map(Frame::data).or_else(|_| {
                    self.body = Body::empty();
                    let mut trailers = HeaderMap::new();
                    CallError::from(Error::throttled())
                        .status("", false)
                        .add_header(&mut trailers)?;
                    Ok(Frame::trailers(trailers))
                })
            }
            Ok(data) => Ok(Frame::data(self.client.hold(data))),
            Err(trailers) => Ok(trailers),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_exactly_one_uncompressed_message() {
        assert_eq!(only_message(b"\0\0\0\0\x03abc"), Ok(&b"abc"[..]));
        assert_eq!(only_message(b"\0\0\0\0\0"), Ok(&b""[..]));
        for body in [
            &b""[..],
            // A shorter length would make the decoder see only a part of the signed message.
            b"\0\0\0\0\x02abc",
            b"\0\0\0\0\x04abc",
            b"\x01\0\0\0\x03abc",
            b"\0\0\0\0\x03abc\0\0\0\0\x01x",
        ] {
            assert!(only_message(body).is_err(), "{body:?}");
        }
    }
}
