//! The data of the web console. [`NodeControl::console_call`] dispatches the methods below, which
//! take and return JSON. See `docs/architecture/console.md`.
//!
//! | Method | Module | Result |
//! | --- | --- | --- |
//! | `Cluster`, `Nodes` | `cluster` | The ring and its moves; this node's health and traffic. |
//! | `Partitions` | `partitions` | One page of partitions, with their health. |
//! | `Heat` | `heat` | The load of key ranges over time. |
//! | `Jobs`, `Regions`, `Conflicts` | `jobs` | Background work, and the peer regions. |
//! | `Tables`, `Table` | `tables` | The tables of all accounts. |
//! | `Dynamo` | `tables` | The result of a DynamoDB operation. |
//!
//! Only `Dynamo` and `Conflicts` contact other nodes, so the others work without a quorum.
//! `history` and `traffic` hold what [`NodeControl::record_history`] samples.

mod cluster;
mod heat;
mod history;
mod jobs;
mod partitions;
mod tables;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::Database;
use kv_console::{Backend, Call, Reply};
use kv_core::meta::View;
use kv_frontend::Limits;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior};

use self::history::History;
use self::traffic::Traffic;
use super::ControlError;
use super::control::NodeControl;

/// The reported rates decay within a second, so a longer interval would miss load.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Keys are cut to this many bytes of JSON for display.
const KEY_BYTES_MAX: usize = 256;

/// What the console needs besides the state of [`NodeControl`].
pub struct ConsoleState {
    /// The database and the limits of clients, which also apply to the console.
    database: Arc<dyn Database>,
    limits: Arc<Limits>,
    /// The metrics of each API.
    apis: Vec<Arc<kv_dynamo::Metrics>>,
    traffic: Mutex<Traffic>,
    history: Mutex<History>,
    /// When this node last knew that its metadata had a leader.
    confirmed_at: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for ConsoleState {
    /// Omits the history, which contains keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleState").finish_non_exhaustive()
    }
}

impl ConsoleState {
    pub fn new(
        database: Arc<dyn Database>,
        limits: Arc<Limits>,
        apis: Vec<Arc<kv_dynamo::Metrics>>,
    ) -> ConsoleState {
        ConsoleState {
            database,
            limits,
            apis,
            traffic: Mutex::default(),
            history: Mutex::default(),
            confirmed_at: Mutex::default(),
        }
    }
}

impl NodeControl {
    /// Runs a method of the console. Errors are reported in the reply.
    pub async fn console_call(&self, call: Call) -> Reply {
        self.dispatch(call).await.unwrap_or_else(|error| {
            let status = match error {
                ControlError::NotLeader { .. } => {
                    let message = "Only the metadata leader has this data, and it cannot be \
                        reached. Check the nodes on the overview page.";
                    return Reply::error(503, message);
                }
                ControlError::NotJoined | ControlError::Timeout | ControlError::ShuttingDown => 503,
                _ => 400,
            };
            Reply::error(status, &error.to_string())
        })
    }

    async fn dispatch(&self, call: Call) -> Result<Reply, ControlError> {
        let (view, body) = (self.joined()?, &call.body);
        let state = self.console.get().ok_or(ControlError::NotJoined)?;
        match call.method.as_str() {
            "Ping" => reply(&json!({})),
            "Cluster" => cluster::cluster(self, state, &view).await,
            "Nodes" => cluster::own_node(self, state, parse(body)?).await,
            "Partitions" => partitions::list(self, state, &view, parse(body)?).await,
            "Heat" => heat::map(self, state, &view, parse(body)?),
            "Jobs" => jobs::jobs(self, &view).await,
            "Regions" => jobs::regions(self).await,
            "Conflicts" => jobs::conflicts(self, parse(body)?).await,
            "Tables" => tables::list(self, &view, parse(body)?).await,
            "Table" => tables::describe(self, &view, parse(body)?).await,
            "Dynamo" => tables::run(self, state, &call).await,
            _ => Ok(Reply::error(404, "The node has no such method.")),
        }
    }

    /// Returns the metadata leader, unless it has been silent.
    pub(super) fn confirmed_leader(&self) -> Option<kv_core::ids::NodeId> {
        let view = self.mailboxes.view();
        view.meta_leader.filter(|_| !view.is_meta_leader_silent)
    }

    /// Samples this node's traffic and, on the metadata leader, the load of all partitions. It runs
    /// until it is dropped, so that a console has a history as soon as it is opened.
    pub async fn record_history(self: Arc<Self>) {
        let Some(state) = self.console.get() else {
            return;
        };
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let now = self.mailboxes.now();
            state.traffic.lock().record(now, &state.apis);
            let Some(leader) = self.confirmed_leader() else {
                continue;
            };
            *state.confirmed_at.lock() = Some(Instant::now());
            if leader != self.node {
                *state.history.lock() = History::default();
                continue;
            }
            let loads = self.mailboxes.inspect(|it| it.busy_partitions()).await;
            if let Some(loads) = loads.into_iter().flatten().next() {
                let view = self.mailboxes.view();
                state.history.lock().record(&view, now.wall_ms, &loads);
            }
        }
    }
}

/// The console of `kv-node dev`, which has no operator.
pub struct DevBackend(pub Arc<NodeControl>);

impl Backend for DevBackend {
    async fn call(&self, call: Call) -> Reply {
        match call.method.as_str() {
            "Resource" => Reply::json(&json!({ "name": "dev", "location": "kv-node dev" })),
            _ => self.0.console_call(call).await,
        }
    }
}

fn parse<T: DeserializeOwned>(body: &Bytes) -> Result<T, ControlError> {
    serde_json::from_slice(body).map_err(invalid_request)
}

fn invalid_request(error: serde_json::Error) -> ControlError {
    let detail = error.to_string();
    let detail = &detail[..detail.floor_char_boundary(KEY_BYTES_MAX)];
    ControlError::InvalidArgument(format!("The request is invalid: {detail}"))
}

fn reply(value: &impl Serialize) -> Result<Reply, ControlError> {
    let body = serde_json::to_vec(value).expect("the responses have only string keys");
    Ok(Reply {
        status: 200,
        body: body.into(),
    })
}

/// The name of a table or a global index.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
struct KeyspaceName<'a> {
    account: &'a str,
    table: &'a str,
    /// Empty for the table itself.
    index: &'a str,
}

impl KeyspaceName<'_> {
    fn of(view: &View, keyspace: u64) -> Option<KeyspaceName<'_>> {
        let table = view.state.table_of_keyspace(keyspace)?;
        Some(KeyspaceName {
            account: &table.account,
            table: &table.name,
            index: table.global_index(keyspace).map_or("", |it| &it.name),
        })
    }
}

/// Formats a key or a partition boundary, and cuts it to [`KEY_BYTES_MAX`].
fn short_key(view: &View, keyspace: u64, row: &[u8]) -> String {
    let text = super::control::format_boundary(view, keyspace, row);
    if text.len() <= KEY_BYTES_MAX {
        return text;
    }
    format!("{}…", &text[..text.floor_char_boundary(KEY_BYTES_MAX)])
}
