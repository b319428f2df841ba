//! What waits to be looked at. `kube`'s queue does not tell how long it is, so this is kept beside it: what each cluster was asked for, from when on, and
//! when its round began.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kube::runtime::reflector::ObjectRef;
use tokio::time::Instant;

use crate::crd::KvCluster;

type Due = HashMap<ObjectRef<KvCluster>, Instant>;

/// Clusters that a round is due for, now or later; as many as there are clusters.
#[derive(Clone, Debug, Default)]
pub struct Queue(Arc<Mutex<Due>>);

impl Queue {
    /// A round is due from then on; one that is due earlier stays so.
    pub fn ask(&self, cluster: ObjectRef<KvCluster>, from: Instant) {
        let mut all = self.all();
        let due = all.entry(cluster).or_insert(from);
        *due = from.min(*due);
    }

    /// A round begins, or there is nothing left to look at; answers for how long it was due.
    pub fn take(&self, cluster: &ObjectRef<KvCluster>, now: Instant) -> Duration {
        let due = self.all().remove(cluster);
        due.map(|due| now.saturating_duration_since(due))
            .unwrap_or_default()
    }

    /// How many are due now.
    #[must_use]
    pub fn depth(&self, now: Instant) -> usize {
        self.all().values().filter(|due| **due <= now).count()
    }

    fn all(&self) -> MutexGuard<'_, Due> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_due_waits_from_then_on() {
        let (queue, rides) = (Queue::default(), ObjectRef::new("rides").within("there"));
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        queue.ask(rides.clone(), after(10));
        assert_eq!(queue.depth(after(4)), 0, "not yet");
        // A watch wakes it earlier, and its own time changes nothing any more.
        queue.ask(rides.clone(), after(4));
        queue.ask(rides.clone(), after(14));
        assert_eq!(queue.depth(after(4)), 1);
        assert_eq!(queue.take(&rides, after(6)), Duration::from_secs(2));
        assert_eq!(queue.depth(after(20)), 0);
        assert_eq!(queue.take(&rides, after(20)), Duration::ZERO);
    }
}
