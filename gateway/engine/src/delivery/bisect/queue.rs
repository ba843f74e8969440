//! Holds the requests that are bisected in parallel with a consumer's main path.
//!
//! Newer samples must not overtake samples that wait here, so requests with the same series wait
//! too. That wait is limited when the backend has already stored the valid samples.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::stream::FuturesUnordered;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::delivery::consumer::{
    QueueConsumer,
    order::InFlightOrder,
    retry::RetryState,
    task::{OutgoingRequest, RequestTask, TaskKind},
};

/// Requests that are bisected concurrently.
const CONCURRENCY: usize = 4;

/// The stored size of the requests held here, above which the main path waits.
const BYTES_MAX: u64 = 64 << 20;

/// The longest that newer samples wait at a time for a verification.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// In the long run they wait for at most one part in this many of the time.
const WAIT_SHARE: u32 = 5;

/// How long an interrupted verification is kept for other requests to explain its rejection.
const DEFERRAL_MAX: Duration = Duration::from_secs(30);

pub(crate) struct BisectionQueue {
    waiting: VecDeque<OutgoingRequest>,
    /// Interrupted verifications, with the time of the interruption.
    deferred: VecDeque<(Instant, OutgoingRequest)>,
    pub(crate) running: FuturesUnordered<RequestTask>,
    /// The running bisections, and whether each is only a verification.
    interrupts: Vec<(BisectionInterrupt, bool)>,
    /// Ends all bisections.
    end: CancellationToken,
    budget: WaitBudget,
    bytes: u64,
}

/// Ends a bisection before it is complete.
#[derive(Clone, Debug)]
pub(crate) struct BisectionInterrupt {
    pub(crate) end: CancellationToken,
    is_final: Arc<AtomicBool>,
}

/// How much longer newer samples wait for verifications.
#[derive(Debug)]
struct WaitBudget {
    left: Duration,
    updated: Instant,
    is_waiting: bool,
}

impl BisectionQueue {
    pub(crate) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            deferred: VecDeque::new(),
            running: FuturesUnordered::new(),
            interrupts: Vec::new(),
            end: CancellationToken::new(),
            budget: WaitBudget {
                left: WAIT_MAX,
                updated: Instant::now(),
                is_waiting: false,
            },
            bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, outgoing: OutgoingRequest) {
        self.bytes += outgoing.request.stored_bytes();
        self.waiting.push_back(outgoing);
    }

    /// Releases a request whose task has ended.
    pub(crate) fn release(&mut self, outgoing: &OutgoingRequest) {
        self.bytes -= outgoing.request.stored_bytes();
        self.interrupts.retain(|(other, _)| !other.is_of(outgoing));
    }

    pub(crate) fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX
    }

    /// Starts the bisections that the order of samples allows.
    pub(crate) fn start(&mut self, consumer: &Arc<QueueConsumer>, order: &InFlightOrder) {
        while self.running.len() < CONCURRENCY
            && let Some(next) = self.waiting.iter().position(|one| one.is_first(order))
            && let Some(outgoing) = self.waiting.remove(next)
        {
            self.run(consumer, outgoing);
        }
    }

    fn run(&mut self, consumer: &Arc<QueueConsumer>, mut outgoing: OutgoingRequest) {
        let interrupt = BisectionInterrupt {
            end: self.end.child_token(),
            is_final: Arc::default(),
        };
        outgoing.interrupt = Some(interrupt.clone());
        self.interrupts
            .push((interrupt.clone(), is_verifying(&outgoing)));
        self.running
            .push(consumer.spawn(outgoing, TaskKind::Bisect(interrupt)));
    }

    /// Until when the main path waits, if it is waiting for a verification.
    pub(crate) fn wait_deadline(&mut self, is_blocked: bool) -> Option<Instant> {
        let is_running = |(interrupt, is_verifying): &(BisectionInterrupt, bool)| {
            *is_verifying && !interrupt.end.is_cancelled()
        };
        let verifies =
            self.interrupts.iter().any(is_running) || self.waiting.iter().any(is_verifying);
        self.budget.update(is_blocked && verifies)
    }

    /// Holds an interrupted verification, whose rejection later requests may explain.
    pub(crate) fn defer(&mut self, outgoing: OutgoingRequest) {
        self.bytes += outgoing.request.stored_bytes();
        self.deferred.push_back((Instant::now(), outgoing));
    }

    /// Concludes the deferred verifications about which nothing more will be learned.
    pub(crate) fn conclude_deferred(&mut self, consumer: &Arc<QueueConsumer>, is_idle: bool) {
        let is_idle = is_idle && self.running.is_empty() && self.waiting.is_empty();
        let is_due = |(since, _): &mut (Instant, OutgoingRequest)| {
            is_idle || since.elapsed() >= DEFERRAL_MAX || self.bytes >= BYTES_MAX / 2
        };
        while let Some((_, outgoing)) = self.deferred.pop_front_if(is_due) {
            self.running
                .push(consumer.spawn(outgoing, TaskKind::Conclude));
        }
    }

    /// Interrupts all verifications, because newer samples have waited long enough.
    pub(crate) fn interrupt_verifications(&mut self, consumer: &Arc<QueueConsumer>) {
        while let Some(next) = self.waiting.iter().position(is_verifying)
            && let Some(outgoing) = self.waiting.remove(next)
        {
            self.run(consumer, outgoing);
        }
        for (interrupt, _) in self.interrupts.iter().filter(|(_, verifies)| *verifies) {
            interrupt.is_final.store(true, Ordering::Relaxed);
            interrupt.end.cancel();
        }
    }

    /// Ends all bisections and saves their progress.
    pub(crate) fn end(&mut self, consumer: &Arc<QueueConsumer>, state: &mut RetryState) {
        self.end.cancel();
        for (_, outgoing) in self.deferred.drain(..) {
            self.running
                .push(consumer.spawn(outgoing, TaskKind::Conclude));
        }
        for outgoing in self.waiting.drain(..) {
            self.bytes -= outgoing.request.stored_bytes();
            // A request that was never sent is rebuilt from scratch.
            if outgoing.progress.last.is_some() {
                state.save(outgoing.request.first_position(), outgoing.progress);
            }
        }
    }
}

/// Whether a request is resent only to find out which of its samples were rejected.
fn is_verifying(outgoing: &OutgoingRequest) -> bool {
    outgoing.request.payload_format.has_series() && outgoing.progress.is_verifying()
}

impl BisectionInterrupt {
    /// Whether the bisection will not be resumed.
    pub(crate) fn is_final(&self) -> bool {
        self.is_final.load(Ordering::Relaxed)
    }

    fn is_of(&self, outgoing: &OutgoingRequest) -> bool {
        let own = outgoing.interrupt.as_ref();
        own.is_some_and(|own| Arc::ptr_eq(&own.is_final, &self.is_final))
    }
}

impl WaitBudget {
    /// Records whether samples are waiting from now on, and returns until when they may.
    fn update(&mut self, is_waiting: bool) -> Option<Instant> {
        let now = Instant::now();
        let elapsed = now - self.updated;
        self.left = if self.is_waiting {
            self.left.saturating_sub(elapsed)
        } else {
            (self.left + elapsed / WAIT_SHARE).min(WAIT_MAX)
        };
        self.updated = now;
        self.is_waiting = is_waiting;
        is_waiting.then(|| now + self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_budget_refills_at_a_fifth_of_the_time() {
        let mut budget = BisectionQueue::new().budget;
        let start = Instant::now();
        assert_eq!(budget.update(false), None);
        assert_eq!(budget.update(true), Some(start + WAIT_MAX));
        tokio::time::sleep(WAIT_MAX).await;
        assert_eq!(budget.update(true), Some(Instant::now()), "exhausted");
        budget.update(false);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let until = Instant::now() + Duration::from_secs(1);
        assert_eq!(budget.update(true), Some(until));
    }
}
