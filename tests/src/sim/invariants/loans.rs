//! Nothing is committed behind a loan (`node/core/DESIGN.md`, "Loans"; Moraru et al., "Paxos Quorum Leases", 2014): at no true moment does a
//! follower serve strong reads by itself while any replica knows of a committed entry that it lacks.

use std::collections::BTreeMap;

use kv_core::ids::GroupId;

use super::Result;

#[derive(Debug, Default)]
pub struct Loans {
    groups: BTreeMap<GroupId, Known>,
}

#[derive(Debug, Default)]
struct Known {
    committed: u64,
    /// By node: where its log ends, and the true moment at which its loan does.
    loans: BTreeMap<u64, (u64, u64)>,
}

/// One replica at a true moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stands {
    pub group: GroupId,
    pub committed: u64,
    pub last_index: u64,
    /// When its loan ends; 0: it has none.
    pub until_us: u64,
}

impl Loans {
    pub fn check(&mut self, node: u64, stands: Stands, at_us: u64) -> Result {
        let known = self.groups.entry(stands.group).or_default();
        known.committed = known.committed.max(stands.committed);
        let loan = (stands.last_index, stands.until_us);
        known.loans.insert(node, loan);
        known.loans.retain(|_, (_, until_us)| at_us < *until_us);
        let mut loans = known.loans.iter();
        match loans.find(|(_, (index, _))| *index < known.committed) {
            Some((node, (index, until_us))) => Err(format!(
                "node {node} reads group {} by a loan at index {index} for {} µs more, and {} is committed",
                stands.group,
                until_us - at_us,
                known.committed
            )),
            None => Ok(()),
        }
    }

    pub fn forget(&mut self, node: u64) {
        for known in self.groups.values_mut() {
            known.loans.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_behind_a_loan_is_caught_and_one_after_its_end_is_not() {
        let stands = |index, until_us| Stands {
            group: GroupId(2),
            committed: index,
            last_index: index,
            until_us,
        };
        let mut loans = Loans::default();
        loans.check(2, stands(7, 100), 0).unwrap();
        loans.check(1, stands(8, 0), 100).unwrap();
        loans.check(2, stands(8, 200), 100).unwrap();
        assert!(loans.check(1, stands(9, 0), 199).is_err());
        loans.forget(2);
        assert!(loans.check(3, stands(8, 300), 199).is_err());
    }
}
