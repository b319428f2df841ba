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
pub struct Ways(Arc<std::sync::Mutex<All>>);

type All = HashMap<ObjectRef<KvCluster>, Way>;

/// The way to one cluster's nodes.
#[derive(Clone, Debug)]
pub struct Way {
    /// The operator's certificates as of the last round.
    pub certificates: ClientTls,
    /// Connections, one user at a time.
    pub clients: Arc<Mutex<AdminClients>>,
}

impl Ways {
    /// Notes what a round knows; nothing, where the cluster has no certificates.
    pub fn note(&self, cluster: ObjectRef<KvCluster>, certificates: Option<ClientTls>) {
        let mut ways = self.all();
        let Some(certificates) = certificates else {
            ways.remove(&cluster);
            return;
        };
        match ways.get_mut(&cluster) {
            Some(way) => way.certificates = certificates,
            None => {
                let clients = AdminClients::with(TlsSource::Nothing);
                let clients = Arc::new(Mutex::new(clients));
                let way = Way {
                    certificates,
                    clients,
                };
                ways.insert(cluster, way);
            }
        }
    }

    /// Forgets a cluster.
    pub fn forget(&self, cluster: &ObjectRef<KvCluster>) {
        self.all().remove(cluster);
    }

    /// The way to a cluster, once there is one.
    pub fn to(&self, cluster: &ObjectRef<KvCluster>) -> Option<Way> {
        self.all().get(cluster).cloned()
    }

    fn all(&self) -> MutexGuard<'_, All> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
