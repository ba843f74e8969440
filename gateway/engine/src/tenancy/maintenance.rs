//! The periodic work on all tenants: dividing limits between nodes, eviction, and saving usage.

use std::{cmp::Reverse, path::Path, sync::Arc, time::Duration};

use tokio::{
    sync::MutexGuard,
    time::{Instant, sleep_until},
};

use super::{
    TenantRegistry,
    demand::DemandReport,
    limiter::RebalanceRound,
    registry::{OTHER, TENANTS_KEPT},
    series_moves::{OwnedKeys, SeriesMoves},
    usage_file::SaveScope,
};
use crate::{batch::Tenant, boxed, cluster::ClusterNode};

/// How often a node publishes its demand.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(1);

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
        loop {
            let is_due = tokio::select! {
                biased;
                () = sleep_until(last_round + REBALANCE_INTERVAL) => true,
                Ok(()) = owners.changed() => false,
            };
            let mut moves = self.0.moves.lock().await;
            let reports = cluster.peer_demands().await;
            let peers = DemandReport::sum(&reports);
            self.observe_cluster(&mut moves, cluster, &peers).await;
            drop(moves);

            if is_due {
                let elapsed = std::mem::replace(&mut last_round, Instant::now()).elapsed();
                let own = self.rebalance(elapsed, &peers);
                let members = reports.len() + 1;
                let report = own.encode(members, self.exchange_budgets(&peers, members));
                cluster.set_demand(&report).await;
            }
        }
    }

    /// Locks the moves, once the tenants' series are assigned by the current ring.
    pub(super) async fn follow_ring(&self, cluster: &ClusterNode) -> MutexGuard<'_, SeriesMoves> {
        let mut moves = self.0.moves.lock().await;
        let fingerprint = cluster.owners().borrow().fingerprint();
        if moves.fingerprint != Some(fingerprint) {
            let peers = DemandReport::sum(&cluster.peer_demands().await);
            self.observe_cluster(&mut moves, cluster, &peers).await;
        }
        moves
    }

    async fn observe_cluster(
        &self,
        moves: &mut SeriesMoves,
        cluster: &ClusterNode,
        peers: &DemandReport,
    ) {
        let snapshot = cluster.owners().borrow().clone();
        let owned = || OwnedKeys::new(snapshot.shared());
        let must_reassign = moves.observe(snapshot.fingerprint(), owned, peers, self.now());
        self.follow_moves(moves, must_reassign).await;
    }

    /// Updates each tenant's count of series on the other nodes and, if `must_reassign`, on this one.
    pub(super) async fn follow_moves(&self, moves: &SeriesMoves, must_reassign: bool) {
        self.0.published_moves.store(Arc::new(moves.clone()));
        let Some(policy) = self.0.policy.load_full() else {
            return;
        };
        let (states, now) = (self.states(), self.now());
        // All tenants first, so that none rejects moved series while another one is reassigned.
        for (tenant, state) in &states {
            if let Some(limiter) = &mut state.lock().limiter {
                limiter.configure(tenant, &policy);
                limiter.series.count_peers(moves, now);
                limiter.streams.count_peers(moves, now);
            }
        }
        if !must_reassign {
            return;
        }
        for (_, state) in &states {
            if let Some(limiter) = &mut state.lock().limiter {
                limiter.series.reassign(&moves.change);
                limiter.streams.reassign(&moves.change.of_fixed_keys());
            }
            tokio::task::yield_now().await;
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
        let cutoff = self.now() - IDLE_SECONDS;
        if self.save(storage, scope) {
            self.remove_counters(&self.states(), |counters| counters.last_used < cutoff);
        }
    }

    /// Updates this node's share of each limit, and returns its demand.
    pub(super) fn rebalance(&self, elapsed: Duration, peers: &DemandReport) -> DemandReport {
        let mut round = RebalanceRound {
            elapsed,
            peers,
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
        let uptime = self.uptime_seconds();
        let cutoff = policy.map(|it| now.saturating_sub(it.series_idle_timeout.as_secs()));
        let mut states = self.states();
        for (_, state) in &states {
            let mut state = state.lock();
            state.recent.expire(uptime);
            let is_idle = now >= state.last_seen + IDLE_SECONDS;
            let series = state
                .limiter
                .as_ref()
                .map_or(0, |limiter| limiter.series.count());
            state.usage.peak_series = state.usage.peak_series.max(series);
            state.expire_sketches(cutoff.unwrap_or(u64::MAX));
            state.limiter.take_if(|limiter| {
                let Some(cutoff) = cutoff else { return true };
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
        let smallest = states.split_off(TENANTS_KEPT - 1);
        self.remove_counters(&smallest, |_| true);
        for (tenant, state) in smallest {
            self.0.tenants.write().remove(&tenant);
            let evicted = std::mem::take(&mut state.lock().usage);
            self.update_usage(&Tenant::overflow(), |usage| usage.merge(&evicted));
        }
    }
}
