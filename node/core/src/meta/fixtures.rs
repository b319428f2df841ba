//! Metadata fixtures for tests.

use bytes::Bytes;

use super::MetaState;
use super::records::{KeyAttribute, Node, NodeState};
use super::wire::{Change, MetaRequest, Outcome, TableName};
use crate::ids::RequestId;

/// Returns a cluster with one node, in which tables start with one partition.
pub fn single_node_cluster() -> MetaState {
    let node = Node {
        id: 1,
        weight: 1,
        state: NodeState::Up as i32,
        tokens: vec![Bytes::copy_from_slice(&1u128.to_be_bytes())],
        zone: "a".into(),
        host: "h".into(),
        ..Default::default()
    };
    MetaState::bootstrap("c".into(), vec![node], 1, 1)
}

pub fn apply(state: &mut MetaState, change: Change) -> Outcome {
    let id = RequestId {
        origin: 1,
        number: state.cluster.next_reply,
    };
    let request = MetaRequest {
        id,
        change: Some(change),
        ..Default::default()
    };
    state.apply(&request).0
}

pub fn attribute(name: &str) -> KeyAttribute {
    KeyAttribute {
        name: name.into(),
        kind: "S".into(),
    }
}

pub fn named() -> TableName {
    TableName {
        account: "a".into(),
        name: "t".into(),
    }
}
