//! What the operator relies on in an API server. The model passes it with the real one: `tests/suite.rs` asks the model, the binary `server-suite`
//! whatever server the environment names.

use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{
    Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchEvent,
    WatchParams,
};
use kube::{Client, Resource, ResourceExt};
use kv_operator::metrics::Metrics;
use kv_operator::platform::kubernetes::Error;
use kv_operator::platform::kubernetes::api::Writer;
use kv_operator::platform::kubernetes::error::Class;
use serde_json::{Value, json};

/// Why a case fails.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
type Checked = Result<(), Failure>;

/// For how long a change may be on its way to who watches.
const HEARD_WITHIN: Duration = Duration::from_secs(20);

/// Where a case works: a namespace that others leave alone.
pub struct Place {
    client: Client,
    namespace: String,
}

impl Place {
    #[must_use]
    pub fn new(client: Client, namespace: &str) -> Self {
        Self {
            client,
            namespace: namespace.to_owned(),
        }
    }

    fn maps(&self) -> Api<ConfigMap> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    fn budgets(&self) -> Api<PodDisruptionBudget> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }
}

/// All cases, by name. Boxed, so that they are compiled here and not again by each that asks them.
///
/// # Errors
/// The first that fails.
pub fn all(place: &Place) -> BoxFuture<'_, Result<Vec<&'static str>, Failure>> {
    ask_all(place).boxed()
}

async fn ask_all(place: &Place) -> Result<Vec<&'static str>, Failure> {
    let mut passed = Vec::new();
    macro_rules! cases {
        ($($name:ident),* $(,)?) => {
            $(
                named(stringify!($name), $name(place)).await?;
                passed.push(stringify!($name));
            )*
        };
    }
    cases!(
        a_field_belongs_to_who_applied_it_last,
        what_is_applied_no_more_goes,
        what_was_merged_outlives_applies,
        what_changes_nothing_is_no_write,
        a_write_of_what_was_read_before_conflicts,
        a_delete_meets_only_the_one_that_was_meant,
        an_eviction_meets_only_the_pod_that_was_seen,
        an_eviction_that_a_budget_holds_is_refused_at_once,
        what_is_there_is_not_created_again,
        an_apply_with_a_uid_creates_nothing,
        a_finalizer_holds_a_delete,
        generations_count_specs,
        a_watch_is_resumed_where_it_ended,
        a_watch_with_labels_tells_who_leaves,
    );
    Ok(passed)
}

async fn named(name: &str, case: impl Future<Output = Checked>) -> Checked {
    case.await
        .map_err(|error| format!("{name}: {error}").into())
}

fn map(name: &str, data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

async fn apply(api: &Api<ConfigMap>, by: &str, value: &Value) -> Result<ConfigMap, kube::Error> {
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    let params = PatchParams::apply(by);
    api.patch(name, &params, &Patch::Apply(value)).await
}

async fn force(api: &Api<ConfigMap>, by: &str, value: &Value) -> Result<ConfigMap, kube::Error> {
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    let params = PatchParams::apply(by).force();
    api.patch(name, &params, &Patch::Apply(value)).await
}

fn refused<T>(result: Result<T, kube::Error>, code: u16) -> Checked {
    match result {
        Err(kube::Error::Api(status)) if status.code == code => Ok(()),
        Err(error) => Err(format!("{code} was expected, not {error}").into()),
        Ok(_) => Err(format!("{code} was expected, and it was done").into()),
    }
}

fn same<T: PartialEq + std::fmt::Debug>(found: &T, expected: &T) -> Checked {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{found:?} was found where {expected:?} was expected").into())
    }
}

fn data(object: &ConfigMap) -> Value {
    json!(object.data.clone().unwrap_or_default())
}

async fn a_field_belongs_to_who_applied_it_last(place: &Place) -> Checked {
    let api = place.maps();
    apply(&api, "one", &map("owned", &json!({"a": "1", "b": "1"}))).await?;
    let other = map("owned", &json!({"a": "2", "c": "2"}));
    refused(apply(&api, "two", &other).await, 409)?;
    same(
        &data(&api.get("owned").await?),
        &json!({"a": "1", "b": "1"}),
    )?;
    // The same value is shared without force.
    apply(&api, "two", &map("owned", &json!({"a": "1"}))).await?;
    let forced = force(&api, "two", &other).await?;
    same(&data(&forced), &json!({"a": "2", "b": "1", "c": "2"}))?;
    refused(
        apply(&api, "one", &map("owned", &json!({"a": "1", "b": "1"}))).await,
        409,
    )
}

async fn what_is_applied_no_more_goes(place: &Place) -> Checked {
    let api = place.maps();
    apply(&api, "one", &map("fewer", &json!({"a": "1", "b": "1"}))).await?;
    apply(&api, "two", &map("fewer", &json!({"b": "1", "c": "2"}))).await?;
    let left = apply(&api, "one", &map("fewer", &json!({"a": "1"}))).await?;
    // What another applies as well stays.
    same(&data(&left), &json!({"a": "1", "b": "1", "c": "2"}))?;
    let left = apply(&api, "two", &map("fewer", &json!({"c": "2"}))).await?;
    same(&data(&left), &json!({"a": "1", "c": "2"}))
}

async fn what_was_merged_outlives_applies(place: &Place) -> Checked {
    let api = place.maps();
    let wanted = map("merged", &json!({"a": "1"}));
    apply(&api, "one", &wanted).await?;
    let params = PatchParams {
        field_manager: Some("one".to_owned()),
        ..PatchParams::default()
    };
    let note = json!({"metadata": {"annotations": {"example.com/note": "mine"}}});
    // Of one name with who applies, and still apart from what is applied; the answer is metadata alone.
    let meta = api
        .patch_metadata("merged", &params, &Patch::Merge(&note))
        .await?;
    same(&meta.metadata.annotations.is_some(), &true)?;
    force(&api, "one", &map("merged", &json!({"a": "2"}))).await?;
    let there = api.get("merged").await?;
    let noted = there.annotations().get("example.com/note").cloned();
    same(&noted, &Some("mine".to_owned()))?;
    same(&data(&there), &json!({"a": "2"}))
}

async fn what_changes_nothing_is_no_write(place: &Place) -> Checked {
    let api = place.maps();
    let wanted = map("still", &json!({"a": "1"}));
    let first = apply(&api, "one", &wanted).await?;
    let again = apply(&api, "one", &wanted).await?;
    same(&again.resource_version(), &first.resource_version())?;
    let params = PatchParams::default();
    let patch = json!({"data": {"a": "1"}});
    let merged = api.patch("still", &params, &Patch::Merge(&patch)).await?;
    same(&merged.resource_version(), &first.resource_version())?;
    let replaced = api.replace("still", &PostParams::default(), &first).await?;
    same(&replaced.resource_version(), &first.resource_version())?;
    let changed = apply(&api, "one", &map("still", &json!({"a": "2"}))).await?;
    same(
        &(changed.resource_version() == first.resource_version()),
        &false,
    )
}

async fn a_write_of_what_was_read_before_conflicts(place: &Place) -> Checked {
    let api = place.maps();
    let mut old = apply(&api, "one", &map("read", &json!({"a": "1"}))).await?;
    let new = apply(&api, "one", &map("read", &json!({"a": "2"}))).await?;
    old.data = Some([("a".to_owned(), "3".to_owned())].into());
    refused(api.replace("read", &PostParams::default(), &old).await, 409)?;
    let mut wanted = map("read", &json!({"a": "3"}));
    wanted["metadata"]["resourceVersion"] = json!(old.resource_version());
    refused(force(&api, "one", &wanted).await, 409)?;
    wanted["metadata"]["resourceVersion"] = json!(new.resource_version());
    same(
        &data(&force(&api, "one", &wanted).await?),
        &json!({"a": "3"}),
    )?;
    // Not a conflict: the server finds a change of a field that nobody may change.
    wanted["metadata"] = json!({"name": "read", "uid": "another"});
    refused(force(&api, "one", &wanted).await, 422)
}

async fn a_delete_meets_only_the_one_that_was_meant(place: &Place) -> Checked {
    let api = place.maps();
    let old = apply(&api, "one", &map("meant", &json!({"a": "1"}))).await?;
    let new = apply(&api, "one", &map("meant", &json!({"a": "2"}))).await?;
    let only = |uid: Option<String>, resource_version: Option<String>| {
        DeleteParams::background().preconditions(Preconditions {
            uid,
            resource_version,
        })
    };
    refused(
        api.delete("meant", &only(Some("another".into()), None))
            .await,
        409,
    )?;
    refused(
        api.delete("meant", &only(old.uid(), old.resource_version()))
            .await,
        409,
    )?;
    api.delete("meant", &only(new.uid(), new.resource_version()))
        .await?;
    refused(api.delete("meant", &DeleteParams::default()).await, 404)?;
    same(&api.get_opt("meant").await?.is_none(), &true)
}

/// By the operator's own hand: how a client words an eviction is part of it.
async fn an_eviction_meets_only_the_pod_that_was_seen(place: &Place) -> Checked {
    let api: Api<Pod> = Api::namespaced(place.client.clone(), &place.namespace);
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "evicted", "labels": {"a": "1"}},
        "spec": {
            "nodeSelector": {"nobody": "has-it"}, "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "none", "image": "none"}],
        },
    }))?;
    let old = api.create(&PostParams::default(), &pod).await?;
    let change = json!({"metadata": {"labels": {"a": "2"}}});
    api.patch("evicted", &PatchParams::default(), &Patch::Merge(&change))
        .await?;
    let writer = Writer::new(place.client.clone(), &place.namespace, Metrics::default());
    let class = |result: Result<(), Error>| result.err().map(|error| error.class());
    same(&class(writer.evict(&old).await), &Some(Class::Conflict))?;
    let mut other = api.get("evicted").await?;
    other.metadata.uid = Some("another".to_owned());
    same(&class(writer.evict(&other).await), &Some(Class::Conflict))?;
    // The scheduler may say meanwhile that it has no place: then it is another again.
    for _ in 0..5 {
        let seen = api.get("evicted").await?;
        match class(writer.evict(&seen).await) {
            None => break,
            Some(class) => same(&class, &Class::Conflict)?,
        }
    }
    let left = api.get_opt("evicted").await?;
    same(
        &left.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()),
        &true,
    )
}

/// By the operator's own client: a round that waited for the budget would wait for what it has yet to write itself.
async fn an_eviction_that_a_budget_holds_is_refused_at_once(place: &Place) -> Checked {
    let api: Api<Pod> = Api::namespaced(place.client.clone(), &place.namespace);
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "held", "labels": {"held": "yes"}},
        "spec": {
            "schedulerName": "nobody", "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "none", "image": "none"}],
        },
    }))?;
    api.create(&PostParams::default(), &pod).await?;
    // Budgets hold only what serves.
    let serves = json!({
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    let seen = api
        .patch_status("held", &PatchParams::default(), &Patch::Merge(&serves))
        .await?;
    let budget: PodDisruptionBudget = serde_json::from_value(json!({
        "metadata": {"name": "held"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"held": "yes"}}},
    }))?;
    place
        .budgets()
        .create(&PostParams::default(), &budget)
        .await?;
    let writer = Writer::new(place.client.clone(), &place.namespace, Metrics::default());
    let refusal = writer.evict(&seen).await.err();
    api.delete("held", &DeleteParams::default()).await?;
    same(
        &refusal.map(|error| error.class()),
        &Some(Class::Disruption),
    )
}

async fn what_is_there_is_not_created_again(place: &Place) -> Checked {
    let api = place.maps();
    let object: ConfigMap = serde_json::from_value(map("made", &json!({"a": "1"})))?;
    let made = api.create(&PostParams::default(), &object).await?;
    refused(api.create(&PostParams::default(), &object).await, 409)?;
    let there = api.get("made").await?;
    same(&there.resource_version(), &made.resource_version())?;
    api.delete("made", &DeleteParams::default()).await?;
    let again = api.create(&PostParams::default(), &object).await?;
    same(&(again.uid() == made.uid()), &false)
}

async fn an_apply_with_a_uid_creates_nothing(place: &Place) -> Checked {
    let api = place.maps();
    let mut wanted = map("unborn", &json!({"a": "1"}));
    wanted["metadata"]["uid"] = json!("one-that-was");
    refused(force(&api, "one", &wanted).await, 409)?;
    same(&api.get_opt("unborn").await?.is_none(), &true)
}

async fn a_finalizer_holds_a_delete(place: &Place) -> Checked {
    let api = place.maps();
    let mut wanted = map("held", &json!({"a": "1"}));
    wanted["metadata"]["finalizers"] = json!(["example.com/held"]);
    apply(&api, "one", &wanted).await?;
    api.delete("held", &DeleteParams::default()).await?;
    let there = api.get("held").await?;
    same(&there.meta().deletion_timestamp.is_some(), &true)?;
    let free = json!({"metadata": {"finalizers": []}});
    api.patch("held", &PatchParams::default(), &Patch::Merge(&free))
        .await?;
    same(&api.get_opt("held").await?.is_none(), &true)
}

async fn generations_count_specs(place: &Place) -> Checked {
    let api = place.budgets();
    let params = PatchParams::apply("one").force();
    let budget = |least: i32, label: &str| {
        json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "counted", "labels": {"a": label}},
            "spec": {"minAvailable": least, "selector": {"matchLabels": {"nobody": "has-it"}}},
        })
    };
    let mut generations = Vec::new();
    for (least, label) in [(1, "1"), (1, "2"), (2, "2")] {
        let wanted = budget(least, label);
        let made = api
            .patch("counted", &params, &Patch::Apply(&wanted))
            .await?;
        generations.push(made.metadata.generation);
    }
    same(&generations, &vec![Some(1), Some(1), Some(2)])?;
    let mut status = budget(9, "9");
    status["status"] = json!({
        "currentHealthy": 0, "desiredHealthy": 2, "disruptionsAllowed": 0, "expectedPods": 0, "observedGeneration": 2,
    });
    let params = PatchParams::apply("status").force();
    let told = api
        .patch_status("counted", &params, &Patch::Apply(&status))
        .await?;
    let least = told.spec.and_then(|spec| spec.min_available);
    same(&told.metadata.generation, &Some(2))?;
    same(&json!(least), &json!(2))
}

/// The next events of a watch: what happened, to whom.
async fn events(
    place: &Place,
    params: &WatchParams,
    from: &str,
    count: usize,
) -> Result<Vec<String>, Failure> {
    let stream = place.maps().watch(params, from).await?;
    let told = stream.try_filter_map(|event| {
        let line = match event {
            WatchEvent::Added(object) => Some(format!("added {}", object.name_any())),
            WatchEvent::Modified(object) => Some(format!("modified {}", object.name_any())),
            WatchEvent::Deleted(object) => Some(format!("deleted {}", object.name_any())),
            WatchEvent::Error(status) => Some(format!("error {}", status.code)),
            WatchEvent::Bookmark(_) => None,
        };
        std::future::ready(Ok(line))
    });
    let told = Box::pin(told).take(count).try_collect();
    Ok(tokio::time::timeout(HEARD_WITHIN, told).await??)
}

fn labelled(name: &str, label: &str, data: &Value) -> Value {
    let mut value = map(name, data);
    value["metadata"]["labels"] = json!({"watched": label});
    value
}

async fn a_watch_is_resumed_where_it_ended(place: &Place) -> Checked {
    let api = place.maps();
    let params = WatchParams::default().labels("watched=resumed");
    let listed = api
        .list(&ListParams::default().labels("watched=resumed"))
        .await?;
    same(&listed.items.len(), &0)?;
    let from = listed.metadata.resource_version.unwrap_or_default();
    let first = apply(
        &api,
        "one",
        &labelled("told", "resumed", &json!({"a": "1"})),
    )
    .await?;
    apply(
        &api,
        "one",
        &labelled("told", "resumed", &json!({"a": "2"})),
    )
    .await?;
    api.delete("told", &DeleteParams::default()).await?;
    let all = ["added told", "modified told", "deleted told"].map(str::to_owned);
    same(&events(place, &params, &from, 3).await?, &all.to_vec())?;
    let from = first.resource_version().unwrap_or_default();
    same(&events(place, &params, &from, 2).await?, &all[1..].to_vec())
}

async fn a_watch_with_labels_tells_who_leaves(place: &Place) -> Checked {
    let api = place.maps();
    let params = WatchParams::default().labels("watched=leaving");
    let first = apply(
        &api,
        "one",
        &labelled("leaver", "leaving", &json!({"a": "1"})),
    )
    .await?;
    apply(
        &api,
        "one",
        &labelled("leaver", "elsewhere", &json!({"a": "1"})),
    )
    .await?;
    apply(
        &api,
        "one",
        &labelled("leaver", "leaving", &json!({"a": "1"})),
    )
    .await?;
    let from = first.resource_version().unwrap_or_default();
    let told = ["deleted leaver", "added leaver"].map(str::to_owned);
    same(&events(place, &params, &from, 2).await?, &told.to_vec())
}

/// By an event of the watch or as the answer: who watches takes either for a reason to list anew. Apart from [`all`], for a server that has
/// forgotten its beginning: a real one forgets when it likes (a fresh one on kind told all from version 1 on).
///
/// # Errors
/// The server answers otherwise.
pub async fn a_watch_from_too_long_ago_is_refused(place: &Place) -> Checked {
    match events(place, &WatchParams::default(), "1", 1).await {
        Ok(told) => same(&told, &vec!["error 410".to_owned()]),
        Err(error) => match error.downcast_ref::<kube::Error>() {
            Some(kube::Error::Api(status)) if status.code == 410 => Ok(()),
            _ => Err(error),
        },
    }
}
