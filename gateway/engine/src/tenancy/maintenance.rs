//! The periodic work on all tenants: dividing limits between nodes, eviction, and saving usage.

use std::{cmp::Reverse, path::Path, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    TenantRegistry,
    demand::DemandReport,
    limiter::RebalanceRound,
    registry::{OTHER, TENANTS_KEPT},
    usage_file::SaveScope,
};
use crate::{batch::Tenant, boxed, cluster::ClusterNode};

/// How often a node publishes its demand.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(1);

/// How long after a change of the ring a series may first appear on its new owner: two scrapes at
/// the default interval.
const SERIES_MOVE_TIME: Duration = Duration::from_secs(120);

/// Seconds without a request after which a tenant keeps only its usage.
const IDLE_SECONDS: u64 = 600;

impl TenantRegistry {
    /// Divides the limits between the nodes of a cluster, and takes over the usage of those that
    /// leave, for the lifetime of the process.
    #[boxed]
    pub async fn share_limits(&self, cluster: &ClusterNode) {
        let _inbox = self.open_usage_inbox(cluster);
        let mut owners = cluster.owners();
        let mut last_round = Instant::now();
        let mut ring_changed = Instant::now();
        let mut moving = DemandReport::default();
        let mut previous = DemandReport::sum(&cluster.peer_demands().await);
        loop {
            sleep(REBALANCE_INTERVAL).await;
            let reports = cluster.peer_demands().await;
            let peers = DemandReport::sum(&reports);
            if owners.borrow_and_update().has_changed() {
                moving = previous;
                ring_changed = Instant::now();
            } else if ring_changed.elapsed() > SERIES_MOVE_TIME {
                moving = DemandReport::default();
            }
            let elapsed = std::mem::replace(&mut last_round, Instant::now()).elapsed();
            let own = self.rebalance(elapsed, &peers, &moving);
            cluster.set_demand(&own.encode(reports.len() + 1)).await;
            previous = peers;
        }
    }

    /// Evicts idle state and saves usage. Blocks.
    pub(crate) fn maintain(&self, storage: &Path) {
        // Only a complete save removes evicted tenants.
        let scope = if self.0.tenants.read().len() > TENANTS_KEPT {
            SaveScope::All
        } else {
            SaveScope::Changed
        };
        self.evict();
        self.save(storage, scope);
    }

    /// Updates this node's share of each limit, and returns its demand.
    pub(super) fn rebalance(
        &self,
        elapsed: Duration,
        peers: &DemandReport,
        moving: &DemandReport,
    ) -> DemandReport {
        let mut round = RebalanceRound {
            elapsed,
            peers,
            moving,
            own: DemandReport::default(),
        };
        if let Some(policy) = self.0.policy.load_full() {
            for (tenant, state) in self.states() {
                if let Some(limiter) = &mut state.lock().limiter {
                    limiter.configure(&tenant, &policy);
                    limiter.rebalance(&tenant, &mut round);
                }
            }
        }
        round.own
    }

    /// Expires series, drops the limiters of idle tenants, and bounds the number of tenants.
    pub(super) fn evict(&self) {
        let policy = self.0.policy.load_full();
        let now = self.now();
        let mut states = self.states();
        for (_, state) in &states {
            let mut state = state.lock();
            let is_idle = now >= state.last_seen + IDLE_SECONDS;
            let series = state
                .limiter
                .as_ref()
                .map_or(0, |limiter| limiter.series.count());
            state.usage.peak_series = state.usage.peak_series.max(series);
            state.limiter.take_if(|limiter| {
                let Some(policy) = &policy else { return true };
                let cutoff = now.saturating_sub(policy.series_idle_timeout.as_secs());
                limiter.series.expire(cutoff);
                limiter.streams.expire(cutoff);
                is_idle && limiter.is_disposable()
            });
        }
        if states.len() <= TENANTS_KEPT {
            return;
        }
        // The smallest go first, so that a flood of invented names does not displace real tenants.
        states.sort_by_cached_key(|(tenant, state)| {
            let state = state.lock();
            let is_pinned = self.labels().has_label(tenant) || tenant.as_str() == OTHER;
            Reverse((is_pinned, state.usage.bytes()))
        });
        for (tenant, state) in states.drain(TENANTS_KEPT - 1..) {
            self.0.tenants.write().remove(&tenant);
            let evicted = std::mem::take(&mut state.lock().usage);
            self.update_usage(&Tenant::overflow(), |usage| usage.merge(&evicted));
        }
    }
}
