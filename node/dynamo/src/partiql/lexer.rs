//! Splits a statement into tokens, each with its source location.

use std::fmt;

use super::malformed;
use crate::error::Error;

#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    /// An unquoted keyword or identifier.
    Word(String),
    /// An identifier in double quotes.
    Quoted(String),
    /// A string literal in single quotes.
    Text(String),
    Number(String),
    Parameter,
    Symbol(&'static str),
}

/// The location and length of a token, in characters. Lines and columns start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    line: usize,
    column: usize,
    length: usize,
}

/// Formats as `line:column:length`, as in error messages.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.line, self.column, self.length)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LocatedToken {
    pub token: Token,
    pub at: Location,
}

/// Operators and punctuation, with the longer ones first.
const SYMBOLS: &[&str] = &[
    "<<", ">>", "<>", "!=", "<=", ">=", "||", "<", ">", "=", "(", ")", "[", "]", "{", "}", ",",
    ":", ".", "*", "/", "%", "+", "-", ";", "@",
];
/// The whitespace allowed between tokens. Other whitespace characters are invalid, as in
/// partiql-lang-kotlin.
const WHITESPACE: [char; 6] = [' ', '\t', '\n', '\r', '\u{b}', '\u{c}'];

/// The remaining text and its location.
struct Cursor<'t> {
    rest: &'t str,
    line: usize,
    column: usize,
}

impl<'t> Cursor<'t> {
    /// Consumes and returns `length` bytes.
    fn skip(&mut self, length: usize) -> &'t str {
        let (consumed, rest) = self.rest.split_at(length);
        for c in consumed.chars() {
            if c == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        self.rest = rest;
        consumed
    }

    fn skip_whitespace(&mut self) -> Result<(), Error> {
        let rest = after_whitespace(self.rest)?;
        self.skip(self.rest.len() - rest.len());
        Ok(())
    }
}

/// Splits `text` into tokens.
///
/// # Errors
/// Returns [`Error::Validation`] for an invalid character, or an unterminated quote or comment.
pub fn lex(text: &str) -> Result<Vec<LocatedToken>, Error> {
    let mut tokens = Vec::new();
    let mut cursor = Cursor {
        rest: text,
        line: 1,
        column: 1,
    };
    cursor.skip_whitespace()?;
    while let Some(first) = cursor.rest.chars().next() {
        let (token, length) = token(cursor.rest, first)?;
        let (line, column) = (cursor.line, cursor.column);
        let length = cursor.skip(length).chars().count();
        let at = Location {
            line,
            column,
            length,
        };
        tokens.push(LocatedToken { token, at });
        cursor.skip_whitespace()?;
    }
    Ok(tokens)
}

/// Returns the token at the start of `text`, and its length in bytes.
fn token(text: &str, first: char) -> Result<(Token, usize), Error> {
    Ok(match first {
        '\'' => {
            let (inner, length) = quoted(text, first)?;
            (Token::Text(inner), length)
        }
        '"' => {
            let (inner, length) = quoted(text, first)?;
            (Token::Quoted(inner), length)
        }
        '?' => (Token::Parameter, 1),
        c if c.is_ascii_digit() || is_fraction(text) => {
            let length = number_len(text);
            if text[length..].starts_with(['e', 'E']) {
                // The exponent has no digits.
                return Err(malformed(""));
            }
            (Token::Number(text[..length].to_owned()), length)
        }
        // Identifiers with non-ASCII letters must be quoted.
        c if c.is_ascii_alphabetic() || c == '_' || c == '$' => {
            let is_inside = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$';
            let length = text.find(|c| !is_inside(c)).unwrap_or(text.len());
            (Token::Word(text[..length].to_owned()), length)
        }
        _ => match SYMBOLS.iter().find(|sign| text.starts_with(**sign)) {
            Some(sign) => (Token::Symbol(sign), sign.len()),
            None => return Err(malformed("")),
        },
    })
}

/// Returns the text after any whitespace and comments (`-- …` to the end of the line, and `/* …
/// */`).
fn after_whitespace(text: &str) -> Result<&str, Error> {
    let mut rest = text.trim_start_matches(WHITESPACE);
    loop {
        if let Some(comment) = rest.strip_prefix("--") {
            rest = comment
                .split_once(['\n', '\r'])
                .map_or("", |(_, rest)| rest);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let (_, after) = comment.split_once("*/").ok_or_else(|| malformed(""))?;
            rest = after;
        } else {
            return Ok(rest);
        }
        rest = rest.trim_start_matches(WHITESPACE);
    }
}

/// Returns whether `text` starts with a number such as `.5`.
fn is_fraction(text: &str) -> bool {
    text.strip_prefix('.')
        .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// Parses quoted text, in which a doubled quote stands for one. Returns the contents and the length
/// in bytes, including the quotes.
fn quoted(text: &str, quote: char) -> Result<(String, usize), Error> {
    let mut inner = String::new();
    let mut chars = text.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c != quote {
            inner.push(c);
        } else if chars.next_if(|(_, next)| *next == quote).is_some() {
            inner.push(quote);
        } else {
            return Ok((inner, at + 1));
        }
    }
    Err(malformed(""))
}

fn number_len(text: &str) -> usize {
    let digits = |from: usize| {
        let rest = &text[from..];
        from + rest
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len())
    };
    let mut length = digits(0);
    if text[length..].starts_with('.') {
        length = digits(length + 1);
    }
    if text[length..].starts_with(['e', 'E']) {
        let sign = usize::from(text[length + 1..].starts_with(['+', '-']));
        let end = digits(length + 1 + sign);
        if end > length + 1 + sign {
            length = end;
        }
    }
    length
}
