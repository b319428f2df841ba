//! The tables of all accounts, and the DynamoDB operations that the console may run on them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kv_access::Role;
use kv_console::{Call, Reply};
use kv_core::api::{Caller, RequestClass};
use kv_core::meta::View;
use kv_core::meta::records::Table;
use kv_core::reactor::SchedulerStatus;
use kv_dynamo::{ConsoleCall, Ids, OperationKind};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{ConsoleState, invalid_request, reply};
use crate::admin::ControlError;
use crate::admin::control::{NodeControl, top_tables};

const PAGE_ROWS: usize = 50;
const ACCOUNTS_MAX: usize = 1000;
/// Shorter than the operator's timeout, so that the user sees the error of the API.
const DEADLINE: Duration = Duration::from_secs(8);
const ACCOUNT_BYTES_MAX: usize = 256;

/// Tables are changed through manifests or the API, so no such operation is listed.
const ALLOWED_OPERATIONS: &[OperationKind] = &[
    OperationKind::DescribeTable,
    OperationKind::DescribeTimeToLive,
    OperationKind::DescribeContinuousBackups,
    OperationKind::GetItem,
    OperationKind::Query,
    OperationKind::Scan,
    OperationKind::PutItem,
    OperationKind::UpdateItem,
    OperationKind::DeleteItem,
    OperationKind::ExecuteStatement,
];

#[derive(Debug, Deserialize)]
pub(super) struct TableName {
    pub(super) account: String,
    pub(super) table: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListRequest {
    /// Any part of the name of a table.
    search: String,
    offset: usize,
}

pub(super) async fn list(
    control: &NodeControl,
    view: &View,
    request: ListRequest,
) -> Result<Reply, ControlError> {
    let status = control.scheduler_status().await;
    let search = request.search.to_ascii_lowercase();
    let is_selected = |it: &&Table| it.name.to_ascii_lowercase().contains(&search);
    let tables = view.state.tables.values().filter(|it| !it.is_deleted());
    let mut tables: Vec<&Table> = tables.filter(is_selected).collect();
    tables.sort_by_key(|table| (&table.name, &table.account));
    let accounts: BTreeSet<&str> = tables.iter().map(|table| &*table.account).collect();
    let page = tables.iter().skip(request.offset).take(PAGE_ROWS);
    let page = page.map(|table| summary(view, status.as_deref(), table));
    reply(&json!({
        "tables": page.collect::<Vec<_>>(),
        "accounts": accounts.into_iter().take(ACCOUNTS_MAX).collect::<Vec<_>>(),
        "total": tables.len(),
        "pageRows": PAGE_ROWS,
    }))
}

/// Returns the summary of one table, with the capacity that it and its indexes consume.
pub(super) async fn describe(
    control: &NodeControl,
    view: &View,
    TableName { account, table }: TableName,
) -> Result<Reply, ControlError> {
    let Some(found) = view.state.table_named(&account, &table) else {
        return Ok(Reply::error(404, "The table does not exist."));
    };
    let status = control.scheduler_status().await;
    let rates = control.usage_rates().await.unwrap_or_default();
    let mut capacity = top_tables(&view.state, &rates);
    capacity.retain(|row| row.account == account && row.table == table);
    let mut summary = summary(view, status.as_deref(), found);
    summary["capacity"] = json!(capacity);
    reply(&summary)
}

/// The size and the rates are null if they are unknown. They do not include global indexes.
fn summary(view: &View, status: Option<&SchedulerStatus>, table: &Table) -> Value {
    let groups = || view.state.groups_of(table.id);
    let reports = status.map(|status| {
        let reports = groups().filter_map(|group| status.heats.get(&group.id));
        reports.collect::<Vec<_>>()
    });
    let heats = reports.as_ref().filter(|_| table.leaderless.is_none());
    let keys = std::iter::once(&table.hash).chain(&table.range);
    json!({
        "account": table.account,
        "name": table.name,
        "state": format!("{:?}", table.state()),
        "keys": keys.map(|key| [&key.name, &key.kind]).collect::<Vec<_>>(),
        "indexes": table.indexes.len(),
        "isLeaderless": table.leaderless.is_some(),
        "isGlobal": table.global.as_ref().is_some_and(|it| it.members.len() > 1),
        "partitions": groups().count(),
        "bytes": reports.as_ref().map(|all| all.iter().map(|it| it.2).sum::<u64>()),
        "reads": heats.map(|all| all.iter().map(|it| it.1.reads_per_second).sum::<f64>()),
        "writes": heats.map(|all| all.iter().map(|it| it.1.writes_per_second).sum::<f64>()),
    })
}

#[derive(Debug, Deserialize)]
struct DynamoRequest<'a> {
    account: String,
    operation: String,
    /// The body of the operation.
    #[serde(borrow)]
    input: &'a RawValue,
}

/// Runs a DynamoDB operation. The reply has the status and the body of the DynamoDB API.
pub(super) async fn run(
    control: &NodeControl,
    state: &ConsoleState,
    call: &Call,
) -> Result<Reply, ControlError> {
    let request: DynamoRequest<'_> = serde_json::from_slice(&call.body).map_err(invalid_request)?;
    let invalid = |field, problem| ControlError::Invalid { field, problem };
    let mut allowed = ALLOWED_OPERATIONS.iter();
    let operation = allowed.find(|allowed| allowed.name() == request.operation);
    let operation = *operation.ok_or(invalid("operation", "is not available in the console"))?;
    if request.account.is_empty() || request.account.len() > ACCOUNT_BYTES_MAX {
        return Err(invalid("account", "must be 1 to 256 bytes long"));
    }
    let call = ConsoleCall {
        operation,
        caller: Caller {
            principal: kv_dynamo::policy::CONSOLE.to_owned(),
            account: request.account,
            class: RequestClass::Foreground.into(),
            trace: Ids::new().next().as_str().to_owned(),
            idempotency_key: None,
        },
        role: if call.allow_writes {
            Role::ReadWrite
        } else {
            Role::ReadOnly
        },
        client: call.client,
        deadline: Instant::now() + DEADLINE,
        memory: state.limits.reserve(),
    };
    let input = request.input.get().as_bytes();
    let (status, body) = call.run(&state.database, &control.access, input).await;
    Ok(Reply {
        status,
        body: body.into(),
    })
}
