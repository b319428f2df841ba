//! Applying updates to items.
//!
//! An update reads the old item: the right-hand sides of all assignments are evaluated first. List
//! indexes also refer to the old item, regardless of other changes to the list. Elements are
//! therefore first overwritten in place, then appended in index order, and finally removed.

use std::cmp::Reverse;

use super::error::ApplyError;
use super::path::{Path, Step};
use super::update::{Action, UpdateOperand, UpdateValue};
use crate::number::Number;
use crate::value::{AttributeValue, CONTAINER_SIZE, ITEM_SIZE_MAX, Item, Map};

/// Returns the result of applying `actions` to `old`, or to `key` if the item does not exist.
pub(super) fn apply(
    actions: &[Action],
    old: Option<&Item>,
    key: &Item,
) -> Result<Item, ApplyError> {
    let before = old.unwrap_or(key);
    let mut operands = Operands {
        item: before,
        bytes: 0,
    };
    let assigned = |action: &Action| match action {
        Action::Set { path: _, value } => operands.value(value).map(Some),
        Action::Add { path: _, operand } => operands.count(operand).map(|()| None),
        Action::Remove { .. } | Action::Delete { .. } => Ok(None),
    };
    let values: Vec<_> = actions.iter().map(assigned).collect::<Result<_, _>>()?;
    let mut draft = Draft {
        item: before.clone(),
        is_new: old.is_none(),
        appended: Vec::new(),
        removed: Vec::new(),
    };
    for (action, value) in actions.iter().zip(values) {
        draft.perform(action, value)?;
    }
    draft.finish()
}

/// Computes the values that an update assigns.
///
/// An expression can copy one large value hundreds of times. The targets of its actions do not
/// overlap, so every copy ends up in the new item. The update can therefore be rejected as soon as
/// the copies alone exceed the size of an item, before they are made.
struct Operands<'i> {
    item: &'i Item,
    /// The size of the values that have been copied, by DynamoDB's rules.
    bytes: usize,
}

impl Operands<'_> {
    fn value(&mut self, value: &UpdateValue) -> Result<AttributeValue, ApplyError> {
        let number = match value {
            UpdateValue::Operand(operand) => return self.operand(operand),
            UpdateValue::Sum(left, right) => self.number(left)?.checked_add(self.number(right)?),
            UpdateValue::Difference(left, right) => {
                self.number(left)?.checked_sub(self.number(right)?)
            }
        };
        Ok(AttributeValue::N(number?))
    }

    fn number(&mut self, operand: &UpdateOperand) -> Result<Number, ApplyError> {
        // The operand itself does not become part of the item.
        let bytes = std::mem::take(&mut self.bytes);
        let value = self.operand(operand);
        self.bytes = bytes;
        match value? {
            AttributeValue::N(number) => Ok(number),
            _ => Err(ApplyError::OperandType),
        }
    }

    fn operand(&mut self, operand: &UpdateOperand) -> Result<AttributeValue, ApplyError> {
        let source = match operand {
            UpdateOperand::Path(path) => path.get(self.item).ok_or(ApplyError::MissingAttribute)?,
            UpdateOperand::Value(value) => value,
            UpdateOperand::IfNotExists(path, default) => match path.get(self.item) {
                Some(value) => value,
                None => return self.operand(default),
            },
            UpdateOperand::ListAppend(front, back) => {
                let AttributeValue::L(mut list) = self.operand(front)? else {
                    return Err(ApplyError::OperandType);
                };
                // The two lists become one, so the container overhead counts only once.
                self.bytes -= CONTAINER_SIZE;
                let AttributeValue::L(back) = self.operand(back)? else {
                    return Err(ApplyError::OperandType);
                };
                list.reserve_exact(back.len());
                list.extend(back);
                return Ok(AttributeValue::L(list));
            }
        };
        self.count(source)?;
        Ok(source.clone())
    }

    fn count(&mut self, value: &AttributeValue) -> Result<(), ApplyError> {
        self.bytes += value.size_bytes();
        if self.bytes > ITEM_SIZE_MAX {
            Err(ApplyError::ItemTooLarge)
        } else {
            Ok(())
        }
    }
}

/// An item that is being updated.
struct Draft<'u> {
    item: Item,
    is_new: bool,
    /// Elements to append, because their indexes are past the end of their lists.
    appended: Vec<(&'u Path, AttributeValue)>,
    /// Existing list elements to remove.
    removed: Vec<&'u Path>,
}

/// A location in an item that can hold a value.
enum Slot<'i> {
    Attribute(&'i mut Item, &'i str),
    Member(&'i mut Map, &'i str),
    Element(&'i mut Vec<AttributeValue>, usize),
}

impl<'i> Slot<'i> {
    /// Returns the slot at `path`, or `None` if its parent is missing or has the wrong type.
    fn find(item: &'i mut Item, path: &'i Path) -> Option<Self> {
        let Some((last, parents)) = path.inner().split_last() else {
            return Some(Slot::Attribute(item, path.head()));
        };
        let mut value = item.get_mut(path.head())?;
        for step in parents {
            value = match (value, step) {
                (AttributeValue::M(members), Step::Field(name)) => members.get_mut(&**name)?,
                (AttributeValue::L(list), Step::Index(index)) => list.get_mut(*index as usize)?,
                _ => return None,
            };
        }
        match (value, last) {
            (AttributeValue::M(members), Step::Field(name)) => Some(Slot::Member(members, name)),
            (AttributeValue::L(list), Step::Index(index)) => {
                Some(Slot::Element(list, *index as usize))
            }
            _ => None,
        }
    }

    fn value(&mut self) -> Option<&mut AttributeValue> {
        match self {
            Slot::Attribute(item, name) => item.get_mut(*name),
            Slot::Member(members, name) => members.get_mut(*name),
            Slot::Element(list, index) => list.get_mut(*index),
        }
    }
}

impl<'u> Draft<'u> {
    fn perform(
        &mut self,
        action: &'u Action,
        assigned: Option<AttributeValue>,
    ) -> Result<(), ApplyError> {
        let path = action.path();
        let Some(mut slot) = Slot::find(&mut self.item, path) else {
            // DynamoDB accepts a `REMOVE` with an invalid path if the item does not exist.
            let harmless = self.is_new && matches!(action, Action::Remove { .. });
            return if harmless {
                Ok(())
            } else {
                Err(ApplyError::InvalidPath)
            };
        };
        match action {
            Action::Set { .. } => {
                let value = assigned.ok_or(ApplyError::MissingAttribute)?;
                self.appended
                    .extend(write(slot, value).map(|value| (path, value)));
            }
            Action::Remove { .. } => self.removed.extend(clear(slot, path)),
            Action::Add { path: _, operand } => match slot.value() {
                Some(value) => add(value, operand)?,
                None => {
                    let left_over = write(slot, AttributeValue::clone(operand));
                    self.appended.extend(left_over.map(|value| (path, value)));
                }
            },
            Action::Delete { path: _, operand } => {
                if let Some(value) = slot.value()
                    && subtract(value, operand)?
                {
                    self.removed.extend(clear(slot, path));
                }
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Item, ApplyError> {
        self.appended.sort_by_key(|(path, _)| *path);
        for (path, value) in self.appended {
            match Slot::find(&mut self.item, path) {
                Some(Slot::Element(list, _)) => list.push(value),
                _ => return Err(ApplyError::InvalidPath),
            }
        }
        // Process the innermost lists first, because a removal shifts the later elements of its
        // list.
        self.removed
            .sort_by_key(|path| (Reverse(path.inner().len()), *path));
        for siblings in self.removed.chunk_by(|one, two| parent(one) == parent(two)) {
            let Some(Slot::Element(list, _)) = Slot::find(&mut self.item, siblings[0]) else {
                return Err(ApplyError::InvalidPath);
            };
            let mut removed = siblings
                .iter()
                .filter_map(|path| match path.inner().last() {
                    Some(Step::Index(index)) => Some(*index as usize),
                    _ => None,
                });
            let mut next = removed.next();
            let mut index = 0;
            list.retain(|_| {
                let keep = next != Some(index);
                if !keep {
                    next = removed.next();
                }
                index += 1;
                keep
            });
        }
        Ok(self.item)
    }
}

/// Returns the path of the list that contains the element at `path`.
fn parent(path: &Path) -> (&str, &[Step]) {
    let parents = path
        .inner()
        .split_last()
        .map_or(&[][..], |(_, parents)| parents);
    (path.head(), parents)
}

/// Writes `value` to the slot, or returns it if it must be appended to a list.
fn write(slot: Slot<'_>, value: AttributeValue) -> Option<AttributeValue> {
    match slot {
        Slot::Attribute(item, name) => {
            item.insert(name.to_owned(), value);
            None
        }
        Slot::Member(members, name) => {
            members.insert(name.to_owned(), value);
            None
        }
        Slot::Element(list, index) => match list.get_mut(index) {
            Some(element) => {
                *element = value;
                None
            }
            None => Some(value),
        },
    }
}

/// Removes an attribute or map member immediately. For an existing list element, returns `path` so
/// that the caller can remove it later.
fn clear<'u>(slot: Slot<'_>, path: &'u Path) -> Option<&'u Path> {
    match slot {
        Slot::Attribute(item, name) => {
            item.remove(name);
            None
        }
        Slot::Member(members, name) => {
            members.remove(name);
            None
        }
        Slot::Element(list, index) => (index < list.len()).then_some(path),
    }
}

/// Adds a number to a number, or members to a set.
fn add(value: &mut AttributeValue, operand: &AttributeValue) -> Result<(), ApplyError> {
    match (value, operand) {
        (AttributeValue::N(number), AttributeValue::N(other)) => {
            *number = number.checked_add(*other)?;
        }
        (AttributeValue::Ss(set), AttributeValue::Ss(other)) => union(set, other),
        (AttributeValue::Ns(set), AttributeValue::Ns(other)) => union(set, other),
        (AttributeValue::Bs(set), AttributeValue::Bs(other)) => union(set, other),
        _ => return Err(ApplyError::OperandType),
    }
    Ok(())
}

fn union<T: Clone + Ord>(set: &mut Vec<T>, other: &[T]) {
    set.extend_from_slice(other);
    set.sort_unstable();
    set.dedup();
}

/// Removes members from a set. Returns whether the set is now empty.
fn subtract(value: &mut AttributeValue, operand: &AttributeValue) -> Result<bool, ApplyError> {
    match (value, operand) {
        (AttributeValue::Ss(set), AttributeValue::Ss(other)) => Ok(difference(set, other)),
        (AttributeValue::Ns(set), AttributeValue::Ns(other)) => Ok(difference(set, other)),
        (AttributeValue::Bs(set), AttributeValue::Bs(other)) => Ok(difference(set, other)),
        _ => Err(ApplyError::OperandType),
    }
}

fn difference<T: Ord>(set: &mut Vec<T>, other: &[T]) -> bool {
    set.retain(|member| other.binary_search(member).is_err());
    set.is_empty()
}
