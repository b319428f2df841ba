//! Conformance checks for [`LogStore`] implementations.

use std::collections::BTreeMap;
use std::ops::Range;

use raft::eraftpb::{Entry, EntryType, HardState};

use super::{Choices, LogHarness};
use crate::ids::ReplicaId;
use crate::store::span::{Logs, Span, Spans};
use crate::store::{LogStore, LogWrite, METADATA_TOMBSTONE, RecoveredLog};

/// Runs every check. The randomized check runs once per seed.
pub fn all<H: LogHarness>(harness: &mut H, seeds: Range<u64>) {
    recovers_appended_entries(harness);
    tails_are_overwritten(harness);
    truncation_and_reset(harness);
    removed_logs_are_gone(harness);
    hard_state_without_entries(harness);
    rejects_invalid_appends(harness);
    sync_covers_earlier_appends(harness);
    many_logs_in_one_append(harness);
    several_threads(harness);
    purge_preserves_logs(harness);
    purge_does_not_resurrect_entries(harness);
    for seed in seeds {
        random(harness, seed);
    }
}

pub fn entry(index: u64, term: u64, bytes: usize) -> Entry {
    let data: Vec<u8> = (0..bytes)
        .map(|i| (index as usize * 31 + term as usize * 7 + i) as u8)
        .collect();
    Entry {
        index,
        term,
        data: data.into(),
        ..Entry::default()
    }
}

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    range.map(|index| entry(index, term, 20)).collect()
}

fn hard_state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState {
        term,
        vote,
        commit,
        ..HardState::default()
    }
}

pub fn write(replica: u64) -> LogWrite {
    LogWrite {
        replica: ReplicaId(replica),
        ..LogWrite::default()
    }
}

fn only(log: &impl LogStore) -> RecoveredLog {
    let logs = log.recover().expect("recover");
    assert_eq!(logs.len(), 1, "one log");
    logs.into_iter().next().expect("one log")
}

fn recovers_appended_entries<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    assert_eq!(log.recover().expect("recover"), []);
    log.append(&[], true).expect("an empty append");
    log.append(&[write(1)], true).expect("an empty write");
    let log = harness.crash(log, 0);
    assert_eq!(log.recover().expect("recover"), []);
    let mut all = vec![entry(1, 1, 0), entry(2, 1, 100_000), entry(3, 2, 1)];
    all[2].entry_type = EntryType::EntryConfChangeV2;
    all[2].context = vec![1, 2, 3].into();
    log.append(
        &[LogWrite {
            entries: all[..2].to_vec(),
            ..write(1)
        }],
        false,
    )
    .expect("append");
    log.append(
        &[LogWrite {
            entries: all[2..].to_vec(),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    for _ in 0..2 {
        assert!(only(&log).entries == all);
    }
    assert!(log.bytes() > 100);
    let log = harness.crash(log, 1);
    assert!(
        only(&log)
            == RecoveredLog {
                replica: ReplicaId(1),
                hard_state: HardState::default(),
                base: (0, 0),
                entries: all
            }
    );
}

fn tails_are_overwritten<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    log.append(
        &[LogWrite {
            entries: entries(1..=10, 1),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    log.append(
        &[LogWrite {
            entries: entries(4..=6, 2),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    let expected = [entries(1..=3, 1), entries(4..=6, 2)].concat();
    assert!(only(&log).entries == expected);
    let log = harness.crash(log, 0);
    assert!(only(&log).entries == expected);
    log.append(
        &[LogWrite {
            entries: entries(1..=1, 3),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    let log = harness.crash(log, 0);
    assert!(only(&log).entries == entries(1..=1, 3));
}

fn truncation_and_reset<H: LogHarness>(harness: &mut H) {
    let mut log = harness.fresh();
    let hard = hard_state(3, 2, 8);
    log.append(
        &[LogWrite {
            entries: entries(1..=10, 3),
            hard_state: Some(hard.clone()),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    log.append(
        &[LogWrite {
            truncate: Some((4, 3)),
            ..write(1)
        }],
        true,
    )
    .expect("truncate");
    log.append(
        &[LogWrite {
            truncate: Some((2, 3)),
            ..write(1)
        }],
        true,
    )
    .expect("a truncation below the base does nothing");
    for _ in 0..2 {
        let found = only(&log);
        assert_eq!((found.base, &found.hard_state), ((4, 3), &hard));
        assert!(found.entries == entries(5..=10, 3));
        log = harness.crash(log, 0);
        log.recover().expect("recover");
    }
    // Truncate all entries, then continue appending.
    log.append(
        &[LogWrite {
            truncate: Some((10, 3)),
            ..write(1)
        }],
        true,
    )
    .expect("truncate all");
    let log = harness.crash(log, 0);
    assert_eq!((only(&log).base, only(&log).entries.len()), ((10, 3), 0));
    log.append(
        &[LogWrite {
            entries: entries(11..=12, 4),
            truncate: Some((11, 4)),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    assert!(only(&log).base == (11, 4) && only(&log).entries == entries(12..=12, 4));
    // Reset to a snapshot, with entries and a hard state in the same write.
    let reset = LogWrite {
        reset: Some((100, 7)),
        entries: entries(101..=103, 8),
        hard_state: Some(hard_state(8, 0, 100)),
        ..write(1)
    };
    log.append(std::slice::from_ref(&reset), true)
        .expect("reset");
    let log = harness.crash(log, 0);
    assert!(
        only(&log)
            == RecoveredLog {
                replica: ReplicaId(1),
                hard_state: hard_state(8, 0, 100),
                base: (100, 7),
                entries: reset.entries
            }
    );
    // A reset to a lower index keeps the hard state.
    log.append(
        &[LogWrite {
            reset: Some((50, 5)),
            ..write(1)
        }],
        true,
    )
    .expect("reset");
    let log = harness.crash(log, 0);
    let found = only(&log);
    assert_eq!(
        (found.base, found.entries.len(), found.hard_state),
        ((50, 5), 0, hard_state(8, 0, 100))
    );
    // Write a replica tombstone, whose index is far above all entries, and then remove it.
    let left = LogWrite {
        reset: Some(METADATA_TOMBSTONE),
        ..write(1)
    };
    log.append(&[left], true).expect("left");
    let log = harness.crash(log, 0);
    let found = only(&log);
    assert_eq!((found.base, found.entries.len()), (METADATA_TOMBSTONE, 0));
    let gone = LogWrite {
        remove: true,
        ..write(1)
    };
    log.append(&[gone], true).expect("removed");
    let log = harness.crash(log, 0);
    assert_eq!(log.recover().expect("logs"), []);
}

fn removed_logs_are_gone<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    for replica in 1..=3 {
        let first = LogWrite {
            entries: entries(1..=5, 1),
            hard_state: Some(hard_state(1, 1, 1)),
            ..write(replica)
        };
        log.append(&[first], true).expect("append");
    }
    log.append(
        &[
            LogWrite {
                remove: true,
                ..write(2)
            },
            LogWrite {
                remove: true,
                ..write(9)
            },
        ],
        true,
    )
    .expect("remove");
    let replicas = |log: &H::Log| -> Vec<u64> {
        log.recover()
            .expect("recover")
            .iter()
            .map(|log| log.replica.0)
            .collect()
    };
    assert_eq!(replicas(&log), [1, 3]);
    let log = harness.crash(log, 0);
    assert_eq!(replicas(&log), [1, 3]);
    log.append(
        &[LogWrite {
            entries: entries(6..=6, 1),
            ..write(3)
        }],
        true,
    )
    .expect("other logs still accept appends");
    assert_eq!(replicas(&log), [1, 3]);
}

fn hard_state_without_entries<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    for term in 1..=3 {
        log.append(
            &[LogWrite {
                hard_state: Some(hard_state(term, 2, 0)),
                ..write(5)
            }],
            true,
        )
        .expect("append");
    }
    let log = harness.crash(log, 0);
    assert!(
        only(&log)
            == RecoveredLog {
                replica: ReplicaId(5),
                hard_state: hard_state(3, 2, 0),
                base: (0, 0),
                entries: vec![]
            }
    );
}

fn rejects_invalid_appends<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    log.append(
        &[LogWrite {
            reset: Some((5, 1)),
            entries: entries(6..=8, 1),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    for bad in [entries(10..=10, 1), entries(5..=6, 1)] {
        let good = LogWrite {
            entries: entries(1..=1, 1),
            ..write(2)
        };
        assert!(
            log.append(
                &[
                    good,
                    LogWrite {
                        entries: bad,
                        ..write(1)
                    }
                ],
                true
            )
            .is_err()
        );
        assert!(only(&log).entries == entries(6..=8, 1));
    }
    log.append(
        &[LogWrite {
            entries: entries(9..=9, 1),
            ..write(1)
        }],
        true,
    )
    .expect("append");
    let log = harness.crash(log, 0);
    assert!(only(&log).entries == entries(6..=9, 1));
}

fn sync_covers_earlier_appends<H: LogHarness>(harness: &mut H) {
    for choice in 0..6 {
        let log = harness.fresh();
        log.append(
            &[LogWrite {
                entries: entries(1..=3, 1),
                ..write(1)
            }],
            false,
        )
        .expect("append");
        log.append(
            &[LogWrite {
                hard_state: Some(hard_state(4, 0, 0)),
                ..write(2)
            }],
            false,
        )
        .expect("append");
        log.append(&[], true).expect("a sync of nothing new");
        log.append(
            &[LogWrite {
                entries: entries(4..=4, 1),
                ..write(1)
            }],
            false,
        )
        .expect("append");
        log.append(
            &[LogWrite {
                entries: entries(5..=5, 1),
                ..write(1)
            }],
            false,
        )
        .expect("append");
        let log = harness.crash(log, choice);
        let logs = log.recover().expect("recover");
        assert_eq!(logs.len(), 2);
        assert_eq!(logs[1].hard_state, hard_state(4, 0, 0));
        let kept = logs[0].entries.len() as u64;
        assert!((3..=5).contains(&kept) && logs[0].entries == entries(1..=kept, 1));
        log.append(
            &[LogWrite {
                entries: entries(kept + 1..=9, 2),
                ..write(1)
            }],
            true,
        )
        .expect("append");
        let log = harness.crash(log, choice);
        assert!(
            log.recover().expect("recover")[0].entries
                == [entries(1..=kept, 1), entries(kept + 1..=9, 2)].concat()
        );
    }
}

fn many_logs_in_one_append<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    for round in 0..3_u64 {
        let writes: Vec<LogWrite> = (1..=300)
            .map(|replica| LogWrite {
                entries: entries(round * 2 + 1..=round * 2 + 2, 1),
                hard_state: Some(hard_state(1, replica, round)),
                ..write(replica)
            })
            .collect();
        log.append(&writes, true).expect("append");
    }
    let log = harness.crash(log, 0);
    let logs = log.recover().expect("recover");
    assert!(
        logs.iter().map(|log| log.replica.0).eq(1..=300),
        "in order of replicas"
    );
    assert!(
        logs.iter().all(|log| log.entries == entries(1..=6, 1)
            && log.hard_state == hard_state(1, log.replica.0, 2))
    );
}

fn several_threads<H: LogHarness>(harness: &mut H) {
    let log = harness.fresh();
    std::thread::scope(|scope| {
        for replica in 1..=4 {
            let log = &log;
            scope.spawn(move || {
                for index in 1..=50 {
                    log.append(
                        &[LogWrite {
                            entries: entries(index..=index, 1),
                            ..write(replica)
                        }],
                        index % 10 == 0,
                    )
                    .expect("append");
                }
            });
        }
    });
    let log = harness.crash(log, 0);
    let logs = log.recover().expect("recover");
    assert!(logs.len() == 4 && logs.iter().all(|log| log.entries == entries(1..=50, 1)));
}

/// Returns the write for `index` in a log that is periodically truncated to its last entries.
fn rolling_write(index: u64) -> LogWrite {
    LogWrite {
        entries: vec![entry(index, 1, 4000)],
        truncate: index.is_multiple_of(20).then(|| (index - 10, 1)),
        ..write(1)
    }
}

fn purge_preserves_logs<H: LogHarness>(harness: &mut H) {
    let mut log = harness.fresh();
    // One log is truncated regularly, one is never truncated, and one has only a hard state.
    log.append(
        &[
            LogWrite {
                entries: entries(1..=3, 1),
                ..write(2)
            },
            LogWrite {
                hard_state: Some(hard_state(9, 9, 9)),
                ..write(3)
            },
        ],
        true,
    )
    .expect("append");
    let mut largest = 0;
    for index in 1..=3000_u64 {
        log.append(&[rolling_write(index)], index % 50 == 0)
            .expect("append");
        if index % 100 == 0 {
            let need_flush = log.purge().expect("purge");
            assert!(
                need_flush
                    .iter()
                    .all(|replica| (1..=3).contains(&replica.0)),
                "{need_flush:?}"
            );
            largest = largest.max(log.bytes());
        }
        if index % 1000 == 0 {
            log = harness.crash(log, index);
            let logs = log.recover().expect("recover");
            assert_eq!(logs.len(), 3);
            assert!(
                logs[1].entries == entries(1..=3, 1) && logs[2].hard_state == hard_state(9, 9, 9)
            );
            assert_eq!((logs[0].base, logs[0].entries.len()), ((index - 10, 1), 10));
        }
    }
    let written = 3000 * 4000;
    assert!(
        largest < written,
        "{largest} bytes on disk after {written} were written and truncated"
    );
}

/// Purging a file also deletes its records that truncate entries in older files. Those entries must
/// not reappear.
fn purge_does_not_resurrect_entries<H: LogHarness>(harness: &mut H) {
    let advance = |log: &H::Log, indexes: Range<u64>| {
        for index in indexes {
            log.append(&[rolling_write(index)], index % 50 == 0)
                .expect("append");
            if index % 100 == 0 {
                log.purge().expect("purge");
            }
        }
    };
    let others = |log: &H::Log| -> Vec<((u64, u64), Vec<Entry>)> {
        let logs = log.recover().expect("recover").into_iter().skip(1);
        logs.map(|log| (log.base, log.entries)).collect()
    };
    let log = harness.fresh();
    let whole = |replica| LogWrite {
        entries: entries(1..=9, 1),
        ..write(replica)
    };
    log.append(&[2, 3, 4, 5].map(whole), true).expect("append");
    advance(&log, 1..701);
    let cut = |replica, entries, to| LogWrite {
        entries,
        truncate: Some(to),
        ..write(replica)
    };
    let reset = LogWrite {
        reset: Some((5, 3)),
        ..write(5)
    };
    let cuts = [
        cut(2, Vec::new(), (5, 1)),
        cut(3, entries(10..=12, 1), (12, 1)),
        // This log's tail is replaced with a shorter one.
        cut(4, entries(4..=4, 2), (4, 2)),
        reset,
    ];
    log.append(&cuts, true).expect("append");
    advance(&log, 701..1401);
    let log = harness.crash(log, 0);
    let mut expected = [
        ((5, 1), entries(6..=9, 1)),
        ((12, 1), Vec::new()),
        ((4, 2), Vec::new()),
        ((5, 3), Vec::new()),
    ];
    assert!(others(&log) == expected);
    // The logs accept further appends.
    for (replica, (base, kept)) in (2..).zip(&mut expected) {
        let next = entry(base.0 + kept.len() as u64 + 1, 4, 20);
        kept.push(next.clone());
        let write = LogWrite {
            entries: vec![next],
            ..write(replica)
        };
        log.append(&[write], true).expect("append");
    }
    let log = harness.crash(log, 0);
    assert!(others(&log) == expected);
}

/// Runs random appends on several logs, with crashes. After a crash, the logs must reflect a prefix
/// of the appends that includes every synced one.
pub fn random<H: LogHarness>(harness: &mut H, seed: u64) {
    let mut choices = Choices::new(seed);
    let mut log = harness.fresh();
    let mut model = Model::default();
    for step in 0..100 {
        match choices.below(16) {
            0 => {
                log = harness.crash(log, choices.draw());
                let found = log.recover().expect("recover");
                let before = model.clone();
                assert!(
                    model.crash(&found),
                    "seed {seed}, step {step}: no prefix of the appends gives\n{}, they give\n{}",
                    outline(&found),
                    outline(&before.current())
                );
            }
            1 => {
                log.purge().expect("purge");
            }
            _ => {
                let writes = model.draw(&mut choices);
                let sync = choices.one_in(3);
                log.append(&writes, sync).expect("append");
                model.append(writes, sync);
            }
        }
    }
    assert!(
        log.recover().expect("recover") == model.current(),
        "seed {seed}: the logs differ"
    );
}

/// A model of the allowed states of a log store: the logs at the last sync, and the appends since.
#[derive(Clone, Debug, Default)]
pub struct Model {
    synced: Logs,
    tail: Vec<Vec<LogWrite>>,
    spans: Spans,
    terms: BTreeMap<u64, u64>,
    generations: BTreeMap<u64, u64>,
}

impl Model {
    pub fn append(&mut self, writes: Vec<LogWrite>, sync: bool) {
        self.spans.advance(&writes).expect("the writes are valid");
        self.tail.push(writes);
        if sync {
            for writes in std::mem::take(&mut self.tail) {
                apply(&mut self.synced, writes);
            }
        }
    }

    pub fn current(&self) -> Vec<RecoveredLog> {
        let mut logs = self.synced.clone();
        self.tail
            .iter()
            .for_each(|writes| apply(&mut logs, writes.clone()));
        logs.into_vec()
    }

    /// Returns whether `found` reflects a prefix of the appends that includes all synced ones. If
    /// so, the model continues from that state.
    pub fn crash(&mut self, found: &[RecoveredLog]) -> bool {
        let mut tail = std::mem::take(&mut self.tail).into_iter();
        loop {
            if self.synced.clone().into_vec() == found {
                self.spans = Spans::new(found);
                return true;
            }
            match tail.next() {
                Some(writes) => apply(&mut self.synced, writes),
                None => return false,
            }
        }
    }

    /// Generates random writes that are valid for the current logs.
    pub fn draw(&mut self, choices: &mut Choices) -> Vec<LogWrite> {
        let mut writes = Vec::new();
        for slot in 1..=6 {
            if choices.one_in(3) {
                writes.push(self.draw_one(choices, slot));
            }
        }
        writes
    }

    fn draw_one(&mut self, choices: &mut Choices, slot: u64) -> LogWrite {
        // IDs are never reused, so the successor of a removed replica gets a new ID.
        let generations = self.generations.entry(slot).or_default();
        let replica = slot + 10 * *generations;
        if choices.one_in(40) {
            *generations += 1;
            return LogWrite {
                remove: true,
                ..write(replica)
            };
        }
        let mut drawn = write(replica);
        let mut span = self.spans.get(ReplicaId(replica)).unwrap_or_default();
        let term = self.terms.entry(replica).or_default();
        *term += choices.below(2);
        if choices.one_in(30) {
            span.base = (choices.below(60), *term);
            span.last = span.base.0;
            drawn.reset = Some(span.base);
        }
        if !choices.one_in(4) {
            let first = span.base.0
                + 1
                + choices
                    .below(span.last - span.base.0 + 1)
                    .max((span.last - span.base.0).saturating_sub(3));
            let count = 1 + choices.below(5);
            drawn.entries = (first..first + count)
                .map(|index| entry(index, *term, choices.below(200) as usize))
                .collect();
            span.last = first + count - 1;
        }
        if choices.one_in(3) {
            drawn.hard_state = Some(hard_state(*term, choices.below(3), span.base.0));
        }
        if choices.one_in(8) && span.last > span.base.0 {
            let Span { base, last } = span;
            drawn.truncate = Some((base.0 + 1 + choices.below(last - base.0), *term));
        }
        drawn
    }
}

fn apply(logs: &mut Logs, writes: Vec<LogWrite>) {
    for write in writes {
        logs.apply(write).expect("the writes are valid");
    }
}

/// Formats logs without the data of their entries.
fn outline(logs: &[RecoveredLog]) -> String {
    let line = |log: &RecoveredLog| {
        let terms: Vec<_> = log
            .entries
            .iter()
            .map(|entry| (entry.index, entry.term))
            .collect();
        format!(
            "{}: {:?} base {:?} {terms:?}\n",
            log.replica, log.hard_state, log.base
        )
    };
    logs.iter().map(line).collect()
}
