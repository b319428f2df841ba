//! The bookkeeping attributes of an item that a flush writes: its revision, and for each shard the
//! position up to which the item includes that shard's events.

use std::collections::{BTreeMap, BTreeSet};

use kv_model::Item;
use serde::de::{DeserializeOwned, Error as _};

use crate::client::items::{If, number, number_in, string, text_in};
use crate::sequence::Sequence;

const REVISION: &str = "_revision";
const POSITIONS: &str = "_positions";
/// How long the position of a finished shard is kept. Its records expire after a day.
const RETENTION_MS: u64 = 3 * 24 * 3600 * 1000;
/// How long after its lease was confirmed a batch may be written. The positions that protect
/// against an older batch may have been removed.
pub const BATCH_AGE_MS_MAX: u64 = 3600 * 1000;

/// The first and the last record that a batch has for one item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first: Sequence,
    pub last: Sequence,
}

/// What to do with the part of a batch that belongs to one item.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    Write,
    Skip,
    /// The item includes some of the records. Read them again, and end the batch at this position.
    Replay(Sequence),
}

/// The position of each shard, and when it was written in milliseconds since 1970.
#[derive(Debug, Default)]
pub struct Marks(BTreeMap<String, (Sequence, u64)>);

impl Marks {
    pub fn of(item: &Item) -> serde_json::Result<Marks> {
        // No write could meet the condition of `next_revision`.
        if item.contains_key(REVISION) && number_in(item, REVISION).is_none() {
            return Err(invalid(REVISION));
        }
        Ok(Marks(json_in(item, POSITIONS)?.unwrap_or_default()))
    }

    pub fn decide(&self, shard: &str, span: Span) -> Decision {
        match self.0.get(shard) {
            Some((position, _)) if *position >= span.last => Decision::Skip,
            Some((position, _)) if *position >= span.first => Decision::Replay(*position),
            _ => Decision::Write,
        }
    }

    /// Records in `item` that it includes `shard` up to `end`. Removes the positions of shards that
    /// can no longer be replayed.
    pub fn write(
        mut self,
        item: &mut Item,
        (shard, end): (&str, Sequence),
        unfinished: &BTreeSet<String>,
        now_ms: u64,
    ) -> serde_json::Result<()> {
        self.0.retain(|id, (_, at_ms)| {
            now_ms.saturating_sub(*at_ms) < RETENTION_MS || unfinished.contains(id)
        });
        self.0.insert(shard.to_owned(), (end, now_ms));
        item.insert(POSITIONS.into(), string(serde_json::to_string(&self.0)?));
        Ok(())
    }
}

/// Parses the JSON in a string attribute. Unlike the parser's error, the error quotes no value.
pub fn json_in<T: DeserializeOwned>(item: &Item, name: &str) -> serde_json::Result<Option<T>> {
    if !item.contains_key(name) {
        return Ok(None);
    }
    let text = text_in(item, name).ok_or_else(|| invalid(name))?;
    serde_json::from_str(text)
        .map(Some)
        .map_err(|_| invalid(name))
}

fn invalid(name: &str) -> serde_json::Error {
    serde_json::Error::custom(format!("its attribute {name} is invalid"))
}

/// Gives an item its next revision. Returns the condition that the stored item is unchanged.
pub fn next_revision(item: &mut Item) -> If {
    let revision = number_in(item, REVISION);
    item.insert(
        REVISION.into(),
        number(revision.map_or(1, |revision| revision.wrapping_add(1))),
    );
    revision.map_or(If::Lacks(REVISION), |revision| {
        If::Equals(REVISION, revision)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undecodable_attribute_is_named_but_not_quoted() {
        for (name, value) in [
            (POSITIONS, string(r#""alice""#)),
            (POSITIONS, number(1)),
            (REVISION, string("1")),
        ] {
            let error = Marks::of(&[(name.to_owned(), value)].into()).unwrap_err();
            assert_eq!(
                error.to_string(),
                format!("its attribute {name} is invalid")
            );
        }
    }

    #[test]
    fn only_old_positions_of_finished_shards_are_removed() {
        let (mut item, unfinished) = (Item::new(), BTreeSet::from(["open".to_owned()]));
        for (shard, now_ms) in [
            ("open", 0),
            ("old", 0),
            ("recent", 1),
            ("new", RETENTION_MS),
        ] {
            let marks = Marks::of(&item).unwrap();
            marks
                .write(&mut item, (shard, Sequence::from(1)), &unfinished, now_ms)
                .unwrap();
        }
        let kept: Vec<String> = Marks::of(&item).unwrap().0.into_keys().collect();
        assert_eq!(kept, ["new", "open", "recent"]);
    }
}
