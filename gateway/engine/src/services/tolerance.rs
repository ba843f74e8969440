//! Summarises the forecasts of queues: how long an outage can last, and when it stops others.

use std::{sync::Weak, time::Duration};

use super::{Services, ServicesInner, SharedRequest};
use crate::{
    batch::Tenant,
    ledger::{
        LedgerAccount, QueueBacklog, QueueForecast, QueueLimit,
        forecast::{ConfiguredLimits, TimeLimits},
    },
};

/// Data that outlives its retry limit by more than the longest default backoff is accumulating.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(300);

impl ConfiguredLimits for Weak<ServicesInner> {
    fn time_limits(&self, destination: &str) -> Option<TimeLimits> {
        let limits = self.upgrade()?.queues.limits(destination)?;
        Some(TimeLimits {
            age: limits.queue.age,
            retry: limits.retry_time,
        })
    }

    fn tenant_bytes(&self, tenant: &Tenant) -> Option<u64> {
        let services = self.upgrade()?;
        let limit = services.tenants.limits(tenant).queue_bytes;
        limit.filter(|limit| *limit > 0 && !services.tenants.only_observes())
    }
}

/// The limit that an outage reaches first.
#[derive(Clone, Debug)]
pub struct OutageTolerance {
    /// The time until then, at the recent ingest rate.
    pub time: Duration,
    /// The limit and its destination or tenant, in words.
    pub limit: String,
}

/// The first limit that a queue reaches in the current outage, or else if all backends went down.
pub fn outage_tolerance(
    services: &Services,
    accounts: &[LedgerAccount],
) -> Option<OutageTolerance> {
    let backlogs = accounts
        .iter()
        .filter_map(|account| Some((account, account.backlog.as_ref()?)));
    let is_outage = backlogs.clone().any(|(_, backlog)| {
        backlog.seconds_to_full == 0.0
            || (backlog.is_filling() && backlog.seconds_to_full.is_finite())
    });
    if is_outage {
        let current = backlogs
            .map(|(account, backlog)| (&account.component, &account.tenant, &backlog.forecast));
        return first_limit(current);
    }

    let forecasts = services.ledger().outage_forecasts();
    let forecasts = forecasts.iter();
    first_limit(forecasts.map(|(component, tenant, forecast)| (component, tenant, forecast)))
}

/// Returns the first limit of some queues, each with its component and tenant.
fn first_limit<'a>(
    queues: impl Iterator<Item = (&'a String, &'a String, &'a QueueForecast)>,
) -> Option<OutageTolerance> {
    let (component, tenant, forecast) =
        queues.min_by(|one, other| one.2.seconds().total_cmp(&other.2.seconds()))?;
    let limit = match forecast.first_limit()? {
        QueueLimit::Size => format!("the queue size of {component}"),
        QueueLimit::WalShare => format!("the WAL share of {component}"),
        QueueLimit::TenantBytes => format!("the queue_bytes of tenant {tenant:?}"),
        QueueLimit::Age => format!("the queue age limit of {component}"),
        QueueLimit::Retry => format!("the retry limit of {component}"),
        QueueLimit::Retention => format!("the Kafka retention of {component}"),
    };
    Some(OutageTolerance {
        time: Duration::try_from_secs_f64(forecast.seconds()).ok()?,
        limit,
    })
}

/// The time until a failing destination refuses the requests that it shares with others, or `None`
/// if it drops data first. It is infinite without recent input. `failing` has the accounts of its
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

    let backlogs: Vec<&QueueBacklog> = failing
        .iter()
        .filter_map(|account| account.backlog.as_ref())
        .collect();
    let until = |limit| {
        let times = backlogs.iter().map(|it| it.forecast.seconds_until(limit));
        times.fold(f64::INFINITY, f64::min)
    };
    let until_limit = until(QueueLimit::Size).min(until(QueueLimit::Age));
    let until_share = until(QueueLimit::WalShare).min(until(QueueLimit::TenantBytes));
    let oldest = backlogs.iter().filter_map(|backlog| backlog.oldest).min();
    let age = oldest.and_then(|oldest| oldest.elapsed().ok());

    let sizes = [limits.queue.bytes, limits.queue.records, limits.queue.items];
    let has_limit = limits.queue.age.is_some() || sizes.iter().any(Option::is_some);
    let drops_first = shared.drops_at_queue_limit && has_limit && until_limit <= until_share;
    let seconds = until_limit.min(until_share);
    // A retry limit drops only the requests that were sent, which may not keep up with the input.
    let expires_first = limits.retry_time.is_some_and(|limit| {
        limit.as_secs_f64() < seconds
            && age.unwrap_or_default().saturating_sub(limit) < EXPIRY_DELAY_MAX
    });
    (!drops_first && !expires_first).then_some(seconds)
}
