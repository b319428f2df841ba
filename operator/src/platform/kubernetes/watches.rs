//! What watches tell a queue. None of them may keep it from the others: neither one that fails, nor an object that can't be read.

use std::convert::identity;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use kube::runtime::utils::Backoff;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;

/// Says that a watch has shown what there is. A store can be waited for too, but wakes only who asked it last.
#[derive(Clone, Debug, Default)]
pub struct Listed(Arc<tokio::sync::watch::Sender<bool>>);

impl Listed {
    /// From now on nobody waits.
    pub fn notify(&self) {
        self.0.send_replace(true);
    }

    /// Returns once it was told.
    pub async fn wait(&self) {
        // What tells it lives as long as this.
        let _ = self.0.subscribe().wait_for(|is_listed| *is_listed).await;
    }
}

/// Each watch pauses by itself after a failure. Their queue must not pause besides: what the others tell would wait.
#[derive(Debug)]
pub struct NoPause;

impl Iterator for NoPause {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(Duration::ZERO)
    }
}

impl Backoff for NoPause {
    fn reset(&mut self) {}
}

/// What has changed, told once the cache has it: who is woken by it must find it there. After a list that is all there is.
pub fn changes<K>(
    events: impl Stream<Item = Result<Event<K>, watcher::Error>> + Send + 'static,
    cache: Store<K>,
) -> impl Stream<Item = Result<K, watcher::Error>> + Send + 'static
where
    K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static,
{
    events.flat_map(move |event| {
        let changed: Vec<Result<Arc<K>, watcher::Error>> = match event {
            Ok(Event::Apply(object) | Event::Delete(object)) => vec![Ok(Arc::new(object))],
            Ok(Event::InitDone) => {
                let mut all = cache.state();
                all.sort_by_cached_key(|object| (object.namespace(), object.name_any()));
                all.into_iter().map(Ok).collect()
            }
            Ok(Event::Init | Event::InitApply(_)) => Vec::new(),
            Err(error) => vec![Err(error)],
        };
        stream::iter(changed).map_ok(Arc::unwrap_or_clone)
    })
}

/// Watches a kind that people write. An object that can't be read, since it has fields of a newer definition, is left alone and told, as if it were not
/// there; `blank` makes one of its metadata.
pub fn readable<K>(
    api: Api<DeserializeGuard<K>>,
    blank: fn(ObjectMeta) -> K,
) -> impl Stream<Item = Result<Event<K>, watcher::Error>> + Send + 'static
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    watcher(api, watcher::Config::default())
        .default_backoff()
        .try_filter_map(move |event| future::ready(Ok(read(event, blank))))
}

fn read<K>(event: Event<DeserializeGuard<K>>, blank: fn(ObjectMeta) -> K) -> Option<Event<K>>
where
    K: Resource<DynamicType = ()>,
{
    let read = |DeserializeGuard(object): DeserializeGuard<K>| {
        object.map_err(|unread| (blank(unread.metadata), unread.error))
    };
    let notify = |(object, why): (K, String)| {
        tracing::warn!(
            kind = %K::kind(&()),
            name = object.name_any(),
            namespace = object.namespace(),
            why,
            "an object can't be read and is left alone: take the field out, or bring this operator up to date"
        );
        object
    };
    match event {
        Event::Init => Some(Event::Init),
        Event::InitDone => Some(Event::InitDone),
        Event::InitApply(object) => read(object).map_err(notify).ok().map(Event::InitApply),
        Event::Apply(object) => Some(match read(object).map_err(notify) {
            Ok(object) => Event::Apply(object),
            Err(object) => Event::Delete(object),
        }),
        Event::Delete(object) => {
            let gone = read(object).map_err(|(object, _)| object);
            Some(Event::Delete(gone.unwrap_or_else(identity)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use k8s_openapi::api::core::v1::Service;
    use kube::runtime::reflector::{self, ObjectRef};

    use super::*;

    fn service(name: &str) -> Service {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some("there".to_owned()),
            ..ObjectMeta::default()
        };
        Service {
            metadata,
            ..Service::default()
        }
    }

    #[tokio::test]
    async fn all_who_wait_for_a_list_are_woken() {
        let listed = Listed::default();
        let waiting = [(); 3].map(|()| {
            let listed = listed.clone();
            tokio::spawn(async move { listed.wait().await })
        });
        tokio::task::yield_now().await;
        listed.notify();
        for task in waiting {
            task.await.expect("it ends");
        }
        listed.wait().await;
    }

    #[tokio::test]
    async fn who_is_woken_finds_in_the_cache_what_woke_it() {
        let (cache, writer) = reflector::store::<Service>();
        let events = [
            Event::Init,
            Event::InitApply(service("a")),
            Event::InitApply(service("b")),
            Event::InitDone,
            Event::Apply(service("c")),
            Event::Delete(service("a")),
        ];
        let events = stream::iter(events.map(Ok)).reflect(writer);
        let mut changes = pin!(changes(events, cache.clone()));
        let mut told = Vec::new();
        while let Some(changed) = changes.next().await {
            let name = changed.expect("no failure").name_any();
            let is_there = cache.get(&ObjectRef::new(&name).within("there")).is_some();
            told.push((name, is_there));
        }
        let expected = [("a", true), ("b", true), ("c", true), ("a", false)];
        assert_eq!(told, expected.map(|(name, is)| (name.to_owned(), is)));
    }
}
