//! The data of the overview: the ring and its moves, and the state of this node.

use kv_console::Reply;
use kv_core::meta::View;
use kv_proto::admin::MembershipState;
use serde::Deserialize;
use serde_json::json;

use super::partitions::Assessor;
use super::{ConsoleState, reply};
use crate::admin::control::NodeControl;
use crate::admin::{Control as _, ControlError};

/// The number of equal arcs of the ring in which the partitions are counted.
const ARCS: usize = 128;
/// The hex digits of a token that are enough to draw it.
const TOKEN_DIGITS: usize = 6;

pub(super) async fn cluster(
    control: &NodeControl,
    state: &ConsoleState,
    view: &View,
) -> Result<Reply, ControlError> {
    let mut cluster = control.cluster().await?;
    cluster
        .nodes
        .retain(|node| node.state() != MembershipState::Removed);
    for token in cluster.nodes.iter_mut().flat_map(|node| &mut node.tokens) {
        token.truncate(TOKEN_DIGITS);
    }
    let assessor = Assessor::new(control, view).await;
    let mut arcs = vec![0u32; ARCS];
    for route in view.routes() {
        let first = route.group.placement_token.first().copied().unwrap_or(0);
        arcs[usize::from(first) * ARCS / 256] += 1;
    }
    let is_moving = !view.moving.is_empty();
    let progress = if is_moving {
        control.progress().await?
    } else {
        Default::default()
    };
    reply(&json!({
        "cluster": cluster,
        "health": assessor.counts(),
        "source": assessor.source(control, state),
        "arcs": arcs,
        "moves": progress.moves,
    }))
}

#[derive(Debug, Deserialize)]
pub(super) struct NodesRequest {
    /// The number of the latest steps of traffic to return.
    steps: usize,
}

/// Returns a list with only this node. The operator joins the lists of all nodes.
pub(super) async fn own_node(
    control: &NodeControl,
    state: &ConsoleState,
    request: NodesRequest,
) -> Result<Reply, ControlError> {
    let status = control.node_status().await?;
    reply(&[json!({
        "id": status.node_id,
        "version": status.version,
        "notReadyReason": status.not_ready_reason,
        "symptom": status.symptom,
        "writesRejected": status.writes_rejected,
        "leaders": status.leaders,
        "diskFreeBytes": status.disk_free_bytes,
        "diskTotalBytes": status.disk_total_bytes,
        "cores": status.cores,
        "latencyBounds": kv_dynamo::LATENCY_BOUNDS,
        "traffic": state.traffic.lock().latest(request.steps),
    })])
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::{Node, RegionTable, ReplicaState};

    use super::*;

    #[test]
    fn states_appear_by_name() {
        let node = |state| {
            json!(Node {
                state,
                ..Node::default()
            })
        };
        assert_eq!(node(MembershipState::Up.into())["state"], "Up");
        assert_eq!(node(99)["state"], "Unknown");
        let mut table = RegionTable::default();
        table.set_status(ReplicaState::Active);
        assert_eq!(json!(table)["status"], "ACTIVE");
    }
}
