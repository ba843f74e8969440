//! Reads the logs of the containers that `PodLogs` resources of a Kubernetes cluster select.
//!
//! It is `loki.source.kubernetes` with a discovery of its own: who runs something in the cluster says with a
//! resource beside it that its logs are wanted, and what labels they get.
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

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use common::{
    kubernetes::{
        Connection, SelectorBlock, ServerArguments,
        pod::Pod,
        watch::{self, Events, Seen, WatchStatus, Watches},
    },
    sharding::Clustering,
};
use engine::graph::{self, ComponentContext};
use find::{Report, World};
use k8s_openapi::api::core::v1::Namespace;
use kube::core::Selector;
use resource::PodLogs;
use syntax::Object;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    pods::{Named, Pods, PodsKept, Way, named, things},
    problems::Problems,
    readers::Readers,
};
use crate::LogsReceiver;

/// The pause after containers were looked for: in a large cluster something changes all the time.
const PAUSE: Duration = Duration::from_secs(1);

/// The variable with the name of the node that Corten runs on, where a manifest sets it.
const NODE_NAME: &str = "NODE_NAME";

/// Which resources count, and how the API server is reached.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Whether what is known of a pod stays with its lines, in labels that begin with `__meta_`: components
    /// behind this one see them, and Loki does not get them.
    #[attr(default = false)]
    preserve_discovered_labels: bool,
    /// Whether a log that was not read before is read from its end on.
    #[attr(default = false)]
    tail_from_end: bool,
    /// How the API server is reached.
    #[block(default)]
    client: ServerArguments,
    /// Whether containers are shared out in the cluster of Corten's nodes.
    #[block]
    clustering: Option<Clustering>,
    /// The namespaces whose resources count.
    #[block(default)]
    namespace_selector: SelectorBlock,
    /// The nodes whose pods are read.
    #[block(default)]
    node_filter: NodeFilter,
    /// The resources that count.
    #[block(default)]
    selector: SelectorBlock,
}

/// The nodes whose pods are read: all of them, if it is not enabled.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct NodeFilter {
    /// Whether only those of one node are.
    #[attr(default = false)]
    enabled: bool,
    /// The name of the node; the value of the variable `NODE_NAME` if it is empty.
    #[attr(default)]
    node_name: String,
}

impl NodeFilter {
    /// The fields that pods must have.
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
                "node_filter is enabled and does not know the node: set node_name, or the variable {NODE_NAME}"
            )),
            name => Ok(format!("spec.nodeName={name}")),
        }
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A reader of the containers that resources select.
pub struct Component {
    arguments: Arguments,
    /// The namespaces whose resources count.
    namespaces: Selector,
    found: Mutex<(Vec<Named>, Vec<Report>)>,
    ctx: ComponentContext,
}

/// The objects that are watched.
struct Cluster {
    pod_logs: Seen<PodLogs>,
    namespaces: Seen<Namespace>,
    pods: Seen<Pod>,
}

impl Cluster {
    /// What is known now, once all has been listed.
    async fn world(&self) -> World {
        World {
            pod_logs: self.pod_logs.objects().await,
            namespaces: self.namespaces.objects().await,
            pods: self.pods.objects().await,
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Its files are read once more when it runs.
        arguments.client.access()?;
        Ok(Self {
            namespaces: arguments.namespace_selector.selector()?,
            arguments,
            found: Mutex::default(),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let (containers, reports) = &*found;
        let resources = reports.iter().map(|report| ("pod_logs", report.show()));
        let targets = self.ctx.reload_state::<PodsKept>().show(containers);
        resources.chain(targets).collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let problems = Arc::new(Problems::new(&self.ctx, "reads what resources select"));
        let way = Way {
            server: &self.arguments.client,
            forward_to: &self.arguments.forward_to,
            from_end: self.arguments.tail_from_end,
            clustering: self.arguments.clustering.as_ref(),
            problems: &problems,
        };
        let kept = self.ctx.reload_state::<PodsKept>();
        let mut readers = kept.readers(&self.ctx, way).await?;
        let board = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let cluster = self.watch(&board, &mut tasks).await?;
        tokio::select! {
            () = stop.cancelled() => {}
            failed = self.follow(&cluster, (&board, &problems), &mut readers) => return Err(failed),
            _ = tasks.join_next() => return Err("a watch of the cluster has ended".to_owned()),
        }
        readers.end().await;
        Ok(())
    }
}

impl Component {
    /// Starts to watch what containers are found by.
    async fn watch(
        &self,
        board: &Arc<WatchStatus>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Cluster, String> {
        let connection = &Connection::to(&self.arguments.client.access()?).await?;
        let mut watches = Watches {
            connection,
            board,
            tasks,
        };
        let events = Events::default();
        let resources = watch::Selector {
            label: self.arguments.selector.selector()?.to_string(),
            ..watch::Selector::default()
        };
        let pods = watch::Selector {
            field: self.arguments.node_filter.fields()?,
            ..watch::Selector::default()
        };
        Ok(Cluster {
            pod_logs: watches.everywhere(&resources, &events),
            namespaces: watches.everywhere(&watch::Selector::default(), &events),
            pods: watches.everywhere(&pods, &events),
        })
    }

    /// Reads the containers that are wanted, looking for them again after each change, until a reader fails.
    async fn follow(
        &self,
        cluster: &Cluster,
        (board, problems): (&WatchStatus, &Problems),
        readers: &mut Readers<Pods, 3>,
    ) -> String {
        loop {
            let world = tokio::select! {
                biased;
                world = cluster.world() => world,
                () = board.changed() => {
                    // Something that is watched has failed, and nothing can be said yet.
                    report(problems, board.problem());
                    continue;
                }
            };
            let keeps_meta = self.arguments.preserve_discovered_labels;
            let (containers, reports) = world.find(&self.namespaces, keeps_meta);
            drop(world);
            let mut errors = reports.iter().filter_map(Report::problem);
            report(problems, board.problem().or_else(|| errors.next_back()));
            let containers = named(containers);
            readers.set(things(&containers)).await;
            *self.found.lock().unwrap_or_else(PoisonError::into_inner) = (containers, reports);
            let changed = async {
                sleep(PAUSE).await;
                board.changed().await;
            };
            tokio::select! {
                () = changed => {}
                failed = readers.work() => return failed,
            }
        }
    }
}

/// Says what is wrong with the resources, or with the watches of the cluster.
fn report(problems: &Problems, problem: Option<String>) {
    match problem {
        Some(problem) => drop(problems.add("", &problem)),
        None => problems.remove(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_kubernetes_does_not_know_is_refused() {
        let decode = |text: &str| {
            let text = format!("forward_to = []\n{text}");
            common::testing::decode::<Arguments>(&text)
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
