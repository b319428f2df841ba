//! Keeps the node's view on its disk, so that the node can restart without a metadata quorum.
//!
//! ```text
//!   replica or watch ─► offer ─┬─► published at once
//!                              ├─► published once stored, if leaderless replicas depend on it
//!                              └─► log: a snapshot, then the rows that each later view changes
//! ```
//! The entries are the pages of the [watch protocol](crate::meta::watch). One page is in flight at
//! a time, and the views that arrive meanwhile are stored as one change.
//!
//! Invariant: a restart never brings back an earlier epoch of a leaderless partition. Raft groups
//! need no such rule, because their own logs decide on their members and ranges.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Entry;

use crate::context::Context;
use crate::context::log_batch::LogBatch;
use crate::ids::NodeId;
use crate::meta::MetaState;
use crate::meta::records::{Key, NodeState};
use crate::meta::watch::take_page;
use crate::meta::wire::MetaEvents;
use crate::mutants::{Mutant, active};
use crate::store::{LogWrite, RecoveredLog, VIEW_LOG};
use crate::stored::{self, Undecodable};

/// The term of all entries.
const TERM: u64 = 1;

/// The log of views. Only reactor 0 uses it.
#[derive(Debug, Default)]
pub(crate) struct ViewLog {
    /// The metadata that a restart would find.
    stored: MetaState,
    writing: Option<Write>,
    /// The latest metadata, unless it is stored or being written.
    waiting: Option<MetaState>,
    /// Whether the latest metadata has not been published.
    is_holding: bool,
    /// Whether the latest metadata has registered this start, and its revision.
    rank: (bool, u64),
    /// The index of the last entry.
    index: u64,
    /// The size of the last snapshot, and of the entries after it, in bytes.
    snapshot_bytes: usize,
    later_bytes: usize,
}

/// A state whose pages are being appended.
#[derive(Debug)]
struct Write {
    state: MetaState,
    is_published: bool,
    /// For a snapshot, the index up to which it replaces the log.
    replaces: Option<u64>,
    /// The rows to write, and how many of them have been appended.
    keys: Vec<Key>,
    offset: usize,
    bytes: usize,
    /// The number of the append with the latest page.
    append: u64,
}

impl ViewLog {
    /// Reads the last complete view. Tables that `known` has too are shared with it.
    ///
    /// # Errors
    /// Fails if an entry cannot be decoded.
    pub fn recover(logs: &[RecoveredLog], known: &MetaState) -> Result<ViewLog, Undecodable> {
        let mut views = ViewLog::default();
        let Some(log) = logs.iter().find(|log| log.replica == VIEW_LOG) else {
            return Ok(views);
        };
        views.index = log.base.0 + log.entries.len() as u64;
        let (mut next, mut bytes) = (None, 0);
        for entry in &log.entries {
            let page: MetaEvents = stored::message("a stored view", entry.data.clone())?;
            if page.offset == 0 {
                // The repair of a damaged log can leave changes without their snapshot.
                let base = Some(&views.stored).filter(|it| it.is_loaded()).cloned();
                (next, bytes) = (page.snapshot.then(MetaState::default).or(base), 0);
            }
            bytes += entry.data.len();
            views.later_bytes += entry.data.len();
            let Some(state) = &mut next else { continue };
            for row in &page.rows {
                // A slice would keep its whole page in memory.
                state.put_row(&row.key, row.value.as_deref().map(Bytes::copy_from_slice))?;
                state.share_table(&row.key, known);
            }
            if let Some(state) = next.take_if(|_| !page.partial) {
                views.on_stored(state, page.snapshot.then_some(bytes));
            }
        }
        views.rank = (false, views.stored.revision());
        Ok(views)
    }

    /// The metadata that a restart would find. It is empty if there is none.
    pub fn stored(&self) -> &MetaState {
        &self.stored
    }

    /// Takes a state from the local replica, the watch or a peer. Returns it if it is the latest,
    /// and may be published.
    #[must_use]
    pub fn offer(&mut self, cx: &Context, state: MetaState) -> Option<MetaState> {
        // A state that has registered this start is current. If it has a lower revision, the
        // metadata was restored from an earlier snapshot than this disk.
        let rank = (cx.is_registered_in(&state), state.revision());
        if rank <= self.rank {
            return None;
        }
        self.rank = rank;
        self.is_holding |= must_be_stored(&state, &self.stored, cx.config.node);
        self.waiting = Some(state.clone());
        (!self.is_holding).then_some(state)
    }

    /// Ends a write whose last page is durable. Returns the state that may be published now.
    #[must_use]
    pub fn finish_write(&mut self, log: &LogBatch, node: NodeId) -> Option<MetaState> {
        let is_done = |it: &mut Write| it.offset == it.keys.len() && log.is_appended(it.append);
        let write = self.writing.take_if(is_done)?;
        self.on_stored(write.state, write.replaces.map(|_| write.bytes));
        if !self.is_holding {
            return None;
        }
        let latest = self.waiting.as_ref().unwrap_or(&self.stored);
        self.is_holding = must_be_stored(latest, &self.stored, node);
        if self.is_holding {
            (!write.is_published).then(|| self.stored.clone())
        } else {
            Some(latest.clone())
        }
    }

    fn on_stored(&mut self, state: MetaState, snapshot_bytes: Option<usize>) {
        self.stored = state;
        if let Some(bytes) = snapshot_bytes {
            (self.snapshot_bytes, self.later_bytes) = (bytes, 0);
        }
    }

    /// Appends the next page, unless one is in flight.
    pub fn write(&mut self, log: &mut LogBatch, page_bytes: usize) {
        if self.writing.is_none() {
            self.writing = self.waiting.take().map(|it| self.begin(it, page_bytes));
        }
        let is_due = |it: &&mut Write| it.offset < it.keys.len() && log.is_appended(it.append);
        let Some(write) = self.writing.as_mut().filter(is_due) else {
            return;
        };
        let rows = write.keys[write.offset..].iter();
        let (rows, _) = take_page(rows.map(|key| write.state.row(*key)), page_bytes);
        let page = MetaEvents {
            snapshot: write.replaces.is_some(),
            offset: write.offset as u64,
            partial: write.offset + rows.len() < write.keys.len(),
            rows,
            ..Default::default()
        };
        let data = Bytes::from(page.encode_to_vec());
        write.offset += page.rows.len();
        write.bytes += data.len();
        write.append = log.next_number();
        self.later_bytes += data.len();
        self.index += 1;
        let replaced = write.replaces.filter(|index| *index > 0 && !page.partial);
        log.push_node_state(LogWrite {
            replica: VIEW_LOG,
            entries: vec![Entry {
                index: self.index,
                term: TERM,
                data,
                ..Default::default()
            }],
            truncate: replaced.map(|index| (index, TERM)),
            ..Default::default()
        });
    }

    fn begin(&self, state: MetaState, page_bytes: usize) -> Write {
        // The log thus stays within about three times the size of the metadata.
        let is_snapshot =
            !self.stored.is_loaded() || self.later_bytes > self.snapshot_bytes.max(page_bytes);
        let empty = MetaState::default();
        Write {
            keys: state.changed_keys(if is_snapshot { &empty } else { &self.stored }),
            state,
            is_published: !self.is_holding,
            replaces: is_snapshot.then_some(self.index),
            offset: 0,
            bytes: 0,
            append: 0,
        }
    }
}

/// Whether the leaderless replicas of `node` would act differently on the two states. They reject
/// requests of earlier epochs, and take no hints once the node is draining.
fn must_be_stored(state: &MetaState, stored: &MetaState, node: NodeId) -> bool {
    let epoch = |state: &MetaState, id: u64| {
        let group = state.groups.get(&id).filter(|it| it.is_leaderless());
        group.map(|it| it.quorum_epoch())
    };
    let drains = |state: &MetaState| {
        (state.nodes.get(&node.0)).is_some_and(|it| it.state() == NodeState::Draining)
            && state.tables.values().any(|it| it.leaderless.is_some())
    };
    let mut changed = state.groups.changed_ids(&stored.groups).into_iter();
    (changed.any(|id| epoch(state, id) != epoch(stored, id)) || drains(state) != drains(stored))
        && !active(Mutant::PublishesUnstoredEpoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::io::Output;
    use crate::meta::fixtures::single_node_cluster;
    use crate::meta::records::GroupRecord;
    use crate::reactor::fixtures::config;
    use crate::store::LogStore as _;
    use crate::store::memory::MemoryLog;
    use crate::time::Now;

    const PAGE_BYTES: usize = 200;

    struct Node {
        cx: Context,
        views: ViewLog,
        log: MemoryLog,
    }

    impl Node {
        fn start(log: MemoryLog) -> Node {
            let views = ViewLog::recover(&log.recover().unwrap(), &MetaState::default()).unwrap();
            let cx = Context::new(config(), Now::default());
            Node { cx, views, log }
        }

        /// Appends one page. Returns the revision that may be published afterwards.
        fn step(&mut self) -> Option<u64> {
            self.views.write(&mut self.cx.log, PAGE_BYTES);
            if let Some(Output::Append { number, writes, .. }) = self.cx.log.finish() {
                self.log.append(&writes, true).unwrap();
                self.cx.log.on_appended(number);
            }
            let state = self.views.finish_write(&self.cx.log, self.cx.config.node);
            state.map(|it| it.revision())
        }

        fn offer(&mut self, state: &MetaState) -> bool {
            self.views.offer(&self.cx, state.clone()).is_some()
        }

        fn store_all(&mut self) -> Vec<u64> {
            (0..100).filter_map(|_| self.step()).collect()
        }

        fn after_restart(&self) -> MetaState {
            Node::start(self.log.copy()).views.stored
        }
    }

    /// Makes a revision that replaces the oldest of ten partitions.
    fn change(state: &mut MetaState, is_leaderless: bool) {
        state.cluster.revision += 1;
        let id = 100 + state.revision();
        let group = GroupRecord {
            id,
            root: if is_leaderless { id } else { 0 },
            ..Default::default()
        };
        assert_eq!(group.is_leaderless(), is_leaderless);
        state.groups.insert(id, group);
        state.groups.remove(&(id - 10));
    }

    #[test]
    fn a_restart_finds_a_complete_view_and_the_log_stays_small() {
        let (mut node, mut state) = (Node::start(MemoryLog::default()), single_node_cluster());
        for round in 0..500 {
            change(&mut state, false);
            assert!(node.offer(&state));
            node.step();
            assert_eq!(node.after_restart().rows(), node.views.stored.rows());
            if round % 37 == 36 {
                node = Node::start(node.log.copy());
            }
        }
        node.store_all();
        assert_eq!(node.after_restart().rows(), state.rows());
        assert!(node.log.recover().unwrap()[0].entries.len() < 40);
    }

    #[test]
    fn a_leaderless_epoch_is_published_only_once_it_is_stored() {
        let (mut node, mut state) = (Node::start(MemoryLog::default()), single_node_cluster());
        assert!(node.offer(&state));
        node.views.write(&mut node.cx.log, PAGE_BYTES);
        change(&mut state, true);
        assert!(!node.offer(&state));
        change(&mut state, false);
        assert!(!node.offer(&state), "it includes the epoch");
        assert_eq!(node.store_all(), [state.revision()]);

        // Epochs that keep changing do not hold back those that are stored.
        change(&mut state, true);
        assert!(!node.offer(&state));
        node.views.write(&mut node.cx.log, usize::MAX);
        change(&mut state, true);
        assert!(!node.offer(&state));
        assert_eq!(node.store_all(), [state.revision() - 1, state.revision()]);
    }

    #[test]
    fn only_a_registration_replaces_the_stored_view_with_an_earlier_revision() {
        let (mut node, mut earlier) = (Node::start(MemoryLog::default()), single_node_cluster());
        let mut later = earlier.clone();
        (0..5).for_each(|_| change(&mut later, false));
        assert!(node.offer(&later));
        node.store_all();
        let mut node = Node::start(node.log.copy());
        assert!(!node.offer(&earlier));
        let (config, own) = (&node.cx.config, earlier.nodes.get_mut(&1).unwrap());
        (own.incarnation, own.nonce) = (config.incarnation, config.nonce);
        assert!(node.offer(&earlier));
        assert!(!node.offer(&later), "a peer may still have it");
        node.store_all();
        assert_eq!(node.after_restart().rows(), earlier.rows());
    }

    #[test]
    fn changes_without_their_snapshot_are_no_view() {
        let (mut node, mut state) = (Node::start(MemoryLog::default()), single_node_cluster());
        assert!(node.offer(&state));
        node.store_all();
        let dropped = LogWrite {
            replica: VIEW_LOG,
            reset: Some((node.views.index, TERM)),
            ..Default::default()
        };
        node.log.append(&[dropped], true).unwrap();
        change(&mut state, false);
        assert!(node.offer(&state));
        node.store_all();
        assert!(!node.after_restart().is_loaded());
    }
}
