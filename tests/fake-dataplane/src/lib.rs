//! An in-memory model of the data plane: nodes, a ring, partitions that move one replica at a time,
//! and the restart lock. It rejects the calls that real nodes reject, and panics on calls that the
//! operator must never make.
//!
//! - [`backups`]: backups and restores.
//! - [`regions`]: the peer regions.

pub mod backups;
pub mod regions;

use std::collections::{BTreeMap, BTreeSet};

use kv_operator_core::admin_client::Call;
use kv_operator_core::plan::tokens;
use kv_proto::admin::{
    AcquireRestartLockRequest, AcquireRestartLockResponse, BootstrapRequest, DrainNodeRequest,
    GetClusterResponse, MembershipState, Node, RestartLock, Settings,
};
use kv_ring::{MemberState, NodeId, Ring, Token};
use serde::{Deserialize, Serialize};

/// A node's record in the cluster metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Peer {
    pub name: String,
    pub zone: String,
    pub host: String,
    pub weight: u32,
    pub state: MemberState,
    pub tokens: Vec<String>,
    pub incarnation: u64,
    pub lost: bool,
    pub down_since_ms: u64,
    pub overdue: bool,
    pub addresses: [String; 3],
}

/// A partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Partition {
    pub position: String,
    pub members: Vec<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Model {
    pub cluster_id: String,
    pub epoch: u64,
    pub revision: u64,
    pub replication_factor: u32,
    /// All settings except the replication factor and the capacity, as they were last configured.
    pub settings: (u64, u64, u32, u64, Vec<String>, bool, bool, u32, u64, bool),
    /// The enforcement, and the table limits for reads and writes.
    pub capacity: (i32, u64, u64),
    pub nodes: BTreeMap<u64, Peer>,
    pub parts: Vec<Partition>,
    #[serde(skip)]
    pub jobs: backups::Jobs,
    /// By holder of the restart lock: its incarnation, and the expiry in Unix milliseconds.
    pub restart_locks: BTreeMap<u64, (u64, u64)>,
    /// Nodes that are running but have not caught up with their peers.
    pub behind: BTreeSet<u64>,
    /// The number of moves that the nodes make on their own to balance disk usage.
    pub balancing: u64,
    pub bootstraps: usize,
    pub version: u32,
    pub regions: regions::Regions,
}

fn rejected(why: impl Into<String>) -> tonic::Status {
    tonic::Status::failed_precondition(why.into())
}

impl Model {
    pub fn is_bootstrapped(&self) -> bool {
        !self.nodes.is_empty()
    }

    pub fn bootstrap(&mut self, request: &BootstrapRequest) {
        self.bootstraps += 1;
        if self.is_bootstrapped() {
            return;
        }
        self.cluster_id.clone_from(&request.cluster_id);
        (self.epoch, self.revision, self.version) = (1, 1, 1);
        self.replication_factor = request.replication_factor;
        for node in &request.nodes {
            let peer = Peer {
                name: node.name.clone(),
                zone: node.zone.clone(),
                host: node.host.clone(),
                weight: node.weight,
                state: MemberState::Up,
                tokens: node.tokens.clone(),
                incarnation: 1,
                addresses: [
                    node.peer_address.clone(),
                    node.dynamo_address.clone(),
                    node.kv_address.clone(),
                ],
                lost: false,
                down_since_ms: 0,
                overdue: false,
            };
            self.nodes.insert(node.id, peer);
        }
        let ring = self.ring();
        let parts = Token::evenly_spaced(24)
            .into_iter()
            .map(|position| Partition {
                position: position.to_string(),
                members: self.placement(&ring, position),
            });
        self.parts = parts.collect();
    }

    fn placement(&self, ring: &Ring, position: Token) -> Vec<u64> {
        let replica_count = usize::try_from(self.replication_factor).expect("small");
        ring.placement(position, replica_count)
            .into_iter()
            .map(|id| id.0)
            .collect()
    }

    pub fn ring(&self) -> Ring {
        tokens::ring(&self.reply()).expect("a ring")
    }

    pub fn reply(&self) -> GetClusterResponse {
        let (
            repair_after_ms,
            move_bytes_per_second,
            moves_per_node,
            partition_bytes_max,
            leader_zones,
            rebalance_paused,
            split_paused,
            background_share_percent,
            scrub_interval_ms,
            quorum_reads,
        ) = self.settings.clone();
        let nodes = self.nodes.iter().map(|(&id, peer)| {
            let [peer_address, dynamo_address, kv_address] = peer.addresses.clone();
            let replicas = self
                .parts
                .iter()
                .filter(|part| part.members.contains(&id))
                .count() as u64;
            Node {
                id,
                name: peer.name.clone(),
                zone: peer.zone.clone(),
                host: peer.host.clone(),
                weight: peer.weight,
                state: reported(peer.state).into(),
                tokens: peer.tokens.clone(),
                incarnation: peer.incarnation,
                failed: peer.lost,
                failed_but_needed: peer.lost && self.is_missed(id),
                down_since_ms: peer.down_since_ms,
                overdue: peer.overdue,
                peer_address,
                dynamo_address,
                kv_address,
                replicas,
                share: 1.0 / self.nodes.len() as f64,
                bytes: replicas << 20,
                ..Node::default()
            }
        });
        GetClusterResponse {
            cluster_id: self.cluster_id.clone(),
            cluster_version: self.version,
            revision: self.revision,
            ring_epoch: self.epoch,
            replication_factor: self.replication_factor,
            nodes: nodes.collect(),
            meta_leader: 1,
            settings: Some(Settings {
                replication_factor: self.replication_factor,
                repair_after_ms,
                move_bytes_per_second,
                moves_per_node,
                partition_bytes_max,
                leader_zones,
                rebalance_paused,
                split_paused,
                background_share_percent,
                scrub_interval_ms,
                quorum_reads,
                enforcement: self.capacity.0,
                table_read_units_max: self.capacity.1,
                table_write_units_max: self.capacity.2,
            }),
            restart_locks: { self.restart_locks.iter() }
                .map(|(&node_id, &(incarnation, expires_ms))| RestartLock {
                    node_id,
                    incarnation,
                    expires_ms,
                    ..RestartLock::default()
                })
                .collect(),
            moves_left: self.moves_left() + self.balancing,
            has_all_reports: true,
            ..GetClusterResponse::default()
        }
    }

    fn moves_left(&self) -> u64 {
        if !self.is_bootstrapped() || self.parts.is_empty() {
            return 0;
        }
        let members = self.nodes.iter().filter(|(_, peer)| !peer.zone.is_empty());
        let ring = Ring::new(
            self.epoch,
            members.map(|(&id, peer)| member(id, peer)).collect(),
        )
        .expect("a ring");
        let is_misplaced = |part: &&Partition| {
            let wanted: BTreeSet<u64> = self
                .placement(&ring, part.position.parse().expect("a token"))
                .into_iter()
                .collect();
            wanted != part.members.iter().copied().collect()
        };
        self.parts.iter().filter(is_misplaced).count() as u64
    }

    pub fn call(&mut self, call: Call) -> Result<(), tonic::Status> {
        self.revision += 1;
        match call {
            Call::Reserve(request) => {
                if self
                    .nodes
                    .values()
                    .all(|peer| peer.name != request.object_name)
                {
                    let id = self.nodes.keys().max().map_or(1, |id| id + 1);
                    let peer = Peer {
                        name: request.object_name,
                        weight: 1,
                        state: MemberState::Joining,
                        zone: String::new(),
                        host: String::new(),
                        tokens: Vec::new(),
                        incarnation: 0,
                        lost: false,
                        down_since_ms: 0,
                        overdue: false,
                        addresses: Default::default(),
                    };
                    self.nodes.insert(id, peer);
                }
            }
            Call::Describe(request) => {
                let node = request.node.expect("a node");
                let peer = self
                    .nodes
                    .get_mut(&node.id)
                    .ok_or_else(|| rejected("no such node"))?;
                if peer.state == MemberState::Removed {
                    return Err(rejected("the node is removed"));
                }
                (peer.zone, peer.host, peer.weight) = (node.zone, node.host, node.weight);
                peer.addresses = [node.peer_address, node.dynamo_address, node.kv_address];
                self.epoch += 1;
            }
            Call::ChangeRing(request) => {
                if request.expected_epoch != self.epoch {
                    return Err(rejected("the ring epoch has changed"));
                }
                for change in request.nodes {
                    let peer = self.nodes.get_mut(&change.node_id).expect("a member");
                    assert!(
                        change.tokens.is_empty() || peer.incarnation > 0,
                        "tokens for a node that never registered"
                    );
                    peer.tokens = change.tokens;
                    if change.weight > 0 {
                        peer.weight = change.weight;
                    }
                }
                self.epoch += 1;
                self.ring();
            }
            Call::Drain(request) => return self.drain(&request),
            Call::Remove(request) => {
                let id = request.node_id;
                if self.parts.iter().any(|part| part.members.contains(&id)) {
                    return Err(rejected("the node still has replicas"));
                }
                let peer = self.nodes.get_mut(&id).expect("a member");
                // The call may be delayed, and a concurrent call may have undone the drain.
                if peer.state == MemberState::Up || peer.state == MemberState::Down {
                    return Err(rejected("the node is not draining"));
                }
                peer.state = MemberState::Removed;
                self.epoch += 1;
            }
            Call::Configure(request) => {
                let settings = request.settings.expect("settings");
                let data_nodes = self.nodes.values().filter(|peer| holds_data(peer)).count();
                if settings.replication_factor as usize
                    > data_nodes.max(self.replication_factor as usize)
                {
                    return Err(rejected("more replicas than nodes"));
                }
                self.replication_factor = settings.replication_factor;
                self.settings = (
                    settings.repair_after_ms,
                    settings.move_bytes_per_second,
                    settings.moves_per_node,
                    settings.partition_bytes_max,
                    settings.leader_zones,
                    settings.rebalance_paused,
                    settings.split_paused,
                    settings.background_share_percent,
                    settings.scrub_interval_ms,
                    settings.quorum_reads,
                );
                self.capacity = (
                    settings.enforcement,
                    settings.table_read_units_max,
                    settings.table_write_units_max,
                );
            }
            Call::ConfigureRegions(request) => {
                return self.regions.configure(request.settings.expect("settings"));
            }
            Call::ReleaseRestartLock(request) => {
                self.restart_locks.retain(|&node, &mut (incarnation, _)| {
                    (node, incarnation) != (request.node_id, request.incarnation)
                });
            }
            Call::RaiseVersion(request) => self.version = self.version.max(request.version),
        }
        Ok(())
    }

    /// Whether a node has joined and now holds no data, so that it may be stopped. If another
    /// operator wants it back, that operator starts it again.
    pub fn is_done(&self, id: u64) -> bool {
        let peer = self.nodes.get(&id);
        peer.is_some_and(|peer| peer.state != MemberState::Joining && peer.tokens.is_empty())
            && self.parts.iter().all(|part| !part.members.contains(&id))
    }

    /// Whether this node is one of the failed nodes with which a partition has lost its quorum.
    fn is_missed(&self, id: u64) -> bool {
        let is_surviving = |id: &&u64| {
            let peer = self.nodes.get(id);
            peer.is_some_and(|peer| !peer.lost && peer.state != MemberState::Removed)
        };
        self.parts.iter().any(|part| {
            let left = part.members.iter().filter(is_surviving).count();
            part.members.contains(&id) && left <= part.members.len() / 2
        })
    }

    /// Whether replicas would have to share a zone if this node were removed.
    fn loses_zone(&self, id: u64) -> bool {
        let zones = |except: Option<u64>| {
            let stays = |other: &u64, peer: &Peer| {
                *other == id || peer.state == MemberState::Up || peer.state == MemberState::Down
            };
            let nodes = { self.nodes.iter() }
                .filter(|(other, peer)| Some(**other) != except && stays(other, peer));
            let zones: BTreeSet<&str> = nodes.map(|(_, peer)| peer.zone.as_str()).collect();
            zones.len().min(self.replication_factor as usize)
        };
        zones(Some(id)) < zones(None)
    }

    fn drain(&mut self, request: &DrainNodeRequest) -> Result<(), tonic::Status> {
        let DrainNodeRequest {
            node_id: id,
            undo,
            failed,
            leaves_zone,
        } = *request;
        let loses_zone = !leaves_zone && self.loses_zone(id);
        let others = self
            .nodes
            .iter()
            .filter(|&(&other, peer)| other != id && holds_data(peer))
            .count();
        let replica_count = self.replication_factor as usize;
        let peer = self.nodes.get_mut(&id).expect("a member");
        if peer.state == MemberState::Removed || (undo && peer.lost) {
            return Err(rejected("the node is removed or marked as failed"));
        }
        if undo {
            if peer.state == MemberState::Draining {
                peer.state = MemberState::Up;
            }
        } else {
            if holds_data(peer) && others < replica_count {
                return Err(rejected(format!(
                    "{replica_count} replicas need as many nodes"
                )));
            }
            if holds_data(peer) && loses_zone {
                return Err(rejected("replicas would share a zone"));
            }
            peer.state = MemberState::Draining;
            peer.lost |= failed;
        }
        self.epoch += 1;
        Ok(())
    }

    /// Grants the restart lock if every partition keeps a quorum of running replicas without the
    /// requesting node and the other holders, which must be in its zone.
    pub fn acquire_restart_lock(
        &mut self,
        request: &AcquireRestartLockRequest,
        up: &BTreeSet<u64>,
        now_ms: u64,
    ) -> AcquireRestartLockResponse {
        let node = request.node_id;
        let mut locks = self.restart_locks.clone();
        locks.retain(|_, (_, expires_ms)| *expires_ms > now_ms);
        let zone = |id: &u64| self.nodes.get(id).map(|peer| &peer.zone);
        let own = locks.remove(&node);
        let has_room = match own {
            Some((incarnation, _)) => incarnation == request.incarnation,
            None => {
                locks.len() < request.max_holders.max(1) as usize
                    && locks.keys().all(|other| zone(other) == zone(&node))
            }
        };
        let may_lose_quorum = request.allow_unavailable && (locks.is_empty() || own.is_some());
        locks.insert(node, (request.incarnation, now_ms + request.ttl_ms));
        let keeps_quorum = self.parts.iter().all(|part| {
            let stays = |id: &&u64| !locks.contains_key(id) && up.contains(id);
            let left = part.members.iter().filter(stays).count();
            !part.members.contains(&node) || left > part.members.len() / 2
        });
        let given = has_room && (keeps_quorum || may_lose_quorum);
        if given {
            self.restart_locks = locks;
        }
        let denial_reason = if has_room {
            "a partition would lose its quorum"
        } else {
            "another node holds the restart lock"
        };
        AcquireRestartLockResponse {
            granted: given,
            denial_reason: denial_reason.into(),
        }
    }

    /// Registers a new process of a node. A removed node is ignored. So is a node that was marked
    /// as failed, unless a partition needs it for its quorum.
    pub fn register(&mut self, id: u64) {
        let is_missed = self.is_missed(id);
        let peer = self.nodes.get_mut(&id);
        if let Some(peer) =
            peer.filter(|peer| peer.state != MemberState::Removed && (!peer.lost || is_missed))
        {
            peer.incarnation += 1;
            peer.lost = false;
            self.alive(id);
        }
    }

    /// Marks a node as down, and as overdue once the repair delay has passed.
    pub fn silent(&mut self, id: u64, now_ms: u64) {
        let repair_after = match self.settings.0 {
            0 => 600_000,
            set => set,
        };
        let peer = self.nodes.get_mut(&id);
        if let Some(peer) =
            peer.filter(|peer| peer.incarnation > 0 && peer.state != MemberState::Removed)
        {
            if peer.down_since_ms == 0 {
                peer.down_since_ms = now_ms;
            }
            peer.overdue = now_ms >= peer.down_since_ms + repair_after;
            if peer.state == MemberState::Up {
                peer.state = MemberState::Down;
            }
        }
    }

    pub fn alive(&mut self, id: u64) {
        if let Some(peer) = self.nodes.get_mut(&id).filter(|peer| !peer.lost) {
            (peer.down_since_ms, peer.overdue) = (0, false);
            // A process that was waiting to join registers as soon as its address is known.
            if peer.incarnation == 0 && !peer.addresses[0].is_empty() {
                peer.incarnation = 1;
            }
            if peer.incarnation > 0
                && (peer.state == MemberState::Down || peer.state == MemberState::Joining)
            {
                peer.state = MemberState::Up;
            }
        }
    }

    /// Releases the restart lock of each node that has restarted and caught up.
    pub fn end_restart(&mut self, up: &BTreeSet<u64>) {
        self.restart_locks.retain(|id, &mut (incarnation, _)| {
            let peer = self.nodes.get(id);
            let is_restarted = peer.is_some_and(|peer| peer.incarnation > incarnation);
            !(is_restarted && up.contains(id) && !self.behind.contains(id))
        });
    }

    /// Moves one replica of each partition that has a quorum, if the target node is up.
    pub fn tick(&mut self, up: &BTreeSet<u64>) {
        if !self.is_bootstrapped() {
            return;
        }
        self.end_restart(up);
        let ring = self.ring();
        let mut parts = std::mem::take(&mut self.parts);
        for part in &mut parts {
            let wanted = self.placement(&ring, part.position.parse().expect("a token"));
            let alive = part.members.iter().filter(|id| up.contains(id)).count();
            if alive * 2 <= part.members.len() {
                continue;
            }
            let new = wanted
                .iter()
                .copied()
                .find(|id| !part.members.contains(id) && up.contains(id));
            let surplus = part.members.iter().copied().find(|id| !wanted.contains(id));
            match (new, surplus) {
                (Some(new), Some(old)) if part.members.len() >= wanted.len() => {
                    part.members.retain(|&id| id != old);
                    part.members.push(new);
                }
                (Some(new), _) => part.members.push(new),
                (None, Some(old)) if part.members.len() > wanted.len() => {
                    part.members.retain(|&id| id != old)
                }
                _ => {}
            }
        }
        self.parts = parts;
        self.revision += 1;
    }
}

fn holds_data(peer: &Peer) -> bool {
    !peer.tokens.is_empty()
        && peer.state != MemberState::Draining
        && peer.state != MemberState::Removed
}

fn reported(state: MemberState) -> MembershipState {
    match state {
        MemberState::Joining => MembershipState::Joining,
        MemberState::Up => MembershipState::Up,
        MemberState::Draining => MembershipState::Draining,
        MemberState::Down => MembershipState::Down,
        MemberState::Removed => MembershipState::Removed,
    }
}

fn member(id: u64, peer: &Peer) -> kv_ring::Member {
    kv_ring::Member {
        id: NodeId(id),
        zone: peer.zone.as_str().into(),
        host: peer.host.as_str().into(),
        weight: peer.weight.max(1),
        state: peer.state,
        tokens: peer
            .tokens
            .iter()
            .map(|token| token.parse().expect("a token"))
            .collect(),
    }
}
