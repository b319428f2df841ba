//! The nodes as an operator asks them: the model of the operator's own tests, behind calls that get lost.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use kv_operator::admin_client::{Call, DataPlane, Error, ObserveNodes, Targets};
use kv_operator::model::{ClusterView, NodeView};
use kv_proto::admin::{
    AskPermitReply, AskPermitRequest, BootstrapRequest, GetIdentityReply, GetNodeStatusReply,
};
use kv_ring::NodeId;
use tokio::time::Instant;

use super::state::{Shared, State};
use crate::clock;
use crate::dataplane::Model;

/// One operator's way to the nodes.
pub struct Nodes {
    pub shared: Shared,
    pub who: u32,
}

/// What becomes of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Done,
    Failed,
    ReplyLost,
}

impl Nodes {
    async fn on_its_way(&self) {
        let latency = self.shared.get().between(1, 15);
        tokio::time::sleep(latency).await;
    }

    fn fate(&self, state: &mut State, what: &str) -> Fate {
        let faults = state.faults;
        let line = format!("{} nodes {what}", self.who);
        state.say(&line);
        if state.chance(faults.crash) {
            state.to_crash = Some(self.who);
            state.counts.crashes_after_a_step += 1;
            self.shared.crash.notify_one();
        }
        let is_failed = state.chance(faults.refused);
        let is_lost = state.chance(faults.lost);
        state.counts.nodes_calls_lost += u64::from(is_failed || is_lost);
        match (is_failed, is_lost) {
            (true, _) => Fate::Failed,
            (false, true) => Fate::ReplyLost,
            (false, false) => Fate::Done,
        }
    }

    /// Has the nodes do something; the model says by a panic what must never be asked of it.
    async fn ask<T: Send>(
        &self,
        what: &str,
        ask: impl FnOnce(&mut Model, &Around) -> Result<T, tonic::Status> + Send,
    ) -> Result<T, Error> {
        self.on_its_way().await;
        let (fate, result) = {
            let mut state = self.shared.get();
            let up = state.up();
            if up.is_empty() {
                return Err(lost());
            }
            let fate = self.fate(&mut state, what);
            if fate == Fate::Failed {
                return Err(lost());
            }
            let now_ms = clock::now_ms();
            let model = &mut state.model;
            let asked = catch_unwind(AssertUnwindSafe(|| ask(model, &Around { up, now_ms })));
            match asked {
                Ok(result) => (fate, result),
                Err(panic) => {
                    let why = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
                    let why = why.or_else(|| panic.downcast_ref::<String>().cloned());
                    state.fail(format!("{what}: {}", why.unwrap_or_default()));
                    return Err(lost());
                }
            }
        };
        self.on_its_way().await;
        if fate == Fate::ReplyLost {
            return Err(lost());
        }
        result.map_err(|status| Error::Call {
            address: "a node".to_owned(),
            status: Box::new(status),
        })
    }
}

/// What the model is asked with.
struct Around {
    up: std::collections::BTreeSet<u64>,
    now_ms: u64,
}

fn lost() -> Error {
    Error::Call {
        address: "a node".to_owned(),
        status: Box::new(tonic::Status::unavailable("lost")),
    }
}

impl ObserveNodes for Nodes {
    async fn observe(&mut self, targets: &Targets) -> ClusterView {
        self.on_its_way().await;
        let mut state = self.shared.get();
        let silent = state.faults.silent;
        let now = Instant::now();
        let is_made = state.model.is_made();
        let mut view = ClusterView::default();
        let up = state.up();
        for id in targets.addresses.keys().filter(|id| up.contains(&id.0)) {
            let is_silent = state.chance(silent);
            let is_foreign = is_made && state.model.cluster_id != targets.cluster_id;
            if is_silent || is_foreign {
                continue;
            }
            let member = state.model.nodes.get(&id.0);
            let is_member = member.is_some();
            let identity = GetIdentityReply {
                joined: is_made && is_member,
                bootstrapped: is_made && is_member,
                cluster_version_max: 1,
                incarnation: member.map_or(0, |peer| peer.incarnation),
                cluster_id: targets.cluster_id.clone(),
                node_id: id.0,
                ..GetIdentityReply::default()
            };
            let is_ready = state.processes[&id.0].ready_at <= now;
            let status = identity.joined.then(|| GetNodeStatusReply {
                ready: is_ready,
                node_id: id.0,
                disk_total_bytes: 1 << 33,
                disk_free_bytes: 1 << 32,
                ..GetNodeStatusReply::default()
            });
            let node = NodeView {
                identity,
                status,
                is_late: false,
            };
            view.nodes.insert(NodeId(id.0), node);
        }
        if view.nodes.values().any(|node| node.identity.joined) {
            view.cluster = Some(state.model.reply());
        }
        view
    }
}

impl DataPlane for Nodes {
    async fn bootstrap(&mut self, _address: &str, request: BootstrapRequest) -> Result<(), Error> {
        let bootstrap = |model: &mut Model, _: &Around| {
            model.bootstrap(&request);
            Ok(())
        };
        tokio::time::timeout(Duration::from_secs(10), self.ask("bootstrap", bootstrap))
            .await
            .unwrap_or_else(|_| Err(lost()))
    }

    async fn call(&mut self, _addresses: &[String], call: Call) -> Result<(), Error> {
        let (what, counted) = told(&call);
        let result = self.ask(&what, |model, _| model.call(call)).await;
        if result.is_ok() {
            let mut state = self.shared.get();
            match counted {
                "remove" => state.counts.nodes_removed += 1,
                "lost" => state.counts.nodes_marked_failed += 1,
                "reserve" => state.counts.nodes_made += 1,
                _ => {}
            }
        }
        result
    }

    async fn ask_permit(
        &mut self,
        _addresses: &[String],
        request: AskPermitRequest,
    ) -> Result<AskPermitReply, Error> {
        let what = format!("permit {}/{}", request.node_id, request.incarnation);
        let ask = |model: &mut Model, with: &Around| {
            Ok(model.ask_permit(&request, &with.up, with.now_ms))
        };
        let reply = self.ask(&what, ask).await?;
        let mut state = self.shared.get();
        if reply.given {
            state.counts.permits_given += 1;
        } else {
            state.counts.permits_refused += 1;
        }
        Ok(reply)
    }
}

fn told(call: &Call) -> (String, &'static str) {
    match call {
        Call::Reserve(request) => (format!("reserve {}", request.object_name), "reserve"),
        Call::Describe(request) => (
            format!(
                "describe {}",
                request.node.as_ref().map_or(0, |node| node.id)
            ),
            "",
        ),
        Call::ChangeRing(request) => (format!("change ring at {}", request.expected_epoch), ""),
        Call::Drain(request) => (
            format!(
                "drain {} undo {} lost {}",
                request.node_id, request.undo, request.lost
            ),
            if request.lost { "lost" } else { "drain" },
        ),
        Call::Remove(request) => (format!("remove {}", request.node_id), "remove"),
        Call::Configure(_) => ("configure".to_owned(), ""),
        Call::ReturnPermit(request) => (
            format!("return permit {}/{}", request.node_id, request.incarnation),
            "",
        ),
        Call::RaiseVersion(request) => (format!("raise version {}", request.version), ""),
    }
}
