//! Drops telemetry that meets conditions of the OpenTelemetry Transformation Language (OTTL).
//!
//! Each item is looked at by itself. What is dropped is counted in `corten_ledger_items_total`.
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
    batch::{Batch, Consumer, Effects, Refusal, offload},
    graph::{ComponentContext, Port, Processing, Processor},
};
use ottl::{Client, Conditions, Failure, Filter, Level, Wrong};
use protos::{Signal, count_items};
use syntax::decode::Invalid;

use super::{
    super::{
        ConsumerHandle, DebugMetrics, Output,
        failures::Failures,
        statements::{
            ErrorMode, LOGS, METRICS, StatementContext, TRACES, client, explain, note, pattern,
            sentence,
        },
    },
    edited::{Edited, replace, request},
};

/// What is dropped: everything that meets one of the conditions. What then holds nothing goes with it, as a
/// metric without data points does; a span stays without its events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// What happens when a condition fails for an item: `ignore` goes on with the next one and logs the
    /// failure, `silent` does not log it, and `propagate` refuses the whole request.
    #[attr(default = ErrorMode::Ignore)]
    error_mode: ErrorMode,
    /// Conditions about traces.
    #[block(name = "trace_conditions")]
    trace_conditions: Vec<ConditionBlock<TRACES>>,
    /// Conditions about metrics.
    #[block(name = "metric_conditions")]
    metric_conditions: Vec<ConditionBlock<METRICS>>,
    /// Conditions about logs.
    #[block(name = "log_conditions")]
    log_conditions: Vec<ConditionBlock<LOGS>>,
    /// Conditions about traces in the form that `trace_conditions` replaces.
    #[block]
    traces: Option<Traces>,
    /// Conditions about metrics in the form that `metric_conditions` replaces.
    #[block]
    metrics: Option<Metrics>,
    /// Conditions about logs in the form that `log_conditions` replaces.
    #[block]
    logs: Option<Logs>,
    /// Where the rest goes.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Conditions of which one is enough.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ConditionBlock<const SIGNAL: usize> {
    /// What the paths are about: `resource` or `scope`, or `log`, `span`, `spanevent`, `metric` or
    /// `datapoint`. Without it every path begins with its context, as `span.name` does.
    #[attr]
    context: Option<StatementContext>,
    /// The conditions.
    #[attr]
    conditions: Vec<String>,
}

/// Conditions about spans and what happened during them.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Traces {
    /// Spans that meet one of these are dropped.
    #[attr(default)]
    span: Vec<String>,
    /// Events of spans that meet one of these are dropped, and not the spans.
    #[attr(default)]
    spanevent: Vec<String>,
}

/// Conditions about metrics and their data points.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Metrics {
    /// Metrics that meet one of these are dropped.
    #[attr(default)]
    metric: Vec<String>,
    /// Data points that meet one of these are dropped.
    #[attr(default)]
    datapoint: Vec<String>,
}

/// Conditions about log records.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Logs {
    /// Log records that meet one of these are dropped.
    #[attr(default)]
    log_record: Vec<String>,
}

impl<const SIGNAL: usize> ConditionBlock<SIGNAL> {
    fn check(&self) -> Result<(), Invalid> {
        let compiled = self.compile().map(drop);
        compiled.map_err(|wrong| explain(&wrong, &[("conditions", &self.conditions)]))
    }

    fn compile(&self) -> Result<Vec<Conditions>, Vec<Wrong>> {
        let signal = Signal::ALL[SIGNAL];
        match self.context {
            None => Conditions::infer(signal, &self.conditions, pattern),
            Some(context) => {
                let conditions =
                    Conditions::new(signal, context.into(), &self.conditions, pattern)?;
                Ok(vec![conditions])
            }
        }
    }
}

/// A list of conditions that its name says the context of.
type List<'a> = (&'static str, Level, &'a [String]);

fn compile(signal: Signal, lists: &[List<'_>]) -> Result<Vec<Conditions>, Vec<Wrong>> {
    let given = lists.iter().filter(|(_, _, list)| !list.is_empty());
    given
        .map(|(_, level, list)| Conditions::new(signal, *level, list, pattern))
        .collect()
}

fn check(signal: Signal, lists: &[List<'_>]) -> Result<(), Invalid> {
    compile(signal, lists).map(drop).map_err(|wrong| {
        let lists: Vec<_> = lists.iter().map(|(name, _, list)| (*name, *list)).collect();
        explain(&wrong, &lists)
    })
}

impl Traces {
    fn lists(&self) -> [List<'_>; 2] {
        [
            ("span", Level::Span, &self.span),
            ("spanevent", Level::SpanEvent, &self.spanevent),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        check(Signal::Traces, &self.lists())
    }
}

impl Metrics {
    fn lists(&self) -> [List<'_>; 2] {
        [
            ("metric", Level::Metric, &self.metric),
            ("datapoint", Level::DataPoint, &self.datapoint),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        check(Signal::Metrics, &self.lists())
    }
}

impl Logs {
    fn lists(&self) -> [List<'_>; 1] {
        [("log_record", Level::Log, &self.log_record)]
    }

    fn check(&self) -> Result<(), Invalid> {
        check(Signal::Logs, &self.lists())
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let is_new = !self.trace_conditions.is_empty()
            || !self.metric_conditions.is_empty()
            || !self.log_conditions.is_empty();
        let old = [
            ("traces", self.traces.is_some()),
            ("metrics", self.metrics.is_some()),
            ("logs", self.logs.is_some()),
        ];
        match old.into_iter().find(|(_, is_given)| is_new && *is_given) {
            Some((name, _)) => {
                let reason = "cannot be used beside trace_conditions, metric_conditions or \
                    log_conditions: move its conditions there";
                Err((name, reason.to_owned()))
            }
            None => Ok(()),
        }
    }

    /// The conditions about a signal.
    fn conditions(&self, signal: Signal) -> Result<Vec<Conditions>, Vec<Wrong>> {
        fn all<const SIGNAL: usize>(
            blocks: &[ConditionBlock<SIGNAL>],
        ) -> Result<Vec<Conditions>, Vec<Wrong>> {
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
        conditions.extend(compile(signal, &old.unwrap_or_default())?);
        Ok(conditions)
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes batches.
    #[attr]
    input: ConsumerHandle,
}

/// Drops what meets a condition, and hands on the rest.
pub type Component = Processing<Filterer>;

/// The conditions, which large requests take to another thread.
#[derive(Debug)]
pub struct Filterer {
    rules: Arc<Rules>,
}

impl Processor for Filterer {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "filtered";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let rules = Rules::new(&arguments, ctx.id()).map_err(|wrong| sentence(&wrong))?;
        Ok(Self {
            rules: Arc::new(rules),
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
        let signal = batch.payload.otlp()?.signal();
        if !self.rules.has(signal) {
            return Ok(());
        }
        let (_, body) = request(batch)?;
        let (rules, client) = (self.rules.clone(), client(&batch.context));
        let work = offload(body.len(), move || rules.apply(signal, &body, &client));
        let worked = work.await.map_err(|error| {
            let message = format!("the conditions were not looked at: {error}");
            Refusal::unavailable("not_filtered", message)
        })?;
        let left =
            worked.map_err(|failure| Refusal::invalid("condition_failed", failure.to_string()))?;
        if let Some(body) = left {
            let items = count_items(signal, &body);
            replace(batch, ctx, Edited { body, items })?;
        }
        Ok(())
    }
}

/// The conditions of a component.
#[derive(Debug)]
struct Rules {
    component: String,
    filters: Vec<(Signal, Filter)>,
    failures: Failures,
}

impl Rules {
    fn new(arguments: &Arguments, component: &str) -> Result<Self, Vec<Wrong>> {
        let mut filters = Vec::new();
        for signal in Signal::ALL {
            let conditions = arguments.conditions(signal)?;
            if !conditions.is_empty() {
                let filter = Filter::new(signal, arguments.error_mode.into(), conditions);
                filters.push((signal, filter));
            }
        }
        Ok(Self {
            component: component.to_owned(),
            filters,
            failures: Failures::default(),
        })
    }

    fn has(&self, signal: Signal) -> bool {
        self.filters.iter().any(|(of, _)| *of == signal)
    }

    /// What is left of a request, or none if everything is.
    fn apply(
        &self,
        signal: Signal,
        body: &[u8],
        client: &Client,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some((_, filter)) = self.filters.iter().find(|(of, _)| *of == signal) else {
            return Ok(None);
        };
        let mut note = |text: &str, failure: &Failure| {
            note(&self.failures, &self.component, text, failure);
        };
        filter.remove(body, client, &mut note)
    }
}

#[cfg(test)]
mod tests;
