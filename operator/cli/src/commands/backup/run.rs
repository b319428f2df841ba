//! Sends the request of a `backup`, `restore` or `transfer` command, and follows its progress.

use std::time::Duration;

use kv_crd::backup::{self, KvRestoreSpec};
use kv_crd::rules::broken;
use kv_operator_core::admin_client::backups::{
    BackupCall, Backups, RestoreCall, backup_request, origin, restore_request,
};
use kv_operator_core::admin_client::{self, AdminClients};
use kv_operator_core::plural::plural;
use kv_proto::admin::{
    Backup, BackupState, Location, Restore, RestoreState, TransferState, WorkProgress,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::Request;
use super::list::{self, progress_text, time_text};
use crate::commands::show::size;
use crate::commands::{Error, ObservedCluster};
use crate::entry::print_line;

/// How often the state of running work is requested.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the progress is printed.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the nodes may be unreachable before the command stops waiting.
const UNREACHABLE_MAX: Duration = Duration::from_secs(120);

/// Runs a command, and returns the text to print. `location` is [`Request::location`] with its
/// credentials.
///
/// # Errors
/// Fails if no node responds, the cluster rejects the request, or the work fails.
pub async fn run(
    cluster: &mut ObservedCluster,
    request: Request,
    location: Option<Location>,
) -> Result<String, Error> {
    let mut nodes = Nodes {
        addresses: cluster.addresses()?,
        clients: &mut cluster.clients,
    };
    match request {
        Request::Create(create) => {
            let (id, account) = (Uuid::new_v4().to_string(), create.account.as_deref());
            let request = backup_request(&id, &create.name, account, &create.tables);
            let started = nodes
                .backup("start the backup", BackupCall::Create(request))
                .await?;
            nodes.follow(started, "backup", !create.no_wait).await
        }
        Request::Verify { id, waits } => {
            let action = format!("verify backup {id}");
            let started = nodes.backup(&action, BackupCall::Verify(id)).await?;
            nodes.follow(started, "verification of backup", waits).await
        }
        Request::Delete(id) => {
            // Deleting succeeds for any ID, which would hide a mistyped one.
            let action = format!("delete backup {id}");
            nodes.backup(&action, BackupCall::Get(id.clone())).await?;
            let deleted = nodes.clients.delete_backup(&nodes.addresses, &id).await;
            deleted.map_err(|error| failed(&action, &error))?;
            Ok(format!("deleted backup {id}\n"))
        }
        Request::List(from, format) => {
            let from = from.map(|from| origin(&from, location));
            let shows_clusters = from.is_some();
            let listed = nodes.clients.list_backups(&nodes.addresses, from).await;
            let listed = listed.map_err(|error| failed("list the backups", &error))?;
            list::backups(&listed, shows_clusters, format)
        }
        Request::Restore { spec, waits } => {
            let started = nodes.start_restore(&spec, location).await?;
            nodes.follow(started, "restore", waits).await
        }
        Request::ListRestores(format) => {
            let listed = nodes.clients.list_restores(&nodes.addresses).await;
            list::restores(
                &listed.map_err(|error| failed("list the restores", &error))?,
                format,
            )
        }
        Request::Cancel(id) => {
            let action = format!("cancel restore {id}");
            let restore = nodes
                .restore(&action, RestoreCall::Cancel(id.clone()))
                .await?;
            match restore.state() {
                RestoreState::Completed | RestoreState::Failed => Err(Error::Request {
                    action,
                    message: "it has already ended; see `restore list`".to_owned(),
                    is_invalid: true,
                }),
                _ => Ok(format!("cancelled restore {id}\n")),
            }
        }
        Request::ListTransfers(format) => {
            let listed = nodes.clients.list_transfers(&nodes.addresses).await;
            let listed = listed.map_err(|error| failed("list the transfers", &error))?;
            list::transfers(&listed, format)
        }
        Request::CancelTransfer(id) => nodes.cancel_transfer(&id).await,
    }
}

fn failed(action: &str, error: &admin_client::Error) -> Error {
    if !error.is_not_found() {
        return Error::request(action, error);
    }
    Error::Request {
        action: action.to_owned(),
        message: error.reason(),
        is_invalid: true,
    }
}

struct Nodes<'a> {
    clients: &'a mut AdminClients,
    addresses: Vec<String>,
}

/// A backup or a restore.
trait Work: Sized {
    fn id(&self) -> &str;

    /// Describes the work while it is running.
    fn activity(&self) -> (&'static str, Option<WorkProgress>, &str);

    /// Returns the message of success or the cause of failure, once the work has ended.
    fn outcome(&self) -> Option<Result<String, String>>;

    async fn refreshed(&self, nodes: &mut Nodes<'_>) -> Result<Self, admin_client::Error>;
}

impl Work for Backup {
    fn id(&self) -> &str {
        &self.id
    }

    fn activity(&self) -> (&'static str, Option<WorkProgress>, &str) {
        let is_verifying = self.state() == BackupState::Verifying;
        let step = if is_verifying {
            "verifying"
        } else {
            "uploading"
        };
        (step, self.progress, &self.error)
    }

    fn outcome(&self) -> Option<Result<String, String>> {
        match self.state() {
            BackupState::Available => Some(Ok(format!(
                "backup {} is complete and verified: {} as of {}, {}{}",
                self.id,
                list::names(self.tables.iter().map(|table| &table.name)),
                time_text(self.time_ms),
                size(self.bytes),
                left_out(&self.skipped_tables)
            ))),
            BackupState::Failed => Some(Err(self.error.clone())),
            BackupState::Unspecified | BackupState::Creating | BackupState::Verifying => None,
        }
    }

    async fn refreshed(&self, nodes: &mut Nodes<'_>) -> Result<Self, admin_client::Error> {
        let call = BackupCall::Get(self.id.clone());
        nodes.clients.backup(&nodes.addresses, call).await
    }
}

fn left_out(skipped: &[String]) -> String {
    match skipped {
        [] => String::new(),
        skipped => format!("; left out {}", skipped.join(", ")),
    }
}

impl Work for Restore {
    fn id(&self) -> &str {
        &self.id
    }

    fn activity(&self) -> (&'static str, Option<WorkProgress>, &str) {
        ("restoring", self.progress, &self.error)
    }

    fn outcome(&self) -> Option<Result<String, String>> {
        match self.state() {
            RestoreState::Completed => Some(Ok(format!(
                "restored {} as of {}: {}{}",
                list::names(self.tables.iter().map(|table| &table.target)),
                time_text(self.time_ms),
                plural(self.items, "item", "items"),
                left_out(&self.skipped_tables)
            ))),
            RestoreState::Failed => Some(Err(self.error.clone())),
            RestoreState::Cancelled => Some(Err("it was cancelled".to_owned())),
            RestoreState::Unspecified | RestoreState::Running => None,
        }
    }

    async fn refreshed(&self, nodes: &mut Nodes<'_>) -> Result<Self, admin_client::Error> {
        let call = RestoreCall::Get(self.id.clone());
        nodes.clients.restore(&nodes.addresses, call).await
    }
}

impl Nodes<'_> {
    async fn backup(&mut self, action: &str, call: BackupCall) -> Result<Backup, Error> {
        let result = self.clients.backup(&self.addresses, call).await;
        result.map_err(|error| failed(action, &error))
    }

    async fn restore(&mut self, action: &str, call: RestoreCall) -> Result<Restore, Error> {
        let result = self.clients.restore(&self.addresses, call).await;
        result.map_err(|error| failed(action, &error))
    }

    async fn cancel_transfer(&mut self, id: &str) -> Result<String, Error> {
        let action = format!("cancel transfer {id}");
        let result = self.clients.cancel_transfer(&self.addresses, id).await;
        let transfer = result.map_err(|error| failed(&action, &error))?;
        if transfer.state() == TransferState::Cancelled {
            return Ok(format!("cancelled transfer {id}\n"));
        }
        Err(Error::Request {
            action,
            message: "it has already ended; see `transfer list`".to_owned(),
            is_invalid: true,
        })
    }

    async fn start_restore(
        &mut self,
        spec: &KvRestoreSpec,
        location: Option<Location>,
    ) -> Result<Restore, Error> {
        const ACTION: &str = "start the restore";
        let invalid = |message: String| Error::Request {
            action: ACTION.to_owned(),
            message,
            is_invalid: true,
        };
        let is_renamed = |table: &backup::RestoredTable| table.target() != table.name;
        let are_renamed = spec
            .tables
            .as_ref()
            .is_some_and(|all| all.iter().all(is_renamed));
        if spec.source.clone.is_some() && (!are_renamed || spec.from.is_some()) {
            let message = "--clone needs tables as NAME=NEW_NAME, and cannot be used with --from";
            return Err(invalid(message.to_owned()));
        }
        let mut violations = broken(&backup::rules::RESTORE, spec, None).into_iter();
        if let Some(violation) = violations.find(|one| one.path != "spec.clusterName") {
            let field = violation.path.trim_start_matches("spec.");
            return Err(invalid(format!("{field}: {}", violation.message)));
        }
        let request = restore_request(&Uuid::new_v4().to_string(), spec, location);
        let request = request.map_err(|error| invalid(error.to_string()))?;
        self.restore(ACTION, RestoreCall::Start(request)).await
    }

    /// Prints the progress to standard error until the work ends.
    async fn follow<W: Work>(
        &mut self,
        mut work: W,
        noun: &str,
        waits: bool,
    ) -> Result<String, Error> {
        let subject = format!("{noun} {}", work.id());
        if !waits {
            return Ok(format!("started {subject}\n"));
        }
        print_line(format_args!(
            "started {subject}; it continues if you stop this command"
        ));
        let (mut printed, mut reached) = (Instant::now(), Instant::now());
        loop {
            match work.outcome() {
                Some(Ok(message)) => return Ok(message + "\n"),
                Some(Err(cause)) => return Err(Error::WorkFailed { subject, cause }),
                None => sleep(POLL_INTERVAL).await,
            }
            match work.refreshed(self).await {
                Ok(current) => (work, reached) = (current, Instant::now()),
                Err(error) if error.is_not_found() || reached.elapsed() > UNREACHABLE_MAX => {
                    return Err(failed(&format!("follow {subject}"), &error));
                }
                // A call tries only the first few nodes, which may be the ones that are down.
                Err(_) => self.addresses.rotate_left(1),
            }
            if printed.elapsed() >= PRINT_INTERVAL && work.outcome().is_none() {
                let (step, progress, error) = work.activity();
                let retrying = if error.is_empty() { "" } else { "; retrying: " };
                print_line(format_args!(
                    "{step}: {}{retrying}{error}",
                    progress_text(progress)
                ));
                printed = Instant::now();
            }
        }
    }
}
