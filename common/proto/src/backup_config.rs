//! The backup configuration of a node, which the operator writes as a JSON file.
//!
//! `node.json` names the file in `backupConfig`. The file is separate because it changes while the
//! node runs: it appears when a cluster gets a backup location, and changes when credentials are
//! rotated. It holds secrets, so an error message must not quote it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::admin::{Credentials, EncryptionKey, Location};

/// The maximum number of encryption keys of a location.
pub const KEYS_MAX: usize = 100;
const KEY_DIGITS: usize = 64;

/// The contents of the file. Unknown fields are ignored, because a newer operator may write them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupConfig {
    /// An opaque value that changes with the other fields. The node reports it once it has loaded
    /// the file.
    #[serde(default)]
    pub revision: String,
    /// Where backups and archived changes are stored.
    pub location: Location,
    /// How often changes are archived, in milliseconds.
    pub interval_ms: u64,
    /// How often backups and recovery windows are read again, in milliseconds. 0 means 7 days.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub verify_interval_ms: u64,
    /// The share of a node's volume that changes may fill while they cannot be archived, in
    /// percent. Beyond it, they are dropped, which leaves a gap in the recovery window.
    pub max_backlog_percent: u32,
    /// The `s3://bucket` or `s3://bucket/prefix` URLs that exports and imports may use. They are
    /// reached with the endpoint, region, credentials and CAs of `location`.
    #[serde(default)]
    pub transfer_urls: Vec<String>,
    /// Encrypts the keys of a restore's source, which reach the other nodes through the metadata.
    /// It encrypts no backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata_key: Option<EncryptionKey>,
}

/// Why the entries of a Secret are not a set of encryption keys. It never quotes a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeys {
    /// There are no entries, or too many.
    #[error("it must have 1 to {max} keys, such as the entry key-1", max = KEYS_MAX)]
    Count,
    /// Holds the name of an entry. Ignoring a mistyped name would hide that a rotation has failed.
    #[error("the entry {0} is not named key-NUMBER, with a number from 1; rename or remove it")]
    Name(String),
    /// Holds the name of an entry.
    #[error("the entry {0} must be 64 hexadecimal digits, as `openssl rand -hex 32` prints them")]
    Value(String),
}

/// Reads the entries `key-1`, `key-2` and so on. Returns the keys in the order of their numbers.
///
/// # Errors
/// An entry is no key, or there are none or more than [`KEYS_MAX`].
pub fn parse_keys<'a>(
    entries: impl Iterator<Item = (&'a str, &'a [u8])>,
) -> Result<Vec<EncryptionKey>, InvalidKeys> {
    let mut keys = Vec::new();
    for (name, value) in entries {
        let number = name.strip_prefix("key-");
        let number = number.and_then(|digits| digits.parse::<u32>().ok());
        // Each number has one spelling, so that two entries cannot share it.
        let number = number.filter(|number| *number > 0 && name == format!("key-{number}"));
        let number = number.ok_or_else(|| InvalidKeys::Name(name.to_owned()))?;
        let digits = value.trim_ascii();
        if digits.len() != KEY_DIGITS || !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(InvalidKeys::Value(name.to_owned()));
        }
        let secret = String::from_utf8_lossy(digits).into_owned();
        keys.push(EncryptionKey { number, secret });
    }
    if !(1..=KEYS_MAX).contains(&keys.len()) {
        return Err(InvalidKeys::Count);
    }
    keys.sort_by_key(|key| key.number);
    Ok(keys)
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKey({})", self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{Origin, StartRestoreRequest};

    #[test]
    fn every_entry_must_be_a_numbered_key() {
        let key = "aB".repeat(32) + "\n";
        let parse = |names: &[&str], value: &str| {
            let keys = parse_keys(names.iter().map(|name| (*name, value.as_bytes())))?;
            Ok::<_, InvalidKeys>(Vec::from_iter(keys.iter().map(|key| key.number)))
        };
        assert_eq!(parse(&["key-10", "key-9"], &key), Ok(vec![9, 10]));
        assert_eq!(parse(&[], &key), Err(InvalidKeys::Count));
        for name in ["key2", "key-0", "key-02", "key-+2", "key-4294967296"] {
            let expected = InvalidKeys::Name(name.to_owned());
            assert_eq!(parse(&["key-1", name], &key), Err(expected));
        }
        for value in ["", &key[1..], &"g".repeat(64)] {
            let expected = InvalidKeys::Value("key-1".to_owned());
            assert_eq!(parse(&["key-1"], value), Err(expected));
        }
    }

    #[test]
    fn debug_output_omits_credentials() {
        let location = Location {
            credentials: Some(Credentials {
                access_key_id: "hidden-id".into(),
                secret_access_key: "hidden-key".into(),
                session_token: "hidden-token".into(),
            }),
            encryption_keys: vec![EncryptionKey {
                number: 1,
                secret: "hidden-secret".into(),
            }],
            ..Location::default()
        };
        let request = StartRestoreRequest {
            from: Some(Origin {
                location: Some(location),
                cluster_id: "visible".into(),
            }),
            ..StartRestoreRequest::default()
        };
        let text = format!("{request:?}");
        assert!(text.contains("visible"), "{text}");
        assert!(!text.contains("hidden"), "{text}");
    }
}
