//! The send queues of one link, one bounded queue per lane. Any thread can push without blocking.
//! The stream of the link's current session takes the messages in batches.
//!
//! For low latency there is no timer: a sender that pushes to an empty queue wakes the stream,
//! after its last message if it has several. For throughput, the stream takes everything that has
//! accumulated since its last poll, so a busy link sends few large frames and needs no wakeups.
//!
//! ```text
//! push ──► [lane queues] ──poll_batch(session)──► HTTP/2 stream
//!            ▲ begin, open and end control which session may take messages
//! ```
//!
//! Invariant: a message is taken at most once, and only by the current session.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Lane, LaneLimits, SendError};

/// The queues of one link.
#[derive(Debug)]
pub(super) struct Outbox {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The link's few lanes, in priority order.
    lanes: Vec<LaneQueue>,
    session: u64,
    /// Whether the peer has sent its Welcome for this session.
    open: bool,
    /// Whether the link has a running task.
    running: bool,
    closed: bool,
    /// The waker of the stream, if its last poll found no messages.
    reader: Option<Waker>,
    /// The number of batches taken so far, used to detect an idle link.
    taken: u64,
}

#[derive(Debug)]
struct LaneQueue {
    lane: Lane,
    limits: LaneLimits,
    messages: VecDeque<Bytes>,
    bytes: usize,
}

/// The result of [`Outbox::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    Queued,
    /// The link has no task, and the caller must start one.
    StartTask,
}

/// Messages of one lane, in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) lane: Lane,
    pub(super) messages: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl Outbox {
    /// Creates the queues. `lanes` is in priority order, so put lanes with little traffic first.
    pub(super) fn new(lanes: impl IntoIterator<Item = (Lane, LaneLimits)>) -> Self {
        let lanes = lanes
            .into_iter()
            .map(|(lane, limits)| LaneQueue {
                lane,
                limits,
                messages: VecDeque::new(),
                bytes: 0,
            })
            .collect();
        Outbox {
            state: Mutex::new(State {
                lanes,
                session: 0,
                open: false,
                running: false,
                closed: false,
                reader: None,
                taken: 0,
            }),
        }
    }

    /// Queues a message. If the stream is waiting, its waker is added to `readers`, and the caller
    /// must wake it.
    pub(super) fn push(
        &self,
        lane: Lane,
        message: Bytes,
        readers: &mut Vec<Waker>,
    ) -> Result<Pushed, SendError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(SendError::Closed);
        }
        let queue = state
            .lanes
            .iter_mut()
            .find(|queue| queue.lane == lane)
            .ok_or(SendError::Closed)?;
        queue.push(message)?;
        let start = !std::mem::replace(&mut state.running, true);
        if state.open {
            readers.extend(state.reader.take());
        }
        Ok(if start {
            Pushed::StartTask
        } else {
            Pushed::Queued
        })
    }

    /// Starts a session and ends the previous one. No messages are taken before [`Outbox::open`].
    pub(super) fn begin(&self) -> u64 {
        let mut state = self.state.lock();
        state.session += 1;
        state.open = false;
        let session = state.session;
        wake(state.reader.take());
        session
    }

    /// Ends the session and its stream. Queued messages remain for the next session.
    pub(super) fn end(&self) {
        self.begin();
    }

    /// Lets the session's stream take messages.
    pub(super) fn open(&self, session: u64) {
        let mut state = self.state.lock();
        if state.session == session {
            state.open = true;
            wake(state.reader.take());
        }
    }

    /// Takes the next batch for `session`: messages of one lane, up to its frame size. Returns
    /// `None` once the session has ended.
    pub(super) fn poll_batch(
        &self,
        session: u64,
        context: &mut Context<'_>,
    ) -> Poll<Option<Batch>> {
        let mut state = self.state.lock();
        if state.closed || state.session != session {
            return Poll::Ready(None);
        }
        if state.open
            && let Some(queue) = state
                .lanes
                .iter_mut()
                .find(|queue| !queue.messages.is_empty())
        {
            let batch = queue.take();
            state.taken += 1;
            return Poll::Ready(Some(batch));
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Removes and returns all queued messages.
    pub(super) fn clear(&self) -> Vec<(Lane, Bytes)> {
        let mut state = self.state.lock();
        let dropped = state.lanes.iter_mut().flat_map(|queue| {
            let lane = queue.lane;
            queue
                .clear()
                .into_iter()
                .map(move |message| (lane, message))
        });
        dropped.collect()
    }

    /// Returns the number of batches taken so far.
    pub(super) fn taken(&self) -> u64 {
        self.state.lock().taken
    }

    /// If the queues are empty, marks the link's task as stopped and returns `true`. The next push
    /// then requests a new task.
    pub(super) fn stop_if_empty(&self) -> bool {
        let mut state = self.state.lock();
        let empty = state.lanes.iter().all(|queue| queue.messages.is_empty());
        if empty {
            state.running = false;
        }
        empty
    }

    /// Permanently ends the session and rejects all further messages.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        for queue in &mut state.lanes {
            queue.clear();
        }
        wake(state.reader.take());
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}

fn wake(reader: Option<Waker>) {
    if let Some(reader) = reader {
        reader.wake();
    }
}

impl LaneQueue {
    fn push(&mut self, message: Bytes) -> Result<(), SendError> {
        if self.messages.len() >= self.limits.messages
            || self.bytes.saturating_add(message.len()) > self.limits.bytes
        {
            return Err(SendError::Full);
        }
        self.bytes += message.len();
        self.messages.push_back(message);
        Ok(())
    }

    /// Takes at least one message, and more while they fit in a frame.
    fn take(&mut self) -> Batch {
        let mut bytes = 0;
        let fits = self
            .messages
            .iter()
            .enumerate()
            .take_while(|(at, message)| {
                bytes += message.len();
                *at == 0 || bytes <= self.limits.frame_bytes
            });
        let count = fits.count();
        let messages: Vec<Bytes> = self.messages.drain(..count).collect();
        let bytes = messages.iter().map(Bytes::len).sum();
        self.bytes -= bytes;
        Batch {
            lane: self.lane,
            messages,
            bytes,
        }
    }

    fn clear(&mut self) -> VecDeque<Bytes> {
        self.bytes = 0;
        std::mem::take(&mut self.messages)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: LaneLimits = LaneLimits {
        messages: 3,
        bytes: 100,
        frame_bytes: 20,
    };

    fn outbox() -> Outbox {
        Outbox::new([(Lane::Gossip, LIMITS), (Lane::Small, LIMITS)])
    }

    fn poll(outbox: &Outbox, session: u64) -> Poll<Option<Batch>> {
        outbox.poll_batch(session, &mut Context::from_waker(Waker::noop()))
    }

    fn push(outbox: &Outbox, lane: Lane, message: Bytes) -> Result<Pushed, SendError> {
        outbox.push(lane, message, &mut Vec::new())
    }

    fn message(len: usize) -> Bytes {
        Bytes::from(vec![7; len])
    }

    #[test]
    fn enforces_message_and_byte_limits() {
        let outbox = outbox();
        for _ in 0..3 {
            push(&outbox, Lane::Small, message(1)).expect("below the bound");
        }
        assert_eq!(push(&outbox, Lane::Small, message(1)), Err(SendError::Full));
        assert_eq!(
            push(&outbox, Lane::Gossip, message(101)),
            Err(SendError::Full)
        );
        assert_eq!(
            push(&outbox, Lane::Gossip, message(100)),
            Ok(Pushed::Queued)
        );
        assert_eq!(
            push(&outbox, Lane::Bulk, message(1)),
            Err(SendError::Closed),
            "not a lane of this link"
        );
        let lanes: Vec<Lane> = outbox.clear().iter().map(|(lane, _)| *lane).collect();
        assert_eq!(lanes, [Lane::Gossip, Lane::Small, Lane::Small, Lane::Small]);
        assert_eq!(
            push(&outbox, Lane::Small, message(100)),
            Ok(Pushed::Queued),
            "clearing resets the byte count"
        );
    }

    #[test]
    fn batches_keep_order_and_fit_in_a_frame() {
        let outbox = outbox();
        let session = outbox.begin();
        outbox.open(session);
        for len in [30, 15, 5] {
            push(&outbox, Lane::Small, message(len)).expect("fits");
        }
        let lens = |batch: Poll<Option<Batch>>| match batch {
            Poll::Ready(Some(batch)) => batch.messages.iter().map(Bytes::len).collect::<Vec<_>>(),
            other => panic!("no batch: {other:?}"),
        };
        assert_eq!(
            lens(poll(&outbox, session)),
            [30],
            "a message above the frame size is sent alone"
        );
        assert_eq!(lens(poll(&outbox, session)), [15, 5]);
        assert_eq!(poll(&outbox, session), Poll::Pending);
    }

    #[test]
    fn wakes_the_stream_once_for_several_messages() {
        let outbox = outbox();
        let session = outbox.begin();
        outbox.open(session);
        assert_eq!(poll(&outbox, session), Poll::Pending);
        let mut readers = Vec::new();
        for _ in 0..3 {
            let pushed = outbox.push(Lane::Small, message(1), &mut readers);
            pushed.expect("fits");
        }
        assert_eq!(readers.len(), 1);
    }

    #[test]
    fn only_the_open_session_takes_messages() {
        let outbox = outbox();
        assert_eq!(
            push(&outbox, Lane::Small, message(1)),
            Ok(Pushed::StartTask)
        );
        let first = outbox.begin();
        assert_eq!(
            poll(&outbox, first),
            Poll::Pending,
            "the session is not open yet"
        );
        let second = outbox.begin();
        outbox.open(first);
        assert_eq!(poll(&outbox, first), Poll::Ready(None));
        assert_eq!(
            poll(&outbox, second),
            Poll::Pending,
            "opening an old session has no effect"
        );
        outbox.open(second);
        assert!(matches!(poll(&outbox, second), Poll::Ready(Some(_))));
        outbox.close();
        assert_eq!(poll(&outbox, second), Poll::Ready(None));
        assert_eq!(
            push(&outbox, Lane::Small, message(1)),
            Err(SendError::Closed)
        );
    }

    #[test]
    fn requests_a_task_only_when_none_is_running() {
        let outbox = outbox();
        assert_eq!(
            push(&outbox, Lane::Small, message(1)),
            Ok(Pushed::StartTask)
        );
        assert_eq!(push(&outbox, Lane::Small, message(1)), Ok(Pushed::Queued));
        assert!(!outbox.stop_if_empty(), "messages are queued");
        outbox.clear();
        assert!(outbox.stop_if_empty());
        assert_eq!(
            push(&outbox, Lane::Small, message(1)),
            Ok(Pushed::StartTask)
        );
    }
}
