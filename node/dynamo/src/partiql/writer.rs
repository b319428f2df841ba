//! Translates conditions and changes to DynamoDB expressions with placeholders.

use std::collections::BTreeMap;

use kv_model::AttributeValue;
use kv_model::expression::Placeholders;

use super::{Change, Condition, Operand, Path, Source, Step, json};
use crate::error::Error;
use crate::requests::{Names, Values};

/// Writes the expressions of one request, and collects the names and values of their placeholders.
#[derive(Debug, Default)]
pub struct ExpressionWriter {
    names: BTreeMap<String, String>,
    values: Vec<String>,
}

impl ExpressionWriter {
    pub fn name(&mut self, name: &str) -> String {
        let next = format!("#n{}", self.names.len());
        self.names.entry(name.to_owned()).or_insert(next).clone()
    }

    pub fn value(&mut self, json: &str) -> String {
        self.values.push(json.to_owned());
        format!(":v{}", self.values.len() - 1)
    }

    pub fn path(&mut self, path: &Path) -> String {
        let mut text = String::new();
        for step in &path.0 {
            match step {
                Step::Name(name) => {
                    if !text.is_empty() {
                        text.push('.');
                    }
                    text.push_str(&self.name(name));
                }
                Step::Index(index) => text.push_str(&format!("[{index}]")),
            }
        }
        text
    }

    pub fn operand(&mut self, operand: &Operand) -> String {
        match operand {
            Operand::Path(path) => self.path(path),
            Operand::Value(json) => self.value(json),
            Operand::Size(path) => format!("size({})", self.path(path)),
            Operand::Default(path, otherwise) => {
                format!(
                    "if_not_exists({}, {})",
                    self.path(path),
                    self.operand(otherwise)
                )
            }
            Operand::Append(first, second) => {
                format!(
                    "list_append({}, {})",
                    self.operand(first),
                    self.operand(second)
                )
            }
        }
    }

    pub fn condition(&mut self, condition: &Condition) -> String {
        match condition {
            Condition::And(all) => self.joined(all, " AND "),
            Condition::Or(all) => self.joined(all, " OR "),
            Condition::Not(inner) => format!("NOT ({})", self.condition(inner)),
            Condition::Compare(left, sign, right) => {
                format!("{} {sign} {}", self.operand(left), self.operand(right))
            }
            Condition::Between(operand, low, high) => format!(
                "{} BETWEEN {} AND {}",
                self.operand(operand),
                self.operand(low),
                self.operand(high)
            ),
            Condition::In(operand, values) => {
                let operand = self.operand(operand);
                let values: Vec<String> = values.iter().map(|v| self.operand(v)).collect();
                format!("{operand} IN ({})", values.join(", "))
            }
            Condition::Call(function, path, operand) => {
                format!("{function}({}, {})", self.path(path), self.operand(operand))
            }
            Condition::Missing(path) => format!("attribute_not_exists({})", self.path(path)),
        }
    }

    fn joined(&mut self, all: &[Condition], by: &str) -> String {
        let texts: Vec<String> = all
            .iter()
            .map(|one| match one {
                Condition::And(_) | Condition::Or(_) => format!("({})", self.condition(one)),
                _ => self.condition(one),
            })
            .collect();
        texts.join(by)
    }

    /// Writes an `UpdateExpression`.
    pub fn update(&mut self, changes: &[Change]) -> String {
        let mut clauses: [(&str, Vec<String>); 4] =
            ["SET", "REMOVE", "ADD", "DELETE"].map(|word| (word, Vec::new()));
        for change in changes {
            let (clause, text) = match change {
                Change::Set(path, source) => {
                    let path = self.path(path);
                    let source = match source {
                        Source::Operand(operand) => self.operand(operand),
                        Source::Sum(left, sign, right) => {
                            format!("{} {sign} {}", self.operand(left), self.operand(right))
                        }
                    };
                    (0, format!("{path} = {source}"))
                }
                Change::Remove(path) => (1, self.path(path)),
                Change::SetAdd(path, json) => {
                    (2, format!("{} {}", self.path(path), self.value(json)))
                }
                Change::SetDelete(path, json) => {
                    (3, format!("{} {}", self.path(path), self.value(json)))
                }
            };
            clauses[clause].1.push(text);
        }
        let used = clauses.iter().filter(|(_, texts)| !texts.is_empty());
        let texts: Vec<String> = used
            .map(|(word, texts)| format!("{word} {}", texts.join(", ")))
            .collect();
        texts.join(" ")
    }

    /// Returns the placeholders collected so far.
    ///
    /// # Errors
    /// Returns [`Error::Validation`] for an invalid value or an empty name.
    pub fn placeholders(&self) -> Result<Placeholders, Error> {
        let values = self.values.iter().enumerate();
        let values = values.map(|(number, json)| Ok((format!(":v{number}"), json::read(json)?)));
        let values: BTreeMap<String, AttributeValue> = values.collect::<Result<_, Error>>()?;
        Ok(Placeholders::new(
            self.names().map(|names| names.0),
            (!values.is_empty()).then_some(values),
        )?)
    }

    /// Returns `ExpressionAttributeNames`, unless it would be empty.
    pub fn names(&self) -> Option<Names> {
        let names = self.names.iter();
        let names = names.map(|(name, placeholder)| (placeholder.clone(), name.clone()));
        (!self.names.is_empty()).then(|| Names(names.collect()))
    }

    /// Returns `ExpressionAttributeValues`, unless it would be empty.
    pub fn values<'a>(&self) -> Option<Values<'a>> {
        let values = self.values.iter().enumerate();
        let values = values.map(|(number, value)| (format!(":v{number}"), json::checked(value)));
        (!self.values.is_empty()).then(|| values.collect())
    }
}
