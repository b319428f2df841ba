//! What each [`Action`](crate::platform::Action) writes.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use kv_ring::NodeId;
use tokio::time::Instant;

use super::identity::Kept;
use super::names::port;
use super::objects::NodeSeat;
use super::{
    Error, KubernetesPlatform, api, certificates, error, growth, identity, names, objects,
    presence, running_as,
};
use crate::plan::seats::Seat;
use crate::platform::Presence;
use crate::platform::node_config::{
    AccessKey, Advertise, AuthConfig, Listen, NodeConfig, Seed, Tls,
};

/// Annotation of a volume: its class was named by the spec, not by admission.
const CLASS_OURS: &str = "ringkv.dev/class-named";
/// For so long a budget may hold an eviction before that is told: one that was loosened counts only once its controller has seen that.
const HELD_PATIENCE: Duration = Duration::from_secs(30);

/// An eviction that a budget holds: since when, and when that was seen last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    id: NodeId,
    first: Instant,
    last: Instant,
}

impl KubernetesPlatform {
    pub(super) async fn keep_identity(&mut self, cluster_id: &str) -> Result<(), Error> {
        if let Some(kept) = self.kept() {
            return if kept.file.cluster_id == cluster_id {
                Ok(())
            } else {
                Err(Error::IdentityTaken {
                    name: names::identity(&self.wanted.name),
                })
            };
        }
        let secret = identity::make(&self.wanted, cluster_id, self.offered_pair())?;
        let is_made = self.writer.create(&secret).await?.is_some();
        // Who else made one first: its id counts, and the next round goes on with it.
        self.read_identity().await?;
        if is_made
            || self
                .kept()
                .is_some_and(|kept| kept.file.cluster_id == cluster_id)
        {
            Ok(())
        } else {
            Err(Error::IdentityTaken {
                name: secret.name_any(),
            })
        }
    }

    pub(super) async fn mark_formed(&mut self, founders: &BTreeSet<NodeId>) -> Result<(), Error> {
        // From now on there may be data: volumes stay if the policy says so, and before that is noted.
        let cluster_id = self.own()?.file.cluster_id.clone();
        for seat in self.seats().into_values() {
            self.change_volume(&cluster_id, &seat, true).await?;
        }
        let founders = founders.iter().map(|id| id.0).collect();
        let secret = self.own()?.formed(&self.wanted, founders)?;
        let replaced = self.writer.replace(&secret).await;
        if replaced.is_err() {
            self.identity = None;
        }
        self.note_identity(Some(Kept::read(replaced?)?));
        // Credentials stay as well from now on: they are looked at anew.
        self.keys = None;
        Ok(())
    }

    /// What can't be prepared, for one since a quota is used up, keeps no other node from being so.
    pub(super) async fn prepare(&mut self, cluster_id: &str, seats: &[Seat]) -> Result<(), Error> {
        let mut all = Ok(());
        for seat in seats {
            let seat = NodeSeat {
                id: seat.id.0,
                name: seat.name.clone(),
                zone: seat.zone.clone(),
                group: seat.group.clone(),
            };
            let done = self.prepare_one(cluster_id, &seat).await;
            self.note_refusal(NodeId(seat.id), &done);
            all = all.and(done);
        }
        all
    }

    async fn prepare_one(&mut self, cluster_id: &str, seat: &NodeSeat) -> Result<(), Error> {
        let peer = names::addresses(&self.wanted.namespace, &self.wanted.name, &seat.name).peer;
        self.seeds.insert(seat.id, peer);
        self.set_up.remove(&NodeId(seat.id));
        let is_formed = self.is_formed();
        self.apply_volume(cluster_id, seat, is_formed).await?;
        let there = self.cached(&self.caches.stateful_sets, &seat.name);
        // One that runs goes on as what it runs as.
        let (replicas, revision, drain) = running_as(there.as_deref());
        let drain = drain.unwrap_or(self.wanted.drain_seconds);
        let set = objects::stateful_set(&self.wanted, seat, &revision, drain, replicas);
        self.writer.apply(&set, there.as_deref()).await?;
        Ok(())
    }

    /// Makes a volume, or changes it.
    pub(super) async fn apply_volume(
        &mut self,
        cluster_id: &str,
        seat: &NodeSeat,
        is_formed: bool,
    ) -> Result<(), Error> {
        match self.change_volume(cluster_id, seat, is_formed).await {
            // What was seen is old: the next round sees better.
            Err(error) if error.class() == error::Class::Conflict => Ok(()),
            done => done,
        }
    }

    /// A volume that is there keeps its class and is never asked to shrink. It is changed only as it was seen: by an old claim it would be
    /// asked for a size that it has outgrown. One that may not grow is told of, and good enough to go on with.
    async fn change_volume(
        &mut self,
        cluster_id: &str,
        seat: &NodeSeat,
        is_formed: bool,
    ) -> Result<(), Error> {
        let there = self.cached(&self.caches.volumes, &names::volume(&seat.name));
        if let Some(left) = &there
            && names::label(&left.metadata, names::RETIRED).is_some()
        {
            return self.clear_name(left).await;
        }
        let spec = there.as_ref().and_then(|volume| volume.spec.as_ref());
        let class_name = match &there {
            // Named by admission where nobody else did: then it isn't ours to say.
            Some(volume) => names::annotation(&volume.metadata, CLASS_OURS)
                .is_some()
                .then(|| spec.and_then(|spec| spec.storage_class_name.clone()))
                .flatten(),
            None => self.wanted.class_name.clone(),
        };
        let aimed = there.as_ref().map(|there| self.aim(seat.id, there).bytes);
        let asked = spec
            .and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"))
            .map(|size| size.0.clone());
        let same = |size: &String| aimed.is_none_or(|aimed| growth::bytes(size) == aimed);
        let size = asked
            .clone()
            .filter(same)
            .or_else(|| Some(self.wanted.size.clone()).filter(same))
            .unwrap_or_else(|| growth::quantity(aimed.unwrap_or_default()));
        let mut volume = objects::volume(
            &self.wanted,
            seat,
            cluster_id,
            is_formed,
            class_name.clone(),
            size,
        );
        if class_name.is_some() {
            volume
                .annotations_mut()
                .insert(CLASS_OURS.to_owned(), "true".to_owned());
        }
        let Some(there) = there.as_deref() else {
            return self.writer.apply(&volume, None).await.map(|_| ());
        };
        let applied = self.writer.apply_unchanged(&volume, there).await;
        let is_refused = applied
            .as_ref()
            .is_err_and(|error| error.class() == error::Class::Refused);
        self.go_on_if_refused(applied)?;
        // All but the size holds nevertheless.
        if let Some(asked) = asked.filter(|_| is_refused) {
            let requests = [("storage".to_owned(), Quantity(asked))].into();
            let resources = volume
                .spec
                .get_or_insert_default()
                .resources
                .get_or_insert_default();
            resources.requests = Some(requests);
            let applied = self.writer.apply_unchanged(&volume, there).await;
            self.go_on_if_refused(applied)?;
        }
        Ok(())
    }

    /// What is left of a removed node bears the name that a new one's volume is to have.
    async fn clear_name(&mut self, left: &PersistentVolumeClaim) -> Result<(), Error> {
        let is_used = names::annotation(&left.metadata, names::USED).is_some();
        let phase = left
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        if is_used || phase == Some("Bound") {
            let name = left.name_any();
            return Err(Error::Retired { name });
        }
        // Nothing was ever on it.
        self.writer.delete(left).await
    }

    /// Apart from what is applied: an apply that goes by an old cache must not take the mark away.
    pub(super) async fn mark_used(&mut self, seat: &NodeSeat) -> Result<(), Error> {
        let name = names::volume(&seat.name);
        let there = self.cached(&self.caches.volumes, &name);
        let is_used =
            there.is_some_and(|volume| names::annotation(&volume.metadata, names::USED).is_some());
        if is_used {
            return Ok(());
        }
        let annotations = [(names::USED, "true")];
        self.writer
            .annotate::<PersistentVolumeClaim>(&name, &annotations)
            .await
    }

    pub(super) async fn apply_secret(
        &mut self,
        seat: &NodeSeat,
        revision: &str,
        drain_seconds: u32,
    ) -> Result<(), Error> {
        let there = self.writer.secret(&seat.name).await?;
        // A node must not start with what another operator has gone on from, nor on an empty disk once there may have been data.
        self.read_identity().await?;
        let file = &self.own()?.file;
        let seen = self.seen.as_ref();
        if seen.is_some_and(|seen| seen.cluster_id != file.cluster_id)
            || seen.is_some_and(|seen| seen.is_formed) != file.is_formed
        {
            return Err(Error::Changed {
                name: names::identity(&self.wanted.name),
            });
        }
        let cluster_id = file.cluster_id.clone();
        let now = self.access_keys().await?;
        let access_keys = self.accepted(seat, revision, there.as_ref(), now);
        let config = self.node_config(&cluster_id, seat, access_keys, drain_seconds);
        let config = serde_json::to_string_pretty(&config).map_err(|source| Error::Json {
            kind: "Secret",
            source,
        })?;
        let files = certificates::files(self.own()?, there.as_ref(), seat, &self.wanted, config)?;
        let secret = objects::node_secret(&self.wanted, seat, files);
        self.writer.apply(&secret, there.as_ref()).await?;
        Ok(())
    }

    pub(super) fn node_config(
        &self,
        cluster_id: &str,
        seat: &NodeSeat,
        access_keys: Vec<AccessKey>,
        drain_seconds: u32,
    ) -> NodeConfig {
        let (namespace, name) = (&self.wanted.namespace, &self.wanted.name);
        let own = names::addresses(namespace, name, &seat.name);
        let mut seeds = self.seeds.clone();
        seeds.insert(seat.id, own.peer.clone());
        let listen = |port: i32| format!("0.0.0.0:{port}");
        let file = |name: &str| format!("{}/{name}", objects::CONFIG_DIR).into();
        NodeConfig {
            cluster_id: cluster_id.to_owned(),
            node_id: seat.id,
            name: seat.name.clone(),
            zone: seat.zone.clone(),
            host: names::pod(&seat.name),
            data_dir: format!("{}/node", objects::DATA_DIR).into(),
            listen: Listen {
                dynamo: listen(port::DYNAMO),
                kv: listen(port::KV),
                peer: listen(port::PEER),
                metrics: listen(port::METRICS),
            },
            advertise: Advertise {
                dynamo: own.dynamo,
                kv: own.kv,
                peer: own.peer,
            },
            tls: Tls {
                ca: file("ca.crt"),
                cert: file("tls.crt"),
                key: file("tls.key"),
            },
            seeds: seeds
                .into_iter()
                .map(|(id, address)| Seed { id, address })
                .collect(),
            auth: AuthConfig { access_keys },
            drain_seconds: u64::from(drain_seconds),
        }
    }

    /// All that a node takes to run, the pod itself left alone. What was done just now is not looked at again.
    pub(super) async fn set_up(
        &mut self,
        id: NodeId,
        revision: &str,
        drain_seconds: u32,
    ) -> Result<Option<NodeSeat>, Error> {
        let Some(seat) = self.seats().remove(&id) else {
            return Ok(None);
        };
        self.set_up
            .retain(|_, (_, at)| at.elapsed() < api::SENT_KEPT);
        let as_what = |noted: &str| format!("{noted}/{drain_seconds}");
        let before = self.set_up.get(&id).map(|(as_what, _)| as_what);
        if before == Some(&as_what(&self.noted(revision))) {
            return Ok(Some(seat));
        }
        let cluster_id = self.own()?.file.cluster_id.clone();
        self.apply_secret(&seat, revision, drain_seconds).await?;
        let noted = self.noted(revision);
        // Before the pod: a node that was started may hold data, whatever becomes of the operator.
        let is_formed = self.is_formed();
        self.apply_volume(&cluster_id, &seat, is_formed).await?;
        self.mark_used(&seat).await?;
        let there = self.cached(&self.caches.stateful_sets, &seat.name);
        let set = objects::stateful_set(&self.wanted, &seat, &noted, drain_seconds, 1);
        self.writer.apply(&set, there.as_deref()).await?;
        self.set_up.insert(id, (as_what(&noted), Instant::now()));
        Ok(Some(seat))
    }

    pub(super) async fn start(
        &mut self,
        id: NodeId,
        revision: &str,
        drain_seconds: u32,
    ) -> Result<(), Error> {
        if self.is_left_alone(id, revision) {
            return Ok(());
        }
        let Some(seat) = self.set_up(id, revision, drain_seconds).await? else {
            return Ok(());
        };
        let Some(pod) = self.cached(&self.caches.pods, &seat.name_of_pod()) else {
            return Ok(());
        };
        let is_running = presence::presence(Some(&pod), self.now).0 == Presence::Running;
        let is_outdated = presence::revision(&pod) != Some(self.noted(revision))
            || self
                .cached(&self.caches.stateful_sets, &seat.name)
                .is_some_and(|set| presence::is_of_an_older_template(&pod, &set));
        // A volume that somebody has deleted goes with the pod: that one is left as it is, and its node replaced.
        if !is_running && is_outdated && !self.is_doomed(id, &seat) {
            self.writer.delete(&*pod).await?;
        }
        Ok(())
    }

    pub(super) async fn restart(
        &mut self,
        id: NodeId,
        revision: &str,
        drain_seconds: u32,
    ) -> Result<(), Error> {
        let Some(seat) = self.set_up(id, revision, drain_seconds).await? else {
            return Ok(());
        };
        let Some(pod) = self.cached(&self.caches.pods, &seat.name_of_pod()) else {
            return Ok(());
        };
        match self.writer.evict(&pod).await {
            // The budget may follow the permit a moment later, at the end of this round.
            Err(Error::Held { .. }) if self.is_held_for_now(id) => {
                self.overtaken += 1;
                Ok(())
            }
            result => result,
        }
    }

    /// Whether a budget has held a node's eviction for no longer than it takes to see a change of it.
    fn is_held_for_now(&mut self, id: NodeId) -> bool {
        let before = self
            .held
            .filter(|held| held.id == id && held.last.elapsed() < HELD_PATIENCE);
        let now = Instant::now();
        let first = before.map_or(now, |held| held.first);
        self.held = Some(Held {
            id,
            first,
            last: now,
        });
        first.elapsed() < HELD_PATIENCE
    }

    pub(super) async fn stop(&mut self, id: NodeId) -> Result<(), Error> {
        self.set_up.remove(&id);
        let Some(seat) = self.seats().remove(&id) else {
            return Ok(());
        };
        // Where somebody took the `StatefulSet` from its pod, another one takes the pod over and ends it.
        let there = self.cached(&self.caches.stateful_sets, &seat.name);
        self.scale(&seat, there.as_deref(), 0).await
    }

    /// One pod a node: a second, which somebody asked the `StatefulSet` for, has no place in the cluster.
    pub(super) async fn keep_single(&mut self) -> Result<(), Error> {
        for seat in self.seats().into_values() {
            let there = self.cached(&self.caches.stateful_sets, &seat.name);
            if let Some(there) = there.filter(|there| running_as(Some(there)).0 > 1) {
                self.scale(&seat, Some(&there), 1).await?;
            }
        }
        Ok(())
    }

    async fn scale(
        &mut self,
        seat: &NodeSeat,
        there: Option<&StatefulSet>,
        replicas: i32,
    ) -> Result<(), Error> {
        let (_, revision, drain) = running_as(there);
        let drain = drain.unwrap_or(self.wanted.drain_seconds);
        let set = objects::stateful_set(&self.wanted, seat, &revision, drain, replicas);
        self.writer.apply(&set, there).await?;
        Ok(())
    }

    /// The volume first: without it the rest is nobody's, and is not taken for a node.
    pub(super) async fn forget(&mut self, id: NodeId, deletes_disk: bool) -> Result<(), Error> {
        let Some(seat) = self.seats().remove(&id) else {
            return Ok(());
        };
        if let Some(volume) = self.cached(&self.caches.volumes, &names::volume(&seat.name)) {
            if deletes_disk {
                self.writer.delete(&*volume).await?;
            } else {
                self.retire(&volume).await?;
            }
        }
        // Others' that bears the name stays: their labels are not a node's of ours.
        let secret = self.writer.secret(&seat.name).await?;
        if let Some(secret) = secret.filter(|secret| self.is_of_node(secret, &seat)) {
            self.writer.delete(&secret).await?;
        }
        if let Some(set) = self.cached(&self.caches.stateful_sets, &seat.name) {
            self.writer.delete(&*set).await?;
        }
        self.hosts.remove(&id);
        self.refused_nodes.remove(&id);
        self.seeds.remove(&id.0);
        Ok(())
    }

    /// Marks a volume as one that no node is started on any more.
    pub(super) async fn retire(&mut self, volume: &PersistentVolumeClaim) -> Result<(), Error> {
        let cluster_id = names::annotation(&volume.metadata, names::CLUSTER_ID);
        let mut retired = volume.clone();
        let label = cluster_id.unwrap_or("unknown").to_owned();
        retired
            .labels_mut()
            .insert(names::RETIRED.to_owned(), label);
        self.writer.replace(&retired).await?;
        Ok(())
    }

    /// Puts aside what is left of a lost cluster. The identity goes last: until then all of this is done again.
    pub(super) async fn renew(&mut self, old_id: &str, cluster_id: &str) -> Result<(), Error> {
        let kept = self.own()?;
        if kept.file.cluster_id != old_id {
            return Err(Error::IdentityTaken {
                name: names::identity(&self.wanted.name),
            });
        }
        let secret = kept.renewed(&self.wanted, cluster_id, self.offered_pair())?;
        let ids: Vec<NodeId> = self.seats().into_keys().collect();
        for id in ids {
            self.forget(id, false).await?;
        }
        let replaced = self.writer.replace(&secret).await?;
        self.note_identity(Some(Kept::read(replaced)?));
        Ok(())
    }
}
