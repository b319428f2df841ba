//! Fifth stage, the only one that changes anything.

use kv_ring::NodeId;

use super::build::{Built, Task};
use crate::admin_client::{Call, DataPlane};
use crate::error_chain::chain;
use crate::model::Action;
use crate::mutants::{Mutant, active};
use crate::platform::Platform;

/// What was done, and what went wrong, in words for a condition.
#[derive(Debug, Default)]
pub struct Applied {
    failures: Vec<String>,
    waiting: Vec<String>,
    rejected_write: Option<String>,
    dry_run: Option<DryRun>,
}

/// Who only looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DryRun {
    /// An operator is at work besides.
    WithOperator,
    /// Nobody starts what is down.
    WithoutOperator,
}

impl Applied {
    /// For a look that changes nothing.
    #[must_use]
    pub const fn nothing(dry_run: DryRun) -> Self {
        Self {
            failures: Vec::new(),
            waiting: Vec::new(),
            rejected_write: None,
            dry_run: Some(dry_run),
        }
    }

    /// Set if nothing was to be done, whatever was planned.
    #[must_use]
    pub const fn dry_run(&self) -> Option<DryRun> {
        self.dry_run
    }

    /// Why steps could not be taken yet, by the data plane's word.
    #[must_use]
    pub fn waiting(&self) -> &[String] {
        &self.waiting
    }

    /// What went wrong, each with its causes.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// See [`Platform::rejected_write`].
    #[must_use]
    pub fn rejected_write(&self) -> Option<&str> {
        self.rejected_write.as_deref()
    }
}

/// How a task ended.
enum End {
    Done,
    /// Not yet, for this reason; the rest goes on.
    Wait(String),
    /// It failed, and the rest may go on or not.
    Failed {
        why: String,
        is_alone: bool,
    },
}

/// Applies the resource steps and the tasks.
///
/// # Errors
/// A resource step failed. The failure of a task is no error; it is recorded in [`Applied`].
pub async fn apply<P: Platform, D: DataPlane>(
    platform: &mut P,
    dataplane: &mut D,
    built: Built,
) -> Result<Applied, P::Error> {
    let Built {
        before,
        tasks,
        after,
        addresses,
        error,
    } = built;
    for step in before {
        platform.apply_resource(step).await?;
    }
    let mut applied = run_all(platform, dataplane, &addresses, tasks).await;
    applied.failures.extend(error.map(|error| chain(&error)));
    if let Some(step) = after {
        platform.apply_resource(step).await?;
    }
    applied.rejected_write = platform.rejected_write().map(str::to_owned);
    Ok(applied)
}

/// Does the tasks in order. A node that can't be prepared or does not start keeps no other from starting; any other failure ends the round,
/// since what follows relies on it. What the metadata leader refuses for now, with a reason, is no failure: it is waited for.
async fn run_all<P: Platform, D: DataPlane>(
    platform: &mut P,
    dataplane: &mut D,
    addresses: &[String],
    tasks: Vec<Task>,
) -> Applied {
    let mut applied = Applied::default();
    let mut unprepared: Vec<NodeId> = Vec::new();
    for task in tasks {
        if let Task::Platform(Action::Start { id, .. }) = &task
            && unprepared.contains(id)
        {
            continue;
        }
        match run(platform, dataplane, addresses, &task).await {
            End::Done => {}
            End::Wait(why) => applied.waiting.push(why),
            End::Failed { why, is_alone } => {
                tracing::debug!(?task, why, "a step failed; it is tried again");
                applied.failures.push(why);
                if !is_alone {
                    return applied;
                }
                if let Task::Platform(Action::Prepare { members, .. }) = &task {
                    unprepared.extend(members.iter().map(|member| member.id));
                }
            }
        }
    }
    applied
}

async fn run<P: Platform, D: DataPlane>(
    platform: &mut P,
    dataplane: &mut D,
    addresses: &[String],
    task: &Task,
) -> End {
    match task {
        Task::Platform(action) => {
            let is_alone = matches!(
                action,
                Action::Prepare { .. }
                    | Action::Start { .. }
                    | Action::Stop(_)
                    | Action::Forget { .. }
                    | Action::Certify(_)
            );
            end(platform.apply(action).await, is_alone)
        }
        Task::Bootstrap { address, request } => {
            end(dataplane.bootstrap(address, request.clone()).await, false)
        }
        Task::Call(call) => match dataplane.call(addresses, call.clone()).await {
            // A plan that came too late is made anew in the next round.
            Err(error) if error.is_refusal() && matches!(call, Call::ChangeRing(_)) => End::Done,
            Err(error) if error.is_refusal() => End::Wait(error.reason()),
            result => end(result, false),
        },
        Task::Restart {
            id,
            request,
            revision,
            drain_seconds,
            way_out,
        } => {
            let action = Action::Restart {
                id: *id,
                revision: revision.clone(),
                drain_seconds: *drain_seconds,
            };
            if active(Mutant::ForgetsPermit) {
                return end(platform.apply(&action).await, true);
            }
            match dataplane.ask_permit(addresses, request.clone()).await {
                Ok(reply) if reply.given => end(platform.apply(&action).await, true),
                Ok(reply) => {
                    let why = [Some(reply.why_not.as_str()), *way_out];
                    let why: Vec<&str> = why.into_iter().flatten().collect();
                    End::Wait(format!(
                        "node {id} can't be restarted yet: {}",
                        why.join("; ")
                    ))
                }
                Err(error) => end::<(), _>(Err(error), true),
            }
        }
    }
}

fn end<T, E: std::error::Error>(result: Result<T, E>, is_alone: bool) -> End {
    match result {
        Ok(_) => End::Done,
        Err(error) => End::Failed {
            why: chain(&error),
            is_alone,
        },
    }
}
