//! Several clusters in one manifest, and the commands for regions.

use std::fs;
use std::process::{Command, Output};

use kv_crd::condition::ConditionType;
use kv_fake_dataplane::Model;

use crate::harness::{Cluster, OPERATOR, eventually, stderr};

fn document(name: &str, peer: &str) -> String {
    format!(
        "---\napiVersion: ringkv.dev/v1alpha1\nkind: KvCluster\nmetadata: {{name: {name}}}\n\
         spec:\n  nodes: 1\n  regions: {{name: {name}, peers: [{peer}]}}\n"
    )
}

fn reference(name: &str) -> String {
    format!("{{name: {name}, clusterRef: {{name: {name}}}}}")
}

/// Runs a subcommand for the cluster in `DIR/<name>`.
fn run(cluster: &Cluster, name: &str, arguments: &str) -> Output {
    let mut command = Command::new(OPERATOR);
    command.arg("local").args(arguments.split(' '));
    let command = command.arg("--dir").arg(cluster.dir().join(name));
    command.output().expect("ran")
}

fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", stderr(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn model(cluster: &Cluster, name: &str) -> Model {
    let text = fs::read(cluster.dir().join(name).join("fake-cluster.json"));
    serde_json::from_slice(&text.expect("read")).expect("a model")
}

#[test]
fn clusters_of_one_manifest_pair_only_if_both_name_each_other() {
    let mut cluster = Cluster::new(1);
    let east = document("east", &reference("west"));
    fs::write(cluster.file(), east.clone() + &document("west", "")).expect("written");
    cluster.start();
    cluster.wait_for_line("[east] RegionMisconfigured: region west: KvCluster west does not exist");
    assert!(model(&cluster, "east").regions.peers.is_empty());

    let both = east + &document("west", &reference("east"));
    fs::write(cluster.file(), &both).expect("written");
    cluster.wait_for_line("Write in east and read in west");
    let (peers, west) = (
        model(&cluster, "east").regions.peers,
        model(&cluster, "west"),
    );
    assert_eq!(peers["west"].cluster_id, west.cluster_id);
    let ca = fs::read_to_string(cluster.dir().join("west/tls/ca.crt")).expect("read");
    assert_eq!(peers["west"].ca_bundle, ca);
    let config = fs::read(cluster.dir().join("west/nodes/west-1/node.json")).expect("read");
    let config: serde_json::Value = serde_json::from_slice(&config).expect("JSON");
    assert_eq!(peers["west"].endpoints[0], config["listen"]["regions"]);
    assert_eq!(west.nodes[&1].incarnation, 1, "no restart");

    let listed = stdout(&run(&cluster, "east", "regions"));
    assert!(listed.contains("\nwest  Up "), "{listed}");
    let removed = stdout(&run(&cluster, "east", "regions remove west"));
    assert!(removed.starts_with("region west has no replicas"));
    let unknown = run(&cluster, "east", "regions remove north --force");
    assert!(stderr(&unknown).contains("whose peers are [west]"));
    assert!(stderr(&run(&cluster, "", "status")).contains("contains several clusters"));

    let (first, second) = both.rsplit_once("nodes: 1").expect("a second cluster");
    fs::write(cluster.file(), format!("{first}nodes: 0{second}")).expect("written");
    let error = cluster.wait_for_line("spec.nodes: must be at least 1");
    assert!(
        error.starts_with("[west] ") && error.contains(":13: "),
        "{error}"
    );

    assert!(run(&cluster, "", "stop").status.success());
    assert_eq!(cluster.wait_for_exit().code(), Some(0));
    for name in ["east", "west"] {
        assert_eq!(cluster.lines_of(&format!("{name}/stopped")).len(), 1);
    }
}

#[test]
fn a_peer_is_trusted_through_its_exported_secret() {
    let (mut east, mut west) = (Cluster::new(1), Cluster::new(1));
    let peer = "{name: west, endpoint: 'west.example.com:7002', secretName: west-trust}";
    fs::write(east.file(), document("east", peer)).expect("written");
    fs::write(west.file(), document("west", "")).expect("written");
    east.start();
    west.start();
    let wait =
        |status, reason| east.wait_for_condition(ConditionType::RegionsReady, status, reason);
    assert!(wait("False", "RegionMisconfigured").contains("west-trust.yaml does not exist"));

    let file = east.dir().join("secrets/west-trust.yaml");
    fs::create_dir(east.dir().join("secrets")).expect("created");
    fs::write(&file, stdout(&run(&east, "", "regions export"))).expect("written");
    eventually("the Secret of the wrong region is reported", || {
        let message = wait("False", "RegionMisconfigured");
        message.contains("exported from region east").then_some(())
    });

    west.wait_until_ready();
    let secret = stdout(&run(&west, "", "regions export"));
    assert!(secret.contains("name: west-trust") && !secret.contains("PRIVATE"));
    fs::write(&file, secret).expect("written");
    wait("True", "AllRegionsUp");
    let stored = &model(&east, "").regions.peers["west"];
    assert_eq!(stored.cluster_id, model(&west, "").cluster_id);
    assert_eq!(stored.endpoints, ["west.example.com:7002"]);
}
