//! Tests that a stalled reactor or a slow disk does not block other tasks and threads.

use std::thread;
use std::time::Duration;

use kv_core::api::{Answer, Operation, Rows, RowsOf};
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::partition::ReadResult;
use kv_core::store::memory::{Fault, MemoryLog, MemoryStore};
use kv_core::store::suite::log::{entry, write};
use kv_core::store::{Batch, Keyspace, LogWrite, Reader as _, RecoveredLog, Result};
use kv_core::version;
use parking_lot::Mutex;

use super::*;
use crate::storage::{RocksConfig, RocksStore};

/// A timeout far above the duration of any step in these tests.
const LONG: Duration = Duration::from_secs(20);

fn config() -> Config {
    Config {
        node: NodeId(1),
        shards: 1,
        seed: 1,
        incarnation: 1,
        nonce: 1,
        version: version::FIRST,
        seeds: Vec::new(),
        replicas_max: 0,
        buffer_scale: 1,
        expire: Duration::ZERO,
        index_phases: shard::IndexPhases::default(),
    }
}

/// Returns a runtime whose only reactor has a full mailbox.
fn stuck() -> Prepared {
    let prepared = Prepared::new(&config());
    while prepared.mailboxes.to_shard(0, Event::Wake).is_ok() {}
    prepared
}

fn patience() -> Patience {
    Patience::new(Arc::new(|| {}))
}

fn fatal() -> OnFatal {
    Arc::new(|error| panic!("{error}"))
}

#[test]
fn logs_take_a_part_of_the_memory_that_there_is() {
    const MIB: usize = 1 << 20;
    let flushes_at = |gib: u64, shards| flush_log_bytes(gib << 30, shards);
    assert_eq!(flushes_at(4, 2), 32 * MIB);
    assert_eq!(flushes_at(64, 4), 32 * MIB);
    assert_eq!(flushes_at(1, 4), 8 * MIB);
    assert_eq!(flushes_at(1, 64), 4 * MIB);
}

#[test]
fn the_log_goes_on_while_a_shard_takes_nothing() {
    let Prepared {
        mailboxes,
        receivers,
        log_sender,
        log_receiver,
    } = stuck();
    let log = thread::spawn(move || {
        let log = MemoryLog::default();
        let (purge, _purges) = bounded(1);
        log_thread::run(
            &log,
            &log_receiver,
            &purge,
            &mailboxes,
            &patience(),
            &fatal(),
        );
    });
    for number in 1..=2 {
        let job = log_thread::Job {
            shard: 0,
            number,
            writes: Vec::new(),
            sync: true,
        };
        log_sender.send(job).unwrap();
        let told = receivers[0].1.recv_timeout(LONG);
        assert!(matches!(told, Ok(Input::Appended(n)) if n == number));
    }
    drop(log_sender);
    log.join().unwrap();
}

/// A log whose purge blocks until the test releases it.
#[derive(Debug)]
struct SlowPurge {
    log: MemoryLog,
    begun: flume::Sender<()>,
    ends: flume::Receiver<()>,
}

impl LogStore for SlowPurge {
    fn append(&self, writes: &[LogWrite], sync: bool) -> Result<()> {
        self.log.append(writes, sync)
    }

    fn recover(&self) -> Result<Vec<RecoveredLog>> {
        self.log.recover()
    }

    fn purge(&self) -> Result<Vec<ReplicaId>> {
        self.begun.send(()).unwrap();
        self.ends.recv_timeout(LONG).unwrap();
        Ok(vec![ReplicaId(1)])
    }

    fn bytes(&self) -> u64 {
        self.log.bytes()
    }
}

#[test]
fn appends_go_on_while_old_files_are_given_back() {
    let Prepared {
        mailboxes,
        receivers,
        log_sender,
        log_receiver,
    } = Prepared::new(&config());
    let ((begun, has_begun), (end, ends)) = (unbounded(), unbounded());
    let log = SlowPurge {
        log: MemoryLog::default(),
        begun,
        ends,
    };
    let (mailbox, told) = &receivers[0];
    thread::scope(|scope| {
        let (purge, purges) = bounded(1);
        let (log, mailboxes) = (&log, &mailboxes);
        scope.spawn(move || log_thread::purge(log, &purges, mailboxes, &fatal()));
        scope.spawn(move || {
            let (patience, fatal) = (patience(), fatal());
            log_thread::run(log, &log_receiver, &purge, mailboxes, &patience, &fatal);
        });
        let mut number = 0;
        let mut append = || {
            number += 1;
            let job = log_thread::Job {
                shard: 0,
                number,
                writes: Vec::new(),
                sync: true,
            };
            log_sender.send(job).unwrap();
            let told = told.recv_timeout(LONG);
            assert!(matches!(told, Ok(Input::Appended(n)) if n == number));
        };
        while has_begun.is_empty() {
            append();
        }
        append();
        end.send(()).unwrap();
        // The purge reported replicas that pin old files, so the reactor is asked to flush.
        let is_wanted = |event| matches!(event, Event::Input(Input::WantFlush));
        while !is_wanted(mailbox.recv_timeout(LONG).unwrap()) {}
        drop(log_sender);
    });
}

#[test]
fn a_damaged_record_in_an_old_log_file_ends_the_node() {
    let log = MemoryLog::default();
    let large = LogWrite {
        entries: vec![entry(1, 1, 1 << 20)],
        ..write(1)
    };
    log.append(&[large], true).unwrap();
    assert!(log.flip(1 << 20));
    let (purge, purges) = bounded(1);
    purge.send(()).unwrap();
    drop(purge);
    let (ends, ended) = unbounded();
    let fatal: OnFatal = Arc::new(move |error| ends.send(error).unwrap());
    let mailboxes = Prepared::new(&config()).mailboxes;
    log_thread::purge(&log, &purges, &mailboxes, &fatal);
    assert!(matches!(ended.try_recv(), Ok(FatalError::Corrupt(_))));
}

#[test]
fn the_engine_goes_on_while_a_shard_takes_nothing() {
    let Prepared {
        mailboxes,
        receivers,
        ..
    } = stuck();
    let (jobs, receiver) = bounded(2);
    let engine = thread::spawn(move || {
        let store = MemoryStore::default();
        engine_thread::run(&store, &receiver, &mailboxes, &patience(), &fatal());
    });
    for number in 1..=2 {
        let job = engine_thread::Job::Flush { shard: 0, number };
        jobs.send(job).unwrap();
        let told = receivers[0].1.recv_timeout(LONG);
        assert!(matches!(told, Ok(Input::Flushed(n)) if n == number));
    }
    drop(jobs);
    engine.join().unwrap();
}

#[tokio::test]
async fn a_shard_that_stands_still_is_not_waited_for() {
    let prepared = Prepared::new(&config());
    let answers = prepared.mailboxes.inspect(|shard| shard.is_ready());
    let answers = tokio::time::timeout(LONG, answers).await;
    assert_eq!(answers.unwrap(), [false; 0]);
}

/// Returns the task of the only reactor without running it, so that the test can call its methods.
fn of_shard(
    prepared: Prepared,
    store: Arc<dyn Store>,
    network: Arc<dyn Network>,
) -> shard_task::ShardTask {
    let Prepared {
        mailboxes,
        mut receivers,
        log_sender,
        ..
    } = prepared;
    let (receiver, told) = receivers.remove(0);
    let shard_config = config().of_shard(0, 0, Arc::default(), Arc::default());
    let now = mailboxes.clock.now();
    shard_task::ShardTask {
        shard: Shard::start(shard_config, &*store, &[], now).unwrap(),
        number: 0,
        receiver,
        told,
        seen: mailboxes.view(),
        mailboxes,
        store,
        log: log_sender,
        engine: bounded(1).0,
        network,
        fatal: fatal(),
        version: Arc::new(|_| Ok(())),
        patience: patience(),
        waiting: HashMap::new(),
        snapshots: HashMap::new(),
        next_token: 0,
        reads: Default::default(),
    }
}

/// Records the size of each batch of frames, and the number of appends that were queued before it.
struct Counting {
    log: flume::Receiver<log_thread::Job>,
    calls: Mutex<Vec<(usize, usize)>>,
}

impl Network for Counting {
    fn send_all(&self, frames: Vec<(NodeId, Lane, Bytes)>) {
        self.calls.lock().push((frames.len(), self.log.len()));
    }

    fn set_peers(&self, _: HashMap<NodeId, String>) {}
}

#[test]
fn frames_leave_together_and_before_the_thread_may_wait() {
    let prepared = Prepared::new(&config());
    let network = Arc::new(Counting {
        log: prepared.log_receiver.clone(),
        calls: Mutex::default(),
    });
    let store = Arc::new(MemoryStore::default());
    let mut thread = of_shard(prepared, store, network.clone());
    let send = |to| shard::Output::Send {
        to: NodeId(to),
        lane: Lane::Small,
        frame: Bytes::new(),
    };
    let append = shard::Output::Append {
        number: 1,
        writes: Vec::new(),
        sync: true,
    };
    let write = shard::Output::Write(Batch::default());
    let outputs = vec![send(2), write, send(3), send(2), append, send(2)];
    thread.execute_all(outputs, &mut Vec::new());
    assert_eq!(*network.calls.lock(), [(3, 0), (1, 1)]);
}

/// Returns whether the only tokio worker runs another task while a reactor is blocked on `output`.
/// `unblock` releases the reactor.
fn others_go_on(
    mut task: shard_task::ShardTask,
    output: shard::Output,
    relieve: impl FnOnce(),
) -> bool {
    let mut workers = tokio::runtime::Builder::new_multi_thread();
    let workers = workers.worker_threads(1).build().unwrap();
    let (says, hears) = unbounded();
    let waits = workers.spawn(async move {
        tokio::spawn(async move { says.send(()) });
        task.execute_all(vec![output], &mut Vec::new());
    });
    let went_on = hears.recv_timeout(LONG).is_ok() && !waits.is_finished();
    relieve();
    workers.block_on(waits).unwrap();
    went_on
}

#[test]
fn a_shard_that_waits_for_space_holds_up_no_other_task() {
    let store = Arc::new(MemoryStore::default());
    store.set_fault(Fault::Full);
    let task = of_shard(Prepared::new(&config()), store.clone(), Arc::new(NoNetwork));
    let mut batch = Batch::default();
    batch.put(Keyspace::Data, "k", "v");
    let write = shard::Output::Write(batch);
    assert!(others_go_on(task, write, || store.set_fault(Fault::None)));
    assert!(store.get(Keyspace::Data, b"k").unwrap().is_some());
}

#[test]
fn a_shard_that_waits_for_a_thread_holds_up_no_other_task() {
    let store = Arc::new(MemoryStore::default());
    let mut task = of_shard(Prepared::new(&config()), store, Arc::new(NoNetwork));
    let (engine, jobs) = bounded(0);
    task.engine = engine;
    let takes = || assert!(jobs.recv_timeout(LONG).is_ok());
    assert!(others_go_on(task, shard::Output::Flush(1), takes));
}

#[test]
fn what_a_shard_has_to_read_from_the_disk_comes_later_and_is_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let (engine, staging) = (dir.path().join("engine"), dir.path().join("staging"));
        RocksStore::open(engine, staging, &RocksConfig::default()).unwrap()
    };
    let store = open();
    let mut batch = Batch::default();
    batch.put(Keyspace::ChangeLog, "k", "v");
    store.write(&batch).unwrap();
    store.flush().unwrap();
    drop(store);
    let store = Arc::new(open());
    let thread = of_shard(stuck(), store, Arc::new(NoNetwork));
    let rows = Rows {
        of: RowsOf::ChangeLog as i32,
        start: "a".into(),
        end: "z".into(),
        max_bytes: 100,
        ..Default::default()
    };
    let read = |id, inputs: &mut Vec<Input>| {
        let operation = Operation::Rows(rows.clone());
        thread.read(id, GroupId(1), operation, false, inputs);
    };
    let is_found = |input: Input, id| match input {
        Input::Read {
            id: of,
            result: ReadResult::Answer(Answer::Rows(read)),
            ..
        } => of == id && read.rows.len() == 1,
        _ => false,
    };
    let mut inputs = Vec::new();
    read(1, &mut inputs);
    assert!(inputs.is_empty());
    assert!(is_found(thread.told.recv_timeout(LONG).unwrap(), 1));
    // The data is now cached.
    read(2, &mut inputs);
    assert!(is_found(inputs.remove(0), 2));
}
