//! Validates the items of a transaction as their standalone operations would.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_api::tables::Table;
use kv_api::{Action, Consistency, Expression, Get, Write};
use kv_model::encoding::item;
use kv_model::expression::{Condition, Limits, Update};
use kv_model::json::{self, Checked};
use kv_model::value::{self, AttributeValue, Item, check_item};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::super::get_item::selection;
use super::super::write::{Collection, counts_indexes};
use crate::capacity::Report;
use crate::error::Error;
use crate::expressions::{Expressions, Selection, check_condition_keys};
use crate::input::Text;
use crate::keys;
use crate::requests::{ReadAction, ReadItem, WriteAction, WriteItem};
use crate::values::{self, Layer};

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Check,
    Put,
    Delete,
    Update,
}

/// A write that has been validated as far as possible without its table.
pub(super) struct ParsedWrite<'a> {
    kind: Kind,
    part: Box<WriteAction<'a>>,
    /// The key, or the whole item of a put.
    item: Item,
    update: Option<(Update, Expression)>,
    condition: Option<(Condition, Expression)>,
    /// Whether the update uses a value that is nested too deeply for an item.
    is_too_deep: bool,
}

/// An error from validating an item against its table.
#[derive(Debug)]
pub(super) enum PrepareError {
    /// The whole request is rejected.
    Request(Error),
    /// The transaction is cancelled, with this message as the item's reason.
    Item(String),
}

impl From<Error> for PrepareError {
    fn from(error: Error) -> Self {
        match error {
            Error::Validation(message) if !is_empty_value(&message) => PrepareError::Item(message),
            error => PrepareError::Request(error),
        }
    }
}

/// Returns whether `message` is about an empty key value, which rejects the whole request. No other
/// message has this prefix.
pub(super) fn is_empty_value(message: &str) -> bool {
    message.starts_with("One or more parameter values are not valid.")
}

impl<'a> WriteItem<'a> {
    /// Validates the write without its table.
    ///
    /// # Errors
    /// [`Error::Validation`] or a serialization error.
    pub(super) fn parse(self, limits: Limits) -> Result<ParsedWrite<'a>, Error> {
        let parts = [
            (Kind::Check, self.condition_check),
            (Kind::Put, self.put),
            (Kind::Delete, self.delete),
            (Kind::Update, self.update),
        ];
        let mut given = parts
            .into_iter()
            .filter_map(|(kind, part)| Some((kind, part?)));
        let (kind, mut part) = given.next().ok_or_else(|| {
            Error::validation(
                "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request",
            )
        })?;
        if given.next().is_some() {
            return Err(Error::validation(
                "TransactItems can only contain one of Check, Put, Update or Delete",
            ));
        }
        let mut sent = match kind {
            Kind::Put => part.item.take(),
            _ => part.key.take(),
        };
        let item = values::take_item(sent.as_mut(), Layer::Older);
        // Only JSON can be nested deeply enough to be reported late.
        let item = match (item, sent.as_ref().and_then(|sent| sent.json())) {
            (Err(error), Some(sent)) if is_reported_late(&error, sent) => {
                if kind == Kind::Put {
                    check_names(sent)?;
                }
                ParsedExpressions::of(kind, &mut part, limits)?;
                return Err(error);
            }
            (item, _) => item?,
        };
        if kind == Kind::Put {
            check_item(&item).map_err(|error| Error::Validation(error.to_string()))?;
        }
        let is_too_deep = kind == Kind::Update && replace_deep_values(&mut part);
        let ParsedExpressions { update, condition } =
            ParsedExpressions::of(kind, &mut part, limits)?;
        Ok(ParsedWrite {
            kind,
            part,
            item,
            update,
            condition,
            is_too_deep,
        })
    }
}

/// Replaces the values of the update expression that are nested too deep, and returns whether there
/// were any. DynamoDB validates the rest of such a request and then cancels the transaction
/// (recorded by paritysuite/dynamodb-conformance, `limits/nestingDepth`).
fn replace_deep_values(part: &mut WriteAction<'_>) -> bool {
    let text = part.update_expression.as_deref().unwrap_or_default();
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == ':');
    let used: BTreeSet<&str> = text.split(is_separator).collect();
    let mut found = false;
    for (name, value) in part
        .expression_attribute_values
        .iter_mut()
        .flat_map(|all| &mut all.0)
    {
        let is_too_deep = value.0 == Err(json::Error::Validation(value::Error::TooDeep));
        if is_too_deep && used.contains(&**name) {
            *value = Checked(Ok(AttributeValue::L(Vec::new())));
            found = true;
        }
    }
    found
}

/// The expressions of a write, each as a tree and in the form that is sent to the partition.
struct ParsedExpressions {
    update: Option<(Update, Expression)>,
    condition: Option<(Condition, Expression)>,
}

impl ParsedExpressions {
    fn of(kind: Kind, part: &mut WriteAction<'_>, limits: Limits) -> Result<Self, Error> {
        let mut expressions = Expressions::new(
            part.expression_attribute_names.take(),
            part.expression_attribute_values.take(),
            Layer::Older,
            limits,
        )?;
        let update = match part.update_expression.as_deref() {
            Some(text) if kind == Kind::Update => {
                Some((expressions.update(text)?, expressions.wire(text)))
            }
            _ => None,
        };
        let condition = match part.condition_expression.as_deref() {
            Some(text) => Some((expressions.condition(text)?, expressions.wire(text))),
            None => None,
        };
        // Unlike other operations, a transaction accepts placeholders without any expression
        // (recorded from DynamoDB in ExtendDB/extenddb pull request 169).
        if update.is_some() || condition.is_some() {
            expressions.check_all_used()?;
        }
        Ok(ParsedExpressions { update, condition })
    }
}

/// Returns whether a key or item is nested so deeply that DynamoDB reports it only after errors in
/// attribute names and expressions (paritysuite/dynamodb-conformance,
/// `validation-ordering/deepRequests`).
fn is_reported_late(error: &Error, sent: &RawValue) -> bool {
    let too_deep = value::Error::TooDeep.to_string();
    matches!(error, Error::Validation(message) if *message == too_deep)
        && values::needs_older_layer(sent.get().as_bytes(), 0)
}

/// Rejects an item with an empty attribute name, ignoring any other errors.
fn check_names(sent: &RawValue) -> Result<(), Error> {
    let names: BTreeMap<Text<'_>, IgnoredAny> =
        serde_json::from_str(sent.get()).map_err(|_| Error::Serialization(None))?;
    if names.keys().any(|name| name.is_empty()) {
        Err(Error::Validation(value::Error::EmptyName.to_string()))
    } else {
        Ok(())
    }
}

impl ParsedWrite<'_> {
    pub fn table(&self) -> &str {
        &self.part.table_name
    }

    /// Returns the name of the action in policies.
    pub fn action(&self) -> &'static str {
        match self.kind {
            Kind::Check => "ConditionCheckItem",
            Kind::Put => "PutItem",
            Kind::Delete => "DeleteItem",
            Kind::Update => "UpdateItem",
        }
    }
}

/// A write that is ready to be sent to the cluster.
#[derive(Debug)]
pub(super) struct PreparedWrite<'a> {
    pub table_name: Text<'a>,
    pub write: Write,
    pub collection: Option<Collection>,
    /// The write's contribution to the transaction size, by DynamoDB's rules.
    pub bytes: u64,
}

/// Validates a write against its table.
///
/// # Errors
/// [`PrepareError`].
pub(super) fn prepare_write<'a>(
    parsed: ParsedWrite<'a>,
    table: &Table,
    report: Report,
    metrics: Option<&str>,
) -> Result<PreparedWrite<'a>, PrepareError> {
    let ParsedWrite {
        kind,
        part,
        item,
        update,
        condition,
        is_too_deep,
    } = parsed;
    let keyed = match kind {
        Kind::Put => keys::key_of_item(table, &item)?,
        _ => keys::encode_key(table, &item)?,
    };
    let encoded: Bytes = item::encode(&item);
    if kind == Kind::Put {
        keys::check_indexes(table, &encoded)?;
    }
    if let Some((update, _)) = &update {
        let checked = update.check_no_key_attributes(&keys::names(&table.schema));
        checked.map_err(Error::from)?;
        keys::check_index_update(table, update)?;
    }
    if let Some((condition, _)) = &condition {
        check_condition_keys(condition, table)?;
    }
    if is_too_deep {
        return Err(PrepareError::Item(value::Error::TooDeep.to_string()));
    }
    // A condition check modifies no item collection.
    let metrics = metrics.filter(|_| kind != Kind::Check);
    let collection = Collection::of(table, &keyed.key, metrics);
    let values = |expression: &Expression| expression.values.len() as u64;
    let expressions = update.iter().map(|(_, wire)| values(wire));
    let expressions = expressions.chain(condition.iter().map(|(_, wire)| values(wire)));
    let bytes =
        item::size(&encoded).unwrap_or(encoded.len()) as u64 + expressions.max().unwrap_or(0);
    let write = Write {
        table: table.id.0,
        row: keyed.row,
        key: keyed.key,
        condition: condition.map(|(_, wire)| wire),
        return_on_failure: part.return_values_on_condition_check_failure.as_deref()
            == Some("ALL_OLD"),
        action: Some(match kind {
            Kind::Put => Action::Put(encoded),
            Kind::Delete => Action::Delete(true),
            Kind::Check => Action::Check(true),
            Kind::Update => Action::Update(update.map(|(_, wire)| wire).unwrap_or_default()),
        }),
        return_index_capacity: counts_indexes(table, report),
        ..Default::default()
    };
    Ok(PreparedWrite {
        table_name: part.table_name,
        write,
        collection,
        bytes,
    })
}

/// A read that has been validated as far as possible without its table.
pub(super) struct ParsedRead<'a> {
    table_name: Text<'a>,
    key: Item,
    selection: Option<Selection>,
}

impl<'a> ReadItem<'a> {
    /// Validates the read without its table.
    ///
    /// # Errors
    /// [`Error::Validation`] or a serialization error.
    pub(super) fn parse(self, limits: Limits) -> Result<ParsedRead<'a>, Error> {
        let ReadAction {
            table_name,
            mut key,
            projection_expression,
            expression_attribute_names,
        } = self.get;
        let key = values::take_item(key.as_mut(), Layer::Older)?;
        let projection = projection_expression.as_deref();
        let selection = selection(projection, None, expression_attribute_names, limits)?;
        Ok(ParsedRead {
            table_name,
            key,
            selection,
        })
    }
}

impl ParsedRead<'_> {
    pub fn table(&self) -> &str {
        &self.table_name
    }
}

/// A read that is ready to be sent to the cluster.
#[derive(Debug)]
pub(super) struct PreparedRead<'a> {
    pub table_name: Text<'a>,
    pub get: Get,
    pub selection: Option<Selection>,
}

/// Validates a read against its table.
///
/// # Errors
/// [`PrepareError`].
pub(super) fn prepare_read<'a>(
    parsed: ParsedRead<'a>,
    table: &Table,
) -> Result<PreparedRead<'a>, PrepareError> {
    let keyed = keys::encode_key(table, &parsed.key)?;
    if let Some(selection) = &parsed.selection {
        selection.check_keys(table)?;
    }
    let get = Get {
        table: table.id.0,
        row: keyed.row,
        consistency: Consistency::Strong.into(),
        transactional: true,
        ..Default::default()
    };
    Ok(PreparedRead {
        table_name: parsed.table_name,
        get,
        selection: parsed.selection,
    })
}
