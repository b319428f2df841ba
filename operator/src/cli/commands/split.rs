//! `split`: splits a partition by hand.

use std::cmp::Reverse;

use kv_proto::admin::{GetTopRequest, SplitRequest, TopPartition};

use super::{Error, Seen};

/// Of how many partitions of the table the sizes are asked for, the busiest: no node tells more.
const PARTITIONS_MAX: u32 = 1_000;

/// Which partition, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Where {
    /// The table's name.
    pub table: String,
    /// The account that it belongs to.
    pub account: String,
    /// The partition's id; none: the one that holds the key, or the largest.
    pub group: Option<u64>,
    /// The first key of the right part, in DynamoDB's JSON; none: from a sample of the load.
    pub at: Option<String>,
}

/// Asks for a split; answers what comes of it.
///
/// # Errors
/// Nobody answers, or the cluster refuses.
pub async fn split(cluster: &mut Seen, place: Where) -> Result<String, Error> {
    let mut addresses = cluster.addresses()?;
    let Where {
        table,
        account,
        mut group,
        at,
    } = place;
    if at.is_none() {
        let request = GetTopRequest {
            kind: "partitions".to_owned(),
            limit: PARTITIONS_MAX,
            table: table.clone(),
            account: account.clone(),
        };
        let told = cluster.clients.top(&addresses, request).await?;
        // Only a node that has the partition can take a sample of it.
        if let Some(found) = meant(&told.partitions, group) {
            group = Some(found.group);
            if let Some(leader) = cluster.address(found.leader) {
                addresses.retain(|address| *address != leader);
                addresses.insert(0, leader);
            }
        }
    }
    let request = SplitRequest {
        account,
        table: table.clone(),
        group: group.unwrap_or(0),
        key_json: at.unwrap_or_default(),
    };
    let reply = cluster.clients.split(&addresses, request).await?;
    Ok(format!(
        "partition {} of {table} splits; its right part becomes partition {}",
        reply.group, reply.child
    ))
}

/// The partition of this id, or the largest.
fn meant(partitions: &[TopPartition], id: Option<u64>) -> Option<&TopPartition> {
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
    fn the_largest_is_meant_wherever_it_lies_unless_one_is_named() {
        let row = |(group, bytes)| TopPartition {
            group,
            bytes,
            ..TopPartition::default()
        };
        let partitions = [(5, 10), (9, 30), (7, 30)].map(row);
        let id = |named| meant(&partitions, named).map(|row| row.group);
        assert_eq!(
            [id(None), id(Some(5)), id(Some(6))],
            [Some(7), Some(5), None]
        );
        assert_eq!(meant(&[], None), None);
    }
}
