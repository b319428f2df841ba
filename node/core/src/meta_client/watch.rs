//! Drives the metadata watch of a node whose own metadata replica is absent or stale.
//!
//! [`meta::watch`](crate::meta::watch) defines the protocol. This module decides when to send a
//! request, and to which node.

use super::MetadataClient;
use super::requests::has_live_metadata_replica;
use crate::context::Context;
use crate::context::io::Lane;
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
    requested_at_us: u64,
}

impl MetadataClient {
    /// Handles a page of the watch. Unless the page is ignored, the caller must publish a complete
    /// state and then call [`Self::request_next_page`].
    pub fn on_events(&mut self, cx: &mut Context, from: NodeId, events: &MetaEvents) -> Received {
        if events.leader > 0 {
            self.leader_hint = Some(NodeId(events.leader));
            self.note_leader(cx.now);
        }
        if has_live_metadata_replica(cx) || cx.config.reactor != 0 {
            return Received::Ignored;
        }
        let received = self
            .watch
            .download
            .receive(&self.latest, &cx.view.state, events);
        let received = received.unwrap_or_else(|error| {
            cx.report_malformed_transfer(GroupId::META, from, &error);
            Received::Ignored
        });
        match received {
            Received::Partial if events.snapshot => cx.counts.meta_snapshot_pages += 1,
            Received::Partial => cx.counts.meta_history_pages += 1,
            Received::Ignored | Received::Complete(_) => {}
        }
        received
    }

    /// Asks the sender of a page for the next one, if the node is still behind.
    pub fn request_next_page(&mut self, cx: &mut Context, from: NodeId, events: &MetaEvents) {
        self.watch.source = Some((from, cx.now.mono_us));
        if self.latest.revision() < events.latest {
            self.request_events(cx, from);
        }
    }

    pub fn tick_watch(&mut self, cx: &mut Context) {
        let now_us = cx.now.mono_us;
        if let Some((source, last_message_us)) = self.watch.source
            && self.watch.download.is_active()
            && now_us < last_message_us + SOURCE_SILENT_US
        {
            if now_us >= self.watch.requested_at_us + PAGE_RETRY_US {
                self.request_events(cx, source);
            }
            return;
        }
        let attempt = match cx.ticks % WATCH_TICKS {
            1 => cx.ticks / WATCH_TICKS,
            _ if !self.latest.is_loaded() => cx.ticks,
            _ => return,
        };
        let target = self.target(cx, attempt as u32);
        if let Some(to) = target.filter(|to| *to != cx.config.node) {
            self.request_events(cx, to);
        }
    }

    fn request_events(&mut self, cx: &mut Context, to: NodeId) {
        self.watch.requested_at_us = cx.now.mono_us;
        let request = PeerMessage::MetaWatch(self.watch.download.request(&self.latest));
        cx.send(to, Target::Group(GroupId::META), Lane::Small, request);
    }

    /// Ends the watch, because views come from the local replica.
    pub fn stop_watch(&mut self) {
        self.watch = Watch::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::fixtures::single_node_cluster;
    use crate::reactor::fixtures::{config, has_reported_undecodable};
    use crate::stored::fixtures::GARBAGE;
    use crate::time::Now;

    #[test]
    fn page_with_undecodable_row_is_rejected_and_reported() {
        let state = single_node_cluster();
        let mut page = MetaEvents {
            snapshot: true,
            revision: state.revision(),
            rows: state.rows(),
            ..Default::default()
        };
        let mut cx = Context::new(config(), Now::default());
        let mut client = MetadataClient::default();
        let received = client.on_events(&mut cx, NodeId(2), &page);
        assert!(matches!(received, Received::Complete(_)));
        page.rows.last_mut().unwrap().value = Some(GARBAGE);
        assert_eq!(
            client.on_events(&mut cx, NodeId(2), &page),
            Received::Ignored
        );
        assert!(has_reported_undecodable(&cx) && cx.counts.bad_frames == 1);
    }
}
