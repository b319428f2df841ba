//! The durable record of a committed install. It is stored in the column family `default`, with the
//! stage ID (u64 BE) as its key.
//!
//! ```text
//!   record  format (1): u8 │ files │ ranges │ ops
//!   files   count: u32 │ (keyspace: u8 │ name)…
//!   ranges  count: u32 │ (keyspace: u8 │ start │ end)…
//!   ops     count: u32 │ op…
//!   op      0: u8 │ keyspace: u8 │ key │ value      put
//!           1: u8 │ keyspace: u8 │ key              delete
//!           2: u8 │ keyspace: u8 │ start │ end      delete range
//! ```
//!
//! Byte strings are prefixed with their length (u32), and integers are little endian. Decoding is
//! safe for any input.

use bytes::Bytes;
use kv_core::store::{Batch, ColumnFamily, KeyRange, Op};

const FORMAT: u8 = 1;

/// The steps of an install. They are idempotent, so they can be repeated after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The SST files in the stage's directory, in key order.
    pub files: Vec<(ColumnFamily, String)>,
    pub clear: Vec<KeyRange>,
    pub batch: Batch,
}

/// The bytes are not a valid record of this format version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed install record")]
pub struct Malformed;

impl Job {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        put_count(&mut out, self.files.len());
        for (column_family, name) in &self.files {
            out.push(*column_family as u8);
            put_bytes(&mut out, name.as_bytes());
        }
        put_count(&mut out, self.clear.len());
        for range in &self.clear {
            put_range(&mut out, range);
        }
        put_count(&mut out, self.batch.ops.len());
        for op in &self.batch.ops {
            match op {
                Op::Put {
                    column_family,
                    key,
                    value,
                } => {
                    out.extend_from_slice(&[0, *column_family as u8]);
                    put_bytes(&mut out, key);
                    put_bytes(&mut out, value);
                }
                Op::Delete { column_family, key } => {
                    out.extend_from_slice(&[1, *column_family as u8]);
                    put_bytes(&mut out, key);
                }
                Op::DeleteRange(range) => {
                    out.push(2);
                    put_range(&mut out, range);
                }
            }
        }
        out
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Job, Malformed> {
        let bytes = &mut bytes;
        if take_byte(bytes)? != FORMAT {
            return Err(Malformed);
        }
        let mut job = Job {
            files: Vec::new(),
            clear: Vec::new(),
            batch: Batch::default(),
        };
        for _ in 0..take_count(bytes)? {
            let column_family = take_keyspace(bytes)?;
            let name = String::from_utf8(take_bytes(bytes)?.to_vec()).map_err(|_| Malformed)?;
            if name.contains('/') {
                return Err(Malformed);
            }
            job.files.push((column_family, name));
        }
        for _ in 0..take_count(bytes)? {
            job.clear.push(take_range(bytes)?);
        }
        for _ in 0..take_count(bytes)? {
            job.batch.ops.push(match take_byte(bytes)? {
                0 => Op::Put {
                    column_family: take_keyspace(bytes)?,
                    key: take_bytes(bytes)?,
                    value: take_bytes(bytes)?,
                },
                1 => Op::Delete {
                    column_family: take_keyspace(bytes)?,
                    key: take_bytes(bytes)?,
                },
                2 => Op::DeleteRange(take_range(bytes)?),
                _ => return Err(Malformed),
            });
        }
        if bytes.is_empty() {
            Ok(job)
        } else {
            Err(Malformed)
        }
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&(count as u32).to_le_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_range(out: &mut Vec<u8>, range: &KeyRange) {
    out.push(range.column_family as u8);
    put_bytes(out, &range.start);
    put_bytes(out, &range.end);
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], Malformed> {
    let (head, tail) = bytes.split_at_checked(count).ok_or(Malformed)?;
    *bytes = tail;
    Ok(head)
}

fn take_byte(bytes: &mut &[u8]) -> Result<u8, Malformed> {
    Ok(take(bytes, 1)?[0])
}

fn take_count(bytes: &mut &[u8]) -> Result<u32, Malformed> {
    let head = take(bytes, 4)?;
    Ok(u32::from_le_bytes([head[0], head[1], head[2], head[3]]))
}

fn take_bytes(bytes: &mut &[u8]) -> Result<Bytes, Malformed> {
    let count = take_count(bytes)? as usize;
    take(bytes, count).map(Bytes::copy_from_slice)
}

fn take_keyspace(bytes: &mut &[u8]) -> Result<ColumnFamily, Malformed> {
    let byte = take_byte(bytes)?;
    ColumnFamily::ALL
        .into_iter()
        .find(|column_family| *column_family as u8 == byte)
        .ok_or(Malformed)
}

fn take_range(bytes: &mut &[u8]) -> Result<KeyRange, Malformed> {
    Ok(KeyRange {
        column_family: take_keyspace(bytes)?,
        start: take_bytes(bytes)?,
        end: take_bytes(bytes)?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Format 1. Do not change.
    const FIXTURE: &str = concat!(
        "01",
        "01000000",
        "01",
        "05000000",
        "302e737374",
        "01000000",
        "00",
        "0100000061",
        "00000000",
        "03000000",
        "0002",
        "010000006b",
        "0200000076",
        "76",
        "0103",
        "0100000064",
        "02",
        "01",
        "0100000078",
        "0100000079",
    );

    fn job() -> Job {
        let range = |column_family, start: &'static str, end: &'static str| KeyRange {
            column_family,
            start: start.into(),
            end: end.into(),
        };
        let mut batch = Batch::default();
        batch.put(ColumnFamily::State, "k", "vv");
        batch.delete(ColumnFamily::Meta, "d");
        batch.delete_range(range(ColumnFamily::ChangeLog, "x", "y"));
        Job {
            files: vec![(ColumnFamily::ChangeLog, "0.sst".into())],
            clear: vec![range(ColumnFamily::Data, "a", "")],
            batch,
        }
    }

    #[test]
    fn format_1_stays_readable() {
        let bytes = hex::decode(FIXTURE).unwrap();
        assert_eq!(Job::decode(&bytes), Ok(job()));
        assert_eq!(hex::encode(job().encode()), FIXTURE);
        for end in 0..bytes.len() {
            assert_eq!(Job::decode(&bytes[..end]), Err(Malformed));
        }
    }

    proptest! {
        #[test]
        fn decode_never_panics(bytes: Vec<u8>) {
            let _ = Job::decode(&bytes);
        }
    }
}
