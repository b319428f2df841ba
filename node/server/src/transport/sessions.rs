//! The streams that peers have opened to this node, at most one per peer and link.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use kv_core::ids::NodeId;
use parking_lot::Mutex;

use super::LinkKind;
use super::rejection::Rejection;

/// The open streams. The number of peers with a certificate of the cluster bounds their number.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    open: Mutex<HashMap<(NodeId, LinkKind), Arc<Session>>>,
}

/// One inbound stream. Other tasks can end it, with or without a rejection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) from: NodeId,
    pub(super) kind: LinkKind,
    pub(super) incarnation: u64,
    ended: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    reason: Option<Rejection>,
    reader: Option<Waker>,
}

impl Sessions {
    /// Starts a session and ends the peer's previous one, whose connection may be half-open.
    pub(super) fn begin(&self, from: NodeId, kind: LinkKind, incarnation: u64) -> Arc<Session> {
        let mut open = self.open.lock();
        let session = Arc::new(Session {
            from,
            kind,
            incarnation,
            ended: AtomicBool::new(false),
            state: Mutex::default(),
        });
        if let Some(previous) = open.insert((from, kind), session.clone()) {
            previous.end(None);
        }
        session
    }

    /// Removes a session whose stream was dropped.
    pub(super) fn forget(&self, session: &Arc<Session>) {
        let mut open = self.open.lock();
        let key = (session.from, session.kind);
        if open
            .get(&key)
            .is_some_and(|current| Arc::ptr_eq(current, session))
        {
            open.remove(&key);
        }
    }

    /// Ends the sessions for which the closure returns a rejection.
    pub(super) fn recheck(&self, rejection: impl Fn(NodeId, u64) -> Option<Rejection>) {
        let sessions: Vec<_> = self.open.lock().values().cloned().collect();
        for session in sessions {
            if let Some(reason) = rejection(session.from, session.incarnation) {
                session.end(Some(reason));
            }
        }
    }

    /// Ends all sessions. Peers reconnect on their own if they can.
    pub(super) fn end_all(&self) {
        let sessions: Vec<_> = self.open.lock().values().cloned().collect();
        for session in sessions {
            session.end(None);
        }
    }
}

impl Session {
    fn end(&self, reason: Option<Rejection>) {
        let mut state = self.state.lock();
        state.reason = state.reason.take().or(reason);
        self.ended.store(true, Ordering::Release);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
    }

    /// Ready once the session has been ended, with the rejection if there is one.
    pub(super) fn poll_ended(&self, context: &mut Context<'_>) -> Poll<Option<Rejection>> {
        if !self.ended.load(Ordering::Acquire) {
            let mut state = self.state.lock();
            // `end` sets the flag under this lock, so it cannot run between this check and storing
            // the waker.
            if !self.ended.load(Ordering::Acquire) {
                match &mut state.reader {
                    Some(reader) => reader.clone_from(context.waker()),
                    reader => *reader = Some(context.waker().clone()),
                }
                return Poll::Pending;
            }
        }
        Poll::Ready(self.state.lock().reason.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(session: &Session) -> Poll<Option<Rejection>> {
        session.poll_ended(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn new_stream_replaces_the_old_one_of_its_link() {
        let sessions = Sessions::default();
        let first = sessions.begin(NodeId(1), LinkKind::Small, 5);
        let bulk = sessions.begin(NodeId(1), LinkKind::Bulk, 5);
        let second = sessions.begin(NodeId(1), LinkKind::Small, 5);
        assert_eq!(ended(&first), Poll::Ready(None));
        assert_eq!(ended(&second), Poll::Pending);
        assert_eq!(ended(&bulk), Poll::Pending);
    }

    #[test]
    fn forgetting_an_ended_stream_keeps_its_successor() {
        let sessions = Sessions::default();
        let first = sessions.begin(NodeId(1), LinkKind::Small, 1);
        let second = sessions.begin(NodeId(1), LinkKind::Small, 1);
        sessions.forget(&first);
        sessions.recheck(|node, _| Some(Rejection::Removed { node }));
        assert_eq!(
            ended(&second),
            Poll::Ready(Some(Rejection::Removed { node: NodeId(1) }))
        );
        sessions.forget(&second);
        assert!(sessions.open.lock().is_empty());
    }
}
