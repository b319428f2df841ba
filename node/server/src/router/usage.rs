//! Writes the cluster's usage to its [internal table](history), and reads it back.
//!
//! The metadata leader closes one minute at a time. The node on which it runs collects these
//! minutes, and keeps them until they are written, even if it loses the leadership.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::{Caller, Catalog as _, Database as _, Error};
use kv_core::admission::capacity::ClosedMinute;
use kv_core::admission::capacity::history::{self, MinuteRecord};
use kv_core::meta::records::TableState;
use kv_core::meta::wire::Change;
use tokio::sync::Mutex;

use super::Router;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of each write, and of the creation of the table.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_WRITES: usize = 16;
/// The table is created once this many minutes have had usage, so that a short-lived cluster never
/// needs it.
const MINUTES_BEFORE_TABLE: usize = 15;
/// The oldest minutes are dropped while the unwritten ones hold more entries than this. They then
/// take about 10 MiB.
const PENDING_ENTRIES_MAX: usize = 200_000;

/// The minutes that have yet to be written.
#[derive(Debug, Default)]
pub(super) struct PendingUsage(Mutex<Pending>);

#[derive(Debug, Default)]
struct Pending {
    minutes: VecDeque<Arc<ClosedMinute>>,
    /// The number of the last minute that was collected.
    last: u64,
}

impl Router {
    /// Records the usage for as long as the node runs.
    pub async fn record_usage(self: Arc<Self>) {
        let mut has_failed = false;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let result = self.flush_usage(MINUTES_BEFORE_TABLE).await;
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(%error, "cannot write the usage history; retrying");
            }
            has_failed = result.is_err();
        }
    }

    /// Writes the minutes that this node has closed as the metadata leader. If the table does not
    /// exist, it does nothing until there are `minutes_min` of them.
    ///
    /// # Errors
    /// The table could not be created or written. A later call tries again.
    pub async fn flush_usage(&self, minutes_min: usize) -> Result<(), Error> {
        let mut pending = self.pending_usage.0.lock().await;
        let closed = self.mailboxes.inspect(|r| r.last_usage_minute()).await;
        for minute in closed.into_iter().flatten() {
            let is_new = std::mem::replace(&mut pending.last, minute.minute) != minute.minute;
            if is_new && !minute.usage.is_empty() {
                pending.minutes.push_back(minute);
            }
        }
        let minutes = &mut pending.minutes;
        let entries = |all: &VecDeque<Arc<ClosedMinute>>| -> usize {
            all.iter().map(|minute| minute.usage.len()).sum()
        };
        while minutes.len() > 1 && entries(minutes) > PENDING_ENTRIES_MAX {
            minutes.pop_front();
        }
        let table = match self.usage_table() {
            _ if minutes.is_empty() => return Ok(()),
            Some(table) => table,
            None if minutes.len() < minutes_min => return Ok(()),
            None => self.create_usage_table().await?,
        };
        while let Some(minute) = minutes.front().cloned() {
            stream::iter(history::records(&minute))
                .map(Ok)
                .try_for_each_concurrent(CONCURRENT_WRITES, |(keyspace, record)| {
                    let write = history::write(table, keyspace, minute.minute, &record);
                    async move {
                        let deadline = Instant::now() + TIMEOUT;
                        self.write(&Caller::default(), write, deadline)
                            .await
                            .map(drop)
                    }
                })
                .await?;
            minutes.pop_front();
        }
        Ok(())
    }

    /// Returns the id of the table, if it is active.
    fn usage_table(&self) -> Option<u64> {
        let view = self.mailboxes.view.load();
        let table = view.state.table_named(history::ACCOUNT, history::TABLE)?;
        (table.state() == TableState::Active).then_some(table.id)
    }

    async fn create_usage_table(&self) -> Result<u64, Error> {
        let deadline = Instant::now() + TIMEOUT;
        let create = history::create_table(uuid::Uuid::new_v4().to_string(), self.now_ms());
        let created = self.change_and_wait(Change::CreateTable(create), deadline);
        self.wait_for_table(created.await?.value, deadline).await;
        let message = "the table of the usage history is not ready yet";
        self.usage_table()
            .ok_or_else(|| Error::Unavailable(message.into()))
    }

    /// Returns the recorded minutes of a table or a global index, from `first_minute` on. Minutes
    /// count from the Unix epoch.
    ///
    /// # Errors
    /// The table of the usage history could not be read.
    pub async fn read_usage(
        &self,
        keyspace: u64,
        first_minute: u64,
        deadline: Instant,
    ) -> Result<Vec<(u64, MinuteRecord)>, Error> {
        let mut records = Vec::new();
        let Some(table) = self.usage_table() else {
            return Ok(records);
        };
        let mut page = history::first_page(table, keyspace, first_minute);
        loop {
            let read = self
                .page(&Caller::default(), page.clone(), deadline)
                .await?;
            for item in &read.items {
                let invalid = || Error::Validation("the usage history has an invalid item".into());
                let minutes = history::parse(item).ok_or_else(invalid)?;
                records.extend(minutes.into_iter().filter(|(at, _)| *at >= first_minute));
            }
            match read.last {
                Some(last) => page.start = [&last[..], &[0]].concat().into(),
                None => return Ok(records),
            }
        }
    }
}
