//! Buffers unconditional puts, and commits only the last one to each item.
//!
//! ```text
//!  put ─► open batch ── delay or flush ──► wait for the previous batch ─► close ─► commit
//! ```
//!
//! **Invariant:** the batches of a row are committed one at a time, in order.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_api::{Action, Caller, Error, Write, WriteResponse};
use kv_model::encoding::item;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::metrics::WriteBackMetrics;

/// How long a batch may take to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The memory of a batch's task and channels, in bytes.
const BATCH_BYTES: usize = 4096;

/// The write-back settings of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Buffering {
    pub delay_ms: u64,
    /// Puts are acknowledged before they are committed.
    pub is_lossy: bool,
}

/// The result of a batch, and the number of puts that it has combined.
type Committed = Option<(Result<WriteResponse, Error>, u64)>;

/// The last put of a batch that still accepts others.
struct Open {
    caller: Caller,
    write: Write,
    puts: u64,
}

/// The newest batch of a row.
struct Batch {
    open: Option<Open>,
    /// Ends the delay.
    hurry: CancellationToken,
    committed: watch::Receiver<Committed>,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<Bytes, Batch>,
    bytes: usize,
}

pub(super) struct WriteBack {
    state: Mutex<State>,
    bytes_max: usize,
    metrics: WriteBackMetrics,
}

/// What the client of a buffered put waits for.
pub(super) enum Receipt {
    Acknowledged(WriteResponse),
    /// The put has this number within its batch.
    Pending(watch::Receiver<Committed>, u64),
}

fn bytes_of(write: &Write) -> usize {
    BATCH_BYTES + write.encoded_len()
}

/// Returns whether a write had no effect, and may succeed later.
fn is_retryable(error: &Error) -> bool {
    matches!(
        error,
        Error::Throttled(_)
            | Error::ThrottledBy(_)
            | Error::CapacityExceeded(_)
            | Error::Unavailable(_)
            | Error::RegionCatchingUp
            | Error::Conflict { .. }
    )
}

impl WriteBack {
    pub fn new(bytes_max: usize, metrics: WriteBackMetrics) -> WriteBack {
        WriteBack {
            state: Mutex::default(),
            bytes_max,
            metrics,
        }
    }

    /// Buffers a put. `commit` sends a write to the cluster.
    ///
    /// # Errors
    /// Returns the write if the buffer is full.
    pub fn put<C, F>(
        self: &Arc<Self>,
        caller: &Caller,
        write: Write,
        buffering: Buffering,
        commit: C,
    ) -> Result<Receipt, Write>
    where
        C: Fn(Caller, Write, Instant) -> F + Send + Sync + 'static,
        F: Future<Output = Result<WriteResponse, Error>> + Send + 'static,
    {
        let acknowledgement = buffering.is_lossy.then(|| acknowledgement(&write));
        let state = &mut *self.state.lock();
        let open = state.rows.get(&write.row).and_then(|b| b.open.as_ref());
        let (puts, replaced) = open.map_or((1, 0), |open| (open.puts + 1, bytes_of(&open.write)));
        let bytes = state.bytes - replaced + bytes_of(&write);
        if bytes > self.bytes_max {
            return Err(write);
        }
        state.bytes = bytes;
        self.metrics.dirty_bytes.set(bytes as i64);
        let (row, caller) = (write.row.clone(), caller.clone());
        let open = Some(Open {
            caller,
            write,
            puts,
        });
        let committed = match state.rows.get_mut(&row).filter(|_| puts > 1) {
            Some(batch) => {
                self.metrics.combined.inc();
                batch.open = open;
                batch.committed.clone()
            }
            None => {
                let (sender, committed) = watch::channel(None);
                let hurry = CancellationToken::new();
                let batch = Batch {
                    open,
                    hurry: hurry.clone(),
                    committed: committed.clone(),
                };
                let previous = state.rows.insert(row.clone(), batch).map(|b| b.committed);
                let buffer = self.clone();
                tokio::spawn(async move {
                    hurry
                        .run_until_cancelled(sleep(Duration::from_millis(buffering.delay_ms)))
                        .await;
                    if let Some(previous) = previous {
                        wait_for_commit(previous).await;
                    }
                    buffer.commit(&row, buffering, commit, sender).await;
                });
                committed
            }
        };
        Ok(acknowledgement.map_or(Receipt::Pending(committed, puts), Receipt::Acknowledged))
    }

    /// Closes the open batch of a row, and commits it.
    async fn commit<F: Future<Output = Result<WriteResponse, Error>>>(
        &self,
        row: &Bytes,
        buffering: Buffering,
        commit: impl Fn(Caller, Write, Instant) -> F,
        sender: watch::Sender<Committed>,
    ) {
        let open = self
            .state
            .lock()
            .rows
            .get_mut(row)
            .and_then(|batch| batch.open.take());
        let Some(Open {
            caller,
            write,
            puts,
        }) = open
        else {
            return;
        };
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        // No client can retry a put that has been acknowledged, so the proxy does.
        let result = loop {
            match commit(caller.clone(), write.clone(), deadline).await {
                Err(error)
                    if buffering.is_lossy
                        && is_retryable(&error)
                        && Instant::now() + RETRY_PAUSE < deadline => {}
                result => break result,
            }
            sleep(RETRY_PAUSE).await;
        };
        if let Some(error) = result.as_ref().err().filter(|_| buffering.is_lossy) {
            // A full buffer may fail at once, so only some of the losses are logged.
            let lost = self.metrics.lost.inc() + 1;
            if lost.is_power_of_two() {
                tracing::error!(%error, table = write.table, lost, "an acknowledged write may have been lost");
            }
        }
        let state = &mut *self.state.lock();
        state.bytes -= bytes_of(&write);
        self.metrics.dirty_bytes.set(state.bytes as i64);
        // A newer batch stays open until this one has ended.
        if state
            .rows
            .get(row)
            .is_some_and(|batch| batch.open.is_none())
        {
            state.rows.remove(row);
        }
        sender.send_replace(Some((result, puts)));
    }

    /// Commits the buffered puts to some rows without delay, and waits for that.
    pub async fn flush(&self, rows: impl RangeBounds<[u8]>) {
        let hurried = |(_, batch): (&Bytes, &Batch)| {
            batch.hurry.cancel();
            batch.committed.clone()
        };
        let batches: Vec<_> = self.state.lock().rows.range(rows).map(hurried).collect();
        for committed in batches {
            wait_for_commit(committed).await;
        }
    }
}

async fn wait_for_commit(mut committed: watch::Receiver<Committed>) -> Committed {
    committed.wait_for(Option::is_some).await.ok()?.clone()
}

/// Returns the response to a put that has not been committed. The old item is not known.
fn acknowledgement(write: &Write) -> WriteResponse {
    let size = match &write.action {
        Some(Action::Put(new)) => item::size(new).unwrap_or(new.len()),
        _ => 0,
    };
    WriteResponse {
        new_size: size as u64,
        ..WriteResponse::default()
    }
}

impl Receipt {
    /// Returns the result of the put. A put that was replaced took effect just before the last one.
    pub async fn wait(self, deadline: Instant) -> Result<WriteResponse, Error> {
        let (committed, number) = match self {
            Receipt::Acknowledged(response) => return Ok(response),
            Receipt::Pending(committed, number) => (committed, number),
        };
        match timeout_at(deadline.into(), wait_for_commit(committed)).await {
            // This error is about another client's item.
            Ok(Some((Err(Error::Validation(_) | Error::CollectionFull), puts)))
                if number < puts =>
            {
                Err(Error::Unavailable(
                    "a later put has replaced this one, and then failed".into(),
                ))
            }
            Ok(Some((result, _))) => result,
            Ok(None) | Err(_) => Err(Error::OutcomeUnknown(
                "the buffered write has not been committed in time".into(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    type Commit = (Write, oneshot::Sender<Result<WriteResponse, Error>>);

    /// A buffer whose commits the test receives and answers.
    struct Fixture {
        buffer: Arc<WriteBack>,
        sender: mpsc::UnboundedSender<Commit>,
        commits: mpsc::UnboundedReceiver<Commit>,
        is_lossy: bool,
    }

    fn put(row: &'static str, item: &'static str) -> Write {
        Write {
            row: row.into(),
            action: Some(Action::Put(item.into())),
            ..Write::default()
        }
    }

    impl Fixture {
        fn new(is_lossy: bool) -> Fixture {
            let (sender, commits) = mpsc::unbounded_channel();
            Fixture {
                buffer: Arc::new(WriteBack::new(3 * BATCH_BYTES, WriteBackMetrics::default())),
                sender,
                commits,
                is_lossy,
            }
        }

        fn put(&self, write: Write) -> Option<Receipt> {
            let sender = self.sender.clone();
            let commit = move |_, write, _| {
                let (respond, response) = oneshot::channel();
                sender.send((write, respond)).unwrap();
                response.map(Result::unwrap)
            };
            let buffering = Buffering {
                delay_ms: 20,
                is_lossy: self.is_lossy,
            };
            self.buffer
                .put(&Caller::default(), write, buffering, commit)
                .ok()
        }

        async fn answer(&mut self, expected: Write, result: Result<WriteResponse, Error>) {
            let (write, respond) = self.commits.recv().await.unwrap();
            assert_eq!(write, expected);
            respond.send(result).unwrap();
        }
    }

    async fn result(receipt: Option<Receipt>) -> Result<WriteResponse, Error> {
        receipt
            .unwrap()
            .wait(Instant::now() + Duration::from_secs(60))
            .await
    }

    #[tokio::test]
    async fn combined_puts_wait_for_the_commit_of_the_last() {
        let mut fixture = Fixture::new(false);
        let mut first = Box::pin(result(fixture.put(put("a", "1"))));
        let second = result(fixture.put(put("a", "2")));
        let (write, respond) = fixture.commits.recv().await.unwrap();
        assert_eq!(write, put("a", "2"));
        assert!((&mut first).now_or_never().is_none());
        respond.send(Ok(WriteResponse::default())).unwrap();
        assert!(first.await.is_ok() && second.await.is_ok());
        assert_eq!(fixture.buffer.metrics.dirty_bytes.get(), 0);
        assert!(fixture.buffer.state.lock().rows.is_empty());
    }

    #[tokio::test]
    async fn a_replaced_put_does_not_get_the_validation_error_of_another() {
        let mut fixture = Fixture::new(false);
        let (first, second) = (fixture.put(put("a", "1")), fixture.put(put("a", "2")));
        fixture
            .answer(put("a", "2"), Err(Error::CollectionFull))
            .await;
        assert!(matches!(result(first).await, Err(Error::Unavailable(_))));
        assert_eq!(result(second).await, Err(Error::CollectionFull));
    }

    #[tokio::test(start_paused = true)]
    async fn the_batches_of_a_row_commit_in_order_and_a_flush_waits_for_all() {
        let mut fixture = Fixture::new(false);
        fixture.put(put("a", "1"));
        let (_, respond) = fixture.commits.recv().await.unwrap();
        fixture.put(put("a", "2"));
        let buffer = fixture.buffer.clone();
        let flush = tokio::spawn(async move { buffer.flush(..).await });
        // The paused clock advances only when no task can run.
        sleep(Duration::from_secs(1)).await;
        assert!(fixture.commits.is_empty() && !flush.is_finished());
        respond.send(Ok(WriteResponse::default())).unwrap();
        fixture
            .answer(put("a", "2"), Ok(WriteResponse::default()))
            .await;
        flush.await.unwrap();
    }

    #[tokio::test]
    async fn a_full_buffer_returns_the_write() {
        let fixture = Fixture::new(false);
        let accepted = ["a", "b", "a", "c"].map(|row| fixture.put(put(row, "1")).is_some());
        assert_eq!(accepted, [true, true, true, false]);
    }

    #[tokio::test]
    async fn an_acknowledged_put_is_retried_only_if_it_had_no_effect() {
        let mut fixture = Fixture::new(true);
        assert!(result(fixture.put(put("a", "1"))).await.is_ok());
        fixture
            .answer(put("a", "1"), Err(Error::Throttled(String::new())))
            .await;
        fixture
            .answer(put("a", "1"), Err(Error::OutcomeUnknown(String::new())))
            .await;
        fixture.buffer.flush(..).await;
        assert!(fixture.commits.is_empty());
        assert_eq!(fixture.buffer.metrics.lost.get(), 1);
    }
}
