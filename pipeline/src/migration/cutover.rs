//! Ends or reverses a copy, after the user has stopped the writes to its source.
//!
//! ```text
//!  the source is quiet ─┬─► disable its stream ─► read all shards to their ends ─┬─► TTL and a
//!                       └─► --keep-stream: fence the workers ─► verify ──────────┘   stream for
//!                                                                                    the target
//!  ─► one write of the control item ends the pipeline, or starts the other direction
//! ```
//!
//! Only the end of a closed shard proves that all changes were read. Whenever that proof is missing
//! or in doubt, a full comparison replaces it. An interrupted cut-over can be run again.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kv_pipeline_spec::spec::Start;
use kv_pipeline_spec::status::State;
use serde_json::{Value, json};

use super::quiet::{self, Watch, Writes};
use super::{POLL, check_state, describe, discover, not_now, require_copy, say, verify, view_of};
use crate::balance::View;
use crate::client::streams::Stream;
use crate::clock::now_ms;
use crate::context::{Context, Side};
use crate::description::Description;
use crate::problems::Problem;
use crate::sink::{self, Mirror};
use crate::store::{Control, CutoverStep};
use crate::worker::read_view;
use crate::{client, dead_letters, setup, tables};

/// How long the command waits for the end of the shards, and then for the target's stream.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The number of listings in a row that must show no new shard, unless they come from ringkv.
const LISTINGS: usize = 4;

/// The choices of the user.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the user means to return to the table of `spec.source`. Without this, repeating a
    /// command that has succeeded would undo it.
    pub back: bool,
    pub reverse: bool,
    pub keep_stream: bool,
}

/// A cut-over that has been checked, and has changed nothing yet. It displays as its steps.
pub struct Cutover<'a> {
    context: &'a Arc<Context>,
    options: Options,
    control: Control,
    /// The source and the target.
    sides: [&'a Side; 2],
    descriptions: [Description; 2],
    stream: Stream,
    /// The TTL attribute of the source, unless the target has it already.
    ttl_attribute: Option<String>,
    /// Whether the table of the dead letters was replaced.
    has_lost_letters: bool,
}

async fn check_dead_letters(context: &Context) -> Result<(), Problem> {
    match dead_letters::count(context).await? {
        (0, false) => Ok(()),
        (count, _) => Err(Problem::misconfigured(format!(
            "the target lacks the changes in table {}, which has {count} dead letters; fix their \
            cause, and run redrive",
            context.tables.dead_letters
        ))),
    }
}

/// Returns whether dead letters, and so changes that the target lacks, may have been deleted.
async fn has_lost_letters(context: &Context, control: &Control) -> Result<bool, Problem> {
    Ok(dead_letters::table_id(context).await? != control.dead_letters_id)
}

fn resume(control: &mut Control) {
    (control.paused, control.cutover_step) = (false, None);
}

async fn set_stream(side: &Side, specification: Value) -> Result<(), client::Error> {
    let request = json!({"TableName": side.table, "StreamSpecification": specification});
    side.client
        .call_without_result("UpdateTable", request)
        .await
}

impl<'a> Cutover<'a> {
    /// Checks that a cut-over is possible.
    pub async fn plan(context: &'a Arc<Context>, options: Options) -> Result<Self, Problem> {
        require_copy(context)?;
        let (mut view, _) = read_view(context).await?;
        let control = view.control.clone();
        if control.cutover_step == Some(CutoverStep::Comparing) {
            resume(&mut view.control);
        }
        check_state(context, &view)?;
        if options.back != control.reversed {
            let current = context.source(control.reversed);
            return Err(Problem::misconfigured(if options.back {
                format!("the source is {current} already; to leave it, omit --back")
            } else {
                format!("the cut-over to {current} is complete; to undo it, pass --back")
            }));
        }
        check_dead_letters(context).await?;
        sink::check_identity(context, &control).await?;
        let is_reversed = control.reversed;
        let sides @ [source, target] = [context.source(is_reversed), context.target(is_reversed)];
        let descriptions = [
            describe("source", source).await?,
            describe("target", target).await?,
        ];
        let view_type = descriptions[1].stream_view();
        if options.reverse && view_type.is_some_and(|it| !it.starts_with("NEW_")) {
            return Err(Problem::misconfigured(format!(
                "the stream of {target} lacks new items, which --reverse needs; disable it"
            )));
        }
        let ttl_attribute = tables::ttl_attribute(&source.client, &source.table).await?;
        let ttl_of_target = tables::ttl_attribute(&target.client, &target.table).await?;
        if ttl_of_target.is_some() && ttl_of_target != ttl_attribute {
            return Err(Problem::misconfigured(format!(
                "{target} has a TTL that the source lacks, and may have lost items; disable it, \
                and run verify"
            )));
        }
        Ok(Cutover {
            stream: source.client.describe_stream(&control.streams[0]).await?,
            ttl_attribute: ttl_attribute.filter(|_| ttl_of_target.is_none()),
            has_lost_letters: has_lost_letters(context, &control).await?,
            context,
            options,
            control,
            sides,
            descriptions,
        })
    }

    fn is_stream_enabled(&self) -> bool {
        self.stream.stream_status == "ENABLED"
    }

    /// Performs the cut-over, and returns the text to print.
    pub async fn run(self) -> Result<String, Problem> {
        let started = Instant::now();
        if self.control.cutover_step == Some(CutoverStep::Comparing) {
            say("Resuming the copy, which an earlier cut-over has paused.");
            self.change(resume).await?;
        }
        if self.options.reverse {
            self.check_way_back().await?;
        }
        if !self.is_stream_enabled() {
            self.drain(None).await?;
            self.finish().await?;
        } else if self.options.keep_stream {
            self.wait_until_quiet().await?;
            let outcome = self.finish_without_draining().await;
            if outcome.is_err() {
                self.change(resume).await?;
            }
            outcome?;
        } else {
            let writes = self.wait_until_quiet().await?;
            let is_own_end = self.disable_stream().await?;
            self.drain(is_own_end.then_some(writes)).await?;
            self.finish().await?;
        }
        let ([source, target], seconds) = (self.sides, started.elapsed().as_secs_f64());
        let mut text = format!(
            "The cut-over took {seconds:.1} seconds. Point the application at {target} now."
        );
        if self.options.reverse {
            text += &format!(" Its changes are copied to {source}.");
        }
        Ok(text)
    }

    async fn view(&self) -> Result<View, Problem> {
        view_of(self.context, &self.control).await
    }

    /// Changes the control item, unless another command has replaced the generation.
    async fn change(&self, change: impl Fn(&mut Control)) -> Result<(), Problem> {
        Control::update(self.context, |control| {
            if control.generation == self.control.generation {
                change(control);
            }
        })
        .await?;
        self.view().await.map(drop)
    }

    async fn list_shards(&self) -> Result<Stream, client::Error> {
        let client = &self.sides[0].client;
        client.describe_stream(&self.control.streams[0]).await
    }

    async fn check_way_back(&self) -> Result<(), Problem> {
        let source = self.sides[0];
        say(&format!("Checking that {source} accepts writes."));
        let outcome = sink::check_writable(self.context, source, &self.descriptions[0]).await;
        outcome.map_err(|Problem { state, message }| {
            let message = format!(
                "--reverse cannot write to {source}; allow that, and run cutover again: {message}"
            );
            Problem::new(state, message)
        })
    }

    /// A write after the end of the stream would be lost without a trace.
    async fn wait_until_quiet(&self) -> Result<Writes, Problem> {
        say("Checking that the writes have stopped.");
        let writes = quiet::wait(self.context, &self.control).await?;
        check_dead_letters(self.context).await?;
        Ok(writes)
    }

    /// Returns whether it was certainly this request that disabled the stream.
    async fn disable_stream(&self) -> Result<bool, Problem> {
        self.change(|it| it.cutover_step = Some(CutoverStep::Draining))
            .await?;
        say(&format!("Disabling the stream of {}.", self.sides[0]));
        match set_stream(self.sides[0], json!({"StreamEnabled": false})).await {
            Ok(()) => Ok(true),
            // The response was lost, or someone else was faster.
            Err(_) if self.list_shards().await?.stream_status != "ENABLED" => Ok(false),
            Err(error) => {
                self.change(|control| control.cutover_step = None).await?;
                Err(error.into())
            }
        }
    }

    /// Waits until the workers have read every shard of the disabled stream to its end. `writes`
    /// are those of the quiet source, if this process has just disabled the stream. Otherwise,
    /// nothing shows what was written since its end.
    async fn drain(&self, writes: Option<Writes>) -> Result<(), Problem> {
        say("Waiting for the last changes.");
        let needed = self.control.not_before_ms.map_or(1, |_| LISTINGS);
        let (started, mut listings) = (Instant::now(), 0);
        let view = loop {
            let stream = self.list_shards().await?;
            let view = self.view().await?;
            let is_known = |id: &String| view.checkpoints.iter().any(|one| one.id == *id);
            let has_new = stream.shards.iter().any(|it| !is_known(&it.shard_id));
            let is_closed = stream.stream_status == "DISABLED" && !has_new;
            listings = if is_closed { listings + 1 } else { 0 };
            if listings >= needed && view.checkpoints.iter().all(|one| one.finished) {
                break view;
            }
            let status = view.status(now_ms());
            if status.state == State::DataLost || started.elapsed() > WAIT_MAX {
                return Err(not_now(format!(
                    "the last changes have not arrived, so do not write to either table; run \
                    cutover again when the pipeline works. Its state is {}: {}",
                    status.state.name(),
                    status.message
                )));
            }
            if has_new {
                discover(self.context).await?;
            }
            tokio::time::sleep(POLL).await;
        };
        check_dead_letters(self.context).await?;
        let [source, target] = self.sides;
        if has_lost_letters(self.context, &self.control).await? {
            say("The table of the dead letters was replaced, so changes may be missing.");
        } else if writes == Some(quiet::writes(&view)) {
            return Ok(());
        } else {
            say("The source may have changes that its stream does not show.");
        }
        self.compare(&format!(
            "make them equal, and run cutover again. To start over, enable the stream of {source}, \
            delete {target} unless the application has written to it, and reset the pipeline with \
            --to snapshot"
        ))
        .await
    }

    async fn compare(&self, remedy: &str) -> Result<(), Problem> {
        let report = verify::run(self.context, false).await?;
        say(&report.to_string());
        let message = format!("the tables differ, so the cut-over has stopped; {remedy}");
        report.is_equal().then_some(()).ok_or(not_now(message))
    }

    /// Stops the workers for good before the comparison, because a late change could undo it.
    async fn finish_without_draining(&self) -> Result<(), Problem> {
        let (context, control) = (self.context, &self.control);
        self.change(|it| (it.paused, it.cutover_step) = (true, Some(CutoverStep::Comparing)))
            .await?;
        let paused = self.view().await?.control;
        Mirror::Table.revoke_leases(context, control).await?;
        // The comparison misses a write to an item that it has already passed.
        let is_compared = AtomicBool::new(false);
        let mut watch = pin!(Watch::start(context, control).await?.run(&is_compared));
        let remedy = "the copy continues. Run verify, and then cutover again";
        tokio::select! {
            outcome = self.compare(remedy) => outcome?,
            outcome = &mut watch => return outcome,
        }
        is_compared.store(true, Ordering::Relaxed);
        let unread = |_| not_now(format!("cannot read the source's stream; {remedy}"));
        let outcome = tokio::time::timeout(WAIT_MAX, watch).await;
        outcome.map_err(unread)??;
        if !paused.paused || self.view().await?.control != paused {
            return Err(not_now(
                "another command has changed the pipeline during the comparison; run cutover again",
            ));
        }
        self.finish().await
    }

    /// Prepares the target for the application, and ends or reverses the pipeline.
    async fn finish(&self) -> Result<(), Problem> {
        let (context, target) = (self.context, self.sides[1]);
        sink::check_identity(context, &self.control).await?;
        // Consumers of this stream get exactly the changes that the old stream does not have.
        if describe("target", target).await?.stream_view().is_none() {
            say(&format!("Enabling a stream on {target}."));
            let view = &self.stream.stream_view_type;
            set_stream(
                target,
                json!({"StreamEnabled": true, "StreamViewType": view}),
            )
            .await?;
        }
        let started = Instant::now();
        while let Err(problem) = setup::current_stream(context, target).await {
            match problem.state {
                State::Misconfigured if !self.options.reverse => break,
                _ if started.elapsed() > WAIT_MAX => return Err(problem),
                _ => tokio::time::sleep(POLL).await,
            }
        }
        if let Some(name) = &self.ttl_attribute {
            say(&format!("Enabling TTL on {target}."));
            tables::enable_ttl(&target.client, &target.table, name).await?;
        }
        // The tag only improves an error message, so a cut-over must not fail because of it.
        let (copy, name) = (&self.descriptions[1], &context.pipeline.name);
        let _ = tables::tag(&target.client, copy, tables::CUT_OVER_TAG, name).await;
        if !self.options.reverse {
            return self.change(|control| control.cut_over = true).await;
        }
        loop {
            let reversed = Control {
                reversed: !self.control.reversed,
                paused: false,
                target_id: Some(self.descriptions[0].id()),
                ..self.view().await?.control
            };
            if reversed.cut_over {
                return Err(not_now("another command has ended the pipeline"));
            } else if setup::start_generation(context, reversed, Start::Latest, None).await? {
                return Ok(());
            }
        }
    }
}

impl fmt::Display for Cutover<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ([source, target], [original, copy]) = (self.sides, &self.descriptions);
        let Options {
            back: _,
            reverse,
            keep_stream,
        } = self.options;
        writeln!(f, "Source: {source}\nTarget: {target}")?;
        writeln!(
            f,
            "All writes to {source} must have stopped. The cut-over will:"
        )?;
        let mut step = |text: &str| writeln!(f, "  - {text}");
        if reverse {
            let fences = &self.context.tables.fences;
            step(&format!("create the table {fences} beside {source}"))?;
        }
        if !self.is_stream_enabled() {
            step(&format!("read the disabled stream of {source} to its end"))?;
        } else if keep_stream {
            step("stop the copy")?;
        } else {
            step(&format!(
                "DISABLE THE STREAM of {source}, and read it to its end. The stream's other \
                consumers get no more changes, and it cannot be enabled again with the same ARN"
            ))?;
        }
        if !self.is_stream_enabled() || keep_stream || self.has_lost_letters {
            step("compare all items of both tables")?;
        }
        if copy.stream_view().is_none() {
            step(&format!("enable a stream on {target}"))?;
        }
        if let Some(name) = &self.ttl_attribute {
            step(&format!(
                "enable TTL on {target}, with the attribute {name}"
            ))?;
        }
        step(&if reverse {
            format!("WRITE ALL LATER CHANGES of {target} to {source}")
        } else {
            format!("end the pipeline. Without --reverse, {source} gets no later changes")
        })?;
        if reverse && keep_stream && self.is_stream_enabled() {
            writeln!(
                f,
                "The consumers of the stream of {source} will get those changes too."
            )?;
        }
        write!(f, "Not copied: {}.", original.not_copied(copy))
    }
}
