//! The gateway: accepts requests on any node and forwards them to the leaders of their partitions.
//!
//! - `routing` routes and retries requests.
//! - `route_cache` and `partition_clocks` hold what responses reveal about routes and clocks.
//! - `zones` keeps eventually consistent reads in the gateway's zone.
//! - `replay` detects duplicated frames on the receiving node.

mod partition_clocks;
mod replay;
mod route_cache;
mod routing;
mod zones;

pub use self::replay::ReplayFilter;
pub use self::routing::{
    ATTEMPT_TIMEOUT_US, BELOW_FLOOR, CHECK_US, GATEWAY_STEP_US, Gateway, GatewayAction, Request,
    Requester,
};
pub use self::zones::{healthy_voters, is_same_zone};
