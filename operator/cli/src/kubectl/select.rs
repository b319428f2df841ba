//! Selects the `KvCluster` on which a command works.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Resource, ResourceExt};
use kv_crd::KvCluster;
use serde::de::DeserializeOwned;

use super::Error;
use super::server::Server;

/// The resource name, as it appears in RBAC rules.
pub const RESOURCE: &str = "kvclusters.ringkv.dev";

/// Returns the name given as an argument, as an option or in the manifest, if any. Fails if these
/// sources disagree. `kind` is "clusters" or "namespaces".
pub fn unique_name<'a>(
    kind: &'static str,
    sources: impl IntoIterator<Item = Option<&'a str>>,
) -> Result<Option<&'a str>, Error> {
    let mut names = sources.into_iter().flatten();
    let Some(one) = names.next() else {
        return Ok(None);
    };
    match names.find(|&other| other != one) {
        Some(other) => Err(Error::ConflictingNames {
            kind,
            one: one.to_owned(),
            other: other.to_owned(),
        }),
        None => Ok(Some(one)),
    }
}

/// Fetches the named cluster, or the only cluster in the namespace.
pub async fn find(server: &Server, name: Option<&str>) -> Result<KvCluster, Error> {
    find_as(server, name).await
}

/// Like [`find`], but returns only the name. This also works if the spec cannot be parsed.
pub async fn find_name(server: &Server, name: Option<&str>) -> Result<String, Error> {
    let found = find_as::<PartialObjectMeta<KvCluster>>(server, name).await?;
    Ok(found.name_any())
}

async fn find_as<K>(server: &Server, name: Option<&str>) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    K: Clone + Debug + DeserializeOwned,
{
    let api = server.api::<K>();
    let Some(name) = name else {
        return only(list(server).await?, &server.namespace);
    };
    let request = api.get_opt(name);
    let found = server.call("get", RESOURCE, request).await?;
    if let Some(object) = found {
        return Ok(object);
    }
    // The user may be allowed to get clusters but not to list them. The error then suggests none.
    let available = match list::<K>(server).await {
        Ok(all) => all.iter().map(ResourceExt::name_any).collect(),
        Err(Error::Forbidden { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    Err(Error::NoCluster {
        name: name.to_owned(),
        namespace: server.namespace.clone(),
        available,
    })
}

async fn list<K>(server: &Server) -> Result<Vec<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    K: Clone + Debug + DeserializeOwned,
{
    let api = server.api::<K>();
    let params = ListParams::default();
    match server.call("list", RESOURCE, api.list(&params)).await {
        Ok(list) => Ok(list.items),
        // An empty list is not an error, so 404 means that the CRD is not installed.
        Err(Error::Api { source, .. }) if is_not_found(&source) => Err(Error::NotInstalled),
        Err(error) => Err(error),
    }
}

fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

/// Returns the only cluster in `all`, or fails if there is not exactly one.
fn only<K: Resource>(mut all: Vec<K>, namespace: &str) -> Result<K, Error> {
    if all.len() > 1 {
        return Err(Error::Ambiguous {
            namespace: namespace.to_owned(),
            available: all.iter().map(ResourceExt::name_any).collect(),
        });
    }
    all.pop().ok_or_else(|| Error::NoClusters {
        namespace: namespace.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use kv_crd::KvClusterSpec;

    use super::*;

    fn clusters(names: &[&str]) -> Vec<KvCluster> {
        let make = |name: &&str| KvCluster::new(name, KvClusterSpec::default());
        names.iter().map(make).collect()
    }

    #[test]
    fn selects_the_only_cluster_or_lists_all() {
        let found = only(clusters(&["rides"]), "there").expect("the only one");
        assert_eq!(found.name_any(), "rides");
        let none = only(clusters(&[]), "there").expect_err("no clusters");
        assert!(
            none.to_string().contains("no KvCluster in namespace there"),
            "{none}"
        );
        let several = only(clusters(&["rides", "trips"]), "there").expect_err("ambiguous");
        assert_eq!(
            several.to_string(),
            "namespace there has several KvClusters: rides, trips; select one with --cluster"
        );
        assert_eq!(several.exit(), kv_operator_core::exit::Exit::Usage);
    }

    #[test]
    fn rejects_conflicting_names() {
        let name = |sources: [Option<&'static str>; 3]| unique_name("clusters", sources);
        assert_eq!(name([None, None, None]).expect("none"), None);
        assert_eq!(name([None, Some("a"), None]).expect("one"), Some("a"));
        assert_eq!(name([Some("a"), None, Some("a")]).expect("one"), Some("a"));
        let two = name([Some("a"), None, Some("b")]).expect_err("two");
        assert_eq!(
            two.to_string(),
            "two different clusters were given, a and b; specify only one"
        );
    }
}
