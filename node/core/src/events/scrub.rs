//! Derives the events of scrubs from changes to their record.

use super::{Event, Kind, Reason, TableName};
use crate::meta::MetaState;

/// Returns the events for a command that may have changed the record.
pub(super) fn scrub_events(before: &MetaState, after: &MetaState) -> Vec<Event> {
    let (old, new) = (&before.cluster.scrub, &after.cluster.scrub);
    let Some(new) = new.as_ref().filter(|_| old != new) else {
        return Vec::new();
    };
    let old = old.clone().unwrap_or_default();
    let event = |kind, reason, table: u64, detail: String| Event {
        table: after.tables.get(&table).map(|it| TableName::of(it, None)),
        detail: Some(detail),
        ..Event::new(kind, reason)
    };
    let findings = new.findings.iter();
    let found = findings.filter(|it| !old.findings.iter().any(|known| known.detail == it.detail));
    let found = found.map(|it| {
        event(
            Kind::DataInconsistent,
            Reason::Error,
            it.table,
            it.detail.clone(),
        )
    });
    let name = format!("scrub {}", new.pass);
    let step = match (new.ended_ms != old.ended_ms, new.unverified) {
        _ if new.pass != old.pass => Some((Kind::ScrubStarted, Reason::Requested, name)),
        (true, 0) => Some((Kind::ScrubFinished, Reason::Completed, name)),
        (true, count) => {
            let detail = format!("{name} could not compare all replicas of {count} partitions");
            Some((Kind::ScrubFinished, Reason::Unreachable, detail))
        }
        (false, _) => None,
    };
    let step = step.map(|(kind, reason, detail)| event(kind, reason, new.table, detail));
    found.chain(step).collect()
}
