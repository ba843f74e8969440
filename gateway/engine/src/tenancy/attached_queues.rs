//! The WAL queues of each tenant, in all components.

use std::{collections::HashMap, sync::Mutex};

use super::{TenantRegistry, registry::lock};
use crate::batch::Tenant;

/// It is kept without a policy too, because a reload can add one.
#[derive(Debug, Default)]
pub(super) struct AttachedQueues(Mutex<HashMap<Tenant, Vec<wal::Queue>>>);

impl AttachedQueues {
    pub(super) fn list(&self, tenant: &Tenant) -> Vec<wal::Queue> {
        lock(&self.0).get(tenant).cloned().unwrap_or_default()
    }

    pub(super) fn evict_removed(&self) {
        lock(&self.0).retain(|_, queues| {
            queues.retain(|queue| !queue.is_removed());
            !queues.is_empty()
        });
    }
}

impl TenantRegistry {
    /// Gives a queue the tenant's weight, and counts it towards the tenant's `queue_bytes`.
    pub(crate) fn attach_queue(&self, tenant: &Tenant, queue: &wal::Queue) {
        let mut tenants = lock(&self.0.queues.0);
        queue.set_weight(self.weight(tenant));

        let queues = tenants.entry(tenant.clone()).or_default();
        queues.retain(|attached| attached.name() != queue.name());
        queues.reserve_exact(1);
        queues.push(queue.clone());
    }

    /// Applies the weights of the current policy.
    pub(super) fn update_queue_weights(&self) {
        for (tenant, queues) in &*lock(&self.0.queues.0) {
            let weight = self.weight(tenant);
            for queue in queues {
                queue.set_weight(weight);
            }
        }
    }
}
