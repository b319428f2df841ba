//! Conformance checks for [`Store`] implementations.

use std::ops::Range;

use bytes::Bytes;

use super::{Choices, StoreHarness};
use crate::store::{Batch, ColumnFamily, KeyRange, Op, Reader, Store};

/// Runs every check. The randomized check runs once per seed.
pub fn all<H: StoreHarness>(harness: &mut H, seeds: Range<u64>) {
    order_and_bounds(harness);
    batches_apply_in_order(harness);
    snapshots_ignore_later_writes(harness);
    range_deletes(harness);
    flush_covers_all_column_families(harness);
    install_replaces_data_durably(harness);
    small_installs_share_a_flush(harness);
    staged_data_is_invisible_and_discarded(harness);
    unsorted_staged_keys_are_rejected_or_sorted(harness);
    checkpoints_are_complete_stores(harness);
    sizes_and_samples(harness);
    for seed in seeds {
        random(harness, seed);
    }
}

pub fn range(
    column_family: ColumnFamily,
    start: impl Into<Bytes>,
    end: impl Into<Bytes>,
) -> KeyRange {
    KeyRange {
        column_family,
        start: start.into(),
        end: end.into(),
    }
}

pub fn everything(column_family: ColumnFamily) -> KeyRange {
    range(column_family, "", "")
}

/// Returns the pairs of a range, in scan order.
pub fn pairs(
    reader: &(impl Reader + ?Sized),
    range: &KeyRange,
    reverse: bool,
) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    reader
        .scan(range, reverse, &mut |key, value| {
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            true
        })
        .expect("scan");
    found
}

fn keys(reader: &(impl Reader + ?Sized), range: &KeyRange, reverse: bool) -> Vec<Bytes> {
    pairs(reader, range, reverse)
        .into_iter()
        .map(|(key, _)| key)
        .collect()
}

fn batch(pairs: &[(ColumnFamily, &'static str, &'static str)]) -> Batch {
    let mut batch = Batch::default();
    for (column_family, key, value) in pairs {
        batch.put(*column_family, *key, *value);
    }
    batch
}

fn get(reader: &(impl Reader + ?Sized), column_family: ColumnFamily, key: &str) -> Option<Bytes> {
    reader.get(column_family, key.as_bytes()).expect("get")
}

fn order_and_bounds<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    let mut batch = Batch::default();
    let all: [&[u8]; 6] = [b"", b"\0", b"a", b"a\0", b"ab", b"\xff\xff"];
    for key in all.iter().rev() {
        batch.put(ColumnFamily::Data, *key, *key);
        batch.put(ColumnFamily::Meta, *key, "other");
    }
    store.write(&batch).expect("write");
    let data = |start: &'static [u8], end: &'static [u8]| range(ColumnFamily::Data, start, end);
    for (range, expected) in [
        (data(b"", b""), &all[..]),
        (data(b"\0", b""), &all[1..]),
        (data(b"", b"a"), &all[..2]),
        (data(b"a", b"ab"), &all[2..4]),
        (data(b"a\0", b"b"), &all[3..5]),
        (data(b"aa", b"ab"), &[]),
        (data(b"b", b"a"), &[]),
        (data(b"a", b"a"), &[]),
    ] {
        assert_eq!(keys(&store, &range, false), expected, "{range:?}");
        let backwards: Vec<_> = expected.iter().rev().copied().collect();
        assert_eq!(keys(&store, &range, true), backwards, "{range:?} backwards");
    }
    let mut visited = 0;
    let two = &mut |_: &[u8], _: &[u8]| {
        visited += 1;
        visited < 2
    };
    store
        .scan(&everything(ColumnFamily::Data), false, two)
        .expect("scan");
    assert_eq!(visited, 2, "a scan stops when the visitor returns false");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::State), false),
        Vec::<Bytes>::new()
    );
    assert_eq!(
        store.get(ColumnFamily::Data, b"").expect("get"),
        Some(Bytes::new()),
        "an empty key with an empty value"
    );
    assert_eq!(store.get(ColumnFamily::Data, b"b").expect("get"), None);
}

fn batches_apply_in_order<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    let mut batch = batch(&[
        (ColumnFamily::Data, "a", "1"),
        (ColumnFamily::Data, "b", "1"),
        (ColumnFamily::Data, "a", "2"),
    ]);
    batch.delete(ColumnFamily::Data, "b");
    batch.delete_range(range(ColumnFamily::Data, "c", "e"));
    batch.put(ColumnFamily::Data, "d", "3");
    store.write(&batch).expect("write");
    store.write(&Batch::default()).expect("an empty batch");
    assert_eq!(
        pairs(&store, &everything(ColumnFamily::Data), false),
        [("a".into(), "2".into()), ("d".into(), Bytes::from("3"))]
    );
}

fn snapshots_ignore_later_writes<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    store
        .write(&batch(&[
            (ColumnFamily::Data, "a", "1"),
            (ColumnFamily::State, "s", "1"),
        ]))
        .expect("write");
    let snapshot = store.snapshot().expect("snapshot");
    let mut later = batch(&[
        (ColumnFamily::Data, "b", "2"),
        (ColumnFamily::State, "s", "2"),
    ]);
    later.delete_range(range(ColumnFamily::Data, "a", "b"));
    store.write(&later).expect("write");
    store.flush().expect("flush");
    assert_eq!(
        keys(&*snapshot, &everything(ColumnFamily::Data), false),
        ["a"]
    );
    assert_eq!(
        get(&*snapshot, ColumnFamily::State, "s").as_deref(),
        Some(&b"1"[..])
    );
    assert_eq!(keys(&store, &everything(ColumnFamily::Data), false), ["b"]);
    assert_eq!(
        get(&store, ColumnFamily::State, "s").as_deref(),
        Some(&b"2"[..])
    );
}

fn range_deletes<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    let fill = batch(&[
        (ColumnFamily::Data, "a", ""),
        (ColumnFamily::Data, "b", ""),
        (ColumnFamily::Data, "c", ""),
        (ColumnFamily::Meta, "b", ""),
    ]);
    let delete = |range: KeyRange| Batch {
        ops: vec![Op::DeleteRange(range)],
    };
    store.write(&fill).expect("write");
    store
        .write(&delete(range(ColumnFamily::Data, "b", "c")))
        .expect("delete");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::Data), false),
        ["a", "c"]
    );
    assert_eq!(keys(&store, &everything(ColumnFamily::Meta), false), ["b"]);
    store
        .write(&delete(range(ColumnFamily::Data, "c", "b")))
        .expect("an empty range");
    store
        .write(&delete(range(ColumnFamily::Data, "b", "")))
        .expect("delete to the end");
    assert_eq!(keys(&store, &everything(ColumnFamily::Data), true), ["a"]);
    store.flush().expect("flush");
    let store = harness.crash(store, 0);
    assert_eq!(keys(&store, &everything(ColumnFamily::Data), true), ["a"]);
    store
        .write(&delete(everything(ColumnFamily::Data)))
        .expect("delete all");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::Data), true),
        Vec::<Bytes>::new()
    );
}

fn flush_covers_all_column_families<H: StoreHarness>(harness: &mut H) {
    let mut store = harness.fresh();
    for choice in 0..4 {
        for (i, column_family) in ColumnFamily::ALL.into_iter().enumerate() {
            let mut batch = Batch::default();
            batch.put(column_family, format!("k{choice}"), format!("{i}"));
            store.write(&batch).expect("write");
        }
        store.flush().expect("flush");
        store = harness.crash(store, choice);
        for column_family in ColumnFamily::ALL {
            assert!(
                get(&store, column_family, &format!("k{choice}")).is_some(),
                "flushed {column_family:?} survives"
            );
        }
    }
}

fn install_replaces_data_durably<H: StoreHarness>(harness: &mut H) {
    for choice in 0..4 {
        let mut store = harness.fresh();
        let old = [
            (ColumnFamily::Data, "a", "old"),
            (ColumnFamily::Data, "m", "old"),
            (ColumnFamily::Data, "z", "old"),
            (ColumnFamily::ChangeLog, "m", "old"),
        ];
        store.write(&batch(&old)).expect("write");
        if choice % 2 == 0 {
            store.flush().expect("flush");
        }
        let staged = |column_family, key: &'static str| {
            (column_family, Bytes::from(key), Bytes::from("new"))
        };
        store
            .stage(
                7,
                &[
                    staged(ColumnFamily::Data, "b"),
                    staged(ColumnFamily::ChangeLog, "n"),
                ],
            )
            .expect("stage");
        store
            .stage(
                7,
                &[
                    staged(ColumnFamily::Data, "c"),
                    staged(ColumnFamily::Data, "n"),
                ],
            )
            .expect("stage more");
        let clear = [
            range(ColumnFamily::Data, "b", "y"),
            range(ColumnFamily::ChangeLog, "m", "o"),
        ];
        store
            .install(7, &clear, &batch(&[(ColumnFamily::State, "applied", "9")]))
            .expect("install");
        for attempt in 0..2 {
            assert_eq!(
                keys(&store, &everything(ColumnFamily::Data), false),
                ["a", "b", "c", "n", "z"],
                "attempt {attempt}"
            );
            assert_eq!(
                keys(&store, &everything(ColumnFamily::ChangeLog), false),
                ["n"]
            );
            assert_eq!(
                get(&store, ColumnFamily::State, "applied").as_deref(),
                Some(&b"9"[..])
            );
            store = harness.crash(store, choice);
        }
        // A write after an install overrides the installed data, even after a crash.
        store
            .write(&batch(&[(ColumnFamily::Data, "c", "newer")]))
            .expect("write");
        store.flush().expect("flush");
        store = harness.crash(store, choice);
        assert_eq!(
            get(&store, ColumnFamily::Data, "c").as_deref(),
            Some(&b"newer"[..])
        );
        // With nothing staged, the install only clears the range.
        store
            .install(8, &[range(ColumnFamily::Data, "b", "y")], &Batch::default())
            .expect("install nothing");
        store = harness.crash(store, choice);
        assert_eq!(
            keys(&store, &everything(ColumnFamily::Data), false),
            ["a", "z"]
        );
    }
}

fn small_installs_share_a_flush<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    let old = batch(&[(ColumnFamily::Data, "a0", "old")]);
    store.write(&old).expect("write");
    let mut written = Vec::new();
    for (stage, key, end, bytes) in [(1, "a", "b", 1), (2, "b", "c", 2 << 20), (3, "c", "d", 1)] {
        let pair = (ColumnFamily::Data, key.into(), vec![0; bytes].into());
        store.stage(stage, &[pair]).expect("stage");
        let clear = [range(ColumnFamily::Data, key, end)];
        let state = batch(&[(ColumnFamily::State, key, "applied")]);
        let result = store.write_small_install(stage, &clear, &state);
        written.push(result.expect("write a small install"));
    }
    assert_eq!(written, [true, false, true]);
    store.flush().expect("flush");
    let store = harness.crash(store, 0);
    for column_family in [ColumnFamily::Data, ColumnFamily::State] {
        assert_eq!(keys(&store, &everything(column_family), false), ["a", "c"]);
    }
}

fn staged_data_is_invisible_and_discarded<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    let pair = |key: &'static str| (ColumnFamily::Data, Bytes::from(key), Bytes::new());
    store.stage(1, &[pair("a")]).expect("stage");
    store.stage(2, &[pair("b")]).expect("stage");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::Data), false),
        Vec::<Bytes>::new()
    );
    store.unstage(1).expect("unstage");
    store.unstage(1).expect("unstage twice");
    store
        .install(1, &[], &Batch::default())
        .expect("install an unstaged ID");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::Data), false),
        Vec::<Bytes>::new()
    );
    let store = harness.crash(store, 0);
    store
        .install(2, &[], &Batch::default())
        .expect("install an ID that a restart discarded");
    assert_eq!(
        keys(&store, &everything(ColumnFamily::Data), false),
        Vec::<Bytes>::new()
    );
}

/// Unsorted keys must not make the install fail, which would stop the node. For example, a
/// partition's deduplication records may be staged before its intents.
fn unsorted_staged_keys_are_rejected_or_sorted<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    // The values are long enough to make a file-based store write staging files.
    let value = |byte: u8| Bytes::from(vec![byte; 60]);
    let pair = |key: &'static str, byte| (ColumnFamily::State, Bytes::from(key), value(byte));
    let first = [pair("q1", 1), pair("q3", 1), pair("i1", 1), pair("q1", 2)];
    let then = [pair("q2", 1), pair("i2", 1)];
    let staged = [&first[..], &then].map(|pairs| store.stage(1, pairs).is_ok());
    store.install(1, &[], &Batch::default()).expect("install");
    let mut expected = Vec::new();
    if staged[0] {
        expected.extend([("i1", 1), ("q1", 2), ("q3", 1)]);
    }
    if staged[1] {
        expected.extend([("i2", 1), ("q2", 1)]);
    }
    expected.sort_unstable();
    let expected = expected.into_iter();
    let expected: Vec<_> = expected
        .map(|(key, byte)| (Bytes::from(key), value(byte)))
        .collect();
    let found = pairs(&store, &everything(ColumnFamily::State), false);
    assert_eq!(found, expected);
}

fn checkpoints_are_complete_stores<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    store
        .write(&batch(&[
            (ColumnFamily::Data, "flushed", ""),
            (ColumnFamily::Meta, "m", "1"),
        ]))
        .expect("write");
    store.flush().expect("flush");
    store
        .write(&batch(&[(ColumnFamily::Data, "unflushed", "")]))
        .expect("write");
    let dir = harness.unused_path(&store);
    store.checkpoint(&dir).expect("checkpoint");
    store
        .write(&batch(&[(ColumnFamily::Data, "later", "")]))
        .expect("write");
    assert!(
        store.checkpoint(&dir).is_err(),
        "a checkpoint never overwrites another"
    );
    let copy = harness.open_checkpoint(&store, &dir);
    assert_eq!(
        keys(&copy, &everything(ColumnFamily::Data), false),
        ["flushed", "unflushed"]
    );
    assert_eq!(keys(&copy, &everything(ColumnFamily::Meta), false), ["m"]);
    copy.write(&batch(&[(ColumnFamily::Data, "apart", "")]))
        .expect("write");
    assert_eq!(get(&store, ColumnFamily::Data, "apart"), None);
}

fn sizes_and_samples<H: StoreHarness>(harness: &mut H) {
    let store = harness.fresh();
    assert_eq!(
        store
            .split_sample(&everything(ColumnFamily::Data), 3)
            .expect("sample"),
        Vec::<Bytes>::new()
    );
    let mut choices = Choices::new(1);
    for chunk in 0..8 {
        let mut batch = Batch::default();
        for i in 0..250 {
            let value: Vec<u8> = (0..64).flat_map(|_| choices.draw().to_le_bytes()).collect();
            batch.put(ColumnFamily::Data, format!("{:05}", chunk * 250 + i), value);
        }
        store.write(&batch).expect("write");
        if chunk == 5 {
            store.flush().expect("flush");
        }
    }
    let data = |start: &'static str, end: &'static str| range(ColumnFamily::Data, start, end);
    let whole = store.approximate_bytes(&data("", "")).expect("size");
    assert!(
        (500_000..2_500_000).contains(&whole),
        "{whole} bytes for 1 MB"
    );
    assert!(
        store
            .approximate_bytes(&data("00500", "01000"))
            .expect("size")
            < whole / 2
    );
    assert_eq!(store.approximate_bytes(&data("x", "y")).expect("size"), 0);

    for (part, from, to) in [
        (data("", ""), 0, 2000),
        (data("00400", "00800"), 400, 800),
        (data("01600", ""), 1600, 2000),
    ] {
        let cuts = store.split_sample(&part, 3).expect("sample");
        assert!((1..=3).contains(&cuts.len()), "{cuts:?}");
        assert!(cuts.is_sorted_by(|a, b| a < b));
        let positions = cuts.iter().map(|cut| {
            std::str::from_utf8(cut)
                .expect("a key")
                .parse::<usize>()
                .expect("a key")
        });
        let edges: Vec<usize> = std::iter::once(from).chain(positions).chain([to]).collect();
        for piece in edges.windows(2) {
            assert!(
                piece[1] > piece[0] && piece[1] - piece[0] <= (to - from) * 3 / 4,
                "uneven: {edges:?}"
            );
        }
    }
    let space = store.space().expect("space");
    assert!(space.free <= space.total && space.total > 0);
}

/// The contents of all column families.
type Dump = Vec<Vec<(Bytes, Bytes)>>;

fn dump(store: &impl Store) -> Dump {
    ColumnFamily::ALL
        .into_iter()
        .map(|column_family| pairs(store, &everything(column_family), false))
        .collect()
}

/// Runs random operations with crashes. After a crash, the store must reflect one point in time
/// between the last completed flush and the crash.
pub fn random<H: StoreHarness>(harness: &mut H, seed: u64) {
    let mut choices = Choices::new(seed);
    let mut store = harness.fresh();
    let mut model = Model::default();
    for step in 0..120 {
        match choices.below(24) {
            0 => {
                store.flush().expect("flush");
                model.flush();
            }
            1 => {
                store = harness.crash(store, choices.draw());
                let found = dump(&store);
                assert!(
                    model.crash(&found),
                    "seed {seed}, step {step}: no state between flush and crash matches {found:?}"
                );
            }
            2 => {
                let job = Job::draw(&mut choices);
                job.run(&store, step);
                model.install(&job);
            }
            _ => {
                let batch = draw_batch(&mut choices);
                store.write(&batch).expect("write");
                model.write(batch);
            }
        }
        if step % 16 == 0 {
            assert!(
                dump(&store) == model.dump(),
                "seed {seed}, step {step}: the content differs"
            );
        }
        let range = draw_range(&mut choices);
        let reverse = choices.one_in(2);
        assert_eq!(
            pairs(&store, &range, reverse),
            model.pairs(&range, reverse),
            "seed {seed}, step {step}, {range:?}"
        );
    }
}

/// A model of the allowed states of a store: the contents at the last flush, and the batches since.
#[derive(Clone, Debug, Default)]
pub struct Model {
    flushed: Content,
    tail: Vec<Batch>,
}

#[derive(Clone, Debug, Default)]
struct Content(std::collections::BTreeMap<(ColumnFamily, Bytes), Bytes>);

impl Content {
    fn apply(&mut self, batch: &Batch) {
        for op in batch.ops.clone() {
            match op {
                Op::Put {
                    column_family,
                    key,
                    value,
                } => {
                    self.0.insert((column_family, key), value);
                }
                Op::Delete { column_family, key } => {
                    self.0.remove(&(column_family, key));
                }
                Op::DeleteRange(range) => self
                    .0
                    .retain(|(column_family, key), _| !holds(&range, *column_family, key)),
            }
        }
    }

    fn dump(&self) -> Dump {
        let of = |column_family| {
            self.0
                .iter()
                .filter(move |(key, _)| key.0 == column_family)
                .map(|(key, value)| (key.1.clone(), value.clone()))
                .collect()
        };
        ColumnFamily::ALL.into_iter().map(of).collect()
    }
}

fn holds(range: &KeyRange, column_family: ColumnFamily, key: &Bytes) -> bool {
    column_family == range.column_family
        && *key >= range.start
        && (range.end.is_empty() || *key < range.end)
}

impl Model {
    pub fn write(&mut self, batch: Batch) {
        self.tail.push(batch);
    }

    pub fn flush(&mut self) {
        for batch in self.tail.drain(..) {
            self.flushed.apply(&batch);
        }
    }

    pub fn install(&mut self, job: &Job) {
        self.write(job.as_batch());
        self.flush();
    }

    fn current(&self) -> Content {
        let mut content = self.flushed.clone();
        self.tail.iter().for_each(|batch| content.apply(batch));
        content
    }

    pub fn dump(&self) -> Dump {
        self.current().dump()
    }

    fn pairs(&self, range: &KeyRange, reverse: bool) -> Vec<(Bytes, Bytes)> {
        let content = self.current().0;
        let mut found: Vec<_> = content
            .into_iter()
            .filter(|((column_family, key), _)| holds(range, *column_family, key))
            .map(|((_, key), value)| (key, value))
            .collect();
        if reverse {
            found.reverse();
        }
        found
    }

    /// Returns whether `found` equals the contents at some point since the last flush. If so, the
    /// model continues from that state.
    pub fn crash(&mut self, found: &Dump) -> bool {
        for kept in 0..=self.tail.len() {
            if kept > 0 {
                self.flushed.apply(&self.tail[kept - 1]);
            }
            if self.flushed.dump() == *found {
                self.tail.clear();
                return true;
            }
        }
        false
    }
}

/// A randomly generated install.
#[derive(Clone, Debug)]
pub struct Job {
    pub staged: Vec<(ColumnFamily, Bytes, Bytes)>,
    pub clear: Vec<KeyRange>,
    pub batch: Batch,
}

impl Job {
    pub fn draw(choices: &mut Choices) -> Job {
        let range = range(draw_keyspace(choices), "k1", "k6");
        let mut staged = Vec::new();
        for i in 10..60 {
            if choices.one_in(4) {
                staged.push((
                    range.column_family,
                    Bytes::from(format!("k{i}")),
                    draw_value(choices),
                ));
            }
        }
        let mut batch = Batch::default();
        batch.put(ColumnFamily::State, "applied", draw_value(choices));
        Job {
            staged,
            clear: vec![range],
            batch,
        }
    }

    pub fn run(&self, store: &impl Store, stage: u64) {
        for chunk in self.staged.chunks(5) {
            store.stage(stage, chunk).expect("stage");
        }
        store
            .install(stage, &self.clear, &self.batch)
            .expect("install");
    }

    /// Returns the equivalent change as one batch.
    pub fn as_batch(&self) -> Batch {
        let mut batch = Batch {
            ops: self.clear.iter().cloned().map(Op::DeleteRange).collect(),
        };
        for (column_family, key, value) in self.staged.iter().cloned() {
            batch.put(column_family, key, value);
        }
        batch.ops.extend_from_slice(&self.batch.ops);
        batch
    }
}

fn draw_keyspace(choices: &mut Choices) -> ColumnFamily {
    ColumnFamily::ALL[choices.below(4) as usize]
}

fn draw_key(choices: &mut Choices) -> Bytes {
    format!("k{}", choices.below(80)).into()
}

fn draw_value(choices: &mut Choices) -> Bytes {
    vec![choices.draw() as u8; choices.below(40) as usize].into()
}

fn draw_range(choices: &mut Choices) -> KeyRange {
    let end = if choices.one_in(6) {
        Bytes::new()
    } else {
        draw_key(choices)
    };
    KeyRange {
        column_family: draw_keyspace(choices),
        start: draw_key(choices),
        end,
    }
}

pub fn draw_batch(choices: &mut Choices) -> Batch {
    let mut batch = Batch::default();
    for _ in 0..1 + choices.below(6) {
        match choices.below(16) {
            0 => batch.delete_range(draw_range(choices)),
            1..=4 => batch.delete(draw_keyspace(choices), draw_key(choices)),
            _ => batch.put(
                draw_keyspace(choices),
                draw_key(choices),
                draw_value(choices),
            ),
        }
    }
    batch
}
