//! The third stage: runs the pure planners of [`crate::plan`] on the observed state.

use jiff::Timestamp;
use kv_crd::KvClusterStatus;
use uuid::Uuid;

use super::observe::Observed;
use crate::model::event::Event;
use crate::model::operations::OperationRequests;
use crate::model::{Cluster, ResourceStep};
use crate::plan as pure;
use crate::plan::explain;
use crate::plan::resources::ResourcePlan;

/// The plan of one reconcile.
#[derive(Clone, Debug)]
pub struct Planned {
    nodes: pure::Plan,
    resources: ResourcePlan,
    /// The event of each of `nodes.steps`.
    pub(super) events: Vec<Option<Event>>,
    /// The resource steps that precede the node steps, with their events.
    pub(super) before: Vec<(ResourceStep, Option<Event>)>,
    /// The resource step that follows the node steps, with its event.
    pub(super) after: Option<(ResourceStep, Option<Event>)>,
}

impl Planned {
    /// Returns the plan for the nodes, the identity and the certificates.
    #[must_use]
    pub const fn nodes(&self) -> &pure::Plan {
        &self.nodes
    }

    /// Returns the plan for the supporting resources.
    #[must_use]
    pub const fn resources(&self) -> &ResourcePlan {
        &self.resources
    }
}

/// Plans the next steps.
#[must_use]
pub fn plan(
    cluster: &Cluster,
    observed: &Observed,
    operations: &OperationRequests,
    before: Option<&KvClusterStatus>,
    now: Timestamp,
) -> Planned {
    let fresh_id = Uuid::new_v4().to_string();
    let ms = |time: Timestamp| u64::try_from(time.as_millisecond()).unwrap_or(0);
    let upgrade = before.and_then(|status| status.upgrade.as_ref());
    let world = pure::PlanInput {
        cluster,
        inventory: observed.inventory(),
        view: observed.view(),
        operations,
        now_ms: ms(now),
        fresh_id: &fresh_id,
        soaking: upgrade.map(|upgrade| (upgrade.version, ms(upgrade.since.0))),
    };
    let (nodes, resources) = (pure::plan(&world), pure::resources::plan(&world));
    let steps = nodes.steps.iter();
    let events = steps.map(|step| explain::step(&world, &nodes, step));
    let explained = |step: ResourceStep| (step, explain::resource_step(&world, step));
    let budget = resources.budget.map(|budget| ResourceStep::ApplyBudget {
        min_available: budget.min_available,
    });
    Planned {
        events: events.collect(),
        before: resources.steps.iter().copied().map(explained).collect(),
        after: budget.map(explained),
        nodes,
        resources,
    }
}
