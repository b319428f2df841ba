//! Formats a `KvCluster` and its status.

use std::fmt::Write as _;
use std::time::Duration;

use indicatif::HumanDuration;
use kv_crd::condition::{self, ConditionType};
use kv_crd::{IndexBuildStatus, KvCluster, PlanStatus};
use kv_operator_core::plural::plural;

use super::Error;

/// The percentage of its replica limit from which a node's limit is shown.
const NEAR_LIMIT_PERCENT: u64 = 80;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    Table,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

/// Formats a `KvCluster` with its status.
///
/// # Errors
/// Fails if the object cannot be serialized.
pub fn status(object: &KvCluster, format: Format) -> Result<String, Error> {
    serialize(object, format, table)
}

/// Formats a value as JSON or YAML, or as text with `table`.
pub(super) fn serialize<T: serde::Serialize>(
    value: &T,
    format: Format,
    table: impl FnOnce(&T) -> String,
) -> Result<String, Error> {
    match format {
        Format::Json => serde_json::to_string_pretty(value)
            .map(|text| text + "\n")
            .map_err(Error::Json),
        Format::Yaml => serde_yaml::to_string(value).map_err(Error::Yaml),
        Format::Table => Ok(table(value)),
    }
}

fn table(object: &KvCluster) -> String {
    let mut text = String::new();
    let Some(status) = &object.status else {
        return text;
    };
    let name = object.metadata.name.as_deref().unwrap_or_default();
    let id = status.cluster_id.as_deref().unwrap_or("not assigned yet");
    // Writing to a String does not fail.
    let _ = writeln!(
        text,
        "cluster {name}, id {id}, {} of {} up",
        status.nodes_up,
        plural(object.spec.nodes, "node", "nodes")
    );
    let none = String::from("-");
    let mut rows = vec![
        [
            "NAME",
            "ZONE",
            "STATE",
            "VERSION",
            "ENDPOINT",
            "SHARE",
            "LEADERS",
            "PARTITIONS",
            "PID",
        ]
        .map(String::from),
    ];
    rows.extend(status.nodes.iter().map(|node| {
        [
            node.name.clone(),
            node.zone.clone(),
            node.state.to_string(),
            node.version.clone().unwrap_or_else(|| none.clone()),
            node.endpoint.clone().unwrap_or_else(|| none.clone()),
            format!("{:.1} %", node.share * 100.0),
            node.leaders.to_string(),
            partitions(node.partitions, node.replica_limit.map(u64::from)),
            node.pid.map_or_else(|| none.clone(), |pid| pid.to_string()),
        ]
    }));
    if status.nodes.iter().any(|node| node.pid.is_some()) {
        text.push_str(&columns(&rows));
    } else {
        // Omit the PID column on Kubernetes, or if no node is running.
        let rows: Vec<[String; 8]> = rows.into_iter().map(without_pid).collect();
        text.push_str(&columns(&rows));
    }
    if let Some(nodes) = status.recommended_nodes
        && i64::from(nodes) != i64::from(object.spec.nodes)
    {
        let _ = writeln!(text, "recommended nodes: {nodes}");
    }
    if let Some(plan) = &status.plan {
        let _ = writeln!(text, "plan: {}", plan_line(plan));
    }
    for build in &status.index_builds {
        let _ = writeln!(text, "{}", index_build_line(build));
    }
    for peer in &status.regions {
        let (name, state, lag) = (&peer.name, &peer.state, peer.lag_seconds);
        let _ = writeln!(text, "region {name}: {state}, lag {lag} s");
    }
    for type_ in ConditionType::OF_CLUSTERS {
        if let Some(condition) = condition::find(&status.conditions, type_) {
            let colon = if condition.message.is_empty() {
                ""
            } else {
                ": "
            };
            let _ = writeln!(
                text,
                "{type_} {} ({}){colon}{}",
                condition.status, condition.reason, condition.message
            );
        }
    }
    text
}

/// Formats a node's number of replicas, with its limit if the node is near it.
fn partitions(count: u64, limit: Option<u64>) -> String {
    match limit.filter(|limit| count * 100 >= limit * NEAR_LIMIT_PERCENT) {
        Some(limit) => format!("{count}/{limit}"),
        None => count.to_string(),
    }
}

fn without_pid(row: [String; 9]) -> [String; 8] {
    let [rest @ .., _] = row;
    rest
}

fn index_build_line(build: &IndexBuildStatus) -> String {
    let left = build.eta_seconds.map_or_else(
        || "time left unknown".to_owned(),
        |seconds| format!("{} left", HumanDuration(Duration::from_secs(seconds))),
    );
    format!(
        "building index {} of table {}: {}% done, {left}",
        build.index, build.table, build.percent_done
    )
}

/// Formats the progress of a plan as one line.
pub fn plan_line(plan: &PlanStatus) -> String {
    let mut line = plan.step.clone();
    let moved = plan.bytes_done + plan.bytes_left;
    if moved > 0 {
        let (done, all, rate) = (
            size(plan.bytes_done),
            size(moved),
            size(plan.bytes_per_second),
        );
        // The size of a move is unknown until it begins, so equal sizes do not mean completion.
        let _ = if done == all {
            write!(line, "; {done} moved so far, {rate}/s")
        } else {
            write!(line, "; {done} of {all} moved, {rate}/s")
        };
    }
    if let Some(eta) = plan.eta_seconds {
        let _ = write!(line, ", {eta} s left");
    }
    if let Some(waiting) = &plan.waiting_for {
        let _ = write!(line, "; waiting: {waiting}");
    }
    line
}

/// Formats a byte count with a binary unit.
pub fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// Formats rows as left-aligned columns.
pub fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..N).map(width).collect();
    let line = |row: &[String; N]| {
        let cells: Vec<String> = row
            .iter()
            .zip(&widths)
            .map(|(cell, &width)| format!("{cell:width$}"))
            .collect();
        cells.join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_replica_limit_only_near_it() {
        assert_eq!(partitions(79, Some(100)), "79");
        assert_eq!(partitions(80, Some(100)), "80/100");
        assert_eq!(partitions(80, None), "80");
    }

    #[test]
    fn shows_no_total_while_the_remaining_size_is_unknown() {
        let line = |bytes_left| {
            plan_line(&PlanStatus {
                step: "3 partitions to move".to_owned(),
                bytes_done: 100,
                bytes_left,
                ..PlanStatus::default()
            })
        };
        assert_eq!(line(0), "3 partitions to move; 100 B moved so far, 0 B/s");
        assert_eq!(
            line(50),
            "3 partitions to move; 100 B of 150 B moved, 0 B/s"
        );
    }

    #[test]
    fn shows_the_version_of_each_node() {
        let object = "
            apiVersion: ringkv.dev/v1alpha1
            kind: KvCluster
            metadata: {name: rides}
            spec: {nodes: 1}";
        let node = "{name: rides-1, id: 1, zone: a, state: Up, version: 0.2.0, share: 1.0, \
                    leaders: 1, partitions: 1}";
        let mut object: KvCluster = serde_yaml::from_str(object).expect("a cluster");
        object.status = Some(kv_crd::KvClusterStatus {
            nodes: vec![serde_yaml::from_str(node).expect("a node")],
            ..Default::default()
        });
        let text = table(&object);
        assert!(text.contains(" of 1 node up\n"), "{text}");
        assert!(text.contains("rides-1  a     Up     0.2.0"), "{text}");
    }
}
