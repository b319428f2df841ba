//! Tests certificate rotation on a running node: trust both CAs, reissue, and remove the old CA.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use kv_proto::identity::Identity;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use crate::transport::testing::{Authority, CLUSTER, TestNode, eventually, introduce};
use crate::transport::tls::{Tls, TlsError};
use crate::transport::{DropReason, Lane, LinkEvent};

/// Sends messages until a new one arrives.
async fn assert_delivery(from: &TestNode, to: &mut TestNode) {
    while to.received.try_recv().is_ok() {}
    eventually("a message comes through", || {
        from.transport
            .send(to.id, Lane::Small, Bytes::from_static(b"still there?"))
            .expect("queued");
        to.received.try_recv().is_ok()
    })
    .await;
}

fn trust(node: &TestNode, authorities: &[&Authority]) {
    let bundle: String = authorities
        .iter()
        .map(|authority| authority.pem())
        .collect();
    fs::write(node.dir.path().join("ca.pem"), bundle).expect("writes");
}

fn reissue(node: &TestNode, authority: &Authority) {
    let (certificate, key) = authority.issue(&Identity::node(CLUSTER, node.id.0));
    fs::write(node.dir.path().join("cert.pem"), certificate).expect("writes");
    fs::write(node.dir.path().join("key.pem"), key).expect("writes");
}

async fn reload(node: &TestNode) -> bool {
    node.transport.reload().await.expect("loads")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_ca_is_reported_and_does_not_divide_the_cluster() {
    let authority = Authority::expiring_in(2000);
    let (a, mut b) = (
        TestNode::start(&authority, 1).await,
        TestNode::start(&authority, 2).await,
    );
    introduce(&[&a, &b]);
    assert_delivery(&a, &mut b).await;
    let (mut registry, mut text) = (Registry::default(), String::new());
    a.metrics.register(&mut registry);
    encode(&mut text, &registry).expect("encodes");
    assert!(text.contains("certificate_expiry_timestamp_seconds 946684800\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotates_the_ca_without_a_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let (mut a, mut b) = (
        TestNode::start(&old, 1).await,
        TestNode::start(&old, 2).await,
    );
    introduce(&[&a, &b]);
    assert_delivery(&a, &mut b).await;
    let first = a.transport.fingerprint();
    assert!(!reload(&a).await, "nothing changed");

    for node in [&a, &b] {
        trust(node, &[&old, &new]);
        assert!(reload(node).await);
    }
    assert_eq!(a.transport.fingerprint().cas.len(), 2);
    let second = a.transport.fingerprint();
    assert_ne!(second.ca, first.ca);
    assert_eq!(second.certificate, first.certificate);
    assert_delivery(&a, &mut b).await;

    // Halfway through the rotation, only one node has a new certificate.
    reissue(&a, &new);
    assert!(reload(&a).await);
    let third = a.transport.fingerprint();
    assert_ne!(third.certificate, first.certificate);
    assert_eq!(second.issuer, first.cas[0]);
    assert_eq!(third.issuer, third.cas[1], "the new CA is the issuer");
    assert_delivery(&a, &mut b).await;
    assert_delivery(&b, &mut a).await;

    reissue(&b, &new);
    assert!(reload(&b).await);
    for node in [&a, &b] {
        trust(node, &[&new]);
        assert!(reload(node).await);
    }
    assert_delivery(&a, &mut b).await;
    assert_delivery(&b, &mut a).await;

    // A node that missed the whole rotation cannot connect.
    let late = TestNode::start(&old, 3).await;
    late.transport.set_peers([(a.id, a.address())].into());
    late.transport
        .send(a.id, Lane::Small, Bytes::from_static(b"hello?"))
        .expect("queued");
    eventually("the late node fails", || {
        late.metrics.dropped(Lane::Small, DropReason::Unreachable) == 1
    })
    .await;
}

#[tokio::test]
async fn keeps_the_previous_certificate_if_the_key_does_not_match() {
    let authority = Authority::new();
    let node = TestNode::start(&authority, 1).await;
    let before = node.transport.fingerprint();

    // A partially written rotation: the new certificate with the old key.
    let (certificate, key) = authority.issue(&Identity::node(CLUSTER, 1));
    fs::write(node.dir.path().join("cert.pem"), certificate).expect("writes");
    assert!(matches!(
        node.transport.reload().await,
        Err(TlsError::Configuration(_))
    ));
    assert_eq!(node.transport.fingerprint(), before);
    fs::write(node.dir.path().join("key.pem"), key).expect("writes");
    assert!(reload(&node).await);
    assert_ne!(node.transport.fingerprint(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_ca_closes_its_connections() {
    let (old, new) = (Authority::new(), Authority::new());
    let (a, mut b) = (
        TestNode::start(&old, 1).await,
        TestNode::start(&old, 2).await,
    );
    introduce(&[&a, &b]);
    assert_delivery(&a, &mut b).await;
    let before = b.transport.fingerprint();

    trust(&b, &[&old, &new]);
    reissue(&b, &new);
    assert!(reload(&b).await);
    assert!(!a.saw(LinkEvent::Down), "adding a CA closes no connection");

    // The peer missed the rotation. Its connection is closed, and it cannot reconnect.
    trust(&b, &[&new]);
    assert!(reload(&b).await);
    assert_ne!(b.transport.fingerprint(), before);
    eventually("the link ends", || a.saw(LinkEvent::Down)).await;
    while b.received.try_recv().is_ok() {}
    a.transport
        .send(b.id, Lane::Small, Bytes::from_static(b"hello?"))
        .expect("queued");
    eventually("the peer cannot reconnect", || {
        a.metrics.dropped(Lane::Small, DropReason::Unreachable) >= 1
    })
    .await;
    assert!(b.received.try_recv().is_err());
}

#[tokio::test]
async fn reload_rejects_an_untrusted_certificate() {
    let (authority, other) = (Authority::new(), Authority::new());
    let node = TestNode::start(&authority, 1).await;
    let before = node.transport.fingerprint();
    assert_eq!(before.issuer, before.cas[0]);
    reissue(&node, &other);
    assert!(matches!(
        node.transport.reload().await,
        Err(TlsError::NotTrusted { .. })
    ));
    fs::write(node.dir.path().join("cert.pem"), "garbage").expect("writes");
    assert!(node.transport.reload().await.is_err());
    assert_eq!(node.transport.fingerprint(), before);
    trust(&node, &[&authority, &other]);
    reissue(&node, &other);
    assert!(reload(&node).await);
}

#[tokio::test]
async fn trusts_a_certificate_once_it_becomes_valid() {
    let authority = Authority::new();
    let (dir, own) = (
        tempfile::tempdir().expect("a directory"),
        Identity::node(CLUSTER, 1),
    );
    let files = authority.write(dir.path(), &own);
    // With a clock that is behind, a newly issued certificate is not valid yet.
    let begin = UNIX_EPOCH.elapsed().expect("after 1970") + Duration::from_secs(3);
    let (certificate, key) = authority.issue_from(&own, begin);
    fs::write(&files.cert, certificate).expect("writes");
    fs::write(&files.key, key).expect("writes");
    let tls = Tls::load(files, own).expect("loads");
    assert_eq!(tls.current().fingerprint.issuer, "");
    eventually("the certificate becomes valid", || {
        tls.reload().expect("the files are unchanged")
    })
    .await;
    let now = tls.current().fingerprint.clone();
    assert_eq!(now.issuer, now.cas[0]);
    assert!(!tls.reload().expect("loads"), "nothing changed");
}

#[test]
fn reports_a_specific_error_for_each_invalid_file() {
    let authority = Authority::new();
    let own = Identity::node(CLUSTER, 1);
    let load = |corrupt: &dyn Fn(&Path)| {
        let dir = tempfile::tempdir().expect("a directory");
        let files = authority.write(dir.path(), &own);
        corrupt(dir.path());
        Tls::load(files, own.clone()).map(|_| ())
    };
    assert!(load(&|_| ()).is_ok());
    assert!(matches!(
        load(&|dir| fs::remove_file(dir.join("key.pem")).expect("removes")),
        Err(TlsError::Read { .. })
    ));
    assert!(matches!(
        load(&|dir| fs::write(dir.join("ca.pem"), "no PEM").expect("writes")),
        Err(TlsError::Empty { .. })
    ));
    assert!(matches!(
        load(&|dir| fs::write(dir.join("key.pem"), "no PEM").expect("writes")),
        Err(TlsError::Pem { .. })
    ));
    assert!(matches!(
        load(&|dir| fs::write(dir.join("ca.pem"), vec![b'x'; 2 << 20]).expect("writes")),
        Err(TlsError::TooLarge { .. })
    ));
    // The CA's own certificate has no node identity.
    assert!(matches!(
        load(&|dir| fs::write(dir.join("cert.pem"), authority.pem()).expect("writes")),
        Err(TlsError::Identity { .. })
    ));
    let other = |dir: &Path| {
        authority.write(dir, &Identity::node(CLUSTER, 2));
    };
    let error = load(&other).expect_err("another node's certificate");
    assert!(
        error.to_string().contains(
            "is issued to ringkv://test-cluster/node/2, but this is ringkv://test-cluster/node/1"
        ),
        "{error}"
    );
}
