//! The disk work of snapshot transfers, which a reactor must not wait for.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use flume::{Receiver, Sender};
use kv_core::reactor::Input;
use kv_core::store::{ColumnFamily, KeyRange, Result, Snapshot, Store, key_after};

use super::disk_full::SpaceWaiter;
use super::mailbox::Mailboxes;
use super::{OnFatal, engine_thread};

/// The length of the stager's queue. It rarely fills, because a sender waits until its chunks are
/// staged.
pub const JOBS_MAX: usize = 64;

/// An engine snapshot that is being sent.
pub struct OpenSnapshot {
    pub snapshot: Box<dyn Snapshot>,
    /// The rows that have not been read.
    pub ranges: VecDeque<KeyRange>,
}

impl OpenSnapshot {
    /// Reads the next piece of a transfer, which ends after `max_bytes`.
    pub fn read(&mut self, transfer: u64, max_bytes: usize) -> Result<Input> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        while let Some(range) = self.ranges.front_mut() {
            self.snapshot.scan(range, false, &mut |key, value| {
                bytes += key.len() + value.len();
                let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                pairs.push((range.column_family, key, value));
                bytes < max_bytes
            })?;
            if let Some((_, last, _)) = pairs.last().filter(|_| bytes >= max_bytes) {
                range.start = key_after(last);
                break;
            }
            self.ranges.pop_front();
        }
        let done = self.ranges.is_empty();
        Ok(Input::SnapshotPiece {
            transfer,
            pairs,
            done,
        })
    }
}

/// A step in receiving a snapshot.
pub enum Job {
    Stage(u64, Vec<(ColumnFamily, Bytes, Bytes)>),
    Unstage(u64),
    /// Passes an input to a reactor.
    Notify(u32, Box<Input>),
    Install(engine_thread::Install),
}

/// The thread that executes the jobs of all reactors in order.
pub struct Stager {
    pub store: Arc<dyn Store>,
    pub engine: Sender<engine_thread::Job>,
    pub mailboxes: Arc<Mailboxes>,
    pub space_waiter: SpaceWaiter,
    pub fatal: OnFatal,
}

impl Stager {
    /// Runs until all reactors have stopped.
    pub fn run(self, jobs: &Receiver<Job>) {
        if let Err(error) = jobs.iter().try_for_each(|job| self.execute(job)) {
            (self.fatal)(error.into());
        }
    }

    fn execute(&self, job: Job) -> Result<()> {
        let (store, waiter) = (&self.store, &self.space_waiter);
        match job {
            Job::Stage(stage, pairs) => {
                waiter.retry_until_space("a snapshot chunk", || store.stage(stage, &pairs))?
            }
            Job::Unstage(stage) => {
                waiter.retry_until_space("the removal of a snapshot", || store.unstage(stage))?
            }
            Job::Notify(reactor, input) => self.mailboxes.notify(reactor, *input),
            // This fails only if the engine thread has stopped the node.
            Job::Install(install) => drop(self.engine.send(engine_thread::Job::Install(install))),
        }
        Ok(())
    }
}
