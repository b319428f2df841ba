//! Completes the adoption of a copy, whose metadata still describes the original.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_core::meta::adoption::AdoptCopy;
use kv_core::meta::wire::Change;

use crate::router::Router;
use crate::runtime::mailbox::Mailboxes;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// Asks the metadata leader for the change until this node's view shows it.
pub(super) async fn adopt(router: Arc<Router>, mailboxes: Arc<Mailboxes>, command: AdoptCopy) {
    loop {
        let view = mailboxes.view();
        if mailboxes.describes_original(&view) {
            let change = Change::AdoptCopy(command.clone());
            let deadline = Instant::now() + ATTEMPT_TIMEOUT;
            match router.change_and_wait(change, deadline).await {
                Ok(_) => tracing::info!(
                    original = view.state.cluster.cluster_id,
                    "adopted a copy; it has no backups and no peer regions"
                ),
                Err(error) => tracing::warn!(%error, "cannot adopt the copy yet"),
            }
        } else if view.state.is_loaded() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
