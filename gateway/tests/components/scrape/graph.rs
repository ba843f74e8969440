//! An engine with `prometheus.scrape` and a sink that records samples.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Router, body::Body, extract::Request, http::HeaderMap, response::Response};
use corten::{
    batch::{Batch, ConsumeFuture, Consumer, MemoryBudget, Refusal, StagedWrites},
    graph::{Component, ComponentContext, ComponentError, Definition, Engine, Stability},
    services::Services,
    telemetry::LogHandle,
};
use otelcol_exporters::exporter::prometheus as from_otlp;
use otelcol_processors::processor::transform;
use otelcol_receivers::receiver::prometheus as to_otlp;
use parking_lot::Mutex;
use prometheus_integrations::{
    exporter::{self, ExporterComponent},
    operator,
};
use prometheus_pipeline::{MetricsReceiver, ReceiverExports, relabel, scrape};
use protos::prometheus::{is_stale, series};
use syntax::SourceFile;
use tokio::task::JoinSet;

const TABLE: &[Definition] = &[
    Definition::component::<from_otlp::Component>("otelcol.exporter.prometheus", STABLE),
    Definition::component::<transform::Component>("otelcol.processor.transform", STABLE),
    Definition::component::<to_otlp::Component>("otelcol.receiver.prometheus", STABLE),
    Definition::component::<ExporterComponent<exporter::redis::RedisSource>>(
        "prometheus.exporter.redis",
        STABLE,
    ),
    Definition::component::<exporter::own::Component>("prometheus.exporter.self", STABLE),
    Definition::component::<exporter::r#static::Component>("prometheus.exporter.static", STABLE),
    Definition::component::<ExporterComponent<exporter::statsd::StatsdServer>>(
        "prometheus.exporter.statsd",
        STABLE,
    ),
    Definition::component::<operator::servicemonitors::Component>(
        "prometheus.operator.servicemonitors",
        STABLE,
    ),
    Definition::component::<relabel::Component>("prometheus.relabel", STABLE),
    Definition::component::<scrape::Component>("prometheus.scrape", STABLE),
    Definition::component::<SampleSink>("test.sink", STABLE),
];

const STABLE: Stability = Stability::GenerallyAvailable;

/// A sample that arrived.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedSample {
    pub(crate) labels: BTreeMap<String, String>,
    /// `None` for a staleness marker.
    pub(crate) value: Option<f64>,
    pub(crate) timestamp: i64,
}

impl ReceivedSample {
    pub(crate) fn name(&self) -> &str {
        &self.labels["__name__"]
    }
}

/// The samples of each sink, by ID. Tests use distinct IDs.
static GIVEN: Mutex<BTreeMap<String, Vec<ReceivedSample>>> = Mutex::new(BTreeMap::new());

/// Records samples, optionally refusing the first batches. A batch with the metric
/// `refused_by_sink` is invalid.
struct SampleSink {
    ctx: ComponentContext,
    refusals: Mutex<u64>,
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct SinkArguments {
    /// The number of batches to refuse.
    #[attr(default = 0)]
    refusals: u64,
}

impl Component for SampleSink {
    type Arguments = SinkArguments;
    type Exports = ReceiverExports;

    fn build(arguments: SinkArguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            ctx,
            refusals: Mutex::new(arguments.refusals),
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for SampleSink {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut refusals = self.refusals.lock();
            if *refusals > 0 {
                *refusals -= 1;
                return Err(Refusal::unavailable("full", "the queue is full"));
            }
            let body = batch.payload.prometheus()?.body();
            if series(body).any(|series| series.labels().get("__name__") == "refused_by_sink") {
                return Err(Refusal::invalid("invalid", "the metric is not allowed"));
            }
            let mut given = GIVEN.lock();
            let given = given.entry(self.ctx.id().to_string()).or_default();
            for series in series(body) {
                let labels: BTreeMap<String, String> = series
                    .labels()
                    .iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect();
                for sample in series.samples() {
                    given.push(ReceivedSample {
                        labels: labels.clone(),
                        value: (!is_stale(sample.value)).then_some(sample.value),
                        timestamp: sample.timestamp,
                    });
                }
            }
            Ok(StagedWrites::nothing())
        })
    }
}

/// A graph that runs until it is dropped.
pub(crate) struct TestGraph {
    engine: Arc<Engine>,
}

impl TestGraph {
    /// Runs a configuration.
    pub(crate) async fn run(text: &str) -> Self {
        let services = Services::new(MemoryBudget::new(64 << 20), LogHandle::start());
        Self::run_with(text, services).await
    }

    /// Runs a configuration with these services.
    pub(crate) async fn run_with(text: &str, services: Services) -> Self {
        let graph = Self {
            engine: Arc::new(Engine::new(TABLE, STABLE, services)),
        };
        graph.load(text).await;
        graph
    }

    /// Reloads with this configuration.
    pub(crate) async fn load(&self, text: &str) {
        if let Err(diagnostics) = self
            .engine
            .load(&[SourceFile::new("test.alloy", text)])
            .await
        {
            panic!("{}", diagnostics.render());
        }
    }

    /// Returns the errors of an invalid configuration.
    pub(crate) async fn refuse(text: &str) -> String {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let engine = Engine::new(TABLE, STABLE, services);
        let loaded = engine.load(&[SourceFile::new("test.alloy", text)]).await;
        loaded.expect_err(text).render()
    }

    /// A scrape component's debug information.
    pub(crate) async fn debug_info(&self, label: &str) -> serde_json::Value {
        let id = format!("prometheus.scrape.{label}");
        self.detail(&id).await.1
    }

    /// A component's health message and debug information.
    pub(crate) async fn detail(&self, id: &str) -> (String, serde_json::Value) {
        let detail = self.engine.detail(id).await.unwrap();
        (
            detail.view.health.message,
            syntax::status::statements_to_json(&detail.debug_info),
        )
    }

    /// Stops everything.
    pub(crate) async fn stop(&self) {
        self.engine.stop().await;
    }
}

/// A configuration that scrapes these targets into a sink. The timeout allows for a busy host: a
/// scrape that times out marks its series stale.
pub(crate) fn config(label: &str, targets: &[String], arguments: &str) -> String {
    format!(
        "test.sink \"{label}\" {{ }}\n\
         prometheus.scrape \"{label}\" {{\n\
         targets = [{}]\n\
         forward_to = [test.sink.{label}.receiver]\n\
         scrape_interval = \"600ms\"\n\
         scrape_timeout = \"500ms\"\n\
         {arguments}\n}}",
        targets.join(", ")
    )
}

/// The samples with this name that a sink has received.
pub(crate) fn given(label: &str, name: &str) -> Vec<ReceivedSample> {
    let given = GIVEN.lock();
    let all = given
        .get(&format!("test.sink.{label}"))
        .cloned()
        .unwrap_or_default();
    all.into_iter()
        .filter(|sample| sample.name() == name)
        .collect()
}

/// The value of the last sample with this name. `Some(None)` is a staleness marker.
pub(crate) fn last(label: &str, name: &str) -> Option<Option<f64>> {
    given(label, name).last().map(|sample| sample.value)
}

/// A request that a target received.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
}

/// A scripted scrape target on loopback.
pub(crate) struct MockTarget {
    pub(crate) address: String,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    _tasks: JoinSet<()>,
}

impl MockTarget {
    pub(crate) async fn start(
        script: impl Fn(&ReceivedRequest) -> Response<Body> + Clone + Send + Sync + 'static,
    ) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let requests: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
        let log = requests.clone();

        let handler = move |request: Request| {
            let script = script.clone();
            let log = log.clone();
            async move {
                let received = ReceivedRequest {
                    path: request.uri().to_string(),
                    headers: request.headers().clone(),
                };
                log.lock().push(received.clone());
                script(&received)
            }
        };

        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            axum::serve(listener, Router::new().fallback(handler))
                .await
                .unwrap();
        });
        Self {
            address,
            requests,
            _tasks: tasks,
        }
    }

    /// A target whose body can be changed. It returns 503 if the body is `None`.
    pub(crate) async fn changing(first: &str) -> (Self, Arc<Mutex<Option<String>>>) {
        let text = Arc::new(Mutex::new(Some(first.to_owned())));
        let served = text.clone();
        let exposer = Self::start(move |_| match &*served.lock() {
            Some(text) => build_response("text/plain; version=0.0.4", text.clone()),
            None => Response::builder().status(503).body(Body::empty()).unwrap(),
        })
        .await;
        (exposer, text)
    }

    /// All requests so far.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().clone()
    }

    /// This target as a configuration object, with additional labels.
    pub(crate) fn target(&self, labels: &str) -> String {
        format!("{{\"__address__\" = \"{}\", {labels}}}", self.address)
    }
}

/// A response with this content type.
pub(crate) fn build_response(kind: &str, body: impl Into<Body>) -> Response<Body> {
    Response::builder()
        .header("content-type", kind)
        .body(body.into())
        .unwrap()
}
