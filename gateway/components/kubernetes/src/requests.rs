//! Requests on behalf of crates that are optimised for speed, where kube's generic code and the
//! decoders of its objects would be several times as large.

use std::pin::Pin;

use engine::boxed;
use futures::{AsyncBufRead, StreamExt, stream::BoxStream};
use http::Request;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::{
    Api, Client,
    api::{DynamicObject, ListParams, LogParams, ObjectList, WatchEvent, WatchParams},
    runtime::{WatchStreamExt, watcher},
};
use serde_json::Value;

type JsonChanges = BoxStream<'static, kube::Result<WatchEvent<Value>>>;
type LogReader = Pin<Box<dyn AsyncBufRead + Send>>;
type EventChanges = BoxStream<'static, kube::Result<WatchEvent<Event>>>;

/// Returns a pod, or `None` if it does not exist.
#[boxed]
pub async fn get_pod(api: &Api<Pod>, name: &str) -> kube::Result<Option<Pod>> {
    api.get_opt(name).await
}

/// Opens the log of a pod's container.
#[boxed]
pub async fn open_log(api: &Api<Pod>, name: &str, params: &LogParams) -> kube::Result<LogReader> {
    let reader = api.log_stream(name, params).await?;
    Ok(Box::pin(reader) as LogReader)
}

/// Sends a request, and returns the response as JSON.
#[boxed]
pub async fn request_json(client: &Client, request: Request<Vec<u8>>) -> kube::Result<Value> {
    client.request(request).await
}

/// Sends a watch request, and streams the changed objects as JSON.
#[boxed]
pub async fn watch_json(client: &Client, request: Request<Vec<u8>>) -> kube::Result<JsonChanges> {
    client.request_events(request).await.map(StreamExt::boxed)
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
