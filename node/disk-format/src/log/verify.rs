//! Verifies the contents of one log file. This is the part of recovery that performs no I/O.

use super::record::{self, FILE_HEADER_BYTES};
use super::synced::FilePosition;

/// The result of verifying a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileStatus {
    Valid,
    NoHeader,
    /// The batch at offset `at` is invalid. `synced_later` is the highest sync watermark recorded
    /// in any later batch.
    InvalidBatch {
        at: u64,
        synced_later: Option<FilePosition>,
    },
}

/// Verifies `bytes`, the entire contents of the file with sequence number `seq`.
pub fn verify_file(bytes: &[u8], seq: u64) -> FileStatus {
    verify_with_entries_from(bytes, seq, FilePosition::default())
}

/// Like [`verify_file`], but accepts damaged entries in the batches before the position `from`.
pub fn verify_with_entries_from(bytes: &[u8], seq: u64, from: FilePosition) -> FileStatus {
    if !record::has_header(bytes) {
        return FileStatus::NoHeader;
    }
    let mut at = FILE_HEADER_BYTES;
    while at < bytes.len() {
        let offset = at as u64;
        let is_exempt = FilePosition { seq, offset } < from;
        let batch = record::batch_with_any_entries(&bytes[at..], seq);
        match batch.filter(|batch| is_exempt || batch.has_valid_entries()) {
            Some(batch) => at += batch.bytes,
            None => {
                return FileStatus::InvalidBatch {
                    at: offset,
                    synced_later: highest_watermark(&bytes[at + 1..], seq),
                };
            }
        }
    }
    FileStatus::Valid
}

/// Returns the groups that file `seq` removes before its first invalid batch.
pub fn removed(file: &[u8], seq: u64) -> Vec<u64> {
    let mut groups = Vec::new();
    for batch in record::batches(file, seq) {
        groups.extend(batch.removed());
    }
    groups
}

/// Returns the highest watermark in any valid batch in `bytes`.
///
/// Tries every offset, because a damaged length does not tell where the next batch starts. This is
/// cheap: most offsets are ruled out by their first bytes, and valid batches are skipped whole.
fn highest_watermark(bytes: &[u8], seq: u64) -> Option<FilePosition> {
    let mut highest = None;
    let mut at = 0;
    while at < bytes.len() {
        match record::batch(&bytes[at..], seq) {
            Some(batch) => {
                highest = highest.max(batch.watermark());
                at += batch.bytes;
            }
            None => at += 1 + zeros_before_header(&bytes[at + 1..]),
        }
    }
    highest
}

/// Returns how many bytes can be skipped before a batch could start. Files end in zeros, whereas
/// the first 7 bytes of a batch header (its length) are never all zero.
fn zeros_before_header(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .position(|byte| *byte != 0)
        .unwrap_or(bytes.len())
        .saturating_sub(6)
}
