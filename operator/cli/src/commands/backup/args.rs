//! The arguments of `backup`, `restore` and `transfer`.

use clap::{Args, Subcommand, ValueEnum};
use kv_crd::backup::{
    BackupEncryption, BackupStore, KvRestoreSpec, LATEST, RestoreOrigin, RestoreSource,
    RestoredTable, TableSetting,
};

use crate::commands::show::Format;

// The types below have plain comments, because clap would use doc comments as help text. `P` holds
// the arguments that select the cluster.

#[derive(Debug, Subcommand)]
pub enum Command<P: Args> {
    /// Create, list, verify and delete backups.
    #[command(subcommand)]
    Backup(BackupCommand<P>),
    /// Restore tables from a backup or to a point in time, or clone them.
    #[command(subcommand)]
    Restore(RestoreCommand<P>),
    /// List and cancel the exports and imports that clients have started.
    #[command(subcommand)]
    Transfer(TransferCommand<P>),
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand<P: Args> {
    /// Back up tables as of one common time, and verify the backup.
    Create {
        #[command(flatten)]
        create: Create,
        #[command(flatten)]
        cluster: P,
    },
    /// List the backups, and the times to which each table can be restored.
    List {
        #[command(flatten)]
        from: Origin,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        cluster: P,
    },
    /// Read a backup back and check all its objects.
    Verify {
        /// ID of the backup.
        id: String,
        /// Return once the verification has started.
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        cluster: P,
    },
    /// Delete a backup, or cancel a running one. This cannot be undone.
    Delete {
        /// ID of the backup.
        id: String,
        #[command(flatten)]
        cluster: P,
    },
}

#[derive(Debug, Subcommand)]
pub enum RestoreCommand<P: Args> {
    /// Restore tables as of one common time. Existing tables are never overwritten.
    Start {
        #[command(flatten)]
        start: Start,
        #[command(flatten)]
        cluster: P,
    },
    /// List the running and recent restores.
    List {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        cluster: P,
    },
    /// Cancel a running restore and delete its unfinished tables.
    Cancel {
        /// ID of the restore.
        id: String,
        #[command(flatten)]
        cluster: P,
    },
}

#[derive(Debug, Subcommand)]
pub enum TransferCommand<P: Args> {
    /// List the running and recent exports and imports of all accounts.
    List {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        cluster: P,
    },
    /// Cancel a running export or import. The unfinished table of an import is deleted.
    Cancel {
        /// ID of the export or import, which is the last part of its ARN.
        id: String,
        #[command(flatten)]
        cluster: P,
    },
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct Create {
    /// Names of the tables [default: all tables of all accounts].
    #[arg(value_name = "TABLE")]
    pub tables: Vec<String>,
    /// ID of the account that owns the tables [default: 000000000000].
    #[arg(long, requires = "tables")]
    pub account: Option<String>,
    /// Name of the backup.
    #[arg(long, default_value = "manual")]
    pub name: String,
    /// Return once the backup has started.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct Start {
    /// Tables to restore, each as NAME or NAME=NEW_NAME [default: all tables of the source].
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// ID of the account that owns the tables [default: 000000000000].
    #[arg(long, requires = "tables")]
    account: Option<String>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    from: Origin,
    /// Settings that the new tables take over from their sources [default: none].
    #[arg(long, value_enum, value_name = "SETTING", value_delimiter = ',')]
    keep_settings: Vec<Setting>,
    /// Return once the restore has started.
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Source {
    /// Restore the backup with this ID.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Restore to this time, such as 2027-01-15T09:30:00Z, or to the `latest` one.
    #[arg(long)]
    time: Option<String>,
    /// Copy the live tables. Each table needs a new name.
    #[arg(long)]
    clone: bool,
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct Origin {
    /// Use the backups of other clusters in this location, such as s3://bucket/prefix [default: the
    /// cluster's own location].
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Use the backups of the cluster or the timeline with this ID.
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,
    /// URL of the S3-compatible service of --from [default: Amazon S3].
    #[arg(long, value_name = "URL", requires = "from")]
    from_endpoint: Option<String>,
    /// Region of the bucket of --from.
    #[arg(long, value_name = "REGION", requires = "from")]
    from_region: Option<String>,
    /// Secret with the access key for --from [default: the nodes' workload identity].
    #[arg(long, value_name = "NAME", requires = "from")]
    from_secret: Option<String>,
    /// Secret whose ca.crt holds the CA of --from-endpoint.
    #[arg(long, value_name = "NAME", requires = "from")]
    from_ca_secret: Option<String>,
    /// Secret with the encryption keys of --from [default: its backups are not encrypted].
    #[arg(long, value_name = "NAME", requires = "from")]
    from_encryption_secret: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Setting {
    TimeToLive,
    Stream,
    Tags,
    ResourcePolicy,
    PointInTimeRecovery,
}

// A parsed command, without the arguments that select the cluster.
#[derive(Debug)]
pub enum Request {
    Create(Create),
    List(Option<RestoreOrigin>, Format),
    Verify { id: String, waits: bool },
    Delete(String),
    Restore { spec: KvRestoreSpec, waits: bool },
    ListRestores(Format),
    Cancel(String),
    ListTransfers(Format),
    CancelTransfer(String),
}

impl Request {
    // Returns the other location that the request reads. The platform must supply its Secrets.
    pub fn location(&self) -> Option<BackupStore> {
        match self {
            Self::List(from, _) => from.as_ref()?.location(),
            Self::Restore { spec, .. } => spec.from.as_ref()?.location(),
            _ => None,
        }
    }
}

impl<P: Args> Command<P> {
    // Returns the request and the arguments that select the cluster.
    pub fn into_request(self) -> (Request, P) {
        match self {
            Self::Backup(command) => match command {
                BackupCommand::Create { create, cluster } => (Request::Create(create), cluster),
                BackupCommand::List {
                    from,
                    output,
                    cluster,
                } => (Request::List(from.into_spec(), output), cluster),
                BackupCommand::Verify {
                    id,
                    no_wait,
                    cluster,
                } => (
                    Request::Verify {
                        id,
                        waits: !no_wait,
                    },
                    cluster,
                ),
                BackupCommand::Delete { id, cluster } => (Request::Delete(id), cluster),
            },
            Self::Restore(command) => match command {
                RestoreCommand::Start { start, cluster } => (start.into_request(), cluster),
                RestoreCommand::List { output, cluster } => {
                    (Request::ListRestores(output), cluster)
                }
                RestoreCommand::Cancel { id, cluster } => (Request::Cancel(id), cluster),
            },
            Self::Transfer(command) => match command {
                TransferCommand::List { output, cluster } => {
                    (Request::ListTransfers(output), cluster)
                }
                TransferCommand::Cancel { id, cluster } => (Request::CancelTransfer(id), cluster),
            },
        }
    }
}

impl Origin {
    fn into_spec(self) -> Option<RestoreOrigin> {
        let origin = RestoreOrigin {
            cluster_id: self.from_cluster,
            url: self.from,
            endpoint: self.from_endpoint,
            region: self.from_region,
            secret_name: self.from_secret,
            ca_secret_name: self.from_ca_secret,
            encryption: self
                .from_encryption_secret
                .map(|secret_name| BackupEncryption { secret_name }),
        };
        (origin != RestoreOrigin::default()).then_some(origin)
    }
}

impl Start {
    fn into_request(self) -> Request {
        let table = |text: &String| {
            let (name, new) = text.split_once('=').unzip();
            RestoredTable {
                name: name.unwrap_or(text).to_owned(),
                as_: new.map(str::to_owned),
            }
        };
        let setting = |setting: &Setting| match setting {
            Setting::TimeToLive => TableSetting::TimeToLive,
            Setting::Stream => TableSetting::Stream,
            Setting::Tags => TableSetting::Tags,
            Setting::ResourcePolicy => TableSetting::ResourcePolicy,
            Setting::PointInTimeRecovery => TableSetting::PointInTimeRecovery,
        };
        let time = |text: String| {
            if text.eq_ignore_ascii_case(LATEST) {
                LATEST.to_owned()
            } else {
                text
            }
        };
        let spec = KvRestoreSpec {
            // The platform has selected the cluster already.
            cluster_name: String::new(),
            source: RestoreSource {
                backup_id: self.source.backup,
                time: self.source.time.map(time),
                clone: self.source.clone.then_some(true),
            },
            from: self.from.into_spec(),
            tables: (!self.tables.is_empty()).then(|| self.tables.iter().map(table).collect()),
            account: self.account,
            keep_settings: Some(self.keep_settings.iter().map(setting).collect()),
        };
        Request::Restore {
            spec,
            waits: !self.no_wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::NoArgs;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: Command<NoArgs>,
    }

    fn parse(line: &str) -> Result<Request, clap::Error> {
        let words = std::iter::once("ringkv").chain(line.split_whitespace());
        Ok(Line::try_parse_from(words)?.command.into_request().0)
    }

    #[test]
    fn a_restore_has_the_same_meaning_as_its_resource() {
        let line = "restore start one two=new --time latest --from s3://b --from-secret s3 \
            --keep-settings tags,time-to-live";
        let expected = "{clusterName: '', source: {time: Latest}, keepSettings: [Tags, TimeToLive], \
            from: {url: 's3://b', secretName: s3}, tables: [{name: one}, {name: two, as: new}]}";
        let expected: KvRestoreSpec = serde_yaml::from_str(expected).expect("a spec");
        let request = parse(line).expect("valid");
        let store = request.location().expect("a location");
        assert_eq!(store.location.url, "s3://b");
        assert!(matches!(request, Request::Restore { spec, waits: true } if spec == expected));
    }

    #[test]
    fn rejects_ambiguous_and_incomplete_arguments() {
        for line in [
            "restore start",
            "restore start --time latest --clone",
            "backup list --from-secret s3",
            "backup list --from-encryption-secret keys",
            "backup create --account 111111111111",
            "backup delete",
            "transfer cancel",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
        assert!(matches!(parse("backup list"), Ok(Request::List(None, _))));
    }
}
