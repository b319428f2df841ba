//! The reasons why a node rejects a peer's stream. Each has a fixed code for programs and metrics,
//! and a message for people.
//!
//! On the wire, a rejection is a `FAILED_PRECONDITION` status with that message, and with the code
//! in the metadata entry `ringkv-rejection`. A code that this build does not know is read as
//! [`Reason::Other`].

use kv_core::ids::NodeId;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const METADATA_KEY: &str = "ringkv-rejection";

/// Why a stream was rejected, with the details that an administrator needs to fix the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error(
        "this node belongs to cluster {local_cluster}, not to {peer_cluster}: check the peer's certificate and seed addresses"
    )]
    OtherCluster {
        local_cluster: String,
        peer_cluster: String,
    },
    #[error("this is node {}, not node {}: the address used for node {} is wrong; check its DNS name and the seed addresses", here.0, intended.0, intended.0)]
    WrongNode { intended: NodeId, here: NodeId },
    #[error("the certificate is not valid for node {}: it names {certificate}", claimed.0)]
    ForeignIdentity {
        claimed: NodeId,
        certificate: String,
    },
    #[error("node {} was removed from the cluster; its id is never used again: start it with an empty disk under a new id", node.0)]
    Removed { node: NodeId },
    #[error("another process serves as node {} at {address}, so the sender is a copy of that node: stop the copy", node.0)]
    Copy { node: NodeId, address: String },
    #[error("node {} does not respond at {address}, so the sender may be a copy of it: check that name and the network", node.0)]
    Unreachable { node: NodeId, address: String },
    #[error("incarnation {presented} of node {} is older than {known}, the latest known: its disk was rolled back or cloned; replace the node", node.0)]
    LowerIncarnation {
        node: NodeId,
        presented: u64,
        known: u64,
    },
    #[error(
        "this node cannot read wire version {presented}, only versions up to {readable}: upgrade this node first"
    )]
    NewerWireVersion { presented: u32, readable: u32 },
    #[error(
        "the cluster version is {written}, but the build of node {} can write version {presented} at most: upgrade that node", node.0
    )]
    OldBuild {
        node: NodeId,
        presented: u32,
        written: u32,
    },
    #[error("the stream does not follow the protocol: {0}")]
    Malformed(&'static str),
}

/// The code of a rejection, without details. It is also a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    OtherCluster,
    WrongNode,
    ForeignIdentity,
    Removed,
    Copy,
    Unreachable,
    LowerIncarnation,
    NewerWireVersion,
    OldBuild,
    Malformed,
    /// A code from a newer build.
    Other,
}

impl Reason {
    pub const ALL: [Reason; 11] = [
        Reason::OtherCluster,
        Reason::WrongNode,
        Reason::ForeignIdentity,
        Reason::Removed,
        Reason::Copy,
        Reason::Unreachable,
        Reason::LowerIncarnation,
        Reason::NewerWireVersion,
        Reason::OldBuild,
        Reason::Malformed,
        Reason::Other,
    ];

    /// Returns the code as it appears in the gRPC metadata. Codes never change once released.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::OtherCluster => "other-cluster",
            Reason::WrongNode => "wrong-node",
            Reason::ForeignIdentity => "foreign-identity",
            Reason::Removed => "removed",
            Reason::Copy => "copy",
            Reason::Unreachable => "unreachable",
            Reason::LowerIncarnation => "lower-incarnation",
            Reason::NewerWireVersion => "newer-wire-version",
            Reason::OldBuild => "old-build",
            Reason::Malformed => "malformed",
            Reason::Other => "other",
        }
    }

    /// Extracts the code from a status. Returns `None` if the status is not a rejection.
    pub fn of(status: &Status) -> Option<Reason> {
        if status.code() != Code::FailedPrecondition {
            return None;
        }
        let text = status.metadata().get(METADATA_KEY)?.to_str().ok()?;
        Some(
            Reason::ALL
                .into_iter()
                .find(|reason| reason.as_str() == text)
                .unwrap_or(Reason::Other),
        )
    }
}

impl Rejection {
    pub fn reason(&self) -> Reason {
        match self {
            Rejection::OtherCluster { .. } => Reason::OtherCluster,
            Rejection::WrongNode { .. } => Reason::WrongNode,
            Rejection::ForeignIdentity { .. } => Reason::ForeignIdentity,
            Rejection::Removed { .. } => Reason::Removed,
            Rejection::Copy { .. } => Reason::Copy,
            Rejection::Unreachable { .. } => Reason::Unreachable,
            Rejection::LowerIncarnation { .. } => Reason::LowerIncarnation,
            Rejection::NewerWireVersion { .. } => Reason::NewerWireVersion,
            Rejection::OldBuild { .. } => Reason::OldBuild,
            Rejection::Malformed(_) => Reason::Malformed,
        }
    }
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Status {
        let mut status = Status::failed_precondition(rejection.to_string());
        status.metadata_mut().insert(
            METADATA_KEY,
            MetadataValue::from_static(rejection.reason().as_str()),
        );
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_round_trips_through_a_status() {
        let rejection = Rejection::Removed { node: NodeId(7) };
        let status = Status::from(rejection.clone());
        assert_eq!(Reason::of(&status), Some(rejection.reason()));
        assert!(
            status.message().contains("node 7 was removed"),
            "{}",
            status.message()
        );
    }

    #[test]
    fn names_are_distinct_and_unknown_ones_are_other() {
        let mut names: Vec<_> = Reason::ALL.iter().map(|reason| reason.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Reason::ALL.len());

        let mut status = Status::failed_precondition("from the future");
        assert_eq!(Reason::of(&status), None);
        status
            .metadata_mut()
            .insert(METADATA_KEY, MetadataValue::from_static("too-purple"));
        assert_eq!(Reason::of(&status), Some(Reason::Other));
    }
}
