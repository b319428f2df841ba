//! The handlers of a worker. Each runs one invocation at a time, and asks for the next one.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::clock;
use crate::sink::Failure;

/// How long an invocation waits while no handler is running.
const ABSENCE_MAX: Duration = Duration::from_secs(3);
/// How long the restart of a handler may take. Kubernetes delays it by up to five minutes.
const RESTART_TIME: Duration = Duration::from_secs(420);
/// How long a handler that is running may take to ask for its first invocation.
const START_TIME: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

/// The input of a handler.
pub struct Invocation {
    pub id: String,
    /// In milliseconds since 1970.
    pub deadline_ms: u64,
    pub event: Bytes,
}

/// The response of a handler, or the description of its error.
type Outcome = Result<Bytes, String>;

#[derive(Default)]
struct Handler {
    /// Set while the handler waits for an invocation.
    waiting: Option<oneshot::Sender<Invocation>>,
    /// The ID of the current invocation, and the receiver of its outcome.
    running: Option<(String, oneshot::Sender<Outcome>)>,
    /// When the handler is restarted unless it has asked for the next invocation.
    restart_at: Option<Instant>,
    /// When the handler was first seen running without having asked for an invocation.
    starting_since: Option<Instant>,
    /// Until when the handler is expected back from an invocation, even through a restart. Waiting
    /// for it is no outage, or a record that causes timeouts would never be set aside.
    expected_until: Option<Instant>,
    /// Why the handler has failed to start.
    start_error: Option<String>,
}

impl Handler {
    /// Returns whether the handler waits for an invocation, and is still connected.
    fn is_waiting(&self) -> bool {
        self.waiting.as_ref().is_some_and(|it| !it.is_closed())
    }
}

pub struct Pool {
    handlers: Vec<Mutex<Handler>>,
    time_limit: Duration,
    /// The ARN that a handler sees as that of its function.
    pub arn: String,
    /// What a user should do if no handler is present.
    advice: String,
    /// Makes the shards take turns.
    turn: tokio::sync::Mutex<()>,
    handler_waits: Notify,
}

impl Pool {
    pub fn new(handlers: usize, time_limit: Duration, arn: String, advice: String) -> Pool {
        Pool {
            handlers: (0..handlers).map(|_| Mutex::default()).collect(),
            time_limit,
            arn,
            advice,
            turn: tokio::sync::Mutex::new(()),
            handler_waits: Notify::new(),
        }
    }

    /// Runs an event in the next free handler, and returns its response.
    pub async fn invoke(&self, event: Bytes) -> Result<Bytes, Failure> {
        let (outcome, deadline) = self.dispatch(event).await?;
        let message = match timeout_at(deadline, outcome).await {
            Ok(Ok(Ok(response))) => return Ok(response),
            Ok(Ok(Err(message))) => message,
            Ok(Err(_)) if Instant::now() < deadline => "the handler exited".to_owned(),
            _ => format!("the handler timed out after {:?}", self.time_limit),
        };
        Err(Failure::Failed(message))
    }

    async fn dispatch(
        &self,
        event: Bytes,
    ) -> Result<(oneshot::Receiver<Outcome>, Instant), Failure> {
        let mut present_at = Instant::now();
        let _turn = self.turn.lock().await;
        loop {
            let now = Instant::now();
            for handler in &self.handlers {
                if let Some(outcome) = self.start(&mut handler.lock(), &event, now) {
                    return Ok((outcome, now + self.time_limit));
                }
            }
            match self.check_presence() {
                Ok(()) => present_at = now,
                Err(failure) if now > present_at + ABSENCE_MAX => return Err(failure),
                Err(_) => {}
            }
            let _ = timeout(POLL, self.handler_waits.notified()).await;
        }
    }

    /// Checks that some handler waits for an invocation, or is expected back from one.
    pub fn check_presence(&self) -> Result<(), Failure> {
        let (now, mut start_error) = (Instant::now(), None);
        for handler in self.handlers.iter().map(Mutex::lock) {
            if handler.is_waiting() || handler.expected_until.is_some_and(|until| now < until) {
                return Ok(());
            }
            start_error = start_error.or(handler.start_error.clone());
        }
        let cause = start_error.unwrap_or("no handler has asked for an invocation".into());
        Err(Failure::Unavailable(format!("{cause}; {}", self.advice)))
    }

    /// Gives an event to a handler, if it is waiting for one.
    fn start(
        &self,
        handler: &mut Handler,
        event: &Bytes,
        now: Instant,
    ) -> Option<oneshot::Receiver<Outcome>> {
        let (waiting, id) = (handler.waiting.take()?, uuid::Uuid::new_v4().to_string());
        let invocation = Invocation {
            id: id.clone(),
            deadline_ms: clock::local_ms() + self.time_limit.as_millis() as u64,
            event: event.clone(),
        };
        waiting.send(invocation).ok()?;
        let (sender, outcome) = oneshot::channel();
        handler.running = Some((id, sender));
        handler.restart_at = Some(now + self.time_limit);
        handler.expected_until = Some(now + self.time_limit + RESTART_TIME);
        Some(outcome)
    }

    /// Waits for a handler's next invocation, and fails one that it has left without a response.
    /// Returns `None` if the handler asks again meanwhile.
    pub async fn next(&self, index: usize) -> Option<Invocation> {
        let (sender, invocation) = oneshot::channel();
        *self.handlers[index].lock() = Handler {
            waiting: Some(sender),
            ..Handler::default()
        };
        self.handler_waits.notify_one();
        invocation.await.ok()
    }

    /// Ends an invocation. Returns `false` unless it is the handler's current one.
    pub fn finish(&self, index: usize, id: &str, outcome: Outcome) -> bool {
        let running = self.handlers[index].lock().running.take_if(|it| it.0 == id);
        // The invocation may have timed out, or its shard may have moved.
        running.map(|(_, sender)| sender.send(outcome)).is_some()
    }

    /// Records that a handler has reported an error before its first invocation.
    pub fn fail_to_start(&self, index: usize, message: String) {
        *self.handlers[index].lock() = Handler {
            start_error: Some(message),
            ..Handler::default()
        };
    }

    /// Records that the process of a handler is gone. Returns whether it had an invocation.
    pub fn exit(&self, index: usize, message: String) -> bool {
        let mut handler = self.handlers[index].lock();
        let was_invoked = handler.restart_at.take().is_some();
        if let Some((_, sender)) = handler.running.take() {
            let _ = sender.send(Err(message));
        } else if !was_invoked {
            handler.start_error.get_or_insert(message);
            handler.expected_until = None;
        }
        (handler.waiting, handler.starting_since) = (None, None);
        was_invoked
    }

    /// Takes a handler out of service for a restart. Returns `false` unless it is idle.
    pub fn retire(&self, index: usize) -> bool {
        let (mut handler, now) = (self.handlers[index].lock(), Instant::now());
        let is_idle = handler.waiting.take().is_some();
        if is_idle {
            (handler.restart_at, handler.expected_until) = (Some(now), Some(now + RESTART_TIME));
        }
        is_idle
    }

    /// Returns whether a handler that is running must be restarted. It does so once for each
    /// timeout, because the new process needs time to start.
    pub fn take_restart(&self, index: usize) -> bool {
        let Some(mut handler) = self.handlers.get(index).map(Mutex::lock) else {
            return false;
        };
        let now = Instant::now();
        if handler.restart_at.is_none() && !handler.is_waiting() {
            let is_due = now >= *handler.starting_since.get_or_insert(now) + START_TIME;
            if is_due {
                let message = format!("the handler has not started within {START_TIME:?}");
                (handler.starting_since, handler.start_error) = (None, Some(message));
            }
            return is_due;
        }
        let is_due = handler.restart_at.is_some_and(|at| at <= now);
        if is_due {
            (handler.running, handler.restart_at) = (None, Some(now + RESTART_TIME));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool() -> Pool {
        Pool::new(1, Duration::from_secs(10), String::new(), String::new())
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_times_out_is_restarted_once_and_waited_for() {
        let pool = pool();
        let (first, outcome) = tokio::join!(pool.next(0), pool.invoke("a".into()));
        assert!(matches!(outcome, Err(Failure::Failed(it)) if it.contains("timed out after 10s")));
        assert!(pool.take_restart(0) && !pool.take_restart(0));
        let restarted = async {
            tokio::time::sleep(Duration::from_secs(300)).await;
            let second = pool.next(0).await.unwrap();
            assert!(!pool.finish(0, &first.unwrap().id, Ok("late".into())));
            assert!(pool.finish(0, &second.id, Ok(second.event.clone())));
        };
        let ((), outcome) = tokio::join!(restarted, pool.invoke("b".into()));
        assert_eq!(outcome.unwrap(), "b");
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_hangs_at_its_start_is_restarted() {
        let pool = pool();
        for _ in 0..2 {
            // A container is not probed while its image is pulled or its restart is delayed.
            tokio::time::sleep(RESTART_TIME).await;
            assert!(!pool.take_restart(0));
            tokio::time::sleep(START_TIME).await;
            assert!(pool.take_restart(0));
        }
        let failure = pool.check_presence().unwrap_err();
        assert!(failure.to_string().contains("not started within 120s"));
        let idle = async {
            assert!(!pool.take_restart(0));
            tokio::time::sleep(RESTART_TIME).await;
            assert!(!pool.take_restart(0) && pool.retire(0));
        };
        tokio::join!(biased; pool.next(0), idle);
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_cannot_start_is_an_outage() {
        let pool = pool();
        pool.fail_to_start(0, "ImportError".into());
        assert!(!pool.exit(0, "status 1".into()));
        let outcome = pool.invoke("a".into()).await;
        assert!(matches!(outcome, Err(Failure::Unavailable(it)) if it.contains("ImportError")));
    }
}
