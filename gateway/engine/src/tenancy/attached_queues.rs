//! The WAL queues of each tenant, in all components.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::TenantRegistry;
use crate::batch::Tenant;

/// It is kept without a policy too, because a reload can add one.
#[derive(Debug, Default)]
pub(super) struct AttachedQueues(Mutex<HashMap<Tenant, Vec<wal::Queue>>>);

impl AttachedQueues {
    pub(super) fn list(&self, tenant: &Tenant) -> Vec<wal::Queue> {
        self.0.lock().get(tenant).cloned().unwrap_or_default()
    }
}

impl TenantRegistry {
    /// Gives a queue the tenant's weight, and counts it towards the tenant's `queue_bytes`.
    pub(crate) fn attach_queue(&self, tenant: &Tenant, queue: &wal::Queue) {
        let mut tenants = self.0.queues.0.lock();
        queue.set_weight(self.weight(tenant));

        let queues = tenants.entry(tenant.clone()).or_default();
        queues.retain(|attached| attached.name() != queue.name());
        queues.reserve_exact(1);
        queues.push(queue.clone());
    }

    /// Drops the handles of queues that no longer exist.
    pub(crate) fn detach_removed_queues(&self) {
        self.0.queues.0.lock().retain(|_, queues| {
            queues.retain(|queue| !queue.is_removed());
            !queues.is_empty()
        });
    }

    /// Applies the weights of the current policy.
    pub(super) fn update_queue_weights(&self) {
        for (tenant, queues) in &*self.0.queues.0.lock() {
            let weight = self.weight(tenant);
            for queue in queues {
                queue.set_weight(weight);
            }
        }
    }
}
