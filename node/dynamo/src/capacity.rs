//! Computes and reports consumed capacity as DynamoDB does.
//!
//! [`kv_api::capacity`] defines the units. Queries and scans add up the item sizes first and round
//! once.

pub use kv_api::capacity::{read_units, write_units};
use kv_api::{IndexCapacity, WriteResponse};

use super::output::{self, Object};

/// The level of detail that `ReturnConsumedCapacity` requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Report {
    #[default]
    None,
    Total,
    Indexes,
}

/// The kind of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Local,
    Global,
    /// Usage is reported in bytes and is not included in the total capacity units.
    Vector,
}

/// Returns the kind of the index and the cost of a write to it.
fn cost(one: &IndexCapacity) -> (Kind, f64) {
    match (one.vector_bytes, one.local) {
        (0, true) => (Kind::Local, one.units as f64),
        (0, false) => (Kind::Global, one.units as f64),
        (bytes, _) => (Kind::Vector, bytes as f64),
    }
}

impl Report {
    /// Parses a parameter that has already been validated.
    pub fn parse(text: Option<&str>) -> Self {
        match text {
            Some("TOTAL") => Report::Total,
            Some("INDEXES") => Report::Indexes,
            _ => Report::None,
        }
    }
}

/// The capacity that a request consumed in one table.
#[derive(Clone, Debug, PartialEq)]
pub struct Consumed {
    /// The table name or ARN as it was sent.
    pub table: String,
    /// The capacity units of the table without its indexes.
    pub(crate) units: f64,
    /// The name, the kind, and the units or bytes of each index.
    indexes: Vec<(String, Kind, f64)>,
    report: Report,
    /// The member under which a transaction repeats the units: `ReadCapacityUnits` or
    /// `WriteCapacityUnits`.
    pub(crate) direction: Option<&'static str>,
}

impl Consumed {
    /// Returns the capacity of a request that used `units` of `table`, if it is to be reported.
    pub(crate) fn new(report: Report, table: &str, units: f64) -> Option<Self> {
        (report != Report::None).then(|| Consumed {
            table: table.to_owned(),
            units,
            indexes: Vec::new(),
            report,
            direction: None,
        })
    }

    /// Returns the capacity units of the table and its indexes.
    pub fn total(&self) -> f64 {
        let counted = self
            .indexes
            .iter()
            .filter(|(_, kind, _)| *kind != Kind::Vector);
        self.units + counted.map(|(_, _, units)| units).sum::<f64>()
    }

    pub(crate) fn add_index(&mut self, name: &str, kind: Kind, cost: f64) {
        match self.indexes.iter_mut().find(|(known, ..)| known == name) {
            Some((_, _, sum)) => *sum += cost,
            None => self.indexes.push((name.to_owned(), kind, cost)),
        }
    }

    /// Adds a write. `factor` applies only to the table. Index writes are not charged double in a
    /// transaction (measured on DynamoDB in nubo-db/dynoxide pull request 188).
    pub(crate) fn add_write(&mut self, written: &WriteResponse, factor: f64) {
        self.units += write_units(written.old_size, written.new_size) * factor;
        for index in &written.indexes {
            let (kind, cost) = cost(index);
            self.add_index(&index.index, kind, cost);
        }
    }

    /// Adds this capacity to the entry of its table in `all`.
    pub(crate) fn add_to(self, all: &mut Vec<Consumed>) {
        let Some(sum) = all.iter_mut().find(|sum| sum.table == self.table) else {
            return all.push(self);
        };
        sum.units += self.units;
        for (name, kind, cost) in &self.indexes {
            sum.add_index(name, *kind, *cost);
        }
    }

    fn write(&self, o: &mut Object<'_>) {
        let write_units = |o: &mut Object<'_>, units: f64| {
            o.float("CapacityUnits", units);
            if let Some(direction) = self.direction {
                o.float(direction, units);
            }
        };
        write_units(o, self.total());
        o.string("TableName", &self.table);
        if self.report != Report::Indexes {
            return;
        }
        o.object("Table", |o| write_units(o, self.units));
        for (member, kind) in [
            ("LocalSecondaryIndexes", Kind::Local),
            ("GlobalSecondaryIndexes", Kind::Global),
            ("VectorIndexes", Kind::Vector),
        ] {
            let used: Vec<_> = self
                .indexes
                .iter()
                .filter(|(_, of, _)| *of == kind)
                .collect();
            if used.is_empty() {
                continue;
            }
            o.object(member, |o| {
                for (name, _, cost) in used {
                    o.value_escaped(name, |out| {
                        output::object(out, |o| match kind {
                            Kind::Vector => o.float("VectorWriteRequestBytes", *cost),
                            Kind::Local | Kind::Global => write_units(o, *cost),
                        });
                    });
                }
            });
        }
    }
}

/// Writes the `ConsumedCapacity` of one table, if it was requested.
pub fn write(o: &mut Object<'_>, consumed: Option<&Consumed>) {
    if let Some(consumed) = consumed {
        o.object("ConsumedCapacity", |o| consumed.write(o));
    }
}

/// Writes the `ConsumedCapacity` of several tables, unless there is none.
pub fn write_all<'c>(o: &mut Object<'_>, all: impl IntoIterator<Item = &'c Consumed>) {
    let mut all = all.into_iter().peekable();
    if all.peek().is_some() {
        o.array("ConsumedCapacity", all, |consumed, out| {
            output::object(out, |o| consumed.write(o));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_up_to_the_unit_of_the_kind() {
        for (old, new, units) in [(0, 0, 1.0), (0, 1024, 1.0), (0, 1025, 2.0), (5000, 1, 5.0)] {
            assert_eq!(write_units(old, new), units, "{old} to {new} bytes");
        }
        for (size, strong, units) in [
            (0, true, 1.0),
            (0, false, 0.5),
            (4096, true, 1.0),
            (4097, false, 1.0),
            (8193, true, 3.0),
        ] {
            assert_eq!(
                read_units(size, strong),
                units,
                "{size} bytes, strong: {strong}"
            );
        }
    }
}
