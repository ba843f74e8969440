//! The way on for what targets say.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, Context, MemoryBudget, Refusal},
    delivery::Intake,
    graph::{ComponentContext, Fanout},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The longest pause before something is offered again that was not taken.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Hands on what a component fetched, which nobody else keeps.
#[derive(Debug)]
pub struct Outlet {
    intake: Intake,
    fanout: Fanout,
    memory: MemoryBudget,
}

impl Outlet {
    /// The way on from the component that stands here.
    pub fn new(ctx: &ComponentContext, fanout: Fanout) -> Self {
        Self {
            intake: Intake::new(ctx).without_backpressure(),
            fanout,
            memory: ctx.services().memory().clone(),
        }
    }

    /// Hands a batch of so many bytes on; offers it again for `patience` if it cannot be taken now,
    /// unless told to stop.
    ///
    /// # Errors
    /// If nobody took it.
    pub async fn forward(
        &self,
        batch: &Batch,
        bytes: u64,
        patience: Duration,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + patience;
        loop {
            let Err(refusal) = self.offer(batch, bytes).await else {
                return Ok(());
            };
            let is_late = stop.is_cancelled() || Instant::now() + PAUSE_MAX > deadline;
            if !refusal.is_retryable() || is_late {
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
            .map_err(|exhausted| Refusal::unavailable("memory", exhausted.to_string()))?;
        let batch = Batch {
            context: Context {
                reservation: Some(Arc::new(reservation)),
                ..batch.context.clone()
            },
            payload: batch.payload.clone(),
        };
        self.intake.submit(&self.fanout, batch).await.map(drop)
    }
}
