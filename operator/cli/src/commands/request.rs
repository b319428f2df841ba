//! Dispatches the commands that need only the `KvCluster` and a node that responds. They work in
//! the same way wherever the cluster runs.

use kv_crd::KvCluster;
use kv_proto::admin::{ListConflictsRequest, RepairTableRequest, StartScrubRequest};

use super::cost::{self, CostRequest};
use super::show::Format;
use super::split::{self, SplitTarget};
use super::{Error, ObservedCluster, cache, conflicts, regions, repair, salvage, verify};

/// A parsed command that the nodes carry out.
#[derive(Debug, PartialEq)]
pub enum NodeRequest {
    /// A `cache` command.
    Cache(cache::Request),
    /// `conflicts`.
    Conflicts(ListConflictsRequest, Format),
    /// `cost`.
    Cost(CostRequest),
    /// `discard-lost`, with the cluster ID that confirms it.
    DiscardLost(String),
    /// `regions`.
    Regions(Format),
    /// `regions remove`.
    RemoveRegion {
        /// The name of the region.
        region: String,
        /// Whether to remove the region without waiting for it.
        force: bool,
    },
    /// `repair`.
    Repair(RepairTableRequest),
    /// `split`.
    Split(SplitTarget),
    /// `verify`.
    Verify(StartScrubRequest),
}

impl NodeRequest {
    /// Runs the command, and returns the text to print.
    ///
    /// # Errors
    /// Fails if no node responds, or the command is rejected or fails.
    pub async fn run(
        self,
        cluster: &mut ObservedCluster,
        object: &KvCluster,
    ) -> Result<String, Error> {
        Ok(match self {
            Self::Cache(request) => cache::run(cluster, request).await?,
            Self::Conflicts(request, format) => {
                conflicts::conflicts(cluster, request, format).await?
            }
            Self::Cost(request) => cost::cost(cluster, request).await?,
            Self::DiscardLost(id) => salvage::discard_lost(cluster, id).await? + "\n",
            Self::Regions(format) => regions::list(cluster, object, format).await?,
            Self::RemoveRegion { region, force } => {
                regions::remove(cluster, object, region, force).await?
            }
            Self::Repair(request) => repair::repair(cluster, request).await? + "\n",
            Self::Split(target) => split::split(cluster, target).await? + "\n",
            Self::Verify(request) => verify::verify(cluster, request).await? + "\n",
        })
    }
}
