//! The `identity` file, which records the cluster and node that own a data directory.
//!
//! ```text
//!   magic "RINGKVID": 8 │ format: u32 │ cluster: 16 │ node: u64 │
//!   incarnation counter: u64 │ nonce: u64 │ CRC-32 of the preceding bytes: u32
//! ```
//!
//! The file has 56 bytes, and integers are little endian. It is replaced atomically (write a
//! temporary file, sync, rename, sync the directory).
//!
//! `format` is the cluster version ([`kv_core::version`]) of the whole directory. It is raised
//! before any data of that version is written. A directory with a format above [`FORMAT`] was
//! written by a newer build and is not modified.

use uuid::Uuid;

/// The newest data directory format that this binary can read.
pub const FORMAT: u32 = kv_core::version::NEWEST;

const MAGIC: &[u8; 8] = b"RINGKVID";
const BYTES: usize = 56;

/// The cluster, node and incarnation of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The newest format that data in the directory may have.
    pub format: u32,
    pub cluster: Uuid,
    pub node: u64,
    pub incarnation: Incarnation,
}

/// Identifies one start of a node. The counter increases at each start. A lower counter, or an
/// equal counter with a different nonce, shows that the disk was rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Incarnation {
    pub counter: u64,
    pub nonce: u64,
}

/// Why an identity cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("the identity file has format {0}, which requires a newer build")]
    Newer(u32),
    #[error("damaged identity")]
    Damaged,
}

impl Identity {
    pub fn encode(&self) -> [u8; BYTES] {
        let mut out = [0; BYTES];
        out[..8].copy_from_slice(MAGIC);
        out[8..12].copy_from_slice(&self.format.to_le_bytes());
        out[12..28].copy_from_slice(self.cluster.as_bytes());
        out[28..36].copy_from_slice(&self.node.to_le_bytes());
        out[36..44].copy_from_slice(&self.incarnation.counter.to_le_bytes());
        out[44..52].copy_from_slice(&self.incarnation.nonce.to_le_bytes());
        let crc = crc32fast::hash(&out[..52]);
        out[52..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Identity, Malformed> {
        let body = bytes.strip_prefix(MAGIC).ok_or(Malformed::Damaged)?;
        // A newer format may have a different length. If it has not, it has this checksum.
        let format = body
            .first_chunk()
            .map(|b| u32::from_le_bytes(*b))
            .ok_or(Malformed::Damaged)?;
        if format > FORMAT && bytes.len() != BYTES {
            return Err(Malformed::Newer(format));
        }
        let bytes: &[u8; BYTES] = bytes.try_into().map_err(|_| Malformed::Damaged)?;
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(word)
        };
        if format == 0 || crc32fast::hash(&bytes[..52]).to_le_bytes() != bytes[52..] {
            return Err(Malformed::Damaged);
        }
        if format > FORMAT {
            return Err(Malformed::Newer(format));
        }
        let mut cluster = [0; 16];
        cluster.copy_from_slice(&bytes[12..28]);
        let incarnation = Incarnation {
            counter: word(36),
            nonce: word(44),
        };
        Ok(Identity {
            format,
            cluster: Uuid::from_bytes(cluster),
            node: word(28),
            incarnation,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Format 1 as first released. Do not change.
    const FIXTURE: &str = "52494e474b56494401000000000102030405060708090a0b0c0d0e0f07000000000000000300000000000000efbeadde00000000";

    fn identity() -> Identity {
        let cluster = Uuid::from_bytes(std::array::from_fn(|i| i as u8));
        Identity {
            format: 1,
            cluster,
            node: 7,
            incarnation: Incarnation {
                counter: 3,
                nonce: 0xdead_beef,
            },
        }
    }

    #[test]
    fn format_1_stays_readable() {
        let mut bytes = hex::decode(FIXTURE).unwrap();
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        assert_eq!(Identity::decode(&bytes), Ok(identity()));
        assert_eq!(identity().encode().as_slice(), bytes);
    }

    #[test]
    fn distinguishes_damage_from_newer_format() {
        let bytes = identity().encode();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Identity::decode(&bad), Err(Malformed::Damaged), "bit {bit}");
        }
        let mut newer = bytes.to_vec();
        newer[8] = FORMAT as u8 + 1;
        newer.push(0);
        let found = Err(Malformed::Newer(FORMAT + 1));
        assert_eq!(Identity::decode(&newer), found);
    }

    proptest! {
        #[test]
        fn decode_never_panics(bytes: Vec<u8>) {
            let _ = Identity::decode(&bytes);
        }
    }
}
