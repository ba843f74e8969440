//! Writes the `AlertmanagerConfig` resources of a Kubernetes cluster to Mimir's Alertmanager,
//! merged with a global configuration.
//!
//! It uses the cluster that Corten runs in, or the one in `KUBECONFIG`. Only one node of a Corten
//! cluster writes. Invalid resources are skipped. Reading referenced secrets requires `get` and
//! `watch` on `secrets` and `configmaps`. Certificates are sent inline, because Mimir reads no
//! files.
//!
//! ```alloy
//! mimir.alerts.kubernetes "default" {
//!     address       = "http://mimir:9009"
//!     global_config = `{route: {receiver: nobody}, receivers: [{name: nobody}]}`
//! }
//! ```

mod check;
mod merge;
mod receivers;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::graph::{self, ComponentContext, ComponentError, Health};
use k8s_openapi::api::core::v1::Namespace;
use kubernetes::{
    ApiServerConfig, ApiServerConnection, RejectedResource, RejectionReporter, SelectorBlock,
    labels::namespace,
    references::{ObjectReference, ReferenceCache},
    ruler,
    watch::{WatchEventCounters, WatchFactory, WatchSelector, WatchStatus, join},
};
use merge::{AlertmanagerConfig, MatcherStrategy, MergedConfig, merge};
use prometheus_client::metrics::counter::Counter;
use serde_json::{Value as Json, json};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    component_metrics::counter,
    sharding::LocalShard,
};
use syntax::{Secret, stdlib::parse_yaml};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use transport::backoff::Backoff;

/// Debounce delay: resources often change in bursts.
const PAUSE: Duration = Duration::from_millis(200);

/// The event action for a rejected resource, as in the Prometheus Operator.
const ACTION: &str = "SelectingAlertmanagerConfigResources";

/// The backoff after a failed update.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// An attempt to write the configuration.
struct ConfigWrite {
    body: Bytes,
    error: Option<String>,
    /// When to send the same body again. A different body is sent immediately.
    repeat_at: Instant,
}

/// Arguments of `mimir.alerts.kubernetes`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// URL of Mimir.
    #[attr]
    address: String,
    /// Base Alertmanager configuration in YAML. It must have a `route`.
    #[attr]
    global_config: Secret,
    /// Notification templates, by file name.
    #[attr(default)]
    template_files: BTreeMap<String, String>,
    /// How often to rewrite an unchanged configuration, to undo external changes.
    #[attr(default = "5m")]
    sync_interval: Duration,
    #[squash]
    client: HttpClientArguments,
    /// Selects the resources to use.
    #[block(default)]
    alertmanagerconfig_selector: SelectorBlock,
    /// Selects the namespaces to read resources from.
    #[block(default)]
    alertmanagerconfig_namespace_selector: SelectorBlock,
    /// Configures which alerts a resource's routes match.
    #[block(default)]
    alertmanagerconfig_matcher: MatcherBlock,
}

/// Configures which alerts a resource's routes match.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MatcherBlock {
    /// `OnNamespace` matches alerts whose `namespace` label is the resource's namespace.
    /// `OnNamespaceExceptForAlertmanagerNamespace` does the same, but resources in
    /// `alertmanager_namespace` match all alerts. `None` matches all alerts.
    #[attr(default = "OnNamespace")]
    strategy: String,
    /// The namespace whose resources match all alerts.
    #[attr(default)]
    alertmanager_namespace: String,
}

impl MatcherBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.read().map(drop)
    }

    fn read(&self) -> Result<MatcherStrategy, ArgumentError> {
        match self.strategy.as_str() {
            "OnNamespace" => Ok(MatcherStrategy::OnNamespace),
            "None" => Ok(MatcherStrategy::None),
            "OnNamespaceExceptForAlertmanagerNamespace" => {
                match self.alertmanager_namespace.as_str() {
                    "" => Err(ArgumentError::new(
                        "alertmanager_namespace",
                        "must be set when strategy is OnNamespaceExceptForAlertmanagerNamespace",
                    )),
                    namespace => Ok(MatcherStrategy::OnNamespaceExcept(namespace.to_owned())),
                }
            }
            _ => Err(ArgumentError::new(
                "strategy",
                "must be OnNamespace, OnNamespaceExceptForAlertmanagerNamespace or None",
            )),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let endpoint = self.client.at(&self.address);
        endpoint.map_err(|why| ArgumentError::new("address", why))?;
        if self.sync_interval.is_zero() {
            return Err(ArgumentError::new("sync_interval", "must be above zero"));
        }
        let common = self.common();
        common
            .map(drop)
            .map_err(|why| ArgumentError::new("global_config", why))
    }

    /// Parses `global_config` into JSON.
    fn common(&self) -> Result<Json, ComponentError> {
        // Report only the error's position, because the content is secret.
        let error_location = |why: String| why.split(": ").take(2).collect::<Vec<_>>().join(": ");
        let common = parse_yaml(self.global_config.expose()).map_err(error_location)?;
        let common = ruler::json(&common);
        match common.get("route") {
            Some(Json::Object(_)) => Ok(common),
            _ => Err("needs a route".into()),
        }
    }
}

/// Keeps Mimir's Alertmanager up to date.
pub struct Component {
    arguments: Arguments,
    common: Json,
    strategy: MatcherStrategy,
    client: ruler::RulerClient,
    updates: Counter,
    failures: Counter,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let (url, client) = arguments.client.at(&arguments.address)?;
        let url = url.to_string();
        let strategy = arguments.alertmanagerconfig_matcher.read();
        Ok(Self {
            client: ruler::RulerClient {
                client: HttpClient::new(&client)?,
                url: format!("{}/api/v1/alerts", url.trim_end_matches('/')),
                tenant: None,
            },
            common: arguments.common()?,
            strategy: strategy.map_err(|error| error.message)?,
            updates: counter(
                &ctx,
                "mimir_alerts_events",
                "Number of Alertmanager configuration updates",
            ),
            failures: counter(
                &ctx,
                "mimir_alerts_events_failed",
                "Number of failed Alertmanager configuration updates",
            ),
            arguments,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let access = ApiServerConfig::usual();
        let elsewhere = "another cluster node is syncing the configuration";
        LocalShard::run_on_one_node(&self.ctx, elsewhere, &stop, || self.follow(&access)).await
    }
}

impl Component {
    /// Watches the cluster until a watch fails.
    async fn follow(&self, access: &ApiServerConfig) -> Result<(), ComponentError> {
        let status = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let connection = ApiServerConnection::to(access).await?;
        let references = ReferenceCache::new(connection.client().clone(), status.clone());
        let refusals = RejectionReporter::new(connection.client(), self.ctx.id());
        let mut watches = WatchFactory {
            connection: &connection,
            watch_status: &status,
            tasks: &mut tasks,
        };

        let label = |block: &SelectorBlock| {
            let label = block.selector()?.to_string();
            Ok::<_, ComponentError>(WatchSelector {
                label,
                ..WatchSelector::default()
            })
        };
        let events = WatchEventCounters::default();
        let resources = label(&self.arguments.alertmanagerconfig_selector)?;
        let resources = watches.everywhere::<AlertmanagerConfig>(&resources, &events);
        let namespaces = label(&self.arguments.alertmanagerconfig_namespace_selector)?;
        // Watching namespaces needs an extra permission, so skip it without a selector.
        let namespaces = (!namespaces.label.is_empty())
            .then(|| watches.everywhere::<Namespace>(&namespaces, &events));

        let mut backoff = BACKOFF;
        let mut last_write: Option<ConfigWrite> = None;
        let mut problems = BTreeMap::new();
        loop {
            let all = async {
                let resources = resources.objects().await;
                let namespaces = match &namespaces {
                    Some(namespaces) => Some(namespaces.objects().await),
                    None => None,
                };
                (resources, namespaces)
            };
            let (mut resources, namespaces) = tokio::select! {
                biased;
                all = all => all,
                () = status.changed() => {
                    if let Some(problem) = status.problem() {
                        self.ctx.report(Health::unhealthy(problem));
                    }
                    continue;
                }
                _ = tasks.join_next() => return Err("a Kubernetes watch ended unexpectedly".into()),
            };

            resources.retain(|_, resource| {
                let key = join("", namespace(kube::Resource::meta(&**resource)));
                let namespaces = namespaces.as_ref();
                namespaces.is_none_or(|namespaces| namespaces.contains_key(&key))
            });
            let find = |reference: &ObjectReference| references.find(reference);
            let merged = merge(&self.common, &resources, &self.strategy, &find)?;
            let read: HashSet<&ObjectReference> = merged.read.iter().map(|(it, _)| it).collect();
            references.retain(|reference| read.contains(reference));
            if merged.is_early() {
                status.changed().await;
                continue;
            }
            // Writing without the resources that use an unread reference would remove valid routes.
            if let Some(why) = references.unanswered() {
                let why = format!("skipping the Alertmanager configuration update: {why}");
                self.ctx.report(Health::unhealthy(why));
                status.changed().await;
                continue;
            }

            for (key, why) in &merged.problems {
                if problems.get(key) != Some(why) {
                    tracing::warn!(component = %self.ctx.id(), "AlertmanagerConfig {key}: {why}");
                }
            }
            problems.clone_from(&merged.problems);
            let refused = problems.iter().filter_map(|(key, why)| {
                let resource = resources.get(key)?;
                Some(RejectedResource::new(&**resource, ACTION, why))
            });
            refusals.replace_all(refused.collect());

            let body = self.body(&merged)?;
            let write = match last_write.take() {
                Some(write) if write.body == body && Instant::now() < write.repeat_at => write,
                _ => self.write_config(body, &mut backoff).await,
            };
            self.report(&merged, write.error.clone().or_else(|| status.problem()));

            let repeat_at = write.repeat_at;
            last_write = Some(write);
            tokio::select! {
                () = sleep_until(repeat_at) => {}
                () = status.changed() => sleep(PAUSE).await,
            }
        }
    }

    /// Sends a configuration to Mimir, and schedules the next sync or the retry.
    async fn write_config(&self, body: Bytes, backoff: &mut Backoff) -> ConfigWrite {
        let context = "failed to write the Alertmanager configuration";
        let result = self.client.write(context, &[], body.clone()).await;
        self.updates.inc();
        self.failures.inc_by(u64::from(result.is_err()));

        let error = result.err().map(|error| error.to_string());
        let delay = match &error {
            None => {
                backoff.reset();
                self.arguments.sync_interval
            }
            Some(why) => {
                let delay = backoff.next_delay();
                tracing::warn!(component = %self.ctx.id(), "{why}; retrying in {delay:.1?}");
                delay
            }
        };
        ConfigWrite {
            body,
            error,
            repeat_at: Instant::now() + delay,
        }
    }

    /// Builds the request body. JSON is valid YAML.
    fn body(&self, merged: &MergedConfig) -> Result<Bytes, ComponentError> {
        let config = serde_json::to_string_pretty(&merged.config);
        let config = config?;
        let body = json!({
            "template_files": self.arguments.template_files,
            "alertmanager_config": config,
        });
        Ok(body.to_string().into())
    }

    fn report(&self, merged: &MergedConfig, problem: Option<String>) {
        let broken = merged.problems.iter().next();
        let broken = broken.map(|(key, why)| format!("AlertmanagerConfig {key}: {why}"));
        self.ctx.report(match problem.or(broken) {
            Some(problem) => Health::unhealthy(problem),
            None => Health::healthy(format!("synced {} resources", merged.count)),
        });
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn rejects_invalid_arguments() {
        let with = |more: &str| {
            let route =
                "global_config = \"route:\\n  receiver: a\\nglobal:\\n  smtp_require_tls: false\"";
            decode::<Arguments>(&format!("address = \"http://mimir\"\n{route}\n{more}"))
        };
        let arguments = with("").unwrap();
        let common =
            json!({ "route": { "receiver": "a" }, "global": { "smtp_require_tls": false } });
        assert_eq!(arguments.common().unwrap(), common);
        let strategy = "OnNamespaceExceptForAlertmanagerNamespace";
        for (more, words) in [
            (
                format!("alertmanagerconfig_matcher {{\n strategy = \"{strategy}\"\n}}"),
                "alertmanager_namespace",
            ),
            (
                "alertmanagerconfig_matcher {\n strategy = \"none\"\n}".to_owned(),
                "must be OnNamespace",
            ),
            ("sync_interval = \"0s\"".to_owned(), "above zero"),
        ] {
            let error = with(&more).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        let error = decode::<Arguments>("address = \"http://mimir\"\nglobal_config = \"a: 1\"");
        assert!(error.unwrap_err().contains("needs a route"));
    }
}
