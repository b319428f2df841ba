//! The metadata client of a reactor.
//!
//! - [`requests`] sends changes to the metadata leader, and registers this start of the node.
//! - `watch` downloads the metadata if the node has no up-to-date replica of it.

pub mod requests;
mod watch;

use std::collections::{BTreeMap, VecDeque};

use self::requests::PendingMetaRequest;
use self::watch::Watch;
use crate::context::io::MetaError;
use crate::ids::{NodeId, RequestId};
use crate::meta::MetaState;
use crate::meta::wire::Outcome;

/// A reactor's connection to the metadata group.
#[derive(Debug, Default)]
pub struct MetadataClient {
    /// The node that is presumed to lead the metadata.
    pub leader_hint: Option<NodeId>,
    /// The latest metadata from the local replica or the watch. A watch continues from here, and
    /// not from a stored view, which can belong to a history that a rollback has discarded.
    pub latest: MetaState,
    /// When the local replica or a watched one last knew a leader, in monotonic µs.
    leader_known_at_us: u64,
    /// The changes that this reactor has requested.
    pending: BTreeMap<RequestId, PendingMetaRequest>,
    /// The attempts of the last request that expired, until another one has an outcome. New
    /// requests count on from there. Otherwise, requests with short deadlines would all go to a
    /// presumed leader that is down, and never find the new one.
    expired_tries: u32,
    /// Whether one of the pending changes registers this start of the node.
    registering: bool,
    watch: Watch,
    /// The results of [`Self::request_for_regions`] that the reactor has not passed on yet.
    pub region_outcomes: VecDeque<(u64, Result<Outcome, MetaError>)>,
}
