//! Runs the conformance suite on [`EngineLog`] with simulated crashes, and tests that recovery
//! distinguishes torn writes from corruption.

use std::fs;
use std::io::{Seek, SeekFrom, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use kv_core::ids::ReplicaId;
use kv_core::partition::command::ReplicaState;
use kv_core::store::memory::MemoryStore;
use kv_core::store::suite::log::{all, entry, write};
use kv_core::store::suite::{Choices, LogHarness};
use kv_core::store::{Batch, ColumnFamily, Error, LogStore, LogWrite, Store};
use raft::eraftpb::HardState;
use raft_engine::env::{FileSystem, Handle, WriteExt};
use tempfile::TempDir;

use super::files::{Cursor, LogFd, LogFiles};
use super::record::FILE_HEADER_BYTES;
use super::scan::{self, files};
use super::synced::{FilePosition, Queue, WatermarkFile};
use super::{EngineLog, LogConfig};

const SMALL: LogConfig = LogConfig {
    file_bytes: 256 << 10,
    purge_bytes: 1 << 20,
    spare_files: 2,
};

/// Simulates a process crash by copying the files while the log is open. The unsynced tail is then
/// truncated or damaged, as a power failure might do.
struct CrashHarness {
    disks: Vec<TempDir>,
}

impl CrashHarness {
    fn dir(&self) -> PathBuf {
        self.disks.last().expect("a disk").path().join("log")
    }
}

impl LogHarness for CrashHarness {
    type Log = EngineLog;

    fn fresh(&mut self) -> EngineLog {
        self.disks = vec![tempfile::tempdir().unwrap()];
        EngineLog::open(self.dir(), &SMALL).unwrap()
    }

    fn crash(&mut self, log: EngineLog, choice: u64) -> EngineLog {
        let next = tempfile::tempdir().unwrap();
        let from = self.dir();
        copy_dir(&from, &next.path().join("log"));
        let synced = watermark(&log);
        drop(log);
        self.disks = vec![next];
        damage_tail(&self.dir(), synced.seq, synced.offset, choice);
        EngineLog::open(self.dir(), &SMALL).unwrap()
    }
}

fn watermark(log: &EngineLog) -> FilePosition {
    log.current().unwrap().synced.get().append
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

/// Flips a bit in the unsynced tail of the last file, truncates the tail, or leaves it intact.
fn damage_tail(dir: &Path, seq: u64, synced: u64, choice: u64) {
    let Some((last, path)) = files(dir, Queue::Append).unwrap().pop() else {
        return;
    };
    if last != seq {
        return;
    }
    let mut bytes = fs::read(&path).unwrap();
    let mut choices = Choices::new(choice);
    let unsynced = (bytes.len() as u64).saturating_sub(synced).min(2000);
    if unsynced == 0 {
        return;
    }
    let at = (synced + choices.below(unsynced)) as usize;
    match choices.below(3) {
        0 => {}
        1 => bytes.truncate(at),
        _ => bytes[at] ^= 0x10,
    }
    fs::write(&path, bytes).unwrap();
}

#[test]
fn raft_engine_conforms() {
    all(&mut CrashHarness { disks: Vec::new() }, 0..40);
}

fn write_entry(index: u64) -> LogWrite {
    LogWrite {
        entries: vec![entry(index, 1, 100)],
        ..write(1)
    }
}

/// Creates a log with three synced appends, and returns the end offset of each.
fn append_three(dir: &Path) -> Vec<u64> {
    let log = EngineLog::open(dir, &SMALL).unwrap();
    let mut ends = Vec::new();
    for index in 1..=3 {
        log.append(&[write_entry(index)], true).unwrap();
        ends.push(watermark(&log).offset);
    }
    ends
}

fn last_file(dir: &Path) -> PathBuf {
    files(dir, Queue::Append).unwrap().pop().unwrap().1
}

fn flip(path: &Path, at: u64) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at as usize] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn reopen(dir: &Path) -> Result<u64, Error> {
    let logs = EngineLog::open(dir, &SMALL)?.recover()?;
    Ok(logs.first().map_or(0, |log| log.entries.len() as u64))
}

#[test]
fn bit_flip_in_synced_record_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let ends = append_three(&log);
    let file = last_file(&log);
    for at in (0..ends[2]).step_by(7) {
        flip(&file, at);
        assert!(
            matches!(reopen(&log), Err(Error::Corrupt { .. })),
            "byte {at} of {}",
            ends[2]
        );
        flip(&file, at);
    }
    assert_eq!(reopen(&log).unwrap(), 3);
}

/// After a power failure, the watermark file may be stale. The watermarks in the batches then cover
/// all records except those of the last sync.
#[test]
fn batch_watermarks_detect_corruption_before_last_sync() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let ends = append_three(&log);
    let file = last_file(&log);
    fs::remove_file(log.join("synced")).unwrap();
    flip(&file, ends[0] - 20);
    assert!(matches!(reopen(&log), Err(Error::Corrupt { .. })));
    flip(&file, ends[0] - 20);
    // The third batch records that the second was already synced.
    flip(&file, ends[1] - 20);
    assert!(matches!(reopen(&log), Err(Error::Corrupt { .. })));
    flip(&file, ends[1] - 20);
    flip(&file, ends[2] - 20);
    assert_eq!(
        reopen(&log).unwrap(),
        2,
        "a flip in the last record looks like a torn write"
    );
}

#[test]
fn unsynced_appends_may_arrive_out_of_order() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    log.append(&[write_entry(1)], true).unwrap();
    let synced = watermark(&log).offset;
    log.append(&[write_entry(2)], false).unwrap();
    log.append(&[write_entry(3)], false).unwrap();
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);
    // The pages of the third append reached the disk, but those of the second did not.
    flip(&last_file(&copy), synced + 30);
    assert_eq!(
        reopen(&copy).unwrap(),
        1,
        "an unacknowledged append is torn, not corrupt"
    );
}

/// After a failed sync, the kernel considers the unwritten pages clean, so another sync alone would
/// do nothing.
#[test]
fn recovery_rewrites_unsynced_records() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    log.append(&[write_entry(1)], true).unwrap();
    log.append(&[write_entry(2)], false).unwrap();
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);
    let watermark_file = WatermarkFile::open(&copy).unwrap();
    scan::apply(&scan::inspect(&copy, &watermark_file.get()).unwrap()).unwrap();
    let file = last_file(&copy);
    let is_written = || {
        let long_ago = SystemTime::UNIX_EPOCH;
        let last = fs::OpenOptions::new().write(true).open(&file).unwrap();
        last.set_modified(long_ago).unwrap();
        scan::make_durable(&copy, &watermark_file).unwrap();
        last.metadata().unwrap().modified().unwrap() > long_ago
    };
    assert!(is_written());
    assert!(!is_written(), "everything is already synced");
    assert_eq!(reopen(&copy).unwrap(), 2);
}

#[test]
fn lost_files_are_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    for index in 1..=300 {
        log.append(
            &[LogWrite {
                entries: vec![entry(index, 1, 3000)],
                ..write(1)
            }],
            true,
        )
        .unwrap();
    }
    drop(log);
    let all = files(&path, Queue::Append).unwrap();
    assert!(all.len() > 3);
    for lost in [0, 1, all.len() - 1] {
        let copy = dir.path().join(format!("copy{lost}"));
        copy_dir(&path, &copy);
        fs::remove_file(copy.join(all[lost].1.file_name().unwrap())).unwrap();
        assert!(
            matches!(reopen(&copy), Err(Error::Corrupt { .. })),
            "file {lost} lost"
        );
    }
    let short = dir.path().join("short");
    copy_dir(&path, &short);
    let last = last_file(&short);
    let bytes = fs::read(&last).unwrap();
    fs::write(&last, &bytes[..bytes.len() - 1]).unwrap();
    assert!(
        matches!(reopen(&short), Err(Error::Corrupt { .. })),
        "end of file lost"
    );
    assert_eq!(reopen(&path).unwrap(), 300);
}

/// A rotation that is interrupted by a full disk or a crash leaves a file without a header after
/// the active file.
#[test]
fn removes_file_without_header() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    append_three(&path);
    fs::write(path.join("0000000000000002.raftlog"), [0; 10]).unwrap();
    assert_eq!(reopen(&path).unwrap(), 3);
}

/// Creates a file the way raft-engine does.
fn new_file(dir: &Path, config: &LogConfig) -> (Arc<WatermarkFile>, Arc<LogFd>, Cursor) {
    let synced = Arc::new(WatermarkFile::open(dir).unwrap());
    let all = LogFiles::open(dir, synced.clone(), config).unwrap();
    let file = Arc::new(all.create(dir.join("0000000000000002.raftlog")).unwrap());
    let writer = all.new_writer(file.clone()).unwrap();
    (synced, file, writer)
}

/// Until its first record, a file's directory entry may not be durable, and losing the file in a
/// power failure must not look like corruption.
#[test]
fn watermark_ignores_file_until_first_record() {
    let dir = tempfile::tempdir().unwrap();
    let (synced, file, mut writer) = new_file(dir.path(), &SMALL);
    writer.write_all(&[0; FILE_HEADER_BYTES]).unwrap();
    file.sync().unwrap();
    assert_eq!(synced.get().append, FilePosition::default());
    writer.write_all(&[0]).unwrap();
    file.sync().unwrap();
    assert_eq!(synced.get().append.seq, 2);
}

/// raft-engine logs this error on healthy nodes.
#[test]
fn rotation_error_does_not_look_like_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["spare.0", "spare.1"] {
        fs::write(dir.path().join(name), "").unwrap();
    }
    let (_, _, mut writer) = new_file(dir.path(), &LogConfig::default());
    writer.seek(SeekFrom::Start(2 << 20)).unwrap();
    writer.allocate(2 << 20, 1).unwrap();
    let message = writer.write_all(&[0]).unwrap_err().to_string();
    assert!(message.contains("continues in a spare"), "{message}");
}

#[test]
fn rotates_to_spare_instead_of_growing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let config = LogConfig {
        file_bytes: 8 << 20,
        ..LogConfig::default()
    };
    let append = |index, bytes| {
        let log = EngineLog::open(&path, &config).unwrap();
        let entries = vec![entry(index, 1, bytes)];
        let write = LogWrite {
            entries,
            ..write(1)
        };
        log.append(&[write], true).unwrap();
        files(&path, Queue::Append).unwrap().len()
    };
    assert_eq!(append(1, 3 << 20), 1);
    fs::write(path.join("spare.0"), vec![0; 8 << 20]).unwrap();
    assert_eq!(append(2, 100), 2);
    assert_eq!(reopen(&path).unwrap(), 2);
}

/// Appends to and truncates the log of replica 2. After 600 entries, nearly all earlier files can
/// be purged.
fn advance(log: &EngineLog, indexes: RangeInclusive<u64>) {
    for index in indexes {
        let write = LogWrite {
            truncate: (index > 10).then(|| (index - 10, 1)),
            entries: vec![entry(index, 1, 3000)],
            ..write(2)
        };
        log.append(&[write], false).unwrap();
    }
}

/// raft-engine forgets a removal after one attempt to rewrite it to another file.
#[test]
fn failed_purge_does_not_resurrect_removed_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    // This entry fills the rewrite file, so the removal needs a new one.
    let large = LogWrite {
        entries: vec![entry(1, 1, 300_000)],
        ..write(1)
    };
    log.append(&[large], true).unwrap();
    advance(&log, 1..=600);
    log.purge().unwrap();
    let removal = LogWrite {
        remove: true,
        ..write(1)
    };
    log.append(&[removal], true).unwrap();
    let removed_in = files(&path, Queue::Append).unwrap().pop().unwrap().0;
    drop(log);
    let log = EngineLog::open(&path, &SMALL).unwrap();
    advance(&log, 601..=1200);
    let obstacle = path.join("0000000000000002.rewrite");
    fs::create_dir(&obstacle).unwrap();
    assert!(log.purge().is_err());
    fs::remove_dir(&obstacle).unwrap();
    log.purge().unwrap();
    let oldest = files(&path, Queue::Append).unwrap()[0].0;
    assert!(oldest > removed_in, "purged");
    drop(log);
    let logs = EngineLog::open(&path, &SMALL).unwrap().recover().unwrap();
    assert!(logs.iter().map(|log| log.replica.0).eq([2]));
}

/// The records that supersede those in a purged file may not be synced yet.
#[test]
fn vote_survives_power_failure_after_purge() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    let vote = |commit| LogWrite {
        hard_state: Some(HardState {
            term: 7,
            vote: 1,
            commit,
            ..HardState::default()
        }),
        ..write(1)
    };
    log.append(&[vote(0)], true).unwrap();
    advance(&log, 1..=600);
    log.append(&[vote(1)], false).unwrap();
    log.purge().unwrap();
    assert!(files(&path, Queue::Append).unwrap()[0].0 > 1, "purged");
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);
    let synced = watermark(&log);
    let last = fs::OpenOptions::new().write(true).open(last_file(&copy));
    last.unwrap().set_len(synced.offset).unwrap();
    let logs = EngineLog::open(&copy, &SMALL).unwrap().recover().unwrap();
    let found = logs.iter().find(|log| log.replica == ReplicaId(1));
    assert_eq!(found.map(|log| log.hard_state.term), Some(7));
}

#[test]
fn disk_usage_is_bounded_under_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path().join("log"), &SMALL).unwrap();
    for index in 1..=5000_u64 {
        let truncate = (index > 10).then(|| (index - 10, 1));
        log.append(
            &[LogWrite {
                truncate,
                entries: vec![entry(index, 1, 3000)],
                ..write(1)
            }],
            false,
        )
        .unwrap();
        if index % 100 == 0 {
            log.purge().unwrap();
        }
    }
    let bound = SMALL.purge_bytes + (2 + SMALL.spare_files as u64) * SMALL.file_bytes + (1 << 20);
    assert!(
        log.bytes() <= bound,
        "{} bytes, at most {bound}",
        log.bytes()
    );
}

/// Purges copy short logs to the rewrite queue, which must not keep them after their removal.
#[test]
fn disk_usage_is_bounded_while_idle_logs_come_and_go() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = EngineLog::open(&path, &SMALL).unwrap();
    for round in 0..150 {
        let added = LogWrite {
            entries: vec![entry(1, 1, 50_000)],
            ..write(100 + round)
        };
        let removed = LogWrite {
            remove: true,
            ..write(90 + round)
        };
        log.append(&[added, removed], false).unwrap();
        advance(&log, 100 * round + 1..=100 * round + 100);
        log.purge().unwrap();
    }
    let kept = files(&path, Queue::Rewrite).unwrap();
    assert!(kept[0].0 > 20 && kept.len() <= 8, "{kept:?}");
}

/// Creates and removes the logs of these replicas.
fn create_and_remove(log: &EngineLog, replicas: RangeInclusive<u64>) {
    for replica in replicas {
        let added = LogWrite {
            entries: vec![entry(1, 1, 100)],
            ..write(replica)
        };
        let removed = LogWrite {
            remove: true,
            ..write(replica)
        };
        log.append(&[added, removed], false).unwrap();
    }
}

#[test]
fn removed_logs_do_not_stay_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path().join("log"), &SMALL).unwrap();
    for round in 0..40 {
        create_and_remove(&log, 10 * round + 10..=10 * round + 19);
        advance(&log, 100 * round + 1..=100 * round + 100);
        log.purge().unwrap();
        let groups = log.current().unwrap().replicas().count();
        assert!(groups <= 100, "{groups} groups in round {round}");
    }
}

#[test]
fn appends_during_reopening_survive_a_crash() {
    let mut harness = CrashHarness { disks: Vec::new() };
    let log = harness.fresh();
    let mut expected = Vec::new();
    std::thread::scope(|scope| {
        let purges = scope.spawn(|| {
            for round in 0..10 {
                create_and_remove(&log, 50 * round + 10..=50 * round + 59);
                advance(&log, 100 * round + 1..=100 * round + 100);
                log.purge().unwrap();
            }
        });
        while expected.is_empty() || !purges.is_finished() {
            let index = expected.len() as u64 + 1;
            log.append(&[write_entry(index)], index.is_multiple_of(4))
                .unwrap();
            expected.extend(write_entry(index).entries);
        }
    });
    log.append(&[], true).unwrap();
    let logs = harness.crash(log, 0).recover().unwrap();
    assert_eq!(logs.len(), 2);
    assert_eq!(logs[0].entries, expected);
}

#[test]
fn log_is_not_reopened_before_it_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let ends = append_three(&path);
    let log = EngineLog::open(&path, &SMALL).unwrap();
    flip(&last_file(&path), ends[0] - 1);
    create_and_remove(&log, 10..=59);
    assert!(matches!(log.purge(), Err(Error::Corrupt { .. })));
    assert!(log.repair(&MemoryStore::default()).unwrap());
    log.purge().unwrap();
    log.append(&[write_entry(4)], true).unwrap();
    drop(log);
    assert_eq!(reopen(&path).unwrap(), 4);
}

/// Returns an engine in which replica 1 has applied its entries up to `index`.
fn applied_up_to(index: u64) -> MemoryStore {
    let state = ReplicaState {
        replica: 1,
        applied_index: index,
        applied_term: 1,
        ..ReplicaState::default()
    };
    let (store, mut batch) = (MemoryStore::default(), Batch::default());
    batch.put(
        ColumnFamily::State,
        "r1",
        prost::Message::encode_to_vec(&state),
    );
    store.write(&batch).unwrap();
    store
}

fn vote(term: u64) -> LogWrite {
    let hard_state = Some(HardState {
        term,
        vote: 3,
        commit: 2,
        ..HardState::default()
    });
    LogWrite {
        hard_state,
        ..write(1)
    }
}

#[test]
fn checkpoint_survives_any_flip_but_only_until_the_next_open() {
    let dir = tempfile::tempdir().unwrap();
    let closed = |name: &str| {
        let path = dir.path().join(name).join("log");
        append_three(&path);
        let log = EngineLog::open(&path, &SMALL).unwrap();
        log.append(&[vote(7)], true).unwrap();
        let end = watermark(&log).offset;
        log.close(&applied_up_to(2)).unwrap();
        (path, end)
    };
    let (path, end) = closed("reopened");
    assert_eq!(reopen(&path).unwrap(), 3);
    flip(&last_file(&path), end - 1);
    assert!(matches!(reopen(&path), Err(Error::Corrupt { .. })));
    for at in (0..end).step_by(53) {
        let (path, _) = closed(&at.to_string());
        flip(&last_file(&path), at);
        if at == 0 {
            // A crash has interrupted the restore.
            fs::rename(&path, path.with_extension("damaged")).unwrap();
            assert!(EngineLog::exists(&path).unwrap());
        }
        let logs = EngineLog::open(&path, &SMALL).unwrap().recover().unwrap();
        assert_eq!(Some(&logs[0].hard_state), vote(7).hard_state.as_ref());
        assert_eq!(logs[0].base, (2, 1));
        assert_eq!(logs[0].entries, write_entry(3).entries);
        assert!(last_file(&path.with_extension("damaged")).exists());
    }
}

#[test]
fn damaged_entry_is_dropped_only_if_the_engine_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let ends = append_three(&path);
    flip(&last_file(&path), ends[0] + 30);
    let log = EngineLog::open(&path, &SMALL).unwrap();
    log.append(&[vote(7)], true).unwrap();
    let repaired = log.repair(&applied_up_to(1));
    assert!(matches!(repaired, Err(Error::Corrupt { .. })));
    assert!(log.repair(&applied_up_to(2)).unwrap() && log.damage().is_some());
    assert!(!log.repair(&applied_up_to(2)).unwrap());
    assert_eq!(log.recover().unwrap()[0].entries, write_entry(3).entries);
    drop(log);
    assert!(EngineLog::open(&path, &SMALL).unwrap().damage().is_some());
}

#[test]
fn recovery_reads_a_shared_batch_once() {
    let bytes_read = || -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        let first = counters.lines().next().unwrap();
        first.strip_prefix("rchar: ").unwrap().parse().unwrap()
    };
    let disk = tempfile::tempdir().unwrap();
    let log = EngineLog::open(disk.path().join("log"), &SMALL).unwrap();
    for index in 1..=10 {
        let append = |replica| LogWrite {
            replica: ReplicaId(replica),
            entries: vec![raft::eraftpb::Entry {
                index,
                term: 1,
                data: vec![7; 1000].into(),
                ..Default::default()
            }],
            ..LogWrite::default()
        };
        log.append(&Vec::from_iter((1..=50).map(append)), true)
            .unwrap();
    }
    let before = bytes_read();
    let logs = log.recover().unwrap();
    let read = bytes_read() - before;
    assert!(logs.len() == 50 && logs.iter().all(|log| log.entries.len() == 10));
    assert!(read < 3 * log.bytes(), "{read} of {} bytes", log.bytes());
}

#[test]
fn entries_can_be_replaced_while_a_purge_copies_them() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), &SMALL).unwrap();
    let entries = |term, bytes| LogWrite {
        entries: (1..=30).map(|index| entry(index, term, bytes)).collect(),
        ..write(1)
    };
    // raft-engine copies entries of this size one by one.
    log.append(&[entries(1, 300_000)], true).unwrap();
    advance(&log, 1..=600);
    let is_copying = || files(dir.path(), Queue::Rewrite).unwrap().len() > 1;
    std::thread::scope(|scope| {
        let purge = scope.spawn(|| log.purge().unwrap());
        while !is_copying() && !purge.is_finished() {
            std::thread::yield_now();
        }
        log.append(&[entries(2, 10)], true).unwrap();
    });
    assert!(is_copying());
    drop(log);
    let logs = EngineLog::open(dir.path(), &SMALL).unwrap().recover();
    assert_eq!(logs.unwrap()[0].entries, entries(2, 10).entries);
}

#[test]
fn undecodable_watermark_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    append_three(dir.path());
    let path = dir.path().join("synced");
    // A crash during the first start leaves zeros.
    fs::write(&path, [0; 1024]).unwrap();
    assert_eq!(reopen(dir.path()).unwrap(), 3);
    fs::write(&path, [7; 1024]).unwrap();
    assert!(matches!(reopen(dir.path()), Err(Error::Corrupt { .. })));
}

#[test]
fn undecodable_batch_does_not_hide_later_removals() {
    let dir = tempfile::tempdir().unwrap();
    let ends = append_three(dir.path());
    let log = EngineLog::open(dir.path(), &SMALL).unwrap();
    create_and_remove(&log, 10..=10);
    let removals = || log.current().unwrap().removals();
    assert_eq!(removals().unwrap().len(), 1);
    flip(&last_file(dir.path()), ends[0] - 1);
    assert!(matches!(removals(), Err(Error::Corrupt { .. })));
}
