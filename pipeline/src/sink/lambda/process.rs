//! Runs a handler as a child process, for workers without Kubernetes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use kv_probes::causes::describe;
use rustix::process::{
    DumpableBehavior, Pid, Signal, kill_process_group, set_dumpable_behavior,
    set_parent_process_death_signal,
};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::pool::Pool;
use crate::secret::Secret;

/// The hidden subcommand that calls [`launch`].
pub const SUBCOMMAND: &str = "launch-handler";
/// The exit status of that subcommand if it cannot run the program.
const NOT_LAUNCHED: i32 = 66;
const POLL: Duration = Duration::from_millis(50);
const SECRET_POLL: Duration = Duration::from_secs(1);
/// The pause before a handler that has exited without an invocation is started again.
const START_PAUSE: Duration = Duration::from_secs(2);
/// The only variables of the worker that a handler gets.
const INHERITED: [&str; 3] = ["PATH", "LANG", "TZ"];
/// Without these variables, an SDK would find the worker's profile in the home directory.
const NO_PROFILE: [&str; 2] = ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"];

/// Replaces this process with a handler that is killed when the worker exits, even if the worker
/// is killed itself. Returns only on a failure.
pub fn launch(program: &str, arguments: &[String]) -> io::Error {
    match set_parent_process_death_signal(Some(Signal::KILL)) {
        Ok(()) => std::process::Command::new(program).args(arguments).exec(),
        Err(error) => error.into(),
    }
}

/// How to start one handler.
pub struct Program {
    pub words: Vec<String>,
    pub secret: Secret,
    pub environment: BTreeMap<String, String>,
}

/// Kills the processes of a handler when it is dropped.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        // They may have exited already.
        let _ = self.0.map(|pid| kill_process_group(pid, Signal::KILL));
    }
}

impl Program {
    fn spawn(&self, entries: &BTreeMap<OsString, String>) -> io::Result<Child> {
        // A process of the same user could otherwise read the worker's environment in /proc.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        let inherited = INHERITED.map(|name| Some((name, std::env::var_os(name)?)));
        Command::new("/proc/self/exe")
            .args([SUBCOMMAND, "--"])
            .args(&self.words)
            .env_clear()
            .envs(inherited.into_iter().flatten())
            .envs(NO_PROFILE.map(|name| (name, "/dev/null")))
            .envs(entries)
            .envs(&self.environment)
            .stdin(Stdio::null())
            .stdout(io::stderr())
            .process_group(0)
            .spawn()
    }

    /// Runs the handler until it exits, times out or has an outdated Secret. Returns the cause.
    async fn run(&self, pool: &Pool, index: usize) -> io::Result<String> {
        let entries = self.secret.entries().map_err(io::Error::other)?;
        let mut child = self.spawn(&entries)?;
        let group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let (mut read_at, mut is_outdated) = (Instant::now(), false);
        let cause = loop {
            if let Ok(status) = timeout(POLL, child.wait()).await {
                return Ok(self.describe_exit(status?));
            }
            if read_at.elapsed() >= SECRET_POLL {
                read_at = Instant::now();
                is_outdated = self.secret.entries().is_ok_and(|now| now != entries);
            }
            if pool.take_restart(index) {
                break "the handler timed out";
            } else if is_outdated && pool.retire(index) {
                break "the handler's Secret has changed";
            }
        };
        drop(group);
        child.kill().await?;
        Ok(cause.into())
    }

    fn describe_exit(&self, status: ExitStatus) -> String {
        match self.words.first() {
            Some(program) if status.code() == Some(NOT_LAUNCHED) => format!(
                "the handler exited ({status}); check that the program {program} exists and is \
                executable"
            ),
            _ => format!("the handler exited ({status})"),
        }
    }

    /// Keeps the handler running.
    pub async fn supervise(self, pool: Arc<Pool>, index: usize) {
        loop {
            let cause = self.run(&pool, index).await;
            let cause =
                cause.unwrap_or_else(|it| format!("cannot run the handler: {}", describe(&it)));
            tracing::warn!(handler = index, cause, "restarting a handler");
            if !pool.exit(index, cause) {
                tokio::time::sleep(START_PAUSE).await;
            }
        }
    }
}
