//! Reconciles one `KvCluster` and stores its status.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt};
use kv_crd::condition::{ConditionType, find};
use kv_crd::{KvCluster, KvClusterStatus};
use kv_proto::client::ClientTls;

use super::events;
use super::requeue::Requeue;
use super::revoke::revoke;
use crate::admin_client::DataPlane;
use crate::controller::access_key::{Keys, Statuses};
use crate::controller::context::Context;
use crate::controller::driver::{BACKOFF_MAX, LastingFailure};
use crate::controller::status::StatusWriter;
use crate::model::event::Journal;
use crate::model::validate::validate;
use crate::plan::recommend::{Recommender, Sample};
use crate::platform::Observe;
use crate::platform::kubernetes::api::Writer;
use crate::platform::kubernetes::desired::Desired;
use crate::platform::kubernetes::error::Class;
use crate::platform::kubernetes::{self, KubernetesPlatform, names, records};
use crate::reconcile::{self, Request, status};

/// The minimum interval between status writes that change no condition.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum interval while keys are ready and their cluster is not. No watch reports that the
/// interruption has become an outage.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(10);

/// The state that the operator keeps for one cluster between reconciles. Losing it is safe.
pub struct ClusterReconciler<D> {
    /// `None` until a spec has passed validation.
    platform: Option<KubernetesPlatform>,
    dataplane: D,
    written: StatusWriter<KvClusterStatus>,
    /// Whether the last reconcile wrote the status, so that it can only have failed on the keys.
    is_status_current: bool,
    key_statuses: Statuses,
    journal: Journal,
    requeue: Requeue,
    volumes_grow: bool,
    recommender: Recommender,
}

impl<D: DataPlane> ClusterReconciler<D> {
    /// Creates the state of a cluster whose nodes `dataplane` reaches.
    pub fn with(dataplane: D) -> Self {
        Self {
            platform: None,
            dataplane,
            written: StatusWriter::default(),
            is_status_current: false,
            key_statuses: Statuses::default(),
            journal: Journal::default(),
            requeue: Requeue::default(),
            volumes_grow: false,
            recommender: Recommender::default(),
        }
    }

    /// Returns the operator's client certificate, once the cluster has an identity.
    pub fn certificates(&self) -> Option<ClientTls> {
        self.platform.as_ref()?.certificates()
    }

    /// Returns the conditions that were last written.
    pub fn conditions(&self) -> &[Condition] {
        let written = self.written.get();
        written.map_or(&[], |status| &status.conditions)
    }

    /// Returns the recommended number of nodes that was last written.
    pub fn recommended_nodes(&self) -> Option<u32> {
        self.written.get()?.recommended_nodes
    }

    /// Whether every volume grows automatically when its disk fills.
    pub const fn volumes_grow(&self) -> bool {
        self.volumes_grow
    }

    /// Reconciles the cluster once, and returns the requeue interval.
    ///
    /// # Errors
    /// The cluster could not be observed, a resource step failed, or the status was not written.
    pub async fn reconcile(
        &mut self,
        context: &Context<D>,
        object: &KvCluster,
    ) -> Result<Duration, kubernetes::Error> {
        let now = whole_seconds((context.now)());
        self.is_status_current = false;
        let result = self.try_reconcile(context, object, now).await;
        let actions = self.journal.finish(now);
        let (reference, name) = (object.object_ref(&()), object.name_any());
        let publisher = &context.publisher;
        publisher.actions(&reference, &name, None, &actions).await;
        result
    }

    /// Shows in the statuses of the cluster and its keys that its reconciles fail.
    ///
    /// # Errors
    /// A status was not written.
    pub async fn report_failure(
        &mut self,
        context: &Context<D>,
        object: &KvCluster,
        failure: &LastingFailure,
    ) -> Result<(), kubernetes::Error> {
        if self.is_status_current {
            return Ok(());
        }
        let now = whole_seconds((context.now)());
        // A rejection has already led to this.
        if failure.class != Class::Rejected {
            revoke(context, object, now).await;
        }
        let status = status::failed(&self.latest(object), failure, now);
        self.write_status(context, object, &status).await?;
        let keys = &mut self.key_statuses;
        keys.write_failure(context, object, &failure.message).await
    }

    /// Returns the object with the last written status, which the watch may not show yet.
    fn latest(&self, object: &KvCluster) -> KvCluster {
        let mut latest = object.clone();
        if let Some(written) = self.written.get() {
            latest.status = Some(written.clone());
        }
        latest
    }

    async fn try_reconcile(
        &mut self,
        context: &Context<D>,
        object: &KvCluster,
        now: Timestamp,
    ) -> Result<Duration, kubernetes::Error> {
        let latest = self.latest(object);
        let cluster = match validate(object, kubernetes::DEFAULTS) {
            Ok(cluster) => cluster,
            // Admission should have rejected the spec. Only revocations and statuses are written.
            Err(error) => {
                revoke(context, object, now).await;
                let status = status::invalid_spec(&latest, &error, now);
                self.write_status(context, object, &status).await?;
                self.is_status_current = true;
                let (keys, why) = (&mut self.key_statuses, error.to_string());
                keys.write_failure(context, object, &why).await?;
                return Ok(BACKOFF_MAX);
            }
        };
        let desired = Desired::new(&cluster, &context.node_defaults);
        let platform = self.platform.get_or_insert_with(|| {
            let (client, metrics) = (context.client.clone(), context.metrics.clone());
            let writer = Writer::new(client, &desired.namespace, metrics);
            KubernetesPlatform::new(context.caches.clone(), writer, desired.clone())
        });
        platform.set_desired(desired, now);
        let keys = Keys::of(&cluster, &context.keys);
        platform.set_access_keys(keys.declared());
        let result = async {
            let operations = records::annotation("KvCluster", &object.metadata, names::OPERATIONS)?;
            let request = Request {
                cluster: &cluster,
                object: &latest,
                operations: &operations.unwrap_or_default(),
                rejected_spec: None,
                now,
            };
            reconcile::run(platform, &mut self.dataplane, &request, &mut self.journal).await
        };
        let mut outcome = match result.await {
            Ok(outcome) => outcome,
            Err(error) => {
                // This error lasts until an administrator intervenes, and revocations cannot wait.
                if error.class() == Class::Rejected {
                    revoke(context, object, now).await;
                }
                return Err(error);
            }
        };
        if outcome.observed.inventory().identity.is_none() {
            revoke(context, object, now).await;
        }
        self.volumes_grow = outcome.volumes_grow;
        let (view, is_idle) = (outcome.observed.view(), !outcome.is_busy);
        let sample = Sample::of(&cluster, view, is_idle, self.volumes_grow, now.as_second());
        let recommended = &mut outcome.status.recommended_nodes;
        *recommended = Some(self.recommender.observe(*recommended, sample));
        let mut interval = self.requeue.after(&outcome, platform, object);
        let is_written = self.write_status(context, object, &outcome.status).await?;
        self.is_status_current = true;
        let statuses = &mut self.key_statuses;
        statuses.write(context, &keys, &outcome, now).await?;
        let ready = find(&outcome.status.conditions, ConditionType::Ready);
        if ready.is_some_and(|ready| ready.status != "True") && statuses.is_any_ready() {
            interval = interval.min(OUTAGE_INTERVAL);
        }
        Ok(if is_written {
            interval
        } else {
            interval.min(PROGRESS_INTERVAL)
        })
    }

    /// Writes the status if it has changed, and publishes events. Returns `false` if the write was
    /// postponed because of [`PROGRESS_INTERVAL`].
    async fn write_status(
        &mut self,
        context: &Context<D>,
        object: &KvCluster,
        status: &KvClusterStatus,
    ) -> Result<bool, kubernetes::Error> {
        let previous = self.written.get().or(object.status.as_ref());
        let previous = previous.cloned().unwrap_or_default();
        let is_only_progress = *status != previous
            && status.conditions == previous.conditions
            && status.observed_generation == previous.observed_generation;
        if is_only_progress && self.written.is_younger_than(PROGRESS_INTERVAL) {
            return Ok(false);
        }
        self.written
            .write(&context.client, &context.metrics, object, status)
            .await?;
        events::publish(&context.publisher, object, &previous, status).await;
        Ok(true)
    }
}

/// Truncates a time to the precision of a condition.
fn whole_seconds(now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}
