//! IDs are never reused. A removed node, table, group or replica never reappears, and a replica
//! never changes its group or node.

use std::collections::BTreeMap;

use kv_core::meta::View;

use super::Result;

/// The immutable properties of the object that an ID names.
type Identity = (u64, u64, String);

#[derive(Debug, Default)]
pub struct FreshIds {
    /// The object that each ID names, by kind and ID.
    known: BTreeMap<(char, u64), Identity>,
    /// The first revision at which a known ID was missing, by kind and ID.
    removed: BTreeMap<(char, u64), u64>,
    revision: u64,
}

impl FreshIds {
    pub fn check(&mut self, view: &View) -> Result {
        let revision = view.revision();
        let state = &view.state;
        let nodes = state
            .nodes
            .values()
            .map(|n| (('n', n.id), (0, 0, n.name.clone())));
        let tables = state
            .tables
            .values()
            .map(|t| (('t', t.id), (0, 0, t.uuid.clone())));
        let groups = state
            .groups
            .values()
            .map(|g| (('g', g.id), (g.table, 0, String::new())));
        let replicas = state.groups.values().flat_map(|g| {
            g.members
                .iter()
                .map(|m| (('r', m.replica), (g.id, m.node, String::new())))
        });
        let present: BTreeMap<(char, u64), Identity> =
            nodes.chain(tables).chain(groups).chain(replicas).collect();
        for (id, identity) in &present {
            let known = self.known.entry(*id).or_insert_with(|| identity.clone());
            if known != identity {
                return Err(format!("id {id:?} names both {known:?} and {identity:?}"));
            }
            if self.removed.get(id).is_some_and(|at| *at < revision) {
                return Err(format!("id {id:?} reappeared at revision {revision}"));
            }
        }
        if revision > self.revision {
            self.revision = revision;
            for id in self.known.keys().filter(|id| !present.contains_key(id)) {
                self.removed.entry(*id).or_insert(revision);
            }
        }
        Ok(())
    }
}
