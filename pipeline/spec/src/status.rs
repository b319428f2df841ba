//! The state of a pipeline, as `kv-pipeline status` prints it and workers serve it at `/status`.

use serde::{Deserialize, Serialize};

/// What a pipeline is doing. The states are ordered by how urgently they need attention.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Records are being processed.
    Running,
    /// No worker has started to read yet.
    #[default]
    Starting,
    /// The sink does not accept records, and the workers are retrying.
    SinkUnavailable,
    /// The source table or its stream does not exist.
    SourceUnavailable,
    /// Requests to the cluster fail, and the workers are retrying.
    ClusterUnavailable,
    /// An administrator has paused the pipeline.
    Paused,
    /// The stream was disabled, and all of its records are processed.
    SourceEnded,
    /// The pipeline does not match its existing tables or the stream's view type.
    Misconfigured,
    /// Unread changes have expired, and the pipeline waits for a reset.
    DataLost,
}

impl State {
    /// All states.
    pub const ALL: [State; 9] = [
        State::Running,
        State::Starting,
        State::SinkUnavailable,
        State::SourceUnavailable,
        State::ClusterUnavailable,
        State::Paused,
        State::SourceEnded,
        State::Misconfigured,
        State::DataLost,
    ];

    /// Returns the name, as in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            State::Running => "Running",
            State::Starting => "Starting",
            State::SinkUnavailable => "SinkUnavailable",
            State::SourceUnavailable => "SourceUnavailable",
            State::ClusterUnavailable => "ClusterUnavailable",
            State::Paused => "Paused",
            State::SourceEnded => "SourceEnded",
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
}
