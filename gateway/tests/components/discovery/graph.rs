//! An engine with the discovery components and a sink that records targets.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderMap, Response, StatusCode, header},
};
use corten::{
    batch::MemoryBudget,
    graph::{
        ArgumentChange, Component, ComponentContext, ComponentError, ComponentUpdate, Definition,
        Engine, HealthState, NoExports, Stability, UpdateResult,
    },
    services::Services,
    telemetry::LogHandle,
};
use parking_lot::Mutex;
use syntax::SourceFile;
use test_support::eventually;
use tokio::task::JoinSet;

const TABLE: &[Definition] = &[
    Definition::component::<discovery::consul::Component>("discovery.consul", STABLE),
    Definition::component::<discovery::dns::Component>("discovery.dns", STABLE),
    Definition::component::<discovery::docker::Component>("discovery.docker", STABLE),
    Definition::component::<discovery::dockerswarm::Component>("discovery.dockerswarm", STABLE),
    Definition::component::<discovery::ec2::Component>("discovery.ec2", STABLE),
    Definition::component::<discovery::eureka::Component>("discovery.eureka", STABLE),
    Definition::component::<discovery::file::Component>("discovery.file", STABLE),
    Definition::component::<discovery::http::Component>("discovery.http", STABLE),
    Definition::component::<discovery::kubelet::Component>("discovery.kubelet", STABLE),
    Definition::component::<discovery::kubernetes::Component>("discovery.kubernetes", STABLE),
    Definition::component::<discovery::kuma::Component>("discovery.kuma", STABLE),
    Definition::component::<discovery::lightsail::Component>("discovery.lightsail", STABLE),
    Definition::component::<discovery::marathon::Component>("discovery.marathon", STABLE),
    Definition::component::<discovery::nerve::Component>("discovery.nerve", STABLE),
    Definition::component::<discovery::nomad::Component>("discovery.nomad", STABLE),
    Definition::component::<discovery::process::Component>("discovery.process", STABLE),
    Definition::component::<discovery::puppetdb::Component>("discovery.puppetdb", STABLE),
    Definition::component::<discovery::relabel::Component>("discovery.relabel", STABLE),
    Definition::component::<discovery::scaleway::Component>("discovery.scaleway", STABLE),
    Definition::component::<discovery::serverset::Component>("discovery.serverset", STABLE),
    Definition::component::<discovery::uyuni::Component>("discovery.uyuni", STABLE),
    Definition::component::<TargetSink>("test.sink", STABLE),
];

const STABLE: Stability = Stability::GenerallyAvailable;

pub(crate) type Target = BTreeMap<String, String>;

/// The latest targets of each sink, by ID. Tests use distinct IDs.
static GIVEN: Mutex<BTreeMap<String, Vec<Target>>> = Mutex::new(BTreeMap::new());

/// Each sink's updates, as the number of targets and whether discovery was pending.
static UPDATES: Mutex<BTreeMap<String, Vec<(usize, bool)>>> = Mutex::new(BTreeMap::new());

/// Records targets.
struct TargetSink(String);

fn record_targets(id: String, targets: Vec<Target>, is_pending: bool) {
    UPDATES
        .lock()
        .entry(id.clone())
        .or_default()
        .push((targets.len(), is_pending));
    GIVEN.lock().insert(id, targets);
}

/// A sink's updates so far, starting with its first arguments.
pub(crate) fn updates(label: &str) -> Vec<(usize, bool)> {
    UPDATES.lock()[&format!("test.sink.{label}")].clone()
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct SinkArguments {
    /// The targets.
    #[attr]
    targets: Vec<Target>,
}

impl Component for TargetSink {
    type Arguments = SinkArguments;
    type Exports = NoExports;

    fn build(arguments: SinkArguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let id = ctx.id().to_string();
        record_targets(id.clone(), arguments.targets, ctx.was_discovery_pending());
        Ok(Self(id))
    }

    fn update(&self, change: ArgumentChange<'_, SinkArguments>) -> UpdateResult {
        let id = self.0.clone();
        let targets = change.new.targets.clone();
        let is_pending = change.is_discovery_pending;
        Ok(Some(ComponentUpdate::new(move || {
            record_targets(id, targets, is_pending)
        })))
    }

    fn exports(&self) -> NoExports {
        NoExports
    }
}

/// A graph that runs until it is dropped.
pub(crate) struct TestGraph {
    engine: Arc<Engine>,
    services: Services,
    _tasks: JoinSet<()>,
}

impl TestGraph {
    /// Runs a configuration.
    pub(crate) async fn run(text: &str) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let engine = Arc::new(Engine::new(TABLE, STABLE, services.clone()));
        let mut tasks = JoinSet::new();
        let followed = engine.clone();
        tasks.spawn(async move { followed.follow().await });
        let graph = Self {
            engine,
            services,
            _tasks: tasks,
        };
        graph.load(text).await;
        graph
    }

    /// Reloads with this configuration.
    pub(crate) async fn load(&self, text: &str) {
        let files = [SourceFile::new("test.alloy", text)];
        if let Err(diagnostics) = self.engine.load(&files).await {
            panic!("{}", diagnostics.render());
        }
    }

    /// Attempts a reload that must fail.
    pub(crate) async fn fail_to_load(&self, text: &str) {
        let files = [SourceFile::new("test.alloy", text)];
        self.engine.load(&files).await.unwrap_err();
    }

    /// Returns the errors of an invalid configuration.
    pub(crate) async fn refuse(text: &str) -> String {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let engine = Engine::new(TABLE, STABLE, services);
        let loaded = engine.load(&[SourceFile::new("test.alloy", text)]).await;
        loaded.expect_err(text).render()
    }

    /// Whether a component works without any failure, and its health message.
    pub(crate) async fn health(&self, id: &str) -> (bool, String) {
        let view = self.engine.view().await;
        let node = view.into_iter().find(|node| *node.id == *id).unwrap();
        (
            node.health.state == HealthState::Healthy && node.failure.is_none(),
            node.failure.unwrap_or(node.health.message),
        )
    }

    /// The lines of `/metrics` that begin with `name`.
    pub(crate) fn metrics(&self, name: &str) -> String {
        let text = self.services.metrics().encode().unwrap();
        text.lines().filter(|line| line.starts_with(name)).collect()
    }
}

/// A sink's latest targets.
pub(crate) fn given(label: &str) -> Vec<Target> {
    let given = GIVEN.lock();
    given
        .get(&format!("test.sink.{label}"))
        .cloned()
        .unwrap_or_default()
}

/// Waits until a sink's targets have these values of a label.
pub(crate) async fn until_given(sink: &str, label: &str, expected: &[&str]) {
    let values = || -> Vec<String> {
        let value = |target: &Target| target.get(label).cloned().unwrap_or_default();
        given(sink).iter().map(value).collect()
    };
    eventually(async || values() == expected).await;
}

/// A request that the server received.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl ReceivedRequest {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }
}

/// A scripted HTTP server on loopback that records its requests.
pub(crate) struct MockServer {
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    _tasks: JoinSet<()>,
}

impl MockServer {
    pub(crate) async fn start(
        script: impl Fn(&ReceivedRequest) -> Response<Body> + Clone + Send + Sync + 'static,
    ) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
        let log = requests.clone();

        let handler = move |request: Request| {
            let script = script.clone();
            let log = log.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
                let received = ReceivedRequest {
                    path: head.uri.to_string(),
                    headers: head.headers,
                    body: String::from_utf8(body.to_vec()).unwrap(),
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
            url,
            requests,
            _tasks: tasks,
        }
    }

    /// All requests so far.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().clone()
    }
}

/// A JSON response.
pub(crate) fn json(body: impl Into<String>) -> Response<Body> {
    Response::builder()
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body.into()))
        .unwrap()
}

/// An empty response.
pub(crate) fn status(code: u16) -> Response<Body> {
    Response::builder()
        .status(StatusCode::from_u16(code).unwrap())
        .body(Body::empty())
        .unwrap()
}

/// A redirect.
pub(crate) fn redirect(location: &str) -> Response<Body> {
    Response::builder()
        .status(302)
        .header(header::LOCATION, location)
        .body(Body::empty())
        .unwrap()
}
