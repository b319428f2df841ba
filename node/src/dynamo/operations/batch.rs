//! What the batch operations share: maps by table as they come, and many requests at once.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;

use futures::future::join_all;
use kv_core::api;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};

use crate::dynamo::error::Error;
use crate::dynamo::input::Text;

/// A JSON object as pairs, in the order of the text.
#[derive(Debug)]
pub struct Pairs<'a, T>(pub Vec<(Text<'a>, T)>);

impl<'de: 'a, 'a, T: Deserialize<'de>> Deserialize<'de> for Pairs<'a, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PairsVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for PairsVisitor<T> {
            type Value = Vec<(Text<'de>, T)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry()? {
                    pairs.push(pair);
                }
                Ok(pairs)
            }
        }

        let pairs = deserializer.deserialize_map(PairsVisitor(PhantomData))?;
        Ok(Pairs(pairs))
    }
}

/// What became of one request of a batch.
#[derive(Debug)]
pub enum Outcome<T> {
    Done(T),
    /// It may be sent again: nothing happened.
    Unprocessed,
}

/// Runs all requests at once, at most as many as a batch has, begun in their order; yields their outcomes in it.
///
/// # Errors
/// The first that is neither done nor can be left unprocessed. If none was done for lack of capacity, the batch as a
/// whole is refused, as the service does.
pub async fn run_all<T, F>(requests: Vec<F>) -> Result<Vec<Outcome<T>>, Error>
where
    F: Future<Output = Result<T, api::Error>>,
{
    // On one task, so that they set out in their order: those of one partition happen in it.
    outcomes_of(join_all(requests).await)
}

/// Sorts the results of a batch into those that are done and those that are unprocessed.
///
/// # Errors
/// As [`run_all`].
pub fn outcomes_of<T>(
    results: impl IntoIterator<Item = Result<T, api::Error>>,
) -> Result<Vec<Outcome<T>>, Error> {
    let mut outcomes = Vec::new();
    let mut refused = None;
    let mut done = 0;
    for result in results {
        outcomes.push(match result {
            Ok(value) => {
                done += 1;
                Outcome::Done(value)
            }
            // No lack of capacity, and over in a moment: no batch is refused for it.
            Err(api::Error::Conflict { .. }) => Outcome::Unprocessed,
            Err(
                error @ (api::Error::Throttled(_)
                | api::Error::Pressed(_)
                | api::Error::Unavailable(_)),
            ) => {
                refused = Some(error);
                Outcome::Unprocessed
            }
            Err(error) => return Err(error.into()),
        });
    }
    match refused {
        Some(error) if done == 0 => Err(error.into()),
        _ => Ok(outcomes),
    }
}
