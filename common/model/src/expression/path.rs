//! Document paths: `a`, `a.b`, `a.b[3].c`.
//!
//! Paths are ordered by their steps, with list indexes before names. Sorting therefore groups paths
//! with a common prefix, so overlap detection and projection each take a single pass.

use std::fmt;
use std::sync::Arc;

use super::error::{Error, KeyRole, Reason};
use crate::value::{AttributeValue, Item};

/// One step into a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// A zero-based list index.
    Index(u32),
    /// A member of a map.
    Field(Arc<str>),
}

/// The location of a value in an item: an attribute name, followed by steps into its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    /// Names are shared, because an expression can use one long name a thousand times.
    head: Arc<str>,
    /// Stored separately from `head`, so that a path without steps needs no second allocation.
    inner: Vec<Step>,
}

impl Path {
    /// Returns the path of a top-level attribute.
    pub fn attribute(name: impl Into<Arc<str>>) -> Self {
        Path::new(name.into(), Vec::new())
    }

    pub(super) fn new(head: Arc<str>, inner: Vec<Step>) -> Self {
        Path { head, inner }
    }

    /// Appends a step to the path.
    #[must_use]
    pub fn then(mut self, step: Step) -> Self {
        self.inner.push(step);
        self
    }

    /// Returns the name of the top-level attribute.
    pub fn head(&self) -> &str {
        &self.head
    }

    /// Returns the steps after the attribute name.
    pub fn inner(&self) -> &[Step] {
        &self.inner
    }

    /// Returns whether the path refers to a value nested in an attribute.
    pub fn is_nested(&self) -> bool {
        !self.inner.is_empty()
    }

    /// Returns the value at this path, if there is one.
    pub fn get<'i>(&self, item: &'i Item) -> Option<&'i AttributeValue> {
        let mut steps = self.inner.iter();
        steps.try_fold(item.get(&*self.head)?, |value, step| match (value, step) {
            (AttributeValue::M(members), Step::Field(name)) => members.get(&**name),
            (AttributeValue::L(elements), Step::Index(index)) => elements.get(*index as usize),
            _ => None,
        })
    }
}

/// Formats the path as in DynamoDB's error messages: `[a, [1], b]`.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}", self.head)?;
        for step in &self.inner {
            match step {
                Step::Field(name) => write!(f, ", {name}")?,
                Step::Index(index) => write!(f, ", [{index}]")?,
            }
        }
        f.write_str("]")
    }
}

/// Rejects nested paths that start at a key attribute of the table or of one of its indexes.
///
/// `table_keys` and `index_keys` are attribute names. DynamoDB checks the table's keys first.
///
/// # Errors
/// Returns [`Error::PathIntoKey`] for the first such key attribute.
pub fn check_scalar_keys<'p>(
    paths: impl Iterator<Item = &'p Path> + Clone,
    table_keys: &[&str],
    index_keys: &[&str],
) -> Result<(), Error> {
    for (role, keys) in [(KeyRole::Table, table_keys), (KeyRole::Index, index_keys)] {
        for key in keys {
            if paths
                .clone()
                .any(|path| path.is_nested() && path.head() == *key)
            {
                return Err(Error::PathIntoKey {
                    role,
                    attribute: (*key).to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// The way in which two paths of one expression are incompatible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clash {
    /// The paths are equal, or one is a prefix of the other.
    Overlap,
    /// One path treats a value as a list, and the other treats it as a map.
    Conflict,
}

fn clash(one: &Path, two: &Path) -> Option<Clash> {
    if one.head != two.head {
        return None;
    }
    for (a, b) in one.inner.iter().zip(&two.inner) {
        match (a, b) {
            _ if a == b => {}
            (Step::Index(_), Step::Field(_)) | (Step::Field(_), Step::Index(_)) => {
                return Some(Clash::Conflict);
            }
            _ => return None,
        }
    }
    Some(Clash::Overlap)
}

/// Up to this many paths, comparing all pairs is faster than sorting.
const PAIRWISE_MAX: usize = 8;
/// No expression of [`MAX_BYTES`](super::MAX_BYTES) has more paths. Legacy parameters can have so
/// many more that comparing all pairs would take minutes.
const EXPRESSION_PATHS_MAX: usize = super::MAX_BYTES / 2;

/// Rejects `items` whose paths overlap or conflict. Overlaps take precedence over conflicts. Among
/// pairs of the same kind, the pair whose second path occurs first is reported.
pub(super) fn check_clashes<T>(items: &[T], path: fn(&T) -> &Path) -> Result<(), Reason> {
    if items.len() > PAIRWISE_MAX {
        // If any paths clash, two clashing paths are adjacent after sorting.
        let mut sorted: Vec<&Path> = items.iter().map(path).collect();
        sorted.sort_unstable();
        let mut adjacent = sorted.windows(2);
        let Some(pair) = adjacent.find(|pair| clash(pair[0], pair[1]).is_some()) else {
            return Ok(());
        };
        if items.len() > EXPRESSION_PATHS_MAX {
            return check_clashes::<&Path>(pair, |path| path);
        }
    }
    let mut conflict = None;
    for (i, two) in items.iter().map(path).enumerate() {
        for one in items[..i].iter().map(path) {
            let pair = || (one.clone(), two.clone());
            match clash(one, two) {
                Some(Clash::Overlap) => {
                    let (one, two) = pair();
                    return Err(Reason::Overlap { one, two });
                }
                Some(Clash::Conflict) if conflict.is_none() => conflict = Some(pair()),
                Some(Clash::Conflict) | None => {}
            }
        }
    }
    conflict.map_or(Ok(()), |(one, two)| Err(Reason::Conflict { one, two }))
}
