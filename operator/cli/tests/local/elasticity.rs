//! Scaling and the administrative commands, with fake nodes as real processes.

use kv_crd::condition::{self, ConditionType};
use kv_crd::{KvCluster, NodeState};

use crate::harness::{Cluster, eventually, operator, stderr};

/// Waits until exactly these nodes are up and no change is in progress.
fn wait_until_settled(cluster: &Cluster, ids: &[u64]) {
    eventually(
        &format!("nodes {ids:?} and no plan; output: {:?}", cluster.output()),
        || {
            let status = cluster.status()?;
            let is_idle =
                condition::find(&status.conditions, ConditionType::Progressing)?.status == "False";
            let present: Vec<u64> = status.nodes.iter().map(|node| node.id).collect();
            let all_up = status.nodes.iter().all(|node| node.state == NodeState::Up);
            (is_idle && all_up && present == ids).then_some(())
        },
    );
}

#[test]
fn scales_out_and_in_and_can_reverse_midway() {
    let mut cluster = Cluster::new(3);
    cluster.write_spec("spec:\n  nodes: 3\n  drainSeconds: 0\n  storage: {policy: Delete}\n");
    cluster.start();
    cluster.wait_until_ready();
    cluster.write_spec("spec:\n  nodes: 5\n  drainSeconds: 0\n  storage: {policy: Delete}\n");
    wait_until_settled(&cluster, &[1, 2, 3, 4, 5]);
    cluster.wait_for_line("rides-5 started (pid ");
    assert_eq!(cluster.lines_of("bootstraps").len(), 1);

    cluster.write_spec("spec:\n  nodes: 3\n  drainSeconds: 0\n  storage: {policy: Delete}\n");
    wait_until_settled(&cluster, &[1, 2, 3]);
    cluster.wait_for_line("rides-5 was decommissioned; its files were deleted");
    assert!(!cluster.node_file(5, "").exists());
    let mut stopped = cluster.lines_of("stopped");
    stopped.sort();
    assert_eq!(stopped, ["rides-4", "rides-5"], "both shut down gracefully");

    // Scale out, and back in before it completes. With `Retain`, the removed nodes' files are
    // archived.
    cluster.write_spec("spec:\n  nodes: 6\n  drainSeconds: 0\n");
    cluster.wait_for_line("rides-6 started (pid ");
    cluster.write_spec("spec:\n  nodes: 3\n  drainSeconds: 0\n");
    wait_until_settled(&cluster, &[1, 2, 3]);
    let id = cluster
        .status()
        .expect("a status")
        .cluster_id
        .expect("an id");
    assert!(
        cluster
            .dir()
            .join("retired")
            .join(id)
            .join("rides-6")
            .exists()
    );
    cluster.stop();
}

#[test]
fn restarts_one_node_at_a_time() {
    let mut cluster = Cluster::new(3);
    cluster.write_spec("spec:\n  nodes: 3\n  drainSeconds: 0\n");
    cluster.start();
    cluster.wait_until_ready();
    let pids = [1, 2, 3].map(|id| cluster.pid(id));
    let output = operator(&["restart", "rides-2"], &cluster.dir());
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    eventually("node 2 is restarted", || {
        (cluster.pid(2) != pids[1] && cluster.is_alive(2)).then_some(())
    });
    wait_until_settled(&cluster, &[1, 2, 3]);
    assert_eq!([cluster.pid(1), cluster.pid(3)], [pids[0], pids[2]]);

    let output = operator(&["restart"], &cluster.dir());
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    eventually("all nodes are restarted", || {
        [1, 3]
            .iter()
            .all(|&id| !pids.contains(&cluster.pid(id)) && cluster.is_alive(id))
            .then_some(())
    });
    wait_until_settled(&cluster, &[1, 2, 3]);
    assert_eq!(
        cluster.lines_of("stopped"),
        ["rides-2", "rides-1", "rides-2", "rides-3"]
    );
    cluster.stop();
}

#[test]
fn replaces_and_drains_nodes_on_request() {
    let mut cluster = Cluster::new(4);
    cluster.write_spec("spec:\n  nodes: 4\n  drainSeconds: 0\n");
    cluster.start();
    cluster.wait_until_ready();
    let replaced = operator(&["replace", "2"], &cluster.dir());
    assert_eq!(replaced.status.code(), Some(0), "{}", stderr(&replaced));
    wait_until_settled(&cluster, &[1, 3, 4, 5]);
    let zone = |id| {
        cluster
            .status()
            .and_then(|status| Some(status.nodes.iter().find(|node| node.id == id)?.zone.clone()))
    };
    assert_eq!(zone(5), Some("b".into()));

    let drained = operator(&["drain", "rides-4"], &cluster.dir());
    assert_eq!(drained.status.code(), Some(0), "{}", stderr(&drained));
    let state = |id| {
        cluster
            .status()
            .and_then(|status| Some(status.nodes.iter().find(|node| node.id == id)?.state))
    };
    eventually("node 4 drains", || {
        (state(4) == Some(NodeState::Draining)).then_some(())
    });
    let rejected = operator(&["drain", "rides-3"], &cluster.dir());
    assert_eq!(rejected.status.code(), Some(64));
    assert!(
        stderr(&rejected).contains("the replication factor is 3, but only 2 nodes would remain"),
        "{}",
        stderr(&rejected)
    );
    let table = operator(&["status"], &cluster.dir());
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    assert!(
        table.contains("requested: drain rides-4 (cancel with `")
            && table.contains(" drain rides-4 --undo --dir "),
        "{table}"
    );
    operator(&["drain", "--undo", "rides-4"], &cluster.dir());
    wait_until_settled(&cluster, &[1, 3, 4, 5]);

    let unknown = operator(&["drain", "rides-9"], &cluster.dir());
    assert_eq!(unknown.status.code(), Some(64));
    assert!(
        stderr(&unknown).contains("node rides-9 not found; choose one of rides-1, rides-3"),
        "{}",
        stderr(&unknown)
    );
    cluster.stop();
}

/// Returns the weekday three days from now in UTC, in the spec's format.
fn a_day_far_from_now() -> String {
    let day = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72);
    day.strftime("%a").to_string()
}

#[test]
fn plan_top_and_split() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let new = cluster.dir().join("../new.yaml");
    let head = "apiVersion: ringkv.dev/v1alpha1\nkind: KvCluster\nmetadata: {name: rides}\nspec:\n";
    std::fs::write(&new, format!("{head}  nodes: 5\n")).expect("written");
    let path = new.display().to_string();
    let planned = operator(&["plan", "-f", &path], &cluster.dir());
    let text = String::from_utf8_lossy(&planned.stdout).into_owned();
    assert!(
        text.contains("+ rides-4 in zone a, group default\n+ rides-5 in zone b"),
        "{text}{}",
        stderr(&planned)
    );
    assert!(text.contains("to move: "), "{text}");
    let before = cluster.object();
    assert_eq!(before.map(|object: KvCluster| object.spec.nodes), Some(3));

    // The window is on another day, so it is closed whenever the test runs.
    let day = a_day_far_from_now();
    let windows = format!("{{windows: [{{days: [{day}], start: \"12:00\", duration: 1h}}]}}");
    std::fs::write(
        &new,
        format!("{head}  nodes: 3\n  restartedAt: now\n  maintenance: {windows}\n"),
    )
    .expect("written");
    let planned = operator(&["plan", "-f", &path], &cluster.dir());
    let text = String::from_utf8_lossy(&planned.stdout).into_owned();
    assert!(
        text.contains("~ rides-1 restarts, not before 2")
            && text.contains("T12:00:00Z (spec.maintenance)"),
        "{text}{}",
        stderr(&planned)
    );

    // The output of `status -o yaml` is a valid manifest, here passed on standard input.
    let printed = operator(&["status", "-o", "yaml"], &cluster.dir());
    std::fs::write(&new, printed.stdout).expect("written");
    let mut again = cluster.subcommand("plan");
    let file = std::fs::File::open(&new).expect("opened");
    let planned = again.args(["-f", "-"]).stdin(file).output().expect("ran");
    assert_eq!(planned.status.code(), Some(0), "{}", stderr(&planned));

    std::fs::write(&new, format!("{head}  nodes: 1\n")).expect("written");
    let rejected = operator(&["plan", "-f", &path], &cluster.dir());
    assert_eq!(rejected.status.code(), Some(65));
    assert!(
        stderr(&rejected).contains(
            "new.yaml:5: spec.nodes: must not be less than the current replication factor"
        ),
        "{}",
        stderr(&rejected)
    );

    let top = operator(&["top", "nodes"], &cluster.dir());
    let lines: Vec<String> = String::from_utf8_lossy(&top.stdout)
        .lines()
        .map(String::from)
        .collect();
    assert!(
        lines[1].starts_with("rides-2") && lines[2].starts_with("rides-1"),
        "the busiest first: {lines:?}"
    );
    let split = operator(&["split", "rides"], &cluster.dir());
    let text = String::from_utf8_lossy(&split.stdout).into_owned();
    assert_eq!(
        text,
        "partition 7 of table rides is splitting; the right-hand side becomes partition 8\n"
    );
    // The request goes to the leader of the largest partition, which samples it.
    let split = operator(&["split", "large"], &cluster.dir());
    let text = String::from_utf8_lossy(&split.stdout).into_owned();
    assert_eq!(
        text,
        "partition 6 of table large is splitting; the right-hand side becomes partition 3\n"
    );
    let none = operator(&["split", "nothing"], &cluster.dir());
    let text = stderr(&none);
    assert_eq!(none.status.code(), Some(64), "{text}");
    assert!(
        text.contains("kv-operator: cannot split table nothing: there is no such table\n"),
        "{text}"
    );
    cluster.stop();
}
