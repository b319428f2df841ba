//! The end of some runs: one region starts from older disks, and goes on accepting writes.
//!
//! A run is a function of its seed, so a second run that stops early provides the snapshot.
//!
//! Invariant: no item of the other regions changes, except that it may expire
//! (docs/architecture/copies.md).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Globe, NAMES, SECOND, STEP_US};
use crate::Options;
use crate::invariants::Result;

/// When the snapshot is taken, in µs.
const SNAPSHOT_US: u64 = 45 * SECOND;
/// The restored region runs for the time that it has lost plus this margin, in µs. Its history
/// counter must pass the value that its peers have seen, or they reject it for that alone.
const OVERTAKE_US: u64 = 15 * SECOND;

impl Globe {
    /// Restores a region after the regions have converged.
    pub(super) fn roll_back(&mut self, options: Options) -> Result {
        let index = self.random.below(NAMES.len() as u64) as usize;
        let others = || (0..NAMES.len()).filter(|other| *other != index);
        let before: Vec<_> = others().map(|other| self.live_items(other)).collect();
        let mut earlier = Globe::new(options);
        while earlier.at_us < SNAPSHOT_US {
            earlier.step()?;
        }
        std::mem::swap(&mut self.regions[index], &mut earlier.regions[index]);
        self.links.forget_calls_of(index);
        self.is_rolled_back = true;
        let world = &mut self.regions[index].world;
        for at_us in (SNAPSHOT_US..=self.at_us).step_by(STEP_US as usize) {
            world.run_until(at_us);
            // The schedule of faults may have started a node.
            world.ids().for_each(|node| world.crash(node));
        }
        world.ids().for_each(|node| world.start(node));

        let lost_us = self.at_us - SNAPSHOT_US;
        let end_us = self.at_us + lost_us + OVERTAKE_US;
        while self.at_us < end_us {
            self.at_us += STEP_US;
            (0..NAMES.len()).try_for_each(|index| self.advance(index))?;
            self.deliver_messages();
            if self.at_us.is_multiple_of(SECOND / 4) {
                self.write_to(index);
            }
        }
        for (other, before) in others().zip(before) {
            let (before, after) = (before?, self.live_items(other)?);
            if after
                .iter()
                .any(|(key, item)| before.get(key) != Some(item))
            {
                let (restored, other) = (NAMES[index], NAMES[other]);
                return Err(format!("the rollback of {restored} has changed {other}"));
            }
        }
        Ok(())
    }

    /// Returns the items of a region without its tombstones, by key.
    fn live_items(&self, index: usize) -> std::result::Result<BTreeMap<Bytes, Bytes>, String> {
        let region = &self.regions[index];
        let items = region.table().map(|it| region.items(it)).transpose()?;
        let rows = items.into_iter().flatten();
        let live = rows.filter_map(|(key, (_, item))| Some((key, item?)));
        Ok(live.collect())
    }
}
