//! Tails the logs of the containers that Kubernetes `PodLogs` resources select.
//!
//! This is `loki.source.kubernetes` with built-in discovery: application owners deploy a `PodLogs`
//! resource that selects their pods and sets the labels.
//!
//! ```alloy
//! loki.source.podlogs "default" {
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod find;
mod resource;

use std::{sync::Arc, time::Duration};

use engine::graph::{
    self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health, UpdateResult,
};
use find::{ClusterSnapshot, ReconcileReport};
use k8s_openapi::api::core::v1::Namespace;
use kube::core::Selector;
use kubernetes::{
    ApiServerConnection, SelectorBlock, ServerArguments,
    pod::CachedPod,
    watch::{self, WatchEventCounters, WatchFactory, WatchStatus, WatchedObjects},
};
use parking_lot::Mutex;
use resource::PodLogs;
use support::{receivers::loki::fanout, sharding::ClusteringBlock, shared_fanout::SharedFanout};
use syntax::Object;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    pods::{
        NamedContainer, PodLogSource, TailerOptions, TailerState, name_containers, reader_targets,
    },
    readers::ReaderManager,
};
use crate::LogsReceiver;

/// Minimum time between reconciliations, because large clusters change constantly.
const PAUSE: Duration = Duration::from_secs(1);

/// The environment variable with the name of the local Kubernetes node.
const NODE_NAME: &str = "NODE_NAME";

/// Arguments of `loki.source.podlogs`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Whether to keep the discovered `__meta_` labels on entries for downstream components. They
    /// are not sent to Loki.
    #[attr(default = false)]
    preserve_discovered_labels: bool,
    /// Whether to start at the end of logs that have no saved position.
    #[attr(default = false)]
    tail_from_end: bool,
    /// Configures the connection to the API server.
    #[block(default)]
    client: ServerArguments,
    /// Distributes containers among the nodes of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Selects the namespaces in which `PodLogs` resources are discovered.
    #[block(default)]
    namespace_selector: SelectorBlock,
    /// Restricts discovery to the pods of one Kubernetes node.
    #[block(default)]
    node_filter: NodeFilter,
    /// Selects the `PodLogs` resources to use.
    #[block(default)]
    selector: SelectorBlock,
}

/// Restricts discovery to the pods of one Kubernetes node.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct NodeFilter {
    /// Whether to filter pods by node.
    #[attr(default = false)]
    enabled: bool,
    /// Name of the node. Defaults to the `NODE_NAME` environment variable.
    #[attr(default)]
    node_name: String,
}

impl NodeFilter {
    /// Returns the field selector for pods.
    fn fields(&self) -> Result<String, String> {
        if !self.enabled {
            return Ok(String::new());
        }
        let name = match self.node_name.as_str() {
            "" => std::env::var(NODE_NAME).unwrap_or_default(),
            name => name.to_owned(),
        };
        match name.as_str() {
            "" => Err(format!(
                "node_filter is enabled, but the node name is unknown; set node_name or the \
                 {NODE_NAME} environment variable"
            )),
            name => Ok(format!("spec.nodeName={name}")),
        }
    }
}

/// The `loki.source.podlogs` component.
pub struct Component {
    arguments: Arguments,
    /// Selects the namespaces of `PodLogs` resources.
    namespaces: Selector,
    outputs: SharedFanout,
    found: Mutex<(Vec<NamedContainer>, Vec<ReconcileReport>)>,
    ctx: ComponentContext,
}

/// The watched objects.
struct PodLogsWatches {
    pod_logs: WatchedObjects<PodLogs>,
    namespaces: WatchedObjects<Namespace>,
    pods: WatchedObjects<CachedPod>,
}

impl PodLogsWatches {
    /// Waits for the initial lists and returns a snapshot.
    async fn snapshot(&self) -> ClusterSnapshot {
        ClusterSnapshot {
            pod_logs: self.pod_logs.objects().await,
            namespaces: self.namespaces.objects().await,
            pods: self.pods.objects().await,
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        // Validate the credential files now. They are read again on start.
        arguments.client.access()?;
        Ok(Self {
            namespaces: arguments.namespace_selector.selector()?,
            arguments,
            outputs,
            found: Mutex::default(),
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.outputs.prepare_update(
            &change,
            |arguments| &mut arguments.forward_to,
            fanout,
            &self.ctx,
            |change| Ok((change.old == change.new).then(ComponentUpdate::nothing)),
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let found = self.found.lock();
        let (containers, reports) = &*found;
        let resources = reports
            .iter()
            .map(|report| ("pod_logs", report.debug_info()));
        let targets = self
            .ctx
            .reload_state::<TailerState>()
            .debug_info(containers);
        resources.chain(targets).collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            selector,
            namespace_selector,
            node_filter,
            ..
        } = &self.arguments;
        let options = TailerOptions {
            selection: format!("{selector:?} {namespace_selector:?} {node_filter:?}"),
            server: &self.arguments.client,
            outputs: self.outputs.clone(),
            from_end: self.arguments.tail_from_end,
            clustering: self.arguments.clustering.as_ref(),
        };
        let state = self.ctx.reload_state::<TailerState>();
        let mut readers = state.readers(&self.ctx, options).await?;
        let status = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let cluster = self.watch(&status, &mut tasks).await?;
        tokio::select! {
            () = stop.cancelled() => {}
            failed = self.follow(&cluster, &status, &mut readers) => return Err(failed.into()),
            _ = tasks.join_next() => return Err("a Kubernetes watch ended unexpectedly".into()),
        }
        readers.end().await;
        Ok(())
    }
}

impl Component {
    /// Starts watching `PodLogs` resources, namespaces and pods.
    async fn watch(
        &self,
        status: &Arc<WatchStatus>,
        tasks: &mut JoinSet<()>,
    ) -> Result<PodLogsWatches, ComponentError> {
        let connection = &ApiServerConnection::to(&self.arguments.client.access()?).await?;
        let mut watches = WatchFactory {
            connection,
            watch_status: status,
            tasks,
        };
        let events = WatchEventCounters::default();
        let resources = watch::WatchSelector {
            label: self.arguments.selector.selector()?.to_string(),
            ..watch::WatchSelector::default()
        };
        let pods = watch::WatchSelector {
            field: self.arguments.node_filter.fields()?,
            ..watch::WatchSelector::default()
        };
        Ok(PodLogsWatches {
            pod_logs: watches.everywhere(&resources, &events),
            namespaces: watches.everywhere(&watch::WatchSelector::default(), &events),
            pods: watches.everywhere(&pods, &events),
        })
    }

    /// Reconciles the readers after every change. Returns when a reader fails.
    async fn follow(
        &self,
        cluster: &PodLogsWatches,
        status: &WatchStatus,
        readers: &mut ReaderManager<PodLogSource, 3>,
    ) -> String {
        loop {
            let snapshot = tokio::select! {
                biased;
                snapshot = cluster.snapshot() => snapshot,
                () = status.changed() => {
                    // A watch failed before the initial lists completed.
                    report_problem(&self.ctx, status.problem());
                    continue;
                }
            };

            let keeps_meta = self.arguments.preserve_discovered_labels;
            let (containers, reports) = snapshot.find(&self.namespaces, keeps_meta);
            drop(snapshot);
            let mut errors = reports.iter().filter_map(ReconcileReport::problem);
            report_problem(&self.ctx, status.problem().or_else(|| errors.next_back()));
            let containers = name_containers(containers);
            let version = support::targets::ListVersion::of_instance(&self.ctx);
            readers
                .set(reader_targets(&containers), false, version)
                .await;
            *self.found.lock() = (containers, reports);
            let changed = async {
                sleep(PAUSE).await;
                status.changed().await;
            };
            tokio::select! {
                () = changed => {}
                failed = readers.work() => return failed,
            }
        }
    }
}

/// Reports an error of the resources or the watches in the component's health.
fn report_problem(ctx: &ComponentContext, problem: Option<String>) {
    ctx.report(match problem {
        Some(problem) => Health::unhealthy(problem),
        None => Health::healthy("tailing the logs selected by PodLogs resources"),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_selectors_are_rejected() {
        let decode = |text: &str| {
            let text = format!("forward_to = []\n{text}");
            support::testing::decode::<Arguments>(&text)
        };
        for (text, words) in [
            (
                "selector {\n match_expression {\n key = \"a\"\n operator = \"Near\"\n}\n}",
                "\"Near\"",
            ),
            (
                "namespace_selector {\n match_expression {\n key = \"a\"\n operator = \"In\"\n}\n}",
                "In needs values",
            ),
            ("client {\n api_server = \"h:1\"\n}", "api_server"),
        ] {
            let error = decode(text).map(drop).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }

        let text = "selector {
            match_labels = { app = \"web\" }
            match_expression {
                key      = \"tier\"
                operator = \"NotIn\"
                values   = [\"test\", \"dev\"]
            }
        }
        node_filter {
            enabled   = true
            node_name = \"n1\"
        }";
        let arguments = decode(text).unwrap();
        let selector = arguments.selector.selector().unwrap().to_string();
        assert!(
            selector.contains("app=web") && selector.contains("tier notin ("),
            "{selector}"
        );
        assert_eq!(arguments.node_filter.fields().unwrap(), "spec.nodeName=n1");
        let none = decode("").unwrap();
        assert_eq!(none.selector.selector().unwrap().to_string(), "");
    }
}
