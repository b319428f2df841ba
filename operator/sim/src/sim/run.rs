//! A run: operators on a server, the world around them, and time.

use std::sync::Arc;
use std::time::Duration;

use kv_operator::controller::http::Readiness;
use kv_operator::controller::{self, Environment, Options as ControllerOptions};
use kv_operator::crd::condition::{ConditionType, find, holds};
use kv_operator::metrics::Metrics;
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::gate::OperatorGate;
use super::nodes::Nodes;
use super::scenario::{self, Event};
use super::state::{Faults, NAME, NAMESPACE, Shared, key, node_of, revision_of, revisions};
use super::world;
use crate::api::kinds;
use crate::clock;

/// How often the world moves.
const STEP: Duration = Duration::from_millis(250);
/// Within which a cluster is as asked once nothing goes wrong any more.
const SETTLES_WITHIN: Duration = Duration::from_secs(900);
/// After that nothing may be written but the lease.
const CALM: Duration = Duration::from_secs(30);
/// By then who waited for an answer that never came has asked again, and what an operator that is gone has written last was put right.
const CALM_BEFORE: Duration = Duration::from_secs(90);
const EVENTS_MAX: u64 = 6;

/// A run and who is in it.
pub struct Run {
    pub shared: Shared,
    /// With the lease between them.
    operators: Vec<(u32, JoinHandle<()>)>,
    /// Of all operators.
    metrics: Metrics,
    /// One that does not ask for the lease.
    second: Option<(u32, JoinHandle<()>)>,
    second_ends: Instant,
    next_who: u32,
    pub image: u32,
    pub restarts: u32,
    pub keeps_volumes: bool,
    pub unknown_is_said: bool,
    pub worker_back: Instant,
    next_second: Instant,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.crash_all();
    }
}

impl Run {
    fn new(shared: Shared) -> Self {
        let now = Instant::now();
        let mut state = shared.get();
        let (keeps_volumes, unknown_is_said) = (state.chance(0.7), state.chance(0.5));
        drop(state);
        Self {
            shared,
            operators: Vec::new(),
            metrics: Metrics::default(),
            second: None,
            second_ends: now,
            next_who: 1,
            image: 1,
            restarts: 0,
            keeps_volumes,
            unknown_is_said,
            worker_back: now,
            next_second: now,
        }
    }

    fn begin(&mut self, has_lease: bool) -> (u32, JoinHandle<()>) {
        let who = self.next_who;
        self.next_who += 1;
        let shared = self.shared.clone();
        let gate = OperatorGate {
            shared: shared.clone(),
            who,
        };
        let client = shared.server.client(Arc::new(gate));
        let options = ControllerOptions {
            namespaces: vec![NAMESPACE.to_owned()],
            node_image: format!("nodes:{}", self.image),
            node_pull_secrets: Vec::new(),
            listen: ([127, 0, 0, 1], 0).into(),
            lease_namespace: NAMESPACE.to_owned(),
            lease_name: "ringkv-operator".to_owned(),
            identity: format!("operator-{who}"),
        };
        let environment = Environment {
            dataplane: Arc::new(move || Nodes {
                shared: shared.clone(),
                who,
            }),
            now: clock::now,
        };
        let metrics = self.metrics.clone();
        let task = tokio::spawn(async move {
            let readiness = Readiness::default();
            if has_lease {
                // Who has lost it begins anew, as its pod does.
                let _ =
                    controller::lead(&options, &client, &metrics, &readiness, &environment).await;
            } else {
                controller::run_controllers(&options, &client, &metrics, &readiness, &environment)
                    .await;
            }
        });
        (who, task)
    }

    /// One that works beside whoever has the lease.
    pub fn begin_second(&mut self) {
        if self.second.is_none() {
            self.second = Some(self.begin(false));
            self.second_ends = Instant::now() + self.shared.get().between(5_000, 60_000);
        }
    }

    /// All operators die; those with the lease come back.
    pub fn crash_all(&mut self) {
        for (_, task) in self.operators.drain(..).chain(self.second.take()) {
            task.abort();
        }
    }

    fn crash(&mut self, who: u32) {
        let is_it = |(other, task): &(u32, JoinHandle<()>)| {
            let is_it = *other == who;
            if is_it {
                task.abort();
            }
            is_it
        };
        self.operators.retain(|operator| !is_it(operator));
        if self.second.as_ref().is_some_and(is_it) {
            self.second = None;
        }
        let mut state = self.shared.get();
        state.counts.crashes += 1;
        state.say(&format!("operator {who} dies"));
    }

    /// Two operators stand by or work, whatever becomes of them.
    async fn keep_operators(&mut self) {
        if self.metrics.panics() > 0 {
            self.shared.get().fail("a round panicked".to_owned());
        }
        for at in (0..self.operators.len()).rev() {
            if self.operators[at].1.is_finished() {
                let (who, task) = self.operators.swap_remove(at);
                if task.await.is_err_and(|error| error.is_panic()) {
                    self.shared.get().fail(format!("operator {who} panicked"));
                }
            }
        }
        while self.operators.len() < 2 {
            let one = self.begin(true);
            self.operators.push(one);
        }
    }

    /// Lets time pass.
    pub async fn pass(&mut self, time: Duration) {
        let until = Instant::now() + time;
        let crash = Arc::clone(&self.shared.crash);
        while Instant::now() < until && self.shared.get().failure.is_none() {
            let next = (Instant::now() + STEP).min(until);
            while Instant::now() < next {
                let is_crash = tokio::select! {
                    biased;
                    () = crash.notified() => true,
                    () = tokio::time::sleep_until(next) => false,
                };
                let who = self.shared.get().to_crash.take();
                if let Some(who) = who.filter(|_| is_crash) {
                    self.crash(who);
                }
            }
            self.step().await;
        }
    }

    async fn step(&mut self) {
        let now = Instant::now();
        if now >= self.worker_back {
            self.shared.get().away.clear();
        }
        if now >= self.second_ends
            && let Some((_, task)) = self.second.take()
        {
            task.abort();
        }
        self.keep_operators().await;
        world::step(&self.shared, self.unknown_is_said);
        if now >= self.next_second {
            self.next_second = now + Duration::from_secs(1);
            world::second(&self.shared);
        }
    }

    fn spec(&self) -> serde_json::Value {
        let mut state = self.shared.get();
        // Of fewer a restart would cost a majority, and waits for a person.
        let nodes =
            [3, 3, 3, 3, 4, 5][usize::try_from(state.between(0, 5).as_millis()).unwrap_or(0)];
        let repair = [20, 60, 600][usize::try_from(state.between(0, 2).as_millis()).unwrap_or(0)];
        let policy = if self.keeps_volumes {
            "Retain"
        } else {
            "Delete"
        };
        json!({
            "nodes": nodes, "drainSeconds": 1, "repair": {"after": format!("{repair}s")},
            "storage": {"size": "1Gi", "policy": policy},
        })
    }

    fn faults(&self) -> Faults {
        let mut state = self.shared.get();
        // Some runs are quiet, in some a lot goes wrong.
        let strength =
            [0.0, 0.5, 1.0, 2.0][usize::try_from(state.between(0, 3).as_millis()).unwrap_or(0)];
        let late_max = state.between(500, 20_000);
        let watch_max = state.chance(0.5).then(|| Duration::from_secs(20));
        Faults {
            refused: 0.02 * strength,
            lost: 0.02 * strength,
            hangs: 0.002 * strength,
            crash: 0.01 * strength,
            repeats: 0.1,
            // Where nothing else goes wrong, what is old news is acted on most.
            late: if strength > 0.0 { 0.15 * strength } else { 0.4 },
            late_max,
            watch_max,
            silent: 0.01 * strength,
        }
    }

    /// All of it, until something is wrong or all is calm.
    pub async fn whole(shared: Shared) {
        let mut run = Self::new(shared);
        let faults = run.faults();
        scenario::foreign(&run.shared);
        run.shared.get().faults = faults;
        let spec = run.spec();
        scenario::make(&run.shared, &spec);
        let first = run.shared.get().between(5_000, 60_000);
        run.pass(first).await;
        let events = run.shared.get().between(2, EVENTS_MAX).as_millis();
        for _ in 0..events {
            let event: Event = scenario::draw(&run);
            scenario::happen(&mut run, event).await;
            let is_soon = run.shared.get().chance(0.4);
            let pause = run
                .shared
                .get()
                .between(500, if is_soon { 10_000 } else { 90_000 });
            run.pass(pause).await;
        }
        run.settle().await;
    }

    async fn settle(&mut self) {
        {
            let mut state = self.shared.get();
            state.faults = Faults::default();
            state.say("nothing goes wrong any more");
        }
        self.worker_back = Instant::now();
        self.second_ends = Instant::now();
        let until = Instant::now() + SETTLES_WITHIN;
        loop {
            self.pass(Duration::from_secs(2)).await;
            if self.shared.get().failure.is_some() {
                return;
            }
            let wrong = self.not_as_asked();
            let Some(why) = wrong else {
                break;
            };
            if Instant::now() >= until {
                self.shared.get().fail(format!(
                    "not as asked after {} s: {why}",
                    SETTLES_WITHIN.as_secs()
                ));
                return;
            }
        }
        self.pass(CALM_BEFORE).await;
        self.shared.get().is_calm = true;
        self.pass(CALM).await;
        if let Some(why) = self.not_as_asked() {
            self.shared.get().fail(format!("as asked no longer: {why}"));
        }
    }

    /// What differs from the spec.
    fn not_as_asked(&self) -> Option<String> {
        let Some(cluster) = self.shared.cluster() else {
            return Some("there is no KvCluster".to_owned());
        };
        let status = cluster.status.clone().unwrap_or_default();
        let conditions = &status.conditions;
        if !holds(conditions, ConditionType::Ready)
            || status.observed_generation != cluster.metadata.generation
        {
            return Some(format!("not ready: {conditions:?}"));
        }
        if find(conditions, ConditionType::Progressing)
            .is_none_or(|progressing| progressing.status == "True")
        {
            return Some(format!("progressing: {conditions:?}"));
        }
        let wanted = usize::try_from(cluster.spec.nodes).unwrap_or(0);
        let copies = usize::try_from(cluster.spec.replication_factor()).unwrap_or(0);
        let state = self.shared.get();
        let model = &state.model;
        let living = model
            .nodes
            .values()
            .filter(|peer| peer.state == "Up")
            .count();
        if living != wanted || model.parts.iter().any(|part| part.members.len() != copies) {
            return Some(format!("{living} nodes of {wanted}"));
        }
        let store = self.shared.server.store();
        let sets = store.list(&kinds::SET, Some(NAMESPACE));
        let pods = store.list(&kinds::POD, Some(NAMESPACE));
        let asked = revisions(&cluster);
        let is_right = |pod: &serde_json::Value| {
            crate::api::http::is_ready(pod) && asked.contains(revision_of(pod))
        };
        let right = pods.iter().filter(|(_, pod)| is_right(pod)).count();
        if sets.len() != wanted || pods.len() != wanted || right != wanted {
            return Some(format!(
                "{} StatefulSets, {} pods, {right} of them right, for {wanted} nodes",
                sets.len(),
                pods.len()
            ));
        }
        let claims = store.list(&kinds::CLAIM, Some(NAMESPACE));
        let in_use = claims.iter().filter(|(_, claim)| {
            let labels = &claim["metadata"]["labels"];
            labels["ringkv.dev/cluster"] == NAME && labels["ringkv.dev/retired"].is_null()
        });
        let in_use = in_use.filter(|(_, claim)| node_of(claim).is_some()).count();
        if in_use != wanted {
            return Some(format!("{in_use} volumes for {wanted} nodes"));
        }
        let is_noted = store
            .get(&key(&kinds::SERVICE, NAME))
            .is_some_and(|service| {
                let shown = service["metadata"]["managedFields"].to_string();
                !shown.contains("example.com/note")
                    || service["metadata"]["annotations"]["example.com/note"] == "mine"
            });
        (!is_noted).then(|| "what somebody else has noted is gone".to_owned())
    }
}
