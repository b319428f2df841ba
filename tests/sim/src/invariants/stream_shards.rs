//! A stream shard closes after its last change, so a client that reads up to the reported end has
//! seen every change (docs/architecture/indexes-and-streams.md, "Streams").

use kv_core::partition::consumers::{ConsumerKind, key_after, key_at, log_position};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};

use super::Result;

pub fn check(reactor: &Reactor, store: &MemoryStore) -> Result {
    for (group, state) in reactor.inspect() {
        if group.is_installing() {
            continue;
        }
        let streams = state
            .consumers
            .iter()
            .filter(|f| f.kind() == ConsumerKind::Stream);
        for closed in streams.flat_map(|consumer| &consumer.closed) {
            let behind = KeyRange {
                column_family: ColumnFamily::ChangeLog,
                start: key_after(group.id, &closed.end),
                end: key_at(group.id, &log_position(closed.next, 0, 0)),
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
