//! The members of a ring: their identity, location, weight and state.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Error, Token};

/// The maximum length of a zone or host name in bytes, the same as for a DNS name.
pub const MAX_NAME_BYTES: usize = 253;
/// The largest weight of a node.
pub const MAX_WEIGHT: u32 = 10_000;

/// A node's ID. It is assigned once, is never 0, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A failure domain for power and network, whose nodes may fail together. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Zone(Arc<str>);

/// A machine, whose nodes fail together. Cheap to clone. Hosts with the same name in different
/// zones are different hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Host(Arc<str>);

macro_rules! name {
    ($name:ident) => {
        impl $name {
            /// Returns the name as a string slice.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl<T: Into<Arc<str>>> From<T> for $name {
            fn from(name: T) -> Self {
                Self(name.into())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

name!(Zone);
name!(Host);

/// The lifecycle state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberState {
    /// The node is registered and receives data as soon as it has tokens.
    Joining,
    /// The node is serving.
    Up,
    /// The node's data is moving to other nodes, and nothing new is placed on it.
    Draining,
    /// The node is not responding. Its data stays placed on it, because it may return. The decision
    /// to replace it is made outside this crate.
    Down,
    /// The node belongs to no group and is permanently rejected.
    Removed,
}

impl MemberState {
    /// Returns whether data is placed on a node in this state, which is any state but draining or
    /// removed.
    #[must_use]
    pub const fn is_placeable(self) -> bool {
        match self {
            Self::Joining | Self::Up | Self::Down => true,
            Self::Draining | Self::Removed => false,
        }
    }
}

/// A node on the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The node's ID.
    pub id: NodeId,
    /// The node's zone.
    pub zone: Zone,
    /// The machine that the node runs on.
    pub host: Host,
    /// The node's capacity relative to other nodes, in `1..=MAX_WEIGHT`. Data is placed in
    /// proportion to it.
    pub weight: u32,
    /// The node's lifecycle state.
    pub state: MemberState,
    /// The tokens of its virtual nodes, in ascending order once it is on a ring. A member without
    /// tokens holds no data.
    pub tokens: Vec<Token>,
}

impl Member {
    /// Returns whether data is placed on the member: its state allows it and it has a token.
    #[must_use]
    pub fn is_placeable(&self) -> bool {
        self.state.is_placeable() && !self.tokens.is_empty()
    }
}

/// The properties of a node that the planners need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// The node's ID.
    pub id: NodeId,
    /// The node's zone.
    pub zone: Zone,
    /// The machine that the node runs on.
    pub host: Host,
    /// The node's capacity relative to other nodes, in `1..=MAX_WEIGHT`.
    pub weight: u32,
}

impl NodeSpec {
    /// Returns this node as a member with the given state and tokens.
    #[must_use]
    pub fn member(&self, state: MemberState, tokens: Vec<Token>) -> Member {
        let Self {
            id,
            zone,
            host,
            weight,
        } = self.clone();
        Member {
            id,
            zone,
            host,
            weight,
            state,
            tokens,
        }
    }

    /// # Errors
    /// Fails if the ID is 0, a name is empty or too long, or the weight is out of range.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let Self {
            id,
            zone,
            host,
            weight,
        } = self;
        validate(*id, zone, host, *weight)
    }
}

impl From<&Member> for NodeSpec {
    fn from(member: &Member) -> Self {
        let Member {
            id,
            zone,
            host,
            weight,
            state: _,
            tokens: _,
        } = member.clone();
        Self {
            id,
            zone,
            host,
            weight,
        }
    }
}

pub(crate) fn validate(id: NodeId, zone: &Zone, host: &Host, weight: u32) -> Result<(), Error> {
    let is_name = |name: &str| (1..=MAX_NAME_BYTES).contains(&name.len());
    if id.0 == 0 {
        return Err(Error::ZeroNodeId);
    }
    if !is_name(zone.as_str()) || !is_name(host.as_str()) {
        return Err(Error::BadName { node: id });
    }
    if !(1..=MAX_WEIGHT).contains(&weight) {
        return Err(Error::BadWeight { node: id, weight });
    }
    Ok(())
}
