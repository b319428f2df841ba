//! The settings of leaderless tables, and the parts of requests and responses that only they use.
//!
//! A table's tags are the source of its settings, so every client that can tag a table can read and
//! change them.

use bytes::Bytes;
use prost::Message;

use crate::Error;
use crate::tables::{TableSettings, Tag};

/// The tag that selects the kind of replication: `raft` or `leaderless`.
pub const MODE_TAG: &str = "ringkv:replication";
pub const N_TAG: &str = "ringkv:n";
pub const R_TAG: &str = "ringkv:r";
pub const W_TAG: &str = "ringkv:w";
pub const SLOPPY_TAG: &str = "ringkv:sloppy-quorum";
/// The only valid tag keys that start with `ringkv:`.
pub const TAGS: [&str; 5] = [MODE_TAG, N_TAG, R_TAG, W_TAG, SLOPPY_TAG];
const LEADERLESS: &str = "leaderless";
/// The maximum number of replicas.
pub const N_MAX: u32 = 5;
const DEFAULT_N: u32 = 3;

/// The replication settings of a leaderless table (DeCandia et al., 2007, section 4.5).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Replication {
    /// The number of replicas of each item.
    #[prost(uint32, tag = "1")]
    pub n: u32,
    /// The number of replicas that must respond to a read.
    #[prost(uint32, tag = "2")]
    pub r: u32,
    /// The number of nodes that must store a write before it is acknowledged.
    #[prost(uint32, tag = "3")]
    pub w: u32,
    /// Whether other nodes may store a write in place of unreachable replicas.
    #[prost(bool, tag = "4")]
    pub sloppy_quorum: bool,
}

impl Replication {
    /// Reads the settings from a table's tags. Returns `None` for a table that uses Raft.
    ///
    /// # Errors
    /// Returns the message for the client if the tags are invalid.
    pub fn from_tags(tags: &[Tag]) -> Result<Option<Replication>, String> {
        let value = |key| tag_value(tags, key);
        match value(MODE_TAG) {
            Some(LEADERLESS) => {}
            None | Some("raft") => {
                let mut keys = [N_TAG, R_TAG, W_TAG, SLOPPY_TAG].into_iter();
                return match keys.find(|key| value(key).is_some()) {
                    Some(key) => Err(format!(
                        "The tag {key} applies only to leaderless tables. Remove it, or create \
                         the table with the tag {MODE_TAG}={LEADERLESS}."
                    )),
                    None => Ok(None),
                };
            }
            Some(other) => {
                return Err(format!(
                    "The tag {MODE_TAG} must be raft or {LEADERLESS}, but is {other}."
                ));
            }
        }
        let number = |key, default, max, limit: &str| match value(key) {
            None => Ok(default),
            Some(text) => { text.parse::<u32>().ok() }
                .filter(|number| (1..=max).contains(number))
                .ok_or_else(|| {
                    format!("The tag {key} must be from 1 to {max}{limit}, but is {text}.")
                }),
        };
        let n = number(N_TAG, DEFAULT_N, N_MAX, "")?;
        let quorum = |key| number(key, n / 2 + 1, n, ", the number of replicas");
        let sloppy_quorum = match value(SLOPPY_TAG) {
            None | Some("false") => false,
            Some("true") => true,
            Some(other) => {
                return Err(format!(
                    "The tag {SLOPPY_TAG} must be true or false, but is {other}."
                ));
            }
        };
        Ok(Some(Replication {
            n,
            r: quorum(R_TAG)?,
            w: quorum(W_TAG)?,
            sloppy_quorum,
        }))
    }

    /// Returns the tags that select these settings.
    pub fn tags(self) -> Vec<Tag> {
        let values = [
            (MODE_TAG, LEADERLESS.to_owned()),
            (N_TAG, self.n.to_string()),
            (R_TAG, self.r.to_string()),
            (W_TAG, self.w.to_string()),
            (SLOPPY_TAG, self.sloppy_quorum.to_string()),
        ];
        let tag = |(key, value): (&str, String)| Tag {
            key: key.to_owned(),
            value,
        };
        values.into_iter().map(tag).collect()
    }

    /// Whether some requests fail while one replica is down.
    pub fn needs_all_replicas(self) -> bool {
        self.r.max(self.w) >= self.n
    }

    /// Whether a minority of the replicas can acknowledge a write.
    pub fn accepts_minority_writes(self) -> bool {
        self.w == 1 || self.w <= self.n / 2
    }

    /// Returns the ways in which a table with these settings holds up the whole cluster. `factor`
    /// is the cluster's replication factor, if it is known.
    pub fn obstacles_to_maintenance(self, factor: Option<u32>) -> Vec<&'static str> {
        let obstacles = [
            (
                self.needs_all_replicas(),
                "an R or a W that equals N blocks the restarts of nodes",
            ),
            (
                self.accepts_minority_writes(),
                "a W of 1, or of at most half of N, blocks the automatic replacement of nodes",
            ),
            (
                self.sloppy_quorum,
                "a sloppy quorum blocks the automatic replacement of nodes",
            ),
            (
                factor.is_some_and(|factor| self.n > factor),
                "an N above the cluster's replication factor blocks the removal of nodes",
            ),
        ];
        let present = obstacles.into_iter().filter(|(is_present, _)| *is_present);
        present.map(|(_, obstacle)| obstacle).collect()
    }

    /// Whether every read reaches a replica that has stored each acknowledged write.
    pub fn overlaps(self) -> bool {
        !self.sloppy_quorum && self.r + self.w > self.n
    }
}

fn tag_value<'a>(tags: &'a [Tag], key: &str) -> Option<&'a str> {
    let tag = tags.iter().find(|tag| tag.key == key)?;
    Some(&tag.value)
}

impl TableSettings {
    pub fn is_leaderless(&self) -> bool {
        tag_value(&self.tags, MODE_TAG) == Some(LEADERLESS)
    }

    /// Returns the tags that hold the replication settings. A restored table inherits them.
    pub fn replication_tags(&self) -> Vec<Tag> {
        let tags = self.tags.iter().filter(|tag| TAGS.contains(&&*tag.key));
        tags.cloned().collect()
    }
}

/// What a client of the native API adds to a request for a leaderless table. The response to such a
/// request has a [`Causality`].
#[derive(Clone, PartialEq, Message)]
pub struct QuorumOptions {
    /// Overrides the table's R, unless it is 0.
    #[prost(uint32, tag = "1")]
    pub r: u32,
    /// Overrides the table's W, unless it is 0.
    #[prost(uint32, tag = "2")]
    pub w: u32,
    /// For a write, the context of an earlier response. If it is empty, the write replaces the
    /// versions that a read would find.
    #[prost(bytes = "bytes", tag = "3")]
    pub context: Bytes,
}

/// The concurrent versions of an item, and the context that replaces them.
#[derive(Clone, PartialEq, Message)]
pub struct Causality {
    #[prost(bytes = "bytes", tag = "1")]
    pub context: Bytes,
    /// All versions, the latest first. Empty in the response to a write.
    #[prost(message, repeated, tag = "2")]
    pub siblings: Vec<ItemVersion>,
}

/// One of the concurrent versions of an item.
#[derive(Clone, PartialEq, Message)]
pub struct ItemVersion {
    /// The encoded item, or `None` for a delete.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub item: Option<Bytes>,
    /// The HLC timestamp of the write.
    #[prost(uint64, tag = "2")]
    pub timestamp: u64,
}

/// A feature that leaderless tables cannot provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsupported {
    Conditions,
    Transactions,
    Counters,
    Indexes,
    Streams,
    Regions,
    PointInTimeRecovery,
    Exports,
    Linearizability,
}

impl Unsupported {
    /// Returns the message for the client, which gives the reason and an alternative.
    pub fn message(self, table: &str) -> String {
        let (feature, reason, alternative) = match self {
            Unsupported::Conditions => (
                "conditions",
                "concurrent writes could each pass the same condition",
                "Use an unconditional write (PartiQL's INSERT and UPDATE are conditional), or",
            ),
            Unsupported::Transactions => (
                "transactions",
                "no replica can lock an item for the others",
                "Use a batch, or",
            ),
            Unsupported::Counters => (
                "ADD, arithmetic or list_append",
                "concurrent updates would hide each other",
                "Store each change as an item of its own, or",
            ),
            Unsupported::Indexes => (
                "secondary indexes",
                "its writes have no order in which an index could apply them",
                "Write the other key to a second table, or",
            ),
            Unsupported::Streams => (
                "streams",
                "its writes have no order that a stream could record",
                "Use Scan, or",
            ),
            Unsupported::Regions => (
                "replicas in other regions",
                "it has no change log to send to them",
                "Restore a backup in the other region, or",
            ),
            Unsupported::PointInTimeRecovery => (
                "point-in-time recovery",
                "it has no change log to replay",
                "Use on-demand or scheduled backups, or",
            ),
            Unsupported::Exports => (
                "exports",
                "they need point-in-time recovery, for which it has no change log",
                "Use Scan or a backup, or",
            ),
            Unsupported::Linearizability => (
                "strong consistency",
                "quorums are not linearizable",
                "Use a quorum with R + W > N, or",
            ),
        };
        format!(
            "The leaderless table {table} does not support {feature}, because {reason}. \
             {alternative} use a table with Raft replication."
        )
    }

    pub fn error(self, table: &str) -> Error {
        Error::Validation(self.message(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<Option<Replication>, String> {
        let tag = |(key, value): &(&str, &str)| Tag {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        };
        Replication::from_tags(&pairs.iter().map(tag).collect::<Vec<_>>())
    }

    #[test]
    fn quorums_default_to_a_majority() {
        for (n, majority) in [("1", 1), ("2", 2), ("3", 2), ("4", 3), ("5", 3)] {
            let parsed = parse(&[(MODE_TAG, LEADERLESS), (N_TAG, n)]).unwrap();
            let settings = parsed.unwrap();
            assert_eq!((settings.r, settings.w), (majority, majority));
            assert!(settings.overlaps());
            assert_eq!(Replication::from_tags(&settings.tags()), Ok(parsed));
        }
        assert_eq!(parse(&[("team", "carts")]), Ok(None));
    }

    #[test]
    fn an_error_names_the_invalid_tag() {
        let invalid = [
            (N_TAG, "6"),
            (R_TAG, "0"),
            (W_TAG, "4"),
            (W_TAG, "all"),
            (SLOPPY_TAG, "yes"),
        ];
        for (key, value) in invalid {
            let message = parse(&[(MODE_TAG, LEADERLESS), (key, value)]).unwrap_err();
            assert!(message.contains(key), "{message}");
        }
        assert!(parse(&[(W_TAG, "2")]).is_err());
        assert!(parse(&[(MODE_TAG, "paxos")]).is_err());
    }
}
