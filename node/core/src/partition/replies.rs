//! Builds the error responses of a partition.

use crate::api::{Error, Pressed};
use crate::time::Hybrid;
use crate::wire::{Forward, ForwardReply, Refusal};

/// The furthest that a deadline may lie in the future, in milliseconds. This bounds how long a
/// request ID stays in the dedup table.
const DEADLINE_MAX_MS: u64 = 120_000;

/// Returns whether a rejection depends on stored data. Only a verified leader may return such a
/// rejection.
pub(super) fn depends_on_read(reply: &ForwardReply) -> bool {
    [
        Refusal::ConditionFailed,
        Refusal::Validation,
        Refusal::Conflict,
        Refusal::InProgress,
    ]
    .iter()
    .any(|&r| reply.refusal == Some(r as i32))
}

/// Rejects a request whose deadline has passed or is too far ahead, by the partition's HLC. A
/// distant deadline would keep its ID in the dedup table for too long. A wrong wall clock can cause
/// either case, so the response includes the partition's time.
pub(super) fn misdated(forward: &Forward, time: Hybrid) -> Option<ForwardReply> {
    let deadline = Hybrid(forward.deadline);
    let (why, message) = if time > deadline {
        (Refusal::Expired, "the deadline has passed")
    } else if deadline.wall_ms() > time.wall_ms() + DEADLINE_MAX_MS {
        let message = "the clock of the node that forwarded this is far ahead";
        (Refusal::Throttled, message)
    } else {
        return None;
    };
    Some(ForwardReply {
        time: time.0,
        ..refusal(forward, why, message)
    })
}

/// Builds an error response to `forward`.
pub(super) fn refusal(
    forward: &Forward,
    refusal: Refusal,
    message: impl Into<String>,
) -> ForwardReply {
    ForwardReply {
        id: forward.id,
        group: forward.group,
        refusal: Some(refusal as i32),
        message: message.into(),
        ..Default::default()
    }
}

/// Builds a throttling response that names the overloaded part of the table.
pub(super) fn pressed(forward: &Forward, part: Pressed) -> ForwardReply {
    let error = Error::Pressed(part).to_string();
    ForwardReply {
        pressed: Some(part as i32),
        ..refusal(forward, Refusal::Throttled, error)
    }
}
