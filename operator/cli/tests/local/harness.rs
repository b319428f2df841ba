//! A cluster in a temporary directory, with the operator as a child process. Dropping the cluster
//! kills every process that it started.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output};
use std::time::{Duration, Instant};

use kv_crd::condition::{self, ConditionType};
use kv_crd::{KvCluster, KvClusterStatus};
use kv_local::dir::{Dir, entries};
use kv_local::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub const OPERATOR: &str = env!("CARGO_BIN_EXE_kv-operator");
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Cluster {
    root: TempDir,
    operator: Option<Child>,
    lines: usize,
}

/// Returns the path of the fake node. `cargo test -p kv-operator` builds it along with the tests.
pub fn fake_node() -> PathBuf {
    let test = std::env::current_exe().expect("own path");
    let profile = test.ancestors().nth(2).expect("target directory");
    let fake = profile.join("examples/fake-node");
    assert!(
        fake.exists(),
        "{} is missing: run `cargo build -p kv-operator --examples`",
        fake.display()
    );
    fake
}

/// Waits for a condition, with a deadline.
pub fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        std::thread::park_timeout(Duration::from_millis(25));
    }
}

impl Cluster {
    pub fn new(nodes: usize) -> Self {
        let cluster = Self {
            root: tempfile::tempdir().expect("directory"),
            operator: None,
            lines: 0,
        };
        cluster.write_spec(&format!("spec:\n  nodes: {nodes}\n"));
        cluster
    }

    pub fn file(&self) -> PathBuf {
        self.root.path().join("cluster.yaml")
    }

    pub fn dir(&self) -> PathBuf {
        self.root.path().join("dir")
    }

    pub fn node_file(&self, id: u64, file: &str) -> PathBuf {
        self.dir()
            .join("nodes")
            .join(format!("rides-{id}"))
            .join(file)
    }

    pub fn write_spec(&self, spec: &str) {
        let head = "apiVersion: ringkv.dev/v1alpha1\nkind: KvCluster\nmetadata:\n  name: rides\n";
        fs::write(self.file(), format!("{head}{spec}")).expect("written");
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(OPERATOR);
        command
            .args(["local", "--any-ports", "--file"])
            .arg(self.file())
            .arg("--dir")
            .arg(self.dir());
        command.arg("--node-binary").arg(fake_node());
        command
    }

    /// Builds a subcommand, such as `stop`, for this cluster.
    pub fn subcommand(&self, name: &str) -> Command {
        let mut command = Command::new(OPERATOR);
        command.args(["local", name, "--dir"]).arg(self.dir());
        command
    }

    /// Starts the operator. [`Cluster::output`] returns what it prints.
    pub fn start(&mut self) {
        let command = self.command();
        self.start_with(command);
    }

    /// Starts the operator with a custom command.
    pub fn start_with(&mut self, mut command: Command) {
        assert!(self.operator.is_none(), "one operator at a time");
        self.lines = self.all_lines().len();
        let path = self.root.path().join("stderr");
        let log = File::options()
            .append(true)
            .create(true)
            .open(path)
            .expect("opened");
        let child = command.stderr(log).spawn().expect("started");
        self.operator = Some(child);
    }

    pub fn operator_pid(&self) -> u32 {
        self.operator.as_ref().expect("an operator").id()
    }

    fn all_lines(&self) -> Vec<String> {
        let text = fs::read_to_string(self.root.path().join("stderr")).unwrap_or_default();
        text.lines().map(String::from).collect()
    }

    /// Returns the lines that the current or most recent operator printed.
    pub fn output(&self) -> Vec<String> {
        self.all_lines().split_off(self.lines)
    }

    pub fn wait_for_line(&self, part: &str) -> String {
        eventually(
            &format!("a line with {part:?} in {:?}", self.output()),
            || self.output().into_iter().find(|line| line.contains(part)),
        )
    }

    pub fn object(&self) -> Option<KvCluster> {
        serde_json::from_str(&fs::read_to_string(self.dir().join("status.json")).ok()?).ok()
    }

    pub fn status(&self) -> Option<KvClusterStatus> {
        self.object()?.status
    }

    /// Returns the status from `kv-operator local status`, which observes the cluster directly.
    pub fn dry_run_status(&self) -> KvClusterStatus {
        let output = operator(&["status", "-o", "json"], &self.dir());
        // Shown only if the test fails.
        println!("{}", stderr(&output));
        let object: KvCluster = serde_json::from_slice(&output.stdout).expect("JSON");
        object.status.expect("a status")
    }

    /// Waits for a condition with this status and reason, and returns its message.
    pub fn wait_for_condition(&self, type_: ConditionType, status: &str, reason: &str) -> String {
        eventually(&format!("{type_} {status} {reason}"), || {
            let status_now = self.status()?;
            let condition = condition::find(&status_now.conditions, type_)?;
            (condition.status == status && condition.reason == reason)
                .then(|| condition.message.clone())
        })
    }

    pub fn wait_until_ready(&self) {
        self.wait_for_condition(ConditionType::Ready, "True", "Serving");
    }

    /// Returns the process in a node's PID file, whether or not it is alive.
    pub fn process(&self, id: u64) -> Option<Process> {
        Process::read(&self.node_file(id, "pid")).ok().flatten()
    }

    pub fn pid(&self, id: u64) -> u32 {
        self.process(id).expect("a pid file").pid
    }

    pub fn is_alive(&self, id: u64) -> bool {
        self.process(id)
            .is_some_and(|process| process.is_node(&self.node_file(id, "node.json")))
    }

    pub fn signal_operator(&self, signal: Signal) {
        send(self.operator_pid(), signal);
    }

    /// Waits for the operator to exit.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut operator = self.operator.take().expect("an operator");
        eventually("the operator exits", || {
            operator.try_wait().expect("waited")
        })
    }

    pub fn kill_operator(&mut self) {
        self.signal_operator(Signal::KILL);
        self.wait_for_exit();
    }

    pub fn stop(&mut self) {
        self.signal_operator(Signal::TERM);
        assert_eq!(self.wait_for_exit().code(), Some(0), "{:?}", self.output());
    }

    pub fn lines_of(&self, file: &str) -> Vec<String> {
        fs::read_to_string(self.dir().join(file))
            .unwrap_or_default()
            .lines()
            .map(String::from)
            .collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(mut operator) = self.operator.take() {
            // It may have ended already.
            let _ = operator.kill();
            let _ = operator.wait();
        }
        // With several clusters, each has a subdirectory.
        let dirs = entries(&self.dir()).unwrap_or_default().into_iter();
        let dirs = dirs.chain([self.dir()]);
        let nodes = dirs.filter_map(|dir| Dir::open(&dir).ok()?.node_dirs().ok());
        for node in nodes.flatten() {
            if let Some(process) = Process::of_node(&node) {
                let _ = process.signal(Signal::KILL);
            }
        }
    }
}

pub fn send(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .expect("a pid");
    kill_process(pid, signal).expect("signalled");
}

/// Runs a `kv-operator local` subcommand to completion.
pub fn operator(arguments: &[&str], dir: &std::path::Path) -> Output {
    let [first, rest @ ..] = arguments else {
        panic!("no command")
    };
    Command::new(OPERATOR)
        .args(["local", first, "--dir"])
        .arg(dir)
        .env("RUST_LOG", "kv_operator=debug")
        .args(rest)
        .output()
        .expect("ran")
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
