//! Decides what a failed read of the engine means for the node.

use std::sync::Arc;

use kv_core::health::Monitor;
use kv_core::store::{self, Store};

use super::OnFatal;

/// Handles the errors of engine reads. Any thread may use it.
#[derive(Clone)]
pub struct ReadErrors {
    pub store: Arc<dyn Store>,
    pub health: Arc<Monitor>,
    pub fatal: OnFatal,
}

impl ReadErrors {
    /// Marks the node as damaged if the data is corrupt. Its log is intact, so it keeps voting, and
    /// other replicas serve the read. Any other error terminates the node.
    pub fn handle(&self, error: store::Error) {
        match error {
            store::Error::Corrupt { .. } => {
                let detail = error.to_string();
                self.health.on_damage(&detail);
                self.store.record_damage(&detail);
            }
            error => (self.fatal)(error.into()),
        }
    }
}
