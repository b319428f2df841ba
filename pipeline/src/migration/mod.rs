//! The commands that complete the migration of a table with `sink.copy`.
//!
//! - [`verify`]: compares the source and the target.
//! - [`cutover`]: ends or reverses the copy once the target has all changes.
//! - `quiet`: checks that the writes to the source have stopped.

pub mod cutover;
mod quiet;
pub mod verify;

use std::io::{self, Write as _};
use std::time::Duration;

use kv_pipeline_spec::status::State;
use kv_pipeline_spec::valid::Output;

use crate::balance::View;
use crate::clock::now_ms;
use crate::context::{Context, Side};
use crate::description::Description;
use crate::discovery::Discovery;
use crate::problems::Problem;
use crate::store::Control;
use crate::tables;
use crate::worker::read_view;

/// DynamoDB allows ten listings of a stream per second, and the workers list it too.
const POLL: Duration = Duration::from_millis(250);

/// Prints a line at once, because these commands can run for hours.
pub fn say(line: &str) {
    // The reader may have closed the pipe.
    let _ = writeln!(io::stdout(), "{line}");
}

fn require_copy(context: &Context) -> Result<(), Problem> {
    match context.pipeline.output {
        Output::Copy(_) => Ok(()),
        _ => Err(Problem::misconfigured(
            "verify and cutover need a pipeline with spec.sink.copy",
        )),
    }
}

/// Describes the source or the target, as `role` says.
async fn describe(role: &str, side: &Side) -> Result<Description, Problem> {
    let found = tables::describe(&side.client, &side.table).await?;
    let message = format!("the {role}, {side}, does not exist for this access key");
    found.ok_or_else(|| Problem::misconfigured(message))
}

fn not_now(message: impl AsRef<str>) -> Problem {
    Problem::new(State::SourceUnavailable, message)
}

/// Rejects a pipeline that is not delivering changes.
fn check_state(context: &Context, view: &View) -> Result<(), Problem> {
    let status = view.status(now_ms());
    let (state, message) = (status.state.name(), status.message);
    match status.state {
        State::Running | State::SourceEnded if status.workers > 0 => Ok(()),
        State::CutOver => Err(Problem::misconfigured(format!(
            "the pipeline has been cut over already, to {}, and has ended; to move that table \
            again, create a pipeline with another name and an empty target",
            context.target(view.control.reversed)
        ))),
        State::SourceEnded => Err(not_now("no worker is running; start one")),
        _ => Err(not_now(format!(
            "a cut-over needs the state Running, but the state is {state}: {message}"
        ))),
    }
}

/// Reads the checkpoints, unless another command has replaced the generation of `control`.
async fn view_of(context: &Context, control: &Control) -> Result<View, Problem> {
    let (view, _) = read_view(context).await?;
    if view.control.generation != control.generation {
        return Err(not_now(
            "another command has reset or reversed the pipeline; read its status",
        ));
    }
    Ok(view)
}

/// Gives new shards their checkpoints, which the workers would do only after some seconds.
async fn discover(context: &Context) -> Result<(), Problem> {
    match Discovery::default().refresh(context).await {
        Err(problem) if problem.state == State::SourceEnded => Ok(()),
        outcome => outcome,
    }
}
