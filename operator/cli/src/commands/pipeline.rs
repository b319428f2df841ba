//! `pipeline`: the commands for a `KvPipeline`. Both platforms pass them on to `kv-pipeline`.

use clap::{Args, Subcommand, ValueEnum};

// The types below have plain comments, because clap would use doc comments as help text.

// The subcommands of `pipeline`. `P` holds the arguments that select the cluster.
#[derive(Debug, Subcommand)]
pub enum Command<P: Args> {
    /// Show the state, the lag, the progress of a snapshot and the number of dead letters.
    Status {
        #[command(flatten)]
        pipeline: Pipeline<P>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Stop reading changes. An HTTP source still accepts events.
    Pause(Pipeline<P>),
    /// Continue after a pause.
    Resume(Pipeline<P>),
    /// Start again from one end of the source's current stream, or from a new snapshot.
    Reset {
        #[command(flatten)]
        pipeline: Pipeline<P>,
        /// Where to continue. oldest delivers the last 24 hours again, latest skips all unread
        /// changes, and snapshot delivers all items again.
        #[arg(long)]
        to: Edge,
        /// Also reset if the table's earlier stream has changes that were not delivered.
        #[arg(long)]
        discard_unread: bool,
    },
    /// Process the dead letters again, and remove those that succeed.
    Redrive(Pipeline<P>),
    /// Compare all items of a copy's source and target. The command fails if they differ.
    Verify(Pipeline<P>),
    /// End or reverse a copy once its target has all changes. Stop the writes to the source first.
    Cutover {
        #[command(flatten)]
        pipeline: Pipeline<P>,
        /// Return to the table of spec.source, after a cut-over with --reverse.
        #[arg(long)]
        back: bool,
        /// Copy all later changes of the target to the source, so that you can go back.
        #[arg(long)]
        reverse: bool,
        /// Do not disable the source's stream. Compare all items instead, which takes longer.
        #[arg(long)]
        keep_stream: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        /// Only check the pipeline, and show the steps.
        #[arg(long)]
        dry_run: bool,
    },
}

// The pipeline of a command.
#[derive(Debug, Args)]
pub struct Pipeline<P: Args> {
    /// Name of the KvPipeline.
    pub name: String,
    #[command(flatten)]
    pub cluster: P,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Edge {
    Oldest,
    Latest,
    Snapshot,
}

impl<P: Args> Command<P> {
    /// Returns whether `kv-pipeline` asks for confirmation on its standard input.
    pub fn asks(&self) -> bool {
        matches!(
            self,
            Self::Cutover {
                yes: false,
                dry_run: false,
                ..
            }
        )
    }

    /// Returns the pipeline, and the arguments of `kv-pipeline`.
    pub fn split(self) -> (Pipeline<P>, Vec<&'static str>) {
        let (pipeline, verb, flags) = match self {
            Self::Status { pipeline, json } => (pipeline, "status", vec![("--json", json)]),
            Self::Pause(pipeline) => (pipeline, "pause", Vec::new()),
            Self::Resume(pipeline) => (pipeline, "resume", Vec::new()),
            Self::Reset {
                pipeline,
                to,
                discard_unread,
            } => {
                let to = match to {
                    Edge::Oldest => "--to=oldest",
                    Edge::Latest => "--to=latest",
                    Edge::Snapshot => "--to=snapshot",
                };
                let flags = vec![(to, true), ("--discard-unread", discard_unread)];
                (pipeline, "reset", flags)
            }
            Self::Redrive(pipeline) => (pipeline, "redrive", Vec::new()),
            Self::Verify(pipeline) => (pipeline, "verify", Vec::new()),
            Self::Cutover {
                pipeline,
                back,
                reverse,
                keep_stream,
                yes,
                dry_run,
            } => {
                let flags = vec![
                    ("--back", back),
                    ("--reverse", reverse),
                    ("--keep-stream", keep_stream),
                    ("--yes", yes),
                    ("--dry-run", dry_run),
                ];
                (pipeline, "cutover", flags)
            }
        };
        let flags = flags
            .into_iter()
            .filter_map(|(flag, is_set)| is_set.then_some(flag));
        (pipeline, std::iter::once(verb).chain(flags).collect())
    }
}
