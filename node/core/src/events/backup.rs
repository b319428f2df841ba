//! Derives the events of backups from changes to their records.

use super::{Event, Kind, Reason, TableName};
use crate::meta::MetaState;
use crate::meta::backup::{Archive, ArchiveState, Hole, Job, JobKind, JobState, timeline_name};

/// Returns the event for a change of a job's record. The cluster's own scans have none.
pub(super) fn job_event(old: Option<&Job>, new: Option<&Job>) -> Option<Event> {
    let job = new.or(old)?;
    let kind = match job.kind() {
        JobKind::Backup => "backup",
        JobKind::Restore => "restore",
        JobKind::Clone => "clone",
        JobKind::Export => "export",
        JobKind::Import => "import",
        JobKind::Verify => "verification",
        JobKind::VerifyIndexes => "index verification",
        JobKind::Scan => return None,
    };
    let mut detail = format!("{kind} {}", job.uid);
    let event = match (old.map(Job::state), new.map(Job::state)) {
        (None, Some(JobState::Running)) => Event::new(Kind::JobStarted, Reason::Requested),
        (Some(JobState::Running), Some(JobState::Running)) => return None,
        (Some(JobState::Running), Some(JobState::Completed)) => {
            Event::new(Kind::JobFinished, Reason::Completed)
        }
        (Some(JobState::Running), Some(JobState::Failed)) => {
            detail = format!("{detail}: {}", job.error);
            Event::new(Kind::JobFailed, Reason::Error)
        }
        (Some(JobState::Running), _) => Event::new(Kind::JobFinished, Reason::Cancelled),
        (_, Some(JobState::Completed)) if old?.error.is_empty() && !job.error.is_empty() => {
            detail = format!("{detail}: {}", job.error);
            Event::new(Kind::BackupDamaged, Reason::Error)
        }
        _ => return None,
    };
    let table = match &job.tables[..] {
        [only] => Some(TableName::of(&only.definition, None)),
        _ => None,
    };
    Some(Event {
        table,
        detail: Some(detail),
        ..event
    })
}

/// Returns the event for a command that has started a new timeline.
pub(super) fn timeline_event(before: &MetaState, after: &MetaState) -> Option<Event> {
    let (old, new) = (before.timeline().id, after.timeline().id);
    let name = |id| timeline_name(&after.cluster.cluster_id, id);
    (old != new).then(|| Event {
        detail: Some(format!("left timeline {} for {}", name(old), name(new))),
        ..Event::new(Kind::TimelineForked, Reason::FellBehind)
    })
}

/// Returns the events for a change of an archive's record.
pub(super) fn archive_events(state: &MetaState, old: &Archive, new: &Archive) -> Vec<Event> {
    let table = state.tables.get(&new.table).or(new.definition.as_ref());
    let event = |kind, detail: &String| Event {
        table: table.map(|table| TableName::of(table, None)),
        detail: Some(detail.clone()),
        ..Event::new(kind, Reason::Error)
    };
    let is_new = |hole: &&Hole| !old.holes.iter().any(|known| known.contains(hole.first));
    let holes = new.holes.iter().filter(is_new);
    let holes = holes.map(|hole| event(Kind::BackupDamaged, &hole.error));
    let is_interrupted = old.is_open() && new.state() == ArchiveState::Interrupted;
    let interrupted = is_interrupted.then(|| event(Kind::RecoveryInterrupted, &new.error));
    holes.chain(interrupted).collect()
}
