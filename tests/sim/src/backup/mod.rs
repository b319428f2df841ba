//! The backup scenario: under all faults, the real workers of `kv-backup` take backups, archive
//! logs and restore tables, with a bucket that is slow, fails and has outages.
//!
//! Clients transfer amounts between the accounts of two tables, and put and delete other items.
//! Every state that is restored or read from the bucket is compared with the recorded history at
//! the end of the run, when no transaction can still commit at an earlier time.
//!
//! - `host`: runs the workers of each node, and the bucket.
//! - `clients`: the writes.
//! - `admin`: requests backups, restores and deletions.
//! - `history`: every version of every row.
//! - `checks`: compares restored states with the history.
//! - `indexes`: verifies the indexes.
//! - `forks`: a scenario that adds a rollback of all disks, or a copy of the cluster.

mod admin;
mod checks;
mod clients;
pub(crate) mod forks;
mod history;
mod host;
mod indexes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_backup::MemoryBucket;
use kv_core::meta::View;

use self::checks::Restored;
use self::forks::Contested;
use self::history::History;
use self::host::{BucketCall, Pending, Worker};
use crate::random::Random;
use crate::schedule::FAULTS_END_US;
use crate::world::{Event, World};

const SECOND: u64 = 1_000_000;
const BEGINS_US: u64 = 2 * SECOND;
/// The time after which no job is requested, in µs. Every job must end before the run does.
const LAST_US: u64 = FAULTS_END_US + 3 * SECOND;

/// A table with a local and a global index. Only its items are deleted, because its index makes
/// every delete appear in the change log, from where the history takes its time.
const INDEXED: &str = "accounts";
/// A table whose only change log consumers are archives.
const PLAIN: &str = "branches";
/// A table that is deleted during the run.
const DOOMED: &str = "doomed";
const TABLES: [&str; 3] = [INDEXED, PLAIN, DOOMED];

/// What the backups of a run have covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub backups: u64,
    /// With `times_read`, the number of tables that were compared with the history.
    pub tables_restored: u64,
    pub times_read: u64,
    pub items_compared: u64,
    pub late_loads: u64,
    pub damaged_restores: u64,
    pub gaps: u64,
    pub deleted_tables: u64,
    pub expired_archives: u64,
    /// The number of histories that have started a new timeline.
    pub forks: u64,
    /// The number of times between a snapshot and its rollback that were read.
    pub discarded_times_read: u64,
}

#[derive(Debug)]
pub(crate) enum BackupEvent {
    Write,
    Admin,
    /// The bucket goes down or comes back.
    Outage(bool),
    Bucket(Box<BucketCall>),
}

/// The state of the scenario.
pub(crate) struct Backups {
    random: Random,
    workers: BTreeMap<u64, Worker>,
    /// The requests without a response, by token.
    pending: BTreeMap<u64, Pending>,
    next_id: u64,
    bucket: Arc<MemoryBucket>,
    is_bucket_down: bool,
    /// The limit on a node's backlog while faults are injected, in bytes.
    backlog_bytes_max: u64,
    /// The newest view on which any worker has acted.
    view: Arc<View>,
    history: History,
    /// By table: the greatest acknowledged version.
    acknowledged: BTreeMap<u64, u64>,
    /// The value of `acknowledged` when the faults had been over for a while.
    acknowledged_after_faults: BTreeMap<u64, u64>,
    /// By backup: the value of `acknowledged` when it was requested.
    requested: BTreeMap<String, BTreeMap<u64, u64>>,
    /// By table: the time of its latest backup that has chosen one.
    backup_times: BTreeMap<u64, u64>,
    /// The backups whose objects were damaged on purpose.
    damaged: BTreeSet<String>,
    /// The jobs and archives whose ends have been examined.
    examined: BTreeSet<u64>,
    restored: Vec<Restored>,
    /// Set if a second history uses the bucket.
    contested: Option<Contested>,
    /// When the doomed table is deleted, in µs.
    doomed_us: u64,
    is_doomed_created: bool,
    pub tally: Tally,
}

impl World {
    pub(crate) fn begin_backups(&mut self) {
        let mut random = Random::new(self.seed ^ 0x6261_636b_7570);
        for _ in 0..random.below(4) {
            let begins = random.between(BEGINS_US, FAULTS_END_US);
            let ends = (begins + random.between(SECOND, 8 * SECOND)).min(FAULTS_END_US);
            self.push(begins, Event::Backup(BackupEvent::Outage(true)));
            self.push(ends, Event::Backup(BackupEvent::Outage(false)));
        }
        self.push(BEGINS_US, Event::Backup(BackupEvent::Write));
        self.push(BEGINS_US, Event::Backup(BackupEvent::Admin));
        self.backups = Some(Box::new(Backups {
            workers: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_id: 0,
            bucket: Arc::default(),
            is_bucket_down: false,
            backlog_bytes_max: if random.chance(400) { 15_000 } else { u64::MAX },
            view: Arc::default(),
            history: History::default(),
            acknowledged: BTreeMap::new(),
            acknowledged_after_faults: BTreeMap::new(),
            requested: BTreeMap::new(),
            backup_times: BTreeMap::new(),
            damaged: BTreeSet::new(),
            examined: BTreeSet::new(),
            restored: Vec::new(),
            contested: None,
            doomed_us: random.between(10 * SECOND, FAULTS_END_US),
            is_doomed_created: false,
            tally: Tally::default(),
            random,
        }));
    }

    fn backups(&mut self) -> &mut Backups {
        self.backups
            .as_mut()
            .expect("only the backup scenario has backup events")
    }

    pub(crate) fn dispatch_backup(&mut self, event: BackupEvent) {
        match event {
            BackupEvent::Write => self.write_for_backups(),
            BackupEvent::Admin => self.administer_backups(),
            BackupEvent::Outage(is_down) => self.backups().is_bucket_down = is_down,
            BackupEvent::Bucket(call) => self.serve_bucket_call(*call),
        }
    }

    /// Picks a running node.
    fn backup_contact(&mut self) -> Option<u64> {
        let nodes = self.plan.nodes;
        let id = 1 + self.backups().random.below(nodes);
        let node = self.node(id);
        (node.is_running() && node.view.state.is_loaded()).then_some(id)
    }
}
