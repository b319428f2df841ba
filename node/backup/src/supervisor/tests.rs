use super::*;

fn task(from_client: bool) -> Activity {
    Activity::Task {
        is_scan: false,
        id: 2,
        job: 1,
        rank: 0,
        from_client,
    }
}

/// Tries to start tasks in two slots, and returns which of them have started.
fn started(from_clients: [bool; 5]) -> [bool; 5] {
    let mut pools = Pools {
        tasks_max: 2,
        ..Pools::default()
    };
    from_clients.map(|from_client| {
        let has_room = pools.has_room(task(from_client));
        if has_room {
            pools.add(task(from_client));
        }
        has_room
    })
}

#[test]
fn the_administrator_gets_one_more_slot_only_if_clients_hold_all() {
    assert_eq!(
        started([true, true, true, false, false]),
        [true, true, false, true, false]
    );
    assert_eq!(
        started([false, true, true, false, false]),
        [true, true, false, false, false]
    );
    assert_eq!(started([false; 5]), [true, true, false, false, false]);
}

#[test]
fn the_first_error_of_a_transfers_bucket_is_shown() {
    let shown = |kind: JobKind, error: &Error| {
        let job = Job {
            kind: kind as i32,
            ..Job::default()
        };
        failures_shown(Some(&job), error)
    };
    let unreachable = Error::Bucket("cannot connect".to_owned());
    assert_eq!(shown(JobKind::Export, &unreachable), 1);
    assert_eq!(shown(JobKind::Import, &unreachable), 1);
    assert_eq!(shown(JobKind::Backup, &unreachable), FAILURES_SHOWN);
    assert_eq!(
        shown(JobKind::Export, &Error::Changed("a split")),
        FAILURES_SHOWN
    );
}
