//! The commands for auto scaling. The metadata leader decides on the units.

use super::records::{AutoScaling, Index, Record, ScalingPolicy, Table};
use super::state::{Edit, Result, reject};
use super::wire::{MetaRejection, ScaleUnits, SetAutoScaling, UnitsChange};
use crate::api::capacity::Direction;
use crate::tables::{IndexSettings, TableSettingsChange};

/// The most capacity units per second that the DynamoDB API accepts.
const UNITS_MAX: u64 = 1_000_000_000_000;
/// The target utilizations that DynamoDB allows, in percent.
const TARGETS: std::ops::RangeInclusive<u32> = 20..=90;

impl ScalingPolicy {
    /// Returns the nearest units between the minimum and the maximum.
    pub fn bound(&self, units: u64) -> u64 {
        units.min(self.max).max(self.min)
    }

    fn is_valid(&self) -> bool {
        (1..=self.max).contains(&self.min)
            && self.max <= UNITS_MAX
            && TARGETS.contains(&self.target_percent)
    }
}

impl AutoScaling {
    pub fn policy(&self, direction: Direction) -> Option<ScalingPolicy> {
        match direction {
            Direction::Read => self.read,
            Direction::Write => self.write,
        }
    }
}

impl Table {
    /// Whether the billing mode is provisioned. Otherwise it is on demand.
    pub fn is_provisioned(&self) -> bool {
        (self.read_units, self.write_units) != (0, 0)
    }

    /// Returns the global index whose entries are stored in `keyspace`.
    pub fn global_index(&self, keyspace: u64) -> Option<&Index> {
        let mut indexes = self.indexes.iter();
        indexes.find(|index| !index.local && index.id == keyspace)
    }
}

impl Edit<'_> {
    pub(super) fn set_auto_scaling(&mut self, change: &SetAutoScaling) -> Result<u64> {
        let mut table = self.require_table(&change.table)?;
        let mut policies = change.auto_scaling.iter().flat_map(|s| [s.read, s.write]);
        if policies.any(|policy| policy.is_some_and(|policy| !policy.is_valid())) {
            let message = format!(
                "invalid auto scaling for table {}: the units must satisfy 1 <= min <= max <= \
                 {UNITS_MAX}, and the target must be from 20 to 90 percent",
                table.name
            );
            return reject(MetaRejection::Invalid, message);
        }
        let id = table.id;
        if table.auto_scaling != change.auto_scaling {
            table.auto_scaling = change.auto_scaling;
            self.set(Record::Table(table));
        }
        Ok(id)
    }

    /// Applies the changes whose table or index still has the units that they were planned for.
    pub(super) fn scale_units(&mut self, scale: &ScaleUnits) -> Result<u64> {
        for change in &scale.changes {
            let table = self.state.table_of_keyspace(change.keyspace);
            if let Some(table) = table.and_then(|table| scaled(table, change, scale.at_ms)) {
                self.set(Record::Table(table));
            }
        }
        Ok(0)
    }
}

fn scaled(table: &Table, change: &UnitsChange, at_ms: u64) -> Option<Table> {
    let policy = table.auto_scaling?.policy(change.direction())?;
    if !table.is_provisioned() || policy.bound(change.to) != change.to {
        return None;
    }
    let mut table = table.clone();
    let is_target = |index: &&mut Index| !index.local && index.id == change.keyspace;
    let (name, read, write) = match table.indexes.iter_mut().find(is_target) {
        Some(index) => (
            index.name.clone(),
            &mut index.read_units,
            &mut index.write_units,
        ),
        None => (String::new(), &mut table.read_units, &mut table.write_units),
    };
    let old = (*read, *write);
    let units = match change.direction() {
        Direction::Read => &mut *read,
        Direction::Write => &mut *write,
    };
    if std::mem::replace(units, change.to) != change.from {
        return None;
    }
    let new = (*read, *write);
    let settings = table.settings.get_or_insert_default();
    let history = settings.index_settings(&name).and_then(|part| part.units);
    let part = IndexSettings {
        index: name,
        units: Some(history.unwrap_or_default().with(old, new, at_ms)),
        ..IndexSettings::default()
    };
    let history = TableSettingsChange {
        indexes: vec![part],
        ..TableSettingsChange::default()
    };
    settings.apply(&history).ok()?;
    Some(table)
}
