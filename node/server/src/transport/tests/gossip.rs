//! Tests that gossip spreads hints, detects failures, ignores malformed messages and tolerates
//! peers without gossip.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_core::ids::NodeId;

use crate::transport::testing::{Authority, CLUSTER, TestNode, introduce, within};
use crate::transport::{Gossip, GossipConfig, Hint, Lane};

/// The failure detector adapts to slow heartbeats, so detection can take long on a busy machine.
const SLOW: Duration = Duration::from_secs(120);

async fn gossip(node: &TestNode) -> Gossip {
    gossip_with_incarnation(node, 10).await
}

async fn gossip_with_incarnation(node: &TestNode, incarnation: u64) -> Gossip {
    let config = GossipConfig {
        cluster_id: CLUSTER.to_owned(),
        node_id: node.id,
        incarnation,
        interval: Duration::from_millis(50),
    };
    Gossip::start(config, Arc::clone(&node.transport))
        .await
        .expect("starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spreads_hints_and_suspects_a_silent_node_until_it_returns() {
    let authority = Authority::new();
    let (a, b, c) = (
        TestNode::start(&authority, 1).await,
        TestNode::start(&authority, 2).await,
        TestNode::start(&authority, 3).await,
    );
    introduce(&[&a, &b, &c]);
    let (at_a, at_b) = (gossip(&a).await, gossip(&b).await);
    let at_c = gossip(&c).await;
    at_c.publish(Hint::Load, "17");
    within(SLOW, "node 3's load is known", || {
        [&at_a, &at_b]
            .iter()
            .all(|gossip| gossip.hint(c.id, Hint::Load).as_deref() == Some("17"))
    })
    .await;
    // The hint may arrive through another node, before node 3 is seen alive. Only a node that was
    // seen alive can be suspected.
    within(SLOW, "all are alive", || {
        let all_alive = |gossip: &Gossip, others: [NodeId; 2]| {
            gossip.suspects().is_empty() && others.iter().all(|node| gossip.was_seen_alive(*node))
        };
        all_alive(&at_a, [b.id, c.id]) && all_alive(&at_b, [a.id, c.id])
    })
    .await;

    drop(at_c);
    within(SLOW, "node 3 is suspected", || {
        at_a.is_suspect(c.id) && at_b.is_suspect(c.id)
    })
    .await;
    assert!(!at_a.is_suspect(b.id));
    let _at_c = gossip_with_incarnation(&c, 11).await;
    within(SLOW, "node 3 is cleared", || {
        !at_a.is_suspect(c.id) && !at_b.is_suspect(c.id)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drops_malformed_messages() {
    let authority = Authority::new();
    let (a, b) = (
        TestNode::start(&authority, 1).await,
        TestNode::start(&authority, 2).await,
    );
    introduce(&[&a, &b]);
    let at_a = gossip(&a).await;
    for malformed in [
        &b""[..],
        b"\0",
        b"nonsense",
        &[0x51, 0xb0, 0, 2, 255, 255, 255],
    ] {
        b.transport
            .send(a.id, Lane::Gossip, Bytes::copy_from_slice(malformed))
            .expect("queued");
    }
    b.transport
        .send(a.id, Lane::Gossip, vec![1; 100_000].into())
        .expect("queued");
    let at_b = gossip(&b).await;
    at_b.publish(Hint::Version, "0.1.0");
    within(SLOW, "gossip continues", || {
        at_a.hint(b.id, Hint::Version).as_deref() == Some("0.1.0")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn does_not_suspect_a_node_that_was_never_seen() {
    let authority = Authority::new();
    let (a, b) = (
        TestNode::start(&authority, 1).await,
        TestNode::start(&authority, 2).await,
    );
    introduce(&[&a, &b]);
    let at_a = gossip(&a).await;
    at_a.publish(Hint::Load, "1");
    // Node 2 receives the gossip of node 1, but does not run gossip itself.
    within(SLOW, "node 1 gossips", || a.metrics.sent(Lane::Gossip) > 5).await;
    assert!(at_a.suspects().is_empty());
    assert_eq!(at_a.hint(b.id, Hint::Load), None);
}
