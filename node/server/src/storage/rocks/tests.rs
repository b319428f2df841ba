//! Runs the conformance suite on [`RocksStore`], and tests crashes, interrupted installs and
//! damaged files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kv_core::store::suite::store::{
    Job as RandomJob, Model, all, draw_batch, everything, pairs, range,
};
use kv_core::store::suite::{Choices, StoreHarness};
use tempfile::TempDir;

use super::*;

const SMALL: RocksConfig = RocksConfig {
    cache_bytes: 4 << 20,
    write_buffer_bytes: 8 << 20,
    background_jobs: 2,
    staged_file_bytes: 100,
};

fn open(dir: &Path) -> RocksStore {
    RocksStore::open(dir.join("engine"), dir.join("staging"), &SMALL).unwrap()
}

/// Simulates a process crash by closing and reopening the store, since closing does not flush.
struct CrashHarness {
    disks: Vec<TempDir>,
    paths: u64,
}

impl StoreHarness for CrashHarness {
    type Store = RocksStore;

    fn fresh(&mut self) -> RocksStore {
        self.disks = vec![tempfile::tempdir().unwrap()];
        open(self.disks[0].path())
    }

    fn crash(&mut self, store: RocksStore, _: u64) -> RocksStore {
        drop(store);
        open(self.disks[0].path())
    }

    fn unused_path(&mut self, _: &RocksStore) -> PathBuf {
        self.paths += 1;
        self.disks[0]
            .path()
            .join(format!("checkpoint{}", self.paths))
    }

    fn open_checkpoint(&mut self, _: &RocksStore, dir: &Path) -> RocksStore {
        RocksStore::open(dir, dir.with_extension("staging"), &SMALL).unwrap()
    }
}

#[test]
fn cached_row_is_never_older_than_scan() {
    const LAST: u64 = 3000;
    const ROW: &[u8] = b"row";
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let items = [everything(ColumnFamily::Data)];
    let number = |value: &[u8]| u64::from_be_bytes(value.try_into().unwrap());
    let write = |n: u64| {
        let value = Bytes::copy_from_slice(&n.to_be_bytes());
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, ROW, value.clone());
        if n.is_multiple_of(301) {
            let pairs = [(ColumnFamily::Data, ROW.into(), value)];
            store.stage(n, &pairs).unwrap();
            store.install(n, &items, &Batch::default()).unwrap();
        } else if n.is_multiple_of(2) || !store.write_at_once(&batch).unwrap() {
            store.write(&batch).unwrap();
        }
    };
    let read = |minimum: u64| {
        let got = number(&store.get(ColumnFamily::Data, ROW).unwrap().unwrap());
        assert!(got >= minimum, "{got} after {minimum}");
    };
    write(1);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for n in 2..=LAST {
                write(n);
                (0..20).for_each(|_| read(n));
            }
        });
        while !writer.is_finished() {
            let mut seen = 0;
            let mut see = |_: &[u8], value: &[u8]| {
                seen = number(value);
                false
            };
            store.scan(&items[0], false, &mut see).unwrap();
            read(seen);
        }
    });
}

#[test]
fn nonblocking_write_does_nothing_during_stall() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let put = |key: &'static str| {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, key, "v");
        let is_written = store.write_at_once(&batch).unwrap();
        let found = store.get(ColumnFamily::Data, key.as_bytes()).unwrap();
        assert_eq!(found.is_some(), is_written, "{key}");
        is_written
    };
    assert!(put("first"));
    store.flush().unwrap();
    let stop_at = |files| {
        let options = [("level0_stop_writes_trigger", files)];
        let items = family(&store.db, ColumnFamily::Data);
        store.db.set_options_cf(items, &options).unwrap();
    };
    stop_at("1");
    assert!(!put("while compactions are behind"));
    stop_at("36");
    let ingest = store.ingesting.write();
    assert!(!put("during an ingest"));
    drop(ingest);
    assert!(put("afterwards"));
}

#[test]
fn compactions_pause_only_with_small_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let never = [("disable_auto_compactions", "true")];
    let log = family(&store.db, ColumnFamily::ChangeLog);
    store.db.set_options_cf(log, &never).unwrap();
    let mut batch = Batch::default();
    batch.put(ColumnFamily::ChangeLog, "k", "v");
    let rests = [(); 17].map(|()| {
        store.write(&batch).unwrap();
        store.flush().unwrap();
        store.pace.sleep_slices()
    });
    assert!(rests[8] > 0 && rests[16] == 0, "{rests:?}");
}

#[test]
fn backlog_grows_without_a_stall_and_ends_without_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let items = family(&store.db, ColumnFamily::Data);
    let set = |name, value| store.db.set_options_cf(items, &[(name, value)]).unwrap();
    // Unlike `disable_auto_compactions`, this keeps RocksDB's stalls in force.
    set("level0_file_num_compaction_trigger", "900");
    let add_file = |key: String| {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, key, "v");
        assert!(store.write_at_once(&batch).unwrap());
        store.db.flush_cf(items).unwrap();
    };
    (0..25).for_each(|n| add_file(format!("disjoint {n}")));
    assert_eq!(store.sample_backlog().level0_depth, 1);
    (0..35).for_each(|_| add_file("same".to_owned()));
    assert!(store.sample_backlog().pressure().rejects_entries());
    store
        .db
        .compact_range_cf(items, None::<&[u8]>, None::<&[u8]>);
    assert_eq!(store.sample_backlog().level0_depth, 0);
}

#[test]
fn small_flush_waits_for_compactions_and_large_flush_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let items = family(&store.db, ColumnFamily::Data);
    let never = [("disable_auto_compactions", "true")];
    store.db.set_options_cf(items, &never).unwrap();
    let put = |bytes| {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, "k", vec![0; bytes]);
        store.write(&batch).unwrap();
    };
    for _ in 0..18 {
        put(1);
        store.flush().unwrap();
    }
    put(1);
    std::thread::scope(|scope| {
        let flush = scope.spawn(|| store.flush().unwrap());
        std::thread::sleep(Duration::from_millis(300));
        assert_eq!(store.sample_backlog().level0_depth, 18);
        let began = Instant::now();
        put(SMALL.write_buffer_bytes / 2);
        flush.join().unwrap();
        assert!(began.elapsed() < Duration::from_secs(8));
    });
}

#[test]
fn rocksdb_conforms() {
    all(
        &mut CrashHarness {
            disks: Vec::new(),
            paths: 0,
        },
        0..12,
    );
}

/// Runs an install until its record is flushed, then stops as if the process had crashed.
fn commit_install(store: &RocksStore, stage: u64, clear: &[KeyRange], batch: &Batch) -> Job {
    let staged = store.staging.finish(stage, &store.options).unwrap();
    let job = Job {
        files: staged.files,
        clear: clear.to_vec(),
        batch: batch.clone(),
    };
    store
        .db
        .put_cf_opt(
            jobs(&store.db),
            stage.to_be_bytes(),
            job.encode(),
            &options::write(),
        )
        .unwrap();
    store.flush().unwrap();
    job
}

#[test]
fn open_finishes_committed_install() {
    for stopped in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut old = Batch::default();
        old.put(ColumnFamily::Data, "m", "old");
        old.put(ColumnFamily::Data, "z", "old");
        store.write(&old).unwrap();
        let pairs_in = [
            (ColumnFamily::Data, "n".into(), "new".into()),
            (ColumnFamily::ChangeLog, "c".into(), "new".into()),
        ];
        store.stage(5, &pairs_in).unwrap();
        let clear = [
            range(ColumnFamily::Data, "a", "p"),
            range(ColumnFamily::ChangeLog, "a", "p"),
        ];
        let mut batch = Batch::default();
        batch.put(ColumnFamily::State, "applied", "1");
        let job = commit_install(&store, 5, &clear, &batch);
        if stopped >= 1 {
            // One of the two column families was already ingested, and its links are gone.
            let links = stage::link(
                &store.staging.folder(5),
                job.files
                    .iter()
                    .filter(|f| f.0 == ColumnFamily::Data)
                    .map(|f| f.1.clone()),
            )
            .unwrap();
            store
                .db
                .ingest_external_file_cf_opts(
                    family(&store.db, ColumnFamily::Data),
                    &options::ingest(),
                    links,
                )
                .unwrap();
        }
        if stopped >= 2 {
            let mut last = WriteBatch::default();
            last.delete_cf(jobs(&store.db), 5_u64.to_be_bytes());
            store.write_batch(last).unwrap(); // not flushed
        }
        drop(store);
        let store = open(dir.path());
        let keys: Vec<_> = pairs(&store, &everything(ColumnFamily::Data), false)
            .into_iter()
            .map(|pair| pair.0)
            .collect();
        assert_eq!(keys, ["n", "z"], "stopped at {stopped}");
        assert_eq!(
            pairs(&store, &everything(ColumnFamily::ChangeLog), false).len(),
            1
        );
        assert!(
            store
                .get(ColumnFamily::State, b"applied")
                .unwrap()
                .is_some()
        );
        assert_eq!(fs::read_dir(dir.path().join("staging")).unwrap().count(), 0);
        // The install does not run again, so later writes persist.
        let mut later = Batch::default();
        later.put(ColumnFamily::Data, "n", "later");
        store.write(&later).unwrap();
        store.flush().unwrap();
        drop(store);
        assert_eq!(
            open(dir.path())
                .get(ColumnFamily::Data, b"n")
                .unwrap()
                .unwrap(),
            "later"
        );
    }
}

/// The ranges of a committed install may be cleared already, so the engine must not open without
/// the staged rows and hide that.
#[test]
fn a_damaged_file_of_a_committed_install_is_corruption() {
    let faults: [fn(&Path, Vec<u8>); 3] = [
        |path, _| fs::remove_file(path).unwrap(),
        |path, bytes| fs::write(path, &bytes[..bytes.len() / 2]).unwrap(),
        |path, mut bytes| {
            bytes[4] ^= 0x10;
            fs::write(path, bytes).unwrap();
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let pair = (ColumnFamily::Data, "n".into(), "new".into());
        store.stage(5, &[pair]).unwrap();
        let job = commit_install(&store, 5, &[], &Batch::default());
        let path = store.staging.folder(5).join(&job.files[0].1);
        drop(store);
        fault(&path, fs::read(&path).unwrap());
        let (engine, staging) = (dir.path().join("engine"), dir.path().join("staging"));
        let read = || RocksStore::open(&engine, &staging, &SMALL)?.get(ColumnFamily::Data, b"n");
        // The first start may take the error for that of a compaction.
        let read = read().or_else(|_| read());
        assert!(
            matches!(read, Err(Error::Corrupt { .. })),
            "{number}: {read:?}"
        );
    }
}

#[test]
fn small_install_uses_no_files() {
    let config = RocksConfig {
        staged_file_bytes: 8 << 20,
        ..SMALL
    };
    for bytes in [1000, SMALL_INSTALL_BYTES_MAX + 1] {
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            RocksStore::open(
                dir.path().join("engine"),
                dir.path().join("staging"),
                &config,
            )
        };
        let store = open().unwrap();
        let mut old = Batch::default();
        old.put(ColumnFamily::Data, "m", "old");
        store.write(&old).unwrap();
        let pairs_in = [
            (ColumnFamily::Data, "n".into(), vec![7u8; bytes].into()),
            (ColumnFamily::ChangeLog, "c".into(), "new".into()),
        ];
        store.stage(5, &pairs_in).unwrap();
        assert!(pairs(&store, &everything(ColumnFamily::ChangeLog), false).is_empty());
        let mut batch = Batch::default();
        batch.put(ColumnFamily::State, "applied", "1");
        let clear = [range(ColumnFamily::Data, "a", "p")];
        store.install(5, &clear, &batch).unwrap();
        let files = store.db.live_files().unwrap();
        // A large install creates several files: the ingested data, and the flushes of the range
        // delete and of the batch.
        let installs = files.iter().filter(|f| f.column_family_name == "data");
        assert_eq!(installs.count() > 1, bytes > SMALL_INSTALL_BYTES_MAX);
        drop(store);
        let store = open().unwrap();
        let found = pairs(&store, &everything(ColumnFamily::Data), false);
        assert_eq!(found.len(), 1, "{bytes} bytes");
        assert_eq!(found[0].1.len(), bytes);
        assert_eq!(
            pairs(&store, &everything(ColumnFamily::ChangeLog), false).len(),
            1
        );
        assert!(
            store
                .get(ColumnFamily::State, b"applied")
                .unwrap()
                .is_some()
        );
    }
}

/// Checks installs, writes and crashes against the model, with enough data to trigger automatic
/// flushes and compactions.
#[test]
fn large_random_runs_stay_consistent() {
    let dir = tempfile::tempdir().unwrap();
    let mut choices = Choices::new(77);
    let mut model = Model::default();
    let mut store = open(dir.path());
    for round in 0..6 {
        for _ in 0..40 {
            let mut batch = draw_batch(&mut choices);
            batch.put(
                ColumnFamily::Data,
                format!("big{}", choices.below(20)),
                vec![round as u8; 100_000],
            );
            store.write(&batch).unwrap();
            model.write(batch);
        }
        let job = RandomJob::draw(&mut choices);
        job.run(&store, round);
        model.install(&job);
        drop(store);
        store = open(dir.path());
        let found = ColumnFamily::ALL
            .into_iter()
            .map(|column_family| pairs(&store, &everything(column_family), false))
            .collect();
        assert!(model.crash(&found), "round {round}");
    }
}

#[test]
fn deletes_reclaim_space_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut choices = Choices::new(5);
    let store = open(dir.path());
    let keys: Vec<String> = (0..10_000).map(|i| format!("{i:05}")).collect();
    let bytes = || {
        let range = everything(ColumnFamily::Data);
        store.approximate_bytes(&range).unwrap()
    };
    let mut batch = Batch::default();
    for key in &keys {
        let value: Vec<u8> = (0..100).map(|_| choices.below(256) as u8).collect();
        batch.put(ColumnFamily::Data, key.clone(), value);
    }
    store.write(&batch).unwrap();
    store.flush().unwrap();
    assert!(bytes() > 500_000, "{}", bytes());
    let mut batch = Batch::default();
    for key in &keys {
        batch.delete(ColumnFamily::Data, key.clone());
    }
    store.write(&batch).unwrap();
    store.flush().unwrap();
    let started = Instant::now();
    while bytes() > 50_000 {
        assert!(started.elapsed() < Duration::from_secs(30), "{}", bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn detects_bit_flip_in_sst_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = Batch::default();
    for i in 0..500 {
        batch.put(ColumnFamily::Data, format!("{i:04}"), vec![i as u8; 200]);
    }
    store.write(&batch).unwrap();
    store.flush().unwrap();
    drop(store);
    let sst = fs::read_dir(dir.path().join("engine"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let largest = sst
        .filter(|path| path.extension().is_some_and(|e| e == "sst"))
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[1000] ^= 1;
    fs::write(&largest, bytes).unwrap();
    let store = open(dir.path());
    let scanned = store.scan(&everything(ColumnFamily::Data), false, &mut |_, _| true);
    assert!(matches!(scanned, Err(Error::Corrupt { .. })), "{scanned:?}");
    let bad = (0..500)
        .filter(|i| {
            matches!(
                store.get(ColumnFamily::Data, format!("{i:04}").as_bytes()),
                Err(Error::Corrupt { .. })
            )
        })
        .count();
    assert!(
        bad > 0 && bad < 500,
        "{bad} of 500 keys lie in the bad block"
    );
}

#[test]
fn lost_files_are_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = Batch::default();
    batch.put(ColumnFamily::Data, "a", "b");
    store.write(&batch).unwrap();
    store.flush().unwrap();
    drop(store);
    for entry in fs::read_dir(dir.path().join("engine")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|e| e == "sst") {
            fs::remove_file(path).unwrap();
        }
    }
    let opened = RocksStore::open(
        dir.path().join("engine"),
        dir.path().join("staging"),
        &SMALL,
    );
    assert!(matches!(opened, Err(Error::Corrupt { .. })), "{opened:?}");
}

#[test]
fn retries_failed_staged_files() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let folder = store.staging.folder(7);
    // Block the directory's path with a file.
    fs::write(&folder, "").unwrap();
    let pair = |n: u32| {
        let key = format!("{n:02}");
        (ColumnFamily::Data, key.into(), vec![n as u8; 200].into())
    };
    let mut rejected = 0;
    for n in 0..20 {
        // The next call reports the error, and its own pairs are not staged.
        while store.stage(7, &[pair(n)]).is_err() {
            rejected += 1;
            fs::remove_file(&folder).unwrap();
        }
    }
    assert_eq!(rejected, 1);
    store.install(7, &[], &Batch::default()).unwrap();
    for n in 0..20 {
        let found = store
            .get(ColumnFamily::Data, format!("{n:02}").as_bytes())
            .unwrap();
        assert!(found.is_some_and(|value| value.len() == 200), "{n}");
    }
}

#[test]
fn cached_reader_does_not_read_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let write = |store: &RocksStore, key: &'static str| {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, key, "value");
        store.write(&batch).unwrap();
    };
    let store = open(dir.path());
    write(&store, "cold");
    store.flush().unwrap();
    drop(store);
    let store = open(dir.path());
    write(&store, "new");
    let get = |key: &str| store.cached().get(ColumnFamily::Data, key.as_bytes());
    let scan = || {
        let all = everything(ColumnFamily::Data);
        store.cached().scan(&all, false, &mut |_, _| true)
    };
    assert!(matches!(get("cold"), Err(Error::NotCached)));
    assert!(matches!(scan(), Err(Error::NotCached)));
    assert!(get("new").unwrap().is_some());
    assert!(store.get(ColumnFamily::Data, b"cold").unwrap().is_some());
    assert!(get("cold").unwrap().is_some());
    scan().unwrap();
}

#[test]
fn cached_reader_does_not_skip_many_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = Batch::default();
    for n in 0..2 * super::read::SKIPPED_ROWS_MAX {
        batch.delete(ColumnFamily::Data, format!("{n:04}"));
    }
    store.write(&batch).unwrap();
    let all = everything(ColumnFamily::Data);
    let scanned = store.cached().scan(&all, false, &mut |_, _| true);
    assert!(matches!(scanned, Err(Error::NotCached)));
    store.scan(&all, false, &mut |_, _| true).unwrap();
}

#[test]
fn undecodable_install_record_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = WriteBatch::default();
    batch.put_cf(jobs(&store.db), 1_u64.to_be_bytes(), [0xff]);
    store.write_batch(batch).unwrap();
    store.flush().unwrap();
    drop(store);
    let engine = dir.path().join("engine");
    let read_only = ReadOnlyEngine::open(&engine);
    assert!(matches!(read_only, Err(Error::Corrupt { .. })));
    let writable = RocksStore::open(engine, dir.path().join("staging"), &SMALL);
    assert!(matches!(writable, Err(Error::Corrupt { .. })));
}

#[test]
fn unreadable_damage_file_fails_the_open() {
    let dir = tempfile::tempdir().unwrap();
    let engine = dir.path().join("engine");
    fs::create_dir_all(engine.join("DAMAGED")).unwrap();
    let opened = RocksStore::open(engine, dir.path().join("staging"), &SMALL);
    assert!(matches!(opened, Err(Error::Failed(_))));
}

fn numbered(number: usize) -> Bytes {
    format!("{}{number:06}", "a long prefix ".repeat(3)).into()
}

/// Returns the live rows of `range`, and the number of pages that it took.
fn live_rows(
    reader: &dyn Reader,
    mut range: KeyRange,
    reverse: bool,
) -> Result<(Vec<Bytes>, usize)> {
    let (mut rows, mut pages) = (Vec::new(), 1);
    while let Some(last) = reader.scan_page(&range, reverse, &mut |key, value| {
        rows.extend((!gaps::is_tombstone(value)).then(|| Bytes::copy_from_slice(key)));
        true
    })? {
        pages += 1;
        if reverse {
            range.end = last;
        } else {
            range.start = kv_core::store::key_after(&last);
        }
    }
    rows.sort();
    Ok((rows, pages))
}

#[test]
fn pages_cross_deleted_rows_in_bounded_steps_and_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut random) = (open(dir.path()), Choices::new(7));
    let words = (0..5000).map(|_| random.draw());
    let value: Bytes = words.flat_map(u64::to_le_bytes).collect();
    let (mut puts, mut deletes) = (Batch::default(), Batch::default());
    for n in 0..1200 {
        puts.put(ColumnFamily::Data, numbered(n), value.clone());
        if n != 600 {
            deletes.delete(ColumnFamily::Data, numbered(n));
        }
    }
    store.write(&puts).unwrap();
    store.flush().unwrap();
    store.write(&deletes).unwrap();
    let all = everything(ColumnFamily::Data);
    for reverse in [false, true] {
        drop(store.reads.begin_bulk_write());
        let (rows, pages) = live_rows(&store, all.clone(), reverse).unwrap();
        assert!(
            rows == [numbered(600)] && (3..10).contains(&pages),
            "{pages}"
        );
        assert_eq!(live_rows(&store, all.clone(), reverse).unwrap(), (rows, 1));
    }
    for _ in 0..3 {
        store.compact_waste().unwrap();
    }
    assert!(store.approximate_bytes(&all).unwrap() < 12 << 20);
}

#[test]
fn pages_find_every_live_row_despite_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut random) = (open(dir.path()), Choices::new(7));
    let mut below = |n: usize| random.below(n as u64) as usize;
    let (mut tombstone, mut live) = (Vec::new(), std::collections::BTreeSet::new());
    let mut record = kv_model::encoding::record::Record::new(1, &[]);
    record.tombstone = true;
    record.encode_into(&mut tombstone);
    for _ in 0..600 {
        let (mut batch, first) = (Batch::default(), below(600));
        for key in (first..first + below(120)).map(numbered) {
            live.remove(&key);
            match first % 2 {
                0 => batch.delete(ColumnFamily::Data, key),
                _ => batch.put(ColumnFamily::Data, key, tombstone.clone()),
            }
        }
        for _ in 0..below(2) * below(3) * below(80) {
            let key = numbered(below(700));
            live.insert(key.clone());
            batch.put(ColumnFamily::Data, key, "live");
        }
        store.write(&batch).unwrap();
        let (start, end) = (numbered(below(300)), numbered(300 + below(400)));
        let expected: Vec<Bytes> = live.range(start.clone()..end.clone()).cloned().collect();
        let range = KeyRange {
            start,
            end,
            ..everything(ColumnFamily::Data)
        };
        let reverse = below(2) == 0;
        let found = live_rows(store.cached(), range.clone(), reverse)
            .or_else(|_| live_rows(&store, range, reverse));
        assert_eq!(found.unwrap().0, expected);
    }
    assert!(store.reads.gaps.has_any(&(numbered(0)..numbered(700))));
}
