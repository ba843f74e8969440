//! Bounds the values of the `tenant` label, because clients choose tenant names.

use std::{collections::HashSet, sync::LazyLock};

use parking_lot::RwLock;

use crate::batch::Tenant;

/// The most tenants that get their own label value.
pub(super) const TENANTS_MAX: usize = 1000;

/// The label value for tenants beyond [`TENANTS_MAX`].
pub(super) const OTHER: &str = Tenant::OVERFLOW_NAME;

/// The tenants that have their own label value.
#[derive(Debug, Default)]
pub(super) struct TenantLabels(RwLock<HashSet<Tenant>>);

impl TenantLabels {
    /// The tenant's label value, which never changes.
    pub(super) fn label_for(&self, tenant: &Tenant) -> Tenant {
        static OTHERS: LazyLock<Tenant> = LazyLock::new(Tenant::overflow);
        if matches!(tenant.as_str(), "" | OTHER) || self.admit(tenant) {
            tenant.clone()
        } else {
            OTHERS.clone()
        }
    }

    fn admit(&self, tenant: &Tenant) -> bool {
        {
            let tenants = self.0.read();
            let is_known = tenants.contains(tenant);
            if is_known || tenants.len() >= TENANTS_MAX {
                return is_known;
            }
        }
        let mut tenants = self.0.write();
        if tenants.len() < TENANTS_MAX {
            tenants.insert(tenant.clone());
        }
        tenants.contains(tenant)
    }
}
