//! The log thread, which implements group commit. It writes the pending appends of all reactors and
//! groups in one batch with one fsync. A separate thread purges truncated files concurrently.

use std::time::{Duration, Instant};

use flume::{Receiver, RecvTimeoutError, Sender};
use kv_core::reactor::Input;
use kv_core::store::{Error, LogStore, LogWrite};

use super::disk_full::SpaceWaiter;
use super::mailbox::{Event, Mailboxes};
use super::{FatalError, OnFatal};

/// An append from one reactor.
pub struct Job {
    pub reactor: u32,
    pub number: u64,
    pub writes: Vec<LogWrite>,
    pub sync: bool,
}

/// The maximum number of appends in one batch.
const JOBS_MAX: usize = 256;
/// A purge starts after this many appends or bytes. The byte limit is low because an idle group's
/// entries in an old file are rewritten only in the tenth purge.
const PURGE_EVERY_APPENDS: u64 = 4096;
const PURGE_EVERY_BYTES: usize = 16 << 20;
/// The maximum time between purges. It applies when nothing is appended, as on a full disk.
const PURGE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Appends batches until all reactors have stopped.
pub fn run(
    log: &dyn LogStore,
    jobs: &Receiver<Job>,
    purges: &Sender<()>,
    mailboxes: &Mailboxes,
    space_waiter: &SpaceWaiter,
    fatal: &OnFatal,
) {
    let mut done = vec![0u64; mailboxes.reactors() as usize];
    let (mut since_purge, mut bytes) = (0, 0);
    let mut writes: Vec<LogWrite> = Vec::new();
    while let Ok(first) = jobs.recv() {
        writes.clear();
        let mut sync = false;
        done.fill(0);
        for job in std::iter::once(first).chain(jobs.try_iter().take(JOBS_MAX - 1)) {
            since_purge += 1;
            sync |= job.sync;
            done[job.reactor as usize] = job.number;
            writes.extend(job.writes);
        }
        let entries = writes.iter().flat_map(|write| &write.entries);
        let batch_bytes = entries.map(|entry| entry.data.len()).sum::<usize>();
        bytes += batch_bytes;
        let began = Instant::now();
        // Each attempt is measured alone, because a full disk is not a slow one.
        let appended = space_waiter.retry_until_space("an append to the log", || {
            let (health, clock) = (&mailboxes.health, mailboxes.clock);
            health.begin_append(clock.mono_us());
            let appended = log.append(&writes, sync);
            health.end_append(batch_bytes, sync, clock.mono_us());
            appended
        });
        mailboxes.log_append.observe(began.elapsed().as_secs_f64());
        if let Err(error) = appended {
            // The state on disk is now unknown, so nothing that depends on it may be acknowledged.
            fatal(FatalError::from(error));
            return;
        }
        for (reactor, number) in done.iter().enumerate().filter(|(_, number)| **number > 0) {
            mailboxes.notify(reactor as u32, Input::Appended(*number));
        }
        if since_purge >= PURGE_EVERY_APPENDS || bytes >= PURGE_EVERY_BYTES {
            (since_purge, bytes) = (0, 0);
            // If the channel is full, a purge is already pending.
            let _ = purges.try_send(());
        }
    }
}

/// Purges truncated files on request and periodically, until the log thread has stopped.
/// `repair` follows a failed purge, and returns whether it has removed the cause.
pub fn purge(
    log: &dyn LogStore,
    repair: impl Fn() -> Result<bool, Error>,
    requests: &Receiver<()>,
    mailboxes: &Mailboxes,
    fatal: &OnFatal,
) {
    while requests.recv_timeout(PURGE_INTERVAL_MAX) != Err(RecvTimeoutError::Disconnected) {
        match log.purge() {
            Ok(replicas) if !replicas.is_empty() => {
                for sender in &mailboxes.senders {
                    let _ = sender.try_send(Event::Input(Input::WantFlush));
                }
            }
            Ok(_) => {}
            Err(Error::Full(why)) => {
                tracing::warn!(%why, "cannot purge old log files; will retry")
            }
            // An unreadable record would pin its file and all later ones until the disk is full.
            Err(error) => match repair() {
                Ok(true) => {}
                Ok(false) => return fatal(FatalError::from(error)),
                Err(error) => return fatal(FatalError::from(error)),
            },
        }
    }
}
