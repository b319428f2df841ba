//! DynamoDB JSON: a sequence of `{"Item": ...}`. An item usually has a line of its own, but it may
//! span several lines or share one. The brackets and commas of an array of items are skipped.

use std::io::{self, BufRead, Read as _};

use kv_model::Item;
use kv_model::json::Checked;
use serde::Deserialize;
use serde_json::error::Category;

use super::{BYTE_ORDER_MARK, Invalid, RECORD_BYTES_MAX, Record};

#[derive(Deserialize)]
struct Wrapper {
    #[serde(rename = "Item")]
    item: Checked<Item>,
}

#[derive(Default)]
pub struct Parser {
    /// The current line, and the number of its bytes that belong to earlier records.
    line: Vec<u8>,
    used: usize,
    /// The current line was cut off at [`RECORD_BYTES_MAX`].
    is_cut: bool,
    lines: u64,
    /// The line on which the last record begins.
    pub first_line: u64,
}

impl Parser {
    pub fn next(&mut self, input: &mut impl BufRead) -> io::Result<Option<Record>> {
        while self.rest().is_empty() && !self.is_cut {
            if !self.read_line(input)? {
                return Ok(None);
            }
        }
        self.first_line = self.lines;
        let record = if self.is_cut {
            Err(Invalid::TooLong)
        } else {
            parse(self.rest())
        };
        if matches!(record, Err(Invalid::Syntax(_))) && self.rest().starts_with(b"{") {
            return self.read_object(input).map(Some);
        }
        (self.used, self.is_cut) = (self.line.len(), false);
        Ok(Some(record))
    }

    fn rest(&self) -> &[u8] {
        let rest = &self.line[self.used..];
        let rest = rest.strip_prefix(BYTE_ORDER_MARK).unwrap_or(rest);
        let is_between = |byte: &&u8| byte.is_ascii_whitespace() || b"[],".contains(byte);
        &rest[rest.iter().take_while(is_between).count()..]
    }

    /// Returns `false` at the end of the input.
    fn read_line(&mut self, input: &mut impl BufRead) -> io::Result<bool> {
        self.line.clear();
        let mut limited = input.by_ref().take(RECORD_BYTES_MAX as u64);
        let bytes = limited.read_until(b'\n', &mut self.line)?;
        self.is_cut = bytes == RECORD_BYTES_MAX && !self.line.ends_with(b"\n");
        if self.is_cut {
            input.skip_until(b'\n')?;
        }
        (self.used, self.lines) = (0, self.lines + 1);
        Ok(bytes > 0)
    }

    /// Reads up to the brace that closes the object which begins in the current line. An object
    /// that was cut short ends before the next record.
    fn read_object(&mut self, input: &mut impl BufRead) -> io::Result<Record> {
        let (mut text, mut depth) = (Vec::new(), 0);
        loop {
            let rest = if text.is_empty() {
                self.rest()
            } else {
                &self.line
            };
            let end = closing_brace(rest, &mut depth);
            if text.len() <= RECORD_BYTES_MAX {
                text.extend_from_slice(&rest[..end.unwrap_or(rest.len())]);
            }
            if let Some(end) = end {
                self.used = self.line.len() - rest.len() + end;
                break;
            }
            if !self.read_line(input)? || self.is_cut || begins_record(&self.line, &text) {
                break;
            }
        }
        Ok(if text.len() > RECORD_BYTES_MAX {
            Err(Invalid::TooLong)
        } else {
            parse(&text)
        })
    }
}

/// Follows the nesting of braces through a line. Returns the offset after the outermost one.
fn closing_brace(line: &[u8], depth: &mut u64) -> Option<usize> {
    // JSON allows no line break in a string.
    let (mut is_in_string, mut is_escaped) = (false, false);
    for (at, byte) in line.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            b'{' if !is_in_string => *depth += 1,
            b'}' if !is_in_string && *depth == 1 => return Some(at + 1),
            b'}' if !is_in_string => *depth -= 1,
            _ => {}
        }
    }
    None
}

/// Whether a line begins a new record, although the object `before` it has not ended.
fn begins_record(line: &[u8], before: &[u8]) -> bool {
    if line.trim_ascii_start().starts_with(br#"{"Item":{"#) {
        return true;
    }
    // Inside an indented item, no element of a list begins in the first column.
    let is_indented = || {
        before
            .windows(2)
            .take(16)
            .any(|it| matches!(it, b"\n " | b"\n\t"))
    };
    line.starts_with(b"{")
        && match before.trim_ascii_end().last() {
            Some(b':' | b'[' | b',') => is_indented(),
            _ => true,
        }
}

fn parse(text: &[u8]) -> Record {
    let wrapper: Wrapper = serde_json::from_slice(text).map_err(|error| {
        Invalid::Syntax(match error.classify() {
            Category::Eof => "it is incomplete",
            Category::Syntax | Category::Io => "its syntax is invalid",
            Category::Data => "its structure is different",
        })
    })?;
    Ok(wrapper.item.into_result()?)
}
