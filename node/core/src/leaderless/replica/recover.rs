//! Recovers the journals and their replicas from the engine and the logs.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Replicas;
use super::journal::{
    Journal, JournalEntry, JournalState, KeyKind, STATE_PREFIX, TERM, parse_state_key, state_key,
};
use super::ranges::{LocalReplica, LocalReplicaState};
use super::tree::{Tree, TreeLeaf};
use crate::context::Context;
use crate::context::io::{Fatal, Output};
use crate::context::outbox::Outbox;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::leaderless::leaf_of;
use crate::replica::recover::Error;
use crate::store::{
    Batch, ColumnFamily, JOURNAL_BIT, KeyRange, Op, Reader, RecoveredLog, root_of_log,
};
use crate::stored::{self, Undecodable};

/// The rows that one journal has in [`ColumnFamily::State`].
type StateRows = BTreeMap<Bytes, Bytes>;

impl Replicas {
    /// Recovers the journals that this reactor owns. `logs` may include Raft logs.
    pub fn recover(
        &mut self,
        cx: &mut Context,
        store: &dyn Reader,
        logs: &[RecoveredLog],
    ) -> Result<(), Error> {
        let mut stored = read_state(store, |root| cx.owns(GroupId(root)))?;
        for log in logs {
            let Some(root) = root_of_log(log.replica).filter(|root| cx.owns(GroupId(*root))) else {
                continue;
            };
            let mut rows = stored.remove(&root).unwrap_or_default();
            let flushed = journal_state(root, &rows)?.map(|state| state.index);
            let replayed = replay(log, &mut rows)?;
            let state = journal_state(root, &rows)?;
            let last = log.base.0 + log.entries.len() as u64;
            let is_closed = state.is_none() && !replayed.is_empty();
            if !is_closed && !(log.base.0..=last).contains(&flushed.unwrap_or(0)) {
                inconsistent(&mut cx.outbox, root);
                continue;
            }
            let mut journal = Journal::new(root, state.unwrap_or_default(), cx.now);
            journal.replicas = replicas_of(root, journal.state.table, &rows)?;
            (journal.state.index, journal.truncated) = (last, log.base.0);
            (journal.is_closed, journal.clean_from) = (is_closed, last + 1);
            journal.replayed = replayed;
            self.journals.insert(root, journal);
            self.busy.insert(root);
        }
        for root in stored.into_keys() {
            inconsistent(&mut cx.outbox, root);
        }
        Ok(())
    }
}

fn inconsistent(outbox: &mut Outbox, root: u64) {
    let why = format!("the journal of leaderless partition {root} does not continue its data");
    outbox.push(Output::Fatal(Fatal::Inconsistent(why)));
}

/// Returns the index and the term of the last entry that the engine has from each journal.
pub(crate) fn applied_entries(
    store: &dyn Reader,
) -> Result<BTreeMap<ReplicaId, (u64, u64)>, Error> {
    let mut applied = BTreeMap::new();
    for (root, rows) in read_state(store, |_| true)? {
        let state = journal_state(root, &rows)?;
        applied.extend(state.map(|state| (ReplicaId(JOURNAL_BIT | root), (state.index, TERM))));
    }
    Ok(applied)
}

/// Reads the state of the wanted journals, by root partition.
fn read_state(
    store: &dyn Reader,
    is_wanted: impl Fn(u64) -> bool,
) -> Result<BTreeMap<u64, StateRows>, Error> {
    let range = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(&[STATE_PREFIX]),
        end: Bytes::from_static(&[STATE_PREFIX + 1]),
    };
    let mut all: BTreeMap<u64, StateRows> = BTreeMap::new();
    let mut bad = None;
    store.scan(&range, false, &mut |key, value| {
        match parse_state_key(key) {
            Ok((root, ..)) if is_wanted(root) => {
                let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                all.entry(root).or_default().insert(key, value);
            }
            Ok(_) => {}
            Err(error) => bad = Some(error),
        }
        bad.is_none()
    })?;
    bad.map_or(Ok(all), |error| Err(error.into()))
}

fn journal_state(root: u64, rows: &StateRows) -> Result<Option<JournalState>, Error> {
    let row = rows.get(&state_key(root, KeyKind::Journal, &[]));
    let state = row.map(|row| stored::message("a journal's state", &row[..]));
    Ok(state.transpose()?)
}

/// Decodes a log's entries, and applies their changes of the journal's state to `rows`.
fn replay(log: &RecoveredLog, rows: &mut StateRows) -> Result<Vec<Batch>, Error> {
    let mut batches = Vec::with_capacity(log.entries.len());
    for entry in &log.entries {
        let mut batch = Batch::default();
        for write in JournalEntry::of(entry)?.writes {
            let is_state = write.is_state;
            write.add_to(&mut batch);
            match batch.ops.last().filter(|_| is_state) {
                Some(Op::Put { key, value, .. }) => drop(rows.insert(key.clone(), value.clone())),
                Some(Op::Delete { key, .. }) => drop(rows.remove(key)),
                Some(Op::DeleteRange(range)) => {
                    rows.retain(|key, _| *key < range.start || *key >= range.end);
                }
                None => {}
            }
        }
        batches.push(batch);
    }
    Ok(batches)
}

fn replicas_of(
    root: u64,
    table: u64,
    rows: &StateRows,
) -> Result<BTreeMap<Bytes, LocalReplica>, Error> {
    let of_kind = |kind| {
        let prefix = state_key(root, kind, &[]);
        rows.iter().filter(move |(key, _)| key.starts_with(&prefix))
    };
    let mut tree = Tree::default();
    for (key, value) in of_kind(KeyKind::Leaf) {
        const WHAT: &str = "a leaf of a hash tree";
        let number = parse_state_key(key)?.2.try_into();
        let number = u32::from_be_bytes(number.map_err(|why| Undecodable::new(WHAT, why))?);
        tree.replace(
            number,
            TreeLeaf::default(),
            stored::message(WHAT, &value[..])?,
        );
    }
    let mut replicas = BTreeMap::new();
    for (_, value) in of_kind(KeyKind::Replica).rev() {
        let state: LocalReplicaState = stored::message("a leaderless replica's state", &value[..])?;
        let tree = tree.split_off(leaf_of(table, &state.start));
        replicas.insert(state.start.clone(), LocalReplica { state, tree });
    }
    Ok(replicas)
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;
    use crate::ids::ReplicaId;
    use crate::reactor::fixtures::config;
    use crate::store::memory::MemoryStore;
    use crate::store::{JOURNAL_BIT, Store as _};
    use crate::stored::fixtures::GARBAGE;
    use crate::time::Now;

    /// Recovers journal 7 from one row of its state and the data of its entries.
    fn recover(key: Bytes, value: Bytes, entry: Option<Bytes>) -> Result<(), Error> {
        let (store, mut batch) = (MemoryStore::default(), Batch::default());
        batch.put(ColumnFamily::State, key, value);
        store.write(&batch).unwrap();
        let entry = entry.map(|data| Entry {
            index: 1,
            data,
            ..Default::default()
        });
        let log = RecoveredLog {
            replica: ReplicaId(JOURNAL_BIT | 7),
            hard_state: Default::default(),
            base: (0, 0),
            entries: Vec::from_iter(entry),
        };
        let mut cx = Context::new(config(), Now::default());
        Replicas::default().recover(&mut cx, &store, &[log])
    }

    #[test]
    fn undecodable_journal_fails_the_start() {
        let fails = |result| matches!(result, Err(Error::Undecodable(_)));
        let journal = state_key(7, KeyKind::Journal, &[]);
        let leaf = state_key(7, KeyKind::Leaf, &[0; 4]);
        for key in [&journal, &state_key(7, KeyKind::Replica, b"a"), &leaf] {
            assert!(recover(key.clone(), Bytes::new(), None).is_ok());
            assert!(fails(recover(key.clone(), GARBAGE, None)));
        }
        let unknown_kind = [&journal[..9], &[9]].concat().into();
        for key in [journal.slice(..5), leaf.slice(..12), unknown_kind] {
            assert!(fails(recover(key, Bytes::new(), None)));
        }
        assert!(fails(recover(journal, Bytes::new(), Some(GARBAGE))));
    }
}
