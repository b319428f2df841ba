//! Gives the children of splits their checkpoints, and notices shards that have disappeared unread.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kv_pipeline_spec::status::State;

use crate::balance::data_lost;
use crate::client::items::If;
use crate::clock::now_ms;
use crate::context::Context;
use crate::lineage;
use crate::problems::Problem;
use crate::store::{self, Checkpoint, Control, CutoverStep};

/// How long the listings of another service than ringkv must lack a shard before it counts as lost.
const GAP_TIME: Duration = Duration::from_secs(120);

/// What earlier listings have shown.
#[derive(Default)]
pub struct Discovery {
    /// The gap in the last listing, and since when the listings have had it.
    gap: Option<(String, Instant)>,
}

impl Discovery {
    /// Updates the checkpoints to the shards that the streams have now.
    ///
    /// # Errors
    /// Also fails while a stream has ended or is gone, after it has updated the other streams.
    pub async fn refresh(&mut self, context: &Context) -> Result<(), Problem> {
        let control = Control::read(context).await?;
        let Some(control) = control.filter(|it| it.lost.is_none() && !it.cut_over) else {
            return Ok(());
        };
        let checkpoints: Vec<Checkpoint> = store::list(context, &control.generation).await?;
        let mut outcome = Ok(());
        for (tier, arn) in control.streams.iter().enumerate() {
            let of_tier = || checkpoints.iter().filter(|one| one.tier == tier);
            let is_read = of_tier().all(|one| one.finished);
            let input = context.input(control.reversed, tier);
            let stream = input.client.describe_stream(arn).await;
            let is_closed = match &stream {
                Ok(stream) => Some(stream.stream_status != "ENABLED"),
                Err(error) => error.is_not_found().then_some(true),
            };
            if let Some(is_closed) = is_closed.filter(|_| tier == 0) {
                context
                    .is_journal_closed
                    .store(is_closed, Ordering::Relaxed);
            }
            let stream = match stream {
                Err(error) if error.is_not_found() && is_read => {
                    outcome = outcome.and(ended(context, &control, tier));
                    continue;
                }
                // This loss is not recorded, because a key without access gets the same error.
                Err(error) if error.is_not_found() => {
                    let loss = format!(
                        "stream {arn} is gone or inaccessible, and was not read to its end"
                    );
                    outcome = Err(data_lost(&loss, control.reversed));
                    continue;
                }
                other => other?,
            };
            let known: Vec<_> = of_tier().filter(|one| one.segment.is_none()).collect();
            let changes = lineage::compare(&control, tier, &known, &stream.shards, now_ms());
            let is_complete = changes.gap.is_none() && changes.new.is_empty();
            if let Some(loss) = self.confirm(&control, changes.gap) {
                return Ok(Control::record_loss(context, &control.generation, &loss).await?);
            }
            for first in &changes.new {
                first.put(context, If::Lacks("epoch")).await?;
            }
            for id in &changes.expired {
                store::delete(context, &control.generation, id).await?;
            }
            if is_read && is_complete && stream.stream_status == "DISABLED" {
                outcome = outcome.and(ended(context, &control, tier));
            }
        }
        outcome
    }

    /// Returns the gap of a listing if it is certainly a loss.
    fn confirm(&mut self, control: &Control, gap: Option<String>) -> Option<String> {
        let earlier = self.gap.take().filter(|(it, _)| Some(it) == gap.as_ref());
        let since = earlier.map_or_else(Instant::now, |(_, since)| since);
        self.gap = gap.clone().map(|gap| (gap, since));
        gap.filter(|_| control.not_before_ms.is_none() || since.elapsed() >= GAP_TIME)
    }
}

/// Reports the end of a tier's stream, unless a cut-over has caused it.
fn ended(context: &Context, control: &Control, tier: usize) -> Result<(), Problem> {
    if control.cutover_step == Some(CutoverStep::Draining) {
        return Ok(());
    }
    let remedy = match tier {
        0 if context.pipeline.output.is_mirror() => {
            let target = context.name_of_target(control.reversed);
            &format!("delete {target} and reset the pipeline with --to snapshot")
        }
        0 => "reset the pipeline with --to oldest",
        // The positions in a tier's items are what keeps a replay from counting again.
        _ => {
            "reset the pipeline with --to oldest. If the table was deleted, that is rejected, \
            because it would count events twice"
        }
    };
    let input = context.input(control.reversed, tier);
    let message = format!("the stream of {input} has ended; to follow a new stream, {remedy}");
    Err(Problem::new(State::SourceEnded, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_gap_of_another_service_is_a_loss() {
        let (mut discovery, mut control) = (Discovery::default(), Control::default());
        let gap = |name: &str| Some(name.to_owned());
        assert_eq!(discovery.confirm(&control, gap("a")), gap("a"));
        control.not_before_ms = Some(1);
        for (listed, expected) in [(gap("a"), gap("a")), (gap("b"), None), (None, None)] {
            discovery.gap = Some(("a".into(), Instant::now() - GAP_TIME));
            assert_eq!(discovery.confirm(&control, listed), expected);
        }
        assert_eq!(discovery.confirm(&control, gap("a")), None);
    }
}
