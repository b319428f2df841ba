//! The ring: the members and their tokens at one epoch, with a lookup structure that is built once
//! per epoch.
//!
//! ```text
//!            0 ┬─────●──────●───●────────●─────●────┐ 2^128
//!              │    n1     n2  n3       n1    n2    │        ● a token of a node
//!              └──── position ──►  walks clockwise to the nodes that hold it
//! ```
//!
//! A [`Ring`] is immutable and always valid, because every constructor, including deserialization,
//! goes through [`Ring::new`]. [`Ring::apply`] and [`Ring::with_member`] return a new ring with the
//! next epoch.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::circle::Owners;
use crate::placement::{Circle, Topology};
use crate::{Error, Member, NodeId, Token, member};

/// The maximum number of members of a ring, including those without tokens.
pub const MAX_MEMBERS: usize = 20_000;
/// The maximum number of tokens of one node.
pub const MAX_TOKENS_PER_NODE: usize = 4_096;
/// The maximum number of tokens on a ring.
pub const MAX_TOKENS: usize = 2_000_000;

/// Members and their tokens at one epoch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "Record", try_from = "Record")]
pub struct Ring {
    epoch: u64,
    /// Sorted by ID, each with its tokens in ascending order.
    members: Vec<Member>,
    lookup: Lookup,
}

/// The serialized form of a ring.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    epoch: u64,
    members: Vec<Member>,
}

/// The index that placement walks. It contains only the tokens of placeable members.
#[derive(Clone, Debug, Default)]
struct Lookup {
    /// The tokens in ascending order.
    tokens: Vec<Token>,
    owners: Owners,
    /// The node ID for each dense node index.
    ids: Vec<NodeId>,
    topology: Topology,
}

/// A change to a ring's tokens, planned for one epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingDelta {
    /// The epoch of the ring that the delta was planned for. It applies to no other epoch.
    pub base_epoch: u64,
    /// Tokens to add, with their owners.
    pub add: Vec<(NodeId, Token)>,
    /// Tokens to remove. Removals happen before additions, so a token in both lists changes its
    /// owner.
    pub remove: Vec<Token>,
}

impl RingDelta {
    /// Returns whether the delta changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }
}

impl Ring {
    /// Creates a ring from members in any order.
    ///
    /// # Errors
    /// Returns an [`Error`] for an invalid ID, name or weight, a duplicate node or token, or too
    /// many members or tokens.
    pub fn new(epoch: u64, mut members: Vec<Member>) -> Result<Self, Error> {
        members.sort_by_key(|member| member.id);
        members
            .iter_mut()
            .for_each(|member| member.tokens.sort_unstable());
        validate(&members)?;
        let lookup = Lookup::new(&members);
        Ok(Self {
            epoch,
            members,
            lookup,
        })
    }

    /// Returns the epoch, which increases with every change.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns all members sorted by ID, each with its tokens in ascending order.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with the given ID.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members
            .binary_search_by_key(&id, |member| member.id)
            .ok()
            .map(|index| &self.members[index])
    }

    /// Returns the preference list of a position: its first `n` nodes by the rule of
    /// [`crate::placement`]. The list is shorter if there are fewer placeable nodes, or if `n`
    /// exceeds [`crate::MAX_REPLICAS`].
    ///
    /// Takes O(log tokens + n²) time, unless a zone has only a small fraction of the tokens.
    #[must_use]
    pub fn placement(&self, position: Token, n: usize) -> Vec<NodeId> {
        let Lookup {
            tokens,
            owners,
            ids,
            topology,
        } = &self.lookup;
        if tokens.is_empty() {
            return Vec::new();
        }
        let chosen = topology.place(owners, self.lookup.start(position), n);
        chosen
            .as_slice()
            .iter()
            .map(|&node| ids[node as usize])
            .collect()
    }

    /// Returns the owner of the first token at or after `position`, which heads its preference
    /// list.
    #[must_use]
    pub fn first(&self, position: Token) -> Option<NodeId> {
        let Lookup {
            tokens,
            owners,
            ids,
            topology: _,
        } = &self.lookup;
        (!tokens.is_empty()).then(|| ids[owners.owner(self.lookup.start(position), 0) as usize])
    }

    /// Returns the tokens of placeable members with their owners, in ascending order.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = (Token, NodeId)> + Clone + '_ {
        let Lookup {
            tokens,
            owners,
            ids,
            topology: _,
        } = &self.lookup;
        tokens
            .iter()
            .zip(owners.as_slice())
            .map(|(&token, &node)| (token, ids[node as usize]))
    }

    /// Returns the ring that results from `delta`, with the next epoch.
    ///
    /// # Errors
    /// Returns [`Error::StaleDelta`] if the delta was planned for another epoch,
    /// [`Error::UnknownToken`], [`Error::UnknownNode`], or an error of [`Ring::new`].
    pub fn apply(&self, delta: &RingDelta) -> Result<Self, Error> {
        let RingDelta {
            base_epoch,
            add,
            remove,
        } = delta;
        if *base_epoch != self.epoch {
            return Err(Error::StaleDelta {
                planned: *base_epoch,
                current: self.epoch,
            });
        }
        let mut members = self.members.clone();
        let mut removed = BTreeSet::new();
        if let Some(&token) = remove.iter().find(|&&token| !removed.insert(token)) {
            return Err(Error::DuplicateToken { token });
        }
        let before: usize = members.iter().map(|member| member.tokens.len()).sum();
        for member in &mut members {
            member.tokens.retain(|token| !removed.contains(token));
        }
        let after: usize = members.iter().map(|member| member.tokens.len()).sum();
        if before - after != removed.len() {
            let existing: BTreeSet<Token> = self
                .members
                .iter()
                .flat_map(|member| member.tokens.iter().copied())
                .collect();
            let unknown = removed
                .difference(&existing)
                .next()
                .copied()
                .unwrap_or_default();
            return Err(Error::UnknownToken { token: unknown });
        }
        for &(node, token) in add {
            let index = members.binary_search_by_key(&node, |member| member.id);
            members[index.map_err(|_| Error::UnknownNode { node })?]
                .tokens
                .push(token);
        }
        Self::new(self.next_epoch()?, members)
    }

    /// Returns a ring with the next epoch that includes `member`, replacing any member with the
    /// same ID.
    ///
    /// # Errors
    /// Returns an error of [`Ring::new`].
    pub fn with_member(&self, member: Member) -> Result<Self, Error> {
        let mut members: Vec<Member> = self
            .members
            .iter()
            .filter(|other| other.id != member.id)
            .cloned()
            .collect();
        members.push(member);
        Self::new(self.next_epoch()?, members)
    }

    fn next_epoch(&self) -> Result<u64, Error> {
        self.epoch.checked_add(1).ok_or(Error::EpochExhausted)
    }
}

/// Compares only the epoch and the members, because the lookup is derived from them.
impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            epoch,
            members,
            lookup: _,
        } = self;
        *epoch == other.epoch && *members == other.members
    }
}

impl Eq for Ring {}

impl From<Ring> for Record {
    fn from(ring: Ring) -> Self {
        let Ring {
            epoch,
            members,
            lookup: _,
        } = ring;
        Self { epoch, members }
    }
}

impl TryFrom<Record> for Ring {
    type Error = Error;

    fn try_from(record: Record) -> Result<Self, Error> {
        let Record { epoch, members } = record;
        Self::new(epoch, members)
    }
}

impl Lookup {
    fn new(members: &[Member]) -> Self {
        let placeable = || members.iter().filter(|member| member.is_placeable());
        let topology = Topology::new(placeable().map(|member| (&member.zone, &member.host)));
        let mut owned: Vec<(Token, u32)> = placeable()
            .zip(0..)
            .flat_map(|(member, node)| member.tokens.iter().map(move |&token| (token, node)))
            .collect();
        owned.sort_unstable();
        let (tokens, owners) = owned.into_iter().unzip();
        let owners = Owners::new(owners, &topology);
        Self {
            tokens,
            owners,
            ids: placeable().map(|member| member.id).collect(),
            topology,
        }
    }

    /// Returns the index of the first token at or after `position`.
    fn start(&self, position: Token) -> usize {
        let index = self.tokens.partition_point(|&token| token < position);
        if index < self.tokens.len() { index } else { 0 }
    }
}

/// Validates members that are sorted by ID and have sorted tokens.
fn validate(members: &[Member]) -> Result<(), Error> {
    if members.len() > MAX_MEMBERS {
        return Err(Error::TooManyMembers {
            count: members.len(),
        });
    }
    if let Some(pair) = members.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(Error::DuplicateNode { node: pair[0].id });
    }
    for Member {
        id,
        zone,
        host,
        weight,
        state: _,
        tokens,
    } in members
    {
        member::validate(*id, zone, host, *weight)?;
        if tokens.len() > MAX_TOKENS_PER_NODE {
            return Err(Error::TooManyTokensOnNode {
                node: *id,
                count: tokens.len(),
            });
        }
    }
    let count = members.iter().map(|member| member.tokens.len()).sum();
    if count > MAX_TOKENS {
        return Err(Error::TooManyTokens { count });
    }
    let mut tokens: Vec<Token> = members
        .iter()
        .flat_map(|member| member.tokens.iter().copied())
        .collect();
    tokens.sort_unstable();
    match tokens.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(Error::DuplicateToken { token: pair[0] }),
        None => Ok(()),
    }
}

/// Returns the share of each placeable member: the fraction of positions whose preference list it
/// heads. The shares add up to 1 unless there is no placeable member.
#[must_use]
pub fn shares(ring: &Ring) -> BTreeMap<NodeId, f64> {
    let mut shares = BTreeMap::new();
    let last = ring.tokens().last().map(|(token, _)| token);
    let previous = last
        .into_iter()
        .chain(ring.tokens().map(|(token, _)| token));
    for (from, (token, node)) in previous.zip(ring.tokens()) {
        *shares.entry(node).or_default() += token.fraction_since(from);
    }
    shares
}

/// Returns the load of each placeable member: the fraction of positions for which it holds one of
/// the `replicas` replicas. The loads add up to `replicas`, or to the number of placeable members
/// if that is smaller.
#[must_use]
pub fn loads(ring: &Ring, replicas: usize) -> BTreeMap<NodeId, f64> {
    let Lookup {
        tokens,
        owners,
        ids,
        topology,
    } = &ring.lookup;
    let mut loads: BTreeMap<NodeId, f64> = ids.iter().map(|&id| (id, 0.0)).collect();
    let previous = tokens.last().into_iter().chain(tokens);
    for (start, (from, token)) in previous.zip(tokens).enumerate() {
        for &node in topology.place(owners, start, replicas).as_slice() {
            *loads.entry(ids[node as usize]).or_default() += token.fraction_since(*from);
        }
    }
    loads
}
