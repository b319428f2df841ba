//! One cluster under the operator's care: a round, and what is written of it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Client, Resource, ResourceExt};
use kv_proto::client::ClientTls;
use kv_ring::NodeId;
use tokio::time::Instant;

use super::budget::Budget;
use super::status::Written;
use crate::crd::condition::{self, ConditionType, Reason, Verdict};
use crate::crd::{AuthMode, Endpoint, KvCluster, KvClusterStatus, PullSecret};
use crate::dataplane::DataPlane;
use crate::metrics::Metrics;
use crate::plan::orders::Orders;
use crate::platform::Presence;
use crate::platform::kubernetes::api::{SENT_KEPT, TIMEOUT, Writer};
use crate::platform::kubernetes::wanted::Wanted;
use crate::platform::kubernetes::{self, Caches, KubernetesPlatform, names};
use crate::reconcile::observe::Observed;
use crate::reconcile::{self, Outcome};

/// How soon a cluster is looked at again that is on its way.
const BUSY: Duration = Duration::from_millis(250);
/// The same once that has taken longer than [`EAGER_FOR`].
const PATIENT: Duration = Duration::from_secs(1);
const EAGER_FOR: Duration = Duration::from_secs(120);
/// Where no node answers, the next look comes after this part of the time for which nothing has changed.
const PART: u32 = 8;
/// How soon a cluster is looked at again where all that can be made is made and nobody runs: what leads on from there is heard at once. Each sleeps
/// for up to twice that, by its name: those that were made together, or met by an operator that starts, would else wake together.
const ASLEEP: Duration = Duration::from_mins(30);
/// How soon one is looked at again that is as it should be. What happens to its pods is heard at once.
const CALM: Duration = Duration::from_secs(10);
/// Numbers that only tell how far something got are written no more often.
const NUMBERS_EVERY: Duration = Duration::from_secs(1);
/// Where a person must do something first, or the API server is in trouble.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Why a round failed as a whole.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// On the platform's side.
    #[error(transparent)]
    Platform(#[from] kubernetes::Error),
    /// The status can't be written.
    #[error(transparent)]
    Status(kubernetes::Error),
}

impl Error {
    fn class(&self) -> kubernetes::error::Class {
        match self {
            Self::Platform(error) | Self::Status(error) => error.class(),
        }
    }
}

/// What all clusters share.
#[derive(Clone)]
pub struct Means {
    /// The API server.
    pub client: Client,
    /// What watches have shown.
    pub caches: Caches,
    /// Counters.
    pub metrics: Metrics,
    /// For events.
    pub recorder: Recorder,
    /// The image of nodes where the spec names none.
    pub node_image: String,
    /// The Secrets that it is pulled with where the spec names none.
    pub node_pull_secrets: Vec<String>,
    /// The time of day.
    pub now: fn() -> Timestamp,
}

impl Means {
    /// What is wanted of a cluster, with what the operator came with where the spec says nothing.
    fn wanted(&self, object: &KvCluster) -> Wanted {
        let mut wanted = Wanted::of(object, &self.node_image);
        if wanted.pod.image_pull_secrets.is_none() && !self.node_pull_secrets.is_empty() {
            let secrets = self.node_pull_secrets.iter().cloned();
            let secrets = secrets.map(|name| PullSecret { name });
            wanted.pod.image_pull_secrets = Some(secrets.collect());
        }
        wanted
    }
}

/// What a cluster goes on with after a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// Nothing: it is as it should be.
    Nothing,
    /// The next step, or what nodes that answer say next.
    Work,
    /// The first answer of nodes that run, or something that a person does, which no watch need show.
    Answer,
    /// What the watches show.
    News,
}

impl Next {
    fn of(is_calm: bool, is_stuck: bool, observed: &Observed) -> Self {
        let mut nodes = observed.inventory().nodes.values();
        if is_calm {
            Self::Nothing
        } else if !observed.view().nodes.is_empty() {
            Self::Work
        } else if is_stuck || nodes.any(|node| has_pod(node.presence)) {
            Self::Answer
        } else {
            Self::News
        }
    }
}

/// Whether a container runs, or is about to.
const fn has_pod(presence: Presence) -> bool {
    matches!(presence, Presence::Running | Presence::Starting)
}

/// Since when nothing has changed, as far as that shows without the nodes' answers.
#[derive(Debug)]
struct Still {
    since: Instant,
    /// How often the operator had tried to change something.
    writes: u64,
    presences: Vec<(NodeId, Presence)>,
}

/// One cluster, with what is remembered between rounds.
pub struct Tended<D> {
    /// Of which `KvCluster`: one that is made again under the name is another.
    uid: Option<String>,
    platform: KubernetesPlatform,
    dataplane: D,
    written: Written<KvClusterStatus>,
    busy_since: Option<Instant>,
    still: Option<Still>,
    failures: u32,
}

impl<D: DataPlane> Tended<D> {
    /// A cluster that was not looked at yet.
    #[must_use]
    pub fn new(means: &Means, object: &KvCluster, dataplane: D) -> Self {
        let wanted = means.wanted(object);
        let writer = Writer::new(
            means.client.clone(),
            &wanted.namespace,
            means.metrics.clone(),
        );
        Self {
            uid: object.uid(),
            platform: KubernetesPlatform::new(means.caches.clone(), writer, wanted),
            dataplane,
            written: Written::default(),
            busy_since: None,
            still: None,
            failures: 0,
        }
    }

    /// Whether it is this very `KvCluster`, not one that had its name before.
    #[must_use]
    pub fn is_of(&self, object: &KvCluster) -> bool {
        self.uid == object.uid()
    }

    /// The operator's certificates, once there are any.
    #[must_use]
    pub fn certificates(&self) -> Option<ClientTls> {
        self.platform.operator()
    }

    /// The conditions as they were written last.
    #[must_use]
    pub fn conditions(&self) -> &[Condition] {
        let written = self.written.get();
        written.map_or(&[], |status| &status.conditions)
    }

    /// Whether all volumes grow by themselves when disks fill.
    #[must_use]
    pub fn volumes_grow(&self) -> bool {
        self.platform.volumes_grow()
    }

    /// How soon it is to be looked at again after a failure.
    pub fn failed(&mut self, error: &Error) -> Duration {
        use kubernetes::error::Class;
        self.failures = self.failures.saturating_add(1);
        match error.class() {
            Class::Refused => BACKOFF_MAX,
            Class::Conflict | Class::NotFound | Class::Disruption | Class::Passing => (BUSY
                * 2_u32.saturating_pow(self.failures.saturating_sub(1).min(10)))
            .min(BACKOFF_MAX),
        }
    }

    /// One round; answers how soon the next one is due.
    ///
    /// # Errors
    /// The API server does not answer, or something is so wrong that nothing can be said of the cluster.
    pub async fn round(&mut self, means: &Means, object: &KvCluster) -> Result<Duration, Error> {
        let now = seconds((means.now)());
        let wanted = means.wanted(object);
        self.platform.refresh(wanted, now).await?;
        if let Some(certificates) = self.platform.operator() {
            self.dataplane.set_certificates(certificates);
        }
        let written = self.written.get().cloned();
        let before = written.or_else(|| object.status.clone());
        let mut seen = object.clone();
        seen.status.clone_from(&before);
        let orders = orders(object);
        let request = reconcile::Request {
            object: &seen,
            orders: &orders,
            refused: None,
            now,
        };
        let before = before.unwrap_or_default();
        let Outcome {
            mut status,
            is_busy,
            is_stuck,
            observed,
            cluster,
            moves: _,
        } = match reconcile::round(&mut self.platform, &mut self.dataplane, &request).await {
            Ok(outcome) => outcome,
            Err(reconcile::Error::Observe(error)) => return Err(error.into()),
            // Admission let something through that it should not have: the cluster stays as it is.
            Err(reconcile::Error::Validate(error)) => {
                let status = refused(object, before.clone(), &error.to_string(), now);
                self.write(means, object, &before, status).await?;
                return Ok(BACKOFF_MAX);
            }
        };
        self.platform.note_fills(observed.view());
        let budget = Budget::of(&observed, object, now);
        self.platform.set_budget(budget.min_available).await?;
        // Who waited for Ready uses the Service next, which goes by probes of its own. Later on those make nothing unready.
        let was_ready = condition::holds(&before.conditions, ConditionType::Ready);
        let (ready_pods, pods) = self.platform.ready_pods(up(&observed));
        if !was_ready
            && ready_pods < pods
            && condition::holds(&status.conditions, ConditionType::Ready)
        {
            let why = format!("{ready_pods} of {pods} pods are ready");
            let verdict = Verdict::no(ConditionType::Ready, Reason::NodesNotUp, why);
            replace(&mut status, verdict, &before, object, now);
        }
        status.endpoints = endpoints(object);
        let trouble = self.platform.trouble();
        // What a person removes or allows, no watch need show; nor does time that passes.
        let is_stuck = is_stuck || trouble.is_some() || self.platform.waits_for_pods();
        if let Some(verdict) = trouble.and_then(|trouble| with_trouble(&status.conditions, trouble))
        {
            replace(&mut status, verdict, &before, object, now);
        }
        let pending = self
            .platform
            .restart_pending(&cluster, observed.inventory());
        replace(&mut status, pending, &before, object, now);
        status.selector = Some(names::pod_selector_text(&object.name_any()));
        let is_ready = condition::holds(&status.conditions, ConditionType::Ready);
        let is_told = self.write(means, object, &before, status).await?;
        self.failures = 0;
        let is_calm = is_ready && !is_busy && !budget.is_tight;
        let still = self.still(&observed);
        let pause = self.pace(Next::of(is_calm, is_stuck, &observed), still, object);
        let asks_again_in = self.platform.asks_again_in().unwrap_or(pause);
        let pause = pause.min(asks_again_in.max(BUSY));
        Ok(if is_told {
            pause
        } else {
            pause.min(NUMBERS_EVERY)
        })
    }

    /// Says in the status what keeps a whole round from being done, if that lasts until somebody changes something: nobody would look for it in
    /// the operator's log.
    pub async fn tell_failure(&mut self, means: &Means, object: &KvCluster, error: &Error) {
        use kubernetes::error::Class;
        let Error::Platform(refusal) = error else {
            return;
        };
        if refusal.class() != Class::Refused {
            return;
        }
        let written = self.written.get().cloned();
        let before = written
            .or_else(|| object.status.clone())
            .unwrap_or_default();
        let mut status = before.clone();
        let why = format!("{}; tried again", reconcile::apply::chain(refusal));
        let verdict = Verdict::yes(ConditionType::Degraded, Reason::StepFailed, why);
        replace(
            &mut status,
            verdict,
            &before,
            object,
            seconds((means.now)()),
        );
        if let Err(error) = self.write(means, object, &before, status).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "that is not told");
        }
    }

    /// For how long nothing has changed.
    fn still(&mut self, observed: &Observed) -> Duration {
        let writes = self.platform.writes();
        let nodes = observed.inventory().nodes.values();
        let presences: Vec<_> = nodes.map(|node| (node.id, node.presence)).collect();
        match &self.still {
            Some(still) if still.writes == writes && still.presences == presences => {
                still.since.elapsed()
            }
            _ => {
                self.still = Some(Still {
                    since: Instant::now(),
                    writes,
                    presences,
                });
                Duration::ZERO
            }
        }
    }

    fn pace(&mut self, next: Next, still: Duration, object: &KvCluster) -> Duration {
        match next {
            Next::Nothing => {
                self.busy_since = None;
                CALM
            }
            Next::Work => {
                let since = *self.busy_since.get_or_insert_with(Instant::now);
                if since.elapsed() < EAGER_FOR {
                    BUSY
                } else {
                    PATIENT
                }
            }
            Next::Answer => (still / PART).clamp(BUSY, BACKOFF_MAX),
            // What was sent counts as there for so long: after that a look tells whether it is.
            Next::News if still < SENT_KEPT => still.max(BUSY),
            Next::News => asleep(object),
        }
    }

    /// Writes the status if it has changed; `false` if it is too soon for that.
    async fn write(
        &mut self,
        means: &Means,
        object: &KvCluster,
        before: &KvClusterStatus,
        status: KvClusterStatus,
    ) -> Result<bool, Error> {
        let are_only_numbers = status != *before
            && status.conditions == before.conditions
            && status.observed_generation == before.observed_generation;
        if are_only_numbers && self.written.is_younger_than(NUMBERS_EVERY) {
            return Ok(false);
        }
        self.written
            .write(&means.client, &means.metrics, object, &status)
            .await
            .map_err(Error::Status)?;
        tell(means, object, before, &status).await;
        Ok(true)
    }
}

/// From [`ASLEEP`] to twice that.
fn asleep(object: &KvCluster) -> Duration {
    let mut hasher = DefaultHasher::new();
    (object.namespace(), object.name_any()).hash(&mut hasher);
    ASLEEP + Duration::from_secs(hasher.finish() % ASLEEP.as_secs())
}

/// Events for what has changed. One that can't be written is no reason to stop.
async fn tell(
    means: &Means,
    object: &KvCluster,
    before: &KvClusterStatus,
    status: &KvClusterStatus,
) {
    let mut events: Vec<Event> = status
        .conditions
        .iter()
        .filter_map(|condition| event(&before.conditions, condition))
        .collect();
    if before.observed_generation != status.observed_generation {
        events.extend(warnings(object));
    }
    let reference = object.object_ref(&());
    for event in events {
        let published = means.recorder.publish(&event, &reference);
        match tokio::time::timeout(TIMEOUT, published).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "an event can't be written"
            ),
            Err(_) => tracing::warn!("an event took more than 10 s to write"),
        }
    }
}

/// What a person ordered. What can't be read is told and left out.
fn orders(object: &KvCluster) -> Orders {
    let Some(text) = names::annotation(&object.metadata, names::ORDERS) else {
        return Orders::default();
    };
    serde_json::from_str(text).unwrap_or_else(|error| {
        tracing::warn!(
            cluster = object.name_any(),
            %error,
            "the annotation {} can't be read",
            names::ORDERS
        );
        Orders::default()
    })
}

/// Conditions are of whole seconds.
fn seconds(now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

fn refused(
    object: &KvCluster,
    before: KvClusterStatus,
    message: &str,
    now: Timestamp,
) -> KvClusterStatus {
    let mut status = before.clone();
    let verdict = Verdict::no(ConditionType::Progressing, Reason::InvalidSpec, message);
    replace(&mut status, verdict, &before, object, now);
    status.observed_generation = object.metadata.generation;
    status
}

/// What is wrong with the platform's objects, where nothing worse is: why a full disk does not become larger belongs to what is said of it.
fn with_trouble(conditions: &[Condition], trouble: Verdict) -> Option<Verdict> {
    let there =
        condition::find(conditions, ConditionType::Degraded).filter(|there| there.status == "True");
    match there {
        None => Some(trouble),
        Some(there) if there.reason == Reason::WritesRefused.to_string() => {
            let message = format!("{}; {}", there.message, trouble.message);
            Some(Verdict::yes(
                ConditionType::Degraded,
                Reason::WritesRefused,
                message,
            ))
        }
        Some(_) => None,
    }
}

/// Puts a verdict in the place of the one of its type.
fn replace(
    status: &mut KvClusterStatus,
    verdict: Verdict,
    before: &KvClusterStatus,
    object: &KvCluster,
    now: Timestamp,
) {
    let generation = object.metadata.generation.unwrap_or(1);
    let condition = verdict.into_condition(&before.conditions, generation, now);
    match status
        .conditions
        .iter_mut()
        .find(|other| other.type_ == condition.type_)
    {
        Some(there) => *there = condition,
        None => status.conditions.push(condition),
    }
}

/// Names of the nodes that are up, as the metadata leader has it. The pod of another may stand for a worker that is no more.
fn up(observed: &Observed) -> impl Iterator<Item = &str> {
    let known = observed.view().cluster.iter();
    let nodes = known.flat_map(|known| &known.nodes);
    nodes
        .filter(|node| node.state == "Up")
        .map(|node| node.name.as_str())
}

fn endpoints(object: &KvCluster) -> Vec<Endpoint> {
    let (name, namespace) = (object.name_any(), object.namespace().unwrap_or_default());
    let endpoint = |protocol: &str, port: i32| Endpoint {
        name: protocol.to_owned(),
        node: String::new(),
        url: format!("http://{name}.{namespace}.svc:{port}"),
    };
    vec![
        endpoint("dynamodb", names::port::DYNAMO),
        endpoint("grpc", names::port::KV),
    ]
}

/// An event for a condition that has turned, or has another reason.
fn event(before: &[Condition], condition: &Condition) -> Option<Event> {
    let was = before.iter().find(|was| was.type_ == condition.type_);
    let is_new =
        was.is_none_or(|was| (&was.status, &was.reason) != (&condition.status, &condition.reason));
    let is_bad =
        ["Degraded", "DataLost", "HotKey", "SplitsBlocked"].contains(&condition.type_.as_str());
    // That nothing is wrong, or due, is news only after something was.
    let is_quiet = is_bad || condition.type_ == "RestartPending";
    if !is_new || (was.is_none() && is_quiet && condition.status == "False") {
        return None;
    }
    let is_warning = (is_bad && condition.status == "True")
        || (condition.type_ == "Ready"
            && condition.status == "False"
            && was.is_some_and(|was| was.status == "True"));
    let note = if condition.message.is_empty() {
        format!("{} is {}", condition.type_, condition.status)
    } else {
        condition.message.clone()
    };
    Some(Event {
        type_: if is_warning {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: condition.reason.clone(),
        note: Some(note),
        action: condition.type_.clone(),
        secondary: None,
    })
}

/// What a spec leaves out or open that a person should know of.
fn warnings(object: &KvCluster) -> Vec<Event> {
    let warning = |reason: &str, note: &str| Event {
        type_: EventType::Warning,
        reason: reason.to_owned(),
        note: Some(note.to_owned()),
        action: "Validate".to_owned(),
        secondary: None,
    };
    let spec = &object.spec;
    let mut warnings = Vec::new();
    if spec
        .auth
        .as_ref()
        .is_some_and(|auth| auth.mode == AuthMode::None)
    {
        warnings.push(warning(
            "OpenToAll",
            "spec.auth.mode is None: whoever reaches the Service may read and write everything; leave spec.auth out to have access keys made",
        ));
    }
    if spec.zones.is_none() && spec.nodes > 1 {
        warnings.push(warning(
            "OneZone",
            "spec.zones names no zones: copies may all lie in one; name the zones of the workers (topology.kubernetes.io/zone)",
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(type_: ConditionType, holds: bool, reason: Reason) -> Condition {
        let verdict = if holds {
            Verdict::yes(type_, reason, "why")
        } else {
            Verdict::no(type_, reason, "why")
        };
        verdict.into_condition(&[], 1, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn volumes_that_can_not_grow_are_told_beside_full_disks_and_after_all_else() {
        let trouble = || Verdict::yes(ConditionType::Degraded, Reason::VolumesAtLimit, "limit");
        let told = |holds, reason| {
            let conditions = [condition(ConditionType::Degraded, holds, reason)];
            with_trouble(&conditions, trouble()).map(|verdict| (verdict.reason, verdict.message))
        };
        assert_eq!(
            told(false, Reason::AsExpected),
            Some((Reason::VolumesAtLimit, "limit".into()))
        );
        assert_eq!(
            told(true, Reason::WritesRefused),
            Some((Reason::WritesRefused, "why; limit".into()))
        );
        assert_eq!(told(true, Reason::NodesDown), None);
    }

    #[test]
    fn only_what_turned_is_an_event() {
        let good = condition(ConditionType::Degraded, false, Reason::AsExpected);
        let bad = condition(ConditionType::Degraded, true, Reason::NodesDown);
        assert!(event(&[], &good).is_none(), "nothing was wrong before");
        assert!(
            event(std::slice::from_ref(&bad), &bad).is_none(),
            "nothing has turned"
        );
        let warning = event(std::slice::from_ref(&good), &bad).expect("news");
        assert_eq!(
            (warning.type_, warning.reason.as_str()),
            (EventType::Warning, "NodesDown")
        );
        assert_eq!(event(&[bad], &good).expect("news").type_, EventType::Normal);
    }
}
