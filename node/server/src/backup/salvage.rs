//! `kv-node salvage`: turns data directories into a backup, without a cluster.
//!
//! Invariant: nothing is written to a data directory. The engine is opened read-only, and the log
//! is opened in a copy. The node may therefore keep running.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_backup::Error;
use kv_backup::encryption::{EncryptedBucket, Keyring};
use kv_backup::salvage::{self, Disk, Scope};
use kv_bucket::{Bucket, BucketUrl};
use kv_core::store::{self, LogStore as _, Reader, RecoveredLog};
use kv_proto::admin::Location;

use super::keys::keyring_of;
use super::locations::access_of;
use super::objects::Objects;
use super::verify::AccessOptions;
use crate::exit::ExitStatus;
use crate::runtime::clock::Clock;
use crate::storage::rocks::ReadOnlyEngine;
use crate::storage::{DataDir, EngineLog, LogConfig, is_eio};

/// How often the log of a running node is copied before it counts as damaged.
const LOG_ATTEMPTS: usize = 10;

/// The options of `kv-node salvage`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Data directories of the nodes of one cluster. They are only read.
    #[arg(value_name = "DIRECTORY", required_unless_present = "step")]
    directories: Vec<PathBuf>,
    /// Where to write the backup: s3://BUCKET/PREFIX or file:///DIRECTORY. Credentials come from
    /// the environment, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    #[arg(long, value_name = "URL", required_unless_present = "location")]
    to: Option<BucketUrl>,
    #[command(flatten)]
    access: AccessOptions,
    /// Salvage only this table. May be repeated [default: all tables].
    #[arg(long = "table", value_name = "NAME")]
    tables: Vec<String>,
    /// Write the backup even if some items are on none of the volumes.
    #[arg(long)]
    confirm_data_loss: bool,
    /// Directory for temporary files [default: the system's temporary directory].
    #[arg(long)]
    scratch_dir: Option<PathBuf>,
    // `kubectl ringkv salvage` uses the remaining options to run the steps in separate pods.
    #[arg(
        long,
        hide = true,
        env = "RINGKV_SALVAGE_LOCATION",
        hide_env_values = true
    )]
    location: Option<String>,
    #[arg(long, hide = true, value_enum, requires = "id")]
    step: Option<Step>,
    #[arg(long, hide = true)]
    id: Option<String>,
    #[arg(long, hide = true, requires = "step")]
    volume_name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Step {
    Metadata,
    Rows,
    Merge,
}

type Failure = (ExitStatus, String);

/// Prints the report.
///
/// Returns [`ExitStatus::Corrupt`] if no backup was written because items are missing,
/// [`ExitStatus::Temporary`] if the location fails, and [`ExitStatus::Config`] if the options or
/// the directories are wrong.
pub async fn run(options: Options) -> ExitStatus {
    crate::machine::raise_open_files();
    let base = options.scratch_dir.clone();
    let name = format!("ringkv-salvage-{}", uuid::Uuid::new_v4());
    let scratch = base.unwrap_or_else(std::env::temp_dir).join(name);
    let result = run_steps(&options, &scratch).await;
    let _ = fs::remove_dir_all(scratch);
    result.unwrap_or_else(|(status, message)| {
        print_progress(&format!("kv-node: {message}"));
        status
    })
}

fn print_progress(line: &str) {
    // A closed standard error must not stop the command.
    let _ = writeln!(io::stderr(), "{line}");
}

fn open_bucket(options: &Options) -> Result<(Bucket, Keyring), String> {
    if let Some(url) = &options.to {
        check_outside(url, &options.directories)?;
        return Ok((options.access.open(url)?, options.access.keys()?));
    }
    let json = options.location.as_deref().unwrap_or_default();
    // The parser's message could quote a credential.
    let location: Location = serde_json::from_str(json).map_err(|_| "the location is invalid")?;
    let url: BucketUrl = location.url.parse().map_err(|error| format!("{error}"))?;
    check_outside(&url, &options.directories)?;
    let keys = keyring_of(&location.encryption_keys).map_err(|error| error.to_string())?;
    let bucket = Bucket::open(&url, &access_of(&location)).map_err(|error| error.to_string())?;
    Ok((bucket, keys))
}

fn check_outside(url: &BucketUrl, directories: &[PathBuf]) -> Result<(), String> {
    let target = Path::new("/").join(url.path()).canonicalize().ok();
    let target = target.filter(|_| url.bucket().is_none());
    let mut inputs = directories.iter().filter_map(|it| it.canonicalize().ok());
    match target.and_then(|target| inputs.find(|input| target.starts_with(input))) {
        Some(input) => Err(format!("the backup must be outside {}", input.display())),
        None => Ok(()),
    }
}

fn failure(error: Error) -> Failure {
    if error.is_permanent() || matches!(error, Error::Key(_)) {
        (ExitStatus::Config, error.to_string())
    } else {
        (ExitStatus::Temporary, error.to_string())
    }
}

async fn run_steps(options: &Options, scratch: &Path) -> Result<ExitStatus, Failure> {
    let (bucket, keys) = open_bucket(options).map_err(|message| (ExitStatus::Config, message))?;
    let objects = Arc::new(Objects::new(bucket, None));
    let bucket = Arc::new(EncryptedBucket::new(objects, Arc::new(keys)));
    let random = || format!("salvage-{:08x}", crate::runtime::random_u64() as u32);
    let id = &options.id.clone().unwrap_or_else(random);
    // A volume that its node never used is no mistake, but a directory that the user names is.
    let is_unused = |path: &&PathBuf| !DataDir::has_stores(path);
    if let Some(path) = options
        .directories
        .iter()
        .find(is_unused)
        .filter(|_| options.step.is_none())
    {
        let message = format!("{} is not the data directory of a node", path.display());
        return Err((ExitStatus::Config, message));
    }
    let runs = |step| options.step.is_none_or(|only| only == step);
    // With the definitions of all volumes, each of them can skip the other tables.
    let needs_metadata = options.step.is_some() || !options.tables.is_empty();
    let scopes = [
        (runs(Step::Metadata) && needs_metadata).then_some(Scope::Metadata),
        runs(Step::Rows).then_some(Scope::Tables(&options.tables)),
    ];
    for scope in scopes.into_iter().flatten() {
        for path in options.directories.iter().filter(|path| !is_unused(path)) {
            let name = options.volume_name.clone();
            let name = name.unwrap_or_else(|| path.display().to_string());
            if matches!(scope, Scope::Tables(_)) {
                print_progress(&format!("reading {name}"));
            }
            upload(&bucket, id, name, path, scratch, scope).await?;
        }
    }
    if !runs(Step::Merge) {
        return Ok(ExitStatus::Ok);
    }
    let (names, accepts_loss) = (&options.tables, options.confirm_data_loss);
    let merged = salvage::merge(bucket.clone(), id, names, accepts_loss, Clock.now().wall_ms).await;
    if let Err(error) = salvage::clean_up(&*bucket, id).await {
        print_progress(&format!(
            "cannot delete the objects under {id}/volumes: {error}"
        ));
    }
    let report = merged.map_err(failure)?;
    let _ = write!(io::stdout(), "{report}");
    Ok(if report.is_stored {
        ExitStatus::Ok
    } else {
        ExitStatus::Corrupt
    })
}

async fn upload(
    bucket: &EncryptedBucket,
    id: &str,
    name: String,
    path: &Path,
    scratch: &Path,
    scope: Scope<'_>,
) -> Result<(), Failure> {
    let (identity, retirement) = DataDir::inspect(path);
    let mut notes = Vec::from_iter(retirement.iter().map(|why| format!("it is retired: {why}")));
    let mut note = |what: &str, error: store::Error| match error {
        store::Error::Corrupt { .. } => {
            notes.push(format!("its {what} cannot be read: {error}"));
            Ok(())
        }
        // The cause may be this process's permissions or scratch space, and must not cost data.
        _ => Err((
            ExitStatus::Io,
            format!("cannot read the {what} of {name}: {error}"),
        )),
    };
    // The log comes first. A running node truncates it only below what the engine has flushed.
    let logs = match read_logs(&DataDir::log_in(path), &scratch.join("log")) {
        Ok(logs) => logs,
        Err(error) => note("log", error).map(|()| Vec::new())?,
    };
    let engine = match ReadOnlyEngine::open(&DataDir::engine_in(path)) {
        Ok(engine) => Some(engine),
        Err(error) => note("engine", error).map(|()| None)?,
    };
    // Without its watermark, a log that was cut short looks like one with a torn tail.
    let is_unchecked = !logs.is_empty()
        && kv_disk_format::log::synced::read(&DataDir::log_in(path)).is_ok_and(|it| it.0 == 0);
    let doubts = [
        (identity.is_none(), "its identity cannot be read"),
        (is_unchecked, "the end of its log cannot be verified"),
        (logs.is_empty(), "it has no log"),
    ];
    let doubts = doubts.into_iter().filter(|(holds, _)| *holds);
    notes.extend(doubts.map(|(_, what)| format!("{what}, so it is part of no majority")));
    let disk = Disk {
        name,
        identity: identity.map(|it| (it.cluster.to_string(), it.node)),
        is_distrusted: retirement.is_some() || is_unchecked,
        engine: engine.as_ref().map(|it| it as &(dyn Reader + Sync)),
        logs: &logs,
        unfinished: engine.iter().flat_map(|it| it.unfinished.clone()).collect(),
        notes,
    };
    salvage::upload(bucket, id, disk, scope)
        .await
        .map_err(failure)
}

/// Reads the logs in `dir` from a copy. If the node is running, the copy may be inconsistent, and
/// is then made again.
fn read_logs(dir: &Path, copy: &Path) -> store::Result<Vec<RecoveredLog>> {
    let mut result = Ok(Vec::new());
    for _ in 0..LOG_ATTEMPTS {
        result = match copy_files(dir, copy) {
            Ok(()) => EngineLog::open(copy, &LogConfig::default()).and_then(|log| log.recover()),
            Err(error) if !dir.exists() || is_eio(&error) => Err(store::Error::Corrupt {
                place: dir.display().to_string(),
                detail: error.to_string(),
            }),
            Err(error) => Err(store::Error::Failed(error.to_string())),
        };
        if result.is_ok() {
            break;
        }
    }
    result
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    // The sync watermark comes first, because the files must reach it.
    let list = || -> io::Result<Vec<_>> {
        let names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| {
            let name = name.to_string_lossy();
            !name.starts_with("spare.") && !name.starts_with("checkpoint")
        });
        names.sort_by_key(|name| (name != "synced", name.clone()));
        Ok(names)
    };
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    let names = list()?;
    for name in &names {
        // Unlike `fs::copy`, this does not copy the permissions of a read-only file.
        io::copy(
            &mut fs::File::open(from.join(name))?,
            &mut fs::File::create(to.join(name))?,
        )?;
    }
    if list()? == names {
        Ok(())
    } else {
        Err(io::Error::other(
            "the node keeps changing the files of its log",
        ))
    }
}
