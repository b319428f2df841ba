//! Tests power failures on a real file system.
//!
//! A child process writes to its own disk until the power is cut. The recovered state must be one
//! that the in-memory model allows. A control run without fsync must violate the model, which shows
//! that the test can fail.
//!
//! The child is this test binary. It prints `done N` after each step. The steps are derived from
//! the seed, so the parent can replay them on the model.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::mount::Disk;
use kv_core::ids::ReplicaId;
use kv_core::store::suite::Choices;
use kv_core::store::suite::{log, store};
use kv_core::store::{Batch, ColumnFamily, LogStore, LogWrite, RecoveredLog, Result, Store};
use kv_node::storage::{EngineLog, LogConfig, RocksConfig, RocksStore};

const DISK_BYTES: u64 = 256 << 20;
/// Large enough that no child finishes.
const STEPS_MAX: u64 = 1_000_000;

const LOG: LogConfig = LogConfig {
    file_bytes: 64 << 10,
    purge_bytes: 256 << 10,
    spare_files: 2,
};
const STORE: RocksConfig = RocksConfig {
    cache_bytes: 1 << 20,
    write_buffer_bytes: 2 << 20,
    background_jobs: 2,
    staged_file_bytes: 200,
};

fn open_log(disk: &Path) -> Result<EngineLog> {
    EngineLog::open(disk.join("log"), &LOG)
}

fn open_store(disk: &Path) -> Result<RocksStore> {
    RocksStore::open(disk.join("engine"), disk.join("staging"), &STORE)
}

/// A log that ignores sync requests. It does not purge either, because a purge syncs all earlier
/// appends.
#[derive(Debug)]
struct Unsynced(EngineLog);

impl LogStore for Unsynced {
    fn append(&self, writes: &[LogWrite], _: bool) -> Result<()> {
        self.0.append(writes, false)
    }

    fn recover(&self) -> Result<Vec<RecoveredLog>> {
        self.0.recover()
    }

    fn purge(&self) -> Result<Vec<ReplicaId>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.0.bytes()
    }
}

enum LogStep {
    Append(Vec<LogWrite>, bool),
    Purge,
}

fn log_step(model: &mut log::Model, choices: &mut Choices) -> LogStep {
    if choices.one_in(16) {
        LogStep::Purge
    } else {
        LogStep::Append(model.draw(choices), choices.one_in(3))
    }
}

enum StoreStep {
    Write(Batch),
    Flush,
    Install(store::Job),
}

fn store_step(choices: &mut Choices) -> StoreStep {
    match choices.below(24) {
        0 => StoreStep::Flush,
        1 => StoreStep::Install(store::Job::draw(choices)),
        _ => StoreStep::Write(store::draw_batch(choices)),
    }
}

fn work_on_log(log: &impl LogStore, seed: u64) {
    let (mut model, mut choices) = (log::Model::default(), Choices::new(seed));
    for step in 1..=STEPS_MAX {
        match log_step(&mut model, &mut choices) {
            LogStep::Append(writes, sync) => {
                log.append(&writes, sync).expect("append");
                model.append(writes, sync);
            }
            LogStep::Purge => drop(log.purge().expect("purge")),
        }
        done(step);
    }
}

fn work_on_store(store: &impl Store, seed: u64) {
    let mut choices = Choices::new(seed);
    for step in 1..=STEPS_MAX {
        match store_step(&mut choices) {
            StoreStep::Write(batch) => store.write(&batch).expect("write"),
            StoreStep::Flush => store.flush().expect("flush"),
            StoreStep::Install(job) => job.run(store, step),
        }
        done(step);
    }
}

fn done(step: u64) {
    let mut out = std::io::stdout().lock();
    // The parent closes the pipe when it needs no more steps.
    if writeln!(out, "done {step}")
        .and_then(|()| out.flush())
        .is_err()
    {
        std::process::exit(0);
    }
}

/// The entry point of the child process. Does nothing when run as an ordinary test.
#[test]
fn child() {
    let Ok(work) = std::env::var("POWER_CUT_WORK") else {
        return;
    };
    let mut words = work.split(' ');
    let mut word = || words.next().expect("kind, seed and directory");
    let (kind, seed, dir) = (word(), word().parse().expect("a seed"), word());
    let dir = Path::new(dir);
    match kind {
        "log" => work_on_log(&open_log(dir).expect("open"), seed),
        "log-unsynced" => work_on_log(&Unsynced(open_log(dir).expect("open")), seed),
        _ => work_on_store(&open_store(dir).expect("open"), seed),
    }
}

struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// How many steps a child completed.
struct Progress {
    /// The steps completed before the power was cut. The data that they synced must survive.
    before: u64,
    /// All steps that the child reported. Those after the cut prove nothing: a sync that overlaps
    /// the cut may succeed without writing anything (observed with ext4 under load). A real machine
    /// would not have acknowledged them.
    total: u64,
}

/// Runs a child until it has completed `steps` steps, cuts the power, and remounts the disk.
fn cut_after(disk: &mut Disk, kind: &str, seed: u64, steps: u64) -> Progress {
    let child = Command::new(std::env::current_exe().expect("this binary"))
        .args([
            "--exact",
            "power_cut::child",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(
            "POWER_CUT_WORK",
            format!("{kind} {seed} {}", disk.path().display()),
        )
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a child");
    let mut worker = Worker(child);
    let out = worker.0.stdout.take().expect("its output");
    let mut finished = BufReader::new(out)
        .lines()
        .map_while(|line| line.ok())
        .filter_map(|line| line.strip_prefix("done ")?.parse::<u64>().ok());
    let before = finished
        .by_ref()
        .find(|step| *step >= steps)
        .unwrap_or_else(|| panic!("the child of seed {seed} ended early"));
    disk.cut_power();
    // All of the child's I/O now fails. Killing it only saves time.
    worker.0.kill().expect("kill");
    let total = finished.last().unwrap_or(before);
    drop(worker);
    disk.power_on();
    Progress { before, total }
}

/// Checks that the recovered log is consistent with the appends. The step in progress at the cut
/// may or may not be present.
fn log_survived(kind: &str, seed: u64, steps: u64) -> std::result::Result<(), String> {
    let mut disk = Disk::new(DISK_BYTES);
    let Progress { before, total } = cut_after(&mut disk, kind, seed, steps);
    let log = open_log(&disk.path()).map_err(|error| error.to_string())?;
    let found = log.recover().map_err(|error| error.to_string())?;
    let (mut model, mut choices) = (log::Model::default(), Choices::new(seed));
    for step in 1..=total + 1 {
        if let LogStep::Append(writes, sync) = log_step(&mut model, &mut choices) {
            model.append(writes, sync && step <= before);
        }
    }
    if !model.crash(&found) {
        return Err(format!(
            "{before} steps were done before the cut and {total} in total, but the {} recovered logs match no prefix of them",
            found.len()
        ));
    }
    let writes = model.draw(&mut choices);
    log.append(&writes, true).map_err(|error| error.to_string())
}

fn store_survived(seed: u64, steps: u64) -> std::result::Result<(), String> {
    let mut disk = Disk::new(DISK_BYTES);
    let Progress { before, total } = cut_after(&mut disk, "store", seed, steps);
    let store = open_store(&disk.path()).map_err(|error| error.to_string())?;
    let mut model = store::Model::default();
    let mut choices = Choices::new(seed);
    for step in 1..=total + 1 {
        match store_step(&mut choices) {
            StoreStep::Write(batch) => model.write(batch),
            StoreStep::Flush if step <= before => model.flush(),
            StoreStep::Flush => {}
            StoreStep::Install(job) if step <= before => model.install(&job),
            StoreStep::Install(job) => model.write(job.as_batch()),
        }
    }
    let found = ColumnFamily::ALL
        .into_iter()
        .map(|column_family| store::pairs(&store, &store::everything(column_family), false))
        .collect();
    if model.crash(&found) {
        Ok(())
    } else {
        Err(format!(
            "{before} steps were done before the cut and {total} in total, but the recovered data matches no state since the last flush"
        ))
    }
}

#[test]
#[ignore = "needs root; `make test` runs it"]
fn synced_appends_survive() {
    for seed in 0..8 {
        let steps = 10 + Choices::new(seed).below(400);
        log_survived("log", seed, steps)
            .unwrap_or_else(|error| panic!("seed {seed}, cut after {steps}: {error}"));
    }
}

#[test]
#[ignore = "needs root; `make test` runs it"]
fn flushed_and_installed_content_survives() {
    for seed in 0..6 {
        let steps = 10 + Choices::new(seed).below(300);
        store_survived(seed, steps)
            .unwrap_or_else(|error| panic!("seed {seed}, cut after {steps}: {error}"));
    }
}

/// Shows that these tests would detect a missing fsync.
#[test]
#[ignore = "needs root; `make test` runs it"]
fn without_fsync_appends_are_lost() {
    // Try several seeds, because a cut may happen just after raft-engine has synced everything on
    // its own.
    assert!(
        (0..8).any(|seed| log_survived("log-unsynced", seed, 50).is_err()),
        "nothing was lost without fsync, so the tests here prove nothing"
    );
}
