//! Writes incoming telemetry to Corten's log, the console or files, for debugging.
//!
//! The exporter has no queue. Data counts as delivered once it is written. If it cannot be written,
//! it is dropped and counted, and the client gets no error. At `basic` verbosity, telemetry is
//! counted without being decoded.
//!
//! ```alloy
//! otelcol.exporter.debug "default" {
//!     verbosity = "detailed"
//! }
//! ```

mod detailed;
mod metrics;
mod normal;
mod outputs;
mod profiles;
mod sampler;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, OtlpPayload, Refusal, Signal, StagedWrites},
    graph::{self, ComponentContext, ComponentError, ConsumerHandle, Health, TenantRole},
    ledger::ItemOutcome,
    telemetry::SHOWN,
};
use otelcol_shared::DebugMetrics;
use support::ArgumentError;

pub use self::profiles::describe_profiles;
use self::{outputs::DebugOutputs, sampler::LogSampler};

/// Larger requests are only counted in live debugging, since their text would be several times this
/// size.
const DESCRIBED_BYTES_MAX: u64 = 1 << 20;

/// Formats a request for live debugging, as at `detailed` verbosity.
pub fn describe(otlp: &OtlpPayload) -> String {
    let signal = otlp.signal();
    let items = otlp.items();
    let length = otlp.frame().plain_length;
    if length > DESCRIBED_BYTES_MAX {
        return format!("{items} items of {signal} in {length} bytes: too large to display\n");
    }
    let text = otlp
        .bytes()
        .map_err(|error| error.to_string())
        .and_then(|body| {
            detailed::format_request(signal, &body).map_err(|error| error.to_string())
        });
    text.unwrap_or_else(|error| {
        format!("{items} items of {signal} that cannot be displayed: {error}\n")
    })
}

/// Arguments of `otelcol.exporter.debug`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Where to write if `use_internal_logger` is `false`: `stdout`, `stderr` or paths of files to
    /// append to. Defaults to `stdout`.
    #[attr(default)]
    pub output_paths: Vec<String>,
    /// Number of messages of each kind to write per second before sampling starts.
    #[attr(default = 2)]
    pub sampling_initial: u64,
    /// After `sampling_initial` messages, every Nth message in the same second is written. 0 writes
    /// no more.
    #[attr(default = 1)]
    pub sampling_thereafter: u64,
    /// Whether to write to Corten's own log, with the component ID.
    #[attr(default = true)]
    pub use_internal_logger: bool,
    /// `basic` writes counts, `normal` adds one line per item, and `detailed` writes every field.
    #[attr(default = "basic")]
    pub verbosity: String,
    /// Configures the component's own metrics.
    #[block(default)]
    pub debug_metrics: DebugMetrics,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    pub input: ConsumerHandle,
}

/// The `otelcol.exporter.debug` component.
pub struct Component {
    printer: Arc<DebugPrinter>,
    ctx: ComponentContext,
    is_failing: AtomicBool,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            printer: Arc::new(DebugPrinter::new(&arguments, ctx.id().clone())?),
            ctx,
            is_failing: AtomicBool::new(false),
        })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::Neutral
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Component {
    /// Writes a batch and records the outcome. Failures are not retried, so that a console cannot
    /// hold up other destinations.
    async fn print_batch(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let signal = batch.signal();
        let items = batch.items();
        let body = batch.payload.otlp_body()?;
        let mut memory = self.ctx.working_memory(&batch);
        if self.printer.verbosity != Verbosity::Basic {
            // The text is about as large as the decoded request.
            let counts = match signal.otlp() {
                Some(signal) => protos::check(signal, &body, &protos::Budget::UNLIMITED).ok(),
                None => protos::profiles::check(&body, &protos::Budget::UNLIMITED).ok(),
            };
            memory.reserve(2 * counts.unwrap_or_default().heap_estimate as usize)?;
        }

        let printer = self.printer.clone();
        // Decoding is CPU-bound, and writing to a console can block.
        let printed = engine::task::run_blocking(move || printer.print(signal, items, &body)).await;
        let printed = printed.unwrap_or_else(|error| Err(error.to_string()));
        let has_failed = self.is_failing.swap(printed.is_err(), Ordering::Relaxed);
        let outcome = match printed {
            Ok(()) => {
                if has_failed {
                    self.ctx.report(Health::healthy("writing output"));
                }
                self.ctx
                    .services()
                    .trace_tracker()
                    .record_outcome(self.ctx.id(), &batch, &[]);
                ItemOutcome::Delivered
            }
            Err(message) => {
                self.ctx.report(Health::unhealthy(message));
                ItemOutcome::Dropped("not_written")
            }
        };

        let ledger = self.ctx.services().ledger();
        let tenant = &batch.context.tenant;
        for outcome in [ItemOutcome::Accepted, outcome] {
            ledger.count(self.ctx.id(), signal, tenant, outcome, items);
        }
        Ok(StagedWrites::nothing())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.print_batch(batch))
    }
}

/// The level of detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verbosity {
    Basic,
    Normal,
    Detailed,
}

impl Arguments {
    /// Parses `verbosity`, ignoring case as Alloy does.
    fn level(&self) -> Result<Verbosity, String> {
        match self.verbosity.to_ascii_lowercase().as_str() {
            "basic" => Ok(Verbosity::Basic),
            "normal" => Ok(Verbosity::Normal),
            "detailed" => Ok(Verbosity::Detailed),
            _ => Err(format!(
                "must be \"basic\", \"normal\" or \"detailed\", not {:?}",
                self.verbosity
            )),
        }
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self.use_internal_logger && !self.output_paths.is_empty() {
            let reason = "can only be set with use_internal_logger = false";
            return Err(ArgumentError::new("output_paths", reason));
        }
        self.level()
            .map(|_| ())
            .map_err(|reason| ArgumentError::new("verbosity", reason))
    }
}

/// Formats and writes telemetry.
struct DebugPrinter {
    component: Arc<str>,
    verbosity: Verbosity,
    sampler: LogSampler,
    /// `None` writes to Corten's own log.
    outputs: Option<DebugOutputs>,
}

impl DebugPrinter {
    fn new(arguments: &Arguments, component: Arc<str>) -> Result<Self, String> {
        let outputs = if arguments.use_internal_logger {
            None
        } else {
            Some(DebugOutputs::new(&arguments.output_paths))
        };
        Ok(Self {
            component,
            verbosity: arguments.level()?,
            sampler: LogSampler::new(arguments.sampling_initial, arguments.sampling_thereafter),
            outputs,
        })
    }

    fn print(&self, signal: Signal, items: u64, body: &Bytes) -> Result<(), String> {
        if self.sampler.allows(signal, false) {
            self.summarise(&RequestSummary::new(signal, items, body))
                .map_err(|error| error.to_string())?;
        }
        if self.verbosity == Verbosity::Basic || !self.sampler.allows(signal, true) {
            return Ok(());
        }
        let text = match (signal.otlp(), self.verbosity) {
            (Some(signal), Verbosity::Detailed) => {
                detailed::format_request(signal, body).map_err(|error| error.to_string())
            }
            (Some(signal), _) => {
                normal::format_request(signal, body).map_err(|error| error.to_string())
            }
            (None, Verbosity::Detailed) => {
                protos::json::profiles_from_protobuf(body).map_err(|error| error.to_string())
            }
            (None, _) => Ok(describe_profiles(body, usize::MAX)),
        };
        let text = text.map_err(|error| format!("failed to decode the request: {error}"))?;
        let text = text.trim_end_matches('\n');
        match &self.outputs {
            Some(outputs) => outputs.write(text).map_err(|error| error.to_string()),
            None => {
                tracing::info!(target: SHOWN, component_id = %self.component, "{text}");
                Ok(())
            }
        }
    }

    fn summarise(&self, summary: &RequestSummary) -> Result<(), outputs::WriteError> {
        let RequestSummary {
            signal,
            resources,
            metrics,
            items,
        } = *summary;
        let id = &self.component;

        let Some(outputs) = &self.outputs else {
            match signal {
                Signal::Logs => tracing::info!(
                    target: SHOWN,
                    component_id = %id, resource_logs = resources, log_records = items, "Logs"
                ),
                Signal::Metrics => tracing::info!(
                    target: SHOWN,
                    component_id = %id, resource_metrics = resources, metrics,
                    data_points = items, "Metrics"
                ),
                Signal::Profiles => tracing::info!(
                    target: SHOWN,
                    component_id = %id, resource_profiles = resources, profiles = items, "Profiles"
                ),
                Signal::Traces => tracing::info!(
                    target: SHOWN,
                    component_id = %id, resource_spans = resources, spans = items, "Traces"
                ),
            }
            return Ok(());
        };
        outputs.write(&summary.to_string())
    }
}

/// The counts of a request.
struct RequestSummary {
    signal: Signal,
    resources: u64,
    metrics: u64,
    items: u64,
}

impl RequestSummary {
    fn new(signal: Signal, items: u64, body: &[u8]) -> Self {
        let mut resources = 0;
        let mut metrics = 0;
        for resource in protos::resources(body) {
            resources += 1;
            if signal == Signal::Metrics {
                metrics += resource
                    .scopes()
                    .map(|scope| scope.entries().count() as u64)
                    .sum::<u64>();
            }
        }
        Self {
            signal,
            resources,
            metrics,
            items,
        }
    }
}

impl std::fmt::Display for RequestSummary {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            signal,
            resources,
            metrics,
            items,
        } = self;
        match signal {
            Signal::Logs => write!(
                formatter,
                "Logs\t{{\"resource logs\": {resources}, \"log records\": {items}}}"
            ),
            Signal::Metrics => write!(
                formatter,
                "Metrics\t{{\"resource metrics\": {resources}, \"metrics\": {metrics}, \
                 \"data points\": {items}}}"
            ),
            Signal::Profiles => write!(
                formatter,
                "Profiles\t{{\"resource profiles\": {resources}, \"profiles\": {items}}}"
            ),
            Signal::Traces => {
                write!(
                    formatter,
                    "Traces\t{{\"resource spans\": {resources}, \"spans\": {items}}}"
                )
            }
        }
    }
}
