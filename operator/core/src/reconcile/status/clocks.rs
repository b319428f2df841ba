//! The condition `ClockSkew`. Its messages have no durations, which would change in every status.

use kv_crd::condition::{ConditionType, ConditionUpdate, Reason};
use kv_proto::admin::GetNodeStatusResponse;

use super::inputs::{Inputs, name_of};

/// A smaller difference between clocks is not reported, in ms.
const SKEW_MS_MIN: u64 = 5_000;
/// A shorter delay of deletions is not reported, in ms. Every restart of a cluster causes one.
const DELAY_MS_MIN: u64 = 60_000;

/// Reports wall clocks that the cluster does not follow.
pub fn clock_skew(inputs: &Inputs<'_>) -> Option<ConditionUpdate> {
    let (inventory, view) = (inputs.observed.inventory(), inputs.observed.view());
    let nodes_with = |is_affected: fn(&GetNodeStatusResponse) -> bool| {
        let nodes = view
            .nodes
            .iter()
            .filter(|(_, node)| node.status.as_ref().is_some_and(is_affected));
        let names: Vec<_> = nodes
            .map(|(id, _)| name_of(&inventory.nodes, *id))
            .collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let (reason, message) = if nodes_with(|it| it.clock_step_ms >= SKEW_MS_MIN).is_some() {
        let message = "the clocks of most nodes have stepped forward, so TTL and retention wait; \
                       if the new time is wrong, correct the clocks within an hour of the step, \
                       after which the cluster follows them";
        (Reason::ClocksStepped, message.to_owned())
    } else if let Some(names) = nodes_with(|it| it.clock_skew_ms.unsigned_abs() >= SKEW_MS_MIN) {
        let message = format!(
            "the clocks of these nodes differ from the cluster's time, and are ignored: {names}; \
             check the time synchronization of their machines"
        );
        (Reason::ClocksDiffer, message)
    } else {
        nodes_with(|it| it.deletion_delay_ms >= DELAY_MS_MIN)?;
        let message = "all nodes have started at a later time than they had recorded, so TTL and \
                       retention wait until the clocks have been steady for ten minutes; if the \
                       clocks are wrong, correct them now";
        (Reason::TimeUnconfirmed, message.to_owned())
    };
    Some(ConditionUpdate::yes(
        ConditionType::ClockSkew,
        reason,
        message,
    ))
}
