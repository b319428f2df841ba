//! Tests that a stalled reactor or a slow disk does not block other tasks and threads.

use std::thread;
use std::time::Duration;

use kv_core::api::{Operation, Response, RowSource, Rows};
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::partition::ReadResult;
use kv_core::store::memory::{Fault, MemoryLog, MemoryStore};
use kv_core::store::suite::log::{entry, write};
use kv_core::store::{Batch, ColumnFamily, LogWrite, Reader as _, RecoveredLog, Result};
use kv_core::version;
use parking_lot::Mutex;

use super::*;
use crate::storage::{RocksConfig, RocksStore};

/// A timeout far above the duration of any step in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

fn config() -> Config {
    Config {
        node: NodeId(1),
        reactors: 1,
        seed: 1,
        incarnation: 1,
        nonce: 1,
        version: version::FIRST,
        seeds: Vec::new(),
        replicas_max: 0,
        buffer_scale: 1,
        tuning: reactor::Tuning::default(),
    }
}

/// Returns a runtime whose only reactor has a full mailbox.
fn with_full_mailbox() -> Prepared {
    let prepared = Prepared::new(&config());
    while prepared.mailboxes.to_reactor(0, Event::Wake).is_ok() {}
    prepared
}

fn space_waiter() -> SpaceWaiter {
    SpaceWaiter::new(Arc::new(|| {}))
}

fn fatal() -> OnFatal {
    Arc::new(|error| panic!("{error}"))
}

#[test]
fn flush_threshold_scales_with_memory() {
    const MIB: usize = 1 << 20;
    let flushes_at = |gib: u64, reactors| flush_log_bytes(gib << 30, reactors);
    assert_eq!(flushes_at(4, 2), 32 * MIB);
    assert_eq!(flushes_at(64, 4), 32 * MIB);
    assert_eq!(flushes_at(1, 4), 8 * MIB);
    assert_eq!(flushes_at(1, 64), 4 * MIB);
}

#[test]
fn all_reactors_learn_that_space_is_back_although_one_mailbox_is_full() {
    let prepared = Prepared::new(&Config {
        reactors: 2,
        ..config()
    });
    while prepared.mailboxes.to_reactor(1, Event::Wake).is_ok() {}
    for reject in [true, true, false, false] {
        prepared.mailboxes.reject_writes(reject);
    }
    for (_, notifications) in &prepared.receivers {
        let inputs: Vec<Input> = notifications.try_iter().map(|(input, _)| input).collect();
        let is_expected = matches!(
            inputs[..],
            [Input::RejectWrites(true), Input::RejectWrites(false)]
        );
        assert!(is_expected, "{inputs:?}");
    }
}

#[test]
fn full_mailbox_does_not_block_the_log_thread() {
    let Prepared {
        mailboxes,
        receivers,
        log_sender,
        log_receiver,
    } = with_full_mailbox();
    let log = thread::spawn(move || {
        let log = MemoryLog::default();
        let (purge, _purges) = bounded(1);
        log_thread::run(
            &log,
            &log_receiver,
            &purge,
            &mailboxes,
            &space_waiter(),
            &fatal(),
        );
    });
    for number in 1..=2 {
        let job = log_thread::Job {
            reactor: 0,
            number,
            writes: Vec::new(),
            sync: true,
        };
        log_sender.send(job).unwrap();
        let input = receivers[0].1.recv_timeout(TIMEOUT);
        assert!(matches!(input, Ok((Input::Appended(n), _)) if n == number));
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
        self.ends.recv_timeout(TIMEOUT).unwrap();
        Ok(vec![ReplicaId(1)])
    }

    fn bytes(&self) -> u64 {
        self.log.bytes()
    }
}

#[test]
fn purge_does_not_block_appends() {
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
    let (mailbox, notifications) = &receivers[0];
    thread::scope(|scope| {
        let (purge, purges) = bounded(1);
        let (log, mailboxes) = (&log, &mailboxes);
        scope.spawn(move || log_thread::purge(log, || Ok(false), &purges, mailboxes, &fatal()));
        scope.spawn(move || {
            let (space_waiter, fatal) = (space_waiter(), fatal());
            log_thread::run(log, &log_receiver, &purge, mailboxes, &space_waiter, &fatal);
        });
        let mut number = 0;
        let mut append = || {
            number += 1;
            let job = log_thread::Job {
                reactor: 0,
                number,
                writes: Vec::new(),
                sync: true,
            };
            log_sender.send(job).unwrap();
            let input = notifications.recv_timeout(TIMEOUT).map(|(input, _)| input);
            assert!(matches!(input, Ok(Input::Appended(n)) if n == number));
        };
        while has_begun.is_empty() {
            append();
        }
        append();
        end.send(()).unwrap();
        // The purge reported replicas that pin old files, so the reactor is asked to flush.
        let is_wanted = |event| matches!(event, Event::Input(Input::WantFlush));
        while !is_wanted(mailbox.recv_timeout(TIMEOUT).unwrap()) {}
        drop(log_sender);
    });
}

#[test]
fn corrupt_record_during_purge_is_fatal() {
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
    log_thread::purge(&log, || Ok(false), &purges, &mailboxes, &fatal);
    assert!(matches!(ended.try_recv(), Ok(FatalError::Corrupt(_))));
}

#[test]
fn full_mailbox_does_not_block_the_engine_thread() {
    let Prepared {
        mailboxes,
        receivers,
        ..
    } = with_full_mailbox();
    let (jobs, receiver) = bounded(2);
    let engine = thread::spawn(move || {
        let store = MemoryStore::default();
        engine_thread::run(&store, &receiver, &mailboxes, &space_waiter(), &fatal());
    });
    for number in 1..=2 {
        let job = engine_thread::Job::Flush { reactor: 0, number };
        jobs.send(job).unwrap();
        let input = receivers[0].1.recv_timeout(TIMEOUT);
        assert!(matches!(input, Ok((Input::Flushed(n), _)) if n == number));
    }
    drop(jobs);
    engine.join().unwrap();
}

#[test]
fn flush_wakes_the_other_reactors_and_does_not_depend_on_them() {
    let config = Config {
        reactors: 2,
        ..config()
    };
    let Prepared {
        mailboxes,
        receivers,
        ..
    } = Prepared::new(&config);
    let (jobs, receiver) = bounded(1);
    let engine = thread::spawn(move || {
        let store = MemoryStore::default();
        engine_thread::run(&store, &receiver, &mailboxes, &space_waiter(), &fatal());
    });
    let (reactor, number) = (0, 1);
    jobs.send(engine_thread::Job::Flush { reactor, number })
        .unwrap();
    let event = receivers[1].0.recv_timeout(TIMEOUT);
    assert!(matches!(event, Ok(Event::Wake)));
    let input = receivers[0].1.recv_timeout(TIMEOUT);
    assert!(matches!(input, Ok((Input::Flushed(1), _))));
    assert!(receivers[1].1.is_empty(), "this reactor has not joined");
    drop(jobs);
    engine.join().unwrap();
}

#[tokio::test]
async fn inspect_skips_stalled_reactors() {
    let prepared = Prepared::new(&config());
    let results = prepared.mailboxes.inspect(|reactor| reactor.is_ready());
    let results = tokio::time::timeout(TIMEOUT, results).await;
    assert_eq!(results.unwrap(), [false; 0]);
}

/// Returns the task of the only reactor without running it, so that the test can call its methods.
fn reactor_task(
    prepared: Prepared,
    store: Arc<dyn Store>,
    network: Arc<dyn Network>,
) -> reactor_task::ReactorTask {
    let Prepared {
        mailboxes,
        mut receivers,
        log_sender,
        ..
    } = prepared;
    let (receiver, notifications) = receivers.remove(0);
    let reactor_config = config().for_reactor(
        0,
        0,
        Arc::default(),
        Arc::default(),
        Arc::default(),
        &mailboxes,
        Arc::default(),
    );
    let now = mailboxes.clock.now();
    let (log, health) = (Arc::new(MemoryLog::default()), mailboxes.health.clone());
    reactor_task::ReactorTask {
        log_scrubber: Arc::new(LogScrubber::new(log, store.clone(), health)),
        reactor: Reactor::start(reactor_config, &*store, &[], now).unwrap(),
        number: 0,
        receiver,
        notifications,
        input_memory: Vec::new(),
        seen: mailboxes.view(),
        mailboxes,
        store,
        log: log_sender,
        engine: bounded(1).0,
        staging: bounded(1).0,
        network,
        fatal: fatal(),
        version: Arc::new(|_| Ok(())),
        space_waiter: space_waiter(),
        responders: HashMap::new(),
        snapshots: HashMap::new(),
        next_token: 0,
        reads: Default::default(),
    }
}

/// Records the size of each batch of frames, and the number of appends that were queued before it.
struct RecordingNetwork {
    log: flume::Receiver<log_thread::Job>,
    calls: Mutex<Vec<(usize, usize)>>,
}

impl Network for RecordingNetwork {
    fn send_all(&self, frames: Vec<(NodeId, Lane, Bytes)>) {
        self.calls.lock().push((frames.len(), self.log.len()));
    }

    fn set_peers(&self, _: &View) {}
}

#[test]
fn batches_frames_and_sends_them_before_blocking() {
    let prepared = Prepared::new(&config());
    let network = Arc::new(RecordingNetwork {
        log: prepared.log_receiver.clone(),
        calls: Mutex::default(),
    });
    let store = Arc::new(MemoryStore::default());
    let mut task = reactor_task(prepared, store, network.clone());
    let send = |to| reactor::Output::Send {
        to: NodeId(to),
        lane: Lane::Small,
        frame: Bytes::new(),
    };
    let append = reactor::Output::Append {
        number: 1,
        writes: Vec::new(),
        sync: true,
    };
    let write = reactor::Output::Write(Batch::default());
    let outputs = vec![send(2), write, send(3), send(2), append, send(2)];
    task.execute_all(outputs, &mut Vec::new());
    assert_eq!(*network.calls.lock(), [(3, 0), (1, 1)]);
}

/// Returns whether the only tokio worker runs another task while a reactor is blocked on `output`.
/// `unblock` releases the reactor.
fn other_tasks_run(
    mut task: reactor_task::ReactorTask,
    output: reactor::Output,
    unblock: impl FnOnce(),
) -> bool {
    let mut workers = tokio::runtime::Builder::new_multi_thread();
    let workers = workers.worker_threads(1).build().unwrap();
    let (sender, ran) = unbounded();
    let blocked = workers.spawn(async move {
        tokio::spawn(async move { sender.send(()) });
        task.execute_all(vec![output], &mut Vec::new());
    });
    let other_ran = ran.recv_timeout(TIMEOUT).is_ok() && !blocked.is_finished();
    unblock();
    workers.block_on(blocked).unwrap();
    other_ran
}

#[test]
fn waiting_for_space_does_not_block_other_tasks() {
    let store = Arc::new(MemoryStore::default());
    store.set_fault(Fault::Full);
    let task = reactor_task(Prepared::new(&config()), store.clone(), Arc::new(NoNetwork));
    let mut batch = Batch::default();
    batch.put(ColumnFamily::Data, "k", "v");
    let write = reactor::Output::Write(batch);
    assert!(other_tasks_run(task, write, || store.set_fault(Fault::None)));
    assert!(store.get(ColumnFamily::Data, b"k").unwrap().is_some());
}

#[test]
fn waiting_for_a_thread_does_not_block_other_tasks() {
    let store = Arc::new(MemoryStore::default());
    let mut task = reactor_task(Prepared::new(&config()), store, Arc::new(NoNetwork));
    let (engine, jobs) = bounded(0);
    task.engine = engine;
    let receive_job = || assert!(jobs.recv_timeout(TIMEOUT).is_ok());
    assert!(other_tasks_run(
        task,
        reactor::Output::Flush(1),
        receive_job
    ));
}

#[test]
fn uncached_read_completes_despite_a_full_mailbox() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let (engine, staging) = (dir.path().join("engine"), dir.path().join("staging"));
        RocksStore::open(engine, staging, &RocksConfig::default()).unwrap()
    };
    let store = open();
    let mut batch = Batch::default();
    batch.put(ColumnFamily::ChangeLog, "k", "v");
    store.write(&batch).unwrap();
    store.flush().unwrap();
    drop(store);
    let store = Arc::new(open());
    let task = reactor_task(with_full_mailbox(), store, Arc::new(NoNetwork));
    let rows = Rows {
        source: RowSource::ChangeLog as i32,
        start: "a".into(),
        end: "z".into(),
        max_bytes: 100,
        ..Default::default()
    };
    let read = |id, inputs: &mut Vec<Input>| {
        let operation = Operation::Rows(rows.clone());
        task.read(id, GroupId(1), operation, false, inputs);
    };
    let is_found = |input: Input, id| match input {
        Input::Read {
            id: of,
            result: ReadResult::Response(Response::Rows(read)),
            ..
        } => of == id && read.rows.len() == 1,
        _ => false,
    };
    let mut inputs = Vec::new();
    read(1, &mut inputs);
    assert!(inputs.is_empty());
    assert!(is_found(
        task.notifications.recv_timeout(TIMEOUT).unwrap().0,
        1
    ));
    // The data is now cached.
    read(2, &mut inputs);
    assert!(is_found(inputs.remove(0), 2));
}
