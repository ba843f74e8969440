//! Bounds the values of the `tenant` label, because clients choose tenant names. The busiest tenants
//! get their own value.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::Tenant;

/// The number of tenants without a label whose volume is kept from one round to the next.
const CANDIDATES_MAX: usize = 20_000;

/// The weight of earlier rounds. With a round every ten seconds, the half-life is about ten minutes.
const DECAY: f64 = 0.99;

/// A tenant needs this many times the volume of another to take its label, so that similar tenants
/// do not swap labels.
const TAKEOVER_FACTOR: f64 = 3.0;

/// Decides which tenants have their own label value. At most `MAX` do.
#[derive(Debug, Default)]
pub(crate) struct TenantLabels<const MAX: usize> {
    tenants: RwLock<HashMap<Tenant, TenantActivity>>,
    /// The idle tenants with a label at the end of the last round, the busiest first.
    idle_holders: Mutex<Vec<Tenant>>,
}

#[derive(Debug)]
struct TenantActivity {
    has_label: bool,
    /// The volume of the current round.
    recent: AtomicU64,
    /// The decayed volume of earlier rounds.
    volume: f64,
    last_active: Instant,
}

impl<const MAX: usize> TenantLabels<MAX> {
    /// The tenant's label value. An unknown tenant gets its own if one is free.
    pub(crate) fn label_for(&self, tenant: &Tenant) -> Tenant {
        self.record(tenant, 0)
    }

    /// Adds to the tenant's volume, and returns its label value.
    pub(crate) fn record(&self, tenant: &Tenant, volume: u64) -> Tenant {
        static OTHER: LazyLock<Tenant> = LazyLock::new(Tenant::overflow);
        if matches!(tenant.as_str(), "" | Tenant::OVERFLOW_NAME) || self.track(tenant, volume) {
            tenant.clone()
        } else {
            OTHER.clone()
        }
    }

    /// Whether the tenant has its own label value now.
    pub(crate) fn has_label(&self, tenant: &Tenant) -> bool {
        tenant.is_none()
            || self
                .tenants
                .read()
                .get(tenant)
                .is_some_and(|activity| activity.has_label)
    }

    /// Ends a round: evicts the `idle` tenants, and gives the labels to the busiest others. Returns
    /// the tenants that have gained or lost one.
    pub(crate) fn reassign(&self, idle: &HashSet<Tenant>) -> HashSet<Tenant> {
        self.end_round(Duration::MAX, |tenant, _| idle.contains(tenant))
    }

    /// Like [`Self::reassign`], but a tenant that has been idle for `timeout` keeps its label until an
    /// active one needs it. `increase()` would miss the first batch after a gap in its series.
    pub(crate) fn reassign_on_demand(&self, timeout: Duration) {
        self.end_round(timeout, |_, activity| {
            !activity.has_label && activity.last_active.elapsed() >= timeout
        });
    }

    /// Tenants that have been idle for `timeout` rank below all others.
    fn end_round(
        &self,
        timeout: Duration,
        evicts: impl Fn(&Tenant, &TenantActivity) -> bool,
    ) -> HashSet<Tenant> {
        let now = Instant::now();
        let mut changed = HashSet::new();
        let mut tenants = self.tenants.write();
        tenants.retain(|tenant, activity| {
            let recent = std::mem::take(activity.recent.get_mut());
            activity.volume = DECAY * activity.volume + recent as f64;
            if recent > 0 {
                activity.last_active = now;
            } else if evicts(tenant, activity) {
                changed.extend(activity.has_label.then(|| tenant.clone()));
                return false;
            }
            true
        });

        let is_idle = |activity: &TenantActivity| now - activity.last_active >= timeout;
        let mut ranking: Vec<_> = tenants.iter_mut().collect();
        let by_rank = |left: &TenantActivity, right: &TenantActivity| {
            is_idle(left)
                .cmp(&is_idle(right))
                .then(right.priority().total_cmp(&left.priority()))
                .then(right.has_label.cmp(&left.has_label))
        };
        // Only the holders need an exact order, and this runs even if every tenant is silent.
        let mut leading = &mut ranking[..];
        for limit in [MAX + CANDIDATES_MAX, MAX] {
            if leading.len() > limit {
                (leading, ..) =
                    leading.select_nth_unstable_by(limit, |left, right| by_rank(left.1, right.1));
            }
        }
        leading.sort_unstable_by(|left, right| by_rank(left.1, right.1));

        let mut surplus = Vec::new();
        let mut idle_holders = Vec::new();
        for (rank, (tenant, activity)) in ranking.into_iter().enumerate() {
            if activity.has_label != (rank < MAX) {
                activity.has_label = rank < MAX;
                changed.insert(tenant.clone());
            }
            if activity.has_label && is_idle(activity) {
                idle_holders.push(tenant.clone());
            }
            if rank >= MAX + CANDIDATES_MAX {
                surplus.push(tenant.clone());
            }
        }
        *self.idle_holders.lock() = idle_holders;
        for tenant in surplus {
            tenants.remove(&tenant);
        }
        changed
    }

    /// The tenants that have had no volume for `timeout`.
    pub(crate) fn list_silent(&self, timeout: Duration) -> HashSet<Tenant> {
        let now = Instant::now();
        let tenants = self.tenants.read();
        tenants
            .iter()
            .filter(|(_, activity)| now - activity.last_active >= timeout)
            .map(|(tenant, _)| tenant.clone())
            .collect()
    }

    /// Returns whether the tenant has a label.
    fn track(&self, tenant: &Tenant, volume: u64) -> bool {
        let tenants = self.tenants.read();
        if let Some(activity) = tenants.get(tenant) {
            return activity.add(volume);
        }
        let capacity = if volume == 0 { MAX } else { 2 * CANDIDATES_MAX };
        if tenants.len() >= capacity {
            return false;
        }
        drop(tenants);

        let mut tenants = self.tenants.write();
        let needs_label = volume > 0 && !tenants.contains_key(tenant);
        let new = TenantActivity {
            has_label: tenants.len() < MAX || needs_label && self.evict_idle_holder(&mut tenants),
            recent: AtomicU64::new(0),
            volume: 0.0,
            last_active: Instant::now(),
        };
        tenants.entry(tenant.clone()).or_insert(new).add(volume)
    }

    /// Frees a label at once, so that a new tenant's first data does not also count as `(other)`.
    fn evict_idle_holder(&self, tenants: &mut HashMap<Tenant, TenantActivity>) -> bool {
        let mut holders = self.idle_holders.lock();
        while let Some(holder) = holders.pop() {
            if tenants
                .get(&holder)
                .is_some_and(|activity| activity.recent.load(Ordering::Relaxed) == 0)
            {
                tenants.remove(&holder);
                return true;
            }
        }
        false
    }
}

impl TenantActivity {
    /// Returns whether the tenant has a label.
    fn add(&self, volume: u64) -> bool {
        self.recent.fetch_add(volume, Ordering::Relaxed);
        self.has_label
    }

    fn priority(&self) -> f64 {
        if self.has_label {
            TAKEOVER_FACTOR * self.volume
        } else {
            self.volume
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn label_moves_only_to_a_much_busier_tenant_or_from_an_idle_one() {
        let labels = TenantLabels::<1>::default();
        let [first, second] = ["first", "second"].map(Tenant::sanitize);
        assert_eq!(labels.record(&first, 10), first);
        assert_eq!(labels.record(&second, 20), Tenant::overflow());
        assert!(labels.reassign(&HashSet::new()).is_empty());

        labels.record(&second, 1000);
        assert_eq!(labels.reassign(&HashSet::new()).len(), 2);
        assert!(labels.has_label(&second) && !labels.has_label(&first));

        let timeout = Duration::from_secs(60);
        assert!(labels.list_silent(timeout).is_empty());
        tokio::time::advance(timeout).await;
        labels.record(&first, 1);
        labels.reassign(&labels.list_silent(timeout));
        assert!(labels.has_label(&first) && !labels.has_label(&second));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_tenant_keeps_its_label_until_an_active_one_needs_it() {
        let labels = TenantLabels::<2>::default();
        let tenants = ["large", "small", "gone", "new"].map(Tenant::sanitize);
        let timeout = Duration::from_secs(60);
        let reassign = || {
            labels.reassign_on_demand(timeout);
            tenants.each_ref().map(|tenant| labels.has_label(tenant))
        };
        for (tenant, volume) in tenants.iter().zip([9000, 1000, 2000]) {
            labels.record(tenant, volume);
        }
        for _ in 0..3 {
            assert_eq!(reassign(), [true, true, false, false]);
            tokio::time::advance(timeout).await;
        }

        assert_eq!(labels.record(&tenants[3], 1), tenants[3]);
        labels.record(&tenants[0], 1);
        assert_eq!(labels.record(&tenants[2], 1), Tenant::overflow());
        assert_eq!(reassign(), [true, false, false, true]);
    }
}
