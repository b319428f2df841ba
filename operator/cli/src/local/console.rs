//! The web console of a local cluster.

use std::path::Path;
use std::time::Duration;

use kv_local::dir::Dir;
use kv_local::{LocalPlatform, tls};
use kv_operator_core::admin_client::dial::Transport;
use kv_operator_core::error_chain::chain;
use kv_operator_core::platform::Observe as _;
use kv_proto::client::ClientTls;

use super::{Error, status};
use crate::console::{self, ClusterBackend, Located, Platform};

struct Directory(Dir);

impl Platform for Directory {
    const REFRESH_AFTER: Duration = Duration::from_secs(1);
    const TIMEOUT: Duration = Duration::from_secs(3);

    fn location(&self) -> String {
        "local cluster".to_owned()
    }

    fn transport(&self) -> Transport {
        Transport::Direct
    }

    async fn locate(&self) -> Result<Located, String> {
        let (dir, object) = status::open(self.0.root()).map_err(|error| chain(&error))?;
        let inventory = LocalPlatform::reader(dir.clone()).observe().await;
        let nodes = inventory.map_err(|error| chain(&error))?.nodes;
        let paths = tls::operator_paths(&dir);
        let tls = ClientTls::from_files(&paths.ca, &paths.cert, &paths.key);
        let unmanaged = "No operator is running, so the conditions are not being updated.";
        let unmanaged = dir.operator().is_none().then(|| unmanaged.to_owned());
        Ok(Located {
            object,
            addresses: (nodes.into_values())
                .map(|node| (node.id.0, node.addresses.peer))
                .collect(),
            tls: tls.map_err(|error| chain(&error))?,
            warnings: unmanaged.into_iter().collect(),
        })
    }
}

/// Starts the console of the cluster in `dir` in the background, and returns its link.
///
/// # Errors
/// Fails if no port is available.
pub(super) async fn spawn(dir: Dir, preferred_port: u16) -> Result<String, Error> {
    let console = console::open(None, preferred_port, true).await?;
    let link = console.link();
    tokio::spawn(console.serve(ClusterBackend::new(Directory(dir))));
    Ok(link)
}

/// Runs `kv-operator local console` until the process is stopped.
///
/// # Errors
/// Fails if the directory contains no cluster, or the port is not available.
pub async fn run(root: &Path, arguments: console::Arguments) -> Result<(), Error> {
    let (dir, _) = status::open(root)?;
    Ok(arguments.run(Directory(dir)).await?)
}
