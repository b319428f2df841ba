//! Responds to the requests of peers that concern the metadata.
//!
//! Any node responds from its view, after it has caught up with the metadata leader. A response
//! therefore proves that the region has a quorum, and a table that it lacks is really gone.

use std::collections::BTreeMap;

use prost::Message as _;

use super::leader::links_to;
use super::validate::{is_valid_member, is_valid_state, replica_definition};
use super::wire::{Digest, Failure, Request, Response, Status, TableQuery, TableStatus};
use super::{RESPONSE_TIMEOUT_US, next_token, peer_bytes_max, respond};

use crate::context::Context;
use crate::context::io::MetaError;
use crate::meta::MetaState;
use crate::meta::records::TableState;
use crate::meta::regions::{CreateReplica, Leave, NoteReturn, RegionChange, RegionHistory};
use crate::meta::wire::{Change, MetaRejection, Outcome};
use crate::meta_client::MetadataClient;

/// The maximum number of requests in progress per peer.
const REQUESTS_MAX: usize = 32;
/// The maximum length of the id of a global table, in bytes.
const ID_BYTES_MAX: usize = 64;
/// A status ends with the table that reaches this size, in bytes.
const STATUS_BYTES: usize = 64 << 10;

/// A request of the peer `region`, whose encoding has `bytes` bytes.
pub(super) struct PeerRequest {
    pub token: u64,
    pub region: String,
    pub request: Request,
    pub history: RegionHistory,
    pub bytes: usize,
}

#[derive(Debug)]
struct Pending {
    token: u64,
    region: String,
    request: Request,
    history: RegionHistory,
    deadline_us: u64,
    /// The result of the barrier, whose revision the view must reach.
    barrier: Option<u64>,
    /// Whether the request's own change has been sent to the metadata leader.
    is_changing: bool,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Responder {
    pending: BTreeMap<u64, Pending>,
}

impl Responder {
    pub fn on_request(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        request: PeerRequest,
    ) -> Result<(), Failure> {
        let PeerRequest {
            token,
            region,
            request,
            history,
            bytes,
        } = request;
        let earlier = || self.pending.values().filter(|p| p.region == region);
        let used: usize = earlier().map(|pending| pending.bytes).sum();
        if earlier().count() >= REQUESTS_MAX || used >= peer_bytes_max(cx) / 4 {
            return Err(Failure::busy());
        }
        let change = change_of(cx, &region, &request)?;
        let barrier = barrier_of(&cx.view.state, &region, &request);
        let (number, deadline_us) = (
            next_token(&mut cx.outbox),
            cx.now.mono_us + RESPONSE_TIMEOUT_US,
        );
        let pending = Pending {
            token,
            region,
            request,
            history,
            deadline_us,
            barrier: None,
            is_changing: change.is_some(),
            bytes,
        };
        self.pending.insert(number, pending);
        let change = change.unwrap_or(barrier);
        meta_client.request_for_regions(cx, number, change, deadline_us);
        Ok(())
    }

    pub fn on_outcome(
        &mut self,
        cx: &mut Context,
        number: u64,
        result: Result<Outcome, MetaError>,
    ) {
        let Some(pending) = self.pending.get_mut(&number) else {
            return;
        };
        let response = match result {
            Err(error) => Response::Failure(Failure::new(error.to_string())),
            Ok(outcome) if outcome.rejection() != MetaRejection::None => {
                Response::Failure(Failure::rejected(outcome.rejection(), outcome.message))
            }
            Ok(outcome) if pending.is_changing => Response::Done(outcome.value),
            Ok(outcome) => {
                pending.barrier = Some(outcome.revision);
                return self.respond_to_ready(cx);
            }
        };
        respond(&mut cx.outbox, pending.token, response);
        self.pending.remove(&number);
    }

    /// Responds to the requests whose barrier the view has reached.
    pub fn respond_to_ready(&mut self, cx: &mut Context) {
        self.pending.retain(|_, pending| {
            let is_ready = pending.barrier.is_some_and(|at| at <= cx.view.revision());
            if is_ready {
                let response = read(cx, pending).unwrap_or_else(Response::Failure);
                respond(&mut cx.outbox, pending.token, response);
            }
            !is_ready
        });
    }

    pub fn tick(&mut self, cx: &mut Context) {
        while let Some(entry) = self.pending.first_entry()
            && entry.get().deadline_us <= cx.now.mono_us
        {
            let failure = Failure::new(MetaError::Unavailable.to_string());
            respond(
                &mut cx.outbox,
                entry.remove().token,
                Response::Failure(failure),
            );
        }
    }
}

/// Returns the metadata change that a request asks for, or `None` if it only reads.
fn change_of(cx: &Context, region: &str, request: &Request) -> Result<Option<Change>, Failure> {
    let state = &cx.view.state;
    Ok(match request {
        Request::CreateReplica(replica) => {
            let wall_ms = cx.now.wall_ms;
            let is_valid = is_valid_state(&replica.members, &replica.registers, wall_ms)
                && is_valid_member(&replica.member)
                && replica.id.len() <= ID_BYTES_MAX;
            let table = replica_definition(&replica.table, wall_ms).filter(|_| is_valid);
            let table = table.ok_or_else(malformed)?;
            check_replica(state, region, replica)?;
            let replica = CreateReplica {
                table,
                ..replica.clone()
            };
            Some(RegionChange::CreateReplica(replica).into())
        }
        Request::RemoveReplica(removal) => {
            let table = removal.address.authorize(state, region)?.id;
            let deletes = removal.deletes;
            Some(RegionChange::Leave(Leave { table, deletes }).into())
        }
        _ => None,
    })
}

/// Returns the change that the view must reach before the response to a request that only reads.
fn barrier_of(state: &MetaState, region: &str, request: &Request) -> Change {
    let known = state.regions.peer(region).map_or(0, |peer| peer.return_id);
    match request {
        Request::Status(status) if status.return_id != 0 && status.return_id != known => {
            let (region, id) = (region.to_owned(), status.return_id);
            RegionChange::NoteReturn(NoteReturn { region, id }).into()
        }
        _ => Change::Barrier(true),
    }
}

fn malformed() -> Failure {
    Failure::new("the request for a replica is malformed")
}

fn check_replica(state: &MetaState, sender: &str, replica: &CreateReplica) -> Result<(), Failure> {
    let own = &state.regions.name;
    if replica.member.region != *own {
        let message = format!(
            "The cluster that is configured as the region {} is named {own}. Correct \
             spec.regions.peers.",
            replica.member.region
        );
        return Err(Failure::rejected(MetaRejection::Invalid, message));
    }
    let live = || replica.members.iter().filter(|member| member.is_live());
    if replica.member.id == 0 || !live().any(|member| member.region == sender) {
        return Err(malformed());
    }
    live().try_for_each(|member| check_peer(state, &member.region))
}

fn check_peer(state: &MetaState, region: &str) -> Result<(), Failure> {
    if state.regions.peer(region).is_some() {
        return Ok(());
    }
    let message = format!(
        "The region {region} is not a peer of the region {0}. All regions of a table must be \
         peers of each other, so add it to spec.regions.peers in {0}.",
        state.regions.name
    );
    Err(Failure::rejected(MetaRejection::Invalid, message))
}

/// Responds to a request that only reads.
fn read(cx: &Context, pending: &Pending) -> Result<Response, Failure> {
    let state = &cx.view.state;
    match &pending.request {
        Request::CheckPeer(region) => check_peer(state, region).map(|()| Response::Done(0)),
        Request::Status(request) => {
            if let Some(peer) = state.regions.peer(&pending.region) {
                state.regions.check_history(peer, &pending.history)?;
            }
            let (mut tables, mut bytes) = (Vec::new(), 0);
            for query in &request.tables {
                let status = status_of(state, &pending.region, query);
                bytes += status.encoded_len() + 1;
                tables.push(status);
                if bytes >= STATUS_BYTES {
                    break;
                }
            }
            let history = state.regions.history_for(&pending.region);
            let history = history.unwrap_or_default();
            let is_delivered =
                links_to(state, &pending.region).all(|(_, link)| link.awaited_return == 0);
            let peer = state.regions.peer(&pending.region).filter(|_| is_delivered);
            Ok(Response::Status(Status {
                wall_ms: cx.now.wall_ms,
                tables,
                latest: history.latest(),
                seen: history.seen,
                delivered_return: peer.map_or(0, |peer| peer.return_id),
            }))
        }
        _ => Err(Failure::new("the request does not concern the metadata")),
    }
}

fn status_of(state: &MetaState, region: &str, query: &TableQuery) -> TableStatus {
    let address = &query.address;
    let Some((_, global)) = address.find(state) else {
        // The first replica exists before the first member has recorded it.
        let table = state.table_named(&address.account, &address.name);
        let is_first = table.is_some_and(|table| {
            let is_regional = table.global.is_none() && table.state() != TableState::Deleting;
            is_regional && table.uuid == address.id && address.to == 0
        });
        return TableStatus {
            is_gone: !is_first,
            ..Default::default()
        };
    };
    let is_known = global
        .find(address.from)
        .is_some_and(|m| m.region == region);
    if !is_known || global.unannounced.contains(&address.from) {
        return TableStatus::default();
    }
    TableStatus {
        is_gone: false,
        members: global.members.clone(),
        resolved: global.resolved,
        horizon: global.horizon,
        registers: if Digest::of_registers(&global.registers) == query.registers {
            Vec::new()
        } else {
            global.registers.clone()
        },
    }
}
