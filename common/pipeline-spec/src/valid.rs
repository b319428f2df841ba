//! A validated pipeline. Later stages never look at the raw spec.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_model::AttributeValue;
use kv_model::expression::{Condition, Kind, Placeholders, parse_condition};
use kv_rules::check::lookup;
use kv_rules::{Violation, names, parse};
use serde_json::Value;

use crate::rules;
use crate::spec::{
    Aggregate, FilterValue, Kafka, Lambda, ObjectStore, OpenSearch, Postgres, Remote, Sink, Source,
    Spec, Start, TableCopy, Webhook,
};

/// A valid pipeline.
#[derive(Clone, Debug)]
pub struct Pipeline {
    pub name: String,
    pub input: Input,
    /// The service that has the source table, unless the cluster has it.
    pub remote: Option<Remote>,
    /// The limit of a snapshot, in read capacity units per second.
    pub read_limit: Option<f64>,
    pub filter: Option<Condition>,
    /// The JSON of the filter with its names and values, if there is a filter.
    pub filter_text: Option<String>,
    pub output: Output,
    /// See [`Spec::secret_name`].
    pub secret_name: Option<String>,
    /// The JSON of each field in [`rules::IMMUTABLE`] that is set, by path.
    pub immutable: BTreeMap<String, String>,
}

/// The source of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Table { name: String, start: Start },
    Http,
}

/// What a pipeline does with its records.
#[derive(Clone, Debug)]
pub enum Output {
    Webhook(Webhook),
    Kafka(Kafka),
    /// The bucket, and how long records are collected for one object.
    Objects(ObjectStore, Duration),
    Lambda(Lambda),
    Copy(TableCopy),
    OpenSearch(OpenSearch),
    Postgres(Postgres),
    Totals(Aggregation),
}

impl Output {
    /// Returns whether the sink holds the current state of each item, instead of its changes.
    pub fn is_mirror(&self) -> bool {
        matches!(
            self,
            Output::Copy(_) | Output::OpenSearch(_) | Output::Postgres(_)
        )
    }
}

/// The settings of an aggregation.
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregation {
    pub table: String,
    pub group_by: Vec<String>,
    pub window: Option<Window>,
    /// The computed attributes, ordered by name.
    pub values: Vec<Total>,
    pub sample: f64,
    pub flush_interval: Duration,
    pub memory_bytes: usize,
    pub tiers: usize,
}

/// Tumbling windows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    pub seconds: u64,
    pub time_attribute: Option<String>,
    pub lateness_seconds: Option<u64>,
}

/// One computed attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Total {
    pub name: String,
    pub function: Function,
    /// The attribute of the events. It is empty for [`Function::Count`].
    pub attribute: String,
}

/// An aggregate function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    Count,
    Sum,
    Min,
    Max,
    Average,
}

fn violation(path: &str, message: impl ToString) -> Vec<Violation> {
    vec![Violation {
        path: path.to_owned(),
        message: message.to_string(),
    }]
}

impl Pipeline {
    /// Validates a spec.
    ///
    /// # Errors
    /// The violations, of which there is at least one.
    pub fn new(name: &str, spec: &Spec) -> Result<Pipeline, Vec<Violation>> {
        if !names::resource().accepts(name) {
            return Err(violation("metadata.name", names::RESOURCE));
        }
        let json = serde_json::to_value(spec).map_err(|error| violation("spec", error))?;
        let broken = rules::RULES
            .iter()
            .filter_map(|rule| rule.violation(&json, None));
        let violations: Vec<Violation> = broken.collect();
        if !violations.is_empty() {
            return Err(violations);
        }
        let Source {
            table,
            start,
            read_units_per_second,
            remote,
            http: _,
        } = spec.source.clone();
        let output = output(spec).ok_or_else(|| violation("spec.sink", "is incomplete"))?;
        let start = start.or(output.is_mirror().then_some(Start::Snapshot));
        let input = table.map_or(Input::Http, |name| Input::Table {
            name,
            start: start.unwrap_or_default(),
        });
        let entry =
            |path: &str| Some((path.to_owned(), lookup(&json, path).map(Value::to_string)?));
        Ok(Pipeline {
            name: name.to_owned(),
            input,
            remote,
            read_limit: read_units_per_second.map(f64::from),
            filter: filter(spec)?,
            filter_text: spec.filter.as_ref().map(|filter| {
                serde_json::json!([filter, spec.filter_names, spec.filter_values]).to_string()
            }),
            output,
            secret_name: spec.secret_name().map(str::to_owned),
            immutable: rules::IMMUTABLE.into_iter().filter_map(entry).collect(),
        })
    }

    /// Returns the settings of the aggregation, if the pipeline aggregates.
    pub fn aggregation(&self) -> Option<&Aggregation> {
        match &self.output {
            Output::Totals(aggregation) => Some(aggregation),
            _ => None,
        }
    }
}

fn filter(spec: &Spec) -> Result<Option<Condition>, Vec<Violation>> {
    let Some(text) = &spec.filter else {
        return Ok(None);
    };
    let mut values = BTreeMap::new();
    for (
        key,
        FilterValue {
            string,
            number,
            boolean,
        },
    ) in spec.filter_values.iter().flatten()
    {
        let path = format!("spec.filterValues.{key}");
        let value = match (string, number, boolean) {
            (Some(text), None, None) => AttributeValue::S(text.clone()),
            (None, Some(text), None) => {
                AttributeValue::N(text.parse().map_err(|error| violation(&path, error))?)
            }
            (None, None, Some(flag)) => AttributeValue::Bool(*flag),
            _ => {
                return Err(violation(
                    &path,
                    "must have exactly one of string, number and boolean",
                ));
            }
        };
        values.insert(key.clone(), value);
    }
    let invalid = |error| violation("spec.filter", error);
    let values = spec.filter_values.is_some().then_some(values);
    let mut placeholders = Placeholders::new(spec.filter_names.clone(), values).map_err(invalid)?;
    let condition = parse_condition(Kind::Filter, text, &mut placeholders).map_err(invalid)?;
    placeholders.check_all_used().map_err(invalid)?;
    Ok(Some(condition))
}

/// Converts the sink. Returns `None` only for a spec that violates a rule.
fn output(spec: &Spec) -> Option<Output> {
    let Sink {
        webhook,
        kafka,
        object_store,
        copy,
        lambda,
        open_search,
        postgres,
        table,
    } = spec.sink.clone();
    if let Some(store) = object_store {
        let interval = parse::duration(store.flush_interval.as_deref().unwrap_or("1m"))?;
        return Some(Output::Objects(store, interval));
    }
    let totals = || aggregation(spec.aggregate.clone()?, table?).map(Output::Totals);
    webhook
        .map(Output::Webhook)
        .or(kafka.map(Output::Kafka))
        .or(lambda.map(Output::Lambda))
        .or(copy.map(Output::Copy))
        .or(open_search.map(Output::OpenSearch))
        .or(postgres.map(Output::Postgres))
        .or_else(totals)
}

fn aggregation(aggregate: Aggregate, table: String) -> Option<Aggregation> {
    let Aggregate {
        group_by,
        window,
        values,
        sample,
        flush_interval,
        memory_limit,
        tiers,
    } = aggregate;
    let window = match window {
        Some(window) => Some(Window {
            seconds: seconds(&window.size)?,
            time_attribute: window.time_attribute,
            lateness_seconds: window.lateness.as_deref().and_then(seconds),
        }),
        None => None,
    };
    let memory_bytes = parse::bytes(memory_limit.as_deref().unwrap_or("64Mi"))?;
    Some(Aggregation {
        table,
        group_by: group_by.unwrap_or_default(),
        window,
        values: values.into_iter().map(total).collect::<Option<_>>()?,
        sample: sample.unwrap_or(1.0),
        flush_interval: parse::duration(flush_interval.as_deref().unwrap_or("1s"))?,
        memory_bytes: usize::try_from(memory_bytes).ok()?,
        tiers: usize::try_from(tiers.unwrap_or(1)).ok()?,
    })
}

fn total((name, text): (String, String)) -> Option<Total> {
    let (function, attribute) = text.split_once('(').unwrap_or((text.as_str(), ")"));
    let function = match function {
        "count" => Function::Count,
        "sum" => Function::Sum,
        "min" => Function::Min,
        "max" => Function::Max,
        "avg" => Function::Average,
        _ => return None,
    };
    Some(Total {
        name,
        function,
        attribute: attribute.strip_suffix(')')?.to_owned(),
    })
}

fn seconds(duration: &str) -> Option<u64> {
    parse::duration(duration).map(|time| time.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(yaml: &str) -> Result<Pipeline, String> {
        let spec = serde_yaml::from_str(yaml).unwrap();
        Pipeline::new("rides", &spec).map_err(|violations| violations[0].to_string())
    }

    #[test]
    fn an_aggregation_gets_its_defaults() {
        let pipeline = validate(
            "{source: {http: {}}, sink: {table: totals}, aggregate: {window: {size: 2m}, \
            values: {rides: count, mean: avg(fare)}}}",
        );
        let total = |name: &str, function, attribute: &str| Total {
            name: name.into(),
            function,
            attribute: attribute.into(),
        };
        let expected = Aggregation {
            table: "totals".into(),
            group_by: Vec::new(),
            window: Some(Window {
                seconds: 120,
                time_attribute: None,
                lateness_seconds: None,
            }),
            values: vec![
                total("mean", Function::Average, "fare"),
                total("rides", Function::Count, ""),
            ],
            sample: 1.0,
            flush_interval: Duration::from_secs(1),
            memory_bytes: 64 << 20,
            tiers: 1,
        };
        assert_eq!(pipeline.unwrap().aggregation(), Some(&expected));
    }

    #[test]
    fn filters_are_parsed_with_their_placeholders() {
        let with = |filter: &str| {
            validate(&format!(
                "{{source: {{table: rides}}, sink: {{webhook: {{url: 'http://a'}}}}, {filter}}}"
            ))
        };
        let filter = with("filter: 'fare > :min', filterValues: {':min': {number: '10'}}");
        let filter = filter.unwrap().filter.unwrap();
        let matches = |fare: u32| {
            filter.matches(Some(
                &[("fare".into(), AttributeValue::N(fare.into()))].into(),
            ))
        };
        assert!(matches(11) && !matches(10));
        for (filter, error) in [
            ("filter: 'attribute_exists(status)'", "reserved word"),
            ("filter: '((a = b))'", "redundant parentheses"),
            (
                "filter: 'a > :b', filterValues: {':c': {number: '1'}}",
                "exactly the :values",
            ),
            (
                "filter: 'a > :b', filterValues: {':b': {number: x}}",
                "spec.filterValues.:b",
            ),
            ("filter: 'a > :b', filterValues: {':b': {}}", "exactly one"),
        ] {
            let message = with(filter).unwrap_err();
            assert!(message.contains(error), "{message}");
        }
    }
}
