//! The scenario of overloaded engines: compactions stop on all nodes or on one, while clients keep
//! writing. No engine may stall, and throttling must end with the backlog.
//!
//! If all nodes are behind, writes are throttled and no leader changes. If one node is behind, the
//! others serve all requests without it.

use kv_core::admission::Throttle;
use kv_core::api::{Consistency, Get, Operation};

use crate::lasting::Requests;
use crate::schedule::Plan;
use crate::traffic::{plan, put};
use crate::world::World;
use crate::{Options, Outcome};

const SECOND: u64 = 1_000_000;
/// Long enough for writes that are not throttled to stall an engine.
const OVERLOAD_US: u64 = 45 * SECOND;
/// The time for which every request must succeed, before and after an overload.
const STEADY_US: u64 = 10 * SECOND;
/// The time in which compactions work off a backlog, and all peers learn of that.
const RECOVERY_US: u64 = 3 * SECOND;
/// Every request has a response after this long.
const DRAIN_US: u64 = 11 * SECOND;
/// Logs are truncated during a run, so a follower that lags needs a snapshot.
const FLUSH_LOG_BYTES: usize = 50_000;

/// Runs one seed. An even seed stops the compactions of all nodes, and an odd seed those of one.
pub fn run(options: Options) -> Outcome {
    let victim = (!options.seed.is_multiple_of(2)).then_some(1 + options.seed / 2 % 3);
    let plan = Plan {
        flush_log_bytes: FLUSH_LOG_BYTES,
        ..plan(3)
    };
    let mut world = World::with_plan(options, plan).with_clock_steps();
    world.requests = Some(Requests::default());
    let result = world.overload(victim);
    world.check(result);
    world.outcome()
}

impl World {
    fn overload(&mut self, victim: Option<u64>) -> Result<(), String> {
        let tables = self.create_lasting_tables()?;
        self.serve_all(&tables, "before the overload")?;
        let elections = self.elections();
        for node in &mut self.nodes {
            node.disk.compactions.is_stopped = victim.is_none_or(|victim| victim == node.id);
        }
        let errors = self.send_load(&tables, OVERLOAD_US);
        if victim.is_none() && self.elections() > elections {
            return Err("the overload has caused an election".to_owned());
        }
        if let Some(node) = self.nodes.iter().find(|it| it.disk.compactions.stalls()) {
            return Err(format!("the engine of node {} stalls", node.id));
        }
        let throttled = Throttle::EngineBacklog.message();
        if let Some(error) = errors.iter().find(|error| !error.contains(throttled)) {
            return Err(format!("during the overload, {error}"));
        }
        if victim.is_some() {
            self.serve_all(&tables, "while one node is behind")?;
        } else if errors.is_empty() {
            return Err("no write was throttled".to_owned());
        }
        for node in &mut self.nodes {
            node.disk.compactions.is_stopped = false;
        }
        self.run_until(self.at_us + RECOVERY_US);
        self.serve_all(&tables, "after the overload")
    }

    fn serve_all(&mut self, tables: &[u64], when: &str) -> Result<(), String> {
        match self.send_load(tables, STEADY_US).first() {
            Some(error) => Err(format!("{when}, {error}")),
            None => Ok(()),
        }
    }

    /// Sends writes to all tables and strong reads to the first. Describes the failed requests.
    fn send_load(&mut self, tables: &[u64], for_us: u64) -> Vec<String> {
        let until_us = self.at_us + for_us;
        while self.at_us < until_us && self.failure.is_none() {
            let (node, kind) = (1 + self.random.below(3), self.random.below(10));
            let table = tables[usize::from(kind >= 8)];
            let write = put(table, self.random.below(10_000).to_string());
            let operation = match kind {
                0 => Operation::Get(Get {
                    table,
                    row: write.row,
                    consistency: Consistency::Strong as i32,
                    ..Get::default()
                }),
                _ => Operation::Write(write),
            };
            self.send_request(node, operation);
        }
        // Without a pause in the load, a stale measurement would soon be replaced.
        self.run_until(self.at_us + DRAIN_US);
        self.requests.get_or_insert_default().take_failures()
    }
}
