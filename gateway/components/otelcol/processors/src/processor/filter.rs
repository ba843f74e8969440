//! Drops telemetry that matches OpenTelemetry Transformation Language (OTTL) conditions.
//!
//! Each item is evaluated individually. Dropped items are counted in `corten_ledger_items_total`.
//!
//! ```alloy
//! otelcol.processor.filter "noise" {
//!     trace_conditions {
//!         conditions = [`span.attributes["url.path"] == "/healthz"`]
//!     }
//!
//!     log_conditions {
//!         conditions = [`log.severity_number < SEVERITY_NUMBER_INFO`]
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

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, MetricUnit, Refusal, Signal as BatchSignal, offload},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{
    ConsumerHandle, DebugMetrics, ProfilesOutputBlock,
    statements::{
        ErrorMode, LOGS, METRICS, PROFILES, StatementContext, TRACES, client_info, declare_headers,
        join_errors, locate_errors, pattern, report_failures,
    },
};
use ottl::{
    ClientInfo, ConditionFilter, ConditionSequence, ContextLevel, EvalError, StatementError,
};
use protos::{Signal, count_items};
use support::rate_limited_log::RateLimitedLog;
use syntax::decode::Invalid;
use tokio::time::Instant;

use super::edited::{EditedRequest, replace, request};
use crate::decoded_metric::decoded_metric_bytes;

/// Arguments of `otelcol.processor.filter`. An item is dropped if it meets any condition.
/// Containers that become empty, such as a metric without data points, are dropped too, but a span
/// without events is kept.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// What to do if a condition fails for an item: `ignore` logs the error and continues, `silent`
    /// continues without logging, and `propagate` refuses the whole request.
    #[attr(default = ErrorMode::Ignore)]
    error_mode: ErrorMode,
    /// Declares that the conditions match records that failed to parse. `"drop"` logs a warning and
    /// counts them with the reason `unparsed`. `"refuse"` refuses their request as invalid. Specific
    /// to Corten.
    #[attr]
    unparsed: Option<UnparsedAction>,
    /// Conditions for traces.
    #[block(name = "trace_conditions")]
    trace_conditions: Vec<ConditionBlock<TRACES>>,
    /// Conditions for metrics.
    #[block(name = "metric_conditions")]
    metric_conditions: Vec<ConditionBlock<METRICS>>,
    /// Conditions for logs.
    #[block(name = "log_conditions")]
    log_conditions: Vec<ConditionBlock<LOGS>>,
    /// Conditions for the resources and scopes of OTLP profiles. Specific to Corten.
    #[block(name = "profile_conditions")]
    profile_conditions: Vec<ConditionBlock<PROFILES>>,
    /// Deprecated form of `trace_conditions`.
    #[block]
    traces: Option<TraceConditions>,
    /// Deprecated form of `metric_conditions`.
    #[block]
    metrics: Option<MetricConditions>,
    /// Deprecated form of `log_conditions`.
    #[block]
    logs: Option<LogConditions>,
    /// Where to send the remaining data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// A group of conditions. An item is dropped if it meets any of them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ConditionBlock<const SIGNAL: usize> {
    /// OTTL context of the conditions: `resource`, `scope`, `log`, `span`, `spanevent`, `metric` or
    /// `datapoint`. If unset, every path must start with its context, as in `span.name`.
    #[attr]
    context: Option<StatementContext>,
    /// Overrides the component's `error_mode` for these conditions. Specific to Corten.
    #[attr]
    error_mode: Option<ErrorMode>,
    /// OTTL conditions.
    #[attr]
    conditions: Vec<String>,
}

/// Conditions for spans and span events.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct TraceConditions {
    /// Drops resources that meet any of these conditions. Specific to Corten.
    #[attr(default)]
    resource: Vec<String>,
    /// Drops spans that meet any of these conditions.
    #[attr(default)]
    span: Vec<String>,
    /// Drops span events that meet any of these conditions. Their spans are kept.
    #[attr(default)]
    spanevent: Vec<String>,
}

/// Conditions for metrics and data points.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MetricConditions {
    /// Drops resources that meet any of these conditions. Specific to Corten.
    #[attr(default)]
    resource: Vec<String>,
    /// Drops metrics that meet any of these conditions.
    #[attr(default)]
    metric: Vec<String>,
    /// Drops data points that meet any of these conditions.
    #[attr(default)]
    datapoint: Vec<String>,
}

/// Conditions for log records.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LogConditions {
    /// Drops resources that meet any of these conditions. Specific to Corten.
    #[attr(default)]
    resource: Vec<String>,
    /// Drops log records that meet any of these conditions.
    #[attr(default)]
    log_record: Vec<String>,
}

impl<const SIGNAL: usize> ConditionBlock<SIGNAL> {
    fn check(&self) -> Result<(), Invalid> {
        let compiled = self.compile().map(drop);
        compiled.map_err(|errors| locate_errors(&errors, &[("conditions", &self.conditions)]))
    }

    fn compile(&self) -> Result<Vec<ConditionSequence>, Vec<StatementError>> {
        let mut sequences = self.compile_in_context()?;
        if let Some(mode) = self.error_mode {
            for sequence in &mut sequences {
                sequence.set_error_mode(mode.into());
            }
        }
        Ok(sequences)
    }

    fn compile_in_context(&self) -> Result<Vec<ConditionSequence>, Vec<StatementError>> {
        let Some(&signal) = Signal::ALL.get(SIGNAL) else {
            let level = self.context.map(ContextLevel::from);
            return ConditionSequence::for_profiles(level, &self.conditions, pattern);
        };
        match self.context {
            None => ConditionSequence::infer(signal, &self.conditions, pattern),
            Some(context) => {
                let conditions =
                    ConditionSequence::new(signal, context.into(), &self.conditions, pattern)?;
                Ok(vec![conditions])
            }
        }
    }
}

/// An argument name, the context that it implies, and its conditions.
type List<'a> = (&'static str, ContextLevel, &'a [String]);

fn compile_lists(
    signal: Signal,
    lists: &[List<'_>],
) -> Result<Vec<ConditionSequence>, Vec<StatementError>> {
    let given = lists.iter().filter(|(_, _, list)| !list.is_empty());
    given
        .map(|(_, level, list)| ConditionSequence::new(signal, *level, list, pattern))
        .collect()
}

fn check_lists(signal: Signal, lists: &[List<'_>]) -> Result<(), Invalid> {
    compile_lists(signal, lists).map(drop).map_err(|errors| {
        let lists: Vec<_> = lists.iter().map(|(name, _, list)| (*name, *list)).collect();
        locate_errors(&errors, &lists)
    })
}

impl TraceConditions {
    fn lists(&self) -> [List<'_>; 3] {
        [
            ("resource", ContextLevel::Resource, &self.resource),
            ("span", ContextLevel::Span, &self.span),
            ("spanevent", ContextLevel::SpanEvent, &self.spanevent),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        check_lists(Signal::Traces, &self.lists())
    }
}

impl MetricConditions {
    fn lists(&self) -> [List<'_>; 3] {
        [
            ("resource", ContextLevel::Resource, &self.resource),
            ("metric", ContextLevel::Metric, &self.metric),
            ("datapoint", ContextLevel::DataPoint, &self.datapoint),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        check_lists(Signal::Metrics, &self.lists())
    }
}

impl LogConditions {
    fn lists(&self) -> [List<'_>; 2] {
        [
            ("resource", ContextLevel::Resource, &self.resource),
            ("log_record", ContextLevel::Log, &self.log_record),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        check_lists(Signal::Logs, &self.lists())
    }
}

/// What happens to records that failed to parse.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum UnparsedAction {
    Drop,
    Refuse,
}

impl Arguments {
    /// Compiles the conditions for a signal.
    fn conditions(&self, signal: Signal) -> Result<Vec<ConditionSequence>, Vec<StatementError>> {
        fn all<const SIGNAL: usize>(
            blocks: &[ConditionBlock<SIGNAL>],
        ) -> Result<Vec<ConditionSequence>, Vec<StatementError>> {
            let compiled: Result<Vec<_>, _> = blocks.iter().map(ConditionBlock::compile).collect();
            Ok(compiled?.into_iter().flatten().collect())
        }
        let (mut conditions, old) = match signal {
            Signal::Traces => {
                let old = self.traces.as_ref().map(|old| old.lists().to_vec());
                (all(&self.trace_conditions)?, old)
            }
            Signal::Metrics => {
                let old = self.metrics.as_ref().map(|old| old.lists().to_vec());
                (all(&self.metric_conditions)?, old)
            }
            Signal::Logs => {
                let old = self.logs.as_ref().map(|old| old.lists().to_vec());
                (all(&self.log_conditions)?, old)
            }
        };
        conditions.extend(compile_lists(signal, &old.unwrap_or_default())?);
        Ok(conditions)
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.filter` component.
pub type Component = ProcessorComponent<FilterProcessor>;

/// Holds the rules in an `Arc`, because large requests are filtered on a blocking thread.
#[derive(Debug)]
pub struct FilterProcessor {
    rules: Arc<FilterRules>,
    combines_points: bool,
    unparsed: Option<UnparsedAction>,
}

impl Processor for FilterProcessor {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "filtered";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let mut rules =
            FilterRules::new(&arguments, ctx.id()).map_err(|errors| join_errors(&errors))?;
        rules.failures = RateLimitedLog::for_component(ctx);
        declare_headers(ctx, rules.filters.iter().flat_map(|(_, it)| it.sources()));
        Ok(Self {
            combines_points: rules
                .filters
                .iter()
                .any(|(_, filter)| filter.combines_points()),
            rules: Arc::new(rules),
            unparsed: arguments.unparsed,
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
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let signal = batch.signal();
        if !self.rules.has(signal) {
            return Ok(());
        }
        let (layout, body) = request(batch)?;
        let rules = self.rules.clone();
        let client = client_info(&batch.context);
        let mut memory = ctx.working_memory(batch);
        if self.combines_points && signal == BatchSignal::Metrics {
            memory.reserve(decoded_metric_bytes(&body))?;
        }
        memory.reserve(body.len())?;
        let work = offload(body.len(), move || rules.apply(signal, &body, &client));
        let worked = work.await.map_err(|error| {
            let message = format!("failed to evaluate conditions: {error}");
            Refusal::unavailable("not_filtered", message)
        })?;
        let left =
            worked.map_err(|failure| Refusal::invalid("condition_failed", failure.to_string()))?;
        if let Some(body) = left {
            let items = count_items(layout, &body);
            if self.unparsed == Some(UnparsedAction::Refuse) {
                return Err(Refusal::invalid(
                    "unparsed",
                    "a record does not match the configured parser or its time format".to_owned(),
                ));
            }

            let received = batch.items();
            replace(batch, memory, EditedRequest { body, items })?;
            if self.unparsed.is_some() {
                let records = received.saturating_sub(batch.items());
                effects.dropped(ctx.id(), signal, &batch.context.tenant, "unparsed", records);
                if let Some(times) = self.rules.failures.count("unparsed", Instant::now()) {
                    tracing::warn!(
                        component = self.rules.component.as_str(),
                        records,
                        times,
                        "dropping records that do not match the parser or its time format (reason=unparsed)"
                    );
                }
            }
        }
        Ok(())
    }
}

/// The compiled conditions of a component.
#[derive(Debug)]
struct FilterRules {
    component: String,
    filters: Vec<(BatchSignal, ConditionFilter)>,
    failures: RateLimitedLog,
}

impl FilterRules {
    fn new(arguments: &Arguments, component: &str) -> Result<Self, Vec<StatementError>> {
        let mut filters = Vec::new();
        for signal in Signal::ALL {
            let conditions = arguments.conditions(signal)?;
            if !conditions.is_empty() {
                let filter = ConditionFilter::new(signal, arguments.error_mode.into(), conditions);
                filters.push((signal.into(), filter));
            }
        }
        let mut conditions = Vec::new();
        for block in &arguments.profile_conditions {
            conditions.extend(block.compile()?);
        }
        if !conditions.is_empty() {
            let filter =
                ConditionFilter::new(Signal::Logs, arguments.error_mode.into(), conditions);
            filters.push((BatchSignal::Profiles, filter));
        }
        Ok(Self {
            component: component.to_owned(),
            filters,
            failures: RateLimitedLog::default(),
        })
    }

    fn has(&self, signal: BatchSignal) -> bool {
        self.filters.iter().any(|(of, _)| *of == signal)
    }

    /// Returns the filtered request, or `None` if nothing is dropped.
    fn apply(
        &self,
        signal: impl Into<BatchSignal>,
        body: &[u8],
        client: &ClientInfo,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        let signal: BatchSignal = signal.into();
        let Some((_, filter)) = self.filters.iter().find(|(of, _)| *of == signal) else {
            return Ok(None);
        };
        let mut note = |text: &str, failure: &EvalError| {
            report_failures(&self.failures, &self.component, text, failure);
        };
        filter.remove(body, client, &mut note)
    }
}

#[cfg(test)]
mod tests;
