//! Plans tokens with `kv-ring`, for a new cluster and for membership changes.

use std::collections::{BTreeMap, BTreeSet};

use kv_proto::admin::{GetClusterResponse, MembershipState, Node};
use kv_ring::{Member, MemberState, NodeId, NodeSpec, Ring, RingDelta, Token};

use crate::model::DesiredMember;

/// The reason why the cluster metadata yields no ring.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The nodes are probably newer than the operator.
    #[error("node {0} has a state that this operator does not know; upgrade the operator")]
    UnknownState(NodeId),
    /// A token is not 32 hex digits.
    #[error("node {0} has an invalid token")]
    InvalidToken(NodeId),
    /// `kv-ring` rejected the ring.
    #[error(transparent)]
    Ring(#[from] kv_ring::Error),
}

/// Returns the initial tokens of each node. The result is deterministic, so a repeated `Bootstrap`
/// call is identical.
///
/// # Errors
/// `kv-ring` rejected the nodes. This does not happen for a validated cluster.
pub fn initial(
    members: &[DesiredMember],
    host: impl Fn(NodeId) -> String,
    weight: impl Fn(&DesiredMember) -> u32,
    replicas: u32,
) -> Result<BTreeMap<NodeId, Vec<String>>, kv_ring::Error> {
    let specs: Vec<NodeSpec> = members
        .iter()
        .map(|member| NodeSpec {
            id: member.id,
            zone: member.zone.as_str().into(),
            host: host(member.id).into(),
            weight: weight(member),
        })
        .collect();
    let tokens = kv_ring::plan::initial(&specs, usize::try_from(replicas).unwrap_or(usize::MAX))?;
    let hex = |tokens: Vec<Token>| tokens.iter().map(Token::to_string).collect();
    Ok(tokens
        .into_iter()
        .map(|(id, tokens)| (id, hex(tokens)))
        .collect())
}

/// The new tokens and weight of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTokens {
    /// The node ID.
    pub id: NodeId,
    /// All tokens of the node, in ascending order.
    pub tokens: Vec<Token>,
    /// The node's relative share of the data.
    pub weight: u32,
}

/// A planned change of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingChange {
    /// The ring epoch on which the plan is based.
    pub expected_epoch: u64,
    /// The nodes that change, ordered by ID.
    pub nodes: Vec<NodeTokens>,
}

/// The membership changes for which tokens are planned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipChanges {
    /// Nodes without tokens that should hold data, with their weights.
    pub join: Vec<(NodeId, u32)>,
    /// Nodes that should no longer hold data.
    pub leave: Vec<NodeId>,
    /// Nodes to replace as soon as a joining node can take over their tokens.
    pub replace: Vec<NodeId>,
    /// Nodes with tokens whose weight changes, with their new weights.
    pub reweight: Vec<(NodeId, u32)>,
}

/// Builds the ring from the metadata. Reserved nodes that have not been described are omitted.
///
/// # Errors
/// The metadata has a value that this operator cannot read, or `kv-ring` rejected the ring.
pub fn ring(known: &GetClusterResponse) -> Result<Ring, Error> {
    let described = known.nodes.iter().filter(|node| !node.zone.is_empty());
    let members = described.map(member).collect::<Result<_, _>>()?;
    Ok(Ring::new(known.ring_epoch, members)?)
}

fn member(node: &Node) -> Result<Member, Error> {
    let id = NodeId(node.id);
    let state = match node.state() {
        MembershipState::Joining => MemberState::Joining,
        MembershipState::Up => MemberState::Up,
        MembershipState::Draining => MemberState::Draining,
        MembershipState::Down => MemberState::Down,
        MembershipState::Removed => MemberState::Removed,
        MembershipState::Unspecified => return Err(Error::UnknownState(id)),
    };
    let tokens: Result<_, _> = node
        .tokens
        .iter()
        .map(|token| token.parse::<Token>())
        .collect();
    Ok(Member {
        id,
        zone: node.zone.as_str().into(),
        host: node.host.as_str().into(),
        weight: node.weight.max(1),
        state,
        tokens: tokens.map_err(|_| Error::InvalidToken(id))?,
    })
}

/// Plans a single ring change for all `changes`, or returns `None` if the ring stays the same. A
/// joining node takes over the tokens of a leaving node with the same zone and weight, which
/// minimizes the data that moves.
///
/// # Errors
/// `kv-ring` rejected the change.
pub fn change(
    ring: &Ring,
    changes: &MembershipChanges,
    replicas: u32,
) -> Result<Option<RingChange>, kv_ring::Error> {
    let replicas = usize::try_from(replicas.max(1)).unwrap_or(usize::MAX);
    let MembershipChanges {
        join,
        leave,
        replace,
        reweight,
    } = changes;
    let mut next = ring.clone();
    let mut joining: Vec<(NodeId, u32)> = join.clone();
    let mut leaving: Vec<NodeId> = Vec::new();
    for &id in replace.iter().chain(leave) {
        let Some(old) = next
            .member(id)
            .filter(|member| !member.tokens.is_empty())
            .cloned()
        else {
            continue;
        };
        let is_successor = |&(successor, weight): &(NodeId, u32)| {
            next.member(successor)
                .is_some_and(|member| member.zone == old.zone && weight == old.weight)
        };
        match joining.iter().position(is_successor) {
            Some(index) => next = transfer_tokens(&next, &old, joining.remove(index))?,
            None if leave.contains(&id) => leaving.push(id),
            None => {}
        }
    }
    if !leaving.is_empty() {
        next = applied(&next, |ring| {
            match kv_ring::plan::leave(ring, &leaving, replicas) {
                // The last nodes keep their tokens until other nodes have some.
                Err(kv_ring::Error::NoNodes) => Ok(RingDelta {
                    base_epoch: ring.epoch(),
                    ..RingDelta::default()
                }),
                planned => planned,
            }
        })?;
    }
    for &(id, weight) in reweight {
        let is_data_node = next.member(id).is_some_and(Member::is_placeable);
        if is_data_node {
            next = applied(&next, |ring| {
                kv_ring::plan::reweight(ring, id, weight, replicas)
            })?;
            next = with_weight(&next, id, weight)?;
        }
    }
    let specs: Vec<NodeSpec> = joining
        .iter()
        .filter_map(|&(id, weight)| {
            Some(NodeSpec {
                weight,
                ..NodeSpec::from(next.member(id)?)
            })
        })
        .collect();
    if !specs.is_empty() {
        for spec in &specs {
            next = with_weight(&next, spec.id, spec.weight)?;
        }
        next = applied(&next, |ring| kv_ring::plan::join(ring, &specs, replicas))?;
    }
    Ok(difference(ring, &next))
}

fn applied(
    ring: &Ring,
    plan: impl Fn(&Ring) -> Result<RingDelta, kv_ring::Error>,
) -> Result<Ring, kv_ring::Error> {
    ring.apply(&plan(ring)?)
}

fn transfer_tokens(
    ring: &Ring,
    old: &Member,
    (successor, weight): (NodeId, u32),
) -> Result<Ring, kv_ring::Error> {
    let members = ring.members().iter().cloned().map(|mut member| {
        if member.id == old.id {
            member.tokens.clear();
        } else if member.id == successor {
            member.tokens.clone_from(&old.tokens);
            member.weight = weight;
        }
        member
    });
    Ring::new(ring.epoch(), members.collect())
}

fn with_weight(ring: &Ring, id: NodeId, weight: u32) -> Result<Ring, kv_ring::Error> {
    let members = ring.members().iter().cloned().map(|mut member| {
        if member.id == id {
            member.weight = weight;
        }
        member
    });
    Ring::new(ring.epoch(), members.collect())
}

fn difference(old: &Ring, new: &Ring) -> Option<RingChange> {
    let before: BTreeMap<NodeId, (&[Token], u32)> = old
        .members()
        .iter()
        .map(|member| (member.id, (member.tokens.as_slice(), member.weight)))
        .collect();
    let changed = new.members().iter().filter(|member| {
        before.get(&member.id) != Some(&(member.tokens.as_slice(), member.weight))
    });
    let nodes: Vec<NodeTokens> = changed
        .map(|member| NodeTokens {
            id: member.id,
            tokens: member.tokens.clone(),
            weight: member.weight,
        })
        .collect();
    (!nodes.is_empty()).then_some(RingChange {
        expected_epoch: old.epoch(),
        nodes,
    })
}

/// Returns the ring after a change.
///
/// # Errors
/// `kv-ring` rejected the resulting ring.
pub fn after(ring: &Ring, change: &RingChange) -> Result<Ring, kv_ring::Error> {
    let changed: BTreeMap<NodeId, &NodeTokens> =
        change.nodes.iter().map(|node| (node.id, node)).collect();
    let members = ring.members().iter().cloned().map(|mut member| {
        if let Some(node) = changed.get(&member.id) {
            member.tokens.clone_from(&node.tokens);
            member.weight = node.weight;
        }
        member
    });
    Ring::new(ring.epoch() + 1, members.collect())
}

/// Counts the nodes on which the ring places data, except those in `without`.
#[must_use]
pub fn data_nodes(ring: &Ring, without: &BTreeSet<NodeId>) -> usize {
    let holds_data = |member: &&Member| member.is_placeable() && !without.contains(&member.id);
    ring.members().iter().filter(holds_data).count()
}
