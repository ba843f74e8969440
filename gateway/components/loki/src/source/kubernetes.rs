//! Tails container logs through the Kubernetes API server.
//!
//! Each position is stored in the same WAL commit as the entries. With `clustering`, each container
//! is read by one node, and its position is handed off when another node takes over.
//!
//! ```alloy
//! loki.source.kubernetes "pods" {
//!     targets    = discovery.kubernetes.pods.targets
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! discovery.kubernetes "pods" {
//!     role = "pod"
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    discovery::Target,
    graph::{self, ComponentContext, ComponentError, Health},
};
use kubernetes::ServerArguments;
use support::sharding::ClusteringBlock;
use syntax::Object;
use tokio_util::sync::CancellationToken;

use super::pods::{
    Container, NamedContainer, TailerOptions, TailerState, name_containers, reader_targets,
};
use crate::LogsReceiver;

/// Arguments of `loki.source.kubernetes`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Containers to read, as exported by `discovery.kubernetes` with the `pod` role. Each target
    /// needs `__meta_kubernetes_namespace` or `__pod_namespace__`, `__meta_kubernetes_pod_name` or
    /// `__pod_name__`, `__meta_kubernetes_pod_container_name` or `__pod_container_name__`, and
    /// `__meta_kubernetes_pod_uid` or `__pod_uid__`. Labels that do not start with `__` are added
    /// to each entry.
    #[attr]
    targets: Vec<Target>,
    /// Configures the connection to the API server.
    #[block(default)]
    client: ServerArguments,
    /// Distributes containers among the nodes of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

/// The `loki.source.kubernetes` component.
pub struct Component {
    arguments: Arguments,
    containers: Vec<NamedContainer>,
    /// Error messages for the skipped targets.
    faults: Vec<String>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Validate the credential files now. They are read again on start.
        arguments.client.access()?;
        let mut containers = Vec::new();
        let mut faults = Vec::new();
        for target in &arguments.targets {
            match Container::new(target, ctx.id(), false) {
                Ok(container) => containers.push((container, target.clone())),
                Err(why) => faults.push(format!("skipping invalid target: {why}: {target:?}")),
            }
        }
        Ok(Self {
            containers: name_containers(containers),
            arguments,
            faults,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.ctx
            .reload_state::<TailerState>()
            .debug_info(&self.containers)
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx.report(Health::healthy("tailing container logs"));
        for fault in &self.faults {
            tracing::error!(component = %self.ctx.id(), "{fault}");
        }
        if let Some(fault) = self.faults.first() {
            self.ctx.report(Health::unhealthy(fault));
        }
        let options = TailerOptions {
            server: &self.arguments.client,
            forward_to: &self.arguments.forward_to,
            from_end: false,
            clustering: self.arguments.clustering.as_ref(),
        };
        let state = self.ctx.reload_state::<TailerState>();
        let mut readers = state.readers(&self.ctx, options).await?;
        readers.set(reader_targets(&self.containers)).await;
        readers.run(&stop).await
    }
}
