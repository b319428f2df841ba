//! Backups, point-in-time recovery and restores. See `docs/architecture/backup.md`.
//!
//! The workers are futures that use no runtime, clock or socket of their own, only a [`Host`]. A
//! node and the simulator therefore run the same code. All progress is in the metadata, in the
//! partitions and in the bucket, so a worker may be dropped at any point and may run twice.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `supervisor` | Derives a node's activities from the metadata, and runs them. Start here. |
//! | [`plan`] | Turns the requests of users into jobs. |
//! | `jobs` | Moves jobs from one phase to the next. |
//! | `archives`, `retention` | Write checkpoints, start scans, and delete expired objects. |
//! | `timeline` | Keeps a copy of the cluster from changing the original's objects. |
//! | `upload` | Uploads a partition's change log. |
//! | `scan`, `load` | The tasks that read a table and that fill one. |
//! | [`verify`] | Reads stored backups and recovery windows again. |
//! | `indexes` | The task that compares an index with its table. |
//! | [`salvage`] | Turns surviving volumes into a backup. |
//! | [`catalog`] | Finds backups and recovery windows in a bucket. |
//! | `reader`, `sort` | Read the state of a table at a time. |
//! | `task` | Progress reports and pacing. |
//! | `partitions` | Requests to all partitions of a table. |
//! | [`format`](mod@format) | The names and encodings of objects. |
//! | [`encryption`] | Encrypts objects, and rotates the keys. |
//! | `host`, `memory`, `error` | The environment, a bucket in memory, and the errors. |

#![forbid(unsafe_code)]

mod archives;
pub mod catalog;
pub mod encryption;
mod error;
pub mod format;
mod host;
mod indexes;
mod jobs;
mod load;
mod memory;
mod partitions;
pub mod plan;
mod reader;
mod retention;
pub mod salvage;
mod scan;
mod sort;
mod supervisor;
mod task;
mod timeline;
mod upload;
pub mod verify;

pub use error::{Error, Result};
pub use format::{OBJECT_BYTES_MAX, Version, after};
pub use host::{Bucket, Conditions, Host, Pacers, Settings};
pub use load::Loader;
pub use memory::MemoryBucket;
pub use reader::{Reader, Snapshot};
pub use sort::Scratch;
pub use supervisor::{Stats, live_nodes, run};
pub use task::{Pacer, Reporter, done_ppm};
