//! `ListTables`.

use serde::Deserialize;

use super::{OperationContext, read};
use crate::error::Error;
use crate::input::{Int, LIST_TABLES, Text};
use crate::output;

const PAGE: usize = 100;
/// How many names are read at a time while those of other tables are skipped.
const SKIP_PAGE: usize = 1000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    exclusive_start_table_name: Option<Text<'a>>,
    limit: Option<Int>,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&LIST_TABLES, body)?;
    let limit = request
        .limit
        .and_then(|limit| usize::try_from(limit.0).ok())
        .unwrap_or(PAGE);
    let after = request.exclusive_start_table_name.as_deref();
    // One extra name shows whether there is another page.
    let mut names = covered_names(context, after, limit + 1).await?;
    let more = names.len() > limit;
    names.truncate(limit);
    output::object(out, |o| {
        o.array("TableNames", &names, |name, out| output::string(name, out));
        if let Some(last) = names.last().filter(|_| more) {
            o.string("LastEvaluatedTableName", last);
        }
    });
    Ok(())
}

/// Returns the names after `after` that the caller's key covers. There are at least `wanted` of
/// them, unless the account has no more.
async fn covered_names(
    context: &OperationContext<'_>,
    after: Option<&str>,
    wanted: usize,
) -> Result<Vec<String>, Error> {
    let (database, account) = (context.database, &context.caller.account);
    let (mut names, mut after, mut count) = (Vec::new(), after.map(str::to_owned), wanted);
    loop {
        let page = database
            .catalog()
            .tables(account, after.as_deref(), count, context.deadline);
        let page = page.await?;
        let is_last = page.len() < count;
        after = page.last().cloned();
        let covers = |name: &String| context.permissions.covers(name);
        names.extend(page.into_iter().filter(covers));
        if is_last || names.len() >= wanted {
            return Ok(names);
        }
        count = SKIP_PAGE;
    }
}
