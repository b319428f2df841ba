//! The syntax tree that the parser produces, before placeholders are substituted.

use super::ast::Comparator;
use super::function::Function;

/// The name of an attribute or map member.
#[derive(Clone, Copy, Debug)]
pub(super) enum NameSyntax<'s> {
    Plain(&'s str),
    /// A placeholder, including its `#`.
    Placeholder(&'s str),
}

/// A step into a value.
#[derive(Clone, Copy, Debug)]
pub(super) enum StepSyntax<'s> {
    Field(NameSyntax<'s>),
    /// The digits of a list index.
    Index(&'s str),
}

#[derive(Debug)]
pub(super) struct PathSyntax<'s> {
    pub head: NameSyntax<'s>,
    pub inner: Vec<StepSyntax<'s>>,
}

#[derive(Debug)]
pub(super) struct Call<'s> {
    /// `None` for an unknown function. Such a call is rejected before it is resolved.
    pub function: Option<Function>,
    /// Never empty.
    pub operands: Vec<OperandSyntax<'s>>,
}

#[derive(Debug)]
pub(super) enum OperandSyntax<'s> {
    Path(PathSyntax<'s>),
    /// A value placeholder, including its `:`.
    Value(&'s str),
    Call(Call<'s>),
}

/// A condition. The type is kept small, because the parser's stack holds several per nesting level.
#[derive(Debug)]
pub(super) enum ConditionSyntax<'s> {
    And(Vec<ConditionSyntax<'s>>),
    Or(Vec<ConditionSyntax<'s>>),
    Not(Box<ConditionSyntax<'s>>),
    Compare(Comparator, Box<[OperandSyntax<'s>; 2]>),
    /// The operand, the lower bound and the upper bound.
    Between(Box<[OperandSyntax<'s>; 3]>),
    /// The operand and the list.
    In(Box<OperandSyntax<'s>>, Vec<OperandSyntax<'s>>),
    Call(Call<'s>),
}

/// The right-hand side of an assignment.
#[derive(Debug)]
pub(super) enum ValueSyntax<'s> {
    Operand(OperandSyntax<'s>),
    Add(OperandSyntax<'s>, OperandSyntax<'s>),
    Subtract(OperandSyntax<'s>, OperandSyntax<'s>),
}

#[derive(Debug)]
pub(super) enum ActionSyntax<'s> {
    Set(PathSyntax<'s>, ValueSyntax<'s>),
    Remove(PathSyntax<'s>),
    Add(PathSyntax<'s>, &'s str),
    Delete(PathSyntax<'s>, &'s str),
}

/// A `SET`, `REMOVE`, `ADD` or `DELETE` section of an update.
#[derive(Debug)]
pub(super) struct Section<'s> {
    pub keyword: &'static str,
    /// Never empty. All actions match `keyword`.
    pub actions: Vec<ActionSyntax<'s>>,
}
