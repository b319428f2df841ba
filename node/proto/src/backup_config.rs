//! The backup configuration of a node, which the operator writes as a JSON file.
//!
//! `node.json` names the file in `backupConfig`. The file is separate because it changes while the
//! node runs: it appears when a cluster gets a backup location, and changes when credentials are
//! rotated. It holds secrets, so an error message must not quote it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::admin::{Credentials, Location};

/// The contents of the file. Unknown fields are ignored, because a newer operator may write them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupConfig {
    /// An opaque value that changes with the other fields. The node reports it once it has loaded
    /// the file.
    #[serde(default)]
    pub revision: String,
    /// Where backups and archived changes are stored.
    pub location: Location,
    /// How often changes are archived, in milliseconds.
    pub interval_ms: u64,
    /// How often backups and recovery windows are read again, in milliseconds. 0 means 7 days.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub verify_interval_ms: u64,
    /// The share of a node's volume that changes may fill while they cannot be archived, in
    /// percent. Beyond it, they are dropped, which leaves a gap in the recovery window.
    pub max_backlog_percent: u32,
    /// The `s3://bucket` or `s3://bucket/prefix` URLs that exports and imports may use. They are
    /// reached with the endpoint, region, credentials and CAs of `location`.
    #[serde(default)]
    pub transfer_urls: Vec<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{Origin, StartRestoreRequest};

    #[test]
    fn debug_output_omits_credentials() {
        let location = Location {
            credentials: Some(Credentials {
                access_key_id: "hidden-id".into(),
                secret_access_key: "hidden-key".into(),
                session_token: "hidden-token".into(),
            }),
            ..Location::default()
        };
        let request = StartRestoreRequest {
            from: Some(Origin {
                location: Some(location),
                cluster_id: "visible".into(),
            }),
            ..StartRestoreRequest::default()
        };
        let text = format!("{request:?}");
        assert!(text.contains("visible"), "{text}");
        assert!(!text.contains("hidden"), "{text}");
    }
}
