//! The slow operations on the engine, flushes and installs, and how they share flushes. The runtime
//! and the simulator both run them through [`JobQueue`].
//!
//! ```text
//!   a round:  write all small installs ─► flush ─► confirm them and the flush jobs
//!             ─► one large install ─► confirm it
//! ```
//!
//! Invariant: a job is confirmed only by a flush that began after the job was queued and, for an
//! install, after its write succeeded.

use std::collections::VecDeque;

use super::Input;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::store::{Batch, Error, KeyRange, Result, Store};

/// A slow operation that a reactor has asked for.
#[derive(Debug)]
pub enum Job {
    Flush { reactor: u32, number: u64 },
    Install(Install),
}

/// The arguments of [`Store::install`], and the replica that waits for it.
#[derive(Debug)]
pub struct Install {
    pub reactor: u32,
    pub group: GroupId,
    pub stage: u64,
    pub clear: Vec<KeyRange>,
    pub batch: Batch,
}

/// The jobs that have not been confirmed. Their number is bounded, because a reactor has one flush
/// in progress, and limits its installs.
#[derive(Debug, Default)]
pub struct JobQueue {
    /// The installs that have not been written, and that are not known to be large.
    installs: Vec<Install>,
    large_installs: VecDeque<Install>,
    /// The confirmations that wait for the next flush, each with its reactor.
    unflushed: Vec<(u32, Input)>,
}

impl JobQueue {
    pub fn push(&mut self, job: Job) {
        match job {
            Job::Flush { reactor, number } => {
                self.unflushed.push((reactor, Input::Flushed(number)));
            }
            Job::Install(install) => self.installs.push(install),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unflushed.is_empty() && !self.has_installs()
    }

    /// Whether any install has yet to be written.
    pub fn has_installs(&self) -> bool {
        !self.installs.is_empty() || !self.large_installs.is_empty()
    }

    /// The number of reactors that wait for a flush of their own.
    pub fn flushes(&self) -> usize {
        let inputs = self.unflushed.iter().map(|(_, input)| input);
        inputs.filter(|it| matches!(it, Input::Flushed(_))).count()
    }

    /// Runs one round, and passes the input for each finished job to `confirm` with its reactor.
    /// A round includes only one large install, so that flushes do not wait for many of them.
    ///
    /// # Errors
    /// Returns [`Error::Full`] if any job lacked space. Such jobs stay queued, and do not hold up
    /// the others. After any other error, the store must no longer be used.
    pub fn run(&mut self, store: &dyn Store, mut confirm: impl FnMut(u32, Input)) -> Result<()> {
        let mut result = Ok(());
        let mut note_full = |error: Error| match error {
            Error::Full(_) => {
                result = Err(error);
                Ok(())
            }
            error => Err(error),
        };
        let early_flush = active(Mutant::ConfirmsInstallByEarlierFlush).then(|| store.flush());
        for install in std::mem::take(&mut self.installs) {
            let confirmation = (install.reactor, Input::Installed(install.group));
            match store.write_small_install(install.stage, &install.clear, &install.batch) {
                Ok(true) => self.unflushed.push(confirmation),
                Ok(false) => self.large_installs.push_back(install),
                Err(Error::Full(_)) if active(Mutant::ConfirmsFailedInstall) => {
                    self.unflushed.push(confirmation);
                }
                Err(error) => {
                    note_full(error)?;
                    self.installs.push(install);
                }
            }
        }
        if !self.unflushed.is_empty() {
            match early_flush.unwrap_or_else(|| store.flush()) {
                Ok(()) => {
                    for (reactor, input) in self.unflushed.drain(..) {
                        confirm(reactor, input);
                    }
                }
                Err(error) => note_full(error)?,
            }
        }
        if let Some(install) = self.large_installs.pop_front() {
            match store.install(install.stage, &install.clear, &install.batch) {
                Ok(()) => confirm(install.reactor, Input::Installed(install.group)),
                Err(error) => {
                    note_full(error)?;
                    self.large_installs.push_back(install);
                }
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::store::memory::{Fault, MemoryStore};
    use crate::store::{ColumnFamily, Reader as _};

    const LARGE: usize = 1 << 20;

    /// Stages one row of this size for a group, and queues its install.
    fn queue_install(queue: &mut JobQueue, store: &MemoryStore, group: u8, bytes: usize) {
        let row = (
            ColumnFamily::Data,
            Bytes::from(vec![group]),
            Bytes::from(vec![0; bytes]),
        );
        store.stage(group.into(), &[row]).unwrap();
        queue.push(Job::Install(Install {
            reactor: 0,
            group: GroupId(group.into()),
            stage: group.into(),
            clear: Vec::new(),
            batch: Batch::default(),
        }));
    }

    /// Runs a round, and checks that each install is durable when it is confirmed. Returns the
    /// confirmed groups and flush numbers, and whether any job lacked space.
    fn run(queue: &mut JobQueue, store: &MemoryStore) -> (Vec<u64>, bool) {
        let mut confirmed = Vec::new();
        let result = queue.run(store, |_, input| match input {
            Input::Installed(group) => {
                let row = store.copy().get(ColumnFamily::Data, &[group.0 as u8]);
                assert!(row.unwrap().is_some(), "{group} is not durable");
                confirmed.push(group.0);
            }
            Input::Flushed(number) => confirmed.push(number),
            other => panic!("{other:?}"),
        });
        (confirmed, matches!(result, Err(Error::Full(_))))
    }

    #[test]
    fn small_installs_and_flushes_go_before_large_installs() {
        let (mut queue, store) = (JobQueue::default(), MemoryStore::default());
        for (group, bytes) in [(1, LARGE), (2, 1), (3, LARGE), (4, 1)] {
            queue_install(&mut queue, &store, group, bytes);
        }
        let (reactor, number) = (1, 100);
        queue.push(Job::Flush { reactor, number });
        assert_eq!(queue.flushes(), 1);
        assert_eq!(run(&mut queue, &store), (vec![100, 2, 4, 1], false));
        assert_eq!(run(&mut queue, &store), (vec![3], false));
        assert!(queue.is_empty());
    }

    #[test]
    fn an_install_without_space_is_retried_and_holds_up_no_other() {
        let (mut queue, store) = (JobQueue::default(), MemoryStore::default());
        for group in 1..=3 {
            queue_install(&mut queue, &store, group, 1);
        }
        store.set_fault(Fault::Full);
        assert_eq!(run(&mut queue, &store), (vec![], true));
        store.set_fault(Fault::None);
        store.reject_next_install();
        assert_eq!(run(&mut queue, &store), (vec![2, 3], true));
        assert_eq!(run(&mut queue, &store), (vec![1], false));
    }
}
