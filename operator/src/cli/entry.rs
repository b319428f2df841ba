//! Parses the command line and runs the selected command.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::ask::{Ask, Asked, Dir, Output, Top};
use super::local::{self, run};
use super::{crds, kubectl};
use crate::controller;
use crate::error_chain::chain;
use crate::exit::Exit;
use crate::platform::local::launch;
use crate::platform::local::ports::Preference;

/// Runs ringkv clusters.
#[derive(Debug, Parser)]
#[command(name = "kv-operator", version, about, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster on this machine, its nodes as processes; no Kubernetes needed.
    Local(Local),
    /// Look after the KvClusters of a Kubernetes, from within it or by the kubeconfig at hand.
    Run(Run),
    /// What `kubectl ringkv` does, where this program is in PATH as kubectl-ringkv.
    Kubectl(kubectl::args::Kubectl),
    /// Print the custom resource definitions.
    Crds {
        /// Write them into files of this directory instead.
        #[arg(long, value_name = "DIR")]
        write: Option<PathBuf>,
    },
    #[command(name = launch::SUBCOMMAND, hide = true)]
    NodeLauncher {
        #[arg(long)]
        config: PathBuf,
        #[arg(long)]
        node_binary: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Run {
    /// Look after this namespace only; may be given several times [default: all].
    #[arg(
        long = "namespace",
        value_name = "NAME",
        env = "WATCH_NAMESPACES",
        value_delimiter = ','
    )]
    namespaces: Vec<String>,
    /// The image of nodes where a KvCluster names none.
    #[arg(long, value_name = "IMAGE", env = "NODE_IMAGE", default_value_t = format!("ringkv/kv-node:{}", env!("CARGO_PKG_VERSION")))]
    node_image: String,
    /// A Secret in a KvCluster's namespace that its nodes' image is pulled with, where it names none; may be given several times.
    #[arg(
        long = "node-pull-secret",
        value_name = "NAME",
        env = "NODE_PULL_SECRETS",
        value_delimiter = ','
    )]
    node_pull_secrets: Vec<String>,
    /// Where metrics and health are served.
    #[arg(long, default_value = "0.0.0.0:9090")]
    listen: SocketAddr,
    /// The namespace of the lease by which one of several operators does the work.
    #[arg(
        long,
        value_name = "NAME",
        env = "POD_NAMESPACE",
        default_value = "default"
    )]
    lease_namespace: String,
    /// The name of the lease; operators that look after other clusters need another.
    #[arg(
        long,
        value_name = "NAME",
        env = "LEASE_NAME",
        default_value = "ringkv-operator"
    )]
    lease_name: String,
    /// The name of this process among them [default: a random one].
    #[arg(long, value_name = "NAME", env = "POD_NAME")]
    identity: Option<String>,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Local {
    #[command(subcommand)]
    command: Option<LocalCommand>,
    /// The KvCluster; saving it while this runs applies it.
    #[arg(short, long, value_name = "YAML", required = true)]
    file: Option<PathBuf>,
    /// Where the cluster lives [default: .ringkv/<name> beside the file].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The program that runs a node [default: kv-node beside this program, or in PATH].
    #[arg(long, value_name = "PATH")]
    node_binary: Option<PathBuf>,
    /// Listen on any free ports instead of 8000, 8010, ...
    #[arg(long)]
    any_ports: bool,
}

#[derive(Debug, Subcommand)]
enum LocalCommand {
    /// Print the KvCluster with its status.
    Status {
        #[command(flatten)]
        place: Dir,
        #[command(flatten)]
        shown: Output,
    },
    /// Print what a changed KvCluster would do; changes nothing.
    Plan {
        #[command(flatten)]
        place: Dir,
        /// The KvCluster as it would be; - is the standard input.
        #[arg(short, long, value_name = "YAML")]
        file: PathBuf,
        #[command(flatten)]
        shown: Output,
    },
    /// Print the busiest partitions, keys or nodes; live in a terminal.
    Top {
        #[command(flatten)]
        place: Dir,
        #[command(flatten)]
        top: Top,
    },
    #[command(flatten)]
    Ask(Ask<Dir>),
    /// Stop a cluster; its data stay.
    Stop {
        #[command(flatten)]
        place: Dir,
    },
    /// Delete a stopped cluster with all its data.
    Delete {
        #[command(flatten)]
        place: Dir,
        /// Don't ask.
        #[arg(long)]
        yes: bool,
    },
}

/// Runs the program.
#[must_use]
pub fn main() -> Exit {
    let command = match parse(std::env::args_os().collect()) {
        Ok(command) => command,
        Err(error) => {
            // Help and version are no errors. If they can't be printed there is nowhere to say so.
            let _ = error.print();
            return if error.use_stderr() {
                Exit::Usage
            } else {
                Exit::Ok
            };
        }
    };
    match command {
        Command::NodeLauncher {
            config,
            node_binary,
        } => match launch::become_node(&config, &node_binary) {
            Ok(never) => match never {},
            Err(error) => fail(&error, error.advice(), error.exit()),
        },
        Command::Crds { write } => match crds::crds(write.as_deref()) {
            Ok(()) => Exit::Ok,
            Err(error) => fail(&error, None, error.exit()),
        },
        Command::Local(local) => in_runtime(local),
        Command::Run(arguments) => run_controller(arguments),
        Command::Kubectl(arguments) => {
            log_for_people();
            kubectl::args::run(arguments)
        }
    }
}

/// The command of a command line, whose first word is the program's own name.
fn parse(arguments: Vec<OsString>) -> Result<Command, clap::Error> {
    if kubectl::args::is_plugin(arguments.first().map(OsString::as_os_str)) {
        let plugin = kubectl::args::Plugin::try_parse_from(arguments)?;
        return Ok(Command::Kubectl(plugin.kubectl));
    }
    Ok(Cli::try_parse_from(arguments)?.command)
}

fn run_controller(arguments: Run) -> Exit {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env();
    let filter = filter.unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // They would go there, too, and end the program if nobody reads it any more.
        .log_internal_errors(false)
        .json()
        .init();
    let Run {
        namespaces,
        node_image,
        node_pull_secrets,
        listen,
        lease_namespace,
        lease_name,
        identity,
    } = arguments;
    let options = controller::Options {
        namespaces: namespaces
            .into_iter()
            .filter(|name| !name.is_empty())
            .collect(),
        node_image,
        node_pull_secrets,
        listen,
        lease_namespace,
        lease_name,
        // A pod runs one process at a time: one that is started anew in it goes on with the lease of the one before.
        identity: identity.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    match runtime
        .map_err(controller::Error::Signals)
        .and_then(|runtime| runtime.block_on(controller::run(options)))
    {
        Ok(()) => Exit::Ok,
        Err(error) => fail(&error, None, error.exit()),
    }
}

fn log_for_people() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env();
    let filter = filter.unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("warn"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .init();
}

fn in_runtime(arguments: Local) -> Exit {
    log_for_people();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime
        .map_err(local::Error::Signals)
        .and_then(|runtime| runtime.block_on(local(arguments)))
    {
        Ok(()) => Exit::Ok,
        Err(error) => fail(&error, error.advice(), error.exit()),
    }
}

async fn local(arguments: Local) -> Result<(), local::Error> {
    let Local {
        command,
        file,
        dir,
        node_binary,
        any_ports,
    } = arguments;
    match command {
        Some(command) => subcommand(command).await,
        None => {
            let ports = if any_ports {
                Preference::Any
            } else {
                Preference::WellKnown
            };
            let file = file.unwrap_or_default();
            run::run(run::Arguments {
                file,
                dir,
                node_binary,
                ports,
            })
            .await
        }
    }
}

async fn subcommand(command: LocalCommand) -> Result<(), local::Error> {
    let text = match command {
        LocalCommand::Status {
            place: Dir { dir },
            shown: Output { output },
        } => local::status::status(&dir, output).await?,
        LocalCommand::Plan {
            place: Dir { dir },
            file,
            shown: Output { output },
        } => local::ask::plan(&dir, &file, output).await?,
        LocalCommand::Top {
            place: Dir { dir },
            top,
        } => {
            let Top { kind, limit, shown } = top;
            return local::ask::top(&dir, kind, limit, shown.output).await;
        }
        LocalCommand::Ask(ask) => {
            let (asked, Dir { dir }) = ask.take();
            line(match asked {
                Asked::Operation(wanted) => local::ask::operation(&dir, wanted).await?,
                Asked::Split(place) => local::ask::split(&dir, place).await?,
            })
        }
        LocalCommand::Stop { place: Dir { dir } } => {
            local::stop::stop(&dir, print_line).await?;
            print_line(format_args!("stopped; the data stay in {}", dir.display()));
            return Ok(());
        }
        LocalCommand::Delete {
            place: Dir { dir },
            yes,
        } => {
            local::delete::delete(&dir, yes)?;
            print_line(format_args!("deleted the cluster in {}", dir.display()));
            return Ok(());
        }
    };
    std::io::stdout()
        .write_all(text.as_bytes())
        .map_err(|source| crate::cli::commands::Error::Output(source).into())
}

fn line(text: String) -> String {
    text + "\n"
}

/// Says what happens to whoever still listens: nodes that are being stopped must not be left for a pipe that is closed.
pub(super) fn print_line(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// One sentence, and the status that goes with it.
fn fail(error: &dyn std::error::Error, advice: Option<&str>, exit: Exit) -> Exit {
    let advice = advice
        .map(|advice| format!("; {advice}"))
        .unwrap_or_default();
    print_line(format_args!("kv-operator: {}{advice}", chain(error)));
    exit
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::commands::operation::Operation;

    #[test]
    fn command_lines_are_consistent_and_every_argument_is_explained() {
        Cli::command().debug_assert();
        kubectl::args::Plugin::command().debug_assert();
        let mut plugin = kubectl::args::Plugin::command();
        plugin.build();
        let mut cli = Cli::command();
        cli.build();
        let mut all: Vec<&clap::Command> = vec![&cli, &plugin];
        while let Some(command) = all.pop() {
            all.extend(
                command
                    .get_subcommands()
                    .filter(|command| !command.is_hide_set()),
            );
            let name = command.get_name();
            assert!(command.get_about().is_some(), "{name}");
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{name} {argument}");
            }
        }
    }

    #[test]
    fn a_local_cluster_is_asked_with_its_directory() {
        let of = |line: &str| match parse(line.split_whitespace().map(OsString::from).collect()) {
            Ok(Command::Local(Local {
                command: Some(LocalCommand::Ask(ask)),
                ..
            })) => ask.take(),
            other => panic!("{line}: {other:?}"),
        };
        let node = || "rides-2".to_owned();
        for (line, operation) in [
            ("restart", Operation::Restart(None)),
            ("restart rides-2", Operation::Restart(Some(node()))),
            ("drain rides-2", Operation::Drain(node())),
            ("drain rides-2 --undo", Operation::Undrain(node())),
            ("replace rides-2", Operation::Replace(node())),
            ("replace rides-2 --undo", Operation::Unreplace(node())),
            (
                "give-up --cluster-id c",
                Operation::Reinitialize("c".into()),
            ),
        ] {
            let (asked, place) = of(&format!("kv-operator local {line} --dir there"));
            assert_eq!(asked, Asked::Operation(operation), "{line}");
            assert_eq!(place.dir, PathBuf::from("there"));
        }
        let line = "kv-operator local restart rides-2";
        let without = parse(line.split_whitespace().map(OsString::from).collect());
        assert!(without.is_err(), "it must be said which cluster");
    }
}
