//! The conditions `Reconciling` and `Stalled`, which tell deployment tools whether to wait. See
//! [`kstatus`].

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kv_crd::condition::{self, ConditionType, ConditionUpdate, Reason};
use kv_crd::kstatus;

use super::inputs::Inputs;
use crate::plan::Activity;

/// Derives the condition from the others. Work that follows no change of the spec, or that can wait
/// for days, holds up no deployment: rebalancing, certificate renewal, the soak period of an
/// upgrade, and the wait for a maintenance window.
pub fn summary(
    inputs: &Inputs<'_>,
    updates: &[ConditionUpdate],
    before: &[Condition],
) -> Option<ConditionUpdate> {
    use Activity::{Configuring, Replacing, Restarting, Scaling};
    let find = |type_| updates.iter().find(|update| update.type_ == type_);
    let progressing = find(ConditionType::Progressing)?;
    match progressing.reason {
        Reason::InvalidSpec | Reason::ChangeNotSupported | Reason::Blocked => {
            return Some(kstatus::stalled(progressing));
        }
        Reason::Creating | Reason::Hibernating => return Some(kstatus::reconciling(progressing)),
        Reason::Paused => return None,
        _ => {}
    }
    if let Some(message) = inputs.applied.rejected_write() {
        let stalled = ConditionUpdate::yes(ConditionType::Stalled, Reason::StepFailed, message);
        return Some(stalled);
    }
    let activity = inputs.plan.nodes().activity;
    if matches!(
        activity,
        Some(Replacing | Scaling | Restarting | Configuring)
    ) {
        return Some(kstatus::reconciling(progressing));
    }
    // A rollout is complete only once its last node is up. A later failure does not reopen it.
    let observed = inputs.object.status.as_ref();
    let observed = observed.and_then(|status| status.observed_generation);
    let is_open = observed != inputs.object.metadata.generation
        || condition::holds(before, ConditionType::Reconciling);
    let ready = find(ConditionType::Ready)?;
    (is_open && ready.reason != Reason::Serving).then(|| kstatus::reconciling(ready))
}
