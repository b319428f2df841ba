//! Runs the stages in order.

use jiff::Timestamp;
use kv_crd::{KvCluster, KvClusterStatus};
use kv_proto::admin::Move;

use super::apply::{self, Applied, DryRun};
use super::observe::{self, Observed};
use super::plan::{self, Planned};
use super::{build, status};
use crate::admin_client::{DataPlane, ObserveNodes};
use crate::model::Cluster;
use crate::model::event::Journal;
use crate::model::operations::OperationRequests;
use crate::mutants::{Mutant, active};
use crate::plan::{Activity, Hibernation};
use crate::platform::{Observe, Platform};

/// The input of a reconcile or a dry run.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The validated spec. Requiring it ensures that nothing runs for an invalid one.
    pub cluster: &'a Cluster,
    /// The object. Only its generation and its previous status are used.
    pub object: &'a KvCluster,
    /// The administrator's operation requests.
    pub operations: &'a OperationRequests,
    /// A newer spec that was rejected, on the local platform.
    pub rejected_spec: Option<&'a status::RejectedSpec>,
    /// The wall-clock time.
    pub now: Timestamp,
}

/// The result of a reconcile.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The new status, which the caller stores.
    pub status: KvClusterStatus,
    /// The replica moves in progress, for display in a terminal.
    pub moves: Vec<Move>,
    /// Whether a step was taken or is waiting to be taken.
    pub is_busy: bool,
    /// Whether progress depends on a change that no watch may report: a step failed, or an
    /// administrator must intervene.
    pub is_stuck: bool,
    /// Whether the `PodDisruptionBudget` is expected to change soon.
    pub is_budget_tight: bool,
    /// Whether every volume grows automatically when its disk fills.
    pub volumes_grow: bool,
    /// The state before the steps were applied.
    pub observed: Observed,
}

/// Reconciles a cluster once. The future may be dropped at any point. The actions are recorded in
/// `journal`, even if the reconcile then fails.
///
/// # Errors
/// The platform could not be observed, or a resource step failed. The failures of other steps are
/// reported in the status.
pub async fn run<P: Platform, D: DataPlane>(
    platform: &mut P,
    dataplane: &mut D,
    request: &Request<'_>,
    journal: &mut Journal,
) -> Result<Outcome, P::Error> {
    let observed = observe::observe(platform, dataplane).await?;
    let plan = request.plan(&observed);
    let is_paused = request.cluster.is_paused && !active(Mutant::IgnoresPause);
    let built = if is_paused {
        build::while_paused(&plan)
    } else {
        build::build(request.cluster, &observed, &plan)
    };
    let applied = apply::apply(platform, dataplane, built, journal).await?;
    let status = request.status(&observed, &plan, &applied);

    let (nodes, resources) = (plan.nodes(), plan.resources());
    let progress = observed.view().progress.as_ref();
    Ok(Outcome {
        status,
        moves: progress
            .map(|progress| progress.moves.clone())
            .unwrap_or_default(),
        is_busy: !is_paused && is_busy(nodes),
        is_stuck: !applied.failures().is_empty()
            || applied.rejected_write().is_some()
            || nodes.blocked.is_some()
            || matches!(nodes.hibernation, Some(Hibernation::Stopping(_)))
            || nodes.ca_rejected.is_some()
            || !resources.volumes_at_limit.is_empty(),
        is_budget_tight: resources.budget.is_some_and(|budget| budget.is_tight),
        // The rejected write may be the growth of a volume.
        volumes_grow: resources.volumes_can_grow
            && !is_paused
            && applied.rejected_write().is_none(),
        observed,
    })
}

/// Computes the current status without changing anything.
///
/// # Errors
/// The platform could not be observed.
pub async fn dry_run<P: Observe, D: ObserveNodes>(
    platform: &mut P,
    dataplane: &mut D,
    request: &Request<'_>,
    dry_run: DryRun,
) -> Result<KvClusterStatus, P::Error> {
    let observed = observe::observe(platform, dataplane).await?;
    let plan = request.plan(&observed);
    Ok(request.status(&observed, &plan, &Applied::nothing(dry_run)))
}

impl Request<'_> {
    fn plan(&self, observed: &Observed) -> Planned {
        let previous = self.object.status.as_ref();
        plan::plan(self.cluster, observed, self.operations, previous, self.now)
    }

    fn status(&self, observed: &Observed, plan: &Planned, applied: &Applied) -> KvClusterStatus {
        status::status(&status::Inputs {
            cluster: self.cluster,
            object: self.object,
            observed,
            plan,
            applied,
            rejected_spec: self.rejected_spec,
            now: self.now,
        })
    }
}

/// Waiting for a maintenance window or an upgrade soak counts as idle, so the slow requeue interval
/// applies.
fn is_busy(plan: &crate::plan::Plan) -> bool {
    let is_at_work = |activity| !matches!(activity, Activity::OutsideWindow | Activity::Upgrading);
    !plan.steps.is_empty() || plan.activity.is_some_and(is_at_work)
}
