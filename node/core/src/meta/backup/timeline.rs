//! The cluster's timeline: the part of a backup location that only its own history may change.
//!
//! A copy of a cluster, or a cluster whose volumes were rolled back, has the IDs of the original.
//! Only the bucket can tell it apart. The cluster therefore stores a sequence of *claims* there,
//! and starts a new timeline when it finds a claim that it has not made. The module `timeline` of
//! `kv-backup` runs that protocol.
//!
//! Invariant: a claim is recorded here before it is stored. A later claim in the bucket than the
//! recorded one is therefore that of another history.

use prost::Message;

use super::{
    Archive, ArchiveState, ContinueArchive, Failure, ForkTimeline, Job, JobKind, NextClaim, Phase,
};
use crate::meta::MetaState;
use crate::meta::records::Record;
use crate::meta::state::{Edit, Result, reject};
use crate::meta::wire::MetaRejection;
use crate::time::HlcTimestamp;

/// Why the archives and the jobs that were writing to an earlier timeline have ended.
pub const FORKED: &str = "the cluster was rolled back or copied, and has started a new timeline";
/// The number of locations whose claims are remembered. A return to another one starts a timeline.
const LOCATIONS_MAX: usize = 4;
/// The number of IDs that a fork skips. If the volumes were copied at different moments, partitions
/// may know consumers whose IDs the metadata has not allocated yet.
const SKIPPED_IDS: u64 = 1 << 20;

/// The part of the cluster's record that concerns its timeline.
#[derive(Clone, PartialEq, Message)]
pub struct Timeline {
    /// 0 for the first timeline of a cluster, and a random number for each later one.
    #[prost(fixed32, tag = "1")]
    pub id: u32,
    /// The latest claim in each location, from the least recently used one on.
    #[prost(message, repeated, tag = "2")]
    pub claims: Vec<Claim>,
    /// When the process started that first took over the latest claim, or 0 if none has. If the
    /// cluster was rolled back, its own history has resumed at that time.
    #[prost(uint64, tag = "3")]
    pub resumed_ms: u64,
    /// When this timeline began, or 0 for the first one.
    #[prost(uint64, tag = "4")]
    pub forked_ms: u64,
    /// The ID of the timeline that the cluster left then.
    #[prost(fixed32, tag = "5")]
    pub parent: u32,
    /// The value of `resumed_ms` at the fork. The parent's later times are not this cluster's past.
    #[prost(uint64, tag = "6")]
    pub parent_until_ms: u64,
}

/// One step in the sequence by which a history holds its timeline in a location.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Claim {
    #[prost(string, tag = "1")]
    pub location: String,
    /// Counts from 1. 0 means that the cluster has made no claim in the location.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// A random number, which tells apart the claims of two histories.
    #[prost(fixed64, tag = "3")]
    pub token: u64,
}

static FIRST_TIMELINE: Timeline = Timeline {
    id: 0,
    claims: Vec::new(),
    resumed_ms: 0,
    forked_ms: 0,
    parent: 0,
    parent_until_ms: 0,
};

/// Returns the name by which users select a timeline.
pub fn timeline_name(cluster_id: &str, id: u32) -> String {
    format!("{cluster_id}-t{id:08x}")
}

/// Returns the directory of a timeline in a location.
pub fn timeline_directory(cluster_id: &str, id: u32) -> String {
    match id {
        0 => cluster_id.to_owned(),
        _ => timeline_name(cluster_id, id),
    }
}

/// Returns the IDs of the cluster and of the timeline in a timeline's name or directory.
pub fn parse_timeline(name: &str) -> (&str, u32) {
    let parts = name.rsplit_once("-t").filter(|(_, id)| id.len() == 8);
    let parsed = parts.and_then(|(cluster, id)| Some((cluster, u32::from_str_radix(id, 16).ok()?)));
    parsed.unwrap_or((name, 0))
}

/// Whether `directory` is below the directory of a timeline.
pub fn is_in_timeline(directory: &str, timeline: &str) -> bool {
    let rest = directory.strip_prefix(timeline);
    rest.is_some_and(|rest| rest.starts_with('/'))
}

impl Timeline {
    /// Returns the latest claim in a location.
    pub fn claim(&self, location: &str) -> Claim {
        let found = self.claims.iter().find(|claim| claim.location == location);
        found.cloned().unwrap_or_else(|| Claim {
            location: location.to_owned(),
            ..Default::default()
        })
    }
}

impl MetaState {
    pub fn timeline(&self) -> &Timeline {
        self.cluster.timeline.as_ref().unwrap_or(&FIRST_TIMELINE)
    }

    /// Returns the directory under which the cluster creates backups and archives.
    pub fn timeline_directory(&self) -> String {
        timeline_directory(&self.cluster.cluster_id, self.timeline().id)
    }

    /// Whether a directory belongs to a timeline that the cluster has left. The cluster may read
    /// it, but must neither publish nor delete anything in it.
    pub fn is_inherited(&self, directory: &str) -> bool {
        !is_in_timeline(directory, &self.timeline_directory())
    }

    /// Whether a running job has yet to publish objects in a timeline that the cluster has left.
    pub fn is_stranded(&self, job: &Job) -> bool {
        let directory = job.written_directory();
        job.phase() < Phase::Loading && directory.is_some_and(|it| self.is_inherited(it))
    }

    /// Returns the time up to which the history that went on with an inherited archive counts as
    /// this cluster's past, or 0.
    pub fn continuation_limit(&self, archive: &Archive) -> u64 {
        let timeline = self.timeline();
        let parent = timeline_directory(&self.cluster.cluster_id, timeline.parent);
        let is_usable = archive.state() == ArchiveState::Interrupted && archive.scans > 0;
        if is_usable && is_in_timeline(&archive.directory, &parent) {
            HlcTimestamp::from_wall(timeline.parent_until_ms).0
        } else {
            0
        }
    }
}

impl Edit<'_> {
    fn set_timeline(&mut self, timeline: Timeline) {
        let mut cluster = self.state.cluster.clone();
        cluster.timeline = Some(timeline);
        self.set(Record::Cluster(cluster));
    }

    /// Returns the timeline, unless the cluster has made a claim or forked since `latest`.
    fn timeline_at(&self, id: u32, latest: &Claim) -> Result<Timeline> {
        let timeline = self.state.timeline();
        if timeline.id == id && timeline.claim(&latest.location) == *latest {
            Ok(timeline.clone())
        } else {
            reject(MetaRejection::Stale, "another node has made a claim")
        }
    }

    pub(super) fn next_claim(&mut self, next: &NextClaim) -> Result<u64> {
        let mut timeline = self.timeline_at(next.timeline, &next.latest)?;
        let claim = Claim {
            location: next.latest.location.clone(),
            number: next.latest.number + 1,
            token: next.token,
        };
        let (claims, number) = (&mut timeline.claims, claim.number);
        claims.retain(|old| old.location != claim.location);
        claims.push(claim);
        claims.drain(..claims.len().saturating_sub(LOCATIONS_MAX));
        timeline.resumed_ms = 0;
        self.set_timeline(timeline);
        Ok(number)
    }

    pub(super) fn resume_timeline(&mut self, started_ms: u64) -> u64 {
        if self.state.timeline().resumed_ms == 0 {
            self.set_timeline(Timeline {
                resumed_ms: started_ms,
                ..self.state.timeline().clone()
            });
        }
        0
    }

    /// Starts a new timeline. The workers then end the archives and the scans of the old one, each
    /// with a command of its own, because there may be thousands.
    pub(super) fn fork_timeline(&mut self, fork: &ForkTimeline, at_ms: u64) -> Result<u64> {
        let old = self.timeline_at(fork.timeline, &fork.latest)?;
        self.set_timeline(Timeline {
            id: fork.new_id,
            claims: Vec::new(),
            resumed_ms: 0,
            forked_ms: at_ms,
            parent: old.id,
            parent_until_ms: old.resumed_ms,
        });
        self.allocate_ids(SKIPPED_IDS);
        // The other history may be writing the same export, whose files are outside any timeline.
        let jobs = self.state.jobs.clone();
        for job in jobs.values() {
            if job.is_running() && job.kind() == JobKind::Export {
                let failure = Failure {
                    id: job.id,
                    code: "Interrupted".to_owned(),
                    message: format!("{FORKED}: start the export again"),
                };
                self.fail_job(&failure, at_ms)?;
            }
        }
        Ok(fork.new_id.into())
    }

    pub(super) fn continue_archive(&mut self, continued: &ContinueArchive) -> u64 {
        let archive = self.state.archives.get(&continued.archive);
        let limit = archive.map_or(0, |archive| self.state.continuation_limit(archive));
        self.edit_archive(continued.archive, |archive| {
            archive.continued = archive.continued.max(continued.resolved.min(limit));
        });
        continued.archive
    }
}
