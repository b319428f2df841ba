//! Tests on a full disk: errors are typed, nothing is partially applied, and releasing the ballast
//! lets the engine and the log continue.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::mount::Disk;
use kv_core::store::suite::log::{entry, write};
use kv_core::store::suite::{Choices, store};
use kv_core::store::{Batch, ColumnFamily, Error, LogStore, LogWrite, Reader, Store};
use kv_node::storage::{
    EngineLog, LogConfig, RocksConfig, RocksStore, SpaceConfig, SpaceMonitor, WriteMode,
};

const SPACE: SpaceConfig = SpaceConfig {
    reserve_bytes: 24 << 20,
    reserve_share: 0.02,
    ballast_bytes: 24 << 20,
};
const LOG: LogConfig = LogConfig {
    file_bytes: 1 << 20,
    purge_bytes: 4 << 20,
    spare_files: 1,
};
const STORE: RocksConfig = RocksConfig {
    cache_bytes: 1 << 20,
    write_buffer_bytes: 8 << 20,
    background_jobs: 2,
    staged_file_bytes: 1 << 20,
};

/// Uses up all remaining space.
fn fill(dir: &Path) {
    let mut file = File::create(dir.join("filler")).expect("a file");
    for step in [1 << 20, 4096] {
        while file.write_all(&vec![1; step]).is_ok() {}
    }
    file.sync_all().expect("sync");
}

/// Waits for a condition. The space of a removed file is not freed while any process has the file
/// open, even a child that another test is just starting.
fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    retry(what, || {
        if holds() {
            Ok(())
        } else {
            Err(Error::Full("not yet".into()))
        }
    });
}

fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T, Error>) -> T {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        match attempt() {
            Ok(done) => return done,
            Err(error) => assert!(Instant::now() < deadline, "{what}: {error}"),
        }
        std::thread::yield_now();
    }
}

#[test]
#[ignore = "needs root; `make test` runs it"]
fn user_writes_stop_before_the_disk_is_full() {
    let disk = Disk::new(96 << 20);
    let monitor = SpaceMonitor::open(disk.path(), SPACE).expect("monitor");
    assert_eq!(monitor.mode(), WriteMode::Normal);
    let held = disk.path().join("ballast");
    assert!(held.exists());
    fill(&disk.path());
    assert_eq!(monitor.check().expect("check"), WriteMode::RecoverOnly);
    assert!(!held.exists(), "the ballast is released");
    wait_for("the ballast's space", || {
        monitor.space().expect("space").free >= SPACE.ballast_bytes
    });
    fs::remove_file(disk.path().join("filler")).expect("remove");
    wait_for("normal writes", || {
        monitor.check().expect("check") == WriteMode::Normal
    });
    assert!(held.exists(), "the ballast is allocated again");
}

#[test]
#[ignore = "needs root; `make test` runs it"]
fn flush_succeeds_after_ballast_is_released() {
    let disk = Disk::new(96 << 20);
    let monitor = SpaceMonitor::open(disk.path(), SPACE).expect("monitor");
    let store = RocksStore::open(
        disk.path().join("engine"),
        disk.path().join("staging"),
        &STORE,
    )
    .expect("open");
    let mut first = Batch::default();
    first.put(ColumnFamily::Data, "000", "");
    store.write(&first).expect("write");
    fill(&disk.path());
    let mut choices = Choices::new(1);
    let mut kept = 1;
    let rejected = loop {
        let mut batch = Batch::default();
        let noise: Vec<u8> = (0..32 << 10)
            .flat_map(|_| choices.draw().to_le_bytes())
            .collect();
        batch.put(ColumnFamily::Data, format!("{kept:03}"), noise);
        match store.write(&batch) {
            Ok(()) => kept += 1,
            Err(error) => break error,
        }
        assert!(kept < 500, "the disk is not full");
    };
    assert!(matches!(rejected, Error::Full(_)), "{rejected:?}");
    let flushed = store.flush();
    assert!(matches!(flushed, Err(Error::Full(_))), "{flushed:?}");
    assert!(
        store
            .get(ColumnFamily::Data, b"000")
            .expect("get")
            .is_some(),
        "reads still work"
    );
    assert_eq!(monitor.check().expect("check"), WriteMode::RecoverOnly);
    retry("flush", || store.flush());
    let mut batch = Batch::default();
    batch.put(ColumnFamily::Data, "later", "");
    retry("write", || store.write(&batch));
    retry("flush", || store.flush());
    drop(store);
    let store = RocksStore::open(
        disk.path().join("engine"),
        disk.path().join("staging"),
        &STORE,
    )
    .expect("open");
    let found = store::pairs(&store, &store::everything(ColumnFamily::Data), false);
    assert_eq!(
        found.len(),
        kept + 1,
        "accepted writes are present and rejected ones are not"
    );
}

#[test]
#[ignore = "needs root; `make test` runs it"]
fn log_rejects_append_on_full_disk_and_recovers() {
    let disk = Disk::new(96 << 20);
    let monitor = SpaceMonitor::open(disk.path(), SPACE).expect("monitor");
    let log = EngineLog::open(disk.path().join("log"), &LOG).expect("open");
    let append = |index: u64| {
        log.append(
            &[LogWrite {
                entries: vec![entry(index, 1, 10_000)],
                ..write(1)
            }],
            true,
        )
    };
    append(1).expect("append");
    fill(&disk.path());
    // The preallocated blocks still accept some appends.
    let mut last = 1;
    let rejected = loop {
        match append(last + 1) {
            Ok(()) => last += 1,
            Err(error) => break error,
        }
        assert!(last < 10_000, "the disk is not full");
    };
    assert!(matches!(rejected, Error::Full(_)), "{rejected:?}");
    let found = log.recover().expect("recover");
    assert_eq!(found[0].entries.len() as u64, last);
    assert_eq!(monitor.check().expect("check"), WriteMode::RecoverOnly);
    append(last + 1).expect("append");
    drop(log);
    let log = EngineLog::open(disk.path().join("log"), &LOG).expect("open");
    assert_eq!(
        log.recover().expect("recover")[0].entries.len() as u64,
        last + 1
    );
}
