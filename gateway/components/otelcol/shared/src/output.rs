//! The `output` block.

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Payload, Signal},
    graph::{ComponentContext, ConsumerHandle, Fanout},
};
use support::ArgumentError;

/// Where to send telemetry. A receiver rejects a signal that has no consumer.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct OutputBlock {
    /// Consumers to send logs to.
    #[attr(default)]
    pub logs: Vec<ConsumerHandle>,
    /// Consumers to send metrics to.
    #[attr(default)]
    pub metrics: Vec<ConsumerHandle>,
    /// Consumers to send traces to.
    #[attr(default)]
    pub traces: Vec<ConsumerHandle>,
}

impl OutputBlock {
    /// Builds the component's fanout for each signal.
    pub fn outputs(&self, ctx: &ComponentContext) -> SignalRouter {
        SignalRouter {
            logs: build_fanout(ctx, Signal::Logs, &self.logs),
            metrics: build_fanout(ctx, Signal::Metrics, &self.metrics),
            profiles: Fanout::default(),
            traces: build_fanout(ctx, Signal::Traces, &self.traces),
        }
    }
}

/// Where to send telemetry, including profiles. A receiver rejects a signal that has no consumer.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ProfilesOutputBlock {
    #[squash]
    pub stable: OutputBlock,
    /// Consumers to send OTLP profiles to. Specific to Corten.
    #[attr(default)]
    pub profiles: Vec<ConsumerHandle>,
}

impl ProfilesOutputBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let Some(handle) = self
            .profiles
            .iter()
            .find(|handle| !handle.0.accepts_profiles())
        else {
            return Ok(());
        };
        let message = format!(
            "includes {}, which cannot process OTLP profiles; send them to \
             otelcol.exporter.otlp or otelcol.exporter.otlphttp instead",
            handle.0.id()
        );
        Err(ArgumentError::new("profiles", message))
    }

    /// Builds the component's fanout for each signal.
    pub fn outputs(&self, ctx: &ComponentContext) -> SignalRouter {
        SignalRouter {
            profiles: build_fanout(ctx, Signal::Profiles, &self.profiles),
            ..self.stable.outputs(ctx)
        }
    }
}

fn build_fanout(ctx: &ComponentContext, signal: Signal, handles: &[ConsumerHandle]) -> Fanout {
    Fanout::new(handles.iter().map(|handle| handle.0.clone())).for_signal_of(ctx, signal)
}

/// A consumer that routes each batch by its signal.
#[derive(Clone, Debug, Default)]
pub struct SignalRouter {
    logs: Fanout,
    metrics: Fanout,
    profiles: Fanout,
    traces: Fanout,
}

impl SignalRouter {
    /// The consumers of one signal.
    pub fn for_signal(&self, signal: impl Into<Signal>) -> &Fanout {
        match signal.into() {
            Signal::Logs => &self.logs,
            Signal::Metrics => &self.metrics,
            Signal::Profiles => &self.profiles,
            Signal::Traces => &self.traces,
        }
    }
}

impl Consumer for SignalRouter {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if matches!(batch.payload, Payload::OtlpProfiles(_)) {
            return self.profiles.consume(batch);
        }
        match batch.payload.otlp().map(|otlp| otlp.signal()) {
            Ok(signal) => self.for_signal(signal).consume(batch),
            Err(refusal) => Box::pin(async { Err(refusal) }),
        }
    }
}
