//! Chooses the archives and the time of a point-in-time restore.
//!
//! A table's name may have several windows: before and after a gap, or of tables that were deleted
//! and created again. A restore of all tables fails rather than leave out a table that existed at
//! the time and was meant to be protected.

use std::collections::BTreeMap;

use kv_core::meta::backup::{
    ArchiveState, BackupCommand, Job, JobTable, SuspectArchive, Totals, without_holes,
};
use kv_core::meta::records::{TRANSACTIONS_ACCOUNT, Table};
use kv_core::time::HlcTimestamp;

use super::{Origin, Selection, skipped_tables};
use crate::archives::listed_state;
use crate::catalog::{self, Window};
use crate::task::POLL;
use crate::{Error, Host, Result};

/// How often a request looks for the beginning of a window that was just opened.
const BEGIN_POLLS: u32 = 50;
/// Healthy windows end up to two archiving intervals and this many ms apart.
const SKEW_MS: u64 = 10_000;
/// The number of tables whose loss an error names.
const LOSSES_MAX: usize = 20;
/// How many backups of another cluster are read to learn of its tables without a window.
const BACKUPS_READ_MAX: usize = 100;

fn wall_ms(timestamp: u64) -> u64 {
    HlcTimestamp(timestamp).wall_ms()
}

impl Window {
    /// Returns the last time that a request can name. A request for the latest time never gets the
    /// writes that a rollback has discarded.
    fn reach(&self) -> u64 {
        self.latest.max(self.continued)
    }

    /// Returns the periods that can be restored, in order.
    fn periods(&self) -> Vec<(u64, u64)> {
        let periods = without_holes(self.earliest, self.reach(), &self.holes);
        periods.into_iter().filter(|_| self.latest > 0).collect()
    }

    /// Returns the last time of this history that can be restored, or 0.
    fn latest_intact(&self) -> u64 {
        let periods = without_holes(self.earliest, self.latest, &self.holes);
        periods.last().map_or(0, |period| period.1)
    }

    fn contains(&self, time: u64) -> bool {
        self.latest > 0 && (self.earliest..=self.reach()).contains(&time)
    }

    fn is_current(&self) -> bool {
        matches!(self.state, ArchiveState::Open | ArchiveState::Interrupted)
    }
}

/// Returns the fields of a job that reads tables at `time_ms`, or at their latest common time.
pub(super) async fn at(
    host: &dyn Host,
    origin: Option<&Origin>,
    tables: &[Selection],
    time_ms: Option<u64>,
) -> Result<Job> {
    let is_wanted =
        |table: &Table| tables.is_empty() || tables.iter().any(|wanted| wanted.matches(table));
    let (location, windows) = match origin {
        Some(origin) => {
            let bucket = host.bucket(&origin.location)?;
            (
                origin.location.clone(),
                match tables {
                    [] => catalog::windows(&*bucket, &origin.timeline).await?,
                    _ => catalog::windows_of(&*bucket, &origin.timeline, &is_wanted).await?,
                },
            )
        }
        None => {
            let location = host.location().ok_or(Error::NoLocation)?;
            let windows = own_windows(host, &location, tables).await?;
            (location, windows)
        }
    };
    if let Some(ms) = time_ms.filter(|_| origin.is_none()) {
        verify_holes_at(host, &windows, ms).await;
    }
    let (time, chosen) = choose(&windows, tables, time_ms, host.settings().interval_ms)?;
    let view = host.view();
    let live = view.state.tables.values().filter(|table| {
        origin.is_none() && !table.is_closed() && table.account != TRANSACTIONS_ACCOUNT
    });
    let (backed_up, corrupt) = match origin.filter(|_| tables.is_empty()) {
        Some(origin) => last_backed_up(&*host.bucket(&location)?, &origin.timeline).await?,
        None => (Vec::new(), None),
    };
    let known = windows.iter().map(|window| &window.definition);
    let known = known
        .chain(live)
        .chain(&backed_up)
        .filter(|_| tables.is_empty());
    let mut skipped = skipped_tables(known, chosen.iter().map(|window| &window.definition));
    skipped.extend(corrupt.map(|name| format!("any that only the corrupt object {name} lists")));
    let tables = chosen.into_iter().map(|window| JobTable {
        definition: window.definition.clone(),
        archive: if origin.is_some() { 0 } else { window.archive },
        directory: window.directory.clone(),
        totals: Totals {
            bytes: window.table_bytes,
            ..Default::default()
        },
        ..Default::default()
    });
    Ok(Job {
        location,
        tables: tables.collect(),
        time,
        skipped,
        ..Default::default()
    })
}

/// Returns the tables in the newest of another cluster's backups. The bucket has no other record of
/// the tables without point-in-time recovery.
///
/// Also returns the name of a corrupt manifest. The restore does not need it, and continues.
async fn last_backed_up(
    bucket: &dyn crate::Bucket,
    timeline: &str,
) -> Result<(Vec<Table>, Option<String>)> {
    let (mut newest, mut corrupt) = (Job::default(), None);
    let ids = catalog::backup_ids(bucket, timeline).await?;
    for id in ids.iter().rev().take(BACKUPS_READ_MAX) {
        match catalog::backup(bucket, timeline, id).await {
            Ok(backup) if !backup.from_client && backup.time > newest.time => newest = backup,
            // A backup whose key is lost must not prevent the restore of a window.
            Err(Error::Key(_)) => {}
            Err(Error::Corrupt { name, .. }) => corrupt = corrupt.or(Some(name)),
            Err(error) if !error.is_permanent() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    let tables = newest.tables.into_iter().map(|it| it.definition);
    Ok((tables.collect(), corrupt))
}

/// Asks for a new verification of the holes at a time, because their objects may be back.
async fn verify_holes_at(host: &dyn Host, windows: &[Window], time_ms: u64) {
    let time = end_of_millisecond(&[], time_ms);
    let has_hole = |it: &&Window| it.contains(time) && it.holes.iter().any(|h| h.contains(time));
    let damaged: Vec<u64> = windows
        .iter()
        .filter(has_hole)
        .map(|it| it.archive)
        .collect();
    for archive in damaged {
        // The request fails in any case, and its error says more than this one would.
        let suspect = SuspectArchive { archive, time };
        let _ = host.command(BackupCommand::SuspectArchive(suspect)).await;
    }
}

/// Returns the windows of this cluster's selected tables from the metadata.
async fn own_windows(host: &dyn Host, location: &str, tables: &[Selection]) -> Result<Vec<Window>> {
    let mut windows = listed_windows(host, location, tables);
    for _ in 0..BEGIN_POLLS {
        if !windows
            .iter()
            .any(|w| w.state == ArchiveState::Open && w.latest == 0)
        {
            break;
        }
        host.sleep(POLL.as_micros() as u64).await;
        windows = listed_windows(host, location, tables);
    }
    for table in tables {
        let has_window = windows
            .iter()
            .any(|window| table.matches(&window.definition));
        if !has_window
            && host
                .view()
                .state
                .table_named(&table.account, &table.name)
                .is_none()
        {
            return Err(Error::TableNotFound(table.name.clone()));
        }
    }
    Ok(windows)
}

fn listed_windows(host: &dyn Host, location: &str, tables: &[Selection]) -> Vec<Window> {
    let (view, now_ms, day_ms) = (host.view(), host.now().wall_ms, host.settings().day_ms);
    let archives = view.state.archives.values();
    let archives =
        archives.filter(|archive| archive.is_continuous() && archive.location == location);
    let windows = archives.filter_map(|archive| {
        let table = archive
            .definition
            .as_ref()
            .or(view.state.tables.get(&archive.table))?;
        let latest = if archive.begins > 0 {
            archive.latest()
        } else {
            0
        };
        let oldest =
            HlcTimestamp::from_wall(now_ms.saturating_sub(u64::from(archive.days) * day_ms));
        (tables.is_empty() || tables.iter().any(|wanted| wanted.matches(table))).then(|| Window {
            definition: table.saved_definition(),
            directory: archive.directory.clone(),
            archive: archive.id,
            state: listed_state(&view.state, archive),
            earliest: archive.begins.max(oldest.0).min(latest),
            latest,
            continued: archive.continued,
            table_bytes: archive.table_bytes,
            holes: archive.holes.clone(),
            damage: None,
        })
    });
    windows.collect()
}

/// Returns the HLC timestamp of a restore and a window for each table, in the order of `tables`.
fn choose<'a>(
    windows: &'a [Window],
    tables: &[Selection],
    time_ms: Option<u64>,
    interval_ms: u64,
) -> Result<(u64, Vec<&'a Window>)> {
    let mut by_name: BTreeMap<(&str, &str), Vec<&Window>> = BTreeMap::new();
    for window in windows {
        let table = &window.definition;
        by_name
            .entry((&table.account, &table.name))
            .or_default()
            .push(window);
    }
    // A window whose catalog entry is damaged may be that of any table.
    let unnamed = by_name.get(&("", "")).and_then(|all| all[0].damage.clone());
    let mut named: Vec<&[&Window]> = Vec::new();
    for table in tables {
        let found = by_name.get(&(table.account.as_str(), table.name.as_str()));
        named.push(found.ok_or_else(|| {
            unnamed
                .clone()
                .unwrap_or_else(|| Error::NoRecovery(table.name.clone()))
        })?);
    }
    let is_all = tables.is_empty();
    if is_all {
        unnamed.map_or(Ok(()), Err)?;
        named.extend(by_name.values().map(Vec::as_slice));
    }
    let time = match time_ms {
        Some(ms) => end_of_millisecond(&named, ms),
        None => latest(&named, is_all, interval_ms)?,
    };
    let mut chosen = Vec::new();
    for windows in named {
        let mut existing = windows
            .iter()
            .filter(|w| w.definition.created_ms <= wall_ms(time));
        let is_absent = existing
            .next_back()
            .is_none_or(|w| !w.is_current() && w.latest < time);
        match windows.iter().rfind(|window| window.contains(time)) {
            Some(Window {
                damage: Some(error),
                ..
            }) => return Err(error.clone()),
            Some(window) if window.holes.iter().any(|hole| hole.contains(time)) => {
                return Err(outside(windows, time));
            }
            Some(window) => chosen.push(*window),
            None if is_all && is_absent => {}
            None => return Err(outside(windows, time)),
        }
    }
    if chosen.is_empty() {
        Err(Error::InvalidTime(
            "no table has a recovery window at that time: check the location and the time, or use a backup".to_owned(),
        ))
    } else {
        Ok((time, chosen))
    }
}

/// Returns the last HLC timestamp of a millisecond, or the end of a window that ends within it.
fn end_of_millisecond(named: &[&[&Window]], ms: u64) -> u64 {
    let ms = ms.min(wall_ms(u64::MAX) - 1);
    let ends = named
        .iter()
        .flat_map(|windows| windows.iter())
        .flat_map(|window| window.periods())
        .map(|period| period.1);
    let end = ends.filter(|latest| wall_ms(*latest) == ms && ms > 0).min();
    end.unwrap_or(HlcTimestamp::from_wall(ms + 1).0 - 1)
}

/// Returns the earliest of the tables' latest times. Of all tables, only protected ones count.
///
/// # Errors
/// [`Error::InvalidTime`], also if one table would take the others back by more than their windows
/// normally differ. The user must then name a time.
fn latest(named: &[&[&Window]], is_all: bool, interval_ms: u64) -> Result<u64> {
    let mut ends = Vec::new();
    for windows in named {
        let Some(last) = windows.last().filter(|last| last.is_current() || !is_all) else {
            continue;
        };
        let own = windows
            .iter()
            .filter(|window| window.definition.uuid == last.definition.uuid);
        match own
            .map(|window| window.latest_intact())
            .max()
            .filter(|latest| *latest > 0)
        {
            Some(time) => ends.push(End {
                time,
                table: &last.definition.name,
                is_advancing: last.state == ArchiveState::Open && last.latest == time,
            }),
            None => {
                return Err(Error::InvalidTime(format!(
                    "table {} has no restorable time, because its first scan is not complete: retry later, or name the other tables",
                    last.definition.name
                )));
            }
        }
    }
    ends.sort_by_key(|end| end.time);
    let Some(first) = ends.first() else {
        return Ok(u64::MAX);
    };
    let loss_ms = |end: &End<'_>| wall_ms(end.time) - wall_ms(first.time);
    let loses = |end: &End<'_>| {
        if end.is_advancing && !first.is_advancing {
            loss_ms(end) > 0
        } else {
            loss_ms(end) > 2 * interval_ms + SKEW_MS
        }
    };
    if !ends.iter().any(loses) {
        return Ok(first.time);
    }
    let losers: Vec<&End<'_>> = ends.iter().rev().filter(|end| loss_ms(end) > 0).collect();
    let losses = losers.iter().take(LOSSES_MAX).map(|end| {
        let loss = jiff::SignedDuration::from_secs(loss_ms(end).div_ceil(1000) as i64);
        format!("{} would lose {loss:#}", end.table)
    });
    let mut losses: Vec<String> = losses.collect();
    if losers.len() > LOSSES_MAX {
        losses.push(format!(
            "{} more would lose less",
            losers.len() - LOSSES_MAX
        ));
    }
    let (table, time) = (first.table, date(first.time));
    Err(Error::InvalidTime(format!(
        "table {table} can be restored only up to {time}: name that time to take all tables back to it, or restore {table} separately. Of their latest writes, {}",
        losses.join(", ")
    )))
}

/// The latest time to which a table can be restored.
struct End<'a> {
    time: u64,
    table: &'a str,
    /// The window is open, and has no hole at its end.
    is_advancing: bool,
}

pub(super) fn date(timestamp: u64) -> String {
    match jiff::Timestamp::from_millisecond(wall_ms(timestamp) as i64) {
        Ok(date) => date.to_string(),
        Err(_) => "the distant future".to_owned(),
    }
}

fn outside(windows: &[&Window], time: u64) -> Error {
    let usable = windows.iter().flat_map(|window| window.periods());
    let periods = usable.map(|(first, last)| format!("from {} to {}", date(first), date(last)));
    let periods = match periods.collect::<Vec<_>>().join(", or ") {
        none if none.is_empty() => "it has no restorable time yet".to_owned(),
        periods => format!("choose a time {periods}"),
    };
    let name = &windows[0].definition.name;
    let mut holes = windows.iter().flat_map(|window| &window.holes);
    let hole = holes.find(|hole| hole.contains(time));
    let cause = hole.map_or_else(String::new, |hole| format!(" ({})", hole.error));
    Error::InvalidTime(format!(
        "table {name} cannot be restored to {}{cause}: {periods}",
        date(time)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table `name` was created at the first time, and the window spans the other two, in ms.
    fn window(name: &str, state: ArchiveState, [created_ms, earliest, latest]: [u64; 3]) -> Window {
        Window {
            definition: Table {
                name: name.to_owned(),
                uuid: created_ms.to_string(),
                created_ms,
                ..Default::default()
            },
            directory: format!("{name}{earliest}"),
            archive: 0,
            state,
            earliest: earliest << 16,
            latest: latest << 16,
            continued: 0,
            table_bytes: 0,
            holes: Vec::new(),
            damage: None,
        }
    }

    fn chosen(names: &[&str], time_ms: Option<u64>) -> Option<(u64, String)> {
        let windows = [
            window("gap", ArchiveState::Interrupted, [1, 10, 30]),
            window("deleted", ArchiveState::TableDeleted, [1, 10, 60]),
            window("gap", ArchiveState::Open, [1, 50, 100]),
            window("new", ArchiveState::Open, [70, 80, 95]),
        ];
        let select = |name: &&str| Selection {
            name: (*name).to_owned(),
            ..Default::default()
        };
        let tables: Vec<Selection> = names.iter().map(select).collect();
        let (time, chosen) = choose(&windows, &tables, time_ms, 1000).ok()?;
        let directories: Vec<&str> = chosen.iter().map(|w| w.directory.as_str()).collect();
        Some((wall_ms(time), directories.join(" ")))
    }

    #[test]
    fn named_tables_need_a_window_at_the_time() {
        assert_eq!(chosen(&["gap"], Some(30)), Some((30, "gap10".into())));
        assert_eq!(chosen(&["gap"], Some(50)), Some((50, "gap50".into())));
        for ms in [0, 9, 31, 49, 101, u64::MAX] {
            assert_eq!(chosen(&["gap"], Some(ms)), None, "{ms}");
        }
        // The latest common time would take `gap` back, so it must be named.
        assert_eq!(chosen(&["gap", "deleted"], None), None);
        assert_eq!(
            chosen(&["gap", "deleted"], Some(60)),
            Some((60, "gap50 deleted10".into()))
        );
        assert_eq!(chosen(&["unknown"], None), None);
    }

    #[test]
    fn discarded_history_is_restored_only_to_a_named_time() {
        let windows = [Window {
            continued: 40 << 16,
            ..window("t", ArchiveState::Interrupted, [1, 10, 30])
        }];
        let time_ms = |asked| Some(wall_ms(choose(&windows, &[], asked, 1000).ok()?.0));
        assert_eq!(
            [None, Some(35), Some(40), Some(41)].map(time_ms),
            [Some(30), Some(35), Some(40), None]
        );
    }

    #[test]
    fn a_damaged_time_is_rejected_also_for_a_deleted_table() {
        let mut windows = [
            window("deleted", ArchiveState::TableDeleted, [1, 10, 60]),
            window("live", ArchiveState::Interrupted, [1, 10, 90]),
        ];
        for (window, first) in windows.iter_mut().zip([50 << 16, 80 << 16]) {
            let (last, error) = (u64::MAX, String::new());
            window.holes = vec![kv_core::meta::backup::Hole { first, last, error }];
        }
        let time_ms = |asked| Some(wall_ms(choose(&windows, &[], asked, 1000).ok()?.0));
        assert_eq!(
            [Some(49), Some(55), None, Some(85)].map(time_ms),
            [Some(49), None, Some(79), None]
        );
    }

    #[test]
    fn all_tables_are_those_that_existed_at_the_time() {
        assert_eq!(chosen(&[], None), Some((95, "gap50 new80".into())));
        assert_eq!(chosen(&[], Some(20)), Some((20, "deleted10 gap10".into())));
        // One table is in its gap, or existed without a window.
        assert_eq!(chosen(&[], Some(40)), None);
        assert_eq!(chosen(&[], Some(75)), None);
    }

    #[test]
    fn a_corrupt_manifest_is_reported() {
        let bucket = crate::MemoryBucket::default();
        let name = crate::format::backup_name("t", "b");
        bucket.objects.lock().insert(name.clone(), "?".into());
        let found = futures::FutureExt::now_or_never(last_backed_up(&bucket, "t"));
        assert_eq!(found, Some(Ok((Vec::new(), Some(name)))));
    }
}
