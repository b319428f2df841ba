//! The condition `DataInconsistent`, which reports damaged nodes and the findings of scrubs.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kv_crd::condition::{ConditionType, ConditionUpdate, Reason};
use kv_proto::admin::{GetClusterResponse, MembershipState};

use super::backup::time;
use super::inputs::keep;

/// Computes the condition, and sets `degraded` if nothing more serious is wrong. While no node
/// responds, the previous condition is kept.
pub fn integrity(
    known: Option<&GetClusterResponse>,
    before: &[Condition],
    degraded: &mut ConditionUpdate,
) -> ConditionUpdate {
    let type_ = ConditionType::DataInconsistent;
    let none = |message| ConditionUpdate::no(type_, Reason::NoInconsistencies, message);
    let Some(known) = known else {
        let reasons = [Reason::NodesDamaged, Reason::DataDiffers];
        return keep(before, type_, &reasons).unwrap_or_else(|| none(String::new()));
    };
    let Some((reason, message)) = problem(known) else {
        return none(match known.scrubbed_ms {
            0 => String::new(),
            ms => format!("all replicas were last compared at {}", time(ms)),
        });
    };
    if !degraded.holds || degraded.reason == Reason::UnderReplicated {
        *degraded = ConditionUpdate::yes(ConditionType::Degraded, reason, message.clone());
    }
    ConditionUpdate::yes(type_, reason, message)
}

fn problem(known: &GetClusterResponse) -> Option<(Reason, String)> {
    let nodes = known
        .nodes
        .iter()
        .filter(|node| node.state() != MembershipState::Removed);
    let damaged: Vec<_> = nodes.filter(|node| node.damaged_ms > 0).collect();
    let mut parts = Vec::new();
    if !known.inconsistencies.is_empty() {
        parts.push(format!(
            "{}. Create such an index again, or restore such a table",
            known.inconsistencies.join("; ")
        ));
    }
    if !damaged.is_empty() {
        let names: Vec<&str> = damaged.iter().map(|node| node.name.as_str()).collect();
        let remedy = match known.replication_factor {
            1 => "There is no other replica, so run the `salvage` command or restore a backup",
            _ => "Other replicas serve the data, and the damaged nodes are replaced one at a time",
        };
        // The causes come last, because a long message is cut off.
        let causes = damaged
            .iter()
            .map(|it| format!("{}: {}", it.name, it.damage));
        parts.push(format!(
            "the data of {} is damaged. {remedy}. {}",
            names.join(", "),
            causes.collect::<Vec<_>>().join("; ")
        ));
    }
    let reason = if known.inconsistencies.is_empty() {
        Reason::NodesDamaged
    } else {
        Reason::DataDiffers
    };
    (!parts.is_empty()).then(|| (reason, parts.join("; ")))
}
