//! The control loop of the metadata leader: heartbeats, the health of peers, and the commands that
//! follow from them.
//!
//! A heartbeat asks a peer for the status of the tables that both share. Only the asking side acts
//! on it, so a region's metadata changes only through its own leader.

use std::collections::BTreeMap;

use prost::Message as _;

use super::catch_up::CatchUp;
use super::plan::{Facts, Verdict, next_update};
use super::removal::{Health, Removal};
use super::summary::{HorizonAges, PeerLoad, Reports, Summary};
use super::validate::is_valid_state;
use super::wire::{
    Digest, Failure, Request, Response, Status, StatusRequest, TableAddress, TableQuery,
    TableStatus,
};
use super::{conflicts, send};
use crate::context::Context;
use crate::events::{Event, Kind, Reason};
use crate::meta::MetaState;
use crate::meta::records::TRANSACTIONS_ACCOUNT;
use crate::meta::regions::{
    AdvanceHistories, GlobalTable, GlobalUpdates, Link, Peer, PeerMarks, PeerSilence,
    ReconcileSchema, RegionChange, RegionMark,
};
use crate::meta::wire::Change;
use crate::meta_client::MetadataClient;

/// The maximum number of tables in one heartbeat.
const HEARTBEAT_TABLES_MAX: usize = 512;
/// A command ends with the table that reaches this size, in bytes.
const COMMAND_BYTES: usize = 512 << 10;
/// The maximum number of schema changes per round.
const SCHEMA_CHANGES_MAX: usize = 16;
/// The deadline of a command, in µs. A later round repeats a command that is lost.
const COMMAND_TIMEOUT_US: u64 = 900_000;
/// One round counts as at most this much silence, in µs, because this process may have been paused.
const ROUND_MAX_US: u64 = 2_000_000;
/// A peer counts as down after its heartbeats have failed for this long, in µs.
const DOWN_US: u64 = 3_000_000;
/// The silence is stored whenever it has grown by this much, in ms.
const SILENCE_STEP_MS: u64 = 60_000;
/// The interval between two marks, in µs. A rollback by less than about twice this is not noticed.
const MARK_INTERVAL_US: u64 = 2_000_000;

/// The state of a peer, as the metadata leader sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerState {
    /// This leader has had no response yet.
    #[default]
    Connecting,
    Up,
    Down,
    /// No changes are retained for the peer. It catches up by a scan.
    Suspended,
    /// This region or the peer has started from older volumes, or is a copy.
    Diverged,
}

impl PeerState {
    pub fn name(self) -> &'static str {
        match self {
            PeerState::Connecting => "Connecting",
            PeerState::Up => "Up",
            PeerState::Down => "Down",
            PeerState::Suspended => "Suspended",
            PeerState::Diverged => "Diverged",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerStatus {
    pub name: String,
    pub state: PeerState,
    /// Why the last heartbeat failed, or empty if it succeeded.
    pub error: String,
    pub silent_ms: u64,
    /// The age of the oldest local write that the peer has not acknowledged. After a suspension it
    /// is an upper bound.
    pub lag_ms: u64,
    pub backlog_bytes: u64,
    /// The peer's wall clock minus this node's.
    pub clock_offset_ms: i64,
    /// The peer is removed from its tables when this reaches 1. It is 0 if the peer has none.
    pub removal_ratio: f64,
    /// Whether this region serves no global table until the peer has delivered its backlog.
    pub is_awaited: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegionStatus {
    pub peers: Vec<PeerStatus>,
    /// The age of the oldest horizon among the tables that have peers, in ms.
    pub horizon_age_ms: u64,
}

/// A heartbeat in flight.
#[derive(Debug)]
struct Heartbeat {
    token: u64,
    sent_at_us: u64,
    /// The tables that it asks about, each with the peer's member.
    tables: Vec<(u64, u64)>,
}

/// What the leader knows about one peer.
#[derive(Debug, Default)]
struct Contact {
    state: PeerState,
    heartbeat: Option<Heartbeat>,
    /// The first table of the next heartbeat.
    next_table: u64,
    error: String,
    silent_us: u64,
    /// Whether the last heartbeat has failed because the histories of the regions differ.
    is_diverged: bool,
    /// The peer's latest mark and the mark that it has stored of this region, from the last
    /// heartbeat if that has succeeded.
    shown: Option<RegionMark>,
    acknowledged: Option<RegionMark>,
    /// The part of the silence that this leader has seen while the peer shared a table.
    shared_silent_us: u64,
    removal: Removal,
    clock_offset_ms: i64,
    /// A suspended peer is not resumed before this time, in monotonic µs.
    resume_at_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Leader {
    pub reports: Reports,
    summary: Summary,
    horizon_ages: HorizonAges,
    contacts: BTreeMap<String, Contact>,
    /// By table and member: the latest status.
    statuses: BTreeMap<u64, BTreeMap<u64, TableStatus>>,
    /// The times of the last round and of the next update of the timestamps, in monotonic µs.
    round_at_us: Option<u64>,
    due_at_us: u64,
    /// The time of the next mark, in monotonic µs.
    mark_at_us: u64,
}

pub(super) fn propose(
    cx: &mut Context,
    meta_client: &mut MetadataClient,
    change: impl Into<Change>,
) {
    let deadline_us = cx.now.mono_us + COMMAND_TIMEOUT_US;
    meta_client.request_change(cx, None, change.into(), deadline_us);
}

fn emit(cx: &mut Context, kind: Kind, reason: Reason, region: &str, detail: Option<String>) {
    cx.emit(Event {
        region: Some(region.to_owned()),
        detail,
        ..Event::new(kind, reason)
    });
}

/// Returns the links to a region, each with its table's state.
pub(super) fn links_to<'a>(
    state: &'a MetaState,
    region: &'a str,
) -> impl Iterator<Item = (&'a GlobalTable, &'a Link)> {
    state.tables.values().filter_map(move |table| {
        let global = table.live_global()?;
        let member = global.peer_in(region)?.id;
        Some((global, global.links.iter().find(|l| l.member == member)?))
    })
}

impl Leader {
    pub fn is_waiting(&self, token: u64) -> bool {
        self.contacts.values().any(|c| c.is_waiting(token))
    }

    pub fn round(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        catch_up: &CatchUp,
    ) {
        let (state, now_us) = (cx.view.state.clone(), cx.now.mono_us);
        let elapsed_us = now_us - self.round_at_us.replace(now_us).unwrap_or(now_us);
        let silence_us = cx.config.tuning.regions.silence_us;
        self.summary = self.reports.summarize(&state, now_us, silence_us);
        let globals = state.tables.values().filter_map(|t| t.live_global());
        self.horizon_ages.note(globals, cx.trusted_ms());
        let peers = self.peers(&state);
        (self.contacts).retain(|region, _| peers.iter().any(|peer| peer.name == *region));
        let mut verdicts = BTreeMap::new();
        for peer in &peers {
            let contact = self.contacts.entry(peer.name.clone()).or_insert(Contact {
                silent_us: peer.silent_ms * 1000,
                ..Default::default()
            });
            let load = self
                .summary
                .peers
                .get(&peer.name)
                .cloned()
                .unwrap_or_default();
            contact.count_silence(cx, meta_client, peer, elapsed_us.min(ROUND_MAX_US));
            contact.remove_if_lost(cx, meta_client, &peer.name, &load);
            verdicts.insert(peer.name.clone(), contact.verdict(cx, &peer.name, &load));
            contact.send_heartbeat(cx, &peer.name, catch_up.return_id());
        }
        self.advance_histories(cx, meta_client);
        self.update_tables(cx, meta_client, &verdicts);
        let has_conflict_table = state
            .table_named(TRANSACTIONS_ACCOUNT, conflicts::TABLE)
            .is_some();
        if !has_conflict_table && !self.summary.resolved.is_empty() {
            let table = conflicts::create_table(cx.now.wall_ms);
            propose(cx, meta_client, Change::CreateTable(table));
        }
    }

    /// Commits a new mark for each peer that shares a table, with the marks that it has shown.
    fn advance_histories(&mut self, cx: &mut Context, meta_client: &mut MetadataClient) {
        let state = cx.view.state.clone();
        let (mut peers, mut is_due) = (Vec::new(), false);
        let is_time = cx.now.mono_us >= self.mark_at_us;
        for peer in &state.regions.peers {
            let seen = peer.history.as_ref().and_then(|history| history.seen);
            let contact = self.contacts.get(&peer.name);
            let Some(contact) = contact.filter(|_| self.summary.peers.contains_key(&peer.name))
            else {
                // The command forgets the mark of a peer that shares no table.
                is_due |= is_time && seen.is_some();
                continue;
            };
            // The peer's rows are refused until the mark of its new leader is stored.
            let is_new_era = |shown: RegionMark| {
                seen.is_none_or(|seen| seen.writer != shown.writer && seen.count < shown.count)
            };
            is_due |= is_time || contact.shown.is_some_and(is_new_era);
            peers.push(PeerMarks {
                region: peer.name.clone(),
                shown: contact.shown,
                acknowledged: contact.acknowledged,
            });
        }
        if is_due {
            self.mark_at_us = cx.now.mono_us + MARK_INTERVAL_US;
            let writer = cx.config.nonce;
            let change = RegionChange::AdvanceHistories(AdvanceHistories { writer, peers });
            propose(cx, meta_client, change);
        }
    }

    /// Returns the configured peers, and the regions that are members of a table without being one.
    /// Concurrent additions can cause that. Such a region counts as down.
    fn peers(&self, state: &MetaState) -> Vec<Peer> {
        let members = self.summary.peers.keys();
        let strangers = members.filter(|name| state.regions.peer(name).is_none());
        let strangers = strangers.map(|name| Peer {
            name: name.clone(),
            ..Default::default()
        });
        state
            .regions
            .peers
            .iter()
            .cloned()
            .chain(strangers)
            .collect()
    }

    fn update_tables(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        verdicts: &BTreeMap<String, Verdict>,
    ) {
        let (state, now) = (cx.view.state.clone(), cx.now);
        let is_due = now.mono_us >= self.due_at_us;
        if is_due {
            self.due_at_us = now.mono_us + cx.config.tuning.regions.interval_us;
        }
        (self.statuses).retain(|table, _| self.summary.resolved.contains_key(table));
        let (mut tables, mut bytes, mut schema_changes) = (Vec::new(), 0, 0);
        for (id, resolved) in &self.summary.resolved {
            let Some(table) = state.tables.get(id) else {
                continue;
            };
            let statuses = self.statuses.entry(*id).or_default();
            let peers = || table.live_global().into_iter().flat_map(GlobalTable::peers);
            statuses.retain(|member, _| peers().any(|peer| peer.id == *member));
            let facts = Facts {
                resolved: *resolved,
                is_scanning: &|member| self.summary.scanning.contains(&(*id, member)),
                is_undelivered: &|member| self.summary.undelivered.contains(&(*id, member)),
                statuses,
                verdicts,
                is_due,
            };
            if let Some(update) = next_update(table, &facts) {
                bytes += update.encoded_len();
                tables.push(update);
            }
            if bytes >= COMMAND_BYTES {
                let tables = std::mem::take(&mut tables);
                propose(
                    cx,
                    meta_client,
                    RegionChange::Update(GlobalUpdates { tables }),
                );
                bytes = 0;
            }
            if schema_changes < SCHEMA_CHANGES_MAX && table.next_schema_change(0).is_some() {
                schema_changes += 1;
                let (table, at_ms) = (*id, now.wall_ms);
                let change = RegionChange::ReconcileSchema(ReconcileSchema { table, at_ms });
                propose(cx, meta_client, change);
            }
        }
        if !tables.is_empty() {
            propose(
                cx,
                meta_client,
                RegionChange::Update(GlobalUpdates { tables }),
            );
        }
    }

    pub fn on_response(
        &mut self,
        cx: &mut Context,
        catch_up: &mut CatchUp,
        token: u64,
        result: Result<Response, Failure>,
    ) {
        let mut contacts = self.contacts.iter_mut();
        let Some((region, contact)) = contacts.find(|(_, contact)| contact.is_waiting(token))
        else {
            return;
        };
        let Some(heartbeat) = contact.heartbeat.take() else {
            return;
        };
        let Ok(Response::Status(Status {
            wall_ms,
            tables,
            latest,
            seen,
            delivered_return,
        })) = result
        else {
            catch_up.on_heartbeat(region, None, cx.now.mono_us);
            let failure = result.err().unwrap_or_else(Failure::unexpected);
            (contact.error, contact.is_diverged) = (failure.message, failure.is_diverged);
            (contact.shown, contact.acknowledged) = (None, None);
            return;
        };
        catch_up.on_heartbeat(region, Some(delivered_return), cx.now.mono_us);
        (contact.shown, contact.acknowledged, contact.is_diverged) = (latest, seen, false);
        if contact.state == PeerState::Down || contact.silent_us >= DOWN_US {
            emit(cx, Kind::RegionUp, Reason::Reachable, region, None);
        }
        let one_way_ms = (cx.now.mono_us - heartbeat.sent_at_us) / 2000;
        let peer_ms = wall_ms.saturating_add(one_way_ms);
        contact.clock_offset_ms = peer_ms.wrapping_sub(cx.now.wall_ms) as i64;
        (contact.silent_us, contact.shared_silent_us) = (0, 0);
        (contact.state, contact.error) = (PeerState::Up, String::new());
        let is_complete =
            tables.len() >= heartbeat.tables.len() && heartbeat.tables.len() < HEARTBEAT_TABLES_MAX;
        contact.next_table = 0;
        for ((table, member), status) in heartbeat.tables.into_iter().zip(tables) {
            let statuses = self.statuses.entry(table).or_default();
            let is_valid = is_valid_state(&status.members, &status.registers, cx.now.wall_ms);
            statuses.insert(
                member,
                if is_valid {
                    status
                } else {
                    TableStatus::default()
                },
            );
            contact.next_table = if is_complete { 0 } else { table + 1 };
        }
        if contact.next_table > 0 {
            contact.send_heartbeat(cx, region, catch_up.return_id());
        }
    }

    pub fn status(&self, cx: &Context, catch_up: &CatchUp) -> RegionStatus {
        let state = &cx.view.state;
        let age_ms = |global: &GlobalTable| self.horizon_ages.age_ms(global, cx.trusted_ms());
        let (no_contact, no_load) = (Contact::default(), PeerLoad::default());
        let peers = self.peers(state);
        let peers = peers.iter().map(|peer| {
            let contact = self.contacts.get(&peer.name).unwrap_or(&no_contact);
            let load = self.summary.peers.get(&peer.name).unwrap_or(&no_load);
            let links = || links_to(state, &peer.name);
            let behind = links().filter(|(_, link)| link.is_suspended || link.is_catching_up);
            PeerStatus {
                name: peer.name.clone(),
                state: match links().any(|(_, link)| link.is_suspended) {
                    _ if contact.is_diverged && contact.state == PeerState::Down => {
                        PeerState::Diverged
                    }
                    true => PeerState::Suspended,
                    false => contact.state,
                },
                error: contact.error.clone(),
                silent_ms: contact.silent_us / 1000,
                is_awaited: catch_up.awaits(state, &peer.name),
                lag_ms: behind.map(|(g, _)| age_ms(g)).fold(load.lag_ms, u64::max),
                backlog_bytes: load.backlog_bytes,
                clock_offset_ms: contact.clock_offset_ms,
                removal_ratio: contact
                    .removal
                    .ratio(contact.health(state, &peer.name), load),
            }
        });
        let globals = state
            .tables
            .values()
            .filter_map(|table| table.live_global());
        RegionStatus {
            peers: peers.collect(),
            horizon_age_ms: (globals.filter(|g| g.has_peers()).map(age_ms)).fold(0, u64::max),
        }
    }
}

impl Contact {
    fn is_waiting(&self, token: u64) -> bool {
        self.heartbeat.as_ref().is_some_and(|h| h.token == token)
    }

    fn send_heartbeat(&mut self, cx: &mut Context, region: &str, return_id: u64) {
        if self.heartbeat.is_some() {
            return;
        }
        if cx.view.state.regions.peer(region).is_none() {
            self.error = "the region is not a peer: add it to spec.regions.peers".to_owned();
            return;
        }
        let tables = cx.view.state.tables.values();
        let shared = tables
            .filter(|t| t.id >= self.next_table)
            .flat_map(|table| {
                let global = table.live_global().into_iter();
                let peers =
                    global.flat_map(|global| global.peers().map(move |peer| (global, peer)));
                let peers = peers.filter(|(_, peer)| peer.region == region);
                peers.map(move |(global, peer)| {
                    let query = TableQuery {
                        address: TableAddress::new(table, global, peer.id),
                        registers: Digest::of_registers(&global.registers),
                    };
                    ((table.id, peer.id), query)
                })
            });
        let (tables, queries) = shared.take(HEARTBEAT_TABLES_MAX).unzip();
        let request = Request::Status(StatusRequest {
            tables: queries,
            return_id,
        });
        self.heartbeat = Some(Heartbeat {
            token: send(cx, region, request),
            sent_at_us: cx.now.mono_us,
            tables,
        });
    }

    /// Adds the time since the last round to the silence if heartbeats fail, and stores it.
    fn count_silence(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        peer: &Peer,
        elapsed_us: u64,
    ) {
        let state = cx.view.state.clone();
        if !self.error.is_empty() {
            self.silent_us += elapsed_us;
            self.shared_silent_us = match links_to(&state, &peer.name).next() {
                Some(_) => self.shared_silent_us + elapsed_us,
                None => 0,
            };
            if self.state != PeerState::Down && self.silent_us >= DOWN_US {
                self.state = PeerState::Down;
                let detail = Some(self.error.clone());
                emit(
                    cx,
                    Kind::RegionDown,
                    Reason::Unreachable,
                    &peer.name,
                    detail,
                );
            }
        }
        let silent_ms = self.silent_us / 1000;
        let step_ms = SILENCE_STEP_MS.min(state.regions.silence_max_ms() / 8);
        let is_outdated = silent_ms < peer.silent_ms || silent_ms > peer.silent_ms + step_ms;
        if is_outdated && state.regions.peer(&peer.name).is_some() {
            let region = peer.name.clone();
            let change = RegionChange::RecordSilence(PeerSilence { region, silent_ms });
            propose(cx, meta_client, change);
        }
    }

    fn health(&self, state: &MetaState, region: &str) -> Health {
        Health {
            is_up: self.state == PeerState::Up,
            is_down: self.state == PeerState::Down,
            silence_ratio: (self.silent_us / 1000) as f64 / state.regions.silence_max_ms() as f64,
            is_silence_seen: self.shared_silent_us >= DOWN_US,
            is_member: links_to(state, region).next().is_some(),
        }
    }

    fn remove_if_lost(
        &mut self,
        cx: &mut Context,
        meta_client: &mut MetadataClient,
        region: &str,
        load: &PeerLoad,
    ) {
        let health = self.health(&cx.view.state, region);
        let (now_us, silence_us) = (cx.now.mono_us, cx.config.tuning.regions.silence_us);
        if let Some(reason) = self.removal.decide(health, load, now_us, silence_us) {
            self.shared_silent_us = 0;
            emit(cx, Kind::RegionRemoved, reason, region, None);
            propose(cx, meta_client, RegionChange::RemovePeer(region.to_owned()));
        }
    }

    fn verdict(&mut self, cx: &mut Context, region: &str, load: &PeerLoad) -> Verdict {
        let (now_us, silence_us) = (cx.now.mono_us, cx.config.tuning.regions.silence_us);
        let is_up = self.state == PeerState::Up && self.error.is_empty();
        // On a disk that is nearly full, only the small backlog of a healthy peer may stay.
        let is_in_the_way = self.state == PeerState::Down || load.backlog_ratio >= 0.1;
        let must_suspend = load.backlog_ratio >= 1.0 || load.lacks_space && is_in_the_way;
        if must_suspend {
            if now_us >= self.resume_at_us {
                let reason = if load.backlog_ratio >= 1.0 {
                    Reason::Size
                } else {
                    Reason::LowDiskSpace
                };
                emit(cx, Kind::RegionSuspended, reason, region, None);
            }
            // A peer that responds but cannot keep up would otherwise be resumed at once.
            self.resume_at_us = now_us + silence_us;
        }
        Verdict {
            is_up,
            is_silent: self.state == PeerState::Down && self.silent_us >= silence_us,
            must_suspend,
            may_resume: is_up && now_us >= self.resume_at_us,
        }
    }
}
