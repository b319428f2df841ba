//! Computes and reports consumed capacity as DynamoDB does.
//!
//! A write costs one unit per KiB of the old or the new item, whichever is larger. A strongly
//! consistent read costs one unit per 4 KiB, and an eventually consistent read costs half as much.
//! Sizes are rounded up, and a request that finds or writes nothing still costs the minimum.
//! Queries and scans add up the item sizes first and round once.

use kv_api::IndexCapacity;

use super::output::Object;

const WRITE_UNIT_BYTES: u64 = 1024;
const READ_UNIT_BYTES: u64 = 4096;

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

/// Returns the capacity units of a write, given the old and the new item size in bytes.
pub fn write_units(old_size: u64, new_size: u64) -> f64 {
    units(old_size.max(new_size), WRITE_UNIT_BYTES)
}

/// Returns the capacity units of a read of `size` bytes.
pub fn read_units(size: u64, strong: bool) -> f64 {
    units(size, READ_UNIT_BYTES) * if strong { 1.0 } else { 0.5 }
}

/// The conversion is exact, because request sizes are far below 2^52 bytes.
fn units(size: u64, unit: u64) -> f64 {
    size.div_ceil(unit).max(1) as f64
}

/// Writes the `ConsumedCapacity` of one table, if it was requested.
pub fn report(o: &mut Object<'_>, report: Report, table: &str, units: f64) {
    if report != Report::None {
        o.object("ConsumedCapacity", |o| describe(o, report, table, units));
    }
}

/// Writes the members of a `ConsumedCapacity`.
pub fn describe(o: &mut Object<'_>, report: Report, table: &str, units: f64) {
    o.float("CapacityUnits", units);
    o.string("TableName", table);
    if report == Report::Indexes {
        o.object("Table", |o| o.float("CapacityUnits", units));
    }
}

/// Writes the `ConsumedCapacity` of a write, including the indexes that it changed.
pub fn report_with_indexes(
    o: &mut Object<'_>,
    report: Report,
    table: &str,
    units: f64,
    indexes: &[IndexCapacity],
) {
    let used = indexes.iter().map(|one| {
        let (kind, cost) = cost(one);
        (&*one.index, kind, cost)
    });
    let used: Vec<(&str, Kind, f64)> = used.collect();
    if report != Report::None {
        o.object("ConsumedCapacity", |o| {
            describe_with_indexes(o, report, table, units, &used);
        });
    }
}

/// Adds up the cost of several writes per index.
pub fn sum_index_usage<'u>(
    all: impl Iterator<Item = &'u [IndexCapacity]>,
) -> Vec<(&'u str, Kind, f64)> {
    let mut sums: std::collections::BTreeMap<&str, (Kind, f64)> = Default::default();
    for one in all.flatten() {
        let (kind, cost) = cost(one);
        let sum = sums.entry(&one.index).or_insert((kind, 0.0));
        sum.1 += cost;
    }
    let sums = sums.into_iter();
    sums.map(|(name, (kind, cost))| (name, kind, cost))
        .collect()
}

/// Writes the members of a `ConsumedCapacity`. Each index is given as (name, kind, units or bytes).
pub fn describe_with_indexes(
    o: &mut Object<'_>,
    report: Report,
    table: &str,
    units: f64,
    indexes: &[(&str, Kind, f64)],
) {
    describe_all(o, report, None, table, units, indexes);
}

/// Like [`describe_with_indexes`], but for a transaction, which repeats the units under the name in
/// `direction`: `ReadCapacityUnits` or `WriteCapacityUnits`.
pub fn describe_transaction(
    o: &mut Object<'_>,
    report: Report,
    direction: &'static str,
    table: &str,
    units: f64,
    indexes: &[(&str, Kind, f64)],
) {
    describe_all(o, report, Some(direction), table, units, indexes);
}

fn describe_all(
    o: &mut Object<'_>,
    report: Report,
    direction: Option<&'static str>,
    table: &str,
    units: f64,
    indexes: &[(&str, Kind, f64)],
) {
    let write_capacity = |o: &mut Object<'_>, units: f64| {
        o.float("CapacityUnits", units);
        if let Some(direction) = direction {
            o.float(direction, units);
        }
    };
    let counted = indexes.iter().filter(|(_, kind, _)| *kind != Kind::Vector);
    write_capacity(o, units + counted.map(|(_, _, units)| units).sum::<f64>());
    o.string("TableName", table);
    if report != Report::Indexes {
        return;
    }
    o.object("Table", |o| write_capacity(o, units));
    for (member, kind) in [
        ("LocalSecondaryIndexes", Kind::Local),
        ("GlobalSecondaryIndexes", Kind::Global),
        ("VectorIndexes", Kind::Vector),
    ] {
        let used: Vec<_> = indexes.iter().filter(|(_, of, _)| *of == kind).collect();
        if !used.is_empty() {
            o.object(member, |o| {
                for (name, _, cost) in used {
                    o.value_escaped(name, |out| {
                        super::output::object(out, |o| match kind {
                            Kind::Vector => o.float("VectorWriteRequestBytes", *cost),
                            Kind::Local | Kind::Global => write_capacity(o, *cost),
                        });
                    });
                }
            });
        }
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
