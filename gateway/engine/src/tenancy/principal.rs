//! An authenticated client, and the tenants that it may write as.

use std::{fmt, sync::Arc};

use futures::future::BoxFuture;
use http::{HeaderValue, request::Parts};

use crate::batch::{Refusal, RefusalKind, Tenant};

/// Verifies client certificates and tokens.
pub trait CredentialVerifier: fmt::Debug + Send + Sync {
    /// Returns `None` if the client has no verified certificate, or certificates are not logins.
    ///
    /// # Errors
    /// If the certificate permits no tenant.
    fn verify_certificate(&self, head: &Parts) -> Option<Result<Arc<Principal>, Refusal>>;

    /// Verifies the JWT or API token in a header.
    ///
    /// # Errors
    /// If the token is invalid, permits no tenant, or cannot be checked at the moment.
    fn verify_token<'a>(
        &'a self,
        header: &'a HeaderValue,
    ) -> BoxFuture<'a, Result<Arc<Principal>, Refusal>>;
}

/// An authenticated client. Only the block that verified its credentials grants it rights, so equal
/// names from different sources are unrelated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The part of the configuration that verified the credentials, including a JWT's issuer.
    pub source: Arc<str>,
    /// The client's name, for messages.
    pub name: String,
    /// The tenants that the client may write as.
    pub tenants: Vec<Tenant>,
    /// The tenant of requests that select none.
    pub default_tenant: Option<Tenant>,
    /// Whether the client may also write as any other tenant.
    pub is_delegate: bool,
}

impl Principal {
    /// Returns the tenant of a request, given the one in its tenant header.
    ///
    /// # Errors
    /// If the requested tenant is not permitted, or the client must select one.
    pub fn select_tenant(&self, requested: Option<Tenant>) -> Result<Tenant, Refusal> {
        let Self { source, name, .. } = self;
        let (kind, message) = match requested.or_else(|| self.default_tenant.clone()) {
            Some(tenant) if self.is_delegate || self.tenants.contains(&tenant) => {
                return Ok(tenant);
            }
            Some(tenant) => (
                RefusalKind::Denied,
                format!(
                    "user {name:?} may not write as tenant \"{tenant}\": change the tenant header, \
                     or add the user to delegates in the gateway's {source}"
                ),
            ),
            None => (
                RefusalKind::Unauthenticated,
                format!(
                    "user {name:?} may write as several tenants: select exactly one in the tenant \
                     header"
                ),
            ),
        };

        Err(Refusal {
            kind,
            reason: "tenant",
            cause: None,
            message: message.into(),
        })
    }
}
