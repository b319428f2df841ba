//! Messages of clients on their way in: bounded in memory and time, as bodies over HTTP are; and answers on their way out.
//!
//! A client that holds back the last byte of a message could otherwise keep its memory forever. A
//! decoded message is larger than its encoding, so its memory stays reserved until the response has
//! been sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::status::Refusal;
use crate::dynamo::{Backlog, Error, Place, Room};

/// A service whose calls come by messages that are bounded.
#[derive(Clone, Debug)]
pub(super) struct Bounded<S> {
    pub inner: S,
    pub room: Arc<Room>,
    pub timeout: Duration,
}

impl<S: NamedService> NamedService for Bounded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Bounded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Unpin,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Answering<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let place = Arc::new(Place::new(self.room.clone()));
        let backlog = request.extensions_mut().remove::<Arc<Backlog>>();
        let coming = |body| Coming {
            body,
            place: place.clone(),
            timeout: self.timeout,
            late: None,
        };
        let request = request.map(|body| Body::new(coming(body)));
        Answering {
            answer: self.inner.call(request),
            place,
            backlog,
        }
    }
}

/// A call until its answer begins.
pub(super) struct Answering<F> {
    answer: F,
    place: Arc<Place<Arc<Room>>>,
    backlog: Option<Arc<Backlog>>,
}

impl<F> Future for Answering<F>
where
    F: Future<Output = Result<http::Response<Body>, Infallible>> + Unpin,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok(answer) = ready!(Pin::new(&mut self.answer).poll(context));
        let going = |body| Going {
            body,
            _place: self.place.clone(),
            backlog: self.backlog.clone(),
        };
        Poll::Ready(Ok(answer.map(|body| Body::new(going(body)))))
    }
}

/// The answer to a call: what of it is ready is in the backlog of its client.
struct Going {
    body: Body,
    /// That of the message.
    _place: Arc<Place<Arc<Room>>>,
    backlog: Option<Arc<Backlog>>,
}

impl hyper::body::Body for Going {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(match (frame, &self.backlog) {
            (Some(Ok(frame)), Some(backlog)) => {
                Some(Ok(frame.map_data(|data| backlog.clone().hold(data))))
            }
            (frame, _) => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a call.
struct Coming {
    body: Body,
    place: Arc<Place<Arc<Room>>>,
    timeout: Duration,
    /// Since it was first waited for.
    late: Option<Pin<Box<Sleep>>>,
}

impl hyper::body::Body for Coming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if frame.is_pending() {
            let timeout = self.timeout;
            let late = self
                .late
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
            ready!(late.as_mut().poll(context));
            let words = "the message did not arrive in time";
            return Poll::Ready(Some(Err(Status::deadline_exceeded(words))));
        }
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
            && self.place.grow(data.len()).is_err()
        {
            let refusal = Refusal::Api(Error::throttled());
            return Poll::Ready(Some(Err(refusal.status("", false))));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
