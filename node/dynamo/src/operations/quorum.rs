//! Applies the consistency level and the context of a native call to its table.

use kv_api::leaderless::{QuorumOptions, Unsupported};
use kv_api::tables::Table;

use crate::error::Error;
use crate::requests::{Level, Native};

/// Returns what a request adds for a leaderless table. A Raft table has no concurrent versions, so
/// it ignores a context.
pub(super) fn options(
    table: &Table,
    native: Option<&Native>,
) -> Result<Option<Box<QuorumOptions>>, Error> {
    let Some(Native { level, context }) = native else {
        return Ok(None);
    };
    let (r, w) = match (*level, table.settings.is_leaderless()) {
        (Level::Quorum { .. }, false) => {
            return Err(Error::validation(format!(
                "Quorum consistency requires a leaderless table, but {} uses Raft. Use strong or \
                 eventual consistency.",
                table.name
            )));
        }
        (_, false) => return Ok(None),
        (Level::Strong, true) => {
            return Err(Unsupported::Linearizability.error(&table.name).into());
        }
        (Level::Default, true) => (0, 0),
        (Level::Eventual, true) => (1, 1),
        (Level::Quorum { r, w }, true) => (r, w),
    };
    let context = context.clone();
    Ok(Some(Box::new(QuorumOptions { r, w, context })))
}
