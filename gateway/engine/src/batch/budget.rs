//! The process's memory budget. Memory is reserved before it is allocated, and released on drop.
//!
//! Reservations made for a tenant are also limited to a fair share, which shrinks as the budget
//! fills up (dynamic thresholds, as in the shared buffer of a network switch). One tenant therefore
//! cannot use up the budget with concurrent requests, and the shares need no configuration.
//!
//! The budget is sized for ordinary traffic. Large requests can overdraw it, so that
//! the largest accepted request depends on the memory of the process and not on the budget.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

pub use compression::BudgetExhausted;
use parking_lot::{Mutex, MutexGuard};

use super::{MemoryPlan, MemoryWaiters, Tenant, TenantWeights};

/// A tenant may hold this multiple of the memory that is still free: three quarters of the budget
/// if it is alone.
const SHARE_OF_FREE: u64 = 3;

/// The largest weight that multiplies [`SHARE_OF_FREE`], so that other tenants keep some memory.
const WEIGHT_MAX: u32 = 10;

/// A request above this fraction (1/n) of the budget may overdraw it. A busy node would otherwise
/// refuse it at every retry.
const LARGE_REQUEST_DIVISOR: u64 = 4;

/// The number of bytes that all data in flight may use. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    shared: Arc<BudgetState>,
}

#[derive(Debug)]
struct BudgetState {
    limit: AtomicU64,
    used: AtomicU64,
    /// Bytes reserved by each tenant. Tenants without a reservation have no entry.
    tenants: Mutex<HashMap<Tenant, u64>>,
    weights: OnceLock<TenantWeights>,
    process_limit: AtomicU64,
    request_max: u64,
    held_data: u64,
    spare: AtomicU64,
    headroom: AtomicU64,
    /// The bytes that large requests hold outside the budget.
    overdraft: AtomicU64,
    waiters: MemoryWaiters,
}

impl MemoryBudget {
    /// The advice for a request that exceeds [`MemoryBudget::request_max`].
    pub const RAISE_REQUEST_MAX: &str =
        "raise --memory.limit up to 512MiB, or --memory.budget above 256MiB";

    /// Creates a budget of `limit_bytes`.
    pub fn new(limit_bytes: u64) -> Self {
        Self::with_request_max(limit_bytes, 0)
    }

    /// Creates a budget that large requests may exceed, together by up to `request_max` bytes.
    pub fn with_request_max(limit_bytes: u64, request_max: u64) -> Self {
        Self::from_plan(&MemoryPlan::divide(
            u64::MAX,
            limit_bytes,
            request_max,
            limit_bytes,
        ))
    }

    /// Creates the budget for requests of a plan.
    pub fn from_plan(plan: &MemoryPlan) -> Self {
        let shared = BudgetState {
            limit: AtomicU64::new(plan.budget),
            used: AtomicU64::new(0),
            tenants: Mutex::default(),
            weights: OnceLock::new(),
            process_limit: AtomicU64::new(plan.limit),
            // Without an overdraft, the maximum follows a change of the budget.
            request_max: if plan.request_max > plan.budget {
                plan.request_max
            } else {
                0
            },
            held_data: plan.held_data,
            spare: AtomicU64::new(u64::MAX),
            headroom: AtomicU64::new(0),
            overdraft: AtomicU64::new(0),
            waiters: MemoryWaiters::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Reserves `bytes` until the reservation is dropped.
    ///
    /// # Errors
    /// If fewer bytes are free. Nothing is reserved in that case.
    pub fn reserve(&self, bytes: u64) -> Result<MemoryReservation, BudgetExhausted> {
        let mut reservation = self.empty_reservation(None);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Like [`MemoryBudget::reserve`], but waits for the memory until `deadline` completes.
    ///
    /// # Errors
    /// If it is still not free then.
    pub async fn reserve_until(
        &self,
        bytes: u64,
        deadline: impl Future<Output = ()>,
    ) -> Result<MemoryReservation, BudgetExhausted> {
        let mut reservation = self.empty_reservation(None);
        tokio::select! {
            biased;
            () = reservation.grow_to(bytes) => Ok(reservation),
            () = deadline => self.reserve(bytes),
        }
    }

    /// Returns an empty reservation. If it has a tenant, it can only grow within that tenant's fair
    /// share.
    pub fn empty_reservation(&self, tenant: Option<Tenant>) -> MemoryReservation {
        MemoryReservation {
            budget: self.clone(),
            tenant,
            bytes: 0,
            overdrawn: 0,
            request_bytes: Arc::default(),
        }
    }

    /// The bounds of all uses of memory.
    #[inline]
    pub fn plan(&self) -> MemoryPlan {
        let shared = &self.shared;
        let limit = shared.process_limit.load(Ordering::Relaxed);
        MemoryPlan::divide(limit, self.limit(), shared.request_max, shared.held_data)
    }

    /// Records the memory limit of a resized container. The budget keeps its size.
    pub fn set_process_limit(&self, bytes: u64) {
        self.shared.process_limit.store(bytes, Ordering::Relaxed);
    }

    /// The size of the budget, in bytes.
    pub fn limit(&self) -> u64 {
        self.shared.limit.load(Ordering::Relaxed)
    }

    /// The most that one request can ever reserve, in bytes.
    pub fn request_max(&self) -> u64 {
        self.shared.request_max.max(self.limit())
    }

    /// The free memory of the process that connections and a large request may take, in bytes.
    pub fn spare(&self) -> u64 {
        self.shared.spare.load(Ordering::Relaxed)
    }

    /// Records a measurement of the spare memory, which is unlimited before the first one.
    pub fn set_spare(&self, bytes: u64) {
        self.shared.spare.store(bytes, Ordering::Relaxed);
        self.shared.waiters.wake();
    }

    /// The last measurement of the headroom in bytes, or 0 before the first one.
    pub fn headroom(&self) -> u64 {
        self.shared.headroom.load(Ordering::Relaxed)
    }

    /// Records the free memory that one large request at a time may take. Unlike the spare memory, it
    /// includes the reserves for bursts and flushes, which the state of components never fills.
    pub fn set_headroom(&self, bytes: u64) {
        self.shared.headroom.store(bytes, Ordering::Relaxed);
        self.shared.waiters.wake();
    }

    /// Changes the size of the budget. Existing reservations are not affected.
    pub fn set_limit(&self, limit_bytes: u64) {
        self.shared.limit.store(limit_bytes, Ordering::Relaxed);
        self.shared.waiters.wake();
    }

    /// Scales each tenant's share by its weight. Only the first call has an effect.
    pub fn set_weights(&self, weights: TenantWeights) {
        self.shared.weights.get_or_init(|| weights);
    }

    /// The number of bytes currently reserved, without the overdraft of large requests.
    pub fn used(&self) -> u64 {
        self.shared.used.load(Ordering::Relaxed)
    }

    /// The size of the budget, less the part whose memory a large request has borrowed. A byte of
    /// the budget stands for two bytes of memory. A quarter always remains for small requests.
    fn usable(&self) -> u64 {
        let overdraft = self.shared.overdraft.load(Ordering::Relaxed);
        let borrowed = overdraft.saturating_sub(self.spare());
        let limit = self.limit();
        limit
            .saturating_sub(borrowed / 2)
            .max(limit / LARGE_REQUEST_DIVISOR)
    }

    fn charge(&self, bytes: u64) -> Result<(), BudgetExhausted> {
        let limit = self.usable();
        let fits = |used: u64| {
            used.checked_add(bytes)
                .filter(|sum| *sum <= limit.max(used))
        };
        self.shared
            .used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .map(|_| ())
            .map_err(|used| BudgetExhausted {
                wanted: bytes,
                free: limit.saturating_sub(used),
            })
    }

    /// Charges `bytes` to a tenant, for a request that already holds `request_bytes` bytes.
    fn charge_tenant(
        &self,
        tenant: &Tenant,
        request_bytes: u64,
        bytes: u64,
    ) -> Result<(), BudgetExhausted> {
        let mut tenants = self.tenants();
        let held = tenants.get(tenant).copied().unwrap_or_default();
        // A tenant's only request is exempt, so that every request that fits the budget can
        // succeed.
        if held > request_bytes {
            let free = self.usable().saturating_sub(self.used());
            // The largest n for which held + n <= share * (free - n).
            let allowed_at =
                |share: u64| free.saturating_mul(share).saturating_sub(held) / (share + 1);
            let mut allowed = allowed_at(SHARE_OF_FREE);
            if bytes > allowed
                && let Some(weights) = self.shared.weights.get()
            {
                allowed = allowed_at(
                    SHARE_OF_FREE * u64::from(weights.weight_for(tenant).min(WEIGHT_MAX)),
                );
            }
            if bytes > allowed {
                return Err(BudgetExhausted {
                    wanted: bytes,
                    free: allowed,
                });
            }
        }

        self.charge(bytes)?;
        tenants.insert(tenant.clone(), held + bytes);
        Ok(())
    }

    /// Charges `bytes` outside the budget for a request that holds `held`, if it may do that now.
    fn overdraw(&self, held: u64, bytes: u64) -> bool {
        let (limit, request_max) = (self.limit(), self.request_max());
        let total = held.saturating_add(bytes);
        if request_max == limit || total <= limit / LARGE_REQUEST_DIVISOR || total > request_max {
            return false;
        }

        // Requests that fit the budget take turns, or a flood of them would make it meaningless.
        // Larger ones do not, because one that waits for a full queue would block the others.
        let overdraft_max = if total > limit { request_max } else { total };
        let spare = self.spare().saturating_add(held);
        let headroom = self.headroom();
        let fits = |used: u64| {
            let has_turn = used <= held && bytes <= headroom;
            used.checked_add(bytes)
                .filter(|sum| *sum <= overdraft_max && (*sum <= spare || has_turn))
        };
        self.shared
            .overdraft
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .is_ok()
    }

    fn release(&self, tenant: Option<&Tenant>, bytes: u64) {
        if let Some(tenant) = tenant {
            let mut tenants = self.tenants();
            match tenants.get_mut(tenant) {
                Some(held) if *held > bytes => *held -= bytes,
                _ => drop(tenants.remove(tenant)),
            }
        }
        self.shared.used.fetch_sub(bytes, Ordering::Relaxed);
        self.shared.waiters.wake();
    }

    fn tenants(&self) -> MutexGuard<'_, HashMap<Tenant, u64>> {
        self.shared.tenants.lock()
    }
}

/// Reserved memory, released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: MemoryBudget,
    tenant: Option<Tenant>,
    bytes: u64,
    /// The part of `bytes` that is outside the budget.
    overdrawn: u64,
    /// The bytes in all reservations of the same request.
    request_bytes: Arc<AtomicU64>,
}

impl MemoryReservation {
    /// The budget that this reservation is part of.
    pub(super) fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Returns another, empty reservation for the same request.
    pub(super) fn sibling(&self) -> Self {
        Self {
            budget: self.budget.clone(),
            tenant: self.tenant.clone(),
            bytes: 0,
            overdrawn: 0,
            request_bytes: self.request_bytes.clone(),
        }
    }

    pub(super) fn request_bytes(&self) -> u64 {
        self.request_bytes.load(Ordering::Relaxed)
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// If they are not available. The reservation is unchanged in that case.
    pub fn grow(&mut self, bytes: u64) -> Result<(), BudgetExhausted> {
        let charged = match &self.tenant {
            Some(tenant) if bytes > 0 => {
                self.budget
                    .charge_tenant(tenant, self.request_bytes(), bytes)
            }
            _ => self.budget.charge(bytes),
        };
        if charged.is_err() && self.budget.overdraw(self.request_bytes(), bytes) {
            self.overdrawn += bytes;
        } else {
            charged?;
        }
        self.bytes += bytes;
        self.request_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until at least `bytes` are reserved. Cancel-safe.
    pub async fn grow_to(&mut self, bytes: u64) {
        let missing = bytes.saturating_sub(self.bytes);
        if missing > 0 && self.grow(missing).is_err() {
            let shared = self.budget.shared.clone();
            // A request that may overdraw must not wait behind those that need the budget.
            let is_large = bytes > self.budget.limit() / LARGE_REQUEST_DIVISOR;
            let size = if is_large { bytes } else { missing };
            // Boxed, because every connection has this future, and few of them wait.
            Box::pin(shared.waiters.wait(size, || self.grow(missing).is_ok())).await;
        }
    }

    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: u64) {
        let surplus = self.bytes.saturating_sub(bytes);
        if surplus > 0 {
            self.bytes -= surplus;
            let repaid = surplus.min(self.overdrawn);
            if repaid > 0 {
                self.overdrawn -= repaid;
                self.budget
                    .shared
                    .overdraft
                    .fetch_sub(repaid, Ordering::Relaxed);
            }
            self.budget.release(self.tenant.as_ref(), surplus - repaid);
            self.request_bytes.fetch_sub(surplus, Ordering::Relaxed);
        }
    }

    /// The number of bytes reserved.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_reservation_releases_it() {
        let budget = MemoryBudget::new(100);
        let mut first = budget.reserve(60).unwrap();
        assert_eq!(
            budget.reserve(41).unwrap_err(),
            BudgetExhausted {
                wanted: 41,
                free: 40
            }
        );
        first.grow(40).unwrap();
        assert!(first.grow(1).is_err());
        first.shrink_to(10);
        assert_eq!((first.bytes(), budget.used()), (10, 10));
        drop(first);
        assert_eq!(budget.used(), 0);
        assert!(budget.reserve(u64::MAX).is_err());
    }

    fn reserve_for(budget: &MemoryBudget, tenant: &str, bytes: u64) -> Option<MemoryReservation> {
        let mut reservation = budget.empty_reservation(Some(Tenant::new(tenant).unwrap()));
        reservation.grow(bytes).ok().map(|()| reservation)
    }

    #[test]
    fn flooding_tenants_leave_memory_for_others() {
        let budget = MemoryBudget::new(1600);
        let flood = |tenant| std::iter::from_fn(|| reserve_for(&budget, tenant, 10)).collect();
        let first: Vec<_> = flood("first");
        assert_eq!(budget.used(), 1200);
        let second: Vec<_> = flood("second");
        assert_eq!(budget.used(), 1500);
        assert!(reserve_for(&budget, "quiet", 100).is_some());
        drop((first, second));
        assert_eq!((budget.used(), budget.tenants().len()), (0, 0));
    }

    #[test]
    fn a_single_request_may_use_the_whole_budget() {
        let budget = MemoryBudget::new(100);
        let mut only = reserve_for(&budget, "a", 80).unwrap();
        assert!(reserve_for(&budget, "a", 1).is_none());
        assert_eq!(only.grow(20), Ok(()));
        assert!(only.grow(1).is_err());
    }

    #[test]
    fn competing_tenants_hold_memory_in_proportion_to_their_weights() {
        let budget = MemoryBudget::new(1600);
        budget.set_weights(TenantWeights::new(|tenant| {
            tenant.as_str().parse().unwrap()
        }));
        let mut held = [("1", Vec::new()), ("4", Vec::new())];
        for _ in 0..200 {
            for (tenant, requests) in &mut held {
                requests.pop();
                requests.extend((0..2).filter_map(|_| reserve_for(&budget, tenant, 10)));
            }
        }
        assert_eq!(held.map(|(_, requests)| requests.len()), [30, 120]);
    }

    #[test]
    fn large_requests_overdraw_the_budget_in_turn() {
        let budget = MemoryBudget::with_request_max(100, 400);
        assert!(reserve_for(&budget, "a", 401).is_none());
        let mut large = reserve_for(&budget, "a", 10).unwrap();
        large.grow(190).unwrap();
        let mut converted = large.sibling();
        converted.grow(200).unwrap();
        assert!(reserve_for(&budget, "b", 200).is_none());
        assert!(reserve_for(&budget, "b", 90).is_some());

        drop((large, converted));
        assert_eq!((budget.used(), budget.tenants().len()), (0, 0));
        let _others = budget.reserve(100).unwrap();
        assert!(reserve_for(&budget, "b", 25).is_none());
        assert!(reserve_for(&budget, "b", 400).is_some());
        let _stalled = reserve_for(&budget, "b", 50).unwrap();
        assert!(reserve_for(&budget, "c", 50).is_none());
        assert!(reserve_for(&budget, "c", 350).is_some());
    }

    #[test]
    fn overdraft_is_limited_to_the_spare_memory() {
        let budget = MemoryBudget::with_request_max(100, 900);
        budget.set_spare(400);
        assert!(budget.reserve(401).is_err());
        let mut large = budget.reserve(250).unwrap();
        budget.set_spare(150);
        assert!(large.grow(151).is_err());
        assert_eq!(large.grow(150), Ok(()));
    }

    #[test]
    fn large_request_gets_its_turn_without_spare_memory() {
        let budget = MemoryBudget::with_request_max(100, 900);
        budget.set_spare(0);
        budget.set_headroom(300);
        assert!(budget.reserve(301).is_err());
        let mut large = budget.reserve(150).unwrap();
        large.grow(150).unwrap();
        assert!(budget.reserve(150).is_err());
        let small = budget.reserve(25).unwrap();
        assert!(budget.reserve(1).is_err(), "the reserve is in use");

        drop((large, small));
        let _full = budget.reserve(100).unwrap();
        assert!(budget.reserve(150).is_ok());
    }
}
