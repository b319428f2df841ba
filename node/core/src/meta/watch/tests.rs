use prost::Message as _;

use super::*;
use crate::ids::RequestId;
use crate::meta::fixtures::{attribute, single_node_cluster};
use crate::meta::wire::{Change, CreateTable, MetaRequest, TableName};
use crate::tables::{TableSettingsChange, Tag};

const PAGE: usize = 2_000;
const TAG_BYTES: usize = 500;

struct Replica {
    state: MetaState,
    source: Source,
}

impl Replica {
    fn with_tables(tables: usize) -> Replica {
        let mut replica = Replica {
            state: single_node_cluster(),
            source: Source::new(PAGE),
        };
        (0..tables).for_each(|_| replica.create_table(1));
        replica
    }

    fn create_table(&mut self, partitions: u32) {
        let number = self.state.revision();
        let tag = Tag {
            key: "k".into(),
            value: "v".repeat(TAG_BYTES),
        };
        let create = CreateTable {
            table: TableName {
                account: "a".into(),
                name: format!("t{number}"),
            },
            hash: attribute("pk"),
            partitions,
            settings: Some(TableSettingsChange {
                tag: vec![tag],
                ..Default::default()
            }),
            ..Default::default()
        };
        let request = MetaRequest {
            id: RequestId { origin: 1, number },
            change: Some(Change::CreateTable(create)),
            ..Default::default()
        };
        let (outcome, rows) = self.state.apply(&request);
        self.source.push(outcome.revision, rows);
    }

    fn page(&mut self, watcher: &mut Watcher) -> MetaEvents {
        let request = watcher.download.request(&watcher.state);
        let page = self.source.page(&request, &self.state, 0);
        assert!(page.encoded_len() < PAGE + 2 * TAG_BYTES);
        page
    }
}

#[derive(Default)]
struct Watcher {
    state: MetaState,
    download: Download,
}

impl Watcher {
    fn at(state: &MetaState) -> Watcher {
        Watcher {
            state: state.clone(),
            download: Download::default(),
        }
    }

    /// Returns false if the page was ignored.
    fn receive(&mut self, page: &MetaEvents) -> bool {
        match self
            .download
            .receive(&self.state, &self.state, page)
            .unwrap()
        {
            Received::Ignored => return false,
            Received::Partial => {}
            Received::Complete(state) => self.state = *state,
        }
        true
    }

    fn fetch(&mut self, replica: &mut Replica) -> MetaEvents {
        let page = replica.page(self);
        assert!(self.receive(&page));
        page
    }

    fn catch_up(&mut self, replica: &mut Replica) -> Vec<MetaEvents> {
        let mut pages = Vec::new();
        while self.state.revision() < replica.state.revision() {
            pages.push(self.fetch(replica));
        }
        assert_eq!(self.state, replica.state);
        pages
    }
}

#[test]
fn snapshot_stays_consistent_while_metadata_changes() {
    let (mut replica, mut watcher) = (Replica::with_tables(100), Watcher::default());
    let pinned = replica.state.clone();
    while watcher.fetch(&mut replica).partial {
        assert!(!watcher.state.is_loaded());
        replica.create_table(1);
    }
    assert_eq!(watcher.state, pinned);
    let rest = watcher.catch_up(&mut replica);
    assert!(rest.len() > 10 && rest.iter().all(|page| !page.snapshot));
}

#[test]
fn large_revision_spans_several_pages() {
    let mut replica = Replica::with_tables(1);
    let mut watcher = Watcher::at(&replica.state);
    replica.create_table(200);
    let pages = watcher.catch_up(&mut replica);
    assert!(pages.len() > 10 && pages.iter().all(|page| !page.snapshot));
}

#[test]
fn snapshot_shares_the_watchers_unchanged_tables() {
    let mut replica = Replica::with_tables(1);
    let mut watcher = Watcher::default();
    watcher.catch_up(&mut replica);
    let before = watcher.state.clone();
    (0..100).for_each(|_| replica.create_table(1));
    assert!(replica.source.history_bytes <= HISTORY_PAGES * PAGE);
    assert!(watcher.catch_up(&mut replica)[0].snapshot);
    assert!(std::ptr::eq(&before.tables[&1], &watcher.state.tables[&1]));
}

#[test]
fn ignores_duplicate_and_late_pages() {
    let (mut replica, mut other) = (Replica::with_tables(20), Replica::with_tables(21));
    let mut watcher = Watcher::default();
    let late = other.page(&mut watcher);
    let first = watcher.fetch(&mut replica);
    let second = watcher.fetch(&mut replica);
    for page in [&first, &second, &late] {
        assert!(!watcher.receive(page));
    }
    assert!(watcher.fetch(&mut replica).offset > second.offset);
    watcher.catch_up(&mut replica);
}

#[test]
fn replica_without_the_snapshot_restarts_the_transfer() {
    let (mut replica, mut other) = (Replica::with_tables(20), Replica::with_tables(21));
    let mut watcher = Watcher::default();
    watcher.fetch(&mut replica);
    assert_eq!(watcher.catch_up(&mut other)[0].offset, 0);
}

#[test]
fn watcher_that_is_ahead_gets_no_rows() {
    let mut watcher = Watcher::at(&Replica::with_tables(3).state);
    assert_eq!(Replica::with_tables(2).page(&mut watcher).rows, []);
}

#[test]
fn pinned_snapshots_are_bounded_and_released() {
    let mut replica = Replica::with_tables(20);
    let mut first = Watcher::default();
    first.fetch(&mut replica);
    for _ in 0..2 * SNAPSHOTS_MAX {
        (0..100).for_each(|_| replica.create_table(1));
        Watcher::default().fetch(&mut replica);
    }
    assert_eq!(replica.source.snapshots.len(), SNAPSHOTS_MAX);
    assert!(first.fetch(&mut replica).offset > 0);
    replica.source.release_idle(SNAPSHOT_IDLE_US);
    assert!(replica.source.snapshots.is_empty());
    first.catch_up(&mut replica);
}
