//! Forwards scrape results downstream.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, MemoryBudget, Refusal},
    graph::{ComponentContext, Fanout},
    ingest::Intake,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Delay before retrying a rejected batch.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Forwards scraped data with retries, since no client can resend it.
#[derive(Debug)]
pub struct ScrapeOutput {
    intake: Intake,
    fanout: Fanout,
    memory: MemoryBudget,
}

impl ScrapeOutput {
    /// Creates the outlet of a component.
    pub fn new(ctx: &ComponentContext, fanout: Fanout) -> Self {
        Self {
            intake: Intake::new(ctx).without_backpressure(),
            fanout,
            memory: ctx.services().memory().clone(),
        }
    }

    /// Forwards a batch of size `bytes`, retrying for up to `retry_timeout` or until `stop` is
    /// cancelled.
    ///
    /// # Errors
    /// Returns the last rejection.
    pub async fn forward(
        &self,
        batch: &Batch,
        bytes: u64,
        retry_timeout: Duration,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + retry_timeout;
        loop {
            let Err(refusal) = self.offer(batch, bytes).await else {
                return Ok(());
            };
            let is_late = stop.is_cancelled() || Instant::now() + PAUSE_MAX > deadline;
            if !refusal.is_retryable() || is_late {
                self.intake.states().bad_input(refusal.reason, &refusal);
                return Err(refusal);
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = tokio::time::sleep(PAUSE_MAX) => {}
            }
        }
    }

    async fn offer(&self, batch: &Batch, bytes: u64) -> Result<(), Refusal> {
        let reservation = self
            .memory
            .reserve(bytes)
            .map_err(|exhausted| Refusal::out_of_memory(exhausted.to_string()))?;
        let batch = Batch {
            context: BatchContext {
                reservation: Some(Arc::new(reservation)),
                ..batch.context.clone()
            },
            payload: batch.payload.clone(),
        };
        self.intake.submit(&self.fanout, batch).await.map(drop)
    }
}
