//! Reads the size and the resize state of a `PersistentVolumeClaim`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::names;
use crate::model::volume::{Claim, bytes};

/// Returns the requested and the provisioned size of a volume.
pub fn claim(volume: &PersistentVolumeClaim) -> Claim {
    let (spec, status) = (volume.spec.as_ref(), volume.status.as_ref());
    let request = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let capacity = status.and_then(|status| status.capacity.as_ref());
    Claim {
        request: storage(request),
        capacity: storage(capacity),
    }
}

fn storage(quantities: Option<&BTreeMap<String, Quantity>>) -> u64 {
    let size = quantities.and_then(|all| all.get("storage"));
    size.map_or(0, |size| bytes(&size.0))
}

/// What a pod is to be told of its volume: the kubelet grows a file system when it next looks at the pod, which is at once when that
/// changes and else within a minute or two.
#[must_use]
pub fn news(volume: &PersistentVolumeClaim, pod: &Pod) -> Option<String> {
    let conditions = volume.status.as_ref()?.conditions.as_ref()?;
    let waits = |name: &str| {
        conditions
            .iter()
            .any(|condition| condition.type_ == name && condition.status == "True")
    };
    if pod.metadata.deletion_timestamp.is_some() || !waits("FileSystemResizePending") {
        return None;
    }
    let size = claim(volume).request.to_string();
    let is_told = names::annotation(&pod.metadata, names::VOLUME_BYTES) == Some(&size);
    (!is_told).then_some(size)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const GIBIBYTE: u64 = 1 << 30;

    #[test]
    fn a_pod_is_told_once_that_its_file_system_may_grow() {
        let volume = |conditions| -> PersistentVolumeClaim {
            serde_json::from_value(json!({
                "metadata": {"name": "data-rides-1"}, "spec": {"resources": {"requests": {"storage": "2Gi"}}},
                "status": {"capacity": {"storage": "1Gi"}, "conditions": conditions}
            }))
            .expect("a claim")
        };
        let pod = |told: Option<&str>| -> Pod {
            let annotations = told.map(|told| json!({names::VOLUME_BYTES: told}));
            serde_json::from_value(json!({"metadata": {"annotations": annotations}}))
                .expect("a pod")
        };
        let pending = volume(json!([{"type": "FileSystemResizePending", "status": "True"}]));
        let size = (2 * GIBIBYTE).to_string();
        assert_eq!(claim(&pending).capacity, GIBIBYTE);
        assert_eq!(news(&pending, &pod(None)), Some(size.clone()));
        assert_eq!(news(&pending, &pod(Some("1"))), Some(size.clone()));
        assert_eq!(news(&pending, &pod(Some(&size))), None);
        assert_eq!(news(&volume(json!([])), &pod(None)), None);
    }
}
