//! Checks each version of an item when a region first applies it (`docs/architecture/regions.md`):
//!
//! - In each region, an item's rank only increases, also after its tombstone is purged.
//! - An expiry has the rank just above the item that its region has deleted.
//! - A version has the same contents everywhere.
//! - A new version is above the horizon of every member.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::regions::wire::TABLE_BYTES;
use kv_model::encoding::key::{ITEM_INDEX, RowKey, decode_tuple};
use kv_model::encoding::record::Record;
use kv_model::encoding::version::Rank;

use super::{NAMES, Region};

/// A rank, and its item unless it is a tombstone.
pub type Value = (Rank, Option<Bytes>);

/// What one region's table has applied to one item.
#[derive(Debug, Default)]
struct History {
    /// The local timestamps of the writes, which tell a replica's copy from a new write.
    timestamps: BTreeSet<u64>,
    latest: Value,
    has_vector: bool,
    /// The records with a vector by ascending rank, each with the clock of its version and with
    /// whether it is a tombstone.
    versions: Vec<(Rank, u64, bool)>,
    /// Whether a replica has removed the row since. Unless the row was a tombstone, that was either
    /// a delete from before the table became global, or a replica's late copy of such a delete.
    is_removed: bool,
}

#[derive(Debug, Default)]
pub struct Versions {
    /// By region: the ids that the table has had there.
    tables: [BTreeSet<u64>; 3],
    /// By region, table id, and row key without the table id.
    histories: BTreeMap<(usize, u64), BTreeMap<Bytes, History>>,
    contents: BTreeMap<(Bytes, Rank), Option<Bytes>>,
    /// By region: the greatest version of each item that it has written while it had peers.
    pub shared: [BTreeMap<Bytes, Value>; 3],
}

/// Names the item with this row key, which lacks the table id.
pub fn name_of(key: &[u8]) -> String {
    let row = [&[0; TABLE_BYTES], key].concat();
    let name = RowKey::parse(&row).and_then(|row| decode_tuple(row.partition_key));
    format!("item {:?}", name.unwrap_or_default())
}

/// Returns the key and the value of a row, unless it is the entry of a local index.
pub fn item_of(row: &Bytes, record: &Bytes) -> Option<(Bytes, u64, Value)> {
    let is_item = RowKey::parse(row).expect("a row key").index == ITEM_INDEX;
    let parsed = Record::parse(record).expect("a record");
    let item = (!parsed.tombstone).then(|| record.slice_ref(parsed.payload));
    is_item.then(|| {
        (
            row.slice(TABLE_BYTES..),
            parsed.clock,
            (parsed.rank(), item),
        )
    })
}

impl Versions {
    /// Returns the greatest rank of an item that a region's table has ever applied.
    pub fn latest(&self, index: usize, table: u64, key: &Bytes) -> Option<Rank> {
        Some(self.histories.get(&(index, table))?.get(key)?.latest.0)
    }

    /// Returns a version up to `horizon` that one region's table has applied, and that has not
    /// reached another one. Both are given as the region and its table's id.
    pub fn missing(
        &self,
        from: (usize, u64),
        to: (usize, u64),
        horizon: u64,
    ) -> Option<(&Bytes, Rank)> {
        self.histories
            .get(&from)?
            .iter()
            .find_map(|(key, history)| {
                let at = history
                    .versions
                    .iter()
                    .rposition(|(_, clock, _)| *clock <= horizon)?;
                let (version, ..) = history.versions[at];
                let has_arrived = match self.histories.get(&to).and_then(|all| all.get(key)) {
                    Some(received) => received.latest.0 >= version,
                    // A new replica does not get the tombstones that were purged before it joined.
                    None => history.versions[at..]
                        .iter()
                        .any(|(_, _, is_tombstone)| *is_tombstone),
                };
                (!has_arrived).then_some((key, version))
            })
    }

    /// Returns the latest value of each item that a region's table has ever applied, except those
    /// that may have been deleted before the table became global.
    pub fn applied(&self, index: usize, table: u64) -> impl Iterator<Item = (&Bytes, &Value)> {
        let histories = self.histories.get(&(index, table)).into_iter().flatten();
        let histories =
            histories.filter(|(_, h)| !h.is_removed || h.latest.1.is_none() || h.has_vector);
        histories.map(|(key, history)| (key, &history.latest))
    }

    pub fn observe(
        &mut self,
        regions: &[Region],
        index: usize,
        rows: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<(), String> {
        self.tables[index].extend(regions[index].table().map(|table| table.id));
        for (row, record) in rows {
            let table = RowKey::parse(&row).expect("a row key").table;
            if !self.tables[index].contains(&table) {
                continue;
            }
            let histories = self.histories.entry((index, table)).or_default();
            let Some(record) = record else {
                if let Some(history) = histories.get_mut(&row[TABLE_BYTES..]) {
                    history.is_removed = true;
                    // A partition deletes without a tombstone until it learns of the first peer.
                    if !history.has_vector {
                        self.shared[index].remove(&row[TABLE_BYTES..]);
                    }
                }
                continue;
            };
            let Some((key, timestamp, value)) = item_of(&row, &record) else {
                continue;
            };
            let history = histories.entry(key.clone()).or_default();
            if !history.timestamps.insert(timestamp) {
                continue;
            }
            history.is_removed = false;
            let parsed = Record::parse(&record).expect("a record");
            let clock = parsed.version().clock;
            history.has_vector = !parsed.vector.is_empty();
            if history.has_vector {
                history.versions.push((value.0, clock, value.1.is_none()));
            }
            let (previous, _) = std::mem::replace(&mut history.latest, value.clone());
            if value.0 <= previous {
                return Err(format!(
                    "{} went from {previous:?} to {:?}",
                    name_of(&key),
                    value.0
                ));
            }
            match self
                .contents
                .insert((key.clone(), value.0), value.1.clone())
            {
                Some(known) if known == value.1 => {}
                Some(_) => {
                    return Err(format!("{} has two contents in one version", name_of(&key)));
                }
                None if value.0.is_expired && value.0.version != previous.version => {
                    let (name, rank) = (name_of(&key), value.0);
                    return Err(format!("{name} expired as {rank:?}, but was {previous:?}"));
                }
                None => self.on_new_version(regions, index, key, clock, value)?,
            }
        }
        Ok(())
    }

    fn on_new_version(
        &mut self,
        regions: &[Region],
        index: usize,
        key: Bytes,
        clock: u64,
        value: Value,
    ) -> Result<(), String> {
        let Some(own) = regions[index].global() else {
            return Ok(());
        };
        for (name, other) in NAMES.iter().zip(regions) {
            if let Some(other) = other.global()
                && own.find(other.member).is_some_and(|m| m.is_live())
                // A region that was removed by force writes on until it learns of that.
                && other.find(own.member).is_none_or(|m| m.is_live())
                && clock <= other.horizon
            {
                return Err(format!(
                    "{} got {:?}, but the horizon of {name} is {}",
                    name_of(&key),
                    value.0,
                    other.horizon
                ));
            }
        }
        if own.has_peers() {
            self.shared[index].insert(key, value);
        }
        Ok(())
    }
}
