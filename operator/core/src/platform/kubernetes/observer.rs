//! The read side of the platform. It holds no [`Writer`](super::api::Writer), so it cannot write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kv_proto::client::ClientTls;
use kv_ring::NodeId;
use tokio::time::Instant;

use super::api::{ApiObject, Reader};
use super::desired::Desired;
use super::failed_create::FailedCreate;
use super::identity::IdentitySecret;
use super::inventory::id_of;
use super::objects::NodeRef;
use super::{Cache, Caches, Error, access, backup, certificates, names, peers};
use crate::model::CopyState;
use crate::model::{ClusterIdentity, Inventory};

/// How long the content of a Secret is cached. Secrets are not watched.
pub(super) const SECRET_CACHE_TTL: Duration = Duration::from_secs(30);

/// Observes the objects of one cluster, and caches what no watch reports.
#[derive(Debug)]
pub struct Observer {
    pub(super) caches: Caches,
    pub(super) reader: Reader,
    pub(super) desired: Desired,
    /// The wall-clock time of this reconcile.
    pub(super) now: Timestamp,
    /// The identity Secret and the time at which it was read. `None` forces a read.
    pub(super) identity: Option<(Instant, Option<IdentitySecret>)>,
    /// The last known identity of this `KvCluster`, from which a deleted Secret is restored.
    pub(super) remembered: Option<IdentitySecret>,
    /// Whether the Secret was deleted, so that `identity` holds the remembered copy.
    pub(super) is_identity_deleted: bool,
    /// The identity on which the plan of this reconcile is based.
    pub(super) seen: Option<ClusterIdentity>,
    /// The Kubernetes node on which each pod last ran. It is used while a pod is unscheduled.
    pub(super) hosts: BTreeMap<NodeId, String>,
    /// The peer addresses of all observed or prepared nodes. New nodes use them as seeds.
    pub(super) seeds: BTreeMap<u64, String>,
    /// Nodes whose `StatefulSet` creates no pod.
    pub(super) failed_create: BTreeMap<NodeId, FailedCreate>,
    /// Nodes whose last creation or start the API server rejected.
    pub(super) rejected_nodes: BTreeSet<NodeId>,
    /// See [`Inventory::volume_deleted`].
    pub(super) volume_deleted: BTreeSet<NodeId>,
    /// The volumes on which the plan of this reconcile is based.
    pub(super) volumes: BTreeMap<NodeId, Arc<PersistentVolumeClaim>>,
    /// The UIDs of the pods on which that plan is based.
    pub(super) pod_uids: BTreeSet<String>,
    pub(super) access: access::Seen,
    pub(super) backup: Option<backup::Seen>,
    pub(super) supplied_ca: Option<certificates::SuppliedCa>,
    /// The peer regions, cached until they expire or the desired state changes.
    pub(super) peers: peers::Lookups,
    /// The digests of the desired pod templates, cached until the desired state changes.
    pub(super) digests: BTreeMap<NodeId, String>,
}

impl Observer {
    /// Creates an observer that has read nothing yet.
    pub(super) fn new(caches: Caches, reader: Reader, desired: Desired) -> Self {
        Self {
            caches,
            reader,
            desired,
            now: Timestamp::UNIX_EPOCH,
            identity: None,
            remembered: None,
            is_identity_deleted: false,
            seen: None,
            hosts: BTreeMap::new(),
            seeds: BTreeMap::new(),
            failed_create: BTreeMap::new(),
            rejected_nodes: BTreeSet::new(),
            volume_deleted: BTreeSet::new(),
            volumes: BTreeMap::new(),
            pod_uids: BTreeSet::new(),
            access: access::Seen::default(),
            backup: None,
            supplied_ca: None,
            peers: BTreeMap::new(),
            digests: BTreeMap::new(),
        }
    }

    /// Creates an observer for a caller that has already read the identity and only needs
    /// [`Observer::inventory`].
    #[must_use]
    pub fn with_identity(
        caches: Caches,
        reader: Reader,
        desired: Desired,
        stored: IdentitySecret,
    ) -> Self {
        let mut observer = Self {
            now: Timestamp::now(),
            identity: Some((Instant::now(), Some(stored))),
            ..Self::new(caches, reader, desired)
        };
        observer.record_volumes(observer.all(&observer.caches.volumes));
        observer
    }

    /// Reads the Secrets whose cached copies have expired, and returns the inventory.
    pub(super) async fn observe(&mut self) -> Result<Inventory, Error> {
        self.seen = None;
        self.volumes.clear();
        // A cached identity is safe to use: it is replaced only at the version that was read, and
        // it is read again before a node starts.
        let read_at = self.identity.as_ref().map(|(at, _)| at);
        let is_fresh = read_at.is_some_and(|at| at.elapsed() < SECRET_CACHE_TTL);
        if !is_fresh || self.own().is_err() || self.identity_needs_repair() {
            self.read_identity().await?;
        }
        if self.own().is_ok() {
            self.check_records()?;
            self.read_volumes().await?;
        }
        if self.stored_identity().is_none() || self.own().is_ok() {
            self.read_supplied_ca().await?;
            self.read_access().await?;
            self.read_peers().await?;
        }
        self.read_backup_config().await?;
        Ok(self.inventory())
    }

    /// Records the volumes that the plan may change.
    async fn read_volumes(&mut self) -> Result<(), Error> {
        let volumes = self.all(&self.caches.volumes);
        // A volume without an owner shows that another operator has bootstrapped the cluster in
        // the meantime. A stale identity would make the `KvCluster` its owner again.
        let is_unowned = |volume: &Arc<PersistentVolumeClaim>| volume.owner_references().is_empty();
        if !self.is_formed() && volumes.iter().any(is_unowned) {
            self.read_identity().await?;
        }
        if self.own().is_ok() {
            self.record_volumes(volumes);
        }
        Ok(())
    }

    fn record_volumes(&mut self, volumes: Vec<Arc<PersistentVolumeClaim>>) {
        let mut by_name: BTreeMap<String, _> = volumes
            .into_iter()
            .filter(|volume| names::label(&volume.metadata, names::RETIRED).is_none())
            // A new cluster may be waiting for a claim to go, so that it can create it again.
            .filter(|volume| volume.metadata.deletion_timestamp.is_none() || self.is_formed())
            .map(|volume| (volume.name_any(), volume))
            .collect();
        let members = self.members().into_iter();
        self.volumes = members
            .filter_map(|(id, member)| Some((id, by_name.remove(&names::volume(&member.name))?)))
            .collect();
    }

    /// Reads the identity Secret. If it was deleted, the remembered copy takes its place until the
    /// apply stage restores it, because a cluster without an identity cannot be changed.
    pub(super) async fn read_identity(&mut self) -> Result<(), Error> {
        let name = names::identity(&self.desired.name);
        match self.reader.secret(&name).await? {
            Some(secret) if secret.metadata.deletion_timestamp.is_none() => {
                self.cache_identity(Some(IdentitySecret::read(secret)?));
            }
            Some(_) => self.cache_identity(None),
            None => {
                let remembered = self.remembered.clone();
                self.cache_identity(remembered.filter(|lost| lost.owner_uid == self.desired.uid));
                self.is_identity_deleted = self.stored_identity().is_some();
            }
        }
        Ok(())
    }

    /// Whether the identity Secret was deleted, must be adopted, or has the wrong owner.
    pub(super) fn identity_needs_repair(&self) -> bool {
        self.own()
            .is_ok_and(|stored| self.is_identity_deleted || stored.adopted(&self.desired).is_some())
    }

    /// Caches the identity as it was just read or written.
    pub(super) fn cache_identity(&mut self, stored: Option<IdentitySecret>) {
        self.identity = Some((Instant::now(), stored));
        self.is_identity_deleted = false;
        if let Ok(own) = self.own() {
            self.remembered = Some(own.clone());
        }
    }

    pub(super) fn stored_identity(&self) -> Option<&IdentitySecret> {
        self.identity.as_ref()?.1.as_ref()
    }

    /// Whether the cluster was bootstrapped, so that volumes may hold data.
    pub(super) fn is_formed(&self) -> bool {
        self.own().is_ok_and(|stored| stored.file.is_formed)
    }

    /// Returns the identity if it belongs to this `KvCluster` or the spec adopts it.
    pub(super) fn own(&self) -> Result<&IdentitySecret, Error> {
        let is_ours = |stored: &&IdentitySecret| {
            let is_named = stored.owner_uid == self.desired.uid
                || self.desired.adopt.as_ref() == Some(&stored.file.cluster_id);
            is_named && stored.copy_state(&self.desired).is_none()
        };
        let missing = || Error::IdentityMissing {
            name: names::identity(&self.desired.name),
        };
        self.stored_identity().filter(is_ours).ok_or_else(missing)
    }

    /// Returns the identity of the original, if the spec adopts a copy that has none of its own.
    pub(super) fn copy_to_adopt(&self) -> Option<&IdentitySecret> {
        let stored = self.stored_identity();
        stored.filter(|stored| stored.copy_state(&self.desired) == Some(CopyState::Adopting))
    }

    /// Returns why the cluster must not use its bucket and its peer regions, if it is a copy.
    pub(super) fn isolation(&self) -> Option<String> {
        let connected = self.desired.connected_copy.as_deref();
        self.own().ok()?.file.isolation(connected)
    }

    /// Returns the operator's client certificate, once the cluster has an identity.
    pub(super) fn certificates(&self) -> Option<ClientTls> {
        self.own().ok().map(IdentitySecret::operator)
    }

    pub(super) fn cached<K: ApiObject>(&self, cache: &Cache<K>, name: &str) -> Option<Arc<K>> {
        cache.get(&self.desired.namespace, name)
    }

    /// Returns the cluster's cached objects of one kind.
    pub(super) fn all<K: ApiObject>(&self, cache: &Cache<K>) -> Vec<Arc<K>> {
        cache.of_cluster(&self.desired.namespace, &self.desired.name)
    }

    /// Whether the operator created an object for this cluster.
    pub(super) fn is_managed(&self, meta: &ObjectMeta) -> bool {
        meta.namespace.as_deref() == Some(&self.desired.namespace)
            && names::label(meta, names::CLUSTER) == Some(&self.desired.name)
            && names::label(meta, names::MANAGED_BY) == Some(names::OPERATOR)
    }

    /// Whether the operator created a Secret for this node.
    pub(super) fn is_of_node(&self, secret: &Secret, member: &NodeRef) -> bool {
        let meta = &secret.metadata;
        self.is_managed(meta) && id_of(meta) == Some(member.id)
    }
}
