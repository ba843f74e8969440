//! Shared machinery of the connectors that derive metrics from each request synchronously.

use std::{marker::PhantomData, sync::Arc};

use connectors::measured::{self, MeasureSettings, derive};
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, MetricUnit, Refusal, StagedWrites, offload},
    graph::{self, ComponentContext, ComponentError},
    tenancy::TenantGuard,
};
use otelcol_shared::{
    ConsumerHandle, OutputBlock,
    statements::{client_info, declare_headers, join_errors, report_failures},
};
use ottl::{ContextLevel, StatementError};
use protos::Signal;
use support::{ArgumentError, clock, rate_limited_log::RateLimitedLog};
use syntax::{Value, value::Number};
use xxhash_rust::xxh3::xxh3_64;

use super::derived::forward_derived;

/// OTTL contexts as const parameters, so that a block can validate its own expressions.
pub(super) const SPANS: usize = ContextLevel::Span as usize;
pub(super) const SPAN_EVENTS: usize = ContextLevel::SpanEvent as usize;
pub(super) const METRICS: usize = ContextLevel::Metric as usize;
pub(super) const DATA_POINTS: usize = ContextLevel::DataPoint as usize;
pub(super) const LOGS: usize = ContextLevel::Log as usize;

/// Returns the signal that an OTTL context belongs to.
pub(super) fn signal_with(level: ContextLevel) -> Signal {
    match level {
        ContextLevel::Span | ContextLevel::SpanEvent => Signal::Traces,
        ContextLevel::Log => Signal::Logs,
        _ => Signal::Metrics,
    }
}

/// Arguments of a connector that derives metrics from each request.
pub trait MeasuredArguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static {
    /// Compiles the metric definitions for a signal.
    ///
    /// # Errors
    /// Returns all invalid expressions.
    fn settings(
        &self,
        signal: Signal,
        instance: &InstanceId,
    ) -> Result<MeasureSettings, Vec<StatementError>>;

    /// Where to send the metrics.
    fn output(&self) -> &OutputBlock;
}

/// The component's instance ID, which is stable for the life of the process.
pub struct InstanceId(pub(super) String);

impl Default for InstanceId {
    fn default() -> Self {
        Self(otelcol_shared::instance_id::generate())
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// Derives metrics from each request and forwards them.
pub struct Component<A> {
    ctx: ComponentContext,
    /// One per signal, in the order of [`Signal::ALL`].
    settings: Arc<[MeasureSettings]>,
    output: TenantGuard,
    failures: Arc<RateLimitedLog>,
    arguments: PhantomData<fn(A)>,
}

impl<A: MeasuredArguments> graph::Component for Component<A> {
    type Arguments = A;
    type Exports = Exports;

    fn build(arguments: A, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let instance = ctx.reload_state::<InstanceId>();
        let settings = Signal::ALL.iter();
        let settings = settings.map(|signal| {
            Ok(MeasureSettings {
                instance: ctx.services().cluster().member(),
                ..arguments.settings(*signal, &instance)?
            })
        });
        let settings: Result<Arc<[MeasureSettings]>, Vec<StatementError>> = settings.collect();
        let settings = settings.map_err(|errors| join_errors(&errors))?;
        let definitions = settings.iter().flat_map(|it| &it.definitions);
        declare_headers(&ctx, definitions.flat_map(|it| it.measure.sources()));
        let output = arguments
            .output()
            .outputs(&ctx)
            .for_signal(Signal::Metrics)
            .clone();
        Ok(Self {
            settings,
            output: support::tenant_admission::guard(&ctx, output).generated(),
            failures: Arc::default(),
            ctx,
            arguments: PhantomData,
        })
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

impl<A: MeasuredArguments> Consumer for Component<A> {
    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Batch.only_if(
            !self.settings[Signal::Metrics as usize]
                .definitions
                .is_empty(),
        )
    }

    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}

impl<A: MeasuredArguments> Component<A> {
    async fn accept(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let otlp = batch.payload.otlp()?;
        let signal = otlp.signal();
        let index = signal as usize;
        if self.settings[index].definitions.is_empty() {
            return Ok(StagedWrites::nothing());
        }

        let body = otlp.bytes();
        let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
        batch.context.source_hash ^= xxh3_64(&body);

        let settings = self.settings.clone();
        let failures = self.failures.clone();
        let component = self.ctx.id().clone();
        let client = client_info(&batch.context);
        let mut memory = self.ctx.working_memory(&batch);

        let derived = offload(body.len(), move || {
            let mut report = |text: &str, failure: &ottl::EvalError| {
                report_failures(&failures, &component, text, failure);
            };
            let now = clock::nanoseconds();
            let settings = &settings[index];
            let derived = derive(
                settings,
                signal,
                &body,
                &client,
                now,
                &mut report,
                &mut memory,
            );
            (derived, memory)
        });

        let derived = derived.await;
        let (derived, memory) =
            derived.map_err(|error| Refusal::unavailable("stopped", error.to_string()))?;
        memory.check()?;
        let (metrics, points) =
            derived.map_err(|failure| Refusal::invalid("statement", failure.to_string()))?;
        forward_derived(
            memory,
            &self.output,
            batch,
            (Signal::Metrics, points, metrics),
        )
        .await
    }
}

/// Converts a `default_value` argument.
///
/// # Errors
/// Fails if it is a list or an object.
pub(super) fn default_of(value: &Value) -> Result<measured::AttributeDefault, ArgumentError> {
    Ok(match value {
        Value::Bool(value) => measured::AttributeDefault::Bool(*value),
        Value::Number(Number::Float(number)) => measured::AttributeDefault::Double(*number),
        Value::Number(number) => measured::AttributeDefault::Int(number.to_i64()),
        Value::String(text) => measured::AttributeDefault::Text(text.to_string()),
        // The value is unknown when the configuration is only being validated.
        Value::Unknown => measured::AttributeDefault::Text(String::new()),
        _ => {
            let why = "must be a string, a number or a boolean".to_owned();
            return Err(ArgumentError::new("default_value", why));
        }
    })
}
