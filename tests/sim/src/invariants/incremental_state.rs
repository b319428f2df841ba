//! The state that a reactor updates change by change equals a full rebuild: the indexes of its
//! view, its tick sets, its partitions' definitions and its set of replicas
//! (docs/architecture/performance.md, "Periodic work").

use std::collections::BTreeMap;

use kv_core::reactor::Reactor;

use super::{ReactorContext, Result};

#[derive(Debug, Default)]
pub struct IncrementalState {
    /// The revision at which each reactor was last checked, by node and reactor.
    checked: BTreeMap<(u64, u32), u64>,
}

impl IncrementalState {
    /// Checks a reactor after a step in which it has applied a new revision. The next request to a
    /// partition would hide a change that the partition has missed.
    pub fn on_step(&mut self, context: ReactorContext<'_>, reactor: &Reactor) -> Result {
        let (key, revision) = ((context.node, context.reactor), reactor.view().revision());
        if self.checked.insert(key, revision) == Some(revision) {
            return Ok(());
        }
        let result = reactor.check_incremental_state();
        result.map_err(|why| format!("node {}: {why}", context.node))
    }
}
