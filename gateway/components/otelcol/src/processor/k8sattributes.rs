//! Adds to the resource of everything that passes what a Kubernetes cluster knows of the pod that sent it.
//!
//! Which pod that is, is seen by the address of the client, or by attributes that the resource has already.
//! What it has already stays as it is. Pods are watched once for all components with the same `filter`, and
//! only what is added is kept of them.
//!
//! What arrives before the pods have been listed waits for that, as long as `wait_for_metadata_timeout` at
//! most. So does, for two seconds at most, what a pod sends before its cluster knows its address. Another
//! client who is no pod waits once, too.
//!
//! ```alloy
//! otelcol.processor.k8sattributes "default" {
//!     extract {
//!         metadata = ["k8s.namespace.name", "k8s.pod.name"]
//!     }
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod arguments;
mod association;
mod cluster;
mod enricher;
mod image;
mod metadata;
mod object;
mod patience;
mod rules;
mod table;
mod view;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use common::meters;
use engine::{
    batch::{Batch, Consumer, Effects, Refusal},
    graph::{ComponentContext, Health, Port, Processing, Processor},
};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use self::{
    arguments::{AuthType, Exclude, Extract, Filter, PodAssociation},
    cluster::Cluster,
    enricher::Enricher,
    view::Status,
};
use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    edited::{Edited, replace, request},
};

/// How often pods that are gone are looked for, when nothing else happens.
const TIDY_INTERVAL: Duration = Duration::from_secs(30);

/// What is added, and how it is found out.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub struct Arguments {
    /// How the API server is asked: as the `serviceAccount` of Corten's own pod, as a `kubeConfig` says, or with
    /// `none` without credentials.
    #[attr(default = AuthType::ServiceAccount)]
    auth_type: AuthType,
    /// Whether nothing is added but `k8s.pod.ip`, the address of the client. The cluster is not asked then.
    #[attr(default = false)]
    passthrough: bool,
    /// What is added.
    #[block(default)]
    extract: Extract,
    /// Which pods are looked at.
    #[block(default)]
    filter: Filter,
    /// By what a resource is recognised as that of a pod. The first one counts of which the resource has all.
    /// Without any it is the attribute `k8s.pod.ip` or `ip`, the address of the client, or a `host.name` that
    /// is an address.
    #[block(name = "pod_association")]
    pod_associations: Vec<PodAssociation>,
    /// Pods to whose telemetry nothing is added. If none is named, these are Jaeger's.
    #[block(default)]
    exclude: Exclude,
    /// Whether clients are told to come again until the pods are known. Otherwise telemetry goes on without
    /// attributes if it takes longer than `wait_for_metadata_timeout`.
    #[attr(default = false)]
    wait_for_metadata: bool,
    /// How long telemetry waits until the pods are known.
    #[attr(default = "10s")]
    wait_for_metadata_timeout: Duration,
    /// Has no effect: nothing needs to be gone through again here.
    #[attr]
    watch_sync_period: Option<Duration>,
    /// How long a pod that is gone is remembered, for what it has sent last.
    #[attr(default = "2m")]
    pod_delete_grace_period: Duration,
    /// Where everything goes.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let is_resynced = self
            .watch_sync_period
            .is_some_and(|period| !period.is_zero());
        [
            (
                self.auth_type == AuthType::Tls,
                "auth_type",
                "is taken as serviceAccount: there is no argument that names a certificate",
            ),
            (
                is_resynced,
                "watch_sync_period",
                "has no effect: nothing needs to be gone through again here",
            ),
        ]
        .into_iter()
        .filter_map(|(is_so, name, why)| is_so.then_some((name, why)))
        .collect()
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes batches.
    #[attr]
    input: ConsumerHandle,
}

/// Adds what is known of pods, and hands on.
pub type Component = Processing<Pods>;

/// What is known of pods.
pub struct Pods {
    ctx: ComponentContext,
    arguments: Arguments,
    enricher: Enricher,
    state: watch::Sender<State>,
    ways: Gauge,
}

impl Processor for Pods {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let misses = meters::counter(
            ctx,
            "otelcol_otelsvc_k8s_ip_lookup_miss",
            "Resources whose pod is not known",
        );
        let ways = "Addresses, UIDs and the like by which pods are found";
        Ok(Self {
            enricher: Enricher::new(&arguments, misses)?,
            state: watch::Sender::default(),
            ways: meters::gauge(ctx, "otelcol_otelsvc_k8s_pod_table_size", ways),
            arguments,
            ctx: ctx.clone(),
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        self.ready().await?;
        let (items, client) = (batch.items(), batch.context.client);
        let (signal, body) = request(batch)?;
        match self.enricher.enrich(signal, &body, client).await {
            Some(body) => replace(batch, ctx, Edited { body, items }),
            None => Ok(()),
        }
    }

    async fn run(&self, _: &ComponentContext, stop: CancellationToken) -> Result<(), String> {
        let ended = match self.arguments.passthrough {
            true => {
                self.keep(None);
                self.state.send_replace(State::Ready);
                stop.cancelled().await;
                Ok(())
            }
            false => stop
                .run_until_cancelled(self.look())
                .await
                .unwrap_or(Ok(())),
        };
        self.state.send_replace(match ended {
            // It is tried again, and what comes meanwhile goes on as it would without the cluster.
            Err(_) if !self.arguments.wait_for_metadata => State::Ready,
            Err(_) => State::Waiting,
            Ok(()) => State::Ended,
        });
        ended
    }
}

/// Whether telemetry can be handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// It waits until the pods are known.
    #[default]
    Waiting,
    Ready,
    /// Nobody will know them any more.
    Ended,
}

/// The cluster that a component looks at. With other arguments it goes on with what is known already.
type Kept = Mutex<Option<Arc<Cluster>>>;

impl Pods {
    fn keep(&self, cluster: Option<Arc<Cluster>>) {
        let kept = self.ctx.reload_state::<Kept>();
        *kept.lock().unwrap_or_else(PoisonError::into_inner) = cluster;
    }

    /// Looks at the cluster for as long as it is there.
    async fn look(&self) -> Result<(), String> {
        let sight = self.arguments.filter.sight(self.arguments.auth_type)?;
        let cluster = Cluster::seen(&sight);
        let table = self.enricher.table();
        cluster.show(table, &self.enricher.wanted()).await?;
        self.enricher.see(cluster.view());
        self.keep(Some(cluster.clone()));
        let mut status = cluster.view().status();
        self.wait_for_pods(&mut status).await;
        self.state.send_replace(State::Ready);
        loop {
            let problem = status.borrow_and_update().problem.clone();
            self.ctx.report(match problem {
                Some(problem) => Health::unhealthy(problem),
                None => Health::healthy(""),
            });
            self.ways
                .set(i64::try_from(table.tidy()).unwrap_or(i64::MAX));
            // An error means that time is up, and that it is to be tidied again.
            let _ = timeout(TIDY_INTERVAL, status.changed()).await;
        }
    }

    /// Waits until it is known which pods there are; not for ever, unless that is wanted.
    async fn wait_for_pods(&self, status: &mut watch::Receiver<Status>) {
        let limit = self.arguments.wait_for_metadata_timeout;
        let is_settled = |status: &Status| status.expected.is_empty();
        let _ = timeout(limit, status.wait_for(is_settled)).await;
        while self.arguments.wait_for_metadata && !status.borrow().has_pods {
            let why = status.borrow_and_update().problem.clone();
            let why = why.unwrap_or_else(|| "the API server does not answer".to_owned());
            self.ctx.report(Health::unhealthy(format!(
                "the pods are not known yet: {why}"
            )));
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until telemetry can be handled.
    async fn ready(&self) -> Result<(), Refusal> {
        let mut state = self.state.subscribe();
        let decided = state.wait_for(|state| *state != State::Waiting);
        let decided = timeout(self.arguments.wait_for_metadata_timeout, decided).await;
        let goes_on = match decided {
            Ok(state) => state.is_ok_and(|state| *state == State::Ready),
            Err(_) => !self.arguments.wait_for_metadata,
        };
        if goes_on {
            return Ok(());
        }
        let message = "it is not known yet which pods there are";
        Err(Refusal::unavailable("metadata", message))
    }
}

#[cfg(test)]
mod tests;
