//! Finds the addresses, the cluster ID and the CAs of each peer region in files.
//!
//! A `clusterRef` names the directory next to this cluster's. A `secretName` names a file in the
//! cluster's own directory. There is no load balancer, so a peer has one address per node.

use k8s_openapi::api::core::v1::Secret;
use kv_crd::KvCluster;
use kv_operator_core::error_chain::chain;
use kv_operator_core::model::regions::{ClusterName, PeerSource, Regions, ResolvedPeers};
use kv_operator_core::platform::trust_secret::Export;
use kv_proto::admin::RegionPeer;

use super::dir::{Dir, read_file, read_json};
use super::{Error, identity, node_config, tls};

/// The maximum number of addresses that the nodes accept for one peer.
const ENDPOINTS_MAX: usize = 16;

/// Looks up all peers of the cluster `own`, whose directory is `dir`.
pub(super) fn resolve(dir: &Dir, own: &ClusterName, regions: &Regions) -> ResolvedPeers {
    let peers = regions.peers.iter().map(|(region, source)| {
        let lookup = match source {
            PeerSource::Cluster(other) => {
                let consents = |object: &KvCluster| regions.is_named_by(own, region, object);
                match dir.sibling(&other.name).map(|it| (object(&it), it)) {
                    Some((Err(error), _)) => Err(chain(&error)),
                    Some((Ok(Some(object)), sibling)) if consents(&object) => {
                        referenced(&sibling, region, &other.name)
                    }
                    _ => Err(regions.not_named_by(own, region, other)),
                }
            }
            PeerSource::Exported {
                endpoint,
                secret_name,
            } => exported(dir, region, secret_name)
                .map(|export| export.into_peer(vec![endpoint.clone()])),
        };
        (region.clone(), lookup)
    });
    peers.collect()
}

/// Returns the public identity of the cluster in `dir`, or `None` if it has none yet.
///
/// # Errors
/// Fails if a file is unreadable or corrupt.
pub fn export(dir: &Dir, region: &str) -> Result<Option<Export>, Error> {
    let identity = identity::read(&dir.identity())?;
    let found = identity.zip(read_file(&tls::ca_path(dir))?);
    Ok(found.map(|(identity, ca_bundle)| Export {
        region: region.to_owned(),
        cluster_id: identity.cluster_id,
        ca_bundle,
    }))
}

fn object(dir: &Dir) -> Result<Option<KvCluster>, Error> {
    read_json(&dir.status())
}

fn referenced(dir: &Dir, region: &str, name: &str) -> Result<RegionPeer, String> {
    let read = || {
        let mut endpoints = Vec::new();
        for node in dir.node_dirs()? {
            let config = node_config::read(&node.config())?;
            endpoints.extend(config.and_then(|config| config.listen.regions));
        }
        endpoints.truncate(ENDPOINTS_MAX);
        let export = export(dir, region)?.filter(|_| !endpoints.is_empty());
        Ok::<_, Error>(export.map(|export| export.into_peer(endpoints)))
    };
    let peer = read().map_err(|error| chain(&error))?;
    peer.ok_or_else(|| format!("no node of KvCluster {name} listens for regions yet"))
}

fn exported(dir: &Dir, region: &str, name: &str) -> Result<Export, String> {
    let path = dir.secret(name);
    let export = match read_file(&path).map_err(|error| chain(&error))? {
        Some(text) => match serde_yaml::from_str::<Secret>(&text) {
            Ok(secret) => Export::from_secret(&secret, region).map_err(|why| why.to_string()),
            Err(_) => Err("is not the manifest of a Secret".to_owned()),
        },
        None => Err("does not exist".to_owned()),
    };
    export.map_err(|why| {
        format!(
            "{} {why}; write the output of `kv-operator local regions export` in region {region} \
             to that file",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_peer_is_not_taken_for_a_missing_one() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        std::fs::write(dir.status(), "{").expect("written");
        assert!(matches!(object(&dir), Err(Error::Corrupt { .. })));
    }
}
