//! Requests to the partitions of a table.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_core::api::change_log::Consumer;
use kv_core::api::{
    ArchiveRequest, ChangeLogState, Operation, RequestClass, Response, Rows, RowsResponse,
};
use kv_core::meta::backup::PartitionOffset;
use kv_core::meta::state::table_end;
use kv_core::mutants::{Mutant, active};

use crate::format::{TABLE_BYTES, covers_table};
use crate::{Error, Host, Result};

/// The number of partitions that are asked at once.
const CONCURRENT_REQUESTS: usize = 32;

/// Returns the row key of `key` in a table.
pub(crate) fn row_of(table: u64, key: &[u8]) -> Bytes {
    [&table.to_be_bytes(), key].concat().into()
}

/// Returns the row key for the exclusive bound `end`, which is empty for the end of the table.
pub(crate) fn end_row_of(table: u64, end: &[u8]) -> Bytes {
    if end.is_empty() {
        table_end(table)
    } else {
        row_of(table, end)
    }
}

/// Removes the table ID from a row key or a bound. Both bounds of a table become empty.
pub(crate) fn key_of(row: &Bytes) -> Bytes {
    Bytes::copy_from_slice(row.get(TABLE_BYTES..).unwrap_or_default())
}

/// Sends a request that returns rows and the partition's state.
pub(crate) async fn ask(
    host: &dyn Host,
    operation: Operation,
) -> Result<(RowsResponse, ChangeLogState)> {
    if let Response::Rows(mut rows) = host.request(RequestClass::Backfill, operation).await?
        && let Some(state) = rows.log.take()
    {
        return Ok((rows, state));
    }
    Err(Error::Changed(
        "a partition returned an unexpected response",
    ))
}

pub(crate) fn consumer(state: &ChangeLogState, archive: u64) -> Result<&Consumer> {
    let consumer = state.consumers.iter().find(|c| c.id == archive);
    consumer.ok_or(Error::Changed(
        "a partition does not retain its changes yet",
    ))
}

/// The states of partitions that cover a table, in key order.
pub(crate) struct Survey(Vec<(u64, ChangeLogState)>);

impl Survey {
    /// Reads the state of every partition.
    pub async fn read(host: &dyn Host, table: u64) -> Result<Survey> {
        Survey::of(host, table, None).await
    }

    /// Advances the clock of every partition to the present and past the HLC timestamp `after`.
    pub async fn heartbeat(host: &dyn Host, table: u64, after: u64) -> Result<Survey> {
        let request = ArchiveRequest {
            after,
            ..Default::default()
        };
        Survey::of(host, table, Some(request)).await
    }

    /// Makes every partition reject further loads.
    pub async fn end_load(host: &dyn Host, table: u64) -> Result<Survey> {
        let request = ArchiveRequest {
            end_load: true,
            ..Default::default()
        };
        Survey::of(host, table, Some(request)).await
    }

    async fn of(host: &dyn Host, table: u64, request: Option<ArchiveRequest>) -> Result<Survey> {
        let groups: Vec<u64> = host.view().state.groups_of(table).map(|g| g.id).collect();
        let states = stream::iter(groups).map(|group| state_of(host, group, request.clone()));
        let mut states: Vec<_> = states.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        states.sort_by(|(_, a), (_, b)| a.start.cmp(&b.start));
        // The metadata learns of a split's child after the parent has given up its rows.
        let ranges: Vec<_> = states
            .iter()
            .map(|(_, s)| (key_of(&s.start), key_of(&s.end)))
            .collect();
        let is_whole = covers_table(ranges.iter().map(|(start, end)| (start, end)));
        if !is_whole && !active(Mutant::CheckpointMissesChild) {
            return Err(Error::Changed("a partition is being split"));
        }
        Ok(Survey(states))
    }

    /// Returns the latest clock. No change that any partition had applied is later.
    pub fn timestamp(&self) -> u64 {
        self.0.iter().map(|(_, s)| s.timestamp).max().unwrap_or(0)
    }

    pub fn is_emptied(&self) -> bool {
        self.0.iter().all(|(_, state)| state.emptied)
    }

    /// Returns the number of items and their size in bytes.
    pub fn size(&self) -> (u64, u64) {
        let counts = self.0.iter().flat_map(|(_, state)| &state.counts);
        let items = counts.filter(|count| count.index == 0);
        let (items, bytes) = items.fold((0, 0), |(i, b), count| (i + count.items, b + count.bytes));
        (items.max(0) as u64, bytes.max(0) as u64)
    }

    /// Whether a consumer has processed all changes that the partitions had in an `earlier` survey.
    pub fn has_consumed(&self, id: u64, earlier: &Survey) -> bool {
        let mut states = earlier.0.iter();
        states.all(|(group, before)| {
            let now = self.0.iter().find(|(other, _)| other == group);
            let consumer = now.and_then(|(_, state)| consumer(state, id).ok());
            consumer.is_some_and(|consumer| consumer.logged_bytes >= before.logged_bytes)
        })
    }

    /// Returns the time up to which an archive has all changes of the table.
    pub fn resolved(&self, archive: u64) -> Result<u64> {
        let mut resolved = u64::MAX;
        for (_, state) in &self.0 {
            resolved = resolved.min(consumer(state, archive)?.resolved);
        }
        Ok(resolved)
    }

    /// Returns the offsets up to which an archive has the partitions' logs.
    pub fn offsets(&self, archive: u64) -> Result<Vec<PartitionOffset>> {
        let offsets = self.0.iter().map(|(group, state)| {
            let consumer = consumer(state, archive)?;
            Ok(PartitionOffset {
                group: *group,
                start: key_of(&state.start),
                end: key_of(&state.end),
                offset: consumer.logged_bytes,
                digest: consumer.digest,
            })
        });
        offsets.collect()
    }
}

async fn state_of(
    host: &dyn Host,
    group: u64,
    request: Option<ArchiveRequest>,
) -> Result<(u64, ChangeLogState)> {
    let operation = match request {
        Some(request) => Operation::Archive(ArchiveRequest { group, ..request }),
        None => Operation::Rows(Rows::change_log_state(group)),
    };
    Ok((group, ask(host, operation).await?.1))
}
