//! An API server with nobody behind it but the operator: no controllers, no scheduler, no kubelets. What it makes stays as it made it, and no node ever
//! answers.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_operator::admin_client::{Call as NodeCall, DataPlane, Error, ObserveNodes, Targets};
use kv_operator::controller::http::Readiness;
use kv_operator::controller::{self, Environment, Options};
use kv_operator::crd::condition::{ConditionType, Reason, find};
use kv_operator::crd::{KvCluster, KvClusterStatus};
use kv_operator::metrics::Metrics;
use kv_operator::model::ClusterView;
use kv_operator_sim::api::{Call, Fate, Gate, Key, Open, Refusal, Server, Writer, kinds};
use kv_operator_sim::clock;
use kv_proto::admin::{AskPermitReply, AskPermitRequest, BootstrapRequest};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const NAMESPACE: &str = "there";

thread_local! {
    /// Whether the next way to nodes has a bug. Each test has a thread of its own.
    static HAS_BUG: Cell<bool> = const { Cell::new(false) };
}

/// Nodes that there are none of.
struct Nobody {
    has_bug: bool,
}

impl ObserveNodes for Nobody {
    async fn observe(&mut self, _targets: &Targets) -> ClusterView {
        assert!(!self.has_bug, "the bug of a test");
        ClusterView::default()
    }
}

impl DataPlane for Nobody {
    async fn bootstrap(&mut self, _address: &str, _request: BootstrapRequest) -> Result<(), Error> {
        Err(Error::NoNodes)
    }

    async fn call(&mut self, _addresses: &[String], _call: NodeCall) -> Result<(), Error> {
        Err(Error::NoNodes)
    }

    async fn ask_permit(
        &mut self,
        _addresses: &[String],
        _request: AskPermitRequest,
    ) -> Result<AskPermitReply, Error> {
        Err(Error::NoNodes)
    }
}

/// Counts requests by verb, and forbids some.
struct Counted {
    requests: Mutex<BTreeMap<&'static str, u64>>,
    /// The resources that were written, such as `services` or `kvclusters/status`.
    written: Mutex<BTreeSet<String>>,
    forbids: fn(&Call) -> bool,
}

impl Counted {
    /// Those since this was asked last.
    fn take(&self) -> BTreeMap<&'static str, u64> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    /// Returns the resources that were written since the last call.
    fn take_written(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.written.lock().unwrap())
    }
}

impl Gate for Counted {
    fn fate(&self, call: &Call) -> Fate {
        *self.requests.lock().unwrap().entry(call.verb).or_default() += 1;
        if call.is_write() {
            let resource = format!("{}/{}", call.kind.plural, call.subresource);
            let resource = resource.trim_end_matches('/').to_owned();
            self.written.lock().unwrap().insert(resource);
        }
        if (self.forbids)(call) {
            return Fate::Refused(Refusal::new(403, "Forbidden", "not for you"));
        }
        Fate::Done
    }
}

fn options(identity: &str) -> Options {
    Options {
        namespaces: Vec::new(),
        node_image: "nodes:1".to_owned(),
        node_pull_secrets: vec!["registry".to_owned()],
        listen: ([127, 0, 0, 1], 0).into(),
        lease_namespace: NAMESPACE.to_owned(),
        lease_name: "ringkv-operator".to_owned(),
        identity: identity.to_owned(),
    }
}

fn environment() -> Environment<Nobody> {
    Environment {
        dataplane: Arc::new(|| Nobody {
            has_bug: HAS_BUG.take(),
        }),
        now: clock::now,
    }
}

/// One operator, without a lease.
struct Bare {
    server: Server,
    counted: Arc<Counted>,
    readiness: Readiness,
    metrics: Metrics,
    operator: JoinHandle<()>,
}

impl Drop for Bare {
    fn drop(&mut self) {
        self.operator.abort();
    }
}

fn operate(
    server: &Server,
    counted: &Arc<Counted>,
    readiness: &Readiness,
    metrics: &Metrics,
) -> JoinHandle<()> {
    let (client, ready) = (server.client(counted.clone()), readiness.clone());
    let metrics = metrics.clone();
    tokio::spawn(async move {
        let options = options("operator-1");
        controller::run_controllers(&options, &client, &metrics, &ready, &environment()).await;
    })
}

fn key(kind: &'static kinds::Kind, name: &str) -> Key {
    Key {
        kind,
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
    }
}

impl Bare {
    fn begin() -> Self {
        Self::with(|_| false)
    }

    /// One that some requests are forbidden to.
    fn with(forbids: fn(&Call) -> bool) -> Self {
        clock::begin();
        let counted = Arc::new(Counted {
            requests: Mutex::default(),
            written: Mutex::default(),
            forbids,
        });
        let (server, readiness) = (Server::default(), Readiness::default());
        let metrics = Metrics::default();
        let operator = operate(&server, &counted, &readiness, &metrics);
        Self {
            server,
            counted,
            readiness,
            metrics,
            operator,
        }
    }

    /// Another operator goes on from what there is.
    fn restart(&mut self) {
        self.operator.abort();
        self.metrics = Metrics::default();
        self.operator = operate(&self.server, &self.counted, &self.readiness, &self.metrics);
    }

    fn apply(&self, name: &str, spec: &Value) {
        let person = Writer {
            manager: "kubectl".to_owned(),
            subresource: String::new(),
        };
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let made = self
            .server
            .change(|store| store.apply(&key(&kinds::CLUSTER, name), object, &person, false));
        made.expect("applied");
    }

    fn delete(&self, name: &str) {
        let key = key(&kinds::CLUSTER, name);
        let gone = self
            .server
            .change(|store| store.delete(&key, &Value::Null, None));
        gone.expect("deleted");
    }

    fn cluster(&self, name: &str) -> KvCluster {
        let found = self.server.store().get(&key(&kinds::CLUSTER, name));
        serde_json::from_value((*found.expect("there")).clone()).expect("a KvCluster")
    }

    fn status(&self, name: &str) -> KvClusterStatus {
        self.cluster(name).status.unwrap_or_default()
    }

    /// Events about this very `KvCluster`.
    fn events(&self, cluster: &KvCluster) -> Vec<Arc<Value>> {
        let events = self.server.store().list(&kinds::EVENT, Some(NAMESPACE));
        let events = events.into_iter().map(|(_, event)| event);
        let is_of_it = |event: &Arc<Value>| {
            event["regarding"]["uid"].as_str() == cluster.metadata.uid.as_deref()
        };
        events.filter(is_of_it).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_made_again_has_a_status_of_its_own() {
    let bare = Bare::begin();
    let spec = json!({"nodes": 3});
    bare.apply("rides", &spec);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(bare.status("rides").nodes.len(), 3);
    for _ in 0..3 {
        bare.delete("rides");
        bare.apply("rides", &spec);
        sleep(Duration::from_secs(20)).await;
        let status = bare.status("rides");
        let degraded = find(&status.conditions, ConditionType::Degraded).expect("told anew");
        assert_eq!(degraded.reason, Reason::OrphanedVolumes.to_string());
        assert_eq!(status.observed_generation, Some(1));
        let events = bare.events(&bare.cluster("rides"));
        for reason in ["ZonesNotSet", "OrphanedVolumes"] {
            let is_told = events.iter().any(|event| event["reason"] == reason);
            assert!(is_told, "{reason}: {events:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_spec_leaves_open_is_warned_of_once_and_with_what_to_do() {
    const OPEN: (&str, &str) = (
        "AuthenticationDisabled",
        "remove spec.auth to generate access keys",
    );
    const ONE_ZONE: (&str, &str) = ("ZonesNotSet", "list the zones of your Kubernetes nodes");
    let mut bare = Bare::begin();
    let (open, zones) = (json!({"mode": "None"}), json!(["a", "b", "c"]));
    let cases = [
        (
            "neither",
            json!({"nodes": 3, "auth": open}),
            vec![OPEN, ONE_ZONE],
        ),
        (
            "zones",
            json!({"nodes": 3, "auth": open, "zones": zones}),
            vec![OPEN],
        ),
        ("keys", json!({"nodes": 3}), vec![ONE_ZONE]),
        ("both", json!({"nodes": 3, "zones": zones}), vec![]),
        ("one-node", json!({"nodes": 1}), vec![]),
    ];
    for (name, spec, _) in &cases {
        bare.apply(name, spec);
    }
    sleep(Duration::from_secs(60)).await;
    bare.restart();
    sleep(Duration::from_secs(60)).await;
    for (name, _, expected) in &cases {
        let mut warnings = bare.events(&bare.cluster(name));
        warnings.retain(|event| event["action"] == "Validate");
        warnings.sort_by_key(|event| event["reason"].to_string());
        assert_eq!(warnings.len(), expected.len(), "{name}: {warnings:?}");
        for (event, (reason, advice)) in warnings.iter().zip(expected) {
            let note = event["note"].as_str().expect("words");
            assert!(
                event["reason"] == *reason && note.contains(advice),
                "{event}"
            );
            assert!(
                event["type"] == "Warning" && event["series"].is_null(),
                "{event}"
            );
        }
    }
}

/// Returns the resource version of every object that the operator manages.
fn managed_objects(server: &Server) -> BTreeMap<String, Value> {
    let managed = [
        &kinds::SET,
        &kinds::SERVICE,
        &kinds::SECRET,
        &kinds::CLAIM,
        &kinds::BUDGET,
    ];
    let store = server.store();
    let objects = managed.map(|kind| store.list(kind, Some(NAMESPACE)));
    let version = |(key, object): (Key, Arc<Value>)| {
        let name = format!("{}/{}", key.kind.plural, key.name);
        (name, object["metadata"]["resourceVersion"].clone())
    };
    objects.into_iter().flatten().map(version).collect()
}

#[tokio::test(start_paused = true)]
async fn an_invalid_spec_causes_no_write_but_the_status() {
    // Everything here except `replicationFactor` is valid, and would change some object.
    let mut spec = json!({
        "nodes": 3,
        "replicationFactor": 5,
        "service": {"type": "NodePort"},
        "storage": {"size": "20Gi", "policy": "Delete"},
    });
    let mut bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(60)).await;
    let before = managed_objects(&bare.server);
    assert!(before.contains_key("services/rides"), "{before:?}");

    bare.counted.take_written();
    for name in ["rides", "new"] {
        bare.apply(name, &spec);
    }
    sleep(Duration::from_secs(120)).await;
    bare.restart();
    sleep(Duration::from_secs(120)).await;
    // Events are derived from the status.
    let expected = ["events", "kvclusters/status"].map(String::from);
    assert_eq!(bare.counted.take_written(), expected.into());
    assert_eq!(managed_objects(&bare.server), before);
    for (name, generation) in [("rides", 2), ("new", 1)] {
        let status = bare.status(name);
        let progressing = find(&status.conditions, ConditionType::Progressing).expect("set");
        assert_eq!(progressing.reason, Reason::InvalidSpec.to_string());
        assert_eq!(status.observed_generation, Some(generation));
    }

    spec["replicationFactor"] = json!(3);
    bare.apply("rides", &spec);
    sleep(Duration::from_secs(20)).await;
    let written = bare.counted.take_written();
    for kind in ["services", "persistentvolumeclaims"] {
        assert!(written.contains(kind), "{kind} in {written:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn adopts_retained_volumes_without_reporting_them_as_orphaned() {
    let bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(20)).await;
    let cluster_id = bare.status("rides").cluster_id.expect("an identity");
    bare.delete("rides");
    bare.apply(
        "rides",
        &json!({"nodes": 3, "storage": {"adopt": cluster_id}}),
    );
    sleep(Duration::from_secs(20)).await;

    let cluster = bare.cluster("rides");
    assert_eq!(bare.status("rides").cluster_id, Some(cluster_id));
    let identity = key(&kinds::SECRET, "rides-identity");
    let identity = bare.server.store().get(&identity).expect("retained");
    let owner = &identity["metadata"]["annotations"]["ringkv.dev/cluster-uid"];
    assert_eq!(owner.as_str(), cluster.metadata.uid.as_deref());
    let events = bare.events(&cluster);
    let is_orphaned = |event: &Arc<Value>| event["reason"] == "OrphanedVolumes";
    assert!(!events.iter().any(is_orphaned), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_can_not_be_read_keeps_no_other_waiting() {
    let mut bare = Bare::begin();
    // As an older operator finds it that has come back.
    bare.apply("odd", &json!({"nodes": 3, "unheardOf": true}));
    for name in ["one", "other"] {
        bare.apply(name, &json!({"nodes": 3}));
        sleep(Duration::from_secs(20)).await;
        assert_eq!(bare.status(name).nodes.len(), 3, "{name}");
        bare.restart();
    }
    bare.apply("odd", &json!({"nodes": 3}));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(bare.status("odd").nodes.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_is_told_and_keeps_as_little_as_can_be_from_being_done() {
    let bare = Bare::begin();
    let person = Writer {
        manager: "kubectl".to_owned(),
        subresource: String::new(),
    };
    let service = key(&kinds::SERVICE, "rides");
    let theirs = json!({"metadata": {"name": "rides"}, "spec": {"ports": [{"port": 80}]}});
    let made = (bare.server).change(|store| store.apply(&service, theirs, &person, false));
    made.expect("applied");
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(20)).await;
    let degraded = |name: &str| {
        let status = bare.status(name);
        let found = find(&status.conditions, ConditionType::Degraded).expect("told");
        (found.reason.clone(), found.message.clone())
    };
    let (reason, message) = degraded("rides");
    assert_eq!(reason, Reason::StepFailed.to_string());
    assert!(
        message.contains("Service rides is there and is not of this cluster"),
        "{message}"
    );
    assert_eq!(
        bare.status("rides").nodes.len(),
        3,
        "they are made all the same"
    );
    // Where nothing can be done that is told too, once.
    bare.apply("trips", &json!({"nodes": 3}));
    sleep(Duration::from_secs(60)).await;
    let identity = key(&kinds::SECRET, "trips-identity");
    let garbage = json!({"data": {"cluster.json": "Z2FyYmFnZQ=="}});
    let damaged = (bare.server).change(|store| store.merge(&identity, &garbage, &person));
    damaged.expect("changed");
    // Secrets are not watched, and a cluster where nobody runs sleeps for up to an hour.
    sleep(Duration::from_secs(3_600)).await;
    let (reason, message) = degraded("trips");
    assert_eq!(reason, Reason::StepFailed.to_string());
    assert!(
        message.starts_with("Secret trips-identity is damaged"),
        "{message}"
    );
    let version = bare.cluster("trips").metadata.resource_version;
    sleep(Duration::from_secs(600)).await;
    assert_eq!(bare.cluster("trips").metadata.resource_version, version);
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_is_asked_for_less_and_less() {
    let bare = Bare::with(|call| call.kind == &kinds::SERVICE && call.is_write());
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(600)).await;
    bare.counted.take();
    sleep(Duration::from_secs(3_600)).await;
    // Two Services, every half a minute.
    let asked = bare.counted.take()["apply"];
    assert!((1..=300).contains(&asked), "{asked} times");
}

#[tokio::test(start_paused = true)]
async fn a_bug_that_one_cluster_meets_keeps_no_other_waiting() {
    let bare = Bare::begin();
    HAS_BUG.set(true);
    bare.apply("odd", &json!({"nodes": 3}));
    sleep(Duration::from_secs(2)).await;
    assert!(!HAS_BUG.get(), "it was met");
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(bare.status("rides").nodes.len(), 3);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(bare.status("odd").nodes.len(), 3, "it is tried again");
}

static IS_FORBIDDEN: AtomicBool = AtomicBool::new(false);

#[tokio::test(start_paused = true)]
async fn a_watch_that_fails_holds_up_no_other() {
    let bare =
        Bare::with(|call| call.kind == &kinds::BUDGET && IS_FORBIDDEN.load(Ordering::Relaxed));
    sleep(Duration::from_secs(5)).await;
    IS_FORBIDDEN.store(true, Ordering::Relaxed);
    // By then the watch has ended, and been asked for anew for a while.
    sleep(Duration::from_secs(900)).await;
    for name in ["a", "b", "c", "d", "e"] {
        bare.apply(name, &json!({"nodes": 3}));
        sleep(Duration::from_secs(3)).await;
        let made = bare
            .server
            .store()
            .get(&key(&kinds::SET, &format!("{name}-1")));
        assert!(made.is_some(), "{name} waits");
    }
}

#[tokio::test(start_paused = true)]
async fn a_status_that_somebody_edits_is_put_right_once() {
    let bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(60)).await;
    let written = bare.status("rides");
    let person = Writer {
        manager: "kubectl".to_owned(),
        subresource: "status".to_owned(),
    };
    let upgrade = json!({"version": 9, "since": "2026-01-01T00:00:00Z"});
    let edit = json!({"status": {"nodesReady": "9/9", "upgrade": upgrade, "conditions": []}});
    let edited =
        (bare.server).change(|store| store.merge(&key(&kinds::CLUSTER, "rides"), &edit, &person));
    edited.expect("changed");
    bare.counted.take();
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(bare.status("rides"), written);
    // What somebody has added is not ours to apply away.
    let asked = bare.counted.take();
    assert_eq!(
        ["apply", "merge"].map(|verb| asked.get(verb)),
        [Some(&1); 2]
    );
}

#[tokio::test(start_paused = true)]
async fn a_tables_status_that_somebody_edits_is_put_right_too() {
    let bare = Bare::begin();
    let table = key(&kinds::TABLE, "bookings");
    let person = |subresource: &str| Writer {
        manager: "kubectl".to_owned(),
        subresource: subresource.to_owned(),
    };
    let keys = json!({"partition": {"name": "id", "type": "String"}});
    let object =
        json!({"metadata": {"name": "bookings"}, "spec": {"clusterName": "none", "keys": keys}});
    let made = (bare.server).change(|store| store.apply(&table, object, &person(""), false));
    made.expect("applied");
    sleep(Duration::from_secs(60)).await;
    let status = || bare.server.store().get(&table).expect("there")["status"].clone();
    let written = status();
    assert_eq!(written["conditions"][0]["reason"], "ClusterMissing");
    let edit = json!({"status": {"tableStatus": "ACTIVE", "conditions": []}});
    let edited = (bare.server).change(|store| store.merge(&table, &edit, &person("status")));
    edited.expect("changed");
    bare.counted.take();
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(status(), written);
    assert_eq!(bare.counted.take().get("apply"), Some(&1));
}

/// As after an upgrade of the operator alone.
#[tokio::test(start_paused = true)]
async fn a_status_is_written_though_the_definition_does_not_have_all_of_it() {
    let bare = Bare::begin();
    bare.server.store().undeclared = vec!["nodesReady"];
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(60)).await;
    let status = bare.status("rides");
    assert_eq!((status.nodes.len(), status.nodes_ready.as_str()), (3, ""));
    bare.counted.take();
    sleep(Duration::from_secs(3_600)).await;
    let asked = bare.counted.take();
    let written = ["apply", "merge"].map(|verb| asked.get(verb).copied().unwrap_or(0));
    assert!(
        written.iter().all(|&count| count <= 1),
        "what it lacks is no news: {written:?}"
    );
    // Once it has, that is written too.
    bare.server.store().undeclared.clear();
    bare.apply("rides", &json!({"nodes": 1}));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(bare.status("rides").nodes_ready, "0/1");
}

#[tokio::test(start_paused = true)]
async fn images_are_pulled_with_the_default_secrets_where_a_spec_names_none() {
    let bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 1}));
    let own = json!([{"name": "own"}]);
    bare.apply(
        "trips",
        &json!({"nodes": 1, "pod": {"imagePullSecrets": own}}),
    );
    sleep(Duration::from_secs(20)).await;
    for (name, expected) in [("rides-1", json!([{"name": "registry"}])), ("trips-1", own)] {
        let made = bare.server.store().get(&key(&kinds::SET, name));
        let pod = &made.expect("made")["spec"]["template"]["spec"];
        assert_eq!(pod["imagePullSecrets"], expected, "{name}");
    }
}

/// As another operator does that looks after the same cluster, and sees it otherwise.
#[tokio::test(start_paused = true)]
async fn who_writes_a_status_again_and_again_is_written_over_less_and_less() {
    let bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 3}));
    sleep(Duration::from_secs(60)).await;
    let other = Writer {
        manager: "another-operator".to_owned(),
        subresource: "status".to_owned(),
    };
    bare.counted.take();
    for second in 0..600 {
        let edit = json!({"status": {"nodesReady": format!("{second}/600")}});
        let edited = (bare.server)
            .change(|store| store.merge(&key(&kinds::CLUSTER, "rides"), &edit, &other));
        edited.expect("changed");
        sleep(Duration::from_secs(1)).await;
    }
    let written = bare.counted.take()["apply"];
    assert!((3..=8).contains(&written), "{written} times");
}

/// Where a quota is used up it pauses for up to 16 min by itself, whatever a person has corrected.
#[tokio::test(start_paused = true)]
async fn a_controller_that_makes_no_pod_is_asked_again_soon_and_then_less_and_less() {
    let bare = Bare::begin();
    bare.apply("rides", &json!({"nodes": 1}));
    sleep(Duration::from_secs(60)).await;
    let controller = Writer {
        manager: "kube-controller-manager".to_owned(),
        subresource: "status".to_owned(),
    };
    let set = key(&kinds::SET, "rides-1");
    let made = bare.server.store().get(&set).expect("made");
    let generation = &made["metadata"]["generation"];
    let seen = json!({"status": {"observedGeneration": generation, "replicas": 0}});
    let told = (bare.server).change(|store| store.merge(&set, &seen, &controller));
    told.expect("changed");
    bare.counted.take();
    for (seconds, expected) in [(130, 3..=4), (3_600, 10..=40)] {
        sleep(Duration::from_secs(seconds)).await;
        let asked = bare.counted.take().get("merge").copied().unwrap_or(0);
        assert!(expected.contains(&asked), "{asked} times in {seconds} s");
    }
}

/// What is asked for each hour, of a cluster whose nodes never start: all that is looked at again now and then. Two rounds: one takes some
/// 10 ms against a real server, and a thousand clusters may have 72 s an hour.
const READS_MAX: u64 = 25;

#[tokio::test(start_paused = true)]
async fn clusters_that_can_not_start_are_left_alone_until_something_changes() {
    const CLUSTERS: u64 = 20;
    let bare = Bare::begin();
    let names: Vec<String> = (0..CLUSTERS).map(|n| format!("rides-{n}-x")).collect();
    for name in &names {
        bare.apply(name, &json!({"nodes": 3}));
    }
    sleep(Duration::from_secs(60)).await;
    bare.counted.take();
    sleep(Duration::from_secs(3_600)).await;
    let mut asked = bare.counted.take();
    let reads = asked.remove("get").unwrap_or(0);
    assert!(reads <= CLUSTERS * READS_MAX, "{reads} reads");
    // Watches end now and then, and are resumed.
    asked.remove("watch");
    assert_eq!(asked, BTreeMap::new(), "writes");
    bare.apply(&names[0], &json!({"nodes": 5}));
    sleep(Duration::from_secs(5)).await;
    let status = bare.status(&names[0]);
    assert_eq!(
        (status.observed_generation, status.nodes.len()),
        (Some(2), 5)
    );
}

#[tokio::test(start_paused = true)]
async fn an_operator_is_ready_once_it_has_seen_what_there_is_or_stands_by() {
    let bare = Bare::with(|call| call.kind == &kinds::SET);
    sleep(Duration::from_secs(60)).await;
    assert!(!bare.readiness.is_set(), "it may not list StatefulSets");
    // What the alert RingkvOperatorRefused asks for.
    let refused =
        "ringkv_operator_api_calls_total{verb=\"list\",kind=\"StatefulSet\",outcome=\"refused\"}";
    let told = bare.metrics.text();
    assert!(told.contains(refused), "{told}");
    let bare = Bare::begin();
    assert!(!bare.readiness.is_set(), "nothing was heard yet");
    sleep(Duration::from_secs(1)).await;
    assert!(bare.readiness.is_set());
    // One gets the lease, the other stands by.
    for identity in ["one", "other"] {
        let readiness = Readiness::default();
        let (client, ready) = (bare.server.client(Arc::new(Open)), readiness.clone());
        tokio::spawn(async move {
            let (options, metrics) = (options(identity), Metrics::default());
            let _ = controller::lead(&options, &client, &metrics, &ready, &environment()).await;
        });
        sleep(Duration::from_secs(5)).await;
        assert!(readiness.is_set(), "{identity}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_looked_after_is_counted_over_all_namespaces() {
    clock::begin();
    let (server, metrics) = (Server::default(), Metrics::default());
    let (client, counted) = (server.client(Arc::new(Open)), metrics.clone());
    tokio::spawn(async move {
        let options = Options {
            namespaces: ["here", "there"].map(str::to_owned).to_vec(),
            ..options("operator-1")
        };
        let readiness = Readiness::default();
        controller::run_controllers(&options, &client, &counted, &readiness, &environment()).await;
    });
    let person = Writer {
        manager: "kubectl".to_owned(),
        subresource: String::new(),
    };
    let in_namespace = |kind, namespace: &str| Key {
        kind,
        namespace: namespace.to_owned(),
        name: "rides".to_owned(),
    };
    let keys = json!({"partition": {"name": "id", "type": "String"}});
    let table = json!({"clusterName": "rides", "keys": keys});
    for namespace in ["here", "there"] {
        for (kind, spec) in [
            (&kinds::CLUSTER, json!({"nodes": 1})),
            (&kinds::TABLE, table.clone()),
        ] {
            let object = json!({"metadata": {"name": "rides"}, "spec": spec});
            let key = in_namespace(kind, namespace);
            let made = server.change(|store| store.apply(&key, object, &person, false));
            made.expect("applied");
        }
    }
    sleep(Duration::from_secs(20)).await;
    let counts = |clusters: u64| {
        let told = metrics.text();
        for (what, count) in [("clusters", clusters), ("tables", 2)] {
            let line = format!("ringkv_operator_{what} {count}\n");
            assert!(told.contains(&line), "{line} in {told}");
        }
    };
    counts(2);
    let gone = in_namespace(&kinds::CLUSTER, "here");
    let gone = server.change(|store| store.delete(&gone, &Value::Null, None));
    gone.expect("deleted");
    sleep(Duration::from_secs(20)).await;
    counts(1);
}
