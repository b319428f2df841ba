//! Reads the `KvCache` documents of a manifest, and adds their proxies to a cluster's status.

use std::path::Path;

use kube::ResourceExt;
use kv_crd::cache::KvCache;
use kv_crd::condition::Reason;
use kv_crd::manifest::{self, ManifestError};
use kv_crd::{KvCluster, KvClusterStatus};
use kv_local::dir::Dir;
use kv_local::proxies;

use super::{Error, documents};
use crate::commands;

/// Returns the caches of one cluster of the manifest.
///
/// # Errors
/// Fails if a cache is invalid, names no cluster of the manifest, or has a name that is taken.
pub fn declared(file: &Path, text: &str, cluster: &KvCluster) -> Result<Vec<KvCache>, Error> {
    let invalid = |errors| {
        let file = file.to_owned();
        Error::from(commands::Error::InvalidManifest { file, errors })
    };
    let clusters = documents::cluster_names(text);
    let mut caches: Vec<KvCache> = Vec::new();
    for document in documents::caches(text) {
        let cache = manifest::parse_cache(&document).map_err(invalid)?;
        let (name, named) = (cache.name_any(), &cache.spec.cluster_name);
        let is_taken = clusters.contains(&name) || caches.iter().any(|it| it.name_any() == name);
        let (path, message) = if !clusters.contains(named) {
            let message = format!("must name a KvCluster of this manifest, got {named}");
            ("spec.clusterName", message)
        } else if is_taken {
            let message = format!("a cluster or another cache is named {name}; rename one");
            ("metadata.name", message)
        } else {
            caches.push(cache);
            continue;
        };
        let error = ManifestError::at(&document, path, message, Reason::InvalidSpec);
        return Err(invalid(vec![error]));
    }
    caches.retain(|cache| cache.spec.cluster_name == cluster.name_any());
    Ok(caches)
}

/// Lists the running proxies among the endpoints of their cluster.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn add_endpoints(
    dir: &Dir,
    cluster: &KvCluster,
    status: &mut KvClusterStatus,
) -> Result<(), Error> {
    let scheme = if cluster.spec.client_tls.is_some() {
        "https"
    } else {
        "http"
    };
    status
        .endpoints
        .retain(|endpoint| !endpoint.name.starts_with("cache"));
    status.endpoints.extend(proxies::endpoints(dir, scheme)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_example_and_reports_mistakes_with_their_lines() {
        let example = include_str!("../../../../examples/cache.yaml");
        let read = |text: &str| {
            let cluster = manifest::parse(&documents::split(text)[0], None).expect("valid");
            let caches = declared(Path::new("file"), text, &cluster);
            caches
                .map(|caches| caches.len())
                .map_err(|error| error.to_string())
        };
        assert_eq!((documents::split(example).len(), read(example)), (1, Ok(1)));
        for (old, new, expected) in [
            (
                "clusterName: rides",
                "clusterName: ride",
                "must name a KvCluster",
            ),
            ("name: rides-cache", "name: rides", "is named rides"),
            ("memory: 256Mi", "memory: 256", "spec.memory"),
        ] {
            let error = read(&example.replace(old, new)).expect_err("invalid");
            assert!(
                error.starts_with("file:") && error.contains(expected),
                "{error}"
            );
        }
    }
}
