//! Cluster versions, which determine the formats that a node may write. See "Cluster versions" in
//! `docs/architecture/metadata.md`.
//!
//! ```text
//!   all nodes can write n+1 ─► RaiseVersion in the metadata log
//!     ─► a node learns of it from its replica, its view or the first byte of a frame
//!     ─► Output::Mark, synced to disk
//!     ─► the node writes the formats, commands and frames of n+1
//! ```
//! Invariant: a disk is marked with a version before any data of that version is written to it. An
//! older build therefore finds the mark at startup and leaves the disk untouched. A node also
//! writes the mark before it processes a frame of a newer version, because a follower may receive
//! entries from an upgraded leader before its own metadata shows the new version.
//!
//! Until the first release, version 1 is whatever the source tree defines, and a cluster must not
//! mix builds. After that, each field or command that an older build must not see is a [`Feature`].
//! Code that writes it first calls `may_write` on the [`MetaState`](crate::meta::MetaState) or the
//! [`View`](crate::meta::View). Code that reads it does so at any cluster version.

/// The newest version that this build can read. It writes that version once the cluster has been
/// raised to it.
#[cfg(not(feature = "next"))]
pub const NEWEST: u32 = 1;
#[cfg(feature = "next")]
pub const NEWEST: u32 = 2;

/// The first version. It is assumed for a node that reports no version.
pub const FIRST: u32 = 1;

/// A format change that must not be written before the cluster reaches the version that introduced
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Metadata commands include the node that proposed them.
    #[cfg(feature = "next")]
    ProposedBy,
    /// The cluster record includes the node that proposed the last change.
    #[cfg(feature = "next")]
    ChangedBy,
    /// Reports to the metadata leader include the version that the node writes.
    #[cfg(feature = "next")]
    ReportedVersion,
}

impl Feature {
    /// Returns the version that introduced the feature.
    pub const fn since(self) -> u32 {
        match self {
            #[cfg(feature = "next")]
            Feature::ProposedBy | Feature::ChangedBy | Feature::ReportedVersion => 2,
        }
    }
}

/// Returns the error message for a build that is older than the cluster version.
pub fn build_too_old_message(cluster: u32, build: u32) -> String {
    format!(
        "the cluster version is {cluster}, but this build can write version {build} at most: run a newer build on this node"
    )
}
