//! Logs and traces the requests that other nodes forward to this one.

use bytes::Bytes;
use kv_core::ids::NodeId;
use kv_core::wire::{self, Frame, PeerMessage, Target};
use kv_frontend::trace::{forwarded, id_of, is_exported};

/// If a peer's frame is a forwarded request, logs it at debug level and records a span.
pub(crate) fn trace_forward(from: NodeId, frame: &Bytes) {
    if !is_exported() && !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    // Requests address one group or reactor. Frames for all reactors carry only Raft messages.
    if matches!(wire::target(frame), Err(_) | Ok(Target::Every)) {
        return;
    }
    let Ok(Frame::Message(PeerMessage::Forward(forward))) = wire::decode(frame, |_| false) else {
        return;
    };
    let Some(caller) = forward.caller else { return };
    trace_forwarded(&caller.trace, from, forward.group, forward.attempt);
}

/// Logs at debug level that a peer has forwarded a request, and records a span.
pub(crate) fn trace_forwarded(trace: &str, from: NodeId, partition: u64, attempt: u32) {
    tracing::debug!(
        request = id_of(trace),
        node = from.0,
        partition,
        attempt,
        "a request was forwarded here"
    );
    if is_exported() {
        forwarded(trace, from.0, partition);
    }
}
