//! The administrator of the three regions. Like an operator, it compares what it sees with what it
//! wants, and repeats its requests until both match.

use kv_core::api::regions::ReplicaChange;
use kv_core::meta::records::{Index, KeyAttribute, ProjectionKind, Stream, TableState};
use kv_core::meta::regions::{MemberState, Peer, RegionChange, Regions};
use kv_core::meta::wire::{Change, IndexChange, StreamChange, UpdateTable};
use kv_core::reactor::Input;
use kv_core::transactions;

use super::script::{Cut, REMOVE_AFTER_MS, Removal, Traffic};
use super::{Globe, LINKS_HEAL_US, NAMES, SECOND, TABLE};
use crate::bootstrap;
use crate::node::REACTORS;

/// The index that is added and deleted in all regions.
const INDEX: &str = "extra";
/// The time by which a removal must begin, so that it is over when the links heal, in µs.
const LAST_REMOVAL_US: u64 = LINKS_HEAL_US - 8 * SECOND;
/// For how long a region that is removed by force reaches only one other region before, in µs.
const ONE_SIDED_US: u64 = 2 * SECOND;
/// A reactor tells concurrent changes of replicas apart by their tokens. These begin far above the
/// tokens of the world's own requests.
const FIRST_TOKEN: u64 = 1 << 48;

#[derive(Debug, Default)]
pub struct Admin {
    /// By region: whether it has ever had the table as a member.
    pub has_joined: [bool; 3],
    /// When the removal began, and the id of the member that it removes.
    pub removal: Option<(u64, u64)>,
    uuids: u64,
}

impl Globe {
    pub(super) fn administer(&mut self) {
        for index in 0..NAMES.len() {
            self.set_up(index);
        }
        let [first_us, second_us] = self.script.joins_us;
        if self.at_us >= first_us {
            self.invite(0, 1);
        }
        if self.at_us >= second_us {
            self.invite(self.script.inviter, 2);
        }
        self.remove();
        if self.at_us < LINKS_HEAL_US && self.random.chance(40) {
            self.change_schema();
        }
    }

    fn request(&mut self, index: usize, change: impl Into<Change>) {
        let region = &mut self.regions[index];
        if let Some(node) = region.pick_node(&mut self.random) {
            let input = Input::Meta {
                token: 0,
                change: change.into(),
                deadline_us: region.deadline_us(node, SECOND),
            };
            region.world.deliver(node, 0, input);
        }
    }

    fn uuid(&mut self) -> String {
        self.admin.uuids += 1;
        format!("{:016x}{:016x}", self.random.next_u64(), self.admin.uuids)
    }

    fn change_replicas(&mut self, index: usize, change: ReplicaChange) {
        let uuid = self.uuid();
        let input = Input::ChangeReplicas {
            token: FIRST_TOKEN + self.admin.uuids,
            table: bootstrap::table_name(TABLE),
            change,
            uuid,
        };
        let region = &mut self.regions[index];
        if let Some(node) = region.pick_node(&mut self.random) {
            region.world.deliver(node, 0, input);
        }
    }

    /// Configures a region, and creates the tables that it needs.
    fn set_up(&mut self, index: usize) {
        let region = &mut self.regions[index];
        if let Some(node) = region.pick_node(&mut self.random) {
            for reactor in 0..REACTORS {
                let volume = Input::VolumeBytes(self.script.volume_bytes);
                region.world.deliver(node, reactor, volume);
            }
        }
        let state = region.view.state.clone();
        if !state.is_loaded() {
            return;
        }
        if state.regions.name.is_empty() {
            let peers = NAMES.iter().filter(|name| **name != NAMES[index]);
            let peers = peers.map(|name| Peer {
                name: (*name).to_owned(),
                ..Default::default()
            });
            let is_impatient = self.script.removal == Removal::Automatic;
            let regions = Regions {
                name: NAMES[index].to_owned(),
                peers: peers.collect(),
                remove_after_ms: if is_impatient { REMOVE_AFTER_MS } else { 0 },
                ..Default::default()
            };
            self.request(index, RegionChange::Configure(regions));
        }
        if (state.table_named(transactions::ACCOUNT, transactions::TABLE)).is_none() {
            let table = transactions::create_table(self.uuid(), 1);
            self.request(index, Change::CreateTable(table));
        }
        match self.regions[index].table() {
            None if index == 0 && !self.admin.has_joined[0] => {
                self.request(0, bootstrap::create_table(TABLE, 1, 2));
            }
            Some(table) if table.ttl.is_none() && index == 0 => {
                self.request(0, bootstrap::expire(TABLE));
            }
            _ => {}
        }
        self.admin.has_joined[index] |= self.regions[index].global().is_some();
    }

    /// Whether `index` has ever known a member in the region `other`.
    fn has_known(&self, index: usize, other: usize) -> bool {
        let mut members = self.regions[index]
            .global()
            .into_iter()
            .flat_map(|g| &g.members);
        members.any(|member| member.region == NAMES[other])
    }

    fn invite(&mut self, inviter: usize, invited: usize) {
        if self.admin.removal.is_some() || self.has_known(inviter, invited) {
            return;
        }
        self.change_replicas(inviter, ReplicaChange::Create(NAMES[invited].to_owned()));
        if invited == 2 && self.at_us < LINKS_HEAL_US {
            let end_us = self.at_us + self.script.unaware_us;
            self.cut(1 - inviter, inviter, Traffic::Heartbeats, end_us);
        }
    }

    fn cut(&mut self, from: usize, to: usize, traffic: Traffic, end_us: u64) {
        self.links.cuts.push(Cut {
            from,
            to,
            traffic,
            start_us: self.at_us,
            end_us,
        });
    }

    fn isolate(&mut self, index: usize, end_us: u64) {
        for other in (0..NAMES.len()).filter(|other| *other != index) {
            self.cut(index, other, Traffic::All, end_us);
            self.cut(other, index, Traffic::All, end_us);
        }
    }

    /// Whether every region sees three active members.
    pub(super) fn are_all_active(&self) -> bool {
        self.regions.iter().all(|region| {
            let members = region.global().into_iter().flat_map(|g| &g.members);
            let states = members.filter(|m| m.is_live()).map(|m| m.state());
            states.eq([MemberState::Active; 3])
        })
    }

    fn begin_removal(&mut self) {
        let leaver = self.script.leaver;
        let is_due = (self.script.removal_us..LAST_REMOVAL_US).contains(&self.at_us);
        if self.script.removal == Removal::None || !is_due || !self.are_all_active() {
            return;
        }
        let member = self.regions[leaver].global().map_or(0, |g| g.member);
        self.admin.removal = Some((self.at_us, member));
        match self.script.removal {
            Removal::Forced => self.cut(leaver, (leaver + 2) % 3, Traffic::Rows, u64::MAX),
            Removal::Automatic => self.isolate(leaver, self.at_us + 2 * REMOVE_AFTER_MS * 1000),
            _ => {}
        }
    }

    fn remove(&mut self) {
        let Some((began_us, member)) = self.admin.removal else {
            return self.begin_removal();
        };
        let (leaver, other) = (self.script.leaver, (self.script.leaver + 1) % 3);
        let name = NAMES[leaver].to_owned();
        let Some(state) = self.regions[other].global().map(|g| g.state_of(member)) else {
            return;
        };
        match (self.script.removal, state) {
            (Removal::Forced, MemberState::Active) if self.at_us >= began_us + ONE_SIDED_US => {
                self.request(other, RegionChange::RemovePeer(name));
            }
            (Removal::Disassociate, MemberState::Active) => {
                self.change_replicas(other, ReplicaChange::Disassociate(name));
            }
            (Removal::Delete, MemberState::Active) if began_us.is_multiple_of(SECOND / 2) => {
                self.change_replicas(other, ReplicaChange::Delete(name));
            }
            (Removal::Delete, MemberState::Active) => {
                let global = self.regions[leaver].global();
                if global.is_some_and(|g| g.own_state() == MemberState::Active) {
                    self.request(leaver, Change::DeleteTable(bootstrap::table_name(TABLE)));
                }
            }
            (Removal::Delete, MemberState::Removed) => {
                let global = self.regions[other].global();
                if global.is_some_and(|global| global.peer_in(&name).is_none()) {
                    self.change_replicas(other, ReplicaChange::Create(name));
                }
            }
            _ => {}
        }
    }

    /// Adds or deletes an index, or enables or disables the stream, in any region.
    fn change_schema(&mut self) {
        let index = self.random.below(3) as usize;
        let table = self.regions[index].table();
        let Some(table) = table.filter(|table| table.state() == TableState::Active) else {
            return;
        };
        let mut change = UpdateTable {
            table: bootstrap::table_name(TABLE),
            ..Default::default()
        };
        if self.random.chance(500) {
            let begin = Stream {
                view: self.random.below(4) as i32,
                ..Default::default()
            };
            change.stream = Some(StreamChange {
                begin: table.stream().is_none().then_some(begin),
                end_ms: 1,
            });
        } else if table.indexes.iter().any(|index| index.name == INDEX) {
            change.index = Some(IndexChange {
                delete: INDEX.to_owned(),
                ..Default::default()
            });
        } else {
            // Each region has its own definition, so concurrent creations conflict.
            let create = Index {
                name: INDEX.to_owned(),
                hash: vec![KeyAttribute {
                    name: format!("key{index}"),
                    kind: "N".to_owned(),
                }],
                projection: ProjectionKind::KeysOnly as i32,
                ..Default::default()
            };
            change.index = Some(IndexChange {
                create: Some(create),
                ..Default::default()
            });
        }
        self.request(index, Change::UpdateTable(change));
    }
}
