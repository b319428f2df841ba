//! Decides the next replication state of one table, as a pure function of what the metadata leader
//! has heard from its partitions and its peers.

use std::collections::BTreeMap;

use super::wire::TableStatus;
use crate::meta::records::{Table, TableState};
use crate::meta::regions::{GlobalTable, GlobalUpdate, MemberState};
use crate::mutants::{Mutant, active};

/// What the metadata leader has concluded about a peer as a whole.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Verdict {
    /// The peer's last heartbeat has succeeded.
    pub is_up: bool,
    /// The peer has been silent for so long that the others should exchange its last writes.
    pub is_silent: bool,
    pub must_suspend: bool,
    pub may_resume: bool,
}

/// The inputs for one table.
pub(super) struct Facts<'a> {
    /// The minimum of its partitions' resolved timestamps in the current epoch, or 0.
    pub resolved: u64,
    /// Whether the scan for a member may not be complete.
    pub is_scanning: &'a dyn Fn(u64) -> bool,
    /// Whether the feeds to a member may not have delivered the changes from before the epoch.
    pub is_undelivered: &'a dyn Fn(u64) -> bool,
    /// By member: its latest status.
    pub statuses: &'a BTreeMap<u64, TableStatus>,
    pub verdicts: &'a BTreeMap<String, Verdict>,
    /// Whether it is time to store new timestamps, even if nothing else has changed.
    pub is_due: bool,
}

/// Returns the update of a table, if one is needed.
pub(super) fn next_update(table: &Table, facts: &Facts<'_>) -> Option<GlobalUpdate> {
    let global = table.live_global()?;
    let mut next = global.clone();
    for peer in global.peers() {
        match facts.statuses.get(&peer.id) {
            Some(status) if status.is_gone => next.set_state(peer.id, MemberState::Removed),
            Some(status) if next.merge_members(peer.id, &status.members) => {
                next.merge_registers(&status.registers);
            }
            _ => {}
        }
    }
    let mut deletes = false;
    // The reports and the statuses hold only for the members that they were made for.
    if next.members == global.members {
        update_links(&mut next, global, facts);
        let horizon = agreed_horizon(global, facts);
        let is_news = facts.resolved > 0 && global.resolved == 0;
        if facts.is_due || is_news || next != *global {
            next.resolved = next.resolved.max(facts.resolved);
            next.horizon = next.horizon.max(horizon);
        }
        let has_sent_all = facts.resolved > 0 || !global.has_peers();
        match global.own_state() {
            MemberState::Joining if horizon > 0 && can_serve(table, global, facts) => {
                next.set_state(global.member, MemberState::Active);
            }
            MemberState::Disassociating if has_sent_all => next.disassociate(),
            MemberState::Deleting => deletes = has_sent_all,
            _ => {}
        }
    }
    (deletes || next != *global).then_some(GlobalUpdate {
        table: table.id,
        global: next,
        deletes,
    })
}

/// Returns the minimum of all members' resolved timestamps, or 0 unless they all have one for the
/// same members. This region's own timestamp is the committed one, which the others can see too.
fn agreed_horizon(global: &GlobalTable, facts: &Facts<'_>) -> u64 {
    let resolved = global.peers().map(|peer| {
        let status = facts.statuses.get(&peer.id);
        let status = status.filter(|status| status.members == global.members);
        status.map_or(0, |status| status.resolved)
    });
    resolved.fold(global.resolved, u64::min)
}

/// Whether a joining replica that has all items may accept clients. Its writes must be above every
/// member's horizon, or they would be dropped as late copies.
fn can_serve(table: &Table, global: &GlobalTable, facts: &Facts<'_>) -> bool {
    let is_passed = |status: &TableStatus| status.horizon <= global.resolved;
    let has_passed_horizons = (global.peers())
        .all(|peer| facts.statuses.get(&peer.id).is_some_and(is_passed))
        || active(Mutant::ServesBelowHorizon);
    let mut states = table.indexes.iter().map(|index| index.state());
    has_passed_horizons
        && table.state() == TableState::Active
        && states.all(|state| state == TableState::Active)
}

fn update_links(next: &mut GlobalTable, global: &GlobalTable, facts: &Facts<'_>) {
    // Whether all peers other than the member itself list it in at least this state.
    let is_known = |id: u64, state: MemberState| {
        global.peers().filter(|peer| peer.id != id).all(|peer| {
            let mut members = facts
                .statuses
                .get(&peer.id)
                .into_iter()
                .flat_map(|s| &s.members);
            members.any(|member| member.id == id && member.state() >= state)
        })
    };
    (next.unannounced).retain(|id| !is_known(*id, MemberState::Removed));
    let mut silent = Vec::new();
    for link in &mut next.links {
        let region = global.find(link.member).map(|member| &member.region);
        let verdict = region.and_then(|region| facts.verdicts.get(region));
        let verdict = verdict.copied().unwrap_or_default();
        // Until a member knows the joining one, it may still purge tombstones that a scan misses.
        link.is_pending &= !is_known(link.member, MemberState::Joining);
        link.is_catching_up &= (facts.is_scanning)(link.member);
        // After a suspension, the scan has the backlog.
        if !link.is_catching_up && !(facts.is_undelivered)(link.member) {
            link.awaited_return = 0;
        }
        if verdict.must_suspend {
            link.is_suspended = true;
        } else if link.is_suspended && verdict.may_resume {
            (link.is_suspended, link.is_catching_up) = (false, true);
        }
        if verdict.is_silent && !link.is_relayed {
            silent.push(link.member);
        }
        link.is_relayed = verdict.is_silent || link.is_relayed && !verdict.is_up;
    }
    // This only reduces the lag, so it is no reason to start a running scan over.
    for link in next
        .links
        .iter_mut()
        .filter(|link| !link.is_full && !(facts.is_scanning)(link.member))
    {
        if silent.iter().any(|member| *member != link.member) {
            link.scan = 0;
        }
    }
}
