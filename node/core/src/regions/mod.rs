//! Replication between regions, for global tables. See `docs/architecture/regions.md`.
//!
//! ```text
//!   partition leader ── rows ──────────────► any node ─► gateway ─► partition leader
//!         │ resolved timestamp                              (the greater version wins)
//!         ▼
//!   metadata leader ─── asks for status ───► any node ─► its view of the metadata
//!         │ members, schema, horizon
//!         ▼
//!   all partitions of the table
//! ```
//!
//! Every exchange is a request and a response of opaque bytes, which the runtime carries. Requests
//! may be lost, repeated or delayed for any time.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`wire`] | The messages between regions. |
//! | `sender`, `jobs` | Sends changes, scans and comparisons, and purges tombstones. |
//! | `progress` | Replicates the progress of those jobs, and reports resolved timestamps. |
//! | `receiver` | Writes the rows that peers send, and computes digests for their comparisons. |
//! | `responder` | Responds to the requests of peers that concern the metadata. |
//! | `leader`, `plan`, `summary` | The control loop of the metadata leader. |
//! | `catch_up` | Keeps clients away after an outage, until the peers have delivered. |
//! | `refusals`, `removal` | Detects peers that write no rows, and decides on removals. |
//! | `validate` | Checks the rows, members and definitions that peers supply. |
//! | `replicas` | Adds and removes replicas at a client's request. |
//! | [`conflicts`] | The table of versions that lost a conflict. |

mod catch_up;
pub mod conflicts;
mod jobs;
mod leader;
mod plan;
mod progress;
mod receiver;
mod refusals;
mod removal;
mod replicas;
mod responder;
mod sender;
mod summary;
mod validate;
pub mod wire;

use std::collections::BTreeMap;

use bytes::Bytes;

pub(crate) use self::catch_up::{is_behind_gate, on_gate_request, on_gate_response};
pub use self::leader::{PeerState, PeerStatus, RegionStatus};
pub use self::receiver::PeerCounts;

use self::catch_up::CatchUp;
use self::leader::Leader;
use self::progress::Resolver;
use self::receiver::Receiver;
use self::replicas::ReplicaChanges;
use self::responder::{PeerRequest, Responder};
use self::sender::Sender;
use self::wire::{Failure, Request, Response};
use crate::api;
use crate::api::regions::ReplicaChange;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{MetaError, Output};
use crate::context::outbox::Outbox;
use crate::ids::GroupId;
use crate::meta::regions::{RegionChange, RegionMark, RegionReport, SeeMark};
use crate::meta::wire::{Outcome, TableName};
use crate::meta_client::MetadataClient;
use crate::partition::ReadResult;

/// The time within which the runtime must return a result for a request to a peer, in µs.
pub const REQUEST_TIMEOUT_US: u64 = 5_000_000;
/// The maximum size of a request or a response, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;
/// The time within which a peer's request gets a response, in µs.
const RESPONSE_TIMEOUT_US: u64 = 3_500_000;
/// Ticks between checkpoints, between reports, and between rounds of the metadata leader.
const ROUND_TICKS: u64 = 5;

/// The replication between regions of one reactor.
#[derive(Debug, Default)]
pub(crate) struct Replicator {
    sender: Sender,
    resolver: Resolver,
    receiver: Receiver,
    responder: Responder,
    changes: ReplicaChanges,
    catch_up: CatchUp,
    /// Exists while this reactor leads the metadata of a cluster that has a region.
    leader: Option<Leader>,
    /// The last mark of each peer for which this reactor has proposed a [`SeeMark`].
    proposed_marks: BTreeMap<String, RegionMark>,
    /// The size of the node's volume in bytes, or 0 if it is unknown.
    pub volume_bytes: u64,
}

impl Replicator {
    pub fn tick(&mut self, cx: &mut Context, meta_client: &mut MetadataClient) {
        self.responder.tick(cx);
        if cx.config.reactor == 0 {
            self.catch_up.tick(cx, meta_client);
        }
        if cx.view.state.regions.name.is_empty() || !catch_up::may_replicate(cx) {
            return;
        }
        self.receiver.tick(cx);
        self.sender.tick(cx);
        let is_round = cx.ticks.is_multiple_of(ROUND_TICKS);
        if is_round {
            self.resolver
                .round(cx, &self.sender, meta_client, self.volume_bytes);
        }
        if !cx.replicas.leads(GroupId::META) {
            self.leader = None;
        } else if is_round {
            let leader = self.leader.get_or_insert_default();
            leader.round(cx, meta_client, &self.catch_up);
        }
    }

    /// Sends the changes that a partition has just applied.
    pub fn on_applied(&mut self, cx: &mut Context, group: GroupId) {
        self.sender.start_feeds(cx, group);
    }

    pub fn on_view(&mut self, cx: &mut Context) {
        self.responder.respond_to_ready(cx);
    }

    pub fn is_read(&self, read: u64) -> bool {
        self.sender.is_read(read)
    }

    pub fn on_read(&mut self, cx: &mut Context, read: u64, result: ReadResult) {
        self.sender.on_read(cx, read, result);
    }

    /// Whether a scan has a step in flight.
    pub fn is_scanning(&self) -> bool {
        self.sender.is_scanning()
    }

    /// Handles a request from the authenticated peer `region`.
    pub fn on_peer_request(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        token: u64,
        region: String,
        payload: Bytes,
    ) {
        let bytes = payload.len();
        let regions = cx.view.state.regions.clone();
        let result = wire::decode_request(payload).and_then(|(request, history)| {
            if !catch_up::may_replicate(cx) {
                return Err(Failure::busy());
            }
            let Some(peer) = regions.peer(&region) else {
                return Err(Failure::new(format!(
                    "the region {region} is not a peer of the cluster that it contacted: add it to \
                     spec.regions.peers there"
                )));
            };
            let history = history.unwrap_or_default();
            match request {
                // A heartbeat is checked once the view is current, because its result is shown.
                Request::Status(_) | Request::CheckPeer(_) => {}
                Request::Rows(_) | Request::Compare(_) => regions.check_items(peer, &history)?,
                _ => regions.check_sender(peer, &history)?,
            }
            if let Some((ours, mark)) = peer.history.as_ref().zip(history.latest())
                && ours.lags_behind(mark)
                && self.proposed_marks.insert(region.clone(), mark) != Some(mark)
            {
                let region = region.clone();
                let change = RegionChange::SeeMark(SeeMark { region, mark });
                leader::propose(cx, meta_client, change);
            }
            match request {
                Request::Rows(rows) => self.receiver.on_rows(cx, token, region, rows, bytes),
                Request::Compare(range) => {
                    self.receiver.on_compare(cx, token, region, range, bytes)
                }
                request => {
                    let request = PeerRequest {
                        token,
                        region,
                        request,
                        history,
                        bytes,
                    };
                    self.responder.on_request(cx, meta_client, request)
                }
            }
        });
        if let Err(failure) = result {
            respond(&mut cx.outbox, token, Response::Failure(failure));
        }
    }

    /// Handles the result of a request to a peer.
    pub fn on_peer_response(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        token: u64,
        result: Result<Bytes, String>,
    ) {
        let result = result.map_err(Failure::new).and_then(wire::decode_response);
        if self.changes.is_waiting(token) {
            self.changes.on_response(cx, meta_client, token, result);
        } else if let Some(leader) = self.leader.as_mut().filter(|l| l.is_waiting(token)) {
            leader.on_response(cx, &mut self.catch_up, token, result);
        } else {
            self.sender.on_peer_response(cx, token, result);
        }
    }

    /// Handles the response to a request through the gateway.
    pub fn on_response(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<api::Response, api::Error>,
    ) {
        if self.receiver.is_waiting(token) {
            self.receiver.on_response(cx, token, result)
        } else {
            self.sender.on_purged(cx, token, result.is_ok())
        }
    }

    /// Handles the outcome of a metadata change that a peer has requested.
    pub fn on_outcome(&mut self, cx: &mut Context, token: u64, result: Result<Outcome, MetaError>) {
        self.responder.on_outcome(cx, token, result);
    }

    pub fn on_report(&mut self, cx: &Context, report: RegionReport) {
        if let Some(leader) = &mut self.leader {
            leader
                .reports
                .record(&cx.view.state, report, cx.now.mono_us);
        }
    }

    pub fn change_replicas(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        token: u64,
        table: &TableName,
        change: &ReplicaChange,
        uuid: String,
    ) {
        (self.changes).start(cx, meta_client, token, table, change, uuid);
    }

    pub fn status(&self, cx: &Context) -> Option<RegionStatus> {
        Some(self.leader.as_ref()?.status(cx, &self.catch_up))
    }

    pub fn counts(&self) -> &BTreeMap<String, PeerCounts> {
        &self.receiver.counts
    }
}

/// Returns a number that no other read or request of this module has.
fn next_token(outbox: &mut Outbox) -> u64 {
    outbox.next_read += 1;
    outbox.next_read
}

/// Sends a request to a peer, and returns its token.
fn send(cx: &mut Context, region: &str, request: Request) -> u64 {
    let token = next_token(&mut cx.outbox);
    let history = cx.view.state.regions.history_for(region);
    cx.outbox.push(Output::RegionRequest {
        token,
        region: region.to_owned(),
        payload: wire::encode_request(request, history),
    });
    token
}

fn respond(outbox: &mut Outbox, token: u64, response: Response) {
    let payload = wire::encode_response(response);
    outbox.push(Output::RegionResponse { token, payload });
}

/// Returns the caller of this module's requests through the gateway.
fn caller() -> api::Caller {
    api::Caller {
        class: api::RequestClass::Geo as i32,
        ..Default::default()
    }
}

/// The memory for the requests of one peer in one reactor, in bytes.
fn peer_bytes_max(cx: &Context) -> usize {
    memory_bytes_max(&cx.config) / cx.view.state.regions.peers.len().max(1)
}

/// The memory for the requests of all peers in one reactor, in bytes. The requests to each peer
/// have half as much. Neither is shared with index updates, whose backlog would throttle clients.
fn memory_bytes_max(config: &Config) -> usize {
    config.admission.changefeed_bytes_max(config.reactors)
}
