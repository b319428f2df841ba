//! The file `engine/FLUSHED`, which records the durable part of RocksDB's manifest.
//!
//! ```text
//!   length: u64 │ CRC-32 of that many bytes of the manifest: u32 │ CRC-32 of `CURRENT`: u32 │
//!   CRC-32 of the preceding bytes: u32
//! ```
//!
//! Integers are little endian. RocksDB takes a manifest that was cut short for a torn write. It
//! returns to an earlier flush, and deletes the table files of the later ones.

/// Returns the record for `manifest`, the durable contents of the file that `current` names.
pub fn record(current: &[u8], manifest: &[u8]) -> Vec<u8> {
    let mut out = (manifest.len() as u64).to_le_bytes().to_vec();
    out.extend(crc32fast::hash(manifest).to_le_bytes());
    out.extend(crc32fast::hash(current).to_le_bytes());
    out.extend(crc32fast::hash(&out).to_le_bytes());
    out
}

/// Returns whether a manifest lacks bytes that were durable. A record that is damaged, or that
/// describes an earlier manifest, proves nothing.
pub fn has_lost_bytes(recorded: &[u8], current: &[u8], manifest: &[u8]) -> bool {
    let Ok(recorded) = <&[u8; 20]>::try_from(recorded) else {
        return false;
    };
    let applies = recorded[16..] == crc32fast::hash(&recorded[..16]).to_le_bytes()
        && recorded[12..16] == crc32fast::hash(current).to_le_bytes();
    let length = recorded.first_chunk().map(|it| u64::from_le_bytes(*it));
    let durable = length.and_then(|length| manifest.get(..usize::try_from(length).ok()?));
    applies && durable.is_none_or(|durable| record(current, durable) != recorded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_recorded_bytes_is_a_loss() {
        let mut recorded = record(b"one", b"edits");
        assert!(!has_lost_bytes(&recorded, b"one", b"edits and more"));
        assert!(!has_lost_bytes(&recorded, b"two", b""));
        assert!(has_lost_bytes(&recorded, b"one", b"edit"));
        assert!(has_lost_bytes(&recorded, b"one", b"Edits"));
        recorded[0] ^= 0x10;
        assert!(!has_lost_bytes(&recorded, b"one", b"edits"));
    }
}
