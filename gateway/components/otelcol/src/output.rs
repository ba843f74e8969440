//! The `output` block.

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, OtlpPayload},
    graph::{ComponentContext, ConsumerHandle, Fanout},
};
use protos::Signal;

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
        let fanout = |handles: &[ConsumerHandle]| {
            Fanout::new(handles.iter().map(|handle| handle.0.clone())).of(ctx)
        };
        SignalRouter {
            logs: fanout(&self.logs),
            metrics: fanout(&self.metrics),
            traces: fanout(&self.traces),
        }
    }
}

/// A consumer that routes each batch by its signal.
#[derive(Clone, Debug, Default)]
pub struct SignalRouter {
    logs: Fanout,
    metrics: Fanout,
    traces: Fanout,
}

impl SignalRouter {
    /// The consumers of one signal.
    pub fn of(&self, signal: Signal) -> &Fanout {
        match signal {
            Signal::Logs => &self.logs,
            Signal::Metrics => &self.metrics,
            Signal::Traces => &self.traces,
        }
    }
}

impl Consumer for SignalRouter {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        match batch.payload.otlp().map(OtlpPayload::signal) {
            Ok(signal) => self.of(signal).consume(batch),
            Err(refusal) => Box::pin(async { Err(refusal) }),
        }
    }
}
