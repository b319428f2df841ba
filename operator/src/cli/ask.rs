//! What is asked of a cluster in the same words wherever it runs; `P` is how a command line says which one.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::commands::operation::Operation;
use crate::cli::commands::show::Format;
use crate::cli::commands::split::Where;
use crate::cli::commands::top::Kind;

// Comments here that are no docs: clap would take those for what the command says of itself.

#[derive(Debug, Subcommand)]
pub enum Ask<P: Args> {
    /// Restart all nodes, or one, each when the cluster can spare it.
    Restart {
        /// The node's name or id.
        node: Option<String>,
        #[command(flatten)]
        place: P,
    },
    /// Move all data off a node and keep it empty.
    Drain {
        /// The node's name or id.
        node: String,
        /// Let it bear data again.
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        place: P,
    },
    /// Let a new node take a node's place, now.
    Replace {
        /// The node's name or id.
        node: String,
        /// Let it stay after all, unless it is given up already.
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        place: P,
    },
    /// Split a partition of a table.
    Split {
        /// The table's name.
        table: String,
        /// The first key of the right part, in DynamoDB's JSON [default: from a sample of the load].
        #[arg(long, value_name = "KEY")]
        at: Option<String>,
        /// The partition's id, as `top partitions` prints it [default: the largest].
        #[arg(long)]
        partition: Option<u64>,
        /// The account that the table belongs to.
        #[arg(long, default_value = "000000000000")]
        account: String,
        #[command(flatten)]
        place: P,
    },
    /// Confirm that all data of a cluster are lost: a new one is made in its place, under a new id.
    GiveUp {
        /// The id of the cluster that is lost, as the condition DataLost names it.
        #[arg(long, value_name = "ID")]
        cluster_id: String,
        #[command(flatten)]
        place: P,
    },
}

// What is to be done about it.
#[derive(Debug, PartialEq, Eq)]
pub enum Asked {
    Operation(Operation),
    Split(Where),
}

impl<P: Args> Ask<P> {
    // What is asked, and of which cluster.
    pub fn take(self) -> (Asked, P) {
        match self {
            Self::Restart { node, place } => (Asked::Operation(Operation::Restart(node)), place),
            Self::Drain {
                node,
                undo: false,
                place,
            } => (Asked::Operation(Operation::Drain(node)), place),
            Self::Drain {
                node,
                undo: true,
                place,
            } => (Asked::Operation(Operation::Undrain(node)), place),
            Self::Replace {
                node,
                undo: false,
                place,
            } => (Asked::Operation(Operation::Replace(node)), place),
            Self::Replace {
                node,
                undo: true,
                place,
            } => (Asked::Operation(Operation::Unreplace(node)), place),
            Self::GiveUp { cluster_id, place } => {
                (Asked::Operation(Operation::Reinitialize(cluster_id)), place)
            }
            Self::Split {
                table,
                at,
                partition,
                account,
                place,
            } => {
                let wanted = Where {
                    table,
                    account,
                    group: partition,
                    at,
                };
                (Asked::Split(wanted), place)
            }
        }
    }
}

// A cluster of this machine.
#[derive(Debug, Args)]
pub struct Dir {
    /// Where the cluster lives.
    #[arg(long)]
    pub dir: PathBuf,
}

// The cluster is named by options that all commands have.
#[derive(Debug, Args)]
pub struct Anywhere {}

// The arguments of `top`. The subcommand already defines an argument group with this name.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Top {
    /// Of what.
    #[arg(value_enum, default_value_t = Kind::Partitions)]
    pub kind: Kind,
    /// How many.
    #[arg(long, default_value_t = 20)]
    pub limit: u32,
    #[command(flatten)]
    pub shown: Output,
}

#[derive(Debug, Args)]
pub struct Output {
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    pub output: Format,
}
