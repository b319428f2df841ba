//! The fifth stage, and the only one that writes.

use kv_ring::NodeId;

use super::build::{Built, Task};
use crate::admin_client::{Call, DataPlane};
use crate::error_chain::chain;
use crate::model::Action;
use crate::mutants::{Mutant, active};
use crate::platform::Platform;

/// The result of the apply stage, with messages for the conditions.
#[derive(Debug, Default)]
pub struct Applied {
    failures: Vec<String>,
    waiting: Vec<String>,
    rejected_write: Option<String>,
    dry_run: Option<DryRun>,
}

/// The circumstances of a dry run, which affect how stopped nodes are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DryRun {
    /// An operator is running and will start stopped nodes.
    WithOperator,
    /// No operator is running.
    WithoutOperator,
}

impl Applied {
    /// Returns the result for a dry run, in which nothing is applied.
    #[must_use]
    pub const fn nothing(dry_run: DryRun) -> Self {
        Self {
            failures: Vec::new(),
            waiting: Vec::new(),
            rejected_write: None,
            dry_run: Some(dry_run),
        }
    }

    /// Returns `Some` if this is the result of a dry run.
    #[must_use]
    pub const fn dry_run(&self) -> Option<DryRun> {
        self.dry_run
    }

    /// Returns the reasons for which the data plane postponed steps.
    #[must_use]
    pub fn waiting(&self) -> &[String] {
        &self.waiting
    }

    /// Returns the error message of each failed task, including its causes.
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

/// The result of one task.
enum TaskResult {
    Done,
    /// The task was postponed for this reason. The remaining tasks run.
    Wait(String),
    /// The task failed. The remaining tasks run only if they do not depend on it.
    Failed {
        why: String,
        is_independent: bool,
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

/// Runs the tasks in order. A failure that concerns one node does not keep other nodes from
/// starting. Any other failure skips the remaining tasks, which depend on it. If the metadata
/// leader rejects a call with a reason, the task is waiting and has not failed.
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
            TaskResult::Done => {}
            TaskResult::Wait(why) => applied.waiting.push(why),
            TaskResult::Failed {
                why,
                is_independent,
            } => {
                tracing::debug!(?task, why, "step failed and will be retried");
                applied.failures.push(why);
                if !is_independent {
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
) -> TaskResult {
    match task {
        Task::Platform(action) => {
            let is_independent = matches!(
                action,
                Action::Prepare { .. }
                    | Action::Start { .. }
                    | Action::Stop(_)
                    | Action::Forget { .. }
                    | Action::Certify(_)
            );
            task_result(platform.apply(action).await, is_independent)
        }
        Task::Bootstrap { address, request } => {
            task_result(dataplane.bootstrap(address, request.clone()).await, false)
        }
        Task::Call(call) => match dataplane.call(addresses, call.clone()).await {
            // The ring has changed since it was observed. The next reconcile plans again.
            Err(error) if error.is_rejection() && matches!(call, Call::ChangeRing(_)) => {
                TaskResult::Done
            }
            Err(error) if error.is_rejection() => TaskResult::Wait(error.reason()),
            result => task_result(result, false),
        },
        Task::Restart {
            id,
            request,
            revision,
            drain_seconds,
            advice,
        } => {
            let action = Action::Restart {
                id: *id,
                revision: revision.clone(),
                drain_seconds: *drain_seconds,
            };
            if active(Mutant::SkipsRestartLock) {
                return task_result(platform.apply(&action).await, true);
            }
            match dataplane
                .acquire_restart_lock(addresses, request.clone())
                .await
            {
                Ok(reply) if reply.granted => task_result(platform.apply(&action).await, true),
                Ok(reply) => {
                    let why = [Some(reply.denial_reason.as_str()), *advice];
                    let why: Vec<&str> = why.into_iter().flatten().collect();
                    TaskResult::Wait(format!("cannot restart node {id} yet: {}", why.join("; ")))
                }
                Err(error) => task_result::<(), _>(Err(error), true),
            }
        }
    }
}

fn task_result<T, E: std::error::Error>(result: Result<T, E>, is_independent: bool) -> TaskResult {
    match result {
        Ok(_) => TaskResult::Done,
        Err(error) => TaskResult::Failed {
            why: chain(&error),
            is_independent,
        },
    }
}
