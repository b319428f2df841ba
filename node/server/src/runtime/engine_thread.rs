//! The engine thread, which runs flushes and snapshot installations. Both are slow and end with an
//! fsync, so the thread collects jobs and lets them share one flush.

use std::time::{Duration, Instant};

use flume::{Receiver, RecvTimeoutError};
use kv_core::reactor::jobs::JobQueue;
pub use kv_core::reactor::jobs::{Install, Job};
use kv_core::store::{Error, Store};

use super::disk_full::{RETRY_INTERVAL, SpaceWaiter};
use super::mailbox::Mailboxes;
use super::{FatalError, OnFatal};

/// The minimum time from the start of a round with installations to the next round. Every flush
/// adds files to level 0, and many small ones would stall writes.
const INSTALL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a reactor's flush waits for the other reactors to join it.
const JOIN_TIMEOUT: Duration = Duration::from_millis(50);

/// Runs jobs until all reactors have stopped. No reactor waits for the jobs that are left then, and
/// the log still has the unflushed data.
pub fn run(
    store: &dyn Store,
    jobs: &Receiver<Job>,
    mailboxes: &Mailboxes,
    space_waiter: &SpaceWaiter,
    fatal: &OnFatal,
) {
    let mut queue = JobQueue::default();
    let (mut next_round, mut was_full) = (Instant::now(), false);
    while collect(&mut queue, jobs, mailboxes, next_round).is_some() {
        if queue.has_installs() {
            next_round = Instant::now() + INSTALL_INTERVAL;
        }
        match queue.run(store, |reactor, input| mailboxes.notify(reactor, input)) {
            Ok(()) => was_full = false,
            Err(Error::Full(why)) => {
                if !std::mem::replace(&mut was_full, true) {
                    tracing::error!(%why, "the disk is full: a flush or a snapshot installation waits for space; free space or enlarge the volume");
                }
                space_waiter.report_full();
                next_round = Instant::now() + RETRY_INTERVAL;
            }
            Err(error) => return fatal(FatalError::from(error)),
        }
    }
}

/// Queues the jobs of a round that begins no earlier than `not_before`. Returns `None` once all
/// reactors have stopped.
fn collect(
    queue: &mut JobQueue,
    jobs: &Receiver<Job>,
    mailboxes: &Mailboxes,
    not_before: Instant,
) -> Option<()> {
    if queue.is_empty() {
        queue.push(jobs.recv().ok()?);
    }
    let mut join_deadline = None;
    loop {
        let mut deadline = not_before;
        if (1..mailboxes.reactors() as usize).contains(&queue.flushes()) {
            deadline = deadline.max(*join_deadline.get_or_insert_with(|| {
                // A reactor joins the flush in its next step.
                (0..mailboxes.reactors()).for_each(|reactor| mailboxes.wake(reactor));
                Instant::now() + JOIN_TIMEOUT
            }));
        }
        match jobs.recv_deadline(deadline) {
            Ok(job) => queue.push(job),
            Err(RecvTimeoutError::Timeout) => return Some(()),
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
}
