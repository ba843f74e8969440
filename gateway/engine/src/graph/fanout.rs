//! Sends a batch to several consumers concurrently. Either all accept it or none does.

use std::sync::Arc;

use futures::future::join_all;

use super::{
    ComponentContext, ComponentPort, MetricConsumers,
    upstream::{OutputOrigin, push_link},
};
use crate::batch::{
    Batch, BatchContext, ConsumeFuture, Consumer, Refusal, RefusalCause, RevisionHop, Signal,
    StagedWrites,
};

/// The consumers of an output.
#[derive(Clone, Debug, Default)]
pub struct Fanout {
    ports: Arc<[Arc<ComponentPort>]>,
    /// The component on whose port live debugging sees the forwarded data.
    origin: Option<Arc<OutputOrigin>>,
}

impl Fanout {
    /// Creates an output to these ports.
    pub fn new(ports: impl IntoIterator<Item = Arc<ComponentPort>>) -> Self {
        Self {
            ports: ports.into_iter().collect(),
            origin: None,
        }
    }

    /// Attributes the output to a component.
    pub fn for_component(self, ctx: &ComponentContext) -> Self {
        self.with_origin(ctx, "forward_to", None)
    }

    /// Attributes the output to a component that has one for each signal.
    pub fn for_signal_of(self, ctx: &ComponentContext, signal: Signal) -> Self {
        self.for_output_of(ctx, signal.as_str(), signal)
    }

    /// Attributes the output to a component that has several for this signal. Revisions store the
    /// name, so it must never change.
    pub fn for_output_of(self, ctx: &ComponentContext, name: &'static str, signal: Signal) -> Self {
        self.with_origin(ctx, name, Some(signal))
    }

    fn with_origin(
        mut self,
        ctx: &ComponentContext,
        name: &'static str,
        signal: Option<Signal>,
    ) -> Self {
        if let Some(recorder) = ctx.outputs.upgrade() {
            recorder.add(name, &self.ports);
        }
        if !self.is_empty() {
            ctx.port.mark_forwarding();
        }
        let origin = Arc::new(OutputOrigin {
            port: ctx.port.clone(),
            instance: ctx.publisher.instance(),
            name,
            signal,
        });
        for port in self.ports.iter() {
            port.upstream.add_output(&origin);
        }
        if signal.is_none_or(|signal| signal == Signal::Metrics) {
            push_link(&ctx.port.downstream, Arc::downgrade(&self.ports));
        }
        if signal.is_none_or(|signal| signal == Signal::Traces) {
            push_link(&ctx.port.span_outputs, Arc::downgrade(&self.ports));
        }
        ctx.port.headers.add_output(&self.ports);
        self.origin = Some(origin);
        self
    }

    /// The components that metrics from this output can reach now.
    pub fn metric_consumers(&self) -> MetricConsumers {
        MetricConsumers::find(vec![self.ports.clone()])
    }

    /// Whether there are no consumers.
    pub fn is_empty(&self) -> bool {
        self.ports.is_empty()
    }

    /// Whether there are no consumers for a batch, whose revision may have other ones.
    pub fn is_empty_for(&self, context: &BatchContext) -> bool {
        let (Some(origin), Some(revision)) = (&self.origin, &context.revision) else {
            return self.is_empty();
        };
        // The batch is then refused, and retried once its revision is loaded.
        let Ok(hop) = revision.hop(origin.port.id()) else {
            return false;
        };
        match hop.as_ref().and_then(|hop| hop.outputs.as_ref()) {
            Some(outputs) => outputs.iter().all(|(name, _)| name != origin.name),
            None => self.is_empty(),
        }
    }
}

impl Consumer for Fanout {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        if let Some(origin) = &self.origin {
            // From a new instance on, the batch follows the new graph.
            let generation = &mut batch.context.generation;
            generation.take_if(|generation| generation.precedes(origin.instance));
            origin.port.publish_output(&batch);
            if let Some(revision) = &batch.context.revision {
                match revision.hop(origin.port.id()) {
                    Ok(Some(hop)) if hop.outputs.is_some() => {
                        return Box::pin(forward_as_revised(origin, hop, batch));
                    }
                    Ok(_) => {}
                    Err(refusal) => return Box::pin(async { Err(refusal) }),
                }
            }
        }
        match &*self.ports {
            [] => {
                let result = match &self.origin {
                    Some(origin) => origin.port.handle_missing_output(&batch),
                    None => Ok(StagedWrites::nothing()),
                };
                Box::pin(async { result })
            }
            [only] => only.consume(batch),
            several => Box::pin(async move {
                let branches = several.iter().map(|port| port.consume(batch.clone()));
                join_all(branches)
                    .await
                    .into_iter()
                    .reduce(combine_results)
                    .unwrap_or_else(|| Ok(StagedWrites::nothing()))
            }),
        }
    }
}

/// Sends a batch to the consumers that a stateful component's output had in the batch's revision.
async fn forward_as_revised(
    origin: &OutputOrigin,
    hop: Arc<RevisionHop>,
    batch: Batch,
) -> Result<StagedWrites, Refusal> {
    let outputs = hop.outputs.as_deref().unwrap_or_default();
    match outputs.iter().find(|(name, _)| name == origin.name) {
        Some((_, consumers)) => consumers.consume(batch).await,
        None => origin.port.handle_missing_output(&batch),
    }
}

/// Merges the results of two branches. A refusal overrides success, and a retryable refusal
/// overrides a permanent one, so that no data is dropped prematurely.
fn combine_results(
    one: Result<StagedWrites, Refusal>,
    other: Result<StagedWrites, Refusal>,
) -> Result<StagedWrites, Refusal> {
    match (one, other) {
        (Ok(mut staged), Ok(more)) => {
            staged.add_copy(more);
            Ok(staged)
        }
        // A branch that leads nowhere must not block the others.
        (Err(refusal), result) | (result, Err(refusal))
            if refusal.has_cause(RefusalCause::NoConsumer) =>
        {
            result
        }
        (Err(refusal), Err(other)) => Err(if other.is_retryable() && !refusal.is_retryable() {
            other
        } else {
            refusal
        }),
        (Err(refusal), Ok(_)) | (Ok(_), Err(refusal)) => Err(refusal),
    }
}
