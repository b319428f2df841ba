//! The errors of the plugin.

use std::path::PathBuf;
use std::sync::Arc;

use kube::config::{InClusterError, KubeconfigError};
use kv_operator_core::exit::Exit;
use kv_operator_core::platform::kubernetes;

use crate::commands;

/// An error from a `kubectl ringkv` command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error from a shared command.
    #[error(transparent)]
    Command(#[from] commands::Error),
    /// The identity Secret or another Kubernetes object is invalid.
    #[error(transparent)]
    Platform(#[from] kubernetes::Error),
    /// The kubeconfig is unreadable or invalid.
    #[error("cannot load the kubeconfig")]
    Kubeconfig(#[source] Box<KubeconfigError>),
    /// There is no kubeconfig, and the program does not run in a pod.
    #[error(
        "no kubeconfig found (set KUBECONFIG or pass --kubeconfig), and no in-cluster configuration"
    )]
    NoServer(#[source] Box<InClusterError>),
    /// No client can be built from the configuration.
    #[error("cannot create a Kubernetes client; check the kubeconfig")]
    Client(#[source] Box<kube::Error>),
    /// The user lacks an RBAC permission.
    #[error(
        "no permission to {verb} {resource} in namespace {namespace} ({message}); a Role in that namespace must allow {verb} on {resource}"
    )]
    Forbidden {
        /// The verb of the missing rule.
        verb: &'static str,
        /// The resource of the missing rule, with the object's name if there is one.
        resource: String,
        /// The namespace.
        namespace: String,
        /// The API server's error message.
        message: String,
    },
    /// A request to the API server failed.
    #[error("cannot {verb} {resource} in namespace {namespace}")]
    Api {
        /// The request's verb.
        verb: &'static str,
        /// The request's resource.
        resource: String,
        /// The namespace.
        namespace: String,
        /// The underlying error.
        source: Arc<kube::Error>,
    },
    /// A request to the API server timed out.
    #[error(
        "cannot {verb} {resource}: the API server did not respond within {seconds} s; check the connection and try again"
    )]
    Timeout {
        /// The request's verb.
        verb: &'static str,
        /// The request's resource.
        resource: String,
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// The `KvCluster` CRD is not installed.
    #[error("the KvCluster CRD is not installed; install the operator first")]
    NotInstalled,
    /// No service account can sign in as the named key.
    #[error("KvAccessKey {name} {why}")]
    NoRole {
        /// The key's name.
        name: String,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// The named cluster does not exist.
    #[error(
        "KvCluster {name} not found in namespace {namespace}{}",
        available_suffix(available)
    )]
    NoCluster {
        /// The name that the user gave.
        name: String,
        /// The namespace.
        namespace: String,
        /// The names of the clusters in the namespace.
        available: Vec<String>,
    },
    /// The namespace contains no cluster.
    #[error(
        "there is no KvCluster in namespace {namespace}; select another namespace with --namespace"
    )]
    NoClusters {
        /// The namespace.
        namespace: String,
    },
    /// The namespace contains several clusters, and the user selected none.
    #[error(
        "namespace {namespace} has several KvClusters: {}; select one with --cluster",
        format_names(available)
    )]
    Ambiguous {
        /// The namespace.
        namespace: String,
        /// The names of the clusters in the namespace.
        available: Vec<String>,
    },
    /// The user gave two different clusters or namespaces.
    #[error("two different {kind} were given, {one} and {other}; specify only one")]
    ConflictingNames {
        /// "clusters" or "namespaces".
        kind: &'static str,
        /// The first name.
        one: String,
        /// The conflicting name.
        other: String,
    },
    /// The operator has not created the cluster's identity yet.
    #[error(
        "cluster {name} has not been created yet: Secret {secret} does not exist; see `kubectl ringkv status`"
    )]
    NotCreated {
        /// The cluster's name.
        name: String,
        /// The name of the identity Secret.
        secret: String,
    },
    /// The identity Secret belongs to an earlier cluster of the same name.
    #[error(
        "Secret {secret} belongs to an earlier KvCluster named {name}; check `kubectl ringkv status`, and set spec.storage.adopt to {found} to adopt that cluster"
    )]
    Orphaned {
        /// The cluster's name.
        name: String,
        /// The name of the identity Secret.
        secret: String,
        /// The cluster ID in the Secret.
        found: String,
    },
    /// The annotation with the operation requests is malformed. The operator cannot read it either.
    #[error("annotation {annotation} of KvCluster {name} is malformed (fix or remove it)")]
    OperationRequests {
        /// The annotation's key.
        annotation: &'static str,
        /// The cluster's name.
        name: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The operation requests cannot be serialized.
    #[error("cannot serialize the operation requests as JSON")]
    Json(#[source] serde_json::Error),
    /// Every attempt to write the annotation conflicted with another update.
    #[error(
        "cannot update KvCluster {name}: {attempts} attempts conflicted with other updates; try again"
    )]
    Conflict {
        /// The cluster's name.
        name: String,
        /// The number of attempts.
        attempts: usize,
    },
    /// A pipeline has no pod in which a command could run.
    #[error(
        "KvPipeline {name} has no ready worker in namespace {namespace}; see `kubectl get kvpipeline`"
    )]
    NoWorker {
        /// The pipeline's name.
        name: String,
        /// The namespace.
        namespace: String,
    },
    /// A command failed in a pipeline's pod.
    #[error("the command failed in pod {pod}: {cause}")]
    Worker {
        /// The pod's name.
        pod: String,
        /// The error output of the command.
        cause: String,
    },
    /// The user has not confirmed a cut-over.
    #[error("nothing was changed; answer yes, or pass --yes")]
    NotConfirmed,
    /// The file of a support bundle exists.
    #[error("{} already exists; remove it, or choose another name with --file", .0.display())]
    FileExists(PathBuf),
    /// The file of a support bundle cannot be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Ctrl-C interrupted the collection of a support bundle.
    #[error("interrupted; no archive was written")]
    Interrupted,
    /// The async runtime cannot be started.
    #[error("cannot start the async runtime")]
    Runtime(#[source] std::io::Error),
}

impl Error {
    /// Returns the exit status for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Command(error) => error.exit(),
            Self::Platform(_) | Self::OperationRequests { .. } => Exit::DataError,
            Self::Kubeconfig(error) => kubeconfig_exit(error),
            Self::NoServer(_) | Self::NoCluster { .. } | Self::NoClusters { .. } => Exit::NoInput,
            Self::Forbidden { .. } => Exit::NoPermission,
            Self::Client(_)
            | Self::Api { .. }
            | Self::Timeout { .. }
            | Self::NotInstalled
            | Self::NoWorker { .. }
            | Self::NoRole { .. }
            | Self::Worker { .. }
            | Self::NotCreated { .. }
            | Self::Orphaned { .. } => Exit::Unavailable,
            Self::Ambiguous { .. }
            | Self::ConflictingNames { .. }
            | Self::FileExists(_)
            | Self::NotConfirmed => Exit::Usage,
            Self::Write { source, .. } => Exit::from_io(source),
            Self::Interrupted => Exit::Interrupted,
            Self::Json(_) => Exit::Software,
            Self::Conflict { .. } => Exit::TemporaryFailure,
            Self::Runtime(_) => Exit::System,
        }
    }
}

fn kubeconfig_exit(error: &KubeconfigError) -> Exit {
    match error {
        KubeconfigError::ReadConfig(source, _) => Exit::from_io(source),
        KubeconfigError::FindPath => Exit::NoInput,
        KubeconfigError::CurrentContextNotSet | KubeconfigError::LoadContext(_) => Exit::Usage,
        _ => Exit::DataError,
    }
}

/// The maximum number of names in a message.
const NAMES_MAX: usize = 20;

/// Joins names with commas, and truncates a long list.
pub fn format_names(names: &[String]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_MAX).map(String::as_str).collect();
    let more = names.len() - shown.len();
    let rest = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    shown.join(", ") + &rest
}

fn available_suffix(names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    format!("; available clusters: {}", format_names(names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_names_are_bounded() {
        let names: Vec<String> = (1..=25).map(|number| format!("c{number}")).collect();
        assert_eq!(format_names(&names[..2]), "c1, c2");
        assert!(format_names(&names).ends_with("c20 and 5 more"));
        assert_eq!(available_suffix(&[]), "");
    }
}
