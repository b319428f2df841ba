//! Checks the quotes of CSV rows (RFC 4180, section 2). `csv-core` accepts any input, so a stray
//! quote would turn all following rows into one column.

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    ColumnStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted column. It closes the column unless another one follows.
    AfterQuote,
}

/// What is wrong with the quotes of a row.
#[derive(Clone, Copy, PartialEq)]
pub enum Flaw {
    /// Text follows a closing quote. The row has one line, so the next row is not affected.
    Trailing,
    /// The quote that opens on this line is not closed where a column ends.
    Unclosed(u64),
}

/// Counts lines that end with CR, LF or both.
#[derive(Default)]
pub struct Lines {
    breaks: u64,
    is_after_cr: bool,
}

impl Lines {
    /// Returns the line of the next byte. The first line is 1.
    pub fn current(&self) -> u64 {
        self.breaks + 1
    }

    fn push(&mut self, byte: u8) {
        self.breaks += u64::from(byte == b'\r' || byte == b'\n' && !self.is_after_cr);
        self.is_after_cr = byte == b'\r';
    }
}

/// The bytes of one row so far.
#[derive(Default)]
pub struct Row {
    state: State,
    /// The line of the row's first byte. Empty lines before it do not count.
    pub first_line: Option<u64>,
    /// The line of the last opening quote.
    opened_on: u64,
    flaw: Option<Flaw>,
}

impl Row {
    /// Adds bytes, and counts their line breaks in `lines`.
    pub fn push(&mut self, bytes: &[u8], delimiter: u8, lines: &mut Lines) {
        for &byte in bytes {
            let is_break = matches!(byte, b'\r' | b'\n');
            if !is_break {
                self.first_line.get_or_insert(lines.current());
            }
            self.state = match (self.state, byte) {
                (State::Quoted, b'"') => State::AfterQuote,
                (State::Quoted, _) | (State::AfterQuote, b'"') => State::Quoted,
                _ if is_break || byte == delimiter => State::ColumnStart,
                (State::ColumnStart, b'"') => {
                    self.opened_on = lines.current();
                    State::Quoted
                }
                (State::AfterQuote, _) => {
                    self.note_trailing_text(lines.current());
                    State::Unquoted
                }
                _ => State::Unquoted,
            };
            lines.push(byte);
        }
    }

    /// On a later line, the quote before the text probably opens a column of another row.
    fn note_trailing_text(&mut self, line: u64) {
        if !matches!(self.flaw, Some(Flaw::Unclosed(_))) {
            self.flaw = Some(if self.first_line == Some(line) {
                Flaw::Trailing
            } else {
                Flaw::Unclosed(self.opened_on)
            });
        }
    }

    /// Returns the flaw of a row that has ended.
    pub fn flaw(&self) -> Option<Flaw> {
        match self.flaw {
            Some(Flaw::Trailing) | None if self.state == State::Quoted => {
                Some(Flaw::Unclosed(self.opened_on))
            }
            flaw => flaw,
        }
    }
}
