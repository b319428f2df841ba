//! The state of a pipeline, as `kv-pipeline status` prints it and workers serve it at `/status`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The lag above which a pipeline is behind. It leaves time to catch up before changes expire.
pub const LAG_HOURS_MAX: u64 = 6;

/// What a pipeline is doing. The states are ordered by how urgently they need attention.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Records are being processed.
    Running,
    /// The items of the table are being delivered. Its changes follow afterwards.
    SnapshotRunning,
    /// No worker has started to read yet.
    #[default]
    Starting,
    /// At its current rate, the snapshot ends after the first changes have expired.
    SnapshotTooSlow,
    /// The pipeline continues, but all recent records have become dead letters.
    RecordsFailing,
    /// The sink does not accept records, and the workers are retrying.
    SinkUnavailable,
    /// The source table or its stream does not exist.
    SourceUnavailable,
    /// Requests to a remote service fail, and the workers are retrying.
    RemoteUnavailable,
    /// Requests to the cluster fail, and the workers are retrying.
    ClusterUnavailable,
    /// An administrator has paused the pipeline.
    Paused,
    /// The stream was disabled, and all of its records are processed.
    SourceEnded,
    /// A copy has ended with a cut-over, and its target has all changes.
    CutOver,
    /// The pipeline does not match its existing tables or the stream's view type.
    Misconfigured,
    /// Unread changes have expired, and the pipeline waits for a reset.
    DataLost,
}

impl State {
    /// All states.
    pub const ALL: [State; 14] = [
        State::Running,
        State::SnapshotRunning,
        State::Starting,
        State::SnapshotTooSlow,
        State::RecordsFailing,
        State::SinkUnavailable,
        State::SourceUnavailable,
        State::RemoteUnavailable,
        State::ClusterUnavailable,
        State::Paused,
        State::SourceEnded,
        State::CutOver,
        State::Misconfigured,
        State::DataLost,
    ];

    /// Returns the name, as in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            State::Running => "Running",
            State::SnapshotRunning => "SnapshotRunning",
            State::Starting => "Starting",
            State::SnapshotTooSlow => "SnapshotTooSlow",
            State::RecordsFailing => "RecordsFailing",
            State::SinkUnavailable => "SinkUnavailable",
            State::SourceUnavailable => "SourceUnavailable",
            State::RemoteUnavailable => "RemoteUnavailable",
            State::ClusterUnavailable => "ClusterUnavailable",
            State::Paused => "Paused",
            State::SourceEnded => "SourceEnded",
            State::CutOver => "CutOver",
            State::Misconfigured => "Misconfigured",
            State::DataLost => "DataLost",
        }
    }
}

/// The state of a whole pipeline. Every worker can report it.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub state: State,
    /// The cause of the state and the next step. Empty while the pipeline is running.
    pub message: String,
    /// The age of the oldest change that may be unprocessed.
    pub lag_seconds: u64,
    /// The number of live workers.
    pub workers: u32,
    /// The number of shards that can be read now, in all tiers.
    pub shards: u32,
    /// The progress of the snapshot, until it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Snapshot>,
    /// Whether a cut-over has exchanged the source and the target of a copy.
    #[serde(default)]
    pub reversed: bool,
}

/// The progress of a snapshot.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// Number of items that the snapshot has processed.
    pub items: i64,
    /// Estimated number of items in the table. Omitted while it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_items: Option<i64>,
    /// Estimated time until the snapshot is complete, in seconds. Omitted while it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<i64>,
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.items)?;
        if let Some(total) = self.estimated_items {
            write!(f, " of about {total}")?;
        }
        write!(f, " items")?;
        match self.remaining_seconds {
            Some(seconds @ ..120) => write!(f, ", {seconds}s left"),
            Some(seconds @ ..7200) => write!(f, ", {}m left", seconds / 60),
            Some(seconds) => write!(f, ", {}h left", seconds / 3600),
            None => Ok(()),
        }
    }
}

impl Status {
    /// Returns whether the lag exceeds [`LAG_HOURS_MAX`]. An HTTP source then rejects posts.
    pub fn is_behind(&self) -> bool {
        self.lag_seconds > LAG_HOURS_MAX * 3600
    }
}
