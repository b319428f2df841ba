//! The totals that a worker has collected since its last flush.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use kv_pipeline_spec::valid::{Aggregation, Input, Pipeline};
use serde_json::value::RawValue;

use super::event::{self, Group, is_sampled};
use super::marks::Span;
use super::partial::Partial;
use super::tier::{PAYLOAD, Payload};
use crate::client::items::text_in;
use crate::dead_letters::Letter;
use crate::plain_json;
use crate::record::Record;
use crate::sequence::Sequence;

/// The memory of an entry besides its ID and its values, in a half-full node of the map.
const ENTRY_BYTES: usize = 256;
/// Bounds the memory that a posted event expands to.
const EVENT_BYTES_MAX: usize = 64 << 10;

/// Totals by group, and the events that cannot be counted.
#[derive(Debug, Default)]
pub struct Batch {
    pub groups: BTreeMap<Group, (Partial, Span)>,
    pub letters: Vec<Letter>,
    /// An estimate of the memory of `groups` and `letters`. It is 0 only if both are empty.
    pub bytes: usize,
    /// The number of original events that were counted, and that were left out.
    pub aggregated: u64,
    pub filtered: u64,
}

impl Batch {
    fn add(&mut self, aggregation: &Aggregation, (group, partial): (Group, Partial), at: Sequence) {
        match self.groups.entry(group) {
            Entry::Vacant(entry) => {
                self.bytes += ENTRY_BYTES + entry.key().0.len() + partial.heap_bytes();
                entry.insert((
                    partial,
                    Span {
                        first: at,
                        last: at,
                    },
                ));
            }
            Entry::Occupied(entry) => {
                let (sum, span) = entry.into_mut();
                self.bytes -= sum.heap_bytes();
                sum.merge(&partial, &aggregation.values);
                self.bytes += sum.heap_bytes();
                span.last = at;
            }
        }
    }

    fn reject(&mut self, letter: Letter) {
        self.bytes += ENTRY_BYTES + letter.text.len() + letter.reason.len();
        self.letters.push(letter);
    }

    /// Adds the next record of a shard in the tier with this index.
    pub fn absorb(
        &mut self,
        pipeline: &Pipeline,
        aggregation: &Aggregation,
        tier: usize,
        record: &Record,
    ) {
        let outcome = match (tier, &pipeline.input, &*record.operation) {
            (_, _, "REMOVE") => Ok(()),
            (0, Input::Table { .. }, "INSERT") => self.absorb_event(pipeline, aggregation, record),
            (0, _, "MODIFY") => Ok(()),
            _ => self.absorb_payload(aggregation, record),
        };
        if let Err(error) = outcome {
            self.reject(Letter::of(record, error.to_string()));
        }
    }

    fn absorb_event(
        &mut self,
        pipeline: &Pipeline,
        aggregation: &Aggregation,
        record: &Record,
    ) -> serde_json::Result<()> {
        let event = record.item()?;
        if !passes(pipeline, &event) || !is_sampled(aggregation, &record.id) {
            self.filtered += 1;
            return Ok(());
        }
        match event::evaluate(aggregation, &event, record.time_ms) {
            Ok(evaluated) => {
                self.aggregated += 1;
                self.add(aggregation, evaluated, record.sequence);
            }
            Err(invalid) => self.reject(Letter::of(record, invalid.to_string())),
        }
        Ok(())
    }

    fn absorb_payload(
        &mut self,
        aggregation: &Aggregation,
        record: &Record,
    ) -> serde_json::Result<()> {
        let item = record.item()?;
        let Payload { groups, invalid } =
            serde_json::from_str(text_in(&item, PAYLOAD).unwrap_or_default())?;
        if groups
            .iter()
            .any(|(_, it)| it.1.len() != aggregation.values.len())
        {
            return Err(serde::de::Error::custom(
                "it has the totals of another pipeline",
            ));
        }
        for group in groups {
            self.add(aggregation, group, record.sequence);
        }
        for (index, (text, reason)) in invalid.into_iter().enumerate() {
            self.reject(Letter {
                id: format!("{}-{index}", record.id),
                reason,
                time_ms: record.time_ms,
                text,
            });
        }
        Ok(())
    }
}

fn passes(pipeline: &Pipeline, event: &kv_model::Item) -> bool {
    let filter = pipeline.filter.as_ref();
    filter.is_none_or(|filter| filter.matches(Some(event)))
}

/// Aggregates the events of the post with the idempotency key `key`. Returns the payload for the
/// journal, and the number of events that were left out.
pub fn summarize_post(
    pipeline: &Pipeline,
    aggregation: &Aggregation,
    key: &str,
    events: &[&RawValue],
    now_ms: u64,
) -> (Payload, usize) {
    let (mut batch, mut invalid, mut filtered) = (Batch::default(), Vec::new(), 0);
    for (index, text) in events.iter().map(|raw| raw.get()).enumerate() {
        if !is_sampled(aggregation, &format!("{key} {index}")) {
            filtered += 1;
            continue;
        }
        let parsed = if text.len() <= EVENT_BYTES_MAX {
            plain_json::parse(text).map_err(|error| format!("the event is invalid: {error}"))
        } else {
            Err(format!("the event has more than {EVENT_BYTES_MAX} bytes"))
        };
        let evaluated = match parsed {
            Ok(event) if !passes(pipeline, &event) => {
                filtered += 1;
                continue;
            }
            Ok(event) => {
                event::evaluate(aggregation, &event, now_ms).map_err(|error| error.to_string())
            }
            Err(reason) => Err(reason),
        };
        match evaluated {
            Ok(evaluated) => batch.add(aggregation, evaluated, Sequence::default()),
            Err(reason) => invalid.push((text.to_owned(), reason)),
        }
    }
    let groups = batch
        .groups
        .into_iter()
        .map(|(group, (partial, _))| (group, partial));
    let groups = groups.collect();
    (Payload { groups, invalid }, filtered)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::num::NonZeroU64;

    use kv_model::Item;

    use super::*;
    use crate::aggregate::marks::{Decision, Marks};
    use crate::aggregate::partial::Decimal;
    use crate::aggregate::target;
    use crate::client::items::number_in;

    /// Workers read random ranges from any earlier checkpoint, as after a reset or a long pause,
    /// and die between any two writes.
    #[test]
    fn each_event_counts_once_however_batches_overlap() {
        let (aggregation, mut replays) = (event::fixture(), 0);
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let events: Vec<Vec<u8>> = (0..2)
                .map(|_| (0..40).map(|_| random.u8(..4)).collect())
                .collect();
            let mut table = BTreeMap::<Group, Item>::new();
            let mut checkpoints = [vec![0], vec![0]];
            while checkpoints.iter().any(|all| !all.contains(&40)) {
                let shard = random.usize(..2);
                let start = *random.choice(&checkpoints[shard]).unwrap();
                let end = random.usize(start..=40.min(start + 12));
                let (mut batch, mut is_complete) = (Batch::default(), true);
                for (index, city) in events[shard].iter().enumerate().take(end).skip(start) {
                    let one = Partial(NonZeroU64::MIN, vec![Decimal::default(); 2]);
                    let at = Sequence::from(index as u128 + 1);
                    batch.add(&aggregation, (Group(city.to_string(), None), one), at);
                }
                for (group, (partial, span)) in &batch.groups {
                    let (item, id) = (table.entry(group.clone()).or_default(), shard.to_string());
                    let marks = Marks::of(item).unwrap();
                    match marks.decide(&id, *span) {
                        Decision::Skip => {}
                        Decision::Replay(_) => (is_complete, replays) = (false, replays + 1),
                        Decision::Write if random.u8(..6) == 0 => is_complete = false,
                        Decision::Write => {
                            target::add(&aggregation, "owner", group, partial, item).unwrap();
                            marks
                                .write(
                                    item,
                                    (&id, Sequence::from(end as u128)),
                                    &BTreeSet::new(),
                                    0,
                                )
                                .unwrap();
                        }
                    }
                }
                if is_complete && !checkpoints[shard].contains(&end) {
                    checkpoints[shard].push(end);
                }
            }
            for (group, item) in &table {
                let expected = events
                    .iter()
                    .flatten()
                    .filter(|city| city.to_string() == group.0);
                assert_eq!(
                    number_in(item, "rides"),
                    Some(expected.count() as u64),
                    "seed {seed}"
                );
            }
        }
        assert!(replays > 200, "{replays}");
    }

    #[test]
    fn a_payload_with_too_few_totals_is_undecodable() {
        let mut payload = Payload::default();
        let partial = Partial(NonZeroU64::MIN, Vec::new());
        payload.groups.push((Group("a".into(), None), partial));
        let json = serde_json::to_string(&payload).unwrap();
        let record = crate::record::fixture(1, "a", &format!(r#","payload":{{"S":{json:?}}}"#));
        let absorbed = Batch::default().absorb_payload(&event::fixture(), &record);
        assert!(absorbed.unwrap_err().to_string().contains("totals"));
    }
}
