//! Contributor Insights. The setting of each table and index is only stored and reported.
//!
//! The hottest keys are always tracked (`kv-operator local top keys`), but not sent to CloudWatch.

use kv_api as api;
use kv_api::tables::{IndexSettings, Insights, Table, TableChange, TableSettingsChange};
use serde::Deserialize;

use super::{OperationContext, read, table_error};
use crate::error::Error;
use crate::input::{Int, Text, of_generated};
use crate::output::{self, Object};

/// The default page size, and the number of tables that are listed at a time.
const PAGE: usize = 100;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    #[serde(borrow)]
    index_name: Option<Text<'a>>,
    #[serde(borrow)]
    contributor_insights_action: Option<Text<'a>>,
    #[serde(borrow)]
    contributor_insights_mode: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListRequest<'a> {
    #[serde(borrow)]
    table_name: Option<Text<'a>>,
    #[serde(borrow)]
    next_token: Option<Text<'a>>,
    max_results: Option<Int>,
}

/// `DescribeContributorInsights`
pub async fn describe(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(of_generated(context.operation.name())?, body)?;
    let table = table_of(context, &request).await?;
    let index = request.index_name.as_deref().unwrap_or_default();
    let insights = insights_of(&table, index);
    output::object(out, |o| {
        let is_on = insights.is_some_and(|insights| insights.enabled);
        members(o, &table.name, index, status(is_on), insights);
        if let Some(insights) = insights {
            o.float("LastUpdateDateTime", insights.at_ms as f64 / 1000.0);
        }
    });
    Ok(())
}

/// `UpdateContributorInsights`
pub async fn update(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(of_generated(context.operation.name())?, body)?;
    context.catch_up().await?;
    let table = table_of(context, &request).await?;
    let index = request.index_name.as_deref().unwrap_or_default();
    let before = insights_of(&table, index);
    let enabled = request.contributor_insights_action.as_deref() == Some("ENABLE");
    let throttled_only = match request.contributor_insights_mode.as_deref() {
        Some(mode) => mode == "THROTTLED_KEYS",
        // The default mode is all keys, whatever the previous mode (ack-api-quirks, DDB-TABLE-092).
        None => !enabled && before.is_some_and(|before| before.throttled_only),
    };
    let insights = Insights {
        enabled,
        throttled_only,
        at_ms: 0,
    };
    // Disabling insights that were never enabled needs no change.
    if insights.enabled || before.is_some() {
        let part = IndexSettings {
            index: index.to_owned(),
            insights: Some(insights),
            ..Default::default()
        };
        let change = TableChange {
            settings: Some(TableSettingsChange {
                indexes: vec![part],
                ..Default::default()
            }),
            ..Default::default()
        };
        let caller = context.caller_as_owner(&table);
        let done = context
            .catalog()
            .update_table(&caller, &table.name, change, context.deadline)
            .await;
        done.map_err(|error| table_error(error, &table.name))?;
    }
    // If insights were never enabled, the response has no mode.
    let reported = (insights.enabled || before.is_some()).then_some(insights);
    // A change is reported as in progress, although the next request sees it completed.
    let before = before.unwrap_or_default();
    let is_same = before.enabled && before.throttled_only == throttled_only;
    let status = match (is_same, insights.enabled) {
        (false, true) => "ENABLING",
        (_, false) if before.enabled => "DISABLING",
        (_, enabled) => status(enabled),
    };
    output::object(out, |o| members(o, &table.name, index, status, reported));
    Ok(())
}

/// `ListContributorInsights`: lists the tables and indexes with insights enabled, by name.
pub async fn list(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: ListRequest<'_> = read(of_generated(context.operation.name())?, body)?;
    let limit = request
        .max_results
        .and_then(|max| usize::try_from(max.0).ok())
        .filter(|max| *max > 0)
        .unwrap_or(PAGE);
    // The last entry of the previous page.
    let after = match request.next_token.as_deref() {
        Some(token) => Some(token.split_once('/').ok_or_else(|| {
            Error::validation(format!(
                "Invalid Request: Provided nextToken is invalid: {token}"
            ))
        })?),
        None => None,
    };
    let mut found = Vec::new();
    if let Some(name) = request.table_name.as_deref() {
        collect(&*context.table(name).await?, after, &mut found);
    } else {
        if let Some((name, _)) = after {
            collect_named(context, name, after, &mut found).await?;
        }
        let mut last = after.map(|(name, _)| name.to_owned());
        // One extra entry shows whether there is another page.
        while found.len() <= limit {
            let account = &context.caller.account;
            let names = context
                .catalog()
                .tables(account, last.as_deref(), PAGE, context.deadline)
                .await?;
            for name in &names {
                collect_named(context, name, None, &mut found).await?;
            }
            let Some(name) = names.into_iter().last() else {
                break;
            };
            last = Some(name);
        }
    }
    let more = found.len() > limit;
    found.truncate(limit);
    output::object(out, |o| {
        o.array(
            "ContributorInsightsSummaries",
            &found,
            |(table, index, insights), out| {
                output::object(out, |o| {
                    members(o, table, index, status(insights.enabled), Some(*insights))
                });
            },
        );
        if let Some((table, index, _)) = found.last().filter(|_| more) {
            o.string("NextToken", &format!("{table}/{index}"));
        }
    });
    Ok(())
}

/// A table name, an index name (empty for the table itself), and their setting.
type Found = (String, String, Insights);

/// Collects the entries of a table. Skips a table that was deleted after it was listed.
async fn collect_named(
    context: &OperationContext<'_>,
    name: &str,
    after: Option<(&str, &str)>,
    found: &mut Vec<Found>,
) -> Result<(), Error> {
    if !context.permissions.covers(name) {
        return Ok(());
    }
    let account = &context.caller.account;
    match context
        .catalog()
        .table(account, name, context.deadline)
        .await
    {
        Ok(table) => collect(&table, after, found),
        Err(api::Error::TableNotFound(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn collect(table: &Table, after: Option<(&str, &str)>, found: &mut Vec<Found>) {
    let parts = table.settings.indexes.iter().filter_map(|part| {
        let insights = part.insights.filter(|insights| insights.enabled)?;
        Some((part.index.as_str(), insights))
    });
    let of_here =
        parts.filter(|(index, _)| after.is_none_or(|after| (&*table.name, *index) > after));
    found.extend(of_here.map(|(index, insights)| (table.name.clone(), index.to_owned(), insights)));
}

fn insights_of(table: &Table, index: &str) -> Option<Insights> {
    table.settings.index_settings(index)?.insights
}

/// Returns the requested table, and checks that it has the requested global index.
async fn table_of(
    context: &OperationContext<'_>,
    request: &Request<'_>,
) -> Result<std::sync::Arc<Table>, Error> {
    let table = context.table(&request.table_name).await?;
    match request.index_name.as_deref() {
        Some(index)
            if table
                .index(index)
                .is_none_or(|found| found.schema.is_local()) =>
        {
            Err(Error::ResourceNotFound(format!(
                "Requested resource not found: Index: {index} not found for table: {}",
                table.name
            )))
        }
        _ => Ok(table),
    }
}

const fn status(enabled: bool) -> &'static str {
    if enabled { "ENABLED" } else { "DISABLED" }
}

fn members(o: &mut Object<'_>, table: &str, index: &str, status: &str, insights: Option<Insights>) {
    o.string("TableName", table);
    if !index.is_empty() {
        o.string("IndexName", index);
    }
    o.string("ContributorInsightsStatus", status);
    if let Some(insights) = insights {
        let mode = if insights.throttled_only {
            "THROTTLED_KEYS"
        } else {
            "ACCESSED_AND_THROTTLED_KEYS"
        };
        o.string("ContributorInsightsMode", mode);
    }
}
