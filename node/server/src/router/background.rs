//! The requests of the node's own background work.

use std::time::Instant;

use kv_api::Catalog as _;
use kv_core::api::{Caller, Error, Operation, RequestClass, Response};
use kv_core::ids::GroupId;
use kv_core::meta::wire::{Change, Outcome};

use super::Router;

impl Router {
    /// Sends an operation to the partition that it addresses.
    pub async fn background(
        &self,
        class: RequestClass,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Response, Error> {
        // Any reactor can route a request, but the partition's own reactor saves a hop.
        let group = match &operation {
            Operation::Rows(rows) => Some(GroupId(rows.group)),
            Operation::Archive(request) => Some(GroupId(request.group)),
            Operation::Entries(batch) => batch.entries.first().and_then(|entry| {
                let view = self.mailboxes.view.load();
                view.route(&entry.row).map(|route| route.group.group())
            }),
            _ => None,
        };
        let caller = Caller {
            class: class.into(),
            ..Caller::default()
        };
        let group = group.unwrap_or(GroupId::META);
        self.request(&caller, operation, group, deadline).await
    }

    /// Requests a metadata change, and waits until this node has the revision of its outcome. A
    /// rejection is an outcome.
    pub async fn outcome_of(&self, change: Change, deadline: Instant) -> Result<Outcome, Error> {
        let outcome = self.change(change, deadline).await?;
        self.await_revision(outcome.revision, deadline).await?;
        Ok(outcome)
    }
}
