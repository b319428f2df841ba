//! Formats constraint violations as DynamoDB does: either together in schema order, or one of them
//! alone. This is the only place where parts of the body are parsed into trees, to show their
//! values.

use std::fmt;

use super::messages::{self, render, render_json};
use super::tree::value_at;
use super::{Rule, Shape, Structure};
use crate::error::Error;

/// The maximum number of violations in one message.
pub const VIOLATIONS_MAX: usize = 10;

/// One step of the path from the root to a value.
#[derive(Clone, Debug)]
pub struct Step {
    /// The position among its siblings in DynamoDB's reporting order.
    pub order: usize,
    pub name: StepName,
}

#[derive(Clone, Debug)]
pub enum StepName {
    Field(&'static str),
    Element(usize),
    Key(String),
}

/// How a violation is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// With its value, together with the other violations.
    Joined,
    /// Alone and without its value, or with the given message. See [`Rule::Newer`].
    Alone(Option<&'static str>),
    /// Like [`Form::Joined`], but before all others and with the value as JSON.
    First,
    /// Like [`Form::Joined`], but only if there is no other violation.
    Last,
}

#[derive(Debug)]
pub struct Violation {
    pub path: Vec<Step>,
    pub form: Form,
    pub constraint: String,
}

impl Rule {
    /// Returns the underlying rule, and the form in which its violations are reported.
    pub fn with_form(&self) -> (&Rule, Form) {
        match self {
            Rule::Newer(rule, message) => (rule, Form::Alone(*message)),
            rule => (rule, Form::Joined),
        }
    }
}

/// Returns the error for a body with these violations. There must be at least one.
pub fn explain(mut violations: Vec<Violation>, input: &'static Structure, body: &[u8]) -> Error {
    violations.sort_by_cached_key(|violation| {
        let orders: Vec<usize> = violation.path.iter().map(|step| step.order).collect();
        (violation.form != Form::First, orders)
    });
    // A missing request member is detected by the older validation layer, which then reports all
    // violations in its own format.
    if !violations.iter().any(Violation::is_missing_member)
        && let Some(message) = violations.iter().find_map(Violation::explain_alone)
    {
        return Error::Validation(message);
    }
    if violations.len() > 1 {
        violations.retain(|violation| violation.form != Form::Last);
    }
    violations.truncate(VIOLATIONS_MAX);
    let count = violations.len();
    let plural = if count == 1 { "" } else { "s" };
    let parts: Vec<String> = violations.iter().map(|v| v.explain(input, body)).collect();
    Error::Validation(format!(
        "{count} validation error{plural} detected: {}",
        parts.join("; ")
    ))
}

impl Violation {
    /// Returns whether the violation is a missing top-level member.
    fn is_missing_member(&self) -> bool {
        self.path.len() == 1 && self.constraint == messages::NULL
    }

    /// Returns the whole message, if this violation is reported alone.
    fn explain_alone(&self) -> Option<String> {
        match self.form {
            Form::Alone(Some(message)) => Some(message.to_owned()),
            Form::Alone(None) => Some(format!(
                "1 validation error detected: Value at '{}' failed to satisfy constraint: {}",
                DisplayPath {
                    path: &self.path,
                    as_sent: true
                },
                self.constraint
            )),
            Form::Joined | Form::First | Form::Last => None,
        }
    }

    fn explain(&self, input: &'static Structure, body: &[u8]) -> String {
        let steps = self.path.iter();
        let shape = steps.fold(Shape::Structure(input), |shape, step| {
            shape.child(&step.name)
        });
        let value = value_at(body, &self.path);
        let value = value.as_ref();
        let shown = match self.form {
            Form::First => render_json(value),
            _ => render(value, shape),
        };
        let path = DisplayPath {
            path: &self.path,
            as_sent: false,
        };
        format!(
            "Value {shown} at '{path}' failed to satisfy constraint: {}",
            self.constraint
        )
    }
}

impl Shape {
    /// Returns the shape of a child.
    fn child(self, step: &StepName) -> Shape {
        match (self, step) {
            (Shape::Structure(structure), StepName::Field(name)) => {
                let mut members = structure.members.iter();
                let found = members.find(|member| member.name == *name);
                found.map_or(self, |member| member.shape)
            }
            (Shape::List(inner) | Shape::Map(inner, _), _) => inner.shape,
            _ => self,
        }
    }
}

/// Formats a path, for example `requestItems.name.member.keys.1.member`.
struct DisplayPath<'p> {
    path: &'p [Step],
    /// Whether to keep member names as they were sent: `RequestItems.name.member.Keys`.
    as_sent: bool,
}

impl fmt::Display for DisplayPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, step) in self.path.iter().enumerate() {
            if i > 0 {
                f.write_str(".")?;
            }
            match &step.name {
                StepName::Field(name) if self.as_sent => f.write_str(name)?,
                StepName::Field(name) => f.write_str(&messages::java_name(name))?,
                StepName::Element(index) => write!(f, "{}.member", index + 1)?,
                StepName::Key(name) => write!(f, "{name}.member")?,
            }
        }
        Ok(())
    }
}
