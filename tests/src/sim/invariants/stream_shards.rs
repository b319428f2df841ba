//! A stream shard closes after its last change, so a client that reads up to the reported end has
//! seen every change (node/DESIGN.md, "Streams").

use kv_core::partition::feeds::{FeedKind, key_after, key_at, position};
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{KeyRange, Keyspace, Reader};

use super::Result;

pub fn check(shard: &Shard, store: &MemoryStore) -> Result {
    for (group, state) in shard.inspect() {
        if group.is_installing() {
            continue;
        }
        let streams = state.feeds.iter().filter(|f| f.kind() == FeedKind::Stream);
        for closed in streams.flat_map(|feed| &feed.closed) {
            let behind = KeyRange {
                keyspace: Keyspace::ChangeLog,
                start: key_after(group.id, &closed.end),
                end: key_at(group.id, &position(closed.next, 0, 0)),
            };
            let mut late = 0;
            let read = store.scan(&behind, false, &mut |_, _| {
                late += 1;
                true
            });
            read.map_err(|error| error.to_string())?;
            if late > 0 {
                return Err(format!(
                    "the stream shard of group {} at range version {} closed before {late} of its changes",
                    group.id, closed.range_version
                ));
            }
        }
    }
    Ok(())
}
