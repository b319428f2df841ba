//! Derives a node's activities from the metadata, and runs their steps.
//!
//! ```text
//!   view ─► activities of this node ─► due? a free slot? ─► step ─► delay or back-off
//!                 └ an activity that is no longer listed is dropped at once
//! ```
//! The metadata leader's node manages jobs and archives. Uploads and tasks are spread over the live
//! nodes by their IDs. There are no leases: two nodes may briefly run the same activity, and every
//! step tolerates that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::{Either, RemoteHandle, select};
use futures::{FutureExt as _, StreamExt as _};
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::backup::{
    ArchiveState, BackupCommand, CloseArchive, Failure, Job, JobKind, Phase,
};
use kv_core::meta::records::{Node, NodeState};
use kv_core::meta::wire::MetaRejection;

use crate::task::{Delay, POLL};
use crate::timeline::{self, Fence};
use crate::{Error, Host, Result, archives, indexes, jobs, load, retention, scan, upload, verify};

/// The longest back-off after failures.
const BACK_OFF_MAX: Delay = Delay::from_secs(10);
/// An error is shown to users once an activity has failed this often in a row.
const FAILURES_SHOWN: u32 = 3;
/// The interval between the checks for a high backlog, in µs.
const BACKLOG_CHECK_US: u64 = 1_000_000;

/// The failures of a node's workers. Elections and splits do not count.
#[derive(Debug, Default)]
pub struct Stats {
    failures: AtomicU64,
}

impl Stats {
    /// Returns the number of failed steps.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}

/// Work that proceeds in steps. The numbers are the IDs of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    LimitBacklog,
    CleanScratch,
    Claim,
    OpenArchive {
        table: u64,
    },
    Archive(u64),
    Expire(u64),
    Job(u64),
    Purge(u64),
    VerifyBackup(u64),
    VerifyWindow(u64),
    Upload {
        archive: u64,
        group: u64,
    },
    /// `is_scan` gives the cluster's own scans a slot, so that they do not delay users' jobs.
    Task {
        is_scan: bool,
        id: u64,
        job: u64,
        rank: u64,
        from_client: bool,
    },
}

impl Activity {
    /// Returns the pool of slots that the activity's steps use, and the size of that pool.
    fn pool(self, tasks_max: usize) -> (u8, usize) {
        match self {
            Activity::LimitBacklog | Activity::CleanScratch | Activity::Claim => (0, 3),
            Activity::OpenArchive { .. } => (1, 4),
            // These steps mostly wait for a claim, which all of them share.
            Activity::Archive(_) => (2, 64),
            Activity::Expire(_) | Activity::Purge(_) => (3, 8),
            Activity::Job(_) => (4, 16),
            Activity::Upload { .. } => (5, 4),
            // A window that a reader has found damaged must not wait for a large backup.
            Activity::VerifyBackup(_) => (8, 1),
            Activity::VerifyWindow(_) => (9, 2),
            Activity::Task { is_scan: true, .. } => (6, 1),
            Activity::Task { is_scan: false, .. } => (7, tasks_max),
        }
    }

    fn is_administrators_task(self) -> bool {
        matches!(
            self,
            Activity::Task {
                is_scan: false,
                from_client: false,
                ..
            }
        )
    }

    /// Returns the job or the archive that the activity's errors belong to.
    fn subject(self) -> Option<u64> {
        match self {
            Activity::Archive(id) | Activity::Upload { archive: id, .. } => Some(id),
            Activity::Job(id) | Activity::Task { job: id, .. } => Some(id),
            _ => None,
        }
    }
}

/// The slots that running steps hold.
#[derive(Default)]
struct Pools {
    tasks_max: usize,
    running: BTreeMap<u8, usize>,
    has_administrators_task: bool,
}

impl Pools {
    /// Tasks are not preempted, and a client's task may run for hours. One task of the
    /// administrator may therefore start even if clients hold all slots.
    fn has_room(&self, activity: Activity) -> bool {
        let (pool, size) = activity.pool(self.tasks_max);
        self.running.get(&pool).copied().unwrap_or(0) < size
            || (activity.is_administrators_task() && !self.has_administrators_task)
    }

    fn add(&mut self, activity: Activity) {
        let (pool, _) = activity.pool(self.tasks_max);
        *self.running.entry(pool).or_default() += 1;
        self.has_administrators_task |= activity.is_administrators_task();
    }
}

fn is_alive(node: &Node) -> bool {
    matches!(node.state(), NodeState::Up | NodeState::Draining)
        && node.down_since_ms == 0
        && !node.failed
}

/// Whether the work with the number `id` falls to `me` among `nodes`.
fn is_mine(me: NodeId, nodes: &[u64], id: u64) -> bool {
    !nodes.is_empty() && nodes[(id % nodes.len() as u64) as usize] == me.0
}

/// Returns the IDs of the nodes that get work.
pub fn live_nodes(view: &View) -> Vec<u64> {
    let nodes = view.state.nodes.values();
    nodes
        .filter(|node| is_alive(node))
        .map(|node| node.id)
        .collect()
}

/// Returns the activities of a node. Each has a number whose change makes its next step due.
fn activities(view: &View, me: NodeId) -> BTreeMap<Activity, u64> {
    let (state, live) = (&*view.state, live_nodes(view));
    let mut all = BTreeMap::new();
    if !state.archives.is_empty() {
        all.insert(Activity::LimitBacklog, 0);
        let archived = state.tables.values().filter(|t| !t.archives().is_empty());
        for group in archived.flat_map(|table| state.groups_of(table.id)) {
            let listed = state
                .tables
                .get(&group.table)
                .into_iter()
                .flat_map(|t| t.archives());
            for archive in listed.filter_map(|listed| state.archives.get(&listed.id)) {
                let members = group.members.iter().map(|member| member.node);
                let members: Vec<u64> = members.filter(|node| live.contains(node)).collect();
                if is_mine(me, &members, group.id) {
                    let (id, group) = (archive.id, group.id);
                    all.insert(Activity::Upload { archive: id, group }, archive.wanted);
                }
            }
        }
    }
    if !state.jobs.is_empty() || !state.archives.is_empty() {
        all.insert(Activity::CleanScratch, 0);
    }
    for task in state
        .tasks
        .values()
        .filter(|t| !t.progress.is_done && is_mine(me, &live, t.id))
    {
        let Some(job) = state.jobs.get(&task.job) else {
            continue;
        };
        let activity = Activity::Task {
            is_scan: job.kind() == JobKind::Scan,
            id: task.id,
            job: job.id,
            rank: task.id - job.first_task,
            from_client: job.from_client,
        };
        all.insert(activity, 0);
    }
    // The backup of a deleted table is a time of its window.
    let backups = state.jobs.values();
    for job in backups.filter(|job| job.is_stored_backup() && job.expires_ms == 0) {
        all.extend(is_mine(me, &live, job.id).then_some((Activity::VerifyBackup(job.id), 0)));
    }
    for archive in state.archives.values().filter(|it| it.is_continuous()) {
        if archive.scans > 0 && archive.begins > 0 && is_mine(me, &live, archive.id) {
            all.insert(Activity::VerifyWindow(archive.id), archive.suspect);
        }
    }
    if view.meta_leader == Some(me) {
        add_management(view, &mut all);
    }
    all
}

fn add_management(view: &View, all: &mut BTreeMap<Activity, u64>) {
    let state = &*view.state;
    for table in state
        .tables
        .values()
        .filter(|table| table.recovery_days() > 0)
    {
        if table.can_be_backed_up() && state.open_recovery(table).is_none() {
            all.insert(Activity::OpenArchive { table: table.id }, 0);
        }
    }
    for archive in state.archives.values() {
        if archive.is_open() {
            let is_deleted = state.is_deleted(archive.table);
            let is_inherited = state.is_inherited(&archive.directory);
            all.insert(
                Activity::Archive(archive.id),
                archive.wanted + u64::from(is_deleted) + u64::from(is_inherited),
            );
        }
        if archive.is_continuous() {
            // The catalog entry must follow the state and the holes.
            let holes = archive.holes.iter().map(|hole| hole.first ^ hole.last);
            let listed = archives::listed_state(state, archive) as u64;
            let trigger = holes.fold(listed, u64::wrapping_add);
            all.insert(Activity::Expire(archive.id), trigger);
        }
    }
    for job in state.jobs.values() {
        if job.is_running() {
            let is_due = jobs::are_tasks_done(state, job) || state.is_stranded(job);
            let trigger = 2 * job.phase() as u64 + u64::from(is_due);
            all.insert(Activity::Job(job.id), trigger);
        } else if job.obsolete_ms > 0 {
            all.insert(Activity::Purge(job.id), job.obsolete_ms);
        }
    }
}

/// Runs one step on the current metadata. Returns the delay until the next one.
async fn step(
    host: &dyn Host,
    fence: &Fence,
    activity: Activity,
    trusted_ms: u64,
) -> Result<Delay> {
    let view = host.view();
    let state = &*view.state;
    let gone = || Error::Changed("the record was removed");
    let archive = |id: u64| state.archives.get(&id).ok_or_else(gone);
    let job = |id: u64| state.jobs.get(&id).ok_or_else(gone);
    match activity {
        Activity::LimitBacklog => archives::limit_backlog(host, state).await,
        Activity::CleanScratch => {
            let is_kept = |id: u64| {
                let view = host.view();
                view.state.tasks.contains_key(&id) && is_mine(host.node(), &live_nodes(&view), id)
            };
            retention::clean_scratch(host, is_kept).await
        }
        Activity::Claim => timeline::step(host, fence).await,
        Activity::OpenArchive { table } => archives::open(host, state, table).await,
        Activity::Archive(id) => archives::step(host, fence, state, archive(id)?).await,
        Activity::Expire(id) => {
            retention::expire(host, fence, state, archive(id)?, trusted_ms).await
        }
        // A job that has just failed has no tasks left, and would look ready to be published.
        Activity::Job(id) if !job(id)?.is_running() => Err(gone()),
        Activity::Job(id) => jobs::step(host, fence, state, job(id)?).await,
        Activity::Purge(id) => retention::purge(host, fence, state, job(id)?, trusted_ms).await,
        Activity::VerifyBackup(id) => {
            let backup = job(id)?.clone();
            drop(view);
            verify::backup_step(host, &backup).await
        }
        Activity::VerifyWindow(id) => {
            let archive = archive(id)?.clone();
            drop(view);
            verify::window_step(host, &archive).await
        }
        Activity::Upload { archive: id, group } => upload::step(host, archive(id)?, group).await,
        Activity::Task { id, job, .. } => {
            let task = state.tasks.get(&id).filter(|task| !task.progress.is_done);
            let task = task.ok_or_else(gone)?.clone();
            let job = state.jobs.get_shared(&job).ok_or_else(gone)?.clone();
            // A task may run for hours, and must not keep an old revision in memory.
            drop(view);
            match (job.kind(), job.phase()) {
                (JobKind::Export | JobKind::Import, _) => host.run_transfer(&job, task).await?,
                (JobKind::VerifyIndexes, _) => indexes::run(host, &job, &task).await?,
                (_, Phase::Scanning) => scan::run(host, &job, &task).await?,
                _ => load::run(host, &job, &task).await?,
            }
            Ok(POLL)
        }
    }
}

/// Returns the number of failures in a row from which an error is shown. Nothing probes the bucket
/// of an export or an import, and one attempt to reach it already includes many seconds of retries.
fn failures_shown(job: Option<&Job>, error: &Error) -> u32 {
    match error {
        Error::Bucket(_) if job.is_some_and(Job::is_transfer) => 1,
        _ => FAILURES_SHOWN,
    }
}

/// Counts an error, and records it in the metadata if users need to know. `is_last_attempt` is set
/// for an export or an import that has been failing for too long.
async fn handle_error(
    host: &dyn Host,
    stats: &Stats,
    activity: Activity,
    error: Error,
    failures: u32,
    is_last_attempt: bool,
) {
    let message = error.to_string();
    match &error {
        Error::Changed(_) => return,
        Error::Rejected(outcome) if outcome.rejection() == MetaRejection::Stale => return,
        Error::Cluster(_) => {}
        // No work waits for this claim, and the nodes' probes report a location that fails.
        _ if activity == Activity::Claim => {}
        _ => {
            stats.failures.fetch_add(1, Ordering::Relaxed);
        }
    }
    let Some(id) = activity.subject() else { return };
    let view = host.view();
    let (job, archive) = (view.state.jobs.get(&id), view.state.archives.get(&id));
    let is_shown =
        job.is_some_and(|j| !j.error.is_empty()) || archive.is_some_and(|a| !a.error.is_empty());
    let code = error.code().to_owned();
    // A progress report during the attempt has cleared the job's error.
    let is_unusable = matches!(error, Error::Bucket(_) | Error::NoLocation | Error::Key(_));
    let gives_up = is_last_attempt && is_shown && is_unusable;
    let command = match error.is_permanent() || gives_up {
        true if job.is_some() => BackupCommand::Fail(Failure { id, code, message }),
        true => BackupCommand::CloseArchive(CloseArchive {
            archive: id,
            state: ArchiveState::Interrupted as i32,
            message,
        }),
        false if is_shown || failures + 1 < failures_shown(job, &error) => return,
        false => BackupCommand::Note(Failure { id, code, message }),
    };
    // If this fails, the step is repeated and finds the error again.
    let _ = host.command(command).await;
}

/// The schedule of one activity.
#[derive(Default)]
struct Slot {
    /// See [`activities`].
    trigger: u64,
    /// When the next step is due, in monotonic µs.
    due_us: u64,
    /// The number of steps that have failed in a row.
    failures: u32,
    /// The running step, which ends when this is dropped. It returns `None` if it has failed.
    step: Option<RemoteHandle<Option<Delay>>>,
}

struct Supervisor {
    host: Arc<dyn Host>,
    stats: Arc<Stats>,
    fence: Arc<Fence>,
    slots: BTreeMap<Activity, Slot>,
    clock: retention::TrustedClock,
    /// Since when each export or import has shown an error, in monotonic µs. A client chooses its
    /// bucket and cannot cancel an export, so these jobs must not retry forever.
    failing_since_us: BTreeMap<u64, u64>,
    /// When the backlog was last checked, in monotonic µs.
    backlog_checked_us: u64,
    /// The revision and the metadata leader from which the activities were derived, and whether
    /// this node had to make regular claims.
    derived_from: (u64, Option<NodeId>, bool),
    /// Gets a message whenever a step ends.
    ended: futures::channel::mpsc::UnboundedSender<()>,
}

impl Supervisor {
    fn follow_metadata(&mut self) {
        let view = self.host.view();
        let makes_claims = view.meta_leader == Some(self.host.node())
            && view.state.is_loaded()
            && self.host.settings().is_location_shared
            && self.host.location().is_some();
        let current = (view.revision(), view.meta_leader, makes_claims);
        if std::mem::replace(&mut self.derived_from, current) == current {
            return;
        }
        let mut wanted = activities(&view, self.host.node());
        wanted.extend(makes_claims.then_some((Activity::Claim, 0)));
        self.slots
            .retain(|activity, _| wanted.contains_key(activity));
        for (activity, trigger) in wanted {
            let slot = self.slots.entry(activity).or_default();
            if std::mem::replace(&mut slot.trigger, trigger) != trigger {
                slot.due_us = 0;
            }
        }
        let before = std::mem::take(&mut self.failing_since_us);
        for job in view.state.jobs.values() {
            if job.is_transfer() && job.is_running() && !job.error.is_empty() {
                let since_us = before.get(&job.id).copied();
                let since_us = since_us.unwrap_or_else(|| self.host.now().mono_us);
                self.failing_since_us.insert(job.id, since_us);
            }
        }
    }

    /// Makes uploads due while the backlog is high. Otherwise the writes of one interval could
    /// exceed its limit, and leave a gap although the bucket works.
    fn hasten_uploads(&mut self, now_us: u64) {
        if now_us < self.backlog_checked_us + BACKLOG_CHECK_US {
            return;
        }
        self.backlog_checked_us = now_us;
        let conditions = self.host.conditions();
        if !conditions.is_backlog_high {
            return;
        }
        for (activity, slot) in &mut self.slots {
            if let Activity::Upload { archive, .. } = activity
                && slot.step.is_none()
                && slot.failures == 0
                && conditions.backlogs.get(archive).is_some_and(|b| *b > 0)
            {
                slot.due_us = slot.due_us.min(now_us);
            }
        }
    }

    fn collect_steps(&mut self, now_us: u64) {
        let back_off_max = BACK_OFF_MAX.min(Delay::from_millis(self.host.settings().interval_ms));
        for slot in self.slots.values_mut() {
            let Some(result) = slot.step.as_mut().and_then(|step| step.now_or_never()) else {
                continue;
            };
            let back_off = (POLL * (1 << slot.failures.min(10))).min(back_off_max);
            slot.failures = if result.is_some() {
                0
            } else {
                slot.failures + 1
            };
            // A trigger that came during the step has set the time to 0.
            let due_us = now_us.saturating_add(result.unwrap_or(back_off).as_micros() as u64);
            (slot.due_us, slot.step) = (slot.due_us.min(due_us), None);
        }
    }

    fn start_steps(&mut self, now_us: u64) {
        let settings = self.host.settings();
        let (tasks_max, retry_us) = (settings.tasks_max, settings.transfer_retry_ms * 1000);
        let trusted_ms = self.clock.read(&*self.host);
        let mut pools = Pools {
            tasks_max,
            ..Pools::default()
        };
        let mut due = Vec::new();
        for (activity, slot) in &mut self.slots {
            if slot.step.is_some() {
                pools.add(*activity);
            } else if slot.due_us <= now_us {
                due.push((*activity, slot));
            }
        }
        // The first tasks of a new job go before the later ones of a large job.
        due.sort_by_key(|(activity, slot)| match activity {
            Activity::Task { rank, .. } => *rank,
            _ => slot.due_us,
        });
        for (activity, slot) in due {
            if !pools.has_room(activity) {
                continue;
            }
            pools.add(activity);
            let (host, stats, failures) = (self.host.clone(), self.stats.clone(), slot.failures);
            let since_us = activity
                .subject()
                .and_then(|id| self.failing_since_us.get(&id).copied());
            let is_last = since_us.is_some_and(|since_us| now_us >= since_us + retry_us);
            let fence = self.fence.clone();
            let work = async move {
                match step(&*host, &fence, activity, trusted_ms).await {
                    Ok(delay) => return Some(delay),
                    Err(error) => {
                        handle_error(&*host, &stats, activity, error, failures, is_last).await;
                    }
                }
                None
            };
            let (work, handle) = work.remote_handle();
            let ended = self.ended.clone();
            self.host
                .spawn(work.map(move |()| drop(ended.unbounded_send(()))).boxed());
            (slot.step, slot.due_us) = (Some(handle), u64::MAX);
        }
    }
}

/// Runs the backup workers of a node. It never returns, and dropping it stops all of them.
pub async fn run(host: Arc<dyn Host>, stats: Arc<Stats>) {
    let (ended, mut ends) = futures::channel::mpsc::unbounded();
    let mut supervisor = Supervisor {
        host: host.clone(),
        stats,
        fence: Arc::new(Fence::new(&*host)),
        slots: BTreeMap::new(),
        clock: Default::default(),
        failing_since_us: BTreeMap::new(),
        backlog_checked_us: 0,
        derived_from: (0, None, false),
        ended,
    };
    let mut tick = host.sleep(POLL.as_micros() as u64);
    loop {
        while ends.next().now_or_never().is_some() {}
        supervisor.follow_metadata();
        let now_us = host.now().mono_us;
        supervisor.collect_steps(now_us);
        supervisor.hasten_uploads(now_us);
        supervisor.start_steps(now_us);
        tick = match select(tick, ends.next()).await {
            Either::Left(_) if supervisor.slots.is_empty() => {
                host.wait_for_change(supervisor.derived_from.0)
            }
            Either::Left(_) => host.sleep(POLL.as_micros() as u64),
            Either::Right((_, tick)) => tick,
        };
    }
}

#[cfg(test)]
mod tests;
