//! Reports the changes in progress. Numbers are rounded, because each change causes a status write.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kv_crd::condition::{ConditionType, ConditionUpdate, MESSAGE_CHARS_MAX, Reason};
use kv_crd::{IndexBuildStatus, PlanStatus, UpgradeStatus};
use kv_ring::NodeId;

use crate::model::{Action, ClusterView};
use crate::plan::{Activity, Plan, Step};
use crate::plural::plural;
use crate::reconcile::apply::Applied;

/// The maximum number of joining or leaving nodes that `status.plan` lists.
const NAMES_MAX: usize = 20;

/// Returns `status.plan`, or `None` if no change is in progress.
#[must_use]
pub fn plan(plan: &Plan, applied: &Applied, view: &ClusterView) -> Option<PlanStatus> {
    plan.activity?;
    let progress = view.progress.clone().unwrap_or_default();
    let waiting: Vec<String> = plan
        .waiting
        .iter()
        .chain(applied.waiting())
        .cloned()
        .collect();
    let names = |names: &[String]| names.iter().take(NAMES_MAX).cloned().collect();
    let rate = progress.bytes_per_second.max(0.0);
    let left = progress.bytes_left;
    Some(PlanStatus {
        step: step(plan, view),
        joining: names(&plan.joining),
        leaving: names(&plan.leaving),
        moves_left: view.cluster.as_ref().map_or(0, |known| known.moves_left),
        bytes_done: two_digits(progress.bytes_done),
        bytes_left: two_digits(left),
        bytes_per_second: two_digits(whole(rate)),
        eta_seconds: (left > 0 && rate >= 1.0)
            .then(|| two_digits(whole(lossy(left) / rate).max(1))),
        // The text is truncated because each of a thousand nodes may add its own reason.
        waiting_for: (!waiting.is_empty())
            .then(|| waiting.join("; ").chars().take(MESSAGE_CHARS_MAX).collect()),
    })
}

/// The index builds that the metadata leader reports, or the previous ones if no node responded.
#[must_use]
pub fn index_builds(view: &ClusterView, before: &[IndexBuildStatus]) -> Vec<IndexBuildStatus> {
    let Some(progress) = &view.progress else {
        return before.to_vec();
    };
    let builds = progress.index_builds.iter().map(|build| IndexBuildStatus {
        account: build.account.clone(),
        table: build.table.clone(),
        index: build.index.clone(),
        percent_done: build.percent_done,
        eta_seconds: build.seconds_left.map(two_digits),
    });
    builds.collect()
}

/// Describes the step in progress.
#[must_use]
pub fn step(plan: &Plan, view: &ClusterView) -> String {
    let moves = view.cluster.as_ref().map_or(0, |known| known.moves_left);
    let mut parts = Vec::new();
    if !plan.joining.is_empty() {
        parts.push(format!("{} joining", named(&plan.joining)));
    }
    if !plan.leaving.is_empty() {
        parts.push(format!("{} leaving", named(&plan.leaving)));
    }
    if moves > 0 {
        parts.push(plural(moves, "partition to move", "partitions to move"));
    }
    parts.extend(plan.certificates.map(str::to_owned));
    if parts.is_empty() {
        if let (Some(Activity::Restarting), Some(limit)) = (plan.activity, plan.concurrent_restarts)
        {
            return format!("restarting up to {limit} nodes of one zone at a time");
        }
        let activity = describe_activity(plan);
        return match soak_end(plan) {
            Some(end) => format!(
                "{activity}, not before {end} (spec.upgrade.soak); once it is enabled, you cannot \
                 roll back"
            ),
            None => activity.to_owned(),
        };
    }
    parts.join(", ")
}

/// Returns the end of the soak period, in whole seconds, if the plan is waiting for it.
fn soak_end(plan: &Plan) -> Option<Timestamp> {
    let is_soaking = plan.activity == Some(Activity::Upgrading);
    let ms = plan.soak_ends_ms.filter(|_| is_soaking)?;
    Timestamp::from_second(i64::try_from(ms / 1_000).ok()?).ok()
}

/// Describes a change that involves no joining or leaving nodes and no replica moves.
fn describe_activity(plan: &Plan) -> &'static str {
    let adds_node = |step: &Step| {
        matches!(
            step,
            Step::Reserve { .. } | Step::Platform(Action::Prepare { .. })
        )
    };
    match plan.activity {
        Some(Activity::Replacing) => "replacing nodes",
        Some(Activity::Scaling) if plan.steps.iter().any(adds_node) => "creating new nodes",
        Some(Activity::Scaling) => "draining nodes",
        Some(Activity::Restarting) => "restarting one node at a time",
        Some(Activity::Configuring) => "updating the cluster metadata",
        Some(Activity::Certificates) => "renewing certificates",
        Some(Activity::Upgrading) => "waiting to enable the new version",
        Some(Activity::Rebalancing) => "splitting partitions",
        Some(Activity::OutsideWindow) => "waiting for a maintenance window",
        None => "nothing",
    }
}

fn named(names: &[String]) -> String {
    const SHOWN: usize = 5;
    match names.len().checked_sub(SHOWN) {
        None | Some(0) => names.join(", "),
        Some(more) => format!("{} and {more} more", names[..SHOWN].join(", ")),
    }
}

/// Returns `status.upgrade`: a newer version that all nodes support, and since when they do.
#[must_use]
pub fn upgrade(
    newer: Option<u32>,
    before: Option<&UpgradeStatus>,
    now: Timestamp,
) -> Option<UpgradeStatus> {
    let version = newer?;
    let since = before
        .filter(|before| before.version == version)
        .map(|before| before.since.clone());
    Some(UpgradeStatus {
        version,
        since: since.unwrap_or(Time(now)),
    })
}

/// Reports lost quorums, failed nodes and under-replication. Counts of partitions are used only
/// once the metadata leader has heard from all partition leaders.
#[must_use]
pub fn replica_problem(
    plan: &Plan,
    view: &ClusterView,
    name: impl Fn(NodeId) -> String,
) -> Option<ConditionUpdate> {
    let degraded = |reason, message: String| {
        Some(ConditionUpdate::yes(
            ConditionType::Degraded,
            reason,
            message,
        ))
    };
    let known = view.cluster.as_ref()?;
    if !plan.missed.is_empty() {
        let names: Vec<String> = plan.missed.iter().map(|&id| name(id)).collect();
        let message = format!(
            "partitions have no quorum without {}, which was marked failed; bring one of these \
             nodes back with its disk, which may hold the only remaining replica",
            names.join(", ")
        );
        return degraded(Reason::QuorumLost, message);
    }
    if known.has_all_reports && known.without_quorum > 0 {
        let message = format!(
            "{} no quorum; start the nodes that hold the replicas",
            plural(
                known.without_quorum,
                "Raft group (a partition or the cluster metadata) has",
                "Raft groups (partitions or the cluster metadata) have"
            )
        );
        return degraded(Reason::QuorumLost, message);
    }
    if !plan.lost.is_empty() {
        let names: Vec<String> = plan.lost.iter().map(|&id| name(id)).collect();
        let message = format!(
            "{} has failed permanently and is being replaced; keep its volume until the node is \
             removed, because the cluster needs that data if another replica fails first",
            names.join(", ")
        );
        return degraded(Reason::NodesLost, message);
    }
    if !plan.volume_deleted.is_empty() {
        let names: Vec<String> = plan.volume_deleted.iter().map(|&id| name(id)).collect();
        let message = format!(
            "the volume of {} was deleted and will disappear with its pod; the node is being \
             replaced, so do not delete the pod until it is drained",
            names.join(", ")
        );
        return degraded(Reason::NodesLost, message);
    }
    if known.has_all_reports && known.under_replicated > 0 {
        let message = format!(
            "{} under-replicated; start any nodes that are down, or wait for the repair",
            plural(
                known.under_replicated,
                "Raft group (a partition or the cluster metadata) is",
                "Raft groups (partitions or the cluster metadata) are"
            )
        );
        return degraded(Reason::UnderReplicated, message);
    }
    None
}

/// Computes the `HotKey` condition, for keys whose load no split can reduce.
#[must_use]
pub fn hot_key(view: &ClusterView) -> ConditionUpdate {
    let keys = view.cluster.iter().flat_map(|known| &known.hot_keys);
    let found: Vec<String> = keys
        .map(|key| format!("{} in table {}", key.key_hash, key.table))
        .collect();
    if found.is_empty() {
        return ConditionUpdate::no(ConditionType::HotKey, Reason::NoHotKey, "");
    }
    let message = format!(
        "a single key makes one node or core much busier than the others, and splitting cannot \
         help: {}; find the key with `kubectl ringkv top keys` (locally, `kv-operator local top \
         keys`), and if its requests are slow or throttled, spread them over several keys, as the \
         guide to write sharding describes (docs/data-modelling.md#hot-keys)",
        found.join(", ")
    );
    ConditionUpdate::yes(ConditionType::HotKey, Reason::KeyTooHot, message)
}

/// Warns of tables whose description claims an encryption that does not happen.
#[must_use]
pub fn encryption_ignored(view: &ClusterView) -> Option<ConditionUpdate> {
    let cluster = view.cluster.as_ref();
    let cluster = cluster.filter(|cluster| cluster.tables_with_unused_keys > 0)?;
    let message = format!(
        "DescribeTable reports a KMS key for some tables, but ringkv does not encrypt them. \
         Encrypt the volumes instead. Number of tables: {}. Examples: {}.",
        cluster.tables_with_unused_keys,
        cluster.unused_key_examples.join(", ")
    );
    let condition = ConditionType::EncryptionIgnored;
    Some(ConditionUpdate::yes(
        condition,
        Reason::KmsKeyNotUsed,
        message,
    ))
}

/// Reports whether the replica limit keeps partitions from splitting.
#[must_use]
pub fn splits_blocked(view: &ClusterView) -> ConditionUpdate {
    use ConditionType::SplitsBlocked;
    let cluster = view.cluster.as_ref();
    let Some(cluster) = cluster.filter(|cluster| cluster.blocked_splits > 0) else {
        return ConditionUpdate::no(SplitsBlocked, Reason::NoBlockedSplits, "");
    };
    let full = cluster.nodes.iter().filter(|node| node.blocks_splits);
    let full: Vec<String> = full
        .map(|node| format!("{} ({} replicas)", node.name, node.replicas_max))
        .collect();
    // The nodes come last, because a long message is cut off.
    let message = format!(
        "Partitions cannot split because their nodes are at the replica limit. Raise spec.nodes, \
         raise the memory limit in spec.resources, or delete unused tables and indexes. \
         Blocked partitions: {}. Nodes at the limit: {}.",
        cluster.blocked_splits,
        full.join(", ")
    );
    ConditionUpdate::yes(SplitsBlocked, Reason::ReplicaLimitReached, message)
}

/// Rounds a number down to two significant digits.
pub(super) fn two_digits(number: u64) -> u64 {
    let mut unit = 1_u64;
    while number / unit >= 100 {
        unit *= 10;
    }
    number / unit * unit
}

#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn lossy(number: u64) -> f64 {
    number as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "an estimate, never negative"
)]
fn whole(number: f64) -> u64 {
    number.max(0.0) as u64
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::{GetClusterResponse, HotKey};

    use super::*;
    use crate::reconcile::apply::DryRun;

    #[test]
    fn hot_key_message_names_the_command() {
        let hot = HotKey {
            table: "rides".to_owned(),
            ..HotKey::default()
        };
        let view = ClusterView {
            cluster: Some(GetClusterResponse {
                hot_keys: vec![hot],
                ..GetClusterResponse::default()
            }),
            ..ClusterView::default()
        };
        let found = hot_key(&view);
        assert!(
            found.message.contains("`kubectl ringkv top keys`"),
            "{}",
            found.message
        );
    }

    #[test]
    fn blocked_splits_name_the_full_nodes_and_the_remedy() {
        assert!(!splits_blocked(&ClusterView::default()).holds);
        let node = |name: &str, blocks_splits| kv_proto::admin::Node {
            name: name.to_owned(),
            replicas_max: 1024,
            blocks_splits,
            ..Default::default()
        };
        let view = ClusterView {
            cluster: Some(GetClusterResponse {
                blocked_splits: 2,
                nodes: vec![node("a", false), node("b", true)],
                ..GetClusterResponse::default()
            }),
            ..ClusterView::default()
        };
        let ConditionUpdate { holds, message, .. } = splits_blocked(&view);
        assert!(holds && message.contains("Raise spec.nodes"), "{message}");
        assert!(message.ends_with("limit: b (1024 replicas)."), "{message}");
    }

    #[test]
    fn upgrade_step_names_the_end_of_the_soak() {
        let soaking = Plan {
            activity: Some(Activity::Upgrading),
            soak_ends_ms: Some(600_500),
            ..Plan::default()
        };
        let text = step(&soaking, &ClusterView::default());
        assert!(text.contains("not before 1970-01-01T00:10:00Z"), "{text}");
    }

    #[test]
    fn numbers_keep_two_digits() {
        assert_eq!(
            [0, 7, 99, 100, 129, 98_765].map(two_digits),
            [0, 7, 99, 100, 120, 98_000]
        );
    }

    #[test]
    fn plan_status_is_bounded() {
        let nodes: Vec<String> = (1..=1_000).map(|id| format!("rides-{id}")).collect();
        let waiting = nodes
            .iter()
            .map(|node| format!("{node} will be drained once rides-7 is up again"));
        let busy = Plan {
            activity: Some(Activity::Scaling),
            waiting: waiting.collect(),
            joining: nodes.clone(),
            leaving: nodes,
            ..Plan::default()
        };
        let nothing = Applied::nothing(DryRun::WithOperator);
        let found = plan(&busy, &nothing, &ClusterView::default()).expect("a plan");
        assert_eq!(
            (found.joining.len(), found.leaving.len()),
            (NAMES_MAX, NAMES_MAX)
        );
        let waits = found.waiting_for.expect("a reason");
        assert!(waits.starts_with("rides-1 will be drained"), "{waits}");
        assert_eq!(waits.chars().count(), MESSAGE_CHARS_MAX);
        assert!(found.step.len() < 200, "{}", found.step);
    }
}
