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

use std::{collections::HashSet, sync::Arc};

use engine::{
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, Health, UpdateResult},
};
use kubernetes::ServerArguments;
use parking_lot::Mutex;
use support::{
    receivers::loki::fanout,
    sharding::ClusteringBlock,
    shared_fanout::SharedFanout,
    targets::{ReaderSubscription, TargetFeed, TargetList},
};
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
    feed: TargetFeed<Arguments>,
    outputs: SharedFanout,
    containers: Mutex<Vec<NamedContainer>>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        // Validate the credential files now. They are read again on start.
        arguments.client.access()?;
        let targets = std::mem::take(&mut arguments.targets);
        Ok(Self {
            feed: TargetFeed::new(arguments, targets, &ctx),
            outputs,
            containers: Mutex::default(),
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.outputs.prepare_update(
            &change,
            |arguments| &mut arguments.forward_to,
            fanout,
            &self.ctx,
            |change| {
                let ArgumentChange { old, new, .. } = change;
                if old.clustering != new.clustering || !old.client.has_same_server(&new.client) {
                    return Ok(None);
                }
                self.feed.prepare_update(
                    change,
                    |arguments| &mut arguments.targets,
                    |arguments| {
                        arguments.client.access()?;
                        Ok(Some(arguments))
                    },
                )
            },
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.ctx
            .reload_state::<TailerState>()
            .debug_info(&self.containers.lock())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut arguments = self.feed.settings();
        let options = TailerOptions {
            server: &arguments.client,
            outputs: self.outputs.clone(),
            from_end: false,
            clustering: arguments.clustering.as_ref(),
            selection: String::new(),
        };
        let state = self.ctx.reload_state::<TailerState>();
        let mut readers = state.readers(&self.ctx, options).await?;

        let mut lists = ReaderSubscription::new(&self.feed, &self.ctx);
        let mut logged_errors = HashSet::new();
        loop {
            let list = tokio::select! {
                () = stop.cancelled() => break,
                failed = readers.work() => return Err(failed.into()),
                list = lists.next_list() => list,
            };
            if list.settings.client != arguments.client {
                arguments = list.settings.clone();
                readers.source().replace_client(&arguments.client).await?;
            }
            let (containers, errors) = parse_containers(&list, self.ctx.id());
            self.report_errors(errors, &mut logged_errors);
            readers
                .set(reader_targets(&containers), list.is_pending, list.version)
                .await;
            *self.containers.lock() = containers;
        }
        readers.end().await;
        Ok(())
    }
}

impl Component {
    fn report_errors(&self, errors: Vec<String>, logged: &mut HashSet<String>) {
        for error in errors.iter().filter(|error| !logged.contains(*error)) {
            tracing::error!(component = %self.ctx.id(), "{error}");
        }
        self.ctx.report(match errors.first() {
            Some(error) => Health::unhealthy(error),
            None => Health::healthy("tailing container logs"),
        });
        *logged = errors.into_iter().collect();
    }
}

/// Returns the containers to read, and an error message for each invalid target.
fn parse_containers(list: &TargetList<Arguments>, job: &str) -> (Vec<NamedContainer>, Vec<String>) {
    let mut errors = Vec::new();
    let mut parse = |target: &Target| match Container::new(target, job, false) {
        Ok(container) => Some((container, target.clone())),
        Err(why) => {
            errors.push(format!("skipping invalid target: {why}: {target:?}"));
            None
        }
    };
    let mut containers: Vec<_> = list.listed.iter().filter_map(&mut parse).collect();
    if !list.retained.is_empty() {
        // A container that is listed with new labels would otherwise be read twice.
        let listed: HashSet<_> = containers
            .iter()
            .map(|(container, _)| container.identity())
            .collect();
        let retained = list.retained.iter().filter_map(parse);
        containers
            .extend(retained.filter(|(container, _)| !listed.contains(&container.identity())));
    }
    (name_containers(containers), errors)
}
