//! Sends load from workers that each send requests sequentially and retry like an SDK.
//!
//! Each worker has its own stream of numbers and at most one request in flight, so order within a
//! stream is meaningful. A closed-loop load sends as soon as it gets a response. A paced load sends
//! on a schedule and measures latency from the scheduled time, which avoids coordinated omission.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rand::Rng;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    BodyEncoding, Error,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    counters::counters,
    error::ErrorContext,
    generate::RequestGenerator,
    histogram::LatencyHistogram,
    number::ItemNumber,
    oracle::{DeliveryOracle, NumberStream},
};

/// The destination, concurrency and rate of a load.
#[derive(Clone, Debug)]
pub struct LoadConfig {
    /// The destination.
    pub target: ClientTarget,
    /// The content encoding.
    pub encoding: BodyEncoding,
    /// The number of connections. HTTP/1.1 opens one per worker instead.
    pub connections: usize,
    /// Workers, and therefore requests in flight, per connection.
    pub in_flight: usize,
    /// Total items per second, or `None` for a closed loop.
    pub pace: Option<f64>,
    /// The total number of items after which the load stops, rounded up to whole requests.
    pub limit: Option<u64>,
    /// Prepared requests to send repeatedly instead of numbered ones, for benchmarks in which
    /// compression would dominate. The oracle does not track them.
    pub replay: Option<Arc<Vec<PreparedBody>>>,
    /// The retry policy.
    pub retry: RetryPolicy,
}

/// A client's retry policy.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The first backoff if the server specifies no delay. It doubles after each attempt.
    pub initial: Duration,
    /// The maximum backoff.
    pub max: Duration,
    /// The time from the first attempt until a request is abandoned.
    pub give_up: Duration,
}

impl Default for RetryPolicy {
    /// Retries sooner than an SDK, so that short runs see the recovery, and for longer.
    fn default() -> Self {
        Self {
            initial: Duration::from_millis(100),
            max: Duration::from_secs(2),
            give_up: Duration::from_secs(60),
        }
    }
}

counters! {
    /// The counters of a load.
    Sent of Meter {
        /// Requests started, not counting retries.
        requests,
        /// Items in those requests.
        items,
        /// Encoded body bytes.
        bytes,
        /// Attempts, including retries.
        attempts,
        /// Items acknowledged.
        acked,
        /// Items that a partial success rejected.
        rejected,
        /// Items rejected permanently.
        refused,
        /// Items abandoned when the retry time ran out.
        abandoned,
        /// Attempts that got a retryable error.
        refusals,
        /// Attempts that could not connect.
        unreachable,
        /// Attempts whose response was lost.
        responses_lost,
    }
}

/// Live counters for one or more loads.
#[derive(Default)]
pub struct LoadCounters {
    meter: Meter,
    latency: LatencyHistogram,
    refusal: OnceLock<String>,
}

impl LoadCounters {
    /// Returns the current counts.
    pub fn sent(&self) -> Sent {
        self.meter.snapshot()
    }

    /// Returns the error of the first permanently rejected request, if any.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.get().map(String::as_str)
    }

    /// The latencies of acknowledged requests, retries included.
    pub fn latency(&self) -> &LatencyHistogram {
        &self.latency
    }
}

impl LoadConfig {
    /// Creates a closed-loop load with one worker, no compression and default retries.
    pub fn new(target: ClientTarget) -> Self {
        Self {
            target,
            encoding: BodyEncoding::Identity,
            connections: 1,
            in_flight: 1,
            pace: None,
            limit: None,
            replay: None,
            retry: RetryPolicy::default(),
        }
    }

    /// Sends until `stop` becomes true or the limit is reached, then waits for the outcome of every
    /// started request. Dropping the future stops it immediately.
    pub async fn run(
        &self,
        generator: &Arc<RequestGenerator>,
        oracle: &Arc<DeliveryOracle>,
        gauge: &Arc<LoadCounters>,
        stop: &watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let workers = self.connections * self.in_flight;
        if workers == 0 {
            return Err(Error::new(
                "a load needs at least one connection and one request in flight",
            ));
        }

        let per_request = generator.profile().items as f64;
        let interval = |pace: f64| {
            let interval = Duration::try_from_secs_f64(per_request * workers as f64 / pace);
            interval.context(|| format!("send {pace} items per second"))
        };
        let interval = self.pace.map(interval).transpose()?;

        let mut tasks = JoinSet::new();
        let mut client = Arc::new(OtlpClient::new(self.target.clone()));
        for index in 0..workers {
            if index > 0
                && (self.target.protocol == OtlpProtocol::Http || index % self.in_flight == 0)
            {
                client = Arc::new(OtlpClient::new(self.target.clone()));
            }
            let signal = generator.profile().signal;
            let stream = oracle.open_stream(signal, self.target.tenant.as_deref());
            let own = generator.for_stream(stream.index());
            let worker = LoadWorker {
                client: Arc::clone(&client),
                generator: own.map_or_else(|| Arc::clone(generator), Arc::new),
                stream,
                last_time: 0,
                gauge: Arc::clone(gauge),
                encoding: self.encoding,
                replay: self.replay.clone(),
                index,
                retry: self.retry,
                interval,
                requests: self.limit.map(|items| {
                    let requests = items.div_ceil(generator.profile().items as u64);
                    (requests + index as u64) / workers as u64
                }),
            };
            // Stagger the workers' starts over the interval.
            let share = index as f64 / workers as f64;
            let delay = interval.unwrap_or_default().mul_f64(share);
            tasks.spawn(worker.run(delay, stop.clone()));
        }

        while let Some(outcome) = tasks.join_next().await {
            outcome.context(|| "join a load worker".into())??;
        }
        Ok(())
    }
}

struct LoadWorker {
    client: Arc<OtlpClient>,
    generator: Arc<RequestGenerator>,
    stream: NumberStream,
    /// The timestamp of the last request, in Unix nanoseconds.
    last_time: u64,
    gauge: Arc<LoadCounters>,
    encoding: BodyEncoding,
    replay: Option<Arc<Vec<PreparedBody>>>,
    index: usize,
    retry: RetryPolicy,
    interval: Option<Duration>,
    requests: Option<u64>,
}

impl LoadWorker {
    async fn run(mut self, delay: Duration, mut stop: watch::Receiver<bool>) -> Result<(), Error> {
        let replay = self.replay.take();
        let replay = replay.as_deref().map_or(&[][..], Vec::as_slice);
        let mut again = replay.iter().cycle().skip(self.index);
        let mut intended = Instant::now() + delay;
        let mut left = self.requests.unwrap_or(u64::MAX);
        while left > 0 && !*stop.borrow() {
            match self.interval {
                None => intended = Instant::now(),
                Some(_) => tokio::select! {
                    () = sleep_until(intended) => {}
                    // If the stop sender was dropped, keep sending at the same pace.
                    Ok(()) = stop.changed() => continue,
                },
            }
            match again.next() {
                Some(request) => self.deliver(request, None, intended).await,
                None => {
                    let (first, request) = self.prepare()?;
                    self.deliver(&request, Some(first), intended).await;
                }
            }
            intended += self.interval.unwrap_or_default();
            left -= 1;
        }
        Ok(())
    }

    /// Generates the next request.
    fn prepare(&mut self) -> Result<(ItemNumber, PreparedBody), Error> {
        let profile = self.generator.profile();
        let first = self.stream.claim(profile.items as u64);
        // Backends truncate the timestamps of samples to milliseconds.
        let step = if profile.continues_series {
            1_000_000
        } else {
            0
        };
        self.last_time = now().max(self.last_time + step);
        let request = self.generator.request(first, self.last_time);
        Ok((
            first,
            PreparedBody::new(profile.signal, self.encoding, request)?,
        ))
    }

    /// Sends a request until it has a final outcome, and reports numbered requests to the oracle.
    async fn deliver(&self, request: &PreparedBody, first: Option<ItemNumber>, intended: Instant) {
        let items = self.generator.profile().items as u64;
        let meter = &self.gauge.meter;
        meter.requests.add(1);
        meter.items.add(items);
        meter.bytes.add(request.len() as u64);

        let deadline = Instant::now() + self.retry.give_up;
        let mut backoff = self.retry.initial;
        loop {
            meter.attempts.add(1);
            let sending = self.stream.sending();
            let retry_delay = match self.client.send(request).await {
                SendOutcome::Acked { rejected } => {
                    // A partial success does not say which items were rejected, so none must
                    // arrive.
                    if rejected == 0 {
                        if let Some(first) = first {
                            self.stream.acknowledged(sending, first, items);
                        }
                        self.gauge.latency.record(intended.elapsed());
                    }
                    meter.rejected.add(rejected);
                    return meter.acked.add(items.saturating_sub(rejected));
                }
                SendOutcome::Refused { reason } => {
                    // Keep only the first error: the rest are probably the same.
                    self.gauge.refusal.get_or_init(|| reason);
                    return meter.refused.add(items);
                }
                SendOutcome::Retryable { delay, sent, .. } => {
                    let counter = if sent {
                        &meter.refusals
                    } else {
                        &meter.unreachable
                    };
                    counter.add(1);
                    delay
                }
                SendOutcome::Lost { .. } => {
                    meter.responses_lost.add(1);
                    None
                }
            };
            let wait = retry_delay.unwrap_or(backoff.mul_f64(rand::rng().random_range(0.7..1.3)));
            backoff = (backoff * 2).min(self.retry.max);
            if Instant::now() + wait > deadline {
                return meter.abandoned.add(items);
            }
            sleep(wait).await;
        }
    }
}

/// Returns the Unix time in nanoseconds.
pub(crate) fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        CheckLevel, Signal,
        backend::{BackendFault, BackendOptions, MockBackend},
        generate::RequestProfile,
    };

    /// Creates a backend and everything needed to send load to it.
    async fn start_fixture() -> (
        MockBackend,
        LoadConfig,
        Arc<RequestGenerator>,
        Arc<DeliveryOracle>,
        Arc<LoadCounters>,
    ) {
        let options = BackendOptions {
            protocol: OtlpProtocol::Http,
            address: ([127, 0, 0, 1], 0).into(),
            check: CheckLevel::Skim,
            destination: None,
        };
        let backend = MockBackend::start(options).await.unwrap();
        let target = ClientTarget::new(OtlpProtocol::Http, backend.address().to_string());
        let generator = Arc::new(RequestGenerator::new(RequestProfile::new(Signal::Logs, 10)));
        let gauge = Arc::new(LoadCounters::default());
        (
            backend,
            LoadConfig::new(target),
            generator,
            DeliveryOracle::new(1, &[]),
            gauge,
        )
    }

    #[tokio::test]
    async fn a_limit_is_met_exactly() {
        let (backend, load, generator, oracle, gauge) = start_fixture().await;
        let load = LoadConfig {
            connections: 3,
            limit: Some(95),
            ..load
        };
        let stop = watch::Sender::new(false);
        load.run(&generator, &oracle, &gauge, &stop.subscribe())
            .await
            .unwrap();
        let sent = gauge.sent();
        assert_eq!((sent.requests, sent.items, sent.acked), (10, 100, 100));
        assert_eq!(backend.counts().items, 100);
        assert_eq!(gauge.latency().count(), 10);
    }

    #[tokio::test]
    async fn latency_is_measured_from_the_scheduled_time() {
        let (backend, load, generator, oracle, gauge) = start_fixture().await;
        backend
            .inject(BackendFault::Slow(Duration::from_millis(50)))
            .await
            .unwrap();
        // A request is due every 10 ms, but each takes 50 ms.
        let load = LoadConfig {
            pace: Some(1000.0),
            limit: Some(100),
            ..load
        };
        let stop = watch::Sender::new(false);
        load.run(&generator, &oracle, &gauge, &stop.subscribe())
            .await
            .unwrap();
        let last = gauge.latency().quantile(1.0);
        assert!(last >= Duration::from_millis(400), "{last:?}");
    }

    #[tokio::test]
    async fn dropped_load_stops_sending() {
        let (backend, load, generator, oracle, gauge) = start_fixture().await;
        let load = LoadConfig {
            pace: Some(1000.0),
            ..load
        };
        let stop = watch::Sender::new(false);
        let stopping = stop.subscribe();
        let mut running = Box::pin(load.run(&generator, &oracle, &gauge, &stopping));
        let time = Duration::from_millis(100);
        for _ in 0..600 {
            assert!(tokio::time::timeout(time, &mut running).await.is_err());
            if backend.counts().requests > 0 {
                break;
            }
        }
        drop(running);
        let before = backend.counts().requests;
        assert!(before > 0);
        sleep(time).await;
        assert!(
            backend.counts().requests <= before + 1,
            "one request may have been in flight"
        );
    }

    #[tokio::test]
    async fn permanent_errors_are_reported_and_not_retried() {
        let (backend, load, generator, oracle, gauge) = start_fixture().await;
        backend.inject("400".parse().unwrap()).await.unwrap();
        let load = LoadConfig {
            limit: Some(20),
            ..load
        };
        let stop = watch::Sender::new(false);
        load.run(&generator, &oracle, &gauge, &stop.subscribe())
            .await
            .unwrap();
        assert_eq!((gauge.sent().refused, gauge.sent().attempts), (20, 2));
        assert_eq!(gauge.refusal(), Some("http status 400"));
    }

    #[tokio::test]
    async fn load_that_cannot_send_is_an_error() {
        let (_backend, load, generator, oracle, gauge) = start_fixture().await;
        let stop = watch::Sender::new(false);
        for load in [
            LoadConfig {
                pace: Some(0.0),
                ..load.clone()
            },
            LoadConfig {
                pace: Some(-1.0),
                ..load.clone()
            },
            LoadConfig {
                connections: 0,
                ..load
            },
        ] {
            let outcome = load
                .run(&generator, &oracle, &gauge, &stop.subscribe())
                .await;
            assert!(outcome.is_err(), "{load:?}");
        }
    }
}
