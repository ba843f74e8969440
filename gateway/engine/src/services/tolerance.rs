//! Estimates how long backends can be down before a destination reaches a limit.

use std::time::Duration;

use super::{Services, SharedRequest};
use crate::{
    batch::{QueueKey, QueueLocation, Tenant},
    ledger::{LedgerAccount, forecast},
};

/// Data that outlives its retry limit by more than the longest default backoff is accumulating.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(300);

/// The limit that an outage would reach first.
#[derive(Clone, Debug)]
pub struct OutageTolerance {
    /// The time until then, at the recent ingest rate.
    pub time: Duration,
    /// The limit and its destination, in words.
    pub limit: String,
}

/// The earliest limit of any running destination. `accounts` must be sorted by component.
pub fn outage_tolerance(
    services: &Services,
    accounts: &[LedgerAccount],
) -> Option<OutageTolerance> {
    let share = largest_share(services);
    let mut candidates = Vec::new();
    for queues in accounts.chunk_by(|first, second| first.component == second.component) {
        let destination = &queues[0].component;
        let Some(limits) = services.queues().limits(destination) else {
            continue;
        };
        let mut add = |seconds: f64, limit: &'static str| {
            if let Ok(time) = Duration::try_from_secs_f64(seconds) {
                candidates.push((time, limit, destination));
            }
        };

        let retention = services
            .shared_log()
            .get()
            .and_then(|log| log.retention(destination));
        let mut total = QueueGrowth::default();
        for growth in queues
            .iter()
            .filter(|_| retention.is_none())
            .filter_map(|account| QueueGrowth::measure(services, account))
        {
            add(growth.seconds_until(growth.limits), "queue size");
            total.add(&growth);
        }
        if limits.queue.policy == wal::Policy::DropOldest {
            add(total.seconds_until(total.limits), "queue size");
        }
        add(total.seconds_until([share, None, None]), "WAL share");

        let oldest = queues
            .iter()
            .filter_map(|account| account.backlog.as_ref()?.oldest)
            .min();
        let age = oldest
            .and_then(|oldest| oldest.elapsed().ok())
            .unwrap_or_default();
        for (time, limit) in [
            (limits.queue.age, "queue age limit"),
            (limits.retry_time, "retry limit"),
            (retention, "Kafka retention"),
        ] {
            if let Some(time) = time {
                add(time.saturating_sub(age).as_secs_f64(), limit);
            }
        }
    }

    let (time, limit, destination) = candidates.into_iter().min()?;
    Some(OutageTolerance {
        time,
        limit: format!("the {limit} of {destination}"),
    })
}

/// The time until a failing destination refuses the requests that it shares with others, or `None`
/// if it drops data first. It is infinite without recent input. `failing` has the accounts of all
/// failing queues.
pub fn seconds_until_backpressure(
    services: &Services,
    destination: &str,
    shared: &SharedRequest,
    failing: &[&LedgerAccount],
) -> Option<f64> {
    let limits = services.queues().limits(destination)?;
    if shared.drops_newest || limits.queue.policy == wal::Policy::DropOldest {
        return None;
    }

    let sizes = [limits.queue.bytes, limits.queue.records, limits.queue.items];
    let (mut own, mut all) = (QueueGrowth::default(), QueueGrowth::default());
    let mut age = Duration::ZERO;
    let mut until_limit = f64::INFINITY;
    for account in failing {
        let (Some(backlog), Some(mut growth)) =
            (&account.backlog, QueueGrowth::measure(services, account))
        else {
            continue;
        };
        if let Some(lag) = &backlog.lag {
            let retained = (1.0 - lag.delivered_rate / lag.accepted_rate).max(0.0);
            growth.per_second = growth.per_second.map(|rate| rate * retained);
        }
        all.add(&growth);
        if account.component == destination {
            own.add(&growth);
            until_limit = until_limit.min(growth.seconds_until(growth.limits));
            let oldest = backlog.oldest.and_then(|oldest| oldest.elapsed().ok());
            age = age.max(oldest.unwrap_or_default());
        }
    }
    if let Some(age_max) = limits.queue.age {
        until_limit = until_limit.min(age_max.saturating_sub(age).as_secs_f64());
    }

    // A sixteenth of a share is reserved for new tenants.
    let share = largest_share(services).map(|share| share / 16 * 15);
    let capacity = services
        .wal()
        .room()
        .1
        .map(|free| free.saturating_add(all.pending[0] as u64));
    let until_share = own
        .seconds_until([share, None, None])
        .min(all.seconds_until([capacity, None, None]));

    let has_limit = limits.queue.age.is_some() || sizes.iter().any(Option::is_some);
    let drops_first = shared.drops_at_queue_limit && has_limit && until_limit <= until_share;
    let seconds = until_limit.min(until_share);
    // A retry limit drops only the requests that were sent, which may not keep up with the input.
    let expires_first = limits.retry_time.is_some_and(|limit| {
        limit.as_secs_f64() < seconds && age.saturating_sub(limit) < EXPIRY_DELAY_MAX
    });
    (!drops_first && !expires_first).then_some(seconds)
}

/// The bytes that one of `n` destinations can hold: `(n + 1) / 2n` of the WAL.
fn largest_share(services: &Services) -> Option<u64> {
    let (pending, free) = services.wal().room();
    let destinations = services.queues().destinations().len().max(1) as u64;
    Some(free?.saturating_add(pending) / (2 * destinations) * (destinations + 1))
}

/// The size, the ingest rate and the limits of queues, each in bytes, records and items.
#[derive(Default)]
struct QueueGrowth {
    pending: [f64; 3],
    per_second: [f64; 3],
    limits: [Option<u64>; 3],
}

impl QueueGrowth {
    fn measure(services: &Services, account: &LedgerAccount) -> Option<Self> {
        let backlog = account.backlog.as_ref()?;
        let key = QueueKey {
            signal: account.signal,
            tenant: Tenant::new(&account.tenant).ok()?,
        };
        let queue = services
            .wal()
            .find_queue(&key.queue_name(&account.component, QueueLocation::First))?;

        let sample = queue.size_sample();
        let scale = backlog.speed.accepted_items / sample.items.max(1) as f64;
        let limits = queue.stats().ok()?.limits;
        Some(Self {
            limits: [limits.bytes, limits.records, limits.items],
            pending: [backlog.bytes, backlog.records, backlog.items].map(|amount| amount as f64),
            per_second: [sample.bytes, sample.records, sample.items]
                .map(|amount| amount as f64 * scale),
        })
    }

    fn add(&mut self, other: &Self) {
        self.limits = self.limits.max(other.limits);
        self.pending = std::array::from_fn(|unit| self.pending[unit] + other.pending[unit]);
        self.per_second =
            std::array::from_fn(|unit| self.per_second[unit] + other.per_second[unit]);
    }

    fn seconds_until(&self, limits: [Option<u64>; 3]) -> f64 {
        let seconds = limits.into_iter().enumerate().filter_map(|(unit, limit)| {
            Some(forecast::seconds_until_full(
                self.pending[unit],
                self.per_second[unit],
                limit? as f64,
            ))
        });
        seconds.fold(f64::INFINITY, f64::min)
    }
}
