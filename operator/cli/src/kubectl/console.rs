//! `kubectl ringkv console`: the web console of a cluster on Kubernetes. It reaches the nodes
//! through port-forwards.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kv_crd::NodeState;
use kv_operator_core::admin_client::dial::Transport;
use kv_operator_core::error_chain::chain;
use kv_operator_core::platform::kubernetes::names;

use super::forward::Forward;
use super::handlers::{cluster, generation_warning, stale_status_warning};
use super::observe::identity;
use super::select::find;
use super::server::Server;
use super::{Error, Options};
use crate::console::{Arguments, Located, Platform};

struct Kubernetes {
    server: Server,
    name: String,
}

impl Kubernetes {
    async fn read(&self) -> Result<Located, Error> {
        let (server, name) = (&self.server, &self.name);
        let object = find(server, Some(name)).await?;
        let (identity, stale) = tokio::join!(
            identity(server, &object),
            stale_status_warning(server, &object)
        );
        let outdated = generation_warning(&object).map(str::to_owned);
        let sentence = |warning: String| warning.replacen("warning: ", "Warning: ", 1) + ".";
        let nodes = object.status.iter().flat_map(|status| &status.nodes);
        let nodes = nodes.filter(|node| node.state != NodeState::Removed);
        let address = |node: &str| names::addresses(&server.namespace, name, node).peer;
        Ok(Located {
            addresses: nodes.map(|it| (it.id, address(&it.name))).collect(),
            tls: identity?.operator(),
            warnings: stale.into_iter().chain(outdated).map(sentence).collect(),
            object,
        })
    }
}

impl Platform for Kubernetes {
    const REFRESH_AFTER: Duration = Duration::from_secs(5);
    const TIMEOUT: Duration = Duration::from_secs(6);

    fn location(&self) -> String {
        format!("namespace {}", self.server.namespace)
    }

    fn transport(&self) -> Transport {
        Transport::Over(Arc::new(Forward::new(self.server.api())))
    }

    async fn locate(&self) -> Result<Located, String> {
        self.read().await.map_err(|error| chain(&error))
    }
}

/// Serves the console until the process is stopped.
///
/// # Errors
/// Fails if the cluster or its certificate cannot be read, or the port is not available.
pub async fn run(options: &Options, name: Option<&str>, arguments: Arguments) -> Result<(), Error> {
    let (server, object) = cluster(options, name).await?;
    // A missing permission is reported in the terminal.
    identity(&server, &object).await?;
    let name = object.name_any();
    Ok(arguments.run(Kubernetes { server, name }).await?)
}
