//! Test components that record their lifecycle, and helper functions.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use config::{import, remote};
use corten::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, MemoryBudget, OtlpPayload, Payload, Refusal,
        StagedWrites,
    },
    graph::{
        Component, ComponentContext, ComponentError, ConsumerHandle, Definition, Engine,
        HealthState, NoExports, ReloadSummary, Stability, standard_library,
    },
    services::Services,
    telemetry::LogHandle,
};
use parking_lot::Mutex;
use protos::Signal;
use syntax::SourceFile;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) const TABLE: &[Definition] = &[
    Definition::import::<import::file::Component>("import.file", Stability::GenerallyAvailable),
    Definition::import::<import::git::Component>("import.git", Stability::GenerallyAvailable),
    Definition::import::<import::http::Component>("import.http", Stability::GenerallyAvailable),
    Definition::import::<import::string::Component>("import.string", Stability::GenerallyAvailable),
    Definition::fetching::<remote::http::Component>("remote.http", Stability::GenerallyAvailable),
    Definition::fetching::<remote::kubernetes::configmap::Component>(
        "remote.kubernetes.configmap",
        Stability::GenerallyAvailable,
    ),
    Definition::fetching::<remote::kubernetes::secret::Component>(
        "remote.kubernetes.secret",
        Stability::GenerallyAvailable,
    ),
    Definition::fetching::<remote::s3::Component>("remote.s3", Stability::GenerallyAvailable),
    Definition::fetching::<remote::vault::Component>("remote.vault", Stability::GenerallyAvailable),
    Definition::component::<FileReader>("test.reader", Stability::GenerallyAvailable).deferrable(),
    Definition::component::<TestSink>("test.sink", Stability::GenerallyAvailable),
    Definition::component::<TestSource>("test.source", Stability::GenerallyAvailable),
    Definition::component::<TextExporter>("test.text", Stability::GenerallyAvailable),
    Definition::component::<ExperimentalComponent>("test.young", Stability::Experimental),
];

/// The recorded events of each component, by ID. Tests use distinct IDs.
pub(crate) static SEEN: Mutex<BTreeMap<String, ComponentLog>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Default)]
pub(crate) struct ComponentLog {
    pub(crate) built: u64,
    pub(crate) notes: Vec<String>,
    pub(crate) running: u64,
    pub(crate) stopped: u64,
    pub(crate) cancelled_at: Option<Instant>,
    pub(crate) stopped_at: Option<Instant>,
    pub(crate) items: u64,
    pub(crate) ctx: Option<ComponentContext>,
}

pub(crate) fn record(id: &str, change: impl FnOnce(&mut ComponentLog)) {
    let mut seen = SEEN.lock();
    change(seen.entry(id.to_owned()).or_default());
}

pub(crate) fn seen(id: &str) -> ComponentLog {
    let seen = SEEN.lock();
    seen.get(id).cloned().unwrap_or_default()
}

/// Counts or refuses the items it receives.
pub(crate) struct TestSink {
    pub(crate) ctx: ComponentContext,
    pub(crate) refuse: bool,
    pub(crate) linger: Duration,
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct SinkArguments {
    /// Any string. Changing it replaces the component.
    #[attr(default = "")]
    note: String,
    /// Whether to refuse all batches.
    #[attr(default = false)]
    pub(crate) refuse: bool,
    /// Whether the build fails.
    #[attr(default = false)]
    broken: bool,
    /// How long it takes to stop.
    #[attr(default = "0s")]
    pub(crate) linger: Duration,
}

#[derive(syntax::Exports, Clone, Debug)]
pub(crate) struct SinkExports {
    /// The sink's input.
    #[attr]
    input: ConsumerHandle,
}

impl Component for TestSink {
    type Arguments = SinkArguments;
    type Exports = SinkExports;

    fn build(arguments: Self::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        if arguments.broken {
            return Err("it is broken".into());
        }
        record(ctx.id(), |seen| {
            seen.built += 1;
            seen.notes.push(arguments.note);
        });
        Ok(Self {
            ctx,
            refuse: arguments.refuse,
            linger: arguments.linger,
        })
    }

    fn exports(&self) -> SinkExports {
        SinkExports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        record(self.ctx.id(), |seen| seen.running += 1);
        stop.cancelled().await;
        let cancelled_at = Instant::now();
        tokio::time::sleep(self.linger).await;
        record(self.ctx.id(), |seen| {
            seen.stopped += 1;
            seen.cancelled_at = Some(cancelled_at);
        });
        Ok(())
    }
}

impl Consumer for TestSink {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.refuse {
                return Err(Refusal::unavailable("full", "full"));
            }
            record(self.ctx.id(), |seen| seen.items += batch.items());
            Ok(StagedWrites::nothing())
        })
    }
}

/// References other components.
pub(crate) struct TestSource {
    pub(crate) ctx: ComponentContext,
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct SourceArguments {
    /// The destinations.
    #[attr]
    forward_to: Vec<ConsumerHandle>,
    /// Any string.
    #[attr(default = "")]
    note: String,
}

impl Component for TestSource {
    type Arguments = SourceArguments;
    type Exports = NoExports;

    fn build(_: Self::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        record(ctx.id(), |seen| seen.built += 1);
        Ok(Self { ctx })
    }

    fn exports(&self) -> NoExports {
        NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        stop.cancelled().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        record(self.ctx.id(), |seen| seen.stopped_at = Some(Instant::now()));
        Ok(())
    }
}

/// Fails to build if its file is missing.
pub(crate) struct FileReader {
    ctx: ComponentContext,
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct ReaderArguments {
    /// The file.
    #[attr(file)]
    file: String,
}

impl Component for FileReader {
    type Arguments = ReaderArguments;
    type Exports = NoExports;

    fn build(arguments: Self::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let text = std::fs::read_to_string(&arguments.file);
        let text = text.map_err(|error| format!("cannot read {}: {error}", arguments.file))?;
        record(ctx.id(), |seen| seen.notes.push(text));
        Ok(Self { ctx })
    }

    fn exports(&self) -> NoExports {
        NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        record(self.ctx.id(), |seen| seen.running += 1);
        stop.cancelled().await;
        Ok(())
    }
}

/// Exports a string that tests can change.
pub(crate) struct TextExporter {
    pub(crate) value: String,
}

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct TextArguments {
    /// The string to export.
    #[attr]
    pub(crate) value: String,
}

#[derive(syntax::Exports, Clone, Debug)]
pub(crate) struct TextExports {
    /// The exported string.
    #[attr]
    pub(crate) value: String,
}

impl Component for TextExporter {
    type Arguments = TextArguments;
    type Exports = TextExports;

    fn build(arguments: Self::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        record(ctx.id(), |seen| seen.ctx = Some(ctx.clone()));
        Ok(Self {
            value: arguments.value,
        })
    }

    fn exports(&self) -> TextExports {
        TextExports {
            value: self.value.clone(),
        }
    }
}

/// An experimental component.
pub(crate) struct ExperimentalComponent;

#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct NoArguments {}

impl Component for ExperimentalComponent {
    type Arguments = NoArguments;
    type Exports = NoExports;

    fn build(_: Self::Arguments, _: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self)
    }

    fn exports(&self) -> NoExports {
        NoExports
    }
}

pub(crate) fn services() -> Services {
    Services::new(MemoryBudget::new(1 << 20), LogHandle::start())
}

pub(crate) fn engine() -> Engine {
    Engine::new(TABLE, Stability::GenerallyAvailable, services())
}

/// An engine that allows experimental components.
pub(crate) fn experimental() -> Engine {
    Engine::new(TABLE, Stability::Experimental, services())
}

pub(crate) fn file(text: &str) -> [SourceFile; 1] {
    [SourceFile::new("test.alloy", text)]
}

pub(crate) async fn load(engine: &Engine, text: &str) -> ReloadSummary {
    match engine.load(&file(text)).await {
        Ok(reloaded) => reloaded,
        Err(diagnostics) => panic!("{}", diagnostics.render()),
    }
}

pub(crate) fn check(text: &str) -> String {
    let table = TABLE;
    Engine::check(
        table,
        Stability::GenerallyAvailable,
        &standard_library(),
        &file(text),
    )
    .render()
}

/// Returns the errors of a configuration that fails to load.
pub(crate) async fn refused(engine: &Engine, text: &str) -> String {
    match engine.load(&file(text)).await {
        Ok(_) => panic!("the load unexpectedly succeeded"),
        Err(diagnostics) => diagnostics.render(),
    }
}

/// Propagates export changes in an engine until it is dropped.
pub(crate) struct ExportPropagation(tokio::task::JoinHandle<()>);

impl ExportPropagation {
    pub(crate) fn start(engine: &Arc<Engine>) -> Self {
        let engine = engine.clone();
        Self(tokio::spawn(async move { engine.follow().await }))
    }
}

impl Drop for ExportPropagation {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A node's health state and message.
pub(crate) async fn health(engine: &Engine, id: &str) -> (HealthState, String) {
    let views = engine.view().await;
    let view = views.into_iter().find(|view| *view.id == *id);
    let health = view.expect("the node exists").health;
    (health.state, health.message)
}

pub(crate) fn batch(items: u64) -> Batch {
    let payload = Payload::Otlp(OtlpPayload::plain(Signal::Logs, items, Bytes::new()));
    Batch {
        context: BatchContext::default(),
        payload,
    }
}

pub(crate) fn names(ids: &[Arc<str>]) -> Vec<&str> {
    ids.iter().map(|id| &**id).collect()
}
