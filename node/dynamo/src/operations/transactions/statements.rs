//! `ExecuteTransaction`: plans PartiQL statements into the items of a transaction.

use kv_api::Consistency;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{get_all, write_all};
use crate::capacity::{self, Report};
use crate::error::{Error, Reason};
use crate::input::{EXECUTE_TRANSACTION, Text};
use crate::operations::statements::{keys, strip_expression_names};
use crate::operations::{OperationContext, read};
use crate::output;
use crate::partiql::plan::{self, RequestOptions};
use crate::partiql::{self, Statement, limits};
use crate::requests::{ReadAction, ReadItem, WriteItem};

/// The prefix that separates these request tokens from those of `TransactWriteItems`, which are
/// always shorter.
const TOKEN: &str = "ClientRequestToken of ExecuteTransaction: ";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    transact_statements: Vec<StatementRequest<'a>>,
    #[serde(borrow)]
    client_request_token: Option<Text<'a>>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StatementRequest<'a> {
    #[serde(borrow)]
    statement: Text<'a>,
    #[serde(borrow)]
    parameters: Option<Vec<&'a RawValue>>,
    #[serde(borrow)]
    return_values_on_condition_check_failure: Option<Text<'a>>,
}

/// A statement, or a condition check that is written as one.
enum ParsedStatement {
    Statement(Statement),
    /// `EXISTS(SELECT …)`.
    Exists(Statement),
}

impl ParsedStatement {
    fn is_read(&self) -> bool {
        matches!(self, ParsedStatement::Statement(statement) if statement.is_read())
    }

    fn statement(&self) -> &Statement {
        match self {
            ParsedStatement::Statement(statement) | ParsedStatement::Exists(statement) => statement,
        }
    }
}

impl StatementRequest<'_> {
    fn parse(&self) -> Result<ParsedStatement, Error> {
        let parameters = self.parameters.iter().flatten();
        let parameters: Vec<&str> = parameters.map(|value| value.get()).collect();
        let (statement, is_test) = partiql::parse_in_transaction(&self.statement, &parameters)?;
        Ok(if is_test {
            ParsedStatement::Exists(statement)
        } else {
            ParsedStatement::Statement(statement)
        })
    }

    /// Adds the statement's index to an error, unless the statement or one of its parameters is
    /// malformed. This follows DynamoDB Local 2.6.
    fn with_index(&self, index: usize, error: Error) -> Error {
        let mut parameters = self.parameters.iter().flatten();
        let is_of_parameter =
            parameters.any(|value| partiql::check_parameter(value.get()).as_ref() == Err(&error));
        match &error {
            Error::Validation(message)
                if !is_of_parameter && !message.starts_with(partiql::MALFORMED) =>
            {
                failed(index, message)
            }
            _ => error,
        }
    }
}

fn failed(index: usize, message: &str) -> Error {
    Error::validation(format!(
        "Validation failed in TransactStatements[{index}]: {message}"
    ))
}

pub async fn execute(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&EXECUTE_TRANSACTION, body)?;
    let mut parsed = Vec::with_capacity(request.transact_statements.len());
    for (index, one) in request.transact_statements.iter().enumerate() {
        let statement = one.parse();
        parsed.push(statement.map_err(|error| one.with_index(index, error))?);
    }
    let reads = parsed.iter().filter(|one| one.is_read()).count();
    if reads > 0 && reads < parsed.len() {
        return Err(Error::validation(
            "ExecuteTransaction API does not support both read and write operations in the same request.",
        ));
    }
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    let (mut gets, mut writes) = (Vec::new(), Vec::new());
    for (index, (one, statement)) in request.transact_statements.iter().zip(&parsed).enumerate() {
        let options = RequestOptions {
            on_failure: one.return_values_on_condition_check_failure.as_deref(),
            ..RequestOptions::default()
        };
        match item_of(context, index, statement, &options).await? {
            Planned::Read(get) => gets.push(get),
            Planned::Write(write) => writes.push(write),
        }
    }
    if reads > 0 {
        let found = get_all(context, gets, report).await;
        return found
            .map_err(strip_expression_names)?
            .write_json(context.memory, out);
    }
    let token = request.client_request_token.as_deref();
    let token = token.map(|token| format!("{TOKEN}{token}"));
    let written = write_all(context, writes, token, report, None).await;
    let written =
        written.map_err(|error| translate_error(strip_expression_names(error), &parsed))?;
    output::object(out, |o| {
        // The `Responses` list of a write transaction is empty.
        o.value("Responses", |out| out.extend_from_slice(b"[]"));
        capacity::write_all(o, &written.consumed);
    });
    Ok(())
}

/// Replaces the failed condition of an `INSERT` with DynamoDB's `DuplicateItem` reason.
fn translate_error(error: Error, parsed: &[ParsedStatement]) -> Error {
    let Error::TransactionCanceled(mut reasons) = error else {
        return error;
    };
    for (reason, one) in reasons.iter_mut().zip(parsed) {
        let inserts = matches!(one, ParsedStatement::Statement(Statement::Insert { .. }));
        if inserts && reason.code == "ConditionalCheckFailed" {
            *reason = Reason {
                item: reason.item.take(),
                ..Reason::new("DuplicateItem", "Duplicate primary key exists in table")
            };
        }
    }
    Error::TransactionCanceled(reasons)
}

/// The transaction item that a statement is equivalent to.
enum Planned<'a> {
    Read(ReadItem<'a>),
    Write(WriteItem<'a>),
}

async fn item_of<'a>(
    context: &OperationContext<'_>,
    index: usize,
    parsed: &ParsedStatement,
    options: &RequestOptions<'a>,
) -> Result<Planned<'a>, Error> {
    let statement = parsed.statement();
    limits::check(statement).map_err(|error| failed(index, &error.to_string()))?;
    let keys = keys(
        context,
        statement.table(),
        None,
        statement.action(),
        Consistency::Eventual,
    )
    .await?;
    if let Statement::Select(select) = statement {
        if select.index.is_some() {
            return Err(failed(
                index,
                "Reads on indices are not supported within transactions.",
            ));
        }
        if let Some(error) = &select.deferred_error {
            return Err(error.clone());
        }
    }
    let mut write = WriteItem::default();
    match parsed {
        ParsedStatement::Exists(Statement::Select(select)) => {
            let condition = select.condition.as_ref();
            let check = condition
                .and_then(|condition| plan::check(&select.table, condition, &keys, options));
            let message = "EXISTS() must contain a single item read with additional condition";
            write.condition_check = Some(check.ok_or_else(|| failed(index, message))?.into());
        }
        ParsedStatement::Exists(_) => {
            return Err(failed(index, "EXISTS must contain a SELECT statement."));
        }
        ParsedStatement::Statement(Statement::Select(select)) => {
            let get = plan::get(select, &keys, &RequestOptions::default());
            let message = "Select statements within ExecuteTransaction must specify the primary key in the where clause.";
            let get = get.ok_or_else(|| failed(index, message))?;
            let get = ReadAction {
                table_name: get.table_name,
                key: get.key,
                projection_expression: get.projection_expression,
                expression_attribute_names: get.expression_attribute_names,
            };
            return Ok(Planned::Read(ReadItem { get }));
        }
        ParsedStatement::Statement(Statement::Insert { table, item }) => {
            write.put = Some(plan::insert(table, item, &keys, options)?.into());
        }
        ParsedStatement::Statement(Statement::Update {
            table,
            changes,
            condition,
            returning,
        }) => {
            reject_returning(index, returning.is_some())?;
            write.update = Some(plan::update(table, changes, condition, &keys, options)?.into());
        }
        ParsedStatement::Statement(Statement::Delete {
            table,
            condition,
            returning,
        }) => {
            reject_returning(index, returning.is_some())?;
            write.delete = Some(plan::delete_if_exists(table, condition, &keys, options)?.into());
        }
    }
    Ok(Planned::Write(write))
}

fn reject_returning(index: usize, returning: bool) -> Result<(), Error> {
    if returning {
        Err(failed(
            index,
            "RETURNING clause is not supported in ExecuteTransaction.",
        ))
    } else {
        Ok(())
    }
}
