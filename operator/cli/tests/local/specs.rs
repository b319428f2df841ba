//! Saving the manifest acts like `kubectl apply`. An error is reported with its line number, and
//! does not affect the running cluster.

use std::time::{Duration, Instant};

use kv_crd::condition::{self, ConditionType};

use crate::harness::{Cluster, eventually, stderr};

#[test]
fn invalid_or_unsupported_changes_do_not_affect_the_cluster() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let pids = [1, 2, 3].map(|id| cluster.pid(id));
    let file = cluster.file().display().to_string();

    cluster.write_spec("spec:\n  nodes: 0\n");
    let invalid = cluster.wait_for_condition(ConditionType::Progressing, "False", "InvalidSpec");
    assert!(
        invalid.starts_with(&format!(
            "{file}:6: spec.nodes: must be at least 1, got 0\n"
        )),
        "{invalid}"
    );
    cluster.wait_for_line(&format!("{file}:6: spec.nodes: must be at least 1, got 0"));
    cluster.wait_for_line("keeping the last valid spec");
    let dry_run_status = cluster.dry_run_status();
    let progressing = condition::find(&dry_run_status.conditions, ConditionType::Progressing)
        .expect("a condition");
    assert_eq!(
        (progressing.reason.as_str(), dry_run_status.nodes_up),
        ("InvalidSpec", 3),
        "{dry_run_status:#?}"
    );

    cluster.write_spec("spec:\n  nodes: 3\n  replicas: 3\n");
    cluster.wait_for_line(&format!("{file}:7: spec: unknown field `replicas`"));

    cluster.write_spec("spec:\n  nodes: 1\n");
    let rejected =
        cluster.wait_for_condition(ConditionType::Progressing, "False", "ChangeNotSupported");
    assert!(
        rejected.contains(":6: spec.nodes: must not be less than the current replication factor"),
        "{rejected}"
    );
    cluster.wait_until_ready();
    assert_eq!(cluster.object().map(|object| object.spec.nodes), Some(3));

    cluster.write_spec("spec:\n  nodes: 3\n  tls: {secretName: ca}\n");
    cluster.wait_for_line(":7: spec.tls.secretName: must be omitted on the local platform");

    cluster.write_spec("spec:\n  nodes: 3\n  auth: {mode: None}\n");
    cluster.wait_for_line("applied");
    cluster.wait_for_condition(ConditionType::Progressing, "False", "UpToDate");
    let object = cluster.object().expect("an object");
    assert_eq!(object.metadata.generation, Some(2));
    assert_eq!(
        object.status.and_then(|status| status.observed_generation),
        Some(2)
    );

    std::fs::remove_file(cluster.file()).expect("removed");
    cluster.wait_for_line("cluster.yaml no longer exists");
    assert_eq!([1, 2, 3].map(|id| cluster.pid(id)), pids);
    cluster.stop();
}

#[test]
fn retries_a_spec_that_could_not_be_stored() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.wait_for_condition(ConditionType::Progressing, "False", "UpToDate");
    // Block the path of the temporary file, so that `status.json` cannot be written.
    let obstacle = cluster.dir().join("status.json.new");
    std::fs::create_dir(&obstacle).expect("created");
    cluster.write_spec("spec:\n  nodes: 1\n  auth: {mode: None}\n");
    cluster.wait_for_line("status.json: ");
    let since = Instant::now();
    eventually("the operator has retried", || {
        (since.elapsed() > Duration::from_secs(1)).then_some(())
    });
    let lines = cluster.output();
    let lines = lines.iter().filter(|line| line.contains("retrying"));
    assert_eq!(lines.count(), 1, "{:?}", cluster.output());
    std::fs::remove_dir(obstacle).expect("removed");
    cluster.wait_for_line("cluster.yaml applied");
    cluster.stop();
}

#[test]
fn invalid_initial_manifest_fails_with_path_and_line() {
    let cluster = Cluster::new(3);
    cluster.write_spec("spec:\n  nodes: 0\n  zones: [a, a]\n");
    let output = cluster.command().output().expect("ran");
    assert_eq!(output.status.code(), Some(65));
    let file = cluster.file().display().to_string();
    assert_eq!(
        stderr(&output),
        format!(
            "kv-operator: {file}:6: spec.nodes: must be at least 1, got 0\n{file}:7: spec.zones: must not contain duplicates\n"
        )
    );
    assert!(!cluster.dir().exists(), "nothing was created");
}
