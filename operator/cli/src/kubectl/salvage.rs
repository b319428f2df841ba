//! `kubectl ringkv salvage`: runs the steps of `kv-node salvage` in pods, with the user's own
//! permissions. It needs no operator, no quorum and no running node.
//!
//! Each pod has the image and the identity of a node, and mounts that node's volume read-only. A
//! Secret with the location owns the pods, so deleting it cleans everything up.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, EnvVarSource, PersistentVolumeClaim, Pod, PodSpec,
    PodTemplateSpec, Secret, SecretKeySelector, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{DeleteParams, ListParams, LogParams, ObjectMeta, PostParams};
use kube::{Resource as _, ResourceExt as _};
use kv_crd::KvCluster;
use kv_crd::backup::CLAIM_DIR;
use kv_operator_core::metrics::Metrics;
use kv_operator_core::platform::kubernetes::api::Reader;
use kv_operator_core::platform::kubernetes::objects::{DATA_DIR, NODE_DIR};
use kv_operator_core::platform::kubernetes::{self, names};
use tokio::time::sleep;

use super::Error;
use super::server::Server;
use crate::commands;
use crate::commands::salvage::{LOCATION_VARIABLE, QUIET, Salvage, exited, failed, location_json};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A pod that has not started after this long fails the command.
const START_TIMEOUT: Duration = Duration::from_mins(10);
/// The command then says what the pod is waiting for.
const START_NOTICE: Duration = Duration::from_secs(30);
const SECRET_KEY: &str = "location";
const SCRATCH_DIR: &str = "/scratch";
/// The size of the log that is fetched from a pod, in bytes.
const LOG_BYTES_MAX: i64 = 4 << 20;

/// A node whose volume still exists.
struct Survivor {
    name: String,
    template: PodTemplateSpec,
    /// The Kubernetes node to which the volume is attached, if the node has a pod.
    host: Option<String>,
}

/// One run of the command.
struct Run<'a> {
    server: &'a Server,
    request: &'a Salvage,
    id: String,
    secret: Secret,
}

fn print_line(line: &str) {
    // A closed standard error must not stop the command.
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Salvages a cluster, and returns the report.
///
/// # Errors
/// Fails if a pod cannot run or no backup was written.
pub async fn salvage(
    server: &Server,
    cluster: &KvCluster,
    request: Salvage,
) -> Result<String, Error> {
    let store = request.location(cluster)?;
    let claim = cluster
        .spec
        .backup
        .as_ref()
        .and_then(|it| it.claim_name.as_ref());
    let directory = store
        .location
        .url
        .strip_prefix("file://")
        .map(std::path::Path::new);
    if directory.is_some_and(|path| claim.is_none() || !path.starts_with(CLAIM_DIR)) {
        let why =
            format!("the pods share no directory but file://{CLAIM_DIR} of spec.backup.claimName");
        return Err(failed(why).into());
    }
    let reader = Reader::new(server.client.clone(), &server.namespace, Metrics::default());
    let location = kubernetes::backup::secrets(&reader, &store)
        .await?
        .resolve(&store);
    let location = location.map_err(|error| commands::Error::Secret(error.to_string()))?;
    let survivors = survivors(server, &cluster.name_any()).await?;
    let id = format!("salvage-{}", &uuid::Uuid::new_v4().to_string()[..8]);
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(id.clone()),
            owner_references: Some(Vec::from_iter(cluster.owner_ref(&()))),
            ..ObjectMeta::default()
        },
        string_data: Some([(SECRET_KEY.to_owned(), location_json(&location))].into()),
        ..Secret::default()
    };
    let secrets = server.api::<Secret>();
    let secret = secrets.create(&PostParams::default(), &secret).await;
    let secret = secret.map_err(|error| server.api_error("create", "secrets", Arc::new(error)))?;
    print_line(&format!(
        "started {id}; if you stop this command, run `kubectl delete secret {id}` to remove its pods"
    ));
    let run = Run {
        server,
        request: &request,
        id,
        secret,
    };
    let report = run.steps(&survivors).await;
    if let Err(error) = secrets.delete(&run.id, &DeleteParams::background()).await {
        print_line(&format!(
            "cannot delete Secret {} and its pods: {error}",
            run.id
        ));
    }
    Ok(report? + &Salvage::advice(&location))
}

/// Returns the nodes whose volumes exist. There is at least one.
async fn survivors(server: &Server, cluster: &str) -> Result<Vec<Survivor>, Error> {
    let own = ListParams::default().labels(&format!("{}={cluster}", names::CLUSTER));
    let error = |resource| move |error| server.api_error("list", resource, Arc::new(error));
    let sets = server.api::<StatefulSet>().list(&own).await;
    let claims = server.api::<PersistentVolumeClaim>().list(&own).await;
    let claims = claims.map_err(error("persistentvolumeclaims"))?;
    let pods = server
        .api::<Pod>()
        .list(&own)
        .await
        .map_err(error("pods"))?;
    let mut survivors = Vec::new();
    for set in sets.map_err(error("statefulsets"))? {
        let name = set.name_any();
        let claim = claims
            .iter()
            .find(|it| it.name_any() == names::volume(&name));
        let phase = claim.and_then(|claim| claim.status.as_ref()?.phase.as_deref());
        if phase != Some("Bound")
            || claim.is_some_and(|it| it.metadata.deletion_timestamp.is_some())
        {
            print_line(&format!(
                "skipping {name}, whose volume is gone or being deleted"
            ));
            continue;
        }
        let pod = pods.iter().find(|pod| pod.name_any() == names::pod(&name));
        survivors.push(Survivor {
            host: pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
            template: set.spec.template,
            name,
        });
    }
    if survivors.is_empty() {
        Err(failed("no node has a volume; restore a backup instead").into())
    } else {
        Ok(survivors)
    }
}

impl Run<'_> {
    async fn steps(&self, survivors: &[Survivor]) -> Result<String, Error> {
        let metadata = self.request.selects_tables().then_some("metadata");
        for step in metadata.into_iter().chain(["rows"]) {
            let names: Vec<&str> = survivors.iter().map(|it| it.name.as_str()).collect();
            print_line(&format!("reading the {step} of {}", names.join(", ")));
            try_join_all(
                survivors
                    .iter()
                    .enumerate()
                    .map(|(at, it)| self.run(step, at, it)),
            )
            .await?;
        }
        print_line("writing the backup");
        self.run("merge", 0, &survivors[0]).await
    }

    /// Runs a step for a node, and returns the log of its pod.
    async fn run(&self, step: &str, number: usize, node: &Survivor) -> Result<String, Error> {
        let (pods, name) = (
            self.server.api::<Pod>(),
            format!("{}-{step}-{number}", self.id),
        );
        let error = |verb| move |error| self.server.api_error(verb, "pods", Arc::new(error));
        let pod = self.pod(&name, step, node);
        pods.create(&PostParams::default(), &pod)
            .await
            .map_err(error("create"))?;
        let (began, mut is_noted) = (Instant::now(), false);
        let code = loop {
            sleep(POLL_INTERVAL).await;
            let status = pods
                .get(&name)
                .await
                .map_err(error("get"))?
                .status
                .unwrap_or_default();
            let mut containers = status.container_statuses.into_iter().flatten();
            let own = containers.find(|container| container.name == names::CONTAINER);
            let state = own
                .and_then(|container| container.state)
                .unwrap_or_default();
            let is_late = state.running.is_none() && began.elapsed() > START_TIMEOUT;
            if let Some(ended) = state.terminated {
                break ended.exit_code;
            } else if is_late || status.phase.as_deref() == Some("Failed") {
                let why = status
                    .message
                    .unwrap_or_else(|| "it has not started".to_owned());
                return Err(failed(format!("the pod for {} has failed: {why}", node.name)).into());
            } else if state.running.is_none() && began.elapsed() > START_NOTICE && !is_noted {
                print_line(&format!(
                    "waiting for pod {name}; `kubectl describe pod {name}` says why"
                ));
                is_noted = true;
            }
        };
        let parameters = LogParams {
            container: Some(names::CONTAINER.to_owned()),
            limit_bytes: Some(LOG_BYTES_MAX),
            ..LogParams::default()
        };
        let log = pods
            .logs(&name, &parameters)
            .await
            .map_err(error("get the logs of"))?;
        if code != 0 {
            print_line(&format!("{log}pod {name} exited with status {code}"));
            return Err(exited(Some(code)).into());
        }
        Ok(log)
    }

    fn pod(&self, name: &str, step: &str, node: &Survivor) -> Pod {
        let spec = node.template.spec.clone().unwrap_or_default();
        let reads = step != "merge";
        let mut arguments = self.request.node_arguments();
        arguments.extend([
            format!("--id={}", self.id),
            format!("--step={step}"),
            format!("--volume-name={}", node.name),
            format!("--scratch-dir={SCRATCH_DIR}"),
        ]);
        arguments.extend(reads.then(|| NODE_DIR.to_owned()));
        let mut container = self.container(&spec, arguments);
        let mounts = container.volume_mounts.get_or_insert_default();
        mounts.retain(|mount| reads || mount.mount_path != DATA_DIR);
        let mut volumes = spec.volumes.clone().unwrap_or_default();
        volumes.push(Volume {
            name: "salvage-scratch".to_owned(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Volume::default()
        });
        volumes.retain(|volume| mounts.iter().any(|mount| mount.name == volume.name));
        // With the operator's labels, Services and budgets would take the pod for a node.
        let is_users = |key: &String| {
            !key.starts_with("ringkv.dev/") && !key.starts_with("app.kubernetes.io/")
        };
        let mut metadata = node.template.metadata.clone().unwrap_or_default();
        for map in [&mut metadata.labels, &mut metadata.annotations]
            .into_iter()
            .flatten()
        {
            map.retain(|key, _| is_users(key));
        }
        metadata.name = Some(name.to_owned());
        metadata.owner_references = Some(Vec::from_iter(self.secret.owner_ref(&())));
        Pod {
            metadata,
            spec: Some(PodSpec {
                containers: vec![container],
                init_containers: None,
                volumes: Some(volumes),
                restart_policy: Some("Never".to_owned()),
                // A volume can be mounted twice only on one Kubernetes node.
                node_name: node.host.clone(),
                affinity: None,
                topology_spread_constraints: None,
                termination_grace_period_seconds: Some(1),
                ..spec
            }),
            status: None,
        }
    }

    fn container(&self, spec: &PodSpec, arguments: Vec<String>) -> Container {
        let node = spec
            .containers
            .iter()
            .find(|it| it.name == names::CONTAINER);
        let mut node = node.cloned().unwrap_or_default();
        let mounts = node.volume_mounts.get_or_insert_default();
        // The node's configuration is not needed, and its Secrets may be lost.
        mounts.retain(|mount| !mount.mount_path.starts_with("/etc/ringkv"));
        for mount in mounts
            .iter_mut()
            .filter(|mount| mount.mount_path == DATA_DIR)
        {
            mount.read_only = Some(true);
        }
        mounts.push(VolumeMount {
            name: "salvage-scratch".to_owned(),
            mount_path: SCRATCH_DIR.to_owned(),
            ..VolumeMount::default()
        });
        let env = node.env.get_or_insert_default();
        env.retain(|variable| variable.name != QUIET.0);
        env.push(EnvVar {
            name: QUIET.0.to_owned(),
            value: Some(QUIET.1.to_owned()),
            value_from: None,
        });
        env.push(EnvVar {
            name: LOCATION_VARIABLE.to_owned(),
            value: None,
            value_from: Some(EnvVarSource {
                secret_key_ref: Some(SecretKeySelector {
                    name: self.id.clone(),
                    key: SECRET_KEY.to_owned(),
                    optional: None,
                }),
                ..EnvVarSource::default()
            }),
        });
        // The pod must fit beside the node. It keeps the node's limits.
        let requests = [("cpu", "10m"), ("memory", "128Mi")];
        let requests =
            requests.map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned())));
        node.resources.get_or_insert_default().requests = Some(requests.into());
        Container {
            args: Some(arguments),
            ports: None,
            liveness_probe: None,
            readiness_probe: None,
            startup_probe: None,
            lifecycle: None,
            ..node
        }
    }
}
