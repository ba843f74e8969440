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
        for carried in Signal::ALL {
            if signal.is_none_or(|signal| signal == carried) {
                push_link(ctx.port.outputs_for(carried), Arc::downgrade(&self.ports));
            }
        }
        ctx.port.headers.add_output(&self.ports);
        self.origin = Some(origin);
        self
    }

    /// The components that metrics from this output can reach now.
    pub fn metric_consumers(&self) -> MetricConsumers {
        MetricConsumers::find(vec![self.ports.clone()])
    }

    /// Whether the items of `batch` that `staged` does not assign belong to their current tenant,
    /// even if another copy assigns them.
    pub fn keeps_tenant(&self, batch: &Batch, staged: &StagedWrites) -> bool {
        let mut ports = self.ports.iter();
        ports.any(|port| keeps_tenant(port, batch, staged))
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
                let mut results = join_all(branches).await;
                assign_other_copies(several, &batch, &mut results);
                results
                    .into_iter()
                    .reduce(combine_results)
                    .unwrap_or_else(|| Ok(StagedWrites::nothing()))
            }),
        }
    }
}

/// See [`Fanout::keeps_tenant`]. The graph decides, because the writes of a batch that a filter has
/// dropped do not show where it would have gone. The writes decide if a component that assigns
/// tenants has left them unchanged.
fn keeps_tenant(port: &ComponentPort, batch: &Batch, staged: &StagedWrites) -> bool {
    staged.effects.assignments.total.usage.items < batch.items()
        && (port.sends_unassigned(batch.signal()) || staged.queues_unassigned(batch))
}

/// If one branch assigns tenants, makes the current tenant explicit in the branches that keep it.
/// It would otherwise lose the data that they are given.
fn assign_other_copies(
    ports: &[Arc<ComponentPort>],
    batch: &Batch,
    results: &mut [Result<StagedWrites, Refusal>],
) {
    let accepted = results.iter().flatten();
    let mut assignments = accepted.map(|staged| &staged.effects.assignments);
    let Some(assigned) = assignments.find(|it| !it.is_empty()) else {
        return;
    };
    let keeps = |index: &usize| {
        let result = results[*index].as_ref();
        result.is_ok_and(|staged| keeps_tenant(&ports[*index], batch, staged))
    };
    let keeping = Vec::from_iter((0..ports.len()).filter(keeps));
    if keeping.is_empty() {
        return;
    }

    let parts = assigned.measure_original(batch);
    for index in keeping {
        if let Ok(staged) = &mut results[index] {
            // The source subtracts rejected items from the tenant's accepted ones.
            let assignments = &mut staged.effects.assignments;
            assignments.complete(batch.signal(), parts.clone(), 0);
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
