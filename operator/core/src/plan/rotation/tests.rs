use proptest::prelude::*;

use super::*;
use crate::model::tls::Ca;

const DAY: i64 = 86_400;
/// A time at which nothing that was issued at 0 is due for renewal.
const NOW: i64 = DAY;

fn ca(number: u32, created: i64) -> Ca {
    Ca {
        fingerprint: format!("ca-{number}"),
        expires: created + 3_650 * DAY,
    }
}

fn rotation_request(text: &str) -> Policy {
    Policy {
        rotated_at: Some(text.into()),
        ..Policy::default()
    }
}

/// The certificates that a node was given, and those that it has loaded.
#[derive(Clone, Debug)]
struct Node {
    given: Report,
    loaded: Report,
    state: Option<State>,
}

/// A model of a cluster's CAs and nodes.
#[derive(Clone, Debug)]
struct Cluster {
    trust: Trust,
    nodes: Vec<Node>,
    created: u32,
    now: i64,
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let first = ca(1, 0);
        let report = Report {
            cas: [first.fingerprint.clone()].into(),
            issuer: first.fingerprint.clone(),
            expires: 365 * DAY,
        };
        let node = Node {
            given: report.clone(),
            loaded: report.clone(),
            state: None,
        };
        Self {
            trust: Trust {
                operator_issuer: first.fingerprint.clone(),
                operator_expires: report.expires,
                current: first,
                ..Trust::default()
            },
            nodes: vec![node; nodes],
            created: 1,
            now: NOW,
        }
    }

    fn holders(&self) -> BTreeMap<NodeId, Holder> {
        let holder = |(id, node): (u64, &Node)| {
            let state = node.state.clone();
            let holder = Holder {
                name: format!("rides-{id}"),
                state: state.unwrap_or_else(|| State::Reports(node.loaded.clone())),
            };
            (NodeId(id), holder)
        };
        (1..).zip(&self.nodes).map(holder).collect()
    }

    fn decide(&self, policy: &Policy) -> Decision {
        decide(&self.trust, policy, &self.holders(), self.now)
    }

    fn offer(&mut self, fingerprint: &str) {
        self.trust.offered = Some(UserProvidedCa::Valid(fingerprint.into()));
    }

    fn issuer(&self) -> String {
        let issuing = self.trust.next.as_ref().filter(|_| self.trust.is_issuing);
        issuing.unwrap_or(&self.trust.current).fingerprint.clone()
    }

    /// Returns the certificates that a node should have.
    fn wanted(&self) -> Report {
        let all = [Some(&self.trust.current), self.trust.next.as_ref()];
        let cas = { all.into_iter().flatten() }.map(|ca| ca.fingerprint.clone());
        Report {
            cas: cas.collect(),
            issuer: self.issuer(),
            expires: self.now + 365 * DAY,
        }
    }

    fn take(&mut self, step: &RotationStep, policy: &Policy) {
        match step {
            RotationStep::TrustNext => {
                assert!(self.trust.next.is_none(), "one at a time");
                self.created += 1;
                let mut next = ca(self.created, self.now);
                if let Some(UserProvidedCa::Valid(fingerprint)) = &self.trust.offered {
                    next.fingerprint.clone_from(fingerprint);
                } else {
                    self.trust.rotated_for.clone_from(&policy.rotated_at);
                }
                self.trust.next = Some(next);
                self.trust.is_next_supplied = self.trust.offered.is_some();
            }
            RotationStep::IssueByNext => self.trust.is_issuing = true,
            RotationStep::DropNext => {
                assert!(!self.trust.is_issuing, "an issuing CA must remain");
                self.trust.next = None;
            }
            RotationStep::DropOld => {
                assert!(self.trust.is_issuing, "an issuing CA must remain");
                self.trust.current = self.trust.next.take().expect("another one");
                self.trust.is_issuing = false;
            }
            RotationStep::RenewOperator => {}
            RotationStep::Distribute(ids) => {
                let wanted = self.wanted();
                for id in ids {
                    let given = &mut self.nodes[usize::try_from(id.0).expect("small") - 1].given;
                    if *given != wanted {
                        *given = wanted.clone();
                    }
                }
            }
        }
        if matches!(
            step,
            RotationStep::IssueByNext | RotationStep::RenewOperator
        ) {
            self.trust.operator_issuer = self.issuer();
            self.trust.operator_expires = self.now + 365 * DAY;
        }
    }

    /// Checks that every certificate in use is trusted by all nodes and by the operator.
    fn check(&self) {
        let shown = self.nodes.iter().map(|node| &node.loaded.issuer);
        for issuer in shown.chain([&self.trust.operator_issuer]) {
            for node in &self.nodes {
                assert!(node.loaded.cas.contains(issuer), "{issuer}: {self:?}");
            }
            let known = self.wanted().cas;
            assert!(known.contains(issuer), "by the operator: {self:?}");
        }
    }

    /// Runs a reconcile that crashes after `steps` steps. The nodes in the bit mask `loading` then
    /// load their certificates.
    fn reconcile(&mut self, policy: &Policy, steps: usize, loading: u8) {
        for step in self.decide(policy).steps.iter().take(steps) {
            self.take(step, policy);
            self.check();
        }
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if node.state.is_none() && loading >> index & 1 == 1 {
                node.loaded = node.given.clone();
            }
        }
        self.check();
    }

    fn settle(&mut self, policy: &Policy) {
        for _ in 0..20 {
            self.reconcile(policy, usize::MAX, u8::MAX);
        }
        assert_eq!(self.decide(policy), Decision::default(), "{self:?}");
    }
}

proptest! {
    #[test]
    fn keeps_mutual_trust_despite_crashes_and_lagging_nodes(
        reconciles in prop::collection::vec((0_usize..4, any::<u8>(), 0_u8..20, 0_i64..200), 0..60),
    ) {
        let mut cluster = Cluster::new(3);
        let mut policy = Policy::default();
        for (steps, loading, request, days) in reconciles {
            if request < 3 {
                policy = rotation_request(&format!("request {request}"));
            }
            cluster.now += days / 50 * 10 * DAY;
            cluster.reconcile(&policy, steps, loading);
        }
        cluster.settle(&policy);
        prop_assert_eq!(&cluster.trust.next, &None);
        if policy.rotated_at.is_some() {
            prop_assert_eq!(&cluster.trust.rotated_for, &policy.rotated_at);
        }
    }

    #[test]
    fn keeps_mutual_trust_while_supplied_cas_come_and_go(
        reconciles in prop::collection::vec((0_usize..4, any::<u8>(), 0_u8..12), 0..60),
    ) {
        let (mut cluster, policy) = (Cluster::new(3), Policy::default());
        for (steps, loading, change) in reconciles {
            match change {
                0 => cluster.trust.offered = None,
                1 => cluster.trust.offered = Some(UserProvidedCa::Rejected("no CA".into())),
                2..=4 => cluster.offer(["ca-1", "own", "other"][usize::from(change) - 2]),
                _ => {}
            }
            cluster.reconcile(&policy, steps, loading);
        }
        cluster.settle(&policy);
        if let Some(UserProvidedCa::Valid(offered)) = &cluster.trust.offered {
            prop_assert_eq!(&cluster.trust.current.fingerprint, offered);
        }
    }
}

#[test]
fn each_rotation_step_waits_for_all_nodes() {
    let (mut cluster, policy) = (Cluster::new(3), rotation_request("now"));
    assert_eq!(cluster.decide(&policy).steps, [RotationStep::TrustNext]);
    cluster.reconcile(&policy, 1, 0);
    let all = RotationStep::Distribute([1, 2, 3].map(NodeId).into());
    assert_eq!(cluster.decide(&policy).steps, std::slice::from_ref(&all));
    // One node lags.
    cluster.reconcile(&policy, 1, 0b011);
    let third = RotationStep::Distribute([NodeId(3)].into());
    assert_eq!(cluster.decide(&policy).steps, std::slice::from_ref(&third));
    assert_eq!(
        cluster.decide(&policy).waiting,
        None,
        "a lagging node is not reported"
    );
    cluster.reconcile(&policy, 1, 0b100);
    assert_eq!(cluster.decide(&policy).steps, [RotationStep::IssueByNext]);
    cluster.reconcile(&policy, 1, 0);
    assert_eq!(cluster.decide(&policy).steps, std::slice::from_ref(&all));
    cluster.reconcile(&policy, 1, 0b111);
    assert_eq!(cluster.decide(&policy).steps, [RotationStep::DropOld]);
    cluster.reconcile(&policy, 1, 0);
    assert_eq!(
        cluster.decide(&policy).steps,
        [all],
        "the nodes drop the old CA too"
    );
    assert_eq!(
        cluster.decide(&policy).stage,
        Some("removing the unused CA from the nodes")
    );
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "ca-2");
}

#[test]
fn down_node_blocks_the_rotation() {
    let policy = rotation_request("now");
    for (state, why) in [
        (
            State::Down,
            "CA rotation is waiting for rides-2 to come back or be replaced",
        ),
        (
            State::Unresponsive,
            "CA rotation is waiting for rides-2 to come back or be replaced",
        ),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.nodes[1].state = Some(state);
        for _ in 0..10 {
            cluster.reconcile(&policy, usize::MAX, u8::MAX);
        }
        let decision = cluster.decide(&policy);
        assert_eq!(decision.waiting.as_deref(), Some(why));
        assert!(!cluster.trust.is_issuing && cluster.trust.next.is_some());
        cluster.nodes[1].state = None;
        cluster.settle(&policy);
        assert_eq!(cluster.trust.current.fingerprint, "ca-2");
    }
}

#[test]
fn late_response_delays_the_rotation_silently() {
    let policy = rotation_request("now");
    let mut cluster = Cluster::new(3);
    cluster.reconcile(&policy, usize::MAX, u8::MAX);
    cluster.reconcile(&policy, usize::MAX, u8::MAX);
    cluster.nodes[1].state = Some(State::Late);
    let decision = cluster.decide(&policy);
    assert_eq!((decision.steps, decision.waiting), (Vec::new(), None));
}

#[test]
fn renews_old_certificates_with_the_same_ca() {
    let (mut cluster, policy) = (Cluster::new(3), Policy::default());
    assert_eq!(cluster.decide(&policy), Decision::default());
    cluster.now = 250 * DAY;
    let decision = cluster.decide(&policy);
    let all = RotationStep::Distribute([1, 2, 3].map(NodeId).into());
    assert_eq!(decision.steps, [RotationStep::RenewOperator, all]);
    assert_eq!(decision.stage, Some("renewing certificates"));
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "ca-1");
}

#[test]
fn rotates_an_old_ca() {
    let (mut cluster, policy) = (Cluster::new(1), Policy::default());
    cluster.now = 2_500 * DAY;
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "ca-2");
}

#[test]
fn sends_certificates_only_to_unresponsive_nodes_outside_a_rotation() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].state = Some(State::Late);
    cluster.nodes[1].state = Some(State::Down);
    assert_eq!(cluster.decide(&Policy::default()), Decision::default());
    cluster.nodes[1].state = Some(State::Unresponsive);
    let decision = cluster.decide(&Policy::default());
    assert_eq!(
        decision.steps,
        [RotationStep::Distribute([NodeId(2)].into())]
    );
    assert_eq!(
        decision.stage, None,
        "resending certificates is not a rotation"
    );
}

#[test]
fn uses_a_valid_supplied_ca_and_ignores_an_invalid_one() {
    let (mut cluster, policy) = (Cluster::new(3), rotation_request("now"));
    cluster.trust.offered = Some(UserProvidedCa::Rejected("no CA".into()));
    assert_eq!(cluster.decide(&policy), Decision::default());
    cluster.trust.offered = Some(UserProvidedCa::Valid("ca-1".into()));
    assert_eq!(
        cluster.decide(&policy),
        Decision::default(),
        "already in use"
    );
    cluster.trust.offered = Some(UserProvidedCa::Valid("ca-2".into()));
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "ca-2");
    cluster.trust.offered = Some(UserProvidedCa::Valid("ca-3".into()));
    for _ in 0..3 {
        cluster.reconcile(&policy, usize::MAX, u8::MAX);
    }
    // Once the new CA issues, the rotation completes even if the Secret changes.
    assert!(cluster.trust.is_issuing);
    cluster.trust.offered = Some(UserProvidedCa::Rejected("no CA".into()));
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "ca-3");
}

/// Returns a cluster whose nodes trust the supplied CA `wrong`, which does not issue yet.
fn trusting_a_wrong_ca() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.offer("wrong");
    for _ in 0..2 {
        cluster.reconcile(&Policy::default(), usize::MAX, u8::MAX);
    }
    let steps = cluster.decide(&Policy::default()).steps;
    assert_eq!(steps, [RotationStep::IssueByNext]);
    cluster
}

#[test]
fn a_withdrawn_ca_never_issues() {
    use UserProvidedCa::{Rejected, Valid};
    let policy = Policy::default();
    for (offered, expected) in [
        (None, "ca-1"),
        (Some(Rejected("the Secret was deleted".into())), "ca-1"),
        (Some(Valid("ca-1".into())), "ca-1"),
        (Some(Valid("right".into())), "right"),
    ] {
        let mut cluster = trusting_a_wrong_ca();
        cluster.trust.offered = offered;
        assert_eq!(cluster.decide(&policy).steps, [RotationStep::DropNext]);
        cluster.settle(&policy);
        assert_eq!(cluster.trust.current.fingerprint, expected);
    }
}

#[test]
fn a_withdrawn_ca_returns_only_once_all_nodes_have_dropped_it() {
    let (mut cluster, policy) = (trusting_a_wrong_ca(), Policy::default());
    cluster.trust.offered = None;
    cluster.reconcile(&policy, usize::MAX, 0);
    cluster.reconcile(&policy, usize::MAX, 0b011);
    cluster.offer("wrong");
    let third = RotationStep::Distribute([NodeId(3)].into());
    assert_eq!(cluster.decide(&policy).steps, [third]);
    cluster.settle(&policy);
    assert_eq!(cluster.trust.current.fingerprint, "wrong");
}
