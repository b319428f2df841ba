//! Sends frames between nodes through the simulated network.

use super::LocalEvent;
use super::World;
use super::describe::describe_frame;
use crate::node::REACTORS;
use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::ids::NodeId;
use kv_core::meta::wire::Change;
use kv_core::reactor::Input;
use kv_core::version;
use kv_core::wire::{self, health::Probe};

impl World {
    pub(crate) fn send(&mut self, from: u64, to: NodeId, frame: Bytes) {
        let sum = crc32fast::hash(&frame);
        self.trace
            .note(self.at_us, &[7, from, to.0, u64::from(sum)], || {
                format!("node {from} to {to}: {}", describe_frame(&frame))
            });
        if to.0 == from {
            let after = 5 + self.random.below(30);
            return self.push_at(after, from, LocalEvent::Frame { from, frame });
        }
        if !self.ids().contains(&to.0) {
            // A new node is in the metadata before its process starts.
            if self.node(from).view.state.nodes.contains_key(&to.0) {
                return;
            }
            return self.fail(format!(
                "node {from} sends to node {to}, which does not exist"
            ));
        }
        if wire::health::is_relayed(&frame)
            && let Ok(wire::Frame::Relayed { from, .. }) = wire::decode(&frame, |_| false)
            && self.network.is_cut(from.0, to.0)
        {
            return;
        }
        if self.at_us < self.node(from).unregistered_until_us && !self.healed && registers(&frame) {
            return;
        }
        if let Some(traffic) = &mut self.traffic {
            traffic.count(from, to.0, &frame);
        } else if self.random.chance(2) {
            self.send_with_stale_route(from, to.0, &frame);
        }
        let (at, random) = (self.at_us, &mut self.random);
        for after in self
            .network
            .delays(from, to.0, at, random)
            .into_iter()
            .flatten()
        {
            self.push_at(
                after,
                to.0,
                LocalEvent::Frame {
                    from,
                    frame: frame.clone(),
                },
            );
        }
    }

    /// Sends a duplicate of a forwarded request, as if from a gateway whose route predates the last
    /// change of the partition's range.
    pub(super) fn send_with_stale_route(&mut self, from: u64, to: u64, frame: &Bytes) {
        let Ok(wire::Frame::Message(wire::PeerMessage::Forward(forward))) =
            wire::decode(frame, |_| false)
        else {
            return;
        };
        let id = wire::RequestId {
            origin: u64::MAX - 1,
            ..forward.id
        };
        let target = wire::Target::Group(GroupId(forward.group));
        let old = wire::Forward {
            id,
            range_version: forward.range_version - 1,
            // Use a distinct sender, so that its sequence numbers collide with no other sender's.
            reply_reactor: u32::MAX,
            ..forward
        };
        self.push_at(
            500,
            to,
            LocalEvent::Frame {
                from,
                frame: wire::encode(version::FIRST, target, wire::PeerMessage::Forward(old)),
            },
        );
    }

    pub(super) fn arrive(&mut self, node: u64, from: u64, frame: Bytes) {
        if !self.node(node).is_running() {
            return self.deliver_to_copy(node, from, frame);
        }
        if let Some(probe) = Probe::of_frame(&frame) {
            let receiver = &self.nodes[node as usize - 1];
            let now_us = receiver.clock.mono_us(self.at_us);
            return receiver.health.on_probe(NodeId(from), probe, now_us);
        }
        if self.on_direct_frame(node, from, &frame) {
            return;
        }
        let Ok(receivers) = wire::receivers(&frame, REACTORS) else {
            return self.fail(format!("node {from} sent an undecodable frame"));
        };
        for reactor in receivers {
            self.deliver(node, reactor, Input::Frame(NodeId(from), frame.clone()));
        }
    }
}

fn registers(frame: &Bytes) -> bool {
    matches!(
        wire::decode(frame, |_| false),
        Ok(wire::Frame::Message(wire::PeerMessage::MetaRequest(request)))
            if matches!(request.change, Some(Change::Register(_)))
    )
}
