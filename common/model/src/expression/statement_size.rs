//! The statement size of an update, which limits how much one `UpdateItem` request can write.
//!
//! DynamoDB measures an `UpdateItem` request with an `UpdateExpression` by its statement,
//! regardless of the size of the resulting item. These rules were recorded by
//! paritysuite/dynamodb-conformance (`limits/itemSizeBySurface`, October 2026). Sizes are in bytes.
//!
//! ```text
//! update               3 + all actions
//! SET target = value   19 + target + value
//! ADD target :v        19 + target + :v (for a set, only the new members)
//! REMOVE, DELETE       1 + target
//! target               length of the attribute name, plus (4 + step) per nested step
//! value
//!   path               1, plus (14 + step) per step, including the attribute name
//!   :v                 its size in an item, for each use
//!   a + b              34 + a + b
//!   a - b              37 + a + b
//!   if_not_exists      39 + path + default
//!   list_append        37 + both operands
//! step                 length of a name, or number of digits in a list index
//! ```

use super::path::{Path, Step};
use super::update::{Action, Update, UpdateOperand, UpdateValue};
use crate::value::{AttributeValue, Item};

const STATEMENT: usize = 3;
/// The overhead of a `SET` or `ADD` action.
const WRITE_ACTION: usize = 19;
/// The overhead of a `REMOVE` or `DELETE` action.
const REMOVE_ACTION: usize = 1;
const TARGET_STEP: usize = 4;
const OPERAND_PATH: usize = 1;
const OPERAND_STEP: usize = 14;
const SUM: usize = 34;
const DIFFERENCE: usize = 37;
const IF_NOT_EXISTS: usize = 39;
const LIST_APPEND: usize = 37;

impl Update {
    /// Returns the statement size in bytes, given the current item.
    pub fn statement_size(&self, old: Option<&Item>) -> usize {
        let actions = self.actions().iter().map(|action| action_size(action, old));
        STATEMENT + actions.sum::<usize>()
    }
}

fn action_size(action: &Action, old: Option<&Item>) -> usize {
    match action {
        Action::Set { path, value } => WRITE_ACTION + target_size(path) + value_size(value),
        Action::Add { path, operand } => {
            let existing = old.and_then(|item| path.get(item));
            WRITE_ACTION + target_size(path) + added_size(operand, existing)
        }
        Action::Remove { path } | Action::Delete { path, .. } => REMOVE_ACTION + target_size(path),
    }
}

fn target_size(path: &Path) -> usize {
    let steps = path.inner().iter().map(|step| TARGET_STEP + len(step));
    path.head().len() + steps.sum::<usize>()
}

/// Returns the size of an `ADD` operand. Set members that already exist do not count.
fn added_size(operand: &AttributeValue, existing: Option<&AttributeValue>) -> usize {
    use AttributeValue::{Bs, Ns, Ss};
    match (operand, existing) {
        (Ss(added), Some(Ss(set))) => missing(added, set).map(String::len).sum(),
        (Ns(added), Some(Ns(set))) => missing(added, set).map(|member| member.size_bytes()).sum(),
        (Bs(added), Some(Bs(set))) => missing(added, set).map(|member| member.len()).sum(),
        (operand, _) => operand.size_bytes(),
    }
}

/// Returns the members of `added` that are not in the sorted `set`.
fn missing<'m, T: Ord>(added: &'m [T], set: &'m [T]) -> impl Iterator<Item = &'m T> {
    added
        .iter()
        .filter(move |member| set.binary_search(member).is_err())
}

fn value_size(value: &UpdateValue) -> usize {
    match value {
        UpdateValue::Operand(operand) => operand_size(operand),
        UpdateValue::Sum(left, right) => SUM + operand_size(left) + operand_size(right),
        UpdateValue::Difference(left, right) => {
            DIFFERENCE + operand_size(left) + operand_size(right)
        }
    }
}

fn operand_size(operand: &UpdateOperand) -> usize {
    match operand {
        UpdateOperand::Path(path) => operand_path_size(path),
        UpdateOperand::Value(value) => value.size_bytes(),
        UpdateOperand::IfNotExists(path, default) => {
            IF_NOT_EXISTS + operand_path_size(path) + operand_size(default)
        }
        UpdateOperand::ListAppend(front, back) => {
            LIST_APPEND + operand_size(front) + operand_size(back)
        }
    }
}

fn operand_path_size(path: &Path) -> usize {
    let steps = path.inner().iter().map(|step| OPERAND_STEP + len(step));
    OPERAND_PATH + OPERAND_STEP + path.head().len() + steps.sum::<usize>()
}

fn len(step: &Step) -> usize {
    match step {
        Step::Field(name) => name.len(),
        Step::Index(index) => index.to_string().len(),
    }
}
