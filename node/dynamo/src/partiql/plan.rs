//! Chooses the operation that implements a statement, and builds its typed request.

use std::cmp::Ordering;

use kv_model::json::Checked;
use kv_model::{AttributeValue, Item};
use serde_json::value::RawValue;

use super::writer::ExpressionWriter;
use super::{Change, Condition, Operand, Path, Select, Statement, json};
use crate::error::Error;
use crate::requests::{Attributes, Bool, GetItem, Int, Query, Scan, Text, WriteAction};

/// The maximum number of partition keys in one `IN` (Developer Guide, "PartiQL operators").
const PARTITIONS_MAX: usize = 50;

/// The names of the key attributes of a table or an index.
#[derive(Clone, Debug)]
pub struct Keys {
    pub hash: Vec<String>,
    pub range: Vec<String>,
}

impl Keys {
    fn has(&self, name: &str) -> bool {
        self.hash.iter().chain(&self.range).any(|key| key == name)
    }
}

/// The options of the request that contains a statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestOptions<'w> {
    pub consistent: bool,
    pub limit: Option<i64>,
    /// The exclusive start key, in DynamoDB JSON.
    pub start: Option<&'w RawValue>,
    pub capacity: Option<&'w str>,
    /// The value of `ReturnValuesOnConditionCheckFailure`.
    pub on_failure: Option<&'w str>,
}

/// How a `SELECT` is executed.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadPlan {
    /// One query per partition key value, run in sequence. A sort key orders the results of each
    /// query, not the combined result. This matches DynamoDB Local 2.6, which visits the keys in
    /// the order listed. Each element is the `hash` argument for [`query`].
    Queries(Vec<Option<String>>),
    Scan,
}

fn conjuncts(condition: Option<&Condition>) -> Vec<&Condition> {
    match condition {
        None => Vec::new(),
        Some(Condition::And(all)) => all.iter().collect(),
        Some(one) => vec![one],
    }
}

/// Returns the value if `condition` has the form `name = value`.
fn equality_value<'c>(condition: &'c Condition, name: &str) -> Option<&'c str> {
    match condition {
        Condition::Compare(Operand::Path(path), "=", Operand::Value(value))
            if path.as_attribute() == Some(name) =>
        {
            Some(value)
        }
        _ => None,
    }
}

/// Removes the first condition of the form `name = value`, and returns the value.
fn take_equality<'c>(conditions: &mut Vec<&'c Condition>, name: &str) -> Option<&'c str> {
    let at = conditions
        .iter()
        .position(|condition| equality_value(condition, name).is_some())?;
    equality_value(conditions.remove(at), name)
}

/// Returns whether `condition` can be a key condition on the sort key `name`.
fn is_sort_key_condition(condition: &Condition, name: &str) -> bool {
    let is_key = |path: &Path| path.as_attribute() == Some(name);
    match condition {
        Condition::Compare(Operand::Path(path), sign, Operand::Value(_)) => {
            is_key(path) && *sign != "<>"
        }
        Condition::Between(Operand::Path(path), Operand::Value(_), Operand::Value(_))
        | Condition::Call("begins_with", path, Operand::Value(_)) => is_key(path),
        _ => false,
    }
}

/// Plans a `SELECT` as queries if its condition fixes the partition key, and otherwise as a scan.
///
/// # Errors
/// Returns [`Error::Validation`] if queries cannot provide the requested order, or an `IN` lists
/// too many partition keys.
pub fn read_plan(select: &Select, keys: &Keys) -> Result<ReadPlan, Error> {
    let mut rest = conjuncts(select.condition.as_ref());
    let is_fixed = keys
        .hash
        .iter()
        .all(|name| take_equality(&mut rest, name).is_some());
    if let Some((name, _)) = select.order.iter().find(|(name, _)| !keys.has(name)) {
        return Err(Error::validation(format!(
            "Variable reference {name} in ORDER BY clause must be part of the primary key"
        )));
    }
    if is_fixed {
        return Ok(ReadPlan::Queries(vec![None]));
    }
    if !select.order.is_empty() && select.condition.is_none() {
        return Err(Error::validation(
            "Must have WHERE clause in the statement when using ORDER BY clause.",
        ));
    }
    let listed = match &keys.hash[..] {
        [hash] => conjuncts(select.condition.as_ref())
            .into_iter()
            .find_map(|condition| Some((hash, listed(condition, hash)?, condition))),
        _ => None,
    };
    match listed {
        Some((_, values, Condition::In(..))) if values.len() > PARTITIONS_MAX => {
            Err(super::too_many_operands(values.len()))
        }
        Some((hash, mut values, _)) => {
            if let Some((_, is_descending)) = select.order.iter().find(|(by, _)| by == hash) {
                values.sort_by(|one, other| compare_keys(one, other));
                if *is_descending {
                    values.reverse();
                }
            }
            Ok(ReadPlan::Queries(values.into_iter().map(Some).collect()))
        }
        None if !select.order.is_empty() => Err(Error::validation(
            "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause.",
        )),
        None => Ok(ReadPlan::Scan),
    }
}

/// Returns the distinct values of `name IN […]` or `name = … OR name = …`.
fn listed(condition: &Condition, name: &str) -> Option<Vec<String>> {
    let named: Vec<&str> = match condition {
        Condition::In(Operand::Path(path), operands) if path.as_attribute() == Some(name) => {
            let values = operands.iter().map(|operand| match operand {
                Operand::Value(value) => Some(value.as_str()),
                _ => None,
            });
            values.collect::<Option<_>>()?
        }
        Condition::Or(all) => all
            .iter()
            .map(|one| equality_value(one, name))
            .collect::<Option<_>>()?,
        _ => return None,
    };
    let (mut seen, mut values) = (Vec::new(), Vec::new());
    for json in named {
        // Compare parsed values, because the same value has many JSON representations.
        let value = json::read(json).ok();
        if !seen.contains(&value) {
            seen.push(value);
            values.push(json.to_owned());
        }
    }
    Some(values)
}

/// Compares two partition keys. Keys of different types, which no table has, compare as equal.
fn compare_keys(one: &str, other: &str) -> Ordering {
    match (json::read(one), json::read(other)) {
        (Ok(AttributeValue::S(one)), Ok(AttributeValue::S(other))) => one.cmp(&other),
        (Ok(AttributeValue::N(one)), Ok(AttributeValue::N(other))) => one.cmp(&other),
        (Ok(AttributeValue::B(one)), Ok(AttributeValue::B(other))) => one.cmp(&other),
        _ => Ordering::Equal,
    }
}

/// Returns a projection of whole top-level attributes. Nested values are later extracted from each
/// page and returned under their own names.
fn top_level_projection(select: &Select, expressions: &mut ExpressionWriter) -> Option<String> {
    let mut heads: Vec<&str> = select.paths.iter().flatten().map(Path::head).collect();
    heads.sort_unstable();
    heads.dedup();
    let names: Vec<String> = heads.iter().map(|name| expressions.name(name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn filter(rest: &[&Condition], expressions: &mut ExpressionWriter) -> Option<String> {
    if rest.is_empty() {
        return None;
    }
    let all = Condition::And(rest.iter().map(|condition| (*condition).clone()).collect());
    Some(expressions.condition(&all))
}

/// Builds a `Query`. `hash` is the partition key's value, if it comes from a list of values.
pub fn query<'w>(
    select: &Select,
    keys: &Keys,
    hash: Option<&str>,
    options: &RequestOptions<'w>,
) -> Query<'w> {
    let mut expressions = ExpressionWriter::default();
    let projection = top_level_projection(select, &mut expressions);
    let mut rest = conjuncts(select.condition.as_ref());
    let mut clauses = Vec::new();
    for name in &keys.hash {
        let value = match hash {
            Some(value) => {
                // Drop the list condition, because each query handles one of its values.
                if let Some(at) = rest.iter().position(|c| listed(c, name).is_some()) {
                    rest.remove(at);
                }
                Some(value)
            }
            None => take_equality(&mut rest, name),
        };
        if let Some(value) = value {
            clauses.push(format!(
                "{} = {}",
                expressions.name(name),
                expressions.value(value)
            ));
        }
    }
    for name in &keys.range {
        if let Some(value) = take_equality(&mut rest, name) {
            clauses.push(format!(
                "{} = {}",
                expressions.name(name),
                expressions.value(value)
            ));
            continue;
        }
        if let Some(at) = rest.iter().position(|c| is_sort_key_condition(c, name)) {
            let test = rest.remove(at);
            clauses.push(expressions.condition(test));
        }
        break;
    }
    let filter = filter(&rest, &mut expressions);
    let is_descending = |name: &String| select.order.iter().any(|(by, down)| by == name && *down);
    Query {
        table_name: select.table.clone().into(),
        index_name: select.index.clone().map(Text::from),
        consistent_read: Some(Bool(options.consistent)),
        limit: options.limit.map(Int),
        exclusive_start_key: options.start.map(Attributes::Json),
        return_consumed_capacity: options.capacity.map(Text::from),
        projection_expression: projection.map(Text::from),
        filter_expression: filter.map(Text::from),
        expression_attribute_names: expressions.names(),
        expression_attribute_values: expressions.values(),
        key_condition_expression: Some(clauses.join(" AND ").into()),
        scan_index_forward: Some(Bool(!keys.range.iter().any(is_descending))),
        ..Query::default()
    }
}

/// Builds a `Scan`.
pub fn scan<'w>(select: &Select, options: &RequestOptions<'w>) -> Scan<'w> {
    let mut expressions = ExpressionWriter::default();
    let projection = top_level_projection(select, &mut expressions);
    let filter = filter(&conjuncts(select.condition.as_ref()), &mut expressions);
    Scan {
        table_name: select.table.clone().into(),
        index_name: select.index.clone().map(Text::from),
        consistent_read: Some(Bool(options.consistent)),
        limit: options.limit.map(Int),
        exclusive_start_key: options.start.map(Attributes::Json),
        return_consumed_capacity: options.capacity.map(Text::from),
        projection_expression: projection.map(Text::from),
        filter_expression: filter.map(Text::from),
        expression_attribute_names: expressions.names(),
        expression_attribute_values: expressions.values(),
        ..Scan::default()
    }
}

/// Splits a condition into the primary key and the remaining conditions. Returns `None` unless the
/// condition fixes the whole key.
fn primary_key<'c>(
    condition: Option<&'c Condition>,
    keys: &Keys,
) -> Option<(Checked<Item>, Vec<&'c Condition>)> {
    let mut rest = conjuncts(condition);
    let mut key = Vec::new();
    for name in keys.hash.iter().chain(&keys.range) {
        key.push((name, take_equality(&mut rest, name)?));
    }
    Some((json::item(key), rest))
}

/// Builds a `GetItem`. Returns `None` unless the statement selects one item by its primary key
/// alone.
pub fn get<'w>(select: &Select, keys: &Keys, options: &RequestOptions<'w>) -> Option<GetItem<'w>> {
    let (key, rest) = primary_key(select.condition.as_ref(), keys)?;
    if !rest.is_empty() || select.index.is_some() {
        return None;
    }
    let mut expressions = ExpressionWriter::default();
    // A single item is returned as `GetItem` returns it, with nested values inside their attributes
    // (as in DynamoDB Local).
    let projection = select.paths.as_ref().map(|paths| {
        let paths: Vec<String> = paths.iter().map(|path| expressions.path(path)).collect();
        paths.join(", ")
    });
    Some(GetItem {
        table_name: select.table.clone().into(),
        key: Some(Attributes::Parsed(key)),
        consistent_read: Some(Bool(options.consistent)),
        return_consumed_capacity: options.capacity.map(Text::from),
        projection_expression: projection.map(Text::from),
        expression_attribute_names: expressions.names(),
        attributes_to_get: None,
        native: None,
    })
}

/// Returns the primary key of the single item that a statement accesses, or `None` if it does not
/// specify a valid one.
pub fn key(statement: &Statement, keys: &Keys) -> Option<Item> {
    let condition = match statement {
        Statement::Select(select) => select.condition.as_ref(),
        Statement::Update { condition, .. } | Statement::Delete { condition, .. } => {
            Some(condition)
        }
        Statement::Insert { item, .. } => {
            let members = keys.hash.iter().chain(&keys.range).map(|name| {
                let (_, value) = item.iter().find(|(member, _)| member == name)?;
                Some((name, value.as_str()))
            });
            return json::item(members.collect::<Option<Vec<_>>>()?).0.ok();
        }
    };
    primary_key(condition, keys)?.0.0.ok()
}

/// Returns the error for a write that does not specify the whole primary key.
pub fn key_missing() -> Error {
    Error::validation("Where clause does not contain a mandatory equality on all key attributes")
}

/// Applies `function` to the partition key, which every item has, to test whether the item exists.
fn existence_test(function: &str, keys: &Keys, expressions: &mut ExpressionWriter) -> String {
    let name = keys.hash.first().map_or("", String::as_str);
    format!("{function}({})", expressions.name(name))
}

/// Combines an existence test with the statement's remaining conditions, using `operator`.
fn guarded(
    function: &str,
    operator: &str,
    rest: Vec<&Condition>,
    keys: &Keys,
    expressions: &mut ExpressionWriter,
) -> String {
    let test = existence_test(function, keys, expressions);
    if rest.is_empty() {
        return test;
    }
    // No parentheses are needed: nested conditions have their own, and `AND` binds more tightly
    // than `OR`.
    let all = Condition::And(rest.into_iter().cloned().collect());
    format!("{test} {operator} {}", expressions.condition(&all))
}

/// Builds a write from its condition and the placeholders of all its expressions.
fn action<'w>(
    table: &str,
    key: Option<Checked<Item>>,
    condition: Option<String>,
    expressions: &ExpressionWriter,
    options: &RequestOptions<'w>,
) -> WriteAction<'w> {
    WriteAction {
        table_name: table.to_owned().into(),
        key: key.map(Attributes::Parsed),
        condition_expression: condition.map(Text::from),
        expression_attribute_names: expressions.names(),
        expression_attribute_values: expressions.values(),
        return_values_on_condition_check_failure: options.on_failure.map(Text::from),
        ..WriteAction::default()
    }
}

/// Builds a put that requires the item not to exist.
///
/// # Errors
/// Returns [`Error::Validation`] if the item lacks a key attribute.
pub fn insert<'w>(
    table: &str,
    item: &[(String, String)],
    keys: &Keys,
    options: &RequestOptions<'w>,
) -> Result<WriteAction<'w>, Error> {
    let mut names = keys.hash.iter().chain(&keys.range);
    if let Some(name) = names.find(|name| item.iter().all(|(member, _)| member != *name)) {
        return Err(Error::validation(format!(
            "Key attribute should be present in the item: Key {name}"
        )));
    }
    let mut expressions = ExpressionWriter::default();
    let condition = existence_test("attribute_not_exists", keys, &mut expressions);
    let item = json::item(item.iter().map(|(name, value)| (name, value.as_str())));
    Ok(WriteAction {
        item: Some(Attributes::Parsed(item)),
        ..action(table, None, Some(condition), &expressions, options)
    })
}

/// Builds an update that requires the item to exist.
///
/// # Errors
/// Returns [`Error::Validation`] if the condition does not fix the whole key.
pub fn update<'w>(
    table: &str,
    changes: &[Change],
    condition: &Condition,
    keys: &Keys,
    options: &RequestOptions<'w>,
) -> Result<WriteAction<'w>, Error> {
    let (key, rest) = primary_key(Some(condition), keys).ok_or_else(key_missing)?;
    let mut expressions = ExpressionWriter::default();
    let update = expressions.update(changes);
    let condition = guarded("attribute_exists", "AND", rest, keys, &mut expressions);
    Ok(WriteAction {
        update_expression: Some(update.into()),
        ..action(table, Some(key), Some(condition), &expressions, options)
    })
}

/// Builds a delete.
///
/// # Errors
/// Returns [`Error::Validation`] if the condition does not fix the whole key.
pub fn delete<'w>(
    table: &str,
    condition: &Condition,
    keys: &Keys,
    options: &RequestOptions<'w>,
) -> Result<WriteAction<'w>, Error> {
    let (key, rest) = primary_key(Some(condition), keys).ok_or_else(key_missing)?;
    let mut expressions = ExpressionWriter::default();
    let condition = filter(&rest, &mut expressions);
    Ok(action(table, Some(key), condition, &expressions, options))
}

/// Builds a delete for a transaction, whose condition does not fail if the item is absent.
///
/// # Errors
/// Returns [`Error::Validation`] if the condition does not fix the whole key.
pub fn delete_if_exists<'w>(
    table: &str,
    condition: &Condition,
    keys: &Keys,
    options: &RequestOptions<'w>,
) -> Result<WriteAction<'w>, Error> {
    let (key, rest) = primary_key(Some(condition), keys).ok_or_else(key_missing)?;
    let mut expressions = ExpressionWriter::default();
    let condition = (!rest.is_empty())
        .then(|| guarded("attribute_not_exists", "OR", rest, keys, &mut expressions));
    Ok(action(table, Some(key), condition, &expressions, options))
}

/// Builds a condition check that requires the item to exist and satisfy the condition. Returns
/// `None` unless the condition fixes the whole key and has at least one other term.
pub fn check<'w>(
    table: &str,
    condition: &Condition,
    keys: &Keys,
    options: &RequestOptions<'w>,
) -> Option<WriteAction<'w>> {
    let (key, rest) = primary_key(Some(condition), keys)?;
    if rest.is_empty() {
        return None;
    }
    let mut expressions = ExpressionWriter::default();
    let condition = guarded("attribute_exists", "AND", rest, keys, &mut expressions);
    Some(action(
        table,
        Some(key),
        Some(condition),
        &expressions,
        options,
    ))
}
