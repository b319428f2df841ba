//! The parser, which converts tokens to syntax trees.
//!
//! ```text
//! condition  = conjunction { OR conjunction }
//! conjunction = predicate { AND predicate }
//! predicate  = { NOT } primary [ comparator operand | BETWEEN operand AND operand
//!                              | IN "(" operand { "," operand } ")" ]
//! primary    = "(" condition ")" | operand
//! operand    = "(" operand ")" | "(" path ")" suffix | value | call | path
//! update     = section { section }
//! section    = SET path "=" sum {","…} | REMOVE path {","…} | (ADD | DELETE) path value {","…}
//! sum        = "(" sum ")" | operand [ ("+" | "-") operand ]
//! projection = path { "," path }
//! path       = (name | #name) { "." (name | #name) | "[" number "]" }
//! ```
//!
//! The parser does not backtrack. Only the content of a parenthesized group shows whether it is a
//! condition or an operand, so `primary` returns either and `predicate` distinguishes them. The
//! parser stops at the same token that DynamoDB reports in its syntax errors.

use winnow::Parser;
use winnow::combinator::{cut_err, delimited};
use winnow::error::{ErrMode, ParserError};
use winnow::stream::{Stateful, Stream, TokenSlice};
use winnow::token::any;

use super::ast::Comparator;
use super::error::Reason;
use super::function::Function;
use super::lexer::{Token, TokenKind, syntax_error};
use super::names::{check_functions, check_names};
use super::syntax::{
    ActionSyntax, Call, ConditionSyntax, NameSyntax, OperandSyntax, PathSyntax, Section,
    StepSyntax, ValueSyntax,
};
use super::{Kind, Limits, MAX_DEPTH, MAX_OPERATORS};

type Input<'t, 's> = Stateful<TokenSlice<'t, Token<'s>>, State>;
type Parsed<T> = Result<T, ErrMode<Failure>>;

/// Parser state. The errors recorded here are reported only if there is no syntax error.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    operators: usize,
    depth: usize,
    /// `(a).b` is a path in conditions, but not in updates.
    groups_are_paths: bool,
    redundant_parentheses: bool,
    misused: Option<Function>,
    /// The number of remaining tokens before the opening parenthesis and after the closing
    /// parenthesis of the most recent group.
    last_group: Option<(usize, usize)>,
}

/// The reason why parsing stopped.
#[derive(Clone, Copy, Debug)]
enum Failure {
    /// An unexpected token. The value is the number of remaining tokens.
    Unexpected(usize),
    TooDeep,
}

impl<'t, 's> ParserError<Input<'t, 's>> for Failure {
    type Inner = Self;

    fn from_input(input: &Input<'t, 's>) -> Self {
        Failure::Unexpected(input.eof_offset())
    }

    fn into_inner(self) -> Result<Self, Self> {
        Ok(self)
    }
}

/// Parses a condition, a filter or a key condition.
pub(super) fn parse_condition<'s>(
    text: &str,
    tokens: &[Token<'s>],
    kind: Kind,
    limits: Limits,
) -> Result<ConditionSyntax<'s>, Reason> {
    run(text, tokens, (kind, limits), condition)
}

pub(super) fn parse_update<'s>(
    text: &str,
    tokens: &[Token<'s>],
    limits: Limits,
) -> Result<Vec<Section<'s>>, Reason> {
    run(text, tokens, (Kind::Update, limits), |input| {
        let mut sections = vec![section(input)?];
        while peek(input).is_some() {
            sections.push(section(input)?);
        }
        Ok(sections)
    })
}

pub(super) fn parse_projection<'s>(
    text: &str,
    tokens: &[Token<'s>],
    limits: Limits,
) -> Result<Vec<PathSyntax<'s>>, Reason> {
    run(text, tokens, (Kind::Projection, limits), |input| {
        list(input, path)
    })
}

/// Runs `parser` over all tokens, then performs the checks that do not depend on placeholders.
fn run<'t, 's, T>(
    text: &str,
    tokens: &'t [Token<'s>],
    (kind, limits): (Kind, Limits),
    parser: impl FnOnce(&mut Input<'t, 's>) -> Parsed<T>,
) -> Result<T, Reason> {
    let state = State {
        groups_are_paths: kind != Kind::Update,
        ..State::default()
    };
    let mut input = Stateful {
        input: TokenSlice::new(tokens),
        state,
    };
    let parsed = parser(&mut input).and_then(|tree| match peek(&input) {
        None => Ok(tree),
        Some(_) => unexpected(&input),
    });
    let tree = parsed.map_err(|error| match error {
        ErrMode::Backtrack(Failure::Unexpected(remaining))
        | ErrMode::Cut(Failure::Unexpected(remaining)) => {
            syntax_error(text, tokens, tokens.len().saturating_sub(remaining))
        }
        ErrMode::Backtrack(Failure::TooDeep) | ErrMode::Cut(Failure::TooDeep) => {
            Reason::TooDeep { max: MAX_DEPTH }
        }
        ErrMode::Incomplete(_) => syntax_error(text, tokens, tokens.len()),
    })?;
    let State {
        operators,
        redundant_parentheses,
        misused,
        ..
    } = input.state;
    if limits.are_exceeded(operators, MAX_OPERATORS) {
        // DynamoDB stops counting as soon as the limit is exceeded.
        return Err(Reason::TooManyOperators {
            count: MAX_OPERATORS + 1,
        });
    }
    if redundant_parentheses {
        return Err(Reason::RedundantParentheses);
    }
    if kind == Kind::Update {
        check_names(tokens)?;
    }
    check_functions(tokens, kind)?;
    if let Some(function) = misused {
        return Err(Reason::FunctionMisused {
            name: function.name(),
        });
    }
    if kind != Kind::Update {
        check_names(tokens)?;
    }
    Ok(tree)
}

fn peek(input: &Input<'_, '_>) -> Option<TokenKind> {
    input.input.first().map(|token| token.kind)
}

/// Fails with a syntax error at the next token.
fn unexpected<T>(input: &Input<'_, '_>) -> Parsed<T> {
    Err(ErrMode::Cut(Failure::from_input(input)))
}

fn token<'t, 's: 't>(
    kind: TokenKind,
) -> impl Parser<Input<'t, 's>, &'t Token<'s>, ErrMode<Failure>> {
    any.verify(move |token: &&'t Token<'s>| token.kind == kind)
}

fn expect<'t, 's>(input: &mut Input<'t, 's>, kind: TokenKind) -> Parsed<&'s str> {
    cut_err(token(kind))
        .map(|token| token.text)
        .parse_next(input)
}

/// Consumes the next token if it is of the given kind. Returns whether it did.
fn take(input: &mut Input<'_, '_>, kind: TokenKind) -> bool {
    let found = peek(input) == Some(kind);
    if found {
        input.next_token();
    }
    found
}

/// Parses one or more comma-separated items.
fn list<'t, 's, T>(
    input: &mut Input<'t, 's>,
    item: fn(&mut Input<'t, 's>) -> Parsed<T>,
) -> Parsed<Vec<T>> {
    let mut items = Vec::with_capacity(4);
    items.push(item(input)?);
    while take(input, TokenKind::Comma) {
        items.push(item(input)?);
    }
    Ok(items)
}

/// Parses `( inner )`, and records doubled parentheses as redundant.
fn group<'t, 's, T>(
    input: &mut Input<'t, 's>,
    inner: fn(&mut Input<'t, 's>) -> Parsed<T>,
) -> Parsed<T> {
    let opening = input.eof_offset();
    expect(input, TokenKind::Open)?;
    input.state.depth += 1;
    if input.state.depth > MAX_DEPTH {
        return Err(ErrMode::Cut(Failure::TooDeep));
    }
    let content = inner(input)?;
    input.state.depth -= 1;
    if input.state.last_group == Some((opening - 1, input.eof_offset())) {
        input.state.redundant_parentheses = true;
    }
    expect(input, TokenKind::Close)?;
    input.state.last_group = Some((opening, input.eof_offset()));
    Ok(content)
}

/// The result of a rule that accepts both conditions and operands.
enum Node<'s> {
    Condition(ConditionSyntax<'s>),
    Operand(OperandSyntax<'s>),
}

fn condition<'s>(input: &mut Input<'_, 's>) -> Parsed<ConditionSyntax<'s>> {
    let node = disjunction(input)?;
    as_condition(input, node)
}

/// Converts a node to a condition. The only operands that qualify are function calls.
fn as_condition<'s>(input: &mut Input<'_, 's>, node: Node<'s>) -> Parsed<ConditionSyntax<'s>> {
    match node {
        Node::Condition(condition) => Ok(condition),
        Node::Operand(OperandSyntax::Call(call)) => {
            if call.function == Some(Function::Size) {
                input.state.misused.get_or_insert(Function::Size);
            }
            Ok(ConditionSyntax::Call(call))
        }
        Node::Operand(_) => unexpected(input),
    }
}

/// Parses `OR` and `AND`. One function handles both, to save a stack frame per nesting level.
fn disjunction<'s>(input: &mut Input<'_, 's>) -> Parsed<Node<'s>> {
    let mut any = Vec::new();
    loop {
        let mut node = predicate(input)?;
        if peek(input) == Some(TokenKind::And) {
            let mut all = vec![as_condition(input, node)?];
            while take(input, TokenKind::And) {
                input.state.operators += 1;
                let term = predicate(input)?;
                all.push(as_condition(input, term)?);
            }
            node = Node::Condition(ConditionSyntax::And(all));
        }
        let is_last = peek(input) != Some(TokenKind::Or);
        if is_last && any.is_empty() {
            return Ok(node);
        }
        any.push(as_condition(input, node)?);
        if is_last {
            return Ok(Node::Condition(ConditionSyntax::Or(any)));
        }
        input.next_token();
        input.state.operators += 1;
    }
}

fn predicate<'s>(input: &mut Input<'_, 's>) -> Parsed<Node<'s>> {
    let mut negations = 0;
    while take(input, TokenKind::Not) {
        negations += 1;
    }
    input.state.operators += negations;
    let node = match primary(input)? {
        Node::Operand(left) => comparison(input, left)?,
        node @ Node::Condition(_) => node,
    };
    if negations == 0 {
        return Ok(node);
    }
    Ok(Node::Condition(
        match (as_condition(input, node)?, negations % 2) {
            (condition, 0) => condition,
            (ConditionSyntax::Not(inner), _) => *inner,
            (condition, _) => ConditionSyntax::Not(Box::new(condition)),
        },
    ))
}

fn primary<'s>(input: &mut Input<'_, 's>) -> Parsed<Node<'s>> {
    if peek(input) != Some(TokenKind::Open) {
        return Ok(Node::Operand(bare_operand(input)?));
    }
    match group(input, disjunction)? {
        Node::Operand(operand) => Ok(Node::Operand(group_suffix(input, operand)?)),
        node @ Node::Condition(_) => Ok(node),
    }
}

/// Parses the rest of a predicate that begins with `left`. Returns `left` itself if no operator
/// follows.
fn comparison<'s>(input: &mut Input<'_, 's>, left: OperandSyntax<'s>) -> Parsed<Node<'s>> {
    let comparator = match peek(input) {
        Some(TokenKind::Between) => return between(input, left),
        Some(TokenKind::In) => return membership(input, left),
        Some(TokenKind::Equal) => Comparator::Equal,
        Some(TokenKind::NotEqual) => Comparator::NotEqual,
        Some(TokenKind::Less) => Comparator::Less,
        Some(TokenKind::LessOrEqual) => Comparator::LessOrEqual,
        Some(TokenKind::Greater) => Comparator::Greater,
        Some(TokenKind::GreaterOrEqual) => Comparator::GreaterOrEqual,
        _ => return Ok(Node::Operand(left)),
    };
    input.next_token();
    input.state.operators += 1;
    let right = operand(input)?;
    record_misuse(input, [&left, &right]);
    Ok(Node::Condition(ConditionSyntax::Compare(
        comparator,
        Box::new([left, right]),
    )))
}

fn between<'s>(input: &mut Input<'_, 's>, left: OperandSyntax<'s>) -> Parsed<Node<'s>> {
    expect(input, TokenKind::Between)?;
    input.state.operators += 1;
    let lower = operand(input)?;
    expect(input, TokenKind::And)?;
    let upper = operand(input)?;
    record_misuse(input, [&left, &lower, &upper]);
    Ok(Node::Condition(ConditionSyntax::Between(Box::new([
        left, lower, upper,
    ]))))
}

fn membership<'s>(input: &mut Input<'_, 's>, left: OperandSyntax<'s>) -> Parsed<Node<'s>> {
    expect(input, TokenKind::In)?;
    input.state.operators += 1;
    expect(input, TokenKind::Open)?;
    let list = list(input, operand)?;
    expect(input, TokenKind::Close)?;
    record_misuse(input, std::iter::once(&left).chain(&list));
    Ok(Node::Condition(ConditionSyntax::In(Box::new(left), list)))
}

/// Records the first function call in `operands` that is not allowed as an operand.
fn record_misuse<'o, 's: 'o>(
    input: &mut Input<'_, 's>,
    operands: impl IntoIterator<Item = &'o OperandSyntax<'s>>,
) {
    let functions = operands.into_iter().filter_map(|operand| match operand {
        OperandSyntax::Call(call) => call.function,
        OperandSyntax::Path(_) | OperandSyntax::Value(_) => None,
    });
    let misused = functions
        .into_iter()
        .find(|function| !function.is_operand());
    input.state.misused = input.state.misused.or(misused);
}

fn operand<'s>(input: &mut Input<'_, 's>) -> Parsed<OperandSyntax<'s>> {
    if peek(input) != Some(TokenKind::Open) {
        return bare_operand(input);
    }
    let operand = group(input, operand)?;
    group_suffix(input, operand)
}

/// Parses path steps after a parenthesized path, such as `.b[0]` after `(a)`.
fn group_suffix<'s>(
    input: &mut Input<'_, 's>,
    operand: OperandSyntax<'s>,
) -> Parsed<OperandSyntax<'s>> {
    match operand {
        OperandSyntax::Path(mut path) if input.state.groups_are_paths => {
            path_suffix(input, &mut path)?;
            Ok(OperandSyntax::Path(path))
        }
        other => Ok(other),
    }
}

fn bare_operand<'s>(input: &mut Input<'_, 's>) -> Parsed<OperandSyntax<'s>> {
    match peek(input) {
        Some(TokenKind::ValuePlaceholder) => Ok(OperandSyntax::Value(expect(
            input,
            TokenKind::ValuePlaceholder,
        )?)),
        Some(TokenKind::Name)
            if input
                .input
                .get(1)
                .is_some_and(|next| next.kind == TokenKind::Open) =>
        {
            Ok(OperandSyntax::Call(call(input)?))
        }
        _ => Ok(OperandSyntax::Path(path(input)?)),
    }
}

fn call<'s>(input: &mut Input<'_, 's>) -> Parsed<Call<'s>> {
    let name = expect(input, TokenKind::Name)?;
    input.state.operators += 1;
    input.state.depth += 1;
    if input.state.depth > MAX_DEPTH {
        return Err(ErrMode::Cut(Failure::TooDeep));
    }
    expect(input, TokenKind::Open)?;
    let operands = list(input, operand)?;
    expect(input, TokenKind::Close)?;
    input.state.depth -= 1;
    record_misuse(input, &operands);
    Ok(Call {
        function: Function::from_name(name),
        operands,
    })
}

fn path<'s>(input: &mut Input<'_, 's>) -> Parsed<PathSyntax<'s>> {
    let head = name(input)?;
    let inner = Vec::new();
    let mut path = PathSyntax { head, inner };
    path_suffix(input, &mut path)?;
    Ok(path)
}

fn path_suffix<'s>(input: &mut Input<'_, 's>, path: &mut PathSyntax<'s>) -> Parsed<()> {
    loop {
        let step = match peek(input) {
            Some(TokenKind::Dot) => {
                input.next_token();
                StepSyntax::Field(name(input)?)
            }
            Some(TokenKind::OpenIndex) => delimited(
                token(TokenKind::OpenIndex),
                cut_err(token(TokenKind::Number)),
                cut_err(token(TokenKind::CloseIndex)),
            )
            .map(|number| StepSyntax::Index(number.text))
            .parse_next(input)?,
            _ => return Ok(()),
        };
        path.inner.push(step);
    }
}

fn name<'s>(input: &mut Input<'_, 's>) -> Parsed<NameSyntax<'s>> {
    match peek(input) {
        Some(TokenKind::Name) => Ok(NameSyntax::Plain(expect(input, TokenKind::Name)?)),
        _ => {
            let placeholder = expect(input, TokenKind::NamePlaceholder)?;
            Ok(NameSyntax::Placeholder(placeholder))
        }
    }
}

fn section<'s>(input: &mut Input<'_, 's>) -> Parsed<Section<'s>> {
    let keyword = peek(input);
    let (keyword, action): (_, fn(&mut Input<'_, 's>) -> Parsed<ActionSyntax<'s>>) = match keyword {
        Some(TokenKind::Set) => ("SET", set_action),
        Some(TokenKind::Remove) => ("REMOVE", |input| path(input).map(ActionSyntax::Remove)),
        Some(TokenKind::Add) => ("ADD", |input| {
            path_and_value(input).map(|(path, value)| ActionSyntax::Add(path, value))
        }),
        Some(TokenKind::Delete) => ("DELETE", |input| {
            path_and_value(input).map(|(path, value)| ActionSyntax::Delete(path, value))
        }),
        _ => return unexpected(input),
    };
    input.next_token();
    let actions = list(input, action)?;
    Ok(Section { keyword, actions })
}

fn set_action<'s>(input: &mut Input<'_, 's>) -> Parsed<ActionSyntax<'s>> {
    let path = path(input)?;
    expect(input, TokenKind::Equal)?;
    Ok(ActionSyntax::Set(path, sum(input)?))
}

fn path_and_value<'s>(input: &mut Input<'_, 's>) -> Parsed<(PathSyntax<'s>, &'s str)> {
    Ok((path(input)?, expect(input, TokenKind::ValuePlaceholder)?))
}

fn sum<'s>(input: &mut Input<'_, 's>) -> Parsed<ValueSyntax<'s>> {
    let left = match peek(input) {
        Some(TokenKind::Open) => match group(input, sum)? {
            ValueSyntax::Operand(operand) => operand,
            sum @ (ValueSyntax::Add(..) | ValueSyntax::Subtract(..)) => return Ok(sum),
        },
        _ => bare_operand(input)?,
    };
    let build = match peek(input) {
        Some(TokenKind::Plus) => ValueSyntax::Add,
        Some(TokenKind::Minus) => ValueSyntax::Subtract,
        _ => return Ok(ValueSyntax::Operand(left)),
    };
    input.next_token();
    input.state.operators += 1;
    Ok(build(left, operand(input)?))
}
