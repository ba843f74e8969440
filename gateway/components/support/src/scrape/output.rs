//! Forwards scrape results downstream.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use engine::{
    batch::{Batch, MemoryBudget, MemoryReservation, Refusal, RefusalKind},
    graph::{ComponentContext, Fanout},
    ingest::Intake,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::shared_fanout::SharedFanout;

/// Delay before retrying a rejected batch.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a stopping component waits for memory. All its pending scrapes are forwarded at once.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Forwards scraped data with retries, since no client can resend it.
#[derive(Debug)]
pub struct ScrapeOutput {
    intake: Intake,
    fanout: SharedFanout,
    memory: MemoryBudget,
    /// One permit per KiB. Many targets forward at the same moment, and wait here in order.
    in_flight: Semaphore,
    in_flight_max: u32,
    /// Large batches take turns here instead, so that small ones do not wait behind them.
    large_turn: Semaphore,
    /// Shared by all batches, so that their number does not prolong the stop.
    stop_deadline: OnceLock<Instant>,
}

impl ScrapeOutput {
    /// Creates the outlet of a component.
    pub fn new(ctx: &ComponentContext, fanout: impl Into<SharedFanout>) -> Self {
        let memory = ctx.services().memory().clone();
        let in_flight_max = kibibytes(memory.plan().scrape_output);
        Self {
            intake: Intake::new(ctx).without_backpressure(),
            fanout: fanout.into(),
            memory,
            in_flight: Semaphore::new(in_flight_max as usize),
            in_flight_max,
            large_turn: Semaphore::new(1),
            stop_deadline: OnceLock::new(),
        }
    }

    /// The downstream components.
    pub fn fanout(&self) -> Fanout {
        self.fanout.current()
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
        self.forward_with(|| batch.clone(), bytes, retry_timeout, stop)
            .await
    }

    /// Like [`ScrapeOutput::forward`], but builds the batch for each attempt, once its memory is
    /// reserved. A batch that waits therefore takes no memory.
    ///
    /// # Errors
    /// Returns the last rejection.
    pub async fn forward_with(
        &self,
        mut build: impl FnMut() -> Batch + Send,
        bytes: u64,
        retry_timeout: Duration,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + retry_timeout;
        loop {
            let attempt = async {
                let _permits = self.wait_for_turn(bytes).await;
                let reservation = self.reserve(bytes, deadline, stop).await?;
                let mut batch = build();
                batch.context.reservation = Some(Arc::new(reservation));
                let fanout = self.fanout();
                self.intake.submit(&fanout, batch).await
            };
            let Err(refusal) = attempt.await else {
                return Ok(());
            };
            let is_late = stop.is_cancelled() || Instant::now() + PAUSE_MAX > deadline;
            if !refusal.is_retryable() || is_late {
                self.intake.states().bad_input(refusal.reason, &refusal);
                return Err(refusal);
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = sleep(PAUSE_MAX) => {}
            }
        }
    }

    async fn wait_for_turn(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let permits = kibibytes(bytes);
        if permits > self.in_flight_max / 2 {
            self.large_turn.acquire().await.ok()
        } else {
            self.in_flight.acquire_many(permits).await.ok()
        }
    }

    async fn reserve(
        &self,
        bytes: u64,
        deadline: Instant,
        stop: &CancellationToken,
    ) -> Result<MemoryReservation, Refusal> {
        if bytes > self.memory.request_max() {
            let message = format!(
                "a batch of {bytes} bytes is too large: {}",
                MemoryBudget::RAISE_REQUEST_MAX
            );
            return Err(Refusal {
                kind: RefusalKind::TooLarge,
                ..Refusal::out_of_memory(message)
            });
        }

        let expired = async {
            if stop
                .run_until_cancelled(sleep_until(deadline))
                .await
                .is_none()
            {
                let stop_deadline = self
                    .stop_deadline
                    .get_or_init(|| Instant::now() + STOP_TIMEOUT);
                sleep_until(deadline.min(*stop_deadline)).await;
            }
        };
        let reserved = self.memory.reserve_until(bytes, expired).await;
        reserved.map_err(|exhausted| Refusal::out_of_memory(exhausted.to_string()))
    }
}

fn kibibytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use engine::{services::Services, telemetry::LogHandle};
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stopping_output_waits_briefly_for_memory() {
        let memory = MemoryBudget::new(1024);
        let services = Services::new(memory.clone(), LogHandle::start());
        let ctx = ComponentContext::alone("prometheus.scrape.test", services);
        let output = ScrapeOutput::new(&ctx, Fanout::default());
        let stop = CancellationToken::new();
        stop.cancel();
        let start = Instant::now();
        let reserve = || output.reserve(1024, start + 100 * STOP_TIMEOUT, &stop);

        let request = memory.reserve(1024).unwrap();
        let release = async {
            sleep(STOP_TIMEOUT / 2).await;
            drop(request);
        };
        let (result, ()) = tokio::join!(reserve(), release);
        let _batch = result.unwrap();

        for _ in 0..10 {
            assert!(reserve().await.unwrap_err().is_retryable());
        }
        assert!(start.elapsed() < 2 * STOP_TIMEOUT);
    }

    #[tokio::test]
    async fn large_batch_does_not_block_small_ones() {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("prometheus.scrape.test", services);
        let output = ScrapeOutput::new(&ctx, Fanout::default());

        let _large = output.wait_for_turn(1 << 20).await;
        assert!(output.wait_for_turn(1 << 20).now_or_never().is_none());
        assert!(output.wait_for_turn(1024).now_or_never().is_some());
    }
}
