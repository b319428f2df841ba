//! The metrics of the access configuration and of the clients' use of TLS.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::Snapshot;

/// How a client connection began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Plaintext,
    Tls,
    FailedHandshake,
}

/// The label values of [`Transport`], in its order.
const TRANSPORTS: [&str; 3] = ["plaintext", "tls", "failed_handshake"];

/// A family of counters with one label.
pub(super) type Counters = Family<[(&'static str, &'static str); 1], Counter>;

#[derive(Debug, Default)]
pub(super) struct Metrics {
    keys: Gauge,
    certificate_expiry: Gauge,
    pub is_rejected: Gauge,
    connections: Counters,
}

impl Metrics {
    pub fn loaded(&self, snapshot: &Snapshot) {
        let keys = snapshot.keys.len() + snapshot.roles.key_count();
        self.keys.set(keys as i64);
        let certificate = snapshot.certificate.as_ref();
        self.certificate_expiry
            .set(certificate.map_or(0, |certificate| certificate.expires));
    }

    pub fn connected(&self, transport: Transport) {
        let label = [("transport", TRANSPORTS[transport as usize])];
        self.connections.get_or_create(&label).inc();
    }

    pub fn register(&self, registry: &mut Registry) {
        for transport in TRANSPORTS {
            drop(self.connections.get_or_create(&[("transport", transport)]));
        }
        registry.register(
            "access_keys",
            "Access keys that the node accepts",
            self.keys.clone(),
        );
        registry.register(
            "access_config_rejected",
            "Whether the node keeps its previous access keys and client certificate because their file is unusable",
            self.is_rejected.clone(),
        );
        registry.register_with_unit(
            "client_certificate_expiry_timestamp",
            "Expiry time of the certificate of the client ports, or 0 without TLS",
            Unit::Seconds,
            self.certificate_expiry.clone(),
        );
        registry.register(
            "client_connections_opened",
            "Client connections by whether they use TLS",
            self.connections.clone(),
        );
    }
}
