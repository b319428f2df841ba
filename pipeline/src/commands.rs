//! The commands for administrators. They read and write the pipeline's tables, so they work with or
//! without running workers. Each returns the text to print.

use std::fmt::Write as _;
use std::sync::Arc;

use kv_pipeline_spec::spec::Start;
use kv_pipeline_spec::status::{State, Status};
use kv_pipeline_spec::valid::Output;

use crate::clock::now_ms;
use crate::context::Context;
use crate::dead_letters::{self, Letter};
use crate::problems::Problem;
use crate::record::Record;
use crate::sink::{Failure, Mirror, Sink};
use crate::store::{Control, CutoverStep};
use crate::worker::read_view;
use crate::{aggregate, setup, tables};

/// `redrive` gives up on a sink that is unavailable for this many letters in a row.
const FAILURES_MAX: usize = 10;

/// Returns the status as text or as JSON.
pub async fn status(context: &Context, as_json: bool) -> Result<String, Problem> {
    if Control::read(context).await?.is_none() {
        // Workers that cannot start have no table in which to report the cause.
        setup::check(context, Mirror::of(context).as_ref()).await?;
    }
    let status = read_view(context).await?.0.status(now_ms());
    let (letters, has_more) = dead_letters::count(context).await?;
    if as_json {
        let mut json = serde_json::json!(status);
        json["deadLetters"] = letters.into();
        return Ok(json.to_string());
    }
    let Status {
        state,
        message,
        lag_seconds,
        workers,
        shards,
        snapshot,
        reversed,
    } = status;
    let (state, more) = (state.name(), if has_more { " or more" } else { "" });
    let separator = if message.is_empty() { "" } else { ": " };
    let mut text = format!("State:         {state}{separator}{message}\n");
    if let Output::Copy(_) = context.pipeline.output {
        let (source, target) = (context.source(reversed), context.target(reversed));
        let _ = writeln!(text, "Source:        {source}\nTarget:        {target}");
    }
    if let Some(snapshot) = snapshot {
        let _ = writeln!(text, "Snapshot:      {snapshot}");
    }
    Ok(format!(
        "{text}\
        Lag:           {lag_seconds}s\n\
        Workers:       {workers}\n\
        Shards:        {shards}\n\
        Dead letters:  {letters}{more}"
    ))
}

/// Returns the control item of a pipeline that a cut-over has not ended.
async fn active_control(context: &Context) -> Result<Control, Problem> {
    let control = read_view(context).await?.0.control;
    if control.cut_over {
        return Err(Problem::misconfigured(
            "a cut-over has ended the pipeline; to copy the table again, create a pipeline with \
            another name",
        ));
    }
    Ok(control)
}

/// Pauses or resumes the pipeline.
pub async fn set_paused(context: &Context, paused: bool) -> Result<String, Problem> {
    active_control(context).await?;
    Control::update(context, |control| {
        control.paused = paused;
        // A later cut-over must not end a pause that the user has asked for.
        control
            .cutover_step
            .take_if(|step| *step == CutoverStep::Comparing);
    })
    .await?;
    let name = &context.pipeline.name;
    Ok(if paused {
        format!("Paused pipeline {name}. Resume it before its changes expire in 24 hours.")
    } else {
        format!("Resumed pipeline {name}.")
    })
}

/// Moves all checkpoints to a start in the source's current stream.
///
/// # Errors
/// Also fails if an earlier stream has unread changes that `may_discard` does not allow to lose, if
/// the table of a tier was deleted, or if the target of a mirror is not empty.
pub async fn reset(
    context: &Arc<Context>,
    start: Start,
    may_discard: bool,
) -> Result<String, Problem> {
    let (pipeline, is_snapshot) = (&context.pipeline, start == Start::Snapshot);
    match Mirror::of(context) {
        Some(mirror) if is_snapshot => reset_mirror(context, &mirror).await?,
        Some(_) => {
            let target = context.name_of_target(active_control(context).await?.reversed);
            return Err(Problem::misconfigured(format!(
                "this sink would keep outdated items; delete {target}, and use --to snapshot"
            )));
        }
        None if is_snapshot && pipeline.aggregation().is_some() => {
            return Err(Problem::misconfigured(
                "an aggregation cannot take a snapshot, because new items would count twice",
            ));
        }
        None => while !try_reset(context, start, may_discard).await? {},
    }
    let position = match start {
        Start::Oldest => "the oldest available change",
        Start::Latest => "the end of the stream",
        Start::Snapshot => "a new snapshot",
    };
    Ok(format!("Reset pipeline {} to {position}.", pipeline.name))
}

/// Returns `false` if the control item has changed meanwhile.
async fn try_reset(context: &Context, start: Start, may_discard: bool) -> Result<bool, Problem> {
    let (view, _) = read_view(context).await?;
    if start == Start::Oldest {
        setup::check_tiers_remain(context, &view.control).await?;
    }
    if start != Start::Latest && !may_discard {
        setup::check_nothing_is_left(context, &view).await?;
    }
    let (client, pipeline) = (&context.client, &context.pipeline);
    context.tables.create_others(client, pipeline).await?;
    tables::claim_target(client, pipeline).await?;
    setup::start_generation(context, view.control, start, None).await
}

/// Starts a mirror over. No worker of the old generation may write to the new target.
async fn reset_mirror(context: &Arc<Context>, mirror: &Mirror) -> Result<(), Problem> {
    let before = active_control(context).await?;
    let source = setup::current_stream(context, context.source(before.reversed)).await?;
    mirror.check(context, &before, &source.table).await?;
    let (client, pipeline) = (&context.client, &context.pipeline);
    context.tables.create_others(client, pipeline).await?;
    // If this command fails from here on, the old generation must not continue in the new target.
    let loss = "the target was emptied, and a reset has not finished";
    Control::update(context, |control| control.lost = Some(loss.into())).await?;
    mirror.revoke_leases(context, &before).await?;
    // The snapshot supersedes them.
    dead_letters::clear(context).await?;
    loop {
        let before = active_control(context).await?;
        if setup::start_generation(context, before, Start::Snapshot, Some(mirror)).await? {
            return Ok(());
        }
    }
}

/// Processes each dead letter again, and removes those that succeed.
///
/// # Errors
/// Also fails, after all letters, if some remain.
pub async fn redrive(context: &Context, sink: Option<&Sink>) -> Result<String, Problem> {
    let (control, mut failures) = (active_control(context).await?, 0);
    let (mut done, mut left, mut example, mut cursor) = (0, 0, None, None);
    loop {
        let items;
        (items, cursor) = context
            .client
            .scan(&context.tables.dead_letters, cursor)
            .await?;
        for item in &items {
            let letter = match Letter::load(context, item).await {
                Ok(Some(letter)) => letter,
                Ok(None) => continue,
                // One damaged letter must not hold back the others.
                Err(crate::client::Error::Undecodable { id, source, .. }) => {
                    let reason = format!("it cannot be decoded ({source}); correct or delete it");
                    (left, example) = (left + 1, Some((id, reason)));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let reason = match (sink, context.pipeline.aggregation()) {
                (Some(sink), _) => {
                    deliver(context, (sink, &control), &letter, &mut failures).await?
                }
                (None, Some(totals)) => aggregate::redrive(context, totals, &letter).await?,
                (None, None) => None,
            };
            match reason {
                None => done += 1,
                Some(reason) => (left, example) = (left + 1, Some((letter.id, reason))),
            }
        }
        if cursor.is_none() {
            break;
        }
    }
    let table = &context.tables.dead_letters;
    match example {
        None => Ok(format!("Dead letters redriven: {done}.")),
        Some((id, reason)) => Err(Problem::new(
            State::Misconfigured,
            format!(
                "dead letters redriven: {done}; left in table {table}: {left}, such as {id}: {reason}"
            ),
        )),
    }
}

/// Delivers and deletes a dead letter. Returns the reason if the sink rejects it again.
/// `failures` counts the letters in a row for which the sink was unavailable.
async fn deliver(
    context: &Context,
    (sink, control): (&Sink, &Control),
    letter: &Letter,
    failures: &mut usize,
) -> Result<Option<String>, Problem> {
    let record = match Record::parse(&letter.text) {
        Ok(record) => record,
        Err(error) => return Ok(Some(format!("the record is invalid: {error}"))),
    };
    let outcome = sink.send(context, control, &record).await;
    *failures = match outcome {
        Err(Failure::Unavailable(_)) => *failures + 1,
        _ => 0,
    };
    match outcome {
        Ok(()) => letter.delete_from(context, 0).await?,
        Err(failure) if *failures >= FAILURES_MAX => return Err(failure.into()),
        Err(failure) => return Ok(Some(failure.to_string())),
    }
    Ok(None)
}
