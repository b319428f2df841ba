//! Violations of constraints, told as the service tells of them: sorted into the table's order, and together, or one of them alone. Only
//! here are parts of the body parsed into trees, to show their values.

use std::fmt;

use super::tree::value_at;
use super::words::{self, render, render_json};
use super::{Rule, Shape, Structure};
use crate::dynamo::error::Error;

/// Violations told in one message.
pub const VIOLATIONS_MAX: usize = 10;

/// One step from the root to a value.
#[derive(Clone, Debug)]
pub struct Step {
    /// Where the service's order has it among its siblings.
    pub order: usize,
    pub name: StepName,
}

#[derive(Clone, Debug)]
pub enum StepName {
    Field(&'static str),
    Element(usize),
    Key(String),
}

/// How a violation is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// With the value, and with the others.
    Joined,
    /// Alone and without the value, in words of its own if there are some, as [`Rule::Newer`] has it.
    Alone(Option<&'static str>),
    /// As [`Form::Joined`], before all others and with the value as JSON.
    First,
    /// As [`Form::Joined`], if there is no other.
    Last,
}

#[derive(Debug)]
pub struct Violation {
    pub path: Vec<Step>,
    pub form: Form,
    pub constraint: String,
}

impl Rule {
    /// The rule itself, and how it is told when it is broken.
    pub fn told(&self) -> (&Rule, Form) {
        match self {
            Rule::Newer(rule, words) => (rule, Form::Alone(*words)),
            rule => (rule, Form::Joined),
        }
    }
}

/// What a body with these violations, at least one, is answered with.
pub fn explain(mut violations: Vec<Violation>, input: &'static Structure, body: &[u8]) -> Error {
    violations.sort_by_cached_key(|violation| {
        let orders: Vec<usize> = violation.path.iter().map(|step| step.order).collect();
        (violation.form != Form::First, orders)
    });
    // The older layer finds that a member of the request is missing, and then tells of all in its way.
    if !violations.iter().any(Violation::is_of_missing)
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
    let told: Vec<String> = violations.iter().map(|v| v.explain(input, body)).collect();
    Error::Validation(format!(
        "{count} validation error{plural} detected: {}",
        told.join("; ")
    ))
}

impl Violation {
    /// Whether a member of the request itself isn't there.
    fn is_of_missing(&self) -> bool {
        self.path.len() == 1 && self.constraint == words::NULL
    }

    /// The whole message, if it is one that is told alone.
    fn explain_alone(&self) -> Option<String> {
        match self.form {
            Form::Alone(Some(words)) => Some(words.to_owned()),
            Form::Alone(None) => Some(format!(
                "1 validation error detected: Value at '{}' failed to satisfy constraint: {}",
                Place {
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
            shape.below(&step.name)
        });
        let value = value_at(body, &self.path);
        let value = value.as_ref();
        let shown = match self.form {
            Form::First => render_json(value),
            _ => render(value, shape),
        };
        let place = Place {
            path: &self.path,
            as_sent: false,
        };
        format!(
            "Value {shown} at '{place}' failed to satisfy constraint: {}",
            self.constraint
        )
    }
}

impl Shape {
    /// The shape one step further.
    fn below(self, step: &StepName) -> Shape {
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

/// `requestItems.name.member.keys.1.member`
struct Place<'p> {
    path: &'p [Step],
    /// Members have their names as they were sent: `RequestItems.name.member.Keys`.
    as_sent: bool,
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, step) in self.path.iter().enumerate() {
            if i > 0 {
                f.write_str(".")?;
            }
            match &step.name {
                StepName::Field(name) if self.as_sent => f.write_str(name)?,
                StepName::Field(name) => f.write_str(&words::java_name(name))?,
                StepName::Element(index) => write!(f, "{}.member", index + 1)?,
                StepName::Key(name) => write!(f, "{name}.member")?,
            }
        }
        Ok(())
    }
}
