//! The engine thread, which runs flushes and snapshot installations. Both are slow and end with an
//! fsync.

use std::collections::VecDeque;

use flume::{Receiver, RecvTimeoutError};
use kv_core::ids::GroupId;
use kv_core::reactor::Input;
use kv_core::store::{Batch, Error, KeyRange, Result, Store};

use super::disk_full::{RETRY_INTERVAL, SpaceWaiter};
use super::mailbox::Mailboxes;
use super::{FatalError, OnFatal};

/// A slow operation on the engine.
pub enum Job {
    Flush {
        reactor: u32,
        number: u64,
    },
    Install {
        reactor: u32,
        group: GroupId,
        stage: u64,
        clear: Vec<KeyRange>,
        batch: Batch,
    },
}

impl Job {
    /// Runs the job. Returns the reactor to notify and the input for it.
    fn run(&self, store: &dyn Store) -> Result<(u32, Input)> {
        match self {
            Job::Flush { reactor, number } => {
                store.flush().map(|()| (*reactor, Input::Flushed(*number)))
            }
            Job::Install {
                reactor,
                group,
                stage,
                clear,
                batch,
            } => store
                .install(*stage, clear, batch)
                .map(|()| (*reactor, Input::Installed(*group))),
        }
    }
}

/// Runs jobs until all reactors have stopped.
pub fn run(
    store: &dyn Store,
    jobs: &Receiver<Job>,
    mailboxes: &Mailboxes,
    space_waiter: &SpaceWaiter,
    fatal: &OnFatal,
) {
    // Jobs that failed on a full disk go to the back of this queue, so that an installation without
    // space cannot block a flush. It is bounded, because a reactor has one flush in progress, and
    // one installation per group.
    let mut retries: VecDeque<Job> = VecDeque::new();
    loop {
        let job = if retries.is_empty() {
            match jobs.recv() {
                Ok(job) => job,
                Err(_) => return,
            }
        } else {
            match jobs.recv_timeout(RETRY_INTERVAL) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => match retries.pop_front() {
                    Some(job) => job,
                    None => continue,
                },
                // No reactor waits for these jobs any more, and the log still has the unflushed
                // data.
                Err(RecvTimeoutError::Disconnected) => return,
            }
        };
        match job.run(store) {
            Ok((reactor, input)) => mailboxes.notify(reactor, input),
            Err(Error::Full(why)) => {
                if retries.is_empty() {
                    tracing::error!(%why, "the disk is full: a flush or a snapshot installation waits for space; free space or enlarge the volume");
                }
                space_waiter.report_full();
                retries.push_back(job);
            }
            Err(error) => {
                fatal(FatalError::from(error));
                return;
            }
        }
    }
}
