//! Reports the changes of partitions to proxies. See [`kv_cache::Rings`].

use std::time::Instant;

use futures::future::join_all;
use kv_api::{Caller, Database, Rows};
use kv_cache::Barrier;
use kv_cache::feed::FeedCursor;
use kv_core::ids::GroupId;

use super::Backend;
use super::wire::{FeedPoll, FeedUpdates};
use crate::runtime::mailbox::Mailboxes;

/// A ring is dropped if no proxy has asked for it for this long, in µs.
const WATCH_US: u64 = 30_000_000;
/// The changes in one reply, in bytes.
const REPLY_BYTES: usize = 4 << 20;

/// Returns an update for each cursor that is behind or needs a confirmation.
pub(super) async fn poll(backend: &Backend, poll: FeedPoll, deadline: Instant) -> FeedUpdates {
    let (rings, view) = (&backend.mailboxes.rings, backend.mailboxes.view());
    let groups = poll.cursors.iter().map(|cursor| cursor.group);
    let watched = groups.chain(poll.standby).filter_map(|group| {
        view.read_delegate(GroupId(group))?.set_watched(true);
        Some(group)
    });
    rings.watch(
        watched.collect::<Vec<_>>(),
        backend.mailboxes.clock.mono_us(),
    );
    let mut cursors = poll.cursors;
    cursors.retain(|cursor| rings.needs_answer(cursor));
    let barriers = cursors
        .iter()
        .map(|cursor| barrier(backend, cursor, deadline));
    let barriers = join_all(barriers).await;
    let mut bytes_left = REPLY_BYTES;
    let updates = cursors.iter().zip(barriers).map(|(cursor, barrier)| {
        let mut update = rings.answer(cursor, barrier, &mut bytes_left);
        let delegate = view.read_delegate(GroupId(cursor.group));
        update.leader = delegate.and_then(|d| d.leader()).map_or(0, |node| node.0);
        update
    });
    FeedUpdates {
        updates: updates.collect(),
    }
}

/// Reads a partition's applied index with strong consistency. A deposed leader therefore cannot
/// confirm that a cursor is current.
async fn barrier(backend: &Backend, cursor: &FeedCursor, deadline: Instant) -> Option<Barrier> {
    // Without a confirmation, the proxy serves no hits.
    let table = backend
        .mailboxes
        .view()
        .group(GroupId(cursor.group))
        .map(|it| it.table);
    if table.is_some_and(|table| backend.router.is_catching_up(table)) {
        return None;
    }
    let rows = Rows::change_log_state(cursor.group);
    let read = backend
        .router
        .rows(&Caller::default(), rows, deadline)
        .await;
    let state = read.ok()?.log.filter(|state| !state.emptied)?;
    // The position consists of the range version, the index and an ordinal.
    let index = state.applied.get(8..)?.first_chunk()?;
    Some(Barrier {
        range_version: state.range_version,
        index: u64::from_be_bytes(*index),
    })
}

/// Stops recording the changes that no proxy asks for any more. Call it periodically.
pub fn expire_rings(mailboxes: &Mailboxes) {
    let since_us = mailboxes.clock.mono_us().saturating_sub(WATCH_US);
    let view = mailboxes.view.load();
    for group in mailboxes.rings.expire(since_us) {
        if let Some(delegate) = view.read_delegate(GroupId(group)) {
            delegate.set_watched(false);
        }
    }
}
