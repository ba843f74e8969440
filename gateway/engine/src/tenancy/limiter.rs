//! The state behind the limits of one tenant.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use super::{
    TenantPolicy,
    attached_queues::AttachedQueues,
    demand::DemandReport,
    rate::{RateBucket, RequestCost},
    refusal_sampler::RefusalSampler,
    series::{ActiveSeries, SeriesCapacity},
};
use crate::batch::{Refusal, RefusalKind, Signal, Tenant};

#[derive(Debug)]
pub(super) struct TenantLimiter {
    /// The policy from which the limits were read.
    policy: Weak<TenantPolicy>,
    buckets: Vec<RateBucket>,
    queue_bytes: Option<u64>,
    weight: u32,
    pub(super) refusals: RefusalSampler,
    /// The tenant's queues, and those of other tenants to which a component has assigned its data.
    queues: Vec<wal::Queue>,
    pub(super) series: ActiveSeries,
    pub(super) streams: ActiveSeries,
}

/// What an [`ActiveSeries`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesKind {
    Series,
    Streams,
}

/// The inputs and the result of one round of dividing limits between nodes.
pub(super) struct RebalanceRound<'a> {
    pub(super) elapsed: Duration,
    pub(super) peers: &'a DemandReport,
    pub(super) own: DemandReport,
}

impl TenantLimiter {
    pub(super) fn new(tenant: &Tenant, capacity: &Arc<SeriesCapacity>) -> Self {
        Self {
            policy: Weak::new(),
            buckets: Vec::new(),
            queue_bytes: None,
            weight: 1,
            refusals: RefusalSampler::new(),
            queues: Vec::new(),
            series: ActiveSeries::new(tenant, SeriesKind::Series, capacity.clone()),
            streams: ActiveSeries::new(tenant, SeriesKind::Streams, capacity.clone()),
        }
    }

    /// Reads the limits again if the policy has changed. An unchanged limit keeps its debt.
    pub(super) fn configure(&mut self, tenant: &Tenant, policy: &Arc<TenantPolicy>) {
        if self.policy.as_ptr() == Arc::as_ptr(policy) {
            return;
        }
        self.policy = Arc::downgrade(policy);
        let limits = policy.limits.for_tenant(tenant);
        let mut old = std::mem::take(&mut self.buckets);
        for (&key, &rate) in &limits.rates {
            if let Some(new) = RateBucket::new(key, rate) {
                let unchanged = old.iter().position(|old| old.has_settings_of(&new));
                let mut bucket = unchanged.map_or(new, |index| old.swap_remove(index));
                bucket.exempt_signals = limits.exempt_signals(key);
                self.buckets.push(bucket);
            }
        }
        let positive = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
        self.queue_bytes = positive(limits.queue_bytes);
        self.series.limit = positive(limits.active_series);
        self.series.set_ha_labels(limits.ha_labels());
        self.streams.limit = positive(limits.active_streams);
        self.set_weight(limits.weight.unwrap_or(1));
    }

    /// Checks the rate limits, and charges the request if they allow it. `cost` is `None` before
    /// the body has been read.
    pub(super) fn admit(
        &mut self,
        tenant: &Tenant,
        signal: Signal,
        cost: Option<RequestCost>,
    ) -> Result<(), Refusal> {
        let continues_request = cost.is_some_and(|cost| cost.continues_request);
        let refusal = self
            .buckets_of(signal)
            .filter(|bucket| bucket.key.signal.is_some() || !continues_request)
            .find_map(|bucket| bucket.is_empty().then(|| bucket.refusal(tenant)));
        if let Some(cost) = cost {
            self.refusals.record_request(cost);
        } else if refusal.is_some() && self.refusals.sample_request() {
            // The limit is checked again when the items have been counted.
            return Ok(());
        }

        for bucket in self.buckets_of(signal) {
            match (&refusal, cost) {
                (Some(_), _) => bucket.offer(cost),
                (None, Some(cost)) => {
                    bucket.offer(Some(cost));
                    bucket.charge(cost);
                }
                (None, None) => {}
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    pub(super) fn refund(&mut self, cost: RequestCost) {
        for bucket in self.buckets_of(cost.signal) {
            bucket.refund(cost);
        }
    }

    /// Gives the queues of a request the tenant's weight, and checks `queue_bytes`.
    pub(super) fn check_queues<'a>(
        &mut self,
        tenant: &Tenant,
        attached: &AttachedQueues,
        staged: impl Iterator<Item = &'a wal::Queue>,
    ) -> Result<(), Refusal> {
        if self.queue_bytes.is_none() && self.weight == 1 {
            return Ok(());
        }

        self.queues.retain(|queue| !queue.is_removed());
        for queue in staged.cloned().chain(attached.list(tenant)) {
            if self.queues.iter().all(|own| own.name() != queue.name()) {
                queue.set_weight(self.weight);
                self.queues.push(queue);
            }
        }

        let queued: u64 = self.queues.iter().map(wal::Queue::pending_bytes).sum();
        let Some(limit) = self.queue_bytes.filter(|limit| queued >= *limit) else {
            return Ok(());
        };
        let message = format!(
            "tenant \"{tenant}\" is over its limit queue_bytes = {limit}, with {queued} bytes \
             waiting for its backends; retry later"
        );
        Err(Refusal {
            kind: RefusalKind::Throttled {
                retry_after: Refusal::RETRY_AFTER,
            },
            reason: "queue_bytes",
            cause: None,
            message: message.into(),
        })
    }

    pub(super) fn rebalance(&mut self, tenant: &Tenant, round: &mut RebalanceRound<'_>) {
        for bucket in &mut self.buckets {
            let key = DemandReport::key(tenant, bucket.key);
            let demand = bucket.rebalance(round.elapsed, round.peers.get(key));
            round.own.add(key, demand);
        }
        for active in [&self.series, &self.streams] {
            if let Some(limit) = active.limit
                && let Some(key) = active.report_key()
            {
                round
                    .own
                    .add(key, active.within_limit() as f64 / limit as f64);
            }
        }
    }

    pub(super) fn active(&mut self, kind: SeriesKind) -> &mut ActiveSeries {
        match kind {
            SeriesKind::Series => &mut self.series,
            SeriesKind::Streams => &mut self.streams,
        }
    }

    /// Whether dropping this state would change no decision.
    pub(super) fn is_disposable(&mut self) -> bool {
        self.series.tracked() + self.streams.tracked() == 0
            && !self.buckets.iter_mut().any(RateBucket::is_empty)
            && self.queues.iter().all(|queue| queue.pending_bytes() == 0)
    }

    fn buckets_of(&mut self, signal: Signal) -> impl Iterator<Item = &mut RateBucket> {
        let buckets = self.buckets.iter_mut();
        buckets.filter(move |bucket| bucket.covers(signal))
    }

    fn set_weight(&mut self, weight: u32) {
        self.weight = weight;
        for queue in &self.queues {
            queue.set_weight(weight);
        }
    }
}

impl Drop for TenantLimiter {
    fn drop(&mut self) {
        self.set_weight(1);
    }
}
