//! `repair`: starts the anti-entropy of a leaderless table at once.

use kv_proto::admin::RepairTableRequest;

use super::{Error, ObservedCluster};

/// Requests a repair, and returns the message to print.
///
/// # Errors
/// Fails if no node responds, or the table does not exist or is not leaderless.
pub async fn repair(
    cluster: &mut ObservedCluster,
    request: RepairTableRequest,
) -> Result<String, Error> {
    let addresses = cluster.addresses()?;
    let table = request.table.clone();
    let requested = cluster.clients.repair_table(&addresses, request).await;
    requested.map_err(|error| Error::request(&format!("repair table {table}"), &error))?;
    Ok(format!(
        "the replicas of table {table} are being compared; \
         ringkv_quorum_repaired_rows_total counts the items that differed"
    ))
}
