//! Combines the engine writes of a step, because each write has a fixed cost and all reactors share
//! the engine's write queue.
//!
//! A write only moves to an earlier place, and all other outputs keep their order. A response, a
//! read or an invalidation therefore still follows every write that it depends on.

use super::io::Output;
use crate::mutants::{Mutant, active};

/// A combined write has at most this size, in bytes. The engine copies it, and the responses of its
/// first group wait for all of it.
const COMBINED_BYTES_MAX: usize = 1 << 20;

/// Appends each write to the previous one, unless an output between them must not see it.
pub fn combine_writes(outputs: &mut Vec<Output>) {
    // The position and the size of the write that takes the following ones.
    let mut open: Option<(usize, usize)> = None;
    for at in 0..outputs.len() {
        let (earlier, later) = outputs.split_at_mut(at);
        let Output::Write(batch) = &mut later[0] else {
            open = open.filter(|_| may_follow_later_writes(&later[0]));
            continue;
        };
        let bytes = batch.bytes();
        if let Some((first, sum)) = open
            && sum + bytes <= COMBINED_BYTES_MAX
            && let Output::Write(combined) = &mut earlier[first]
        {
            combined.ops.append(&mut batch.ops);
            open = Some((first, sum + bytes));
        } else {
            open = Some((at, bytes));
        }
    }
    outputs.retain(|output| !matches!(output, Output::Write(batch) if batch.is_empty()));
}

/// Whether an output takes effect at some later time anyway, so that nothing can rely on its place
/// before a write. Snapshots, checksums, flushes, installations, views and cluster versions do rely
/// on it, and so does any output that is not listed here.
fn may_follow_later_writes(output: &Output) -> bool {
    match output {
        Output::Send { .. }
        | Output::Reply { .. }
        | Output::TransactResult { .. }
        | Output::MetaResponse { .. }
        | Output::RegionRequest { .. }
        | Output::RegionResponse { .. }
        | Output::Read { .. }
        | Output::Applied(_)
        | Output::Event(_) => true,
        Output::OpenSnapshot { .. } | Output::Checksum { .. } => {
            active(Mutant::WriteMovesAcrossSnapshot)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Error, Get, Operation};
    use crate::context::io::AppliedRows;
    use crate::ids::GroupId;
    use crate::read::ChecksumRequest;
    use crate::store::{Batch, ColumnFamily};

    const GROUP: GroupId = GroupId(2);

    /// Returns a write that puts a value of `bytes` bytes under each key.
    fn write(keys: &[&'static str], bytes: usize) -> Output {
        let mut batch = Batch::default();
        for key in keys {
            batch.put(ColumnFamily::Data, *key, vec![0; bytes]);
        }
        Output::Write(batch)
    }

    fn combined(mut outputs: Vec<Output>) -> String {
        combine_writes(&mut outputs);
        format!("{outputs:?}")
    }

    #[test]
    fn responses_reads_and_invalidations_follow_the_combined_write() {
        let reply = |token| Output::Reply {
            token,
            result: Err(Error::Unavailable(String::new())),
        };
        let read = || Output::Read {
            id: 1,
            group: GROUP,
            operation: Operation::Get(Get::default()),
            raw: false,
        };
        let applied = || {
            let rows = AppliedRows::new(GROUP, 1, 2, &Batch::default());
            Output::Applied(Box::new(rows))
        };
        let [a, b, c] = ["a", "b", "c"].map(|key| write(&[key], 1));
        let outputs = vec![reply(1), a, reply(2), applied(), b, read(), c, reply(3)];
        let all = write(&["a", "b", "c"], 1);
        let expected = [reply(1), all, reply(2), applied(), read(), reply(3)];
        assert_eq!(combined(outputs), format!("{expected:?}"));
    }

    #[test]
    fn no_write_moves_across_an_output_that_needs_its_place() {
        let barriers: [fn() -> Output; 6] = [
            || Output::Flush(1),
            || Output::RecordVersion(1),
            || Output::View(Default::default()),
            || Output::OpenSnapshot {
                transfer: 1,
                ranges: Vec::new(),
            },
            || Output::Checksum {
                group: GROUP,
                index: 1,
                request: ChecksumRequest {
                    ranges: Vec::new(),
                    from: Default::default(),
                    max_bytes: 1,
                },
            },
            || Output::Install {
                group: GROUP,
                stage: 1,
                clear: Vec::new(),
                batch: Batch::default(),
            },
        ];
        for barrier in barriers {
            let [a, b, c, d] = ["a", "b", "c", "d"].map(|key| write(&[key], 1));
            let expected = [write(&["a", "b"], 1), barrier(), write(&["c", "d"], 1)];
            let outputs = vec![a, b, barrier(), c, d];
            assert_eq!(combined(outputs), format!("{expected:?}"));
        }
    }

    #[test]
    fn a_combined_write_is_bounded() {
        let mut outputs: Vec<_> = (0..5)
            .map(|_| write(&["a"], COMBINED_BYTES_MAX / 3))
            .collect();
        combine_writes(&mut outputs);
        let sizes = outputs.iter().map(|output| match output {
            Output::Write(batch) => batch.ops.len(),
            _ => 0,
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [2, 2, 1]);
    }
}
