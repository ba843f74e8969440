//! The periodic work on all tenants: dividing limits between nodes, eviction, and saving usage.
//!
//! Usage has its own file, because every commit of the WAL visits all of the WAL's counters.

use std::{
    cmp::Reverse, collections::BTreeMap, io, path::Path, sync::atomic::Ordering, time::Duration,
};

use serde::Serializer as _;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    TenantRegistry, TenantUsage,
    demand::DemandReport,
    limiter::RebalanceRound,
    registry::{OTHER, TENANTS_KEPT},
    state_file,
};
use crate::{batch::Tenant, boxed, cluster::ClusterNode};

/// The file in the storage directory with the usage of all tenants.
const USAGE_FILE: &str = "tenant-usage.json";

/// How often usage is saved and idle state is evicted. A crash loses the usage of this period.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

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

    /// Evicts idle state and saves usage, for the lifetime of the process.
    #[boxed]
    pub async fn maintain(&self, storage: &Path) {
        loop {
            sleep(SAVE_INTERVAL).await;
            self.save_usage(storage).await;
            let registry = self.clone();
            // It is cancelled only when the runtime shuts down.
            let _ = spawn_blocking(move || registry.evict()).await;
        }
    }

    /// Saves usage if it has changed. A failure is logged, and the next call tries again.
    #[boxed]
    pub async fn save_usage(&self, storage: &Path) {
        let registry = self.clone();
        let path = storage.join(USAGE_FILE);
        let save = move || {
            let _saving = registry.0.saving.lock();
            if registry.0.is_dirty.swap(false, Ordering::Relaxed)
                && let Err(error) = write_usage(&path, &registry)
            {
                registry.0.is_dirty.store(true, Ordering::Relaxed);
                tracing::warn!(path = %path.display(), "failed to save tenant usage: {error}");
            }
        };
        let _ = spawn_blocking(save).await;
    }

    /// Reads the usage of earlier runs.
    pub(crate) fn restore_usage(&self, storage: &Path) {
        self.restore_inherited_usage(storage);

        let saved: BTreeMap<String, TenantUsage> = state_file::load(&storage.join(USAGE_FILE));
        let mut saved = Vec::from_iter(saved);
        // The first tenants get their own label in metrics.
        saved.sort_by_key(|(_, usage)| Reverse(usage.bytes()));
        for (name, usage) in saved {
            let counters = TenantUsage {
                active_series: 0,
                active_streams: 0,
                growing_label: None,
                ..usage
            };
            let tenant = Tenant::new(&name).unwrap_or_else(|_| Tenant::overflow());
            self.count(&tenant, |usage| usage.merge(&counters));
        }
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
        self.0.queues.evict_removed();

        let policy = self.0.policy.load_full();
        let now = self.now();
        let mut states = self.states();
        for (_, state) in &states {
            let mut state = state.lock();
            let is_idle = now >= state.last_seen + IDLE_SECONDS;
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
            let is_pinned = state.has_metric_label || tenant.as_str() == OTHER;
            Reverse((is_pinned, state.usage.bytes()))
        });
        for (tenant, state) in states.drain(TENANTS_KEPT - 1..) {
            self.0.tenants.write().remove(&tenant);
            let evicted = std::mem::take(&mut state.lock().usage);
            self.count(&Tenant::overflow(), |usage| usage.merge(&evicted));
        }
    }
}

/// Writes one tenant at a time, because a copy of the whole table is larger than the table.
fn write_usage(path: &Path, registry: &TenantRegistry) -> io::Result<()> {
    let states = registry.states();
    let usage = states
        .iter()
        .map(|(tenant, state)| (tenant.as_str(), state.lock().snapshot()));
    state_file::replace(path, |file| {
        serde_json::Serializer::new(file).collect_map(usage)
    })
}
