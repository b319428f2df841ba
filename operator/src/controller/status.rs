//! The status of a `KvCluster` or a `KvTable`, as it was written last: whether it still stands there, and how it is written.
//!
//! It is applied. An apply is refused as a whole for one field that an older definition does not have: then the status is merged, and written but for that
//! field. Nor does an apply take away what somebody else has written besides: that is told by its answer, and merged away.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{Patch, PatchParams};
use kube::core::object::HasStatus;
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::crd::{KvClusterStatus, KvTableStatus};
use crate::metrics::Metrics;
use crate::mutants::{Mutant, active};
use crate::platform::kubernetes::api::{SENT_KEPT, call};
use crate::platform::kubernetes::{Error, names};

/// The longest pause before a status is put right that somebody else writes again and again.
const CORRECTION_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// What an API server says of a field that is applied and that its definition does not have.
const UNDECLARED: &str = "field not declared in schema";

/// What is said of an object.
pub trait Status: Clone + PartialEq + Serialize {
    /// The kind of the object.
    const KIND: &'static str;

    /// Its conditions.
    fn conditions(&mut self) -> &mut Vec<Condition>;
}

impl Status for KvClusterStatus {
    const KIND: &'static str = "KvCluster";

    fn conditions(&mut self) -> &mut Vec<Condition> {
        &mut self.conditions
    }
}

impl Status for KvTableStatus {
    const KIND: &'static str = "KvTable";

    fn conditions(&mut self) -> &mut Vec<Condition> {
        &mut self.conditions
    }
}

/// What was written of one object.
#[derive(Debug, Default)]
pub struct StatusWriter<S> {
    last: Option<(Instant, S)>,
    correction: Option<Correction>,
    /// A write failed, or only its answer was lost: what the API server has is not known.
    is_unsure: bool,
}

/// That a status was put right which somebody else had written.
#[derive(Debug)]
struct Correction {
    /// The version of the object that showed it.
    version: Option<String>,
    at: Instant,
    /// How long it is until the next time.
    interval: Duration,
}

impl Correction {
    /// The pause doubles while it keeps coming back: another operator may look after the object too.
    fn again(before: Option<&Self>, version: Option<String>) -> Self {
        let again = before.filter(|before| before.at.elapsed() < 4 * before.interval);
        Self {
            version,
            at: Instant::now(),
            interval: again.map_or(SENT_KEPT, |before| {
                (2 * before.interval).min(CORRECTION_INTERVAL_MAX)
            }),
        }
    }
}

impl<S: Status> StatusWriter<S> {
    /// As it was written last.
    pub fn get(&self) -> Option<&S> {
        self.last.as_ref().map(|(_, status)| status)
    }

    /// Whether it was written less than so long ago, for certain.
    pub fn is_younger_than(&self, age: Duration) -> bool {
        let last = self.last.as_ref().filter(|_| !self.is_unsure);
        last.is_some_and(|(at, _)| at.elapsed() < age)
    }

    /// Whether the status is somebody else's: what the watch shows is not what was written, and that is long ago. It counts once a version: what
    /// the API server makes of a status differs for good where its definition is an older one, which leaves out what it does not have.
    fn was_overwritten<K: Resource + HasStatus<Status = S>>(&self, object: &K) -> bool {
        let Some((at, written)) = &self.last else {
            return false;
        };
        let is_same =
            |shown: &S| shown == written || without_times(shown) == without_times(written);
        let is_due = |last: &Correction| {
            last.version != object.resource_version() && last.at.elapsed() >= last.interval
        };
        at.elapsed() >= SENT_KEPT
            && self.correction.as_ref().is_none_or(is_due)
            && !object.status().is_some_and(is_same)
    }

    /// Has an object's status be this, if it may be another.
    ///
    /// # Errors
    /// What the API server says.
    pub async fn write<K>(
        &mut self,
        client: &Client,
        metrics: &Metrics,
        object: &K,
        status: &S,
    ) -> Result<(), Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + HasStatus<Status = S>
            + DeserializeOwned,
    {
        let was_overwritten = self.was_overwritten(object);
        let is_doubtful =
            self.is_unsure || was_overwritten || active(Mutant::WritesUnchangedStatus);
        if is_doubtful || self.get().or(object.status()) != Some(status) {
            self.is_unsure = true;
            put((client, metrics), object, status).await?;
            self.is_unsure = false;
            if was_overwritten {
                let version = object.resource_version();
                self.correction = Some(Correction::again(self.correction.as_ref(), version));
            }
            metrics.status_written();
        } else if self.last.is_some() {
            return Ok(());
        }
        self.last = Some((Instant::now(), status.clone()));
        Ok(())
    }
}

/// What a status says, whenever its conditions turned: another operator has seen that at another moment.
fn without_times<S: Status>(status: &S) -> S {
    let mut status = status.clone();
    let conditions = status.conditions();
    for condition in conditions.iter_mut() {
        condition.last_transition_time = Time(Timestamp::UNIX_EPOCH);
    }
    conditions.sort_by(|one, other| one.type_.cmp(&other.type_));
    status
}

/// Has an object's status be just this, but for what its definition does not have.
async fn put<K>(access: (&Client, &Metrics), object: &K, status: &K::Status) -> Result<(), Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + HasStatus + DeserializeOwned,
    K::Status: Status,
{
    let desired = json!(status);
    let stored = match apply(access, object, &desired).await {
        Err(Error::Api { source, .. }) if is_undeclared(&source) => {
            merge(access, object, &desired).await
        }
        result => result,
    };
    if let Some(left) = left_over(&json!(stored?.status()), &desired) {
        merge(access, object, &left).await?;
    }
    Ok(())
}

fn is_undeclared(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.message.contains(UNDECLARED))
}

/// What takes away, merged, what is there and not wanted. Lists take each other's place as a whole, but for conditions: an apply leaves those of other types.
fn left_over(stored: &Value, desired: &Value) -> Option<Value> {
    let (stored, desired) = (stored.as_object()?, desired.as_object()?);
    let left = stored.iter().filter_map(|(name, stored)| {
        let left = match desired.get(name) {
            Some(desired) if name == "conditions" && has_other_types(stored, desired) => {
                desired.clone()
            }
            Some(desired) => left_over(stored, desired)?,
            None => Value::Null,
        };
        Some((name.clone(), left))
    });
    let left: Map<String, Value> = left.collect();
    (!left.is_empty()).then_some(Value::Object(left))
}

/// Whether there are conditions of types that are not wanted.
fn has_other_types(stored: &Value, desired: &Value) -> bool {
    let (stored, desired) = (stored.as_array(), desired.as_array());
    let mut stored = stored.into_iter().flatten();
    stored.any(|one| {
        let mut desired = desired.into_iter().flatten();
        desired.all(|desired| desired["type"] != one["type"])
    })
}

async fn apply<K>(access: (&Client, &Metrics), object: &K, status: &Value) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + HasStatus + DeserializeOwned,
    K::Status: Status,
{
    // The uid: one of the same name that came meanwhile is another.
    let patch = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {"name": object.name_any(), "uid": object.uid()},
        "status": status,
    });
    let params = PatchParams::apply(names::STATUS_MANAGER).force();
    send(access, "apply", object, &params, &Patch::Apply(patch)).await
}

async fn merge<K>(access: (&Client, &Metrics), object: &K, status: &Value) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + HasStatus + DeserializeOwned,
    K::Status: Status,
{
    let patch = json!({"metadata": {"uid": object.uid()}, "status": status});
    let params = PatchParams {
        field_manager: Some(names::STATUS_MANAGER.to_owned()),
        ..PatchParams::default()
    };
    send(access, "merge", object, &params, &Patch::Merge(patch)).await
}

async fn send<K>(
    (client, metrics): (&Client, &Metrics),
    verb: &'static str,
    object: &K,
    params: &PatchParams,
    patch: &Patch<Value>,
) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + HasStatus + DeserializeOwned,
    K::Status: Status,
{
    let namespace = object.namespace().unwrap_or_default();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let name = object.name_any();
    let request = api.patch_status(&name, params, patch);
    call(metrics, verb, K::Status::KIND, &name, request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_over_is_taken_away_and_nothing_else() {
        let stored = json!({
            "plan": {"step": "scaling", "waitingFor": "room"}, "upgrade": {"version": 2}, "nodes": [{"id": 1, "pid": 7}],
        });
        let desired = json!({"plan": {"step": "rebalancing"}, "nodes": [{"id": 1}], "zones": 1});
        let expected = json!({"plan": {"waitingFor": null}, "upgrade": null});
        assert_eq!(left_over(&stored, &desired), Some(expected));
        assert_eq!(left_over(&desired, &desired), None);
        let conditions = |types: &[&str]| {
            let all = types.iter().map(|type_| json!({"type": type_}));
            json!({"conditions": all.collect::<Vec<Value>>()})
        };
        let desired = conditions(&["Ready", "Degraded"]);
        let added = conditions(&["Degraded", "Ready", "Odd"]);
        assert_eq!(left_over(&added, &desired), Some(desired.clone()));
        assert_eq!(
            left_over(&conditions(&["Degraded", "Ready"]), &desired),
            None
        );
    }
}
