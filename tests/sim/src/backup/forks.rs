//! The fork scenario: a second history of the backup scenario's cluster writes to the same bucket.
//!
//! ```text
//!                 snapshot     resume
//!   original  ───────┼───────────┼ ─ ─ ─ ─ ─ ─►   stops (a rollback), or goes on (a copy)
//!   copy      ───────┤   down    ├────────────►
//! ```
//! A run is a function of its seed, so two worlds with one seed have the same disks until the
//! snapshot. The second one then loses power, and gets the bucket of the first and other random
//! numbers. Each world keeps its own history, so all invariants of the simulator hold in both.
//!
//! Invariants:
//! - Everything that is read from a timeline equals the history of that timeline's owner.
//! - The owner can read all its backups and recovery windows, whatever the other world has deleted.
//! - An original that is ahead when the copy resumes keeps its timeline, and the copy leaves it.

use kv_core::meta::backup::{JobKind, JobState, is_in_timeline};

use super::checks::Restored;
use super::{Backups, SECOND};
use crate::invariants::Result;
use crate::random::Random;
use crate::world::World;
use crate::{Options, Outcome, RUN_US};

/// The time for which one world runs before the other follows, in µs. It is shorter than most
/// requests to the bucket, so that those of the two worlds interleave.
const SLICE_US: u64 = 2_000;

/// What a world has read from the first timeline, whose owner is known only at the end of the run.
#[derive(Default)]
pub(super) struct Contested {
    restored: Vec<Restored>,
    errors: Vec<String>,
}

impl Backups {
    fn contested(&mut self, directory: &str) -> Option<&mut Contested> {
        let is_first = is_in_timeline(directory, &self.view.state.cluster.cluster_id);
        self.contested.as_mut().filter(|_| is_first)
    }

    /// Keeps a state that was read from `directory` for the comparison at the end of the run.
    pub(super) fn record(&mut self, directory: &str, restored: Restored) {
        match self.contested(directory) {
            Some(contested) => contested.restored.push(restored),
            None => self.restored.push(restored),
        }
    }

    /// Fails the run, unless another history may own `directory` and have deleted objects in it.
    pub(super) fn on_unreadable(&mut self, directory: &str, error: String) -> Result {
        match self.contested(directory) {
            Some(contested) => contested.errors.push(error),
            None => return Err(error),
        }
        Ok(())
    }

    pub(super) fn has_forked(&self) -> bool {
        self.view.state.timeline().id > 0
    }

    /// Returns the highest number of a claim on the first timeline in the bucket.
    fn highest_claim(&self) -> u64 {
        let prefix = format!("{}/claims/", self.view.state.cluster.cluster_id);
        let objects = self.bucket.objects.lock();
        let names = objects.keys().filter_map(|name| name.strip_prefix(&prefix));
        let numbers = names.filter_map(|name| u64::from_str_radix(name.get(..16)?, 16).ok());
        numbers.max().unwrap_or(0)
    }

    /// Compares the reads of the first timeline with the history of its owner.
    fn check_contested(&self, other: &Backups) -> Result {
        let Some(contested) = &self.contested else {
            return Ok(());
        };
        if let Some(error) = contested.errors.first().filter(|_| !self.has_forked()) {
            return Err(error.clone());
        }
        contested.restored.iter().try_for_each(|restored| {
            let (own, others) = (&self.history, &other.history);
            match (self.has_forked(), other.has_forked()) {
                (false, _) => restored.compare(own),
                (true, false) => restored.compare(others),
                // Both have left after a tie, and either may have owned the timeline until then.
                (true, true) => restored.compare(own).or_else(|_| restored.compare(others)),
            }
        })
    }

    /// Checks that the world's backups are intact, apart from those that it has inherited.
    fn check_own_backups(&self) -> Result {
        let state = &self.view.state;
        for job in state.jobs.values() {
            let is_backup = (job.kind(), job.state()) == (JobKind::Backup, JobState::Completed);
            if is_backup && !state.is_inherited(&job.directory) {
                for table in &job.tables {
                    let read = self.read(&table.directory, table.source, job.time);
                    read.map_err(|error| format!("backup {}: {error}", job.uid))?;
                }
            }
        }
        Ok(())
    }
}

fn check(original: &Backups, copy: &Backups, is_live: bool, is_ahead: bool) -> Result {
    let of = |world: &'static str| move |why: String| format!("{world}: {why}");
    original.check_contested(copy).map_err(of("the original"))?;
    copy.check_contested(original).map_err(of("the copy"))?;
    copy.check_own_backups().map_err(of("the copy"))?;
    // After a rollback that nothing has revealed, the copy is the only owner.
    if is_live || copy.has_forked() {
        original.check_own_backups().map_err(of("the original"))?;
    }
    match (original.has_forked(), copy.has_forked()) {
        (true, _) if is_ahead => Err("the copy has displaced the original".to_owned()),
        (false, false) if is_ahead || is_live => Err("two histories share a timeline".to_owned()),
        _ => Ok(()),
    }
}

/// Runs one seed.
pub(crate) fn run(options: Options) -> Outcome {
    let mut random = Random::new(options.seed ^ 0x666f_726b);
    let is_live = options.seed.is_multiple_of(2);
    let snapshot_us = random.between(10 * SECOND, 26 * SECOND);
    // A copy that resumes at once may be level with the original.
    let down_max_us = if random.chance(250) {
        SECOND
    } else {
        10 * SECOND
    };
    let resume_us = snapshot_us + random.between(SLICE_US, down_max_us);
    let [mut original, mut copy] = [(); 2].map(|()| {
        let mut world = World::backing_up(options);
        world.backups().contested = Some(Contested::default());
        world.run_until(snapshot_us);
        if world.backups().has_forked() {
            world.fail("the cluster has forked before it was copied");
        }
        world
    });
    // The snapshot may have one more claim, which is not stored yet.
    let level = original.backups().highest_claim() + 1;
    copy.random = random.fork();
    copy.backups().random = random.fork();
    copy.backups().bucket = original.backups().bucket.clone();
    let (mut at_us, mut is_ahead) = (snapshot_us, false);
    while at_us < RUN_US && original.failure.is_none() && copy.failure.is_none() {
        let is_down = at_us < resume_us;
        at_us += SLICE_US;
        if is_down {
            // The schedule of faults may have started a node.
            copy.ids().for_each(|node| copy.crash(node));
        }
        if is_down || is_live {
            original.run_until(at_us);
        }
        copy.run_until(at_us);
        if is_down && at_us >= resume_us {
            is_ahead = original.backups().highest_claim() > level;
            copy.ids().for_each(|node| copy.start(node));
        }
    }
    if is_live && copy.failure.is_none() {
        original.run_to_end();
    }
    if original.failure.is_none() {
        copy.run_to_end();
    }
    let failures = [("the original", &original), ("the copy", &copy)];
    let mut failures = failures.iter().filter_map(|(name, world)| {
        let why = world.failure.as_ref()?;
        Some(format!("{name}: {why}"))
    });
    let failure = failures.next();
    let (first, second) = (original.backups(), copy.backups());
    let failure = failure.or_else(|| check(first, second, is_live, is_ahead).err());
    second.tally.forks = u64::from(first.has_forked()) + u64::from(second.has_forked());
    let (original, copy) = (original.outcome(), copy.outcome());
    let texts = original.text.zip(copy.text.as_ref());
    Outcome {
        failure,
        digest: (
            original.digest.0.rotate_left(1) ^ copy.digest.0,
            original.digest.1 + copy.digest.1,
        ),
        text: texts.map(|(first, second)| format!("THE ORIGINAL\n{first}THE COPY\n{second}")),
        ..copy
    }
}
