//! `kubectl ringkv`, and `kv-operator kubectl`, which is the same.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};

use super::{Error, Reach, ask};
use crate::cli::ask::{Anywhere, Ask, Asked, Output, Top};
use crate::error_chain::chain;
use crate::exit::Exit;

/// The name under which kubectl finds the program.
const PLUGIN: &str = "kubectl-ringkv";

/// Looks at ringkv clusters of a Kubernetes, and orders what a spec can't say.
#[derive(Debug, Parser)]
#[command(name = PLUGIN, bin_name = "kubectl ringkv", version, about, disable_help_subcommand = true)]
pub struct Plugin {
    #[command(flatten)]
    pub kubectl: Kubectl,
}

#[derive(Debug, Args)]
pub struct Kubectl {
    #[command(flatten)]
    place: Place,
    #[command(subcommand)]
    command: KubectlCommand,
}

#[derive(Debug, Args)]
struct Place {
    /// The namespace of the cluster [default: that of the context].
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
    /// The context of the kubeconfig [default: the current one].
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// The kubeconfig [default: KUBECONFIG, or ~/.kube/config].
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The KvCluster [default: the only one of the namespace].
    #[arg(short, long, global = true, value_name = "NAME")]
    cluster: Option<String>,
}

#[derive(Debug, Subcommand)]
enum KubectlCommand {
    /// Print a KvCluster with its status.
    Status {
        /// The KvCluster.
        name: Option<String>,
        #[command(flatten)]
        shown: Output,
    },
    /// Print what a changed KvCluster would do; changes nothing.
    Plan {
        /// The KvCluster as it would be; - is the standard input.
        #[arg(short, long, visible_alias = "filename", value_name = "YAML")]
        file: PathBuf,
        #[command(flatten)]
        shown: Output,
    },
    /// Print the busiest partitions, keys or nodes; live in a terminal.
    Top {
        #[command(flatten)]
        top: Top,
        /// The KvCluster.
        name: Option<String>,
    },
    #[command(flatten)]
    Ask(Ask<Anywhere>),
}

/// Whether kubectl has started this program.
pub fn is_plugin(program: Option<&OsStr>) -> bool {
    program.is_some_and(|path| Path::new(path).file_name() == Some(OsStr::new(PLUGIN)))
}

/// Runs a command.
pub fn run(arguments: Kubectl) -> Exit {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let done = runtime
        .map_err(Error::Runtime)
        .and_then(|runtime| runtime.block_on(command(arguments)));
    match done {
        Ok(()) => Exit::Ok,
        Err(error) => {
            // As kubectl begins what it says.
            crate::cli::entry::print_line(format_args!("error: {}", chain(&error)));
            error.exit()
        }
    }
}

async fn command(arguments: Kubectl) -> Result<(), Error> {
    let Kubectl { place, command } = arguments;
    let reach = reach(place);
    let text = match command {
        KubectlCommand::Status {
            name,
            shown: Output { output },
        } => ask::status(&reach, name.as_deref(), output).await?,
        KubectlCommand::Plan {
            file,
            shown: Output { output },
        } => ask::plan(&reach, &file, output).await?,
        KubectlCommand::Top { top, name } => {
            let Top { kind, limit, shown } = top;
            return ask::top(&reach, name.as_deref(), kind, limit, shown.output).await;
        }
        KubectlCommand::Ask(asked) => line(match asked.take().0 {
            Asked::Operation(wanted) => ask::operation(&reach, wanted).await?,
            Asked::Split(place) => ask::split(&reach, place).await?,
        }),
    };
    let written = std::io::stdout().write_all(text.as_bytes());
    Ok(written.map_err(crate::cli::commands::Error::Output)?)
}

fn reach(place: Place) -> Reach {
    let Place {
        namespace,
        context,
        kubeconfig,
        cluster,
    } = place;
    Reach {
        namespace,
        context,
        kubeconfig,
        cluster,
    }
}

fn line(text: String) -> String {
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::operation::Operation;
    use crate::cli::commands::show::Format;
    use crate::cli::commands::top::Kind;

    fn asked(command: KubectlCommand) -> Asked {
        match command {
            KubectlCommand::Ask(ask) => ask.take().0,
            other => panic!("{other:?}"),
        }
    }

    fn parse(line: &str) -> Result<(Reach, KubectlCommand), clap::Error> {
        let words = std::iter::once(PLUGIN).chain(line.split_whitespace());
        let Kubectl { place, command } = Plugin::try_parse_from(words)?.kubectl;
        Ok((reach(place), command))
    }

    #[test]
    fn the_name_of_the_program_makes_it_a_plugin() {
        let is = |path: &str| is_plugin(Some(OsStr::new(path)));
        assert!(is("/usr/local/bin/kubectl-ringkv") && is("kubectl-ringkv"));
        assert!(!is("kv-operator") && !is("/kubectl-ringkv/kv-operator") && !is_plugin(None));
    }

    #[test]
    fn options_of_kubectl_stand_before_and_after_the_command() {
        let expected = Reach {
            namespace: Some("there".into()),
            context: Some("other".into()),
            kubeconfig: Some("/tmp/config".into()),
            cluster: Some("rides".into()),
        };
        for line in [
            "-n there --context other --kubeconfig /tmp/config -c rides restart rides-2",
            "restart rides-2 --namespace there --context=other --kubeconfig=/tmp/config --cluster rides",
        ] {
            let (reach, command) = parse(line).expect("a command");
            assert_eq!(reach, expected, "{line}");
            let restart = Asked::Operation(Operation::Restart(Some("rides-2".into())));
            assert_eq!(asked(command), restart, "{line}");
        }
    }

    #[test]
    fn commands_are_as_those_of_local() {
        let command = |line: &str| parse(line).expect("a command").1;
        assert!(matches!(
            command("top nodes rides -o json"),
            KubectlCommand::Top { top: Top { kind: Kind::Nodes, limit: 20, shown: Output { output: Format::Json } }, name: Some(name) }
                if name == "rides"
        ));
        assert!(matches!(
            command("status"),
            KubectlCommand::Status {
                name: None,
                shown: Output {
                    output: Format::Table
                }
            }
        ));
        assert!(matches!(
            command("plan --filename new.yaml"),
            KubectlCommand::Plan { .. }
        ));
        let undrain = Asked::Operation(Operation::Undrain("2".into()));
        assert_eq!(asked(command("drain 2 --undo")), undrain);
        assert!(matches!(
            asked(command("split rides --at {\"id\":{\"S\":\"m\"}}")),
            Asked::Split(place) if place.at.is_some() && place.table == "rides"
        ));
        for wrong in ["", "drain", "plan", "give-up", "top rides", "stop"] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
