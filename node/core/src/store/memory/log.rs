//! [`MemoryLog`]: Raft logs stored as the bytes that a log file would contain.
//!
//! Invariant: every frame below `synced` is valid, and an invalid one is corruption. Above
//! `synced`, the first invalid frame is a torn tail, which the first operation after a crash
//! truncates.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Fault;
use super::record::{HEADER_BYTES, decode, encode, frame, unframe};
use crate::ids::ReplicaId;
use crate::store::span::{Logs, Spans};
use crate::store::{Error, LogStore, LogWrite, RecoveredLog, Result};

/// The log is rewritten when it has reached this size and has doubled since the last rewrite.
const REWRITE_BYTES_MIN: usize = 256 << 10;

/// An in-memory log store. Clones share the same simulated disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryLog {
    disk: Arc<Mutex<Disk>>,
}

#[derive(Debug, Default)]
struct Disk {
    bytes: Vec<u8>,
    /// `bytes[..synced]` is durable.
    synced: usize,
    /// The end offsets of the frames above `synced`.
    unsynced: Vec<usize>,
    spans: Spans,
    /// Set from a crash until the next recovery.
    crashed: bool,
    rewritten: usize,
    torn_tails: u64,
    fault: Fault,
}

impl MemoryLog {
    /// Simulates a power failure. A prefix of the unsynced appends survives, and `choice` selects
    /// its length. Half of the choices that lose data also leave a torn part of the first lost
    /// append.
    pub fn crash(&self, choice: u64) {
        let mut disk = self.disk.lock();
        let boundaries = disk.unsynced.len() as u64 + 1;
        let (kept, rest) = ((choice % boundaries) as usize, choice / boundaries);
        let end = if kept == 0 {
            disk.synced
        } else {
            disk.unsynced[kept - 1]
        };
        let torn = match disk.unsynced.get(kept) {
            Some(next) if rest % 2 == 1 => 1 + (rest / 2) as usize % (next - end - 1),
            _ => 0,
        };
        disk.bytes.truncate(end + torn);
        disk.unsynced.clear();
        disk.synced = end;
        disk.crashed = true;
    }

    /// Returns another disk with the durable part of this one, like a snapshot of a volume.
    pub fn copy(&self) -> MemoryLog {
        let disk = self.disk.lock();
        let copy = Disk {
            bytes: disk.bytes[..disk.synced].to_vec(),
            synced: disk.synced,
            crashed: true,
            ..Disk::default()
        };
        MemoryLog {
            disk: Arc::new(Mutex::new(copy)),
        }
    }

    pub fn set_fault(&self, fault: Fault) {
        self.disk.lock().fault = fault;
    }

    /// Flips one durable bit, selected by `choice`. Returns false if nothing is durable yet.
    pub fn flip(&self, choice: u64) -> bool {
        let mut disk = self.disk.lock();
        if disk.synced == 0 {
            return false;
        }
        let bit = (choice % (disk.synced as u64 * 8)) as usize;
        disk.bytes[bit / 8] ^= 1 << (bit % 8);
        true
    }

    /// Returns the number of torn tails truncated so far.
    pub fn torn_tails(&self) -> u64 {
        self.disk.lock().torn_tails
    }
}

impl LogStore for MemoryLog {
    fn append(&self, writes: &[LogWrite], sync: bool) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        if disk.crashed {
            disk.repair()?;
        }
        disk.spans.advance(writes)?;
        if !writes.is_empty() {
            let payload = encode(writes)
                .map_err(|error| Error::Failed(format!("cannot encode a log record: {error}")))?;
            disk.bytes.extend_from_slice(&frame(&payload));
            let end = disk.bytes.len();
            disk.unsynced.push(end);
        }
        if sync {
            disk.synced = disk.bytes.len();
            disk.unsynced.clear();
        }
        Ok(())
    }

    fn recover(&self) -> Result<Vec<RecoveredLog>> {
        let mut disk = self.disk.lock();
        disk.fault.on_read()?;
        if disk.crashed {
            disk.repair()
        } else {
            disk.replay(disk.bytes.len()).map(Logs::into_vec)
        }
    }

    /// Rewrites all live data, and so never asks for a replica to be flushed.
    fn purge(&self) -> Result<Vec<ReplicaId>> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        if disk.synced >= REWRITE_BYTES_MIN && disk.synced >= 2 * disk.rewritten {
            disk.rewrite()?;
        }
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.disk.lock().bytes.len() as u64
    }
}

impl Disk {
    /// Recovers after a crash, and truncates any torn tail.
    fn repair(&mut self) -> Result<Vec<RecoveredLog>> {
        let logs = self.replay(self.synced)?.into_vec();
        self.torn_tails += u64::from(self.bytes.len() > self.synced);
        self.bytes.truncate(self.synced);
        self.spans = Spans::new(&logs);
        self.crashed = false;
        Ok(logs)
    }

    /// Rebuilds the logs from the frames below offset `end`.
    fn replay(&self, end: usize) -> Result<Logs> {
        let mut logs = Logs::default();
        let mut at = 0;
        while at < end {
            let corrupt = |detail: &str| Error::Corrupt {
                place: format!("memory log at {at}"),
                detail: detail.into(),
            };
            let payload = unframe(&self.bytes[at..end])
                .ok_or_else(|| corrupt("a synced record fails its checksum"))?;
            for write in decode(payload).map_err(|error| corrupt(&error.to_string()))? {
                logs.apply(write)
                    .map_err(|error| corrupt(&error.to_string()))?;
            }
            at += HEADER_BYTES + payload.len();
        }
        Ok(logs)
    }

    /// Replaces the synced frames with one equivalent frame. The unsynced frames follow it
    /// unchanged.
    fn rewrite(&mut self) -> Result<()> {
        let live = self.replay(self.synced)?.into_vec();
        let writes: Vec<LogWrite> = live.into_iter().map(to_write).collect();
        let payload = encode(&writes)
            .map_err(|error| Error::Failed(format!("cannot encode a log record: {error}")))?;
        let mut bytes = frame(&payload);
        let synced = bytes.len();
        bytes.extend_from_slice(&self.bytes[self.synced..]);
        for end in &mut self.unsynced {
            *end = *end - self.synced + synced;
        }
        (self.bytes, self.synced, self.rewritten) = (bytes, synced, synced);
        Ok(())
    }
}

/// Returns a write that recreates `log`.
fn to_write(log: RecoveredLog) -> LogWrite {
    let RecoveredLog {
        replica,
        hard_state,
        base,
        entries,
    } = log;
    LogWrite {
        replica,
        reset: Some(base),
        entries,
        hard_state: Some(hard_state),
        truncate: None,
        remove: false,
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn entry(index: u64) -> LogWrite {
        let entries = vec![Entry {
            index,
            data: vec![7; 100].into(),
            ..Entry::default()
        }];
        LogWrite {
            replica: ReplicaId(1),
            entries,
            ..LogWrite::default()
        }
    }

    fn last(log: &MemoryLog) -> u64 {
        log.recover()
            .unwrap()
            .first()
            .map_or(0, |log| log.base.0 + log.entries.len() as u64)
    }

    #[test]
    fn crash_keeps_synced_appends_and_prefix_of_rest() {
        let (mut seen, mut torn) = ([false; 4], 0);
        for choice in 0..64 {
            let log = MemoryLog::default();
            log.append(&[entry(1)], true).unwrap();
            for index in 2..=4 {
                log.append(&[entry(index)], false).unwrap();
            }
            log.crash(choice);
            let kept = last(&log);
            seen[kept as usize - 1] = true;
            torn += log.torn_tails();
            log.append(&[entry(kept + 1)], true).unwrap();
            assert_eq!(last(&log), kept + 1);
        }
        assert_eq!(seen, [true; 4]);
        assert!(torn > 10);
    }

    #[test]
    fn bit_flip_in_synced_record_is_corruption() {
        let log = MemoryLog::default();
        assert!(!log.flip(0));
        log.append(&[entry(1)], true).unwrap();
        log.append(&[entry(2)], true).unwrap();
        for bit in 0..log.bytes() * 8 {
            log.flip(bit);
            log.crash(0);
            assert!(
                matches!(log.recover(), Err(Error::Corrupt { .. })),
                "bit {bit}"
            );
            assert!(log.append(&[entry(3)], true).is_err());
            log.flip(bit);
        }
        assert_eq!(last(&log), 2);
    }

    #[test]
    fn full_disk_rejects_append() {
        let log = MemoryLog::default();
        log.set_fault(Fault::Full);
        assert!(matches!(log.append(&[entry(1)], true), Err(Error::Full(_))));
        log.set_fault(Fault::None);
        log.append(&[entry(1)], true).unwrap();
    }

    #[test]
    fn purge_bounds_size_and_preserves_logs() {
        let log = MemoryLog::default();
        for index in 1..10_000_u64 {
            let truncate = index
                .checked_sub(50)
                .filter(|base| *base > 0)
                .map(|base| (base, 0));
            log.append(
                &[LogWrite {
                    truncate,
                    ..entry(index)
                }],
                index % 7 == 0,
            )
            .unwrap();
            if index % 100 == 0 {
                let before = log.recover().unwrap();
                log.purge().unwrap();
                assert_eq!(log.recover().unwrap(), before);
            }
        }
        assert!(log.bytes() < 2 * REWRITE_BYTES_MIN as u64);
    }
}
