//! The settings of the `tenancy` block, in the form in which receivers use them.

use std::{sync::Arc, time::Duration};

use super::{CredentialVerifier, LimitTable, NamePatterns};
use crate::batch::{Payload, Refusal, RefusalKind, Tenant};

/// How receivers identify tenants, and the tenants' limits.
#[derive(Debug, Default)]
pub struct TenantPolicy {
    /// The IDs of the receivers to which the policy does not apply.
    pub excluded_receivers: NamePatterns,
    /// The credentials that clients log in with.
    pub credentials: Option<Arc<dyn CredentialVerifier>>,
    /// The users of receivers' `auth` that may write as other tenants.
    pub delegates: NamePatterns,
    /// Whether only the receivers that are configured to read a tenant header do so.
    pub ignores_default_header: bool,
    /// The tenant of data that has none.
    pub default_tenant: Tenant,
    /// The tenants that may write. If set, data without a tenant is refused too.
    pub allowed_tenants: Option<NamePatterns>,
    /// The OTLP resource attribute that names the tenant.
    pub resource_attribute: Option<String>,
    /// The label that names the tenant of a series, stream or profile.
    pub label: Option<String>,
    /// The limits.
    pub limits: LimitTable,
    /// Whether data over a limit is counted but still accepted.
    pub only_observes: bool,
    /// Whether series and streams are counted for tenants that have no limit on them.
    pub counts_series: bool,
    /// How long a series or stream stays active after its last item.
    pub series_idle_timeout: Duration,
    /// Replaces the default time without data after which a tenant is released.
    pub idle_timeout: Option<Duration>,
}

impl TenantPolicy {
    /// The attribute or label that names the tenants in a payload.
    pub fn tenant_key(&self, payload: &Payload) -> Option<&str> {
        match payload {
            Payload::Otlp(_) | Payload::OtlpProfiles(_) => self.resource_attribute.as_deref(),
            _ => self.label.as_deref(),
        }
    }

    /// Whether the data in a request can name tenants.
    pub fn has_tenant_key(&self) -> bool {
        self.resource_attribute.is_some() || self.label.is_some()
    }

    /// Applies the default tenant and the list of allowed tenants.
    ///
    /// # Errors
    /// If the tenant may not write.
    pub fn resolve(&self, tenant: &Tenant) -> Result<Tenant, Refusal> {
        let tenant = if tenant.is_none() {
            &self.default_tenant
        } else {
            tenant
        };
        let (kind, message) = match &self.allowed_tenants {
            Some(_) if tenant.is_none() => (
                RefusalKind::Unauthenticated,
                "the data has no tenant: log in, or set the X-Scope-OrgID header".to_owned(),
            ),
            Some(allowed) if !allowed.matches(tenant.as_str()) => (
                RefusalKind::Denied,
                format!("tenant \"{tenant}\" is not in the gateway's allowed_tenants"),
            ),
            _ => return Ok(tenant.clone()),
        };
        Err(Refusal {
            kind,
            reason: "tenant",
            cause: None,
            message: message.into(),
        })
    }
}
