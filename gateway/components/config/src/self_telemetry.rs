//! Forwards Corten's own telemetry to the configured pipelines.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, Payload},
    graph::{ComponentContext, Fanout},
    ingest::Intake,
    telemetry::quietly,
};
use tokio_util::sync::CancellationToken;

/// Backoff before a refused batch is retried. New telemetry accumulates in a bounded buffer
/// meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Forwards Corten's own telemetry to its receivers.
#[derive(Debug)]
pub(super) struct SelfTelemetryForwarder {
    id: Arc<str>,
    intake: Intake,
    to: Fanout,
}

impl SelfTelemetryForwarder {
    /// Creates a forwarder for the block that `ctx` belongs to.
    pub(super) fn new(ctx: &ComponentContext, to: Fanout) -> Self {
        Self {
            id: ctx.id().clone(),
            intake: Intake::new(ctx).without_backpressure(),
            to,
        }
    }

    /// Whether there are no receivers.
    pub(super) fn is_empty(&self) -> bool {
        self.to.is_empty()
    }

    /// Forwards a payload, retrying until it is accepted. Returns false on a permanent error or if
    /// the block stops first.
    pub(super) async fn forward(&self, payload: Payload, stop: &CancellationToken) -> bool {
        let context = BatchContext {
            own: true,
            ..BatchContext::default()
        };
        let batch = Batch { context, payload };
        loop {
            let refusal = match quietly(self.intake.submit(&self.to, batch.clone())).await {
                Ok(_) => return true,
                Err(refusal) => refusal,
            };
            if !refusal.is_retryable() {
                let report = async {
                    tracing::warn!(block = &*self.id, "dropping internal telemetry: {refusal}")
                };
                quietly(report).await;
                return false;
            }
            tokio::select! {
                () = tokio::time::sleep(RETRY_AFTER) => {}
                () = stop.cancelled() => return false,
            }
        }
    }
}
