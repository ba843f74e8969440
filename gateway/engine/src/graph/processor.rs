//! What is the same for all components that take a batch, change it, and hand it on.

use std::{future::Future, sync::Arc};

use tokio_util::sync::CancellationToken;

use super::{Component, ComponentContext, Port};
use crate::batch::{Batch, ConsumeFuture, Consumer, Effects, Refusal, Staged};

/// One batch in, and one of the same family out.
///
/// Items that it leaves out are in the ledger without its doing anything, and a batch of which nothing is
/// left goes no further.
pub trait Processor: Sized + Send + Sync + 'static {
    /// What stands in the component's block.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// What other components can refer to.
    type Exports: syntax::Exports + 'static;

    /// The reason under which the ledger has the items that it leaves out without naming another.
    const DROP_REASON: &'static str = "processed";

    /// Who takes what it has processed.
    fn outputs(arguments: &Self::Arguments, ctx: &ComponentContext) -> Box<dyn Consumer>;

    /// Makes one, without side effects.
    ///
    /// # Errors
    /// What is wrong with the arguments.
    fn new(arguments: Self::Arguments, ctx: &ComponentContext) -> Result<Self, String>;

    /// What it offers to others, among that its input.
    fn exports(&self, input: Arc<Port>) -> Self::Exports;

    /// Changes a batch. What it adds to `effects` counts when the batch is durable.
    ///
    /// # Errors
    /// If the batch is refused as a whole.
    fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        effects: &mut Effects,
    ) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// What it does beside batches, as [`Component::run`].
    ///
    /// # Errors
    /// Why it cannot go on.
    fn run(
        &self,
        _site: &ComponentContext,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), String>> + Send {
        async move {
            stop.cancelled().await;
            Ok(())
        }
    }
}

/// The component that a processor is.
pub struct Processing<P> {
    processor: P,
    ctx: ComponentContext,
    outputs: Box<dyn Consumer>,
}

impl<P: Processor> Component for Processing<P> {
    type Arguments = P::Arguments;
    type Exports = P::Exports;

    fn build(arguments: P::Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            outputs: P::outputs(&arguments, &ctx),
            processor: P::new(arguments, &ctx)?,
            ctx,
        })
    }

    fn exports(&self) -> P::Exports {
        self.processor.exports(self.ctx.input())
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        self.processor.run(&self.ctx, stop).await
    }
}

impl<P: Processor> Consumer for Processing<P> {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let (came, mut effects) = (batch.items(), Effects::default());
            let processed = self.processor.process(&mut batch, &self.ctx, &mut effects);
            processed.await?;
            let named: u64 = effects.drops().iter().map(|dropped| dropped.items).sum();
            let others = came.saturating_sub(batch.items() + named);
            let (signal, tenant) = (batch.signal(), &batch.context.tenant);
            effects.dropped(self.ctx.id(), signal, tenant, P::DROP_REASON, others);
            let mut staged = match batch.payload.is_empty() {
                true => Staged::nothing(),
                false => self.outputs.consume(batch).await?,
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }
}

impl<P> std::fmt::Debug for Processing<P> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Processing({})", self.ctx.id())
    }
}
