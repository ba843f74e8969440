//! Requests on behalf of crates that are optimised for speed, where kube's generic code and the
//! decoders of its objects would be several times as large.

use engine::boxed;
use futures::{StreamExt, stream::BoxStream};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::{
    Api,
    api::{DynamicObject, ListParams, ObjectList, WatchEvent, WatchParams},
    runtime::{WatchStreamExt, watcher},
};

type EventChanges = BoxStream<'static, kube::Result<WatchEvent<Event>>>;

/// Returns a pod, or `None` if it does not exist.
#[boxed]
pub async fn get_pod(api: &Api<Pod>, name: &str) -> kube::Result<Option<Pod>> {
    api.get_opt(name).await
}

/// Returns one page of events.
#[boxed]
pub async fn list_events(api: &Api<Event>, params: &ListParams) -> kube::Result<ObjectList<Event>> {
    api.list(params).await
}

/// Streams the changes of events after a resource version.
#[boxed]
pub async fn watch_events(
    api: &Api<Event>,
    params: &WatchParams,
    version: &str,
) -> kube::Result<EventChanges> {
    api.watch(params, version).await.map(StreamExt::boxed)
}

/// Lists objects, then streams their changes. It reconnects with a backoff.
pub fn watch_objects(
    api: Api<DynamicObject>,
    config: watcher::Config,
) -> BoxStream<'static, watcher::Result<watcher::Event<DynamicObject>>> {
    watcher(api, config).default_backoff().boxed()
}
