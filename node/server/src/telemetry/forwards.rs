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
    let trace = caller.trace.as_str();
    tracing::debug!(
        request = id_of(trace),
        node = from.0,
        partition = forward.group,
        attempt = forward.attempt,
        "a request was forwarded here"
    );
    forwarded(trace, from.0, forward.group);
}
