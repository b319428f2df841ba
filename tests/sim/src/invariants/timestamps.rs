//! The wall clock of one node cannot move the time of a partition.

use kv_core::reactor::Reactor;
use kv_core::time::HlcTimestamp;

use super::Result;
use crate::clock::FAR_FUTURE_S;

pub fn check(reactor: &Reactor) -> Result {
    for (group, state) in reactor.inspect() {
        if HlcTimestamp(state.timestamp).wall_ms() / 1000 > FAR_FUTURE_S {
            return Err(format!(
                "one clock has moved the time of group {} ahead",
                group.id
            ));
        }
    }
    Ok(())
}
