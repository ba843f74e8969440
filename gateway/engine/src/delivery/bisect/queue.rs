//! Holds the requests that are bisected in parallel with a consumer's main path.
//!
//! Newer samples must not overtake samples that wait here, so requests with the same series wait
//! too. That wait is limited when the backend has already stored the valid samples, and it ends
//! when only poison data is left.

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
    retry::{RetryState, RetryableFailure},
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

/// The first and the longest delay between bisection rounds of a request that keeps failing.
const PARK_MIN: Duration = Duration::from_secs(1);
const PARK_MAX: Duration = Duration::from_secs(30);

/// Failed rounds after which a request that blocks newer samples makes the consumer probe.
const ROUNDS_BEFORE_PROBING: u32 = 2;

pub(crate) struct BisectionQueue {
    waiting: VecDeque<OutgoingRequest>,
    /// Interrupted verifications, with the time of the interruption.
    deferred: VecDeque<(Instant, OutgoingRequest)>,
    parked: Vec<ParkedRequest>,
    pub(crate) running: FuturesUnordered<RequestTask>,
    /// The running bisections, and whether each is only a verification.
    interrupts: Vec<(BisectionInterrupt, bool)>,
    /// Ends all bisections.
    end: CancellationToken,
    budget: WaitBudget,
    bytes: u64,
}

/// A request that keeps failing, between two bisection rounds.
struct ParkedRequest {
    outgoing: OutgoingRequest,
    failure: RetryableFailure,
    since: Instant,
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
            parked: Vec::new(),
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

    /// Starts the bisections that the order of samples allows. `is_blocked` is whether the main
    /// path waits for a request held here.
    pub(crate) fn start(
        &mut self,
        consumer: &Arc<QueueConsumer>,
        order: &InFlightOrder,
        is_blocked: bool,
    ) {
        let (now, is_blocked) = (Instant::now(), is_blocked || !self.waiting.is_empty());
        let is_due = |parked: &mut ParkedRequest| parked.due(is_blocked) <= now;
        let due = self.parked.extract_if(.., is_due);
        self.waiting.extend(due.map(|parked| parked.outgoing));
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

    /// Holds a request whose bisection round ended with failures, until its next round. Newer
    /// samples stop waiting for it once it is proven to be poison.
    ///
    /// # Errors
    /// Returns the failure if the request blocks the data that could prove that. The consumer must
    /// then back off and probe.
    pub(crate) fn park(
        &mut self,
        (mut outgoing, failure): (OutgoingRequest, RetryableFailure),
        accepted: u64,
        order: &mut InFlightOrder,
        is_blocked: bool,
    ) -> Result<(), RetryableFailure> {
        outgoing.failed_rounds += 1;
        if outgoing.progress.is_proven_poison(accepted) {
            outgoing.leave(order);
        }
        let needs_probe = outgoing.holds_order
            && outgoing.failed_rounds >= ROUNDS_BEFORE_PROBING
            && (is_blocked || !self.waiting.is_empty());
        let result = if needs_probe {
            Err(failure.clone())
        } else {
            Ok(())
        };
        self.bytes += outgoing.request.stored_bytes();
        self.parked.push(ParkedRequest {
            outgoing,
            failure,
            since: Instant::now(),
        });
        result
    }

    /// When the next parked request is due.
    pub(crate) fn next_round(&self, is_blocked: bool) -> Option<Instant> {
        let is_blocked = is_blocked || !self.waiting.is_empty();
        self.parked.iter().map(|one| one.due(is_blocked)).min()
    }

    /// Frees memory when parked requests fill the queue, by dead-lettering one that is proven to be
    /// poison without its remaining retries.
    ///
    /// # Errors
    /// Returns a failure if none is proven, in which case the consumer should back off.
    pub(crate) fn make_room(
        &mut self,
        consumer: &Arc<QueueConsumer>,
        accepted: u64,
    ) -> Result<(), RetryableFailure> {
        if self.has_room() || !self.running.is_empty() {
            return Ok(());
        }
        let is_poison =
            |parked: &ParkedRequest| parked.outgoing.progress.is_proven_poison(accepted);
        let Some(index) = self.parked.iter().position(is_poison) else {
            let first = self.parked.first();
            return first.map_or(Ok(()), |parked| Err(parked.failure.clone()));
        };
        let parked = self.parked.remove(index);
        let kind = TaskKind::DeadLetter(parked.failure.message);
        self.running.push(consumer.spawn(parked.outgoing, kind));
        Ok(())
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
        let parked = self.parked.drain(..).map(|parked| parked.outgoing);
        for outgoing in self.waiting.drain(..).chain(parked) {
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

impl ParkedRequest {
    fn due(&self, is_blocked: bool) -> Instant {
        let doublings = self.outgoing.failed_rounds.saturating_sub(1).min(5);
        if is_blocked && self.outgoing.holds_order {
            self.since + PARK_MIN
        } else {
            self.since + (PARK_MIN * (1 << doublings)).min(PARK_MAX)
        }
    }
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
        (self.updated, self.is_waiting) = (now, is_waiting);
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
