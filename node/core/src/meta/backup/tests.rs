//! Tests of the backup commands.

use super::*;
use crate::meta::MetaState;
use crate::meta::fixtures::{apply, attribute, named, single_node_cluster};
use crate::meta::records::TableState;
use crate::meta::regions::{
    CreateReplica, GlobalUpdate, GlobalUpdates, MemberState, MergeMember, RegionChange, TableMember,
};
use crate::meta::wire::{Change, CreateTable, Outcome, TableName};

const NOW_MS: u64 = 100 * DAY_MS;

fn run(state: &mut MetaState, command: BackupCommand) -> Outcome {
    apply(state, command.at(NOW_MS))
}

#[track_caller]
fn accept(state: &mut MetaState, command: BackupCommand) -> u64 {
    let outcome = run(state, command);
    assert_eq!(
        outcome.rejection(),
        MetaRejection::None,
        "{}",
        outcome.message
    );
    outcome.value
}

fn new_table(name: &str) -> CreateTable {
    CreateTable {
        table: TableName {
            name: name.into(),
            ..named()
        },
        hash: attribute("k"),
        ..Default::default()
    }
}

/// Returns a cluster with the active table of [`named`], and that table's ID.
fn with_table() -> (MetaState, u64) {
    let mut state = single_node_cluster();
    let id = apply(&mut state, Change::CreateTable(new_table("t"))).value;
    apply(&mut state, Change::TableReady(id));
    (state, id)
}

fn job(state: &MetaState, kind: JobKind, uid: &str, archive: u64) -> StartJob {
    let table = JobTable {
        definition: state.table_named("a", "t").unwrap().clone(),
        archive,
        ..Default::default()
    };
    StartJob {
        job: Job {
            uid: uid.into(),
            kind: kind as i32,
            location: "here".into(),
            tables: vec![table],
            ..Default::default()
        },
        targets: Vec::from_iter((kind == JobKind::Restore).then(|| new_table(uid))),
    }
}

/// Moves a job through `phases`, with one task each, at the time `time_ms`.
fn advance(state: &mut MetaState, id: u64, phases: &[Phase], time_ms: u64) {
    for to in phases {
        let job = &state.jobs[&id];
        let advance = AdvanceJob {
            job: id,
            from: job.phase,
            to: *to as i32,
            time: time_ms << 16,
            scan_end: time_ms << 16,
            tables: job.tables.clone(),
            tasks: vec![Task::default()],
            ..Default::default()
        };
        accept(state, BackupCommand::Advance(advance));
    }
}

const SCAN: [Phase; 4] = [
    Phase::Scanning,
    Phase::Archiving,
    Phase::Verifying,
    Phase::Done,
];

/// Opens an archive for recovery whose window spans the two times. Returns its ID.
fn archive_between(state: &mut MetaState, table: u64, begins_ms: u64, latest_ms: u64) -> u64 {
    let location = "here".to_owned();
    accept(
        state,
        BackupCommand::SetRecovery(SetRecovery {
            table: named(),
            days: 7,
            location: location.clone(),
        }),
    );
    accept(
        state,
        BackupCommand::OpenArchive(OpenArchive { table, location }),
    );
    let archive = state.open_recovery(&state.tables[&table]).unwrap().id;
    let start = job(state, JobKind::Scan, "scan", archive);
    let scan = accept(state, BackupCommand::Start(start));
    advance(state, scan, &SCAN, begins_ms);
    accept(
        state,
        BackupCommand::Checkpointed(Checkpointed {
            archive,
            resolved: latest_ms << 16,
            ..Default::default()
        }),
    );
    archive
}

fn close(state: &mut MetaState, archive: u64, why: ArchiveState) {
    accept(
        state,
        BackupCommand::CloseArchive(CloseArchive {
            archive,
            state: why as i32,
            message: "why".into(),
        }),
    );
}

#[test]
fn table_cannot_be_deleted_until_its_backup_has_the_log() {
    let (mut state, table) = with_table();
    let start = job(&state, JobKind::Backup, "b", 0);
    let id = accept(&mut state, BackupCommand::Start(start.clone()));
    assert_eq!(accept(&mut state, BackupCommand::Start(start)), id);
    assert_eq!(state.tables[&table].change_log_consumers().count(), 1);
    advance(&mut state, id, &SCAN[..2], 5);
    assert_eq!(
        apply(&mut state, Change::DeleteTable(named())).rejection(),
        MetaRejection::InUse
    );
    advance(&mut state, id, &SCAN[2..3], 5);
    assert!(state.archives.is_empty() && state.tables[&table].backup.is_none());
    assert_eq!(
        apply(&mut state, Change::DeleteTable(named())).rejection(),
        MetaRejection::None
    );
}

#[test]
fn rejected_start_changes_nothing() {
    let (mut state, _) = with_table();
    let before = state.clone();
    let mut clone = job(&state, JobKind::Clone, "c", 0);
    clone.targets = vec![new_table("t")];
    assert_eq!(
        run(&mut state, BackupCommand::Start(clone)).rejection(),
        MetaRejection::InUse
    );
    for uid in ["", "..", "a/b"] {
        let start = job(&state, JobKind::Backup, uid, 0);
        assert_eq!(
            run(&mut state, BackupCommand::Start(start)).rejection(),
            MetaRejection::Invalid
        );
    }
    assert_eq!(state, before);
}

#[test]
fn restore_pins_its_backup_and_leaves_nothing_when_cancelled() {
    let (mut state, _) = with_table();
    let start = job(&state, JobKind::Backup, "b", 0);
    let backup = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, backup, &SCAN, 5);
    let mut start = job(&state, JobKind::Restore, "r", 0);
    start.job.source_uid = "b".into();
    let restore = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, restore, &[Phase::Loading], 5);
    let target = state.table_named("a", "r").unwrap().clone();
    assert!(target.is_loading());
    assert_eq!(
        run(&mut state, BackupCommand::Delete(backup)).rejection(),
        MetaRejection::InUse
    );
    accept(&mut state, BackupCommand::Cancel(restore));
    assert!(state.table_named("a", "r").is_none() && state.groups_of(target.id).count() == 0);
    assert!(state.tasks.is_empty() && state.jobs[&restore].location.is_empty());
    accept(&mut state, BackupCommand::Delete(backup));
    accept(&mut state, BackupCommand::Purged(backup));
    assert!(state.job_named(JobKind::Backup, "b").is_none());
}

#[test]
fn only_one_of_two_reports_counts() {
    let (mut state, _) = with_table();
    let start = job(&state, JobKind::Restore, "r", 0);
    let id = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, id, &[Phase::Loading], 5);
    let report = BackupCommand::Report(ReportTask {
        task: state.jobs[&id].first_task,
        reports: 0,
        progress: TaskProgress {
            done_ppm: 250_000,
            ..Default::default()
        },
    });
    accept(&mut state, report.clone());
    assert_eq!(run(&mut state, report).rejection(), MetaRejection::Stale);
    let progress = state.job_progress(&state.jobs[&id], NOW_MS + 9_900);
    assert_eq!((progress.percent, progress.seconds_left), (24, Some(31)));
}

#[test]
fn interruption_is_reported_as_a_gap() {
    let (mut state, table) = with_table();
    let first = archive_between(&mut state, table, NOW_MS + 10, NOW_MS + 20);
    close(&mut state, first, ArchiveState::Interrupted);
    assert_eq!(state.tables[&table].change_log_consumers().count(), 0);
    let window = state.recovery_window(table, NOW_MS + 25).unwrap();
    assert!(window.is_interrupted && window.error == "why");
    assert_eq!(window.gaps, [(NOW_MS + 20, 0)]);
    assert_eq!(state.backup_lag_ms(NOW_MS + 25), 5);
    archive_between(&mut state, table, NOW_MS + 30, NOW_MS + 40);
    let expected = RecoveryWindow {
        earliest_ms: NOW_MS + 10,
        latest_ms: NOW_MS + 40,
        gaps: vec![(NOW_MS + 20, NOW_MS + 30)],
        is_interrupted: false,
        error: String::new(),
    };
    assert_eq!(state.recovery_window(table, NOW_MS + 45), Some(expected));
}

#[test]
fn times_expire_only_while_no_job_reads_them() {
    let (mut state, table) = with_table();
    let archive = archive_between(&mut state, table, 10, 50);
    let restore_at = |state: &MetaState, uid| {
        let mut start = job(state, JobKind::Restore, uid, archive);
        start.job.time = 20 << 16;
        BackupCommand::Start(start)
    };
    let expire = BackupCommand::ExpireArchive(ExpireArchive {
        archive,
        begins: 30 << 16,
    });
    let (early, late) = (restore_at(&state, "early"), restore_at(&state, "late"));
    let restore = accept(&mut state, early);
    assert_eq!(
        run(&mut state, expire.clone()).rejection(),
        MetaRejection::Stale
    );
    accept(&mut state, BackupCommand::Cancel(restore));
    accept(&mut state, expire);
    assert_eq!(
        run(&mut state, late).rejection(),
        MetaRejection::FailedPrecondition
    );
}

#[test]
fn deleted_table_is_listed_as_a_backup_until_it_expires() {
    let (mut state, table) = with_table();
    let archive = archive_between(&mut state, table, 10, 50);
    apply(&mut state, Change::DeleteTable(named()));
    close(&mut state, archive, ArchiveState::TableDeleted);
    let backup = state.jobs.values().next().unwrap();
    assert_eq!(
        (backup.name.as_str(), backup.expires_ms),
        ("t$DeletedTableBackup", 50 + 7 * DAY_MS)
    );
    accept(
        &mut state,
        BackupCommand::ExpireArchive(ExpireArchive { archive, begins: 0 }),
    );
    accept(&mut state, BackupCommand::RemoveArchive(archive));
    assert!(state.jobs.is_empty() && state.archives.is_empty());
}

#[test]
fn table_that_is_deleted_during_a_gap_is_listed_too() {
    let (mut state, table) = with_table();
    let archive = archive_between(&mut state, table, 10, 50);
    close(&mut state, archive, ArchiveState::Interrupted);
    apply(&mut state, Change::DeleteTable(named()));
    assert_eq!(
        Vec::from_iter(state.jobs.values().map(|job| job.time)),
        [50 << 16]
    );
}

#[test]
fn lag_grows_until_the_first_scan_is_verified() {
    let (mut state, table) = with_table();
    accept(
        &mut state,
        BackupCommand::SetRecovery(SetRecovery {
            table: named(),
            days: 1,
            location: "here".into(),
        }),
    );
    let archive = state.tables[&table].archives()[0].id;
    let start = job(&state, JobKind::Scan, "scan", archive);
    let id = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, id, &SCAN[..3], NOW_MS + 90);
    accept(
        &mut state,
        BackupCommand::Note(Failure {
            id,
            message: "stuck".into(),
            ..Default::default()
        }),
    );
    assert_eq!(state.backup_lag_ms(NOW_MS + 100), 100);
    assert_eq!(state.recovery_window(table, NOW_MS).unwrap().error, "stuck");
    advance(&mut state, id, &SCAN[3..], NOW_MS + 90);
    assert_eq!(state.backup_lag_ms(NOW_MS + 100), 10);
}

#[test]
fn clients_leave_room_for_the_administrator() {
    let (mut state, _) = with_table();
    let mut start = job(&state, JobKind::Backup, "", 0);
    start.job.tables.clear();
    let mut started = |from_client, numbers: std::ops::Range<u32>| {
        let accepted = numbers.filter(|n| {
            (start.job.uid, start.job.from_client) = (n.to_string(), from_client);
            run(&mut state, BackupCommand::Start(start.clone())).rejection() == MetaRejection::None
        });
        accepted.count()
    };
    assert_eq!((started(true, 0..60), started(false, 60..120)), (50, 50));
    let restore = job(&state, JobKind::Restore, "r", 0);
    accept(&mut state, BackupCommand::Start(restore));
}

#[test]
fn clients_cannot_take_all_open_archives_of_a_table() {
    let (mut state, _) = with_table();
    let mut start = job(&state, JobKind::Backup, "", 0);
    let mut started = |from_client, numbers: std::ops::Range<u32>| {
        let accepted = numbers.filter(|n| {
            (start.job.uid, start.job.from_client) = (n.to_string(), from_client);
            run(&mut state, BackupCommand::Start(start.clone())).rejection() == MetaRejection::None
        });
        accepted.count()
    };
    assert_eq!((started(true, 0..20), started(false, 20..40)), (12, 4));
}

#[test]
fn enabling_recovery_again_and_again_is_bounded() {
    let (mut state, _) = with_table();
    let set = |days: u32| {
        BackupCommand::SetRecovery(SetRecovery {
            table: named(),
            days,
            location: "here".into(),
        })
    };
    for _ in 0..100 {
        accept(&mut state, set(7));
        accept(&mut state, set(0));
    }
    assert_eq!(run(&mut state, set(7)).rejection(), MetaRejection::Limit);
    let start = job(&state, JobKind::Backup, "b", 0);
    accept(&mut state, BackupCommand::Start(start));
}

#[test]
fn backup_of_a_deleted_table_goes_with_a_scan_that_fails_its_verification() {
    let (mut state, table) = with_table();
    let set = SetRecovery {
        table: named(),
        days: 1,
        location: "here".into(),
    };
    accept(&mut state, BackupCommand::SetRecovery(set));
    let archive = state.tables[&table].archives()[0].id;
    let start = job(&state, JobKind::Scan, "scan", archive);
    let id = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, id, &SCAN[..3], 10);
    apply(&mut state, Change::DeleteTable(named()));
    close(&mut state, archive, ArchiveState::TableDeleted);
    assert!(state.jobs.values().any(|job| job.expires_ms > 0));
    let failure = Failure {
        id,
        ..Default::default()
    };
    accept(&mut state, BackupCommand::Fail(failure));
    accept(&mut state, BackupCommand::RemoveArchive(archive));
    assert!(state.jobs.is_empty() && state.archives.is_empty());
}

#[test]
fn records_survive_a_snapshot() {
    let (mut state, _) = with_table();
    let start = job(&state, JobKind::Backup, "b", 0);
    let id = accept(&mut state, BackupCommand::Start(start));
    advance(&mut state, id, &SCAN[..1], 5);
    let mut copy = MetaState::default();
    for row in state.rows() {
        copy.put_row(&row.key, row.value).unwrap();
    }
    assert_eq!(
        (copy.archives.len(), copy.jobs.len(), copy.tasks.len()),
        (1, 1, 1)
    );
    assert_eq!(copy, state);
}

fn other_member() -> TableMember {
    TableMember {
        id: 5,
        region: "west".into(),
        state: MemberState::Active as i32,
    }
}

/// Like [`with_table`], but the table has a replica in another region.
fn with_global_table() -> (MetaState, u64) {
    let (mut state, table) = with_table();
    let member = other_member();
    let merge = RegionChange::MergeMember(MergeMember { table, member });
    apply(&mut state, merge.into());
    assert_eq!(state.tables[&table].replicas().len(), 1);
    (state, table)
}

#[test]
fn backup_and_deletion_of_a_replica_exclude_each_other() {
    let (mut state, table) = with_global_table();
    let start = job(&state, JobKind::Backup, "b", 0);
    let id = accept(&mut state, BackupCommand::Start(start));
    let outcome = apply(&mut state, Change::DeleteTable(named()));
    assert_eq!(outcome.rejection(), MetaRejection::InUse);
    advance(&mut state, id, &SCAN, 5);
    apply(&mut state, Change::DeleteTable(named()));
    assert!(state.tables[&table].is_leaving_for_deletion());
    let start = job(&state, JobKind::Backup, "c", 0);
    let outcome = run(&mut state, BackupCommand::Start(start));
    assert_eq!(outcome.rejection(), MetaRejection::InUse);
}

#[test]
fn deleted_replica_is_listed_as_a_backup_of_a_regional_table() {
    let (mut state, table) = with_global_table();
    let archive = archive_between(&mut state, table, 10, 50);
    apply(&mut state, Change::DeleteTable(named()));
    let tables = vec![GlobalUpdate {
        table,
        global: state.tables[&table].live_global().unwrap().clone(),
        deletes: true,
    }];
    apply(
        &mut state,
        RegionChange::Update(GlobalUpdates { tables }).into(),
    );
    assert_eq!(state.tables[&table].state(), TableState::Deleting);
    close(&mut state, archive, ArchiveState::TableDeleted);
    let backup = state.jobs.values().next().unwrap();
    assert_eq!(backup.name, "t$DeletedTableBackup");
    assert!(backup.tables[0].definition.global.is_none());
}

#[test]
fn joining_replica_cannot_be_backed_up() {
    let mut state = single_node_cluster();
    let replica = CreateReplica {
        table: new_table("t"),
        member: TableMember {
            id: 9,
            ..Default::default()
        },
        members: vec![other_member()],
        ..Default::default()
    };
    apply(&mut state, RegionChange::CreateReplica(replica).into());
    let table = state.table_named("a", "t").unwrap().id;
    apply(&mut state, Change::TableReady(table));
    assert_eq!(state.tables[&table].state(), TableState::Active);
    let start = job(&state, JobKind::Backup, "b", 0);
    let outcome = run(&mut state, BackupCommand::Start(start));
    assert_eq!(outcome.rejection(), MetaRejection::InUse);
}

fn next_claim(state: &MetaState, location: &str) -> BackupCommand {
    BackupCommand::NextClaim(NextClaim {
        timeline: state.timeline().id,
        latest: state.timeline().claim(location),
        token: 9,
    })
}

fn fork(state: &MetaState) -> BackupCommand {
    BackupCommand::Fork(ForkTimeline {
        timeline: state.timeline().id,
        latest: state.timeline().claim("here"),
        new_id: 0x2a,
    })
}

#[test]
fn node_with_an_old_view_can_neither_claim_nor_fork() {
    let (mut state, _) = with_table();
    let (claim, fork) = (next_claim(&state, "here"), fork(&state));
    assert_eq!(accept(&mut state, claim.clone()), 1);
    for late in [claim, fork] {
        assert_eq!(run(&mut state, late).rejection(), MetaRejection::Stale);
    }
    assert_eq!(state.timeline_directory(), "c");
}

#[test]
fn claims_of_the_latest_locations_are_remembered() {
    let (mut state, _) = with_table();
    let numbers = ["a", "b", "a", "c", "d", "e", "a", "b"].map(|location| {
        let claim = next_claim(&state, location);
        accept(&mut state, claim)
    });
    assert_eq!(numbers, [1, 1, 2, 1, 1, 1, 3, 1]);
}

#[test]
fn fork_leaves_the_old_directories_and_ends_exports() {
    let (mut state, table) = with_table();
    let archive = archive_between(&mut state, table, 10, 50);
    let mut export = job(&state, JobKind::Export, "e", archive);
    export.job.time = 20 << 16;
    let export = accept(&mut state, BackupCommand::Start(export));
    let (old, new) = (
        job(&state, JobKind::Backup, "old", 0),
        job(&state, JobKind::Backup, "new", 0),
    );
    let old = accept(&mut state, BackupCommand::Start(old));
    let fork = fork(&state);
    accept(&mut state, fork);
    let new = accept(&mut state, BackupCommand::Start(new));
    assert_eq!(state.jobs[&export].state(), JobState::Failed);
    assert!(state.is_inherited(&state.archives[&archive].directory));
    assert!(state.is_stranded(&state.jobs[&old]) && !state.is_stranded(&state.jobs[&new]));
    assert!(state.jobs[&new].directory.starts_with("c-t0000002a/"));
}

#[test]
fn other_history_counts_only_until_the_cluster_has_resumed() {
    let (mut state, table) = with_table();
    let archive = archive_between(&mut state, table, 10, 50);
    // An ordinary restart is forgotten with the next claim. After the rollback, the cluster
    // restarts once more before it reaches the bucket.
    accept(&mut state, BackupCommand::Resume(20));
    let claim = next_claim(&state, "here");
    accept(&mut state, claim);
    accept(&mut state, BackupCommand::Resume(70));
    accept(&mut state, BackupCommand::Resume(80));
    let fork = fork(&state);
    accept(&mut state, fork);
    close(&mut state, archive, ArchiveState::Interrupted);
    for (found_ms, reach_ms) in [(60, 60), (90, 70)] {
        let resolved = found_ms << 16;
        let continued = ContinueArchive { archive, resolved };
        accept(&mut state, BackupCommand::ContinueArchive(continued));
        let archive = &state.archives[&archive];
        assert_eq!(
            (archive.latest(), archive.reach()),
            (50 << 16, reach_ms << 16)
        );
    }
}
