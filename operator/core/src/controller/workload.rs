//! The Deployment, the Service and the other objects of a cache or a pipeline.
//!
//! An object belongs to its resource by its labels, not by its owner reference. A resource that is
//! created again after `kubectl delete --cascade=orphan` therefore adopts the objects.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{PodTemplateSpec, Service};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use kv_crd::condition::Reason;
use kv_crd::{KvCluster, Pod, PullSecret};
use serde_json::{Value, from_value, json};

use super::context::Context;
use super::managed::Managed;
use super::report::{Health, Report};
use crate::metrics::Metrics;
use crate::platform::kubernetes::api::{ApiObject, Writer, call};
use crate::platform::kubernetes::desired::NodeDefaults;
use crate::platform::kubernetes::error::Class;
use crate::platform::kubernetes::{Error, metadata, names, pod_settings};

/// Builds the objects of one cache or pipeline. It is pure.
pub struct Workload {
    /// The name of the Deployment and of the Service.
    pub name: String,
    /// The labels of all objects and pods. They lack the cluster's label, because the cluster's
    /// controller would take the objects for its own.
    pub labels: BTreeMap<String, String>,
    namespace: String,
    /// `cache` or `pipeline`.
    component: &'static str,
    /// The label that names the owner, and its value.
    owner_label: (&'static str, String),
    owner_kind: &'static str,
    owner_reference: Value,
}

impl Workload {
    /// Describes the objects of `owner`. The value of `label` is the owner's name.
    pub fn new<K: Managed>(
        owner: &K,
        component: &'static str,
        label: &'static str,
        name: String,
    ) -> Self {
        let labels = [
            ("app.kubernetes.io/name", format!("ringkv-{component}")),
            (names::COMPONENT, component.to_owned()),
            (names::MANAGED_BY, names::OPERATOR.to_owned()),
            (label, owner.name_any()),
        ];
        Self {
            name,
            labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
            namespace: owner.namespace().unwrap_or_default(),
            component,
            owner_label: (label, owner.name_any()),
            owner_kind: K::KIND,
            // Without `blockOwnerDeletion`, which needs the right to update the owner's finalizers.
            owner_reference: json!({
                "apiVersion": K::api_version(&()),
                "kind": K::KIND,
                "name": owner.name_any(),
                "uid": owner.uid().unwrap_or_default(),
                "controller": true,
            }),
        }
    }

    /// Returns the DNS name of the Service.
    pub fn host(&self) -> String {
        format!("{}.{}.svc", self.name, self.namespace)
    }

    /// Returns the labels that select the pods.
    pub fn selector(&self) -> BTreeMap<String, String> {
        let (label, owner) = self.owner_label.clone();
        [(label.to_owned(), owner)].into()
    }

    /// Returns [`Self::selector`] as a label selector string.
    pub fn selector_text(&self) -> String {
        let (label, owner) = &self.owner_label;
        format!("{label}={owner}")
    }

    /// Builds the metadata of the object with this name.
    pub fn metadata(&self, name: &str) -> Value {
        json!({
            "name": name,
            "namespace": self.namespace,
            "labels": self.labels,
            "ownerReferences": [self.owner_reference],
        })
    }

    /// Builds the Service. Each port has the name of a container port.
    pub fn service(&self, ports: &[(&str, i32)]) -> serde_json::Result<Service> {
        let port =
            |(name, port): &(&str, i32)| json!({"name": name, "port": port, "targetPort": name});
        from_value(json!({
            "metadata": self.metadata(&self.name),
            "spec": {
                "selector": self.selector(),
                "ports": ports.iter().map(port).collect::<Value>(),
                "ipFamilyPolicy": "PreferDualStack",
            },
        }))
    }

    /// Builds the Deployment from the spec of a pod with one container, and the settings of
    /// `spec.pod`. `defaults` supplies the pull Secrets if the settings have none.
    pub fn deployment(
        &self,
        replicas: i32,
        spec: Value,
        mut pod: Pod,
        defaults: &NodeDefaults,
    ) -> serde_json::Result<Deployment> {
        if pod.image_pull_secrets.is_none() && !defaults.pull_secrets.is_empty() {
            let names = defaults.pull_secrets.iter().cloned();
            pod.image_pull_secrets = Some(names.map(|name| PullSecret { name }).collect());
        }
        let template = json!({"metadata": {"labels": self.labels}, "spec": spec});
        let mut template: PodTemplateSpec = from_value(template)?;
        pod_settings::bind_to_namespace(&mut template, &self.namespace);
        pod_settings::apply(&mut template, &pod, &self.selector());
        from_value(json!({
            "metadata": self.metadata(&self.name),
            "spec": {
                "replicas": replicas,
                "revisionHistoryLimit": 1,
                "progressDeadlineSeconds": 300,
                "selector": {"matchLabels": self.selector()},
                "template": template,
            },
        }))
    }

    /// Reports an error that lasts until an administrator intervenes, and returns any other.
    pub fn report_rejection(&self, error: Error, reason: Reason) -> Result<Report, Error> {
        let message = match error {
            Error::Foreign { kind, name, .. } => format!(
                "{kind} {name} does not belong to this {}; use another name for the {}. Deleting \
                 the {kind} instead destroys its contents and breaks everything that uses it",
                self.component, self.owner_kind
            ),
            error if error.class() == Class::Rejected => error.to_string(),
            error => return Err(error),
        };
        Ok(Health::Stalled.because(reason, message))
    }

    fn owns(&self, object: &impl ApiObject) -> bool {
        let (meta, (label, owner)) = (object.meta(), &self.owner_label);
        names::label(meta, names::MANAGED_BY) == Some(names::OPERATOR)
            && names::label(meta, label) == Some(owner.as_str())
    }
}

/// A Secret that the container of a workload mounts.
pub struct SecretVolume<'a> {
    /// The name of the volume.
    pub name: &'a str,
    /// The directory in the container.
    pub path: String,
    /// The name of the Secret.
    pub secret: String,
    /// The only entry that is mounted, or `None` for all entries.
    pub entry: Option<&'a str>,
}

/// Builds the volumes of a pod, and the mounts of its container.
pub fn secret_volumes(secrets: &[SecretVolume<'_>], pod: &Pod) -> (Value, Value) {
    let mode = pod_settings::secret_mode(pod);
    let volumes = secrets.iter().map(|volume| {
        let items = volume.entry.map(|key| json!([{"key": key, "path": key}]));
        let secret = json!({"secretName": volume.secret, "items": items, "defaultMode": mode});
        json!({"name": volume.name, "secret": secret})
    });
    let mounts = secrets
        .iter()
        .map(|volume| json!({"name": volume.name, "mountPath": volume.path, "readOnly": true}));
    (volumes.collect(), mounts.collect())
}

/// Reads and writes the objects of a workload during one reconcile. No watch covers them.
pub struct Objects {
    pub workload: Workload,
    pub writer: Writer,
    client: Client,
    metrics: Metrics,
}

impl Objects {
    pub fn new<D>(context: &Context<D>, workload: Workload) -> Self {
        let (client, metrics) = (context.client.clone(), context.metrics.clone());
        Self {
            writer: Writer::new(client.clone(), &workload.namespace, metrics.clone()),
            workload,
            client,
            metrics,
        }
    }

    fn api<K: ApiObject>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.workload.namespace)
    }

    async fn get<K: ApiObject>(&self, name: &str) -> Result<Option<K>, Error> {
        let (api, kind) = (self.api::<K>(), <K as k8s_openapi::Resource>::KIND);
        call(&self.metrics, "get", kind, name, api.get_opt(name)).await
    }

    /// Returns the Deployment or the Service, unless it is missing or belongs to someone else.
    pub async fn own<K: ApiObject>(&self) -> Result<Option<K>, Error> {
        let found = self.get::<K>(&self.workload.name).await?;
        Ok(found.filter(|object| self.workload.owns(object)))
    }

    /// Applies a built object with the `spec.commonMetadata` of its cluster.
    ///
    /// # Errors
    /// A request failed, or an object of this name belongs to someone else.
    pub async fn apply<K: ApiObject>(
        &mut self,
        cluster: &KvCluster,
        built: serde_json::Result<K>,
    ) -> Result<(), Error> {
        let kind = <K as k8s_openapi::Resource>::KIND;
        let object = built.map_err(|source| Error::Json { kind, source })?;
        if let Some(common) = &cluster.spec.common_metadata {
            self.writer.set_common_metadata(common);
        }
        let existing = self.get::<K>(&object.name_any()).await?;
        let applied = self.writer.apply(&object, existing.as_ref()).await;
        applied.map(drop)
    }

    /// Like [`Self::apply`]. The pods get the common metadata too.
    pub async fn apply_deployment(
        &mut self,
        cluster: &KvCluster,
        mut built: serde_json::Result<Deployment>,
    ) -> Result<(), Error> {
        if let (Ok(deployment), Some(common)) = (&mut built, &cluster.spec.common_metadata) {
            let template = deployment.spec.template.metadata.get_or_insert_default();
            metadata::update(template, common);
        }
        self.apply(cluster, built).await
    }

    /// Scales the Deployment to zero, and changes nothing else.
    pub async fn stop(&self) -> Result<(), Error> {
        let found = self.own::<Deployment>().await?;
        if found.is_some_and(|deployment| deployment.spec.replicas != Some(0)) {
            let (api, name) = (self.api::<Deployment>(), &self.workload.name);
            let patch = Patch::Merge(json!({"spec": {"replicas": 0}}));
            let params = PatchParams::default();
            let request = api.patch(name, &params, &patch);
            call(&self.metrics, "patch", "Deployment", name, request).await?;
        }
        Ok(())
    }
}

/// The state of a Deployment.
pub enum Rollout {
    /// Exactly the desired pods are available.
    Complete,
    InProgress,
    /// The pods cannot be created or do not start. Holds the cause.
    Failed(String),
}

impl Rollout {
    pub fn of(deployment: &Deployment) -> Self {
        let (status, generation) = (deployment.status.as_ref(), deployment.metadata.generation);
        let Some(status) = status.filter(|status| status.observed_generation >= generation) else {
            return Self::InProgress;
        };
        let counts = [
            status.replicas,
            status.updated_replicas,
            status.available_replicas,
        ];
        let wanted = desired(deployment);
        if counts.iter().all(|count| count.unwrap_or(0) == wanted) {
            return Self::Complete;
        }
        let failure = status.conditions.iter().flatten().find(|one| {
            matches!(
                (one.type_.as_deref(), one.status.as_deref()),
                (Some("Progressing"), Some("False")) | (Some("ReplicaFailure"), Some("True"))
            )
        });
        failure.map_or(Self::InProgress, |failure| {
            Self::Failed(failure.message.clone().unwrap_or_default())
        })
    }
}

/// Returns the desired number of pods.
pub fn desired(deployment: &Deployment) -> i32 {
    deployment.spec.replicas.unwrap_or(1)
}

/// Returns the number of available pods.
pub fn available(deployment: &Deployment) -> i32 {
    let status = deployment.status.as_ref();
    status
        .and_then(|status| status.available_replicas)
        .unwrap_or(0)
}
