//! The items that carry totals to the next tier: those of the journal and of the tier tables.
//!
//! Only the stream of such a table matters. A tier overwrites one item per bucket and shard, and
//! all items of a bucket share a partition key, so the next tier finds a group in one shard. The
//! items of a shard expire a week after its last write.

use kv_model::Item;
use serde::{Deserialize, Serialize};

use super::event::{Group, hash};
use super::partial::Partial;
use crate::client::items::{item, string};

/// The attribute with the JSON of a [`Payload`].
pub const PAYLOAD: &str = "payload";
/// Leaves room in the item for its key and its other attributes.
pub const PAYLOAD_BYTES_MAX: usize = 380 << 10;
/// The number of buckets among which a tier divides the groups.
pub const BUCKETS: u64 = 16;
/// With three tiers, the first divides the shards into this many sets, which the second combines.
const FAN_IN: u64 = 8;

/// The totals of one post or one flush.
#[derive(Serialize, Deserialize, Debug, Default, PartialEq)]
pub struct Payload {
    pub groups: Vec<(Group, Partial)>,
    /// The invalid events of a post, each with its reason. The journal's reader dead-letters them,
    /// so that they too are recorded once.
    pub invalid: Vec<(String, String)>,
}

/// Returns the bucket of a group. It depends on the tier, because a tier would otherwise put all
/// groups of a payload into one bucket again.
pub fn bucket_of(tier: usize, group: &Group) -> u64 {
    hash(&format!("{tier} {}", group.0)) % BUCKETS
}

/// Returns the key of the item that `shard` writes for a bucket.
pub fn key(bucket: u64, shard: &str, tiers_left: usize) -> Item {
    let set = if tiers_left > 1 {
        hash(shard) % FAN_IN
    } else {
        0
    };
    item([
        ("bucket", string(format!("{bucket}.{set}"))),
        ("shard", string(shard)),
    ])
}
