//! Short descriptions of frames and inputs for the trace.

use bytes::Bytes;
use kv_core::reactor::Input;
use kv_core::wire;

/// Describes a frame.
pub(super) fn describe_frame(frame: &Bytes) -> String {
    if let Some(Ok(direct)) = wire::direct::DirectFrame::decode(frame) {
        return abbreviate(&format!("{direct:?}"));
    }
    match wire::decode(frame, |_| true) {
        Ok(wire::Frame::Message(kind)) => abbreviate(&format!("{kind:?}")),
        Ok(wire::Frame::Raft(messages)) => {
            let parts = messages.iter().map(|raft| {
                let m = &raft.message;
                let (kind, rejected) = (m.get_msg_type(), if m.reject { format!(" rejected, has {}", m.reject_hint) } else { String::new() });
                let entries: Vec<_> = m.entries.iter().map(|e| (e.index, e.term)).collect();
                let context = if m.context.is_empty() { "" } else { " with context" };
                format!("[group {} {kind:?} {}→{} term {} at {}@{} {entries:?} commit {}{rejected}{context}]", raft.group, m.from, m.to, m.term, m.index, m.log_term, m.commit)
            });
            parts.collect()
        }
        Ok(wire::Frame::Heartbeats(heartbeats)) => {
            let (sent_at, echo) = (heartbeats.sent_at, heartbeats.echo);
            let parts = heartbeats.heartbeats.iter().map(|heartbeat| {
                format!(
                    "[group {} {}→{} term {} commit {}]",
                    heartbeat.group, heartbeat.from, heartbeat.to, heartbeat.term, heartbeat.commit
                )
            });
            format!(
                "beats at {sent_at} for {echo}: {}",
                parts.collect::<String>()
            )
        }
        Ok(wire::Frame::Relay { to, frame, .. }) => format!("for {to}: {}", describe_frame(&frame)),
        Ok(wire::Frame::Relayed { from, frame }) => {
            format!("of {from}: {}", describe_frame(&frame))
        }
        Err(_) if wire::kind_name(frame) == "probe" => "probe".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Describes an input.
pub(super) fn describe_input(input: &Input) -> String {
    match input {
        Input::Frame(from, frame) => format!("from {from}: {}", describe_frame(frame)),
        other => abbreviate(&format!("{other:?}")),
    }
}

/// Truncates a text to 160 characters.
pub(super) fn abbreviate(text: &str) -> String {
    text.chars().take(160).collect()
}
