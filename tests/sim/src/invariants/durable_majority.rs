//! Every committed entry, and therefore every acknowledged write, is on stable storage on a
//! majority of the voters (docs/architecture/overview.md, "Invariants"; Raft §5.4.2; Ongaro's
//! thesis, §3.8: a server responds only after it has written to stable storage).

use std::collections::{BTreeMap, BTreeSet};

use kv_core::consensus::RaftGroup;
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::partition::command::{Command, CommandKind};
use kv_core::store::{LogWrite, PARTITION_TOMBSTONE};
use raft::Storage as _;
use raft::eraftpb::Entry;

use super::{Observation, Result};

/// Tracks which nodes hold the log entries of a group on stable storage.
#[derive(Debug, Default)]
struct DurableLog {
    /// A bit mask of the nodes that hold each entry, by index and term.
    entries: BTreeMap<(u64, u64), u64>,
    /// The index up to which a snapshot replaces the log, by node.
    bases: BTreeMap<u64, u64>,
    /// The index and term of each command, by HLC timestamp.
    timestamps: BTreeMap<u64, Vec<(u64, u64)>>,
    /// Bit masks of the voters' nodes in both halves of a joint configuration, by member version.
    voters: BTreeMap<u64, (u64, u64)>,
}

/// The number of checks within which an acknowledged write must be found durable under some
/// configuration.
const CHECKS_MAX: u32 = 20;

#[derive(Debug, Default)]
pub struct DurableMajority {
    /// The number of writes that have shared an entry with others.
    pub batched_writes: u64,
    groups: BTreeMap<GroupId, DurableLog>,
    /// Each root group and all groups that were split from it, by root group.
    families: BTreeMap<GroupId, BTreeSet<GroupId>>,
    /// The acknowledged writes whose configuration has not been observed yet, by root group. Each
    /// has its version and the number of checks so far.
    unproven: BTreeMap<GroupId, Vec<(u64, u32)>>,
    /// The last checked commit index and the member version at that time, by replica and node
    /// generation. Entries that commit together with a membership change were committed under the
    /// previous configuration.
    checked: BTreeMap<(ReplicaId, u64), (u64, u64)>,
}

impl DurableLog {
    /// Returns a bit mask of the nodes on which an entry is durable, in the log or in a snapshot.
    fn durable_on(&self, index: u64, term: u64) -> u64 {
        let nodes = self.entries.get(&(index, term)).copied().unwrap_or(0);
        let bases = self.bases.iter().filter(|(_, base)| **base >= index);
        bases.fold(nodes, |nodes, (node, _)| nodes | 1 << node)
    }

    /// Returns whether the write with `version` is durable on a majority of any configuration.
    fn is_proven(&self, version: u64) -> bool {
        let places = self
            .timestamps
            .get(&version)
            .map(Vec::as_slice)
            .unwrap_or_default();
        places
            .iter()
            .any(|(index, term)| self.is_majority(*index, *term, 0))
    }

    /// Returns whether an entry is durable on a majority of the configuration of `member_version`
    /// or of a later one.
    fn is_majority(&self, index: u64, term: u64, member_version: u64) -> bool {
        let durable = self.durable_on(index, term);
        let has_majority = |voters: u64| (durable & voters).count_ones() * 2 > voters.count_ones();
        self.voters
            .range(member_version..)
            .any(|(_, (incoming, outgoing))| {
                has_majority(*incoming) && (*outgoing == 0 || has_majority(*outgoing))
            })
    }
}

impl DurableMajority {
    pub fn on_entries(&mut self, group: GroupId, entries: &[Entry]) {
        let log = self.groups.entry(group).or_default();
        for entry in entries {
            if log.entries.contains_key(&(entry.index, entry.term)) {
                continue;
            }
            log.entries.insert((entry.index, entry.term), 0);
            let commands = match Command::decode_entry(&entry.data) {
                Some(Command {
                    kind: Some(CommandKind::Batch(batch)),
                    ..
                }) => {
                    self.batched_writes += batch.entries.len() as u64;
                    batch.commands().flatten().collect()
                }
                command => Vec::from_iter(command),
            };
            for command in commands.iter().filter(|command| command.timestamp > 0) {
                log.timestamps
                    .entry(command.timestamp)
                    .or_default()
                    .push((entry.index, entry.term));
            }
        }
    }

    pub fn on_synced(&mut self, node: u64, group: GroupId, write: &LogWrite) {
        let log = self.groups.entry(group).or_default();
        if let Some((index, _)) = write.reset.filter(|base| *base != PARTITION_TOMBSTONE) {
            log.bases.insert(node, index);
            for (_, nodes) in log.entries.range_mut((index + 1, 0)..) {
                *nodes &= !(1 << node);
            }
        }
        if let Some(first) = write.entries.first() {
            for (_, nodes) in log.entries.range_mut((first.index, 0)..) {
                *nodes &= !(1 << node);
            }
            for entry in &write.entries {
                *log.entries.entry((entry.index, entry.term)).or_default() |= 1 << node;
            }
        }
    }

    /// Returns whether `group` is a leader and an acknowledged write is not yet known to be
    /// durable. Such a leader is checked after every step.
    pub fn has_unproven_writes(&self, group: &RaftGroup) -> bool {
        !self.unproven.is_empty() && group.is_leader()
    }

    /// Returns whether there is nothing new to check, which is true after most steps.
    pub fn is_checked(&self, seen: Observation<'_>) -> bool {
        let now = (seen.group.committed(), seen.state.member_version);
        let checked = self.checked.get(&(seen.group.replica, seen.generation));
        checked == Some(&now) && !self.has_unproven_writes(seen.group)
    }

    pub fn on_commit(&mut self, seen: Observation<'_>, root: GroupId) -> Result {
        let Observation {
            node,
            generation,
            group,
            state,
            ..
        } = seen;
        let checked = self
            .checked
            .entry((group.replica, generation))
            .or_insert_with(|| (group.committed(), state.member_version));
        let log = self.groups.entry(group.id).or_default();
        let bits = |replicas: &[u64]| {
            let places = state.locations.iter();
            places
                .filter(|p| replicas.contains(&p.replica))
                .fold(0, |bits, p| bits | 1 << p.node)
        };
        let voters = (bits(&state.voters), bits(&state.voters_outgoing));
        if voters.0 != 0 {
            log.voters.insert(state.member_version, voters);
        }
        self.families.entry(root).or_default().insert(group.id);
        let from = (checked.0 + 1).max(group.log().base().0 + 1);
        // A leader commits under the configuration that it has applied, which may be one behind its
        // log. Followers may have applied the next one when they learn of the commit.
        let member_version = checked.1.saturating_sub(1);
        *checked = (group.committed(), state.member_version);
        for index in from..=group.committed() {
            let Ok(term) = group.log().term(index) else {
                continue;
            };
            // The first entry of a partition is identical on all replicas by construction.
            if index > 1 && !log.is_majority(index, term, member_version) {
                let durable = log.durable_on(index, term);
                return Err(format!(
                    "node {node} counts entry {index} of term {term} of group {} as committed, durable on the nodes {durable:#b} of {:?}",
                    group.id, log.voters
                ));
            }
        }
        if group.is_leader() {
            self.prove(root)?;
        }
        Ok(())
    }

    /// Records an acknowledged write to `root` or a partition that was split from it.
    pub fn on_acknowledged(&mut self, root: GroupId, version: u64) -> Result {
        if !self.is_proven(root, version) {
            self.unproven.entry(root).or_default().push((version, 0));
        }
        Ok(())
    }

    /// Returns whether the write with `version` is durable in any descendant of `root`. Its
    /// partition may have split since the write.
    fn is_proven(&self, root: GroupId, version: u64) -> bool {
        let family = self.families.get(&root);
        let mut groups = family.into_iter().flatten();
        groups.any(|group| {
            self.groups
                .get(group)
                .is_some_and(|log| log.is_proven(version))
        })
    }

    /// Checks the acknowledged writes against the configurations observed so far.
    fn prove(&mut self, root: GroupId) -> Result {
        let mut unproven = self.unproven.remove(&root).unwrap_or_default();
        unproven.retain(|(version, _)| !self.is_proven(root, *version));
        for (version, checks) in &mut unproven {
            *checks += 1;
            if *checks > CHECKS_MAX {
                return Err(format!(
                    "acknowledged write {version} of group {root} or a descendant is not durable on a majority"
                ));
            }
        }
        if !unproven.is_empty() {
            self.unproven.insert(root, unproven);
        }
        Ok(())
    }
}
