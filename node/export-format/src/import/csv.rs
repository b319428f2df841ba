//! Comma-separated values (RFC 4180). As in DynamoDB, key columns have the types of their attribute
//! definitions, other columns are strings, and an empty column is left out of the item.

use std::collections::BTreeSet;
use std::io::{self, BufRead};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use csv_core::ReadRecordResult;
use kv_model::schema::{KeyAttribute, KeyKind};
use kv_model::{AttributeValue, Item};

use super::quotes::{Flaw, Lines, Row};
use super::{BYTE_ORDER_MARK, Invalid, RECORD_BYTES_MAX, Record};

/// The maximum number of columns. A row with more is reported as too long.
const COLUMNS_MAX: usize = 16 << 10;
/// Fewer lines of a column may look like rows by chance.
const SWALLOWED_ROWS_MIN: usize = 5;

pub struct Parser {
    csv: csv_core::Reader,
    delimiter: u8,
    lines: Lines,
    /// The line on which the last row begins.
    pub first_line: u64,
    header: Vec<String>,
    keys: Vec<KeyAttribute>,
    /// The unquoted columns of the current row, and the offsets at which they end.
    text: Vec<u8>,
    ends: Vec<usize>,
}

impl Parser {
    pub fn new(delimiter: u8, header: Vec<String>, keys: Vec<KeyAttribute>) -> Parser {
        Parser {
            csv: csv_core::ReaderBuilder::new().delimiter(delimiter).build(),
            delimiter,
            lines: Lines::default(),
            first_line: 0,
            header,
            keys,
            text: vec![0; RECORD_BYTES_MAX],
            ends: vec![0; COLUMNS_MAX],
        }
    }

    pub fn next(&mut self, input: &mut impl BufRead) -> io::Result<Option<Record>> {
        if self.header.is_empty() {
            let Some(row) = self.read_row(input)? else {
                return Ok(None);
            };
            let header = row.ok().and_then(|count| self.header_of(count));
            self.header = header.ok_or_else(|| {
                let problem = "line 1: the CSV header must have distinct, non-empty names in UTF-8, without line breaks; also check InputCompressionType";
                io::Error::new(io::ErrorKind::InvalidData, problem)
            })?;
        }
        Ok(self.read_row(input)?.map(|row| self.item_of(row?)))
    }

    /// Reads a row into `text` and `ends`, and returns its number of columns.
    fn read_row(&mut self, input: &mut impl BufRead) -> io::Result<Option<Result<usize, Invalid>>> {
        let (mut bytes, mut count, mut is_too_long) = (0, 0, false);
        let mut row = Row::default();
        loop {
            let buffer = input.fill_buf()?;
            let (text, ends) = (&mut self.text[bytes..], &mut self.ends[count..]);
            let (result, read, written, ended) = self.csv.read_record(buffer, text, ends);
            row.push(&buffer[..read], self.delimiter, &mut self.lines);
            input.consume(read);
            (bytes, count) = (bytes + written, count + ended);
            match result {
                ReadRecordResult::InputEmpty => {}
                // The rest of the row overwrites the buffers.
                ReadRecordResult::OutputFull | ReadRecordResult::OutputEndsFull => {
                    (bytes, count, is_too_long) = (0, 0, true);
                }
                ReadRecordResult::Record => break,
                ReadRecordResult::End => return Ok(None),
            }
        }
        self.first_line = row.first_line.unwrap_or(self.lines.current());
        match row.flaw() {
            Some(Flaw::Unclosed(line)) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("line {line}: a quote is not closed at the end of its column"),
            )),
            Some(Flaw::Trailing) => Ok(Some(Err(Invalid::Quote))),
            None if is_too_long => Ok(Some(Err(Invalid::TooLong))),
            None => Ok(Some(Ok(count))),
        }
    }

    fn columns(&self, count: usize) -> impl Iterator<Item = &[u8]> {
        let ends = &self.ends[..count];
        let starts = std::iter::once(&0).chain(ends);
        starts
            .zip(ends)
            .map(|(start, end)| &self.text[*start..*end])
    }

    fn header_of(&self, count: usize) -> Option<Vec<String>> {
        let mut seen = BTreeSet::new();
        let names = self.columns(count).map(|column| {
            let name = str::from_utf8(column).ok()?;
            (!name.is_empty() && !name.contains(['\r', '\n']) && seen.insert(name))
                .then(|| name.to_owned())
        });
        names.collect()
    }

    /// Two stray quotes are valid CSV, and turn the rows between them into one column. Returns the
    /// number of a column's inner lines if there are several, and all have as many columns as a
    /// row.
    fn swallowed_rows(&self, column: &[u8]) -> Option<usize> {
        if self.header.len() < 2 || !column.contains(&b'\n') {
            return None;
        }
        let mut lines = column.split(|byte| *byte == b'\n');
        let _ = (lines.next(), lines.next_back());
        let delimiters = |line: &[u8]| line.iter().filter(|byte| **byte == self.delimiter).count();
        let are_rows = lines
            .clone()
            .all(|line| delimiters(line) + 1 == self.header.len());
        Some(lines.count()).filter(|count| are_rows && *count >= SWALLOWED_ROWS_MIN)
    }

    fn item_of(&self, found: usize) -> Record {
        let expected = self.header.len();
        if found != expected {
            return Err(Invalid::Columns { found, expected });
        }
        let mut item = Item::new();
        for (at, (name, mut column)) in self.header.iter().zip(self.columns(found)).enumerate() {
            // Files that were concatenated keep their marks.
            if at == 0 {
                column = column.strip_prefix(BYTE_ORDER_MARK).unwrap_or(column);
            }
            if let Some(rows) = self.swallowed_rows(column) {
                return Err(Invalid::SwallowedRows(rows));
            }
            if column.is_empty() {
                continue;
            }
            let key = self.keys.iter().find(|key| key.name == *name);
            let value = value_of(column, key.map_or(KeyKind::S, |key| key.kind));
            let value = value.map_err(|expected| Invalid::Column {
                name: name.clone(),
                expected,
            })?;
            item.insert(name.clone(), value);
        }
        Ok(item)
    }
}

/// Converts a column. The error says what the column should have been.
fn value_of(column: &[u8], kind: KeyKind) -> Result<AttributeValue, &'static str> {
    let text = str::from_utf8(column).map_err(|_| "UTF-8")?;
    Ok(match kind {
        KeyKind::S => AttributeValue::S(text.into()),
        KeyKind::N => AttributeValue::N(text.parse().map_err(|_| "a number")?),
        KeyKind::B => AttributeValue::B(STANDARD.decode(text).map_err(|_| "base64")?.into()),
    })
}
