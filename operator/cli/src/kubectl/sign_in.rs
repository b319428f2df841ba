//! `kubectl ringkv sign-in-patch`: prints the strategic merge patch that gives a container the
//! token and the environment with which an AWS SDK signs in.

use kv_crd::KvCluster;
use kv_crd::access::KvAccessKey;
use kv_operator_core::platform::access::endpoint_settings;
use serde_json::json;

use super::server::Server;
use super::{Error, Options};

const VOLUME: &str = "ringkv-token";
const MOUNT_PATH: &str = "/var/run/secrets/ringkv.dev";

/// The arguments of the command.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Name of a KvAccessKey with serviceAccounts.
    key: String,
    /// Name of the container that uses the cluster.
    #[arg(long, value_name = "NAME")]
    container: String,
    /// ConfigMap in the workload's namespace whose entry ca.crt has the CA of the endpoint.
    #[arg(long, value_name = "NAME")]
    ca_config_map: Option<String>,
}

/// Returns the patch in JSON.
pub async fn patch(options: &Options, arguments: Arguments) -> Result<String, Error> {
    let (server, name) = (Server::find(options)?, &arguments.key);
    let unusable = |why| Error::NoRole {
        name: name.clone(),
        why,
    };
    let (keys, clusters) = (server.api::<KvAccessKey>(), server.api::<KvCluster>());
    let key = server
        .call("get", "kvaccesskeys", keys.get_opt(name))
        .await?;
    let key = key.ok_or_else(|| unusable("does not exist; pass its cluster's --namespace"))?;
    if key.spec.service_accounts.is_none() {
        return Err(unusable(
            "has no serviceAccounts; use its Secret with envFrom",
        ));
    }
    let cluster = clusters.get(&key.spec.cluster_name);
    let cluster = server.call("get", "kvclusters", cluster).await?;
    let mut endpoints = cluster.status.iter().flat_map(|status| &status.endpoints);
    let endpoint = endpoints.find(|endpoint| endpoint.name == "dynamodb");
    let status = key.status.unwrap_or_default();
    let (Some(endpoint), Some(role), Some(audience)) = (endpoint, status.role_arn, status.audience)
    else {
        return Err(unusable("is not ready; see its conditions"));
    };

    let region = cluster.spec.regions.as_ref().map(|it| it.name.as_str());
    let mut variables = endpoint_settings(&endpoint.url, region);
    let mut set = |name: &str, value| variables.insert(name.to_owned(), value);
    set("AWS_ENDPOINT_URL_STS", endpoint.url.clone());
    set("AWS_ROLE_ARN", role);
    set("AWS_WEB_IDENTITY_TOKEN_FILE", format!("{MOUNT_PATH}/token"));
    let mut sources = vec![json!({"serviceAccountToken": {"audience": audience, "path": "token"}})];
    if let Some(name) = &arguments.ca_config_map {
        set("AWS_CA_BUNDLE", format!("{MOUNT_PATH}/ca.crt"));
        sources.push(json!({"configMap": {"name": name}}));
    }
    let variables = variables.iter();
    let env: Vec<_> = variables
        .map(|(name, value)| json!({"name": name, "value": value}))
        .collect();
    let pod = json!({
        "containers": [{
            "name": arguments.container,
            "env": env,
            "volumeMounts": [{"name": VOLUME, "mountPath": MOUNT_PATH, "readOnly": true}],
        }],
        "volumes": [{"name": VOLUME, "projected": {"sources": sources}}],
    });
    Ok(format!(
        "{:#}\n",
        json!({"spec": {"template": {"spec": pod}}})
    ))
}
