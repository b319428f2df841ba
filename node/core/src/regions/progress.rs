//! Replicates the progress of a partition's jobs, and derives its resolved timestamp.
//!
//! ```text
//!   mark: (applied timestamp, end of the change log) ─► all feeds pass that end ─► resolved
//! ```
//! Every later write of the partition has a greater version than the mark's timestamp. Every
//! earlier one is either in the log before the mark, or was sent by the scans of the epoch.

use std::collections::BTreeMap;

use super::jobs::Job;
use super::sender::{Led, Sender, led};
use crate::context::Context;
use crate::context::io::Lane;
use crate::ids::GroupId;
use crate::meta::regions::{FeedReport, PartitionReport, RegionReport};
use crate::meta_client::MetadataClient;
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::partition::consumers::{Consumer, ConsumerUpdate};
use crate::partition::regions::{PeerState, RegionState, RegionUpdate};
use crate::wire::{PeerMessage, Target};

/// The maximum number of partitions in one report.
const REPORT_PARTITIONS_MAX: usize = 1024;
/// A table that has lost all its peers needs the horizon only to purge tombstones, and advances it
/// once in this many intervals.
const SOLE_INTERVALS: u64 = 12;

/// The resolved timestamp of one partition in one epoch.
#[derive(Debug, Default)]
struct Resolution {
    epoch: u64,
    /// The end of the change log when this leader first saw the epoch.
    epoch_offset: u64,
    resolved: u64,
    /// The next resolved timestamp, and the offset in the change log that it waits for.
    mark: Option<(u64, u64)>,
    /// When this leader last proposed an update, in monotonic µs.
    proposed_at_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Resolver {
    partitions: BTreeMap<GroupId, Resolution>,
}

impl Resolver {
    /// Proposes the updates that are due, and reports to the metadata leader.
    pub fn round(
        &mut self,
        cx: &mut Context,
        sender: &Sender,
        meta_client: &MetadataClient,
        volume_bytes: u64,
    ) {
        let mut previous = std::mem::take(&mut self.partitions);
        let mut reports = Vec::new();
        for group in cx.due.tick_sets.with_consumers.clone() {
            let (Some(led), Some((_, partition))) =
                (led(&cx.replicas, group), cx.replicas.leading(group))
            else {
                continue;
            };
            let mut resolution = previous.remove(&group).unwrap_or_default();
            reports.extend(resolution.report(partition, sender, cx.now.wall_ms, cx.now.mono_us));
            let update = update_of(&led, sender);
            // Without writes, only an empty update advances the partition's timestamp.
            let intervals = if led.global.has_peers() {
                1
            } else {
                SOLE_INTERVALS
            };
            let due_us =
                resolution.proposed_at_us + intervals * cx.config.tuning.regions.interval_us;
            let horizon = update.horizon;
            // A table without peers would otherwise keep itself busy: each update advances the
            // timestamp, and that advances the horizon.
            let has_news = update
                != RegionUpdate {
                    horizon,
                    ..Default::default()
                }
                || horizon > 0 && led.global.has_peers();
            let is_due = has_news || cx.now.mono_us >= due_us;
            if is_due {
                resolution.proposed_at_us = cx.now.mono_us;
                let update = ConsumerUpdate {
                    regions: Some(update),
                    ..Default::default()
                };
                cx.propose(group, |partition, group, now| {
                    partition.propose_consumer_update(group, update, now);
                });
            }
            self.partitions.insert(group, resolution);
        }
        // A node that leads nothing still holds replicas, so it reports its volume.
        let empty = (reports.is_empty() && cx.config.reactor == 0).then_some(&[][..]);
        for partitions in reports.chunks(REPORT_PARTITIONS_MAX).chain(empty) {
            for to in meta_client.report_receivers(&cx.view) {
                let report = PeerMessage::RegionReport(RegionReport {
                    node: cx.config.node.0,
                    volume_bytes,
                    low_space: cx.admission.state.reject_writes,
                    partitions: partitions.to_vec(),
                });
                cx.send(to, Target::Group(GroupId::META), Lane::Small, report);
            }
        }
    }
}

impl Resolution {
    fn report(
        &mut self,
        partition: &Partition,
        sender: &Sender,
        wall_ms: u64,
        now_us: u64,
    ) -> Option<PartitionReport> {
        let state = &partition.state;
        let regions = state.regions.as_ref()?;
        if self.epoch != regions.epoch {
            (self.epoch, self.resolved, self.mark) = (regions.epoch, 0, None);
            self.epoch_offset = state.logged_bytes;
        }
        let (mut feeds, mut undelivered) = (Vec::new(), Vec::new());
        // The offset that all peers have reached, if none of them needs a scan.
        let mut sent = Some(state.logged_bytes);
        for peer in &regions.peers {
            let Some(feed) = state.feed_of(&peer.link) else {
                sent = None;
                undelivered.push(peer.link.member);
                continue;
            };
            let task = sender.task(state.group(), Job::Feed, peer.link.member);
            let task = task.filter(|task| task.run == feed.id);
            let offset = task.map_or(feed.logged_bytes, |task| task.done.offset);
            sent = sent.min((peer.scanned_to >= state.end).then_some(offset));
            if offset < self.epoch_offset && !active(Mutant::ReportsBacklogDelivered) {
                undelivered.push(peer.link.member);
            }
            let behind_ms = task.map(|task| task.behind_ms).filter(|ms| *ms > 0);
            feeds.extend((offset < state.logged_bytes).then(|| FeedReport {
                member: peer.link.member,
                backlog_bytes: state.logged_bytes - offset,
                lag_ms: behind_ms.map_or(0, |ms| wall_ms.saturating_sub(ms)),
            }));
        }
        // The resolved timestamp of a leaving replica means that it has sent all its writes.
        let may_mark = !regions.read_only || !partition.has_intents();
        let current = may_mark.then_some((state.timestamp, state.logged_bytes));
        let is_sent = |mark: &(u64, u64)| sent.is_some_and(|sent| sent >= mark.1);
        if let Some((timestamp, _)) = current.filter(is_sent).or(self.mark.filter(is_sent)) {
            (self.resolved, self.mark) = (timestamp, None);
        }
        self.mark = self.mark.or(current);
        let scanning = regions.peers.iter().filter(|p| p.scanned_to < state.end);
        let members = regions.peers.iter().map(|peer| peer.link.member);
        let refusing = members.filter(|member| sender.is_refused(state.group(), *member, now_us));
        let is_left_out = state.parent > 0 && active(Mutant::HorizonWithoutChild);
        Some(PartitionReport {
            group: state.group,
            range_version: state.range_version,
            epoch: regions.epoch,
            resolved: if is_left_out { u64::MAX } else { self.resolved },
            tombstone_bytes: regions.tombstone_bytes,
            scanning: scanning.map(|peer| peer.link.member).collect(),
            refusing: refusing.collect(),
            feeds,
            undelivered,
        })
    }
}

/// Returns what the table's definition and the jobs have that the partition's state lacks.
fn update_of(led: &Led<'_>, sender: &Sender) -> RegionUpdate {
    let (state, group) = (led.state, led.state.group());
    let mut update = RegionUpdate {
        epoch: Some(RegionState::of(led.global)).filter(|next| state.can_adopt(next)),
        ..Default::default()
    };
    let Some(regions) = &state.regions else {
        return update;
    };
    if led.global.horizon > regions.horizon {
        update.horizon = led.global.horizon;
    }
    let done = |job, member, run| {
        let task = sender.task(group, job, member);
        task.filter(|task| task.run == run).map(|task| &task.done)
    };
    let purged = done(Job::Purge, 0, regions.purged_to).filter(|done| done.at >= state.end);
    update.purged_to = purged.map_or(0, |done| done.offset);
    for peer in &regions.peers {
        let link = &peer.link;
        if let Some(feed) = state.feed_of(link)
            && let Some(done) = done(Job::Feed, link.member, feed.id)
            && done.at > feed.checkpoint
        {
            update.checkpoints.push(Consumer {
                id: feed.id,
                checkpoint: done.at.clone(),
                logged_bytes: done.offset,
                ..Default::default()
            });
        }
        let position = |job, run, known| done(job, link.member, run).map_or(known, |d| &d.at);
        let moved = PeerState {
            scanned_to: position(Job::Scan, link.scan, &peer.scanned_to).clone(),
            compared_to: position(Job::Compare, peer.compared_ms, &peer.compared_to).clone(),
            ..peer.clone()
        };
        // A split can move the end of the partition below a comparison's position.
        if moved != *peer || moved.compared_to >= state.end {
            update.peers.push(moved);
        }
    }
    update
}
