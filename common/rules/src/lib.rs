//! Validation rules that are declared once. The API server evaluates a rule as CEL, and the
//! programs evaluate it in Rust on the JSON of a spec, so both reject a spec with the same message.
//!
//! ```text
//! rule("repair", at("after", duration_from("0s")), "after must be a duration such as 30s")
//! ```
//!
//! - [`check`]: the requirements from which rules are built.
//! - [`names`]: the syntax of each kind of name.
//! - [`parse`]: quantities and durations.
//!
//! `operator/crd/tests/rules/` verifies that both forms of every rule agree.

#![forbid(unsafe_code)]

pub mod check;
pub mod names;
pub mod parse;

use std::sync::LazyLock;

use serde_json::Value;

use check::{Check, IT, at, has, integer, items, lookup, select};

/// A list of rules, in the order in which violations are reported.
pub type Rules = LazyLock<Vec<Rule>>;

/// A requirement for a spec, or for a change of it.
pub struct Rule {
    /// The field for which a violation is reported: a path from `spec`, with dots.
    pub path: String,
    /// The requirement, worded to follow the path.
    pub message: String,
    /// The rule in CEL. `self` is the new spec, and `oldSelf` is the previous one.
    pub cel: String,
    /// The rule that an API server evaluates instead, on the whole object. See
    /// [`Rule::with_status`].
    pub object_cel: Option<String>,
    test: Test,
    got: Option<Got>,
}

enum Test {
    Spec(Check),
    /// The arguments are the field in the new spec and in the old spec.
    Field(fn(Option<&Value>, Option<&Value>) -> bool),
    /// The arguments are the new spec and the old spec.
    Change(fn(&Value, &Value) -> bool),
}

/// The invalid value in a message. The CEL side uses `format`, because the API server estimates an
/// unbounded cost for concatenating `string(…)`.
struct Got {
    format: &'static str,
    cel: String,
    rust: fn(&Value, &Value) -> String,
}

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct Violation {
    /// The path from the root of the object, such as `spec.sink`.
    pub path: String,
    /// The requirement and, for some rules, the invalid value.
    pub message: String,
}

/// Requires that the field at `path` is absent or passes the check.
pub fn rule(path: &str, check: Check, message: &str) -> Rule {
    let check = at(path, check);
    Rule::new(path, message, check.cel("self"), Test::Spec(check))
}

/// Requires that the field at `path` is neither changed, added nor removed.
pub fn immutable(path: &str, message: &str) -> Rule {
    let [is_set, was_set] = ["self", "oldSelf"].map(|spec| has(path).cel(spec));
    let [new, old] = ["self", "oldSelf"].map(|spec| select(spec, path));
    let cel = format!("({is_set}) == ({was_set}) && (!({is_set}) || {new} == {old})");
    Rule::new(path, message, cel, Test::Field(|new, old| new == old))
}

/// Restricts a change, in CEL and with an equivalent function of the new spec and the old spec.
pub fn transition(path: &str, cel: &str, holds: fn(&Value, &Value) -> bool, message: &str) -> Rule {
    Rule::new(path, message, cel.to_owned(), Test::Change(holds))
}

impl Rule {
    fn new(path: &str, message: &str, cel: String, test: Test) -> Self {
        Self {
            path: path.to_owned(),
            message: message.to_owned(),
            cel,
            object_cel: None,
            test,
            got: None,
        }
    }

    /// Lets an API server also consider the status, which shows what has taken effect. In `cel`,
    /// `self` and `oldSelf` are whole objects, and `$rule` stands for the rule on their specs.
    /// Without a status, the result must be that of the rule.
    #[must_use]
    pub fn with_status(mut self, cel: &str) -> Self {
        let rule = self.cel.replace("self", "self.spec");
        let rule = rule.replace("oldSelf", "oldSelf.spec");
        self.object_cel = Some(cel.replace("$rule", &format!("({rule})")));
        self
    }

    /// Appends invalid numbers to the message. `format` has one `%d` for each argument in `cel`.
    /// `rust` returns the same text from the field and the spec.
    #[must_use]
    pub fn got(
        mut self,
        format: &'static str,
        cel: &str,
        rust: fn(&Value, &Value) -> String,
    ) -> Self {
        let cel = cel.replace(IT, &select("self", &self.path));
        self.got = Some(Got { format, cel, rust });
        self
    }

    /// Appends the invalid number to the message.
    #[must_use]
    pub fn got_number(self) -> Self {
        self.got("%d", IT, |it, _| integer(it).to_string())
    }

    /// Appends the length of the invalid list to the message.
    #[must_use]
    pub fn got_size(self) -> Self {
        self.got("%d", "size($it)", |it, _| items(it).len().to_string())
    }

    /// Returns the message in CEL, if it contains the invalid value.
    pub fn message_expression(&self) -> Option<String> {
        let Got { format, cel, .. } = self.got.as_ref()?;
        let text = self.message.replace('\'', "\\'");
        Some(format!("'{text}, got {format}'.format([{cel}])"))
    }

    /// Whether the rule restricts a change, so that it holds for every new object.
    pub fn is_transition(&self) -> bool {
        !matches!(self.test, Test::Spec(_))
    }

    /// Returns the violation of this rule by the spec `new`, or by the change from `old`.
    pub fn violation(&self, new: &Value, old: Option<&Value>) -> Option<Violation> {
        let holds = match &self.test {
            Test::Spec(check) => check.holds(new, new),
            Test::Field(holds) => holds(lookup(new, &self.path), lookup(old?, &self.path)),
            Test::Change(holds) => holds(new, old?),
        };
        (!holds).then(|| Violation {
            path: format!("spec.{}", self.path),
            message: match (&self.got, lookup(new, &self.path)) {
                (Some(got), Some(it)) => format!("{}, got {}", self.message, (got.rust)(it, new)),
                _ => self.message.clone(),
            },
        })
    }
}
