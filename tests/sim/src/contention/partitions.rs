//! Work that runs for 16 partitions at once gets one share per reactor, not one per partition.
//!
//! Reactors wait for a CPU while they serve reads. Besides the speed of the work, a run measures
//! the time in which the busiest reactor has a step in flight.

use std::ops::Range;

use kv_core::admission::background::Work;
use kv_core::api::leaderless::Replication;
use kv_core::meta::records::TableState;
use kv_core::meta::wire::Change;
use kv_core::tables::TableSettingsChange;

use super::{PHASE_MAX_US, SECOND, TABLE, TOLERANCE};
use crate::regions::Neighbor;
use crate::schedule::Plan;
use crate::workload::ACCOUNT;
use crate::world::World;
use crate::{Options, Outcome, bootstrap, traffic};

pub const CASES: [Work; 3] = [Work::Repair, Work::Handoff, Work::RegionScan];
/// A page takes about 200 ms, so the longest pause would raise a lower share.
const SHARES_PERCENT: [u32; 2] = [25, 40];
const PARTITIONS: u32 = 16;
/// The table that clients read. Each reactor has replicas of it.
const READ_TABLE: &str = "read";
/// The node that misses the writes to a leaderless table. It is alone in its zone, so it has a
/// replica of every partition.
const ABSENT: u64 = 3;
/// The size of a value. One item fills a page.
const VALUE_BYTES: usize = 600;
/// The time between two samples, in µs. It does not divide a tick.
const STEP_US: u64 = 7_000;
/// Reads and checks of the progress occur once in this many steps.
const STEPS_PER_READ: u64 = 7;
/// The part of the work that is measured. The partitions neither start nor end together.
const MEASURED: Range<f64> = 0.15..0.75;
/// The speed must lie between these multiples of the share. It may be lower than the share, because
/// the slowest of several concurrent steps determines how long they count, and because a scan must
/// fill its pipeline again after each pause.
const SPEED_TOLERANCE: Range<f64> = 0.35..TOLERANCE.end;

/// Runs one seed of a kind of work.
pub fn run(options: Options, work: Work) -> Outcome {
    let percent = SHARES_PERCENT[options.seed as usize % SHARES_PERCENT.len()];
    let measure = |percent| {
        let plan = Plan {
            background_share_percent: percent,
            // Only a node without a replica of a partition stores its hints.
            ..traffic::plan(if work == Work::Handoff { 5 } else { 3 })
        };
        let mut run = Run {
            world: World::with_plan(options, plan).with_clock_steps(),
            neighbor: None,
            work,
            busy: Vec::new(),
            steps: 0,
        };
        (run.measure(options), run.world)
    };
    let ((full, _), (shared, mut world)) = (measure(100), measure(percent));
    let result = full.and_then(|(full_us, _)| {
        let (shared_us, busy) = shared?;
        let (speed, share) = (
            full_us as f64 / shared_us as f64,
            f64::from(percent) / 100.0,
        );
        println!("{work:?}, share {percent}%: speed {speed:.2}, busy {busy:.2}");
        if !TOLERANCE.contains(&(busy / share)) {
            return Err(format!("it took {busy:.2} of the time of a reactor"));
        }
        if !SPEED_TOLERANCE.contains(&(speed / share)) {
            return Err(format!("it ran at {speed:.2} of its full speed"));
        }
        Ok(())
    });
    world.check(result.map_err(|why| format!("{work:?} with a share of {percent}%: {why}")));
    world.outcome()
}

struct Run {
    world: World,
    /// The region that receives a scan.
    neighbor: Option<Neighbor>,
    work: Work,
    /// By reactor: the sum of its samples of the time that the work uses, in percent.
    busy: Vec<u32>,
    steps: u64,
}

impl Run {
    /// Returns how long the measured part of the work takes, in µs, and the fraction of that time
    /// that the work takes on the busiest reactor.
    fn measure(&mut self, options: Options) -> Result<(u64, f64), String> {
        self.world.run_until(3 * SECOND);
        self.create_table(READ_TABLE, 1, None)?;
        let replication = |w, sloppy_quorum| Replication {
            n: 3,
            r: 1,
            w,
            sloppy_quorum,
        };
        match self.work {
            Work::Repair => {
                let items = self.miss_writes(replication(2, false))?;
                let absent = |run: &Run| run.world.stored_items_on(ABSENT) as f64;
                self.follow(|run| absent(run) / items)
            }
            Work::Handoff => {
                self.miss_writes(replication(3, true))?;
                let all = self.hint_bytes();
                self.follow(|run| 1.0 - run.hint_bytes() / all)
            }
            _ => {
                self.create_table(TABLE, 2, None)?;
                let items = self.fill(2_400)?;
                self.begin_contention()?;
                let other = World::with_plan(options, traffic::plan(3));
                self.neighbor = Some(Neighbor::new(&mut self.world, other, TABLE));
                let copied = |it: &Neighbor| it.world.stored_items_on(1) as f64;
                self.follow(|run| run.neighbor.as_ref().map_or(0.0, copied) / items)
            }
        }
    }

    fn create_table(
        &mut self,
        name: &str,
        uuid: u64,
        replication: Option<Replication>,
    ) -> Result<(), String> {
        let mut create = bootstrap::create_table(name, uuid, PARTITIONS);
        if let Change::CreateTable(table) = &mut create {
            (table.stream, table.indexes) = (None, Vec::new());
            table.settings = replication.map(|replication| TableSettingsChange {
                tag: replication.tags(),
                ..TableSettingsChange::default()
            });
        }
        self.world.send_meta_request(1, 0, create);
        self.run_until("the table", |run| {
            let table = run.world.nodes[0].view.state.table_named(ACCOUNT, name);
            table.is_some_and(|table| table.state() == TableState::Active)
        })
    }

    /// Fills a leaderless table while one node is cut off, and reconnects that node under
    /// contention. Returns the number of items.
    fn miss_writes(&mut self, replication: Replication) -> Result<f64, String> {
        self.create_table(TABLE, 2, Some(replication))?;
        for other in self.world.ids().filter(|node| *node != ABSENT) {
            self.world.network.cut(ABSENT, other);
            self.world.network.cut(other, ABSENT);
        }
        self.run_for(3 * SECOND)?;
        let items = self.fill(640)?;
        // The writes must have expired by the end of this, or their retries would reach the node.
        self.begin_contention()?;
        self.world.network.restore_all();
        Ok(items)
    }

    /// Puts items, and returns their number.
    fn fill(&mut self, items: u64) -> Result<f64, String> {
        for id in 1..=items {
            self.world.put(id, VALUE_BYTES);
            self.world.run_until(self.world.at_us + 1_000);
        }
        self.run_for(3 * SECOND)?;
        Ok(items as f64)
    }

    fn begin_contention(&mut self) -> Result<(), String> {
        for node in &mut self.world.nodes {
            node.cpu_wait_us = 30_000;
        }
        self.run_for(3 * SECOND)
    }

    /// Measures the work, of which `done` returns the completed fraction.
    fn follow(&mut self, done: impl Fn(&Run) -> f64) -> Result<(u64, f64), String> {
        self.run_until("the start of the work", |run| done(run) >= MEASURED.start)?;
        self.busy.clear();
        let first_step = self.steps;
        self.run_until("the work", |run| done(run) >= MEASURED.end)?;
        let steps = self.steps - first_step;
        let busiest = self.busy.iter().copied().max().unwrap_or(0);
        Ok((steps * STEP_US, f64::from(busiest) / 100.0 / steps as f64))
    }

    fn hint_bytes(&self) -> f64 {
        let slots = self.world.nodes.iter().flat_map(|node| &node.slots);
        let bytes = slots.map(|slot| slot.reactor.leaderless_status().hint_bytes);
        bytes.sum::<u64>() as f64
    }

    fn run_for(&mut self, duration_us: u64) -> Result<(), String> {
        let until_us = self.world.at_us + duration_us;
        self.run_until("the time", |run| run.world.at_us >= until_us)
    }

    /// Serves reads and takes samples until `is_done`.
    fn run_until(&mut self, what: &str, is_done: impl Fn(&Run) -> bool) -> Result<(), String> {
        let until_us = self.world.at_us + PHASE_MAX_US;
        while !is_done(self) {
            if let Some(failure) = &self.world.failure {
                return Err(failure.clone());
            }
            if self.world.at_us > until_us {
                return Err(format!("timed out waiting for {what}"));
            }
            self.record_reads();
            (0..STEPS_PER_READ).for_each(|_| self.step());
        }
        Ok(())
    }

    /// Records a read of every replica, as a front end does that reads without the reactor.
    fn record_reads(&self) {
        for view in self.world.nodes.iter().map(|node| &node.view) {
            let table = view.state.table_named(ACCOUNT, READ_TABLE);
            for group in table.iter().flat_map(|it| view.state.groups_of(it.id)) {
                if let Some(delegate) = view.read_delegate(group.group()) {
                    delegate.meter.record_read(&group.start, 0);
                }
            }
        }
    }

    fn step(&mut self) {
        self.world.run_until(self.world.at_us + STEP_US);
        if let Some(neighbor) = &mut self.neighbor {
            neighbor.keep_up(&mut self.world);
        }
        self.steps += 1;
        let slots = self.world.nodes.iter().flat_map(|node| &node.slots);
        self.busy.resize(slots.clone().count(), 0);
        for (sum, slot) in self.busy.iter_mut().zip(slots) {
            *sum += slot.reactor.background_busy_percent(self.work);
        }
    }
}
