//! The sync watermark: how far the log files are known to be durable. It is stored in the file
//! `synced`, which has two slots of 512 bytes that are written alternately:
//!
//! ```text
//!   magic "RKSYNC01": 8 │ generation: u64 │ append: seq u64, offset u64 │
//!   rewrite: seq u64, offset u64 │ CRC-32 of the preceding bytes: u32 │
//!   first append file: u64 │ first rewrite file: u64 │ CRC-32 of these two: u32
//! ```
//!
//! Integers are little endian. The valid slot with the higher generation is current.
//!
//! A slot is written after a log sync returns, so the watermark is never ahead of the log. For the
//! append queue, the file itself is not synced, because that would double the cost of each append.
//! That watermark is therefore exact after a process crash, and a lower bound after a power
//! failure. For the rarely written rewrite queue, the file is synced and the watermark is always
//! exact.
//!
//! The first file of a queue is synced before a purge deletes the one before it. Otherwise the loss
//! of the oldest file would look like a purge.
//!
//! An invalid record below the watermark is corruption, whatever follows it. One case is
//! undetectable: after a power failure, if the file system had not yet written this file back, a
//! flipped bit in the records of the last sync looks like a torn write. Earlier records are covered
//! by the watermarks recorded in later batches (see `scan`).

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::Mutex;

const MAGIC: &[u8; 8] = b"RKSYNC01";
const SLOT_BYTES: usize = 512;
const POSITIONS_BYTES: usize = 52;
const USED_BYTES: usize = 72;

/// A file sequence number and a byte offset in that file. Positions sort in write order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FilePosition {
    pub seq: u64,
    pub offset: u64,
}

impl FilePosition {
    /// Encodes the position as 16 bytes, little endian. Each append records the watermark in this
    /// form.
    pub fn to_bytes(self) -> [u8; 16] {
        let mut out = [0; 16];
        out[..8].copy_from_slice(&self.seq.to_le_bytes());
        out[8..].copy_from_slice(&self.offset.to_le_bytes());
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<FilePosition> {
        let (seq, offset) = bytes.split_first_chunk::<8>()?;
        Some(FilePosition {
            seq: u64::from_le_bytes(*seq),
            offset: u64::from_le_bytes(offset.try_into().ok()?),
        })
    }
}

/// raft-engine's two file queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Queue {
    Append,
    Rewrite,
}

/// The end of the durable data in each queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    pub append: FilePosition,
    pub rewrite: FilePosition,
    /// For each queue, the sequence number of the oldest file that was not purged, or 0 if unknown.
    first_files: [u64; 2],
}

impl Watermarks {
    pub fn of(&self, queue: Queue) -> FilePosition {
        match queue {
            Queue::Append => self.append,
            Queue::Rewrite => self.rewrite,
        }
    }

    pub fn first_file(&self, queue: Queue) -> Option<u64> {
        Some(self.first_files[queue as usize]).filter(|seq| *seq > 0)
    }

    fn encode(&self, generation: u64) -> [u8; USED_BYTES] {
        let mut out = [0; USED_BYTES];
        out[..8].copy_from_slice(MAGIC);
        out[8..16].copy_from_slice(&generation.to_le_bytes());
        out[16..32].copy_from_slice(&self.append.to_bytes());
        out[32..48].copy_from_slice(&self.rewrite.to_bytes());
        let crc = crc32fast::hash(&out[..48]);
        out[48..52].copy_from_slice(&crc.to_le_bytes());
        out[52..68].copy_from_slice(self.first_files.map(u64::to_le_bytes).as_flattened());
        let crc = crc32fast::hash(&out[52..68]);
        out[68..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(slot: &[u8]) -> Option<(u64, Watermarks)> {
        let (slot, rest) = slot.split_first_chunk::<POSITIONS_BYTES>()?;
        if !slot.starts_with(MAGIC) || crc32fast::hash(&slot[..48]).to_le_bytes() != slot[48..] {
            return None;
        }
        let generation = FilePosition::from_bytes(&slot[..16])?.offset;
        let append = FilePosition::from_bytes(&slot[16..32])?;
        let rewrite = FilePosition::from_bytes(&slot[32..48])?;
        let is_valid = |it: &&[u8; 20]| crc32fast::hash(&it[..16]).to_le_bytes() == it[16..];
        let first = rest.first_chunk().filter(is_valid);
        let first = first.and_then(|it| FilePosition::from_bytes(&it[..16]));
        let watermarks = Watermarks {
            append,
            rewrite,
            first_files: first.map_or([0; 2], |it| [it.seq, it.offset]),
        };
        Some((generation, watermarks))
    }
}

/// Reads the generation and the watermarks from `dir`. Returns zeros if the file is missing or
/// damaged.
pub fn read(dir: &Path) -> io::Result<(u64, Watermarks)> {
    let bytes = match std::fs::read(dir.join("synced")) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
        Err(error) => return Err(error),
    };
    Ok(newest(&bytes))
}

/// Returns the valid slot with the higher generation, or zeros if neither slot is valid.
pub fn newest(file: &[u8]) -> (u64, Watermarks) {
    let slots = file
        .chunks(SLOT_BYTES)
        .take(2)
        .filter_map(Watermarks::decode);
    slots
        .max_by_key(|(generation, _)| *generation)
        .unwrap_or_default()
}

/// The `synced` file, open for writing.
#[derive(Debug)]
pub struct WatermarkFile {
    file: File,
    state: Mutex<(u64, Watermarks)>,
}

impl WatermarkFile {
    /// Opens the file and allocates both slots, so that later writes succeed on a full disk.
    pub fn open(dir: &Path) -> io::Result<WatermarkFile> {
        let state = read(dir)?;
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(dir.join("synced"))?;
        if file.metadata()?.len() < 2 * SLOT_BYTES as u64 {
            file.write_all_at(&[0; 2 * SLOT_BYTES], 0)?;
            file.sync_all()?;
        }
        Ok(WatermarkFile {
            file,
            state: Mutex::new(state),
        })
    }

    pub fn get(&self) -> Watermarks {
        self.state.lock().1
    }

    /// Records that `queue` has been synced up to `end`.
    pub fn advance(&self, queue: Queue, end: FilePosition) -> io::Result<()> {
        self.update(|synced| match queue {
            Queue::Append => synced.append = end,
            Queue::Rewrite => synced.rewrite = end,
        })?;
        if queue == Queue::Rewrite {
            self.sync()?;
        }
        Ok(())
    }

    /// Records that the files of `queue` before `seq` may be missing.
    pub fn set_first_file(&self, queue: Queue, seq: u64) -> io::Result<()> {
        self.update(|synced| synced.first_files[queue as usize] = seq)
    }

    /// Writes the next slot. It does not sync, because appends wait for the lock.
    fn update(&self, change: impl FnOnce(&mut Watermarks)) -> io::Result<()> {
        let mut state = self.state.lock();
        let (generation, synced) = &mut *state;
        change(synced);
        *generation += 1;
        let slot = *generation % 2 * SLOT_BYTES as u64;
        self.file.write_all_at(&synced.encode(*generation), slot)
    }

    /// Makes the current watermarks durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seq: u64, offset: u64) -> FilePosition {
        FilePosition { seq, offset }
    }

    /// Version 1 of the slot format. Do not change the bytes.
    #[test]
    fn version_1_stays_readable() {
        let mut slot = hex::decode(concat!(
            "524b53594e433031",
            "0900000000000000",
            "01000000000000000200000000000000",
            "03000000000000000400000000000000",
        ))
        .unwrap();
        let crc = crc32fast::hash(&slot);
        slot.extend_from_slice(&crc.to_le_bytes());
        let synced = Watermarks {
            append: at(1, 2),
            rewrite: at(3, 4),
            first_files: [0; 2],
        };
        assert_eq!(Watermarks::decode(&slot), Some((9, synced)));
        assert_eq!(synced.encode(9)[..POSITIONS_BYTES], slot);
    }

    #[test]
    fn uses_newest_valid_slot() {
        let dir = tempfile::tempdir().unwrap();
        let file = WatermarkFile::open(dir.path()).unwrap();
        assert_eq!(read(dir.path()).unwrap().1, Watermarks::default());
        for offset in 1..=5 {
            file.advance(Queue::Append, at(1, offset)).unwrap();
        }
        assert_eq!(
            read(dir.path()).unwrap(),
            (
                5,
                Watermarks {
                    append: at(1, 5),
                    ..Watermarks::default()
                }
            )
        );
        // Generation 5 is in slot 1. If that slot is torn, generation 4 is used.
        let mut bytes = std::fs::read(dir.path().join("synced")).unwrap();
        bytes[SLOT_BYTES + 20] ^= 1;
        std::fs::write(dir.path().join("synced"), &bytes).unwrap();
        assert_eq!(read(dir.path()).unwrap().1.append, at(1, 4));
        std::fs::write(dir.path().join("synced"), [7; 100]).unwrap();
        assert_eq!(read(dir.path()).unwrap().1, Watermarks::default());
    }
}
