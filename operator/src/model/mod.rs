//! The values that the planner, the reconcile stages and the platforms share.

pub mod resources;
pub mod volume;
pub mod workload;
