//! The `tenant` block of receivers.

use std::str::FromStr;

use http::{HeaderName, header::InvalidHeaderName};

use crate::ArgumentError;

/// An invalid name of the tenant header. The message reads on from the argument's name.
#[derive(Debug, thiserror::Error)]
#[error("is not a valid header name: {name:?}")]
pub struct TenantHeaderError {
    name: String,
    source: InvalidHeaderName,
}

/// Configures how clients name their tenant. Specific to Corten.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct TenantBlock {
    /// The HTTP header or gRPC metadata key that contains the tenant name.
    #[attr(default = "X-Scope-OrgID")]
    pub header: String,
}

impl TenantBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.name()
            .map(drop)
            .map_err(|why| ArgumentError::new("header", why))
    }

    /// Parses the header name.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn name(&self) -> Result<HeaderName, TenantHeaderError> {
        HeaderName::from_str(&self.header).map_err(|source| TenantHeaderError {
            name: self.header.clone(),
            source,
        })
    }
}
