//! The common implementation of components that modify a batch and forward it.

use std::{future::Future, sync::Arc};

use syntax::SourceFile;
use tokio_util::sync::CancellationToken;

use super::{
    ArgumentChange, Component, ComponentContext, ComponentError, ComponentPort, InputSignals,
    UpdateResult,
};
use crate::batch::{
    Batch, CommitEffects, ConsumeFuture, Consumer, MetricUnit, Refusal, StagedWrites,
};

/// Transforms one batch into another of the same family.
///
/// Items that it removes are recorded in the ledger automatically, and an empty batch is not
/// forwarded.
pub trait Processor: Sized + Send + Sync + 'static {
    /// The arguments in the component's block.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The values that other components can reference.
    type Exports: syntax::Exports + 'static;

    /// The ledger reason for removed items, unless the processor records another.
    const DROP_REASON: &'static str = "processed";

    /// See [`Consumer::merges_resources`].
    const MERGES_RESOURCES: bool = false;

    /// See [`Component::INPUT_SIGNALS`].
    const INPUT_SIGNALS: InputSignals = InputSignals::ALL;

    /// See [`Component::complete_arguments`].
    fn complete_arguments(
        _arguments: &mut Self::Arguments,
        _files: &mut dyn Iterator<Item = &SourceFile>,
    ) {
    }

    /// The consumer of processed batches.
    fn outputs(arguments: &Self::Arguments, ctx: &ComponentContext) -> Box<dyn Consumer>;

    /// Builds the processor, without side effects.
    ///
    /// # Errors
    ///
    /// If the arguments are invalid.
    fn new(arguments: Self::Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError>;

    /// Prepares to apply new arguments, like [`Component::update`]. The outputs cannot change.
    ///
    /// # Errors
    ///
    /// If the new arguments are invalid.
    fn update(&self, _change: ArgumentChange<'_, Self::Arguments>) -> UpdateResult {
        Ok(None)
    }

    /// The exports, which include the input.
    fn exports(&self, input: Arc<ComponentPort>) -> Self::Exports;

    /// Modifies a batch. Entries added to `effects` apply once the batch is durable.
    ///
    /// # Errors
    ///
    /// If the whole batch is refused.
    fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// See [`Consumer::metric_unit`].
    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Point
    }

    /// Background work, like [`Component::run`].
    ///
    /// # Errors
    ///
    /// If it cannot continue.
    fn run(
        &self,
        _ctx: &ComponentContext,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send {
        async move {
            stop.cancelled().await;
            Ok(())
        }
    }
}

/// Adapts a [`Processor`] to a [`Component`].
pub struct ProcessorComponent<P> {
    processor: P,
    ctx: ComponentContext,
    outputs: Box<dyn Consumer>,
}

impl<P: Processor> Component for ProcessorComponent<P> {
    type Arguments = P::Arguments;
    type Exports = P::Exports;

    const INPUT_SIGNALS: InputSignals = P::INPUT_SIGNALS;

    fn complete_arguments(
        arguments: &mut P::Arguments,
        files: &mut dyn Iterator<Item = &SourceFile>,
    ) {
        P::complete_arguments(arguments, files);
    }

    fn build(arguments: P::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            outputs: P::outputs(&arguments, &ctx),
            processor: P::new(arguments, &ctx)?,
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, P::Arguments>) -> UpdateResult {
        self.processor.update(change)
    }

    fn exports(&self) -> P::Exports {
        self.processor.exports(self.ctx.input())
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.processor.run(&self.ctx, stop).await
    }
}

impl<P: Processor> Consumer for ProcessorComponent<P> {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let items_before = batch.items();
            let mut effects = CommitEffects::default();
            let processed = self.processor.process(&mut batch, &self.ctx, &mut effects);
            processed.await?;

            let explained_drops: u64 = effects.drops().iter().map(|dropped| dropped.items).sum();
            let other_drops = items_before.saturating_sub(batch.items() + explained_drops);
            let signal = batch.signal();
            let tenant = &batch.context.tenant;
            effects.dropped(self.ctx.id(), signal, tenant, P::DROP_REASON, other_drops);

            let mut staged = if batch.payload.is_empty() {
                StagedWrites::nothing()
            } else {
                self.outputs.consume(batch).await?
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }

    fn metric_unit(&self) -> MetricUnit {
        self.processor.metric_unit()
    }

    fn merges_resources(&self) -> bool {
        P::MERGES_RESOURCES
    }
}

impl<P> std::fmt::Debug for ProcessorComponent<P> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ProcessorComponent({})", self.ctx.id())
    }
}
