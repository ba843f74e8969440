//! Reports the data that destinations are sent, for the cost page.

use std::sync::{Arc, OnceLock};

use crate::batch::{CommitEffects, Payload, Tenant};

/// A tenant's part of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantAmount {
    /// The tenant under which the destination sends the data.
    pub tenant: Tenant,
    /// Log records, data points, profiles or spans.
    pub items: u64,
    /// See [`Payload::uncompressed_bytes`].
    pub bytes: u64,
}

impl TenantAmount {
    /// The amount of a whole payload.
    pub fn of(tenant: &Tenant, payload: &Payload) -> Self {
        Self {
            tenant: tenant.clone(),
            items: payload.items(),
            bytes: payload.uncompressed_bytes(),
        }
    }
}

/// A batch that has passed a destination's own rules.
#[derive(Debug)]
pub struct SentBatch<'a> {
    /// The component ID.
    pub component: &'a Arc<str>,
    /// The component ID, followed by `#NAME` for an endpoint.
    pub destination: &'a Arc<str>,
    /// The data.
    pub payload: &'a Payload,
    /// Its amount by tenant.
    pub tenants: Vec<TenantAmount>,
}

/// Receives every batch of every destination, so it must be fast.
pub trait SentDataObserver: Send + Sync {
    /// Adds the action that counts the batch to `effects`, because it may still be refused.
    fn observe(self: Arc<Self>, batch: SentBatch<'_>, effects: &mut CommitEffects);
}

/// The observer of a process, which is a [shared state](crate::services::Services::shared_state).
#[derive(Default)]
pub struct SentDataSlot(pub OnceLock<Arc<dyn SentDataObserver>>);
