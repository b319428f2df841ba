//! The records of scrubs: the latest pass, its steps, and what the passes have found. See
//! `docs/architecture/corruption.md`.

use bytes::Bytes;
use prost::Message;

use super::MetaState;
use super::records::{GroupRecord, Node, NodeState, Record};
use super::state::{Edit, Result, reject};
use super::wire::{Change, MetaRejection};

/// The maximum number of findings. Every node holds them.
pub const FINDINGS_MAX: usize = 16;
/// The number of characters of a description that a record keeps.
const DETAIL_CHARS_MAX: usize = 400;
/// After a pass that left groups unverified, the next one begins after this part of the interval.
const RETRY_DIVISOR: u64 = 7;

/// The latest pass over the replicas. Times are in ms since the Unix epoch.
#[derive(Clone, PartialEq, Message)]
pub struct Scrub {
    /// The number of the pass, from 1.
    #[prost(uint64, tag = "1")]
    pub pass: u64,
    /// The table whose partitions and indexes the pass covers, or 0 for all groups.
    #[prost(uint64, tag = "2")]
    pub table: u64,
    #[prost(uint64, tag = "3")]
    pub started_ms: u64,
    /// 0 while the pass runs.
    #[prost(uint64, tag = "4")]
    pub ended_ms: u64,
    /// The number of groups in which the pass could not read every voter.
    #[prost(uint64, tag = "5")]
    pub unverified: u64,
    /// The end of the latest pass over all groups, or 0.
    #[prost(uint64, tag = "6")]
    pub covered_ms: u64,
    /// The end of the latest such pass that left no group unverified, or 0.
    #[prost(uint64, tag = "7")]
    pub verified_ms: u64,
    #[prost(message, repeated, tag = "8")]
    pub findings: Vec<Finding>,
}

/// An inconsistency that no replacement of a node can repair.
#[derive(Clone, PartialEq, Message)]
pub struct Finding {
    /// The group in which no majority of the replicas agrees, or 0.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// With `index`, the index that differs from its table, or 0.
    #[prost(uint64, tag = "2")]
    pub table: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The latest pass that has found it.
    #[prost(uint64, tag = "4")]
    pub pass: u64,
    /// A sentence for the administrator.
    #[prost(string, tag = "5")]
    pub detail: String,
}

/// Why the data on a node's disk cannot be trusted. The node keeps it until it is replaced.
#[derive(Clone, PartialEq, Message)]
pub struct Damage {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// When the damage was recorded, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    #[prost(string, tag = "3")]
    pub detail: String,
}

/// A position in the ranges of a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct ScrubCursor {
    /// The index in the list of the replica's ranges.
    #[prost(uint32, tag = "1")]
    pub range: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
}

/// How far a group has come in a pass. A `Checksum` command replaces it.
#[derive(Clone, PartialEq, Message)]
pub struct ScrubState {
    #[prost(uint64, tag = "1")]
    pub pass: u64,
    /// Where the current step begins, or `None` once the group is done.
    #[prost(message, optional, tag = "2")]
    pub cursor: Option<ScrubCursor>,
    /// The step ends with the row that reaches this size, in bytes.
    #[prost(uint64, tag = "3")]
    pub step_bytes: u64,
    /// The size of the rows before the cursor, in bytes.
    #[prost(uint64, tag = "4")]
    pub done_bytes: u64,
    /// Some voter could not be compared.
    #[prost(bool, tag = "5")]
    pub is_unverified: bool,
    /// The replicas differ, and no majority of them agrees.
    #[prost(bool, tag = "6")]
    pub is_inconsistent: bool,
    /// The nodes whose replicas differ from the majority.
    #[prost(uint64, repeated, tag = "7")]
    pub wrong_nodes: Vec<u64>,
}

/// The result of one step on one replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Checksum {
    /// The CRC-32 of the rows with their lengths.
    #[prost(fixed32, tag = "1")]
    pub crc: u32,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Where the next step begins, or `None` after the last row.
    #[prost(message, optional, tag = "3")]
    pub next: Option<ScrubCursor>,
}

/// A replica's response to the `Checksum` command at `index`.
#[derive(Clone, PartialEq, Message)]
pub struct ChecksumResponse {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub replica: u64,
    /// `None` if the replica could not read its rows.
    #[prost(message, optional, tag = "4")]
    pub checksum: Option<Checksum>,
}

/// A command with the time of its request.
#[derive(Clone, PartialEq, Message)]
pub struct ScrubChange {
    /// The requester's cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The latest pass that the requester knows. A start or an end is rejected with `Stale` if
    /// there is a later one.
    #[prost(uint64, tag = "2")]
    pub pass: u64,
    #[prost(oneof = "ScrubCommand", tags = "10, 11, 12, 13")]
    pub command: Option<ScrubCommand>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ScrubCommand {
    /// Starts a pass over this table, or over all groups if it is 0. It replaces a running pass.
    /// The outcome's value is its number.
    #[prost(uint64, tag = "10")]
    Start(u64),
    /// Ends the pass, which has left this many groups unverified.
    #[prost(uint64, tag = "11")]
    End(u64),
    #[prost(message, tag = "12")]
    Damage(Damage),
    #[prost(message, tag = "13")]
    Find(Finding),
}

impl ScrubCommand {
    /// Returns the metadata change that executes the command on `state` at `at_ms`.
    pub fn on(self, state: &MetaState, at_ms: u64) -> Change {
        Change::Scrub(ScrubChange {
            at_ms,
            pass: state.cluster.scrub.as_ref().map_or(0, |scrub| scrub.pass),
            command: Some(self),
        })
    }
}

impl Scrub {
    /// Whether the pass includes a group.
    pub fn covers(&self, state: &MetaState, group: &GroupRecord) -> bool {
        let table = || state.table_of_keyspace(group.table);
        self.table == 0 || table().is_some_and(|table| table.id == self.table)
    }
}

impl Finding {
    fn has_same_subject(&self, other: &Finding) -> bool {
        (self.group, self.table, self.index) == (other.group, other.table, other.index)
    }

    /// Whether the group or the index still exists.
    fn applies(&self, state: &MetaState) -> bool {
        let mut indexes = state.tables.get(&self.table).into_iter();
        state.groups.contains_key(&self.group)
            || indexes.any(|table| table.indexes.iter().any(|index| index.id == self.index))
    }
}

impl MetaState {
    /// Returns the pass that is running.
    pub fn running_scrub(&self) -> Option<&Scrub> {
        let scrub = self.cluster.scrub.as_deref();
        scrub.filter(|scrub| scrub.pass > 0 && scrub.ended_ms == 0)
    }

    /// Returns the findings whose groups and indexes still exist.
    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        let all = self.cluster.scrub.iter().flat_map(|scrub| &scrub.findings);
        all.filter(|finding| finding.applies(self))
    }

    /// Returns the damaged nodes that have not been removed.
    pub fn damaged_nodes(&self) -> impl Iterator<Item = (&Node, &Damage)> {
        let nodes = self.nodes.values();
        let present = nodes.filter(|node| node.state() != NodeState::Removed);
        present.filter_map(|node| Some((node, node.damage.as_ref()?)))
    }

    /// Returns when the next pass over all groups is due, in ms since the Unix epoch. The first one
    /// counts from the creation of the oldest table, and a cluster without tables has none.
    pub fn scrub_due_ms(&self, default_interval_ms: u64) -> Option<u64> {
        let set = self.cluster.settings.as_ref().map(|s| s.scrub_interval_ms);
        let interval_ms = set.filter(|ms| *ms > 0).unwrap_or(default_interval_ms);
        let oldest_ms = self.tables.values().next()?.created_ms;
        let scrub = self.cluster.scrub.as_ref().filter(|it| it.covered_ms > 0);
        Some(match scrub {
            None => oldest_ms.saturating_add(interval_ms),
            Some(it) if it.verified_ms == it.covered_ms => {
                it.covered_ms.saturating_add(interval_ms)
            }
            Some(it) => it.covered_ms.saturating_add(interval_ms / RETRY_DIVISOR),
        })
    }
}

impl Edit<'_> {
    pub(super) fn change_scrub(&mut self, change: &ScrubChange) -> Result<u64> {
        let at_ms = change.at_ms.max(1);
        let mut scrub = self.scrub();
        match &change.command {
            Some(ScrubCommand::Damage(damage)) => return Ok(self.record_damage(damage, at_ms)),
            Some(ScrubCommand::Find(finding)) => {
                self.set_finding(finding.clone(), true);
                return Ok(scrub.pass);
            }
            Some(ScrubCommand::Start(table)) if change.pass == scrub.pass => {
                (scrub.pass, scrub.table) = (scrub.pass + 1, *table);
                (scrub.started_ms, scrub.ended_ms, scrub.unverified) = (at_ms, 0, 0);
            }
            Some(ScrubCommand::End(count)) if change.pass == scrub.pass && scrub.ended_ms == 0 => {
                (scrub.ended_ms, scrub.unverified) = (at_ms, *count);
                self.conclude(&mut scrub);
            }
            _ => return reject(MetaRejection::Stale, "another scrub has begun: try again"),
        }
        let pass = scrub.pass;
        self.set_scrub(scrub);
        Ok(pass)
    }

    /// Returns the record without the findings that no longer apply.
    fn scrub(&self) -> Scrub {
        Scrub {
            findings: self.state.findings().cloned().collect(),
            ..*self.state.cluster.scrub.clone().unwrap_or_default()
        }
    }

    fn set_scrub(&mut self, scrub: Scrub) {
        let mut cluster = self.state.cluster.clone();
        cluster.scrub = Some(Box::new(scrub));
        self.set(Record::Cluster(cluster));
    }

    /// Records what a pass that has just ended has shown.
    fn conclude(&self, scrub: &mut Scrub) {
        let is_complete = scrub.unverified == 0;
        if scrub.table == 0 {
            scrub.covered_ms = scrub.ended_ms;
        }
        if scrub.table == 0 && is_complete {
            scrub.verified_ms = scrub.ended_ms;
        }
        let mut findings = std::mem::take(&mut scrub.findings);
        findings.retain(|finding| {
            let group = self.state.groups.get(&finding.group);
            let is_covered = group.is_some_and(|group| scrub.covers(self.state, group));
            !(is_complete && is_covered && finding.pass < scrub.pass)
        });
        scrub.findings = findings;
    }

    /// Adds or renews a finding if it `holds`, and otherwise removes it.
    pub(super) fn set_finding(&mut self, mut finding: Finding, holds: bool) {
        let mut scrub = self.scrub();
        let count = scrub.findings.len();
        scrub.findings.retain(|it| !it.has_same_subject(&finding));
        if holds && scrub.findings.len() < FINDINGS_MAX {
            (finding.pass, finding.detail) = (scrub.pass, shortened(&finding.detail));
            scrub.findings.push(finding);
        } else if scrub.findings.len() == count {
            return;
        }
        self.set_scrub(scrub);
    }

    fn record_damage(&mut self, damage: &Damage, at_ms: u64) -> u64 {
        let node = self.state.nodes.get(&damage.node);
        if let Some(mut node) = node.filter(|node| node.damage.is_none()).cloned() {
            // Nodes are replaced in this order, so it must not depend on the leaders' clocks.
            let earlier = self.state.damaged_nodes().map(|(_, it)| it.at_ms + 1);
            node.damage = Some(Damage {
                node: node.id,
                at_ms: earlier.fold(at_ms, u64::max),
                detail: shortened(&damage.detail),
            });
            self.set(Record::Node(node));
        }
        damage.node
    }
}

fn shortened(detail: &str) -> String {
    detail.chars().take(DETAIL_CHARS_MAX).collect()
}
