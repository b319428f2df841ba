//! Request IDs: 52 upper-case letters and digits. They are unique in practice, but predictable.

use std::sync::atomic::{AtomicU64, Ordering};

use http::header::HeaderValue;

const LENGTH: usize = 52;
const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// Generates IDs from a random seed and a counter, which avoids a system call per request.
#[derive(Debug)]
pub struct Ids {
    seed: [u64; 2],
    count: AtomicU64,
}

/// The ID of a request.
#[derive(Clone, Copy, Debug)]
pub struct ApiRequestId([u8; LENGTH]);

impl Ids {
    pub fn new() -> Self {
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        Ids {
            seed: [high, low],
            count: AtomicU64::new(0),
        }
    }

    pub fn next(&self) -> ApiRequestId {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let mut state = self.seed[0] ^ count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut id = [0; LENGTH];
        for block in id.chunks_mut(12) {
            // Each 64-bit value yields 12 characters of 5 bits.
            let mut bits = mix(state ^ self.seed[1]);
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            for place in block {
                *place = ALPHABET[(bits & 31) as usize];
                bits >>= 5;
            }
        }
        ApiRequestId(id)
    }
}

impl Default for Ids {
    fn default() -> Self {
        Self::new()
    }
}

impl ApiRequestId {
    pub fn as_str(&self) -> &str {
        // The ID contains only ASCII letters and digits.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    pub fn header(&self) -> HeaderValue {
        HeaderValue::from_bytes(&self.0).unwrap_or(HeaderValue::from_static(""))
    }
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood, 2014).
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
