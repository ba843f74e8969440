//! Estimates the time until each queue refuses or deletes data. Every page, command and metric gets
//! that time from here.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    time::{Duration, SystemTime},
};

use super::{Ledger, QueueLabels};
use crate::batch::{QueueKey, QueueLocation, Tenant, shared_log::UnreadData};

/// A queue that takes more than ten years to fill is reported as not filling up.
const FOREVER_SECONDS: f64 = 315_360_000.0;

/// The shortest forecast, so that it rounds to zero only if a limit has been reached.
const SECONDS_MIN: f64 = 1.0;

/// Younger data in a queue without failures is usually about to be delivered.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(15);

/// A younger backlog is not fully reflected in the sampled rates.
const YOUNG_BACKLOG_AGE: Duration = Duration::from_secs(120);

/// A limit at which a queue refuses or deletes data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueLimit {
    /// Its bytes, requests or items.
    Size,
    /// Its share of the WAL's budget and of the disk.
    WalShare,
    /// Its tenant's `queue_bytes`.
    TenantBytes,
    /// The age of its oldest data.
    Age,
    /// How long a request is retried.
    Retry,
    /// The retention of its Kafka topic.
    Retention,
}

impl QueueLimit {
    /// All limits.
    pub const ALL: [Self; 6] = [
        Self::Size,
        Self::WalShare,
        Self::TenantBytes,
        Self::Age,
        Self::Retry,
        Self::Retention,
    ];
}

/// The seconds until a queue reaches each limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QueueForecast([f64; QueueLimit::ALL.len()]);

impl Default for QueueForecast {
    fn default() -> Self {
        Self([f64::INFINITY; QueueLimit::ALL.len()])
    }
}

impl QueueForecast {
    /// The seconds until a limit: zero only while it applies, and infinite if it never will.
    pub fn seconds_until(&self, limit: QueueLimit) -> f64 {
        self.0[limit as usize]
    }

    /// The seconds until the first limit.
    pub fn seconds(&self) -> f64 {
        self.0.into_iter().fold(f64::INFINITY, f64::min)
    }

    /// The limit that is reached first.
    pub fn first_limit(&self) -> Option<QueueLimit> {
        let seconds = self.seconds();
        let mut limits = QueueLimit::ALL.into_iter();
        limits.find(|limit| seconds.is_finite() && self.seconds_until(*limit) <= seconds)
    }

    fn lower(&mut self, limit: QueueLimit, seconds: f64) {
        let seconds = match seconds {
            _ if seconds <= 0.0 => 0.0,
            _ if seconds < FOREVER_SECONDS => seconds.max(SECONDS_MIN),
            _ => f64::INFINITY,
        };
        self.0[limit as usize] = self.seconds_until(limit).min(seconds);
    }
}

/// The limits that the WAL does not store.
pub(crate) trait ConfiguredLimits: fmt::Debug + Send + Sync {
    /// Returns `None` unless the destination is running.
    fn time_limits(&self, destination: &str) -> Option<TimeLimits>;

    /// The `queue_bytes` at which a tenant is refused.
    fn tenant_bytes(&self, tenant: &Tenant) -> Option<u64>;
}

/// How long a destination keeps data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimeLimits {
    pub(crate) age: Option<Duration>,
    pub(crate) retry: Option<Duration>,
}

/// What a forecast assumes about the backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackendState {
    Unchanged,
    AllDown,
}

/// Bytes, records and items.
type Amounts = [f64; 3];

/// The size of queues, and their growth per second.
#[derive(Clone, Copy, Default)]
struct QueueGrowth {
    pending: Amounts,
    per_second: Amounts,
}

impl QueueGrowth {
    fn add(&mut self, other: &Self) {
        self.pending = std::array::from_fn(|unit| self.pending[unit] + other.pending[unit]);
        self.per_second =
            std::array::from_fn(|unit| self.per_second[unit] + other.per_second[unit]);
    }

    fn seconds_until(&self, unit: usize, limit: u64) -> f64 {
        seconds_until(self.pending[unit], self.per_second[unit], limit as f64)
    }
}

/// A queue that has data, or would have in an outage.
struct QueueTrend<'a> {
    /// Its position among all queues.
    position: usize,
    labels: &'a QueueLabels,
    tenant: Tenant,
    wal_name: String,
    limits: wal::QueueLimits,
    growth: QueueGrowth,
    /// Whether it is paused, failing or unread.
    is_stalled: bool,
    /// Size limits do not apply to a backlog in Kafka.
    is_in_wal: bool,
    /// The limits that depend on no other queue.
    forecast: QueueForecast,
}

/// Seconds until `amount` reaches `bound` at `growth` per second; infinite if it never does.
fn seconds_until(amount: f64, growth: f64, bound: f64) -> f64 {
    match bound - amount {
        left if left <= 0.0 => 0.0,
        left if growth > 0.0 => left / growth,
        _ => f64::INFINITY,
    }
}

fn age_of(time: Option<SystemTime>) -> Duration {
    time.and_then(|time| time.elapsed().ok())
        .unwrap_or_default()
}

fn size_limits(limits: &wal::QueueLimits) -> [Option<u64>; 3] {
    [limits.bytes, limits.records, limits.items]
}

fn pending_amounts(stats: &wal::QueueStats) -> Amounts {
    [stats.bytes, stats.records, stats.items].map(|amount| amount as f64)
}

/// The used fraction of a queue's own limits, if it has any.
pub(super) fn used_fraction(stats: &wal::QueueStats) -> Option<f64> {
    let age = stats.limits.age;
    let age = age.map(|limit| age_of(stats.oldest).as_secs_f64() / limit.as_secs_f64().max(1.0));
    size_limits(&stats.limits)
        .into_iter()
        .zip(pending_amounts(stats))
        .filter_map(|(limit, amount)| Some(amount / limit?.max(1) as f64))
        .chain(age)
        .reduce(f64::max)
}

impl Ledger {
    /// Sets the source of the limits that the WAL does not store.
    pub(crate) fn set_configured_limits(&self, limits: impl ConfiguredLimits + 'static) {
        let _ = self.shared.limits.set(Box::new(limits));
    }

    /// The component, the tenant and the forecast of each queue, if all backends went down now.
    pub(crate) fn outage_forecasts(&self) -> Vec<(String, String, QueueForecast)> {
        let retiring = self.shared.retiring();
        let queues = self
            .shared
            .queues(&retiring, UnreadData::add_to_pending, |_, _| ());
        drop(retiring);
        let forecasts = self.forecasts(&queues, BackendState::AllDown);
        let rows = queues.into_keys().zip(forecasts);
        rows.map(|(labels, forecast)| (labels.component, labels.tenant, forecast))
            .collect()
    }

    /// Returns the forecast of each queue, in order.
    pub(super) fn forecasts(
        &self,
        queues: &BTreeMap<QueueLabels, wal::QueueStats>,
        backends: BackendState,
    ) -> Vec<QueueForecast> {
        let mut forecasts = vec![QueueForecast::default(); queues.len()];
        let trends = queues
            .iter()
            .enumerate()
            .filter(|(_, (_, stats))| stats.records > 0 || backends == BackendState::AllDown)
            .filter_map(|(position, (labels, stats))| {
                self.trend(position, labels, stats, backends)
            });
        let mut trends: Vec<_> = trends.collect();
        for trend in &trends {
            forecasts[trend.position] = trend.forecast;
        }
        trends.retain(|trend| trend.is_in_wal);
        let Some(wal) = self.shared.wal.get().filter(|_| !trends.is_empty()) else {
            return forecasts;
        };

        let mut destinations: HashMap<&str, QueueGrowth> = HashMap::new();
        let mut tenants: HashMap<&Tenant, QueueGrowth> = HashMap::new();
        let mut bytes_per_second = Vec::with_capacity(trends.len());
        for trend in &trends {
            let destination = destinations.entry(trend.labels.component.as_str());
            destination.or_default().add(&trend.growth);
            tenants.entry(&trend.tenant).or_default().add(&trend.growth);
            bytes_per_second.push((trend.wal_name.clone(), trend.growth.per_second[0]));
        }

        for (trend, space) in trends.iter().zip(wal.forecast(&bytes_per_second)) {
            let forecast = &mut forecasts[trend.position];
            forecast.lower(QueueLimit::WalShare, space.seconds_until_share);
            if space.is_at_limit {
                forecast.lower(QueueLimit::Size, 0.0);
            }

            // A queue with neither growth nor a backlog is not the cause of a shared limit.
            let is_filling = trend.is_stalled || trend.growth.per_second[0] > 0.0;
            let limited = match trend.limits.policy {
                wal::Policy::DropOldest if is_filling => {
                    &destinations[trend.labels.component.as_str()]
                }
                _ => &trend.growth,
            };
            for (unit, limit) in size_limits(&trend.limits).into_iter().enumerate() {
                if let Some(limit) = limit {
                    forecast.lower(QueueLimit::Size, limited.seconds_until(unit, limit));
                }
            }

            let tenant = &tenants[&trend.tenant];
            if let Some(limits) = self.shared.limits.get()
                && (is_filling || 2.0 * trend.growth.pending[0] >= tenant.pending[0])
                && let Some(limit) = limits.tenant_bytes(&trend.tenant)
            {
                forecast.lower(QueueLimit::TenantBytes, tenant.seconds_until(0, limit));
            }
        }
        forecasts
    }

    fn trend<'a>(
        &self,
        position: usize,
        labels: &'a QueueLabels,
        stats: &wal::QueueStats,
        backends: BackendState,
    ) -> Option<QueueTrend<'a>> {
        let destination = labels.component.as_str();
        let key = QueueKey {
            signal: labels.signal.parse().ok()?,
            tenant: Tenant::new(&labels.tenant).ok()?,
        };
        let wal_name = key.queue_name(destination, QueueLocation::First);
        let configured = self.shared.limits.get();
        let time_limits = configured.and_then(|limits| limits.time_limits(destination));
        let is_down = backends == BackendState::AllDown && time_limits.is_some();
        let time_limits = time_limits.unwrap_or_default();

        let age = age_of(stats.oldest);
        let is_paused = self.paused_queues().find_pause(destination).is_some();
        let failure = self.last_failure(labels).filter(|_| !is_paused);
        // A queue that is behind fails now and then, but still delivers.
        let is_failing = failure.is_some() && self.shared.lag.lag(labels, stats.oldest).is_none();
        let is_unread = self.shared.without_consumer.lock().contains(destination);
        let is_stalled = stats.records > 0 && (is_paused || is_failing || is_unread);

        let (mut accepted, net) = self.shared.rates.sampled_growth(labels);
        if is_stalled && age < YOUNG_BACKLOG_AGE {
            // The oldest record marks the start of the period.
            let later_items = stats.items as f64 * (1.0 - 1.0 / stats.records as f64);
            accepted = accepted.max(later_items / age.as_secs_f64().max(SECONDS_MIN));
        }
        // The fraction of the input that stays in the queue.
        let retained = if is_stalled || is_down {
            1.0
        } else if age >= BACKLOG_AGE_MIN && net > 0.0 {
            net / accepted.max(net)
        } else {
            0.0
        };

        let pending = pending_amounts(stats);
        let sample = if is_down && !is_stalled {
            let queue = self.shared.wal.get()?.find_queue(&wal_name);
            let sample = queue.map(|queue| queue.size_sample()).unwrap_or_default();
            [sample.bytes, sample.records, sample.items].map(|amount| amount as f64)
        } else {
            pending
        };
        let per_second = sample.map(|amount| amount / sample[2].max(1.0) * accepted * retained);

        let mut forecast = QueueForecast::default();
        let shared_log = self.shared.shared_log.get();
        let retention = shared_log.and_then(|log| log.retention(destination));
        for (limit, time) in [
            (QueueLimit::Age, stats.limits.age.or(time_limits.age)),
            (QueueLimit::Retention, retention),
        ] {
            if let Some(time) = time {
                let seconds = seconds_until(age.as_secs_f64(), retained, time.as_secs_f64());
                forecast.lower(limit, seconds);
            }
        }
        match (time_limits.retry, failure) {
            (Some(retry), Some(failure)) => {
                let retried = failure
                    .since
                    .map_or(age, |since| age_of(Some(since)).min(age));
                let left = retry.saturating_sub(retried);
                forecast.lower(QueueLimit::Retry, left.as_secs_f64());
            }
            (Some(retry), None) if is_down && !is_paused => {
                forecast.lower(QueueLimit::Retry, retry.as_secs_f64().max(SECONDS_MIN));
            }
            _ => {}
        }

        Some(QueueTrend {
            position,
            labels,
            tenant: key.tenant,
            wal_name,
            limits: stats.limits,
            growth: QueueGrowth {
                pending,
                per_second,
            },
            is_stalled,
            is_in_wal: retention.is_none(),
            forecast,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ledger::{INTERVAL, RetryableFailure},
        telemetry::MetricsRegistry,
    };

    const DESTINATIONS: [&str; 2] = ["a.b.first", "a.b.second"];

    #[derive(Debug, Default)]
    struct FixedLimits {
        time: TimeLimits,
        tenant_bytes: Option<u64>,
    }

    impl ConfiguredLimits for FixedLimits {
        fn time_limits(&self, _destination: &str) -> Option<TimeLimits> {
            Some(self.time)
        }

        fn tenant_bytes(&self, _tenant: &Tenant) -> Option<u64> {
            self.tenant_bytes
        }
    }

    /// Two destinations of one tenant.
    struct LedgerFixture {
        ledger: Ledger,
        metrics: MetricsRegistry,
        wal: wal::Wal,
        queues: [wal::Queue; 2],
        _directory: tempfile::TempDir,
    }

    impl LedgerFixture {
        fn new(queue_limits: wal::QueueLimits, limits: FixedLimits) -> Self {
            let directory = tempfile::tempdir().unwrap();
            let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
            let metrics = MetricsRegistry::default();
            let ledger = Ledger::new(&metrics);
            ledger.follow(wal.clone());
            ledger.set_configured_limits(limits);
            let open = |name| wal.queue(&format!("{name}/logs/t"), queue_limits).unwrap();
            let queues = DESTINATIONS.map(open);
            ledger.record(|_| false);
            Self {
                ledger,
                metrics,
                wal,
                queues,
                _directory: directory,
            }
        }

        fn fail(&self) {
            for queue in &self.queues {
                let failure = RetryableFailure {
                    message: "503".to_owned(),
                    since: Some(SystemTime::now()),
                    again: SystemTime::now(),
                    origin: None,
                };
                self.ledger.record_failure(queue.name(), failure);
            }
        }

        /// Offers ten items and about 10 kB to each queue, and takes a sample.
        async fn offer(&self) -> Result<(), wal::CommitError> {
            tokio::time::advance(INTERVAL).await;
            let append = |queue: &wal::Queue| wal::Append {
                queues: queue.into(),
                record: wal::Record {
                    payload: vec![0; 10_000].into(),
                    attributes: "".into(),
                    items: 10,
                    // Only the sampled rates follow the paused clock.
                    accepted_at: SystemTime::now() - YOUNG_BACKLOG_AGE,
                },
            };
            let appends = self.queues.iter().map(append).collect();
            let result = self.wal.commit(appends).await;
            self.ledger.record(|_| false);
            result
        }

        /// The forecast of the first destination, after checking that the metric agrees.
        fn forecast(&self) -> (f64, Option<QueueLimit>) {
            let backlog = self.ledger.accounts().remove(0).backlog.unwrap();
            let text = self.metrics.encode().unwrap();
            let mut lines = text.lines();
            let line = lines.find(|line| line.starts_with("corten_queue_time_to_full_seconds{"));
            let exposed: f64 = line.unwrap().rsplit(' ').next().unwrap().parse().unwrap();
            assert_eq!(exposed.round(), backlog.seconds_to_full.round());
            (backlog.seconds_to_full, backlog.forecast.first_limit())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_falls_to_zero_at_the_first_refusal_and_stays_there() {
        let limits = wal::QueueLimits {
            items: Some(44),
            ..wal::QueueLimits::default()
        };
        let fixture = LedgerFixture::new(limits, FixedLimits::default());
        assert_eq!(fixture.forecast(), (f64::INFINITY, None));
        fixture.fail();
        for expected in [17.0, 12.0, 7.0, 2.0] {
            fixture.offer().await.unwrap();
            let (seconds, limit) = fixture.forecast();
            assert_eq!((seconds.round(), limit), (expected, Some(QueueLimit::Size)));
        }

        // After two minutes of refusals, the rate of accepted data is zero.
        for _ in 0..30 {
            fixture.offer().await.unwrap_err();
            assert_eq!(fixture.forecast(), (0.0, Some(QueueLimit::Size)));
        }
        fixture.wal.close();
    }

    #[tokio::test(start_paused = true)]
    async fn tenant_limit_counts_all_destinations() {
        let limits = FixedLimits {
            tenant_bytes: Some(100_000),
            ..FixedLimits::default()
        };
        let fixture = LedgerFixture::new(wal::QueueLimits::default(), limits);
        // Backends that are too slow fail no request.
        for expected in [20.0, 15.0, 10.0, 5.0, 0.0] {
            fixture.offer().await.unwrap();
            let (seconds, limit) = fixture.forecast();
            assert_eq!(
                (seconds.round(), limit),
                (expected, Some(QueueLimit::TenantBytes))
            );
        }
        fixture.wal.close();
    }

    #[tokio::test(start_paused = true)]
    async fn retry_limit_is_zero_only_during_a_failure() {
        let time = TimeLimits {
            age: None,
            retry: Some(Duration::ZERO),
        };
        let limits = FixedLimits {
            time,
            tenant_bytes: None,
        };
        let fixture = LedgerFixture::new(wal::QueueLimits::default(), limits);
        assert_eq!(fixture.forecast(), (f64::INFINITY, None));
        assert_eq!(fixture.ledger.outage_forecasts()[0].2.seconds(), 1.0);

        fixture.offer().await.unwrap();
        fixture.fail();
        assert_eq!(fixture.forecast(), (0.0, Some(QueueLimit::Retry)));
        fixture.wal.close();
    }
}
