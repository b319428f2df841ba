//! Formats the lists of backups, recovery windows, restores, exports and imports.

use std::fmt::Write as _;
use std::time::Duration;

use indicatif::HumanDuration;
use kv_operator_core::admin_client::backups::{ACCOUNT_DEFAULT, whole_second};
use kv_proto::admin::{
    Backup, BackupState, ListBackupsResponse, RecoveryWindow, Restore, RestoreState, TableName,
    Transfer, TransferState, WorkProgress,
};
use serde_json::{Value, json};

use crate::commands::Error;
use crate::commands::show::{Format, columns, size};

/// The maximum number of tables that a cell names.
const NAMES_MAX: usize = 3;

/// Formats a time in the form that `restore start --time` accepts.
pub fn time_text(ms: u64) -> String {
    whole_second(ms).map_or_else(|| "-".to_owned(), |time| time.to_string())
}

/// Rounds the start of a period up to a second, so that the printed time lies within the period.
fn rounded_up(ms: u64) -> u64 {
    ms.div_ceil(1_000).saturating_mul(1_000)
}

pub fn progress_text(progress: Option<WorkProgress>) -> String {
    let progress = progress.unwrap_or_default();
    let left = progress.seconds_left.map_or_else(
        || "time left unknown".to_owned(),
        |seconds| format!("{} left", HumanDuration(Duration::from_secs(seconds))),
    );
    format!("{}% done, {left}", progress.percent_done)
}

pub fn names(all: impl Iterator<Item = impl AsRef<str>>) -> String {
    let all: Vec<String> = all.map(|name| name.as_ref().to_owned()).collect();
    let shown = all[..all.len().min(NAMES_MAX)].join(", ");
    match all.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn table_text(table: &TableName) -> String {
    match table.account.as_str() {
        ACCOUNT_DEFAULT => table.name.clone(),
        account => format!("{account}/{}", table.name),
    }
}

fn time_value(ms: u64) -> Value {
    json!(whole_second(ms).map(|time| time.to_string()))
}

fn serialize(value: &Value, format: Format) -> Result<String, Error> {
    match format {
        Format::Yaml => serde_yaml::to_string(value).map_err(Error::Yaml),
        Format::Json | Format::Table => Ok(format!("{value:#}\n")),
    }
}

/// Formats backups and recovery windows. `shows_clusters` groups them by the ID of their cluster.
pub fn backups(
    listed: &ListBackupsResponse,
    shows_clusters: bool,
    format: Format,
) -> Result<String, Error> {
    let mut backups: Vec<&Backup> = listed.backups.iter().collect();
    backups.sort_by_key(|backup| (backup.time_ms == 0, backup.time_ms));
    if format != Format::Table {
        let backups: Vec<Value> = backups.into_iter().map(backup_value).collect();
        let windows: Vec<Value> = listed.windows.iter().map(window_value).collect();
        let all = json!({
            "backups": backups,
            "windows": windows,
            "truncated": listed.truncated,
            "unreadable": listed.unreadable,
        });
        return serialize(&all, format);
    }
    let of_windows = listed.windows.iter().map(|window| &window.cluster_id);
    let ids = backups
        .iter()
        .map(|backup| &backup.cluster_id)
        .chain(of_windows);
    let mut sections = Vec::new();
    for id in ids.collect::<std::collections::BTreeSet<_>>() {
        if shows_clusters {
            sections.push(format!("cluster {id}\n"));
        }
        let own = backups
            .iter()
            .copied()
            .filter(|backup| backup.cluster_id == *id);
        sections.extend(backup_table(&own.collect::<Vec<_>>()));
        let own = listed
            .windows
            .iter()
            .filter(|window| window.cluster_id == *id);
        sections.extend(window_table(&own.collect::<Vec<_>>()));
    }
    if sections.is_empty() {
        sections.push("no backups and no recovery windows\n".to_owned());
        if !shows_clusters {
            let advice = "to list those of another cluster, pass --from URL or --from-cluster ID\n";
            sections.push(advice.to_owned());
        }
    }
    let unreadable = listed.unreadable.iter();
    sections.extend(unreadable.map(|error| format!("not listed: {error}\n")));
    if listed.truncated {
        sections.push("only the newest entries are shown\n".to_owned());
    }
    Ok(sections.join("\n"))
}

fn backup_table(backups: &[&Backup]) -> Option<String> {
    let mut rows = vec![["BACKUP", "NAME", "TIME", "SIZE", "TABLES", "STATE"].map(String::from)];
    rows.extend(backups.iter().map(|backup| {
        let is_running = matches!(
            backup.state(),
            BackupState::Creating | BackupState::Verifying
        );
        let progress = is_running.then_some(backup.progress);
        [
            backup.id.clone(),
            backup.name.clone(),
            time_text(backup.time_ms),
            size(backup.bytes),
            names(backup.tables.iter().map(table_text)),
            state_text(backup.state(), progress, &backup.error),
        ]
    }));
    (!backups.is_empty()).then(|| columns(&rows))
}

/// Formats a state. `progress` is `Some` for running work.
fn state_text(
    state: impl std::fmt::Debug,
    progress: Option<Option<WorkProgress>>,
    error: &str,
) -> String {
    let mut text = format!("{state:?}");
    // Writing to a String does not fail.
    if let Some(progress) = progress {
        let _ = write!(text, " ({})", progress_text(progress));
    }
    if !error.is_empty() {
        let _ = write!(text, ": {error}");
    }
    text
}

fn window_table(windows: &[&RecoveryWindow]) -> Option<String> {
    let mut rows = vec![["TABLE", "RESTORABLE FROM", "TO", "NOTES"].map(String::from)];
    rows.extend(windows.iter().map(|window| {
        let gaps = window.gaps.iter().map(|gap| match gap.end_ms {
            0 => format!("gap since {}", time_text(gap.start_ms)),
            end => format!(
                "gap from {} to {}",
                time_text(gap.start_ms),
                time_text(rounded_up(end))
            ),
        });
        let deleted = window.table_deleted.then(|| "table deleted".to_owned());
        let scanning = (window.earliest_ms == 0).then(|| "first scan running".to_owned());
        let notes: Vec<String> = deleted.into_iter().chain(scanning).chain(gaps).collect();
        [
            window.table.as_ref().map(table_text).unwrap_or_default(),
            time_text(rounded_up(window.earliest_ms)),
            time_text(window.latest_ms),
            notes.join(", "),
        ]
    }));
    (!windows.is_empty()).then(|| columns(&rows))
}

fn table_value(table: &TableName) -> Value {
    json!({"account": table.account, "name": table.name})
}

fn backup_value(backup: &Backup) -> Value {
    json!({
        "id": backup.id,
        "name": backup.name,
        "clusterId": backup.cluster_id,
        "state": format!("{:?}", backup.state()),
        "tables": backup.tables.iter().map(table_value).collect::<Vec<_>>(),
        "time": time_value(backup.time_ms),
        "verifiedTime": time_value(backup.verified_ms),
        "bytes": backup.bytes,
        "percentDone": backup.progress.map(|progress| progress.percent_done),
        "etaSeconds": backup.progress.and_then(|progress| progress.seconds_left),
        "error": backup.error,
    })
}

fn window_value(window: &RecoveryWindow) -> Value {
    let gaps = window.gaps.iter().map(
        |gap| json!({"start": time_value(gap.start_ms), "end": time_value(rounded_up(gap.end_ms))}),
    );
    json!({
        "clusterId": window.cluster_id,
        "table": window.table.as_ref().map(table_value),
        "tableDeleted": window.table_deleted,
        "earliest": time_value(rounded_up(window.earliest_ms)),
        "latest": time_value(window.latest_ms),
        "gaps": gaps.collect::<Vec<_>>(),
    })
}

fn restore_value(restore: &Restore) -> Value {
    let tables = restore.tables.iter().map(
        |table| json!({"source": table.source.as_ref().map(table_value), "target": table.target}),
    );
    json!({
        "id": restore.id,
        "state": format!("{:?}", restore.state()),
        "tables": tables.collect::<Vec<_>>(),
        "time": time_value(restore.time_ms),
        "startTime": time_value(restore.started_ms),
        "endTime": time_value(restore.finished_ms),
        "items": restore.items,
        "percentDone": restore.progress.map(|progress| progress.percent_done),
        "etaSeconds": restore.progress.and_then(|progress| progress.seconds_left),
        "error": restore.error,
    })
}

/// Formats restores, oldest first.
pub fn restores(restores: &[Restore], format: Format) -> Result<String, Error> {
    let mut restores: Vec<&Restore> = restores.iter().collect();
    restores.sort_by_key(|restore| restore.started_ms);
    if format != Format::Table {
        let all: Vec<Value> = restores.into_iter().map(restore_value).collect();
        return serialize(&json!({"restores": all}), format);
    }
    if restores.is_empty() {
        return Ok("no restores\n".to_owned());
    }
    let mut rows =
        vec![["RESTORE", "STARTED", "TIME", "ITEMS", "TABLES", "STATE"].map(String::from)];
    rows.extend(restores.iter().map(|restore| {
        let progress = (restore.state() == RestoreState::Running).then_some(restore.progress);
        [
            restore.id.clone(),
            time_text(restore.started_ms),
            time_text(restore.time_ms),
            restore.items.to_string(),
            names(restore.tables.iter().map(|table| &table.target)),
            state_text(restore.state(), progress, &restore.error),
        ]
    }));
    Ok(columns(&rows))
}

fn transfer_value(transfer: &Transfer) -> Value {
    json!({
        "id": transfer.id,
        "kind": format!("{:?}", transfer.kind()),
        "state": format!("{:?}", transfer.state()),
        "table": transfer.table.as_ref().map(table_value),
        "startTime": time_value(transfer.started_ms),
        "endTime": time_value(transfer.finished_ms),
        "items": transfer.items,
        "percentDone": transfer.progress.map(|progress| progress.percent_done),
        "etaSeconds": transfer.progress.and_then(|progress| progress.seconds_left),
        "error": transfer.error,
    })
}

/// Formats exports and imports.
pub fn transfers(transfers: &[Transfer], format: Format) -> Result<String, Error> {
    if format != Format::Table {
        let all: Vec<Value> = transfers.iter().map(transfer_value).collect();
        return serialize(&json!({"transfers": all}), format);
    }
    if transfers.is_empty() {
        return Ok("no exports and no imports\n".to_owned());
    }
    let mut rows =
        vec![["TRANSFER", "KIND", "STARTED", "ITEMS", "TABLE", "STATE"].map(String::from)];
    rows.extend(transfers.iter().map(|transfer| {
        let progress = (transfer.state() == TransferState::Running).then_some(transfer.progress);
        // The error may quote a client's data, which must not control the terminal.
        let error = transfer.error.replace(char::is_control, " ");
        [
            transfer.id.clone(),
            format!("{:?}", transfer.kind()),
            time_text(transfer.started_ms),
            transfer.items.to_string(),
            transfer.table.as_ref().map(table_text).unwrap_or_default(),
            state_text(transfer.state(), progress, &error),
        ]
    }));
    Ok(columns(&rows))
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::{RecoveryGap, TransferKind};

    use super::*;

    #[test]
    fn a_running_transfer_shows_its_progress_and_its_error() {
        let transfer = Transfer {
            id: "t-1".into(),
            kind: TransferKind::Export.into(),
            state: TransferState::Running.into(),
            progress: Some(WorkProgress {
                percent_done: 40,
                seconds_left: Some(120),
            }),
            error: "cannot\nconnect".into(),
            ..Transfer::default()
        };
        let text = transfers(&[transfer], Format::Table).expect("formatted");
        let expected = "Running (40% done, 2 minutes left): cannot connect";
        assert!(text.contains("Export") && text.contains(expected), "{text}");
    }

    #[test]
    fn printed_times_lie_within_the_recovery_window() {
        let table = TableName {
            account: ACCOUNT_DEFAULT.into(),
            name: "bookings".into(),
        };
        let listed = ListBackupsResponse {
            backups: vec![Backup {
                id: "b-1".into(),
                cluster_id: "c-1".into(),
                state: BackupState::Creating.into(),
                tables: vec![table.clone()],
                progress: Some(WorkProgress {
                    percent_done: 40,
                    seconds_left: Some(120),
                }),
                error: "timeout".into(),
                ..Backup::default()
            }],
            windows: vec![RecoveryWindow {
                cluster_id: "c-1".into(),
                table: Some(table),
                earliest_ms: 1_200,
                latest_ms: 9_900,
                gaps: vec![RecoveryGap {
                    table: None,
                    start_ms: 4_500,
                    end_ms: 6_500,
                }],
                table_deleted: false,
            }],
            truncated: false,
            unreadable: vec!["key 1 is missing".into()],
        };
        let text = backups(&listed, true, Format::Table).expect("formatted");
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "cluster c-1",
            "not listed: key 1 is missing",
            "bookings Creating (40% done, 2 minutes left): timeout",
            "bookings 1970-01-01T00:00:02Z 1970-01-01T00:00:09Z",
            "gap from 1970-01-01T00:00:04Z to 1970-01-01T00:00:07Z",
        ] {
            assert!(words.contains(expected), "{expected} in {text}");
        }
        let json = backups(&listed, false, Format::Json).expect("formatted");
        let json: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(json["windows"][0]["earliest"], "1970-01-01T00:00:02Z");
        assert_eq!(json["backups"][0]["time"], Value::Null);
    }
}
