//! One rate limit of one tenant.
//!
//! This is a token bucket that can go into debt: a request of any size passes while a token is
//! left. A request larger than the burst is therefore never refused permanently, and a tenant in
//! debt can be refused before its body is read. Rate limiter crates support neither debt nor a rate
//! that changes every second.

use std::time::Duration;

use tokio::time::Instant;

use super::{RateKey, RateLimit, RateUnit};
use crate::batch::{Refusal, RefusalKind, Signal, Tenant};

/// The default burst, in seconds of the rate. `Retry-After` rounds up to whole seconds, and a
/// client that obeys it must still reach its rate.
const BURST_SECONDS: f64 = 2.0;

/// The range of the delay that a refused client is given, in seconds.
const RETRY_SECONDS: (f64, f64) = (0.1, 30.0);

/// The weight of the latest interval in the moving average of demand.
const DEMAND_SMOOTHING: f64 = 0.5;

/// The size of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestCost {
    pub(super) signal: Signal,
    pub(super) bytes: u64,
    pub(super) items: u64,
    /// The number of HA replicas that send the same items.
    pub(super) replicas: u64,
    /// Whether another signal of the same request has been stored.
    pub(super) continues_request: bool,
}

#[derive(Debug)]
pub(super) struct RateBucket {
    pub(super) key: RateKey,
    pub(super) exempt_signals: Vec<Signal>,
    /// The limit of the whole cluster.
    limit: f64,
    burst: f64,
    /// The fraction of the limit that this node may use.
    share: f64,
    tokens: f64,
    refilled: Instant,
    /// The amount offered since the last call of `rebalance`, whether accepted or not.
    offered: f64,
    /// The size of the last request, as the estimate for one that is refused unread.
    last_amount: f64,
    /// The offered rate as a fraction of the limit.
    demand: f64,
}

impl RateBucket {
    /// Creates a full bucket, or returns `None` if the rate is unlimited.
    pub(super) fn new(key: RateKey, rate: RateLimit) -> Option<Self> {
        let limit = rate.per_second.filter(|limit| limit.is_finite())?;
        let burst = if limit > 0.0 {
            rate.burst.unwrap_or(limit * BURST_SECONDS).max(1.0)
        } else {
            0.0
        };
        Some(Self {
            key,
            exempt_signals: Vec::new(),
            limit,
            burst,
            share: 1.0,
            tokens: burst,
            refilled: Instant::now(),
            offered: 0.0,
            last_amount: 0.0,
            demand: 0.0,
        })
    }

    pub(super) fn has_settings_of(&self, other: &Self) -> bool {
        (self.key, self.limit, self.burst) == (other.key, other.limit, other.burst)
    }

    pub(super) fn covers(&self, signal: Signal) -> bool {
        self.key.signal.is_none_or(|own| own == signal) && !self.exempt_signals.contains(&signal)
    }

    pub(super) fn is_empty(&mut self) -> bool {
        self.refill();
        self.tokens < 1.0
    }

    /// Records demand. `None` is a request whose body was not read.
    pub(super) fn offer(&mut self, cost: Option<RequestCost>) {
        if let Some(cost) = cost {
            self.last_amount = self.amount(cost);
        }
        self.offered += self.last_amount;
    }

    pub(super) fn charge(&mut self, cost: RequestCost) {
        self.tokens -= self.amount(cost);
    }

    pub(super) fn refund(&mut self, cost: RequestCost) {
        self.tokens = (self.tokens + self.amount(cost)).min(self.burst);
    }

    /// Sets this node's share from the demand on the other nodes, and returns its own demand. Both
    /// are fractions of the limit.
    pub(super) fn rebalance(&mut self, elapsed: Duration, peers: f64) -> f64 {
        self.refill();
        let allowed = self.limit * elapsed.as_secs_f64();
        if allowed > 0.0 {
            let latest = std::mem::take(&mut self.offered) / allowed;
            self.demand += DEMAND_SMOOTHING * (latest - self.demand);
        }
        let total = self.demand + peers;
        self.share = if total > 1.0 {
            self.demand / total
        } else {
            1.0 - peers
        };
        self.demand
    }

    /// The error for the client of an empty bucket.
    pub(super) fn refusal(&self, tenant: &Tenant) -> Refusal {
        let Self {
            key, limit, burst, ..
        } = self;
        // By the whole limit, because this node's share grows only while the client keeps trying.
        let seconds = (1.0 - self.tokens) / limit;
        let retry_after = Duration::from_secs_f64(seconds.clamp(RETRY_SECONDS.0, RETRY_SECONDS.1));
        let message = format!(
            "tenant \"{tenant}\" is over its limit {key} = {limit} (burst {burst}); retry later, \
             or raise the limit"
        );
        Refusal {
            kind: RefusalKind::Throttled { retry_after },
            reason: key.unit.limit_name(),
            cause: None,
            message: message.into(),
        }
    }

    fn amount(&self, cost: RequestCost) -> f64 {
        match self.key.unit {
            RateUnit::Bytes => cost.bytes as f64,
            RateUnit::Items => cost.items as f64 / cost.replicas as f64,
        }
    }

    fn refill(&mut self) {
        let now = Instant::now();
        let seconds = (now - self.refilled).as_secs_f64();
        self.tokens = (self.tokens + seconds * self.limit * self.share).min(self.burst);
        self.refilled = now;
    }
}
