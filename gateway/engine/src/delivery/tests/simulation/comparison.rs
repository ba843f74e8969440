//! Compares one destination with its plain sender: the stored items, their lag and the requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use super::{MINUTE, backend::BackendState, gateway::SimulatedGateway, plain_sender::PlainSender};
use crate::delivery::{DeliveryVerdict, RetryPolicy};

/// The lag without any retry. It includes a reload, which waits for the requests of the other
/// destinations.
pub(super) const LAG_MAX: Duration = Duration::from_secs(15);

/// Corten may send this many times the requests of the plain sender, plus the constant for each
/// tenant, because each has its own budget for halving.
const REQUESTS_FACTOR: usize = 5;
const REQUESTS_CONSTANT: usize = 100;

/// The patience and the consecutive failures that precede a dead letter, from
/// `docs/contributing/delivery.md`.
const PATIENCE: Duration = Duration::from_secs(2 * 60);
const PATIENCE_FAILURES: u32 = 16;

/// The longest backoff after 401 or 403, whatever the retry settings.
const DENIED_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// What Corten has achieved for a destination while the poison is still rejected.
pub(super) struct Comparison {
    destination: usize,
    plain: Arc<PlainSender>,
    /// When the last fault ended.
    recovered_at: Instant,
    /// The items that reached the destination's queue and that no fault has made undeliverable,
    /// each with its commit time and its permitted lag.
    deliverable: BTreeMap<u32, (Instant, Duration)>,
    stored: BTreeMap<u32, Instant>,
    evicted: u64,
    requests: usize,
    taken_at: Instant,
}

/// By how much a destination may lag behind the plain sender.
struct LagLimits {
    /// For origins without poison.
    unrelated: Duration,
    behind_poison: Duration,
}

impl LagLimits {
    fn new(gateway: &SimulatedGateway, destination: usize) -> Self {
        let (backend, settings) = &gateway.destinations[destination];
        let state = backend.state();
        let mut unrelated = LAG_MAX;
        if !state.has_failed {
            return Self {
                unrelated,
                behind_poison: unrelated,
            };
        }

        unrelated += backoff_allowance(&state, &settings.retry);
        if let Some((rate, _)) = backend.behaviour.rate_limit {
            unrelated += Duration::from_secs_f64(state.items.len() as f64 / rate);
        }
        let backoffs = (1..=PATIENCE_FAILURES).map(|count| longest_backoff(&settings.retry, count));
        Self {
            unrelated,
            behind_poison: unrelated + PATIENCE + backoffs.sum::<Duration>(),
        }
    }
}

/// The three longest backoffs that the backend's responses justify: one may be in progress, and a
/// probe and a retry follow it. A single failure therefore allows only the initial backoff.
fn backoff_allowance(backend: &BackendState, retry: &RetryPolicy) -> Duration {
    let verdicts = backend.requests.iter().map(|(_, _, verdict)| verdict);
    let failures = verdicts.filter(|verdict| **verdict != DeliveryVerdict::Delivered);
    let mut backoffs: Vec<Duration> = (1..)
        .zip(failures)
        .map(|(count, verdict)| match verdict {
            DeliveryVerdict::Retry { cause, after, .. } if !cause.needs_operator() => {
                retry.pause(count, 1.0).max(after.unwrap_or_default())
            }
            _ => longest_backoff(retry, count),
        })
        .collect();
    backoffs.sort_unstable();
    backoffs.iter().rev().take(3).sum()
}

fn longest_backoff(retry: &RetryPolicy, failures: u32) -> Duration {
    retry.pause(failures, 1.0).max(DENIED_BACKOFF_MAX)
}

impl Comparison {
    /// Waits until Corten has stored the valid items, for no longer than it may lag.
    pub(super) async fn wait(
        gateway: &SimulatedGateway,
        destination: usize,
        recovered_at: Instant,
    ) -> Self {
        let is_complete = |gateway: &SimulatedGateway| {
            let evicted = gateway.totals(destination).dropped_for("budget_");
            gateway.held_back(destination).len() as u64 <= evicted
        };
        // A stateful stage forwards its last records, unless a full queue refuses them.
        gateway.wait(MINUTE, SimulatedGateway::is_forwarded).await;
        let start = Instant::now();
        while !is_complete(gateway)
            && start.elapsed() < LagLimits::new(gateway, destination).behind_poison
        {
            gateway.wait(LAG_MAX, is_complete).await;
        }
        assert!(
            is_complete(gateway),
            "valid items are held back or lost: {:?}; destination {destination}: {:?}",
            gateway.held_back(destination),
            gateway.totals(destination)
        );

        let limits = LagLimits::new(gateway, destination);
        let behind_poison = gateway.behind_poison(destination);
        let deliverable = gateway.deliverable(destination).into_iter().map(|id| {
            let lag = if behind_poison.contains(&id) {
                limits.behind_poison
            } else {
                limits.unrelated
            };
            (id, (gateway.history.lock().committed[&id], lag))
        });
        let deliverable = deliverable.collect();
        let evicted = gateway.totals(destination).dropped_for("budget_");
        let state = gateway.destinations[destination].0.state();
        Self {
            destination,
            plain: gateway.plain_senders[destination].clone(),
            recovered_at,
            deliverable,
            stored: state.stored.clone(),
            evicted,
            requests: state.received,
            taken_at: Instant::now(),
        }
    }

    /// Lets the plain sender finish, and compares the results.
    pub(super) async fn check(self) {
        self.plain.finish().await;
        let plain = self.plain.backend.state();
        let destination = self.destination;

        let mut absent = BTreeSet::new();
        for (id, plain_stored_at) in &plain.stored {
            let Some((committed_at, lag_max)) = self.deliverable.get(id) else {
                continue;
            };
            let Some(stored_at) = self.stored.get(id) else {
                absent.insert(*id);
                continue;
            };
            // The plain sender has no restarts, and its retries meet other gaps between outages.
            let due = self.recovered_at.max(*committed_at).max(*plain_stored_at);
            let lag = stored_at.saturating_duration_since(due);
            assert!(
                lag <= *lag_max,
                "item {id} is {lag:?} behind the plain sender, more than {lag_max:?}; \
                 destination {destination}"
            );
        }
        assert!(
            absent.len() as u64 <= self.evicted,
            "only the plain sender stored {absent:?}; destination {destination}"
        );

        // Corten must retry a response that an outage may cause, even if the plain sender drops it.
        let retries = |since: &Instant| {
            let elapsed = self.taken_at.saturating_duration_since(*since);
            PATIENCE_FAILURES as usize + elapsed.div_duration_f64(DENIED_BACKOFF_MAX) as usize
        };
        let retries: usize = self
            .plain
            .ambiguous_drops
            .lock()
            .values()
            .map(retries)
            .sum();
        let tenants: BTreeSet<usize> = plain.items.iter().map(|item| item.tenant).collect();
        let requests_max =
            REQUESTS_FACTOR * (plain.received + retries) + REQUESTS_CONSTANT * tenants.len();
        assert!(
            self.requests <= requests_max,
            "{} requests against the plain sender's {}, more than {requests_max}; destination \
             {destination}",
            self.requests,
            plain.received
        );
    }
}

/// Compares the only destination of a scenario whose last outage ended at this time, and stops it.
pub(super) async fn assert_matches_plain_sender(gateway: SimulatedGateway, recovered_at: Instant) {
    let comparison = Comparison::wait(&gateway, 0, recovered_at).await;
    gateway.stop_corten().await;
    comparison.check().await;
}
