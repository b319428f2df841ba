//! `kubectl ringkv support-bundle`: collects the state of a cluster into one archive, without
//! secrets or items. It only reads.
//!
//! The command is needed most when a cluster is broken. It therefore neither parses nor validates
//! the objects, and no step depends on a quorum. A step that fails is recorded in `errors.txt`.
//!
//! - `objects`: lists the Kubernetes objects, and finds the pods and the operator.
//! - `pods`: reads the logs, the metrics and the admin view of a pod.
//! - `redact`: decides what the archive may contain.
//! - `archive`: writes the file.

mod archive;
mod objects;
mod pods;
mod redact;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kv_operator_core::error_chain::chain;
use kv_operator_core::plural::plural;

use self::archive::{Archive, Entry};
use self::objects::Scope;
use super::observe::identity_of_any_owner;
use super::select::{find_name, unique_name};
use super::server::Server;
use super::{Error, Options};

/// The maximum number of concurrent steps. Each keeps its files in memory until it ends.
const STEPS_MAX: usize = 16;
/// The maximum number of failures that the terminal shows.
const FAILURES_SHOWN: usize = 10;

// The arguments of `support-bundle`. clap would use a doc comment as help text.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the KvCluster [default: the only one in the namespace].
    name: Option<String>,
    /// Path of the archive, which must not exist [default: NAME-support-TIME.tar.gz].
    #[arg(short, long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Maximum age of log lines, such as 30m or 72h. It does not apply to the log from before a
    /// container's last restart.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration)]
    since: Duration,
    /// Maximum size of each log, such as 512Ki or 64Mi. The newest lines are kept.
    #[arg(long, value_name = "SIZE", default_value = "8Mi", value_parser = parse_size)]
    log_bytes: usize,
    /// Namespace of the operator [default: search all namespaces].
    #[arg(long, value_name = "NAME")]
    operator_namespace: Option<String>,
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let duration = kv_crd::duration(text).filter(|duration| !duration.is_zero());
    duration.ok_or("must be a positive number followed by s, m or h")
}

fn parse_size(text: &str) -> Result<usize, &'static str> {
    let bytes = kv_crd::Bytes::Text(text.to_owned()).get();
    let bytes = bytes.filter(|bytes| (1 << 10..=1 << 30).contains(bytes));
    let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok());
    bytes.ok_or("must be a size from 1Ki to 1Gi")
}

/// Writes the archive, and returns the summary to print.
pub async fn run(options: &Options, arguments: Arguments) -> Result<String, Error> {
    let sources = [arguments.name.as_deref(), options.cluster.as_deref()];
    let name = unique_name("clusters", sources)?;
    let server = Server::find(options)?;
    // Dropping the future deletes the temporary file.
    tokio::select! {
        summary = write(&server, name, &arguments) => summary,
        Ok(()) = tokio::signal::ctrl_c() => Err(Error::Interrupted),
    }
}

async fn write(
    server: &Server,
    name: Option<&str>,
    arguments: &Arguments,
) -> Result<String, Error> {
    let name = match (find_name(server, name).await, name) {
        (Err(Error::Forbidden { .. }), Some(name)) => name.to_owned(),
        (found, _) => found?,
    };
    let now = Timestamp::now();
    let root = format!("{name}-support-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = arguments.file.clone();
    let path = path.unwrap_or_else(|| format!("{root}.tar.gz").into());
    let mut archive = Archive::create(&path, root, now)?;
    collect(server, &name, arguments, &mut archive).await?;
    let failures = archive.finish()?;
    Ok(format!("wrote {}\n{}", path.display(), summary(&failures)))
}

/// Runs all steps. Fails only if the archive cannot be written.
async fn collect(
    server: &Server,
    name: &str,
    arguments: &Arguments,
    archive: &mut Archive,
) -> Result<(), Error> {
    let mut scopes = vec![objects::of_cluster(server, name, archive).await?];
    let namespace = arguments.operator_namespace.as_deref();
    scopes.extend(objects::of_operators(server, namespace, archive).await?);
    archive.add(versions(server, &scopes).await)?;

    let tls = match identity_of_any_owner(server, name).await {
        Ok(identity) => Some(identity.operator()),
        Err(error) => {
            archive.add([Entry::failure("cluster/pods/*/admin", chain(&error))])?;
            None
        }
    };
    let all: Vec<_> = scopes.iter().flat_map(Scope::pods).collect();
    // The logs come last, so that they cover the time of everything else.
    let metrics = all.iter().map(pods::metrics);
    run_steps(archive, metrics).await?;
    if let Some(tls) = &tls {
        let nodes = all.iter().filter(|pod| pod.is_node);
        run_steps(archive, nodes.map(|pod| pods::admin_view(pod, tls))).await?;
    }
    let logs = all.iter().map(|pod| pods::logs(pod, arguments));
    run_steps(archive, logs).await
}

/// Runs steps concurrently, and writes the entries of each as soon as it ends.
async fn run_steps(
    archive: &mut Archive,
    steps: impl IntoIterator<Item = impl Future<Output = Vec<Entry>>>,
) -> Result<(), Error> {
    let mut results = stream::iter(steps).buffer_unordered(STEPS_MAX);
    while let Some(entries) = results.next().await {
        archive.add(entries)?;
    }
    Ok(())
}

async fn versions(server: &Server, scopes: &[Scope]) -> Vec<Entry> {
    const PATH: &str = "versions.txt";
    let mut entries = Vec::new();
    let mut text = format!("kubectl-ringkv: {}\n", env!("CARGO_PKG_VERSION"));
    let request = server.client.apiserver_version();
    match server.call("get", "/version", request).await {
        // Writing to a String does not fail.
        Ok(version) => _ = writeln!(text, "Kubernetes: {}", version.git_version),
        Err(error) => entries.push(Entry::failure(PATH, chain(&error))),
    }
    for pod in scopes.iter().flat_map(Scope::pods) {
        let _ = writeln!(text, "{}/{}: {}", pod.server.namespace, pod.name, pod.image);
    }
    entries.push(Entry::file(PATH, text));
    entries
}

fn summary(failures: &[String]) -> String {
    if failures.is_empty() {
        return String::new();
    }
    let count = plural(failures.len(), "step", "steps");
    let mut text = format!("{count} failed; see errors.txt in the archive:\n");
    for failure in failures.iter().take(FAILURES_SHOWN) {
        let _ = writeln!(text, "  {failure}");
    }
    if failures.len() > FAILURES_SHOWN {
        let _ = writeln!(text, "  and {} more", failures.len() - FAILURES_SHOWN);
    }
    text
}
