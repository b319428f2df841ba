//! Log Matching: if two logs have an entry with the same index and term, then that entry and all
//! earlier entries are identical (Ongaro and Ousterhout, *In Search of an Understandable Consensus
//! Algorithm*, 2014, §5.3).

use std::collections::BTreeMap;

use kv_core::ids::GroupId;
use raft::eraftpb::Entry;

use super::Result;

/// Stores the checksum of each entry and, if known, the term of the previous entry, by group, index
/// and term.
#[derive(Debug, Default)]
pub struct LogMatching {
    entries: BTreeMap<(GroupId, u64, u64), (u32, Option<u64>)>,
}

impl LogMatching {
    pub fn check(&mut self, group: GroupId, entries: &[Entry]) -> Result {
        let mut before = None;
        for entry in entries {
            let sum = crc32fast::hash(&entry.data) ^ entry.get_entry_type() as u32;
            let known = self
                .entries
                .entry((group, entry.index, entry.term))
                .or_insert((sum, before));
            if known.0 != sum {
                return Err(format!(
                    "log matching: group {group} has two entries {} of term {}",
                    entry.index, entry.term
                ));
            }
            match (known.1, before) {
                (Some(a), Some(b)) if a != b => {
                    return Err(format!(
                        "log matching: entry {} of term {} of group {group} follows both terms {a} and {b}",
                        entry.index, entry.term
                    ));
                }
                (None, Some(_)) => known.1 = before,
                _ => {}
            }
            before = Some(entry.term);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64, data: &'static str) -> Entry {
        Entry {
            index,
            term,
            data: data.into(),
            ..Default::default()
        }
    }

    #[test]
    fn detects_different_entries_and_predecessors() {
        let mut logs = LogMatching::default();
        let group = GroupId(3);
        logs.check(group, &[entry(1, 1, "a"), entry(2, 2, "b")])
            .unwrap();
        logs.check(group, &[entry(2, 2, "b")]).unwrap();
        logs.check(GroupId(4), &[entry(2, 2, "x")]).unwrap();
        assert!(logs.check(group, &[entry(2, 2, "c")]).is_err());
        assert!(
            logs.check(group, &[entry(1, 0, "z"), entry(2, 2, "b")])
                .is_err()
        );
    }
}
