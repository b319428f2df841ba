//! The dead-letter table, whose key is `id` and `chunk`.
//!
//! A record can be larger than an item, so its text is stored in chunks. Chunk 0 is written last
//! and has the reason, so a letter with a chunk 0 is complete.

use kv_model::Item;
use serde::Deserialize;

use crate::client::Error;
use crate::client::items::{If, fields_of, item, number, string};
use crate::clock::now_ms;
use crate::context::Context;
use crate::record::Record;
use crate::tables::{self, EXPIRES_AT};

const CHUNK_BYTES: usize = 300 << 10;
const COUNTED_PAGES_MAX: usize = 16;
const REASON_CHARS_MAX: usize = 1000;
/// How long the ID of a redriven event is kept. It outlasts any replay of the event.
const TOMBSTONE_SECONDS: u64 = 7 * 24 * 3600;
/// The attribute of chunk 0 that a tombstone lacks.
pub const REASON: &str = "reason";

/// A record or an event that could not be processed.
#[derive(Clone, Debug, PartialEq)]
pub struct Letter {
    /// The same in every replay.
    pub id: String,
    pub reason: String,
    /// When the record was written or the event was posted, in milliseconds since 1970.
    pub time_ms: u64,
    /// The JSON of the record or the event.
    pub text: String,
}

/// The attributes of chunk 0.
#[derive(Deserialize)]
struct Head {
    id: String,
    reason: String,
    time: u64,
    chunks: u64,
    record: String,
}

/// The attributes of a later chunk.
#[derive(Deserialize)]
struct Chunk {
    record: String,
}

fn key(id: &str, chunk: u64) -> Item {
    item([("id", string(id)), ("chunk", number(chunk))])
}

/// Counts the letters. Also returns whether there may be more, because only a few pages are read.
pub async fn count(context: &Context) -> Result<(usize, bool), Error> {
    let (mut letters, mut cursor) = (0, None);
    for _ in 0..COUNTED_PAGES_MAX {
        let items;
        (items, cursor) = context
            .client
            .scan(&context.tables.dead_letters, cursor)
            .await?;
        letters += items.iter().filter(|it| it.contains_key(REASON)).count();
        if cursor.is_none() {
            break;
        }
    }
    Ok((letters, cursor.is_some()))
}

/// Returns a text that differs once the table has been deleted, and its letters with it.
pub async fn table_id(context: &Context) -> Result<Option<String>, Error> {
    let table = tables::describe(&context.client, &context.tables.dead_letters).await?;
    Ok(table.map(|table| table.id()))
}

/// Deletes all letters.
pub async fn clear(context: &Context) -> Result<(), Error> {
    let (client, table, mut cursor) = (&context.client, &context.tables.dead_letters, None);
    loop {
        let items;
        (items, cursor) = client.scan(table, cursor).await?;
        for mut key in items {
            key.retain(|name, _| ["id", "chunk"].contains(&name.as_str()));
            client.delete(table, &key).await?;
        }
        if cursor.is_none() {
            return Ok(());
        }
    }
}

impl Letter {
    pub fn of(record: &Record, reason: String) -> Letter {
        Letter {
            id: record.id.clone(),
            reason,
            time_ms: record.time_ms,
            text: record.json.clone(),
        }
    }

    fn items(&self) -> Vec<Item> {
        let (mut items, mut rest) = (Vec::new(), self.text.as_str());
        while items.is_empty() || !rest.is_empty() {
            let (part, later) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
            let mut chunk = key(&self.id, items.len() as u64);
            chunk.insert("record".into(), string(part));
            items.push(chunk);
            rest = later;
        }
        let reason: String = self.reason.chars().take(REASON_CHARS_MAX).collect();
        let head = [
            (REASON, string(reason)),
            ("time", number(self.time_ms / 1000)),
            ("chunks", number(items.len() as u64)),
        ];
        items[0].extend(item(head));
        items
    }

    /// Stores the letter. Returns `false` if it is stored already or has been redriven.
    pub async fn store(&self, context: &Context) -> bool {
        let (client, table) = (&context.client, &context.tables.dead_letters);
        let (items, head, mut is_new) = (self.items(), key(&self.id, 0), false);
        // Nothing would delete the further chunks of a letter that has been redriven.
        if items.len() > 1
            && context
                .problems
                .retry(|| client.get(table, &head))
                .await
                .is_some()
        {
            return false;
        }
        for chunk in items.iter().rev() {
            is_new = context
                .problems
                .retry(|| client.put(table, chunk, If::Lacks("id")))
                .await;
        }
        if is_new {
            context.metrics.dead_letters.inc();
            tracing::debug!(id = self.id, "stored a dead letter");
        }
        is_new
    }

    /// Reads the letter whose chunk 0 is `head`. Returns `None` for any other item.
    pub async fn load(context: &Context, head: &Item) -> Result<Option<Letter>, Error> {
        if !head.contains_key(REASON) {
            return Ok(None);
        }
        let table = &context.tables.dead_letters;
        let mut head: Head = fields_of(table, head)?;
        for chunk in 1..head.chunks {
            let key = key(&head.id, chunk);
            // A missing chunk fails like one that lacks its text.
            let found = context.client.get(table, &key).await?.unwrap_or(key);
            head.record += &fields_of::<Chunk>(table, &found)?.record;
        }
        Ok(Some(Letter {
            id: head.id,
            reason: head.reason,
            time_ms: head.time.saturating_mul(1000),
            text: head.record,
        }))
    }

    /// Returns whether the letter still waits for a redrive.
    pub async fn is_stored(&self, context: &Context) -> Result<bool, Error> {
        let head = context
            .client
            .get(&context.tables.dead_letters, &key(&self.id, 0))
            .await?;
        Ok(head.is_some_and(|head| head.contains_key(REASON)))
    }

    /// Returns the item that replaces chunk 0 once the event is counted. It keeps a replay from
    /// storing the letter again.
    pub fn tombstone(&self) -> Item {
        let mut tombstone = key(&self.id, 0);
        tombstone.insert(
            EXPIRES_AT.into(),
            number(now_ms() / 1000 + TOMBSTONE_SECONDS),
        );
        tombstone
    }

    /// Deletes the chunks from number `first` on.
    pub async fn delete_from(&self, context: &Context, first: u64) -> Result<(), Error> {
        for chunk in first..self.items().len() as u64 {
            context
                .client
                .delete(&context.tables.dead_letters, &key(&self.id, chunk))
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::items::{number_in, text_in};

    #[test]
    fn a_large_record_is_split_into_valid_items() {
        let letter = Letter {
            id: "a".into(),
            reason: "r".repeat(1 << 20),
            time_ms: 0,
            text: format!("x{}", "é".repeat(CHUNK_BYTES)),
        };
        let items = letter.items();
        assert_eq!(number_in(&items[0], "chunks"), Some(3));
        assert!(
            items
                .iter()
                .all(|item| kv_model::value::check_item(item).is_ok())
        );
        let parts = items.iter().filter_map(|item| text_in(item, "record"));
        assert_eq!(parts.collect::<String>(), letter.text);
    }

    #[test]
    fn an_undecodable_letter_is_an_error() {
        let letter = Letter::of(&crate::record::fixture(1, "a", ""), String::new());
        assert!(fields_of::<Head>("t", &letter.items()[0]).is_ok());
        for name in [REASON, "time", "chunks", "record"] {
            let mut head = letter.items().remove(0);
            head.insert(name.into(), kv_model::AttributeValue::Bool(true));
            assert!(fields_of::<Head>("t", &head).is_err(), "{name}");
        }
    }
}
