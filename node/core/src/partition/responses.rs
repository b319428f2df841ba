//! Builds the error responses of a partition.

use crate::admission::Throttle;
use crate::time::HlcTimestamp;
use crate::wire::{Forward, ForwardResponse, Rejection};

/// The furthest that a deadline may lie in the future, in milliseconds. This bounds how long a
/// request ID stays in the dedup table.
const DEADLINE_MAX_MS: u64 = 120_000;

/// Returns whether a rejection depends on stored data. Only a verified leader may return such a
/// rejection.
pub(super) fn depends_on_read(reply: &ForwardResponse) -> bool {
    [
        Rejection::ConditionFailed,
        Rejection::Validation,
        Rejection::Conflict,
        Rejection::InProgress,
    ]
    .iter()
    .any(|&r| reply.rejection == Some(r as i32))
}

/// Rejects a request whose deadline has passed or is too far ahead, by the partition's HLC. A
/// distant deadline would keep its ID in the dedup table for too long. A wrong wall clock can cause
/// either case, so the response includes the partition's time.
pub(super) fn check_deadline(forward: &Forward, time: HlcTimestamp) -> Option<ForwardResponse> {
    let deadline = HlcTimestamp(forward.deadline);
    let (why, message) = if time > deadline {
        (Rejection::Expired, "the deadline has passed")
    } else if deadline.wall_ms() > time.wall_ms() + DEADLINE_MAX_MS {
        let message = "the clock of the node that forwarded the request is far ahead of the leader's: synchronize the nodes' clocks";
        (Rejection::Throttled, message)
    } else {
        return None;
    };
    Some(ForwardResponse {
        time: time.0,
        ..rejection(forward, why, message)
    })
}

/// Builds an error response to `forward`.
pub(super) fn rejection(
    forward: &Forward,
    rejection: Rejection,
    message: impl Into<String>,
) -> ForwardResponse {
    ForwardResponse {
        id: forward.id,
        group: forward.group,
        rejection: Some(rejection as i32),
        message: message.into(),
        ..Default::default()
    }
}

/// Builds the response to a throttled request.
pub(super) fn throttled(forward: &Forward, throttle: Throttle) -> ForwardResponse {
    ForwardResponse {
        throttle_reason: throttle.table_part().map(|part| part as i32),
        ..rejection(forward, Rejection::Throttled, throttle.message())
    }
}
