//! Events that record what the cluster did, and why. The runtime logs and counts them.
//! `docs/reference/log-events.md` describes them for users.
//!
//! Events only report. No decision depends on one, and none is stored or sent to another node.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `event` | An event and the objects that it names. |
//! | `names` | The kinds of events and their reasons. |
//! | `leaders` | Finds the reason for a replica's leader changes. |
//! | `metadata` | Derives events from changes to the metadata. |
//! | `backup` | Does the same for the records of backups. |

mod backup;
mod event;
mod leaders;
mod metadata;
mod names;
mod scrub;

pub use event::{Event, NodeName, TableName};
pub(crate) use leaders::LeaderHistory;
pub(crate) use metadata::MetadataEvents;
pub use names::{Kind, Reason};
