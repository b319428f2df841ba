//! `KvTable`s: a queue of their own, beside that of clusters.
//!
//! ```text
//! watch: KvTable ──► queue ──► is its cluster Ready? ── no ──► a reason, again in 2 s
//!                                   │ yes
//!                                   ▼
//!                    DescribeTable ──► plan::table ──► CreateTable, UpdateTable … ──► status, events ──► again in 30 s
//! ```
//!
//! A table of one cluster that is asked for something waits for no other cluster's nodes: connections are used by one table at a time, and who
//! finds them in use comes back.

mod reconciler;
mod status;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::runtime::controller::{Action, Config as ControllerConfig, Controller};
use kube::runtime::events::Recorder;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, ResourceExt};
use tokio::sync::Mutex;

use super::ways::Ways;
use crate::crd::{KvCluster, KvTable};
use crate::metrics::Metrics;
use crate::platform::kubernetes::watches::Listed;
use reconciler::{Error, Tended};

/// How many tables are worked on at a time.
const CONCURRENCY: u16 = 32;

/// What all tables share.
pub struct Means {
    /// The API server.
    pub client: Client,
    /// Counters.
    pub metrics: Metrics,
    /// For events.
    pub recorder: Recorder,
    /// To the nodes.
    pub ways: Ways,
    /// What the watch of clusters has shown.
    pub clusters: Store<KvCluster>,
    /// It has shown what there is.
    pub clusters_listed: Listed,
}

/// A failed reconcile.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
struct Failure {
    error: Error,
    backoff: Duration,
}

struct Context {
    means: Means,
    all: Store<KvTable>,
    tended: Mutex<HashMap<ObjectRef<KvTable>, Arc<Mutex<Tended>>>>,
}

/// Looks after the tables of a namespace, or of all.
pub async fn tend(queue: Controller<KvTable>, means: Means) {
    let controller = queue.with_config(ControllerConfig::default().concurrency(CONCURRENCY));
    let context = Arc::new(Context {
        means,
        all: controller.store(),
        tended: Mutex::default(),
    });
    controller
        .run(reconcile, error_policy, context)
        .for_each(|result| {
            if let Err(error) = result {
                // Watches that break are taken up again; objects that are gone need nothing.
                tracing::debug!(error = &error as &dyn std::error::Error, "the queue says");
            }
            std::future::ready(())
        })
        .await;
}

async fn reconcile(object: Arc<KvTable>, context: Arc<Context>) -> Result<Action, Failure> {
    let means = &context.means;
    // Before the watch of clusters has shown what is there, what is missing may be there.
    means.clusters_listed.wait().await;
    let tended = {
        let mut all = context.tended.lock().await;
        if all.len() > context.all.len() {
            all.retain(|key, _| {
                let is_there = context.all.get(key).is_some();
                if !is_there {
                    means.metrics.add_tables(-1);
                }
                is_there
            });
        }
        let key = ObjectRef::from_obj(&*object);
        let tended = all.entry(key).or_insert_with(|| {
            means.metrics.add_tables(1);
            Arc::default()
        });
        Arc::clone(tended)
    };
    let mut tended = tended.lock().await;
    let elder = elder(&context.all, &object);
    let result = tended.look(means, &object, elder.as_deref()).await;
    let outcome = if result.is_ok() { "done" } else { "failed" };
    means.metrics.table_reconciled(outcome);
    match result {
        Ok(interval) => Ok(interval.map_or_else(Action::await_change, Action::requeue)),
        Err(error) => Err(Failure {
            backoff: tended.failed(&error),
            error,
        }),
    }
}

/// Logs a failure and backs off. Each table has its own backoff.
fn error_policy(object: Arc<KvTable>, failure: &Failure, _: Arc<Context>) -> Action {
    tracing::warn!(
        table = object.name_any(),
        namespace = object.namespace().unwrap_or_default(),
        error = &failure.error as &dyn std::error::Error,
        "a look at a table failed; it is tried again"
    );
    Action::requeue(failure.backoff)
}

/// An older `KvTable` that declares the same table. The older one counts; of one second, the one whose name comes first.
fn elder(all: &Store<KvTable>, object: &KvTable) -> Option<Arc<KvTable>> {
    let age = |one: &KvTable| (one.creation_timestamp().map(|time| time.0), one.name_any());
    let table = |one: &KvTable| {
        (
            one.namespace(),
            one.spec.cluster_name.clone(),
            one.table_name(),
        )
    };
    let (age_here, table_here) = (age(object), table(object));
    let before = |other: &Arc<KvTable>| table(other) == table_here && age(other) < age_here;
    all.state_filter(|other| other.spec.cluster_name == object.spec.cluster_name)
        .into_iter()
        .filter(before)
        .min_by_key(|other| age(other))
}
