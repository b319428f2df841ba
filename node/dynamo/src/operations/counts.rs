//! Computes the item counts and sizes of a table and its indexes from their partition leaders.
//!
//! DynamoDB's own figures are up to six hours old, so a partition that does not respond promptly is
//! left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_api::counts::Count;
use kv_api::tables::{Table, TableStatus};
use kv_model::index::Place;
use tokio::task::JoinSet;

use super::{OperationContext, streams};

/// The maximum number of partitions that are queried concurrently.
pub(super) const CONCURRENCY_MAX: usize = 32;
/// The total time to wait for the partitions.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the table with its current counts.
pub(super) async fn with_counts(context: &OperationContext<'_>, table: &Arc<Table>) -> Arc<Table> {
    if !matches!(table.status, TableStatus::Active | TableStatus::Updating) {
        return Arc::clone(table);
    }
    let globals = table
        .indexes
        .iter()
        .filter_map(|index| match index.schema.place {
            Place::Global(keyspace) => Some(keyspace),
            Place::Local(_) => None,
        });
    let keyspaces: Vec<u64> = std::iter::once(table.id.0).chain(globals).collect();
    let sums = sums(context, &keyspaces).await;
    let of = |keyspace: u64, index: u32| {
        let count = sums.get(&(keyspace, index)).copied().unwrap_or_default();
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        (positive(count.items), positive(count.bytes))
    };
    let mut counted = Table::clone(table);
    (counted.item_count, counted.size_bytes) = of(table.id.0, 0);
    for index in &mut counted.indexes {
        (index.item_count, index.size_bytes) = match index.schema.place {
            Place::Global(keyspace) => of(keyspace, 0),
            Place::Local(number) => of(table.id.0, u32::from(number)),
        };
    }
    Arc::new(counted)
}

/// Returns the totals per keyspace and index number.
async fn sums(context: &OperationContext<'_>, keyspaces: &[u64]) -> BTreeMap<(u64, u32), Count> {
    let deadline = context.deadline.min(Instant::now() + TIMEOUT);
    let mut left = keyspaces.iter().flat_map(|keyspace| {
        let groups = context.catalog().partitions(*keyspace);
        groups.into_iter().map(|(group, _)| (*keyspace, group))
    });
    let mut sums: BTreeMap<(u64, u32), Count> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        for (keyspace, group) in left.by_ref().take(CONCURRENCY_MAX - tasks.len()) {
            let (database, caller) = (Arc::clone(context.database), context.caller.clone());
            tasks.spawn(async move {
                let log = streams::log_of(&*database, &caller, group, deadline).await;
                (keyspace, log)
            });
        }
        match tasks.join_next().await {
            Some(Ok((keyspace, Ok(log)))) => {
                for count in log.counts {
                    let sum = sums.entry((keyspace, count.index)).or_default();
                    sum.items = sum.items.saturating_add(count.items);
                    sum.bytes = sum.bytes.saturating_add(count.bytes);
                }
            }
            Some(_) => {}
            None => return sums,
        }
    }
}
