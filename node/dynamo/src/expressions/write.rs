//! The update and condition expressions of a single-item write.
//!
//! The partition evaluates the expressions; the gateway only validates them. Expressions that are
//! in the cache are therefore not parsed at all, unless they touch a key attribute.

use kv_api::Expression;
use kv_api::tables::Table;
use kv_model::encoding::item;
use kv_model::expression::{Condition, Kind, Limits, Path, Update, parse_condition, parse_update};

use super::cache::{CacheEntry, CacheKey, Touched};
use super::{Expressions, Uses, check_condition_keys};
use crate::error::Error;
use crate::input::{Names, Values};
use crate::values::Layer;
use crate::{keys, legacy};

/// The unvalidated expressions and placeholders of a request.
#[derive(Clone, Debug)]
pub struct RawExpressions<'a> {
    pub update: Option<&'a str>,
    pub condition: Option<&'a str>,
    pub names: Option<Names>,
    pub values: Option<Values<'a>>,
}

/// Expressions that are ready to be sent, once they have been checked against the table's keys.
#[derive(Debug)]
pub struct WriteExpressions {
    pub update: Option<Expression>,
    pub condition: Option<Expression>,
    state: State,
}

#[derive(Debug)]
enum State {
    Parsed(Trees),
    Cached(Touched),
}

#[derive(Debug)]
struct Trees {
    update: Option<Update>,
    condition: Option<Condition>,
}

impl WriteExpressions {
    /// Validates a request's expressions, or uses its legacy parameters if it has none. The caller
    /// has checked that the two are not mixed and that placeholders occur only with expressions
    /// ([`check_write_parameters`](super::check_write_parameters)).
    ///
    /// # Errors
    /// [`Error::Validation`] or a serialization error.
    pub fn new(
        sent: RawExpressions<'_>,
        (update, condition): (Option<Update>, Option<Condition>),
        layer: Layer,
        limits: Limits,
    ) -> Result<Self, Error> {
        if sent.update.is_none() && sent.condition.is_none() {
            return Ok(WriteExpressions {
                update: update.as_ref().map(|tree| legacy::wire(tree.to_source())),
                condition: condition
                    .as_ref()
                    .map(|tree| legacy::wire(tree.to_source())),
                state: State::Parsed(Trees { update, condition }),
            });
        }
        let cache_key = CacheKey::of(&sent, limits);
        if let Some(cached) = cache_key.as_ref().and_then(CacheKey::lookup) {
            return Ok(Self::from_cache(sent, cached));
        }
        let uses = [sent.update, sent.condition].map(|text| Uses::of(text.unwrap_or_default()));
        let parsed = Self::parse(sent, layer, limits)?;
        if let (Some(cache_key), State::Parsed(trees)) = (cache_key, &parsed.state)
            && trees
                .condition
                .iter()
                .all(Condition::validity_depends_only_on_types)
        {
            let touched = trees.touched();
            cache_key.insert(CacheEntry { touched, uses });
        }
        Ok(parsed)
    }

    fn parse(sent: RawExpressions<'_>, layer: Layer, limits: Limits) -> Result<Self, Error> {
        let mut all = Expressions::new(sent.names, sent.values, layer, limits)?;
        let update = sent.update.map(|text| all.update(text)).transpose()?;
        let condition = sent.condition.map(|text| all.condition(text)).transpose()?;
        all.check_all_used()?;
        Ok(WriteExpressions {
            update: sent.update.map(|text| all.wire(text)),
            condition: sent.condition.map(|text| all.wire(text)),
            state: State::Parsed(Trees { update, condition }),
        })
    }

    fn from_cache(sent: RawExpressions<'_>, cached: CacheEntry) -> Self {
        let values = sent.values.map(|Values(all)| {
            item::encode_ascending(all.iter().map(|(placeholder, value)| {
                let value = value.0.as_ref();
                (
                    &**placeholder,
                    value.expect("a cache key exists only for valid values"),
                )
            }))
        });
        let mut names = sent.names.unwrap_or_default().0;
        let mut values = values.unwrap_or_default();
        let [of_update, of_condition] = cached.uses;
        let wire = |text: &str, names, values| Expression {
            text: text.to_owned(),
            names,
            values,
        };
        let update = sent.update.map(|text| {
            let names = share(&mut names, of_update.names, of_condition.names);
            let values = share(&mut values, of_update.values, of_condition.values);
            wire(text, names, values)
        });
        let condition = sent.condition.map(|text| {
            let names = share(&mut names, of_condition.names, false);
            wire(text, names, share(&mut values, of_condition.values, false))
        });
        WriteExpressions {
            update,
            condition,
            state: State::Cached(cached.touched),
        }
    }

    /// Rejects invalid uses of the key attributes of `table` and of its indexes.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_keys(&self, table: &Table) -> Result<(), Error> {
        match &self.state {
            State::Parsed(trees) => trees.check_keys(table),
            State::Cached(touched) if touched.iter().any(|name| keys::is_key(table, name)) => {
                self.trees()?.check_keys(table)
            }
            State::Cached(_) => Ok(()),
        }
    }

    fn trees(&self) -> Result<Trees, Error> {
        let update = |wire: &Expression| -> Result<_, Error> {
            Ok(parse_update(&wire.text, &mut wire.placeholders()?)?)
        };
        let condition = |wire: &Expression| -> Result<_, Error> {
            let mut placeholders = wire.placeholders()?;
            Ok(parse_condition(
                Kind::Condition,
                &wire.text,
                &mut placeholders,
            )?)
        };
        Ok(Trees {
            update: self.update.as_ref().map(update).transpose()?,
            condition: self.condition.as_ref().map(condition).transpose()?,
        })
    }
}

/// Takes a placeholder map if the expression needs it. Clones only if the next one needs it too.
fn share<T: Clone + Default>(all: &mut T, is_needed: bool, is_needed_again: bool) -> T {
    match (is_needed, is_needed_again) {
        (false, _) => T::default(),
        (true, false) => std::mem::take(all),
        (true, true) => all.clone(),
    }
}

impl Trees {
    /// Returns the attributes that [`Trees::check_keys`] could reject if they were keys.
    fn touched(&self) -> Touched {
        let written = self.update.iter().flat_map(Update::paths);
        let read = self.update.iter().flat_map(Update::all_paths);
        let read = read.chain(self.condition.iter().flat_map(Condition::paths));
        let paths = written.chain(read.filter(|path| path.is_nested()));
        let mut names: Vec<&str> = paths.map(Path::head).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }

    fn check_keys(&self, table: &Table) -> Result<(), Error> {
        if let Some(update) = &self.update {
            update.check_no_key_attributes(&keys::names(&table.schema))?;
            keys::check_index_update(table, update)?;
        }
        match &self.condition {
            Some(condition) => check_condition_keys(condition, table),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const UPDATES: &[Option<&str>] = &[
        None,
        Some("SET #n = :a + :b"),
        Some("SET #n = :a, x = :b"),
        Some("ADD x :a DELETE #n :b"),
        Some("attribute_exists(x)"),
    ];
    const CONDITIONS: &[Option<&str>] = &[
        None,
        Some("attribute_exists(x)"),
        Some("#n < :a OR begins_with(x, :b)"),
        Some("NOT (#n = x AND y BETWEEN :a AND :b)"),
        Some("attribute_type(#n, :a) OR x = :b"),
    ];
    const NAMES: &[&str] = &["null", "{}", r##"{"#n":"x"}"##, r##"{"#n":"z"}"##];
    const VALUES: &[&str] = &[
        r#"{"N":"1"}"#,
        r#"{"N":"2"}"#,
        r#"{"N":"x"}"#,
        r#"{"S":"N"}"#,
        r#"{"S":"number"}"#,
        r#"{"SS":["a"]}"#,
    ];

    fn sent<'a>(
        texts: (Option<&'a str>, Option<&'a str>),
        names: &str,
        values: &'a str,
    ) -> RawExpressions<'a> {
        RawExpressions {
            update: texts.0,
            condition: texts.1,
            names: serde_json::from_str(names).unwrap(),
            values: serde_json::from_str(values).unwrap(),
        }
    }

    fn checked(sent: RawExpressions<'_>, limits: Limits) -> Result<WriteExpressions, Error> {
        WriteExpressions::new(sent, (None, None), Layer::Current, limits)
    }

    #[test]
    fn caches_expressions_by_text_and_value_types() {
        let is_cached = |text: &str, values, limits| {
            let sent = sent((Some(text), None), "null", values);
            matches!(checked(sent, limits).unwrap().state, State::Cached(_))
        };
        let (text, dynamodb) = ("SET a = :a", Limits::DynamoDb);
        assert!(!is_cached(text, r#"{":a":{"N":"1"}}"#, dynamodb));
        assert!(is_cached(text, r#"{":a":{"N":"2"}}"#, dynamodb));
        assert!(!is_cached(text, r#"{":a":{"N":"2"}}"#, Limits::None));
        assert!(!is_cached(text, r#"{":a":{"S":"2"}}"#, dynamodb));
        let long = format!("REMOVE {}", "a".repeat(3000));
        assert!(!is_cached(&long, "null", dynamodb) && !is_cached(&long, "null", dynamodb));
    }

    #[test]
    fn cached_result_equals_parsed_result() {
        let all = (select(UPDATES), select(CONDITIONS), select(NAMES));
        let pairs = prop::collection::vec((select(VALUES), select(VALUES)), 20);
        proptest!(|((update, condition, names) in all, pairs in pairs)| {
            prop_assume!(update.is_some() || condition.is_some());
            let maps = pairs.iter().map(|(a, b)| format!(r#"{{":b":{b},":a":{a}}}"#));
            for values in maps.chain(["null".to_owned(), "{}".to_owned()]) {
                let sent = sent((update, condition), names, &values);
                let parsed = WriteExpressions::parse(sent.clone(), Layer::Current, Limits::DynamoDb);
                let wires = |write: WriteExpressions| (write.update, write.condition);
                prop_assert_eq!(checked(sent, Limits::DynamoDb).map(wires), parsed.map(wires));
            }
        });
    }
}
