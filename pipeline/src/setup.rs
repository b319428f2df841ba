//! Starts a pipeline: checks its source and its sink, creates its tables, and writes the
//! checkpoints of a generation.

use kv_pipeline_spec::spec::Start;
use kv_pipeline_spec::status::State;
use kv_pipeline_spec::valid::Input;

use crate::balance::View;
use crate::client::items::If;
use crate::client::scan::Segment;
use crate::client::streams::{Origin, Shard};
use crate::client::{self, Client};
use crate::clock::now_ms;
use crate::context::{Context, Side};
use crate::description::Description;
use crate::problems::Problem;
use crate::sink::Mirror;
use crate::store::{self, Checkpoint, Control, CutoverStep};
use crate::{dead_letters, lineage, tables};

/// The bounds of the number of segments in a snapshot, and the size of one within them.
const SEGMENTS_MIN: u64 = 64;
const SEGMENTS_MAX: u64 = 256;
const SEGMENT_BYTES: u64 = 1 << 30;
/// How far before its start a pipeline reads a stream without progress, in ms. Amazon rejects the
/// signatures of a client whose clock is wrong by 15 minutes.
const OVERLAP_MS: u64 = 20 * 60 * 1000;
/// The same for [`Start::Oldest`]. Older records could expire before they are read.
const OLDEST_MS: u64 = 22 * 3600 * 1000;

/// Creates the tables and the first checkpoints, unless they exist.
pub async fn run(context: &Context, mirror: Option<&Mirror>) -> Result<(), Problem> {
    let Context {
        client,
        tables,
        pipeline,
        ..
    } = context;
    loop {
        let control = Control::read(context).await?;
        match &control {
            Some(control) => check_definition(context, control)?,
            // Another worker may have started since, and written to the target.
            None => match check(context, mirror).await {
                Err(_) if Control::read(context).await?.is_some() => continue,
                outcome => outcome?,
            },
        }
        tables.create_checkpoints(client).await?;
        tables.create_others(client, pipeline).await?;
        check_filter(context).await?;
        tables::claim_target(client, pipeline).await?;
        let start = match pipeline.input {
            Input::Table { start, .. } => start,
            Input::Http => Start::Oldest,
        };
        let first = Control {
            definition: pipeline.immutable.clone(),
            id: uuid::Uuid::new_v4().simple().to_string(),
            ..Control::default()
        };
        if control.is_some() || start_generation(context, first, start, mirror).await? {
            return Ok(());
        }
    }
}

/// Checks the source and the target of a pipeline that has never started, and changes nothing.
pub async fn check(context: &Context, mirror: Option<&Mirror>) -> Result<(), Problem> {
    if context.pipeline.input == Input::Http {
        return Ok(());
    }
    let source = current_stream(context, context.source(false)).await?;
    check_filter(context).await?;
    match mirror {
        Some(mirror) => {
            mirror
                .check(context, &Control::default(), &source.table)
                .await
        }
        None => Ok(()),
    }
}

/// Rejects a filter that no record of the source's stream has the attributes for.
async fn check_filter(context: &Context) -> Result<(), Problem> {
    let (Some(filter), source) = (&context.pipeline.filter, context.source(false)) else {
        return Ok(());
    };
    let table = tables::describe(&source.client, &source.table).await?;
    let table = table.unwrap_or_default();
    let is_key = |name: &str| table.key_names().iter().any(|key| key == name);
    match filter.paths().into_iter().find(|path| !is_key(path.head())) {
        Some(path) if table.stream_view() == Some("KEYS_ONLY") => {
            Err(Problem::misconfigured(format!(
                "the filter needs the attribute {}, but the stream of {source} has only keys; \
                filter by the key, or change the view type, which ends the current stream for all \
                its consumers",
                path.head()
            )))
        }
        _ => Ok(()),
    }
}

/// Rejects a reset that would leave behind the unread changes of a stream that was replaced.
pub async fn check_nothing_is_left(context: &Context, view: &View) -> Result<(), Problem> {
    let is_unread = |one: &Checkpoint| one.tier == 0 && !one.finished;
    let Some(old) = view.control.streams.first() else {
        return Ok(());
    };
    if view.control.lost.is_some() || !view.checkpoints.iter().any(is_unread) {
        return Ok(());
    }
    let source = context.source(view.control.reversed);
    let is_readable = match source.client.describe_stream(old).await {
        Err(error) if error.is_not_found() => false,
        other => other.map(|_| true)?,
    };
    if is_readable && current_stream(context, source).await?.arn != *old {
        return Err(Problem::misconfigured(format!(
            "the earlier stream of {source} has not been read to its end; let the pipeline run \
            until its state is SourceEnded, or pass --discard-unread to lose its unread changes"
        )));
    }
    Ok(())
}

/// Rejects a replay unless each later tier still has the table that the pipeline has written. The
/// positions in its items are what keeps a replay from counting events again.
pub async fn check_tiers_remain(context: &Context, control: &Control) -> Result<(), Problem> {
    for (arn, table) in control.streams.iter().zip(&context.tables.inputs).skip(1) {
        let found = tables::describe(&context.client, table).await?;
        if found.is_none_or(|found| found.stream_arn() != Some(arn)) {
            return Err(Problem::misconfigured(format!(
                "table {table} was deleted or has a new stream, so a replay could count events \
                twice; aggregate into a new target table, or reset with --to latest, which loses \
                the unread events"
            )));
        }
    }
    Ok(())
}

/// Rejects a spec that differs in an immutable field from the one that created the checkpoints.
pub fn check_definition(context: &Context, control: &Control) -> Result<(), Problem> {
    let (new, old) = (&context.pipeline.immutable, &control.definition);
    let Some(path) = new
        .keys()
        .chain(old.keys())
        .find(|path| new.get(*path) != old.get(*path))
    else {
        return Ok(());
    };
    Err(Problem::misconfigured(format!(
        "spec.{path} is immutable, and was {} when pipeline {} first ran; restore it, or create a \
        pipeline with another name, which does not take over the unread changes, accepted events \
        or dead letters of this one",
        old.get(path).map_or("unset", String::as_str),
        context.pipeline.name
    )))
}

/// Replaces all checkpoints with a start in the source's current stream. The target of `mirror`
/// must be empty, and is created if it is missing. Returns `false` if the control item is no longer
/// `before`.
pub async fn start_generation(
    context: &Context,
    before: Control,
    start: Start,
    mirror: Option<&Mirror>,
) -> Result<bool, Problem> {
    let source = current_stream(context, context.source(before.reversed)).await?;
    let mut after = Control {
        generation: uuid::Uuid::new_v4().simple().to_string(),
        streams: Vec::new(),
        // Nothing would end the pause of an interrupted cut-over.
        paused: before.paused && before.cutover_step != Some(CutoverStep::Comparing),
        lost: None,
        key_names: source.table.key_names(),
        item_count: source.table.count("ItemCount"),
        not_before_ms: None,
        dead_letters_id: dead_letters::table_id(context).await?,
        cutover_step: None,
        ..before.clone()
    };
    if let Some(mirror) = mirror {
        mirror.check(context, &before, &source.table).await?;
        mirror.create(context, &mut after, &source.table).await?;
    }
    let mut checkpoints = Vec::new();
    if start == Start::Snapshot {
        checkpoints.extend(segments(&after.generation, &source.table));
    }
    for tier in 0..context.tables.inputs.len() {
        // Later tiers skip what they have already counted, and must not skip anything else.
        let start = if tier == 0 { start } else { Start::Oldest };
        checkpoints.extend(start_tier(context, &mut after, tier, start).await?);
    }
    for checkpoint in &checkpoints {
        checkpoint.put(context, If::Always).await?;
    }
    let generation = after.generation.clone();
    let is_current = after.write(context).await?;
    let unused = if is_current {
        before.generation
    } else {
        generation
    };
    if !unused.is_empty() {
        let checkpoints: Vec<Checkpoint> = store::list(context, &unused).await?;
        let ids = checkpoints.iter().map(|checkpoint| checkpoint.id.as_str());
        store::delete_all(context, &unused, ids.collect()).await?;
    }
    Ok(is_current)
}

/// Adds a tier's stream to the control item, and returns the checkpoints of its shards.
async fn start_tier(
    context: &Context,
    control: &mut Control,
    tier: usize,
    start: Start,
) -> Result<Vec<Checkpoint>, Problem> {
    let (input, started_ms) = (context.input(control.reversed, tier), now_ms());
    let stream = current_stream(context, &input).await?;
    control.streams.push(stream.arn.clone());
    if !reports_progress(&input, &stream).await? {
        let overlap_ms = match start {
            Start::Oldest => OLDEST_MS,
            Start::Latest | Start::Snapshot => OVERLAP_MS,
        };
        control.not_before_ms = Some(started_ms - overlap_ms);
        return Ok(lineage::compare(control, tier, &[], &stream.shards, started_ms).new);
    }
    let mut checkpoints = Vec::new();
    for shard in &stream.shards {
        let mut first = lineage::first_checkpoint(control, tier, shard, started_ms);
        let is_gone = |parent: &mut String| stream.shards.iter().all(|it| it.shard_id != *parent);
        first.parent.take_if(is_gone);
        checkpoints.push(position_at(&input.client, &stream.arn, first, start).await?);
    }
    Ok(checkpoints)
}

/// Returns the checkpoints of a snapshot.
fn segments(generation: &str, table: &Description) -> Vec<Checkpoint> {
    let wanted = table.count("TableSizeBytes") / SEGMENT_BYTES;
    let total = wanted.clamp(SEGMENTS_MIN, SEGMENTS_MAX).next_power_of_two() as u32;
    let time_ms = now_ms();
    let checkpoint = |turn: u32| {
        // Neighboring segments share a partition, so those that run together are far apart.
        let index = turn.reverse_bits() >> (u32::BITS - total.ilog2());
        Checkpoint {
            scope: generation.to_owned(),
            id: format!("scan-{turn:03}"),
            segment: Some(Segment::new(index, total)),
            time_ms,
            ..Checkpoint::default()
        }
    };
    (0..total).map(checkpoint).collect()
}

/// The enabled stream of a table. It has at least one shard.
pub struct CurrentStream {
    pub table: Description,
    arn: String,
    shards: Vec<Shard>,
}

/// Returns the stream of a table, if it has what the pipeline needs.
pub async fn current_stream(context: &Context, side: &Side) -> Result<CurrentStream, Problem> {
    let unavailable = |message: String| Problem::new(State::SourceUnavailable, message);
    let table = tables::describe(&side.client, &side.table).await?;
    let table = table.ok_or_else(|| {
        unavailable(format!(
            "{side} does not exist for this access key; check its name and its region, or create \
            it with a stream"
        ))
    })?;
    let no_stream = || unavailable(format!("{side} has no enabled stream; enable one"));
    let arn = table.stream_arn().ok_or_else(no_stream)?.to_owned();
    let stream = match side.client.describe_stream(&arn).await {
        Err(error) if error.is_not_found() => return Err(no_stream()),
        other => other?,
    };
    // While a stream is being enabled, some partitions have no shard yet.
    if stream.stream_status != "ENABLED" || stream.shards.is_empty() {
        return Err(no_stream());
    }
    let pipeline = &context.pipeline;
    let needs_items = pipeline.aggregation().is_some() || pipeline.output.is_mirror();
    if needs_items && !stream.stream_view_type.starts_with("NEW_") {
        return Err(Problem::misconfigured(format!(
            "the stream of {side} lacks new items; choose another source, or change the view type \
            to NEW_IMAGE or NEW_AND_OLD_IMAGES, which ends the current stream for all its consumers"
        )));
    }
    Ok(CurrentStream {
        table,
        arn,
        shards: stream.shards,
    })
}

/// Returns whether the service reports the progress in a shard, as ringkv does.
async fn reports_progress(side: &Side, stream: &CurrentStream) -> Result<bool, client::Error> {
    let (client, arn) = (&side.client, &stream.arn);
    let Some(shard) = client.remote_endpoint().and(stream.shards.last()) else {
        return Ok(true);
    };
    let iterator = client.shard_iterator(arn, &shard.shard_id, Origin::Latest);
    let page = client.records(arn, &iterator.await?, 1).await?;
    Ok(page.progress.is_some())
}

/// Moves a checkpoint to one end of its shard. Only a position, unlike an end, can reveal later
/// that records have expired.
async fn position_at(
    client: &Client,
    arn: &str,
    mut checkpoint: Checkpoint,
    start: Start,
) -> Result<Checkpoint, client::Error> {
    let origin = match start {
        Start::Oldest => Origin::Oldest,
        Start::Latest | Start::Snapshot => Origin::Latest,
    };
    let iterator = client.shard_iterator(arn, &checkpoint.id, origin).await?;
    let page = client.records(arn, &iterator, 1).await?;
    let progress = page.required_progress()?;
    (checkpoint.position, checkpoint.time_ms) = match page.records.first() {
        Some(first) => (
            first.sequence.number().saturating_sub(1).into(),
            first.time_ms,
        ),
        None => (progress.sequence_number, progress.time_millis),
    };
    checkpoint.finished = page.records.is_empty() && page.next.is_none();
    Ok(checkpoint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_segments_cover_a_table_of_any_size() {
        for (bytes, total) in [(0, 64), (100 * SEGMENT_BYTES, 128), (u64::MAX, 256)] {
            let all = segments("g", &Description(json!({"TableSizeBytes": bytes})));
            let mut all: Vec<Segment> = all.into_iter().filter_map(|it| it.segment).collect();
            all.sort_by_key(|segment| segment.index);
            let expected = (0..total).map(|index| Segment::new(index, total));
            assert_eq!(all, expected.collect::<Vec<_>>());
        }
    }
}
