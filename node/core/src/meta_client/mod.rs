//! The metadata client of a reactor.
//!
//! - [`requests`] sends changes to the metadata leader, and registers this start of the node.
//! - `watch` downloads the metadata if the node has no up-to-date replica of it.

pub mod requests;
mod watch;

use std::collections::BTreeMap;

use self::requests::PendingMetaRequest;
use self::watch::Watch;
use crate::ids::{NodeId, RequestId};

/// A reactor's connection to the metadata group.
#[derive(Debug, Default)]
pub struct MetadataClient {
    /// The node that is presumed to lead the metadata.
    pub leader_hint: Option<NodeId>,
    /// The changes that this reactor has requested.
    pending: BTreeMap<RequestId, PendingMetaRequest>,
    /// Whether one of them registers this start of the node.
    registering: bool,
    watch: Watch,
}
