//! Charges a reply to the memory for requests until it has been sent. A proxy that reads slowly
//! could otherwise make a node hold hundreds of large replies.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::TryFutureExt as _;
use futures::future::MapOk;
use http::Response;
use http_body_util::BodyExt as _;
use kv_api::Error;
use kv_frontend::RequestMemory;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::wire::ProxyReplyKind;

/// Resizes `memory` to a reply. If that fails, the reply to a read becomes a throttling error. Any
/// other reply must be sent, because its call may have changed something.
pub(super) fn charge(
    memory: &RequestMemory,
    reply: ProxyReplyKind,
    is_read: bool,
) -> ProxyReplyKind {
    let bytes = reply.encoded_len();
    memory.shrink_to(bytes);
    match memory.try_grow(bytes.saturating_sub(memory.bytes())) {
        Err(error) if is_read => ProxyReplyKind::Error(Error::Throttled(error.to_string()).into()),
        _ => reply,
    }
}

/// A service whose responses keep the [`RequestMemory`] in their extensions until they are sent.
#[derive(Clone)]
pub(super) struct Holding<S>(pub S);

impl<S: NamedService> NamedService for Holding<S> {
    const NAME: &'static str = S::NAME;
}

type Hold = fn(Response<Body>) -> Response<Body>;

impl<R, S: Service<R, Response = Response<Body>>> Service<R> for Holding<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, Hold>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        self.0.call(request).map_ok(hold as Hold)
    }
}

/// A part of a response that the connection has not sent yet.
struct Unsent {
    data: Bytes,
    _memory: Arc<RequestMemory>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

fn hold(mut response: Response<Body>) -> Response<Body> {
    let Some(memory) = response.extensions_mut().remove::<Arc<RequestMemory>>() else {
        return response;
    };
    let unsent = move |data: Bytes| {
        Bytes::from_owner(Unsent {
            data,
            _memory: memory.clone(),
        })
    };
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&unsent))))
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use kv_api::GetResponse;
    use kv_frontend::Limits;

    use super::*;

    #[test]
    fn only_the_reply_to_a_read_is_throttled() {
        let limits = Limits::default();
        let reply = ProxyReplyKind::Get(GetResponse {
            item: Some(vec![0; 1 << 20].into()),
            ..GetResponse::default()
        });
        let mut unsent = Vec::new();
        let is_throttled = (0..2000).any(|_| {
            let memory = limits.reserve();
            let charged = charge(&memory, reply.clone(), true);
            unsent.push(memory);
            matches!(charged, ProxyReplyKind::Error(_))
        });
        assert!(is_throttled && unsent.len() > 1);
        let charged = charge(&limits.reserve(), reply, false);
        assert!(matches!(charged, ProxyReplyKind::Get(_)));
    }

    #[tokio::test]
    async fn the_memory_is_released_only_with_the_data() {
        let memory = Limits::default().reserve();
        let held = Arc::downgrade(&memory);
        let mut response = Response::new(Body::new(Full::new(Bytes::from_static(b"reply"))));
        response.extensions_mut().insert(memory);
        let mut body = hold(response).into_body();
        let frame = body.frame().await.unwrap().unwrap();
        drop(body);
        assert_eq!(held.strong_count(), 1);
        drop(frame);
        assert_eq!(held.strong_count(), 0);
    }
}
