//! Queues data that was accepted for a component which is no longer in the configuration. It is
//! delivered when the component returns, or when an operator moves it.

use std::sync::{Arc, OnceLock};

use super::{endpoints::recorded_destinations, record_of_frame};
use crate::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, OtlpFrame, QueueKey, QueueLocation, Refusal,
        StagedWrites, exporter_type,
    },
    graph::{Component, ComponentContext, ComponentError, Definition, NoExports, component},
};

/// The [orphan](Definition::with_orphan) of a component that queues OTLP requests as they are.
pub static OTLP_ORPHAN: Definition = component::<OtlpOrphan>("orphan");

/// The queues of a removed component.
pub struct OrphanedQueues {
    ctx: ComponentContext,
    /// The names under which its endpoints last had their queues.
    destinations: OnceLock<Vec<String>>,
}

impl OrphanedQueues {
    /// Creates the queues of the component with the ID of `ctx`, without accessing the WAL.
    pub fn new(ctx: ComponentContext) -> Self {
        Self {
            ctx,
            destinations: OnceLock::new(),
        }
    }

    /// Stages a request for the endpoint with this index.
    ///
    /// # Errors
    /// If the queue cannot be opened.
    pub async fn stage(
        &self,
        endpoint: usize,
        key: &QueueKey,
        context: &BatchContext,
        frame: &OtlpFrame,
        items: u64,
    ) -> Result<StagedWrites, Refusal> {
        let queue = self.open(endpoint, key).await;
        let queue =
            queue.map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))?;
        let record = record_of_frame(context, frame, items);
        self.ctx.revisions().stage(context, queue, record).await
    }

    async fn open(&self, endpoint: usize, key: &QueueKey) -> Result<wal::Queue, wal::Error> {
        let (wal, id) = (self.ctx.services().wal(), self.ctx.id());
        let recorded = self
            .destinations
            .get_or_init(|| recorded_destinations(wal, id));
        let destination = match recorded.get(endpoint) {
            Some(name) => name.clone(),
            None if endpoint == 0 => id.to_string(),
            None => format!("{id}#{endpoint}"),
        };
        let name = key.queue_name(&destination, QueueLocation::First);
        let queue = super::dead_letter::store::open_queue(wal, name).await?;
        queue.join_pool(pool_of(&destination))?;
        Ok(queue)
    }
}

/// The pool of the queues of an exporter's endpoint or of a stateful component.
pub(super) fn pool_of(destination: &str) -> wal::Pool {
    match exporter_type(destination) {
        Some(_) => wal::Pool::Destination(destination.into()),
        None => wal::Pool::Staging,
    }
}

/// No argument of the removed component changes its records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct OtlpOrphanArguments {}

struct OtlpOrphan(OrphanedQueues);

impl Component for OtlpOrphan {
    type Arguments = OtlpOrphanArguments;
    type Exports = NoExports;

    fn build(_: OtlpOrphanArguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self(OrphanedQueues::new(ctx)))
    }

    fn exports(&self) -> NoExports {
        NoExports
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for OtlpOrphan {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let key = QueueKey {
                signal: batch.signal(),
                tenant: batch.context.tenant.clone(),
            };
            let frame = batch.payload.otlp()?.frame();
            self.0
                .stage(0, &key, &batch.context, frame, batch.items())
                .await
        })
    }
}
