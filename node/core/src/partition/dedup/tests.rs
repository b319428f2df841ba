use super::*;
use crate::store::Op;

const GROUP: GroupId = GroupId(7);

fn id(number: u64) -> RequestId {
    RequestId { origin: 1, number }
}

fn request(number: u64, deadline: u64, floor: u64, outcome: &Bytes) -> DedupEntry {
    DedupEntry {
        id: id(number),
        deadline,
        floor,
        outcome: outcome.clone(),
        more: Vec::new(),
    }
}

/// Returns a table of requests with these deadlines.
fn table(deadlines: impl IntoIterator<Item = u64>, outcome: &Bytes) -> DedupTable {
    let mut table = DedupTable::default();
    for (number, deadline) in (1..).zip(deadlines) {
        table.load(number, request(number, deadline, 0, outcome));
    }
    table
}

#[test]
fn expired_requests_do_not_count_as_full() {
    let mut table = table([5, 5, 100, 6], &Bytes::new());
    assert!(!table.is_full(HlcTimestamp(1), 5) && table.is_full(HlcTimestamp(5), 4));
    assert!(!table.is_full(HlcTimestamp(6), 3) && table.is_full(HlcTimestamp(6), 2));
    // A distant deadline does not retain the requests that follow it.
    assert!(!table.is_full(HlcTimestamp(8), 2));
    table.evict_expired(GROUP, HlcTimestamp(8), &mut Batch::default());
    assert_eq!(table.len(), 1);
    table.evict_expired(GROUP, HlcTimestamp(101), &mut Batch::default());
    assert_eq!(table, DedupTable::default());
}

#[test]
fn stale_after_the_last_deadline() {
    let table = table([5, 20, 9], &Bytes::new());
    let is_stale = |time| table.is_stale(HlcTimestamp(time), 3 * ID_BYTES - 1);
    assert!(!is_stale(20) && is_stale(21));
    assert!(!table.is_stale(HlcTimestamp(21), 3 * ID_BYTES));
}

#[test]
fn large_outcomes_fill_table_until_expiry() {
    let large = Bytes::from(vec![0_u8; 1 << 20]);
    let table = table([5; 64], &large);
    assert!(table.is_full(HlcTimestamp(5), usize::MAX));
    assert!(!table.is_full(HlcTimestamp(6), usize::MAX));
}

#[test]
fn outcome_does_not_retain_command_buffer() {
    let command = Bytes::from(vec![0_u8; 1 << 20]);
    let table = table([5], &command.slice(..8));
    let kept = table.by_id[&id(1)].outcome.as_ptr();
    assert!(!command.as_ptr_range().contains(&kept));
}

#[test]
fn a_floor_replaces_outcomes_until_their_deadlines_also_after_a_split() {
    let outcome = Bytes::from_static(b"outcome");
    let mut parent = table([90, 20, 30], &outcome);
    parent.record(4, request(4, 40, 3, &outcome));
    let mut child = DedupTable::default();
    for (number, row) in parent.inherited(HlcTimestamp(10)) {
        child.load(number, row);
    }
    for mut table in [parent, child] {
        assert_eq!(table.len(), 2);
        let time = HlcTimestamp(10);
        assert_eq!(table.get(&id(2), time), Some(Known::BelowFloor));
        assert_eq!(table.get(&id(3), time), Some(Known::Applied(&outcome)));
        assert_eq!(table.get(&id(5), time), None);
        assert_eq!(
            table.get(
                &RequestId {
                    origin: 2,
                    number: 1
                },
                time
            ),
            None
        );
        table.evict_expired(GROUP, HlcTimestamp(90), &mut Batch::default());
        assert_eq!(table.get(&id(1), HlcTimestamp(90)), Some(Known::BelowFloor));
        assert_eq!(table.get(&id(1), HlcTimestamp(91)), None);
    }
}

#[test]
fn a_floor_from_another_partition_frees_large_outcomes() {
    let mut table = table([50, 20], &Bytes::from(vec![0_u8; 1000]));
    let mut latest = LatestFloors::default();
    latest.note(id(9), 1);
    assert_eq!(table.floors_above_large_outcomes(&latest), []);
    // A write cannot finish itself.
    latest.note(id(9), 100);
    assert_eq!(table.floors_above_large_outcomes(&latest), [id(9)]);
    assert!(table.record_floor(3, id(9)).is_some());
    assert_eq!(table.bytes().total(), ID_BYTES);
    assert_eq!(table.floors_above_large_outcomes(&latest), []);
    for number in [1, 2] {
        let at = |time| table.get(&id(number), HlcTimestamp(time));
        assert_eq!((at(50), at(51)), (Some(Known::BelowFloor), None));
    }
}

/// A replica that restarts after every log entry must decide and store the same as one that never
/// restarts, and both must keep the table's invariant.
#[test]
fn a_reloaded_table_behaves_like_the_original() {
    let mut seed = 7_u64;
    let mut random = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % below
    };
    let mut tables = [DedupTable::default(), DedupTable::default()];
    let mut engines = [BTreeMap::<Bytes, Bytes>::new(), BTreeMap::new()];
    let mut applied: Vec<(RequestId, u64)> = Vec::new();
    for index in 10..3000 {
        let time = HlcTimestamp(index);
        let commands = Vec::from_iter((0..=random(4)).map(|_| {
            let number = 4 * index - random(30);
            let request = DedupEntry {
                id: RequestId {
                    origin: random(3),
                    number,
                },
                deadline: index + random(12),
                floor: number.saturating_sub(random(20)),
                ..Default::default()
            };
            (request, random(10) == 0)
        }));
        for (table, engine) in tables.iter_mut().zip(&mut engines) {
            let mut batch = Batch::default();
            table.evict_expired(GROUP, time, &mut batch);
            let mut row = Vec::new();
            for (request, is_floor) in commands.clone() {
                if is_floor {
                    row.extend(table.record_floor(index, request.id));
                } else if table.get(&request.id, time).is_none() {
                    applied.push((request.id, request.deadline));
                    row.push(table.record(index, request));
                }
            }
            table.store(GROUP, index, row, &mut batch);
            for op in batch.ops {
                match op {
                    Op::Put { key, value, .. } => drop(engine.insert(key, value)),
                    Op::Delete { key, .. } => drop(engine.remove(&key)),
                    other => panic!("{other:?}"),
                }
            }
        }
        assert_eq!(tables[0], tables[1]);
        assert_eq!(engines[0], engines[1]);
        assert_eq!(engines[0].len(), tables[0].rows.len());
        applied.retain(|(_, deadline)| *deadline >= index);
        assert!(
            applied
                .iter()
                .all(|(id, _)| tables[0].get(id, time).is_some())
        );
        tables[1] = DedupTable::default();
        for (key, value) in &engines[1] {
            let index = u64::from_be_bytes(key[9..].try_into().unwrap());
            tables[1].load(index, DedupEntry::decode(value.clone()).unwrap());
        }
    }
}
