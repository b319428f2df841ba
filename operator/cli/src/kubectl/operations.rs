//! Stores operation requests in an annotation of the `KvCluster`. Commands write it, and the
//! operator only reads it. Each write also removes completed requests.

use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use kv_crd::KvCluster;
use kv_operator_core::model::operations::OperationRequests;
use kv_operator_core::platform::kubernetes::names;
use serde_json::{Value, json};

use super::Error;
use super::select::{self, RESOURCE};
use super::server::Server;
use crate::commands::operation::PreparedOperation;

/// The field manager of the annotation.
const MANAGER: &str = "kubectl-ringkv";
/// The maximum number of attempts after conflicts. The operator writes the status at most once per
/// second.
const ATTEMPTS_MAX: usize = 10;

/// Returns the active operation requests.
pub fn read(object: &KvCluster) -> Result<OperationRequests, Error> {
    let Some(text) = names::annotation(&object.metadata, names::OPERATIONS) else {
        return Ok(OperationRequests::default());
    };
    serde_json::from_str(text).map_err(|source| Error::OperationRequests {
        annotation: names::OPERATIONS,
        name: object.name_any(),
        source,
    })
}

/// Adds an operation to the active requests, preserving concurrent updates.
pub async fn write(
    server: &Server,
    object: KvCluster,
    prepared: &PreparedOperation,
) -> Result<(), Error> {
    let api = server.api::<KvCluster>();
    let (name, uid) = (object.name_any(), object.metadata.uid.clone());
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let mut object = object;
    for _ in 0..ATTEMPTS_MAX {
        let Some(patch) = patch(&object, |operations| prepared.apply(operations))? else {
            return Ok(());
        };
        let patch = Patch::Merge(&patch);
        let request = api.patch_metadata(&name, &params, &patch);
        match server.call("patch", RESOURCE, request).await {
            Err(Error::Api { source, .. }) if is_conflict(&source) => {}
            result => return result.map(|_| ()),
        }
        object = select::find(server, Some(&name)).await?;
        if object.metadata.uid != uid {
            break;
        }
    }
    Err(Error::Conflict {
        name,
        attempts: ATTEMPTS_MAX,
    })
}

/// Returns a merge patch that applies `change` to this version of the object, or `None` if nothing
/// changes.
fn patch(
    object: &KvCluster,
    change: impl FnOnce(&mut OperationRequests),
) -> Result<Option<Value>, Error> {
    let before = read(object)?;
    let mut operations = before.clone();
    change(&mut operations);
    if operations == before {
        return Ok(None);
    }
    let text = if operations == OperationRequests::default() {
        Value::Null
    } else {
        Value::from(serde_json::to_string(&operations).map_err(Error::Json)?)
    };
    // The API server rejects the patch if the object has changed since this version.
    let version = object.metadata.resource_version.as_ref();
    Ok(Some(json!({
        "metadata": {"resourceVersion": version, "annotations": {names::OPERATIONS: text}}
    })))
}

fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}

#[cfg(test)]
mod tests {
    use kv_crd::KvClusterSpec;

    use super::*;

    fn cluster(operations: Option<&str>) -> KvCluster {
        let mut object = KvCluster::new("rides", KvClusterSpec::default());
        object.metadata.resource_version = Some("7".into());
        if let Some(text) = operations {
            let annotations = object.annotations_mut();
            annotations.insert(names::OPERATIONS.into(), text.into());
        }
        object
    }

    #[test]
    fn patch_merges_requests_at_the_observed_version() {
        let object = cluster(Some(r#"{"restart": {"1": 4}}"#));
        let sent = patch(&object, |operations| _ = operations.drain.insert(2));
        let sent = sent.expect("readable").expect("a change");
        assert_eq!(sent["metadata"]["resourceVersion"], "7");
        let text = sent["metadata"]["annotations"][names::OPERATIONS].as_str();
        let operations: OperationRequests =
            serde_json::from_str(text.expect("a text")).expect("valid JSON");
        let expected = OperationRequests {
            restart: [(1, 4)].into(),
            drain: [2].into(),
            ..OperationRequests::default()
        };
        assert_eq!(operations, expected);
    }

    #[test]
    fn skips_no_ops_and_removes_an_empty_annotation() {
        let object = cluster(Some(r#"{"drain": [2]}"#));
        let same = patch(&object, |operations| _ = operations.drain.insert(2));
        assert_eq!(same.expect("readable"), None);
        let none = patch(&object, |operations| _ = operations.drain.remove(&2));
        let none = none.expect("readable").expect("a change");
        let annotations = &none["metadata"]["annotations"];
        assert!(annotations.as_object().is_some_and(|all| all.len() == 1));
        assert!(annotations[names::OPERATIONS].is_null());
        assert_eq!(patch(&cluster(None), |_| ()).expect("readable"), None);
    }

    #[test]
    fn never_overwrites_a_malformed_annotation() {
        for text in ["{", r#"{"rotate": true}"#] {
            let result = patch(&cluster(Some(text)), |operations| {
                _ = operations.drain.insert(2)
            });
            let error = result.expect_err("unreadable");
            assert!(
                error.to_string().contains("ringkv.dev/operations"),
                "{error}"
            );
            assert_eq!(error.exit(), kv_operator_core::exit::Exit::DataError);
        }
    }
}
