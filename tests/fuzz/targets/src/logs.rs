//! Targets for the files that a node reads from disk at startup.

use kv_core::store::memory;

use kv_disk_format::identity::Identity;
use kv_disk_format::job::Job;
use kv_disk_format::log::verify::{FileStatus, verify_file};
use kv_disk_format::log::{record, synced};

/// The input is a one-byte sequence number, followed by a log file. Truncating the file before its
/// first corrupt batch must give a valid file.
pub fn log_file(bytes: &[u8]) {
    let Some((seq, file)) = bytes.split_first() else {
        return;
    };
    let seq = u64::from(*seq);
    record::batch(file, seq);
    match verify_file(file, seq) {
        FileStatus::InvalidBatch { at, .. } => {
            let at = usize::try_from(at).expect("the offset fits in usize");
            assert!(record::FILE_HEADER_BYTES <= at && at < file.len());
            assert_eq!(verify_file(&file[..at], seq), FileStatus::Valid);
        }
        FileStatus::Valid => assert!(record::has_header(file)),
        FileStatus::NoHeader => assert!(!record::has_header(file)),
    }
}

/// The input is one append record of the in-memory store's log.
pub fn log_record(bytes: &[u8]) {
    let Ok(writes) = memory::decode(bytes) else {
        return;
    };
    let encoded = memory::encode(&writes).expect("decoded writes can be encoded");
    assert_eq!(memory::decode(&encoded), Ok(writes));
}

/// The first byte selects the format: the log's sync marker file, the node identity, or a pending
/// snapshot install.
pub fn disk_record(bytes: &[u8]) {
    let Some((which, bytes)) = bytes.split_first() else {
        return;
    };
    match which % 3 {
        0 => {
            synced::newest(bytes);
        }
        1 => {
            if let Ok(identity) = Identity::decode(bytes) {
                assert_eq!(identity.encode(), bytes);
            }
        }
        _ => {
            if let Ok(job) = Job::decode(bytes) {
                assert_eq!(job.encode(), bytes);
            }
        }
    }
}
