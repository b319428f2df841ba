//! The sets of groups that a tick must visit. Most replicas are idle most of the time, so a pass
//! over all of them would cost more than the work itself.
//!
//! Invariant: after each step, the sets equal those that such a pass would build. A group's place
//! in them changes only when it is driven, or when a view changes the definition of its table.

use std::collections::{BTreeMap, BTreeSet};

use super::Context;
use super::replicas::Replica;
use crate::ids::GroupId;

/// Work that must poll its groups visits about this many per tick.
const POLLS_PER_TICK: usize = 256;
/// It still visits each group at least once in this many ticks.
const POLL_TICKS_MAX: usize = 10;

/// Returns the number of ticks between two visits of a group, for work that polls this many.
pub fn poll_ticks(groups: usize) -> u64 {
    groups.div_ceil(POLLS_PER_TICK).clamp(1, POLL_TICKS_MAX) as u64
}

/// The local groups, by the periodic work that they need.
#[derive(Debug, Default)]
pub struct TickSets {
    /// The groups that are not quiesced. Raft is ticked for them in every tick.
    pub awake: BTreeSet<GroupId>,
    /// The led partitions, each with its term.
    pub led: BTreeMap<GroupId, u64>,
    /// The partitions whose entry in `led` or whose read delegate may have changed since the last
    /// tick.
    pub led_changes: BTreeSet<GroupId>,
    /// The serving partitions that have change log consumers or TTL.
    pub with_consumers: BTreeSet<GroupId>,
    /// Whether a partition has left `with_consumers` since the last tick.
    pub has_lost_consumers: bool,
    /// The serving partitions that hold transaction intents.
    pub intents: BTreeSet<GroupId>,
}

/// The sets that a replica belongs to. The replica keeps a copy, so that the sets are searched only
/// after a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    led_term: Option<u64>,
    has_consumers: bool,
    has_intents: bool,
}

impl Place {
    fn of(replica: &Replica) -> Place {
        let Some(partition) = replica.partition() else {
            return Place::default();
        };
        let (leads, serves) = (replica.group.is_leader(), partition.is_serving());
        Place {
            led_term: leads.then(|| replica.group.term()),
            has_consumers: leads && serves && partition.has_background_work(),
            has_intents: serves && partition.has_intents(),
        }
    }
}

impl TickSets {
    /// Removes a replica that is destroyed or replaced.
    pub fn remove(&mut self, id: GroupId) {
        self.put(id, Place::default());
    }

    fn put(&mut self, id: GroupId, place: Place) {
        let old_term = match place.led_term {
            Some(term) => self.led.insert(id, term),
            None => self.led.remove(&id),
        };
        if old_term != place.led_term {
            self.led_changes.insert(id);
        }
        if place.has_consumers {
            self.with_consumers.insert(id);
        } else {
            self.has_lost_consumers |= self.with_consumers.remove(&id);
        }
        if place.has_intents {
            self.intents.insert(id);
        } else {
            self.intents.remove(&id);
        }
    }

    /// Returns the partitions of `with_consumers` to visit in this tick: those that are awake, and
    /// the others in turn.
    pub fn due_consumers(&self, ticks: u64) -> Vec<GroupId> {
        let interval = poll_ticks(self.with_consumers.len());
        let turns = self.with_consumers.iter().zip(ticks..);
        let due = turns.filter(|(id, at)| at.is_multiple_of(interval) || self.awake.contains(*id));
        due.map(|(id, _)| *id).collect()
    }
}

impl Context {
    /// Gives a replica the current definition of its table, and updates its place in the sets.
    pub fn update_tick_sets(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        replica.refresh_definition(&self.view.state);
        let place = Place::of(replica);
        if std::mem::replace(&mut replica.place, place) != place {
            self.due.tick_sets.put(id, place);
        }
    }

    /// Compares the definitions and the sets with the result of a pass over all replicas.
    ///
    /// # Errors
    /// Describes the first difference.
    pub fn check_tick_sets(&self) -> Result<(), String> {
        let mut rebuilt = TickSets::default();
        for (id, replica) in self.replicas.iter() {
            rebuilt.put(*id, Place::of(replica));
            if let Some(partition) = replica.partition()
                && partition.definition().map(|it| &it.record)
                    != self.view.state.tables.get_shared(&partition.state.table)
            {
                return Err(format!("partition {id} has an old definition of its table"));
            }
        }
        let [sets, rebuilt] =
            [&self.due.tick_sets, &rebuilt].map(|it| (&it.led, &it.with_consumers, &it.intents));
        if sets == rebuilt {
            Ok(())
        } else {
            Err(format!("the tick sets are {sets:?} instead of {rebuilt:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_idle_consumers_take_turns() {
        let sets = |groups| TickSets {
            with_consumers: (0..groups).map(GroupId).collect(),
            awake: [GroupId(7)].into(),
            ..TickSets::default()
        };
        assert_eq!(sets(200).due_consumers(1).len(), 200);
        let (sets, mut visited) = (sets(5000), BTreeSet::new());
        for ticks in 0..10 {
            let due = sets.due_consumers(ticks);
            assert!(due.len() <= 501 && due.contains(&GroupId(7)));
            visited.extend(due);
        }
        assert_eq!(visited, sets.with_consumers);
    }
}
