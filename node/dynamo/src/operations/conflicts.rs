//! Lists the conflicts of a global table. DynamoDB has no such operation, so only gRPC offers it.

use async_trait::async_trait;
use kv_api::global_tables::Conflicts;
use serde::Serialize;

use super::{Execute, OperationContext};
use crate::error::Error;
use crate::input::{Structure, TABLE_NAME_ONLY, Text};

/// The memory of the conflicts that one call reads, in bytes.
const READ_BYTES: usize = 2 << 20;

/// A request for the latest conflicts of a table. They contain items, so the caller must be
/// allowed to scan the table.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListConflicts<'a> {
    pub table_name: Text<'a>,
    /// See [`Conflicts::limit`].
    #[serde(skip)]
    pub limit: u32,
}

#[async_trait]
impl Execute for ListConflicts<'_> {
    type Output = Conflicts;
    const INPUT: &'static Structure = &TABLE_NAME_ONLY;

    async fn execute(self, context: &OperationContext<'_>) -> Result<Conflicts, Error> {
        let table = context.whole_table(&self.table_name, None, "Scan").await?;
        context.memory.grow(READ_BYTES).await?;
        let global = context.catalog().global_tables();
        let conflicts = global.conflicts(&context.caller, &table, self.limit, context.deadline);
        Ok(conflicts.await?)
    }
}
