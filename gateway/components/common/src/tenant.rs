//! The `tenant` block of receivers.

use std::str::FromStr;

use http::HeaderName;

use crate::ArgumentError;

/// Configures how clients name their tenant. Specific to Corten.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Tenant {
    /// The HTTP header or gRPC metadata key that contains the tenant name.
    #[attr(default = "X-Scope-OrgID")]
    pub header: String,
}

impl Tenant {
    fn check(&self) -> Result<(), ArgumentError> {
        self.name().map(drop).map_err(|why| ("header", why))
    }

    /// Parses the header name.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn name(&self) -> Result<HeaderName, String> {
        HeaderName::from_str(&self.header)
            .map_err(|_| format!("is not a valid header name: {:?}", self.header))
    }
}
