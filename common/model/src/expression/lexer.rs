//! The lexer, which converts text to tokens.
//!
//! All expression kinds share one lexer and differ only in their keywords. A name is a letter
//! followed by letters, digits and underscores. A placeholder is `#` or `:` followed by at least
//! one of those characters. Lexing never fails: any other character becomes an `Unknown` token,
//! which the parser rejects with the surrounding text as context.

use std::ops::Range;

use super::Kind;
use super::error::Reason;

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    Name,
    NamePlaceholder,
    ValuePlaceholder,
    Number,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Open,
    Close,
    OpenIndex,
    CloseIndex,
    Dot,
    Comma,
    Plus,
    Minus,
    And,
    Or,
    Not,
    Between,
    In,
    Set,
    Remove,
    Add,
    Delete,
    Unknown,
}

/// A token and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token<'s> {
    pub kind: TokenKind,
    pub text: &'s str,
    /// Byte offset in the expression.
    pub start: usize,
}

impl Token<'_> {
    fn end(&self) -> usize {
        self.start + self.text.len()
    }

    pub fn span(&self) -> Range<usize> {
        self.start..self.end()
    }
}

/// Splits `text` into tokens, using the keywords of the given expression kind.
pub(super) fn tokenize(text: &str, kind: Kind) -> Vec<Token<'_>> {
    let bytes = text.as_bytes();
    let mut tokens = Vec::with_capacity(bytes.len() / 3 + 1);
    let mut start = 0;
    while let Some(&byte) = bytes.get(start) {
        if matches!(byte, b' ' | b'\t' | b'\r' | b'\n') {
            start += 1;
            continue;
        }
        let (token_kind, len) = scan(text, start, byte);
        let word = &text[start..start + len];
        let token_kind = match token_kind {
            TokenKind::Name => keyword(word, kind).unwrap_or(TokenKind::Name),
            other => other,
        };
        tokens.push(Token {
            kind: token_kind,
            text: word,
            start,
        });
        start += len;
    }
    tokens
}

/// Returns the kind and length of the token at offset `start`, whose first byte is `byte`.
fn scan(text: &str, start: usize, byte: u8) -> (TokenKind, usize) {
    let rest = &text.as_bytes()[start + 1..];
    let next = rest.first().copied();
    match byte {
        b'A'..=b'Z' | b'a'..=b'z' => (TokenKind::Name, 1 + word_len(rest)),
        b'0'..=b'9' => (
            TokenKind::Number,
            1 + rest.iter().take_while(|b| b.is_ascii_digit()).count(),
        ),
        b'#' | b':' => match (word_len(rest), byte) {
            (0, _) => (TokenKind::Unknown, 1),
            (len, b'#') => (TokenKind::NamePlaceholder, 1 + len),
            (len, _) => (TokenKind::ValuePlaceholder, 1 + len),
        },
        b'<' if next == Some(b'>') => (TokenKind::NotEqual, 2),
        b'<' if next == Some(b'=') => (TokenKind::LessOrEqual, 2),
        b'>' if next == Some(b'=') => (TokenKind::GreaterOrEqual, 2),
        b'<' => (TokenKind::Less, 1),
        b'>' => (TokenKind::Greater, 1),
        b'=' => (TokenKind::Equal, 1),
        b'(' => (TokenKind::Open, 1),
        b')' => (TokenKind::Close, 1),
        b'[' => (TokenKind::OpenIndex, 1),
        b']' => (TokenKind::CloseIndex, 1),
        b'.' => (TokenKind::Dot, 1),
        b',' => (TokenKind::Comma, 1),
        b'+' => (TokenKind::Plus, 1),
        b'-' => (TokenKind::Minus, 1),
        _ => {
            let character = text[start..].chars().next();
            (TokenKind::Unknown, character.map_or(1, char::len_utf8))
        }
    }
}

/// Returns the number of letters, digits and underscores at the start of `bytes`.
fn word_len(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|b| is_word_byte(**b)).count()
}

/// A lookup table for ASCII letters, digits and the underscore.
static WORD_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = (byte as u8).is_ascii_alphanumeric() || byte as u8 == b'_';
        byte += 1;
    }
    table
};

/// Returns whether `byte` is allowed in a placeholder after its `#` or `:`.
pub(super) fn is_word_byte(byte: u8) -> bool {
    WORD_BYTES[usize::from(byte)]
}

/// Looks up a keyword, ignoring case. Keywords of other expression kinds are ordinary names: for
/// example, `set` is a name in a condition.
fn keyword(word: &str, kind: Kind) -> Option<TokenKind> {
    const CONDITION: [(&str, TokenKind); 5] = [
        ("AND", TokenKind::And),
        ("OR", TokenKind::Or),
        ("NOT", TokenKind::Not),
        ("IN", TokenKind::In),
        ("BETWEEN", TokenKind::Between),
    ];
    const UPDATE: [(&str, TokenKind); 4] = [
        ("SET", TokenKind::Set),
        ("REMOVE", TokenKind::Remove),
        ("ADD", TokenKind::Add),
        ("DELETE", TokenKind::Delete),
    ];
    let keywords: &[(&str, TokenKind)] = match kind {
        Kind::Condition | Kind::Filter | Kind::KeyCondition => &CONDITION,
        Kind::Update => &UPDATE,
        Kind::Projection => &[],
    };
    let found = keywords
        .iter()
        .find(|(keyword, _)| keyword.eq_ignore_ascii_case(word));
    found.map(|(_, kind)| *kind)
}

/// Builds DynamoDB's syntax error for the token at `index`. An index past the last token refers to
/// the end of the input.
pub(super) fn syntax_error(text: &str, tokens: &[Token<'_>], index: usize) -> Reason {
    let before = index.checked_sub(1).and_then(|i| tokens.get(i));
    let offending = tokens.get(index);
    let after = tokens.get(index + 1);
    let near_start = before.or(offending).map_or(text.len(), |t| t.start);
    let near_end = after
        .or(offending)
        .or(before)
        .map_or(text.len(), |t| t.end());
    Reason::Syntax {
        token: offending.map_or("<EOF>", |t| t.text).to_owned(),
        near: text[near_start..near_end].to_owned(),
        span: offending.map_or(text.len()..text.len(), Token::span),
    }
}
