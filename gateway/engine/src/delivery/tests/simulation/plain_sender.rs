//! The oracle: a sender with one queue per client, which never merges or splits a request. It
//! retries the statuses that the protocol retries, and drops the request after any other.
//!
//! It runs on the simulated clock, and sends to its own copy of the backend, which has the same
//! outages. It uses none of Corten's classification.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{
    SECOND,
    backend::{BackendProtocol, ModelBackend},
    clock,
    response::ModelResponse,
};
use crate::delivery::RetryPolicy;

/// Alloy sends logs and profiles at most eleven times, and doubles its backoff.
const ALLOY_RETRIES: u32 = 10;
const ALLOY_BACKOFF_MIN: Duration = Duration::from_millis(500);

/// Longer than Alloy's retries of all the requests of a run.
const SETTLE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// A tenant, and a number that identifies one of its clients.
pub(super) type ClientId = (usize, u32);

pub(super) struct PlainSender {
    pub(super) backend: ModelBackend,
    /// The backend that Corten sends to.
    original: Arc<ModelBackend>,
    retry: RetryPolicy,
    /// A request occupies a consumer until it is finished, also during its backoffs.
    consumers: Semaphore,
    queues: Mutex<HashMap<ClientId, VecDeque<Vec<u32>>>>,
    /// When each client first lost a request to a response that an outage may cause too.
    pub(super) ambiguous_drops: Mutex<HashMap<ClientId, Instant>>,
}

impl PlainSender {
    pub(super) fn new(original: &Arc<ModelBackend>, retry: RetryPolicy) -> Self {
        Self {
            backend: original.empty_copy(),
            original: original.clone(),
            retry,
            consumers: Semaphore::new(Semaphore::MAX_PERMITS),
            queues: Mutex::default(),
            ambiguous_drops: Mutex::default(),
        }
    }

    /// Makes all clients share this many consumers. Call it before the first request.
    pub(super) fn limit_consumers(&self, consumers: usize) {
        self.consumers
            .forget_permits(Semaphore::MAX_PERMITS - consumers);
    }

    pub(super) fn enqueue(self: &Arc<Self>, client: ClientId, request: Vec<u32>) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(client).or_default();
        if queue.is_empty() {
            tokio::spawn(self.clone().drain(client));
        }
        queue.push_back(request);
    }

    /// Whether a request with poison is retried at all.
    pub(super) fn retries_poison(&self) -> bool {
        self.retries_poison_after(1)
    }

    /// Whether a request with poison blocks its queue indefinitely.
    pub(super) fn retries_poison_indefinitely(&self) -> bool {
        self.retries_poison_after(u32::MAX)
    }

    fn retries_poison_after(&self, failures: u32) -> bool {
        let response = self.backend.failure(self.backend.behaviour.on_poison);
        self.backoff(&response, failures).is_some()
    }

    /// Waits until each queue is empty or blocked by poison, and then stops sending.
    pub(super) async fn finish(&self) {
        let is_settled = |queue: &VecDeque<Vec<u32>>| {
            queue.front().is_none_or(|request| {
                let items = &self.backend.state().items;
                request.iter().any(|id| items[*id as usize].is_poison)
                    && self.retries_poison_indefinitely()
            })
        };
        let start = Instant::now();
        while !self.queues.lock().values().all(is_settled) {
            assert!(start.elapsed() < SETTLE_MAX, "the plain sender is stuck");
            sleep(SECOND + start.elapsed() / 8).await;
        }
        self.stop();
    }

    /// Discards the queued requests, which ends the tasks.
    pub(super) fn stop(&self) {
        self.queues.lock().clear();
    }

    async fn drain(self: Arc<Self>, client: ClientId) {
        let mut failures = 0;
        let mut consumer = None;
        while let Some(request) = self.oldest(client) {
            if consumer.is_none() {
                consumer = Some(self.consumers.acquire().await.unwrap());
            }
            let outage = self.original.state().outage;
            self.backend.state().outage = outage;
            failures += 1;
            let backoff = |response| {
                let backoff = self.backoff(&response, failures);
                if backoff.is_none() && response.is_ambiguous() {
                    let mut drops = self.ambiguous_drops.lock();
                    drops.entry(client).or_insert_with(Instant::now);
                }
                backoff
            };
            if let Some(backoff) = self.backend.exchange(&request, backoff).await {
                sleep(backoff).await;
            } else if let Some(queue) = self.queues.lock().get_mut(&client) {
                queue.pop_front();
                failures = 0;
                consumer = None;
            }
        }
    }

    fn oldest(&self, client: ClientId) -> Option<Vec<u32>> {
        self.queues.lock().get(&client)?.front().cloned()
    }

    /// The delay before the next attempt, or `None` if the request is finished.
    fn backoff(&self, response: &ModelResponse, failures: u32) -> Option<Duration> {
        use BackendProtocol::{Loki, OtlpLogs, OtlpMetrics, OtlpTraces, Pyroscope};
        let protocol = self.backend.protocol;
        let mut requested = None;
        if let ModelResponse::Http(status, headers, _) = response {
            match (protocol, status) {
                (_, 429 | 502..=504) => {}
                (OtlpMetrics | OtlpLogs | OtlpTraces, _) | (_, ..500) => return None,
                _ => {}
            }
            let seconds = headers.get(http::header::RETRY_AFTER);
            requested = seconds.map(|seconds| seconds.to_str().unwrap().parse().unwrap());
        }

        if matches!(protocol, Loki | Pyroscope) {
            return (failures <= ALLOY_RETRIES).then(|| ALLOY_BACKOFF_MIN * (1 << (failures - 1)));
        }
        let configured = self.retry.pause(failures, clock::random("plain sender"));
        Some(requested.map_or(configured, Duration::from_secs))
    }
}
