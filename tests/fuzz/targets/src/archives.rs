//! The targets for the objects of a backup. The input is read once as a stored object, and once as
//! the contents of objects with valid checksums, which a damaged file would never have.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use kv_backup::encryption::{KEY_BYTES, Key, Keyring, Keys as _, key_number};
use kv_backup::format::{seal, unseal};
use kv_backup::{Bucket, Error, MemoryBucket, OBJECT_BYTES_MAX, Reader, Result, Scratch, Snapshot};

/// The memory that reading may use for any input: the size that an object's header claims.
pub const BYTES_MAX: u64 = 2 * OBJECT_BYTES_MAX as u64;
/// Separates the contents in the input.
const SEPARATOR: u8 = b'|';
/// A few bytes can name the same object many times, so the target stops after this many rows.
const ROWS_MAX: usize = 200;

/// A bucket in which all objects of one kind have the same content.
struct Contents {
    manifest: Vec<u8>,
    checkpoint: Vec<u8>,
    index: Vec<u8>,
    rows: Vec<u8>,
}

#[async_trait::async_trait]
impl Bucket for Contents {
    async fn put(&self, _: &str, _: Bytes) -> Result<()> {
        unreachable!("a reader writes only to scratch space")
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let content = match name {
            _ if name.ends_with("/manifest") => &self.manifest,
            _ if name.contains("/checkpoints/") => &self.checkpoint,
            _ if name.ends_with("index") => &self.index,
            _ => &self.rows,
        };
        seal(name, content)
    }

    /// Each partition has one log segment.
    async fn list(&self, prefix: &str, after: &str, _: usize) -> Result<Vec<String>> {
        let segment = format!("{prefix}{:016x}-{1:016x}-{1:016x}-{1:016x}", 100, 0);
        Ok(Vec::from_iter(
            (segment.as_str() > after).then_some(segment),
        ))
    }

    async fn delete(&self, _: &str) -> Result<()> {
        unreachable!("a reader deletes only scratch space")
    }
}

pub fn objects(bytes: &[u8]) {
    let _ = unseal("name", bytes);
    let mut parts = bytes.splitn(4, |byte| *byte == SEPARATOR);
    let mut part = || parts.next().unwrap_or_default().to_vec();
    let snapshot = Snapshot {
        bucket: Arc::new(Contents {
            manifest: part(),
            checkpoint: part(),
            index: part(),
            rows: part(),
        }),
        directory: "archive".into(),
        source: Default::default(),
        time: 5,
    };
    let scratch = Scratch {
        bucket: Arc::new(MemoryBucket::default()),
        prefix: String::new(),
        memory_bytes: 1 << 20,
    };
    let read = async {
        let mut reader = Reader::open(&snapshot, Bytes::new(), Bytes::new(), scratch).await?;
        for _ in 0..ROWS_MAX {
            let Some(version) = reader.next().await? else {
                break;
            };
            assert!(version.timestamp <= snapshot.time);
        }
        Result::Ok(())
    };
    let _ = read.now_or_never().expect("no bucket waits");
}

pub fn encrypted_object(bytes: &[u8]) {
    let key = Key::new(1, [1; KEY_BYTES]);
    let keys = Keyring::new(vec![key.clone()]);
    match keys.decrypt("name", Bytes::copy_from_slice(bytes)) {
        // Only one object of the corpus is authentic.
        Ok(content) => assert_eq!(content, "text"),
        Err(Error::Key(_)) => assert!(key_number(bytes).is_some() || bytes.starts_with(b"RKVB")),
        Err(error) => assert!(matches!(error, Error::Corrupt { .. }), "{error}"),
    }
    let object = key.encrypt("name", bytes).expect("random numbers");
    let mut damaged = object.to_vec();
    damaged[bytes.first().map_or(0, |at| usize::from(*at)) % object.len()] ^= 1;
    let result = keys.decrypt("name", damaged.into());
    assert!(matches!(result, Err(Error::Corrupt { .. })));
    assert_eq!(keys.decrypt("name", object).expect("intact"), bytes);
}
