//! Parses the expressions of a request, and validates parameter combinations and placeholders.
//!
//! - `write`: the update and condition expressions of a single-item write.
//! - `cache`: a cache that lets such writes skip parsing.

mod cache;
mod write;

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api as api;
use kv_api::tables::Table;
use kv_model::encoding::item;
use kv_model::expression::{
    Condition, KeyExpression, Kind, Limits, Placeholders, Projection, Update, parse_condition,
    parse_key_condition, parse_projection, parse_update,
};
use kv_model::value::{AttributeValue, Item};
use memchr::memchr;

use super::error::Error;
use super::input::{Names, Text, Values};
use super::keys;
use super::values::{self, Layer};

pub use write::{RawExpressions, WriteExpressions};

/// The name of a parameter, and whether the request contains it.
pub type Parameter = (&'static str, bool);

/// Validates the combination of expression parameters, legacy parameters and placeholders.
///
/// `expressions` and `legacy` must be in the order in which DynamoDB lists them.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_parameters(
    expressions: &[Parameter],
    legacy: &[Parameter],
    names: bool,
    values: bool,
) -> Result<(), Error> {
    check_not_mixed(expressions, legacy, names)?;
    let valued: Vec<Parameter> = valued(expressions).collect();
    if values && valued.iter().all(|(_, given)| !given) {
        let list: Vec<&str> = valued.iter().map(|(name, _)| *name).collect();
        return Err(Error::validation(format!(
            "{VALUES_WITHOUT_EXPRESSION}: {} {} null",
            list.join(" and "),
            if list.len() > 1 { "are" } else { "is" }
        )));
    }
    Ok(())
}

/// Like [`check_parameters`], for single-item writes. Their message for values without an
/// expression is shorter (paritysuite/dynamodb-conformance, `error-messages/deleteItem`, October
/// 2026).
///
/// # Errors
/// [`Error::Validation`].
pub fn check_write_parameters(
    expressions: &[Parameter],
    legacy: &[Parameter],
    names: bool,
    values: bool,
) -> Result<(), Error> {
    check_not_mixed(expressions, legacy, names)?;
    if values && valued(expressions).all(|(_, given)| !given) {
        return Err(Error::validation(VALUES_WITHOUT_EXPRESSION));
    }
    Ok(())
}

const VALUES_WITHOUT_EXPRESSION: &str =
    "ExpressionAttributeValues can only be specified when using expressions";

/// Returns the expression parameters that may use value placeholders.
fn valued(expressions: &[Parameter]) -> impl Iterator<Item = Parameter> {
    let all = expressions.iter().copied();
    all.filter(|(name, _)| *name != "ProjectionExpression")
}

/// Rejects expressions mixed with legacy parameters, and attribute names without an expression.
fn check_not_mixed(
    expressions: &[Parameter],
    legacy: &[Parameter],
    names: bool,
) -> Result<(), Error> {
    let given = |all: &[Parameter]| -> Vec<&str> {
        all.iter()
            .filter(|(_, given)| *given)
            .map(|(name, _)| *name)
            .collect()
    };
    let has_any = |all: &[Parameter]| all.iter().any(|(_, given)| *given);
    if has_any(expressions) && has_any(legacy) {
        return Err(Error::validation(format!(
            "Can not use both expression and non-expression parameters in the same request: Non-expression \
             parameters: {{{}}} Expression parameters: {{{}}}",
            given(legacy).join(", "),
            given(expressions).join(", ")
        )));
    }
    if names && !has_any(expressions) {
        return Err(Error::validation(
            "ExpressionAttributeNames can only be specified when using expressions",
        ));
    }
    Ok(())
}

/// Tracks the placeholders of a request while its expressions are parsed.
#[derive(Debug, Default)]
pub struct Expressions {
    placeholders: Placeholders,
    names: BTreeMap<String, String>,
    values: Bytes,
}

impl Expressions {
    /// Validates the placeholder maps of a request. `layer` applies to the values, and `limits` to
    /// the expressions.
    ///
    /// # Errors
    /// [`Error::Validation`] or a serialization error.
    pub fn new(
        names: Option<Names>,
        values: Option<Values<'_>>,
        layer: Layer,
        limits: Limits,
    ) -> Result<Self, Error> {
        if names.is_none() && values.is_none() {
            return Ok(Expressions {
                placeholders: Placeholders::default().limited_by(limits),
                ..Expressions::default()
            });
        }
        let names = names.map(|names| names.0);
        // Invalid placeholder names are reported before invalid values.
        let (values, first_error) = values.map(|sent| take_values(sent, layer)).unzip();
        let sent_names = names.clone().unwrap_or_default();
        let encoded = values.as_ref().map(item::encode).unwrap_or_default();
        let placeholders = Placeholders::new(names, values)?.limited_by(limits);
        match first_error.flatten() {
            Some(error) => Err(error),
            None => Ok(Expressions {
                placeholders,
                names: sent_names,
                values: encoded,
            }),
        }
    }

    pub fn condition(&mut self, text: &str) -> Result<Condition, Error> {
        Ok(parse_condition(
            Kind::Condition,
            text,
            &mut self.placeholders,
        )?)
    }

    pub fn filter(&mut self, text: &str) -> Result<Condition, Error> {
        Ok(parse_condition(Kind::Filter, text, &mut self.placeholders)?)
    }

    pub fn update(&mut self, text: &str) -> Result<Update, Error> {
        Ok(parse_update(text, &mut self.placeholders)?)
    }

    pub fn key_condition(&mut self, text: &str) -> Result<KeyExpression, Error> {
        Ok(parse_key_condition(text, &mut self.placeholders)?)
    }

    pub fn projection(&mut self, text: &str) -> Result<Projection, Error> {
        Ok(parse_projection(text, &mut self.placeholders)?)
    }

    /// Rejects placeholders that no expression used.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_all_used(&self) -> Result<(), Error> {
        Ok(self.placeholders.check_all_used()?)
    }

    /// Bundles an expression with its placeholders, for sending to the partition.
    pub fn wire(&self, text: &str) -> api::Expression {
        let uses = Uses::of(text);
        api::Expression {
            text: text.to_owned(),
            names: if uses.names {
                self.names.clone()
            } else {
                BTreeMap::new()
            },
            values: if uses.values {
                self.values.clone()
            } else {
                Bytes::new()
            },
        }
    }
}

/// The kinds of placeholders that an expression uses. Only those maps are sent with it.
#[derive(Clone, Copy, Debug)]
struct Uses {
    names: bool,
    values: bool,
}

impl Uses {
    fn of(text: &str) -> Uses {
        Uses {
            names: memchr(b'#', text.as_bytes()).is_some(),
            values: memchr(b':', text.as_bytes()).is_some(),
        }
    }
}

/// Returns the values by placeholder, and the error for the first invalid one.
fn take_values(sent: Values<'_>, layer: Layer) -> (Item, Option<Error>) {
    let mut first_error = None;
    let mut parsed = Item::new();
    for (Text(key), value) in sent.0 {
        let value = values::take(value, layer).unwrap_or_else(|error| {
            first_error.get_or_insert(match error {
                // Only the older layer names the placeholder in its message.
                Error::Validation(message) if layer == Layer::Older => Error::Validation(format!(
                    "ExpressionAttributeValues contains invalid value: {message} for key {key}"
                )),
                other => other,
            });
            AttributeValue::Null
        });
        parsed.insert(key.into_owned(), value);
    }
    (parsed, first_error)
}

/// Rejects a condition with a nested path into a key attribute.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_condition_keys(condition: &Condition, table: &Table) -> Result<(), Error> {
    let paths = condition.paths();
    keys::check_scalars(table, paths.iter().copied())
}

/// The attributes that a read returns.
#[derive(Debug)]
pub struct Selection {
    pub projection: Projection,
    /// The same projection in the form that is sent to the partition.
    pub expression: api::Expression,
}

impl Selection {
    /// Parses a `ProjectionExpression`.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn parse(text: &str, expressions: &mut Expressions) -> Result<Self, Error> {
        let projection = expressions.projection(text)?;
        Ok(Selection {
            projection,
            expression: expressions.wire(text),
        })
    }

    /// Converts `AttributesToGet`.
    ///
    /// # Errors
    /// [`Error::Validation`] if a name is duplicated.
    pub fn from_attributes(names: &[Text<'_>]) -> Result<Self, Error> {
        let mut seen = std::collections::BTreeSet::new();
        if let Some(twice) = names.iter().find(|name| !seen.insert(&***name)) {
            return Err(Error::invalid(format_args!(
                "Duplicate value in attribute name: {}",
                &**twice
            )));
        }
        let projection = Projection::from_attributes(names.iter().map(|name| name.to_string()));
        let source = projection.to_source();
        let expression = api::Expression {
            text: source.text,
            names: source.names,
            values: Bytes::new(),
        };
        Ok(Selection {
            projection,
            expression,
        })
    }

    /// Returns the selected part of an encoded item, or all of it without a selection.
    ///
    /// # Errors
    /// [`Error::Internal`] if the item cannot be decoded.
    pub fn apply(selection: Option<&Self>, encoded: Bytes) -> Result<Bytes, Error> {
        let Some(selection) = selection else {
            return Ok(encoded);
        };
        let whole = item::decode(&encoded).map_err(|error| Error::undecodable("item", error))?;
        Ok(item::encode(&selection.projection.apply(&whole)))
    }

    /// Rejects nested paths into key attributes.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_keys(&self, table: &Table) -> Result<(), Error> {
        keys::check_scalars(table, self.projection.paths().iter())
    }
}
