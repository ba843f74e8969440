//! Reads the logs of containers in a Kubernetes cluster, through its API server.
//!
//! How far each log was read is on disk with the lines themselves. With `clustering` each is read by one
//! node, and goes on where it was when another node takes it over.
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

use common::{kubernetes::ServerArguments, sharding::Clustering};
use engine::{
    discovery::Target,
    graph::{self, ComponentContext},
};
use syntax::Object;
use tokio_util::sync::CancellationToken;

use super::{
    pods::{Container, Named, PodsKept, Way, named, things},
    problems::Problems,
};
use crate::LogsReceiver;

/// Which containers are read, and how the API server is reached.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// The containers, as `discovery.kubernetes` finds them with the role `pod`: labels say which one a target
    /// is, `__meta_kubernetes_namespace` or `__pod_namespace__`, `__meta_kubernetes_pod_name` or
    /// `__pod_name__`, `__meta_kubernetes_pod_container_name` or `__pod_container_name__`, and
    /// `__meta_kubernetes_pod_uid` or `__pod_uid__`. Those that do not begin with `__` are labels of the
    /// lines.
    #[attr]
    targets: Vec<Target>,
    /// How the API server is reached.
    #[block(default)]
    client: ServerArguments,
    /// Whether containers are shared out in the cluster of Corten's nodes.
    #[block]
    clustering: Option<Clustering>,
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A reader of containers.
pub struct Component {
    arguments: Arguments,
    containers: Vec<Named>,
    /// What is wrong with targets that are left out.
    faults: Vec<String>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Its files are read once more when it runs.
        arguments.client.access()?;
        let (mut containers, mut faults) = (Vec::new(), Vec::new());
        for target in &arguments.targets {
            match Container::new(target, ctx.id(), false) {
                Ok(container) => containers.push((container, target.clone())),
                Err(why) => faults.push(format!("a target is left out: {why}: {target:?}")),
            }
        }
        Ok(Self {
            containers: named(containers),
            arguments,
            faults,
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.ctx.reload_state::<PodsKept>().show(&self.containers)
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        for fault in &self.faults {
            tracing::error!(component = %self.ctx.id(), "{fault}");
        }
        let problems = Arc::new(Problems::new(&self.ctx, "reads containers"));
        if let Some(fault) = self.faults.first() {
            problems.add("", fault);
        }
        let way = Way {
            server: &self.arguments.client,
            forward_to: &self.arguments.forward_to,
            from_end: false,
            clustering: self.arguments.clustering.as_ref(),
            problems: &problems,
        };
        let kept = self.ctx.reload_state::<PodsKept>();
        let mut readers = kept.readers(&self.ctx, way).await?;
        readers.set(things(&self.containers)).await;
        readers.run(&stop).await
    }
}
