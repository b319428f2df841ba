//! Passes views between nodes while the metadata has no leader.
//!
//! A node that was down has missed changes, such as the deletion of a table, and perhaps no replica
//! of the metadata is left to tell it. Its peers name their revisions when they confirm its disk.
//! Before it serves without a registration, it downloads the latest view that a reachable peer has.
//! The pages are those of the [watch protocol](crate::meta::watch).

use std::collections::BTreeMap;

use crate::context::Context;
use crate::context::io::Lane;
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::meta::watch::{Download, Received, Source};
use crate::meta::wire::{MetaEvents, MetaWatch};
use crate::wire::{PeerMessage, Target};

/// Ticks after which a page is requested again.
const RETRY_TICKS: u64 = 4;

/// Both ends of the transfer. Only reactor 0 uses them.
#[derive(Debug, Default)]
pub(crate) struct PeerViews {
    source: Source,
    download: Download,
    /// The revision of each peer's view when it confirmed this node's disk.
    revisions: BTreeMap<NodeId, u64>,
    /// The tick of the last request.
    requested_at: u64,
}

impl PeerViews {
    pub fn note_revision(&mut self, peer: NodeId, revision: u64) {
        self.revisions.insert(peer, revision);
    }

    /// Returns the reachable peer with the latest view, if that is later than this node's.
    pub fn peer_ahead(&self, cx: &Context) -> Option<NodeId> {
        let peers = self.revisions.iter();
        let reachable = peers.filter(|(peer, _)| !cx.health.unreachable.contains(peer));
        let (peer, revision) = reachable.max_by_key(|(_, revision)| **revision)?;
        (*revision > cx.view.revision()).then_some(*peer)
    }

    /// Continues the download, unless a metadata leader is known. The watch is cheaper then.
    pub fn tick(&mut self, cx: &mut Context, is_leader_silent: bool) {
        self.source.release_idle(cx.now.mono_us);
        if cx.registration.is_complete {
            self.download = Download::default();
        } else if is_leader_silent && cx.ticks >= self.requested_at + RETRY_TICKS {
            self.request_page(cx);
        }
    }

    fn request_page(&mut self, cx: &mut Context) {
        if let Some(peer) = self.peer_ahead(cx) {
            self.requested_at = cx.ticks;
            let request = PeerMessage::ViewRequest(self.download.request(&cx.view.state));
            cx.send(peer, Target::Reactor(0), Lane::Small, request);
        }
    }

    pub fn on_request(&mut self, cx: &mut Context, from: NodeId, request: &MetaWatch) {
        let page = self.source.page(request, &cx.view.state, cx.now.mono_us);
        let page = PeerMessage::ViewPage(page);
        cx.send(from, Target::Reactor(0), Lane::Bulk, page);
    }

    /// Returns the peer's view once its last page has arrived.
    pub fn on_page(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        page: &MetaEvents,
    ) -> Option<MetaState> {
        if cx.registration.is_complete {
            return None;
        }
        self.note_revision(from, page.latest);
        match self.download.receive(&cx.view.state, &cx.view.state, page) {
            Ok(Received::Complete(state)) => return Some(*state),
            Ok(Received::Partial) => self.request_page(cx),
            Ok(Received::Ignored) => {}
            Err(error) => cx.report_malformed_transfer(GroupId::META, from, &error),
        }
        None
    }
}
