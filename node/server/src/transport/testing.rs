//! Certificates and nodes for tests that use the transport.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_core::ids::NodeId;
use kv_proto::identity::{Identity, TLS_SERVER_NAME};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout};
use tonic::service::Routes;

use super::{
    Admission, Config, Inbound, Lane, Limits, LinkEvent, LinkKind, Metrics, TlsFiles, Transport,
};

pub(crate) const CLUSTER: &str = "test-cluster";
pub(crate) const WIRE_VERSION: u32 = 3;
/// A timeout far above the duration of any step, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// A certificate authority.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        Authority::expiring_in(4096)
    }

    /// Returns a CA that expires at the beginning of a year.
    pub(crate) fn expiring_in(year: i32) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Authority {
            issuer: CertifiedIssuer::self_signed(params, key).expect("a CA"),
        }
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Returns a certificate and its key, in PEM.
    pub(crate) fn issue(&self, identity: &Identity) -> (String, String) {
        self.issue_from(identity, Duration::ZERO)
    }

    /// Like `issue`, but the certificate becomes valid `begin` after the Unix epoch.
    pub(crate) fn issue_from(&self, identity: &Identity, begin: Duration) -> (String, String) {
        let mut params = CertificateParams::new([TLS_SERVER_NAME, "localhost"].map(String::from))
            .expect("names");
        params.not_before = rcgen::date_time_ymd(1970, 1, 1) + begin;
        params.subject_alt_names.push(SanType::URI(
            identity.to_string().try_into().expect("ASCII"),
        ));
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        (certificate.pem(), key.serialize_pem())
    }

    /// Writes `ca.pem`, `cert.pem` and `key.pem` to `dir`. Only this CA is trusted.
    pub(crate) fn write(&self, dir: &Path, identity: &Identity) -> TlsFiles {
        let files = TlsFiles {
            ca: dir.join("ca.pem"),
            cert: dir.join("cert.pem"),
            key: dir.join("key.pem"),
        };
        let (certificate, key) = self.issue(identity);
        fs::write(&files.ca, self.pem()).expect("writes");
        fs::write(&files.cert, certificate).expect("writes");
        fs::write(&files.key, key).expect("writes");
        files
    }
}

/// Records the messages and link events that a node receives.
pub(crate) struct Recorder {
    sender: mpsc::UnboundedSender<(NodeId, Lane, Bytes)>,
    pub(crate) states: Mutex<HashMap<NodeId, Admission>>,
    pub(crate) events: Mutex<Vec<(NodeId, LinkKind, LinkEvent)>>,
}

impl Inbound for Recorder {
    fn deliver(&self, from: NodeId, lane: Lane, payloads: Vec<Bytes>) {
        for payload in payloads {
            // The test may have finished.
            let _ = self.sender.send((from, lane, payload));
        }
    }

    fn peer_state(&self, from: NodeId, _incarnation: u64) -> Admission {
        self.states
            .lock()
            .get(&from)
            .copied()
            .unwrap_or(Admission::Ok)
    }

    fn link_event(&self, peer: NodeId, kind: LinkKind, event: LinkEvent) {
        self.events.lock().push((peer, kind, event));
    }
}

/// A transport with its certificate files.
pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    pub(crate) transport: Arc<Transport>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) received: mpsc::UnboundedReceiver<(NodeId, Lane, Bytes)>,
    pub(crate) metrics: Metrics,
    pub(crate) dir: TempDir,
}

impl TestNode {
    pub(crate) async fn start(authority: &Authority, id: u64) -> Self {
        Self::start_with(
            authority,
            id,
            ([127, 0, 0, 1], 0).into(),
            Limits::default(),
            Routes::default(),
        )
        .await
    }

    pub(crate) async fn start_with(
        authority: &Authority,
        id: u64,
        listen: SocketAddr,
        limits: Limits,
        services: Routes,
    ) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let tls = authority.write(dir.path(), &Identity::node(CLUSTER, id));
        let (sender, received) = mpsc::unbounded_channel();
        let recorder = Arc::new(Recorder {
            sender,
            states: Mutex::default(),
            events: Mutex::default(),
        });
        let metrics = Metrics::default();
        let config = Config {
            cluster_id: CLUSTER.to_owned(),
            node_id: NodeId(id),
            incarnation: 10,
            nonce: uuid::Uuid::new_v4().as_u64_pair().1,
            wire_version: WIRE_VERSION,
            listen,
            tls,
            limits,
            metrics: metrics.clone(),
        };
        let transport = Transport::start(config, recorder.clone(), services)
            .await
            .expect("starts");
        TestNode {
            id: NodeId(id),
            transport: Arc::new(transport),
            recorder,
            received,
            metrics,
            dir,
        }
    }

    pub(crate) fn address(&self) -> String {
        self.transport.local_addr().to_string()
    }

    /// Returns the next message. Panics at the deadline.
    pub(crate) async fn next(&mut self) -> (NodeId, Lane, Bytes) {
        timeout(DEADLINE, self.received.recv())
            .await
            .expect("a message in time")
            .expect("the recorder is running")
    }

    pub(crate) fn saw(&self, event: LinkEvent) -> bool {
        self.recorder
            .events
            .lock()
            .iter()
            .any(|(_, _, seen)| *seen == event)
    }
}

/// Gives each node the addresses of the others.
pub(crate) fn introduce(nodes: &[&TestNode]) {
    for node in nodes {
        node.transport
            .set_peers(nodes.iter().map(|peer| (peer.id, peer.address())).collect());
    }
}

/// Waits for a condition. Panics with `what` at the deadline.
pub(crate) async fn eventually(what: &str, condition: impl FnMut() -> bool) {
    within(DEADLINE, what, condition).await;
}

/// Waits for a condition. Panics with `what` after `limit`.
pub(crate) async fn within(limit: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + limit;
    let mut poll = interval(Duration::from_millis(5));
    while !condition() {
        assert!(Instant::now() < deadline, "never happened: {what}");
        poll.tick().await;
    }
}
