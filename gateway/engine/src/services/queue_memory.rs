//! Bounds the memory of open queues, whose number depends on the tenant names that clients choose.
//!
//! A queue that already has a consumer always accepts data. Each destination may hold only a
//! multiple of the memory that is still free, so that one backend's outage leaves room for others.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};

use super::StateBudget;
use crate::batch::{Refusal, Tenant};

/// The memory of a queue without and with a consumer.
const IDLE_BYTES: u64 = 4 << 10;
const ACTIVE_BYTES: u64 = 24 << 10;

/// The multiple of the free memory up to which a destination opens new queues.
const NEW_QUEUE_SHARE: u64 = 3;

/// The same for existing queues. It is higher, so that a flood of new names does not lock out the
/// tenants that were there before.
const IDLE_QUEUE_SHARE: u64 = 7;

/// The memory that every destination may use, whatever the others hold.
const GUARANTEED_BYTES: u64 = 128 * ACTIVE_BYTES;

/// The memory of all queues, by destination or stateful component. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct QueueMemory {
    budget: StateBudget,
    owners: Arc<Mutex<HashMap<Arc<str>, u64>>>,
}

/// The memory of one tenant's queue. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct QueueCharge {
    memory: QueueMemory,
    owner: Arc<str>,
    bytes: AtomicU64,
}

impl QueueMemory {
    pub(super) fn new(budget: StateBudget) -> Self {
        Self {
            budget,
            owners: Arc::default(),
        }
    }

    /// Charges an idle queue, even if that exceeds the limit.
    pub(crate) fn charge_queue(&self, owner: &Arc<str>) -> QueueCharge {
        let charge = QueueCharge {
            memory: self.clone(),
            owner: owner.clone(),
            bytes: AtomicU64::new(0),
        };
        charge.set_active(false);
        charge
    }

    /// Charges a queue that is about to be created for new data.
    pub(crate) fn admit_queue(
        &self,
        owner: &Arc<str>,
        tenant: &Tenant,
    ) -> Result<QueueCharge, Refusal> {
        let charge = self.charge_queue(owner);
        charge.activate_within(NEW_QUEUE_SHARE, tenant)?;
        Ok(charge)
    }

    /// Whether new queues are refused, or soon will be.
    pub(crate) fn is_scarce(&self, owner: &str) -> bool {
        !self.has_room(owner, NEW_QUEUE_SHARE - 1)
    }

    fn has_room(&self, owner: &str, share: u64) -> bool {
        let (capacity, _) = self.budget.queue_capacity();
        let owners = self.lock_owners();
        let free = capacity.saturating_sub(owners.values().sum());
        let held = owners.get(owner).copied().unwrap_or_default();
        held < free.saturating_mul(share).max(GUARANTEED_BYTES)
    }

    fn lock_owners(&self) -> MutexGuard<'_, HashMap<Arc<str>, u64>> {
        self.owners.lock()
    }
}

impl QueueCharge {
    /// Charges the consumer that new data will start, unless it is running.
    pub(crate) fn admit_data(&self, tenant: &Tenant) -> Result<(), Refusal> {
        if self.bytes.load(Ordering::Relaxed) == ACTIVE_BYTES {
            return Ok(());
        }
        self.activate_within(IDLE_QUEUE_SHARE, tenant)
    }

    /// Records whether the queue has a consumer.
    pub(crate) fn set_active(&self, is_active: bool) {
        self.set_bytes(if is_active { ACTIVE_BYTES } else { IDLE_BYTES });
    }

    fn activate_within(&self, share: u64, tenant: &Tenant) -> Result<(), Refusal> {
        if tenant.is_none() || self.memory.has_room(&self.owner, share) {
            self.set_active(true);
            return Ok(());
        }

        let (_, flag) = self.memory.budget.queue_capacity();
        let message = format!(
            "{} has no memory to queue data for one more tenant, \"{tenant}\"; retry later, or \
             raise {flag}",
            self.owner
        );
        Err(Refusal::unavailable("too_many_tenants", message))
    }

    fn set_bytes(&self, bytes: u64) {
        let mut owners = self.memory.lock_owners();
        let held = owners.entry(self.owner.clone()).or_default();
        *held = *held + bytes - self.bytes.swap(bytes, Ordering::Relaxed);
        if *held == 0 {
            owners.remove(&self.owner);
        }
    }
}

impl Drop for QueueCharge {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}
