//! The validation rules of a pipeline.

use std::collections::BTreeSet;

use kv_model::expression::RESERVED_WORDS;
use kv_rules::check::{
    Check, among, at, custom, duration_from, duration_in, each, exactly_one, has, is, items, keys,
    matches, of_spec, quantity_in, size, text, values, within,
};
use kv_rules::{Rule, Rules, names, rule};

use crate::lambda::RUNTIME_API;

/// The paths that cannot change, because the checkpoints and the stored totals depend on them.
pub const IMMUTABLE: [&str; 12] = [
    "source.table",
    "source.remote.region",
    "sink.copy.table",
    "sink.copy.remote.region",
    "sink.openSearch.index",
    "sink.postgres.table",
    "sink.table",
    "aggregate.groupBy",
    "aggregate.window",
    "aggregate.values",
    "aggregate.sample",
    "aggregate.tiers",
];

const SINKS: [&str; 8] = [
    "webhook",
    "kafka",
    "objectStore",
    "copy",
    "lambda",
    "openSearch",
    "postgres",
    "table",
];

const ATTRIBUTE: &str = "[a-zA-Z][-a-zA-Z0-9_]{0,63}";

/// The grammar of condition expressions, except that parentheses need not be balanced.
macro_rules! grammar {
    (name) => {
        r"[#:a-z_][#\w.\[\]]*"
    };
    (operand) => {
        concat!(r"(size\s*\(\s*)?", grammar!(name), r"[\s)]*")
    };
    (term) => {
        concat!(
            r"(\s|\(|not\b)*(",
            grammar!(operand),
            r"(=|<>|<=?|>=?|\bbetween\s+",
            grammar!(operand),
            r"\band\b|\bin[\s(]+(",
            grammar!(operand),
            r",\s*)*)[\s(]*",
            grammar!(operand),
            r"|(attribute_(not_)?exists|(attribute_type|begins_with|contains)\s*\(\s*",
            grammar!(operand),
            r",)[\s(]*",
            grammar!(operand),
            ")"
        )
    };
    (condition) => {
        concat!(
            "(?i:",
            grammar!(term),
            r"(\b(and|or)\b",
            grammar!(term),
            ")*)"
        )
    };
}

/// The rules of the fields that the workers read.
pub static RULES: Rules = Rules::new(|| {
    let duration = |path| {
        let message = "must be a duration of at least 1s, such as 30s, 5m or 24h";
        rule(path, duration_from("1s"), message)
    };
    let interval = |path| {
        let message = "must be a duration from 1s to 5m";
        rule(path, duration_in("1s", "5m"), message)
    };
    let has_tls = || of_spec(is("sink.kafka.tls", true));
    let mut all = vec![
        rule(
            "source",
            exactly_one(["table", "http"].map(has)),
            "must have either table or http",
        ),
        rule("source.table", names::table(), names::TABLE),
        requires("source.start", "source.table"),
        rule(
            "source.start",
            !among(&["Snapshot"]) | !of_spec(has("aggregate")),
            "must not be Snapshot with spec.aggregate, because new items would count twice",
        ),
        rule(
            "source.readUnitsPerSecond",
            within(1..),
            "must be at least 1",
        ),
        requires("source.readUnitsPerSecond", "source.table"),
        requires("source.remote", "source.table"),
        rule(
            "source.remote",
            !of_spec(has("aggregate") | has("sink.openSearch")),
            "cannot be combined with spec.aggregate or spec.sink.openSearch, which need the \
             sequence numbers of ringkv; copy the table into the cluster first",
        ),
        requires("source.http", "aggregate"),
        secret("source.http.secretName"),
        rule(
            "filter",
            matches(grammar!(condition)),
            "must be a condition expression, such as attribute_exists(fare) or fare > :min",
        ),
        rule(
            "filter",
            custom("size($it.split('(')) == size($it.split(')'))", |it, _| {
                text(it).matches('(').count() == text(it).matches(')').count()
            }),
            "must have balanced parentheses",
        ),
        rule(
            "filter",
            !matches(&reserved_pattern()),
            "must use a #name of spec.filterNames for an attribute whose name is a reserved word \
             in DynamoDB, such as status",
        ),
        rule(
            "filter",
            uses_placeholders('#', "filterNames"),
            "must use exactly the #names of spec.filterNames",
        ),
        rule(
            "filter",
            uses_placeholders(':', "filterValues"),
            "must use exactly the :values of spec.filterValues",
        ),
        rule(
            "filter",
            !of_spec(has("sink.copy") | has("sink.openSearch") | has("sink.postgres")),
            "cannot be combined with the sinks copy, openSearch and postgres, which would keep \
             items that no longer match",
        ),
        requires("filterNames", "filter"),
        rule(
            "filterNames",
            keys(matches(r"#\w+")),
            "must have keys such as #name",
        ),
        requires("filterValues", "filter"),
        rule(
            "filterValues",
            keys(matches(r":\w+")),
            "must have keys such as :value",
        ),
        requires("aggregate", "sink.table"),
        rule(
            "aggregate.groupBy",
            size(..=8),
            "must list at most 8 attributes",
        ),
        rule(
            "aggregate.groupBy",
            each(matches(ATTRIBUTE)),
            "must list attribute names of letters, digits, '_' and '-' that start with a letter",
        ),
        duration("aggregate.window.size"),
        duration("aggregate.window.lateness"),
        rule(
            "aggregate.window.lateness",
            of_spec(has("aggregate.window.timeAttribute")),
            "requires timeAttribute",
        ),
        rule(
            "aggregate.window.timeAttribute",
            matches(ATTRIBUTE),
            "must be an attribute name of letters, digits, '_' and '-' that starts with a letter",
        ),
        rule(
            "aggregate.values",
            size(1..=16),
            "must have 1 to 16 entries",
        ),
        rule(
            "aggregate.values",
            keys(matches(ATTRIBUTE)),
            "must have names of letters, digits, '_' and '-' that start with a letter",
        ),
        rule(
            "aggregate.values",
            values(matches(&format!(r"count|(sum|min|max|avg)\({ATTRIBUTE}\)"))),
            "must be count, sum(attribute), min(attribute), max(attribute) or avg(attribute)",
        ),
        rule(
            "aggregate",
            has_free_value_names(),
            "must not name a value id, windowStart or after an attribute of groupBy",
        ),
        rule(
            "aggregate.sample",
            custom("double($it) > 0.0 && double($it) <= 1.0", |it, _| {
                it.as_f64().is_some_and(|share| share > 0.0 && share <= 1.0)
            }),
            "must be above 0 and at most 1",
        ),
        interval("aggregate.flushInterval"),
        rule(
            "aggregate.memoryLimit",
            quantity_in("1Mi", "9999Mi"),
            "must be a size from 1Mi to 9999Mi",
        ),
        rule("aggregate.tiers", within(1..=3), "must be from 1 to 3"),
        rule(
            "sink",
            exactly_one(SINKS.map(has)),
            "must have exactly one of webhook, kafka, objectStore, copy, lambda, openSearch, \
             postgres and table",
        ),
        rule("sink.table", names::table(), names::TABLE),
        requires("sink.table", "aggregate"),
        rule(
            "sink.table",
            differs_from_source(),
            "must differ from spec.source.table",
        ),
        rule(
            "sink.webhook.url",
            matches(r"https?://[-\w.:\[\]]+([/?][^#\s]*)?"),
            "must be an http:// or https:// URL without credentials",
        ),
        secret("sink.webhook.secretName"),
        rule(
            "sink.webhook.batchSize",
            within(1..=1000),
            "must be from 1 to 1000",
        ),
        rule(
            "sink.webhook.maxAttempts",
            within(1..=10_000),
            "must be from 1 to 10000",
        ),
        rule(
            "sink.kafka.brokers",
            size(1..=16),
            "must list 1 to 16 brokers",
        ),
        rule(
            "sink.kafka.brokers",
            each(matches(r"[-\w.:\[\]]+:[0-9]{1,5}")),
            "must list brokers as host:port",
        ),
        rule(
            "sink.kafka.topic",
            matches("[a-zA-Z0-9_.-]{1,249}"),
            "must be 1 to 249 characters from a-z, A-Z, 0-9, '_', '.' and '-'",
        ),
        rule(
            "sink.kafka.sasl",
            of_spec(has("sink.kafka.secretName")),
            "requires secretName",
        ),
        rule(
            "sink.kafka.sasl",
            !among(&["PLAIN"]) | has_tls(),
            "PLAIN requires tls: true, because it sends the password as it is",
        ),
        rule(
            "sink.kafka.secretName",
            of_spec(has("sink.kafka.sasl")) | has_tls(),
            "requires sasl or tls: true",
        ),
        secret("sink.kafka.secretName"),
        rule(
            "sink.objectStore.url",
            matches(r"(s3://[a-z0-9][-a-z0-9.]*|file:///[^?#/\s]+)(/[^?#/\s]+)*/?"),
            "must be s3://bucket, s3://bucket/prefix or file:///directory",
        ),
        rule(
            "sink.objectStore.endpoint",
            names::endpoint(),
            names::ENDPOINT,
        ),
        rule(
            "sink.objectStore.region",
            matches(r"[-\w]+"),
            "must consist of letters, digits and '-'",
        ),
        secret("sink.objectStore.secretName"),
        interval("sink.objectStore.flushInterval"),
    ];
    all.extend(
        ["source.remote", "sink.copy.remote"]
            .into_iter()
            .flat_map(remote),
    );
    all.extend(mirrors());
    all.extend(lambda());
    all
});

fn secret(path: &str) -> Rule {
    rule(path, names::object(), names::SECRET)
}

/// Returns the rules of the remote service at `path`.
fn remote(path: &str) -> [Rule; 4] {
    let field = |name: &str| format!("{path}.{name}");
    let endpoint = |name| rule(&field(name), names::endpoint(), names::ENDPOINT);
    [
        rule(
            &field("region"),
            matches("[-a-z0-9]{1,63}"),
            "must consist of lowercase letters, digits and '-', such as eu-west-1",
        ),
        endpoint("endpoint"),
        endpoint("streamsEndpoint"),
        secret(&field("secretName")),
    ]
}

/// Returns the rules of the sinks that keep a mirror of the table.
fn mirrors() -> Vec<Rule> {
    vec![
        rule("sink.copy.table", names::table(), names::TABLE),
        rule(
            "sink.copy.table",
            of_spec(has("source.remote") | has("sink.copy.remote")) | differs_from_source(),
            "must differ from spec.source.table, unless one of the tables is remote",
        ),
        rule(
            "sink.copy",
            of_spec(at("source.start", among(&["Snapshot"]))),
            "requires spec.source.start to be Snapshot, because the copy would lack the existing \
             items",
        ),
        rule("sink.openSearch.url", names::endpoint(), names::ENDPOINT),
        rule(
            "sink.openSearch.index",
            matches("[a-z0-9][-a-z0-9_.]{0,199}"),
            "must consist of a-z, 0-9, '_', '.' and '-', and start with a letter or a digit",
        ),
        secret("sink.openSearch.secretName"),
        rule(
            "sink.postgres.url",
            matches(r"postgres(ql)?://[-\w.:\[\]]+/[-\w.]+"),
            "must be postgres://host:port/database, without credentials or parameters",
        ),
        rule(
            "sink.postgres.table",
            matches("([a-z_][a-z0-9_]{0,62}[.])?[a-z_][a-z0-9_]{0,62}"),
            "must be table or schema.table, where each name consists of a-z, 0-9 and '_'",
        ),
        secret("sink.postgres.secretName"),
    ]
}

fn lambda() -> Vec<Rule> {
    vec![
        rule(
            "sink.lambda.image",
            matches(r"\S+"),
            "must be the name of a container image",
        ),
        rule(
            "sink.lambda.command",
            size(1..=32),
            "must have 1 to 32 words",
        ),
        rule(
            "sink.lambda.env",
            keys(matches(r"[a-zA-Z_]\w{0,127}") & !among(&[RUNTIME_API])),
            "must have names of letters, digits and '_', other than AWS_LAMBDA_RUNTIME_API",
        ),
        secret("sink.lambda.secretName"),
        rule(
            "sink.lambda.concurrency",
            within(1..=16),
            "must be from 1 to 16",
        ),
        rule(
            "sink.lambda.timeout",
            duration_in("1s", "15m"),
            "must be a duration from 1s to 15m",
        ),
        rule(
            "sink.lambda.memory",
            quantity_in("64Mi", "10Gi"),
            "must be a size from 64Mi to 10Gi",
        ),
        rule(
            "sink.lambda.batchSize",
            within(1..=1000),
            "must be from 1 to 1000",
        ),
        rule(
            "sink.lambda.maxAttempts",
            within(1..=10_000),
            "must be from 1 to 10000",
        ),
    ]
}

fn differs_from_source() -> Check {
    custom(
        "!has(self.source.table) || self.source.table != $it",
        |it, spec| spec["source"]["table"] != *it,
    )
}

fn requires(path: &str, other: &str) -> Rule {
    rule(path, of_spec(has(other)), &format!("requires spec.{other}"))
}

fn has_free_value_names() -> Check {
    let cel = "!('id' in $it.values) && !('windowStart' in $it.values) && \
        (!has($it.groupBy) || $it.groupBy.all(name, !(name in $it.values)))";
    custom(cel, |aggregate, _| {
        let groups = items(&aggregate["groupBy"]).iter().map(text);
        let mut taken = groups.chain(["id", "windowStart"]);
        taken.all(|name| aggregate["values"].get(name).is_none())
    })
}

/// The placeholders with this prefix in the expression are the keys of this field of the spec.
fn uses_placeholders(prefix: char, field: &'static str) -> Check {
    let used = format!("$it.findAll('{prefix}[a-zA-Z0-9_]*')");
    let cel = format!(
        "(has(self.{field}) ? ({used}.all(one, one in self.{field}) && \
         self.{field}.all(key, key in {used})) : !$it.contains('{prefix}'))"
    );
    custom(cel, move |expression, spec| {
        let entries = spec[field].as_object().into_iter().flatten();
        let declared: BTreeSet<String> = entries.map(|(key, _)| key.clone()).collect();
        declared == placeholders(text(expression), prefix)
    })
}

/// Returns the pattern of an expression that has a reserved word where it is neither an operator, a
/// function nor part of a placeholder.
fn reserved_pattern() -> String {
    let is_name = |word: &&str| !["AND", "BETWEEN", "IN", "NOT", "OR"].contains(word);
    let words: Vec<&str> = RESERVED_WORDS.split(' ').filter(is_name).collect();
    format!(r"(?is:(.*[^#:\w])?({})\b\s*([^\s(].*)?)", words.join("|"))
}

/// Returns the placeholders of an expression that start with `prefix`.
fn placeholders(expression: &str, prefix: char) -> BTreeSet<String> {
    let is_end = |one: char| !one.is_ascii_alphanumeric() && one != '_';
    let rests = expression.split(prefix).skip(1);
    let names = rests.filter_map(|rest| rest.split(is_end).next());
    names.map(|name| format!("{prefix}{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_of_filters_accepts_condition_expressions() {
        for filter in [
            "attribute_exists(fare)",
            "attribute_not_exists (a.b[0].#c)",
            "a=:v",
            "NOT (a <> :v) and (b<=c OR not begins_with(#d, :p))",
            "size(a) BETWEEN :low AND :high AND size (b) > size(c)",
            "(a IN (:x, :y,:z))or(contains(b,:x))",
            "notes >= :v AND android < :v\n",
        ] {
            assert!(matches(grammar!(condition)).accepts(filter), "{filter}");
        }
    }

    #[test]
    fn only_attribute_names_count_as_reserved_words() {
        for (filter, is_reserved) in [
            ("status = :v", true),
            ("attribute_exists(a.Name)", true),
            ("a = :v AND\nsize IN (:v)", true),
            ("a < total", true),
            (
                "NOT #status IN (:status) or size (names_) BETWEEN :a AND :b",
                false,
            ),
        ] {
            assert_eq!(
                matches(&reserved_pattern()).accepts(filter),
                is_reserved,
                "{filter}"
            );
        }
    }

    #[test]
    fn the_pattern_of_filters_rejects_common_mistakes() {
        for filter in [
            "",
            "fare",
            "fare > 10",
            "city = 'Oslo'",
            "a == :v",
            "a != :v",
            "a = :v &&  b = :v",
            "a = :v AND",
            "exists(fare)",
            "begins_with(a)",
            "a BETWEEN :v",
        ] {
            assert!(!matches(grammar!(condition)).accepts(filter), "{filter}");
        }
    }
}
