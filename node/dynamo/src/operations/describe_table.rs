//! `DescribeTable`.

use serde::Deserialize;

use super::{OperationContext, backups, counts, read};
use crate::error::Error;
use crate::input::{TABLE_NAME_ONLY, Text};
use crate::{describe, output};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&TABLE_NAME_ONLY, body)?;
    let table = context.table(&request.table_name).await?;
    let table = counts::with_counts(context, &table).await;
    let view = context.view();
    output::object(out, |o| {
        o.object("Table", |o| {
            describe::table(o, &table, &view);
            backups::write_restore_summary(o, context, &table);
        });
    });
    Ok(())
}
