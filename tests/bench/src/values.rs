//! The values that the benchmarks write.

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Returns `bytes` random Base64 characters, which depend only on `key`.
///
/// The text has no repetitions, so the nodes' LZ4 cannot compress it. If `bytes` is a multiple of
/// four, it is also a valid binary value, which no algorithm can compress.
pub fn value_of(key: u64, bytes: usize) -> String {
    let mut value = vec![0_u8; bytes];
    SmallRng::seed_from_u64(key).fill(&mut value[..]);
    for byte in &mut value {
        *byte = BASE64[usize::from(*byte % 64)];
    }
    String::from_utf8(value).expect("Base64 is ASCII")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn values_repeat_nothing_within_or_between_keys() {
        let text: String = (0..100).map(|key| value_of(key, 1000)).collect();
        assert_eq!(text.len(), 100_000);
        let sequences: HashSet<&[u8]> = text.as_bytes().windows(8).collect();
        assert_eq!(sequences.len(), text.len() - 7);
        assert_eq!(value_of(7, 1000), text[7000..8000]);
    }
}
