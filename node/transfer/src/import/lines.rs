//! DynamoDB JSON, with one item per line.

use std::io::{self, BufRead, Read as _};

use kv_model::Item;
use kv_model::json::Checked;
use serde::Deserialize;

use super::{Invalid, RECORD_BYTES_MAX, Record};

#[derive(Deserialize)]
struct Line {
    #[serde(rename = "Item")]
    item: Checked<Item>,
}

#[derive(Default)]
pub struct Parser {
    line: Vec<u8>,
}

impl Parser {
    pub fn next(&mut self, input: &mut impl BufRead) -> io::Result<Option<Record>> {
        loop {
            self.line.clear();
            let mut limited = input.by_ref().take(RECORD_BYTES_MAX as u64);
            match limited.read_until(b'\n', &mut self.line)? {
                0 => return Ok(None),
                RECORD_BYTES_MAX if !self.line.ends_with(b"\n") => {
                    input.skip_until(b'\n')?;
                    return Ok(Some(Err(Invalid::TooLong)));
                }
                _ if self.line.trim_ascii().is_empty() => {}
                _ => return Ok(Some(parse(&self.line))),
            }
        }
    }
}

fn parse(line: &[u8]) -> Record {
    let line: Line = serde_json::from_slice(line).map_err(|e| Invalid::Syntax(e.column()))?;
    Ok(line.item.into_result()?)
}
