//! Leaderless tables: quorums of replicas that merge versions in any order (DeCandia et al.,
//! "Dynamo: Amazon's Highly Available Key-value Store", 2007). See
//! `docs/architecture/leaderless.md`.
//!
//! ```text
//!   client ─► gateway ────┐
//!   anti-entropy rounds ──┼─► requests ─► replicas ─► journal ─► engine
//!   handoffs of hints ────┘
//! ```
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`siblings`] | The versions of an item, and their merge. |
//! | `gateway` | The reads and writes of clients. |
//! | `page` | Filters and limits merged rows. |
//! | `replica` | The local replicas and hints. |
//! | `repair`, `handoff` | Anti-entropy, and the delivery of hints. |
//! | `background` | When those run. |
//! | `peers` | Requests to replicas, and which nodes respond. |
//! | `status` | Reports, split requests and metrics. |

mod background;
mod gateway;
mod handoff;
mod page;
mod peers;
mod repair;
mod replica;
pub mod siblings;
mod status;

use self::background::Background;
pub(crate) use self::gateway::table_of;
use self::gateway::{QuorumGateway, Shared};
pub use self::page::page_of;
use self::replica::Replicas;
pub(crate) use self::replica::{applied_entries, journaled_writes, stored_ranges};
pub use self::replica::{hint_key, row_of_hint};
pub use self::status::{Counts, Status};
use crate::context::Context;
use crate::context::io::Request;
use crate::ids::NodeId;
use crate::meta_client::MetadataClient;
use crate::wire::quorum::{ReplicaRequest, ReplicaResponse};

/// Ticks between reports to the metadata leader.
const REPORT_TICKS: u64 = 10;

/// The part of a reactor that serves leaderless tables.
#[derive(Debug, Default)]
pub(crate) struct Leaderless {
    pub gateway: QuorumGateway,
    pub replicas: Replicas,
    background: Background,
    shared: Shared,
    /// Whether the creation of a replica is waiting, so that the view must be applied again.
    is_deferred: bool,
}

impl Leaderless {
    fn is_unused(&self, cx: &Context) -> bool {
        !cx.serves_partitions() || cx.view.leaderless.is_empty() && self.replicas.is_empty()
    }

    pub fn on_view(&mut self, cx: &Context) {
        if !self.is_unused(cx) {
            self.is_deferred = !self.replicas.reconcile(cx);
            self.background.on_view(cx);
        }
    }

    pub fn tick(&mut self, cx: &mut Context, meta_client: &mut MetadataClient) {
        if self.is_unused(cx) {
            return;
        }
        if self.is_deferred {
            self.on_view(cx);
        }
        self.background
            .tick(cx, &mut self.shared, &self.replicas, meta_client);
        if !cx.registration.is_complete {
            return;
        }
        let is_due = cx.ticks.is_multiple_of(REPORT_TICKS);
        self.report(cx, meta_client, is_due);
        if is_due {
            self.request_split(cx, meta_client);
        }
    }

    /// Whether a round of anti-entropy has a page in flight.
    pub fn is_repairing(&self) -> bool {
        self.background.is_repairing()
    }

    /// Whether a handoff has a page in flight.
    pub fn is_handing_off(&self, cx: &Context) -> bool {
        self.background.is_handing_off(cx.now)
    }

    /// Starts a client's request for which [`table_of`] has returned a table.
    pub fn start(&mut self, cx: &mut Context, request: Request) {
        self.gateway.start(cx, &mut self.shared, request);
    }

    pub fn on_time(&mut self, cx: &mut Context) {
        self.gateway.on_time(cx, &mut self.shared);
    }

    pub fn on_request(&mut self, cx: &mut Context, from: NodeId, request: ReplicaRequest) {
        self.shared.liveness.on_message(cx.now, from);
        self.replicas.on_request(cx, from, request);
    }

    pub fn on_response(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        from: NodeId,
        response: ReplicaResponse,
    ) {
        let (shared, replicas) = (&mut self.shared, &self.replicas);
        shared.liveness.on_message(cx.now, from);
        let background = &mut self.background;
        if let Some(other) =
            background.on_response(cx, shared, replicas, meta_client, (from, response))
        {
            self.gateway.on_response(cx, shared, from, other);
        }
    }
}
