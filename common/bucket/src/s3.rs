//! The client of one S3 bucket.
//!
//! Uploads carry a checksum, which S3 demands under Object Lock. Some compatible servers reject
//! that header, and get their uploads without it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, Result};

pub(crate) struct S3 {
    pub store: Arc<AmazonS3>,
    builder: AmazonS3Builder,
    /// Set once the server has accepted an upload without a checksum that it had rejected with one.
    without_checksums: OnceLock<AmazonS3>,
}

impl S3 {
    pub fn new(builder: AmazonS3Builder) -> Result<S3> {
        // The signature needs this digest anyway.
        let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256);
        Ok(S3 {
            store: Arc::new(with_checksums.build()?),
            builder,
            without_checksums: OnceLock::new(),
        })
    }

    pub async fn put(&self, path: &Path, bytes: Bytes) -> Result<()> {
        if let Some(store) = self.without_checksums.get() {
            return store.put(path, bytes.into()).await.map(drop);
        }
        match self.store.put(path, bytes.clone().into()).await {
            Err(error) if may_reject_checksums(&error) => {
                let store = self.builder.clone().build()?;
                store.put(path, bytes.into()).await.map_err(|_| error)?;
                self.without_checksums.get_or_init(|| store);
                Ok(())
            }
            result => result.map(drop),
        }
    }
}

fn may_reject_checksums(error: &object_store::Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    text.contains("x-amz-checksum") || text.contains("notimplemented")
}
