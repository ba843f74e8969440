//! Reads container logs from a Docker daemon.
//!
//! Each container's position is stored in the same WAL commit as its entries. After a crash, or
//! when a container returns, reading resumes at the first line that was not ingested.
//!
//! ```alloy
//! loki.source.docker "containers" {
//!     host       = "unix:///var/run/docker.sock"
//!     targets    = discovery.docker.containers.targets
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! discovery.docker "containers" {
//!     host = "unix:///var/run/docker.sock"
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod container;
mod lifecycle;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use container::{StreamLabels, position_keys, stream_labels};
use docker_client::{DockerHost, unused};
use engine::{
    discovery::Target,
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, Health, ReaderEnd, UpdateResult,
    },
    relabel::RelabelRules,
};
use lifecycle::ContainerList;
use prometheus_client::metrics::counter::Counter;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    component_metrics::counter,
    rate_limited_log::RateLimitedLog,
    receivers::loki::fanout,
    shared_fanout::SharedFanout,
    targets::{ReaderSubscription, TargetFeed, TargetList, TargetTasks, report_unusable},
};
use syntax::{Object, Value};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    inheritance::InheritedPositions,
    positions::PositionStore,
    positions_file,
    removal::{UnreadCounters, item_interrupted},
    source_output::SourceOutput,
};

/// The target label that identifies the container.
const CONTAINER_ID: &str = "__meta_docker_container_id";

/// Number of removed containers whose positions are retained in case they return.
const REMOVED_MAX: usize = 1000;

/// The limit while discovery is pending, when any container may return.
const UNDISCOVERED_MAX: usize = 100_000;

/// The names of the numbers of a position.
const NUMBER_NAMES: [&str; 2] = ["time", "lines"];

/// Arguments of `loki.source.docker`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Address of the Docker daemon, in the same format as in `discovery.docker`.
    #[attr]
    host: String,
    /// Labels to add to every entry.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Promtail positions file to take starting positions from, for containers that Corten has not
    /// read before.
    #[attr(default)]
    legacy_positions_file: String,
    /// Timeout for requests to the Docker daemon.
    #[attr(default = "60s")]
    refresh_interval: Duration,
    /// Relabeling rules to apply to each entry. They see the target's labels, and `stdout` or
    /// `stderr` in `__meta_docker_container_log_stream`. Streams that a rule drops are not read.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Containers to read, as exported by `discovery.docker` and identified by
    /// `__meta_docker_container_id`. A container that appears in several targets is read once.
    #[attr]
    targets: Vec<Target>,
    /// Configures the HTTP client for a `host` that starts with `http://` or `https://`.
    #[block]
    http_client_config: Option<HttpClientArguments>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        let host = DockerHost::parse(&self.host);
        host.map(drop)
            .map_err(|why| ArgumentError::new("host", why))
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let client = self.http_client_config.as_ref();
        unused(&self.host, client.map(|_| "http_client_config"))
    }

    fn client(&self) -> HttpClientArguments {
        self.http_client_config.clone().unwrap_or_default()
    }
}

/// Maps each container ID to its first target.
fn containers_by_id(targets: &[Target]) -> BTreeMap<&str, &Target> {
    let mut containers = BTreeMap::new();
    for target in targets.iter().collect::<BTreeSet<_>>() {
        let id = target.get(CONTAINER_ID).unwrap_or_default();
        // The ID becomes part of a URL path.
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            tracing::warn!(id, "skipping target without a valid {CONTAINER_ID} label");
            continue;
        }
        containers.entry(id).or_insert(target);
    }
    containers
}

/// The `loki.source.docker` component.
pub struct Component {
    /// The arguments that cannot change while the component runs.
    arguments: Arguments,
    host: DockerHost,
    feed: TargetFeed<HttpClient>,
    outputs: SharedFanout,
    ctx: ComponentContext,
}

/// State shared by all container readers.
struct SharedState {
    component: Arc<Component>,
    positions: PositionStore<2>,
    /// Positions imported from Alloy or Promtail, as Unix seconds by container ID.
    imported: HashMap<String, String>,
    output: SourceOutput,
    entries: Counter,
    errors: Counter,
    limits: RateLimitedLog,
    unread: UnreadCounters,
    inherited: Arc<InheritedPositions<2>>,
    list: watch::Sender<ContainerList>,
    /// Stops the readers of removed containers too.
    interrupt: CancellationToken,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        Ok(Self {
            host: DockerHost::parse(&arguments.host).map_err(|why| format!("host {why}"))?,
            feed: TargetFeed::new(
                HttpClient::for_log_streams(&arguments.client())?,
                std::mem::take(&mut arguments.targets),
                &ctx,
            ),
            outputs,
            arguments,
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
                self.feed.prepare_update(
                    change,
                    |arguments| &mut arguments.targets,
                    |arguments| self.new_client(arguments),
                )
            },
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let targets = self.feed.listed();
        let containers = containers_by_id(&targets).into_iter();
        let info = |(id, target): (&str, &Target)| {
            let pairs = [("id", id.to_owned()), ("labels", format!("{target:?}"))];
            let pairs = pairs.map(|(name, value)| (name.to_owned(), Value::from(value.as_str())));
            ("targets_info", pairs.into_iter().collect())
        };
        containers.map(info).collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let metric = |name, help| counter(&self.ctx, name, help);
        let shared = &SharedState {
            positions: PositionStore::open(self.ctx.services(), self.ctx.id(), NUMBER_NAMES)
                .await?,
            inherited: InheritedPositions::load(&self.ctx, NUMBER_NAMES).await,
            imported: self.imported().await?,
            output: SourceOutput::to(&self.ctx, self.outputs.clone()),
            entries: metric(
                "loki_source_docker_target_entries",
                "Log entries read from containers",
            ),
            errors: metric(
                "loki_source_docker_target_parsing_errors",
                "Container log messages that could not be parsed",
            ),
            limits: RateLimitedLog::for_component(&self.ctx),
            unread: UnreadCounters::new(&self.ctx),
            list: watch::Sender::default(),
            interrupt: CancellationToken::new(),
            component: self.clone(),
        };
        let mut readers = TargetTasks::new(|id, labels, stop| shared.read(id, labels, stop));

        let mut lists = ReaderSubscription::new(&self.feed, &self.ctx);
        loop {
            let list = tokio::select! {
                () = stop.cancelled() => break,
                error = readers.run() => return Err(error),
                list = lists.next_list() => list,
            };
            let listed = self.list_containers(&list);
            let containers = self.label_containers(&listed);
            let finishing = shared.set_list(listed, list.version);
            if !finishing.is_empty() {
                // They start as targets that are removed at once.
                let mut all = self.label_containers(&finishing);
                all.extend(containers.clone());
                readers.set(all);
            }
            readers.set(containers);
            shared.evict_positions(readers.keys(), list.is_pending);
        }

        let mut stopped = Box::pin(readers.stop());
        if self.ctx.reload_gate().end() == Some(ReaderEnd::ItemRemoved) {
            shared.list.send_modify(|list| list.targets.clear());
            tokio::select! {
                result = &mut stopped => return result,
                () = item_interrupted(&self.ctx) => {}
            }
        }
        shared.interrupt.cancel();
        stopped.await
    }
}

impl Component {
    /// Returns the client for new arguments, or `None` if others than its own have changed.
    fn new_client(&self, mut arguments: Arguments) -> Result<Option<HttpClient>, ComponentError> {
        let client = HttpClient::for_log_streams(&arguments.client())?;
        arguments
            .http_client_config
            .clone_from(&self.arguments.http_client_config);
        Ok((arguments == self.arguments).then_some(client))
    }

    fn label_containers(
        &self,
        targets: &BTreeMap<String, Target>,
    ) -> BTreeMap<String, StreamLabels> {
        let targets = targets.iter();
        targets
            .map(|(id, target)| (id.clone(), stream_labels(&self.arguments, target)))
            .collect()
    }

    /// Returns the target of each container, and reports the targets that name none.
    fn list_containers(&self, list: &TargetList<HttpClient>) -> BTreeMap<String, Target> {
        let mut containers = containers_by_id(&list.retained);
        containers.extend(containers_by_id(&list.listed));
        let is_dropped = |target: &Target| {
            let labels = stream_labels(&self.arguments, target);
            labels.iter().all(Option::is_none)
        };
        if containers.is_empty() && !list.listed.is_empty() {
            self.ctx
                .report_no_match(format!("no target has a container ID in {CONTAINER_ID}"));
        } else if !containers.is_empty() && containers.values().all(|target| is_dropped(target)) {
            let count = containers.len();
            self.ctx
                .report_no_match(format!("relabel_rules drops all {count} containers"));
        } else {
            self.ctx.report(Health::healthy("tailing container logs"));
            report_unusable(&self.ctx, &list.all(), CONTAINER_ID);
        }
        containers
            .into_iter()
            .map(|(id, target)| (id.to_owned(), target.clone()))
            .collect()
    }

    /// Imports positions from Alloy's storage directory, or else from `legacy_positions_file`.
    async fn imported(&self) -> Result<HashMap<String, String>, ComponentError> {
        let imported = positions_file::cursors_of_alloy(&self.ctx).await?;
        if !imported.is_empty() {
            return Ok(imported);
        }
        let path = &self.arguments.legacy_positions_file;
        let named = positions_file::read_named_file(&self.ctx, path).await?;
        Ok(positions_file::cursors_by_name(named))
    }
}

impl SharedState {
    /// Lets the positions of removed containers expire, and evicts the oldest beyond the limit.
    fn evict_positions<'a>(&self, present: impl Iterator<Item = &'a String>, is_pending: bool) {
        let keys: BTreeSet<u64> = present.flat_map(|id| position_keys(id)).collect();
        let limit = if is_pending {
            UNDISCOVERED_MAX
        } else {
            REMOVED_MAX
        };
        // Each container has one position per stream.
        self.positions
            .retain_latest(2 * limit, |key| keys.contains(&key));
        self.positions
            .set_targets((!is_pending).then(|| keys.into_iter().collect()));
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    #[tokio::test]
    async fn imports_promtail_positions() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("positions.yaml");
        let text = "positions:\n  /var/log/a: \"12\"\n  cursor-0b1c: \"1767312000\"\n";
        std::fs::write(&path, text).unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("loki.source.docker.a", services);
        let text = format!(
            "forward_to = []\ntargets = []\nhost = \"unix:///x\"\nlegacy_positions_file = {path:?}"
        );
        let arguments = support::testing::decode(&text).unwrap();
        let component = <Component as graph::Component>::build(arguments, ctx).unwrap();
        let imported = component.imported().await.unwrap();
        assert_eq!(
            imported,
            HashMap::from([("0b1c".to_owned(), "1767312000".to_owned())])
        );
    }

    #[test]
    fn targets_are_deduplicated_and_need_a_container_id() {
        let text = r#"forward_to = []
            host = "unix:///var/run/docker.sock"
            targets = [
                { __meta_docker_container_id = "b", port = "2" },
                { __meta_docker_container_id = "b", port = "1" },
                { __meta_docker_container_id = "../x" },
                { job = "x" },
            ]"#;
        let arguments: Arguments = support::testing::decode(text).unwrap();
        let containers = containers_by_id(&arguments.targets);
        assert_eq!(containers.len(), 1);
        assert_eq!(containers["b"].get("port"), Some("1"));
        for (text, words) in [
            ("host = \"docker\"", "requires a scheme"),
            (
                "host = \"tcp://h:1\"\nrefresh_interval = \"0s\"",
                "refresh_interval",
            ),
        ] {
            let text = format!("forward_to = []\ntargets = []\n{text}");
            let error = support::testing::decode::<Arguments>(&text)
                .map(drop)
                .unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
