//! The requirements from which rules are built. Each function defines one in CEL and in Rust. The
//! operators `!`, `&` and `|` combine them, with the precedence that they have in both languages.
//!
//! # Cost
//! The API server rejects a CRD if it estimates the cost of a rule above 10 million, or that of all
//! rules above 100 million. [`matches()`] costs about a tenth of the schema's `maxLength` for each
//! character of the pattern, and [`each`] multiplies a cost by `maxItems`. Older API servers assume
//! 3 MiB for an integer-or-string field, so each use of one costs at least 300,000.

use std::ops::{BitAnd, BitOr, Bound, Not, RangeBounds};
use std::sync::LazyLock;

use regex_lite::Regex;
use serde_json::Value;

use crate::parse;

/// Stands for the checked value in CEL.
pub(crate) const IT: &str = "$it";
/// The fields of the specs that are reserved words in CEL, which Kubernetes escapes.
const RESERVED_FIELDS: [&str; 2] = ["as", "namespace"];

type Holds = Box<dyn Fn(&Value, &Value) -> bool + Send + Sync>;

/// A requirement for one value of a spec.
pub struct Check {
    cel: String,
    holds: Holds,
}

impl Check {
    /// Returns the check in CEL, for the value that the expression `subject` selects.
    pub fn cel(&self, subject: &str) -> String {
        self.cel.replace(IT, subject)
    }

    /// Whether a value of `spec` passes the check.
    pub fn holds(&self, value: &Value, spec: &Value) -> bool {
        (self.holds)(value, spec)
    }

    /// Whether a text that belongs to no spec passes the check.
    pub fn accepts(&self, text: &str) -> bool {
        self.holds(&text.into(), &Value::Null)
    }

    /// Returns a name for a loop variable around this check, which none of its own loops has.
    fn variable(&self) -> String {
        format!("item{}", self.cel.matches(".all(").count())
    }
}

/// Defines a check in CEL and with an equivalent function of the value and the whole spec. In CEL,
/// `$it` is the value and `self` is the spec. A conditional expression needs parentheses.
pub fn custom(
    cel: impl Into<String>,
    holds: impl Fn(&Value, &Value) -> bool + Send + Sync + 'static,
) -> Check {
    Check {
        cel: cel.into(),
        holds: Box::new(holds),
    }
}

impl Not for Check {
    type Output = Self;

    fn not(self) -> Self {
        let cel = format!("!({})", self.cel);
        custom(cel, move |it, spec| !self.holds(it, spec))
    }
}

impl BitAnd for Check {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        let operands = [&self.cel, &other.cel].map(|cel| {
            if cel.contains("||") {
                format!("({cel})")
            } else {
                cel.clone()
            }
        });
        custom(operands.join(" && "), move |it, spec| {
            self.holds(it, spec) && other.holds(it, spec)
        })
    }
}

impl BitOr for Check {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        custom(format!("{} || {}", self.cel, other.cel), move |it, spec| {
            self.holds(it, spec) || other.holds(it, spec)
        })
    }
}

/// Exactly one of the checks passes.
pub fn exactly_one<const N: usize>(checks: [Check; N]) -> Check {
    let terms = checks
        .each_ref()
        .map(|one| format!("({} ? 1 : 0)", one.cel));
    custom(format!("{} == 1", terms.join(" + ")), move |it, spec| {
        checks.iter().filter(|one| one.holds(it, spec)).count() == 1
    })
}

/// The object has a field at this path.
pub fn has(path: &str) -> Check {
    let path = path.to_owned();
    custom(presence(&path).join(" && "), move |it, _| {
        lookup(it, &path).is_some()
    })
}

/// The field at this path is absent or passes the check.
pub fn at(path: &str, check: Check) -> Check {
    let path = path.to_owned();
    let is_absent = presence(&path).join(" || !");
    let cel = format!("!{is_absent} || {}", check.cel(&select(IT, &path)));
    custom(cel, move |it, spec| {
        lookup(it, &path).is_none_or(|field| check.holds(field, spec))
    })
}

/// The field at this path is present and has this value.
pub fn is(path: &'static str, value: impl Into<Value>) -> Check {
    let value = value.into();
    let cel = format!("{} == {}", select(IT, path), literal(&value));
    has(path) & custom(cel, move |it, _| lookup(it, path) == Some(&value))
}

/// The whole spec passes the check.
pub fn of_spec(check: Check) -> Check {
    custom(check.cel("self"), move |_, spec| check.holds(spec, spec))
}

/// Each element of the list passes the check.
pub fn each(check: Check) -> Check {
    let item = check.variable();
    let cel = format!("$it.all({item}, {})", check.cel(&item));
    custom(cel, move |it, spec| {
        items(it).iter().all(|item| check.holds(item, spec))
    })
}

/// Each key of the map passes the check.
pub fn keys(check: Check) -> Check {
    let key = check.variable();
    let cel = format!("$it.all({key}, {})", check.cel(&key));
    custom(cel, move |it, spec| {
        let mut entries = it.as_object().into_iter().flatten();
        entries.all(|(key, _)| check.holds(&key.as_str().into(), spec))
    })
}

/// Each value of the map passes the check.
pub fn values(check: Check) -> Check {
    let key = check.variable();
    let cel = format!("$it.all({key}, {})", check.cel(&format!("$it[{key}]")));
    custom(cel, move |it, spec| {
        let mut entries = it.as_object().into_iter().flatten();
        entries.all(|(_, value)| check.holds(value, spec))
    })
}

/// The map lacks this key, or its value passes the check.
pub fn entry(key: &'static str, check: Check) -> Check {
    let value = check.cel(&format!("$it['{key}']"));
    custom(format!("!('{key}' in $it) || {value}"), move |it, spec| {
        it.get(key).is_none_or(|value| check.holds(value, spec))
    })
}

/// The list has no duplicates.
pub fn unique() -> Check {
    let cel = "$it.all(one, $it.exists_one(other, other == one))";
    custom(cel, |it, _| is_unique(it, |one| one))
}

/// The objects in the list have different names.
pub fn unique_names() -> Check {
    let cel = "$it.all(one, $it.exists_one(other, other.name == one.name))";
    custom(cel, |it, _| is_unique(it, |one| &one["name"]))
}

/// The list at this path of the spec has an object with the same name as this object.
pub fn named_in(path: &'static str) -> Check {
    let list = select("self", path);
    let cel = format!("{list}.exists(other, other.name == $it.name)");
    let is_listed = custom(cel, move |it, spec| {
        let mut others = lookup(spec, path).into_iter().flat_map(items);
        others.any(|other| other["name"] == it["name"])
    });
    of_spec(has(path)) & is_listed
}

/// The integer is in this range.
pub fn within(range: impl RangeBounds<i64>) -> Check {
    bounded(IT, &range, integer)
}

/// The number of elements, entries or characters is in this range.
pub fn size(range: impl RangeBounds<i64>) -> Check {
    bounded("size($it)", &range, |it| {
        let entries = it.as_object().map_or(0, serde_json::Map::len);
        let size = entries + items(it).len() + text(it).chars().count();
        i64::try_from(size).unwrap_or(i64::MAX)
    })
}

/// The string is one of these.
pub fn among(texts: &[&str]) -> Check {
    let list = Value::from(texts);
    custom(format!("$it in {}", literal(&list)), move |it, _| {
        items(&list).contains(it)
    })
}

/// The string starts with this prefix.
pub fn starts_with(prefix: &'static str) -> Check {
    custom(format!("$it.startsWith('{prefix}')"), move |it, _| {
        text(it).starts_with(prefix)
    })
}

/// The whole string matches this regular expression.
pub fn matches(pattern: &str) -> Check {
    let pattern = format!("^({pattern})$");
    let cel = format!("$it.matches('{}')", pattern.replace('\\', r"\\"));
    let regex = LazyLock::new(move || Regex::new(&pattern).ok());
    custom(cel, move |it, _| {
        regex.as_ref().is_some_and(|regex| regex.is_match(text(it)))
    })
}

/// The integer or string passes the check as a string.
pub fn as_text(check: Check) -> Check {
    custom(check.cel("string($it)"), move |it, spec| match it {
        Value::Number(number) => check.holds(&number.to_string().into(), spec),
        _ => check.holds(it, spec),
    })
}

/// The string is a quantity from `min` to `max`.
pub fn quantity_in(min: &str, max: &str) -> Check {
    let cel = format!(
        "isQuantity($it) && quantity($it).compareTo(quantity('{min}')) >= 0 && \
         quantity($it).compareTo(quantity('{max}')) <= 0"
    );
    let range = parse::quantity(min)..=parse::quantity(max);
    custom(cel, move |it, _| range.contains(&parse::quantity(text(it))))
}

/// The string is a quantity of at least `min` that is far from overflowing 64 bits.
pub fn quantity_from(min: &str) -> Check {
    quantity_in(min, "1Ei")
}

/// The string is a duration from `min` to `max`.
pub fn duration_in(min: &str, max: &str) -> Check {
    let cel = format!("duration($it) >= duration('{min}') && duration($it) <= duration('{max}')");
    let range = parse::duration(min)..=parse::duration(max);
    let is_in_range = custom(cel, move |it, _| range.contains(&parse::duration(text(it))));
    matches(parse::DURATION) & is_in_range
}

/// The string is a duration of at least `min` that can be added to a date.
pub fn duration_from(min: &str) -> Check {
    duration_in(min, "999999h")
}

/// Returns the field at a path with dots.
pub fn lookup<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(object, |at, name| at.get(name))
}

/// Returns a string, or an empty one for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns an integer, or 0 for any other value.
pub fn integer(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

/// Returns the elements of a list, or none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the CEL expression for a field of `object`.
pub(crate) fn select(object: &str, path: &str) -> String {
    path.split('.').fold(object.to_owned(), |at, name| {
        if RESERVED_FIELDS.contains(&name) {
            format!("{at}.__{name}__")
        } else {
            format!("{at}.{name}")
        }
    })
}

/// Returns one CEL test for each field along a path, because `has` fails if a parent is absent.
fn presence(path: &str) -> Vec<String> {
    let parents = path.match_indices('.').map(|(end, _)| &path[..end]);
    let test = |path| format!("has({})", select(IT, path));
    parents.chain([path]).map(test).collect()
}

fn literal(value: &Value) -> String {
    value.to_string().replace('"', "'")
}

fn is_unique(list: &Value, key: fn(&Value) -> &Value) -> bool {
    let all = items(list);
    (0..all.len()).all(|at| all[..at].iter().all(|other| key(other) != key(&all[at])))
}

fn bounded(cel: &str, range: &impl RangeBounds<i64>, measure: fn(&Value) -> i64) -> Check {
    let range = (range.start_bound().cloned(), range.end_bound().cloned());
    let compare = |(operator, bound): (&str, Bound<i64>)| match bound {
        Bound::Included(limit) => Some(format!("{cel} {operator}= {limit}")),
        Bound::Excluded(limit) => Some(format!("{cel} {operator} {limit}")),
        Bound::Unbounded => None,
    };
    let bounds = [(">", range.0), ("<", range.1)].into_iter();
    let tests: Vec<String> = bounds.filter_map(compare).collect();
    custom(tests.join(" && "), move |it, _| {
        range.contains(&measure(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cel_keeps_the_grouping_of_the_operators() {
        assert_eq!(
            (at("a.as", within(1..=2)) & !has("b") | is("c", "x")).cel("self"),
            "(!has(self.a) || !has(self.a.__as__) || self.a.__as__ >= 1 && self.a.__as__ <= 2) && \
             !(has(self.b)) || has(self.c) && self.c == 'x'"
        );
    }

    #[test]
    fn nested_loops_have_different_variables() {
        assert_eq!(
            each(values(size(1..))).cel("self"),
            "self.all(item1, item1.all(item0, size(item1[item0]) >= 1))"
        );
    }
}
