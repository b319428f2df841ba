//! A partition of a deleted table keeps only its stream. No item remains, and no change is logged
//! after the end of the stream, where no reader would see it
//! (docs/architecture/indexes-and-streams.md, "Streams").

use kv_core::partition::consumers::ConsumerKind;
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};

use super::Result;

pub fn check(reactor: &Reactor, store: &MemoryStore) -> Result {
    for (group, state) in reactor.inspect() {
        if group.is_installing() || !state.emptied {
            continue;
        }
        let items = KeyRange {
            column_family: ColumnFamily::Data,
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
        let mut streams = state
            .consumers
            .iter()
            .filter(|f| f.kind() == ConsumerKind::Stream);
        // A leader with stale metadata may have started a stream since. The next leader ends it.
        if streams.any(|consumer| {
            consumer.end_position.is_empty() && consumer.logged_bytes < state.logged_bytes
        }) {
            return Err(format!(
                "group {} was emptied but its stream is still open",
                group.id
            ));
        }
    }
    Ok(())
}
