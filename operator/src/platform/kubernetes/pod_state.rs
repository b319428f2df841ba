//! What a pod's status says of a node's process. Pure.
//!
//! A container that isn't running counts as Absent, though a pod stands for it: then what is wanted now takes hold at once. One on a
//! worker that is out of reach is told from one that runs by the node's own silence alone. One that was told to end and should be gone by
//! now can't be told from either: nobody hears of it until its worker is back, or is taken out of the cluster. One whose container is not made within
//! minutes counts as Absent as well: it is set up anew, and nobody else waits for it.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod};

use super::names;
use crate::crd::condition::Reason;
use crate::model::{Phase, RETIRED_STATUS, Trouble};
use crate::mutants::{Mutant, active};

/// For so long a pod may be there after its time, for a kubelet that is busy and clocks that differ.
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// A `StatefulSet` that has no pod for so long does not get one.
pub const FAILED_CREATE_AFTER: SignedDuration = SignedDuration::from_secs(15);
/// For so long a container may be on its way: a large image comes over a slow line.
const MAKING_FOR: SignedDuration = SignedDuration::from_mins(3);
/// A process that ended sooner after its start may not run at all as it was made.
const RUNS_FOR: SignedDuration = SignedDuration::from_mins(1);
/// What a container waits for whose process has ended again and again.
const BACK_OFF: &str = "CrashLoopBackOff";

/// Whether the process is there, and what keeps it from being.
#[must_use]
pub fn phase(pod: Option<&Pod>, now: Timestamp) -> (Phase, Option<Trouble>) {
    let Some(pod) = pod else {
        return (Phase::Absent, None);
    };
    // By then its processes have ended, by force if need be.
    if let Some(ends) = &pod.metadata.deletion_timestamp {
        let is_overdue = now.duration_since(ends.0) > OVERDUE_AFTER;
        let phase = if is_overdue {
            Phase::Unknown
        } else {
            Phase::Terminating
        };
        return (phase, None);
    }
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let status = pod.status.as_ref();
    match status.and_then(|status| status.phase.as_deref()) {
        Some("Unknown") if active(Mutant::TakesUnknownForDead) => return (Phase::Absent, None),
        Some("Unknown") => return (Phase::Unknown, None),
        Some("Failed" | "Succeeded") => {
            let why = status
                .and_then(|status| status.message.clone().or(status.reason.clone()))
                .unwrap_or_default();
            return absent(Reason::NodesDown, format!("{name} ended: {why}"));
        }
        _ => {}
    }
    let found = match container(pod) {
        Some(container) => of_container(name, container),
        None => match unschedulable(pod) {
            Some(why) => absent(
                Reason::CannotStart,
                format!("{name} has no worker to run on: {why}"),
            ),
            None => (Phase::Starting, None),
        },
    };
    let is_late = last_news(pod).is_some_and(|at| now.duration_since(at) > MAKING_FOR);
    if found.0 == Phase::Starting && is_late {
        let minutes = MAKING_FOR.as_mins();
        let why = format!(
            "{name} has no container after {minutes} min: `kubectl describe pod {name}` tells what it waits for"
        );
        return absent(Reason::CannotStart, why);
    }
    found
}

/// When a pod was made, or changed last as its conditions tell: a worker that starts again makes old pods anew.
fn last_news(pod: &Pod) -> Option<Timestamp> {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    let turned = conditions
        .flatten()
        .filter_map(|condition| condition.last_transition_time.as_ref());
    let made = pod.metadata.creation_timestamp.as_ref();
    turned.chain(made).map(|time| time.0).max()
}

/// Whether a `StatefulSet` should have a pod, and its controller has seen that and made none.
#[must_use]
pub fn lacks_pod(set: &StatefulSet) -> bool {
    let is_seen = |status: &StatefulSetStatus| {
        status.observed_generation == set.metadata.generation && status.replicas == 0
    };
    set.spec.replicas.unwrap_or(1) > 0 && set.status.as_ref().is_some_and(is_seen)
}

/// How a node is whose `StatefulSet` makes no pod.
#[must_use]
pub fn failed_create(name: &str, since: Timestamp, now: Timestamp) -> (Phase, Option<Trouble>) {
    if now.duration_since(since) <= FAILED_CREATE_AFTER {
        return (Phase::Absent, None);
    }
    let why = format!(
        "no pod is made for {name}: `kubectl describe statefulset {name}` tells why, for one a quota, or a service account that is not there"
    );
    absent(Reason::CannotStart, why)
}

/// How the node's own container is.
fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let all = pod.status.as_ref()?.container_statuses.as_ref()?;
    all.iter()
        .find(|container| container.name == names::CONTAINER)
}

fn absent(reason: Reason, message: String) -> (Phase, Option<Trouble>) {
    (Phase::Absent, Some(Trouble { reason, message }))
}

fn of_container(name: &str, container: &ContainerStatus) -> (Phase, Option<Trouble>) {
    let state = container.state.clone().unwrap_or_default();
    if state.running.is_some() {
        return (Phase::Running, None);
    }
    if state.terminated.is_some() {
        return absent(
            Reason::NodesDown,
            format!("{name} ended{}", last_words(&state)),
        );
    }
    let waiting = state.waiting.unwrap_or_default();
    match waiting.reason.as_deref() {
        None | Some("ContainerCreating" | "PodInitializing") => (Phase::Starting, None),
        Some(BACK_OFF) => {
            let last = container.last_state.clone().unwrap_or_default();
            absent(
                Reason::NodesDown,
                format!("{name} ends by itself{}", last_words(&last)),
            )
        }
        Some(reason) => {
            let why = waiting.message.unwrap_or_default();
            absent(
                Reason::CannotStart,
                format!("{name} can't be started: {reason}: {why}"),
            )
        }
    }
}

/// How a container ended, as it said itself.
fn last_words(state: &ContainerState) -> String {
    let Some(ended) = &state.terminated else {
        return String::new();
    };
    let reason = ended.reason.as_deref().unwrap_or("Error");
    let words = ended.message.as_deref().unwrap_or_default();
    let last = words.lines().rev().find(|line| !line.trim().is_empty());
    let last = last.map(|line| format!(": {line}")).unwrap_or_default();
    format!(" with status {} ({reason}){last}", ended.exit_code)
}

fn unschedulable(pod: &Pod) -> Option<String> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let scheduled = conditions
        .iter()
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
    (scheduled.reason.as_deref() == Some("Unschedulable"))
        .then(|| scheduled.message.clone().unwrap_or_default())
}

/// How the node's process ended last, if it has.
fn last_end(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let node = container(pod)?;
    let mut states = [&node.state, &node.last_state].into_iter().flatten();
    states.find_map(|state| state.terminated.as_ref())
}

/// Whether the node's process ended last with the word that its disk is good for nothing any more. Started again it says so again.
#[must_use]
pub fn is_retired(pod: &Pod) -> bool {
    last_end(pod).is_some_and(|end| end.exit_code == RETIRED_STATUS)
}

/// Whether the node's process, if it has ended, had run for a while before and is started again at once. Where it has ended again and again its
/// worker waits longer each time.
#[must_use]
pub fn comes_back(pod: &Pod) -> bool {
    let waits_for = |node: &ContainerStatus| node.state.as_ref()?.waiting.as_ref()?.reason.clone();
    let ran = |end: &ContainerStateTerminated| {
        let (from, to) = (end.started_at.as_ref()?, end.finished_at.as_ref()?);
        Some(to.0.duration_since(from.0))
    };
    container(pod).and_then(waits_for).as_deref() != Some(BACK_OFF)
        && last_end(pod)
            .and_then(ran)
            .is_none_or(|ran| ran >= RUNS_FOR)
}

/// For how long the node's process has run, if it does.
#[must_use]
pub fn runs_for(pod: &Pod, now: Timestamp) -> Option<Duration> {
    let running = container(pod)?.state.as_ref()?.running.as_ref()?;
    let since = running.started_at.as_ref()?.0;
    // A worker's clock may be ahead.
    Some(Duration::try_from(now.duration_since(since)).unwrap_or_default())
}

/// What a person can do about a pod that was told to end, on a worker that doesn't answer, where a cluster is to be made under its name.
#[must_use]
pub fn in_the_way(pod: &Pod) -> Option<Trouble> {
    pod.metadata.deletion_timestamp.as_ref()?;
    let kube_node = pod.spec.as_ref()?.node_name.as_deref()?;
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let message = format!(
        "{name} was told to end and hangs on worker {kube_node}, which does not answer: the cluster can't be made before it has gone; start that worker, \
         or delete its Node (`kubectl delete node {kube_node}`)"
    );
    Some(Trouble {
        reason: Reason::CannotStart,
        message,
    })
}

/// Whether Services send requests there.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    pod.metadata.deletion_timestamp.is_none()
        && conditions
            .into_iter()
            .flatten()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether the pod was made from another template than the `StatefulSet` has now, as far as its controller has seen it.
#[must_use]
pub fn is_of_an_older_template(pod: &Pod, set: &StatefulSet) -> bool {
    let Some(status) = &set.status else {
        return false;
    };
    let made_of = names::label(&pod.metadata, "controller-revision-hash");
    status.observed_generation == set.metadata.generation
        && status.update_revision.is_some()
        && made_of.is_some()
        && status.update_revision.as_deref() != made_of
}

/// As what the process was started.
#[must_use]
pub fn revision(pod: &Pod) -> Option<String> {
    names::annotation(&pod.metadata, names::REVISION).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;

    fn of(pod: &Pod) -> (Phase, Option<Trouble>) {
        phase(Some(pod), Timestamp::UNIX_EPOCH)
    }

    fn pod(status: serde_json::Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "rides-1-0"}, "status": status}))
            .expect("a pod")
    }

    fn with_container(state: &serde_json::Value) -> Pod {
        pod(json!({"phase": "Pending", "containerStatuses": [{
            "name": "node", "image": "i", "imageID": "", "ready": false, "restartCount": 1, "state": state,
            "lastState": {"terminated": {"exitCode": 74, "reason": "Error", "message": "a\nkv-node: disk\n"}}
        }]}))
    }

    #[test]
    fn only_a_container_that_runs_is_there() {
        for (state, expected) in [
            (json!({"running": {}}), Phase::Running),
            (
                json!({"waiting": {"reason": "ContainerCreating"}}),
                Phase::Starting,
            ),
            (
                json!({"waiting": {"reason": "ImagePullBackOff"}}),
                Phase::Absent,
            ),
            (json!({"terminated": {"exitCode": 1}}), Phase::Absent),
        ] {
            assert_eq!(of(&with_container(&state)).0, expected, "{state}");
        }
        assert_eq!(phase(None, Timestamp::UNIX_EPOCH), (Phase::Absent, None));
        assert_eq!(of(&pod(json!({"phase": "Unknown"}))).0, Phase::Unknown);
        assert_eq!(of(&pod(json!({"phase": "Pending"}))).0, Phase::Starting);
    }

    #[test]
    fn what_admission_puts_beside_a_node_is_not_taken_for_it() {
        let one = |name: &str, state: serde_json::Value| json!({"name": name, "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": state});
        // Kubelets tell them by name.
        let (mesh, node) = (
            one("mesh", json!({"running": {}})),
            one("node", json!({"terminated": {"exitCode": 65}})),
        );
        let pod = pod(json!({"phase": "Running", "containerStatuses": [mesh, node]}));
        assert_eq!(of(&pod).0, Phase::Absent);
        assert!(is_retired(&pod));
    }

    #[test]
    fn a_retired_disk_is_known_by_how_the_container_ended_last() {
        let ended = |status: i32| json!({"terminated": {"exitCode": status}});
        let (waits, runs) = (
            json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            json!({"running": {}}),
        );
        for (state, last_state, expected) in [
            (ended(65), json!({}), true),
            (waits.clone(), ended(65), true),
            (runs.clone(), ended(65), true),
            (ended(74), ended(65), false),
            (waits, ended(74), false),
            (runs, json!({}), false),
        ] {
            let pod = pod(json!({"phase": "Running", "containerStatuses": [{
                "name": "node", "image": "i", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": last_state,
            }]}));
            assert_eq!(is_retired(&pod), expected, "{state} {last_state}");
        }
    }

    #[test]
    fn a_process_that_ends_soon_or_again_and_again_does_not_come_back() {
        let ended = |at: &str| json!({"terminated": {"exitCode": 1, "startedAt": "2026-11-23T12:00:00Z", "finishedAt": at}});
        let waits = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let (soon, late) = (ended("2026-11-23T12:00:59Z"), ended("2026-11-23T12:01:00Z"));
        for (state, last_state, expected) in [
            (soon.clone(), json!({}), false),
            (late.clone(), soon.clone(), true),
            (waits.clone(), soon, false),
            (waits, late, false),
            (json!({"terminated": {"exitCode": 1}}), json!({}), true),
        ] {
            let pod = pod(json!({"phase": "Running", "containerStatuses": [{
                "name": "node", "image": "i", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": last_state,
            }]}));
            assert_eq!(comes_back(&pod), expected, "{state} {last_state}");
        }
        assert!(
            comes_back(&pod(json!({"phase": "Pending"}))),
            "nothing is known"
        );
    }

    #[test]
    fn a_container_tells_how_long_its_process_has_run() {
        let running = json!({"running": {"startedAt": "1970-01-01T00:01:00Z"}});
        let ended = json!({"terminated": {"exitCode": 1, "startedAt": "1970-01-01T00:01:00Z"}});
        for (state, seconds, expected) in [
            (&running, 90, Some(30)),
            (&running, 59, Some(0)),
            (&json!({"running": {}}), 90, None),
            (&ended, 90, None),
        ] {
            let now = Timestamp::from_second(seconds).expect("in range");
            let found = runs_for(&with_container(state), now);
            assert_eq!(found, expected.map(Duration::from_secs), "{state}");
        }
    }

    #[test]
    fn one_that_should_have_ended_long_ago_is_out_of_reach() {
        let mut pod = with_container(&json!({"running": {}}));
        pod.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        for (seconds, expected) in [
            (-40, Phase::Terminating),
            (0, Phase::Terminating),
            (30, Phase::Terminating),
            (31, Phase::Unknown),
        ] {
            let now = Timestamp::from_second(seconds).expect("in range");
            assert_eq!(phase(Some(&pod), now).0, expected, "{seconds}");
        }
    }

    #[test]
    fn a_container_that_is_not_made_for_minutes_keeps_nobody_waiting() {
        let at = |seconds| Time(Timestamp::from_second(seconds).expect("in range"));
        let scheduled =
            json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": at(100)});
        let mut pod = pod(json!({"phase": "Pending", "conditions": [scheduled]}));
        pod.metadata.creation_timestamp = Some(at(0));
        for (seconds, expected) in [
            (190, Phase::Starting),
            (280, Phase::Starting),
            (281, Phase::Absent),
        ] {
            let (found, trouble) = phase(Some(&pod), at(seconds).0);
            assert_eq!(found, expected, "{seconds}");
            assert_eq!(trouble.is_some(), expected == Phase::Absent);
        }
    }

    #[test]
    fn a_pod_that_is_refused_is_told_after_a_while() {
        let set = |status: serde_json::Value| -> StatefulSet {
            let spec = json!({"replicas": 1, "selector": {}, "serviceName": "s", "template": {}});
            let set = json!({"metadata": {"generation": 2}, "spec": spec, "status": status});
            serde_json::from_value(set).expect("a StatefulSet")
        };
        assert!(lacks_pod(&set(
            json!({"observedGeneration": 2, "replicas": 0})
        )));
        assert!(!lacks_pod(&set(
            json!({"observedGeneration": 2, "replicas": 1})
        )));
        assert!(
            !lacks_pod(&set(json!({"observedGeneration": 1, "replicas": 0}))),
            "not seen yet"
        );
        let told = |seconds| {
            let now = Timestamp::from_second(seconds).expect("in range");
            failed_create("rides-4", Timestamp::UNIX_EPOCH, now).1
        };
        assert_eq!(told(15), None);
        let trouble = told(16).expect("trouble");
        assert_eq!(trouble.reason, Reason::CannotStart);
        assert!(trouble.message.contains("describe statefulset rides-4"));
    }

    #[test]
    fn troubles_tell_what_was_said_last() {
        let (_, trouble) = of(&with_container(
            &json!({"waiting": {"reason": "CrashLoopBackOff"}}),
        ));
        let trouble = trouble.expect("trouble");
        assert_eq!(trouble.reason, Reason::NodesDown);
        assert_eq!(
            trouble.message,
            "rides-1-0 ends by itself with status 74 (Error): kv-node: disk"
        );
        let conditions = json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes"}]);
        let (phase, trouble) = of(&pod(json!({"phase": "Pending", "conditions": conditions})));
        assert_eq!(phase, Phase::Absent);
        assert!(trouble.expect("trouble").message.contains("0/3 nodes"));
    }
}
