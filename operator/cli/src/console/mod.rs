//! The backend of the web console for `kv-operator local` and `kubectl ringkv console`. It passes
//! each call to the metadata leader, or to any node if there is no leader.
//!
//! Two methods differ. `Resource` returns the status of the `KvCluster`, and `Nodes` goes to all
//! nodes. `connections` keeps the clients.

mod connections;

use std::collections::BTreeMap;
use std::future::ready;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::iter;
use kv_console::{Backend, Call, Console, Reply};
use kv_crd::KvCluster;
use kv_operator_core::admin_client::dial::Transport;
use kv_proto::admin::{ConsoleRequest, ConsoleResponse};
use kv_proto::client::ClientTls;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use self::connections::Connections;
use crate::commands;

/// The maximum number of nodes that are called at the same time.
const IN_FLIGHT_MAX: usize = 32;
/// Longer than the node's own deadline for a DynamoDB operation.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(12);
/// For how long a metadata leader that did not respond is not tried again.
const AVOID_FOR: Duration = Duration::from_secs(10);
/// How long a call waits for better data than it already has.
const STRAGGLER_WAIT: Duration = Duration::from_millis(300);

/// What a platform knows about a cluster.
#[derive(Clone, Debug)]
pub struct Located {
    pub object: KvCluster,
    /// By node ID: the address of its admin service.
    pub addresses: BTreeMap<u64, String>,
    pub tls: ClientTls,
    /// Reasons why the status may be outdated, as sentences.
    pub warnings: Vec<String>,
}

/// The platform on which a cluster runs.
pub trait Platform: Send + Sync + 'static {
    /// For how long the result of [`Self::locate`] is used.
    const REFRESH_AFTER: Duration;
    /// How long a node may take to respond, unless it runs a DynamoDB operation.
    const TIMEOUT: Duration;

    /// Describes where the cluster runs, such as `namespace rides`.
    fn location(&self) -> String;

    /// Returns how to connect to the nodes.
    fn transport(&self) -> Transport;

    /// Reads the `KvCluster`, the nodes' addresses and the certificates.
    ///
    /// # Errors
    /// Returns a message for the user.
    fn locate(&self) -> impl Future<Output = Result<Located, String>> + Send;
}

/// The options of the command `console`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Arguments {
    /// Port on 127.0.0.1. 0 selects a free port [default: 8099, or a free port if that is in use].
    #[arg(long)]
    port: Option<u16>,
    /// Allow creating, changing and deleting items. Otherwise the console is read-only.
    #[arg(long)]
    allow_writes: bool,
}

impl Arguments {
    /// Prints the link of a console, and serves it until the process is stopped.
    ///
    /// # Errors
    /// Fails if the port is not available, or the link cannot be written.
    pub async fn run(self, platform: impl Platform) -> Result<(), commands::Error> {
        let console = open(self.port, kv_console::DEFAULT_PORT, self.allow_writes).await?;
        let mode = if self.allow_writes {
            "Anyone on this machine who has the link can read and change all items."
        } else {
            "The console is read-only. To edit items, start it with --allow-writes."
        };
        let text = format!("Console: {}\n{mode} Ctrl-C stops it.\n", console.link());
        let written = io::stdout().write_all(text.as_bytes());
        written.map_err(commands::Error::Output)?;
        console.serve(ClusterBackend::new(platform)).await;
        Ok(())
    }
}

/// Opens a console on loopback. Without `port`, it uses `preferred`, or else any free port.
///
/// # Errors
/// Fails if the port is not available.
pub async fn open(
    port: Option<u16>,
    preferred: u16,
    allow_writes: bool,
) -> Result<Console, commands::Error> {
    let bind = async |port: u16| -> io::Result<Console> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await?;
        Console::new(listener, allow_writes)
    };
    let opened = match (bind(port.unwrap_or(preferred)).await, port) {
        (Err(_), None) => bind(0).await,
        (opened, _) => opened,
    };
    opened.map_err(|source| commands::Error::ConsolePort {
        port: port.unwrap_or(preferred),
        source,
    })
}

/// The latest result of [`Platform::locate`].
#[derive(Default)]
struct Latest {
    /// The last success, which stays in use after a failure.
    located: Option<Arc<Located>>,
    error: Option<String>,
    at: Option<Instant>,
}

/// Which node gets the next call.
#[derive(Clone, Copy, Default)]
struct Choice {
    /// The node that responded last.
    node: Option<u64>,
    /// A metadata leader that did not respond, and when.
    avoided: Option<(u64, Instant)>,
}

/// Serves the calls of a console from the nodes of a cluster.
pub struct ClusterBackend<P>(Arc<Shared<P>>);

struct Shared<P> {
    platform: P,
    connections: Connections,
    latest: Mutex<Latest>,
    /// Held while the platform is read.
    refreshing: Arc<Mutex<()>>,
    choice: Mutex<Choice>,
}

impl<P: Platform> ClusterBackend<P> {
    /// Creates the backend. It contacts nothing until it is called.
    pub fn new(platform: P) -> Self {
        Self(Arc::new(Shared {
            connections: Connections::new(platform.transport()),
            platform,
            latest: Mutex::default(),
            refreshing: Arc::default(),
            choice: Mutex::default(),
        }))
    }

    /// Returns the latest state of the platform. An outdated one is refreshed in the background, so
    /// that a slow API server does not delay calls to nodes whose connections are open.
    async fn locate(&self) -> Result<Arc<Located>, String> {
        let (located, at) = {
            let latest = self.0.latest.lock().await;
            (latest.located.clone(), latest.at)
        };
        let Some(located) = located else {
            let _refreshing = self.0.refreshing.lock().await;
            return self.0.refresh().await;
        };
        if at.is_none_or(|at| at.elapsed() >= P::REFRESH_AFTER)
            && let Ok(refreshing) = self.0.refreshing.clone().try_lock_owned()
        {
            let shared = self.0.clone();
            tokio::spawn(async move {
                // The error is stored.
                let _ = shared.refresh().await;
                drop(refreshing);
            });
        }
        Ok(located)
    }
}

impl<P: Platform> Backend for ClusterBackend<P> {
    async fn call(&self, call: Call) -> Reply {
        let located = match self.locate().await {
            Ok(located) => located,
            Err(message) => return Reply::error(503, &message),
        };
        let request = ConsoleRequest {
            method: call.method,
            body: call.body,
            allow_writes: call.allow_writes,
        };
        let response = match request.method.as_str() {
            "Resource" => return self.0.resource().await,
            "Nodes" => return self.0.ask_all(&located, &request).await,
            "Dynamo" => self.0.run_once(&located, request).await,
            _ => self.0.ask(&located, &request).await.map(|(_, it)| it),
        };
        match response {
            Ok(response) => Reply {
                status: u16::try_from(response.status).unwrap_or(502),
                body: response.body,
            },
            Err(message) => Reply::error(503, &message),
        }
    }
}

fn ping() -> ConsoleRequest {
    ConsoleRequest {
        method: "Ping".to_owned(),
        ..ConsoleRequest::default()
    }
}

impl<P: Platform> Shared<P> {
    async fn refresh(&self) -> Result<Arc<Located>, String> {
        let result = self.platform.locate().await.map(Arc::new);
        let mut latest = self.latest.lock().await;
        latest.at = Some(Instant::now());
        latest.error = result.as_ref().err().cloned();
        if let Ok(located) = &result {
            latest.located = Some(located.clone());
        }
        result
    }

    async fn resource(&self) -> Reply {
        // The first call after a pause has started a refresh, which is usually quick.
        let _ = timeout(STRAGGLER_WAIT, self.refreshing.lock()).await;
        let latest = self.latest.lock().await;
        let object = latest.located.as_ref().map(|located| &located.object);
        let warnings = latest.located.iter().flat_map(|it| it.warnings.clone());
        let outdated = latest.error.iter();
        let outdated = outdated.map(|error| format!("The conditions may be outdated: {error}"));
        Reply::json(&json!({
            "name": object.map(|object| &object.metadata.name),
            "location": self.platform.location(),
            "status": object.map(|object| &object.status),
            "warnings": warnings.chain(outdated).collect::<Vec<_>>(),
        }))
    }

    /// Joins the lists that all nodes return. A node that fails is listed with its error.
    async fn ask_all(&self, located: &Located, request: &ConsoleRequest) -> Reply {
        let ask = |id: u64| async move {
            let response = (self.connections).send(located, id, request.clone(), P::TIMEOUT);
            let listed =
                response
                    .await
                    .and_then(|response| match serde_json::from_slice(&response.body) {
                        Ok(Value::Array(nodes)) => Ok(nodes),
                        _ => Err("The node has not joined the cluster.".to_owned()),
                    });
            listed.unwrap_or_else(|error| vec![json!({ "id": id, "error": error })])
        };
        let calls: Vec<_> = located.addresses.keys().copied().map(ask).collect();
        let lists = iter(calls).buffer_unordered(IN_FLIGHT_MAX);
        Reply::json(&Value::Array(lists.concat().await))
    }

    /// Sends a call that changes nothing. Returns the node that has responded, and its response.
    async fn ask(
        &self,
        located: &Located,
        request: &ConsoleRequest,
    ) -> Result<(u64, ConsoleResponse), String> {
        let send = |id| (self.connections).send(located, id, request.clone(), P::TIMEOUT);
        let Choice { node, avoided } = *self.choice.lock().await;
        let first = match node {
            Some(id) => send(id).await.ok().map(|response| (id, response)),
            None => None,
        };
        let mut failed = node.filter(|_| first.is_none());
        let (mut id, mut response) = match first {
            Some(first) => first,
            None => {
                self.choice.lock().await.node = None;
                let id = self.first_responding(located).await?;
                (id, send(id).await?)
            }
        };
        let leader = response.meta_leader;
        let is_avoided = avoided.is_some_and(|(id, at)| id == leader && at.elapsed() < AVOID_FOR);
        if leader != 0 && leader != id && Some(leader) != failed && !is_avoided {
            match send(leader).await {
                Ok(newer) => (id, response) = (leader, newer),
                Err(_) => failed = Some(leader),
            }
        }
        *self.choice.lock().await = Choice {
            // A node without a leader may be cut off from the others.
            node: Some(id).filter(|_| response.meta_leader != 0),
            avoided: failed.map(|id| (id, Instant::now())).or(avoided),
        };
        Ok((id, response))
    }

    /// Sends a call that may write. It is never repeated, because the first attempt may have had an
    /// effect.
    async fn run_once(
        &self,
        located: &Located,
        request: ConsoleRequest,
    ) -> Result<ConsoleResponse, String> {
        let (id, _) = self.ask(located, &ping()).await?;
        let response = (self.connections).send(located, id, request, OPERATION_TIMEOUT);
        let unknown = |error| format!("{error} If this was a write, it may have taken effect.");
        response.await.map_err(unknown)
    }

    /// Returns the first node that knows a metadata leader. If none does within [`STRAGGLER_WAIT`]
    /// of the first response, returns the node of that response.
    async fn first_responding(&self, located: &Located) -> Result<u64, String> {
        let send = |id: u64| async move {
            let response = self.connections.send(located, id, ping(), P::TIMEOUT);
            (id, response.await)
        };
        let pings: Vec<_> = located.addresses.keys().copied().map(send).collect();
        let mut pings = iter(pings).buffer_unordered(IN_FLIGHT_MAX);
        let mut detail = "The cluster has no nodes.".to_owned();
        while let Some((id, response)) = pings.next().await {
            match response {
                Ok(response) if response.status == 200 && response.meta_leader != 0 => {
                    return Ok(id);
                }
                Ok(response) if response.status == 200 => {
                    let mut informed = pings.filter_map(|(id, response)| {
                        ready(response.ok().filter(|it| it.meta_leader != 0).map(|_| id))
                    });
                    let better = timeout(STRAGGLER_WAIT, informed.next()).await;
                    return Ok(better.ok().flatten().unwrap_or(id));
                }
                Ok(_) => "The cluster is still being created.".clone_into(&mut detail),
                Err(error) => detail = error,
            }
        }
        Err(format!("No node is responding. {detail}"))
    }
}
