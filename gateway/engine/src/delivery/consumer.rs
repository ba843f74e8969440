//! Delivers one queue, which holds one signal of one tenant for one destination.
//!
//! A failed request waits in the [window] without its body, while other requests pass it. If nothing
//! succeeds, the whole queue backs off and keeps only each request's positions and progress. It then
//! reads them from the WAL again and retries, first one request and then more. An outage therefore
//! costs no memory, and a recovering backend is not flooded. If the failures continue,
//! [probes](failure::probe) check whether the data is the cause.
//!
//! Data that keeps failing is [parked](super::parking). Requests with rejected items are
//! [halved](super::bisect). `docs/contributing/delivery.md` has the rules.

pub(super) mod attempt;
mod dispatcher;
pub(super) mod failure;
pub(super) mod pacing;
pub(super) mod window;

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::{
    attempt::request_sender::RequestSender,
    dispatcher::{DispatchEnd, RequestDispatcher},
    failure::{probe::BackendProber, retry::RetryState},
};
use super::{
    blocked_queues::BlockedQueues,
    order::RecordOrder,
    pair::QueueSlot,
    sent_usage::SentUsageMeter,
    settings::{QueueSettings, RetryPolicy},
};
use crate::{batch::QueueKey, graph::ComponentContext, ledger::PausedQueues};

/// How often a waiting consumer checks a condition for which there is no notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct QueueConsumer {
    pub(super) ctx: ComponentContext,
    pub(super) queue: wal::Queue,
    pub(super) slot: QueueSlot,
    /// `None` if the queue never waits for another.
    pub(super) order: Option<RecordOrder>,
    pub(super) sender: RequestSender,
    pub(super) usage: SentUsageMeter,
    pub(super) settings: QueueSettings,
    pub(super) retry: RetryPolicy,
    pub(super) blocked_queues: Arc<BlockedQueues>,
    /// Whether the queue had been empty for a while when the consumer started.
    pub(super) is_sparse: bool,
}

impl QueueConsumer {
    /// Delivers until `stop` is cancelled. Undelivered data stays in the WAL.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let stall_key = format!("{}#stalled", self.queue.name());
        tokio::select! {
            biased;
            () = self.deliver(&stop).boxed() => {}
            // One client's failing data does not make the destination unhealthy.
            () = self.report_stalls(&stall_key), if !self.slot.location.is_parked() => {}
        }
        self.blocked_queues.end(&self.ctx, &stall_key);
        self.ctx
            .services()
            .ledger()
            .clear_failure(self.queue.name());
    }

    async fn deliver(self: &Arc<Self>, stop: &CancellationToken) {
        let mut state = RetryState::new(self);
        let mut prober = BackendProber::default();
        let mut records_at_last_failure = None;
        let health = &self.sender.health;
        health.record_delay(self.slot.pair.end_at_open);
        // The acknowledgements that the WAL has restored must survive another crash.
        self.queue.save_acks();
        while let Some(Err(error)) = stop.run_until_cancelled(self.load_parked()).await {
            stop.run_until_cancelled(sleep(self.report_read_error(error.into())))
                .await;
        }

        while !stop.is_cancelled() {
            let end = RequestDispatcher::run(self, &mut state, stop).await;
            if !matches!(end, DispatchEnd::Aborted) {
                self.queue.retract_handed_out(state.reached()).await;
            }
            match end {
                DispatchEnd::Stopped | DispatchEnd::Aborted => break,
                DispatchEnd::Outdated => {}
                DispatchEnd::Paused => {
                    self.ctx
                        .services()
                        .ledger()
                        .clear_failure(self.queue.name());
                    stop.run_until_cancelled(self.until_paused(false)).await;
                    state.resumed();
                }
                DispatchEnd::Failed(failure) => {
                    if state.failing().count == 0 {
                        prober = BackendProber::default();
                    }
                    let backoff = self.handle_failure(&mut state, &failure).await;
                    let records = Some(self.queue.pending_records());
                    let is_idle =
                        std::mem::replace(&mut records_at_last_failure, records) == records;
                    let wait = self.back_off(&mut state, &mut prober, &failure, backoff, is_idle);
                    stop.run_until_cancelled(wait.boxed()).await;
                    self.queue.retract_handed_out(state.reached()).await;
                }
                DispatchEnd::Unreadable(error) => {
                    stop.run_until_cancelled(sleep(self.report_read_error(error)))
                        .await;
                }
            }
            health.record_delay(self.queue.end());
        }
    }

    /// Whether a new consumer could take over without loss: the queue is empty, and this one has
    /// used no halvings, recorded no slow link and passed no stalled backlog.
    pub(super) fn is_replaceable(&self) -> bool {
        self.queue.pending_records() == 0
            && self.sender.halving_budget.is_full()
            && self.sender.link.split_bytes().is_none()
            && !self
                .order
                .as_ref()
                .is_some_and(RecordOrder::has_overtaken_logs)
    }

    /// See [`RecordOrder::until_retry_is_overdue`].
    async fn until_retry_is_overdue(&self, is_delay_requested: bool) {
        match &self.order {
            Some(order) => order.until_retry_is_overdue(is_delay_requested).await,
            None => std::future::pending().await,
        }
    }

    /// Whether another queue has older data that must be delivered first.
    fn must_wait(&self, state: &RetryState) -> bool {
        let is_far_ahead = |time| self.slot.pair.parked.must_wait(self.slot.location, time);
        self.slot.must_wait() || state.held_from().is_some_and(is_far_ahead)
    }

    /// Whether an operator has paused this queue's destination.
    fn is_paused(&self, paused: &PausedQueues) -> bool {
        // The queue of a replaced endpoint keeps that endpoint's name.
        let owner = QueueKey::parse(self.queue.name()).map(|(owner, _)| owner);
        let names = [Some(&*self.sender.component), owner];
        names
            .iter()
            .flatten()
            .any(|name| paused.find_pause(name).is_some())
    }

    /// Waits until an operator has paused, or resumed, this queue's destination.
    async fn until_paused(&self, is_paused: bool) {
        let mut paused = self.ctx.services().ledger().watch_pauses();
        // The channel's sender lives as long as the process.
        let _ = paused
            .wait_for(|paused| self.is_paused(paused) == is_paused)
            .await;
    }
}

/// A random number in [0, 1) that spreads out the retries of different nodes.
fn random_jitter() -> f64 {
    #[cfg(test)]
    if let Some(jitter) = super::tests::clock::jitter() {
        return jitter;
    }
    rand::random()
}
