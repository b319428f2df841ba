//! Tests each reason for rejecting a peer with a handcrafted Hello, and what the rejected node is
//! told.

use std::sync::Arc;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use kv_core::ids::NodeId;
use kv_proto::identity::Identity;
use kv_proto::peer::peer_client::PeerClient;
use kv_proto::peer::{Frame, Hello, Link, Messages, frame};
use rustls::ClientConfig;
use tokio_stream::{StreamExt, iter, pending};
use tonic::Status;

use crate::transport::connect::dial;
use crate::transport::link::channel_over;
use crate::transport::rejection::Reason;
use crate::transport::testing::{
    Authority, CLUSTER, TestNode, WIRE_VERSION, eventually, introduce,
};
use crate::transport::tls::Tls;
use crate::transport::{Admission, Lane, LinkEvent};

fn hello() -> Hello {
    Hello {
        cluster_id: CLUSTER.to_owned(),
        node_id: 2,
        incarnation: 10,
        nonce: 1,
        wire_version: WIRE_VERSION,
        link: Link::Small.into(),
        to_node: 1,
        cluster_version_max: WIRE_VERSION,
    }
}

fn client_of(authority: &Authority, identity: Identity) -> Arc<ClientConfig> {
    let dir = tempfile::tempdir().expect("a directory");
    let files = authority.write(dir.path(), &identity);
    Tls::load(files, identity)
        .expect("loads")
        .current()
        .client
        .clone()
}

/// Sends `frames`, and returns the first response frame and the rest of the stream.
async fn open(
    server: &TestNode,
    client: Arc<ClientConfig>,
    frames: Vec<Frame>,
) -> Result<(Frame, tonic::Streaming<Frame>), Status> {
    let stream = dial(
        &server.address(),
        client,
        &Identity::node(CLUSTER, server.id.0),
    )
    .await
    .expect("dials");
    let channel = channel_over(TokioIo::new(stream)).await.expect("HTTP/2");
    let mut responses = PeerClient::new(channel)
        .open(iter(frames).chain(pending()))
        .await?
        .into_inner();
    let first = responses.message().await?.expect("a response");
    Ok((first, responses))
}

fn hello_frame(hello: Hello) -> Frame {
    Frame {
        kind: Some(frame::Kind::Hello(hello)),
    }
}

fn messages(lane: i32) -> Frame {
    Frame {
        kind: Some(frame::Kind::Messages(Messages {
            payload: vec![Bytes::from_static(b"m")],
            lane,
        })),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_each_rejection_reason() {
    let authority = Authority::new();
    let server = TestNode::start(&authority, 1).await;
    server.recorder.states.lock().extend([
        (NodeId(7), Admission::Removed),
        (NodeId(8), Admission::LowerIncarnation { known: 11 }),
    ]);
    let node = |id| client_of(&authority, Identity::node(CLUSTER, id));
    let two = node(2);

    let cases = [
        (
            Reason::OtherCluster,
            two.clone(),
            Hello {
                cluster_id: "elsewhere".to_owned(),
                ..hello()
            },
            "belongs to cluster test-cluster, not to elsewhere",
        ),
        (
            Reason::OtherCluster,
            client_of(&authority, Identity::node("elsewhere", 2)),
            hello(),
            "not to elsewhere",
        ),
        (
            Reason::WrongNode,
            two.clone(),
            Hello {
                to_node: 3,
                ..hello()
            },
            "this is node 1, not node 3",
        ),
        (
            Reason::ForeignIdentity,
            two.clone(),
            Hello {
                node_id: 3,
                ..hello()
            },
            "is not valid for node 3",
        ),
        (
            Reason::ForeignIdentity,
            client_of(&authority, Identity::operator(CLUSTER)),
            hello(),
            "ringkv://test-cluster/operator",
        ),
        (
            Reason::NewerWireVersion,
            two.clone(),
            Hello {
                wire_version: WIRE_VERSION + 1,
                ..hello()
            },
            "upgrade this node",
        ),
        (
            Reason::OldBuild,
            two.clone(),
            Hello {
                wire_version: WIRE_VERSION - 1,
                cluster_version_max: WIRE_VERSION - 1,
                ..hello()
            },
            "the build of node 2 can write version 2 at most",
        ),
        (
            Reason::Removed,
            node(7),
            Hello {
                node_id: 7,
                ..hello()
            },
            "node 7 was removed",
        ),
        (
            Reason::LowerIncarnation,
            node(8),
            Hello {
                node_id: 8,
                ..hello()
            },
            "incarnation 10 of node 8 is older than 11",
        ),
        (
            Reason::Malformed,
            two.clone(),
            Hello { link: 9, ..hello() },
            "unknown link",
        ),
        (
            Reason::Malformed,
            node(1),
            Hello {
                node_id: 1,
                ..hello()
            },
            "to itself",
        ),
    ];
    for (reason, client, hello, message_part) in cases {
        let before = server.metrics.rejected(reason);
        let status = open(&server, client, vec![hello_frame(hello)])
            .await
            .expect_err("rejected");
        assert_eq!(Reason::of(&status), Some(reason), "{status}");
        assert!(status.message().contains(message_part), "{status}");
        assert_eq!(server.metrics.rejected(reason), before + 1);
    }
    open(&server, two, vec![hello_frame(hello())])
        .await
        .expect("a valid Hello is accepted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_node_is_rejected_whether_or_not_the_original_runs() {
    let authority = Authority::new();
    let mut server = TestNode::start(&authority, 1).await;
    let original = TestNode::start(&authority, 2).await;
    let copy = TestNode::start(&authority, 2).await;
    introduce(&[&server, &original]);
    let addresses = [(server.id, server.address())];
    copy.transport.set_peers(addresses.into());
    let send = |from: &TestNode, text: &'static str| {
        let sent = from.transport.send(NodeId(1), Lane::Small, text.into());
        sent.expect("queued");
    };

    send(&original, "first");
    assert_eq!(server.next().await.2, "first");
    send(&copy, "copy");
    let is_told = || copy.saw(LinkEvent::Rejected(Reason::Copy));
    eventually("the copy is told what it is", is_told).await;
    send(&original, "second");
    assert_eq!(server.next().await.2, "second");
    assert!(!original.saw(LinkEvent::Down));

    original.transport.shutdown().await;
    eventually("the copy is rejected without the original", || {
        send(&copy, "copy");
        copy.saw(LinkEvent::Rejected(Reason::Unreachable))
    })
    .await;
    assert!(server.received.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unexpected_frames_end_the_stream() {
    let authority = Authority::new();
    let server = TestNode::start(&authority, 1).await;
    let two = client_of(&authority, Identity::node(CLUSTER, 2));
    let status = open(&server, two.clone(), vec![messages(0)])
        .await
        .expect_err("no Hello");
    assert_eq!(Reason::of(&status), Some(Reason::Malformed), "{status}");
    for bad in [
        messages(1),
        messages(77),
        hello_frame(hello()),
        Frame { kind: None },
    ] {
        let (_, mut responses) = open(&server, two.clone(), vec![hello_frame(hello()), bad])
            .await
            .expect("accepted");
        let status = responses.message().await.expect_err("ended");
        assert_eq!(Reason::of(&status), Some(Reason::Malformed), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_certificates_of_another_ca() {
    let authority = Authority::new();
    let server = TestNode::start(&authority, 1).await;
    let foreign = client_of(&Authority::new(), Identity::node(CLUSTER, 2));
    let expected = Identity::node(CLUSTER, 1);
    assert!(
        dial(&server.address(), foreign, &expected).await.is_err(),
        "the server is not trusted"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ends_the_streams_of_a_removed_node_with_a_reason() {
    let authority = Authority::new();
    let (a, mut b) = (
        TestNode::start(&authority, 1).await,
        TestNode::start(&authority, 2).await,
    );
    introduce(&[&a, &b]);
    a.transport
        .send(b.id, Lane::Small, Bytes::from_static(b"before"))
        .expect("queued");
    b.next().await;

    b.recorder.states.lock().insert(a.id, Admission::Removed);
    b.transport.recheck_peers();
    eventually("node 1 learns that it was removed", || {
        a.saw(LinkEvent::Rejected(Reason::Removed))
    })
    .await;
    // None of its later messages are delivered.
    let rejected = b.metrics.rejected(Reason::Removed);
    eventually("node 1 is rejected again", || {
        a.transport
            .send(b.id, Lane::Small, Bytes::from_static(b"after"))
            .expect("queued");
        b.metrics.rejected(Reason::Removed) > rejected + 2
    })
    .await;
    assert!(b.received.try_recv().is_err());
}
