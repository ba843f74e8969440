//! Runs a component graph in isolation, with a simulated clock.
//!
//! Components use tokio's paused clock, but the WAL's writer thread runs in real time. The clock
//! therefore advances in steps, and after each step that wrote data the harness waits until the
//! graph is idle.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    time::Duration,
};

use parking_lot::Mutex;
use protos::prometheus::Written;
use syntax::{Object, SourceFile, Value, did_you_mean};
use tokio::{sync::broadcast::error::RecvError, task::spawn_blocking, time::sleep};

use crate::{
    alloy,
    app::render_redacted,
    batch::{
        Batch, BatchContext, MemoryBudget, Payload, PrometheusPayload, QueueKey, RefusalKind,
        Signal, Tenant,
    },
    delivery::body_of,
    error::CommandError,
    graph::{ComponentContext, Engine, Stability, Tap, TestMode, TestRole},
    ingest::Intake,
    registry,
    services::Services,
    telemetry::{LogHandle, LogLevel, LogSettings},
    test_mode::{self, MockComponent, TelemetryFamily, text},
};

/// Memory budget for in-flight data.
const MEMORY_BYTES: u64 = 256 << 20;

/// Clock step. It is small enough that a one-second timer fires on every tick.
const STEP: Duration = Duration::from_secs(1);

/// Maximum number of steps per advance.
const STEPS_MAX: u32 = 3600;

/// The first part of each step, which lets work started by the previous step finish.
const MOMENT: Duration = Duration::from_millis(1);

/// Real-time interval between idle checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Number of consecutive idle checks after which the graph counts as settled.
const IDLE_POLLS: usize = 12;

/// Maximum number of idle checks.
const POLLS_MAX: usize = 5000;

/// The captured output of a component.
type CapturedOutput = Arc<Mutex<Vec<Batch>>>;

pub(super) struct TestHarness {
    engine: Engine,
    services: Services,
    /// Each component's type and test role, by ID.
    parts: BTreeMap<Arc<str>, (String, TestRole)>,
    captured: HashMap<String, CapturedOutput>,
    /// WAL readers and the number of records each has read, by queue name.
    readers: HashMap<String, (wal::Reader, u64)>,
    /// Number of input batches that have not been accepted yet.
    waiting: Arc<AtomicU64>,
    /// Errors for input batches that were refused.
    refusals: Arc<Mutex<Vec<String>>>,
    /// Held except while the clock advances.
    paused_clock: Option<PausedClock>,
}

/// Stops tokio from auto-advancing its paused clock, by keeping a blocking task alive.
pub(super) struct PausedClock {
    _end: mpsc::Sender<()>,
}

impl PausedClock {
    pub(super) fn begin() -> Self {
        let (end, ended) = mpsc::channel();
        spawn_blocking(move || ended.recv());
        Self { _end: end }
    }
}

impl TestHarness {
    /// Builds and starts a configuration.
    ///
    /// # Errors
    /// Returns all diagnostics, rendered as text.
    pub(super) async fn build(
        files: &[SourceFile],
        stability: Stability,
        test_mode: TestMode,
        wal: wal::Wal,
        paused_clock: PausedClock,
    ) -> Result<Self, CommandError> {
        let logs = LogHandle::start();
        logs.apply(LogSettings {
            level: LogLevel::Warn,
            ..LogSettings::default()
        });

        let services = Services::new(MemoryBudget::new(MEMORY_BYTES), logs);
        services.open(wal);
        let engine = Engine::new(*registry::REGISTRY, stability, services.clone());
        let given = test_mode.exports.clone();
        let engine = engine.with_test_mode(test_mode);
        engine.load(files).await.map_err(|diagnostics| {
            let mut diagnostics = alloy::annotate(files, diagnostics);
            diagnostics.sort();
            render_redacted(&crate::source_map::relocate(&diagnostics))
        })?;

        let views = engine.view().await;
        let mut parts = BTreeMap::new();
        for view in &views {
            let mut role = test_mode::component_role(&view.name);
            // An exporter that could not be built, for example because a file is missing, is
            // mocked.
            if role == TestRole::Serves && !view.can_be_watched {
                role = TestRole::Mocked;
            }
            if role == TestRole::Mocked {
                let mock = MockComponent::new(&engine, &view.id).await;
                engine.mock_component(&view.id, Arc::new(mock)).await;
            }
            if role == TestRole::Runs
                && let Some(port) = engine.port(&view.id).await
            {
                port.allow_missing_output();
            }
            parts.insert(view.id.clone(), (view.name.clone(), role));
        }

        let harness = Self {
            engine,
            services,
            parts,
            captured: HashMap::new(),
            readers: HashMap::new(),
            waiting: Arc::default(),
            refusals: Arc::default(),
            paused_clock: Some(paused_clock),
        };
        for (id, exports) in given {
            harness.check_exports(&id, &exports)?;
        }
        harness.settle().await;
        Ok(harness)
    }

    /// Checks that the component has all of these exports.
    fn check_exports(&self, id: &str, exports: &Object) -> Result<(), CommandError> {
        let definition = registry::REGISTRY.definition(self.part(id)?.0);
        let schema = definition.map(|definition| (definition.exports)());
        let has = |name: &&str| schema.is_some_and(|schema| schema.field(name).is_some());
        match exports.keys().find(|name| !has(name)) {
            Some(name) => Err(format!("{id} has no export named {name}").into()),
            None => Ok(()),
        }
    }

    /// Returns a component's type and test role.
    ///
    /// # Errors
    /// Fails if no component has this ID.
    fn part(&self, id: &str) -> Result<(&str, TestRole), CommandError> {
        // An ID may end in `#endpoint`.
        let component = id.split('#').next().unwrap_or(id);
        if let Some((kind, part)) = self.parts.get(component) {
            return Ok((kind, *part));
        }
        let known = self.parts.keys().map(|id| &**id);
        let note = did_you_mean(component, known).map_or(String::new(), |hint| format!("; {hint}"));
        Err(format!("unknown component {component}{note}").into())
    }

    // === Input ===

    /// Parses the strings and sends them to a component.
    ///
    /// # Errors
    /// Fails if the component does not exist or does not accept such data.
    pub(super) async fn send_input(
        &self,
        id: &str,
        texts: &[String],
        tenant: &str,
    ) -> Result<(), CommandError> {
        let definition = registry::REGISTRY.definition(self.part(id)?.0);
        let family = definition.and_then(TelemetryFamily::from_definition);
        let port = self.engine.port(id).await;
        let (Some(family), Some(port)) = (family, port) else {
            return Err(format!("{id} does not accept log lines, samples or requests").into());
        };

        let payloads =
            text::parse_payloads(family, texts).map_err(|reason| format!("{id}: {reason}"))?;
        let tenant = Tenant::new(tenant).map_err(|error| format!("{id}: {error}"))?;
        for payload in payloads {
            let context = BatchContext {
                tenant: tenant.clone(),
                ..BatchContext::default()
            };
            let batch = Batch { context, payload };
            let ctx = ComponentContext::alone("test", self.services.clone());
            let intake = Intake::new(&ctx);
            let waiting = self.waiting.clone();
            let refusals = self.refusals.clone();
            let port = port.clone();
            let id = id.to_owned();

            waiting.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(async move {
                // Retry on backpressure, as a real source does.
                let refused = loop {
                    match intake.submit(&*port, batch.clone()).await {
                        Ok(accepted) if accepted.rejected > 0 => {
                            let reason = accepted.message.unwrap_or_default();
                            break Some(format!("{} items: {reason}", accepted.rejected));
                        }
                        Ok(_) => break None,
                        Err(refusal) => match refusal.kind {
                            RefusalKind::Unavailable { retry_after }
                            | RefusalKind::Throttled { retry_after } => sleep(retry_after).await,
                            _ => break Some(refusal.to_string()),
                        },
                    }
                };
                let refused = refused.map(|reason| format!("{id} refused the input: {reason}"));
                refusals.lock().extend(refused);
                waiting.fetch_sub(1, Ordering::Relaxed);
            });
            self.settle().await;
        }
        Ok(())
    }

    /// Returns the errors for refused and still pending input.
    pub(super) fn refusals(&self) -> Vec<String> {
        let mut refusals = self.refusals.lock().clone();
        if self.waiting.load(Ordering::Relaxed) > 0 {
            refusals
                .push("a component has not accepted its input by the end of the test".to_owned());
        }
        refusals
    }

    // === Output ===

    /// Starts capturing a component's output.
    ///
    /// # Errors
    /// Fails if the component does not exist or has no output.
    pub(super) async fn watch(&mut self, id: &str) -> Result<(), CommandError> {
        let (_, part) = self.part(id)?;
        if self.captured.contains_key(id) {
            return Ok(());
        }
        let captured = CapturedOutput::default();
        if part != TestRole::Serves {
            let port = self.engine.port(id).await;
            let port = port.ok_or_else(|| format!("{id} has no data output"))?;
            let tap = match part {
                TestRole::Runs => port.output_tap(),
                _ => port.tap(),
            };
            tokio::spawn(capture_output(tap, captured.clone()));
        }
        self.captured.insert(id.to_owned(), captured);
        Ok(())
    }

    /// Returns the output captured since it was last cleared.
    ///
    /// # Errors
    /// Fails if the WAL cannot be read.
    pub(super) async fn output(&mut self, id: &str) -> Result<Vec<Batch>, CommandError> {
        let captured = self.captured.get(id).cloned().unwrap_or_default();
        if self.part(id)?.1 == TestRole::Serves {
            let new = self.read_queued(id).await?;
            captured.lock().extend(new);
        }
        let batches = captured.lock().clone();
        Ok(batches)
    }

    /// Clears a component's captured output.
    pub(super) fn clear_output(&self, id: &str) {
        if let Some(captured) = self.captured.get(id) {
            captured.lock().clear();
        }
    }

    /// Reads the new data in an exporter's queue. With several endpoints, it reads the one in the
    /// ID, or else the first.
    async fn read_queued(&mut self, id: &str) -> Result<Vec<Batch>, CommandError> {
        let wal = self.services.wal().clone();
        let queues = wal.queues().into_iter();
        let queues: Vec<(String, String, QueueKey, u64)> = queues
            .filter_map(|queue| {
                let (owner, key) = QueueKey::parse(&queue.name)?;
                let rest = owner.strip_prefix(id)?;
                let is_own = rest.is_empty() || rest.starts_with('#');
                let owner = owner.to_owned();
                is_own.then_some((owner, queue.name, key, queue.records))
            })
            .collect();

        let first = queues.iter().map(|(owner, ..)| owner).min().cloned();
        let mut batches = Vec::new();
        for (_, name, key, records) in queues
            .into_iter()
            .filter(|queue| Some(&queue.0) == first.as_ref())
        {
            if !self.readers.contains_key(&name) {
                let queue = wal.find_queue(&name).ok_or("the queue no longer exists")?;
                let reader = queue.reader()?;
                self.readers.insert(name.clone(), (reader, 0));
            }
            let Some((reader, read)) = self.readers.get_mut(&name) else {
                continue;
            };

            while *read < records {
                let entry = reader.next().await?;
                let (context, body) = body_of(&key, &entry.record)?;
                let payload = match key.signal {
                    Signal::Logs => Payload::Loki(text::decode_streams(&body)),
                    _ => Payload::Prometheus(PrometheusPayload::new(body, Written::default())),
                };
                batches.push(Batch { context, payload });
                *read += 1;
            }
        }
        Ok(batches)
    }

    /// Whether this data should be compared as targets.
    pub(super) fn has_targets(&self, id: &str, data: &[Value]) -> bool {
        let kind = self.part(id).ok().map(|(kind, _)| kind);
        let definition = kind.and_then(|kind| registry::REGISTRY.definition(kind));
        are_targets(data)
            || definition.is_some_and(|kind| TelemetryFamily::from_definition(kind).is_none())
    }

    /// Returns the targets that a component exports or, failing that, its `targets` argument.
    ///
    /// # Errors
    /// Fails if the component does not exist or has no targets.
    pub(super) async fn targets(&self, id: &str) -> Result<Vec<Object>, CommandError> {
        self.part(id)?;
        let exports = self
            .engine
            .exports(id)
            .await
            .and_then(|exports| exports.as_object());
        let export = |name| {
            exports
                .as_ref()
                .and_then(|exports| exports.get(name).cloned())
        };
        let targets = match export("output").or_else(|| export("targets")) {
            Some(targets) => Some(targets),
            None => self.engine.argument(id, &["targets"]).await,
        };
        match targets {
            Some(Value::Array(targets)) => {
                Ok(targets.iter().filter_map(Value::as_object).collect())
            }
            _ => Err(format!("{id} has no targets").into()),
        }
    }

    /// Returns the number of items that each component received.
    pub(super) async fn taken(&self) -> Vec<(Arc<str>, u64)> {
        let views = self.engine.view().await.into_iter();
        let received = views.map(|view| (view.id, view.taken.iter().sum::<u64>()));
        received.filter(|(_, items)| *items > 0).collect()
    }

    // === Clock ===

    /// Advances the clock. Tokio advances it only while all tasks are idle, and stops at each
    /// timer.
    pub(super) async fn pass(&mut self, time: Duration) {
        let step = STEP.max(time / STEPS_MAX);
        let mut left = time;
        while !left.is_zero() {
            for part in [MOMENT, step - MOMENT] {
                let next = left.min(part);
                let before = self.progress();
                self.paused_clock = None;
                sleep(next).await;
                self.paused_clock = Some(PausedClock::begin());
                if self.is_busy() || self.progress() != before {
                    self.settle().await;
                }
                left -= next;
            }
        }
        self.settle().await;
    }

    /// Waits until the graph is idle, without advancing the clock.
    pub(super) async fn settle(&self) {
        let mut calm = 0;
        let mut before = self.progress();
        for _ in 0..POLLS_MAX {
            // The clock does not advance while a blocking task runs.
            let active = spawn_blocking(|| {
                std::thread::sleep(POLL_INTERVAL);
                super::threads::others_are_active()
            });
            let active = active.await.unwrap_or_default();
            let progress = self.progress();
            let is_calm = !active && progress == before && !self.is_busy();
            calm = if is_calm { calm + 1 } else { 0 };
            if calm == IDLE_POLLS {
                return;
            }
            before = progress;
        }
    }

    /// Returns counters that change whenever the graph makes progress.
    fn progress(&self) -> (u64, u64, usize) {
        let written = self.services.wal().written_bytes();
        let captured = self
            .captured
            .values()
            .map(|captured| captured.lock().len())
            .sum();
        (written, self.waiting.load(Ordering::Relaxed), captured)
    }

    /// Whether a WAL read or write is in progress, or a component has not started reading its queue.
    fn is_busy(&self) -> bool {
        let wal = self.services.wal();
        let is_unread = |queue: wal::QueueStats| {
            let owner = QueueKey::parse(&queue.name).map(|(owner, _)| owner);
            let part = owner.and_then(|owner| self.parts.get(owner));
            let runs = part.is_some_and(|(_, part)| *part == TestRole::Runs);
            let found = wal
                .find_queue(&queue.name)
                .filter(|_| runs && queue.records > 0);
            found.is_some_and(|queue| queue.handed_out() == wal::Position::default())
        };
        wal.is_busy() || wal.queues().into_iter().any(is_unread)
    }
}

/// Whether the data is a list of targets.
pub(super) fn are_targets(data: &[Value]) -> bool {
    matches!(data.first(), Some(Value::Object(_)))
}

async fn capture_output(mut tap: Tap, captured: CapturedOutput) {
    loop {
        match tap.recv().await {
            Ok(batch) => captured.lock().push(batch),
            Err(RecvError::Lagged(missed)) => {
                tracing::error!(
                    missed,
                    "test output overflowed the capture buffer; batches were missed"
                );
            }
            Err(RecvError::Closed) => return,
        }
    }
}
