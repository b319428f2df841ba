//! The scenario of vector searches. The entries do not change, so every search must scan each of
//! them once and return what a full sort returns.
//!
//! The first searches run in a quiet cluster, where pages must stay in their gateway's zone. During
//! the others, partitions split and move between pages. With an even seed, one replica of an entry
//! is then in a sector that cannot be read.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kv_core::api::vectors::{PAGE_BYTES_MAX, Search, VectorQuery};
use kv_core::api::{Action, Operation, Page, PageResponse};
use kv_core::meta::records::TableState;
use kv_core::meta::wire::{BeginSplit, Change, NodeChange, NodeEvent};
use kv_core::reactor::Counts;
use kv_core::store::ColumnFamily;
use kv_model::encoding::item;
use kv_model::value::{AttributeValue, Item};
use kv_model::vector::{Distance, Scorer, pack};

use crate::traffic::{plan, put};
use crate::workload::ACCOUNT;
use crate::world::World;
use crate::{Options, Outcome, bootstrap};

const SECOND: u64 = 1_000_000;
const TABLE: &str = "vectors";
const PARTITIONS: u32 = 4;
const ENTRIES: usize = 120;
const PAGE_ENTRIES: u32 = 3;
const PAGES_MAX: usize = 3;
/// The pause after each round of pages, in µs. A split takes a few of these.
const PAUSE_US: u64 = 100_000;
/// The chance that a page is followed by a split of its range, in permille.
const SPLIT_CHANCE: u64 = 60;
const DISTURBED_SEARCHES: usize = 6;
const NODES: u64 = 5;
/// This node shares its zone with node 1, which takes over its replicas.
const DRAINED: u64 = 4;

/// The table, and its encoded entries and packed vectors by row.
struct Index {
    table: u64,
    entries: BTreeMap<Bytes, (Bytes, Bytes)>,
}

impl Index {
    /// Returns the nearest entries by a full sort.
    fn nearest(&self, distance: Distance, query: &VectorQuery) -> Vec<Bytes> {
        let scorer = Scorer::new(distance, &query.vector).expect("the query is valid");
        let rank = |vector: &Bytes| distance.rank(scorer.score(vector).expect("a valid vector"));
        let entries = self.entries.values();
        let mut all: Vec<_> = entries.map(|(item, vector)| (rank(vector), item)).collect();
        all.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(b.1)));
        all.truncate(query.top_k as usize);
        all.into_iter().map(|(_, item)| item.clone()).collect()
    }
}

/// Runs one seed.
pub fn run(options: Options) -> Outcome {
    let mut world = World::with_plan(options, plan(NODES)).with_clock_steps();
    let result = world.run_searches();
    world.check(result);
    world.outcome()
}

impl World {
    fn run_searches(&mut self) -> Result<(), String> {
        let index = self.fill_index()?;
        for node in 1..=NODES {
            self.search(&index, node, 0)?;
        }
        let same = self.sum_counts(|it| it.same_zone_reads);
        let cross = self.sum_counts(|it| it.cross_zone_reads);
        // The balancer may still move a replica.
        if 10 * cross >= same {
            return Err(format!(
                "{same} pages stayed in their zone, and {cross} left it"
            ));
        }
        let mut splits_met = 0;
        for number in 0..DISTURBED_SEARCHES {
            if number == 1 && self.seed.is_multiple_of(2) {
                let rows: Vec<&Bytes> = index.entries.keys().collect();
                let row = rows[self.random.below(ENTRIES as u64) as usize].clone();
                let route = self.nodes[0].view.route(&row);
                let leader = route.and_then(|it| it.read_delegate.leader());
                let node = self.node(leader.map_or(1, |node| node.0));
                node.disk.break_pair(ColumnFamily::Data, row);
            }
            if number == DISTURBED_SEARCHES / 2 {
                let drain = NodeChange {
                    node: DRAINED,
                    event: NodeEvent::Drain as i32,
                    ..NodeChange::default()
                };
                self.send_meta_request(1, 0, Change::NodeChange(drain));
            }
            let node = 1 + self.random.below(NODES);
            splits_met += self.search(&index, node, SPLIT_CHANCE)?;
        }
        match (splits_met, self.sum_counts(|it| it.member_changes)) {
            (0, _) => Err("no page ended at a new split".to_owned()),
            (_, 0) => Err("no replica moved".to_owned()),
            _ => Ok(()),
        }
    }

    fn sum_counts(&self, pick: fn(&Counts) -> u64) -> u64 {
        let slots = self.nodes.iter().flat_map(|node| &node.slots);
        slots.map(|slot| pick(slot.reactor.counts())).sum()
    }

    /// Returns a packed vector. There are few different ones, so that many scores tie.
    fn random_vector(&mut self) -> Bytes {
        pack(&[(); 2].map(|()| self.random.below(5) as f32 - 2.0))
    }

    /// Creates a table whose items look like the entries of a vector index, and waits until every
    /// replica that may serve a read has them.
    fn fill_index(&mut self) -> Result<Index, String> {
        self.run_until(3 * SECOND);
        let mut create = bootstrap::create_table(TABLE, u64::MAX, PARTITIONS);
        if let Change::CreateTable(table) = &mut create {
            (table.stream, table.indexes) = (None, Vec::new());
        }
        self.send_meta_request(1, 0, create);
        self.run_until(8 * SECOND);
        let table = self.nodes[0].view.state.table_named(ACCOUNT, TABLE);
        let table = table.filter(|table| table.state() == TableState::Active);
        let table = table.ok_or("the table is not active")?.id;
        let mut entries = BTreeMap::new();
        for number in 0..ENTRIES {
            let vector = self.random_vector();
            let entry = item::encode(&Item::from([
                ("pk".to_owned(), AttributeValue::S(number.to_string())),
                ("v".to_owned(), AttributeValue::B(vector.clone())),
            ]));
            let mut write = put(table, number.to_string());
            write.action = Some(Action::Put(entry.clone()));
            entries.insert(write.row.clone(), (entry, vector));
            self.send_request(1, Operation::Write(write));
        }
        self.run_until(self.at_us + 6 * SECOND);
        Ok(Index { table, entries })
    }

    /// Checks one search through a node. Returns the number of pages that ended at a new split.
    fn search(&mut self, index: &Index, node: u64, split_chance: u64) -> Result<u64, String> {
        let distances = [Distance::Cosine, Distance::Euclidean, Distance::DotProduct];
        let distance = distances[self.random.below(3) as usize];
        let query = VectorQuery {
            attribute: "v".to_owned(),
            vector: self.random_vector(),
            distance: distance.name().to_owned(),
            top_k: 1 + self.random.below(20) as u32,
            rank_max: None,
        };
        let whole = Page {
            table: index.table,
            start: [&index.table.to_be_bytes()[..], &[0; 16]].concat().into(),
            end: (index.table + 1).to_be_bytes().to_vec().into(),
            limit: PAGE_ENTRIES,
            max_bytes: PAGE_BYTES_MAX,
            ..Page::default()
        };
        let mut search = Search::new(whole, &query).map_err(|error| error.to_string())?;
        let (mut scanned, mut splits_met) = (0, 0);
        while search.has_next_page() {
            for (rows, response) in self.read_pages(&mut search, node)? {
                scanned += response.scanned;
                splits_met += u64::from(response.resume_at.is_some());
                if self.random.chance(split_chance) {
                    self.split_before_last_entry(index, node, rows.clone());
                }
                let merged = search.on_response(rows, response);
                merged.map_err(|error| error.to_string())?;
            }
        }
        if scanned != ENTRIES as u64 {
            return Err(format!("a search scanned {scanned} of {ENTRIES} entries"));
        }
        let found = search.nearest.into_sorted().into_iter().map(|it| it.item);
        if !found.eq(index.nearest(distance, &query)) {
            return Err(format!("{query:?} did not find the nearest entries"));
        }
        Ok(splits_met)
    }

    /// Reads the next pages concurrently. Returns the rows and the response of each.
    fn read_pages(
        &mut self,
        search: &mut Search,
        node: u64,
    ) -> Result<Vec<(Range<Bytes>, PageResponse)>, String> {
        let mut ranges = Vec::new();
        for _ in 0..PAGES_MAX {
            let view = &self.node(node).view;
            let page = search.next_page(|row| Some(view.route(row)?.group.end.clone()));
            let Some(page) = page else { break };
            ranges.push(page.start.clone()..page.end.clone());
            self.send_request(node, Operation::Page(page));
        }
        // Every request gets a response by its deadline.
        let until_us = self.at_us + 11 * SECOND;
        loop {
            self.run_until(self.at_us + PAUSE_US);
            let requests = self.requests.get_or_insert_default();
            match requests.check_all_succeeded() {
                Ok(()) => {
                    let responses = std::mem::take(&mut requests.pages).into_values();
                    return Ok(ranges.into_iter().zip(responses).collect());
                }
                Err(why) if self.at_us > until_us => return Err(why),
                Err(_) => {}
            }
        }
    }

    /// Requests a split ahead of the search. A splitting or moving partition rejects it.
    fn split_before_last_entry(&mut self, index: &Index, node: u64, rows: Range<Bytes>) {
        let Some((at, _)) = index.entries.range(rows).next_back() else {
            return;
        };
        let Some(group) = self.node(node).view.route(at).map(|route| route.group.id) else {
            return;
        };
        let split = BeginSplit {
            group,
            at: at.clone(),
            ..BeginSplit::default()
        };
        self.send_meta_request(node, 0, Change::BeginSplit(split));
    }
}
