//! The administrator actions and the infrastructure failures that happen during a run.

use std::time::Duration;

use kv_crd::{KvClusterSpec, rules};
use kv_operator_core::platform::kubernetes::names::RESTARTED_AT;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::run::Run;
use super::state::{NAME, NAMESPACE, Shared, key, node_of};
use crate::api::{Writer, kinds};

/// One event of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Scale(i64),
    /// Scales the cluster, and reverts the change while it is still in progress.
    ScaleAndBack(i64),
    Restart,
    UpgradeOperator,
    DeleteAndRecreate,
    CrashOperator,
    SecondOperator,
    KillPod,
    CrashProcess,
    DisconnectKubeNode,
    Compact,
    Annotate,
    /// Asks for another storage class or a smaller size, and sometimes reverts that midway.
    ReplaceVolumes,
    RolloutRestart,
    Relabel,
}

pub fn draw(run: &Run) -> Event {
    let mut state = run.shared.get();
    let which = state.between(0, 26).as_millis();
    let more = i64::try_from(state.between(1, 2).as_millis()).unwrap_or(1);
    match which {
        0 | 1 => Event::Scale(more),
        2..=4 => Event::Scale(-1),
        5 => Event::ScaleAndBack(more),
        6 => Event::ScaleAndBack(-1),
        7..=9 => Event::Restart,
        10 | 11 => Event::UpgradeOperator,
        12 => Event::DeleteAndRecreate,
        13 | 14 => Event::CrashOperator,
        15 | 16 => Event::SecondOperator,
        17 => Event::KillPod,
        18 => Event::CrashProcess,
        19 | 20 => Event::DisconnectKubeNode,
        21 => Event::Compact,
        22 | 23 => Event::ReplaceVolumes,
        24 => Event::RolloutRestart,
        25 => Event::Relabel,
        _ => Event::Annotate,
    }
}

pub fn kubectl() -> Writer {
    Writer {
        manager: "kubectl".to_owned(),
        subresource: String::new(),
    }
}

/// Creates the `KvCluster`.
pub fn create_cluster(shared: &Shared, spec: &Value) {
    let object = json!({"metadata": {"name": NAME}, "spec": spec});
    let created = shared
        .server
        .change(|store| store.create(&key(&kinds::CLUSTER, NAME), object, &kubectl()));
    record_change(shared);
    if let Err(rejection) = created {
        shared.get().fail(rejection.message);
    }
}

/// Deletes the `KvCluster`.
pub fn delete_cluster(shared: &Shared) {
    let cluster = key(&kinds::CLUSTER, NAME);
    let _ = { &shared.server }.change(|store| store.delete(&cluster, &Value::Null, None));
    record_change(shared);
}

fn record_change(shared: &Shared) {
    let cluster = shared.cluster();
    let mut state = shared.get();
    match cluster {
        Some(cluster) => state.record_spec(&cluster),
        None => state.changed = Instant::now(),
    }
}

/// Patches the spec if validation accepts the change. Returns whether it did.
pub fn change(shared: &Shared, patch: &Value) -> bool {
    let Some(cluster) = shared.cluster() else {
        return false;
    };
    let mut spec = serde_json::to_value(&cluster.spec).unwrap_or_default();
    for (name, value) in patch.as_object().into_iter().flatten() {
        spec[name] = value.clone();
    }
    let Ok(new) = serde_json::from_value::<KvClusterSpec>(spec) else {
        return false;
    };
    if !rules::violations(&new, Some(&cluster.spec)).is_empty() {
        return false;
    }
    let patch = json!({"spec": patch});
    let changed = shared
        .server
        .change(|store| store.merge(&key(&kinds::CLUSTER, NAME), &patch, &kubectl()));
    record_change(shared);
    // The cluster ID is the only value that the seed does not determine, so the trace omits it.
    let mut traced = patch.clone();
    if let Some(adopt) = traced.pointer_mut("/spec/storage/adopt") {
        *adopt = "<cluster ID>".into();
    }
    shared.get().log(&format!("spec {traced}"));
    changed.is_ok()
}

fn nodes(shared: &Shared) -> i64 {
    shared
        .cluster()
        .map_or(0, |cluster| i64::from(cluster.spec.nodes))
}

/// Executes an event. Events with several steps advance the simulation.
pub async fn execute(run: &mut Run, event: Event) {
    let shared = run.shared.clone();
    shared.get().log(&format!("{event:?}"));
    match event {
        Event::Scale(by) => {
            let is_done = scale(&shared, by);
            let mut state = shared.get();
            state.counts.scaled_out += u64::from(is_done && by > 0);
            state.counts.scaled_in += u64::from(is_done && by < 0);
        }
        Event::ScaleAndBack(by) => {
            if scale(&shared, by) {
                let half = shared.get().between(1_000, 15_000);
                run.advance(half).await;
                let is_back = scale(&shared, -by);
                shared.get().counts.scaling_reverted += u64::from(is_back);
            }
        }
        Event::Restart => {
            run.restarts += 1;
            let is_done = change(&shared, &json!({"restartedAt": run.restarts.to_string()}));
            shared.get().counts.restarts_requested += u64::from(is_done);
        }
        Event::UpgradeOperator => {
            run.image += 1;
            shared.get().counts.operators_upgraded += 1;
            run.crash_all();
        }
        Event::DeleteAndRecreate if run.keeps_volumes => recreate(run).await,
        Event::DeleteAndRecreate => {}
        Event::CrashOperator => {
            shared.get().counts.crashes += 1;
            run.crash_all();
        }
        Event::SecondOperator => {
            shared.get().counts.concurrent_operators += 1;
            run.start_rogue_operator();
        }
        Event::KillPod => kill_pod(&shared),
        Event::CrashProcess => {
            let mut state = shared.get();
            if let Some(id) = random_node(&mut state) {
                state.processes.remove(&id);
                state.counts.processes_crashed += 1;
            }
        }
        Event::DisconnectKubeNode => {
            let mut state = shared.get();
            if !state.unreachable.is_empty() {
                return;
            }
            if let Some(id) = random_node(&mut state) {
                let until = Instant::now() + state.between(5_000, 120_000);
                state.unreachable.insert(id, Instant::now());
                state.counts.kube_nodes_disconnected += 1;
                state.counts.kube_nodes_reported_unknown += u64::from(run.reports_unknown_phase);
                run.reconnect_at = until;
            }
        }
        Event::Compact => {
            shared.server.change(crate::api::Store::compact);
            shared.get().counts.compactions += 1;
        }
        Event::Annotate => annotate(&shared),
        Event::ReplaceVolumes => replace_volumes(run).await,
        Event::RolloutRestart => {
            run.restarts += 1;
            let annotations = json!({RESTARTED_AT: run.restarts.to_string()});
            let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
            let mut state = shared.get();
            if let Some(id) = random_node(&mut state) {
                let set = key(&kinds::SET, &format!("{NAME}-{id}"));
                let server = &shared.server;
                let patched = server.change(|store| store.merge(&set, &patch, &kubectl()));
                state.rollouts.insert(id, run.restarts.to_string());
                state.counts.rollout_restarts += u64::from(patched.is_ok());
            }
        }
        Event::Relabel => {
            run.restarts += 1;
            let labels = json!({"team": format!("team-{}", run.restarts)});
            let is_done = change(&shared, &json!({"commonMetadata": {"labels": labels}}));
            shared.get().counts.labels_changed += u64::from(is_done);
        }
    }
}

async fn replace_volumes(run: &mut Run) {
    let shared = run.shared.clone();
    let Some(cluster) = shared.cluster() else {
        return;
    };
    let mut storage = json!(cluster.spec.storage);
    let field = if shared.get().chance(0.5) {
        ("className", json!(format!("class-{}", run.restarts)))
    } else {
        ("size", json!("900Mi"))
    };
    let before = std::mem::replace(&mut storage[field.0], field.1);
    run.restarts += 1;
    let is_done = change(&shared, &json!({"storage": storage}));
    shared.get().counts.volume_changes += u64::from(is_done);
    if shared.get().chance(0.4) {
        let pause = shared.get().between(1_000, 60_000);
        run.advance(pause).await;
        storage[field.0] = before;
        change(&shared, &json!({"storage": storage}));
    }
}

/// Describes a volume, label or restart that has not followed the events above.
pub fn divergence(shared: &Shared, spec: &KvClusterSpec) -> Option<String> {
    let (spec, store) = (json!(spec), shared.server.store());
    let of_nodes = |kind| {
        let mut all = store.list(kind, Some(NAMESPACE));
        all.retain(|(_, object)| {
            let labels = &object["metadata"]["labels"];
            labels["ringkv.dev/cluster"] == NAME
                && labels["ringkv.dev/retired"].is_null()
                && node_of(object).is_some()
        });
        all
    };
    for (key, claim) in of_nodes(&kinds::CLAIM) {
        let (claim, class) = (&claim["spec"], &spec["storage"]["className"]);
        if claim["resources"]["requests"]["storage"] != spec["storage"]["size"]
            || !(class.is_null() || claim["storageClassName"] == *class)
        {
            return Some(format!("{} differs from the spec: {claim}", key.name));
        }
    }
    let labeled = [&kinds::CLAIM, &kinds::SET, &kinds::POD];
    for (key, object) in labeled.into_iter().flat_map(of_nodes) {
        if object["metadata"]["labels"]["team"] != spec["commonMetadata"]["labels"]["team"] {
            return Some(format!("{} has an outdated label", key.name));
        }
    }
    of_nodes(&kinds::SET).into_iter().find_map(|(set, object)| {
        let wanted = &object["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT];
        let pod = store.get(&key(&kinds::POD, &format!("{}-0", set.name)))?;
        let is_due = !wanted.is_null() && pod["metadata"]["annotations"][RESTARTED_AT] != *wanted;
        is_due.then(|| format!("{} was not restarted", set.name))
    })
}

pub fn random_node(state: &mut super::state::State) -> Option<u64> {
    let ids: Vec<u64> = state.up().into_iter().collect();
    let most = u64::try_from(ids.len()).ok()?.checked_sub(1)?;
    let at = usize::try_from(state.between(0, most).as_millis()).ok()?;
    ids.get(at).copied()
}

fn scale(shared: &Shared, by: i64) -> bool {
    let wanted = nodes(shared) + by;
    // Only the runs with concurrent restarts begin with more than six nodes.
    let most = if nodes(shared) > 6 { 9 } else { 6 };
    (3..=most).contains(&wanted) && change(shared, &json!({"nodes": wanted}))
}

fn kill_pod(shared: &Shared) {
    let mut state = shared.get();
    let Some(id) = random_node(&mut state) else {
        return;
    };
    state.counts.pods_killed += 1;
    let pod = key(&kinds::POD, &format!("{NAME}-{id}-0"));
    shared
        .server
        .change(|store| store.delete(&pod, &Value::Null, Some(30)).is_ok());
}

/// Adds another manager's annotation to the cluster's objects.
fn annotate(shared: &Shared) {
    let mut state = shared.get();
    let note = json!({"metadata": {"annotations": {"example.com/note": "mine"}}});
    shared.server.change(|store| {
        for kind in [&kinds::SERVICE, &kinds::CLAIM, &kinds::SET] {
            for (key, object) in store.list(kind, Some(NAMESPACE)) {
                if object["metadata"]["labels"]["ringkv.dev/cluster"] == NAME {
                    let _ = store.merge(&key, &note, &kubectl());
                }
            }
        }
    });
    state.counts.foreign_changes += 1;
}

/// Deletes the `KvCluster` but retains its volumes, recreates it, and later adopts the volumes.
async fn recreate(run: &mut Run) {
    let shared = run.shared.clone();
    let Some(cluster) = shared.cluster() else {
        return;
    };
    let identity = shared
        .server
        .store()
        .get(&key(&kinds::SECRET, &format!("{NAME}-identity")));
    let Some(identity) = identity else {
        return;
    };
    let cluster_id = identity["metadata"]["annotations"]["ringkv.dev/cluster-id"].clone();
    if !shared.get().model.is_bootstrapped() {
        return;
    }
    delete_cluster(&shared);
    shared.get().counts.clusters_recreated += 1;
    let pause = shared.get().between(15_000, 40_000);
    run.advance(pause).await;
    let mut spec = serde_json::to_value(&cluster.spec).unwrap_or_default();
    create_cluster(&shared, &spec);
    let pause = shared.get().between(5_000, 70_000);
    run.advance(pause).await;
    spec["storage"]["adopt"] = cluster_id;
    if change(&shared, &json!({"storage": spec["storage"]})) {
        shared.get().counts.adopted += 1;
    } else {
        shared.get().fail("the adoption was rejected".to_owned());
    }
    run.advance(Duration::from_secs(1)).await;
}

/// Creates objects with similar names and labels that the operator must not touch.
pub fn create_foreign_objects(shared: &Shared) {
    let labels = |manager: &str, cluster: &str| json!({"app.kubernetes.io/managed-by": manager, "ringkv.dev/cluster": cluster, "ringkv.dev/node-id": "999"});
    shared.server.change(|store| {
        for (kind, name, labels) in [
            (&kinds::SERVICE, "rides-999", labels("somebody", NAME)),
            (
                &kinds::CLAIM,
                "data-other-999",
                labels("ringkv-operator", "other"),
            ),
            (&kinds::SECRET, "rides-999", labels("somebody", NAME)),
        ] {
            let object =
                json!({"metadata": {"name": name, "labels": labels}, "spec": {"volumeName": "v"}});
            let _ = store.create(&key(kind, name), object, &kubectl());
        }
    });
}
