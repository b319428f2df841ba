//! Checks for function names, reserved words and list indexes in a syntactically valid expression.

use super::Kind;
use super::error::Reason;
use super::function::Function;
use super::lexer::{Token, TokenKind};
use super::reserved::is_reserved;

/// The largest list index that DynamoDB accepts.
const MAX_INDEX: u32 = u32::MAX - 1;

/// Rejects unknown functions first, then functions that this kind of expression does not allow.
pub(super) fn check_functions(tokens: &[Token<'_>], kind: Kind) -> Result<(), Reason> {
    let mut misplaced = None;
    for name in calls(tokens) {
        match Function::from_name(name) {
            None => {
                return Err(Reason::UnknownFunction {
                    name: name.to_owned(),
                });
            }
            Some(function) if !function.allowed_in(kind) => {
                misplaced = misplaced.or(Some(function));
            }
            Some(_) => {}
        }
    }
    let place = if kind == Kind::Update {
        "an update"
    } else {
        "a condition"
    };
    misplaced.map_or(Ok(()), |function| {
        Err(Reason::FunctionNotAllowed {
            place,
            name: function.name(),
        })
    })
}

/// Returns the names that are followed by an opening parenthesis.
fn calls<'s>(tokens: &[Token<'s>]) -> impl Iterator<Item = &'s str> {
    tokens.windows(2).filter_map(|pair| match pair {
        [name, next] if name.kind == TokenKind::Name && next.kind == TokenKind::Open => {
            Some(name.text)
        }
        _ => None,
    })
}

/// Rejects attribute names that are reserved words, and list indexes that are out of range.
pub(super) fn check_names(tokens: &[Token<'_>]) -> Result<(), Reason> {
    for (i, token) in tokens.iter().enumerate() {
        let is_call = || {
            tokens
                .get(i + 1)
                .is_some_and(|next| next.kind == TokenKind::Open)
        };
        match token.kind {
            TokenKind::Name if is_reserved(token.text) && !is_call() => {
                return Err(Reason::Reserved {
                    word: token.text.to_owned(),
                });
            }
            TokenKind::Number => {
                list_index(token.text)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Parses a list index and checks its range.
pub(super) fn list_index(digits: &str) -> Result<u32, Reason> {
    match digits.parse::<u32>() {
        Ok(index) if index <= MAX_INDEX => Ok(index),
        _ => Err(Reason::IndexOutOfRange {
            index: digits.to_owned(),
        }),
    }
}
