//! Drives the metadata watch of a node whose own metadata replica is absent or stale.
//!
//! [`meta::watch`](crate::meta::watch) defines the protocol. This module decides when to send a
//! request, and to which node.

use super::Reactor;
use super::io::Lane;
use crate::ids::{GroupId, NodeId};
use crate::meta::watch::{Download, Received};
use crate::meta::wire::MetaEvents;
use crate::wire::{PeerMessage, Target};

/// Ticks between two requests of a watcher that is up to date.
const WATCH_TICKS: u64 = 10;
/// A page that has not arrived after this long is requested again, in µs.
const PAGE_RETRY_US: u64 = 400_000;
/// A replica that has sent no page for this long is no longer asked for the rest, in µs.
const SOURCE_SILENT_US: u64 = 3_000_000;

#[derive(Debug, Default)]
pub(super) struct Watch {
    download: Download,
    /// The node that sent the last page, and when, in monotonic µs.
    source: Option<(NodeId, u64)>,
    asked_at_us: u64,
}

impl Reactor {
    pub(super) fn on_meta_events(&mut self, from: NodeId, events: MetaEvents) {
        if events.leader > 0 {
            self.meta_hint = Some(NodeId(events.leader));
        }
        if self.has_live_metadata_replica() || self.config.reactor != 0 {
            return;
        }
        match self.watch.download.receive(&self.view.state, &events) {
            Received::Ignored => return,
            Received::Partial if events.snapshot => self.counts.meta_snapshot_pages += 1,
            Received::Partial => self.counts.meta_history_pages += 1,
            Received::Complete(state) => self.publish(*state),
        }
        self.watch.source = Some((from, self.now.mono_us));
        if self.view.revision() < events.latest {
            self.request_events(from);
        }
    }

    pub(super) fn tick_watch(&mut self) {
        let now_us = self.now.mono_us;
        if let Some((source, heard_us)) = self.watch.source
            && self.watch.download.is_active()
            && now_us < heard_us + SOURCE_SILENT_US
        {
            if now_us >= self.watch.asked_at_us + PAGE_RETRY_US {
                self.request_events(source);
            }
            return;
        }
        let turn = match self.ticks % WATCH_TICKS {
            1 => self.ticks / WATCH_TICKS,
            _ if !self.view.state.is_loaded() => self.ticks,
            _ => return,
        };
        let target = self.meta_target(turn as u32);
        if let Some(to) = target.filter(|to| *to != self.config.node) {
            self.request_events(to);
        }
    }

    fn request_events(&mut self, to: NodeId) {
        self.watch.asked_at_us = self.now.mono_us;
        let request = PeerMessage::MetaWatch(self.watch.download.request(&self.view.state));
        self.send(to, Target::Group(GroupId::META), Lane::Small, request);
    }
}
