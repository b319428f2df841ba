//! The `Progressing` condition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kv_crd::condition::{self, ConditionType, ConditionUpdate, Reason};

use super::inputs::{Inputs, keep};
use super::progress;
use crate::plan::Activity;

pub fn progressing(
    inputs: &Inputs<'_>,
    ready: &ConditionUpdate,
    before: &[Condition],
) -> ConditionUpdate {
    use ConditionType::Progressing;
    if let Some(rejected_spec) = inputs.rejected_spec {
        return ConditionUpdate::no(Progressing, rejected_spec.reason, &rejected_spec.message);
    }
    if inputs.applied.dry_run().is_some()
        && let Some(kept) = keep(
            before,
            Progressing,
            &[Reason::InvalidSpec, Reason::ChangeNotSupported],
        )
    {
        // Only the operator that watches the file knows whether the spec has been corrected.
        return kept;
    }
    if inputs.plan.nodes().blocked.is_some() {
        return ConditionUpdate::no(
            Progressing,
            Reason::Blocked,
            "an administrator must intervene; see the Degraded and DataLost conditions",
        );
    }
    if inputs.cluster.is_paused {
        let plan = inputs.plan.nodes();
        let message = match plan.activity {
            Some(_) => {
                let step = progress::step(plan, inputs.observed.view());
                format!("spec.paused is true; when it is removed, this continues: {step}")
            }
            None => "spec.paused is true".to_owned(),
        };
        return ConditionUpdate::no(Progressing, Reason::Paused, message);
    }
    let done = ConditionUpdate::no(
        Progressing,
        Reason::UpToDate,
        "the cluster matches the spec",
    );
    // A generation stays up to date once it has been reached. A later node failure is reported as
    // `Degraded`.
    let generation = inputs.object.metadata.generation.unwrap_or(1);
    let was_done = condition::find(before, Progressing).is_some_and(|before| {
        before.observed_generation == Some(generation)
            && before.reason == Reason::UpToDate.to_string()
    });
    if let Some(activity) = inputs.plan.nodes().activity {
        return active(inputs, activity);
    }
    let is_created = condition::find(before, Progressing)
        .is_some_and(|before| before.reason != Reason::Creating.to_string());
    if was_done || ready.holds {
        return done;
    }
    if is_created {
        // The spec asks for nothing new. The other conditions report the problem.
        return keep(before, Progressing, &[Reason::UpToDate]).unwrap_or(done);
    }
    ConditionUpdate::yes(Progressing, Reason::Creating, &ready.message)
}

/// Describes the change in progress, or the reason why it is waiting.
fn active(inputs: &Inputs<'_>, activity: Activity) -> ConditionUpdate {
    let plan = inputs.plan.nodes();
    let waiting = plan.waiting.iter().chain(inputs.applied.waiting());
    let waiting: Vec<&str> = waiting.map(String::as_str).collect();
    if activity == Activity::OutsideWindow {
        let reason = Reason::OutsideWindow;
        return ConditionUpdate::yes(ConditionType::Progressing, reason, waiting.join("; "));
    }
    if plan.only_retries() || !inputs.applied.waiting().is_empty() {
        let is_moving = inputs
            .observed
            .view()
            .cluster
            .as_ref()
            .is_some_and(|known| known.moves_left > 0);
        // The data plane also moves replicas on its own. Those moves are no progress for a drain
        // that lacks space.
        if !waiting.is_empty() && (!is_moving || plan.lacks_space) {
            return ConditionUpdate::yes(
                ConditionType::Progressing,
                Reason::Waiting,
                waiting.join("; "),
            );
        }
    }
    let reason = match activity {
        Activity::Replacing => Reason::Replacing,
        Activity::Scaling => Reason::Scaling,
        Activity::Restarting => Reason::Restarting,
        Activity::Configuring => Reason::Configuring,
        Activity::Certificates => Reason::RotatingCertificates,
        Activity::Upgrading => Reason::Upgrading,
        Activity::Rebalancing => Reason::Rebalancing,
        Activity::OutsideWindow => Reason::OutsideWindow,
    };
    let step = progress::step(plan, inputs.observed.view());
    let parts: Vec<&str> = std::iter::once(step.as_str()).chain(waiting).collect();
    ConditionUpdate::yes(ConditionType::Progressing, reason, parts.join("; "))
}
