//! Reads the items of an imported object. The object is untrusted, and the memory that reading it
//! takes is bounded whatever its size.
//!
//! - `json`: DynamoDB JSON.
//! - `csv`: comma-separated values. `quotes` finds the quoting errors that its library tolerates.

mod csv;
mod json;
mod quotes;

use std::io::{self, BufRead, BufReader, Read};

use kv_model::Item;
use kv_model::schema::KeyAttribute;

/// The maximum length of an item in DynamoDB JSON, or of a CSV row, in bytes. An item of 400 KiB
/// fits unless it consists mostly of empty values or of numbers with large exponents.
pub const RECORD_BYTES_MAX: usize = 3 << 20;
/// zstd may keep a window of up to 32 MiB, which covers all levels up to `--ultra -20`.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;
const BUFFER_BYTES: usize = 64 << 10;
/// Some programs start a UTF-8 file with a byte order mark.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The compression of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

/// The format of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    DynamoDbJson,
    Csv {
        delimiter: u8,
        /// The names of the columns. If empty, the first row of the object has them.
        header: Vec<String>,
        /// The key attributes of the table and its indexes. All other columns are strings.
        keys: Vec<KeyAttribute>,
    },
}

/// The reason why a record is not an item. The records after it can still be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("the record has more than {RECORD_BYTES_MAX} bytes")]
    TooLong,
    #[error("the record is not a JSON object with the member \"Item\": {0}")]
    Syntax(&'static str),
    #[error("a quoted column continues after its closing quote")]
    Quote,
    #[error("a quoted column has swallowed {0} lines that look like rows; check its quotes")]
    SwallowedRows(usize),
    #[error(transparent)]
    Value(#[from] kv_model::json::Error),
    #[error("the header has {expected} columns, but the row has {found}")]
    Columns { found: usize, expected: usize },
    #[error("the column {name} is not {expected}")]
    Column {
        name: String,
        expected: &'static str,
    },
}

/// A record of an object. Its item has not been checked against the table's keys and size limit.
pub type Record = Result<Item, Invalid>;

enum Parser {
    Json(json::Parser),
    Csv(Box<csv::Parser>),
}

/// Reads the records of one object.
pub struct Reader<R> {
    input: BufReader<R>,
    parser: Parser,
}

/// Returns the content of a compressed object. It can be many thousand times as large, and need not
/// contain a record, so a caller that has to stay responsive must watch this stream.
///
/// # Errors
/// Fails if the decoder cannot be allocated.
pub fn decompress<'a>(
    input: impl Read + 'a,
    compression: Compression,
) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(flate2::read::MultiGzDecoder::new(input)),
        Compression::Zstd => {
            let mut decoder = zstd::Decoder::new(input)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
    })
}

impl<R: Read> Reader<R> {
    /// Starts to read the content of an object.
    ///
    /// # Errors
    /// Fails like [`Reader::next_record`].
    pub fn new(input: R, format: Format) -> io::Result<Reader<R>> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        if input.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
            input.consume(BYTE_ORDER_MARK.len());
        }
        let parser = match format {
            Format::DynamoDbJson => Parser::Json(json::Parser::default()),
            Format::Csv {
                delimiter,
                header,
                keys,
            } => Parser::Csv(Box::new(csv::Parser::new(delimiter, header, keys))),
        };
        Ok(Reader { input, parser })
    }

    /// Returns the next record, or `None` at the end of the object.
    ///
    /// # Errors
    /// Fails if the input fails, if it cannot be decompressed, if a CSV header is invalid, or if
    /// a quote is not closed. The rows after such a quote cannot be told apart.
    pub fn next_record(&mut self) -> io::Result<Option<Record>> {
        match &mut self.parser {
            Parser::Json(parser) => parser.next(&mut self.input),
            Parser::Csv(parser) => parser.next(&mut self.input),
        }
    }

    /// Returns the number of the line on which the last record begins. The first line is 1.
    pub fn line(&self) -> u64 {
        match &self.parser {
            Parser::Json(parser) => parser.first_line,
            Parser::Csv(parser) => parser.first_line,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use kv_model::schema::KeyKind;

    use super::*;

    /// Returns each record as JSON or as its error message.
    fn read(input: &[u8], compression: Compression, format: Format) -> io::Result<Vec<String>> {
        let mut reader = Reader::new(decompress(input, compression)?, format)?;
        let mut records = Vec::new();
        while let Some(record) = reader.next_record()? {
            let mut text = Vec::new();
            match record {
                Ok(item) => kv_model::json::write_item(&item, &mut text),
                Err(invalid) => write!(text, "{invalid}")?,
            }
            records.push(String::from_utf8(text).unwrap());
        }
        Ok(records)
    }

    fn csv(input: &str, delimiter: u8, header: &[&str]) -> io::Result<Vec<String>> {
        let key = |name: &str, kind| KeyAttribute {
            name: name.into(),
            kind,
        };
        let format = Format::Csv {
            delimiter,
            header: header.iter().map(|name| name.to_string()).collect(),
            keys: vec![key("n", KeyKind::N), key("b", KeyKind::B)],
        };
        read(input.as_bytes(), Compression::None, format)
    }

    const LINE: &str = r#"{"Item":{"pk":{"S":"a"}}}"#;
    const ITEM: &str = r#"{"pk":{"S":"a"}}"#;

    #[test]
    fn a_bad_line_does_not_hide_the_next_one() {
        let long = "x".repeat(RECORD_BYTES_MAX + 10);
        let bad_number = r#"{"Item":{"pk":{"N":"x"}}}"#;
        let input = format!("\u{feff}{LINE}\r\n\n{{\n{long}\n{bad_number}\n{LINE}");
        let records = read(input.as_bytes(), Compression::None, Format::DynamoDbJson).unwrap();
        let is_item: Vec<bool> = records.iter().map(|record| record == ITEM).collect();
        assert_eq!(is_item, [true, false, false, false, true], "{records:?}");
        assert_eq!(records[2], Invalid::TooLong.to_string());
    }

    fn json(input: &str) -> Vec<String> {
        read(input.as_bytes(), Compression::None, Format::DynamoDbJson).unwrap()
    }

    #[test]
    fn items_may_span_lines_or_share_them() {
        let indented = "{\n  \"Item\": {\r\n    \"pk\":\n    {\"S\": \"a\"}\n  }\n}";
        let input = format!("{indented}\n\n{indented}{indented} {LINE}{LINE}\n{LINE}");
        assert_eq!(json(&input), [ITEM; 6]);
        assert_eq!(
            json(&format!("[\n{indented},\n{LINE}]\n\u{feff}{LINE}")),
            [ITEM; 3]
        );
        let cut = json(&format!(
            "{{\n  \"Item\": {{}},\n{indented}\n{{\"a\":\n {LINE}"
        ));
        assert_eq!((cut.len(), &*cut[1], &*cut[3]), (4, ITEM, ITEM));
        let list = json("{\"Item\": {\"l\": {\"NS\":\n [\"1\"\n ,\"2\"\n ]}}}");
        assert_eq!(list, [r#"{"l":{"NS":["1","2"]}}"#]);
        let braces = json("{\"Item\":\n{\"pk\": {\"S\": \"}}}\\\"}\\\\\"}}\n}");
        assert_eq!(braces, [r#"{"pk":{"S":"}}}\"}\\"}}"#]);
    }

    #[test]
    fn an_item_that_is_cut_short_is_one_error() {
        for length in 1..LINE.len() {
            let records = json(&format!("{}\n{LINE}\n{LINE}", &LINE[..length]));
            assert!(records[0] != ITEM && records[1..] == [ITEM; 2], "{length}");
        }
        let endless = format!(
            "{{\"Item\":\n{}{LINE}",
            "[1,\n".repeat(RECORD_BYTES_MAX / 2)
        );
        assert_eq!(json(&endless), [&Invalid::TooLong.to_string(), ITEM]);
    }

    #[test]
    fn an_unclosed_quote_fails_the_object_and_names_its_line() {
        let long = "5,e\n".repeat(RECORD_BYTES_MAX);
        for rest in ["", "4,d\n", "4,\"d\"\n5,e\n", &long] {
            let input = format!("n,s\n1,\"a\nb\"\n\n3,\"c\n{rest}");
            let error = csv(&input, b',', &[]).unwrap_err().to_string();
            assert!(error.starts_with("line 5: "), "{error}");
        }
        for input in ["n,s\n1,\"a", "n,s\r1,\"a\r2,\"b\"\r", "n,\"s\n1,a\"\n"] {
            assert!(csv(input, b',', &[]).is_err(), "{input:?}");
        }
        let paired = format!("n,s\n1,\"a\n{}3,5\"\n", "2,b\n".repeat(9));
        let expected = Invalid::SwallowedRows(9).to_string();
        assert_eq!(csv(&paired, b',', &[]).unwrap(), [expected]);
    }

    #[test]
    fn text_after_a_closing_quote_invalidates_only_its_row() {
        let records = csv("n,s\n1,\"a\"b\n2,5\" disk\n3,\"c\"", b',', &[]).unwrap();
        assert_eq!(records[0], Invalid::Quote.to_string());
        assert_eq!(records[1], r#"{"n":{"N":"2"},"s":{"S":"5\" disk"}}"#);
        assert_eq!(records[2], r#"{"n":{"N":"3"},"s":{"S":"c"}}"#);
    }

    #[test]
    fn concatenated_frames_are_read_and_a_truncated_one_fails() {
        let line = format!("{LINE}\n");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        gzip.write_all(line.as_bytes()).unwrap();
        let zstd = zstd::encode_all(line.as_bytes(), 1).unwrap();
        for (frame, compression) in [
            (gzip.finish().unwrap(), Compression::Gzip),
            (zstd, Compression::Zstd),
        ] {
            let twice = frame.repeat(2);
            let records = read(&twice, compression, Format::DynamoDbJson).unwrap();
            assert_eq!(records, [ITEM, ITEM]);
            let truncated = &twice[..twice.len() - 3];
            assert!(read(truncated, compression, Format::DynamoDbJson).is_err());
        }
    }

    #[test]
    fn only_key_columns_have_types_and_empty_columns_are_omitted() {
        let input = "n,b,text\r\n1.50,AAE=,\"a,\"\"b\"\"\nc\"\r\n2,,7\n";
        assert_eq!(
            csv(input, b',', &[]).unwrap(),
            [
                r#"{"b":{"B":"AAE="},"n":{"N":"1.5"},"text":{"S":"a,\"b\"\nc"}}"#,
                r#"{"n":{"N":"2"},"text":{"S":"7"}}"#,
            ]
        );
    }

    #[test]
    fn a_bad_row_does_not_hide_the_next_one() {
        let (long, wide) = ("x".repeat(RECORD_BYTES_MAX + 1), ";".repeat(100_000));
        let input = format!("x;a\n1\n1;{long}\n{wide}\n3;z");
        let records = csv(&input, b';', &["n", "s"]).unwrap();
        assert_eq!(records.len(), 5);
        assert_eq!(records[0], "the column n is not a number");
        assert_eq!(records[1], "the header has 2 columns, but the row has 1");
        assert_eq!(records[4], r#"{"n":{"N":"3"},"s":{"S":"z"}}"#);
    }

    #[test]
    fn a_header_with_a_repeated_name_fails_the_object() {
        assert!(csv("a,a\n1,2\n", b',', &[]).is_err());
    }
}
