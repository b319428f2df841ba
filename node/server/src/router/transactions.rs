//! Submits transactions to the coordinator of a reactor, after ensuring that the table of
//! transaction records exists.

use std::time::Instant;

use kv_core::admission::Throttle;
use kv_core::api::{Caller, Error, Get, Write};
use kv_core::ids::GroupId;
use kv_core::meta::records::TableState;
use kv_core::meta::wire::Change;
use kv_core::reactor::io::{TransactError, TransactRead, TransactResult, TransactWrite};
use kv_core::transactions;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;

use super::{RESPONSE_GRACE, Router};
use crate::runtime::mailbox::{Event, TransactResponse};

impl Router {
    /// Creates the table of transaction records if it is missing, and waits until it is active.
    async fn ensure_records_table(&self, deadline: Instant) -> Result<(), Error> {
        loop {
            let view = self.mailboxes.view.load_full();
            let table = view
                .state
                .table_named(transactions::ACCOUNT, transactions::TABLE);
            match table.map(|table| table.state()) {
                Some(TableState::Active) => return Ok(()),
                Some(_) => {}
                None => {
                    let uuid = uuid::Uuid::new_v4().to_string();
                    let now_ms = self.mailboxes.now().wall_ms;
                    let create = transactions::create_table(uuid, now_ms);
                    let created = self.change_and_wait(Change::CreateTable(create), deadline);
                    match created.await {
                        // `TableInUse` means that another node created it first.
                        Ok(_) | Err(Error::TableInUse(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            let revision = view.state.revision() + 1;
            if !self.mailboxes.wait_for(revision, deadline).await {
                let message = "the table of transaction records could not be created in time";
                return Err(Error::Unavailable(message.into()));
            }
        }
    }

    /// Returns the group that owns `row`. If this node leads that group, a coordinator on the
    /// group's reactor needs no network hop for the row.
    fn group_of_row(&self, row: Option<&[u8]>) -> GroupId {
        let view = self.mailboxes.view.load();
        row.and_then(|row| view.route(row))
            .map_or(GroupId::META, |route| route.group.group())
    }

    async fn submit(
        &self,
        group: GroupId,
        event: Event,
        response: oneshot::Receiver<TransactResponse>,
        deadline: Instant,
    ) -> TransactResponse {
        if self.mailboxes.to_group(group, event).is_err() {
            return Err(TransactError::Failed(self.throttled(Throttle::NodeQueue)));
        }
        match tokio::time::timeout_at((deadline + RESPONSE_GRACE).into(), response).await {
            // The front end has reserved memory for the largest items.
            Ok(Ok(result)) => {
                self.wait_to_render(item_bytes(&result)).await;
                result
            }
            _ => {
                let message = "the node is stopping or too busy to respond";
                Err(TransactError::Failed(Error::OutcomeUnknown(message.into())))
            }
        }
    }

    pub(super) async fn transact_writes(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> TransactResponse {
        self.check_transaction(writes.iter().map(|write| write.table))?;
        self.ensure_records_table(deadline).await?;
        let mut digest = Sha256::new();
        for write in &writes {
            // A retry may ask for a different level of capacity reporting, and must have the same
            // digest.
            let normalized = Write {
                return_index_capacity: false,
                ..write.clone()
            };
            digest.update(normalized.encode_length_delimited_to_vec());
        }
        let group = self.group_of_row(writes.first().map(|write| &write.row[..]));
        let transact = TransactWrite {
            token: 0,
            caller: caller.clone(),
            client_token,
            digest: digest.finalize().to_vec().into(),
            writes,
            deadline_us: self.deadline_us(deadline),
        };
        let (reply, response) = oneshot::channel();
        let event = Event::Transact(transact, reply);
        self.submit(group, event, response, deadline).await
    }

    pub(super) async fn transact_gets(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> TransactResponse {
        self.check_transaction(gets.iter().map(|get| get.table))?;
        let group = self.group_of_row(gets.first().map(|get| &get.row[..]));
        let read = TransactRead {
            token: 0,
            caller: caller.clone(),
            gets,
            deadline_us: self.deadline_us(deadline),
        };
        let (reply, response) = oneshot::channel();
        let event = Event::TransactRead(read, reply);
        self.submit(group, event, response, deadline).await
    }
}

/// The size of the items that a transaction returns, in bytes.
fn item_bytes(result: &TransactResponse) -> usize {
    let of_reason = |reason: &Option<Error>| match reason {
        Some(Error::ConditionFailed { item: Some(item) }) => item.len(),
        _ => 0,
    };
    match result {
        Ok(TransactResult::Read(items)) => items.iter().map(|got| got.encoded_len()).sum(),
        Ok(TransactResult::Written(items)) => items.iter().map(|item| item.encoded_len()).sum(),
        Err(TransactError::Cancelled(reasons)) => reasons.iter().map(of_reason).sum(),
        _ => 0,
    }
}
