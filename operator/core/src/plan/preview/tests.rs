use std::collections::BTreeSet;

use jiff::Timestamp;
use kv_crd::{KvCluster, KvClusterSpec};
use kv_proto::admin::{MembershipState, Node, RestartLock};

use super::*;
use crate::model::Defaults;
use crate::model::operations::OperationRequests;
use crate::model::validate::validate;
use crate::model::{
    Addresses, Cluster, ClusterIdentity, ClusterView, Disk, Inventory, NodeObject, Phase,
};

fn cluster(spec: &str) -> Cluster {
    let spec: KvClusterSpec = serde_yaml::from_str(spec).expect("a spec");
    validate(&KvCluster::new("rides", spec), Defaults::LOCAL).expect("valid")
}

/// A cluster of three nodes that match a spec and have never restarted.
struct Fixture {
    inventory: Inventory,
    known: GetClusterResponse,
    operations: OperationRequests,
    now_ms: u64,
}

impl Fixture {
    fn of(spec: &str, now: &str) -> Self {
        let cluster = cluster(spec);
        let members = members::initial(&cluster);
        let planned = tokens::initial(&members, |id| format!("h{id}"), |_| 1, 3).expect("planned");
        let member = |member: &DesiredMember| Node {
            id: member.id.0,
            name: member.name.clone(),
            zone: member.zone.clone(),
            host: format!("h{}", member.id),
            weight: 1,
            state: MembershipState::Up.into(),
            tokens: planned[&member.id].clone(),
            incarnation: 1,
            ..Node::default()
        };
        let object = |member: &DesiredMember| NodeObject {
            id: member.id,
            name: member.name.clone(),
            zone: member.zone.clone(),
            group: member.group.clone(),
            started_revision: Some(cluster.groups[0].revision.clone()),
            host: format!("h{}", member.id),
            addresses: Addresses::default(),
            phase: Phase::Running,
            disk: Disk::Used,
            pid: None,
            runs_for: None,
            not_running_reason: None,
            is_retired: false,
        };
        let now: Timestamp = now.parse().expect("a time");
        Self {
            inventory: Inventory {
                identity: Some(ClusterIdentity {
                    cluster_id: "c".into(),
                    is_formed: true,
                    initial_members: BTreeSet::new(),
                }),
                nodes: members
                    .iter()
                    .map(|member| (member.id, object(member)))
                    .collect(),
                ..Inventory::default()
            },
            known: GetClusterResponse {
                nodes: members.iter().map(member).collect(),
                ring_epoch: 1,
                replication_factor: 3,
                ..GetClusterResponse::default()
            },
            operations: OperationRequests::default(),
            now_ms: u64::try_from(now.as_millisecond()).expect("after 1970"),
        }
    }

    fn preview(&self, spec: &str) -> Preview {
        let cluster = cluster(spec);
        let input = PlanInput {
            cluster: &cluster,
            inventory: &self.inventory,
            view: &ClusterView::default(),
            operations: &self.operations,
            now_ms: self.now_ms,
            fresh_id: "",
            soaking: None,
        };
        preview(&input, &self.known, None)
    }
}

const ALL: [&str; 3] = ["rides-1", "rides-2", "rides-3"];
const BEFORE: &str = "nodes: 3";
/// A spec that requires restarts and has a window at 03:00.
const AFTER: &str =
    "{nodes: 3, restartedAt: now, maintenance: {windows: [{start: \"03:00\", duration: 1h}]}}";

#[test]
fn reports_when_postponed_restarts_begin() {
    let mut fixture = Fixture::of(BEFORE, "2026-11-27T12:00:00Z");
    let closed = fixture.preview(AFTER);
    assert_eq!(closed.restart, ALL);
    let waiting = closed.waiting.expect("no window is open");
    assert_eq!(waiting.restart, ALL);
    assert_eq!(waiting.until, "2026-11-28T03:00:00Z");

    // Requested restarts and restarts in progress do not wait.
    fixture.operations.restart.insert(2, 1);
    fixture.known.restart_locks.push(RestartLock {
        node_id: 1,
        incarnation: 1,
        expires_ms: fixture.now_ms + 1,
        ..RestartLock::default()
    });
    let closed = fixture.preview(AFTER);
    assert_eq!(closed.restart, ALL);
    assert_eq!(closed.waiting.expect("one waits").restart, ["rides-3"]);
}

#[test]
fn reports_no_wait_unless_a_restart_needs_a_window() {
    let open = Fixture::of(BEFORE, "2026-11-27T03:59:59Z");
    let found = open.preview(AFTER);
    assert_eq!((found.restart.len(), found.waiting), (3, None));
    let closed = Fixture::of(BEFORE, "2026-11-27T12:00:00Z");
    let found = closed.preview("{nodes: 3, restartedAt: now}");
    assert_eq!((found.restart.len(), found.waiting), (3, None));
    // Scaling does not wait, and adding a window restarts no nodes.
    let found =
        closed.preview("{nodes: 4, maintenance: {windows: [{start: \"03:00\", duration: 1h}]}}");
    assert_eq!(
        (found.join.len(), found.restart.len(), found.waiting),
        (1, 0, None)
    );
}

#[test]
fn reports_changed_settings() {
    let mut fixture = Fixture::of(BEFORE, "2026-11-27T12:00:00Z");
    fixture.known.settings = Some(cluster(BEFORE).settings);
    assert!(fixture.preview(BEFORE).settings.is_empty());
    let changed = fixture.preview("{nodes: 3, background: {guaranteedSharePercent: 50}}");
    let expected = "spec.background.guaranteedSharePercent: default -> 50";
    assert_eq!(changed.settings, [expected]);
}

#[test]
fn a_group_that_has_not_reported_yet_has_not_lost_its_quorum() {
    let reports_loss = |has_all_reports: bool, down_since_ms: u64| {
        let mut fixture = Fixture::of(BEFORE, "2026-11-27T12:00:00Z");
        fixture.known.without_quorum = 1;
        fixture.known.has_all_reports = has_all_reports;
        fixture.known.nodes[0].replicas = 1;
        fixture.known.nodes[0].down_since_ms = down_since_ms;
        let forbidden = fixture.preview(BEFORE).forbidden;
        forbidden.iter().any(|reason| reason.contains("no quorum"))
    };
    assert!(!reports_loss(false, 0));
    assert!(reports_loss(true, 0));
    assert!(reports_loss(false, 1));
}
