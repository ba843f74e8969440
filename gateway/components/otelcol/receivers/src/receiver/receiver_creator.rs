//! Starts receivers for Kubernetes pods, from templates or `io.opentelemetry.discovery.*` annotations.
//!
//! It scrapes container ports if `output` has `metrics`, and reads container logs from
//! `/var/log/pods` if it has `logs`. It needs `list` and `watch` on pods. An invalid annotation
//! is reported as a failure, and a failed scrape shows its target as down. Neither affects the
//! other receivers.
//!
//! ```alloy
//! otelcol.receiver.receiver_creator "default" {
//!     node                = "node-1"
//!     default_annotations = {"io.opentelemetry.discovery.logs/enabled" = "true"}
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod annotations;
mod children;
mod handover;
mod log_slots;
mod scrape_jobs;
mod templates;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ::kubernetes::{ServerArguments, requests::watch_objects};
use engine::graph::{self, ComponentContext, ComponentError, Health};
use futures::{FutureExt, StreamExt};
use kube::{
    Api, ResourceExt,
    core::{ApiResource, DynamicObject, GroupVersionKind},
    runtime::watcher::{Config, Event},
};
use otelcol_shared::OutputBlock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::{
    children::PodReceivers,
    templates::{ReceiverTemplate, TemplateBlock},
};
use crate::polling::kubernetes;

/// How often the health of the started receivers is summarised.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// A watch that recovers yields no event, so its error expires after the longest backoff.
const FAILURE_LIFETIME: Duration = Duration::from_secs(65);

/// Arguments of `otelcol.receiver.receiver_creator`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// The node whose pods are watched. If empty, all pods are watched.
    #[attr(default)]
    node: String,
    /// Annotations that apply to every pod that does not set them itself.
    #[attr(default)]
    default_annotations: BTreeMap<String, String>,
    /// Types of receivers that annotations cannot start, such as `"redis"`.
    #[attr(default)]
    ignore_receivers: Vec<String>,
    /// Whether annotations start receivers.
    #[attr(default = true)]
    use_annotations: bool,
    /// Starts a receiver for each pod, port or container that matches a rule.
    #[block(name = "template")]
    templates: Vec<TemplateBlock>,
    /// Configures the connection to the API server.
    #[block(default)]
    client: ServerArguments,
    /// Where to send the metrics and logs.
    #[block]
    output: OutputBlock,
}

pub(crate) struct Component {
    arguments: Arguments,
    templates: Vec<ReceiverTemplate>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.client.access()?;
        // This marks the component as a source before it has any receiver.
        arguments.output.outputs(&ctx);
        let templates = arguments
            .templates
            .iter()
            .map(ReceiverTemplate::new)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            arguments,
            templates,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let _untrusted = self
            .ctx
            .services()
            .metrics_endpoints()
            .register_untrusted_jobs();
        let mut receivers = PodReceivers::open(&self.ctx, &self.arguments).await?;
        let result = stop
            .run_until_cancelled(self.watch_pods(&mut receivers).boxed())
            .await;
        receivers.stop(&self.arguments).await;
        result.unwrap_or(Ok(()))
    }
}

impl Component {
    async fn update_pod(&self, receivers: &mut PodReceivers, uid: &str, pod: Arc<DynamicObject>) {
        let output = &self.arguments.output;
        let mut requests = if self.arguments.use_annotations {
            annotations::requests(&pod, &self.arguments)
        } else {
            Vec::new()
        };
        templates::add_requests(&self.templates, &pod, &mut requests);
        requests.retain(|request| match request.log_key {
            Some(_) => !output.logs.is_empty(),
            None => !output.metrics.is_empty(),
        });
        receivers.update(uid, pod, requests).await;
    }

    async fn watch_pods(&self, receivers: &mut PodReceivers) -> Result<(), ComponentError> {
        let client = kubernetes::connect(&self.arguments.client).await?;
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Pod"));
        let config = match self.arguments.node.as_str() {
            "" => Config::default(),
            node => Config::default().fields(&format!("spec.nodeName={node}")),
        };
        let api = Api::<DynamicObject>::all_with(client, &resource);
        let mut events = watch_objects(api, config);

        let mut ticks = tokio::time::interval(HEALTH_INTERVAL);
        let mut listed = HashSet::new();
        let states = self.ctx.states().publisher();
        let mut failure: Option<(Instant, Health)> = None;
        loop {
            let event = tokio::select! {
                Some(event) = events.next() => event,
                _ = ticks.tick() => {
                    receivers.release_drained();
                    states.replace(receivers.states());
                    states.set_working(receivers.is_any_working());
                    self.ctx.report(match &failure {
                        Some((at, health)) if at.elapsed() < FAILURE_LIFETIME => health.clone(),
                        _ => receivers.health(),
                    });
                    continue;
                }
            };

            if !matches!(event, Ok(Event::Init)) {
                failure = None;
            }
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(pod) | Event::Apply(pod)) => {
                    let uid = pod.uid().unwrap_or_default();
                    self.update_pod(receivers, &uid, Arc::new(pod)).await;
                    listed.insert(uid);
                }
                Ok(Event::InitDone) => {
                    for (uid, pod) in receivers.inherited_pods() {
                        self.update_pod(receivers, &uid, pod).await;
                    }
                    receivers.retain(&listed).await;
                }
                Ok(Event::Delete(pod)) => {
                    let uid = pod.uid().unwrap_or_default();
                    listed.remove(&uid);
                    receivers.remove(&uid).await;
                }
                Err(error) => {
                    let component = &**self.ctx.id();
                    let message = format!("failed to watch pods: {error}");
                    tracing::warn!(component, "{message}");
                    failure = Some((Instant::now(), Health::unhealthy(message)));
                }
            }
        }
    }
}
