//! Lists the events of one or all namespaces, and then watches from the last ingested resource
//! version.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{self, Labels, LokiPayload},
    cluster::LoadMeter,
    graph::StateKind,
};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Event;
use kube::{
    Api,
    api::{ListParams, WatchEvent, WatchParams},
};
use kubernetes::{
    explain,
    requests::{list_events, watch_events},
};
use tokio::time::{sleep, timeout};
use transport::backoff::{Backoff, Jitter};

use super::{
    super::{
        positions::TargetPosition,
        readers::TargetReader,
        removal::TargetRemoval,
        source_output::{AttachedState, PipelineRefused},
    },
    EventSource, line,
};

/// Page size and maximum batch size.
const BATCH_EVENTS: usize = 500;

/// Server-side timeout of a watch, in seconds.
const WATCH_SECONDS: u32 = 290;

/// A watch that is idle for this long has a dead connection, because the server would have closed
/// it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 30);

/// Timeout for the API server's response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The backoff before the watch is reopened.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60))
    .with_jitter(Jitter::Fraction(0.5));

/// The status for a resource version that is too old.
const GONE: u16 = 410;

/// The event reader of one namespace.
pub(super) struct NamespaceEventWatch {
    events: Arc<EventSource>,
    namespace: String,
    position: TargetPosition<2>,
    load: LoadMeter,
    /// The last ingested resource version. `None` if a list is needed.
    version: Option<String>,
}

/// Event readers keep no state across reloads.
pub(super) enum ReusableState {}

/// Why reading events failed.
enum WatchError {
    /// The resource version has expired.
    Gone,
    Other(String),
}

impl From<kube::Error> for WatchError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.code == GONE => Self::Gone,
            error => Self::Other(explain(&error)),
        }
    }
}

impl NamespaceEventWatch {
    pub(super) fn new(
        events: Arc<EventSource>,
        namespace: String,
        position: TargetPosition<2>,
        load: LoadMeter,
    ) -> Self {
        let left = match namespace.as_str() {
            "" => events.left.get("events"),
            namespace => events.left.get(&format!("events-{namespace}")),
        };
        let left = left.and_then(|left| left.parse::<u64>().ok());
        if let (None, Some(microseconds)) = (position.get(), left) {
            // Alloy does not store the resource version.
            position.set([microseconds.saturating_mul(1000), 0]);
        }
        let time = position.get().map_or(0, |[time, _]| time);
        events.times().insert(namespace.clone(), time);
        Self {
            events,
            namespace,
            position,
            load,
            version: None,
        }
    }

    fn api(&self) -> Api<Event> {
        let client = self.events.client.clone();
        match self.namespace.as_str() {
            "" => Api::all(client),
            namespace => Api::namespaced(client, namespace),
        }
    }

    /// Runs one watch until the server closes it.
    async fn read(&mut self) -> Result<(), WatchError> {
        let version = match &self.version {
            Some(version) => version.clone(),
            None => self.list().await?,
        };
        let api = self.api();
        let params = WatchParams::default().timeout(WATCH_SECONDS);
        let stream = with_timeout(watch_events(&api, &params, &version)).await?;
        self.events.states.set(
            &self.namespace,
            StateKind::Working,
            match self.namespace.as_str() {
                "" => "watching all namespaces".to_owned(),
                namespace => format!("watching the namespace {namespace}"),
            },
        );
        let mut stream = std::pin::pin!(stream.ready_chunks(BATCH_EVENTS));
        while let Ok(Some(found)) = timeout(IDLE_TIMEOUT, stream.next()).await {
            self.handle_events(found).await?;
        }
        Ok(())
    }

    /// Lists and forwards the events that were not ingested yet. Returns the list's resource
    /// version.
    async fn list(&mut self) -> Result<String, WatchError> {
        let api = self.api();
        let mut params = ListParams::default().limit(BATCH_EVENTS as u32);
        let known = self.position.get();
        let mut last = known.map_or(0, |[time, _]| time);
        loop {
            let page = with_timeout(list_events(&api, &params)).await?;
            let version = page.metadata.resource_version.unwrap_or_default();
            let is_new = |event: &Event| is_new(event, parse_version(&version), known);
            let mut new: Vec<Event> = page.items.into_iter().filter(is_new).collect();
            new.sort_by_key(version_of);
            last = new.iter().map(line::event_time).fold(last, u64::max);
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            // Pages are ordered by name, so the position is valid only after the last page.
            let is_last = params.continue_token.is_none();
            let end = is_last.then(|| [last, parse_version(&version)]);
            self.forward(&new, end).await;
            if is_last {
                self.version = Some(version.clone());
                return Ok(version);
            }
        }
    }

    /// Handles a batch of watch events.
    async fn handle_events(
        &mut self,
        results: Vec<Result<WatchEvent<Event>, kube::Error>>,
    ) -> Result<(), WatchError> {
        let mut new = Vec::new();
        let mut failure = None;
        let mut version = self.version.clone();
        for result in results {
            match result {
                Ok(WatchEvent::Added(event) | WatchEvent::Modified(event)) => {
                    version = event.metadata.resource_version.clone().or(version);
                    new.push(event);
                }
                Ok(WatchEvent::Deleted(event)) => {
                    version = event.metadata.resource_version.or(version);
                }
                Ok(WatchEvent::Bookmark(bookmark)) => {
                    version = Some(bookmark.metadata.resource_version);
                }
                Ok(WatchEvent::Error(status)) => failure = Some(kube::Error::Api(status)),
                // Skip an undecodable event without losing the ones after it.
                Err(kube::Error::SerdeError(error)) => {
                    tracing::warn!(
                        namespace = self.namespace,
                        "failed to decode Kubernetes event: {error}"
                    );
                    self.events.output.refused("malformed", 1);
                }
                Err(error) => failure = Some(error),
            }
        }

        let last = self.position.get().map_or(0, |[time, _]| time);
        let last = new.iter().map(line::event_time).fold(last, u64::max);
        let end = version
            .as_deref()
            .map(|version| [last, parse_version(version)]);
        self.forward(&new, end).await;
        self.version = version;
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Forwards events and commits the position `end`, if it is known.
    async fn forward(&self, events: &[Event], end: Option<[u64; 2]>) {
        let lines = events.iter().filter_map(|event| self.line(event));
        let lines = lines.inspect(|(_, entry)| self.load.add(entry.line.len() as u64));
        let loki = LokiPayload::gather(lines);
        match loki.entries() {
            0 => end.into_iter().for_each(|end| self.position.set(end)),
            _ => {
                let attached = AttachedState {
                    notes: end.map_or_else(Vec::new, |end| self.position.to(end)),
                    ..AttachedState::default()
                };
                let forwarded = self.events.output.forward(loki, attached).await;
                forwarded.unwrap_or_else(PipelineRefused::skip);
            }
        }
        if let Some([time, _]) = end {
            self.events.times().insert(self.namespace.clone(), time);
        }
    }

    fn line(&self, event: &Event) -> Option<(Arc<Labels>, batch::LokiEntry)> {
        let object = &event.involved_object;
        let arguments = &self.events.arguments;
        if object.name.as_deref().is_none_or(str::is_empty) {
            self.events.output.refused("malformed", 1);
            return None;
        }
        let labels = [
            ("namespace", object.namespace.as_deref().unwrap_or_default()),
            ("job", &arguments.job_name),
            ("instance", &self.events.instance),
        ];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        let entry = batch::LokiEntry {
            timestamp_nanoseconds: i64::try_from(line::event_time(event)).unwrap_or(i64::MAX),
            line: line::format_line(event, arguments.log_format),
            metadata: Vec::new(),
        };
        Some((Arc::new(labels.collect()), entry))
    }
}

impl TargetReader for NamespaceEventWatch {
    type ReusableState = ReusableState;

    async fn follow(&mut self, _: &TargetRemoval) {
        // The previous reader's entries may be in flight. An empty commit waits for them, even if
        // it fails.
        let _ = self.events.wal.commit(Vec::new()).await;
        let known = self.position.get().filter(|[_, version]| *version != 0);
        self.version = known.map(|[_, version]| version.to_string());

        let mut backoff = BACKOFF;
        loop {
            match self.read().await {
                Ok(()) => backoff.reset(),
                Err(WatchError::Gone) => self.version = None,
                Err(WatchError::Other(why)) => {
                    let why = match self.namespace.as_str() {
                        "" => format!("failed to read events: {why}"),
                        namespace => {
                            format!("failed to read events in namespace {namespace}: {why}")
                        }
                    };
                    if self
                        .events
                        .states
                        .set(&self.namespace, StateKind::Failed, &why)
                    {
                        tracing::warn!(component = %self.events.instance, "{why}");
                    }
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn rest(self) -> Option<ReusableState> {
        self.events.times().remove(&self.namespace);
        self.events.states.remove(&self.namespace);
        None
    }
}

/// Applies the response timeout to a request.
async fn with_timeout<T>(
    response: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, WatchError> {
    match timeout(RESPONSE_TIMEOUT, response).await {
        Ok(response) => response.map_err(WatchError::from),
        Err(_) => Err(WatchError::Other(format!(
            "request timed out after {RESPONSE_TIMEOUT:?}"
        ))),
    }
}

/// Whether a listed event has not been ingested yet. If resource versions went backwards, as after
/// an etcd restore, timestamps decide.
fn is_new(event: &Event, listed_at: u64, known: Option<[u64; 2]>) -> bool {
    match known {
        None => true,
        Some([_, version]) if version != 0 && version <= listed_at => version_of(event) > version,
        Some([time, _]) => line::event_time(event) > time,
    }
}

fn version_of(event: &Event) -> u64 {
    event
        .metadata
        .resource_version
        .as_deref()
        .map_or(0, parse_version)
}

/// Parses a resource version, which is numeric on every etcd-backed server. Returns 0 otherwise.
fn parse_version(version: &str) -> u64 {
    version.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn relisting_skips_ingested_events() {
        let event = |version: &str, second: u32| -> Event {
            serde_json::from_value(json!({
                "metadata": { "resourceVersion": version },
                "involvedObject": {},
                "lastTimestamp": format!("1970-01-01T00:00:{second:02}Z"),
            }))
            .unwrap()
        };
        let at = |second: u64| second * 1_000_000_000;
        for (version, second, listed_at, known, expected) in [
            ("5", 1, 9, None, true),
            ("5", 9, 9, Some([at(3), 5]), false),
            // An older timestamp with a newer version.
            ("6", 1, 9, Some([at(3), 5]), true),
            // Versions went backwards after a restore.
            ("2", 4, 3, Some([at(3), 5]), true),
            ("2", 3, 3, Some([at(3), 5]), false),
            // Another node read before, and only the approximate time is known.
            ("2", 4, 9, Some([at(3), 0]), true),
        ] {
            let found = is_new(&event(version, second), listed_at, known);
            assert_eq!(found, expected, "{version} {second} {known:?}");
        }
    }
}
