//! The operator's progress output: one line per event and, in a terminal, a spinner that shows what
//! the operator is waiting for.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};
use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use kv_crd::condition::{self, ConditionType};
use kv_crd::{KvClusterStatus, NodeState, PeerState};
use kv_local::dir::Dir;
use kv_local::{Event, log};
use kv_operator_core::model::event::{self as action, Kind};
use kv_proto::admin::Move;

use super::program;
use super::shutdown::Progress;
use crate::commands::show;

/// The maximum number of progress bars.
const BARS_MAX: usize = 8;
/// How long partitions must be under-replicated before that is printed. They briefly count as
/// under-replicated at the end of a scale-in.
const UNDER_REPLICATED_AFTER: Duration = Duration::from_secs(10);

/// Prints progress to standard error, and saves it in the cluster's directory.
#[derive(Debug)]
pub struct Terminal {
    dir: Dir,
    spinner: Option<ProgressBar>,
    all: MultiProgress,
    bars: BTreeMap<u64, ProgressBar>,
    step: Option<(String, Option<String>)>,
    since: Instant,
    has_been_ready: bool,
    /// Since when partitions are under-replicated, and whether that was printed.
    under_replicated: Option<(Instant, bool)>,
    prints_hints: bool,
    /// The text before each line, which names the cluster if several share the terminal.
    prefix: String,
    /// The link to the web console. It contains a token, so it is never saved.
    console: Option<String>,
}

impl Terminal {
    /// Creates the output, and starts measuring the time until the cluster is ready.
    #[must_use]
    pub fn new(dir: Dir) -> Self {
        Self::with_spinner(dir, stderr().is_terminal())
    }

    /// Creates the output for one of several clusters. It has no spinner and prints no hints.
    #[must_use]
    pub fn shared(dir: Dir, cluster: &str) -> Self {
        Self {
            prints_hints: false,
            prefix: format!("[{cluster}] "),
            ..Self::with_spinner(dir, false)
        }
    }

    fn with_spinner(dir: Dir, has_spinner: bool) -> Self {
        let all = MultiProgress::new();
        let spinner = has_spinner.then(|| {
            let bar = all.add(ProgressBar::new_spinner());
            if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
                bar.set_style(style);
            }
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        });
        Self {
            dir,
            spinner,
            all,
            bars: BTreeMap::new(),
            step: None,
            since: Instant::now(),
            has_been_ready: false,
            under_replicated: None,
            prints_hints: true,
            prefix: String::new(),
            console: None,
        }
    }

    /// Prints a line above the spinner and progress bars.
    pub fn print_line(&self, line: &str) {
        // A full or read-only disk must not stop the operator.
        let _ = log::append(&self.dir, line);
        self.print_unsaved(line);
    }

    /// Sets the link to the web console, and prints it. It is printed again with the hints.
    pub fn set_console(&mut self, link: String) {
        self.console = Some(link);
        self.print_console();
    }

    fn print_console(&self) {
        if let Some(link) = &self.console {
            self.print_unsaved(&format!("Console: {link}"));
        }
    }

    fn print_unsaved(&self, line: &str) {
        match &self.spinner {
            Some(_) => self.all.suspend(|| print(line)),
            None => print(&format!("{}{line}", self.prefix)),
        }
    }

    /// Sets the spinner's message, or hides the spinner.
    fn wait_for(&self, what: Option<&str>) {
        if let Some(spinner) = &self.spinner {
            spinner.set_message(what.unwrap_or("").to_owned());
            if what.is_none() {
                spinner.disable_steady_tick();
                spinner.set_draw_target(indicatif::ProgressDrawTarget::hidden());
            } else {
                spinner.set_draw_target(indicatif::ProgressDrawTarget::stderr());
                spinner.enable_steady_tick(Duration::from_millis(120));
            }
        }
    }

    /// Prints an action of the operator, with its reason and the name of its event.
    pub fn action(&self, action: &action::Event) {
        // The platform reports each start with its process ID, and the exit that preceded it.
        if action.attempted != Kind::NodeStarted {
            self.print_line(&format!("{action} (event={})", action.kind().name()));
        }
    }

    /// Prints a platform event.
    pub fn event(&mut self, event: &Event) {
        match event {
            Event::CertificatesCreated => self.print_line("created certificates"),
            Event::Started { name, pid } => self.print_line(&format!("{name} started (pid {pid})")),
            Event::Adopted { name, pid } => self.print_line(&format!(
                "{name} is already running (pid {pid}); adopted it"
            )),
            Event::Terminated { name, cause, delay } => {
                self.print_line(&format!(
                    "{name} terminated: {cause}; restarting in {}",
                    format_duration(*delay)
                ));
            }
            Event::Archived { name, to } => {
                self.print_line(&format!(
                    "{name} was decommissioned; its files were moved to {}",
                    to.display()
                ));
            }
            Event::Deleted { name } => self.print_line(&format!(
                "{name} was decommissioned; its files were deleted"
            )),
            Event::Stopped { name } => self.print_line(&format!("{name} stopped")),
            Event::CannotStart { name, error, delay } => {
                self.print_line(&format!(
                    "cannot start {name}: {error}; retrying in {}",
                    format_duration(*delay)
                ));
            }
        }
    }

    /// Prints the changes between two statuses. `dir` is the cluster's directory.
    pub fn status(&mut self, before: &KvClusterStatus, after: &KvClusterStatus, dir: &Path) {
        for node in &after.nodes {
            let was = before
                .nodes
                .iter()
                .find(|before| before.id == node.id)
                .map(|before| before.state);
            if was == Some(node.state) {
                continue;
            }
            match node.state {
                NodeState::Up if was == Some(NodeState::Unhealthy) => {
                    self.print_line(&format!("{} has recovered", node.name))
                }
                NodeState::Up => self.print_line(&format!("{} joined", node.name)),
                NodeState::Draining => self.print_line(&format!("{} is draining", node.name)),
                NodeState::Removed => {
                    self.print_line(&format!("{} was removed from the cluster", node.name))
                }
                NodeState::Unresponsive => {
                    self.print_line(&format!("{} is running but not responding", node.name))
                }
                NodeState::Joining
                | NodeState::Starting
                | NodeState::Unhealthy
                | NodeState::Stopping
                | NodeState::Down
                | NodeState::Unknown => {}
            }
        }
        for peer in after
            .regions
            .iter()
            .filter(|peer| peer.state == PeerState::Up)
        {
            let mut before = before.regions.iter();
            if !before.any(|was| was.name == peer.name && was.state == peer.state) {
                self.print_line(&format!("connected to region {}", peer.name));
            }
        }
        for type_ in [ConditionType::DataLost, ConditionType::Degraded] {
            let now = condition::find(&after.conditions, type_);
            let is_new = |text: &str| {
                condition::find(&before.conditions, type_).is_none_or(|b| b.reason != text)
            };
            if let Some(now) = now.filter(|now| now.status == "True" && is_new(&now.reason)) {
                // Exits and failed starts were already printed as events. Under-replication and
                // unusable keys are printed below.
                if !matches!(
                    now.reason.as_str(),
                    "NodesDown"
                        | "CannotStart"
                        | "NodesUnresponsive"
                        | "StepFailed"
                        | "AccessMisconfigured"
                        | "UnderReplicated"
                ) {
                    self.print_line(&format!("{}: {}", now.reason, now.message));
                }
            }
        }
        if let Some(new) = access_problem(after).filter(|&it| access_problem(before) != Some(it)) {
            self.print_line(&format!("AccessMisconfigured: {new}"));
        }
        self.report_under_replication(after, Instant::now());
        let is_ready = condition::holds(&after.conditions, ConditionType::Ready);
        if is_ready && !std::mem::replace(&mut self.has_been_ready, true) {
            self.print_line(&format!(
                "leaders elected, ready in {}",
                format_duration(self.since.elapsed())
            ));
            if self.prints_hints {
                self.print_line(&hints(after, dir, &program()));
                self.print_console();
            }
        }
        let ready = condition::find(&after.conditions, ConditionType::Ready);
        self.wait_for(
            ready
                .filter(|_| !is_ready)
                .map(|ready| ready.message.as_str()),
        );
    }

    /// Prints that partitions are under-replicated, once that has lasted for a while.
    fn report_under_replication(&mut self, status: &KvClusterStatus, now: Instant) {
        let degraded = condition::find(&status.conditions, ConditionType::Degraded);
        let Some(degraded) = degraded.filter(|degraded| degraded.reason == "UnderReplicated")
        else {
            self.under_replicated = None;
            return;
        };
        let (since, is_printed) = *self.under_replicated.get_or_insert((now, false));
        if !is_printed && now.duration_since(since) >= UNDER_REPLICATED_AFTER {
            self.print_line(&format!("{}: {}", degraded.reason, degraded.message));
            self.under_replicated = Some((since, true));
        }
    }

    /// Prints the plan when its step changes, and shows progress bars for the first few moves.
    pub fn moves(&mut self, moves: &[Move], status: &KvClusterStatus) {
        let plan = status.plan.as_ref();
        let line = plan.map(show::plan_line);
        let step = plan.map(|plan| (plan.step.clone(), plan.waiting_for.clone()));
        // The plan may end before the last node serves, or vanish while no node responds.
        if step != self.step && (step.is_some() || is_settled(status)) {
            if let Some(line) = &line {
                self.print_line(line);
            } else if self.step.is_some() {
                self.print_line("done: the cluster matches the spec");
            }
            self.step = step;
        }
        if self.spinner.is_none() {
            return;
        }
        let shown: Vec<&Move> = moves.iter().take(BARS_MAX).collect();
        self.bars.retain(|group, bar| {
            let is_shown = shown.iter().any(|it| it.group == *group);
            if !is_shown {
                bar.finish_and_clear();
            }
            is_shown
        });
        for it in shown {
            let bar = self
                .bars
                .entry(it.group)
                .or_insert_with(|| self.all.add(new_bar()));
            bar.set_length(it.bytes.max(it.bytes_done));
            bar.set_position(it.bytes_done);
            let from = if it.from == 0 {
                "new".to_owned()
            } else {
                it.from.to_string()
            };
            bar.set_message(format!(
                "{} {} {from} -> {} {:?}",
                it.table,
                it.group,
                it.to,
                it.step()
            ));
        }
    }

    /// Prints a step of the shutdown.
    pub fn shutdown(&self, progress: &Progress) {
        self.wait_for(None);
        self.print_line(&progress.to_string());
    }

    /// Removes the spinner and progress bars.
    pub fn close(&self) {
        for bar in self.bars.values() {
            bar.finish_and_clear();
        }
        if let Some(spinner) = &self.spinner {
            spinner.finish_and_clear();
        }
    }
}

fn access_problem(status: &KvClusterStatus) -> Option<&str> {
    let ready = condition::find(&status.conditions, ConditionType::AccessReady)?;
    (ready.reason == "AccessMisconfigured").then_some(ready.message.as_str())
}

/// Whether the cluster is ready and no node is still starting, joining or stopping.
fn is_settled(status: &KvClusterStatus) -> bool {
    let mut states = status.nodes.iter().map(|node| node.state);
    condition::holds(&status.conditions, ConditionType::Ready)
        && states.all(|state| matches!(state, NodeState::Up | NodeState::Draining))
}

fn new_bar() -> ProgressBar {
    let bar = ProgressBar::new(0);
    if let Ok(style) =
        ProgressStyle::with_template("{bar:30} {binary_bytes:>10}/{binary_total_bytes:10} {msg}")
    {
        bar.set_style(style);
    }
    bar
}

/// Ignores write errors, so that a closed terminal cannot abort the shutdown of the nodes.
pub fn print(line: &str) {
    let _ = writeln!(stderr(), "{line}");
}

fn format_duration(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else if time.subsec_millis() == 0 {
        format!("{} s", time.as_secs())
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}

/// Returns the endpoints and example commands. The AWS CLI and curl examples are independent.
fn hints(status: &KvClusterStatus, dir: &Path, program: &str) -> String {
    let urls: Vec<&str> = status
        .endpoints
        .iter()
        .filter(|end| end.name == "dynamodb")
        .map(|end| end.url.as_str())
        .collect();
    let url = urls.first().copied().unwrap_or("http://127.0.0.1:8000");
    let list = urls.join("  ");
    let dir = dir.display();
    if condition::find(&status.conditions, ConditionType::AccessReady).is_some() {
        return format!(
            r"
DynamoDB API: {list}

The cluster requires keys or TLS. Its generated keys and its CA are in {dir}/credentials:
  source {dir}/credentials/NAME.env
  aws dynamodb list-tables

Status: {program} local status --dir {dir}
Ctrl-C stops all nodes; their data remains in {dir}
"
        );
    }
    format!(
        r#"
DynamoDB API: {list}

With the AWS CLI:
  export AWS_ACCESS_KEY_ID=x AWS_SECRET_ACCESS_KEY=x AWS_DEFAULT_REGION=us-east-1
  aws dynamodb create-table --endpoint-url {url} --table-name rides --billing-mode PAY_PER_REQUEST \
    --attribute-definitions AttributeName=id,AttributeType=S --key-schema AttributeName=id,KeyType=HASH
  aws dynamodb put-item --endpoint-url {url} --table-name rides --item '{{"id": {{"S": "1"}}, "city": {{"S": "Paris"}}}}'
  aws dynamodb get-item --endpoint-url {url} --table-name rides --key '{{"id": {{"S": "1"}}}}' --consistent-read
With curl:
  curl -s {url} --user x:x --aws-sigv4 aws:amz:us-east-1:dynamodb -H 'Content-Type: application/x-amz-json-1.0' \
    -H 'X-Amz-Target: DynamoDB_20120810.CreateTable' -d '{{"TableName": "rides", "BillingMode": "PAY_PER_REQUEST",
      "AttributeDefinitions": [{{"AttributeName": "id", "AttributeType": "S"}}], "KeySchema": [{{"AttributeName": "id", "KeyType": "HASH"}}]}}'; sleep 1
  curl -s {url} --user x:x --aws-sigv4 aws:amz:us-east-1:dynamodb -H 'Content-Type: application/x-amz-json-1.0' \
    -H 'X-Amz-Target: DynamoDB_20120810.PutItem' -d '{{"TableName": "rides", "Item": {{"id": {{"S": "2"}}, "city": {{"S": "Oslo"}}}}}}'
  curl -s {url} --user x:x --aws-sigv4 aws:amz:us-east-1:dynamodb -H 'Content-Type: application/x-amz-json-1.0' \
    -H 'X-Amz-Target: DynamoDB_20120810.GetItem' -d '{{"TableName": "rides", "Key": {{"id": {{"S": "2"}}}}, "ConsistentRead": true}}'

Status: {program} local status --dir {dir}
Ctrl-C stops all nodes; their data remains in {dir}
"#
    )
}

#[cfg(test)]
mod tests {
    use kv_crd::condition::{ConditionUpdate, Reason};

    use super::*;

    fn status_with(type_: ConditionType, reason: Reason) -> KvClusterStatus {
        let update = ConditionUpdate::yes(type_, reason, "message");
        KvClusterStatus {
            conditions: vec![update.into_condition(&[], 1, jiff::Timestamp::UNIX_EPOCH)],
            ..KvClusterStatus::default()
        }
    }

    /// Counts the occurrences of `text` in the saved output.
    fn printed(terminal: &Terminal, text: &str) -> usize {
        let saved = std::fs::read_to_string(terminal.dir.log()).unwrap_or_default();
        saved.matches(text).count()
    }

    #[test]
    fn reports_only_the_first_time_that_the_cluster_is_ready() {
        let root = tempfile::tempdir().expect("directory");
        let mut terminal = Terminal::new(Dir::open(root.path()).expect("opened"));
        let ready = status_with(ConditionType::Ready, Reason::Serving);
        let unready = KvClusterStatus::default();
        for _ in 0..2 {
            terminal.status(&unready, &ready, root.path());
            terminal.status(&ready, &unready, root.path());
        }
        assert_eq!(printed(&terminal, "ready in"), 1);
    }

    #[test]
    fn reports_only_lasting_under_replication() {
        let root = tempfile::tempdir().expect("directory");
        let mut terminal = Terminal::new(Dir::open(root.path()).expect("opened"));
        let status = status_with(ConditionType::Degraded, Reason::UnderReplicated);
        let start = Instant::now();
        for (seconds, expected) in [(0, 0), (9, 0), (10, 1), (30, 1)] {
            terminal.report_under_replication(&status, start + Duration::from_secs(seconds));
            assert_eq!(printed(&terminal, "UnderReplicated"), expected);
        }
    }

    #[test]
    fn hints_use_this_program_and_create_the_table_first() {
        let text = hints(&KvClusterStatus::default(), Path::new("dir"), "build/op");
        assert!(text.contains("build/op local status --dir dir\n"), "{text}");
        let (_, curl) = text.split_once("With curl:\n").expect("a curl section");
        let at = |operation: &str| curl.find(operation).expect("an example");
        assert!(at(".CreateTable'") < at(".PutItem'"), "{text}");
    }
}
