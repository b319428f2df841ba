//! Reconciles a `KvCache`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use kube::api::ListParams;
use kv_crd::cache::{KvCache, KvCacheStatus};
use kv_crd::condition::{ConditionType, ConditionUpdate, Reason};
use kv_crd::{KvCluster, cache_rules};
use kv_ring::Token;

use super::objects;
use crate::controller::context::Context;
use crate::controller::managed::Managed;
use crate::controller::reconciled::{NodeClient, Progress, Reconciled};
use crate::controller::report::{Health, Report};
use crate::controller::workload::{self, Objects, Rollout};
use crate::model::access::scheme;
use crate::model::tls::Policy;
use crate::platform::kubernetes::api::{Writer, call};
use crate::platform::kubernetes::error::Class;
use crate::platform::kubernetes::identity::IdentitySecret;
use crate::platform::kubernetes::names::{self, port};
use crate::platform::kubernetes::{Error, pod_settings, pod_state};
use crate::platform::pki::{Pair, Subject};

/// How often a cache is reconciled, and how often while it is changing. The operator watches no
/// Secrets, so the first bounds how long a revoked key takes to reach the proxies.
const INTERVAL: Duration = Duration::from_secs(10);
const SHORT_INTERVAL: Duration = Duration::from_secs(2);

/// The result of applying a cache's objects.
enum CacheApplied {
    /// Holds a digest of the mounted Secrets.
    Done(String),
    Blocked(Report),
    /// The cluster is paused, so nothing was changed.
    Paused,
}

impl Reconciled for KvCache {
    fn set_observed(&self, status: &mut KvCacheStatus) {
        status.observed_generation = self.metadata.generation;
    }

    async fn advance<D: NodeClient>(
        &self,
        context: &Context<D>,
        progress: &mut Progress<'_, KvCacheStatus>,
    ) -> Result<Report, Error> {
        let mut stored = Objects::new(context, objects::workload(self));
        let applied = match apply(self, context, &mut stored).await {
            Ok(applied) => applied,
            Err(error) => {
                let reason = Reason::CacheMisconfigured;
                CacheApplied::Blocked(stored.workload.report_rejection(error, reason)?)
            }
        };
        // Proxies of an earlier spec may be running although this one is blocked.
        let deployment = stored.own::<Deployment>().await?.unwrap_or_default();
        let has_service = stored.own::<Service>().await?.is_some();
        let status = &mut progress.status;
        status.replicas = workload::available(&deployment);
        status.selector = Some(stored.workload.selector_text());
        let cluster = context.cluster(self, self.cluster_name());
        if !has_service {
            // Clients must not be sent to a Service that belongs to someone else.
            status.endpoint = None;
        } else if let Ok(cluster) = &cluster {
            let scheme = scheme(cluster.spec.client_tls.is_some());
            let host = stored.workload.host();
            status.endpoint = Some(format!("{scheme}://{host}:{}", port::DYNAMO));
        }
        let has_proxies = cluster.is_ok() && deployment.metadata.name.is_some();
        let writer = &stored.writer;
        let hibernates = cluster.as_ref().is_ok_and(|cluster| cluster.hibernates());
        let (mut report, is_refreshing) = match applied {
            CacheApplied::Blocked(report) => (
                report,
                has_proxies && refresh_keys(self, context, writer).await?,
            ),
            CacheApplied::Paused => (
                report_paused(self, &deployment, has_service),
                has_proxies && refresh_keys(self, context, writer).await?,
            ),
            CacheApplied::Done(_) if hibernates => (report_hibernated(), false),
            CacheApplied::Done(digest) => (
                report(&deployment),
                refresh_secrets(self, context, writer, &digest).await?,
            ),
        };
        let of_cluster = cluster.as_ref().ok().and_then(|it| it.status.as_ref());
        match (report.health, of_cluster) {
            (Health::NotReady, _) if hibernates => report = report_hibernated(),
            // Proxies stay available without their cluster, but can serve only what they hold.
            (Health::Ready, Some(of_cluster)) => {
                let (name, now) = (self.cluster_name(), (context.now)());
                report = Report::outage(name, &of_cluster.conditions, now).unwrap_or(report);
            }
            _ => {}
        }
        if workload::desired(&deployment) > 1 {
            let (namespace, name) = (self.namespace().unwrap_or_default(), self.name_any());
            let pods = context
                .caches
                .pods
                .labelled(&namespace, names::CACHE, &name);
            progress.condition = fault_tolerance(&pods);
        }
        let is_changing = is_refreshing || report.reason == Reason::ProxiesStarting;
        progress.interval = Some(if is_changing {
            SHORT_INTERVAL
        } else {
            INTERVAL
        });
        Ok(report)
    }
}

async fn apply<D: NodeClient>(
    cache: &KvCache,
    context: &Context<D>,
    stored: &mut Objects,
) -> Result<CacheApplied, Error> {
    if let Some(invalid) = Report::invalid(&cache_rules::violations(cache)) {
        return Ok(CacheApplied::Blocked(invalid));
    }
    let cluster = match context.cluster(cache, cache.cluster_name()) {
        Ok(cluster) => cluster,
        Err(missing) => return Ok(CacheApplied::Blocked(missing)),
    };
    let (reader, name) = (stored.writer.reader(), cache.cluster_name());
    if cluster.spec.paused == Some(true) {
        return Ok(CacheApplied::Paused);
    }
    let identity = reader.secret(&names::identity(name)).await?;
    let identity = identity.map(IdentitySecret::read).transpose()?;
    // An identity that the cluster has not adopted belongs to an earlier cluster of that name.
    let identity = identity.filter(|one| Some(&one.owner_uid) == cluster.metadata.uid.as_ref());
    let access = reader.secret(&names::access_config(name)).await?;
    let (Some(identity), Some(access)) = (identity, access) else {
        let message = format!("waiting for KvCluster {name} to be created");
        let waiting = Health::Reconciling.because(Reason::ClusterNotReady, message);
        return Ok(CacheApplied::Blocked(waiting));
    };
    // The Service comes first, because the client certificate must get its names.
    stored.apply(&cluster, objects::service(cache)).await?;
    // A certificate must be renewed even if the rest of the spec cannot be applied.
    let certificate = apply_certificate(cache, &cluster, &identity, stored).await?;
    let digest = format!(
        "{certificate}{}",
        access.resource_version().unwrap_or_default()
    );
    let digest = Token::of(digest.as_bytes()).to_string();
    let own = cache.spec.pod.clone().unwrap_or_default();
    pod_settings::check_secrets(&reader, &own).await?;
    // The kubelet would send these credentials to the registry of the cluster's image.
    let of_cluster = cluster
        .spec
        .pod
        .as_ref()
        .and_then(|pod| pod.image_pull_secrets.as_ref());
    for secret in own
        .image_pull_secrets
        .as_ref()
        .or(of_cluster)
        .into_iter()
        .flatten()
    {
        if reader.user_secret(&secret.name).await?.is_none() {
            let name = secret.name.clone();
            return Err(Error::PullSecretMissing { name });
        }
    }
    stored.apply(&cluster, objects::budget(cache)).await?;
    let cluster_id = &identity.file.cluster_id;
    let deployment = objects::deployment(cache, &cluster, cluster_id, &context.node_defaults);
    stored.apply_deployment(&cluster, deployment).await?;
    Ok(CacheApplied::Done(digest))
}

/// Writes the proxies' Secret, and returns its public part. A good certificate is kept.
async fn apply_certificate(
    cache: &KvCache,
    cluster: &KvCluster,
    identity: &IdentitySecret,
    stored: &mut Objects,
) -> Result<String, Error> {
    let reader = stored.writer.reader();
    let existing = reader.secret(&objects::secret_name(cache)).await?;
    let text = |key: &str| {
        let data = existing.as_ref()?.data.as_ref()?.get(key)?;
        String::from_utf8(data.0.clone()).ok()
    };
    let (authorities, policy) = (identity.authorities(), Policy::of(&cluster.spec));
    let cluster_id = &identity.file.cluster_id;
    let pair = text("tls.crt")
        .zip(text("tls.key"))
        .map(|(cert, key)| Pair { cert, key });
    // Clusters that share a supplied CA differ only in their IDs.
    let is_for_cluster = existing
        .as_ref()
        .is_some_and(|secret| secret.annotations().get(names::CLUSTER_ID) == Some(cluster_id));
    let pair = pair.filter(|pair| {
        is_for_cluster && authorities.is_up_to_date(pair, &policy, Timestamp::now().as_second())
    });
    let issued = pair.map_or_else(
        || authorities.issue(cluster_id, Subject::Proxy, &policy),
        Ok,
    );
    let pair = issued.map_err(|source| Error::Certificate {
        cluster_id: cluster_id.clone(),
        source,
    })?;
    let public = authorities.bundle() + &pair.cert;
    let secret = objects::secret(cache, cluster_id, authorities.bundle(), pair);
    stored.apply(cluster, secret).await?;
    Ok(public)
}

/// Annotates the pods, so that the kubelet refreshes their Secrets within seconds instead of a
/// minute. It does that twice for each digest, because the kubelet may see the first annotation
/// before the Secret. Returns whether a second annotation is due.
async fn refresh_secrets<D: NodeClient>(
    cache: &KvCache,
    context: &Context<D>,
    writer: &Writer,
    digest: &str,
) -> Result<bool, Error> {
    let (api, name) = (context.api::<Pod>(cache), cache.name_any());
    let params = ListParams::default().labels(&format!("{}={name}", names::CACHE));
    let pods = call(
        &context.metrics,
        "list",
        "Pod",
        &name,
        api.list_metadata(&params),
    )
    .await?;
    let (first, mut is_due) = (format!("{digest}-1"), false);
    for pod in pods.items {
        let mark = match names::annotation(&pod.metadata, names::ACCESS_CONFIG) {
            Some(mark) if mark == digest => continue,
            Some(mark) if mark == first => digest,
            _ => &first,
        };
        is_due |= mark == first;
        let annotations = [(names::ACCESS_CONFIG, mark)];
        match writer.annotate::<Pod>(&pod.name_any(), &annotations).await {
            Err(error) if error.class() == Class::NotFound => {}
            result => result?,
        }
    }
    Ok(is_due)
}

/// Like [`refresh_secrets`], for proxies whose spec is not applied. A revocation must still reach
/// them.
async fn refresh_keys<D: NodeClient>(
    cache: &KvCache,
    context: &Context<D>,
    writer: &Writer,
) -> Result<bool, Error> {
    let name = names::access_config(cache.cluster_name());
    let secret = writer.reader().secret(&name).await?;
    match secret.and_then(|secret| secret.metadata.resource_version) {
        Some(version) => refresh_secrets(cache, context, writer, &version).await,
        None => Ok(false),
    }
}

/// Describes the proxies of a paused cluster. A spec that was never applied is not ready, and
/// neither is a cache that has lost its Service.
fn report_paused(cache: &KvCache, deployment: &Deployment, has_service: bool) -> Report {
    let applied = names::annotation(&deployment.metadata, names::CACHE_GENERATION);
    if has_service && applied.and_then(|text| text.parse().ok()) == cache.metadata.generation {
        return report(deployment);
    }
    let name = cache.cluster_name();
    let message = format!("KvCluster {name} is paused; remove its spec.paused to continue");
    Health::Reconciling.because(Reason::Paused, message)
}

fn report_hibernated() -> Report {
    let message = "no proxies run while the KvCluster hibernates";
    Health::Ready.because(Reason::Hibernated, message)
}

/// Reports whether the ready proxies survive the failure of a Kubernetes node, if there are any.
fn fault_tolerance(pods: &[Arc<Pod>]) -> Option<ConditionUpdate> {
    let ready = pods.iter().filter(|pod| pod_state::is_ready(pod));
    let machines = ready.filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref());
    let machines: BTreeSet<&String> = machines.collect();
    let (type_, first) = (ConditionType::FaultTolerant, machines.first()?);
    Some(if machines.len() > 1 {
        let message = "the ready proxies run on several Kubernetes nodes";
        ConditionUpdate::yes(type_, Reason::ReplicasSpread, message)
    } else {
        let message = format!("all ready proxies run on the Kubernetes node {first}");
        ConditionUpdate::no(type_, Reason::SharedMachine, message)
    })
}

/// Describes the state of the proxies.
fn report(deployment: &Deployment) -> Report {
    let (available, desired) = (
        workload::available(deployment),
        workload::desired(deployment),
    );
    let summary = format!("{available} of {desired} proxies are available");
    match Rollout::of(deployment) {
        Rollout::Complete if desired == 0 => {
            let message = "no proxies run, so clients cannot connect; raise spec.replicas";
            Health::NotReady.because(Reason::ScaledToZero, message)
        }
        Rollout::Complete => Health::Ready.because(Reason::ProxiesAvailable, summary),
        Rollout::InProgress => Health::Reconciling.because(Reason::ProxiesStarting, summary),
        Rollout::Failed(cause) => {
            Health::Stalled.because(Reason::ProxiesUnavailable, format!("{summary}: {cause}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cache_is_ready_only_when_its_rollout_is_complete() {
        let reason = |generation: i64, [all, updated, available]: [i32; 3], progressing: &str| {
            let deployment = json!({
                "metadata": {"generation": 2},
                "spec": {"replicas": 2, "selector": {}, "template": {}},
                "status": {
                    "observedGeneration": generation,
                    "replicas": all,
                    "updatedReplicas": updated,
                    "availableReplicas": available,
                    "conditions": [{"type": "Progressing", "status": progressing}],
                },
            });
            report(&serde_json::from_value(deployment).expect("a Deployment")).reason
        };
        assert_eq!(reason(2, [2, 2, 2], "True"), Reason::ProxiesAvailable);
        assert_eq!(reason(1, [2, 2, 2], "False"), Reason::ProxiesStarting);
        assert_eq!(reason(2, [3, 2, 2], "True"), Reason::ProxiesStarting);
        assert_eq!(reason(2, [3, 1, 2], "False"), Reason::ProxiesUnavailable);
    }
}
