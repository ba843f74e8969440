//! The weights by which tenants divide a resource that they compete for.

use std::{fmt, sync::Arc};

use super::Tenant;

type WeightLookup = dyn Fn(&Tenant) -> u32 + Send + Sync;

/// Looks up the current weight of a tenant. By default, all weights are 1. Cheap to clone.
#[derive(Clone, Default)]
pub struct TenantWeights(Option<Arc<WeightLookup>>);

impl TenantWeights {
    /// Creates weights that call `lookup` each time, so that they follow reloads.
    pub fn new(lookup: impl Fn(&Tenant) -> u32 + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(lookup)))
    }

    /// The weight of a tenant, which is at least 1.
    pub fn weight_for(&self, tenant: &Tenant) -> u32 {
        self.0.as_ref().map_or(1, |lookup| lookup(tenant).max(1))
    }
}

impl fmt::Debug for TenantWeights {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TenantWeights")
    }
}
