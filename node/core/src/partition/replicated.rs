//! The versions of writes to a global table, and the writes that other regions send.
//!
//! ```text
//!   local write ─► old vector, own entry above the old version ─┐
//!   replicated  ─► above the stored record's rank?  ─► yes ─────┼─► propose ─► apply
//!   purge       ─► a tombstone up to the horizon?   ─► yes ─────┘
//! ```
//! All three hold the row's latch, and wait for its intent.
//!
//! Invariant: a row's rank only increases until its tombstone is purged. After that, the horizon
//! keeps lower ranks out.
//!
//! Only the vector orders writes between regions. A record's own timestamp is always one of this
//! region, because backups date the record by it.

use bytes::Bytes;
use kv_model::encoding::record::Record;
use kv_model::encoding::version::{Rank, Version, VersionVector};
use kv_model::encoding::{Error as EncodingError, item};
use prost::Message;

use super::Partition;
use super::command::{Cause, Command, CommandKind, RowWrite};
use super::counts::Count;
use super::logging::Source;
use super::regions::RegionState;
use super::responses::{check_deadline, rejection};
use crate::api::regions::Replicate;
use crate::api::{Response, WriteResponse};
use crate::mutants::{Mutant, active};
use crate::time::HlcTimestamp;
use crate::wire::{Forward, ForwardResponse, Rejection};

/// What a replicated write has found. It is returned in [`WriteResponse::attributes`].
#[derive(Clone, PartialEq, Message)]
pub struct Findings {
    /// The record that lost, if the two versions were concurrent.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub loser: Option<Bytes>,
    #[prost(uint64, tag = "2")]
    pub winner_clock: u64,
    #[prost(fixed64, tag = "3")]
    pub winner_member: u64,
    /// Whether the row lacked a version that every region should have had.
    #[prost(bool, tag = "4")]
    pub was_divergent: bool,
}

/// Encodes the record of an item, or a tombstone if there is none.
fn versioned_record(clock: u64, vector: &VersionVector, item: Option<&[u8]>) -> Bytes {
    encode(clock, vector, item.is_none(), item.unwrap_or_default())
}

/// Encodes the tombstone that TTL leaves in place of the version `expired`.
fn expiry_record(clock: u64, vector: &VersionVector, expired: Version) -> Bytes {
    encode(clock, vector, true, &expired.encode())
}

fn encode(clock: u64, vector: &VersionVector, tombstone: bool, payload: &[u8]) -> Bytes {
    let mut out = Vec::new();
    Record {
        tombstone,
        vector: &vector.encode(),
        ..Record::new(clock, payload)
    }
    .encode_into(&mut out);
    out.into()
}

fn item_of<'a>(record: &Record<'a>) -> Option<&'a [u8]> {
    (!record.tombstone).then_some(record.payload)
}

/// Returns a record with its version in a vector, as it is sent to other regions.
pub fn with_explicit_version(encoded: &Bytes, record: &Record<'_>) -> Bytes {
    if record.vector.is_empty() {
        versioned_record(record.clock, &record.version_vector(), item_of(record))
    } else {
        encoded.clone()
    }
}

/// Returns the size of a row in bytes if it holds a tombstone, and otherwise 0.
pub(super) fn tombstone_bytes(row: &[u8], record: Option<&Record<'_>>) -> u64 {
    const HEADER_BYTES: usize = 13;
    let tombstone = record.filter(|record| record.tombstone);
    let bytes = tombstone.map(|r| row.len() + HEADER_BYTES + r.vector.len() + r.payload.len());
    bytes.unwrap_or(0) as u64
}

/// Whether a client wrote `loser` without the knowledge of the writer of `winner`, and it differs.
fn is_conflict(winner: &Record<'_>, loser: &Record<'_>, horizon: u64) -> bool {
    loser.version().clock > horizon
        && loser.expired_version().is_none()
        && !winner.version_vector().covers(loser.version())
        && item_of(winner) != item_of(loser)
}

/// Whether an incoming record replaces the stored one.
fn wins(incoming: &Record<'_>, stored: Option<&Record<'_>>, horizon: u64) -> bool {
    let rank = incoming.rank();
    let without_member = |rank: Rank| (rank.version.clock, rank.is_expired);
    match stored {
        Some(stored) if active(Mutant::TieKeepsLocal) => {
            without_member(rank) > without_member(stored.rank())
        }
        Some(stored) if active(Mutant::ExpiryWinsByTime) => incoming.version() > stored.version(),
        Some(stored) => rank > stored.rank(),
        None if incoming.tombstone && active(Mutant::SkipsDeleteOfAbsent) => false,
        // The row had this version before. It was deleted, and its tombstone was purged.
        None => rank.version.clock > horizon || active(Mutant::AcceptsBelowHorizon),
    }
}

impl RowWrite {
    /// Whether replication made the write. Such a write has the same effect if it is repeated.
    pub(super) fn is_from_replication(&self) -> bool {
        matches!(self.cause(), Cause::Replication | Cause::Purge)
    }
}

impl Partition {
    /// Rejects a local write to a replica that is joining or leaving.
    pub(super) fn check_writable(&self, forward: &Forward) -> Result<(), ForwardResponse> {
        let table = self.definition.as_ref().map(|d| &d.record);
        let is_read_only = match &self.state.regions {
            Some(regions) => regions.read_only,
            // Only the first member can have records without a version vector.
            None => table.is_some_and(|t| t.global.as_ref().is_some_and(|g| g.member != 0)),
        };
        if !is_read_only {
            return Ok(());
        }
        Err(match table.filter(|t| t.is_leaving_for_deletion()) {
            Some(table) => {
                let message = format!(
                    "The replica of the table {} in this region is being deleted. Write to another \
                     region.",
                    table.name
                );
                rejection(forward, Rejection::Validation, message)
            }
            // The state is temporary, so the gateway retries.
            None => rejection(forward, Rejection::NotApplied, ""),
        })
    }

    /// Returns the record that a local write leaves, or `None` if it removes the row. In a global
    /// table, the record's version exceeds the one that it replaces under any clock skew.
    /// `is_expiry` marks a delete by TTL.
    pub(super) fn local_record(
        &self,
        old: Option<&Record<'_>>,
        item: Option<&Bytes>,
        is_expiry: bool,
        timestamp: HlcTimestamp,
    ) -> Option<Bytes> {
        let Some(regions) = &self.state.regions else {
            return item.map(|item| super::encode_record(timestamp, item));
        };
        let mut vector = old.map(Record::version_vector).unwrap_or_default();
        let clock = if active(Mutant::StampsBelowRemote) {
            timestamp.0
        } else {
            timestamp.0.max(vector.version().clock.saturating_add(1))
        };
        let member = regions.member;
        vector.raise(Version { clock, member });
        if let Some(old) = old.filter(|old| is_expiry && item.is_none() && !old.tombstone) {
            return Some(expiry_record(timestamp.0, &vector, old.version()));
        }
        let item = item.map(|item| &item[..]);
        Some(versioned_record(timestamp.0, &vector, item))
    }

    /// Evaluates a write of replication. The error is the response if there is nothing to propose,
    /// which is a success if the row already has a greater version.
    pub(super) fn evaluate_replicate(
        &self,
        forward: &Forward,
        row: &Bytes,
        replicate: &Replicate,
        stored: Option<Bytes>,
        term: u64,
        timestamp: HlcTimestamp,
    ) -> Result<(Command, ForwardResponse), ForwardResponse> {
        let unreadable = |e: EncodingError| rejection(forward, Rejection::Storage, e.to_string());
        let regions = self.state.regions.as_deref();
        let (write, findings) = match (&replicate.record, regions) {
            (None, _) => {
                let stored = stored
                    .as_deref()
                    .map(Record::parse)
                    .transpose()
                    .map_err(unreadable)?;
                (
                    stored.and_then(|it| self.purge(row, &it)),
                    Findings::default(),
                )
            }
            (Some(record), Some(regions)) if regions.peer(replicate.sender).is_some() => {
                // The sender's horizon is below any tombstone that it has not seen.
                let is_repair = replicate.repair_horizon > 0;
                if is_repair && stored.is_none() && regions.last_purged > replicate.repair_horizon {
                    let message = "the item may have been deleted since it was compared";
                    return Err(rejection(forward, Rejection::Validation, message));
                }
                self.merge(regions, row, replicate, record, stored.as_ref(), timestamp)
                    .map_err(unreadable)?
            }
            (Some(_), _) => {
                let message = "the partition does not know the sender as a member of its table";
                return Err(rejection(forward, Rejection::Validation, message));
            }
        };
        let has_findings = findings != Findings::default();
        let written = WriteResponse {
            attributes: has_findings.then(|| findings.encode_to_vec().into()),
            ..Default::default()
        };
        let reply = self.response(forward, Response::Write(written));
        // Applied state is committed, so even a deposed leader may report that it is newer.
        let Some(write) = write else {
            return Err(reply);
        };
        if let Some(reply) = check_deadline(forward, timestamp) {
            return Err(reply);
        }
        let command = Command {
            term,
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            id: Some(forward.id),
            deadline: forward.deadline,
            kind: Some(CommandKind::Write(write)),
            ..Default::default()
        };
        Ok((command, reply))
    }

    fn purge(&self, row: &Bytes, stored: &Record<'_>) -> Option<RowWrite> {
        let clock = stored.version().clock;
        (stored.tombstone && clock <= self.state.purge_bound()).then(|| RowWrite {
            row: row.clone(),
            cause: Cause::Purge.into(),
            unlogged: true,
            purged_clock: clock,
            ..Default::default()
        })
    }

    /// Compares an incoming record with the stored one. Returns the write if it wins. Unlike a
    /// local write, it cannot be rejected for its index keys or for the size of its collection.
    fn merge(
        &self,
        regions: &RegionState,
        row: &Bytes,
        replicate: &Replicate,
        new_record: &Bytes,
        old_record: Option<&Bytes>,
        timestamp: HlcTimestamp,
    ) -> Result<(Option<RowWrite>, Findings), EncodingError> {
        let incoming = Record::parse(new_record)?;
        let stored = old_record.map(|old| Record::parse(old)).transpose()?;
        let is_repair = replicate.repair_horizon > 0;
        let is_winner =
            wins(&incoming, stored.as_ref(), regions.horizon) || is_repair && stored.is_none();
        let mut findings = Findings {
            was_divergent: is_repair && is_winner,
            ..Default::default()
        };
        if let (Some(stored), Some(old_record)) = (&stored, old_record) {
            let (winner, loser, lost) = if is_winner {
                (&incoming, stored, old_record)
            } else {
                (stored, &incoming, new_record)
            };
            if !is_repair && is_conflict(winner, loser, regions.horizon) {
                findings.loser = Some(lost.clone());
                findings.winner_clock = winner.version().clock;
                findings.winner_member = winner.version().member;
            }
        }
        if !is_winner {
            return Ok((None, findings));
        }
        let new = item_of(&incoming).map(|item| new_record.slice_ref(item));
        let old = (old_record.zip(stored.as_ref().and_then(item_of)))
            .map(|(record, item)| record.slice_ref(item));
        let (old, new) = (old.as_ref(), new.as_ref());
        let size = |item: Option<&Bytes>| item.map(|i| item::size(i).map(|n| n as u64)).transpose();
        let mut counts = Vec::from_iter(Count::of_change(0, size(old)?, size(new)?));
        let entries = match &self.definition {
            Some(definition) => definition.local_entries(row, old, new, timestamp, &mut counts)?,
            None => Vec::new(),
        };
        let vector = incoming.version_vector();
        let record = encode(timestamp.0, &vector, incoming.tombstone, incoming.payload);
        let mut write = RowWrite {
            row: row.clone(),
            record: Some(record),
            old: old_record.filter(|_| old.is_some()).cloned(),
            entries,
            cause: Cause::Replication.into(),
            counts,
            sender: replicate.sender,
            old_tombstone_bytes: tombstone_bytes(row, stored.as_ref()),
            ..Default::default()
        };
        self.reduce_logging(&mut write, old, new, Source::OtherRegion);
        Ok((Some(write), findings))
    }
}

/// Returns `record` with a vector that covers `version`. A missing record becomes a tombstone.
pub(super) fn raised(record: Option<Bytes>, version: Version) -> Result<Bytes, EncodingError> {
    let parsed = record.as_deref().map(Record::parse).transpose()?;
    let mut vector = match &parsed {
        Some(parsed) if !parsed.vector.is_empty() => parsed.version_vector(),
        _ => VersionVector::default(),
    };
    if let Some(record) = record.as_ref().filter(|_| vector.covers(version)) {
        return Ok(record.clone());
    }
    vector.raise(version);
    let clock = parsed.map_or(version.clock, |parsed| parsed.clock);
    Ok(match parsed {
        Some(parsed) => encode(clock, &vector, parsed.tombstone, parsed.payload),
        None => versioned_record(clock, &vector, None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::command::ReplicaState;

    const EXPIRED: Version = Version {
        clock: 10,
        member: 1,
    };

    fn vector(clock: u64, member: u64) -> VersionVector {
        let mut vector = VersionVector::default();
        vector.raise(Version { clock, member });
        vector
    }

    fn put(clock: u64, member: u64) -> Bytes {
        versioned_record(clock, &vector(clock, member), Some(&b"item"[..]))
    }

    fn expiry(clock: u64, member: u64) -> Bytes {
        expiry_record(clock, &vector(clock, member), EXPIRED)
    }

    fn parse(record: &[u8]) -> Record<'_> {
        Record::parse(record).unwrap()
    }

    fn replaces(incoming: &[u8], stored: &[u8]) -> bool {
        wins(&parse(incoming), Some(&parse(stored)), 0)
    }

    #[test]
    fn an_expiry_loses_to_every_write_after_the_version_that_it_deletes() {
        let expiry = expiry(1_000, 3);
        for older in [put(9, 2), put(10, 0), put(10, 1)] {
            assert!(replaces(&expiry, &older) && !replaces(&older, &expiry));
        }
        for unseen in [put(10, 2), put(11, 0), put(999, 1)] {
            assert!(replaces(&unseen, &expiry) && !replaces(&expiry, &unseen));
            assert!(!is_conflict(&parse(&unseen), &parse(&expiry), 0));
        }
    }

    #[test]
    fn expiries_of_one_version_do_not_replace_each_other() {
        let (first, second) = (expiry(500, 2), expiry(1_000, 3));
        assert!(!replaces(&first, &second) && !replaces(&second, &first));
    }

    #[test]
    fn an_expiry_of_a_version_up_to_the_horizon_is_not_stored_in_an_absent_row() {
        // Its tombstone would admit late copies of the writes that a purged delete has replaced.
        let expiry = expiry(1_000, 3);
        assert!(!wins(&parse(&expiry), None, EXPIRED.clock));
        assert!(wins(&parse(&expiry), None, EXPIRED.clock - 1));
    }

    #[test]
    fn an_expiry_keeps_its_rank_and_waits_for_the_horizon_with_its_own_version() {
        let version = Version {
            clock: 2_000,
            member: 3,
        };
        let record = raised(Some(expiry(1_000, 3)), version).unwrap();
        assert_eq!(parse(&record).version(), version);
        assert_eq!(parse(&record).expired_version(), Some(EXPIRED));
    }

    fn global_partition() -> Partition {
        Partition::new(ReplicaState {
            regions: Some(Box::default()),
            ..Default::default()
        })
    }

    #[test]
    fn a_replicated_write_is_dated_by_the_local_clock() {
        let incoming = versioned_record(1_000, &vector(1_000, 2), None);
        let merged = global_partition().merge(
            &RegionState::default(),
            &Bytes::new(),
            &Replicate::default(),
            &incoming,
            None,
            HlcTimestamp(5),
        );
        let record = merged.unwrap().0.unwrap().record.unwrap();
        assert_eq!(parse(&record).clock, 5);
        assert_eq!(parse(&record).version(), parse(&incoming).version());
    }
}
