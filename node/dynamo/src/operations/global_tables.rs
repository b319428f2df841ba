//! The global table parameters of `UpdateTable`, which add and remove replicas. The checks that
//! DynamoDB shares were recorded from it in October 2026 (ack-api-quirks, DDB-TABLE-223, -224,
//! -257, -258, -265, -307, -457).

use std::sync::Arc;

use kv_api::global_tables::RegionNames;
use kv_api::regions::ReplicaChange;
use kv_api::tables::{Table, TableStatus};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::update_table::Request;
use super::{OperationContext, table_error};
use crate::error::Error;
use crate::input::Text;
use crate::policy::Part;
use crate::{describe, output};

/// DynamoDB's regions. The first twelve are in the order of its error message, whose recording is
/// truncated there. The rest are sorted by name.
pub const REGIONS: [&str; 36] = [
    "ap-south-2",
    "ap-south-1",
    "eu-south-1",
    "eu-south-2",
    "me-central-1",
    "il-central-1",
    "ca-central-1",
    "ap-east-2",
    "mx-central-1",
    "eu-central-1",
    "eu-central-2",
    "us-west-1",
    "af-south-1",
    "ap-east-1",
    "ap-northeast-1",
    "ap-northeast-2",
    "ap-northeast-3",
    "ap-southeast-1",
    "ap-southeast-2",
    "ap-southeast-3",
    "ap-southeast-4",
    "ap-southeast-5",
    "ap-southeast-6",
    "ap-southeast-7",
    "ca-west-1",
    "eu-north-1",
    "eu-west-1",
    "eu-west-2",
    "eu-west-3",
    "me-south-1",
    "me-west-1",
    "sa-east-1",
    "sa-west-1",
    "us-east-1",
    "us-east-2",
    "us-west-2",
];
const STRONG: &str = "STRONG";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Update<'a> {
    #[serde(borrow)]
    create: Option<Replica<'a>>,
    #[serde(borrow)]
    update: Option<Replica<'a>>,
    #[serde(borrow)]
    delete: Option<Replica<'a>>,
    #[serde(borrow)]
    disassociate: Option<Replica<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Witness<'a> {
    #[serde(borrow)]
    create: Option<Replica<'a>>,
    #[serde(borrow)]
    delete: Option<Replica<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Replica<'a> {
    #[serde(borrow)]
    region_name: Option<Text<'a>>,
    #[serde(rename = "KMSMasterKeyId")]
    key: Option<IgnoredAny>,
    table_class_override: Option<IgnoredAny>,
    provisioned_throughput_override: Option<IgnoredAny>,
    on_demand_throughput_override: Option<IgnoredAny>,
    global_secondary_indexes: Option<Vec<Index>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    provisioned_throughput_override: Option<IgnoredAny>,
    on_demand_throughput_override: Option<IgnoredAny>,
}

impl Replica<'_> {
    /// Returns whether any setting besides the region is specified.
    fn has_settings(&self) -> bool {
        let mut indexes = self.global_secondary_indexes.iter().flatten();
        self.key.is_some()
            || self.table_class_override.is_some()
            || self.provisioned_throughput_override.is_some()
            || self.on_demand_throughput_override.is_some()
            || indexes.any(|index| {
                index.provisioned_throughput_override.is_some()
                    || index.on_demand_throughput_override.is_some()
            })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    Update,
    Delete,
    Disassociate,
}

/// A valid request to change the replicas of a table.
pub struct ReplicaUpdate {
    table: Arc<Table>,
    change: ReplicaChange,
}

impl ReplicaUpdate {
    /// Starts the change, and writes the response of `UpdateTable`.
    pub async fn run(self, context: &OperationContext<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
        let ReplicaUpdate { table, change } = self;
        let (global, owner) = (
            context.catalog().global_tables(),
            context.caller_as_owner(&table),
        );
        let changed = global.change_replicas(&owner, &table.name, change, context.deadline);
        let changed = changed
            .await
            .map_err(|error| table_error(error, &table.name))?;
        let shown = Table {
            status: TableStatus::Updating,
            ..Table::clone(&changed)
        };
        output::object(out, |o| {
            o.object("TableDescription", |o| {
                describe::table(o, &shown, &context.view())
            });
        });
        Ok(())
    }
}

/// Validates the replica parameters, and returns the change that they request. `others` is whether
/// the request makes any other change.
///
/// # Errors
/// Fails if the request is invalid or the table does not exist.
pub async fn check(
    context: &OperationContext<'_>,
    request: &Request<'_>,
    others: bool,
) -> Result<Option<ReplicaUpdate>, Error> {
    let mode = request.global_table_settings_replication_mode.as_deref();
    if mode == Some("ENABLED_WITH_OVERRIDES") {
        return Err(Error::validation(
            "Value 'ENABLED_WITH_OVERRIDES' at 'GlobalTableSettingsReplicationMode' failed to satisfy constraint: Only ENABLED and \
             DISABLED settings replication are supported for a Regional Table.",
        ));
    }
    if request.replica_updates.is_none() {
        return Ok(None);
    }
    let actions = request.check(others)?;
    context.catch_up().await?;
    let mut regions = context.catalog().global_tables().regions();
    if regions.own.is_empty() {
        regions.own = context.region.to_owned();
    }
    check_regions(&actions, &regions)?;
    let table = context.table(&request.table_name).await?;
    check_members(&actions, &table, &regions.own)?;
    let change = match actions[..] {
        _ if request.has_replica_settings() => {
            return Err(Error::validation(
                "Replica settings are not supported in ReplicaUpdates. Create the replica without them, and then call \
                 UpdateTable in the replica's region.",
            ));
        }
        [(Action::Create, region)] if !regions.peers.iter().any(|peer| peer == region) => {
            return Err(not_a_peer(region, &regions));
        }
        [(Action::Create, region)] => ReplicaChange::Create(region.to_owned()),
        [(Action::Delete, region)] => ReplicaChange::Delete(region.to_owned()),
        [(Action::Disassociate, region)] => ReplicaChange::Disassociate(region.to_owned()),
        _ => {
            return Err(Error::validation(
                "ReplicaUpdates must contain exactly one action.",
            ));
        }
    };
    let action = match change {
        ReplicaChange::Create(_) => "CreateTableReplica",
        _ => "DeleteTableReplica",
    };
    context.authorize(&table, Part::Table, action)?;
    Ok(Some(ReplicaUpdate { table, change }))
}

impl Request<'_> {
    /// Runs the checks that need no metadata. Returns the actions with their regions.
    fn check(&self, others: bool) -> Result<Vec<(Action, &str)>, Error> {
        let consistency = self.multi_region_consistency.as_deref();
        let witnesses = self.witnesses();
        if others {
            return Err(Error::invalid(
                if consistency.is_some() || !witnesses.is_empty() {
                    "Requests that modify replicas or witnesses must not also modify other fields"
                } else {
                    "Replica modification must be the only operation in the request"
                },
            ));
        }
        let actions = self.actions()?;
        if consistency == Some(STRONG) {
            return Err(Error::validation(
                "MultiRegionConsistency STRONG is not supported. Use EVENTUAL, with which the last writer wins.",
            ));
        }
        check_together(&actions, consistency)?;
        if !witnesses.is_empty() {
            return Err(Error::validation(
                "MultiRegionConsistency must be set as STRONG when GlobalTableWitnessUpdates parameter is present.",
            ));
        }
        Ok(actions)
    }

    /// Returns the distinct replica actions with their regions.
    fn actions(&self) -> Result<Vec<(Action, &str)>, Error> {
        let mut actions = Vec::new();
        for update in self.replica_updates.iter().flatten() {
            let requested = [
                (Action::Create, &update.create),
                (Action::Update, &update.update),
                (Action::Delete, &update.delete),
                (Action::Disassociate, &update.disassociate),
            ];
            let requested = requested
                .into_iter()
                .filter_map(|(action, replica)| Some((action, replica.as_ref()?)));
            let mut has_action = false;
            for (action, replica) in requested {
                let region = replica.region_name.as_deref();
                let region = region.ok_or_else(|| {
                    Error::validation("One or more parameter values were invalid")
                })?;
                has_action |= action != Action::Update || replica.has_settings();
                if !actions.contains(&(action, region)) {
                    actions.push((action, region));
                }
            }
            if !has_action {
                return Err(Error::validation(
                    "There are no actions specified in the Replica Update Action of the request.",
                ));
            }
        }
        Ok(actions)
    }

    /// Returns whether a replica that is created or updated has settings of its own.
    fn has_replica_settings(&self) -> bool {
        let updates = self.replica_updates.iter().flatten();
        let mut replicas = updates.flat_map(|update| update.create.iter().chain(&update.update));
        replicas.any(Replica::has_settings)
    }

    /// Returns the regions of the witnesses, ignoring those without a region name.
    fn witnesses(&self) -> Vec<&str> {
        let updates = self.global_table_witness_updates.iter().flatten();
        let witnesses = updates.flat_map(|update| update.create.iter().chain(&update.delete));
        let regions = witnesses.filter_map(|witness| witness.region_name.as_deref());
        regions.filter(|region| !region.is_empty()).collect()
    }
}

/// Checks that only one replica is created or deleted.
fn check_together(actions: &[(Action, &str)], consistency: Option<&str>) -> Result<(), Error> {
    let first = actions.first().map(|(action, _)| *action);
    let is_one = matches!(first, Some(Action::Create | Action::Delete));
    let message = match () {
        () if actions.iter().any(|(action, _)| Some(*action) != first) => {
            "Update table operation with more than one type of replica actions not allowed."
        }
        () if consistency.is_some() && first != Some(Action::Create) => {
            "Only Replica Create actions are supported when MultiRegionConsistency parameter is provided."
        }
        // DynamoDB's message has no full stop.
        () if is_one && actions.len() > 1 => {
            "Update table operation with more than one create or delete replica actions not allowed"
        }
        () => return Ok(()),
    };
    Err(Error::validation(message))
}

/// Checks that the replicas to change or remove exist.
fn check_members(actions: &[(Action, &str)], table: &Table, local: &str) -> Result<(), Error> {
    let is_member = |region: &str| {
        let mut replicas = table.replicas.iter();
        replicas.any(|replica| replica.region == region || local == region)
    };
    let unknown: Vec<&str> = actions
        .iter()
        .filter(|(action, region)| *action != Action::Create && !is_member(region))
        .map(|(_, region)| *region)
        .collect();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(Error::validation(format!(
            "Update global table operation failed because one or more replicas were not part of the global table. Please retry the \
             request without these replicas: [{}].",
            unknown.join(", ")
        )))
    }
}

fn not_a_peer(region: &str, regions: &RegionNames) -> Error {
    Error::validation(format!(
        "Region {region} is not a peer of this cluster. Its peers are: [{}]. Add the region to spec.regions.peers of the KvCluster.",
        regions.peers.join(", ")
    ))
}

/// Checks that the replicas are in existing regions other than the local one.
fn check_regions(actions: &[(Action, &str)], regions: &RegionNames) -> Result<(), Error> {
    let local_region = regions.own.as_str();
    let exists = |region: &str| {
        region == local_region
            || REGIONS.contains(&region)
            || regions.peers.iter().any(|peer| peer == region)
    };
    if let Some((_, region)) = actions.iter().find(|(_, region)| !exists(region)) {
        if !regions.peers.is_empty() {
            return Err(not_a_peer(region, regions));
        }
        return Err(Error::validation(format!(
            "Region {region} is not supported. The latest version of global tables are only supported in the following regions: [{}]",
            REGIONS.join(", ")
        )));
    }
    let is_own = |(action, region): &(Action, &str)| {
        matches!(action, Action::Create | Action::Delete) && *region == local_region
    };
    if actions.iter().any(is_own) {
        Err(Error::validation(
            "Cannot add or delete the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or UpdateTable as required.",
        ))
    } else {
        Ok(())
    }
}
