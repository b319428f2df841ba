//! The command line of `kubectl ringkv`, which is also available as `kv-operator kubectl`.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};
use kv_operator_core::error_chain::chain;
use kv_operator_core::exit::Exit;

use super::{Error, Options, bundle, console, handlers, pipeline, sign_in};
use crate::args::{
    AdminCommand, AdminRequest, Conflicts, Cost, NoArgs, Output, RegionsCommand, Top,
};
use crate::commands::{self, NodeRequest, backup, cache};

/// The binary name under which kubectl finds the plugin.
const PLUGIN: &str = "kubectl-ringkv";

/// Inspect and administer ringkv clusters on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = PLUGIN, bin_name = "kubectl ringkv", version = kv_probes::profile::VERSION, about, disable_help_subcommand = true)]
pub struct Plugin {
    #[command(flatten)]
    pub kubectl: Kubectl,
}

#[derive(Debug, Args)]
pub struct Kubectl {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: KubectlCommand,
}

#[derive(Debug, Args)]
struct GlobalArgs {
    /// Namespace of the KvCluster [default: the namespace of the context].
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
    /// Kubeconfig context to use [default: the current context].
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Path of the kubeconfig [default: KUBECONFIG, or ~/.kube/config].
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Name of the KvCluster [default: the only one in the namespace].
    #[arg(short, long, global = true, value_name = "NAME")]
    cluster: Option<String>,
}

#[derive(Debug, Subcommand)]
enum KubectlCommand {
    /// Show the status of a cluster.
    Status {
        /// Name of the KvCluster [default: the only one in the namespace].
        name: Option<String>,
        #[command(flatten)]
        format: Output,
    },
    /// Serve the web console of a cluster on this machine, until Ctrl-C.
    Console {
        /// Name of the KvCluster [default: the only one in the namespace].
        name: Option<String>,
        #[command(flatten)]
        console: crate::console::Arguments,
    },
    /// Preview the effect of a changed manifest without applying it.
    Plan {
        /// Changed KvCluster manifest, or - for standard input.
        #[arg(short, long, visible_alias = "filename", value_name = "YAML")]
        file: PathBuf,
        #[command(flatten)]
        format: Output,
    },
    /// Show the busiest partitions, keys, nodes or tables. Refreshes every second in a terminal.
    Top {
        #[command(flatten)]
        top: Top,
        /// Name of the KvCluster [default: the only one in the namespace].
        name: Option<String>,
    },
    /// Show the state and the replication lag of the peer regions.
    Regions {
        #[command(subcommand)]
        command: Option<RegionsCommand<NoArgs>>,
        #[command(flatten)]
        format: Output,
    },
    /// List the versions of items that lost to a concurrent write in another region.
    Conflicts(Conflicts),
    /// Show, flush or warm the proxies of a KvCache.
    #[command(subcommand)]
    Cache(cache::Command<NoArgs>),
    /// Compare the cost of billing modes and table classes for the recorded usage.
    Cost {
        #[command(flatten)]
        cost: Cost,
    },
    /// Inspect, pause, reset, redrive, verify or cut over a KvPipeline.
    #[command(subcommand)]
    Pipeline(commands::pipeline::Command<NoArgs>),
    /// Print the patch that lets a Deployment or a similar workload sign in as a KvAccessKey.
    SignInPatch(sign_in::Arguments),
    /// Collect resources, events, logs and metrics into an archive, without secrets or items.
    SupportBundle(bundle::Arguments),
    #[command(flatten)]
    Admin(AdminCommand<NoArgs>),
    #[command(flatten)]
    Backup(backup::Command<NoArgs>),
}

/// Returns whether the program was started under the plugin's name.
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
            // Use the same prefix as kubectl.
            crate::entry::print_line(format_args!("error: {}", chain(&error)));
            error.exit()
        }
    }
}

async fn command(arguments: Kubectl) -> Result<(), Error> {
    let Kubectl { global, command } = arguments;
    let options = options(global);
    let text = match command {
        KubectlCommand::Status {
            name,
            format: Output { output },
        } => handlers::status(&options, name.as_deref(), output).await?,
        KubectlCommand::Console {
            name,
            console: arguments,
        } => {
            return console::run(&options, name.as_deref(), arguments).await;
        }
        KubectlCommand::Pipeline(command) => return pipeline::run(&options, command).await,
        KubectlCommand::SignInPatch(arguments) => sign_in::patch(&options, arguments).await?,
        KubectlCommand::SupportBundle(arguments) => bundle::run(&options, arguments).await?,
        KubectlCommand::Plan {
            file,
            format: Output { output },
        } => handlers::plan(&options, &file, output).await?,
        KubectlCommand::Top { top, name } => {
            let Top {
                kind,
                limit,
                format,
            } = top;
            return handlers::top(&options, name.as_deref(), kind, limit, format.output).await;
        }
        KubectlCommand::Regions { command, format } => match command {
            None => handlers::request(&options, NodeRequest::Regions(format.output)).await?,
            Some(RegionsCommand::Export { name, .. }) => handlers::export(&options, name).await?,
            Some(RegionsCommand::Remove { region, force, .. }) => {
                handlers::request(&options, NodeRequest::RemoveRegion { region, force }).await?
            }
        },
        KubectlCommand::Conflicts(conflicts) => {
            handlers::request(&options, conflicts.into()).await?
        }
        KubectlCommand::Backup(command) => {
            handlers::backup(&options, command.into_request().0).await?
        }
        KubectlCommand::Cache(command) => {
            handlers::request(&options, NodeRequest::Cache(command.into_request().0)).await?
        }
        KubectlCommand::Cost { cost } => handlers::request(&options, cost.into()).await?,
        KubectlCommand::Admin(admin) => match admin.into_request().0 {
            AdminRequest::Operation(operation) => {
                handlers::operation(&options, operation).await? + "\n"
            }
            AdminRequest::Salvage(request) => handlers::salvage(&options, request).await? + "\n",
            AdminRequest::Nodes(request) => handlers::request(&options, request).await?,
        },
    };
    let written = std::io::stdout().write_all(text.as_bytes());
    Ok(written.map_err(commands::Error::Output)?)
}

fn options(global: GlobalArgs) -> Options {
    let GlobalArgs {
        namespace,
        context,
        kubeconfig,
        cluster,
    } = global;
    Options {
        namespace,
        context,
        kubeconfig,
        cluster,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::operation::Operation;
    use crate::commands::show::Format;
    use crate::commands::top::Kind;

    fn request(command: KubectlCommand) -> AdminRequest {
        match command {
            KubectlCommand::Admin(admin) => admin.into_request().0,
            other => panic!("{other:?}"),
        }
    }

    fn parse(line: &str) -> Result<(Options, KubectlCommand), clap::Error> {
        let words = std::iter::once(PLUGIN).chain(line.split_whitespace());
        let Kubectl { global, command } = Plugin::try_parse_from(words)?.kubectl;
        Ok((options(global), command))
    }

    #[test]
    fn detects_the_plugin_by_program_name() {
        let is = |path: &str| is_plugin(Some(OsStr::new(path)));
        assert!(is("/usr/local/bin/kubectl-ringkv") && is("kubectl-ringkv"));
        assert!(!is("kv-operator") && !is("/kubectl-ringkv/kv-operator") && !is_plugin(None));
    }

    #[test]
    fn accepts_global_options_before_and_after_the_command() {
        let expected = Options {
            namespace: Some("there".into()),
            context: Some("other".into()),
            kubeconfig: Some("/tmp/config".into()),
            cluster: Some("rides".into()),
        };
        for line in [
            "-n there --context other --kubeconfig /tmp/config -c rides restart rides-2",
            "restart rides-2 --namespace there --context=other --kubeconfig=/tmp/config --cluster rides",
        ] {
            let (options, command) = parse(line).expect("a command");
            assert_eq!(options, expected, "{line}");
            let restart = AdminRequest::Operation(Operation::Restart(Some("rides-2".into())));
            assert_eq!(request(command), restart, "{line}");
        }
    }

    #[test]
    fn parses_the_same_commands_as_local() {
        let command = |line: &str| parse(line).expect("a command").1;
        assert!(matches!(
            command("top nodes rides -o json"),
            KubectlCommand::Top { top: Top { kind: Kind::Nodes, limit: 20, format: Output { output: Format::Json } }, name: Some(name) }
                if name == "rides"
        ));
        assert!(matches!(
            command("status"),
            KubectlCommand::Status {
                name: None,
                format: Output {
                    output: Format::Table
                }
            }
        ));
        assert!(matches!(
            command("plan --filename new.yaml"),
            KubectlCommand::Plan { .. }
        ));
        let undrain = AdminRequest::Operation(Operation::Undrain("2".into()));
        assert_eq!(request(command("drain 2 --undo")), undrain);
        assert!(matches!(
            request(command("split rides --at {\"id\":{\"S\":\"m\"}}")),
            AdminRequest::Nodes(NodeRequest::Split(target))
                if target.at.is_some() && target.table == "rides"
        ));
        for wrong in ["", "drain", "plan", "reinitialize", "top rides", "stop"] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
