//! A cluster that is made: who comes, who goes, what holds for all.
//!
//! ```text
//! come: reserved ─Prepare─► object ─Describe─► described ─Start─► registered, Up ─ChangeRing─► has tokens
//! go:   has tokens ─(places taken)─ Drain ─ChangeRing─► no tokens ─(no replicas)─ Stop ─► Absent ─Remove─► Removed ─Forget─► gone
//! ```
//!
//! Who is empty ends before it is removed: while it is a member it can hand on what its clients still ask for.
//!
//! Every arrow is taken by what is seen at its left side alone. Who comes bears data before who goes is drained, so that
//! there are never fewer safe copies than before.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv_proto::admin::{GetClusterResponse, Node, Settings};
use kv_ring::{NodeId, Ring};

use super::members;
use super::membership::{ExistingMember, MembershipPlan, Vacancy, diff};
use super::tokens::{self, Wishes};
use super::{Activity, Plan, Step, World, restart, space};
use crate::model::WEIGHT_DEFAULT;
use crate::model::{DesiredMember, Disk, NodeObject, Phase};
use crate::mutants::{Mutant, active};

/// The most nodes whose weight changes at a time: each takes a plan of its own.
const REWEIGHTS_MAX: usize = 8;

/// Who has run for so long does not end again and again.
const SETTLES_FOR: Duration = Duration::from_secs(600);

/// How many nodes a reason names.
const NAMES_MAX: usize = 5;

/// A node as the metadata and the platform have it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub member: &'a Node,
    pub object: Option<&'a NodeObject>,
}

/// What the stages of a plan share.
pub(super) struct Scene<'a> {
    pub world: &'a World<'a>,
    pub known: &'a GetClusterResponse,
    /// Nodes that are not removed and have a place: by the platform or by the metadata.
    pub nodes: BTreeMap<NodeId, Entry<'a>>,
    pub membership: MembershipPlan,
    /// Nodes that are gone for good.
    pub lost: BTreeSet<NodeId>,
}

/// Plans the life of a cluster from its metadata.
pub fn plan_members(world: &World<'_>, known: &GetClusterResponse, plan: &mut Plan) {
    let scene = Scene::of(world, known);
    let is_missed = |id: &&NodeId| scene.nodes[id].member.failed_but_needed;
    let (missed, lost): (Vec<&NodeId>, Vec<&NodeId>) = scene.lost.iter().partition(is_missed);
    plan.lost = lost.into_iter().copied().collect();
    plan.missed = missed.into_iter().copied().collect();
    let is_doomed = |(id, entry): &(&NodeId, &Entry<'_>)| {
        world.inventory.doomed.contains(*id) && !scene.is_done(**id, entry)
    };
    let doomed = scene.nodes.iter().filter(is_doomed);
    plan.doomed = doomed.map(|(&id, _)| id).collect();
    scene.bury(plan);
    scene.start(plan);
    scene.configure(plan);
    scene.join(plan);
    match tokens::ring(known) {
        Ok(ring) => {
            scene.change_ring(&ring, plan);
            scene.decommission(&ring, plan);
        }
        Err(error) => plan
            .waiting
            .push(format!("the metadata hold a ring that can't be: {error}")),
    }
    restart::restart(&scene, plan);
    scene.report(plan);
}

impl<'a> Scene<'a> {
    /// Who is there and who should be.
    pub fn of(world: &'a World<'a>, known: &'a GetClusterResponse) -> Self {
        let objects = &world.inventory.nodes;
        let entries = known
            .nodes
            .iter()
            .filter(|member| member.state != "Removed");
        let entries = entries.map(|member| {
            (
                NodeId(member.id),
                Entry {
                    member,
                    object: objects.get(&NodeId(member.id)),
                },
            )
        });
        // A reserved id without an object or a place is free to be used.
        let nodes: BTreeMap<NodeId, Entry<'_>> =
            entries.filter(|(_, entry)| !entry.is_free()).collect();
        let lost: BTreeSet<NodeId> = nodes
            .iter()
            .filter(|(id, entry)| is_lost(world, **id, entry.member))
            .map(|(&id, _)| id)
            .collect();
        let have: Vec<ExistingMember> = nodes
            .iter()
            .map(|(&id, entry)| ExistingMember {
                id,
                group: entry
                    .object
                    .map(|object| object.group.clone())
                    .unwrap_or_default(),
                zone: entry.zone().to_owned(),
                must_go: lost.contains(&id) || is_unwanted(world, id),
                is_draining: entry.is_draining() || world.operations.drain.contains(&id.0),
                is_new: entry.member.incarnation == 0,
            })
            .collect();
        let membership = diff(world.cluster, &have);
        Self {
            world,
            known,
            nodes,
            membership,
            lost,
        }
    }

    fn weight(&self, group: &str) -> u32 {
        self.world
            .cluster
            .group(group)
            .map_or(WEIGHT_DEFAULT, |group| group.weight)
    }

    fn is_held(&self, id: NodeId) -> bool {
        self.world.operations.drain.contains(&id.0)
    }

    pub fn name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(
            || members::name(self.world.cluster, id.0),
            |entry| entry.member.name.clone(),
        )
    }

    /// Removed nodes: their processes end, then what is left of them is put aside. One whose machine is gone with it waits for that to come back, or
    /// to be given up: the cluster is as it should be without.
    fn bury(&self, plan: &mut Plan) {
        for member in self
            .known
            .nodes
            .iter()
            .filter(|member| member.state == "Removed")
        {
            let id = NodeId(member.id);
            let Some(object) = self.world.inventory.nodes.get(&id) else {
                continue;
            };
            match object.phase {
                Phase::Unknown => continue,
                Phase::Terminating => {}
                Phase::Absent => {
                    let deletes_disk = self.world.cluster.deletes_disks;
                    plan.steps.push(Step::Forget { id, deletes_disk });
                }
                Phase::Starting | Phase::Running => plan.steps.push(Step::Stop(id)),
            }
            plan.leaving.push(member.name.clone());
        }
    }

    /// Starts what is down and may come up again. Who goes is needed until it is empty.
    fn start(&self, plan: &mut Plan) {
        for (&id, entry) in &self.nodes {
            if self.is_done(id, entry) {
                continue;
            }
            let Some(object) = entry.object else {
                if entry.member.incarnation > 0 && !self.lost.contains(&id) {
                    plan.identity_lost.push(id);
                }
                continue;
            };
            // Who answers runs, whatever the platform has heard of it.
            let answers = self.world.view.nodes.get(&id);
            let answers = answers.is_some_and(|node| !node.is_late);
            let is_marked_failed = entry.member.failed && !entry.member.failed_but_needed;
            if object.phase != Phase::Absent || is_marked_failed || answers {
                continue;
            }
            let is_described = !entry.member.peer_address.is_empty();
            match object.disk {
                // What somebody has deleted is not put back: another takes its place.
                Disk::Empty if self.world.inventory.doomed.contains(&id) => {}
                Disk::Empty if entry.member.incarnation > 0 => plan.identity_lost.push(id),
                Disk::Empty | Disk::Used if is_described => {
                    // It gets what the group of its object has. Where another is to have it, that restarts it.
                    let group = self.world.cluster.group(&object.group);
                    let revision = group
                        .map(|group| group.revision.clone())
                        .unwrap_or_default();
                    plan.steps.push(Step::Start { id, revision });
                }
                Disk::Empty | Disk::Used | Disk::Unknown => {}
            }
        }
    }

    /// Settings. More copies are asked for only once there are nodes for them.
    fn configure(&self, plan: &mut Plan) {
        let Some(is) = &self.known.settings else {
            return;
        };
        let mut wanted: Settings = self.world.cluster.settings.clone();
        let data_nodes = self
            .nodes
            .values()
            .filter(|entry| entry.holds_data())
            .count();
        let data_nodes = u32::try_from(data_nodes).unwrap_or(u32::MAX);
        if wanted.replication_factor > data_nodes.max(is.replication_factor) {
            wanted.replication_factor = is
                .replication_factor
                .max(data_nodes.min(wanted.replication_factor));
        }
        if *is != wanted {
            plan.steps.push(Step::Configure(wanted));
        }
    }

    /// New nodes up to where they serve.
    fn join(&self, plan: &mut Plan) {
        let fill = |(Vacancy { group, zone }, member): (&Vacancy, &Node)| DesiredMember {
            id: NodeId(member.id),
            name: member.name.clone(),
            zone: zone.clone(),
            group: group.clone(),
        };
        let mut members: Vec<DesiredMember> = self.to_make().map(fill).collect();
        let taken = members.len();
        for (&id, group) in &self.membership.keep {
            // A node that another group took over.
            if let Some(object) = self.nodes[&id]
                .object
                .filter(|object| object.group != *group)
            {
                let (name, zone) = (object.name.clone(), object.zone.clone());
                members.push(DesiredMember {
                    id,
                    name,
                    zone,
                    group: group.clone(),
                });
            }
        }
        if !members.is_empty() {
            let identity = self.world.inventory.identity.as_ref();
            let cluster_id = identity
                .map(|identity| identity.cluster_id.clone())
                .unwrap_or_default();
            plan.steps.push(Step::Prepare {
                cluster_id,
                members,
            });
        }
        // Made for a larger number before the cluster was: with an id of its own each leaves as any other node does.
        let strays = self.world.inventory.nodes.values().filter(|object| {
            self.known
                .nodes
                .iter()
                .all(|member| member.id != object.id.0)
        });
        plan.steps.extend(strays.map(|object| Step::Reserve {
            name: object.name.clone(),
        }));
        let known = self.known.nodes.iter().map(|member| member.id);
        let highest = known
            .chain(self.world.inventory.nodes.keys().map(|id| id.0))
            .max()
            .unwrap_or(0);
        for next in (highest + 1..).take(self.membership.join.len() - taken) {
            plan.steps.push(Step::Reserve {
                name: members::name(self.world.cluster, next),
            });
        }
        for (&id, group) in &self.membership.keep {
            self.describe(id, group, plan);
        }
    }

    /// Places that are to be filled, with the ids that were reserved for them.
    fn to_make(&self) -> impl Iterator<Item = (&Vacancy, &Node)> {
        let free = self.known.nodes.iter().filter(|member| {
            let object = self.world.inventory.nodes.get(&NodeId(member.id));
            member.state != "Removed" && Entry { member, object }.is_free()
        });
        self.membership.join.iter().zip(free)
    }

    /// Those of them that nothing can be made for.
    fn unmakeable(&self) -> impl Iterator<Item = NodeId> {
        let ids = self.to_make().map(|(_, member)| NodeId(member.id));
        ids.filter(|id| self.world.inventory.refused.contains(id))
    }

    fn describe(&self, id: NodeId, group: &str, plan: &mut Plan) {
        let Entry {
            member,
            object: Some(object),
        } = self.nodes[&id]
        else {
            return;
        };
        let weight = if member.tokens.is_empty() {
            self.weight(group)
        } else {
            member.weight
        };
        let addresses = [
            &member.peer_address,
            &member.dynamo_address,
            &member.kv_address,
        ];
        let is_right = addresses
            == [
                &object.addresses.peer,
                &object.addresses.dynamo,
                &object.addresses.kv,
            ]
            && (&member.zone, &member.host, member.weight) == (&object.zone, &object.host, weight);
        if !is_right {
            plan.steps.push(Step::Describe { id, weight });
        }
    }

    /// Who serves and stays but has no tokens yet.
    fn ready_for_tokens(&self) -> Vec<(NodeId, u32)> {
        let staying = self.membership.keep.iter().filter(|&(&id, _)| {
            let entry = &self.nodes[&id];
            entry.member.tokens.is_empty()
                && entry.serves()
                && entry.member.incarnation > 0
                && !self.is_held(id)
        });
        staying
            .map(|(&id, group)| (id, self.weight(group)))
            .collect()
    }

    /// Whether somebody is still on the way to where it can bear data, who is not in trouble.
    fn is_coming(&self) -> bool {
        let is_well = |id: &NodeId| {
            let object = self.nodes[id].object;
            object.is_some_and(|object| object.trouble.is_none())
                && !self.world.inventory.refused.contains(id)
        };
        self.membership.join.len() > self.unmakeable().count() || self.to_come().any(is_well)
    }

    /// Who stays and does not serve yet, whatever keeps it.
    fn to_come(&self) -> impl Iterator<Item = &NodeId> {
        let is_to_come = |id: &&NodeId| {
            let entry = &self.nodes[*id];
            entry.member.tokens.is_empty() && !entry.serves() && !entry.is_draining()
        };
        self.membership.keep.keys().filter(is_to_come)
    }

    fn change_ring(&self, ring: &Ring, plan: &mut Plan) {
        let ready = self.ready_for_tokens();
        let is_leaving = |id: &NodeId| !self.nodes[id].member.tokens.is_empty();
        let drained = |id: &&NodeId| is_leaving(id) && self.nodes[*id].is_draining();
        let held = self.nodes.keys().filter(|id| self.is_held(**id)).copied();
        let leave: BTreeSet<NodeId> = self.membership.leave.iter().copied().chain(held).collect();
        let reweight = self.membership.keep.iter().filter(|&(id, group)| {
            let member = self.nodes[id].member;
            !member.tokens.is_empty() && member.weight != self.weight(group) && !leave.contains(id)
        });
        let wishes = Wishes {
            // All that come at once move less than one after another.
            join: if self.is_coming() { Vec::new() } else { ready },
            leave: if self.is_coming() {
                Vec::new()
            } else {
                leave.iter().filter(drained).copied().collect()
            },
            replace: self
                .membership
                .leave
                .iter()
                .filter(|id| is_leaving(id))
                .copied()
                .collect(),
            reweight: reweight
                .map(|(&id, group)| (id, self.weight(group)))
                .take(REWEIGHTS_MAX)
                .collect(),
        };
        if wishes.join.is_empty() && wishes.leave.is_empty() && wishes.reweight.is_empty() {
            return;
        }
        match tokens::change(ring, &wishes, self.known.replication_factor) {
            Ok(change) => plan.steps.extend(change.map(Step::ChangeRing)),
            Err(error) => plan
                .waiting
                .push(format!("tokens can't be planned: {error}")),
        }
    }

    /// Whether a node goes and holds nothing any more.
    fn is_done(&self, id: NodeId, entry: &Entry<'_>) -> bool {
        !self.membership.keep.contains_key(&id)
            && entry.is_draining()
            && entry.member.tokens.is_empty()
            && entry.member.replicas == 0
    }

    /// Drains who goes or is to be empty, once the others can hold all; takes back what is not wanted any more; ends and removes who is empty.
    fn decommission(&self, ring: &Ring, plan: &mut Plan) {
        // The same for all that go, and not cheap.
        let lack = OnceCell::new();
        for (&id, entry) in &self.nodes {
            let is_leaving = !self.membership.keep.contains_key(&id);
            if is_leaving && active(Mutant::DeletesBeforeDrained) {
                let deletes_disk = self.world.cluster.deletes_disks;
                plan.steps
                    .extend([Step::Stop(id), Step::Forget { id, deletes_disk }]);
            }
            let should_drain = is_leaving || self.is_held(id);
            match (should_drain, entry.is_draining()) {
                (false, true) if !entry.member.failed => {
                    plan.steps.push(Step::Drain {
                        id,
                        undo: true,
                        lost: false,
                    });
                }
                (true, false) => match self.keeps_from_draining(id, entry, ring, &lack) {
                    None => {
                        let lost = self.lost.contains(&id);
                        plan.steps.push(Step::Drain {
                            id,
                            undo: false,
                            lost,
                        });
                    }
                    // What holds for all is said once.
                    Some(why) if plan.waiting.contains(&why) => {}
                    Some(why) => plan.waiting.push(why),
                },
                (true, true) if self.lost.contains(&id) && !entry.member.failed => {
                    plan.steps.push(Step::Drain {
                        id,
                        undo: false,
                        lost: true,
                    });
                }
                // Before the metadata leader has heard all leaders its counts say nothing.
                (true, true) if self.is_done(id, entry) && self.known.has_all_reports => {
                    let phase = entry.object.map(|object| object.phase);
                    plan.steps.extend(match phase {
                        // Nobody asks one that was given up for anything.
                        _ if entry.member.failed => Some(Step::Remove(id)),
                        Some(Phase::Starting | Phase::Running) => Some(Step::Stop(id)),
                        Some(Phase::Terminating) => None,
                        Some(Phase::Absent | Phase::Unknown) | None => Some(Step::Remove(id)),
                    });
                }
                _ => {}
            }
        }
        plan.lacks_room = lack.get().is_some_and(Option::is_some);
    }

    fn keeps_from_draining(
        &self,
        id: NodeId,
        entry: &Entry<'_>,
        ring: &Ring,
        lack: &OnceCell<Option<String>>,
    ) -> Option<String> {
        if !entry.holds_data() {
            return None;
        }
        let name = &entry.member.name;
        let mut without = self.leaving();
        without.insert(id);
        let left = tokens::data_nodes(ring, &without);
        let copies = self.known.replication_factor.max(1);
        if left < usize::try_from(copies).unwrap_or(usize::MAX) {
            let why = format!(
                "{name} can't be drained: {copies} copies need as many nodes, {left} would be left"
            );
            let coming = self.membership.join.len() + self.ready_for_tokens().len();
            return Some(if coming > 0 || self.is_coming() {
                format!("{name} is drained once new nodes bear data")
            } else {
                why
            });
        }
        let waits = (self.is_coming() || !self.ready_for_tokens().is_empty()) && !self.is_held(id);
        if waits {
            return Some(format!("{name} is drained once new nodes bear data"));
        }
        // What was on one that is lost is made anew as soon as may be.
        if self.lost.contains(&id) {
            return None;
        }
        // Who was to take its place may never come: the others would hold more than anybody wanted.
        let missing = self.to_come().copied().chain(self.unmakeable());
        let missing: BTreeSet<NodeId> = missing.collect();
        if !missing.is_empty() && !self.is_held(id) {
            let missing = self.names(&missing);
            return Some(format!(
                "{name} is drained once {missing} can be started, or a person orders it (drain)"
            ));
        }
        self.down_and_needed(id)
            .or_else(|| lack.get_or_init(|| self.lack_of_space(ring)).clone())
    }

    /// Who bears nothing any more when all is done.
    fn leaving(&self) -> BTreeSet<NodeId> {
        let held = self.nodes.keys().copied().filter(|id| self.is_held(*id));
        self.membership.leave.iter().copied().chain(held).collect()
    }

    /// While one that stays is down nobody is drained: what both hold has a copy too few already, and nobody can move it there.
    fn down_and_needed(&self, going: NodeId) -> Option<String> {
        let is_down = |id: &NodeId| {
            let entry = &self.nodes[id];
            *id != going && entry.member.state == "Down" && entry.holds_data()
        };
        let staying = self.membership.keep.keys().copied();
        let down: BTreeSet<NodeId> = staying.filter(is_down).collect();
        let name = self.name(going);
        if down.is_empty() {
            // Nor while nobody knows what lies where.
            let why = format!("{name} is drained once all partitions have told how they are");
            return (!self.known.has_all_reports).then_some(why);
        }
        Some(format!(
            "{name} is drained once {} is up again, which is given up after {} s (spec.repair.after)",
            self.names(&down),
            self.world.cluster.repair_after.as_secs()
        ))
    }

    /// Who of those that stay has no room for what comes.
    pub fn lack_of_space(&self, ring: &Ring) -> Option<String> {
        let leave = self.leaving();
        let held = self
            .nodes
            .iter()
            .map(|(&id, entry)| (id, entry.member.bytes));
        let copies = self.known.replication_factor;
        let arrivals = space::arrivals(ring, &leave, copies, &held.collect()).ok()?;
        // An answer that is late says enough to wait by, and none at all says nothing to go by.
        let said = |id: &NodeId| self.world.view.nodes.get(id)?.status.as_ref();
        let silent: BTreeSet<NodeId> = arrivals
            .keys()
            .copied()
            .filter(|id| said(id).is_none())
            .collect();
        if !silent.is_empty() {
            return Some(format!(
                "{} must say first how much room there is for what {} gives away",
                self.names(&silent),
                self.names(&leave)
            ));
        }
        let limit = self.world.cluster.disk_limit_bytes;
        let rooms = arrivals
            .keys()
            .filter_map(|id| Some((*id, space::room(said(id)?, limit)?)));
        let lacking = space::short(&arrivals, &rooms.collect());
        let told = space::told(&lacking, |id| self.name(id));
        (!lacking.is_empty()).then(|| {
            format!(
                "too little space without {}: {told}; enlarge the disks (spec.storage), keep more nodes, or delete data",
                self.names(&leave)
            )
        })
    }

    pub fn names(&self, ids: &BTreeSet<NodeId>) -> String {
        let names: Vec<String> = ids.iter().map(|&id| self.name(id)).collect();
        match names.len().checked_sub(NAMES_MAX) {
            None | Some(0) => names.join(", "),
            Some(more) => format!("{} and {more} more", names[..NAMES_MAX].join(", ")),
        }
    }

    /// What is being done, in words.
    fn report(&self, plan: &mut Plan) {
        let waits_for_tokens = |(id, _): &(&NodeId, &String)| {
            self.nodes[*id].member.tokens.is_empty() && !self.is_held(**id)
        };
        let coming: Vec<NodeId> = self
            .membership
            .keep
            .iter()
            .filter(waits_for_tokens)
            .map(|(&id, _)| id)
            .collect();
        plan.joining = coming.iter().map(|&id| self.name(id)).collect();
        plan.leaving
            .extend(self.membership.leave.iter().map(|&id| self.name(id)));
        let is_replacing = !self.lost.is_empty()
            || self
                .membership
                .leave
                .iter()
                .any(|&id| is_unwanted(self.world, id));
        let held = self.nodes.iter().any(|(&id, entry)| {
            self.is_held(id) && (!entry.is_draining() || entry.member.replicas > 0)
        });
        let is_scaling = !plan.joining.is_empty()
            || !plan.leaving.is_empty()
            || !self.membership.join.is_empty()
            || held;
        let newer = self.newer_version();
        plan.newer_version = newer;
        let soaked = |(version, since): (u32, u64)| {
            let soak = u64::try_from(self.world.cluster.soak.as_millis()).unwrap_or(u64::MAX);
            newer == Some(version) && self.world.now_ms >= since.saturating_add(soak)
        };
        let due = self.world.soaking.filter(|&soaking| soaked(soaking));
        let held = due.and_then(|_| self.world.window());
        let is_soaking = newer.is_some() && held.is_none();
        match (due, held) {
            (Some((version, _)), Some(window)) => {
                plan.is_outside_window = true;
                plan.waiting.push(format!(
                    "the use of version {version} waits for {window} (spec.maintenance)"
                ));
            }
            (Some((version, _)), None) => self.raise(version, plan),
            (None, _) => {}
        }
        let has = |kind: fn(&Step) -> bool| plan.steps.iter().any(kind);
        let is_configuring = has(|step| {
            matches!(
                step,
                Step::Configure(_) | Step::ChangeRing(_) | Step::Describe { .. }
            )
        });
        let is_moving = self.known.moves_left > 0 || self.known.splits_left > 0;
        let low_space = self
            .nodes
            .iter()
            .filter(|(_, entry)| entry.member.low_space);
        let low_space: BTreeSet<NodeId> = low_space.map(|(&id, _)| id).collect();
        if self.known.moves_left > 0 && !low_space.is_empty() {
            plan.waiting.push(format!(
                "partitions that are to come to {} wait for room on the disk there; enlarge it (spec.storage), or delete data",
                self.names(&low_space)
            ));
        }
        plan.activity = [
            (is_replacing, Activity::Replacing),
            (is_scaling, Activity::Scaling),
            (
                plan.activity == Some(Activity::Restarting),
                Activity::Restarting,
            ),
            (is_configuring, Activity::Configuring),
            (is_soaking, Activity::Upgrading),
            (is_moving, Activity::Rebalancing),
            (plan.is_outside_window, Activity::OutsideWindow),
        ]
        .into_iter()
        .find_map(|(holds, activity)| holds.then_some(activity));
    }

    /// The version after the cluster's, if every node that stays can write it. Once all have said so, only a node's own word takes that back: silence
    /// and answers that are late say nothing new.
    fn newer_version(&self) -> Option<u32> {
        let next = self.known.cluster_version + 1;
        let soaking = self.world.soaking.map(|(version, _)| version);
        let can_write = |id: &NodeId| match self.world.view.nodes.get(id) {
            Some(node) => node.identity.cluster_version_max >= next,
            None => soaking == Some(next) && self.nodes[id].member.incarnation > 0,
        };
        let all = self.membership.keep.keys().all(can_write);
        (all && self.membership.join.is_empty() && !self.membership.keep.is_empty()).then_some(next)
    }

    /// Has a version used that has soaked. No older build can come back from then on: so not while nodes are to be restarted, perhaps as one, nor after the
    /// operator alone has gone back, nor while a node may be ending again and again.
    fn raise(&self, version: u32, plan: &mut Plan) {
        if !restart::outdated(self).is_empty() {
            return;
        }
        let of_other_image = |id: &&NodeId| self.world.inventory.other_image.contains(id);
        let others = self.membership.keep.keys().filter(of_other_image);
        let others: BTreeSet<NodeId> = others.copied().collect();
        if !others.is_empty() {
            plan.waiting.push(format!(
                "the use of version {version} waits until {} runs the image that is the default now, be it newer or older: `restart` brings it",
                self.names(&others)
            ));
            return;
        }
        // How long the version has soaked is known. A soak that begins anew with each restart may fit in no maintenance window.
        let settles_for = self.world.cluster.soak.min(SETTLES_FOR);
        let has_settled = |id: &NodeId| {
            let said = self.world.view.nodes.get(id).filter(|node| !node.is_late);
            let runs_for = self.nodes[id].object.and_then(|object| object.runs_for);
            said.is_some_and(|node| node.identity.cluster_version_max >= version)
                && runs_for.is_none_or(|time| time >= settles_for)
        };
        let others = self.membership.keep.keys().filter(|id| !has_settled(id));
        let others: BTreeSet<NodeId> = others.copied().collect();
        if others.is_empty() {
            plan.steps.push(Step::RaiseVersion(version));
        } else {
            plan.waiting.push(format!(
                "the use of version {version} waits until {} answers and has run for {} s",
                self.names(&others),
                settles_for.as_secs()
            ));
        }
    }
}

impl Entry<'_> {
    /// Reserved, and nothing has been made of it.
    fn is_free(&self) -> bool {
        self.object.is_none()
            && self.member.peer_address.is_empty()
            && self.member.incarnation == 0
            && self.member.tokens.is_empty()
            && self.member.state == "Joining"
    }

    pub fn zone(&self) -> &str {
        self.object
            .map_or(self.member.zone.as_str(), |object| object.zone.as_str())
    }

    pub fn is_draining(&self) -> bool {
        self.member.state == "Draining"
    }

    /// Whether it is up and stays so. One that was empty and is wanted again may just be ending; where the platform can't tell, the metadata
    /// leader's word counts.
    fn serves(&self) -> bool {
        let stays = |object: &NodeObject| matches!(object.phase, Phase::Running | Phase::Unknown);
        self.member.state == "Up" && self.object.is_some_and(stays)
    }

    /// Whether the ring places data there.
    fn holds_data(&self) -> bool {
        !self.member.tokens.is_empty() && !self.is_draining()
    }
}

/// Whether another is to take a node's place though it serves: by a person's word, or since its disk would not outlive its process.
fn is_unwanted(world: &World<'_>, id: NodeId) -> bool {
    world.operations.replace.contains(&id.0) || world.inventory.doomed.contains(&id)
}

/// Gone for good: given up already, down for too long by the metadata leader's clock, or down and there is nothing to wait for, by a person's word
/// or its disk's.
fn is_lost(world: &World<'_>, id: NodeId, member: &Node) -> bool {
    let is_down =
        member.state == "Down" || (member.state == "Draining" && member.down_since_ms > 0);
    let object = world.inventory.nodes.get(&id);
    let is_doomed = world.inventory.doomed.contains(&id);
    let has_no_disk =
        |object: &NodeObject| object.is_retired || (is_doomed && object.disk == Disk::Empty);
    let is_marked_failed =
        object.is_some_and(has_no_disk) || world.operations.replace.contains(&id.0);
    member.failed || member.overdue || (is_down && is_marked_failed)
}
