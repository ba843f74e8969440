//! Keeps the metadata of the host and its containers up to date.

use std::{sync::Arc, time::Duration};

use engine::graph::{ComponentContext, ComponentError, Health};
use otelcol_shared::host_env::HostEnvironment;
use stanza::beats::{ContainerIndex, NodeMetadata};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    ContainerProvider, FilebeatBlock, host,
    kubernetes::{KubernetesBlock, PodLister},
};

/// The timeout for listing the containers of one provider.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval between polls, while a new file waits for its container and otherwise.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// How long the metadata of the host, the node and namespaces is cached.
const CACHE_TTL: Duration = Duration::from_secs(300);

pub(super) struct MetadataPoller {
    block: FilebeatBlock,
    ctx: ComponentContext,
    environment: HostEnvironment,
    /// In Unix seconds.
    first_run: u64,
    pods: Option<PodLister>,
    cached: Option<Instant>,
    failures: Vec<String>,
    pub(super) node: NodeMetadata,
}

impl MetadataPoller {
    /// Collects the metadata for the first time. `first_run` is in Unix nanoseconds.
    pub(super) async fn new(
        block: &FilebeatBlock,
        ctx: &ComponentContext,
        first_run: u64,
    ) -> Result<Self, ComponentError> {
        let mut poller = Self {
            block: block.clone(),
            ctx: ctx.clone(),
            environment: HostEnvironment::new(LIST_TIMEOUT)?,
            first_run: Duration::from_nanos(first_run).as_secs(),
            pods: None,
            cached: None,
            failures: Vec::new(),
            node: NodeMetadata::default(),
        };
        if let Some(cloud) = &block.cloud {
            poller.node.cloud = cloud.detect().await?;
        }
        Box::pin(poller.poll()).await;
        Ok(poller)
    }

    /// Polls until it is cancelled. `wake` starts the next poll early.
    pub(super) async fn run(mut self, latest: watch::Sender<Arc<NodeMetadata>>, wake: Arc<Notify>) {
        loop {
            sleep(INTERVAL_MIN).await;
            let _ = timeout(INTERVAL_MAX - INTERVAL_MIN, wake.notified()).await;
            Box::pin(self.poll()).await;
            let has_changed = **latest.borrow() != self.node;
            if has_changed {
                latest.send_replace(Arc::new(self.node.clone()));
            }
        }
    }

    /// A provider that fails keeps its last containers.
    async fn poll(&mut self) {
        if self.cached.is_none_or(|time| time.elapsed() >= CACHE_TTL) {
            let block = self.block.clone();
            let environment = self.environment.clone();
            let read = move || {
                (
                    host::agent_fields(&block),
                    host::host_fields(&block, &environment),
                )
            };
            if let Ok(fields) = engine::task::run_blocking(read).await {
                (self.node.agent, self.node.host) = fields;
            }
            self.cached = Some(Instant::now());
            self.pods = None;
        }

        // The default Filebeat configuration has processors for both providers on every host.
        let required = self.block.autodiscover.as_ref().map(|it| it.provider);
        let mut failures = Vec::new();
        if let Some(docker) = &self.block.docker
            && (docker.is_present() || required == Some(ContainerProvider::Docker))
        {
            let list = Box::pin(docker.list(&self.environment, self.first_run));
            let listed = timeout(LIST_TIMEOUT, list).await.ok();
            failures.extend(store_list("Docker", listed, &mut self.node.docker));
        }
        if let Some(kubernetes) = &self.block.kubernetes
            && (kubernetes.is_present() || required == Some(ContainerProvider::Kubernetes))
        {
            let list = Box::pin(list_pods(kubernetes, &mut self.pods));
            let listed = timeout(LIST_TIMEOUT, list).await.ok();
            failures.extend(store_list("Kubernetes", listed, &mut self.node.kubernetes));
        }

        if failures != self.failures {
            let message = failures.join("; ");
            self.ctx.report(if failures.is_empty() {
                Health::healthy("listed the containers")
            } else {
                tracing::warn!(component = &**self.ctx.id(), "{message}");
                Health::unhealthy(message)
            });
            self.failures = failures;
        }
    }
}

async fn list_pods(
    block: &KubernetesBlock,
    cached: &mut Option<PodLister>,
) -> Result<ContainerIndex, ComponentError> {
    let lister = match cached.take() {
        Some(lister) => lister,
        None => block.connect().await?,
    };
    cached.insert(lister).list().await
}

/// Stores a list, or returns why there is none. `listed` is `None` after a timeout.
fn store_list(
    provider: &str,
    listed: Option<Result<ContainerIndex, ComponentError>>,
    stored: &mut Option<ContainerIndex>,
) -> Option<String> {
    let cause = match listed {
        Some(Ok(mut containers)) => {
            // Idle files hold older lists, which should share their unchanged containers.
            for (id, old) in stored.iter().flatten() {
                if let Some(new) = containers.get_mut(id).filter(|new| **new == *old) {
                    new.clone_from(old);
                }
            }
            *stored = Some(containers);
            return None;
        }
        Some(Err(error)) => error.to_string(),
        None => format!("timed out after {LIST_TIMEOUT:?}"),
    };
    Some(format!("failed to list {provider} containers: {cause}"))
}
