//! Modifies telemetry with OpenTelemetry Transformation Language (OTTL) statements.
//!
//! Statements are compiled when the configuration loads. Only the modified parts of a request are
//! re-encoded, and an unchanged request is forwarded as received, without recompression.
//!
//! ```alloy
//! otelcol.processor.transform "tidy" {
//!     statements {
//!         trace  = [`replace_pattern(span.attributes["url.full"], "token=[^&]+", "token=***")`]
//!         metric = [`aggregate_on_attributes("sum", ["service.name"]) where metric.name == "requests"`]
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

mod flatten;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use engine::{
    batch::{
        Batch, CommitEffects, Consumer, MetricUnit, Refusal, Signal as BatchSignal, copy_cost,
        offload,
    },
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{
    ConsumerHandle, DebugMetrics, ProfilesOutputBlock,
    statements::{
        ErrorMode, LOGS, METRICS, PROFILES, StatementContext, TRACES, client_info, declare_headers,
        join_errors, locate_errors, pattern, report_failures,
    },
};
use ottl::{ClientInfo, ContextLevel, EvalError, SharedCaches, StatementError, StatementSequence};
use protos::{MemoryMeter, Signal, count_items, resources};
use support::rate_limited_log::RateLimitedLog;
use syntax::decode::Invalid;

use super::edited::{EditedRequest, replace, request};
use crate::decoded_metric::decoded_metric_bytes;

/// Arguments of `otelcol.processor.transform`. Blocks run in order, with the `statements` block
/// last. Each statement sees the changes of the earlier ones.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// What to do if a statement fails for an item: `ignore` logs the error and continues, `silent`
    /// continues without logging, and `propagate` refuses the whole request.
    #[attr(default = ErrorMode::Ignore)]
    error_mode: ErrorMode,
    /// Whether each log record gets its own copy of its resource and scope, so that statements can
    /// set them per record. Equal copies are merged afterwards. Specific to Corten.
    #[attr(default = false)]
    flatten_data: bool,
    /// Statements for traces.
    #[block(name = "trace_statements")]
    trace_statements: Vec<StatementBlock<TRACES>>,
    /// Statements for metrics.
    #[block(name = "metric_statements")]
    metric_statements: Vec<StatementBlock<METRICS>>,
    /// Statements for logs.
    #[block(name = "log_statements")]
    log_statements: Vec<StatementBlock<LOGS>>,
    /// Statements for the resources and scopes of OTLP profiles. Specific to Corten.
    #[block(name = "profile_statements")]
    profile_statements: Vec<StatementBlock<PROFILES>>,
    /// Statements whose context is inferred from their paths.
    #[block]
    statements: Option<PlainStatements>,
    /// Where to send the processed data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// A group of statements with one context.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct StatementBlock<const SIGNAL: usize> {
    /// OTTL context of the statements: `resource`, `scope`, `log`, `span`, `spanevent`, `metric` or
    /// `datapoint`. If unset, every path must start with its context, as in `span.name`.
    #[attr]
    context: Option<StatementContext>,
    /// OTTL statements, applied in order.
    #[attr]
    statements: Vec<String>,
    /// OTTL conditions. If there are any, the statements apply only to items that meet at least
    /// one.
    #[attr(default)]
    conditions: Vec<String>,
    /// Overrides the component's `error_mode` for this block.
    #[attr]
    error_mode: Option<ErrorMode>,
    /// Whether `cache` keeps its content for a whole request, instead of one item. All blocks of a
    /// context that set this use the same map.
    #[attr(default = false)]
    shared_cache: bool,
}

/// Statements whose paths start with their context, as in `span.name`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct PlainStatements {
    /// Statements for traces.
    #[attr(default)]
    trace: Vec<String>,
    /// Statements for metrics.
    #[attr(default)]
    metric: Vec<String>,
    /// Statements for logs.
    #[attr(default)]
    log: Vec<String>,
}

impl<const SIGNAL: usize> StatementBlock<SIGNAL> {
    fn check(&self) -> Result<(), Invalid> {
        let lists: [(_, &[String]); 2] = [
            ("statements", &self.statements),
            ("conditions", &self.conditions),
        ];
        let compiled = self.compile(ErrorMode::Ignore).map(drop);
        compiled.map_err(|errors| locate_errors(&errors, &lists))
    }

    fn compile(&self, mode: ErrorMode) -> Result<StatementSequence, Vec<StatementError>> {
        let level = self.context.map(ContextLevel::from);
        let mode = self.error_mode.unwrap_or(mode).into();
        let statements = &self.statements;
        let conditions = &self.conditions;
        let sequence = match Signal::ALL.get(SIGNAL) {
            Some(&signal) => {
                StatementSequence::new(signal, level, statements, conditions, mode, pattern)
            }
            None => StatementSequence::for_profiles(level, statements, conditions, mode, pattern),
        }?;
        Ok(sequence.with_shared_cache(self.shared_cache))
    }
}

impl PlainStatements {
    fn lists(&self) -> [(Signal, &'static str, &[String]); 3] {
        [
            (Signal::Traces, "trace", &self.trace),
            (Signal::Metrics, "metric", &self.metric),
            (Signal::Logs, "log", &self.log),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        for (signal, name, list) in self.lists() {
            let compiled = compile_plain(signal, list, ErrorMode::Ignore);
            compiled.map_err(|errors| locate_errors(&errors, &[(name, list)]))?;
        }
        Ok(())
    }
}

fn compile_plain(
    signal: Signal,
    statements: &[String],
    mode: ErrorMode,
) -> Result<Option<StatementSequence>, Vec<StatementError>> {
    if statements.is_empty() {
        return Ok(None);
    }
    let none: &[String] = &[];
    StatementSequence::new(signal, None, statements, none, mode.into(), pattern).map(Some)
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.transform` component.
pub type Component = ProcessorComponent<TransformProcessor>;

/// Holds the program in an `Arc`, because large requests are transformed on a blocking thread.
#[derive(Debug)]
pub struct TransformProcessor {
    program: Arc<TransformProgram>,
    combines_points: bool,
}

impl Processor for TransformProcessor {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "transformed";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let mut program =
            TransformProgram::new(&arguments, ctx.id()).map_err(|errors| join_errors(&errors))?;
        program.failures = RateLimitedLog::for_component(ctx);
        declare_headers(ctx, program.groups.iter().flat_map(|(_, it)| it.sources()));
        let combines_points = program
            .statements_for(BatchSignal::Metrics)
            .any(StatementSequence::combines_points);
        Ok(Self {
            program: Arc::new(program),
            combines_points,
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Resource.only_if(self.combines_points)
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let signal = batch.signal();
        if self.program.statements_for(signal).next().is_none() {
            return Ok(());
        }
        let (layout, body) = request(batch)?;
        let program = self.program.clone();
        let client = client_info(&batch.context);
        let mut memory = ctx.working_memory(batch);
        if self.combines_points && signal == BatchSignal::Metrics {
            memory.reserve(decoded_metric_bytes(&body))?;
        }
        let edits_only_resources = self.program.edits_only_resources(signal);
        let cost = if edits_only_resources {
            resource_cost(&body)
        } else {
            body.len()
        };
        let work = offload(cost, move || {
            (program.apply(signal, &body, &client, &mut memory), memory)
        });
        let (worked, memory) = work.await.map_err(|error| {
            let message = format!("failed to apply statements: {error}");
            Refusal::unavailable("not_transformed", message)
        })?;
        memory.check()?;
        if let records @ 1.. = self.program.unparsed.swap(0, Ordering::Relaxed) {
            let help = "Records that failed to parse and were forwarded anyway";
            support::component_metrics::counter(ctx, "corten_unparsed_records", help)
                .inc_by(records);
        }

        let changed =
            worked.map_err(|failure| Refusal::invalid("statement_failed", failure.to_string()))?;
        if let Some(body) = changed {
            let items = if edits_only_resources {
                batch.items()
            } else {
                count_items(layout, &body)
            };
            replace(batch, memory, EditedRequest { body, items })?;
        }
        Ok(())
    }
}

/// The size to pass to [`offload`] for statements that read the resources and copy the scopes.
fn resource_cost(body: &[u8]) -> usize {
    let scopes = resources(body).flat_map(|resource| resource.scopes());
    let copied: usize = scopes.map(|scope| scope.bytes().len()).sum();
    body.len() - copied + copy_cost(copied)
}

/// The compiled statements of a component.
#[derive(Debug)]
struct TransformProgram {
    component: String,
    groups: Vec<(BatchSignal, StatementSequence)>,
    flattens_logs: bool,
    failures: RateLimitedLog,
    /// Calls of `report_unparsed` that have not been added to the metric yet.
    unparsed: AtomicU64,
}

impl TransformProgram {
    fn new(arguments: &Arguments, component: &str) -> Result<Self, Vec<StatementError>> {
        let mode = arguments.error_mode;
        let mut groups = Vec::new();
        for block in &arguments.trace_statements {
            groups.push((BatchSignal::Traces, block.compile(mode)?));
        }
        for block in &arguments.metric_statements {
            groups.push((BatchSignal::Metrics, block.compile(mode)?));
        }
        for block in &arguments.log_statements {
            groups.push((BatchSignal::Logs, block.compile(mode)?));
        }
        for block in &arguments.profile_statements {
            groups.push((BatchSignal::Profiles, block.compile(mode)?));
        }
        let lists = arguments.statements.iter().flat_map(PlainStatements::lists);
        for (signal, _, list) in lists {
            let compiled = compile_plain(signal, list, mode)?;
            groups.extend(compiled.map(|statements| (signal.into(), statements)));
        }
        Ok(Self {
            component: component.to_owned(),
            groups,
            flattens_logs: arguments.flatten_data,
            failures: RateLimitedLog::default(),
            unparsed: AtomicU64::new(0),
        })
    }

    fn statements_for(&self, signal: BatchSignal) -> impl Iterator<Item = &StatementSequence> {
        let groups = self
            .groups
            .iter()
            .filter(move |(group_signal, _)| *group_signal == signal);
        groups.map(|(_, statements)| statements)
    }

    fn edits_only_resources(&self, signal: BatchSignal) -> bool {
        self.statements_for(signal)
            .all(|statements| statements.level() == ContextLevel::Resource)
    }

    /// Returns the transformed request, or `None` if nothing changes.
    fn apply(
        &self,
        signal: impl Into<BatchSignal>,
        body: &[u8],
        client: &ClientInfo,
        meter: &mut dyn MemoryMeter,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        let signal: BatchSignal = signal.into();
        if !self.flattens_logs || signal != BatchSignal::Logs || self.edits_only_resources(signal) {
            return self.apply_statements(signal, body, client, meter);
        }

        // If the meter denies memory, its owner refuses the request.
        let Some(flat) = flatten::flatten(body, meter) else {
            return Ok(None);
        };
        let changed = self.apply_statements(signal, &flat, client, meter)?;
        Ok(changed.and_then(|body| flatten::regroup(&body, meter)))
    }

    fn apply_statements(
        &self,
        signal: BatchSignal,
        body: &[u8],
        client: &ClientInfo,
        meter: &mut dyn MemoryMeter,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        let mut changed: Option<Vec<u8>> = None;
        let mut caches = SharedCaches::default();
        for statements in self.statements_for(signal) {
            let body = changed.as_deref().unwrap_or(body);
            let mut note = |text: &str, failure: &EvalError| {
                if *failure == EvalError::UNPARSED {
                    self.unparsed.fetch_add(1, Ordering::Relaxed);
                }
                report_failures(&self.failures, &self.component, text, failure);
            };
            if let Some(body) =
                statements.apply_with_caches(body, client, &mut note, meter, &mut caches)?
            {
                changed = Some(body);
            }
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests;
