//! The conditions of a cluster that is paused or hibernates.

use kv_crd::PlanStatus;
use kv_crd::condition::{ConditionType, ConditionUpdate, Reason};

use super::inputs::{Inputs, names_of};
use crate::plan::Hibernation;

/// Returns the `Paused` condition, if the cluster is paused.
pub fn paused(inputs: &Inputs<'_>) -> Option<ConditionUpdate> {
    let message = "the operator changes only access keys and client TLS, replaces no failed nodes \
                   and renews no node certificates; remove spec.paused to resume";
    let update = ConditionUpdate::yes(ConditionType::Paused, Reason::Paused, message);
    inputs.cluster.is_paused.then_some(update)
}

/// Returns `status.plan`, if the cluster is paused or hibernates.
pub fn plan(inputs: &Inputs<'_>) -> Option<PlanStatus> {
    let step = match &inputs.plan.nodes().hibernation {
        _ if inputs.cluster.is_paused => "paused",
        Some(Hibernation::Stopping(_)) => "stopping all nodes",
        Some(Hibernation::Stopped) => "hibernated",
        None => return None,
    };
    Some(PlanStatus {
        step: step.to_owned(),
        ..PlanStatus::default()
    })
}

/// Returns the conditions of a cluster that hibernates. Those that the nodes report are omitted, so
/// that no alert fires for them. So is `Ready` in the end, because kstatus would otherwise wait for
/// a cluster that matches its spec.
pub fn hibernation(inputs: &Inputs<'_>, hibernation: &Hibernation) -> Vec<ConditionUpdate> {
    use ConditionType::{Degraded, Hibernated, Progressing, Ready};
    let mut updates = match hibernation {
        Hibernation::Stopping(left) => {
            let names = names_of(&inputs.observed.inventory().nodes, left);
            let message = format!("spec.hibernate is true; waiting for {names} to stop");
            vec![
                ConditionUpdate::no(Ready, Reason::Hibernating, &message),
                ConditionUpdate::yes(Progressing, Reason::Hibernating, &message),
                ConditionUpdate::no(Hibernated, Reason::Hibernating, &message),
            ]
        }
        Hibernation::Stopped => {
            let message = "all nodes are stopped, and their volumes are kept; remove \
                           spec.hibernate to start them";
            vec![
                ConditionUpdate::no(
                    Progressing,
                    Reason::UpToDate,
                    "the cluster matches the spec",
                ),
                ConditionUpdate::yes(Hibernated, Reason::Hibernated, message),
            ]
        }
    };
    let failure = inputs.applied.failures().first().map(String::as_str);
    updates.push(match failure.or(inputs.applied.rejected_write()) {
        Some(failure) => ConditionUpdate::yes(Degraded, Reason::StepFailed, failure),
        None => ConditionUpdate::no(Degraded, Reason::AsExpected, ""),
    });
    updates
}
