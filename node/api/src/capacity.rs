//! Capacity units, and the limits on them.
//!
//! A write costs one unit per KiB of the old or the new item, whichever is larger. A strongly
//! consistent read costs one unit per 4 KiB, and an eventually consistent read costs half as much.
//! Sizes are rounded up, and a request that finds or writes nothing still costs the minimum.

/// The bytes that one write unit covers.
pub const WRITE_UNIT_BYTES: u64 = 1024;
/// The bytes that one read unit covers.
pub const READ_UNIT_BYTES: u64 = 4096;
/// A transactional read or write costs this many times as much as a normal one.
pub const TRANSACTION_FACTOR: f64 = 2.0;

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

/// Reads and writes have separate capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Direction {
    Read = 0,
    Write = 1,
}

impl Direction {
    /// Both directions, in the order of their discriminants.
    pub const ALL: [Direction; 2] = [Direction::Read, Direction::Write];

    /// The label of this direction in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Direction::Read => "read",
            Direction::Write => "write",
        }
    }
}

/// The setting from which a limit comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKind {
    /// The provisioned units of a table or a global index.
    Provisioned,
    /// The `OnDemandThroughput` of a table or a global index.
    OnDemandMax,
    /// The cluster's limit for every table and global index.
    TableLimit,
}

impl LimitKind {
    /// The label of this kind in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            LimitKind::Provisioned => "provisioned",
            LimitKind::OnDemandMax => "on_demand_max",
            LimitKind::TableLimit => "table_limit",
        }
    }
}

/// The limit that has throttled a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exceeded {
    pub kind: LimitKind,
    pub direction: Direction,
    /// The account that owns the table.
    pub account: String,
    pub table: String,
    /// The global index, if the limit is not that of the table.
    pub index: Option<String>,
}
