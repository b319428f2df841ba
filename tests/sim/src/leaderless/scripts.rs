//! Two sequences of faults around a hint, which random faults hardly ever produce. Both run on five
//! nodes while the usual clients work.

use bytes::Bytes;
use kv_core::meta::wire::{Change, NodeChange, NodeEvent};

use super::history::members_of;
use super::{SECOND, SLOPPY};
use crate::schedule::Fault;
use crate::world::World;

/// An item that the random clients never use.
const ITEM: u64 = 1_000;
/// The node that shares a zone with node 1 or 2 has an ID that is this much higher.
const TWIN: u64 = 3;

/// The roles of the nodes.
struct Cast {
    row: Bytes,
    /// A member that another node of its zone can replace.
    member: u64,
    /// The node that has no replica, and will not get one.
    outsider: u64,
}

impl World {
    /// Writes an item so that only one member and a hint have it. The two nodes stay cut off.
    fn strand_hint(&mut self) -> Option<Cast> {
        self.run_clients_until(6 * SECOND);
        let row = self.quorum_row(1, SLOPPY, ITEM)?;
        let members = members_of(&self.quorum().view, &row);
        let in_zone = |first: u64, is_member: bool| {
            let mut zone = [first, first + TWIN].into_iter();
            zone.find(|node| members.contains(node) == is_member)
        };
        let (member, outsider) = (in_zone(1, true)?, in_zone(2, false)?);
        self.read_quorum_item(member, &row);
        self.run_clients_until(self.at_us + SECOND / 10);
        self.divide_network(&[member, outsider], None);
        let seen = self.quorum().contexts.get(&row)?.last().cloned();
        self.write_quorum_item(member, &row, false, seen);
        self.run_clients_until(self.at_us + SECOND);
        self.quorum().items[&row].acknowledged(u64::MAX).next()?;
        Some(Cast {
            row,
            member,
            outsider,
        })
    }

    fn change_node(&mut self, contact: u64, node: u64, event: NodeEvent) {
        let change = NodeChange {
            node,
            event: event as i32,
            at_ms: self.at_us / 1000,
            leaves_zone: false,
        };
        self.send_meta_request(contact, 0, Change::NodeChange(change));
    }

    /// Runs until the record of the item's partition satisfies `is_reached`, which gets whether the
    /// partition is moving, and its members.
    fn await_partition(
        &mut self,
        row: &Bytes,
        is_reached: impl Fn(bool, &[u64]) -> bool,
    ) -> Option<()> {
        while self.at_us < 35 * SECOND {
            let view = self.quorum().view.clone();
            let is_moving = !view.route(row)?.group.target.is_empty();
            if is_reached(is_moving, &members_of(&view, row)) {
                return Some(());
            }
            self.run_clients_until(self.at_us + 200);
        }
        None
    }

    /// The member is lost and replaced. The hint is then the only copy, and arrives much later.
    pub(super) fn lose_the_issuer_of_a_hint(&mut self) -> Option<()> {
        let Cast { row, member, .. } = self.strand_hint()?;
        self.lose_disk(member);
        self.run_clients_until(self.at_us + 3 * SECOND);
        self.change_node(3, member, NodeEvent::MarkFailed);
        let replaced = self.await_partition(&row, |_, members| !members.contains(&member));
        if replaced.is_none() {
            // The metadata had no quorum. Until the node is marked failed, a move away from it
            // waits, and so do the hints of that partition.
            self.inject(Fault::Heal);
            self.run_clients_until(self.at_us + 3 * SECOND);
            self.change_node(3, member, NodeEvent::MarkFailed);
            return None;
        }
        self.run_clients_until(self.at_us + 6 * SECOND);
        Some(())
    }

    /// The item is deleted and purged. Its hint arrives while a new replica waits for its copy.
    pub(super) fn deliver_an_obsolete_hint(&mut self) -> Option<()> {
        let Cast {
            row,
            member,
            outsider,
        } = self.strand_hint()?;
        self.inject(Fault::Reconnect { node: member });
        self.inject(Fault::Isolate { node: outsider });
        self.run_clients_until(self.at_us + 3 * SECOND);
        self.write_quorum_item(member, &row, true, None);
        self.run_clients_until(self.at_us + 6 * SECOND);
        self.quorum().items[&row].stored.is_empty().then_some(())?;
        self.change_node(3, member, NodeEvent::Drain);
        self.await_partition(&row, |is_moving, _| is_moving)?;
        self.inject(Fault::Reconnect { node: outsider });
        self.inject(Fault::Isolate { node: member });
        self.run_clients_until(self.at_us + 9 * SECOND);
        Some(())
    }
}
