//! Between an operator and the server: what goes wrong with its requests, and what none of its writes may do.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::state::{NAME, Shared, State, key, node_of, revision_of};
use crate::api::{Call, Fate, Gate, Kind, Refusal, kinds};
use crate::clock;

/// For how long an operator may go by what was so: its watches' lag, and a request that hangs.
const OLD_NEWS: Duration = Duration::from_secs(45);

/// How late a watch tells a change at most, and some.
const LATE_MAX: Duration = Duration::from_secs(25);

/// For how long an answer of a node is good to act on.
const JUST_BEFORE: Duration = Duration::from_secs(5);

/// One operator's.
pub struct OperatorGate {
    pub shared: Shared,
    pub who: u32,
}

impl Gate for OperatorGate {
    fn latency(&self) -> Duration {
        self.shared.get().between(1, 20)
    }

    fn fate(&self, call: &Call) -> Fate {
        let mut state = self.shared.get();
        state.counts.requests += 1;
        if call.verb == "watch" {
            state.counts.watches += 1;
        }
        let faults = state.faults;
        let is_write = call.is_write();
        let fate = if state.chance(faults.refused) {
            state.counts.refused += 1;
            Fate::Refused(refusal(&mut state, call))
        } else if is_write && state.chance(faults.lost) {
            state.counts.replies_lost += 1;
            Fate::ReplyLost
        } else if call.verb != "watch" && state.chance(faults.hangs) {
            state.counts.hung += 1;
            Fate::Hangs
        } else {
            Fate::Done
        };
        if is_write && state.chance(faults.crash) {
            state.to_crash = Some(self.who);
            state.counts.crashes_after_a_step += 1;
            self.shared.crash.notify_one();
        }
        if fate != Fate::Done {
            // Not the message: events have names of their own each time.
            let fate = match &fate {
                Fate::Refused(refusal) => format!("{} {}", refusal.code, refusal.reason),
                other => format!("{other:?}"),
            };
            let line = format!("{} {} {}: {fate}", self.who, call.verb, told(call));
            state.say(&line);
        }
        fate
    }

    fn done(&self, call: &Call, before: Option<&Value>, after: &Result<Arc<Value>, Refusal>) {
        let mut state = self.shared.get();
        let outcome = match after {
            Ok(_) => "done".to_owned(),
            Err(refusal) => format!("{} {}", refusal.code, refusal.reason),
        };
        let line = format!("{} {} {}: {outcome}", self.who, call.verb, told(call));
        state.say(&line);
        let Ok(after) = after else {
            match after.as_ref().map_err(|refusal| refusal.code) {
                Err(409) => state.counts.real_conflicts += 1,
                Err(429) => state.counts.evictions_held += 1,
                _ => {}
            }
            return;
        };
        state.counts.writes += 1;
        if call.kind == &kinds::LEASE {
            let holder = |lease: &Value| lease["spec"]["holderIdentity"].clone();
            if before.is_some_and(|before| holder(before) != holder(after)) {
                state.counts.lease_changes += 1;
            }
            return;
        }
        let is_same = before.is_some_and(|before| {
            before["metadata"]["resourceVersion"] == after["metadata"]["resourceVersion"]
        });
        state.counts.writes_that_change_nothing += u64::from(is_same);
        state.counts.status_writes += u64::from(call.subresource == "status");
        if state.is_calm {
            state.fail(format!(
                "{} {} though nothing is left to do",
                call.verb,
                told(call)
            ));
        }
        if let Some(why) = self.wrong(&mut state, call, before, after) {
            let line = format!("{} of {}: {why}", call.verb, told(call));
            state.fail(line);
        }
    }

    fn lag(&self, _kind: &Kind) -> Duration {
        let mut state = self.shared.get();
        let faults = state.faults;
        if !state.chance(faults.late) {
            return state.between(1, 30);
        }
        state.counts.changes_late += 1;
        let most = u64::try_from(faults.late_max.as_millis()).unwrap_or(0);
        state.between(100, most.max(100))
    }

    fn repeats(&self) -> bool {
        let mut state = self.shared.get();
        let chance = state.faults.repeats;
        let repeats = state.chance(chance);
        state.counts.changes_repeated += u64::from(repeats);
        repeats
    }

    fn watch_lasts(&self) -> Duration {
        let mut state = self.shared.get();
        match state.faults.watch_max {
            Some(most) => {
                let most = u64::try_from(most.as_millis()).unwrap_or(0);
                state.between(500, most.max(500))
            }
            None => state.between(280_000, 300_000),
        }
    }
}

fn told(call: &Call) -> String {
    let name = if call.kind == &kinds::EVENT {
        ""
    } else {
        &call.name
    };
    let sub = if call.subresource.is_empty() {
        ""
    } else {
        "/status"
    };
    format!("{}/{name}{sub}", call.kind.plural)
}

/// A refusal that a server in trouble gives for such a request.
fn refusal(state: &mut State, call: &Call) -> Refusal {
    let which = state.between(0, 3).as_millis();
    let can_conflict = ["replace", "merge", "apply"].contains(&call.verb);
    match which {
        0 if can_conflict => {
            state.counts.conflicts += 1;
            let why = "the object has been modified; please apply your changes to the latest version and try again";
            Refusal::conflict(call.kind.plural, &call.name, why)
        }
        0 | 1 => Refusal::new(
            500,
            "InternalError",
            "Internal error occurred: failed calling webhook \"w\": context deadline exceeded",
        ),
        2 if call.verb != "evict" => Refusal::new(
            429,
            "TooManyRequests",
            "too many requests, please try again later",
        ),
        _ => Refusal::new(
            504,
            "Timeout",
            "Timeout: request did not complete within the allotted timeout",
        ),
    }
}

impl OperatorGate {
    /// What is wrong with a write that was carried out.
    fn wrong(
        &self,
        state: &mut State,
        call: &Call,
        before: Option<&Value>,
        after: &Value,
    ) -> Option<String> {
        if [&kinds::CLUSTER, &kinds::EVENT].contains(&call.kind) {
            return None;
        }
        let before = before?;
        let labels = &before["metadata"]["labels"];
        if labels["app.kubernetes.io/managed-by"] != "ringkv-operator"
            || labels["ringkv.dev/cluster"] != NAME
        {
            return Some("it belongs to somebody else".to_owned());
        }
        if let Some(why) = self.takes_what_was_kept(state, call) {
            return Some(why);
        }
        // With its KvCluster everything may go.
        let cluster = self.shared.cluster()?;
        let id = node_of(before)?;
        let is_retired =
            |object: &Value| !object["metadata"]["labels"]["ringkv.dev/retired"].is_null();
        let ends_for_good = match call.kind.plural {
            "pods" if ["delete", "evict"].contains(&call.verb) => {
                return stops(state, id, before, call, cluster.metadata.uid.as_deref());
            }
            "statefulsets" if call.verb == "delete" => true,
            "statefulsets" => before["spec"]["replicas"] == 1 && after["spec"]["replicas"] == 0,
            "persistentvolumeclaims" => {
                call.verb == "delete" || (is_retired(after) && !is_retired(before))
            }
            "secrets" => call.verb == "delete",
            _ => false,
        };
        if !ends_for_good || !state.model.is_made() {
            return None;
        }
        let peer = state.model.nodes.get(&id);
        let is_removed = peer.is_none_or(|peer| peer.state == "Removed");
        let is_scale = call.kind == &kinds::SET && call.verb != "delete";
        // Whose process ends may still be a member, if it is an empty one.
        if !(is_removed || is_scale && state.model.is_done(id)) {
            return Some(format!("node {id} was not drained and removed before"));
        }
        // A pod that no watch has shown yet holds its volume itself; one that is out of reach was seen.
        let is_away = state
            .away
            .get(&id)
            .is_some_and(|since| since.elapsed() > LATE_MAX);
        if !is_scale && is_away && state.processes.contains_key(&id) {
            return Some(format!("the process of node {id} may be alive"));
        }
        let is_claim = call.kind == &kinds::CLAIM;
        state.counts.volumes_retired += u64::from(is_claim && call.verb != "delete");
        state.counts.volumes_deleted += u64::from(is_claim && call.verb == "delete");
        None
    }

    /// Volumes and identity of an earlier `KvCluster` stay as they are until they are adopted.
    fn takes_what_was_kept(&self, state: &State, call: &Call) -> Option<String> {
        let is_kept = call.kind == &kinds::CLAIM || call.name == format!("{NAME}-identity");
        // Who acts by what was so just before can't know.
        if !is_kept || state.changed.elapsed() < OLD_NEWS {
            return None;
        }
        let cluster = self.shared.cluster()?;
        let identity = self
            .shared
            .server
            .store()
            .get(&key(&kinds::SECRET, &format!("{NAME}-identity")))?;
        let notes = &identity["metadata"]["annotations"];
        let adopt = cluster.spec.storage.and_then(|storage| storage.adopt);
        let is_ours = notes["ringkv.dev/cluster-uid"].as_str() == cluster.metadata.uid.as_deref();
        let is_adopted = adopt
            .as_deref()
            .is_some_and(|adopt| notes["ringkv.dev/cluster-id"] == adopt);
        (!is_ours && !is_adopted)
            .then(|| "it was kept of an earlier cluster, and nobody has adopted it".to_owned())
    }
}

/// What is wrong with the end of a pod.
fn stops(
    state: &mut State,
    id: u64,
    pod: &Value,
    call: &Call,
    uid: Option<&str>,
) -> Option<String> {
    let process = state.processes.get(&id)?;
    if process.pod_uid != pod["metadata"]["uid"] || !state.model.is_made() || uid.is_none() {
        return None;
    }
    let peer = state.model.nodes.get(&id)?;
    if peer.state == "Removed" {
        return None;
    }
    state.counts.evictions += u64::from(call.verb == "evict");
    // Who was heard just before goes by that.
    if state
        .away
        .get(&id)
        .is_some_and(|since| since.elapsed() > JUST_BEFORE)
    {
        return Some(format!(
            "node {id} can't be reached, which does not mean that it is dead"
        ));
    }
    let has_permit = state
        .model
        .restart_lock
        .is_some_and(|(node, incarnation, expires)| {
            node == id && incarnation == peer.incarnation && expires > clock::now_ms()
        });
    if !has_permit {
        return Some(format!("node {id} has no permit to end"));
    }
    if !state.is_outdated(revision_of(pod), OLD_NEWS) {
        return Some(format!(
            "node {id} runs as the spec asks, and nobody has asked for its restart"
        ));
    }
    let up = state.up();
    let others: Vec<u64> = { state.stopped.iter() }
        .copied()
        .filter(|other| *other != id && !up.contains(other))
        .collect();
    if !others.is_empty() {
        return Some(format!("node {id} goes while {others:?} is not back"));
    }
    state.stopped.insert(id);
    None
}
