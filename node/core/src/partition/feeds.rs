//! Readers of a partition's change log and their progress: replicated state, changed by commands in the partition's own log.
//!
//! ```text
//!   change log  ├── forgotten ──┼── sent, tombstones may still be needed ──┼── not sent ──►
//!                               sweep.at                                  index.at        (a stream's `at`: older than 24 h)
//! ```
//! Invariants:
//! - A position moves only after what lies before it has reached its reader; nothing behind the least position is cut.
//! - A reader begins where the command that names it is applied: all later changes are logged for it, but for an index perhaps not those that
//!   change none of its entries ([`RowWrite::unlogged`](super::command::RowWrite::unlogged)). A stream ends in the same way: all
//!   that was acknowledged before it was disabled is in it, whatever clocks say.
//! - The stream of a deleted table has every write that was ever acknowledged: the command that ends it is the one behind which none is applied.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use raft::eraftpb::Entry;

use super::command::{Command, Do, ReplicaState};
use super::{Definition, Effects, Partition};
use crate::api::LogState;
use crate::consensus::Group;
use crate::ids::GroupId;
use crate::meta::indexes::Reader;
use crate::mutants::{Mutant, active};
use crate::store::{KeyRange, Keyspace};
use crate::time::{Hybrid, Now};

/// Bytes of changes that wait for an index, at which writers are throttled.
pub const BACKLOG_MAX: u64 = 64 << 20;
/// The id of the reader that forgets tombstones behind all indexes.
pub const SWEEP: u64 = 0;
/// A stream shows a change for so long, ms.
pub const STREAM_MS: u64 = 24 * 3600 * 1000;
/// An iterator of a stream is good for so long, ms.
pub const ITERATOR_MS: u64 = 15 * 60 * 1000;
/// Changes are kept for streams so long, ms: whoever is given the oldest that is shown still finds what follows it.
pub const STREAM_KEPT_MS: u64 = STREAM_MS + ITERATOR_MS;

/// Ended range versions that a reader remembers.
const CLOSED_MAX: usize = 64;
/// As many does a stream remember while what they hold is not trimmed: nobody finds what it has forgotten. All are written with every
/// change, so there is an end to it.
const CLOSED_UNREAD_MAX: usize = 256;

/// What a reader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum FeedKind {
    Index = 0,
    Stream = 1,
    Sweep = 2,
}

/// A reader of the change log.
#[derive(Clone, PartialEq, Message)]
pub struct Feed {
    /// Keyspace of the index, or the stream's id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(enumeration = "FeedKind", tag = "2")]
    pub kind: i32,
    /// [`position`] of the last change that is done with.
    #[prost(bytes = "bytes", tag = "3")]
    pub at: Bytes,
    /// `logged` of that change.
    #[prost(uint64, tag = "4")]
    pub logged: u64,
    /// The first row whose item may not be in the index yet; at the partition's end all are.
    #[prost(bytes = "bytes", tag = "5")]
    pub fill: Bytes,
    /// Range version at which it began to read this partition's log.
    #[prost(uint64, tag = "6")]
    pub since: u64,
    /// The shard that this one was split from: its group and range version; 0: none.
    #[prost(uint64, tag = "7")]
    pub parent_group: u64,
    #[prost(uint64, tag = "8")]
    pub parent_version: u64,
    /// Range versions that have ended, with the position of their end.
    #[prost(message, repeated, tag = "9")]
    pub closed: Vec<Closed>,
    /// Where it began.
    #[prost(bytes = "bytes", tag = "10")]
    pub began: Bytes,
    /// Hybrid time at which the oldest range version began that is known here; 0: it did with the reader.
    #[prost(uint64, tag = "11")]
    pub born: u64,
    /// The same of the shard that this one was split from.
    #[prost(uint64, tag = "12")]
    pub parent_born: u64,
    /// Where it ended, if it is a stream that was disabled.
    #[prost(bytes = "bytes", tag = "13")]
    pub ended: Bytes,
}

/// A range version of a partition that has ended.
#[derive(Clone, PartialEq, Message)]
pub struct Closed {
    #[prost(uint64, tag = "1")]
    pub range_version: u64,
    /// Position of its last possible change.
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    /// Hybrid time of its end.
    #[prost(uint64, tag = "3")]
    pub stamp: u64,
    /// The range version that went on.
    #[prost(uint64, tag = "4")]
    pub next: u64,
    /// `logged` at its end.
    #[prost(uint64, tag = "5")]
    pub logged: u64,
}

/// Whether a parent has sent all that it had logged when its range version `version` ended, and its own parents too.
pub fn has_sent(parent: &LogState, version: u64) -> bool {
    parent.feeds.iter().all(|feed| match feed.kind() {
        // It began behind the end, and has nothing from before.
        FeedKind::Index if feed.since > version => true,
        FeedKind::Index => {
            let mut closed = feed.closed.iter();
            let end = closed.find(|closed| closed.range_version == version);
            // An older end is forgotten only after many splits; the oldest one that is known is behind it.
            let later = |closed: &&Closed| closed.range_version > version;
            let end = end.or(feed.closed.first().filter(later));
            end.is_some_and(|end| feed.logged >= end.logged)
        }
        FeedKind::Sweep => feed.parent_group == 0,
        FeedKind::Stream => true,
    })
}

impl Feed {
    /// Whether all items that were there before it are in the index of a partition that ends at `end`.
    pub fn is_filled(&self, end: &[u8]) -> bool {
        self.kind() != FeedKind::Index || &self.fill[..] >= end
    }

    /// How many of the oldest ended range versions are one too many.
    fn closed_to_forget(&self) -> usize {
        let most = match self.kind() {
            FeedKind::Stream => CLOSED_UNREAD_MAX,
            FeedKind::Index | FeedKind::Sweep => CLOSED_MAX,
        };
        let done = self
            .closed
            .iter()
            .take_while(|closed| closed.end <= self.at);
        let surplus = self.closed.len().saturating_sub(CLOSED_MAX);
        let surplus_unread = self.closed.len().saturating_sub(most);
        done.count().min(surplus).max(surplus_unread)
    }
}

/// A change of the readers.
#[derive(Clone, PartialEq, Message)]
pub struct FeedsChange {
    /// New ones (without a position), and new positions.
    #[prost(message, repeated, tag = "1")]
    pub set: Vec<Feed>,
    #[prost(uint64, repeated, tag = "2")]
    pub drop: Vec<u64>,
    /// Cut the log behind all readers.
    #[prost(bool, tag = "3")]
    pub trim: bool,
    /// The partitions that this one was split from have sent all that they logged before.
    #[prost(bool, tag = "4")]
    pub settled: bool,
    /// Streams that end here.
    #[prost(uint64, repeated, tag = "5")]
    pub end: Vec<u64>,
    /// The table was deleted: all items go, where its stream ends. The whole change is void while a transaction has prepared a row, since what
    /// that has committed belongs into the stream.
    #[prost(bool, tag = "6")]
    pub empty: bool,
}

/// A change's place in its partition's log: what its key is behind the group.
pub fn position(range_version: u64, index: u64, ordinal: u32) -> Bytes {
    let mut out = BytesMut::with_capacity(20);
    out.put_u64(range_version);
    out.put_u64(index);
    out.put_u32(ordinal);
    out.freeze()
}

/// The key at a position.
pub fn key_at(group: GroupId, position: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(8 + position.len());
    out.put_u64(group.0);
    out.put_slice(position);
    out.freeze()
}

/// The first key behind a position.
pub fn key_after(group: GroupId, position: &[u8]) -> Bytes {
    let mut out = BytesMut::from(&key_at(group, position)[..]);
    if !position.is_empty() {
        out.put_u8(0);
    }
    out.freeze()
}

/// Behind all changes of a group.
pub fn log_end(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(&(group.0 + 1).to_be_bytes())
}

impl Partition {
    /// Bytes of changes that the slowest index has not yet.
    pub fn backlog(&self) -> u64 {
        let indexes = self
            .state
            .feeds
            .iter()
            .filter(|f| f.kind() == FeedKind::Index);
        let slowest = indexes.map(|feed| feed.logged).min();
        slowest.map_or(0, |logged| self.state.logged.saturating_sub(logged))
    }

    /// Whether its leader has something to do here without being asked: for who reads the change log, or with items that expire.
    pub fn has_readers(&self) -> bool {
        !self.state.feeds.is_empty()
            || self.definition().is_some_and(|definition| {
                let expiry = definition.record.expiry.as_ref();
                definition.is_read()
                    || expiry.is_some_and(|expiry| expiry.enabled)
                    || self.is_to_empty(definition)
            })
    }

    fn is_to_empty(&self, definition: &Definition) -> bool {
        definition.record.is_deleted() && !self.state.emptied
    }

    /// Whether the log holds changes that all readers are done with.
    pub fn is_uncut(&self) -> bool {
        self.state.consumers.is_empty() && self.least().is_some_and(|at| *at > self.state.cut)
    }

    /// Where the slowest reader is.
    fn least(&self) -> Option<&Bytes> {
        self.state.feeds.iter().map(|feed| &feed.at).min()
    }

    /// What has to change so that the readers are those of the table. A leader whose metadata are older than its predecessor's has never
    /// heard of some of them: those with ids from `next_id` on, which the metadata have yet to give away.
    pub fn wanted_feeds(&self, definition: &Definition, next_id: u64) -> Option<FeedsChange> {
        let (record, feeds) = (&definition.record, &self.state.feeds);
        let empty = self.is_to_empty(definition);
        if empty && self.has_intents() {
            return None;
        }
        let of_reader = |(id, reader)| match reader {
            Reader::Index => (id, FeedKind::Index),
            Reader::Stream => (id, FeedKind::Stream),
        };
        let mut wanted: Vec<(u64, FeedKind)> = record.readers().map(of_reader).collect();
        // What there is of an ended stream is read on.
        let has_ended = |feed: &Feed| {
            let mut streams = record.streams.iter();
            streams.any(|stream| stream.id == feed.id && stream.ended_ms > 0)
        };
        let others = feeds
            .iter()
            .filter(|feed| feed.id >= next_id || has_ended(feed));
        wanted.extend(others.map(|feed| (feed.id, feed.kind())));
        if wanted.iter().any(|(_, kind)| *kind == FeedKind::Index) {
            wanted.push((SWEEP, FeedKind::Sweep));
        }
        let is_new = |(id, _): &&(u64, FeedKind)| !feeds.iter().any(|feed| feed.id == *id);
        let is_gone = |feed: &&Feed| !wanted.iter().any(|(id, _)| *id == feed.id);
        let ends = |feed: &&Feed| feed.ended.is_empty() && has_ended(feed);
        let new = wanted.iter().filter(is_new).map(|(id, kind)| Feed {
            id: *id,
            kind: *kind as i32,
            ..Default::default()
        });
        let change = FeedsChange {
            set: new.collect(),
            drop: feeds.iter().filter(is_gone).map(|feed| feed.id).collect(),
            end: feeds.iter().filter(ends).map(|feed| feed.id).collect(),
            empty,
            ..Default::default()
        };
        (change != FeedsChange::default()).then_some(change)
    }

    /// Proposes a change of the readers; false if it can't be proposed now.
    pub fn propose_feeds(&mut self, group: &mut Group, change: FeedsChange, now: Now) -> bool {
        if !self.serving || !group.may_propose() || self.is_splitting() {
            return false;
        }
        let stamp = self.stamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            stamp: stamp.0,
            what: Some(Do::Feeds(change)),
            ..Default::default()
        };
        group.propose(command.encode_entry()).is_some()
    }

    pub(super) fn apply_feeds(&mut self, command: Command, entry: &Entry, fx: &mut Effects) {
        let Some(Do::Feeds(change)) = command.what else {
            return;
        };
        if command.term != entry.term
            || command.range_version != self.state.range_version
            || change.empty && self.has_intents()
        {
            self.not_applied += 1;
            return;
        }
        self.state.stamp = self.state.stamp.max(command.stamp);
        if change.empty {
            self.empty(fx);
        }
        let here = position(self.state.range_version, entry.index, 0);
        for mut feed in change.set {
            let is_new = self.state.feeds.iter().all(|old| old.id != feed.id);
            // Its leader asks again at each tick.
            if is_new && !self.may_name_readers() {
                continue;
            }
            match self.state.feeds.iter_mut().find(|old| old.id == feed.id) {
                Some(old) => {
                    if feed.at > old.at {
                        (old.at, old.logged) = (feed.at, feed.logged);
                    }
                    old.fill = old.fill.clone().max(feed.fill);
                }
                None => {
                    (feed.at, feed.began) = (here.clone(), here.clone());
                    feed.logged = self.state.logged;
                    feed.fill = self.state.start.clone();
                    feed.since = self.state.range_version;
                    self.state.feeds.push(feed);
                }
            }
        }
        for feed in &mut self.state.feeds {
            if change.end.contains(&feed.id) && feed.ended.is_empty() {
                feed.ended = here.clone();
            }
        }
        if change.settled {
            let sweeps = self.state.feeds.iter_mut().filter(|feed| feed.id == SWEEP);
            sweeps.for_each(|feed| feed.parent_group = 0);
        }
        self.state
            .feeds
            .retain(|feed| !change.drop.contains(&feed.id));
        if change.trim || !change.drop.is_empty() {
            self.trim(fx);
        }
    }

    fn empty(&mut self, fx: &mut Effects) {
        self.state.emptied = true;
        self.state.counts.clear();
        fx.batch.delete_range(KeyRange {
            keyspace: Keyspace::Data,
            start: self.state.start.clone(),
            end: self.state.end.clone(),
        });
    }

    /// Whether its items are gone for good.
    pub fn is_emptied(&self) -> bool {
        self.state.emptied && !active(Mutant::WritesBehindTheLastStream)
    }

    /// Cuts the log behind the slowest reader.
    fn trim(&mut self, fx: &mut Effects) {
        // Readers of that kind keep everything.
        if !self.state.consumers.is_empty() {
            return;
        }
        let group = self.state.group();
        let least = self.least().cloned();
        let end = least
            .as_ref()
            .map_or_else(|| log_end(group), |at| key_after(group, at));
        self.state.cut = least.unwrap_or_default();
        fx.batch.delete_range(KeyRange {
            keyspace: Keyspace::ChangeLog,
            start: key_at(group, &[]),
            end,
        });
    }

    /// The hybrid time that is surely past for every reader of this partition.
    pub fn applied_stamp(&self) -> Hybrid {
        Hybrid(self.state.stamp)
    }
}

/// What a split does to the readers of the parent's log, and what the child begins with. The entry `index` splits `parent` at `at`, and
/// both go on under `new_version`: the child with a log of its own, of which the parent's is the beginning.
pub fn split(parent: &mut ReplicaState, child: &mut ReplicaState, index: u64, new_version: u64) {
    let old_version = parent.range_version;
    child.logged = 0;
    child.feeds = match active(Mutant::CursorsResetAtSplit) {
        true => Vec::new(),
        false => parent.feeds.clone(),
    };
    // A stream that has ended goes on in neither part.
    child.feeds.retain(|feed| feed.ended.is_empty());
    for feed in &mut child.feeds {
        feed.parent_born = feed.closed.last().map_or(feed.born, |last| last.stamp);
        feed.born = parent.stamp;
        feed.at = Bytes::new();
        feed.began = Bytes::new();
        feed.logged = 0;
        feed.since = new_version;
        (feed.parent_group, feed.parent_version) = (parent.group, old_version);
        feed.closed.clear();
        feed.fill = feed.fill.clone().max(child.start.clone());
    }
    let going_on = parent.feeds.iter_mut();
    for feed in going_on.filter(|feed| feed.ended.is_empty()) {
        feed.closed.push(Closed {
            range_version: old_version,
            end: match active(Mutant::StreamShardClosedEarly) {
                true => feed.at.clone(),
                false => position(old_version, index, u32::MAX),
            },
            stamp: parent.stamp,
            next: new_version,
            logged: parent.logged,
        });
        let forgotten = feed.closed_to_forget();
        if let Some(last) = feed.closed.drain(..forgotten).next_back() {
            feed.born = last.stamp;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::{Index, Stream, Table, TableState};
    use crate::partition::intents::Intent;
    use crate::store::Op;

    fn feed(id: u64, kind: FeedKind) -> Feed {
        Feed {
            id,
            kind: kind as i32,
            at: position(1, 7, 0),
            since: 1,
            ..Default::default()
        }
    }

    fn partition(feeds: Vec<Feed>) -> Partition {
        Partition::new(ReplicaState {
            group: 4,
            table: 1,
            range_version: 1,
            feeds,
            ..Default::default()
        })
    }

    /// A table with global indexes, and streams with the time of their end.
    fn definition(indexes: &[u64], streams: &[(u64, u64)]) -> Definition {
        let index = |id: &u64| Index {
            id: *id,
            ..Default::default()
        };
        let stream = |(id, ended_ms): &(u64, u64)| Stream {
            id: *id,
            ended_ms: *ended_ms,
            ..Default::default()
        };
        Definition::of(Table {
            id: 1,
            indexes: indexes.iter().map(index).collect(),
            streams: streams.iter().map(stream).collect(),
            ..Default::default()
        })
    }

    /// Applies a change as the entry `index`; returns how often the log was cut.
    fn apply(partition: &mut Partition, change: FeedsChange, index: u64) -> usize {
        let command = Command {
            term: 1,
            range_version: 1,
            what: Some(Do::Feeds(change)),
            ..Default::default()
        };
        let entry = Entry {
            term: 1,
            index,
            ..Default::default()
        };
        let mut fx = Effects::default();
        partition.apply_feeds(command, &entry, &mut fx);
        let cuts = |op: &&Op| matches!(op, Op::DeleteRange(_));
        fx.batch.ops.iter().filter(cuts).count()
    }

    #[test]
    fn a_deleted_table_is_emptied_where_its_stream_ends_and_not_before_its_transactions() {
        let mut partition = partition(vec![feed(9, FeedKind::Stream)]);
        let mut deleted = definition(&[], &[(9, 5)]);
        std::sync::Arc::make_mut(&mut deleted.record).set_state(TableState::Deleted);
        let change = partition.wanted_feeds(&deleted, 10).unwrap();
        assert_eq!((change.empty, &change.end[..]), (true, &[9][..]));

        // One was prepared between the proposal and its turn.
        let row = Bytes::from_static(b"row");
        partition.intents.load(row, Default::default());
        assert_eq!(partition.wanted_feeds(&deleted, 10), None);
        assert_eq!(apply(&mut partition, change.clone(), 20), 0);
        assert!(!partition.is_emptied() && partition.is_logged());

        partition.intents = Default::default();
        assert_eq!(apply(&mut partition, change, 21), 1);
        assert!(partition.is_emptied() && !partition.is_logged());
        assert_eq!(partition.wanted_feeds(&deleted, 10), None);
    }

    #[test]
    fn a_reader_begins_only_behind_transactions_that_were_prepared_without_their_old_items() {
        for lacks_old in [false, true] {
            let mut partition = partition(Vec::new());
            let streamed = definition(&[], &[(9, 0)]);
            let change = partition.wanted_feeds(&streamed, 10).unwrap();
            let intent = Intent {
                lacks_old,
                ..Default::default()
            };
            partition.intents.load(Bytes::from_static(b"row"), intent);
            apply(&mut partition, change.clone(), 20);
            assert_eq!(partition.is_logged(), !lacks_old);
            let again = partition.wanted_feeds(&streamed, 10);
            assert_eq!(again, lacks_old.then(|| change.clone()));
            partition.intents = Default::default();
            apply(&mut partition, change, 21);
            assert!(partition.is_logged());
        }
    }

    #[test]
    fn what_every_reader_is_done_with_is_cut_though_none_moves_again() {
        let feeds = vec![feed(8, FeedKind::Index), feed(9, FeedKind::Stream)];
        let mut partition = partition(feeds);
        let cut = || FeedsChange {
            trim: true,
            ..Default::default()
        };
        let moved = |id, index| FeedsChange {
            set: vec![Feed {
                id,
                at: position(1, index, 0),
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(partition.is_uncut());
        assert_eq!(apply(&mut partition, cut(), 20), 1);
        assert!(!partition.is_uncut());
        apply(&mut partition, moved(8, 19), 21);
        assert!(!partition.is_uncut(), "the stream shows it");
        assert_eq!(apply(&mut partition, moved(9, 15), 22), 0);
        assert!(partition.is_uncut());
        assert_eq!(apply(&mut partition, cut(), 23), 1);
        assert!(!partition.is_uncut());
    }

    #[test]
    fn a_reader_that_older_metadata_do_not_know_stays() {
        let feeds = vec![feed(SWEEP, FeedKind::Sweep), feed(9, FeedKind::Index)];
        let partition = partition(feeds);
        let without = definition(&[], &[]);
        assert_eq!(partition.wanted_feeds(&without, 9), None);
        let change = partition.wanted_feeds(&without, 10);
        assert_eq!(change.expect("the index is gone").drop, [SWEEP, 9]);
        assert_eq!(partition.wanted_feeds(&definition(&[9], &[]), 10), None);
    }

    #[test]
    fn a_disabled_stream_ends_in_the_log_and_goes_on_in_no_part() {
        let mut partition = partition(vec![feed(9, FeedKind::Stream)]);
        let disabled = definition(&[], &[(9, 1)]);
        let change = partition.wanted_feeds(&disabled, 10).expect("its end");
        assert_eq!((&change.end[..], &change.drop[..]), (&[9][..], &[][..]));
        assert!(partition.is_logged());
        apply(&mut partition, change, 30);
        assert_eq!(partition.state.feeds[0].ended, position(1, 30, 0));
        assert!(!partition.is_logged());
        assert_eq!(partition.wanted_feeds(&disabled, 10), None);
        let mut child = ReplicaState::default();
        split(&mut partition.state, &mut child, 40, 2);
        assert!(child.feeds.is_empty() && partition.state.feeds[0].closed.is_empty());
        let change = partition.wanted_feeds(&definition(&[], &[]), 10);
        assert_eq!(change.expect("it is forgotten").drop, [9]);
    }

    #[test]
    fn positions_sort_as_changes_happen() {
        let all = [(1, 5, 0), (1, 5, 1), (1, 6, 0), (1, 300, 0), (2, 1, 0)];
        let all = all.map(|(version, index, ordinal)| position(version, index, ordinal));
        assert!(all.windows(2).all(|pair| pair[0] < pair[1]));
        let group = GroupId(3);
        assert!(key_at(group, &all[0]) < key_after(group, &all[0]));
        assert!(key_after(group, &all[0]) < key_at(group, &all[1]));
        assert!(key_at(group, &all[4]) < log_end(group));
    }

    #[test]
    fn a_child_reads_on_where_its_parent_was_cut() {
        let feed = Feed {
            id: 9,
            at: position(1, 7, 0),
            logged: 70,
            fill: Bytes::from_static(b"m"),
            since: 1,
            born: 30,
            ..Default::default()
        };
        let mut parent = ReplicaState {
            group: 4,
            range_version: 1,
            stamp: 900,
            start: Bytes::from_static(b"a"),
            end: Bytes::from_static(b"p"),
            feeds: vec![feed],
            logged: 100,
            ..Default::default()
        };
        let mut child = ReplicaState {
            group: 5,
            start: Bytes::from_static(b"p"),
            end: Bytes::from_static(b"z"),
            ..Default::default()
        };
        split(&mut parent, &mut child, 20, 2);
        assert!(parent.feeds[0].is_filled(b"m") && !parent.feeds[0].is_filled(b"p"));
        assert_eq!(child.feeds[0].fill, "p");
        assert_eq!(
            (child.feeds[0].parent_group, child.feeds[0].parent_version),
            (4, 1)
        );
        assert!(child.feeds[0].at.is_empty() && child.logged == 0);
        assert_eq!((child.feeds[0].born, child.feeds[0].parent_born), (900, 30));
        assert_eq!(parent.feeds[0].born, 30);
        assert_eq!(parent.feeds[0].closed[0].end, position(1, 20, u32::MAX));
        assert_eq!(parent.feeds[0].at, position(1, 7, 0));
        let mut log = LogState {
            feeds: parent.feeds.clone(),
            ..Default::default()
        };
        assert!(!has_sent(&log, 1));
        log.feeds[0].logged = 100;
        assert!(has_sent(&log, 1));
    }

    #[test]
    fn a_stream_forgets_what_was_trimmed_before_what_was_not() {
        let mut parent = ReplicaState {
            group: 4,
            range_version: 1,
            feeds: vec![feed(8, FeedKind::Index), feed(9, FeedKind::Stream)],
            ..Default::default()
        };
        let mut cut = |versions: std::ops::Range<u64>, trimmed: u64| {
            for version in versions {
                parent.range_version = version;
                parent.feeds[1].at = position(trimmed, 7, 0);
                let mut child = ReplicaState::default();
                split(&mut parent, &mut child, 20, version + 1);
            }
            let oldest = parent.feeds.iter().map(|feed| feed.closed[0].range_version);
            oldest.collect::<Vec<_>>()
        };
        assert_eq!(cut(1..101, 1), [37, 1]);
        assert_eq!(cut(101..102, 31), [38, 31]);
        assert_eq!(cut(102..301, 31), [237, 45]);
        assert_eq!(cut(301..302, 301), [238, 238]);
    }
}
