//! Reconciles one `KvTable`: observes its table, changes it, and stores the status.

use std::time::Duration;

use jiff::Timestamp;
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt};
use kv_crd::condition::{self, ConditionType, Reason};
use kv_crd::table_settings_rules::OWNER_TAG;
use kv_crd::{KvCluster, KvTable, KvTableStatus, NodeState, kstatus, table_rules};
use tokio::time::timeout;

use super::TableContext;
use super::status::{self, Difference, Seen};
use crate::admin_client::tables::{self, Tables};
use crate::controller::connections::ClusterConnection;
use crate::controller::status::StatusWriter;
use crate::controller::{backup, finalizer};
use crate::model::event::{Event, Journal, Kind};
use crate::plan::table::{Change, Declared, Finalization, ObservedTable, TableStep};
use crate::plan::table_settings::SettingChange;
use crate::platform::kubernetes::api::call;
use crate::platform::kubernetes::error::Class;
use crate::platform::kubernetes::{self, ACCOUNT, names};

/// The requeue interval while the table is changing.
const BUSY: Duration = Duration::from_millis(500);
/// The requeue interval while the cluster is not ready or its connections are in use.
const WAITING: Duration = Duration::from_secs(2);
/// The requeue interval of an up-to-date table, which bounds how long drift goes unnoticed.
const STEADY: Duration = Duration::from_secs(30);
/// How often the progress of an index build is copied from the status of the cluster.
const BUILDING: Duration = Duration::from_secs(10);
/// The requeue interval while an administrator must intervene.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How long to wait for another table to release the cluster's connections.
const LOCK_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of changes in one reconcile. The next reconcile continues.
const CHANGES_MAX: usize = 8;
/// The number of failures that leave the status unchanged, so that node restarts do not affect it.
const FAILURES_TOLERATED: u32 = 5;

/// The reason why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the nodes failed.
    #[error(transparent)]
    Table(#[from] tables::Error),
    /// A request to the API server failed.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
}

/// The state that the operator keeps for one table between reconciles.
#[derive(Debug, Default)]
pub struct TableReconciler {
    written: StatusWriter<KvTableStatus>,
    journal: Journal,
    failures: u32,
    /// The text and the revision of the resource policy that was last written.
    policy: Option<(String, String)>,
}

/// The nodes to which a reconcile sends its requests.
struct Target {
    connection: ClusterConnection,
    addresses: Vec<String>,
    /// The region of the cluster, if it has one.
    region: Option<String>,
    /// The names of its peer regions.
    peers: Vec<String>,
}

/// The reason why no request can be sent to the nodes.
struct Unreachable {
    reason: Reason,
    why: String,
    /// Whether the cause is transient, in which case a ready table stays ready.
    is_brief: bool,
}

impl TableReconciler {
    /// Reconciles the table once. Returns the requeue interval, or `None` once it may disappear.
    ///
    /// # Errors
    /// A request to the API server or to the nodes failed.
    pub async fn reconcile(
        &mut self,
        context: &TableContext,
        object: &KvTable,
        older_duplicate: Option<&KvTable>,
    ) -> Result<Option<Duration>, Error> {
        let result = self.try_reconcile(context, object, older_duplicate).await;
        self.failures = self.failures.saturating_add(u32::from(result.is_err()));
        let actions = self.journal.finish(Timestamp::now());
        let (reference, table) = (object.object_ref(&()), object.table_name());
        let cluster = &object.spec.cluster_name;
        context
            .publisher
            .actions(&reference, cluster, Some(&table), &actions)
            .await;
        result
    }

    async fn try_reconcile(
        &mut self,
        context: &TableContext,
        object: &KvTable,
        older_duplicate: Option<&KvTable>,
    ) -> Result<Option<Duration>, Error> {
        if object.metadata.deletion_timestamp.is_some() {
            return self.finalize(context, object).await;
        }
        // The finalizer is set first, so that a table that is to be deleted cannot outlive its
        // object.
        set_finalizer(context, object, object.is_deleting_table()).await?;
        if let Some((reason, why)) = rejection(object, older_duplicate) {
            self.write(context, object, Seen::Nothing(reason, why))
                .await?;
            // No watch reports that the older object has gone.
            return Ok(Some(older_duplicate.map_or(BACKOFF_MAX, |_| WAITING)));
        }
        let cluster = context.clusters.get(&cluster_of(object));
        if cluster.as_deref().is_some_and(KvCluster::hibernates) {
            self.write(context, object, Seen::Hibernated).await?;
            return Ok(Some(WAITING));
        }
        let target = match target(context, object, cluster.as_deref()).await {
            Ok(target) => target,
            Err(Unreachable { is_brief: true, .. }) if self.is_settled(object) => {
                return Ok(Some(WAITING));
            }
            Err(Unreachable { reason, why, .. }) => {
                self.write(context, object, Seen::Nothing(reason, why))
                    .await?;
                return Ok(Some(WAITING));
            }
        };
        let mut changes = Vec::new();
        let restore = awaited_restore(context, object);
        let result = converge(object, &target, restore, &mut self.policy, &mut changes).await;
        for change in &changes {
            self.journal.record(changed(object, change));
        }
        match result {
            Ok(None) => Ok(Some(WAITING)),
            Ok(Some((seen, interval))) => {
                self.write(context, object, seen).await?;
                self.failures = 0;
                let is_building = !status::index_builds(object, cluster.as_deref()).is_empty();
                Ok(Some(interval.min(if is_building {
                    BUILDING
                } else {
                    interval
                })))
            }
            Err(error) => {
                self.report_failure(context, object, &error).await?;
                Err(error.into())
            }
        }
    }

    /// Whether the status of the current generation reports the table as ready or as having other
    /// keys.
    fn is_settled(&self, object: &KvTable) -> bool {
        let before = self.written.get().or(object.status.as_ref());
        let Some(before) = before else {
            return false;
        };
        let ready = condition::find(&before.conditions, ConditionType::Ready);
        before.observed_generation == object.metadata.generation
            && ready.is_some_and(|ready| {
                ready.status == "True" || ready.reason == Reason::KeySchemaMismatch.to_string()
            })
    }

    async fn report_failure(
        &mut self,
        context: &TableContext,
        object: &KvTable,
        error: &tables::Error,
    ) -> Result<(), Error> {
        let (reason, advice) = if error.is_rejection() {
            (Reason::RequestRejected, "check the spec of the KvTable")
        } else if self.failures < FAILURES_TOLERATED && self.is_settled(object) {
            return Ok(());
        } else {
            (
                Reason::NodesUnreachable,
                "check the status of the KvCluster",
            )
        };
        let seen = Seen::Nothing(reason, format!("{error}; {advice}"));
        self.write(context, object, seen).await
    }

    /// Finalizes a deleted `KvTable`. Its table is deleted if the policy says so, the object owns
    /// it, and no other object declares it.
    async fn finalize(
        &mut self,
        context: &TableContext,
        object: &KvTable,
    ) -> Result<Option<Duration>, Error> {
        if !finalizer::has(object, names::TABLE_FINALIZER) {
            return Ok(None);
        }
        // Deleting a table cannot be undone, so the object is read from the API server, not the
        // cache.
        let api = api::<KvTable>(context, object);
        let (name, uid) = (object.name_any(), object.uid());
        let request = api.get_opt(&name);
        let Some(object) = call(&context.metrics, "get", "KvTable", &name, request).await? else {
            return Ok(None);
        };
        if object.uid() != uid || object.metadata.deletion_timestamp.is_none() {
            return Ok(Some(BUSY));
        }
        let object = &object;
        let clusters = api_of_clusters(context, object);
        let name = object.spec.cluster_name.clone();
        let request = clusters.get_opt(&name);
        let cluster = call(&context.metrics, "get", "KvCluster", &name, request).await?;
        let is_gone = cluster
            .as_ref()
            .is_none_or(|cluster| cluster.metadata.deletion_timestamp.is_some());
        // Its condition says that deleting it keeps the table, which may have been handed over.
        let conditions = object.status.as_ref().map(|status| &status.conditions);
        let ready = conditions.and_then(|all| condition::find(all, ConditionType::Ready));
        let is_duplicate = ready.is_some_and(|it| it.reason == Reason::DuplicateTable.to_string());
        if is_gone || is_duplicate || !object.is_deleting_table() {
            set_finalizer(context, object, false).await?;
            return Ok(None);
        }
        let target = match target(context, object, cluster.as_ref()).await {
            Ok(target) => target,
            Err(Unreachable { reason, why, .. }) => {
                self.write(context, object, Seen::Nothing(reason, why))
                    .await?;
                return Ok(Some(WAITING));
            }
        };
        let successor = successor(context, object).await?;
        match delete(object, successor.as_ref(), &target).await {
            Ok(None) => Ok(Some(WAITING)),
            Ok(Some(Finalization::Release)) => {
                set_finalizer(context, object, false).await?;
                Ok(None)
            }
            // The next reconcile confirms the new owner, and then releases the object.
            Ok(Some(Finalization::HandOver)) => Ok(Some(BUSY)),
            Ok(Some(step)) => {
                let table = object.table_name();
                match step {
                    Finalization::Delete => self.journal.record(Event::new(
                        Kind::TableDeleted,
                        format!("deleted table {table}"),
                        "the KvTable was deleted and spec.deletionPolicy is Delete",
                    )),
                    Finalization::Unprotect => {
                        let event = changed(object, &Change::Protection(false));
                        self.journal.record(event);
                    }
                    Finalization::HandOver | Finalization::Wait | Finalization::Release => {}
                }
                let why = status::deletion(object, cluster.as_ref());
                let seen = Seen::Nothing(Reason::TableDeleting, why);
                self.write(context, object, seen).await?;
                self.failures = 0;
                Ok(Some(BUSY))
            }
            Err(error) => {
                self.report_failure(context, object, &error).await?;
                Err(error.into())
            }
        }
    }

    /// Writes the status if it has changed, and publishes events.
    async fn write(
        &mut self,
        context: &TableContext,
        object: &KvTable,
        seen: Seen,
    ) -> Result<(), Error> {
        let before = self.written.get().cloned();
        let before = before.or_else(|| object.status.clone());
        let before = before.unwrap_or_default();
        let now = Timestamp::now();
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let summary = status::summary(&seen);
        let mut after = status::status(object, &before, seen, now);
        let generation = object.metadata.generation.unwrap_or(1);
        kstatus::set(&mut after.conditions, summary, generation, now);
        let cluster = context.clusters.get(&cluster_of(object));
        after.index_builds = status::index_builds(object, cluster.as_deref());
        after.declared_regions = status::declared_regions(object, &after, cluster.as_deref());
        self.written
            .write(&context.client, &context.metrics, object, &after)
            .await?;
        if let Some(event) = status::origin(&before, &after) {
            self.journal.record(event);
        }
        let (reference, events) = (object.object_ref(&()), status::events(&before, &after));
        context.publisher.status_changes(&reference, events).await;
        Ok(())
    }
}

/// Returns the reason for rejecting an invalid or duplicate `KvTable`.
fn rejection(object: &KvTable, older_duplicate: Option<&KvTable>) -> Option<(Reason, String)> {
    // The API server rejects these specs, unless it has an older CRD.
    let broken = table_rules::violations(&object.spec, None);
    let name = table_rules::name_violation(&object.name_any(), &object.spec);
    if let Some(broken) = broken.into_iter().chain(name).next() {
        let why = format!("{}: {}", broken.path, broken.message);
        return Some((Reason::InvalidSpec, why));
    }
    let older_duplicate = older_duplicate?;
    let why = format!(
        "the older KvTable {} also declares table {}; delete one of the two KvTables, and the \
         other one keeps the table",
        older_duplicate.name_any(),
        object.table_name()
    );
    Some((Reason::DuplicateTable, why))
}

fn cluster_of(object: &KvTable) -> ObjectRef<KvCluster> {
    ObjectRef::new(&object.spec.cluster_name).within(&object.namespace().unwrap_or_default())
}

/// Selects the serving nodes of the table's cluster.
async fn target(
    context: &TableContext,
    object: &KvTable,
    cluster: Option<&KvCluster>,
) -> Result<Target, Unreachable> {
    let name = &object.spec.cluster_name;
    let cluster = cluster.ok_or_else(|| Unreachable {
        reason: Reason::ClusterMissing,
        why: format!(
            "KvCluster {name} does not exist in this namespace; create it or delete this KvTable"
        ),
        is_brief: false,
    })?;
    if cluster.metadata.deletion_timestamp.is_some() {
        return Err(Unreachable {
            reason: Reason::ClusterMissing,
            why: format!("KvCluster {name} is being deleted"),
            is_brief: false,
        });
    }
    let conditions = cluster.status.as_ref().map(|status| &status.conditions);
    let has_outage = conditions.is_some_and(|all| condition::has_outage(all, Timestamp::now()));
    if cluster.spec.paused == Some(true) && !has_outage {
        return Err(Unreachable {
            reason: Reason::Paused,
            why: format!("KvCluster {name} is paused; remove its spec.paused to continue"),
            is_brief: true,
        });
    }
    let not_ready = |why: &str, is_brief| Unreachable {
        reason: Reason::ClusterNotReady,
        why: format!("KvCluster {name} is not Ready: {why}"),
        is_brief,
    };
    let status = cluster
        .status
        .as_ref()
        .ok_or_else(|| not_ready("it has not been reconciled yet", false))?;
    match condition::find(&status.conditions, ConditionType::Ready) {
        Some(ready) if ready.status == "True" => {}
        Some(ready) => {
            let is_brief = ready.reason == Reason::NodesNotUp.to_string() && !has_outage;
            return Err(not_ready(&ready.message, is_brief));
        }
        None if cluster.hibernates() => return Err(not_ready("it is hibernated", false)),
        None => return Err(not_ready("it has not been reconciled yet", false)),
    }
    let namespace = object.namespace().unwrap_or_default();
    let up = status
        .nodes
        .iter()
        .filter(|node| matches!(node.state, NodeState::Up | NodeState::Draining));
    let addresses: Vec<String> = up
        .map(|node| names::addresses(&namespace, name, &node.name).peer)
        .collect();
    if addresses.is_empty() {
        return Err(not_ready("no node is up", true));
    }
    let connection = context.connections.to(&cluster_of(object));
    // After the operator starts, the cluster's first reconcile supplies the certificate.
    let connection =
        connection.ok_or_else(|| not_ready("its certificates are not loaded yet", true))?;
    let regions = cluster.spec.regions.as_ref();
    let peers = regions
        .into_iter()
        .flat_map(|own| own.peers.iter().flatten());
    Ok(Target {
        connection,
        addresses,
        region: regions.map(|own| own.name.clone()),
        peers: peers.map(|peer| peer.name.clone()).collect(),
    })
}

/// Changes the table until it is up to date or busy. Returns the last observation and the requeue
/// interval, or `None` if the connections are in use.
async fn converge(
    object: &KvTable,
    target: &Target,
    awaited_restore: Option<String>,
    policy: &mut Option<(String, String)>,
    changes: &mut Vec<String>,
) -> Result<Option<(Seen, Duration)>, tables::Error> {
    let Ok(mut clients) = timeout(LOCK_TIMEOUT, target.connection.clients.lock()).await else {
        return Ok(None);
    };
    clients.set_certificates(target.connection.certificates.clone());
    clients.keep_only(&target.addresses);
    let mut tables = Tables {
        clients: &mut clients,
        addresses: &target.addresses,
        account: ACCOUNT,
    };
    let mut declared = Declared {
        region: target.region.clone(),
        peers: target.peers.clone(),
        ..Declared::of(object)
    };
    let (mut attempts, mut rejections) = (0, Vec::new());
    loop {
        let written = policy
            .clone()
            .filter(|(text, _)| declared.settings.policy.as_ref() == Some(text));
        declared.settings.policy_revision = written.map(|(_, revision)| revision);
        let found = tables.observe(&declared).await?;
        match (declared.step(found.as_ref()), found) {
            (TableStep::Create, _) => {
                if let Some(restore) = awaited_restore {
                    let why = format!(
                        "KvRestore {restore} has not created the table; if it has ended, restore \
                         the table from another source, or delete the KvRestore to get an empty \
                         table"
                    );
                    let seen = Seen::Nothing(Reason::WaitingForRestore, why);
                    return Ok(Some((seen, WAITING)));
                }
                tables.create(&declared).await?;
                return Ok(Some((Seen::Absent, BUSY)));
            }
            (TableStep::AwaitReplica(why), _) => return Ok(Some((Seen::Awaited(why), WAITING))),
            (TableStep::Change(change), Some(found)) if attempts < CHANGES_MAX => {
                attempts += 1;
                match tables.change(&declared.name, &found, &change).await {
                    Ok(revision)
                        if matches!(change, Change::Setting(SettingChange::Policy(Some(_)))) =>
                    {
                        // A new operator writes each policy once, to learn its revision.
                        if revision != found.settings.policy_revision {
                            changes.push(change.to_string());
                        }
                        *policy = declared.settings.policy.clone().zip(revision);
                    }
                    Ok(_) => changes.push(change.to_string()),
                    Err(error) if error.is_rejection() => {
                        rejections.push(format!("cannot set {change}: {error}"));
                        declared.rejected.push(change);
                        attempts -= 1;
                    }
                    Err(error) => return Err(error),
                }
            }
            (
                step
                @ (TableStep::Done | TableStep::ReplicasDiffer(_) | TableStep::IndexDiffers(_)),
                Some(found),
            ) => {
                // `DescribeTable` does not show auto scaling, so the nodes compare it themselves.
                let scaling = declared.billing.map(|b| b.auto_scaling.unwrap_or_default());
                let is_billing = |change: &Change| matches!(change, Change::Billing(_));
                if let Some(scaling) = scaling
                    && !declared.rejected.iter().any(is_billing)
                    && tables.scale(&declared.name, scaling).await?
                {
                    changes.push(scaling.to_string());
                }
                return Ok(Some(settled(step, found, &rejections)));
            }
            (step, Some(found)) => return Ok(Some(settled(step, found, &rejections))),
            (_, None) => return Ok(Some((Seen::Absent, BUSY))),
        }
    }
}

fn settled(step: TableStep, found: ObservedTable, rejections: &[String]) -> (Seen, Duration) {
    match step {
        _ if !rejections.is_empty() => {
            let has_more = matches!(step, TableStep::Change(_) | TableStep::Wait);
            let difference = Difference::Setting(rejections.join("; "));
            let interval = if has_more { BUILDING } else { BACKOFF_MAX };
            (Seen::Table(found, Some(difference)), interval)
        }
        TableStep::Drifted(why) => (Seen::Table(found, Some(Difference::Keys(why))), STEADY),
        TableStep::ReplicasDiffer(why) => {
            (Seen::Table(found, Some(Difference::Replicas(why))), STEADY)
        }
        TableStep::IndexDiffers(why) => {
            (Seen::Table(found, Some(Difference::Setting(why))), STEADY)
        }
        TableStep::Done => (Seen::Table(found, None), STEADY),
        // Filling a replica or an index can take hours.
        TableStep::Wait
            if !found.replicas.is_empty() || found.settings.changing_index().is_some() =>
        {
            (Seen::Table(found, Some(Difference::Pending)), WAITING)
        }
        TableStep::Create | TableStep::AwaitReplica(_) | TableStep::Change(_) | TableStep::Wait => {
            (Seen::Table(found, Some(Difference::Pending)), BUSY)
        }
    }
}

/// Returns the oldest remaining `KvTable` that declares the table of a deleted one. It may have
/// been applied a moment ago, so the objects are read from the API server.
async fn successor(context: &TableContext, object: &KvTable) -> Result<Option<Declared>, Error> {
    let api = api::<DeserializeGuard<KvTable>>(context, object);
    let params = ListParams::default();
    let all = call(&context.metrics, "list", "KvTable", "", api.list(&params)).await?;
    let declaring = remaining(all.items)?.into_iter().filter(|other| {
        other.spec.cluster_name == object.spec.cluster_name
            && other.table_name() == object.table_name()
    });
    let oldest = declaring.min_by_key(|it| (it.creation_timestamp().map(|at| at.0), it.name_any()));
    Ok(oldest.as_ref().map(Declared::of))
}

/// Returns the objects that are not being deleted. One that cannot be parsed is an error, because
/// it may declare the table that is about to be deleted.
fn remaining(all: Vec<DeserializeGuard<KvTable>>) -> Result<Vec<KvTable>, kubernetes::Error> {
    let remaining = all
        .into_iter()
        .filter(|it| it.meta().deletion_timestamp.is_none());
    let parsed: Result<_, _> = remaining.map(|it| it.0).collect();
    parsed.map_err(|invalid| kubernetes::Error::Damaged {
        kind: "KvTable",
        name: invalid.metadata.name.unwrap_or_default(),
        what: invalid.error,
        remedy: "correct it, or upgrade the operator",
    })
}

/// Takes the next step of deleting an owned table, or of handing it over. Returns `None` if the
/// connections are in use.
async fn delete(
    object: &KvTable,
    successor: Option<&Declared>,
    target: &Target,
) -> Result<Option<Finalization>, tables::Error> {
    let Ok(mut clients) = timeout(LOCK_TIMEOUT, target.connection.clients.lock()).await else {
        return Ok(None);
    };
    clients.set_certificates(target.connection.certificates.clone());
    clients.keep_only(&target.addresses);
    let mut tables = Tables {
        clients: &mut clients,
        addresses: &target.addresses,
        account: ACCOUNT,
    };
    let declared = Declared::of(object);
    let found = tables.observe(&declared).await?;
    let end = declared.finalize(found.as_ref(), successor);
    match (end, found) {
        (Finalization::Delete, _) => tables.delete(&declared.name).await?,
        (Finalization::Unprotect, Some(found)) => {
            let change = Change::Protection(false);
            tables.change(&declared.name, &found, &change).await?;
        }
        (Finalization::HandOver, Some(found)) => {
            let owner = successor.map(|it| (OWNER_TAG.to_owned(), it.owner.clone()));
            let change = Change::Setting(SettingChange::Tag(owner.into_iter().collect()));
            tables.change(&declared.name, &found, &change).await?;
        }
        (Finalization::Unprotect | Finalization::HandOver, None)
        | (Finalization::Wait | Finalization::Release, _) => {}
    }
    Ok(Some(end))
}

/// Adds or removes the finalizer, provided that the object has not changed since it was read.
async fn set_finalizer(
    context: &TableContext,
    object: &KvTable,
    is_wanted: bool,
) -> Result<(), Error> {
    let access = (&context.client, &context.metrics);
    match finalizer::set(access, object, names::TABLE_FINALIZER, is_wanted).await {
        Err(error) if error.class() == Class::NotFound => Ok(()),
        result => Ok(result?),
    }
}

/// Returns the name of a `KvRestore` that has yet to create the table.
fn awaited_restore(context: &TableContext, object: &KvTable) -> Option<String> {
    let restores = context
        .restores
        .state_filter(|one| backup::will_create(one, object));
    restores.iter().map(|restore| restore.name_any()).min()
}

fn api<K>(context: &TableContext, object: &KvTable) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    Api::namespaced(
        context.client.clone(),
        &object.namespace().unwrap_or_default(),
    )
}

fn api_of_clusters(context: &TableContext, object: &KvTable) -> Api<KvCluster> {
    api(context, object)
}

fn changed(object: &KvTable, change: &impl std::fmt::Display) -> Event {
    Event::new(
        Kind::TableChanged,
        format!("set {change} on table {}", object.table_name()),
        "the table differed from the KvTable",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_object_may_be_a_successor() {
        let planted = serde_json::json!([{"metadata": {"name": "next"}, "spec": {"keys": 7}}]);
        let all = serde_json::from_value(planted).expect("a list");
        let error = remaining(all).expect_err("unreadable").to_string();
        assert!(error.starts_with("KvTable next is damaged"), "{error}");
    }
}
