//! The example commands that `kv-operator local` prints once all clusters of a manifest are ready.

use std::fmt::Write as _;
use std::path::Path;

use kv_crd::KvCluster;
use kv_crd::condition::{self, ConditionType};

/// Returns the endpoints and the commands, or `None` while a cluster is not ready or not connected
/// to its peers. Each cluster comes with its directory.
pub fn of_clusters(clusters: &[(&KvCluster, &Path)], program: &str) -> Option<String> {
    let mut text = String::from("\n");
    let mut regions = Vec::new();
    for &(object, dir) in clusters {
        let status = object.status.as_ref()?;
        let holds = |type_| condition::holds(&status.conditions, type_);
        let is_alone = object.spec.regions.is_none();
        if !holds(ConditionType::Ready) || !(is_alone || holds(ConditionType::RegionsReady)) {
            return None;
        }
        let dynamo = status.endpoints.iter().filter(|end| end.name == "dynamodb");
        let urls: Vec<&str> = dynamo.map(|end| end.url.as_str()).collect();
        let name = object.metadata.name.as_deref().unwrap_or_default();
        // Writing to a String does not fail.
        let _ = writeln!(text, "DynamoDB API of {name}: {}", urls.join("  "));
        if condition::find(&status.conditions, ConditionType::AccessReady).is_some() {
            let folder = dir.join("credentials");
            let _ = writeln!(text, "Keys and CA of {name}: {}", folder.display());
        } else if let Some(own) = &object.spec.regions {
            regions.push((own.name.as_str(), *urls.first()?, status, dir));
        }
    }
    let pair = regions.iter().find_map(|&(region, url, status, dir)| {
        let is_peer = |name| status.regions.iter().any(|peer| peer.name == name);
        let &(peer, peer_url, ..) = regions.iter().find(|other| is_peer(other.0))?;
        Some(replication([(region, url), (peer, peer_url)], dir, program))
    });
    let dir = clusters.first()?.1;
    let _ = write!(
        text,
        "{}\nStatus: {program} local status --dir {}\nCtrl-C stops all nodes; their data remains in {}\n",
        pair.unwrap_or_default(),
        dir.display(),
        dir.parent().unwrap_or(dir).display()
    );
    Some(text)
}

/// Returns commands that write in the first region and read in the second. Each region comes with
/// its endpoint.
fn replication(regions: [(&str, &str); 2], dir: &Path, program: &str) -> String {
    let [(first, first_url), (second, second_url)] = regions;
    let dir = dir.display();
    format!(
        r#"
Write in {first} and read in {second}, with the AWS CLI:
  export AWS_ACCESS_KEY_ID=x AWS_SECRET_ACCESS_KEY=x
  here() {{ aws dynamodb --region {first} --endpoint-url {first_url} "$@"; }}
  there() {{ aws dynamodb --region {second} --endpoint-url {second_url} "$@"; }}
  here create-table --table-name rides --billing-mode PAY_PER_REQUEST \
    --attribute-definitions AttributeName=id,AttributeType=S --key-schema AttributeName=id,KeyType=HASH
  here wait table-exists --table-name rides
  here update-table --table-name rides --replica-updates 'Create={{RegionName={second}}}'
  there wait table-exists --table-name rides
  here put-item --table-name rides --item '{{"id": {{"S": "1"}}, "city": {{"S": "Paris"}}}}'; sleep 1
  there get-item --table-name rides --key '{{"id": {{"S": "1"}}}}'

Replication lag: {program} local regions --dir {dir}"#
    )
}
