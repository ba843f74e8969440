//! The `output` block: where a component hands its batches on.

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Otlp},
    graph::{ComponentContext, ConsumerHandle, Fanout},
};
use protos::Signal;

/// Where telemetry goes. A receiver refuses a signal without a consumer.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Output {
    /// Consumers of logs.
    #[attr(default)]
    pub logs: Vec<ConsumerHandle>,
    /// Consumers of metrics.
    #[attr(default)]
    pub metrics: Vec<ConsumerHandle>,
    /// Consumers of traces.
    #[attr(default)]
    pub traces: Vec<ConsumerHandle>,
}

impl Output {
    /// The ways out of the component that stands here, for each signal its own.
    pub fn outputs(&self, ctx: &ComponentContext) -> Outputs {
        let fanout = |handles: &[ConsumerHandle]| {
            Fanout::new(handles.iter().map(|handle| handle.0.clone())).of(ctx)
        };
        Outputs {
            logs: fanout(&self.logs),
            metrics: fanout(&self.metrics),
            traces: fanout(&self.traces),
        }
    }
}

/// A consumer that leads each signal its own way.
#[derive(Clone, Debug, Default)]
pub struct Outputs {
    logs: Fanout,
    metrics: Fanout,
    traces: Fanout,
}

impl Outputs {
    /// The consumers of one signal.
    pub fn of(&self, signal: Signal) -> &Fanout {
        match signal {
            Signal::Logs => &self.logs,
            Signal::Metrics => &self.metrics,
            Signal::Traces => &self.traces,
        }
    }
}

impl Consumer for Outputs {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        match batch.payload.otlp().map(Otlp::signal) {
            Ok(signal) => self.of(signal).consume(batch),
            Err(refusal) => Box::pin(async { Err(refusal) }),
        }
    }
}
