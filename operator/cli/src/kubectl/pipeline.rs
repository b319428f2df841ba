//! `kubectl ringkv pipeline`: runs a command of `kv-pipeline` in one of the pipeline's pods, which
//! has the access key and can reach the sink.

use std::io::Write as _;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{AttachParams, ListParams};
use kv_operator_core::platform::kubernetes::names;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::server::Server;
use super::{Error, Options};
use crate::args::NoArgs;
use crate::commands::pipeline::Command;

const ERROR_BYTES_MAX: u64 = 1 << 20;

/// Runs the command, and prints its output as it arrives.
pub async fn run(options: &Options, command: Command<NoArgs>) -> Result<(), Error> {
    let asks = command.asks();
    let (pipeline, mut arguments) = command.split();
    let (name, server) = (pipeline.name, Server::find(options)?);
    let api = server.api::<Pod>();
    let selector = ListParams::default().labels(&format!("{}={name}", names::PIPELINE));
    let pods = server.call("list", "pods", api.list(&selector)).await?;
    // The newest pod has the current spec.
    let pod = pods
        .items
        .into_iter()
        .filter(is_ready)
        .max_by_key(|pod| pod.creation_timestamp());
    let Some(pod) = pod.map(|pod| pod.name_any()) else {
        let namespace = server.namespace;
        return Err(Error::NoWorker { name, namespace });
    };
    if asks {
        let preview = [&arguments[..], &["--dry-run"]].concat();
        execute(&server, &pod, &preview).await?;
        confirm().then_some(()).ok_or(Error::NotConfirmed)?;
        arguments.push("--yes");
    }
    execute(&server, &pod, &arguments).await
}

fn confirm() -> bool {
    let mut answer = String::new();
    let _ = write!(std::io::stderr(), "Continue? [y/N] ");
    let _ = std::io::stdin().read_line(&mut answer);
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

async fn execute(server: &Server, pod: &str, arguments: &[&str]) -> Result<(), Error> {
    let (api, words) = (server.api::<Pod>(), [&["kv-pipeline"], arguments].concat());
    let attach = AttachParams::default().container(names::PIPELINE_CONTAINER);
    let mut process = server
        .call("create", "pods/exec", api.exec(pod, words, &attach))
        .await?;
    let ((), errors) = tokio::join!(print(process.stdout()), read(process.stderr()));
    let status = match process.take_status() {
        Some(status) => status.await,
        None => None,
    };
    match status {
        Some(status) if status.status.as_deref() == Some("Success") => Ok(()),
        other => {
            let causes = [
                Some(errors.trim().to_owned()),
                other.and_then(|status| status.message),
            ];
            let cause = causes.into_iter().flatten().find(|cause| !cause.is_empty());
            let cause = cause.unwrap_or_else(|| "the connection was lost".to_owned());
            let pod = pod.to_owned();
            Err(Error::Worker { pod, cause })
        }
    }
}

/// Returns whether the worker is ready. The pod may not be, if a Lambda handler in it is failing.
fn is_ready(pod: &Pod) -> bool {
    let mut containers = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && containers.any(|one| one.name == names::PIPELINE_CONTAINER && one.ready)
}

/// Copies a stream to the standard output, whose reader may have closed the pipe.
async fn print(stream: Option<impl AsyncRead + Unpin>) {
    let (Some(mut stream), mut buffer) = (stream, [0; 4096]) else {
        return;
    };
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        let _ = std::io::stdout().write_all(&buffer[..count]);
    }
}

/// Reads a stream to its end. The exit status reveals a failure.
async fn read(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        let _ = stream.take(ERROR_BYTES_MAX).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
