//! A partition of a deleted table keeps only its stream. No item remains, and no change is logged
//! after the end of the stream, where no reader would see it (node/DESIGN.md, "Streams").

use kv_core::partition::feeds::FeedKind;
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{KeyRange, Keyspace, Reader};

use super::Result;

pub fn check(shard: &Shard, store: &MemoryStore) -> Result {
    for (group, state) in shard.inspect() {
        if group.is_installing() || !state.emptied {
            continue;
        }
        let items = KeyRange {
            keyspace: Keyspace::Data,
            start: state.start.clone(),
            end: state.end.clone(),
        };
        let mut has_any = false;
        let read = store.scan(&items, false, &mut |_, _| {
            has_any = true;
            false
        });
        read.map_err(|error| error.to_string())?;
        if has_any {
            return Err(format!(
                "group {} was emptied but still has items",
                group.id
            ));
        }
        let mut streams = state.feeds.iter().filter(|f| f.kind() == FeedKind::Stream);
        // A leader with stale metadata may have started a stream since. The next leader ends it.
        if streams.any(|feed| feed.ended.is_empty() && feed.logged < state.logged) {
            return Err(format!(
                "group {} was emptied but its stream is still open",
                group.id
            ));
        }
    }
    Ok(())
}
