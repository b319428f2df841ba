//! Describes what a salvage has found.

use std::fmt;

use bytes::Bytes;
use kv_core::meta::records::Table;
use kv_core::time::HlcTimestamp;

use super::plan::{Piece, Quality};
use super::volume::{Volume, has_current_metadata, latest_metadata};
use crate::partitions::key_of;

/// The number of ranges that the report lists for one table.
const RANGES_MAX: usize = 20;

/// The result of a salvage. It is displayed as the text for the administrator.
#[derive(Debug)]
pub struct Report {
    id: String,
    /// The name of each volume, with its number of replicas and its notes.
    volumes: Vec<(String, usize, Vec<String>)>,
    has_metadata: bool,
    has_current_metadata: bool,
    pub(super) tables: Vec<TableReport>,
    /// The tables whose definitions were derived from their items.
    pub(super) inferred: Vec<Table>,
    /// Whether the backup was written.
    pub is_stored: bool,
}

#[derive(Debug)]
pub(super) struct TableReport {
    name: String,
    /// The longest ranges of one quality, each with its first and its next token.
    pub ranges: Vec<(u128, u128, Quality)>,
    /// `None` until the table is merged.
    pub items: Option<u64>,
    /// The number of items that are damaged, and were left out.
    pub invalid: u64,
    /// The number of prepared writes that were left out although they may have been committed.
    pub undecided: u64,
}

/// The number of tokens, of which the report shows the first 64 bits.
const TOKENS: u128 = 1 << 64;

fn token_of(row: &Bytes) -> u128 {
    let key = key_of(row);
    u64::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0))).into()
}

impl TableReport {
    pub fn new(table: &Table, pieces: &[Piece]) -> TableReport {
        let mut ranges: Vec<(u128, u128, Quality)> = Vec::new();
        for (at, piece) in pieces.iter().enumerate() {
            let end = pieces
                .get(at + 1)
                .map_or(TOKENS, |next| token_of(&next.start));
            match ranges.last_mut() {
                Some(last) if last.2 == piece.quality => last.1 = end,
                _ => ranges.push((token_of(&piece.start), end, piece.quality)),
            }
        }
        TableReport {
            name: table.name.clone(),
            ranges,
            items: None,
            invalid: 0,
            undecided: 0,
        }
    }

    fn has_loss(&self) -> bool {
        self.invalid > 0 || self.ranges.iter().any(|range| range.2 == Quality::Missing)
    }

    fn state(&self) -> &'static str {
        let is_stale = self.ranges.iter().any(|range| range.2 != Quality::Complete);
        match (self.has_loss(), is_stale || self.undecided > 0) {
            (true, _) => "items are missing",
            (false, true) => "possibly stale",
            (false, false) => "complete",
        }
    }
}

impl Report {
    pub(super) fn new(id: &str, volumes: &[Volume]) -> Report {
        let described = volumes.iter().map(|Volume { header, facts, .. }| {
            let mut notes = header.notes.clone();
            if !facts.gaps.is_empty() {
                notes.push(format!("unreadable ranges: {}", facts.gaps.len()));
            }
            (header.name.clone(), facts.replicas.len(), notes)
        });
        Report {
            id: id.to_owned(),
            volumes: described.collect(),
            has_metadata: latest_metadata(volumes).is_some(),
            has_current_metadata: has_current_metadata(volumes),
            tables: Vec::new(),
            inferred: Vec::new(),
            is_stored: false,
        }
    }

    /// Whether some items are known to be missing.
    pub fn has_loss(&self) -> bool {
        self.tables.iter().any(TableReport::has_loss)
    }
}

impl fmt::Display for TableReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.items.map(|count| format!(" (items: {count})"));
        writeln!(
            f,
            "table {}: {}{}",
            self.name,
            self.state(),
            items.unwrap_or_default()
        )?;
        let doubtful = self.ranges.iter().filter(|it| it.2 != Quality::Complete);
        for (start, end, quality) in doubtful.clone().take(RANGES_MAX) {
            let percent = 100.0 * end.saturating_sub(*start) as f64 / TOKENS as f64;
            let last = (end.max(&(start + 1)) - 1) as u64;
            write!(
                f,
                "  tokens {start:016x} to {last:016x} ({percent:.2}% of the keys): "
            )?;
            match quality {
                Quality::Stale(0) => writeln!(f, "may lack writes of any time")?,
                Quality::Stale(since) => {
                    let ms = HlcTimestamp(*since).wall_ms() as i64;
                    let time = jiff::Timestamp::from_millisecond(ms).unwrap_or_default();
                    writeln!(f, "may lack writes after {time}")?;
                }
                Quality::Complete | Quality::Missing => writeln!(f, "missing")?,
            }
        }
        let counts = [
            (
                doubtful.count().saturating_sub(RANGES_MAX) as u64,
                "further ranges that are not complete",
            ),
            (self.invalid, "damaged items that were left out"),
            (
                self.undecided,
                "writes of transactions with an unknown outcome that were left out",
            ),
        ];
        let mut counts = counts.into_iter().filter(|(count, _)| *count > 0);
        counts.try_for_each(|(count, what)| writeln!(f, "  {what}: {count}"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, replicas, notes) in &self.volumes {
            writeln!(f, "volume {name} (partition replicas: {replicas})")?;
            notes.iter().try_for_each(|note| writeln!(f, "  {note}"))?;
        }
        if !self.has_metadata {
            writeln!(
                f,
                "no volume has the cluster metadata, so tables without a replica on these volumes are not listed"
            )?;
        } else if !self.has_current_metadata {
            writeln!(
                f,
                "the cluster metadata comes from a minority, so check that all your tables are listed"
            )?;
        }
        self.tables
            .iter()
            .try_for_each(|table| write!(f, "{table}"))?;
        for table in &self.inferred {
            let keys = [Some(&table.hash), table.range.as_ref()]
                .into_iter()
                .flatten();
            let keys: Vec<String> = keys
                .map(|it| format!("{} ({})", it.name, it.kind))
                .collect();
            let (name, keys) = (&table.name, keys.join(" and "));
            writeln!(
                f,
                "the name and the indexes of {name} are lost; its items have the key {keys}"
            )?;
        }
        let id = &self.id;
        match (self.is_stored, self.has_loss()) {
            (true, _) => writeln!(
                f,
                "wrote backup {id}; restore it with `restore start --from-cluster {id} --backup {id}`"
            ),
            (false, true) => writeln!(
                f,
                "wrote no backup, because items are missing; add volumes, or run the command again with --confirm-data-loss"
            ),
            (false, false) => Ok(()),
        }
    }
}
