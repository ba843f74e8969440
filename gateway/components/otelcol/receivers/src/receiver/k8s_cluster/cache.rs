//! Watches the cluster, and keeps each object's data points instead of the much larger object.

use std::{
    collections::{BTreeSet, HashMap},
    convert::Infallible,
    sync::Arc,
};

use engine::graph::ComponentError;
use futures::StreamExt;
use http::StatusCode;
use kube::{Client, runtime::watcher::DefaultBackoff};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use super::objects::ObjectConverter;
use crate::polling::{
    json::JsonFields,
    kubernetes::{
        ApiError,
        collection::{ChangeType, ObjectCollection, PAGE_SIZE, REOPEN_DELAY},
    },
    scrape::{Scrape, ScrapedResource},
};

/// The name in attributes, the API and the plural.
type ObjectKind = (&'static str, &'static str, &'static str);

const CLUSTER_KINDS: [ObjectKind; 2] = [
    ("namespace", "/api/v1", "namespaces"),
    ("node", "/api/v1", "nodes"),
];

const NAMESPACED_KINDS: [ObjectKind; 10] = [
    ("cronjob", "/apis/batch/v1", "cronjobs"),
    ("daemonset", "/apis/apps/v1", "daemonsets"),
    ("deployment", "/apis/apps/v1", "deployments"),
    ("hpa", "/apis/autoscaling/v2", "horizontalpodautoscalers"),
    ("job", "/apis/batch/v1", "jobs"),
    ("pod", "/api/v1", "pods"),
    ("replicaset", "/apis/apps/v1", "replicasets"),
    ("replicationcontroller", "/api/v1", "replicationcontrollers"),
    ("resourcequota", "/api/v1", "resourcequotas"),
    ("statefulset", "/apis/apps/v1", "statefulsets"),
];

#[derive(Debug, thiserror::Error)]
#[error("the initial list of Kubernetes objects is not complete yet")]
struct NotListedError;

#[derive(Default)]
struct KindState {
    by_uid: HashMap<String, Vec<ScrapedResource>>,
    is_listed: bool,
    error: Option<ComponentError>,
}

impl KindState {
    fn has_result(&self) -> bool {
        self.is_listed || self.error.is_some()
    }
}

/// Dropping it stops the watches.
pub(crate) struct ClusterCache {
    kinds: Vec<watch::Receiver<KindState>>,
    _tasks: JoinSet<()>,
}

impl ClusterCache {
    pub(super) fn start(
        client: &Client,
        namespaces: &[String],
        converter: &Arc<ObjectConverter>,
    ) -> Self {
        let mut kinds = Vec::new();
        let mut tasks = JoinSet::new();
        let mut namespaces: BTreeSet<&str> = namespaces.iter().map(String::as_str).collect();
        let mut watched = NAMESPACED_KINDS.to_vec();
        if namespaces.is_empty() {
            namespaces.insert("");
            watched.extend(CLUSTER_KINDS);
        }

        for (kind, api, plural) in watched {
            for namespace in &namespaces {
                let (state, receiver) = watch::channel(KindState::default());
                let collection = ObjectCollection::new(client, api, namespace, plural);
                tasks.spawn(
                    KindWatcher {
                        kind,
                        collection,
                        converter: converter.clone(),
                        state,
                    }
                    .run(),
                );
                kinds.push(receiver);
            }
        }
        Self {
            kinds,
            _tasks: tasks,
        }
    }

    pub(super) async fn copy_to(&mut self, scrape: &mut Scrape) {
        let deadline = Instant::now() + scrape.timeout / 2;
        for kind in &mut self.kinds {
            match timeout_at(deadline, kind.wait_for(KindState::has_result)).await {
                Ok(Ok(state)) => {
                    scrape
                        .resources
                        .extend(state.by_uid.values().flatten().cloned());
                    scrape.errors.extend(state.error.clone());
                }
                _ => scrape.errors.push(NotListedError.into()),
            }
        }
    }
}

struct KindWatcher {
    kind: &'static str,
    collection: ObjectCollection,
    converter: Arc<ObjectConverter>,
    state: watch::Sender<KindState>,
}

impl KindWatcher {
    async fn run(self) {
        let mut backoff = DefaultBackoff::default();
        loop {
            let Err(error) = self.list_and_watch().await;
            if !error.has_status(StatusCode::GONE) {
                let error = ComponentError::from(error)
                    .context(format!("failed to watch {}", self.collection.path));
                self.state.send_modify(|state| state.error = Some(error));
            }
            sleep(backoff.next().unwrap_or(REOPEN_DELAY)).await;
        }
    }

    async fn list_and_watch(&self) -> Result<Infallible, ApiError> {
        let mut by_uid = HashMap::new();
        let mut next = None;
        let mut version = loop {
            let page = self.collection.list(PAGE_SIZE, next).await?;
            for object in &page.objects {
                by_uid.insert(
                    object.text("/metadata/uid").to_owned(),
                    self.converter.convert(self.kind, object),
                );
            }
            next = page.next;
            if next.is_none() {
                break page.version;
            }
        };

        self.state.send_replace(KindState {
            by_uid,
            is_listed: true,
            error: None,
        });

        loop {
            let mut changes = self.collection.watch(&version).await?;
            while let Some(change) = changes.next().await {
                let change = change?;
                let uid = change.object.text("/metadata/uid");
                self.state.send_modify(|state| match change.kind {
                    ChangeType::Added | ChangeType::Modified => {
                        state.by_uid.insert(
                            uid.to_owned(),
                            self.converter.convert(self.kind, &change.object),
                        );
                    }
                    ChangeType::Deleted => {
                        state.by_uid.remove(uid);
                    }
                    ChangeType::Bookmark => {}
                });
                version = change.version;
            }
            sleep(REOPEN_DELAY).await;
        }
    }
}
