//! A stateful processor that changes nothing. Like tail sampling and `otelcol.processor.interval`,
//! it keeps its input in a [`InputBacklog`], and acknowledges a record once the output is committed.

use std::{sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::fan_out::{FanOut, batch};
use crate::{
    batch::{QueueKey, Refusal},
    delivery::body_of,
    graph::ComponentContext,
    ingest::Intake,
    stateful::InputBacklog,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Holding {
    /// The interval at which the held records are forwarded.
    pub(super) interval: Duration,
    /// The most records that are merged into one batch.
    pub(super) records_max: usize,
}

pub(super) struct Stage {
    pub(super) backlog: InputBacklog,
    ctx: ComponentContext,
    holding: Holding,
    intake: Intake,
    output: Arc<FanOut>,
}

impl Stage {
    pub(super) fn new(ctx: ComponentContext, holding: Holding, output: Arc<FanOut>) -> Self {
        Self {
            backlog: InputBacklog::new(ctx.clone()),
            intake: Intake::behind_backlog(&ctx),
            ctx,
            holding,
            output,
        }
    }

    pub(super) async fn run(
        self: Arc<Self>,
        stop: CancellationToken,
    ) -> Result<(), crate::graph::ComponentError> {
        let work = |key, queue, stop| self.clone().work(key, queue, stop);
        self.backlog.run(stop, work).await
    }

    async fn work(
        self: Arc<Self>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<(), crate::graph::ComponentError> {
        let mut reader = queue.reader().unwrap();
        let mut held = Vec::new();
        let mut ticks = interval(self.holding.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();

        while !stop.is_cancelled() {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                entry = reader.next() => {
                    held.push(entry.unwrap());
                    continue;
                }
                _ = ticks.tick() => {}
                () = self.ctx.services().shutdown().flush_due(), if !held.is_empty() => {}
            }

            for entries in std::mem::take(&mut held).chunks(self.holding.records_max) {
                let Some(outcome) = self.forward(&key, entries, &stop).await else {
                    return Ok(());
                };
                for entry in entries {
                    queue.ack(entry.position, outcome);
                }
            }
        }
        Ok(())
    }

    /// Forwards records as one batch. Returns `None` if it is still refused when `stop` is cancelled.
    async fn forward(
        &self,
        key: &QueueKey,
        entries: &[wal::Entry],
        stop: &CancellationToken,
    ) -> Option<wal::Outcome<'static>> {
        let bodies: Vec<_> = entries
            .iter()
            .map(|entry| body_of(key, &entry.record).unwrap().1)
            .collect();
        let items = entries.iter().map(|entry| entry.record.items).sum();
        let batch = batch(
            self.output.protocol,
            key.tenant.clone(),
            items,
            bodies.concat().into(),
        );
        loop {
            match self.output.submit(&self.intake, batch.clone()).await {
                Ok(()) => return Some(wal::Outcome::Delivered),
                Err(refusal) if refusal.is_retryable() => {
                    stop.run_until_cancelled(sleep(Refusal::RETRY_AFTER))
                        .await?;
                }
                Err(Refusal { reason, .. }) => return Some(wal::Outcome::Dropped { reason }),
            }
        }
    }
}
