//! Notices that a queue falls behind only because of its own limit, while its backend accepts everything.

use std::time::Duration;

use tokio::time::Instant;

use crate::delivery::consumer::QueueConsumer;

/// How long a queue must stay at its limit, without a failure and without catching up.
const PERIOD: Duration = Duration::from_secs(5);

/// A shorter delay is that of a burst, or of a batch timeout.
const AGE_MIN: Duration = Duration::from_secs(10);

/// A queue has left its limit if it does not reach it again within this time after a response.
const GAP_MAX: Duration = Duration::from_secs(1);

/// The current period at the limit.
#[derive(Debug)]
pub(crate) struct LimitMonitor {
    since: Instant,
    /// The age of the oldest record at that time.
    age: Duration,
    last_reached: Instant,
}

impl LimitMonitor {
    /// Records that a request has used up what this setting allows. `latency` is the backend's.
    pub(crate) fn record(
        monitor: &mut Option<Self>,
        consumer: &QueueConsumer,
        setting: &'static str,
        latency: Duration,
    ) {
        let now = Instant::now();
        monitor.take_if(|period| now - period.last_reached > latency + GAP_MAX);
        if let Some(period) = monitor
            .as_mut()
            .filter(|period| now - period.since < PERIOD)
        {
            period.last_reached = now;
            return;
        }

        let oldest = consumer.queue.oldest();
        let age = oldest
            .and_then(|oldest| oldest.elapsed().ok())
            .unwrap_or_default();
        let ended = monitor.replace(Self {
            since: now,
            age,
            last_reached: now,
        });
        if ended.is_some_and(|period| age >= period.age.max(AGE_MIN)) {
            let ledger = consumer.ctx.services().ledger();
            ledger.record_limit_reached(consumer.queue.name(), setting);
        }
    }
}
