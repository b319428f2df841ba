//! The receiving side: admits the streams of peers and delivers their frames.
//!
//! A stream has no task of its own. The HTTP/2 server's task that polls the response also reads the
//! frames and passes them to [`Inbound`](super::Inbound).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use kv_core::ids::NodeId;
use kv_proto::identity::{Identity, Role};
use kv_proto::peer::peer_server::Peer;
use kv_proto::peer::{self, Frame, Hello, IdentifyRequest, IdentifyResponse, Welcome, frame};
use tokio::time::timeout;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

use super::listen::RemoteEnd;
use super::rejection::Rejection;
use super::sessions::Session;
use super::{Admission, Lane, LinkKind, Shared, identify};

/// The timeout from the opening of a stream to its Hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of frames to read before yielding to the connection's other streams.
const FRAMES_PER_POLL: usize = 32;

pub(super) struct PeerService {
    pub(super) shared: Arc<Shared>,
}

#[tonic::async_trait]
impl Peer for PeerService {
    type OpenStream = Incoming;

    async fn identify(
        &self,
        _: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        let nonce = self.shared.nonce;
        Ok(Response::new(IdentifyResponse { nonce }))
    }

    async fn open(&self, request: Request<Streaming<Frame>>) -> Result<Response<Incoming>, Status> {
        let caller = request
            .extensions()
            .get::<RemoteEnd>()
            .cloned()
            .ok_or_else(|| Status::internal("the connection has no caller"))?;
        let mut frames = request.into_inner();
        let hello = match timeout(HELLO_TIMEOUT, frames.message()).await {
            Ok(frame) => frame?.and_then(|frame| frame.kind),
            Err(_) => return Err(Status::deadline_exceeded("timed out waiting for a Hello")),
        };
        let session = match hello {
            Some(frame::Kind::Hello(hello)) => self.admit(&caller, &hello).await,
            _ => Err(Rejection::Malformed("the first frame is not a Hello")),
        };
        match session {
            Ok(session) => {
                tracing::debug!(peer = session.from.0, link = session.kind.as_str(), address = %caller.address, "peer opened a stream");
                Ok(Response::new(Incoming::new(
                    self.shared.clone(),
                    session,
                    frames,
                )))
            }
            Err(rejection) => {
                self.shared.metrics.count_rejection(rejection.reason());
                tracing::warn!(address = %caller.address, reason = rejection.reason().as_str(), %rejection, "rejected a peer");
                Err(rejection.into())
            }
        }
    }
}

impl PeerService {
    async fn admit(&self, caller: &RemoteEnd, hello: &Hello) -> Result<Arc<Session>, Rejection> {
        let shared = &self.shared;
        let claimed = NodeId(hello.node_id);
        if hello.cluster_id != shared.cluster_id {
            return Err(Rejection::OtherCluster {
                local_cluster: shared.cluster_id.clone(),
                peer_cluster: printable(&hello.cluster_id),
            });
        }
        if hello.to_node != shared.node_id.0 {
            return Err(Rejection::WrongNode {
                intended: NodeId(hello.to_node),
                here: shared.node_id,
            });
        }
        check_identity(caller, &shared.cluster_id, claimed)?;
        if claimed == shared.node_id {
            return Err(Rejection::Malformed(
                "a node cannot open a stream to itself",
            ));
        }
        if hello.wire_version > shared.wire_version {
            return Err(Rejection::NewerWireVersion {
                presented: hello.wire_version,
                readable: shared.wire_version,
            });
        }
        let (presented, written) = (
            hello.cluster_version_max.max(1),
            shared.written_wire_version(),
        );
        if presented < written {
            return Err(Rejection::OldBuild {
                node: claimed,
                presented,
                written,
            });
        }
        let kind = LinkKind::from_wire(hello.link).ok_or(Rejection::Malformed("unknown link"))?;
        // A copy must learn that it is one, and not that its incarnation is too low. A removed node
        // has no address, and passes.
        identify::verify(shared, claimed, hello.nonce).await?;
        let admission = shared.inbound.peer_state(claimed, hello.incarnation);
        match rejection_for(claimed, hello.incarnation, admission) {
            Some(rejection) => Err(rejection),
            None => Ok(shared.sessions.begin(claimed, kind, hello.incarnation)),
        }
    }
}

/// Returns the rejection that follows from `admission`, if any.
pub(super) fn rejection_for(
    node: NodeId,
    presented: u64,
    admission: Admission,
) -> Option<Rejection> {
    match admission {
        Admission::Ok => None,
        Admission::Removed => Some(Rejection::Removed { node }),
        Admission::LowerIncarnation { known } => Some(Rejection::LowerIncarnation {
            node,
            presented,
            known,
        }),
    }
}

/// Checks that the peer claims the cluster and node id that are in its certificate.
fn check_identity(caller: &RemoteEnd, cluster_id: &str, claimed: NodeId) -> Result<(), Rejection> {
    let certificate = match &caller.identity {
        Ok(identity) if **identity == Identity::node(cluster_id, claimed.0) => return Ok(()),
        Ok(identity)
            if identity.cluster_id != cluster_id && matches!(identity.role, Role::Node(_)) =>
        {
            return Err(Rejection::OtherCluster {
                local_cluster: cluster_id.to_owned(),
                peer_cluster: identity.cluster_id.clone(),
            });
        }
        Ok(identity) => identity.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Rejection::ForeignIdentity {
        claimed,
        certificate,
    })
}

/// Sanitizes untrusted text for a log line or a status message.
fn printable(text: &str) -> String {
    text.chars()
        .filter(|c| c.is_ascii_graphic())
        .take(64)
        .collect()
}

/// The response stream to a peer. Polling it reads and delivers the peer's frames.
pub(super) struct Incoming {
    shared: Arc<Shared>,
    session: Arc<Session>,
    frames: Streaming<Frame>,
    welcome: Option<Frame>,
    done: bool,
}

impl Incoming {
    fn new(shared: Arc<Shared>, session: Arc<Session>, frames: Streaming<Frame>) -> Self {
        shared.metrics.sessions.inc();
        let welcome = Welcome {
            node_id: shared.node_id.0,
            wire_version: shared.wire_version,
        };
        Incoming {
            shared,
            session,
            frames,
            welcome: Some(Frame {
                kind: Some(frame::Kind::Welcome(welcome)),
            }),
            done: false,
        }
    }

    fn finish(&mut self, rejection: Option<Rejection>) -> Poll<Option<Result<Frame, Status>>> {
        self.done = true;
        Poll::Ready(rejection.map(|rejection| {
            self.shared.metrics.count_rejection(rejection.reason());
            tracing::warn!(peer = self.session.from.0, reason = rejection.reason().as_str(), %rejection, "ended a peer's stream");
            Err(rejection.into())
        }))
    }

    fn deliver(&self, frame: Frame) -> Result<(), Rejection> {
        let Some(frame::Kind::Messages(messages)) = frame.kind else {
            return Err(Rejection::Malformed("only messages may follow the Welcome"));
        };
        let lane = Lane::from_wire(messages.lane).filter(|lane| lane.link() == self.session.kind);
        let lane = lane.ok_or(Rejection::Malformed(
            "the lane does not belong to this link",
        ))?;
        let counters = self.shared.lane(lane);
        counters
            .received_messages
            .inc_by(messages.payload.len() as u64);
        counters.received_bytes.inc_by(
            messages
                .payload
                .iter()
                .map(|payload| payload.len() as u64)
                .sum(),
        );
        if lane == Lane::Gossip {
            self.shared.deliver_gossip(self.session.from, messages);
        } else {
            self.shared
                .inbound
                .deliver(self.session.from, lane, messages.payload);
        }
        Ok(())
    }
}

impl Stream for Incoming {
    type Item = Result<Frame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.done {
            return Poll::Ready(None);
        }
        if let Some(welcome) = self.welcome.take() {
            return Poll::Ready(Some(Ok(welcome)));
        }
        for _ in 0..FRAMES_PER_POLL {
            if let Poll::Ready(rejection) = self.session.poll_ended(context) {
                return self.finish(rejection);
            }
            match Pin::new(&mut self.frames).poll_next(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(frame))) => {
                    if let Err(rejection) = self.deliver(frame) {
                        return self.finish(Some(rejection));
                    }
                }
                Poll::Ready(Some(Err(status))) => {
                    tracing::debug!(peer = self.session.from.0, %status, "a peer's stream broke");
                    return self.finish(None);
                }
                Poll::Ready(None) => return self.finish(None),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.shared.sessions.forget(&self.session);
        self.shared.metrics.sessions.dec();
    }
}

impl Lane {
    fn from_wire(lane: i32) -> Option<Lane> {
        Some(match peer::Lane::try_from(lane).ok()? {
            peer::Lane::Small => Lane::Small,
            peer::Lane::Bulk => Lane::Bulk,
            peer::Lane::Gossip => Lane::Gossip,
        })
    }

    pub(super) fn to_wire(self) -> peer::Lane {
        match self {
            Lane::Small => peer::Lane::Small,
            Lane::Bulk => peer::Lane::Bulk,
            Lane::Gossip => peer::Lane::Gossip,
        }
    }
}

impl LinkKind {
    fn from_wire(link: i32) -> Option<LinkKind> {
        Some(match peer::Link::try_from(link).ok()? {
            peer::Link::Small => LinkKind::Small,
            peer::Link::Bulk => LinkKind::Bulk,
        })
    }

    pub(super) fn to_wire(self) -> peer::Link {
        match self {
            LinkKind::Small => peer::Link::Small,
            LinkKind::Bulk => peer::Link::Bulk,
        }
    }
}
