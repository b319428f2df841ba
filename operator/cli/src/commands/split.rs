//! `split`: splits a partition manually.

use std::cmp::Reverse;

use kv_operator_core::admin_client;
use kv_proto::admin::{GetTopRequest, SplitRequest, TopKind, TopPartition};

use super::{Error, ObservedCluster};

/// The number of partitions whose sizes are requested. A node returns at most this many, busiest
/// first.
const PARTITIONS_MAX: u32 = 1_000;

/// The partition to split, and the split key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitTarget {
    /// The table's name.
    pub table: String,
    /// The ID of the account that owns the table.
    pub account: String,
    /// The partition's ID. Defaults to the partition that contains `at`, or else the largest.
    pub partition: Option<u64>,
    /// The first key of the right-hand partition, in DynamoDB JSON. By default, the key is chosen
    /// from a sample of the load.
    pub at: Option<String>,
}

/// Requests a split, and returns the message to print.
///
/// # Errors
/// Fails if no node responds or the cluster rejects the split.
pub async fn split(cluster: &mut ObservedCluster, target: SplitTarget) -> Result<String, Error> {
    let mut addresses = cluster.addresses()?;
    let SplitTarget {
        table,
        account,
        mut partition,
        at,
    } = target;
    let action = format!("split table {table}");
    let failed = |error: admin_client::Error| Error::request(&action, &error);
    if at.is_none() {
        let request = GetTopRequest {
            kind: TopKind::Partitions.into(),
            limit: PARTITIONS_MAX,
            table: table.clone(),
            account: account.clone(),
        };
        let top = cluster
            .clients
            .top(&addresses, request)
            .await
            .map_err(failed)?;
        // Only a node with a replica of the partition can sample it, so try its leader first.
        if let Some(found) = select_partition(&top.partitions, partition) {
            partition = Some(found.group);
            if let Some(leader) = cluster.address(found.leader) {
                addresses.retain(|address| *address != leader);
                addresses.insert(0, leader);
            }
        }
    }
    let request = SplitRequest {
        account,
        table: table.clone(),
        group: partition.unwrap_or(0),
        key_json: at.unwrap_or_default(),
    };
    let reply = cluster
        .clients
        .split(&addresses, request)
        .await
        .map_err(failed)?;
    Ok(format!(
        "partition {} of table {table} is splitting; the right-hand side becomes partition {}",
        reply.group, reply.child
    ))
}

/// Returns the partition with this ID, or the largest one if `id` is `None`.
fn select_partition(partitions: &[TopPartition], id: Option<u64>) -> Option<&TopPartition> {
    match id {
        Some(id) => partitions.iter().find(|row| row.group == id),
        None => partitions
            .iter()
            .max_by_key(|row| (row.bytes, Reverse(row.group))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_given_or_the_largest_partition() {
        let row = |(group, bytes)| TopPartition {
            group,
            bytes,
            ..TopPartition::default()
        };
        let partitions = [(5, 10), (9, 30), (7, 30)].map(row);
        let id = |named| select_partition(&partitions, named).map(|row| row.group);
        assert_eq!(
            [id(None), id(Some(5)), id(Some(6))],
            [Some(7), Some(5), None]
        );
        assert_eq!(select_partition(&[], None), None);
    }
}
