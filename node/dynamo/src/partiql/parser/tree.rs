//! The syntax tree of a statement.

use super::super::lexer::Location;

/// A node of the tree, and the location of the token that represents it.
#[derive(Debug)]
pub struct Node {
    pub kind: Kind,
    pub at: Location,
}

#[derive(Debug)]
pub enum Kind {
    /// The name of an attribute or a table.
    Name(String),
    Path(Box<Node>, Vec<Step>),
    Text(String),
    /// A number literal, including its sign.
    Number(String),
    Bool(bool),
    Null,
    Missing,
    /// A `?`, with its zero-based index.
    Parameter(usize),
    List(Vec<Node>),
    /// `<<…>>`, which is a set if all of its members have the same type.
    Bag(Vec<Node>),
    Struct(Vec<(Node, Node)>),
    /// A function's name in lowercase, and its arguments.
    Call(String, Vec<Node>),
    /// Operands joined by `and` or by `or`.
    Joined(&'static str, Vec<Node>),
    Not(Box<Node>),
    Compare(&'static str, Box<[Node; 2]>),
    Between(Box<[Node; 3]>),
    In(Box<[Node; 2]>),
    /// `IS`, with the name of the type.
    Is(Box<Node>, String),
    /// The terms of a sum, each with its sign.
    Sum(Vec<(&'static str, Node)>),
    /// An operator that DynamoDB does not support.
    Unsupported(&'static str),
    Select(Box<Select>),
    Insert(Box<Insert>),
    Update(Box<Write>),
    Delete(Box<Write>),
    /// `SET` or `REMOVE` without a table.
    Changes,
}

/// One step of a path.
#[derive(Debug)]
pub enum Step {
    Name(String),
    /// `[…]`
    Inner(Node),
    /// `.*`
    AnyName(Location),
    /// `[*]`
    AnyIndex(Location),
}

#[derive(Debug)]
pub struct Select {
    pub is_distinct: bool,
    /// Whether this is `SELECT VALUE`.
    pub is_value: bool,
    /// The select list, which is empty for `*`.
    pub projection: Vec<SelectItem>,
    pub target: Target,
    pub condition: Option<Node>,
    /// The `ORDER BY` keys, each with whether it is descending.
    pub order: Vec<(Node, bool)>,
    /// A clause that DynamoDB does not support, as error messages name it.
    pub unsupported: Option<String>,
}

#[derive(Debug)]
pub struct SelectItem {
    pub node: Node,
    pub is_aliased: bool,
}

/// The table or index that a statement accesses.
#[derive(Debug)]
pub struct Target {
    pub path: Node,
    pub is_aliased: bool,
    /// Whether other sources are joined to this one.
    pub is_joined: bool,
}

#[derive(Debug)]
pub struct Insert {
    pub path: Node,
    /// The item, or `None` for SQL-style rows.
    pub item: Option<Node>,
    pub is_returning: bool,
}

/// An `UPDATE`, or a `DELETE`, which has no changes.
#[derive(Debug)]
pub struct Write {
    pub target: Target,
    pub changes: Vec<Change>,
    pub condition: Option<Node>,
    /// The `RETURNING` elements: the equivalent value of `ReturnValues`, and whether it applies to
    /// `*`.
    pub returning: Vec<(&'static str, bool)>,
}

#[derive(Debug)]
pub enum Change {
    Set(Node, Node),
    Remove(Node),
}

impl Kind {
    /// Returns whether the node applies an operator.
    pub fn is_operation(&self) -> bool {
        matches!(
            self,
            Kind::Joined(..)
                | Kind::Not(_)
                | Kind::Compare(..)
                | Kind::Between(_)
                | Kind::In(_)
                | Kind::Is(..)
                | Kind::Sum(_)
        )
    }

    /// Returns whether the node is a name or a constant.
    pub fn is_plain(&self) -> bool {
        matches!(
            self,
            Kind::Name(_)
                | Kind::Text(_)
                | Kind::Number(_)
                | Kind::Bool(_)
                | Kind::Null
                | Kind::Missing
        )
    }

    /// Returns the node's class name in partiql-lang-kotlin, which some error messages contain.
    pub fn class(&self) -> &'static str {
        match self {
            Kind::Name(_) => "VariableReference",
            Kind::Path(..) => "Path",
            Kind::Text(_) | Kind::Number(_) | Kind::Bool(_) | Kind::Null => "Literal",
            Kind::Missing => "LiteralMissing",
            Kind::Parameter(_) => "Parameter",
            Kind::List(_) | Kind::Bag(_) => "Seq",
            Kind::Struct(_) => "Struct",
            Kind::Is(..) => "Typed",
            Kind::Select(_) => "Select",
            Kind::Insert(_) | Kind::Update(_) | Kind::Delete(_) | Kind::Changes => {
                "DataManipulation"
            }
            Kind::Call(..)
            | Kind::Joined(..)
            | Kind::Not(_)
            | Kind::Compare(..)
            | Kind::Between(_)
            | Kind::In(_)
            | Kind::Sum(_)
            | Kind::Unsupported(_) => "NAry",
        }
    }

    /// Returns the keyword or symbol that represents the node, which other error messages contain.
    pub fn word(&self) -> &str {
        match self {
            Kind::Name(word) | Kind::Text(word) | Kind::Number(word) | Kind::Call(word, _) => word,
            Kind::Joined(word, _) | Kind::Compare(word, _) | Kind::Unsupported(word) => word,
            Kind::Sum(terms) => terms.last().map_or("+", |(sign, _)| *sign),
            Kind::Path(..) => "PATH",
            Kind::Missing => "MISSING",
            Kind::Select(_) => "SELECT",
            Kind::Not(_) => "not",
            Kind::Between(_) => "between",
            Kind::In(_) => "in",
            Kind::Is(..) => "is",
            other => other.class(),
        }
    }
}
