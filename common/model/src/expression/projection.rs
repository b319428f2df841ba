//! Projection expressions, which select the parts of an item that a read returns.

use std::fmt;

use super::condition::check_size;
use super::error::{Error, Reason};
use super::path::{Path, Step, check_clashes};
use super::placeholders::Placeholders;
use super::resolve::resolve_path;
use super::{Kind, Source, grammar, lexer, print};
use crate::value::{AttributeValue, Item};

/// A parsed `ProjectionExpression`.
#[derive(Clone, Debug, PartialEq)]
pub struct Projection {
    /// Sorted and non-overlapping.
    paths: Vec<Path>,
}

/// Parses a projection.
///
/// # Errors
/// Returns [`Error::Invalid`] if the expression is invalid.
pub fn parse_projection(text: &str, placeholders: &mut Placeholders) -> Result<Projection, Error> {
    let kind = Kind::Projection;
    let paths = parse(text, placeholders);
    paths
        .map(|paths| Projection { paths })
        .map_err(|reason| Error::Invalid { kind, reason })
}

fn parse(text: &str, placeholders: &mut Placeholders) -> Result<Vec<Path>, Reason> {
    let limits = placeholders.limits();
    check_size(text, limits)?;
    let tokens = lexer::tokenize(text, Kind::Projection);
    let paths = grammar::parse_projection(text, &tokens, limits)?;
    let paths = paths.iter().map(|path| resolve_path(path, placeholders));
    let mut paths: Vec<Path> = paths.collect::<Result<_, _>>()?;
    check_clashes(&paths, |path| path)?;
    paths.sort_unstable();
    Ok(paths)
}

impl Projection {
    /// Creates a projection of top-level attributes, as in `AttributesToGet`. Ignores duplicates.
    pub fn from_attributes(names: impl IntoIterator<Item = String>) -> Self {
        let mut paths: Vec<Path> = names.into_iter().map(Path::attribute).collect();
        paths.sort_unstable();
        paths.dedup();
        Projection { paths }
    }

    /// Returns all document paths, sorted.
    pub fn paths(&self) -> &[Path] {
        &self.paths
    }

    /// Returns the projected parts of `item`. Selected list elements keep their order, without
    /// gaps. A map or list is omitted if none of the paths into it exists.
    pub fn apply(&self, item: &Item) -> Item {
        project(item, &self.paths.iter().collect::<Vec<_>>())
    }

    /// Prints the projection with generated placeholders. The result parses to an equal projection.
    pub fn to_source(&self) -> Source {
        print::projection(&self.paths)
    }
}

/// Prints the text of [`Projection::to_source`].
impl fmt::Display for Projection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_source().text)
    }
}

/// Returns the parts of `item` at `paths`, which must be sorted and non-overlapping.
pub(super) fn project(item: &Item, paths: &[&Path]) -> Item {
    let mut projected = Item::new();
    for branch in paths.chunk_by(|one, two| one.head() == two.head()) {
        let name = branch[0].head();
        if let Some(value) = item.get(name)
            && let Some(value) = project_value(value, branch, 0)
        {
            projected.insert(name.to_owned(), value);
        }
    }
    projected
}

/// Projects `value`, which is located at the first `depth` inner steps of all `paths`.
fn project_value(value: &AttributeValue, paths: &[&Path], depth: usize) -> Option<AttributeValue> {
    if paths[0].inner().len() == depth {
        return Some(value.clone());
    }
    let branches = paths.chunk_by(|one, two| one.inner().get(depth) == two.inner().get(depth));
    let branches = branches.filter_map(|branch| Some((branch[0].inner().get(depth)?, branch)));
    match value {
        AttributeValue::M(members) => {
            let project_member = |(step, branch): (&Step, &[&Path])| match step {
                Step::Field(name) => {
                    let value = project_value(members.get(&**name)?, branch, depth + 1)?;
                    Some((name.to_string(), value))
                }
                Step::Index(_) => None,
            };
            let projected: Vec<_> = branches.filter_map(project_member).collect();
            (!projected.is_empty()).then(|| AttributeValue::map(projected))
        }
        AttributeValue::L(elements) => {
            let project_element = |(step, branch): (&Step, &[&Path])| match step {
                Step::Index(index) => {
                    project_value(elements.get(*index as usize)?, branch, depth + 1)
                }
                Step::Field(_) => None,
            };
            let projected: Vec<_> = branches.filter_map(project_element).collect();
            (!projected.is_empty()).then_some(AttributeValue::L(projected))
        }
        _ => None,
    }
}
