//! Ways to the nodes of clusters: what the rounds of `KvCluster`s know and `KvTable`s need. Certificates come from those rounds, connections
//! are the tables' own.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, PoisonError};

use kube::runtime::reflector::ObjectRef;
use kv_proto::client::ClientTls;
use tokio::sync::Mutex;

use crate::admin_client::{AdminClients, TlsSource};
use crate::crd::KvCluster;

/// By cluster; as many as there are clusters.
#[derive(Clone, Debug, Default)]
pub struct ConnectionPool(Arc<std::sync::Mutex<All>>);

type All = HashMap<ObjectRef<KvCluster>, ClusterConnection>;

/// The way to one cluster's nodes.
#[derive(Clone, Debug)]
pub struct ClusterConnection {
    /// The operator's certificates as of the last round.
    pub certificates: ClientTls,
    /// Connections, one user at a time.
    pub clients: Arc<Mutex<AdminClients>>,
}

impl ConnectionPool {
    /// Notes what a round knows; nothing, where the cluster has no certificates.
    pub fn note(&self, cluster: ObjectRef<KvCluster>, certificates: Option<ClientTls>) {
        let mut connections = self.all();
        let Some(certificates) = certificates else {
            connections.remove(&cluster);
            return;
        };
        match connections.get_mut(&cluster) {
            Some(connection) => connection.certificates = certificates,
            None => {
                let clients = AdminClients::with(TlsSource::Nothing);
                let clients = Arc::new(Mutex::new(clients));
                let connection = ClusterConnection {
                    certificates,
                    clients,
                };
                connections.insert(cluster, connection);
            }
        }
    }

    /// Forgets a cluster.
    pub fn forget(&self, cluster: &ObjectRef<KvCluster>) {
        self.all().remove(cluster);
    }

    /// The way to a cluster, once there is one.
    pub fn to(&self, cluster: &ObjectRef<KvCluster>) -> Option<ClusterConnection> {
        self.all().get(cluster).cloned()
    }

    fn all(&self) -> MutexGuard<'_, All> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
